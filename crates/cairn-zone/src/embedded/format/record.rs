//! A record: one chunk in a segment.
//!
//! ```text
//! at    bytes  field
//!   0      8   magic "CAIRNREC"
//!   8      8   state word: LIVE or DEAD, overwritten in place by a deletion, not covered by the checksum
//!  16      2   format version
//!  18      6   zero
//!  24      8   generation of the segment
//!  32      8   nonce of the segment
//!  40      8   sequence: the zone's position including this record
//!  48      8   the highest position known to be durable at the time of writing (L5)
//!  56      8   offset of this record in its file
//!  64     20   chunk id
//!  84      4   payload length
//!  88      4   CRC32C of the payload
//!  92      8   writer session (S1)
//! 100     24   zero
//! 124      4   CRC32C of bytes 0..8 and 16..124
//! 128      …   payload, then zeros up to the next block
//! ```
//!
//! A header is valid only if its generation, nonce and offset match the location it was read from. The nonce is random for each
//! use of a file, and half of it never leaves the disk. A client therefore cannot upload a payload that passes for a record, not
//! even a copy of one of this store's own files.

use bytes::{Buf, BufMut};
use cairn_types::{ChunkId, SessionId, crc};

use super::{BLOCK_BYTES, FORMAT_VERSION, ParseError, blocks_up, get_array};

/// Size of the record header. It lies within one sector, so the deletion mark is written atomically.
pub const RECORD_HEADER_BYTES: usize = 128;
/// Offset of the state word within a record.
pub const STATE_OFFSET: u64 = 8;
const MAGIC: [u8; 8] = *b"CAIRNREC";
/// The two state words differ in every bit, so a few flipped bits cannot turn one into the other.
const LIVE: u64 = 0x5ac3_96f0_0f69_3ca5;
const DEAD: u64 = !LIVE;
/// How many flipped bits a state word tolerates.
const STATE_BITS_WRONG_MAX: u32 = 16;

/// Whether a record's chunk is stored or deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecordState {
    /// The chunk is stored.
    Live,
    /// The chunk is deleted.
    Dead,
    /// The state is too corrupt to decode. Readers treat the chunk as live, so that no data is lost.
    Unknown,
}

impl RecordState {
    /// The on-disk state word. `Unknown` has no valid encoding.
    #[must_use]
    pub fn word(self) -> [u8; 8] {
        match self {
            Self::Live => LIVE.to_le_bytes(),
            Self::Dead => DEAD.to_le_bytes(),
            Self::Unknown => [0; 8],
        }
    }

    /// Decodes a state word, tolerating a few flipped bits.
    #[must_use]
    pub fn from_word(word: [u8; 8]) -> Self {
        let word = u64::from_le_bytes(word);
        if (word ^ LIVE).count_ones() <= STATE_BITS_WRONG_MAX {
            Self::Live
        } else if (word ^ DEAD).count_ones() <= STATE_BITS_WRONG_MAX {
            Self::Dead
        } else {
            Self::Unknown
        }
    }
}

/// A record's header, without its state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordHeader {
    /// Generation of the segment.
    pub generation: u64,
    /// Nonce of that generation.
    pub nonce: u64,
    /// The zone's position including this record. It increases by 1 with each record.
    pub sequence: u64,
    /// The highest position known to be durable at the time of writing (L5).
    pub durable_position: u64,
    /// Byte offset of the record in its file.
    pub offset: u64,
    /// The writer's session.
    pub session: SessionId,
    /// The chunk.
    pub id: ChunkId,
    /// Payload length in bytes.
    pub payload_length: u32,
    /// CRC32C of the payload.
    pub payload_crc: u32,
}

