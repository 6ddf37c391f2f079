//! Decides whether a gateway may serve a store that is involved in a migration or a restore.

use std::time::Duration;

use cairn_catalog::notes::{MIGRATION, MigrationMark};
use cairn_catalog::{Catalog, CatalogError};

/// A cutover whose session has had no heartbeat for this long counts as abandoned.
const CUTOVER_SESSION_TIMEOUT: Duration = Duration::from_secs(60);

/// A store's migration state, from its note.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MigrationState {
    /// No migration: the store may be served.
    No,
    /// The store is the target of an unfinished migration.
    Filling,
    /// The store has been migrated away.
    Migrated,
    /// The store's cutover is in progress.
    Ending,
    /// The store is the target of an unfinished restore from a backup.
    Restoring,
}

/// Reads the migration state, which decides whether a store may be served.
pub async fn moved(catalog: &Catalog) -> Result<MigrationState, CatalogError> {
    Ok(match MIGRATION.load(catalog).await?.1.unwrap_or(MigrationMark::Clear) {
        MigrationMark::Clear => MigrationState::No,
        // An embedded store has one process at a time, so the process that ran the cutover has exited.
        MigrationMark::Cutover(_) if !catalog.is_shared() => MigrationState::No,
        MigrationMark::Cutover(session) => {
            let now = catalog.time().await?;
            let open = catalog.sessions().await?.open;
            let cutover_session = open.iter().find(|(open, _)| *open == session);
            let is_alive = cutover_session.is_some_and(|(_, record)| now.since(record.heartbeat) < CUTOVER_SESSION_TIMEOUT);
            if is_alive { MigrationState::Ending } else { MigrationState::No }
        }
        MigrationMark::Migrated => MigrationState::Migrated,
        MigrationMark::Restoring => MigrationState::Restoring,
        MigrationMark::Filling(_) => MigrationState::Filling,
    })
}

/// Clears a store's migration state.
pub async fn clear_migration_state(catalog: &Catalog) -> Result<(), CatalogError> {
    // This runs at every start, and there is rarely anything to clear. The closure then returns `None`, which skips the write.
    MIGRATION.update(catalog, |mark| (mark? != MigrationMark::Clear).then_some(MigrationMark::Clear)).await.map(drop)
}
