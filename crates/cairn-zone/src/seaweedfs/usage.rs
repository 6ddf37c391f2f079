//! A zone's used and free capacity, from the current counters of its volume servers.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use http::{Method, StatusCode};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::core::Core;
use super::format::{HEADER_BYTES, NEEDLE_COUNTED_BYTES};
use super::http_client::HttpRequest;
use super::masters::{Listing, Server};
use super::record::VolumeRecord;
use crate::{Usage, ZoneError};

/// A zone with more volumes than this counts its usage in the background, and reports the last count.
const COUNTED_AT_ONCE_MAX: usize = 1_000;
/// The interval between background counts grows with the zone, so that this many volumes are counted per second on average.
const COUNTED_PER_SECOND: u32 = 200;
/// The longest status of a volume server, which has about 400 bytes for each volume.
const STATUS_BYTES_MAX: usize = 64 << 20;
/// A failed count is repeated this many times sooner.
const RETRY_FACTOR: u32 = 10;

/// The last count of a large zone.
#[derive(Default)]
pub struct UsageCache {
    last: Mutex<Option<(Instant, Result<Usage, ZoneError>)>>,
    counting: Arc<tokio::sync::Mutex<()>>,
}

/// One volume in a volume server's `/status` response.
#[derive(Debug, serde::Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct VolumeStatus {
    pub id: u32,
    pub collection: String,
    /// Bytes of all needles in the index, including deleted ones.
    pub size: u64,
    file_count: u64,
    delete_count: u64,
    deleted_byte_count: u64,
}

/// The file system under one data directory of a volume server. SeaweedFS omits fields that are zero.
#[derive(Debug, Default, serde::Deserialize)]
#[serde(default)]
pub(super) struct DiskStatus {
    /// Total bytes.
    pub all: u64,
    /// Free bytes.
    pub free: u64,
}

/// The response to a volume server's `/status`. An empty list arrives as `null`.
#[derive(Debug, serde::Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Status {
    pub volumes: Option<Vec<VolumeStatus>>,
    pub disk_statuses: Option<Vec<DiskStatus>>,
}

impl Core {
    /// The zone's usage. In a large zone it can be some minutes old.
    pub async fn usage(self: &Arc<Self>) -> Result<Usage, ZoneError> {
        let volumes = self.record_cache.seen().record.volumes.size();
        if volumes <= COUNTED_AT_ONCE_MAX {
            return self.count_usage().await;
        }
        let cache = &self.usage_cache;
        let age_max = Duration::from_secs(volumes as u64) / COUNTED_PER_SECOND;
        let last = cache.last.lock().clone();
        let is_due = match &last {
            Some((counted_at, Ok(_))) => counted_at.elapsed() > age_max,
            Some((failed_at, Err(_))) => failed_at.elapsed() * RETRY_FACTOR > age_max,
            None => true,
        };
        if is_due && let Ok(counting) = cache.counting.clone().try_lock_owned() {
            // The count runs in its own task, because it outlasts the deadlines of most callers.
            let core = self.clone();
            cairn_jobs::spawn_bounded(async move {
                let usage = core.count_usage().await;
                *core.usage_cache.last.lock() = Some((Instant::now(), usage));
                drop(counting);
            });
        }
        if last.is_none() {
            // Wait for the first count.
            drop(cache.counting.lock().await);
        }
        let last = cache.last.lock().clone();
        last.map_or_else(|| Err(ZoneError::Offline("the zone's usage has not been counted yet".to_owned())), |(_, usage)| usage)
    }

