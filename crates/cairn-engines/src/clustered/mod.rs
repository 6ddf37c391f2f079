//! The engines of clustered mode: the catalog in PostgreSQL, and one SeaweedFS cluster per datacentre (ADR 14).
//!
//! A gateway is stateless. The catalog holds what gateways share: the store's [`identity`], each zone's incarnation, and the
//! record of its cluster ([`cluster_record`]). Each gateway probes each cluster itself ([`supervisor`]) and writes only to a
//! cluster that has proved to belong to its zone.

mod additional;
mod attestation;
mod cluster_record;
mod drains;
mod housekeeping;
mod identity;
mod membership;
mod origin;
mod ownership;
mod retired;
pub mod settings;
mod supervisor;
mod takeover;
mod volume_servers;
mod wal_switch;

pub use identity::{peek as peek_store, record_master_key};
pub use takeover::take_over;

use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::postgres::{PostgresCatalog, PostgresMachine, migrate};
use cairn_catalog::{Catalog, CatalogError, RetireIncarnation, ZoneView};
use cairn_disk::Environment;
use cairn_jobs::{Job, Registration, Round, Runner};
use cairn_store::Store;
use cairn_store::secrets::KeyRing;
use cairn_types::ids::ZONE_COUNT;
use cairn_types::{Incarnation, StoreId, ZoneIndex};
use cairn_zone::{Zone, seaweedfs};
use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::Instant;

use self::drains::FirstZone;
use self::settings::{ClusteredSettings, ClusteredZone, Database};
use self::supervisor::ClusterSupervisor;
pub use self::supervisor::{ClusterState, Phase};
use crate::ServeError;
use crate::embedded::ZoneSlot;

/// The retry interval during startup while the catalog or a cluster is unavailable.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);
/// How often the zones' incarnations are polled.
const INCARNATION_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The open engines of one catalog database.
pub struct Engines {
    /// All metadata.
    pub catalog: Arc<PostgresCatalog>,
    /// The store's id.
    pub store: StoreId,
    /// Each zone's chunk storage.
    pub slots: [Arc<ZoneSlot>; ZONE_COUNT],
    /// The state of each zone's cluster.
    pub states: [Arc<ClusterState>; ZONE_COUNT],
    /// Whether new buckets are placed in this database.
    pub takes_buckets: bool,
    /// How long requests wait for a primary.
    pub primary_wait: Duration,
    /// For the first database: the engines of the additional ones, in the order of their numbers.
    pub additional: Vec<Self>,
    jobs: Runner,
}

impl Engines {
    /// Opens the store in these databases, or creates it. Waits, with warnings, while the first database or a new one is
    /// unavailable, and fails on errors that waiting cannot fix.
    pub fn open<'a>(
        environment: &'a Environment,
        settings: ClusteredSettings,
        keys: &'a KeyRing,
    ) -> BoxFuture<'a, Result<Self, ServeError>> {
        Box::pin(async move {
            let site = Arc::new(Site { environment: environment.clone(), settings, keys: keys.clone() });
            let database = &site.settings.database;
            let CheckedDatabase { catalog, store, incarnations } = site.check(database, None).await?;
            let mut first = site.start(database, catalog, store, watch::Sender::new(incarnations), None);
            let opening = async {
                additional::open_all(&site, &mut first).await?;
                volume_servers::check_upgrade(&site.settings, &first).await
            };
            if let Err(error) = opening.await {
                first.close().await;
                return Err(error);
            }
            Ok(first)
        })
    }

    /// The zones, as the replication layer takes them.
    pub fn zones(&self) -> [Arc<dyn Zone>; ZONE_COUNT] {
        self.slots.each_ref().map(|slot| slot.clone() as Arc<dyn Zone>)
    }

    /// Reports that the store is open, so that gateways can elect the one that renews the seals.
    pub fn serve(&self, store: &Store) {
        store.jobs().attach(&self.jobs);
        store.jobs().include(self.catalog.machine().jobs());
    }

    /// Releases the clusters. This writes nothing.
    pub async fn close(self) {
        for engines in self.additional.iter().chain([&self]) {
            engines.jobs.stop(Instant::now() + Duration::from_secs(2)).await;
        }
    }
}

/// What all databases of a gateway share.
struct Site {
    environment: Environment,
    settings: ClusteredSettings,
    keys: KeyRing,
}

/// The expected role of an additional database.
#[derive(Clone)]
struct Member {
    number: usize,
    /// The store id that the first database lists for it, if it has already joined.
    listed_store: Option<StoreId>,
    /// The store ids of the databases before it.
    known: Vec<StoreId>,
    first: Arc<PostgresCatalog>,
    first_store: StoreId,
}

