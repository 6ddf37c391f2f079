//! Decides which differences a verification reports while clients keep writing (N11). No I/O.
//!
//! The *first look* is the listing of both sides, and a difference in it is only a suspicion. The verification then reads the
//! queue. In the *second look*, it reads the key's versions at the destination and the key's rows here again. A change from
//! before the first look is by then in the queue or at the destination. A later change makes the rows of the two looks differ.

use std::collections::HashMap;

use cairn_admin_api::DifferenceKind;
use cairn_catalog::QueuePage;
use cairn_types::records::Event;
use cairn_types::{BucketId, ObjectKey, VersionId};

use super::compare::Finding;
use super::history::{Row, Version};
use crate::delivery::worker::PAGE;

/// A change in the queue.
#[derive(Debug, Clone, Copy)]
pub struct Waiting {
    /// Whether it precedes the verification.
    pub is_earlier: bool,
    /// The version whose tags or lock it has changed. `None` for a change of the key's rows.
    pub attributes_of: Option<VersionId>,
}

/// The work that replication had after the first look.
#[derive(Default)]
pub struct Queued {
    /// The last sequence number when the verification started. Later changes are ignored.
    pub last: u64,
    pub changes: HashMap<ObjectKey, Vec<Waiting>>,
    /// Whether any key can have earlier work, because of a comparison or of changes that were not read.
    pub may_have_earlier: bool,
    /// Whether the queue is longer than was read.
    pub is_truncated: bool,
    /// Whether a change of its tags can bring a version under a rule.
    pub filters_by_tags: bool,
}

/// A key's rows before and after the queue and the destination were read.
#[derive(Clone, Copy)]
pub struct Looks<'a> {
    pub key: &'a ObjectKey,
    pub first: &'a [Row],
    pub second: &'a [Row],
}

impl Queued {
    pub fn new(page: &QueuePage, bucket: BucketId, last: u64, filters_by_tags: bool) -> Self {
        let mut changes: HashMap<ObjectKey, Vec<Waiting>> = HashMap::new();
        for change in &page.changes {
            let keeps_rows =
                matches!(change.record.event, Event::PutTags | Event::DeleteTags | Event::PutRetention | Event::PutLegalHold);
            let attributes_of = if keeps_rows { change.version_id(bucket) } else { None };
            changes
                .entry(change.record.key.clone())
                .or_default()
                .push(Waiting { is_earlier: change.sequence <= last, attributes_of });
        }
        let end_of_full_page = page.changes.get(PAGE as usize - 1);
        let is_comparing = page.queue.as_ref().is_some_and(|queue| queue.state.needs_comparison());
        let may_have_earlier = is_comparing || end_of_full_page.is_some_and(|change| change.sequence < last);
        Self { last, changes, may_have_earlier, is_truncated: end_of_full_page.is_some(), filters_by_tags }
    }

    /// Whether a change from before the verification waits. See [`Waiting::attributes_of`].
    fn has_earlier(&self, key: &ObjectKey, attributes_of: Option<VersionId>) -> bool {
        self.changes_of(key).iter().any(|change| change.is_earlier && change.attributes_of == attributes_of)
    }

    /// Like [`Self::has_earlier`], for a change since the start of the verification.
    fn has_later(&self, key: &ObjectKey, attributes_of: Option<VersionId>) -> bool {
        self.changes_of(key).iter().any(|change| !change.is_earlier && change.attributes_of == attributes_of)
    }

    fn changes_of(&self, key: &ObjectKey) -> &[Waiting] {
        self.changes.get(key).map_or_default(Vec::as_slice)
    }

    /// Whether a finding can be about a change from before the verification.
    pub fn concerns(&self, key: &ObjectKey, finding: &Finding<'_>) -> bool {
        finding.row.sequence <= self.last || (finding.kind == DifferenceKind::Current && self.has_earlier(key, None))
    }

    /// The kind under which a finding of the second look is reported. `None` if it is not reported.
    pub fn confirm(&self, looks: Looks<'_>, finding: &Finding<'_>) -> Option<DifferenceKind> {
        let row = finding.row;
        let kind = finding.kind;
        if !self.concerns(looks.key, finding) {
            return None;
        } else if kind == DifferenceKind::Current {
            return self.current(looks);
        }
        let position = looks.first.binary_search_by(|first| row.sequence.cmp(&first.sequence)).ok()?;
        let before = &looks.first[position];
        match (kind, row.version()?) {
            (DifferenceKind::Pending, version) if version.replica.is_none() => self.unsent(looks.key, before, row, version),
            (DifferenceKind::Pending, _) => self.outdated(looks.key, before, row),
            // A replica that was recorded after the first look can be newer than the listing.
            _ => (kind == DifferenceKind::Failed || before.replica() == row.replica()).then_some(kind),
        }
    }

    fn current(&self, Looks { key, first, second }: Looks<'_>) -> Option<DifferenceKind> {
        let is_same = |one: &Row, other: &Row| (one.sequence, one.replica()) == (other.sequence, other.replica());
        let has_changed = first.len() != second.len() || !first.iter().zip(second).all(|(one, other)| is_same(one, other));
        let is_sending = second.iter().any(|row| row.sequence > self.last && row.is_unsent());
        if self.has_earlier(key, None) {
            Some(DifferenceKind::Pending)
        } else if has_changed || is_sending || self.has_later(key, None) {
            // That change decides what is current.
            None
        } else {
            Some(if self.may_have_earlier || self.is_truncated { DifferenceKind::Pending } else { DifferenceKind::Current })
        }
    }

    /// Classifies a version that has no replica. The version is reported even if its key has changed since.
    fn unsent(&self, key: &ObjectKey, before: &Row, row: &Row, version: &Version) -> Option<DifferenceKind> {
        let has_earlier = self.may_have_earlier || self.has_earlier(key, None) || self.has_earlier(key, Some(row.id));
        let may_be_tagged = self.has_later(key, Some(row.id)) || self.is_truncated;
        let may_be_newly_covered = self.filters_by_tags && may_be_tagged && !has_earlier && !version.was_attempted;
        if before.version().is_none() || may_be_newly_covered {
            return None;
        }
        let has_work = has_earlier || self.is_truncated || self.changes.contains_key(key) || before != row;
        Some(if has_work { DifferenceKind::Pending } else { DifferenceKind::Missing })
    }

    /// Classifies a version whose replica lacks its tags or its lock.
    fn outdated(&self, key: &ObjectKey, before: &Row, row: &Row) -> Option<DifferenceKind> {
        if self.has_earlier(key, Some(row.id)) {
            Some(DifferenceKind::Pending)
        } else if self.has_later(key, Some(row.id)) || before != row {
            None
        } else if self.may_have_earlier {
            Some(DifferenceKind::Pending)
        } else if self.is_truncated {
            // A later change may be in the part of the queue that was not read.
            None
        } else {
            // No change waits that would send the tags or the lock.
            Some(DifferenceKind::Missing)
        }
    }
}
