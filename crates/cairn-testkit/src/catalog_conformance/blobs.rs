//! Sessions, zones and blobs (rules B2 to B5, S1, S2).

use std::time::Duration;

use cairn_catalog::{
    AddLocators, AddLocatorsBatch, AddOutcome, AdvanceRebuild, CatalogError, ChunkLocation, ClearLocators, ClearLocatorsBatch,
    CloseSilentSessions, ConfirmDeletions, ListBlobs, ListIncomplete, ListPendingDeletion, MoveLocator, MoveLocatorsBatch,
    NewBlob, NewContent, OpenSession, RetireIncarnation,
};
use cairn_types::records::{Replica, ZoneSet};
use cairn_types::{BlobId, ChunkId, Incarnation, SessionId, ZoneIndex};

use super::{World, expect_error, expect_refused, replica};

const ZONE_A: ZoneIndex = ZoneIndex(0);
const ZONE_B: ZoneIndex = ZoneIndex(1);
const ZONE_C: ZoneIndex = ZoneIndex(2);

fn zones(zones: &[ZoneIndex]) -> ZoneSet {
    zones.iter().copied().collect()
}

async fn commit(world: &World<'_>, name: &str, blob: NewBlob) -> Result<BlobId, CatalogError> {
    let id = blob.id;
    world.catalog.commits().put_version(world.put_request(name, 1, NewContent::Blobs(vec![blob]))).await.map(|_| id)
}

async fn incomplete(world: &World<'_>, zones: ZoneSet) -> Vec<BlobId> {
    let mut found = Vec::new();
    let mut from = None;
    loop {
        let page = world.catalog.incomplete_blobs(ListIncomplete { zones, from, limit: 2 }).await.unwrap();
        found.extend(page.blobs.iter().map(|(id, _)| *id));
        match page.next {
            Some(next) => from = Some(next),
            None => return found,
        }
    }
}

async fn pending_deletion(world: &World<'_>, zones: ZoneSet) -> Vec<BlobId> {
    let mut found = Vec::new();
    let mut from = None;
    loop {
        let page = world
            .catalog
            .blobs_pending_deletion(ListPendingDeletion { zones, from, limit: 2, lead: Duration::ZERO })
            .await
            .unwrap();
        found.extend(page.blobs.iter().map(|(id, _)| *id));
        match page.next {
            Some(next) => from = Some(next),
            None => return found,
        }
    }
}

fn addition(blob: BlobId, zone: ZoneIndex, replicas: &[(u32, Replica)]) -> AddLocators {
    AddLocators { blob, zone, replicas: replicas.to_vec() }
}

async fn add(world: &World<'_>, session: SessionId, addition: AddLocators) -> Result<AddOutcome, CatalogError> {
    let batch = AddLocatorsBatch { session, additions: vec![addition], index_keys: Vec::new() };
    world.catalog.add_locators(batch).await.map(|outcomes| outcomes[0])
}

/// A closed session commits nothing of any kind (S2).
pub async fn refuses_closed_sessions(world: &World<'_>) {
    let upload = super::uploads::create(world, "u").await;
    let written = world.put("a", 1, "x").await;
    let blob = commit(world, "b", world.blob(&[1], &[0, 1])).await.unwrap();
    let other = world.catalog.open_session(OpenSession { gateway: "other".to_owned() }).await.unwrap();
    assert!(other > world.session);
    assert_eq!(world.catalog.heartbeat_session(world.session).await, Ok(true));
    world.catalog.close_session(world.session).await.unwrap();
    world.catalog.close_session(world.session).await.unwrap();
    assert_eq!(world.catalog.heartbeat_session(world.session).await, Ok(false));
    let view = world.catalog.sessions().await.unwrap();
    assert_eq!(view.newest, other);
    assert_eq!(view.open.iter().map(|(id, _)| *id).collect::<Vec<_>>(), [other]);
    assert!(view.is_closed(world.session) && !view.is_closed(other) && !view.is_closed(SessionId(other.0 + 1)));

    let closed = CatalogError::SessionClosed;
    expect_error(commit(world, "c", world.blob(&[1], &[0, 1, 2])).await, &closed);
    let content = NewContent::Blobs(vec![world.blob(&[1], &[0, 1, 2])]);
    expect_error(super::uploads::put_part(world, &upload, 1, content).await, &closed);
    let position = replica(1, "late");
    expect_error(add(world, world.session, addition(blob, ZONE_C, &[(0, position)])).await, &closed);
    let copy = cairn_catalog::CopyVersion {
        session: world.session,
        source: world.source("a", &written),
        bucket: world.bucket,
        key: super::key("d"),
        attributes: super::attributes(1),
        condition: cairn_catalog::WriteCondition::None,
    };
    expect_error(world.catalog.commits().copy_version(copy).await, &closed);
    // A session that was never opened is not open either.
    let never = World { session: SessionId(other.0 + 1), ..world.in_bucket(world.bucket) };
    expect_error(commit(&never, "c", never.blob(&[1], &[0, 1, 2])).await, &closed);
    assert_eq!(world.object_names("", None).await, ["a", "b"]);
}

