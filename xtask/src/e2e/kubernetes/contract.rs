//! What people and other programs read of a Bucket: its status, its events, whose Secrets are whose, and what GitOps tools make of it.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::super::Suite;
use super::world::{READY, World, bucket, buckets, condition, message, page};
use crate::pages::Kind;
use crate::{clock, process};

/// How many buckets are applied at one time, with `--long`.
const FLOOD: usize = 500;
/// How long they may take until all are ready, seconds.
const FLOOD_SECONDS_MAX: f64 = 60.0;
/// The block of `docs/operations/kubernetes.md` that Argo CD runs.
pub const HEALTH: &str = "the health of a Bucket";

/// Runs every scenario.
pub fn scenarios(world: &World, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    suite.check("a storage pool that there is not is said to be unknown, and nothing is made", |suite| pool(world, suite))?;
    suite.check("of two Secrets of one name the first stays, whichever bucket it is of", |suite| alike(world, suite))?;
    suite.check("nothing is made in a namespace that is being deleted", |suite| closing(world, suite))?;
    suite.check("who applies a Bucket from a repository keeps its fields, and Argo CD knows how it is", |suite| {
        repository(world, suite)?;
        health(world, suite)
    })?;
    if suite.context.long {
        suite.check("five hundred buckets are ready within a minute, and no error is left", |suite| flood(world, suite))?;
        suite.check("what has vanished is noticed, also where nobody touches the resource", |suite| unasked(world, suite))?;
    }
    Ok(())
}

/// What `kubectl get` and the status say of a bucket that is ready.
pub fn told(world: &World, suite: &mut Suite<'_, '_>, name: &str) -> anyhow::Result<()> {
    let table = world.shell(suite, &format!("kubectl get buckets.apps.cozystack.io {name}"))?;
    let endpoint = suite.service.endpoint().to_owned();
    let mut lines = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    ensure!(lines.next().as_deref() == Some(&["NAME", "READY", "ENDPOINT", "OBJECTS", "SIZE", "AGE"]), "{table}");
    let row = lines.next().unwrap_or_default();
    ensure!(row.starts_with(&[name, "True", &endpoint, "0", "0", "B"]) && row.len() == 7, "{table}");
    let found = world.get(suite, "default", &format!("buckets.apps.cozystack.io {name}"))?;
    let status = &found["status"];
    ensure!(status["bucketName"] == name && status["endpoint"] == endpoint, "{status}");
    ensure!(status["observedGeneration"] == found["metadata"]["generation"], "{found}");
    for (kind, is_so) in [("Ready", "True"), ("CredentialsReady", "True"), ("QuotaExceeded", "False"), ("Stalled", "False")] {
        ensure!(condition(&found, kind).0 == is_so, "{kind}: {status}");
    }
    Ok(())
}

fn pool(world: &World, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    world.apply(suite, "default", &bucket("pooled", &serde_json::json!({ "storagePool": "fast" })))?;
    World::until("the resource says so", || {
        let found = world.get(suite, "default", "buckets.apps.cozystack.io pooled")?;
        Ok(condition(&found, "Stalled") == ("True".to_owned(), "UnknownStoragePool".to_owned()))
    })?;
    let listed = world.shell(suite, "cairn admin --data data bucket list --tenant default.test")?;
    ensure!(!listed.contains("pooled"), "{listed}");
    world.apply(suite, "default", &bucket("pooled", &Value::Null))?;
    world.shell(suite, &format!("{READY}/pooled")).map(drop)
}

