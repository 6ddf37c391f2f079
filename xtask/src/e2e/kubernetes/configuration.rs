//! The fields of a Bucket that configure it: each is applied, observed through S3 or plain HTTP, and removed.

use std::fs::File;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::super::{Suite, wait_until_ready};
use super::chart::{WEBSITE_DOMAIN, gateway_variables};
use super::faults::crash_until_done;
use super::fixture::{AS_INSTALLED, Fixture, Key, Launch, bucket, condition, message, page};
use super::s3::{BODY, Response, get_anonymously};
use crate::pages::Kind;
use crate::ports;
use crate::process::{Running, Streams};

/// The gateway's `--lifecycle-day`.
const DAY: Duration = Duration::from_millis(500);
/// The page whose commands these scenarios run.
const PAGE: &str = "how-to/bucket-features-on-kubernetes.md";

/// Restarts the suite's gateway with the chart's settings for websites and workload identity.
pub fn configure_gateway(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let mut variables = gateway_variables(fixture, suite, &suite.directory("gateway")?)?;
    // The store exists already, so CAIRN_ENCRYPT_NEW_STORE must have no effect.
    variables.retain(|(name, _)| !matches!(name.as_str(), "CAIRN_CONFIG" | "CAIRN_DATA"));
    variables.push(("CAIRN_LIFECYCLE_DAY".to_owned(), format!("{}ms", DAY.as_millis())));
    suite.service.restart_with(variables)
}

/// Runs the scenarios of public access, of prefixes and of expiry.
pub fn access(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    suite.check("public, cors, website and objectOwnership are applied and removed", |suite| web(fixture, suite))?;
    suite.check("an empty list means none", |suite| empty_lists(fixture, suite))?;
    suite.check("a blank restriction grants nothing", |suite| blanks(fixture, suite))?;
    suite.check("a block keeps a bucket private, and the condition's command lifts it", |suite| block(fixture, suite))?;
    suite.check("a user with a prefix reaches only that prefix", |suite| prefix(fixture, suite))?;
    suite.check("lifecycle and encryption are applied and removed", |suite| archive(fixture, suite))?;
    suite.check("the condition names rules without effect", |suite| futile(fixture, suite))?;
    suite.check("retained, restored and adopted buckets are private and expire nothing", |suite| released(fixture, suite))?;
    suite.check("a recreated namespace does not inherit the public URL", |suite| recreated(fixture, suite))
}

/// Runs the other scenarios.
pub fn scenarios(fixture: &mut Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    suite.check("fields that exceed their limits are refused with the cause", |suite| invalid(fixture, suite))?;
    suite.check("notifications and replication are applied and removed", |suite| super::changes::scenario(fixture, suite))?;
    suite.check("a manifest gives the same bucket without the operator", |suite| {
        super::without_operator::scenario(fixture, suite)
    })?;
    // These scenarios start their own operators, and the main one watches all namespaces.
    fixture.stop_operator()?;
    suite.check("a field is removed even if the operator crashed right after applying it", |suite| crash(fixture, suite))?;
    suite.check("the operator keeps its keys while the upgrade is finalized", |suite| unfinalized(fixture, suite))?;
    fixture.start_operator(suite)
}

/// A Bucket that is alone in the namespace of its name.
#[derive(Clone, Copy)]
pub struct Subject<'a> {
    fixture: &'a Fixture,
    name: &'a str,
}

impl<'a> Subject<'a> {
    /// Creates the namespace.
    pub fn new(fixture: &'a Fixture, suite: &mut Suite<'_, '_>, name: &'a str) -> anyhow::Result<Self> {
        fixture.shell(suite, &format!("kubectl create namespace {name}")).map(|_| Self { fixture, name })
    }

    fn get(self, suite: &Suite<'_, '_>) -> anyhow::Result<Value> {
        self.fixture.get(suite, self.name, &format!("buckets.apps.cozystack.io {}", self.name))
    }

    /// Applies a spec, and returns the resource once it is ready and `Configured` has this reason.
    pub fn apply(self, suite: &mut Suite<'_, '_>, spec: &Value, reason: &str) -> anyhow::Result<Value> {
        self.fixture.apply(suite, self.name, &bucket(self.name, spec))?;
        self.wait(suite, reason)
    }

