//! The garbage collector for orphaned copies (S2, S3). It runs the sweeps that [`super::sweep_plan`] schedules.
//!
//! The order of these steps protects data, and each step needs the response of the previous one:
//!
//! 1. Close dead sessions in every database and take a view of the open ones. Use the view only after the longest write deadline
//!    has passed.
//! 2. List a page of a zone whose incarnation is the catalog's current one, both before and after the listing.
//! 3. Ask the catalog which copies are referenced by their exact locator, among those *whose session is closed in that view*.
//! 4. Delete the others, by locator and chunk ID (B7). [`super::salvage`] keeps those that may be last copies (B12, B14).
//!
//! A catalog that has lost acknowledged commits (P5) has a new *generation*. Views and sweeps of earlier generations are dropped.
//! The collector reads the generation after the references, so it never deletes based on a response that is newer than its view.
//!
//! If a zone or the catalog is unavailable, the page ends and nothing is collected. The sweep later resumes from the last listed
//! page, provided that the zone's incarnation is unchanged. A sweep that did not finish, or that failed to delete a copy, is
//! repeated.
//!
//! In a shared catalog, each session check saves the swept sessions and the positions of the full sweeps for the next lease
//! holder. An embedded store saves nothing, because it needs a full sweep for what a crash or a restored directory left behind.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_jobs::{Context, Counter, Job, Registration, Round};
use cairn_mutation::{Rule, holds};
use cairn_types::{CatalogTime, ChunkId, Incarnation, Locator, ZoneIndex};
use cairn_zone::{Found, ZoneError};

use crate::catalog_port::{PerZone, PortResult, Replica, with_timeout};
use crate::jobs::sweep_note::{SweepNote, SweepPosition, SweepProgress, ZoneProgress};
use crate::jobs::sweep_plan::{Scope, SweepHistory, ViewHistory};
use crate::replicator::Replicator;

/// Limits and timing of the garbage collector.
#[derive(Debug, Clone)]
pub struct CollectorConfig {
    /// Copies per page.
    pub page: usize,
    /// The delay between pages of one sweep.
    pub page_pause: Duration,
    /// The interval between session checks. Each check closes dead sessions and starts the sweeps that are due.
    pub session_check_interval: Duration,
    /// The delay between seeing a session closed and sweeping for it. It exceeds the longest write deadline, so that the sweep
    /// finds late writes (S2).
    pub late_after: Duration,
    /// The interval between full sweeps of each zone. They find even later writes, and copies whose deletion failed after their
    /// record released them. Unless the catalog is shared, the first sweep after startup is also a full one.
    pub whole_after: Duration,
}

impl Default for CollectorConfig {
    fn default() -> Self {
        Self {
            page: 1_000,
            page_pause: Duration::from_millis(50),
            session_check_interval: Duration::from_secs(60),
            late_after: Duration::from_secs(120),
            whole_after: Duration::from_secs(7 * 24 * 3_600),
        }
    }
}

/// Finished sweeps of each zone.
pub const SWEEPS: PerZone<Counter> = [Counter("sweeps_0"), Counter("sweeps_1"), Counter("sweeps_2")];
/// The full sweeps among them.
pub const FULL_SWEEPS: PerZone<Counter> = [Counter("full_sweeps_0"), Counter("full_sweeps_1"), Counter("full_sweeps_2")];
/// Copies that were listed.
pub const COPIES_LISTED: Counter = Counter("copies_listed");
/// Copies that were looked up in the catalog.
pub const COPIES_LOOKED_UP: Counter = Counter("copies_looked_up");
/// Orphans that were deleted.
pub const ORPHANS_DELETED: Counter = Counter("orphans_deleted");
/// Failed deletes, which are retried.
pub const ORPHAN_DELETES_FAILED: Counter = Counter("orphan_deletes_failed");

/// Chunks that were written again from orphans after a catalog restore (B12).
pub const CHUNKS_RECOVERED: Counter = Counter("chunks_recovered");

/// In a shared catalog, the delay after an incremental sweep for each thousand copies that it listed. A sweep lists about an hour
/// of all gateways' writes, so one sweep for each closed session would list every copy once per gateway.
const DELAY_PER_THOUSAND_COPIES: Duration = Duration::from_secs(5);
const DELAY_MAX: Duration = Duration::from_mins(30);

