//! Clients and requests for the tests of access control, and the tests that concern no single mechanism.

use cairn_s3::Config;
use cairn_store::api::{Access, Author, BucketSetting, Grant, GrantScope, ObjectOwnership, ObjectStore as _, PublicAccessBlock};
use cairn_testkit::s3_client::{Checksum, S3Request, TestResponse};
use cairn_testkit::test_store::{self, ACCOUNT};
use cairn_types::records::KeyDetails;
use cairn_types::{AccountId, StoreFormat};
use serde_json::{Value, json};

use crate::common::{Fixture, ROOT, bucket, object, refused};

/// Sends requests without a signature.
pub(crate) const ANONYMOUS: &str = "";
/// An account key of the account that owns `bucket`.
pub(crate) const OWNER: &str = "OWNER";
/// An account key of another account of the same tenant.
pub(crate) const NEIGHBOUR: &str = "NEIGHBOUR";
pub(crate) const NEIGHBOUR_ID: AccountId = AccountId([0x22; 32]);
/// A key of the owner's account with a grant to read `bucket`.
pub(crate) const READER: &str = "READER";
/// A key of the owner's account with a grant to write to `bucket`.
pub(crate) const WRITER: &str = "WRITER";

impl Fixture {
    /// Starts a server that has the keys above.
    pub(crate) async fn with_clients() -> Self {
        Self::start().await.and_clients().await
    }

    pub(crate) async fn and_clients(self) -> Self {
        test_store::add_account(&self.catalog, NEIGHBOUR_ID, "neighbour").await;
        self.add_account_key(OWNER, ACCOUNT).await;
        self.add_account_key(NEIGHBOUR, NEIGHBOUR_ID).await;
        self.and_keys_with_grants().await
    }

    /// Adds [`READER`] and [`WRITER`], which store format 1 allows too.
    async fn and_keys_with_grants(self) -> Self {
        let scope = GrantScope::Bucket(self.bucket("bucket").await.id);
        self.add_key(READER, vec![Grant { scope, access: Access::Read }]).await;
        self.add_key(WRITER, vec![Grant { scope, access: Access::Write }]).await;
        self
    }

    /// Adds a key that has no grants and acts as its account.
    pub(crate) async fn add_account_key(&self, id: &str, account: AccountId) {
        test_store::add_key(&self.store, id, account, Vec::new(), KeyDetails { own_buckets: true, ..KeyDetails::default() })
            .await;
    }

    pub(crate) async fn send_as(&self, client: &str, request: &S3Request) -> TestResponse {
        let bytes = if client == ANONYMOUS { self.client.anonymous(request) } else { self.client_of(client).signed(request) };
        self.client.send_raw(&bytes, request.method == "HEAD").await.unwrap()
    }

    /// Sends each request and checks its status.
    pub(crate) async fn expect(&self, cases: &[(&str, S3Request, u16)]) {
        for (client, request, status) in cases {
            let response = self.send_as(client, request).await;
            let S3Request { method, path, query, headers, .. } = request;
            assert_eq!(response.status, *status, "{client:?} {method} {path} {query:?} {headers:?}: {}", response.text());
        }
    }

    pub(crate) async fn set_policy(&self, statements: &[Value]) {
        self.expect(&[(ROOT, policy(statements), 204)]).await;
    }

    pub(crate) async fn set_ownership(&self, name: &str) {
        self.expect(&[(ROOT, ownership(name), 200)]).await;
    }

    pub(crate) async fn set_block(&self, block: PublicAccessBlock) {
        self.store.set_public_access_block(Author::TEST, self.bucket("bucket").await.id, Some(block)).await.unwrap();
    }
}

/// A statement for every client. `resource` follows the bucket's name.
pub(crate) fn statement(effect: &str, action: &str, resource: &str, condition: &Value) -> Value {
    let mut statement =
        json!({"Effect": effect, "Principal": "*", "Action": action, "Resource": format!("arn:aws:s3:::bucket{resource}")});
    if !condition.is_null() {
        statement["Condition"] = condition.clone();
    }
    statement
}

pub(crate) fn allow(action: &str, resource: &str) -> Value {
    statement("Allow", action, resource, &Value::Null)
}

pub(crate) fn policy(statements: &[Value]) -> S3Request {
    bucket("PUT").query("policy", "").body(json!({"Version": "2012-10-17", "Statement": statements}).to_string())
}

pub(crate) fn ownership(name: &str) -> S3Request {
    let document = format!("<OwnershipControls><Rule><ObjectOwnership>{name}</ObjectOwnership></Rule></OwnershipControls>");
    bucket("PUT").query("ownershipControls", "").body(document)
}

