//! Decides what the garbage collector sweeps, and when (S2, S3). No I/O.
//!
//! Every stored copy carries the session that wrote it (S1), and only a commit under that session can reference it. For a first
//! write or a straggler that is the blob's session, and for a repair it is the repairing gateway's (B4). A closed session never
//! commits again. A copy is therefore permanently garbage if its session was seen closed and no blob references it *after* that.
//! Copies of open sessions are ignored, whatever their chunk ID.
//!
//! It follows that one sweep removes all garbage of a session, if it starts after the session closed and its last write must have
//! arrived. A sweep therefore lists only what was written since the earliest unswept session: typically a few hours of writes,
//! whatever the size of the store. Rare full sweeps find writes that arrived after every deadline, and copies whose deletion
//! failed after their record released them. A full sweep of a large store takes weeks, so incremental sweeps run beside it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use cairn_types::SessionId;
use serde::{Deserialize, Serialize};

use crate::catalog_port::SessionView;

/// A history of session snapshots.
#[derive(Debug, Default)]
pub struct ViewHistory {
    recent: VecDeque<(Duration, Arc<SessionView>)>,
    aged: Arc<SessionView>,
}

impl ViewHistory {
    /// Adds a view that was taken at `now`, after dead sessions were closed. Views must be added in chronological order.
    pub fn seen(&mut self, view: SessionView, now: Duration) {
        let last = self.recent.back().map_or(&self.aged, |(_, last)| last);
        // Heartbeats also change a view, but they do not matter here.
        if (last.newest, last.generation) != (view.newest, view.generation) || last.open_ids().ne(view.open_ids()) {
            self.recent.push_back((now, Arc::new(view)));
        }
    }

    /// The latest view that is at least `late_after` old. The writes of the sessions that it shows as closed have arrived or
    /// timed out.
    pub fn aged(&mut self, now: Duration, late_after: Duration) -> Arc<SessionView> {
        while self.recent.front().is_some_and(|(taken, _)| now.saturating_sub(*taken) >= late_after) {
            if let Some((_, view)) = self.recent.pop_front() {
                self.aged = view;
            }
        }
        Arc::clone(&self.aged)
    }
}

/// The sessions that were closed in a view: all sessions up to `newest`, except those in `open`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct ClosedSessions {
    newest: SessionId,
    /// In ascending order.
    open: Vec<SessionId>,
}

impl ClosedSessions {
    fn of(view: &SessionView) -> Self {
        Self { newest: view.newest, open: view.open_ids().collect() }
    }

    fn contains(&self, session: SessionId) -> bool {
        session <= self.newest && self.open.binary_search(&session).is_err()
    }
}

/// The sessions that a zone has been swept for, and the start of its last full sweep. It is part of a stored format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SweepHistory {
    /// The sessions that have been swept, or are left to the first full sweep. `None` until that sweep has started.
    settled: Option<ClosedSessions>,
    /// When the last finished full sweep began.
    whole: Option<Duration>,
}

/// The scope of one sweep.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scope {
    /// The sweep lists copies of this session and later ones.
    pub since: SessionId,
    /// An unreferenced copy is garbage if its session is closed in this view.
    view: Arc<SessionView>,
    /// These sessions have already been swept.
    settled: ClosedSessions,
}

impl SweepHistory {
    /// Whether the caller must start a full sweep, because no finished one began within the last `whole_after`. No sweep starts
    /// while `aged` is empty, which is also the case while the catalog awaits a review.
    pub fn starts_full(&mut self, aged: &SessionView, now: Duration, whole_after: Duration) -> bool {
        if aged.awaits_review() {
            return false;
        }
        self.settled.get_or_insert_with(|| ClosedSessions::of(aged));
        self.whole.is_none_or(|began| now.saturating_sub(began) >= whole_after)
    }

    /// The incremental sweep that is due, if any. It covers the unswept sessions that are closed in `aged`.
    #[must_use]
    pub fn incremental(&self, aged: &Arc<SessionView>) -> Option<Scope> {
        let settled = self.settled.as_ref()?;
        let closed_since = settled.open.iter().copied().find(|session| aged.is_closed(*session));
        let mut newer = (settled.newest.0.saturating_add(1)..=aged.newest.0).map(SessionId);
        let since = closed_since.or_else(|| newer.find(|session| aged.is_closed(*session)))?;
        Some(Scope { since, view: Arc::clone(aged), settled: settled.clone() })
    }

    /// Records that a sweep has finished and deleted all the garbage that it found.
    pub fn finished(&mut self, scope: &Scope, began: Duration) {
        if scope.is_whole() {
            self.whole = Some(began);
        } else {
            self.settled = Some(ClosedSessions::of(&scope.view));
        }
    }
}

impl Scope {
    /// The scope of a full sweep.
    #[must_use]
    pub fn full(aged: &Arc<SessionView>) -> Self {
        Self { since: SessionId(0), view: Arc::clone(aged), settled: ClosedSessions::default() }
    }

