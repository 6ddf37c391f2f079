//! The bounds of a search, and its properties.

use stateright::{Checker, Expectation, HasDiscoveries, Model, Path, Property};

use super::state::{Action, GateModelState};
use super::{first, giving_way, recovery};
use crate::scenario::Manager;
use crate::servers::NAMES;

/// Every search has lagging standbys, restarts, switchovers, rewinds, silent servers and stalled drivers. These are optional.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// A standby replays one record at a time, after it has received WAL and after a restart.
    SlowReplay,
    /// A promotion writes its history file in a step of its own.
    TornPromotion,
    /// A gateway without a lease reads from the standbys (P6).
    Read,
    /// A server gets an empty disk, and Patroni copies the holder of the leader lock.
    NewDisk,
    /// An administrator overrides the gate once, before the search's last promotion has been approved.
    Override,
    /// The same, after that approval.
    LateOverride,
    /// From any state on, one server fails in every promotion. This adds runs from each state, and no states.
    BrokenCandidate,
    /// Under CloudNativePG, the operator can withdraw any approval whose server has not marked the Lease.
    StalledCandidate,
    /// The search starts without a record, as a new or restored cluster does.
    NewCluster,
    /// It starts from what release 0.7.0 can leave without the gate, and that release's gateways need no record.
    Upgrade,
    /// The witness loses the record once, while no server is excluded.
    LostRecord,
}

/// What a search can remove. To remove a condition of `decide`, the driver falsifies the input that the condition tests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    Fenced,
    SecondServer,
    Position,
    FinalPosition,
    ReceivedTimeline,
    ApprovedTimeline,
    ReplayedTimeline,
    SameFence,
    SameRecord,
    GatewaysCheck,
    RewindsCheck,
    CopiesCheck,
    ReadsCheck,
    Withdrawal,
    ApprovedResponds,
    Unused,
    Restarted,
    Unmarked,
    Excluded,
    BothExcluded,
    OthersStopped,
    NoReadsWhileExcluded,
    Failures,
    Revocation,
    LeasesNeedRecord,
    ElectionsNeedRecord,
    RewindsNeedRecord,
    FirstFenced,
    Peer,
    NoEarlierPermit,
    ThirdExcluded,
    SecondExcluded,
    Follower,
    BothFollow,
    NoRecordWhileHeld,
    NoLeaseWhileHeld,
    NoRewindWhileHeld,
}

#[derive(Clone)]
pub struct Scenario {
    pub manager: Manager,
    /// An approval that is withdrawn does not count.
    pub promotions: u8,
    pub writes: u8,
    pub removed: Option<Condition>,
    events: &'static [Event],
    properties: Vec<Property<Self>>,
}

impl Scenario {
    pub fn patroni(events: &'static [Event]) -> Self {
        Self { manager: Manager::Patroni, promotions: 1, writes: 1, removed: None, events, properties: Vec::new() }
    }

    pub fn cloudnativepg(events: &'static [Event]) -> Self {
        Self { manager: Manager::CloudNativePg, ..Self::patroni(events) }
    }

    pub fn promotions(self, promotions: u8) -> Self {
        Self { promotions, ..self }
    }

    pub fn writes(self, writes: u8) -> Self {
        Self { writes, ..self }
    }

    pub fn without(self, condition: Condition) -> Self {
        Self { removed: Some(condition), ..self }
    }

    pub fn allows(&self, event: Event) -> bool {
        self.events.contains(&event)
    }

    pub fn lacks(&self, condition: Condition) -> bool {
        self.removed == Some(condition)
    }

