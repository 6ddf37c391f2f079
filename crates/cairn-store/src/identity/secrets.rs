//! Encrypts ("seals") secrets at rest under a master key that the catalog never sees (K1).
//!
//! - The cipher is XChaCha20-Poly1305 (draft-irtf-cfrg-xchacha-03). Its random 192-bit nonces do not collide, even across
//!   gateways.
//! - An envelope is bound to its access key id, so it cannot be decrypted in another key's record.
//! - An envelope records its master key's id, so keys can be rotated one record at a time ([`KeyRing`]).
//! - Keys are wiped from memory when dropped, and no type here prints a secret (invariant 7).
//!
//! An envelope holds format (1 byte, 1) · master key id (8) · nonce (24) · ciphertext and tag (secret + 16).

use std::fmt;

use bytes::Bytes;
use cairn_disk::Random;
use chacha20poly1305::aead::{Aead, KeyInit, Payload};
use chacha20poly1305::{XChaCha20Poly1305, XNonce};
use hmac::{Hmac, Mac};
use sha2::Sha256;
use zeroize::Zeroizing;

const FORMAT: u8 = 1;
const NONCE_LENGTH: usize = 24;
const TAG_LENGTH: usize = 16;
/// The prefix of the associated data, which separates access key secrets from envelopes for any other purpose.
const PURPOSE: &[u8] = b"cairn access key secret\0";
const TOKEN_PURPOSE: &[u8] = b"cairn session token\0";
const ID_PURPOSE: &[u8] = b"cairn master key id\0";

/// The size of a master key in bytes.
pub const MASTER_KEY_LENGTH: usize = 32;

/// Identifies and verifies a master key without revealing it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MasterKeyId(pub [u8; 8]);

impl fmt::Display for MasterKeyId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:016x}", u64::from_be_bytes(self.0))
    }
}

impl fmt::Debug for MasterKeyId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "MasterKeyId({self})")
    }
}

/// A key that secrets are encrypted under. Wiped from memory when dropped.
#[derive(Clone)]
pub struct MasterKey {
    id: MasterKeyId,
    key: Zeroizing<[u8; MASTER_KEY_LENGTH]>,
}

impl fmt::Debug for MasterKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "MasterKey({})", self.id)
    }
}

/// Why a secret could not be encrypted or decrypted. It reveals nothing about the secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SecretError {
    /// The data is not an envelope, or was written by a newer version of Cairn.
    #[error("the encrypted secret has an unknown format")]
    Envelope,
    /// The secret was encrypted under another master key.
    #[error("the secret is encrypted under master key {0}, which is not available")]
    UnknownKey(MasterKeyId),
    /// The envelope was altered, or belongs to another access key.
    #[error("the encrypted secret failed authentication")]
    Forged,
    /// The secret exceeds the cipher's limit.
    #[error("the secret is too long to encrypt")]
    TooLong,
}

impl MasterKey {
    /// Wraps key bytes, which should come from a cryptographic generator.
    #[must_use]
    pub fn new(key: Zeroizing<[u8; MASTER_KEY_LENGTH]>) -> Self {
        let mut digest = [0; 8];
        // HMAC accepts a key of any length.
        if let Ok(mut mac) = Hmac::<Sha256>::new_from_slice(key.as_ref()) {
            mac.update(ID_PURPOSE);
            for (slot, byte) in digest.iter_mut().zip(mac.finalize().into_bytes()) {
                *slot = byte;
            }
        }
        Self { id: MasterKeyId(digest), key }
    }

    /// Generates a key.
    #[must_use]
    pub fn generate(random: &dyn Random) -> Self {
        let mut key = Zeroizing::new([0; MASTER_KEY_LENGTH]);
        random.fill(key.as_mut());
        Self::new(key)
    }

    /// The key's id.
    #[must_use]
    pub fn id(&self) -> MasterKeyId {
        self.id
    }

    /// The key's bytes, for splitting into shares ([`crate::key_shares`]). Never log them.
    #[must_use]
    pub fn expose(&self) -> &[u8; MASTER_KEY_LENGTH] {
        &self.key
    }

    fn cipher(&self) -> XChaCha20Poly1305 {
        XChaCha20Poly1305::new((&*self.key).into())
    }
}

fn associated_data(purpose: &[u8], id: MasterKeyId, access_key_id: &str) -> Vec<u8> {
    [purpose, &[FORMAT], &id.0, access_key_id.as_bytes()].concat()
}

/// The current master key, and former keys that older secrets may still use.
#[derive(Debug, Clone)]
pub struct KeyRing {
    current: MasterKey,
    former: Vec<MasterKey>,
}

impl KeyRing {
    /// A ring with one key.
    #[must_use]
    pub fn new(current: MasterKey) -> Self {
        Self { current, former: Vec::new() }
    }

    /// A ring for a rotation: it encrypts with `current` and decrypts with any of the keys.
    #[must_use]
    pub fn with_former(current: MasterKey, former: Vec<MasterKey>) -> Self {
        Self { current, former }
    }