pub(crate) fn put(key: &str, acl: &str) -> S3Request {
    object("PUT", key).header("x-amz-acl", acl).body("data")
}

pub(crate) fn copy(source: &str, key: &str) -> S3Request {
    object("PUT", key).header("x-amz-copy-source", source)
}

pub(crate) fn delete_all(keys: &[&str]) -> S3Request {
    let entries: Vec<_> = keys.iter().map(|key| format!("<Object><Key>{key}</Key></Object>")).collect();
    let document = format!("<Delete>{}</Delete>", entries.concat());
    bucket("POST").query("delete", "").header("x-amz-checksum-crc32", Checksum::Crc32.value(document.as_bytes())).body(document)
}

/// A2.
#[tokio::test]
async fn nothing_widens_a_key_with_grants() {
    let fixture = Fixture::with_clients().await;
    fixture.add_key("EMPTY", Vec::new()).await;
    fixture.set_ownership("ObjectWriter").await;
    fixture.set_policy(&[allow("s3:*", ""), allow("s3:*", "/*")]).await;
    let open = bucket("PUT").query("acl", "").header("x-amz-acl", "public-read-write");
    fixture
        .expect(&[
            (ROOT, open, 200),
            (ROOT, put("k", "public-read"), 200),
            (ANONYMOUS, object("PUT", "theirs"), 200),
            (READER, object("GET", "k"), 200),
            (READER, object("PUT", "k"), 403),
            (READER, object("DELETE", "k"), 403),
            (READER, delete_all(&["k"]), 403),
            (READER, object("PUT", "k").query("acl", "").header("x-amz-acl", "private"), 403),
            (WRITER, bucket("DELETE").query("policy", ""), 403),
            (WRITER, ownership("BucketOwnerPreferred"), 403),
            ("EMPTY", object("GET", "k"), 403),
            ("EMPTY", bucket("GET"), 403),
        ])
        .await;
}

/// U1: a bucket of store format 1 can have `ObjectWriter` and no block, and neither had an effect.
#[tokio::test]
async fn upgrade_makes_nothing_public_and_widens_no_key() {
    let fixture = Fixture::of_format(Config::default(), StoreFormat::OLDEST).await.and_keys_with_grants().await;
    let setting = BucketSetting::ObjectOwnership(ObjectOwnership::ObjectWriter);
    fixture.store.configure_bucket(Author::TEST, fixture.bucket("bucket").await.id, setting).await.unwrap();
    fixture.expect(&[(ROOT, bucket("DELETE").query("publicAccessBlock", ""), 204)]).await;
    let acl = |request: S3Request, name: &str| request.query("acl", "").header("x-amz-acl", name);
    for format in [StoreFormat::OLDEST, StoreFormat::CURRENT] {
        fixture.store.raise_format(format).await.unwrap();
        let reported = fixture.send(&bucket("GET").query("ownershipControls", "")).await.element("ObjectOwnership");
        assert_eq!(reported.as_deref(), Some("ObjectWriter"));
        fixture
            .expect(&[
                (WRITER, put("k", "private"), 200),
                (WRITER, put("k", "bucket-owner-full-control"), 200),
                (ROOT, acl(object("PUT", "k"), "private"), 200),
                (ROOT, acl(bucket("PUT"), "private"), 200),
                (WRITER, acl(object("PUT", "k"), "private"), 403),
                (WRITER, put("k", "public-read"), 400),
                (ROOT, acl(object("PUT", "k"), "public-read"), 400),
                (ROOT, acl(bucket("PUT"), "public-read"), 400),
                (READER, object("PUT", "k"), 403),
                (ANONYMOUS, object("GET", "k"), 403),
            ])
            .await;
        assert!(fixture.bucket("bucket").await.config.is_empty());
    }
    fixture.set_ownership("ObjectWriter").await;
    fixture.expect(&[(WRITER, put("k", "public-read"), 200), (ANONYMOUS, object("GET", "k"), 200)]).await;
}

#[tokio::test]
async fn account_key_creates_and_lists_its_own_buckets() {
    let fixture = Fixture::with_clients().await;
    fixture.add_account_key("FOREIGN", fixture.add_tenant().await.1).await;
    fixture
        .expect(&[
            (NEIGHBOUR, S3Request::new("PUT", "/theirs"), 200),
            (NEIGHBOUR, S3Request::new("PUT", "/theirs/k"), 200),
            (NEIGHBOUR, S3Request::new("GET", "/missing"), 404),
            (OWNER, S3Request::new("GET", "/theirs/k"), 403),
            (OWNER, S3Request::new("DELETE", "/theirs"), 403),
            (ROOT, S3Request::new("GET", "/theirs/k"), 200),
        ])
        .await;
    assert_eq!(fixture.send_as(NEIGHBOUR, &bucket("PUT")).await.code(), "BucketAlreadyExists");
    for (client, names) in [
        (OWNER, &["bucket"][..]),
        (NEIGHBOUR, &["theirs"]),
        (READER, &["bucket"]),
        (ROOT, &["bucket", "theirs"]),
        ("FOREIGN", &[]),
    ] {
        assert_eq!(fixture.send_as(client, &S3Request::new("GET", "/")).await.elements("Name"), names, "{client}");
    }
}

