//! Access to the stored bytes of notes.

use cairn_catalog::notes::Note;
use cairn_catalog::state::{Command, Outcome, Query, QueryResult};
use cairn_catalog::{
    Catalog, CatalogResult, FoundNote, InMemoryCatalog, Limits, ListNoteEntries, NoteEntries, SaveNote, SaveNoteEntries,
};
use cairn_disk::Environment;

/// The operations on the bytes of notes, for which the catalog has no public methods.
#[derive(Clone, Copy)]
pub(crate) struct UntypedNotes<'a>(pub &'a Catalog);

impl UntypedNotes<'_> {
    pub async fn note(self, name: String) -> CatalogResult<Option<FoundNote>> {
        match self.0.query(Query::Note(name)).await? {
            QueryResult::Note(found) => Ok(found),
            other => panic!("unexpected response: {other:?}"),
        }
    }

    pub async fn note_entries(self, request: ListNoteEntries) -> CatalogResult<NoteEntries> {
        match self.0.query(Query::NoteEntries(request)).await? {
            QueryResult::NoteEntries(found) => Ok(found),
            other => panic!("unexpected response: {other:?}"),
        }
    }

    pub async fn save_note(self, request: SaveNote) -> CatalogResult<bool> {
        match self.0.submit(Command::SaveNote(request), None).await? {
            Outcome::SaveNote(is_saved) => Ok(is_saved),
            other => panic!("unexpected response: {other:?}"),
        }
    }

    pub async fn save_note_entries(self, request: SaveNoteEntries) -> CatalogResult<bool> {
        match self.0.submit(Command::SaveNoteEntries(request), None).await? {
            Outcome::SaveNoteEntries(is_saved) => Ok(is_saved),
            other => panic!("unexpected response: {other:?}"),
        }
    }
}

/// A new catalog with one note.
pub async fn catalog_with(name: &str, text: &str) -> Box<Catalog> {
    let catalog: Box<Catalog> = Box::new(InMemoryCatalog::in_memory(Limits::default(), Environment::real().clock));
    assert_eq!(
        UntypedNotes(&catalog).save_note(SaveNote { name: name.to_owned(), revision: 0, text: text.to_owned().into() }).await,
        Ok(true)
    );
    catalog
}

/// Asserts that `note` loads this text from this name, and saves the value as the same text under the same name.
pub async fn assert_stable<T: Send + 'static>(note: impl Fn() -> Note<T>, name: &str, text: &str) {
    let value = note().load(&*catalog_with(name, text).await).await.unwrap().1.expect("the text must decode");
    let other = catalog_with("other", "").await;
    assert_eq!(note().save(&*other, 0, &value).await, Ok(true));
    let stored = UntypedNotes(&other).note(name.to_owned()).await.unwrap();
    assert_eq!(stored.expect("the name must be the same").text, text.to_owned());
}
