use http::HeaderValue;

use super::*;
use crate::observe::OperationLabel as Label;

const PAGE: &str = include_str!("../../../../../docs/reference/s3-compatibility.md");

/// Extracts the operation names from a section of the page.
fn names(text: &str) -> Vec<&str> {
    let is_name = |word: &&str| {
        (word.len() > 8 || word.starts_with("Get"))
            && word.starts_with(|first: char| first.is_ascii_uppercase())
            && !word.contains(['_', ' '])
    };
    text.split('`').skip(1).step_by(2).filter(is_name).collect()
}

#[test]
fn compatibility_page_matches_the_operation_table() {
    let (done, refused) = PAGE.split_once("## Unsupported features").unwrap();
    let others = [
        Label::Unconfigured,
        Label::NotImplemented,
        Label::RateLimited,
        Label::Sts,
        Label::Iam,
        Label::Preflight,
        Label::Website,
        Label::Unknown,
    ];
    let mut all: Vec<_> = Label::ALL.into_iter().filter(|label| !others.contains(label)).map(Label::name).collect();
    let mut listed = names(done.split_once("## Supported operations").unwrap().1.split("\n## ").next().unwrap());
    all.sort_unstable();
    listed.sort_unstable();
    assert_eq!(listed, all);

    let documented = names(refused);
    let mut rejected = Vec::new();
    for stub in STUBS {
        if let Operation::NotImplemented(name, _) = stub.operation {
            assert!(documented.contains(&name), "the page does not list {name}");
            rejected.push(name);
        }
    }
    let errors = [
        "NotImplemented",
        "AccessControlListNotSupported",
        "InvalidBucketAclWithObjectOwnership",
        "InvalidToken",
        "InvalidRequest",
    ];
    // These succeed only with the default configuration.
    let in_part = ["PutBucketAbac", "PutBucketAccelerateConfiguration", "PutBucketRequestPayment"];
    for name in documented {
        assert!([&rejected[..], &errors, &in_part].concat().contains(&name), "the page says that {name} is rejected");
    }
}

#[test]
fn no_route_is_shadowed_by_another() {
    for route in ROUTES.iter().chain(STUBS) {
        let parameters = route.conditions.iter().filter_map(|condition| match condition {
            Condition::Subresource(name) | Condition::Parameter(name) => Some((*name).to_owned()),
            Condition::ParameterIs(name, value) => Some(format!("{name}={value}")),
            Condition::Header(_) => None,
        });
        let target = format!("{}?{}", path_of(route.resource), parameters.collect::<Vec<_>>().join("&"));
        let is_copy = route.conditions.contains(&Condition::Header("x-amz-copy-source"));
        assert_eq!(find(route.method.as_str(), &target, is_copy), Ok(route.operation), "{route:?}");
    }
}

#[test]
fn labels_are_numbered_in_order_and_named_after_operations() {
    for (index, label) in Label::ALL.into_iter().enumerate() {
        assert_eq!(label as usize, index, "{}", label.name());
    }
    assert_eq!(Label::from(Operation::GetObject).name(), "GetObject");
    assert_eq!(Label::from(Operation::NotImplemented("RenameObject", &feature::RENAME)), Label::NotImplemented);
}

fn path_of(resource: Resource) -> &'static str {
    match resource {
        Resource::Service => "/",
        Resource::Bucket => "/b",
        Resource::Object => "/b/k",
        Resource::Tags => "tags",
    }
}

fn find(method: &str, path: &str, copy: bool) -> Result<Operation, &'static str> {
    let method = Method::from_bytes(method.as_bytes()).unwrap();
    let (path, query) = path.split_once('?').unwrap_or((path, ""));
    if path == path_of(Resource::Tags) {
        return route_tags(&method).map_err(|error| error.code().name);
    }
    let mut headers = HeaderMap::new();
    if copy {
        headers.insert("x-amz-copy-source", HeaderValue::from_static("a/b"));
    }
    let has_bucket = path.len() > 1;
    let has_key = path.matches('/').count() > 1;
    route(&method, has_bucket, has_key, &Query::parse(query).unwrap(), &headers).map_err(|error| error.code().name)
}

