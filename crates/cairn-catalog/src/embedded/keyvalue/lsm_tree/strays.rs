//! Opens a catalog although other programs have put entries among its table files.
//!
//! The key-value library refuses a tree whose directories `tables` and `blobs` hold anything but numbered files, so the catalog
//! would count as corrupt in each zone that a file manager has visited. Such entries move to `foreign-N`, beside the tree. None
//! is deleted or replaced (L15).

use std::fs::{self, DirEntry};
use std::io;
use std::path::{Path, PathBuf};

/// The directories of a tree in which the library accepts only numbered files.
const NUMBERED: [&str; 2] = ["tree/tables", "tree/blobs"];

/// Moves the foreign entries out of the tree in `directory`.
pub(super) fn move_all_aside(directory: &Path) {
    for name in NUMBERED {
        // The library reports a directory that cannot be listed.
        let entries = fs::read_dir(directory.join(name)).into_iter().flatten().flatten();
        let strays: Vec<DirEntry> = entries.filter(is_stray).collect();
        if !strays.is_empty()
            && let Err(error) = move_aside(directory, &strays)
        {
            tracing::warn!(%error, directory = %directory.display(), "cannot move foreign files out of the catalog");
        }
    }
}

/// Whether the library refuses a tree that has this entry.
pub(super) fn is_stray(entry: &DirEntry) -> bool {
    let is_among_numbered = entry.path().parent().is_some_and(|parent| NUMBERED.iter().any(|name| parent.ends_with(name)));
    let name = entry.file_name();
    let name = name.to_string_lossy();
    let is_skipped_by_library = name == ".DS_Store" || name.starts_with("._");
    is_among_numbered && !is_skipped_by_library && name.parse::<u64>().is_err()
}

fn move_aside(directory: &Path, strays: &[DirEntry]) -> io::Result<()> {
    let target = create_unused(directory)?;
    for stray in strays {
        let path = stray.path();
        let (from, to) = (path.display(), target.display());
        match fs::rename(&path, target.join(stray.file_name())) {
            Ok(()) => tracing::warn!(%from, %to, "moved another program's file out of the catalog"),
            Err(error) => {
                tracing::warn!(%from, %error, "cannot move another program's file out of the catalog; hide or remove it");
            }
        }
    }
    // This removes only an empty directory.
    let _ = fs::remove_dir(&target);
    Ok(())
}

fn create_unused(directory: &Path) -> io::Result<PathBuf> {
    let mut number = 0_u64;
    loop {
        let path = directory.join(format!("foreign-{number}"));
        match fs::create_dir(&path) {
            Ok(()) => return Ok(path),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => number += 1,
            Err(error) => return Err(error),
        }
    }
}
