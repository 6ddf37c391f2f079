//! What the admin server needs from the storage engines. The binary implements the traits for a migration's target and
//! for Vault.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use cairn_catalog::embedded::log::replicated::Replicated;
use cairn_catalog::embedded::log::supervisor;
use cairn_catalog::embedded::machine::CatalogMachine;
use cairn_catalog::postgres::{BackupReport, PostgresMachine};
use cairn_catalog::{AdminCatalog, CatalogResult};
use cairn_engines::clustered::{self, ClusterState, Phase};
use cairn_engines::embedded::{self, ZoneSlot};
use cairn_engines::master_key::{FileKeys, ShareSupervisor};
use cairn_store::Store;
use cairn_types::ids::ZONE_COUNT;
use cairn_types::records::ZoneSet;
use cairn_types::{StoreId, ZoneIndex};
use cairn_zone::Zone as _;
use cairn_zone::seaweedfs::Drain;
use futures::future::BoxFuture;
use tokio::sync::watch;

use cairn_admin_api as api;

/// Reads and validates the configuration file of a migration's target store. Opens nothing.
pub type LoadTarget = fn(&Path) -> Result<Box<dyn MigrationTarget>, String>;

/// The target store of a migration, before it is opened.
pub trait MigrationTarget: Send {
    /// Opens its engines, and waits for those that are unreachable. Dropping the future cancels the wait.
    fn open(self: Box<Self>) -> BoxFuture<'static, Result<Box<dyn TargetEngines>, String>>;
}

/// The open engines of a migration's target store.
pub trait TargetEngines: Send + Sync {
    /// Its catalog.
    fn catalog(&self) -> AdminCatalog;
    /// Starts a store that runs no background jobs and has no chunk cache.
    fn start_store(&self) -> BoxFuture<'_, Result<Arc<Store>, String>>;
    /// Closes the engines and unlocks their directories.
    fn close(self: Box<Self>) -> BoxFuture<'static, ()>;
}

/// The Vault that wraps the gateway's master keys (K1).
pub trait KeyVault: Send + Sync {
    /// The result of the last check. Does no I/O.
    fn last_check(&self) -> api::VaultCheck;
    /// Asks Vault to unwrap every wrapped key.
    fn check(&self) -> BoxFuture<'_, api::VaultCheck>;
    /// Returns a new, verified ciphertext of each key of the master key file.
    fn rewrap(&self, request: api::RewrapMasterKeys) -> BoxFuture<'_, Result<Vec<api::ExportedMasterKey>, String>>;
}

/// The storage engines of one catalog database.
pub struct Backend {
    /// Each zone's chunk store.
    pub slots: [Arc<ZoneSlot>; ZONE_COUNT],
    /// The engines that depend on the deployment mode.
    pub form: Mode,
    /// The shares of the master keys, in embedded mode.
    pub key_shares: Option<Arc<ShareSupervisor>>,
    /// The keys of the master key file. Only the first database's backend has them.
    pub file_keys: FileKeys,
    /// The zones whose lack of space makes the catalog reject writes, in embedded mode.
    pub full_zones: Option<watch::Receiver<ZoneSet>>,
    /// The last incarnation in which this gateway has seen each zone fully replicated.
    pub rebuilt: [AtomicU64; ZONE_COUNT],
}

/// The deployment mode and its engines.
pub enum Mode {
    /// Embedded: three directories, each with a copy of the catalog log.
    Directories(Arc<Replicated<CatalogMachine>>),
    /// Clustered: a PostgreSQL catalog and three SeaweedFS clusters.
    Clusters {
        /// The store's ID.
        store: StoreId,
        /// The catalog.
        catalog: AdminCatalog<PostgresMachine>,
        /// Each zone's cluster.
        states: [Arc<ClusterState>; ZONE_COUNT],
    },
}

impl Backend {
    /// The engines of an embedded store.
    pub fn embedded(engines: &embedded::Engines) -> Self {
        let key_shares = Some(engines.key_shares.clone());
        let full_zones = Some(engines.full_zones.clone());
        let form = Mode::Directories(engines.log.clone());
        Self {
            slots: engines.slots.clone(),
            form,
            key_shares,
            file_keys: FileKeys::default(),
            full_zones,
            rebuilt: Default::default(),
        }
    }

