//! The file `summary`, which lists sealed segments so that a zone can serve before it has read them (B17).
//!
//! ```text
//! header    bytes  field                        entry  bytes  field
//!   0          8   magic "CAIRNSUM"               0       4   file number
//!   8          2   format version                 4       4   number of index entries
//!  10          1   zone                           8       4   CRC32C of the index entries
//!  11         16   store id (big-endian)         12      56   generation, nonce, base position, last sequence,
//!  27          8   incarnation                                index offset, payload bytes, highest session
//!  35          4   file number of the guard      68      24   live chunks, their payload bytes and record bytes
//! ```
//!
//! The entries follow the header. The last four bytes are the CRC32C of all others.

use bytes::{Buf, BufMut};
use cairn_types::{Incarnation, SessionId, StoreId, ZoneIndex};

use super::{FORMAT_VERSION, IndexHeader, ParseError, header_fields, seal_with_crc};

const MAGIC: [u8; 8] = *b"CAIRNSUM";
/// The header and the checksum.
const FIXED_BYTES: usize = 43;
const ENTRY_BYTES: usize = 92;

/// The sealed segments of a zone at some earlier time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Summary {
    /// The store that it belongs to.
    pub store: StoreId,
    /// The zone that it belongs to.
    pub zone: ZoneIndex,
    /// The zone's incarnation.
    pub incarnation: Incarnation,
    /// The number of an empty segment file, without which the summary is void.
    pub guard: u32,
    /// In the order of their generations.
    pub segments: Vec<Sealed>,
}

/// One segment of a [`Summary`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sealed {
    /// The number of its file.
    pub slot: u32,
    /// The header of its index.
    pub index: IndexHeader,
    /// The chunks that were not deleted yet.
    pub live_count: u64,
    /// Their payload bytes.
    pub live_bytes: u64,
    /// Their bytes on disk.
    pub live_record_bytes: u64,
}

impl Summary {
    /// The length of a summary of this many segments.
    #[must_use]
    pub const fn length(segments: usize) -> usize {
        FIXED_BYTES + segments * ENTRY_BYTES
    }

    /// Encodes the file.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(Self::length(self.segments.len()));
        out.put_slice(&MAGIC);
        out.put_u16_le(FORMAT_VERSION);
        out.put_u8(self.zone.0);
        out.put_u128(self.store.0);
        out.put_u64_le(self.incarnation.0);
        out.put_u32_le(self.guard);
        for Sealed { slot, index, live_count, live_bytes, live_record_bytes } in &self.segments {
            out.put_u32_le(*slot);
            out.put_u32_le(index.count);
            out.put_u32_le(index.entries_crc);
            out.put_u64_le(index.generation);
            out.put_u64_le(index.nonce);
            out.put_u64_le(index.base_position);
            out.put_u64_le(index.last_sequence);
            out.put_u64_le(index.offset);
            out.put_u64_le(index.payload_bytes);
            out.put_u64_le(index.session_max.0);
            out.put_u64_le(*live_count);
            out.put_u64_le(*live_bytes);
            out.put_u64_le(*live_record_bytes);
        }
        // Make room for the checksum.
        out.put_u32_le(0);
        seal_with_crc(&mut out);
        out
    }

    /// Parses the file.
    pub fn parse(bytes: &[u8]) -> Result<Self, ParseError> {
        let count = bytes.len().saturating_sub(FIXED_BYTES) / ENTRY_BYTES;
        let mut fields = header_fields(bytes, MAGIC, Self::length(count))?;
        Ok(Self {
            zone: ZoneIndex(fields.get_u8()),
            store: StoreId(fields.get_u128()),
            incarnation: Incarnation(fields.get_u64_le()),
            guard: fields.get_u32_le(),
            segments: (0..count).map(|_| Sealed::take(&mut fields)).collect(),
        })
    }
}

impl Sealed {
    fn take(fields: &mut &[u8]) -> Self {
        Self {
            slot: fields.get_u32_le(),
            index: IndexHeader {
                count: fields.get_u32_le(),
                entries_crc: fields.get_u32_le(),
                generation: fields.get_u64_le(),
                nonce: fields.get_u64_le(),
                base_position: fields.get_u64_le(),
                last_sequence: fields.get_u64_le(),
                offset: fields.get_u64_le(),
                payload_bytes: fields.get_u64_le(),
                session_max: SessionId(fields.get_u64_le()),
            },
            live_count: fields.get_u64_le(),
            live_bytes: fields.get_u64_le(),
            live_record_bytes: fields.get_u64_le(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_is_frozen() {
        let index = IndexHeader {
            count: 7,
            entries_crc: 8,
            generation: 9,
            nonce: 10,
            base_position: 11,
            last_sequence: 12,
            offset: 13,
            payload_bytes: 14,
            session_max: SessionId(15),
        };
        let segments = vec![Sealed { slot: 6, index, live_count: 16, live_bytes: 17, live_record_bytes: 18 }];
        let summary = Summary { zone: ZoneIndex(2), store: StoreId(3), incarnation: Incarnation(4), guard: 5, segments };
        let parts: [&[u8]; 6] = [
            b"CAIRNSUM",
            b"\x01\0\x02\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x03\x04\0\0\0\0\0\0\0\x05\0\0\0",
            b"\x06\0\0\0\x07\0\0\0\x08\0\0\0",
            b"\x09\0\0\0\0\0\0\0\x0a\0\0\0\0\0\0\0\x0b\0\0\0\0\0\0\0\x0c\0\0\0\0\0\0\0\x0d\0\0\0\0\0\0\0",
            b"\x0e\0\0\0\0\0\0\0\x0f\0\0\0\0\0\0\0\x10\0\0\0\0\0\0\0\x11\0\0\0\0\0\0\0\x12\0\0\0\0\0\0\0",
            b"\x0b\xe5\x20\xfe",
        ];
        assert_eq!(summary.encode(), parts.concat());
        assert_eq!(Summary::parse(&parts.concat()), Ok(summary));
    }
}
