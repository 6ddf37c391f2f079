//! What a search covers: the manager, Cairn's rules, the optional events and the bounds.

use stateright::Property;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Manager {
    Patroni,
    CloudNativePg,
}

/// A part of the protocol that a search can remove.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// P3: a standby has flushed the heartbeat.
    Proof,
    /// P3: that standby claims no more WAL than exists.
    PlausibleClaim,
    /// P4.
    Witness,
    /// P6: no lease exists.
    Quiescence,
    /// P6: the next election will find what is read.
    DurableRead,
    /// P6: the reader shows the gateway's last heartbeat.
    ReaderShowsHeartbeat,
    /// P6: a new lease waits for the commits that are still running.
    AwaitCommits,
    /// P7 and P9.
    Fence,
    /// P11.
    LeaveFork,
    /// P11.
    Overtake,
    /// P11: Patroni's `check_timeline`.
    CheckTimeline,
    /// P11: the first lease waits until Patroni has published the timeline.
    AwaitHistory,
    /// P13.
    ProveDiscard,
    /// P14.
    Gate,
}

/// Something that can happen in a search, in any order and at any time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// The manager itself takes the primary for lost.
    Failover,
    /// The gateways vote (P7, P9).
    EarlyFailover,
    /// An administrator or a drain names the successor.
    Switchover,
    /// A gateway reads from the standbys (P6), or reads a commit that was not acknowledged.
    Read,
    /// A new primary runs without synchronous standbys.
    LaxManager,
    /// Patroni removes a standby from the quorum, and adds it again.
    QuorumChange,
    /// Cairn rewinds or clones a standby under CloudNativePG (P13).
    Repair,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Counts {
    pub elections: u8,
    pub writes: u8,
    pub vacuums: u8,
}

#[derive(Clone)]
pub struct Scenario {
    pub manager: Manager,
    pub events: Vec<Event>,
    pub removed: Vec<Rule>,
    pub bounds: Counts,
    pub gateways: usize,
    pub properties: Vec<Property<Self>>,
}

impl Scenario {
    /// Every rule, one election, one write and one gateway.
    pub fn new(manager: Manager, events: &[Event]) -> Self {
        let bounds = Counts { elections: 1, writes: 1, vacuums: 0 };
        Self { manager, events: events.to_vec(), removed: Vec::new(), bounds, gateways: 1, properties: Vec::new() }
    }

    pub fn elections(mut self, count: u8) -> Self {
        self.bounds.elections = count;
        self
    }

    pub fn two_writes(mut self) -> Self {
        self.bounds.writes = 2;
        self
    }

    pub fn vacuum(mut self) -> Self {
        self.bounds.vacuums = 1;
        self
    }

    pub fn two_gateways(mut self) -> Self {
        self.gateways = 2;
        self
    }

    pub fn without(mut self, rules: &[Rule]) -> Self {
        self.removed.extend(rules);
        self
    }

    pub fn has(&self, rule: Rule) -> bool {
        !self.removed.contains(&rule)
    }

    pub fn allows(&self, event: Event) -> bool {
        self.events.contains(&event)
    }
}
