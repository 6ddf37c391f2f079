//! The stored format of a chunk: frames that can be read and verified independently.
//!
//! A chunk is split into frames of [`FRAME_DATA_LENGTH`] bytes, of which the last may be shorter. Each frame is followed by its
//! tag. There is no header: the chunk's shape ([`ChunkShape`]: kind and data length) is in the blob's record, so a range needs
//! only one read from the zone. The tags cover the whole shape, so a wrong shape fails verification.
//!
//! ```text
//! stored  = frame*            frame = data (64 KiB, the last one 1 byte to 64 KiB) tag
//! tag     = CRC32C(data ‖ binding), little-endian, 4 bytes                  (kind 1)
//! binding = version 1, kind 1, chunk id 20, frame index 4 BE, data length 4 BE, last 1     (31 bytes)
//! ```
//!
//! Barring a CRC32C collision, the binding detects:
//!
//! | fault | detected by |
//! |---|---|
//! | a frame of another chunk (a reissued id, a misdirected write) | the chunk id |
//! | swapped frames, or a read at the wrong offset | the index; a difference within 32 bits never collides |
//! | a chunk truncated at a frame boundary, or with frames appended | the last-frame flag, together with the shape |
//! | a truncated frame | its length |
//! | a range of zeros | the binding is never all zeros, so the tag of zeros is not zero |
//!
//! CRC32C detects accidents. It does not encrypt, and does not stop an attacker who can write to a zone. Objects are
//! encrypted above this layer, so that scrub and repair need no key (ADR 29).
//!
//! The binding follows the data, so the checksum can be computed as data arrives, before it is known whether the frame is the
//! last.

use std::ops::Range;

use bytes::{Bytes, BytesMut};

use crate::ChunkId;

/// Data bytes of every frame but a chunk's last.
pub const FRAME_DATA_LENGTH: usize = 64 * 1024;

/// The maximum stored length of a chunk, including tags.
pub const CHUNK_STORED_LENGTH_MAX: usize = 8 * 1024 * 1024;

/// The encoder copies shorter pieces together. A body that arrives in tiny pieces would otherwise pin their buffers and spend
/// more memory on slices than on data.
pub const PIECE_LENGTH_MIN: usize = 4 * 1024;

/// The version in every tag. A change to this format takes the next number and keeps this one readable.
const BINDING_VERSION: u8 = 1;

/// Bytes of a binding.
const BINDING_LENGTH: usize = 1 + 1 + ChunkId::ENCODED_LENGTH + 4 + 4 + 1;

/// Length of a CRC32C tag in bytes.
const CRC_TAG_LENGTH: usize = 4;

/// How frames are protected. Blob records store the kind's number, so numbers are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum FrameKind {
    /// Plain data, each frame followed by its CRC32C. Number 1. (2 is reserved for AEAD with a 16-byte tag.)
    Crc32c,
}

impl FrameKind {
    /// The number that records carry.
    #[must_use]
    pub fn number(self) -> u8 {
        match self {
            Self::Crc32c => 1,
        }
    }

    /// The inverse of [`FrameKind::number`].
    pub fn from_number(number: u8) -> Result<Self, FrameError> {
        match number {
            1 => Ok(Self::Crc32c),
            other => Err(FrameError::UnknownKind(other)),
        }
    }

    /// Bytes that follow each frame's data.
    #[must_use]
    pub fn tag_length(self) -> usize {
        match self {
            Self::Crc32c => CRC_TAG_LENGTH,
        }
    }

    /// The maximum data length that fits in `stored_length` stored bytes.
    #[must_use]
    pub fn data_length_within(self, stored_length: usize) -> usize {
        let frame = FRAME_DATA_LENGTH + self.tag_length();
        let whole = stored_length / frame;
        let rest = stored_length % frame;
        whole * FRAME_DATA_LENGTH + rest.saturating_sub(self.tag_length())
    }
}

