//! Buckets, keys and Secrets converge after crashes, outages and concurrent writes.

use std::fs::File;
use std::net::TcpListener;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use serde_json::Value;

use super::super::Suite;
use super::fixture::{AS_INSTALLED, Fixture, Launch, READY, bucket, buckets, condition, decode};
use crate::process::{Running, Streams};
use crate::wait;

/// More writes than any step needs.
const WRITES_MAX: u64 = 40;
/// The limit for one run of an operator with a failpoint, in seconds.
const RUN_SECONDS_MAX: u64 = 60;

/// Runs the scenarios after which a key could be left valid, or reach another's bucket.
pub fn access(fixture: &mut Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    suite.check("restored Secrets get new keys, and the source's key stays valid", |suite| restored(fixture, suite))?;
    suite.check("new Buckets wait for an offline gateway, but a terminating namespace does not", |suite| {
        gateway_outage(fixture, suite)
    })?;
    // These scenarios start their own operators, and the main one watches all namespaces.
    fixture.stop_operator()?;
    suite
        .check("an operator recovers from a crash before any write, and leaks no key", |suite| crash_recovery(fixture, suite))?;
    suite.check("clusters have separate buckets, and a replacement cluster can adopt them", |suite| clusters(fixture, suite))?;
    fixture.start_operator(suite)
}

/// Runs the other scenarios.
pub fn scenarios(fixture: &mut Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    // These scenarios start their own operators, and the main one watches all namespaces.
    fixture.stop_operator()?;
    suite.check("two concurrent operators converge", |suite| concurrent_operators(fixture, suite))?;
    suite.check("a group with an aggregated API server is refused, and another group works", |suite| groups(fixture, suite))?;
    suite.check("a Bucket whose endpoint does not respond is not ready", |suite| unreachable_endpoint(fixture, suite))?;
    fixture.start_operator(suite)?;
    suite.check("a revoked key and a deleted bucket are recreated", |suite| deleted_in_gateway(fixture, suite))?;
    suite.check("an immutable Secret is replaced with the same key", |suite| immutable(fixture, suite))?;
    suite.check("the operator continues after an API server restart", |suite| api_server_restart(fixture, suite))?;
    suite.check("concurrent edits converge on the last one, and keep the key", |suite| edits(fixture, suite))?;
    suite.check("a ResourceQuota and the tenant's bucket limit are enforced", |suite| bucket_limits(fixture, suite))
}

/// An operator whose API server accepts connections and never responds. It waits for its timeout while other scenarios run.
pub struct SilentApiServer {
    operator: Running,
    _listener: TcpListener,
}

impl SilentApiServer {
    /// Starts the listener and the operator.
    pub fn start(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let kubeconfig = serde_json::json!({
            "clusters": [{ "name": "silent", "cluster": { "server": format!("http://{}", listener.local_addr()?) } }],
            "contexts": [{ "name": "silent", "context": { "cluster": "silent" } }],
            "current-context": "silent",
        });
        std::fs::write(suite.scratch.join("silent.kubeconfig"), kubeconfig.to_string())?;
        let mut command =
            fixture.operator_command(suite, &Launch { overrides: &[("--lease", "silent")], as_admin: true, ..AS_INSTALLED })?;
        let log = File::create(suite.scratch.join("silent.log"))?;
        let operator = Running::start(command.env("KUBECONFIG", "silent.kubeconfig"), Streams::to_log(&log)?)?;
        Ok(Self { operator, _listener: listener })
    }

    /// Checks that the operator failed, and that its last line is a JSON record that names the timeout.
    pub fn check(mut self, suite: &Suite<'_, '_>) -> anyhow::Result<()> {
        Fixture::until("the operator has exited", || Ok(self.operator.ended()?.is_some_and(|status| !status.success())))?;
        let log = std::fs::read_to_string(suite.scratch.join("silent.log"))?;
        let last: Value = serde_json::from_str(log.lines().last().unwrap_or_default()).with_context(|| log.clone())?;
        ensure!(last.to_string().contains("GET /version timed out"), "{log}");
        Ok(())
    }
}

