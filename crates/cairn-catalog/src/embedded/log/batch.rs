//! The encoding of the catalog log. A batch has the same bytes in every zone; a frame wraps it in one zone's file.
//!
//! A batch includes its predecessor's checksum (L1) and every zone's incarnation and durable positions (L7). A frame adds what
//! differs between zones: the generation of its file, because files are recycled, and the highest index that the zone had synced
//! when the frame was written (L5).
//!
//! All numbers are little-endian.
//!
//! | frame bytes | contents |
//! |---|---|
//! | 0..4 | magic `CrnF` |
//! | 4..6 | format, 1 |
//! | 6..8 | 0 |
//! | 8..16 | generation of the file |
//! | 16..24 | synced index |
//! | 24..28 | length of the batch in bytes |
//! | 28..32 | CRC32C of the file's nonce and bytes 0..28 |
//! | 32.. | the batch, padded with zeros to a multiple of 512 |
//!
//! | batch bytes | contents |
//! |---|---|
//! | 0..16 | store id |
//! | 16..24 | index |
//! | 24..32 | epoch |
//! | 32..48 | checksum of the previous batch |
//! | 48..56 | catalog time in ms |
//! | 56..128 | per zone: incarnation, log index, segment position (8 bytes each) |
//! | 128..132 | length of the payload in bytes |
//! | 132.. | payload |
//! | last 16 | XXH3-128 of all preceding bytes |

use bytes::{Buf, BufMut, Bytes, BytesMut};
use cairn_types::ids::ZONE_COUNT;
use cairn_types::{StoreId, crc};
use xxhash_rust::xxh3::xxh3_128;

pub use crate::embedded::keyvalue::Position;

/// Frames start at multiples of this many bytes, so that writing one never touches another frame's sector.
pub const FRAME_ALIGNMENT: u64 = 512;
/// Length of a frame header in bytes.
pub const FRAME_HEADER_LENGTH: usize = 32;
/// Maximum length of a batch's payload in bytes.
pub const PAYLOAD_LENGTH_MAX: usize = 12 << 20;

/// The highest valid generation or index. A higher one was not written by Cairn, and counting on from it could overflow.
pub(super) const COUNT_MAX: u64 = u64::MAX / 2;

static ZEROS: [u8; FRAME_ALIGNMENT as usize] = [0; FRAME_ALIGNMENT as usize];

const FRAME_MAGIC: [u8; 4] = *b"CrnF";
const FRAME_FORMAT: u16 = 1;
const BATCH_HEADER_LENGTH: usize = 132;
const CHECKSUM_LENGTH: usize = 16;

/// A zone's state as recorded in a batch (L7).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ZoneMark {
    /// The zone's current incarnation.
    pub incarnation: u64,
    /// The highest index that is durable in the zone's log.
    pub log_index: u64,
    /// The highest position that is durable in the zone's segments.
    pub segment_position: u64,
}

/// The marks of all zones.
pub type Marks = [ZoneMark; ZONE_COUNT];

/// A batch, encoded once and shared by all zones.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    /// The store it belongs to.
    pub store: StoreId,
    /// Its position in the log.
    pub position: Position,
    /// The checksum of the previous batch (L1).
    pub previous: u128,
    /// Catalog time, ms (T1).
    pub time_ms: u64,
    /// The state of the zones when the batch was written.
    pub marks: Marks,
    encoded: Bytes,
}

/// Why a batch cannot be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// It is truncated or exceeds the maximum length.
    #[error("the batch is truncated or too long")]
    Length,
    /// The checksum does not match.
    #[error("the batch's checksum does not match")]
    Checksum,
}

fn get_marks(bytes: &mut &[u8]) -> Marks {
    std::array::from_fn(|_| ZoneMark {
        incarnation: bytes.get_u64_le(),
        log_index: bytes.get_u64_le(),
        segment_position: bytes.get_u64_le(),
    })
}

fn put_marks(out: &mut BytesMut, marks: &Marks) {
    for mark in marks {
        out.put_u64_le(mark.incarnation);
        out.put_u64_le(mark.log_index);
        out.put_u64_le(mark.segment_position);
    }
}

