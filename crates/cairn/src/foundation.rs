//! Selects the engines for the configured deployment mode. Everything above them is the same in both modes.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cairn_admin_server::Backend;
use cairn_catalog::embedded::keyvalue::lsm_tree::LsmTreeOptions;
use cairn_catalog::embedded::log::replicated::{StartError, ZoneLocation};
use cairn_catalog::postgres::PostgresSettings;
use cairn_catalog::{Catalog, Limits};
use cairn_disk::Environment;
use cairn_engines::ServeError;
use cairn_engines::clustered::settings::ClusteredSettings;
use cairn_engines::embedded::EngineSettings;
use cairn_engines::master_key::FileKeys;
use cairn_engines::{clustered, embedded, master_key};
use cairn_store::secrets::KeyRing;
use cairn_store::{Store, StoreConfig};
use cairn_types::ZoneName;
use cairn_types::ids::ZONE_COUNT;
use cairn_zone::Zone;
use cairn_zone::embedded::Settings as Segments;

use crate::admin::choose;
use crate::cli::ServeOptions;
use crate::data_directory::{DataDirectory, last_store, owner};
use crate::memory::Budget;
use crate::{clustered_options, data_directory};

/// The least free space for a new store on a disk: the deletion reserve, and the logs and first segments of three zones.
pub(crate) const DISK_BYTES_MIN: u64 = embedded::DELETION_RESERVE_BYTES + (64 << 20);

/// The free space that conversion leaves for clients' writes in an embedded zone, besides the rest of the zone's active segment.
const CLIENT_BYTES_MIN: u64 = 32 << 20;
/// The free space that conversion leaves in a SeaweedFS cluster.
const CLUSTERED_CONVERSION_RESERVE_BYTES: u64 = 256 << 20;

/// A session is closed by other gateways after it has been silent for the primary wait plus this margin. No heartbeat gets
/// through during a failover, so the limit must outlast one.
const SILENCE_MARGIN: Duration = Duration::from_secs(15);
/// The lowest such limit, so that a gateway with a short wait does not close the sessions of gateways with the default wait.
const SILENCE_MIN: Duration = Duration::from_secs(60);

/// The settings of the configured mode, before anything is opened or created.
pub enum Foundation {
    /// Embedded mode: three local directories.
    Directories([ZoneLocation; ZONE_COUNT], Box<EngineSettings>),
    /// Clustered mode: a catalog in PostgreSQL and three SeaweedFS clusters.
    Clusters(Box<ClusteredSettings>),
}

impl Foundation {
    /// Derives the settings from the options and the data directory.
    pub fn of(data: &Path, options: &ServeOptions, budget: Budget) -> Result<Self, ServeError> {
        let limits = Limits { garbage_grace: options.garbage_grace_period, ..Limits::default() };
        if let Some(settings) = clustered_options::settings(options, limits.clone())? {
            return Ok(Self::Clusters(Box::new(settings)));
        }
        let scrub_interval = options.scrub_pause();
        let usual = budget.key_value();
        let rows = LsmTreeOptions {
            cache_bytes: options.catalog_cache_size.unwrap_or(usual.cache_bytes),
            scrub_after: usual.scrub_after.min(scrub_interval),
            scrub_interval,
            scrub_bytes_per_second: u32::try_from(options.scrub_catalog_rate).unwrap_or(u32::MAX),
            ..usual
        };
        let mut settings = EngineSettings { limits, ..budget.engines(rows) };
        settings.reads.hangs_after = options.catalog_read_timeout;
        settings.reads.scans_max = options.listings_max.unwrap_or(settings.reads.scans_max);
        Ok(Self::Directories(
            data_directory::configured_locations(data, &options.zones, &options.file_zones)?,
            Box::new(settings),
        ))
    }

    /// Each zone's name and location, for messages.
    pub fn zones(&self) -> [(ZoneName, String); ZONE_COUNT] {
        match self {
            Self::Directories(locations, _) => {
                locations.each_ref().map(|location| (location.name.clone(), location.path.display().to_string()))
            }
            Self::Clusters(settings) => {
                settings.zones.each_ref().map(|zone| (zone.name.clone(), format!("SeaweedFS at {}", zone.masters.join(", "))))
            }
        }
    }

    /// The addresses of each zone's SeaweedFS masters.
    pub fn masters(&self) -> Vec<Vec<String>> {
        match self {
            Self::Directories(..) => Vec::new(),
            Self::Clusters(settings) => settings.zones.iter().map(|zone| zone.masters.clone()).collect(),
        }
    }

    /// The settings of each PostgreSQL database, in the order of their numbers.
    pub fn catalog_settings(&self) -> Vec<PostgresSettings> {
        let Self::Clusters(settings) = self else { return Vec::new() };
        std::iter::once(&settings.database).chain(&settings.additional).map(|database| database.postgres.clone()).collect()
    }

