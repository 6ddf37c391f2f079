//! The garbage collector for orphaned copies (S2, S3). It runs the sweeps that [`super::sweep_plan`] schedules.
//!
//! The order of these steps protects data, and each step needs the response of the previous one:
//!
//! 1. Close dead sessions in every database and take a view of the open ones. Use the view only after the longest write deadline
//!    has passed.
//! 2. List a page of a zone whose incarnation is the catalog's current one, both before and after the listing.
//! 3. Ask the catalog which copies are referenced by their exact locator, among those *whose session is closed in that view*.
//! 4. Delete the others, by locator and chunk ID (B7).
//!
//! A catalog that has lost acknowledged commits (P5) has a new *generation*. Views and sweeps of earlier generations are dropped.
//! The collector reads the generation after the references, so it never deletes based on a response that is newer than its view.
//!
//! If a zone or the catalog is unavailable, the page ends and nothing is collected. The sweep later resumes from the last listed
//! page, provided that the zone's incarnation is unchanged. A sweep that did not finish, or that failed to delete a copy, is
//! repeated.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_types::{ChunkId, Incarnation, Locator, ZoneIndex};
use cairn_zone::{Found, ZoneError};

use crate::catalog_port::{PerZone, PortResult, Replica};
use crate::jobs::sweep_plan::{Scope, SweepHistory, ViewHistory};
use crate::replicator::{DisabledRule, Replicator};
use crate::runner::{Context, Counter, Job, Registration, Round};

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
    /// record released them. The first sweep after startup is also a full one.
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

/// A running sweep of one zone.
struct Sweep {
    scope: Scope,
    /// The catalog generation of the sweep's view.
    generation: u64,
    /// The sweep restarts if the zone's incarnation changes.
    incarnation: Option<Incarnation>,
    from: Option<Bytes>,
    /// A delete has failed.
    failed: bool,
    /// The zone did not respond. The sweep resumes after the next session check.
    paused: bool,
}

#[derive(Default)]
struct ZoneState {
    swept: SweepHistory,
    sweep: Option<Sweep>,
}

/// The job that deletes orphaned copies. Several gateways can safely collect at the same time.
pub fn job(replicator: &Arc<Replicator>, config: CollectorConfig) -> Registration {
    let (replicator, page_pause) = (Arc::clone(replicator), config.page_pause);
    let registration = Registration::new("orphans", config.session_check_interval, move |context| Collector {
        context,
        replicator: Arc::clone(&replicator),
        config: config.clone(),
        views: ViewHistory::default(),
        generation: 0,
        zones: PerZone::default(),
    });
    registration.lease("collect").busy_delay(page_pause).progress(ORPHANS_DELETED).pausable()
}

struct Collector {
    context: Arc<Context>,
    replicator: Arc<Replicator>,
    config: CollectorConfig,
    views: ViewHistory,
    /// The catalog generation of these views.
    generation: u64,
    zones: PerZone<ZoneState>,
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
    /// Sweeps one page of each zone that has a running sweep. If there is none, it checks the sessions first. An offline zone is
    /// skipped until the next session check.
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            // A gateway that gets the lease later can use its own views, because sessions stay closed within a generation.
            if !self.context.has_lease().await? {
                return Ok(false);
            }
            let is_sweeping = |zone: &ZoneState| zone.sweep.as_ref().is_some_and(|sweep| !sweep.paused);
            if !self.zones.iter().any(is_sweeping) {
                self.check_sessions().await?;
            }
            for zone in ZoneIndex::ALL {
                self.continue_sweep(zone).await?;
            }
            Ok(self.zones.iter().any(is_sweeping))
        })
    }
}

impl Collector {
    async fn continue_sweep(&mut self, zone: ZoneIndex) -> PortResult<()> {
        let Some(mut sweep) = self.zones[zone.get()].sweep.take_if(|sweep| !sweep.paused) else { return Ok(()) };
        let outcome = self.page(zone, &mut sweep).await;
        let state = &mut self.zones[zone.get()];
        match outcome {
            Ok(PageOutcome::More) | Err(_) => state.sweep = Some(sweep),
            Ok(PageOutcome::Later) => state.sweep = Some(Sweep { paused: true, ..sweep }),
            Ok(PageOutcome::Abandoned) => {}
            Ok(PageOutcome::Last) => {
                if !sweep.failed {
                    state.swept.finished(&sweep.scope);
                }
                self.context.advance(SWEEPS[zone.get()], 1);
                self.context.add(FULL_SWEEPS[zone.get()], sweep.scope.is_whole().into());
            }
        }
        outcome.map(drop)
    }

