//! One simulation run: gateways and clients under faults, followed by a quiet period.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::CatalogError;
use cairn_types::{Incarnation, ZoneIndex};
use parking_lot::Mutex;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::time::Instant;

use super::catalog::SimCatalog;
use super::checker::{self, Expected, Ledger, body};
use super::gateway::{Gateway, Setup};
use super::link::Link;
use super::zone::{Health, SimZone, VOLUMES};
use crate::catalog_port::Layout;
use crate::data_path::read::{ReadError, ReadRequest, Recheck};
use crate::jobs::conversion::{Spread, Task};
use crate::replicator::Replicator;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Outcome {
    pub problems: Vec<String>,
    pub acknowledged: u64,
    pub read: u64,
    pub steps: u64,
    pub stragglers: u64,
    pub hedged: u64,
    pub corruption: u64,
    pub zones_lost: u64,
    pub lost_copies: usize,
    pub crashes: u64,
    pub erasure_coded: usize,
}

pub(super) struct World {
    zones: [SimZone; 3],
    catalog: Arc<SimCatalog>,
    ledger: Arc<Mutex<Ledger>>,
    random: ChaCha8Rng,
    gateways: Vec<Gateway>,
    setup: Setup,
    next_object: u64,
    zones_lost: u64,
    lost_copies: usize,
    crashes: u64,
    steps: u64,
    has_delayed_commits: bool,
    /// Delays the commits of all gateways.
    commits: Link,
}

const FAULT_PERIOD: Duration = Duration::from_secs(30);
const QUIET: Duration = Duration::from_secs(130);
const STEP: Duration = Duration::from_millis(40);

/// The handles that a client request needs.
#[derive(Clone)]
struct Client {
    replicator: Arc<Replicator>,
    link: Link,
    commits: Link,
    catalog: Arc<SimCatalog>,
    ledger: Arc<Mutex<Ledger>>,
    zones: [SimZone; 3],
}

impl World {
    pub async fn run(seed: u64, setup: Setup) -> Outcome {
        let catalog = SimCatalog::new(seed ^ 0xCA7A);
        let zones = [1, 2, 3].map(|zone| SimZone::new(seed.wrapping_mul(31).wrapping_add(zone)));
        let mut world = Self {
            zones,
            catalog,
            ledger: Arc::default(),
            random: ChaCha8Rng::seed_from_u64(seed),
            gateways: Vec::new(),
            setup,
            next_object: 1,
            zones_lost: 0,
            lost_copies: 0,
            crashes: 0,
            steps: 0,
            has_delayed_commits: false,
            commits: Link::default(),
        };
        world.set_random_faults(true);
        for _ in 0..2 {
            world.start_gateway();
        }
        let end = Instant::now() + FAULT_PERIOD;
        while Instant::now() < end && world.ledger.lock().problems.is_empty() {
            tokio::time::sleep(STEP).await;
            world.act();
            world.fault();
            if world.setup.converts {
                world.queue_conversion();
            }
            world.steps += 1;
            if !world.steps.is_multiple_of(6) {
                continue;
            }
            checker::check(&world.zones, &world.catalog, &mut world.ledger.lock());
        }
        world.settle_and_check().await;
        world.outcome()
    }

    fn set_random_faults(&self, enabled: bool) {
        self.catalog.conditions.lock().is_lossy = enabled;
        for zone in &self.zones {
            zone.state.lock().faulty = enabled;
        }
    }

    fn start_gateway(&mut self) {
        self.gateways.push(Gateway::start(&self.zones, &self.catalog, &self.commits, &self.setup));
    }

    fn outcome(self) -> Outcome {
        let ledger = self.ledger.lock();
        let count = |counter: fn(&Replicator) -> &std::sync::atomic::AtomicU64| {
            self.gateways.iter().map(|gateway| counter(&gateway.replicator).load(std::sync::atomic::Ordering::Relaxed)).sum()
        };
        let outcome = Outcome {
            problems: ledger.problems.clone(),
            acknowledged: ledger.acknowledged,
            read: ledger.read,
            steps: self.zones.iter().map(|zone| zone.state.lock().operations).sum(),
            stragglers: count(|replicator| &replicator.counters().stragglers_registered),
            hedged: count(|replicator| &replicator.counters().reads_hedged),
            corruption: count(|replicator| &replicator.counters().damage_found),
            zones_lost: self.zones_lost,
            lost_copies: self.lost_copies,
            crashes: self.crashes,
            erasure_coded: self.catalog.blobs().values().filter(|blob| blob.content.layout == Layout::ErasureCoded).count(),
        };
        for gateway in &self.gateways {
            gateway.crash();
        }
        outcome
    }

