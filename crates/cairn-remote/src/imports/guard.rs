//! Stops an import whose source is another server, or is suddenly much emptier (I7).

use std::time::Duration;

use cairn_admin_api as api;
use cairn_s3_wire::text::date;
use cairn_store::api::Author;
use cairn_types::BucketId;
use cairn_types::records::{ImportProgress, ImportRecord, ImportSurvey};
use xxhash_rust::xxh3::xxh3_128;

use super::source::SourceBucket;
use super::{Import, Imports};
use crate::{RemoteError, RemoteResult};

/// The entry of [`ImportRecord::documents`] that identifies the source bucket.
pub const SOURCE: &str = "source";
/// A source that has lost fewer versions than this, and is not empty, is not much emptier.
const LOST_VERSIONS_MIN: u64 = 10;

/// The stored mark of an emptied source. Older gateways write and read it too, so it must never change.
const EMPTIER: &str = "the source is much emptier";

/// Whether the job has stopped at an emptied source.
pub fn is_emptied(progress: &ImportProgress) -> bool {
    progress.error.as_ref().is_some_and(|(error, _)| error.starts_with(EMPTIER))
}

/// The recorded identity of the source. Release 0.3.0 recorded none.
pub fn recorded_source(record: &ImportRecord) -> Option<[u8; 16]> {
    record.documents.iter().find(|(name, _)| name == SOURCE).map(|(_, digest)| *digest)
}

impl SourceBucket {
    async fn creation_date(&self, age_max: Duration) -> RemoteResult<Option<String>> {
        Ok(self.client.bucket_list(age_max).await?.and_then(|buckets| buckets.get(&self.name).cloned()))
    }

    pub async fn is_empty(&self) -> RemoteResult<bool> {
        let page = self.page("", None, None, 1).await?;
        Ok(page.entries.is_empty() && page.through.is_none())
    }

    /// S3 has no ID for a server or a bucket. The bucket's creation date stands for one, or else the server's URL.
    pub async fn identity(&self, age_max: Duration) -> RemoteResult<[u8; 16]> {
        let created = self.creation_date(age_max).await?.filter(|date| !date.is_empty());
        Ok(xxh3_128(created.as_deref().unwrap_or(self.client.url()).as_bytes()).to_be_bytes())
    }
}

impl Import {
    fn stopped(&self, why: &str) -> RemoteError {
        let ImportRecord { remote, source_bucket, .. } = &self.record;
        RemoteError::Conflict(format!(
            "{why}. The import removes no more copies. \
             If the remote is wrong, correct it with `cairn admin remote set {remote} --s3 URL`. \
             If it is right, run `cairn admin import confirm {remote}/{source_bucket}`, which removes what the source lacks. \
             If the source's data is lost, keep the copy with `cairn admin import switch {remote}/{source_bucket} --force`"
        ))
    }

    /// Fails unless the source was the one that the import has been copying, at most `age_max` ago.
    pub(super) async fn check_identity(&self, age_max: Duration) -> RemoteResult<()> {
        match recorded_source(&self.record) {
            Some(recorded) if recorded != self.source.identity(age_max).await? => {
                Err(self.stopped("the remote leads to another server, or its bucket was deleted or created again"))
            }
            Some(_) => Ok(()),
            None => self.check_not_itself(age_max).await,
        }
    }

    /// Runs before a copy is removed or hidden. A client's request can get here before the job has counted the source.
    pub(super) async fn check_before_loss(&self) -> RemoteResult<()> {
        self.check_identity(Duration::ZERO).await?;
        if self.pacer.is_none() && self.source.is_empty().await? {
            self.check_not_emptied(self.store.import_progress(self.bucket.id).await?.survey.versions).await?;
        }
        Ok(())
    }

    async fn check_not_itself(&self, age_max: Duration) -> RemoteResult<()> {
        let own = date::iso8601_whole_seconds(self.bucket.created_ms);
        // Another tenant's bucket of this name can be from the same second.
        if self.source.creation_date(age_max).await?.is_some_and(|created| created.as_bytes() == own)
            && self.source.client.account().await? == Some(self.bucket.owner.to_string())
        {
            return Err(RemoteError::Conflict(format!(
                "the remote leads to this store, and a bucket cannot be its own source. Give it the source's address with \
                 `cairn admin remote set {} --s3 URL`",
                self.record.remote
            )));
        }
        Ok(())
    }

    /// Fails if the source has fewer than half of the versions that it had before.
    pub(super) async fn check_not_emptied(&self, before: u64) -> RemoteResult<()> {
        let mut survey = ImportSurvey::default();
        while survey.versions.saturating_mul(2) < before {
            let now = survey.versions;
            if survey.is_finished && (now == 0 || before - now >= LOST_VERSIONS_MIN) {
                return Err(self.stopped(&format!("{EMPTIER}: it lists {now} versions, and had {before}")));
            } else if survey.is_finished {
                break;
            }
            survey = self.survey(survey).await?;
        }
        Ok(())
    }
}

impl Imports {
    /// Takes what the remote leads to now as the source.
    pub(super) async fn adopt_source(&self, author: &Author, import: &Import) -> RemoteResult<()> {
        import.check_not_itself(Duration::ZERO).await?;
        import.source.page("", None, None, 1).await?;
        let identity = import.source.identity(Duration::ZERO).await?;
        self.change_record(author, import.bucket.id, import.record.phase, |record| {
            record.documents.retain(|(name, _)| name != SOURCE);
            record.documents.push((SOURCE.to_owned(), identity));
        })
        .await
    }

    /// Lets a stopped import continue with the source as it is now.
    pub async fn confirm_source(&self, author: &Author, id: BucketId) -> RemoteResult<api::Import> {
        let import = self.running(id).await?;
        self.adopt_source(author, &import).await?;
        let survey = import.survey(ImportSurvey::default()).await?;
        import.store.change_import(id, |progress| (progress.survey, progress.running) = (survey.clone(), None)).await?;
        // Gateways serve clients with the record in their cache.
        self.objects.wait_for_cache_expiry().await;
        self.request_pass(author, id).await
    }
}
