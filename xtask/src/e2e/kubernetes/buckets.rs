//! The life of a Bucket and of its keys.

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::super::Suite;
use super::fixture::{Fixture, Key, READY, bucket, condition};
use super::s3::BODY;
use super::status;
use crate::clock;

/// Runs the scenarios of access and of data loss.
pub fn access(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    suite
        .check("a Bucket with only a name gets a Secret with access to that bucket alone", |suite| only_a_name(fixture, suite))?;
    suite.check("a read-only user cannot write, and a removed user loses access", |suite| read_only_user(fixture, suite))?;
    suite
        .check("a deleted or edited Secret gets a new key, and the old key is revoked", |suite| changed_secret(fixture, suite))?;
    suite.check("a rotation issues a new key, and the old one expires later", |suite| rotation(fixture, suite))?;
    suite.check("a Secret that belongs to something else is not overwritten", |suite| foreign_secret(fixture, suite))?;
    suite
        .check("namespaces have separate buckets, and a recreated namespace starts empty", |suite| namespaces(fixture, suite))?;
    suite.check("a recreated namespace can adopt the old tenant", |suite| adoption(fixture, suite))?;
    suite.check("a deleted bucket frees its name and can be restored from the trash", |suite| trash(fixture, suite))?;
    suite.check("no key can delete a version from a bucket with locking", |suite| locking(fixture, suite))
}

/// Runs the scenarios of refused resources and writes.
pub fn limits(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    suite.check("invalid Buckets are refused with the cause", |suite| invalid(fixture, suite))?;
    suite.check("a quota is enforced and reported in the status", |suite| quota(fixture, suite))
}

fn only_a_name(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    std::fs::write(
        suite.scratch.join("bucket.yaml"),
        "apiVersion: apps.cozystack.io/v1alpha1\nkind: Bucket\nmetadata:\n  name: my-data\nspec: {}\n",
    )?;
    let started = clock::now();
    fixture.shell(suite, "kubectl apply -f bucket.yaml")?;
    fixture.shell(suite, &format!("{READY}/my-data"))?;
    let took = started.elapsed().as_secs_f64();
    suite.context.say(&format!("ready after {took:.1} s"))?;
    status::check_ready_status(fixture, suite, "my-data")?;
    fixture.default_key(suite, "other")?;
    // The AWS CLI shows that a stock client accepts the Secret.
    let key = fixture.key(suite, "default", "my-data-credentials")?;
    let listed = suite.output(&mut fixture.aws(suite, &key, "s3 ls"))?;
    ensure!(listed.lines().count() == 1 && listed.trim_end().ends_with(" my-data"), "{listed}");
    std::fs::write(suite.scratch.join("note"), BODY)?;
    suite.output(&mut fixture.aws(suite, &key, "s3 cp note s3://my-data/note"))?;
    // V1: a rewind undoes the deletion of everything.
    let before = fixture.shell(suite, "date -u +%Y-%m-%dT%H:%M:%S.%3NZ")?;
    suite.output(&mut fixture.aws(suite, &key, "s3 rm --recursive s3://my-data"))?;
    ensure!(key.list(suite, "my-data")?.is_empty(), "the object was not deleted");
    let rewind = format!("cairn admin --data data bucket rewind my-data --tenant default.test --to {} --apply", before.trim());
    fixture.shell(suite, &rewind)?;
    key.reads(suite, "my-data/note")?;
    key.put(suite, "other/note")?.refused("AccessDenied")?;
    let found = key.list(suite, "my-data")?;
    ensure!(found == ["note"], "the probe left an object: {found:?}");
    Ok(())
}

