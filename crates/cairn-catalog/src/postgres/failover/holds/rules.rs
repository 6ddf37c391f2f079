//! When a primary is held (P12), as a pure function.

use crate::postgres::decisions::{Comparison, History, STANDBYS_MIN};

/// For how long after a receipt's time its lane certainly exists. A lane exists for an hour of catalog time after a commit. The
/// margin of ten minutes covers the time until that commit was acknowledged.
const LANE_EXISTS_MS: i64 = 50 * 60 * 1000;
/// The time of a receipt precedes its commit by less than a lease. A primary with a later time has served since the loss.
const RECEIPT_LAG_MS: i64 = 3000;

/// The record of a change that a gateway has acknowledged to a client (P12).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Receipt {
    /// The lane of the commit. A lane commits on one server only, so no other history can reach the same number.
    pub lane: i64,
    /// The number of the commit in its lane.
    pub number: i64,
    /// The catalog time of the gateway's last heartbeat before the acknowledgement.
    pub time_ms: i64,
    /// The gateway's store format.
    pub format: i32,
}

/// A primary's record that another server has acknowledged changes which it lacks (P12).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Hold {
    /// The other server's address.
    pub server: String,
    /// The other server's catalog time.
    pub until_ms: i64,
    /// An administrator has given up the changes until that time.
    pub is_accepted: bool,
}

impl History {
    /// Whether the server has this commit; `None` if the commit's lane may have been deleted.
    fn has(&self, receipt: &Receipt) -> Option<bool> {
        if let Some(committed) = self.lanes.get(&receipt.lane) {
            return Some(*committed >= receipt.number);
        }
        let may_be_deleted = self.time_ms > receipt.time_ms + LANE_EXISTS_MS || self.format > receipt.format;
        if may_be_deleted { None } else { Some(false) }
    }

    /// Whether the server certainly lacks this commit, and no administrator has accepted the loss.
    fn lacks(&self, receipt: &Receipt) -> bool {
        let is_loss_accepted = self.holds.iter().any(|hold| hold.is_accepted && receipt.time_ms <= hold.until_ms);
        self.has(receipt) == Some(false) && !is_loss_accepted
    }

    /// Whether the server shows this commit in its lane or, if the lane may have been deleted, among its receipts.
    fn shows(&self, receipt: &Receipt) -> bool {
        self.has(receipt).unwrap_or_else(|| self.receipts.contains(receipt))
    }
}

/// Whether the server with the missing changes now follows the primary, and has therefore lost them.
fn is_void(hold: &Hold, others: &[History], listed: usize) -> bool {
    // Only a server that follows the primary can show the hold. Its address may have changed when it was rebuilt.
    let followers: Vec<&History> = others.iter().filter(|other| other.holds.contains(hold)).collect();
    let do_all_follow = followers.len() >= listed.max(STANDBYS_MIN);
    let does_holder_follow = followers.iter().any(|follower| follower.server == hold.server);
    do_all_follow || does_holder_follow
}

/// The part of [`compare`](crate::postgres::decisions::compare) that finds the holds and the void holds.
pub(in crate::postgres) fn find_holds(primary: &History, others: &[History], listed: usize, own: &[Receipt]) -> Comparison {
    let stored = others.iter().chain([primary]).flat_map(|server| &server.receipts);
    let lacking: Vec<&Receipt> = own.iter().chain(stored).filter(|receipt| primary.lacks(receipt)).collect();
    let mut comparison = Comparison::default();
    for hold in primary.holds.iter().filter(|hold| !hold.is_accepted) {
        if is_void(hold, others, listed) {
            comparison.void_holds.push(hold.clone());
        } else {
            comparison.holds.push(hold.clone());
        }
    }
    // Each server that has, or may have, a change which the primary lacks needs a hold.
    let is_loss_new = lacking.iter().any(|receipt| primary.time_ms <= receipt.time_ms + RECEIPT_LAG_MS);
    for other in others {
        let has_change = lacking.iter().any(|receipt| other.shows(receipt));
        let may_have_change = is_loss_new && other.is_incomplete && other.timeline < primary.timeline;
        let has_hold = comparison.holds.iter().any(|hold| hold.server == other.server);
        if (has_change || may_have_change) && !has_hold {
            let until_ms = lacking.iter().map(|receipt| receipt.time_ms).fold(other.time_ms, i64::max);
            comparison.holds.push(Hold { server: other.server.clone(), until_ms, is_accepted: false });
        }
    }
    comparison
}
