//! What all operations share: catalog calls with retries, the replica layer and the writer session.
//!
//! [`CatalogError::Busy`] and [`CatalogError::Unavailable`] guarantee that nothing changed, so the call is retried until
//! [`StoreConfig::request_timeout`] runs out, or sooner if fewer than two zones are online. A call that hangs is abandoned at
//! that deadline, and the outcome of a hung change is reported as unknown.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cairn_catalog::notes::NoteAccess;
use cairn_catalog::{Catalog, CatalogError, CatalogFuture, CatalogResult, Commits};
use cairn_disk::Random;
use cairn_replica::{Replicator, WriterSession};
use cairn_types::{Backoff, SessionId, ZoneIndex};
use tokio::time::Instant;

use crate::api::{Author, StoreError, StoreResult};
use crate::config::StoreConfig;
use crate::error::store_error;
use crate::requests::waits::{Wait, during};

/// Shared by the store, its readers and its workers.
pub(crate) struct Core {
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) replicator: Arc<Replicator>,
    pub(crate) random: Arc<dyn Random>,
    pub(crate) config: StoreConfig,
    pub(crate) stopping: AtomicBool,
    /// Set once a migration has made the write freeze permanent.
    pub(crate) is_migrated: AtomicBool,
    pub(crate) classes: crate::storage_classes::SharedClasses,
    pub(crate) parts: crate::objects::parts::PartCache,
    pub(crate) hints: crate::objects::hints::Hints,
    pub(crate) waiting: crate::outage::Waiting,
    /// The store of the first database, which has the settings and the encryption keys of all.
    pub(crate) first_store: parking_lot::Mutex<std::sync::Weak<crate::store::Store>>,
    /// The history owns the first database, so this reference is weak.
    pub(crate) history: std::sync::OnceLock<std::sync::Weak<crate::history::History>>,
}

/// The deadline and backoff of one request's retries.
pub struct RetryBudget {
    pub(crate) until: Instant,
    /// The deadline while fewer than two zones are online.
    until_without_quorum: Instant,
    pause: Duration,
    backoff: Backoff,
}

impl RetryBudget {
    pub(crate) fn new(config: &StoreConfig) -> Self {
        let now = Instant::now();
        Self {
            until: now + config.request_timeout,
            until_without_quorum: now + config.request_timeout_without_quorum,
            pause: config.retry_pause,
            backoff: Backoff { min: config.retry_pause, max: config.retry_pause_max },
        }
    }

    /// Like [`RetryBudget::pause`], and counts the time as `wait`.
    pub(crate) async fn pause_for(&mut self, wait: Wait) -> bool {
        during(wait, pin!(self.pause())).await
    }

    /// Sleeps before the next attempt; returns `false` if the deadline would pass.
    pub async fn pause(&mut self) -> bool {
        let wake = Instant::now() + self.pause;
        if wake > self.until {
            return false;
        }
        self.pause = self.backoff.after(self.pause);
        tokio::time::sleep_until(wake).await;
        true
    }
}

fn timeout_message() -> String {
    "the catalog did not respond in time".to_owned()
}

impl Core {
    pub(crate) fn retry_budget(&self) -> RetryBudget {
        RetryBudget::new(&self.config)
    }

    /// The store of the first database. For an additional database, it is `None` until that database is added to the
    /// [`crate::Databases`].
    pub(crate) fn first(&self) -> Option<Arc<crate::store::Store>> {
        self.first_store.lock().upgrade().filter(|store| store.core.config.database == 0)
    }

    /// Whether a read of the chunk at this offset should stop retrying. That is so if the chunk is erasure-coded, the zones know
    /// that too few of its shards are reachable, and the shorter deadline (`until_without_quorum`) has passed.
    ///
    /// A read of a replicated chunk retries until the full deadline, because it can succeed as soon as any one server returns.
    pub(crate) fn is_read_hopeless(&self, retries: &RetryBudget, blob: &cairn_replica::catalog_port::Blob, offset: u64) -> bool {
        if blob.content.layout != cairn_types::records::Layout::ErasureCoded || Instant::now() < retries.until_without_quorum {
            return false;
        }
        let mut end = 0;
        for (ordinal, chunk) in (0..).zip(&blob.content.chunks) {
            end += u64::from(chunk.data_length);
            if offset < end {
                let losses = cairn_replica::redundancy::Losses::default();
                return self.replicator.condition(blob, ordinal, &losses).is_unreadable();
            }
        }
        false
    }

    /// Runs a query with retries.
    pub(crate) async fn query<'a, T>(&'a self, query: impl FnMut(&'a Catalog) -> CatalogFuture<'a, T>) -> StoreResult<T> {
        match self.with_retries(query).await {
            Ok(result) => Ok(result),
            // A query changes nothing, so its outcome cannot be unknown.
            Err(CatalogError::OutcomeUnknown(why)) => Err(StoreError::Unavailable(why)),
            Err(error) => Err(store_error(error)),
        }
    }

