//! The lines that wait for each bucket, within the limits on memory and on denied requests. No I/O.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_store::api::Bucket;
use cairn_store::log_gaps::{Cause, Gap, Gaps};
use cairn_types::{BucketId, WallTime};
use tokio::time::Instant;

use super::line::{Denied, Lines};
use super::{LineCounts, logging_of};

/// A log object is written when it has this size.
const OBJECT_BYTES: usize = 4 << 20;
/// The size at which a batch starts a new block.
const BLOCK_BYTES: usize = 60 << 10;
const DAY_MS: u64 = 86_400_000;
/// For how long a bucket can save up its allowance for denied requests.
const BURST: Duration = Duration::from_mins(15);

impl Denied {
    fn bytes_per_hour(self) -> u32 {
        match self {
            Self::Strangers => 1 << 20,
            Self::Keys => 16 << 20,
        }
    }
}

/// The text of a log object, in blocks. One growing buffer would be copied again and again, into new pages each time.
pub(super) struct Text {
    full: Vec<Bytes>,
    last: Vec<u8>,
    length: usize,
}

impl Text {
    fn push(&mut self, lines: &[u8]) {
        if self.last.len() + lines.len() > BLOCK_BYTES {
            self.full.push(std::mem::replace(&mut self.last, Vec::with_capacity(BLOCK_BYTES)).into());
        }
        self.last.extend_from_slice(lines);
        self.length += lines.len();
    }

    pub fn len(&self) -> usize {
        self.length
    }

    pub fn blocks(&self) -> impl Iterator<Item = Bytes> {
        self.full.iter().cloned().chain([Bytes::copy_from_slice(&self.last)])
    }
}

/// Lines for one log object.
pub(super) struct Batch {
    /// The bucket that they describe, with the configuration that the requests had.
    pub source: Arc<Bucket>,
    /// The start of the day of the requests.
    pub day: WallTime,
    /// When the earliest request began.
    pub first: WallTime,
    pub opened: Instant,
    pub text: Text,
    pub lines: u64,
}

impl Batch {
    /// The gap that its loss leaves.
    pub fn gap(&self, cause: Cause, now: WallTime) -> Gap {
        Gap {
            tenant: self.source.tenant.0,
            bucket: self.source.id,
            cause,
            lines: self.lines,
            from_ms: self.first.0,
            to_ms: now.0,
        }
    }
}

/// A batch that gets no more lines.
pub(super) struct Sealed {
    pub batch: Batch,
    /// Every attempt uses this key, so that the object is written once.
    pub key: String,
}

#[derive(Default)]
struct Queue {
    open: Vec<Batch>,
    sealed: VecDeque<Arc<Sealed>>,
    bytes: usize,
    /// When the first sealed batch is tried again.
    retry: Option<Instant>,
    /// For each kind of [`Denied`], the time until which its allowance is spent.
    spent: [Option<Instant>; 2],
}

impl Queue {
    /// Charges lines to the allowance for denied requests. Returns `false`, and charges nothing, if they exceed it.
    fn spend(&mut self, denied: Denied, bytes: usize, now: Instant) -> bool {
        // The cost is the time in which the allowance grows by this many bytes.
        let cost = Duration::from_hours(1).saturating_mul(u32::try_from(bytes).unwrap_or(u32::MAX)) / denied.bytes_per_hour();
        let spent_until = &mut self.spent[denied as usize];
        let new_until = spent_until.unwrap_or(now).max(now) + cost;
        if new_until > now + BURST {
            return false;
        }
        *spent_until = Some(new_until);
        true
    }
}

/// The queue of each source bucket.
pub(super) struct Queues {
    by_bucket: BTreeMap<BucketId, Queue>,
    /// The gaps that are not yet saved in the catalog.
    pub unsaved: Gaps,
    /// The losses that no log object mentions yet.
    unmarked: Gaps,
    bytes: usize,
    /// The limit on the lines of all buckets.
    bytes_max: usize,
}

impl Queues {
    pub fn new(bytes_max: usize) -> Self {
        Self { by_bucket: BTreeMap::new(), unsaved: Gaps::default(), unmarked: Gaps::default(), bytes: 0, bytes_max }
    }

