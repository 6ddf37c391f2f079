//! Extracts the bucket and key from a request's host and path.
//!
//! The path is decoded exactly once and never normalized: `//`, `.` and `..` are ordinary parts of a key.

use cairn_types::{ObjectKey, object::InvalidObjectKey};

use crate::error::{S3Error, S3Result, code};
use crate::text::{latin1, percent};

/// The bucket and key that a request addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// The bucket name as the client sent it. It has not been validated.
    pub bucket: Option<String>,
    /// The object key.
    pub key: Option<ObjectKey>,
}

/// Parses the path. `virtual_bucket` is the result of [`bucket_of_host`]. Without it, the first path segment is the bucket.
pub fn parse_target(virtual_bucket: Option<String>, raw_path: &str) -> S3Result<Target> {
    let path = raw_path.strip_prefix('/').unwrap_or(raw_path);
    let (bucket, raw_key) = if let Some(bucket) = virtual_bucket {
        (Some(bucket), path)
    } else {
        let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
        let bucket = percent::decode_path(bucket).map_err(|_| not_utf8())?;
        let bucket = if bucket.is_empty() { None } else { Some(bucket.into_owned()) };
        (bucket, key)
    };
    // Encoding at most triples the length, so an oversized key can be rejected before allocating.
    if raw_key.len() > ObjectKey::LENGTH_MAX * 3 {
        return Err(too_long(raw_key.len()));
    }
    let key = percent::decode_path(raw_key).map_err(|_| not_utf8())?;
    if bucket.is_none() && !key.is_empty() {
        // A path such as `//key` has an empty bucket name.
        return Err(S3Error::new(&code::INVALID_BUCKET_NAME).field("BucketName", ""));
    }
    let key = match ObjectKey::try_from(key.into_owned()) {
        Ok(key) => Some(key),
        Err(InvalidObjectKey::Empty) => None,
        Err(InvalidObjectKey::TooLong { length }) => return Err(too_long(length)),
    };
    Ok(Target { bucket, key })
}

fn not_utf8() -> S3Error {
    S3Error::with_message(&code::INVALID_URI, "Couldn't parse the specified URI: it must be percent-encoded UTF-8.")
}

fn too_long(length: usize) -> S3Error {
    S3Error::new(&code::KEY_TOO_LONG).field("Size", length.to_string()).field("MaxSizeAllowed", ObjectKey::LENGTH_MAX.to_string())
}

/// Returns the bucket if `host` is a subdomain of one of `domains`. Case and port are ignored.
#[must_use]
pub fn bucket_of_host(host: &str, domains: &[String]) -> Option<String> {
    subdomain(host, domains).filter(|bucket| !bucket.is_empty()).map(str::to_ascii_lowercase)
}

/// Returns the labels of `host` before one of `domains`, which are empty for the domain itself. Case and port are ignored.
#[must_use]
pub fn subdomain<'a>(host: &'a str, domains: &[String]) -> Option<&'a str> {
    let host = without_port(host);
    let candidates = domains.iter().filter_map(|domain| labels_before(host, domain));
    // If several domains match, the longest wins, whatever their order.
    candidates.min_by_key(|labels| labels.len())
}

/// Returns the labels of `host` before `domain`, or `None` if the host is not in that domain.
fn labels_before<'a>(host: &'a str, domain: &str) -> Option<&'a str> {
    let domain_start = host.len().checked_sub(domain.len())?;
    let (head, tail) = host.split_at_checked(domain_start)?;
    if domain.is_empty() || !tail.eq_ignore_ascii_case(domain) {
        return None;
    }
    if head.is_empty() { Some(head) } else { head.strip_suffix('.') }
}

fn without_port(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    }
}

/// Returns the name under which `host` would be stored as a custom domain: in lowercase, without a port or a final dot.
///
/// IP addresses and names of one label cannot be custom domains, because clients use them for path-style requests.
#[must_use]
pub fn custom_domain_name(host: &str) -> Option<String> {
    let name = without_port(host);
    let name = name.strip_suffix('.').unwrap_or(name);
    let is_label = |label: &str| {
        (1..=63).contains(&label.len()) && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
    };
    let (_, last) = name.rsplit_once('.')?;
    let is_name = name.len() <= 253 && !last.bytes().all(|byte| byte.is_ascii_digit()) && name.split('.').all(is_label);
    is_name.then(|| name.to_ascii_lowercase())
}

/// A parsed `x-amz-copy-source`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopySource {
    /// The host and port, if the client named the source with a URL.
    pub authority: Option<String>,
    /// The source bucket's name.
    pub bucket: String,
    /// The source key.
    pub key: ObjectKey,
    /// The version ID as the client sent it.
    pub version_id: Option<String>,
}

/// Parses `x-amz-copy-source`: `[/]BUCKET/KEY[?versionId=ID]`, or the same as a path-style URL. Unlike in a path, `+` is a space
/// (AWS, `CopyObject`).
pub fn parse_copy_source(value: &[u8]) -> S3Result<CopySource> {
    let text = &*latin1::decode_unless_utf8(value);
    let invalid = |message: &'static str| S3Error::invalid_argument("x-amz-copy-source", text, message);
    // A `?` in the key is encoded, so the last one starts the version ID.
    let (path, version_id) = match text.rsplit_once("?versionId=") {
        Some((path, version)) => (path, Some(version)),
        None => (text, None),
    };
    let decode = |text| percent::decode_query(text).map_err(|_| invalid("Invalid copy source encoding"));
    let path = decode(path)?;
    let url = ["http://", "https://"].iter().find_map(|scheme| path.strip_prefix(scheme)?.split_once('/'));
    let (authority, path) = match url {
        Some((authority, url_path)) => (Some(authority.to_owned()), url_path),
        None => (None, path.strip_prefix('/').unwrap_or(&path)),
    };
    let (bucket, key) = path.split_once('/').ok_or_else(|| invalid("Invalid copy source object key"))?;
    if bucket.is_empty() {
        return Err(invalid("Invalid copy source bucket name"));
    }
    let key = key.parse().map_err(|error| match error {
        InvalidObjectKey::Empty => invalid("Invalid copy source object key"),
        InvalidObjectKey::TooLong { length } => too_long(length),
    })?;
    let version_id = version_id.map(|version| decode(version).map(std::borrow::Cow::into_owned)).transpose()?;
    Ok(CopySource { authority, bucket: bucket.to_owned(), key, version_id })
}

#[cfg(test)]
mod tests;
