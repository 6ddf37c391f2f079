//! The exact contents of one client's keys. No other client writes them, and the client has one request in flight at a time.

use std::collections::BTreeMap;

use cairn_testkit::s3_client::TestResponse;
use md5::{Digest, Md5};

use crate::seed;

/// Bodies up to this size are stored inline in the catalog and use no chunk.
pub const INLINE_BYTES_MAX: usize = 16 << 10;
/// The data bytes of a frame, and the bytes of its checksum (docs/adr/0006-replica-layer.md).
const FRAME: (usize, usize) = (64 << 10, 4);

/// The number and length of a body that derives from the seed.
pub type Piece = (u64, usize);

/// An MD5 in ETag format.
pub fn md5_of(bytes: &[u8]) -> String {
    hexadecimal(&Md5::digest(bytes))
}

fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |text, byte| format!("{text}{byte:02x}"))
}

/// Removes the quotes from an ETag in XML or in a header.
pub fn bare(etag: &str) -> String {
    etag.replace("&quot;", "").replace('"', "")
}

/// An object as it was written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Object {
    /// The pieces of the body in order.
    pub pieces: Vec<Piece>,
    /// Its ETag, without quotes.
    pub etag: String,
}

impl Object {
    /// An object from a single PUT.
    pub fn whole(piece: Piece, body: &[u8]) -> Self {
        Self { pieces: vec![piece], etag: md5_of(body) }
    }

    /// A multipart object. Its ETag is the MD5 of the parts' MD5s, and their count (AWS, "Checking object integrity").
    pub fn of_parts(parts: &[(Piece, String)]) -> Self {
        let digits = |etag: &str| -> Vec<u8> {
            (0..etag.len() / 2).filter_map(|at| u8::from_str_radix(etag.get(at * 2..at * 2 + 2)?, 16).ok()).collect()
        };
        let digests: Vec<u8> = parts.iter().flat_map(|(_, etag)| digits(etag)).collect();
        let etag = format!("{}-{}", md5_of(&digests), parts.len());
        Self { pieces: parts.iter().map(|(piece, _)| *piece).collect(), etag }
    }

    pub fn length(&self) -> usize {
        self.pieces.iter().map(|(_, length)| length).sum()
    }

    /// Whether it was uploaded in parts.
    pub fn is_of_parts(&self) -> bool {
        self.etag.contains('-')
    }

    /// Verifies the ETag, length and bytes of a GET response. `range` is half-open.
    pub fn verify(&self, seed: u64, response: &TestResponse, range: Option<(usize, usize)>) -> Result<(), String> {
        let etag = response.header("etag").map(bare);
        if etag.as_deref() != Some(&self.etag) {
            return Err(format!("its ETag is {etag:?} and not {}", self.etag));
        }
        let (from, to) = range.unwrap_or((0, self.length()));
        if response.body.len() != to - from {
            return Err(format!("{} bytes came, and not {}", response.body.len(), to - from));
        }
        let (mut at, mut left) = (0, response.body.as_slice());
        for (number, length) in &self.pieces {
            let (begin, end) = (from.clamp(at, at + length) - at, to.clamp(at, at + length) - at);
            if begin < end {
                let (now, rest) = left.split_at(end - begin);
                if now != &seed::body(seed, *number, *length)[begin..end] {
                    return Err(format!("other bytes in its piece {number}"));
                }
                left = rest;
            }
            at += length;
        }
        Ok(())
    }
}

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
