//! `GetObject` and `HeadObject`. They evaluate the preconditions, select a range or part, and return the data.

use std::ops::Range;

use bytes::Bytes;
use cairn_store::api::{Bucket, GetObject, ObjectContent, ObjectHead, StoreError};
use futures::StreamExt as _;
use http::header::{
    CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LANGUAGE, CONTENT_RANGE, CONTENT_TYPE, EXPIRES, HeaderName,
    IF_MODIFIED_SINCE, IF_NONE_MATCH, RANGE,
};
use http::{HeaderMap, StatusCode};

use super::encryption::{self, Encryption};
use super::{S3Call, delete_marker_error, object_headers};
use crate::auth::authorizer::Action;
use crate::error::{S3Error, S3Result, code};
use crate::http::condition::{PreconditionResult, READ_CONDITIONS, evaluate_read, precondition_failed, range_applies};
use crate::http::range::RangeRequest;
use crate::http::response::{self, ResponseBody, S3Response, header_value};

/// Whether the response includes the object's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wants {
    /// `GetObject`.
    Bytes,
    /// `HeadObject`.
    Head,
}

/// The query parameters that override response headers.
const OVERRIDES: [(&str, HeaderName); 6] = [
    ("response-cache-control", CACHE_CONTROL),
    ("response-content-disposition", CONTENT_DISPOSITION),
    ("response-content-encoding", CONTENT_ENCODING),
    ("response-content-language", CONTENT_LANGUAGE),
    ("response-content-type", CONTENT_TYPE),
    ("response-expires", EXPIRES),
];

pub(super) async fn run(call: &S3Call<'_>, bucket: &Bucket, wants: Wants) -> S3Result<S3Response> {
    let version_id = call.version_id(bucket)?;
    let part_number = if call.query.has("partNumber") { Some(call.part_number()?) } else { None };
    if part_number.is_some() && call.headers.contains_key(RANGE) {
        return Err(S3Error::invalid_request("Cannot specify both Range header and partNumber query parameter"));
    }
    let has_overrides = OVERRIDES.iter().any(|(name, _)| call.query.get_non_empty(name).is_some());
    // An access key of another tenant counts as anonymous. Its holder could otherwise override the content type, and have a
    // public object served as HTML in this bucket's origin.
    if has_overrides && call.key_in(bucket).is_none() {
        return Err(S3Error::invalid_request("Request specific response headers cannot be used for anonymous GET requests."));
    }
    let request = GetObject { bucket: bucket.id, key: call.key()?.clone(), version_id, part_number };
    let found = match wants {
        Wants::Bytes => {
            let opened = call.shared.store.download_object(request, &|length| expected_range(call, length)).await;
            opened.map(|open| (open.head, Some(open.content)))
        }
        Wants::Head => call.shared.store.head_object(request).await.map(|head| (head, None)),
    };
    let found_head = found.as_ref().map(|(head, _)| head);
    call.check_lookup(bucket, found_head).await?;
    let found = match found {
        Err(StoreError::NoSuchPart) => return Err(no_such_part(call, bucket, part_number.unwrap_or_default()).await),
        other => other,
    };
    let (mut head, content) = found.map_err(|error| match error {
        StoreError::IsDeleteMarker { version_id: marker, last_modified_ms } => {
            call.add_error_fields(delete_marker_error(marker, last_modified_ms, version_id.is_some()))
        }
        other => other.into(),
    })?;
    let encryption = Encryption::of_version(call, &head)?;
    let key = encryption.unlock(call, &mut head, content.is_some() || wants_checksum(call)).await?;
    let content = content.map(|content| encryption::decrypt(key, content)).transpose()?;

    match evaluate_read(call.headers, &READ_CONDITIONS, head.etag, head.last_modified.0 / 1000, call.now_seconds()) {
        PreconditionResult::Proceed => {}
        PreconditionResult::PreconditionFailed(condition) => return Err(precondition_failed(condition)),
        PreconditionResult::NotModified => {
            let mut response = response::empty(StatusCode::NOT_MODIFIED);
            object_headers::set_validators(response.headers_mut(), &head);
            encryption.set_headers(response.headers_mut());
            return Ok(response);
        }
    }

    let range = requested_range(call, &head)?;
    let mut response = response::empty(if range.is_some() { StatusCode::PARTIAL_CONTENT } else { StatusCode::OK });
    let headers = response.headers_mut();
    object_headers::set_object(headers, &head);
    encryption.set_headers(headers);
    remove_forbidden_headers(call, bucket, &head, headers);
    super::bucket_replication::set_status(headers, bucket, call.key()?, &head);
    // A version ID may name a noncurrent version, whose expiration depends on its successor.
    if version_id.is_none() {
        super::lifecycle::set_expiration(headers, bucket, call.key()?, &head);
    }
    let is_partial = range.as_ref().is_some_and(|range| *range != (0..head.length));
    set_checksum(call, headers, &head, is_partial);
    if let Some(part) = &head.part
        && head.etag.part_count > 0
    {
        response::set(headers, HeaderName::from_static("x-amz-mp-parts-count"), part.part_count.to_string());
    }
    if let Some(range) = &range
        && !range.is_empty()
    {
        response::set(headers, CONTENT_RANGE, format!("bytes {}-{}/{}", range.start, range.end - 1, head.length));
    }
    if has_overrides {
        set_overrides(call, headers)?;
    }
    let range = range.unwrap_or(0..head.length);
    let length = range.end - range.start;
    response::set_content_length(headers, length);
    if let Some(content) = content {
        *response.body_mut() = body(content, range, length).await?;
    }
    Ok(response)
}

