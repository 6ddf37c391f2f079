//! Runs a sequence of faults, and checks the state in which the store settles.

use std::collections::BTreeSet;
use std::time::Duration;

use cairn_mutation::{Rule, disable_rule, disable_rules};
use cairn_store::jobs::scrub::SCRUB_SCANS;
use cairn_testkit::sim_environment::simulate;
use tokio::time::{Instant, sleep};

use super::backups::Demand;
use super::faults::Fault;
use super::objects::{INLINE, Subject, UPLOAD};
use super::oracle::{DiskScan, files_aside};
use super::site::{CHECK_INTERVAL, End, Gateway, Pace, Site, Stored};
use crate::world::confirm;

/// Faults while the store is stopped, and then one run of the process.
#[derive(Debug, Clone)]
pub struct Stage {
    pub faults: Vec<(Fault, usize)>,
    pub pace: Pace,
    pub length: Duration,
    /// A fault halfway through the run.
    pub while_serving: Option<(Fault, usize)>,
    /// Whether a client reads every object, and writes a new one.
    pub has_clients: bool,
    /// Whether the run leaves the catalog as release 0.3.0 does: without retired locators.
    pub drops_locators: bool,
    /// The number of disk operations after which power is lost, if the run has that many.
    pub operations_max: Option<u64>,
    pub end: End,
}

impl Stage {
    /// The faulty zones get their votes back, but none of their chunks.
    pub fn stalled(faults: &[(Fault, usize)]) -> Self {
        let faults = faults.to_vec();
        let length = Duration::from_secs(4);
        let pace = Pace::Stalled;
        let end = End::PowerLoss;
        Self { faults, pace, length, while_serving: None, has_clients: false, drops_locators: false, operations_max: None, end }
    }
}

#[derive(Debug, Clone)]
pub struct Schedule {
    pub seed: u64,
    /// The layout of the older copy, and that of the store.
    pub stored: [Stored; 2],
    pub subject: Subject,
    pub stages: Vec<Stage>,
    /// Whether the job `recovery` is paused throughout.
    pub pauses_recovery: bool,
    /// Whether the administrator takes a backup before the first fault, and in each stage with clients.
    pub has_backups: bool,
    /// Whether the administrator accepts the losses and takes a backup before deleting the lost objects.
    pub accepts_losses: bool,
}

impl Schedule {
    /// Runs the schedule without one rule, or with all. Returns the number of objects that the faults destroyed.
    pub fn run(&self, without: Option<Rule>) -> Result<usize, String> {
        let mut faults = self.stages.iter().flat_map(|stage| stage.faults.iter().chain(&stage.while_serving));
        let has_diverged_copy = faults.any(|(fault, _)| fault.needs_diverged_copy());
        if has_diverged_copy {
            // Only releases up to 0.6.0 give a copy's blobs the same IDs as the original's.
            disable_rules(&[Rule::S8, Rule::P5Origin]);
        }
        let site = Site::filled(self.seed, self.stored, self.subject, has_diverged_copy);
        disable_rule(None);
        let result = self.run_stages(&mut site?, without);
        disable_rule(None);
        result
    }

    fn run_stages(&self, site: &mut Site, without: Option<Rule>) -> Result<usize, String> {
        if self.has_backups {
            site.run(Pace::Stalled, End::Kill, async |site, gateway| site.back_up(gateway, Demand::Succeeds).await)?;
        }
        for (number, stage) in self.stages.iter().enumerate() {
            disable_rule(if stage.drops_locators { Some(Rule::B2) } else { without });
            for (fault, zone) in &stage.faults {
                simulate(site.inject(*fault, *zone)).map_err(|reason| format!("before stage {number}: {reason}"))?;
            }
            if let Some(operations) = stage.operations_max {
                site.disk.crash_after(operations);
            }
            let serving = async |site: &mut Site, gateway: &Gateway| {
                // Without a quorum the review and the job stay as they are.
                let _ = confirm(&gateway.engines).await;
                let _ = gateway.set_paused("recovery", self.pauses_recovery || stage.drops_locators).await;
                serve(site, gateway, stage, self.has_backups).await
            };
            site.run(stage.pace, stage.end, serving).map_err(|reason| format!("stage {number}: {reason}"))?;
        }
        disable_rule(without);
        let lost = site.run(Pace::Fast, End::PowerLoss, async |site, gateway| self.settle(site, gateway).await)?;
        if !lost.is_empty() {
            site.run(Pace::Stalled, End::Kill, remembers_losses).map_err(|reason| format!("after a restart: {reason}"))?;
            site.run(Pace::Fast, End::Kill, async |site, gateway| self.end_losses(site, gateway, &lost).await)?;
        }
        Ok(lost.len())
    }