    /// Returns the resource once it is ready and `Configured` has this reason.
    pub fn wait(self, suite: &Suite<'_, '_>, reason: &str) -> anyhow::Result<Value> {
        let mut found = Value::Null;
        Fixture::until(&format!("the Bucket is ready and reports {reason}"), || {
            found = self.get(suite)?;
            ensure!(has_settled(&found, reason), "{}", found["status"]);
            Ok(true)
        })?;
        Ok(found)
    }

    /// Triggers a reconcile, which the operator would otherwise start within minutes.
    fn touch(self, suite: &mut Suite<'_, '_>, value: &str) -> anyhow::Result<()> {
        let name = self.name;
        self.fixture.shell(suite, &format!("kubectl -n {name} annotate --overwrite s3b {name} touched={value}")).map(drop)
    }

    fn delete(self, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
        self.fixture.shell(suite, &format!("kubectl -n {0} delete s3b {0} --timeout=60s", self.name)).map(drop)
    }

    /// Returns the default user's key.
    fn key(self, suite: &Suite<'_, '_>) -> anyhow::Result<Key> {
        self.fixture.key(suite, self.name, &format!("{}-credentials", self.name))
    }

    /// Uploads [`BODY`], and returns the response's headers.
    pub fn put(self, suite: &Suite<'_, '_>, name: &str) -> anyhow::Result<String> {
        Ok(self.key(suite)?.put(suite, &format!("{}/{name}", self.name))?.ok()?.headers)
    }

    /// Uploads [`BODY`] with the ACL `public-read`.
    fn put_public(self, suite: &Suite<'_, '_>, name: &str) -> anyhow::Result<()> {
        let options = ["--data-binary", BODY, "--header", "x-amz-acl: public-read"];
        self.key(suite)?.request(suite, "PUT", &format!("{}/{name}", self.name), &options)?.ok().map(drop)
    }

    /// Runs `cairn admin` in the namespace's tenant.
    fn admin(self, suite: &mut Suite<'_, '_>, text: &str) -> anyhow::Result<String> {
        self.fixture.shell(suite, &format!("cairn admin --data data --output json {text} --tenant {}.test", self.name))
    }

    /// Whether the gateway has a configuration of this kind.
    pub fn has(self, suite: &mut Suite<'_, '_>, kind: &str) -> anyhow::Result<bool> {
        let found: Value = serde_json::from_str(&self.admin(suite, &format!("bucket show {} --document {kind}", self.name))?)?;
        Ok(found["document"].is_string())
    }

    /// Polls an anonymous GET until it has this status.
    fn expect(self, suite: &Suite<'_, '_>, url: &str, header: &str, status: u16) -> anyhow::Result<Response> {
        let mut last = None;
        Fixture::until(&format!("{url} of {} returns {status}", self.name), || {
            let response = last.insert(get_anonymously(suite, url, header)?);
            ensure!(response.status == status, "{response:?}");
            Ok(true)
        })?;
        last.context("no request was sent")
    }

    /// Fails unless a page of the origin [`ORIGIN`] may read the object.
    fn expect_shared(self, suite: &Suite<'_, '_>, url: &str) -> anyhow::Result<()> {
        let response = self.expect(suite, url, ORIGIN, 200)?;
        ensure!(
            response.headers.contains("access-control-allow-origin: https://app.example") && response.body == BODY,
            "{response:?}"
        );
        Ok(())
    }
}

fn has_settled(found: &Value, reason: &str) -> bool {
    found["status"]["observedGeneration"] == found["metadata"]["generation"]
        && condition(found, "Ready").status == "True"
        && condition(found, "Configured").reason == reason
}

/// Returns the public URL of an object.
fn url(resource: &Value, key: &str) -> anyhow::Result<String> {
    Ok(format!("{}{key}", resource["status"]["publicURL"].as_str().context("the Bucket has no publicURL")?))
}

/// Returns a block of the page.
fn documented(suite: &Suite<'_, '_>, name: &str) -> anyhow::Result<String> {
    let block = page(suite, PAGE)?.into_iter().find(|block| block.kind == Kind::Run(name.to_owned()));
    block.map(|block| block.text).with_context(|| format!("docs/{PAGE} has no block {name:?}"))
}

