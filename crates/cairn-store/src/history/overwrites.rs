//! Records the writes that replace a current version (H2).
//!
//! Every PUT passes here, and only its commit tells whether it overwrites. Until then, nothing is allocated.

use std::sync::Arc;

use cairn_types::records::{Effect, HistoryEntry};
use cairn_types::{BucketId, ObjectKey, VersionId};
use tokio::sync::OwnedRwLockReadGuard;

use super::recording::caller_in;
use super::saving::Source;
use super::{CommitError, History, REWIND, rows};
use crate::api::{Author, Bucket, StoreResult, Written};
use crate::store::Store;

/// A running write. If it is dropped before its end, it leaves an entry with an unknown outcome.
#[must_use = "end it with the outcome of the commit"]
pub(crate) struct WriteRecording<'a>(Option<RunningWrite<'a>>);

struct RunningWrite<'a> {
    history: Arc<History>,
    author: &'a Author,
    bucket: Arc<Bucket>,
    key: &'a ObjectKey,
    _write: OwnedRwLockReadGuard<()>,
}

impl WriteRecording<'_> {
    pub(crate) fn end(mut self, outcome: &Result<Written, impl CommitError>) {
        let Some(running) = self.0.take() else { return };
        match outcome {
            Ok(written) => match written.has_overwritten {
                Some(true) => running.add(Some(written.version_id), Effect::Overwritten),
                Some(false) => {}
                None => running.add(Some(written.version_id), Effect::Unknown),
            },
            Err(error) if error.may_have_committed() => running.add(None, Effect::Unknown),
            Err(_) => {}
        }
    }
}

impl Drop for WriteRecording<'_> {
    fn drop(&mut self) {
        if let Some(running) = &self.0 {
            running.add(None, Effect::Unknown);
        }
    }
}

impl RunningWrite<'_> {
    fn add(&self, version_id: Option<VersionId>, effect: Effect) {
        let Self { history, author, bucket, key, .. } = self;
        let source = Source {
            tenant: rows::overwrites_of(bucket.tenant),
            bucket: bucket.name.clone(),
            operation: author.operation().to_owned(),
            caller: caller_in(bucket.tenant, author),
            is_settings: false,
        };
        let request_id = author.request_id().to_owned();
        let entry = HistoryEntry { time: history.now(), request_id, key: key.as_str().to_owned(), version_id, effect };
        history.add_overwrite(source, entry);
    }
}

impl Store {
    /// Begins to record a write of a key. The writes of jobs get no entries, and those of a rewind have their own.
    pub(crate) async fn record_write<'a>(
        &self,
        author: &'a Author,
        id: BucketId,
        key: &'a ObjectKey,
    ) -> StoreResult<WriteRecording<'a>> {
        let is_recorded = !author.is_job() && author.operation() != REWIND;
        let Some(history) = self.core.history().filter(|_| is_recorded) else { return Ok(WriteRecording(None)) };
        // The request has looked its bucket up, so the cache lacks it only after an eviction.
        let mut found = self.settings.last_seen_bucket(id);
        if found.is_none() {
            found = Box::pin(self.settings.bucket_by_id(&self.core, id)).await?;
        }
        let Some(bucket) = found else { return Ok(WriteRecording(None)) };
        let write = Arc::clone(&history.writes).read_owned().await;
        Ok(WriteRecording(Some(RunningWrite { history, author, bucket, key, _write: write })))
    }
}
