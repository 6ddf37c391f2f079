//! Stops an import whose source is another server, or is much emptier than it was (I7).

use std::time::Duration;

use cairn_admin_api as api;
use cairn_s3_wire::text::date;
use cairn_store::api::Author;
use cairn_types::BucketId;
use cairn_types::records::{ImportRecord, ImportSurvey};
use cairn_types::sentences::EMPTIED;
use xxhash_rust::xxh3::xxh3_128;

use super::removed::kept_copies;
use super::source::{Entry, SourceBucket};
use super::verdict::{ImportNote, change_note, load_note};
use super::{Import, Imports};
use crate::{RemoteError, RemoteResult};

/// The entry of [`ImportRecord::documents`] that identifies the source bucket.
pub const SOURCE: &str = "source";
const PAGE: u32 = 1000;
/// A confirmation counts about this many versions while its request waits. The next pass counts the rest.
const CONFIRMED_VERSIONS_MAX: u64 = 20_000;

/// The recorded identity of the source. Release 0.3.0 recorded none.
pub fn recorded_source(record: &ImportRecord) -> Option<[u8; 16]> {
    record.documents.iter().find(|(name, _)| name == SOURCE).map(|(_, digest)| *digest)
}

impl SourceBucket {
    async fn creation_date(&self, age_max: Duration) -> RemoteResult<Option<String>> {
        Ok(self.client.bucket_list(age_max).await?.and_then(|buckets| buckets.get(&self.name).cloned()))
    }

    pub async fn is_empty(&self) -> RemoteResult<bool> {
        let page = self.probe().await?;
        Ok(page.entries.is_empty() && page.through.is_none())
    }

    /// A digest that identifies the source bucket. S3 has no ID for a server or a bucket, so this hashes the bucket's creation
    /// date, or the server's URL if that date is unknown.
    pub async fn identity(&self, age_max: Duration) -> RemoteResult<[u8; 16]> {
        let created = self.creation_date(age_max).await?.filter(|date| !date.is_empty());
        Ok(xxh3_128(created.as_deref().unwrap_or(self.client.url()).as_bytes()).to_be_bytes())
    }
}

impl Import {
    /// The message of an import that this guard stops.
    fn stopped(&self, why: &str) -> String {
        let ImportRecord { remote, source_bucket, .. } = &self.record;
        format!(
            "{why}. The import removes no more copies, and the removed ones do not expire. \
             If the remote is wrong, correct it with `cairn admin remote set {remote} --s3 URL`. \
             If it is right, run `cairn admin import confirm {remote}/{source_bucket}`, which removes what the source lacks. \
             If the source's data is lost, keep the copy with `cairn admin import switch {remote}/{source_bucket} --force`"
        )
    }

    /// Fails unless the source is the one that the import has been copying. The check may use a bucket list that is up to
    /// `age_max` old.
    pub(super) async fn check_identity(&self, age_max: Duration) -> RemoteResult<()> {
        match recorded_source(&self.record) {
            Some(recorded) if recorded != self.source.identity(age_max).await? => Err(RemoteError::Conflict(
                self.stopped("the remote leads to another server, or its bucket was deleted or created again"),
            )),
            Some(_) => Ok(()),
            None => self.check_not_itself(age_max).await,
        }
    }

    /// Runs before a copy is removed or hidden. A client's request can get here before the job has counted the source.
    pub(super) async fn check_before_loss(&self) -> RemoteResult<()> {
        self.check_identity(Duration::ZERO).await?;
        // Only the job's `Import` has a pacer. The request of an administrator counts as that of a client.
        let is_client_request = self.pacer.is_none();
        if is_client_request {
            self.check_not_empty().await?;
        }
        Ok(())
    }

    /// Fails if I7 suspects the source.
    pub(super) async fn check_source(&self) -> RemoteResult<()> {
        self.check_identity(Duration::ZERO).await?;
        self.check_not_emptied().await
    }

    /// Like [`Self::check_source`], for an import that is cancelled before the switch. It also counts the copy's versions,
    /// because the baseline lacks those of the page that is being copied.
    pub(super) async fn check_before_stop(&self) -> RemoteResult<()> {
        self.check_identity(Duration::ZERO).await?;
        self.check_half_of(self.baseline().await?.max(self.copied_versions(u64::MAX).await?)).await
    }

    /// Checks the source at the start of a pass. The first pass after an administrator's confirmation also finishes counting the
    /// source's versions.
    pub(super) async fn check_before_pass(&self) -> RemoteResult<()> {
        let before = load_note(&self.store, self.bucket.id).await?;
        if before.needs_count {
            let count = self.count_versions(u64::MAX).await?;
            let finish = |note: &mut ImportNote| {
                // Another confirmation may have reset the baseline meanwhile.
                if note.baseline == before.baseline {
                    note.baseline = note.baseline.max(Some(count));
                    note.needs_count = false;
                }
            };
            change_note(&self.store, self.bucket.id, finish).await?;
        }
        self.check_not_emptied().await
    }