/// Sessions without heartbeats are closed, and the result lists the remaining ones (S2).
pub async fn closes_silent_sessions(world: &World<'_>) {
    let minute = Duration::from_secs(60);
    let second = world.catalog.open_session(OpenSession { gateway: "second".to_owned() }).await.unwrap();
    world.subject.pass(minute).await;
    assert_eq!(world.catalog.heartbeat_session(second).await, Ok(true));
    world.subject.pass(minute / 2).await;
    let view = world.catalog.close_silent_sessions(CloseSilentSessions { silent_for: minute }).await.unwrap();
    assert_eq!(view.open.iter().map(|(id, record)| (*id, record.gateway.as_str())).collect::<Vec<_>>(), [(second, "second")]);
    assert!(view.is_closed(world.session));
    let all = world.catalog.close_silent_sessions(CloseSilentSessions { silent_for: Duration::ZERO }).await;
    let view = if world.catalog.is_shared() {
        // In a shared catalog, the sessions may belong to other processes (L10).
        assert!(matches!(all, Err(CatalogError::Refused(_))), "{all:?}");
        world.subject.pass(minute).await;
        world.catalog.close_silent_sessions(CloseSilentSessions { silent_for: minute }).await.unwrap()
    } else {
        all.unwrap()
    };
    assert_eq!((view.open.len(), view.newest), (0, second));
    // Ids are never reused.
    let third = world.catalog.open_session(OpenSession { gateway: "third".to_owned() }).await.unwrap();
    assert!(third > second);
}

/// A commit counts, for each chunk, only the copies in current incarnations (B3).
pub async fn counts_only_current_incarnations(world: &World<'_>) {
    let lost = |blob: &NewBlob| CatalogError::QuorumLost(blob.id);
    let one = world.blob(&[1], &[1]);
    expect_error(commit(world, "a", one.clone()).await, &lost(&one));
    // Each chunk needs two zones, but not the same two.
    let mut spread = world.blob(&[1, 1], &[0, 1, 2]);
    spread.content.chunks[0].replicas[0] = None;
    spread.content.chunks[1].replicas[2] = None;
    let id = commit(world, "spread", spread).await.unwrap();
    assert_eq!(incomplete(world, ZoneSet::ALL).await, [id]);
    let mut thin = world.blob(&[1, 1], &[0, 1, 2]);
    thin.content.chunks[1].replicas = [None, None, thin.content.chunks[1].replicas[2].clone()];
    expect_error(commit(world, "a", thin.clone()).await, &lost(&thin));
    // One of the two copies is in a retired incarnation, or in one that the catalog does not know yet.
    for incarnation in [0, 2] {
        let mut odd = world.blob(&[1], &[0, 1]);
        odd.content.chunks[0].replicas[1] = Some(replica(incarnation, "x"));
        expect_error(commit(world, "a", odd.clone()).await, &lost(&odd));
    }
    world.subject.retire(ZONE_B).await.unwrap();
    let late = world.blob(&[1], &[0, 1]);
    expect_error(commit(world, "a", late.clone()).await, &lost(&late));
    let mut good = world.blob(&[1], &[0, 1, 2]);
    let id = commit(world, "good", good.clone()).await.unwrap();
    let found = world.catalog.blobs(vec![id]).await.unwrap().remove(0).unwrap().1;
    // The copy in the retired incarnation is not recorded.
    good.content.chunks[0].replicas[1] = None;
    assert_eq!(found.content, good.content);
    assert_eq!(world.object_names("", None).await, ["good", "spread"]);
}

