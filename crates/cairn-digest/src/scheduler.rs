//! Schedules concurrent bodies onto dedicated hashing threads.
//!
//! Each step of MD5 depends on the previous one, so hashing one body leaves most of a CPU core idle. Hashing several at once
//! keeps it busy (see [`super::lanes`]). A request queues its bytes as they arrive and continues. More bodies accumulate while a
//! thread is busy, so batches grow with the load. A single body loses nothing, because it is hashed in parallel with the rest of
//! its processing.

use std::collections::VecDeque;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker, ready};

use bytes::{Buf as _, Bytes, BytesMut};
use fearless_simd::Level;
use parking_lot::{Condvar, Mutex};

use super::lanes::{self, Block, LANES};

/// The smallest body that is worth hashing here.
pub const BODY_BYTES_MIN: u64 = 256 << 10;
/// The fewest bytes that are handed to a thread.
const HANDOVER_BYTES_MIN: usize = 32 << 10;
/// An idle thread is woken once this many bytes of a body are queued. It also takes the other queued bodies.
const WAKE_BYTES: usize = 256 << 10;
/// The limit on one body's queued bytes.
const WAITING_BYTES_MAX: usize = 512 << 10;
/// The limit on all queued bytes, per algorithm. Bytes not yet handed to a thread (less than [`HANDOVER_BYTES_MIN`] per body) do
/// not count, because no thread would drain them.
const ALL_WAITING_BYTES_MAX: usize = 64 << 20;
/// Shorter pieces are copied together, because each one pins the whole buffer that it arrived in.
const PIECE_BYTES_MIN: usize = 4 << 10;
/// How many blocks are hashed before newly queued bodies are admitted.
const BLOCKS_AT_ONCE: usize = 256;

/// The state of a digest. MD5 uses the first four words.
type Words = [u32; 8];

/// A hash algorithm.
trait Algorithm: Send + Sync + 'static {
    /// The initial state.
    const INITIAL_STATE: Words;
    /// Hashes blocks of one body.
    fn compress(state: &mut Words, blocks: &[Block]);
    /// Hashes `count` blocks of each of several bodies.
    fn compress_lanes(level: Level, states: &mut [[u32; LANES]; 8], blocks: [&[Block]; LANES], count: usize);
    /// Encodes the message length in bits for the padding.
    fn length(bits: u64) -> [u8; 8];
}

/// MD5.
struct Md5;

impl Algorithm for Md5 {
    const INITIAL_STATE: Words = [0x6745_2301, 0xefcd_ab89, 0x98ba_dcfe, 0x1032_5476, 0, 0, 0, 0];

    fn compress(state: &mut Words, blocks: &[Block]) {
        let [a, b, c, d, ..] = *state;
        let mut words = [a, b, c, d];
        md5::block_api::compress(&mut words, blocks);
        state[..4].copy_from_slice(&words);
    }

    fn compress_lanes(level: Level, states: &mut [[u32; LANES]; 8], blocks: [&[Block]; LANES], count: usize) {
        let [a, b, c, d, ..] = *states;
        let mut words = [a, b, c, d];
        lanes::md5(level, &mut words, blocks, count);
        states[..4].copy_from_slice(&words);
    }

    fn length(bits: u64) -> [u8; 8] {
        bits.to_le_bytes()
    }
}

/// SHA-256.
struct Sha256;

impl Algorithm for Sha256 {
    const INITIAL_STATE: Words =
        [0x6a09_e667, 0xbb67_ae85, 0x3c6e_f372, 0xa54f_f53a, 0x510e_527f, 0x9b05_688c, 0x1f83_d9ab, 0x5be0_cd19];

    fn compress(state: &mut Words, blocks: &[Block]) {
        sha2::block_api::compress256(state, blocks);
    }

    fn compress_lanes(level: Level, states: &mut [[u32; LANES]; 8], blocks: [&[Block]; LANES], count: usize) {
        lanes::sha256(level, states, blocks, count);
    }

    fn length(bits: u64) -> [u8; 8] {
        bits.to_be_bytes()
    }
}

/// A digest in progress.
struct Hash<A> {
    words: Words,
    /// The incomplete last block.
    rest: Block,
    rest_length: usize,
    bytes: u64,
    algorithm: PhantomData<A>,
}

impl<A: Algorithm> Hash<A> {
    fn new() -> Self {
        Self { words: A::INITIAL_STATE, rest: [0; 64], rest_length: 0, bytes: 0, algorithm: PhantomData }
    }

