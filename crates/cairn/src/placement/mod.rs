//! Finds the zones, and the PostgreSQL servers of a database, that share a datacentre or a host.
//!
//! The masters and the primaries supply the addresses of the servers. A [`Map`] turns an address into a host and a datacentre,
//! and [`compare`] reports the places that hold more than one part.

mod compare;
pub mod kubernetes;
mod map;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::IpAddr;
use std::time::Duration;

use cairn_admin_api::Placement;
use cairn_catalog::postgres::{PostgresSettings, Replication, ServerAddresses, server_addresses};
use cairn_engines::clustered::settings::ClusteredSettings;
use cairn_types::ZoneName;
use cairn_types::ids::ZONE_COUNT;
use cairn_zone::seaweedfs::{Cluster, volume_servers};
use futures::future::join_all;
use tokio::time::{Instant, timeout};

use self::compare::{Group, Part};
use self::kubernetes::Namespace;
use self::map::{Address, Map};
use crate::cli::ServeOptions;

/// How long a gateway waits for each source. It is below the deadline of the console's overview.
pub const GATEWAY_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the metrics use a result. A check connects to every master and primary, and servers rarely move.
const RESULT_AGE_MAX: Duration = Duration::from_secs(300);

/// The check of one clustered store.
pub struct PlacementCheck {
    zones: Vec<(ZoneName, Cluster)>,
    databases: Vec<PostgresSettings>,
    /// `None` if the store does not run on Kubernetes.
    namespace: Option<Namespace>,
    last: parking_lot::Mutex<Option<(Instant, Placement)>>,
}

struct ZoneServers {
    masters: Vec<Address>,
    volume_servers: Vec<Address>,
}

impl PlacementCheck {
    /// Reads no file and contacts no server.
    pub fn new(settings: &ClusteredSettings, options: &ServeOptions) -> Self {
        let databases = std::iter::once(&settings.database).chain(&settings.additional);
        Self {
            zones: settings.zones.iter().map(|zone| (zone.name.clone(), zone.cluster.clone())).collect(),
            databases: databases.map(|database| database.postgres.clone()).collect(),
            namespace: Namespace::of(options),
            last: parking_lot::Mutex::default(),
        }
    }

    /// The last result if it is recent, or else a new one.
    pub async fn recent(&self) -> Placement {
        let last = self.last.lock().clone();
        match last {
            Some((checked, placement)) if checked.elapsed() < RESULT_AGE_MAX => placement,
            _ => self.run(GATEWAY_TIMEOUT).await,
        }
    }

    /// Queries all sources at once. What a source has not reported within `wait` is unknown.
    pub async fn run(&self, wait: Duration) -> Placement {
        let zones: Vec<_> = self.zones.iter().map(|(_, cluster)| within(wait, zone_servers(cluster))).collect();
        let databases: Vec<_> = self.databases.iter().map(|settings| within(wait, server_addresses(settings))).collect();
        let pods = async {
            let namespace = self.namespace.as_ref()?;
            Some(within(wait, namespace.pods()).await)
        };
        let (zones, databases, pods) = tokio::join!(join_all(zones), join_all(databases), Box::pin(pods));
        let map = match pods {
            Some(pods) => Map::Pods(pods),
            None => Map::of_hosts(zones.iter().flatten().flat_map(|zone| &zone.volume_servers)),
        };
        let mut placement = Placement::default();
        self.compare_zones(&map, zones, &mut placement);
        for (number, servers) in databases.into_iter().enumerate() {
            self.compare_servers(&map, number, servers, &mut placement);
        }
        *self.last.lock() = Some((Instant::now(), placement.clone()));
        placement
    }

    fn compare_zones(&self, map: &Map, zones: Vec<Result<ZoneServers, String>>, placement: &mut Placement) {
        let mut parts = Vec::new();
        for ((name, _), servers) in self.zones.iter().zip(zones) {
            let locate = |addresses: &[Address]| addresses.iter().map(|address| map.locate(address)).collect::<Vec<_>>();
            match servers {
                Ok(ZoneServers { masters, volume_servers }) => {
                    parts.push(Part { name: name.to_string(), servers: locate(&volume_servers), voters: locate(&masters) });
                }
                Err(error) => placement.unknown.push(format!("The volume servers of zone {name} are unknown: {error}.")),
            }
        }
        Group { noun: "zone", owner: String::new(), parts }.compare(placement);
    }