fn read_only_user(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    fixture.default_key(suite, "my-data")?.put(suite, "my-data/note")?.ok()?;
    let users = serde_json::json!({ "users": { "reader": { "readonly": true } }, "versioning": true });
    fixture.apply(suite, "default", &bucket("my-data", &users))?;
    Fixture::until("the reader has a Secret", || Ok(fixture.key(suite, "default", "my-data-reader-credentials").is_ok()))?;
    let key = fixture.key(suite, "default", "my-data-reader-credentials")?;
    Fixture::until("its key can read the bucket", || key.reads(suite, "my-data/note").map(|()| true))?;
    key.put(suite, "my-data/other")?.refused("AccessDenied")?;
    key.request(suite, "DELETE", "my-data/note", &[])?.refused("AccessDenied")?;
    key.request(suite, "PUT", "my-data", &[])?.refused("AccessDenied")?;
    // A read-write key learns that its own bucket exists, and cannot create others.
    let owner = fixture.key(suite, "default", "my-data-credentials")?;
    for (name, text) in [("my-data", "BucketAlreadyOwnedByYou"), ("other", "AccessDenied"), ("another", "AccessDenied")] {
        owner.request(suite, "PUT", name, &[])?.refused(text)?;
    }
    fixture.apply(suite, "default", &bucket("my-data", &serde_json::json!({ "versioning": true })))?;
    Fixture::until("its Secret is gone", || fixture.is_absent(suite, "default", "secret my-data-reader-credentials"))?;
    key.wait_until_revoked(suite)?;
    let owner = fixture.key(suite, "default", "my-data-credentials")?;
    let versioning = owner.get(suite, "my-data?versioning=")?.ok()?.body;
    ensure!(versioning.contains("Enabled"), "{versioning}");
    Ok(())
}

fn changed_secret(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let mut before = fixture.default_key(suite, "my-data")?;
    let wrong = r#"kubectl patch secret my-data-credentials --type=json -p '[{"op":"replace","path":"/data/accessSecretKey","value":"d3Jvbmc="}]'"#;
    for lines in ["kubectl delete secret my-data-credentials", wrong] {
        fixture.shell(suite, lines)?;
        Fixture::until("a new key can access the bucket", || {
            let now = fixture.key(suite, "default", "my-data-credentials")?;
            Ok(now.id != before.id && now.list(suite, "my-data").is_ok())
        })?;
        before.wait_until_revoked(suite)?;
        before = fixture.key(suite, "default", "my-data-credentials")?;
    }
    fixture.shell(suite, &format!("{READY}/my-data")).map(drop)
}

fn rotation(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let before = fixture.default_key(suite, "my-data")?;
    fixture.shell(suite, "kubectl annotate buckets.apps.cozystack.io/my-data apps.cozystack.io/rotate-credentials=now")?;
    Fixture::until("a new key is issued", || Ok(fixture.key(suite, "default", "my-data-credentials")?.id != before.id))?;
    let after = fixture.key(suite, "default", "my-data-credentials")?;
    for key in [&before, &after] {
        key.list(suite, "my-data")?;
    }
    before.wait_until_revoked(suite)?;
    after.list(suite, "my-data")?;
    ensure!(fixture.key(suite, "default", "my-data-credentials")?.id == after.id, "the key was rotated twice");
    Ok(())
}

fn foreign_secret(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    fixture.shell(suite, "kubectl create secret generic taken-credentials --from-literal=mine=yes")?;
    fixture.apply(suite, "default", &bucket("taken", &Value::Null))?;
    Fixture::until("the Bucket reports the cause", || {
        let found = fixture.get(suite, "default", "buckets.apps.cozystack.io taken")?;
        Ok(condition(&found, "Stalled").is("True", "SecretNameConflict"))
    })?;
    let secret = fixture.get(suite, "default", "secret taken-credentials")?;
    ensure!(secret["data"] == serde_json::json!({ "mine": "eWVz" }), "{secret}");
    fixture.shell(suite, "kubectl delete secret taken-credentials")?;
    fixture.shell(suite, &format!("{READY}/taken")).map(drop)
}

fn namespaces(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    fixture.default_key(suite, "my-data")?.put(suite, "my-data/note")?.ok()?;
    fixture.shell(suite, "kubectl create namespace shop")?;
    fixture.apply(suite, "shop", &bucket("my-data", &Value::Null))?;
    fixture.shell(suite, &format!("{READY}/my-data --namespace shop"))?;
    let key = fixture.key(suite, "shop", "my-data-credentials")?;
    let listed = key.list(suite, "my-data")?;
    ensure!(listed.is_empty(), "the key lists another namespace's objects: {listed:?}");
    key.put(suite, "my-data/of-shop")?.ok()?;
    fixture.shell(suite, "kubectl delete namespace shop --timeout=60s")?;
    key.expect_revoked(suite)?;
    fixture.shell(suite, "kubectl create namespace shop")?;
    fixture.apply(suite, "shop", &bucket("my-data", &Value::Null))?;
    fixture.shell(suite, &format!("{READY}/my-data --namespace shop"))?;
    let again = fixture.key(suite, "shop", "my-data-credentials")?;
    let listed = again.list(suite, "my-data")?;
    ensure!(listed.is_empty(), "the recreated namespace has the old objects: {listed:?}");
    Ok(())
}

