//! The suites that run three datacentres: in the lab, on hosts and on Kubernetes.

use crate::e2e::{hosts, pods};
use crate::steps::{Load, SUITE, Step, Tier};
use crate::{lab, provision};

/// `xtask/src/lab/suite/table.rs` has the scenarios for each name.
const LAB: Step = Step { tier: Tier::Extended, needs: lab::TRIAL_NEEDS, run: lab::trial, ..SUITE };
/// The scenarios on hosts and on three nodes assert that no request fails.
const HOSTS: Step = Step { tier: Tier::Extended, needs: hosts::TOOLS, load: Load::Exclusive, ..SUITE };
const NODES: Step = Step { needs: pods::THREE_NODES, ..HOSTS };

/// What a gateway's behaviour during a failover depends on.
const FAILOVER_PATHS: &[&str] = &[
    "crates/cairn-catalog/src/postgres/",
    "crates/cairn/src/cluster/templates/",
    "crates/cairn-promotion/",
    "xtask/src/lab/suite/continuity.rs",
    "xtask/src/lab/suite/elections.rs",
    "xtask/src/lab/suite/gate.rs",
    "tests/cluster/lab/continuity.py",
];
const HOST_PATHS: &[&str] = &[
    "crates/cairn/src/cluster/",
    "packaging/",
    "charts/cairn/files/log_queue.py",
    "docs/getting-started/three-datacentres.md",
    "docs/operations/backup-and-restore.md",
    "docs/operations/clustered-backup.md",
    "docs/operations/hosts.md",
    "docs/operations/recover-hosts.md",
    "tests/cluster/hosts/",
    "xtask/src/e2e/hosts.rs",
];
const CHART_PATHS: &[&str] =
    &["charts/cairn/", "crates/cairn-operator/src/", "tests/cluster/kubernetes/", "xtask/src/e2e/pods.rs"];

