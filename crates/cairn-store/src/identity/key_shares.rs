//! Splits the master key into three shares. Any two recover it, and one reveals nothing (K1).
//!
//! Each zone keeps one share in its directory, so one stolen disk or backup decrypts nothing. A new *generation* of shares is
//! created whenever a zone starts a new incarnation, and only shares of one generation combine. The old generation is kept until
//! two zones have the new one ([`removable`]), so a crash at any point leaves two matching shares.
//!
//! The scheme is Shamir's over GF(256), byte by byte (A. Shamir, "How to share a secret", 1979): a line with a random slope and
//! the secret at 0. The arithmetic never branches on or indexes by secret bytes.
//!
//! A share file holds `CAIRNSHR` · format (1 byte, 1) · store id (16) · zone (1) · generation (8) · master key id (8) · point (1)
//! · share (32) · CRC32C of the preceding bytes (4, little-endian). The other numbers are big-endian. The master key id verifies
//! a recovered key.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::path::Path;

use bytes::Bytes;
use cairn_disk::{Disk, OpenMode, Random};
use cairn_types::ids::ZONE_COUNT;
use cairn_types::records::ZoneSet;
use cairn_types::{StoreId, ZoneIndex, crc};
use zeroize::Zeroizing;

use crate::secrets::{MASTER_KEY_LENGTH, MasterKey, MasterKeyId};

const MAGIC: &[u8; 8] = b"CAIRNSHR";
const FORMAT: u8 = 1;
/// The size of a share file in bytes.
pub const FILE_LENGTH: usize = 8 + 1 + 16 + 1 + 8 + 8 + 1 + MASTER_KEY_LENGTH + 4;
/// The prefix of share file names in a zone directory. The generation follows it.
pub const FILE_PREFIX: &str = cairn_disk::zone_directory::KEY_SHARE;
/// The number of shares that recover the key.
pub const THRESHOLD: usize = 2;

/// One zone's share of a master key. Wiped from memory when dropped.
#[derive(Clone, PartialEq, Eq)]
pub struct KeyShare {
    /// The store that the key belongs to.
    pub store: StoreId,
    /// The zone that keeps the share.
    pub zone: ZoneIndex,
    /// Only shares of the same generation combine.
    pub generation: u64,
    /// The id of the shared key.
    pub key_id: MasterKeyId,
    /// The share's x coordinate.
    point: u8,
    share: Zeroizing<[u8; MASTER_KEY_LENGTH]>,
}

impl fmt::Debug for KeyShare {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("KeyShare")
            .field("store", &self.store)
            .field("zone", &self.zone)
            .field("generation", &self.generation)
            .field("key_id", &self.key_id)
            .finish_non_exhaustive()
    }
}

/// Why the key cannot be recovered.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ShareError {
    /// The file is not a share, is corrupt, or was written by a newer version of Cairn.
    #[error("invalid master key share: {0}")]
    File(&'static str),
    /// The file cannot be opened or read. It may still hold a valid share.
    #[error("{0}")]
    Unreadable(String),
    /// No generation has shares in two zones.
    #[error("no generation of the master key has shares in two zones; found {0}")]
    TooFew(String),
    /// Matching shares yield the wrong key, so one of them was altered.
    #[error("the shares of generation {0} do not yield the expected master key")]
    Mismatch(u64),
}

/// A key that was recovered from shares.
#[derive(Debug, Clone)]
pub struct Recovered {
    /// The key.
    pub key: MasterKey,
    /// The generation of the shares.
    pub generation: u64,
    /// The zones that have a share of this generation. With fewer than three, a new generation is due.
    pub zones: ZoneSet,
}

// -- arithmetic in GF(256), modulus x^8 + x^4 + x^3 + x + 1 ---------------------------------------------------------------------

fn multiply(one: u8, other: u8) -> u8 {
    let mut one = one;
    let mut product = 0_u8;
    for bit in 0..8 {
        // `wrapping_neg` turns a bit into a mask of all ones or all zeros, which replaces a branch.
        let bit_mask = ((other >> bit) & 1).wrapping_neg();
        product ^= one & bit_mask;
        // Multiplies by x. If that overflows, it subtracts the modulus, whose low byte is 0x1b.
        let overflow_mask = (one >> 7).wrapping_neg();
        one = (one << 1) ^ (0x1b & overflow_mask);
    }
    product
}

/// The multiplicative inverse, computed as the 254th power (Fermat). It maps 0 to 0.
fn invert(value: u8) -> u8 {
    let mut square = value;
    let mut power = 1;
    // 254 = 2 + 4 + 8 + … + 128.
    for _ in 0..7 {
        square = multiply(square, square);
        power = multiply(power, square);
    }
    power
}

