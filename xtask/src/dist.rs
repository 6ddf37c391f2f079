//! `cargo xtask dist`: builds the tarball, the Debian package, the container image, the debug symbols and the chart archive,
//! with their checksums.

pub mod architecture;
mod archives;
mod profile;

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::{Context as _, ensure};
use clap::{Args, ValueEnum};

use crate::e2e::fresh_directory;
use crate::image;
use crate::process::capture;
use crate::provision::{BUILDAH, HELM};
use crate::steps::Context;
use crate::style::sources::Sources;
use crate::workspace::Workspace;
use architecture::Architecture;

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The time limit of a command that builds the binary.
pub const MINUTES_MAX: u64 = 120;

#[derive(Args)]
pub struct Arguments {
    /// Build only these packages.
    #[arg(
        long,
        value_name = "PACKAGE",
        value_delimiter = ',',
        ignore_case = true,
        default_value = "tarball,deb,image,symbols,chart"
    )]
    only: Vec<Package>,
    /// Build for this architecture instead of the machine's own. For ARM64, an x86-64 machine needs Debian's cross compiler.
    #[arg(long, value_name = "ARCHITECTURE", ignore_case = true)]
    arch: Option<Architecture>,
    /// Package this static binary instead of building one.
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Package {
    Tarball,
    Deb,
    Image,
    Symbols,
    Chart,
}

/// Builds the packages and lists them.
pub fn run(workspace: &Workspace, arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let (mut context, log) = Context::of_command("dist", workspace, MINUTES_MAX)?;
    println!("building; the output is in {}", log.display());
    if git(workspace, &["status", "--porcelain"]).is_some_and(|changes| !changes.is_empty()) {
        eprintln!("warning: the checkout has uncommitted changes, which `cairn --version` does not show");
    }
    for (_, tool) in [(Package::Image, &BUILDAH), (Package::Chart, &HELM)].iter().filter(|(of, _)| arguments.only.contains(of)) {
        tool.provide(&mut context)
            .with_context(|| format!("cannot install {} (`--only tarball,deb` works without it)", tool.name))?;
    }
    let output = workspace.target().join("dist");
    let architecture = arguments.arch.map_or_else(Architecture::native, Ok)?;
    architecture.provide(&mut context)?;
    build(&mut context, &arguments.only, arguments.binary.as_deref(), architecture, &output)?;
    for (name, bytes) in crate::e2e::tree::files(&output)? {
        println!("{:>7} KiB  {}", bytes.div_ceil(1024), output.join(name).display());
    }
    Ok(ExitCode::SUCCESS)
}

/// Replaces the contents of `output` with these packages and `SHA256SUMS`.
pub fn build(
    context: &mut Context<'_>,
    packages: &[Package],
    binary: Option<&Path>,
    architecture: Architecture,
    output: &Path,
) -> anyhow::Result<()> {
    let staging = context.workspace.target().join("xtask").join("packaging");
    let prefix = staging.join(format!("cairn-{VERSION}-linux-{}", architecture.name()));
    fresh_directory(&staging)?;
    if packages.contains(&Package::Deb) {
        capture(Command::new("dpkg-deb").arg("--version"))
            .context("the Debian package needs dpkg; install it, or use `--only tarball`")?;
    }
    if packages != [Package::Chart] {
        install(context, binary, architecture, &prefix)?;
    }
    fresh_directory(output)?;
    for package in Package::value_variants().iter().filter(|package| packages.contains(package)) {
        match package {
            Package::Tarball => archives::tarball(context, &prefix, output)?,
            Package::Deb => archives::deb(context, architecture, &prefix, &staging.join("deb"), output)?,
            Package::Image => {
                let path = |format: &str| output.join(format!("cairn-{VERSION}-image-{}.{format}.tar", architecture.name()));
                image::build(context, architecture, &prefix, &image::Archives { oci: path("oci"), docker: path("docker") })?;
            }
            Package::Symbols => context.run(Command::new("cp").arg(symbols_beside(&prefix, architecture)).arg(output))?,
            Package::Chart => {
                let mut helm = Command::new(HELM.program(&context.workspace.tools()));
                context.run(
                    helm.current_dir(context.workspace.root()).args(["package", "charts/cairn", "--destination"]).arg(output),
                )?;
            }
        }
    }
    let sums = capture(Command::new("sha256sum").args(crate::e2e::tree::files(output)?.keys()).current_dir(output))?;
    write(&output.join("SHA256SUMS"), sums)
}

