//! Byte formats of needles, locators and cursors.
//!
//! - A *needle* is SeaweedFS's unit of storage: a 64-bit key, a 32-bit cookie and data. The engine generates the key and the
//!   cookie.
//! - The data is a 64-byte header ([`ChunkHeader`]) followed by the chunk. The header holds the store, zone, incarnation, session
//!   and chunk ID (S1), so every needle identifies its owner. It also keeps needles from being empty, which SeaweedFS treats as
//!   deleted.
//! - A locator ([`NeedleAddress`]) holds the volume, key and cookie, and also the chunk's ID, length and incarnation. A range
//!   past the end, a locator of another chunk or one of another incarnation is therefore refused without a request (B2, B7).
//! - The top [`HINT_BITS`] of a *key* are the writer's session. A volume's index holds only keys, offsets and sizes, so
//!   [`crate::Zone::enumerate`] can skip earlier sessions without reading their needles (S2, S3).

use std::fmt;

use bytes::{Buf, BufMut, Bytes};
use cairn_types::{BlobId, ChunkId, Incarnation, Locator, SessionId, StoreId, ZoneIndex, crc};

use crate::ZoneError;
use crate::embedded::format::locator::{put_number, take_number};

/// Size of the header before each chunk.
pub const HEADER_BYTES: usize = 64;
/// Overhead that SeaweedFS counts per needle: data length (4), flags (1), name (1 + 1), content type (1 + 19) and time (5).
pub const NEEDLE_COUNTED_BYTES: u64 = 32;
/// The name of every needle. Otherwise SeaweedFS uses the last URL segment, whose length varies.
pub const NEEDLE_NAME: &str = "attachment; filename=\"c\"";
/// The content type of every needle. Without one, SeaweedFS guesses and compresses what looks like text. It stores its default,
/// `application/octet-stream`, in only one of the replicas.
pub const CONTENT_TYPE: &str = "application/x-cairn";

/// Session bits in a key.
pub const HINT_BITS: u32 = 30;
/// Counter bits in a key, below the session.
pub const COUNTER_BITS: u32 = 33;

const MAGIC: [u8; 4] = *b"CRN\0";
const SEAL_MAGIC: [u8; 4] = *b"CRNS";
const HEADER_VERSION: u8 = 1;
const LOCATOR_VERSION: u8 = 1;
const CURSOR_VERSION: u8 = 1;
/// Size of a seal's random nonce.
const NONCE_BYTES: usize = 16;

/// Appends the CRC32C of the bytes.
fn checksummed(mut out: Vec<u8>) -> Bytes {
    out.put_u32(crc::of(&out));
    Bytes::from(out)
}

/// The inverse of [`checksummed`], which also removes `prefix`. `None` if the checksum or the prefix is wrong.
fn verified<'a>(bytes: &'a [u8], prefix: &[u8]) -> Option<&'a [u8]> {
    let (body, checksum) = bytes.split_last_chunk()?;
    let fields = body.strip_prefix(prefix)?;
    (crc::of(body) == u32::from_be_bytes(*checksum)).then_some(fields)
}

/// The store, zone and incarnation that a needle belongs to.
#[derive(Clone, Copy)]
pub struct Owner {
    /// The store that wrote the needle.
    pub store: StoreId,
    /// The position of the zone in the store.
    pub zone: ZoneIndex,
    /// The incarnation of the zone at the time of the write.
    pub incarnation: Incarnation,
}

/// Encodes the fields with which the headers of chunks and seals both start.
fn encode_owner(magic: [u8; 4], owner: Owner) -> Vec<u8> {
    let Owner { store, zone, incarnation } = owner;
    let mut out = Vec::with_capacity(HEADER_BYTES);
    out.put_slice(&magic);
    out.put_slice(&[HEADER_VERSION, zone.0, 0, 0]);
    out.put_u128(store.0);
    out.put_u64(incarnation.0);
    out
}

/// Verifies a header, and returns its owner and the remaining 28 bytes of fields.
fn decode_owner(magic: [u8; 4], bytes: &[u8]) -> Option<(Owner, &[u8])> {
    if bytes.len() != HEADER_BYTES {
        return None;
    }
    let fields = verified(bytes, &magic)?;
    let ([HEADER_VERSION, zone, _, _], mut rest) = fields.split_first_chunk()? else { return None };
    let store = StoreId(rest.get_u128());
    let incarnation = Incarnation(rest.get_u64());
    Some((Owner { store, zone: ZoneIndex(*zone), incarnation }, rest))
}