impl Batch {
    /// Encodes a batch that follows `previous`.
    ///
    /// # Panics
    ///
    /// If the payload is longer than [`PAYLOAD_LENGTH_MAX`]. The sequencer checks this first.
    #[must_use]
    pub fn new(store: StoreId, previous: Position, epoch: u64, time_ms: u64, marks: Marks, payload: &[u8]) -> Self {
        assert!(payload.len() <= PAYLOAD_LENGTH_MAX, "the sequencer limits the size of a batch");
        let index = previous.index + 1;
        let mut out = BytesMut::with_capacity(BATCH_HEADER_LENGTH + payload.len() + CHECKSUM_LENGTH);
        out.put_u128_le(store.0);
        out.put_u64_le(index);
        out.put_u64_le(epoch);
        out.put_u128_le(previous.checksum);
        out.put_u64_le(time_ms);
        put_marks(&mut out, &marks);
        out.put_u32_le(payload.len() as u32);
        out.put_slice(payload);
        let checksum = xxh3_128(&out);
        out.put_u128_le(checksum);
        let position = Position { index, epoch, checksum };
        Self { store, position, previous: previous.checksum, time_ms, marks, encoded: out.freeze() }
    }

    /// Reads a batch and verifies its checksum.
    pub fn decode(encoded: &Bytes) -> Result<Self, BatchError> {
        let (mut body, checksum) = encoded.split_last_chunk::<CHECKSUM_LENGTH>().ok_or(BatchError::Length)?;
        let checksum = u128::from_le_bytes(*checksum);
        if xxh3_128(body) != checksum {
            return Err(BatchError::Checksum);
        }
        let payload_length = body.len().checked_sub(BATCH_HEADER_LENGTH).ok_or(BatchError::Length)?;
        let batch = Self {
            store: StoreId(body.get_u128_le()),
            position: Position { index: body.get_u64_le(), epoch: body.get_u64_le(), checksum },
            previous: body.get_u128_le(),
            time_ms: body.get_u64_le(),
            marks: get_marks(&mut body),
            encoded: encoded.clone(),
        };
        if body.get_u32_le() as usize == payload_length { Ok(batch) } else { Err(BatchError::Length) }
    }

    /// Whether this batch directly follows `previous` (L1).
    #[must_use]
    pub fn follows(&self, previous: Position) -> bool {
        self.position.index == previous.index + 1 && self.previous == previous.checksum
    }

    /// The encoded writes.
    #[must_use]
    pub fn payload(&self) -> Bytes {
        let end = self.encoded.len().saturating_sub(CHECKSUM_LENGTH);
        self.encoded.slice(BATCH_HEADER_LENGTH.min(end)..end)
    }

    /// The whole batch, the same in every zone.
    #[must_use]
    pub fn encoded(&self) -> &Bytes {
        &self.encoded
    }

    /// Length in bytes of this batch's frame.
    #[must_use]
    pub fn frame_length(&self) -> u64 {
        frame_length(self.encoded.len())
    }

    /// The header, batch and padding of this batch's frame, to be written in that order.
    #[must_use]
    pub fn frame(&self, file: &FileHeader, synced_index: u64) -> [Bytes; 3] {
        let header = FrameHeader { generation: file.generation, synced_index, batch_length: self.encoded.len() as u32 };
        let padding = self.frame_length() as usize - FRAME_HEADER_LENGTH - self.encoded.len();
        [header.encode(file.nonce), self.encoded.clone(), Bytes::from_static(&ZEROS[..padding])]
    }
}

/// Length in bytes of the frame for a batch of this length.
#[must_use]
pub fn frame_length(batch_length: usize) -> u64 {
    ((FRAME_HEADER_LENGTH + batch_length) as u64).next_multiple_of(FRAME_ALIGNMENT)
}

/// The header of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FrameHeader {
    /// The generation of the file that the frame was written to.
    pub generation: u64,
    /// The highest index that the zone had synced when it wrote the frame (L5).
    pub synced_index: u64,
    /// Length of the batch in bytes.
    pub batch_length: u32,
}

impl FrameHeader {
    fn encode(self, nonce: u64) -> Bytes {
        let mut out = BytesMut::with_capacity(FRAME_HEADER_LENGTH);
        out.put_slice(&FRAME_MAGIC);
        out.put_u16_le(FRAME_FORMAT);
        out.put_u16_le(0);
        out.put_u64_le(self.generation);
        out.put_u64_le(self.synced_index);
        out.put_u32_le(self.batch_length);
        let checksum = header_checksum(nonce, &out);
        out.put_u32_le(checksum);
        out.freeze()
    }