#[tokio::test]
async fn expected_owner_is_checked_for_the_bucket_and_the_source() {
    let fixture = Fixture::with_clients().await;
    fixture.put("k", "x").await;
    let own = fixture.bucket("bucket").await.owner.to_string();
    let other = NEIGHBOUR_ID.to_string();
    for header in ["x-amz-expected-bucket-owner", "x-amz-source-expected-bucket-owner"] {
        assert_eq!(fixture.send(&copy("bucket/k", "c").header(header, &own)).await.status, 200);
        assert_eq!(fixture.outcome(&copy("bucket/k", "c").header(header, &other)).await, refused(403, "AccessDenied"));
    }
}

#[tokio::test]
async fn presigned_url_without_a_lifetime_has_expired() {
    let fixture = Fixture::start().await;
    let response = fixture.client.send_raw(&fixture.client.presigned_request(&bucket("GET"), 0), false).await.unwrap();
    assert_eq!((response.status, response.element("Message").as_deref()), (403, Some("Request has expired")));
}

#[tokio::test]
async fn only_a_precondition_that_takes_effect_satisfies_a_policy() {
    let fixture = Fixture::with_clients().await;
    let requires = |key: &str| json!({"Null": {key: "false"}});
    let write_once = statement("Allow", "s3:PutObject", "/*", &requires("s3:if-none-match"));
    let checked_delete = statement("Allow", "s3:DeleteObject", "/*", &requires("s3:if-match"));
    fixture.set_policy(&[write_once, checked_delete, allow("s3:GetObject", "/*")]).await;
    let unless = |tag: &str| object("PUT", "k").header("if-none-match", tag);
    fixture.expect(&[(NEIGHBOUR, unless("*"), 200), (NEIGHBOUR, unless("*"), 412), (NEIGHBOUR, unless("\"x\""), 403)]).await;
    fixture.send_as(NEIGHBOUR, &delete_all(&["k"]).header("if-match", "x")).await;
    fixture.expect(&[(ROOT, object("GET", "k"), 200)]).await;
}

#[tokio::test]
async fn comparing_an_etag_needs_the_permission_to_read() {
    let fixture = Fixture::with_clients().await;
    fixture.set_policy(&[allow("s3:PutObject", "/*")]).await;
    let etag = "d41d8cd98f00b204e9800998ecf8427e";
    let put = object("PUT", "k");
    let cases = ["if-match", "if-none-match"].map(|name| (NEIGHBOUR, put.clone().header(name, etag), 403));
    fixture.expect(&[(NEIGHBOUR, put, 200)]).await;
    fixture.expect(&cases).await;
}

#[tokio::test]
async fn another_tenant_cannot_override_the_headers_of_a_public_object() {
    let fixture = Fixture::with_clients().await;
    fixture.add_account_key("FOREIGN", fixture.add_tenant().await.1).await;
    fixture.set_policy(&[allow("s3:GetObject", "/*")]).await;
    let get = S3Request::new("GET", format!("/{}/k", fixture.bucket("bucket").await.alias()));
    let as_html = get.clone().query("response-content-type", "text/html");
    fixture.expect(&[(ROOT, object("PUT", "k"), 200), ("FOREIGN", get, 200), ("FOREIGN", as_html, 400)]).await;
}

/// A2.
#[tokio::test]
async fn another_tenant_cannot_do_more_than_an_anonymous_client() {
    let fixture = Fixture::with_clients().await;
    fixture.add_account_key("FOREIGN", fixture.add_tenant().await.1).await;
    fixture.set_policy(&[allow("s3:PutObject", "/*"), allow("s3:GetBucketPolicy", "")]).await;
    let alias = fixture.bucket("bucket").await.alias();
    let begin = S3Request::new("POST", format!("/{alias}/k")).query("uploads", "");
    for client in [ANONYMOUS, "FOREIGN"] {
        fixture
            .expect(&[
                (client, S3Request::new("PUT", format!("/{alias}/k")), 200),
                (client, begin.clone(), 403),
                (client, S3Request::new("GET", format!("/{alias}")).query("policy", ""), 403),
            ])
            .await;
    }
    fixture.expect(&[(NEIGHBOUR, begin, 200)]).await;
}