    /// Visits every state within the bounds. No incident is excused.
    pub fn verify(mut self) {
        self.properties = vec![
            Property::<Self>::always("no write is lost", |_, state| !state.has_lost_write()),
            Property::<Self>::always("no read is stale", |_, state| !state.has_stale_read()),
            Property::<Self>::always("the approved server has every write", |_, state| !state.has_incomplete_approval()),
            Property::<Self>::always("so has that of a first record", |_, state| !state.is_first_record_incomplete()),
            Property::<Self>::always("no timeline number is used twice", |_, state| !state.has_reused_timeline()),
            Property::<Self>::always("elections resume", recovery::resumes),
            Property::<Self>::always("a serving store survives the loss of any server", recovery::survives_any_loss),
            Property::<Self>::sometimes("the last primary serves a write", |scenario, state| {
                let primary = state[state.record.approved.server];
                state.has_record && primary.is_leased && primary.wal.timeline() > scenario.promotions && state.promised != 0
            }),
        ];
        // Under CloudNativePG, the driver makes the approved server the candidate instead.
        if self.manager == Manager::Patroni {
            self.properties.extend([
                Property::<Self>::always("an unused approval yields to the running primary", recovery::keeps_running_primary),
                Property::<Self>::sometimes("an approval is withdrawn", |_, state| state.is_withdrawing()),
            ]);
        }
        if self.allows(Event::StalledCandidate) {
            self.properties.push(Property::<Self>::sometimes("an unmarked approval is withdrawn", |scenario, state| {
                scenario.next_state(state, Action::WithdrawUnmarked).is_some()
            }));
        }
        if self.allows(Event::BrokenCandidate) {
            self.properties.push(Property::<Self>::always("elections resume after a failed promotion", giving_way::resumes));
        }
        if self.allows(Event::LostRecord) {
            self.properties.extend([
                Property::<Self>::always("a serving store survives the loss of its record and any server", first::survives_both),
                Property::<Self>::sometimes("a first record excludes two servers", |_, state| {
                    state.record.is_proved && state.record.excluded.iter().all(Option::is_some)
                }),
                Property::<Self>::sometimes("a follower is readmitted", |scenario, state| {
                    scenario.next_state(state, Action::First(first::Step::Readmit)).is_some()
                }),
            ]);
        }
        if self.allows(Event::Read) {
            self.properties.push(Property::<Self>::sometimes("the standbys serve a write", |scenario, state| {
                let next = scenario.next_state(state, Action::ReadStandbys { asks_witness: false });
                next.is_some_and(|next| next.promised != state.promised)
            }));
        }
        if self.allows(Event::Override) {
            self.properties.push(Property::<Self>::sometimes("a write follows an override", |scenario, state| {
                let is_last = state.record.approved.timeline > i64::from(scenario.promotions);
                state.is_overridden() && is_last && state.record.excluded == [None; 2] && state.has_lease() && state.promised != 0
            }));
        }
        let checker = self.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
        // A counterexample comes first, because it leaves the other properties undecided.
        for property in &checker.model().properties {
            let must_occur = property.expectation == Expectation::Sometimes;
            match checker.discovery(property.name) {
                Some(path) => assert!(must_occur, "violated: {}\n{}", property.name, describe(path)),
                None => assert!(!must_occur, "unreachable: {}", property.name),
            }
        }
        println!("visited all {} states", checker.unique_state_count());
    }

    /// Searches until a state meets the goal, and prints the way there.
    pub fn find(mut self, goal: fn(&Self, &GateModelState) -> bool) {
        self.properties = vec![Property::sometimes("goal", goal)];
        let checker = self.checker().spawn_bfs().join();
        let path = checker.discovery("goal").expect("no counterexample within the bounds");
        println!("found among {} states\n{}", checker.unique_state_count(), describe(path));
    }
}

impl Model for Scenario {
    type State = GateModelState;
    type Action = Action;

    fn init_states(&self) -> Vec<GateModelState> {
        first::initial_states(self)
    }

    fn actions(&self, state: &GateModelState, actions: &mut Vec<Action>) {
        state.offer(self, actions);
    }

    fn next_state(&self, before: &GateModelState, action: Action) -> Option<GateModelState> {
        let mut state = *before;
        state.take(self, action)?;
        (state != *before).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        self.properties.clone()
    }
}

/// Each step, followed by the WAL and the approval that it has changed.
fn describe(path: Path<GateModelState, Action>) -> String {
    let steps = path.into_vec();
    let mut lines = Vec::new();
    for pair in steps.windows(2) {
        let (before, action) = &pair[0];
        let after = &pair[1].0;
        lines.extend(action.map(|action| format!("{action:?}")));
        for name in NAMES.into_iter().filter(|name| before[*name].wal != after[*name].wal) {
            lines.push(format!("    {name:?}: {:?}", after[name].wal.entries()));
        }
        if before.record.excluded != after.record.excluded {
            lines.push(format!("    excluded: {:?}", after.record.excluded));
        }
        if after.has_record && (!before.has_record || before.record.approved != after.record.approved) {
            lines.push(format!("    {:?}", after.record.approved));
        }
    }
    lines.join("\n")
}
