//! The COSI driver with the chart's arguments, permissions and classes. The test writes the resources that COSI's controller
//! would, and makes the sidecar's calls with grpcurl and COSI's own `cosi.proto`.

pub mod cozystack;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::super::Suite;
use super::chart::NAMESPACE;
use super::fixture::{self, AS_INSTALLED, Fixture, Key, Launch};
use super::manifests::{Manifests, expect};
use super::s3::Response;
use crate::pages::Kind;
use crate::process::{Running, capture};
use crate::provision::{COSI_CRDS, COSI_PROTO, GRPCURL};
use crate::{clock, http, ports};

const API_VERSION: &str = "objectstorage.k8s.io/v1alpha1";
const DRIVER_NAME: &str = "cairn.objectstorage.k8s.io";
/// The namespace that owns the buckets, and another.
const OWNER: &str = "studio";
const OTHER: &str = "rival";

const CREATE: &str = "Provisioner/DriverCreateBucket";
const DELETE: &str = "Provisioner/DriverDeleteBucket";
const GRANT: &str = "Provisioner/DriverGrantBucketAccess";
const REVOKE: &str = "Provisioner/DriverRevokeBucketAccess";

/// The driver and its cluster.
struct Cosi<'a> {
    fixture: &'a Fixture,
    /// The driver's name.
    name: &'static str,
    socket: PathBuf,
    metrics_port: u16,
    driver: Option<Running>,
    /// When the driver was last started.
    started: Instant,
}

/// A provisioned bucket.
struct Bucket {
    name: String,
    id: Value,
    /// The request that created it.
    request: Value,
}

/// A driver that keeps running until it has deleted the Secrets of two deleted accesses.
pub struct Sweeps {
    _driver: Running,
    started: Instant,
    /// The accounts whose Secrets must remain.
    kept: BTreeSet<String>,
}

impl Sweeps {
    /// Waits for two sweeps, and checks which Secrets remain.
    pub fn check(self, fixture: &Fixture, suite: &Suite<'_, '_>) -> anyhow::Result<()> {
        sleep(Duration::from_secs(110).saturating_sub(self.started.elapsed()));
        Fixture::until("only the Secrets of the remaining accesses exist", || {
            let found = accounts_with_secrets(fixture, suite)?;
            ensure!(found == self.kept, "found {found:?}, expected {:?}", self.kept);
            Ok(true)
        })
    }
}

/// Returns the accounts for which the driver has a Secret.
fn accounts_with_secrets(fixture: &Fixture, suite: &Suite<'_, '_>) -> anyhow::Result<BTreeSet<String>> {
    let secrets = fixture.get(suite, NAMESPACE, "secrets --selector cosi.cairn/driver")?;
    let account = |secret: &Value| secret["metadata"]["labels"]["cosi.cairn/account"].as_str().map(str::to_owned);
    secrets["items"].as_array().into_iter().flatten().map(account).collect::<Option<_>>().context("a Secret has no account")
}

impl Bucket {
    fn upload(&self, suite: &Suite<'_, '_>, key: &Key) -> anyhow::Result<Response> {
        key.put(suite, &format!("{}/photo", self.name))
    }
}

