//! `GetBucketLifecycleConfiguration`, `PutBucketLifecycleConfiguration` and `DeleteBucketLifecycle`, and the response headers
//! that announce what the rules will do. The store applies the rules (ADR 28).

pub(super) mod document;

use cairn_store::api::{Bucket, BucketConfigChange, GetObject, ObjectHead, ObjectStore, StoreError, Written};
use cairn_types::records::LifecycleRecord;
use cairn_types::{ObjectKey, WallTime};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};

use super::S3Call;
use super::config_document::xml_within;
use crate::error::{S3Error, S3Result, code};
use crate::http::response::{self, S3Response};
use crate::text::{date, percent};
use crate::xml::documents;
use crate::xml::import::Imported;

pub(super) const DOCUMENT: super::ConfigDocument = super::ConfigDocument {
    name: "lifecycle",
    schema: documents::LIFECYCLE,
    read: |bucket| Ok(bucket.config.get().map_err(StoreError::from)?.map(document::write_lifecycle)),
    parse: |imported| Ok(BucketConfigChange::put(&imported_lifecycle(imported)?)),
    delete: BucketConfigChange::delete::<LifecycleRecord>,
};

/// Terraform's AWS provider polls until this header has the value that it sent.
const MINIMUM_SIZE: &str = "x-amz-transition-default-minimum-object-size";
const SAME_FOR_ALL: &str = "all_storage_classes_128K";
pub(super) const VARIES: &str = "varies_by_storage_class";

/// The size limit of the document. The stored record is smaller, so it fits the catalog's limit.
const DOCUMENT_BYTES_MAX: usize = 1 << 20;

pub(super) fn get(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let Some(record) = bucket.config.get::<LifecycleRecord>().map_err(StoreError::from)? else {
        return Err(S3Error::new(&code::NO_SUCH_LIFECYCLE_CONFIGURATION).field("BucketName", call.bucket_name));
    };
    Ok(with_minimum_size(response::xml(document::write_lifecycle(record)), record))
}

/// Validates the rules from a file or a form.
pub fn imported_lifecycle(imported: &Imported) -> S3Result<LifecycleRecord> {
    let minimum_size_varies = minimum_size_varies(imported.minimum_size.as_deref())?;
    Ok(LifecycleRecord { minimum_size_varies, ..document::parse_lifecycle(&xml_within(imported, DOCUMENT_BYTES_MAX)?)? })
}

fn minimum_size_varies(value: Option<&str>) -> S3Result<bool> {
    match value {
        None | Some(SAME_FOR_ALL) => Ok(false),
        Some(VARIES) => Ok(true),
        Some(other) => Err(S3Error::invalid_request(format!("Invalid TransitionDefaultMinimumObjectSize found: {other:.64}"))),
    }
}

pub(super) async fn put(call: &mut S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let minimum_size_varies = minimum_size_varies(call.header(MINIMUM_SIZE).map(String::from_utf8_lossy).as_deref())?;
    let document = call.document(DOCUMENT_BYTES_MAX.min(call.limits().xml_bytes_max)).await?;
    let record = LifecycleRecord { minimum_size_varies, ..document::parse_lifecycle(&document)? };
    call.change_config(bucket, BucketConfigChange::put(&record)).await?;
    Ok(with_minimum_size(response::empty(StatusCode::OK), &record))
}

pub(super) async fn delete(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    call.change_config(bucket, BucketConfigChange::delete::<LifecycleRecord>()).await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}

fn with_minimum_size(mut response: S3Response, record: &LifecycleRecord) -> S3Response {
    let value = if record.minimum_size_varies { VARIES } else { SAME_FOR_ALL };
    response.headers_mut().insert(MINIMUM_SIZE, HeaderValue::from_static(value));
    response
}

/// Returns the bucket's rules, and ignores a record that cannot be decoded. Such a record deletes nothing, so there is nothing to
/// announce, and the request need not fail.
fn rules(bucket: &Bucket) -> Option<&LifecycleRecord> {
    bucket.config.get().ok().flatten()
}

fn http_date(time: WallTime) -> String {
    String::from_utf8_lossy(&date::http(time.0 / 1000)).into_owned()
}

fn set_expiry(headers: &mut HeaderMap, expiry: Option<(WallTime, &str)>) {
    if let Some((time, id)) = expiry {
        let value = format!("expiry-date=\"{}\", rule-id=\"{}\"", http_date(time), percent::encode(id, false));
        response::set(headers, HeaderName::from_static("x-amz-expiration"), value);
    }
}

/// Sets `x-amz-expiration` for a current version.
pub(super) fn set_expiration(headers: &mut HeaderMap, bucket: &Bucket, key: &ObjectKey, head: &ObjectHead) {
    if let Some(rules) = rules(bucket) {
        set_expiry(headers, rules.expiry(key.as_bytes(), head.length, &head.tags, head.last_modified));
    }
}

/// Adds `x-amz-expiration` to the response to a write. The version is read back only if a rule depends on its size or tags.
pub(super) async fn with_expiration(
    mut response: S3Response,
    store: &dyn ObjectStore,
    bucket: &Bucket,
    key: &ObjectKey,
    written: &Written,
) -> S3Response {
    let Some(rules) = rules(bucket) else { return response };
    let needs_version = rules
        .rules_for(key.as_bytes())
        .any(|rule| rule.expiration.is_some() && (rule.filter.has_size() || !rule.filter.tags.is_empty()));
    if needs_version {
        let request = GetObject { bucket: bucket.id, key: key.clone(), version_id: Some(written.version_id), part_number: None };
        // The write has succeeded, so a failed read costs only the header.
        if let Ok(head) = store.head_object(request).await
            && (head.etag, head.last_modified) == (written.etag, written.last_modified)
        {
            set_expiration(response.headers_mut(), bucket, key, &head);
        }
    } else {
        // No expiration rule for this key depends on the size or the tags, so placeholders are passed for both.
        set_expiry(response.headers_mut(), rules.expiry(key.as_bytes(), 0, &[], written.last_modified));
    }
    response
}

/// Sets `x-amz-abort-date` and `x-amz-abort-rule-id` for an incomplete upload.
pub(super) fn set_abort(headers: &mut HeaderMap, bucket: &Bucket, key: &ObjectKey, initiated_ms: u64) {
    if let Some((time, id)) = rules(bucket).and_then(|rules| rules.abort_date(key.as_bytes(), WallTime(initiated_ms))) {
        response::set(headers, HeaderName::from_static("x-amz-abort-date"), http_date(time));
        response::set(headers, HeaderName::from_static("x-amz-abort-rule-id"), percent::encode(id, false).into_owned());
    }
}
