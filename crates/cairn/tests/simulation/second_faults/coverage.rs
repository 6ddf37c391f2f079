//! Scenarios in which the verdict, repair and backups must cover more than whole copies of objects' chunks. Each runs once with
//! all rules, and once without each rule that it needs.

use std::io::ErrorKind;
use std::time::Duration;

use cairn_maintenance::audit::{AuditOptions, Audits};
use cairn_mutation::{Rule, disable_rule};
use cairn_testkit::sim_disk::Operation;
use cairn_testkit::sim_environment::simulate;
use cairn_types::WallTime;
use tokio::time::sleep;

use super::backups::{Backups, Demand};
use super::faults::Fault::{self, *};
use super::objects::{SOURCE, Subject};
use super::oracle::files_aside;
use super::pairs;
use super::schedule::{Schedule, becomes_healthy, read_all, watch};
use super::site::{End, Gateway, Pace, Site, Stored};
use crate::settings::path;

/// A scenario's result: the number of objects that it lost, or the promise that Cairn broke.
type Outcome = Result<usize, String>;

/// Each entry names a test, its scenario and the number of objects that it loses. Then come the rules that it needs, each with a
/// part of the failure that its absence causes.
macro_rules! scenarios {
    ($($name:ident: $scenario:expr => $lost:literal $(, $without:ident: $rule:ident $symptom:literal)*;)*) => {$(
        mod $name {
            use super::*;

            #[test]
            fn holds() {
                crate::second_faults::trace_if_asked();
                assert_eq!($scenario(None), Ok($lost));
            }

            $(#[test]
            fn $without() {
                crate::second_faults::trace_if_asked();
                let reason = $scenario(Some(Rule::$rule)).expect_err("the scenario passes without the rule");
                assert!(reason.contains($symptom), "{reason}");
            })*
        }
    )*};
}

scenarios! {
    a_loss_outside_a_copied_range_ends_with_its_source: destroyed(Subject::OutsideRange, Plan::Delete) => 1,
        without_b15: B15Unneeded "until the store is healthy";
    a_chunk_that_no_version_needs_is_no_loss: unneeded_chunk => 0;
    a_loss_inside_a_copied_range_names_both_objects: destroyed(Subject::InsideRange, Plan::Accept) => 2;
    a_loss_in_an_incomplete_upload_is_named: destroyed(Subject::Upload, Plan::Accept) => 1,
        without_b15: B15Uploads "until the losses are reported";
    a_lost_inline_object_is_reported: destroyed(Subject::Inline, Plan::Accept) => 1,
        without_b15: B15Inline "lost: [(100, 0)]";
    an_accepted_loss_prevents_no_backup: destroyed(Subject::Chunk, Plan::Accept) => 1,
        without_s5_for_accepted_losses: S5Gaps "the backup failed",
        without_s5_for_other_losses: S5Accepted "which is no accepted loss";
    a_backup_keeps_its_copy_of_a_lost_chunk: destroyed(Subject::Chunk, Plan::BackUpAndAccept) => 1,
        without_s6: S6Kept "{5} missing";
    a_backup_keeps_its_copy_of_a_lost_inline_object: destroyed(Subject::Inline, Plan::BackUpAndAccept) => 1,
        without_s6: S6Kept "has discarded its copy";
    repair_combines_the_frames_of_copies: bad_frames(Stored::Copies, &[(Replaced, 0), (CorruptFrame, 1), (CorruptFrame, 2)]) => 0,
        without_b11: B11Frames "timed out";
    repair_combines_the_frames_of_shards: bad_frames(Stored::Shards, &[(CorruptFrame, 0), (CorruptFrame, 1)]) => 0;
    corrupt_catalogs_are_not_healthy: two_corrupt_catalogs => 0,
        without_b16: B16Catalog "before the restart: the verdict is healthy",
        without_l11: L11Marker "after the restart: the verdict is healthy";
    corrupt_copies_are_remembered: audit_and_restart => 0,
        without_b15: B15Reports "the verdict is healthy";
    a_corrupt_share_is_not_healthy: corrupt_share => 0,
        without_b16: B16Shares "lacks its share";
    a_share_that_was_set_aside_starts_the_store: corrupt_share_and_diverged_zone => 0;
    a_truncated_segment_is_noticed: while_serving(TruncatedSegment) => 0,
        without_b16: B16Segments "the verdict is healthy";
    a_zeroed_segment_is_noticed: while_serving(ZeroedSegment) => 0;
    retired_shards_outlive_corrupt_new_ones: corrupt_after_a_rebuild => 0,
        without_b14: B14Verified "a needed copy was deleted";
    an_unreadable_file_prevents_no_start: unreadable_files(Moment::Stopped) => 0,
        without_k1: K1Unreadable "cannot reconstruct the master key";
    an_unreadable_file_prevents_no_backup: unreadable_files(Moment::Serving) => 0;
    corrupt_catalogs_prevent_no_backup: backup_of_corrupt_catalogs => 0,
        without_s5: S5Failover "the backup failed";
}