    /// Whether an unreferenced copy of this session is garbage.
    #[must_use]
    pub fn covers(&self, session: SessionId) -> bool {
        self.view.is_closed(session) && (self.is_whole() || !self.settled.contains(session))
    }

    /// Whether the sweep lists every copy.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.since == SessionId(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulation::session_view as view;

    const LATE: Duration = Duration::from_secs(60);
    const WEEK: Duration = Duration::from_secs(7 * 24 * 3_600);

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    /// The state of a zone after a full sweep with this view.
    fn swept(open: &[u64], newest: u64) -> SweepHistory {
        let mut swept = SweepHistory::default();
        let aged = Arc::new(view(open, newest));
        assert!(swept.starts_full(&aged, at(0), WEEK), "the first sweep");
        swept.finished(&Scope::full(&aged), at(0));
        swept
    }

    fn covered(scope: &Scope) -> Vec<u64> {
        (0..20).filter(|session| scope.covers(SessionId(*session))).collect()
    }

    #[test]
    fn a_view_treats_later_sessions_as_open() {
        let view = view(&[5, 9], 9);
        assert!(view.is_closed(SessionId(7)) && !view.is_closed(SessionId(9)) && !view.is_closed(SessionId(10)));
        assert!(view.is_closed(SessionId(4)), "below the floor (S1)");
    }

    #[test]
    fn s2_a_session_is_swept_after_the_write_deadline() {
        let mut views = ViewHistory::default();
        views.seen(view(&[3], 3), at(0));
        views.seen(view(&[4], 4), at(30));
        assert_eq!(*views.aged(at(59), LATE), view(&[], 0), "no view is old enough");
        assert_eq!(*views.aged(at(60), LATE), view(&[3], 3));
        assert_eq!(*views.aged(at(89), LATE), view(&[3], 3), "3 was closed 59 seconds ago at most");
        assert_eq!(*views.aged(at(90), LATE), view(&[4], 4));
        // An identical view does not reset the age, because its closed sessions were already closed.
        views.seen(view(&[4], 4), at(100));
        assert_eq!(*views.aged(at(100), LATE), view(&[4], 4));
        assert!(views.recent.is_empty());
    }

    #[test]
    fn the_first_sweep_is_full_and_needs_a_view() {
        let mut swept = SweepHistory::default();
        let aged = Arc::new(view(&[5, 9], 9));
        assert!(!swept.starts_full(&SessionView::default(), at(0), WEEK));
        assert_eq!(swept.incremental(&aged), None);
        assert!(swept.starts_full(&aged, at(0), WEEK));
        assert_eq!(swept.incremental(&aged), None, "the full sweep covers these sessions");
        let scope = Scope::full(&aged);
        assert_eq!((scope.since, covered(&scope)), (SessionId(0), vec![0, 1, 2, 3, 4, 6, 7, 8]));
    }

    #[test]
    fn s2_open_sessions_and_later_ones_are_never_covered() {
        let swept = swept(&[5, 9], 9);
        let scope = swept.incremental(&Arc::new(view(&[9, 11], 12))).unwrap();
        assert_eq!((scope.since, covered(&scope)), (SessionId(5), vec![5, 10, 12]));
    }

    #[test]
    fn a_sweep_starts_at_the_earliest_unswept_session() {
        for (settled, now, since) in [
            ((&[5, 9][..], 9), (&[5, 9][..], 9), None),
            ((&[5, 9], 9), (&[5, 9, 10], 10), None),
            ((&[5, 9], 9), (&[5], 9), Some(9)),
            ((&[5, 9], 9), (&[5, 9, 10, 11, 13], 13), Some(12)),
            ((&[5, 9], 9), (&[9], 20), Some(5)),
            ((&[], 9), (&[], 10), Some(10)),
            ((&[], 9), (&[10], 10), None),
        ] {
            let swept = swept(settled.0, settled.1);
            let scope = swept.incremental(&Arc::new(view(now.0, now.1)));
            assert_eq!(scope.map(|scope| scope.since.0), since, "{settled:?} {now:?}");
        }
    }

    #[test]
    fn full_sweeps_recur_and_unfinished_sweeps_stay_due() {
        let mut swept = swept(&[9], 9);
        let later = Arc::new(view(&[10], 10));
        let scope = swept.incremental(&later).unwrap();
        assert_eq!(swept.incremental(&later), Some(scope.clone()), "it is due until it has finished");
        swept.finished(&scope, at(5));
        assert_eq!((swept.incremental(&later), swept.starts_full(&later, at(6), WEEK)), (None, false));
        assert!(swept.starts_full(&later, WEEK, WEEK) && swept.starts_full(&later, WEEK, WEEK));
        let whole = Scope::full(&later);
        assert!(whole.is_whole() && whole.covers(SessionId(2)) && !whole.covers(SessionId(10)));
        swept.finished(&whole, WEEK);
        assert!(!swept.starts_full(&later, WEEK + at(1), WEEK));
    }
}
