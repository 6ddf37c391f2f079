//! The read-modify-write of a setting (R4): read it from the catalog, commit only if it is unchanged, and otherwise start over.

use cairn_types::BucketId;

use super::{Author, Bucket, BucketSetting, ObjectStore, StoreError, StoreResult};

/// The limit on attempts. An attempt has a conflict only if another change has succeeded, so up to this many simultaneous changes
/// all succeed.
const ATTEMPTS_MAX: usize = 256;

/// Repeats `attempt` while it returns `None`, which stands for a conflict. Errors: [`StoreError::Busy`].
pub async fn retry_on_conflict<T, E: From<StoreError>, Attempt>(attempt: impl Fn() -> Attempt) -> Result<T, E>
where
    Attempt: Future<Output = Result<Option<T>, E>>,
{
    for _ in 0..ATTEMPTS_MAX {
        if let Some(done) = attempt().await? {
            return Ok(done);
        }
    }
    Err(StoreError::Busy("other requests keep changing this setting".to_owned()).into())
}

/// Converts the outcome of a conditional commit for [`retry_on_conflict`]: a failed precondition becomes `None`.
pub fn unless_conflict<T>(outcome: StoreResult<T>) -> StoreResult<Option<T>> {
    match outcome {
        Err(StoreError::PreconditionFailed) => Ok(None),
        outcome => outcome.map(Some),
    }
}

/// Commits the settings that `derive` makes of a bucket's current state, and returns them. `derive` may run several times.
pub async fn update_bucket<E: From<StoreError>, Derived>(
    author: &Author,
    store: &dyn ObjectStore,
    id: BucketId,
    derive: impl Fn(Bucket) -> Derived,
) -> Result<Vec<BucketSetting>, E>
where
    Derived: Future<Output = Result<Vec<BucketSetting>, E>>,
{
    retry_on_conflict(|| async {
        let bucket = store.current_bucket(id).await?;
        let revision = bucket.revision;
        let settings = derive(bucket).await?;
        if settings.is_empty() {
            return Ok(Some(settings));
        }
        let change = BucketSetting::AtRevision { revision, settings: settings.clone() };
        Ok(unless_conflict(store.configure_bucket(author, id, change).await)?.map(|()| settings))
    })
    .await
}