/// Why a chunk failed verification, or a request for it is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The record names a frame kind that this version does not know.
    #[error("unknown frame kind {0}")]
    UnknownKind(u8),
    /// A chunk holds at least 1 byte, and at most what fits in [`CHUNK_STORED_LENGTH_MAX`].
    #[error("invalid chunk length of {0} bytes")]
    DataLength(u64),
    /// The range is empty or extends beyond the chunk.
    #[error("invalid range {start}..{end} for a chunk of {data_length} bytes")]
    Range {
        /// The start of the range in data bytes.
        start: u64,
        /// The end of the range in data bytes.
        end: u64,
        /// The chunk's length in data bytes.
        data_length: u64,
    },
    /// The zone returned a different number of bytes than requested.
    #[error("expected {expected} stored bytes, got {got}")]
    StoredLength {
        /// Stored bytes of the span.
        expected: u64,
        /// Stored bytes received.
        got: u64,
    },
    /// A frame's tag does not match its data, position or chunk.
    #[error("frame {index} is corrupt")]
    Corrupt {
        /// The frame's index within its chunk.
        index: u32,
    },
}

/// Everything needed to locate and verify a chunk's frames. It is stored in the blob's record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ChunkShape {
    kind: FrameKind,
    data_length: u32,
}

/// The whole frames that cover a range of a chunk's data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Span {
    /// The frames.
    pub frames: Range<u32>,
    /// Their range in the chunk's stored bytes.
    pub stored: Range<u64>,
    /// The requested range of the chunk's data.
    pub data: Range<u64>,
}

impl Span {
    /// Stored bytes to read.
    #[must_use]
    pub fn stored_length(&self) -> usize {
        (self.stored.end - self.stored.start) as usize
    }
}

impl ChunkShape {
    /// A chunk of `data_length` bytes. Fails if that is zero or too long.
    pub fn new(kind: FrameKind, data_length: u64) -> Result<Self, FrameError> {
        let most = kind.data_length_within(CHUNK_STORED_LENGTH_MAX) as u64;
        match u32::try_from(data_length) {
            Ok(length) if length > 0 && data_length <= most => Ok(Self { kind, data_length: length }),
            _ => Err(FrameError::DataLength(data_length)),
        }
    }

    /// How the frames are protected.
    #[must_use]
    pub fn kind(self) -> FrameKind {
        self.kind
    }

    /// Bytes of data.
    #[must_use]
    pub fn data_length(self) -> u64 {
        u64::from(self.data_length)
    }

    /// The number of frames, at least 1.
    #[must_use]
    pub fn frame_count(self) -> u32 {
        self.data_length.div_ceil(FRAME_DATA_LENGTH as u32)
    }

    /// Bytes of data and tags.
    #[must_use]
    pub fn stored_length(self) -> u64 {
        self.data_length() + u64::from(self.frame_count()) * self.kind.tag_length() as u64
    }

    /// Data bytes of one frame; 0 past the last.
    #[must_use]
    pub fn frame_data_length(self, index: u32) -> usize {
        let start = u64::from(index) * FRAME_DATA_LENGTH as u64;
        (self.data_length().saturating_sub(start) as usize).min(FRAME_DATA_LENGTH)
    }

    /// The whole chunk.
    #[must_use]
    pub fn whole(self) -> Span {
        Span { frames: 0..self.frame_count(), stored: 0..self.stored_length(), data: 0..self.data_length() }
    }

    /// The frames that hold this range of the data, and where they are stored.
    pub fn span(self, data: Range<u64>) -> Result<Span, FrameError> {
        if data.start >= data.end || data.end > self.data_length() {
            return Err(FrameError::Range { start: data.start, end: data.end, data_length: self.data_length() });
        }
        let frame = FRAME_DATA_LENGTH as u64;
        let stored_frame = frame + self.kind.tag_length() as u64;
        let frames = (data.start / frame)..data.end.div_ceil(frame);
        let stored = frames.start * stored_frame..(frames.end * stored_frame).min(self.stored_length());
        Ok(Span { frames: frames.start as u32..frames.end as u32, stored, data })
    }

    /// Verifies every frame of a span (B1) and returns the requested data as slices of `stored`. Returns no data if any frame is
    /// corrupt.
    pub fn verify(self, id: ChunkId, span: &Span, stored: &Bytes) -> Result<Vec<Bytes>, FrameError> {
        self.verify_pieces(id, span, std::slice::from_ref(stored))
    }

