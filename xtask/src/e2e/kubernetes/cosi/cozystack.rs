//! The driver under the name of SeaweedFS's, with the values of the Cozystack guide.

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::super::super::Suite;
use super::super::chart::NAMESPACE;
use super::super::fixture::{Fixture, Key};
use super::super::s3::{BODY, get_anonymously};
use super::{Bucket, Cosi, DELETE, GRANT, OWNER, REVOKE, accounts_with_secrets, install_crds, uid};
use crate::pages;

const PROVIDER: &str = "tenant-root";
const DRIVER_NAME: &str = "tenant-root.seaweedfs.objectstorage.k8s.io";
const POLICY: &str = r#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Principal":"*","Action":"s3:GetObject",
    "Resource":"arn:aws:s3:::BUCKET/*"}]}"#;

/// Runs every scenario. No other driver may be running.
pub fn scenarios(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let mut cosi = Cosi::new(fixture, suite, DRIVER_NAME);
    suite.check("under Cozystack's name, the COSI driver waits until SeaweedFS's has stopped", |suite| {
        install(&mut cosi, suite)
    })?;
    suite.check("under Cozystack's name, a bucket is public while it has a public access", |suite| public(&cosi, suite))?;
    suite
        .check("under Cozystack's name, a key sets the retention that its class leaves open", |suite| open_lock(&cosi, suite))?;
    suite.check("under Cozystack's name, only an imported key ends with its access", |suite| imported(&mut cosi, suite))
}

fn install(cosi: &mut Cosi<'_>, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    pages::write_blocks(suite.context.workspace.root(), "docs/how-to/cozystack.md", &suite.scratch)?;
    install_crds(cosi.fixture, suite)?;
    // The fixture's values come last, so its endpoint and its tenants stay.
    let render = format!(
        "helm template cairn chart --namespace {NAMESPACE} --dry-run=server --take-ownership --show-only templates/cosi.yaml \
           --values cozystack-values.yaml --values values.yaml --set operator.apiGroup=apps.cozystack.io > cosi.yaml"
    );
    let script = format!(
        "kubectl get namespace {OWNER} || kubectl create namespace {OWNER}
         kubectl create namespace {PROVIDER}
         kubectl --namespace {PROVIDER} create deployment old --image=registry.example/old
         kubectl --namespace {PROVIDER} label deployment old app.kubernetes.io/component=objectstorage-provisioner
         {render}"
    );
    suite.fails_with(&mut cosi.fixture.command(suite, &script), "SeaweedFS's driver still runs")?;
    let script = format!(
        "kubectl --namespace {PROVIDER} scale deployment old --replicas=0
         {render}
         kubectl --namespace {NAMESPACE} apply --validate=strict -f cosi.yaml"
    );
    cosi.fixture.shell(suite, &script)?;
    cosi.start(suite)
}

/// Provisions a bucket, and returns it with a read-write key.
fn claim(cosi: &Cosi<'_>, suite: &mut Suite<'_, '_>, name: &str, class: &str) -> anyhow::Result<(Bucket, Key)> {
    let claim = cosi.create(suite, OWNER, "BucketClaim", name, &json!({ "bucketClassName": class, "protocols": ["s3"] }))?;
    let bucket = cosi.provision(suite, &claim)?;
    let key = cosi.grant(suite, &cosi.access(suite, OWNER, &format!("{name}-writer"), PROVIDER, &bucket)?)?;
    bucket.upload(suite, &key)?.ok()?;
    Ok((bucket, key))
}

fn cannot_publish(suite: &Suite<'_, '_>, key: &Key, bucket: &str) -> anyhow::Result<()> {
    let policy = POLICY.replace("BUCKET", bucket);
    key.request(suite, "PUT", &format!("{bucket}?policy="), &["--data-binary", &policy])?.refused("AccessDenied")
}

/// A3.
fn public(cosi: &Cosi<'_>, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let (bucket, _) = claim(cosi, suite, "assets", PROVIDER)?;
    let url = format!("{}/{}", suite.service.endpoint(), bucket.name);
    let download = |suite: &Suite<'_, '_>| get_anonymously(suite, &format!("{url}/photo"), "Accept: */*");
    download(suite)?.refused("AccessDenied")?;
    let mut requests = Vec::new();
    for name in ["first", "second"] {
        let request = cosi.access(suite, OWNER, name, "tenant-root-public", &bucket)?;
        let response = cosi.call(suite, GRANT, &request)?;
        let id = response["credentials"]["s3"]["secrets"]["accessKeyID"].as_str().unwrap_or_default();
        ensure!(id.is_empty(), "a public access has the key {id}");
        requests.push(request);
    }
    Fixture::until("the object is public", || Ok(download(suite)?.body == BODY))?;
    get_anonymously(suite, &url, "Accept: */*")?.refused("AccessDenied")?;

    cosi.fixture.shell(suite, &format!("kubectl --namespace {OWNER} delete bucketaccess first"))?;
    cosi.call(suite, REVOKE, &json!({ "bucketId": bucket.id, "accountId": requests[0]["name"] }))?;
    let show = format!("cairn admin --data data --json bucket show {} --tenant {OWNER}.test", bucket.name);
    let found: Value = serde_json::from_str(&cosi.fixture.shell(suite, &show)?)?;
    ensure!(found["public"] == true, "the second access has ended with the first: {found}");
    // The sidecar does not revoke an access whose claim is gone.
    cosi.fixture.shell(suite, &format!("kubectl --namespace {OWNER} delete bucketaccess second"))?;
    Fixture::until("the object is private", || Ok(download(suite)?.status == 403))
}

