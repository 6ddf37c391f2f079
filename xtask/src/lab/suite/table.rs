//! The scenarios of the lab's suites. `steps/table/clusters.rs` gives each suite its tier.

#![allow(
    clippy::redundant_closure_for_method_calls,
    reason = "the path of a method is not generic over the lifetimes of `Suite`"
)]

use super::Suite;
use super::elections::Returning;
use super::gateways::Fault::{Cut, Hang, Kill};
use super::gateways::Which;
use super::itself::{Killed, Outage};
use crate::e2e::release::upgrade::PREVIOUS;
use crate::provision::{SEAWEEDFS, SEAWEEDFS_LARGE_DISK};

type Function = fn(&mut Suite<'_, '_>) -> anyhow::Result<()>;

/// One test in a lab.
pub struct Scenario {
    /// The name that selects it within its suite.
    pub name: &'static str,
    /// What a pass shows.
    pub claim: &'static str,
    pub uses: Uses,
    pub run: Function,
}

/// What a scenario finds when it starts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Uses {
    /// The shared lab, which it leaves healthy.
    SharedLab,
    /// The shared lab, which it leaves unusable.
    SharedLabLast,
    /// No lab. It starts one itself.
    NoLab,
}

const fn shared(name: &'static str, claim: &'static str, run: Function) -> Scenario {
    Scenario { name, claim, uses: Uses::SharedLab, run }
}

const fn last(name: &'static str, claim: &'static str, run: Function) -> Scenario {
    Scenario { name, claim, uses: Uses::SharedLabLast, run }
}

const fn own(name: &'static str, claim: &'static str, run: Function) -> Scenario {
    Scenario { name, claim, uses: Uses::NoLab, run }
}

const CLIENT: &str = "the client's suite passes through the load balancer";

