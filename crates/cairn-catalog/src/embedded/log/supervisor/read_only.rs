//! Keeps a zone's catalog open for reads while its disk is read-only (L14). A closed catalog cannot be reopened on such a disk.

use std::sync::Arc;

use cairn_disk::zone_directory::{Access, READ_ONLY, ZoneDirectory};

use super::{Machine, Supervisor, ZonePhase};
use crate::embedded::keyvalue::KeyValue;

/// How many times the zone that served the last read checks whether its disk has turned read-only. One check is not enough,
/// because a file system can fail a write just before it turns read-only.
const CHECKS_MAX: usize = 5;

impl<M: Machine> Supervisor<M> {
    /// Returns when the unlinked zone is not read-only, or the log stops.
    pub(super) async fn wait_while_read_only(&mut self, directory: &ZoneDirectory, state: &Arc<dyn KeyValue>) {
        if !self.has_turned_read_only(directory, state).await {
            return;
        }
        self.shared.copies.set_read_only(self.location.zone, Some(state));
        self.publish(ZonePhase::Offline(READ_ONLY.to_owned()), None);
        while tokio::time::timeout(self.settings.check_interval, self.events.closed()).await.is_err() {
            if matches!(directory.access().await, Access::Writable | Access::Gone) {
                break;
            }
        }
        self.shared.copies.set_read_only(self.location.zone, None);
    }

    async fn has_turned_read_only(&self, directory: &ZoneDirectory, state: &Arc<dyn KeyValue>) -> bool {
        for _ in 0..CHECKS_MAX {
            if self.events.is_closed() {
                break;
            }
            match directory.access().await {
                Access::ReadOnly => return true,
                Access::Writable | Access::Unknown if self.shared.copies.is_last_reader(state) => {
                    tokio::time::sleep(self.settings.retry_min).await;
                }
                _ => break,
            }
        }
        false
    }
}
