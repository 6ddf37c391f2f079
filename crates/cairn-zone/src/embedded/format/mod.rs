//! On-disk format, version 1. `docs/design/segments.md` has the layout tables.
//!
//! Everything here is a pure function of bytes. The parsers accept input of any length, never panic, and are fuzzed. Numbers are
//! little-endian. Chunk IDs are big-endian, which preserves their order.

use cairn_types::crc;

pub mod index;
pub mod locator;
pub mod record;
pub mod segment;

pub use index::{Entry, IndexHeader};
pub use locator::Place;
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

/// Writes consecutive fields into a fixed-size buffer.
pub(crate) struct Put<'a> {
    buffer: &'a mut [u8],
    at: usize,
}

impl<'a> Put<'a> {
    pub(crate) fn new(buffer: &'a mut [u8]) -> Self {
        Self { buffer, at: 0 }
    }

    pub(crate) fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.buffer[self.at..self.at + bytes.len()].copy_from_slice(bytes);
        self.at += bytes.len();
        self
    }

    pub(crate) fn u16(&mut self, value: u16) -> &mut Self {
        self.bytes(&value.to_le_bytes())
    }

    pub(crate) fn u32(&mut self, value: u32) -> &mut Self {
        self.bytes(&value.to_le_bytes())
    }

    pub(crate) fn u64(&mut self, value: u64) -> &mut Self {
        self.bytes(&value.to_le_bytes())
    }
}

/// Reads consecutive fields. Reads past the end return zeros, so callers check the length first.
pub(crate) struct Get<'a> {
    rest: &'a [u8],
}

impl<'a> Get<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    pub(crate) fn bytes<const N: usize>(&mut self) -> [u8; N] {
        if let Some((first, rest)) = self.rest.split_first_chunk::<N>() {
            self.rest = rest;
            *first
        } else {
            self.rest = &[];
            [0; N]
        }
    }

    pub(crate) fn u16(&mut self) -> u16 {
        u16::from_le_bytes(self.bytes())
    }

    pub(crate) fn u32(&mut self) -> u32 {
        u32::from_le_bytes(self.bytes())
    }

    pub(crate) fn u64(&mut self) -> u64 {
        u64::from_le_bytes(self.bytes())
    }
}

/// Whether the last four bytes are the CRC32C of the preceding bytes.
pub(crate) fn ends_with_crc(bytes: &[u8]) -> bool {
    bytes.split_last_chunk::<4>().is_some_and(|(body, stored)| crc::of(body) == u32::from_le_bytes(*stored))
}

/// Stores the CRC32C of the preceding bytes in the last four bytes.
pub(crate) fn seal_with_crc(bytes: &mut [u8]) {
    if let Some((body, stored)) = bytes.split_last_chunk_mut::<4>() {
        *stored = crc::of(body).to_le_bytes();
    }
}

#[cfg(test)]
mod tests;
