//! Computes MD5 and the S3 checksums in one pass, and only those that a request needs.

pub mod headers;
pub mod multipart;

use std::task::{Context, Poll, ready};

use bytes::Bytes;
use cairn_digest::{BodyDigests, DigestThreads, Finished};
pub use cairn_store::checksum::Hasher;
use cairn_store::digest::Sha256;
use cairn_types::{Checksum, ChecksumAlgorithm};
use md5::{Digest as _, Md5};

use crate::text::base64;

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
            checksum: if checksum_is_payload { None } else { checksum.map(Hasher::new) },
            checksum_is_payload,
            batched: None,
        }
    }

    /// Moves the digests that benefit from batching to the digest threads. Must be called before the first update.
    pub fn offload(&mut self, digests: &DigestThreads) {
        let batched = digests.begin(self.md5.take().is_some(), self.payload_sha256.is_some());
        if batched.has_sha256() {
            self.payload_sha256 = None;
        }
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
        let Finished { md5, sha256: payload_sha256 } = match &mut self.batched {
            Some(batched) => ready!(batched.poll_finish(context)),
            None => Finished::default(),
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
