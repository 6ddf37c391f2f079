//! Caches the locations of volumes, and looks them up again when they prove wrong.
//!
//! A master lists only the volumes of online servers, so a scan of that list could silently miss an offline server's chunks.
//! Listing therefore fails while any recorded volume is missing (S3).

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::grpc::CallError;
use super::masters::{Listing, Masters, Server};
use super::record::{RecordCache, VersionedRecord};
use super::settings::Settings;
use crate::ZoneError;

/// Minimum interval between full volume listings triggered by a missing volume.
const LIST_EVERY: Duration = Duration::from_secs(1);
/// The interval grows by this multiple of a listing's time, so that reads of missing volumes cannot overload a master.
const LIST_PAUSE_FACTOR: u32 = 20;

/// A volume's servers and the time of the lookup.
type CachedLocation = (Arc<[Server]>, Instant);

/// Cached volume properties other than location.
#[derive(Default)]
struct Properties {
    /// The required number of replicas, which never changes.
    copies: HashMap<u32, usize>,
    /// Whether the volume was erasure-coded in the last listing.
    erasure_coded: HashMap<u32, bool>,
    listed: Option<Instant>,
}

/// The locations of one collection's volumes.
pub struct Volumes {
    masters: Arc<Masters>,
    record_cache: Arc<RecordCache>,
    settings: Settings,
    locations: Mutex<HashMap<u32, CachedLocation>>,
    properties: Mutex<Properties>,
    /// Lets concurrent lookups share a listing.
    listing_again: tokio::sync::Mutex<()>,
}

impl Volumes {
    /// Starts with an empty cache.
    pub fn new(masters: Arc<Masters>, record_cache: Arc<RecordCache>, settings: Settings) -> Self {
        let (locations, properties, listing_again) = Default::default();
        Self { masters, record_cache, settings, locations, properties, listing_again }
    }

    /// Whether an administrator has declared this volume lost. If it returns, it is only read.
    pub fn is_declared_lost(&self, volume: u32) -> bool {
        self.record_cache.seen().record.declared_lost.contains(&volume)
    }

    /// Whether this volume was erasure-coded in the last listing.
    pub fn is_erasure_coded(&self, volume: u32) -> bool {
        self.properties.lock().erasure_coded.get(&volume).copied().unwrap_or(false)
    }

    /// The volume's servers, from the cache or the master. Empty if it has none.
    pub async fn locate(&self, volume: u32) -> Result<Arc<[Server]>, ZoneError> {
        if let Some((servers, since)) = self.locations.lock().get(&volume)
            && since.elapsed() < self.settings.location_age_max
        {
            return Ok(servers.clone());
        }
        self.look_up(volume).await
    }

    /// Asks the master which servers hold this volume or its shards.
    pub async fn look_up(&self, volume: u32) -> Result<Arc<[Server]>, ZoneError> {
        let failed = |error| ZoneError::Offline(format!("cannot look up volume {volume}: {error}"));
        let mut servers = self.masters.look_up(volume).await.map_err(failed)?;
        if servers.is_empty() {
            self.locations.lock().remove(&volume);
            // A lookup omits erasure-coded volumes, so only a listing shows whether this is one.
            self.list_again().await?;
            if !self.is_erasure_coded(volume) {
                return Ok(servers.into());
            }
            servers = self.masters.look_up_shards(volume).await.map_err(failed)?;
        }
        let servers: Arc<[Server]> = servers.into();
        if !servers.is_empty() {
            self.cache_location(volume, servers.clone());
        }
        Ok(servers)
    }

    /// Caches a location reported by the master.
    fn cache_location(&self, volume: u32, servers: Arc<[Server]>) {
        self.locations.lock().insert(volume, (servers, Instant::now()));
    }