    /// Does what the runbook says after a loss.
    async fn end_losses(&self, site: &mut Site, gateway: &Gateway, lost: &BTreeSet<usize>) -> Result<(), String> {
        let are_reported = async |site: &mut Site, scan: &DiskScan| Ok(reports_losses(site, gateway, scan).await);
        site.wait(gateway, "the losses are reported again", are_reported).await?;
        site.back_up(gateway, Demand::Succeeds).await?;
        if self.accepts_losses {
            site.accepted.clone_from(lost);
            site.wait(gateway, "the losses are accepted", async |_, _| {
                Ok(gateway.client.store.accept_losses(false).await.is_ok() && gateway.verdict().await.is_healthy())
            })
            .await?;
            if gateway.listed_losses().await? != *lost {
                return Err(format!("the accepted losses {lost:?} are not listed"));
            }
            site.back_up(gateway, Demand::Succeeds).await?;
        }
        for number in lost {
            site.delete(gateway, *number).await?;
        }
        becomes_healthy(site, gateway).await?;
        site.back_up(gateway, Demand::Succeeds).await
    }

    /// Waits until Cairn has repaired what it can and reports the rest. Returns the lost objects.
    async fn settle(&self, site: &mut Site, gateway: &Gateway) -> Result<BTreeSet<usize>, String> {
        let resumes = async |_: &mut Site, _: &DiskScan| Ok(gateway.set_paused("recovery", self.pauses_recovery).await.is_ok());
        site.wait(gateway, "the catalog accepts a write", resumes).await?;
        // After faults in two zones, the store may look like a copy.
        confirm(&gateway.engines).await?;
        site.wait(gateway, "the scrub has finished a scan, or a disk is short of space", async |site, _| {
            Ok(gateway.client.store.jobs().counts()[SCRUB_SCANS] >= 2 || site.silent.is_empty() || is_short(site))
        })
        .await?;
        if is_short(site) {
            // Long enough for Cairn to delete what it considers safe.
            watch(site, gateway, Duration::from_secs(25)).await?;
        } else {
            site.silent.clear();
        }
        site.wait(gateway, "every object with enough copies is readable", async |site, scan| read_all(site, gateway, scan).await)
            .await?;
        site.add_space();
        for number in std::mem::take(&mut site.uncertain) {
            site.wait(gateway, "a deletion succeeds", async |_, _| Ok(gateway.client.delete(number).await.is_ok())).await?;
        }
        let lost = site.check(gateway).await?.lost_objects();
        if lost.is_empty() {
            becomes_healthy(site, gateway).await?;
            return site.back_up(gateway, Demand::Succeeds).await.map(|()| lost);
        }
        site.wait(gateway, "the losses are reported and the other objects are repaired", async |site, scan| {
            let is_repaired = scan.incomplete(&BTreeSet::new()).iter().all(|(number, _)| lost.contains(number));
            // No zone can be rebuilt while an inline body is unreadable, until its loss is accepted.
            Ok((is_repaired || lost.contains(&INLINE)) && reports_losses(site, gateway, scan).await)
        })
        .await?;
        // Recovery now finds candidates, some of which belong to another history.
        watch(site, gateway, Duration::from_secs(12)).await?;
        site.wait(gateway, "the other objects are readable", async |site, scan| read_all(site, gateway, scan).await).await?;
        Ok(lost)
    }
}

fn is_short(site: &Site) -> bool {
    site.zones.iter().any(|zone| zone.is_short)
}