/// Fills `prefix` like `/usr/local`: the stripped static binary, man pages, completions and licences. The binary's symbols go
/// beside it.
pub fn install(
    context: &mut Context<'_>,
    binary: Option<&Path>,
    architecture: Architecture,
    prefix: &Path,
) -> anyhow::Result<()> {
    let binary = match binary {
        Some(binary) => binary.to_owned(),
        None => compile(context, architecture)?,
    };
    let headers = capture(Command::new("readelf").args(["--file-header", "--program-headers"]).arg(&binary))
        .with_context(|| format!("cannot inspect the binary {}", binary.display()))?;
    let path = binary.display();
    let name = architecture.name();
    ensure!(headers.contains(architecture.elf_machine()), "{path} is not for {name}; name its architecture with --arch");
    ensure!(!headers.contains("INTERP"), "{path} is dynamically linked; omit --binary to build a static one");
    let cairn = prefix.join("bin/cairn");
    let share = prefix.join("share");
    fresh_directory(prefix)?;
    std::fs::create_dir(prefix.join("bin"))?;
    let symbols = symbols_beside(prefix, architecture);
    context.run(
        Command::new(architecture.tool("objcopy"))
            .args(["--only-keep-debug", "--compress-debug-sections"])
            .args([&binary, &symbols]),
    )?;
    let mut strip = Command::new(architecture.tool("objcopy"));
    strip.args(["--strip-all", "--remove-section=.comment", "--remove-section=.gnu_debuglink", "--add-gnu-debuglink"]);
    context.run(strip.args([&symbols, &binary, &cairn]))?;
    context.run(architecture.command(&cairn).arg("man").arg(share.join("man/man1")))?;
    context.run(Command::new("gzip").args(["--best", "--no-name", "--recursive"]).arg(share.join("man")))?;
    for (shell, path) in [
        ("bash", "bash-completion/completions/cairn"),
        ("zsh", "zsh/site-functions/_cairn"),
        ("fish", "fish/vendor_completions.d/cairn.fish"),
    ] {
        write(&share.join(path), capture(architecture.command(&cairn).args(["completion", shell]))?)?;
    }
    let documents = share.join("doc/cairn");
    let mut copyright = Command::new(context.workspace.root().join("packaging/copyright.sh"));
    write(&documents.join("copyright"), capture(copyright.arg(architecture.triple()))?)?;
    for file in [
        "README.md",
        "CHANGELOG.md",
        "ARCHITECTURE.md",
        "SECURITY.md",
        "docs/reference/configuration.md",
        "charts/cairn/files/alerts.yaml",
        "charts/cairn/files/dashboard.json",
        "packaging/cairn.service",
        "packaging/cairn.toml",
    ] {
        copy_into(context, file, &documents)?;
    }
    copy_manual(context.workspace, &documents)?;
    normalize_modes(context, prefix)
}

/// Copies the manual's pages with their paths, because messages name pages such as `docs/operations/recover.md`.
fn copy_manual(workspace: &Workspace, documents: &Path) -> anyhow::Result<()> {
    let sources = Sources::read(&workspace.root().join("docs"))?;
    for page in sources.all().filter(|file| file.is("md")) {
        write(&documents.join("docs").join(&page.path), &page.text)?;
    }
    Ok(())
}

/// The file with the binary's symbols. The binary records its name, so that debuggers and backtraces find it.
fn symbols_beside(prefix: &Path, architecture: Architecture) -> PathBuf {
    prefix.with_file_name(format!("cairn-{VERSION}-linux-{}.debug", architecture.name()))
}

/// Builds the static binary. It has its own target directory, because `target/dist` holds the packages.
fn compile(context: &mut Context<'_>, architecture: Architecture) -> anyhow::Result<PathBuf> {
    let mut command = context.workspace.cargo(&["rustc", "--locked", "--profile=dist", "--package", "cairn", "--bin", "cairn"]);
    command.args(profile::options(&std::fs::read_to_string(context.workspace.root().join("Cargo.toml"))?)?);
    let mut target = context.workspace.target().join("xtask").join("static");
    command.arg("--target-dir").arg(&target);
    if !architecture.is_native() {
        let triple = architecture.triple();
        context.run(Command::new("rustup").args(["target", "add", &triple]).current_dir(context.workspace.root()))?;
        command.args(["--target", &triple, "--config", &format!("target.{triple}.linker={:?}", architecture.tool("gcc"))]);
        target.push(triple);
    }
    context.run(command.args(["--", "-C", "target-feature=+crt-static"]))?;
    Ok(target.join("dist").join("cairn"))
}

/// The static binary that the test suites package instead of building one.
pub fn binary_to_test() -> Option<PathBuf> {
    std::env::var_os("CAIRN_TEST_STATIC_BINARY").map(PathBuf::from)
}

/// The output of a git command, or `None` outside a repository.
pub fn git(workspace: &Workspace, arguments: &[&str]) -> Option<String> {
    let output = capture(Command::new("git").arg("--no-optional-locks").args(arguments).current_dir(workspace.root()));
    output.ok().map(|text| text.trim().to_owned())
}

/// Makes the permissions independent of the umask.
fn normalize_modes(context: &mut Context<'_>, directory: &Path) -> anyhow::Result<()> {
    context.run(Command::new("chmod").args(["--recursive", "u=rwX,go=rX,a-s"]).arg(directory))
}

/// Copies a file of the checkout into a directory, which is created if necessary.
fn copy_into(context: &mut Context<'_>, file: &str, directory: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(directory)?;
    context.run(Command::new("cp").arg(context.workspace.root().join(file)).arg(directory))
}

pub fn write(path: &Path, contents: impl AsRef<[u8]>) -> anyhow::Result<()> {
    std::fs::create_dir_all(path.parent().context("the path has no parent")?)?;
    std::fs::write(path, contents).with_context(|| format!("cannot write {}", path.display()))
}
