//! Server-side encryption: the store's setting, its master keys and the tenants' KMS keys (ADR 29).

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Secret;

crate::endpoint::endpoints! {
    /// Get the store's encryption setting and its master keys.
    GetEncryption -> EncryptionStatus, outage: Unaffected = get("/v1/encryption");

    /// Set whether every new object is encrypted.
    SetEncryption body(SetEncryption) -> EncryptionStatus, outage: Unaffected
        = post("/v1/encryption", "change the store's encryption").fails(&[InUse])
            .locking(&[crate::Lock::MasterKeys]);

    /// Switch to a new master key and rewrap all keys. Repeat it after a failure.
    RotateMasterKey body(Empty) -> EncryptionStatus, outage: Refused
        = post("/v1/encryption/rotate-master-key", "rotate the master key").fails(&[InUse])
            .locking(&[crate::Lock::MasterKeys]);

    /// Have Vault wrap the master keys in the gateway's memory again. Admin socket only.
    RewrapMasterKeys body(RewrapMasterKeys) -> ExportedMasterKeys, outage: Unaffected
        = post("/v1/encryption/rewrap-master-keys", "wrap the master keys again").socket_only()
            .locking(&[crate::Lock::MasterKeys]);

    /// Record that the current master key is backed up.
    ConfirmMasterKeyBackup body(Empty) -> EncryptionStatus, outage: Unaffected
        = post("/v1/encryption/confirm-backup", "confirm a backup of the master key").fails(&[InUse])
            .locking(&[crate::Lock::MasterKeys]);

    /// Destroy an unused master key of an embedded store.
    DestroyMasterKey path(id: MASTER_KEY) -> EncryptionStatus, outage: Unaffected
        = delete("/v1/master-keys/{id}", "destroy a master key").fails(&[NotFound, InUse])
            .locking(&[crate::Lock::MasterKeys]);

    /// List a tenant's KMS keys.
    ListKmsKeys query(BucketFilter) -> List<KmsKey>, outage: Unaffected = get("/v1/kms-keys").fails(&[NotFound]);

    /// Create a named key for SSE-KMS.
    CreateKmsKey body(NewKmsKey) -> KmsKey, outage: Unaffected
        = post("/v1/kms-keys", "create a KMS key").fails(&[NotFound, Exists, InUse])
            .locking(&[crate::Lock::MasterKeys]);

    /// Add a version for new objects. Earlier versions still decrypt.
    RotateKmsKey path(name: KMS_KEY) query(InTenant) body(Empty) -> KmsKey, outage: Unaffected
        = post("/v1/kms-keys/{name}/rotate", "rotate a KMS key").fails(&[NotFound])
            .locking(&[crate::Lock::MasterKeys]);

    /// Refuse all reads and writes with this key within a second.
    DisableKmsKey path(name: KMS_KEY) query(InTenant) body(Empty) -> KmsKey, outage: Unaffected
        = post("/v1/kms-keys/{name}/disable", "disable a KMS key").fails(&[NotFound])
            .concurrent();

    /// Allow a disabled key again.
    EnableKmsKey path(name: KMS_KEY) query(InTenant) body(Empty) -> KmsKey, outage: Unaffected
        = post("/v1/kms-keys/{name}/enable", "enable a KMS key").fails(&[NotFound]);
}

/// The state of server-side encryption.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[allow(clippy::struct_excessive_bools, reason = "independent facts of the API")]
pub struct EncryptionStatus {
    /// Whether every new object that has no other encryption gets SSE-S3.
    pub encrypt_new_objects: bool,
    /// Whether the store has keys for SSE-S3 or SSE-KMS. Losing the master key then loses the objects that they encrypt.
    pub objects_depend_on_master_key: bool,
    /// Whether an administrator has confirmed a backup of the current master key.
    pub master_key_backed_up: bool,
    /// Whether the current master key comes from a rotation. A backup of the key from before that lacks it.
    #[serde(default)]
    pub master_key_rotated: bool,
    /// The master keys that this gateway holds or that the catalog uses, the current one first.
    pub master_keys: Vec<MasterKey>,
    /// Whether Vault still unwraps this gateway's master keys. Absent if none is wrapped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vault: Option<VaultCheck>,
}

