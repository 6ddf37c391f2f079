//! The SeaweedFS gRPC messages that the engine uses. They are written by hand, because so few calls do not justify a `.proto`
//! compiler in the build. Field numbers and types follow `master.proto` and `volume_server.proto`. Unused fields are omitted.

use std::collections::HashMap;

use prost::Message;

/// A request message, with its method path and response type.
pub trait GrpcRequest: Message + Default + 'static {
    /// The path of the method.
    const PATH: &'static str;
    /// The response message, unary or streamed.
    type Response: Message + Default + 'static;
}

macro_rules! calls {
    ($($request:ty => $response:ty, $path:literal;)*) => {
        $(impl GrpcRequest for $request {
            const PATH: &'static str = $path;
            type Response = $response;
        })*
    };
}

calls! {
    AssignRequest => AssignResponse, "/master_pb.Seaweed/Assign";
    VolumeGrowRequest => Empty, "/master_pb.Seaweed/VolumeGrow";
    LookupVolumeRequest => LookupVolumeResponse, "/master_pb.Seaweed/LookupVolume";
    VolumeListRequest => VolumeListResponse, "/master_pb.Seaweed/VolumeList";
    CollectionDeleteRequest => Empty, "/master_pb.Seaweed/CollectionDelete";
    VacuumVolumeRequest => Empty, "/master_pb.Seaweed/VacuumVolume";
    ResumeVolumeGrowthRequest => ResumeVolumeGrowthResponse, "/master_pb.Seaweed/ResumeVolumeGrowth";
    BatchDeleteRequest => BatchDeleteResponse, "/volume_server_pb.VolumeServer/BatchDelete";
    CopyFileRequest => CopyFileResponse, "/volume_server_pb.VolumeServer/CopyFile";
    DeleteCollectionRequest => Empty, "/volume_server_pb.VolumeServer/DeleteCollection";
    ReadNeedleBlobRequest => ReadNeedleBlobResponse, "/volume_server_pb.VolumeServer/ReadNeedleBlob";
    ReadVolumeFileStatusRequest => ReadVolumeFileStatusResponse, "/volume_server_pb.VolumeServer/ReadVolumeFileStatus";
    VolumeMarkReadonlyRequest => Empty, "/volume_server_pb.VolumeServer/VolumeMarkReadonly";
    VolumeMarkWritableRequest => Empty, "/volume_server_pb.VolumeServer/VolumeMarkWritable";
}

/// A volume server.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Location {
    /// Its HTTP host and port.
    #[prost(string, tag = "1")]
    pub url: String,
    /// Its gRPC port; 0 means the HTTP port plus 10,000.
    #[prost(uint32, tag = "3")]
    pub grpc_port: u32,
}

/// Asks a master for a volume to write to.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AssignRequest {
    #[prost(uint64, tag = "1")]
    pub count: u64,
    #[prost(string, tag = "2")]
    pub replication: String,
    #[prost(string, tag = "3")]
    pub collection: String,
    #[prost(string, tag = "5")]
    pub data_center: String,
    #[prost(string, tag = "6")]
    pub rack: String,
    #[prost(string, tag = "7")]
    pub data_node: String,
    /// How many volumes to create when there are too few; 0 means the master's default.
    #[prost(uint32, tag = "9")]
    pub writable_volume_count: u32,
    #[prost(string, tag = "10")]
    pub disk_type: String,
    /// Bytes per file. Recent masters book `count` times this against the volume.
    #[prost(uint64, tag = "11")]
    pub expected_data_size: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct AssignResponse {
    /// A file ID. Only its volume is used.
    #[prost(string, tag = "1")]
    pub fid: String,
    #[prost(uint64, tag = "4")]
    pub count: u64,
    #[prost(string, tag = "5")]
    pub error: String,
    #[prost(message, repeated, tag = "7")]
    pub replicas: Vec<Location>,
    #[prost(message, optional, tag = "8")]
    pub location: Option<Location>,
}

/// Asks a master where volumes are.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct LookupVolumeRequest {
    #[prost(string, repeated, tag = "1")]
    pub volume_or_file_ids: Vec<String>,
    #[prost(string, tag = "2")]
    pub collection: String,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct LookupVolumeResponse {
    #[prost(message, repeated, tag = "1")]
    pub volume_id_locations: Vec<VolumeIdLocation>,
}