    /// Like [`Foundation::open_in`], but fails if another store would replace the one that the data directory has served (L9).
    pub async fn open_to_serve(
        self,
        environment: &Environment,
        file: FileKeys,
        data: &DataDirectory,
    ) -> Result<Engines, ServeError> {
        if let Self::Directories(locations, _) = &self {
            last_store::check(environment, &data.path, locations).await?;
        }
        self.open_in(environment, file, data).await
    }

    /// Like [`Foundation::open`], and records the store in the data directory.
    pub async fn open_in(self, environment: &Environment, file: FileKeys, data: &DataDirectory) -> Result<Engines, ServeError> {
        let locations = if let Self::Directories(locations, _) = &self { Some(locations.clone()) } else { None };
        let engines = self.open(environment, file).await?;
        let store = if let Engines::Directories(engines, _) = &engines { Some(engines.log.store()) } else { None };
        if let Err(error) = data.record_store(store.zip(locations.as_ref())) {
            engines.close().await;
            return Err(error);
        }
        if let Some(locations) = &locations {
            data_directory::ignore_zones_in_git(&data.path, locations);
        }
        Ok(engines)
    }

    /// Opens the store, or creates it if there is none. `file` holds the unwrapped keys of the master key file.
    pub async fn open(self, environment: &Environment, file: FileKeys) -> Result<Engines, ServeError> {
        match self {
            Self::Directories(locations, settings) => match embedded::Engines::open(environment, &locations, *settings).await {
                Ok(engines) => Ok(Engines::Directories(engines, file)),
                Err(error) => {
                    if let Some(steps) = owner::chown_steps(&locations).await {
                        return Err(ServeError(format!("{error}\n{steps}")));
                    }
                    let read_only = data_directory::read_only_zones(environment, &locations[..]).await;
                    Err(with_free_space(environment, &locations, start_error(&locations, read_only, &error)).await)
                }
            },
            Self::Clusters(settings) => {
                Ok(Engines::Clusters(clustered::Engines::open(environment, *settings, &shared_ring(&file)?).await?, file))
            }
        }
    }
}

fn shared_ring(file: &FileKeys) -> Result<KeyRing, ServeError> {
    file.ring()
        .ok_or_else(|| ServeError("all gateways of a clustered store share one master key; set --master-key-file".to_owned()))
}

/// The open engines of a store, with the keys of its master key file.
pub enum Engines {
    /// Embedded mode.
    Directories(embedded::Engines, FileKeys),
    /// Clustered mode.
    Clusters(clustered::Engines, FileKeys),
}

impl Engines {
    pub fn catalog(&self) -> Arc<Catalog> {
        match self {
            Self::Directories(engines, _) => engines.catalog.clone(),
            Self::Clusters(engines, _) => engines.catalog.clone(),
        }
    }

    pub fn zones(&self) -> [Arc<dyn Zone>; ZONE_COUNT] {
        match self {
            Self::Directories(engines, _) => engines.zones(),
            Self::Clusters(engines, _) => engines.zones(),
        }
    }

    /// The master key that encrypts secrets (K1).
    pub async fn keys(&self) -> Result<KeyRing, ServeError> {
        match self {
            Self::Directories(engines, file) => master_key::load_with_file(engines, file).await,
            Self::Clusters(_, file) => shared_ring(file),
        }
    }

    /// The store's settings for this deployment mode.
    pub fn store_config(&self, budget: Budget) -> StoreConfig {
        match self {
            Self::Directories(engines, _) => {
                let mut config = budget.store(StoreConfig::default());
                // The free space that a zone reports excludes the space that it keeps free, so the limit must exclude it too.
                let unreported = Segments::default().keep_free_bytes;
                config.conversion.free_bytes_min = background_free_bytes_min(zones_on_one_disk(engines)) - unreported;
                config.undo.zones_on_one_disk = zones_on_one_disk(engines) as u64;
                config.zones.short_bytes = embedded::DELETION_RESERVE_BYTES + Segments::default().segment_bytes - unreported;
                config
            }
            Self::Clusters(engines, _) => {
                let mut config = budget.store(clustered_store_config(engines.primary_wait));
                config.replicator.chunk_cache_memory = budget.chunk_cache();
                config
            }
        }
    }

    /// The admin server's view of the engines.
    pub fn backend(&self) -> Backend {
        match self {
            Self::Directories(engines, file) => Backend { file_keys: file.clone(), ..Backend::embedded(engines) },
            Self::Clusters(engines, file) => Backend { file_keys: file.clone(), ..Backend::clustered(engines) },
        }
    }