/// Runs a block of the page in a namespace.
pub fn run_documented(fixture: &Fixture, suite: &mut Suite<'_, '_>, namespace: &str, name: &str) -> anyhow::Result<String> {
    let authority = suite.service.certificate_authority().context("the service has no CA certificate")?.display();
    let tools = format!(
        r#"kubectl() {{ command kubectl --namespace {namespace} "$@"; }}; wget() {{ command wget --ca-certificate '{authority}' "$@"; }}"#
    );
    fixture.shell(suite, &format!("{tools}\n{}", documented(suite, name)?))
}

const ORIGIN: &str = "Origin: https://app.example";

fn invalid(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    for (spec, cause) in [
        (json!({ "public": {} }), "prefixes: Required"),
        (json!({ "public": { "prefixes": ["img/*"] } }), "write img/"),
        (json!({ "public": { "prefixes": vec!["a"; 33] } }), "at most 32"),
        (json!({ "users": { "web": { "prefix": "" } } }), "at least 1 char"),
        (json!({ "users": { "web": { "prefix": "/img" } } }), "write img/"),
        (json!({ "users": { "web": { "prefix": "img/\n" } } }), "should match"),
        (json!({ "cors": [{ "allowedOrigins": ["*"], "allowedMethods": ["PATCH"] }] }), "supported values"),
        (json!({ "serviceAccounts": [{ "name": "web" }, { "name": "web" }] }), "Duplicate"),
        (json!({ "lifecycle": [{ "expireDays": 1 }] }), "prefix: Required"),
        (json!({ "lifecycle": [{ "prefix": "" }] }), "a rule needs"),
        (json!({ "lifecycle": [{ "prefix": "", "expireDays": 0 }] }), "greater than or equal to 1"),
        (
            json!({ "lifecycle": [{ "prefix": "", "expireDays": 1, "keepNoncurrentVersions": 1 }] }),
            "requires noncurrentExpireDays",
        ),
    ] {
        std::fs::write(suite.scratch.join("resource.json"), bucket("refused", &spec).to_string())?;
        suite.fails_with(&mut fixture.command(suite, "kubectl create -f resource.json"), cause)?;
    }
    Ok(())
}

/// Publishes a prefix with the commands of the page, which need wget.
pub fn documented_prefix(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let assets = Subject::new(fixture, suite, "assets")?;
    let logo = url(&assets.apply(suite, &json!({}), "Applied")?, "img/logo.png")?;
    assets.put(suite, "img/logo.png")?;
    run_documented(fixture, suite, "assets", "publish a prefix")?;
    assets.expect_shared(suite, &logo)
}

