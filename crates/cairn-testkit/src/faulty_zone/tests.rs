use std::sync::Arc;
use std::time::Duration;

use cairn_types::Incarnation;
use cairn_zone::memory::MemoryZone;
use cairn_zone::{Zone, ZoneError};
use futures::FutureExt;

use super::{Fault, FaultyZone, Operation, Rule};
use crate::zone_conformance::{Subject, Volatile, WRITER, chunk_id, delete, expect, payload, put, run_all, scan};

fn fresh(seed: u64) -> FaultyZone {
    FaultyZone::new(Arc::new(MemoryZone::new(Incarnation(1))), seed)
}

fn subject(rule: Option<Rule>) -> Box<dyn Subject> {
    let engine = MemoryZone::new(Incarnation(1));
    let zone = FaultyZone::new(Arc::new(engine.clone()), 1);
    if let Some(rule) = rule {
        zone.inject(rule);
    }
    Box::new(Volatile { zone: Arc::new(zone), engine })
}

#[tokio::test(start_paused = true)]
async fn delegates_when_there_are_no_faults() {
    run_all(&|| async { subject(None) }.boxed()).await;
}

/// The conformance suite must detect an incorrect zone.
#[tokio::test(start_paused = true)]
async fn conformance_detects_loss_bit_flips_and_lost_responses() {
    let faults = [
        Rule::on(Operation::Write, Fault::LoseAfterResponse).after(40).times(1),
        Rule::on(Operation::Read, Fault::FlipBit).after(9).times(1),
        Rule::on(Operation::Delete, Fault::ErrorAfter(ZoneError::Offline("lost".into()))).after(3),
    ];
    for rule in faults {
        let run = tokio::spawn(async move {
            let make = move || {
                let rule = rule.clone();
                async move { subject(Some(rule)) }.boxed()
            };
            run_all(&make).await;
        });
        assert!(run.await.is_err(), "the suite must fail");
    }
}

#[tokio::test(start_paused = true)]
async fn hung_calls_resume_when_released() {
    let zone = fresh(1);
    zone.inject(Rule::on(Operation::Write, Fault::Hang).times(1));
    zone.inject(Rule::on(Operation::Write, Fault::HangAfter).times(1));
    let tasks: Vec<_> = (0..2)
        .map(|number| {
            let zone = zone.clone();
            tokio::spawn(async move { put(&zone, chunk_id(number), &payload(number, 10)).await })
        })
        .collect();
    tokio::time::sleep(Duration::from_secs(3600)).await;
    assert_eq!(zone.hanging(), 2);
    assert_eq!(scan(&*zone.inner(), 10).await.len(), 1, "one hangs before its work, one after it");
    zone.release();
    for task in tasks {
        task.await.expect("released");
    }
    assert_eq!((zone.hanging(), scan(&zone, 10).await.len()), (0, 2));

    zone.inject(Rule::on(Operation::Read, Fault::Hang));
    let locator = put(&zone, chunk_id(5), &payload(5, 10)).await;
    let timed_out = tokio::time::timeout(Duration::from_secs(1), zone.read(&locator, chunk_id(5), 0, 10)).await;
    assert!(timed_out.is_err());
    assert_eq!(zone.hanging(), 0, "a cancelled call no longer counts");
}

#[tokio::test(start_paused = true)]
async fn delays_by_the_paused_clock() {
    let zone = fresh(1);
    zone.inject(Rule::on(Operation::Usage, Fault::Delay(Duration::from_secs(90))));
    let start = tokio::time::Instant::now();
    zone.usage().await.expect("a late response");
    assert_eq!(start.elapsed(), Duration::from_secs(90));
}

#[tokio::test(start_paused = true)]
async fn offline_zone_has_no_incarnation_and_fails_calls() {
    let zone = fresh(1);
    let bytes = payload(1, 100);
    let locator = put(&zone, chunk_id(1), &bytes).await;
    zone.go_offline("the fibre is cut");
    assert_eq!(zone.incarnation(), None);
    let result = zone.write(WRITER, chunk_id(2), vec![bytes.clone()]).await;
    assert!(matches!(&result, Err(ZoneError::Offline(reason)) if reason == "the fibre is cut"), "{result:?}");
    assert!(matches!(delete(&zone, &locator, chunk_id(1)).await, Err(ZoneError::Offline(_))));
    zone.go_online();
    expect(&zone, &locator, chunk_id(1), &bytes).await;
    assert_eq!(scan(&zone, 10).await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_same_seed_hits_the_same_calls() {
    let mut runs = Vec::new();
    for seed in [7, 7, 8] {
        let zone = fresh(seed);
        let locator = put(&zone, chunk_id(1), &payload(1, 1000)).await;
        zone.inject(Rule::on(Operation::Read, Fault::FlipBit).chance(0.5));
        let mut reads = Vec::new();
        for _ in 0..50 {
            reads.push(zone.read(&locator, chunk_id(1), 0, 1000).await.expect("a read"));
        }
        let changed = reads.iter().filter(|read| **read != payload(1, 1000)).count();
        assert_eq!(changed as u64, zone.hits(), "each hit changes the bytes");
        assert!((10..40).contains(&changed), "{changed} of 50");
        assert_eq!(zone.calls(Operation::Read), 50);
        runs.push(reads);
    }
    assert!(runs[0] == runs[1] && runs[0] != runs[2]);
}
