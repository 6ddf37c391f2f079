//! A small disk for one server's `pg_wal`, which a scenario can fill. It is a tmpfs in the lab's directory.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::{MetadataExt as _, symlink};
use std::path::PathBuf;
use std::process::Command;

use anyhow::ensure;

use super::component::{self, Home};
use super::plan::{Name, Zone};
use super::stack::patroni;
use crate::process::capture;

/// Space for the WAL that the server receives before the disk is filled.
const SPARE_BYTES: u64 = 128 << 20;

/// A lab has at most one.
pub struct WalDisk {
    lab: Name,
    /// The server's `pg_wal`, which is a link to the disk.
    link: PathBuf,
    bytes: u64,
}

impl WalDisk {
    /// Moves the WAL of a stopped server to a new disk.
    pub fn attach(lab: &Name, zone: Zone) -> anyhow::Result<Self> {
        let link = component::directory(lab, Home::Zone(zone), patroni::NAME).join("data/pg_wal");
        let mut bytes = SPARE_BYTES;
        for entry in fs::read_dir(&link)? {
            bytes += entry?.metadata()?.len();
        }
        let disk = mount_point(lab);
        fs::create_dir_all(&disk)?;
        capture(Command::new("mount").args(["-t", "tmpfs", "-o", &format!("size={bytes}"), "tmpfs"]).arg(&disk))?;
        capture(Command::new("mv").arg(&link).arg(&disk))?;
        symlink(disk.join("pg_wal"), &link)?;
        Ok(Self { lab: lab.clone(), link, bytes })
    }

    /// Takes all free space.
    pub fn fill(&self) -> anyhow::Result<()> {
        let mut filler = File::create(mount_point(&self.lab).join("filler"))?;
        let result = io::copy(&mut io::repeat(0).take(self.bytes), &mut filler);
        let is_full = matches!(&result, Err(error) if error.kind() == io::ErrorKind::StorageFull);
        ensure!(is_full, "the WAL disk is not full: the write returned {result:?}");
        Ok(())
    }

    /// Moves the WAL of the stopped server back, and removes the disk.
    pub fn detach(self) -> anyhow::Result<()> {
        fs::remove_file(&self.link)?;
        capture(Command::new("mv").arg(mount_point(&self.lab).join("pg_wal")).arg(&self.link))?;
        unmount(&self.lab)
    }
}

/// Unmounts a lab's disk, if it has one.
pub fn unmount(lab: &Name) -> anyhow::Result<()> {
    let disk = mount_point(lab);
    if let (Ok(own), Ok(parent)) = (disk.metadata(), lab.directory().metadata())
        && own.dev() != parent.dev()
    {
        capture(Command::new("umount").arg("--lazy").arg(&disk))?;
    }
    Ok(())
}

fn mount_point(lab: &Name) -> PathBuf {
    lab.directory().join("wal-disk")
}