/// Runs operators that crash after 0, 1, 2 and more writes, until `is_done`. Returns the number of crashes.
pub fn crash_until_done(
    fixture: &Fixture,
    suite: &mut Suite<'_, '_>,
    namespace: &str,
    step: &str,
    is_done: impl Fn(&Suite<'_, '_>) -> anyhow::Result<bool>,
) -> anyhow::Result<u64> {
    for changes in 0..WRITES_MAX {
        let lease = format!("{step}-{changes}");
        let overrides = [("--lease", lease.as_str()), ("--watch-namespaces", namespace)];
        let mut operator = fixture
            .launch(suite, &Launch { overrides: &overrides, as_admin: true, writes_max: Some(changes), ..AS_INSTALLED })?;
        let mut has_finished = false;
        wait::until(&format!("the operator has crashed or finished {step}"), RUN_SECONDS_MAX, || {
            if operator.ended().map_err(wait::fatal)?.is_none() {
                has_finished = is_done(suite).map_err(wait::fatal)?;
                ensure!(has_finished, "it still runs, with {changes} writes allowed");
            }
            Ok(())
        })?;
        if has_finished {
            return Ok(changes);
        }
    }
    bail!("{step}: needs more than {WRITES_MAX} writes")
}

fn crash_recovery(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    const TENANT: &str = "steps.test";
    let names = ["walk-credentials", "walk-reader-credentials"];
    fixture.shell(suite, "kubectl create namespace steps")?;
    let spec = serde_json::json!({ "users": { "reader": { "readonly": true } }, "versioning": true, "quota": { "objects": 5 } });
    fixture.apply(suite, "steps", &bucket("walk", &spec))?;
    let was_unknown = std::cell::Cell::new(false);
    let made = crash_until_done(fixture, suite, "steps", "making", |suite| {
        let found = fixture.get(suite, "steps", "buckets.apps.cozystack.io walk")?;
        was_unknown.set(was_unknown.get() || condition(&found, "Ready").is("Unknown", "Creating"));
        Ok(condition(&found, "Ready").status == "True")
    })?;
    ensure!(was_unknown.get(), "the Bucket never reported Creating");
    let held = |suite: &Suite<'_, '_>| fixture.held_keys(suite, "steps", &names);
    let before = held(suite)?;
    ensure!(fixture.permanent_keys(suite, TENANT)? == before, "after creation, the valid keys differ from those in the Secrets");
    fixture.shell(
        suite,
        "kubectl --namespace steps annotate buckets.apps.cozystack.io/walk apps.cozystack.io/rotate-credentials=now",
    )?;
    let rotated = crash_until_done(fixture, suite, "steps", "rotating", |suite| {
        // The default user's COSI Secret is written after its primary Secret.
        let found = fixture.get(suite, "steps", "secret bucket-walk")?;
        let info: Value = serde_json::from_str(&decode(found["data"]["BucketInfo"].as_str().context("BucketInfo")?)?)?;
        let now = held(suite)?;
        let is_there = now.iter().any(|id| info["spec"]["secretS3"]["accessKeyID"] == id.as_str());
        Ok(is_there && now.iter().all(|id| !before.contains(id)))
    })?;
    let after = held(suite)?;
    ensure!(fixture.permanent_keys(suite, TENANT)? == after, "after rotation, the valid keys differ from those in the Secrets");
    for name in names {
        let key = fixture.key(suite, "steps", name)?;
        key.list(suite, "walk")?;
    }
    fixture.shell(suite, "kubectl --namespace steps delete buckets.apps.cozystack.io/walk --wait=false")?;
    let deleted = crash_until_done(fixture, suite, "steps", "deleting", |suite| {
        let found = fixture.get(suite, "steps", "buckets.apps.cozystack.io")?;
        Ok(found["items"].as_array().is_some_and(Vec::is_empty))
    })?;
    ensure!(fixture.permanent_keys(suite, TENANT)?.is_empty(), "a deleted Bucket still has a key");
    let left = fixture.shell(suite, &format!("cairn admin --data data bucket list --tenant {TENANT}"))?;
    ensure!(!left.contains("walk"), "{left}");
    suite.context.say(&format!("crashes: {made} while creating, {rotated} while rotating, {deleted} while deleting"))?;
    ensure!(made >= 4 && rotated >= 2 && deleted >= 2, "too few crashes to have interrupted each step");
    Ok(())
}

