//! The parts of Signature Version 4 that signing and verification share.

mod canonical;
mod signature;
mod signing_key;

pub use canonical::{Signable, Variant, canonical_request, without_default_port};
pub use signature::{ChunkSigner, EMPTY_SHA256_HEXADECIMAL, string_to_sign};
pub use signing_key::SigningKey;

/// The only supported signing algorithm.
pub const ALGORITHM: &str = "AWS4-HMAC-SHA256";

/// `ACCESS-KEY-ID/YYYYMMDD/REGION/s3/aws4_request`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CredentialScope<'a> {
    /// The claimed access key ID.
    pub access_key_id: &'a str,
    /// Eight digits. The caller compares them with the request's date.
    pub date: &'a str,
    /// The region. Any value is accepted, because a store has one region and clients often do not know its name.
    pub region: &'a str,
    /// The service, which must be `s3` in a request to S3.
    pub service: &'a str,
    /// The terminator, which must be `aws4_request`.
    pub terminal: &'a str,
}

impl CredentialScope<'_> {
    /// Whether the date consists of eight digits.
    #[inline]
    #[must_use]
    pub fn has_date(&self) -> bool {
        self.date.len() == 8 && self.date.bytes().all(|byte| byte.is_ascii_digit())
    }
}
