//! A model of the PostgreSQL failover (P3 to P13), checked with Stateright. See docs/development/failover-model.md.

mod cloudnativepg;
mod gate;
mod gateways;
mod oracle;
mod patroni;
#[path = "../../src/postgres/failover/cloudnativepg/rejoin/decisions.rs"]
mod rejoin;
mod repairs;
mod risks;
mod scenario;
mod search;
mod servers;
mod state;
mod wal;

use self::oracle::{Branch, Cause, Exposure, Incident, Rival};
use self::risks::Risk;
use self::scenario::Event::{
    self, CandidatePause, EarlyFailover, Failover, GatewayRestart, LaxManager, QuorumChange, Read, Repair, StandbyRestart,
    Switchover,
};
use self::scenario::{ADDED_AFTER_0_5_0, Manager, Rule, Scenario};
use self::search::{incidents, is_violation};

fn patroni(events: &[Event]) -> Scenario {
    Scenario::new(Manager::Patroni, events)
}

fn cloudnativepg(events: &[Event]) -> Scenario {
    Scenario::new(Manager::CloudNativePg, events)
}

// Stateright's conditions are function pointers, which cannot capture a value.
macro_rules! loss {
    ($cause:pat, $exposure:pat) => {
        |_, state| incidents(state).any(|incident| matches!(incident, Incident::Loss { cause: $cause, exposure: $exposure }))
    };
}

macro_rules! risk {
    ($risk:ident) => {
        |scenario, state| incidents(state).any(|incident| Risk::of(scenario, incident) == Some(Risk::$risk))
    };
}

/// Verifies the scenario first, so that only the missing rule can cause the counterexample.
fn assert_needed(rule: Rule, scenario: Scenario) {
    scenario.clone().verify();
    scenario.without(&[rule]).find(is_violation);
}

/// Exhaustive searches with the current rules.
mod safety {
    use super::*;

    #[test]
    fn one_patroni_failover_loses_nothing() {
        patroni(&[Failover, EarlyFailover, Read, GatewayRestart]).vacuum().two_gateways().verify_without_risks();
    }

    #[test]
    fn one_fenced_failover_loses_nothing() {
        cloudnativepg(&[EarlyFailover, Read, GatewayRestart, Repair]).vacuum().two_gateways().verify_without_risks();
    }

    #[test]
    fn a_fence_proves_the_repair_of_a_parked_standby() {
        cloudnativepg(&[EarlyFailover, Repair]).vacuum().find(repairs::can_repair_parked);
    }

    #[test]
    fn patroni_with_one_election() {
        patroni(&[Failover, Switchover, Read, QuorumChange, StandbyRestart]).two_writes().verify();
    }

