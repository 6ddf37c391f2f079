//! Keeps the first database's bucket names in agreement with the bodies in the additional databases (B18).
//!
//! A bucket's *body* is its record in its own database, and is authoritative. Every change commits the body first and the name
//! second, so a crash or a restore can leave two kinds of mismatch:
//!
//! - A name without a live body belongs to a bucket that was deleted or moved to the trash, and is freed. A missing body is
//!   trusted only if its database has lost no commits (P5).
//! - A live body without a name gets its name back. If that is impossible, the bucket is reported as unreachable, and
//!   stays so until a store administrator names it or purges it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::notes::{Note, RECONCILED_NAMES};
use cairn_catalog::{BucketPart, FoundBucket, Generations, UsedBucket};
use cairn_types::records::{BucketRecord, UsageRecord};
use cairn_types::{BucketId, TenantId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::api::{Author, Bucket, CreateBucket, ObjectStore as _, StoreError, StoreResult, Tags};
use crate::databases::Databases;
use crate::error::store_error;
use crate::store::Store;

/// The author of the commits that complete a change which a gateway left between its two commits.
const RECONCILIATION: &Author = &Author::job("Reconciliation", "reconciliation");
const NOTE: Note<BTreeMap<usize, Reconciliation>> = RECONCILED_NAMES.json();
/// The interval of the passes that no restore has caused.
const INTERVAL: Duration = Duration::from_hours(1);
/// The interval after a pass that has found an unreachable bucket. It is short, so that the report does not outlast its cause.
const RECHECK_INTERVAL: Duration = Duration::from_mins(1);
/// Lower than any generation of a catalog.
const NO_GENERATION: i64 = -1;
/// The most unreachable buckets of one database that are reported at once.
const REPORTED_MAX: usize = 1000;

/// Why clients cannot reach a bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Unreachable {
    /// Another bucket has its name.
    NameTaken,
    /// Its tenant does not exist.
    NoTenant,
    /// The account that owns it does not exist.
    NoOwner,
    /// It has a name, but its database lacks it and awaits a review.
    NoContents,
    /// It has a name, but its database has it in the trash and awaits a review. After the review it expires.
    InTrash,
}

impl Unreachable {
    /// Whether the bucket's body is intact and outside the trash.
    #[must_use]
    pub fn is_nameless(self) -> bool {
        matches!(self, Self::NameTaken | Self::NoTenant | Self::NoOwner)
    }
}

impl fmt::Display for Unreachable {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::NameTaken => "another bucket has taken its name",
            Self::NoTenant => "its tenant does not exist",
            Self::NoOwner => "the account that owns it does not exist",
            Self::NoContents => "its catalog database has lost it",
            Self::InTrash => "its restored catalog database has it in the trash, where it expires after the review",
        })
    }
}

/// A bucket whose name and body do not agree, and that needs an administrator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnreachableBucket {
    /// Its ID.
    pub id: BucketId,
    /// The tenant in its record.
    pub tenant: TenantId,
    /// The name in its record.
    pub name: String,
    /// The cause.
    pub cause: Unreachable,
}

/// The result of [`Databases::reconcile`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Reconciled {
    /// The number of names of deleted buckets that were freed.
    pub freed: u64,
    /// The number of buckets whose lost name was restored.
    pub restored: u64,
    /// The number of buckets whose name could not be restored, because it is taken or their tenant or account is gone.
    pub unrestorable: u64,
}

/// What the first database records about the last pass over an additional one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Reconciliation {
    /// The first database's generation before the pass.
    generation: i64,
    /// Its unattested timeline at that time.
    timeline: Option<i64>,
    unreachable: Vec<UnreachableBucket>,
}

/// Whether a recorded pass is still valid, which it is unless the first database may have lost commits since. A store of an
/// earlier release has no recorded pass. Its names count as valid unless a loss awaits a review.
fn covers(pass: Option<&Reconciliation>, first: Generations) -> bool {
    let Some(pass) = pass else { return !first.has_unreviewed_loss() };
    pass.generation == first.now && first.unattested.is_none_or(|timeline| pass.timeline == Some(timeline))
}

