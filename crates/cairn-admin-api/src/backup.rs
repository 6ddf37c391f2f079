//! Backups of the store, and the export of its master keys.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Credentials, Secret};

/// The start of a destination that is a bucket.
pub const BACKUP_URL_SCHEME: &str = "s3://";

crate::endpoint::endpoints! {
    /// Start a backup. Poll `GET /v1/backup`. Admin socket only.
    StartBackup body(NewBackup) -> Backup, outage: Unaffected
        = post("/v1/backup", "start a backup").fails(&[Exists]).socket_only()
            .locking(&[crate::Lock::MasterKeys, crate::Lock::Directory]);

    /// Get the running or most recent backup.
    GetBackup -> Backup, outage: Unaffected = get("/v1/backup").fails(&[NotFound]);

    /// Stop the running backup. The earlier generations stay intact.
    StopBackup -> Backup, outage: Unaffected = delete("/v1/backup", "stop a backup").fails(&[NotFound]);

    /// Remove the schedule of backups.
    UnscheduleBackup -> BackupSchedule, outage: Unaffected
        = delete("/v1/backup/schedule", "remove the schedule of backups").fails(&[NotFound]);

    /// Start to restore or preview a part of a backup. Poll `GET /v1/backup/restore`, or it stops. Admin socket only.
    StartRestore body(NewRestore) -> Restore, outage: Unaffected
        = post("/v1/backup/restore", "restore from a backup").fails(&[Exists]).socket_only();

    /// Get this gateway's running or most recent restore. Admin socket only.
    GetRestore -> Restore, outage: Unaffected = get("/v1/backup/restore").fails(&[NotFound]).socket_only();

    /// Get the secret master keys of an embedded store. Admin socket only.
    ExportMasterKeys body(Empty) -> ExportedMasterKeys, outage: Unaffected
        = post("/v1/encryption/export-master-keys", "export the master keys").fails(&[InUse]).socket_only()
            .locking(&[crate::Lock::MasterKeys]);

    /// Record that exported master keys are saved, which completes backups. Admin socket only.
    RecordMasterKeyExport body(MasterKeyExport) -> Empty, outage: Unaffected
        = post("/v1/encryption/record-export", "record an export of the master keys").socket_only();
}

/// A request to back up the store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewBackup {
    /// The destination: an absolute path on the gateway's machine, whose parent must exist, or `s3://BUCKET/PREFIX`. The default
    /// is that of the schedule.
    #[serde(default)]
    pub directory: String,
    /// The S3 service of a destination that is a bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<BackupRemote>,
    /// For how long generations are kept. The default is the period of the destination's previous run, or 7 days.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_seconds: Option<u64>,
    /// A cron expression in UTC. If this run succeeds, the gateways repeat it at these times, in place of any other schedule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    /// The longest time for which deletion and compaction wait for the backup; 1 second to 7 days. The default is 6 hours.
    pub hold_seconds: Option<u64>,
    /// Continue a directory that this store wrote before it was copied or moved. The original can then no longer use it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub take_over: bool,
}

/// The S3 service that keeps a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BackupRemote {
    /// The URL of the S3 API.
    pub url: String,
    /// The region in signatures. The default is `us-east-1`.
    pub region: Option<String>,
    /// Whether the bucket goes into the host name instead of the path.
    #[serde(default)]
    pub virtual_hosted: bool,
    /// The CA certificates that verify the service, in PEM. The default is those of the gateway's system.
    pub ca: Option<String>,
    /// The access key.
    pub credentials: Credentials,
}

