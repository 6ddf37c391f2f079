//! Decides what the kernel's page cache holds of a store's catalog, so that a measurement does not depend on it: some kernels keep the pages of a
//! file until they need the memory, others drop those that were not read for a minute.

use std::fs::File;
use std::io::{self, BufReader, ErrorKind};
use std::path::{Path, PathBuf};

use anyhow::ensure;
use rustix::fs::{Advice, fadvise};

use crate::e2e::tree;

/// How the directories of a zone begin that hold the catalog's rows.
const ROWS_PREFIX: &str = "checkpoint-";
/// How much of a file is read at once.
const READ_BYTES: usize = 1 << 20;

/// Reads the files of the rows in all zones below `data`.
///
/// # Errors
/// Where there are none, or one cannot be read.
pub fn fill(data: &Path) -> anyhow::Result<()> {
    each_file(data, |file| io::copy(&mut BufReader::with_capacity(READ_BYTES, file), &mut io::sink()).map(drop))
}

/// Has the kernel forget these files, as far as they are on the disk.
///
/// # Errors
/// Where there are none, or the kernel refuses.
pub fn empty(data: &Path) -> anyhow::Result<()> {
    each_file(data, |file| Ok(fadvise(file, 0, None, Advice::DontNeed)?))
}

fn each_file(data: &Path, action: impl Fn(File) -> io::Result<()>) -> anyhow::Result<()> {
    let is_of_rows = |path: &PathBuf| path.iter().any(|name| name.to_string_lossy().starts_with(ROWS_PREFIX));
    let paths: Vec<_> = tree::files(data)?.into_keys().filter(is_of_rows).collect();
    ensure!(!paths.is_empty(), "no zone in {} has files in a directory {ROWS_PREFIX}*", data.display());
    for path in paths {
        match File::open(data.join(path)) {
            // It was merged into another meanwhile.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            file => action(file?)?,
        }
    }
    Ok(())
}
