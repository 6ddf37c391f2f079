//! Inspects an `lsm-tree` directory independently of the library, to find corrupt and unreferenced files.
//!
//! The library reports a bad checksum without naming the file, does not verify its manifest when it opens, and treats a directory
//! without the file `current` as new. This module parses and verifies the manifest in the library's format version 3, which is
//! why the exact release is pinned.

use std::{
    collections::BTreeSet,
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
};

use xxhash_rust::xxh3::Xxh3;

use super::KeyValueError;

const CURRENT: &str = "current";
const TABLES: &str = "tables";
const BLOBS: &str = "blobs";

/// A live file and the XXH3-128 checksum of its contents.
#[derive(PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) file: PathBuf,
    pub(super) checksum: u128,
}

impl Entry {
    /// Verifies the file, passing the length of each piece to `keep_reading`. If that returns false, verification is interrupted.
    pub(super) fn verify(&self, keep_reading: impl FnMut(usize) -> bool) -> Result<(), KeyValueError> {
        match checksum(&self.file, keep_reading) {
            Ok(found) if found == self.checksum => Ok(()),
            Ok(found) => {
                Err(KeyValueError::corrupt(&self.file, format!("its checksum is {found:032x}, expected {:032x}", self.checksum)))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Err(KeyValueError::corrupt(&self.file, "the file is missing"))
            }
            Err(error) => Err(KeyValueError::io(&self.file, error)),
        }
    }
}

/// Checks that the manifest is intact and that every file in it exists, at about a microsecond per file. A directory without a
/// store passes.
pub(super) fn check(directory: &Path) -> Result<(), KeyValueError> {
    // L15: the library would delete every file whose name starts with `v`, as an old manifest.
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let name = name.to_string_lossy();
        let Some(version) = name.strip_prefix('v') else { continue };
        if version.parse::<u64>().is_err() {
            return Err(KeyValueError::corrupt(&entry.path(), "Cairn did not write this file; move it away"));
        }
    }
    for entry in entries(directory)? {
        match entry.file.metadata() {
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(KeyValueError::corrupt(&entry.file, "the file is missing"));
            }
            Err(error) => return Err(KeyValueError::io(&entry.file, error)),
        }
    }
    Ok(())
}

/// Returns the error of the first corrupt file. This reads the whole store, so it runs only after an error.
pub(super) fn locate_corruption(directory: &Path) -> Option<KeyValueError> {
    entries(directory).and_then(|entries| entries.iter().try_for_each(|entry| entry.verify(|_| true))).err()
}

fn checksum(file: &Path, mut keep_reading: impl FnMut(usize) -> bool) -> io::Result<u128> {
    let mut opened = File::open(file)?;
    let mut buffer = vec![0; 1 << 18];
    let mut hasher = Xxh3::new();
    loop {
        match opened.read(&mut buffer)? {
            0 => return Ok(hasher.digest128()),
            length if keep_reading(length) => hasher.update(&buffer[..length]),
            _ => return Err(io::ErrorKind::Interrupted.into()),
        }
    }
}

/// The total size of the blob files in bytes.
pub(super) fn blob_bytes(directory: &Path) -> u64 {
    let files = numbered(&directory.join(BLOBS), "").unwrap_or_default();
    files.iter().filter_map(|(_, file)| file.metadata().ok()).map(|found| found.len()).sum()
}

/// The table and blob files that are referenced neither by manifest version `newest` nor by an older version kept for readers.
/// Nothing may write to the directory during the call. Only the current manifest has a checksum. The older ones are read
/// unverified, which is safe because the current one lists all live files.
pub(super) fn unreferenced(directory: &Path, newest: u64) -> Result<BTreeSet<PathBuf>, KeyValueError> {
    // The failed operation may already have made its manifest current. Recovery after a crash would then need its files.
    if current_manifest(directory)? != Some(directory.join(format!("v{newest}"))) {
        return Err(KeyValueError::io(
            &directory.join(CURRENT),
            io::Error::other("it names a different manifest than the open store uses"),
        ));
    }
    let on_disk = [numbered(&directory.join(TABLES), "")?, numbered(&directory.join(BLOBS), "")?];
    let mut files: BTreeSet<_> = on_disk.into_iter().flatten().map(|(_, file)| file).collect();
    for (_, list) in numbered(directory, "v")?.into_iter().filter(|(number, _)| *number <= newest) {
        for entry in entries_in(directory, &list)? {
            files.remove(&entry.file);
        }
    }
    Ok(files)
}

/// The files whose name is this prefix followed by a number.
fn numbered(directory: &Path, prefix: &str) -> Result<Vec<(u64, PathBuf)>, KeyValueError> {
    let listed: Vec<std::fs::DirEntry> =
        std::fs::read_dir(directory).and_then(Iterator::collect).map_err(|error| KeyValueError::io(directory, error))?;
    let mut files = Vec::new();
    for entry in listed {
        let name = entry.file_name();
        let Some(digits) = name.to_str().and_then(|name| name.strip_prefix(prefix)) else { continue };
        if let Ok(number) = digits.parse::<u64>() {
            files.push((number, entry.path()));
        }
    }
    Ok(files)
}

