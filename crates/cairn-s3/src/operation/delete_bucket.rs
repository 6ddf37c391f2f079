//! `DeleteBucket`.

use cairn_store::api::{Bucket, StoreError, Versioning, too_many_uploads};
use http::StatusCode;

use super::S3Call;
use crate::error::{S3Error, S3Result, code};
use crate::http::response::{self, S3Response};

pub(super) async fn run(call: &S3Call<'_>, bucket: &Bucket) -> S3Result<S3Response> {
    let deleted = call.store().delete_bucket(call.author(), bucket.id).await;
    if matches!(deleted, Ok(()) | Err(StoreError::NoSuchBucket)) {
        call.store().wait_for_cache_expiry().await;
    }
    if deleted == Err(StoreError::BucketNotEmpty)
        && let Some(cause) = too_many_uploads(call.store(), bucket.id).await
    {
        return Err(S3Error::with_message(
            &code::BUCKET_NOT_EMPTY,
            format!("The bucket you tried to delete is not empty. {cause}"),
        ));
    }
    deleted.map_err(|error| match error {
        StoreError::BucketNotEmpty if bucket.versioning != Versioning::Unversioned => S3Error::with_message(
            &code::BUCKET_NOT_EMPTY,
            "The bucket you tried to delete is not empty. You must delete all versions in the bucket.",
        ),
        other => other.into(),
    })?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}
