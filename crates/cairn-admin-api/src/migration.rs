//! The migration of a store to another one.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

crate::endpoint::endpoints! {
    /// Start or resume copying this store to another one. Admin socket only.
    StartMigration body(NewMigration) -> Migration, outage: Unaffected
        = post("/v1/migration", "start a migration").fails(&[Exists]).socket_only()
            .locking(&[crate::Lock::MasterKeys, crate::Lock::Directory]);

    /// Get the running or most recent migration.
    GetMigration -> Migration, outage: Unaffected = get("/v1/migration").fails(&[NotFound]);

    /// Stop the migration. The target keeps its data, so the migration can resume.
    StopMigration -> Migration, outage: Unaffected = delete("/v1/migration", "stop a migration").fails(&[NotFound, InUse]);

    /// Freeze writes, copy the rest and leave this store read-only. Poll `GET /v1/migration`.
    FinishMigration body(Empty) -> Migration, outage: Unaffected
        = post("/v1/migration/finish", "finish a migration").fails(&[NotFound, InUse])
            .locking(&[crate::Lock::MasterKeys, crate::Lock::Directory]);
}

/// A request to start or resume a migration to another store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewMigration {
    /// The absolute path of the target's configuration file, on this gateway's machine.
    pub configuration: String,
}

/// The current step of a migration, or its outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum MigrationState {
    /// Opening the target.
    Opening,
    /// Copying all data for the first time.
    Copying,
    /// The initial copy is complete. New changes are being copied.
    Following,
    /// Writes are frozen while the remaining changes are copied.
    Finishing,
    /// The migration is complete, and this store is read-only.
    Done,
    /// An administrator stopped the migration. It can be resumed.
    Stopped,
    /// The migration could not start. This store serves as before.
    Failed,
}

/// The progress or outcome of a migration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Migration {
    /// The current step, or the outcome.
    pub state: MigrationState,
    /// The target's configuration file.
    pub configuration: String,
    /// The elapsed time in seconds.
    pub seconds: u64,
    /// The number of complete passes over the catalog.
    pub passes: u64,
    /// Rows compared in the current pass.
    pub rows_compared: u64,
    /// Rows written to the target.
    pub rows_changed: u64,
    /// Rows written to the target in the last complete pass.
    pub rows_changed_last: u64,
    /// Blobs copied.
    pub blobs_copied: u64,
    /// Their size in bytes.
    pub bytes_copied: u64,
    /// The duration of the write freeze in milliseconds.
    pub stood_still_ms: u64,
    /// The error that is blocking or has ended the migration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}
