//! The steps of the test command: static checks, the build and the test suites. To add one, write a function and list it in
//! [`STEPS`].

mod cargo;
mod context;
mod dependencies;
mod fuzz;
mod lint;
pub mod trials;

use crate::{e2e, image, lab, manual, provision, style};
pub use context::{Context, Counts};
pub use fuzz::SECONDS_EACH as FUZZ_SECONDS;

/// The defaults of a test suite.
pub const SUITE: Step = Step {
    name: "",
    what: "",
    when: When::Default,
    needs: &[],
    after: &["build"],
    load: Load::Heavy,
    minutes_max: 120,
    is_benchmark: false,
    run: |context| anyhow::bail!("the step {} has no function", context.name),
};

/// The defaults of a step that only reads or compiles the source.
const CHECK: Step = Step { when: When::Quick, after: &[], load: Load::Static, minutes_max: 5, ..SUITE };

/// The defaults of a benchmark.
const BENCHMARK: Step = Step { when: When::Long, load: Load::Exclusive, is_benchmark: true, ..SUITE };

/// Every step, in the order in which they start.
pub const STEPS: &[Step] = &[
    Step { name: "format", what: "rustfmt reports no change", run: cargo::format, ..CHECK },
    Step {
        name: "style",
        what: "the project's own rules: layers, file sizes, module docs, rule numbers, no machine-specific paths",
        run: style::check,
        ..CHECK
    },
    Step {
        name: "deny",
        what: "dependencies have permitted licences and come from the registry",
        when: When::Default,
        run: dependencies::check,
        ..CHECK
    },
    Step {
        name: "build",
        what: "all targets compile without a rustc or clippy warning; --long also builds the release binary",
        minutes_max: 40,
        run: cargo::build,
        ..CHECK
    },
    Step {
        name: "lint",
        what: "ruff, mypy, eslint, go vet, shellcheck and actionlint accept the files in other languages",
        load: Load::Exclusive,
        after: &[],
        minutes_max: 30,
        run: lint::run,
        ..SUITE
    },
    Step {
        name: "cargo-deny",
        what: "cargo-deny, which also reads licence texts; it does not look up known vulnerabilities",
        when: When::Long,
        needs: &[&provision::CARGO_DENY],
        after: &[],
        minutes_max: 5,
        run: dependencies::cargo_deny,
        ..SUITE
    },
    Step {
        name: "unit",
        what: "the unit tests of all crates",
        when: When::Quick,
        load: Load::Exclusive,
        after: &[],
        run: cargo::unit,
        ..SUITE
    },
    Step {
        name: "smoke",
        what: "the real binary stores, lists, returns and deletes objects",
        when: When::Quick,
        minutes_max: 5,
        run: |context| trials::run(context, "smoke"),
        ..SUITE
    },
    Step {
        name: "integration",
        what: "the integration tests of all crates that need no external tool",
        load: Load::Exclusive,
        after: &[],
        run: cargo::integration,
        ..SUITE
    },
    Step {
        name: "simulation",
        what: "the whole store on a simulated machine: acknowledged writes survive faults, and every fsync is needed",
        load: Load::Exclusive,
        after: &[],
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
        name: "image",
        what: "the container image builds, and Cairn runs in it with only a volume",
        when: When::Long,
        needs: &[&provision::BUILDAH],
        after: &[],
        run: image::check,
        ..SUITE
    },
    Step {
        name: "packages",
        what: "the tarball, and the Debian package under systemd, install as documented and pass the README's tour",
        when: When::Long,
        needs: e2e::packages::TOOLS,
        after: &[],
        run: e2e::packages::run,
        ..SUITE
    },
    Step {
        name: "arm64",
        what: "the packages build for ARM64; under emulation, their binary passes the smoke test and opens stores from x86-64",
        when: When::Long,
        needs: e2e::release::arm64::TOOLS,
        run: e2e::release::arm64::run,
        ..SUITE
    },
    Step {
        name: "three-hosts",
        what: "three Debian 13 hosts install as documented, and survive maintenance, outages and the loss of the catalog",
        when: When::Long,
        needs: e2e::hosts::TOOLS,
        load: Load::Exclusive,
        minutes_max: 90,
        run: e2e::hosts::run,
        ..SUITE
    },
    Step {
        name: "cairn-host",
        what: "the hosts' program finds gaps in the WAL, chooses the timeline to restore, and keeps a standby that may be needed",
        needs: &[&provision::ETCD],
        after: &[],
        minutes_max: 2,
        run: e2e::hosts::unit,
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
        when: When::Long,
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
        when: When::Long,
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
        when: When::Long,
        needs: e2e::own_servers::TOOLS,
        load: Load::Light,
        minutes_max: 20,
        run: e2e::own_servers::large_repairs,
        ..SUITE
    },
    Step {
        name: "cargo-install",
        what: "cargo installs the last commit from a git URL, and that binary passes the README's tour",
        when: When::Long,
        needs: &[&provision::NAMESPACES, &provision::SYSTEMD, &provision::AWS_CLI_1],
        after: &[],
        run: e2e::packages::cargo_install,
        ..SUITE
    },
    Step {
        name: "pods-zones",
        what: "three Kubernetes nodes with CloudNativePG are killed, cut off and drained under load; the catalog is restored",
        when: When::Long,
        needs: e2e::pods::THREE_NODES,
        load: Load::Exclusive,
        run: e2e::pods::three_nodes,
        ..SUITE
    },
    Step {
        name: "pods-upgrade",
        what: "helm upgrade from the first release on three Kubernetes nodes fails no request",
        when: When::Long,
        needs: e2e::pods::THREE_NODES,
        load: Load::Exclusive,
        run: e2e::pods::upgrade,
        ..SUITE
    },
    Step {
        name: "pods-upgrade-latest",
        what: "helm upgrade from the latest release on three Kubernetes nodes fails no request and restarts no database",
        when: When::Long,
        needs: e2e::pods::THREE_NODES,
        load: Load::Exclusive,
        run: e2e::pods::upgrade_latest,
        ..SUITE
    },
    // The remaining suites run concurrently. The longest come first, so that short ones fill the gaps at the end.
    Step {
        name: "lab",
        what: "three datacentres of real services are partitioned, killed and hung under load: no write is lost",
        needs: lab::TRIAL_NEEDS,
        run: lab::trial,
        ..SUITE
    },
    Step {
        name: "seaweedfs",
        what: "the SeaweedFS zone: conformance, and servers that crash, hang, move, fill up and fail over",
        needs: &[&provision::SEAWEEDFS, &provision::STRACE],
        load: Load::Light,
        after: &[],
        minutes_max: 20,
        run: |context| cargo::seaweedfs(context, &provision::SEAWEEDFS),
        ..SUITE
    },
    Step {
        name: "seaweedfs-large-disk",
        what: "the seaweedfs suite on the large-disk build of SeaweedFS",
        when: When::Long,
        needs: &[&provision::SEAWEEDFS_LARGE_DISK, &provision::STRACE],
        load: Load::Light,
        after: &[],
        minutes_max: 20,
        run: |context| cargo::seaweedfs(context, &provision::SEAWEEDFS_LARGE_DISK),
        ..SUITE
    },
    Step {
        name: "seaweedfs-recent",
        what: "the seaweedfs suite on a version of SeaweedFS that syncs its index with each write",
        when: When::Long,
        needs: &[&provision::SEAWEEDFS_RECENT, &provision::STRACE],
        load: Load::Light,
        after: &[],
        minutes_max: 20,
        run: |context| cargo::seaweedfs(context, &provision::SEAWEEDFS_RECENT),
        ..SUITE
    },
    Step {
        name: "catalog-copies",
        what: "a catalog backup is tested and restored as documented without harm to the store; --long adds clones and shards",
        needs: e2e::own_servers::TOOLS,
        load: Load::Light,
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
        load: Load::Light,
        minutes_max: 20,
        run: e2e::own_servers::vault,
        ..SUITE
    },
    Step {
        name: "vault-long",
        what: "Vault in clustered mode, with the tokens of a real Kubernetes API server, and through an upgrade and a migration",
        when: When::Long,
        needs: e2e::own_servers::VAULT_LONG_TOOLS,
        minutes_max: 20,
        run: e2e::own_servers::vault_long,
        ..SUITE
    },
    Step {
        name: "e2e-kubernetes",
        what: "the chart, the operator and the COSI driver against a real Kubernetes API server: they yield working keys",
        needs: &[
            &provision::ETCD,
            &provision::KUBERNETES,
            &provision::HELM,
            &provision::CLOUDNATIVEPG,
            &provision::PROMETHEUS_OPERATOR,
            &provision::COSI_CRDS,
            &provision::COSI_PROTO,
            &provision::GRPCURL,
            &provision::AWS_CLI_1,
            &provision::RCLONE,
            &provision::MC,
            &provision::RESTIC,
            &provision::S3CMD,
            &provision::LUA,
            &provision::SEAWEEDFS,
            &provision::WGET,
        ],
        minutes_max: 30,
        run: e2e::kubernetes,
        ..SUITE
    },
    Step {
        name: "e2e-console",
        what: "Chromium uses the web console with several keys and as an administrator, in both deployment modes",
        needs: e2e::console::TOOLS,
        minutes_max: 30,
        run: e2e::console::run,
        ..SUITE
    },
    Step {
        name: "patroni",
        what: "Patroni hangs: gateways leave its primary before the leader lease expires, and no write is lost",
        needs: &[&provision::POSTGRESQL, &provision::ETCD, &provision::PATRONI],
        load: Load::Light,
        after: &[],
        minutes_max: 30,
        run: cargo::patroni,
        ..SUITE
    },
    Step {
        name: "pods",
        what: "the chart on one real Kubernetes node: a pod uses a Bucket",
        needs: e2e::pods::ONE_NODE,
        minutes_max: 20,
        run: e2e::pods::one_node,
        ..SUITE
    },
    Step {
        name: "velero",
        what: "Velero backs up a namespace into a Bucket, restores it, and schedules and deletes backups",
        when: When::Long,
        needs: &[&provision::ETCD, &provision::KUBERNETES, &provision::AWS_CLI_1, &provision::VELERO],
        minutes_max: 30,
        run: e2e::velero,
        ..SUITE
    },
    Step {
        name: "postgres",
        what: "the PostgreSQL catalog: conformance, concurrent gateways, lost responses, lost primaries",
        needs: &[&provision::POSTGRESQL, &provision::PGBOUNCER],
        after: &[],
        run: cargo::postgres,
        ..SUITE
    },
    Step {
        name: "postgres-18",
        what: "the postgres and patroni suites on the chart's version of PostgreSQL; only their core without --long",
        when: When::Long,
        needs: &[&provision::POSTGRESQL_18, &provision::POSTGRESQL, &provision::PGBOUNCER, &provision::ETCD, &provision::PATRONI],
        after: &[],
        run: cargo::postgres_18,
        ..SUITE
    },
    Step {
        name: "drills",
        what: "zones are emptied, swapped, restored, corrupted and removed: Cairn reports it and recovers",
        load: Load::Light,
        minutes_max: 15,
        run: |context| trials::run(context, "drills"),
        ..SUITE
    },
    Step {
        name: "clustered-faults",
        what: "pairs of faults on SeaweedFS lose nothing that is left, and no command abandons data without consent",
        needs: e2e::own_servers::TOOLS,
        load: Load::Heavy,
        minutes_max: 15,
        run: e2e::own_servers::clustered_faults,
        ..SUITE
    },
    Step {
        name: "erasure-coding",
        what: "objects are converted, and survive a zone and a corrupt shard; --long adds 1 GiB, SeaweedFS and a catalog restore",
        needs: e2e::own_servers::TOOLS,
        load: Load::Light,
        minutes_max: 30,
        run: e2e::own_servers::erasure_coding,
        ..SUITE
    },
    Step {
        name: "imports",
        what: "buckets and users move in from MinIO while clients use them; --long adds SeaweedFS, Cairn, restic and Delta Lake",
        needs: e2e::own_servers::IMPORT_TOOLS,
        load: Load::Light,
        minutes_max: 20,
        run: e2e::own_servers::imports,
        ..SUITE
    },
    Step {
        name: "changes",
        what: "notifications, replication with rejected keys, verify and recovery, and rewinds; --long adds clustered mode",
        needs: e2e::own_servers::CHANGE_TOOLS,
        load: Load::Light,
        minutes_max: 20,
        run: e2e::own_servers::changes,
        ..SUITE
    },
    Step {
        name: "tenants",
        what: "the usage history, rate limits, quota and users of a tenant; --long adds clustered mode",
        needs: e2e::own_servers::TOOLS,
        load: Load::Light,
        run: e2e::own_servers::tenants,
        ..SUITE
    },
    Step {
        name: "e2e-boto3",
        what: "boto3: every operation, with its errors",
        needs: &[&provision::BOTO3],
        run: e2e::boto3,
        ..SUITE
    },
    Step {
        name: "e2e-nginx",
        what: "boto3 over TLS through the nginx example in the reverse proxy guide",
        needs: &[&provision::NGINX, &provision::BOTO3],
        run: e2e::nginx,
        ..SUITE
    },
    Step {
        name: "release-stores",
        what: "stores written by released binaries open in both deployment modes, and everything reads back",
        needs: e2e::release::STORE_TOOLS,
        run: e2e::release::stores,
        ..SUITE
    },
    Step {
        name: "upgrade",
        what: "an upgraded store can be rolled back to each released binary until the upgrade is finalized",
        when: When::Long,
        needs: e2e::release::STORE_TOOLS,
        minutes_max: 60,
        run: e2e::release::upgrade::run,
        ..SUITE
    },
    Step {
        name: "public-names",
        what: "every released command, option, route, field, metric, Secret key, chart value and SQL name still works",
        needs: e2e::release::names::TOOLS,
        run: e2e::release::names::run,
        ..SUITE
    },
    Step {
        name: "fuzz",
        what: "parsers keep their invariants for mutated inputs; --long adds coverage-guided fuzzing",
        after: &[],
        run: fuzz::run,
        ..SUITE
    },
    Step {
        name: "e2e-aws-1",
        what: "AWS CLI 1: sync, cp, presign, rm",
        needs: &[&provision::AWS_CLI_1],
        run: e2e::aws_first,
        ..SUITE
    },
    Step {
        name: "soak",
        what: "mixed load on a store of bounded size, then a clean audit; with --long, resource use levels off in an hour",
        load: Load::Light,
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
        name: "e2e-restic",
        what: "restic: backup, check --read-data and restore, of files and of a PostgreSQL dump",
        needs: &[&provision::RESTIC, &provision::POSTGRESQL],
        run: e2e::restic,
        ..SUITE
    },
    Step {
        name: "guides",
        what: "the commands of the how-to guides work and print what the guides show",
        needs: e2e::guides::GUIDE_TOOLS,
        run: e2e::guides::how_to,
        ..SUITE
    },
    Step {
        name: "e2e-browser",
        what: "Chromium shows public images, seeks in a video, uploads under CORS and browses a website",
        needs: &[&provision::CHROMIUM, &provision::PLAYWRIGHT],
        minutes_max: 10,
        run: e2e::browser,
        ..SUITE
    },
    Step {
        name: "e2e-backups",
        what: "MariaDB, ClickHouse and PostgreSQL are backed up, restored and compared",
        when: When::Long,
        needs: e2e::guides::BACKUP_TOOLS,
        run: e2e::guides::backups,
        ..SUITE
    },
    Step {
        name: "e2e-data-lakes",
        what: "PyArrow, DuckDB, Delta Lake with concurrent writers, and Iceberg",
        needs: e2e::guides::DATA_LAKE_TOOLS,
        run: e2e::guides::data_lakes,
        ..SUITE
    },
    Step { name: "e2e-rclone", what: "rclone: sync, check --download", needs: &[&provision::RCLONE], run: e2e::rclone, ..SUITE },
    Step {
        name: "e2e-mc",
        what: "mc: mirror, diff, versions, share",
        needs: &[&provision::MC, e2e::PLAIN],
        run: e2e::mc,
        ..SUITE
    },
    Step {
        name: "monitoring",
        what: "promtool: each alert fires, and the chart's rules and dashboard use series that a gateway exports",
        needs: &[&provision::PROMTOOL, &provision::HELM, &provision::MC, &provision::CURL],
        minutes_max: 10,
        run: e2e::monitoring::run,
        ..SUITE
    },
    Step {
        name: "manual",
        what: "the manual builds as a site, its index leads to every page, and no link or anchor is broken",
        needs: &[&provision::MDBOOK],
        minutes_max: 10,
        run: manual::check,
        ..SUITE
    },
    Step {
        name: "e2e-s3cmd",
        what: "s3cmd: sync, multipart put, signurl",
        needs: &[&provision::S3CMD, e2e::PLAIN],
        run: e2e::s3cmd,
        ..SUITE
    },
    Step {
        name: "e2e-sdk-javascript",
        what: "AWS SDK for JavaScript 3: common operations, managed uploads, checksums",
        when: When::Long,
        needs: &[&provision::SDK_JAVASCRIPT],
        run: e2e::sdk_javascript,
        ..SUITE
    },
    Step {
        name: "e2e-aws-2",
        what: "AWS CLI 2 from Debian: sync, cp, presign, rm",
        when: When::Long,
        needs: &[&provision::AWS_CLI_2, &provision::AWS_CLI_1],
        run: e2e::aws_second,
        ..SUITE
    },
    Step {
        name: "e2e-terraform",
        what: "Terraform's AWS provider creates, re-plans, changes and destroys a bucket and a user",
        when: When::Long,
        needs: e2e::guides::TERRAFORM_TOOLS,
        run: e2e::guides::terraform,
        ..SUITE
    },
    Step {
        name: "e2e-samtools",
        what: "samtools and libs3, which compare header names exactly, write and read objects",
        when: When::Long,
        needs: e2e::guides::SAMTOOLS_TOOLS,
        run: e2e::guides::samtools,
        ..SUITE
    },
    Step {
        name: "e2e-sdk-go",
        what: "AWS SDK for Go 2: common operations, the transfer manager, checksums",
        when: When::Long,
        needs: &[&provision::SDK_GO],
        run: e2e::sdk_go,
        ..SUITE
    },
    Step {
        name: "e2e-sdk-java",
        what: "AWS SDK for Java 2: common operations, the asynchronous client, checksums",
        when: When::Long,
        needs: &[&provision::MAVEN, &provision::SDK_JAVA],
        run: e2e::sdk_java,
        ..SUITE
    },
];

