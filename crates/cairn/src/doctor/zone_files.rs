//! Checks that this user can open a zone's files as a gateway does. It reads no contents: the scrub verifies those.

use std::fs::{self, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};

use cairn_catalog::embedded::log::replicated::ZoneLocation;
use cairn_disk::zone_directory::{Identity, KEY_SHARE, is_system_entry};

use super::finding::Finding;

const CHECK: &str = "zoneFiles";
/// The subdirectories of a key-value store.
const SUBDIRECTORIES: [&str; 3] = ["tree", "tables", "blobs"];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    Read,
    Write,
}

/// The files that cannot be opened.
#[derive(Default)]
struct Failures(Vec<(PathBuf, io::Error)>);

impl Failures {
    /// Records an error, unless the file is missing. A running gateway removes files at any time, and missing files are not this
    /// check's concern.
    fn record<T>(&mut self, path: &Path, result: io::Result<T>) -> Option<T> {
        match result {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                self.0.push((path.to_owned(), error));
                None
            }
            result => result.ok(),
        }
    }

    fn file(&mut self, path: &Path, access: Access) {
        let opened = fs::metadata(path).and_then(|metadata| {
            if !metadata.is_file() {
                return Err(io::Error::other("it is not a regular file"));
            }
            OpenOptions::new().read(true).write(access == Access::Write).open(path)
        });
        self.record(path, opened);
    }

    fn names(&mut self, directory: &Path) -> Vec<String> {
        let names = fs::read_dir(directory).and_then(|entries| {
            entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect::<io::Result<Vec<_>>>()
        });
        self.record(directory, names).unwrap_or_default()
    }

    fn directory(&mut self, path: &Path, access: Access) {
        for name in self.names(path) {
            match name.as_str() {
                name if is_system_entry(name) => {}
                name if SUBDIRECTORIES.contains(&name) => self.directory(&path.join(name), access),
                name => self.file(&path.join(name), access),
            }
        }
    }

    fn sentence(&self, zone: &ZoneLocation) -> Option<String> {
        let (path, error) = self.0.iter().min_by_key(|(path, _)| path)?;
        let more = if self.0.len() > 1 { format!(" The number of such files is {}.", self.0.len()) } else { String::new() };
        Some(format!("Zone {}: cannot open {}: {error}.{more}", zone.name, path.display()))
    }
}

/// Returns a finding if any file cannot be opened.
pub fn check(zone: &ZoneLocation, identity: &Identity) -> Option<Finding> {
    let mut needed = Failures::default();
    let mut shares = Failures::default();
    needed.file(&zone.path.join("lock"), Access::Write);
    needed.directory(&zone.path.join(format!("log-{}", identity.catalog)), Access::Write);
    needed.directory(&zone.path.join(format!("checkpoint-{}", identity.catalog)), Access::Read);
    needed.directory(&zone.path.join("segments"), Access::Write);
    for name in needed.names(&zone.path).iter().filter(|name| name.starts_with(KEY_SHARE)) {
        shares.file(&zone.path.join(name), Access::Read);
    }
    let remedy = if needed.0.iter().any(|(_, error)| error.kind() == io::ErrorKind::ReadOnlyFilesystem) {
        "Copy the zone to a writable disk (docs/operations/read-only-disks.md)."
    } else {
        "Give the files to the user that runs `cairn serve`, with chown -R. Check the disk and the kernel log."
    };
    if let Some(found) = needed.sentence(zone) {
        return Some(Finding::problem(
            CHECK,
            found,
            "A zone that needs such a file is offline, and Cairn runs on the other two.",
            remedy,
        ));
    }
    let means = "Cairn ignores this share of a master key. A gateway that has the key issues new shares.";
    shares.sentence(zone).map(|found| Finding::warning(CHECK, found, means, remedy))
}
