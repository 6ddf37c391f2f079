//! A model of the PostgreSQL failover (P3 to P14), checked with Stateright. See docs/development/failover-model.md.

mod cloudnativepg;
mod gate;
mod gateways;
mod oracle;
mod patroni;
#[path = "../../src/postgres/failover/cloudnativepg/rejoin/decisions.rs"]
mod rejoin;
mod repairs;
mod scenario;
mod search;
mod servers;
mod state;
mod wal;

use self::oracle::{Branch, Cause, Incident, Rival};
use self::scenario::Event::{self, EarlyFailover, Failover, LaxManager, QuorumChange, Read, Repair, Switchover};
use self::scenario::{Manager, Rule, Scenario};
use self::search::{Condition, has_incident, incidents};

fn patroni(events: &[Event]) -> Scenario {
    Scenario::new(Manager::Patroni, events)
}

fn cloudnativepg(events: &[Event]) -> Scenario {
    Scenario::new(Manager::CloudNativePg, events)
}

// Stateright's conditions are function pointers, which cannot capture a value.
macro_rules! incident {
    ($pattern:pat) => {
        |_, state| incidents(state).any(|incident| matches!(incident, $pattern))
    };
}

const COMPARED_RIVAL_WINS: Condition = incident!(Incident::Loss(Cause::RivalWon(Rival { was_compared: true, .. })));
const ANCESTOR_RESUMES: Condition = incident!(Incident::Loss(Cause::ResumedPrimary(Rival { branch: Branch::Ancestor, .. })));

/// Verifies the scenario first, so that only the missing rule can cause the counterexample.
fn assert_needed(rule: Rule, scenario: Scenario) {
    scenario.clone().verify();
    scenario.without(&[rule]).find(has_incident);
}

/// The gate prevents the incident, and so does the rule by itself. Such a rule still protects a store under external failover.
fn assert_backs_up_gate(rule: Rule, scenario: Scenario, incident: Condition) {
    scenario.clone().without(&[rule]).verify();
    scenario.clone().without(&[Rule::Gate]).rule_out(incident);
    scenario.without(&[Rule::Gate, rule]).find(incident);
}

/// Exhaustive searches with the current rules.
mod safety {
    use super::*;

    #[test]
    fn one_patroni_failover_loses_nothing() {
        patroni(&[Failover, EarlyFailover, Read]).vacuum().two_gateways().verify();
    }

    #[test]
    fn one_fenced_failover_loses_nothing() {
        cloudnativepg(&[EarlyFailover, Read, Repair]).vacuum().two_gateways().verify();
    }

    #[test]
    fn a_fence_proves_the_repair_of_a_parked_standby() {
        cloudnativepg(&[EarlyFailover, Repair]).vacuum().find(repairs::can_repair_parked);
    }

    #[test]
    fn patroni_with_one_election() {
        patroni(&[Failover, Switchover, Read, QuorumChange]).two_writes().verify();
    }

    #[test]
    fn cloudnativepg_with_one_election() {
        cloudnativepg(&[Failover, EarlyFailover, Switchover, Read, Repair]).vacuum().verify();
    }

    #[test]
    fn patroni_with_two_elections() {
        patroni(&[Failover, Read]).elections(2).vacuum().verify();
    }

    #[test]
    fn cloudnativepg_with_two_elections() {
        cloudnativepg(&[Failover, Repair]).elections(2).vacuum().verify();
    }

    #[test]
    fn p11_protects_two_elections_without_the_gate() {
        cloudnativepg(&[Failover]).elections(2).vacuum().without(&[Rule::Gate]).rule_out(COMPARED_RIVAL_WINS);
        patroni(&[Failover]).elections(2).without(&[Rule::Gate]).rule_out(ANCESTOR_RESUMES);
    }

    #[test]
    #[ignore = "suite: failover-model"]
    fn patroni_with_every_event() {
        patroni(&[Failover, EarlyFailover, Switchover, Read, QuorumChange]).elections(2).verify();
    }

    #[test]
    #[ignore = "suite: failover-model"]
    fn cloudnativepg_with_every_event() {
        cloudnativepg(&[Failover, EarlyFailover, Switchover, Read, Repair]).elections(2).vacuum().verify();
    }

