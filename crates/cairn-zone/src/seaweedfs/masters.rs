//! The client of a cluster's masters. Only the leader assigns and lists, so a call moves on from followers and unresponsive
//! masters.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use cairn_types::Incarnation;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::grpc::{CallError, GrpcClient};
use super::settings::{Cluster, Settings};
use super::wire::{
    AssignRequest, CollectionDeleteRequest, CopyFileRequest, DataNodeInfo, GrpcRequest, Location, LookupVolumeRequest,
    ResumeVolumeGrowthRequest, VacuumVolumeRequest, VolumeGrowRequest, VolumeInformation, VolumeListRequest, VolumeListResponse,
};

/// The gRPC status `UNIMPLEMENTED`.
const UNIMPLEMENTED: u32 = 12;
/// The gRPC status `UNAVAILABLE`. A new leader returns it until it has loaded its topology.
const UNAVAILABLE: u32 = 14;
/// By default, SeaweedFS's gRPC port is this far above its HTTP port.
const GRPC_PORT_ABOVE: u16 = 10_000;
/// The longest host name (RFC 1035) with a colon and a port. The limit matters because each volume holds a copy of the address.
const ADDRESS_BYTES_MAX: usize = 255 + 6;
/// If `Assign` takes longer than this, the gateway checks whether the cluster is full. A master with a writable volume responds
/// sooner. Without one, version 4.18 waits 10 s even with no free slot.
const ASSIGN_SLOW_AFTER: Duration = Duration::from_millis(250);
/// A master needs up to a second to list this many volumes.
const LISTED_PER_SECOND: u32 = 20_000;
/// The most volumes in one lookup.
const LOOKUP_MAX: usize = 2_000;
/// The fewest volumes to grow at once. With fewer writable volumes, the master's periodic check grows two more on its own.
pub const GROWTH_MIN: usize = 3;
/// The most volumes to grow at once: SeaweedFS's default.
const GROWTH_MAX: usize = 7;
/// The pause after a request for a volume has timed out. A master keeps such requests, and later creates a volume for each.
const GROWTH_PAUSE: Duration = Duration::from_secs(60);

/// A volume server.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Server {
    /// Its HTTP host and port.
    pub http: String,
    /// Its gRPC host and port.
    pub grpc: String,
}

impl Server {
    /// Returns `None` if the address has no port or is too long.
    pub fn new(http: &str, grpc_port: u32) -> Option<Self> {
        if http.len() > ADDRESS_BYTES_MAX {
            return None;
        }
        let (host, port) = http.rsplit_once(':')?;
        let port: u16 = port.parse().ok()?;
        let grpc_port = match u16::try_from(grpc_port).ok()? {
            0 => port.checked_add(GRPC_PORT_ABOVE)?,
            given => given,
        };
        Some(Self { http: http.to_owned(), grpc: format!("{host}:{grpc_port}") })
    }

    fn of(location: &Location) -> Option<Self> {
        Self::new(&location.url, location.grpc_port)
    }
}

/// A volume server as an assignment names it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Node {
    /// Its HTTP host and port.
    pub http: String,
    grpc: String,
    data_center: String,
    rack: String,
    id: String,
}

/// A server's space for one collection.
#[derive(Debug)]
pub struct Room {
    pub node: Node,
    pub free_slots: u64,
    pub has_writable_volume: bool,
    /// The bytes that fit in the server's free slots and writable volumes. Limited to the free disk space if the master knows it.
    pub free_bytes: u64,
    newest_volume: Option<u32>,
}

/// The message for a volume whose online `servers` are fewer than its required `copies`.
pub fn too_few_replicas(volume: u32, servers: &[Server], copies: usize) -> String {
    format!("only {} of {copies} replicas of volume {volume} are online", servers.len())
}

/// A volume as the master lists it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Volume {
    /// The servers that hold it.
    pub servers: Vec<Server>,
    /// Live needles, as of the last heartbeat.
    pub live: u64,
    /// Size in bytes, as of the last heartbeat.
    pub size: u64,
    /// The number of vacuums, as of the last heartbeat.
    pub revision: u32,
    /// Whether it refuses writes.
    pub read_only: bool,
    /// Whether it was converted to erasure-coded shards.
    pub erasure_coded: bool,
    /// Whether it has a TTL.
    pub expires: bool,
    /// The required number of replicas.
    pub copies: u64,
}

