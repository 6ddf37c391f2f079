//! `CopyObject`. The new version references the source's data (rule B5), so the cost does not depend on the size and AWS's 5 GiB
//! limit is unnecessary. The copy keeps the source's ETag, even a multipart one.
//!
//! The limit applies if the data must be read: between buckets in different catalog databases, to compute a new checksum, or to
//! change the encryption. In the last case the copy is written like a PUT, and gets its own ETag.

use cairn_store::api::{
    Bucket, CopyObject, ObjectHead, ObjectStore, PutObject, StoreError, StoreResult, WriteCondition, Written,
};
use cairn_store::encryption::{ObjectEncryptionRecord, record_of};
use cairn_store::requests::CopySource;
use cairn_types::records::AttributeChange;
use cairn_types::{Checksum, ChecksumAlgorithm, ChecksumType};

use super::copy_source::{ATTEMPTS, SourceHead, SourceObject};
use super::encryption::{self, Encryption};
use super::put_object::DEFAULT_CHECKSUM;
use super::unsupported::storage_class;
use super::{S3Call, acl, object_headers, object_lock, tagging};
use crate::checksum::{headers, to_text};
use crate::error::{S3Error, S3Result};
use crate::http::response::{self, S3Response};
use crate::text::date;
use crate::xml::writer::XmlWriter;

/// The size limit for a copy that reads the data (AWS: 5 GiB).
const COPIED_BYTES_MAX: u64 = 5 << 30;

pub(super) async fn run(call: &S3Call<'_>, bucket: &Bucket, recorded: &mut Option<CopySource>) -> S3Result<S3Response> {
    if let Some(condition) = super::rewind::condition(call) {
        return Box::pin(super::rewind::restore(call, bucket, condition)).await;
    }
    let replaces = replaces_metadata(call)?;
    let new_metadata = acl::new_metadata(call, bucket).await?;
    let new_tags = if tagging::copy_replaces(call)? { Some(tagging::parse_for_write(call, bucket)?) } else { None };
    let condition = call.write_precondition(bucket).await?;
    let lock = object_lock::parse_for_write(call, bucket)?;
    let algorithm = headers::requested(call.headers)?.map(|(algorithm, _)| algorithm);
    let source = SourceObject::find(call, bucket, recorded).await?;
    let encryption = Encryption::of_write(call, bucket).await?;
    let key = call.key()?;
    let is_same = source.bucket.id == bucket.id && source.name.key == *key && source.version_id.is_none();
    let changes_metadata = replaces || new_metadata.website_redirect_location.is_some();
    if is_same && !changes_metadata && !names_class_or_encryption(call, bucket) {
        return Err(S3Error::invalid_request(
            "This copy request is illegal because it is trying to copy an object to itself without changing the object's metadata, storage \
             class, website redirect location or encryption attributes.",
        ));
    }
    let mut attempt = 1;
    loop {
        let head = source.head(call).await?;
        if new_tags.is_none() && !head.tags.is_empty() {
            source.check_inherited_tags(call, bucket, &head)?;
        }
        let is_same_database = source.bucket.id.database() == bucket.id.database();
        let transfer = Transfer::choose(call.store(), &head, &encryption, is_same_database).await?;
        let is_read = !is_same_database || matches!(transfer, Transfer::Rewrite) || new_algorithm(&head, algorithm).is_some();
        if is_read && head.length > COPIED_BYTES_MAX {
            return Err(S3Error::invalid_request(format!(
                "The specified copy source is larger than the maximum allowable size for a copy source: {COPIED_BYTES_MAX}"
            )));
        }
        let mut metadata = if replaces { new_metadata.clone() } else { head.metadata.clone() };
        // AWS never copies the redirect location.
        metadata.website_redirect_location.clone_from(&new_metadata.website_redirect_location);
        // Extended attributes describe one version, so they come from the request too.
        metadata.attributes.clone_from(&new_metadata.attributes);
        encryption.keep_key_arn(&mut metadata)?;
        let outcome = Box::pin(async {
            let request = CopyObject {
                source: source.version(&head),
                etag: head.etag,
                length: head.length,
                bucket: bucket.id,
                key: key.clone(),
                metadata,
                tags: new_tags.clone().unwrap_or_else(|| head.tags.clone()),
                checksum: None,
                condition: condition.clone(),
                lock,
                // AWS never copies the storage class.
                storage_class: storage_class(call.headers),
            };
            match transfer {
                Transfer::Share(record) => share(call, &source, &head, request, record, algorithm).await,
                Transfer::Rewrite => rewrite(call, &source, &head, request, &encryption, algorithm).await,
            }
        });
        match outcome.await {
            Ok(written) => {
                let response = build_response(&head, &written, &encryption);
                let response = crate::observe::with_object_size(response, written.length);
                return Ok(super::lifecycle::with_expiration(response, call.store(), bucket, key, &written).await);
            }
            Err(StoreError::SourceChanged) if attempt < ATTEMPTS => attempt += 1,
            Err(error) => return Err(error.into()),
        }
    }
}

/// Whether the copy names a storage class or an encryption. Either counts as a change, even if the object already has it. AWS
/// treats a named storage class the same way.
fn names_class_or_encryption(call: &S3Call<'_>, bucket: &Bucket) -> bool {
    call.headers.contains_key("x-amz-storage-class") || encryption::is_named(call, bucket)
}