    /// Completes a pending partial block from the start of a piece.
    fn begin_piece(&mut self, piece: &mut Bytes) {
        self.bytes += piece.len() as u64;
        if self.rest_length == 0 {
            return;
        }
        let count = piece.len().min(64 - self.rest_length);
        self.rest[self.rest_length..self.rest_length + count].copy_from_slice(&piece.split_to(count));
        self.rest_length += count;
        if self.rest_length == 64 {
            A::compress(&mut self.words, &[self.rest]);
            self.rest_length = 0;
        }
    }

    /// Buffers the partial block at the end of a piece.
    fn end_piece(&mut self, piece: &[u8]) {
        self.rest[self.rest_length..self.rest_length + piece.len()].copy_from_slice(piece);
        self.rest_length += piece.len();
    }

    fn update(&mut self, mut piece: Bytes) {
        self.begin_piece(&mut piece);
        let (blocks, rest) = piece.as_chunks::<64>();
        A::compress(&mut self.words, blocks);
        self.end_piece(rest);
    }

    fn finish(mut self) -> Words {
        let length = A::length(self.bytes.wrapping_mul(8));
        // The padding is one set bit, zeros, and eight bytes of length. It needs a second block if the length does not fit.
        let mut end = [0; 128];
        end[..self.rest_length].copy_from_slice(&self.rest[..self.rest_length]);
        end[self.rest_length] = 0x80;
        let end_length = if self.rest_length < 56 { 64 } else { 128 };
        end[end_length - 8..end_length].copy_from_slice(&length);
        A::compress(&mut self.words, end[..end_length].as_chunks().0);
        self.words
    }
}

/// The threads that hash large bodies together, on CPUs where that is faster.
pub struct DigestThreads {
    md5: Pool<Md5>,
    /// `None` if the CPU has SHA instructions, which are faster.
    sha256: Option<Pool<Sha256>>,
    /// One reference per body that needs SHA-256, wherever it is computed.
    sha256_bodies: Arc<()>,
    /// SHA-256 is batched only above this many bodies. With fewer, each body has its own core, and the `sha2` library hashes a
    /// single body faster.
    sha256_unbatched_max: usize,
}

/// The MD5 and SHA-256 of a body, if they were computed here.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Finished {
    /// The MD5 digest.
    pub md5: Option<[u8; 16]>,
    /// The SHA-256 digest.
    pub sha256: Option<[u8; 32]>,
}

/// The digests of one body in progress.
pub struct BodyDigests {
    md5: Option<Digesting<Md5>>,
    sha256: Option<Digesting<Sha256>>,
    /// Short pieces that were copied together.
    gathered: BytesMut,
    /// Counts this body in [`DigestThreads::sha256_bodies`] until it is dropped.
    _wants_sha256: Option<Arc<()>>,
}

impl DigestThreads {
    /// Starts this many threads per algorithm, by default one per four cores. Returns `None` for zero threads or a CPU without
    /// SIMD.
    pub fn start(threads: Option<usize>) -> std::io::Result<Option<Self>> {
        let level = Level::new();
        let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let threads = threads.unwrap_or(cores.div_ceil(4));
        if threads == 0 || level.is_fallback() {
            return Ok(None);
        }
        let sha256 = if batches_sha256(level) { Some(Pool::new(level, threads)?) } else { None };
        let md5 = Pool::new(level, threads)?;
        Ok(Some(Self { md5, sha256, sha256_bodies: Arc::new(()), sha256_unbatched_max: cores.max(2) }))
    }

    /// Starts those of the requested digests that benefit from batching. They must be finished before `self` is dropped, which
    /// stops the threads.
    #[must_use]
    pub fn begin(&self, md5: bool, sha256: bool) -> BodyDigests {
        let wants_sha256 = sha256.then(|| self.sha256_bodies.clone());
        // `self` holds one more reference.
        let is_busy = Arc::strong_count(&self.sha256_bodies) > self.sha256_unbatched_max + 1;
        BodyDigests {
            md5: md5.then(|| self.md5.begin()),
            sha256: if sha256 && is_busy { self.sha256.as_ref().map(Pool::begin) } else { None },
            gathered: BytesMut::new(),
            _wants_sha256: wants_sha256,
        }
    }
}