// -- sharing --------------------------------------------------------------------------------------------------------------------

/// Splits a key into one share for each zone, in zone order. Each generation must be used only once.
#[must_use]
pub fn split(key: &MasterKey, store: StoreId, generation: u64, random: &dyn Random) -> [KeyShare; ZONE_COUNT] {
    let mut slope = Zeroizing::new([0; MASTER_KEY_LENGTH]);
    random.fill(slope.as_mut());
    ZoneIndex::ALL.map(|zone| {
        // Never 0, where the secret is.
        let point = zone.0 + 1;
        let mut share = Zeroizing::new(*key.expose());
        for (byte, slope) in share.iter_mut().zip(slope.iter()) {
            *byte ^= multiply(*slope, point);
        }
        KeyShare { store, zone, generation, key_id: key.id(), point, share }
    })
}

/// Recovers the key from two shares of one generation.
fn join(one: &KeyShare, other: &KeyShare) -> MasterKey {
    // Lagrange interpolation at 0. Addition and subtraction in the field are both XOR.
    let across = invert(one.point ^ other.point);
    let weight = multiply(other.point, across);
    let other_weight = multiply(one.point, across);
    let mut key = Zeroizing::new([0; MASTER_KEY_LENGTH]);
    for (byte, (one, other)) in key.iter_mut().zip(one.share.iter().zip(other.share.iter())) {
        *byte = multiply(*one, weight) ^ multiply(*other, other_weight);
    }
    MasterKey::new(key)
}

/// Recovers the key from the newest generation that has two matching shares. The caller must have removed shares of other stores
/// and shares that were found in the wrong zone. Errors: [`ShareError::TooFew`], [`ShareError::Mismatch`].
pub fn recover(shares: &[KeyShare]) -> Result<Recovered, ShareError> {
    // A crash while a store's first key was being split may have left a share of an unused key with the same generation.
    let mut groups: BTreeMap<(u64, MasterKeyId), Vec<&KeyShare>> = BTreeMap::new();
    for share in shares {
        groups.entry((share.generation, share.key_id)).or_default().push(share);
    }
    let mut mismatch = None;
    for ((generation, _), shares) in groups.iter().rev() {
        if let Some((key, zones)) = recover_generation(shares) {
            return Ok(Recovered { key, generation: *generation, zones });
        }
        let has_two_points = shares.iter().any(|share| share.point != shares[0].point);
        if has_two_points && mismatch.is_none() {
            mismatch = Some(ShareError::Mismatch(*generation));
        }
    }
    if let Some(mismatch) = mismatch {
        return Err(mismatch);
    }
    let found: Vec<String> =
        shares.iter().map(|share| format!("generation {} in zone {}", share.generation, share.zone)).collect();
    Err(ShareError::TooFew(if found.is_empty() { "none".to_owned() } else { found.join(", ") }))
}

/// Tries each pair of one generation's shares. Returns the key, and the zones whose shares are intact.
fn recover_generation(shares: &[&KeyShare]) -> Option<(MasterKey, ZoneSet)> {
    for one in shares {
        for other in shares.iter().filter(|other| one.point < other.point) {
            let key = join(one, other);
            if key.id() == one.key_id {
                // Counts only the shares on the same line, so an altered share counts as missing.
                let intact = shares.iter().filter(|share| share.point == one.point || join(one, share).id() == one.key_id);
                return Some((key, intact.map(|share| share.zone).collect()));
            }
        }
    }
    None
}

/// The generations that are no longer needed: all below the newest that has shares of `key` in two zones. That includes shares of
/// unused keys, which a crash during a store's first start can leave.
#[must_use]
pub fn removable(shares: &[KeyShare], key: MasterKeyId) -> BTreeSet<u64> {
    let mut generations: BTreeMap<u64, ZoneSet> = BTreeMap::new();
    for share in shares.iter().filter(|share| share.key_id == key) {
        let zones = generations.entry(share.generation).or_default();
        *zones = zones.with(share.zone);
    }
    let newest = generations.iter().rev().find(|(_, zones)| zones.len() >= THRESHOLD).map(|(generation, _)| *generation);
    shares.iter().map(|share| share.generation).filter(|generation| newest.is_some_and(|newest| *generation < newest)).collect()
}

// -- files ----------------------------------------------------------------------------------------------------------------------