/// A request with an invalid blob is rejected completely.
pub async fn refuses_impossible_blobs(world: &World<'_>) {
    let mut other_session = world.blob(&[1], &[0, 1]);
    other_session.id.session = SessionId(world.session.0 + 1);
    expect_refused(commit(world, "a", other_session).await);
    expect_refused(commit(world, "a", world.blob(&[], &[0, 1])).await);
    expect_refused(commit(world, "a", world.blob(&[1, 0], &[0, 1])).await);
    let chunks = world.catalog.limits().blob_chunks_max + 1;
    expect_refused(commit(world, "a", world.blob(&vec![1; chunks], &[0, 1])).await);
    let blob = world.blob(&[1], &[0, 1]);
    commit(world, "a", blob.clone()).await.unwrap();
    // A blob is committed only once. A repeat gets an unknown outcome, because after a rejection the writer would delete
    // referenced chunks.
    expect_unknown(commit(world, "b", blob).await);
    let twice = world.blob(&[1], &[0, 1]);
    let content = NewContent::Blobs(vec![twice.clone(), twice]);
    expect_unknown(world.catalog.commits().put_version(world.put_request("b", 1, content)).await);
    assert_eq!(world.object_names("", None).await, ["a"]);
}

#[track_caller]
fn expect_unknown<T: std::fmt::Debug>(result: cairn_catalog::CatalogResult<T>) {
    match result {
        Err(CatalogError::OutcomeUnknown(_)) => {}
        other => panic!("unknown, not {other:?}"),
    }
}

