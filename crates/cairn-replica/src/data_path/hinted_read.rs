//! Sends a download's first zone read while the catalog is still looking up its version (R1).
//!
//! The blob's record is only a hint, so nothing here examines the zone's response. The reader of the confirmed version adopts the
//! read if it would send the same one. That reader verifies the frames, hedges, and reports a bad copy, as for any other read.
//! A read that no reader adopts is dropped, and so reports nothing.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_jobs::OwnedTask;
use cairn_types::{ChunkId, ZoneIndex};
use cairn_zone::ZoneError;
use parking_lot::Mutex;

use crate::catalog_port::{Blob, ChunkRecord, Layout};
use crate::data_path::downloads::Grant;
use crate::data_path::read::{Piece, copies_of, rank};
use crate::data_path::sizing::Pace;
use crate::replicator::{Counters, Replicator};

/// A zone read that was started from a hint, or none. Clones share it, and dropping the last one cancels it.
#[derive(Clone, Default)]
pub struct HintedRead(Option<Arc<Unadopted>>);

struct Unadopted {
    read: Arc<Mutex<Option<SentRead>>>,
    /// Cancels the read if no reader adopts it in time. Nothing hedges a read before it is adopted, so one hung disk could
    /// otherwise trip its zone's circuit breaker during a slow lookup.
    _expiry: OwnedTask<()>,
}

/// What a hinted read has requested.
pub(super) struct SentRead {
    id: ChunkId,
    chunk: ChunkRecord,
    stored: Range<u64>,
    /// The zones that have a copy, best first. The read went to the first.
    pub(super) ranked: Vec<ZoneIndex>,
    response: OwnedTask<Result<Vec<Bytes>, ZoneError>>,
    _memory: Grant,
}

impl SentRead {
    pub(super) async fn response(mut self) -> Result<Vec<Bytes>, ZoneError> {
        let aborted = |_| Err(ZoneError::Offline("the read was aborted".into()));
        (&mut self.response.0).await.unwrap_or_else(aborted)
    }
}

impl HintedRead {
    /// Sends the read of a piece, unless the piece is cached or the gateway is short of capacity for downloads.
    pub(super) fn start(replicator: &Arc<Replicator>, blob: &Blob, piece: &Piece) -> Option<Self> {
        let id = blob.chunk_id(piece.ordinal);
        let starts_in_cache = replicator.chunk_cache.as_ref().is_some_and(|cache| !cache.leading(id, &piece.data).is_empty());
        if starts_in_cache || blob.content.layout != Layout::ThreeCopies {
            return None;
        }
        // Only check that a turn to fetch is free. The reader that adopts this read waits for a turn of its own.
        drop(replicator.downloads.turns.try_acquire(piece.length())?);
        // Ask as a slow client, which has the smallest share of the memory. Hints then stop before any other download is
        // affected.
        let memory = replicator.downloads.grant(piece.length(), Pace::Slow)?;
        if memory.bytes < piece.length() {
            return None;
        }
        let chunk = blob.chunk(piece.ordinal)?.clone();
        let span = blob.shape(&chunk).ok()?.span(piece.data.clone()).ok()?;
        let ranked = rank(replicator, replicator.config.preference, copies_of(&chunk, id), &span);
        let zone = *ranked.first()?;
        let replica = chunk.replicas.get(zone.get())?.clone()?;
        let zones = Arc::clone(&replicator.zones);
        let stored = span.stored.clone();
        let response =
            cairn_jobs::spawn_bounded(
                async move { zones.read(zone, &replica, id, span.stored.start, span.stored_length()).await },
            );
        Counters::add(&replicator.counters.hinted_reads_sent, 1);
        let sent = SentRead { id, chunk, stored, ranked, response: OwnedTask(response), _memory: memory };
        Some(Self::expiring(sent, replicator.config.hedge.failover_after))
    }

    fn expiring(sent: SentRead, lifetime: Duration) -> Self {
        let read = Arc::new(Mutex::new(Some(sent)));
        let expired = Arc::clone(&read);
        let expiry = cairn_jobs::spawn_bounded(async move {
            tokio::time::sleep(lifetime).await;
            *expired.lock() = None;
        });
        Self(Some(Arc::new(Unadopted { read, _expiry: OwnedTask(expiry) })))
    }

    /// Returns the read if it requested these stored bytes of these copies.
    pub(super) fn adopt(&self, id: ChunkId, chunk: &ChunkRecord, stored: &Range<u64>) -> Option<SentRead> {
        self.0.as_ref()?.read.lock().take_if(|sent| sent.id == id && sent.chunk == *chunk && sent.stored == *stored)
    }
}
