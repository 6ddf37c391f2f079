//! Opens a stopped store without changing its files.
//!
//! The library deletes unreferenced files when it opens a tree, so it gets a scratch directory of symbolic links instead.

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::{LsmTreeEngine, LsmTreeOptions, LsmTreeStore};
use crate::embedded::keyvalue::{KeyValue, KeyValueError};

impl LsmTreeEngine {
    /// Opens a view of the store in `directory`. It keeps applied batches in memory, and must not be persisted. `scratch` is a
    /// new path, which the caller removes afterwards.
    pub fn open_view(directory: &Path, scratch: &Path) -> Result<Arc<dyn KeyValue>, KeyValueError> {
        let linked = || {
            std::fs::create_dir(scratch)?;
            let tree = std::path::absolute(directory)?.join("tree");
            if tree.try_exists()? { link_all(&tree, &scratch.join("tree")) } else { Ok(()) }
        };
        linked().map_err(|source| KeyValueError::io(directory, source))?;
        // Without a manifest the library creates a tree, and would write through the links. Such a store has no rows.
        if !scratch.join("tree/current").exists() {
            super::manifest::check(&scratch.join("tree"))?;
            let _ = std::fs::remove_dir_all(scratch.join("tree"));
        }
        let options = LsmTreeOptions { memtable_bytes: u64::MAX, deletions_max: usize::MAX, ..LsmTreeOptions::default() };
        Ok(Arc::new(LsmTreeStore::without_threads(&Self::new(options), scratch)?))
    }
}

fn link_all(from: &Path, to: &Path) -> io::Result<()> {
    std::fs::create_dir(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        if super::strays::is_stray(&entry) {
            continue;
        }
        let original = entry.path();
        let link = to.join(entry.file_name());
        if original.is_dir() { link_all(&original, &link)? } else { std::os::unix::fs::symlink(&original, &link)? }
    }
    Ok(())
}
