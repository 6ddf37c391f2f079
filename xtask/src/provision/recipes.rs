//! Installs each kind of tool. Package managers inherit the machine's environment, which selects their registry and CA
//! certificates.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, bail, ensure};

use super::{GO, NODE, PLAYWRIGHT};
use crate::e2e::fresh_directory;
use crate::process;
use crate::steps::Context;

/// Makes Go build with the project's `go.mod` and `go.sum`, whatever `GOFLAGS` the machine sets.
const GO_FLAGS: &str = "-mod=readonly -trimpath -buildvcs=false";

/// Builds a Rust program with its published lock file.
pub fn cargo(context: &mut Context<'_>, build: &Path, package: &str, version: &str) -> anyhow::Result<()> {
    let mut command = context.workspace.cargo(&["install", "--locked", "--version", version, package, "--root"]);
    // A separate build directory avoids waiting for the workspace's build lock.
    command.arg(context.workspace.tools()).env("CARGO_TARGET_DIR", build);
    context.run(&mut command)?;
    // The build directory is many times the size of the program.
    std::fs::remove_dir_all(build).context("cannot remove the build directory")
}

/// Creates a Python virtual environment with these packages.
pub fn python(context: &mut Context<'_>, environment: &Path, packages: &[&str]) -> anyhow::Result<()> {
    let mut create = Command::new("python3");
    create.args(["-m", "venv", "--clear"]).arg(environment);
    context.run(&mut create)?;
    pip(context, environment, packages)
}

/// Adds Python packages to an environment.
pub fn pip(context: &mut Context<'_>, environment: &Path, packages: &[&str]) -> anyhow::Result<()> {
    let mut install = Command::new(environment.join("bin").join("python"));
    install.args(["-m", "pip", "install", "--disable-pip-version-check", "--no-input", "--progress-bar=off"]).args(packages);
    context.run(&mut install)
}

/// Creates an environment with these conda-forge packages. Channels that the machine configures are ignored.
pub fn conda(context: &mut Context<'_>, environment: &Path, packages: &[&str]) -> anyhow::Result<()> {
    if environment.exists() {
        std::fs::remove_dir_all(environment).with_context(|| format!("cannot remove {}", environment.display()))?;
    }
    let mut command = Command::new("micromamba");
    command.args(["create", "--yes", "--override-channels", "--channel", "conda-forge", "--prefix"]).arg(environment);
    context.run(command.args(packages))
}

/// Compiles these packages at the versions of a project's `go.mod`. They stay in Go's build cache, so the project itself then
/// builds in a second.
pub fn go_modules(context: &mut Context<'_>, directory: &Path, manifests: &[String], packages: &[&str]) -> anyhow::Result<()> {
    copy(context, directory, manifests)?;
    context.run(go(context, directory).arg("build").args(packages))
}

/// Builds the Go project that consists of these files. One command also builds `others`, so shared packages are compiled once.
pub fn go_program(context: &mut Context<'_>, directory: &Path, files: &[String], others: &[&str]) -> anyhow::Result<()> {
    let programs = context.workspace.tools().join("bin");
    copy(context, directory, files)?;
    std::fs::create_dir_all(&programs)?;
    let mut command = go(context, directory);
    command
        .args(["build", "-ldflags", "-s -w", "-o"])
        // The trailing slash makes Go name each program after its package.
        .arg(programs.join(""))
        .arg(".")
        .args(others)
        // The compiler runs as thousands of short processes, which gain little from garbage collection.
        .env("GOGC", "400");
    context.run(&mut command)
}

/// Builds a package of a downloaded Go module into a directory. `go install` would refuse a module with `replace` directives.
pub fn go_build(context: &mut Context<'_>, directory: &Path, source: &Path, package: &str) -> anyhow::Result<()> {
    fresh_directory(directory)?;
    let copy = directory.join("source");
    context.run(Command::new("cp").args(["--recursive", "--no-preserve=mode"]).arg(source).arg(&copy))?;
    context.run(go(context, &copy).args(["build", "-ldflags", "-s -w", "-o", "../", package]))?;
    std::fs::remove_dir_all(&copy).with_context(|| format!("cannot remove {}", copy.display()))
}