    /// The required number of replicas, at least 1. Callers compare it with a lookup, because a master that has lost a server
    /// lists the remaining replicas as if there were no others. A needle that was deleted only from the remaining replicas would
    /// reappear when the lost server returns.
    pub async fn copies(&self, volume: u32) -> Result<usize, ZoneError> {
        let recorded = self.record_cache.seen().record.volumes.get(&volume).map(|known| known.copies);
        let is_cached = self.properties.lock().copies.contains_key(&volume);
        // In a large zone, the cluster record's number is used if there is one, so that each new volume does not cause a listing.
        if !is_cached && (recorded.is_none() || !self.record_cache.is_large()) {
            self.list_again().await?;
        }
        let listed = self.properties.lock().copies.get(&volume).copied();
        Ok(listed.or(recorded).unwrap_or(1).max(1))
    }

    /// Asks one master for the servers of these volumes. Omits the volumes that have none, and the erasure-coded ones.
    pub async fn look_up_all(&self, volumes: &[u32]) -> Result<BTreeMap<u32, Vec<Server>>, ZoneError> {
        self.masters.look_up_all(volumes).await.map_err(|error| ZoneError::Offline(format!("cannot look up volumes: {error}")))
    }

    /// Refreshes the cached properties, unless the last listing is recent.
    async fn list_again(&self) -> Result<(), ZoneError> {
        let _listing = self.listing_again.lock().await;
        let interval = LIST_EVERY + self.masters.listing_time() * LIST_PAUSE_FACTOR;
        if self.properties.lock().listed.is_some_and(|listed| listed.elapsed() < interval) {
            return Ok(());
        }
        self.listed().await.map(drop)
    }

    async fn listed(&self) -> Result<Listing, ZoneError> {
        self.cache_properties(self.masters_for_listing().list().await)
    }

    /// Lists the collection's online volumes and the names of all collections.
    pub async fn list_cluster(&self) -> Result<Listing, ZoneError> {
        self.cache_properties(self.masters_for_listing().list_cluster().await)
    }

    /// Returns the masters' client after updating its volume count, on which the timeout of a listing depends.
    fn masters_for_listing(&self) -> &Masters {
        let count = self.record_cache.seen().record.volumes.size();
        self.masters.volume_count.store(u32::try_from(count).unwrap_or(u32::MAX), Ordering::Relaxed);
        &self.masters
    }

    /// Deletes a collection.
    pub async fn delete_collection(&self, name: String) -> Result<(), ZoneError> {
        self.masters.delete_collection(name).await.map_err(ZoneError::from)
    }

    /// See [`Masters::resume_growth`].
    pub async fn resume_growth(&self) -> Result<bool, ZoneError> {
        self.masters.resume_growth().await.map_err(ZoneError::from)
    }

    fn cache_properties(&self, listing: Result<Listing, CallError>) -> Result<Listing, ZoneError> {
        let listing = listing.map_err(|error| ZoneError::Offline(format!("cannot list the volumes: {error}")))?;
        let mut properties = self.properties.lock();
        for (volume, found) in &listing.volumes {
            properties.erasure_coded.insert(*volume, found.erasure_coded);
            // An erasure-coded volume has no replicas.
            if !found.servers.is_empty() {
                properties.copies.insert(*volume, usize::try_from(found.copies).unwrap_or(usize::MAX));
            }
        }
        properties.listed = Some(Instant::now());
        Ok(listing)
    }

    /// Lists the collection's volumes. Fails if a recorded volume is missing.
    pub async fn list(&self, recorded: &VersionedRecord) -> Result<Listing, ZoneError> {
        let mut listing = self.listed().await?;
        let record = &recorded.record;
        listing.volumes.retain(|volume, _| !record.declared_lost.contains(volume));
        if let Some((volume, _)) = record.expected().find(|(volume, _)| !listing.volumes.contains_key(volume)) {
            return Err(ZoneError::Offline(format!("volume {volume} holds chunks but is on no online server")));
        }
        for (volume, found) in listing.volumes.iter().filter(|(_, found)| !found.servers.is_empty()) {
            self.cache_location(*volume, found.servers.clone().into());
        }
        Ok(listing)
    }
}