impl EncryptionStatus {
    /// The next step, if a rotation has made the saved copy of the master key outdated.
    pub fn step_after_rotation(&self) -> Option<&'static str> {
        let is_embedded = self.master_keys.iter().any(|key| key.shares.is_some());
        let step = if is_embedded {
            "Run `cairn admin master-key export FILE`, keep that file, and run `cairn admin master-key confirm-backup`."
        } else {
            "Back up the master key file, and run `cairn admin master-key confirm-backup`."
        };
        (self.master_key_rotated && !self.master_key_backed_up).then_some(step)
    }
}

/// A gateway's last attempt to unwrap the ciphertexts that it started with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VaultCheck {
    /// The result.
    pub state: VaultState,
    /// Why it failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// The age of the result.
    pub age_seconds: u64,
}

/// Whether Vault unwraps the master keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum VaultState {
    /// It unwraps all of them.
    Unwraps,
    /// It is unreachable or sealed, or it denies access. Whether it can unwrap them is unknown.
    Unavailable,
    /// It lacks the transit key, or that key no longer decrypts a ciphertext. Running gateways may hold the last copy.
    Rejected,
}

/// Wraps the keys of the gateway's master key file again. Each absent field has the value of the gateway's configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RewrapMasterKeys {
    /// A Vault token that may encrypt and decrypt with the transit key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<Secret>,
    /// The URL of another Vault. It needs a token, and is accepted only while the gateway's Vault does not unwrap the keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vault_address: Option<String>,
    /// The absolute path of a CA certificate on the gateway's machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// The Vault namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// The path at which the transit engine is mounted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transit_mount: Option<String>,
    /// The name of the transit key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transit_key: Option<String>,
}

/// A master key, without its key material.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MasterKey {
    /// The key's ID, 16 hexadecimal digits.
    pub id: String,
    /// The key's role.
    pub state: MasterKeyState,
    /// Whether this gateway holds the key.
    pub available: bool,
    /// The number of access keys that it encrypts.
    pub access_keys: u64,
    /// The number of versions of the store key and of KMS keys that it encrypts.
    pub key_versions: u64,
    /// The key's form in this gateway's master key file. Absent if the file does not have it, or if there is no file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub in_file: Option<MasterKeyForm>,
    /// The number of zones that are known to hold a share of the key. Absent in clustered mode.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shares: Option<usize>,
}

/// How a master key file holds a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum MasterKeyForm {
    /// As hexadecimal digits.
    Plain,
    /// As a ciphertext of Vault's transit engine.
    Wrapped,
}

/// The role of a master key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum MasterKeyState {
    /// It encrypts new records.
    Current,
    /// It has never been current.
    Spare,
    /// It was current earlier, and still decrypts.
    Retired,
}

/// Changes the store's encryption setting.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SetEncryption {
    /// Whether every new object that has no other encryption gets SSE-S3. Existing objects stay as they are.
    pub encrypt_new_objects: bool,
}

/// A tenant's named key for SSE-KMS, without its key material.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct KmsKey {
    /// The key's name, which clients use as its key ID.
    pub name: String,
    /// The tenant's name.
    pub tenant: String,
    /// Whether objects can be read and written with the key.
    pub enabled: bool,
    /// The number of versions. The newest encrypts new objects.
    pub versions: usize,
    /// When the key was created (ISO 8601).
    pub created: String,
    /// When its newest version was created (ISO 8601).
    pub rotated: String,
}

/// Creates a KMS key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewKmsKey {
    /// 1 to 128 characters of A-Z, a-z, 0-9, `-`, `_` and `.`.
    pub name: String,
    /// The tenant's name. Defaults to the default tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
}
