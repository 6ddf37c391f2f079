//! Notes that gateways share.

use bytes::Bytes;
use cairn_catalog::notes::VOLUME_INDEX;
use cairn_catalog::{
    AddLocatorsBatch, FoundNote, ImportRows, ImportedRow, ListNoteEntries, MoveLocatorsBatch, NOTE_LENGTH_MAX,
    NOTE_NAME_LENGTH_MAX, SaveNote, SaveNoteEntries,
};
use cairn_types::StoreFormat;

use super::{World, expect_refused};
use crate::notes::UntypedNotes;

fn save(name: &str, revision: u64, text: &'static [u8]) -> SaveNote {
    SaveNote { name: name.to_owned(), revision, text: Bytes::from_static(text) }
}

/// Of two writers that read the same revision, one succeeds and the other must read again.
pub async fn change_only_by_compare_and_swap(world: &World<'_>) {
    let catalog = &world.catalog;
    assert_eq!(UntypedNotes(catalog).note("store".to_owned()).await, Ok(None));
    assert_eq!(UntypedNotes(catalog).save_note(save("store", 1, b"late")).await, Ok(false), "the note does not exist yet");
    assert_eq!(UntypedNotes(catalog).save_note(save("store", 0, b"first")).await, Ok(true));
    assert_eq!(UntypedNotes(catalog).save_note(save("store", 0, b"second")).await, Ok(false));
    let found = UntypedNotes(catalog).note("store".to_owned()).await.unwrap();
    assert_eq!(found, Some(FoundNote { revision: 1, text: Bytes::from_static(b"first") }));
    assert_eq!(UntypedNotes(catalog).save_note(save("store", 1, b"")).await, Ok(true));
    let found = UntypedNotes(catalog).note("store".to_owned()).await.unwrap();
    assert_eq!(found, Some(FoundNote { revision: 2, text: Bytes::new() }), "an empty note exists");
    assert_eq!(UntypedNotes(catalog).note("stor".to_owned()).await, Ok(None), "names must match exactly");

    let racing = (0..16_u8).map(|writer| {
        let note = SaveNote { name: "race".to_owned(), revision: 0, text: Bytes::copy_from_slice(&[writer]) };
        UntypedNotes(catalog).save_note(note)
    });
    let saved = futures::future::join_all(racing).await.into_iter().map(Result::unwrap).filter(|saved| *saved).count();
    assert_eq!(saved, 1);
    assert_eq!(UntypedNotes(catalog).note("race".to_owned()).await.unwrap().unwrap().revision, 1);
}

/// Oversized notes are refused, and one of the maximum size is stored unchanged.
pub async fn have_size_limits(world: &World<'_>) {
    let catalog = &world.catalog;
    expect_refused(UntypedNotes(catalog).save_note(save("", 0, b"x")).await);
    expect_refused(UntypedNotes(catalog).save_note(save(&"x".repeat(NOTE_NAME_LENGTH_MAX + 1), 0, b"x")).await);
    let text = |length: usize| Bytes::from(vec![7; length]);
    let long = |length| SaveNote { name: "long".to_owned(), revision: 0, text: text(length) };
    expect_refused(UntypedNotes(catalog).save_note(long(NOTE_LENGTH_MAX + 1)).await);
    assert_eq!(UntypedNotes(catalog).save_note(long(NOTE_LENGTH_MAX)).await, Ok(true));
    assert_eq!(UntypedNotes(catalog).note("long".to_owned()).await.unwrap().unwrap().text, text(NOTE_LENGTH_MAX));
}

/// U1, P5: entries need format 3, and change only together with their note.
pub async fn change_their_entries_atomically(world: &World<'_>) {
    let catalog = &world.catalog;
    let text = |text: &'static str| Bytes::from_static(text.as_bytes());
    let change = async |name, revision, generation, changes: &[(&'static str, Option<&'static str>)]| {
        let changes = changes.iter().map(|(key, value)| (text(key), value.map(text))).collect();
        UntypedNotes(catalog)
            .save_note_entries(SaveNoteEntries { note: save(name, revision, b"head"), generation, changes })
            .await
    };
    let list = async |prefix, from, limit| {
        let request = ListNoteEntries { name: "a".to_owned(), prefix: text(prefix), from: text(from), limit };
        let found = UntypedNotes(catalog).note_entries(request).await.unwrap();
        let entries = found.page.entries.iter().map(|(key, value)| String::from_utf8([&key[..], value].concat()).unwrap());
        (found.note.map(|note| note.revision), entries.collect::<Vec<_>>().join(" "), found.page.is_truncated)
    };
    assert_eq!(list("", "", 9).await, (None, String::new(), false));
    catalog.raise_format(StoreFormat::OLDEST).await.unwrap();
    let generation = catalog.zones().await.unwrap().generation;
    assert_eq!(change("a", 0, Some(generation), &[("x1", Some("A")), ("x2", Some("B")), ("y", Some("C"))]).await, Ok(true));
    assert_eq!(change("ax", 0, None, &[("3", Some("of another note"))]).await, Ok(true));
    assert_eq!(change("a", 0, None, &[("x1", None)]).await, Ok(false), "the revision is old");
    assert_eq!(change("a", 1, Some(generation + 1), &[("x1", None)]).await, Ok(false), "the generation differs");
    assert_eq!(list("", "", 2).await, (Some(1), "x1A x2B".to_owned(), true));
    assert_eq!(list("x", "x2", 2).await, (Some(1), "x2B".to_owned(), false));
    assert_eq!(change("a", 1, None, &[("x1", None), ("y", Some("D"))]).await, Ok(true));
    assert_eq!(list("", "", 9).await, (Some(2), "x2B yD".to_owned(), false));
}

/// B8: a commit of locators writes its index entries, and a migration makes the index job start again.
pub async fn hold_the_index_by_volume(world: &World<'_>) {
    let catalog = &world.catalog;
    let session = world.session;
    let index = async || {
        let request = ListNoteEntries { name: VOLUME_INDEX.name.to_owned(), prefix: Bytes::new(), from: Bytes::new(), limit: 9 };
        UntypedNotes(catalog).note_entries(request).await.unwrap()
    };
    let add = async |key: &'static [u8]| {
        let batch = AddLocatorsBatch { session, additions: Vec::new(), index_keys: vec![Bytes::from_static(key)] };
        catalog.add_locators(batch).await.unwrap();
    };
    catalog.raise_format(StoreFormat::OLDEST).await.unwrap();
    add(b"added").await;
    let batch = MoveLocatorsBatch { session, moves: Vec::new(), index_keys: vec![Bytes::from_static(b"moved")] };
    catalog.move_locators(batch).await.unwrap();
    assert_eq!(index().await.page.entries.into_iter().map(|(key, _)| key).collect::<Vec<_>>(), ["added", "moved"]);
    assert_eq!(UntypedNotes(catalog).save_note(save(VOLUME_INDEX.name, 0, b"a cursor")).await, Ok(true));
    let rows = vec![ImportedRow::Blob { id: world.blob_id(), record: None }];
    catalog.import_rows(ImportRows { session, rows }).await.unwrap();
    assert_eq!(index().await.note, Some(FoundNote { revision: 2, text: Bytes::new() }));
}
