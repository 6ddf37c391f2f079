//! Parses the cluster file. Names, addresses and paths are limited to characters that need no quoting in any generated file.

use std::borrow::Cow;
use std::net::Ipv4Addr;
use std::path::Path;

use cairn_config::suggest::{did_you_mean, nearest};
use cairn_config::value::{boolean, size_in};
use cairn_s3::parse_balancer;
use cairn_store::storage_classes::DISKS_NEEDED;
use cairn_types::ZoneName;
use cairn_types::ids::ZONE_COUNT;
use cairn_types::records::StorageClass;
use serde::Serialize;
use toml::Spanned;
use toml::de::DeTable;

use super::backup::{Backup, Restore, StoreBackup};
use crate::config::values::{ParseError, Value, any_strings, document, entries, error_at, scalar, string, tables, unknown_key};

const KEYS: [&str; 9] = [
    "hosts",
    "endpoints",
    "load_balancers",
    "tls",
    "volume_size",
    "erasure_coded",
    "accept_shared_disks",
    "gateway_settings",
    "backup",
];
const HOST_KEYS: [&str; 5] = ["name", "zone", "address", "disks", "database"];
const HOSTS_MAX: usize = 300;
/// The volume servers' ports start at 8080, and must stay below the S3 port.
pub const DISKS_MAX: usize = 200;
const MIB: u64 = 1 << 20;
/// The standard build of SeaweedFS refuses larger volumes.
const VOLUME_MIB_MAX: u64 = 30_000;
/// The services cannot write below these directories.
const HIDDEN: [&str; 8] = ["/home", "/root", "/tmp", "/var/tmp", "/run", "/dev", "/proc", "/sys"];

/// The contents of a cluster file.
#[derive(Debug, Serialize)]
pub struct ClusterFile {
    /// In the order of the file. The first host of each zone runs etcd, PostgreSQL and the SeaweedFS master.
    pub hosts: Vec<Host>,
    /// The names and addresses under which clients reach S3, besides the hosts' addresses.
    pub endpoints: Vec<String>,
    /// The addresses and networks that may name a client with the PROXY protocol. They are never inferred, because any of them
    /// can claim any client's address.
    pub load_balancers: Vec<String>,
    pub tls: bool,
    pub volume_mib: u64,
    /// The storage classes that are erasure-coded.
    pub erasure_coded: Vec<&'static str>,
    pub accept_shared_disks: bool,
    /// Lines for each gateway's configuration file.
    pub gateway_settings: String,
    pub backup: Option<Backup>,
    #[serde(skip)]
    pub tls_offset: usize,
    /// The offset of each line of `gateway_settings`.
    #[serde(skip)]
    pub gateway_settings_lines: Vec<usize>,
}

#[derive(Debug, Serialize)]
pub struct Host {
    pub name: String,
    pub zone: String,
    pub address: Ipv4Addr,
    pub disks: Vec<Disk>,
    /// The directory below which PostgreSQL keeps its files. Only the first host of a zone has one.
    pub database: Option<String>,
    #[serde(skip)]
    pub offset: usize,
}

#[derive(Debug, Serialize)]
pub struct Disk {
    pub path: String,
    /// The disk's number on its host, starting at 1. It determines the volume server's systemd unit and port, and stays the same
    /// when other disks are added or removed.
    pub number: usize,
}

/// A8: a TCP load balancer adds no header, so a gateway could not tell that it sees the load balancer instead of a client.
const NO_BALANCERS: &str = "load_balancers is missing, so policies would see a load balancer's address for every client. Above \
    the hosts, list the addresses that your load balancers connect from, as in load_balancers = [\"10.0.9.10\"]. If no TCP load \
    balancer is in front of the gateways, write load_balancers = []";

