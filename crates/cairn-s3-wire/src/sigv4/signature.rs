//! The strings to sign for requests, `aws-chunked` chunks and trailers.

use aws_lc_rs::digest::{SHA256, digest};

use super::{ALGORITHM, CredentialScope, SigningKey};
use crate::text::hexadecimal;

/// The SHA-256 of an empty input. It is part of every chunk's string to sign.
pub const EMPTY_SHA256_HEXADECIMAL: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

/// Builds a request's string to sign.
#[must_use]
pub fn string_to_sign(timestamp: &[u8; 16], scope: &CredentialScope<'_>, canonical_request: &[u8]) -> Vec<u8> {
    let mut out = head(ALGORITHM, timestamp, scope);
    let mut hash = [0; 32];
    hash.copy_from_slice(digest(&SHA256, canonical_request).as_ref());
    push_hexadecimal(&mut out, &hash);
    out
}

fn head(algorithm: &str, timestamp: &[u8; 16], scope: &CredentialScope<'_>) -> Vec<u8> {
    let mut out = Vec::with_capacity(320);
    for piece in [
        algorithm.as_bytes(),
        b"\n",
        timestamp,
        b"\n",
        scope.date.as_bytes(),
        b"/",
        scope.region.as_bytes(),
        b"/",
        scope.service.as_bytes(),
        b"/aws4_request\n",
    ] {
        out.extend_from_slice(piece);
    }
    out
}

fn push_hexadecimal(out: &mut Vec<u8>, digest: &[u8; 32]) {
    out.extend_from_slice(&hexadecimal::encode::<32, 64>(digest));
}

/// Computes the signature chain of an `aws-chunked` body. Each signature covers its chunk and the previous signature, starting
/// with the request's (AWS, "Signature Calculations for the Authorization Header: Transferring Payload in Multiple Chunks").
pub struct ChunkSigner {
    key: SigningKey,
    /// The algorithm, timestamp and scope, each followed by a newline.
    chunk_prefix: Vec<u8>,
    trailer_prefix: Vec<u8>,
    previous: [u8; 32],
}

impl ChunkSigner {
    /// Starts the chain from the request's signature.
    #[must_use]
    pub fn new(key: SigningKey, timestamp: &[u8; 16], scope: &CredentialScope<'_>, seed_signature: [u8; 32]) -> Self {
        Self {
            key,
            chunk_prefix: head("AWS4-HMAC-SHA256-PAYLOAD", timestamp, scope),
            trailer_prefix: head("AWS4-HMAC-SHA256-TRAILER", timestamp, scope),
            previous: seed_signature,
        }
    }

    /// Returns the expected signature of the next chunk, and advances the chain.
    pub fn sign_chunk(&mut self, chunk_sha256: &[u8; 32]) -> [u8; 32] {
        let mut text = self.chunk_prefix.clone();
        push_hexadecimal(&mut text, &self.previous);
        text.push(b'\n');
        text.extend_from_slice(EMPTY_SHA256_HEXADECIMAL.as_bytes());
        text.push(b'\n');
        push_hexadecimal(&mut text, chunk_sha256);
        self.previous = self.key.sign(&text);
        self.previous
    }

    /// Returns the expected signature of the trailer. `trailer_sha256` covers `name:value\n` for each trailing header.
    pub fn sign_trailer(&mut self, trailer_sha256: &[u8; 32]) -> [u8; 32] {
        let mut text = self.trailer_prefix.clone();
        push_hexadecimal(&mut text, &self.previous);
        text.push(b'\n');
        push_hexadecimal(&mut text, trailer_sha256);
        self.previous = self.key.sign(&text);
        self.previous
    }
}
