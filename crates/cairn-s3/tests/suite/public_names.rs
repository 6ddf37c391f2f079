//! Bucket aliases, custom domains, and what anonymous clients learn about private buckets (rule A3).

use std::sync::Arc;

use cairn_s3::Config;
use cairn_store::api::{
    Author, Bucket, BucketConfigChange, ObjectStore as _, PublicAccessBlock, SettingCondition, StoreSettings as _,
};
use cairn_testkit::s3_client::{S3Client, S3Request, TestResponse, path};
use cairn_testkit::test_store::FULL_ACCESS;
use cairn_types::TenantId;
use cairn_types::records::{DomainRecord, PublicBlockRecord, PublicPrefixesRecord};

use crate::access::{OWNER, copy};
use crate::common::{Fixture, ROOT, bucket, object, refused, small_limits};
use crate::forms::Form;

pub(crate) const CORS: &str = "<CORSConfiguration><CORSRule><AllowedOrigin>https://app.example</AllowedOrigin>\
    <AllowedMethod>GET</AllowedMethod></CORSRule></CORSConfiguration>";

impl Fixture {
    pub(crate) async fn with_domains() -> Self {
        let domains = vec!["s3.test".to_owned()];
        let website_domains = vec!["web.test".to_owned()];
        Self::with(Config { domains, website_domains, limits: small_limits(), ..Config::default() }).await
    }

    /// Sends an anonymous request to a host.
    pub(crate) async fn visit(&self, host: &str, request: &S3Request) -> TestResponse {
        let client = S3Client { host: host.to_owned(), ..self.client_of(ROOT) };
        client.send_raw(&client.anonymous(request), request.method == "HEAD").await.unwrap()
    }

    pub(crate) async fn publish(&self, bucket: &Bucket, prefix: &str) {
        let change = BucketConfigChange::put(&PublicPrefixesRecord { prefixes: vec![prefix.to_owned()] });
        self.store.change_bucket_config(Author::TEST, bucket.id, change).await.unwrap();
    }

    /// Creates a bucket named `bucket` in another tenant, with the public object `img/a` and the private object `secret`.
    async fn tenants_bucket(&self) -> (S3Client, Arc<Bucket>) {
        let (tenant, account) = self.add_tenant().await;
        self.add_key_of(account, "TENANT", vec![FULL_ACCESS]).await;
        self.fill_tenants_bucket(tenant).await
    }

    async fn fill_tenants_bucket(&self, tenant: TenantId) -> (S3Client, Arc<Bucket>) {
        let client = self.client_of("TENANT");
        for request in [bucket("PUT"), object("PUT", "img/a").body("theirs"), object("PUT", "secret")] {
            assert_eq!(client.send(&request).await.unwrap().status, 200);
        }
        let made = self.store.bucket(tenant, "bucket").await.unwrap().unwrap();
        self.publish(&made, "img/").await;
        (client, made)
    }
}

pub(crate) fn get(path: impl Into<String>) -> S3Request {
    S3Request::new("GET", path)
}

/// Everything in a response that does not identify the request.
pub(crate) fn observable(response: &TestResponse) -> String {
    let mut headers: Vec<_> =
        response.headers.iter().filter(|(name, _)| !["date", "x-amz-request-id"].contains(&name.as_str())).collect();
    headers.sort();
    format!("{} {headers:?} {}", response.status, response.text().replace(response.header("x-amz-request-id").unwrap(), ""))
}

