//! The data key of one version: how it is wrapped, and the keys that are derived from it.
//!
//! A wrapped key is a random nonce (12 bytes), then the key and its tag (48) under AES-256-GCM-SIV, which stays safe if nonces
//! collide. The encoded [`EncryptionMode`] is the associated data.

use std::fmt;

use aws_lc_rs::aead::{AES_256_GCM, AES_256_GCM_SIV, Aad, Algorithm, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::{constant_time, hmac};
use bytes::Bytes;
use cairn_types::codec::Field;
use cairn_types::records::KindChange;
use cairn_types::records::SealedSecret;
use cairn_types::records::{EncryptionMode, ObjectEncryptionRecord, Salt};
use cairn_types::{Checksum, ETag, ObjectMetadata};
use futures::future::BoxFuture;
use zeroize::Zeroizing;

use super::frames::{EncryptingBody, FrameKey};
use super::{Digests, KeyRefusal, ObjectBody, StoreError, StoreResult};

/// The size of every key in bytes.
pub const KEY_LENGTH: usize = 32;

/// The part number and salt of a body that is a whole object. The salt is zeros, because the data key encrypts nothing else (C2).
pub(crate) const WHOLE_OBJECT: (u32, Salt) = (0, [0; 16]);

/// The key of an SSE-C request. It is wiped from memory when dropped, and has no `Debug` output.
#[derive(Clone)]
pub struct CustomerKey(Zeroizing<[u8; KEY_LENGTH]>);

impl CustomerKey {
    /// Copies a key; `None` unless it has [`KEY_LENGTH`] bytes.
    #[must_use]
    pub fn new(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(|key| Self(Zeroizing::new(key)))
    }

    /// Compares two keys in constant time.
    #[must_use]
    pub fn matches(&self, other: &Self) -> bool {
        constant_time::verify_slices_are_equal(self.0.as_slice(), other.0.as_slice()).is_ok()
    }
}

/// The key schedule of a wrapping key.
pub(crate) struct WrappingCipher(LessSafeKey);

impl WrappingCipher {
    pub(crate) fn new(key: &[u8; KEY_LENGTH]) -> StoreResult<Self> {
        cipher(&AES_256_GCM_SIV, key).map(Self)
    }
}

/// Wraps and unwraps data keys with the keys that the service manages. An external KMS would implement this trait.
pub trait KeyService: Send + Sync {
    /// Wraps a data key with the current version of the key that `mode` selects. Errors: [`StoreError::Key`].
    fn wrap_key<'a>(&'a self, mode: &'a EncryptionMode, data_key: &'a DataKey) -> BoxFuture<'a, StoreResult<WrappedKey>>;

    /// Unwraps a version's data key. Errors: [`StoreError::Key`].
    fn unwrap_key<'a>(&'a self, record: &'a ObjectEncryptionRecord) -> BoxFuture<'a, StoreResult<DataKey>>;
}

/// The result of [`KeyService::wrap_key`].
#[derive(Debug, Clone)]
pub struct WrappedKey {
    /// The version of the wrapping key.
    pub key_version: [u8; 8],
    /// The wrapped data key.
    pub bytes: Bytes,
}

/// What wraps a data key.
#[derive(Clone, Copy)]
pub enum WrappingKey<'a> {
    /// For SSE-S3 and SSE-KMS.
    Managed(&'a dyn KeyService),
    /// For SSE-C.
    Customer(&'a CustomerKey),
}

/// The key of one version's or upload's data. It is wiped from memory when dropped.
pub struct DataKey {
    key: Zeroizing<[u8; KEY_LENGTH]>,
    /// Whether ETags and checksums must not reveal digests of the plaintext (C1).
    seals_digests: bool,
}

impl fmt::Debug for DataKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("DataKey(..)")
    }
}

/// A data key that has encrypted nothing yet. Encrypting an object consumes it (C2).
#[derive(Debug)]
pub struct NewKey {
    record: ObjectEncryptionRecord,
    key: DataKey,
}

impl NewKey {
    /// Generates and wraps a data key.
    pub async fn generate(mode: EncryptionMode, with: WrappingKey<'_>) -> StoreResult<Self> {
        let key = DataKey { key: Zeroizing::new(random()?), seals_digests: seals_digests(&mode) };
        Ok(Self { record: key.wrap(mode, with).await?, key })
    }

    /// Adds the wrapped key to the metadata of a new version or upload.
    pub fn attach(&self, metadata: &mut ObjectMetadata) {
        metadata.attributes.apply(KindChange::put(&self.record));
    }

