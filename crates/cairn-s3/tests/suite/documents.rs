//! What all XML request bodies have in common: the names of the root, and the rejection of anything that the schema lacks.

use cairn_testkit::s3_client::{Checksum, S3Request};

use crate::common::{Fixture, bucket, object, refused};

const RULE: &str = "<Rule><ID>old</ID><Status>Enabled</Status><Filter/><Expiration><Days>30</Days></Expiration></Rule>";

fn with(request: S3Request, root: &str, inside: &str) -> S3Request {
    request.body(format!("<{root} xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">{inside}</{root}>"))
}

fn configuration(method: &str, subresource: &str) -> S3Request {
    bucket(method).query(subresource, "")
}

#[tokio::test]
async fn the_root_may_have_its_name_from_the_api_model() {
    let fixture = Fixture::start().await;
    let lifecycle = |root| with(configuration("PUT", "lifecycle"), root, RULE);
    assert_eq!(fixture.outcome(&lifecycle("OwnershipControls")).await, refused(400, "MalformedXML"));
    assert_eq!(fixture.send(&lifecycle("BucketLifecycleConfiguration")).await.status, 200);
    assert_eq!(fixture.send(&configuration("GET", "lifecycle")).await.elements("ID"), ["old"]);

    for root in ["CompletedMultipartUpload", "MultipartUpload"] {
        let id = fixture.send(&object("POST", root).query("uploads", "")).await.element("UploadId").unwrap();
        let part = fixture.send(&object("PUT", root).query("uploadId", &id).query("partNumber", "1").body("x")).await;
        let list = format!("<Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part>", part.header("etag").unwrap());
        fixture.send(&with(object("POST", root).query("uploadId", &id), root, &list)).await;
        assert_eq!(fixture.send(&object("GET", root)).await.text(), "x");
    }

    let hold = b"<ObjectLockLegalHold><Status>ON</Status></ObjectLockLegalHold>";
    assert_eq!(cairn_s3::operation::parse_legal_hold(hold).ok(), Some(true));
    let retention = b"<ObjectLockRetention><Mode>GOVERNANCE</Mode><RetainUntilDate>2090-01-01T00:00:00Z</RetainUntilDate>\
                      </ObjectLockRetention>";
    assert!(cairn_s3::operation::parse_retention(retention).unwrap().is_some());
}

#[tokio::test]
async fn an_element_that_would_be_dropped_is_rejected() {
    let fixture = Fixture::start().await;
    let cors = "<CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedMethod>GET</AllowedMethod><ExposeHeaders>ETag</ExposeHeaders>\
                </CORSRule>";
    let encryption = "<Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>aws:kms</SSEAlgorithm><KMSMasterKeyId>a\
                      </KMSMasterKeyId></ApplyServerSideEncryptionByDefault></Rule>";
    let filter = |filter: &str| RULE.replace("<Filter/>", filter);
    for (subresource, root, inside, expected) in [
        ("cors", "CORSConfiguration", cors, "Did you mean ExposeHeader?"),
        ("encryption", "ServerSideEncryptionConfiguration", encryption, "Did you mean KMSMasterKeyID?"),
        ("publicAccessBlock", "PublicAccessBlockConfiguration", "<BlockPublicACLs>true</BlockPublicACLs>", "BlockPublicAcls?"),
        ("tagging", "Tagging", "<Tag><Key>a</Key><Value>b</Value></Tag>", "It belongs in TagSet."),
        ("versioning", "VersioningConfiguration", "<Status>Enabled</Status><Status>Suspended</Status>", "Status twice"),
        ("lifecycle", "LifecycleConfiguration", &filter("<Filter Prefix='a/'/>"), "Rule[1].Filter has the attribute"),
        ("lifecycle", "LifecycleConfiguration", &filter("<Filter>a/<Prefix/></Filter>"), "not text"),
    ] {
        let before = fixture.send(&configuration("GET", subresource)).await;
        let response = fixture.send(&with(configuration("PUT", subresource), root, inside)).await;
        assert_eq!((response.status, response.code()), refused(400, "MalformedXML"), "{inside}");
        assert!(response.text().contains(expected), "{}", response.text());
        let after = fixture.send(&configuration("GET", subresource)).await;
        assert!(after.status == before.status && (after.status == 404 || after.text() == before.text()), "{inside}");
    }

    fixture.put("k", "x").await;
    let list = "<Delete><Object><Key>k</Key><VersionID>1</VersionID></Object></Delete>";
    let delete =
        configuration("POST", "delete").body(list).header("x-amz-checksum-crc32", Checksum::Crc32.value(list.as_bytes()));
    assert_eq!(fixture.outcome(&delete).await, refused(400, "MalformedXML"));
    assert_eq!(fixture.send(&object("GET", "k")).await.status, 200);
}

/// MinIO's SDK for Java has sent this spelling.
#[tokio::test]
async fn mfa_delete_may_be_in_capitals() {
    let fixture = Fixture::start().await;
    for (value, status) in [("Enabled", 501), ("Disabled", 200)] {
        let inside = format!("<Status>Enabled</Status><MFADelete>{value}</MFADelete>");
        let request = with(configuration("PUT", "versioning"), "VersioningConfiguration", &inside);
        assert_eq!(fixture.send(&request).await.status, status, "{value}");
    }
}