impl KeyShare {
    /// Encodes the share's file.
    #[must_use]
    pub fn encode(&self) -> Zeroizing<Vec<u8>> {
        let mut file = Zeroizing::new(Vec::with_capacity(FILE_LENGTH));
        file.extend_from_slice(MAGIC);
        file.push(FORMAT);
        file.extend_from_slice(&self.store.0.to_be_bytes());
        file.push(self.zone.0);
        file.extend_from_slice(&self.generation.to_be_bytes());
        file.extend_from_slice(&self.key_id.0);
        file.push(self.point);
        file.extend_from_slice(self.share.as_ref());
        let checksum = crc::of(&file);
        file.extend_from_slice(&checksum.to_le_bytes());
        file
    }

    /// The inverse of [`KeyShare::encode`]. Errors: [`ShareError::File`].
    pub fn decode(file: &[u8]) -> Result<Self, ShareError> {
        let mut rest = file.strip_prefix(MAGIC).ok_or(ShareError::File("wrong magic number"))?;
        let [format] = take(&mut rest)?;
        if format != FORMAT {
            return Err(ShareError::File("unsupported format version"));
        }
        if file.len() != FILE_LENGTH {
            return Err(ShareError::File("wrong length"));
        }
        let (body, checksum) = file.split_last_chunk().ok_or(ShareError::File("the file is too short"))?;
        if crc::of(body) != u32::from_le_bytes(*checksum) {
            return Err(ShareError::File("checksum mismatch"));
        }
        let store = StoreId(u128::from_be_bytes(take(&mut rest)?));
        let [zone] = take(&mut rest)?;
        let generation = u64::from_be_bytes(take(&mut rest)?);
        let key_id = MasterKeyId(take(&mut rest)?);
        let [point] = take(&mut rest)?;
        let share = Zeroizing::new(take(&mut rest)?);
        let zone = ZoneIndex(zone);
        if !ZoneIndex::ALL.contains(&zone) || point == 0 {
            return Err(ShareError::File("invalid zone or point"));
        }
        Ok(Self { store, zone, generation, key_id, point, share })
    }

    fn file_name(&self) -> String {
        format!("{FILE_PREFIX}{}", self.generation)
    }
}

fn take<const LENGTH: usize>(bytes: &mut &[u8]) -> Result<[u8; LENGTH], ShareError> {
    let (head, rest) = bytes.split_first_chunk().ok_or(ShareError::File("the file is too short"))?;
    *bytes = rest;
    Ok(*head)
}

/// Writes a share into its zone directory, atomically and durably. It replaces an existing file.
pub async fn write_share(disk: &dyn Disk, directory: &Path, share: &KeyShare) -> io::Result<()> {
    let path = directory.join(share.file_name());
    let temporary = directory.join(format!("{}.new", share.file_name()));
    match disk.remove_file(&temporary).await {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let file = disk.open(&temporary, OpenMode::CreateNew).await?;
    file.write_at(0, &[Bytes::copy_from_slice(&share.encode())]).await?;
    file.sync_data().await?;
    disk.rename(&temporary, &path).await?;
    disk.sync_directory(directory).await
}

/// Reads the share files in a zone directory, sorted by generation. An invalid or unreadable file is returned with its error.
pub async fn read_shares(disk: &dyn Disk, directory: &Path) -> io::Result<Vec<(u64, Result<KeyShare, ShareError>)>> {
    let mut shares = Vec::new();
    for name in disk.read_directory(directory).await? {
        let Some(generation) = name.strip_prefix(FILE_PREFIX).and_then(|rest| rest.parse().ok()) else { continue };
        shares.push((generation, read_share(disk, &directory.join(&name), generation).await));
    }
    shares.sort_by_key(|(generation, _)| *generation);
    Ok(shares)
}

async fn read_share(disk: &dyn Disk, path: &Path, generation: u64) -> Result<KeyShare, ShareError> {
    let unreadable = |error: io::Error| ShareError::Unreadable(error.to_string());
    let file = disk.open(path, OpenMode::Read).await.map_err(unreadable)?;
    // The extra byte reveals a file that is too long.
    let bytes = file.read_at(0, FILE_LENGTH + 1).await.map_err(unreadable)?;
    let share = KeyShare::decode(&Zeroizing::new(bytes.to_vec()))?;
    if share.generation != generation {
        return Err(ShareError::File("the generation does not match the file name"));
    }
    Ok(share)
}

/// Removes a generation's share from a zone directory, if it exists.
pub async fn remove_share(disk: &dyn Disk, directory: &Path, generation: u64) -> io::Result<()> {
    match disk.remove_file(&directory.join(format!("{FILE_PREFIX}{generation}"))).await {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => disk.sync_directory(directory).await,
    }
}

#[cfg(test)]
mod tests;
