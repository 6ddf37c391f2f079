//! Packs an installation prefix as a tarball and as a Debian package. The same binary and commit give the same bytes.

use std::path::Path;
use std::process::Command;

use anyhow::Context as _;

use super::architecture::Architecture;
use super::{VERSION, copy_into, git, normalize_modes, write};
use crate::e2e::tree;
use crate::process::capture;
use crate::steps::Context;

/// The modification time of all packed files, in seconds since the Unix epoch.
fn timestamp(context: &Context<'_>) -> String {
    let of_commit = || git(context.workspace, &["log", "-1", "--format=%ct"]);
    std::env::var("SOURCE_DATE_EPOCH").ok().or_else(of_commit).unwrap_or_else(|| "1".to_owned())
}

/// Writes a tarball that has the name of `prefix`, and that directory as its only top-level entry.
pub fn tarball(context: &mut Context<'_>, prefix: &Path, output: &Path) -> anyhow::Result<()> {
    let (parent, name) = prefix.parent().zip(prefix.file_name()).context("the prefix has no name")?;
    let mut tar = Command::new("tar");
    tar.args(["--create", "--gzip", "--sort=name", "--owner=0", "--group=0", "--numeric-owner"]);
    tar.arg(format!("--mtime=@{}", timestamp(context))).arg("--file").arg(output.join(format!("{}.tar.gz", name.display())));
    context.run(tar.arg(name).current_dir(parent))
}

/// Assembles the package's files in the new directory `root`, and writes the package.
pub fn deb(
    context: &mut Context<'_>,
    architecture: Architecture,
    prefix: &Path,
    root: &Path,
    output: &Path,
) -> anyhow::Result<()> {
    copy_into(context, "packaging/cairn.toml", &root.join("etc/cairn"))?;
    context.run(Command::new("cp").arg("--recursive").arg(prefix).arg(root.join("usr")))?;
    copy_into(context, "packaging/cairn.service", &root.join("usr/lib/systemd/system"))?;
    // Debian's zsh reads `site-functions` only below /usr/local.
    std::fs::rename(root.join("usr/share/zsh/site-functions"), root.join("usr/share/zsh/vendor-completions"))?;

    let files = tree::files(root)?;
    let metadata = root.join("DEBIAN");
    let sums = capture(Command::new("md5sum").args(files.keys().filter(|file| !file.starts_with("etc"))).current_dir(root))?;
    write(&metadata.join("md5sums"), sums)?;
    for name in ["conffiles", "postinst", "prerm", "postrm"] {
        copy_into(context, &format!("packaging/debian/{name}"), &metadata)?;
    }
    let control = std::fs::read_to_string(context.workspace.root().join("packaging/debian/control"))?;
    let architecture = architecture.package_name();
    let size = files.values().map(|bytes| bytes.div_ceil(1024)).sum::<u64>();
    // In Debian, a tilde sorts a pre-release before its release.
    let version = VERSION.replace('-', "~");
    write(
        &metadata.join("control"),
        format!("{control}Version: {version}\nArchitecture: {architecture}\nInstalled-Size: {size}\n"),
    )?;
    normalize_modes(context, root)?;
    let mut dpkg = Command::new("dpkg-deb");
    dpkg.args(["--root-owner-group", "-Zxz", "--build"]).args([root, output]).env("SOURCE_DATE_EPOCH", timestamp(context));
    context.run(&mut dpkg)
}