    #[test]
    fn cloudnativepg_with_one_election() {
        cloudnativepg(&[Failover, EarlyFailover, Switchover, Read, GatewayRestart, StandbyRestart, Repair]).vacuum().verify();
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
    #[ignore = "suite: failover-model"]
    fn patroni_with_every_event() {
        patroni(&[Failover, EarlyFailover, Switchover, Read, GatewayRestart, QuorumChange, CandidatePause, StandbyRestart])
            .elections(2)
            .verify();
    }

    #[test]
    #[ignore = "suite: failover-model"]
    fn cloudnativepg_with_every_event() {
        cloudnativepg(&[Failover, EarlyFailover, Switchover, Read, GatewayRestart, StandbyRestart, Repair])
            .elections(2)
            .vacuum()
            .verify();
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
        cloudnativepg(&[Failover, Read, GatewayRestart, Repair]).elections(3).verify();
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

/// The search finds the known losses of that release, while a gateway could have noticed them.
mod release_0_5_0 {
    use super::*;

    #[test]
    fn a_diverged_standby_acknowledges_a_write() {
        cloudnativepg(&[Failover])
            .elections(2)
            .vacuum()
            .without(ADDED_AFTER_0_5_0)
            .find(loss!(Cause::FalseAcknowledgement(Rival { branch: Branch::Ancestor, .. }), Exposure::Avoidable));
    }

    #[test]
    fn a_diverged_standby_wins_the_next_election() {
        cloudnativepg(&[Failover])
            .elections(2)
            .vacuum()
            .without(ADDED_AFTER_0_5_0)
            .find(loss!(Cause::RivalWon(Rival { branch: Branch::Ancestor, was_compared: true }), Exposure::Avoidable));
    }

    #[test]
    fn a_timeline_number_is_reused() {
        patroni(&[Switchover])
            .elections(3)
            .vacuum()
            .without(ADDED_AFTER_0_5_0)
            .find(loss!(Cause::FalseAcknowledgement(Rival { branch: Branch::Twin, .. }), Exposure::Avoidable));
    }

    #[test]
    fn an_election_without_a_fence_uses_outdated_positions() {
        cloudnativepg(&[Failover]).without(ADDED_AFTER_0_5_0).find(loss!(Cause::UnfencedElection, Exposure::Avoidable));
    }

    #[test]
    fn a_switchover_uses_outdated_positions() {
        cloudnativepg(&[Switchover]).without(ADDED_AFTER_0_5_0).find(loss!(Cause::Switchover, Exposure::Avoidable));
    }

    #[test]
    fn a_restarted_standby_reports_an_outdated_position() {
        cloudnativepg(&[EarlyFailover, StandbyRestart])
            .without(ADDED_AFTER_0_5_0)
            .find(loss!(Cause::RestartedStandby, Exposure::Avoidable));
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
        assert_needed(Rule::DurableRead, patroni(&[Failover, Read]));
        assert_needed(Rule::DurableRead, cloudnativepg(&[EarlyFailover, Read]));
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
    fn p11_leaving_the_fork() {
        assert_needed(Rule::LeaveFork, cloudnativepg(&[Failover]).elections(2).vacuum());
    }

    #[test]
    fn p11_overtaking() {
        assert_needed(Rule::Overtake, cloudnativepg(&[Failover]).elections(2).vacuum());
    }

    #[test]
    fn p11_awaiting_the_history() {
        assert_needed(Rule::AwaitHistory, patroni(&[Failover]).elections(2));
    }

    #[test]
    fn p11_check_timeline() {
        patroni(&[Failover]).elections(2).verify_without_risks();
        patroni(&[Failover]).elections(2).without(&[Rule::CheckTimeline]).find(risk!(ResumedPrimary));
    }

    #[test]
    fn p12() {
        assert_needed(Rule::Hold, cloudnativepg(&[Switchover]));
    }

    #[test]
    fn p12_stored_receipts() {
        assert_needed(Rule::StoreReceipts, cloudnativepg(&[Switchover, GatewayRestart]));
    }

    #[test]
    fn p13() {
        assert_needed(Rule::ProveDiscard, cloudnativepg(&[Switchover, Repair]).vacuum());
    }

    #[test]
    fn pre_promote() {
        assert_needed(Rule::PrePromote, patroni(&[Switchover]));
    }
}

/// Each listed risk exists. When a change removes one, remove it from [`Risk`] and from the manual.
mod reachable {
    use super::*;

    #[test]
    fn unfenced_election() {
        cloudnativepg(&[Failover]).find(risk!(UnfencedElection));
    }

    #[test]
    fn switchover() {
        cloudnativepg(&[Switchover]).find(risk!(Switchover));
        patroni(&[Switchover]).find(risk!(Switchover));
    }

    #[test]
    fn restarted_standby() {
        cloudnativepg(&[EarlyFailover, StandbyRestart]).find(risk!(RestartedStandby));
        patroni(&[Failover, StandbyRestart]).find(risk!(RestartedStandby));
    }

    #[test]
    fn shrunk_quorum() {
        patroni(&[Failover, QuorumChange]).find(risk!(ShrunkQuorum));
    }

    #[test]
    fn paused_candidate() {
        patroni(&[Failover, CandidatePause]).elections(2).find(risk!(PausedCandidate));
    }

    #[test]
    fn not_overtaken() {
        cloudnativepg(&[Failover]).elections(2).vacuum().find(risk!(NotOvertaken));
    }

    #[test]
    fn resumed_primary() {
        cloudnativepg(&[Failover]).elections(2).find(risk!(ResumedPrimary));
    }

    #[test]
    fn abandoned_timeline() {
        patroni(&[Failover]).elections(3).find(risk!(AbandonedTimeline));
    }

    #[test]
    fn twin_acknowledges() {
        patroni(&[Failover, Read]).elections(2).vacuum().find(risk!(TwinAcknowledges));
    }

    #[test]
    fn each_way_past_a_hold() {
        patroni(&[Switchover]).find(loss!(_, Exposure::Rewound));
        cloudnativepg(&[Switchover]).find(loss!(_, Exposure::HolderSilent));
        cloudnativepg(&[Switchover]).two_gateways().find(loss!(_, Exposure::NoReceipt));
    }
}
