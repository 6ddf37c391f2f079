//! What users and GitOps tools read from a Bucket: its status, its events and the ownership of its Secrets.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::super::Suite;
use super::fixture::{Fixture, READY, bucket, condition, message, page};
use crate::pages::Kind;

/// The name of the Argo CD health script in `docs/how-to/kubernetes-platforms.md`.
pub const HEALTH: &str = "the health of a Bucket";

/// Runs the scenarios of keys and Secrets.
pub fn access(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    suite.check("of two Buckets that need one Secret name, the first keeps it", |suite| secret_name_conflict(fixture, suite))?;
    suite.check("no key is issued in a terminating namespace", |suite| terminating_namespace(fixture, suite))
}

/// Runs the other scenarios.
pub fn scenarios(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    suite.check("an unknown storage pool is reported, and no bucket is created", |suite| pool(fixture, suite))?;
    suite.check("the operator leaves a GitOps tool's fields alone, and the Argo CD health script works", |suite| {
        field_ownership(fixture, suite)?;
        health(fixture, suite)
    })?;
    suite.check("the periodic reconcile replaces a revoked key", |suite| periodic_resync(fixture, suite))
}

/// Checks the `kubectl get` columns and the status of a ready Bucket.
pub fn check_ready_status(fixture: &Fixture, suite: &mut Suite<'_, '_>, name: &str) -> anyhow::Result<()> {
    let table = fixture.shell(suite, &format!("kubectl get buckets.apps.cozystack.io {name}"))?;
    let endpoint = suite.service.endpoint().to_owned();
    let mut lines = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    ensure!(lines.next().as_deref() == Some(&["NAME", "READY", "ENDPOINT", "OBJECTS", "SIZE", "AGE"]), "{table}");
    let row = lines.next().unwrap_or_default();
    ensure!(row.starts_with(&[name, "True", &endpoint, "0", "0", "B"]) && row.len() == 7, "{table}");
    let found = fixture.get(suite, "default", &format!("buckets.apps.cozystack.io {name}"))?;
    let status = &found["status"];
    ensure!(status["bucketName"] == name && status["endpoint"] == endpoint, "{status}");
    ensure!(status["observedGeneration"] == found["metadata"]["generation"], "{found}");
    for (kind, holds) in [("Ready", "True"), ("CredentialsReady", "True"), ("QuotaExceeded", "False"), ("Stalled", "False")] {
        ensure!(condition(&found, kind).status == holds, "{kind}: {status}");
    }
    Ok(())
}

fn pool(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    fixture.default_key(suite, "my-data")?;
    fixture.apply(suite, "default", &bucket("pooled", &serde_json::json!({ "storagePool": "fast" })))?;
    Fixture::until("the Bucket reports the cause", || {
        let found = fixture.get(suite, "default", "buckets.apps.cozystack.io pooled")?;
        Ok(condition(&found, "Stalled").is("True", "UnknownStoragePool"))
    })?;
    let listed = fixture.shell(suite, "cairn admin --data data bucket list --tenant default.test")?;
    ensure!(listed.contains("my-data") && !listed.contains("pooled"), "{listed}");
    // Cozystack's default.
    fixture.apply(suite, "default", &bucket("unpooled", &serde_json::json!({ "storagePool": "" })))?;
    fixture.shell(suite, &format!("{READY}/unpooled"))?;
    fixture.apply(suite, "default", &bucket("pooled", &Value::Null))?;
    fixture.shell(suite, &format!("{READY}/pooled")).map(drop)
}

