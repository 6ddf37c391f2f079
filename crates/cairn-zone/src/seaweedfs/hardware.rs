//! The requests with which `cairn doctor` tests each volume server, and the removal of its test volumes (ADR 93).
//!
//! A test writes only to a volume of its own collection, which no gateway reads or records.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cairn_disk::Environment;
use cairn_types::{Incarnation, SessionId, StoreId, ZoneIndex};
use futures::{StreamExt as _, stream};
use http::{Method, StatusCode};
use tokio::time::Instant;

use super::core::{Core, store_of};
use super::format::{Fid, Owner};
use super::grpc::CallError;
use super::http_client::Pieces;
use super::masters::{Masters, Server, server_of};
use super::record::MemoryRecordStore;
use super::settings::{Cluster, Settings};
use super::usage::{DiskStatus, VolumeStatus};
use super::wire::{
    DataNodeInfo, DeleteCollectionRequest, ReadNeedleBlobRequest, ReadVolumeFileStatusRequest, VolumeGrowRequest,
    VolumeListRequest,
};
use crate::ZoneError;

/// A hardware test must have finished with a volume this long after its creation. Another run may then remove the volume.
pub const VOLUME_LIFETIME: Duration = Duration::from_secs(30);
/// Like [`VOLUME_LIFETIME`], for a volume of the doctor's ordinary check. It is far longer than the check takes, because the
/// volume's age is computed from the clocks of two hosts.
const CHECK_LIFETIME: Duration = Duration::from_secs(3600);
/// The upper half of a test's store ID. A real store has a random ID, so no choice of prefix makes its data look like a test's.
const TEST_MARK: u64 = u64::from_be_bytes(*b"cairndoc");
/// A new leader creates no volume in its first 15 s, and a list of 340,000 volumes takes about as long.
const MASTER_TIMEOUT: Duration = Duration::from_secs(25);
/// A test needs this much space above the 1 % at which a server turns all of its volumes read-only.
const SPARE_BYTES: u64 = 256 << 20;
/// The size of a read from one of the store's volumes.
const STORED_READ_BYTES: i32 = 4096;
/// Such a read starts at least this far from the volume's end.
const STORED_MARGIN_BYTES: u64 = 8192;
/// How many abandoned volumes are checked and removed concurrently.
const REMOVALS_MAX: usize = 256;

/// A new store ID that marks its collections as test data. From the top, it has the mark (64 bits), the time in Unix seconds (32
/// bits) and a random number (32 bits).
pub fn test_store(environment: &Environment) -> StoreId {
    let seconds = environment.clock.wall().as_secs();
    let random = environment.random.next_u64() >> 32;
    let run = seconds << 32 | random;
    StoreId(u128::from(TEST_MARK) << 64 | u128::from(run))
}

/// The collection prefix of the doctor's ordinary check, whose leftovers must not be mistaken for a store.
pub fn check_prefix(cluster: &Cluster) -> String {
    format!("{}-doctor", cluster.collection_prefix)
}

fn hardware_prefix(cluster: &Cluster) -> String {
    format!("{}-hardware", cluster.collection_prefix)
}

/// When the test that owns a collection began, or `None` if no test with this prefix owns it.
fn test_start(prefix: &str, collection: &str) -> Option<Duration> {
    let store = store_of(prefix, collection).filter(|store| store.0 >> 64 == u128::from(TEST_MARK))?;
    Some(Duration::from_secs(store.0 as u64 >> 32))
}

fn has_space(disk: &DiskStatus) -> bool {
    disk.free >= disk.all / 100 + SPARE_BYTES
}

/// A volume server that the zone can use.
#[derive(Debug, Clone)]
pub struct TestServer {
    server: Server,
    growth: VolumeGrowRequest,
    /// Its volume slots without a volume.
    pub free_slots: u64,
}

impl TestServer {
    /// Its HTTP host and port.
    pub fn address(&self) -> &str {
        &self.server.http
    }
}

/// A volume of any test.
#[derive(Debug)]
struct TestVolume {
    server: Server,
    collection: String,
    id: u32,
}

/// What a master lists.
#[derive(Debug, Default)]
pub struct Topology {
    /// The servers with the zone's data centre and disk type, by address.
    pub servers: Vec<TestServer>,
    volumes: Vec<TestVolume>,
}

