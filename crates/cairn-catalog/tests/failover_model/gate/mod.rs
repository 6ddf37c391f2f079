//! A model of the promotion gate under an arbitrary cluster manager (ADR 108). It calls the product's decisions.

mod driver;
mod first;
mod giving_way;
mod recovery;
mod scenario;
mod server;
mod state;
mod unmodelled;

use self::giving_way::Fault;
use self::scenario::Event::{
    BrokenCandidate, LateOverride, LostRecord, NewCluster, NewDisk, Override, Read, SlowReplay, StalledCandidate, TornPromotion,
    Upgrade,
};
use self::scenario::{Condition, Scenario};

/// Exhaustive searches. Each one also checks from every state that elections resume.
mod safety {
    use super::*;

    #[test]
    fn one_promotion_with_every_event() {
        Scenario::patroni(&[SlowReplay, TornPromotion, Read]).verify();
        Scenario::cloudnativepg(&[SlowReplay, TornPromotion, Read]).verify();
    }

    #[test]
    fn two_promotions() {
        Scenario::patroni(&[TornPromotion, NewDisk]).promotions(2).verify();
        Scenario::cloudnativepg(&[TornPromotion]).promotions(2).verify();
    }

    #[test]
    fn a_new_cluster() {
        Scenario::patroni(&[NewCluster]).verify();
        Scenario::cloudnativepg(&[NewCluster]).verify();
    }

    #[test]
    fn an_upgrade_from_a_store_without_the_gate() {
        Scenario::patroni(&[Upgrade, Override]).verify();
        Scenario::cloudnativepg(&[Upgrade, Override]).verify();
    }

    #[test]
    fn a_lost_record() {
        Scenario::patroni(&[LostRecord, TornPromotion]).verify();
        Scenario::cloudnativepg(&[LostRecord, TornPromotion]).verify();
    }

    #[test]
    #[ignore = "suite: failover-model"]
    fn a_lost_record_among_other_events() {
        Scenario::patroni(&[LostRecord, SlowReplay, Read]).verify();
    }

    #[test]
    fn a_failed_promotion() {
        Scenario::patroni(&[TornPromotion, BrokenCandidate]).verify();
        Scenario::cloudnativepg(&[TornPromotion, StalledCandidate]).verify();
    }

    #[test]
    #[ignore = "suite: failover-model"]
    fn a_failed_promotion_after_two_others() {
        Scenario::patroni(&[BrokenCandidate]).promotions(2).verify();
        Scenario::cloudnativepg(&[StalledCandidate]).promotions(2).verify();
    }

    #[test]
    fn an_override() {
        Scenario::patroni(&[Override, LateOverride, TornPromotion, Read]).verify();
        Scenario::cloudnativepg(&[Override, LateOverride, TornPromotion, Read]).verify();
    }

    #[test]
    fn an_election_after_an_override() {
        Scenario::patroni(&[Override]).promotions(2).verify();
    }

    #[test]
    #[ignore = "suite: failover-model"]
    fn an_override_among_two_promotions() {
        Scenario::patroni(&[Override, LateOverride, NewDisk]).promotions(2).verify();
        Scenario::cloudnativepg(&[Override, LateOverride]).promotions(2).verify();
    }

    #[test]
    #[ignore = "suite: failover-model"]
    fn two_writes_with_every_event() {
        Scenario::patroni(&[SlowReplay, TornPromotion, Read]).writes(2).verify();
        Scenario::cloudnativepg(&[SlowReplay, TornPromotion, Read]).writes(2).verify();
    }

    #[test]
    #[ignore = "suite: failover-model"]
    fn two_promotions_with_every_event() {
        Scenario::patroni(&[SlowReplay, TornPromotion, Read]).promotions(2).verify();
        Scenario::cloudnativepg(&[SlowReplay, TornPromotion, Read]).promotions(2).verify();
    }