/// The volume slots of one server, over all collections.
#[derive(Debug, Clone, Default)]
pub struct Slots {
    /// Slots without a volume.
    pub free: u64,
    /// The size of each volume, bytes.
    pub volume_sizes: Vec<u64>,
}

/// The servers of the volumes in the collections of a zone's other incarnations.
pub type RetiredVolumes = BTreeMap<(Incarnation, u32), Vec<Server>>;

/// The master's view of one collection and of the cluster's capacity.
#[derive(Debug, Clone, Default)]
pub struct Listing {
    /// The collection's volumes.
    pub volumes: BTreeMap<u32, Volume>,
    /// All servers of the cluster.
    pub servers: Vec<Server>,
    /// The slots of each server. A listing of one collection may omit the volumes of other collections.
    pub slots: BTreeMap<Server, Slots>,
    /// Free bytes on the volume servers' file systems.
    pub disk_free_bytes: u64,
    /// The volume size limit, bytes.
    pub volume_bytes_max: u64,
    /// The names of all collections in the response.
    pub collections: BTreeSet<String>,
    /// The volumes of the zone's other incarnations that the response includes.
    pub retired: RetiredVolumes,
}

impl Listing {
    /// Free volume slots on all servers.
    pub fn free_slots(&self) -> u64 {
        self.slots.values().map(|slots| slots.free).fold(0, u64::saturating_add)
    }

    /// Whether the master cannot grow a volume. A master that knows no server yet is starting, not full.
    fn is_out_of_slots(&self) -> bool {
        !self.servers.is_empty() && self.free_slots() == 0
    }

    /// Whether the collection has volumes, none of them takes writes, and the master cannot grow another.
    fn is_full(&self) -> bool {
        let is_closed = |volume: &Volume| volume.read_only || volume.size >= self.volume_bytes_max;
        self.is_out_of_slots() && !self.volumes.is_empty() && self.volumes.values().all(is_closed)
    }
}

/// A client of one cluster's masters.
pub struct Masters {
    addresses: Vec<String>,
    /// The master that responded last.
    current: AtomicUsize,
    /// Volume servers in the latest listing.
    server_count: AtomicUsize,
    /// The number of recorded volumes, which determines the cost of a listing.
    pub volume_count: AtomicU32,
    /// The volume size limit in the latest listing.
    volume_bytes_max: AtomicU64,
    /// The servers that had room for the collection in the latest listing.
    rooms: Mutex<Arc<[Room]>>,
    /// Locked during a request for a volume, because a master creates one at a time.
    growth_paused_until: tokio::sync::Mutex<Option<Instant>>,
    grpc: Arc<GrpcClient>,
    timeout: Duration,
    assign_timeout: Duration,
    assign: AssignRequest,
}

/// Why no volume was assigned.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AssignError {
    /// No volume is writable and there is no free slot.
    #[error("{0}")]
    Full(String),
    /// A retry may succeed: volumes are being created, or a new leader has not loaded its topology.
    #[error("{0}")]
    Later(String),
    /// No leader responded.
    #[error("{0}")]
    NoMaster(String),
}

impl Masters {
    /// Creates a client that assigns volumes in `collection`.
    pub fn new(cluster: &Cluster, settings: &Settings, collection: &str, grpc: Arc<GrpcClient>) -> Self {
        let assign = AssignRequest {
            // The gateway makes its own file IDs, and the master multiplies the booking by this count.
            count: 1,
            replication: cluster.replication.clone(),
            collection: collection.to_owned(),
            data_center: cluster.data_center.clone(),
            writable_volume_count: settings.volume_growth_count,
            disk_type: cluster.disk_type.clone(),
            ..AssignRequest::default()
        };
        Self {
            addresses: cluster.masters.clone(),
            current: AtomicUsize::new(0),
            server_count: AtomicUsize::new(0),
            volume_count: AtomicU32::new(0),
            volume_bytes_max: AtomicU64::new(0),
            rooms: Mutex::default(),
            growth_paused_until: tokio::sync::Mutex::default(),
            grpc,
            timeout: settings.master_timeout,
            assign_timeout: settings.assign_timeout,
            assign,
        }
    }