/// The name of each suite, and its scenarios in the order in which they run.
pub const SUITES: &[(&str, &[Scenario])] = &[
    (
        "lab",
        &[
            own("migration_in", "an embedded store migrates into the lab under load and loses nothing", |suite| {
                suite.start_shared_lab()
            }),
            shared("quorum", "PostgreSQL has a primary, and commits wait for one of two standbys", |suite| suite.quorum()),
            shared("no_plaintext", "encrypted objects leave no plaintext in SeaweedFS, a dump or the WAL", |suite| {
                suite.no_plaintext()
            }),
            shared("conditional_writes", "exactly one of the conditional writers in three datacentres wins", |suite| {
                suite.race()
            }),
            shared("revoked_key", "every gateway refuses a revoked key within a second", |suite| suite.revoked()),
            shared("access_changes", "every gateway applies a changed policy, ACL or block within a second", |suite| {
                suite.access_changes()
            }),
            shared("dropped_responses", "dropped database responses lose no write and misreport none", |suite| {
                suite.dropped_responses()
            }),
            shared("sync", "aws s3 sync survives a killed datacentre, and doctor reports its replication slot", |suite| {
                suite.sync()
            }),
            shared("failover", "an approved failover loses no write and keeps requests linearizable", |suite| {
                suite.primary_is_lost(Kill)?;
                suite.gate_protects()
            }),
            shared("database_restore", "after a database restore, backed-up objects are readable and new writes work", |suite| {
                suite.restored()
            }),
            shared("partitioned_primary", "a partitioned primary is replaced and acknowledges nothing", |suite| {
                suite.cut_primary()
            }),
            last("migration_out", "the store migrates back to embedded mode", |suite| suite.migrate_out()),
        ],
    ),
    (
        "lab-self",
        &[
            shared("latency", "latency is added between datacentres and not within one", |suite| suite.delay()),
            shared("separate_clusters", "each datacentre has a separate SeaweedFS cluster", |suite| suite.separate_clusters()),
            shared("lose", "a COMMIT whose response is dropped still commits", |suite| suite.dropped_commit_response()),
            shared("cut", "a partitioned datacentre is silent, keeps running and keeps its connections", |suite| suite.cut()),
            shared("hang", "a hung datacentre does not stop the others and returns with its data", |suite| {
                suite.outage(Outage::Hang)
            }),
            shared("kill", "a killed datacentre does not stop the others and returns with its data", |suite| {
                suite.outage(Outage::Kill)
            }),
            last("down", "`down` leaves no process, network or file", |suite| suite.down()),
            own("interrupted_up", "a killed `up` leaves nothing", |suite| suite.killed_up(Killed::Up)),
            own("lost_guard", "`down` cleans up after `up` and its guard are killed", |suite| {
                suite.killed_up(Killed::UpAndGuard)
            }),
            own("stock_seaweedfs", "stock SeaweedFS serves reads but no writes with one datacentre killed", |suite| {
                suite.stock()
            }),
        ],
    ),
    (
        "lab-outages",
        &[
            shared("primary_killed", "under load: the primary's datacentre is killed", |suite| {
                suite.under_load(Kill, Which::Primary)
            }),
            shared("standby_hung", "under load: a standby's datacentre hangs", |suite| suite.under_load(Hang, Which::Other)),
            shared("standby_killed", "under load: a standby's datacentre is killed", |suite| {
                suite.under_load(Kill, Which::Other)
            }),
            shared("standby_partitioned", "under load: a standby's datacentre is partitioned", |suite| {
                suite.under_load(Cut, Which::Other)
            }),
            shared("primary_partitioned", "under load: the primary's datacentre is partitioned", |suite| {
                suite.under_load(Cut, Which::Primary)
            }),
        ],
    ),
    (
        "lab-partitions",
        &[
            shared("asymmetric_partition", "requests are linearizable in an asymmetric partition", |suite| {
                suite.asymmetric_partition()
            }),
            shared("delayed_feedback", "requests are linearizable with delayed standby feedback", |suite| {
                suite.delayed_feedback()
            }),
            shared("isolated_gateway", "a gateway that is partitioned with the old primary is not ready", |suite| {
                suite.isolated()
            }),
        ],
    ),
    (
        "lab-storage",
        &[
            shared("master_key_rotation", "encrypted objects survive a rotation of the master key", |suite| {
                suite.master_key_is_rotated()
            }),
            shared("lost_volume", "a lost volume is rebuilt from the other zones", |suite| suite.volume_is_lost()),
            shared("lost_cluster", "a lost SeaweedFS cluster is replaced and rebuilt", |suite| suite.cluster_is_lost()),
            own(
                "sharded_catalog",
                "a sharded catalog spreads its buckets, copies between shards and passes the audit",
                |suite| suite.sharded_catalog(),
            ),
            own("second_database", "the second catalog database fails over under load and loses no write", |suite| {
                suite.second_database_fails_over()
            }),
        ],
    ),
    (
        "lab-backup",
        &[own("destroyed_store", "a backup to MinIO survives a failover under load, and restores in both modes", |suite| {
            suite.backup_is_restored()
        })],
    ),
    (
        "lab-continuity",
        &[
            shared("primary_killed", "the primary's datacentre is killed, and no request fails", |suite| {
                suite.service_continues(Kill)
            }),
            shared("primary_partitioned", "the primary's datacentre is partitioned, and no request fails", |suite| {
                suite.service_continues(Cut)
            }),
            shared("primary_hung", "the primary's datacentre is hung, and no request fails", |suite| {
                suite.service_continues(Hang)
            }),
            shared("switchover", "a switchover fails no request", |suite| suite.switchover()),
            shared("paused_patroni", "while Patroni is paused, reads work and writes say why they fail", |suite| suite.paused()),
            shared("bad_link", "one datacentre's bad link causes no failover", |suite| suite.bad_link()),
            shared("planned_restart", "a restart of the primary causes no failover", |suite| suite.planned_restart()),
            shared("stuck_restart", "a restart that hangs causes a failover", |suite| suite.stuck_restart()),
            shared("returning_datacentre", "the old primary returns during the election, and no request fails", |suite| {
                suite.returns_during_election(Returning::Everything)
            }),
            shared("returning_server", "it returns without its Patroni, and no request fails", |suite| {
                suite.returns_during_election(Returning::AllButPatroni)
            }),
            shared("stalled_replication", "Patroni fails over although both standbys lag by a WAL segment", |suite| {
                suite.stalled_replication()
            }),
            shared("lagging_candidate", "a switchover to a standby that lags loses no write", |suite| suite.lagging_candidate()),
            shared("no_primary", "without a primary, the catalog's status names each server's error", |suite| {
                suite.status_without_primary()
            }),
        ],
    ),
    (
        "lab-sequences",
        &[
            own("gate_faults", "a full WAL disk, a hung hook, dead watchers and an interrupted rewind lose no write", |suite| {
                suite.gate_faults()
            }),
            own("random_faults", "random sequences of faults lose no write, and service returns unaided", |suite| {
                suite.random_faults()
            }),
        ],
    ),
    (
        "lab-load",
        &[
            shared("overload", "minutes of overload cause no failover", |suite| suite.overload()),
            own("waiting_writers", "reads are served while more writers wait than a gateway admits", |suite| {
                suite.waiting_writers()
            }),
            own("slots_standard", "six gateways write to 8 volume slots of the standard build without filling them", |suite| {
                suite.six_gateways(&SEAWEEDFS)
            }),
            own(
                "slots_large_disk",
                "six gateways write to 8 volume slots of the large-disk build without filling them",
                |suite| suite.six_gateways(&SEAWEEDFS_LARGE_DISK),
            ),
        ],
    ),
    (
        "lab-flood",
        &[
            own("five_minutes", "2,100 writers are slowed down, another tenant is not, and the alert fires", |suite| {
                suite.flood()
            }),
            own("primary_killed", "requests are linearizable when the primary's datacentre is killed in a flood", |suite| {
                suite.failover_in_flood()
            }),
        ],
    ),
    (
        "lab-read-pauses",
        &[
            shared("primary_killed", "the primary's datacentre is killed, and reads of an old object hardly pause", |suite| {
                suite.reads_continue(Kill)
            }),
            shared(
                "primary_partitioned",
                "the primary's datacentre is partitioned, and reads of an old object hardly pause",
                |suite| suite.reads_continue(Cut),
            ),
            shared("primary_hung", "the primary's datacentre is hung, and reads of an old object hardly pause", |suite| {
                suite.reads_continue(Hang)
            }),
        ],
    ),
    (
        "lab-upgrade",
        &[own("from_latest", "a rolling upgrade from the latest release fails no request", |suite| {
            suite.rolling_upgrade(&PREVIOUS)
        })],
    ),
    (
        "lab-clients",
        &[
            shared("aws_1", CLIENT, |suite| suite.client_suite("e2e-aws-1")),
            shared("aws_2", CLIENT, |suite| suite.client_suite("e2e-aws-2")),
            shared("boto3", CLIENT, |suite| suite.client_suite("e2e-boto3")),
            shared("rclone", CLIENT, |suite| suite.client_suite("e2e-rclone")),
            shared("restic", CLIENT, |suite| suite.client_suite("e2e-restic")),
            shared("mc", CLIENT, |suite| suite.client_suite("e2e-mc")),
            shared("s3cmd", CLIENT, |suite| suite.client_suite("e2e-s3cmd")),
            shared("sdk_go", CLIENT, |suite| suite.client_suite("e2e-sdk-go")),
            shared("sdk_java_2", CLIENT, |suite| suite.client_suite("e2e-sdk-java")),
            shared("sdk_javascript", CLIENT, |suite| suite.client_suite("e2e-sdk-javascript")),
        ],
    ),
];

#[cfg(test)]
mod tests {
    use super::SUITES;

    #[test]
    fn every_scenario_belongs_to_a_step_and_can_be_selected_alone() {
        for (suite, scenarios) in SUITES {
            assert!(crate::steps::all().any(|step| step.name == *suite), "{suite} is not a step");
            for scenario in *scenarios {
                let selected = scenarios.iter().filter(|other| other.name.contains(scenario.name));
                assert_eq!(selected.count(), 1, "{suite}: {}", scenario.name);
            }
        }
    }
}
