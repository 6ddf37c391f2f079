//! Records the clients' operations and checks that the history is linearizable (invariant 3).
//!
//! The checker models a key as S3 specifies it and knows nothing about the store: a register in an unversioned bucket, and a
//! stack of versions and delete markers in a versioned one. Every write has a number, which is in the object's metadata and
//! determines its bytes, so each read identifies the write that it observed.
//!
//! The checker looks for an order of one process run's operations that explains every response. An operation with an unknown
//! outcome may take effect at any time from its call to the end of that run, or never, but not in a later run. It is therefore
//! enough to carry each key's possible states from one run to the next.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fmt::Write as _;
use std::ops::Range;

use bytes::Bytes;
use cairn_types::{ETag, VersionId};

/// Identifies an operation and the data that it writes.
pub type Number = u32;

/// An object's bytes, as ranges of the data of numbered writes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Content(pub Vec<Run>);

/// A range of one write's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Run {
    pub number: Number,
    pub offset: usize,
    pub length: usize,
}

impl Content {
    pub fn new(number: Number, length: usize) -> Self {
        Self(vec![Run { number, offset: 0, length }])
    }

    pub fn length(&self) -> usize {
        self.0.iter().map(|run| run.length).sum()
    }

    pub fn bytes(&self) -> Bytes {
        let mut all = Vec::with_capacity(self.length() + 16);
        for run in &self.0 {
            let end = all.len() + run.length;
            let mut skipped = run.offset % 8;
            for word in run.offset as u64 / 8.. {
                if all.len() >= end {
                    break;
                }
                // Every write and offset gets a different word.
                let mut value = (u64::from(run.number) << 32 | word).wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
                value = (value ^ (value >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
                value ^= value >> 29;
                all.extend_from_slice(&value.to_le_bytes()[skipped..]);
                skipped = 0;
            }
            all.truncate(end);
        }
        all.into()
    }

    pub fn slice(&self, range: Range<usize>) -> Self {
        let mut start = 0;
        let mut runs = Vec::new();
        for run in &self.0 {
            let from = range.start.clamp(start, start + run.length);
            let to = range.end.clamp(start, start + run.length);
            if from < to {
                runs.push(Run { number: run.number, offset: run.offset + from - start, length: to - from });
            }
            start += run.length;
        }
        Self(runs)
    }
}

/// A key in one of the two buckets.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectName {
    pub is_versioned: bool,
    pub key: &'static str,
}

/// The version that a write creates if it takes effect.
#[derive(Debug, Clone)]
pub struct WrittenVersion {
    /// `None` for a delete marker.
    pub object: Option<(Content, ETag)>,
    /// Known once a response has revealed it.
    pub version_id: Option<VersionId>,
}

/// A version as a listing shows it: `None` for a delete marker.
pub type Shown = Option<(ETag, u64)>;

/// The effect or observation of an operation, at one instant between its call and its response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// Creates the current version if the condition holds.
    Put(Condition),
    /// Deletes the object or adds a delete marker, depending on versioning.
    Delete,
    /// Permanently deletes the version that this write created.
    Remove(Number),
    /// Observed this current version, or none.
    SawCurrent(Option<Number>),
    /// Observed whether this write's version exists.
    SawVersion(Number, bool),
    /// A listing showed this for the key.
    SawShown(Option<(ETag, u64)>),
    /// A version listing showed these, newest first.
    SawAll(Vec<Shown>),
    /// `If-None-Match` failed, so an object existed.
    SawSome,
    /// `If-Match` failed, so an object with a different ETag existed.
    SawOther(ETag),
}

/// As in `If-Match` and `If-None-Match`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    None,
    Absent,
    Matches(ETag),
}

#[derive(Debug, Clone)]
struct Operation {
    number: Number,
    begin: u64,
    /// `None` if the outcome is unknown.
    end: Option<u64>,
    event: Event,
}

