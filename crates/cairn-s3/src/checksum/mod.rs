//! Computes MD5 and the S3 checksums in one pass, and only those that a request needs.

pub mod headers;
pub mod multipart;

use std::task::{Context, Poll, ready};

use bytes::Bytes;
use cairn_digest::{BodyDigests, DigestThreads};
use cairn_types::{Checksum, ChecksumAlgorithm};
use crc_fast::CrcAlgorithm;
use md5::{Digest as _, Md5};
use xxhash_rust::xxh3::Xxh3;
use xxhash_rust::xxh64::Xxh64;

use crate::digest::{Sha1, Sha256, Sha512};
use crate::text::base64;

/// The state of one checksum computation.
#[allow(clippy::large_enum_variant, reason = "created once per body and rarely moved")]
pub enum Hasher {
    /// CRC32, CRC32C or CRC64NVME.
    Crc(ChecksumAlgorithm, crc_fast::Digest),
    /// SHA-1.
    Sha1(Sha1),
    /// SHA-256.
    Sha256(Sha256),
    /// SHA-512.
    Sha512(Sha512),
    /// MD5.
    Md5(Md5),
    /// XXH64.
    Xxhash64(Xxh64),
    /// XXH3, 64 or 128 bits.
    Xxhash3(ChecksumAlgorithm, Box<Xxh3>),
}

impl Hasher {
    /// Creates a hasher.
    #[must_use]
    pub fn new(algorithm: ChecksumAlgorithm) -> Self {
        match algorithm {
            ChecksumAlgorithm::Sha1 => Self::Sha1(Sha1::new()),
            ChecksumAlgorithm::Sha256 => Self::Sha256(Sha256::new()),
            ChecksumAlgorithm::Sha512 => Self::Sha512(Sha512::new()),
            ChecksumAlgorithm::Md5 => Self::Md5(Md5::new()),
            ChecksumAlgorithm::Xxhash64 => Self::Xxhash64(Xxh64::new(0)),
            ChecksumAlgorithm::Xxhash3 | ChecksumAlgorithm::Xxhash128 => Self::Xxhash3(algorithm, Box::new(Xxh3::new())),
            ChecksumAlgorithm::Crc32 | ChecksumAlgorithm::Crc32c | ChecksumAlgorithm::Crc64Nvme => {
                Self::Crc(algorithm, crc_fast::Digest::new(crc_algorithm(algorithm)))
            }
        }
    }

    /// Hashes more bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        match self {
            Self::Crc(_, state) => state.update(bytes),
            Self::Sha1(state) => state.update(bytes),
            Self::Sha256(state) => state.update(bytes),
            Self::Sha512(state) => state.update(bytes),
            Self::Md5(state) => state.update(bytes),
            Self::Xxhash64(state) => state.update(bytes),
            Self::Xxhash3(_, state) => state.update(bytes),
        }
    }

    /// Returns the checksum.
    #[must_use]
    pub fn finish(self) -> Option<Checksum> {
        match self {
            Self::Crc(algorithm, state) => crc_checksum(algorithm, state.finalize()),
            Self::Sha1(state) => Checksum::full_object(ChecksumAlgorithm::Sha1, &state.finish()),
            Self::Sha256(state) => Checksum::full_object(ChecksumAlgorithm::Sha256, &state.finish()),
            Self::Sha512(state) => Checksum::full_object(ChecksumAlgorithm::Sha512, &state.finish()),
            Self::Md5(state) => Checksum::full_object(ChecksumAlgorithm::Md5, &state.finalize()),
            Self::Xxhash64(state) => Checksum::full_object(ChecksumAlgorithm::Xxhash64, &state.digest().to_be_bytes()),
            Self::Xxhash3(ChecksumAlgorithm::Xxhash128, state) => {
                Checksum::full_object(ChecksumAlgorithm::Xxhash128, &state.digest128().to_be_bytes())
            }
            Self::Xxhash3(algorithm, state) => Checksum::full_object(algorithm, &state.digest().to_be_bytes()),
        }
    }
}