    /// Tries each master in turn, starting with the last one that responded, until the leader responds.
    pub async fn call<C: GrpcRequest>(&self, call: &C, timeout: Duration) -> Result<C::Response, CallError> {
        let first = self.current.load(Ordering::Relaxed);
        let mut failed = CallError::NoResponse("no master is configured".to_owned());
        for turn in 0..self.addresses.len() {
            let at = (first + turn) % self.addresses.len();
            match self.grpc.call(&self.addresses[at], call, timeout).await {
                Ok(response) => {
                    self.current.store(at, Ordering::Relaxed);
                    return Ok(response);
                }
                Err(error) if is_retryable_elsewhere(&error) => failed = error,
                Err(error) => return Err(error),
            }
        }
        Err(failed)
    }

    /// Books `bytes` in a writable volume. Returns the volume and its servers, the one to write to first.
    pub async fn assign(&self, bytes: u64, node: Option<&Node>) -> Result<(u32, Vec<Server>), AssignError> {
        let full = || AssignError::Full("no volume takes writes and there are no free volumes left".to_owned());
        let found_full = async {
            tokio::time::sleep(ASSIGN_SLOW_AFTER + self.listing_time()).await;
            self.list().await.is_ok_and(|listing| listing.is_full())
        };
        let result = tokio::select! {
            biased;
            result = self.call_assign(bytes, node) => result,
            true = found_full, if node.is_none() => Err(full()),
        };
        let lacks_volume = matches!(&result, Err(AssignError::Later(message)) if message.contains("No writable volumes"));
        if !lacks_volume {
            return result;
        }
        if let Some(node) = node {
            // A master grows no volume by itself while other servers have writable ones.
            self.grow(node).await.map_err(|error| refused(error.to_string()))?;
            return self.call_assign(bytes, Some(node)).await;
        }
        // The master mentions the lack of slots only while no other growth request is pending.
        if self.list().await.is_ok_and(|listing| listing.is_out_of_slots()) {
            return Err(full());
        }
        result
    }

    /// Checks that a server responds, and that it can sync its newest volume if it has one.
    async fn contact(&self, node: &Node) -> Result<(), CallError> {
        let newest = self.rooms().iter().find(|room| room.node == *node).and_then(|room| room.newest_volume);
        let sync = CopyFileRequest::new(&self.assign.collection, newest.unwrap_or(0), ".none", 0);
        match self.grpc.stream(&node.grpc, &sync, self.assign_timeout).await {
            Err(error @ CallError::NoResponse(_)) => Err(error),
            Err(CallError::Status { .. }) | Ok(_) => Ok(()),
        }
    }

    /// Requests a volume on a server. Checks first that the server responds, because a 4.18 master creates no other volume while
    /// it waits for a hung server.
    async fn grow(&self, node: &Node) -> Result<(), CallError> {
        self.contact(node).await?;
        let mut paused_until = self.growth_paused_until.lock().await;
        let began = Instant::now();
        if paused_until.is_some_and(|until| began < until) {
            return Err(CallError::NoResponse("the master has stopped creating volumes".to_owned()));
        }
        let Node { data_center, rack, id: data_node, .. } = node.clone();
        let AssignRequest { replication, collection, disk_type, .. } = self.assign.clone();
        let request =
            VolumeGrowRequest { writable_volume_count: 1, replication, collection, data_center, rack, data_node, disk_type };
        let result = self.call(&request, self.assign_timeout).await;
        // The elapsed time shows whether the leader timed out. The error does not, because it may come from a follower that was
        // tried after the leader.
        if result.is_err() && began.elapsed() >= self.assign_timeout {
            tracing::warn!(server = node.http, "a SeaweedFS master has not created a volume in time; a volume server may hang");
            *paused_until = Some(Instant::now() + GROWTH_PAUSE);
        }
        result.map(drop)
    }