fn web(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let assets = Subject::new(fixture, suite, "assets")?;
    let private = assets.apply(suite, &json!({}), "Applied")?;
    for key in ["img/logo.png", "img/index.html", "private"] {
        assets.put(suite, key)?;
    }
    let logo = url(&private, "img/logo.png")?;
    assets.expect(suite, &logo, ORIGIN, 403)?;
    let cors = json!([{ "allowedOrigins": ["https://app.example"], "allowedMethods": ["GET", "HEAD"] }]);
    assets.apply(suite, &json!({ "public": { "prefixes": ["img/"] }, "cors": cors }), "Applied")?;
    assets.expect_shared(suite, &logo)?;
    for hidden in ["private", "?list-type=2"] {
        assets.expect(suite, &url(&private, hidden)?, ORIGIN, 403)?;
    }
    // A change in the gateway is reverted.
    assets.admin(suite, "bucket publish assets --all")?;
    assets.touch(suite, "published")?;
    assets.expect(suite, &url(&private, "private")?, ORIGIN, 403)?;

    let site = json!({ "public": { "prefixes": ["img/"] }, "website": { "errorDocument": "img/logo.png" }, "objectOwnership": "ObjectWriter" });
    let found = assets.apply(suite, &site, "Applied")?;
    let website = found["status"]["websiteURL"].as_str().context("the Bucket has no websiteURL")?;
    let host = website.strip_prefix("https://").and_then(|rest| rest.split('/').next()).context(website.to_owned())?;
    ensure!(host.contains(&format!(".{WEBSITE_DOMAIN}:")), "{website}");
    let host = format!("Host: {host}");
    let root = suite.service.endpoint().to_owned();
    ensure!(assets.expect(suite, &format!("{root}/img/"), &host, 200)?.body == BODY, "the index document differs");
    ensure!(assets.expect(suite, &format!("{root}/private"), &host, 403)?.body == BODY, "the error document differs");
    ensure!(!assets.expect(suite, &logo, ORIGIN, 200)?.headers.contains("access-control"), "the CORS rule remains");
    assets.put_public(suite, "avatar")?;
    assets.expect(suite, &url(&found, "avatar")?, ORIGIN, 200)?;

    // The operator did not set this rule.
    let rule = "<CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedMethod>GET</AllowedMethod></CORSRule>";
    std::fs::write(suite.scratch.join("cors.xml"), format!("<CORSConfiguration>{rule}</CORSConfiguration>"))?;
    assets.admin(suite, "bucket set assets --cors cors.xml")?;
    let refused = json!({ "cors": [{ "allowedOrigins": ["*.*"], "allowedMethods": ["GET"] }] });
    let found = assets.apply(suite, &refused, "InvalidConfiguration")?;
    ensure!(message(&found, "Configured").contains("more than one wildcard"), "{found}");
    let found = assets.apply(suite, &json!({}), "Applied")?;
    for key in ["img/logo.png", "avatar"] {
        assets.expect(suite, &url(&found, key)?, ORIGIN, 403)?;
    }
    ensure!(assets.has(suite, "cors")? && !assets.has(suite, "website")?, "the operator removed the wrong configurations");
    let status = &found["status"];
    ensure!(
        status["websiteURL"].is_null() && status["applied"] == json!({}) && condition(&found, "Stalled").status == "False",
        "{status}"
    );
    Ok(())
}

fn empty_lists(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let lists = Subject::new(fixture, suite, "lists")?;
    let spec = json!({ "public": { "prefixes": [] } });
    let object = url(&lists.apply(suite, &spec, "Applied")?, "logos/a")?;
    lists.put(suite, "logos/a")?;
    lists.admin(suite, "bucket publish lists --all")?;
    lists.touch(suite, "published")?;
    lists.expect(suite, &object, ORIGIN, 403)?;

    // A removed prefix ends although an administrator has added another.
    let draft = url(&lists.apply(suite, &json!({ "public": { "prefixes": ["drafts/"] } }), "Applied")?, "drafts/a")?;
    lists.put(suite, "drafts/a")?;
    lists.expect(suite, &draft, ORIGIN, 200)?;
    lists.admin(suite, "bucket publish lists --prefix logos/")?;
    lists.apply(suite, &json!({}), "Applied")?;
    lists.expect(suite, &draft, ORIGIN, 403).map(drop)
}

fn blanks(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let blank = Subject::new(fixture, suite, "blank")?;
    let versions = json!([{ "prefix": "", "noncurrentExpireDays": 1, "keepNoncurrentVersions": null }]);
    for spec in [
        json!({ "users": { "web": { "readonly": null } } }),
        json!({ "users": { "web": { "prefix": null } } }),
        json!({ "serviceAccounts": [{ "name": "web", "readonly": null }] }),
        json!({ "users": { "web": {} }, "defaultUser": null }),
        json!({ "lifecycle": versions }),
        json!({ "encryption": { "kmsKey": null } }),
        json!({ "locking": null }),
    ] {
        std::fs::write(suite.scratch.join("resource.json"), bucket("blank", &spec).to_string())?;
        for command in ["kubectl -n blank create -f", "kubectl -n blank apply --server-side -f"] {
            suite.fails_with(&mut fixture.command(suite, &format!("{command} resource.json")), "has no value")?;
        }
    }
    let harmless = json!({ "quota": null, "cors": null, "website": { "errorDocument": null } });
    std::fs::write(suite.scratch.join("resource.json"), bucket("blank", &harmless).to_string())?;
    fixture.shell(suite, "kubectl -n blank create --dry-run=server -f resource.json")?;

    // Without --server-side, kubectl sends a null as the removal of its field.
    let with = |readonly: Value| json!({ "users": { "web": { "readonly": readonly } } });
    blank.apply(suite, &with(true.into()), "Applied")?;
    fixture.apply(suite, "blank", &bucket("blank", &with(Value::Null)))?;
    Fixture::until("the Bucket names the blank field", || {
        let found = blank.get(suite)?;
        Ok(condition(&found, "Stalled").is("True", "BlankField") && message(&found, "Stalled").contains("users.web.readonly"))
    })?;
    ensure!(fixture.permanent_keys(suite, "blank.test")? == [blank.key(suite)?.id], "the user has a key");
    fixture.apply(suite, "blank", &bucket("blank", &with(false.into())))?;
    Fixture::until("the Bucket is ready", || Ok(condition(&blank.get(suite)?, "Ready").status == "True"))?;
    fixture.key(suite, "blank", "blank-web-credentials")?.put(suite, "blank/a")?.ok()?;

    // A blank that has no safe reading does not keep the rest of the edit from withdrawing access.
    let object = url(&blank.apply(suite, &json!({ "users": { "web": {} }, "public": { "prefixes": [""] } }), "Applied")?, "a")?;
    blank.expect(suite, &object, ORIGIN, 200)?;
    fixture.apply(suite, "blank", &bucket("blank", &json!({ "encryption": null })))?;
    blank.expect(suite, &object, ORIGIN, 403)?;
    ensure!(fixture.permanent_keys(suite, "blank.test")? == [blank.key(suite)?.id], "the removed user has a key");
    Ok(())
}