    /// One catalog database and its SeaweedFS clusters.
    pub fn clustered(engines: &clustered::Engines) -> Self {
        let form =
            Mode::Clusters { store: engines.store, catalog: engines.catalog.clone().into(), states: engines.states.clone() };
        Self {
            slots: engines.slots.clone(),
            form,
            key_shares: None,
            file_keys: FileKeys::default(),
            full_zones: None,
            rebuilt: Default::default(),
        }
    }

    /// The store's ID.
    pub fn store(&self) -> StoreId {
        match &self.form {
            Mode::Directories(log) => log.store(),
            Mode::Clusters { store, .. } => *store,
        }
    }

    /// The catalog log, in embedded mode.
    pub fn log(&self) -> Option<&Replicated<CatalogMachine>> {
        match &self.form {
            Mode::Directories(log) => Some(log),
            Mode::Clusters { .. } => None,
        }
    }

    /// A zone's current incarnation.
    pub fn incarnation(&self, zone: ZoneIndex) -> u64 {
        match self.log() {
            Some(log) => log.incarnation(zone).0,
            None => self.slots[zone.get()].incarnation().map_or(0, |incarnation| incarnation.0),
        }
    }

    /// A zone's state.
    pub fn phase(&self, zone: ZoneIndex) -> api::ZonePhase {
        match &self.form {
            Mode::Directories(log) => match &log.zones()[zone.get()].borrow().phase {
                supervisor::ZonePhase::Opening => api::ZonePhase::Opening,
                supervisor::ZonePhase::CatchingUp { at, of } => api::ZonePhase::CatchingUp { at: *at, of: *of },
                supervisor::ZonePhase::Rebuilding { reason, rows } => {
                    api::ZonePhase::Rebuilding { reason: reason.clone(), rows: *rows }
                }
                supervisor::ZonePhase::Voting => api::ZonePhase::Voting,
                supervisor::ZonePhase::Offline(reason) => api::ZonePhase::Away { reason: reason.clone() },
                supervisor::ZonePhase::Refused(reason) => api::ZonePhase::Refused { reason: reason.clone() },
            },
            Mode::Clusters { states, .. } => match states[zone.get()].phase() {
                Phase::Opening => api::ZonePhase::Opening,
                Phase::Serving => api::ZonePhase::Serving,
                Phase::Unreachable(reason) => api::ZonePhase::Unreachable { reason },
                Phase::Unproven(reason) => api::ZonePhase::Unproven { reason },
            },
        }
    }

    /// Whether a zone is voting or serving.
    pub fn is_online(&self, zone: ZoneIndex) -> bool {
        self.phase(zone).is_online()
    }

    /// The progress of an embedded zone that has not checked all its segments (B17).
    pub fn opening(&self, zone: ZoneIndex) -> Option<api::ZoneOpening> {
        let Mode::Directories(_) = &self.form else { return None };
        let progress = self.slots[zone.get()].opening()?;
        Some(api::ZoneOpening { checked_segments: progress.checked, total_segments: progress.total })
    }

    /// Whether a zone serves only reads, because its disk is read-only (L14).
    pub fn is_read_only(&self, zone: ZoneIndex) -> bool {
        self.slots[zone.get()].is_read_only()
    }

    /// Whether the catalog and two zones can be read, counting at least one read-only disk.
    pub fn reads_from_read_only_disks(&self) -> bool {
        let read_only = self.slots.iter().filter(|slot| slot.is_read_only()).count();
        let writable = self.slots.iter().filter(|slot| slot.incarnation().is_some()).count();
        read_only > 0 && read_only + writable >= 2 && self.log().is_some_and(|log| log.reader().is_ok())
    }

    /// Whether PostgreSQL has a verified primary. Always true in embedded mode.
    pub fn has_primary(&self) -> bool {
        match &self.form {
            Mode::Directories(_) => true,
            Mode::Clusters { catalog, .. } => catalog.machine().verified_primary().is_some(),
        }
    }

    /// Whether reads use PostgreSQL's standbys (P6). It stays true during the short pauses after new WAL and after a promotion.
    pub fn reads_from_standbys(&self) -> bool {
        const PAUSE_MAX: Duration = Duration::from_secs(20);
        matches!(&self.form, Mode::Clusters { catalog, .. } if catalog.machine().were_standbys_readable_within(PAUSE_MAX))
    }

