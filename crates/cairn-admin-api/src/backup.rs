//! Backups of an embedded store, and the export of its master keys.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Secret;

crate::endpoint::endpoints! {
    /// Start a backup of an embedded store. Poll `GET /v1/backup`. Admin socket only.
    StartBackup body(NewBackup) -> Backup, outage: Unaffected
        = post("/v1/backup", "start a backup").fails(&[Exists]).socket_only()
            .locking(&[crate::Lock::MasterKeys, crate::Lock::Directory]);

    /// Get the running or most recent backup.
    GetBackup -> Backup, outage: Unaffected = get("/v1/backup").fails(&[NotFound]);

    /// Stop the running backup. The previous backup stays intact.
    StopBackup -> Backup, outage: Unaffected = delete("/v1/backup", "stop a backup").fails(&[NotFound]);

    /// Get the secret master keys of an embedded store. Admin socket only.
    ExportMasterKeys body(Empty) -> ExportedMasterKeys, outage: Unaffected
        = post("/v1/encryption/export-master-keys", "export the master keys").fails(&[InUse]).socket_only()
            .locking(&[crate::Lock::MasterKeys]);
}

/// A request to back up an embedded store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewBackup {
    /// The absolute path of the backup directory, on the gateway's machine. Its parent must exist.
    pub directory: String,
    /// The longest time for which deletion and compaction wait for the backup; 1 second to 7 days. The default is 6 hours.
    pub hold_seconds: Option<u64>,
    /// Continue a directory that this store wrote before it was copied or moved. The original can then no longer use it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub take_over: bool,
}

/// Whether a backup is running, or its outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum BackupState {
    /// The gateway is copying.
    Running,
    /// The backup is complete and durable.
    Done,
    /// The backup is durable, and has everything but some objects whose loss is accepted.
    Partial,
    /// The run failed or was stopped. A previous backup in the directory is intact.
    Failed,
}

/// One run of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Backup {
    /// Identifies the run.
    pub id: String,
    /// Whether it is running, or its outcome.
    pub state: BackupState,
    /// The backup directory.
    pub directory: String,
    /// What the backup holds. Absent until the catalog has been copied.
    pub contents: Option<BackupContents>,
    /// The number of blobs that this run has copied.
    pub blobs_copied: u64,
    /// The bytes of blobs that this run has copied.
    pub bytes_copied: u64,
    /// The bytes of the blobs that the directory already had.
    pub bytes_reused: u64,
    /// The first 100 of the objects that the backup lacks.
    #[serde(default)]
    pub lacking: Vec<BackupObject>,
    /// The first 100 of the objects that the store has lost, and that the backup has kept from an earlier run.
    #[serde(default)]
    pub preserved: Vec<BackupObject>,
    /// Why the run failed.
    pub problem: Option<String>,
}

/// What a backup holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupContents {
    /// The ID of the store.
    pub store: String,
    /// The backup has every write that was acknowledged before this time (ISO 8601).
    pub taken: String,
    /// The number of catalog rows. They include the data of small objects.
    pub rows: u64,
    /// The number of blobs.
    pub blobs: u64,
    /// Their total size in bytes.
    pub blob_bytes: u64,
    /// The IDs of the master keys that a restore needs.
    pub master_keys: Vec<String>,
    /// The number of versions and incomplete uploads whose data was lost, and is not in the backup.
    #[serde(default)]
    pub lacking_objects: u64,
}

/// An object version or an incomplete upload in a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupObject {
    /// The name of its tenant.
    pub tenant: String,
    /// The name of its bucket.
    pub bucket: String,
    /// Its key.
    pub key: String,
    /// The ID of a version.
    pub version_id: Option<String>,
    /// The ID of an incomplete upload.
    pub upload_id: Option<String>,
}

/// A master key with its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ExportedMasterKey {
    /// The key's ID.
    pub id: String,
    /// The key, as 64 hexadecimal digits, or as Vault's ciphertext if it is wrapped.
    pub key: Secret,
}

/// The contents of a master key file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ExportedMasterKeys {
    /// The ID of the store.
    pub store: String,
    /// The keys. An export has the current one first.
    pub keys: Vec<ExportedMasterKey>,
    /// Why Vault could not confirm that it unwraps the wrapped keys. If this is present, they may be useless.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unverified: Option<String>,
}
