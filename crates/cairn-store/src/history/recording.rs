//! Collects the entries of the history where the store commits, whichever API or job asks (H2).
//!
//! The author belongs to the task. A recording begins before the commit and ends when it is dropped. A client that disconnects
//! during its commit therefore still leaves an entry.

use std::net::IpAddr;
use std::sync::{Arc, Weak};

use cairn_types::records::{Caller, Effect, HistoryEntry};
use cairn_types::{BucketId, BucketName, TenantId, WallTime};
use parking_lot::Mutex;

use super::History;
use super::saving::Source;
use crate::api::{AccessKey, Bucket, DeleteTarget, Deleted, StoreError, StoreResult};
use crate::requests::{Deletion, DeletionOutcome, Origin, RequestRecord};
use crate::store::Store;

/// The operation of a rewind, in the admin API and in the console.
pub const REWIND: &str = "RewindBucket";
/// The name of every store administrator. A tenant must not see the rest of such a caller.
pub const STORE_ADMINISTRATOR: &str = "store administrator";
const ANONYMOUS: &str = "anonymous";

tokio::task_local! {
    static AUTHOR: Option<Arc<Author>>;
}

/// Attributes the changes of `work` to an author. Without one, only its deletions are recorded.
pub fn by_author<F: Future>(author: Option<Author>, work: F) -> impl Future<Output = F::Output> {
    AUTHOR.scope(author.map(Arc::new), work)
}

fn task_author() -> Option<Arc<Author>> {
    AUTHOR.try_with(Clone::clone).ok().flatten()
}

/// Who makes the changes of one operation.
#[derive(Debug, Default)]
pub struct Author {
    operation: &'static str,
    caller: Caller,
    /// The tenant of the caller's access key.
    tenant: Option<TenantId>,
    request_id: String,
    /// The bucket whose change was recorded last. An operation can need several commits, and gets one entry.
    changed: Mutex<Option<BucketName>>,
}

impl Author {
    /// The client of an S3 request.
    #[must_use]
    pub fn client(operation: &'static str, key: Option<&AccessKey>, address: Option<IpAddr>, request_id: &str) -> Self {
        let name = key.map(|key| match (&key.role, &key.user) {
            (Some(role), _) => format!("role {}", role.name),
            (None, Some(user)) => format!("user {}", user.name),
            (None, None) => format!("account {}", key.account_name),
        });
        let caller = Caller {
            name: name.unwrap_or_else(|| ANONYMOUS.to_owned()),
            access_key_id: key.map(|key| key.access_key_id.to_string()),
            session: key.and_then(|key| Some(key.session.as_ref()?.name.clone())).filter(|name| !name.is_empty()),
            address: address.map(|address| address.to_string()),
        };
        Self { operation, caller, tenant: key.map(|key| key.tenant), request_id: request_id.to_owned(), ..Self::default() }
    }

    /// A caller of the admin API, with their name in the audit log.
    #[must_use]
    pub fn administrator(operation: &'static str, is_confined: bool, name: String, address: Option<IpAddr>) -> Self {
        let caller = Caller {
            name: if is_confined { "tenant administrator" } else { STORE_ADMINISTRATOR }.to_owned(),
            access_key_id: None,
            session: Some(name),
            address: address.map(|address| address.to_string()),
        };
        Self { operation, caller, ..Self::default() }
    }

    fn job(operation: &'static str, name: &str) -> Arc<Self> {
        Arc::new(Self { operation, caller: Caller { name: name.to_owned(), ..Caller::default() }, ..Self::default() })
    }

    fn source(&self, tenant: TenantId, bucket: &BucketName, is_settings: bool) -> Source {
        let caller = match self.tenant {
            // The key of another tenant is anonymous here (A2).
            Some(own) if own != tenant => {
                Caller { name: ANONYMOUS.to_owned(), address: self.caller.address.clone(), ..Caller::default() }
            }
            _ => self.caller.clone(),
        };
        Source { tenant, bucket: bucket.clone(), operation: self.operation, caller, is_settings }
    }

    /// The origin of deletions for which no S3 request has a record.
    fn origin(&self) -> Option<Origin> {
        match self.operation {
            REWIND if self.request_id.is_empty() => Some(Origin::Rewind),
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
        Some(HistoryEntry { time, request_id: self.request_id.clone(), key: deletion.key.clone(), version_id, effect })
    }
}

/// The deletions of one commit. Their outcome is unknown until the commit returns.
pub(crate) struct Recording {
    history: Arc<History>,
    author: Arc<Author>,
    bucket: Arc<Bucket>,
    pub(crate) deletions: Vec<Deletion>,
}

impl Recording {
    /// Begins to record a commit of lifecycle rules.
    pub(crate) fn of_lifecycle(history: Arc<History>, bucket: Arc<Bucket>, deletions: Vec<Deletion>) -> Self {
        Self { history, author: Author::job(Origin::Lifecycle.name(), "lifecycle rule"), bucket, deletions }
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
            let Caller { name, session, .. } = &author.caller;
            let administrator = session.as_ref().map(|credential| format!("{name} ({credential})"));
            let record = RequestRecord::of_store(origin, time, Arc::clone(bucket), std::mem::take(deletions));
            history.core.config.views.publish(&Arc::new(RequestRecord { administrator, ..record }));
        }
    }
}

/// A running change of a bucket.
struct BucketChange<'a> {
    history: Arc<History>,
    author: Arc<Author>,
    tenant: TenantId,
    name: &'a BucketName,
    /// `None` if nothing has changed.
    effect: Option<Effect>,
}

impl Drop for BucketChange<'_> {
    fn drop(&mut self) {
        let Self { history, author, tenant, name, effect } = self;
        if let Some(effect) = *effect
            && author.changed.lock().replace((*name).clone()).as_ref() != Some(*name)
        {
            let request_id = author.request_id.clone();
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
        let author = task_author().unwrap_or_else(|| Author::job("Import", "import"));
        let recording = Recording { history, author, bucket, deletions: targets.iter().map(unknown).collect() };
        let outcome = commit.await;
        recording.end(outcome.as_ref().map(results).as_deref().map_err(|error| *error));
        outcome
    }

    /// Runs and records a change of the bucket with this ID.
    pub(crate) async fn record_change<T>(&self, id: BucketId, change: impl Future<Output = StoreResult<T>>) -> StoreResult<T> {
        if self.history().is_none() || task_author().is_none() {
            return change.await;
        }
        let Some(bucket) = self.settings.bucket_by_id(&self.core, id).await? else { return change.await };
        self.record_named((bucket.tenant, &bucket.name), change, StoreError::is_outcome_unknown).await
    }

    /// Runs and records a change of the bucket with this name. `is_unknown` says whether it may have happened despite an error.
    pub(crate) async fn record_named<T, E>(
        &self,
        (tenant, name): (TenantId, &BucketName),
        change: impl Future<Output = Result<T, E>>,
        is_unknown: fn(&E) -> bool,
    ) -> Result<T, E> {
        let (Some(history), Some(author)) = (self.history(), task_author()) else { return change.await };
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
