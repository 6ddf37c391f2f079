//! The known losses: chunks that could not be read because copies are corrupt or missing (B15).
//!
//! They are the entries of a catalog note. The key is the chunk ID, and the value is one byte, the number of its
//! [`KnownLoss`]. A gateway keeps a loss in memory while the catalog cannot store it, as in store formats 1 and 2.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use cairn_catalog::notes::LOSSES;
use cairn_mutation::{Rule, holds};
use cairn_types::{BlobId, ChunkId, SessionId};

use crate::catalog_port::{Blob, PortResult, ZoneSet};
use crate::data_path::copy::{self, CopyError};
use crate::data_path::read::ReadError;
use crate::replicator::Replicator;

/// The entries in one query or commit.
const PAGE: usize = 1_000;
/// The most losses that a gateway holds in memory.
const IN_MEMORY_MAX: usize = 1_000_000;
/// The lowest chunk ID.
pub(crate) const FIRST: ChunkId = ChunkId { blob: BlobId { session: SessionId(0), counter: 0 }, ordinal: 0 };

/// The state of a chunk that cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KnownLoss {
    /// It needs an administrator.
    Lost = 0,
    /// An administrator has accepted the loss.
    Accepted = 1,
    /// No version or upload needs it, although its blob has references. Release 0.4.0 reads this as [`KnownLoss::Lost`].
    Unneeded = 2,
}

impl KnownLoss {
    /// Whether no job and no administrator needs to act on it.
    #[must_use]
    pub fn is_settled(self) -> bool {
        self != Self::Lost
    }

    fn decode(entry: &[u8]) -> Self {
        match entry {
            [1] => Self::Accepted,
            [2] => Self::Unneeded,
            _ => Self::Lost,
        }
    }
}

/// Lost chunks.
pub type Losses = BTreeMap<ChunkId, KnownLoss>;

/// The result of reading a chunk by its current record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ChunkCheck {
    /// It is readable, or no version needs it.
    Settled,
    /// It is unreadable, and some copies are corrupt or missing.
    Lost,
    /// Its copies are unavailable, or its record changed during the read.
    Unknown,
}

fn entry(id: ChunkId, loss: Option<KnownLoss>) -> (Bytes, Option<Bytes>) {
    (Bytes::copy_from_slice(&id.encode()), loss.map(|loss| vec![loss as u8].into()))
}

impl Replicator {
    /// Up to `limit` losses from this chunk on, and the start of the next page.
    pub(crate) async fn loss_page(&self, from: ChunkId, limit: usize) -> PortResult<(Losses, Option<ChunkId>)> {
        let found = LOSSES.entries(self.catalog.notes(), &[], &from.encode(), limit.min(PAGE) as u32).await?;
        let decode =
            |(key, value): (Bytes, Bytes)| Some((ChunkId::decode(key.as_ref().try_into().ok()?), KnownLoss::decode(&value)));
        let mut losses: Losses = found.page.entries.into_iter().filter_map(decode).collect();
        // The last chunk of this page, if another page follows.
        let mut last = if found.page.is_truncated { losses.keys().next_back().copied() } else { None };
        // Merge the losses in memory that fall into this page. One more than the limit shows whether another page follows.
        let local = self.local_losses.lock();
        for (id, loss) in local.range(from..).take(limit + 1) {
            if last.is_some_and(|last| *id > last) {
                break;
            }
            losses.insert(*id, *loss);
        }
        if let Some(first_beyond_limit) = losses.keys().nth(limit).copied() {
            losses.split_off(&first_beyond_limit);
            last = losses.keys().next_back().copied();
        }
        let next = last.map(|last| ChunkId { ordinal: last.ordinal.saturating_add(1), ..last });
        Ok((losses, next))
    }

    /// The known losses. Stops reading once it has [`IN_MEMORY_MAX`] of them.
    pub async fn losses(&self) -> PortResult<Losses> {
        let mut all = Losses::new();
        let mut next = Some(FIRST);
        while let Some(from) = next
            && all.len() < IN_MEMORY_MAX
        {
            let page;
            (page, next) = self.loss_page(from, PAGE).await?;
            all.extend(page);
        }
        Ok(all)
    }

    /// A number that increases with each change of the losses in the catalog.
    pub(crate) async fn losses_revision(&self) -> PortResult<u64> {
        Ok(LOSSES.load(self.catalog.notes()).await?.0)
    }

    /// The state of this chunk's loss. `None` if it is not a known loss.
    pub async fn loss(&self, id: ChunkId) -> PortResult<Option<KnownLoss>> {
        Ok(self.loss_page(id, 1).await?.0.get(&id).copied())
    }

    /// Records losses, or removes them for `None`.
    pub async fn change_losses(&self, changes: Vec<(ChunkId, Option<KnownLoss>)>) -> PortResult<()> {
        if changes.is_empty() {
            return Ok(());
        }
        let stored = self.store_losses(&changes).await;
        let mut local = self.local_losses.lock();
        for (id, loss) in changes {
            let fits = local.len() < IN_MEMORY_MAX || local.contains_key(&id);
            if let Some(loss) = loss
                && stored != Ok(true)
                && fits
            {
                local.insert(id, loss);
            } else {
                local.remove(&id);
            }
        }
        stored.map(drop)
    }