fn adoption(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    fixture.shell(suite, "kubectl create namespace farm")?;
    fixture.apply(suite, "farm", &bucket("seeds", &serde_json::json!({ "deletionPolicy": "Retain" })))?;
    fixture.shell(suite, &format!("{READY}/seeds --namespace farm"))?;
    let key = fixture.key(suite, "farm", "seeds-credentials")?;
    key.put(suite, "seeds/note")?.ok()?;
    fixture.shell(suite, "kubectl delete namespace farm --timeout=60s && kubectl create namespace farm")?;
    fixture.shell(
        suite,
        "cairn admin --data data tenant adopt farm.test --uid $(kubectl get namespace farm -o jsonpath={.metadata.uid})",
    )?;
    fixture.apply(suite, "farm", &bucket("seeds", &Value::Null))?;
    fixture.shell(suite, &format!("{READY}/seeds --namespace farm"))?;
    let key = fixture.key(suite, "farm", "seeds-credentials")?;
    key.reads(suite, "seeds/note")
}

fn trash(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let key = fixture.default_key(suite, "other")?;
    key.put(suite, "other/note")?.ok()?;
    fixture.shell(suite, "kubectl delete buckets.apps.cozystack.io other --timeout=60s")?;
    Fixture::until("its Secrets are gone", || fixture.is_absent(suite, "default", "secret other-credentials"))?;
    fixture.apply(suite, "default", &bucket("other", &Value::Null))?;
    fixture.shell(suite, &format!("{READY}/other"))?;
    let key = fixture.key(suite, "default", "other-credentials")?;
    let listed = key.list(suite, "other")?;
    ensure!(listed.is_empty(), "the new bucket has the old objects: {listed:?}");
    let trash = fixture.shell(suite, "cairn admin --data data trash list")?;
    ensure!(trash.contains("other") && trash.contains("default.test"), "{trash}");
    fixture.shell(suite, "cairn admin --data data trash restore other --as rescued")?;
    fixture.apply(suite, "default", &bucket("rescued", &Value::Null))?;
    fixture.shell(suite, &format!("{READY}/rescued"))?;
    let usage = fixture.get(suite, "default", "buckets.apps.cozystack.io rescued")?["status"]["usage"].clone();
    ensure!(usage["objects"] == 1 && usage["bytes"] == 10 && usage["size"] == "10 B", "{usage}");
    let key = fixture.key(suite, "default", "rescued-credentials")?;
    key.reads(suite, "rescued/note")
}

