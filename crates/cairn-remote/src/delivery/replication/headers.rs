//! The headers that give a replica its version's metadata, tags, lock and encryption.

use bytes::Bytes;
use cairn_s3_wire::client::Request;
use cairn_s3_wire::text::{date, encoded_word, percent};
use cairn_store::api::{LegalHold, ObjectHead, Retention};
use cairn_types::WallTime;
use cairn_types::records::{ObjectEncryptionRecord, ReplicationRule};
use http::HeaderMap;

use crate::{RemoteError, RemoteResult};

pub const ENCRYPTION: &str = "x-amz-server-side-encryption";
pub const LOCK_MODE: &str = "x-amz-object-lock-mode";
pub const LOCK_UNTIL: &str = "x-amz-object-lock-retain-until-date";
pub const LEGAL_HOLD: &str = "x-amz-object-lock-legal-hold";
pub const STORAGE_CLASS: &str = "x-amz-storage-class";
const USER_PREFIX: &str = "x-amz-meta-";
/// A retention that ends within this many milliseconds is not sent, because S3 rejects a date in the past.
const RETENTION_MARGIN_MS: u64 = 10_000;

pub fn is_encrypted(head: &ObjectHead) -> bool {
    !matches!(head.metadata.attributes.get::<ObjectEncryptionRecord>(), Ok(None))
}

pub fn is_in_force(retention: Retention, now: WallTime) -> bool {
    retention.until.0 > now.0 + RETENTION_MARGIN_MS
}

pub fn retention_of(head: &ObjectHead, now: WallTime) -> Option<Retention> {
    head.lock?.retention.filter(|retention| is_in_force(*retention, now))
}

pub fn with_encryption(request: Request, rule: &ReplicationRule) -> Request {
    let algorithm = if rule.kms_key.is_some() { "aws:kms" } else { "AES256" };
    request.header(ENCRYPTION, algorithm).header("x-amz-server-side-encryption-aws-kms-key-id", rule.kms_key.as_deref())
}

fn standard(head: &ObjectHead) -> [(&'static str, Option<&Bytes>); 7] {
    let metadata = &head.metadata;
    [
        ("cache-control", &metadata.cache_control),
        ("content-disposition", &metadata.content_disposition),
        ("content-encoding", &metadata.content_encoding),
        ("content-language", &metadata.content_language),
        ("content-type", &metadata.content_type),
        ("expires", &metadata.expires),
        ("x-amz-website-redirect-location", &metadata.website_redirect_location),
    ]
    .map(|(name, value)| (name, value.as_ref()))
}

fn user(head: &ObjectHead) -> impl Iterator<Item = (String, &Bytes)> {
    head.metadata.user.iter().map(|(name, value)| (format!("{USER_PREFIX}{}", String::from_utf8_lossy(name)), value))
}

/// Whether every service computes the same signature for a header's value. Unlike other services, MinIO also collapses non-ASCII
/// whitespace.
fn is_signable(value: &[u8]) -> bool {
    let is_plain = |character: char| matches!(character, ' ' | '\t') || !(character.is_whitespace() || character.is_control());
    std::str::from_utf8(value).is_ok_and(|text| text.chars().all(is_plain))
}

/// Adds a retention, the version's metadata and legal hold, and with `has_tags` its tags.
pub fn with_attributes(
    mut request: Request,
    head: &ObjectHead,
    rule: &ReplicationRule,
    has_tags: bool,
    retention: Option<Retention>,
) -> RemoteResult<Request> {
    for (name, value) in standard(head).into_iter().filter_map(|(name, value)| Some((name, value?))) {
        request = if is_signable(value) {
            request.header(name, &*String::from_utf8_lossy(value))
        } else {
            // Send the header unsigned. That is impossible for an `x-amz-` header, which the signature must cover.
            let value = if name.starts_with("x-amz-") { None } else { http::HeaderValue::from_bytes(value).ok() };
            let invalid =
                || RemoteError::Untransferable(format!("its header {name} has a character that a request cannot carry"));
            request.unsigned_header(name, value.ok_or_else(invalid)?)
        };
    }
    for (name, value) in user(head) {
        let value = if is_signable(value) { value.clone() } else { encoded_word::show(value) };
        request = request.header(&name, &*String::from_utf8_lossy(&value));
    }
    let tags = head.tags.iter().map(|(name, value)| [name, value].map(|text| percent::encode(text, false)).join("="));
    let tags = tags.collect::<Vec<_>>().join("&");
    Ok(request
        .header("x-amz-tagging", Some(&*tags).filter(|tags| has_tags && !tags.is_empty()))
        .header(STORAGE_CLASS, rule.storage_class.as_deref())
        .header(LOCK_MODE, retention.map(|retention| retention.mode.name()))
        .header(LOCK_UNTIL, retention.map(|retention| date::iso8601_string(retention.until.0)).as_deref())
        .header(LEGAL_HOLD, head.lock.filter(|lock| lock.legal_hold == LegalHold::On).map(|_| "ON")))
}

/// Whether an object at the destination has the version's metadata.
pub fn has_metadata(object: &HeaderMap, head: &ObjectHead) -> bool {
    let shown = |name: &str| object.get(name).map(|value| encoded_word::show(&Bytes::copy_from_slice(value.as_bytes())));
    // If the version has no content type, any type matches, because the destination adds a default.
    let is_equal =
        |name: &str, own: Option<&Bytes>| (own.is_none() && name == "content-type") || shown(name) == own.map(encoded_word::show);
    standard(head).into_iter().all(|(name, own)| is_equal(name, own))
        && user(head).all(|(name, own)| is_equal(&name, Some(own)))
        && object.keys().filter(|name| name.as_str().starts_with(USER_PREFIX)).count() == head.metadata.user.len()
}