/// A running sweep of one zone.
struct Sweep {
    scope: Scope,
    position: SweepPosition,
    /// The copies that this collector has listed.
    listed: u64,
    /// The zone did not respond, or there is no usable view. The sweep can resume after the next session check.
    paused: bool,
}

impl Sweep {
    fn new(scope: Scope, position: SweepPosition) -> Self {
        Self { scope, position, listed: 0, paused: true }
    }
}

#[derive(Default)]
struct ZoneState {
    swept: SweepHistory,
    incremental: Option<Sweep>,
    full: Option<Sweep>,
    /// The earliest start of the next incremental sweep.
    next_incremental: Duration,
}

impl ZoneState {
    fn resume(ZoneProgress { swept, full }: ZoneProgress) -> Self {
        Self { swept, full: full.map(|position| Sweep::new(Scope::full(&Arc::default()), position)), ..Self::default() }
    }

    fn progress(&self) -> ZoneProgress {
        ZoneProgress { swept: self.swept.clone(), full: self.full.as_ref().map(|sweep| sweep.position.clone()) }
    }

    fn is_sweeping(&self) -> bool {
        self.incremental.iter().chain(&self.full).any(|sweep| !sweep.paused)
    }

    fn sweep(&mut self, is_full: bool) -> &mut Option<Sweep> {
        if is_full { &mut self.full } else { &mut self.incremental }
    }
}

/// The job that deletes orphaned copies. Several gateways can safely collect at the same time.
pub fn job(replicator: &Arc<Replicator>, config: CollectorConfig) -> Registration {
    let replicator = Arc::clone(replicator);
    let page_pause = config.page_pause;
    let registration = Registration::new("orphans", config.session_check_interval, move |context| Collector {
        context,
        replicator: Arc::clone(&replicator),
        config: config.clone(),
        views: ViewHistory::default(),
        generation: 0,
        zones: PerZone::default(),
        note: SweepNote::default(),
        next_check: Duration::ZERO,
    });
    registration.lease("collect").busy_delay(page_pause).progress(ORPHANS_DELETED).pausable()
}

struct Collector {
    context: Arc<Context>,
    replicator: Arc<Replicator>,
    config: CollectorConfig,
    views: ViewHistory,
    /// The catalog generation of these views and of all sweeps.
    generation: u64,
    zones: PerZone<ZoneState>,
    note: SweepNote,
    /// When the sessions are checked even though a sweep is running.
    next_check: Duration,
}

/// The outcome of sweeping one page.
enum PageOutcome {
    More,
    Last,
    /// The zone is offline or timed out. The sweep resumes later from the same cursor.
    Later,
    /// The cursor or the view is no longer valid, so the sweep is abandoned.
    Abandoned,
}

/// The outcome of deleting a page's garbage.
enum PageGarbage {
    /// There was no garbage, or all of it was deleted.
    AllGone,
    SomeStay,
    /// The catalog has lost commits since the view was taken (P5), so the copies may not be garbage.
    OfAnotherGeneration,
}

impl Job for Collector {
    /// Advances each running sweep by one page. If there is none, or a check is due, it checks the sessions first. An offline
    /// zone is skipped until the next session check.
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            if !self.context.has_lease().await? {
                return Ok(false);
            }
            if self.replicator.zones.now() >= self.next_check || !self.zones.iter().any(ZoneState::is_sweeping) {
                self.check_sessions().await?;
            }
            for zone in ZoneIndex::ALL {
                for is_full in [false, true] {
                    self.continue_sweep(zone, is_full).await?;
                }
            }
            Ok(self.zones.iter().any(ZoneState::is_sweeping))
        })
    }
}

