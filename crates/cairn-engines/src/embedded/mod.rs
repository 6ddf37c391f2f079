//! The engines of embedded mode: the catalog on its replicated log, and three chunk stores that follow the zones' incarnations.

pub mod diverged;
mod metadata;
mod origin;
mod retired;
mod slot;
pub mod space;
mod supervisor;

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_catalog::embedded::keyvalue::KeyValueEngine;
use cairn_catalog::embedded::keyvalue::lsm_tree::{LsmTreeEngine, LsmTreeOptions};
use cairn_catalog::embedded::log::replicated::{self, Replicated, StartError, ZoneLocation};
use cairn_catalog::embedded::machine::{CatalogMachine, LogCatalog, LogMachine, ReadSettings};
use cairn_catalog::{Limits, ListAfter};
use cairn_disk::Environment;
use cairn_jobs::{Registration, Runner};
use cairn_replica::Replicator;
use cairn_store::Store;
use cairn_types::ZoneIndex;
use cairn_types::ids::ZONE_COUNT;
use cairn_types::records::ZoneSet;
use cairn_zone::Zone;
use cairn_zone::embedded::Retired;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

use crate::master_key::ShareSupervisor;
pub use slot::ZoneSlot;
pub use space::DELETION_RESERVE_BYTES;

/// The settings of all engines.
#[derive(Clone)]
pub struct EngineSettings {
    /// The key-value store that each zone's log is applied to.
    pub key_value: Arc<dyn KeyValueEngine>,
    /// The replicated log.
    pub log: replicated::Settings,
    /// The catalog's limits.
    pub limits: Limits,
    /// How long a request waits for a quorum of two zones before it fails with a retryable error.
    pub wait_max: Duration,
    /// How catalog reads fail over from a zone whose disk hangs.
    pub reads: ReadSettings,
    /// The settings of the chunk stores.
    pub segments: cairn_zone::embedded::Settings,
    /// How the chunk stores are supervised.
    pub supervision: Supervision,
    /// Unless two zones have this many bytes free, only deletions are accepted.
    pub free_bytes_min: u64,
}

/// How a zone's chunk store is supervised.
#[derive(Debug, Clone, Copy)]
pub struct Supervision {
    /// The health check interval of an idle chunk store.
    pub check_interval: Duration,
    /// The delay before a failed open is retried.
    pub retry_after: Duration,
}

impl Default for EngineSettings {
    fn default() -> Self {
        Self {
            key_value: Arc::new(LsmTreeEngine::new(LsmTreeOptions::default())),
            log: replicated::Settings::default(),
            limits: Limits::default(),
            wait_max: Duration::from_secs(30),
            reads: ReadSettings::default(),
            segments: cairn_zone::embedded::Settings::default(),
            supervision: Supervision { check_interval: Duration::from_millis(200), retry_after: Duration::from_secs(1) },
            free_bytes_min: DELETION_RESERVE_BYTES,
        }
    }
}

/// The open engines of embedded mode.
pub struct Engines {
    /// The catalog's replicated log.
    pub log: Arc<Replicated<CatalogMachine>>,
    /// All metadata.
    pub catalog: Arc<LogCatalog>,
    /// Each zone's chunk storage.
    pub slots: [Arc<ZoneSlot>; ZONE_COUNT],
    /// The shares of the master keys. [`crate::master_key::load_or_make`] starts their supervision.
    pub key_shares: Arc<ShareSupervisor>,
    /// The zones whose lack of space makes the catalog reject everything but deletions. Empty while it accepts writes.
    pub full_zones: watch::Receiver<ZoneSet>,
    pub(crate) jobs: Runner,
    /// The replica layer of the store that serves from these engines.
    replicator: Arc<Mutex<Weak<Replicator>>>,
}

