//! The suites that are written in Rust.

use crate::provision;
use crate::steps::cargo::{self, servers};
use crate::steps::{BENCHMARK, Load, SUITE, Step, Tier, fuzz, trials};

const CONTAINER_PATHS: &[&str] = &[
    "crates/cairn/src/memory",
    "crates/cairn-catalog/src/embedded",
    "crates/cairn-replica/src/data_path",
    "crates/cairn/tests/trials/container.rs",
];
const POSTGRES_PATHS: &[&str] = &["crates/cairn-catalog/src/postgres", "crates/cairn-catalog/tests/postgres"];
const SEAWEEDFS_PATHS: &[&str] =
    &["crates/cairn-zone/src/seaweedfs", "crates/cairn-zone/tests/seaweedfs", "crates/cairn-testkit/src/weed.rs"];

pub const STEPS: &[Step] = &[
    Step {
        name: "unit",
        what: "the unit tests of all crates",
        tier: Tier::Quick,
        needs_build: false,
        seconds: 72,
        cpu_seconds: 90,
        run: cargo::unit,
        ..SUITE
    },
    Step {
        name: "smoke",
        what: "the real binary stores, lists, returns and deletes objects",
        tier: Tier::Quick,
        seconds: 2,
        cpu_seconds: 1,
        minutes_max: 5,
        run: |context| trials::run(context, 1),
        ..SUITE
    },
    Step {
        name: "integration",
        what: "the integration tests of all crates that need no external tool",
        needs_build: false,
        seconds: 316,
        cpu_seconds: 316,
        run: cargo::integration,
        ..SUITE
    },
    Step {
        name: "other-user",
        what: "the admin socket rejects another user, whatever its file permissions",
        seconds: 6,
        cpu_seconds: 3,
        minutes_max: 5,
        run: cargo::other_user,
        ..SUITE
    },
    Step {
        name: "simulation",
        what: "the whole store on a simulated machine: acknowledged writes survive faults",
        needs_build: false,
        load: Load::Background,
        seconds: 41,
        cpu_seconds: 79,
        run: cargo::simulation,
        ..SUITE
    },
    Step {
        name: "failover-model",
        what: "a model of up to three PostgreSQL elections loses no write, apart from the listed risks",
        tier: Tier::Extended,
        paths: &[
            "crates/cairn-catalog/tests/failover_model",
            "crates/cairn-catalog/src/postgres/failover/decisions.rs",
            "crates/cairn-catalog/src/postgres/failover/gate.rs",
            "crates/cairn-catalog/src/postgres/failover/cloudnativepg/rejoin/decisions.rs",
            "crates/cairn-types/src/failover.rs",
        ],
        load: Load::Background,
        seconds: 500,
        cpu_seconds: 470,
        run: cargo::failover_model,
        ..SUITE
    },
    Step {
        name: "mutations",
        what: "the simulation notices when a rule or an fsync is disabled, and lists the fsyncs that it does not notice",
        tier: Tier::Extended,
        paths: &[
            "crates/cairn/tests/simulation",
            "crates/cairn-testkit/src/sim_disk",
            "crates/cairn-disk/",
            "crates/cairn-zone/src/embedded",
            "crates/cairn-catalog/src/embedded/log",
            "crates/cairn-mutation/",
            "crates/cairn-replica/src/",
            "crates/cairn-store/src/",
        ],
        load: Load::Background,
        seconds: 240,
        cpu_seconds: 240,
        run: cargo::mutations,
        ..SUITE
    },
    Step {
        name: "fuzz",
        what: "parsers keep their invariants for mutated inputs",
        needs_build: false,
        load: Load::Background,
        seconds: 43,
        cpu_seconds: 43,
        run: fuzz::run,
        ..SUITE
    },
    Step {
        name: "fuzz-coverage",
        what: "libFuzzer runs each target, guided by coverage",
        tier: Tier::Release,
        needs_build: false,
        seconds: 3000,
        cpu_seconds: 3000,
        run: fuzz::by_coverage,
        ..SUITE
    },
    Step {
        name: "crash",
        what: "kill -9 under load, with a zone removed in half of the rounds: no acknowledged write is lost",
        seconds: 60,
        cpu_seconds: 36,
        minutes_max: 90,
        run: |context| trials::run(context, 1),
        ..SUITE
    },
    Step {
        name: "drills",
        what: "zones are emptied, swapped, restored, corrupted and removed: Cairn reports it and recovers",
        seconds: 117,
        cpu_seconds: 117,
        minutes_max: 15,
        run: |context| trials::run(context, 3),
        ..SUITE
    },
    Step {
        name: "race",
        what: "64 clients send the same conditional write, and exactly one succeeds",
        seconds: 9,
        cpu_seconds: 14,
        minutes_max: 30,
        run: |context| trials::run(context, 1),
        ..SUITE
    },
    Step {
        name: "soak",
        what: "mixed load on a store of bounded size, then a restart and a clean audit",
        seconds: 29,
        cpu_seconds: 17,
        minutes_max: 20,
        run: |context| trials::run(context, 1),
        ..SUITE
    },
    Step {
        name: "soak-hour",
        what: "an hour of mixed load: the gateway's resource use and latencies level off",
        tier: Tier::Release,
        load: Load::Exclusive,
        seconds: 3900,
        cpu_seconds: 2400,
        run: trials::marked,
        ..SUITE
    },
    Step {
        name: "container",
        what: "uploads, a rebuild and an audit fit into 256 MiB, and an idle store stays small",
        tier: Tier::Extended,
        paths: CONTAINER_PATHS,
        seconds: 30,
        cpu_seconds: 20,
        minutes_max: 20,
        run: |context| trials::run(context, 1),
        ..SUITE
    },
    Step {
        name: "container-full",
        what: "100,000 small objects, 64 uploads, a rebuild and an audit fit into 256 MiB",
        tier: Tier::Extended,
        paths: CONTAINER_PATHS,
        seconds: 180,
        cpu_seconds: 200,
        minutes_max: 30,
        run: trials::marked,
        ..SUITE
    },
    Step {
        name: "memory",
        what: "64 uploads and 64 slow readers at once fit into 512 MiB",
        tier: Tier::Extended,
        paths: &[
            "crates/cairn-s3/src",
            "crates/cairn-replica/src/data_path",
            "crates/cairn-digest/",
            "crates/cairn-disk/",
            "crates/cairn-zone/src/embedded",
            "crates/cairn/src/limits.rs",
            "crates/cairn/tests/trials/memory.rs",
        ],
        seconds: 40,
        cpu_seconds: 55,
        minutes_max: 30,
        run: |context| trials::run(context, 1),
        ..SUITE
    },
    Step {
        name: "crowd",
        what: "normal clients are served beside 1,000 slow or idle connections, and in bursts of ten times the capacity",
        tier: Tier::Extended,
        paths: &["crates/cairn-s3/src", "crates/cairn/src/limits.rs", "crates/cairn/tests/trials/crowd.rs"],
        load: Load::Exclusive,
        seconds: 40,
        cpu_seconds: 45,
        minutes_max: 15,
        run: |context| trials::run(context, 1),
        ..SUITE
    },
    Step {
        name: "seaweedfs",
        what: "the SeaweedFS zone: conformance, and servers that crash, hang, move, fill up and fail over",
        needs: &[&provision::SEAWEEDFS, &provision::STRACE],
        seconds: 136,
        cpu_seconds: 81,
        minutes_max: 20,
        run: |context| servers::seaweedfs(context, &provision::SEAWEEDFS),
        ..SUITE
    },
    Step {
        name: "seaweedfs-large-disk",
        what: "the seaweedfs suite on the large-disk build of SeaweedFS",
        tier: Tier::Extended,
        paths: SEAWEEDFS_PATHS,
        needs: &[&provision::SEAWEEDFS_LARGE_DISK, &provision::STRACE],
        seconds: 180,
        cpu_seconds: 60,
        minutes_max: 20,
        run: |context| servers::seaweedfs(context, &provision::SEAWEEDFS_LARGE_DISK),
        ..SUITE
    },
    Step {
        name: "seaweedfs-recent",
        what: "the seaweedfs suite on a version of SeaweedFS that syncs its index with each write",
        tier: Tier::Release,
        needs: &[&provision::SEAWEEDFS_RECENT, &provision::STRACE],
        seconds: 180,
        cpu_seconds: 60,
        minutes_max: 20,
        run: |context| servers::seaweedfs(context, &provision::SEAWEEDFS_RECENT),
        ..SUITE
    },
    Step {
        name: "seaweedfs-vacuum",
        what: "on each build of SeaweedFS, the master's scheduled vacuum gives a full zone its space back",
        tier: Tier::Release,
        needs: servers::SEAWEEDFS_BUILDS,
        seconds: 2900,
        cpu_seconds: 120,
        run: servers::seaweedfs_vacuum,
        ..SUITE
    },
    Step {
        name: "zone-benchmark",
        what: "measures the write rate of the embedded and the SeaweedFS zone",
        needs: &[&provision::SEAWEEDFS],
        seconds: 600,
        cpu_seconds: 900,
        run: servers::zone_benchmark,
        ..BENCHMARK
    },
    Step {
        name: "postgres",
        what: "the PostgreSQL catalog: conformance, concurrent gateways, lost responses, lost primaries",
        needs: &[&provision::POSTGRESQL],
        seconds: 271,
        cpu_seconds: 304,
        run: |context| servers::postgres(context, &provision::POSTGRESQL),
        ..SUITE
    },
    Step {
        name: "catalog-costs",
        what: "the rows, seeks and round trips of a catalog operation do not grow with the size of its bucket",
        tier: Tier::Extended,
        paths: &[
            "crates/cairn-catalog/src/embedded/keyvalue",
            "crates/cairn-catalog/src/postgres",
            "crates/cairn-catalog/src/state/",
            "crates/cairn-catalog/tests/log/listing_cost.rs",
            "crates/cairn-catalog/tests/postgres",
        ],
        needs: &[&provision::POSTGRESQL],
        seconds: 30,
        cpu_seconds: 30,
        minutes_max: 15,
        run: |context| servers::postgres(context, &provision::POSTGRESQL),
        ..SUITE
    },
    Step {
        name: "postgres-collation",
        what: "keys sort by their bytes in a database with a linguistic collation",
        needs: &[&provision::POSTGRESQL_ICU],
        seconds: 5,
        cpu_seconds: 4,
        minutes_max: 10,
        run: |context| servers::postgres(context, &provision::POSTGRESQL_ICU),
        ..SUITE
    },
    Step {
        name: "patroni",
        what: "Patroni hangs: gateways leave its primary before the leader lease expires, and no write is lost",
        needs: &[&provision::POSTGRESQL, &provision::ETCD, &provision::PATRONI],
        seconds: 53,
        cpu_seconds: 32,
        minutes_max: 30,
        run: |context| servers::postgres(context, &provision::POSTGRESQL),
        ..SUITE
    },
    Step {
        name: "pgbouncer",
        what: "a gateway refuses a connection pooler that shares sessions",
        tier: Tier::Extended,
        paths: POSTGRES_PATHS,
        needs: &[&provision::POSTGRESQL, &provision::PGBOUNCER],
        seconds: 10,
        cpu_seconds: 6,
        minutes_max: 10,
        run: |context| servers::postgres(context, &provision::POSTGRESQL),
        ..SUITE
    },
    Step {
        name: "postgres-18",
        what: "the postgres, catalog-costs and patroni suites on the chart's version of PostgreSQL",
        tier: Tier::Extended,
        paths: POSTGRES_PATHS,
        needs: &[&provision::POSTGRESQL_18, &provision::ETCD, &provision::PATRONI],
        seconds: 280,
        cpu_seconds: 210,
        run: servers::postgres_18,
        ..SUITE
    },
];
