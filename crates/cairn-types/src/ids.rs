//! Identifiers that catalog, zones and gateways exchange.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The number of zones, which is the same for every store.
pub const ZONE_COUNT: usize = 3;

/// The id of a store, generated at initialization. A zone of another store is refused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct StoreId(#[serde(with = "hex_u128")] pub u128);

/// A zone's position in the store's configuration, 0 to 2.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ZoneIndex(pub u8);

impl ZoneIndex {
    /// All zones in order.
    pub const ALL: [ZoneIndex; ZONE_COUNT] = [ZoneIndex(0), ZoneIndex(1), ZoneIndex(2)];

    /// The index as an array subscript.
    #[must_use]
    pub fn get(self) -> usize {
        usize::from(self.0)
    }
}

/// A zone's incarnation, which increases each time the zone loses its data. An initialized zone never has 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Incarnation(pub u64);

/// A writer session, which lets a gateway write (S1, S2). Session ids only increase.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SessionId(pub u64);

/// A bucket's id within its store. Names can be reused, but ids never are.
///
/// The highest bits give the catalog database that holds the bucket's contents (ADR 16). They are 0 in an unsharded catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct BucketId(pub u64);

impl BucketId {
    /// How many catalog databases a store may have.
    pub const DATABASES_MAX: usize = 64;
    /// The bit position of the database number. The lower bits last two thousand years at a million ids per second, and the whole
    /// id fits a signed 64-bit integer.
    const DATABASE_SHIFT: u32 = 56;

    /// The id of bucket `number` in this database, or `None` if either is too large.
    #[must_use]
    pub fn in_database(database: usize, number: u64) -> Option<Self> {
        let fits = database < Self::DATABASES_MAX && number >> Self::DATABASE_SHIFT == 0;
        fits.then_some(Self((database as u64) << Self::DATABASE_SHIFT | number))
    }

    /// The database that holds the bucket's contents.
    #[must_use]
    pub fn database(self) -> usize {
        (self.0 >> Self::DATABASE_SHIFT) as usize
    }
}

/// A blob's id: the session that wrote it, and a counter within that session. Creating one needs no coordination.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct BlobId {
    /// The writer session that stored the blob's chunks.
    pub session: SessionId,
    /// Counts the session's blobs, from a random start ([`BlobId::random_start`]).
    pub counter: u64,
}

/// A chunk's id: its blob and its ordinal. Garbage collection finds the blob from the id alone.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ChunkId {
    /// The blob the chunk is a part of.
    pub blob: BlobId,
    /// 0 for the blob's first chunk.
    pub ordinal: u32,
}

impl BlobId {
    /// Bytes in the encoded form.
    pub const ENCODED_LENGTH: usize = 16;
    /// The random bits in a session's first counter. The bit above them is always set, which marks the ID as unique. Such a
    /// counter takes seven bytes in a record.
    const RANDOM_BITS: u32 = 48;

    /// The counter after which a session numbers its blobs (S8). A copied or restored catalog issues session IDs again, so only
    /// the counter tells the blobs of two histories apart.
    #[must_use]
    pub fn random_start(random: u64) -> u64 {
        (1 << Self::RANDOM_BITS) | (random >> (u64::BITS - Self::RANDOM_BITS))
    }

    /// Whether this ID names the same data in every history of the store (S8). Releases up to 0.6.0 count from 1, so another
    /// history may use an ID from those releases for other data.
    #[must_use]
    pub fn is_unique(self) -> bool {
        self.original().counter >> Self::RANDOM_BITS != 0
    }

    /// Big-endian, so that byte order is the order of the identifiers.
    #[must_use]
    pub fn encode(self) -> [u8; Self::ENCODED_LENGTH] {
        let mut out = [0; Self::ENCODED_LENGTH];
        out[..8].copy_from_slice(&self.session.0.to_be_bytes());
        out[8..].copy_from_slice(&self.counter.to_be_bytes());
        out
    }

