//! What a read-only key, an anonymous client and other accounts and tenants may do. This file compiles only if it covers every
//! operation.

use crate::access::{ANONYMOUS, NEIGHBOUR};
use crate::common::{Fixture, refused};
use crate::control::{tag, tags};
use cairn_catalog::state::tables::ACCESS_KEYS;
use cairn_catalog::{AccessKeyName, ImportRows, ImportedRow};
use cairn_s3::observe::OperationLabel;
use cairn_store::api::{Access, Grant, GrantScope};
use cairn_testkit::s3_client::{Checksum, S3Request};
use cairn_types::TenantId;
use cairn_types::codec::Record as _;
use cairn_types::records::AccessKeyRecord;

/// Whether an operation reads or writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum AccessKind {
    Read,
    Write,
}

const ENABLED: &str = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
const CORS: &str = "<CORSConfiguration><CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedMethod>GET</AllowedMethod></CORSRule></CORSConfiguration>";
const BLOCK: &str = "<PublicAccessBlockConfiguration><BlockPublicAcls>true</BlockPublicAcls></PublicAccessBlockConfiguration>";
const CONTROLS: &str = "<OwnershipControls><Rule><ObjectOwnership>ObjectWriter</ObjectOwnership></Rule></OwnershipControls>";
const TAGS: &str = "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>";
const WEBSITE: &str = "<WebsiteConfiguration><IndexDocument><Suffix>i</Suffix></IndexDocument></WebsiteConfiguration>";
const LOCK: &str = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>";
const RETENTION: &str = "<Retention><Mode>GOVERNANCE</Mode><RetainUntilDate>2099-01-01T00:00:00Z</RetainUntilDate></Retention>";
const ENCRYPTION: &str = "<ServerSideEncryptionConfiguration><Rule><BlockedEncryptionTypes><EncryptionType>SSE-C</EncryptionType>\
    </BlockedEncryptionTypes></Rule></ServerSideEncryptionConfiguration>";
const HOLD: &str = "<LegalHold><Status>ON</Status></LegalHold>";
const POLICY: &str =
    r#"{"Statement": {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::locked/none"}}"#;
const DELETE: &str = "<Delete><Object><Key>k</Key></Object></Delete>";

