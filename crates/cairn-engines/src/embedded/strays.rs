//! Opens a catalog although other programs have put entries among its table files.
//!
//! The key-value library refuses a tree whose directories `tables` and `blobs` hold anything but numbered files, so the catalog
//! would count as corrupt in each zone that a file manager has visited. Such entries move to `foreign-N`, beside the tree. None
//! is deleted or replaced (L15).

use std::fs::{self, DirEntry};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cairn_catalog::embedded::keyvalue::lsm_tree::{LsmTreeEngine, LsmTreeOptions};
use cairn_catalog::embedded::keyvalue::{KeyValue, KeyValueEngine, KeyValueError};

/// The key-value engine for catalogs on real disks.
pub fn key_value_engine(options: LsmTreeOptions) -> Arc<dyn KeyValueEngine> {
    Arc::new(TolerantEngine(LsmTreeEngine::new(options)))
}

struct TolerantEngine(LsmTreeEngine);

impl KeyValueEngine for TolerantEngine {
    fn open(&self, directory: &Path) -> Result<Arc<dyn KeyValue>, KeyValueError> {
        for name in ["tables", "blobs"] {
            // The library reports a directory that cannot be listed.
            let entries = fs::read_dir(directory.join("tree").join(name)).into_iter().flatten().flatten();
            let strays: Vec<DirEntry> = entries.filter(is_stray).collect();
            if !strays.is_empty()
                && let Err(error) = move_aside(directory, &strays)
            {
                tracing::warn!(%error, directory = %directory.display(), "cannot move foreign files out of the catalog");
            }
        }
        self.0.open(directory)
    }
}

fn is_stray(entry: &DirEntry) -> bool {
    let name = entry.file_name();
    let name = name.to_string_lossy();
    let is_skipped_by_library = name == ".DS_Store" || name.starts_with("._");
    !is_skipped_by_library && name.parse::<u64>().is_err()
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
