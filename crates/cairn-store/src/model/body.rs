//! Request bodies, which the store reads and the caller verifies.

use std::future::{Future, poll_fn};
use std::task::{Context, Poll};

use bytes::Bytes;
use cairn_types::records::Salt;
use cairn_types::{Checksum, ETag};

/// Describes a body that yields ciphertext.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BodyEncryption {
    /// The plaintext bytes that have been read so far.
    pub length: u64,
    /// The salt of the body's frame key.
    pub salt: Salt,
}

/// An incoming body that is hashed as it is read. Nothing is read ahead, so a slow store applies backpressure to the client.
pub trait ObjectBody: Send {
    /// The next non-empty piece; `None` at the end. The body fails unless it has [`ObjectBody::length`] bytes, or at most that
    /// many if the length is not exact.
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, BodyFailed>>>;

    /// Verifies the length, digests, signatures and trailer, and returns the computed digests. Call it once, after the last
    /// piece. Nothing may be committed unless it succeeds.
    fn poll_finish(&mut self, context: &mut Context<'_>) -> Poll<Result<Digests, BodyFailed>>;

    /// The size in bytes. It is an upper bound unless [`ObjectBody::has_exact_length`].
    fn length(&self) -> u64;

    /// The size in bytes before encryption.
    fn object_length(&self) -> u64 {
        self.length()
    }

    /// Whether [`ObjectBody::length`] is exact. In a POST Object upload, only the size of the whole form is known in advance.
    fn has_exact_length(&self) -> bool {
        true
    }

    /// Describes the plaintext, if the pieces are ciphertext ([`crate::encryption::EncryptingBody`]).
    fn encryption(&self) -> Option<BodyEncryption> {
        None
    }
}

/// [`ObjectBody`] for `async` code.
pub trait ObjectBodyExt: ObjectBody {
    /// See [`ObjectBody::poll_next`].
    fn next(&mut self) -> impl Future<Output = Option<Result<Bytes, BodyFailed>>> + Send {
        poll_fn(move |context| self.poll_next(context))
    }

    /// See [`ObjectBody::poll_finish`].
    fn finish(&mut self) -> impl Future<Output = Result<Digests, BodyFailed>> + Send {
        poll_fn(move |context| self.poll_finish(context))
    }
}

impl<B: ObjectBody + ?Sized> ObjectBodyExt for B {}

/// A body could not be read or failed verification. The caller that supplied it has the cause and reports it to the client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the body failed")]
pub struct BodyFailed;

/// The digests of a body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Digests {
    /// The ETag.
    pub etag: ETag,
    /// The checksum to store with the object or part, if any.
    pub checksum: Option<Checksum>,
}