/// This gateway's last pass over one additional database.
#[derive(Clone, Copy)]
struct ReconciliationPass {
    /// The first database's generations before the pass.
    first: Generations,
    /// The additional database's generations before the pass.
    own: Generations,
    ended: Instant,
    has_findings: bool,
}

/// What a gateway knows about the names of one additional database.
#[derive(Default)]
pub(crate) struct Names {
    last: Mutex<Option<ReconciliationPass>>,
    running: tokio::sync::Mutex<()>,
}

/// What became of a name that was compared with its body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NameState {
    InUse,
    Freed,
    /// The body is missing from a database that may have lost it.
    AwaitsReview,
}

/// The names and the bodies of one additional database that do not agree.
struct Mismatches {
    /// The names without a live body.
    bodiless: BTreeMap<BucketId, BucketRecord>,
    /// The live bodies without a name.
    nameless: Vec<UsedBucket>,
    /// The bodies in the trash that can still be restored.
    trashed: BTreeSet<BucketId>,
}

/// Whether a body may be the leftover of a creation that failed. No client has stored or configured anything in it.
fn is_unused(record: &BucketRecord, usage: &UsageRecord) -> bool {
    record.revision == 1 && *usage == UsageRecord::default()
}

/// Whether a name belongs to the body with the same ID. It may not: a body in the trash has another tenant and name, and a
/// database that was rolled back may have reused the ID.
fn is_name_of(name: &BucketRecord, body: &BucketRecord) -> bool {
    name.tenant == body.tenant && name.name == body.name
}

async fn generations(store: &Store) -> StoreResult<Generations> {
    store.core.query(|catalog| catalog.generations()).await
}

impl Databases {
    /// Reconciles the names of all additional databases that are available.
    ///
    /// # Errors
    /// If a database fails during its pass. The repairs made until then stay.
    pub async fn reconcile(&self) -> StoreResult<Reconciled> {
        let mut reconciled = Reconciled::default();
        for (number, store) in self.all().iter().enumerate().skip(1) {
            if store.outage().is_none() {
                let is_never_current = |_: ReconciliationPass| false;
                let pass = self.reconcile_unless(number, is_never_current).await?;
                reconciled.freed += pass.freed;
                reconciled.restored += pass.restored;
                reconciled.unrestorable += pass.unrestorable;
            }
        }
        Ok(reconciled)
    }

    /// Reconciles an additional database at the gateway's start, and after a restore or a review of it or of the first database.
    /// With `is_periodic`, it also does so once an hour.
    pub(super) async fn reconcile_if_due(&self, number: usize, is_periodic: bool) -> StoreResult<()> {
        let store = self.get(number)?;
        let first = generations(self.first()).await?;
        let own = store.if_available(generations(store)).await?;
        let is_current = move |last: ReconciliationPass| {
            let age = last.ended.elapsed();
            let is_old = (last.has_findings && age >= RECHECK_INTERVAL) || (is_periodic && age >= INTERVAL);
            last.first == first && last.own == own && !is_old
        };
        self.reconcile_unless(number, is_current).await.map(drop)
    }

    /// Fails if a new bucket could take a name that the first database has lost.
    ///
    /// A gateway cannot recognize every restore, so it reconciles once in any case. If the pass over a database fails, the check
    /// still succeeds unless the first database may have lost commits since the last pass over that database.
    pub(super) async fn check_names(&self) -> StoreResult<()> {
        if self.additional().is_empty() {
            return Ok(());
        }
        let first = generations(self.first()).await?;
        for number in 1..self.all().len() {
            if self.reconcile_unless(number, move |last| last.first == first).await.is_err()
                && self.unreconciled().await?.contains(&number)
            {
                return Err(StoreError::Unavailable(format!(
                    "no bucket can be created until the restored catalog has read the bucket names in catalog database {number}"
                )));
            }
        }
        Ok(())
    }

    /// The additional databases whose bucket names the first database may have lost, and has not read again yet.
    pub async fn unreconciled(&self) -> StoreResult<Vec<usize>> {
        if self.additional().is_empty() {
            return Ok(Vec::new());
        }
        let first = generations(self.first()).await?;
        let recorded = self.recorded().await?;
        Ok((1..self.all().len()).filter(|number| !covers(recorded.get(number), first)).collect())
    }

