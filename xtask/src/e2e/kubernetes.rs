//! The operator and the chart against a real Kubernetes API server and a real gateway, as a user of `kubectl` sees them.

mod changes;
mod chart;
pub(super) mod cluster;
mod configuration;
mod cosi;
mod cozystack;
mod faults;
mod fixture;
mod identity;
mod manifests;
mod probes;
mod status;
mod upgrade;
mod velero;

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use self::fixture::{AS_INSTALLED, Fixture, Key, Launch, READY, bucket, buckets, condition};
use super::service::Scheme;
use super::{Suite, is_ready, with_schemes};
use crate::pages::Kind;
use crate::process::{Running, Streams, capture};
use crate::steps::Context;
use crate::{clock, http, ports};

/// Limits the suite to these comma-separated groups, which need no earlier scenario: `configuration`, `cosi`, `cozystack`,
/// `identity`, `manifests`.
const ONLY: &str = "CAIRN_KUBERNETES_ONLY";

/// How many Buckets are applied at once.
const MANY: usize = 40;
/// The same with `--long`.
const MANY_AT_FULL_SIZE: usize = 500;

/// The limit for a standby to take over from a killed leader, in seconds.
const FAIL_OVER_SECONDS_MAX: f64 = 25.0;
/// The limit for the median time from `kubectl apply` to `Ready`, in seconds.
const READY_SECONDS_MAX: f64 = 3.0;

/// Runs the scenarios. The groups `status`, `cozystack`, `cosi`, `identity` and `faults` need `--long`.
pub fn run(context: &mut Context<'_>) -> anyhow::Result<()> {
    with_schemes(context, &[Scheme::Https], scenarios)
}

/// Runs the Velero scenarios.
pub fn velero(context: &mut Context<'_>) -> anyhow::Result<()> {
    with_schemes(context, &[Scheme::Https], velero::scenarios)
}

