//! Recognizes an election that does not end, although no driver of the promotion gate reports a refusal. The drivers may be
//! dead, or may approve a candidate that never finishes its promotion. No I/O.

use std::time::Duration;

use tokio::time::Instant;

use super::Blocked;

/// An election that succeeds takes less.
const ELECTION_MAX: Duration = Duration::from_secs(30);
/// A primary that crashes sooner than this has not ended the election.
const PRIMARY_MIN: Duration = Duration::from_secs(10);

/// What the cluster manager has reported since the gateway lost its lease. The lack of a lease is no evidence by itself, because
/// the gateway may only be cut off from a working primary.
#[derive(Default)]
pub(super) struct Stall {
    /// The first and the last time at which the cluster manager had no primary.
    without_primary: Option<(Instant, Instant)>,
}

impl Stall {
    /// Takes the result of [`crate::postgres::Witness::reports_primary`], and returns the block once the election is overdue.
    pub(super) fn observe(&mut self, reports_primary: Option<bool>, now: Instant) -> Option<Blocked> {
        if reports_primary == Some(false) {
            self.without_primary.get_or_insert((now, now)).1 = now;
        }
        self.without_primary.take_if(|(_, last)| now - *last >= PRIMARY_MIN);
        let duration = now - self.without_primary?.0;
        (duration >= ELECTION_MAX).then(|| Blocked {
            waits_for: Vec::new(),
            reason: format!(
                "the election has not ended after {} s. Read the logs of the cluster manager and of the gate's watchers",
                duration.as_secs()
            ),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each character is a report, 5 s after the previous one: no primary (`-`), a primary (`P`), or unknown (`?`). The result
    /// has an `X` for each block.
    fn blocks(reports: &str) -> String {
        let mut stall = Stall::default();
        let start = Instant::now();
        let observed = (0..).zip(reports.chars()).map(|(step, report)| {
            let blocked = stall.observe((report != '?').then_some(report == 'P'), start + Duration::from_secs(5 * step));
            if blocked.is_some() { 'X' } else { '.' }
        });
        observed.collect()
    }

    #[test]
    fn only_an_election_without_a_lasting_primary_is_blocked() {
        for (case, reports, expected) in [
            ("an ordinary election", "PP---PPPPP", ".........."),
            ("a hung hook", "----------", "......XXXX"),
            ("promotions that crash", "--P--P--P-", "......XXXX"),
            ("a late primary", "-------PPP", "......XX.."),
            ("two elections", "---PP-----", ".........."),
            ("a gateway that cannot reach the primary", "PPPPPPPPPP", ".........."),
            ("a gateway that cannot reach the witness", "-?????????", ".........."),
        ] {
            assert_eq!(blocks(reports), expected, "{case}");
        }
    }
}
