//! Applies the S3 API's own rules to an object that comes from another service, so that an import needs no second copy of them.

use cairn_store::api::{Bucket, ObjectStore, StorageClass, StoreResult};
use cairn_store::encryption::{EncryptionMode, NewKey, WrappingKey};
use cairn_types::ObjectMetadata;
use http::HeaderMap;

use crate::error::S3Result;

/// Returns the headers to store and the storage class, from the response to a GET or HEAD request.
pub fn stored_headers(response: &HeaderMap) -> S3Result<(ObjectMetadata, StorageClass)> {
    Ok((super::metadata::parse(response, usize::MAX)?, super::unsupported::storage_class(response)))
}

/// Generates the data key of an imported version under the bucket's default encryption. If the default is plaintext and the
/// version `was_encrypted` at its source, it gets SSE-S3. Returns `None` if the version stays plaintext.
pub async fn default_key(store: &dyn ObjectStore, bucket: &Bucket, was_encrypted: bool) -> StoreResult<Option<NewKey>> {
    let mut mode = super::encryption::default_mode(store, bucket).await?;
    if mode.is_none() && was_encrypted {
        mode = Some(EncryptionMode::Store);
    }
    match mode {
        Some(mode) => NewKey::generate(mode, WrappingKey::Managed(store.key_service())).await.map(Some),
        None => Ok(None),
    }
}