/// Maps a CRC algorithm to `crc_fast`'s name for it. Callers pass only CRC algorithms.
fn crc_algorithm(algorithm: ChecksumAlgorithm) -> CrcAlgorithm {
    match algorithm {
        ChecksumAlgorithm::Crc32 => CrcAlgorithm::Crc32IsoHdlc,
        ChecksumAlgorithm::Crc32c => CrcAlgorithm::Crc32Iscsi,
        _ => CrcAlgorithm::Crc64Nvme,
    }
}

/// Converts a CRC value to S3's big-endian representation.
fn crc_checksum(algorithm: ChecksumAlgorithm, value: u64) -> Option<Checksum> {
    let bytes = value.to_be_bytes();
    Checksum::full_object(algorithm, bytes.get(bytes.len().checked_sub(algorithm.length())?..)?)
}

/// Computes all digests of a body: MD5 for the ETag, SHA-256 if the signature declares it, and one checksum.
pub struct HasherSet {
    md5: Option<Md5>,
    /// For `x-amz-content-sha256`. It also serves as the checksum if that is SHA-256.
    payload_sha256: Option<Sha256>,
    checksum: Option<Hasher>,
    checksum_is_payload: bool,
    /// The digests that the digest threads compute, in a batch with those of other bodies.
    batched: Option<BodyDigests>,
}

/// The digests of a body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Computed {
    /// The MD5, if requested.
    pub md5: Option<[u8; 16]>,
    /// The SHA-256, if requested.
    pub payload_sha256: Option<[u8; 32]>,
    /// The checksum, if requested.
    pub checksum: Option<Checksum>,
}

impl HasherSet {
    /// Creates hashers for the requested digests.
    #[must_use]
    pub fn new(md5: bool, payload_sha256: bool, checksum: Option<ChecksumAlgorithm>) -> Self {
        let checksum_is_payload = payload_sha256 && checksum == Some(ChecksumAlgorithm::Sha256);
        Self {
            md5: md5.then(Md5::new),
            payload_sha256: payload_sha256.then(Sha256::new),
            checksum: checksum.filter(|_| !checksum_is_payload).map(Hasher::new),
            checksum_is_payload,
            batched: None,
        }
    }

    /// Moves the digests that benefit from batching to the digest threads. Must be called before the first update.
    pub fn offload(&mut self, digests: &DigestThreads) {
        let batched = digests.begin(self.md5.take().is_some(), self.payload_sha256.is_some());
        self.payload_sha256 = self.payload_sha256.take().filter(|_| !batched.has_sha256());
        self.batched = Some(batched);
    }

    /// Waits until the digest threads can accept more bytes.
    pub fn poll_capacity(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.batched.as_mut().map_or(Poll::Ready(()), |batched| batched.poll_ready(context))
    }

    /// Hashes more bytes.
    pub fn update(&mut self, bytes: &Bytes) {
        if let Some(batched) = &mut self.batched {
            batched.update(bytes);
        }
        if let Some(md5) = &mut self.md5 {
            md5.update(bytes);
        }
        if let Some(sha256) = &mut self.payload_sha256 {
            sha256.update(bytes);
        }
        if let Some(checksum) = &mut self.checksum {
            checksum.update(bytes);
        }
    }

    /// Returns the digests. Must not be polled again after it is ready.
    pub fn poll_finish(&mut self, context: &mut Context<'_>) -> Poll<Computed> {
        let (md5, payload_sha256) = match &mut self.batched {
            Some(batched) => ready!(batched.poll_finish(context)),
            None => (None, None),
        };
        let md5 = md5.or_else(|| self.md5.take().map(|state| state.finalize().into()));
        let payload_sha256 = payload_sha256.or_else(|| self.payload_sha256.take().map(Sha256::finish));
        let checksum = if self.checksum_is_payload {
            payload_sha256.and_then(|value| Checksum::full_object(ChecksumAlgorithm::Sha256, &value))
        } else {
            self.checksum.take().and_then(Hasher::finish)
        };
        Poll::Ready(Computed { md5, payload_sha256, checksum })
    }
}

/// Formats a checksum as S3 does: Base64, followed by `-` and the part count if it is composite.
#[must_use]
pub fn to_text(checksum: &Checksum) -> String {
    let mut text = base64::encode(checksum.value());
    if checksum.part_count() > 0 {
        text.push('-');
        text.push_str(&checksum.part_count().to_string());
    }
    text
}

#[cfg(test)]
mod tests;