/// The user `data` of the Bucket `the` needs the same Secret name as the Bucket `the-data`.
fn secret_name_conflict(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let with_user = bucket("the", &serde_json::json!({ "users": { "data": {} } }));
    let plain = bucket("the-data", &Value::Null);
    fixture.shell(suite, "kubectl create namespace names")?;
    for (namespace, first, second) in [("default", &plain, &with_user), ("names", &with_user, &plain)] {
        let name = |resource: &Value| resource["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        fixture.apply(suite, namespace, first)?;
        fixture.shell(suite, &format!("{READY}/{} --namespace {namespace}", name(first)))?;
        let before = fixture.key(suite, namespace, "the-data-credentials")?;
        fixture.apply(suite, namespace, second)?;
        Fixture::until("the second Bucket reports the conflict", || {
            let found = fixture.get(suite, namespace, &format!("buckets.apps.cozystack.io {}", name(second)))?;
            let is_conflict = |kind, holds: &str| condition(&found, kind).is(holds, "SecretNameConflict");
            Ok(is_conflict("Stalled", "True") && is_conflict("Ready", "False") && is_conflict("CredentialsReady", "False"))
        })?;
        Fixture::until("an event reports the conflict", || {
            let events = fixture.get(suite, namespace, "events.events.k8s.io")?;
            let all = events["items"].as_array().into_iter().flatten();
            let mut of_second = all.filter(|event| event["regarding"]["name"] == name(second).as_str());
            Ok(of_second.any(|event| {
                event["reason"] == "SecretNameConflict"
                    && event["note"].as_str().is_some_and(|note| note.contains("the-data-credentials"))
            }))
        })?;
        ensure!(fixture.key(suite, namespace, "the-data-credentials")?.id == before.id, "the first Bucket's key was replaced");
        before.list(suite, &name(first))?;
        // The remaining Bucket gets the name once it is free.
        fixture
            .shell(suite, &format!("kubectl --namespace {namespace} delete buckets.apps.cozystack.io {}", name(&with_user)))?;
        fixture.shell(suite, &format!("{READY}/the-data --namespace {namespace}"))?;
    }
    Ok(())
}

/// Pausing the controllers leaves a namespace terminating while its Buckets still exist.
fn terminating_namespace(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    const TENANT: &str = "closing.test";
    fixture.shell(suite, "kubectl create namespace closing")?;
    fixture.apply(suite, "closing", &bucket("my-data", &Value::Null))?;
    fixture.shell(suite, &format!("{READY}/my-data --namespace closing"))?;
    let before = fixture.permanent_keys(suite, TENANT)?;
    fixture.cluster.without_controllers(|| {
        fixture.shell(suite, "kubectl delete namespace closing --wait=false")?;
        fixture.shell(suite, "kubectl --namespace closing delete secret my-data-credentials")?;
        Fixture::until("the Bucket reports NamespaceEnds", || {
            let found = fixture.get(suite, "closing", "buckets.apps.cozystack.io my-data")?;
            Ok(condition(&found, "Ready").is("False", "NamespaceEnds"))
        })?;
        let now = fixture.permanent_keys(suite, TENANT)?;
        ensure!(now == before, "keys were issued: {before:?} became {now:?}");
        Ok(())
    })?;
    fixture.shell(suite, "kubectl wait --for=delete namespace/closing --timeout=60s")?;
    let left = fixture.permanent_keys(suite, TENANT)?;
    ensure!(left.is_empty(), "keys are left: {left:?}");
    Ok(())
}

/// Returns the fields that each manager owns in a Bucket.
fn managed(fixture: &Fixture, suite: &Suite<'_, '_>, name: &str) -> anyhow::Result<Vec<(String, Value)>> {
    let found = fixture.get(suite, "default", &format!("buckets.apps.cozystack.io {name} --show-managed-fields"))?;
    let all = found["metadata"]["managedFields"].as_array().context("the Bucket has no managedFields")?;
    Ok(all.iter().map(|one| (one["manager"].as_str().unwrap_or_default().to_owned(), one["fieldsV1"].clone())).collect())
}

fn field_ownership(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    for objects in [10, 20, 20] {
        let spec = serde_json::json!({ "versioning": true, "quota": { "objects": objects } });
        std::fs::write(suite.scratch.join("resource.json"), bucket("gitops", &spec).to_string())?;
        // Without --force-conflicts, this fails if another manager owns one of the fields.
        fixture.shell(suite, "kubectl apply --server-side --field-manager=argocd -f resource.json")?;
        fixture.shell(suite, &format!("{READY}/gitops"))?;
    }
    let managed = managed(fixture, suite, "gitops")?;
    ensure!(managed.iter().any(|(manager, fields)| manager == "argocd" && !fields["f:spec"].is_null()), "{managed:?}");
    for (manager, fields) in managed.iter().filter(|(manager, _)| manager != "argocd") {
        let metadata = fields["f:metadata"].as_object().into_iter().flatten();
        let is_ours = fields["f:spec"].is_null() && metadata.into_iter().all(|(field, _)| field == "f:finalizers");
        ensure!(is_ours, "{manager} has more than the finalizer and the status: {fields}");
    }
    Ok(())
}

/// Converts JSON to a Lua literal.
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

/// Runs the documented Argo CD health script on resources in every state.
fn health(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let script = page(suite, "how-to/kubernetes-platforms.md")?
        .into_iter()
        .find(|block| block.kind == Kind::Run(HEALTH.to_owned()))
        .context("the script")?
        .text;
    let ready = fixture.get(suite, "default", "buckets.apps.cozystack.io gitops")?;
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
        let output = suite.output(&mut fixture.command(suite, "lua5.4 health.lua"))?;
        ensure!(output == health, "got {output}, expected {health}: {resource}");
    }
    Ok(())
}

fn periodic_resync(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    fixture.apply(suite, "default", &bucket("watched", &serde_json::json!({ "quota": { "objects": 5 } })))?;
    fixture.shell(suite, &format!("{READY}/watched"))?;
    let before = fixture.key(suite, "default", "watched-credentials")?;
    fixture.shell(suite, &format!("cairn admin --data data key delete {}", before.id))?;
    // A Bucket with a quota is reconciled once a minute.
    sleep(Duration::from_secs(30));
    Fixture::until("a new key can access the bucket", || {
        let now = fixture.key(suite, "default", "watched-credentials")?;
        Ok(now.id != before.id && now.list(suite, "watched").is_ok())
    })
}

/// Whether the `Stalled` message gives the end of the retention.
pub fn reports_retention_end(resource: &Value) -> bool {
    let text = message(resource, "Stalled");
    let date = text.split_once(" until ").map_or("", |(_, date)| date);
    date.starts_with("20") && date.get(..20).is_some_and(|date| date.ends_with('Z') || date.contains('T'))
}
