//! The exact contents of one client's keys. No other client writes them, and the client has one request in flight at a time.

use std::collections::BTreeMap;

use crate::s3::{Object, Piece};

/// Bodies up to this size are stored inline in the catalog and use no chunk.
pub const INLINE_BYTES_MAX: usize = 16 << 10;
/// The data bytes of a frame, and the bytes of its checksum (docs/adr/0006-replica-layer.md).
const FRAME: (usize, usize) = (64 << 10, 4);

/// One version of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Version {
    /// The version id; `None` in the unversioned bucket.
    pub id: Option<String>,
    /// `None` for a delete marker.
    pub object: Option<Object>,
}

/// One client's keys in a bucket, each with its versions, newest first. A key without versions is omitted.
pub type Keys = BTreeMap<String, Vec<Version>>;

/// The object that a GET of the key returns.
pub fn current<'a>(keys: &'a Keys, key: &str) -> Option<&'a Object> {
    keys.get(key)?.first()?.object.as_ref()
}

/// The stored bytes that these pieces take in one zone. Each piece counts once, because a copy shares its source's chunks.
pub fn stored_bytes(pieces: impl IntoIterator<Item = Piece>) -> u64 {
    let distinct: BTreeMap<u64, usize> = pieces.into_iter().collect();
    let stored = |length: usize| length + length.div_ceil(FRAME.0) * FRAME.1;
    // Chunks are split at frame boundaries, so a multi-chunk piece has no extra frames.
    distinct.values().filter(|length| **length > INLINE_BYTES_MAX).map(|length| stored(*length) as u64).sum()
}

/// The pieces of all versions of these keys.
pub fn pieces(keys: &Keys) -> impl Iterator<Item = Piece> + '_ {
    keys.values().flatten().filter_map(|version| version.object.as_ref()).flat_map(|object| object.pieces.iter().copied())
}
