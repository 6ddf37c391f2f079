//! Identifies Cairn's own files in a zone's directory, and deletes no others (L15).
//!
//! A file is Cairn's if its whole path is one that Cairn writes, no part of that path is a symbolic link, and the file begins as
//! such a file does. A directory is removed only when it is empty.

use std::io;
use std::path::Path;

use futures::future::BoxFuture;
use rustix::io::Errno;

use super::KEY_SHARE;
use crate::{Disk, EntryKind, OpenMode, SECTOR_BYTES};

pub(super) const IDENTITY: &str = "identity";
pub(super) const SEGMENTS: &str = "segments";
pub(super) const LOG: &str = "log-";
pub(super) const CHECKPOINT: &str = "checkpoint-";

/// Bytes that a kind of file has at an offset. One marker is enough, so a bad sector does not disown a file that has several.
type Markers = &'static [(usize, &'static [u8])];

const IDENTITY_MARKERS: Markers = &[(0, b"{\n  \"format\": ")];
const SHARE_MARKERS: Markers = &[(0, b"CAIRNSHR")];
const LOG_MARKERS: Markers = &[(0, b"CairnLog"), (4096, b"CrnF")];
const SEGMENT_MARKERS: Markers = &[(0, b"CAIRNSEG"), (2048, b"CAIRNSEG"), (4096, b"CAIRNREC")];
const SUMMARY_MARKERS: Markers = &[(0, b"CAIRNSUM")];
/// Every marker is within this many bytes of the start.
const HEAD_BYTES: usize = 4096 + 8;

/// What Cairn keeps under a name.
#[derive(Debug, Clone, Copy)]
pub(super) enum Role {
    Directory(Layout),
    MarkedFile(Markers),
    EmptyFile,
    /// A file without a marker. Its path is too specific to be another program's.
    PlainFile,
}

/// The names that one kind of directory has.
#[derive(Debug, Clone, Copy)]
pub(super) enum Layout {
    /// One incarnation's contents: in the zone's directory, or set aside.
    Contents,
    Log,
    Segments,
    Checkpoint,
    /// The directory of the key-value store's library.
    Tree,
    TreeFiles,
}

/// What is found under a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Holding {
    /// At least one of Cairn's files, and perhaps others.
    Own,
    /// Only what Cairn did not write.
    Foreign,
    /// At most empty directories.
    Nothing,
}

/// The number in a name that is exactly `prefix` and a decimal number.
pub(super) fn number_after(prefix: &str, name: &str) -> Option<u64> {
    let digits = name.strip_prefix(prefix)?;
    digits.parse::<u64>().ok().filter(|number| number.to_string() == digits)
}

/// The N of `log-N` or `checkpoint-N`.
pub(super) fn catalog_number(name: &str) -> Option<u64> {
    number_after(LOG, name).or_else(|| number_after(CHECKPOINT, name))
}

