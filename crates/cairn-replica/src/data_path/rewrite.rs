//! Writes stored data again, in either layout (ADR 42). Conversion, repair, migration and recovery use this.

use bytes::Bytes;
use cairn_erasure::{DATA_SHARDS, SHARDS};
use cairn_mutation::{Rule, holds};
use cairn_types::frame::{ChunkEncoder, ChunkShape};
use cairn_types::ids::ZONE_COUNT;
use cairn_types::{BlobId, ChunkId, SessionId, ZoneIndex};
use cairn_zone::{Placed, ZoneError};
use futures::future::join_all;

use super::copy::{self, CopyError};
use super::shard_read::{complete, run_coding};
use crate::catalog_port::{Blob, BlobContent, ChunkRecord, Layout, Replica};
use crate::replicator::Replicator;

/// The disks that a zone needs, so that no two shards of a chunk share one.
pub const DISKS_NEEDED: usize = SHARDS / ZONE_COUNT;
/// The most disks that one write tries.
const DISK_ATTEMPTS_MAX: usize = 3;

/// Whether a shard may go to a disk that holds another shard of its chunk. A free disk is always preferred.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Spread {
    /// The write fails instead.
    Required,
    /// The shard shares a disk if no free disk accepts it.
    Preferred,
}

/// Frames data for a zone.
pub(crate) fn frame(id: ChunkId, shape: ChunkShape, data: Vec<Bytes>) -> Vec<Bytes> {
    let mut encoder = ChunkEncoder::new(id, shape.kind(), shape.data_length() as usize);
    for mut piece in data {
        encoder.push(&mut piece);
    }
    encoder.finish().map_or_default(|chunk| chunk.pieces)
}

/// Encodes a chunk, and proves that its parity gives the data back (B9).
fn encode(data: &[Bytes], shard_length: usize) -> Option<Vec<Vec<Bytes>>> {
    let shards = complete(cairn_erasure::split(data, shard_length), &(0..SHARDS).collect::<Vec<_>>(), shard_length)?;
    let lost: Vec<usize> = (0..SHARDS - DATA_SHARDS).collect();
    let survivors = std::array::from_fn(|index| if lost.contains(&index) { None } else { Some(shards[index].clone()) });
    let decoded = cairn_erasure::compute(&survivors, &lost, shard_length)?;
    let is_proved = decoded.iter().zip(&shards).all(|(shard, pieces)| starts_with_pieces(shard, pieces));
    is_proved.then_some(shards)
}

fn starts_with_pieces(mut data: &[u8], pieces: &[Bytes]) -> bool {
    for piece in pieces {
        let Some(rest) = data.strip_prefix(&piece[..]) else { return false };
        data = rest;
    }
    true
}

/// The data of each of a chunk's slots in a layout. `None` if the parity does not give the data back.
pub(crate) fn contents_of(layout: Layout, data: &[Bytes]) -> Option<Vec<Vec<Bytes>>> {
    match layout {
        Layout::ThreeCopies => Some(vec![data.to_vec(); ZONE_COUNT]),
        Layout::ErasureCoded => {
            encode(data, cairn_erasure::shard_length(data.iter().map(Bytes::len).sum::<usize>() as u32) as usize)
        }
    }
}

