//! ACLs and Object Ownership.

use cairn_s3::Config;
use cairn_store::api::{Author, ObjectOwnership, PublicAccessBlock, SettingCondition, StoreSettings as _};
use cairn_testkit::s3_client::{S3Request, read_head};
use cairn_types::TenantId;
use cairn_types::records::PublicBlockRecord;
use tokio::io::{AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use crate::access::{ANONYMOUS, NEIGHBOUR, NEIGHBOUR_ID, OWNER, READER, WRITER, allow, copy, ownership, put};
use crate::common::{Fixture, ROOT, bucket, object, refused, small_limits};

const ALL_USERS: &str = "http://acs.amazonaws.com/groups/global/AllUsers";

fn canned(request: S3Request, name: &str) -> S3Request {
    request.query("acl", "").header("x-amz-acl", name)
}

async fn with_acls() -> Fixture {
    let config = Config { default_object_ownership: ObjectOwnership::ObjectWriter, limits: small_limits(), ..Config::default() };
    Fixture::with(config).await.and_clients().await
}

#[tokio::test]
async fn every_kind_of_write_sets_the_acl_and_a_copy_inherits_none() {
    let fixture = with_acls().await;
    let begin = object("POST", "parts").query("uploads", "").header("x-amz-acl", "public-read");
    let upload = fixture.send_as(WRITER, &begin).await.element("UploadId").unwrap();
    let part = fixture.send(&object("PUT", "parts").query("uploadId", &upload).query("partNumber", "1").body("x")).await;
    let list = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part></CompleteMultipartUpload>",
        part.header("etag").unwrap()
    );
    assert_eq!(fixture.post(&fixture.signed("form", r#"{"acl": "public-read"}"#).field("acl", "public-read")).await.status, 204);
    fixture
        .expect(&[
            (WRITER, object("POST", "parts").query("uploadId", &upload).body(list), 200),
            (WRITER, put("put", "public-read"), 200),
            (WRITER, object("PUT", "granted").header("x-amz-grant-read", format!("uri=\"{ALL_USERS}\"")), 200),
            (WRITER, copy("bucket/put", "copied").header("x-amz-acl", "public-read"), 200),
            (WRITER, copy("bucket/put", "plain"), 200),
            (ANONYMOUS, object("GET", "plain"), 403),
        ])
        .await;
    for key in ["parts", "form", "put", "granted", "copied"] {
        fixture
            .expect(&[
                (ANONYMOUS, object("GET", key), 200),
                (ANONYMOUS, object("GET", key).query("acl", ""), 403),
                (WRITER, object("PUT", key), 200),
                (ANONYMOUS, object("GET", key), 403),
            ])
            .await;
    }
}

#[tokio::test]
async fn each_version_has_its_own_acl() {
    let fixture = with_acls().await;
    let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    fixture.expect(&[(ROOT, bucket("PUT").query("versioning", "").body(enabled), 200)]).await;
    let old = fixture.put("k", "old").await.header("x-amz-version-id").unwrap().to_owned();
    fixture.put("k", "new").await;
    let version = |method| object(method, "k").query("versionId", &old);
    fixture
        .expect(&[
            (WRITER, canned(version("PUT"), "public-read"), 200),
            (ANONYMOUS, version("GET"), 200),
            (ANONYMOUS, object("GET", "k"), 403),
            (WRITER, canned(version("PUT"), "private"), 200),
            (ANONYMOUS, version("GET"), 403),
        ])
        .await;
}

#[tokio::test]
async fn private_object_looks_like_a_missing_bucket() {
    let fixture = with_acls().await;
    let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    fixture
        .expect(&[(ROOT, bucket("PUT").query("versioning", "").body(enabled), 200), (ROOT, object("DELETE", "gone"), 204)])
        .await;
    let etag = fixture.put("k", "secret").await.header("etag").unwrap().to_owned();
    let mut responses = Vec::new();
    for path in ["/missing/k", "/bucket/k", "/bucket/none", "/bucket/gone"] {
        let get = || S3Request::new("GET", path);
        for request in [
            get(),
            get().header("if-none-match", &etag),
            get().header("if-match", "\"0\""),
            get().header("range", "bytes=99-"),
            get().query("partNumber", "9"),
            get().query("partNumber", "x"),
            get().query("versionId", "x"),
            get().query("attributes", "").header("x-amz-object-attributes", "ObjectParts"),
            get().query("acl", ""),
            get().header("x-amz-expected-bucket-owner", "other"),
            canned(S3Request::new("PUT", path), "public-read"),
        ] {
            let response = fixture.send_as(ANONYMOUS, &request).await;
            let described = ["etag", "x-amz-delete-marker", "x-amz-version-id", "content-range"];
            assert!(described.iter().all(|name| response.header(name).is_none()), "{path} {:?}", request.query);
            responses.push((response.status, response.code(), response.element("Message")));
        }
    }
    responses.dedup();
    assert_eq!(responses, [(403, "AccessDenied".to_owned(), Some("Access Denied".to_owned()))]);
    let steal = S3Request::new("PUT", "/theirs/c").header("x-amz-copy-source", "bucket/k");
    fixture
        .expect(&[
            (NEIGHBOUR, S3Request::new("PUT", "/theirs"), 200),
            (NEIGHBOUR, steal.clone().header("x-amz-copy-source-if-match", "\"0\""), 403),
            (ROOT, canned(object("PUT", "k"), "authenticated-read"), 200),
            (NEIGHBOUR, steal, 200),
            (ANONYMOUS, object("GET", "k"), 403),
        ])
        .await;
}

#[tokio::test]
async fn grants_round_trip_and_invalid_ones_change_nothing() {
    let fixture = with_acls().await;
    let get = bucket("GET").query("acl", "");
    let grant = |value: &str| bucket("PUT").query("acl", "").header("x-amz-grant-read", value);
    let both = format!("id=\"{NEIGHBOUR_ID}\", uri=http://acs.amazonaws.com/groups/s3/LogDelivery");
    fixture.expect(&[(NEIGHBOUR, bucket("GET"), 403), (OWNER, grant(&both), 200), (NEIGHBOUR, bucket("GET"), 200)]).await;
    let document = fixture.send(&get).await;
    assert_eq!(document.elements("DisplayName"), ["tester", "neighbour"]);
    let document = document.text();
    let set = |document: String| bucket("PUT").query("acl", "").body(document);
    let own = fixture.bucket("bucket").await.owner.to_string();
    for (request, status, code) in [
        (grant(&format!("id={}", "3".repeat(64))), 400, "InvalidArgument"),
        (grant("id=neighbour"), 400, "InvalidArgument"),
        (grant("uri=everyone"), 400, "InvalidArgument"),
        (grant("neighbour"), 400, "InvalidArgument"),
        (grant("emailAddress=a@example.org"), 400, "UnresolvableGrantByEmailAddress"),
        (grant(&vec![format!("uri={ALL_USERS}"); 101].join(",")), 400, "MalformedACLError"),
        (set(document.replace("READ", "LOOK")), 400, "MalformedACLError"),
        (set(document.replace(&own, &NEIGHBOUR_ID.to_string())), 403, "AccessDenied"),
        (ownership("BucketOwnerEnforced"), 400, "InvalidBucketAclWithObjectOwnership"),
    ] {
        assert_eq!(fixture.outcome(&request).await, refused(status, code), "{:?}", request.headers);
    }
    assert_eq!(fixture.send(&get).await.text(), document);
    fixture.expect(&[(OWNER, canned(bucket("PUT"), "private"), 200), (NEIGHBOUR, bucket("GET"), 403)]).await;
    fixture.expect(&[(OWNER, set(document.clone()), 200), (NEIGHBOUR, bucket("GET"), 200), (NEIGHBOUR, get.clone(), 403)]).await;
    assert_eq!(fixture.send(&get).await.text(), document);
}

#[tokio::test]
async fn ownership_mode_decides_who_owns_an_object() {
    let fixture = with_acls().await;
    fixture.set_policy(&[allow("s3:PutObject", "/*")]).await;
    for (mode, names) in [
        ("ObjectWriter", ["tester", "neighbour", "neighbour"]),
        ("BucketOwnerPreferred", ["tester", "tester", "neighbour"]),
        ("BucketOwnerEnforced", ["tester"; 3]),
    ] {
        fixture.set_ownership(mode).await;
        fixture
            .expect(&[
                (ANONYMOUS, object("PUT", "anonymous"), 200),
                (NEIGHBOUR, put("given", "bucket-owner-full-control"), 200),
                (NEIGHBOUR, object("PUT", "kept"), 200),
                (OWNER, object("GET", "given"), 200),
                (OWNER, object("GET", "kept"), if names[2] == "tester" { 200 } else { 403 }),
                (READER, object("GET", "kept"), 200),
            ])
            .await;
        let with_owner = bucket("GET").query("list-type", "2").query("fetch-owner", "true");
        for listing in [bucket("GET"), with_owner, bucket("GET").query("versions", "")] {
            assert_eq!(fixture.send(&listing).await.elements("DisplayName"), names, "{mode} {:?}", listing.query);
        }
    }
}

#[tokio::test]
async fn a_grant_to_the_bucket_owner_needs_only_put_object() {
    let fixture = with_acls().await;
    let owner = format!("id={}", fixture.bucket("bucket").await.owner);
    fixture.set_policy(&[allow("s3:PutObject", "/*")]).await;
    let given = object("PUT", "k").header("x-amz-grant-full-control", &owner);
    fixture
        .expect(&[
            (NEIGHBOUR, given.clone().header("x-amz-grant-read", format!("uri=\"{ALL_USERS}\"")), 403),
            (NEIGHBOUR, given, 200),
            (OWNER, object("GET", "k"), 200),
        ])
        .await;
}

#[tokio::test]
async fn blocks_and_disabled_acls_override_public_acls() {
    let fixture = with_acls().await;
    let read = |status| [(ANONYMOUS, object("GET", "k"), status)];
    fixture.expect(&[(ROOT, put("k", "public-read"), 200)]).await;
    fixture.set_block(PublicAccessBlock { block_public_acls: true, ..PublicAccessBlock::NONE }).await;
    for request in
        [put("new", "public-read"), canned(object("PUT", "k"), "authenticated-read"), canned(bucket("PUT"), "public-read")]
    {
        let refusal = fixture.send(&request).await;
        assert!(refusal.status == 403 && refusal.text().contains("BlockPublicAcls"), "{}", refusal.text());
    }
    fixture.expect(&read(200)).await;
    fixture.set_block(PublicAccessBlock { ignore_public_acls: true, ..PublicAccessBlock::NONE }).await;
    fixture.expect(&read(403)).await;
    fixture.set_block(PublicAccessBlock::NONE).await;
    for disable in [ownership("BucketOwnerEnforced"), bucket("DELETE").query("ownershipControls", "")] {
        assert!(fixture.send(&disable).await.status < 300);
        fixture.expect(&read(403)).await;
        assert_eq!(fixture.send(&object("GET", "k").query("acl", "")).await.elements("Permission"), ["FULL_CONTROL"]);
        fixture.set_ownership("ObjectWriter").await;
        fixture.expect(&read(200)).await;
    }
    // An ACL that was set to private while ACLs were disabled stays private.
    fixture.set_ownership("BucketOwnerEnforced").await;
    fixture.expect(&[(ROOT, canned(object("PUT", "k"), "private"), 200)]).await;
    fixture.set_ownership("ObjectWriter").await;
    fixture.expect(&read(403)).await;
}

#[tokio::test]
async fn create_bucket_sets_the_acl() {
    let fixture = with_acls().await;
    let create = || S3Request::new("PUT", "/open").header("x-amz-acl", "public-read");
    fixture
        .expect(&[
            (OWNER, create().header("x-amz-object-ownership", "BucketOwnerEnforced"), 400),
            (OWNER, create(), 200),
            (ANONYMOUS, S3Request::new("GET", "/open"), 200),
            (ANONYMOUS, S3Request::new("GET", "/open/missing"), 404),
            (ANONYMOUS, S3Request::new("PUT", "/open/k"), 403),
            (OWNER, S3Request::new("PUT", "/open"), 409),
        ])
        .await;
}

#[tokio::test]
async fn acl_change_does_not_reach_a_version_that_replaced_the_authorized_one() {
    let fixture = with_acls().await;
    fixture.set_policy(&[allow("s3:PutObject", "/*")]).await;
    fixture.expect(&[(NEIGHBOUR, object("PUT", "k"), 200)]).await;
    let document = format!(
        "<AccessControlPolicy><Owner/><AccessControlList><Grant><Grantee><URI>{ALL_USERS}</URI></Grantee>\
         <Permission>READ</Permission></Grant></AccessControlList></AccessControlPolicy>"
    );
    let request = object("PUT", "k").query("acl", "").header("expect", "100-continue").body(document.clone());
    let bytes = fixture.client_of(NEIGHBOUR).signed(&request);
    let (head, body) = bytes.split_at(bytes.len() - document.len());
    let mut stream = BufReader::new(TcpStream::connect(fixture.client.address).await.unwrap());
    stream.write_all(head).await.unwrap();
    // The gateway asks for the body once the request is allowed for the neighbour's own version.
    assert_eq!(read_head(&mut stream).await.unwrap().status, 100);
    fixture.put("k", "secret").await;
    stream.write_all(body).await.unwrap();
    assert_eq!(read_head(&mut stream).await.unwrap().status, 403);
    fixture.expect(&[(ANONYMOUS, object("GET", "k"), 403)]).await;
}

#[tokio::test]
async fn block_of_the_tenant_or_the_service_applies_to_acls() {
    for tenant in [None, Some(TenantId::DEFAULT)] {
        let fixture = with_acls().await;
        fixture.expect(&[(ROOT, put("k", "public-read"), 200), (ANONYMOUS, object("GET", "k"), 200)]).await;
        let record = PublicBlockRecord { block: PublicAccessBlock::ALL };
        fixture.store.put_setting(Author::TEST, &PublicBlockRecord::name(tenant), &record, SettingCondition::None).await.unwrap();
        fixture
            .expect(&[
                (ANONYMOUS, object("GET", "k"), 403),
                (ROOT, put("new", "public-read"), 403),
                (ROOT, S3Request::new("PUT", "/open").header("x-amz-acl", "public-read"), 400),
                (OWNER, object("GET", "k"), 200),
            ])
            .await;
    }
}