/// Returns a request for the operation that succeeds with sufficient permissions, or `None` if this test does not cover it.
fn request_of(operation: OperationLabel, upload: &str) -> Option<(AccessKind, S3Request)> {
    use AccessKind::{Read, Write};
    use OperationLabel as O;
    let to_bucket = |method: &str, subresource: &str| {
        let request = S3Request::new(method, "/locked");
        if subresource.is_empty() { request } else { request.query(subresource, "") }
    };
    let to_object = |method: &str, subresource: &str| {
        let request = S3Request::new(method, "/locked/k");
        if subresource.is_empty() { request } else { request.query(subresource, "") }
    };
    let part = |method: &str| to_object(method, "").query("uploadId", upload);
    let copy = |request: S3Request| request.header("x-amz-copy-source", "locked/k");
    Some(match operation {
        O::ListBuckets => (Read, S3Request::new("GET", "/")),
        O::CreateBucket => (Write, S3Request::new("PUT", "/another")),
        O::HeadBucket => (Read, to_bucket("HEAD", "")),
        O::DeleteBucket => (Write, to_bucket("DELETE", "")),
        O::GetBucketEncryption => (Read, to_bucket("GET", "encryption")),
        O::PutBucketEncryption => (Write, to_bucket("PUT", "encryption").body(ENCRYPTION)),
        O::DeleteBucketEncryption => (Write, to_bucket("DELETE", "encryption")),
        O::GetBucketCors => (Read, to_bucket("GET", "cors")),
        O::PutBucketCors => (Write, to_bucket("PUT", "cors").body(CORS)),
        O::DeleteBucketCors => (Write, to_bucket("DELETE", "cors")),
        O::GetBucketLifecycleConfiguration => (Read, to_bucket("GET", "lifecycle")),
        O::PutBucketLifecycleConfiguration => (Write, to_bucket("PUT", "lifecycle").body("<LifecycleConfiguration/>")),
        O::DeleteBucketLifecycle => (Write, to_bucket("DELETE", "lifecycle")),
        O::GetBucketWebsite => (Read, to_bucket("GET", "website")),
        O::PutBucketWebsite => (Write, to_bucket("PUT", "website").body(WEBSITE)),
        O::DeleteBucketWebsite => (Write, to_bucket("DELETE", "website")),
        O::GetPublicAccessBlock => (Read, to_bucket("GET", "publicAccessBlock")),
        O::PutPublicAccessBlock => (Write, to_bucket("PUT", "publicAccessBlock").body(BLOCK)),
        O::DeletePublicAccessBlock => (Write, to_bucket("DELETE", "publicAccessBlock")),
        O::GetBucketOwnershipControls => (Read, to_bucket("GET", "ownershipControls")),
        O::PutBucketOwnershipControls => (Write, to_bucket("PUT", "ownershipControls").body(CONTROLS)),
        O::DeleteBucketOwnershipControls => (Write, to_bucket("DELETE", "ownershipControls")),
        O::GetBucketPolicy => (Read, to_bucket("GET", "policy")),
        O::PutBucketPolicy => (Write, to_bucket("PUT", "policy").body(POLICY)),
        O::DeleteBucketPolicy => (Write, to_bucket("DELETE", "policy")),
        O::GetBucketPolicyStatus => (Read, to_bucket("GET", "policyStatus")),
        O::GetBucketAcl => (Read, to_bucket("GET", "acl")),
        O::PutBucketAcl => (Write, to_bucket("PUT", "acl").header("x-amz-acl", "public-read")),
        O::GetObjectAcl => (Read, to_object("GET", "acl")),
        O::PutObjectAcl => (Write, to_object("PUT", "acl").header("x-amz-acl", "public-read")),
        O::GetObjectLockConfiguration => (Read, to_bucket("GET", "object-lock")),
        O::PutObjectLockConfiguration => (Write, to_bucket("PUT", "object-lock").body(LOCK)),
        O::GetBucketTagging => (Read, to_bucket("GET", "tagging")),
        O::PutBucketTagging => (Write, to_bucket("PUT", "tagging").body(TAGS)),
        O::DeleteBucketTagging => (Write, to_bucket("DELETE", "tagging")),
        O::ListTagsForResource => (Read, tags("GET", "locked")),
        O::TagResource => (Write, tag("locked", &[("a", "b")])),
        O::UntagResource => (Write, tags("DELETE", "locked").query("tagKeys", "a")),
        O::GetBucketLocation => (Read, to_bucket("GET", "location")),
        O::GetBucketVersioning => (Read, to_bucket("GET", "versioning")),
        O::PutBucketVersioning => (Write, to_bucket("PUT", "versioning").body(ENABLED)),
        O::ListObjects => (Read, to_bucket("GET", "")),
        O::ListObjectsV2 => (Read, to_bucket("GET", "").query("list-type", "2")),
        O::ListObjectVersions => (Read, to_bucket("GET", "versions")),
        O::ListMultipartUploads => (Read, to_bucket("GET", "uploads")),
        O::DeleteObjects => {
            let checksum = Checksum::Crc32.value(DELETE.as_bytes());
            (Write, to_bucket("POST", "delete").header("x-amz-checksum-crc32", checksum).body(DELETE))
        }
        O::GetObject => (Read, to_object("GET", "")),
        O::HeadObject => (Read, to_object("HEAD", "")),
        O::PutObject => (Write, to_object("PUT", "").body("x")),
        O::CopyObject => (Write, copy(S3Request::new("PUT", "/locked/copy"))),
        O::DeleteObject => (Write, to_object("DELETE", "")),
        O::GetObjectAttributes => (Read, to_object("GET", "attributes").header("x-amz-object-attributes", "ETag")),
        O::ListObjectAnnotations => (Read, to_object("GET", "annotation")),
        O::GetObjectTagging => (Read, to_object("GET", "tagging")),
        O::PutObjectTagging => (Write, to_object("PUT", "tagging").body(TAGS)),
        O::DeleteObjectTagging => (Write, to_object("DELETE", "tagging")),
        O::GetObjectRetention => (Read, to_object("GET", "retention")),
        O::PutObjectRetention => (Write, to_object("PUT", "retention").body(RETENTION)),
        O::RestoreObject => (Read, S3Request::new("POST", "/locked/archived").query("restore", "")),
        O::GetObjectLegalHold => (Read, to_object("GET", "legal-hold")),
        O::PutObjectLegalHold => (Write, to_object("PUT", "legal-hold").body(HOLD)),
        O::CreateMultipartUpload => (Write, to_object("POST", "uploads")),
        O::UploadPart => (Write, part("PUT").query("partNumber", "1").body("x")),
        O::UploadPartCopy => (Write, copy(part("PUT").query("partNumber", "1"))),
        O::CompleteMultipartUpload => (Write, part("POST").body("<CompleteMultipartUpload/>")),
        O::AbortMultipartUpload => (Write, part("DELETE")),
        O::ListParts => (Read, part("GET")),
        O::GetBucketNotificationConfiguration => (Read, to_bucket("GET", "notification")),
        O::PutBucketNotificationConfiguration => (Write, to_bucket("PUT", "notification").body("<NotificationConfiguration/>")),
        O::GetBucketReplication => (Read, to_bucket("GET", "replication")),
        O::PutBucketReplication => (Write, to_bucket("PUT", "replication").body("<ReplicationConfiguration/>")),
        O::DeleteBucketReplication => (Write, to_bucket("DELETE", "replication")),
        O::GetBucketLogging => (Read, to_bucket("GET", "logging")),
        O::PutBucketLogging => (Write, to_bucket("PUT", "logging").body("<BucketLoggingStatus/>")),
        O::Unconfigured => (Write, to_bucket("PUT", "abac").body("<AbacStatus><Status>Disabled</Status></AbacStatus>")),
        // `forms` tests POST Object with a read-only key. The other labels are not operations.
        O::PostObject | O::NotImplemented | O::RateLimited | O::Sts | O::Iam | O::Preflight | O::Website | O::Unknown => {
            return None;
        }
    })
}