fn scenarios(suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let mut fixture = Fixture::start(suite)?;
    configuration::configure_gateway(&fixture, suite)?;
    if let Ok(only) = std::env::var(ONLY) {
        return only.split(',').try_for_each(|group| match group {
            "configuration" => configuration::scenarios(&mut fixture, suite),
            "cosi" => cosi::scenarios(&fixture, suite),
            "cozystack" => cozystack::scenarios(&fixture, suite),
            "identity" => identity::scenarios(&fixture, suite),
            "manifests" => manifests::scenarios(&fixture, suite).and_then(|()| upgrade::scenarios(&fixture, suite)),
            _ => anyhow::bail!("{ONLY}: unknown group {group:?}; expected configuration, cosi, cozystack, identity or manifests"),
        });
    }
    let silent = faults::SilentApiServer::start(&fixture, suite)?;
    suite.check("a Bucket with only a name gets a Secret with access to that bucket alone", |suite| {
        std::fs::write(
            suite.scratch.join("bucket.yaml"),
            "apiVersion: apps.cozystack.io/v1alpha1\nkind: Bucket\nmetadata:\n  name: my-data\nspec: {}\n",
        )?;
        let started = clock::now();
        fixture.shell(suite, "kubectl apply -f bucket.yaml")?;
        fixture.shell(suite, &format!("{READY}/my-data"))?;
        let took = started.elapsed().as_secs_f64();
        suite.context.say(&format!("ready after {took:.1} s"))?;
        status::check_ready_status(&fixture, suite, "my-data")?;
        let other = bucket("other", &Value::Null);
        fixture.apply(suite, "default", &other)?;
        fixture.shell(suite, &format!("{READY}/other"))?;
        let key = fixture.key(suite, "default", "my-data-credentials")?;
        let listed = suite.output(&mut fixture.aws(suite, &key, "s3 ls"))?;
        ensure!(listed.lines().count() == 1 && listed.trim_end().ends_with(" my-data"), "{listed}");
        std::fs::write(suite.scratch.join("note"), "to be kept")?;
        suite.output(&mut fixture.aws(suite, &key, "s3 cp note s3://my-data/note"))?;
        suite.fails_with(&mut fixture.aws(suite, &key, "s3 cp note s3://other/note"), "AccessDenied")?;
        let found = suite.output(&mut fixture.aws(suite, &key, "s3 ls s3://my-data"))?;
        ensure!(found.lines().count() == 1, "the probe left an object: {found}");
        Ok(())
    })?;
    suite.check("invalid Buckets are refused with the cause", |suite| {
        for (spec, text) in [
            (serde_json::json!({ "locking": true, "versioning": false }), "locking requires versioning"),
            (serde_json::json!({ "quota": { "size": "much" } }), "a quantity such as 10Gi"),
            (serde_json::json!({ "quota": { "size": "100m" } }), "a quantity such as 10Gi"),
        ] {
            std::fs::write(suite.scratch.join("resource.json"), bucket("refused", &spec).to_string())?;
            suite.fails_with(&mut fixture.command(suite, "kubectl apply -f resource.json"), text)?;
        }
        std::fs::write(suite.scratch.join("resource.json"), bucket("no", &Value::Null).to_string())?;
        suite.fails_with(&mut fixture.command(suite, "kubectl apply -f resource.json"), "3 to 63 characters")?;
        fixture.apply(suite, "default", &bucket("10.0.0.1", &Value::Null))?;
        Fixture::until("the Bucket reports InvalidName", || {
            let found = fixture.get(suite, "default", "buckets.apps.cozystack.io 10.0.0.1")?;
            Ok(condition(&found, "Stalled") == ("True".to_owned(), "InvalidName".to_owned()))
        })?;
        fixture.shell(suite, "kubectl delete buckets.apps.cozystack.io 10.0.0.1 --timeout=60s")?;
        std::fs::write(
            suite.scratch.join("resource.json"),
            bucket("my-data", &serde_json::json!({ "locking": true })).to_string(),
        )?;
        suite.fails_with(&mut fixture.command(suite, "kubectl apply -f resource.json"), "locking cannot be changed")
    })?;
    suite.check("a read-only user cannot write, and a removed user loses access", |suite| {
        let users = serde_json::json!({ "users": { "reader": { "readonly": true } }, "versioning": true });
        fixture.apply(suite, "default", &bucket("my-data", &users))?;
        Fixture::until("the reader has a Secret", || Ok(fixture.key(suite, "default", "my-data-reader-credentials").is_ok()))?;
        let key = fixture.key(suite, "default", "my-data-reader-credentials")?;
        Fixture::until("its key can read the bucket", || {
            let read = fixture.aws(suite, &key, "s3 cp s3://my-data/note -").output()?;
            Ok(read.stdout == b"to be kept")
        })?;
        suite.fails_with(&mut fixture.aws(suite, &key, "s3 cp note s3://my-data/other"), "AccessDenied")?;
        suite.fails_with(&mut fixture.aws(suite, &key, "s3api delete-object --bucket my-data --key note"), "AccessDenied")?;
        suite.fails_with(&mut fixture.aws(suite, &key, "s3 mb s3://my-data"), "AccessDenied")?;
        // A read-write key learns that its own bucket exists, and cannot create others.
        let owner = fixture.key(suite, "default", "my-data-credentials")?;
        for (name, text) in [("my-data", "BucketAlreadyOwnedByYou"), ("other", "AccessDenied"), ("another", "AccessDenied")] {
            suite.fails_with(&mut fixture.aws(suite, &owner, &format!("s3 mb s3://{name}")), text)?;
        }
        fixture.apply(suite, "default", &bucket("my-data", &serde_json::json!({ "versioning": true })))?;
        Fixture::until("its Secret is gone", || Ok(fixture.key(suite, "default", "my-data-reader-credentials").is_err()))?;
        Fixture::until("its key is revoked", || Ok(!fixture.aws(suite, &key, "s3 ls s3://my-data").output()?.status.success()))?;
        let owner = fixture.key(suite, "default", "my-data-credentials")?;
        let versioning = suite.output(&mut fixture.aws(suite, &owner, "s3api get-bucket-versioning --bucket my-data"))?;
        ensure!(versioning.contains("Enabled"), "{versioning}");
        Ok(())
    })?;
    suite.check("a deleted or edited Secret gets a new key, and the old key is revoked", |suite| {
        let mut before = fixture.key(suite, "default", "my-data-credentials")?;
        let wrong = r#"kubectl patch secret my-data-credentials --type=json -p '[{"op":"replace","path":"/data/accessSecretKey","value":"d3Jvbmc="}]'"#;
        for lines in ["kubectl delete secret my-data-credentials", wrong] {
            fixture.shell(suite, lines)?;
            Fixture::until("a new key can access the bucket", || {
                let now = fixture.key(suite, "default", "my-data-credentials")?;
                Ok(now.id != before.id && fixture.aws(suite, &now, "s3 ls s3://my-data").output()?.status.success())
            })?;
            Fixture::until("the old key is revoked", || Ok(!fixture.aws(suite, &before, "s3 ls s3://my-data").output()?.status.success()))?;
            before = fixture.key(suite, "default", "my-data-credentials")?;
        }
        fixture.shell(suite, &format!("{READY}/my-data")).map(drop)
    })?;
    suite.check("a rotation issues a new key, and the old one expires later", |suite| {
        let before = fixture.key(suite, "default", "my-data-credentials")?;
        fixture.shell(suite, "kubectl annotate buckets.apps.cozystack.io/my-data apps.cozystack.io/rotate-credentials=now")?;
        Fixture::until("a new key is issued", || Ok(fixture.key(suite, "default", "my-data-credentials")?.id != before.id))?;
        let after = fixture.key(suite, "default", "my-data-credentials")?;
        for key in [&before, &after] {
            suite.output(&mut fixture.aws(suite, key, "s3 ls s3://my-data"))?;
        }
        Fixture::until("the old key has expired", || {
            Ok(!fixture.aws(suite, &before, "s3 ls s3://my-data").output()?.status.success())
        })?;
        suite.output(&mut fixture.aws(suite, &after, "s3 ls s3://my-data"))?;
        ensure!(fixture.key(suite, "default", "my-data-credentials")?.id == after.id, "the key was rotated twice");
        Ok(())
    })?;
    suite.check("a Secret that belongs to something else is not overwritten", |suite| {
        fixture.shell(suite, "kubectl create secret generic taken-credentials --from-literal=mine=yes")?;
        fixture.apply(suite, "default", &bucket("taken", &Value::Null))?;
        Fixture::until("the Bucket reports the cause", || {
            let found = fixture.get(suite, "default", "buckets.apps.cozystack.io taken")?;
            Ok(condition(&found, "Stalled") == ("True".to_owned(), "SecretNameConflict".to_owned()))
        })?;
        let secret = fixture.get(suite, "default", "secret taken-credentials")?;
        ensure!(secret["data"] == serde_json::json!({ "mine": "eWVz" }), "{secret}");
        fixture.shell(suite, "kubectl delete secret taken-credentials")?;
        fixture.shell(suite, &format!("{READY}/taken")).map(drop)
    })?;
    suite.check("namespaces have separate buckets, and a recreated namespace starts empty", |suite| {
        fixture.shell(suite, "kubectl create namespace shop")?;
        fixture.apply(suite, "shop", &bucket("my-data", &Value::Null))?;
        fixture.shell(suite, &format!("{READY}/my-data --namespace shop"))?;
        let key = fixture.key(suite, "shop", "my-data-credentials")?;
        let listed = suite.output(&mut fixture.aws(suite, &key, "s3 ls s3://my-data"))?;
        ensure!(listed.is_empty(), "the key lists another namespace's objects: {listed}");
        suite.output(&mut fixture.aws(suite, &key, "s3 cp note s3://my-data/of-shop"))?;
        fixture.shell(suite, "kubectl delete namespace shop --timeout=60s")?;
        ensure!(
            !fixture.aws(suite, &key, "s3 ls s3://my-data").output()?.status.success(),
            "a key of a deleted namespace still works"
        );
        fixture.shell(suite, "kubectl create namespace shop")?;
        fixture.apply(suite, "shop", &bucket("my-data", &Value::Null))?;
        fixture.shell(suite, &format!("{READY}/my-data --namespace shop"))?;
        let again = fixture.key(suite, "shop", "my-data-credentials")?;
        let listed = suite.output(&mut fixture.aws(suite, &again, "s3 ls s3://my-data"))?;
        ensure!(listed.is_empty(), "the recreated namespace has the old objects: {listed}");
        Ok(())
    })?;
    suite.check("a recreated namespace can adopt the old tenant", |suite| {
        fixture.shell(suite, "kubectl create namespace farm")?;
        fixture.apply(suite, "farm", &bucket("seeds", &serde_json::json!({ "deletionPolicy": "Retain" })))?;
        fixture.shell(suite, &format!("{READY}/seeds --namespace farm"))?;
        let key = fixture.key(suite, "farm", "seeds-credentials")?;
        suite.output(&mut fixture.aws(suite, &key, "s3 cp note s3://seeds/note"))?;
        fixture.shell(suite, "kubectl delete namespace farm --timeout=60s && kubectl create namespace farm")?;
        fixture.shell(
            suite,
            "cairn admin --data data tenant adopt farm.test --uid $(kubectl get namespace farm -o jsonpath={.metadata.uid})",
        )?;
        fixture.apply(suite, "farm", &bucket("seeds", &Value::Null))?;
        fixture.shell(suite, &format!("{READY}/seeds --namespace farm"))?;
        let key = fixture.key(suite, "farm", "seeds-credentials")?;
        let found = suite.output(&mut fixture.aws(suite, &key, "s3 cp s3://seeds/note -"))?;
        ensure!(found == "to be kept", "{found}");
        Ok(())
    })?;
    suite.check("a deleted bucket frees its name and can be restored from the trash", |suite| {
        let key = fixture.key(suite, "default", "other-credentials")?;
        suite.output(&mut fixture.aws(suite, &key, "s3 cp note s3://other/note"))?;
        fixture.shell(suite, "kubectl delete buckets.apps.cozystack.io other --timeout=60s")?;
        Fixture::until("its Secrets are gone", || Ok(fixture.key(suite, "default", "other-credentials").is_err()))?;
        fixture.apply(suite, "default", &bucket("other", &Value::Null))?;
        fixture.shell(suite, &format!("{READY}/other"))?;
        let key = fixture.key(suite, "default", "other-credentials")?;
        let listed = suite.output(&mut fixture.aws(suite, &key, "s3 ls s3://other"))?;
        ensure!(listed.is_empty(), "the new bucket has the old objects: {listed}");
        let trash = fixture.shell(suite, "cairn admin --data data bucket trash")?;
        ensure!(trash.contains("other") && trash.contains("default.test"), "{trash}");
        fixture.shell(suite, "cairn admin --data data bucket restore other --as rescued")?;
        fixture.apply(suite, "default", &bucket("rescued", &Value::Null))?;
        fixture.shell(suite, &format!("{READY}/rescued"))?;
        let usage = fixture.get(suite, "default", "buckets.apps.cozystack.io rescued")?["status"]["usage"].clone();
        ensure!(usage["objects"] == 1 && usage["bytes"] == 10 && usage["size"] == "10 B", "{usage}");
        let key = fixture.key(suite, "default", "rescued-credentials")?;
        let found = suite.output(&mut fixture.aws(suite, &key, "s3 cp s3://rescued/note -"))?;
        ensure!(found == "to be kept", "{found}");
        Ok(())
    })?;
    suite.check("a quota is enforced and reported in the status", |suite| {
        let quota = |objects: u32| serde_json::json!({ "quota": { "size": "1Ki", "objects": objects } });
        fixture.apply(suite, "default", &bucket("small", &quota(1)))?;
        fixture.shell(suite, &format!("{READY}/small"))?;
        let key = fixture.key(suite, "default", "small-credentials")?;
        suite.output(&mut fixture.aws(suite, &key, "s3 cp note s3://small/note"))?;
        suite.fails_with(&mut fixture.aws(suite, &key, "s3 cp note s3://small/another"), "QuotaExceeded")?;
        // A new annotation triggers a reconcile.
        fixture.shell(suite, "kubectl annotate buckets.apps.cozystack.io small looked=at")?;
        let exceeded = |fixture: &Fixture, suite: &Suite<'_, '_>| {
            let found = fixture.get(suite, "default", "buckets.apps.cozystack.io small")?;
            anyhow::Ok(condition(&found, "QuotaExceeded").0)
        };
        Fixture::until("QuotaExceeded is true", || Ok(exceeded(&fixture, suite)? == "True"))?;
        fixture.apply(suite, "default", &bucket("small", &quota(2)))?;
        Fixture::until("QuotaExceeded is false", || Ok(exceeded(&fixture, suite)? == "False"))?;
        suite.output(&mut fixture.aws(suite, &key, "s3 cp note s3://small/another"))?;
        fixture.apply(suite, "default", &bucket("small", &quota(3)))?;
        fixture.shell(suite, "head -c 2048 /dev/zero > large")?;
        Fixture::until("the quota has changed", || {
            let found = fixture.shell(suite, "cairn admin --data data --output json bucket list --tenant default.test")?;
            Ok(found.contains("\"objects\": 3") || found.contains("\"objects\":3"))
        })?;
        suite.fails_with(&mut fixture.aws(suite, &key, "s3 cp large s3://small/large"), "QuotaExceeded")?;
        suite.output(&mut fixture.aws(suite, &key, "s3 cp note s3://small/third"))?;
        suite.output(&mut fixture.aws(suite, &key, "s3 rm --recursive s3://small")).map(drop)
    })?;
    suite.check("no key can delete a version from a bucket with locking", |suite| {
        fixture.shell(suite, "kubectl create namespace vault")?;
        fixture.apply(suite, "vault", &bucket("ledger", &serde_json::json!({ "locking": true })))?;
        fixture.shell(suite, &format!("{READY}/ledger --namespace vault"))?;
        let key = fixture.key(suite, "vault", "ledger-credentials")?;
        let versions = "s3api list-object-versions --bucket ledger --query Versions[0].VersionId --output text";
        let none = suite.output(&mut fixture.aws(suite, &key, versions))?;
        ensure!(none.trim() == "None", "the probe left a version: {none}");
        suite.output(&mut fixture.aws(suite, &key, "s3 cp note s3://ledger/note"))?;
        let version = suite.output(&mut fixture.aws(suite, &key, versions))?.trim().to_owned();
        let mode = "s3api head-object --bucket ledger --key note --query ObjectLockMode --output text";
        ensure!(
            suite.output(&mut fixture.aws(suite, &key, mode))?.trim() == "COMPLIANCE",
            "the version is not in compliance mode"
        );
        // This key may bypass governance mode.
        let made = fixture.shell(suite, "cairn admin --data data --output json key create --whole-tenant --tenant vault.test")?;
        let made: Value = serde_json::from_str(&made)?;
        let text = |name: &str| made[name].as_str().map(str::to_owned).context("the key");
        let administrator = Key { id: text("accessKeyId")?, secret: text("secretAccessKey")?, info: key.info.clone() };
        for (key, bypass) in [(&key, ""), (&administrator, ""), (&administrator, "--bypass-governance-retention")] {
            let delete = format!("s3api delete-object --bucket ledger --key note --version-id {version} {bypass}");
            suite.fails_with(&mut fixture.aws(suite, key, &delete), "AccessDenied")?;
        }
        std::fs::write(suite.scratch.join("resource.json"), bucket("ledger", &serde_json::json!({})).to_string())?;
        suite.fails_with(
            &mut fixture.command(suite, "kubectl --namespace vault apply -f resource.json"),
            "locking cannot be changed",
        )?;
        fixture.shell(suite, "kubectl --namespace vault delete buckets.apps.cozystack.io ledger --wait=false")?;
        Fixture::until("the Bucket reports the end of the retention", || {
            let found = fixture.get(suite, "vault", "buckets.apps.cozystack.io ledger")?;
            let is_retained = condition(&found, "Stalled") == ("True".to_owned(), "Retained".to_owned());
            Ok(is_retained && status::reports_retention_end(&found))
        })?;
        fixture.shell(suite, "kubectl delete namespace vault --timeout=60s")?;
        let left = fixture.shell(suite, "cairn admin --data data bucket list --tenant vault.test")?;
        ensure!(left.contains("ledger"), "the locked bucket was deleted: {left}");
        Ok(())
    })?;
    if suite.context.long {
        suite.check("a standby finishes the buckets of a killed leader", |suite| leader_failover(&mut fixture, suite))?;
        suite.check("the steady state writes only usage updates", |suite| steady_state(&mut fixture, suite))?;
        suite.check("a Bucket becomes ready within seconds", |suite| time_to_ready(&fixture, suite))?;
        status::scenarios(&fixture, suite)?;
        cozystack::scenarios(&fixture, suite)?;
        cosi::scenarios(&fixture, suite)?;
    }
    configuration::scenarios(&mut fixture, suite)?;
    if suite.context.long {
        identity::scenarios(&fixture, suite)?;
        faults::scenarios(&mut fixture, suite)?;
    }
    chart::scenarios(&mut fixture, suite)?;
    suite.check("the commands in the Kubernetes pages work", |suite| page(&fixture, suite))?;
    if let Some(mut operator) = fixture.operator.take() {
        let ended = operator.stop()?;
        suite.check("the operator exits successfully on SIGTERM", |_| {
            ensure!(ended.is_some_and(|status| status.success()), "{ended:?}");
            Ok(())
        })?;
    }
    suite.check("an operator whose API server never responds times out and exits", |suite| silent.check(suite))?;
    suite.check("every line that the operators logged is JSON", |suite| {
        let log = std::fs::read_to_string(Fixture::operator_log(suite))?;
        let other = log.lines().find(|line| !serde_json::from_str::<Value>(line).is_ok_and(|record| record.is_object()));
        ensure!(!log.is_empty() && other.is_none(), "{other:?}");
        Ok(())
    })
}