impl ClusterFile {
    /// The paths of files that `text` names are relative to `base`. If `base` is `None`, no file is read.
    pub fn parse(text: &str, base: Option<&Path>) -> Result<Self, ParseError> {
        let table = document(text)?;
        let mut layout = Self {
            hosts: Vec::new(),
            endpoints: Vec::new(),
            load_balancers: Vec::new(),
            tls: true,
            volume_mib: VOLUME_MIB_MAX,
            erasure_coded: Vec::new(),
            accept_shared_disks: false,
            gateway_settings: String::new(),
            backup: None,
            tls_offset: 0,
            gateway_settings_lines: Vec::new(),
        };
        for (key, value) in entries(table.get_ref()) {
            let offset = key.span().start;
            let name = &**key.get_ref();
            let single = scalar(value.get_ref()).unwrap_or_default();
            let invalid = |error: &dyn std::fmt::Display| ParseError { offset, message: format!("{name}: {error}") };
            match name {
                "hosts" => {
                    for host in tables("hosts", "a host", "write [[hosts]] above each host", value, offset)? {
                        let (keys, offset) = host?;
                        layout.add_host(keys, offset)?;
                    }
                }
                "endpoints" => layout.endpoints = endpoints(value)?,
                "load_balancers" => {
                    for address in any_strings(name, value)? {
                        let network = parse_balancer(&address).map_err(|error| invalid(&format!("{address:?}: {error}")))?;
                        layout.load_balancers.push(network.to_string());
                    }
                }
                "tls" => {
                    layout.tls = boolean(&single).map_err(|error| invalid(&error))?;
                    layout.tls_offset = offset;
                }
                "volume_size" => {
                    layout.volume_mib = size_in(64 * MIB..=VOLUME_MIB_MAX * MIB)(&single).map_err(|error| invalid(&error))? / MIB;
                }
                "erasure_coded" => {
                    for class in any_strings(name, value)? {
                        layout.erasure_coded.push(StorageClass::parse_typed(&class).map_err(|error| invalid(&error))?.name());
                    }
                }
                "accept_shared_disks" => layout.accept_shared_disks = boolean(&single).map_err(|error| invalid(&error))?,
                "gateway_settings" => {
                    string(name, value)?.clone_into(&mut layout.gateway_settings);
                    layout.gateway_settings_lines = line_offsets(text, value);
                }
                // This table is parsed after the loop, because it is checked against the hosts.
                "backup" => {}
                _ => return error_at(offset, format!("unknown key {name}.{}", did_you_mean(nearest(name, KEYS)))),
            }
        }
        layout.backup = table.get_ref().get("backup").map(|backup| Backup::parse(backup, &layout, base)).transpose()?;
        layout.check_zones()?;
        if table.get_ref().get("load_balancers").is_none() {
            return error_at(0, NO_BALANCERS);
        }
        Ok(layout)
    }

    /// Checks that there are three zones, and that each has enough disks.
    fn check_zones(&self) -> Result<(), ParseError> {
        let zones: Vec<_> = self.first_hosts().map(|host| host.zone.as_str()).collect();
        if zones.len() < ZONE_COUNT {
            let found = if zones.is_empty() { "no [[hosts]]".to_owned() } else { format!("only {}", zones.join(" and ")) };
            let offset = self.hosts.last().map_or(0, |host| host.offset);
            return error_at(offset, format!("a store needs hosts in three zones, but the file has {found}"));
        }
        let lacks_disks = |first: &&Host| self.hosts.iter().all(|host| host.zone != first.zone || host.disks.is_empty());
        if let Some(host) = self.first_hosts().find(lacks_disks) {
            return error_at(host.offset, format!("no host in zone {} has a disk: add disks = [\"/mnt/disk1\"]", host.zone));
        }
        let disks_in =
            |zone: &str| self.hosts.iter().filter(|host| host.zone == zone).map(|host| host.disks.len()).sum::<usize>();
        let needs_disks = !self.erasure_coded.is_empty() && !self.accept_shared_disks;
        if needs_disks && let Some(host) = self.first_hosts().find(|host| disks_in(&host.zone) < DISKS_NEEDED) {
            let risk = "With fewer, the loss of a zone and one more disk loses the objects";
            let advice = "Add disks, or write accept_shared_disks = true";
            return error_at(
                host.offset,
                format!("erasure_coded needs {DISKS_NEEDED} disks in zone {}. {risk}. {advice}", host.zone),
            );
        }
        Ok(())
    }