/// Where one volume is.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct VolumeIdLocation {
    #[prost(string, tag = "1")]
    pub volume_or_file_id: String,
    #[prost(message, repeated, tag = "2")]
    pub locations: Vec<Location>,
    #[prost(string, tag = "3")]
    pub error: String,
}

/// Lists the volumes of one collection, or of all if the name is empty.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct VolumeListRequest {
    #[prost(string, tag = "1")]
    pub collection: String,
}

/// Creates volumes on one server.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct VolumeGrowRequest {
    #[prost(uint32, tag = "1")]
    pub writable_volume_count: u32,
    #[prost(string, tag = "2")]
    pub replication: String,
    #[prost(string, tag = "3")]
    pub collection: String,
    #[prost(string, tag = "5")]
    pub data_center: String,
    #[prost(string, tag = "6")]
    pub rack: String,
    #[prost(string, tag = "7")]
    pub data_node: String,
    #[prost(string, tag = "9")]
    pub disk_type: String,
}

/// Lets a master that has lost its state create volumes again.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ResumeVolumeGrowthRequest {}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct ResumeVolumeGrowthResponse {
    #[prost(bool, tag = "1")]
    pub was_frozen: bool,
}

/// Deletes a collection's volumes on all online servers.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CollectionDeleteRequest {
    #[prost(string, tag = "1")]
    pub name: String,
}

/// Vacuums a collection's volumes in which at least this share of the data is deleted.
#[derive(Clone, PartialEq, Message)]
pub struct VacuumVolumeRequest {
    #[prost(float, tag = "1")]
    pub garbage_threshold: f32,
    #[prost(string, tag = "3")]
    pub collection: String,
}

/// Deletes a collection's volumes on one server.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DeleteCollectionRequest {
    #[prost(string, tag = "1")]
    pub collection: String,
}

/// A response without fields.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Empty {}

/// The topology: data centres, racks, servers, disks and volumes.
#[derive(Clone, PartialEq, Message)]
pub struct VolumeListResponse {
    #[prost(message, optional, tag = "1")]
    pub topology_info: Option<TopologyInfo>,
    /// The volume size limit, MiB.
    #[prost(uint64, tag = "2")]
    pub volume_size_limit_mb: u64,
}

#[derive(Clone, PartialEq, Message)]
pub struct TopologyInfo {
    #[prost(message, repeated, tag = "2")]
    pub data_center_infos: Vec<DataCenterInfo>,
}

#[derive(Clone, PartialEq, Message)]
pub struct DataCenterInfo {
    #[prost(string, tag = "1")]
    pub id: String,
    #[prost(message, repeated, tag = "2")]
    pub rack_infos: Vec<RackInfo>,
}

#[derive(Clone, PartialEq, Message)]
pub struct RackInfo {
    #[prost(string, tag = "1")]
    pub id: String,
    #[prost(message, repeated, tag = "2")]
    pub data_node_infos: Vec<DataNodeInfo>,
}

/// A volume server in the topology.
#[derive(Clone, PartialEq, Message)]
pub struct DataNodeInfo {
    /// Host and port, or a name set by the administrator.
    #[prost(string, tag = "1")]
    pub id: String,
    #[prost(map = "string, message", tag = "2")]
    pub disk_infos: HashMap<String, DiskInfo>,
    #[prost(uint32, tag = "3")]
    pub grpc_port: u32,
    /// Host and port. Older masters leave it empty.
    #[prost(string, tag = "4")]
    pub address: String,
}

/// A server's disks of one type.
#[derive(Clone, PartialEq, Message)]
pub struct DiskInfo {
    #[prost(int64, tag = "4")]
    pub free_volume_count: i64,
    #[prost(message, repeated, tag = "6")]
    pub volume_infos: Vec<VolumeInformation>,
    #[prost(message, repeated, tag = "7")]
    pub ec_shard_infos: Vec<EcShardInformation>,
    #[prost(uint64, tag = "13")]
    pub disk_free_bytes: u64,
}

