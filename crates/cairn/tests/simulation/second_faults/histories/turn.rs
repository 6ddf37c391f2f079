//! One run of one history's process, in which its clients, its administrator and its faults act at random.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use cairn_maintenance::migration::clear_migration_state;
use cairn_testkit::sim_environment::simulate;
use rand::RngExt;
use rand::seq::IndexedRandom;
use tokio::time::{Instant, sleep};

use super::ledger::{Ledger, Review, Version, client};
use super::{History, Living, Method, Universe};
use crate::second_faults::backups::text;
use crate::second_faults::faults::Fault;
use crate::second_faults::objects::Objects;
use crate::second_faults::oracle::DiskScan;
use crate::second_faults::site::{End, Gateway, Pace, Site};
use crate::second_faults::{FAULTS, WHILE_SERVING};
use crate::world::{confirm, ensure_bucket};

/// Few keys make overwrites frequent, and make two histories write the same key.
const KEYS: usize = 3;

/// The zone and the chunk ID of each record.
type Records = BTreeSet<(usize, Vec<u8>)>;

pub struct Turn<'a> {
    pub universe: &'a mut Universe,
    pub site: &'a mut Site,
    pub ledger: &'a mut Ledger,
    pub gateway: &'a Gateway,
    snapshot: &'a mut Rc<History>,
    began: Instant,
    /// What the zones held before the process started, if the store then awaited a review.
    protected: Records,
}

fn records(site: &Site) -> Records {
    DiskScan::of(&site.disk, &Objects::new()).records.into_iter().map(|record| (record.zone, record.id)).collect()
}

impl Universe {
    /// Runs the process once, and may then inject a fault.
    pub(super) fn take_turn(&mut self, living: &mut Living) -> Result<(), String> {
        if self.random.random_bool(0.25) {
            // Some of these losses of power hit the first start of a copy.
            let operations_max = if self.random.random() { 60 } else { 600 };
            living.history.site.disk.crash_after(self.random.random_range(1..operations_max));
        }
        let steps = self.random.random_range(4..12);
        let has_three_votes = self.serve(living, steps)?;
        self.check_new_stores()?;
        if self.random.random_bool(0.3) {
            let fault = *FAULTS.choose(&mut self.random).unwrap();
            // Until all zones have served here, only an administrator could decide between them and another history's (L12).
            if has_three_votes || !matches!(fault, Fault::Restored | Fault::Diverged) {
                let History { site, ledger } = &mut living.history;
                simulate(self.inject(fault, site, ledger, &living.snapshot))?;
            }
        }
        Ok(())
    }

    /// Starts the process, checks the store, takes these many steps and checks it again. Returns whether three zones then voted.
    pub(super) fn serve(&mut self, living: &mut Living, steps: usize) -> Result<bool, String> {
        let Living { history: History { site, ledger }, snapshot } = living;
        let protected = if ledger.review == Review::Awaited { records(site) } else { Records::new() };
        let end = *[End::PowerLoss, End::Kill, End::Shutdown].choose(&mut self.random).unwrap();
        site.wall = self.wall;
        let has_three_votes = site.run(Pace::Fast, end, async |site, gateway| {
            let mut turn = Turn { universe: self, site, ledger, gateway, snapshot, began: Instant::now(), protected };
            let result = Box::pin(turn.run(steps)).await;
            if turn.site.disk.is_alive() {
                return result.map(|()| (0..3).all(|zone| gateway.votes(zone)));
            }
            turn.universe.note("power loss");
            Ok(false)
        })?;
        ledger.pass_time(site.wall);
        self.wall = site.wall;
        Ok(has_three_votes)
    }

    /// Injects a fault in the victim zone. An older copy comes from the snapshot, and a diverged one from a living history.
    async fn inject(&mut self, fault: Fault, site: &mut Site, ledger: &Ledger, snapshot: &History) -> Result<(), String> {
        let zone = ledger.victim;
        if fault.needs_diverged_copy() {
            let mut others = self.living.iter().map(|living| &living.history);
            let Some(other) = others.find(|other| other.ledger.store == ledger.store) else { return Ok(()) };
            // The choice of another history is a rollback, and the segments of another incarnation are refused.
            if fault == Fault::DivergedAndChosen || (fault == Fault::SegmentsDiverged && other.site.zones[zone].may_be_rebuilt) {
                return Ok(());
            }
            site.diverged = Some(Box::new(other.site.snapshot(self.random.random())));
        }
        site.older = snapshot.site.disk.clone();
        site.objects = ledger.objects();
        if let Some(number) = site.objects.keys().collect::<Vec<_>>().choose(&mut self.random) {
            site.target = (**number, 0);
        }
        self.note("fault");
        site.inject(fault, zone).await?;
        // A small store may have had all its chunks in the damaged file.
        site.zones[zone].may_be_rebuilt = true;
        Ok(())
    }
}