    fn client(&mut self) -> (Client, usize) {
        let index = self.random.random_range(0..self.gateways.len());
        let gateway = &self.gateways[index];
        let client = Client {
            replicator: Arc::clone(&gateway.replicator),
            link: gateway.link.clone(),
            commits: self.commits.clone(),
            catalog: self.catalog.clone(),
            ledger: Arc::clone(&self.ledger),
            zones: self.zones.clone(),
        };
        (client, index)
    }

    /// Starts a random client request.
    fn act(&mut self) {
        let (client, gateway) = self.client();
        let known = self.ledger.lock().present();
        let pick = |random: &mut ChaCha8Rng| known[random.random_range(0..known.len())];
        let timeout = self.random.random_bool(0.1).then(|| Duration::from_millis(self.random.random_range(1..60)));
        let tasks = &self.gateways[gateway].tasks;
        match self.random.random_range(0..10) {
            0..4 => {
                let object = self.next_object;
                self.next_object += 1;
                let length = self.random.random_range(1..14_000);
                let pieces = self.random.random_range(1..5_000);
                self.ledger.lock().objects.insert(object, (object, length, Expected::Unacknowledged));
                tasks.spawn(async move {
                    let put = client.put(object, length, pieces);
                    match timeout {
                        Some(timeout) => drop(tokio::time::timeout(timeout, put).await),
                        None => put.await,
                    }
                });
            }
            4..7 if !known.is_empty() => {
                let object = pick(&mut self.random);
                let pause = Duration::from_millis(self.random.random_range(0..40) * self.random.random_range(0..20));
                tasks.spawn(async move { client.get(object, pause).await });
            }
            7 if !known.is_empty() => {
                let source = pick(&mut self.random);
                let target = self.next_object;
                self.next_object += 1;
                let pause = Duration::from_millis(self.random.random_range(0..9_000));
                let is_unchecked = self.setup.copies_are_unchecked;
                tasks.spawn(async move { client.copy(source, target, pause, is_unchecked).await });
            }
            8 if known.len() > 6 => {
                let object = pick(&mut self.random);
                if let Some((_, _, expected)) = self.ledger.lock().objects.get_mut(&object) {
                    *expected = Expected::Deleting;
                }
                tasks.spawn(async move {
                    let _ = client.link.through(client.catalog.delete(object)).await;
                });
            }
            _ => {}
        }
    }

    /// Asks for a random layout of a random blob.
    fn queue_conversion(&mut self) {
        let (client, gateway) = self.client();
        let blobs = self.catalog.blobs();
        let Some((&id, blob)) = blobs.iter().nth(self.random.random_range(0..blobs.len() + 1)) else { return };
        let layout = if self.random.random_bool(0.7) { Layout::ErasureCoded } else { Layout::ThreeCopies };
        let tasks = [(id, Task { layout, spread: Spread::Preferred, references: blob.references })];
        self.gateways[gateway].tasks.spawn(async move { drop(client.replicator.queue_conversions(b"", &tasks).await) });
    }

    /// Whether the catalog knows of every loss of a zone.
    fn are_incarnations_known(&self) -> bool {
        let is_known = |(zone, known): (&SimZone, Incarnation)| zone.state.lock().incarnation == known.0;
        self.zones.iter().zip(self.catalog.zones().incarnations()).all(is_known)
    }

