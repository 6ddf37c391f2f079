//! Server-side encryption (ADR 29, rules C1 to C6).
//!
//! - To write an object, create a [`NewKey`], store its record with the version, and pass the body through [`NewKey::encrypt`].
//! - To write a part, open the upload's [`DataKey`] and pass the body through [`DataKey::encrypt_part`].
//! - To read, open the version's [`DataKey`] and give it to [`crate::api::EncryptedContent::decrypt`].
//!
//! Data keys, salts and nonces come from aws-lc's generator, which reseeds itself, and not from the environment's, which is
//! seeded once. No decision depends on their values, so the simulation stays deterministic.

pub(crate) mod key_cache;
pub(crate) mod managed_keys;
mod master_keys;

pub use cairn_types::records::{
    DefaultEncryption, EncryptionMode, EncryptionRecord, ObjectEncryptionRecord, Salt, StoreEncryptionRecord,
};
pub use data_key::{CustomerKey, DataKey, KEY_LENGTH, KeyService, NewKey, WrappedKey, WrappingKey};
pub use frames::EncryptingBody;
pub use managed_keys::{KEY_VERSIONS_MAX, NamedKey, is_key_name};
pub use master_keys::{MasterKeyUse, MasterKeys, master_keys_in_use, master_keys_of_row, migrated_setting};

use crate::api::StoreResult;
pub use crate::model::{BodyEncryption, KeyRefusal};
pub(crate) use crate::model::{data_key, frames};

/// Returns the encryption attribute of a version or upload; `None` for plaintext. An unreadable one is an error (C3).
pub fn record_of(metadata: &cairn_types::ObjectMetadata) -> StoreResult<Option<&ObjectEncryptionRecord>> {
    Ok(metadata.attributes.get()?)
}