fn concurrent_operators(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let count = 12;
    fixture.shell(suite, "kubectl create namespace twice")?;
    let mut running = Vec::new();
    for lease in ["twin-a", "twin-b"] {
        let overrides = [("--lease", lease), ("--watch-namespaces", "twice")];
        running.push(fixture.launch(suite, &Launch { overrides: &overrides, as_admin: true, ..AS_INSTALLED })?);
    }
    let names: Vec<String> = (0..count).map(|number| format!("both-{number}")).collect();
    fixture.apply(suite, "twice", &buckets(names.iter().map(|name| bucket(name, &Value::Null))))?;
    fixture.shell(suite, &format!("{READY} --all --namespace twice"))?;
    let secrets: Vec<String> = names.iter().map(|name| format!("{name}-credentials")).collect();
    let held = |suite: &Suite<'_, '_>| fixture.held_keys(suite, "twice", &secrets);
    Fixture::until("the valid keys are those in the Secrets", || {
        Ok(fixture.permanent_keys(suite, "twice.test")? == held(suite)?)
    })?;
    let settled = held(suite)?;
    sleep(Duration::from_secs(3));
    ensure!(held(suite)? == settled, "the operators keep replacing each other's keys");
    for operator in &mut running {
        ensure!(operator.ended()?.is_none(), "an operator has exited");
    }
    Ok(())
}

fn groups(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    // A resource that was stored under the first CRD stays valid under the current one.
    let first = suite.context.workspace.root().join("crates/cairn-operator/fixtures/first.crd.yaml");
    fixture.shell(
        suite,
        &format!(
            "sed s/apps.cozystack.io/objects.example.com/ {} | kubectl apply --server-side -f -
             kubectl wait --for=condition=Established crd/buckets.objects.example.com && kubectl create namespace grouped",
            first.display()
        ),
    )?;
    let spec = serde_json::json!({ "versioning": true, "deletionPolicy": "Retain", "users": { "reader": { "readonly": true } } });
    let mut resource = bucket("elsewhere", &spec);
    resource["apiVersion"] = "objects.example.com/v1alpha1".into();
    fixture.apply(suite, "grouped", &resource)?;
    fixture.shell(suite, "cairn crd --api-group objects.example.com | kubectl apply --server-side -f -")?;
    let of_group = |group| [("--lease", "of-group"), ("--watch-namespaces", "grouped"), ("--api-group", group)];
    let launch = |overrides| Launch { overrides, as_admin: true, ..AS_INSTALLED };
    let overrides = of_group("objects.example.com");
    let running = fixture.launch(suite, &launch(&overrides))?;
    fixture.shell(
        suite,
        "kubectl --namespace grouped wait --timeout=60s --for=condition=Ready buckets.objects.example.com/elsewhere",
    )?;
    let output = fixture.shell(suite, "kubectl --namespace grouped apply -f resource.json")?;
    ensure!(output.contains("unchanged"), "{output}");
    let key = fixture.key(suite, "grouped", "elsewhere-credentials")?;
    key.list(suite, "elsewhere")?;
    drop(running);
    let service = serde_json::json!({
        "apiVersion": "apiregistration.k8s.io/v1",
        "kind": "APIService",
        "metadata": { "name": "v1alpha1.taken.example.com" },
        "spec": {
            "group": "taken.example.com",
            "version": "v1alpha1",
            "service": { "namespace": "default", "name": "another" },
            "insecureSkipTLSVerify": true,
            "groupPriorityMinimum": 100,
            "versionPriority": 100,
        },
    });
    fixture.apply(suite, "default", &service)?;
    let overrides = of_group("taken.example.com");
    let mut command = fixture.operator_command(suite, &launch(&overrides))?;
    let refused = suite.fails_with(&mut command, "already served by the Service default/another");
    // An unavailable APIService would block the deletion of every namespace.
    fixture.shell(suite, "kubectl delete apiservice v1alpha1.taken.example.com")?;
    refused
}