fn locking(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    fixture.shell(suite, "kubectl create namespace vault")?;
    fixture.apply(suite, "vault", &bucket("ledger", &serde_json::json!({ "locking": true })))?;
    fixture.shell(suite, &format!("{READY}/ledger --namespace vault"))?;
    let key = fixture.key(suite, "vault", "ledger-credentials")?;
    let versions = || anyhow::Ok(key.get(suite, "ledger?versions=")?.ok()?.elements("VersionId"));
    ensure!(versions()?.is_empty(), "the probe left a version");
    // An upload with a retention needs a checksum.
    key.request(suite, "PUT", "ledger/note", &["--data-binary", BODY, "--header", "Content-MD5: 81V2Fp7FgaULML0TRNRE0g=="])?
        .ok()?;
    let version = versions()?.pop().context("the upload has no version")?;
    let headers = key.get(suite, "ledger/note")?.ok()?.headers;
    ensure!(headers.contains("x-amz-object-lock-mode: compliance"), "the version is not in compliance mode: {headers}");
    // This key may bypass governance mode.
    let made = fixture.shell(suite, "cairn admin --data data --output json key create --whole-tenant --tenant vault.test")?;
    let made: Value = serde_json::from_str(&made)?;
    let text = |name: &str| made[name].as_str().map(str::to_owned).context("the key");
    let administrator = Key { id: text("accessKeyId")?, secret: text("secretAccessKey")?, info: key.info.clone() };
    let bypass = ["--header", "x-amz-bypass-governance-retention: true"];
    for (key, options) in [(&key, &[][..]), (&administrator, &[]), (&administrator, &bypass)] {
        key.request(suite, "DELETE", &format!("ledger/note?versionId={version}"), options)?.refused("AccessDenied")?;
    }
    std::fs::write(suite.scratch.join("resource.json"), bucket("ledger", &serde_json::json!({})).to_string())?;
    suite.fails_with(
        &mut fixture.command(suite, "kubectl --namespace vault apply -f resource.json"),
        "locking cannot be changed",
    )?;
    fixture.shell(suite, "kubectl --namespace vault delete buckets.apps.cozystack.io ledger --wait=false")?;
    Fixture::until("the Bucket reports the end of the retention", || {
        let found = fixture.get(suite, "vault", "buckets.apps.cozystack.io ledger")?;
        let is_retained = condition(&found, "Stalled").is("True", "Retained");
        Ok(is_retained && status::reports_retention_end(&found))
    })?;
    fixture.shell(suite, "kubectl delete namespace vault --timeout=60s")?;
    let left = fixture.shell(suite, "cairn admin --data data bucket list --tenant vault.test")?;
    ensure!(left.contains("ledger"), "the locked bucket was deleted: {left}");
    Ok(())
}

fn invalid(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    fixture.default_key(suite, "my-data")?;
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
        Ok(condition(&found, "Stalled").is("True", "InvalidName"))
    })?;
    fixture.shell(suite, "kubectl delete buckets.apps.cozystack.io 10.0.0.1 --timeout=60s")?;
    std::fs::write(suite.scratch.join("resource.json"), bucket("my-data", &serde_json::json!({ "locking": true })).to_string())?;
    suite.fails_with(&mut fixture.command(suite, "kubectl apply -f resource.json"), "locking cannot be changed")
}

fn quota(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let quota = |objects: u32| serde_json::json!({ "quota": { "size": "1Ki", "objects": objects } });
    fixture.apply(suite, "default", &bucket("small", &quota(1)))?;
    fixture.shell(suite, &format!("{READY}/small"))?;
    let key = fixture.key(suite, "default", "small-credentials")?;
    key.put(suite, "small/note")?.ok()?;
    key.put(suite, "small/another")?.refused("QuotaExceeded")?;
    // A new annotation triggers a reconcile.
    fixture.shell(suite, "kubectl annotate buckets.apps.cozystack.io small looked=at")?;
    let exceeded = |fixture: &Fixture, suite: &Suite<'_, '_>| {
        let found = fixture.get(suite, "default", "buckets.apps.cozystack.io small")?;
        anyhow::Ok(condition(&found, "QuotaExceeded").status)
    };
    Fixture::until("QuotaExceeded is true", || Ok(exceeded(fixture, suite)? == "True"))?;
    fixture.apply(suite, "default", &bucket("small", &quota(2)))?;
    Fixture::until("QuotaExceeded is false", || Ok(exceeded(fixture, suite)? == "False"))?;
    key.put(suite, "small/another")?.ok()?;
    fixture.apply(suite, "default", &bucket("small", &quota(3)))?;
    Fixture::until("the quota has changed", || {
        let found = fixture.shell(suite, "cairn admin --data data --output json bucket list --tenant default.test")?;
        Ok(found.contains("\"objects\": 3") || found.contains("\"objects\":3"))
    })?;
    key.request(suite, "PUT", "small/large", &["--data-binary", &"x".repeat(2048)])?.refused("QuotaExceeded")?;
    key.put(suite, "small/third")?.ok()?;
    // A full bucket accepts deletions.
    for name in key.list(suite, "small")? {
        key.request(suite, "DELETE", &format!("small/{name}"), &[])?.ok()?;
    }
    Ok(())
}