    fn compare_servers(&self, map: &Map, number: usize, servers: Result<ServerAddresses, String>, placement: &mut Placement) {
        let owner = if self.databases.len() > 1 { format!(" of catalog database {number}") } else { String::new() };
        let ServerAddresses { primary, standbys } = match servers {
            Ok(servers) => servers,
            Err(error) => {
                placement.unknown.push(format!("The PostgreSQL servers{owner} are unknown: {error}."));
                return;
            }
        };
        if standbys.len() + 1 < ZONE_COUNT && self.databases[number].replication == Replication::Required {
            placement.unknown.push(format!("A PostgreSQL server{owner} is not connected, so its place is unknown."));
        }
        // A single server cannot share a place with another.
        if standbys.is_empty() {
            return;
        }
        let primary_address = primary.map_or_else(|| Address::hidden("Cairn reaches it through a Unix socket"), Address::from);
        let primary_name = primary.map_or_else(|| "localhost".to_owned(), |ip| ip.to_canonical().to_string());
        let mut servers = vec![(format!("{primary_name} (primary)"), primary_address.clone())];
        for (name, address) in standbys {
            servers.push((name, standby_address(address, primary).unwrap_or_else(|| primary_address.clone())));
        }
        let part = |(name, address): (String, Address)| {
            let name = map.pod_name(&address).unwrap_or(name);
            Part { name, servers: vec![map.locate(&address)], voters: Vec::new() }
        };
        Group { noun: "PostgreSQL server", owner, parts: servers.into_iter().map(part).collect() }.compare(placement);
    }
}

/// The address of a standby that connects to the primary from `client`. Returns `None` if it uses the primary's Unix socket.
fn standby_address(client: Option<IpAddr>, primary: Option<IpAddr>) -> Option<Address> {
    let client = client?.to_canonical();
    // A service mesh or a tunnel connects from a loopback address for all standbys.
    if client.is_loopback() && !primary.is_some_and(|primary| primary.to_canonical().is_loopback()) {
        return Some(Address::hidden("a proxy on the primary's host hides the address"));
    }
    Some(client.into())
}

async fn within<T, E: Display>(wait: Duration, query: impl Future<Output = Result<T, E>>) -> Result<T, String> {
    match timeout(wait, Box::pin(query)).await {
        Ok(result) => result.map_err(|error| error.to_string()),
        Err(_) => Err(format!("no response within {} s", wait.as_secs())),
    }
}

async fn zone_servers(cluster: &Cluster) -> Result<ZoneServers, String> {
    let mut listed = volume_servers(cluster).await.map_err(|error| error.to_string())?;
    if listed.is_empty() {
        return Err("its master lists none".to_owned());
    }
    listed.sort_by(|one, other| one.address.cmp(&other.address));
    // Resolve each host name only once, because a host has a volume server for each disk.
    let mut hosts = BTreeMap::new();
    for address in listed.iter().map(|server| &server.address).chain(&cluster.masters) {
        hosts.entry(host_of(address)).or_insert_with(|| Address::resolve(host_of(address)));
    }
    let names: Vec<&str> = hosts.keys().copied().collect();
    let resolved: BTreeMap<&str, Address> = names.into_iter().zip(join_all(hosts.into_values()).await).collect();
    let masters = cluster.masters.iter().map(|master| resolved[host_of(master)].clone()).collect();
    let volume_servers = listed
        .iter()
        .map(|server| Address { label: server.data_center.clone(), ..resolved[host_of(&server.address)].clone() })
        .collect();
    Ok(ZoneServers { masters, volume_servers })
}

fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn standbys_behind_a_local_proxy_do_not_share_its_host() {
        let host = |client: &str, primary: &str| {
            Map::of_hosts([].iter()).locate(&standby_address(client.parse().ok(), primary.parse().ok()).unwrap()).host
        };
        assert_eq!(host("127.0.0.6", "10.0.1.10"), None);
        assert_eq!(host("127.0.0.1", "127.0.0.1").as_deref(), Some("127.0.0.1"));
        assert_eq!(host("::ffff:10.0.2.10", "10.0.1.10").as_deref(), Some("10.0.2.10"));
    }
}