/// When and where the gateways back the store up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupSchedule {
    /// The cron expression, in UTC.
    pub cron: String,
    /// The destination.
    pub directory: String,
    /// The time of the next run (ISO 8601).
    pub next: String,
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
    /// The backup is durable, but needs a master key that may exist only in the store. Saving that key completes it.
    NeedsKey,
    /// The run failed or was stopped. The earlier generations are intact.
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
    /// The destination.
    pub directory: String,
    /// What the backup holds. Absent until the catalog has been copied.
    pub contents: Option<BackupContents>,
    /// The number of blobs that this run has copied.
    pub blobs_copied: u64,
    /// The bytes of blobs that this run has copied.
    pub bytes_copied: u64,
    /// The bytes of the blobs that the destination already had.
    pub bytes_reused: u64,
    /// The first 100 of the objects that the backup lacks.
    #[serde(default)]
    pub lacking: Vec<BackupObject>,
    /// The first 100 of the objects that the store has lost, and that the backup has kept from an earlier run.
    #[serde(default)]
    pub preserved: Vec<BackupObject>,
    /// Why the run failed.
    pub problem: Option<String>,
    /// Why expired generations or their files were not removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pruning_problem: Option<String>,
    /// When the store's last complete or partial backup was taken (ISO 8601).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_complete: Option<String>,
    /// Whether that was over two days ago.
    #[serde(default)]
    pub old: bool,
    /// The store's schedule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<BackupSchedule>,
}

/// What a backup holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupContents {
    /// The ID of the store.
    pub store: String,
    /// The number of the generation. It is 0 until the run has written it, and for a backup of release 0.7.0 or earlier.
    #[serde(default)]
    pub generation: u64,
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

/// A request to restore a tenant, a bucket or a prefix into the running store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct NewRestore {
    /// The backup's destination. The default is that of the schedule.
    pub directory: String,
    /// The S3 service of a destination that is a bucket.
    pub service: Option<BackupRemote>,
    /// The generation. The default is the newest.
    pub generation: Option<u64>,
    /// The tenant's name in the backup. The default is the default tenant.
    pub tenant: Option<String>,
    /// The bucket's name in the backup. The default is all buckets of the tenant.
    pub bucket: Option<String>,
    /// Selects the keys that start with this.
    pub prefix: String,
    /// The tenant that gets the buckets. The default is the same tenant.
    pub to_tenant: Option<String>,
    /// The bucket that gets the objects of `bucket`. The default is the one with the same name.
    pub to_bucket: Option<String>,
    /// Whether to restore. Otherwise it is a preview.
    pub apply: bool,
}

/// A restore of a part of a backup, or its preview.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Restore {
    /// Identifies it.
    pub id: String,
    /// Whether it has ended.
    pub finished: bool,
    /// The generation. Absent until it is opened.
    pub contents: Option<BackupContents>,
    /// The buckets that it has begun.
    pub buckets: Vec<RestoredBucket>,
    /// Why it has ended early.
    pub problem: Option<String>,
}

/// What a restore does with one bucket. The counts are those of versions and delete markers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct RestoredBucket {
    /// Its name in the running store.
    pub name: String,
    /// Whether the restore creates it.
    pub created: bool,
    /// The settings in the backup that the created bucket does not get.
    pub omitted_settings: Vec<String>,
    /// Whether the existing bucket may let anonymous clients read objects.
    pub public: bool,
    /// Whether the existing bucket has lifecycle rules, which apply to the restored versions by their original dates.
    pub has_lifecycle_rules: bool,
    /// Whether the existing bucket lacks the Object Lock that the versions had.
    pub drops_locks: bool,
    /// Those that the restore adds.
    pub restored: u64,
    /// Their size in bytes.
    pub bytes: u64,
    /// Those that the bucket already has.
    pub present: u64,
    /// Those that are left out, because another version would have to give way.
    pub skipped: u64,
    /// The objects that a later delete marker hides.
    pub hidden: u64,
    /// Those that cannot be restored.
    pub failed: u64,
    /// The first 100 causes, or why the bucket is left out.
    pub problems: Vec<String>,
}

/// An export that has reached its file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct MasterKeyExport {
    /// The ID of its first key.
    pub id: String,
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