impl Engines {
    /// Opens the store in these directories, or creates it if all of them are empty.
    pub fn open<'a>(
        environment: &'a Environment,
        locations: &'a [ZoneLocation; ZONE_COUNT],
        settings: EngineSettings,
    ) -> BoxFuture<'a, Result<Self, StartError>> {
        Box::pin(async move {
            let EngineSettings { key_value, log, limits, wait_max, reads, segments, supervision, free_bytes_min } = settings;
            let log = CatalogMachine::new(limits.clone()).open_log(environment.clone(), locations.clone(), log, key_value).await;
            let log = Arc::new(log?);
            let opening = async {
                let machine = LogMachine::new(log.clone(), limits, wait_max, reads, environment.executor.clone()).await?;
                let catalog = Arc::new(LogCatalog::new(machine));
                // A catalog without tenants is new. It gets its format from the gateway, the restore or the migration that fills
                // it.
                if !catalog.list_tenants(ListAfter { after: None, limit: 1 }).await?.entries.is_empty() {
                    catalog.migrate_format().await?;
                }
                origin::check(&catalog, &*environment.random).await.map(|()| catalog)
            };
            let catalog = match opening.await {
                Ok(catalog) => catalog,
                Err(error) => {
                    log.stop().await;
                    return Err(StartError::Failed(format!("cannot open the catalog: {error}")));
                }
            };
            let old_chunks = ZoneIndex::ALL.map(|zone| Arc::new(Retired::new(environment.clone(), log.store(), zone)));
            let slots = old_chunks.clone().map(|old| Arc::new(ZoneSlot::new(segments.chunk_bytes_max, None).with_retired(old)));
            let replicator = Arc::<Mutex<Weak<Replicator>>>::default();
            let jobs = Runner::default();
            let full_zones = watch::Sender::new(ZoneSet::EMPTY);
            let check = space::SpaceCheck {
                environment: environment.clone(),
                locations: locations.clone(),
                zones: log.zones().clone(),
                free_bytes_min,
                accepts_writes: catalog.machine().has_free_space().clone(),
                full_zones: full_zones.clone(),
            };
            jobs.start(Registration::new("free-space", space::CHECK_INTERVAL, move |_| check.clone()).cancellable());
            jobs.start(origin::job(catalog.clone()));
            let retired = ZoneIndex::ALL.map(|zone| retired::RetiredContents {
                environment: environment.clone(),
                zone,
                name: locations[zone.get()].name.clone(),
                path: locations[zone.get()].path.clone(),
                store: log.store(),
                statuses: log.zones().clone(),
                slot: slots[zone.get()].clone(),
                chunks: old_chunks[zone.get()].clone(),
                replicator: replicator.clone(),
                free_bytes_min: segments.keep_free_bytes.saturating_add(segments.segment_bytes),
            });
            let supervisor = {
                let environment = environment.clone();
                let locations = locations.clone();
                let log = log.clone();
                let slots = slots.clone();
                let open = ZoneIndex::ALL.map(|_| Arc::default());
                let retired = retired.clone();
                move |context, zone: ZoneIndex| supervisor::Supervisor {
                    environment: environment.clone(),
                    zone,
                    name: locations[zone.get()].name.clone(),
                    log: log.clone(),
                    slot: slots[zone.get()].clone(),
                    segments: segments.clone(),
                    supervision,
                    chunks: Arc::clone(&open[zone.get()]),
                    retired: retired[zone.get()].clone(),
                    changed: Mutex::default(),
                    has_failed: false,
                    context,
                }
            };
            jobs.start(Registration::per_zone("chunk-store", supervision.retry_after, supervisor));
            let check = move |context, zone: ZoneIndex| retired::Check { contents: retired[zone.get()].clone(), context };
            let check = Registration::per_zone("retired-contents", retired::CHECK_INTERVAL, check);
            jobs.start(check.rate_limit(retired::VERIFIED_BYTES_PER_SECOND, retired::VERIFIED_BYTES_PER_SECOND).cancellable());
            let key_shares = ShareSupervisor::new(environment.clone(), log.clone(), locations);
            Ok(Self { log, catalog, slots, key_shares, full_zones: full_zones.subscribe(), jobs, replicator })
        })
    }

    /// Adds the engines' jobs to the store's list, and connects them with its verdict. Call it after
    /// [`crate::master_key::load_or_make`].
    pub fn serve(&self, store: &Store) {
        store.jobs().attach(&self.jobs);
        *self.replicator.lock() = Arc::downgrade(store.replicator());
        let metadata = metadata::Metadata { log: self.log.clone(), key_shares: self.key_shares.clone() };
        store.replicator().cover_metadata(Arc::new(metadata));
    }

    /// The zones, as the replication layer takes them.
    pub fn zones(&self) -> [Arc<dyn Zone>; ZONE_COUNT] {
        self.slots.each_ref().map(|slot| slot.clone() as Arc<dyn Zone>)
    }

    /// Closes the segments, then the log.
    pub async fn close(self) {
        self.jobs.stop(tokio::time::Instant::now() + Duration::from_secs(30)).await;
        self.log.stop().await;
    }
}

/// Runs disk I/O on its own worker, and fails with `TimedOut` after `limit`. The process can exit while the worker hangs.
pub async fn with_timeout<T: Send + 'static>(
    environment: &Environment,
    limit: Duration,
    work: impl Future<Output = io::Result<T>> + Send + 'static,
) -> io::Result<T> {
    let (sender, receiver) = oneshot::channel();
    let sending = async move {
        let _ = sender.send(work.await);
    };
    environment.executor.spawn_worker("probe", Box::pin(sending));
    match tokio::time::timeout(limit, receiver).await {
        Ok(Ok(result)) => result,
        _ => Err(io::Error::new(io::ErrorKind::TimedOut, format!("it has not responded for {} s", limit.as_secs()))),
    }
}

/// Runs disk I/O on a blocking thread, so that a hung disk stalls only that thread.
pub(crate) async fn blocking<T: Send + 'static>(
    environment: &Environment,
    work: impl Future<Output = io::Result<T>> + Send + 'static,
) -> io::Result<T> {
    let (sender, receiver) = oneshot::channel();
    environment.executor.spawn_blocking(Box::pin(async move {
        let _ = sender.send(work.await);
    }));
    receiver.await.unwrap_or_else(|_| Err(io::Error::other("the disk operation panicked, or the runtime is shutting down")))
}