/// Whether batched SHA-256 is faster on this CPU.
#[cfg(target_arch = "x86_64")]
fn batches_sha256(level: Level) -> bool {
    level.as_avx2().is_some() && !std::arch::is_x86_feature_detected!("sha")
}

/// Other architectures have SHA instructions.
#[cfg(not(target_arch = "x86_64"))]
fn batches_sha256(_level: Level) -> bool {
    false
}

impl BodyDigests {
    /// Whether SHA-256 is computed here.
    #[must_use]
    pub fn has_sha256(&self) -> bool {
        self.sha256.is_some()
    }

    /// Queues bytes for hashing.
    pub fn update(&mut self, bytes: &Bytes) {
        let is_short = bytes.len() < PIECE_BYTES_MIN;
        if is_short {
            self.gathered.extend_from_slice(bytes);
            if self.gathered.len() >= PIECE_BYTES_MIN {
                self.submit_gathered();
            }
        } else {
            self.submit_gathered();
            self.submit(bytes.clone());
        }
    }

    fn submit_gathered(&mut self) {
        let gathered = self.gathered.split().freeze();
        if !gathered.is_empty() {
            self.submit(gathered);
        }
    }

    fn submit(&mut self, bytes: Bytes) {
        if let Some(sha256) = &mut self.sha256 {
            sha256.update(bytes.clone());
        }
        if let Some(md5) = &mut self.md5 {
            md5.update(bytes);
        }
    }

    /// Applies backpressure: ready when more bytes may be queued.
    pub fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if let Some(md5) = &mut self.md5 {
            ready!(md5.poll_ready(context));
        }
        if let Some(sha256) = &mut self.sha256 {
            ready!(sha256.poll_ready(context));
        }
        Poll::Ready(())
    }

    /// Finishes the digests.
    pub fn poll_finish(&mut self, context: &mut Context<'_>) -> Poll<Finished> {
        self.submit_gathered();
        // Poll both before waiting for either, because each wakes its own threads.
        let md5 = self.md5.as_mut().map(|md5| md5.poll_finish(context));
        let sha256 = self.sha256.as_mut().map(|sha256| sha256.poll_finish(context));
        let md5 = if let Some(poll) = md5 { Some(ready!(poll)) } else { None };
        let sha256 = if let Some(poll) = sha256 { Some(ready!(poll)) } else { None };
        Poll::Ready(Finished {
            md5: md5.map(|words| std::array::from_fn(|at| words[at / 4].to_le_bytes()[at % 4])),
            sha256: sha256.map(|words| std::array::from_fn(|at| words[at / 4].to_be_bytes()[at % 4])),
        })
    }
}

struct Body<A> {
    /// `None` while the body is queued or held by a thread.
    hash: Option<Hash<A>>,
    pieces: VecDeque<Bytes>,
    /// Bytes received but not yet hashed.
    waiting_bytes: usize,
    waker: Option<Waker>,
}

type SharedBody<A> = Arc<Mutex<Body<A>>>;

/// A body that a thread is hashing.
struct Lane<A> {
    body: SharedBody<A>,
    hash: Hash<A>,
    pieces: VecDeque<Bytes>,
    piece: Bytes,
    taken_bytes: usize,
}

struct Queue<A> {
    level: Level,
    ready: Mutex<Ready<A>>,
    is_ready: Condvar,
    /// Unhashed bytes of all bodies that are queued or held by a thread.
    waiting_bytes: AtomicUsize,
}

struct Ready<A> {
    bodies: VecDeque<(SharedBody<A>, Hash<A>)>,
    /// The number of busy threads. They drain the queue before they sleep.
    working: usize,
    /// Whether a sleeping thread was notified and has not woken yet.
    is_notified: bool,
    is_closed: bool,
}

/// The hashing threads of one algorithm. They stop when this is dropped.
struct Pool<A: Algorithm>(Arc<Queue<A>>);

impl<A: Algorithm> Pool<A> {
    fn new(level: Level, threads: usize) -> std::io::Result<Self> {
        let ready = Mutex::new(Ready { bodies: VecDeque::new(), working: threads, is_notified: false, is_closed: false });
        let queue = Queue { level, ready, is_ready: Condvar::new(), waiting_bytes: AtomicUsize::new(0) };
        let pool = Self(Arc::new(queue));
        for _ in 0..threads {
            let queue = pool.0.clone();
            std::thread::Builder::new().name("digests".to_owned()).spawn(move || queue.run())?;
        }
        Ok(pool)
    }

