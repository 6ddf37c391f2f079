//! Commits a change of a bucket's configuration under the request's precondition, and reports an invalid document.

use cairn_admin_api::Revision;
use cairn_s3::error::S3Error;
use cairn_store::api::{Bucket, BucketSetting, update_bucket};

use crate::error::{ApiError, ApiResult};
use crate::request::RequestContext;

/// Stores the settings that `derive` returns for the current bucket, if the request's precondition accepts the `revision` of
/// that bucket. Returns `bucket` with the new configuration.
pub async fn update<Read, Derived>(
    context: &RequestContext,
    mut bucket: Bucket,
    revision: impl Fn(Bucket) -> Read + Copy + Send + Sync,
    derive: impl Fn(Bucket) -> Derived + Copy + Send + Sync,
) -> ApiResult<Bucket>
where
    Read: Future<Output = ApiResult<Revision>> + Send,
    Derived: Future<Output = ApiResult<Vec<BucketSetting>>> + Send,
{
    let checked = |current: Bucket| async move {
        // The revision is read only if the request has a precondition, so that an unconditional request can replace a
        // configuration that is unreadable.
        if context.precondition.is_set() {
            context.precondition.check(&revision(current.clone()).await?)?;
        }
        derive(current).await
    };
    for setting in update_bucket(&context.author, &*context.services()?.objects, bucket.id, checked).await? {
        if let BucketSetting::Config(change) = setting {
            bucket.config.apply(change);
        }
    }
    Ok(bucket)
}

pub fn rejected(kind: &str, error: &S3Error) -> ApiError {
    invalid(kind, error.message())
}

pub fn invalid(kind: &str, cause: &str) -> ApiError {
    let end = if cause.ends_with(['.', '?']) { "" } else { "." };
    ApiError::invalid(format!("the {kind} configuration is invalid: {cause}{end} Nothing was changed."))
}
