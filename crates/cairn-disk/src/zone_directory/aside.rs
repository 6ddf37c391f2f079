//! Moves a zone's contents into a subdirectory, so that a rebuild starts empty and destroys nothing.
//!
//! Cairn deletes `retired-N-M` once the zone is fully replicated again (L7). Only an administrator deletes `diverged-N-M` (L12).
//! N is the zone's old incarnation, and M makes the name unique. A rename between directories is atomic on journaling and
//! copy-on-write file systems, so a power failure leaves each file in one of the two places.

use std::io;
use std::path::{Path, PathBuf};

use super::{KEY_SHARE, is_own};
use crate::{Disk, OpenMode};

pub(super) const RETIRED: &str = "retired-";
pub(super) const DIVERGED: &str = "diverged-";
/// Receives the files until all of them have been moved. Otherwise the rest would be retired after a crash, and then deleted.
const UNFINISHED: &str = "diverged-new";

/// Which of a zone's old contents stay after its rebuild.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Keep {
    /// The other zones hold the same history.
    Nothing,
    /// Everything except the chunks.
    Catalog,
    /// The chunks too, because they may belong to objects that the other zones do not have.
    Everything,
}

/// Empties the zone's directory for a new incarnation.
pub async fn retire_contents(disk: &dyn Disk, path: &Path, label: &str, keep: Keep) -> io::Result<()> {
    if keep != Keep::Nothing || names(disk, path).await?.iter().any(|name| name == UNFINISHED) {
        set_aside(disk, path, label, |name| keep != Keep::Catalog || name != "segments").await?;
    }
    let rest = contents(&names(disk, path).await?);
    if rest.is_empty() {
        return Ok(());
    }
    let target = unused_name(disk, path, RETIRED, label).await?;
    disk.create_subdirectory(&target).await?;
    move_into(disk, path, &rest, &target).await
}

/// Moves the selected contents into a new `diverged-` directory. Returns its path, or `None` if there was nothing to move. Shares
/// of the master key that are not selected are copied, because the history cannot be read without them.
pub async fn set_aside(disk: &dyn Disk, path: &Path, label: &str, selects: impl Fn(&str) -> bool) -> io::Result<Option<PathBuf>> {
    let (found, unfinished) = (names(disk, path).await?, path.join(UNFINISHED));
    let (moved, left): (Vec<String>, Vec<String>) = contents(&found).into_iter().partition(|name| selects(name));
    if !found.iter().any(|name| name == UNFINISHED) {
        if moved.is_empty() {
            return Ok(None);
        }
        disk.create_subdirectory(&unfinished).await?;
    }
    disk.sync_directory(path).await?;
    for share in left.iter().filter(|name| name.starts_with(KEY_SHARE)) {
        copy_small_file(disk, &path.join(share), &unfinished.join(share)).await?;
    }
    move_into(disk, path, &moved, &unfinished).await?;
    let target = unused_name(disk, path, DIVERGED, label).await?;
    disk.rename(&unfinished, &target).await?;
    disk.sync_directory(path).await?;
    Ok(Some(target))
}

async fn copy_small_file(disk: &dyn Disk, from: &Path, to: &Path) -> io::Result<()> {
    const LENGTH_MAX: usize = 4096;
    let read = async { disk.open(from, OpenMode::Read).await?.read_at(0, LENGTH_MAX).await };
    // A share that cannot be read stays in the zone.
    let Ok(bytes) = read.await else { return Ok(()) };
    let file = match disk.open(to, OpenMode::CreateNew).await {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => disk.open(to, OpenMode::Write).await?,
        created => created?,
    };
    file.write_at(0, &[bytes]).await?;
    file.sync_data().await
}

async fn names(disk: &dyn Disk, path: &Path) -> io::Result<Vec<String>> {
    match disk.read_directory(path).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        names => names,
    }
}

/// The names that belong to the current incarnation. The identity is first, because without it the rest cannot vote.
fn contents(names: &[String]) -> Vec<String> {
    let stays = |name: &str| name.starts_with(RETIRED) || name.starts_with(DIVERGED) || matches!(name, "lock" | "identity.new");
    let identity = names.iter().filter(|name| *name == "identity");
    identity.chain(names.iter().filter(|name| is_own(name) && !stays(name))).cloned().collect()
}

async fn unused_name(disk: &dyn Disk, path: &Path, prefix: &str, label: &str) -> io::Result<PathBuf> {
    let (used, mut number) = (names(disk, path).await?, 0);
    while used.contains(&format!("{prefix}{label}-{number}")) {
        number += 1;
    }
    Ok(path.join(format!("{prefix}{label}-{number}")))
}

async fn move_into(disk: &dyn Disk, path: &Path, names: &[String], target: &Path) -> io::Result<()> {
    for name in names {
        disk.rename(&path.join(name), &target.join(name)).await?;
    }
    disk.sync_directory(target).await?;
    disk.sync_directory(path).await
}

async fn oldest_first(disk: &dyn Disk, path: &Path, prefix: &str) -> io::Result<Vec<String>> {
    let mut names = names(disk, path).await?;
    names.retain(|name| name.starts_with(prefix));
    // Sort numerically: `retired-10-0` is newer than `retired-9-1`.
    names.sort_by_key(|name| name.split('-').skip(1).map(|part| part.parse::<u64>().unwrap_or(0)).collect::<Vec<_>>());
    Ok(names)
}

/// The `retired-` directories, oldest first.
pub async fn retired(disk: &dyn Disk, path: &Path) -> io::Result<Vec<String>> {
    oldest_first(disk, path, RETIRED).await
}

/// The `diverged-` directories, oldest first.
pub async fn diverged(disk: &dyn Disk, path: &Path) -> io::Result<Vec<String>> {
    oldest_first(disk, path, DIVERGED).await
}

/// Deletes one of the [`retired`] directories. If interrupted, it leaves a remainder under the same name.
pub async fn remove_retired(disk: &dyn Disk, path: &Path, name: &str) -> io::Result<()> {
    if !name.starts_with(RETIRED) {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, format!("{name:?} is not a retired directory")));
    }
    disk.remove_directory_all(&path.join(name)).await?;
    disk.sync_directory(path).await
}