    fn begin(&self) -> Digesting<A> {
        let inner = Body { hash: Some(Hash::new()), pieces: VecDeque::new(), waiting_bytes: 0, waker: None };
        Digesting { body: Arc::new(Mutex::new(inner)), queue: self.0.clone(), finished: None }
    }
}

impl<A: Algorithm> Drop for Pool<A> {
    fn drop(&mut self) {
        self.0.ready.lock().is_closed = true;
        self.0.is_ready.notify_all();
    }
}

/// One digest of one body in progress.
struct Digesting<A: Algorithm> {
    body: SharedBody<A>,
    queue: Arc<Queue<A>>,
    finished: Option<Words>,
}

impl<A: Algorithm> Digesting<A> {
    /// Queues bytes for hashing.
    fn update(&mut self, bytes: Bytes) {
        let mut inner = self.body.lock();
        let bytes_count = bytes.len();
        inner.waiting_bytes += bytes_count;
        inner.pieces.push_back(bytes);
        let waiting_bytes = inner.waiting_bytes;
        if inner.hash.is_none() {
            self.queue.waiting_bytes.fetch_add(bytes_count, Ordering::Relaxed);
            drop(inner);
        } else if waiting_bytes >= HANDOVER_BYTES_MIN
            && let Some(hash) = inner.hash.take()
        {
            self.queue.waiting_bytes.fetch_add(waiting_bytes, Ordering::Relaxed);
            drop(inner);
            self.queue.push(self.body.clone(), hash);
        }
        if waiting_bytes >= WAKE_BYTES {
            self.queue.wake_thread();
        }
    }

    /// Ready when more bytes may be queued.
    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let mut inner = self.body.lock();
        let is_crowded = self.queue.waiting_bytes.load(Ordering::Relaxed) > ALL_WAITING_BYTES_MAX;
        // The limit never falls below `HANDOVER_BYTES_MIN`. A body with fewer waiting bytes may not be with a thread, so nothing
        // would wake this task.
        let limit = if is_crowded { HANDOVER_BYTES_MIN } else { WAITING_BYTES_MAX };
        if inner.waiting_bytes < limit {
            return Poll::Ready(());
        }
        inner.waker = Some(context.waker().clone());
        drop(inner);
        self.queue.wake_thread();
        Poll::Pending
    }

    /// Finishes the digest and returns its words.
    fn poll_finish(&mut self, context: &mut Context<'_>) -> Poll<Words> {
        if let Some(words) = self.finished {
            return Poll::Ready(words);
        }
        let mut inner = self.body.lock();
        let Some(mut hash) = inner.hash.take() else {
            inner.waker = Some(context.waker().clone());
            drop(inner);
            self.queue.wake_thread();
            return Poll::Pending;
        };
        // The remaining bytes are too few to hand to a thread.
        inner.waiting_bytes = 0;
        for piece in std::mem::take(&mut inner.pieces) {
            hash.update(piece);
        }
        Poll::Ready(*self.finished.insert(hash.finish()))
    }
}

impl<A: Algorithm> Drop for Digesting<A> {
    fn drop(&mut self) {
        let mut inner = self.body.lock();
        // Only the pieces that no thread has taken are subtracted here. A thread subtracts the others itself.
        let dropped: usize = std::mem::take(&mut inner.pieces).iter().map(Bytes::len).sum();
        inner.waiting_bytes -= dropped;
        if inner.hash.is_none() {
            self.queue.waiting_bytes.fetch_sub(dropped, Ordering::Relaxed);
        }
    }
}

impl<A: Algorithm> Queue<A> {
    fn push(&self, body: SharedBody<A>, hash: Hash<A>) {
        let mut ready = self.ready.lock();
        ready.bodies.push_back((body, hash));
        if ready.bodies.len() >= LANES {
            drop(ready);
            self.wake_thread();
        }
    }

    /// Ensures that a thread will process the queue.
    fn wake_thread(&self) {
        let mut ready = self.ready.lock();
        if ready.working == 0 && !ready.is_notified {
            ready.is_notified = true;
            self.is_ready.notify_one();
        } else if ready.working > 0 && ready.bodies.len() >= LANES {
            // Another thread is woken only for a full batch. A busy thread picks up a smaller one soon enough.
            self.is_ready.notify_one();
        }
    }

