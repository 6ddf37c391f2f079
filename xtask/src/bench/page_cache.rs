//! Decides what the kernel's page cache holds of a store's catalog, so that a measurement does not depend on it: some kernels keep the pages of a
//! file until they need the memory, others drop those that were not read for a minute.

use std::fs::File;
use std::io::{self, BufReader, ErrorKind};
use std::path::{Path, PathBuf};

use rustix::fs::{Advice, fadvise};

/// How the directories of a zone begin that hold the catalog's rows.
const ROWS_PREFIX: &str = "checkpoint-";
/// How much of a file is read at once.
const READ_BYTES: usize = 1 << 20;

/// Reads the files of the rows in all zones below `data`.
///
/// # Errors
/// Where there are none, or one cannot be read.
pub fn fill(data: &Path) -> io::Result<()> {
    each_file(data, |file| io::copy(&mut BufReader::with_capacity(READ_BYTES, file), &mut io::sink()).map(drop))
}

/// Has the kernel forget these files, as far as they are on the disk.
///
/// # Errors
/// Where there are none, or the kernel refuses.
pub fn empty(data: &Path) -> io::Result<()> {
    each_file(data, |file| Ok(fadvise(file, 0, None, Advice::DontNeed)?))
}

fn each_file(data: &Path, action: impl Fn(File) -> io::Result<()>) -> io::Result<()> {
    let is_of_rows = |path: &PathBuf| {
        path.strip_prefix(data).is_ok_and(|path| path.iter().any(|name| name.to_string_lossy().starts_with(ROWS_PREFIX)))
    };
    let paths: Vec<_> = super::files_below(data)?.into_iter().filter(is_of_rows).collect();
    if paths.is_empty() {
        return Err(io::Error::other(format!("no zone in {} has files in a directory {ROWS_PREFIX}*", data.display())));
    }
    paths.iter().try_for_each(|path| match File::open(path) {
        // It was merged into another meanwhile.
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        file => action(file?),
    })
}