fn block(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let blocked = Subject::new(fixture, suite, "blocked")?;
    let mut spec = json!({ "public": { "prefixes": [""] } });
    let object = url(&blocked.apply(suite, &spec, "Applied")?, "object")?;
    blocked.put(suite, "object")?;
    blocked.expect(suite, &object, ORIGIN, 200)?;
    blocked.admin(suite, "public-access block")?;
    blocked.admin(suite, "public-access block --bucket blocked")?;
    spec["users"] = json!({ "reader": { "readonly": true } });
    let found = blocked.apply(suite, &spec, "PublicAccessBlocked")?;
    ensure!(condition(&found, "Stalled").status == "True", "{found}");
    fixture.key(suite, "blocked", "blocked-reader-credentials")?;
    blocked.expect(suite, &object, ORIGIN, 403)?;
    for command in message(&found, "Configured").split('`').skip(1).step_by(2) {
        suite.output(fixture.command(suite, command).env("CAIRN_DATA", "data"))?;
    }
    blocked.touch(suite, "unblocked")?;
    blocked.expect(suite, &object, ORIGIN, 200).map(drop)
}

fn futile(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let futile = Subject::new(fixture, suite, "futile")?;
    let spec = json!({
        "lifecycle": [{ "prefix": "", "expireDays": 30 }, { "prefix": "audit/", "expireDays": 365 }],
        "cors": [{ "allowedOrigins": ["https://app.example/"], "allowedMethods": ["GET"] }],
    });
    let found = futile.apply(suite, &spec, "Applied")?;
    for warning in ["365 days has no effect", "can never match"] {
        ensure!(message(&found, "Configured").contains(warning), "{found}");
    }
    let found = futile.apply(suite, &json!({}), "Applied")?;
    ensure!(message(&found, "Configured").is_empty(), "{found}");
    Ok(())
}

fn prefix(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let shared = Subject::new(fixture, suite, "shared")?;
    shared.apply(suite, &json!({ "users": { "web": {} } }), "Applied")?;
    let wide = fixture.key(suite, "shared", "shared-web-credentials")?;
    shared.apply(suite, &json!({ "users": { "web": { "prefix": "é +&/" } } }), "Applied")?;
    let narrow = fixture.key(suite, "shared", "shared-web-credentials")?;
    ensure!(!fixture.permanent_keys(suite, "shared.test")?.contains(&wide.id), "the key without a prefix remains");
    narrow.put(suite, "shared/%C3%A9%20%2B%26/asset")?.ok()?;
    narrow.put(suite, "shared/asset")?.refused("AccessDenied")?;
    shared.apply(suite, &json!({ "users": { "web": {} } }), "Applied")?;
    let again = fixture.key(suite, "shared", "shared-web-credentials")?;
    again.put(suite, "shared/asset")?.ok().map(drop)
}

