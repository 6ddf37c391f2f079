//! The layout of a lab: its networks, addresses, ports and directory. All are fixed, so any command can find a lab by its name.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::{Path, PathBuf};
use std::str::FromStr;

use anyhow::ensure;
use clap::ValueEnum;
use serde::{Deserialize, Serialize};

/// Maximum length of a lab's name, so that the interface names and paths built from it stay within their limits.
const NAME_CHARACTERS_MAX: usize = 16;

/// The parent of all lab directories. It must be on a disk, because syncs do nothing on a memory file system.
const DIRECTORIES: &str = "/var/tmp";

/// A datacentre.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Zone {
    Geneva,
    Gland,
    Lucerne,
}

impl Zone {
    /// All three.
    pub const ALL: [Self; 3] = [Self::Geneva, Self::Gland, Self::Lucerne];

    /// The name used in commands, as the cluster member name and as the SeaweedFS data centre.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Geneva => "geneva",
            Self::Gland => "gland",
            Self::Lucerne => "lucerne",
        }
    }

    /// The zone with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|zone| zone.name() == name)
    }

    /// The other two.
    pub fn others(self) -> impl Iterator<Item = Self> {
        Self::ALL.into_iter().filter(move |zone| *zone != self)
    }

    /// The address of all its services.
    pub const fn address(self) -> Ipv4Addr {
        Place::Zone(self).address()
    }

    /// The address of a service in it.
    pub const fn at(self, port: u16) -> SocketAddrV4 {
        SocketAddrV4::new(self.address(), port)
    }
}

/// One of the lab's networks: a datacentre or the clients' side.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Place {
    /// A datacentre.
    Zone(Zone),
    /// The clients and the load balancer.
    Client,
}

impl Place {
    /// All four.
    pub const ALL: [Self; 4] = [Self::Zone(Zone::Geneva), Self::Zone(Zone::Gland), Self::Zone(Zone::Lucerne), Self::Client];

    /// The name used in commands.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Zone(zone) => zone.name(),
            Self::Client => "client",
        }
    }

    const fn number(self) -> u8 {
        match self {
            Self::Zone(Zone::Geneva) => 1,
            Self::Zone(Zone::Gland) => 2,
            Self::Zone(Zone::Lucerne) => 3,
            Self::Client => 9,
        }
    }

    /// The address of all its services, the same from every network. 10.90.0.0/16 exists only inside the lab's namespaces.
    pub const fn address(self) -> Ipv4Addr {
        Ipv4Addr::new(10, 90, self.number(), 1)
    }

    /// The address of its border, which is its default gateway.
    pub const fn border(self) -> Ipv4Addr {
        Ipv4Addr::new(10, 90, self.number(), 254)
    }

    /// The network with this address.
    pub fn of_address(address: Ipv4Addr) -> Option<Self> {
        Self::ALL.into_iter().find(|place| place.address() == address)
    }

    /// The other networks.
    pub fn others(self) -> impl Iterator<Item = Self> {
        Self::ALL.into_iter().filter(move |place| *place != self)
    }

    /// The MAC address of one end of its link. Fixed addresses make ARP unnecessary. A partition then stays silent, whereas a
    /// failed ARP request would turn into an error after a few seconds.
    pub fn hardware_address(self, border: bool) -> String {
        format!("02:ca:00:00:{:02x}:{:02x}", self.number(), u8::from(border))
    }
}

/// What carries the traffic between a lab's networks.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Link {
    /// A TCP proxy, which is fast and can drop responses.
    #[default]
    Proxy,
    /// A link that delays packets, so that TCP behaves as between real datacentres.
    Packets,
}

/// The ports of a datacentre's services.
pub mod ports {
    /// etcd's client port.
    pub const ETCD: u16 = 2379;
    /// etcd's peer port.
    pub const ETCD_PEER: u16 = 2380;
    /// PostgreSQL.
    pub const POSTGRESQL: u16 = 5432;
    /// Patroni's REST API.
    pub const PATRONI: u16 = 8008;
    /// SeaweedFS's master.
    pub const MASTER: u16 = 9333;
    /// SeaweedFS's first volume server. The others use the following ports.
    pub const VOLUME: u16 = 8080;
    /// SeaweedFS's filer, in the stock stack.
    pub const FILER: u16 = 8888;
    /// SeaweedFS's S3 gateway, in the stock stack.
    pub const SEAWEEDFS_S3: u16 = 8333;
    /// The S3 port of a gateway and of the load balancer.
    pub const S3: u16 = 9000;
    /// A gateway's `/readyz` and admin API.
    pub const ADMIN: u16 = 9001;
    /// A gateway's port for load balancers, which send the PROXY protocol.
    pub const PROXY_PROTOCOL: u16 = 9003;
    /// A gateway's `/metrics`, reachable only inside its datacentre.
    pub const METRICS: u16 = 9100;
    /// The S3 service that keeps backups, in scenarios that start one in the clients' network.
    pub const BACKUPS: u16 = 9200;
    /// The offset of the ports of a datacentre's second gateway, in scenarios that start one.
    pub const SECOND_GATEWAY: u16 = 10;
    /// The offset of SeaweedFS's gRPC ports.
    pub const GRPC: u16 = 10_000;
    /// Maximum volume servers per datacentre.
    pub const VOLUME_SERVERS_MAX: u16 = 4;

    /// The ports that the proxy forwards between networks.
    pub fn carried() -> Vec<u16> {
        let mut ports = vec![ETCD, ETCD_PEER, POSTGRESQL, PATRONI, S3, S3 + SECOND_GATEWAY, ADMIN, PROXY_PROTOCOL, BACKUPS];
        let of_seaweedfs = [MASTER, FILER, SEAWEEDFS_S3].into_iter().chain(VOLUME..VOLUME + VOLUME_SERVERS_MAX);
        ports.extend(of_seaweedfs.flat_map(|port| [port, port + GRPC]));
        ports
    }
}

/// A lab's name. Several labs can run at once, because each has separate namespaces.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Name(String);

impl Name {
    /// The prefix of the lab's namespace and directory names.
    pub fn prefix(&self) -> String {
        format!("cairn-{}", self.0)
    }

    /// The directory with all the lab's files.
    pub fn directory(&self) -> PathBuf {
        Path::new(DIRECTORIES).join(self.prefix())
    }

    /// A network's namespace.
    pub fn namespace(&self, place: Place) -> String {
        format!("{}-{}", self.prefix(), place.name())
    }

    /// A network's border namespace, in which the other networks' addresses are local.
    pub fn border_namespace(&self, place: Place) -> String {
        format!("{}-{}-border", self.prefix(), place.name())
    }

    /// All the lab's namespaces.
    pub fn namespaces(&self) -> Vec<String> {
        Place::ALL.into_iter().flat_map(|place| [self.namespace(place), self.border_namespace(place)]).collect()
    }
}

impl FromStr for Name {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let plain = |character: char| character.is_ascii_lowercase() || character.is_ascii_digit();
        ensure!(
            !text.is_empty() && text.len() <= NAME_CHARACTERS_MAX && text.chars().all(plain),
            "a lab's name is 1 to {NAME_CHARACTERS_MAX} lower-case letters and digits"
        );
        Ok(Self(text.to_owned()))
    }
}

impl std::fmt::Display for Name {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.pad(&self.0)
    }
}

#[cfg(test)]
mod tests;