    /// Records which databases are [unreconciled](Self::unreconciled). Call it before the review of the first database, which
    /// would otherwise erase the evidence that names may be lost.
    pub async fn keep_unreconciled(&self) -> StoreResult<()> {
        for number in self.unreconciled().await? {
            let change = move |all: Option<BTreeMap<usize, Reconciliation>>| {
                let mut all = all.unwrap_or_default();
                all.entry(number).or_default().generation = NO_GENERATION;
                Some(all)
            };
            NOTE.update(self.first().core.notes(), change).await.map_err(store_error)?;
        }
        Ok(())
    }

    /// Lets clients create buckets although names may be lost. A bucket whose name they take becomes unreachable.
    pub async fn accept_unreconciled(&self) -> StoreResult<()> {
        let first = generations(self.first()).await?;
        for number in self.unreconciled().await? {
            self.record(number, first, None).await?;
        }
        Ok(())
    }

    /// The unreachable buckets that the last pass over each database has found.
    pub async fn unreachable_buckets(&self) -> StoreResult<Vec<UnreachableBucket>> {
        if self.additional().is_empty() {
            return Ok(Vec::new());
        }
        Ok(self.recorded().await?.into_values().flat_map(|pass| pass.unreachable).collect())
    }

    async fn recorded(&self) -> StoreResult<BTreeMap<usize, Reconciliation>> {
        Ok(self.first().core.query(|catalog| NOTE.load(catalog)).await?.1.unwrap_or_default())
    }

    /// Records a pass over database `number` in the first database. Without `unreachable`, the earlier findings stay.
    async fn record(&self, number: usize, first: Generations, unreachable: Option<Vec<UnreachableBucket>>) -> StoreResult<()> {
        let change = |all: Option<BTreeMap<usize, Reconciliation>>| {
            let mut all = all.unwrap_or_default();
            let before = all.remove(&number);
            let earlier = || before.as_ref().map_or_default(|before| before.unreachable.clone());
            let unreachable = unreachable.clone().unwrap_or_else(earlier);
            let after = Reconciliation { generation: first.now, timeline: first.unattested, unreachable };
            // A slow pass must not undo the record of a later one.
            if before.is_some_and(|before| after == before || after.generation < before.generation) {
                return None;
            }
            all.insert(number, after);
            Some(all)
        };
        NOTE.update(self.first().core.notes(), change).await.map(drop).map_err(store_error)
    }

    /// Runs a pass, unless the last one of this gateway is current.
    async fn reconcile_unless(
        &self,
        number: usize,
        is_current: impl Fn(ReconciliationPass) -> bool + Send + Sync,
    ) -> StoreResult<Reconciled> {
        let store = self.get(number)?;
        let names = self.names(number);
        let is_done = || names.last.lock().is_some_and(&is_current);
        if is_done() {
            return Ok(Reconciled::default());
        }
        let pass = async {
            let _running = names.running.lock().await;
            if is_done() { Ok(Reconciled::default()) } else { self.run_pass(number, store).await }
        };
        store.if_available(pass).await
    }

    /// Updates the report after a change to a bucket of this database. If that fails, the job tries again.
    pub(super) async fn reconcile_again(&self, number: usize) {
        // Forgetting the last pass makes the job retry. It also makes the next pass count as a first pass in `run_pass`.
        *self.names(number).last.lock() = None;
        let is_never_current = |_: ReconciliationPass| false;
        if let Err(error) = self.reconcile_unless(number, is_never_current).await {
            tracing::warn!(database = number, %error, "cannot reconcile the bucket names; retrying in the background");
        }
    }