    #[test]
    #[ignore = "suite: failover-model"]
    fn patroni_without_check_timeline() {
        patroni(&[Failover, Read]).elections(2).vacuum().without(&[Rule::CheckTimeline]).verify();
    }

    #[test]
    #[ignore = "suite: failover-model"]
    fn patroni_with_two_writes_or_two_gateways() {
        patroni(&[Failover, Read]).elections(2).two_writes().verify();
        patroni(&[Failover, Read]).elections(2).two_gateways().verify();
    }

    #[test]
    #[ignore = "suite: failover-model"]
    fn cloudnativepg_with_two_writes_or_two_gateways() {
        cloudnativepg(&[Failover, Switchover, Read, Repair]).elections(2).two_writes().verify();
        cloudnativepg(&[Failover, Switchover, Read, Repair]).elections(2).two_gateways().verify();
    }

    #[test]
    #[ignore = "suite: failover-model"]
    fn reads_with_three_elections() {
        patroni(&[Failover, Read]).elections(3).verify();
        cloudnativepg(&[Failover, Read, Repair]).elections(3).verify();
    }

    #[test]
    #[ignore = "suite: failover-model"]
    fn patroni_with_three_elections() {
        patroni(&[Failover]).elections(3).vacuum().verify();
    }

    #[test]
    #[ignore = "suite: failover-model"]
    fn cloudnativepg_with_three_elections() {
        cloudnativepg(&[Failover, Repair]).elections(3).vacuum().verify();
        cloudnativepg(&[Failover, EarlyFailover, Repair]).elections(3).verify();
    }
}

/// Each rule is needed.
mod without {
    use super::*;

    #[test]
    fn p3() {
        assert_needed(Rule::Proof, cloudnativepg(&[Failover, LaxManager]).elections(2));
    }

    #[test]
    fn p4() {
        assert_needed(Rule::Witness, patroni(&[Failover]));
        assert_needed(Rule::Witness, cloudnativepg(&[Failover]));
    }

    #[test]
    fn p6_quiescence() {
        assert_needed(Rule::Quiescence, patroni(&[Failover, Read]).two_gateways());
    }

    #[test]
    fn p6_a_durable_position() {
        assert_backs_up_gate(Rule::DurableRead, patroni(&[Failover, Read]), has_incident);
        assert_backs_up_gate(Rule::DurableRead, cloudnativepg(&[EarlyFailover, Read]), has_incident);
    }

    #[test]
    fn p6_the_last_heartbeat() {
        assert_needed(Rule::ReaderShowsHeartbeat, cloudnativepg(&[EarlyFailover, Read]).vacuum());
    }

    #[test]
    fn p6_awaiting_commits() {
        assert_needed(Rule::AwaitCommits, patroni(&[Failover, Read]));
    }

    #[test]
    fn p7() {
        assert_needed(Rule::Fence, patroni(&[EarlyFailover]));
    }

    #[test]
    fn p9() {
        assert_needed(Rule::Fence, cloudnativepg(&[EarlyFailover]));
    }

    #[test]
    #[ignore = "suite: failover-model"]
    fn p11_leaving_the_fork() {
        assert_needed(Rule::LeaveFork, cloudnativepg(&[Failover]).elections(2).vacuum());
    }

    #[test]
    #[ignore = "suite: failover-model"]
    fn p11_overtaking() {
        assert_backs_up_gate(Rule::Overtake, cloudnativepg(&[Failover]).elections(2).vacuum(), COMPARED_RIVAL_WINS);
    }

    #[test]
    #[ignore = "suite: failover-model"]
    fn p11_the_published_timeline() {
        assert_backs_up_gate(Rule::CheckTimeline, patroni(&[Failover]).elections(2), ANCESTOR_RESUMES);
        assert_backs_up_gate(Rule::AwaitHistory, patroni(&[Failover]).elections(2), ANCESTOR_RESUMES);
    }

    #[test]
    fn p13() {
        assert_backs_up_gate(Rule::ProveDiscard, cloudnativepg(&[Switchover, Repair]).vacuum(), incident!(Incident::Discard));
    }

    #[test]
    fn p14() {
        assert_needed(Rule::Gate, patroni(&[Switchover]));
        assert_needed(Rule::Gate, cloudnativepg(&[Failover]));
    }
}