/// What a volume server holds.
#[derive(Debug)]
pub struct Contents {
    /// The volumes of stores that are large enough for a read.
    stored: Vec<VolumeStatus>,
    /// The number of its data directories. The server chooses one for the test volume.
    pub directories: usize,
    /// Whether every data directory has space for a test.
    pub has_space: bool,
}

impl Contents {
    /// Whether the server has data to read.
    pub fn has_data(&self) -> bool {
        !self.stored.is_empty()
    }
}

/// One run of the doctor on one cluster. [`ZoneError::Refused`] and [`ZoneError::Full`] mean that the server was not tested.
pub struct TestCluster {
    core: Core,
    masters: Masters,
    cluster: Cluster,
    has_requested_volumes: AtomicBool,
    /// Whether the master has failed to respond to a request for a volume. A master creates one volume at a time, so further
    /// requests would only queue.
    is_growth_stuck: AtomicBool,
}

impl TestCluster {
    /// Does no I/O.
    pub fn new(environment: &Environment, cluster: &Cluster) -> Self {
        let own = Cluster { collection_prefix: hardware_prefix(cluster), ..cluster.clone() };
        let owner = Owner { store: test_store(environment), zone: ZoneIndex(0), incarnation: Incarnation(1) };
        let core = Core::new(environment.clone(), &own, Settings::default(), Arc::new(MemoryRecordStore::default()), owner);
        Self {
            masters: Masters::new(&own, &core.settings, &core.collection, Arc::clone(&core.grpc)),
            core,
            cluster: cluster.clone(),
            has_requested_volumes: AtomicBool::new(false),
            is_growth_stuck: AtomicBool::new(false),
        }
    }

    /// Lists the servers and all test volumes.
    pub async fn topology(&self) -> Result<Topology, ZoneError> {
        // This lookup only finds a master that responds: unlike the listing, it moves on from a hung master after a short
        // timeout. The result is ignored, because a new leader rejects lookups.
        let _ = self.masters.look_up(0).await;
        let response = self.masters.call(&VolumeListRequest::default(), MASTER_TIMEOUT).await?;
        let mut topology = Topology::default();
        for center in response.topology_info.iter().flat_map(|topology| &topology.data_center_infos) {
            for rack in &center.rack_infos {
                for node in &rack.data_node_infos {
                    let Some(server) = server_of(node) else { continue };
                    topology.volumes.extend(self.test_volumes(&server, node));
                    topology.servers.extend(self.test_server(server, &center.id, &rack.id, node));
                }
            }
        }
        topology.servers.sort_by(|one, other| one.server.cmp(&other.server));
        Ok(topology)
    }

    /// The volumes that any run of the doctor has on this server.
    fn test_volumes(&self, server: &Server, node: &DataNodeInfo) -> Vec<TestVolume> {
        let prefixes = [hardware_prefix(&self.cluster), check_prefix(&self.cluster)];
        let mut volumes = Vec::new();
        for found in node.disk_infos.values().flat_map(|disk| &disk.volume_infos) {
            if prefixes.iter().any(|prefix| test_start(prefix, &found.collection).is_some()) {
                volumes.push(TestVolume { server: server.clone(), collection: found.collection.clone(), id: found.id });
            }
        }
        volumes
    }

    /// Returns `None` unless the server has the zone's data centre and disk type.
    fn test_server(&self, server: Server, center: &str, rack: &str, node: &DataNodeInfo) -> Option<TestServer> {
        let Cluster { data_center, disk_type, .. } = &self.cluster;
        if !data_center.is_empty() && data_center != center {
            return None;
        }
        // SeaweedFS calls the default disk type either "hdd" or "".
        let wanted_type = disk_type.trim_start_matches("hdd");
        let (_, disk) = node.disk_infos.iter().find(|(name, _)| name.trim_start_matches("hdd") == wanted_type)?;
        let growth = VolumeGrowRequest {
            writable_volume_count: 1,
            // A replica would add another server's time.
            replication: "000".to_owned(),
            collection: self.core.collection.clone(),
            data_center: center.to_owned(),
            rack: rack.to_owned(),
            data_node: node.id.clone(),
            disk_type: disk_type.clone(),
        };
        Some(TestServer { server, growth, free_slots: u64::try_from(disk.free_volume_count).unwrap_or(0) })
    }

