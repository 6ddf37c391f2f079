//! The Python suites that start their own servers.
//!
//! A directory's `test_*.py` files belong to its default suite, apart from the tests with the marker `extended`. Any other file
//! with tests is named here. Most tests wait for the gateway's timers, so a suite has more workers than the machine has cores.

use crate::e2e::own_servers::{
    all, extended, run, run_beside, run_sharded, run_with_history, run_with_load, run_with_mounts, unmarked,
};
use crate::provision::{
    AWS_CLI_1, BOTO3, CURL, DATA_LAKE, ETCD, GARAGE, KAFKA, KUBERNETES, MAVEN, MC, MINIO, NGINX, POSTGRESQL, RCLONE, RESTIC,
    SEAWEEDFS, Tool, VAULT,
};
use crate::provision::{HAPROXY, PATRONI, S3_LOG_PARSE, SIDECAR_BARMAN, STRACE};
use crate::steps::{BENCHMARK, Load, SUITE, Step, Tier};

const CLUSTER: &[&Tool] = &[&BOTO3, &POSTGRESQL, &SEAWEEDFS];
const WITH_MINIO: &[&Tool] = &[&BOTO3, &POSTGRESQL, &SEAWEEDFS, &MINIO, &MC];
const WITH_MINIO_AND_AWS: &[&Tool] = &[&BOTO3, &POSTGRESQL, &SEAWEEDFS, &MINIO, &MC, &AWS_CLI_1];
const WITH_PATRONI: &[&Tool] = &[&BOTO3, &POSTGRESQL, &SEAWEEDFS, &ETCD, &PATRONI];
const WITH_NGINX: &[&Tool] = &[&BOTO3, &POSTGRESQL, &SEAWEEDFS, &NGINX];

/// What the behaviour of a catalog with several databases depends on.
const SHARDING_PATHS: &[&str] = &[
    "tests/harness/",
    "tests/cluster/sharded/",
    "tests/gateway/tenants/",
    "crates/cairn/src/databases.rs",
    "crates/cairn-admin-api/src/",
    "crates/cairn-admin-server/src/",
    "crates/cairn-engines/src/clustered/",
    "crates/cairn-store/src/databases",
    "crates/cairn-store/src/jobs.rs",
    "crates/cairn-store/src/sharding",
];