impl Replicator {
    /// The copies of a replicated chunk in the order in which background jobs read them.
    pub(crate) fn sources<'a>(&self, record: &'a ChunkRecord) -> Vec<(ZoneIndex, &'a Replica)> {
        let copies = self.config.preference.into_iter().filter_map(|zone| Some((zone, record.replicas[zone.get()].as_ref()?)));
        let mut copies: Vec<_> = copies.filter(|(zone, replica)| self.is_source(*zone, replica)).collect();
        copies.sort_by_cached_key(|(zone, replica)| {
            (!self.zones.serves_reads(*zone), self.is_retired(*zone, replica), self.zones.is_on_slow_disk(*zone, replica))
        });
        copies
    }

    /// The number of independent disks that accept writes in each zone.
    #[must_use]
    pub fn disk_counts(&self) -> [usize; ZONE_COUNT] {
        ZoneIndex::ALL.map(|zone| self.zones.disks(zone).len())
    }

    /// The shards that share a disk with an earlier shard of their chunk.
    #[must_use]
    pub fn crowded_shards(&self, content: &BlobContent) -> Vec<(u32, ZoneIndex)> {
        if content.layout != Layout::ErasureCoded {
            return Vec::new();
        }
        let mut crowded = Vec::new();
        for chunk in content.ordinals() {
            let mut used = Vec::new();
            for (ordinal, zone) in content.layout.slots(chunk) {
                let Some(disk) = content.replica(ordinal, zone).and_then(|shard| self.zones.disk_of(zone, shard)) else {
                    continue;
                };
                if used.contains(&(zone, disk.clone())) {
                    crowded.push((ordinal, zone));
                }
                used.push((zone, disk));
            }
        }
        crowded
    }

    /// The disks of a zone that hold other shards of the same chunk.
    pub(crate) fn disks_beside(&self, content: &BlobContent, ordinal: u32, zone: ZoneIndex) -> Vec<String> {
        let (layout, chunk) = Layout::of_stored(ordinal);
        let others = layout.slots(chunk).into_iter().filter(|&(other, other_zone)| other != ordinal && other_zone == zone);
        others.filter_map(|(other, _)| self.zones.disk_of(zone, content.replica(other, zone)?)).collect()
    }

    /// Writes a copy to any disk of the zone. A shard goes to a disk that is not in `used`, and that disk is added to `used`. If
    /// no such disk accepts the shard, `spread` decides.
    pub(crate) async fn write_stored(
        &self,
        (zone, session, id): (ZoneIndex, SessionId, ChunkId),
        pieces: Vec<Bytes>,
        used: &mut Vec<String>,
        spread: Spread,
    ) -> Result<Replica, ZoneError> {
        let replica = |placed: Placed| Replica { incarnation: placed.incarnation, locator: placed.locator };
        if Layout::of_stored(id.ordinal).0 == Layout::ErasureCoded {
            let mut disks = self.zones.disks(zone);
            disks.retain(|disk| !used.contains(disk));
            let mut error = ZoneError::Refused(format!("it has fewer than {DISKS_NEEDED} volume servers with free space"));
            for disk in disks.into_iter().take(DISK_ATTEMPTS_MAX) {
                match self.zones.write_on(zone, &disk, session, id, pieces.clone()).await {
                    Ok(placed) => {
                        used.push(disk);
                        return Ok(replica(placed));
                    }
                    Err(failed) => error = failed,
                }
            }
            if spread == Spread::Required {
                return Err(error);
            }
            self.note_shared_disk().await;
        }
        self.zones.write(zone, session, id, pieces).await.map(replica)
    }

    /// Verifies a new copy or shard before it replaces another. One that fails is deleted.
    pub(crate) async fn read_back(
        &self,
        zone: ZoneIndex,
        new: &Replica,
        id: ChunkId,
        shape: ChunkShape,
    ) -> Result<(), CopyError> {
        let read = copy::read_span(&self.zones, zone, new, id, shape, &shape.whole()).await;
        read.map(drop).inspect_err(|_| self.queue_delete(zone, new.clone(), id))
    }

    /// Writes each copy or shard of a chunk that `target` lacks, reads it back, and adds it to `target` (B9). After an error,
    /// `target` has those that were verified.
    pub(crate) async fn fill(
        &self,
        session: SessionId,
        target: &mut Blob,
        (chunk, data): (u32, Vec<Bytes>),
        spread: Spread,
    ) -> Result<(), String> {
        let slots = target.content.layout.slots(chunk);
        let first = slots.first().and_then(|(ordinal, _)| target.chunk(*ordinal)).ok_or("the blob has no such chunk")?;
        let shape = target.shape(first).map_err(|error| error.to_string())?;
        let layout = target.content.layout;
        let coded_bytes = if layout == Layout::ErasureCoded { data.iter().map(Bytes::len).sum() } else { 0 };
        let contents = run_coding(coded_bytes, move || contents_of(layout, &data)).await.ok_or("the gateway is stopping")?;
        let contents = contents.ok_or("the parity does not give the data back")?;
        let blob = &*target;
        let slots = &slots;
        let contents = &contents;
        // Returns the verified writes of one zone, and the error that ended them.
        let write_zone = |zone: ZoneIndex| async move {
            let mut written = Vec::new();
            let mut used = None;
            for (&(ordinal, slot_zone), data) in slots.iter().zip(contents) {
                if slot_zone != zone {
                    continue;
                }
                if blob.content.replica(ordinal, zone).is_some_and(|replica| !self.is_retired(zone, replica)) {
                    continue;
                }
                let id = blob.chunk_id(ordinal);
                let used = used.get_or_insert_with(|| self.disks_beside(&blob.content, ordinal, zone));
                let replica = match self.write_stored((zone, session, id), frame(id, shape, data.clone()), used, spread).await {
                    Ok(replica) => replica,
                    Err(error) => return (written, Err(format!("cannot write to zone {zone}: {error}"))),
                };
                if holds(Rule::B9ReadBack)
                    && let Err(error) = self.read_back(zone, &replica, id, shape).await
                {
                    return (written, Err(format!("cannot read back from zone {zone}: {error}")));
                }
                written.push((ordinal, zone, replica));
            }
            (written, Ok(()))
        };
        let (written, results): (Vec<_>, Vec<_>) = join_all(ZoneIndex::ALL.map(write_zone)).await.into_iter().unzip();
        for (ordinal, zone, replica) in written.into_iter().flatten() {
            if let Some(slot) = target.content.slot_mut(ordinal, zone) {
                *slot = Some(replica);
            }
        }
        results.into_iter().collect()
    }

    /// Deletes copies and shards that no commit will reference.
    pub(crate) fn discard(&self, blob: BlobId, unused: &BlobContent) {
        for (ordinal, zone, replica) in unused.replicas() {
            self.queue_delete(zone, replica.clone(), ChunkId { blob, ordinal });
        }
    }
}