/// Parses `x-amz-metadata-directive`.
fn replaces_metadata(call: &S3Call<'_>) -> S3Result<bool> {
    match call.header("x-amz-metadata-directive") {
        None | Some(b"COPY") => Ok(false),
        Some(b"REPLACE") => Ok(true),
        Some(other) => Err(S3Error::invalid_argument(
            "x-amz-metadata-directive",
            String::from_utf8_lossy(other),
            "Unknown metadata directive.",
        )),
    }
}

/// Commits a copy that references the source's data.
async fn share(
    call: &S3Call<'_>,
    source: &SourceObject,
    head: &SourceHead,
    mut request: CopyObject,
    record: Option<ObjectEncryptionRecord>,
    algorithm: Option<ChecksumAlgorithm>,
) -> Result<Written, StoreError> {
    let checksum = checksum(call, source, head, algorithm).await?;
    request.checksum = checksum;
    if let (Some(record), Some(key)) = (record, &head.key) {
        request.metadata.attributes.apply(AttributeChange::put(&record));
        request.checksum = checksum.map(|checksum| key.seal_checksum(checksum)).transpose()?;
    }
    Ok(Written { checksum, ..call.store().copy_object(call.author(), request).await? })
}

/// Reads the source and writes it as a new body.
async fn rewrite(
    call: &S3Call<'_>,
    source: &SourceObject,
    head: &SourceHead,
    request: CopyObject,
    encryption: &Encryption,
    algorithm: Option<ChecksumAlgorithm>,
) -> Result<Written, StoreError> {
    let CopyObject { bucket, key, metadata, tags, condition, lock, storage_class, .. } = request;
    let algorithm = algorithm.or(head.checksum.map(|checksum| checksum.algorithm())).unwrap_or(DEFAULT_CHECKSUM);
    let mut body = source.body(call, head, 0..head.length, algorithm).await?;
    // Encrypting an object in place must not undo a write that happens meanwhile (invariant 3).
    let is_in_place = source.bucket.id == bucket && source.name.key == key && source.version_id.is_none();
    // A failure is retried only if it cannot come from the client's own condition.
    let is_retried = is_in_place && condition == WriteCondition::None;
    let condition = if is_in_place { condition.and(WriteCondition::Matches(vec![head.etag])) } else { condition };
    let request = PutObject { event: cairn_store::api::Event::Copy, bucket, key, metadata, tags, condition, lock, storage_class };
    encryption.put_object(call.author(), call.store(), request, &mut *body).await.map_err(|error| match body.cause(error) {
        StoreError::PreconditionFailed | StoreError::NoSuchKey if is_retried => StoreError::SourceChanged,
        other => other,
    })
}

/// Returns the requested algorithm if its checksum must be computed. A copy has a full-object checksum, as on AWS, so only such a
/// checksum of the source can be reused.
fn new_algorithm(head: &ObjectHead, requested: Option<ChecksumAlgorithm>) -> Option<ChecksumAlgorithm> {
    let requested = requested?;
    let is_reusable = |own: Checksum| own.algorithm() == requested && own.checksum_type() == ChecksumType::FullObject;
    if head.checksum.is_some_and(is_reusable) { None } else { Some(requested) }
}

/// Returns the source's checksum, or computes the requested one. Fails if the source is unreadable.
async fn checksum(
    call: &S3Call<'_>,
    source: &SourceObject,
    head: &SourceHead,
    algorithm: Option<ChecksumAlgorithm>,
) -> Result<Option<Checksum>, StoreError> {
    match new_algorithm(head, algorithm) {
        Some(algorithm) => Ok(source.digest(call, head, 0..head.length, algorithm).await?.checksum),
        None => source.check_readable(call, head).await.map(|()| head.checksum),
    }
}

fn build_response(head: &ObjectHead, written: &Written, encryption: &Encryption) -> S3Response {
    let mut writer = XmlWriter::new(320);
    writer.open_root("CopyObjectResult");
    writer.bytes("LastModified", &date::iso8601_whole_seconds(written.last_modified.0));
    writer.etag("ETag", written.etag);
    if let Some(checksum) = &written.checksum {
        writer.text(headers::element_name(checksum.algorithm()), &to_text(checksum));
        writer.text("ChecksumType", checksum.checksum_type().name());
    }
    writer.close("CopyObjectResult");
    let mut response = response::xml(writer);
    // For a copy, AWS also reports the version ID `null`.
    object_headers::set_version(response.headers_mut(), written.version_id, written.versioning);
    SourceObject::set_version(response.headers_mut(), head);
    encryption.set_headers(response.headers_mut());
    response
}

/// How a copy gets its data. The copy shares the source's data if both are plaintext, or both are encrypted under the same key.
/// Otherwise the data is read and written again (C2).
enum Transfer {
    /// The copy references the source's data. For ciphertext, the record has the source's data key.
    Share(Option<ObjectEncryptionRecord>),
    /// The copy decrypts or encrypts the data.
    Rewrite,
}

impl Transfer {
    /// Decides for a copy of `head` with this encryption.
    async fn choose(
        store: &dyn ObjectStore,
        head: &SourceHead,
        encryption: &Encryption,
        is_same_database: bool,
    ) -> StoreResult<Self> {
        Ok(match (record_of(&head.metadata)?, &head.key) {
            (None, _) if encryption.is_plaintext() => Self::Share(None),
            // Ciphertext is bound to its parts (B6), so it can be shared only within one database. Across databases, the store
            // would copy the bytes and merge the parts.
            (Some(record), Some(key)) if is_same_database => {
                let rewrapped = encryption.rewrap(store, &head.encryption, record, key).await?;
                rewrapped.map_or(Self::Rewrite, |record| Self::Share(Some(record)))
            }
            _ => Self::Rewrite,
        })
    }
}