fn entries(directory: &Path) -> Result<Vec<Entry>, KeyValueError> {
    let Some(list) = current_manifest(directory)? else { return Ok(Vec::new()) };
    entries_in(directory, &list)
}

/// The current manifest, verified. `None` in a directory without a store.
fn current_manifest(directory: &Path) -> Result<Option<PathBuf>, KeyValueError> {
    let current = directory.join(CURRENT);
    let content = match std::fs::read(&current) {
        Ok(content) => content,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            // Without `current`, the library would create a new store over the existing files.
            if has_files(&directory.join(TABLES))? {
                return Err(KeyValueError::corrupt(&current, "the file is missing"));
            }
            return Ok(None);
        }
        Err(error) => return Err(KeyValueError::io(&current, error)),
    };
    let mut cursor = Cursor { file: &current, bytes: &content };
    let version = u64::from_le_bytes(cursor.take()?);
    let expected = u128::from_le_bytes(cursor.take()?);
    let list = Entry { file: directory.join(format!("v{version}")), checksum: expected };
    list.verify(|_| true)?;
    Ok(Some(list.file))
}

fn entries_in(directory: &Path, list: &Path) -> Result<Vec<Entry>, KeyValueError> {
    entries_of(directory, list, &section(list, b"tables")?, &section(list, b"blob_files")?)
}

/// Fuzz target: parses the two halves of `data` as the sections of a manifest, and checks that the entries are bounded by its
/// size.
#[cfg(feature = "fuzz")]
pub fn fuzz_manifest(data: &[u8]) {
    let (tables, blobs) = data.split_at(data.len() / 2);
    if let Ok(entries) = entries_of(Path::new(""), Path::new(""), tables, blobs) {
        assert!(entries.len() * size_of::<u128>() < data.len());
    }
}

fn entries_of(directory: &Path, list: &Path, tables: &[u8], blobs: &[u8]) -> Result<Vec<Entry>, KeyValueError> {
    let mut entries = Vec::new();
    let mut cursor = Cursor { file: list, bytes: tables };
    let [levels] = cursor.take()?;
    for _ in 0..levels {
        let [runs] = cursor.take()?;
        for _ in 0..runs {
            let table_files = u32::from_le_bytes(cursor.take()?);
            for _ in 0..table_files {
                entries.push(cursor.entry(&directory.join(TABLES))?);
                let _sequence: [u8; 8] = cursor.take()?;
            }
        }
    }
    let mut cursor = Cursor { file: list, bytes: blobs };
    let blob_files = u32::from_le_bytes(cursor.take()?);
    for _ in 0..blob_files {
        entries.push(cursor.entry(&directory.join(BLOBS))?);
    }
    Ok(entries)
}

fn has_files(directory: &Path) -> Result<bool, KeyValueError> {
    match std::fs::read_dir(directory) {
        Ok(mut entries) => Ok(entries.next().is_some()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(KeyValueError::io(directory, error)),
    }
}

/// Reads one section of a file in the library's archive format.
fn section(file: &Path, name: &[u8]) -> Result<Vec<u8>, KeyValueError> {
    let reader = sfa::Reader::new(file).map_err(|error| match error {
        sfa::Error::Io(error) => KeyValueError::io(file, error),
        error => KeyValueError::corrupt(file, format!("{error:?}")),
    })?;
    let section = reader
        .toc()
        .section(name)
        .ok_or_else(|| KeyValueError::corrupt(file, format!("section {} is missing", String::from_utf8_lossy(name))))?;
    let mut content = Vec::new();
    section
        .buf_reader(file)
        .and_then(|mut reader| reader.read_to_end(&mut content))
        .map_err(|error| KeyValueError::io(file, error))?;
    Ok(content)
}

struct Cursor<'a> {
    file: &'a Path,
    bytes: &'a [u8],
}

impl Cursor<'_> {
    fn take<const LENGTH: usize>(&mut self) -> Result<[u8; LENGTH], KeyValueError> {
        let (taken, rest) = self.bytes.split_first_chunk().ok_or_else(|| KeyValueError::corrupt(self.file, "it is truncated"))?;
        self.bytes = rest;
        Ok(*taken)
    }

    fn entry(&mut self, directory: &Path) -> Result<Entry, KeyValueError> {
        let file = directory.join(u64::from_le_bytes(self.take()?).to_string());
        let [kind] = self.take()?;
        if kind != 0 {
            return Err(KeyValueError::corrupt(self.file, format!("unknown checksum type {kind}")));
        }
        Ok(Entry { file, checksum: u128::from_le_bytes(self.take()?) })
    }
}
