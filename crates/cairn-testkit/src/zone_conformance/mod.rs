//! The conformance suite that every [`Zone`] must pass.
//!
//! An engine's tests pass [`run_all`] a factory, and each test gets a fresh zone. No test is skipped silently: an engine declares
//! its limits in [`Capabilities`](cairn_zone::Capabilities), and only `durable` changes which tests run. An engine that can be
//! made small enough to fill also runs [`full_then_resumes`].
//!
//! Each test is public, so that a wrapper or a fault-injection test can run it alone.

mod basics;
mod durability;
mod incarnations;
mod interleaved;

use std::sync::Arc;

use bytes::Bytes;
use cairn_types::{BlobId, ChunkId, Incarnation, Locator, SessionId};
use cairn_zone::memory::MemoryZone;
use cairn_zone::{Found, Zone, ZoneError};
use futures::future::BoxFuture;
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

pub use basics::*;
pub use durability::*;
pub use incarnations::*;
pub use interleaved::*;

/// A zone under test.
pub trait Subject: Send + Sync {
    /// The open zone.
    fn zone(&self) -> Arc<dyn Zone>;
    /// Closes the zone cleanly and reopens it. Called only for `durable` engines.
    fn reopen(&mut self) -> BoxFuture<'_, ()>;
    /// Starts a new, empty incarnation, like a zone that has lost its data (L7).
    fn begin_new_incarnation(&mut self) -> BoxFuture<'_, ()>;
}

/// A subject that cannot be reopened: the memory engine, alone or behind a wrapper.
pub struct Volatile {
    /// The zone under test.
    pub zone: Arc<dyn Zone>,
    /// The underlying engine.
    pub engine: MemoryZone,
}

impl Volatile {
    /// The engine without a wrapper.
    #[must_use]
    pub fn bare(engine: MemoryZone) -> Self {
        Self { zone: Arc::new(engine.clone()), engine }
    }
}

impl Subject for Volatile {
    fn zone(&self) -> Arc<dyn Zone> {
        self.zone.clone()
    }

    fn reopen(&mut self) -> BoxFuture<'_, ()> {
        panic!("a durable engine needs a Subject that can reopen it")
    }

    fn begin_new_incarnation(&mut self) -> BoxFuture<'_, ()> {
        let next = self.engine.incarnation().unwrap_or_default().0 + 1;
        self.engine.lose_data(Incarnation(next));
        Box::pin(async {})
    }
}

/// Creates an empty zone on a separate disk, directory or collection.
pub type Make = dyn Fn() -> BoxFuture<'static, Box<dyn Subject>> + Send + Sync;

/// Runs the whole suite, each test on a fresh zone. Panics at the first failure.
pub async fn run_all(make: &Make) {
    basics::writes_and_reads_whole_chunks(&*make().await).await;
    basics::takes_empty_chunks_and_odd_pieces(&*make().await).await;
    basics::refuses_an_oversized_chunk(&*make().await).await;
    basics::reads_ranges_and_refuses_those_past_the_end(&*make().await).await;
    basics::refuses_another_chunks_locator(&*make().await).await;
    basics::deletes_idempotently(&*make().await).await;
    basics::keeps_each_write_of_one_id(&*make().await).await;
    basics::lists_each_chunk_once_in_pages_of_any_size(&*make().await).await;
    basics::counts_live_chunks(&*make().await).await;
    basics::survives_foreign_locators_and_cursors(&*make().await).await;
    interleaved::lists_stable_chunks_during_concurrent_changes(&*make().await).await;
    interleaved::takes_many_writers_at_once(&*make().await).await;
    interleaved::survives_cancelled_writes(&*make().await).await;
    interleaved::never_returns_a_partly_deleted_chunk(&*make().await).await;
    interleaved::deletes_the_same_chunk_concurrently(&*make().await).await;
    incarnations::keeps_the_session_of_each_writer(&mut *make().await).await;
    incarnations::ignores_locators_of_earlier_incarnations(&mut *make().await).await;
    for seed in 0..8 {
        durability::agrees_with_a_model(&mut *make().await, seed).await;
    }
    if make().await.zone().capabilities().durable {
        durability::keeps_everything_over_a_restart(&mut *make().await).await;
        durability::resumes_a_scan_after_a_restart(&mut *make().await).await;
    }
}

/// The session that [`put`] writes under. As in a repair, it differs from the session in the chunk IDs.
pub const WRITER: SessionId = SessionId(9);

/// A distinct chunk ID for each number, spread over several blobs and ordinals.
#[must_use]
pub fn chunk_id(number: u64) -> ChunkId {
    ChunkId { blob: BlobId { session: SessionId(7), counter: number / 3 }, ordinal: (number % 3) as u32 }
}