    /// Decodes a frame header from a file with this nonce. Returns `None` if it is invalid.
    #[must_use]
    pub fn decode(bytes: &[u8], nonce: u64) -> Option<Self> {
        let bytes = bytes.get(..FRAME_HEADER_LENGTH)?;
        let mut reader = bytes.strip_prefix(&FRAME_MAGIC)?;
        if reader.get_u16_le() != FRAME_FORMAT {
            return None;
        }
        reader.advance(2);
        let header =
            Self { generation: reader.get_u64_le(), synced_index: reader.get_u64_le(), batch_length: reader.get_u32_le() };
        let length = header.batch_length as usize;
        let length_min = BATCH_HEADER_LENGTH + CHECKSUM_LENGTH;
        if !(length_min..=length_min + PAYLOAD_LENGTH_MAX).contains(&length) {
            return None;
        }
        let is_intact = header_checksum(nonce, &bytes[..FRAME_HEADER_LENGTH - 4]) == reader.get_u32_le();
        is_intact.then_some(header)
    }
}

/// Includes the file's nonce, which no client knows, so stored data can never be mistaken for a frame.
fn header_checksum(nonce: u64, header: &[u8]) -> u32 {
    crc::append(crc::of(&nonce.to_le_bytes()), header)
}

/// Length of a file header in bytes.
pub const FILE_HEADER_LENGTH: u64 = 4096;
const FILE_MAGIC: [u8; 8] = *b"CairnLog";
const FILE_FORMAT: u32 = 1;
const FILE_HEADER_BYTES_USED: usize = 8 + 4 + 16 + 8 + 8 + 8 + 8 + 8 + 16 + 8 + 8 + 72;

/// The header of a log file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileHeader {
    /// The store it belongs to.
    pub store: StoreId,
    /// The zone's incarnation when the file was created.
    pub incarnation: u64,
    /// Increases with each new or recycled file.
    pub generation: u64,
    /// Random for each generation. Every frame's checksum depends on it.
    pub nonce: u64,
    /// The batch before the file's first one. It is durable in this zone, in an earlier file or in the checkpoint.
    pub base: Position,
    /// Catalog time at `base`, ms.
    pub base_time_ms: u64,
    /// The epoch of the last truncation, or 0. Marks from older epochs may refer to truncated batches.
    pub cut_epoch: u64,
    /// The marks that the batch at `base` carried.
    pub base_marks: Marks,
}

impl FileHeader {
    /// Encodes the header, padded to [`FILE_HEADER_LENGTH`] bytes.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(FILE_HEADER_LENGTH as usize);
        out.put_slice(&FILE_MAGIC);
        out.put_u32_le(FILE_FORMAT);
        out.put_u128_le(self.store.0);
        out.put_u64_le(self.incarnation);
        out.put_u64_le(self.generation);
        out.put_u64_le(self.nonce);
        out.put_u64_le(self.base.index);
        out.put_u64_le(self.base.epoch);
        out.put_u128_le(self.base.checksum);
        out.put_u64_le(self.base_time_ms);
        out.put_u64_le(self.cut_epoch);
        put_marks(&mut out, &self.base_marks);
        debug_assert_eq!(out.len(), FILE_HEADER_BYTES_USED);
        let checksum = crc::of(&out);
        out.put_u32_le(checksum);
        out.resize(FILE_HEADER_LENGTH as usize, 0);
        out.freeze()
    }

    /// Decodes a header. Returns `None` if it is invalid.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (used, mut checksum) = bytes.get(..FILE_HEADER_BYTES_USED + 4)?.split_at(FILE_HEADER_BYTES_USED);
        let mut reader = used.strip_prefix(&FILE_MAGIC)?;
        if crc::of(used) != checksum.get_u32_le() || reader.get_u32_le() != FILE_FORMAT {
            return None;
        }
        Some(Self {
            store: StoreId(reader.get_u128_le()),
            incarnation: reader.get_u64_le(),
            generation: reader.get_u64_le(),
            nonce: reader.get_u64_le(),
            base: Position { index: reader.get_u64_le(), epoch: reader.get_u64_le(), checksum: reader.get_u128_le() },
            base_time_ms: reader.get_u64_le(),
            cut_epoch: reader.get_u64_le(),
            base_marks: get_marks(&mut reader),
        })
    }
}
