//! The behaviour of a catalog that may have lost commits (rule P5).

use cairn_catalog::{CatalogError, ChunkLocation, Generations, ListPendingDeletion, MoveLocatorsBatch, OpenSession};
use cairn_types::records::ZoneSet;
use cairn_types::{BlobId, ChunkId, ZoneIndex};

use super::{World, replica};

/// A restored catalog reports no garbage until an administrator has reviewed that restore (P5).
pub async fn collects_nothing_until_a_review(world: &World<'_>) {
    let catalog = &world.catalog;
    let new = catalog.generations().await.unwrap();
    assert!(!new.has_unreviewed_loss(), "{new:?}: a new catalog has lost nothing");
    world.put_blobs("deleted", 1, &[5]).await;
    world.delete("deleted", None).await.unwrap();
    world.subject.pass(catalog.limits().garbage_grace * 2).await;
    let due = async || {
        let request = ListPendingDeletion { zones: ZoneSet::ALL, from: None, limit: 2, lead: std::time::Duration::ZERO };
        catalog.blobs_pending_deletion(request).await.unwrap().blobs.len()
    };
    assert_eq!(due().await, 1);
    catalog.close_session(world.session).await.unwrap();
    assert!(catalog.sessions().await.unwrap().is_closed(world.session));
    let chunk = ChunkId { blob: BlobId { session: world.session, counter: u64::MAX }, ordinal: 0 };
    let copy = ChunkLocation { chunk, zone: ZoneIndex(0), replica: replica(1, "somewhere") };
    assert_eq!(catalog.are_referenced(vec![copy.clone()]).await, Ok(vec![false]));
    catalog.note_restored().await.unwrap();
    let restored = catalog.generations().await.unwrap();
    assert!(restored.has_unreviewed_loss() && restored.now > new.now, "{restored:?}");
    // The generation shows that earlier decisions are stale.
    assert!(catalog.sessions().await.unwrap().generation > 0);
    assert_eq!(catalog.zones().await.unwrap().generation, catalog.sessions().await.unwrap().generation);
    for _ in 0..2 {
        assert!(!catalog.sessions().await.unwrap().is_closed(world.session));
        assert_eq!(catalog.are_referenced(vec![copy.clone()]).await, Ok(vec![true]), "every chunk must count as referenced");
        assert_eq!(due().await, 0, "the original may still reference the deleted object");
        // A review of the earlier generation has no effect.
        catalog.note_reviewed(new).await.unwrap();
    }
    let session = catalog.open_session(OpenSession { gateway: "next".to_owned() }).await.unwrap();
    assert!(session.0 > world.session.0 + 1_000_000, "{session:?} may be a reused id");
    let nothing = MoveLocatorsBatch { session, moves: Vec::new(), index_keys: Vec::new() };
    assert!(matches!(catalog.move_locators(nothing.clone()).await, Err(CatalogError::Unavailable(_))));
    let yet_to_come = Generations { now: restored.now + 1, ..restored };
    assert!(matches!(catalog.note_reviewed(yet_to_come).await, Err(CatalogError::Refused(_))));
    catalog.note_reviewed(restored).await.unwrap();
    assert!(!catalog.generations().await.unwrap().has_unreviewed_loss());
    assert!(catalog.sessions().await.unwrap().is_closed(world.session));
    assert_eq!(catalog.are_referenced(vec![copy]).await, Ok(vec![false]));
    assert_eq!(due().await, 1);
    catalog.move_locators(nothing).await.unwrap();
}

/// S8: a skip leaves the numbers unused, and needs no review.
pub async fn skips_sequence_numbers(world: &World<'_>) {
    let catalog = &world.catalog;
    let before = catalog.assigned_numbers().await.unwrap().sequence;
    catalog.skip_numbers((1 << 31) + 7).await.unwrap();
    let skipped = catalog.assigned_numbers().await.unwrap().sequence;
    assert!(skipped >= before + (1 << 31) + 7, "{before} to {skipped}");
    world.put_blobs("after", 1, &[5]).await;
    assert!(catalog.assigned_numbers().await.unwrap().sequence > skipped);
    assert!(!catalog.generations().await.unwrap().has_unreviewed_loss());
}

/// T1: a migration can move its target's time forward, but not back. Commits continue from the new time.
pub async fn time_is_advanced_on_request(world: &World<'_>) {
    let catalog = &world.catalog;
    let before = catalog.time().await.unwrap();
    let later = before.after(std::time::Duration::from_mins(30));
    catalog.advance_time(later).await.unwrap();
    catalog.advance_time(before).await.unwrap();
    assert!(catalog.time().await.unwrap() >= later);
    let session = catalog.open_session(OpenSession { gateway: "next".to_owned() }).await.unwrap();
    let open = catalog.sessions().await.unwrap().open;
    assert!(open.iter().any(|(id, record)| *id == session && record.opened >= later), "{open:?}");
    assert!(!catalog.generations().await.unwrap().has_unreviewed_loss());
}