    /// The ids of all keys, the current one first.
    pub fn ids(&self) -> impl Iterator<Item = MasterKeyId> {
        self.keys().map(MasterKey::id)
    }

    /// All keys, the current one first.
    pub fn keys(&self) -> impl Iterator<Item = &MasterKey> {
        std::iter::once(&self.current).chain(&self.former)
    }

    /// This ring with one more key, which is not current.
    #[must_use]
    pub fn with_key(mut self, key: MasterKey) -> Self {
        if self.ids().all(|id| id != key.id) {
            self.former.push(key);
        }
        self
    }

    /// This ring without a key. The current key always stays.
    #[must_use]
    pub fn without_key(mut self, id: MasterKeyId) -> Self {
        self.former.retain(|key| key.id != id);
        self
    }

    /// The same keys, with this one as the current key.
    pub fn with_current(&self, id: MasterKeyId) -> Result<Self, SecretError> {
        let (current, former): (Vec<_>, _) =
            std::iter::once(&self.current).chain(&self.former).cloned().partition(|key| key.id == id);
        Ok(Self { current: current.into_iter().next().ok_or(SecretError::UnknownKey(id))?, former })
    }

    /// The key that encrypts new secrets.
    #[must_use]
    pub fn current(&self) -> &MasterKey {
        &self.current
    }

    /// Encrypts the secret of this access key.
    pub fn seal(&self, secret: &[u8], access_key_id: &str, random: &dyn Random) -> Result<Bytes, SecretError> {
        self.encrypt(PURPOSE, secret, access_key_id, random)
    }

    /// Encrypts the session token of this temporary access key (A4).
    pub(crate) fn seal_token(&self, token: &[u8], access_key_id: &str, random: &dyn Random) -> Result<Bytes, SecretError> {
        self.encrypt(TOKEN_PURPOSE, token, access_key_id, random)
    }

    fn encrypt(&self, purpose: &[u8], secret: &[u8], access_key_id: &str, random: &dyn Random) -> Result<Bytes, SecretError> {
        let id = self.current.id;
        let mut nonce = [0; NONCE_LENGTH];
        random.fill(&mut nonce);
        let payload = Payload { msg: secret, aad: &associated_data(purpose, id, access_key_id) };
        let sealed = self.current.cipher().encrypt(&XNonce::from(nonce), payload).map_err(|_| SecretError::TooLong)?;
        Ok([&[FORMAT][..], &id.0, &nonce, &sealed].concat().into())
    }

    /// Decrypts what [`KeyRing::seal`] produced for this access key.
    pub fn open(&self, envelope: &[u8], access_key_id: &str) -> Result<Zeroizing<Vec<u8>>, SecretError> {
        self.decrypt(PURPOSE, envelope, access_key_id)
    }

    /// Decrypts what [`KeyRing::seal_token`] produced for this temporary access key.
    pub(crate) fn open_token(&self, envelope: &[u8], access_key_id: &str) -> Result<Zeroizing<Vec<u8>>, SecretError> {
        self.decrypt(TOKEN_PURPOSE, envelope, access_key_id)
    }

    fn decrypt(&self, purpose: &[u8], envelope: &[u8], access_key_id: &str) -> Result<Zeroizing<Vec<u8>>, SecretError> {
        let (id, rest) = split_id(envelope)?;
        let (nonce, sealed) = rest.split_first_chunk::<NONCE_LENGTH>().ok_or(SecretError::Envelope)?;
        if sealed.len() < TAG_LENGTH {
            return Err(SecretError::Envelope);
        }
        let key = std::iter::once(&self.current).chain(&self.former).find(|key| key.id == id);
        let key = key.ok_or(SecretError::UnknownKey(id))?;
        let payload = Payload { msg: sealed, aad: &associated_data(purpose, id, access_key_id) };
        key.cipher().decrypt(&XNonce::from(*nonce), payload).map(Zeroizing::new).map_err(|_| SecretError::Forged)
    }

    /// Whether an envelope uses a former key and needs re-encryption.
    #[must_use]
    pub fn is_outdated(&self, envelope: &[u8]) -> bool {
        split_id(envelope).is_ok_and(|(id, _)| id != self.current.id)
    }
}

/// The master key that an envelope was encrypted with; `None` if it is not an envelope.
pub(crate) fn master_key_of(envelope: &[u8]) -> Option<MasterKeyId> {
    split_id(envelope).ok().map(|(id, _)| id)
}

fn split_id(envelope: &[u8]) -> Result<(MasterKeyId, &[u8]), SecretError> {
    let (format, rest) = envelope.split_first().ok_or(SecretError::Envelope)?;
    if *format != FORMAT {
        return Err(SecretError::Envelope);
    }
    let (id, rest) = rest.split_first_chunk().ok_or(SecretError::Envelope)?;
    Ok((MasterKeyId(*id), rest))
}

#[cfg(test)]
mod tests;