/// A3.
#[tokio::test]
async fn an_alias_reaches_one_bucket_of_any_tenant() {
    let fixture = Fixture::with_domains().await;
    let (owner, theirs) = fixture.tenants_bucket().await;
    let alias = theirs.alias();
    assert_eq!(fixture.visit("s3.test", &get(path(&alias, "img/a"))).await.text(), "theirs");
    assert_eq!(fixture.visit(&format!("{}.S3.test:80", alias.to_uppercase()), &get("/img/a")).await.text(), "theirs");
    let renamed = alias.replacen("bucket", "other", 1);
    for (name, key) in [("bucket", "img/a"), (&alias, "secret"), (&alias, ""), (&renamed, "img/a")] {
        assert_eq!(fixture.visit("s3.test", &get(path(name, key))).await.status, 403, "{name}/{key}");
    }
    // The owner's key works by alias. The grants of another tenant's key do not reach the bucket.
    let copy = object("PUT", "copy").header("x-amz-copy-source", format!("{alias}/secret"));
    assert_eq!(owner.send(&copy).await.unwrap().status, 200);
    for request in [copy, get(path(&alias, "secret")), S3Request::new("DELETE", path(&alias, "img/a"))] {
        assert_eq!(fixture.outcome(&request).await, refused(403, "AccessDenied"));
    }
    assert_eq!(fixture.outcome(&S3Request::new("PUT", path(&renamed, ""))).await, refused(400, "InvalidBucketName"));
    assert_eq!(fixture.send(&S3Request::new("PUT", "/released-s3alias")).await.status, 200);
    assert_eq!(fixture.send(&get("/released-s3alias")).await.status, 200);

    for request in ["img/a", "secret", "copy"].map(|key| object("DELETE", key)).into_iter().chain([bucket("DELETE")]) {
        assert_eq!(owner.send(&request).await.unwrap().status, 204);
    }
    let (_, successor) = fixture.fill_tenants_bucket(theirs.tenant).await;
    assert_eq!(fixture.visit("s3.test", &get(path(&alias, "img/a"))).await.status, 403);
    assert_eq!(fixture.visit("s3.test", &get(path(&successor.alias(), "img/a"))).await.status, 200);
}

/// A3.
#[tokio::test]
async fn a_key_of_another_tenant_cannot_tell_a_deleted_alias_from_a_private_one() {
    let fixture = Fixture::with_domains().await.and_clients().await;
    let (owner, theirs) = fixture.tenants_bucket().await;
    let alias = theirs.alias();
    let requests = [
        get(path(&alias, "")),
        get(path(&alias, "secret")),
        S3Request::new("HEAD", path(&alias, "")),
        S3Request::new("PUT", path(&alias, "k")),
        S3Request::new("DELETE", path(&alias, "")),
        copy(&format!("{alias}/secret"), "k"),
    ];
    let observe = async || {
        let mut seen = Vec::new();
        for client in [ROOT, OWNER] {
            for request in &requests {
                seen.push(observable(&fixture.send_as(client, request).await));
            }
        }
        seen
    };
    let private = observe().await;
    assert!(private.iter().all(|response| response.starts_with("403")), "{private:?}");
    for request in [object("DELETE", "img/a"), object("DELETE", "secret"), bucket("DELETE")] {
        assert_eq!(owner.send(&request).await.unwrap().status, 204);
    }
    assert_eq!(observe().await, private);
}