    /// Reports that the store is open.
    pub fn serve(&self, store: &Arc<Store>) {
        match self {
            Self::Directories(engines, _) => {
                engines.serve(store);
                engines.key_shares.store_started(store);
            }
            Self::Clusters(engines, _) => engines.serve(store),
        }
    }

    /// The engines of the additional catalog databases, in the order of their numbers (ADR 16).
    pub fn additional(&self) -> &[clustered::Engines] {
        match self {
            Self::Directories(..) => &[],
            Self::Clusters(engines, _) => &engines.additional,
        }
    }

    /// Whether new buckets are placed in the first database.
    pub fn takes_buckets(&self) -> bool {
        match self {
            Self::Directories(..) => true,
            Self::Clusters(engines, _) => engines.takes_buckets,
        }
    }

    pub async fn close(self) {
        match self {
            Self::Directories(engines, _) => engines.close().await,
            Self::Clusters(engines, _) => engines.close().await,
        }
    }
}

/// The free space that background work needs on a disk with this many zones. Each zone may allocate a segment, and clients'
/// writes are refused once only the deletion reserve is free.
fn background_free_bytes_min(zones: usize) -> u64 {
    embedded::DELETION_RESERVE_BYTES + CLIENT_BYTES_MIN + zones as u64 * Segments::default().segment_bytes
}

/// The most zones that may share a file system.
fn zones_on_one_disk(engines: &embedded::Engines) -> usize {
    let paths = engines.log.zones().each_ref().map(|zone| zone.borrow().directory.as_ref().map(|zone| zone.path().to_owned()));
    let devices: BTreeSet<u64> = paths.iter().flatten().filter_map(|path| Some(path.metadata().ok()?.dev())).collect();
    // In the worst case, each other file system holds one zone, and the remaining zones share one.
    let other_devices = devices.len().saturating_sub(1);
    ZONE_COUNT - other_devices
}

/// Derives the store's deadlines from the primary wait. The S3 layer has no deadline of its own for the store, and readiness
/// lasts as long as the writer session is in use.
pub(crate) fn clustered_store_config(primary_wait: Duration) -> StoreConfig {
    let mut config = StoreConfig { request_timeout: primary_wait, ..StoreConfig::default() };
    config.session.silence_max = primary_wait;
    config.session_silence_max = SILENCE_MIN.max(primary_wait + SILENCE_MARGIN);
    // Repair many blobs at once, because each copy waits for several round trips between datacentres.
    config.repair.blobs_at_once = 16;
    config.conversion.free_bytes_min = CLUSTERED_CONVERSION_RESERVE_BYTES;
    config
}

/// Adds the next step to the reason why an embedded store does not start.
fn start_error(locations: &[ZoneLocation; ZONE_COUNT], read_only: Vec<&Path>, error: &StartError) -> ServeError {
    ServeError(match error {
        StartError::Refused(refusal) if refusal.histories.is_empty() && !read_only.is_empty() => {
            // The refusal's own text would mislead if all zones are read-only: it calls a zone unreadable if it cannot be locked.
            let found = if read_only.len() == ZONE_COUNT {
                "All three zones are read-only. Nothing was changed.".to_owned()
            } else {
                refusal.to_string()
            };
            format!("{found}\n{}", data_directory::copy_steps(read_only, "--zone or in the configuration file"))
        }
        StartError::Refused(refusal) if refusal.histories.is_empty() => {
            format!("{refusal}\nFor each zone that is missing, mount its disk or put its directory back. Then start Cairn again.")
        }
        StartError::Refused(refusal) => format!("{refusal}\n{}", choose::advice(locations, &refusal.histories).trim_end()),
        StartError::Failed(reason) => format!("cannot start the store: {reason}"),
    })
}

/// Adds the zones that are low on space to a startup error, since that may be its cause.
async fn with_free_space(environment: &Environment, locations: &[ZoneLocation; ZONE_COUNT], error: ServeError) -> ServeError {
    let mut message = error.0;
    for location in locations {
        // A zone that could not be created has no directory yet, so try its parent too.
        for directory in location.path.ancestors().take(2) {
            let disk = environment.disk.clone();
            let path = directory.to_owned();
            let free = embedded::with_timeout(environment, Duration::from_secs(1), async move { disk.free_bytes(&path).await });
            let Ok(free) = free.await else { continue };
            if free < DISK_BYTES_MIN {
                let free = free >> 20;
                let wanted = DISK_BYTES_MIN >> 20;
                let _ = write!(message, "\n  {} has {free} MiB free; a zone's disk needs {wanted} MiB.", directory.display());
                message += " Free some space, or set other directories with --data or --zone.";
            }
            break;
        }
    }
    ServeError(message)
}
