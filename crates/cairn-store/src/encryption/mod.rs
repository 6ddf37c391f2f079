//! Server-side encryption (ADR 29, rules C1 to C6).
//!
//! - To write an object, create a [`NewKey`], store its record with the version, and pass the body through [`NewKey::encrypt`].
//! - To write a part, open the upload's [`DataKey`] and pass the body through [`DataKey::encrypt_part`].
//! - To read, open the version's [`DataKey`] and give it to [`crate::api::EncryptedContent::decrypt`].
//!
//! Data keys, salts and nonces come from aws-lc's generator, which reseeds itself, and not from the environment's, which is
//! seeded once. No decision depends on their values, so the simulation stays deterministic.

mod data_key;
pub(crate) mod frames;
pub(crate) mod key_cache;
pub(crate) mod managed_keys;
pub(crate) mod master_keys;

use bytes::Bytes;
use futures::future::BoxFuture;

pub use cairn_types::records::{
    DefaultEncryption, EncryptionMode, EncryptionRecord, ObjectEncryptionRecord, Salt, StoreEncryptionRecord,
};
pub use data_key::{CustomerKey, DataKey, KEY_LENGTH, NewKey, WrappingKey};
pub use frames::EncryptingBody;
pub use managed_keys::{KEY_VERSIONS_MAX, NamedKey, is_key_name};
pub use master_keys::{MasterKeyUse, MasterKeys, master_keys_in_use};

use crate::api::{StoreError, StoreResult};

/// Wraps and unwraps data keys with the keys that the service manages. An external KMS would implement this trait.
pub trait KeyService: Send + Sync {
    /// Wraps a data key with the current version of the key that `mode` selects. Errors: [`StoreError::Key`],
    /// [`StoreError::UpgradeRequired`].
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

/// Why a key cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeyRefusal {
    /// The tenant has no key of this name.
    #[error("the key {0} does not exist")]
    NotFound(String),
    /// The key of this name is disabled.
    #[error("the key {0} is disabled")]
    Disabled(String),
    /// The customer's key is not the one that the object was written with.
    #[error("the customer's key does not match")]
    WrongCustomerKey,
}

/// Describes a body that yields ciphertext.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BodyEncryption {
    /// The plaintext bytes that have been read so far.
    pub length: u64,
    /// The salt of the body's frame key.
    pub salt: Salt,
}

/// Returns the encryption attribute of a version or upload; `None` for plaintext. An unreadable one is an error (C3).
pub fn record_of(metadata: &cairn_types::ObjectMetadata) -> StoreResult<Option<&ObjectEncryptionRecord>> {
    Ok(metadata.attributes.get()?)
}

fn cipher_failure(_: aws_lc_rs::error::Unspecified) -> StoreError {
    StoreError::Internal("the cryptographic library reported a failure".to_owned())
}

fn random<const LENGTH: usize>() -> StoreResult<[u8; LENGTH]> {
    let mut bytes = [0; LENGTH];
    aws_lc_rs::rand::fill(&mut bytes).map_err(cipher_failure)?;
    Ok(bytes)
}
