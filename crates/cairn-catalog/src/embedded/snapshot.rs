//! Lets the state machine read from a snapshot of the key-value store.

use std::ops::Bound;

use bytes::Bytes;

use super::keyvalue::{KeyValueError, Snapshot};
use crate::state::reader::{RowIterator, StateReader, Table};
use crate::{CatalogError, CatalogResult};

impl From<KeyValueError> for CatalogError {
    fn from(error: KeyValueError) -> Self {
        match error {
            // The files' names stay in the log: this text reaches clients.
            KeyValueError::Corrupt { detail, .. } => Self::Corrupt(detail),
            KeyValueError::Io { source, .. } => Self::Unavailable(format!("the catalog's files: {source}")),
            KeyValueError::Stalled { detail } => Self::Busy(detail),
            KeyValueError::TooLong { .. } => Self::Refused(error.to_string()),
            KeyValueError::InUse { .. } | KeyValueError::OutOfOrder { .. } | KeyValueError::FreeSpaceChanged => {
                Self::Unavailable("the catalog's store is not in order".to_owned())
            }
        }
    }
}

impl StateReader for dyn Snapshot + '_ {
    fn get(&self, table: Table, key: &[u8]) -> CatalogResult<Option<Bytes>> {
        Ok(Snapshot::get(self, table, key)?)
    }

    fn range(&self, table: Table, from: Bound<&[u8]>, to: Bound<&[u8]>) -> RowIterator<'_> {
        Box::new(Snapshot::range(self, table, from, to).map(|row| row.map_err(CatalogError::from)))
    }

    fn skip_to(&self, table: Table, from: &[u8], to: Bound<&[u8]>) -> RowIterator<'_> {
        Box::new(Snapshot::skip_to(self, table, from, to).map(|row| row.map_err(CatalogError::from)))
    }
}

impl StateReader for Box<dyn Snapshot> {
    fn get(&self, table: Table, key: &[u8]) -> CatalogResult<Option<Bytes>> {
        StateReader::get(self.as_ref(), table, key)
    }

    fn range(&self, table: Table, from: Bound<&[u8]>, to: Bound<&[u8]>) -> RowIterator<'_> {
        StateReader::range(self.as_ref(), table, from, to)
    }

    fn skip_to(&self, table: Table, from: &[u8], to: Bound<&[u8]>) -> RowIterator<'_> {
        StateReader::skip_to(self.as_ref(), table, from, to)
    }
}