#[test]
fn every_operation_is_routed() {
    use Operation as O;
    for (method, path, operation) in [
        ("GET", "/", O::ListBuckets),
        ("PUT", "/b", O::CreateBucket),
        ("HEAD", "/b", O::HeadBucket),
        ("DELETE", "/b", O::DeleteBucket),
        ("GET", "/b?location", O::GetBucketLocation),
        ("GET", "/b?versioning=", O::GetBucketVersioning),
        ("PUT", "/b?versioning", O::PutBucketVersioning),
        ("GET", "/b", O::ListObjects),
        ("GET", "/b?list-type=1", O::ListObjects),
        ("GET", "/b?list-type=2&prefix=policy", O::ListObjectsV2),
        ("GET", "/b?versions&prefix=a", O::ListObjectVersions),
        ("GET", "/b?uploads", O::ListMultipartUploads),
        ("POST", "/b?delete", O::DeleteObjects),
        ("GET", "/b/k", O::GetObject),
        ("GET", "/b/k?unknown=1", O::GetObject),
        ("GET", "/b/k?cache-buster", O::GetObject),
        ("GET", "/b?events=s3:ObjectCreated:*&prefix=", O::NotImplemented("ListenNotification", &feature::OTHER_DESTINATIONS)),
        ("HEAD", "/b/k", O::HeadObject),
        ("PUT", "/b/k", O::PutObject),
        ("DELETE", "/b/k?versionId=null", O::DeleteObject),
        ("POST", "/b/k?uploads", O::CreateMultipartUpload),
        ("PUT", "/b/k?partNumber=1&uploadId=x", O::UploadPart),
        ("POST", "/b/k?uploadId=x", O::CompleteMultipartUpload),
        ("DELETE", "/b/k?uploadId=x", O::AbortMultipartUpload),
        ("GET", "/b/k?uploadId=x", O::ListParts),
        ("PUT", "/b?acl", O::PutBucketAcl),
        ("PUT", "/b/k?encryption", O::NotImplemented("UpdateObjectEncryption", &feature::OTHER_ENCRYPTION)),
        ("PUT", "/b?policy", O::PutBucketPolicy),
        ("GET", "/b?policy", O::GetBucketPolicy),
        ("GET", "/b?publicAccessBlock", O::GetPublicAccessBlock),
        ("PUT", "/b?publicAccessBlock", O::PutPublicAccessBlock),
        ("DELETE", "/b?publicAccessBlock", O::DeletePublicAccessBlock),
        ("GET", "/b?ownershipControls", O::GetBucketOwnershipControls),
        ("PUT", "/b?ownershipControls", O::PutBucketOwnershipControls),
        ("DELETE", "/b?ownershipControls", O::DeleteBucketOwnershipControls),
        ("PUT", "/b?cors", O::PutBucketCors),
        ("GET", "/b?cors", O::GetBucketCors),
        ("DELETE", "/b?cors", O::DeleteBucketCors),
        ("PUT", "/b?tagging", O::PutBucketTagging),
        ("GET", "/b?tagging", O::GetBucketTagging),
        ("DELETE", "/b?tagging", O::DeleteBucketTagging),
        ("GET", "/b/k?tagging", O::GetObjectTagging),
        ("PUT", "/b/k?tagging&versionId=null", O::PutObjectTagging),
        ("POST", "/b/k?select&select-type=2", O::NotImplemented("SelectObjectContent", &feature::SELECT)),
        ("POST", "/b", O::PostObject),
        ("GET", "/b/k?attributes", O::GetObjectAttributes),
        ("DELETE", "/b/k?tagging", O::DeleteObjectTagging),
    ] {
        assert_eq!(find(method, path, false), Ok(operation), "{method} {path}");
    }
    assert_eq!(find("PUT", "/b/k", true), Ok(Operation::CopyObject));
    assert_eq!(find("PUT", "/b/k?append", true), Ok(Operation::CopyObject));
    assert_eq!(find("PUT", "/b/k?partNumber=1&uploadId=x", true), Ok(Operation::UploadPartCopy));
}

#[test]
fn a_subresource_never_falls_through_to_the_object() {
    // A misrouted PUT of tags would overwrite the object, and a misrouted DELETE of a policy would delete the bucket.
    for route in ROUTES.iter().chain(STUBS) {
        let Some(name) = route.subresource() else { continue };
        for method in ["GET", "PUT", "POST", "DELETE", "HEAD"] {
            let found = find(method, &format!("{}?{name}", path_of(route.resource)), false).unwrap();
            let is_its_own = |own: &Route| own.operation == found && own.method == method && own.subresource() == Some(name);
            assert!(
                matches!(found, Operation::NotImplemented(..)) || routes_of(route.resource).any(is_its_own),
                "{method} ?{name}: {found:?}"
            );
        }
    }
}

/// Covers subresources that AWS may add later, or that exist only for buckets.
#[test]
fn unknown_subresource_never_writes_or_deletes() {
    for (method, path) in [
        ("PUT", "/b/k?checksum"),
        ("PUT", "/b/k?website="),
        ("DELETE", "/b/k?website"),
        ("POST", "/b?new-thing"),
        ("DELETE", "/b?ownership"),
        // These exist, but for other methods.
        ("DELETE", "/b?versioning"),
        ("DELETE", "/b/k?uploads"),
        ("PUT", "/b/k?versioning"),
        ("PUT", "/b?delete"),
        ("GET", "/b?defaultStorageClass"),
        ("PUT", "/b/k?partNumber=1&uploadId=x&annotate"),
    ] {
        assert_eq!(find(method, path, false), Err("NotImplemented"), "{method} {path}");
    }
    let known = "PUT /b/k?x-id=&X-Amz-Content-Sha256=&response-content-type=&versionId=";
    let (method, path) = known.split_once(' ').unwrap();
    assert_eq!(find(method, path, false), Ok(Operation::PutObject));
}

#[test]
fn other_methods_are_refused() {
    for (method, path) in [("POST", "/"), ("PUT", "/"), ("PATCH", "/b"), ("PATCH", "/b/k"), ("POST", "/b/k"), ("TRACE", "/b/k")] {
        assert_eq!(find(method, path, false), Err("MethodNotAllowed"), "{method} {path}");
    }
    assert_eq!(find("PUT", "/b/k?partNumber=1", false), Err("InvalidArgument"));
    assert_eq!(find("GET", "/b/k?uploads", false), Err("InvalidRequest"));
}
