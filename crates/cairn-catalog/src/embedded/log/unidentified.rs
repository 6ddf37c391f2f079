//! Reads the logs of a zone whose identity file is missing or corrupt. The logs show which store the zone belongs to, and how
//! recent the zone is (L15).

use std::path::Path;
use std::sync::atomic::AtomicU64;

use cairn_disk::{OpenMode, zone_directory};
use cairn_types::StoreId;

use super::batch::{FILE_HEADER_LENGTH, FileHeader, Position};
use super::location::Location;
use super::outline::Outline;
use super::zone_log::{OpenError, ZoneLog, generation_of};

impl Location {
    /// The ID of another store, if the header of any readable log file names one.
    pub(super) async fn other_store(&self, store: StoreId) -> Option<StoreId> {
        let disk = &*self.environment.disk;
        for log in zone_directory::logs(disk, &self.path).await.unwrap_or_default() {
            let path = self.path.join(log);
            let names = disk.read_directory(&path).await.unwrap_or_default();
            for name in names.iter().filter(|name| generation_of(name).is_some()) {
                if let Some(header) = self.read_header(&path.join(name)).await
                    && header.store != store
                {
                    return Some(header.store);
                }
            }
        }
        None
    }

    /// The header of a log file. `None` if it cannot be read.
    async fn read_header(&self, path: &Path) -> Option<FileHeader> {
        let file = self.environment.disk.open(path, OpenMode::Read).await.ok()?;
        let bytes = file.read_at(0, FILE_HEADER_LENGTH as usize).await.ok()?;
        FileHeader::decode(&bytes)
    }

    /// The last batch and the outline of each log. `None` if the zone has no log, or if any log is unreadable, is corrupt or
    /// belongs to another store.
    pub(super) async fn intact_logs(&self, store: StoreId) -> Option<Vec<(Position, Outline)>> {
        let disk = &*self.environment.disk;
        let mut logs = Vec::new();
        for name in zone_directory::logs(disk, &self.path).await.ok()? {
            match ZoneLog::scan(disk, self.path.join(name), store, self.find_change, &AtomicU64::new(0)).await {
                Ok((log, outline)) => logs.push((log.end().position, outline)),
                // A copy of the catalog was interrupted before its log had a file.
                Err(OpenError::Missing) => {}
                Err(_) => return None,
            }
        }
        if logs.is_empty() { None } else { Some(logs) }
    }
}