impl Member {
    /// The error for a database that has joined, and holds no store.
    fn empty_error(&self) -> ServeError {
        let held = self.listed_store.map_or_default(|store| store.to_string());
        ServeError(format!(
            "additional catalog database {} is empty, but it held store {held}. Nothing was changed. Restore it, or correct its \
             connection string.",
            self.number
        ))
    }
}

/// A catalog database that belongs to this store.
struct CheckedDatabase {
    catalog: Arc<PostgresCatalog>,
    store: StoreId,
    incarnations: Incarnations,
}

impl Site {
    fn closed_catalog(&self, database: &Database) -> Arc<PostgresCatalog> {
        let clock = self.environment.clock.clone();
        Arc::new(PostgresCatalog::new(PostgresMachine::closed(database.postgres.clone(), self.settings.limits.clone(), clock)))
    }

    /// Checks that a database belongs to the store, or creates a store in it. Returns an open catalog, its store id and the
    /// zones' incarnations.
    async fn check(&self, database: &Database, member: Option<&Member>) -> Result<CheckedDatabase, ServeError> {
        let Self { environment, settings, keys } = self;
        with_retries("cannot use the catalog database", || migrate(&database.postgres)).await?;
        let catalog = self.closed_catalog(database);
        catalog.machine().open();
        let names = settings.zones.each_ref().map(|zone| zone.name.clone());
        let may_create = || async {
            match member {
                Some(member) if member.listed_store.is_some() => Err(member.empty_error()),
                _ if settings.is_backup_test => Err(ServeError(
                    "--test-backup is set, but the catalog database holds no store. Restore the backup into it, or correct the \
                     connection string and the schema."
                        .to_owned(),
                )),
                Some(member) => ensure_no_other_store(environment, &settings.zones, &member.known).await,
                None => ensure_no_other_store(environment, &settings.zones, &[]).await,
            }
        };
        let master_key = identity::matching_key(&*catalog, keys).await?;
        let store = identity::load_or_create(&*catalog, may_create, &names, master_key, &*environment.random).await?;
        let mut minimum = [Incarnation(1); ZONE_COUNT];
        if let Some(member) = member {
            let first = membership::StoreCatalog { catalog: &*member.first, store: member.first_store };
            membership::join(first, member.number, membership::StoreCatalog { catalog: &*catalog, store }).await?;
            minimum = incarnations_of(&with_retries("cannot read the zones' incarnations", || member.first.zones()).await?);
        }
        // This cannot be undone, so it follows the checks that the database belongs to the store.
        with_retries("cannot migrate the catalog database", || catalog.migrate_format()).await?;
        with_retries("cannot check where the catalog was served", || origin::check(&catalog, &*environment.random)).await?;
        let incarnations = incarnations_of(&initial_incarnations(&*catalog, minimum).await?);
        Ok(CheckedDatabase { catalog, store, incarnations })
    }

    /// Starts the jobs of one database. A zone is not opened while its incarnation is 0, which means unknown.
    fn start(
        &self,
        database: &Database,
        catalog: Arc<PostgresCatalog>,
        store: StoreId,
        incarnations: watch::Sender<Incarnations>,
        first: Option<&Engines>,
    ) -> Engines {
        let ClusteredSettings { zones, chunks, probe_interval, is_backup_test, .. } = &self.settings;
        let environment = &self.environment;
        let jobs = Runner::default();
        let poll = IncarnationPoll { catalog: catalog.clone(), incarnations: incarnations.clone() };
        jobs.start(Registration::new("incarnations", INCARNATION_POLL_INTERVAL, move |_| poll.clone()).cancellable());
        jobs.start(housekeeping::job(catalog.clone()));
        jobs.start(wal_switch::job(catalog.clone()));
        let states = ZoneIndex::ALL.map(|_| Arc::new(ClusterState::new(*is_backup_test)));
        jobs.start(attestation::job(catalog.clone(), states.clone(), environment.clock.clone()));
        let slot = || ZoneSlot::new(chunks.chunk_bytes_max, Some(seaweedfs::volume_of));
        let slots = states.clone().map(|state| Arc::new(slot().with_retired(state)));
        let supervisor = {
            let environment = environment.clone();
            let catalog = catalog.clone();
            let slots = slots.clone();
            let states = states.clone();
            let clusters = zones.each_ref().map(|zone| zone.cluster.clone());
            let chunks = chunks.clone();
            let probe_interval = *probe_interval;
            let names = zones.each_ref().map(|zone| zone.name.clone());
            let first = first.map(|first| first.states.clone().map(|state| FirstZone { catalog: first.catalog.clone(), state }));
            move |context, zone: ZoneIndex| ClusterSupervisor {
                environment: environment.clone(),
                store,
                zone,
                name: names[zone.get()].clone(),
                cluster: clusters[zone.get()].clone(),
                chunks: chunks.clone(),
                probe_interval,
                catalog: catalog.clone(),
                slot: slots[zone.get()].clone(),
                state: states[zone.get()].clone(),
                others: ZoneIndex::ALL.iter().filter(|other| **other != zone).map(|other| states[other.get()].clone()).collect(),
                first: first.as_ref().map(|first| first[zone.get()].clone()),
                incarnations: incarnations.subscribe(),
                context,
            }
        };
        jobs.start(Registration::per_zone("seals", supervisor::RETRY_DELAY, supervisor).lease("seal").cancellable());
        let takes_buckets = database.takes_buckets;
        Engines {
            catalog,
            store,
            slots,
            states,
            takes_buckets,
            primary_wait: database.postgres.wait_max,
            additional: Vec::new(),
            jobs,
        }
    }
}