/// Simulates several clusters with different cluster names and a recreated namespace.
fn clusters(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let mut keys = Vec::new();
    for (cluster, adopts, sees) in [("north", None, ""), ("south", None, ""), ("north", Some("alike.north"), "north")] {
        fixture.shell(suite, "kubectl create namespace alike")?;
        if let Some(tenant) = adopts {
            let uid = "$(kubectl get namespace alike -o jsonpath={.metadata.uid})";
            fixture.shell(suite, &format!("cairn admin --data data tenant adopt {tenant} --uid {uid}"))?;
        }
        fixture.apply(suite, "alike", &bucket("my-data", &Value::Null))?;
        let overrides = [("--lease", cluster), ("--cluster-name", cluster), ("--watch-namespaces", "alike")];
        let mut operator = fixture.launch(suite, &Launch { overrides: &overrides, as_admin: true, ..AS_INSTALLED })?;
        fixture.shell(suite, &format!("{READY}/my-data --namespace alike"))?;
        let key = fixture.key(suite, "alike", "my-data-credentials")?;
        let listed = key.list(suite, "my-data")?;
        ensure!(listed.join(",") == sees, "{cluster} sees: {listed:?}");
        key.put(suite, &format!("my-data/{cluster}"))?.ok()?;
        keys.push(key);
        operator.stop()?;
        // The cluster is lost without any cleanup in the gateway.
        fixture.shell(
            suite,
            r#"kubectl --namespace alike patch buckets.apps.cozystack.io my-data --type=merge -p '{"metadata":{"finalizers":null}}'
               kubectl delete namespace alike --timeout=60s"#,
        )?;
    }
    let listed = keys[1].list(suite, "my-data")?;
    ensure!(listed == ["south"], "{listed:?}");
    keys[0].expect_revoked(suite).context("the lost cluster's key after the adoption")
}

/// A Bucket is ready only when its endpoint responds, not when the bucket exists.
fn unreachable_endpoint(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    fixture.shell(suite, "kubectl create namespace unserved")?;
    fixture.apply(suite, "unserved", &bucket("my-data", &Value::Null))?;
    let overrides = [("--lease", "unserved"), ("--watch-namespaces", "unserved"), ("--s3-endpoint", "http://127.0.0.1:1")];
    let mut operator = fixture.launch(suite, &Launch { overrides: &overrides, as_admin: true, ..AS_INSTALLED })?;
    Fixture::until("the Bucket reports NotAnswering", || {
        let found = fixture.get(suite, "unserved", "buckets.apps.cozystack.io my-data")?;
        Ok(condition(&found, "Ready").is("False", "NotAnswering"))
    })?;
    operator.stop()?;
    let mut operator = fixture.launch(suite, &Launch { overrides: &overrides[..2], as_admin: true, ..AS_INSTALLED })?;
    fixture.shell(suite, &format!("{READY}/my-data --namespace unserved"))?;
    operator.stop().map(drop)
}

/// A missing key or bucket is noticed at the next reconcile, which an annotation triggers here.
fn deleted_in_gateway(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    fixture.apply(suite, "default", &bucket("fleeting", &Value::Null))?;
    fixture.shell(suite, &format!("{READY}/fleeting"))?;
    for vanishes in ["key delete KEY", "bucket delete fleeting --tenant default.test"] {
        let before = fixture.key(suite, "default", "fleeting-credentials")?;
        fixture.shell(suite, &format!("cairn admin --data data {}", vanishes.replace("KEY", &before.id)))?;
        ensure!(matches!(before.get(suite, "fleeting")?.status, 403 | 404), "the old key still works");
        fixture.shell(suite, &format!("kubectl annotate --overwrite buckets.apps.cozystack.io fleeting looked={}", before.id))?;
        Fixture::until("a new key can access the bucket", || {
            let now = fixture.key(suite, "default", "fleeting-credentials")?;
            Ok(now.id != before.id && now.list(suite, "fleeting").is_ok())
        })?;
    }
    Ok(())
}