/// A volume, as of its server's last heartbeat.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct VolumeInformation {
    #[prost(uint32, tag = "1")]
    pub id: u32,
    #[prost(uint64, tag = "2")]
    pub size: u64,
    #[prost(string, tag = "3")]
    pub collection: String,
    #[prost(uint64, tag = "4")]
    pub file_count: u64,
    #[prost(uint64, tag = "5")]
    pub delete_count: u64,
    #[prost(bool, tag = "7")]
    pub read_only: bool,
    #[prost(uint32, tag = "8")]
    pub replica_placement: u32,
    #[prost(uint32, tag = "10")]
    pub ttl: u32,
    #[prost(uint32, tag = "11")]
    pub compact_revision: u32,
}

/// An erasure-coded volume.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct EcShardInformation {
    #[prost(uint32, tag = "1")]
    pub id: u32,
    #[prost(string, tag = "2")]
    pub collection: String,
}

/// Deletes needles on one server. The server does not forward deletions to replicas.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct BatchDeleteRequest {
    #[prost(string, repeated, tag = "1")]
    pub file_ids: Vec<String>,
    #[prost(bool, tag = "2")]
    pub skip_cookie_check: bool,
}

/// One result per needle.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct BatchDeleteResponse {
    #[prost(message, repeated, tag = "1")]
    pub results: Vec<DeleteResult>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct DeleteResult {
    #[prost(string, tag = "1")]
    pub file_id: String,
    /// An HTTP status code.
    #[prost(int32, tag = "2")]
    pub status: i32,
    #[prost(string, tag = "3")]
    pub error: String,
}

/// Syncs a volume's files and streams one of them up to `stop_offset`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CopyFileRequest {
    #[prost(uint32, tag = "1")]
    pub volume_id: u32,
    #[prost(string, tag = "2")]
    pub ext: String,
    /// The required compaction revision; `u32::MAX` accepts any.
    #[prost(uint32, tag = "3")]
    pub compaction_revision: u32,
    #[prost(uint64, tag = "4")]
    pub stop_offset: u64,
    #[prost(string, tag = "5")]
    pub collection: String,
    /// A missing volume is an error even with this.
    #[prost(bool, tag = "7")]
    pub ignore_source_file_not_found: bool,
}

impl CopyFileRequest {
    /// Accepts any revision, and a file that does not exist.
    pub fn new(collection: &str, volume_id: u32, extension: &str, stop_offset: u64) -> Self {
        Self {
            volume_id,
            ext: extension.to_owned(),
            compaction_revision: u32::MAX,
            stop_offset,
            collection: collection.to_owned(),
            ignore_source_file_not_found: true,
        }
    }
}

/// A piece of the file.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CopyFileResponse {
    #[prost(bytes = "bytes", tag = "1")]
    pub file_content: bytes::Bytes,
}

/// Reads raw bytes of a volume's data file.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ReadNeedleBlobRequest {
    #[prost(uint32, tag = "1")]
    pub volume_id: u32,
    #[prost(int64, tag = "3")]
    pub offset: i64,
    #[prost(int32, tag = "4")]
    pub size: i32,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct ReadNeedleBlobResponse {
    #[prost(bytes = "bytes", tag = "1")]
    pub needle_blob: bytes::Bytes,
}

/// Queries a volume server about one volume's files.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ReadVolumeFileStatusRequest {
    #[prost(uint32, tag = "1")]
    pub volume_id: u32,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct ReadVolumeFileStatusResponse {
    #[prost(uint64, tag = "5")]
    pub dat_file_size: u64,
    #[prost(uint32, tag = "7")]
    pub compaction_revision: u32,
    #[prost(string, tag = "8")]
    pub collection: String,
    #[prost(message, optional, tag = "10")]
    pub volume_info: Option<VolumeInfo>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct VolumeInfo {
    /// Size of an index offset: 4 bytes, or 5 in the large-disk build.
    #[prost(uint32, tag = "4")]
    pub bytes_offset: u32,
}

/// Makes a volume read-only until its server restarts. The master then stops assigning it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct VolumeMarkReadonlyRequest {
    #[prost(uint32, tag = "1")]
    pub volume_id: u32,
}

/// Makes a volume writable again.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct VolumeMarkWritableRequest {
    #[prost(uint32, tag = "1")]
    pub volume_id: u32,
}