/// Runs every scenario. The caller checks the sweeps later.
pub fn scenarios(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<Option<Sweeps>> {
    let mut cosi = Cosi::new(fixture, suite, DRIVER_NAME);
    let mut provisioned = None;
    suite.check("a COSI claim and an access give a working key, and the same one again", |suite| {
        cosi.install(suite)?;
        provisioned = Some(cosi.first_bucket(suite)?);
        Ok(())
    })?;
    let first = || provisioned.as_ref().context("the first COSI scenario has not passed");
    let mut deleted = None;
    suite.check("a COSI key stops working when its access is revoked or deleted", |suite| {
        deleted = Some(cosi.revocation(suite, &first()?.0)?);
        Ok(())
    })?;
    suite.check("another namespace can neither use nor delete a COSI bucket", |suite| {
        let (bucket, key) = first()?;
        cosi.other_namespace(suite, bucket, key)
    })?;
    suite.check("a deleted COSI bucket goes to the trash, and a locked one stays", |suite| cosi.deletion(suite, &first()?.0))?;
    suite.check("the API server accepts the values for Cozystack, and the gateways admit the driver", |suite| {
        let values = "--values chart/ci/directories-values.yaml --values cozystack-values.yaml";
        let manifests = Manifests::render(fixture, suite, values)?;
        let admitted = "/spec/ingress/1/from/1/podSelector/matchLabels/app.kubernetes.io~1component";
        expect(manifests.get("NetworkPolicy", "")?, admitted, "cosi")
    })?;
    suite.check("invalid COSI calls are refused with the cause, and counted", |suite| cosi.refusals(suite, &first()?.0))?;
    let (Some(driver), Some(deleted)) = (cosi.driver, deleted) else { return Ok(None) };
    Ok(Some(Sweeps { _driver: driver, started: cosi.started, kept: &accounts_with_secrets(fixture, suite)? - &deleted }))
}

/// Installs COSI's CRDs, with the annotation that its kustomization adds and that a group under `k8s.io` needs.
pub fn install_crds(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let approval = "https://github.com/kubernetes/enhancements/tree/master/keps/sig-storage/1979-object-storage-support";
    let script = format!(
        "kubectl annotate --local -f {0} api-approved.kubernetes.io={approval} --output json | kubectl apply --server-side -f -
         kubectl wait --for=condition=Established -f {0}",
        COSI_CRDS.program(&suite.context.workspace.tools()).display()
    );
    fixture.shell(suite, &script).map(drop)
}

impl<'a> Cosi<'a> {
    fn new(fixture: &'a Fixture, suite: &Suite<'_, '_>, name: &'static str) -> Self {
        let socket = suite.temporary.path().join("cosi.sock");
        Self { fixture, name, socket, metrics_port: ports::port(), driver: None, started: clock::now() }
    }

    /// Applies the chart's COSI resources and the guide's claim, and starts the driver.
    fn install(&mut self, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
        for block in fixture::page(suite, "how-to/cosi.md")? {
            if let Kind::File(name) = block.kind {
                std::fs::write(suite.scratch.join(name), block.text)?;
            }
        }
        install_crds(self.fixture, suite)?;
        let script = format!(
            "helm template cairn chart --namespace {NAMESPACE} --values values.yaml --show-only templates/cosi.yaml \
               --set 'cosi.enabled=true,cosi.pools={{ssd}}' > cosi.yaml
             kubectl --namespace {NAMESPACE} apply --validate=strict -f cosi.yaml
             kubectl create namespace {OWNER}; kubectl create namespace {OTHER}
             kubectl --namespace {OWNER} apply -f photos.yaml"
        );
        self.fixture.shell(suite, &script)?;
        self.start(suite)
    }

    fn start(&mut self, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
        let socket = self.socket.display().to_string();
        let listen = format!("127.0.0.1:{}", self.metrics_port);
        let overrides = [("--socket", socket.as_str()), ("--listen", listen.as_str())];
        let launch = Launch { namespace: NAMESPACE, deployment: "cairn-cosi", overrides: &overrides, ..AS_INSTALLED };
        self.driver = Some(self.fixture.launch(suite, &launch)?);
        self.started = clock::now();
        Fixture::until("the driver responds", || Ok(self.call(suite, "Identity/DriverGetInfo", &json!({}))?["name"] == self.name))
    }

    fn command(&self, suite: &Suite<'_, '_>, method: &str, request: &Value) -> Command {
        let tools = suite.context.workspace.tools();
        let mut command = suite.command(&GRPCURL.program(&tools));
        command.args(["-plaintext", "-proto", "cosi.proto", "-import-path"]).arg(COSI_PROTO.program(&tools));
        command.args(["-d", &request.to_string(), &format!("unix://{}", self.socket.display())]);
        command.arg(format!("cosi.v1alpha1.{method}"));
        command
    }

    fn call(&self, suite: &Suite<'_, '_>, method: &str, request: &Value) -> anyhow::Result<Value> {
        Ok(serde_json::from_str(&capture(&mut self.command(suite, method, request))?)?)
    }

    /// Makes a call that must fail with this text in its code or message.
    fn refuses(&self, suite: &mut Suite<'_, '_>, method: &str, request: &Value, text: &str) -> anyhow::Result<()> {
        suite.fails_with(&mut self.command(suite, method, request), text)
    }

    /// Creates a resource, and returns it as it was stored.
    fn create(&self, suite: &Suite<'_, '_>, namespace: &str, kind: &str, name: &str, spec: &Value) -> anyhow::Result<Value> {
        let resource = json!({ "apiVersion": API_VERSION, "kind": kind, "metadata": { "name": name }, "spec": spec });
        std::fs::write(suite.scratch.join("resource.json"), resource.to_string())?;
        let text = format!("--namespace {namespace} create --output json -f resource.json");
        Ok(serde_json::from_str(&capture(&mut self.fixture.cluster.kubectl(suite, &text))?)?)
    }

    fn patch_bucket(&self, suite: &Suite<'_, '_>, name: &str, options: &str, patch: &Value) -> Command {
        self.fixture
            .command(suite, &format!("kubectl patch buckets.objectstorage.k8s.io {name} {options} --type=merge -p '{patch}'"))
    }

    /// Creates the Bucket of a claim, and returns the sidecar's request for it.
    fn bind(&self, suite: &Suite<'_, '_>, claim: &Value) -> anyhow::Result<Value> {
        let class_name = claim["spec"]["bucketClassName"].as_str().context("the claim's class")?;
        let class = self.fixture.get(suite, OWNER, &format!("bucketclass {class_name}"))?;
        let name = format!("bucket-{}", uid(claim));
        let spec = json!({
            "driverName": class["driverName"],
            "bucketClassName": class_name,
            "deletionPolicy": class["deletionPolicy"],
            "parameters": class["parameters"].as_object().cloned().unwrap_or_default(),
            "protocols": claim["spec"]["protocols"],
            "bucketClaim": reference(claim),
        });
        self.create(suite, OWNER, "Bucket", &name, &spec)?;
        Ok(json!({ "name": name, "parameters": class["parameters"] }))
    }

    fn provision(&self, suite: &mut Suite<'_, '_>, claim: &Value) -> anyhow::Result<Bucket> {
        let request = self.bind(suite, claim)?;
        let name = format!("bucket-{}", uid(claim));
        let response = self.call(suite, CREATE, &request)?;
        expect(&response, "/bucketId", format!("{OWNER}/{name}"))?;
        ensure!(self.call(suite, CREATE, &request)? == response, "a repeated call has another response");
        let status = json!({ "status": { "bucketReady": true, "bucketID": response["bucketId"] } });
        suite.output(&mut self.patch_bucket(suite, &name, "--subresource=status", &status))?;
        Ok(Bucket { name, id: response["bucketId"].clone(), request })
    }

    /// Creates a BucketAccess, and returns the sidecar's request for it.
    fn access(&self, suite: &Suite<'_, '_>, namespace: &str, name: &str, class: &str, bucket: &Bucket) -> anyhow::Result<Value> {
        let spec = json!({ "bucketClaimName": "photos", "bucketAccessClassName": class, "credentialsSecretName": name });
        self.request_for(suite, &self.create(suite, namespace, "BucketAccess", name, &spec)?, bucket)
    }

    fn request_for(&self, suite: &Suite<'_, '_>, access: &Value, bucket: &Bucket) -> anyhow::Result<Value> {
        let class = access["spec"]["bucketAccessClassName"].as_str().context("the access's class")?;
        let class = self.fixture.get(suite, OWNER, &format!("bucketaccessclass {class}"))?;
        Ok(json!({ "bucketId": bucket.id, "name": format!("ba-{}", uid(access)), "parameters": class["parameters"] }))
    }

    fn grant(&self, suite: &Suite<'_, '_>, request: &Value) -> anyhow::Result<Key> {
        let response = self.call(suite, GRANT, request)?;
        expect(&response, "/accountId", request["name"].clone())?;
        let info = response["credentials"]["s3"]["secrets"].clone();
        expect(&info, "/region", "us-east-1")?;
        let text = |name: &str| info[name].as_str().map(str::to_owned).with_context(|| format!("the response has no {name}"));
        Ok(Key { id: text("accessKeyID")?, secret: text("accessSecretKey")?, info })
    }

    fn first_bucket(&mut self, suite: &mut Suite<'_, '_>) -> anyhow::Result<(Bucket, Key)> {
        let bucket = self.provision(suite, &self.fixture.get(suite, OWNER, "bucketclaim photos")?)?;
        let request = self.request_for(suite, &self.fixture.get(suite, OWNER, "bucketaccess photos-web")?, &bucket)?;
        let key = self.grant(suite, &request)?;
        // It is killed, so it also leaves its socket behind.
        self.driver = None;
        self.start(suite)?;
        ensure!(self.grant(suite, &request)?.info == key.info, "a repeated grant returned another key");
        bucket.upload(suite, &key)?.ok()?;
        let mut narrower = request;
        narrower["parameters"]["accessPolicy"] = "readonly".into();
        self.refuses(suite, GRANT, &narrower, "has other permissions")?;
        self.has_only(suite, &key)?;
        Ok((bucket, key))
    }

    /// Fails unless this is the only key of the owner's tenant.
    fn has_only(&self, suite: &mut Suite<'_, '_>, key: &Key) -> anyhow::Result<()> {
        let keys = self.fixture.permanent_keys(suite, &format!("{OWNER}.test"))?;
        ensure!(keys == [key.id.as_str()], "the tenant has the keys {keys:?}");
        Ok(())
    }

    /// Returns the accounts of the accesses that it has deleted.
    fn revocation(&mut self, suite: &mut Suite<'_, '_>, bucket: &Bucket) -> anyhow::Result<BTreeSet<String>> {
        let request = self.access(suite, OWNER, "reader", "cairn-readonly", bucket)?;
        let reader = self.grant(suite, &request)?;
        bucket.upload(suite, &reader)?.refused("AccessDenied")?;
        reader.reads(suite, &format!("{}/photo", bucket.name))?;
        for _ in 0..2 {
            self.call(suite, REVOKE, &json!({ "bucketId": bucket.id, "accountId": request["name"] }))?;
        }
        // R3 allows a gateway this long.
        sleep(Duration::from_secs(1));
        reader.expect_revoked(suite)?;

        let mut deleted = BTreeSet::new();
        // The sidecar does not revoke an access whose claim is gone.
        for (name, is_running) in [("watched", true), ("missed", false)] {
            let request = self.access(suite, OWNER, name, "cairn", bucket)?;
            let key = self.grant(suite, &request)?;
            deleted.extend(request["name"].as_str().map(str::to_owned));
            self.driver.take_if(|_| !is_running);
            let hold = r#"--type=merge -p '{"metadata":{"finalizers":["cosi.objectstorage.k8s.io/bucketaccess-protection"]}}'"#;
            let script = format!(
                "kubectl -n {OWNER} patch bucketaccess {name} {hold}; kubectl -n {OWNER} delete bucketaccess {name} --wait=false"
            );
            self.fixture.shell(suite, &script)?;
            if !is_running {
                self.start(suite)?;
            }
            Fixture::until("the key is revoked", || {
                Ok(!self.fixture.permanent_keys(suite, &format!("{OWNER}.test"))?.contains(&key.id))
            })?;
        }
        let found = accounts_with_secrets(self.fixture, suite)?;
        ensure!(found.len() == 4 && found.is_superset(&deleted), "a Secret was deleted together with its key: {found:?}");
        Ok(deleted)
    }

    fn other_namespace(&self, suite: &mut Suite<'_, '_>, bucket: &Bucket, key: &Key) -> anyhow::Result<()> {
        let spec = json!({ "existingBucketName": bucket.name, "protocols": ["s3"] });
        let rebind = json!({ "spec": { "bucketClaim": reference(&self.create(suite, OTHER, "BucketClaim", "photos", &spec)?) } });
        Fixture::until("the chart's policy refuses to bind the Bucket", || {
            let refused = self.patch_bucket(suite, &bucket.name, "--dry-run=server", &rebind).output()?;
            Ok(String::from_utf8_lossy(&refused.stderr).contains("belongs to another namespace"))
        })?;
        // The driver must not depend on the policy.
        self.fixture.shell(suite, &format!("kubectl delete validatingadmissionpolicybinding {DRIVER_NAME}"))?;
        Fixture::until("the Bucket is rebound", || {
            Ok(self.patch_bucket(suite, &bucket.name, "", &rebind).output()?.status.success())
        })?;
        self.refuses(suite, GRANT, &self.access(suite, OTHER, "thief", "cairn", bucket)?, "belongs to another namespace")?;
        self.refuses(suite, DELETE, &json!({ "bucketId": bucket.id }), "outside the namespace that owns it")?;
        expect(&self.call(suite, CREATE, &bucket.request)?, "/bucketId", bucket.id.clone())?;
        self.has_only(suite, key)?;
        let restore = json!({ "spec": { "bucketClaim": reference(&self.fixture.get(suite, OWNER, "bucketclaim photos")?) } });
        suite.output(&mut self.patch_bucket(suite, &bucket.name, "", &restore))?;

        // The other claim arrives before the bucket exists.
        let spec = json!({ "bucketClassName": "cairn", "protocols": ["s3"] });
        let claim = self.create(suite, OWNER, "BucketClaim", "early", &spec)?;
        let request = self.bind(suite, &claim)?;
        suite.output(&mut self.patch_bucket(suite, &format!("bucket-{}", uid(&claim)), "", &rebind))?;
        self.refuses(suite, CREATE, &request, "another claim took over")
    }

    fn deletion(&self, suite: &mut Suite<'_, '_>, bucket: &Bucket) -> anyhow::Result<()> {
        let spec = json!({ "bucketClassName": "cairn-ssd-lock", "protocols": ["s3"] });
        let locked = self.provision(suite, &self.create(suite, OWNER, "BucketClaim", "ledger", &spec)?)?;
        self.refuses(suite, CREATE, &json!({ "name": locked.name }), "AlreadyExists")?;
        let key = self.grant(suite, &self.access(suite, OWNER, "clerk", "cairn-ssd", &locked)?)?;
        locked.upload(suite, &key)?.ok()?;
        // The operator's resource of the same name neither adopts the bucket nor deletes it.
        let resource = format!("buckets.apps.cozystack.io/{}", bucket.name);
        self.fixture.apply(suite, OWNER, &fixture::bucket(&bucket.name, &Value::Null))?;
        let script = format!(
            "kubectl -n {OWNER} wait --timeout=60s --for=condition=Stalled {resource}; kubectl -n {OWNER} delete --timeout=60s {resource}"
        );
        self.fixture.shell(suite, &script)?;
        let request = json!({ "bucketId": bucket.id });
        self.refuses(suite, DELETE, &request, "the BucketClaim photos still uses")?;
        self.fixture.shell(suite, &format!("kubectl --namespace {OWNER} delete bucketclaim photos ledger"))?;
        self.refuses(suite, DELETE, &json!({ "bucketId": locked.id }), "deletionPolicy to Retain")?;
        for _ in 0..2 {
            self.call(suite, DELETE, &request)?;
        }
        let trash = self.fixture.shell(suite, "cairn admin --data data trash list")?;
        ensure!(trash.contains(&bucket.name) && !trash.contains(&locked.name), "{trash}");
        Ok(())
    }

    fn refusals(&self, suite: &mut Suite<'_, '_>, deleted: &Bucket) -> anyhow::Result<()> {
        for (method, request, text) in [
            (CREATE, json!({ "name": "no-resource" }), "there is no Bucket no-resource"),
            (CREATE, json!({ "name": deleted.name, "parameters": { "disk": "tapé" } }), "disk is \"tapé\""),
            (GRANT, json!({ "bucketId": deleted.id, "authenticationType": "IAM" }), "IAM is not supported"),
            (GRANT, self.access(suite, OWNER, "late", "cairn", deleted)?, "has no bucket"),
            (REVOKE, json!({ "bucketId": deleted.name, "accountId": "ba-1" }), "not a bucket ID of Cairn"),
            (DELETE, json!({ "bucketId": "gone/photos" }), "no longer exists"),
        ] {
            self.refuses(suite, method, &request, text)?;
        }
        self.call(suite, REVOKE, &json!({ "bucketId": deleted.id }))?;
        let metrics = http::ask(self.metrics_port, "/metrics").context("cannot read the driver's metrics")?;
        ensure!(metrics.contains(r#"cairn_cosi_calls_total{method="DriverGrantBucketAccess",code="NotFound"} 1"#), "{metrics}");
        Ok(())
    }
}

fn uid(resource: &Value) -> &str {
    resource["metadata"]["uid"].as_str().unwrap_or_default()
}

/// Returns the `spec.bucketClaim` that COSI's controller writes for a claim.
fn reference(claim: &Value) -> Value {
    json!({ "namespace": claim["metadata"]["namespace"], "name": claim["metadata"]["name"], "uid": uid(claim) })
}
