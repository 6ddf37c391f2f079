//! The first block of a segment file, which holds two copies of the segment header.
//!
//! ```text
//! at    bytes  field
//!   0      8   magic "CAIRNSEG"
//!   8      2   format version
//!  10      1   zone
//!  11      1   zero
//!  12      4   state: 1 spare, 2 in use, 3 retired
//!  16     16   store id (big-endian)
//!  32      8   the zone's incarnation
//!  40      8   generation; 0 in a spare
//!  48      8   nonce; 0 in a spare
//!  56      8   base: the zone's durable position when the generation began; its first record has the next sequence
//!  64      …   zeros
//! 508      4   CRC32C of bytes 0..508
//! 2048   512   the second copy
//! ```
//!
//! The copies are in separate sectors. A torn write leaves one old and one new copy, and [`SegmentHeader::parse_block`] chooses
//! between them. Every update is designed so that either copy is correct until the update is synced.

use bytes::{Buf, BufMut};
use cairn_types::{Incarnation, StoreId, ZoneIndex};

use super::{BLOCK_BYTES, FORMAT_VERSION, ParseError, get_array, header_fields, seal_with_crc};

const HEADER_BYTES: usize = 512;
const SECOND_COPY: usize = 2048;
const MAGIC: [u8; 8] = *b"CAIRNSEG";

/// The state of a segment file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SegmentState {
    /// Prepared and not yet used.
    Spare,
    /// Holds records of its generation.
    InUse,
    /// Its generation has ended, and its contents are ignored.
    Retired,
}

/// The header of a segment file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentHeader {
    /// The store that it belongs to.
    pub store: StoreId,
    /// The zone that it belongs to.
    pub zone: ZoneIndex,
    /// The zone's incarnation.
    pub incarnation: Incarnation,
    /// The file's state.
    pub state: SegmentState,
    /// Increases with each use of any segment file; 0 in a spare.
    pub generation: u64,
    /// Random for each generation; 0 in a spare.
    pub nonce: u64,
    /// The zone's durable position when the generation began. Records of earlier generations above this position are invalid.
    pub base_position: u64,
}

impl SegmentHeader {
    /// Encodes the file's first block.
    #[must_use]
    pub fn encode_block(&self) -> Vec<u8> {
        let mut header = [0; HEADER_BYTES];
        let state = match self.state {
            SegmentState::Spare => 1,
            SegmentState::InUse => 2,
            SegmentState::Retired => 3,
        };
        let mut fields = header.as_mut_slice();
        fields.put_slice(&MAGIC);
        fields.put_u16_le(FORMAT_VERSION);
        fields.put_slice(&[self.zone.0, 0]);
        fields.put_u32_le(state);
        fields.put_slice(&self.store.0.to_be_bytes());
        fields.put_u64_le(self.incarnation.0);
        fields.put_u64_le(self.generation);
        fields.put_u64_le(self.nonce);
        fields.put_u64_le(self.base_position);
        seal_with_crc(&mut header);
        let mut block = vec![0; BLOCK_BYTES as usize];
        for start in [0, SECOND_COPY] {
            block[start..start + HEADER_BYTES].copy_from_slice(&header);
        }
        block
    }

    /// Parses one copy.
    pub fn parse(bytes: &[u8]) -> Result<Self, ParseError> {
        let mut fields = header_fields(bytes, MAGIC, HEADER_BYTES)?;
        let [zone, _] = get_array(&mut fields);
        let state = match fields.get_u32_le() {
            1 => SegmentState::Spare,
            2 => SegmentState::InUse,
            3 => SegmentState::Retired,
            _ => return Err(ParseError::Corrupt),
        };
        Ok(Self {
            store: StoreId(fields.get_u128()),
            zone: ZoneIndex(zone),
            incarnation: Incarnation(fields.get_u64_le()),
            state,
            generation: fields.get_u64_le(),
            nonce: fields.get_u64_le(),
            base_position: fields.get_u64_le(),
        })
    }

    /// Parses a file's first block. If both copies are valid, the later generation wins, and then the later state.
    pub fn parse_block(bytes: &[u8]) -> Result<Self, ParseError> {
        let first = Self::parse(bytes);
        let second = Self::parse(bytes.get(SECOND_COPY..).unwrap_or_default());
        match (first, second) {
            (Ok(first), Ok(second)) => {
                let later = (second.generation, second.state) > (first.generation, first.state);
                Ok(if later { second } else { first })
            }
            (Err(version @ ParseError::Version(_)), _) | (_, Err(version @ ParseError::Version(_))) => Err(version),
            (Ok(one), Err(_)) | (Err(_), Ok(one)) => Ok(one),
            (Err(first), Err(_)) => Err(first),
        }
    }
}
