//! Copies blobs from one store's zones to another's, one chunk at a time and with the same IDs.
//!
//! As in repair, each chunk is read and verified in full just before it is copied (B1). It is written under the session that will
//! register it (S2, B4). An erasure-coded blob keeps its layout, with one exception: it becomes replicated if its shards have
//! separate disks in the source, but would have to share disks in the target.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_types::{ChunkId, ZoneIndex};
use futures::future::join_all;

use crate::catalog_port::{Blob, BlobContent, Layout, Replica};
use crate::data_path::read::ReadError;
use crate::data_path::rewrite::{DISKS_NEEDED, Spread, frame};
use crate::redundancy::KnownLoss;
use crate::replicator::Replicator;
use crate::writer_session::WriterSession;

/// How long after its start a target store may take to learn which disks its zones have.
const STARTUP: Duration = Duration::from_secs(30);

/// Why a blob could not be copied. Chunks that were already written are left to the garbage collector.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// No reachable zone has a good copy.
    #[error("no reachable zone has a good copy of chunk {0:?}")]
    NoCopy(ChunkId),
    /// The chunk is a known loss (B15), so a retry would not help.
    #[error(
        "no reachable zone has a good copy of chunk {0:?}. `cairn admin loss list` names its objects: delete them, or run `cairn \
         admin loss accept`"
    )]
    Lost(ChunkId, KnownLoss),
    /// The write did not reach a quorum (B3).
    #[error("{taken} of the target store's zones accepted a chunk, but two are required: {why}")]
    TooFewZones {
        /// The number of zones that accepted the chunk.
        taken: usize,
        /// The error of one of the other zones.
        why: String,
    },
    /// A shard could not be written.
    #[error("an erasure-coded chunk needs all three zones of the target store: {0}")]
    Shard(String),
}

/// Copies all chunks of a blob and returns its content in the target store. A lost chunk that is accepted or unneeded
/// gets no locators. The caller can retry after an error.
pub async fn transfer(
    from: &Arc<Replicator>,
    to: &Replicator,
    session: &WriterSession,
    blob: &Blob,
) -> Result<BlobContent, TransferError> {
    // The choice of the layout and the disks depends on the target's disk counts, so wait until those are known. A write also
    // waits for its zone, but only after that choice.
    while blob.content.layout == Layout::ErasureCoded && to.disk_counts().contains(&0) && to.zones.now() < STARTUP {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let has_disks = |store: &Replicator| store.disk_counts().iter().all(|count| *count >= DISKS_NEEDED);
    let is_crowded_in_source = || !from.crowded_shards(&blob.content).is_empty();
    let layout = if has_disks(to) || is_crowded_in_source() { blob.content.layout } else { Layout::ThreeCopies };
    let mut target = Blob { content: blob.content.unplaced(layout), ..*blob };
    for chunk in blob.content.ordinals() {
        match read(from, blob, chunk).await {
            Err(TransferError::Lost(_, KnownLoss::Accepted | KnownLoss::Unneeded)) => {}
            data => write_chunk(to, session, &mut target, chunk, data?).await?,
        }
    }
    Ok(target.content)
}

/// Whether `found`, a blob of the target store, has the bytes of the source's blob with the same ID (S9). A chunk that the target
/// cannot read counts as different. A chunk that the source has lost counts as equal only under a unique ID (S8).
pub async fn has_same_data(
    from: &Arc<Replicator>,
    to: &Arc<Replicator>,
    blob: &Blob,
    found: &Blob,
) -> Result<bool, TransferError> {
    if blob.content.unplaced(Layout::ThreeCopies) != found.content.unplaced(Layout::ThreeCopies) {
        return Ok(false);
    }
    for chunk in blob.content.ordinals() {
        let wanted = match read(from, blob, chunk).await {
            // The target may have the last copy.
            Err(TransferError::Lost(..)) if blob.id.is_unique() => continue,
            Err(TransferError::Lost(..)) => return Ok(false),
            data => data?,
        };
        let Ok(in_target) = to.read_chunk(found, chunk, &mut Vec::new()).await else { return Ok(false) };
        if in_target.concat() != wanted.concat() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Reads and verifies a chunk (B1) by its blob's current record, which may be pending deletion. The caller can retry after an
/// error, because repair or a conversion may have moved the chunk.
pub async fn read_current(from: &Arc<Replicator>, id: ChunkId) -> Result<Vec<Bytes>, TransferError> {
    let blob = from.catalog.blob(id.blob).await.ok().flatten().ok_or(TransferError::NoCopy(id))?;
    read(from, &blob, id.ordinal).await
}

/// Reads and verifies a chunk. Like a client's read, it reports corrupt copies to repair and records a loss (B15).
async fn read(from: &Arc<Replicator>, blob: &Blob, chunk: u32) -> Result<Vec<Bytes>, TransferError> {
    let id = blob.chunk_id(chunk);
    let mut faults = Vec::new();
    let error = match from.read_chunk(blob, chunk, &mut faults).await {
        Ok(data) => {
            for report in faults {
                from.report_corruption_unless_moved(report).await;
            }
            return Ok(data);
        }
        Err(error) => error,
    };
    // The copies may belong to incarnations that this gateway does not know yet.
    let _ = from.refresh_incarnations().await;
    // The read has failed either way, so an error in recording the loss is ignored.
    let _ = from.record_if_lost(id).await;
    match from.loss(id).await {
        Ok(Some(loss)) if loss.is_settled() || matches!(error, ReadError::Lost(_)) => Err(TransferError::Lost(id, loss)),
        _ => Err(TransferError::NoCopy(id)),
    }
}

/// Writes a chunk in the blob's layout, and adds the locators to `blob`.
pub async fn write_chunk(
    to: &Replicator,
    session: &WriterSession,
    blob: &mut Blob,
    chunk: u32,
    data: Vec<Bytes>,
) -> Result<(), TransferError> {
    match blob.content.layout {
        Layout::ThreeCopies => write_copies(to, session, blob, chunk, data).await,
        Layout::ErasureCoded => to.fill(session.id(), blob, (chunk, data), Spread::Preferred).await.map_err(TransferError::Shard),
    }
}

async fn write_copies(
    to: &Replicator,
    session: &WriterSession,
    blob: &mut Blob,
    ordinal: u32,
    data: Vec<Bytes>,
) -> Result<(), TransferError> {
    let id = blob.chunk_id(ordinal);
    let shape = blob.chunk(ordinal).and_then(|chunk| blob.shape(chunk).ok()).ok_or(TransferError::NoCopy(id))?;
    let pieces = frame(id, shape, data);
    let writes = ZoneIndex::ALL.map(|zone| {
        let pieces = pieces.clone();
        async move {
            let placed = to.zones.write(zone, session.id(), id, pieces).await;
            let placed = placed.map_err(|error| format!("{zone}: {error}"))?;
            if !to.counts(zone, placed.incarnation).await {
                return Err(format!("{zone}: its incarnation has changed"));
            }
            Ok(Replica { incarnation: placed.incarnation, locator: placed.locator })
        }
    });
    let mut taken = 0;
    let mut why = String::new();
    for (zone, written) in ZoneIndex::ALL.into_iter().zip(join_all(writes).await) {
        match (written, blob.content.slot_mut(ordinal, zone)) {
            (Ok(replica), Some(slot)) => {
                *slot = Some(replica);
                taken += 1;
            }
            (written, _) => why = written.err().unwrap_or_default(),
        }
    }
    if taken < blob.content.layout.write_quorum() {
        return Err(TransferError::TooFewZones { taken, why });
    }
    Ok(())
}