impl Collector {
    async fn continue_sweep(&mut self, zone: ZoneIndex, is_full: bool) -> PortResult<()> {
        let Some(mut sweep) = self.zones[zone.get()].sweep(is_full).take_if(|sweep| !sweep.paused) else { return Ok(()) };
        let outcome = self.page(zone, &mut sweep).await;
        let state = &mut self.zones[zone.get()];
        match outcome {
            Ok(PageOutcome::More) | Err(_) => *state.sweep(is_full) = Some(sweep),
            Ok(PageOutcome::Later) => *state.sweep(is_full) = Some(Sweep { paused: true, ..sweep }),
            Ok(PageOutcome::Abandoned) => {}
            Ok(PageOutcome::Last) => {
                if !sweep.position.failed {
                    state.swept.finished(&sweep.scope, sweep.position.began);
                }
                if !is_full && self.replicator.catalog.is_shared() {
                    let delay = DELAY_PER_THOUSAND_COPIES * u32::try_from(sweep.listed / 1_000).unwrap_or(u32::MAX);
                    state.next_incremental = self.replicator.zones.now() + delay.min(DELAY_MAX);
                }
                self.context.advance(SWEEPS[zone.get()], 1);
                self.context.add(FULL_SWEEPS[zone.get()], is_full.into());
            }
        }
        outcome.map(drop)
    }

    /// Closes dead sessions before any listing (S2), starts the sweeps that are due, and saves the progress.
    async fn check_sessions(&mut self) -> PortResult<()> {
        let Self { replicator, config, views, generation, zones, note, next_check, .. } = self;
        let port = &replicator.catalog;
        let view = port.close_dead_sessions().await?;
        let now = replicator.zones.now();
        // In a shared catalog, other gateways read the start time of a full sweep, so that time must be catalog time.
        let time = if port.is_shared() {
            let catalog_time = with_timeout(port.deadline, port.catalog.time()).await?;
            catalog_time.since(CatalogTime(0))
        } else {
            now
        };
        let saved = if port.is_shared() { note.load_if_changed(port).await? } else { None };
        if saved.is_some() || view.generation != *generation {
            // The views belong to the previous generation, or are older than another gateway's sweeps.
            *generation = view.generation;
            *views = ViewHistory::default();
            let progress = saved.filter(|saved| saved.generation == view.generation).unwrap_or_default();
            *zones = progress.zones.map(ZoneState::resume);
        }
        let is_suspended = view.awaits_review();
        views.seen(view, now);
        let aged = views.aged(now, config.late_after);
        for zone in &mut *zones {
            let start = |scope| Sweep::new(scope, SweepPosition { began: time, ..SweepPosition::default() });
            if let Some(sweep) = &mut zone.full {
                sweep.scope = Scope::full(&aged);
            } else if zone.swept.starts_full(&aged, time, config.whole_after) {
                zone.full = Some(start(Scope::full(&aged)));
            }
            // A running sweep's view is still valid, because sessions stay closed.
            if zone.incremental.is_none() && now >= zone.next_incremental {
                zone.incremental = zone.swept.incremental(&aged).map(start);
            }
            for sweep in zone.incremental.iter_mut().chain(&mut zone.full) {
                // Pause the sweep while collection is suspended (P5), or while no view is old enough. It would otherwise skip all
                // garbage.
                sweep.paused = is_suspended || aged.awaits_review();
            }
        }
        *next_check = now + config.session_check_interval;
        note.save(port, &SweepProgress { generation: *generation, zones: zones.each_ref().map(ZoneState::progress) }).await
    }

    async fn page(&self, zone: ZoneIndex, sweep: &mut Sweep) -> PortResult<PageOutcome> {
        let zones = &self.replicator.zones;
        let Some(incarnation) = zones.incarnation(zone) else {
            return Ok(PageOutcome::Later);
        };
        if sweep.position.incarnation != Some(incarnation) {
            sweep.position.incarnation = Some(incarnation);
            sweep.position.from = None;
        }
        let from = sweep.position.from.clone().map(Bytes::from);
        let page = match zones.enumerate(zone, sweep.scope.since, from, self.config.page).await {
            Ok(page) if zones.incarnation(zone) == Some(incarnation) => page,
            // The incarnation changed during the listing. The next page starts over in the new one.
            Ok(_) => return Ok(PageOutcome::More),
            Err(error) => {
                tracing::debug!(%zone, %error, "cannot list the zone for garbage collection");
                return Ok(if matches!(error, ZoneError::Offline(_) | ZoneError::VolumeUnavailable(_)) {
                    PageOutcome::Later
                } else {
                    PageOutcome::Abandoned
                });
            }
        };
        self.context.add(COPIES_LISTED, page.found.len() as u64);
        sweep.listed += page.found.len() as u64;
        match self.delete_garbage(sweep, zone, incarnation, page.found).await? {
            PageGarbage::AllGone => {}
            PageGarbage::SomeStay => sweep.position.failed = true,
            PageGarbage::OfAnotherGeneration => return Ok(PageOutcome::Abandoned),
        }
        sweep.position.from = page.next.map(Vec::from);
        Ok(if sweep.position.from.is_some() { PageOutcome::More } else { PageOutcome::Last })
    }

