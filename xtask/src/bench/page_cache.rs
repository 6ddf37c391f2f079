//! Controls whether a store's files are in the page cache, so that results do not depend on the kernel. Some kernels keep pages
//! until they need the memory, and others drop pages that were not read for a minute.

use std::fs::File;
use std::io::{self, BufReader, ErrorKind};
use std::path::{Path, PathBuf};

use anyhow::ensure;
use rustix::fs::{Advice, fadvise};

use crate::e2e::tree;

/// The prefix of the zone directories that hold the catalog's rows.
const ROWS_PREFIX: &str = "checkpoint-";
/// The read buffer size.
const READ_BYTES: usize = 1 << 20;

/// Reads the catalog files of all zones below `data` into the page cache.
pub fn fill(data: &Path) -> anyhow::Result<()> {
    each_file(data, catalog_files(data)?, read)
}

/// Reads all files below `data` into the page cache.
pub fn fill_all(data: &Path) -> anyhow::Result<()> {
    each_file(data, all_files(data)?, read)
}

/// Evicts the clean pages of the catalog files from the page cache.
pub fn empty(data: &Path) -> anyhow::Result<()> {
    each_file(data, catalog_files(data)?, evict)
}

/// Evicts the clean pages of all files below `data`.
pub fn evict_all(data: &Path) -> anyhow::Result<()> {
    each_file(data, all_files(data)?, evict)
}

fn read(file: File) -> io::Result<()> {
    io::copy(&mut BufReader::with_capacity(READ_BYTES, file), &mut io::sink()).map(drop)
}

fn evict(file: File) -> io::Result<()> {
    Ok(fadvise(file, 0, None, Advice::DontNeed)?)
}

fn all_files(data: &Path) -> anyhow::Result<Vec<PathBuf>> {
    Ok(tree::files(data)?.into_keys().filter(|path| data.join(path).is_file()).collect())
}

fn catalog_files(data: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let is_of_rows = |path: &PathBuf| path.iter().any(|name| name.to_string_lossy().starts_with(ROWS_PREFIX));
    let paths: Vec<_> = tree::files(data)?.into_keys().filter(is_of_rows).collect();
    ensure!(!paths.is_empty(), "no zone in {} has files in a directory {ROWS_PREFIX}*", data.display());
    Ok(paths)
}

fn each_file(data: &Path, paths: Vec<PathBuf>, action: impl Fn(File) -> io::Result<()>) -> anyhow::Result<()> {
    for path in paths {
        match File::open(data.join(path)) {
            // A compaction has removed the file.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            file => action(file?)?,
        }
    }
    Ok(())
}
