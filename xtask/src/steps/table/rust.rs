//! The suites that are written in Rust.

use crate::provision;
use crate::steps::{Load, SUITE, Step, Tier, cargo, fuzz, trials};

pub const STEPS: &[Step] = &[
    Step {
        name: "unit",
        what: "the unit tests of all crates",
        tier: Tier::Quick,
        load: Load::Exclusive,
        needs_build: false,
        run: cargo::unit,
        ..SUITE
    },
    Step {
        name: "smoke",
        what: "the real binary stores, lists, returns and deletes objects",
        tier: Tier::Quick,
        minutes_max: 5,
        run: |context| trials::run(context, "smoke"),
        ..SUITE
    },
    Step {
        name: "integration",
        what: "the integration tests of all crates that need no external tool",
        load: Load::Exclusive,
        needs_build: false,
        run: cargo::integration,
        ..SUITE
    },
    Step {
        name: "simulation",
        what: "the whole store on a simulated machine: acknowledged writes survive faults, and every fsync is needed",
        load: Load::Exclusive,
        needs_build: false,
        run: cargo::simulation,
        ..SUITE
    },
    Step {
        name: "memory",
        what: "64 uploads and 64 slow readers at once fit into 512 MiB",
        load: Load::Exclusive,
        minutes_max: 30,
        run: |context| trials::run(context, "memory"),
        ..SUITE
    },
    Step {
        name: "crowd",
        what: "normal clients are served beside 1,000 slow or idle connections, and in bursts of ten times the capacity",
        load: Load::Exclusive,
        minutes_max: 15,
        run: |context| trials::run(context, "crowd"),
        ..SUITE
    },
    Step {
        name: "crash",
        what: "kill -9 under load, with a zone removed in half of the rounds: no acknowledged write is lost",
        load: Load::Exclusive,
        minutes_max: 90,
        run: |context| trials::run(context, "crash"),
        ..SUITE
    },
    Step {
        name: "seaweedfs",
        what: "the SeaweedFS zone: conformance, and servers that crash, hang, move, fill up and fail over",
        needs: &[&provision::SEAWEEDFS, &provision::STRACE],
        minutes_max: 20,
        needs_build: false,
        run: |context| cargo::seaweedfs(context, &provision::SEAWEEDFS),
        ..SUITE
    },
    Step {
        name: "seaweedfs-large-disk",
        what: "the seaweedfs suite on the large-disk build of SeaweedFS",
        tier: Tier::Release,
        needs: &[&provision::SEAWEEDFS_LARGE_DISK, &provision::STRACE],
        minutes_max: 20,
        needs_build: false,
        run: |context| cargo::seaweedfs(context, &provision::SEAWEEDFS_LARGE_DISK),
        ..SUITE
    },
    Step {
        name: "seaweedfs-recent",
        what: "the seaweedfs suite on a version of SeaweedFS that syncs its index with each write",
        tier: Tier::Release,
        needs: &[&provision::SEAWEEDFS_RECENT, &provision::STRACE],
        minutes_max: 20,
        needs_build: false,
        run: |context| cargo::seaweedfs(context, &provision::SEAWEEDFS_RECENT),
        ..SUITE
    },
    Step {
        name: "patroni",
        what: "Patroni hangs: gateways leave its primary before the leader lease expires, and no write is lost",
        needs: &[&provision::POSTGRESQL, &provision::ETCD, &provision::PATRONI],
        minutes_max: 30,
        needs_build: false,
        run: cargo::patroni,
        ..SUITE
    },
    Step {
        name: "postgres",
        what: "the PostgreSQL catalog: conformance, concurrent gateways, lost responses, lost primaries",
        needs: &[&provision::POSTGRESQL, &provision::PGBOUNCER],
        needs_build: false,
        run: cargo::postgres,
        ..SUITE
    },
    Step {
        name: "postgres-18",
        what: "the postgres and patroni suites on the chart's version of PostgreSQL; only their core without --long",
        tier: Tier::Release,
        needs: &[&provision::POSTGRESQL_18, &provision::POSTGRESQL, &provision::PGBOUNCER, &provision::ETCD, &provision::PATRONI],
        needs_build: false,
        run: cargo::postgres_18,
        ..SUITE
    },
    Step {
        name: "drills",
        what: "zones are emptied, swapped, restored, corrupted and removed: Cairn reports it and recovers",
        minutes_max: 15,
        run: |context| trials::run(context, "drills"),
        ..SUITE
    },
    Step {
        name: "fuzz",
        what: "parsers keep their invariants for mutated inputs; --long adds coverage-guided fuzzing",
        needs_build: false,
        run: fuzz::run,
        ..SUITE
    },
    Step {
        name: "soak",
        what: "mixed load on a store of bounded size, then a clean audit; with --long, resource use levels off in an hour",
        run: |context| trials::run(context, "soak"),
        ..SUITE
    },
    Step {
        name: "race",
        what: "64 clients send the same conditional write, and exactly one succeeds",
        minutes_max: 30,
        run: |context| trials::run(context, "race"),
        ..SUITE
    },
    Step {
        name: "fuzz-coverage",
        what: "libFuzzer runs each target, guided by coverage",
        tier: Tier::Release,
        needs_build: false,
        run: fuzz::by_coverage,
        ..SUITE
    },
];