impl RecordHeader {
    /// Encodes the header of a live record.
    #[must_use]
    pub fn encode(&self) -> [u8; RECORD_HEADER_BYTES] {
        let mut out = [0; RECORD_HEADER_BYTES];
        let mut fields = out.as_mut_slice();
        fields.put_slice(&MAGIC);
        fields.put_slice(&RecordState::Live.word());
        fields.put_u16_le(FORMAT_VERSION);
        fields.put_slice(&[0; 6]);
        fields.put_u64_le(self.generation);
        fields.put_u64_le(self.nonce);
        fields.put_u64_le(self.sequence);
        fields.put_u64_le(self.durable_position);
        fields.put_u64_le(self.offset);
        fields.put_slice(&self.id.encode());
        fields.put_u32_le(self.payload_length);
        fields.put_u32_le(self.payload_crc);
        fields.put_u64_le(self.session.0);
        let crc = header_crc(&out);
        if let Some((_, last)) = out.split_last_chunk_mut::<4>() {
            *last = crc.to_le_bytes();
        }
        out
    }

    /// Parses the first [`RECORD_HEADER_BYTES`]. The caller checks that the record belongs to the location it came from.
    pub fn parse(bytes: &[u8]) -> Result<(Self, RecordState), ParseError> {
        let bytes: &[u8; RECORD_HEADER_BYTES] = bytes.first_chunk().ok_or(ParseError::Short)?;
        let mut fields = bytes.strip_prefix(&MAGIC).ok_or(ParseError::Other)?;
        let state = RecordState::from_word(get_array(&mut fields));
        let version = fields.get_u16_le();
        fields.advance(6);
        let header = Self {
            generation: fields.get_u64_le(),
            nonce: fields.get_u64_le(),
            sequence: fields.get_u64_le(),
            durable_position: fields.get_u64_le(),
            offset: fields.get_u64_le(),
            id: ChunkId::decode(&get_array(&mut fields)),
            payload_length: fields.get_u32_le(),
            payload_crc: fields.get_u32_le(),
            session: SessionId(fields.get_u64_le()),
        };
        fields.advance(24);
        if header_crc(bytes) != fields.get_u32_le() {
            return Err(ParseError::Corrupt);
        }
        if version != FORMAT_VERSION {
            return Err(ParseError::Version(version));
        }
        Ok((header, state))
    }

    /// Size of the record, including header and padding.
    #[must_use]
    pub fn record_bytes(&self) -> u64 {
        record_bytes(u64::from(self.payload_length))
    }
}

/// Size of a record with this payload length, including header and padding.
#[must_use]
pub const fn record_bytes(payload_length: u64) -> u64 {
    blocks_up(payload_length.saturating_add(RECORD_HEADER_BYTES as u64))
}

/// The offset and length to punch for a deleted record: all but the header's block. The length is 0 for a one-block record.
#[must_use]
pub const fn punchable(offset: u64, payload_length: u32) -> (u64, u64) {
    (offset + BLOCK_BYTES, record_bytes(payload_length as u64) - BLOCK_BYTES)
}

/// Whether corrupt bytes are recognisably a record of this generation. Two of three fields must match: the magic, the
/// generation and the nonce. A single corrupt spot is assumed to spoil only one of them. At the end of a segment, this
/// distinguishes corruption from a record that was never written.
#[must_use]
pub fn looks_like_record_of(bytes: &[u8], generation: u64, nonce: u64) -> bool {
    let field = |range: std::ops::Range<usize>| bytes.get(range).unwrap_or_default();
    let agreeing = [field(0..8) == MAGIC, field(24..32) == generation.to_le_bytes(), field(32..40) == nonce.to_le_bytes()];
    agreeing.into_iter().filter(|agrees| *agrees).count() >= 2
}

/// The checksum of a header. It omits the state word, which a deletion overwrites.
fn header_crc(bytes: &[u8; RECORD_HEADER_BYTES]) -> u32 {
    let (body, _) = bytes.split_at(RECORD_HEADER_BYTES - 4);
    let (magic, rest) = body.split_at(8);
    crc::append(crc::of(magic), rest.get(8..).unwrap_or_default())
}