    /// The first host of each zone, in the order of the zones.
    pub fn first_hosts(&self) -> impl Iterator<Item = &Host> + Clone {
        self.hosts.iter().filter(|host| host.database.is_some())
    }

    /// The gateways' backup of the whole store.
    pub fn store_backup(&self) -> Option<&StoreBackup> {
        self.backup.as_ref()?.store.as_ref()
    }

    /// The backup that the gateways restore if the catalog is empty.
    pub fn restore(&self) -> Option<&Restore> {
        self.backup.as_ref()?.restore.as_ref()
    }

    /// The endpoints that are names.
    pub fn domains(&self) -> impl Iterator<Item = &String> {
        self.endpoints.iter().filter(|endpoint| endpoint.parse::<Ipv4Addr>().is_err())
    }

    fn add_host(&mut self, keys: &DeTable<'_>, offset: usize) -> Result<(), ParseError> {
        for (key, _) in entries(keys).into_iter().filter(|(key, _)| !HOST_KEYS.contains(&&**key.get_ref())) {
            misplaced_key(key, "the first [[hosts]]")?;
            unknown_key::<()>("hosts", key, &HOST_KEYS)?;
        }
        if self.hosts.len() == HOSTS_MAX {
            return error_at(offset, format!("a cluster can have at most {HOSTS_MAX} hosts"));
        }
        let required = |key: &str| {
            let value = keys.get(key).ok_or_else(|| ParseError { offset, message: format!("this host has no {key}") })?;
            Ok((string(key, value)?.trim().to_ascii_lowercase(), value.span().start))
        };
        let (name, at) = required("name")?;
        if !is_dns_name(&name) {
            return error_at(at, format!("{name:?} is not a host name: use letters, digits, '-' and '.'"));
        }
        if self.hosts.iter().any(|host| host.name == name) {
            return error_at(at, format!("two hosts have the name {name}"));
        }
        let (address, at) = required("address")?;
        let is_reachable = |ip: &Ipv4Addr| !(ip.is_loopback() || ip.is_unspecified() || ip.is_multicast() || ip.is_broadcast());
        let Some(address) = address.parse().ok().filter(is_reachable) else {
            return error_at(at, format!("{address:?} is not an IPv4 address that other hosts can reach, such as 10.0.1.10"));
        };
        if let Some(other) = self.hosts.iter().find(|host| host.address == address) {
            return error_at(at, format!("{} has the address {address} too", other.name));
        }
        let (zone, at) = required("zone")?;
        let zone = ZoneName::try_from(zone).or_else(|error| error_at(at, error.to_string()))?.to_string();
        let zones: Vec<_> = self.first_hosts().map(|host| host.zone.as_str()).collect();
        let is_first = !zones.contains(&zone.as_str());
        if is_first && zones.len() == ZONE_COUNT {
            let suggestion = did_you_mean(nearest(&zone, zones.iter().copied()));
            return error_at(
                at,
                format!("a store has three zones, and {zone} is a fourth after {}.{suggestion}", zones.join(", ")),
            );
        }
        let database = match keys.get("database") {
            Some(value) if is_first => Some(directory(string("database", value)?, value)?),
            Some(value) => return error_at(value.span().start, "only the first host of a zone runs PostgreSQL; remove database"),
            None if is_first => Some("/var/lib".to_owned()),
            None => None,
        };
        let disks = keys.get("disks").map(disks).transpose()?.unwrap_or_default();
        self.hosts.push(Host { name, zone, address, disks, database, offset });
        Ok(())
    }
}