    fn run(&self) {
        let _guard = AbortOnPanic;
        let mut lanes: Vec<Lane<A>> = Vec::with_capacity(LANES);
        while self.fill(&mut lanes) {
            self.step(&mut lanes);
        }
    }

    /// Fills the free lanes from the queue. Returns false if the thread must stop.
    fn fill(&self, lanes: &mut Vec<Lane<A>>) -> bool {
        let mut ready = self.ready.lock();
        if lanes.is_empty() {
            ready.working -= 1;
            while ready.bodies.is_empty() {
                if ready.is_closed {
                    return false;
                }
                self.is_ready.wait(&mut ready);
                ready.is_notified = false;
            }
            ready.working += 1;
        }
        while lanes.len() < LANES
            && let Some((body, hash)) = ready.bodies.pop_front()
        {
            lanes.push(Lane { body, hash, pieces: VecDeque::new(), piece: Bytes::new(), taken_bytes: 0 });
        }
        if ready.bodies.len() >= LANES {
            self.is_ready.notify_one();
        }
        true
    }

    /// Hashes the blocks that all lanes have available, up to [`BLOCKS_AT_ONCE`].
    fn step(&self, lanes: &mut Vec<Lane<A>>) {
        let mut index = 0;
        while let Some(lane) = lanes.get_mut(index) {
            if lane.advance_to_block() {
                index += 1;
            } else {
                let lane = lanes.swap_remove(index);
                self.release(lane);
            }
        }
        let Some(count) = lanes.iter().map(|lane| lane.piece.len() / 64).min() else { return };
        let count = count.min(BLOCKS_AT_ONCE);
        if let [lane] = &mut lanes[..] {
            A::compress(&mut lane.hash.words, &lane.piece.as_chunks().0[..count]);
        } else {
            self.compress_together(lanes, count);
        }
        for lane in lanes {
            lane.piece.advance(count * 64);
        }
    }

    /// Hashes `count` blocks of two or more bodies with SIMD.
    fn compress_together(&self, lanes: &mut [Lane<A>], count: usize) {
        // Unused lanes repeat the last body, and their results are discarded.
        let last = lanes.len() - 1;
        let filled: [&Lane<A>; LANES] = std::array::from_fn(|index| &lanes[index.min(last)]);
        let blocks: [&[Block]; LANES] = filled.map(|lane| lane.piece.as_chunks().0);
        // Indexed by word, then by lane.
        let mut states: [[u32; LANES]; 8] = std::array::from_fn(|word| filled.map(|lane| lane.hash.words[word]));
        A::compress_lanes(self.level, &mut states, blocks, count);
        for (index, lane) in lanes.iter_mut().enumerate() {
            lane.hash.words = states.map(|word| word[index]);
        }
    }

    /// Releases a body whose taken bytes are hashed. If more have arrived, it goes to the back of the queue.
    fn release(&self, lane: Lane<A>) {
        let Lane { body, hash, taken_bytes, .. } = lane;
        let mut inner = body.lock();
        inner.waiting_bytes -= taken_bytes;
        self.waiting_bytes.fetch_sub(taken_bytes, Ordering::Relaxed);
        let waker = inner.waker.take();
        if inner.waiting_bytes >= HANDOVER_BYTES_MIN {
            drop(inner);
            self.push(body, hash);
        } else {
            self.waiting_bytes.fetch_sub(inner.waiting_bytes, Ordering::Relaxed);
            inner.hash = Some(hash);
            drop(inner);
        }
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

/// Aborts the process if a thread panics, because its requests would otherwise wait forever.
struct AbortOnPanic;

impl Drop for AbortOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            std::process::abort();
        }
    }
}

impl<A: Algorithm> Lane<A> {
    /// Advances to the next whole block. Returns false if there is none.
    fn advance_to_block(&mut self) -> bool {
        while self.piece.len() < 64 {
            self.hash.end_piece(&std::mem::take(&mut self.piece));
            // A lane takes the body's pieces only once. Pieces that arrive later wait for the body's next turn.
            if self.taken_bytes == 0 {
                self.pieces = std::mem::take(&mut self.body.lock().pieces);
                self.taken_bytes = self.pieces.iter().map(Bytes::len).sum();
            }
            let Some(next) = self.pieces.pop_front() else { return false };
            self.piece = next;
            self.hash.begin_piece(&mut self.piece);
        }
        true
    }
}

#[cfg(test)]
mod tests;
