//! `cargo xtask image`: builds Cairn as a static binary, and a container image that holds only that binary and CA certificates.

mod compose;
pub mod from_source;
mod podman;
pub mod suite;

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::Context as _;

use crate::dist;
use crate::dist::architecture::Architecture;
use crate::e2e::fresh_directory;
use crate::process::capture;
use crate::provision::BUILDAH;
use crate::steps::Context;
use crate::workspace::Workspace;

/// The system's CA bundle, at the path that Debian and many other distributions use.
const AUTHORITIES: &str = "/etc/ssl/certs/ca-certificates.crt";
/// The image's name in the archive.
const NAME: &str = concat!("cairn:", env!("CARGO_PKG_VERSION"));

/// The paths of the image's two archives.
pub struct Archives {
    /// The OCI format has no health check.
    pub oci: PathBuf,
    /// Docker's format has the health check, and `docker load` reads it with every image store.
    pub docker: PathBuf,
}

/// Builds the image and prints its paths.
pub fn run(workspace: &Workspace) -> anyhow::Result<ExitCode> {
    let (mut context, path) = Context::of_command("image", workspace, dist::MINUTES_MAX)?;
    println!("building; the output is in {}", path.display());
    BUILDAH.provide(&mut context).context("cannot install buildah")?;
    let Archives { oci, docker } = build_alone(&mut context, None)?;
    println!("{NAME} is in {}, and for `docker load` in {}", oci.display(), docker.display());
    Ok(ExitCode::SUCCESS)
}

/// A buildah command that keeps its storage in the directory `kept`.
fn buildah(context: &Context<'_>, kept: &Path) -> Command {
    let mut command = Command::new(BUILDAH.program(&context.workspace.tools()));
    // The vfs driver works on any file system, and chroot isolation needs no container runtime.
    command.args(["--storage-driver", "vfs", "--root"]).arg(kept.join("root")).arg("--runroot").arg(kept.join("run"));
    command.env("BUILDAH_ISOLATION", "chroot");
    command
}

/// Builds the image without the other packages, and returns its archives.
fn build_alone(context: &mut Context<'_>, binary: Option<&Path>) -> anyhow::Result<Archives> {
    let directory = context.workspace.target().join("image");
    let prefix = directory.join("prefix");
    let archives = Archives { oci: directory.join("cairn.tar"), docker: directory.join("cairn.docker.tar") };
    let architecture = Architecture::native()?;
    dist::install(context, binary, architecture, &prefix)?;
    build(context, architecture, &prefix, &archives)?;
    Ok(archives)
}

/// Builds the image from a prefix that [`dist::install`] has filled, and writes its archives.
pub fn build(context: &mut Context<'_>, architecture: Architecture, prefix: &Path, archives: &Archives) -> anyhow::Result<()> {
    let directory = context.workspace.target().join("image");
    let storage = directory.join("buildah");
    let stage = directory.join("stage");
    let copied = stage.join("files");
    fresh_directory(&copied)?;
    let files = [prefix.join("bin/cairn"), prefix.join("share/doc/cairn/copyright"), AUTHORITIES.into()];
    capture(Command::new("cp").arg("--preserve=mode").args(files).arg(&copied))?;
    // A container that runs as another user may have a volume below this directory.
    capture(Command::new("mkdir").arg("--mode=755").arg(copied.join("data")))?;
    let mut command = buildah(context, &storage);
    command.args(["build", "--format", "docker", "--arch", architecture.package_name(), "--tag", NAME]);
    // The directory replaces the stage that compiles, so the build needs no base image.
    command.arg(format!("--build-context=files={}", stage.display()));
    context.run(command.arg("--file").arg(context.workspace.root().join("Dockerfile")).arg(&stage))?;
    for (transport, archive) in [("oci-archive", &archives.oci), ("docker-archive", &archives.docker)] {
        if archive.exists() {
            std::fs::remove_file(archive)?;
        }
        let mut command = buildah(context, &storage);
        context.run(command.args(["push", NAME, &format!("{transport}:{}:{NAME}", archive.display())]))?;
    }
    Ok(())
}