    /// Encrypts a short secret. `context` says what it is for, and must be the same when it is opened.
    pub fn seal_secret(self, secret: &[u8], context: &str) -> StoreResult<SealedSecret> {
        let mut text = Zeroizing::new(secret.to_vec());
        let (cipher, nonce) = self.key.secret_cipher()?;
        let tag = cipher.seal_in_place_separate_tag(nonce, Aad::from(context), &mut text).map_err(cipher_failure)?;
        Ok(SealedSecret { key: self.record, ciphertext: [text.as_slice(), tag.as_ref()].concat().into() })
    }

    /// Encrypts a whole object.
    pub fn encrypt(self, body: &mut dyn ObjectBody) -> StoreResult<EncryptingBody<'_>> {
        EncryptingBody::new(body, self.key, WHOLE_OBJECT)
    }
}

impl DataKey {
    /// Returns a keyed form of a hash. The plain hash would confirm a guess of the plaintext (C1).
    #[must_use]
    pub fn seal_hash(&self, hash: u64) -> u64 {
        let mut sealed = [0; 8];
        sealed.copy_from_slice(&self.derive(&[b"hash\0", &hash.to_be_bytes()]).as_ref()[..8]);
        u64::from_be_bytes(sealed)
    }

    /// Unwraps the data key of a version or upload (C6). Errors: [`StoreError::Key`].
    pub async fn open(record: &ObjectEncryptionRecord, with: WrappingKey<'_>) -> StoreResult<Self> {
        match with {
            WrappingKey::Managed(service) => service.unwrap_key(record).await,
            WrappingKey::Customer(key) => {
                Self::unwrap_with(&WrappingCipher::new(&key.0)?, record).ok_or(StoreError::Key(KeyRefusal::WrongCustomerKey))
            }
        }
    }

    /// Wraps this key, for a new version that shares the data.
    pub async fn wrap(&self, mode: EncryptionMode, with: WrappingKey<'_>) -> StoreResult<ObjectEncryptionRecord> {
        let WrappedKey { key_version, bytes } = match (with, &mode) {
            (WrappingKey::Customer(key), EncryptionMode::Customer) => {
                WrappedKey { key_version: [0; 8], bytes: self.wrap_with(&WrappingCipher::new(&key.0)?, &mode)? }
            }
            (WrappingKey::Managed(service), EncryptionMode::Store | EncryptionMode::Kms { .. }) => {
                service.wrap_key(&mode, self).await?
            }
            _ => return Err(StoreError::Internal("the wrapping key does not belong to the encryption mode".to_owned())),
        };
        Ok(ObjectEncryptionRecord { mode, key_version, wrapped_key: bytes })
    }

