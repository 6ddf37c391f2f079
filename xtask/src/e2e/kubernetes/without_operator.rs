//! The same manifests give the same buckets through the operator and through `cairn admin apply`.

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::super::Suite;
use super::super::service::Keys;
use super::fixture::Fixture;
use crate::ports;

const OPERATOR_TENANT: &str = "both.test";
const COMMAND_TENANT: &str = "both";
/// The guide's Bucket, under the name that the other one logs to.
const SMALLEST: &str = "apiVersion: apps.cozystack.io/v1alpha1\nkind: Bucket\nmetadata:\n  name: logs\n";

pub fn scenario(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let complete = std::fs::read_to_string(suite.context.workspace.root().join("tests/fixtures/every-field.yaml"))?;
    let manifests = format!("{SMALLEST}---\n{complete}").replace("remote: events", "remote: both-events");
    std::fs::write(suite.scratch.join("both.yaml"), manifests.replace("remote: offsite", "remote: both-offsite"))?;
    std::fs::write(suite.scratch.join("smallest.yaml"), SMALLEST)?;
    // Nothing listens there, and the buckets get no object.
    let webhook = format!("http://127.0.0.1:{}", ports::port());
    // An S3 remote must answer, so the store is its own remote.
    let authority = suite.service.certificate_authority().context("the service has no CA certificate")?;
    let offsite = format!("--s3 {} --remote-ca {}", suite.service.endpoint(), authority.display());
    let root_key = format!("AWS_ACCESS_KEY_ID={} AWS_SECRET_ACCESS_KEY={}", Keys::ACCESS_KEY_ID, Keys::SECRET_ACCESS_KEY);
    let buckets = "kubectl --namespace both";
    let script = format!(
        "export CAIRN_DATA=data {root_key}
         kubectl create namespace both
         {buckets} apply -f smallest.yaml
         {buckets} wait --for=condition=Ready s3b/logs --timeout=60s
         cairn admin tenant create {COMMAND_TENANT}
         cairn admin remote create both-events --webhook {webhook} --tenant {OPERATOR_TENANT} --tenant {COMMAND_TENANT}
         cairn admin bucket create copy --versioning on
         cairn admin remote create both-offsite {offsite} --allow {OPERATOR_TENANT}=copy --allow {COMMAND_TENANT}=copy
         for tenant in {OPERATOR_TENANT} {COMMAND_TENANT}; do cairn admin kms create main --tenant $tenant; done
         {buckets} apply -f both.yaml
         {buckets} wait --for=condition=Ready --for=condition=Configured s3b/everything --timeout=60s
         cairn admin apply -f both.yaml --tenant {COMMAND_TENANT} --apply
         {buckets} get s3b -o yaml | cairn admin apply -f - --exit-code
         cairn admin export --tenant {COMMAND_TENANT} | kubectl apply --dry-run=server -f -"
    );
    fixture.shell(suite, &script)?;
    for name in ["logs", "everything"] {
        let by_operator = settings(fixture, suite, OPERATOR_TENANT, name)?;
        let by_command = settings(fixture, suite, COMMAND_TENANT, name)?;
        ensure!(by_operator == by_command, "{by_operator:#?} differs from {by_command:#?}");
    }
    let refusal =
        fixture.shell(suite, &format!("! cairn admin --data data apply -f smallest.yaml --tenant {OPERATOR_TENANT} --apply"))?;
    ensure!(refusal.contains("belongs to a Kubernetes namespace"), "{refusal}");
    Ok(())
}

/// A bucket's settings and the permissions of its keys.
fn settings(fixture: &Fixture, suite: &mut Suite<'_, '_>, tenant: &str, name: &str) -> anyhow::Result<Vec<String>> {
    let mut admin = |command: String| -> anyhow::Result<Value> {
        Ok(serde_json::from_str(&fixture.shell(suite, &format!("cairn admin --data data --json {command} --tenant {tenant}"))?)?)
    };
    let bucket = admin(format!("bucket show {name}"))?;
    let keys = admin(format!("key list --bucket {name}"))?;
    let keys = keys["items"].as_array().into_iter().flatten().map(|key| format!("{} {}", key["grants"], key["scope"]));
    let parts = ["/versioning", "/objectLock", "/quota", "/public", "/settings/publicPrefixes", "/settings/documents"];
    let mut all: Vec<String> = parts.iter().map(|part| format!("{part} {:?}", bucket.pointer(part))).chain(keys).collect();
    ensure!(all.len() > parts.len(), "{name} of {tenant} has no key");
    all.sort();
    Ok(all)
}
