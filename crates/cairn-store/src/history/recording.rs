//! Collects the entries of the history where the store commits, whichever API or job asks (H2).
//!
//! A recording begins before the commit and ends when it is dropped. A client that disconnects during its commit therefore still
//! leaves an entry.

use std::sync::{Arc, Weak};

use cairn_types::records::{Caller, Effect, HistoryEntry};
use cairn_types::{BucketId, BucketName, TenantId, WallTime};

use super::History;
use super::saving::Source;
use crate::api::{Bucket, DeleteTarget, Deleted, StoreError, StoreResult};
use crate::author::{ANONYMOUS, Author};
use crate::requests::{Deletion, DeletionOutcome, Origin, RequestRecord};
use crate::store::Store;

/// The operation of a rewind, in the admin API and in the console.
pub const REWIND: &str = "RewindBucket";

impl Author {
    fn source(&self, tenant: TenantId, bucket: &BucketName, is_settings: bool) -> Source {
        let caller = match self.tenant() {
            // The key of another tenant is anonymous here (A2).
            Some(own) if own != tenant => {
                Caller { name: ANONYMOUS.to_owned(), address: self.caller().address, ..Caller::default() }
            }
            _ => self.caller(),
        };
        Source { tenant, bucket: bucket.clone(), operation: self.operation(), caller, is_settings }
    }

    /// The origin of deletions for which no S3 request has a record.
    fn origin(&self) -> Option<Origin> {
        match self.operation() {
            REWIND if self.request_id().is_empty() => Some(Origin::Rewind),
            name => (name == Origin::Lifecycle.name()).then_some(Origin::Lifecycle),
        }
    }

    fn entry(&self, deletion: &Deletion, time: WallTime) -> Option<HistoryEntry> {
        let (effect, version_id) = match &deletion.outcome {
            DeletionOutcome::Unknown => (Effect::Unknown, deletion.version_id),
            // Deletions of missing keys cost a client nothing, and would push other entries out.
            DeletionOutcome::Failed(_) | DeletionOutcome::Done(Deleted { changed: false, .. }) => return None,
            DeletionOutcome::Done(Deleted { version_id, is_delete_marker: false, .. }) => (Effect::Deleted, *version_id),
            DeletionOutcome::Done(_) if deletion.version_id.is_some() => (Effect::MarkerRemoved, deletion.version_id),
            DeletionOutcome::Done(deleted) => (Effect::MarkerAdded, deleted.version_id),
        };
        Some(HistoryEntry { time, request_id: self.request_id().to_owned(), key: deletion.key.clone(), version_id, effect })
    }
}

/// The deletions of one commit. Their outcome is unknown until the commit returns.
pub(crate) struct Recording {
    history: Arc<History>,
    author: Author,
    bucket: Arc<Bucket>,
    pub(crate) deletions: Vec<Deletion>,
}

impl Recording {
    /// Begins to record a commit of lifecycle rules.
    pub(crate) fn of_lifecycle(history: Arc<History>, bucket: Arc<Bucket>, deletions: Vec<Deletion>) -> Self {
        Self { history, author: Author::LIFECYCLE.clone(), bucket, deletions }
    }

    /// Ends with the result of each deletion, or of the whole commit.
    fn end(mut self, results: Result<&[StoreResult<Deleted>], &StoreError>) {
        match results {
            Err(StoreError::OutcomeUnknown(_)) => {}
            Err(_) => self.deletions.clear(),
            Ok(results) => {
                let done = |(deletion, result): (Deletion, &StoreResult<Deleted>)| {
                    Some(Deletion { outcome: DeletionOutcome::Done(result.clone().ok()?), ..deletion })
                };
                self.deletions = std::mem::take(&mut self.deletions).into_iter().zip(results).filter_map(done).collect();
            }
        }
    }
}