    /// Counts the live chunks, their bytes and the free capacity. A volume with several replicas counts once.
    async fn count_usage(&self) -> Result<Usage, ZoneError> {
        let recorded = self.record_cache.seen();
        let listing = self.volumes.list(&recorded).await?;
        let servers: BTreeSet<&Server> = listing.volumes.values().flat_map(|volume| &volume.servers).collect();
        let reported = try_join_all(servers.clone().into_iter().map(|server| self.status(server))).await?;
        let mut free_by_server = HashMap::new();
        for (server, status) in servers.iter().zip(&reported) {
            let free_on_disks = status.disk_statuses.iter().flatten().map(|disk| disk.free);
            if let Some(free) = free_on_disks.reduce(u64::saturating_add) {
                free_by_server.insert(server.http.clone(), free);
            }
        }
        self.disks.lock().reported_free_bytes = free_by_server;
        let mut volumes: BTreeMap<u32, LiveChunks> = BTreeMap::new();
        let disks = reported.iter().flat_map(|status| status.disk_statuses.iter().flatten());
        let reported_free_bytes = disks.map(|disk| disk.free).fold(0, u64::saturating_add);
        for volume in reported.into_iter().filter_map(|status| status.volumes).flatten() {
            if volume.collection != self.collection || recorded.record.declared_lost.contains(&volume.id) {
                continue;
            }
            let seals = recorded.record.volumes.get(&volume.id).map_or(0, VolumeRecord::seals);
            let LiveChunks { count, bytes } = live(&volume);
            volumes.insert(volume.id, LiveChunks { count: count.saturating_sub(seals), bytes });
        }
        let chunks = volumes.values().map(|live| live.count).fold(0, u64::saturating_add);
        let bytes = volumes.values().map(|live| live.bytes).fold(0, u64::saturating_add);
        let free_bytes = free_capacity(&listing, reported_free_bytes);
        Ok(Usage { chunks, bytes, free_bytes, allocated_bytes: 0 })
    }

    pub async fn status(&self, server: &Server) -> Result<Status, ZoneError> {
        let request = HttpRequest::new(Method::GET, &server.http, "/status".to_owned());
        let response = self.http.send(HttpRequest { response_bytes_max: STATUS_BYTES_MAX, ..request }).await?;
        if response.status != StatusCode::OK {
            return Err(ZoneError::Offline(format!("{}: {}", server.http, response.error())));
        }
        decoded(&response.body())
            .map_err(|error| ZoneError::Offline(format!("{}: invalid status response: {error}", server.http)))
    }
}

/// The chunk bytes that fit in the zone's volumes and free slots, and on its disks. `None` if no free disk space is reported.
fn free_capacity(listing: &Listing, reported_free_bytes: u64) -> Option<u64> {
    // Older masters report no disk space. Then only the servers that hold volumes of this zone count.
    let disk_free_bytes = if listing.disk_free_bytes > 0 { listing.disk_free_bytes } else { reported_free_bytes };
    if disk_free_bytes == 0 {
        return None;
    }
    let copies = listing.volumes.values().map(|volume| volume.copies).max().unwrap_or(1).max(1);
    let writable = listing.volumes.values().filter(|volume| !volume.read_only);
    let left_in_volumes: u64 =
        writable.map(|volume| listing.volume_bytes_max.saturating_sub(volume.size)).fold(0, u64::saturating_add);
    let unassigned_bytes = listing.free_slots().saturating_mul(listing.volume_bytes_max);
    Some(left_in_volumes.saturating_add(unassigned_bytes / copies).min(disk_free_bytes / copies))
}

pub(super) fn decoded(body: &Bytes) -> Result<Status, serde_json::Error> {
    serde_json::from_slice(body)
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct LiveChunks {
    count: u64,
    bytes: u64,
}

/// The number of live needles and their chunk bytes.
pub(super) fn live(volume: &VolumeStatus) -> LiveChunks {
    let chunks = volume.file_count.saturating_sub(volume.delete_count);
    let counted = volume.size.saturating_sub(volume.deleted_byte_count);
    let overhead = chunks.saturating_mul(NEEDLE_COUNTED_BYTES + HEADER_BYTES as u64);
    LiveChunks { count: chunks, bytes: counted.saturating_sub(overhead) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_yields_the_live_chunks() {
        let body = Bytes::from_static(
            br#"{"Version":"8000GB 4.48","Volumes":[{"Collection":"c","DiskType":"","ReplicaPlacement":{},"Ttl":{"Count":0,"Unit":0},
            "Size":5384,"DeletedByteCount":196,"ModifiedAtSecond":1795399276,"Id":1,"FileCount":3,"DeleteCount":1,"Version":3,"ReadOnly":false}]}"#,
        );
        let volumes = decoded(&body).unwrap().volumes.unwrap();
        // Three chunks of 100, 4,996 and 0 bytes, of which the first was deleted.
        assert_eq!(live(&volumes[0]), super::LiveChunks { count: 2, bytes: 4_996 });
        assert!(decoded(&Bytes::from_static(b"{\"Volumes\":null}")).unwrap().volumes.is_none());
        assert!(decoded(&Bytes::from_static(b"<html>")).is_err());
    }
}
