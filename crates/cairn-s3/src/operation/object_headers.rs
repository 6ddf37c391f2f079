//! The response headers that describe an object.

use bytes::Bytes;
use cairn_store::api::{ObjectHead, StorageClass, Versioning, Written};
use cairn_types::{Checksum, ChecksumType, VersionId};
use http::header::{CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LANGUAGE, CONTENT_TYPE, EXPIRES, HeaderName};
use http::{HeaderMap, HeaderValue};

use super::object_lock;
use crate::checksum::{headers as checksum_headers, to_text};
use crate::http::response::{set, set_etag, set_last_modified};
use crate::text::encoded_word;

/// Sets `x-amz-version-id` if versioning has ever been enabled on the bucket.
pub(super) fn set_version(headers: &mut HeaderMap, version_id: VersionId, versioning: Versioning) {
    if versioning != Versioning::Unversioned {
        set(headers, HeaderName::from_static("x-amz-version-id"), version_id.to_string());
    }
}

/// Sets `x-amz-version-id` in the response to a write. AWS omits the `null` version ID there.
pub(super) fn set_new_version(headers: &mut HeaderMap, version_id: VersionId, versioning: Versioning) {
    if version_id != VersionId::Null {
        set_version(headers, version_id, versioning);
    }
}

/// Sets the checksum and its type.
pub(super) fn set_checksum(headers: &mut HeaderMap, checksum: Option<&Checksum>) {
    if let Some(checksum) = checksum {
        set(headers, HeaderName::from_static(checksum_headers::header_name(checksum.algorithm())), to_text(checksum));
        headers.insert("x-amz-checksum-type", HeaderValue::from_static(checksum.checksum_type().name()));
    }
}

/// Sets the checksum of one part of an object that has a composite checksum.
pub(super) fn set_checksum_of_part(headers: &mut HeaderMap, checksum: Option<&Checksum>) {
    if checksum.is_some() {
        set_checksum(headers, checksum);
        headers.insert("x-amz-checksum-type", HeaderValue::from_static(ChecksumType::Composite.name()));
    }
}

/// Sets the headers of a successful write.
pub(super) fn set_written(headers: &mut HeaderMap, written: &Written) {
    set_etag(headers, written.etag);
    set_new_version(headers, written.version_id, written.versioning);
    set_checksum(headers, written.checksum.as_ref());
}

/// Sets the headers that a 304 response also has.
pub(super) fn set_validators(headers: &mut HeaderMap, head: &ObjectHead) {
    set_etag(headers, head.etag);
    set_last_modified(headers, head.last_modified.0);
    set_version(headers, head.version_id, head.versioning);
    set_optional(headers, CACHE_CONTROL, head.metadata.cache_control.as_ref());
    set_optional(headers, EXPIRES, head.metadata.expires.as_ref());
    // Adding a redirect to a page keeps its ETag, so the website endpoint must see the redirect in a 304 too.
    let redirect = const { HeaderName::from_static("x-amz-website-redirect-location") };
    set_optional(headers, redirect, head.metadata.website_redirect_location.as_ref());
}

/// Sets all metadata headers of an object.
pub(super) fn set_object(headers: &mut HeaderMap, head: &ObjectHead) {
    let metadata = &head.metadata;
    set_validators(headers, head);
    headers.insert(http::header::ACCEPT_RANGES, HeaderValue::from_static("bytes"));
    if head.storage_class != StorageClass::Standard {
        headers.insert("x-amz-storage-class", HeaderValue::from_static(head.storage_class.name()));
    }
    if head.storage_class.is_archive() {
        headers.insert("x-amz-restore", HeaderValue::from_static(super::restore_object::RESTORED));
    }
    match &metadata.content_type {
        Some(value) => set(headers, CONTENT_TYPE, value.clone()),
        None => {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static("binary/octet-stream"));
        }
    }
    set_optional(headers, CONTENT_ENCODING, metadata.content_encoding.as_ref());
    set_optional(headers, CONTENT_DISPOSITION, metadata.content_disposition.as_ref());
    set_optional(headers, CONTENT_LANGUAGE, metadata.content_language.as_ref());
    object_lock::set_headers(headers, head.lock);
    if !head.tags.is_empty() {
        set(headers, HeaderName::from_static("x-amz-tagging-count"), head.tags.len().to_string());
    }
    for (name, value) in &metadata.user {
        let mut full = Vec::with_capacity("x-amz-meta-".len() + name.len());
        full.extend_from_slice(b"x-amz-meta-");
        full.extend_from_slice(name);
        let value = encoded_word::show(value);
        if let (Ok(name), Ok(value)) = (HeaderName::from_bytes(&full), HeaderValue::from_maybe_shared(value)) {
            headers.insert(name, value);
        }
    }
}

fn set_optional(headers: &mut HeaderMap, name: HeaderName, value: Option<&Bytes>) {
    if let Some(value) = value {
        set(headers, name, value.clone());
    }
}
