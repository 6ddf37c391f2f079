//! Cozystack's fields, and its per-user Secrets: their contents, their lifetime, and collisions of their names.

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::super::Suite;
use super::fixture::{Fixture, READY, bucket, condition, decode, message};
use super::manifests::expect;
use super::s3::{BODY, get_anonymously};

const NAMESPACE: &str = "cozy";

/// Runs every scenario.
pub fn scenarios(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    fixture.shell(suite, &format!("kubectl create namespace {NAMESPACE}"))?;
    suite.check("each user's Cozystack Secrets hold its key and are removed with it", |suite| lifetime(fixture, suite))?;
    suite.check("defaultUser: false leaves only the keys of the listed users", |suite| without_default_user(fixture, suite))?;
    suite.check("a Bucket with every field of Cozystack's is public, and locks no version", |suite| fields(fixture, suite))?;
    suite.check("a collision of Cozystack Secret names leaves every Bucket ready", |suite| collisions(fixture, suite))
}

/// Applies a Bucket with these users, and waits until it is ready.
fn apply(fixture: &Fixture, suite: &mut Suite<'_, '_>, name: &str, users: &[&str]) -> anyhow::Result<Value> {
    let users: Value = users.iter().map(|user| (*user, json!({ "readonly": *user == "reader" }))).collect();
    fixture.apply(suite, NAMESPACE, &bucket(name, &if users == json!({}) { Value::Null } else { json!({ "users": users }) }))?;
    fixture.shell(suite, &format!("{READY}/{name} --namespace {NAMESPACE}"))?;
    fixture.get(suite, NAMESPACE, &format!("buckets.apps.cozystack.io {name}"))
}

/// Fails unless the Secret `copy` holds the same access key as the Secret `primary`.
fn holds_key_of(fixture: &Fixture, suite: &Suite<'_, '_>, copy: &str, primary: &str) -> anyhow::Result<()> {
    let secret = fixture.get(suite, NAMESPACE, &format!("secret {copy}"))?;
    let field = |name: &str| decode(secret["data"][name].as_str().with_context(|| format!("{copy} has no {name}"))?);
    let found = if let Ok(info) = field("BucketInfo") {
        let s3 = &serde_json::from_str::<Value>(&info)?["spec"]["secretS3"];
        json!([s3["accessKeyID"], s3["accessSecretKey"]])
    } else {
        expect(&secret, "/metadata/labels/apps.cozystack.io~1user-secret", "true")?;
        json!([field("accessKey")?, field("secretKey")?])
    };
    let key = fixture.key(suite, NAMESPACE, primary)?;
    ensure!(found == json!([key.id, key.secret]), "{copy} does not hold the key of {primary}");
    Ok(())
}