impl Drop for Recording {
    fn drop(&mut self) {
        let Self { history, author, bucket, deletions } = self;
        let time = history.now();
        let entries: Vec<_> = deletions.iter().filter_map(|deletion| author.entry(deletion, time)).collect();
        if entries.is_empty() {
            return;
        }
        history.add(author.source(bucket.tenant, &bucket.name, false), entries);
        if let Some(origin) = author.origin() {
            let Caller { name, session, .. } = author.caller();
            let administrator = session.as_ref().map(|credential| format!("{name} ({credential})"));
            let record = RequestRecord::of_store(origin, time, Arc::clone(bucket), std::mem::take(deletions));
            history.core.config.views.publish(&Arc::new(RequestRecord { administrator, ..record }));
        }
    }
}

/// A running change of a bucket.
struct BucketChange<'a> {
    history: Arc<History>,
    author: &'a Author,
    tenant: TenantId,
    name: &'a BucketName,
    /// `None` if nothing has changed.
    effect: Option<Effect>,
}

impl Drop for BucketChange<'_> {
    fn drop(&mut self) {
        let Self { history, author, tenant, name, effect } = self;
        if let Some(effect) = *effect
            && author.note_change(name)
        {
            let request_id = author.request_id().to_owned();
            let entry = HistoryEntry { time: history.now(), request_id, key: String::new(), version_id: None, effect };
            history.add(author.source(*tenant, name, true), vec![entry]);
        }
    }
}

impl Store {
    fn history(&self) -> Option<Arc<History>> {
        self.core.history.get().and_then(Weak::upgrade)
    }

    /// Runs and records a commit that deletes these targets. `results` gives the result of each.
    pub(crate) async fn record_deletions<T>(
        &self,
        author: &Author,
        (bucket, targets): (BucketId, &[DeleteTarget]),
        commit: impl Future<Output = StoreResult<T>>,
        results: fn(&T) -> Vec<StoreResult<Deleted>>,
    ) -> StoreResult<T> {
        let Some(history) = self.history() else { return commit.await };
        let Some(bucket) = self.settings.bucket_by_id(&self.core, bucket).await? else { return commit.await };
        history.make_room().await;
        let _running = Arc::clone(&history.changes).read_owned().await;
        let unknown = |DeleteTarget { key, version_id, .. }: &DeleteTarget| Deletion {
            key: key.to_string(),
            version_id: *version_id,
            outcome: DeletionOutcome::Unknown,
        };
        let author = author.clone();
        let recording = Recording { history, author, bucket, deletions: targets.iter().map(unknown).collect() };
        let outcome = commit.await;
        recording.end(outcome.as_ref().map(results).as_deref().map_err(|error| *error));
        outcome
    }

    /// Runs and records a change of the bucket with this ID.
    pub(crate) async fn record_change<T>(
        &self,
        author: &Author,
        id: BucketId,
        change: impl Future<Output = StoreResult<T>>,
    ) -> StoreResult<T> {
        if self.history().is_none() || !author.records_settings() {
            return change.await;
        }
        let Some(bucket) = self.settings.bucket_by_id(&self.core, id).await? else { return change.await };
        self.record_named(author, (bucket.tenant, &bucket.name), change, StoreError::is_outcome_unknown).await
    }

    /// Runs and records a change of the bucket with this name. `is_unknown` says whether it may have happened despite an error.
    pub(crate) async fn record_named<T, E>(
        &self,
        author: &Author,
        (tenant, name): (TenantId, &BucketName),
        change: impl Future<Output = Result<T, E>>,
        is_unknown: fn(&E) -> bool,
    ) -> Result<T, E> {
        let Some(history) = self.history().filter(|_| author.records_settings()) else { return change.await };
        let _running = Arc::clone(&history.changes).read_owned().await;
        let mut recording = BucketChange { history, author, tenant, name, effect: Some(Effect::Unknown) };
        let outcome = change.await;
        recording.effect = match &outcome {
            Ok(_) => Some(Effect::BucketChanged),
            Err(error) => is_unknown(error).then_some(Effect::Unknown),
        };
        drop(recording);
        outcome
    }
}