/// Fails if the key belongs at the file's top level. TOML puts such a key into a table if it is written below the table's header.
pub fn misplaced_key(key: &Spanned<Cow<'_, str>>, table: &str) -> Result<(), ParseError> {
    if KEYS.contains(&&**key.get_ref()) {
        return error_at(key.span().start, format!("move {} above {table}", key.get_ref()));
    }
    Ok(())
}

/// Whether a part of a path needs no quoting.
pub fn is_plain_name(part: &str) -> bool {
    !matches!(part, "." | "..") && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

pub fn is_dns_name(name: &str) -> bool {
    let is_label = |label: &str| {
        let has_valid_ends = !label.starts_with('-') && !label.ends_with('-');
        (1..=63).contains(&label.len())
            && has_valid_ends
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    name.len() <= 200 && name.split('.').all(is_label)
}

fn endpoints(value: &Value<'_>) -> Result<Vec<String>, ParseError> {
    let check = |text: String| {
        let name = text.trim().trim_end_matches('.').to_ascii_lowercase();
        let ends_in_number = name.rsplit('.').next().is_some_and(|last| last.bytes().all(|byte| byte.is_ascii_digit()));
        let advice = if !is_dns_name(&name) {
            "write a name or an IPv4 address without a scheme, a port or a wildcard"
        } else if ends_in_number && name.parse::<Ipv4Addr>().is_err() {
            "an IPv4 address has four numbers from 0 to 255, without leading zeros"
        } else {
            return Ok(name);
        };
        error_at(value.span().start, format!("invalid endpoint {text:?}: {advice}"))
    };
    any_strings("endpoints", value)?.into_iter().map(check).collect()
}

fn disks(value: &Value<'_>) -> Result<Vec<Disk>, ParseError> {
    let items = value.get_ref().as_array();
    let mut disks = Vec::<Disk>::new();
    for (index, text) in any_strings("disks", value)?.iter().enumerate() {
        let item = items.and_then(|items| items.get(index)).unwrap_or(value);
        let path = directory(text, item)?;
        if disks.iter().any(|disk| disk.path == path) {
            return error_at(item.span().start, format!("the disk {path} is listed twice"));
        }
        if index == DISKS_MAX {
            return error_at(item.span().start, format!("a host can have at most {DISKS_MAX} disks"));
        }
        disks.push(Disk { path, number: index + 1 });
    }
    Ok(disks)
}

/// Returns an absolute path without repeated or trailing slashes.
pub fn directory(text: &str, value: &Value<'_>) -> Result<String, ParseError> {
    let parts: Vec<_> = text.trim().split('/').filter(|part| !part.is_empty()).collect();
    let path = format!("/{}", parts.join("/"));
    let problem = if !text.trim().starts_with('/') || parts.is_empty() || !parts.iter().all(|part| is_plain_name(part)) {
        "is not an absolute path of letters, digits, '-', '_' and '.', such as /mnt/disk1"
    } else if path.starts_with("/dev/") {
        "is a device: create a file system on it, mount it, and write the mount point"
    } else if HIDDEN.iter().any(|hidden| Path::new(&path).starts_with(hidden)) {
        "is in a directory that the services cannot use: mount the disk below /mnt or /srv"
    } else {
        return Ok(path);
    };
    error_at(value.span().start, format!("{text:?} {problem}"))
}

/// The offset in the file of each line of a string's value.
fn line_offsets(text: &str, value: &Value<'_>) -> Vec<usize> {
    let start = value.span().start;
    let source = text.get(value.span()).unwrap_or_default();
    // TOML drops a line break that follows the opening quotes.
    let starts_below = source.trim_start_matches(['"', '\'']).starts_with(['\r', '\n']);
    let later = source.match_indices('\n').map(|(at, _)| start + at + 1);
    std::iter::once(start).chain(later).skip(usize::from(starts_below)).collect()
}
