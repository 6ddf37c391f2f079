//! The suites that use Cairn through client tools, a browser and the operator.

use crate::steps::{SUITE, Step, Tier};
use crate::{e2e, provision};

pub const STEPS: &[Step] = &[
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
        name: "velero",
        what: "Velero backs up a namespace into a Bucket, restores it, and schedules and deletes backups",
        tier: Tier::Release,
        needs: &[&provision::ETCD, &provision::KUBERNETES, &provision::AWS_CLI_1, &provision::VELERO],
        minutes_max: 30,
        run: e2e::velero,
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
        name: "e2e-aws-1",
        what: "AWS CLI 1: sync, cp, presign, rm",
        needs: &[&provision::AWS_CLI_1],
        run: e2e::aws_first,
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
        tier: Tier::Release,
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
        name: "e2e-s3cmd",
        what: "s3cmd: sync, multipart put, signurl",
        needs: &[&provision::S3CMD, e2e::PLAIN],
        run: e2e::s3cmd,
        ..SUITE
    },
    Step {
        name: "e2e-sdk-javascript",
        what: "AWS SDK for JavaScript 3: common operations, managed uploads, checksums",
        tier: Tier::Release,
        needs: &[&provision::SDK_JAVASCRIPT],
        run: e2e::sdk_javascript,
        ..SUITE
    },
    Step {
        name: "e2e-aws-2",
        what: "AWS CLI 2 from Debian: sync, cp, presign, rm",
        tier: Tier::Release,
        needs: &[&provision::AWS_CLI_2, &provision::AWS_CLI_1],
        run: e2e::aws_second,
        ..SUITE
    },
    Step {
        name: "e2e-terraform",
        what: "Terraform's AWS provider creates, re-plans, changes and destroys a bucket and a user",
        tier: Tier::Release,
        needs: e2e::guides::TERRAFORM_TOOLS,
        run: e2e::guides::terraform,
        ..SUITE
    },
    Step {
        name: "e2e-samtools",
        what: "samtools and libs3, which compare header names exactly, write and read objects",
        tier: Tier::Release,
        needs: e2e::guides::SAMTOOLS_TOOLS,
        run: e2e::guides::samtools,
        ..SUITE
    },
    Step {
        name: "e2e-sdk-go",
        what: "AWS SDK for Go 2: common operations, the transfer manager, checksums",
        tier: Tier::Release,
        needs: &[&provision::SDK_GO],
        run: e2e::sdk_go,
        ..SUITE
    },
    Step {
        name: "e2e-sdk-java",
        what: "AWS SDK for Java 2: common operations, the asynchronous client, checksums",
        tier: Tier::Release,
        needs: &[&provision::MAVEN, &provision::SDK_JAVA],
        run: e2e::sdk_java,
        ..SUITE
    },
];