    /// Access to the notes for background jobs: within the catalog's deadline, and without retries.
    pub(crate) fn notes(&self) -> NoteAccess<'_> {
        NoteAccess::new(&self.catalog, self.config.catalog_deadline)
    }

    /// Runs an author's command with retries.
    pub(crate) async fn change_by<'a, T>(
        &'a self,
        author: &'a Author,
        mut change: impl FnMut(Commits<'a>) -> CatalogFuture<'a, T>,
    ) -> StoreResult<T> {
        self.change(|catalog| change(author.commits(catalog))).await
    }

    /// Runs a command of the store's own bookkeeping with retries.
    pub(crate) async fn change<'a, T>(&'a self, change: impl FnMut(&'a Catalog) -> CatalogFuture<'a, T>) -> StoreResult<T> {
        self.with_retries(change).await.map_err(store_error)
    }

    /// Retries `Busy` and `Unavailable` until the deadline.
    pub(crate) async fn with_retries<'a, T>(
        &'a self,
        mut request: impl FnMut(&'a Catalog) -> CatalogFuture<'a, T>,
    ) -> CatalogResult<T> {
        let mut retries = self.retry_budget();
        loop {
            match within(retries.until, during(Wait::Catalog, request(&*self.catalog))).await {
                Err(CatalogError::Unavailable(cause))
                    if cause == cairn_catalog::WRITES_FROZEN && self.is_migrated.load(Ordering::Relaxed) =>
                {
                    let cause = "this store was migrated and accepts no more writes; send them to the new store";
                    return Err(CatalogError::Unavailable(cause.to_owned()));
                }
                Err(error @ (CatalogError::Busy(_) | CatalogError::Unavailable(_))) => {
                    if self.has_lost_quorum(&retries) || !retries.pause_for(Wait::Catalog).await {
                        return Err(self.with_database(error));
                    }
                }
                Err(error) => {
                    self.replicator.suspect_rows(&error);
                    return Err(self.with_database(error));
                }
                done => return done,
            }
        }
    }

    fn zones_online(&self) -> usize {
        let zones = self.replicator.zones();
        ZoneIndex::ALL.into_iter().filter(|zone| zones.incarnation(*zone).is_some()).count()
    }

    /// Whether a request should stop waiting for a quorum. That is so if fewer than two zones are online, and either the shorter
    /// deadline has passed or only an administrator can end the outage.
    fn has_lost_quorum(&self, retries: &RetryBudget) -> bool {
        self.zones_online() < 2 && (Instant::now() >= retries.until_without_quorum || self.catalog.outage_cause().is_some())
    }

    fn too_few_zones(&self) -> StoreError {
        if let Some(cause) = self.catalog.outage_cause() {
            return StoreError::Unavailable(cause.to_owned());
        }
        let online = self.zones_online();
        StoreError::Unavailable(format!("{online} of the three zones can be written, and two are needed"))
    }

    /// Waits until two zones are online.
    pub(crate) async fn wait_for_quorum(&self, retries: &mut RetryBudget) -> StoreResult<()> {
        while self.zones_online() < 2 {
            if self.has_lost_quorum(retries) || !retries.pause_for(Wait::Zones).await {
                return Err(self.too_few_zones());
            }
        }
        Ok(())
    }

    /// Waits for an open session. Hold it until the commit returns, because an unreferenced session may be closed.
    pub(crate) async fn session(&self, retries: &mut RetryBudget) -> StoreResult<Arc<WriterSession>> {
        self.session_other_than(None, retries).await
    }

    /// Like [`Core::session`], but skips `closed`, which the catalog has closed.
    pub(crate) async fn session_other_than(
        &self,
        closed: Option<SessionId>,
        retries: &mut RetryBudget,
    ) -> StoreResult<Arc<WriterSession>> {
        loop {
            if self.stopping.load(Ordering::Relaxed) {
                return Err(StoreError::Unavailable("the service is stopping".to_owned()));
            }
            match self.replicator.session() {
                Some(session) if session.is_open() && Some(session.id()) != closed => return Ok(session),
                // Without a quorum, the session's heartbeats fail too.
                _ if self.has_lost_quorum(retries) => return Err(self.too_few_zones()),
                _ => {
                    // If only an administrator can end the outage, the write fails at once. Waiting writes would use up the
                    // permits that reads need.
                    let cause = self.catalog.outage_cause();
                    if cause.is_some() || !retries.pause_for(Wait::Catalog).await {
                        let cause = cause.unwrap_or("no writer session is open: the catalog does not respond");
                        return Err(StoreError::Unavailable(cause.to_owned()));
                    }
                }
            }
        }
    }

    /// Runs a commit that needs only an open session. If the catalog has closed the session, it retries under a new one (S2).
    pub(crate) async fn commit<'a, T>(
        &'a self,
        mut commit: impl FnMut(&'a Catalog, SessionId) -> CatalogFuture<'a, T>,
    ) -> CatalogResult<T> {
        let mut retries = self.retry_budget();
        let mut closed = None;
        loop {
            let session = match self.session_other_than(closed, &mut retries).await {
                Ok(session) => session,
                Err(error) => return Err(CatalogError::Unavailable(error.to_string())),
            };
            match self.with_retries(|catalog| commit(catalog, session.id())).await {
                Err(CatalogError::SessionClosed) => closed = Some(session.id()),
                result => return result,
            }
        }
    }
}

async fn within<T>(until: Instant, request: impl Future<Output = CatalogResult<T>>) -> CatalogResult<T> {
    match tokio::time::timeout_at(until, request).await {
        Ok(result) => result,
        Err(_) => Err(CatalogError::OutcomeUnknown(timeout_message())),
    }
}
