//! Collects the entries of the history where the store commits, whichever API or job asks (H2).
//!
//! A recording begins before the commit and ends when it is dropped. A client that disconnects during its commit therefore still
//! leaves an entry.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_catalog::{CatalogError, FoundBucket, NullVersion};
use cairn_types::records::{Caller, Effect, HistoryEntry};
use cairn_types::{BucketName, TenantId, VersionId};
use tokio::sync::OwnedRwLockReadGuard;

use super::saving::Source;
use super::{Detail, History};
use crate::api::{Bucket, DeleteTarget, Deleted, SourceVersion, StoreError};
use crate::author::{ANONYMOUS, Author};
use crate::core::Core;
use crate::requests::{Deletion, DeletionOutcome, Origin, RequestRecord};

/// The operation of a rewind, in the admin API and in the console.
pub const REWIND: &str = "RewindBucket";
/// How often a job checks whether the history has started.
const START_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The error of a commit.
pub(crate) trait CommitError {
    fn may_have_committed(&self) -> bool;
}

impl CommitError for StoreError {
    fn may_have_committed(&self) -> bool {
        self.is_outcome_unknown()
    }
}

impl CommitError for CatalogError {
    fn may_have_committed(&self) -> bool {
        matches!(self, Self::OutcomeUnknown(_))
    }
}

/// The name under which the history keeps a bucket's entries. A bucket in the trash keeps its former name.
#[derive(Debug, Clone)]
pub(crate) struct HistoryName {
    pub tenant: TenantId,
    pub bucket: BucketName,
    is_in_trash: bool,
    /// The settings that decide about server access logs.
    settings: Option<Arc<Bucket>>,
}

impl HistoryName {
    pub(crate) fn new(tenant: TenantId, bucket: BucketName) -> Self {
        Self { tenant, bucket, is_in_trash: false, settings: None }
    }
}

impl From<Arc<Bucket>> for HistoryName {
    fn from(bucket: Arc<Bucket>) -> Self {
        Self { tenant: bucket.tenant, bucket: bucket.name.clone(), is_in_trash: false, settings: Some(bucket) }
    }
}

impl From<FoundBucket> for HistoryName {
    fn from(found: FoundBucket) -> Self {
        match &found.record.trashed {
            Some(former) => Self { is_in_trash: true, ..Self::new(former.tenant, former.name.clone()) },
            None => Arc::new(Bucket::from(found)).into(),
        }
    }
}

impl From<&DeleteTarget> for Deletion {
    fn from(target: &DeleteTarget) -> Self {
        Self { key: target.key.to_string(), version_id: target.version_id, outcome: DeletionOutcome::Unknown }
    }
}

/// What a commit changes.
enum Subject {
    Nothing,
    Deletions(Vec<Deletion>),
    Bucket(Detail),
    /// A rewind makes a copy of this version current.
    Restored(SourceVersion),
}

/// A running commit. Its outcome is unknown until the recording is ended.
#[must_use = "end it with the outcome of the commit"]
#[derive(Default)]
pub(crate) struct Recording<'a>(Option<Box<RunningCommit<'a>>>);

struct RunningCommit<'a> {
    history: Arc<History>,
    author: &'a Author,
    name: HistoryName,
    subject: Subject,
    has_committed: bool,
    _change: OwnedRwLockReadGuard<()>,
}

impl Recording<'_> {
    /// Ends a commit that makes either all of the changes that were announced when the recording began, or none.
    pub(crate) fn end<T>(self, outcome: &Result<T, impl CommitError>) {
        self.end_with(outcome, |_, announced| announced);
    }

    /// Ends a commit that returns a result for each announced deletion.
    pub(crate) fn end_each<E: CommitError>(self, outcome: &Result<Vec<Result<Deleted, E>>, E>) {
        self.end_with(outcome, |results, announced| {
            let mut done = Vec::new();
            for (deletion, result) in announced.into_iter().zip(results) {
                if let Ok(deleted) = result {
                    done.push(deletion.done(deleted));
                }
            }
            done
        });
    }

    /// Ends a commit. `done` turns the announced deletions into those that it has made.
    pub(crate) fn end_with<T>(
        self,
        outcome: &Result<T, impl CommitError>,
        done: impl FnOnce(&T, Vec<Deletion>) -> Vec<Deletion>,
    ) {
        let Some(mut running) = self.0 else { return };
        running.has_committed = outcome.is_ok();
        match (outcome, &mut running.subject) {
            (Ok(result), Subject::Deletions(deletions)) => *deletions = done(result, std::mem::take(deletions)),
            (Err(error), subject) if !error.may_have_committed() => *subject = Subject::Nothing,
            _ => {}
        }
    }
}

/// The author as a tenant's history names it. The key of another tenant is anonymous there (A2).
pub(super) fn caller_in(tenant: TenantId, author: &Author) -> Caller {
    match author.tenant() {
        Some(own) if own != tenant => {
            Caller { name: ANONYMOUS.to_owned(), address: author.caller().address, ..Caller::default() }
        }
        _ => author.caller(),
    }
}

