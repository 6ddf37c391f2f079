//! The engines of a store that stands on several machines: the catalog in PostgreSQL, and in each datacentre a SeaweedFS cluster (ADR 14).
//!
//! A gateway keeps nothing of its own. What gateways have to know together stands in the catalog: whose store it is ([`identity`]), which life each
//! zone lives, and what is remembered of its cluster ([`memory`]). Each gateway looks at each cluster for itself ([`keeper`]); nothing is written to
//! one that has not shown that it is the zone's own.

mod identity;
mod keeper;
mod memory;
mod parts;
pub mod settings;

use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::postgres::{PostgresCatalog, PostgresMachine, migrate};
use cairn_catalog::prelude::*;
use cairn_catalog::{CatalogError, RetireIncarnation, ZoneView};
use cairn_disk::Environment;
use cairn_store::Store;
use cairn_types::ids::ZONE_COUNT;
use cairn_types::{Incarnation, StoreId, ZoneIndex};
use cairn_zone::{Zone, seaweedfs};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use self::keeper::Keeper;
pub use self::keeper::{ClusterState, Phase};
use self::settings::{ClusteredSettings, ClusteredZone, Database};
use crate::embedded::ZoneSlot;
use crate::serve::ServeError;

/// How often a start asks again for a catalog that does not answer, and says so.
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(3);
/// How often the zones' lives are asked for.
const LIVES_EVERY: Duration = Duration::from_secs(2);

/// The engines of one catalog database, open.
pub struct Engines {
    /// All metadata.
    pub catalog: Arc<PostgresCatalog>,
    /// Whose store it is.
    pub store: StoreId,
    /// The zones' chunks.
    pub slots: [Arc<ZoneSlot>; ZONE_COUNT],
    /// How each zone's cluster is.
    pub states: [Arc<ClusterState>; ZONE_COUNT],
    /// Whether new buckets are given to it.
    pub takes_buckets: bool,
    /// How long requests wait for a primary.
    pub primary_wait: Duration,
    /// Of the first database: those of the others, in the order of their numbers.
    pub further: Vec<Self>,
    /// Given once the store is open: then one gateway seals for all.
    serving: watch::Sender<Option<Arc<Store>>>,
    stop: watch::Sender<bool>,
    keepers: Vec<JoinHandle<()>>,
}

impl Engines {
    /// Opens the store that these databases hold, or makes one in them. While one does not answer, it waits, and says so; what cannot become right by waiting is an error.
    pub async fn open(environment: &Environment, settings: ClusteredSettings) -> Result<Self, ServeError> {
        let (database, further) = (settings.database.clone(), settings.further.clone());
        let mut first = Self::open_one(environment, &settings, database, None, &[]).await?;
        if let Err(error) = first.open_further(environment, &settings, further).await {
            first.close().await;
            return Err(error);
        }
        Ok(first)
    }

    async fn open_further(
        &mut self,
        environment: &Environment,
        settings: &ClusteredSettings,
        databases: Vec<Database>,
    ) -> Result<(), ServeError> {
        let listed = parts::listed(&*self.catalog).await?;
        if listed.len() > databases.len() {
            return Err(ServeError(format!(
                "the store has {} further catalog databases, and this configuration names {}: buckets would be missing. Nothing was changed: name them all in [[further_databases]].",
                listed.len(),
                databases.len()
            )));
        }
        for (number, database) in (1..).zip(databases) {
            let mut known = vec![self.store];
            known.extend(listed.iter().copied());
            known.extend(self.further.iter().map(|further| further.store));
            let part = Part { lost: listed.get(number - 1).copied(), number, first: self };
            let opened = Self::open_one(environment, settings, database, Some(part), &known).await?;
            let joined = parts::join((&*self.catalog, self.store), number, (&*opened.catalog, opened.store)).await;
            self.further.push(opened);
            joined?;
        }
        Ok(())
    }

    /// Opens one database. `known` are the stores whose chunks may be in the clusters already where it is new.
    async fn open_one(
        environment: &Environment,
        settings: &ClusteredSettings,
        database: Database,
        part: Option<Part<'_>>,
        known: &[StoreId],
    ) -> Result<Self, ServeError> {
        let ClusteredSettings { limits, zones, keys, chunks, look_every, .. } = settings;
        let Database { postgres, takes_buckets } = database;
        let primary_wait = postgres.wait_max;
        patiently("the catalog database cannot be used yet", || migrate(&postgres)).await?;
        let machine = PostgresMachine::new(postgres, limits.clone(), environment.clock.clone());
        let catalog = Arc::new(PostgresCatalog::new(machine));
        let names = zones.each_ref().map(|zone| zone.name.clone());
        let may_begin = || async {
            match part.as_ref().and_then(|part| part.lost.map(|lost| (part.number, lost))) {
                Some((number, lost)) => Err(ServeError(format!(
                    "the further catalog database {number} is empty, and held the store {lost}. Nothing was changed: restore it, or put its name right."
                ))),
                None => no_other_store(environment, zones, known).await,
            }
        };
        let store = identity::settle(&*catalog, may_begin, &names, keys.current().id(), &*environment.random).await?;
        let least = match &part {
            Some(part) => lives_of(&patiently("the zones' lives cannot be had", || part.first.catalog.zones()).await?),
            None => [Incarnation(1); ZONE_COUNT],
        };
        let view = begun(&*catalog, least).await?;
        let (lives, following) = follow_lives(catalog.clone(), &view);
        let stop = watch::Sender::new(false);
        let serving = watch::Sender::new(None);
        let slots = ZoneIndex::ALL.map(|_| Arc::new(ZoneSlot::new("seaweedfs", chunks.chunk_bytes_max)));
        let states = ZoneIndex::ALL.map(|_| Arc::new(ClusterState::default()));
        let mut keepers: Vec<_> = ZoneIndex::ALL
            .into_iter()
            .zip(zones)
            .map(|(zone, settings)| {
                let keeper = Keeper {
                    environment: environment.clone(),
                    store,
                    zone,
                    name: settings.name.clone(),
                    cluster: settings.cluster.clone(),
                    chunks: chunks.clone(),
                    look_every: *look_every,
                    catalog: catalog.clone(),
                    slot: slots[zone.get()].clone(),
                    state: states[zone.get()].clone(),
                    serving: serving.subscribe(),
                };
                tokio::spawn(keeper.run(lives.clone(), stop.subscribe()))
            })
            .collect();
        keepers.push(following);
        Ok(Self { catalog, store, slots, states, takes_buckets, primary_wait, further: Vec::new(), serving, stop, keepers })
    }

