//! The locator of the embedded engine: a record's generation, offset and sequence.
//!
//! The encoding takes about 15 bytes: a version byte, four bytes of the generation's nonce, then the zone's incarnation, the
//! generation, the offset in blocks and the sequence, each as minimal LEB128.
//!
//! The sequence makes a locator unique within an incarnation, even when a file is reused. A new incarnation counts from 1 again,
//! so the locator includes the incarnation (B2, B7). The nonce separates two histories of one incarnation. Two histories arise
//! when a directory is restored from an older copy, and that copy is not behind any recorded position (L7).

use bytes::Bytes;
use cairn_types::{Incarnation, Locator};

use super::BLOCK_BYTES;

const VERSION: u8 = 1;
/// Maximum LEB128 length of a 64-bit number.
const NUMBER_BYTES_MAX: usize = 10;

/// A decoded locator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecordAddress {
    /// The zone's incarnation.
    pub incarnation: Incarnation,
    /// The upper half of the generation's nonce. The lower half never leaves the disk.
    pub tag: u32,
    /// Generation of the segment.
    pub generation: u64,
    /// Byte offset of the record in its file.
    pub offset: u64,
    /// The record's sequence.
    pub sequence: u64,
}

impl RecordAddress {
    /// Encodes the address as an opaque locator.
    #[must_use]
    pub fn encode(&self) -> Locator {
        let mut out = Vec::with_capacity(5 + 4 * NUMBER_BYTES_MAX);
        out.push(VERSION);
        out.extend_from_slice(&self.tag.to_le_bytes());
        for number in [self.incarnation.0, self.generation, self.offset / BLOCK_BYTES, self.sequence] {
            put_number(&mut out, number);
        }
        // Uses at most 45 of the 64 bytes allowed.
        Locator::new(Bytes::from(out)).unwrap_or_else(|| unreachable!("a locator of at most 45 bytes"))
    }

    /// Returns `None` for bytes that [`RecordAddress::encode`] cannot produce.
    #[must_use]
    pub fn decode(locator: &Locator) -> Option<Self> {
        let (version, mut rest) = locator.as_bytes().split_first()?;
        if *version != VERSION {
            return None;
        }
        let (tag, after) = rest.split_first_chunk()?;
        let tag = u32::from_le_bytes(*tag);
        rest = after;
        let incarnation = Incarnation(take_number(&mut rest)?);
        let generation = take_number(&mut rest)?;
        let offset = take_number(&mut rest)?.checked_mul(BLOCK_BYTES)?;
        let sequence = take_number(&mut rest)?;
        rest.is_empty().then_some(Self { incarnation, tag, generation, offset, sequence })
    }
}

/// Appends a number as LEB128.
pub(crate) fn put_number(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push((number as u8) | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Consumes a minimal LEB128 number from the front of `bytes`.
pub(crate) fn take_number(bytes: &mut &[u8]) -> Option<u64> {
    let mut number: u64 = 0;
    for at in 0..NUMBER_BYTES_MAX {
        let (byte, rest) = bytes.split_first()?;
        *bytes = rest;
        let bits = u64::from(byte & 0x7f);
        let shift = at * 7;
        let shifted = bits << shift;
        // The number does not fit in 64 bits.
        if shifted >> shift != bits {
            return None;
        }
        number |= shifted;
        if byte & 0x80 == 0 {
            // A trailing zero byte is a non-minimal encoding.
            return if *byte == 0 && at > 0 { None } else { Some(number) };
        }
    }
    None
}
