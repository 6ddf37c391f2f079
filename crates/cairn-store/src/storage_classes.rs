//! The layout of each storage class, and the bytes that each class stores (ADR 42).
//!
//! A layout is a store setting. The job in [`scan`] compares every version's blobs with it, and the replica layer converts them.

mod buckets;
mod scan;
mod tally;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cairn_catalog::{Catalog, ChangeStoreSetting, ListStoreSettings, SettingCondition};
use cairn_replica::catalog_port::{PortError, PortResult, with_timeout};
pub use cairn_replica::jobs::conversion::DISKS_NEEDED;
use cairn_types::CatalogTime;
use cairn_types::codec::Record as _;
use cairn_types::ids::ZONE_COUNT;
use cairn_types::records::{KindChange, OfStore, Registered, StorageClass, StorageClassRecord};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::api::{Author, StoreError, StoreResult};
pub use crate::config::{ClassesConfig, Layouts};
use crate::core::Core;
use crate::store::Store;
pub(crate) use scan::job;

/// The number of storage classes.
const CLASSES: usize = StorageClass::ALL.len();

/// What one class stores. The versions that share a blob share its physical bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClassUsage {
    /// Current and noncurrent versions.
    pub versions: u64,
    /// Their size.
    pub logical_bytes: u64,
    /// The size of their copies and shards.
    pub physical_bytes: u64,
    /// The data that is erasure-coded.
    pub erasure_coded_bytes: u64,
    /// The data that waits for conversion.
    pub waiting_bytes: u64,
    /// The erasure-coded data that has two shards of a chunk on one disk.
    pub shared_disk_bytes: u64,
}

/// The result of a finished scan of one catalog database.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClassReport {
    /// The layouts that the scan applied.
    pub layouts: Layouts,
    /// When it began, in catalog time.
    began: u64,
    /// When it ended, in catalog time.
    ended: u64,
    /// The usage in the order of [`StorageClass::ALL`].
    pub usage: [ClassUsage; CLASSES],
}

impl ClassReport {
    /// The time since the scan began.
    #[must_use]
    pub fn age(&self, now: CatalogTime) -> Duration {
        now.since(CatalogTime(self.began))
    }

    /// Whether the report says that no shards of a class share a disk, although a drain or a repair has moved shards since the
    /// scan began.
    async fn is_outdated(&self, core: &Core) -> PortResult<bool> {
        let is_spread = |usage: &ClassUsage| usage.shared_disk_bytes == 0 && usage.erasure_coded_bytes + usage.waiting_bytes > 0;
        Ok(self.usage.iter().any(is_spread) && core.replicator.shared_disks().await?.outdates(CatalogTime(self.began)))
    }
}

/// The last scan of a database, and what has changed since.
pub struct CurrentReport {
    /// The layouts that apply now.
    pub layouts: Layouts,
    /// The scan's result.
    pub report: ClassReport,
    /// The time since it began.
    pub age: Duration,
    /// Whether more shards may share a disk than the report says.
    pub is_outdated: bool,
}

/// What a store shares with its scan.
#[derive(Default)]
pub(crate) struct SharedClasses {
    /// The first database, which holds the settings of all databases.
    first: OnceLock<Arc<Catalog>>,
    /// The layouts and the report as the job last read them.
    seen: Mutex<(Layouts, Option<ClassReport>)>,
}

impl SharedClasses {
    pub(crate) fn use_settings_of(&self, first: &Arc<Catalog>) {
        self.first.get_or_init(|| Arc::clone(first));
    }
}

impl Core {
    /// The catalog that holds the store settings.
    pub(crate) fn first_catalog(&self) -> Option<&Arc<Catalog>> {
        if self.config.database == 0 { Some(&self.catalog) } else { self.classes.first.get() }
    }

    /// The layouts, and whether any class has a setting.
    async fn layouts(&self) -> PortResult<(Layouts, bool)> {
        let first = self.first_catalog().ok_or_else(|| PortError("the first catalog database is not open".to_owned()))?;
        let kind = <StorageClassRecord as Registered<OfStore>>::KIND.number;
        let request = ListStoreSettings { kind, prefix: String::new(), after: None, limit: CLASSES as u32 };
        let page = with_timeout(self.config.catalog_deadline, first.list_store_settings(request)).await?;
        let mut layouts = self.config.classes.defaults;
        for class in StorageClass::ALL {
            if let Some((_, value)) = page.entries.iter().find(|(name, _)| name == class.name()) {
                layouts.set(class, StorageClassRecord::decode(value).map_err(|error| PortError(error.to_string()))?);
            }
        }
        Ok((layouts, !page.entries.is_empty()))
    }
}

#[allow(clippy::needless_pass_by_value, reason = "passed to `map_err`")]
fn unavailable(error: PortError) -> StoreError {
    StoreError::Unavailable(error.0)
}

impl Store {
    /// The current layouts.
    pub async fn class_layouts(&self) -> StoreResult<Layouts> {
        Ok(self.core.layouts().await.map_err(unavailable)?.0)
    }

    /// Sets the layout of a class. Call it on the first database's store.
    pub async fn set_class_layout(&self, author: &Author, class: StorageClass, record: StorageClassRecord) -> StoreResult<()> {
        let name = class.name().to_owned();
        let change = KindChange::put(&record);
        let request = ChangeStoreSetting { name, change, condition: SettingCondition::None };
        self.core.change_by(author, |catalog| catalog.change_store_setting(request.clone())).await
    }

    /// The result of this database's last scan, and its age. `None` until the first scan has finished.
    pub async fn class_report(&self) -> StoreResult<Option<(ClassReport, Duration)>> {
        let Some(report) = scan::last_report(&self.core).await.map_err(unavailable)? else { return Ok(None) };
        let age = report.age(self.core.query(|catalog| catalog.time()).await?);
        Ok(Some((report, age)))
    }

    /// Like [`Store::class_report`], with what has changed since.
    pub async fn current_class_report(&self) -> StoreResult<Option<CurrentReport>> {
        let (layouts, Some((report, age))) = futures::try_join!(self.class_layouts(), self.class_report())? else {
            return Ok(None);
        };
        let is_outdated = report.is_outdated(&self.core).await.map_err(unavailable)?;
        Ok(Some(CurrentReport { layouts, report, age, is_outdated }))
    }

    /// The layouts and the report of a few seconds ago. Does no I/O.
    #[must_use]
    pub fn recent_class_report(&self) -> (Layouts, Option<ClassReport>) {
        self.core.classes.seen.lock().clone()
    }

    /// The number of independent disks that accept writes in each zone.
    #[must_use]
    pub fn disk_counts(&self) -> [usize; ZONE_COUNT] {
        self.core.replicator.disk_counts()
    }
}
