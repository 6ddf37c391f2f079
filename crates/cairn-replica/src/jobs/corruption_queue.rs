//! A bounded, deduplicated queue of corrupt copies that await the repair worker. No I/O.
//!
//! A report stays in the queue until it has been handled, so the length of the queue is the real backlog.

use std::collections::{BTreeSet, VecDeque};

use cairn_types::{ChunkId, Incarnation, Locator, ZoneIndex};

use crate::catalog_port::Replica;

/// A copy that failed verification or is missing from its zone.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct CorruptionReport {
    /// The chunk.
    pub id: ChunkId,
    /// The zone.
    pub zone: ZoneIndex,
    /// The incarnation in the blob's record.
    pub incarnation: Incarnation,
    /// The locator in the blob's record.
    pub locator: Locator,
}

impl CorruptionReport {
    /// The copy as the blob's record references it.
    #[must_use]
    pub fn replica(&self) -> Replica {
        Replica { incarnation: self.incarnation, locator: self.locator.clone() }
    }
}

#[derive(Debug)]
pub(crate) struct CorruptionQueue {
    most: usize,
    order: VecDeque<CorruptionReport>,
    waiting: BTreeSet<CorruptionReport>,
    /// Reports that were already counted. A locator is never reused (B7), so each copy counts once.
    counted: BTreeSet<CorruptionReport>,
    /// Reports that the catalog does not have yet (B15).
    unsaved: BTreeSet<CorruptionReport>,
}

impl CorruptionQueue {
    /// Creates a queue that holds up to `most` waiting reports and remembers as many counted ones.
    pub(crate) fn new(most: usize) -> Self {
        Self {
            most: most.max(1),
            order: VecDeque::new(),
            waiting: BTreeSet::new(),
            counted: BTreeSet::new(),
            unsaved: BTreeSet::new(),
        }
    }

    /// Adds a report and returns whether to count it. Copies beyond the limit are counted at every report.
    pub(crate) fn report(&mut self, report: CorruptionReport) -> bool {
        if self.unsaved.len() < self.most {
            self.unsaved.insert(report.clone());
        }
        self.queue(report.clone());
        if self.counted.len() < self.most { self.counted.insert(report) } else { !self.counted.contains(&report) }
    }

    /// Queues a report for repair, unless the queue is full.
    pub(crate) fn queue(&mut self, report: CorruptionReport) {
        if self.order.len() < self.most && self.waiting.insert(report.clone()) {
            self.order.push_back(report);
        }
    }

    /// The reports that are only in memory.
    pub(crate) fn unsaved(&self) -> Vec<CorruptionReport> {
        self.unsaved.iter().cloned().collect()
    }

    /// Removes reports from [`CorruptionQueue::unsaved`].
    pub(crate) fn saved(&mut self, reports: &[CorruptionReport]) {
        for report in reports {
            self.unsaved.remove(report);
        }
    }

    /// Whether [`CorruptionQueue::report`] would add this report.
    pub(crate) fn would_queue(&self, report: &CorruptionReport) -> bool {
        self.order.len() < self.most && !self.waiting.contains(report)
    }

    /// Whether this copy is remembered as reported.
    pub(crate) fn knows(&self, report: &CorruptionReport) -> bool {
        self.counted.contains(report)
    }

    /// The oldest reports. They stay queued until [`CorruptionQueue::done`].
    pub(crate) fn first(&self, most: usize) -> Vec<CorruptionReport> {
        self.order.iter().take(most).cloned().collect()
    }

    /// Removes a report that has been handled.
    pub(crate) fn done(&mut self, report: &CorruptionReport) {
        if self.waiting.remove(report) {
            // Reports are usually handled in order.
            if self.order.front() == Some(report) {
                self.order.pop_front();
            } else {
                self.order.retain(|waiting| waiting != report);
            }
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.order.len()
    }
}

#[cfg(test)]
mod tests {
    use cairn_types::{BlobId, ChunkId, Incarnation, Locator, SessionId, ZoneIndex};

    use super::*;

    fn report(ordinal: u32) -> CorruptionReport {
        let id = ChunkId { blob: BlobId { session: SessionId(1), counter: 1 }, ordinal };
        let locator = Locator::new(vec![ordinal as u8].into()).unwrap();
        CorruptionReport { id, zone: ZoneIndex::ALL[0], incarnation: Incarnation(1), locator }
    }

    #[test]
    fn a_report_is_queued_and_counted_once_until_handled() {
        let mut queue = CorruptionQueue::new(3);
        assert_eq!([1, 2, 1, 1, 2].map(|ordinal| queue.report(report(ordinal))), [true, true, false, false, false]);
        assert_eq!((queue.len(), queue.first(1)), (2, vec![report(1)]));
        assert_eq!(queue.first(9), [report(1), report(2)], "peeking removes nothing");
        queue.done(&report(1));
        assert_eq!(queue.first(9), [report(2)]);
        assert!(!queue.report(report(1)), "it is queued again but not counted again");
        assert_eq!(queue.first(9), [report(2), report(1)]);
        assert!(queue.report(report(3)));
        assert!(queue.report(report(4)), "beyond the limit");
        assert_eq!(queue.len(), 3);
    }
}
