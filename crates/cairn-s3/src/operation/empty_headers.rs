//! Treats optional headers with an empty value as absent.
//!
//! Clients send an empty header for a setting that the user left blank: s3fs 2023.6 sends `x-amz-acl:` on every write, and AWS
//! ignores it. The headers are removed after authentication, because the signature covers them.

use std::borrow::Cow;

use http::{HeaderMap, HeaderName, HeaderValue};

use super::unsupported::is_digest;

/// Name prefixes of the headers that are kept when empty, in addition to the checksum values.
///
/// Apart from user metadata, each protects data. An empty value most likely comes from a bug in the client, so the operation
/// fails as it does for any other invalid value.
const KEPT_WHEN_EMPTY: &[&str] = &[
    // An empty metadata value is stored.
    "x-amz-meta-",
    // Without these, the request would be unconditional.
    "if-",
    "x-amz-if-",
    "x-amz-copy-source-if-",
    "x-amz-expected-bucket-owner",
    "x-amz-source-expected-bucket-owner",
    // Without these, the data would not be verified. AWS rejects an empty `Content-MD5` too.
    "content-md5",
    "x-amz-mp-object-size",
    // Without these, the object would not be locked.
    "x-amz-object-lock-",
    // Without these, the request would store other bytes than the client intended.
    "x-amz-copy-source-range",
    "x-amz-rename-source",
    "x-amz-write-offset-bytes",
];

/// Removes the empty headers that mean "not set". Copies the map only if it contains one.
pub(super) fn remove(headers: Cow<'_, HeaderMap>) -> Cow<'_, HeaderMap> {
    if !headers.iter().any(|(name, value)| is_unset(name, value)) {
        return headers;
    }
    let kept = headers.iter().filter(|(name, value)| !is_unset(name, value));
    Cow::Owned(kept.map(|(name, value)| (name.clone(), value.clone())).collect())
}

fn is_unset(name: &HeaderName, value: &HeaderValue) -> bool {
    let name = name.as_str();
    let is_kept = || {
        // Without its source, a copy would replace the destination with an empty object.
        name == "x-amz-copy-source"
            || (is_digest(name) && name != "x-amz-sdk-checksum-algorithm")
            || KEPT_WHEN_EMPTY.iter().any(|prefix| name.starts_with(prefix))
    };
    value.as_bytes().trim_ascii().is_empty() && !is_kept()
}