/// Kills the leader while it creates many buckets, and checks that the standby finishes them.
fn leader_failover(fixture: &mut Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let many = if suite.context.long { MANY_AT_FULL_SIZE } else { MANY };
    let list = buckets((0..many).map(|number| bucket(&format!("many-{number}"), &Value::Null)));
    std::fs::write(suite.scratch.join("many.json"), list.to_string())?;
    let ready = |fixture: &Fixture, suite: &Suite<'_, '_>| -> anyhow::Result<(usize, usize)> {
        let found = fixture.get(suite, "default", "buckets.apps.cozystack.io")?;
        let all = found["items"].as_array().context("a list")?;
        Ok((all.iter().filter(|one| condition(one, "Ready").0 == "True").count(), all.len()))
    };
    let (before, _) = ready(fixture, suite)?;
    let mut apply = fixture.command(suite, "kubectl apply -f many.json");
    let mut apply = Running::start(&mut apply, Streams::to_log(&suite.context.log)?)?;
    Fixture::until("some are ready", || Ok(ready(fixture, suite)?.0 > before))?;
    // The standby, like the chart's second replica.
    let (port, lease) = (ports::port(), format!("lease cairn-operator --namespace {}", chart::NAMESPACE));
    let holder = |fixture: &Fixture, suite: &Suite<'_, '_>| -> anyhow::Result<Value> {
        Ok(fixture.get(suite, chart::NAMESPACE, &lease)?["spec"]["holderIdentity"].clone())
    };
    let listen = format!("127.0.0.1:{port}");
    let standby = fixture.launch(suite, &Launch { overrides: &[("--listen", &listen)], ..AS_INSTALLED })?;
    Fixture::until("the standby is running", || Ok(is_ready(port) || http::ask(port, "/healthz").is_some()))?;
    let first = holder(fixture, suite)?;
    drop(fixture.operator.take());
    let started = clock::now();
    (fixture.operator, fixture.metrics_port) = (Some(standby), port);
    ensure!(apply.wait(suite.context.deadline)?.success(), "kubectl failed");
    let (then, all) = ready(fixture, suite)?;
    ensure!(then < all, "all {all} were ready before the kill, so nothing was tested");
    Fixture::until("the standby has taken over", || Ok(holder(fixture, suite)? != first))?;
    let waited = started.elapsed().as_secs_f64();
    ensure!(waited < FAIL_OVER_SECONDS_MAX || suite.context.long, "the failover took {waited:.1} s");
    Fixture::until("all are ready", || {
        let (ready, all) = ready(fixture, suite)?;
        Ok(ready == all && all >= many)
    })?;
    let took = started.elapsed().as_secs_f64();
    suite
        .context
        .say(&format!("{then} of {all} were ready at the kill; failover after {waited:.1} s; all ready after {took:.1} s"))?;
    // Keys that the killed operator created but did not write to a Secret must have been revoked.
    let of_default = fixture.permanent_keys(suite, "default.test")?.len();
    ensure!(of_default == all, "{of_default} keys for {all} buckets");
    Ok(())
}