    /// Closes dead sessions before any listing (S2), and starts the sweeps that are due.
    async fn check_sessions(&mut self) -> PortResult<()> {
        let Self { views, generation, zones, .. } = self;
        let view = self.replicator.catalog.close_dead_sessions().await?;
        if view.generation != *generation {
            // The views and the sweep history belong to the previous generation.
            *generation = view.generation;
            *views = ViewHistory::default();
            *zones = PerZone::default();
        }
        let now = self.replicator.zones.now();
        views.seen(view, now);
        let aged = views.aged(now, self.config.late_after);
        for ZoneState { swept, sweep } in zones {
            if let Some(sweep) = sweep {
                // The sweep's view is still valid, because sessions stay closed.
                sweep.paused = false;
                continue;
            }
            let scope = swept.scope(&aged, now, self.config.whole_after);
            *sweep = scope.map(|scope| Sweep {
                scope,
                generation: *generation,
                incarnation: None,
                from: None,
                failed: false,
                paused: false,
            });
        }
        Ok(())
    }

    async fn page(&self, zone: ZoneIndex, sweep: &mut Sweep) -> PortResult<PageOutcome> {
        let zones = &self.replicator.zones;
        let Some(incarnation) = zones.incarnation(zone) else {
            return Ok(PageOutcome::Later);
        };
        if sweep.incarnation != Some(incarnation) {
            sweep.incarnation = Some(incarnation);
            sweep.from = None;
        }
        let page = match zones.enumerate(zone, sweep.scope.since, sweep.from.clone(), self.config.page).await {
            Ok(page) if zones.incarnation(zone) == Some(incarnation) => page,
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
        match self.delete_garbage(sweep, zone, incarnation, page.found).await? {
            PageGarbage::AllGone => {}
            PageGarbage::SomeStay => sweep.failed = true,
            PageGarbage::OfAnotherGeneration => return Ok(PageOutcome::Abandoned),
        }
        sweep.from = page.next;
        Ok(if sweep.from.is_some() { PageOutcome::More } else { PageOutcome::Last })
    }

    /// Deletes the garbage among the listed copies.
    async fn delete_garbage(
        &self,
        sweep: &Sweep,
        zone: ZoneIndex,
        incarnation: Incarnation,
        listed: Vec<Found>,
    ) -> PortResult<PageGarbage> {
        let mut candidates: Vec<Found> = listed.into_iter().filter(|found| self.covers(&sweep.scope, found)).collect();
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
        candidates.retain(|_| !are_referenced.next().unwrap_or(true) || self.replicator.disables(DisabledRule::ReferenceCheck));
        if self.replicator.disables(DisabledRule::ClosingFirst) {
            let view = self.replicator.catalog.close_dead_sessions().await?;
            candidates.retain(|found| view.is_closed(found.session));
        }
        if candidates.is_empty() {
            return Ok(PageGarbage::AllGone);
        }
        // Generations only increase. If this one matches after the query, it also matched during the query.
        if self.replicator.catalog.generation().await? != sweep.generation {
            return Ok(PageGarbage::OfAnotherGeneration);
        }
        Ok(if self.delete(zone, incarnation, candidates).await { PageGarbage::AllGone } else { PageGarbage::SomeStay })
    }

    fn covers(&self, scope: &Scope, found: &Found) -> bool {
        let session = if self.replicator.disables(DisabledRule::WritersSession) { found.id.blob.session } else { found.session };
        scope.covers(session)
            || self.replicator.disables(DisabledRule::OpenSessions)
            || self.replicator.disables(DisabledRule::ClosingFirst)
    }

    async fn delete(&self, zone: ZoneIndex, incarnation: Incarnation, garbage: Vec<Found>) -> bool {
        if garbage.is_empty() {
            return true;
        }
        if self.replicator.zones.incarnation(zone) != Some(incarnation) {
            return false;
        }
        let targets: Vec<(Locator, ChunkId)> = garbage.into_iter().map(|found| (found.locator, found.id)).collect();
        let responses = self.replicator.zones.delete(zone, &targets).await;
        let mut all = true;
        for ((locator, id), response) in targets.iter().zip(responses) {
            match response {
                Ok(()) => {
                    tracing::debug!(chunk = ?id, %zone, ?locator, "deleted an orphaned copy");
                    self.context.advance(ORPHANS_DELETED, 1);
                }
                Err(error) => {
                    tracing::debug!(chunk = ?id, %zone, ?locator, %error, "cannot delete an orphaned copy");
                    self.context.add(ORPHAN_DELETES_FAILED, 1);
                    all = false;
                }
            }
        }
        all
    }
}