/// An under-replicated blob is indexed under its missing zones from its commit on (invariant 5).
pub async fn indexes_under_replicated_blobs(world: &World<'_>) {
    let whole = commit(world, "whole", world.blob(&[1], &[0, 1, 2])).await.unwrap();
    let mut without_c = Vec::new();
    for number in 0..3 {
        without_c.push(commit(world, &format!("c{number}"), world.blob(&[1, 1], &[0, 1])).await.unwrap());
    }
    let without_a = commit(world, "a", world.blob(&[1], &[1, 2])).await.unwrap();
    assert_eq!(incomplete(world, zones(&[ZONE_C])).await, without_c);
    assert_eq!(incomplete(world, zones(&[ZONE_A, ZONE_B])).await, [without_a]);
    assert_eq!(incomplete(world, zones(&[ZONE_B])).await, []);
    assert_eq!(incomplete(world, ZoneSet::ALL).await.len(), 4);
    // A blob that is pending deletion is not repaired.
    world.delete("a", None).await.unwrap();
    assert_eq!(incomplete(world, zones(&[ZONE_A])).await, []);
    let all = world.catalog.blob_page(ListBlobs { after: None, limit: 100 }).await.unwrap();
    assert_eq!(all.blobs.len(), 4);
    assert_eq!(all.blobs[0].0, whole);
    let mut paged = Vec::new();
    let mut after = None;
    loop {
        let page = world.catalog.blob_page(ListBlobs { after, limit: 2 }).await.unwrap();
        paged.extend(page.blobs);
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    assert_eq!(paged, all.blobs);
}

/// Of two copies of a chunk in one zone, one is recorded and the writer of the other must delete it (B4).
pub async fn adds_locators_once(world: &World<'_>) {
    let id = commit(world, "a", world.blob(&[1, 1], &[0, 1])).await.unwrap();
    let session = world.catalog.open_session(OpenSession { gateway: "repair".to_owned() }).await.unwrap();
    let first = replica(1, "first");
    let second = replica(1, "second");
    // A request adds all of its locators or none.
    let partly_wrong = addition(id, ZONE_C, &[(0, first.clone()), (7, first.clone())]);
    assert_eq!(add(world, session, partly_wrong).await, Ok(AddOutcome::Refused));
    let stale = addition(id, ZONE_C, &[(0, replica(9, "x"))]);
    assert_eq!(add(world, session, stale).await, Ok(AddOutcome::Refused));
    assert_eq!(add(world, session, addition(id, ZONE_C, &[(0, first.clone())])).await, Ok(AddOutcome::Added));
    assert_eq!(incomplete(world, ZoneSet::ALL).await, [id]);
    assert_eq!(add(world, session, addition(id, ZONE_C, &[(0, second.clone())])).await, Ok(AddOutcome::Refused));
    // A request whose response was lost can be retried.
    let both = addition(id, ZONE_C, &[(0, first), (1, second.clone())]);
    assert_eq!(add(world, session, both.clone()).await, Ok(AddOutcome::Added));
    assert_eq!(add(world, session, both).await, Ok(AddOutcome::Added));
    assert_eq!(incomplete(world, ZoneSet::ALL).await, []);
    assert_eq!(add(world, session, addition(id, ZONE_A, &[(0, second.clone())])).await, Ok(AddOutcome::Refused));
    // Unknown blobs and blobs pending deletion accept no copies.
    let unknown = BlobId { session, counter: 77 };
    assert_eq!(add(world, session, addition(unknown, ZONE_C, &[(0, second.clone())])).await, Ok(AddOutcome::Refused));
    let dying = commit(world, "b", world.blob(&[1], &[0, 1])).await.unwrap();
    world.delete("b", None).await.unwrap();
    assert_eq!(add(world, session, addition(dying, ZONE_C, &[(0, second)])).await, Ok(AddOutcome::Refused));
    assert_eq!(incomplete(world, ZoneSet::ALL).await, []);
}

/// A corrupt copy's locator is removed if it is still the recorded one, unless it is the chunk's last.
pub async fn clears_corrupt_locators_but_never_the_last(world: &World<'_>) {
    let blob = world.blob(&[1, 1], &[0, 1, 2]);
    let position = |ordinal: usize, zone: usize| blob.content.chunks[ordinal].replicas[zone].clone().unwrap();
    let id = commit(world, "a", blob.clone()).await.unwrap();
    let clear = async |zone: ZoneIndex, replicas: &[(u32, Replica)]| {
        let clearances = vec![ClearLocators { blob: id, zone, replicas: replicas.to_vec() }];
        world.catalog.clear_locators(ClearLocatorsBatch { clearances }).await.unwrap()[0]
    };
    assert!(!clear(ZONE_A, &[(0, replica(1, "other"))]).await);
    assert!(!clear(ZONE_A, &[(0, position(0, 1))]).await);
    assert_eq!(incomplete(world, ZoneSet::ALL).await, []);
    assert!(clear(ZONE_A, &[(0, position(0, 0))]).await);
    assert_eq!(incomplete(world, zones(&[ZONE_A])).await, [id]);
    assert!(!clear(ZONE_A, &[(0, position(0, 0))]).await);
    assert!(clear(ZONE_B, &[(0, position(0, 1)), (1, position(1, 1))]).await);
    assert_eq!(incomplete(world, zones(&[ZONE_B])).await, [id]);
    // Chunk 0 is only in zone 2, so the whole request is ignored.
    assert!(!clear(ZONE_C, &[(1, position(1, 2)), (0, position(0, 2))]).await);
    let found = world.catalog.blobs(vec![id]).await.unwrap().remove(0).unwrap().1;
    assert_eq!(found.content.chunks[0].replicas[2], Some(position(0, 2)));
    assert_eq!(found.content.chunks[1].replicas[2], Some(position(1, 2)));
    // A repair restores the copy.
    let again = addition(id, ZONE_A, &[(0, replica(1, "repaired"))]);
    assert_eq!(add(world, world.session, again).await, Ok(AddOutcome::Added));
}

/// A move replaces exactly the locator that it was copied from. It needs an open session and the zone's current incarnation, and
/// otherwise changes nothing (B2, B4, S2).
pub async fn moves_locators_within_a_zone(world: &World<'_>) {
    let blob = world.blob(&[1, 1], &[0, 1]);
    let old = blob.content.chunks[1].replicas[0].clone().unwrap();
    let id = commit(world, "a", blob.clone()).await.unwrap();
    let session = world.catalog.open_session(OpenSession { gateway: "mover".to_owned() }).await.unwrap();
    let chunk = ChunkId { blob: id, ordinal: 1 };
    let step = async |session: SessionId, chunk: ChunkId, zone: ZoneIndex, from: &Replica, to: &Replica| {
        let moves = vec![MoveLocator { chunk, zone, from: from.clone(), to: to.clone() }];
        world
            .catalog
            .move_locators(MoveLocatorsBatch { session, moves, index_keys: Vec::new() })
            .await
            .map(|responses| responses[0])
    };
    let new = replica(1, "moved");
    let newer = replica(1, "moved again");
    for (chunk, zone, from, to) in [
        (chunk, ZONE_A, &replica(1, "another"), &new),
        (ChunkId { ordinal: 7, ..chunk }, ZONE_A, &old, &new),
        (ChunkId { blob: BlobId { session, counter: 77 }, ordinal: 1 }, ZONE_A, &old, &new),
        // The zone has no copy to move, so this would be an addition.
        (chunk, ZONE_C, &old, &new),
        (chunk, ZONE_A, &old, &replica(9, "of another life")),
    ] {
        assert_eq!(step(session, chunk, zone, from, to).await, Ok(false), "{chunk:?} {zone} {from:?} {to:?}");
    }
    let found = async || world.catalog.blobs(vec![id]).await.unwrap().remove(0).unwrap().1.content;
    assert_eq!(found().await, blob.content, "nothing has changed");
    assert_eq!(step(session, chunk, ZONE_A, &old, &new).await, Ok(true));
    // A request whose response was lost can be retried, and a retry does not undo a later move.
    assert_eq!(step(session, chunk, ZONE_A, &old, &new).await, Ok(true));
    assert_eq!(step(session, chunk, ZONE_A, &new, &newer).await, Ok(true));
    assert_eq!(step(session, chunk, ZONE_A, &old, &new).await, Ok(false));
    let mut expected = blob.content.clone();
    expected.chunks[1].replicas[0] = Some(newer.clone());
    assert_eq!(found().await, expected);
    assert_eq!(incomplete(world, zones(&[ZONE_A, ZONE_B])).await, []);
    assert_eq!(incomplete(world, zones(&[ZONE_C])).await, [id], "the index is unchanged");
    // A closed session moves nothing, and a blob pending deletion is not moved.
    world.catalog.close_session(session).await.unwrap();
    expect_error(step(session, chunk, ZONE_A, &newer, &new).await, &CatalogError::SessionClosed);
    world.delete("a", None).await.unwrap();
    assert_eq!(step(world.session, chunk, ZONE_A, &newer, &new).await, Ok(false));
    assert_eq!(found().await, expected);
}

/// An unreferenced blob waits for its grace period and then for every zone's confirmation, before its record is removed (B5).
pub async fn deletes_unreferenced_blobs_after_the_grace_period(world: &World<'_>) {
    let grace = world.catalog.limits().garbage_grace;
    let mut ids = Vec::new();
    for number in 0..3 {
        let name = format!("k{number}");
        ids.push(world.put_blobs(&name, 1, &[5]).await.1);
        world.delete(&name, None).await.unwrap();
    }
    let kept = world.put_blobs("kept", 1, &[5]).await.1;
    assert_eq!(pending_deletion(world, ZoneSet::ALL).await, []);
    let confirm = async |ids: &[BlobId], zones: ZoneSet| {
        let confirmed = ids.iter().map(|id| (*id, zones)).collect();
        world.catalog.confirm_deletions(ConfirmDeletions { confirmed, lead: Duration::ZERO }).await.unwrap();
    };
    // A confirmation is ignored during the grace period and for a live blob.
    confirm(&[ids[0], kept], ZoneSet::ALL).await;
    assert!(world.catalog.blobs(vec![ids[0]]).await.unwrap()[0].is_some());
    world.subject.pass(grace.saturating_sub(Duration::from_secs(1))).await;
    assert_eq!(pending_deletion(world, ZoneSet::ALL).await, []);
    world.subject.pass(Duration::from_secs(2)).await;
    assert_eq!(pending_deletion(world, ZoneSet::ALL).await, ids);
    confirm(&ids[..2], zones(&[ZONE_A, ZONE_B])).await;
    // Zone 2 is offline, so only it still has to delete these two.
    assert_eq!(pending_deletion(world, zones(&[ZONE_A, ZONE_B])).await, ids[2..]);
    assert_eq!(pending_deletion(world, zones(&[ZONE_C])).await.len(), 3);
    confirm(&[ids[0], kept], zones(&[ZONE_C])).await;
    confirm(&[ids[0]], ZoneSet::ALL).await;
    let found = world.catalog.blobs(vec![ids[0], ids[1], kept]).await.unwrap();
    assert_eq!(found.iter().map(Option::is_some).collect::<Vec<_>>(), [false, true, true]);
    // A blob that is pending deletion cannot be revived.
    assert_eq!(world.references(ids[1]).await, None);
    confirm(&ids[1..], ZoneSet::ALL).await;
    assert_eq!(pending_deletion(world, ZoneSet::ALL).await, []);
    assert_eq!(world.references(kept).await, Some(1));
}

/// The garbage collector's query: whether exactly this locator is referenced (S2).
pub async fn references_chunks_by_their_exact_locators(world: &World<'_>) {
    let blob = world.blob(&[1, 1], &[0, 1]);
    let id = commit(world, "a", blob.clone()).await.unwrap();
    let is_referenced = async |blob: BlobId, ordinal: u32, zone: ZoneIndex, replica: Replica| {
        let position = ChunkLocation { chunk: ChunkId { blob, ordinal }, zone, replica };
        world.catalog.are_referenced(vec![position]).await.unwrap()[0]
    };
    let position = blob.content.chunks[1].replicas[0].clone().unwrap();
    assert!(is_referenced(id, 1, ZONE_A, position.clone()).await);
    assert!(!is_referenced(id, 0, ZONE_A, position.clone()).await);
    assert!(!is_referenced(id, 1, ZONE_B, position.clone()).await);
    assert!(!is_referenced(id, 9, ZONE_A, position.clone()).await);
    assert!(!is_referenced(BlobId { counter: 99, ..id }, 1, ZONE_A, position.clone()).await);
    assert!(!is_referenced(id, 1, ZONE_A, Replica { incarnation: Incarnation(2), ..position.clone() }).await);
    // A blob pending deletion still references its chunks, which the deletion job removes.
    world.delete("a", None).await.unwrap();
    assert!(is_referenced(id, 1, ZONE_A, position).await);
}

/// After a zone has lost its data, a scan of all blobs records what it is missing, in steps of any size (B2).
pub async fn scans_all_blobs_after_a_zone_loses_its_data(world: &World<'_>) {
    let mut ids = Vec::new();
    for number in 0..5 {
        ids.push(commit(world, &format!("k{number}"), world.blob(&[1], &[0, 1, 2])).await.unwrap());
    }
    let without_a = commit(world, "a", world.blob(&[1], &[1, 2])).await.unwrap();
    let dying = commit(world, "dying", world.blob(&[1], &[0, 1, 2])).await.unwrap();
    world.delete("dying", None).await.unwrap();
    let begin = async |zone, incarnation| {
        let request = RetireIncarnation { zone, incarnation: Incarnation(incarnation), spares_last_copies: false };
        world.catalog.retire_incarnation(request).await
    };
    expect_refused(begin(ZONE_B, 0).await);
    expect_refused(begin(ZoneIndex(3), 1).await);
    if world.subject.starts_incarnations_on_request() {
        let view = begin(ZONE_B, 1).await.unwrap();
        assert_eq!(view, world.catalog.zones().await.unwrap());
    } else {
        expect_refused(begin(ZONE_B, 2).await);
    }
    let view = world.catalog.zones().await.unwrap();
    assert!(view.zones.iter().all(|zone| zone.rebuild.is_none() && zone.incarnation == Incarnation(1)));
    let view = world.subject.retire(ZONE_B).await.unwrap();
    let [_, second, _] = view.incarnations();
    assert!(second > Incarnation(1));
    assert_eq!(view.incarnations(), [Incarnation(1), second, Incarnation(1)]);
    assert!(view.zones[1].rebuild.is_some());
    // A blob that is written during the scan is indexed correctly at once.
    let fresh = commit(world, "fresh", world.blob(&[1], &[0, 2])).await.unwrap();
    // So is a changed blob: the copy in the new incarnation replaces the one in the old.
    let repaired = addition(ids[4], ZONE_B, &[(0, replica(second.0, "again"))]);
    assert_eq!(add(world, world.session, repaired).await, Ok(AddOutcome::Added));

    let advance = async |incarnation, to, limit| {
        let request = AdvanceRebuild { zone: ZONE_B, incarnation, to, limit };
        world.catalog.advance_rebuild(request).await.unwrap()
    };
    // A request for another incarnation is ignored.
    assert_eq!(advance(Incarnation(1), None, 100).await.examined, 0);
    let progress = advance(second, None, 2).await;
    assert_eq!((progress.examined, progress.indexed, progress.finished), (2, 2, false));
    assert_eq!(incomplete(world, zones(&[ZONE_B])).await, [ids[0], ids[1], fresh]);
    // The scan stops at the requested blob.
    let progress = advance(second, Some(ids[2]), 100).await;
    assert_eq!((progress.examined, progress.finished), (1, false));
    assert_eq!(advance(second, Some(ids[1]), 100).await.examined, 0);
    let mut finished = false;
    for _ in 0..20 {
        finished = advance(second, None, 2).await.finished;
        if finished {
            break;
        }
    }
    assert!(finished);
    assert!(world.catalog.zones().await.unwrap().zones[1].rebuild.is_none());
    assert!(advance(second, None, 2).await.finished);
    let mut expected = vec![ids[0], ids[1], ids[2], ids[3], fresh];
    assert_eq!(incomplete(world, zones(&[ZONE_B])).await.len(), expected.len() + 1, "and the one that lacks two zones");
    expected.push(without_a);
    let mut found = incomplete(world, zones(&[ZONE_B])).await;
    found.sort();
    expected.sort();
    assert_eq!(found, expected);
    assert_eq!(incomplete(world, zones(&[ZONE_A])).await, [without_a]);
    assert!(!found.contains(&dying));
    // A second loss restarts the scan.
    let view = world.subject.retire(ZONE_B).await.unwrap();
    assert!(view.zones[1].rebuild.is_some());
    while !advance(view.zones[1].incarnation, None, 3).await.finished {}
    assert_eq!(incomplete(world, zones(&[ZONE_B])).await.len(), 7);
}

/// A body with more extents than one commit releases is released completely, in later steps.
pub async fn releases_scattered_bodies_in_steps(world: &World<'_>) {
    let blobs: Vec<NewBlob> = (0..100).map(|_| world.blob(&[1], &[0, 1, 2])).collect();
    let ids: Vec<BlobId> = blobs.iter().map(|blob| blob.id).collect();
    let request = world.put_request("a", 1, NewContent::Blobs(blobs));
    let written = world.catalog.commits().put_version(request).await.unwrap();
    let upload = super::uploads::create(world, "b").await;
    let copy = |part_number, range| cairn_catalog::CopyPart {
        session: world.session,
        upload: upload.clone(),
        part_number,
        source: world.source("a", &written),
        range,
        etag: super::etag(1),
        checksum: None,
    };
    // This many small extents are not shared, and the attempt leaves no reference behind.
    assert!(matches!(world.catalog.commits().copy_part(copy(1, 0..90)).await, Err(CatalogError::SourceTooScattered)));
    world.catalog.commits().copy_part(copy(1, 30..90)).await.unwrap();
    // Replacing the part releases 60 extents and references 20, some of them the same.
    world.catalog.commits().copy_part(copy(1, 80..100)).await.unwrap();
    world.reap().await;
    assert_eq!(world.references(ids[30]).await, Some(1));
    assert_eq!(world.references(ids[85]).await, Some(2));
    world.put("a", 2, "replaced").await;
    let usage = world.catalog.usage(world.bucket).await.unwrap();
    assert_eq!((usage.object_bytes, usage.parts, usage.part_bytes), (8, 1, 20));
    world.reap().await;
    assert_eq!(world.references(ids[0]).await, None);
    assert_eq!(world.references(ids[85]).await, Some(1));
    world.catalog.commits().abort_upload(upload).await.unwrap();
    world.reap().await;
    for id in ids {
        assert_eq!(world.references(id).await, None);
    }
    let usage = world.catalog.usage(world.bucket).await.unwrap();
    assert_eq!((usage.parts, usage.part_bytes, usage.uploads), (0, 0, 0));
}