    /// The part of [`Self::check_not_emptied`] that needs only one request.
    pub(super) async fn check_not_empty(&self) -> RemoteResult<()> {
        if self.source.is_empty().await? {
            self.check_not_emptied().await?;
        }
        Ok(())
    }

    async fn check_not_itself(&self, age_max: Duration) -> RemoteResult<()> {
        let own = date::iso8601_whole_seconds(self.bucket.created_ms);
        // Compare the owner too, because another tenant's bucket of this name can have been created in the same second.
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

    /// Fails if the source has fewer than half of the baseline's versions.
    pub(super) async fn check_not_emptied(&self) -> RemoteResult<()> {
        self.check_half_of(self.baseline().await?).await
    }

    async fn check_half_of(&self, baseline: u64) -> RemoteResult<()> {
        let half = baseline.div_ceil(2);
        let count = self.count_versions(half).await?;
        if count < half {
            return Err(RemoteError::Emptied(self.stopped(&format!("{EMPTIED}: it lists {count} versions, and had {baseline}"))));
        }
        Ok(())
    }

    /// Counts the source's versions without delete markers, until it has found `enough`.
    async fn count_versions(&self, enough: u64) -> RemoteResult<u64> {
        let mut count = 0;
        let mut after = None;
        while count < enough {
            let page = self.source.page("", None, after.as_deref(), PAGE).await?;
            let versions = page.entries.into_iter().filter_map(Entry::into_key).flat_map(|(_, versions)| versions);
            count += versions.filter(|version| !version.is_marker).count() as u64;
            if let Some(pacer) = &self.pacer {
                pacer.record_page();
            }
            after = page.through;
            if after.is_none() {
                break;
            }
        }
        Ok(count)
    }

    /// The most versions that the import has had from the source.
    async fn baseline(&self) -> RemoteResult<u64> {
        if let Some(baseline) = load_note(&self.store, self.bucket.id).await?.baseline {
            return Ok(baseline);
        }
        // Backups, migrations and release 0.6.0 leave no baseline, so estimate one. It includes the removed copies, because the
        // source may have had all of them at once.
        let listed = self.store.import_progress(self.bucket.id).await?.survey.versions;
        let kept = kept_copies(&self.remotes, &self.bucket, &self.record).await?;
        let estimate = self.copied_versions(listed).await? + kept.versions;
        change_note(&self.store, self.bucket.id, |note| note.baseline = note.baseline.or(Some(estimate))).await?;
        Ok(estimate)
    }

    /// The copy's versions without delete markers, but at most the `listed` entries of the source.
    async fn copied_versions(&self, listed: u64) -> RemoteResult<u64> {
        let usage = self.store.usage(self.bucket.id).await?;
        Ok(listed.min(usage.objects + usage.noncurrent_versions))
    }

    /// Raises the baseline to the versions that the copy has now.
    pub(super) async fn raise_baseline(&self, listed: u64) -> RemoteResult<()> {
        let copied = self.copied_versions(listed).await?;
        if copied > self.baseline().await? {
            change_note(&self.store, self.bucket.id, |note| note.baseline = note.baseline.max(Some(copied))).await?;
        }
        Ok(())
    }

    /// Checks the source at the end of a pass that found `listed` entries. The source may have lost its data after the count at
    /// the start of the pass.
    pub(super) async fn check_after_pass(&self, listed: u64) -> RemoteResult<()> {
        if self.copied_versions(listed).await? < self.baseline().await?.div_ceil(2) {
            self.check_not_emptied().await?;
        }
        // After the switch, the bucket also has the versions of clients.
        if self.record.switched.is_none() {
            self.raise_baseline(listed).await?;
        }
        Ok(())
    }
}

impl Imports {
    /// Takes what the remote leads to now as the source.
    pub(super) async fn adopt_source(&self, author: &Author, import: &Import) -> RemoteResult<()> {
        import.check_not_itself(Duration::ZERO).await?;
        import.source.probe().await?;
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
        let count = import.count_versions(CONFIRMED_VERSIONS_MAX).await?;
        let reset = |note: &mut ImportNote| {
            note.baseline = Some(count);
            note.needs_count = true;
        };
        self.change_note(id, reset).await?;
        import
            .store
            .change_import(id, |progress| {
                progress.survey = survey.clone();
                progress.running = None;
            })
            .await?;
        // Wait until every gateway has the new identity, because gateways serve clients with the cached record.
        self.objects.wait_for_cache_expiry().await;
        self.request_pass(author, id).await
    }
}
