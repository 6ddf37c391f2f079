//! The suite `image-from-source`: does what `docker compose up` does in a fresh checkout, with Buildah and Podman.
//!
//! It needs no image registry. Its base image is made like the official one of Rust, from Debian and this machine's toolchain.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};

use super::podman::Podman;
use super::suite::{Key, aws, contains};
use super::{AUTHORITIES, NAME, buildah, compose};
use crate::e2e::{fresh_directory, random_token};
use crate::process::{capture, capture_with_input};
use crate::provision::{AWS_CLI_1, BUILDAH, DOCKER_COMPOSE, MMDEBSTRAP, NAMESPACES, PODMAN, Tool};
use crate::steps::Context;

/// The tools of [`run`].
pub const TOOLS: &[&Tool] = &[&NAMESPACES, &MMDEBSTRAP, &BUILDAH, &PODMAN, &DOCKER_COMPOSE, &AWS_CLI_1];
const BASE: &str = "localhost/rust";
/// The Debian release of the default base image.
const DEBIAN: &str = "bookworm";
/// Where the base image has the toolchain and Cargo's home.
const RUST: &str = "/opt/rust";

pub fn run(context: &mut Context<'_>) -> anyhow::Result<()> {
    let directory = context.workspace.target().join("image").join("from-source");
    let checkout = directory.join("checkout");
    let storage = directory.join("buildah");
    let archive = directory.join("cairn.tar");
    fresh_directory(&directory)?;
    context.run(Command::new("git").args(["clone", "--quiet"]).arg(context.workspace.root()).arg(&checkout))?;
    std::fs::create_dir(&storage)?;
    let built = make_base(context, &storage).and_then(|()| build(context, &storage, &checkout, &archive));
    // The storage holds several gigabytes.
    std::fs::remove_dir_all(&storage)?;
    built?;

    let workspace = context.workspace;
    let podman = Podman::new(&workspace.tools())?;
    podman.load(&archive)?;
    let root = Key { id: "developer".to_owned(), secret: random_token() };
    let variables = [&root.variables()[..], &[("CAIRN_BUCKETS", "reports,media:public")]].concat();
    let service = compose::service(workspace, &checkout, &variables)?;
    context.check("the checkout's Compose file builds the checkout", |_| {
        ensure!(service["build"]["context"].as_str().map(Path::new) == Some(&checkout), "{service}");
        ensure!(service["build"]["dockerfile"] == "Dockerfile" && service["pull_policy"] == "never", "{service}");
        Ok(())
    })?;
    podman.start(&compose::run_arguments(&service)?)?;
    context.check("the image serves the buckets of the variable and of the manifest", |_| {
        for (bucket, anonymous) in [("reports", "AccessDenied"), ("media", "Hello, Cairn"), ("uploads", "AccessDenied")] {
            capture_with_input(&mut aws(workspace, &podman, &root, &format!("s3 cp - s3://{bucket}/hello.txt")), "Hello, Cairn")?;
            contains(&podman.request(9000, &format!("GET /{bucket}/hello.txt"), "", "")?, anonymous)?;
        }
        Ok(())
    })?;
    context.check("the image has the licences and the CA certificates", |_| {
        let copyright = podman.read("/usr/share/doc/cairn/copyright")?;
        contains(&copyright, "\ntokio v1.")?;
        contains(&copyright, "Tokio Contributors")?;
        contains(&podman.read(AUTHORITIES)?, "BEGIN CERTIFICATE")
    })
}

fn make_base(context: &mut Context<'_>, storage: &Path) -> anyhow::Result<()> {
    let system = storage.join("debian.tar");
    let mut debian = Command::new(MMDEBSTRAP.program(&context.workspace.tools()));
    context.run(debian.args(["--variant=minbase", "--include=ca-certificates,gcc,libc6-dev", DEBIAN]).arg(&system))?;
    let toolchain = capture(Command::new("rustc").args(["--print", "sysroot"]).current_dir(context.workspace.root()))?;
    context.run(buildah(context, storage).args(["from", "--name", "base", "scratch"]))?;
    context.run(buildah(context, storage).args(["add", "base"]).arg(&system).arg("/"))?;
    for part in ["bin", "lib"] {
        let source = Path::new(toolchain.trim()).join(part).canonicalize()?;
        context.run(buildah(context, storage).args(["copy", "base"]).arg(source).arg(format!("{RUST}/{part}")))?;
    }
    let variables = [
        format!("--env=PATH={RUST}/bin:/usr/sbin:/usr/bin"),
        format!("--env=CARGO_HOME={RUST}"),
        format!("--env=CARGO_HTTP_CAINFO={RUST}/ca.crt"),
    ];
    context.run(buildah(context, storage).arg("config").args(variables).arg("base"))?;
    context.run(buildah(context, storage).args(["commit", "--rm", "base", BASE]))
}

fn build(context: &mut Context<'_>, storage: &Path, checkout: &Path, archive: &Path) -> anyhow::Result<()> {
    let mut command = buildah(context, storage);
    command.args(["build", "--pull-never", "--format=docker", "--tag", NAME, &format!("--build-arg=BASE_IMAGE={BASE}")]);
    // Cargo downloads the crates from the registry that this machine uses.
    let home = std::env::var_os("CARGO_HOME").map(PathBuf::from).or_else(|| Some(std::env::home_dir()?.join(".cargo")));
    let settings = home.context("Cargo's home directory is unknown")?.join("config.toml");
    command.arg(format!("--volume={AUTHORITIES}:{RUST}/ca.crt:ro"));
    if settings.exists() {
        command.arg(format!("--volume={}:{RUST}/config.toml:ro", settings.display()));
    }
    context.run(command.current_dir(checkout).arg("."))?;
    context.run(buildah(context, storage).args(["push", NAME, &format!("docker-archive:{}:{NAME}", archive.display())]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_base_image_has_the_projects_toolchain() {
        let toolchain: toml::Table = include_str!("../../../rust-toolchain.toml").parse().unwrap();
        let version = toolchain["toolchain"]["channel"].as_str().unwrap();
        assert!(include_str!("../../../Dockerfile").contains(&format!("\nARG BASE_IMAGE=rust:{version}-slim-{DEBIAN}\n")));
    }

    #[test]
    fn a_build_for_another_system_stops_before_it_compiles() {
        let target = tempfile::tempdir().unwrap();
        let mut cargo = prerequisites::cargo();
        cargo.current_dir(env!("CARGO_MANIFEST_DIR")).env_remove("RUSTFLAGS").env_remove("CARGO_ENCODED_RUSTFLAGS");
        cargo.args(["build", "--offline", "--target=aarch64-apple-darwin", "--target-dir"]).arg(target.path());
        let error = String::from_utf8(cargo.output().unwrap().stderr).unwrap();
        assert!(error.contains("docker compose up") && !error.contains("Compiling"), "{error}");
    }
}