/// How the administrator deals with losses.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Plan {
    Delete,
    Accept,
    /// There is a backup from before the loss.
    BackUpAndAccept,
}

/// The subject is corrupt in all three zones.
fn destroyed(subject: Subject, plan: Plan) -> impl Fn(Option<Rule>) -> Outcome {
    let fault = if subject == Subject::Inline { CorruptRow } else { CorruptPayload };
    let schedule = pairs::schedule(Stored::Copies, &[&[(fault, 0), (fault, 1), (fault, 2)]]);
    let has_backups = plan == Plan::BackUpAndAccept;
    let accepts_losses = plan != Plan::Delete;
    let schedule = Schedule { subject, has_backups, accepts_losses, ..schedule };
    move |without| schedule.run(without)
}

/// Too few copies or shards are intact, but their frames together are enough.
fn bad_frames(stored: Stored, faults: &[(Fault, usize)]) -> impl Fn(Option<Rule>) -> Outcome {
    let schedule = Schedule { subject: Subject::Frames, ..pairs::schedule(stored, &[faults]) };
    move |without| schedule.run(without)
}

fn while_serving(fault: Fault) -> impl Fn(Option<Rule>) -> Outcome {
    let mut schedule = pairs::schedule(Stored::Copies, &[&[]]);
    schedule.stages[0].while_serving = Some((fault, 0));
    move |without| schedule.run(without)
}

/// Runs steps that lose nothing on a new site.
fn on_site(
    stored: Stored,
    subject: Subject,
    without: Option<Rule>,
    steps: impl FnOnce(&mut Site) -> Result<(), String>,
) -> Outcome {
    let mut site = Site::filled(0, [stored; 2], subject, false)?;
    disable_rule(without);
    let result = steps(&mut site);
    disable_rule(None);
    result.map(|()| site.scan().lost_objects().len())
}

async fn inject(site: &mut Site, faults: &[(Fault, usize)]) -> Result<(), String> {
    for (fault, zone) in faults {
        site.inject(*fault, *zone).await?;
    }
    Ok(())
}

/// Simulates a store so large that these jobs take weeks.
async fn pause(gateway: &Gateway, jobs: &[&str]) -> Result<(), String> {
    for job in jobs {
        gateway.set_paused(job, true).await?;
    }
    sleep(Duration::from_secs(3)).await;
    Ok(())
}

/// The verdict is taken between two checks of the job that replaces shares.
fn corrupt_share(without: Option<Rule>) -> Outcome {
    on_site(Stored::Copies, Subject::Chunk, without, |site| {
        site.run(Pace::Stalled, End::Kill, async |site, gateway| {
            becomes_healthy(site, gateway).await?;
            sleep(Duration::from_millis(300)).await;
            site.inject(CorruptShare, 0).await?;
            becomes_healthy(site, gateway).await
        })
    })
}

/// Startup moves the second of the two good shares into `diverged-*`.
fn corrupt_share_and_diverged_zone(without: Option<Rule>) -> Outcome {
    pairs::schedule(Stored::Copies, &[&[(CorruptShare, 0), (Diverged, 1)]]).run(without)
}

/// The source is deleted before anything has read its corrupt chunk, so the backup is the first to meet it.
fn unneeded_chunk(without: Option<Rule>) -> Outcome {
    on_site(Stored::Copies, Subject::OutsideRange, without, |site| {
        site.run(Pace::Stalled, End::Kill, async |site, gateway| {
            becomes_healthy(site, gateway).await?;
            inject(site, &[(CorruptPayload, 0), (CorruptPayload, 1), (CorruptPayload, 2)]).await?;
            site.delete(gateway, SOURCE).await?;
            site.back_up(gateway, Demand::Succeeds).await
        })?;
        site.run(Pace::Fast, End::Kill, async |site, gateway| {
            watch(site, gateway, Duration::from_secs(15)).await?;
            becomes_healthy(site, gateway).await
        })
    })
}