/// A step of the test command.
pub struct Step {
    /// The name for `--only`.
    pub name: &'static str,
    /// What a pass shows.
    pub what: &'static str,
    /// The shortest run that includes the step.
    pub when: When,
    /// The external tools that it runs.
    pub needs: &'static [&'static provision::Tool],
    /// Steps that must pass first. `--only` runs them too. They must not run concurrently with other steps.
    pub after: &'static [&'static str],
    /// Which steps may run at the same time.
    pub load: Load,
    /// After this time the step is stopped and fails.
    pub minutes_max: u64,
    /// Whether it measures timings, which it cannot assert. Its cases do not count as passed tests.
    pub is_benchmark: bool,
    /// Runs the step. An error counts as one failed test.
    pub run: fn(&mut Context<'_>) -> anyhow::Result<Counts>,
}

/// The length of a run. Each run includes the steps of the shorter ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum When {
    /// `--quick`: the inner loop.
    Quick,
    /// Every kind of test, at a small size.
    Default,
    /// `--long`: full sizes and every client tool.
    Long,
}

/// How much of the machine a step uses.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Load {
    /// It runs alone, but has no timing to disturb, so tools are installed at the same time.
    Static,
    /// It uses every core, or its assertions need an idle machine.
    Exclusive,
    /// It keeps about one core busy.
    Heavy,
    /// It mostly waits for timeouts and heartbeats.
    Light,
}
