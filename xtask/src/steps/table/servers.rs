//! The Python suites that start their own servers.

use crate::steps::{BENCHMARK, Load, SUITE, Step, Tier};
use crate::{e2e, provision};

pub const STEPS: &[Step] = &[
    Step {
        name: "round-trips",
        what: "every S3 operation stays within its budget of round trips to the catalog",
        needs: e2e::own_servers::TOOLS,
        // On a busy machine, every request lasts long enough to overlap a background query.
        load: Load::Exclusive,
        minutes_max: 15,
        run: e2e::own_servers::round_trips,
        ..SUITE
    },
    Step {
        name: "import-benchmark",
        what: "measures the speed of an import beside rclone's, and its memory for ten times the objects",
        needs: e2e::own_servers::IMPORT_TOOLS,
        run: e2e::own_servers::import_benchmark,
        ..BENCHMARK
    },
    Step {
        name: "change-benchmark",
        what: "measures the rate of PUTs with a webhook beside that without one, and the latency of an event",
        needs: &[&provision::BOTO3, &provision::POSTGRESQL, &provision::SEAWEEDFS, &provision::NGINX],
        run: e2e::own_servers::change_benchmark,
        ..BENCHMARK
    },
    Step {
        name: "change-faults",
        what: "every change reaches a webhook, Kafka, MinIO and Cairn under kill -9, a failover and outages",
        tier: Tier::Release,
        needs: e2e::own_servers::FAULT_TOOLS,
        minutes_max: 20,
        run: e2e::own_servers::change_faults,
        ..SUITE
    },
    Step {
        name: "tenant-benchmark",
        what: "measures a quiet tenant's latency beside a flood, the accuracy and cost of limits, and the time to export a month",
        needs: &[&provision::BOTO3, &provision::POSTGRESQL, &provision::SEAWEEDFS, &provision::NGINX],
        minutes_max: 20,
        run: e2e::own_servers::tenant_benchmark,
        ..BENCHMARK
    },
    Step {
        name: "metering-faults",
        what: "three gateways meter a workload exactly through a failover, and lose at most 10 s to kill -9",
        tier: Tier::Release,
        needs: e2e::own_servers::TOOLS,
        run: e2e::own_servers::metering_faults,
        ..SUITE
    },
    Step {
        name: "erasure-benchmark",
        what: "measures the rate of erasure-coded reads beside MinIO's, and of conversion beside PUTs",
        needs: e2e::own_servers::IMPORT_TOOLS,
        run: e2e::own_servers::erasure_benchmark,
        ..BENCHMARK
    },
    Step {
        name: "volume-benchmark",
        what: "measures a gateway's idle work and PUT latency with 20,000 SeaweedFS volumes beside those with 200",
        needs: e2e::own_servers::TOOLS,
        run: e2e::own_servers::volume_benchmark,
        ..BENCHMARK
    },
    Step {
        name: "large-repairs",
        what: "a volume server is drained, another is lost, and three gateways rebuild a zone",
        tier: Tier::Release,
        needs: e2e::own_servers::TOOLS,
        minutes_max: 20,
        run: e2e::own_servers::large_repairs,
        ..SUITE
    },
    Step {
        name: "catalog-copies",
        what: "a catalog backup is tested and restored as documented without harm to the store; --long adds clones and shards",
        needs: e2e::own_servers::TOOLS,
        minutes_max: 30,
        run: e2e::own_servers::catalog_copies,
        ..SUITE
    },
    Step {
        name: "second-faults",
        what: "bad sectors, lost zones, full and unmounted disks: no last copy is given up, and no loss is reported as healthy",
        needs: e2e::own_servers::TOOLS,
        minutes_max: 20,
        run: e2e::own_servers::second_faults,
        ..SUITE
    },
    Step {
        name: "vault",
        what: "Vault wraps the master key: a store starts, rotates, outlasts an outage and moves back, with no key on its disks",
        needs: e2e::own_servers::VAULT_TOOLS,
        minutes_max: 20,
        run: e2e::own_servers::vault,
        ..SUITE
    },
    Step {
        name: "vault-long",
        what: "Vault in clustered mode, with the tokens of a real Kubernetes API server, and through an upgrade and a migration",
        tier: Tier::Release,
        needs: e2e::own_servers::VAULT_LONG_TOOLS,
        minutes_max: 20,
        run: e2e::own_servers::vault_long,
        ..SUITE
    },
    Step {
        name: "clustered-faults",
        what: "pairs of faults on SeaweedFS lose nothing that is left, and no command abandons data without consent",
        needs: e2e::own_servers::TOOLS,
        minutes_max: 15,
        run: e2e::own_servers::clustered_faults,
        ..SUITE
    },
    Step {
        name: "erasure-coding",
        what: "objects are converted, and survive a zone and a corrupt shard; --long adds 1 GiB, SeaweedFS and a catalog restore",
        needs: e2e::own_servers::TOOLS,
        minutes_max: 30,
        run: e2e::own_servers::erasure_coding,
        ..SUITE
    },
    Step {
        name: "imports",
        what: "buckets and users move in from MinIO while clients use them; --long adds SeaweedFS, Cairn, restic and Delta Lake",
        needs: e2e::own_servers::IMPORT_TOOLS,
        minutes_max: 20,
        run: e2e::own_servers::imports,
        ..SUITE
    },
    Step {
        name: "changes",
        what: "notifications, replication with rejected keys, verify and recovery, and rewinds; --long adds clustered mode",
        needs: e2e::own_servers::CHANGE_TOOLS,
        minutes_max: 20,
        run: e2e::own_servers::changes,
        ..SUITE
    },
    Step {
        name: "tenants",
        what: "the usage history, rate limits, quota and users of a tenant; --long adds clustered mode",
        needs: e2e::own_servers::TOOLS,
        run: e2e::own_servers::tenants,
        ..SUITE
    },
];