/// A `go` command for the project in `directory`.
pub fn go(context: &Context<'_>, directory: &Path) -> Command {
    let mut command = Command::new(GO.program(&context.workspace.tools()));
    command.current_dir(directory).env("GOFLAGS", GO_FLAGS).env("CGO_ENABLED", "0");
    command
}

/// Downloads a Go module, verifies its checksum and returns its read-only directory.
pub fn go_source(context: &mut Context<'_>, module: &str, sum: &str) -> anyhow::Result<PathBuf> {
    let mut command = go(context, &std::env::temp_dir());
    command.args(["mod", "download", "-json", module]);
    context.say(&process::shown(&command))?;
    // For a module that requires a newer Go, the command fails only after it has unpacked the files and computed their checksum.
    let output = command.output().context("cannot start go")?;
    let download: serde_json::Value = serde_json::from_slice(&output.stdout)
        .with_context(|| format!("go mod download failed: {}", String::from_utf8_lossy(&output.stderr)))?;
    ensure!(download["Sum"].is_string(), "cannot download {module}: {}", download["Error"]);
    ensure!(download["Sum"] == sum, "the checksum of {module} is {}, expected {sum}", download["Sum"]);
    let cache = process::capture(go(context, &std::env::temp_dir()).args(["env", "GOMODCACHE"]))?;
    Ok(download["Dir"].as_str().map_or_else(|| Path::new(cache.trim()).join(module), PathBuf::from))
}

/// Copies source files of a Go module into a directory.
pub fn go_files(context: &mut Context<'_>, directory: &Path, module: &str, sum: &str, files: &[&str]) -> anyhow::Result<()> {
    let source = go_source(context, module, sum)?;
    std::fs::create_dir_all(directory).with_context(|| format!("cannot create {}", directory.display()))?;
    for file in files {
        let name = Path::new(file).file_name().context("the path has no file name")?;
        // `fs::copy` would keep the read-only mode of Go's module cache.
        let text = std::fs::read(source.join(file)).with_context(|| format!("{module} has no {file}"))?;
        std::fs::write(directory.join(name), text)?;
    }
    Ok(())
}

/// Downloads the direct and transitive dependencies of a `pom.xml`.
pub fn maven(context: &mut Context<'_>, directory: &Path, project: &str) -> anyhow::Result<()> {
    let libraries = directory.join("libraries");
    // Libraries of an earlier version must not stay on the class path.
    if libraries.exists() {
        std::fs::remove_dir_all(&libraries).context("cannot remove the old libraries")?;
    }
    let mut command = Command::new("mvn");
    command
        .args(["--batch-mode", "--no-transfer-progress", "--strict-checksums", "--file"])
        .arg(context.workspace.root().join(project).join("pom.xml"))
        .arg(format!("-Dmaven.repo.local={}", directory.join("repository").display()))
        .arg("dependency:copy-dependencies")
        .arg(format!("-DoutputDirectory={}", libraries.display()));
    context.run(&mut command).context("this tool needs Maven 3.10 and JDK 25")?;
    // The tests need only the libraries, and Maven's local repository is many times their size.
    std::fs::remove_dir_all(directory.join("repository")).context("cannot remove Maven's local repository")
}

/// Installs the packages of an npm lock file without running their install scripts.
pub fn npm(context: &mut Context<'_>, directory: &Path, manifests: &[String]) -> anyhow::Result<()> {
    copy(context, directory, manifests)?;
    let mut command = Command::new(NODE.program(&context.workspace.tools()).with_file_name("npm"));
    command.env("PATH", path_with_node(context));
    command.current_dir(directory).args(["ci", "--ignore-scripts", "--no-audit", "--no-fund", "--no-update-notifier"]);
    context.run(&mut command)
}

/// A `PATH` for scripts that start with `#!/usr/bin/env node`.
pub fn path_with_node(context: &Context<'_>) -> OsString {
    let mut path = NODE.program(&context.workspace.tools()).with_file_name("").into_os_string();
    path.extend([":".into(), std::env::var_os("PATH").unwrap_or_default()]);
    path
}

