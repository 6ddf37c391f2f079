//! A gateway's decisions in a failover, as pure functions. The model in `tests/failover_model` calls them too.

/// A position in the WAL, in bytes.
pub type Lsn = i64;

/// The most filler that a primary writes to overtake a server (P11).
pub const OVERTAKE_MAX: Lsn = 1 << 30;
/// The fewest standbys that a gateway must consult. A standby that is offline or missing from DNS may return, so the gateway
/// never assumes that a single standby is the only one.
pub(super) const STANDBYS_MIN: usize = 2;

/// What a gateway knows when a heartbeat has committed, a standby has it (P3) and the witness has confirmed its server (P4).
#[derive(Debug, Clone, Copy)]
pub struct ProvenHeartbeat {
    /// A probe has found the server's successor, or the server is held (P12).
    pub is_disqualified: bool,
    /// The gateway's previous lease on the server is still valid.
    pub has_lease: bool,
    /// The witness has confirmed the server again since the commit, and has found no fence.
    pub is_readmitted: bool,
}

/// What a proven heartbeat gives the gateway.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaseDecision {
    /// A lease.
    Grant,
    /// No lease until the witness has confirmed the server again. While the gateway had no lease, other gateways may have read
    /// from the standbys (P6) or fenced the server (P7, P9).
    Readmit,
    /// No lease.
    Refuse,
}

/// Decides whether a heartbeat gives a lease.
pub fn lease(heartbeat: ProvenHeartbeat) -> LeaseDecision {
    if heartbeat.is_disqualified {
        LeaseDecision::Refuse
    } else if heartbeat.has_lease || heartbeat.is_readmitted {
        LeaseDecision::Grant
    } else {
        LeaseDecision::Readmit
    }
}

/// A standby's WAL positions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Progress {
    /// The end of the WAL on its disk.
    pub received: Lsn,
    /// The end of the WAL that queries see.
    pub replayed: Lsn,
    /// It is a primary that has committed no heartbeat yet.
    pub is_promoted: bool,
}

/// The highest position of the standbys, if the next primary may lack it. `durable` is a position that will survive the next
/// election, as the witness has confirmed.
pub fn at_risk(standbys: &[Progress], durable: Option<Lsn>) -> Option<Lsn> {
    let highest = standbys.iter().map(|standby| standby.received).max()?;
    let is_any_behind = standbys.iter().any(|standby| standby.received < highest);
    if is_any_behind && durable != Some(highest) { Some(highest) } else { None }
}

/// The index of the standby that serves reads in a quiescent cluster (P6). A promoted server has replayed every whole record that
/// it received, so half a record at the end does not exclude it.
pub fn reader(standbys: &[Progress], durable: Option<Lsn>) -> Option<usize> {
    let highest = standbys.iter().map(|standby| standby.received).max()?;
    let replayed = standbys.iter().map(|standby| standby.replayed).max()?;
    let is_behind = |standby: &Progress| standby.received < highest || standby.replayed < replayed;
    if at_risk(standbys, durable).is_some() || standbys.iter().any(|standby| standby.is_promoted && is_behind(standby)) {
        return None;
    }
    // Equal positions do not prove equal histories, and only the promoted server's history will survive.
    let promoted = standbys.iter().position(|standby| standby.is_promoted);
    promoted.or_else(|| standbys.iter().position(|standby| standby.replayed == highest))
}

/// What one server shows of its history.
#[derive(Debug, Clone, Default)]
pub struct History {
    /// The server's address.
    pub server: String,
    /// The catalog time of the first heartbeat on its last timeline that has a heartbeat. This time tells two histories apart,
    /// even if they use the same timeline number.
    pub opened_ms: i64,
    /// The end of the WAL that it has replayed, if it is a standby.
    pub replayed: Option<Lsn>,
    /// The position that it would report in an election.
    pub position: Lsn,
    /// The highest position that one of its standbys claims to have.
    pub claimed: Lsn,
}

/// What follows from a comparison of the primary with the other servers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Comparison {
    /// The position whose segment the primary must leave, unless it has done so.
    pub overtake: Option<Lsn>,
    /// The servers that are further ahead than [`OVERTAKE_MAX`].
    pub too_far_ahead: Vec<String>,
}

/// Compares a primary with the `others` that have responded (P11). The primary must have been queried last, so that it shows
/// everything that its own standbys show.
pub fn compare(primary: &History, others: &[History]) -> Comparison {
    let reach = primary.position + 1..=primary.position + OVERTAKE_MAX;
    let positions = others.iter().map(|other| other.position).chain([primary.claimed]);
    let ahead = positions.filter(|position| reach.contains(position));
    // A standby of another history can have the same timeline number. It then also acknowledges WAL just beyond its own
    // position. The primary must therefore leave that position's segment, even if the standby is behind.
    let foreign = others.iter().filter(|other| other.opened_ms != primary.opened_ms).filter_map(|other| other.replayed);
    let behind = foreign.filter(|replayed| *replayed <= primary.position);
    let out_of_reach = others.iter().filter(|other| other.position > *reach.end());
    Comparison { overtake: ahead.chain(behind).max(), too_far_ahead: out_of_reach.map(|other| other.server.clone()).collect() }
}

#[cfg(test)]
mod tests;
