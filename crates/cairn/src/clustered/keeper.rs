//! Keeps one zone's cluster open, through its lives, and looks at it: nothing is written to a cluster that nobody has looked at.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::postgres::PostgresCatalog;
use cairn_catalog::prelude::*;
use cairn_disk::Environment;
use cairn_replica::works::Work;
use cairn_store::Store;
use cairn_types::{Incarnation, StoreId, ZoneIndex, ZoneName};
use cairn_zone::ZoneError;
use cairn_zone::seaweedfs::{Cluster, Looked, Opening, SeaweedZone, Settings};
use parking_lot::RwLock;
use tokio::sync::watch;
use tokio::time::Instant;

use super::Lives;
use super::memory::NotedMemory;
use crate::embedded::ZoneSlot;

/// The pause before a cluster that could not be opened is tried again, and before one is looked at again that gave reason to doubt.
const AGAIN_AFTER: Duration = Duration::from_secs(1);
/// Volumes that are named one by one when something is to be said of them.
const VOLUMES_NAMED_MAX: usize = 10;

/// What a zone's cluster was found to be when it was looked at last.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Phase {
    /// Nobody has looked yet.
    #[default]
    Opening,
    /// It is the zone's own, and is used.
    Serving,
    /// It does not answer, in words.
    Unreachable(String),
    /// It answers, and has not shown that it is the zone's own: it is read, and not written to. In words why.
    Unproven(String),
}

/// How a zone's cluster is.
pub struct ClusterState(RwLock<Seen>);

struct Seen {
    phase: Phase,
    /// Since when.
    since: Instant,
    notices: Vec<String>,
    missing: BTreeSet<u32>,
    zone: Option<SeaweedZone>,
}

impl Default for ClusterState {
    fn default() -> Self {
        let (phase, since) = (Phase::Opening, Instant::now());
        Self(RwLock::new(Seen { phase, since, notices: Vec::new(), missing: BTreeSet::new(), zone: None }))
    }
}

impl ClusterState {
    /// What it was found to be.
    pub fn phase(&self) -> Phase {
        self.0.read().phase.clone()
    }

    /// For how long it has been found to be that, whatever the reasons.
    pub fn lasts(&self) -> Duration {
        self.0.read().since.elapsed()
    }

    /// What is to be known of its volumes, a sentence each; none where all is well.
    pub fn notices(&self) -> Vec<String> {
        self.0.read().notices.clone()
    }

    /// Volumes that no server has.
    pub fn missing(&self) -> BTreeSet<u32> {
        self.0.read().missing.clone()
    }

