//! The settings of the engines of clustered mode.

use std::time::Duration;

use cairn_catalog::Limits;
use cairn_catalog::postgres::PostgresSettings;
use cairn_types::ZoneName;
use cairn_types::ids::ZONE_COUNT;
use cairn_zone::seaweedfs::{Cluster, Settings};

/// A zone and its cluster.
pub struct ClusteredZone {
    /// The zone's name.
    pub name: ZoneName,
    /// The masters as configured.
    pub masters: Vec<String>,
    /// How to reach the cluster.
    pub cluster: Cluster,
}

/// A catalog database.
#[derive(Clone)]
pub struct Database {
    /// How to reach the database.
    pub postgres: PostgresSettings,
    /// Whether new buckets are placed in it.
    pub takes_buckets: bool,
}

/// The settings of all engines.
pub struct ClusteredSettings {
    /// The first catalog database.
    pub database: Database,
    /// The additional databases, in the order of their numbers.
    pub additional: Vec<Database>,
    /// The catalog's limits.
    pub limits: Limits,
    /// The zones, in index order.
    pub zones: [ClusteredZone; ZONE_COUNT],
    /// The settings of the SeaweedFS engine.
    pub chunks: Settings,
    /// How often each cluster is probed.
    pub probe_interval: Duration,
    /// The catalog is a copy, so nothing in the clusters may change (P8).
    pub is_backup_test: bool,
}