fn immutable(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let before = fixture.default_key(suite, "my-data")?;
    let uid = |suite: &Suite<'_, '_>| -> anyhow::Result<Value> {
        Ok(fixture.get(suite, "default", "secret my-data-credentials")?["metadata"]["uid"].clone())
    };
    let first = uid(suite)?;
    // The Secret is now wrong and cannot be updated.
    fixture
        .shell(suite, r#"kubectl patch secret my-data-credentials -p '{"data":{"endpoint":"ZWxzZXdoZXJl"},"immutable":true}'"#)?;
    Fixture::until("the Secret is replaced", || Ok(uid(suite)? != first))?;
    let found = fixture.get(suite, "default", "secret my-data-credentials")?;
    ensure!(found["immutable"] == true && found["data"]["endpoint"] != "ZWxzZXdoZXJl", "{found}");
    ensure!(fixture.key(suite, "default", "my-data-credentials")?.id == before.id, "the key was replaced");
    before.list(suite, "my-data").map(drop)
}

/// Some backup tools strip owner references, and others restore stale ones.
fn restored(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let source = fixture.default_key(suite, "my-data")?;
    source.put(suite, "my-data/note")?.ok()?;
    for (namespace, keeps_owner) in [("restored", false), ("stale", true)] {
        fixture.shell(suite, &format!("kubectl create namespace {namespace}"))?;
        for name in ["my-data-credentials", "bucket-my-data"] {
            let mut secret = fixture.get(suite, "default", &format!("secret {name}"))?;
            let metadata = secret["metadata"].as_object_mut().context("its metadata")?;
            metadata.retain(|field, _| {
                matches!(field.as_str(), "name" | "labels" | "annotations") || keeps_owner && field == "ownerReferences"
            });
            fixture.apply(suite, namespace, &secret)?;
        }
        fixture.apply(suite, namespace, &bucket("my-data", &Value::Null))?;
        fixture.shell(suite, &format!("{READY}/my-data --namespace {namespace}"))?;
        let key = fixture.key(suite, namespace, "my-data-credentials")?;
        ensure!(key.id != source.id, "{namespace}: the Secret still holds the source's key");
        let listed = key.list(suite, "my-data")?;
        ensure!(listed.is_empty(), "{namespace}: the key lists the source's objects: {listed:?}");
    }
    source.reads(suite, "my-data/note")
}

fn gateway_outage(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    fixture.shell(suite, "kubectl create namespace leaving")?;
    fixture.apply(suite, "leaving", &bucket("my-data", &Value::Null))?;
    fixture.shell(suite, &format!("{READY}/my-data --namespace leaving"))?;
    let key = fixture.key(suite, "leaving", "my-data-credentials")?;
    std::fs::write(suite.scratch.join("resource.json"), bucket("patient", &Value::Null).to_string())?;
    key.put(suite, "my-data/note")?.ok()?;
    let mut apply = fixture.command(suite, "kubectl apply -f resource.json; kubectl delete namespace leaving --timeout=60s");
    let mut get = fixture.cluster.kubectl(suite, "get buckets.apps.cozystack.io patient -o json");
    suite.service.away(|| {
        crate::process::capture(&mut apply)?;
        Fixture::until("the Bucket reports GatewayError", || {
            let found: Value = serde_json::from_str(&crate::process::capture(&mut get)?)?;
            Ok(condition(&found, "Ready").is("False", "GatewayError"))
        })
    })?;
    fixture.shell(suite, &format!("{READY}/patient"))?;
    key.wait_until_revoked(suite)?;
    Fixture::until("its bucket is in the trash and its cleanup record is gone", || {
        let trash = fixture.shell(suite, "cairn admin --data data trash list")?;
        let notes = fixture.get(suite, super::chart::NAMESPACE, "configmaps --selector apps.cozystack.io/ended-bucket")?;
        Ok(trash.contains("leaving.test") && notes["items"].as_array().is_some_and(|notes| notes.iter().all(is_of_vault)))
    })
}

/// The cleanup record of the locked bucket remains for a year.
fn is_of_vault(note: &Value) -> bool {
    note["data"]["namespace"] == "vault"
}

fn api_server_restart(fixture: &mut Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let before = fixture.default_key(suite, "my-data")?;
    fixture.cluster.restart_api_server(suite)?;
    if let Some(operator) = &mut fixture.operator
        && let Some(status) = operator.ended()?
    {
        // The operator exits after 10 s without renewing its Lease, and Kubernetes would restart its pod.
        suite.context.say(&format!("the operator exited with {status}"))?;
        fixture.start_operator(suite)?;
    }
    fixture.apply(suite, "default", &bucket("later", &Value::Null))?;
    fixture.shell(suite, &format!("{READY}/later"))?;
    ensure!(fixture.key(suite, "default", "my-data-credentials")?.id == before.id, "the key was replaced");
    Ok(())
}

fn edits(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let before = fixture.default_key(suite, "later")?;
    fixture.shell(
        suite,
        r#"for number in 1 2 3 4 5 6 7 8 9 10; do
             kubectl patch secret later-credentials -p '{"data":{"endpoint":"ZWxzZXdoZXJl"}}' &
             kubectl patch buckets.apps.cozystack.io later --type=merge -p "{\"spec\":{\"quota\":{\"objects\":$number}}}"
             kubectl label --overwrite buckets.apps.cozystack.io later "edited=$number" &
           done; wait"#,
    )?;
    Fixture::until("the gateway has the last quota", || {
        let found = fixture.shell(suite, "cairn admin --data data --output json bucket list --tenant default.test")?;
        let found: Value = serde_json::from_str(&found)?;
        let mut all = found["items"].as_array().into_iter().flatten();
        Ok(all.any(|one| one["name"] == "later" && one["quota"]["objects"] == 10))
    })?;
    Fixture::until("the Secret is repaired", || {
        let found = fixture.get(suite, "default", "secret later-credentials")?;
        Ok(found["data"]["endpoint"] != "ZWxzZXdoZXJl")
    })?;
    fixture.shell(suite, &format!("{READY}/later"))?;
    ensure!(fixture.key(suite, "default", "later-credentials")?.id == before.id, "the key was replaced");
    Ok(())
}

fn bucket_limits(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    const ALLOWED: usize = 10;
    fixture.shell(suite, "kubectl create namespace bounded")?;
    fixture.shell(
        suite,
        &format!("kubectl --namespace bounded create quota buckets --hard=count/buckets.apps.cozystack.io={ALLOWED}"),
    )?;
    Fixture::until("the ResourceQuota is active", || {
        let found = fixture.get(suite, "bounded", "resourcequota buckets")?;
        Ok(found["status"]["used"]["count/buckets.apps.cozystack.io"] == "0")
    })?;
    for part in 0..10 {
        let list = buckets((0..5).map(|number| bucket(&format!("one-{part}-{number}"), &Value::Null)));
        std::fs::write(suite.scratch.join(format!("part-{part}.json")), list.to_string())?;
    }
    // The API server counts the objects that it admits. The quota controller sometimes overwrites that count from a stale cache,
    // which would admit too many here.
    let output = fixture.cluster.without_controllers(|| {
        fixture.shell(
            suite,
            "for part in 0 1 2 3 4 5 6 7 8 9; do kubectl --namespace bounded create -f part-$part.json 2>&1 & done; wait",
        )
    })?;
    ensure!(output.contains("exceeded quota"), "{output}");
    let found = fixture.get(suite, "bounded", "buckets.apps.cozystack.io")?;
    let count = found["items"].as_array().map_or(0, Vec::len);
    ensure!(count == ALLOWED, "there are {count}");
    fixture.shell(suite, &format!("{READY} --all --namespace bounded"))?;
    // The gateway's own limit applies without a ResourceQuota.
    fixture.shell(suite, &format!("cairn admin --data data tenant set bounded.test --buckets {ALLOWED}"))?;
    fixture.shell(suite, "kubectl --namespace bounded delete resourcequota buckets")?;
    Fixture::until("the API server admits another Bucket", || {
        fixture.apply(suite, "bounded", &bucket("one-more", &Value::Null)).map(|()| true)
    })?;
    Fixture::until("the Bucket reports TooManyBuckets", || {
        let found = fixture.get(suite, "bounded", "buckets.apps.cozystack.io one-more")?;
        Ok(condition(&found, "Stalled").is("True", "TooManyBuckets"))
    })?;
    fixture.shell(suite, "cairn admin --data data tenant set bounded.test --buckets none")?;
    fixture.shell(suite, &format!("{READY}/one-more --namespace bounded")).map(drop)
}