pub const STEPS: &[Step] = &[
    Step {
        name: "catalog-copies",
        what: "restores, clones and swapped snapshots of a catalog or a zone do no harm to the store",
        needs: CLUSTER,
        seconds: 259,
        cpu_seconds: 120,
        minutes_max: 20,
        run: |context| run(context, all(&["cluster/restores_and_clones"], 5)),
        ..SUITE
    },
    Step {
        name: "elections",
        what: "Patroni promotes no server that lacks an acknowledged write, and elections resume",
        needs: WITH_PATRONI,
        seconds: 180,
        cpu_seconds: 240,
        minutes_max: 30,
        run: |context| run(context, unmarked(&["cluster/elections"], 4)),
        ..SUITE
    },
    Step {
        name: "elections-extended",
        what: "a failed candidate gives way, a returning server rejoins, and every loss of redundancy is reported",
        tier: Tier::Extended,
        paths: &["tests/cluster/elections/", "crates/cairn-promotion/", "crates/cairn-catalog/src/postgres/failover/"],
        needs: WITH_PATRONI,
        seconds: 600,
        cpu_seconds: 400,
        minutes_max: 30,
        run: |context| run(context, extended(&["cluster/elections"], 3)),
        ..SUITE
    },
    Step {
        name: "backup-reporter",
        what: "with the chart's scripts and real Barman, changes reach the archive, and no incomplete restore passes its review",
        needs: &[&BOTO3, &POSTGRESQL, &SEAWEEDFS, &SIDECAR_BARMAN],
        seconds: 140,
        cpu_seconds: 55,
        minutes_max: 15,
        run: |context| run(context, all(&["cluster/catalog_backup"], 2)),
        ..SUITE
    },
    Step {
        name: "clustered-faults",
        what: "pairs of faults on SeaweedFS lose nothing that is left, and no command abandons data without consent",
        needs: CLUSTER,
        seconds: 390,
        cpu_seconds: 260,
        minutes_max: 20,
        run: |context| run(context, unmarked(&["cluster/zone_faults"], 8)),
        ..SUITE
    },
    Step {
        name: "clustered-reports",
        what: "servers that share a datacentre or a host are reported, and a refused PostgreSQL certificate is explained",
        tier: Tier::Extended,
        paths: &[
            "tests/harness/",
            "tests/cluster/zone_faults/",
            "crates/cairn-admin-server/src/",
            "crates/cairn-catalog/src/postgres/",
            "crates/cairn-engines/src/clustered/",
            "crates/cairn/src/doctor/",
        ],
        needs: CLUSTER,
        seconds: 80,
        cpu_seconds: 50,
        minutes_max: 20,
        run: |context| run(context, extended(&["cluster/zone_faults"], 3)),
        ..SUITE
    },
    Step {
        name: "sharded",
        what: "two catalog databases share their settings and their trash, and an outage or a restore of one hides no bucket",
        needs: CLUSTER,
        seconds: 110,
        cpu_seconds: 130,
        minutes_max: 20,
        run: |context| run(context, unmarked(&["cluster/sharded"], 6)),
        ..SUITE
    },
    Step {
        name: "sharded-workload",
        what: "a random workload loses no acknowledged object while either catalog database is killed, hangs or is restored",
        needs: CLUSTER,
        seconds: 85,
        cpu_seconds: 80,
        minutes_max: 60,
        run: |context| run(context, all(&["cluster/sharded_workload"], 2)),
        ..SUITE
    },
    Step {
        name: "second-faults",
        what: "bad sectors, lost zones, full and unmounted disks: no last copy is given up, and no loss is reported as healthy",
        needs: CLUSTER,
        seconds: 156,
        cpu_seconds: 112,
        minutes_max: 20,
        run: |context| run_with_mounts(context, all(&["gateway/disk_faults"], 4)),
        ..SUITE
    },
    Step {
        name: "erasure-coding",
        what: "converted objects survive a zone and a disk, a migration and a catalog restore, in both modes",
        needs: CLUSTER,
        seconds: 235,
        cpu_seconds: 124,
        minutes_max: 30,
        run: |context| run(context, all(&["cluster/scale/erasure_coding.py"], 6)),
        ..SUITE
    },
    Step {
        name: "vault",
        what: "Vault wraps the master key through rotations, outages, an upgrade and a migration, with no key on the disks",
        needs: &[&BOTO3, &POSTGRESQL, &SEAWEEDFS, &VAULT],
        seconds: 112,
        cpu_seconds: 64,
        minutes_max: 20,
        run: |context| run(context, all(&["gateway/vault"], 2)),
        ..SUITE
    },
    Step {
        name: "imports",
        what: "buckets and users move in from MinIO while clients use them, and no data is lost or access widened",
        needs: WITH_MINIO,
        seconds: 189,
        cpu_seconds: 151,
        minutes_max: 30,
        run: |context| run_with_history(context, unmarked(&["gateway/imports"], 2)),
        ..SUITE
    },
    Step {
        name: "changes",
        what: "a lost store is recovered from a verified replica or a remote backup, and a rewind undoes damage",
        needs: WITH_MINIO_AND_AWS,
        seconds: 103,
        cpu_seconds: 86,
        minutes_max: 20,
        run: |context| run(context, unmarked(&["gateway/changes"], 2)),
        ..SUITE
    },
    Step {
        name: "tenants",
        what: "tenants are isolated, suspended and terminated, and their users get only what policies allow, in both modes",
        needs: CLUSTER,
        seconds: 113,
        cpu_seconds: 74,
        minutes_max: 20,
        run: |context| run(context, unmarked(&["gateway/tenants"], 3)),
        ..SUITE
    },
    Step {
        name: "audit-trail",
        what: "the bucket history names who deleted an object, and it and the server access logs stay within their tenant",
        needs: &[&BOTO3, &MC, &S3_LOG_PARSE],
        seconds: 13,
        cpu_seconds: 5,
        minutes_max: 10,
        run: |context| run(context, unmarked(&["gateway/audit_trail"], 1)),
        ..SUITE
    },
    Step {
        name: "audit-trail-extended",
        what: "every operation through three gateways is logged once; the history's limits, and lost lines",
        tier: Tier::Extended,
        paths: &[
            "tests/harness/",
            "tests/gateway/audit_trail/",
            "tests/gateway/tenants/",
            "crates/cairn-store/src/history",
            "crates/cairn-store/src/author.rs",
            "crates/cairn-store/src/requests",
            "crates/cairn-s3/src/server_log",
            "crates/cairn-s3/src/observe/",
            "crates/cairn-s3/src/operation/table.rs",
        ],
        needs: &[&BOTO3, &POSTGRESQL, &SEAWEEDFS, &MC, &CURL, &HAPROXY, &S3_LOG_PARSE],
        seconds: 50,
        cpu_seconds: 31,
        minutes_max: 20,
        run: |context| run(context, extended(&["gateway/audit_trail"], 3)),
        ..SUITE
    },
    Step {
        name: "growth",
        what: "no admin endpoint and no job reads more in a store of ten times the size than it has declared",
        tier: Tier::Extended,
        paths: &[
            "tests/harness/",
            "tests/gateway/growth/",
            "crates/cairn-admin-",
            "crates/cairn-console/src/",
            "crates/cairn-maintenance/src/",
            "crates/cairn-remote/src/",
            "crates/cairn-replica/src/jobs",
            "crates/cairn-store/src/",
            "crates/cairn/src/metrics/",
        ],
        needs: CLUSTER,
        seconds: 65,
        cpu_seconds: 30,
        minutes_max: 15,
        run: |context| run(context, all(&["gateway/growth"], 1)),
        ..SUITE
    },
    Step {
        name: "round-trips",
        what: "every S3 operation stays within its budget of round trips to the catalog",
        tier: Tier::Extended,
        paths: &[
            "tests/harness/",
            "tests/gateway/round_trips/",
            "tests/gateway/changes/receivers.py",
            "tests/gateway/tenants/iam.py",
            "crates/cairn-catalog/src/postgres/",
            "crates/cairn-s3/src/operation/",
            "crates/cairn-store/src/objects/",
        ],
        needs: CLUSTER,
        // On a busy machine, every request lasts long enough to overlap a background query.
        load: Load::Exclusive,
        seconds: 60,
        cpu_seconds: 40,
        minutes_max: 15,
        run: |context| run(context, all(&["gateway/round_trips"], 1)),
        ..SUITE
    },
    Step {
        name: "many-disks",
        what: "writes and rebuilds use all volume servers, slow ones are avoided and named, and zones change over to TLS",
        tier: Tier::Extended,
        paths: &[
            "tests/harness/",
            "tests/cluster/many_disks/",
            "crates/cairn/src/tls",
            "crates/cairn-engines/src/clustered/volume_servers.rs",
            "crates/cairn/src/doctor/hardware/",
            "tests/cluster/zone_faults/zones.py",
            "crates/cairn-replica/src/zones",
            "crates/cairn-zone/src/disk_health.rs",
            "crates/cairn-zone/src/seaweedfs/",
        ],
        needs: &[&BOTO3, &POSTGRESQL, &SEAWEEDFS, &STRACE],
        seconds: 510,
        cpu_seconds: 150,
        minutes_max: 30,
        run: |context| run(context, all(&["cluster/many_disks"], 1)),
        ..SUITE
    },
    Step {
        name: "large-repairs",
        what: "a volume server is drained, another is lost, and three gateways rebuild a zone",
        tier: Tier::Extended,
        paths: &[
            "tests/harness/",
            "tests/cluster/scale/",
            "crates/cairn-replica/src/jobs",
            "crates/cairn-replica/src/volume_index.rs",
            "crates/cairn-zone/src/seaweedfs/",
        ],
        needs: CLUSTER,
        seconds: 410,
        cpu_seconds: 100,
        minutes_max: 20,
        run: |context| run(context, all(&["cluster/scale/test_repair.py"], 3)),
        ..SUITE
    },
    Step {
        name: "vault-kubernetes",
        what: "a gateway logs in to Vault with the token of a real Kubernetes API server",
        tier: Tier::Extended,
        paths: &["tests/harness/", "tests/gateway/vault/", "crates/cairn/src/master_key/"],
        needs: &[&BOTO3, &VAULT, &KUBERNETES, &ETCD],
        seconds: 40,
        cpu_seconds: 15,
        minutes_max: 20,
        run: |context| run(context, all(&["gateway/vault/kubernetes_auth.py"], 1)),
        ..SUITE
    },
    Step {
        name: "imports-extended",
        what: "imports from SeaweedFS, Garage, Cairn and imitated clouds, checked with rclone, restic and Delta Lake",
        tier: Tier::Extended,
        paths: &[
            "tests/harness/",
            "tests/gateway/imports/",
            "crates/cairn-remote/src/client/",
            "crates/cairn-remote/src/imports/",
            "crates/cairn-store/src/objects/import.rs",
            "crates/cairn-s3/src/xml/import.rs",
            "crates/cairn-admin-client/src/commands/import",
        ],
        needs: &[&BOTO3, &POSTGRESQL, &SEAWEEDFS, &MINIO, &RCLONE, &RESTIC, &DATA_LAKE, &GARAGE],
        seconds: 120,
        cpu_seconds: 90,
        minutes_max: 20,
        run: |context| run(context, extended(&["gateway/imports"], 2)),
        ..SUITE
    },
    Step {
        name: "changes-extended",
        what: "the formats, filters and backlogs of notifications, replication after a migration, a large rewind, unattended backups",
        tier: Tier::Extended,
        paths: &[
            "tests/harness/",
            "tests/gateway/changes/",
            "crates/cairn-admin-server/src/backups/",
            "crates/cairn-remote/src/client/",
            "crates/cairn-remote/src/delivery/",
            "crates/cairn-s3/src/operation/bucket_notification.rs",
            "crates/cairn-store/src/objects/rewind.rs",
            "crates/cairn-maintenance/src/migration.rs",
        ],
        needs: WITH_MINIO,
        seconds: 300,
        cpu_seconds: 100,
        minutes_max: 20,
        run: |context| run_with_load(context, extended(&["gateway/changes"], 3)),
        ..SUITE
    },
    Step {
        name: "overwrite-loop",
        what: "on small disks, kept versions fail no write of a loop of overwrites, which cannot push out its first victims",
        tier: Tier::Extended,
        paths: &["tests/gateway/disk_faults/overwrite_loop.py", "crates/cairn-store/src/undo"],
        needs: CLUSTER,
        // It compares the failures of two stores that run side by side.
        load: Load::Exclusive,
        seconds: 600,
        cpu_seconds: 600,
        minutes_max: 40,
        run: |context| run_with_mounts(context, all(&["gateway/disk_faults/overwrite_loop.py"], 1)),
        ..SUITE
    },
    Step {
        name: "change-faults",
        what: "every change reaches a webhook, Kafka, MinIO and Cairn under kill -9, a failover and outages",
        tier: Tier::Extended,
        paths: &[
            "tests/harness/",
            "tests/gateway/changes/",
            "crates/cairn-remote/src/client/",
            "crates/cairn-remote/src/delivery/",
        ],
        needs: &[&BOTO3, &POSTGRESQL, &SEAWEEDFS, &MINIO, &MAVEN, &KAFKA],
        seconds: 240,
        cpu_seconds: 150,
        minutes_max: 20,
        run: |context| run(context, all(&["gateway/changes/faults.py"], 3)),
        ..SUITE
    },
    Step {
        name: "tenants-extended",
        what: "every operation is billed, traced and held to its quota and rate limit, in both modes",
        tier: Tier::Extended,
        paths: &[
            "tests/harness/",
            "tests/gateway/tenants/",
            "tests/gateway/changes/receivers.py",
            "crates/cairn-store/src/metering",
            "crates/cairn-catalog/src/state/metering.rs",
            "crates/cairn-catalog/src/state/quota.rs",
            "crates/cairn-store/src/requests",
            "crates/cairn-admin-server/src/",
            "crates/cairn-policy/src/",
            "crates/cairn-s3/src/auth/mismatch.rs",
            "crates/cairn-s3/src/observe/",
            "crates/cairn-s3/src/operation/",
            "crates/cairn-s3/src/http/admission",
            "crates/cairn-console/src/",
        ],
        needs: CLUSTER,
        seconds: 120,
        cpu_seconds: 90,
        minutes_max: 20,
        run: |context| run(context, extended(&["gateway/tenants"], 3)),
        ..SUITE
    },
    Step {
        name: "sharded-admin",
        what: "the clustered tests of the admin API pass with all buckets in a second catalog database",
        tier: Tier::Extended,
        paths: SHARDING_PATHS,
        needs: WITH_MINIO_AND_AWS,
        seconds: 230,
        cpu_seconds: 170,
        minutes_max: 20,
        run: |context| run_sharded(context, &["gateway/tenants", "gateway/changes"], 3),
        ..SUITE
    },
    Step {
        name: "sharded-extended",
        what: "each endpoint and job does what it declares while one of two catalog databases is down, and drains continue",
        tier: Tier::Extended,
        paths: SHARDING_PATHS,
        needs: CLUSTER,
        seconds: 400,
        cpu_seconds: 150,
        minutes_max: 20,
        run: |context| run(context, extended(&["cluster/sharded"], 2)),
        ..SUITE
    },
    Step {
        name: "metering-faults",
        what: "three gateways meter a workload exactly through a failover, and lose at most 10 s to kill -9",
        tier: Tier::Extended,
        paths: &[
            "tests/harness/",
            "tests/gateway/tenants/",
            "crates/cairn-store/src/metering",
            "crates/cairn-catalog/src/state/metering.rs",
        ],
        needs: CLUSTER,
        seconds: 90,
        cpu_seconds: 30,
        minutes_max: 20,
        run: |context| run(context, all(&["gateway/tenants/faults.py"], 1)),
        ..SUITE
    },
    Step {
        name: "import-benchmark",
        what: "measures the speed of an import beside rclone's, and its memory for ten times the objects",
        needs: &[&BOTO3, &POSTGRESQL, &SEAWEEDFS, &MINIO, &RCLONE],
        run: |context| run(context, all(&["gateway/imports/benchmark.py"], 1)),
        ..BENCHMARK
    },
    Step {
        name: "change-benchmark",
        what: "measures the rate of PUTs with a webhook beside that without one, and the latency of an event",
        needs: WITH_NGINX,
        run: |context| run_with_load(context, all(&["gateway/changes/benchmark.py"], 1)),
        ..BENCHMARK
    },
    Step {
        name: "tenant-benchmark",
        what: "measures a quiet tenant's latency beside a flood, the accuracy and cost of limits, and the time to export a month",
        needs: WITH_NGINX,
        minutes_max: 45,
        run: |context| run_beside(context, "0.7.0", all(&["gateway/tenants/benchmark.py"], 1)),
        ..BENCHMARK
    },
    Step {
        name: "erasure-benchmark",
        what: "measures the rate of erasure-coded reads beside MinIO's, and of conversion beside PUTs",
        needs: &[&BOTO3, &MINIO, &CURL],
        run: |context| run_with_load(context, all(&["cluster/scale/erasure_benchmark.py"], 1)),
        ..BENCHMARK
    },
    Step {
        name: "commit-benchmark",
        what: "measures the CPU time and the space that a 4 KiB PUT costs the PostgreSQL primary, beside release 0.7.0",
        needs: CLUSTER,
        minutes_max: 40,
        run: |context| run_beside(context, "0.7.0", all(&["cluster/scale/commit_benchmark.py"], 1)),
        ..BENCHMARK
    },
    Step {
        name: "shard-benchmark",
        what: "measures the rate of 4 KiB PUTs with one and two catalog databases, whose primaries have the same CPU limit",
        needs: CLUSTER,
        run: |context| run_with_load(context, all(&["cluster/sharded/benchmark.py"], 1)),
        ..BENCHMARK
    },
    Step {
        name: "volume-benchmark",
        what: "measures a gateway's idle work and PUT latency with 20,000 SeaweedFS volumes beside those with 200",
        needs: CLUSTER,
        run: |context| run(context, all(&["cluster/scale/benchmark.py"], 1)),
        ..BENCHMARK
    },
];