    async fn run_pass(&self, number: usize, store: &Store) -> StoreResult<Reconciled> {
        let first = generations(self.first()).await?;
        let own = generations(store).await?;
        let before = self.recorded().await?.remove(&number);
        let has_lost_names = first.has_unreviewed_loss() || !covers(before.as_ref(), first);
        let reported = before.map_or_default(|before| before.unreachable);
        let Mismatches { mut bodiless, nameless, trashed } = self.mismatches(number, store).await?;
        let mut reconciled = Reconciled::default();
        let mut unreachable = Vec::new();
        let mut report = |id, record: &BucketRecord, cause: Unreachable| {
            tracing::error!(name = %record.name, database = number, %cause, "a bucket is unreachable; see `cairn status`");
            unreachable.push(UnreachableBucket { id, tenant: record.tenant, name: record.name.to_string(), cause });
        };
        // Unless a loss is known, a gateway's first pass frees no name, because the database may be a restored one that is not
        // declared yet. This also applies to the first pass after `reconcile_again`, which resets `last`.
        let is_first_pass = self.names(number).last.lock().is_none();
        if is_first_pass && !has_lost_names && !own.has_unreviewed_loss() {
            bodiless.clear();
        }
        for (id, name) in &bodiless {
            match self.free_name_if_deleted(*id, name).await? {
                NameState::InUse => {}
                NameState::Freed => reconciled.freed += 1,
                NameState::AwaitsReview if trashed.contains(id) => report(*id, name, Unreachable::InTrash),
                NameState::AwaitsReview => report(*id, name, Unreachable::NoContents),
            }
        }
        // Newest first: if two bodies have the same name, the newer one gets it, because clients have used that one last.
        for body in nameless.iter().rev() {
            let is_unused = is_unused(&body.record, &body.usage);
            if is_unused && !has_lost_names {
                continue;
            }
            // A bucket that was reported as nameless stays so. Otherwise a client could bring it back with its old policy, by
            // deleting the bucket that has taken its name.
            let earlier = reported.iter().find(|found| found.id == body.id && found.cause.is_nameless());
            let outcome = match earlier {
                Some(earlier) => Err(earlier.cause),
                None => self.restore_name(RECONCILIATION, body.id).await?,
            };
            match outcome {
                Ok(is_restored) => reconciled.restored += u64::from(is_restored),
                Err(_) if is_unused => {}
                Err(cause) => {
                    reconciled.unrestorable += 1;
                    report(body.id, &body.record, cause);
                }
            }
        }
        if reconciled != Reconciled::default() {
            let Reconciled { freed, restored, unrestorable } = reconciled;
            tracing::warn!(
                freed,
                named = restored,
                nameless = unrestorable,
                "reconciled bucket names across the catalog databases"
            );
        }
        unreachable.truncate(REPORTED_MAX);
        let has_findings = !unreachable.is_empty();
        self.record(number, first, Some(unreachable)).await?;
        *self.names(number).last.lock() = Some(ReconciliationPass { first, own, ended: Instant::now(), has_findings });
        Ok(reconciled)
    }

    async fn mismatches(&self, number: usize, store: &Store) -> StoreResult<Mismatches> {
        // Names are read first, because a bucket that is created meanwhile gets its body first.
        let names = self.first().all_usage().await?.into_iter().filter(|name| name.id.database() == number);
        let mut bodiless: BTreeMap<BucketId, BucketRecord> = names.map(|name| (name.id, name.record)).collect();
        let mut nameless = Vec::new();
        let mut trashed = BTreeSet::new();
        for body in store.all_usage().await? {
            if bodiless.get(&body.id).is_some_and(|name| is_name_of(name, &body.record)) {
                bodiless.remove(&body.id);
            } else if body.record.trashed.is_none() {
                nameless.push(body);
            } else if body.record.trashed.is_some_and(|stay| !stay.is_over) {
                trashed.insert(body.id);
            }
        }
        Ok(Mismatches { bodiless, nameless, trashed })
    }

    /// The record of a bucket's body, unless the bucket is deleted or in the trash.
    async fn live_body(&self, id: BucketId) -> StoreResult<Option<FoundBucket>> {
        Ok(self.get(id.database())?.stored_bucket(id).await?.filter(|body| body.record.trashed.is_none()))
    }

