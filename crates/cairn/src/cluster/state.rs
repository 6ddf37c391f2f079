//! What one run records for the next, and the changes of the cluster file that would harm a running store.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

use super::layout::{ClusterFile, DISKS_MAX, Host};
use super::rotation::Rotation;
use crate::config::values::{ParseError, error_at};

const REMOVAL: &str = "Drain or abandon its volumes (docs/operations/zones.md), and then run this with --allow-removal";
/// The output directory may have a generated master key, and the hosts may have created a store.
const LATE_RESTORE: &str = "restore_from is for a new installation on empty hosts, but the output directory has another. Move \
    that directory away and keep it, or name a new one with --output";

/// The contents of `state.json`.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstalledCluster {
    tls: bool,
    pub hosts: Vec<KnownHost>,
    /// Whether a run has generated the passphrase of the backups.
    #[serde(default)]
    pub has_backup_passphrase: bool,
    /// Whether the load balancers use the PROXY protocol.
    #[serde(default)]
    pub has_proxy_protocol: bool,
    #[serde(default)]
    pub rotation: Rotation,
    /// The address of the gateways' backup.
    #[serde(default)]
    pub store_backup: Option<String>,
    /// The address of the backup that the installation restores.
    #[serde(default)]
    restore_from: Option<String>,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownHost {
    pub name: String,
    zone: String,
    address: Ipv4Addr,
    database: Option<String>,
    /// The number of each disk, by its path.
    disks: BTreeMap<String, usize>,
}

impl InstalledCluster {
    /// Returns the state after this run. Also checks the layout against the previous run, and gives each disk of the layout the
    /// number that it had in that run.
    pub fn after(previous: Option<&Self>, layout: &mut ClusterFile, allows_removal: bool) -> Result<Self, ParseError> {
        if let Some(previous) = previous {
            previous.check_first_hosts(layout)?;
            if previous.restore_from.is_none()
                && let Some(restore) = layout.restore()
            {
                return error_at(restore.offset, LATE_RESTORE);
            }
            for known in &previous.hosts {
                match layout.hosts.iter_mut().find(|host| host.name == known.name) {
                    Some(host) => known.apply_to(host, allows_removal)?,
                    None if allows_removal || known.disks.is_empty() => {}
                    None => return error_at(0, format!("the host {} is missing. {REMOVAL}", known.name)),
                }
            }
        }
        let known = |host: &Host| KnownHost {
            name: host.name.clone(),
            zone: host.zone.clone(),
            address: host.address,
            database: host.database.clone(),
            disks: host.disks.iter().map(|disk| (disk.path.clone(), disk.number)).collect(),
        };
        let has_backup_passphrase = layout.backup.is_some() || previous.is_some_and(|previous| previous.has_backup_passphrase);
        let hosts = layout.hosts.iter().map(known).collect();
        let has_proxy_protocol = !layout.load_balancers.is_empty();
        let rotation = previous.map_or_default(|previous| previous.rotation);
        let store_backup = layout.store_backup().map(|store| store.address.clone());
        let restore_from = layout.restore().map(|restore| restore.address.clone());
        Ok(Self { tls: layout.tls, hosts, has_backup_passphrase, has_proxy_protocol, rotation, store_backup, restore_from })
    }

    /// Rejects a change to `tls` or to the zones' first hosts. They cannot change because etcd records its members' names and
    /// URLs, and the store records its zones' names and order.
    fn check_first_hosts(&self, layout: &ClusterFile) -> Result<(), ParseError> {
        let advice = "If no host is installed yet, delete the output directory and start again";
        if layout.tls != self.tls {
            return error_at(layout.tls_offset, format!("tls was {}, and cannot change in a running store. {advice}", self.tls));
        }
        for (known, host) in self.hosts.iter().filter(|known| known.database.is_some()).zip(layout.first_hosts()) {
            let KnownHost { name, zone, address, database, .. } = known;
            if (name, zone, address, database) != (&host.name, &host.zone, &host.address, &host.database) {
                let database = database.as_deref().unwrap_or_default();
                let expected = format!("{name} in zone {zone}, with the address {address} and its database in {database}");
                let rule = "The order of the zones and the first host of each cannot change, so add new hosts at the end";
                return error_at(host.offset, format!("expected {expected}. {rule}. {advice}"));
            }
        }
        Ok(())
    }
}

impl KnownHost {
    /// Checks `host` against this record and numbers its disks. A known disk keeps its number, and a new disk gets the lowest
    /// number that the previous run did not use.
    fn apply_to(&self, host: &mut Host, allows_removal: bool) -> Result<(), ParseError> {
        if host.zone != self.zone && !self.disks.is_empty() {
            return error_at(host.offset, format!("{} holds data of zone {}, and cannot move to another", self.name, self.zone));
        }
        let missing = self.disks.keys().find(|path| host.disks.iter().all(|disk| disk.path != **path));
        if !allows_removal && let Some(path) = missing {
            return error_at(host.offset, format!("the disk {path} of {} is missing. {REMOVAL}", self.name));
        }
        let mut unused = (1..=2 * DISKS_MAX).filter(|number| !self.disks.values().any(|used| used == number));
        for disk in &mut host.disks {
            disk.number = self.disks.get(&disk.path).copied().or_else(|| unused.next()).unwrap_or_default();
        }
        Ok(())
    }
}