/// The header before each chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChunkHeader {
    /// The store.
    pub store: StoreId,
    /// The zone.
    pub zone: ZoneIndex,
    /// The zone's incarnation at the time of writing.
    pub incarnation: Incarnation,
    /// The session that wrote this copy (S1).
    pub session: SessionId,
    /// The chunk.
    pub id: ChunkId,
}

impl ChunkHeader {
    /// Encodes the header with a checksum. Listings read it by offset, which bypasses SeaweedFS's own verification.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = encode_owner(MAGIC, Owner { store: self.store, zone: self.zone, incarnation: self.incarnation });
        out.put_u64(self.session.0);
        out.put_slice(&self.id.encode());
        checksummed(out)
    }

    /// Returns `None` for bytes that [`ChunkHeader::encode`] cannot produce.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (Owner { store, zone, incarnation }, mut rest) = decode_owner(MAGIC, bytes)?;
        Some(Self { store, zone, incarnation, session: SessionId(rest.get_u64()), id: ChunkId::decode(rest.try_into().ok()?) })
    }
}

/// A SeaweedFS file ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Fid {
    /// The volume.
    pub volume: u32,
    /// The needle's key within the volume.
    pub key: u64,
    /// A random value that every request for the needle must include.
    pub cookie: u32,
}

impl fmt::Display for Fid {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{},{:x}{:08x}", self.volume, self.key, self.cookie)
    }
}

/// The lowest key of a session. Keys of earlier sessions are below it, and seals are below all sessions. Sessions beyond
/// [`HINT_BITS`] share the highest prefix, so listings still find them but read more.
#[must_use]
pub fn first_key(session: SessionId) -> u64 {
    session.0.clamp(1, (1 << HINT_BITS) - 1) << COUNTER_BITS
}

/// The key of a needle written under this session.
#[must_use]
pub fn key(session: SessionId, counter: u64) -> u64 {
    first_key(session) | (counter & ((1 << COUNTER_BITS) - 1))
}

/// Derives a seal's key from a random number.
#[must_use]
pub fn seal_key(random: u64) -> u64 {
    // SeaweedFS treats key 0 as no key.
    (random & ((1 << COUNTER_BITS) - 1)).max(1)
}

/// The data of a seal. A seal is a marker needle that the engine writes into a volume and records outside the cluster. Its
/// presence identifies the volume and proves that it holds everything that was durable before the seal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SealHeader {
    /// The store.
    pub store: StoreId,
    /// The zone.
    pub zone: ZoneIndex,
    /// The zone's incarnation.
    pub incarnation: Incarnation,
    /// The volume.
    pub volume: u32,
    /// The cluster record's revision at the time of writing, plus 1.
    pub number: u64,
    /// Random bytes that make the seal unique.
    pub nonce: [u8; NONCE_BYTES],
}

impl SealHeader {
    /// Encodes the seal. It has the same length as a chunk's header.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = encode_owner(SEAL_MAGIC, Owner { store: self.store, zone: self.zone, incarnation: self.incarnation });
        out.put_u64(self.number);
        out.put_u32(self.volume);
        out.put_slice(&self.nonce);
        checksummed(out)
    }

    /// Returns `None` for bytes that [`SealHeader::encode`] cannot produce.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (Owner { store, zone, incarnation }, mut rest) = decode_owner(SEAL_MAGIC, bytes)?;
        Some(Self { store, zone, incarnation, number: rest.get_u64(), volume: rest.get_u32(), nonce: rest.try_into().ok()? })
    }
}

/// A decoded locator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NeedleAddress {
    /// The zone's incarnation.
    pub incarnation: Incarnation,
    /// The needle.
    pub fid: Fid,
    /// The chunk's length in bytes, without the header.
    pub length: u32,
    /// The chunk.
    pub id: ChunkId,
}

impl NeedleAddress {
    /// Encodes the address as an opaque locator of about 30 bytes.
    #[must_use]
    pub fn encode(&self) -> Locator {
        let mut out = Vec::with_capacity(Locator::LENGTH_MAX);
        out.push(LOCATOR_VERSION);
        out.extend_from_slice(&self.fid.key.to_be_bytes());
        out.extend_from_slice(&self.fid.cookie.to_be_bytes());
        let id = self.id;
        let blob = self.id.blob;
        for number in [
            u64::from(self.fid.volume),
            u64::from(self.length),
            self.incarnation.0,
            blob.session.0,
            blob.counter,
            u64::from(id.ordinal),
        ] {
            put_number(&mut out, number);
        }
        // At most 1 + 12 + 5 + 5 + 3 * 10 + 5 + 4 = 62 of 64 bytes.
        Locator::new(checksummed(out)).unwrap_or_else(|| unreachable!("a locator of at most 62 bytes"))
    }