pub const STEPS: &[Step] = &[
    Step {
        name: "lab",
        what: "three datacentres of real services lose no write and grant no revoked access under faults, and after a restore",
        tier: Tier::Default,
        seconds: 472,
        cpu_seconds: 314,
        ..LAB
    },
    Step {
        name: "lab-self",
        what: "each fault of the lab has its intended effect, and no lab is left behind",
        paths: &["xtask/src/lab"],
        seconds: 240,
        cpu_seconds: 150,
        ..LAB
    },
    Step {
        name: "lab-outages",
        what: "under load, a datacentre with or without the primary is killed, hung or partitioned, and no write is lost",
        paths: &[
            "crates/cairn-replica/src/",
            "crates/cairn-zone/src/seaweedfs/",
            "xtask/src/lab/suite/gateways.rs",
            "tests/cluster/lab/client.py",
        ],
        seconds: 540,
        cpu_seconds: 600,
        ..LAB
    },
    Step {
        name: "lab-partitions",
        what: "requests are linearizable in an asymmetric partition and with delayed standbys",
        paths: FAILOVER_PATHS,
        seconds: 300,
        cpu_seconds: 240,
        ..LAB
    },
    Step {
        name: "lab-storage",
        what: "in the lab, a lost volume and a lost cluster are rebuilt, the master key is rotated, and the catalog is sharded",
        paths: &[
            "crates/cairn-replica/src/jobs",
            "crates/cairn-zone/src/seaweedfs/",
            "crates/cairn-store/src/encryption/",
            "crates/cairn-store/src/losses",
            "crates/cairn-store/src/model/data_key.rs",
            "crates/cairn-store/src/model/frames.rs",
            "crates/cairn-store/src/sharding",
            "xtask/src/lab/suite/databases.rs",
            "xtask/src/lab/suite/encryption.rs",
            "xtask/src/lab/suite/lost.rs",
        ],
        seconds: 600,
        cpu_seconds: 400,
        ..LAB
    },
    Step {
        name: "lab-backup",
        what: "a backup to MinIO survives a failover under load, and restores the destroyed store in both modes",
        paths: &[
            "crates/cairn-maintenance/src/backup",
            "crates/cairn-admin-server/src/backups/",
            "crates/cairn-remote/src/backups.rs",
            "crates/cairn/src/backup",
            "xtask/src/lab/suite/backup.rs",
            "tests/cluster/backup_oracle.py",
            "tests/cluster/lab/backup.py",
        ],
        seconds: 200,
        cpu_seconds: 220,
        ..LAB
    },
    Step {
        name: "lab-continuity",
        what: "no request fails when the primary's datacentre is lost, or the primary is moved or restarted",
        paths: FAILOVER_PATHS,
        load: Load::Exclusive,
        seconds: 980,
        cpu_seconds: 800,
        ..LAB
    },
    Step {
        name: "lab-sequences",
        what: "random sequences of faults lose no write, keep requests linearizable, and need no administrator",
        paths: &[
            "crates/cairn-catalog/src/postgres/",
            "crates/cairn/src/cluster/templates/",
            "crates/cairn-promotion/",
            "xtask/src/lab/suite/elections.rs",
            "xtask/src/lab/suite/sequences",
            "xtask/src/lab/wal_disk.rs",
            "tests/cluster/lab/continuity.py",
        ],
        load: Load::Exclusive,
        seconds: 700,
        cpu_seconds: 650,
        ..LAB
    },
    Step {
        name: "lab-load",
        what: "overload causes no failover, waiting writers do not block reads, and six gateways do not fill the volume slots",
        paths: &[
            "crates/cairn-catalog/src/postgres/pool.rs",
            "crates/cairn-catalog/src/postgres/failover/primary_monitor",
            "crates/cairn-s3/src/http/",
            "crates/cairn-zone/src/seaweedfs/",
            "xtask/src/lab/suite/capacity.rs",
            "xtask/src/lab/suite/continuity.rs",
            "tests/cluster/lab/continuity.py",
            "tests/cluster/lab/steady_writes.py",
        ],
        load: Load::Exclusive,
        seconds: 600,
        cpu_seconds: 700,
        ..LAB
    },
    Step {
        name: "lab-flood",
        what: "a flood of writes slows only its own tenant down, raises the alert, and loses nothing in a failover",
        paths: &["crates/cairn-catalog/src/commit_queue", "xtask/src/lab/suite/flood.rs", "tests/cluster/lab/flood.py"],
        needs: &[
            &provision::NAMESPACES,
            &provision::SEAWEEDFS,
            &provision::POSTGRESQL,
            &provision::ETCD,
            &provision::PATRONI,
            &provision::HAPROXY,
            &provision::BOTO3,
            &provision::PROMTOOL,
        ],
        load: Load::Exclusive,
        seconds: 600,
        cpu_seconds: 900,
        ..LAB
    },
    Step {
        name: "lab-read-pauses",
        what: "the loss of the primary's datacentre delays the read of an old object by at most 1.5 s",
        // It checks a latency target, which the debug binary and slow machines miss.
        tier: Tier::Release,
        load: Load::Exclusive,
        seconds: 360,
        cpu_seconds: 300,
        ..LAB
    },
    Step {
        name: "lab-upgrade",
        what: "a rolling upgrade from the latest release fails no request, and finalizing locks its gateways out",
        tier: Tier::Release,
        load: Load::Exclusive,
        seconds: 240,
        cpu_seconds: 270,
        ..LAB
    },
    Step {
        name: "lab-clients",
        what: "the suites of the client tools and SDKs pass through the lab's load balancer",
        tier: Tier::Release,
        load: Load::Exclusive,
        seconds: 1800,
        cpu_seconds: 2400,
        ..LAB
    },
    Step {
        name: "cairn-host",
        what: "the hosts' program finds gaps in the WAL, chooses the timeline to restore, and keeps a standby that may be needed",
        needs: &[&provision::BOTO3],
        needs_build: false,
        seconds: 15,
        cpu_seconds: 6,
        minutes_max: 5,
        run: hosts::unit,
        ..SUITE
    },
    Step {
        name: "hosts-install",
        what: "three Debian 13 hosts install as documented, refuse strangers, take a new disk and report mistakes",
        paths: HOST_PATHS,
        seconds: 1000,
        cpu_seconds: 800,
        run: |context| hosts::run(context, "cluster/hosts/test_install.py"),
        ..HOSTS
    },
    Step {
        name: "hosts-maintenance",
        what: "three hosts take turns to reboot and to upgrade their packages, and no request fails",
        paths: HOST_PATHS,
        seconds: 1100,
        cpu_seconds: 800,
        run: |context| hosts::run(context, "cluster/hosts/test_maintenance.py"),
        ..HOSTS
    },
    Step {
        name: "hosts-outages",
        what: "hosts rejoin after a partition, a long outage, a reinstallation and a power cut, and no write is lost",
        tier: Tier::Release,
        seconds: 1400,
        cpu_seconds: 1000,
        run: |context| hosts::run(context, "cluster/hosts/test_outages.py"),
        ..HOSTS
    },
    Step {
        name: "hosts-backup",
        what: "the hosts' backup passes its test, and reports no point after a gap",
        paths: HOST_PATHS,
        seconds: 700,
        cpu_seconds: 500,
        run: |context| hosts::run(context, "cluster/hosts/test_backup.py"),
        ..HOSTS
    },
    Step {
        name: "hosts-restore",
        what: "hosts recover from a failed disk, a lost datacentre and a lost catalog, which is also restored to a time",
        tier: Tier::Release,
        seconds: 2350,
        cpu_seconds: 1050,
        run: |context| hosts::run(context, "cluster/hosts/test_restore.py"),
        ..HOSTS
    },
    Step {
        name: "hosts-store-backup",
        what: "three hosts back up the whole store, and empty hosts restore it with only its address and the master key",
        tier: Tier::Release,
        seconds: 600,
        cpu_seconds: 500,
        run: |context| hosts::run(context, "cluster/hosts/test_store_backup.py"),
        ..HOSTS
    },
    Step {
        name: "hosts-upgrade",
        what: "hosts are upgraded from the latest release and rolled back as documented, and no request fails",
        tier: Tier::Release,
        seconds: 1800,
        cpu_seconds: 1400,
        run: |context| hosts::run(context, "cluster/hosts/test_upgrade.py"),
        ..HOSTS
    },
    Step {
        name: "hosts-postgresql",
        what: "hosts go from PostgreSQL 17 to 18 despite power cuts, lose no write, and restore backups of both versions",
        tier: Tier::Release,
        seconds: 2260,
        cpu_seconds: 950,
        run: |context| hosts::run(context, "cluster/hosts/test_postgresql.py"),
        ..HOSTS
    },
    Step {
        name: "hosts-rotation",
        what: "hosts replace their CA and passwords without a failed request, and then reject a removed host's files",
        tier: Tier::Release,
        seconds: 1220,
        cpu_seconds: 950,
        run: |context| hosts::run(context, "cluster/hosts/test_rotation.py"),
        ..HOSTS
    },
    Step {
        name: "pods",
        what: "the chart on one real Kubernetes node: a pod uses a Bucket, a volume is replaced, and a backup is restored",
        tier: Tier::Extended,
        paths: &[
            "charts/cairn/",
            "crates/cairn-operator/src/",
            "Dockerfile",
            "docs/operations/backup-and-restore.md",
            "docs/operations/recover-kubernetes.md",
            "tests/cluster/kubernetes/",
            "xtask/src/e2e/pods.rs",
        ],
        needs: pods::ONE_NODE,
        seconds: 150,
        cpu_seconds: 100,
        minutes_max: 20,
        run: pods::one_node,
        ..SUITE
    },
    Step {
        name: "pods-cosi",
        what: "on three Kubernetes nodes, the COSI driver's keys outlive a switchover and can be revoked",
        paths: &[
            "charts/cairn/templates/cosi",
            "crates/cairn-operator/src/cosi",
            "tests/cluster/kubernetes/cosi.py",
            "tests/cluster/kubernetes/test_cosi.py",
        ],
        seconds: 420,
        cpu_seconds: 450,
        run: |context| pods::three_nodes(context, "cluster/kubernetes/test_cosi.py"),
        ..NODES
    },
    Step {
        name: "pods-drain",
        what: "each of three Kubernetes nodes is drained as documented, and no request fails",
        paths: CHART_PATHS,
        seconds: 720,
        cpu_seconds: 1100,
        run: |context| pods::three_nodes(context, "cluster/kubernetes/test_drain.py"),
        ..NODES
    },
    Step {
        name: "pods-failover",
        what: "a Kubernetes node is killed, hung or partitioned, requests pause for seconds, and none fails",
        tier: Tier::Release,
        seconds: 3200,
        cpu_seconds: 4400,
        run: |context| pods::three_nodes(context, "cluster/kubernetes/test_failover.py"),
        ..NODES
    },
    Step {
        name: "pods-gate",
        what: "CloudNativePG promotes only the instance that Cairn has approved, or that an administrator has chosen",
        tier: Tier::Release,
        seconds: 1500,
        cpu_seconds: 2200,
        run: |context| pods::three_nodes(context, "cluster/kubernetes/test_gate.py"),
        ..NODES
    },
    Step {
        name: "pods-standbys",
        what: "a PostgreSQL standby that cannot follow is rewound or cloned",
        tier: Tier::Release,
        seconds: 1300,
        cpu_seconds: 1800,
        run: |context| pods::three_nodes(context, "cluster/kubernetes/test_standbys.py"),
        ..NODES
    },
    Step {
        name: "pods-stability",
        what: "neither overload nor an outage of the API server causes a failover on Kubernetes",
        tier: Tier::Release,
        seconds: 1000,
        cpu_seconds: 1500,
        run: |context| pods::three_nodes(context, "cluster/kubernetes/test_stability.py"),
        ..NODES
    },
    Step {
        name: "pods-restore",
        what: "the catalog's backup on Kubernetes is repaired and restored as documented",
        tier: Tier::Release,
        seconds: 4500,
        cpu_seconds: 5000,
        run: |context| pods::three_nodes(context, "cluster/kubernetes/test_restore.py"),
        ..NODES
    },
    Step {
        name: "pods-store-backup",
        what: "a store on three Kubernetes nodes is backed up to a bucket, destroyed, and restored by a new release",
        tier: Tier::Release,
        seconds: 600,
        cpu_seconds: 700,
        run: |context| pods::three_nodes(context, "cluster/kubernetes/test_store_backup_clusters.py"),
        ..NODES
    },
    Step {
        name: "pods-recovery",
        what: "on Kubernetes, the documented commands recover from a failed disk, a lost datacentre and a lost catalog",
        tier: Tier::Release,
        seconds: 860,
        cpu_seconds: 1300,
        run: |context| pods::three_nodes(context, "cluster/kubernetes/test_recovery.py"),
        ..NODES
    },
    Step {
        name: "pods-upgrade",
        what: "helm upgrade from a release on three Kubernetes nodes fails no request and restarts no database without need",
        tier: Tier::Release,
        seconds: 3000,
        cpu_seconds: 3900,
        run: |context| pods::three_nodes(context, "cluster/kubernetes/test_upgrade.py"),
        ..NODES
    },
];
