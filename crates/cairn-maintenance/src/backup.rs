//! Backs up an embedded store while it serves, and builds a new store from the backup (S5 to S7, ADR 44, ADR 59).
//!
//! A backup has what a [migration](crate::migration) copies: the rows of the copied tables, and one copy of each live blob. The
//! rows come from one snapshot of the catalog. Secrets stay encrypted, and the master keys are not included.
//!
//! All functions block on the disk. Do not call them from a task that serves requests.

mod create;
mod files;
mod needs;
mod restore;
mod rows;

use std::io;
use std::path::{Path, PathBuf};

use cairn_catalog::CatalogError;
use cairn_replica::transfer::TransferError;
use cairn_store::api::StoreError;
use cairn_types::codec::DecodeError;

pub use self::create::{BackupProgress, BackupRun, last_backup_ms};
pub use self::files::{ErasureCodedClass, Manifest};
pub use self::needs::NamedObject;
pub use self::restore::{Backup, Findings};

/// Why a backup could not be created, verified or restored.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The operating system refused an operation on a file.
    #[error("{}: {}", .0.display(), .1)]
    Io(PathBuf, io::Error),
    /// A file of the backup is missing or corrupt.
    #[error("{} {}", .0.display(), .1)]
    Damaged(PathBuf, &'static str),
    /// A catalog call failed.
    #[error(transparent)]
    Catalog(#[from] CatalogError),
    /// The store is not available.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A row cannot be decoded.
    #[error(transparent)]
    Row(#[from] DecodeError),
    /// A chunk could not be written.
    #[error(transparent)]
    Chunk(#[from] TransferError),
    /// Any other reason, with the next step.
    #[error("{0}")]
    Refused(String),
}

type BackupResult<T> = Result<T, BackupError>;

/// Adds the path to an I/O error.
fn at(path: &Path) -> impl Fn(io::Error) -> BackupError {
    move |error| BackupError::Io(path.to_owned(), error)
}
