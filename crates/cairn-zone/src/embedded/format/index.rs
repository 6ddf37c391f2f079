//! The index at the end of a sealed segment. Opening and listing read it instead of the records.
//!
//! ```text
//! at the end of the records   header: 512 bytes, then zeros up to the next block
//! one block later             entries, 48 bytes each, in record order
//! directly after              one state byte per entry, overwritten in place by a deletion
//! at the next sector          a second copy of the header; the file's last sector
//!
//! header    bytes  field                             entry  bytes  field
//!   0          8   magic "CAIRNIDX"                    0       4   record offset, in blocks
//!   8          2   format version                      4       4   payload length
//!  10          2   zero                                8       8   sequence
//!  12          4   number of entries                  16       8   writer session
//!  16          8   generation                         24      20   chunk id
//!  24          8   nonce                              44       4   CRC32C of the payload
//!  32          8   base position
//!  40          8   the last record's sequence, or the base position
//!  48          8   offset of the first header copy
//!  56          8   total payload bytes
//!  64          8   highest session of any entry
//!  72          4   CRC32C of the entries
//! 508          4   CRC32C of bytes 0..508
//! ```
//!
//! Entries and states are durable before either header is written, so a valid header implies a complete index.

use bytes::{Buf, BufMut};
use cairn_disk::SECTOR_BYTES;
use cairn_types::{ChunkId, SessionId};

use super::record::{RECORD_HEADER_BYTES, record_bytes};
use super::{BLOCK_BYTES, FORMAT_VERSION, ParseError, RecordState, get_array, header_fields, seal_with_crc};

/// Size of the index header.
pub const INDEX_HEADER_BYTES: usize = 512;
/// Size of an index entry.
pub const ENTRY_BYTES: usize = 48;
const MAGIC: [u8; 8] = *b"CAIRNIDX";
/// The two state bytes differ in every bit. Decoding tolerates two flipped bits.
const LIVE: u8 = 0x6c;
const DEAD: u8 = !LIVE;

/// The header of a segment's index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IndexHeader {
    /// The segment's generation.
    pub generation: u64,
    /// The segment's nonce.
    pub nonce: u64,
    /// The segment's base position.
    pub base_position: u64,
    /// Sequence of the last record, or the base position if there is none.
    pub last_sequence: u64,
    /// Number of entries.
    pub count: u32,
    /// Offset of the first header copy, directly after the records.
    pub offset: u64,
    /// Total payload bytes, including deleted records.
    pub payload_bytes: u64,
    /// The highest session of any record, or 0 if there is none.
    pub session_max: SessionId,
    /// CRC32C of the entries.
    pub entries_crc: u32,
}

/// The index entry of one record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Entry {
    /// Byte offset of the record in its file.
    pub offset: u64,
    /// Payload length in bytes.
    pub payload_length: u32,
    /// The record's sequence.
    pub sequence: u64,
    /// The writer's session.
    pub session: SessionId,
    /// The chunk.
    pub id: ChunkId,
    /// CRC32C of the payload.
    pub payload_crc: u32,
    /// Whether the chunk is live or deleted.
    pub state: RecordState,
}

impl IndexHeader {
    /// Encodes one copy of the header.
    #[must_use]
    pub fn encode(&self) -> [u8; INDEX_HEADER_BYTES] {
        let mut out = [0; INDEX_HEADER_BYTES];
        let mut fields = out.as_mut_slice();
        fields.put_slice(&MAGIC);
        fields.put_u16_le(FORMAT_VERSION);
        fields.put_u16_le(0);
        fields.put_u32_le(self.count);
        fields.put_u64_le(self.generation);
        fields.put_u64_le(self.nonce);
        fields.put_u64_le(self.base_position);
        fields.put_u64_le(self.last_sequence);
        fields.put_u64_le(self.offset);
        fields.put_u64_le(self.payload_bytes);
        fields.put_u64_le(self.session_max.0);
        fields.put_u32_le(self.entries_crc);
        seal_with_crc(&mut out);
        out
    }

