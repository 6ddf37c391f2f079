//! libFuzzer over the targets of `cairn-fuzz`, and the corpus that it leaves.
//!
//! libFuzzer needs no nightly compiler: what it wants to be told of a program's branches and comparisons, the stable one can be asked for.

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

/// By the clock, so many times as long may it take, beside whatever else the machine does, before it is stopped and has failed.
const PATIENCE: u32 = 30;
/// The longest input that it makes, bytes.
const INPUT_BYTES_MAX: u32 = 4096;
/// How libFuzzer ends when it is interrupted, as the program interrupts itself once it has had its time: nothing was found.
const INTERRUPTED: i32 = 72;
/// How long one input may take, in seconds by the clock.
const INPUT_SECONDS_MAX: u32 = 10;
/// The most memory that the program may take, MiB.
const MEMORY_MIB_MAX: u32 = 1024;

/// Makes the compiler report to libFuzzer which branches were taken and which numbers were compared.
const COVERAGE: &[&str] = &[
    "-Cpasses=sancov-module",
    "-Cllvm-args=-sanitizer-coverage-level=4",
    "-Cllvm-args=-sanitizer-coverage-inline-8bit-counters",
    "-Cllvm-args=-sanitizer-coverage-pc-table",
    "-Cllvm-args=-sanitizer-coverage-trace-compares",
];

/// The instrumented program, and where its files are.
pub struct Fuzzer {
    program: PathBuf,
    /// In the tree: an archive of inputs for each target.
    kept: PathBuf,
    /// Below `target`: what it works on.
    scratch: PathBuf,
}

impl Fuzzer {
    /// Builds it.
    ///
    /// # Errors
    /// Where it cannot be built.
    pub fn build(context: &mut Context<'_>) -> anyhow::Result<Self> {
        let (package, scratch) = (context.workspace.root().join("fuzz"), context.workspace.target().join("fuzz"));
        // It stands outside the workspace; this makes it use the same releases of everything.
        std::fs::copy(context.workspace.root().join("Cargo.lock"), package.join("Cargo.lock"))
            .context("the workspace's lock file cannot be copied")?;
        let host = host()?;
        let mut build = context.workspace.cargo(&["build", "--release", "--target", &host]);
        // Build scripts and macros run on this machine and are not instrumented: for them cargo uses no flags where a target is named.
        build.current_dir(&package).env("RUSTFLAGS", COVERAGE.join(" ")).env("CARGO_TARGET_DIR", &scratch);
        context.run(&mut build)?;
        Ok(Self { program: scratch.join(host).join("release").join("cairn-fuzz-coverage"), kept: package.join("kept"), scratch })
    }

    /// The names of all targets.
    ///
    /// # Errors
    /// Where the program names none.
    pub fn targets(&self) -> anyhow::Result<Vec<String>> {
        let names = process::capture(&mut Command::new(&self.program))?;
        ensure!(!names.is_empty(), "there are no targets");
        Ok(names.lines().map(str::to_owned).collect())
    }

    /// Lets libFuzzer look at one target for so much processor time, beginning with all that was found before.
    ///
    /// # Errors
    /// Where an input breaks a promise, or libFuzzer does not use its time.
    pub fn run(&self, name: &str, cpu_seconds: u32) -> anyhow::Result<Figures> {
        let (corpus, broken) = (self.directory("corpus", name)?, self.directory("broken", name)?);
        let archive = self.archive(name);
        if archive.exists() {
            process::capture(Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(&corpus))?;
        }
        let mut command = self.command(name, &broken);
        command.arg(&corpus).arg("-print_final_stats=1");
        command.env("CAIRN_FUZZ_SEEDS", &corpus).env("CAIRN_FUZZ_CPU_SECONDS", cpu_seconds.to_string());
        let words = self.scratch.join(format!("{name}.log"));
        let output = File::create(&words).with_context(|| format!("{} cannot be made", words.display()))?;
        let deadline = clock::now() + Duration::from_secs(60 + u64::from(cpu_seconds)) * PATIENCE;
        let status = Running::start(&mut command, Streams::to_log(&output)?)?.wait(deadline)?;
        let figures = Figures::said_in(&String::from_utf8_lossy(&std::fs::read(&words)?));
        figures.filter(|_| status.code() == Some(INTERRUPTED)).with_context(|| {
            format!(
                "it ended with {status}; the input is in {}, to be kept in crates/cairn-fuzz/regressions/{name}/; its words are in {}",
                broken.display(),
                words.display()
            )
        })
    }

    /// Reduces a target's corpus to inputs that reach what all of it reaches, and puts these into the tree.
    ///
    /// # Errors
    /// Where they cannot be chosen or written; what was kept before stays then.
    pub fn keep(&self, name: &str) -> anyhow::Result<()> {
        let (corpus, reduced) = (self.directory("corpus", name)?, self.scratch.join("reduced").join(name));
        fresh_directory(&reduced)?;
        let mut command = self.command(name, &self.directory("broken", name)?);
        process::capture(command.arg("-set_cover_merge=1").arg(&reduced).arg(&corpus))?;
        std::fs::create_dir_all(&self.kept)?;
        let packed = self.archive(name).with_extension("new");
        let mut tar = Command::new("tar");
        // The same inputs make the same archive, whoever packs them.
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
        std::fs::create_dir_all(&directory).with_context(|| format!("{} cannot be made", directory.display()))?;
        Ok(directory)
    }
}

/// What the compiler calls this kind of machine.
fn host() -> anyhow::Result<String> {
    let text = process::capture(Command::new("rustc").arg("-vV"))?;
    let host = text.lines().find_map(|line| line.strip_prefix("host: ")).context("rustc does not say what this machine is")?;
    Ok(host.to_owned())
}
