//! A linearizability checker for one key. It searches for an order of the requests, each between its start and its end, that
//! explains every response and the final state.
//!
//! It models S3's objects, versions and conditions, and knows nothing about Cairn.

use std::collections::BTreeSet;
use std::fmt::Write as _;

/// A logical timestamp, taken before a request is sent and after its response arrives.
pub type Moment = u64;
/// Determines an object's body, ETag and metadata. Values with the same ETag share the lower 32 bits.
pub type ValueId = u64;

/// The part of an id that all values with the same body and ETag share.
pub fn class(id: ValueId) -> u32 {
    id as u32
}

/// The content of a version.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Content {
    Value(ValueId),
    /// A delete marker.
    Marker,
}

/// A version. If the response that created it was lost, its id is unknown until a listing shows it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    /// The version id; `None` in an unversioned bucket.
    pub id: Option<String>,
    pub content: Content,
}

/// A key's versions, newest first. At most one without versioning.
pub type KeyVersions = Vec<Version>;

/// The condition of a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Condition {
    /// No condition.
    Always,
    /// `If-None-Match: *`.
    IfNone,
    /// `If-Match` with the ETag of this value.
    IfIs(ValueId),
}

/// A request and its response, if there was one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// A write that succeeded, or may have.
    Put(Condition, ValueId),
    /// A write that failed its condition with 412.
    PutRefused(Condition),
    /// A write with `If-Match` that got 404 because there was no object.
    PutMissed,
    /// A DELETE without a version.
    Delete,
    /// A DELETE of a version.
    DeleteVersion(String),
    /// A read that returned this value, or no object.
    Saw(Option<ValueId>),
    /// A listing that showed an object of this [`class`], or none.
    Listed(Option<u32>),
    /// A failed condition of a copy or read: a different value exists.
    SawOther(ValueId),
}

/// A request on one key.
#[derive(Debug, Clone)]
pub struct Operation {
    /// Taken before the request was sent.
    pub begun: Moment,
    /// Taken after the response. Without one, the request may have taken effect at any time after it was sent, or never.
    pub ended: Option<Moment>,
    pub action: Action,
    /// The version id in the response.
    pub version: Option<String>,
}

fn latest(state: &KeyVersions) -> Option<ValueId> {
    match state.first()?.content {
        Content::Value(id) => Some(id),
        Content::Marker => None,
    }
}

fn holds(condition: &Condition, state: &KeyVersions) -> bool {
    match condition {
        Condition::Always => true,
        Condition::IfNone => latest(state).is_none(),
        Condition::IfIs(id) => latest(state).is_some_and(|latest| class(latest) == class(*id)),
    }
}

/// Returns the state after an operation, or `None` if the operation is impossible in `state`.
fn after(state: &KeyVersions, operation: &Operation, is_versioned: bool) -> Option<KeyVersions> {
    let with = |content| {
        let version = Version { id: operation.version.clone(), content };
        let kept = if is_versioned { state.as_slice() } else { &[] };
        std::iter::once(version).chain(kept.iter().cloned()).collect()
    };
    match &operation.action {
        Action::Put(condition, id) => holds(condition, state).then(|| with(Content::Value(*id))),
        Action::PutRefused(condition) => (!holds(condition, state)).then(|| state.clone()),
        Action::PutMissed => latest(state).is_none().then(|| state.clone()),
        Action::Delete if is_versioned => Some(with(Content::Marker)),
        Action::Delete => Some(Vec::new()),
        Action::DeleteVersion(id) => Some(state.iter().filter(|version| version.id.as_ref() != Some(id)).cloned().collect()),
        Action::Saw(seen) => (latest(state) == *seen).then(|| state.clone()),
        Action::Listed(tag) => (latest(state).map(class) == *tag).then(|| state.clone()),
        Action::SawOther(id) => latest(state).is_some_and(|latest| class(latest) != class(*id)).then(|| state.clone()),
    }
}

/// Whether a computed state matches the observed one. An unknown version id matches any.
fn is_seen(state: &KeyVersions, seen: &KeyVersions) -> bool {
    let agree = |(computed, seen): (&Version, &Version)| {
        computed.content == seen.content && (computed.id.is_none() || computed.id == seen.id)
    };
    state.len() == seen.len() && state.iter().zip(seen).all(agree)
}

