//! The suites on released formats, names and packages.

use crate::steps::{SUITE, Step, Tier};
use crate::{e2e, image, provision};

/// What the upgrade of a released store depends on.
const STORE_PATHS: &[&str] = &[
    "crates/cairn-catalog/src/postgres/schema",
    "crates/cairn-catalog/src/state/",
    "crates/cairn-disk/src/zone_directory.rs",
    "crates/cairn-store/src/upgrade.rs",
    "crates/cairn-types/src/",
    "tests/fixtures/format-",
    "tests/fixtures/release-",
    "tests/release/",
    "xtask/src/e2e/release",
];

pub const STEPS: &[Step] = &[
    Step {
        name: "image",
        what: "the container image builds, and runs under Podman without arguments and with the Compose file's settings",
        tier: Tier::Release,
        needs: image::suite::TOOLS,
        needs_build: false,
        run: image::suite::run,
        ..SUITE
    },
    Step {
        name: "image-from-source",
        what: "Buildah builds the Dockerfile in a clone of the last commit, and the image serves the buckets of CAIRN_BUCKETS",
        tier: Tier::Release,
        needs: image::from_source::TOOLS,
        needs_build: false,
        seconds: 600,
        cpu_seconds: 900,
        run: image::from_source::run,
        ..SUITE
    },
    Step {
        name: "packages",
        what: "the tarball, and the Debian package under systemd, install as documented and pass the README's tour",
        tier: Tier::Release,
        needs: e2e::packages::TOOLS,
        needs_build: false,
        run: e2e::packages::run,
        ..SUITE
    },
    Step {
        name: "arm64",
        what: "the packages build for ARM64; under emulation, their binary passes the smoke test and opens stores from x86-64",
        tier: Tier::Release,
        needs: e2e::release::arm64::TOOLS,
        run: e2e::release::arm64::run,
        ..SUITE
    },
    Step {
        name: "cargo-install",
        what: "cargo installs the last commit from a git URL, and that binary passes the README's tour",
        tier: Tier::Release,
        needs: &[&provision::NAMESPACES, &provision::SYSTEMD, &provision::AWS_CLI_1],
        needs_build: false,
        run: e2e::packages::cargo_install,
        ..SUITE
    },
    Step {
        name: "release-stores",
        what: "stores written by released binaries open in both deployment modes, and everything reads back",
        needs: e2e::release::STORE_TOOLS,
        seconds: 480,
        cpu_seconds: 270,
        run: e2e::release::stores,
        ..SUITE
    },
    Step {
        name: "release-stores-full",
        what: "the records of every released store still take effect in both deployment modes",
        tier: Tier::Extended,
        paths: STORE_PATHS,
        needs: e2e::release::STORE_TOOLS,
        seconds: 570,
        cpu_seconds: 325,
        run: e2e::release::stores_in_full,
        ..SUITE
    },
    Step {
        name: "upgrade-latest",
        what: "an upgraded store can be rolled back to the latest release",
        tier: Tier::Extended,
        paths: STORE_PATHS,
        needs: e2e::release::STORE_TOOLS,
        // Most of this is the build of the release, which later runs reuse.
        seconds: 1000,
        cpu_seconds: 1700,
        run: e2e::release::upgrade::from_latest,
        ..SUITE
    },
    Step {
        name: "public-names",
        what: "every released command, option, route, field, metric, Secret key, chart value and SQL name still works",
        tier: Tier::Extended,
        paths: &[
            "charts/cairn/values.schema.json",
            "crates/cairn-admin-api/",
            "crates/cairn-admin-client/src/",
            "crates/cairn-admin-server/src/",
            "crates/cairn-catalog/src/postgres/schema",
            "crates/cairn-metrics/",
            "crates/cairn-operator/src/",
            "crates/cairn/src/",
            "tests/fixtures/public-names.txt",
            "tests/release/",
            "xtask/src/e2e/release",
        ],
        needs: e2e::release::names::TOOLS,
        seconds: 130,
        cpu_seconds: 130,
        run: e2e::release::names::run,
        ..SUITE
    },
];
