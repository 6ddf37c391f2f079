//! Finds the shares of the master key on the disks. It has its own parser and arithmetic, and recognizes a share by the key that
//! the administrator has exported.

use std::path::{Path, PathBuf};

use cairn_store::secrets::MasterKey;
use cairn_testkit::sim_disk::SimDisk;
use cairn_types::crc;

use crate::settings::path;

pub const FILE_BYTES: usize = 79;
const VALUE_OFFSET: usize = 43;

/// A share whose checksum matches.
struct Share {
    zone: usize,
    file: PathBuf,
    /// The share is the key plus the zone's number, counted from 1, times a slope. This is six times that slope.
    line: Vec<u8>,
}

impl Share {
    fn fits(&self, other: &Self) -> bool {
        self.file.file_name() == other.file.file_name() && self.line == other.line
    }
}

/// The readable shares in the zones and in their retired contents.
pub struct Shares(Vec<Share>);

fn is_share(file: &Path) -> bool {
    let name = file.file_name().unwrap().to_string_lossy();
    name.strip_prefix("key-share-").is_some_and(|generation| generation.parse::<u64>().is_ok())
}

/// The share files at the top of a zone's directory.
pub fn files(disk: &SimDisk, zone: usize) -> Vec<PathBuf> {
    let files = disk.files(&path(zone)).into_iter().map(|(file, _)| file);
    files.filter(|file| is_share(file) && file.parent() == Some(&path(zone))).collect()
}

/// Multiplies by a small factor in the field of AES.
fn times(mut value: u8, factor: u8) -> u8 {
    let mut product = 0;
    for bit in 0..3 {
        product ^= value * (factor >> bit & 1);
        value = (value << 1) ^ ((value >> 7) * 0x1b);
    }
    product
}

impl Shares {
    pub fn of(disk: &SimDisk, key: Option<&MasterKey>, is_readable: impl Fn(&Path) -> bool) -> Self {
        let mut shares = Vec::new();
        // In that field, 1 × 6 = 2 × 3 = 3 × 2.
        for (zone, factor) in [6, 3, 2].into_iter().enumerate() {
            for (file, _) in disk.files(&path(zone)) {
                let is_usable = is_share(&file) && is_readable(&file) && !file.to_string_lossy().contains("/diverged-");
                if !is_usable {
                    continue;
                }
                let Some(key) = key else { continue };
                let bytes = disk.backup(&file).into_values().next().unwrap();
                if bytes.len() == FILE_BYTES && bytes.ends_with(&crc::of(&bytes[..FILE_BYTES - 4]).to_le_bytes()) {
                    let line = bytes[VALUE_OFFSET..].iter().zip(key.expose()).map(|(share, key)| times(share ^ key, factor));
                    shares.push(Share { zone, file, line: line.collect() });
                }
            }
        }
        Self(shares)
    }

    pub fn yield_the_key(&self) -> bool {
        self.0.iter().any(|one| self.0.iter().any(|other| one.zone != other.zone && one.fits(other)))
    }

    /// Whether any two zones yield the key without their retired contents.
    pub fn are_complete(&self) -> bool {
        let current = || self.0.iter().filter(|share| share.file.parent() == Some(&path(share.zone)));
        current().any(|one| current().filter(|other| one.fits(other)).count() == 3)
    }
}
