//! AWS's default responses for bucket configurations that Cairn does not store.

use crate::common::{Fixture, bucket, object, refused};
use cairn_store::api::{Access, Grant, GrantScope};
use cairn_testkit::s3_client::S3Request;

fn of(request: S3Request, subresource: &str) -> S3Request {
    request.query(subresource, "")
}

#[tokio::test]
async fn reads_return_aws_defaults() {
    let fixture = Fixture::start().await;
    fixture.put("k", "x").await;
    for (subresource, status, code) in [
        ("abac", 200, ""),
        ("accelerate", 200, ""),
        ("acl", 200, ""),
        ("analytics", 200, ""),
        ("cors", 404, "NoSuchCORSConfiguration"),
        ("encryption", 404, "ServerSideEncryptionConfigurationNotFoundError"),
        ("intelligent-tiering", 200, ""),
        ("inventory", 200, ""),
        ("lifecycle", 404, "NoSuchLifecycleConfiguration"),
        ("location", 200, ""),
        ("logging", 200, ""),
        ("metadataConfiguration", 404, "MetadataConfigurationNotFound"),
        ("metadataTable", 404, "MetadataConfigurationNotFound"),
        ("metrics", 200, ""),
        ("notification", 200, ""),
        ("object-lock", 404, "ObjectLockConfigurationNotFoundError"),
        ("ownershipControls", 200, ""),
        ("policy", 404, "NoSuchBucketPolicy"),
        ("policyStatus", 404, "NoSuchBucketPolicy"),
        ("publicAccessBlock", 200, ""),
        ("replication", 404, "ReplicationConfigurationNotFoundError"),
        ("requestPayment", 200, ""),
        ("tagging", 404, "NoSuchTagSet"),
        ("versioning", 200, ""),
        ("website", 404, "NoSuchWebsiteConfiguration"),
    ] {
        assert_eq!(fixture.outcome(&of(bucket("GET"), subresource)).await, refused(status, code), "{subresource}");
    }
    for subresource in ["analytics", "intelligent-tiering", "inventory", "metrics"] {
        let list = fixture.send(&of(bucket("GET"), subresource)).await;
        assert_eq!((list.element("IsTruncated").as_deref(), list.element("Id")), (Some("false"), None), "{subresource}");
        let by_id = of(bucket("GET"), subresource).query("id", "report");
        assert_eq!(fixture.outcome(&by_id).await, refused(404, "NoSuchConfiguration"), "{subresource}");
        let removed = of(bucket("DELETE"), subresource).query("id", "report");
        assert_eq!(fixture.outcome(&removed).await, refused(404, "NoSuchConfiguration"), "{subresource}");
    }
    assert_eq!(fixture.send(&of(bucket("GET"), "abac")).await.element("Status").as_deref(), Some("Disabled"));
    // An empty configuration has no child elements.
    for (subresource, root) in [
        ("accelerate", "AccelerateConfiguration"),
        ("logging", "BucketLoggingStatus"),
        ("notification", "NotificationConfiguration"),
        ("versioning", "VersioningConfiguration"),
    ] {
        let response = fixture.send(&of(bucket("GET"), subresource)).await;
        assert!(response.text().ends_with(&format!("\"></{root}>")), "{subresource}: {}", response.text());
    }
    for (subresource, status, code) in
        [("acl", 200, ""), ("tagging", 200, ""), ("retention", 400, "InvalidRequest"), ("legal-hold", 400, "InvalidRequest")]
    {
        assert_eq!(fixture.outcome(&of(object("GET", "k"), subresource)).await, refused(status, code), "{subresource}");
        assert_eq!(fixture.outcome(&of(object("GET", "none"), subresource)).await, refused(404, "NoSuchKey"), "{subresource}");
    }
    let acl = fixture.send(&of(bucket("GET"), "acl")).await;
    assert_eq!((acl.elements("Permission").as_slice(), acl.elements("ID").len()), (&["FULL_CONTROL".to_owned()][..], 2));
}

