//! Places a chunk on a chosen volume server, so that the shards of one chunk fail independently (ADR 42).
//!
//! A volume server counts as one disk, because a master cannot place a volume in a chosen directory.

use std::sync::Arc;

use cairn_types::Locator;

use super::assignments::{Assigned, Assignments};
use super::core::Core;
use super::volume_of;
use crate::ZoneError;

impl Core {
    /// See [`crate::Zone::disks`].
    pub fn disks(&self) -> Vec<String> {
        let seen = self.record_cache.seen();
        let nodes = self.assignments.masters.nodes_with_room();
        nodes.into_iter().map(|node| node.http).filter(|http| !seen.record.draining.contains(http)).collect()
    }

    /// See [`crate::Zone::disk_of`]. The probes record where a volume has moved.
    pub fn disk_of(&self, locator: &Locator) -> Option<String> {
        let seen = self.record_cache.seen();
        match seen.record.volumes.get(&volume_of(locator)?)?.servers.as_slice() {
            [only] => Some(only.clone()),
            _ => None,
        }
    }

    /// The assignments of volumes on this server.
    pub fn assignments_on(&self, disk: &str) -> Result<Arc<Assignments>, ZoneError> {
        let masters = &self.assignments.masters;
        let node = masters.nodes_with_room().into_iter().find(|node| node.http == disk);
        let node = node.ok_or_else(|| ZoneError::Refused(format!("the volume server {disk} is offline or full")))?;
        let mut by_node = self.assignments_by_node.lock();
        let create = || Arc::new(Assignments::new(Arc::clone(masters), self.settings.clone()).on(node.clone()));
        Ok(Arc::clone(by_node.entry(node.clone()).or_insert_with(create)))
    }

    /// The volumes that the next writes will probably go to. It forgets the servers that have had no recent write.
    pub fn recent_assignments(&self) -> Vec<Assigned> {
        let mut by_node = self.assignments_by_node.lock();
        by_node.retain(|_, assignments| Arc::strong_count(assignments) > 1 || assignments.is_in_use());
        by_node.values().chain([&self.assignments]).flat_map(|assignments| assignments.recent()).collect()
    }
}