    fn assign_request(&self, bytes: u64) -> AssignRequest {
        let writable_volume_count = match self.assign.writable_volume_count {
            // No count is configured. Two volumes for each server spread the writes. The master's own default would take 7 of a
            // server's default 8 slots.
            0 => self.server_count.load(Ordering::Relaxed).saturating_mul(2).clamp(GROWTH_MIN, GROWTH_MAX) as u32,
            configured => configured,
        };
        AssignRequest { expected_data_size: bytes, writable_volume_count, ..self.assign.clone() }
    }

    async fn call_assign(&self, bytes: u64, node: Option<&Node>) -> Result<(u32, Vec<Server>), AssignError> {
        let mut request = self.assign_request(bytes);
        if let Some(Node { data_center, rack, id, .. }) = node.cloned() {
            request = AssignRequest { data_center, rack, data_node: id, writable_volume_count: 1, ..request };
        }
        let response = match self.call(&request, self.assign_timeout).await {
            Ok(response) if response.error.is_empty() => response,
            Ok(response) => return Err(refused(response.error)),
            Err(error) => {
                return Err(match error {
                    CallError::Status { message, .. } if !is_retryable_elsewhere(&error) => refused(message),
                    error => AssignError::NoMaster(error.to_string()),
                });
            }
        };
        let volume = response.fid.split_once(',').and_then(|(volume, _)| volume.parse().ok());
        let servers: Option<Vec<Server>> = response.location.iter().chain(&response.replicas).map(Server::of).collect();
        let is_requested = |server: &Server| node.is_none_or(|node| node.http == server.http);
        if let Some(volume) = volume
            && let Some(servers) = servers
            && servers.iter().any(is_requested)
        {
            return Ok((volume, servers));
        }
        Err(AssignError::Later(format!("invalid assignment: {response:?}")))
    }

    /// The servers that hold a volume. Empty if the leader knows none, or if the volume is erasure-coded.
    pub async fn look_up(&self, volume: u32) -> Result<Vec<Server>, CallError> {
        self.look_up_in(volume, self.assign.collection.clone()).await
    }

    /// The servers that hold shards of a volume. A master ignores shards if the given collection has normal volumes, so this
    /// names no collection.
    pub async fn look_up_shards(&self, volume: u32) -> Result<Vec<Server>, CallError> {
        self.look_up_in(volume, String::new()).await
    }

    async fn look_up_in(&self, volume: u32, collection: String) -> Result<Vec<Server>, CallError> {
        let request = LookupVolumeRequest { volume_or_file_ids: vec![volume.to_string()], collection };
        let response = self.call(&request, self.timeout).await?;
        let locations = response.volume_id_locations.into_iter().flat_map(|found| found.locations);
        Ok(locations.filter_map(|location| Server::of(&location)).collect())
    }

    /// The servers of each of these volumes. Omits the volumes that have none, and the erasure-coded ones.
    pub async fn look_up_all(&self, volumes: &[u32]) -> Result<BTreeMap<u32, Vec<Server>>, CallError> {
        let mut all = BTreeMap::new();
        for some in volumes.chunks(LOOKUP_MAX) {
            let volume_or_file_ids = some.iter().map(u32::to_string).collect();
            let request = LookupVolumeRequest { volume_or_file_ids, collection: self.assign.collection.clone() };
            for found in self.call(&request, self.timeout).await?.volume_id_locations {
                let servers: Vec<Server> = found.locations.iter().filter_map(Server::of).collect();
                if !servers.is_empty()
                    && let Ok(volume) = found.volume_or_file_id.parse()
                {
                    all.insert(volume, servers);
                }
            }
        }
        Ok(all)
    }

    /// How much longer than another call a listing may take.
    pub fn listing_time(&self) -> Duration {
        Duration::from_secs(1) * self.volume_count.load(Ordering::Relaxed) / LISTED_PER_SECOND
    }

    /// Lists the collection's volumes and the names of all collections.
    pub async fn list_cluster(&self) -> Result<Listing, CallError> {
        let response = self.call(&VolumeListRequest::default(), self.timeout + self.listing_time()).await?;
        Ok(self.record(response))
    }