#[tokio::test]
async fn only_default_configurations_may_be_set() {
    let fixture = Fixture::start().await;
    let payer = |value: &str| format!("<RequestPaymentConfiguration><Payer>{value}</Payer></RequestPaymentConfiguration>");
    let acl = |value: &str| of(bucket("PUT"), "acl").header("x-amz-acl", value);
    let abac = |value: &str| of(bucket("PUT"), "abac").body(format!("<AbacStatus><Status>{value}</Status></AbacStatus>"));
    let notify = |inside: &str| {
        let document = format!("<NotificationConfiguration>{inside}</NotificationConfiguration>");
        of(bucket("PUT"), "notification").body(document)
    };
    let log = |inside: &str| of(bucket("PUT"), "logging").body(format!("<BucketLoggingStatus>{inside}</BucketLoggingStatus>"));
    let payment = |document: String| of(bucket("PUT"), "requestPayment").body(document);
    let policy = |id: &str, permission: &str| {
        format!(
            "<AccessControlPolicy><Owner><ID>{id}</ID></Owner><AccessControlList><Grant><Grantee><ID>{id}</ID></Grantee>\
             <Permission>{permission}</Permission></Grant></AccessControlList></AccessControlPolicy>"
        )
    };
    let own_id = fixture.bucket("bucket").await.owner.to_string();
    let grant = |id: &str, permission: &str| of(bucket("PUT"), "acl").body(policy(id, permission));
    let own = fixture.bucket("bucket").await.id;
    fixture.add_key("WRITER", vec![Grant { scope: GrantScope::Bucket(own), access: Access::Write }]).await;
    for request in [
        acl("private"),
        acl("bucket-owner-full-control"),
        grant(&own_id, "FULL_CONTROL"),
        payment(payer("BucketOwner")),
        abac("Disabled"),
        notify(""),
        log(""),
    ] {
        assert_eq!(fixture.send(&request).await.status, 200, "{:?}", request.query);
        // Setting the default still requires permission to configure the bucket.
        let response = fixture.client_of("WRITER").send(&request).await.unwrap();
        assert_eq!((response.status, response.code()), refused(403, "AccessDenied"), "{:?}", request.query);
    }
    for (request, status, code) in [
        (acl("public-read"), 400, "AccessControlListNotSupported"),
        (acl("none"), 400, "InvalidArgument"),
        (acl("private").body("<AccessControlPolicy/>"), 400, "UnexpectedContent"),
        (of(bucket("PUT"), "acl").body("<AccessControlPolicy/>"), 400, "MalformedACLError"),
        (of(bucket("PUT"), "acl"), 400, "MissingSecurityHeader"),
        (acl("private").header("x-amz-grant-read", "id=1"), 400, "InvalidRequest"),
        (of(bucket("PUT"), "acl").header("x-amz-grant-read", "id=1"), 400, "AccessControlListNotSupported"),
        (grant(&own_id, "READ"), 400, "AccessControlListNotSupported"),
        (grant(&"0".repeat(64), "FULL_CONTROL"), 400, "AccessControlListNotSupported"),
        (S3Request::new("PUT", "/open").header("x-amz-acl", "public-read"), 400, "InvalidBucketAclWithObjectOwnership"),
        (object("PUT", "k").header("x-amz-acl", "public-read"), 400, "AccessControlListNotSupported"),
        (object("PUT", "k").header("x-amz-storage-class", "EXPRESS_ONEZONE"), 501, "NotImplemented"),
        (object("PUT", "k").header("x-amz-storage-class", "COLD"), 400, "InvalidStorageClass"),
        (S3Request::new("PUT", "/open").header("x-amz-object-ownership", "Anybody"), 400, "InvalidArgument"),
        (abac("Enabled"), 501, "NotImplemented"),
        (abac("Sometimes"), 400, "MalformedXML"),
        (payment(payer("Nobody")), 400, "MalformedXML"),
        (notify("<TopicConfiguration/>"), 400, "InvalidArgument"),
        (notify("<EventBridgeConfiguration/>"), 501, "NotImplemented"),
        (log("<LoggingEnabled/>"), 400, "MalformedXML"),
        (payment(payer("Requester")), 501, "NotImplemented"),
        (of(bucket("PUT"), "encryption").body("x"), 400, "MalformedXML"),
        (of(bucket("PUT"), "notification").body("x"), 400, "MalformedXML"),
    ] {
        assert_eq!(fixture.outcome(&request).await, refused(status, code), "{:?} {:?}", request.query, request.headers);
    }
}

#[tokio::test]
async fn object_acl_grants_only_the_owner() {
    let fixture = Fixture::start().await;
    for acl in ["private", "bucket-owner-full-control"] {
        assert_eq!(fixture.send(&object("PUT", "k").header("x-amz-acl", acl).body("x")).await.status, 200, "{acl}");
        assert_eq!(fixture.send(&of(object("PUT", "k"), "acl").header("x-amz-acl", acl)).await.status, 200, "{acl}");
    }
    let none = of(object("PUT", "none"), "acl").header("x-amz-acl", "private");
    assert_eq!(fixture.outcome(&none).await, refused(404, "NoSuchKey"));
}

#[tokio::test]
async fn a_feature_that_was_turned_off_reads_back_as_off() {
    let fixture = Fixture::start().await;
    let versioning = "<Status>Enabled</Status><MfaDelete>Disabled</MfaDelete><ExcludeFolders>false</ExcludeFolders>";
    for (subresource, root, inside, element, off) in [
        ("accelerate", "AccelerateConfiguration", "<Status>Suspended</Status>", "Status", "Suspended"),
        ("versioning", "VersioningConfiguration", versioning, "MfaDelete", "Disabled"),
    ] {
        let put = |inside: &str| of(bucket("PUT"), subresource).body(format!("<{root}>{inside}</{root}>"));
        let get = of(bucket("GET"), subresource);
        assert_eq!(fixture.outcome(&put(&inside.replace(off, "Enabled"))).await, refused(501, "NotImplemented"));
        assert_eq!(fixture.send(&get).await.element(element), None);
        assert_eq!(fixture.send(&put(inside)).await.status, 200);
        assert_eq!(fixture.send(&get).await.element(element).as_deref(), Some(off));
    }
    for subresource in ["metadataConfiguration", "metadataTable"] {
        assert_eq!(fixture.send(&of(bucket("DELETE"), subresource)).await.status, 204);
    }
    assert_eq!(fixture.send(&object("PUT", "k").header("x-amz-object-lock-event-hold", "OFF").body("x")).await.status, 200);
}

#[tokio::test]
async fn an_object_has_an_empty_list_of_annotations() {
    let fixture = Fixture::start().await;
    fixture.put("k", "x").await;
    let list = |key| of(object("GET", key), "annotation");
    assert_eq!(fixture.send(&list("k")).await.element("AnnotationCount").as_deref(), Some("0"));
    assert_eq!(fixture.outcome(&list("none")).await, refused(404, "NoSuchKey"));
    assert_eq!(fixture.outcome(&list("k").query("annotationName", "a")).await, refused(501, "NotImplemented"));
    fixture.add_key("NOBODY", Vec::new()).await;
    assert_eq!(fixture.client_of("NOBODY").send(&list("k")).await.unwrap().status, 403);
}
