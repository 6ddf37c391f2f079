//! One test for each embedded row of the table of pairs of faults in docs/operations/reliability.md, in both layouts.
//!
//! Each list of faults hits the stopped store. The store then runs until the faulty zones vote again, but repairs nothing, so the
//! next list finds it in the middle of a rebuild. Where an object is lost, the verdict must report it, also after a restart.

use std::time::Duration;

use cairn_testkit::sim_environment::simulate;

use super::faults::Fault::{self, *};
use super::objects::Subject;
use super::schedule::{Schedule, Stage, becomes_healthy};
use super::site::{End, Gateway, Pace, Site, Stored};
use crate::settings::path;

pub fn schedule(stored: Stored, stages: &[&[(Fault, usize)]]) -> Schedule {
    let stages = stages.iter().map(|faults| Stage::stalled(faults)).collect();
    Schedule {
        seed: 0,
        stored: [stored; 2],
        subject: Subject::Chunk,
        stages,
        pauses_recovery: false,
        has_backups: false,
        accepts_losses: false,
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    Survives,
    Loses,
}

fn assert_outcome(schedule: &Schedule, expected: &Outcome) {
    super::trace_if_asked();
    let lost = schedule.run(None).unwrap_or_else(|reason| panic!("{reason}"));
    assert_eq!(if lost == 0 { &Outcome::Survives } else { &Outcome::Loses }, expected, "{lost} objects were lost");
}

macro_rules! rows {
    ($($name:ident: $($faults:expr),+ => $copies:ident, $shards:ident;)*) => {$(
        mod $name {
            use super::*;

            #[test]
            fn three_copies() {
                assert_outcome(&schedule(Stored::Copies, &[$(&$faults),+]), &Outcome::$copies);
            }

            #[test]
            fn erasure_coded() {
                assert_outcome(&schedule(Stored::Shards, &[$(&$faults),+]), &Outcome::$shards);
            }
        }
    )*};
}

rows! {
    two_replaced_disks: [(Replaced, 0)], [(Replaced, 1)] => Survives, Loses;
    replaced_disk_and_older_copy: [(Replaced, 0)], [(Restored, 1)] => Survives, Loses;
    replaced_disk_and_bad_sector: [(Replaced, 0)], [(ZeroedHeader, 1)] => Survives, Survives;
    replaced_disk_and_bad_sector_in_a_chunk: [(Replaced, 0)], [(BadSector, 1)] => Survives, Survives;
    replaced_disk_and_corrupt_chunk: [(Replaced, 0)], [(CorruptPayload, 1)] => Survives, Loses;
    replaced_disk_and_missing_segment: [(Replaced, 0)], [(MissingSegment, 1)] => Survives, Loses;
    replaced_disk_and_lost_identity: [(Replaced, 0)], [(LostIdentity, 1)] => Survives, Survives;
    replaced_disk_and_corrupt_log: [(Replaced, 0)], [(CorruptLog, 1)] => Survives, Survives;
    two_lost_identities: [(LostIdentity, 0), (LostIdentity, 1)] => Survives, Survives;
    lost_identity_and_full_disk: [(LostIdentity, 0), (ShortOfSpace, 0)] => Survives, Survives;
    two_bad_sectors: [(ZeroedHeader, 0), (ZeroedHeader, 1)] => Survives, Survives;
    three_bad_sectors: [(ZeroedHeader, 0), (ZeroedHeader, 1), (ZeroedHeader, 2)] => Loses, Survives;
    two_zones_of_a_diverged_copy: [(Diverged, 0), (Diverged, 1)] => Survives, Loses;
    replaced_disk_and_diverged_segments: [(Replaced, 0)], [(SegmentsDiverged, 1)] => Survives, Loses;
    corrupt_chunk_in_every_zone: [(CorruptPayload, 0), (CorruptPayload, 1), (CorruptPayload, 2)] => Loses, Loses;
}

/// The last shards, or the last copies, are in retired contents on a disk that has no space for the rebuild (B14).
pub fn last_copies_on_a_full_disk(stored: Stored) -> Schedule {
    let first: &[_] = if stored == Stored::Copies { &[(Replaced, 0), (MissingSegment, 2)] } else { &[(Replaced, 0)] };
    let mut schedule = schedule(stored, &[first, &[(LostIdentity, 1), (ShortOfSpace, 1)]]);
    // The retired contents are checked before anything is repaired.
    schedule.stages[1].length = Duration::from_secs(12);
    schedule
}

/// Release 0.3.0 has retired every zone, and dropped their locators (B13).
fn left_by_an_earlier_release(stored: Stored) -> Schedule {
    let mut schedule = schedule(stored, &[&[(LostIdentity, 0)], &[(LostIdentity, 1)], &[(LostIdentity, 2)]]);
    schedule.stages.iter_mut().for_each(|stage| stage.drops_locators = true);
    schedule
}

/// Retired locators need no other proof, which data under a customer's key does not have (B2).
pub fn without_recovery() -> Schedule {
    Schedule { pauses_recovery: true, ..schedule(Stored::Shards, &[&[(Replaced, 0)], &[(LostIdentity, 1)]]) }
}

/// The shards are corrupt before the copies that they replaced are deleted (B14).
pub fn corrupt_after_a_conversion() -> Schedule {
    let mut schedule = schedule(Stored::JustConverted, &[&[(CorruptPayload, 0), (CorruptPayload, 1)]]);
    // The grace period ends before the scrub has read anything.
    schedule.stages[0].length = Duration::from_secs(25);
    schedule
}

/// An older `segments` directory brings back copies that a conversion has replaced. They are orphans, and the last form of their
/// chunks (B14).
pub fn last_copies_are_orphans() -> Schedule {
    let faults: &[_] = &[(SegmentsRestored, 0), (Replaced, 1)];
    Schedule { stored: [Stored::Copies, Stored::Shards], ..schedule(Stored::Shards, &[faults]) }
}

#[test]
fn a_full_disk_keeps_the_last_copies() {
    for stored in [Stored::Copies, Stored::Shards] {
        assert_outcome(&last_copies_on_a_full_disk(stored), &Outcome::Survives);
    }
}

/// The rebuild needs the space of the retired segments, so it must delete those that are safe elsewhere (B14).
#[test]
fn a_rebuild_finishes_on_a_full_disk() {
    super::trace_if_asked();
    for stored in [Stored::Copies, Stored::Shards] {
        let mut site = Site::filled(0, [stored; 2], Subject::Chunk, false).unwrap();
        for fault in [LostIdentity, ShortOfSpace] {
            simulate(site.inject(fault, 0)).unwrap();
        }
        site.run(Pace::Fast, End::Kill, becomes_healthy).unwrap();
    }
}

#[test]
fn a_store_whose_retired_locators_were_dropped_recovers() {
    for stored in [Stored::Copies, Stored::Shards] {
        assert_outcome(&left_by_an_earlier_release(stored), &Outcome::Survives);
    }
}

#[test]
fn retired_locators_are_read_without_recovery() {
    assert_outcome(&without_recovery(), &Outcome::Survives);
}

#[test]
fn replaced_copies_outlive_corrupt_shards() {
    assert_outcome(&corrupt_after_a_conversion(), &Outcome::Survives);
}

/// Only the four objects that are newer than the restored directory are lost.
#[test]
fn orphans_are_used_as_last_copies() {
    super::trace_if_asked();
    assert_eq!(last_copies_are_orphans().run(None), Ok(4));
}

/// A loss ends when a segment file is put back. The verdict must then count the copies that are still corrupt (B15).
#[test]
fn a_loss_that_ends_leaves_no_corrupt_copy_unreported() {
    super::trace_if_asked();
    let mut site = Site::filled(0, [Stored::Copies; 2], Subject::Chunk, false).unwrap();
    let segments = path(0).join("segments");
    let files = site.disk.backup(&segments);
    for (fault, zone) in [(MissingSegment, 0), (CorruptPayload, 1), (CorruptPayload, 2)] {
        simulate(site.inject(fault, zone)).unwrap();
    }
    let known = async |gateway: &Gateway| Some(gateway.verdict().await).filter(|verdict| verdict.figures.is_some());
    site.run(Pace::Stalled, End::Kill, async |site, gateway| {
        site.wait(gateway, "the loss is known", async |_, _| Ok(known(gateway).await.is_some_and(|now| now.known_lost > 0))).await
    })
    .unwrap();
    site.silent.clear();
    site.disk.write_inside(
        &segments,
        &files.into_iter().filter(|(name, _)| site.disk.files(&segments.join(name)).is_empty()).collect(),
    );
    site.run(Pace::Stalled, End::Kill, async |site, gateway| {
        site.wait(gateway, "the loss has ended", async |_, _| Ok(known(gateway).await.is_some_and(|now| now.known_lost == 0)))
            .await?;
        site.check(gateway).await.map(drop)
    })
    .unwrap();
}

/// The copies that a conversion replaced are the last form of their chunks, and only two zones can take new shards (B14).
#[test]
fn a_chunk_is_written_again_while_a_zone_is_full() {
    let stages: &[&[_]] = &[&[(Restored, 1)], &[(Diverged, 2), (ShortOfSpace, 2)]];
    let mut schedule =
        Schedule { seed: 295, stored: [Stored::Copies, Stored::JustConverted], ..schedule(Stored::Shards, stages) };
    schedule.stages.iter_mut().for_each(|stage| (stage.length, stage.end) = (Duration::from_secs(2), End::Shutdown));
    assert_outcome(&schedule, &Outcome::Survives);
}