    /// Deletes a collection. Volumes on offline servers remain.
    pub async fn delete_collection(&self, name: String) -> Result<(), CallError> {
        self.call(&CollectionDeleteRequest { name }, self.assign_timeout).await.map(drop)
    }

    /// Vacuums the volumes that are a tenth deleted. The master continues after a timeout, and ignores the call during a vacuum.
    pub async fn vacuum(&self) -> Result<(), CallError> {
        let request = VacuumVolumeRequest { garbage_threshold: 0.1, collection: self.assign.collection.clone() };
        self.call(&request, self.assign_timeout).await.map(drop)
    }

    /// Lets the master create volumes again, and returns whether it had stopped. A master that lacks this call, such as 4.48,
    /// never stops (trap 13).
    pub async fn resume_growth(&self) -> Result<bool, CallError> {
        match self.call(&ResumeVolumeGrowthRequest {}, self.assign_timeout).await {
            Err(CallError::Status { code: UNIMPLEMENTED, .. }) => Ok(false),
            response => response.map(|response| response.was_frozen),
        }
    }

    /// Lists the collection's volumes.
    pub async fn list(&self) -> Result<Listing, CallError> {
        let collection = &self.assign.collection;
        let response =
            self.call(&VolumeListRequest { collection: collection.clone() }, self.timeout + self.listing_time()).await?;
        Ok(self.record(response))
    }

    fn record(&self, response: VolumeListResponse) -> Listing {
        let rooms = rooms(&response, &self.assign);
        let listing = listing(response, &self.assign.collection);
        // A new leader's first list is empty (trap 21). The previous rooms then stay, so that writes continue on those servers.
        if !listing.servers.is_empty() {
            *self.rooms.lock() = rooms.into();
        }
        self.server_count.store(listing.servers.len(), Ordering::Relaxed);
        self.volume_bytes_max.store(listing.volume_bytes_max, Ordering::Relaxed);
        listing
    }

    /// The servers that had room in the latest listing.
    pub fn rooms(&self) -> Arc<[Room]> {
        self.rooms.lock().clone()
    }

    /// The volume size limit, or 0 before the first listing.
    pub fn volume_bytes_max(&self) -> u64 {
        self.volume_bytes_max.load(Ordering::Relaxed)
    }
}

fn is_retryable_elsewhere(error: &CallError) -> bool {
    match error {
        CallError::NoResponse(_) => true,
        // Raft's "not leader" error arrives with the status `UNKNOWN`.
        CallError::Status { code, message } => *code == UNAVAILABLE || message.to_ascii_lowercase().contains("leader"),
    }
}

fn refused(message: String) -> AssignError {
    if message.contains("no free volumes left") || message.contains("No more free space") {
        AssignError::Full(message)
    } else {
        AssignError::Later(message)
    }
}

pub(super) fn listing(response: VolumeListResponse, collection: &str) -> Listing {
    let volume_bytes_max = response.volume_size_limit_mb.saturating_mul(1 << 20);
    let mut listing = Listing { volume_bytes_max, ..Listing::default() };
    // A collection's name ends with the incarnation, so the rest of the name is common to all incarnations of the zone.
    let zone_prefix = collection.trim_end_matches(|letter: char| letter.is_ascii_digit());
    let centers = response.topology_info.map_or_default(|topology| topology.data_center_infos);
    let nodes = centers.into_iter().flat_map(|center| center.rack_infos).flat_map(|rack| rack.data_node_infos);
    for node in nodes {
        let Some(server) = server_of(&node) else { continue };
        let slots = listing.slots.entry(server.clone()).or_default();
        for disk in node.disk_infos.into_values() {
            slots.free = slots.free.saturating_add(u64::try_from(disk.free_volume_count).unwrap_or(0));
            slots.volume_sizes.extend(disk.volume_infos.iter().map(|found| found.size));
            listing.disk_free_bytes = listing.disk_free_bytes.saturating_add(disk.disk_free_bytes);
            listing.collections.extend(disk.volume_infos.iter().map(|found| found.collection.clone()));
            listing.collections.extend(disk.ec_shard_infos.iter().map(|found| found.collection.clone()));
            for found in disk.volume_infos.iter().filter(|found| found.collection != collection) {
                if let Some(incarnation) = found.collection.strip_prefix(zone_prefix).and_then(|number| number.parse().ok()) {
                    listing.retired.entry((Incarnation(incarnation), found.id)).or_default().push(server.clone());
                }
            }
            // Older masters ignore the collection filter.
            for found in disk.volume_infos.into_iter().filter(|found| found.collection == collection) {
                add(listing.volumes.entry(found.id).or_default(), &found, &server);
            }
            for shards in disk.ec_shard_infos.into_iter().filter(|found| found.collection == collection) {
                listing.volumes.entry(shards.id).or_default().erasure_coded = true;
            }
        }
        listing.servers.push(server);
    }
    listing
}

