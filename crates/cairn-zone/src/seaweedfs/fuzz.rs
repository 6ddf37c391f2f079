//! Fuzz entry points for the responses of masters and volume servers. Each panics if a property that callers rely on is violated.
//! `cairn-fuzz` runs them.

use bytes::{Bytes, BytesMut};
use prost::Message as _;

use super::format::IndexEntry;
use super::wire::VolumeListResponse;
use super::{core, grpc, index, masters, usage};

/// Parses a volume index. The first byte sets the size of the pieces it arrives in, which must not affect the result.
pub fn index(data: &[u8]) {
    let Some((piece, index)) = data.split_first() else { return };
    for offset_bytes in [4, 5] {
        let mut parser = index::Parser::new(offset_bytes);
        let mut entries = Vec::new();
        for piece in index.chunks(usize::from(*piece) + 1) {
            parser.take(piece, |entry| entries.push(Some(entry)));
        }
        assert!(index.chunks_exact(IndexEntry::bytes(offset_bytes)).map(IndexEntry::decode).eq(entries));
    }
}

/// Parses gRPC messages as volume lists. Every server that holds a volume of collection `c` must be listed as a server.
pub fn volume_lists(data: &[u8]) {
    let mut body = BytesMut::from(data);
    while let Ok(Some(message)) = grpc::take_message(&mut body) {
        let Ok(response) = VolumeListResponse::decode(message) else { continue };
        let listing = masters::listing(response, "c");
        assert!(listing.volumes.values().flat_map(|volume| &volume.servers).all(|server| listing.servers.contains(server)));
    }
}

/// Parses the input as a volume server's status, an error message and a collection name. The name must round-trip.
pub fn texts(data: &[u8]) {
    for volume in usage::decoded(&Bytes::copy_from_slice(data)).ok().and_then(|status| status.volumes).unwrap_or_default() {
        usage::live(&volume);
    }
    let name = grpc::percent_decoded(data);
    if let Some(store) = core::store_of("c", &name)
        && let Some((zone, incarnation)) = core::incarnation_of(store, &name)
    {
        assert_eq!(core::incarnation_of(store, &core::collection("c", store, zone, incarnation)), Some((zone, incarnation)));
    }
}

/// A valid input for [`volume_lists`].
#[must_use]
pub fn volume_list() -> Vec<u8> {
    use super::wire::{DataCenterInfo, DataNodeInfo, DiskInfo, RackInfo, TopologyInfo, VolumeInformation};
    let volume = VolumeInformation { id: 1, size: 2, collection: "c".to_owned(), ..VolumeInformation::default() };
    let disk = DiskInfo { volume_infos: vec![volume], ..DiskInfo::default() };
    let node = DataNodeInfo { id: "a:80".to_owned(), disk_infos: [(String::new(), disk)].into(), ..DataNodeInfo::default() };
    let center =
        DataCenterInfo { id: String::new(), rack_infos: vec![RackInfo { id: String::new(), data_node_infos: vec![node] }] };
    let topology_info = Some(TopologyInfo { data_center_infos: vec![center] });
    let message = VolumeListResponse { topology_info, volume_size_limit_mb: 1 }.encode_to_vec();
    [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat()
}