fn archive(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let logs = Subject::new(fixture, suite, "logs")?;
    run_documented(fixture, suite, "logs", "expire and encrypt")?;
    let kept = logs.put(suite, "app/kept")?;
    ensure!(kept.contains("x-amz-server-side-encryption: aes256") && kept.contains("expiry-date"), "{kept}");
    logs.admin(suite, "kms create archive")?;
    let mut spec = json!({ "public": { "prefixes": [""] } });
    let mut with_rules = spec.clone();
    with_rules["lifecycle"] = json!([{ "prefix": "tmp/", "expireDays": 1, "noncurrentExpireDays": 1 }]);
    with_rules["encryption"] = json!({ "kmsKey": "archive" });
    let found = logs.apply(suite, &with_rules, "Applied")?;
    let response = logs.put(suite, "tmp/old")?;
    ensure!(response.contains("aws:kms"), "{response}");
    let key = logs.key(suite)?;
    Fixture::until("only the object under the prefix has expired, with its delete marker", || {
        Ok(key.get(suite, "logs?versions=")?.ok()?.elements("Key") == ["app/kept"])
    })?;
    spec["lifecycle"] = json!([]);
    logs.apply(suite, &spec, "Applied")?;
    let response = logs.put(suite, "tmp/new")?;
    ensure!(!response.contains("x-amz-server-side-encryption") && !response.contains("expiry-date"), "{response}");
    sleep(DAY * 4);
    logs.expect(suite, &url(&found, "tmp/new")?, ORIGIN, 200).map(drop)
}

fn released(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let kept = Subject::new(fixture, suite, "kept")?;
    let mut spec = json!({
        "public": { "prefixes": ["img/"] }, "website": {}, "objectOwnership": "ObjectWriter", "encryption": {},
        "lifecycle": [{ "prefix": "", "expireDays": 36_500 }],
    });
    kept.apply(suite, &spec, "Applied")?;
    let keys = ["img/logo.png", "avatar"];
    kept.put(suite, keys[0])?;
    kept.put_public(suite, "avatar")?;
    for (policy, is_finalized) in [("Retain", true), ("Delete", true), ("Retain", false)] {
        spec["deletionPolicy"] = policy.into();
        let found = kept.apply(suite, &spec, "Applied")?;
        let expect = |suite: &Suite<'_, '_>, status| {
            keys.iter().try_for_each(|key| kept.expect(suite, &url(&found, key)?, ORIGIN, status).map(drop))
        };
        expect(suite, 200).context(policy)?;
        if is_finalized {
            kept.delete(suite)?;
            expect(suite, 403).context(policy)?;
        } else {
            // The resource vanishes without a cleanup, as with a lost cluster. A running operator would restore the finalizer.
            let pid = fixture.operator.as_ref().context("the operator is not running")?.id();
            crate::process::signal(pid, rustix::process::Signal::STOP);
            let lose = r#"kubectl -n kept patch s3b kept --type=merge -p '{"metadata":{"finalizers":null}}'; kubectl -n kept delete s3b kept"#;
            let outcome = fixture.shell(suite, lose);
            crate::process::signal(pid, rustix::process::Signal::CONT);
            outcome?;
            kept.apply(suite, &json!({}), "Applied")?;
        }
        if policy == "Delete" {
            fixture.shell(suite, "cairn admin --data data trash restore kept")?;
        }
        expect(suite, 403).context(policy)?;
        ensure!(!kept.has(suite, "lifecycle")? && kept.has(suite, "encryption")?, "{policy}: the wrong configurations remain");
    }
    Ok(())
}

fn recreated(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let spec = json!({ "public": { "prefixes": [""] }, "deletionPolicy": "Retain" });
    let mut urls = Vec::new();
    for _ in 0..2 {
        let brand = Subject::new(fixture, suite, "brand")?;
        let logo = url(&brand.apply(suite, &spec, "Applied")?, "logo")?;
        brand.put(suite, "logo")?;
        brand.expect(suite, &logo, ORIGIN, 200)?;
        urls.push(logo);
        match urls.as_slice() {
            [old, _] => drop(brand.expect(suite, old, ORIGIN, 403)?),
            _ => drop(fixture.shell(suite, "kubectl delete namespace brand --timeout=60s")?),
        }
    }
    Ok(())
}