fn is_hexadecimal(text: &str, length: usize) -> bool {
    text.len() == length && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

impl Layout {
    /// `None` for a name that Cairn does not write here.
    pub(super) fn role(self, name: &str) -> Option<Role> {
        let finished = name.strip_suffix(".new").unwrap_or(name);
        let is_numbered = |prefix| number_after(prefix, name).is_some();
        Some(match self {
            Self::Contents if finished == IDENTITY => Role::MarkedFile(IDENTITY_MARKERS),
            Self::Contents if name == SEGMENTS => Role::Directory(Self::Segments),
            Self::Contents if is_numbered(LOG) => Role::Directory(Self::Log),
            Self::Contents if is_numbered(CHECKPOINT) => Role::Directory(Self::Checkpoint),
            Self::Contents if number_after(KEY_SHARE, finished).is_some() => Role::MarkedFile(SHARE_MARKERS),
            Self::Contents if finished.strip_prefix(KEY_SHARE) == Some("wrapped") => Role::PlainFile,
            Self::Log if is_numbered("spare-") => Role::MarkedFile(LOG_MARKERS),
            Self::Log if is_hexadecimal(finished.strip_suffix(".log")?, 16) => Role::MarkedFile(LOG_MARKERS),
            Self::Segments if finished == "summary" => Role::MarkedFile(SUMMARY_MARKERS),
            Self::Segments if is_hexadecimal(name.strip_prefix("segment-")?, 8) => Role::MarkedFile(SEGMENT_MARKERS),
            Self::Checkpoint if matches!(name, "lock" | "corrupt") => Role::EmptyFile,
            Self::Checkpoint if name == "tree" => Role::Directory(Self::Tree),
            Self::Tree if matches!(name, "tables" | "blobs") => Role::Directory(Self::TreeFiles),
            Self::Tree if name == "current" || is_numbered("v") => Role::PlainFile,
            // The library replaces `current` through such a file.
            Self::Tree if name.strip_prefix(".tmp")?.len() == 6 => Role::PlainFile,
            Self::TreeFiles if is_numbered("") => Role::PlainFile,
            _ => return None,
        })
    }
}

/// Whether a file that begins with `head` has one of the markers, or was never written. One byte in eight may be corrupt.
fn is_marked(head: &[u8], markers: Markers) -> bool {
    let has = |&(offset, marker): &(usize, &[u8])| {
        let Some(found) = head.get(offset..offset + marker.len()) else { return false };
        let wrong_bytes = found.iter().zip(marker).filter(|(one, other)| one != other).count();
        wrong_bytes <= marker.len() / 8
    };
    let is_unwritten = head.iter().take(SECTOR_BYTES as usize).all(|byte| *byte == 0);
    is_unwritten || markers.iter().any(has)
}

async fn has_marker(disk: &dyn Disk, path: &Path, markers: Markers) -> io::Result<bool> {
    let head = async { disk.open(path, OpenMode::Read).await?.read_at(0, HEAD_BYTES).await };
    match head.await {
        Ok(head) => Ok(is_marked(&head, markers)),
        // The marker cannot be read on a failing disk, so the file's path alone counts as proof.
        Err(error) if is_disk_fault(&error) => Ok(true),
        Err(error) => Err(error),
    }
}

/// Whether an error means that the disk or the file system is failing. Other errors, such as a lack of file descriptors, say
/// nothing about the file.
fn is_disk_fault(error: &io::Error) -> bool {
    match Errno::from_io_error(error) {
        Some(number) => [Errno::IO, Errno::UCLEAN, Errno::BADMSG].contains(&number),
        None => error.kind() != io::ErrorKind::PermissionDenied,
    }
}

/// Finds out what `path` holds. It stops at the first of Cairn's files.
pub(super) fn holding<'a>(disk: &'a dyn Disk, path: &'a Path, role: Option<Role>) -> BoxFuture<'a, io::Result<Holding>> {
    Box::pin(async move {
        let Some(role) = role else { return Ok(Holding::Foreign) };
        let is_own = match (role, disk.entry_kind(path).await?) {
            (_, None) => return Ok(Holding::Nothing),
            (Role::Directory(layout), Some(EntryKind::Directory)) => return holding_of_directory(disk, path, layout).await,
            (Role::MarkedFile(markers), Some(EntryKind::File)) => has_marker(disk, path, markers).await?,
            (Role::EmptyFile, Some(EntryKind::File)) => disk.metadata(path).await?.length == 0,
            (Role::PlainFile, Some(EntryKind::File)) => true,
            _ => false,
        };
        Ok(if is_own { Holding::Own } else { Holding::Foreign })
    })
}

async fn holding_of_directory(disk: &dyn Disk, path: &Path, layout: Layout) -> io::Result<Holding> {
    let names = match disk.read_directory(path).await {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => return Ok(Holding::Foreign),
        names => names?,
    };
    let mut without_own = Holding::Nothing;
    // An error matters only if none of the other entries is Cairn's.
    let mut first_error = None;
    for name in names {
        match holding(disk, &path.join(&name), layout.role(&name)).await {
            Ok(Holding::Own) => return Ok(Holding::Own),
            Ok(Holding::Foreign) => without_own = Holding::Foreign,
            Ok(Holding::Nothing) => {}
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    match first_error {
        Some(error) => Err(error),
        None => Ok(without_own),
    }
}

/// Deletes Cairn's files at and below `path`, and the directories that are then empty. Returns whether the name is free.
pub(super) fn remove<'a>(disk: &'a dyn Disk, path: &'a Path, role: Option<Role>) -> BoxFuture<'a, io::Result<bool>> {
    Box::pin(async move {
        match holding(disk, path, role).await {
            Ok(Holding::Own | Holding::Nothing) => {}
            Err(error) if error.kind() != io::ErrorKind::PermissionDenied => return Err(error),
            Ok(Holding::Foreign) | Err(_) => return Ok(false),
        }
        let removed = match role {
            Some(Role::Directory(layout)) => remove_directory(disk, path, layout).await,
            _ => disk.remove_file(path).await,
        };
        match removed {
            Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => {
                tracing::warn!(directory = %path.display(), "keeping a directory that holds files which Cairn did not write");
                Ok(false)
            }
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(true),
        }
    })
}

async fn remove_directory(disk: &dyn Disk, path: &Path, layout: Layout) -> io::Result<()> {
    let before = disk.metadata(path).await?;
    for name in disk.read_directory(path).await? {
        let now = disk.metadata(path).await?;
        if now.inode != before.inode || now.device != before.device {
            return Err(io::Error::other(format!("{} was replaced by another directory", path.display())));
        }
        remove(disk, &path.join(&name), layout.role(&name)).await?;
    }
    disk.remove_directory(path).await
}

/// Deletes Cairn's files in the log directory at `path`, and the directory unless it holds others.
pub async fn remove_log(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    remove(disk, path, Some(Role::Directory(Layout::Log))).await.map(drop)
}

/// Whether `name` in the log directory at `path` is a file of a log, or a spare one.
pub async fn is_log_file(disk: &dyn Disk, path: &Path, name: &str) -> io::Result<bool> {
    Ok(holding(disk, &path.join(name), Layout::Log.role(name)).await? == Holding::Own)
}

/// The names of the directories at `path` that hold a log.
pub async fn logs(disk: &dyn Disk, path: &Path) -> io::Result<Vec<String>> {
    let mut logs = Vec::new();
    for name in disk.read_directory(path).await? {
        let is_log = number_after(LOG, &name).is_some();
        if is_log && holding(disk, &path.join(&name), Layout::Contents.role(&name)).await? == Holding::Own {
            logs.push(name);
        }
    }
    Ok(logs)
}

/// Deletes Cairn's files of one catalog at `path`. Returns whether the names of its directories are free.
pub(super) async fn remove_catalog(disk: &dyn Disk, path: &Path, number: u64) -> io::Result<bool> {
    let mut is_free = true;
    for name in [format!("{CHECKPOINT}{number}"), format!("{LOG}{number}")] {
        is_free &= remove(disk, &path.join(&name), Layout::Contents.role(&name)).await?;
    }
    Ok(is_free)
}

/// The first catalog number from `first` on that nothing foreign occupies. Deletes what an unfinished copy has left on the way.
pub async fn free_catalog(disk: &dyn Disk, path: &Path, first: u64) -> io::Result<u64> {
    let mut number = first;
    while !remove_catalog(disk, path, number).await? {
        number += 1;
    }
    Ok(number)
}
