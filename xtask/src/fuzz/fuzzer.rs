//! Runs libFuzzer on the targets of `cairn-fuzz` and maintains their corpora.
//!
//! No nightly compiler is needed, because stable rustc can emit libFuzzer's coverage instrumentation.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};

use super::ledger::Figures;
use crate::clock;
use crate::e2e::fresh_directory;
use crate::process::{self, Running, Streams};
use crate::steps::Context;

/// On a busy machine a run may take this many times its CPU time before it is stopped and fails.
const SLOWDOWN_MAX: u32 = 30;
/// The maximum size of a generated input.
const INPUT_BYTES_MAX: u32 = 4096;
/// libFuzzer's exit code after an interrupt. The target interrupts itself when its time is up, so this means that nothing was
/// found.
const INTERRUPTED: i32 = 72;
/// The wall-clock limit for one input.
const INPUT_SECONDS_MAX: u32 = 10;
/// The memory limit of the fuzzer.
const MEMORY_MIB_MAX: u32 = 1024;

/// Instruments branches and comparisons for libFuzzer.
const COVERAGE: &[&str] = &[
    "-Cpasses=sancov-module",
    "-Cllvm-args=-sanitizer-coverage-level=4",
    "-Cllvm-args=-sanitizer-coverage-inline-8bit-counters",
    "-Cllvm-args=-sanitizer-coverage-pc-table",
    "-Cllvm-args=-sanitizer-coverage-trace-compares",
];

/// The instrumented binary and its directories.
pub struct Fuzzer {
    program: PathBuf,
    /// The committed corpus, with one archive per target.
    kept: PathBuf,
    /// The working directory below `target`.
    scratch: PathBuf,
}

impl Fuzzer {
    /// Builds the instrumented binary.
    pub fn build(context: &mut Context<'_>) -> anyhow::Result<Self> {
        let package = context.workspace.root().join("fuzz");
        let scratch = context.workspace.target().join("fuzz");
        // The package is outside the workspace. The lock file makes it use the same dependency versions.
        std::fs::copy(context.workspace.root().join("Cargo.lock"), package.join("Cargo.lock"))
            .context("cannot copy the workspace's lock file")?;
        let host = host()?;
        let mut build = context.workspace.cargo(&["build", "--release", "--target", &host]);
        // With an explicit `--target`, cargo does not apply `RUSTFLAGS` to build scripts and macros, so they stay uninstrumented.
        build.current_dir(&package).env("RUSTFLAGS", COVERAGE.join(" ")).env("CARGO_TARGET_DIR", &scratch);
        context.run(&mut build)?;
        Ok(Self { program: scratch.join(host).join("release").join("cairn-fuzz-coverage"), kept: package.join("kept"), scratch })
    }

    /// The names of all targets.
    pub fn targets(&self) -> anyhow::Result<Vec<String>> {
        let names = process::capture(&mut Command::new(&self.program))?;
        ensure!(!names.is_empty(), "there are no targets");
        Ok(names.lines().map(str::to_owned).collect())
    }

    /// Fuzzes one target for this much CPU time, starting from its corpus. Fails if an input violates an invariant or libFuzzer
    /// exits early.
    pub fn run(&self, name: &str, cpu_seconds: u32) -> anyhow::Result<Figures> {
        let corpus = self.directory("corpus", name)?;
        let broken = self.directory("broken", name)?;
        let archive = self.archive(name);
        if archive.exists() {
            process::capture(Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(&corpus))?;
        }
        let mut command = self.command(name, &broken);
        command.arg(&corpus).arg("-print_final_stats=1");
        command.env("CAIRN_FUZZ_SEEDS", &corpus).env("CAIRN_FUZZ_CPU_SECONDS", cpu_seconds.to_string());
        let words = self.scratch.join(format!("{name}.log"));
        let output = File::create(&words).with_context(|| format!("cannot create {}", words.display()))?;
        let deadline = clock::now() + Duration::from_secs(60 + u64::from(cpu_seconds)) * SLOWDOWN_MAX;
        let status = Running::start(&mut command, Streams::to_log(&output)?)?.wait(deadline)?;
        let figures = Figures::parse(&String::from_utf8_lossy(&std::fs::read(&words)?));
        match figures {
            Some(figures) if status.code() == Some(INTERRUPTED) => Ok(figures),
            _ => anyhow::bail!(
                "libFuzzer exited with {status}; copy the input from {} to crates/cairn-fuzz/regressions/{name}/; \
                 the output is in {}",
                broken.display(),
                words.display()
            ),
        }
    }

    /// Minimizes a target's corpus and saves it in the repository. After an error the previous archive is unchanged.
    pub fn keep(&self, name: &str) -> anyhow::Result<()> {
        let corpus = self.directory("corpus", name)?;
        let reduced = self.scratch.join("reduced").join(name);
        fresh_directory(&reduced)?;
        let mut command = self.command(name, &self.directory("broken", name)?);
        process::capture(command.arg("-set_cover_merge=1").arg(&reduced).arg(&corpus))?;
        std::fs::create_dir_all(&self.kept)?;
        let packed = self.archive(name).with_extension("new");
        let mut tar = Command::new("tar");
        // These options make the archive reproducible.
        tar.args(["--sort=name", "--mtime=@0", "--owner=0", "--group=0", "--numeric-owner", "-czf"]);
        process::capture(tar.arg(&packed).arg("-C").arg(&reduced).arg("."))?;
        std::fs::rename(packed, self.archive(name))?;
        fresh_directory(&corpus)
    }

    fn command(&self, name: &str, broken: &Path) -> Command {
        let mut command = Command::new(&self.program);
        command
            .arg(format!("-max_len={INPUT_BYTES_MAX}"))
            .arg(format!("-timeout={INPUT_SECONDS_MAX}"))
            .arg(format!("-rss_limit_mb={MEMORY_MIB_MAX}"))
            .arg(format!("-artifact_prefix={}/", broken.display()))
            .env("CAIRN_FUZZ_TARGET", name);
        command
    }

    fn archive(&self, name: &str) -> PathBuf {
        self.kept.join(format!("{name}.tar.gz"))
    }

    fn directory(&self, kind: &str, name: &str) -> anyhow::Result<PathBuf> {
        let directory = self.scratch.join(kind).join(name);
        std::fs::create_dir_all(&directory).with_context(|| format!("cannot create {}", directory.display()))?;
        Ok(directory)
    }
}

/// The host's target triple.
fn host() -> anyhow::Result<String> {
    let text = process::capture(Command::new("rustc").arg("-vV"))?;
    let host = text.lines().find_map(|line| line.strip_prefix("host: ")).context("rustc -vV printed no host")?;
    Ok(host.to_owned())
}