#[tokio::test]
async fn read_only_key_cannot_write() {
    let fixture = Fixture::start().await;
    let make = S3Request::new("PUT", "/locked").header("x-amz-bucket-object-lock-enabled", "true");
    assert_eq!(fixture.send(&make).await.status, 200);
    assert_eq!(fixture.send(&S3Request::new("PUT", "/locked/k").body("kept")).await.status, 200);
    let archived = S3Request::new("PUT", "/locked/archived").header("x-amz-storage-class", "GLACIER");
    assert_eq!(fixture.send(&archived).await.status, 200);
    let begun = fixture.send(&S3Request::new("POST", "/locked/k").query("uploads", "")).await;
    let upload = begun.element("UploadId").expect("an upload");
    let own = fixture.bucket("locked").await;
    fixture.add_key("READER", vec![Grant { scope: GrantScope::Bucket(own.id), access: Access::Read }]).await;
    let reader = fixture.client_of("READER");
    let state = async || {
        let mut all = Vec::new();
        for subresource in ["versions", "uploads"] {
            all.push(fixture.send(&S3Request::new("GET", "/locked").query(subresource, "")).await.text());
        }
        all.push(fixture.send(&S3Request::new("GET", "/locked/k").query("uploadId", &upload)).await.text());
        all
    };
    let before = state().await;
    for operation in OperationLabel::ALL {
        let Some((kind, request)) = request_of(operation, &upload) else { continue };
        let response = reader.send(&request).await.unwrap();
        match kind {
            AccessKind::Read => assert_ne!(response.status, 403, "{operation:?}: {}", response.text()),
            // `DeleteObjects` reports an error for each entry.
            AccessKind::Write if operation == OperationLabel::DeleteObjects => {
                let code = response.element("Code").unwrap_or_default();
                assert_eq!(code, "AccessDenied", "{operation:?}: {}", response.text());
            }
            AccessKind::Write => assert_eq!((response.status, response.code()), refused(403, "AccessDenied"), "{operation:?}"),
        }
    }
    assert_eq!(state().await, before);
    assert_eq!(fixture.bucket("locked").await, own);
    // The same requests succeed with full access, so only the permission was missing.
    for operation in OperationLabel::ALL.into_iter().filter(|operation| *operation != OperationLabel::DeleteBucket) {
        let Some((_, request)) = request_of(operation, &upload) else { continue };
        assert_ne!(fixture.send(&request).await.status, 403, "{operation:?}");
    }
}

