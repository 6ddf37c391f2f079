//! The proof that a body's stored bytes are those that its version was written with (B13). No I/O.
//!
//! A *body* is a whole object or one part: the unit that has an ETag, a checksum and a frame key.

use cairn_types::frame::FRAME_DATA_LENGTH;
use cairn_types::{Checksum, ETag};
use md5::{Digest as _, Md5};

use crate::api::{Digests, StoreResult};
use crate::checksum::Hasher;
use crate::encryption::frames::{FrameKey, WHOLE_OBJECT};
use crate::encryption::{DataKey, Salt};

/// What has confirmed a body's bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Evidence {
    /// Every frame has passed authentication (C3).
    Authentication,
    /// The MD5 of the bytes is the ETag.
    ETag,
    /// Only the checksum matches. An imported version has the ETag of its source, which need not be an MD5.
    Checksum,
}

/// Receives the stored bytes of one body, in their order.
pub struct Proof(Box<ProofState>);

#[allow(clippy::large_enum_variant, reason = "always in a box")]
enum ProofState {
    Plaintext {
        etag: Option<(Md5, ETag)>,
        checksum: Option<(Hasher, Checksum)>,
    },
    Ciphertext {
        key: FrameKey,
        /// The index of the next frame.
        index: u64,
        /// The bytes from that frame on.
        pending: Vec<u8>,
    },
}

impl Proof {
    /// `part` has the number and the salt of a part. Returns `None` if no digest covers the body: a multipart object that is no
    /// longer stored in its parts has only digests of digests.
    pub fn new(digests: &Digests, part: Option<(u32, Salt)>, key: Option<&DataKey>) -> StoreResult<Option<Self>> {
        if let Some(key) = key {
            let key = key.frame_key(part.unwrap_or(WHOLE_OBJECT))?;
            return Ok(Some(Self(Box::new(ProofState::Ciphertext { key, index: 0, pending: Vec::new() }))));
        }
        let etag = if digests.etag.part_count == 0 { Some((Md5::new(), digests.etag)) } else { None };
        let checksum = digests.checksum.filter(|checksum| checksum.part_count() == 0);
        let checksum = checksum.map(|checksum| (Hasher::new(checksum.algorithm()), checksum));
        if etag.is_none() && checksum.is_none() {
            return Ok(None);
        }
        Ok(Some(Self(Box::new(ProofState::Plaintext { etag, checksum }))))
    }

    /// Returns `false` if the proof has already failed.
    pub fn add(&mut self, data: &[u8]) -> bool {
        match &mut *self.0 {
            ProofState::Plaintext { etag, checksum } => {
                if let Some((md5, _)) = etag {
                    md5.update(data);
                }
                if let Some((hasher, _)) = checksum {
                    hasher.update(data);
                }
            }
            ProofState::Ciphertext { key, index, pending } => {
                pending.extend_from_slice(data);
                // The last frame is authenticated differently, so a frame stays in `pending` until more data follows it.
                let whole = pending.len().saturating_sub(1) / FRAME_DATA_LENGTH * FRAME_DATA_LENGTH;
                for frame in pending[..whole].chunks(FRAME_DATA_LENGTH) {
                    if key.open(frame, *index, false).is_err() {
                        return false;
                    }
                    *index += 1;
                }
                pending.drain(..whole);
            }
        }
        true
    }

    /// Returns `None` if the bytes are not those of the body.
    #[must_use]
    pub fn finish(self) -> Option<Evidence> {
        match *self.0 {
            ProofState::Ciphertext { key, index, pending } => {
                key.open(&pending, index, true).ok().map(|_| Evidence::Authentication)
            }
            ProofState::Plaintext { etag, checksum } => {
                if etag.is_some_and(|(md5, etag)| ETag::of_bytes(md5.finalize().into()) == etag) {
                    return Some(Evidence::ETag);
                }
                let (hasher, stored) = checksum?;
                let computed = hasher.finish()?;
                if computed.value() == stored.value() { Some(Evidence::Checksum) } else { None }
            }
        }
    }
}