/// The servers that have a free slot or a writable volume for the collection, data centre and disk type of `assign`.
fn rooms(response: &VolumeListResponse, assign: &AssignRequest) -> Vec<Room> {
    let centers = response.topology_info.iter().flat_map(|topology| &topology.data_center_infos);
    let mut rooms = Vec::new();
    for center in centers.filter(|center| assign.data_center.is_empty() || center.id == assign.data_center) {
        for rack in &center.rack_infos {
            for listed in &rack.data_node_infos {
                let Some(Server { http, grpc }) = server_of(listed) else { continue };
                let node = Node { http, grpc, data_center: center.id.clone(), rack: rack.id.clone(), id: listed.id.clone() };
                let room = room_on(node, listed, assign, response.volume_size_limit_mb);
                if room.free_slots > 0 || room.has_writable_volume {
                    rooms.push(room);
                }
            }
        }
    }
    rooms
}

/// Adds up a server's space for the collection and disk type of `assign`.
fn room_on(node: Node, listed: &DataNodeInfo, assign: &AssignRequest, volume_size_limit_mb: u64) -> Room {
    let volume_bytes_max = volume_size_limit_mb.saturating_mul(1 << 20);
    // SeaweedFS calls the default disk type either "hdd" or "".
    let is_type = |name: &str| name.trim_start_matches("hdd") == assign.disk_type.trim_start_matches("hdd");
    let mut room = Room { node, free_slots: 0, has_writable_volume: false, free_bytes: 0, newest_volume: None };
    for (_, disk) in listed.disk_infos.iter().filter(|(name, _)| is_type(name)) {
        let mut left_in_volumes: u64 = 0;
        for volume in disk.volume_infos.iter().filter(|volume| volume.collection == assign.collection) {
            room.newest_volume = room.newest_volume.max(Some(volume.id));
            let size_mb = volume.size >> 20;
            if !volume.read_only && size_mb < volume_size_limit_mb {
                left_in_volumes = left_in_volumes.saturating_add(volume_bytes_max.saturating_sub(volume.size));
            }
        }
        let slots = u64::try_from(disk.free_volume_count).unwrap_or(0);
        // Older masters report no disk space.
        let on_disk = if disk.disk_free_bytes > 0 { disk.disk_free_bytes } else { u64::MAX };
        let fits = slots.saturating_mul(volume_bytes_max).saturating_add(left_in_volumes).min(on_disk);
        room.free_slots = room.free_slots.saturating_add(slots);
        room.has_writable_volume |= left_in_volumes > 0;
        room.free_bytes = room.free_bytes.saturating_add(fits);
    }
    room
}

pub fn server_of(node: &DataNodeInfo) -> Option<Server> {
    let address = if node.address.is_empty() { &node.id } else { &node.address };
    Server::new(address, node.grpc_port)
}

fn add(volume: &mut Volume, found: &VolumeInformation, server: &Server) {
    volume.servers.push(server.clone());
    volume.live = volume.live.max(found.file_count.saturating_sub(found.delete_count));
    volume.size = volume.size.max(found.size);
    volume.revision = volume.revision.max(found.compact_revision);
    volume.read_only |= found.read_only;
    volume.expires |= found.ttl != 0;
    // Three decimal digits: additional replicas in other data centres, on other racks, and on the same rack.
    let placement = u64::from(found.replica_placement);
    volume.copies = 1 + placement / 100 + placement / 10 % 10 + placement % 10;
}

#[cfg(test)]
mod tests;
