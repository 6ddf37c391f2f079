//! `cargo xtask image`: builds Cairn as a static binary, and a container image that holds only that binary and CA certificates.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::{Context as _, ensure};

use crate::dist::architecture::Architecture;
use crate::e2e::{fresh_directory, random_token, wait_until_ready};
use crate::process::{Running, Streams, capture};
use crate::provision::BUILDAH;
use crate::steps::Context;
use crate::workspace::Workspace;
use crate::{dist, ports};

/// The user ID in the image.
const USER: u32 = 65532;
/// The system's CA bundle, at the path that Debian and many other distributions use.
const AUTHORITIES: &str = "/etc/ssl/certs/ca-certificates.crt";
/// The image's name in the archive.
const NAME: &str = concat!("cairn:", env!("CARGO_PKG_VERSION"));

/// Builds the image and prints its path.
pub fn run(workspace: &Workspace) -> anyhow::Result<ExitCode> {
    let (mut context, path) = Context::of_command("image", workspace, dist::MINUTES_MAX)?;
    println!("building; the output is in {}", path.display());
    BUILDAH.provide(&mut context).context("cannot install buildah")?;
    let image = build_alone(&mut context, None)?;
    println!("{NAME} is in {}", image.display());
    Ok(ExitCode::SUCCESS)
}

/// A buildah command that keeps its storage below `target`.
fn buildah(context: &Context<'_>) -> Command {
    let kept = context.workspace.target().join("image").join("buildah");
    let mut command = Command::new(BUILDAH.program(&context.workspace.tools()));
    // The vfs driver works on any file system, and chroot isolation needs no container runtime.
    command.args(["--storage-driver", "vfs", "--root"]).arg(kept.join("root")).arg("--runroot").arg(kept.join("run"));
    command.env("BUILDAH_ISOLATION", "chroot");
    command
}

/// Builds the image without the other packages, and returns its archive.
fn build_alone(context: &mut Context<'_>, binary: Option<&Path>) -> anyhow::Result<PathBuf> {
    let directory = context.workspace.target().join("image");
    let (prefix, archive) = (directory.join("prefix"), directory.join("cairn.tar"));
    let architecture = Architecture::native()?;
    dist::install(context, binary, architecture, &prefix)?;
    build(context, architecture, &prefix, &archive)?;
    Ok(archive)
}

/// Builds the image from a prefix that [`dist::install`] has filled, and writes it as an OCI archive.
pub fn build(context: &mut Context<'_>, architecture: Architecture, prefix: &Path, archive: &Path) -> anyhow::Result<()> {
    let copied = context.workspace.target().join("image").join("copied");
    fresh_directory(&copied)?;
    let files = [prefix.join("bin/cairn"), prefix.join("share/doc/cairn/copyright"), AUTHORITIES.into()];
    capture(Command::new("cp").arg("--preserve=mode").args(files).arg(&copied))?;
    if archive.exists() {
        std::fs::remove_file(archive)?;
    }
    let mut command = buildah(context);
    command
        .args(["build", "--arch", architecture.package_name(), "--tag", NAME, "--file"])
        .arg(context.workspace.root().join("Containerfile"))
        .arg(&copied);
    context.run(&mut command)?;
    let mut command = buildah(context);
    command.args(["push", NAME, &format!("oci-archive:{}:{NAME}", archive.display())]);
    context.run(&mut command)
}

/// Builds the image and runs Cairn in it as in a pod: as its own user, with only the image and a volume.
pub fn check(context: &mut Context<'_>) -> anyhow::Result<()> {
    build_alone(context, dist::binary_to_test().as_deref())?;
    let mut from = buildah(context);
    let container = capture(from.args(["from", NAME]))?.trim().to_owned();
    let volume = context.workspace.target().join("image").join("volume");
    fresh_directory(&volume)?;
    std::os::unix::fs::chown(&volume, Some(USER), Some(USER)).context("cannot give the volume to the image's user")?;
    let served = serves(context, &container, &volume);
    let mut remove = buildah(context);
    context.run(remove.args(["rm", &container]))?;
    context.check("Cairn serves from the image", |_| served)
}

fn serves(context: &mut Context<'_>, container: &str, volume: &Path) -> anyhow::Result<()> {
    let (port, health) = (ports::port(), ports::port());
    let mut command = buildah(context);
    command.args(["run", "--volume", &format!("{}:/data", volume.display()), container, "--"]);
    command.args(["/usr/bin/cairn", "serve", "--data", "/data/cairn"]);
    command.args(["--listen", &format!("127.0.0.1:{port}"), "--admin-listen", &format!("127.0.0.1:{health}")]);
    let mut running = Running::start(&mut command, Streams::to_log(&context.log)?)?;
    wait_until_ready(&mut running, health)?;
    let owner = std::os::unix::fs::MetadataExt::uid(&std::fs::metadata(volume.join("cairn"))?);
    ensure!(owner == USER, "it runs as the user {owner}");
    // Name resolution must work without system libraries. Nothing listens on this port, so the error must be a refused
    // connection.
    let mut asks = buildah(context);
    asks.args(["run", "--env", &format!("CAIRN_ADMIN_TOKEN={}", random_token()), container, "--"]);
    let output = asks.args(["/usr/bin/cairn", "admin", "--admin-endpoint", "https://localhost:1", "zone", "status"]).output()?;
    let output = String::from_utf8_lossy(&output.stderr).into_owned();
    context.say(&output)?;
    ensure!(output.contains("refused"), "it does not reach localhost: {output}");
    running.stop()?;
    // The chart mounts the root file system read-only.
    let mut mount = buildah(context);
    let root = capture(mount.args(["mount", container]))?;
    let written = capture(Command::new("find").args([root.trim(), "-uid", &USER.to_string()]))?;
    ensure!(written.is_empty(), "it wrote outside its volume: {written}");
    Ok(())
}
