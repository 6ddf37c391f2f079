//! The engines of clustered mode: the catalog in PostgreSQL, and one SeaweedFS cluster per datacentre (ADR 14).
//!
//! A gateway is stateless. The catalog holds what gateways share: the store's [`identity`], each zone's incarnation, and the
//! record of its cluster ([`cluster_record`]). Each gateway probes each cluster itself ([`supervisor`]) and writes only to a
//! cluster that has proved to belong to its zone.

mod attestation;
mod cluster_record;
mod housekeeping;
mod identity;
mod membership;
mod origin;
mod ownership;
mod retired;
pub mod settings;
mod supervisor;
mod takeover;
mod wal_switch;

pub use identity::record_master_key;
pub use takeover::take_over;

use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::postgres::{PostgresCatalog, PostgresMachine, migrate};
use cairn_catalog::prelude::*;
use cairn_catalog::{CatalogError, RetireIncarnation, ZoneView};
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
    /// Opens the store in these databases, or creates it. Waits, with warnings, while a database is unavailable, and fails on
    /// errors that waiting cannot fix.
    pub fn open<'a>(
        environment: &'a Environment,
        settings: ClusteredSettings,
        keys: &'a KeyRing,
    ) -> BoxFuture<'a, Result<Self, ServeError>> {
        Box::pin(async move {
            let (database, additional) = (settings.database.clone(), settings.additional.clone());
            let mut first = Self::open_one(environment, &settings, keys, database, None, &[]).await?;
            if let Err(error) = first.open_additional(environment, &settings, keys, additional).await {
                first.close().await;
                return Err(error);
            }
            Ok(first)
        })
    }

    async fn open_additional(
        &mut self,
        environment: &Environment,
        settings: &ClusteredSettings,
        keys: &KeyRing,
        databases: Vec<Database>,
    ) -> Result<(), ServeError> {
        let listed = membership::listed(&*self.catalog).await?;
        if listed.len() > databases.len() {
            return Err(ServeError(format!(
                "the store has {} additional catalog databases, but this configuration lists {}, so buckets would be missing. \
                 Nothing was changed. List all of them in [[additional_databases]].",
                listed.len(),
                databases.len()
            )));
        }
        for (number, database) in (1..).zip(databases) {
            let mut known = vec![self.store];
            known.extend(listed.iter().copied());
            known.extend(self.additional.iter().map(|additional| additional.store));
            let member = Member { listed_store: listed.get(number - 1).copied(), number, first: self };
            let opened = Self::open_one(environment, settings, keys, database, Some(member), &known).await?;
            let joined = membership::join((&*self.catalog, self.store), number, (&*opened.catalog, opened.store)).await;
            self.additional.push(opened);
            joined?;
        }
        Ok(())
    }

    /// Opens one database. If it is new, the clusters may hold only chunks of the `known` stores.
    async fn open_one(
        environment: &Environment,
        settings: &ClusteredSettings,
        keys: &KeyRing,
        database: Database,
        member: Option<Member<'_>>,
        known: &[StoreId],
    ) -> Result<Self, ServeError> {
        let ClusteredSettings { limits, zones, chunks, probe_interval, .. } = settings;
        let Database { postgres, takes_buckets } = database;
        let primary_wait = postgres.wait_max;
        with_retries("cannot use the catalog database", || migrate(&postgres)).await?;
        let machine = PostgresMachine::new(postgres, limits.clone(), environment.clock.clone());
        let catalog = Arc::new(PostgresCatalog::new(machine));
        let names = zones.each_ref().map(|zone| zone.name.clone());
        let may_create = || async {
            match member.as_ref().and_then(|member| member.listed_store.map(|listed_store| (member.number, listed_store))) {
                Some((number, listed_store)) => Err(ServeError(format!(
                    "additional catalog database {number} is empty, but it held store {listed_store}. Nothing was changed. Restore it, or \
                     correct its connection string."
                ))),
                None if settings.is_backup_test => Err(ServeError(
                    "--test-backup is set, but the catalog database holds no store. Restore the backup into it, or correct the \
                     connection string and the schema."
                        .to_owned(),
                )),
                None => ensure_no_other_store(environment, zones, known).await,
            }
        };
        let master_key = identity::matching_key(&*catalog, keys).await?;
        let store = identity::load_or_create(&*catalog, may_create, &names, master_key, &*environment.random).await?;
        with_retries("cannot check where the catalog was served", || origin::check(&catalog, &*environment.random)).await?;
        let minimum = match &member {
            Some(member) => {
                incarnations_of(&with_retries("cannot read the zones' incarnations", || member.first.catalog.zones()).await?)
            }
            None => [Incarnation(1); ZONE_COUNT],
        };
        let view = initial_incarnations(&*catalog, minimum).await?;
        let (jobs, incarnations) = (Runner::default(), watch::Sender::new(incarnations_of(&view)));
        let poll = IncarnationPoll { catalog: catalog.clone(), incarnations: incarnations.clone() };
        jobs.start(Registration::new("incarnations", INCARNATION_POLL_INTERVAL, move |_| poll.clone()).cancellable());
        jobs.start(housekeeping::job(catalog.clone()));
        jobs.start(wal_switch::job(catalog.clone()));
        let states = ZoneIndex::ALL.map(|_| Arc::new(ClusterState::new(settings.is_backup_test)));
        jobs.start(attestation::job(catalog.clone(), states.clone(), environment.clock.clone()));
        let slot = || ZoneSlot::new(chunks.chunk_bytes_max, Some(seaweedfs::volume_of));
        let slots = states.clone().map(|state| Arc::new(slot().with_retired(state)));
        let supervisor = {
            let (environment, catalog, slots, states) = (environment.clone(), catalog.clone(), slots.clone(), states.clone());
            let (clusters, chunks, probe_interval) =
                (zones.each_ref().map(|zone| zone.cluster.clone()), chunks.clone(), *probe_interval);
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
                incarnations: incarnations.subscribe(),
                context,
            }
        };
        jobs.start(Registration::per_zone("seals", supervisor::RETRY_DELAY, supervisor).lease("seal").cancellable());
        Ok(Self { catalog, store, slots, states, takes_buckets, primary_wait, additional: Vec::new(), jobs })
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

/// The expected role of an additional database.
struct Member<'a> {
    /// The store id that the first database lists for it, if it has already joined.
    listed_store: Option<StoreId>,
    number: usize,
    first: &'a Engines,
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

/// Returns the zones' incarnations. The store's first gateway starts them, with the same numbers in every database. Two gateways
/// may do so concurrently, because both request the same numbers.
async fn initial_incarnations(catalog: &dyn Catalog, minimum: Incarnations) -> Result<ZoneView, ServeError> {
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
            self.incarnations.send_if_modified(|before| std::mem::replace(before, now) != now);
            Ok(false)
        })
    }
}
