//! Copies blobs from one store's zones to another's, one chunk at a time and with the same IDs.
//!
//! As in repair, each chunk is read and verified in full just before it is copied (B1). It is written under the session that will
//! register it (S2, B4).

use bytes::Bytes;
use cairn_types::{ChunkId, ZoneIndex};
use futures::future::join_all;

use crate::catalog_port::{Blob, ChunkRecord, PerZone, Replica};
use crate::data_path::copy;
use crate::replicator::Replicator;
use crate::writer_session::WriterSession;

/// Why a blob could not be copied. Chunks that were already written are left to the garbage collector.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// No reachable zone has a good copy.
    #[error("no reachable zone has a good copy of chunk {0:?}")]
    NoCopy(ChunkId),
    /// The write did not reach a quorum (B3).
    #[error("{taken} of the target store's zones accepted a chunk, but two are required: {why}")]
    TooFewZones {
        /// The number of zones that accepted the chunk.
        taken: usize,
        /// The error of one of the other zones.
        why: String,
    },
}

/// Copies all chunks of a blob and returns their locators in the target store. The caller can retry after an error.
pub async fn transfer(
    from: &Replicator,
    to: &Replicator,
    session: &WriterSession,
    blob: &Blob,
) -> Result<Vec<PerZone<Option<Replica>>>, TransferError> {
    let mut replicas = Vec::with_capacity(blob.content.chunks.len());
    for (ordinal, chunk) in blob.numbered_chunks() {
        let pieces = good_copy(from, blob, ordinal, chunk).await?;
        replicas.push(write(to, session, blob, ordinal, pieces).await?);
    }
    Ok(replicas)
}

async fn good_copy(from: &Replicator, blob: &Blob, ordinal: u32, chunk: &ChunkRecord) -> Result<Vec<Bytes>, TransferError> {
    let incarnations = from.incarnations();
    for zone in from.config.preference {
        let Some(replica) = chunk.replica(zone, &incarnations) else { continue };
        match copy::read_stored(&from.zones, zone, replica, blob, ordinal, chunk).await {
            Ok(pieces) => return Ok(pieces),
            Err(error) => tracing::debug!(%zone, %error, "cannot read a copy; trying the next zone"),
        }
    }
    Err(TransferError::NoCopy(blob.chunk_id(ordinal)))
}

async fn write(
    to: &Replicator,
    session: &WriterSession,
    blob: &Blob,
    ordinal: u32,
    pieces: Vec<Bytes>,
) -> Result<PerZone<Option<Replica>>, TransferError> {
    let writes = ZoneIndex::ALL.map(|zone| {
        let pieces = pieces.clone();
        async move {
            let placed = to.zones.write(zone, session.id(), blob.chunk_id(ordinal), pieces).await;
            let placed = placed.map_err(|error| format!("{zone}: {error}"))?;
            if !to.counts(zone, placed.incarnation).await {
                return Err(format!("{zone}: its incarnation has changed"));
            }
            Ok(Replica { incarnation: placed.incarnation, locator: placed.locator })
        }
    });
    let mut replicas = [const { None }; cairn_types::ids::ZONE_COUNT];
    let mut why = String::new();
    for (position, written) in replicas.iter_mut().zip(join_all(writes).await) {
        match written {
            Ok(replica) => *position = Some(replica),
            Err(words) => why = words,
        }
    }
    let taken = replicas.iter().flatten().count();
    if taken < blob.content.layout.write_quorum() {
        return Err(TransferError::TooFewZones { taken, why });
    }
    Ok(replicas)
}
