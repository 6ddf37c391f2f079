//! Moves a zone's contents into a subdirectory, so that a rebuild starts empty and destroys nothing.
//!
//! Cairn deletes `retired-N-M` once the zone is fully replicated again (L7). Only an administrator deletes `diverged-N-M` (L12).
//! N is the zone's old incarnation, and M makes the name unique. A rename between directories is atomic on journaling and
//! copy-on-write file systems, so a power failure leaves each file in one of the two places.

use std::io;
use std::path::{Path, PathBuf};

use super::KEY_SHARE;
use super::own::{self, Holding, IDENTITY, LOG, Layout, Role, SEGMENTS, holding, number_after};
use crate::{Disk, EntryKind, OpenMode};

/// What each of these directories holds.
pub(super) const ROLE: Role = Role::Directory(Layout::Contents);
const RETIRED: &str = "retired-";
const DIVERGED: &str = "diverged-";
/// The name of a `diverged-` directory until all files have been moved into it. After a crash, the name shows that the move must
/// be finished. Otherwise the remaining files would be retired, and then deleted.
const UNFINISHED: &str = "diverged-new";

/// Which of a zone's old contents stay after its rebuild.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Keep {
    /// The other zones hold the same history.
    Nothing,
    /// Everything except the chunks.
    Catalog,
    /// The chunks too, because they may belong to objects that the other zones do not have.
    Everything,
}

/// What to delete of a retired directory.
#[derive(Debug, Clone)]
pub enum Removal {
    /// All of Cairn's files.
    Everything,
    /// Its log and its key-value store.
    Catalog,
    /// The segment file with this name.
    Segment(String),
}

/// Clears the zone's directory for a new incarnation. Returns the `diverged-` directory, if it made one.
pub async fn retire_contents(disk: &dyn Disk, path: &Path, label: &str, keep: Keep) -> io::Result<Option<PathBuf>> {
    let mut kept = None;
    if keep != Keep::Nothing || names(disk, path).await?.iter().any(|name| name == UNFINISHED) {
        kept = set_aside(disk, path, label, |name| keep != Keep::Catalog || name != SEGMENTS).await?;
    }
    let rest = contents(disk, path).await?;
    if !rest.is_empty() {
        let target = unused_name(disk, path, RETIRED, label).await?;
        disk.create_subdirectory(&target).await?;
        move_into(disk, path, &rest, &target).await?;
    }
    Ok(kept)
}

/// Moves the selected contents into a new `diverged-` directory. Returns its path, or `None` if there was nothing to move. Shares
/// of the master key that are not selected are copied, because the history cannot be read without them.
pub async fn set_aside(disk: &dyn Disk, path: &Path, label: &str, selects: impl Fn(&str) -> bool) -> io::Result<Option<PathBuf>> {
    let unfinished = path.join(UNFINISHED);
    let (moved, left): (Vec<String>, Vec<String>) = contents(disk, path).await?.into_iter().partition(|name| selects(name));
    match disk.entry_kind(&unfinished).await? {
        None if moved.is_empty() => return Ok(None),
        None => disk.create_subdirectory(&unfinished).await?,
        Some(EntryKind::Directory) => {}
        Some(_) => return Err(io::Error::other(format!("{} is not a directory. Move it away", unfinished.display()))),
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

/// The names that belong to the current incarnation, in the order of their moves. The identity is first, because without it the
/// rest cannot vote. The logs are last, because after a crash they show which store the remaining files belong to (L15).
async fn contents(disk: &dyn Disk, path: &Path) -> io::Result<Vec<String>> {
    let mut contents = Vec::new();
    for name in names(disk, path).await?.into_iter().filter(|name| name != "identity.new") {
        // The next incarnation needs these two names, whatever they hold.
        let is_needed = name == IDENTITY || name == SEGMENTS;
        if is_needed || !is_foreign(disk, &path.join(&name), Layout::Contents.role(&name)).await {
            contents.push(name);
        }
    }
    contents.sort_by_key(|name| (name != IDENTITY, name.starts_with(LOG)));
    Ok(contents)
}

/// An entry that cannot be examined is not foreign, so it is moved and listed with Cairn's files. That is safe, because a
/// deletion examines each file again.
async fn is_foreign(disk: &dyn Disk, path: &Path, role: Option<Role>) -> bool {
    matches!(holding(disk, path, role).await, Ok(Holding::Foreign))
}

async fn unused_name(disk: &dyn Disk, path: &Path, prefix: &str, label: &str) -> io::Result<PathBuf> {
    let used = names(disk, path).await?;
    let mut number = 0;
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

/// The N and M of a name that is exactly `prefix` and `N-M`.
fn numbers(prefix: &str, name: &str) -> Option<(u64, u64)> {
    let (first, second) = name.rsplit_once('-')?;
    Some((number_after(prefix, first)?, number_after("", second)?))
}

pub(super) fn is_retired(name: &str) -> bool {
    numbers(RETIRED, name).is_some()
}

pub(super) fn is_diverged(name: &str) -> bool {
    name == UNFINISHED || numbers(DIVERGED, name).is_some()
}

/// The `retired-` directories, oldest first, except those that hold only foreign files.
pub async fn retired(disk: &dyn Disk, path: &Path) -> io::Result<Vec<String>> {
    let mut found = Vec::new();
    for name in names(disk, path).await?.into_iter().filter(|name| is_retired(name)) {
        if !is_foreign(disk, &path.join(&name), Some(ROLE)).await {
            found.push(name);
        }
    }
    found.sort_by_key(|name| numbers(RETIRED, name));
    Ok(found)
}

/// The `diverged-` directories, oldest first.
pub async fn diverged(disk: &dyn Disk, path: &Path) -> io::Result<Vec<String>> {
    let mut found = names(disk, path).await?;
    found.retain(|name| is_diverged(name));
    found.sort_by_key(|name| numbers(DIVERGED, name));
    Ok(found)
}

/// Deletes Cairn's files in one of the [`retired`] directories. If interrupted, it leaves a remainder under the same name.
pub async fn remove_retired(disk: &dyn Disk, path: &Path, name: &str, removal: Removal) -> io::Result<()> {
    let contents = path.join(name);
    if !is_retired(name) {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, format!("{name:?} is not a retired directory")));
    }
    if holding(disk, &contents, Some(ROLE)).await? == Holding::Foreign {
        return Ok(());
    }
    match removal {
        Removal::Everything => {
            // A corrupt identity has no marker. The files beside it show that it is Cairn's, so it is deleted before them.
            own::remove(disk, &contents.join(IDENTITY), Some(Role::PlainFile)).await?;
            own::remove(disk, &contents, Some(ROLE)).await?;
            disk.sync_directory(path).await?;
        }
        Removal::Catalog => {
            for name in disk.read_directory(&contents).await?.iter().filter(|name| own::catalog_number(name).is_some()) {
                own::remove(disk, &contents.join(name), Layout::Contents.role(name)).await?;
            }
        }
        Removal::Segment(file) => {
            let segments = contents.join(SEGMENTS);
            if disk.entry_kind(&segments).await? == Some(EntryKind::Directory) {
                own::remove(disk, &segments.join(&file), Layout::Segments.role(&file)).await?;
            }
        }
    }
    Ok(())
}