    pub fn add(&mut self, source: &Arc<Bucket>, time: WallTime, lines: &Lines, counts: &LineCounts) {
        let queue = self.by_bucket.entry(source.id).or_default();
        let day = WallTime(time.0 - time.0 % DAY_MS);
        if let Some(denied) = lines.denied
            && !queue.spend(denied, lines.text.len(), Instant::now())
        {
            counts.capped.add(lines.count);
            return;
        }
        let takes = |batch: &&mut Batch| {
            let has_same_target = Arc::ptr_eq(&batch.source, source) || logging_of(&batch.source) == logging_of(source);
            batch.text.len() < OBJECT_BYTES && batch.day == day && has_same_target
        };
        if let Some(batch) = queue.open.iter_mut().rev().find(takes) {
            batch.text.push(&lines.text);
            batch.lines += lines.count;
            batch.first = batch.first.min(time);
        } else {
            let text = Text { full: Vec::new(), last: lines.text.clone(), length: lines.text.len() };
            queue.open.push(Batch {
                source: Arc::clone(source),
                day,
                first: time,
                opened: Instant::now(),
                text,
                lines: lines.count,
            });
        }
        queue.bytes += lines.text.len();
        self.bytes += lines.text.len();
        while self.bytes > self.bytes_max
            && let Some(lost) = self.drop_newest_of_longest(time)
        {
            counts.overflowed.add(lost);
        }
    }

    /// Drops the newest batch of the longest queue, and returns the number of its lines. The longest queue is chosen so that a
    /// bucket whose target fails does not make other buckets lose lines.
    fn drop_newest_of_longest(&mut self, now: WallTime) -> Option<u64> {
        let queue = self.by_bucket.values_mut().max_by_key(|queue| queue.bytes)?;
        let loss_of = |batch: &Batch| (batch.text.len(), batch.gap(Cause::ServiceUnavailable, now));
        let (bytes, gap) = match queue.open.pop() {
            Some(batch) => loss_of(&batch),
            None => loss_of(&queue.sealed.pop_back()?.batch),
        };
        queue.bytes -= bytes;
        self.bytes -= bytes;
        self.record_loss(gap);
        Some(gap.lines)
    }

    pub fn record_loss(&mut self, gap: Gap) {
        self.unsaved.add(gap);
        self.unmarked.add(gap);
    }

    /// The losses that the bucket's next log object mentions.
    pub fn unmarked(&self, bucket: BucketId) -> Vec<Gap> {
        self.unmarked.0.iter().filter(|gap| gap.bucket == bucket).copied().collect()
    }

    /// Records that a log object now mentions the losses in `written`. If a gap has grown during the write, its new lines stay
    /// unmarked.
    pub fn marked(&mut self, written: &[Gap]) {
        for gap in &mut self.unmarked.0 {
            if let Some(same) = written.iter().find(|other| other.bucket == gap.bucket && other.cause == gap.cause) {
                gap.lines = gap.lines.saturating_sub(same.lines);
            }
        }
        self.unmarked.0.retain(|gap| gap.lines > 0);
    }

    /// Removes every sealed batch.
    pub fn take_sealed(&mut self) -> Vec<Arc<Sealed>> {
        let mut all: Vec<_> = self.by_bucket.values().flat_map(|queue| &queue.sealed).cloned().collect();
        all.retain(|sealed| self.remove(sealed));
        all
    }

    /// Seals the batches that are full or at least this old. Returns the buckets that have one to write now.
    pub fn seal(&mut self, age: Duration, key_of: impl Fn(&Batch) -> String) -> Vec<BucketId> {
        let now = Instant::now();
        self.by_bucket.retain(|_, queue| queue.bytes > 0 || queue.spent.iter().flatten().any(|until| *until > now));
        // Many buckets can fill the memory before any has a full batch. All open batches are therefore sealed once they take
        // more than half of the limit.
        let open: usize = self.by_bucket.values().flat_map(|queue| &queue.open).map(|batch| batch.text.len()).sum();
        let age = if open > self.bytes_max / 2 { Duration::ZERO } else { age };
        let mut due = Vec::new();
        for (id, queue) in &mut self.by_bucket {
            let is_ready = |batch: &mut Batch| batch.text.len() >= OBJECT_BYTES || now - batch.opened >= age;
            for batch in queue.open.extract_if(.., is_ready) {
                queue.sealed.push_back(Arc::new(Sealed { key: key_of(&batch), batch }));
            }
            if !queue.sealed.is_empty() && queue.retry.is_none_or(|retry| retry <= now) {
                due.push(*id);
            }
        }
        due
    }

    /// A bucket's oldest sealed batch. It stays in the queue until [`Queues::remove`].
    pub fn first(&self, bucket: BucketId) -> Option<Arc<Sealed>> {
        self.by_bucket.get(&bucket)?.sealed.front().cloned()
    }