#[tokio::test]
async fn preflights_and_forms_work_by_alias() {
    let fixture = Fixture::with_domains().await;
    let (owner, theirs) = fixture.tenants_bucket().await;
    let alias = theirs.alias();
    assert_eq!(owner.send(&bucket("PUT").query("cors", "").body(CORS)).await.unwrap().status, 200);
    let preflight = S3Request::new("OPTIONS", path(&alias, "k")).header("origin", "https://app.example");
    assert_eq!(fixture.visit("s3.test", &preflight.header("access-control-request-method", "GET")).await.status, 200);
    for (signed_for, status) in [(alias.as_str(), 204), ("bucket", 204), ("another", 403)] {
        let fields = owner.form_fields(&format!(r#"{{"bucket": "{signed_for}"}}, {{"key": "k"}}"#), 60);
        let form = fields.iter().fold(Form::new(&[("key", "k")]), |form, (name, value)| form.field(name, value));
        let post = S3Request::new("POST", path(&alias, "")).header("content-type", "multipart/form-data; boundary=bOuNdArY");
        assert_eq!(fixture.visit("s3.test", &post.body(form.body())).await.status, status, "{signed_for}");
    }
}

/// A3.
#[tokio::test]
async fn a_custom_domain_serves_its_bucket_and_shadows_no_domain_of_the_service() {
    let fixture = Fixture::with_domains().await;
    let (owner, theirs) = fixture.tenants_bucket().await;
    let record = DomainRecord { alias: theirs.alias(), is_website: false };
    for name in ["cdn.example", "s3.test", "bucket.s3.test"] {
        fixture.store.put_setting(Author::TEST, name, &record, SettingCondition::None).await.unwrap();
    }
    assert_eq!(fixture.visit("CDN.example:8080", &get("/img/a")).await.text(), "theirs");
    for (host, target) in
        [("cdn.example", "/secret"), ("s3.test", "/img/a"), ("bucket.s3.test", "/img/a"), ("x.example", "/img/a")]
    {
        assert_eq!(fixture.visit(host, &get(target)).await.status, 403, "{host}{target}");
    }
    assert_eq!(S3Client { host: "cdn.example".to_owned(), ..owner }.send(&get("/secret")).await.unwrap().status, 200);
}

#[tokio::test]
async fn a_block_covers_its_tenant_or_the_whole_service() {
    let fixture = Fixture::with_domains().await;
    let (_, theirs) = fixture.tenants_bucket().await;
    fixture.put("img/a", "ours").await;
    fixture.publish(&*fixture.bucket("bucket").await, "").await;
    for (level, expected) in [(Some(theirs.tenant), [200, 403]), (Some(TenantId::DEFAULT), [403, 200]), (None, [403, 403])] {
        let name = PublicBlockRecord::name(level);
        let record = PublicBlockRecord { block: PublicAccessBlock::ALL };
        fixture.store.put_setting(Author::TEST, &name, &record, SettingCondition::None).await.unwrap();
        let status = async |name: &str| fixture.visit("s3.test", &get(path(name, "img/a"))).await.status;
        assert_eq!([status("bucket").await, status(&theirs.alias()).await], expected, "{level:?}");
        fixture.store.delete_setting::<PublicBlockRecord>(Author::TEST, &name, SettingCondition::None).await.unwrap();
    }
}

/// A3. With ACLs enabled, a handler runs before the denial.
#[tokio::test]
async fn a_private_bucket_looks_like_a_missing_one() {
    let fixture = Fixture::with_domains().await;
    fixture.add_key("EMPTY", Vec::new()).await;
    let from_elsewhere = |request: S3Request| request.header("origin", "https://other.example");
    let requests = [
        get("/"),
        get("/k"),
        get("/dir"),
        get("/none"),
        S3Request::new("HEAD", "/k"),
        S3Request::new("PUT", "/k"),
        get("/k").query("versionId", "invalid"),
        get("/k").query("response-content-type", "a/b"),
        get("/k").header("range", "bytes=9-"),
        get("/k").header("if-none-match", "*"),
        get("/").query("website", ""),
        get(format!("/{}/", "x".repeat(1020))),
        from_elsewhere(get("/k")),
        from_elsewhere(get("/k")).header("x-amz-storage-class", "NONE"),
        from_elsewhere(get("/")).query("unknown", ""),
        from_elsewhere(S3Request::new("PATCH", "/k")),
        from_elsewhere(S3Request::new("POST", "/")),
        from_elsewhere(S3Request::new("OPTIONS", "/k")),
        from_elsewhere(S3Request::new("OPTIONS", "/k")).header("access-control-request-method", "GET"),
    ];
    let observe = async || {
        let mut seen = Vec::new();
        for host in ["hidden.s3.test", "hidden.web.test"] {
            for request in &requests {
                seen.push(observable(&fixture.visit(host, request).await));
            }
        }
        for client in ["EMPTY", "UNKNOWN"] {
            seen.push(observable(&fixture.send_as(client, &from_elsewhere(get("/hidden/k"))).await));
        }
        seen
    };
    let missing = observe().await;
    let put = |key: &str| S3Request::new("PUT", path("hidden", key));
    let website = "<WebsiteConfiguration><IndexDocument><Suffix>k</Suffix></IndexDocument>\
        <ErrorDocument><Key>k</Key></ErrorDocument></WebsiteConfiguration>";
    let ownership = "<OwnershipControls><Rule><ObjectOwnership>ObjectWriter</ObjectOwnership></Rule></OwnershipControls>";
    for step in [
        put(""),
        put("k").header("x-amz-website-redirect-location", "/elsewhere").body("x"),
        put("dir/k"),
        put("").query("cors", "").body(CORS),
        put("").query("website", "").body(website),
        put("").query("ownershipControls", "").body(ownership),
    ] {
        assert_eq!(fixture.send(&step).await.status, 200);
        for (seen, expected) in observe().await.iter().zip(&missing) {
            assert_eq!(seen, expected, "after {step:?}");
        }
    }
}
