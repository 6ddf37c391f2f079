//! Backs up a store while it serves, and restores all or a part of it (S5 to S7, S10, S11, ADR 44, ADR 59, ADR 126).
//!
//! A backup has what a [migration](crate::migration) copies: the rows of the copied tables, and one copy of each live blob. It
//! also has the bucket history. The rows come from one snapshot of each catalog database. Secrets stay encrypted, and the master
//! keys are not included.
//!
//! A run passes through `claim`, `rows`, `blobs` and `prune`. Below them, `catalog` and `records` encode the `files`, and
//! `destination` stores those on a `medium`.
//!
//! With a directory, all functions block on the disk. Do not call them from a task that serves requests.

mod blobs;
mod catalog;
mod cipher;
mod claim;
mod create;
mod destination;
mod files;
mod lookup;
mod medium;
mod needs;
mod pace;
mod partial;
mod prune;
mod records;
mod restore;
mod rows;
mod snapshot;

use std::io;
use std::path::{Path, PathBuf};

use cairn_catalog::CatalogError;
use cairn_replica::catalog_port::PortError;
use cairn_replica::transfer::TransferError;
use cairn_store::api::StoreError;
use cairn_types::codec::DecodeError;

pub use self::create::{BackupProgress, BackupRun, RunOptions, Start, has_saved_keys, record_completion, record_export};
pub use self::files::{ErasureCodedClass, Manifest, PROBE_PREFIX};
pub use self::medium::{Directory, Medium, MediumFuture, NewFile};
pub use self::needs::NamedObject;
pub use self::partial::{RestoreTarget, SavedBucket, SavedStore, Tally};
pub use self::restore::{Backup, Findings};
pub use self::snapshot::{Source, SourceCatalog};

/// Why a backup could not be created, verified or restored.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The operating system or the remote refused an operation on a file.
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
    /// The master keys lack one that the backup needs.
    #[error("{0}")]
    MissingKey(String),
    /// Any other reason, with the next step.
    #[error("{0}")]
    Refused(String),
}

impl From<PortError> for BackupError {
    fn from(error: PortError) -> Self {
        Self::Store(StoreError::Unavailable(error.0))
    }
}

type BackupResult<T> = Result<T, BackupError>;

/// Adds the path to an I/O error.
fn at(path: &Path) -> impl Fn(io::Error) -> BackupError {
    move |error| BackupError::Io(path.to_owned(), error)
}