    /// Removes `sealed` if it is still its bucket's oldest sealed batch, and returns whether it was.
    pub fn remove(&mut self, sealed: &Arc<Sealed>) -> bool {
        let Some(queue) = self.by_bucket.get_mut(&sealed.batch.source.id) else { return false };
        let is_there = queue.sealed.front().is_some_and(|first| Arc::ptr_eq(first, sealed));
        if is_there {
            queue.sealed.pop_front();
            queue.bytes -= sealed.batch.text.len();
            self.bytes -= sealed.batch.text.len();
        }
        is_there
    }

    pub fn postpone(&mut self, bucket: BucketId, delay: Duration) {
        self.by_bucket.entry(bucket).or_default().retry = Some(Instant::now() + delay);
    }

    /// Ends the retry delay of every bucket.
    pub fn hurry(&mut self) {
        self.by_bucket.values_mut().for_each(|queue| queue.retry = None);
    }

    pub fn waiting_lines(&self) -> u64 {
        self.batches().map(|batch| batch.lines).sum()
    }

    /// The age of the oldest line that waits.
    pub fn oldest_age(&self) -> Duration {
        self.batches().map(|batch| batch.opened.elapsed()).max().unwrap_or_default()
    }

    fn batches(&self) -> impl Iterator<Item = &Batch> {
        self.by_bucket.values().flat_map(|queue| queue.sealed.iter().map(|sealed| &sealed.batch).chain(&queue.open))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fuzz::logged_bucket;

    fn lines(bytes: usize, denied: Option<Denied>) -> Lines {
        Lines { text: vec![b'x'; bytes], count: 1, denied }
    }

    /// H1.
    #[tokio::test(start_paused = true)]
    async fn strangers_get_a_mebibyte_an_hour_and_leave_the_keys_their_own_allowance() {
        let mut queues = Queues::new(128 << 20);
        let counts = LineCounts::default();
        let bucket = logged_bucket(1);
        for _ in 0..3600 {
            (0..5).for_each(|_| queues.add(&bucket, WallTime(0), &lines(1024, Some(Denied::Strangers)), &counts));
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        let written = queues.waiting_lines();
        assert!((1270..=1280).contains(&written), "{written}");
        queues.add(&bucket, WallTime(0), &lines(1 << 20, Some(Denied::Keys)), &counts);
        queues.add(&bucket, WallTime(0), &lines(8 << 20, None), &counts);
        assert_eq!((queues.waiting_lines(), counts.capped.get()), (written + 2, 18_000 - written));
    }

    #[tokio::test]
    async fn an_object_has_its_lines_in_order_across_blocks() {
        let mut queues = Queues::new(128 << 20);
        let counts = LineCounts::default();
        let bucket = logged_bucket(1);
        let sizes = [10, BLOCK_BYTES - 10, 1, 3 * BLOCK_BYTES, BLOCK_BYTES, 7];
        let texts: Vec<_> = (b'a'..).zip(sizes).map(|(letter, size)| vec![letter; size]).collect();
        for text in &texts {
            queues.add(&bucket, WallTime(0), &Lines { text: text.clone(), count: 1, denied: None }, &counts);
        }
        queues.seal(Duration::ZERO, |_| String::new());
        let sealed = queues.first(bucket.id).unwrap();
        assert_eq!(sealed.batch.text.len(), sizes.iter().sum::<usize>());
        assert!(sealed.batch.text.blocks().flatten().eq(texts.concat()));
    }

    #[tokio::test]
    async fn batches_are_sealed_early_before_they_fill_the_memory() {
        let mut queues = Queues::new(5 << 20);
        let due = [1, 2, 3].map(|bucket| {
            queues.add(&logged_bucket(bucket), WallTime(0), &lines(1 << 20, None), &LineCounts::default());
            queues.seal(Duration::MAX, |_| String::new()).len()
        });
        assert_eq!(due, [0, 0, 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn without_memory_only_the_longest_queue_loses_lines() {
        let mut queues = Queues::new(128 << 20);
        let counts = LineCounts::default();
        let stuck = logged_bucket(1);
        let other = logged_bucket(2);
        for _ in 0..40 {
            queues.add(&stuck, WallTime(0), &lines(OBJECT_BYTES, None), &counts);
            queues.add(&other, WallTime(0), &lines(10, None), &counts);
        }
        queues.add(&other, WallTime(DAY_MS), &lines(10, None), &counts);
        assert_eq!(queues.seal(Duration::ZERO, |_| String::new()), [stuck.id, other.id]);
        assert_eq!((counts.overflowed.get(), queues.first(other.id).unwrap().batch.lines), (9, 40));
        assert_eq!(queues.waiting_lines(), 31 + 41);
        assert!(matches!(queues.unsaved.0[..], [Gap { lines: 9, bucket, .. }] if bucket == stuck.id));
    }
}
