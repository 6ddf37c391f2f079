//! Computes one of the S3 checksums.

use cairn_types::{Checksum, ChecksumAlgorithm};
use crc_fast::CrcAlgorithm;
use md5::{Digest as _, Md5};
use xxhash_rust::xxh3::Xxh3;
use xxhash_rust::xxh64::Xxh64;

use crate::digest::{Sha1, Sha256, Sha512};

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
#[must_use]
pub fn crc_algorithm(algorithm: ChecksumAlgorithm) -> CrcAlgorithm {
    match algorithm {
        ChecksumAlgorithm::Crc32 => CrcAlgorithm::Crc32IsoHdlc,
        ChecksumAlgorithm::Crc32c => CrcAlgorithm::Crc32Iscsi,
        _ => CrcAlgorithm::Crc64Nvme,
    }
}

/// Converts a CRC value to S3's big-endian representation.
#[must_use]
pub fn crc_checksum(algorithm: ChecksumAlgorithm, value: u64) -> Option<Checksum> {
    let bytes = value.to_be_bytes();
    Checksum::full_object(algorithm, bytes.get(bytes.len().checked_sub(algorithm.length())?..)?)
}