/// Moves unused keys to another tenant without their account. No command allows that, so it rewrites their rows.
async fn forge_tenant(fixture: &Fixture, ids: [&'static str; 2], tenant: TenantId) {
    for id in ids {
        #[allow(clippy::disallowed_methods, reason = "the test needs a row that the store would not write")]
        let key = fixture.catalog.access_key(AccessKeyName { access_key_id: id.to_owned() }).await.unwrap().unwrap();
        let value = Some(AccessKeyRecord { tenant, ..key.record }.encode());
        let rows = vec![ImportedRow::Plain { table: ACCESS_KEYS, key: id.into(), value }];
        fixture.catalog.import_rows(ImportRows { session: fixture.store.status().session.unwrap(), rows }).await.unwrap();
    }
}

/// A1. With ACLs enabled, the decision about an object is made in its handler, so this also finds a handler that omits it.
#[tokio::test]
async fn every_operation_is_denied_to_strangers_by_default() {
    for ownership in ["BucketOwnerEnforced", "ObjectWriter"] {
        let fixture = Fixture::with_clients().await;
        let make = S3Request::new("PUT", "/locked").header("x-amz-bucket-object-lock-enabled", "true");
        assert_eq!(fixture.send(&make.header("x-amz-object-ownership", ownership)).await.status, 200);
        assert_eq!(fixture.send(&S3Request::new("PUT", "/locked/k").body("kept")).await.status, 200);
        let archived = S3Request::new("PUT", "/locked/archived").header("x-amz-storage-class", "GLACIER");
        assert_eq!(fixture.send(&archived).await.status, 200);
        let upload = fixture.send(&S3Request::new("POST", "/locked/k").query("uploads", "")).await.element("UploadId").unwrap();
        // The other tenant's keys claim the owner's account, and a grant on the bucket.
        let own = fixture.bucket("locked").await;
        let grants = [GrantScope::Tenant, GrantScope::Bucket(own.id)].map(|scope| Grant { scope, access: Access::Administer });
        fixture.add_key("FOREIGN_ADMIN", grants.to_vec()).await;
        fixture.add_account_key("FOREIGN_ACCOUNT", own.owner).await;
        forge_tenant(&fixture, ["FOREIGN_ADMIN", "FOREIGN_ACCOUNT"], fixture.add_tenant().await.0).await;
        let state = async || {
            let mut all = Vec::new();
            for operation in OperationLabel::ALL {
                if let Some((AccessKind::Read, request)) = request_of(operation, &upload) {
                    let response = fixture.send(&request).await;
                    all.push((response.status, (response.status == 200).then(|| response.text())));
                }
            }
            all
        };
        let before = state().await;
        let form = crate::forms::Form::new(&[("key", "k")]).body();
        let form = S3Request::new("POST", "/locked").header("content-type", "multipart/form-data; boundary=bOuNdArY").body(form);
        fixture.expect(&[(ANONYMOUS, form, 403)]).await;
        for operation in OperationLabel::ALL {
            let request = match operation {
                OperationLabel::NotImplemented => Some(S3Request::new("POST", "/locked/k").query("select", "")),
                _ => request_of(operation, &upload).map(|(_, request)| request),
            };
            let Some(request) = request else { continue };
            fixture.expect(&[(ANONYMOUS, request.clone(), 403)]).await;
            if matches!(operation, OperationLabel::ListBuckets | OperationLabel::CreateBucket) {
                // Every tenant and account may do these for itself.
                continue;
            }
            let response = fixture.send_as(NEIGHBOUR, &request).await;
            let is_denied = response.status == 403 || response.element("Code").as_deref() == Some("AccessDenied");
            assert!(is_denied, "{ownership} {operation:?}: {}", response.text());
            let by_alias = S3Request { path: request.path.replacen("locked", &own.alias(), 1), ..request.clone() };
            fixture.expect(&["FOREIGN_ADMIN", "FOREIGN_ACCOUNT", ANONYMOUS].map(|client| (client, by_alias.clone(), 403))).await;
            // The name resolves in the key's own tenant, where no such bucket exists.
            fixture.expect(&[("FOREIGN_ADMIN", request.clone(), 404), ("FOREIGN_ACCOUNT", request, 404)]).await;
        }
        assert_eq!(state().await, before, "{ownership}");
        assert_eq!(fixture.bucket("locked").await, own);
    }
}
