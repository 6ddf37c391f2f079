//! What opening a zone's segments can report.

use std::io;
use std::ops::RangeInclusive;

use cairn_types::ChunkId;

/// A corrupt region of a segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Corruption {
    /// The file's name.
    pub segment: String,
    /// Byte offset in the file.
    pub offset: u64,
    /// A description of the corruption.
    pub what: String,
    /// Sequences of the unreadable records. A locator contains its record's sequence ([`super::format::RecordAddress`]).
    pub missing: Option<RangeInclusive<u64>>,
    /// The chunk, if its header is readable.
    pub chunk: Option<ChunkId>,
}

/// Why a zone's segments could not be opened. No valid data was changed.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The disk failed.
    #[error("opening the zone's segments failed: {0}")]
    Io(#[from] io::Error),
    /// The files belong to another store, zone or incarnation, they have a newer format, or the settings are invalid.
    #[error("the zone's segments were refused: {0}")]
    Refused(String),
}