/// Replaces the headers that the query overrides.
fn set_overrides(call: &S3Call<'_>, headers: &mut HeaderMap) -> S3Result<()> {
    for (name, header) in &OVERRIDES {
        if let Some(value) = call.query.get_non_empty(name) {
            let value = header_value(value.to_owned())
                .ok_or_else(|| S3Error::invalid_argument(name, value, "The parameter is not a valid HTTP header value."))?;
            headers.insert(header.clone(), value);
        }
    }
    Ok(())
}

/// The range that the store may prefetch while it looks up the version, assuming that the version has `length` bytes.
fn expected_range(call: &S3Call<'_>, length: u64) -> Option<Range<u64>> {
    // A cache that revalidates its copy usually gets no data.
    let revalidates = call.headers.contains_key(IF_NONE_MATCH) || call.headers.contains_key(IF_MODIFIED_SINCE);
    // A decision that depends on the version's tags or ACL is still open, so the request may be unauthorized.
    if revalidates || call.authorization.is_pending() {
        return None;
    }
    match call.headers.get(RANGE).and_then(|value| RangeRequest::parse(value.as_bytes())) {
        Some(request) => request.resolve(length).ok(),
        None => Some(0..length),
    }
}

/// Returns the requested byte range, or `None` for the whole object.
fn requested_range(call: &S3Call<'_>, head: &ObjectHead) -> S3Result<Option<Range<u64>>> {
    if let Some(part) = &head.part {
        return Ok(Some(part.span.offset..part.span.offset.saturating_add(part.span.length)));
    }
    let Some(value) = call.headers.get(RANGE) else { return Ok(None) };
    if !range_applies(call.headers, head.etag, head.last_modified.0 / 1000) {
        return Ok(None);
    }
    let Some(request) = RangeRequest::parse(value.as_bytes()) else { return Ok(None) };
    let range = request.resolve(head.length).map_err(|_| {
        S3Error::new(&code::INVALID_RANGE)
            .field("RangeRequested", String::from_utf8_lossy(value.as_bytes()))
            .field("ActualObjectSize", head.length.to_string())
    })?;
    Ok((!range.is_empty()).then_some(range))
}

/// Returns the error for a part number that is out of range, including the actual part count.
async fn no_such_part(call: &S3Call<'_>, bucket: &Bucket, part_number: u32) -> S3Error {
    let error = S3Error::new(&code::INVALID_PART_NUMBER).field("PartNumberRequested", part_number.to_string());
    match call.head_version(bucket).await {
        Ok(Ok(head)) => error.field("ActualPartCount", head.etag.part_count.max(1).to_string()),
        Ok(Err(_)) => error,
        Err(denial) => denial,
    }
}

/// Removes the headers that need a permission of their own (AWS, `GetObject`).
fn remove_forbidden_headers(call: &S3Call<'_>, bucket: &Bucket, head: &ObjectHead, headers: &mut HeaderMap) {
    if head.tags.is_empty() && head.lock.is_none() {
        return;
    }
    let tagging = if call.query.has("versionId") { Action::GetObjectVersionTagging } else { Action::GetObjectTagging };
    for (name, action) in [
        ("x-amz-tagging-count", tagging),
        ("x-amz-object-lock-mode", Action::GetObjectRetention),
        ("x-amz-object-lock-retain-until-date", Action::GetObjectRetention),
        ("x-amz-object-lock-legal-hold", Action::GetObjectLegalHold),
    ] {
        if headers.contains_key(name) && !call.is_allowed_on(action, bucket, head) {
            headers.remove(name);
        }
    }
}

fn wants_checksum(call: &S3Call<'_>) -> bool {
    call.header("x-amz-checksum-mode").is_some_and(|mode| mode.eq_ignore_ascii_case(b"ENABLED"))
}

/// Sets the checksum of the returned object or part, if the client asked for it.
fn set_checksum(call: &S3Call<'_>, headers: &mut HeaderMap, head: &ObjectHead, is_partial: bool) {
    if !wants_checksum(call) {
        return;
    }
    match &head.part {
        // Use the part's checksum, because the client verifies it against the bytes that it receives.
        Some(part) if head.checksum.is_some_and(|whole| whole.part_count() > 0) => {
            object_headers::set_checksum_of_part(headers, part.checksum.as_ref());
        }
        Some(part) if part.part_count > 1 => object_headers::set_checksum(headers, part.checksum.as_ref()),
        // A range has no checksum.
        _ if is_partial => {}
        _ => object_headers::set_checksum(headers, head.checksum.as_ref()),
    }
}

/// Builds the response body. It reads the first piece of data before the status is sent. If that data has no valid copy, the
/// client therefore gets an error and not a truncated 200. The store reads up to 1 MiB as one piece.
async fn body(content: ObjectContent, range: Range<u64>, length: u64) -> S3Result<ResponseBody> {
    Ok(match content {
        _ if length == 0 => ResponseBody::empty(),
        ObjectContent::Inline(bytes) => {
            let start = usize::try_from(range.start).unwrap_or(usize::MAX);
            let end = usize::try_from(range.end).unwrap_or(usize::MAX);
            if start > end || end > bytes.len() {
                return Err(S3Error::new(&code::INTERNAL_ERROR).detail("the inline data is shorter than the object's length"));
            }
            let bytes: Bytes = bytes.slice(start..end);
            ResponseBody::whole(bytes)
        }
        content => {
            let mut rest = content.stream(range);
            let first = rest.next().await.transpose().map_err(|error| match error {
                // The version was deleted during the request. The key may have a newer version, so a 404 would be wrong.
                StoreError::NoSuchVersion => StoreError::Unavailable("the object was changed during the request".to_owned()),
                other => other,
            })?;
            ResponseBody::stream(futures::stream::iter(first.map(Ok)).chain(rest).boxed(), length)
        }
    })
}
