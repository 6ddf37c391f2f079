//! Conformance tests with concurrent callers.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::pin::pin;
use std::task::Poll;

use cairn_types::SessionId;
use cairn_zone::ZoneError;
use futures::future::join_all;

use super::{Subject, WRITER, chunk_id, delete, expect, payload, put, scan};

/// Chunks that exist for a whole scan are listed exactly once, while others are written and deleted between its pages
/// (rule S3 in `docs/protocol.md`).
pub async fn lists_stable_chunks_during_concurrent_changes(subject: &dyn Subject) {
    let zone = subject.zone();
    let mut staying = BTreeSet::new();
    let mut going = Vec::new();
    for number in 0..40 {
        let locator = put(&*zone, chunk_id(number), &payload(number, 20_000)).await;
        if number % 2 == 0 {
            staying.insert((chunk_id(number), locator));
        } else {
            going.push((chunk_id(number), locator));
        }
    }
    let mut seen: BTreeMap<_, u32> = BTreeMap::new();
    let mut from = None;
    let mut number = 1000;
    loop {
        let page = zone.enumerate(SessionId(0), from, 3).await.expect("listing");
        for found in page.found {
            *seen.entry((found.id, found.locator)).or_default() += 1;
        }
        if number < 1100 {
            put(&*zone, chunk_id(number), &payload(number, 20_000)).await;
            number += 1;
        }
        for _ in 0..2 {
            if let Some((id, locator)) = going.pop() {
                delete(&*zone, &locator, id).await.expect("deleting");
            }
        }
        from = page.next;
        if from.is_none() {
            break;
        }
    }
    for chunk in &staying {
        assert_eq!(seen.get(chunk), Some(&1), "{chunk:?} was there all the time");
    }
    assert!(seen.values().all(|count| *count == 1), "nothing is listed twice");
}

/// Accepts many concurrent writers.
pub async fn takes_many_writers_at_once(subject: &dyn Subject) {
    let zone = subject.zone();
    let written = join_all((0..96).map(|number| {
        let zone = zone.clone();
        async move {
            let bytes = payload(number, 1 + usize::try_from(number).expect("small") * 977);
            let locator = put(&*zone, chunk_id(number), &bytes).await;
            (chunk_id(number), locator, bytes)
        }
    }))
    .await;
    join_all(written.iter().map(|(id, locator, bytes)| expect(&*zone, locator, *id, bytes))).await;
    assert_eq!(scan(&*zone, 10).await.len(), written.len());
}

/// A cancelled write leaves a complete chunk or none, and the zone keeps working.
pub async fn survives_cancelled_writes(subject: &dyn Subject) {
    let zone = subject.zone();
    for number in 0..40 {
        let mut writing = pin!(zone.write(WRITER, chunk_id(number), vec![payload(number, 30_000)]));
        for _ in 0..number % 5 {
            let completed = futures::future::poll_fn(|context| Poll::Ready(writing.as_mut().poll(context).is_ready())).await;
            if completed {
                break;
            }
            tokio::task::yield_now().await;
        }
        // The write is dropped here, at whatever stage it has reached.
    }
    let bytes = payload(500, 30_000);
    let locator = put(&*zone, chunk_id(500), &bytes).await;
    expect(&*zone, &locator, chunk_id(500), &bytes).await;
    let listed = scan(&*zone, 100).await;
    assert!(listed.iter().any(|found| found.id == chunk_id(500)));
    for found in listed.iter().filter(|found| found.id != chunk_id(500)) {
        let number = (0..40).find(|number| chunk_id(*number) == found.id).expect("one of those that were begun");
        assert_eq!(found.length, 30_000);
        expect(&*zone, &found.locator, found.id, &payload(number, 30_000)).await;
    }
}

/// A read that races with a deletion returns the right bytes or `NotFound`, never zeros or another chunk's bytes.
pub async fn never_returns_a_partly_deleted_chunk(subject: &dyn Subject) {
    let zone = subject.zone();
    for round in 0..12 {
        let id = chunk_id(round);
        let bytes = payload(round, 150_000.min(zone.capabilities().chunk_bytes_max));
        let locator = put(&*zone, id, &bytes).await;
        let readers = join_all((0..12_usize).map(|reader| {
            let zone = zone.clone();
            let locator = locator.clone();
            let bytes = bytes.clone();
            async move {
                for _ in 0..reader % 4 {
                    tokio::task::yield_now().await;
                }
                let start = bytes.len() / 16 * reader;
                match zone.read(&locator, id, start as u64, bytes.len() / 16).await {
                    Ok(read) => assert!(read == bytes.slice(start..start + bytes.len() / 16), "a reader saw other bytes"),
                    Err(ZoneError::NotFound) => {}
                    Err(other) => panic!("reading while it is deleted: {other}"),
                }
            }
        }));
        let (deleted, _) = futures::join!(delete(&*zone, &locator, id), readers);
        deleted.expect("deleting");
        assert!(matches!(zone.read(&locator, id, 0, 10).await, Err(ZoneError::NotFound)));
    }
    assert!(scan(&*zone, 10).await.is_empty());
}

/// Two callers delete the same chunks while their IDs are written again. The old copies are gone and the new ones stay.
pub async fn deletes_the_same_chunk_concurrently(subject: &dyn Subject) {
    let zone = subject.zone();
    let mut old = Vec::new();
    for number in 0..20 {
        old.push((put(&*zone, chunk_id(number), &payload(number, 8000)).await, chunk_id(number)));
    }
    let writers = join_all((0..20).map(|number| {
        let zone = zone.clone();
        async move {
            let bytes = payload(100 + number, 8000);
            (put(&*zone, chunk_id(number), &bytes).await, bytes)
        }
    }));
    let (one, two, new) = futures::join!(zone.delete(&old), zone.delete(&old), writers);
    assert!(one.iter().chain(&two).all(Result::is_ok), "{one:?} {two:?}");
    for ((locator, bytes), (old, id)) in new.iter().zip(&old) {
        expect(&*zone, locator, *id, bytes).await;
        assert!(matches!(zone.read(old, *id, 0, 10).await, Err(ZoneError::NotFound)));
    }
    let usage = zone.usage().await.expect("usage");
    assert_eq!((usage.chunks, usage.bytes), (20, 160_000));
}