/// Makes `link` lead to a Chromium: Debian's for root, or else the first on `PATH`, or else the one that Playwright downloads.
pub fn chromium(context: &mut Context<'_>, link: &Path) -> anyhow::Result<()> {
    let directory = link.with_file_name("");
    fresh_directory(&directory)?;
    if is_root_on_debian_12() {
        debian(context, &["chromium-headless-shell"])?;
    }
    // The headless shell has no browser window to draw, so the tests take about half the CPU time.
    let names = ["chromium-headless-shell", "chromium", "chromium-browser", "google-chrome"];
    let installed = names.into_iter().find_map(prerequisites::on_path);
    let program = installed.map_or_else(|| download_chromium(context, &directory), Ok)?;
    std::os::unix::fs::symlink(program, link).with_context(|| format!("cannot create {}", link.display()))
}

fn download_chromium(context: &mut Context<'_>, directory: &Path) -> anyhow::Result<PathBuf> {
    const PRINT_PATH: &str = "import playwright.sync_api as p\nwith p.sync_playwright() as p: print(p.chromium.executable_path)";
    PLAYWRIGHT.provide(context)?;
    let python = |arguments: &[&str]| {
        let mut command = Command::new(PLAYWRIGHT.program(&context.workspace.tools()));
        command.env("PLAYWRIGHT_BROWSERS_PATH", directory).args(arguments);
        command
    };
    let mut print_path = python(&["-c", PRINT_PATH]);
    context
        .run(&mut python(&["-m", "playwright", "install", "--no-shell", "chromium"]))
        .context("Playwright cannot download Chromium; install your distribution's package chromium")?;
    Ok(process::capture(&mut print_path)?.trim().into())
}

/// Copies files of this repository into a directory.
fn copy(context: &Context<'_>, directory: &Path, files: &[String]) -> anyhow::Result<()> {
    std::fs::create_dir_all(directory).with_context(|| format!("cannot create {}", directory.display()))?;
    for file in files {
        let from = context.workspace.root().join(file);
        let name = from.file_name().context("the path has no file name")?;
        std::fs::copy(&from, directory.join(name)).with_context(|| format!("cannot copy {}", from.display()))?;
    }
    Ok(())
}

/// Whether this is root on a system with Debian's packages.
fn can_install_debian_packages() -> bool {
    rustix::process::geteuid().is_root() && Path::new("/etc/debian_version").exists()
}

/// Whether this is root on the release that has the pinned major versions, such as `postgresql-15`.
pub fn is_root_on_debian_12() -> bool {
    can_install_debian_packages()
        && std::fs::read_to_string("/etc/debian_version").is_ok_and(|version| version.starts_with("12."))
}

/// Installs those of the Debian packages that are missing.
pub fn debian(context: &mut Context<'_>, packages: &[&str]) -> anyhow::Result<()> {
    let missing: Vec<&str> = packages.iter().copied().filter(|package| !is_installed(package)).collect();
    if missing.is_empty() {
        return context.say("already installed");
    }
    if !can_install_debian_packages() {
        bail!("installing it needs root on Debian; run: sudo apt-get install {}", missing.join(" "));
    }
    run_apt(context, apt(&["install", "--yes", "--no-install-recommends"]).args(&missing))
}

/// Unpacks a Debian package into a directory. Its maintainer scripts do not run, and its dependencies are not installed.
pub fn debian_files(context: &mut Context<'_>, directory: &Path, package: &str) -> anyhow::Result<()> {
    fresh_directory(directory)?;
    run_apt(context, apt(&["download", package]).current_dir(directory))
        .with_context(|| format!("cannot download {package}; run: sudo apt-get update"))?;
    let archive = std::fs::read_dir(directory)?.next().context("apt-get downloaded no file")??.path();
    context.run(Command::new("dpkg-deb").arg("--extract").arg(&archive).arg(directory))?;
    Ok(std::fs::remove_file(archive)?)
}

/// Runs `apt-get`. After a failure it updates the package lists, which may be stale or missing, and retries once.
fn run_apt(context: &mut Context<'_>, command: &mut Command) -> anyhow::Result<()> {
    if context.run(command).is_ok() {
        return Ok(());
    }
    context.run(&mut apt(&["update"]))?;
    context.run(command)
}

fn apt(arguments: &[&str]) -> Command {
    let mut command = Command::new("apt-get");
    command.args(["--option", "DPkg::Lock::Timeout=600"]).args(arguments).env("DEBIAN_FRONTEND", "noninteractive");
    command
}

fn is_installed(package: &str) -> bool {
    process::capture(Command::new("dpkg-query").args(["--show", "--showformat=${db:Status-Status}", package]))
        .is_ok_and(|status| status == "installed")
}
