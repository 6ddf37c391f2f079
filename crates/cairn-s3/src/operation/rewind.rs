//! The writes of a rewind in the console. Each is authorized as the `CopyObject` or `DeleteObject` that it arrives as (K4), and
//! commits what `cairn admin bucket rewind` would.

use cairn_store::api::{Bucket, StoreError, WriteCondition};
use cairn_store::restoring_copy;
use http::StatusCode;

use super::copy_source::SourceObject;
use super::{S3Call, acl};
use crate::error::{S3Error, S3Result};
use crate::http::response::{self, S3Response};

/// Marks a request as a write of a rewind. It is a request extension and not a header, so no client can set it. It holds
/// [`cairn_store::RewindStep::newest`], the sequence number that the key's newest version or delete marker must still have.
#[derive(Debug, Clone, Copy)]
pub struct Rewinding(pub u64);

/// The condition of a rewind's write; `None` for any other request.
pub(super) fn condition(call: &S3Call<'_>) -> Option<WriteCondition> {
    call.parts.extensions.get().map(|Rewinding(newest)| WriteCondition::Newest(*newest))
}

/// Makes the source of the copy current again. The source is never decrypted, so this needs no encryption key.
pub(super) async fn restore(call: &S3Call<'_>, bucket: &Bucket, condition: WriteCondition) -> S3Result<S3Response> {
    let source = SourceObject::find(call, bucket, &mut None).await?;
    let key = call.key()?;
    if source.bucket.id != bucket.id || source.name.key != *key {
        return Err(S3Error::invalid_request("A rewind copies a version of the same key."));
    }
    let head = source.lookup(call).await??;
    if !head.tags.is_empty() {
        source.check_inherited_tags(call, bucket, &head)?;
    }
    acl::check_restored(call, bucket, &head.metadata).await?;
    match call.store().copy_object(call.author(), restoring_copy(bucket.id, key.clone(), head, condition)).await {
        Err(StoreError::SourceChanged) => Err(StoreError::NoSuchVersion.into()),
        copied => Ok(copied.map(|_| response::empty(StatusCode::OK))?),
    }
}