/// Finds an order of the operations that leads from `first` to `last`. If there is none, the error lists the history.
pub fn explain(first: &KeyVersions, operations: &[Operation], last: &KeyVersions, is_versioned: bool) -> Result<(), String> {
    let mut search = Search { operations, last, is_versioned, tried: BTreeSet::new() };
    let none = vec![0; operations.len().div_ceil(64)];
    if search.from(&none, first) {
        return Ok(());
    }
    let mut message = format!("no order of these requests leads from {first:?}\nto {last:?}\n");
    for operation in operations {
        let _ = writeln!(message, "  {operation:?}");
    }
    Err(message)
}

struct Search<'a> {
    operations: &'a [Operation],
    last: &'a KeyVersions,
    is_versioned: bool,
    tried: BTreeSet<(Vec<u64>, KeyVersions)>,
}

impl Search<'_> {
    fn from(&mut self, done: &[u64], state: &KeyVersions) -> bool {
        let is_done = |index: usize| done[index / 64] >> (index % 64) & 1 == 1;
        let open = || (0..self.operations.len()).filter(|index| !is_done(*index));
        // An operation cannot precede one that ended before it began.
        let horizon = open().filter_map(|index| self.operations[index].ended).min();
        if horizon.is_none() && is_seen(state, self.last) {
            return true;
        }
        let next: Vec<usize> =
            open().filter(|index| horizon.is_none_or(|horizon| self.operations[*index].begun < horizon)).collect();
        if !self.tried.insert((done.to_vec(), state.clone())) {
            return false;
        }
        for index in next {
            let Some(state) = after(state, &self.operations[index], self.is_versioned) else { continue };
            let mut done = done.to_vec();
            done[index / 64] |= 1 << (index % 64);
            if self.from(&done, &state) {
                return true;
            }
        }
        false
    }
}

/// Tests the checker on small histories that each contain one violation.
#[test]
fn the_checker_rejects_impossible_histories() {
    let put = |begun, ended, id| Operation { begun, ended, action: Action::Put(Condition::Always, id), version: None };
    let saw = |begun, ended, seen| Operation { begun, ended: Some(ended), action: Action::Saw(seen), version: None };
    let holds = |id: ValueId| vec![Version { id: None, content: Content::Value(id) }];
    let is_linearizable = |operations: &[Operation], last: &KeyVersions| explain(&Vec::new(), operations, last, false).is_ok();

    assert!(is_linearizable(&[put(1, Some(2), 7)], &holds(7)));
    assert!(!is_linearizable(&[put(1, Some(2), 7)], &Vec::new()), "an acknowledged write is lost");
    assert!(!is_linearizable(&[], &holds(7)), "an object that was never written");
    assert!(
        is_linearizable(&[put(1, None, 7)], &holds(7)) && is_linearizable(&[put(1, None, 7)], &Vec::new()),
        "an open outcome"
    );
    assert!(!is_linearizable(&[put(1, Some(2), 7), put(3, Some(4), 8)], &holds(7)), "an older write over a newer one");
    assert!(is_linearizable(&[put(1, Some(4), 7), put(2, Some(3), 8)], &holds(7)), "two at once, in either order");
    assert!(
        !is_linearizable(&[put(1, Some(2), 7), saw(3, 4, None)], &holds(7)),
        "a read that does not see an acknowledged write"
    );
    assert!(!is_linearizable(&[put(1, None, 7), saw(2, 3, Some(7))], &Vec::new()), "what was once seen is gone");
    let refused = Operation { begun: 1, ended: Some(2), action: Action::PutRefused(Condition::IfNone), version: None };
    assert!(!is_linearizable(&[refused], &Vec::new()), "a condition that held is refused");
    let won = |id| Operation { begun: 1, ended: Some(2), action: Action::Put(Condition::IfNone, id), version: None };
    assert!(!is_linearizable(&[won(7), won(8)], &holds(8)), "two winners");

    let versioned_put = |begun, id, name: &str| Operation { version: Some(name.to_owned()), ..put(begun, Some(begun + 1), id) };
    let version = |name: &str, id| Version { id: Some(name.to_owned()), content: Content::Value(id) };
    let history = [versioned_put(1, 7, "a"), versioned_put(3, 8, "b")];
    assert!(explain(&Vec::new(), &history, &vec![version("b", 8), version("a", 7)], true).is_ok());
    assert!(explain(&Vec::new(), &history, &vec![version("a", 7), version("b", 8)], true).is_err(), "versions out of order");
    assert!(explain(&Vec::new(), &history, &vec![version("b", 8)], true).is_err(), "a version is lost");
    assert!(explain(&Vec::new(), &history, &vec![version("b", 8), version("c", 7)], true).is_err(), "another id");
}