    /// The zones' chunks, as the replica layer takes them.
    pub fn zones(&self) -> [Arc<dyn Zone>; ZONE_COUNT] {
        self.slots.each_ref().map(|slot| slot.clone() as Arc<dyn Zone>)
    }

    /// The store is open on these engines: gateways share from now on who renews what is remembered of clusters.
    pub fn serve(&self, store: Arc<Store>) {
        self.serving.send_replace(Some(store));
    }

    /// Lets go of the clusters. Nothing has to be written for that.
    pub async fn close(mut self) {
        let mut all = std::mem::take(&mut self.further);
        all.push(self);
        for engines in &all {
            engines.serving.send_replace(None);
            engines.stop.send_replace(true);
        }
        for mut keeper in all.into_iter().flat_map(|engines| engines.keepers) {
            if tokio::time::timeout(Duration::from_secs(2), &mut keeper).await.is_err() {
                keeper.abort();
            }
        }
    }
}

/// What a further database is to be.
struct Part<'a> {
    /// The store that it held, where it was part of this one already.
    lost: Option<StoreId>,
    number: usize,
    first: &'a Engines,
}

/// Does it again for as long as the database does not answer, and says so; refusals end it.
async fn patiently<T, Asked: Future<Output = Result<T, CatalogError>>>(
    what: &str,
    mut ask: impl FnMut() -> Asked,
) -> Result<T, ServeError> {
    loop {
        match ask().await {
            Ok(done) => return Ok(done),
            Err(CatalogError::Unavailable(why) | CatalogError::OutcomeUnknown(why) | CatalogError::Busy(why)) => {
                tracing::warn!(why, "{what}; it is tried again every {} s", ASK_AGAIN_AFTER.as_secs());
                tokio::time::sleep(ASK_AGAIN_AFTER).await;
            }
            Err(error) => return Err(ServeError(format!("{what}: {error}"))),
        }
    }
}

/// Whether a store may begin on these clusters: all three answer, and none holds anything of another one (L8). An empty database beside full clusters is one that was lost, or the
/// wrong one; whoever took it for a new store would acknowledge writes that go when the right one is back.
async fn no_other_store(
    environment: &Environment,
    zones: &[ClusteredZone; ZONE_COUNT],
    known: &[StoreId],
) -> Result<(), ServeError> {
    for ClusteredZone { name, masters, cluster } in zones {
        let found = loop {
            match seaweedfs::stores(environment.clone(), cluster).await {
                Ok(found) => break found,
                Err(error) => {
                    tracing::warn!(%name, %error, "a store is made once all three clusters are there; it is tried again every {} s", ASK_AGAIN_AFTER.as_secs());
                    tokio::time::sleep(ASK_AGAIN_AFTER).await;
                }
            }
        };
        if let Some(other) = found.iter().find(|store| !known.contains(store)) {
            return Err(ServeError(format!(
                "the catalog's database is empty, and the cluster of {name} (SeaweedFS at {masters}) holds chunks of the store {other}. Nothing was changed. If the database was lost, \
                 restore it; if this is another one than you meant, put its name right. Only if that store is not needed any more: remove its collections, whose names begin with \
                 cairn-{other}, by SeaweedFS's collection.delete."
            )));
        }
    }
    Ok(())
}

/// The zones' lives; the first gateway of a store begins them, in all its databases with the same numbers. That two do so at once changes nothing: both mean the same.
async fn begun(catalog: &dyn Catalog, least: Lives) -> Result<ZoneView, ServeError> {
    let mut view = patiently("the zones' lives cannot be had", || catalog.zones()).await?;
    for zone in ZoneIndex::ALL {
        if view.zones[zone.get()].incarnation == Incarnation(0) {
            let request = RetireIncarnation { zone, incarnation: least[zone.get()], spares_last_copies: false };
            view = match patiently("a zone's life cannot begin", || catalog.retire_incarnation(request)).await {
                Ok(view) => view,
                // Another gateway has begun it, and somebody has ended it since.
                Err(_) => patiently("the zones' lives cannot be had", || catalog.zones()).await?,
            };
        }
    }
    Ok(view)
}

type Lives = [Incarnation; ZONE_COUNT];

fn lives_of(view: &ZoneView) -> Lives {
    view.zones.each_ref().map(|zone| zone.incarnation)
}

/// Hears of new lives, whoever began them.
fn follow_lives(catalog: Arc<PostgresCatalog>, view: &ZoneView) -> (watch::Receiver<Lives>, JoinHandle<()>) {
    let (lives, followed) = watch::channel(lives_of(view));
    let following = tokio::spawn(async move {
        while !lives.is_closed() {
            tokio::time::sleep(LIVES_EVERY).await;
            if let Ok(view) = catalog.zones().await {
                let now = lives_of(&view);
                lives.send_if_modified(|before| std::mem::replace(before, now) != now);
            }
        }
    });
    (followed, following)
}
