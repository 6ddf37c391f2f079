//! Commits a bucket's settings. An S3 client's change is unconditional. The console's change applies only if the bucket is still
//! in the state that the console has read (R4).

use std::sync::Arc;

use cairn_store::api::{Bucket, BucketConfigChange, BucketSetting, StoreError, StoreResult, update_bucket};

use super::S3Call;
use crate::error::S3Result;

/// Ties a request about a bucket's settings to one state of the bucket. A read returns this state or a later one. A change fails
/// with `PreconditionFailed` unless the bucket is still in this state. Authorization ignores it. It is a request extension, so no
/// S3 client can set it.
#[derive(Debug, Clone)]
pub struct AsOf(pub Arc<Bucket>);

impl S3Call<'_> {
    fn as_of(&self) -> Option<&Arc<Bucket>> {
        if self.key.is_some() { None } else { self.parts.extensions.get().map(|AsOf(bucket)| bucket) }
    }

    /// The state of the authorized bucket that the handler gets.
    pub(super) fn state_of(&self, authorized: Arc<Bucket>) -> StoreResult<Arc<Bucket>> {
        match self.as_of() {
            Some(state) if state.id == authorized.id => Ok(Arc::clone(state)),
            Some(_) => Err(StoreError::NoSuchBucket),
            None => Ok(authorized),
        }
    }

    /// Replaces a setting.
    pub(super) async fn configure(&self, bucket: &Bucket, setting: BucketSetting) -> StoreResult<()> {
        let setting = match self.as_of() {
            Some(state) => BucketSetting::AtRevision { revision: state.revision, settings: vec![setting] },
            None => setting,
        };
        self.store().configure_bucket(self.author(), bucket.id, setting).await
    }

    /// Replaces or deletes one kind of configuration.
    pub(super) async fn change_config(&self, bucket: &Bucket, change: BucketConfigChange) -> StoreResult<()> {
        self.configure(bucket, BucketSetting::Config(change)).await
    }

    /// Replaces one kind of configuration with what `derive` makes of the bucket's current state.
    pub(super) async fn update_config<Derived>(&self, bucket: &Bucket, derive: impl Fn(Bucket) -> Derived) -> S3Result<()>
    where
        Derived: Future<Output = S3Result<BucketConfigChange>>,
    {
        if let Some(state) = self.as_of() {
            let change = derive(Bucket::clone(state)).await?;
            return Ok(self.change_config(bucket, change).await?);
        }
        let settings = |current| async { Ok(vec![BucketSetting::Config(derive(current).await?)]) };
        update_bucket(self.author(), self.store(), bucket.id, settings).await.map(drop)
    }
}