    /// Returns `None` for bytes that [`NeedleAddress::encode`] cannot produce.
    #[must_use]
    pub fn decode(locator: &Locator) -> Option<Self> {
        let (key, rest) = verified(locator.as_bytes(), &[LOCATOR_VERSION])?.split_first_chunk()?;
        let (cookie, mut rest) = rest.split_first_chunk()?;
        let fid = Fid {
            volume: u32::try_from(take_number(&mut rest)?).ok()?,
            key: u64::from_be_bytes(*key),
            cookie: u32::from_be_bytes(*cookie),
        };
        let length = u32::try_from(take_number(&mut rest)?).ok()?;
        let incarnation = Incarnation(take_number(&mut rest)?);
        let blob = BlobId { session: SessionId(take_number(&mut rest)?), counter: take_number(&mut rest)? };
        let id = ChunkId { blob, ordinal: u32::try_from(take_number(&mut rest)?).ok()? };
        rest.is_empty().then_some(Self { incarnation, fid, length, id })
    }
}

impl TryFrom<&Locator> for NeedleAddress {
    type Error = ZoneError;

    fn try_from(locator: &Locator) -> Result<Self, ZoneError> {
        Self::decode(locator).ok_or_else(|| ZoneError::Refused("this is not a locator of the SeaweedFS engine".to_owned()))
    }
}

/// A listing resumes after this needle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cursor {
    /// Identifies the scan's cached state between pages.
    pub scan: u64,
    /// The current volume. Volumes are listed in ascending order.
    pub volume: u32,
    /// The last key visited. Keys are listed in ascending order.
    pub key: u64,
}

impl Cursor {
    /// Encodes the cursor as opaque bytes.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = vec![CURSOR_VERSION];
        out.extend_from_slice(&self.scan.to_be_bytes());
        out.extend_from_slice(&self.volume.to_be_bytes());
        out.extend_from_slice(&self.key.to_be_bytes());
        checksummed(out)
    }

    /// Returns `None` for bytes that [`Cursor::encode`] cannot produce.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut rest = verified(bytes, &[CURSOR_VERSION])?;
        let cursor = Self { scan: rest.try_get_u64().ok()?, volume: rest.try_get_u32().ok()?, key: rest.try_get_u64().ok()? };
        rest.is_empty().then_some(cursor)
    }
}

/// SeaweedFS's own header at a needle's offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NeedleHeader {
    /// The needle's key.
    pub key: u64,
    /// The needle's cookie.
    pub cookie: u32,
    /// Length of the needle's data: the chunk and its header.
    pub data_bytes: u32,
}

impl NeedleHeader {
    /// Parses the needle header and the data length, and returns the remaining bytes.
    #[must_use]
    pub fn decode(mut bytes: &[u8]) -> Option<(Self, &[u8])> {
        let cookie = bytes.try_get_u32().ok()?;
        let key = bytes.try_get_u64().ok()?;
        let _size = bytes.try_get_u32().ok()?;
        Some((Self { key, cookie, data_bytes: bytes.try_get_u32().ok()? }, bytes))
    }
}

/// An entry of a volume's index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IndexEntry {
    /// The needle's key.
    pub key: u64,
    /// Byte offset in the data file.
    pub offset: u64,
    /// Whether the entry records a deletion.
    pub deleted: bool,
}

impl IndexEntry {
    /// Size of an entry whose offset field has `offset_bytes`.
    #[must_use]
    pub fn bytes(offset_bytes: usize) -> usize {
        8 + offset_bytes + 4
    }

    /// Decodes an entry. Offsets are in units of 8 bytes. In a 5-byte offset the last byte is the most significant.
    #[must_use]
    pub fn decode(entry: &[u8]) -> Option<Self> {
        let (key, rest) = entry.split_first_chunk()?;
        let (offset, size) = rest.split_last_chunk::<4>()?;
        let (low, high) = offset.split_first_chunk()?;
        let high = match high {
            [] => 0,
            [high] => u64::from(*high),
            _ => return None,
        };
        let units = high << 32 | u64::from(u32::from_be_bytes(*low));
        let size = i32::from_be_bytes(*size);
        Some(Self { key: u64::from_be_bytes(*key), offset: units * 8, deleted: size <= 0 || units == 0 })
    }
}

#[cfg(test)]
mod tests;
