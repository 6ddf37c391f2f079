//! Derives a schedule of faults from a seed. It names roles, because the elections decide which datacentre has which.

use std::time::Duration;

use crate::e2e::tree::Random;
use crate::lab::suite::gateways::Fault;

/// A sequence has each kind of fault once.
pub const SEQUENCE_LENGTH: usize = 13;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    pub event: Event,
    pub next: Next,
}

/// A fault. `standby` is an index into the standbys that qualify, modulo their number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    PrimaryOutage {
        fault: Fault,
        until: Milestone,
        plus: Duration,
    },
    StandbyOutage {
        fault: Fault,
        standby: usize,
        lasts: Duration,
    },
    /// The primary sends no WAL to one standby, or to any.
    Stall {
        standby: Option<usize>,
        lasts: Duration,
    },
    /// The primary's datacentre is killed at the end of a stall, and restarts after a promotion.
    StallAndKill {
        standby: Option<usize>,
        lasts: Duration,
    },
    /// Like `StallAndKill` with one standby. The other one, which has the last commits, restarts as the primary is killed.
    RestartedStandby {
        stalled: usize,
        lasts: Duration,
    },
    /// The named standby gets its WAL late by `lag`.
    Switchover {
        standby: usize,
        lag: Duration,
    },
    /// In a switchover, the datacentre of the approved server is killed as soon as etcd has the approval.
    DeathAfterApproval {
        standby: usize,
        lasts: Duration,
    },
    /// A switchover names a standby whose WAL disk is full.
    FullWalDisk {
        standby: usize,
    },
    /// A switchover names a standby whose `pre_promote` hook hangs.
    HungHook {
        standby: usize,
    },
    /// All watchers are killed, and then the primary's datacentre.
    DeadWatchers,
    /// The primary's datacentre is killed, and `pg_rewind` dies after its return.
    InterruptedRewind,
}

/// A point in a failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Milestone {
    Injection,
    /// The old primary has lost the leader lock.
    Election,
    Promotion,
}

/// What the next fault waits for. Only the gate's faults also wait for both standbys, and none waits for repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Patroni has a primary, which may not have taken a write yet.
    Primary,
    /// One gateway serves clients, and then this time passes.
    OneGateway(Duration),
    AllGateways,
}

/// A longer schedule starts with the faults of a shorter one.
pub fn generate(seed: u64, count: usize) -> Vec<Step> {
    let mut generator = Generator(Random(seed));
    let mut steps: Vec<Step> = std::iter::repeat_with(|| generator.sequence()).flatten().take(count).collect();
    if let Some(last) = steps.last_mut() {
        last.next = Next::AllGateways;
    }
    steps
}

/// Only the gate's faults, each once.
pub fn of_gate(seed: u64) -> [Step; 4] {
    Generator(Random(seed)).gate_events().map(|event| Step { event, next: Next::AllGateways })
}

struct Generator(Random);

impl Generator {
    fn sequence(&mut self) -> Vec<Step> {
        let mut events = [
            self.outage(Fault::Kill),
            self.outage(Fault::Hang),
            self.outage(Fault::Cut),
            Event::Stall { standby: self.one_in(3).then(|| self.standby()), lasts: self.milliseconds(2000, 8000) },
            Event::StallAndKill { standby: self.one_in(2).then(|| self.standby()), lasts: self.milliseconds(1000, 7000) },
            Event::RestartedStandby { stalled: self.standby(), lasts: self.milliseconds(1000, 3000) },
            Event::Switchover { standby: self.standby(), lag: Duration::ZERO },
            Event::Switchover { standby: self.standby(), lag: self.milliseconds(2000, 4000) },
            Event::DeathAfterApproval { standby: self.standby(), lasts: self.milliseconds(0, 4000) },
        ];
        events.sort_by_cached_key(|_| self.0.next());
        let mut steps: Vec<Step> = Vec::new();
        let mut next = Next::AllGateways;
        for event in events {
            // Three faults without a pause could by themselves outlast the first one's deadline.
            next = if steps.len() + 1 == events.len() {
                Next::AllGateways
            } else if next != Next::Primary && self.one_in(3) {
                Next::Primary
            } else {
                Next::OneGateway(self.milliseconds(0, 4000))
            };
            steps.push(Step { event, next });
        }
        for event in self.gate_events() {
            // These faults are long, so the previous one's deadline must have been met before they start.
            let is_served = |index: &usize| steps[..*index].last().is_none_or(|before| before.next != Next::Primary);
            let positions: Vec<usize> = (0..steps.len()).filter(is_served).collect();
            let position = positions[self.0.next() as usize % positions.len()];
            steps.insert(position, Step { event, next: Next::OneGateway(self.milliseconds(0, 4000)) });
        }
        steps
    }

    fn gate_events(&mut self) -> [Event; 4] {
        [
            Event::FullWalDisk { standby: self.standby() },
            Event::HungHook { standby: self.standby() },
            Event::DeadWatchers,
            Event::InterruptedRewind,
        ]
    }

    fn outage(&mut self, fault: Fault) -> Event {
        match self.0.next() % 8 {
            0 => Event::StandbyOutage { fault, standby: self.standby(), lasts: self.milliseconds(1000, 8000) },
            1 => Event::PrimaryOutage { fault, until: Milestone::Injection, plus: self.milliseconds(500, 5000) },
            2 | 3 => Event::PrimaryOutage { fault, until: Milestone::Promotion, plus: self.milliseconds(0, 3000) },
            _ => Event::PrimaryOutage { fault, until: Milestone::Election, plus: self.milliseconds(0, 2500) },
        }
    }

    fn one_in(&mut self, count: u64) -> bool {
        self.0.next().is_multiple_of(count)
    }

    fn standby(&mut self) -> usize {
        usize::from(self.one_in(2))
    }

    fn milliseconds(&mut self, least: u64, most: u64) -> Duration {
        Duration::from_millis(least + self.0.next() % (most - least))
    }
}

#[cfg(test)]
mod tests {
    use std::mem::discriminant;

    use super::super::DEFAULT_SEED;
    use super::{Event, Milestone, Next, SEQUENCE_LENGTH, generate, of_gate};

    #[test]
    fn a_seed_replays_its_faults_and_every_schedule_ends_with_all_gateways() {
        for seed in 0..20 {
            let short = generate(seed, 8);
            assert_eq!(short[..7], generate(seed, 30)[..7]);
            assert_eq!(short[7].next, Next::AllGateways);
            assert_ne!(short, generate(seed + 1, 8));
        }
    }

    #[test]
    fn every_sequence_has_each_fault_of_the_gate_once_and_only_after_service() {
        for seed in 0..20 {
            for sequence in generate(seed, 3 * SEQUENCE_LENGTH).chunks(SEQUENCE_LENGTH) {
                assert_eq!(sequence[SEQUENCE_LENGTH - 1].next, Next::AllGateways);
                for kind in of_gate(seed).map(|step| discriminant(&step.event)) {
                    assert_eq!(sequence.iter().filter(|step| discriminant(&step.event) == kind).count(), 1);
                    let previous = sequence.iter().take_while(|step| discriminant(&step.event) != kind).last();
                    assert!(previous.is_none_or(|step| step.next != Next::Primary));
                }
            }
        }
    }

    #[test]
    fn the_default_schedule_has_a_return_during_an_election_and_a_fault_without_a_pause() {
        let steps = generate(DEFAULT_SEED, SEQUENCE_LENGTH);
        assert!(steps.iter().any(|step| matches!(step.event, Event::PrimaryOutage { until: Milestone::Election, .. })));
        assert!(steps.iter().any(|step| step.next == Next::Primary));
    }
}