    /// The body of a bucket that is in use and lacks its name.
    pub(crate) async fn nameless_body(&self, id: BucketId) -> StoreResult<Option<FoundBucket>> {
        let Some(body) = self.live_body(id).await? else { return Ok(None) };
        if self.first().stored_bucket(id).await?.is_some_and(|name| is_name_of(&name.record, &body.record)) {
            return Ok(None);
        }
        let usage = self.get(id.database())?.usage(id).await?;
        Ok(if is_unused(&body.record, &usage) { None } else { Some(body) })
    }

    /// Frees a name in the first database if its bucket was deleted or moved to the trash.
    pub(super) async fn free_name_if_deleted(&self, id: BucketId, name: &BucketRecord) -> StoreResult<NameState> {
        if id.database() == 0 || self.live_body(id).await?.is_some_and(|body| is_name_of(name, &body.record)) {
            return Ok(NameState::InUse);
        }
        if generations(self.get(id.database())?).await?.has_unreviewed_loss() {
            return Ok(NameState::AwaitsReview);
        }
        self.remove_name(RECONCILIATION, id).await?;
        Ok(NameState::Freed)
    }

    /// The second commit of a deletion.
    pub(super) async fn remove_name(&self, author: &Author, id: BucketId) -> StoreResult<()> {
        match self.first().delete_bucket(author, id).await {
            Ok(()) | Err(StoreError::NoSuchBucket) => {}
            Err(error) => return Err(error),
        }
        // If the bucket was restored from the trash meanwhile, the commit above may have removed its new name. Register it again.
        if let Some(body) = self.live_body(id).await? {
            let _ = self.register(&author.as_step(), &body).await?;
        }
        Ok(())
    }

    /// Gives a live body the name in its record, and returns whether it lacked that name.
    pub(super) async fn restore_name(&self, author: &Author, id: BucketId) -> StoreResult<Result<bool, Unreachable>> {
        let Some(body) = self.live_body(id).await? else { return Ok(Ok(false)) };
        let first = self.first();
        let holder = first.core.query(|catalog| catalog.bucket_by_name(body.record.tenant, body.record.name.clone())).await?;
        if let Some(holder) = holder.filter(|holder| holder.id != id) {
            let freeing = self.free_name_if_deleted(holder.id, &holder.record);
            if self.get(holder.id.database())?.if_available(freeing).await? != NameState::Freed {
                return Ok(Err(Unreachable::NameTaken));
            }
        }
        self.register(author, &body).await
    }

    /// The second commit of a restore.
    async fn register(&self, author: &Author, body: &FoundBucket) -> StoreResult<Result<bool, Unreachable>> {
        let first = self.first();
        let BucketRecord { tenant, name, owner, object_ownership, created, .. } = body.record.clone();
        let is_registered = |found: Option<FoundBucket>| found.map(|found| is_name_of(&found.record, &body.record));
        match is_registered(first.stored_bucket(body.id).await?) {
            Some(true) => return Ok(Ok(false)),
            Some(false) => return Ok(Err(Unreachable::NameTaken)),
            None => {}
        }
        if first.core.query(|catalog| catalog.tenant(tenant)).await?.is_none() {
            return Ok(Err(Unreachable::NoTenant));
        }
        if first.core.query(|catalog| catalog.account(owner)).await?.is_none() {
            return Ok(Err(Unreachable::NoOwner));
        }
        let request =
            CreateBucket { tenant, name, owner, tags: Tags::default(), config: Vec::new(), object_ownership, lock: None };
        let created: StoreResult<Arc<Bucket>> =
            first.create_part(author, &request, BucketPart::RestoredName(body.id, created)).await;
        match created {
            Ok(_) => Ok(Ok(true)),
            // Another gateway may have registered it first.
            Err(_) if is_registered(first.stored_bucket(body.id).await?) == Some(true) => Ok(Ok(false)),
            Err(StoreError::BucketExists { .. }) => Ok(Err(Unreachable::NameTaken)),
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_note_is_stable() {
        let text = concat!(
            r#"{"1":{"generation":2,"timeline":3,"unreachable":"#,
            r#"[{"id":72057594037927937,"tenant":7,"name":"ledgers","cause":"NoTenant"}]}}"#
        );
        cairn_testkit::notes::assert_stable(|| NOTE, "bucket-names-1", text).await;
    }
}
