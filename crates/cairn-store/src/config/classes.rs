//! The configuration of the storage classes (ADR 42).

use std::time::Duration;

use cairn_types::records::{Layout, StorageClass, StorageClassRecord};
use serde::{Deserialize, Serialize};

/// The default layouts, and the limits of the scan.
#[derive(Debug, Clone)]
pub struct ClassesConfig {
    /// The layouts of the classes that no administrator has set.
    pub defaults: Layouts,
    /// Smaller blobs stay replicated, because nine small shards cost more I/O than they save space.
    pub blob_bytes_min: u64,
    /// Versions per page.
    pub page: u32,
    /// The shortest pause between two scans.
    pub pause_min: Duration,
    /// The shortest pause between two scans in a store without any layout. Its scans only count the classes of each bucket for
    /// the usage history.
    pub count_pause_min: Duration,
    /// How often the settings are read.
    pub check_interval: Duration,
}

impl Default for ClassesConfig {
    fn default() -> Self {
        let pause_min = Duration::from_secs(20);
        let check_interval = Duration::from_secs(5);
        Self {
            defaults: Layouts::default(),
            blob_bytes_min: 1 << 20,
            page: 500,
            pause_min,
            count_pause_min: Duration::from_mins(10),
            check_interval,
        }
    }
}

/// The layouts of all classes. Each field has one bit for each class.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layouts {
    pub(crate) erasure_coded: u8,
    pub(crate) shared_disks: u8,
}

impl Layouts {
    /// The layout of a class.
    #[must_use]
    pub fn get(self, class: StorageClass) -> StorageClassRecord {
        let mask = 1_u8 << (class as u8);
        let has = |bits: u8| bits & mask != 0;
        let layout = if has(self.erasure_coded) { Layout::ErasureCoded } else { Layout::ThreeCopies };
        StorageClassRecord { layout, accepts_shared_disks: has(self.shared_disks) }
    }

    /// Changes the layout of a class.
    pub fn set(&mut self, class: StorageClass, record: StorageClassRecord) {
        let mask = 1_u8 << (class as u8);
        let with = |bits: u8, is_set: bool| if is_set { bits | mask } else { bits & !mask };
        self.erasure_coded = with(self.erasure_coded, record.layout == Layout::ErasureCoded);
        self.shared_disks = with(self.shared_disks, record.accepts_shared_disks);
    }
}
