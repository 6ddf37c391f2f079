//! The records of server-side encryption (ADR 29), and the size of encrypted data.

use bytes::Bytes;

use crate::codec::{fields, numbered, record};
use crate::frame::FRAME_DATA_LENGTH;
use crate::object::TenantId;

/// The size of an encrypted frame's authentication tag.
pub const ENCRYPTED_FRAME_TAG_LENGTH: usize = 16;
/// The plaintext bytes of every encrypted frame but a body's last. With its tag, it fills one frame of a chunk.
pub const ENCRYPTED_FRAME_DATA_LENGTH: usize = FRAME_DATA_LENGTH - ENCRYPTED_FRAME_TAG_LENGTH;

/// The number of encrypted frames in a body of this plaintext length. An empty body has one.
#[must_use]
pub fn encrypted_frame_count(length: u64) -> u64 {
    length.div_ceil(ENCRYPTED_FRAME_DATA_LENGTH as u64).max(1)
}

/// The stored size of an encrypted body of this plaintext length. It is always larger, which C3 relies on.
#[must_use]
pub fn encrypted_length(length: u64) -> u64 {
    length.saturating_add(encrypted_frame_count(length) * ENCRYPTED_FRAME_TAG_LENGTH as u64)
}

/// The random value that gives each upload of a part its own frame key (C2).
pub type Salt = [u8; 16];

/// Which key protects an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EncryptionMode {
    /// SSE-S3: the store key.
    Store,
    /// SSE-KMS.
    Kms {
        /// The tenant that owns the key.
        tenant: TenantId,
        /// The key's name. `None` selects the store key, the equivalent of AWS's managed key `aws/s3`.
        key: Option<String>,
        /// The encryption context, as the client sent it.
        context: Option<String>,
        /// Whether S3 Bucket Keys were requested. It is only reported back.
        bucket_key: bool,
    },
    /// SSE-C: a key that the client sends with every request.
    Customer,
}

/// The extended attribute of an encrypted version or upload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectEncryptionRecord {
    /// Which key wraps the data key.
    pub mode: EncryptionMode,
    /// The [`KeyVersion::id`] of that key; zeros with SSE-C.
    pub key_version: [u8; 8],
    /// The wrapped data key.
    pub wrapped_key: Bytes,
}

/// The encryption that a bucket applies to writes that request none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DefaultEncryption {
    /// SSE-S3.
    Store,
    /// SSE-KMS, with the key's name, alias or ARN as it was configured.
    Kms(Option<String>),
}

/// A bucket's encryption configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncryptionRecord {
    /// The default for new objects.
    pub default: Option<DefaultEncryption>,
    /// `BucketKeyEnabled`.
    pub bucket_key: bool,
    /// Whether writes with SSE-C are refused; `None` if the configuration does not say.
    pub blocks_customer_keys: Option<bool>,
}

/// A key that wraps data keys: the store key, or a tenant's named key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyRecord {
    /// Whether the key may be used.
    pub enabled: bool,
    /// All versions, oldest first. The last one wraps new data keys, and none is ever removed (C4).
    pub versions: Vec<KeyVersion>,
}

/// One version of a [`KeyRecord`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyVersion {
    /// Random, so that a version that is created after a catalog restore is never mistaken for a lost one.
    pub id: [u8; 8],
    /// The creation time, in milliseconds since 1970.
    pub created_ms: u64,
    /// The key material, encrypted with a master key (K1).
    pub sealed: Bytes,
}

/// The store setting that applies SSE-S3 to every write that has no other encryption. Its name is empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreEncryptionRecord {
    /// Whether the setting is on.
    pub encrypts_new_objects: bool,
}

/// Which master key encrypts new records. A store has none until its first rotation or confirmed backup. Its name is empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MasterKeyRecord {
    /// The id of the current key.
    pub current: [u8; 8],
    /// Whether an administrator has confirmed that the current key is backed up.
    pub is_backed_up: bool,
    /// The ids of earlier keys, so that a rotation never returns to one.
    pub retired: Vec<[u8; 8]>,
}

numbered!(EncryptionMode, "the encryption mode" { 1 => Store, 2 => Kms { tenant, key, context, bucket_key }, 3 => Customer });
numbered!(DefaultEncryption, "the default encryption" { 1 => Store, 2 => Kms(key) });

fields!(ObjectEncryptionRecord { mode, key_version, wrapped_key });
fields!(EncryptionRecord { default, bucket_key, blocks_customer_keys });
fields!(KeyRecord { enabled, versions });
fields!(KeyVersion { id, created_ms, sealed });
fields!(StoreEncryptionRecord { encrypts_new_objects });
fields!(MasterKeyRecord { current, is_backed_up, retired });
record!(ObjectEncryptionRecord, "object encryption");
record!(EncryptionRecord, "bucket encryption");
record!(KeyRecord, "encryption key");
record!(StoreEncryptionRecord, "store encryption");
record!(MasterKeyRecord, "master key");
