//! The output directory. It holds secrets, so only its owner can enter it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use cairn_config::file::{Cause, FileError, read_text};

use super::secrets::Secrets;
use super::state::InstalledCluster;

const STATE: &str = "state.json";
const SECRETS: &str = "secrets";
/// Lists the files below [`HOSTS`] that a run has written. No other file is deleted (L15).
const GENERATED: &str = "generated";
pub const HOSTS: &str = "hosts";
const FILE_BYTES_MAX: u64 = 16 << 20;

/// Generated files by their path in the output directory.
pub type Files = BTreeMap<String, String>;

pub struct Output {
    pub directory: PathBuf,
}

impl Output {
    /// Refuses a directory that holds something else. Creates nothing.
    pub fn open(directory: PathBuf) -> Result<Self, String> {
        let is_own = directory.join(STATE).exists() || directory.join(SECRETS).join("cluster-id").exists();
        // An administrator may have supplied secrets before the first run.
        let has_only_secrets =
            |mut entries: fs::ReadDir| entries.all(|entry| entry.is_ok_and(|entry| entry.file_name() == SECRETS));
        let is_free = !directory.exists() || fs::read_dir(&directory).is_ok_and(has_only_secrets);
        if is_own || is_free {
            return Ok(Self { directory });
        }
        Err(format!("{} exists and was not written by this command: choose another directory with --output", directory.display()))
    }

    pub fn absolute(&self) -> PathBuf {
        std::path::absolute(&self.directory).unwrap_or_else(|_| self.directory.clone())
    }

    /// What the previous run recorded.
    pub fn state(&self) -> Result<Option<InstalledCluster>, String> {
        let path = self.directory.join(STATE);
        let damaged = |cause: &dyn std::fmt::Display| format!("{} is {cause}. Restore it from your backup", path.display());
        match read(&path)? {
            Some(text) => serde_json::from_str(&text).map(Some).map_err(|error| damaged(&format!("damaged: {error}"))),
            None if self.directory.join(HOSTS).exists() => Err(damaged(&"missing")),
            None => Ok(None),
        }
    }

    pub fn secret_path(&self, name: &str) -> PathBuf {
        self.directory.join(SECRETS).join(name)
    }

    pub fn secret(&self, name: &str) -> Result<Option<String>, String> {
        Ok(read(&self.secret_path(name))?.map(|text| text.replace("\r\n", "\n")))
    }

    /// Whether the previous run wrote this file with this text.
    pub fn has(&self, path: &str, text: &str) -> bool {
        fs::read(self.directory.join(path)).is_ok_and(|bytes| bytes == text.as_bytes())
    }

    /// Writes all output. The secrets come first, so that after an interrupted run, no host's directory holds a secret that the
    /// next run would generate again.
    pub fn write(&self, secrets: &Secrets, state: &InstalledCluster, files: &Files) -> Result<(), String> {
        let write_all = || {
            for (name, text) in &secrets.files {
                replace(&self.secret_path(name), text)?;
            }
            fs::set_permissions(&self.directory, fs::Permissions::from_mode(0o700))?;
            replace(&self.directory.join(STATE), &(serde_json::to_string_pretty(state)? + "\n"))?;
            self.remove_generated(files)?;
            let list: Vec<&str> = files.keys().map(String::as_str).filter(|path| Path::new(path).starts_with(HOSTS)).collect();
            replace(&self.directory.join(GENERATED), &(list.join("\n") + "\n"))?;
            files.iter().try_for_each(|(path, text)| create(&self.directory.join(path), text).map(drop))
        };
        write_all().map_err(|error: io::Error| format!("cannot write to {}: {error}", self.directory.display()))
    }

    /// Removes the previous run's files below [`HOSTS`], because a host must not install a file that is no longer generated.
    /// Release 0.6.0 wrote no list of its files. Without that list, this removes the paths in `files`, and moves whatever remains
    /// to `hosts.old`.
    fn remove_generated(&self, files: &Files) -> io::Result<()> {
        let hosts = self.directory.join(HOSTS);
        let list = read(&self.directory.join(GENERATED)).map_err(io::Error::other)?;
        let listed = list.iter().flat_map(|list| list.lines()).chain(files.keys().map(String::as_str));
        if hosts.is_dir() {
            remove_listed(&hosts, &listed.map(|path| self.directory.join(path)).collect())?;
        }
        if list.is_none() && hosts.exists() {
            fs::rename(&hosts, hosts.with_extension("old"))?;
        }
        Ok(())
    }
}

/// Removes the listed files below a directory, and their directories if these are then empty. It follows no link below it.
fn remove_listed(directory: &Path, listed: &BTreeSet<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let path = entry.path();
        if !entry.file_type()?.is_dir() {
            if listed.contains(&path) {
                fs::remove_file(&path)?;
            }
        } else if listed.iter().any(|file| file.starts_with(&path)) {
            remove_listed(&path, listed)?;
        }
    }
    match fs::remove_dir(directory) {
        Err(error) if matches!(error.kind(), io::ErrorKind::DirectoryNotEmpty | io::ErrorKind::NotADirectory) => Ok(()),
        removed => removed,
    }
}

fn read(path: &Path) -> Result<Option<String>, String> {
    match read_text(path, FILE_BYTES_MAX) {
        Ok(text) => Ok(Some(text.to_string())),
        Err(FileError { cause: Cause::Io(error), .. }) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error.to_string()),
    }
}

fn create(path: &Path, text: &str) -> io::Result<fs::File> {
    DirBuilder::new().recursive(true).mode(0o700).create(path.parent().unwrap_or(path))?;
    let mode = if path.extension().is_some_and(|extension| extension == "sh") { 0o700 } else { 0o600 };
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(mode).open(path)?;
    file.write_all(text.as_bytes())?;
    Ok(file)
}

/// Replaces a file atomically and durably.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    let temporary = path.with_added_extension("new");
    create(&temporary, text)?.sync_all()?;
    fs::rename(&temporary, path)?;
    fs::File::open(path.parent().unwrap_or(path))?.sync_all()
}
