//! Conformance tests of writer sessions and incarnations.

use std::collections::BTreeSet;

use cairn_types::{ChunkId, Locator, SessionId};
use cairn_zone::{Zone, ZoneError};

use super::{Subject, chunk_id, delete, expect, payload, scan_since};

/// Each copy keeps its writer's session, which may differ from the one in the chunk's ID (S1, B4), and a scan can start at a
/// session. Both survive a restart.
pub async fn keeps_the_session_of_each_writer(subject: &mut dyn Subject) {
    let mut zone = subject.zone();
    let mut written: Vec<(SessionId, ChunkId, Locator)> = Vec::new();
    for number in 0..60 {
        // Sessions mostly increase, with some late writes from an earlier session.
        let session = SessionId(if number % 7 == 3 { 2 } else { 4 + number / 10 });
        let id = chunk_id(number % 20);
        let bytes = payload(number, 20_000.min(zone.capabilities().chunk_bytes_max));
        let placed = zone.write(session, id, vec![bytes]).await.expect("writing");
        written.push((session, id, placed.locator));
    }
    let (_, id, gone) = written.remove(17);
    delete(&*zone, &gone, id).await.expect("deleting");
    written.sort();
    for round in 0..2 {
        for since in [0, 1, 2, 3, 4, 6, 9, 10, u64::MAX].map(SessionId) {
            let expected: Vec<_> = written.iter().filter(|(session, ..)| *session >= since).cloned().collect();
            for count_max in [1, 7, 1000] {
                let scanned = scan_since(&*zone, since, count_max).await;
                let mut listed: Vec<_> = scanned.into_iter().map(|found| (found.session, found.id, found.locator)).collect();
                listed.sort();
                assert_eq!(listed, expected, "since {since:?} in pages of {count_max}, round {round}");
            }
        }
        if round == 0 && zone.capabilities().durable {
            drop(zone);
            subject.reopen().await;
            zone = subject.zone();
        }
    }
}

/// No locator is reused across deletions, restarts and incarnations. A locator of an earlier incarnation reads and deletes
/// nothing, even if a rebuild writes the same chunks in the same order (B2, B7).
pub async fn ignores_locators_of_earlier_incarnations(subject: &mut dyn Subject) {
    const CHUNKS: u64 = 12;
    let mut given: BTreeSet<Locator> = BTreeSet::new();
    let mut earlier: Vec<(Locator, ChunkId)> = Vec::new();
    let bytes: Vec<_> = (0..CHUNKS).map(|number| payload(number, 3000 + 900 * number as usize)).collect();
    let mut incarnation = subject.zone().incarnation();
    for life in 0..3 {
        let mut live: Vec<(Locator, ChunkId, usize)> = Vec::new();
        for run in 0..2 {
            let zone = subject.zone();
            assert_eq!(zone.incarnation(), incarnation, "a restart keeps the incarnation");
            for number in 0..CHUNKS {
                let id = chunk_id(number);
                let placed = zone.write(super::WRITER, id, vec![bytes[number as usize].clone()]).await.expect("writing");
                assert!(given.insert(placed.locator.clone()), "incarnation {life}: {:?} was returned twice", placed.locator);
                live.push((placed.locator, id, number as usize));
            }
            // Delete consecutive chunks, so that their files can be reused.
            if run == 0 {
                for (locator, id, _) in live.drain(..CHUNKS as usize / 2) {
                    delete(&*zone, &locator, id).await.expect("deleting");
                    earlier.push((locator, id));
                }
            }
            refuse_all(&*zone, &earlier).await;
            for (locator, id, number) in &live {
                expect(&*zone, locator, *id, &bytes[*number]).await;
            }
            let usage = zone.usage().await.expect("usage");
            assert_eq!(usage.chunks, live.len() as u64, "a locator of another incarnation deleted nothing");
            if zone.capabilities().durable {
                drop(zone);
                subject.reopen().await;
            }
        }
        earlier.extend(live.into_iter().map(|(locator, id, _)| (locator, id)));
        subject.begin_new_incarnation().await;
        let zone = subject.zone();
        assert!(zone.incarnation() > incarnation, "incarnations rise");
        incarnation = zone.incarnation();
        assert_eq!(scan_since(&*zone, SessionId(0), 10).await, Vec::new(), "a new incarnation starts empty");
        refuse_all(&*zone, &earlier).await;
    }
}

/// Checks that stale locators read nothing, and that deleting them succeeds or is refused.
async fn refuse_all(zone: &dyn Zone, gone: &[(Locator, ChunkId)]) {
    for (locator, id) in gone {
        let result = zone.read(locator, *id, 0, 10).await;
        assert!(matches!(result, Err(ZoneError::NotFound | ZoneError::Refused(_))), "{locator:?} opened something: {result:?}");
    }
    for ((locator, _), result) in gone.iter().zip(zone.delete(gone).await) {
        assert!(matches!(result, Ok(()) | Err(ZoneError::NotFound | ZoneError::Refused(_))), "{locator:?}: {result:?}");
    }
}