fn open_lock(cosi: &Cosi<'_>, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    const RETENTION: &str = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>\
        <Mode>GOVERNANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>";
    let (bucket, key) = claim(cosi, suite, "vault", "tenant-root-ssd-lock-noretention")?;
    let photo = format!("{}/photo", bucket.name);
    let headers = key.get(suite, &photo)?.ok()?.headers;
    ensure!(!headers.contains("x-amz-object-lock-mode"), "the version is locked: {headers}");
    let options = ["--data-binary", RETENTION, "--header", "Content-MD5: M6IrJ1mNjBusWYSlmQa7qg=="];
    key.request(suite, "PUT", &format!("{}?object-lock=", bucket.name), &options)?.ok()?;
    // An upload with a retention needs a checksum.
    let upload = ["--data-binary", BODY, "--header", "Content-MD5: 81V2Fp7FgaULML0TRNRE0g=="];
    key.request(suite, "PUT", &photo, &upload)?.ok()?;
    let versions = key.get(suite, &format!("{}?versions=", bucket.name))?.ok()?.elements("VersionId");
    let newest = versions.first().context("the bucket has no version")?;
    let bypass = ["--header", "x-amz-bypass-governance-retention: true"];
    key.request(suite, "DELETE", &format!("{photo}?versionId={newest}"), &bypass)?.refused("AccessDenied")?;
    cannot_publish(suite, &key, &bucket.name)
}

fn imported(cosi: &mut Cosi<'_>, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let (bucket, writer) = claim(cosi, suite, "moved", PROVIDER)?;
    cosi.driver = None;
    let spec = json!({ "bucketClaimName": "moved", "bucketAccessClassName": PROVIDER, "credentialsSecretName": "old" });
    let mut accounts = Vec::new();
    for name in ["old-revoked", "old-watched"] {
        let account = format!("ba-{}", uid(&cosi.create(suite, OWNER, "BucketAccess", name, &spec)?));
        let status = json!({ "status": { "accessGranted": true, "accountID": account } });
        let patch = format!("kubectl -n {OWNER} patch bucketaccess {name} --subresource=status --type=merge -p '{status}'");
        cosi.fixture.shell(suite, &patch)?;
        accounts.push(account);
    }
    // No BucketAccess of this cluster has this identity.
    accounts.push("ba-00000000-0000-4000-8000-000000000000".to_owned());
    let keys = ["REVOKED", "WATCHED", "FOREIGN"].map(|id| Key {
        id: id.to_owned(),
        secret: format!("the-secret-of-{id}"),
        info: writer.info.clone(),
    });
    let actions = ["Read", "Write", "List"].map(|action| format!("{action}:{}", bucket.name));
    let identity = |(name, key): (&String, &Key)| {
        let credential = json!({ "accessKey": key.id, "secretKey": key.secret });
        json!({ "name": name, "credentials": [credential], "actions": actions })
    };
    let identities: Vec<_> = accounts.iter().zip(&keys).map(identity).collect();
    std::fs::write(suite.scratch.join("identities.json"), json!({ "identities": identities }).to_string())?;
    cosi.fixture.shell(suite, &format!("cairn admin --data data import users identities.json --tenant {OWNER}.test"))?;
    cosi.start(suite)?;
    Fixture::until("the driver has adopted the key", || Ok(accounts_with_secrets(cosi.fixture, suite)?.contains(&accounts[1])))?;

    // SeaweedFS's ID of a bucket is its name.
    cosi.refuses(suite, DELETE, &json!({ "bucketId": bucket.name }), "docs/how-to/cozystack.md")?;
    cosi.refuses(suite, REVOKE, &json!({ "bucketId": bucket.name, "accountId": accounts[0] }), "docs/how-to/cozystack.md")?;
    let [revoked, watched, foreign] = &keys;
    bucket.upload(suite, revoked)?.ok()?;
    cannot_publish(suite, revoked, &bucket.name)?;
    for account in ["ba-", accounts[0].as_str()] {
        cosi.call(suite, REVOKE, &json!({ "bucketId": bucket.id, "accountId": account }))?;
    }
    revoked.wait_until_revoked(suite)?;
    bucket.upload(suite, watched)?.ok()?;
    cosi.fixture.shell(suite, &format!("kubectl --namespace {OWNER} delete bucketaccess old-watched"))?;
    watched.wait_until_revoked(suite)?;
    bucket.upload(suite, foreign)?.ok().map(drop)
}