    /// Like [`ChunkShape::verify`], for stored bytes split into arbitrary pieces.
    pub fn verify_pieces(self, id: ChunkId, span: &Span, stored: &[Bytes]) -> Result<Vec<Bytes>, FrameError> {
        let got: usize = stored.iter().map(Bytes::len).sum();
        if got != span.stored_length() {
            return Err(FrameError::StoredLength { expected: span.stored_length() as u64, got: got as u64 });
        }
        let mut slices = Vec::with_capacity(span.frames.len() + stored.len());
        let mut runs = Runs { pieces: stored, rest: Bytes::new() };
        for index in span.frames.clone() {
            let length = self.frame_data_length(index);
            let frame_start = u64::from(index) * FRAME_DATA_LENGTH as u64;
            let wanted = span.data.start.saturating_sub(frame_start)..span.data.end.saturating_sub(frame_start);
            let mut at = 0;
            let mut checksum = 0;
            while at < length {
                let run = runs.next(length - at).ok_or(FrameError::Corrupt { index })?;
                checksum = crate::crc::append(checksum, &run);
                let within = |end: u64| usize::try_from(end).unwrap_or(usize::MAX).clamp(at, at + run.len()) - at;
                let from = within(wanted.start);
                let to = within(wanted.end);
                if from < to {
                    slices.push(run.slice(from..to));
                }
                at += run.len();
            }
            let mut tag = [0; CRC_TAG_LENGTH];
            for byte in &mut tag {
                *byte = runs.next(1).and_then(|run| run.first().copied()).ok_or(FrameError::Corrupt { index })?;
            }
            let last = index + 1 == self.frame_count();
            if length == 0 || tag != crc_tag(checksum, self.kind, id, index, length as u32, last) {
                return Err(FrameError::Corrupt { index });
            }
        }
        Ok(slices)
    }
}

/// A cursor over stored bytes in several pieces.
struct Runs<'a> {
    pieces: &'a [Bytes],
    /// The remainder of the current piece.
    rest: Bytes,
}

impl Runs<'_> {
    /// Returns 1 to `length_max` bytes of the current piece, or `None` at the end.
    fn next(&mut self, length_max: usize) -> Option<Bytes> {
        while self.rest.is_empty() {
            let (next, rest) = self.pieces.split_first()?;
            self.rest = next.clone();
            self.pieces = rest;
        }
        Some(self.rest.split_to(length_max.min(self.rest.len())))
    }
}

/// A chunk as zones store it.
#[derive(Debug, Clone)]
pub struct EncodedChunk {
    /// The chunk's id, which its tags are bound to.
    pub id: ChunkId,
    /// The shape to store in the blob's record.
    pub shape: ChunkShape,
    /// Data and tags in order; cloning them copies no data.
    pub pieces: Vec<Bytes>,
}

/// Splits a chunk's data into frames as it arrives. Data is checksummed once, and only pieces shorter than [`PIECE_LENGTH_MIN`]
/// are copied.
#[derive(Debug)]
pub struct ChunkEncoder {
    id: ChunkId,
    kind: FrameKind,
    data_length: usize,
    data_length_max: usize,
    frame_index: u32,
    /// Data bytes in the current frame. A full frame is closed only once it is known whether more data follows.
    frame_fill: usize,
    frame_checksum: u32,
    pieces: Vec<Bytes>,
    small_pieces: BytesMut,
    tags: BytesMut,
}

impl ChunkEncoder {
    /// Starts a chunk of at most `data_length_max` bytes, clamped between 1 and what [`CHUNK_STORED_LENGTH_MAX`] allows.
    #[must_use]
    pub fn new(id: ChunkId, kind: FrameKind, data_length_max: usize) -> Self {
        let data_length_max = data_length_max.clamp(1, kind.data_length_within(CHUNK_STORED_LENGTH_MAX));
        Self {
            id,
            kind,
            data_length: 0,
            data_length_max,
            frame_index: 0,
            frame_fill: 0,
            frame_checksum: 0,
            pieces: Vec::new(),
            small_pieces: BytesMut::new(),
            tags: BytesMut::new(),
        }
    }