/// Retries `call` with a warning for as long as the database is unavailable. Any other error is final.
async fn with_retries<T, Attempt: Future<Output = Result<T, CatalogError>>>(
    what: &str,
    mut call: impl FnMut() -> Attempt,
) -> Result<T, ServeError> {
    loop {
        match call().await {
            Ok(done) => return Ok(done),
            Err(CatalogError::Unavailable(why) | CatalogError::OutcomeUnknown(why) | CatalogError::Busy(why)) => {
                tracing::warn!(error = why, "{what}; retrying every {} s", RETRY_INTERVAL.as_secs());
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            Err(error) => return Err(ServeError(format!("{what}: {error}"))),
        }
    }
}

/// Checks that a new store may be created: all three clusters respond, and none holds another store's chunks (L8).
///
/// An empty database beside full clusters is either a lost database or the wrong one. Treating it as a new store would
/// acknowledge writes that vanish when the right database is back.
async fn ensure_no_other_store(
    environment: &Environment,
    zones: &[ClusteredZone; ZONE_COUNT],
    known: &[StoreId],
) -> Result<(), ServeError> {
    for ClusteredZone { name, masters, cluster } in zones {
        let masters = masters.join(", ");
        let found = loop {
            match seaweedfs::stores(environment.clone(), cluster).await {
                Ok(found) => break found,
                Err(error) => {
                    tracing::warn!(%name, %error, "a new store needs all three SeaweedFS clusters; retrying every {} s", RETRY_INTERVAL.as_secs());
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
            }
        };
        if let Some(other) = found.iter().find(|store| !known.contains(store)) {
            return Err(ServeError(format!(
                "the catalog database is empty, but zone {name} (SeaweedFS at {masters}) holds chunks of the store {other}. Nothing \
                 was changed. If the database was lost, restore it. If it is the wrong one, correct the connection string. Only \
                 if you no longer need that store, delete its collections (cairn-{other}*) with SeaweedFS's collection.delete."
            )));
        }
    }
    Ok(())
}

/// Returns the zones' incarnations. The store's first gateway starts them, by retiring the unstarted incarnation 0 in favour of
/// `minimum`. That gives every database the same numbers. Two gateways may do so concurrently, because both request the same
/// numbers.
async fn initial_incarnations(catalog: &Catalog, minimum: Incarnations) -> Result<ZoneView, ServeError> {
    let mut view = with_retries("cannot read the zones' incarnations", || catalog.zones()).await?;
    for zone in ZoneIndex::ALL {
        if view.zones[zone.get()].incarnation == Incarnation(0) {
            let request = RetireIncarnation { zone, incarnation: minimum[zone.get()], spares_last_copies: false };
            view = match with_retries("cannot start a zone's incarnation", || catalog.retire_incarnation(request)).await {
                Ok(view) => view,
                // Another gateway started this incarnation, and it has been retired since.
                Err(_) => with_retries("cannot read the zones' incarnations", || catalog.zones()).await?,
            };
        }
    }
    Ok(view)
}

type Incarnations = [Incarnation; ZONE_COUNT];

fn incarnations_of(view: &ZoneView) -> Incarnations {
    view.zones.each_ref().map(|zone| zone.incarnation)
}

/// Polls for new incarnations, whichever gateway started them.
#[derive(Clone)]
struct IncarnationPoll {
    catalog: Arc<PostgresCatalog>,
    incarnations: watch::Sender<Incarnations>,
}

impl Job for IncarnationPoll {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            let now = incarnations_of(&self.catalog.zones().await?);
            // Subscribers are notified only if an incarnation has changed.
            self.incarnations.send_if_modified(|before| std::mem::replace(before, now) != now);
            Ok(false)
        })
    }
}