/// Counts API writes while buckets are in use but no resource changes.
fn steady_state(fixture: &mut Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let key = fixture.key(suite, "default", "my-data-credentials")?;
    let all = |fixture: &Fixture, suite: &Suite<'_, '_>| -> anyhow::Result<Vec<Value>> {
        let found = fixture.get(suite, "default", "buckets.apps.cozystack.io")?;
        found["items"].as_array().cloned().context("a list")
    };
    ensure!(is_ready(fixture.metrics_port), "the operator is not ready");
    fixture.stop_operator()?;
    let (before, written, leases) =
        (all(fixture, suite)?, writes(fixture, suite, &WRITTEN)?, writes(fixture, suite, &["leases"])?);
    // A restarted operator reconciles every Bucket.
    fixture.start_operator(suite)?;
    let (started, mut seen) = (clock::now(), 0);
    let duration = Duration::from_secs(if suite.context.long { 10 } else { 4 });
    while seen < before.len() as u64 || started.elapsed() < duration {
        suite.output(&mut fixture.aws(suite, &key, "s3 cp note s3://my-data/again"))?;
        sleep(Duration::from_secs(1));
        seen = fixture.metric("cairn_operator_reconciliations_total").ok().flatten().unwrap_or(0);
        ensure!(started.elapsed() < Duration::from_secs(60), "reconciled only {seen} of {} Buckets", before.len());
    }
    let (after, written) = (all(fixture, suite)?, writes(fixture, suite, &WRITTEN)?.saturating_sub(written));
    // The operator acquires its Lease once and renews it every 3 s. The API server renews its own every 10 s.
    let seconds = started.elapsed().as_secs();
    let (leases, most) = (writes(fixture, suite, &["leases"])?.saturating_sub(leases), seconds / 3 + seconds / 10 + 3);
    ensure!(leases <= most, "Leases were written {leases} times, expected at most {most}");
    let mut usage_updates = 0;
    for (before, after) in before.iter().zip(&after) {
        if before["metadata"]["resourceVersion"] == after["metadata"]["resourceVersion"] {
            continue;
        }
        usage_updates += 1;
        let without_usage = |one: &Value| (one["spec"].clone(), one["status"]["conditions"].clone());
        let observed = |one: &Value| one["status"]["usage"]["observed"].clone();
        ensure!(without_usage(before) == without_usage(after) && observed(before) != observed(after), "{before} became {after}");
    }
    ensure!(before.len() == after.len() && written <= usage_updates, "{written} writes, but only {usage_updates} usage updates");
    Ok(())
}

