//! Reads a chunk in one request, for zones that prefer it.
//!
//! The request goes to one zone, without hedging or retries, so it needs memory for only one copy. If it fails or is slow, the
//! gateway returns to small pieces for a while. Those reads also report any corruption.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::{Piece, rank};
use crate::catalog_port::Blob;
use crate::data_path::budget::MemoryBudget;
use crate::replicator::Replicator;

/// How long a gateway reads small pieces after a failure.
const PAUSE: Duration = Duration::from_secs(30);

/// The state that all readers of a gateway share.
pub(crate) struct WholeReads {
    pub(super) budget: Arc<MemoryBudget>,
    last_failure: Mutex<Option<Instant>>,
}

impl WholeReads {
    pub(crate) fn new(memory: usize) -> Self {
        Self { budget: MemoryBudget::new(memory), last_failure: Mutex::default() }
    }
}

pub(super) fn is_preferred(replicator: &Replicator) -> bool {
    replicator.zones.prefer_whole_reads() && replicator.whole_reads.last_failure.lock().is_none_or(|at| at.elapsed() > PAUSE)
}

/// Returns the verified data (B1), or `None` after any failure.
pub(super) async fn fetch(replicator: &Arc<Replicator>, blob: &Blob, piece: &Piece) -> Option<Vec<Bytes>> {
    let slices = timeout(replicator.config.hedge.failover_after, read(replicator, blob, piece)).await.ok().flatten();
    if slices.is_none() {
        *replicator.whole_reads.last_failure.lock() = Some(Instant::now());
    }
    slices
}

async fn read(replicator: &Arc<Replicator>, blob: &Blob, piece: &Piece) -> Option<Vec<Bytes>> {
    let (chunk, id) = (blob.chunk(piece.ordinal)?, blob.chunk_id(piece.ordinal));
    let shape = blob.shape(chunk).ok()?;
    // Ranking can start a circuit breaker's probe, which must stay small.
    let zone = *rank(replicator, chunk, id, &shape.span(0..1).ok()?).first()?;
    let (replica, span) = (chunk.replicas.get(zone.get())?.as_ref()?, shape.span(piece.data.clone()).ok()?);
    let stored = replicator.zones.read(zone, replica, id, span.stored.start, span.stored_length()).await.ok()?;
    shape.verify_pieces(id, &span, &stored).ok()
}
