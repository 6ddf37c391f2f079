use super::*;
use crate::seaweedfs::wire::{DataCenterInfo, DiskInfo, EcShardInformation, RackInfo, TopologyInfo};

#[test]
fn the_grpc_port_is_explicit_or_derived() {
    let server = Server::new("volume-1.storage:8080", 0).unwrap();
    assert_eq!(server.grpc, "volume-1.storage:18080");
    assert_eq!(Server::new("[::1]:8080", 9).unwrap().grpc, "[::1]:9");
    assert_eq!(Server::new("volume-1", 0), None);
    assert_eq!(Server::new(&format!("{}:80", "v".repeat(300)), 0), None);
    assert_eq!(Server::new("volume-1:60000", 0), None, "there is no port 70000");
}

#[test]
fn refusals_are_classified() {
    let no_room = "failed to find writable volumes for collection:c replication:000 ttl: error: No writable volumes and no free volumes left for {}";
    assert!(matches!(refused(no_room.to_owned()), AssignError::Full(_)));
    let growing = "no writable volumes for {}, volume growth in progress";
    assert!(matches!(refused(growing.to_owned()), AssignError::Later(_)));
    let follower = CallError::Status { code: 2, message: "raft.Server: Not current leader".to_owned() };
    assert!(is_retryable_elsewhere(&follower) && is_retryable_elsewhere(&CallError::NoResponse(String::new())));
    assert!(is_retryable_elsewhere(&CallError::Status { code: UNAVAILABLE, message: "master is warming up".to_owned() }));
    assert!(
        !is_retryable_elsewhere(&CallError::Status { code: 8, message: growing.to_owned() }),
        "another master would not help"
    );
}

#[test]
fn a_topology_becomes_the_volumes_of_one_collection() {
    let volume = |id, collection: &str, file_count| VolumeInformation {
        compact_revision: 0,
        id,
        size: 1_000 * file_count,
        collection: collection.to_owned(),
        file_count,
        delete_count: 3,
        read_only: id == 2,
        replica_placement: 1,
        ttl: 0,
    };
    let node = |id: &str, address: &str, volumes: Vec<VolumeInformation>| {
        let disk = DiskInfo { free_volume_count: 5, volume_infos: volumes, ec_shard_infos: Vec::new(), disk_free_bytes: 700 };
        DataNodeInfo { id: id.to_owned(), disk_infos: [(String::new(), disk)].into(), grpc_port: 0, address: address.to_owned() }
    };
    let mut nodes = vec![
        node("one:80", "", vec![volume(1, "ours", 10), volume(2, "ours", 20), volume(3, "theirs", 30)]),
        node("a name", "two:80", vec![volume(1, "ours", 11)]),
    ];
    let shards = EcShardInformation { id: 9, collection: "ours".to_owned() };
    nodes[1].disk_infos.values_mut().for_each(|disk| disk.ec_shard_infos.push(shards.clone()));
    let racks = vec![RackInfo { id: String::new(), data_node_infos: nodes }];
    let topology = TopologyInfo { data_center_infos: vec![DataCenterInfo { id: String::new(), rack_infos: racks }] };
    let listing = listing(VolumeListResponse { topology_info: Some(topology), volume_size_limit_mb: 1 }, "ours");
    assert_eq!(listing.volumes.keys().copied().collect::<Vec<_>>(), [1, 2, 9]);
    let first = &listing.volumes[&1];
    assert_eq!(first.servers.iter().map(|server| server.http.as_str()).collect::<Vec<_>>(), ["one:80", "two:80"]);
    assert_eq!((first.live, first.size, first.read_only, first.copies), (8, 11_000, false, 2));
    assert!(listing.volumes[&2].read_only && listing.volumes[&9].erasure_coded);
    assert_eq!((listing.free_slots(), listing.disk_free_bytes, listing.volume_bytes_max), (10, 1_400, 1 << 20));
}

#[test]
fn an_assign_request_books_only_its_bytes_and_grows_few_volumes() {
    let cluster = Cluster::new(Vec::new());
    let settings = Settings::default();
    let masters = Masters::new(&cluster, &settings, "c", Arc::new(GrpcClient::new(&cluster, &settings, Arc::default())));
    for (servers, growth) in [(0, 3), (1, 3), (2, 4), (50, 7)] {
        masters.server_count.store(servers, Ordering::Relaxed);
        let request = masters.assign_request(4_000_000);
        assert_eq!((request.count * request.expected_data_size, request.writable_volume_count), (4_000_000, growth));
    }
}