    /// Encrypts one upload of a part, under a new salt (C2).
    pub fn encrypt_part(self, body: &mut dyn ObjectBody, part_number: u32) -> StoreResult<EncryptingBody<'_>> {
        EncryptingBody::new(body, self, (part_number, random()?))
    }

    /// The inverse of [`NewKey::seal_secret`].
    pub async fn open_secret(sealed: &SealedSecret, context: &str, keys: &dyn KeyService) -> StoreResult<Zeroizing<Vec<u8>>> {
        let (cipher, nonce) = keys.unwrap_key(&sealed.key).await?.secret_cipher()?;
        let mut text = Zeroizing::new(sealed.ciphertext.to_vec());
        let opened = cipher.open_in_place(nonce, Aad::from(context), &mut text).map(|secret| Zeroizing::new(secret.to_vec()));
        opened.map_err(|_| StoreError::Corrupt("a stored secret failed authentication".to_owned()))
    }

    /// The nonce is fixed, because the key encrypts one secret (C2).
    fn secret_cipher(&self) -> StoreResult<(LessSafeKey, Nonce)> {
        Ok((cipher(&AES_256_GCM_SIV, self.derive(&[b"secret\0"]).as_ref())?, Nonce::assume_unique_for_key([0; NONCE_LEN])))
    }

    /// Returns the checksum as it must be stored (C1).
    pub fn seal_checksum(&self, checksum: Checksum) -> StoreResult<Checksum> {
        if !self.seals_digests {
            return Ok(checksum);
        }
        let mut value = checksum.value().to_vec();
        let (cipher, nonce, aad) = self.checksum_cipher(&checksum)?;
        let tag = cipher.seal_in_place_separate_tag(nonce, aad, &mut value).map_err(cipher_failure)?;
        let sealed = tag.as_ref().try_into().ok().and_then(|tag| checksum.with_value(&value, Some(tag)));
        sealed.ok_or_else(|| StoreError::Internal("a sealed checksum has the wrong length".to_owned()))
    }

    /// The inverse of [`DataKey::seal_checksum`].
    pub fn open_checksum(&self, checksum: Checksum) -> StoreResult<Checksum> {
        let Some(tag) = checksum.seal() else { return Ok(checksum) };
        let mut sealed = [checksum.value(), tag].concat();
        let (cipher, nonce, aad) = self.checksum_cipher(&checksum)?;
        let opened = cipher.open_in_place(nonce, aad, &mut sealed).ok().and_then(|value| checksum.with_value(value, None));
        opened.ok_or_else(|| StoreError::Corrupt("a sealed checksum failed authentication".to_owned()))
    }

    /// Returns a body's digests as they must be stored (C1).
    pub(crate) fn seal_digests(&self, digests: Digests) -> StoreResult<Digests> {
        if !self.seals_digests {
            return Ok(digests);
        }
        let mut digest = [0; 16];
        digest.copy_from_slice(&self.derive(&[b"etag\0", &digests.etag.digest]).as_ref()[..16]);
        let checksum = digests.checksum.map(|checksum| self.seal_checksum(checksum)).transpose()?;
        Ok(Digests { etag: ETag { digest, ..digests.etag }, checksum })
    }

    /// The key of one body's frames.
    pub(crate) fn frame_key(&self, (part_number, salt): (u32, Salt)) -> StoreResult<FrameKey> {
        cipher(&AES_256_GCM, self.derive(&[b"frames\0", &part_number.to_be_bytes(), &salt]).as_ref()).map(FrameKey)
    }

    /// GCM-SIV with a fixed nonce reveals only whether two checksums of this version are equal, and needs no stored nonce.
    fn checksum_cipher(&self, checksum: &Checksum) -> StoreResult<(LessSafeKey, Nonce, Aad<Vec<u8>>)> {
        let aad = [checksum.algorithm().name().as_bytes(), &checksum.part_count().to_be_bytes()].concat();
        let cipher = cipher(&AES_256_GCM_SIV, self.derive(&[b"checksums\0"]).as_ref())?;
        Ok((cipher, Nonce::assume_unique_for_key([0; NONCE_LEN]), Aad::from(aad)))
    }

    /// HMAC-SHA256 under the data key. The first piece names the purpose.
    fn derive(&self, pieces: &[&[u8]]) -> hmac::Tag {
        let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, self.key.as_slice()));
        for piece in pieces {
            context.update(piece);
        }
        context.sign()
    }

    pub(crate) fn wrap_with(&self, cipher: &WrappingCipher, mode: &EncryptionMode) -> StoreResult<Bytes> {
        let nonce: [u8; NONCE_LEN] = random()?;
        let mut key = self.key.clone();
        let tag = cipher
            .0
            .seal_in_place_separate_tag(Nonce::assume_unique_for_key(nonce), associated_data(mode), key.as_mut_slice())
            .map_err(cipher_failure)?;
        Ok([nonce.as_slice(), key.as_slice(), tag.as_ref()].concat().into())
    }

    /// Returns `None` if the wrapping key is wrong or the record was altered.
    pub(crate) fn unwrap_with(cipher: &WrappingCipher, record: &ObjectEncryptionRecord) -> Option<Self> {
        let (nonce, sealed) = record.wrapped_key.split_first_chunk::<NONCE_LEN>()?;
        let mut sealed = Zeroizing::new(sealed.to_vec());
        let opened = cipher.0.open_in_place(Nonce::assume_unique_for_key(*nonce), associated_data(&record.mode), &mut sealed);
        let key = opened.ok().and_then(|key| <[u8; KEY_LENGTH]>::try_from(&*key).ok());
        key.map(|key| Self { key: Zeroizing::new(key), seals_digests: seals_digests(&record.mode) })
    }
}

/// As on AWS, only SSE-S3 keeps the MD5 as its ETag.
fn seals_digests(mode: &EncryptionMode) -> bool {
    *mode != EncryptionMode::Store
}

fn associated_data(mode: &EncryptionMode) -> Aad<Vec<u8>> {
    let mut aad = b"cairn data key\0".to_vec();
    mode.write(&mut aad);
    Aad::from(aad)
}

fn cipher(algorithm: &'static Algorithm, key: &[u8]) -> StoreResult<LessSafeKey> {
    UnboundKey::new(algorithm, key).map(LessSafeKey::new).map_err(cipher_failure)
}

pub(crate) fn cipher_failure(_: aws_lc_rs::error::Unspecified) -> StoreError {
    StoreError::Internal("the cryptographic library reported a failure".to_owned())
}

pub(crate) fn random<const LENGTH: usize>() -> StoreResult<[u8; LENGTH]> {
    let mut bytes = [0; LENGTH];
    aws_lc_rs::rand::fill(&mut bytes).map_err(cipher_failure)?;
    Ok(bytes)
}