/// The resources that an operator writes, apart from its Lease.
const WRITTEN: [&str; 5] = ["buckets", "secrets", "events", "namespaces", "configmaps"];

/// Returns the number of writes to these resources since the API server started.
fn writes(fixture: &Fixture, suite: &Suite<'_, '_>, resources: &[&str]) -> anyhow::Result<u64> {
    let metrics = capture(&mut fixture.cluster.kubectl(suite, "get --raw /metrics"))?;
    let is_write = |line: &&str| {
        let has = |label: &str, values: &[&str]| values.iter().any(|value| line.contains(&format!("{label}=\"{value}\"")));
        line.starts_with("apiserver_request_total{")
            && has("verb", &["POST", "PUT", "PATCH", "APPLY", "DELETE", "DELETECOLLECTION"])
            && has("resource", resources)
    };
    let counts = metrics.lines().filter(is_write).filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok());
    Ok(counts.sum())
}

/// Measures the time from `kubectl apply` to `Ready`, for one Bucket at a time.
fn time_to_ready(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let mut seconds = Vec::new();
    for number in 0..7 {
        let started = clock::now();
        fixture.apply(suite, "default", &bucket(&format!("quick-{number}"), &Value::Null))?;
        fixture.shell(suite, &format!("{READY}/quick-{number}"))?;
        seconds.push(started.elapsed().as_secs_f64());
    }
    seconds.sort_by(f64::total_cmp);
    suite.context.say(&format!("seconds from apply to ready: {seconds:.1?}"))?;
    ensure!(seconds[seconds.len() / 2] < READY_SECONDS_MAX, "the median exceeds {READY_SECONDS_MAX} s");
    Ok(())
}