    /// The inverse of [`BlobId::encode`].
    #[must_use]
    pub fn decode(bytes: &[u8; Self::ENCODED_LENGTH]) -> Self {
        let (session, counter) = bytes.split_at(8);
        Self {
            session: SessionId(u64::from_be_bytes(session.try_into().unwrap_or_default())),
            counter: u64::from_be_bytes(counter.try_into().unwrap_or_default()),
        }
    }
}

impl ChunkId {
    /// Bytes in the encoded form.
    pub const ENCODED_LENGTH: usize = 20;

    /// Big-endian, so that byte order is the order of the identifiers.
    #[must_use]
    pub fn encode(self) -> [u8; Self::ENCODED_LENGTH] {
        let mut out = [0; Self::ENCODED_LENGTH];
        out[..16].copy_from_slice(&self.blob.encode());
        out[16..].copy_from_slice(&self.ordinal.to_be_bytes());
        out
    }

    /// The inverse of [`ChunkId::encode`].
    #[must_use]
    pub fn decode(bytes: &[u8; Self::ENCODED_LENGTH]) -> Self {
        let (blob, ordinal) = bytes.split_at(16);
        Self {
            blob: BlobId::decode(blob.try_into().unwrap_or(&[0; 16])),
            ordinal: u32::from_be_bytes(ordinal.try_into().unwrap_or_default()),
        }
    }
}

/// A chunk's address in a zone: at most [`Locator::LENGTH_MAX`] opaque bytes that only that zone interprets.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Locator(Bytes);

impl Locator {
    /// The maximum length of a locator in bytes.
    pub const LENGTH_MAX: usize = 64;

    /// Wraps a zone's bytes. Returns `None` if they are longer than [`Locator::LENGTH_MAX`].
    #[must_use]
    pub fn new(bytes: Bytes) -> Option<Self> {
        (bytes.len() <= Self::LENGTH_MAX).then_some(Self(bytes))
    }

    /// The zone's bytes.
    #[must_use]
    pub fn as_bytes(&self) -> &Bytes {
        &self.0
    }
}

/// A zone's name: 1 to 32 characters of `a-z`, `0-9` and `-`, not starting or ending with `-`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ZoneName(String);

/// An invalid [`ZoneName`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("a zone name must have 1 to 32 characters of a-z, 0-9 and '-', and must not start or end with '-'; got {0:?}")]
pub struct InvalidZoneName(pub String);

impl ZoneName {
    /// The name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for ZoneName {
    type Error = InvalidZoneName;

    fn try_from(text: String) -> Result<Self, InvalidZoneName> {
        let valid = (1..=32).contains(&text.len())
            && text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
            && !text.starts_with('-')
            && !text.ends_with('-');
        if valid { Ok(Self(text)) } else { Err(InvalidZoneName(text)) }
    }
}

impl std::str::FromStr for ZoneName {
    type Err = InvalidZoneName;

    fn from_str(text: &str) -> Result<Self, InvalidZoneName> {
        Self::try_from(text.to_owned())
    }
}

impl From<ZoneName> for String {
    fn from(name: ZoneName) -> String {
        name.0
    }
}

impl fmt::Display for ZoneName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl fmt::Display for StoreId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:032x}", self.0)
    }
}

impl fmt::Debug for StoreId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "StoreId({self})")
    }
}

impl fmt::Debug for BlobId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}.{}", self.session.0, self.counter)
    }
}

impl fmt::Debug for ChunkId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:?}.{}", self.blob, self.ordinal)
    }
}

impl fmt::Debug for Locator {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Locator({})", hex::encode(&self.0))
    }
}

impl fmt::Display for ZoneIndex {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", self.0)
    }
}

impl fmt::Display for Incarnation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", self.0)
    }
}

/// Serializes a store id as 32 hexadecimal digits, because many JSON parsers cannot represent 128-bit numbers.
mod hex_u128 {
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    #[allow(clippy::trivially_copy_pass_by_ref, reason = "serde prescribes the signature")]
    pub fn serialize<S: Serializer>(value: &u128, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&format!("{value:032x}"))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u128, D::Error> {
        let text = String::deserialize(deserializer)?;
        if text.len() != 32 {
            return Err(D::Error::custom("a store's id is 32 hexadecimal digits"));
        }
        u128::from_str_radix(&text, 16).map_err(D::Error::custom)
    }
}