/// What the clients know about a multipart upload.
#[derive(Debug, Clone)]
pub struct UploadNote {
    pub object_name: ObjectName,
    pub name: cairn_store::api::UploadName,
    /// The write number of the completed object.
    pub number: Number,
    /// The possible contents of each part number, newest last.
    pub parts: BTreeMap<u32, Vec<PartNote>>,
    pub state: UploadState,
    /// Whether a client is using the upload.
    pub is_taken: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartNote {
    pub number: Number,
    pub length: usize,
    pub is_acknowledged: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UploadState {
    Open,
    /// A completion or an abort has an unknown outcome.
    Unknown,
    /// An abort was acknowledged.
    Aborted,
}

/// All operations and their responses.
#[derive(Clone, Default)]
pub struct History {
    pub made: BTreeMap<Number, WrittenVersion>,
    pub uploads: Vec<UploadNote>,
    /// Violations, recorded as soon as they are found.
    pub violations: Vec<String>,
    /// Acknowledged operations by kind.
    pub counts: BTreeMap<&'static str, u64>,
    operations: BTreeMap<ObjectName, Vec<Operation>>,
    /// Each key's possible states between two process runs.
    states: BTreeMap<ObjectName, BTreeSet<Vec<Number>>>,
    number_next: Number,
    tick: u64,
    digest: u64,
}

/// The most operations on one key in one run that the checker can handle.
pub const OPERATIONS_MAX: usize = 120;

impl History {
    pub fn number(&mut self) -> Number {
        self.number_next += 1;
        self.number_next
    }

    pub fn tick(&mut self) -> u64 {
        self.tick += 1;
        self.tick
    }

    /// A hash of everything that happened.
    pub fn digest(&self) -> u64 {
        self.digest
    }

    pub fn trace(&mut self, message: &str) {
        for byte in message.bytes() {
            self.digest = (self.digest ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        }
        tracing::info!("{message}");
    }

    pub fn count(&mut self, what: &'static str) {
        self.count_more(what, 1);
    }

    pub fn count_more(&mut self, what: &'static str, count: u64) {
        *self.counts.entry(what).or_default() += count;
    }

    pub fn violation(&mut self, message: String) {
        self.trace(&message);
        self.violations.push(message);
    }

    /// Whether the checker can take another operation on this key in this run.
    pub fn has_capacity(&self, object_name: &ObjectName) -> bool {
        self.operations.get(object_name).is_none_or(|operations| operations.len() < OPERATIONS_MAX)
    }

    fn push(&mut self, object_name: &ObjectName, operation: Operation) {
        self.trace(&format!("{object_name:?} {operation:?}"));
        let operations = self.operations.entry(object_name.clone()).or_default();
        if operations.len() < 128 {
            operations.push(operation);
        } else {
            self.violations.push("the workload is larger than can be judged".to_owned());
        }
    }

    /// Records the call of a mutation. Its outcome is unknown until [`History::end`].
    pub fn begin(&mut self, object_name: &ObjectName, number: Number, event: Event) {
        let begin = self.tick();
        self.push(object_name, Operation { number, begin, end: None, event });
    }

    /// Records the response with its actual effect or observation; `None` if it had neither.
    pub fn end(&mut self, object_name: &ObjectName, number: Number, event: Option<Event>) {
        let end = self.tick();
        self.trace(&format!("{object_name:?} {number} {end} {event:?}"));
        let operations = self.operations.entry(object_name.clone()).or_default();
        let Some(index) = operations.iter().position(|operation| operation.number == number && operation.end.is_none()) else {
            return;
        };
        match event {
            Some(event) => {
                operations[index].end = Some(end);
                operations[index].event = event;
            }
            None => {
                operations.remove(index);
            }
        }
    }

    /// Records an observation.
    pub fn saw(&mut self, object_name: &ObjectName, begin: u64, event: Event) {
        let number = self.number();
        let end = Some(self.tick());
        self.push(object_name, Operation { number, begin, end, event });
    }

    /// The acknowledged versions and delete markers of a key, with their ids.
    pub fn versions_of(&self, object_name: &ObjectName) -> Vec<(Number, VersionId)> {
        let operations = self.operations.get(object_name).into_iter().flatten().filter(|operation| operation.end.is_some());
        let made = operations.filter(|operation| matches!(operation.event, Event::Put(_) | Event::Delete));
        let mut numbers: BTreeSet<Number> = made.map(|operation| operation.number).collect();
        for state in self.states.get(object_name).into_iter().flatten() {
            numbers.extend(state);
        }
        numbers.into_iter().filter_map(|number| Some((number, self.made.get(&number)?.version_id?))).collect()
    }

    /// Ends the process run, after which none of its operations can take effect, and checks its history.
    pub fn end_run(&mut self) {
        for (object_name, operations) in std::mem::take(&mut self.operations) {
            let before = self.states.remove(&object_name).unwrap_or_else(|| BTreeSet::from([Vec::new()]));
            let checker = Checker { made: &self.made, is_versioned: object_name.is_versioned, operations: &operations };
            let after = checker.ends(&before);
            if after.is_empty() {
                let mut message =
                    format!("no order of these operations explains what was seen of {object_name:?}, which began as {before:?}:");
                for operation in &operations {
                    let Operation { number, begin, end, event } = operation;
                    let _ = write!(message, "\n  {number}: {event:?} {begin}..{end:?} made {:?}", self.made.get(number));
                }
                self.violation(message);
            }
            self.states.insert(object_name, after);
        }
        for upload in &mut self.uploads {
            upload.is_taken = false;
        }
    }
}

/// Finds the states that a key can have after a set of concurrent operations.
struct Checker<'a> {
    made: &'a BTreeMap<Number, WrittenVersion>,
    is_versioned: bool,
    operations: &'a [Operation],
}

impl Checker<'_> {
    fn ends(&self, before: &BTreeSet<Vec<Number>>) -> BTreeSet<Vec<Number>> {
        let certain = self.mask(|operation| operation.end.is_some());
        let mut seen: HashSet<(u128, Vec<Number>)> = HashSet::new();
        let mut ends = BTreeSet::new();
        let mut waiting: Vec<(u128, Vec<Number>)> = before.iter().map(|state| (0, state.clone())).collect();
        while let Some((done, state)) = waiting.pop() {
            if !seen.insert((done, state.clone())) {
                continue;
            }
            if done & certain == certain {
                ends.insert(state.clone());
            }
            // An operation cannot precede one that had already returned when it was called.
            let open = self.operations.iter().enumerate().filter(|(index, _)| done & (1 << index) == 0);
            let first_end = open.clone().filter_map(|(_, operation)| operation.end).min().unwrap_or(u64::MAX);
            for (index, operation) in open {
                if operation.begin < first_end
                    && let Some(after) = self.apply(&state, operation)
                {
                    waiting.push((done | 1 << index, after));
                }
            }
        }
        ends
    }

    fn mask(&self, which: impl Fn(&Operation) -> bool) -> u128 {
        let chosen = self.operations.iter().enumerate().filter(|(_, operation)| which(operation));
        chosen.fold(0, |mask, (index, _)| mask | 1 << index)
    }

    fn shown(&self, number: Number) -> Shown {
        let (content, etag) = self.made.get(&number)?.object.as_ref()?;
        Some((*etag, content.length() as u64))
    }

    /// Returns the state after the operation, or `None` if the operation is impossible in `state`.
    fn apply(&self, state: &[Number], operation: &Operation) -> Option<Vec<Number>> {
        let current = state.first().copied().filter(|number| self.shown(*number).is_some());
        let tag = current.and_then(|number| self.shown(number)).map(|(etag, _)| etag);
        let holds = match &operation.event {
            Event::Put(Condition::Absent) => current.is_none(),
            Event::Put(Condition::Matches(etag)) => tag == Some(*etag),
            Event::Put(Condition::None) | Event::Delete | Event::Remove(_) => true,
            Event::SawCurrent(number) => current == *number,
            Event::SawVersion(number, there) => state.contains(number) == *there,
            Event::SawShown(shown) => current.and_then(|number| self.shown(number)) == *shown,
            Event::SawAll(all) => state.iter().map(|number| self.shown(*number)).eq(all.iter().copied()),
            Event::SawSome => current.is_some(),
            Event::SawOther(etag) => tag.is_some_and(|tag| tag != *etag),
        };
        if !holds {
            return None;
        }
        Some(match &operation.event {
            Event::Put(_) | Event::Delete if self.is_versioned => [&[operation.number], state].concat(),
            Event::Put(_) => vec![operation.number],
            Event::Delete => Vec::new(),
            Event::Remove(gone) => state.iter().copied().filter(|number| number != gone).collect(),
            _ => state.to_vec(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OBJECT: ObjectName = ObjectName { is_versioned: false, key: "a" };

    fn history(events: &[(Number, u64, Option<u64>, Event)]) -> History {
        let mut history = History::default();
        for (number, begin, end, event) in events {
            let etag = ETag::of_bytes([u8::try_from(*number).unwrap(); 16]);
            let object = Some((Content::new(*number, 1), etag));
            history.made.insert(*number, WrittenVersion { object, version_id: None });
            let operation = Operation { number: *number, begin: *begin, end: *end, event: event.clone() };
            history.operations.entry(OBJECT).or_default().push(operation);
        }
        history.end_run();
        history
    }

    #[test]
    fn the_checker_rejects_impossible_histories() {
        let put = || Event::Put(Condition::None);
        let saw = |number: Number| Event::SawCurrent(Some(number));
        let good = |events: &[_]| history(events).violations.is_empty();
        assert!(good(&[(1, 1, Some(2), put()), (2, 3, Some(4), saw(1))]));
        assert!(!good(&[(1, 1, Some(2), put()), (2, 3, Some(4), Event::SawCurrent(None))]), "an acknowledged write is lost");
        assert!(good(&[(1, 1, None, put()), (2, 3, Some(4), Event::SawCurrent(None)), (3, 5, Some(6), saw(1))]));
        assert!(!good(&[(1, 1, Some(2), put()), (2, 3, Some(4), put()), (3, 5, Some(6), saw(1))]), "a stale read");
        assert!(good(&[(1, 1, Some(4), put()), (2, 2, Some(3), put()), (3, 5, Some(6), saw(1)), (4, 7, Some(8), saw(1))]));
        assert!(!good(&[(1, 1, Some(4), put()), (2, 2, Some(3), put()), (3, 5, Some(6), saw(1)), (4, 7, Some(8), saw(2))]));
        let absent = || Event::Put(Condition::Absent);
        assert!(!good(&[(1, 1, Some(3), absent()), (2, 2, Some(4), absent())]), "two won");
        assert!(good(&[(1, 1, Some(3), absent()), (2, 2, Some(4), Event::SawSome)]));
    }

    #[test]
    fn an_unknown_outcome_is_decided_at_the_end_of_its_run() {
        let mut history = history(&[(1, 1, None, Event::Put(Condition::None))]);
        let saw = |number, begin, event| Operation { number, begin, end: Some(begin + 1), event };
        let operations = vec![saw(2, 5, Event::SawCurrent(None)), saw(3, 7, Event::SawCurrent(Some(1)))];
        history.operations.insert(OBJECT, operations);
        history.end_run();
        assert!(!history.violations.is_empty(), "a write took effect in a later run");
    }

    #[test]
    fn bytes_tell_their_writes_apart() {
        let run = |number, offset, length| Run { number, offset, length };
        let content = Content(vec![run(1, 0, 20), run(2, 3, 13)]);
        assert_eq!(content.length(), 33);
        assert_eq!(content.bytes()[..20], Content::new(1, 20).bytes());
        assert_eq!(content.bytes()[20..], Content::new(2, 16).bytes()[3..]);
        assert_eq!(content.slice(7..31).bytes(), content.bytes().slice(7..31));
        assert_ne!(Content::new(1, 16).bytes(), Content::new(2, 16).bytes());
    }
}