    /// Injects a random fault, or none.
    fn fault(&mut self) {
        let zone = ZoneIndex::ALL[self.random.random_range(0..3)];
        let others_are_healthy = |world: &Self| {
            ZoneIndex::ALL
                .into_iter()
                .filter(|other| *other != zone)
                .all(|other| world.zones[other.get()].state.lock().health == Health::Healthy)
        };
        match self.random.random_range(0..270) {
            // Usually only one zone is unhealthy. Sometimes two are, which stops writes but must lose no data.
            0..8 if others_are_healthy(self) || self.random.random_bool(0.05) => {
                let health = [Health::Offline, Health::Hung, Health::Slow, Health::Full][self.random.random_range(0..4)];
                self.zones[zone.get()].set_health(health);
            }
            8..26 => self.zones[zone.get()].set_health(Health::Healthy),
            // A conversion could commit shards in two lost zones.
            26..30 if self.setup.converts && !self.are_incarnations_known() => {}
            26..30 if self.has_no_quarantine() && checker::may_lose(&self.zones, &self.catalog, zone) => {
                let incarnation = self.zones[zone.get()].lose_data();
                self.zones_lost += 1;
                let catalog = self.catalog.clone();
                let delay = Duration::from_millis(self.random.random_range(0..300));
                tokio::spawn(async move {
                    tokio::time::sleep(delay).await;
                    catalog.retire(zone, incarnation);
                });
            }
            30..40 => self.corrupt_copies(zone),
            40..44 => {
                self.crashes += 1;
                let gateway = self.random.random_range(0..self.gateways.len());
                let gateway = self.gateways.remove(gateway);
                gateway.crash();
                self.start_gateway();
            }
            44..48 => {
                let gateway = self.random.random_range(0..self.gateways.len());
                let link = self.gateways[gateway].link.clone();
                let pause = Duration::from_millis(self.random.random_range(100..16_000));
                link.set_paused(true);
                tokio::spawn(async move {
                    tokio::time::sleep(pause).await;
                    link.set_paused(false);
                });
            }
            // Some runs delay all commits once, for up to several session lifetimes.
            48..50 if !self.has_delayed_commits && self.random.random_bool(0.25) => {
                self.has_delayed_commits = true;
                let commits = self.commits.clone();
                let pause = Duration::from_millis(self.random.random_range(1_000..80_000));
                tokio::spawn(async move {
                    commits.set_paused(true);
                    tokio::time::sleep(pause).await;
                    commits.set_paused(false);
                });
            }
            260..270 => self.zones[zone.get()].become_sparse(),
            _ => {}
        }
        if self.setup.volumes_lose_data && self.random.random_bool(0.03) {
            self.roll_back(zone);
        }
    }

    /// Whether no volume is quarantined. Cairn promises to survive only one loss at a time, and in-flight uploads depend on that.
    fn has_no_quarantine(&self) -> bool {
        self.zones.iter().all(|zone| zone.state.lock().quarantined_volumes.is_empty())
    }

    /// Rolls one of a zone's volumes back, if Cairn promises to survive that.
    fn roll_back(&mut self, zone: ZoneIndex) {
        if self.are_incarnations_known() && self.has_no_quarantine() && checker::may_lose(&self.zones, &self.catalog, zone) {
            let newest = self.zones[zone.get()].state.lock().chunks.keys().next_back().copied().unwrap_or(0);
            let before = newest.saturating_sub(self.random.random_range(0..200));
            self.lost_copies += self.zones[zone.get()].roll_back(self.random.random_range(0..VOLUMES), before);
        }
    }

    /// Corrupts one stored copy, if Cairn promises to survive that.
    fn corrupt_copies(&mut self, zone: ZoneIndex) {
        let serials: Vec<u64> = self.zones[zone.get()].state.lock().chunks.keys().copied().collect();
        if serials.is_empty() {
            return;
        }
        let serial = serials[self.random.random_range(0..serials.len())];
        let blob = self.zones[zone.get()].state.lock().chunks[&serial].id.blob;
        if !checker::may_corrupt(&self.zones, &self.catalog, zone, blob) {
            return;
        }
        let offset = self.random.random_range(0..1_000);
        self.zones[zone.get()].state.lock().chunks.get_mut(&serial).unwrap().flip_bit(offset);
    }

    /// Stops faults and clients, waits for the background jobs, and checks the final state.
    async fn settle_and_check(&mut self) {
        self.set_random_faults(false);
        for zone in &self.zones {
            zone.set_health(Health::Healthy);
        }
        for gateway in &self.gateways {
            gateway.link.set_paused(false);
        }
        let end = Instant::now() + QUIET;
        while Instant::now() < end && self.ledger.lock().problems.is_empty() {
            tokio::time::sleep(Duration::from_secs(1)).await;
            checker::check(&self.zones, &self.catalog, &mut self.ledger.lock());
        }
        if !self.ledger.lock().problems.is_empty() {
            return;
        }
        checker::check_quiet(&self.zones, &self.catalog, &mut self.ledger.lock());
        // Everything must be readable with any one zone offline.
        let acknowledged = self.ledger.lock().present();
        for offline in ZoneIndex::ALL {
            self.zones[offline.get()].set_health(Health::Offline);
            let (client, _) = self.client();
            for object in &acknowledged {
                if let Err(error) = client.read(*object, Duration::ZERO).await {
                    self.ledger.lock().problem(format!("object {object} is not readable without zone {offline}: {error:?}"));
                }
            }
            self.zones[offline.get()].set_health(Health::Healthy);
        }
    }
}

#[derive(Debug)]
enum Failed {
    Catalog(CatalogError),
    Read(ReadError),
}