fn crash(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let brief = Subject::new(fixture, suite, "brief")?;
    let launch = |suite: &mut Suite<'_, '_>, lease: &str, writes_max| {
        let overrides = [("--lease", lease), ("--watch-namespaces", "brief")];
        fixture.launch(suite, &Launch { overrides: &overrides, as_admin: true, writes_max, ..AS_INSTALLED })
    };
    let mut operator = launch(suite, "brief-first", None)?;
    let object = url(&brief.apply(suite, &json!({}), "Applied")?, "object")?;
    brief.put(suite, "object")?;
    operator.stop()?;
    fixture.apply(suite, "brief", &bucket("brief", &json!({ "public": { "prefixes": [""] } })))?;
    // The first write records the field, and the second applies it.
    let mut operator = launch(suite, "brief-second", Some(2))?;
    Fixture::until("the operator has crashed", || Ok(operator.ended()?.is_some()))?;
    brief.expect(suite, &object, ORIGIN, 200)?;
    fixture.apply(suite, "brief", &bucket("brief", &json!({})))?;
    crash_until_done(fixture, suite, "brief", "removing", |suite| Ok(has_settled(&brief.get(suite)?, "Applied")))?;
    brief.expect(suite, &object, ORIGIN, 403).map(drop)
}

/// Runs an operator against a second gateway, which serves the frozen store of format 1. The keys that it issues before the
/// upgrade is finalized must stay its own (U3).
fn unfinalized(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let directory = suite.directory("old")?;
    let archive = suite.context.workspace.root().join("tests/fixtures/format-1/embedded.tar.xz");
    suite.output(suite.command("tar".as_ref()).args(["--no-same-owner", "-xf"]).arg(archive).current_dir(&directory))?;
    let s3 = ports::port();
    let health = ports::port();
    let admin = ports::port();
    let serve = format!(
        "exec cairn serve --data old/data --listen 127.0.0.1:{s3} --health-listen 127.0.0.1:{health} --tls-cert service.pem \
         --tls-key service.key.pem --admin-api-listen 127.0.0.1:{admin} --admin-api-token-file admin-tokens"
    );
    let mut gateway =
        Running::start(&mut fixture.command(suite, &serve), Streams::to_log(&File::create(directory.join("log"))?)?)?;
    wait_until_ready(&mut gateway, health)?;
    let early = Subject::new(fixture, suite, "early")?;
    let s3 = format!("https://127.0.0.1:{s3}");
    let admin = format!("https://127.0.0.1:{admin}");
    let overrides = [("--lease", "early"), ("--watch-namespaces", "early"), ("--s3-endpoint", &s3), ("--admin-endpoint", &admin)];
    let _operator = fixture.launch(suite, &Launch { overrides: &overrides, as_admin: true, ..AS_INSTALLED })?;
    let mut spec = json!({ "deletionPolicy": "Retain" });
    early.apply(suite, &spec, "Applied")?;
    early.delete(suite)?;
    spec["users"] = json!({ "web": { "prefix": "web/" } });
    early.apply(suite, &spec, "Applied")?;
    let issued = |suite: &mut Suite<'_, '_>| {
        let keys: Value = serde_json::from_str(&fixture.shell(suite, "cairn admin --data old/data key list --json")?)?;
        let keys = keys["items"].as_array().into_iter().flatten().filter(|key| key["managedBy"]["kind"] == "operator");
        anyhow::Ok(keys.map(|key| key["accessKeyId"].clone()).collect::<Vec<_>>())
    };
    let before = issued(suite)?;
    ensure!(!before.is_empty(), "the operator's keys have no issuer");
    fixture.shell(suite, "cairn admin --data old/data upgrade finalize-format --apply")?;
    spec["users"]["late"] = json!({ "prefix": "late/" });
    early.apply(suite, &spec, "Applied")?;
    let after = issued(suite)?;
    ensure!(after.len() == before.len() + 1 && before.iter().all(|id| after.contains(id)), "{before:?} became {after:?}");
    early.delete(suite)?;
    ensure!(issued(suite)?.is_empty(), "a key has outlived its Bucket");
    Ok(())
}