    /// Data bytes taken so far.
    #[must_use]
    pub fn data_length(&self) -> usize {
        self.data_length
    }

    /// Data bytes that still fit.
    #[must_use]
    pub fn room(&self) -> usize {
        self.data_length_max - self.data_length
    }

    /// Consumes as much of `data` as fits. The rest belongs to the next chunk.
    pub fn push(&mut self, data: &mut Bytes) {
        let mut taken = data.split_to(self.room().min(data.len()));
        while !taken.is_empty() {
            if self.frame_fill == FRAME_DATA_LENGTH {
                self.close_frame(false);
            }
            let part = taken.split_to((FRAME_DATA_LENGTH - self.frame_fill).min(taken.len()));
            self.frame_checksum = crate::crc::append(self.frame_checksum, &part);
            self.frame_fill += part.len();
            self.data_length += part.len();
            if part.len() < PIECE_LENGTH_MIN {
                self.small_pieces.extend_from_slice(&part);
            } else {
                self.flush_small_pieces();
                self.pieces.push(part);
            }
        }
    }

    /// Returns the chunk, or `None` if it is empty.
    #[must_use]
    pub fn finish(mut self) -> Option<EncodedChunk> {
        let shape = ChunkShape::new(self.kind, self.data_length as u64).ok()?;
        self.close_frame(true);
        Some(EncodedChunk { id: self.id, shape, pieces: self.pieces })
    }

    fn flush_small_pieces(&mut self) {
        if !self.small_pieces.is_empty() {
            self.pieces.push(self.small_pieces.split().freeze());
        }
    }

    fn close_frame(&mut self, last: bool) {
        self.flush_small_pieces();
        let tag = crc_tag(self.frame_checksum, self.kind, self.id, self.frame_index, self.frame_fill as u32, last);
        if self.tags.capacity() < tag.len() {
            let frames_left = self.room().div_ceil(FRAME_DATA_LENGTH) + 1;
            self.tags.reserve(frames_left * tag.len());
        }
        self.tags.extend_from_slice(&tag);
        self.pieces.push(self.tags.split().freeze());
        self.frame_index += 1;
        self.frame_fill = 0;
        self.frame_checksum = 0;
    }
}

/// The tag of a frame whose data has this checksum.
fn crc_tag(data_checksum: u32, kind: FrameKind, id: ChunkId, index: u32, length: u32, last: bool) -> [u8; CRC_TAG_LENGTH] {
    let mut binding = [0; BINDING_LENGTH];
    binding[0] = BINDING_VERSION;
    binding[1] = kind.number();
    binding[2..22].copy_from_slice(&id.encode());
    binding[22..26].copy_from_slice(&index.to_be_bytes());
    binding[26..30].copy_from_slice(&length.to_be_bytes());
    binding[30] = u8::from(last);
    crate::crc::append(data_checksum, &binding).to_le_bytes()
}

/// Fuzz target: interprets the input as a shape, a range and stored bytes. Panics only if a guarantee is violated.
#[doc(hidden)]
pub fn fuzz_verify(input: &[u8]) {
    let Some((head, stored)) = input.split_at_checked(33) else { return };
    let number = |range: Range<usize>| head.get(range).and_then(|part| part.try_into().ok()).map_or(0, u32::from_be_bytes);
    let Ok(kind) = FrameKind::from_number(head.first().copied().unwrap_or_default()) else { return };
    let Ok(shape) = ChunkShape::new(kind, u64::from(number(1..5))) else { return };
    let Ok(span) = shape.span(u64::from(number(5..9))..u64::from(number(9..13))) else { return };
    let Some(id) = head.get(13..33).and_then(|id| id.try_into().ok()).map(ChunkId::decode) else { return };
    if let Ok(slices) = shape.verify(id, &span, &Bytes::copy_from_slice(stored)) {
        let length: usize = slices.iter().map(Bytes::len).sum();
        assert_eq!(length as u64, span.data.end - span.data.start, "verified data differs from the requested length");
    }
}

#[cfg(test)]
mod tests;
