//! Access to the stored bytes of notes.

#![expect(clippy::disallowed_methods, reason = "compares the stored bytes")]

use cairn_catalog::notes::Note;
use cairn_catalog::{Catalog, InMemoryCatalog, Limits, SaveNote};
use cairn_disk::Environment;

/// A new catalog with one note.
pub async fn catalog_with(name: &str, text: &str) -> Box<dyn Catalog> {
    let catalog: Box<dyn Catalog> = Box::new(InMemoryCatalog::in_memory(Limits::default(), Environment::real().clock));
    assert_eq!(catalog.save_note(SaveNote { name: name.to_owned(), revision: 0, text: text.to_owned().into() }).await, Ok(true));
    catalog
}

/// Asserts that `note` loads this text from this name, and saves the value as the same text under the same name.
pub async fn assert_stable<T: Send + 'static>(note: impl Fn() -> Note<T>, name: &str, text: &str) {
    let value = note().load(&*catalog_with(name, text).await).await.unwrap().1.expect("the text must decode");
    let other = catalog_with("other", "").await;
    assert_eq!(note().save(&*other, 0, &value).await, Ok(true));
    assert_eq!(other.note(name.to_owned()).await.unwrap().expect("the name must be the same").text, text.to_owned());
}