/// A client's read meets two corrupt rows, so only the third zone has the object. The process ends before it can replace them.
fn two_corrupt_catalogs(without: Option<Rule>) -> Outcome {
    on_site(Stored::Copies, Subject::Inline, without, |site| {
        let before = site.run(Pace::Stalled, End::PowerLoss, async |site, gateway| {
            becomes_healthy(site, gateway).await?;
            for zone in [0, 1] {
                site.disk.fail(&path(zone).join("log-1"), &[Operation::Name], ErrorKind::Other, 1);
                site.inject(CorruptRow, zone).await?;
            }
            if !read_all(site, gateway, &site.scan()).await? {
                return Err("a read failed".to_owned());
            }
            site.expect_found_rows().await;
            watch(site, gateway, Duration::from_secs(6)).await
        });
        before.map_err(|reason| format!("before the restart: {reason}"))?;
        if !site.silent.is_empty() || site.scan().rows.len() != 1 {
            return Err("the read did not leave two catalogs that are known to be corrupt".to_owned());
        }
        site.run(Pace::Stalled, End::Kill, async |site, gateway| {
            watch(site, gateway, Duration::from_secs(3)).await?;
            becomes_healthy(site, gateway).await
        })
        .map_err(|reason| format!("after the restart: {reason}"))
    })
}

/// An audit finds two corrupt copies, and the process ends before they are repaired.
fn audit_and_restart(without: Option<Rule>) -> Outcome {
    on_site(Stored::Copies, Subject::Chunk, without, |site| {
        site.run(Pace::Fast, End::PowerLoss, async |site, gateway| {
            pause(gateway, &["repair", "scrub"]).await?;
            inject(site, &[(CorruptPayload, 0), (CorruptPayload, 1)]).await?;
            let audits = Audits::attach(&gateway.client.store);
            let settle = Duration::from_secs(1);
            audits
                .start(AuditOptions { settle, ..AuditOptions::default() }, WallTime(0))
                .await
                .map_err(|error| error.to_string())?;
            let has_ended = async || audits.report().await.ok().flatten().is_some_and(|report| report.end.is_some());
            site.wait(gateway, "the audit has ended", async |_, _| Ok(has_ended().await)).await?;
            site.silent.clear();
            watch(site, gateway, Duration::from_secs(2)).await
        })?;
        site.run(Pace::Fast, End::Kill, async |site, gateway| {
            let is_at_risk = async || gateway.verdict().await.figures.is_some_and(|figures| figures.at_risk.chunks == 1);
            watch(site, gateway, Duration::from_secs(3)).await?;
            site.wait(gateway, "the chunk is at risk", async |_, _| Ok(is_at_risk().await)).await?;
            gateway.set_paused("repair", false).await?;
            becomes_healthy(site, gateway).await
        })
    })
}

/// Five current shards are corrupted between a rebuild and the deletion of the retired contents, which hold three more.
fn corrupt_after_a_rebuild(without: Option<Rule>) -> Outcome {
    on_site(Stored::Shards, Subject::Chunk, without, |site| {
        site.run(Pace::Stalled, End::Shutdown, async |_, gateway| pause(gateway, &["scrub"]).await)?;
        simulate(site.inject(LostIdentity, 0))?;
        site.run(Pace::Fast, End::Kill, async |site, gateway| {
            site.wait(gateway, "the zone is rebuilt, and still has its retired contents", async |site, scan| {
                Ok(!files_aside(&site.disk, 0, "retired-").is_empty() && scan.incomplete(&site.silent).is_empty())
            })
            .await?;
            inject(site, &[(CorruptPayload, 0), (BadSector, 1), (BadSector, 1)]).await?;
            becomes_healthy(site, gateway).await
        })
    })
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Moment {
    Stopped,
    Serving,
}

/// Each file of the zone that serves reads becomes unreadable in turn. The shards need both other zones.
fn unreadable_files(moment: Moment) -> impl Fn(Option<Rule>) -> Outcome {
    move |without| {
        on_site(Stored::Shards, Subject::Inline, without, |site| {
            for (file, _) in site.disk.files(&path(0)) {
                if moment == Moment::Stopped {
                    site.fail_reads(0, &file);
                }
                let result = site.run(Pace::Fast, End::Kill, async |site, gateway| {
                    if moment == Moment::Serving {
                        becomes_healthy(site, gateway).await?;
                        site.fail_reads(0, &file);
                    }
                    // Otherwise the backup would reuse the earlier one's chunks.
                    site.backups = Backups::new();
                    site.back_up(gateway, Demand::Succeeds).await?;
                    let scan = site.check(gateway).await?;
                    read_all(site, gateway, &scan).await?.then_some(()).ok_or_else(|| "a read failed".to_owned())
                });
                result.map_err(|reason| format!("without {}: {reason}", file.display()))?;
            }
            site.run(Pace::Fast, End::Kill, becomes_healthy)
        })
    }
}

/// The backup is the first to meet the corrupt rows.
fn backup_of_corrupt_catalogs(without: Option<Rule>) -> Outcome {
    on_site(Stored::Copies, Subject::Inline, without, |site| {
        site.run(Pace::Stalled, End::Kill, async |site, gateway| {
            becomes_healthy(site, gateway).await?;
            inject(site, &[(CorruptRow, 0), (CorruptRow, 1)]).await?;
            site.back_up(gateway, Demand::Succeeds).await
        })
    })
}