/// Bucket `the` with the user `data`, and Bucket `the-data`.
fn alike(world: &World, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let with_user = bucket("the", &serde_json::json!({ "users": { "data": {} } }));
    let plain = bucket("the-data", &Value::Null);
    world.shell(suite, "kubectl create namespace names")?;
    for (namespace, first, second) in [("default", &plain, &with_user), ("names", &with_user, &plain)] {
        let name = |resource: &Value| resource["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        world.apply(suite, namespace, first)?;
        world.shell(suite, &format!("{READY}/{} --namespace {namespace}", name(first)))?;
        let before = world.key(suite, namespace, "the-data-credentials")?;
        world.apply(suite, namespace, second)?;
        World::until("the second one says that it is the second", || {
            let found = world.get(suite, namespace, &format!("buckets.apps.cozystack.io {}", name(second)))?;
            let is_conflict = |kind, is_so: &str| condition(&found, kind) == (is_so.to_owned(), "SecretNameConflict".to_owned());
            Ok(is_conflict("Stalled", "True") && is_conflict("Ready", "False") && is_conflict("CredentialsReady", "False"))
        })?;
        World::until("an event says so", || {
            let events = world.get(suite, namespace, "events.events.k8s.io")?;
            let all = events["items"].as_array().into_iter().flatten();
            let mut of_second = all.filter(|event| event["regarding"]["name"] == name(second).as_str());
            Ok(of_second.any(|event| {
                event["reason"] == "SecretNameConflict"
                    && event["note"].as_str().is_some_and(|note| note.contains("the-data-credentials"))
            }))
        })?;
        ensure!(world.key(suite, namespace, "the-data-credentials")?.id == before.id, "the first one has another key");
        suite.output(&mut world.aws(suite, &before, &format!("s3 ls s3://{}", name(first))))?;
        // Once the name is free, the second has it.
        world.shell(suite, &format!("kubectl --namespace {namespace} delete buckets.apps.cozystack.io {}", name(&with_user)))?;
        world.shell(suite, &format!("{READY}/the-data --namespace {namespace}"))?;
    }
    Ok(())
}

/// While the controllers stand still, a namespace is ending, and its buckets are not yet.
fn closing(world: &World, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    const TENANT: &str = "closing.test";
    world.shell(suite, "kubectl create namespace closing")?;
    world.apply(suite, "closing", &bucket("my-data", &Value::Null))?;
    world.shell(suite, &format!("{READY}/my-data --namespace closing"))?;
    let before = world.lasting_keys(suite, TENANT)?;
    world.cluster.without_controllers(|| {
        world.shell(suite, "kubectl delete namespace closing --wait=false")?;
        world.shell(suite, "kubectl --namespace closing delete secret my-data-credentials")?;
        World::until("the resource says why nothing happens", || {
            let found = world.get(suite, "closing", "buckets.apps.cozystack.io my-data")?;
            Ok(condition(&found, "Ready") == ("False".to_owned(), "NamespaceEnds".to_owned()))
        })?;
        let now = world.lasting_keys(suite, TENANT)?;
        ensure!(now == before, "keys were made: {before:?} became {now:?}");
        Ok(())
    })?;
    world.shell(suite, "kubectl wait --for=delete namespace/closing --timeout=60s")?;
    let left = world.lasting_keys(suite, TENANT)?;
    ensure!(left.is_empty(), "keys are left: {left:?}");
    Ok(())
}

/// The fields that each manager has in a resource.
fn managed(world: &World, suite: &Suite<'_, '_>, name: &str) -> anyhow::Result<Vec<(String, Value)>> {
    let found = world.get(suite, "default", &format!("buckets.apps.cozystack.io {name} --show-managed-fields"))?;
    let all = found["metadata"]["managedFields"].as_array().context("who manages its fields")?;
    Ok(all.iter().map(|one| (one["manager"].as_str().unwrap_or_default().to_owned(), one["fieldsV1"].clone())).collect())
}

fn repository(world: &World, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    for objects in [10, 20, 20] {
        let spec = serde_json::json!({ "versioning": true, "quota": { "objects": objects } });
        std::fs::write(suite.scratch.join("resource.json"), bucket("gitops", &spec).to_string())?;
        // Without --force-conflicts: whoever else had written a field would be named.
        world.shell(suite, "kubectl apply --server-side --field-manager=argocd -f resource.json")?;
        world.shell(suite, &format!("{READY}/gitops"))?;
    }
    let managed = managed(world, suite, "gitops")?;
    ensure!(managed.iter().any(|(manager, fields)| manager == "argocd" && !fields["f:spec"].is_null()), "{managed:?}");
    for (manager, fields) in managed.iter().filter(|(manager, _)| manager != "argocd") {
        let metadata = fields["f:metadata"].as_object().into_iter().flatten();
        let is_ours = fields["f:spec"].is_null() && metadata.into_iter().all(|(field, _)| field == "f:finalizers");
        ensure!(is_ours, "{manager} has more than the finalizer and the status: {fields}");
    }
    Ok(())
}

/// A value as Lua writes it.
fn lua(value: &Value) -> String {
    match value {
        Value::Null => "nil".to_owned(),
        Value::Array(all) => format!("{{{}}}", all.iter().map(lua).collect::<Vec<_>>().join(",")),
        Value::Object(all) => {
            let fields = all.iter().map(|(name, value)| format!("[{}]={}", Value::from(name.as_str()), lua(value)));
            format!("{{{}}}", fields.collect::<Vec<_>>().join(","))
        }
        other => other.to_string(),
    }
}

/// Runs the script that the docs give to Argo CD, as it would, over resources in every state.
fn health(world: &World, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let script = page(suite, "operations/kubernetes.md")?
        .into_iter()
        .find(|block| block.kind == Kind::Run(HEALTH.to_owned()))
        .context("the script")?
        .text;
    let ready = world.get(suite, "default", "buckets.apps.cozystack.io gitops")?;
    let condition = |kind: &str, status: &str| serde_json::json!({ "type": kind, "status": status, "message": "why" });
    let with = |conditions: Vec<Value>, observed: i64| serde_json::json!({ "metadata": { "generation": 2 }, "status": { "observedGeneration": observed, "conditions": conditions } });
    for (resource, health) in [
        (ready, "Healthy"),
        (serde_json::json!({ "metadata": { "generation": 1 } }), "Progressing"),
        (with(vec![condition("Ready", "True")], 1), "Progressing"),
        (with(vec![condition("Ready", "Unknown")], 2), "Progressing"),
        (with(vec![condition("Ready", "False"), condition("Stalled", "False")], 2), "Progressing"),
        (with(vec![condition("Ready", "False"), condition("Stalled", "True")], 2), "Degraded"),
    ] {
        let program = format!("obj = {}\nlocal function check()\n{script}\nend\nio.write(check().status)", lua(&resource));
        std::fs::write(suite.scratch.join("health.lua"), program)?;
        let said = suite.output(&mut world.command(suite, "lua5.4 health.lua"))?;
        ensure!(said == health, "{said}, and not {health}: {resource}");
    }
    Ok(())
}

fn flood(world: &World, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    world.shell(suite, "kubectl create namespace flood")?;
    let list = buckets((0..FLOOD).map(|number| bucket(&format!("one-{number}"), &Value::Null)));
    std::fs::write(suite.scratch.join("flood.json"), list.to_string())?;
    let began = clock::now();
    world.shell(suite, "kubectl --namespace flood apply -f flood.json > applied")?;
    let applied = began.elapsed().as_secs_f64();
    World::until("all are ready", || {
        let found = world.get(suite, "flood", "buckets.apps.cozystack.io")?;
        let all = found["items"].as_array().context("a list")?;
        Ok(all.len() == FLOOD && all.iter().all(|one| condition(one, "Ready").0 == "True"))
    })?;
    let took = began.elapsed().as_secs_f64();
    suite.context.say(&format!("{FLOOD} buckets were applied in {applied:.1} s, and ready {took:.1} s after the beginning"))?;
    ensure!(took < FLOOD_SECONDS_MAX, "that is more than {FLOOD_SECONDS_MAX} s");
    ensure!(world.metric("cairn_operator_buckets_failing")? == Some(0), "some are said to fail");
    let events = world.get(suite, "flood", "events.events.k8s.io")?;
    ensure!(events["items"].as_array().is_some_and(Vec::is_empty), "there are warnings: {events}");
    Ok(())
}

fn unasked(world: &World, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    world.apply(suite, "default", &bucket("watched", &serde_json::json!({ "quota": { "objects": 5 } })))?;
    world.shell(suite, &format!("{READY}/watched"))?;
    let before = world.key(suite, "default", "watched-credentials")?;
    world.shell(suite, &format!("cairn admin --data data key revoke {}", before.id))?;
    // It is looked at once a minute.
    sleep(Duration::from_secs(30));
    World::until("there is another key, and it opens the bucket", || {
        let now = world.key(suite, "default", "watched-credentials")?;
        Ok(now.id != before.id && process::capture(&mut world.aws(suite, &now, "s3 ls s3://watched")).is_ok())
    })
}

/// Whether the words say until when a bucket stays.
pub fn says_until_when(resource: &Value) -> bool {
    let words = message(resource, "Stalled");
    let date = words.split_once(" until ").map_or("", |(_, date)| date);
    date.starts_with("20") && date.get(..20).is_some_and(|date| date.ends_with('Z') || date.contains('T'))
}