fn secret_names(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<String> {
    fixture.shell(suite, &format!("kubectl --namespace {NAMESPACE} get secrets --output name"))
}

fn lifetime(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let found = apply(fixture, suite, "photos", &["reader", "writer"])?;
    ensure!(condition(&found, "CozystackSecretsReady").status == "True", "{found}");
    let in_step = |suite: &Suite<'_, '_>, user: &str| {
        let primary = format!("photos-{user}-credentials");
        holds_key_of(fixture, suite, &format!("bucket-photos-{user}"), &primary)?;
        holds_key_of(fixture, suite, &format!("bucket-{primary}"), &primary).map(|()| true)
    };
    in_step(suite, "reader")?;
    in_step(suite, "writer")?;
    // Deleting a copy keeps the key. Deleting the primary Secret replaces it in the copies too.
    let before = fixture.key(suite, NAMESPACE, "photos-reader-credentials")?.id;
    for (deleted, keeps_key) in [("bucket-photos-reader-credentials", true), ("photos-reader-credentials", false)] {
        fixture.shell(suite, &format!("kubectl --namespace {NAMESPACE} delete secret {deleted}"))?;
        Fixture::until("the copies hold the current key", || in_step(suite, "reader"))?;
        ensure!(
            (fixture.key(suite, NAMESPACE, "photos-reader-credentials")?.id == before) == keeps_key,
            "after deleting {deleted}"
        );
    }
    apply(fixture, suite, "photos", &["writer"])?;
    let names = secret_names(fixture, suite)?;
    ensure!(!names.contains("reader") && names.contains("bucket-photos-writer"), "{names}");
    fixture.shell(suite, &format!("kubectl --namespace {NAMESPACE} delete buckets.apps.cozystack.io photos --timeout=60s"))?;
    Fixture::until("the Bucket's Secrets are gone", || Ok(secret_names(fixture, suite)?.is_empty()))
}

fn without_default_user(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    const NAMESPACE: &str = "read-only";
    fixture.shell(suite, &format!("kubectl create namespace {NAMESPACE}"))?;
    let apply = |suite: &mut Suite<'_, '_>, has_default_user: bool| {
        let spec = json!({ "users": { "reader": { "readonly": true } }, "defaultUser": has_default_user });
        fixture.apply(suite, NAMESPACE, &bucket("reports", &spec))?;
        fixture.shell(suite, &format!("{READY}/reports --namespace {NAMESPACE}"))
    };
    apply(suite, false)?;
    let names = fixture.shell(suite, &format!("kubectl --namespace {NAMESPACE} get secrets --output name"))?;
    ensure!(names.lines().count() == 3 && names.lines().all(|name| name.contains("-reader")), "{names}");
    let keys = fixture.shell(suite, "cairn admin --data data --output json key list")?;
    ensure!(keys.matches(&format!("Kubernetes {NAMESPACE}/reports ")).count() == 1, "{keys}");
    let found = fixture.get(suite, NAMESPACE, "buckets.apps.cozystack.io reports")?;
    ensure!(message(&found, "CredentialsReady").contains("default user is turned off"), "{found}");

    apply(suite, true)?;
    let rotated = fixture.key(suite, NAMESPACE, "reports-credentials")?;
    rotated.put(suite, "reports/report")?.ok()?;
    let rotate = "annotate buckets.apps.cozystack.io/reports apps.cozystack.io/rotate-credentials=1";
    fixture.shell(suite, &format!("kubectl --namespace {NAMESPACE} {rotate}"))?;
    Fixture::until("the key is rotated", || Ok(fixture.key(suite, NAMESPACE, "reports-credentials")?.id != rotated.id))?;
    let current = fixture.key(suite, NAMESPACE, "reports-credentials")?;

    // A key that was rotated out is still valid, so it must be revoked too. A wait would let it expire instead.
    apply(suite, false)?;
    for key in [&rotated, &current] {
        key.expect_revoked(suite)?;
    }
    for name in ["reports-credentials", "bucket-reports"] {
        ensure!(fixture.is_absent(suite, NAMESPACE, &format!("secret {name}"))?, "the Secret {name} remains");
    }
    let reader = fixture.key(suite, NAMESPACE, "reports-reader-credentials")?;
    reader.reads(suite, "reports/report")?;

    std::fs::write(suite.scratch.join("resource.json"), bucket("no-user", &json!({ "defaultUser": false })).to_string())?;
    suite.fails_with(&mut fixture.command(suite, "kubectl apply -f resource.json"), "at least one entry in users")?;
    fixture
        .shell(suite, &format!("kubectl --namespace {NAMESPACE} delete buckets.apps.cozystack.io reports --timeout=60s"))
        .map(drop)
}

fn fields(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let spec = json!({
        "locking": true, "lockingDefaultRetention": false, "publicRead": true, "ui": true, "schedulingClass": "",
        "storagePool": "", "users": { "app.v2": {} },
    });
    let mut resource = bucket("exported", &spec);
    resource["appVersion"] = "0.1.0".into();
    fixture.apply(suite, NAMESPACE, &resource)?;
    fixture.shell(suite, &format!("{READY}/exported --for=condition=Configured --namespace {NAMESPACE}"))?;
    let key = fixture.key(suite, NAMESPACE, "exported-app.v2-credentials")?;
    key.put(suite, "exported/note")?.ok()?;
    let lock = key.get(suite, "exported?object-lock=")?.ok()?;
    ensure!(lock.elements("ObjectLockEnabled") == ["Enabled"] && lock.elements("Days").is_empty(), "{lock:?}");
    let found = fixture.get(suite, NAMESPACE, "buckets.apps.cozystack.io exported")?;
    let url = format!("{}note", found["status"]["publicURL"].as_str().context("the Bucket has no publicURL")?);
    Fixture::until("the object is public", || Ok(get_anonymously(suite, &url, "Accept: */*")?.body == BODY))?;

    let patch = |spec: Value| {
        format!("kubectl -n {NAMESPACE} patch buckets.apps.cozystack.io exported --type=merge -p '{}'", json!({ "spec": spec }))
    };
    let without_field = patch(json!({ "lockingDefaultRetention": null }));
    suite.fails_with(&mut fixture.command(suite, &without_field), "lockingDefaultRetention cannot be changed")?;
    fixture.shell(suite, &patch(json!({ "publicRead": false })))?;
    Fixture::until("the object is private", || Ok(get_anonymously(suite, &url, "Accept: */*")?.status == 403))
}

fn collisions(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let has_conflict = |found: &Value| {
        let is_reported = condition(found, "CozystackSecretsReady").is("False", "SecretNameConflict");
        ensure!(
            is_reported && condition(found, "Ready").status == "True" && condition(found, "Stalled").status == "False",
            "{found}"
        );
        Ok(())
    };
    // A Secret that belongs to something else stays as it is.
    fixture.shell(
        suite,
        &format!("kubectl --namespace {NAMESPACE} create secret generic bucket-logs-web --from-literal=mine=yes"),
    )?;
    has_conflict(&apply(fixture, suite, "logs", &["web"])?)?;
    expect(&fixture.get(suite, NAMESPACE, "secret bucket-logs-web")?, "/data", json!({ "mine": "eWVz" }))?;
    holds_key_of(fixture, suite, "bucket-logs-web-credentials", "logs-web-credentials")?;

    // Two users of one Bucket map to one name. The existing copy keeps it, and none of its fields reach the other user.
    has_conflict(&apply(fixture, suite, "logs", &["web", "web-credentials"])?)?;
    holds_key_of(fixture, suite, "bucket-logs-web-credentials", "logs-web-credentials")?;
    apply(fixture, suite, "logs", &["web-credentials"])?;
    holds_key_of(fixture, suite, "bucket-logs-web-credentials", "logs-web-credentials-credentials")?;
    expect(&fixture.get(suite, NAMESPACE, "secret bucket-logs-web-credentials")?, "/data/secretKey", Value::Null)?;

    // A later Bucket needs the name of a copy for a primary Secret, and keeps it even after that Secret is deleted.
    apply(fixture, suite, "app", &["data"])?;
    holds_key_of(fixture, suite, "bucket-app-data", "app-data-credentials")?;
    apply(fixture, suite, "bucket-app-data", &[])?;
    for _ in 0..2 {
        Fixture::until("the later Bucket has its Secret, and the earlier one reports the conflict", || {
            has_conflict(&fixture.get(suite, NAMESPACE, "buckets.apps.cozystack.io app")?)?;
            Ok(fixture.key(suite, NAMESPACE, "bucket-app-data-credentials")?.info["bucketName"] == "bucket-app-data")
        })?;
        fixture.shell(suite, &format!("kubectl --namespace {NAMESPACE} delete secret bucket-app-data-credentials"))?;
    }
    fixture.shell(suite, &format!("{READY} --all --namespace {NAMESPACE}")).map(drop)
}
