//! Notes: named values that are updated by compare-and-swap.

use bytes::Bytes;

use super::reader::StateReader;
use super::tables::{NOTES, number_value, read_number};
use super::transaction::Transaction;
use crate::{CatalogError, CatalogResult, FoundNote, NOTE_LENGTH_MAX, NOTE_NAME_LENGTH_MAX, SaveNote};

/// See [`crate::SessionCatalog::note`].
pub(super) fn find(reader: &(impl StateReader + ?Sized), name: &str) -> CatalogResult<Option<FoundNote>> {
    let Some(row) = reader.get(NOTES, name.as_bytes())? else { return Ok(None) };
    let revision = row.get(..8).ok_or_else(|| CatalogError::Corrupt("a note has no revision".to_owned()))?;
    Ok(Some(FoundNote { revision: read_number(revision)?, text: row.slice(8..) }))
}

/// See [`crate::SessionCatalog::save_note`].
pub(super) fn save(transaction: &mut Transaction<'_>, request: SaveNote) -> CatalogResult<bool> {
    let SaveNote { name, revision, text } = request;
    if name.is_empty() || name.len() > NOTE_NAME_LENGTH_MAX {
        return Err(CatalogError::Refused("the note's name is empty or too long".to_owned()));
    }
    if text.len() > NOTE_LENGTH_MAX {
        return Err(CatalogError::Refused(format!("the note has {} bytes; the limit is {NOTE_LENGTH_MAX}", text.len())));
    }
    if find(transaction, &name)?.map_or(0, |found| found.revision) != revision {
        return Ok(false);
    }
    let row = [&number_value(revision + 1)[..], &text].concat();
    transaction.put(NOTES, Bytes::from(name), Bytes::from(row));
    Ok(true)
}
