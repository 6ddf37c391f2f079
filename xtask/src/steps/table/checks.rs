//! The steps that check or compile the source.

use crate::steps::{BUILD, CHECK, Load, SUITE, Step, Tier, cargo, dependencies, lint};
use crate::{manual, provision, style};

pub const STEPS: &[Step] = &[
    Step { name: "format", what: "rustfmt reports no change", run: cargo::format, ..CHECK },
    Step {
        name: "style",
        what: "the project's own rules: layers, file sizes, module docs, rule numbers, no unfinished work",
        run: style::check,
        ..CHECK
    },
    Step {
        name: "deny",
        what: "dependencies have permitted licences and come from the registry",
        tier: Tier::Default,
        run: dependencies::check,
        ..CHECK
    },
    Step {
        name: BUILD,
        what: "all targets compile without a rustc or clippy warning; --long also builds the release binary",
        minutes_max: 90,
        run: cargo::build,
        ..CHECK
    },
    Step {
        name: "lint",
        what: "ruff, mypy, eslint, shellcheck and actionlint accept the files in other languages",
        needs: lint::TOOLS,
        load: Load::Background,
        seconds: 50,
        cpu_seconds: 50,
        needs_build: false,
        run: lint::run,
        ..SUITE
    },
    Step {
        name: "lint-go",
        what: "go vet accepts the Go files",
        tier: Tier::Extended,
        paths: &["tests/client_tools/bench/minio-go/", "tests/client_tools/sdk/go/", "tests/client_tools/velero/"],
        needs: &[&provision::GO],
        load: Load::Background,
        seconds: 90,
        cpu_seconds: 90,
        needs_build: false,
        run: lint::go,
        ..SUITE
    },
    Step {
        name: "cargo-deny",
        what: "cargo-deny, which also reads licence texts",
        tier: Tier::Extended,
        paths: &["Cargo.lock", "deny.toml"],
        seconds: 10,
        cpu_seconds: 10,
        needs: &[&provision::CARGO_DENY],
        minutes_max: 5,
        needs_build: false,
        run: dependencies::cargo_deny,
        ..SUITE
    },
    Step {
        name: "advisories",
        what: "no dependency has a known vulnerability; cargo-deny downloads the RustSec database",
        // A new advisory must not fail the tests of an unrelated change.
        tier: Tier::Release,
        seconds: 30,
        cpu_seconds: 10,
        needs: &[&provision::CARGO_DENY],
        minutes_max: 5,
        needs_build: false,
        run: dependencies::advisories,
        ..SUITE
    },
    Step {
        name: "manual",
        what: "the manual builds as a site, its index leads to every page, and no link or anchor is broken",
        tier: Tier::Extended,
        paths: &["docs/", "README.md", "ARCHITECTURE.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md", "xtask/src/manual"],
        needs: &[&provision::MDBOOK],
        seconds: 20,
        cpu_seconds: 20,
        minutes_max: 10,
        run: manual::check,
        ..SUITE
    },
];