    /// Gives volumes up for good that no server has. Refused, in words, for any other.
    pub async fn give_up(&self, volumes: &BTreeSet<u32>) -> Result<(), String> {
        let (zone, missing) = {
            let seen = self.0.read();
            (seen.zone.clone(), seen.missing.clone())
        };
        let zone = zone.ok_or("its cluster is not open")?;
        if let Some(there) = volumes.difference(&missing).next() {
            return Err(format!("volume {there} is not among those that no server has"));
        }
        for volume in volumes {
            zone.give_up(*volume).await.map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    fn looked(&self, zone: &ZoneName, looked: Result<Looked, ZoneError>) {
        let mut seen = self.0.write();
        let phase = match looked {
            Ok(looked) => {
                seen.notices = notices(&looked);
                seen.missing = looked.missing;
                looked.stranger.map_or(Phase::Serving, Phase::Unproven)
            }
            Err(error) => Phase::Unreachable(error.to_string()),
        };
        if std::mem::discriminant(&phase) != std::mem::discriminant(&seen.phase) {
            seen.since = Instant::now();
            match &phase {
                Phase::Serving | Phase::Opening => tracing::info!(%zone, "the zone's cluster is its own, and is written to"),
                Phase::Unreachable(why) => tracing::warn!(%zone, why, "the zone's cluster cannot be looked at"),
                Phase::Unproven(why) => tracing::warn!(%zone, why, "the zone's cluster is not written to"),
            }
        }
        seen.phase = phase;
    }
}

/// What an administrator has to know of volumes.
fn notices(looked: &Looked) -> Vec<String> {
    let Looked { missing, unknown, suspects, ahead, .. } = looked;
    let mut all = Vec::new();
    let mut say = |volumes: Vec<u32>, words: &str| {
        if volumes.is_empty() {
            return;
        }
        let named: Vec<String> = volumes.iter().take(VOLUMES_NAMED_MAX).map(ToString::to_string).collect();
        let more = volumes.len().saturating_sub(named.len());
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        let (noun, verb) = if volumes.len() == 1 { ("volume", "is") } else { ("volumes", "are") };
        all.push(format!("{noun} {}{more} {verb} {words}", named.join(", ")));
    };
    say(missing.iter().copied().collect(), "on no server that answers: what is there is read from other zones until it is back");
    say(
        suspects.iter().copied().collect(),
        "without something that was durable there: each chunk is looked at, and nothing new is written there",
    );
    say(
        ahead.iter().copied().collect(),
        "further than the catalog remembers: was an older state of the catalog restored? See `cairn admin catalog status`",
    );
    let mut reasons: BTreeMap<&str, u32> = BTreeMap::new();
    for why in unknown.values() {
        *reasons.entry(why).or_default() += 1;
    }
    all.extend(reasons.into_iter().take(VOLUMES_NAMED_MAX).map(|(why, count)| match count {
        1 => why.to_owned(),
        count => format!("{why} ({count} volumes)"),
    }));
    all
}

/// Keeps one zone's cluster.
pub struct Keeper {
    pub environment: Environment,
    pub store: StoreId,
    pub zone: ZoneIndex,
    pub name: ZoneName,
    pub cluster: Cluster,
    pub chunks: Settings,
    pub look_every: Duration,
    pub catalog: Arc<PostgresCatalog>,
    pub slot: Arc<ZoneSlot>,
    pub state: Arc<ClusterState>,
    pub serving: watch::Receiver<Option<Arc<Store>>>,
}

impl Keeper {
    /// Runs until told to stop.
    pub async fn run(self, lives: watch::Receiver<Lives>, mut stop: watch::Receiver<bool>) {
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => {}
            () = self.live(lives) => {}
        }
        self.slot.clear("the service is stopping".to_owned());
    }

    async fn live(&self, mut lives: watch::Receiver<Lives>) {
        loop {
            let life = lives.borrow_and_update()[self.zone.get()];
            match self.open(life).await {
                Ok((zone, memory)) => {
                    self.state.0.write().zone = Some(zone.clone());
                    tokio::select! {
                        () = self.look(&zone, &memory) => {}
                        changed = lives.wait_for(|lives| lives[self.zone.get()] != life) => {
                            if changed.is_err() {
                                return;
                            }
                            tracing::info!(zone = %self.name, "the zone begins a new life");
                        }
                    }
                    zone.close();
                    self.state.0.write().zone = None;
                    self.slot.clear("a new life of it begins".to_owned());
                }
                Err(error) => {
                    self.state.looked(&self.name, Err(error.clone()));
                    self.slot.clear(error.to_string());
                    tokio::time::sleep(AGAIN_AFTER).await;
                }
            }
        }
    }

    async fn open(&self, incarnation: Incarnation) -> Result<(SeaweedZone, Arc<NotedMemory>), ZoneError> {
        let memory = Arc::new(NotedMemory::new(self.catalog.clone(), self.zone, incarnation));
        let opening = Opening {
            environment: self.environment.clone(),
            cluster: self.cluster.clone(),
            store: self.store,
            zone: self.zone,
            incarnation,
            memory: memory.clone(),
            settings: self.chunks.clone(),
        };
        Ok((SeaweedZone::open(opening).await?, memory))
    }

    /// Looks at the cluster again and again. It is used from the first look on, whatever that finds: the engine judges what is written where.
    async fn look(&self, zone: &SeaweedZone, memory: &NotedMemory) {
        loop {
            let looked = zone.look(self.seals().await).await;
            if let Ok(looked) = &looked {
                self.doubt_the_catalog(zone, looked).await;
            }
            // A catalog that does not answer says nothing of the cluster: what was seen before still stands.
            if looked.is_ok() || !memory.has_failed() {
                self.state.looked(&self.name, looked);
            }
            self.slot.fill(Arc::new(zone.clone()));
            tokio::select! {
                () = tokio::time::sleep(self.look_every) => {}
                () = async {
                    zone.doubted().await;
                    tokio::time::sleep(AGAIN_AFTER).await;
                } => {}
            }
        }
    }

    /// Volumes that are further than is remembered of them prove that the catalog was put back to an earlier state, whatever else says that it was not: nothing may be collected
    /// until somebody has looked (P5). Then each chunk in them is looked for, and they are sealed anew.
    async fn doubt_the_catalog(&self, zone: &SeaweedZone, looked: &Looked) {
        let ahead: BTreeSet<u32> = looked.ahead.difference(&looked.suspects).copied().collect();
        if ahead.is_empty() {
            return;
        }
        tracing::error!(zone = %self.name, volumes = ?ahead, "the catalog is older than the zone's cluster: nothing is collected until somebody has looked");
        let noted = match self.catalog.generations().await {
            Ok(generations) if generations.may_lack() => Ok(()),
            Ok(_) => self.catalog.note_restored().await,
            Err(error) => Err(error),
        };
        // In this order: once they are suspect, nobody doubts the catalog for them again.
        let doubted = match noted {
            Ok(()) => {
                zone.suspect(&ahead, "the catalog was put back to an earlier state").await.map_err(|error| error.to_string())
            }
            Err(error) => Err(error.to_string()),
        };
        if let Err(why) = doubted {
            tracing::warn!(zone = %self.name, why, "that cannot be noted now; it is tried again with the next look");
        }
    }

    /// Whether this gateway renews the seals for all. That nobody does, or two, is no harm for a while.
    async fn seals(&self) -> bool {
        let store = self.serving.borrow().clone();
        match store {
            Some(store) => store.does(Work::Seal(self.zone)).await,
            None => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_wrong_with_volumes_is_said_in_a_sentence_each() {
        let why = || "10.0.0.1:8080 has not answered in this look".to_owned();
        let looked = Looked {
            began: Instant::now(),
            stranger: None,
            missing: BTreeSet::from([7]),
            unknown: BTreeMap::from([(3, why()), (4, why())]),
            suspects: (1..=12).collect(),
            ahead: BTreeSet::new(),
        };
        let said = notices(&looked);
        assert_eq!(said.len(), 3, "{said:?}");
        assert!(said[0].starts_with("volume 7 is on no server that answers"), "{said:?}");
        assert!(said[1].starts_with("volumes 1, 2, 3, 4, 5, 6, 7, 8, 9, 10 and 2 more are without something"), "{said:?}");
        assert_eq!(said[2], "10.0.0.1:8080 has not answered in this look (2 volumes)");
    }
}