impl Client {
    fn acknowledge(&self, object: u64, content: u64, length: usize) {
        let mut ledger = self.ledger.lock();
        ledger.acknowledged += 1;
        ledger.objects.insert(object, (content, length, Expected::Present));
    }

    async fn put(&self, object: u64, length: usize, pieces: usize) {
        let Ok(mut writer) = self.replicator.writer(Some(length as u64)) else {
            return;
        };
        let data = body(object, length);
        for piece in data.chunks(pieces) {
            if writer.push(Bytes::copy_from_slice(piece)).await.is_err() {
                return;
            }
            tokio::time::sleep(Duration::from_micros(500)).await;
        }
        let Ok(finished) = writer.finish().await else { return };
        let check = |blobs: &[_]| checker::check_commit(&self.zones, &self.catalog, &mut self.ledger.lock(), blobs);
        let commit = self.catalog.commit(finished.session(), object, finished.contents(), check);
        self.commits.until_clear().await;
        match self.link.through(commit).await {
            Ok(()) => {
                self.acknowledge(object, object, length);
                finished.committed();
            }
            Err(CatalogError::SessionClosed | CatalogError::QuorumLost(_)) => finished.discard(),
            // The outcome is unknown, so nothing that the commit may reference is deleted.
            Err(CatalogError::OutcomeUnknown(_)) => drop(finished),
            Err(error) => self.ledger.lock().problem(format!("the commit of object {object} failed: {error}")),
        }
    }

    async fn get(&self, object: u64, pause: Duration) {
        let failed = self.read(object, pause).await.err();
        let expected = self.ledger.lock().objects.get(&object).map(|(_, _, expected)| *expected);
        match failed {
            // Zones or the catalog may be unavailable.
            Some(Failed::Catalog(CatalogError::OutcomeUnknown(_)) | Failed::Read(ReadError::Unavailable)) | None => {}
            Some(failed) if expected == Some(Expected::Present) => {
                self.ledger.lock().problem(format!("object {object} was acknowledged, and reading it gives {failed:?}"));
            }
            Some(_) => {}
        }
    }

    async fn read(&self, object: u64, pause: Duration) -> Result<(), Failed> {
        let began = Instant::now();
        let found = Arc::new(self.link.through(self.catalog.get(object)).await.map_err(Failed::Catalog)?);
        let (content, length) =
            self.ledger.lock().objects.get(&object).map_or((0, 0), |(content, length, _)| (*content, *length));
        let wanted = body(content, length);
        let mut offset = 0;
        for blob in found.blobs.clone() {
            let catalog = Arc::clone(&self.catalog);
            let found = Arc::clone(&found);
            let recheck: Recheck = Arc::new(move || {
                let catalog = Arc::clone(&catalog);
                let found = Arc::clone(&found);
                Box::pin(async move { Ok(catalog.exists(&found).await?) })
            });
            let range = 0..blob.content.length();
            let request = ReadRequest { blob, range, began, recheck: Some(recheck), hinted: crate::HintedRead::default() };
            let mut reader = self.replicator.read(request).map_err(Failed::Read)?;
            while let Some(bytes) = reader.next().await {
                let bytes = bytes.map_err(Failed::Read)?;
                if wanted.get(offset..offset + bytes.len()) != Some(bytes.as_ref()) {
                    self.ledger.lock().problem(format!("object {object} read back with other bytes at {offset}"));
                }
                offset += bytes.len();
                // A slow client.
                tokio::time::sleep(pause).await;
            }
        }
        if offset != length {
            self.ledger.lock().problem(format!("object {object} read back {offset} of {length} bytes"));
        }
        self.ledger.lock().read += 1;
        Ok(())
    }

    async fn copy(&self, source: u64, target: u64, pause: Duration, is_unchecked: bool) {
        let Ok(found) = self.link.through(self.catalog.get(source)).await else {
            return;
        };
        let (content, length) = match self.ledger.lock().objects.get(&source) {
            Some((content, length, _)) => (*content, *length),
            None => return,
        };
        tokio::time::sleep(pause).await;
        let Some(session) = self.replicator.session().map(|session| session.id()) else { return };
        self.ledger.lock().objects.insert(target, (content, length, Expected::Unacknowledged));
        let copied = if is_unchecked {
            self.link.through(self.catalog.copy_unchecked(session, &found, target)).await
        } else {
            self.link.through(self.catalog.copy(session, &found, target)).await
        };
        if copied.is_ok() {
            self.acknowledge(target, content, length);
        }
    }
}
