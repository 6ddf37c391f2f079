use http::HeaderValue;

use super::*;
use crate::observe::OperationLabel as Label;

const PAGE: &str = include_str!("../../../../../docs/reference/s3-compatibility.md");

/// The names of operations in a piece of the page.
fn names(text: &str) -> Vec<&str> {
    let is_name =
        |word: &&str| word.len() > 8 && word.starts_with(|first: char| first.is_ascii_uppercase()) && !word.contains(['_', ' ']);
    text.split('`').skip(1).step_by(2).filter(is_name).collect()
}

#[test]
fn the_page_says_what_is_done_and_what_is_refused() {
    let (done, refused) = PAGE.split_once("## What is refused").unwrap();
    let others = [Label::Unconfigured, Label::NotImplemented, Label::Preflight, Label::Unknown];
    let mut all: Vec<_> = Label::ALL.into_iter().filter(|label| !others.contains(label)).map(Label::name).collect();
    let mut told = names(done.split_once("## What is done").unwrap().1);
    all.sort_unstable();
    told.sort_unstable();
    assert_eq!(told, all);

    let errors = [
        "NotImplemented",
        "AccessControlListNotSupported",
        "InvalidBucketAclWithObjectOwnership",
        "InvalidToken",
        "InvalidRequest",
    ];
    // These are refused but for what holds anyway.
    let in_part = ["PutBucketAcl", "PutObjectAcl", "PutBucketNotificationConfiguration", "PutBucketLogging"];
    let by_query = [("POST", "/b/k?restore", "RestoreObject"), ("POST", "/b/k?select", "SelectObjectContent")];
    for name in names(refused).into_iter().filter(|name| !errors.contains(name)) {
        let rows = [(BUCKET_SUBRESOURCES, "/b"), (OBJECT_SUBRESOURCES, "/b/k")].into_iter();
        let found = rows.flat_map(|(table, path)| table.iter().map(move |row| (path, row))).find_map(
            |(path, (subresource, get, put, delete))| {
                let method = [("GET", get), ("PUT", put), ("DELETE", delete)].into_iter().find(|(_, own)| **own == name)?.0;
                Some(find(method, &format!("{path}?{subresource}"), false))
            },
        );
        let by_query = by_query.iter().find(|(_, _, own)| *own == name).map(|(method, path, _)| find(method, path, false));
        match found.or(by_query) {
            Some(Ok(Operation::NotImplemented(_))) => {}
            Some(Ok(Operation::Unconfigured(_))) if in_part.contains(&name) => {}
            other => panic!("the page says that {name} is refused: {other:?}"),
        }
    }
}

fn find(method: &str, path: &str, copy: bool) -> Result<Operation, &'static str> {
    let method = Method::from_bytes(method.as_bytes()).unwrap();
    let (path, query) = path.split_once('?').unwrap_or((path, ""));
    let mut headers = HeaderMap::new();
    if copy {
        headers.insert("x-amz-copy-source", HeaderValue::from_static("a/b"));
    }
    let (has_bucket, has_key) = (path.len() > 1, path.matches('/').count() > 1);
    route(&method, has_bucket, has_key, &Query::parse(query).unwrap(), &headers).map_err(|error| error.code().name)
}

#[test]
fn every_operation_is_found() {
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
        ("GET", "/b?events=s3:ObjectCreated:*&prefix=", O::NotImplemented("ListenNotification")),
        ("HEAD", "/b/k", O::HeadObject),
        ("PUT", "/b/k", O::PutObject),
        ("DELETE", "/b/k?versionId=null", O::DeleteObject),
        ("POST", "/b/k?uploads", O::CreateMultipartUpload),
        ("PUT", "/b/k?partNumber=1&uploadId=x", O::UploadPart),
        ("POST", "/b/k?uploadId=x", O::CompleteMultipartUpload),
        ("DELETE", "/b/k?uploadId=x", O::AbortMultipartUpload),
        ("GET", "/b/k?uploadId=x", O::ListParts),
        ("PUT", "/b?acl", O::Unconfigured(Unconfigured::Settle(super::super::unconfigured::Settled::Acl))),
        ("PUT", "/b?encryption", O::NotImplemented("PutBucketEncryption")),
        ("PUT", "/b?policy", O::NotImplemented("PutBucketPolicy")),
        ("GET", "/b?policy", O::Unconfigured(Unconfigured::Absent(&code::NO_SUCH_BUCKET_POLICY))),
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
        ("POST", "/b/k?select&select-type=2", O::NotImplemented("SelectObjectContent")),
        ("POST", "/b", O::PostObject),
        ("GET", "/b/k?attributes", O::GetObjectAttributes),
        ("DELETE", "/b/k?tagging", O::DeleteObjectTagging),
    ] {
        assert_eq!(find(method, path, false), Ok(operation), "{method} {path}");
    }
    assert_eq!(find("PUT", "/b/k", true), Ok(Operation::CopyObject));
    assert_eq!(find("PUT", "/b/k?partNumber=1&uploadId=x", true), Ok(Operation::UploadPartCopy));
}

#[test]
fn a_subresource_never_falls_through_to_the_object() {
    // A PUT of tags that became a PUT of the object would destroy it; a DELETE of a policy the bucket.
    for (table, path) in [(BUCKET_SUBRESOURCES, "/b"), (OBJECT_SUBRESOURCES, "/b/k")] {
        for (name, get, put, delete) in table {
            for (method, own) in [("GET", get), ("PUT", put), ("POST", &""), ("DELETE", delete), ("HEAD", &"")] {
                let found = find(method, &format!("{path}?{name}"), false).unwrap();
                assert!(
                    matches!(found, Operation::NotImplemented(_) | Operation::Unconfigured(_)) || format!("{found:?}") == *own,
                    "{method} {path}?{name}: {found:?}"
                );
            }
        }
    }
}

/// What S3 will have one day, or has for buckets alone.
#[test]
fn an_unknown_subresource_is_no_object_and_no_deletion() {
    for (method, path) in [
        ("PUT", "/b/k?checksum"),
        ("PUT", "/b/k?website="),
        ("DELETE", "/b/k?website"),
        ("POST", "/b?new-thing"),
        ("DELETE", "/b?ownership"),
        // These are there, for other methods.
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
