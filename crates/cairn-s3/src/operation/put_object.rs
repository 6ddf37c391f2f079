//! `PutObject`.

use cairn_store::api::{Bucket, Event, PutObject};
use cairn_types::ChecksumAlgorithm;
use http::StatusCode;

use super::encryption::Encryption;
use super::unsupported::storage_class;
use super::{S3Call, acl, body_or_store_error, object_headers, object_lock, tagging};
use crate::checksum::headers::DeclaredDigests;
use crate::error::S3Result;
use crate::http::response::{self, S3Response};

/// The checksum that AWS computes if the client declares none.
pub(super) const DEFAULT_CHECKSUM: ChecksumAlgorithm = ChecksumAlgorithm::Crc64Nvme;

/// Parses and authorizes what the request's headers set on the new version.
pub(super) async fn request(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<PutObject> {
    Ok(PutObject {
        event: Event::Put,
        bucket: bucket.id,
        key: call.key()?.clone(),
        metadata: acl::new_metadata(call, bucket).await?,
        tags: tagging::parse_for_write(call, bucket)?,
        condition: call.write_precondition(bucket).await?,
        lock: object_lock::parse_for_write(call, bucket)?,
        storage_class: storage_class(call.headers),
    })
}

pub(super) async fn run(call: &mut S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let request = request(call, bucket).await?;
    let declared = DeclaredDigests::parse(call.headers)?;
    let encryption = Encryption::of_write(call, bucket).await?;
    let shared = call.shared;
    let author = call.author();
    let mut body = call.object_body(declared, Some(DEFAULT_CHECKSUM))?;
    let outcome = encryption.put_object(author, &*shared.store, request, &mut body).await;
    let written = outcome.map_err(|error| body_or_store_error(&mut body, error))?;
    let mut response = response::empty(StatusCode::OK);
    object_headers::set_written(response.headers_mut(), &written);
    encryption.set_headers(response.headers_mut());
    drop(body);
    Ok(super::lifecycle::with_expiration(response, call.store(), bucket, call.key()?, &written).await)
}
