//! A catalog that is unavailable, hangs or loses responses on request.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use cairn_catalog::state::{Command, Outcome, Query, QueryResult};
use cairn_catalog::{Backend, Catalog, CatalogError, CatalogFuture, Generations, InMemoryCatalog, Limits, SharedRequester};
use parking_lot::Mutex;

/// An injected fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The call fails with no effect.
    Offline,
    /// The call has no effect, and its outcome is unknown.
    UnknownUndone,
    /// The call takes effect, and its outcome is unknown.
    UnknownDone,
    /// The call has no effect and never returns.
    Hang,
    /// The call takes effect and never returns.
    HangDone,
    /// The call takes effect and returns 100 ms later.
    Late,
}

type Which = Box<dyn Fn(&Command) -> bool + Send + Sync>;

/// The active faults.
#[derive(Default)]
pub struct Faults {
    commands: Mutex<Option<(Fault, Which, u32)>>,
    queries: Mutex<Option<Fault>>,
    /// Whether other processes may write too.
    pub is_shared: AtomicBool,
    /// Whether the catalog may have lost commits (P5).
    pub has_unreviewed_loss: AtomicBool,
    /// When the primary stopped responding.
    pub outage: Mutex<Option<tokio::time::Instant>>,
    /// How many pages of buckets with lifecycle rules were requested.
    pub lifecycle_pages: AtomicU64,
    /// How many queries of the kinds that fill the settings cache were made.
    pub settings_reads: AtomicU64,
}

impl Faults {
    /// Applies a fault to the next `times` matching commands.
    pub fn on_commands(&self, fault: Fault, times: u32, which: impl Fn(&Command) -> bool + Send + Sync + 'static) {
        *self.commands.lock() = Some((fault, Box::new(which), times));
    }

    /// Applies a fault to all queries and commands.
    pub fn on_all(&self, fault: Fault) {
        self.on_commands(fault, u32::MAX, |_| true);
        *self.queries.lock() = Some(fault);
    }

    /// Applies a fault to all queries.
    pub fn on_queries(&self, fault: Fault) {
        *self.queries.lock() = Some(fault);
    }

    /// Hangs, and reports that as PostgreSQL's backend does.
    pub fn lose_primary(&self) {
        self.on_all(Fault::Hang);
        *self.outage.lock() = Some(tokio::time::Instant::now());
    }

    pub fn heal(&self) {
        *self.outage.lock() = None;
        *self.commands.lock() = None;
        *self.queries.lock() = None;
    }

    fn of(&self, command: &Command) -> Option<Fault> {
        let mut faults = self.commands.lock();
        let (fault, which, times) = faults.as_mut()?;
        if *times == 0 || !which(command) {
            return None;
        }
        *times -= 1;
        Some(*fault)
    }
}

pub struct FaultyMachine {
    inner: Arc<InMemoryCatalog>,
    faults: Arc<Faults>,
}

pub fn wrap(inner: &Arc<InMemoryCatalog>, faults: &Arc<Faults>) -> Catalog<FaultyMachine> {
    Catalog::new(FaultyMachine { inner: inner.clone(), faults: faults.clone() })
}

const LATE: Duration = Duration::from_millis(100);

async fn fail<T>(fault: Fault) -> Result<T, CatalogError> {
    match fault {
        Fault::Offline => Err(CatalogError::Unavailable("test".to_owned())),
        Fault::UnknownUndone | Fault::UnknownDone => Err(CatalogError::OutcomeUnknown("test".to_owned())),
        Fault::Hang | Fault::HangDone | Fault::Late => std::future::pending().await,
    }
}

impl Backend for FaultyMachine {
    fn limits(&self) -> &Limits {
        self.inner.machine().limits()
    }

    fn is_shared(&self) -> bool {
        self.faults.is_shared.load(Ordering::SeqCst)
    }

    fn outage(&self) -> Option<cairn_catalog::Outage> {
        let since = (*self.faults.outage.lock())?;
        Some(cairn_catalog::Outage { lasted: since.elapsed(), serves_reads: false, cause: "test".to_owned() })
    }

    fn generations(&self) -> CatalogFuture<'_, Generations> {
        let now = i64::from(self.faults.has_unreviewed_loss.load(Ordering::SeqCst));
        Box::pin(std::future::ready(Ok(Generations { now, ..Generations::default() })))
    }

    fn fence(&self) -> CatalogFuture<'_, cairn_catalog::Fence> {
        self.inner.machine().fence()
    }

    fn raise_fence(&self, format: cairn_types::StoreFormat) -> CatalogFuture<'_, ()> {
        self.inner.machine().raise_fence(format)
    }

    fn submit(&self, command: Command, requester: SharedRequester) -> CatalogFuture<'_, Outcome> {
        Box::pin(async move {
            let fault = self.faults.of(&command);
            if matches!(fault, None | Some(Fault::UnknownDone | Fault::HangDone | Fault::Late)) {
                let outcome = self.inner.machine().submit(command, requester).await;
                if fault == Some(Fault::Late) {
                    tokio::time::sleep(LATE).await;
                }
                if matches!(fault, None | Some(Fault::Late)) || outcome.is_err() {
                    return outcome;
                }
            }
            fail(fault.unwrap()).await
        })
    }

    fn query(&self, query: Query) -> CatalogFuture<'_, QueryResult> {
        Box::pin(async move {
            self.faults.lifecycle_pages.fetch_add(matches!(query, Query::LifecycleBuckets(_)).into(), Ordering::SeqCst);
            let is_setting =
                matches!(query, Query::SettingsEpoch(()) | Query::AccessKey(_) | Query::BucketByName(_) | Query::StoreSetting(_));
            self.faults.settings_reads.fetch_add(is_setting.into(), Ordering::SeqCst);
            let fault = *self.faults.queries.lock();
            match fault {
                None => self.inner.machine().query(query).await,
                Some(Fault::Late) => {
                    let response = self.inner.machine().query(query).await;
                    tokio::time::sleep(LATE).await;
                    response
                }
                Some(fault) => fail(fault).await,
            }
        })
    }
}