    /// Why reads could not use the standbys if the PostgreSQL primary were lost now (P6). `None` in embedded mode.
    pub fn standby_reads_disabled(&self) -> Option<String> {
        match &self.form {
            Mode::Directories(_) => None,
            Mode::Clusters { catalog, .. } => catalog.machine().standby_reads_disabled(),
        }
    }

    /// The PostgreSQL servers that need an administrator after an election (P11, P12). None in embedded mode.
    pub fn divergence(&self) -> cairn_catalog::postgres::Divergence {
        match &self.form {
            Mode::Directories(_) => cairn_catalog::postgres::Divergence::default(),
            Mode::Clusters { catalog, .. } => catalog.machine().divergence(),
        }
    }

    /// What the backup tool of a PostgreSQL catalog last reported. `None` if none has, and in embedded mode.
    pub async fn backup_report(&self) -> CatalogResult<Option<BackupReport>> {
        match &self.form {
            Mode::Directories(_) => Ok(None),
            Mode::Clusters { catalog, .. } => catalog.machine().backups().report().await,
        }
    }

    /// Whether some SeaweedFS cluster lacks seals that the catalog has recorded (P8).
    pub fn differs_from_catalog(&self) -> bool {
        matches!(&self.form, Mode::Clusters { states, .. } if states.iter().any(|state| state.differs_from_catalog()))
    }

    /// Whether at least two clusters are writable. Always true in embedded mode, where the store's own readiness covers the
    /// zones.
    pub fn has_two_zones(&self) -> bool {
        match &self.form {
            Mode::Directories(_) => true,
            Mode::Clusters { states, .. } => states.iter().filter(|state| state.phase() == Phase::Serving).count() >= 2,
        }
    }

    /// The number of a zone's unsupported SeaweedFS volume servers.
    pub fn unsupported_servers(&self, zone: ZoneIndex) -> usize {
        match &self.form {
            Mode::Directories(_) => 0,
            Mode::Clusters { states, .. } => states[zone.get()].unsupported_servers(),
        }
    }

    /// Whether a zone's SeaweedFS cluster has not changed over to TLS yet.
    pub fn awaits_tls(&self, zone: ZoneIndex) -> bool {
        matches!(&self.form, Mode::Clusters { states, .. } if states[zone.get()].awaits_tls())
    }

    /// The zone's volume servers that are being drained.
    pub fn drains(&self, zone: ZoneIndex) -> Vec<api::Drain> {
        let Mode::Clusters { states, .. } = &self.form else { return Vec::new() };
        let drains = states[zone.get()].zone().map_or_default(|zone| zone.drains());
        let convert =
            |Drain { server, volumes_left, bytes_left }| api::Drain { server, volumes_left, bytes_left, done: volumes_left == 0 };
        drains.into_iter().map(convert).collect()
    }

    /// Whether a zone has SeaweedFS volumes that are readable but may have lost data.
    pub fn has_unverified_volumes(&self, zone: ZoneIndex) -> bool {
        let Mode::Clusters { states, .. } = &self.form else { return false };
        states[zone.get()].zone().is_some_and(|zone| zone.has_unverified_volumes())
    }

    /// A zone's missing SeaweedFS volumes.
    pub fn missing_volumes(&self, zone: ZoneIndex) -> Vec<u32> {
        let Mode::Clusters { states, .. } = &self.form else { return Vec::new() };
        Vec::from_iter(states[zone.get()].missing())
    }

    /// A zone's quarantined SeaweedFS volumes.
    pub fn quarantined_volumes(&self, zone: ZoneIndex) -> Vec<u32> {
        let Mode::Clusters { states, .. } = &self.form else { return Vec::new() };
        Vec::from_iter(states[zone.get()].quarantined())
    }

    /// Problems with a zone's SeaweedFS volumes, one sentence each.
    pub fn notices(&self, zone: ZoneIndex) -> Vec<String> {
        match &self.form {
            Mode::Directories(_) => Vec::new(),
            Mode::Clusters { states, .. } => states[zone.get()].notices(),
        }
    }
}
