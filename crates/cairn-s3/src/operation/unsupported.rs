//! Rejects headers that would change an operation's meaning and that Cairn does not support.

use cairn_store::api::StorageClass;
use http::HeaderMap;

use super::Operation;
use super::bucket_access::ownership_named;
use crate::error::{S3Error, S3Result, code};
use crate::feature::{self, Feature};
use crate::http::condition::{IF_MATCH_SIZE, IF_MATCH_TIME};
use crate::http::headers::FindHeader as _;
use crate::text::latin1;

/// Name prefixes of the headers that are rejected on every operation.
static UNSUPPORTED_HEADERS: &[(&str, &Feature)] = &[
    ("x-amz-server-side-encryption", &feature::OTHER_ENCRYPTION),
    ("x-amz-copy-source-server-side-encryption", &feature::OTHER_ENCRYPTION),
    ("x-amz-object-lock-event-hold", &feature::EVENT_HOLDS),
    ("x-amz-if-match-", &feature::OTHER_CONDITIONS),
    ("x-amz-rename-source", &feature::RENAME),
    ("x-amz-write-offset-bytes", &feature::APPEND),
];

/// Validates the headers for which Cairn supports only some of AWS's values.
fn check_value(name: &str, value: &[u8]) -> S3Result<()> {
    if name == "x-amz-acl" {
        return super::acl::parse_canned(value).map(drop);
    }
    let value = || latin1::decode_unless_utf8(value);
    let error = match name {
        "x-amz-object-ownership" if ownership_named(&value()).is_none() => {
            let message = format!("Invalid x-amz-object-ownership header: {}", value());
            S3Error::with_message(&code::INVALID_ARGUMENT, message).field("ArgumentName", name)
        }
        "x-amz-bucket-namespace" => match &*value() {
            "global" => return Ok(()),
            "account-regional" => S3Error::header_not_implemented(name, &feature::ACCOUNT_NAMESPACES),
            other => S3Error::invalid_argument("x-amz-bucket-namespace", other, "The bucket namespace must be global."),
        },
        "x-amz-storage-class" => match &*value() {
            "EXPRESS_ONEZONE" => S3Error::header_not_implemented(name, &feature::DIRECTORY_BUCKETS),
            // Every object is readable at once and stored in three zones, which meets the promises of the other classes.
            class if StorageClass::ALL.iter().any(|known| known.name() == class) => return Ok(()),
            other => S3Error::new(&code::INVALID_STORAGE_CLASS).field("StorageClassRequested", other),
        },
        _ => return Ok(()),
    };
    Err(error)
}

/// Returns the storage class of a write that has passed [`reject`].
pub(super) fn storage_class(headers: &HeaderMap) -> StorageClass {
    let requested = headers.find("x-amz-storage-class").and_then(|value| value.to_str().ok());
    StorageClass::ALL.into_iter().find(|class| Some(class.name()) == requested).unwrap_or_default()
}

/// Rejects a request with an unsupported header or header value.
pub(super) fn reject(headers: &HeaderMap, operation: Operation) -> S3Result<()> {
    for (name, value) in headers {
        let name = name.as_str();
        if !name.starts_with("x-amz-") || super::encryption::is_known_header(name) {
            continue;
        }
        if name.starts_with("x-amz-grant-") && headers.has("x-amz-acl") {
            return Err(S3Error::invalid_request("Specifying both Canned ACLs and Header Grants is not allowed"));
        }
        if operation == Operation::DeleteObject && matches!(name, IF_MATCH_SIZE | IF_MATCH_TIME) {
            continue;
        }
        if name == "x-amz-object-lock-event-hold" && value == "OFF" {
            continue;
        }
        if let Some((_, feature)) = UNSUPPORTED_HEADERS.iter().find(|(prefix, _)| name.starts_with(prefix)) {
            return Err(S3Error::header_not_implemented(name, feature));
        }
        check_value(name, value.as_bytes())?;
    }
    let copies = matches!(operation, Operation::CopyObject | Operation::UploadPartCopy);
    for name in ["x-amz-copy-source", "x-amz-copy-source-range"] {
        if !copies && let Some(value) = headers.find(name) {
            let message = "You can only specify a copy source header for copy requests.";
            return Err(S3Error::invalid_argument(name, String::from_utf8_lossy(value.as_bytes()), message));
        }
    }
    Ok(())
}

/// Whether a header declares a checksum of the body.
pub(super) fn is_digest(name: &str) -> bool {
    name == "x-amz-sdk-checksum-algorithm"
        || name.strip_prefix("x-amz-checksum-").is_some_and(|of| !matches!(of, "algorithm" | "mode" | "type"))
}
