//! Notes: named values that are updated by compare-and-swap, and their entries.

use std::ops::Bound;

use bytes::Bytes;

use super::reader::StateReader;
use super::tables::{Key, META_GENERATION, NOTE_ENTRIES, NOTES, number_value, prefix_end, read_number};
use super::transaction::Transaction;
use crate::notes::VOLUME_INDEX;
use crate::{
    CatalogError, CatalogResult, FoundNote, ListNoteEntries, NOTE_LENGTH_MAX, NOTE_NAME_LENGTH_MAX, NoteEntries, Page, SaveNote,
    SaveNoteEntries,
};

/// See [`crate::Catalog::note`].
pub(super) fn find(reader: &(impl StateReader + ?Sized), name: &str) -> CatalogResult<Option<FoundNote>> {
    reader.get(NOTES, name.as_bytes())?.as_ref().map(from_row).transpose()
}

/// Splits the value of a note's row into its revision and its text.
pub(crate) fn from_row(row: &Bytes) -> CatalogResult<FoundNote> {
    let revision = row.get(..8).ok_or_else(|| CatalogError::Corrupt("a note has no revision".to_owned()))?;
    Ok(FoundNote { revision: read_number(revision)?, text: row.slice(8..) })
}

/// See [`crate::Catalog::save_note`].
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

pub(crate) fn entry_key(name: &str, key: &[u8]) -> Bytes {
    Key::default().then_escaped(name.as_bytes()).then(key).bytes()
}

/// The first row key of a listing, and the key before which it ends.
pub(crate) fn range_of(request: &ListNoteEntries) -> (Vec<u8>, Option<Vec<u8>>) {
    let from = entry_key(&request.name, (&request.from).max(&request.prefix));
    (from.to_vec(), prefix_end(&entry_key(&request.name, &request.prefix)))
}

/// See [`crate::Catalog::note_entries`].
pub(super) fn entries(reader: &dyn StateReader, limit_max: u32, request: &ListNoteEntries) -> CatalogResult<NoteEntries> {
    let limit = request.limit.min(limit_max) as usize;
    let name_length = entry_key(&request.name, &[]).len();
    let (from, to) = range_of(request);
    let rows = reader.range(NOTE_ENTRIES, Bound::Included(&from), to.as_deref().map_or(Bound::Unbounded, Bound::Excluded));
    let entry = |row: CatalogResult<(Bytes, Bytes)>| row.map(|(key, value)| (key.slice(name_length..), value));
    let mut entries: Vec<_> = rows.take(limit + 1).map(entry).collect::<CatalogResult<_>>()?;
    let is_truncated = entries.len() > limit;
    entries.truncate(limit);
    Ok(NoteEntries { note: find(reader, &request.name)?, page: Page { entries, is_truncated } })
}

/// See [`crate::Catalog::save_note_entries`].
pub(super) fn save_entries(transaction: &mut Transaction<'_>, request: SaveNoteEntries) -> CatalogResult<bool> {
    let SaveNoteEntries { note, generation, changes } = request;
    let name = note.name.clone();
    let current = transaction.meta(META_GENERATION)?;
    let has_generation_changed = generation.is_some_and(|generation| generation != current);
    if has_generation_changed || !save(transaction, note)? {
        return Ok(false);
    }
    for (key, value) in changes {
        match value {
            Some(value) => transaction.put(NOTE_ENTRIES, entry_key(&name, &key), value),
            None => transaction.delete(NOTE_ENTRIES, entry_key(&name, &key)),
        }
    }
    Ok(true)
}

/// Adds rows to the index by volume (B8).
pub(super) fn index_volumes(transaction: &mut Transaction<'_>, keys: &[Bytes]) {
    for key in keys {
        transaction.put(NOTE_ENTRIES, entry_key(VOLUME_INDEX.name, key), Bytes::new());
    }
}

/// Makes the index job start again, because blobs were added behind its cursor (B8).
pub(super) fn restart_volume_index(transaction: &mut Transaction<'_>) -> CatalogResult<()> {
    let revision = find(transaction, VOLUME_INDEX.name)?.map_or(0, |note| note.revision);
    save(transaction, SaveNote { name: VOLUME_INDEX.name.to_owned(), revision, text: Bytes::new() }).map(drop)
}
