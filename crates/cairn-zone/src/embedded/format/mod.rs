//! On-disk format, version 1. `docs/design/segments.md` has the layout tables.
//!
//! Everything here is a pure function of bytes. The parsers accept input of any length, never panic, and are fuzzed. Numbers are
//! little-endian. Chunk IDs are big-endian, which preserves their order.

use bytes::Buf;
use cairn_types::crc;

pub mod index;
pub mod locator;
pub mod record;
pub mod segment;
pub mod summary;

pub use index::{Entry, IndexHeader};
pub use locator::RecordAddress;
pub use record::{RecordHeader, RecordState};
pub use segment::{SegmentHeader, SegmentState};

/// The only format version that this build writes and reads.
pub const FORMAT_VERSION: u16 = 1;

/// Alignment of records and the index, in bytes. It matches the page size and the usual file system block. No two records share a
/// block, so an append never rewrites acknowledged data and hole punching frees whole blocks.
pub const BLOCK_BYTES: u64 = 4096;

/// Why bytes could not be parsed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ParseError {
    /// The input is shorter than the structure.
    #[error("too short")]
    Short,
    /// The magic does not match.
    #[error("missing its magic number")]
    Other,
    /// The checksum does not match.
    #[error("corrupt")]
    Corrupt,
    /// Valid, but written by a newer version of Cairn.
    #[error("format version {0}, but this build reads version {FORMAT_VERSION}")]
    Version(u16),
}

/// Rounds up to whole blocks; saturates.
#[must_use]
pub const fn blocks_up(bytes: u64) -> u64 {
    bytes.saturating_add(BLOCK_BYTES - 1) / BLOCK_BYTES * BLOCK_BYTES
}

/// Consumes an array. The caller has checked the length of the input.
fn get_array<const N: usize>(bytes: &mut &[u8]) -> [u8; N] {
    let mut array = [0; N];
    bytes.copy_to_slice(&mut array);
    array
}

/// Verifies the magic, the checksum and the version of a header of `length` bytes, and returns the fields after the version.
fn header_fields(bytes: &[u8], magic: [u8; 8], length: usize) -> Result<&[u8], ParseError> {
    let header = bytes.get(..length).ok_or(ParseError::Short)?;
    let mut fields = header.strip_prefix(&magic).ok_or(ParseError::Other)?;
    if !ends_with_crc(header) {
        return Err(ParseError::Corrupt);
    }
    match fields.get_u16_le() {
        FORMAT_VERSION => Ok(fields),
        version => Err(ParseError::Version(version)),
    }
}

/// Whether the last four bytes are the CRC32C of the preceding bytes.
fn ends_with_crc(bytes: &[u8]) -> bool {
    bytes.split_last_chunk::<4>().is_some_and(|(body, stored)| crc::of(body) == u32::from_le_bytes(*stored))
}

/// Stores the CRC32C of the preceding bytes in the last four bytes.
fn seal_with_crc(bytes: &mut [u8]) {
    if let Some((body, stored)) = bytes.split_last_chunk_mut::<4>() {
        *stored = crc::of(body).to_le_bytes();
    }
}

#[cfg(test)]
mod tests;
