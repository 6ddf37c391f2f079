//! The directory that an export fills. An object key is a user's text, so it becomes a path only if that path is safe and free.
//!
//! | Path | Contents |
//! |---|---|
//! | `TENANT/BUCKET/KEY` | A current version |
//! | `_numbered/N` | Any other version, and one whose key is not a usable path |
//! | `_index.jsonl` | One line for each version |
//! | `_partial` | The version that is being written |
//!
//! No tenant's name starts with `_`. The directory starts empty and gets no symbolic link, so no path leads out of it.

use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use cairn_disk::zone_directory::is_system_entry;
use serde::Serialize;

pub const INDEX: &str = "_index.jsonl";
pub const NUMBERED: &str = "_numbered";
const PARTIAL: &str = "_partial";

pub struct ExportDirectory {
    path: PathBuf,
    index: File,
    /// The number of files in [`NUMBERED`].
    pub numbered: u64,
}

fn create_file(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)
}

fn create_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Whether each segment of the path names an entry below the previous one, so that no other text gives the same path.
fn is_plain(path: &str) -> bool {
    path.split('/').all(|segment| !matches!(segment, "" | "." | "..") && !segment.contains(char::is_control))
}

/// Whether the error means that the file system rejects the name or already has it. Two keys can collide, because a file system
/// may ignore letter case.
fn is_about_the_name(error: &io::Error) -> bool {
    use io::ErrorKind::{AlreadyExists, InvalidFilename, InvalidInput, NotADirectory};
    matches!(error.kind(), AlreadyExists | InvalidFilename | InvalidInput | NotADirectory)
}

impl ExportDirectory {
    /// Claims a new or empty directory. Of two exports to the same one, only one can create the index.
    pub fn create(path: &Path) -> io::Result<Self> {
        create_directory(path)?;
        if path.read_dir()?.any(|entry| !entry.is_ok_and(|entry| is_system_entry(&entry.file_name().to_string_lossy()))) {
            return Err(io::Error::other("it is not empty"));
        }
        Ok(Self { path: path.to_owned(), index: create_file(&path.join(INDEX))?, numbered: 0 })
    }

    /// Starts a file. End it with [`ExportDirectory::keep`] or [`ExportDirectory::discard`].
    pub fn begin(&self) -> io::Result<File> {
        create_file(&self.path.join(PARTIAL))
    }

    pub fn discard(&self) -> io::Result<()> {
        std::fs::remove_file(self.path.join(PARTIAL))
    }

    /// Gives the file the relative path `wanted` if that is possible, and otherwise a number. Returns its relative path.
    pub fn keep(&mut self, wanted: Option<String>) -> io::Result<String> {
        if let Some(wanted) = wanted.filter(|wanted| is_plain(wanted)) {
            match self.move_to(&wanted) {
                Err(error) if is_about_the_name(&error) => {}
                moved => return moved.map(|()| wanted),
            }
        }
        self.numbered += 1;
        let name = format!("{NUMBERED}/{}", self.numbered);
        self.move_to(&name).map(|()| name)
    }

    fn move_to(&self, relative: &str) -> io::Result<()> {
        let target = self.path.join(relative);
        create_directory(target.parent().unwrap_or(&self.path))?;
        match target.symlink_metadata() {
            Ok(_) => Err(io::ErrorKind::AlreadyExists.into()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => std::fs::rename(self.path.join(PARTIAL), target),
            Err(error) => Err(error),
        }
    }

    pub fn add_to_index(&mut self, entry: &impl Serialize) -> io::Result<()> {
        self.index.write_all((serde_json::to_string(entry)? + "\n").as_bytes())
    }

    /// Makes all files durable, because the administrator may delete their source next.
    pub fn sync(&self) -> io::Result<()> {
        Ok(rustix::fs::syncfs(&self.index)?)
    }
}