    #[test]
    #[ignore = "suite: failover-model"]
    fn two_promotions_with_two_writes() {
        Scenario::patroni(&[]).promotions(2).writes(2).verify();
        Scenario::cloudnativepg(&[]).promotions(2).writes(2).verify();
    }

    #[test]
    #[ignore = "suite: failover-model"]
    fn three_promotions() {
        Scenario::patroni(&[]).promotions(3).verify();
        Scenario::cloudnativepg(&[]).promotions(3).verify();
    }
}

/// Each condition is needed. A search in `safety` covers each of these scenarios with all conditions, and finds nothing.
mod without {
    use super::*;

    #[test]
    fn the_end_of_every_lease() {
        Scenario::patroni(&[]).without(Condition::Fenced).find(|_, state| state.has_lost_write());
    }

    #[test]
    fn a_second_server() {
        Scenario::patroni(&[]).without(Condition::SecondServer).find(|_, state| state.has_lost_write());
    }

    #[test]
    fn the_comparison_of_positions() {
        Scenario::patroni(&[]).without(Condition::Position).find(|_, state| state.has_lost_write());
    }

    #[test]
    fn a_final_position() {
        Scenario::patroni(&[SlowReplay]).without(Condition::FinalPosition).find(|_, state| state.has_lost_write());
    }

    #[test]
    #[ignore = "suite: failover-model"]
    fn the_timeline_of_received_wal() {
        let scenario = Scenario::patroni(&[SlowReplay]).promotions(2);
        scenario.without(Condition::ReceivedTimeline).find(|_, state| state.has_incomplete_approval());
    }

    #[test]
    #[ignore = "suite: failover-model"]
    fn the_approved_timeline() {
        let scenario = Scenario::patroni(&[]).promotions(2);
        scenario.without(Condition::ApprovedTimeline).find(|_, state| state.has_reused_timeline());
    }

    #[test]
    #[ignore = "suite: failover-model"]
    fn the_replay_of_the_approved_timeline() {
        let scenario = Scenario::patroni(&[]).promotions(2);
        scenario.without(Condition::ReplayedTimeline).find(|_, state| state.has_incomplete_approval());
    }

    #[test]
    fn comparing_the_fence() {
        Scenario::patroni(&[]).without(Condition::SameFence).find(|_, state| state.has_lost_write());
    }

    #[test]
    fn comparing_the_record() {
        Scenario::patroni(&[]).without(Condition::SameRecord).find(|_, state| state.has_reused_timeline());
    }

    #[test]
    fn the_check_by_gateways() {
        Scenario::patroni(&[]).without(Condition::GatewaysCheck).find(|_, state| state.has_lost_write());
        Scenario::patroni(&[]).without(Condition::GatewaysCheck).find(|_, state| state.has_stale_read());
    }

    #[test]
    fn the_check_before_a_rewind() {
        Scenario::patroni(&[]).without(Condition::RewindsCheck).find(|_, state| state.has_lost_write());
    }

    #[test]
    fn the_check_before_a_copy() {
        Scenario::patroni(&[NewDisk]).without(Condition::CopiesCheck).find(|_, state| state.has_lost_write());
    }

    #[test]
    fn the_check_before_a_read_from_the_standbys() {
        Scenario::patroni(&[Read]).without(Condition::ReadsCheck).find(|_, state| state.has_lost_write());
    }

    #[test]
    #[ignore = "suite: failover-model"]
    fn the_exclusion_after_an_override() {
        let scenario = Scenario::patroni(&[Override]).promotions(2);
        scenario.without(Condition::Excluded).find(|_, state| state.is_overridden() && state.has_lost_write());
    }

    #[test]
    fn the_exclusion_of_the_third_server() {
        Scenario::patroni(&[LateOverride]).without(Condition::BothExcluded).find(|_, state| state.has_reused_timeline());
    }

