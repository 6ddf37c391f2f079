//! Notes that gateways share.

use bytes::Bytes;
use cairn_catalog::{FoundNote, NOTE_LENGTH_MAX, NOTE_NAME_LENGTH_MAX, SaveNote};

use super::{World, expect_refused};

fn save(name: &str, revision: u64, text: &'static [u8]) -> SaveNote {
    SaveNote { name: name.to_owned(), revision, text: Bytes::from_static(text) }
}

/// Of two writers that read the same revision, one succeeds and the other must read again.
pub async fn change_only_by_compare_and_swap(world: &World<'_>) {
    let catalog = &world.catalog;
    assert_eq!(catalog.note("store".to_owned()).await, Ok(None));
    assert_eq!(catalog.save_note(save("store", 1, b"late")).await, Ok(false), "the note does not exist yet");
    assert_eq!(catalog.save_note(save("store", 0, b"first")).await, Ok(true));
    assert_eq!(catalog.save_note(save("store", 0, b"second")).await, Ok(false));
    let found = catalog.note("store".to_owned()).await.unwrap();
    assert_eq!(found, Some(FoundNote { revision: 1, text: Bytes::from_static(b"first") }));
    assert_eq!(catalog.save_note(save("store", 1, b"")).await, Ok(true));
    let found = catalog.note("store".to_owned()).await.unwrap();
    assert_eq!(found, Some(FoundNote { revision: 2, text: Bytes::new() }), "an empty note exists");
    assert_eq!(catalog.note("stor".to_owned()).await, Ok(None), "names must match exactly");

    let racing = (0..16_u8).map(|writer| {
        let note = SaveNote { name: "race".to_owned(), revision: 0, text: Bytes::copy_from_slice(&[writer]) };
        catalog.save_note(note)
    });
    let saved = futures::future::join_all(racing).await.into_iter().map(Result::unwrap).filter(|saved| *saved).count();
    assert_eq!(saved, 1);
    assert_eq!(catalog.note("race".to_owned()).await.unwrap().unwrap().revision, 1);
}

/// Oversized notes are refused, and one of the maximum size is stored unchanged.
pub async fn have_size_limits(world: &World<'_>) {
    let catalog = &world.catalog;
    expect_refused(catalog.save_note(save("", 0, b"x")).await);
    expect_refused(catalog.save_note(save(&"x".repeat(NOTE_NAME_LENGTH_MAX + 1), 0, b"x")).await);
    let text = |length: usize| Bytes::from(vec![7; length]);
    let long = |length| SaveNote { name: "long".to_owned(), revision: 0, text: text(length) };
    expect_refused(catalog.save_note(long(NOTE_LENGTH_MAX + 1)).await);
    assert_eq!(catalog.save_note(long(NOTE_LENGTH_MAX)).await, Ok(true));
    assert_eq!(catalog.note("long".to_owned()).await.unwrap().unwrap().text, text(NOTE_LENGTH_MAX));
}