    /// Writes the changes to the catalog. Returns `false` if a test has disabled the rule.
    async fn store_losses(&self, changes: &[(ChunkId, Option<KnownLoss>)]) -> PortResult<bool> {
        if !holds(Rule::B15) {
            return Ok(false);
        }
        for some in changes.chunks(PAGE) {
            let entries = some.iter().map(|(id, loss)| entry(*id, *loss)).collect();
            LOSSES.update_entries(self.catalog.notes(), Some(entries), |text| Some(text.unwrap_or_default())).await?;
        }
        Ok(true)
    }

    /// Moves the losses in memory to the catalog, if it can store them now.
    pub(crate) async fn flush_losses(&self) -> PortResult<()> {
        let local = self.local_losses.lock().iter().map(|(id, loss)| (*id, Some(*loss))).collect();
        self.change_losses(local).await
    }

    /// Removes a chunk from the known losses if it is readable or unreferenced. Returns whether it is in such a state.
    pub(crate) async fn forget_if_settled(self: &Arc<Self>, id: ChunkId) -> PortResult<bool> {
        let is_settled = self.check_chunk(id).await? == ChunkCheck::Settled;
        if is_settled && self.loss(id).await?.is_some() {
            // The known loss is the only record of the chunk's corrupt and missing copies, so report them to repair before
            // removing it. The read above may have missed some, because a read stops as soon as it has enough good copies.
            if let Some(blob) = self.catalog.blob(id.blob).await?.filter(|blob| !blob.pending_deletion) {
                self.check_copies(&blob, id.ordinal, ZoneSet::ALL).await?;
            }
            self.change_losses(vec![(id, None)]).await?;
        }
        Ok(is_settled)
    }

    /// Reads a chunk's current copies or shards in these zones, and reports the corrupt ones to repair. Returns whether all of
    /// them are intact.
    pub(crate) async fn check_copies(&self, blob: &Blob, chunk: u32, zones: ZoneSet) -> PortResult<bool> {
        let incarnations = self.incarnations();
        let mut are_intact = true;
        let mut faults = Vec::new();
        for (ordinal, zone) in blob.content.layout.slots(chunk).into_iter().filter(|(_, zone)| zones.contains(*zone)) {
            let found = blob.chunk(ordinal).and_then(|stored| Some((stored, stored.replica(zone, &incarnations)?)));
            let Some((stored, replica)) = found else {
                are_intact = false;
                continue;
            };
            let read = copy::read_stored(&self.zones, zone, replica, blob, ordinal, stored).await;
            are_intact &= read.is_ok();
            if let Err(CopyError::Corrupt(_)) = read {
                faults.push(blob.report(ordinal, zone, replica));
            }
        }
        if !faults.is_empty() {
            self.report_if_referenced(self.catalog.blob(blob.id).await?.as_deref(), faults);
        }
        Ok(are_intact)
    }

    /// Reads a chunk by its current record. Corrupt copies of a readable chunk are reported to repair.
    pub(crate) async fn check_chunk(self: &Arc<Self>, id: ChunkId) -> PortResult<ChunkCheck> {
        let blob = self.catalog.blob(id.blob).await?;
        let Some(blob) = blob.filter(|blob| !blob.pending_deletion && blob.content.ordinals().contains(&id.ordinal)) else {
            return Ok(ChunkCheck::Settled);
        };
        let mut faults = Vec::new();
        let read = self.read_chunk(&blob, id.ordinal, &mut faults).await;
        let fresh = self.catalog.blob(id.blob).await?;
        Ok(match read {
            Ok(_) => {
                self.report_if_referenced(fresh.as_deref(), faults);
                ChunkCheck::Settled
            }
            Err(_) if fresh.as_ref() != Some(&blob) => ChunkCheck::Unknown,
            Err(error) if matches!(error, ReadError::Lost(_)) || !faults.is_empty() => ChunkCheck::Lost,
            Err(_) => ChunkCheck::Unknown,
        })
    }

    /// Records a chunk as lost if another read confirms that. Returns whether the loss is new.
    pub async fn record_if_lost(self: &Arc<Self>, id: ChunkId) -> PortResult<bool> {
        if self.loss(id).await?.is_some() || self.check_chunk(id).await? != ChunkCheck::Lost {
            return Ok(false);
        }
        tracing::error!(chunk = ?id, "a chunk is unreadable: too many of its copies or shards are corrupt or missing");
        self.change_losses(vec![(id, Some(KnownLoss::Lost))]).await.map(|()| true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// U1.
    #[test]
    fn the_entries_are_stable() {
        for (loss, byte) in [(KnownLoss::Lost, 0), (KnownLoss::Accepted, 1), (KnownLoss::Unneeded, 2)] {
            assert_eq!(entry(FIRST, Some(loss)).1.unwrap(), [byte][..]);
            assert_eq!(KnownLoss::decode(&[byte]), loss);
        }
    }
}
