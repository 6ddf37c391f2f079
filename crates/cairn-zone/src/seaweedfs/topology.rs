//! Lists the volume servers that a zone can use, without opening the zone.

use std::sync::Arc;

use super::grpc::GrpcClient;
use super::masters::{Masters, server_of};
use super::settings::{Cluster, Settings};
use super::wire::{DataNodeInfo, VolumeListRequest};
use crate::ZoneError;

/// What SeaweedFS calls the data centre of a server that has no `-dataCenter`.
const UNNAMED: &str = "DefaultDataCenter";

/// A volume server that is connected to its master.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedServer {
    /// Its HTTP host and port.
    pub address: String,
    /// Its `-dataCenter`, if it has one.
    pub data_center: Option<String>,
}

/// The servers that have the zone's data centre and disk type. Changes nothing.
///
/// # Errors
/// [`ZoneError::Offline`] if no master responds.
pub async fn volume_servers(cluster: &Cluster) -> Result<Vec<ListedServer>, ZoneError> {
    let settings = Settings::default();
    // Only the servers are needed, so the request names a collection that does not exist: the bare prefix. A master that filters
    // by collection then lists no volumes.
    let request = VolumeListRequest { collection: cluster.collection_prefix.clone() };
    let grpc = Arc::new(GrpcClient::new(cluster, &settings, Arc::default()));
    let response = Masters::new(cluster, &settings, &request.collection, grpc).call(&request, settings.master_timeout).await?;
    // SeaweedFS calls the default disk type either "hdd" or "".
    let is_type = |name: &String| name.trim_start_matches("hdd") == cluster.disk_type.trim_start_matches("hdd");
    let has_type = |node: &&DataNodeInfo| node.disk_infos.is_empty() || node.disk_infos.keys().any(is_type);
    let centers = response.topology_info.iter().flat_map(|topology| &topology.data_center_infos);
    let mut servers = Vec::new();
    for center in centers.filter(|center| cluster.data_center.is_empty() || center.id == cluster.data_center) {
        let is_named = !center.id.is_empty() && center.id != UNNAMED;
        let nodes = center.rack_infos.iter().flat_map(|rack| &rack.data_node_infos).filter(has_type);
        for server in nodes.filter_map(server_of) {
            let data_center = if is_named { Some(center.id.clone()) } else { None };
            servers.push(ListedServer { address: server.http, data_center });
        }
    }
    Ok(servers)
}