impl Turn<'_> {
    /// The wall-clock time. The ledger learns that the store has served until then.
    pub fn now(&mut self) -> Duration {
        let now = self.site.wall + self.began.elapsed();
        self.ledger.pass_time(now);
        now
    }

    async fn run(&mut self, steps: usize) -> Result<(), String> {
        // The source of a finished migration lives on, as with `--serve-migrated`.
        clear_migration_state(self.gateway.client.store.storage().catalog()).await.map_err(text)?;
        self.check_review().await?;
        self.check().await?;
        if steps == 0 {
            return Ok(());
        }
        for _ in 0..steps {
            match self.universe.random.random_range(0..100) {
                0..40 => self.change().await?,
                40..52 => self.write_doomed().await?,
                52..68 => sleep(Duration::from_millis(self.universe.random.random_range(0..6000))).await,
                68..74 => self.copy(),
                74..79 => self.take_snapshot(),
                79..90 => self.back_up().await?,
                90..95 => self.review().await?,
                _ => self.inject().await?,
            }
        }
        if self.universe.random.random_bool(0.5) {
            Box::pin(self.migrate()).await?;
        }
        self.check().await?;
        self.site.objects = self.ledger.objects();
        self.site.check_disks().map(drop)
    }

    /// A client writes, overwrites or deletes.
    pub async fn change(&mut self) -> Result<(), String> {
        let random = &mut self.universe.random;
        if !self.ledger.versions.is_empty() && random.random_bool(0.15) {
            self.ledger.delete_version(self.gateway, random.random_range(0..self.ledger.versions.len())).await?;
        } else {
            let bucket = if random.random_bool(0.6) { self.ledger.versioned } else { self.ledger.plain };
            let data = if random.random_bool(0.85) { Some(self.ledger.new_data(random)) } else { None };
            self.ledger.write(self.gateway, Version { bucket, key: random.random_range(0..KEYS), id: None, data }).await?;
        }
        self.universe.note("change");
        self.check_version_ids();
        Ok(())
    }

    /// Writes an object for the lifecycle rule, or in a new bucket that it moves to the trash.
    async fn write_doomed(&mut self) -> Result<(), String> {
        let since = self.now();
        let key = self.ledger.new_doomed_key();
        let object = self.ledger.new_data(&mut self.universe.random).object.clone();
        let store = &self.gateway.client.store;
        let bucket = if self.universe.random.random() {
            self.ledger.expiring
        } else {
            ensure_bucket(store, self.gateway.client.account, &format!("trashed-{key}")).await.map_err(text)?.id
        };
        client(self.gateway, bucket).put(key, &object).await.map_err(text)?;
        if bucket != self.ledger.expiring {
            let request = cairn_catalog::TrashBucket { bucket, period: store.config().trash.keep_for };
            store.storage().catalog().commits().trash_bucket(request).await.map_err(text)?;
        }
        self.ledger.add_doomed(bucket, key, object, since);
        Ok(())
    }

    fn copy(&mut self) {
        self.now();
        let method = if self.universe.random.random_bool(0.75) { Method::Files } else { Method::Blocks };
        self.universe.note(if method == Method::Files { "copy of files" } else { "copy of blocks" });
        let copy = self.universe.copy(self.site, self.ledger, method);
        self.universe.adopt(copy);
    }

    fn take_snapshot(&mut self) {
        self.now();
        self.universe.note("snapshot");
        *self.snapshot = Rc::new(self.universe.copy(self.site, self.ledger, Method::Blocks));
    }

    async fn inject(&mut self) -> Result<(), String> {
        let fault = *WHILE_SERVING.choose(&mut self.universe.random).unwrap();
        if (0..3).all(|zone| self.gateway.votes(zone)) {
            self.universe.inject(fault, self.site, self.ledger, self.snapshot).await?;
            sleep(fault.notice_within()).await;
        }
        Ok(())
    }

    /// The administrator confirms the store, if it awaits that.
    async fn review(&mut self) -> Result<(), String> {
        if self.ledger.review != Review::Awaited {
            return Ok(());
        }
        self.check_deletions().await?;
        self.protected.clear();
        self.ledger.review = Review::Unknown;
        confirm(&self.gateway.engines).await?;
        self.ledger.review = Review::NotAwaited;
        self.universe.note("review");
        Ok(())
    }

    /// Checks that a copy asks for its review, and that no other store does.
    async fn check_review(&mut self) -> Result<(), String> {
        let generations = self.gateway.client.store.storage().catalog().generations().await.map_err(text)?;
        let reported = if generations.has_unreviewed_loss() { Review::Awaited } else { Review::NotAwaited };
        match self.ledger.review {
            Review::Unknown => self.ledger.review = reported,
            expected if expected == reported => {}
            expected => self.universe.report(format!("the review is {reported:?} instead of {expected:?}")),
        }
        Ok(())
    }

    /// Checks that the store has exactly the objects of its history.
    async fn check(&mut self) -> Result<(), String> {
        self.ledger.check_listings(self.gateway).await?;
        self.check_version_ids();
        let read = self.ledger.read_versions(self.gateway).await;
        // A loss of power excuses a failed read, but no wrong byte.
        read.inspect_err(|reason| self.universe.report(reason.clone()))??;
        self.check_deletions().await
    }

    fn check_version_ids(&mut self) {
        if let Err(violation) = self.universe.version_ids.record(self.ledger) {
            self.universe.report(violation);
        }
    }

    /// Checks that the store has deleted nothing while it awaited a review.
    async fn check_deletions(&mut self) -> Result<(), String> {
        self.now();
        for (job, is_allowed) in self.ledger.find_expired(self.gateway).await? {
            self.universe.note("expiry");
            if !is_allowed {
                self.universe.report(format!("{job} has deleted an object before the review, or too early"));
            }
        }
        if self.protected.is_empty() || !self.site.disk.is_alive() {
            return Ok(());
        }
        let present = records(self.site);
        let mut deleted = self.protected.difference(&present);
        if let Some((zone, _)) = deleted.find(|(zone, _)| !self.site.zones[*zone].may_be_rebuilt) {
            self.universe.report(format!("a chunk was deleted in zone {zone} before the review"));
        }
        Ok(())
    }
}