    #[test]
    #[ignore = "suite: failover-model"]
    fn stopping_the_other_servers_for_an_override() {
        let scenario = Scenario::patroni(&[Override]).promotions(2);
        scenario.without(Condition::OthersStopped).find(|_, state| state.has_reused_timeline());
    }

    #[test]
    fn the_pause_of_reads_from_excluded_standbys() {
        Scenario::patroni(&[Override, Read]).without(Condition::NoReadsWhileExcluded).find(|_, state| state.has_stale_read());
    }

    #[test]
    fn a_record_for_every_lease_election_and_rewind() {
        Scenario::cloudnativepg(&[LostRecord]).without(Condition::LeasesNeedRecord).find(|_, state| state.has_lost_write());
        Scenario::cloudnativepg(&[LostRecord]).without(Condition::ElectionsNeedRecord).find(|_, state| state.has_lost_write());
        Scenario::patroni(&[LostRecord]).without(Condition::RewindsNeedRecord).find(|_, state| state.has_lost_write());
    }

    #[test]
    fn the_proof_of_a_first_record() {
        for condition in [Condition::FirstFenced, Condition::Peer] {
            Scenario::patroni(&[Upgrade]).without(condition).find(|_, state| state.has_lost_write());
        }
    }

    #[test]
    fn the_exclusions_of_a_first_record() {
        use Condition::{BothFollow, Follower, NoEarlierPermit, SecondExcluded, ThirdExcluded};
        for condition in [NoEarlierPermit, ThirdExcluded, SecondExcluded, Follower, BothFollow] {
            Scenario::patroni(&[LostRecord]).without(condition).find(|_, state| state.has_reused_timeline());
        }
    }

    #[test]
    fn respect_for_a_hold() {
        let scenario = |condition| Scenario::patroni(&[Upgrade]).without(condition);
        scenario(Condition::NoLeaseWhileHeld).find(|_, state| state.has_stale_read());
        scenario(Condition::NoRewindWhileHeld).find(|_, state| state.has_lost_write());
        scenario(Condition::NoRecordWhileHeld).find(|_, state| state.is_first_record_incomplete());
    }

    #[test]
    fn withdrawals() {
        let scenario = Scenario::patroni(&[]).without(Condition::Withdrawal);
        scenario.find(|scenario, state| !recovery::keeps_running_primary(scenario, state));
    }

    #[test]
    fn the_record_of_failed_promotions() {
        let scenario = Scenario::patroni(&[]).without(Condition::Failures);
        scenario.clone().find(|scenario, state| !giving_way::resumes_despite(scenario, state, Fault::Crash));
        scenario.clone().find(|scenario, state| !giving_way::resumes_despite(scenario, state, Fault::HookFails));
        scenario.find(|scenario, state| !giving_way::resumes_despite(scenario, state, Fault::FullDisk));
    }

    #[test]
    fn the_revocation_of_a_hung_members_lock() {
        let scenario = Scenario::patroni(&[]).without(Condition::Revocation);
        scenario.clone().find(|scenario, state| !giving_way::resumes_despite(scenario, state, Fault::HookHangsBeforeApproval));
        scenario.find(|scenario, state| !giving_way::resumes_despite(scenario, state, Fault::HookHangsAfterApproval));
    }

    #[test]
    fn a_response_before_a_withdrawal() {
        Scenario::patroni(&[]).without(Condition::ApprovedResponds).find(|_, state| state.has_lost_write());
    }

    #[test]
    fn an_unused_timeline_before_a_withdrawal() {
        Scenario::patroni(&[]).without(Condition::Unused).find(|_, state| state.has_lost_write());
    }

    #[test]
    fn the_absence_of_a_marker_before_a_withdrawal() {
        Scenario::cloudnativepg(&[StalledCandidate]).without(Condition::Unmarked).find(|_, state| state.has_reused_timeline());
    }

    #[test]
    fn a_restart_before_a_withdrawal() {
        Scenario::patroni(&[]).without(Condition::Restarted).find(|_, state| state.has_lost_write());
    }
}