impl RunningCommit<'_> {
    fn add(&self, detail: &Detail, entries: Vec<HistoryEntry>) {
        let Self { history, author, name, .. } = self;
        let caller = caller_in(name.tenant, author);
        let operation = detail.join(author.operation());
        let is_settings = entries.iter().all(|entry| entry.key.is_empty());
        history.add(Source { tenant: name.tenant, bucket: name.bucket.clone(), operation, caller, is_settings }, entries);
    }

    /// Passes deletions for which no S3 request has a record to the access logs and the traces.
    fn publish(&self, deletions: Vec<Deletion>) {
        let origin = match self.author.operation() {
            REWIND if self.author.request_id().is_empty() => Origin::Rewind,
            name if name == Origin::Lifecycle.name() => Origin::Lifecycle,
            _ => return,
        };
        let Some(bucket) = self.name.settings.clone() else { return };
        let Caller { name, session, .. } = self.author.caller();
        let administrator = session.map(|credential| format!("{name} ({credential})"));
        let record = RequestRecord::of_store(origin, self.history.now(), bucket, deletions);
        self.history.core.config.views.publish(&Arc::new(RequestRecord { administrator, ..record }));
    }
}

impl Drop for RunningCommit<'_> {
    fn drop(&mut self) {
        let subject = std::mem::replace(&mut self.subject, Subject::Nothing);
        let time = self.history.now();
        let request_id = self.author.request_id();
        let entry = |key: &str, version_id, effect| HistoryEntry {
            time,
            request_id: request_id.to_owned(),
            key: key.to_owned(),
            version_id,
            effect,
        };
        let changed = if self.has_committed { Effect::Changed } else { Effect::Unknown };
        match subject {
            Subject::Bucket(detail) if self.author.note_change(&self.name.bucket, detail.join("")) => {
                self.add(&detail, vec![entry("", None, changed)]);
            }
            Subject::Nothing | Subject::Bucket(_) => {}
            Subject::Restored(version) => {
                self.add(&Detail::None, vec![entry(version.key.as_str(), Some(version.version_id), changed)]);
            }
            Subject::Deletions(deletions) => {
                let mut entries = Vec::new();
                for deletion in &deletions {
                    report_effects(deletion, |version_id, effect| entries.push(entry(&deletion.key, version_id, effect)));
                }
                if !entries.is_empty() {
                    self.add(if self.name.is_in_trash { &Detail::InTrash } else { &Detail::None }, entries);
                    self.publish(deletions);
                }
            }
        }
    }
}

/// Reports what a deletion did to each version. While versioning is suspended, it can delete a version and add a marker.
fn report_effects(deletion: &Deletion, mut report: impl FnMut(Option<VersionId>, Effect)) {
    match &deletion.outcome {
        DeletionOutcome::Unknown => report(deletion.version_id, Effect::Unknown),
        // A deletion that changed nothing gets no entry. Deleting missing keys costs a client nothing, and their entries would
        // push other entries out of the history.
        DeletionOutcome::Failed(_) | DeletionOutcome::Done(Deleted { changed: false, .. }) => {}
        DeletionOutcome::Done(Deleted { version_id, is_delete_marker: false, .. }) => report(*version_id, Effect::Deleted),
        DeletionOutcome::Done(_) if deletion.version_id.is_some() => report(deletion.version_id, Effect::MarkerRemoved),
        DeletionOutcome::Done(deleted) => {
            match deleted.null_version {
                NullVersion::Unaffected => {}
                NullVersion::Replaced => report(Some(VersionId::Null), Effect::Deleted),
                NullVersion::Unknown => report(Some(VersionId::Null), Effect::Unknown),
            }
            report(deleted.version_id, Effect::MarkerAdded);
        }
    }
}

impl Core {
    pub(crate) fn history(&self) -> Option<Arc<History>> {
        self.history.get().and_then(Weak::upgrade)
    }

    /// Waits until the history has started, because a gateway's jobs start earlier. A job that deletes calls this first. Returns
    /// `false` if the store is stopping, and the job then ends its round.
    pub(crate) async fn wait_for_history(&self) -> bool {
        while self.config.has_history && self.history.get().is_none() {
            if self.stopping.load(Ordering::Relaxed) {
                return false;
            }
            tokio::time::sleep(START_POLL_INTERVAL).await;
        }
        true
    }

    async fn record<'a>(&self, author: &'a Author, name: HistoryName, subject: Subject) -> Recording<'a> {
        let Some(history) = self.history() else { return Recording::default() };
        history.prepare().await;
        let change = Arc::clone(&history.changes).read_owned().await;
        Recording(Some(Box::new(RunningCommit { history, author, name, subject, has_committed: false, _change: change })))
    }

    /// Begins to record a commit that may make these deletions.
    pub(crate) async fn record_deletions<'a>(&self, author: &'a Author, name: HistoryName, of: Vec<Deletion>) -> Recording<'a> {
        self.record(author, name, Subject::Deletions(of)).await
    }

    /// Begins to record a change of a bucket.
    pub(crate) async fn record_change<'a>(&self, author: &'a Author, name: HistoryName, detail: Detail) -> Recording<'a> {
        if author.records_settings() { self.record(author, name, Subject::Bucket(detail)).await } else { Recording::default() }
    }

    /// Begins to record that a rewind restores a version.
    pub(crate) async fn record_restore<'a>(&self, author: &'a Author, name: HistoryName, of: SourceVersion) -> Recording<'a> {
        self.record(author, name, Subject::Restored(of)).await
    }
}
