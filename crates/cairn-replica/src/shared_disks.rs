//! Tracks when a drain or a repair may have put two shards of a chunk on one disk (ADR 42).
//!
//! The scan that reports shared disks can be hours old. A gateway therefore records in a note when it places a shard outside a
//! conversion's guarantees, and the figures of an earlier scan then count as unknown.

use std::collections::BTreeSet;
use std::time::Duration;

use cairn_catalog::notes::{Note, SHARED_DISKS};
use cairn_types::{CatalogTime, ZoneIndex};
use serde::{Deserialize, Serialize};

use crate::catalog_port::{BlobContent, Layout, PortResult};
use crate::redundancy::Amount;
use crate::replicator::Replicator;

const NOTE: Note<SharedDisks> = SHARED_DISKS.json();
/// How often the note is renewed while shards move.
const RENEWAL: Duration = Duration::from_secs(5);
/// The time that a moved shard has to be registered.
const REGISTRATION: Duration = Duration::from_secs(5);

/// What the gateways of one catalog database share.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SharedDisks {
    /// Shards may have moved until this catalog time.
    moved_until: u64,
    /// The volume servers whose drain may put two shards of a chunk on one disk.
    pub accepted_drains: BTreeSet<String>,
}

impl SharedDisks {
    /// Whether a scan that began at this time may have missed a shard that shares a disk.
    #[must_use]
    pub fn outdates(&self, began: CatalogTime) -> bool {
        began.0 < self.moved_until
    }
}

impl Replicator {
    /// Reads the note.
    pub async fn shared_disks(&self) -> PortResult<SharedDisks> {
        Ok(NOTE.load(self.catalog.notes()).await?.1.unwrap_or_default())
    }

    /// Records whether the drain of a server may put two shards of a chunk on one disk.
    pub async fn accept_shared_disks(&self, server: &str, is_accepted: bool) -> PortResult<()> {
        let change = |note: &mut SharedDisks| {
            note.accepted_drains.retain(|other| other != server);
            if is_accepted {
                note.accepted_drains.insert(server.to_owned());
            }
        };
        self.change_shared_disks(change).await.map(drop)
    }

    /// Call it before writing a shard without choosing its disk, because the shard may then share a disk with another. It does
    /// nothing in embedded mode, where a zone has only one disk and every scan reports that.
    pub(crate) async fn note_shared_disk(&self) {
        let now = self.zones.now();
        let is_recent = self.shared_disk_noted.lock().is_some_and(|noted| now < noted + REGISTRATION / 2);
        // If the note cannot be saved, the next shard tries again, or the next regular scan reports the shared disk.
        if self.catalog.volume_finder.is_some() && !is_recent && self.note_moved_shards().await.is_ok() {
            *self.shared_disk_noted.lock() = Some(now);
        }
    }

    /// Marks the figures of earlier scans as unknown. Call it before shards move to other disks.
    pub(crate) async fn note_moved_shards(&self) -> PortResult<SharedDisks> {
        let registered = self.catalog.time().await?.after(REGISTRATION);
        let renew = |note: &mut SharedDisks| {
            if !note.outdates(registered) {
                note.moved_until = registered.after(RENEWAL).0;
            }
        };
        self.change_shared_disks(renew).await
    }

    async fn change_shared_disks(&self, change: impl Fn(&mut SharedDisks) + Sync) -> PortResult<SharedDisks> {
        let mut note = SharedDisks::default();
        let change = |before: Option<SharedDisks>| {
            let before = before.unwrap_or_default();
            note = before.clone();
            change(&mut note);
            (note != before).then(|| note.clone())
        };
        NOTE.update(self.catalog.notes(), change).await?;
        Ok(note)
    }

    /// The number of a zone's disks that hold a shard of this chunk.
    pub(crate) fn disks_used(&self, content: &BlobContent, chunk: u32, zone: ZoneIndex) -> usize {
        let own = content.layout.slots(chunk).into_iter().filter(|slot| slot.1 == zone);
        let disks = own.filter_map(|(ordinal, _)| self.zones.disk_of(zone, content.replica(ordinal, zone)?));
        disks.collect::<BTreeSet<_>>().len()
    }

    /// The erasure-coded chunks that have a shard in these volumes, and use more of the zone's disks than `disks_left`.
    pub async fn crowded_without(&self, zone: ZoneIndex, volumes: &[u32], disks_left: usize) -> PortResult<Amount> {
        let incarnation = self.refresh_incarnations().await?[zone.get()];
        let candidates = self.catalog.candidates(zone, incarnation, volumes).await?;
        let volumes = BTreeSet::from_iter(volumes);
        let mut crowded = Amount::default();
        let mut after = None;
        loop {
            let page = self.catalog.blobs(candidates.skip(after), self.config.survey_page).await?;
            for blob in &page.blobs {
                let content = &blob.content;
                if content.layout != Layout::ErasureCoded {
                    continue;
                }
                let is_moved = |(ordinal, shard_zone): (u32, ZoneIndex)| {
                    let Some(shard) = content.replica(ordinal, shard_zone) else { return false };
                    let is_current_in_zone = shard_zone == zone && shard.incarnation == incarnation;
                    is_current_in_zone && self.catalog.volume_of(shard).is_some_and(|volume| volumes.contains(&volume))
                };
                for (chunk, record) in (0..).zip(&content.chunks) {
                    let has_moved_shard = content.layout.slots(chunk).into_iter().any(is_moved);
                    if has_moved_shard && self.disks_used(content, chunk, zone) > disks_left {
                        crowded.chunks += 1;
                        crowded.bytes += u64::from(record.data_length);
                    }
                }
            }
            after = page.next;
            if after.is_none() {
                return Ok(crowded);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_note_is_stable() {
        let text = r#"{"moved_until":7,"accepted_drains":["10.0.0.1:8080"]}"#;
        cairn_testkit::notes::assert_stable(|| NOTE, "shared-disks", text).await;
    }
}