/// Runs the shell blocks of the Kubernetes pages verbatim.
fn page(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let blocks =
        [fixture::page(suite, "getting-started/kubernetes.md")?, fixture::page(suite, "operations/kubernetes.md")?].concat();
    let authority = suite.service.certificate_authority().context("the service has no CA certificate")?.to_path_buf();
    let key = fixture.key(suite, "default", "my-data-credentials")?;
    fixture.apply(suite, "default", &bucket("old-data", &Value::Null))?;
    fixture.shell(suite, &format!("{READY}/old-data"))?;
    let old = fixture.key(suite, "default", "old-data-credentials")?;
    suite.output(&mut fixture.aws(suite, &old, "s3 cp note s3://old-data/of/old"))?;
    for (remote, key) in [("OLD", &old), ("NEW", &key)] {
        let values = [
            ("ENDPOINT", suite.service.endpoint()),
            ("ACCESS_KEY_ID", key.id.as_str()),
            ("SECRET_ACCESS_KEY", key.secret.as_str()),
        ];
        let lines: String = values.map(|(name, value)| format!("RCLONE_CONFIG_{remote}_{name}='{value}'\n")).concat();
        std::fs::write(suite.scratch.join(format!("{}.env", remote.to_lowercase())), lines)?;
    }
    // A reader types later blocks into the same shell, so they inherit the settings.
    let (mut settings, mut ran) = (String::new(), 0);
    for block in blocks {
        match block.kind {
            Kind::Run(name) if name.starts_with("settings") => settings.push_str(&block.text),
            // `pods-zones` has the nodes for a drain.
            Kind::Run(name) if name != status::HEALTH && name != "drain a node" => {
                suite.context.say(&format!("running the block {name:?}"))?;
                let mut command = fixture.command(suite, &format!("{settings}{}", block.text));
                suite.output(command.env("RCLONE_CA_CERT", &authority))?;
                ran += 1;
            }
            _ => {}
        }
    }
    ensure!(ran == 2 && !settings.is_empty(), "{ran} blocks were run");
    let found = suite.output(&mut fixture.aws(suite, &key, "s3 cp s3://my-data/of/old -"))?;
    ensure!(found == "to be kept", "{found}");
    Ok(())
}