/// Deterministic pseudo-random bytes.
#[must_use]
pub fn payload(seed: u64, length: usize) -> Bytes {
    let mut bytes = vec![0; length];
    ChaCha8Rng::seed_from_u64(seed).fill_bytes(&mut bytes);
    Bytes::from(bytes)
}

/// Writes one chunk in one piece, or panics.
pub async fn put(zone: &dyn Zone, id: ChunkId, bytes: &Bytes) -> Locator {
    let placed = zone.write(WRITER, id, vec![bytes.clone()]).await.unwrap_or_else(|error| panic!("writing {id:?}: {error}"));
    assert_eq!(Some(placed.incarnation), zone.incarnation(), "a write belongs to the current incarnation");
    placed.locator
}

/// Asserts that a chunk reads back as `bytes`.
pub async fn expect(zone: &dyn Zone, locator: &Locator, id: ChunkId, bytes: &Bytes) {
    let read = zone.read(locator, id, 0, bytes.len()).await.unwrap_or_else(|error| panic!("reading {id:?}: {error}"));
    assert!(read == *bytes, "{id:?} came back changed");
}

/// Deletes one chunk.
pub async fn delete(zone: &dyn Zone, locator: &Locator, id: ChunkId) -> Result<(), ZoneError> {
    let mut results = zone.delete(&[(locator.clone(), id)]).await;
    assert_eq!(results.len(), 1, "one result per chunk");
    results.remove(0)
}

/// Lists the whole zone in pages of this size.
pub async fn scan(zone: &dyn Zone, count_max: usize) -> Vec<Found> {
    scan_since(zone, SessionId(0), count_max).await
}

/// Lists the chunks written under session `since` or later.
pub async fn scan_since(zone: &dyn Zone, since: SessionId, count_max: usize) -> Vec<Found> {
    let mut all = Vec::new();
    let mut from = None;
    loop {
        let page = zone.enumerate(since, from, count_max).await.unwrap_or_else(|error| panic!("listing: {error}"));
        assert!(page.found.len() <= count_max, "a page of {} exceeds the limit of {count_max}", page.found.len());
        all.extend(page.found);
        match page.next {
            Some(next) => from = Some(next),
            None => return all,
        }
    }
}

/// Fills a small zone. It must report `Full`, list nothing of the refused write, still serve reads and deletions, and accept
/// writes again once there is space.
pub async fn full_then_resumes(zone: &dyn Zone, chunk_bytes: usize, count_max: u64) {
    full_then_resumes_throttled(zone, chunk_bytes, count_max, async || {}).await;
}

/// Like [`full_then_resumes`], but awaits `throttle` before each write that fills the zone.
pub async fn full_then_resumes_throttled(zone: &dyn Zone, chunk_bytes: usize, count_max: u64, mut throttle: impl AsyncFnMut()) {
    let mut kept = Vec::new();
    let refused = loop {
        let number = kept.len() as u64;
        assert!(number < count_max, "the zone is not full after {count_max} chunks of {chunk_bytes} bytes");
        let bytes = payload(number, chunk_bytes);
        throttle().await;
        match zone.write(WRITER, chunk_id(number), vec![bytes.clone()]).await {
            Ok(placed) => kept.push((chunk_id(number), placed.locator, bytes)),
            Err(ZoneError::Full(_)) => break chunk_id(number),
            Err(other) => panic!("a full zone says Full, not: {other}"),
        }
    };
    assert!(kept.len() >= 2, "the zone is too small for this test: {} chunks", kept.len());
    for (id, locator, bytes) in &kept {
        expect(zone, locator, *id, bytes).await;
    }
    let listed = scan(zone, 100).await;
    assert_eq!(listed.len(), kept.len(), "exactly the acknowledged chunks are listed");
    assert!(listed.iter().all(|found| found.id != refused), "nothing is kept of a refused write");
    for (id, locator, _) in kept.drain(..=kept.len() / 2) {
        delete(zone, &locator, id).await.unwrap_or_else(|error| panic!("deleting from a full zone: {error}"));
    }
    // Space may be reclaimed some time after the deletion.
    let bytes = payload(u64::MAX, chunk_bytes);
    let mut locator = None;
    for _ in 0..200 {
        match zone.write(WRITER, refused, vec![bytes.clone()]).await {
            Ok(placed) => {
                locator = Some(placed.locator);
                break;
            }
            Err(ZoneError::Full(_)) => tokio::time::sleep(std::time::Duration::from_millis(50)).await,
            Err(other) => panic!("writing after space came back: {other}"),
        }
    }
    let locator = locator.expect("writing resumes by itself when space comes back");
    expect(zone, &locator, refused, &bytes).await;
    for (id, locator, bytes) in &kept {
        expect(zone, locator, *id, bytes).await;
    }
}
