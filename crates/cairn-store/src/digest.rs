//! SHA-1, SHA-256 and SHA-512 from aws-lc, which TLS already links.
//!
//! Every byte of a signed body goes through SHA-256. On CPUs without `sha_ni`, the `sha2` crate's portable code took more CPU
//! time than the rest of the gateway together. aws-lc takes about half as long there.

use aws_lc_rs::digest::{self, Context};

/// The state of a hash function with an output of `LENGTH` bytes.
#[derive(Clone)]
pub struct Digest<const LENGTH: usize> {
    algorithm: &'static digest::Algorithm,
    state: Context,
}

/// SHA-1.
pub type Sha1 = Digest<20>;
/// SHA-256.
pub type Sha256 = Digest<32>;
/// SHA-512.
pub type Sha512 = Digest<64>;

impl<const LENGTH: usize> Digest<LENGTH> {
    fn begin(algorithm: &'static digest::Algorithm) -> Self {
        Self { algorithm, state: Context::new(algorithm) }
    }

    /// Hashes more bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        self.state.update(bytes);
    }

    /// Returns the digest.
    #[must_use]
    pub fn finish(self) -> [u8; LENGTH] {
        bytes(&self.state.finish())
    }

    /// Returns the digest and resets the state.
    pub fn finish_and_reset(&mut self) -> [u8; LENGTH] {
        bytes(&std::mem::replace(&mut self.state, Context::new(self.algorithm)).finish())
    }
}

impl Sha1 {
    /// Creates a hasher.
    #[must_use]
    pub fn new() -> Self {
        Self::begin(&digest::SHA1_FOR_LEGACY_USE_ONLY)
    }
}

impl Sha256 {
    /// Creates a hasher.
    #[must_use]
    pub fn new() -> Self {
        Self::begin(&digest::SHA256)
    }

    /// Returns the digest of `text`.
    #[must_use]
    pub fn of(text: &[u8]) -> [u8; 32] {
        bytes(&digest::digest(&digest::SHA256, text))
    }
}

impl Sha512 {
    /// Creates a hasher.
    #[must_use]
    pub fn new() -> Self {
        Self::begin(&digest::SHA512)
    }
}

impl Default for Sha1 {
    fn default() -> Self {
        Self::new()
    }
}

impl Default for Sha256 {
    fn default() -> Self {
        Self::new()
    }
}

impl Default for Sha512 {
    fn default() -> Self {
        Self::new()
    }
}

/// Copies a digest into an array. The type aliases guarantee that the lengths match.
fn bytes<const LENGTH: usize>(digest: &digest::Digest) -> [u8; LENGTH] {
    let mut out = [0; LENGTH];
    out.copy_from_slice(digest.as_ref());
    out
}

#[cfg(test)]
mod tests {
    use sha2::Digest as _;

    use super::*;

    /// Compares with an independent implementation, using inputs that end inside blocks and at block boundaries.
    #[test]
    fn digests_match_an_independent_implementation() {
        let text: Vec<u8> = (0..1000_u32).map(|byte| u8::try_from(byte % 251).unwrap()).collect();
        for length in [0, 1, 55, 56, 63, 64, 65, 111, 112, 127, 128, 1000] {
            let text = &text[..length];
            let mut small = Sha1::new();
            let mut medium = Sha256::new();
            let mut large = Sha512::new();
            for piece in text.chunks(61) {
                small.update(piece);
                medium.update(piece);
                large.update(piece);
            }
            assert_eq!(small.finish()[..], sha1::Sha1::digest(text)[..], "{length}");
            assert_eq!(medium.finish_and_reset()[..], sha2::Sha256::digest(text)[..], "{length}");
            assert_eq!(medium.finish()[..], sha2::Sha256::digest(b"")[..], "{length}");
            assert_eq!(large.finish()[..], sha2::Sha512::digest(text)[..], "{length}");
            assert_eq!(Sha256::of(text)[..], sha2::Sha256::digest(text)[..], "{length}");
        }
    }
}