    /// Deletes the garbage among the listed copies.
    async fn delete_garbage(
        &self,
        sweep: &Sweep,
        zone: ZoneIndex,
        incarnation: Incarnation,
        listed: Vec<Found>,
    ) -> PortResult<PageGarbage> {
        let mut candidates: Vec<Found> = listed.into_iter().filter(|found| Self::covers(&sweep.scope, found)).collect();
        if candidates.is_empty() {
            return Ok(PageGarbage::AllGone);
        }
        if self.replicator.refresh_incarnations().await?.get(zone.get()) != Some(&incarnation) {
            // The catalog does not know this incarnation yet. It cannot reference these copies, but leave them alone to be safe.
            return Ok(PageGarbage::SomeStay);
        }
        // All these sessions were closed before this query, so a copy that is unreferenced now stays unreferenced.
        let replicas =
            candidates.iter().map(|found| (found.id, Replica { incarnation, locator: found.locator.clone() })).collect();
        let mut are_referenced = self.replicator.catalog.are_referenced(zone, replicas).await?.into_iter();
        self.context.add(COPIES_LOOKED_UP, candidates.len() as u64);
        candidates.retain(|_| {
            // The responses are in the order of the candidates. A copy without a response is not garbage.
            let is_referenced = are_referenced.next().unwrap_or(true);
            !is_referenced || !holds(Rule::S2References)
        });
        if !holds(Rule::S2ClosingFirst) {
            let view = self.replicator.catalog.close_dead_sessions().await?;
            candidates.retain(|found| view.is_closed(found.session));
        }
        if candidates.is_empty() {
            return Ok(PageGarbage::AllGone);
        }
        let count = candidates.len();
        if holds(Rule::B12) && holds(Rule::S2References) {
            let salvage = &self.replicator.salvage;
            let is_restored = self.generation > 0;
            let recovered =
                salvage.exclude_needed_orphans(&self.replicator, zone, incarnation, &mut candidates, is_restored).await?;
            self.context.add(CHUNKS_RECOVERED, recovered);
        }
        // Generations only increase. If this one matches after the query, it also matched during the query.
        if self.replicator.catalog.generation().await? != self.generation {
            return Ok(PageGarbage::OfAnotherGeneration);
        }
        let are_all_garbage = candidates.len() == count;
        let are_all_deleted = self.delete(zone, incarnation, candidates).await;
        Ok(if are_all_garbage && are_all_deleted { PageGarbage::AllGone } else { PageGarbage::SomeStay })
    }

    fn covers(scope: &Scope, found: &Found) -> bool {
        let session = if holds(Rule::S1) { found.session } else { found.id.blob.session };
        scope.covers(session) || !holds(Rule::S2OpenSessions) || !holds(Rule::S2ClosingFirst)
    }

    /// Returns whether every copy was deleted.
    async fn delete(&self, zone: ZoneIndex, incarnation: Incarnation, garbage: Vec<Found>) -> bool {
        if garbage.is_empty() {
            return true;
        }
        if self.replicator.zones.incarnation(zone) != Some(incarnation) {
            return false;
        }
        let targets: Vec<(Locator, ChunkId)> = garbage.into_iter().map(|found| (found.locator, found.id)).collect();
        let responses = self.replicator.zones.delete(zone, &targets).await;
        let mut are_all_deleted = true;
        for ((locator, id), response) in targets.iter().zip(responses) {
            match response {
                Ok(()) => {
                    tracing::debug!(chunk = ?id, %zone, ?locator, "deleted an orphaned copy");
                    self.context.advance(ORPHANS_DELETED, 1);
                }
                Err(error) => {
                    tracing::debug!(chunk = ?id, %zone, ?locator, %error, "cannot delete an orphaned copy");
                    self.context.add(ORPHAN_DELETES_FAILED, 1);
                    are_all_deleted = false;
                }
            }
        }
        are_all_deleted
    }
}
