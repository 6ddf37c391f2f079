//! The properties, and the kinds of search.

use stateright::{Checker, Expectation, HasDiscoveries, Model, Path, Property};

use crate::oracle::Incident;
use crate::scenario::{Event, Scenario};
use crate::servers::NAMES;
use crate::state::{Action, ClusterState};

pub type Condition = fn(&Scenario, &ClusterState) -> bool;

pub fn incidents(state: &ClusterState) -> impl Iterator<Item = Incident> {
    state.oracle.incidents.into_iter().flatten()
}

pub fn has_incident(_: &Scenario, state: &ClusterState) -> bool {
    incidents(state).next().is_some()
}

/// What the model must be able to do, because a model that does nothing is safe too.
fn progress(scenario: &Scenario) -> Vec<Property<Scenario>> {
    let mut properties = vec![
        Property::<Scenario>::sometimes("a write precedes the failovers", |_, state| state.oracle.has_acknowledged_in(0)),
        Property::<Scenario>::sometimes("writes resume after one failover", |_, state| state.oracle.has_acknowledged_in(1)),
        Property::<Scenario>::sometimes("writes resume after two failovers", |_, state| state.oracle.has_acknowledged_in(2)),
        Property::<Scenario>::sometimes("writes resume after three failovers", |_, state| state.oracle.has_acknowledged_in(3)),
    ];
    properties.truncate(usize::from(scenario.bounds.elections) + 1);
    if scenario.allows(Event::Read) {
        properties.push(Property::<Scenario>::sometimes("the standbys serve a read", |_, state| {
            state.oracle.promised()[0] && state.running[0].is_some()
        }));
    }
    if scenario.allows(Event::Repair) {
        properties.push(Property::<Scenario>::sometimes("Cairn repairs a standby", |_, state| state.oracle.has_repaired));
    }
    properties
}

impl Scenario {
    /// Visits every state within the bounds. Only a counterexample ends the search early.
    pub fn verify(mut self) {
        self.properties.push(Property::<Self>::always("there is no incident", |scenario, state| !has_incident(scenario, state)));
        self.properties.extend(progress(&self));
        let checker = self.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
        let mut discoveries = checker.discoveries();
        // A counterexample comes first, because it leaves the other properties undecided.
        for Property { name, expectation, .. } in &checker.model().properties {
            match discoveries.remove(name) {
                Some(path) => assert!(*expectation == Expectation::Sometimes, "violated: {name}\n{}", describe(path)),
                None => assert!(*expectation == Expectation::Always, "unreachable: {name}"),
            }
        }
        println!("visited all {} states", checker.unique_state_count());
    }

    /// Visits every state within the bounds, and fails if one meets the condition.
    pub fn rule_out(mut self, condition: Condition) {
        self.properties.push(Property::sometimes("goal", condition));
        if let Some(path) = self.checker().spawn_bfs().join().discovery("goal") {
            panic!("a state meets the condition\n{}", describe(path));
        }
    }

    /// Searches until a state meets the condition, and prints the way there.
    pub fn find(mut self, condition: Condition) {
        self.properties.push(Property::sometimes("goal", condition));
        let checker = self.checker().spawn_bfs().join();
        let path = checker.discovery("goal").expect("no state within the bounds meets the condition");
        println!("found among {} states\n{}", checker.unique_state_count(), describe(path));
    }
}

/// Each step, followed by the WAL that it has changed and by its incidents.
fn describe(path: Path<ClusterState, Action>) -> String {
    let path = path.into_vec();
    let mut lines = Vec::new();
    for ((before, action), (after, _)) in path.iter().zip(&path[1..]) {
        lines.extend(action.map(|action| format!("{action:?}")));
        let changed = NAMES.into_iter().filter(|name| before[*name].wal != after[*name].wal);
        lines.extend(changed.map(|name| format!("    {name:?}:{:?}", after[name].wal)));
        lines.extend(incidents(after).map(|incident| format!("    {incident:?}")));
    }
    lines.join("\n")
}