async fn serve(site: &mut Site, gateway: &Gateway, stage: &Stage, has_backups: bool) -> Result<(), String> {
    watch(site, gateway, stage.length / 2).await?;
    if stage.has_clients {
        let scan = site.check(gateway).await?;
        let are_readable = read_all(site, gateway, &scan).await?;
        site.write(gateway).await;
        if has_backups {
            // A backup can do what these clients have just done. They cannot read an incomplete upload.
            let is_due = are_readable && scan.lost().is_empty() && site.uncertain.is_empty() && site.subject != Subject::Upload;
            site.back_up(gateway, if is_due && !is_short(site) { Demand::Succeeds } else { Demand::MayFail }).await?;
        }
        site.expect_found_rows().await;
    }
    // A store without a quorum is restarted, which the next stage covers.
    let keeps_quorum = |zone: usize| (0..3).all(|other| other == zone || site.zones[other].has_catalog);
    if let Some((fault, zone)) = stage.while_serving.filter(|(_, zone)| keeps_quorum(*zone)) {
        site.inject(fault, zone).await?;
        sleep(fault.notice_within()).await;
    }
    watch(site, gateway, stage.length / 2).await
}

/// Checks the store for this long.
pub async fn watch(site: &mut Site, gateway: &Gateway, length: Duration) -> Result<(), String> {
    let end = Instant::now() + length;
    while Instant::now() < end {
        site.check(gateway).await?;
        sleep(CHECK_INTERVAL.min(end - Instant::now())).await;
    }
    Ok(())
}

/// Reads every object, and fails at a wrong byte. Returns whether each object that has enough copies was readable.
pub async fn read_all(site: &Site, gateway: &Gateway, scan: &DiskScan) -> Result<bool, String> {
    let lost = scan.lost_objects();
    let mut are_readable = true;
    for (number, object) in site.objects.iter().filter(|(number, _)| **number != UPLOAD) {
        match (gateway.client.read(*number, object).await?, lost.contains(number)) {
            (Ok(()), true) => return Err(format!("object {number} is readable, although the oracle counts it as lost")),
            (Err(error), false) => {
                tracing::info!("cannot read object {number}: {error}");
                are_readable = false;
            }
            _ => {}
        }
    }
    Ok(are_readable)
}

/// Whether exactly the lost objects are listed, and the verdict counts every lost chunk. It may count the other chunks of those
/// objects too, since no ETag can prove them.
async fn reports_losses(site: &Site, gateway: &Gateway, scan: &DiskScan) -> bool {
    let most = scan.lost_objects().iter().map(|number| site.objects[number].chunks.len() as u64).sum();
    let figures = gateway.verdict().await.figures;
    figures.is_some_and(|figures| (scan.lost().len() as u64..=most).contains(&figures.unreadable.chunks))
        && gateway.listed_losses().await == Ok(scan.lost_objects())
}

/// B15: the first figures after a restart have every loss, although nothing has read the chunks again.
async fn remembers_losses(site: &mut Site, gateway: &Gateway) -> Result<(), String> {
    site.wait(gateway, "the zones are open and the verdict is known", async |_, scan| {
        let are_open = gateway.engines.zones().iter().all(|zone| zone.incarnation().is_some());
        Ok((are_open || scan.lost_objects().contains(&INLINE)) && gateway.verdict().await.figures.is_some())
    })
    .await?;
    let scan = site.check(gateway).await?;
    if reports_losses(site, gateway, &scan).await {
        return Ok(());
    }
    Err(format!("the loss of {:?} is forgotten: {:?}", scan.lost(), gateway.verdict().await))
}

pub async fn becomes_healthy(site: &mut Site, gateway: &Gateway) -> Result<(), String> {
    site.wait(gateway, "the store is healthy and has no retired contents", async |site, scan| {
        let has_retired = (0..3).any(|zone| !files_aside(&site.disk, zone, "retired-").is_empty());
        Ok(!has_retired && scan.incomplete(&BTreeSet::new()).is_empty() && gateway.verdict().await.is_healthy())
    })
    .await?;
    let scan = site.check(gateway).await?;
    if read_all(site, gateway, &scan).await? { Ok(()) } else { Err("a healthy store failed a read".to_owned()) }
}