    /// Parses a header. The caller checks that it belongs to the file it came from.
    pub fn parse(bytes: &[u8]) -> Result<Self, ParseError> {
        let mut fields = header_fields(bytes, MAGIC, INDEX_HEADER_BYTES)?;
        fields.advance(2);
        Ok(Self {
            count: fields.get_u32_le(),
            generation: fields.get_u64_le(),
            nonce: fields.get_u64_le(),
            base_position: fields.get_u64_le(),
            last_sequence: fields.get_u64_le(),
            offset: fields.get_u64_le(),
            payload_bytes: fields.get_u64_le(),
            session_max: SessionId(fields.get_u64_le()),
            entries_crc: fields.get_u32_le(),
        })
    }

    /// File offset of the entries.
    #[must_use]
    pub fn entries_offset(&self) -> u64 {
        self.offset.saturating_add(BLOCK_BYTES)
    }

    /// Total size of the entries.
    #[must_use]
    pub fn entries_bytes(&self) -> u64 {
        u64::from(self.count) * ENTRY_BYTES as u64
    }

    /// File offset of the state bytes.
    #[must_use]
    pub fn states_offset(&self) -> u64 {
        self.entries_offset().saturating_add(self.entries_bytes())
    }

    /// File offset of the second header copy.
    #[must_use]
    pub fn second_offset(&self) -> u64 {
        let states_end = self.states_offset().saturating_add(u64::from(self.count));
        // Rounds up to a sector without overflow, because the fields may be corrupt.
        states_end.saturating_add(SECTOR_BYTES - 1) / SECTOR_BYTES * SECTOR_BYTES
    }

    /// Length of the file.
    #[must_use]
    pub fn file_end(&self) -> u64 {
        self.second_offset().saturating_add(INDEX_HEADER_BYTES as u64)
    }
}

impl Entry {
    /// Encodes the entry without its state.
    #[must_use]
    pub fn encode(&self) -> [u8; ENTRY_BYTES] {
        let mut out = [0; ENTRY_BYTES];
        let blocks = u32::try_from(self.offset / BLOCK_BYTES).unwrap_or(u32::MAX);
        let mut fields = out.as_mut_slice();
        fields.put_u32_le(blocks);
        fields.put_u32_le(self.payload_length);
        fields.put_u64_le(self.sequence);
        fields.put_u64_le(self.session.0);
        fields.put_slice(&self.id.encode());
        fields.put_u32_le(self.payload_crc);
        out
    }

    /// Decodes an entry. The state is stored separately.
    #[must_use]
    pub fn decode(bytes: &[u8; ENTRY_BYTES], state: RecordState) -> Self {
        let mut fields = bytes.as_slice();
        Self {
            offset: u64::from(fields.get_u32_le()) * BLOCK_BYTES,
            payload_length: fields.get_u32_le(),
            sequence: fields.get_u64_le(),
            session: SessionId(fields.get_u64_le()),
            id: ChunkId::decode(&get_array(&mut fields)),
            payload_crc: fields.get_u32_le(),
            state,
        }
    }

    /// Offset of the next record.
    #[must_use]
    pub fn record_end(&self) -> u64 {
        self.offset.saturating_add(record_bytes(u64::from(self.payload_length)))
    }

    /// Offset of the end of the payload.
    #[must_use]
    pub fn payload_end(&self) -> u64 {
        self.offset.saturating_add(RECORD_HEADER_BYTES as u64).saturating_add(u64::from(self.payload_length))
    }

    /// Decodes consecutive entries and ignores trailing bytes.
    pub fn decode_all(entries: &[u8], states: &[u8]) -> Vec<Self> {
        let (entries, _) = entries.as_chunks::<ENTRY_BYTES>();
        entries.iter().zip(states).map(|(entry, state)| Self::decode(entry, state_from_byte(*state))).collect()
    }
}

/// Encodes a state as an index state byte.
#[must_use]
pub fn state_byte(state: RecordState) -> u8 {
    match state {
        RecordState::Live => LIVE,
        RecordState::Dead => DEAD,
        RecordState::Unknown => 0,
    }
}

/// Decodes a state byte, tolerating two flipped bits.
#[must_use]
pub fn state_from_byte(byte: u8) -> RecordState {
    match ((byte ^ LIVE).count_ones(), (byte ^ DEAD).count_ones()) {
        (0..=2, _) => RecordState::Live,
        (_, 0..=2) => RecordState::Dead,
        _ => RecordState::Unknown,
    }
}