    /// Queries a server's volumes and free space.
    pub async fn contents(&self, server: &TestServer) -> Result<Contents, ZoneError> {
        let status = self.core.status(&server.server).await?;
        let disks = status.disk_statuses.unwrap_or_default();
        let mut stored = status.volumes.unwrap_or_default();
        stored.retain(|volume| {
            volume.size > STORED_MARGIN_BYTES && store_of(&self.cluster.collection_prefix, &volume.collection).is_some()
        });
        Ok(Contents { stored, directories: disks.len(), has_space: disks.iter().all(has_space) })
    }

    /// Makes a call that needs no disk: it asks for volume 0, which never exists. An error status also counts as a response.
    pub async fn round_trip(&self, server: &TestServer) -> Result<(), ZoneError> {
        match self.core.call(&server.server, &ReadVolumeFileStatusRequest { volume_id: 0 }).await {
            Err(error @ CallError::NoResponse(_)) => Err(error.into()),
            Err(CallError::Status { .. }) | Ok(_) => Ok(()),
        }
    }

    fn any_stored<'a>(&self, contents: &'a Contents) -> Result<&'a VolumeStatus, ZoneError> {
        let index = self.core.environment.random.next_u64() as usize % contents.stored.len().max(1);
        contents.stored.get(index).ok_or_else(|| ZoneError::Refused("it holds no data".to_owned()))
    }

    /// Reads at a random offset in one of the store's volumes, and discards the bytes.
    pub async fn read_stored(&self, server: &TestServer, contents: &Contents) -> Result<(), ZoneError> {
        let volume = self.any_stored(contents)?;
        let offset = self.core.environment.random.next_u64() % (volume.size - STORED_MARGIN_BYTES);
        let request =
            ReadNeedleBlobRequest { volume_id: volume.id, offset: i64::try_from(offset).unwrap_or(0), size: STORED_READ_BYTES };
        self.core.call(&server.server, &request).await?;
        Ok(())
    }

    /// Syncs one of the store's volumes, as a gateway does after a write.
    pub async fn sync_stored(&self, server: &TestServer, contents: &Contents) -> Result<(), ZoneError> {
        Ok(self.core.sync(self.any_stored(contents)?.id, std::slice::from_ref(&server.server)).await?)
    }

    /// Creates a test volume. The server must have just responded, because a 4.18 master creates no other volume while it waits
    /// for a hung server. If the call is cancelled, the volume can appear after the cleanup.
    pub async fn create_volume(&self, server: &TestServer) -> Result<u32, ZoneError> {
        if self.is_growth_stuck.load(Ordering::Relaxed) {
            return Err(ZoneError::Refused("the master has stopped creating volumes".to_owned()));
        }
        self.has_requested_volumes.store(true, Ordering::Relaxed);
        let late = |_| Err(CallError::NoResponse(format!("no response within {MASTER_TIMEOUT:?}")));
        let growing = tokio::time::timeout(MASTER_TIMEOUT, self.masters.call(&server.growth, MASTER_TIMEOUT));
        if let Err(error) = growing.await.unwrap_or_else(late) {
            self.is_growth_stuck.fetch_or(matches!(error, CallError::NoResponse(_)), Ordering::Relaxed);
            return Err(ZoneError::Refused(format!("the master created no test volume: {error}")));
        }
        // The master names no volume, and reports success even if the server has refused.
        let created = self.volumes_on(&server.server, &self.core.collection).await?.pop_last();
        created.ok_or_else(|| ZoneError::Refused("the master created no test volume, and only its log has the cause".to_owned()))
    }

    async fn volumes_on(&self, server: &Server, collection: &str) -> Result<BTreeSet<u32>, ZoneError> {
        let volumes = self.core.status(server).await?.volumes.unwrap_or_default();
        Ok(volumes.iter().filter(|volume| volume.collection == collection).map(|volume| volume.id).collect())
    }

    /// Writes a needle to a test volume, and syncs the data and the index (trap 1).
    pub async fn write(&self, server: &TestServer, volume: u32, data: Bytes) -> Result<Fid, ZoneError> {
        let server = &server.server;
        let fid = self.core.new_fid(volume, SessionId(1));
        let response = self.core.send(server, self.core.needle_write(server, fid, "", Pieces::new([data]))).await?;
        if response.status != StatusCode::CREATED {
            return Err(ZoneError::Offline(format!("it rejects a write: {}", response.error())));
        }
        self.core.sync(volume, std::slice::from_ref(server)).await?;
        Ok(fid)
    }

    /// Reads a whole needle.
    pub async fn read(&self, server: &TestServer, fid: Fid) -> Result<Bytes, ZoneError> {
        let response = self.core.send(&server.server, self.core.needle_read(Method::GET, &server.server, fid, "")).await?;
        if response.status != StatusCode::OK {
            return Err(ZoneError::Offline(format!("it rejects a read: {}", response.error())));
        }
        Ok(response.body())
    }

    /// Removes this run's volumes from one server.
    pub async fn remove_volumes(&self, server: &TestServer) -> Result<(), ZoneError> {
        self.remove(&server.server, &self.core.collection).await
    }

    /// Deletes a collection on one server. Bypasses the master, whose own deletion stops at the first server that fails.
    async fn remove(&self, server: &Server, collection: &str) -> Result<(), ZoneError> {
        self.core.call(server, &DeleteCollectionRequest { collection: collection.to_owned() }).await?;
        Ok(())
    }

    /// Removes this run's collection, to which the master may have added volumes by itself.
    pub async fn finish(&self) -> Result<(), ZoneError> {
        if self.has_requested_volumes.load(Ordering::Relaxed) {
            self.masters.delete_collection(self.core.collection.clone()).await?;
        }
        if self.is_growth_stuck.load(Ordering::Relaxed) {
            return Err(ZoneError::Offline("the master may still create a test volume".to_owned()));
        }
        Ok(())
    }

    /// Removes the volumes that killed runs have left, and returns their number. A hardware test's volume counts as abandoned if
    /// it still exists after `lifetime`, so the call can take that long.
    pub async fn sweep(&self, topology: &Topology, lifetime: Duration) -> Result<usize, ZoneError> {
        let deadline = Instant::now() + lifetime;
        let removals = stream::iter(&topology.volumes).map(|volume| self.remove_if_abandoned(volume, deadline));
        let removed: Vec<_> = removals.buffer_unordered(REMOVALS_MAX).collect().await;
        removed.into_iter().map(|removed| removed.map(usize::from)).sum()
    }

    /// Returns whether it removed the volume. A volume of the ordinary check is removed at once if it is older than
    /// [`CHECK_LIFETIME`]. A hardware test's volume is removed if it still exists at `deadline`.
    async fn remove_if_abandoned(&self, volume: &TestVolume, mut deadline: Instant) -> Result<bool, ZoneError> {
        if let Some(start) = test_start(&check_prefix(&self.cluster), &volume.collection) {
            if self.core.environment.clock.wall() < start + CHECK_LIFETIME {
                return Ok(false);
            }
            deadline = Instant::now();
        }
        while self.volumes_on(&volume.server, &volume.collection).await?.contains(&volume.id) {
            if Instant::now() >= deadline {
                return self.remove(&volume.server, &volume.collection).await.map(|()| true);
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seaweedfs::collection;

    #[test]
    fn a_store_with_the_prefix_of_a_test_is_no_test() {
        let environment = Environment::real();
        let name = |store| collection("cairn-doctor", store, ZoneIndex(0), Incarnation(1));
        let before = environment.clock.wall().as_secs();
        let test = name(test_store(&environment));
        let start = test_start("cairn-doctor", &test).unwrap().as_secs();
        assert!((before..=environment.clock.wall().as_secs()).contains(&start));
        assert_eq!(store_of("cairn", &test), None);
        assert_eq!(test_start("cairn-doctor", &name(StoreId(u128::MAX / 7))), None);
    }

    #[test]
    fn a_test_never_takes_a_disk_to_the_limit_at_which_it_turns_read_only() {
        assert!(has_space(&DiskStatus { all: 1000 << 30, free: 11 << 30 }));
        assert!(!has_space(&DiskStatus { all: 1000 << 30, free: (10 << 30) + (100 << 20) }));
    }
}
