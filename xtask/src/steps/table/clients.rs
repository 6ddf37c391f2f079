//! The suites that use Cairn through client tools, a browser and the operator.

use crate::steps::{Load, SUITE, Step, Tier};
use crate::{e2e, provision};

const EXTENDED: Step = Step { tier: Tier::Extended, ..SUITE };

const S3: &str = "crates/cairn-s3/src/";
const WIRE: &str = "crates/cairn-s3-wire/src/";
const OPERATOR: &str = "crates/cairn-operator/";
const KUBERNETES: &str = "xtask/src/e2e/kubernetes";
const GUIDES: &str = "xtask/src/e2e/guides.rs";

pub const STEPS: &[Step] = &[
    Step {
        name: "console-access",
        what: "the console's sessions, roles and single sign-on give no further access, and its bulk changes lose nothing",
        needs: e2e::console::TOOLS,
        seconds: 327,
        cpu_seconds: 327,
        minutes_max: 30,
        run: e2e::console::access,
        ..SUITE
    },
    Step {
        name: "operator-access",
        what: "the operator and the COSI driver issue and revoke keys, keep namespaces apart, and delete only what they may",
        needs: e2e::kubernetes::ACCESS_TOOLS,
        seconds: 196,
        cpu_seconds: 163,
        minutes_max: 30,
        run: e2e::kubernetes::access,
        ..SUITE
    },
    Step {
        name: "e2e-boto3",
        what: "boto3 over HTTP: every operation, with its errors",
        needs: &[&provision::BOTO3],
        seconds: 53,
        cpu_seconds: 53,
        run: e2e::boto3,
        ..SUITE
    },
    Step {
        name: "e2e-boto3-https",
        what: "the same tests over HTTPS, where boto3 streams its uploads with trailing checksums",
        paths: &[
            S3,
            WIRE,
            "xtask/src/e2e/boto3",
            "docs/tools/boto3.md",
            "tests/client_tools/boto3/",
            "crates/cairn-http/",
            "crates/cairn/src/tls",
        ],
        needs: &[&provision::BOTO3],
        seconds: 120,
        cpu_seconds: 120,
        run: e2e::boto3_https,
        ..EXTENDED
    },
    Step {
        name: "e2e-console",
        what: "Chromium uses the console's other pages, and every page is accessible in four looks",
        paths: &[
            "crates/cairn-console/",
            "crates/cairn/src/console.rs",
            "crates/cairn-admin-api/",
            "tests/gateway/console/",
            "xtask/src/e2e/console",
        ],
        needs: e2e::console::TOOLS,
        seconds: 600,
        cpu_seconds: 600,
        minutes_max: 60,
        run: e2e::console::pages,
        ..EXTENDED
    },
    Step {
        name: "chart",
        what: "the chart's manifests let no GitOps tool delete data that Helm would keep, and give no pod that may be refused",
        needs: e2e::kubernetes::RENDER_TOOLS,
        needs_build: false,
        seconds: 2,
        cpu_seconds: 2,
        minutes_max: 5,
        run: |context| e2e::kubernetes::render(context, "not extended"),
        ..SUITE
    },
    Step {
        name: "chart-values",
        what: "the chart's common values reach every workload, and the values of every release still render",
        paths: &["charts/", "crates/cairn-operator/fixtures/", "tests/cluster/chart/", "docs/how-to/kubernetes-platforms.md"],
        needs: e2e::kubernetes::RENDER_TOOLS,
        needs_build: false,
        seconds: 35,
        cpu_seconds: 30,
        minutes_max: 10,
        run: |context| e2e::kubernetes::render(context, "extended"),
        ..EXTENDED
    },
    Step {
        name: "chart-install",
        what: "a real scheduler puts a new installation in three datacentres, and an upgrade moves no pod and changes no Secret",
        paths: &[
            "charts/",
            "crates/cairn-operator/src/generated.rs",
            "crates/cairn-operator/src/preflight",
            "crates/cairn/src/operator/chart_",
            "tests/cluster/chart_install/",
            "docs/how-to/kubernetes-platforms.md",
        ],
        needs: &[&provision::BOTO3, &provision::ETCD, &provision::KUBERNETES, &provision::HELM, &provision::CLOUDNATIVEPG],
        seconds: 240,
        cpu_seconds: 150,
        minutes_max: 15,
        run: |context| e2e::own_servers::run(context, e2e::own_servers::all(&["cluster/chart_install"], 1)),
        ..EXTENDED
    },
    Step {
        name: "e2e-kubernetes",
        what: "a real Kubernetes API server accepts the chart and its upgrades, and the commands of the docs work",
        paths: &[
            "charts/",
            "crates/cairn-operator/fixtures/",
            KUBERNETES,
            "docs/getting-started/kubernetes.md",
            "docs/operations/kubernetes.md",
            "docs/operations/upgrade-kubernetes.md",
            "docs/operations/recover-kubernetes.md",
            "docs/how-to/kubernetes-platforms.md",
            "docs/how-to/bucket-features-on-kubernetes.md",
            "docs/operations/clustered-backup.md",
            "docs/reference/helm-values.md",
        ],
        needs: e2e::kubernetes::CHART_TOOLS,
        seconds: 200,
        cpu_seconds: 200,
        minutes_max: 30,
        run: e2e::kubernetes::chart,
        ..EXTENDED
    },
    Step {
        name: "operator-faults",
        what: "the operator reports each state of a Bucket, and converges after crashes, restarts and concurrent edits",
        paths: &[
            OPERATOR,
            "crates/cairn/src/operator/",
            KUBERNETES,
            "charts/cairn/files/bucket",
            "docs/how-to/kubernetes-platforms.md",
            "docs/how-to/bucket-features-on-kubernetes.md",
        ],
        needs: e2e::kubernetes::FAULT_TOOLS,
        seconds: 240,
        cpu_seconds: 120,
        minutes_max: 30,
        run: e2e::kubernetes::faults,
        ..EXTENDED
    },
    Step {
        name: "operator-load",
        what: "Buckets become ready in time, a standby takes over from a killed leader, and an idle operator writes nothing",
        paths: &[OPERATOR, "crates/cairn/src/operator/", KUBERNETES],
        needs: e2e::kubernetes::LOAD_TOOLS,
        load: Load::Exclusive,
        seconds: 90,
        cpu_seconds: 70,
        minutes_max: 30,
        run: e2e::kubernetes::load,
        ..EXTENDED
    },
    Step {
        name: "velero",
        what: "Velero backs up a namespace into a Bucket, restores it, and schedules and deletes backups",
        paths: &["tests/client_tools/velero/", "docs/tools/velero.md", "xtask/src/e2e/kubernetes/velero"],
        needs: e2e::kubernetes::VELERO_TOOLS,
        seconds: 120,
        cpu_seconds: 60,
        minutes_max: 30,
        run: e2e::kubernetes::velero,
        ..EXTENDED
    },
    Step {
        name: "monitoring",
        what: "promtool: each alert fires, and the chart's rules and dashboard use series that a gateway exports",
        paths: &[
            "charts/",
            "crates/cairn-metrics/",
            "crates/cairn/src/metrics/",
            "tests/cluster/monitoring/",
            "docs/operations/runbooks.md",
            "xtask/src/e2e/monitoring",
        ],
        needs: &[&provision::PROMTOOL, &provision::HELM, &provision::MC, &provision::CURL],
        seconds: 40,
        cpu_seconds: 15,
        minutes_max: 10,
        run: e2e::monitoring::run,
        ..EXTENDED
    },
    Step {
        name: "guides",
        what: "the commands of the how-to guides work and print what the guides show",
        paths: &[
            GUIDES,
            "tests/client_tools/guides/",
            "docs/how-to/",
            "docs/data-protection.md",
            "docs/operations/backup-and-restore.md",
            "docs/operations/choose-a-history.md",
            "docs/operations/recover-one-machine.md",
            "docs/reference/backups.md",
            "docs/tools/opentofu.md",
            "crates/cairn/src/admin/",
            "crates/cairn/src/cli",
            "crates/cairn-admin-",
        ],
        needs: e2e::guides::GUIDE_TOOLS,
        seconds: 235,
        cpu_seconds: 140,
        run: e2e::guides::how_to,
        ..EXTENDED
    },
    Step {
        name: "e2e-browser",
        what: "Chromium shows public images, seeks in a video, uploads under CORS and browses a website",
        paths: &[S3, "tests/client_tools/browser/", "xtask/src/e2e/browser"],
        needs: &[&provision::CHROMIUM, &provision::PLAYWRIGHT],
        seconds: 20,
        cpu_seconds: 20,
        minutes_max: 10,
        run: e2e::browser,
        ..EXTENDED
    },
    Step {
        name: "e2e-nginx",
        what: "boto3 over TLS through the nginx example in the reverse proxy guide",
        paths: &[S3, "crates/cairn-http/", "tests/client_tools/proxy/", "docs/how-to/reverse-proxy.md", "xtask/src/e2e/nginx"],
        needs: &[&provision::NGINX, &provision::BOTO3],
        seconds: 10,
        cpu_seconds: 10,
        run: e2e::nginx,
        ..EXTENDED
    },
    Step {
        name: "e2e-aws-1",
        what: "AWS CLI 1: sync, cp, presign, rm",
        paths: &[
            S3,
            WIRE,
            "xtask/src/e2e/aws",
            "docs/tools/aws-cli.md",
            "tests/client_tools/guides/aws-cli.",
            "xtask/src/e2e/tour",
            "README.md",
        ],
        needs: &[&provision::AWS_CLI_1],
        seconds: 150,
        cpu_seconds: 160,
        run: e2e::aws_first,
        ..EXTENDED
    },
    Step {
        name: "e2e-aws-2",
        what: "AWS CLI 2 from Debian: sync, cp, presign, rm",
        paths: &[S3, WIRE, "xtask/src/e2e/aws", "docs/tools/aws-cli.md", "tests/client_tools/guides/aws-cli."],
        needs: &[&provision::AWS_CLI_2, &provision::AWS_CLI_1],
        seconds: 160,
        cpu_seconds: 170,
        run: e2e::aws_second,
        ..EXTENDED
    },
    Step {
        name: "e2e-rclone",
        what: "rclone: sync, check --download",
        paths: &[S3, WIRE, "xtask/src/e2e/rclone", "docs/tools/rclone.md", "tests/client_tools/guides/rclone."],
        needs: &[&provision::RCLONE],
        seconds: 80,
        cpu_seconds: 100,
        run: e2e::rclone,
        ..EXTENDED
    },
    Step {
        name: "e2e-restic",
        what: "restic: backup, check --read-data and restore, of files and of a PostgreSQL dump",
        paths: &[S3, WIRE, "xtask/src/e2e/restic", "docs/tools/restic.md", "tests/client_tools/guides/restic."],
        needs: &[&provision::RESTIC, &provision::POSTGRESQL],
        seconds: 60,
        cpu_seconds: 50,
        run: e2e::restic,
        ..EXTENDED
    },
    Step {
        name: "e2e-mc",
        what: "mc: mirror, diff, versions, share",
        paths: &[S3, WIRE, "xtask/src/e2e/mc", "docs/tools/mc.md", "tests/client_tools/guides/mc."],
        needs: &[&provision::MC, e2e::PLAIN],
        seconds: 60,
        cpu_seconds: 60,
        run: e2e::mc,
        ..EXTENDED
    },
    Step {
        name: "e2e-s3cmd",
        what: "s3cmd: sync, multipart put, signurl",
        paths: &[S3, WIRE, "xtask/src/e2e/s3cmd", "docs/tools/s3cmd.md", "tests/client_tools/guides/s3cmd."],
        needs: &[&provision::S3CMD, e2e::PLAIN],
        seconds: 60,
        cpu_seconds: 50,
        run: e2e::s3cmd,
        ..EXTENDED
    },
    Step {
        name: "e2e-sdk-go",
        what: "AWS SDK for Go 2: common operations, the transfer manager, checksums",
        paths: &[S3, WIRE, "xtask/src/e2e/sdk", "tests/client_tools/sdk/go/", "docs/tools/sdk-go.md"],
        needs: &[&provision::SDK_GO],
        seconds: 70,
        cpu_seconds: 80,
        run: e2e::sdk_go,
        ..EXTENDED
    },
    Step {
        name: "e2e-sdk-java",
        what: "AWS SDK for Java 2: common operations, the asynchronous client, checksums",
        paths: &[S3, WIRE, "xtask/src/e2e/sdk", "tests/client_tools/sdk/java/", "docs/tools/sdk-java.md"],
        needs: &[&provision::MAVEN, &provision::SDK_JAVA],
        seconds: 110,
        cpu_seconds: 160,
        run: e2e::sdk_java,
        ..EXTENDED
    },
    Step {
        name: "e2e-sdk-javascript",
        what: "AWS SDK for JavaScript 3: common operations, managed uploads, checksums",
        paths: &[S3, WIRE, "xtask/src/e2e/sdk", "tests/client_tools/sdk/javascript/", "docs/tools/sdk-javascript.md"],
        needs: &[&provision::SDK_JAVASCRIPT],
        seconds: 60,
        cpu_seconds: 70,
        run: e2e::sdk_javascript,
        ..EXTENDED
    },
    Step {
        name: "e2e-data-lakes",
        what: "PyArrow, DuckDB, Delta Lake with concurrent writers, and Iceberg",
        paths: &[
            GUIDES,
            S3,
            "tests/client_tools/guides/duckdb.sh",
            "docs/tools/parquet.md",
            "docs/tools/delta-lake.md",
            "docs/tools/iceberg.md",
        ],
        needs: e2e::guides::DATA_LAKE_TOOLS,
        seconds: 50,
        cpu_seconds: 50,
        run: e2e::guides::data_lakes,
        ..EXTENDED
    },
    Step {
        name: "e2e-spark",
        what: "Spark writes, replaces and reads a table through Hadoop S3A",
        paths: &[GUIDES, S3, "tests/client_tools/guides/spark", "docs/tools/spark.md"],
        needs: e2e::guides::SPARK_TOOLS,
        seconds: 90,
        cpu_seconds: 120,
        run: e2e::guides::spark,
        ..EXTENDED
    },
    Step {
        name: "e2e-backups",
        what: "MariaDB, ClickHouse and PostgreSQL are backed up, restored and compared",
        paths: &[
            GUIDES,
            "tests/client_tools/guides/mariadb.sh",
            "tests/client_tools/guides/barman.sh",
            "docs/tools/mariadb.md",
            "docs/tools/clickhouse.md",
            "docs/tools/barman.md",
        ],
        needs: e2e::guides::BACKUP_TOOLS,
        seconds: 90,
        cpu_seconds: 70,
        run: e2e::guides::backups,
        ..EXTENDED
    },
    Step {
        name: "e2e-terraform",
        what: "Terraform's AWS provider creates, re-plans, changes and destroys a bucket and a user",
        paths: &[
            GUIDES,
            "crates/cairn-s3/src/iam/",
            "crates/cairn-s3/src/operation/",
            "tests/client_tools/guides/terraform.sh",
            "docs/tools/terraform.md",
        ],
        needs: e2e::guides::TERRAFORM_TOOLS,
        seconds: 300,
        cpu_seconds: 120,
        run: e2e::guides::terraform,
        ..EXTENDED
    },
    Step {
        name: "e2e-samtools",
        what: "samtools and libs3, which compare header names exactly, write and read objects",
        paths: &[GUIDES, "crates/cairn-s3/src/http/", "crates/cairn-http/", "docs/tools/samtools.md"],
        needs: e2e::guides::SAMTOOLS_TOOLS,
        seconds: 10,
        cpu_seconds: 10,
        run: e2e::guides::samtools,
        ..EXTENDED
    },
];
