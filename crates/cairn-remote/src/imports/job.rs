//! The background job. In each round it advances every import that has work by one page of a listing.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_catalog::ListImportedKeys;
use cairn_store::api::{Author, DeleteTarget, ListEntry, ListScope, ListVersions, StoreError, WriteCondition};
use cairn_store::jobs::{Context, Job, RateLimiter, Registration, Round};
use cairn_types::records::{ImportCounts, ImportPass, ImportPhase, ImportProgress, ImportRecord, ImportSurvey};
use cairn_types::{Backoff, BucketId, ObjectKey, TenantId};
use futures::future::BoxFuture;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::time::Instant;

use super::check::CHECKING;
use super::expiry::ExpiryScan;
use super::guard::recorded_source;
use super::key::{Known, count};
use super::losses::{Loss, LossCheck, Search};
use super::removed::{kept_copies, second_bucket};
use super::source::Entry;
use super::{Import, Imports, copy};
use crate::{RemoteError, RemoteResult};

/// The job's counters.
pub mod counters {
    use cairn_store::jobs::Counter;

    /// The bytes read from sources.
    pub const BYTES: Counter = Counter("bytes_imported");
    /// The keys examined.
    pub const KEYS: Counter = Counter("keys_imported");
    /// The imports that have been switched and still depend on their source.
    pub const SWITCHED: Counter = Counter("imports_switched");
    /// The imports that an error blocks, whose last pass failed for some keys, or whose copy has unreadable data.
    pub const FAILING: Counter = Counter("imports_failing");
}

pub const NAME: &str = "import";
/// How often the job looks for imports that another gateway has started, and for changes to a running one.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The delay after an error, and after a pass with failures.
const BACKOFF: Backoff = Backoff { min: Duration::from_secs(1), max: Duration::from_secs(60) };
const PAGE: u32 = 1000;
/// The most keys in transfer, for all imports together.
const KEYS_AT_ONCE: usize = 32;
const IMPORTS_AT_ONCE: usize = 4;
/// A round takes no more keys once it has both this many bytes to copy and several times [`KEYS_AT_ONCE`] keys.
const ROUND_BYTES: u64 = 8 << 30;
/// How many pages the survey counts in one round.
const SURVEY_PAGES: usize = 20;
/// How often the job checks whether the copy of a complete import is readable.
const LOSS_CHECK_INTERVAL: Duration = Duration::from_secs(15);

/// A rate limiter, and the instant from which it counts time.
struct TimedLimiter {
    origin: Instant,
    limiter: RateLimiter,
}

/// Limits the job's bandwidth, and shows that it makes progress.
#[derive(Clone)]
pub struct Pacer {
    context: Arc<Context>,
    limiter: Option<Arc<Mutex<TimedLimiter>>>,
}

impl Pacer {
    /// Shows that the job has listed a page.
    pub fn record_page(&self) {
        self.context.advance(counters::KEYS, 1);
    }

    pub async fn pace(&self, bytes: u64) {
        self.context.advance(counters::BYTES, bytes);
        let delay = self.limiter.as_ref().map(|limiter| {
            let TimedLimiter { origin, limiter } = &mut *limiter.lock();
            limiter.take(origin.elapsed(), bytes)
        });
        if let Some(delay) = delay.filter(|delay| !delay.is_zero()) {
            tokio::time::sleep(delay).await;
        }
    }
}

pub fn registration(imports: &Arc<Imports>) -> Registration {
    // A weak reference avoids a cycle: `Imports` owns the store, which owns the job.
    let weak = Arc::downgrade(imports);
    let work = imports.work.clone();
    let create = move |context| Importer {
        imports: weak.clone(),
        work: work.clone(),
        context,
        transfers: Arc::new(Semaphore::new(KEYS_AT_ONCE)),
        limiters: Mutex::default(),
        delays: Mutex::default(),
        expiries: Mutex::default(),
        losses: Mutex::default(),
        searches: Mutex::default(),
        reports: HashMap::new(),
    };
    Registration::new(NAME, POLL_INTERVAL, create).lease("import").progress(counters::KEYS).pausable().cancellable()
}

struct Importer {
    imports: Weak<Imports>,
    work: Arc<Notify>,
    context: Arc<Context>,
    transfers: Arc<Semaphore>,
    /// The imports from one remote share their limit.
    #[allow(clippy::type_complexity, reason = "a map of one kind of value")]
    limiters: Mutex<HashMap<(String, u64), Arc<Mutex<TimedLimiter>>>>,
    delays: Mutex<HashMap<BucketId, Delay>>,
    expiries: Mutex<HashMap<BucketId, ExpiryScan>>,
    /// For each complete import, the time and the result of the last check for lost objects.
    losses: Mutex<HashMap<BucketId, (Instant, Option<Loss>)>>,
    /// The unfinished searches for lost objects.
    searches: Mutex<HashMap<BucketId, Search>>,
    /// The last report on each import. It stays while the import's catalog database is unavailable.
    reports: HashMap<BucketId, ImportVisit>,
}

/// What a round has found out about one import.
struct ImportVisit {
    needs_source: bool,
    is_failing: bool,
    has_more: bool,
}

/// The backoff of one import. An administrator's request ends it.
struct Delay {
    requested: u64,
    length: Duration,
    until: Instant,
}

impl Job for Importer {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            let Some(imports) = self.imports.upgrade() else { return Ok(false) };
            let (mut all, mut unavailable) = imports.known().await?;
            if (!all.is_empty() || !self.reports.is_empty()) && !self.context.has_lease().await? {
                all.clear();
                unavailable.clear();
            }
            let ids: HashSet<_> = all.iter().map(|(id, _)| *id).collect();
            self.expiries.lock().retain(|id, _| ids.contains(id));
            self.losses.lock().retain(|id, _| ids.contains(id));
            self.searches.lock().retain(|id, _| ids.contains(id));
            self.reports.retain(|id, _| ids.contains(id) || unavailable.contains(&id.database()));
            let losses = LossCheck::new(&imports.remotes);
            let visits: Vec<_> =
                all.into_iter().map(|(id, progress)| self.visit_if_available(&imports, id, progress, &losses)).collect();
            let reports: Vec<_> = stream::iter(visits).buffer_unordered(IMPORTS_AT_ONCE).collect().await;
            let has_more = reports.iter().flatten().any(|(_, report)| report.has_more);
            self.reports.extend(reports.into_iter().flatten());
            self.context.set(counters::FAILING, self.reports.values().filter(|report| report.is_failing).count() as u64);
            self.context.set(counters::SWITCHED, self.reports.values().filter(|report| report.needs_source).count() as u64);
            Ok(has_more)
        })
    }

    fn wait_for_work(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(self.work.notified())
    }
}

impl Importer {
    /// Cancels a visit when its database becomes unavailable, so that the other imports continue. A pause cancels it likewise.
    async fn visit_if_available(
        &self,
        imports: &Imports,
        id: BucketId,
        progress: ImportProgress,
        losses: &LossCheck<'_>,
    ) -> Option<(BucketId, ImportVisit)> {
        let visit = Box::pin(async { Ok((id, self.visit(imports, id, progress, losses).await)) });
        imports.remotes.read_available(id.database(), visit).await.ok().flatten()
    }

    /// Does one import's share of a round.
    async fn visit(&self, imports: &Imports, id: BucketId, progress: ImportProgress, losses: &LossCheck<'_>) -> ImportVisit {
        let has_failed = progress.error.is_some() || progress.finished.as_ref().is_some_and(|pass| pass.counts.failed > 0);
        let (phase, has_more) = self.step(imports, id, progress).await;
        let has_more_to_expire = Box::pin(self.expire(imports, id)).await;
        let loss = if phase == Some(ImportPhase::Complete) { self.loss(id, losses).await } else { None };
        ImportVisit {
            needs_source: phase == Some(ImportPhase::Switched) || loss.is_some(),
            is_failing: (has_failed && phase != Some(ImportPhase::Closed)) || loss.is_some_and(|loss| loss != Loss::Unknown),
            has_more: has_more || has_more_to_expire,
        }
    }

    /// Deletes some expired copies, and returns whether more may follow. An error only keeps them longer, so it blocks no pass.
    async fn expire(&self, imports: &Imports, id: BucketId) -> bool {
        let mut scan = self.expiries.lock().remove(&id).unwrap_or_default();
        let outcome = scan.step(imports, id).await;
        self.expiries.lock().insert(id, scan);
        outcome.inspect_err(|error| self.context.record_error(error)).unwrap_or(false)
    }

    async fn loss(&self, id: BucketId, losses: &LossCheck<'_>) -> Option<Loss> {
        let last = self.losses.lock().get(&id).cloned();
        if let Some((_, loss)) = last.filter(|(checked, _)| checked.elapsed() < LOSS_CHECK_INTERVAL) {
            return loss;
        }
        let search = self.searches.lock().remove(&id);
        match Box::pin(losses.search(id, search)).await {
            Ok(rest) => self.searches.lock().extend(rest.map(|rest| (id, rest))),
            Err(error) => self.context.record_error(&error),
        }
        let loss = losses.of(id).await;
        self.losses.lock().insert(id, (Instant::now(), loss.clone()));
        loss
    }

    /// Advances one import. Returns its phase unless the catalog fails, and whether it has more work now.
    async fn step(&self, imports: &Imports, id: BucketId, progress: ImportProgress) -> (Option<ImportPhase>, bool) {
        let requested = progress.requested;
        let mut known_phase = None;
        let stepped = async {
            let stored = imports.stored(id).await?;
            let phase = stored.as_ref().map_or(ImportPhase::Closed, |(_, record)| record.phase);
            known_phase = Some(phase);
            if self.is_delayed(id, requested) {
                return Ok(false);
            }
            match stored {
                Some((bucket, _)) if bucket.tenant == TenantId::TRASH => Ok(false),
                Some(_) if phase == ImportPhase::Cancelled => delete_copy(imports, id).await.map(|()| true),
                Some((bucket, record)) if phase != ImportPhase::Closed => {
                    let Some(pass) = due_pass(phase, &progress) else { return Ok(false) };
                    let import = Import { pacer: Some(self.pacer(&record)), ..imports.connect(bucket, record.clone()).await? };
                    tokio::select! {
                        advanced = self.advance(imports, Arc::new(import), pass, &progress) => advanced,
                        () = record_changed(imports, id, &record) => Ok(true),
                    }
                }
                _ => forget_closed(imports, id).await,
            }
        };
        let has_more = match Box::pin(stepped).await {
            Ok(has_more) => has_more,
            // The phase has changed.
            Err(RemoteError::Store(StoreError::PreconditionFailed)) => true,
            Err(error) => {
                self.context.record_error(&error);
                self.delay(id, requested);
                store_error(imports, id, requested, &error).await;
                false
            }
        };
        (known_phase, has_more)
    }

    fn is_delayed(&self, id: BucketId, requested: u64) -> bool {
        self.delays.lock().get(&id).is_some_and(|delay| delay.requested == requested && delay.until > Instant::now())
    }

    fn delay(&self, id: BucketId, requested: u64) {
        let mut delays = self.delays.lock();
        let previous = match delays.get(&id) {
            Some(last) if last.requested == requested => last.length,
            _ => Duration::ZERO,
        };
        let length = BACKOFF.after(previous);
        delays.insert(id, Delay { requested, length, until: Instant::now() + length });
    }

    fn pacer(&self, record: &ImportRecord) -> Pacer {
        let limiter = record.bytes_per_second.map(|rate| {
            let new = || Arc::new(Mutex::new(TimedLimiter { origin: Instant::now(), limiter: RateLimiter::new(rate, rate / 4) }));
            self.limiters.lock().entry((record.remote.clone(), rate)).or_insert_with(new).clone()
        });
        Pacer { context: self.context.clone(), limiter }
    }

    /// Works through one page of a pass, and stores the progress.
    async fn advance(
        &self,
        imports: &Imports,
        import: Arc<Import>,
        mut pass: ImportPass,
        before: &ImportProgress,
    ) -> RemoteResult<bool> {
        let id = import.bucket.id;
        if recorded_source(&import.record).is_none() {
            return imports.adopt_source(Author::IMPORT, &import).await.map(|()| true);
        }
        import.check_identity(Duration::ZERO).await?;
        if pass.position.is_none() {
            begin_pass(imports, &import, &pass).await?;
        }
        let survey = async {
            if !before.survey.is_finished {
                let survey = import.survey(before.survey.clone()).await?;
                import.store.change_import(id, |progress| progress.survey = survey.clone()).await?;
            }
            RemoteResult::Ok(())
        };
        // The survey is only an estimate, so the pass does not depend on it.
        let (paged, _) = tokio::join!(Box::pin(self.copy_or_check(&import, &mut pass)), survey);
        paged?;
        if pass.phase == ImportPhase::Copying && before.finished.is_none() {
            import.raise_baseline(pass.counts.versions).await?;
        }
        let changing = std::mem::take(&mut *import.changing.lock());
        if !changing.is_empty() {
            imports.change_note(id, |note| note.add_changing(&changing)).await?;
        }
        let is_finished = pass.position.is_none();
        if is_finished {
            end_pass(imports, &import, &pass).await?;
        }
        let ImportCounts { failed, imported, versions, bytes, .. } = pass.counts;
        let follows_switched_pass =
            before.finished.as_ref().is_some_and(|last| last.phase == ImportPhase::Switched && last.counts.failed == 0);
        let found_nothing = is_finished && failed + imported == 0;
        let completes = pass.phase == ImportPhase::Switched && follows_switched_pass && found_nothing;
        if completes {
            complete_import(imports, &import).await?;
        }
        let has_compared_complete_copy = is_finished && pass.phase == ImportPhase::Complete;
        // This note lets the removed copies expire without a check of the source, so it is written only after the commit that
        // completes the import. If the gateway crashes in between, the next pass writes it.
        if (completes || has_compared_complete_copy)
            && let Some(kept) = second_bucket(&imports.remotes, &import.bucket, &import.record).await?
        {
            imports.change_note(id, |note| note.expiring_bucket = Some(kept.id.0)).await?;
        }
        let save = |progress: &mut ImportProgress| {
            progress.error = None;
            progress.running = Some(pass.clone());
            if is_finished {
                progress.finished = progress.running.take();
                progress.survey = ImportSurvey { position: None, is_finished, versions, bytes };
            }
        };
        import.store.change_import(id, save).await?;
        if is_finished && failed > 0 {
            self.delay(id, pass.request);
        }
        Ok(true)
    }

    /// Moves a pass on by one page. A pass first copies all keys, and then checks them. At its end it has no position.
    async fn copy_or_check(&self, import: &Arc<Import>, pass: &mut ImportPass) -> RemoteResult<()> {
        if let Some(token) = pass.position.as_deref().and_then(|position| position.strip_prefix(CHECKING)) {
            self.context.advance(counters::KEYS, 1);
            let next = import.check_page(token, &mut pass.counts).await?;
            pass.position = next.map(|next| format!("{CHECKING}{next}"));
            return Ok(());
        }
        self.page(import, pass).await?;
        match &pass.position {
            None => pass.position = Some(CHECKING.to_owned()),
            // The next round would mistake this key for a position of the check.
            Some(key) if key.starts_with(CHECKING) => pass.position = None,
            Some(_) => {}
        }
        Ok(())
    }

    /// Imports the keys of the pass's next page that differ from the source.
    async fn page(&self, import: &Arc<Import>, pass: &mut ImportPass) -> RemoteResult<()> {
        let MergedPage { keys, mut through } = merged_page(import, pass).await?;

        // The pass skips a page whose versions were all written after the pass began, unless it is the last page (I10).
        let is_new = through.is_some() && keys.values().all(|known| known.record.is_none());
        let oldest = keys.values().flat_map(|known| known.versions.iter().flatten()).map(|version| version.last_modified).min();
        let is_skipped = is_new && import.pass_horizon().await?.is_some_and(|horizon| oldest > Some(horizon));

        let mut counts = pass.counts;
        let mut work = Vec::new();
        let mut work_bytes = 0;
        for known in keys.into_values() {
            let versions = known.versions.as_deref().unwrap_or_default();
            let bytes = versions.iter().fold(0, |sum: u64, version| sum.saturating_add(version.length));
            counts.versions += versions.len() as u64;
            counts.bytes = counts.bytes.saturating_add(bytes);
            if is_skipped || import.is_unchanged(&known) {
                count(&mut counts, &known, false);
                self.context.advance(counters::KEYS, 1);
                continue;
            }
            work_bytes = bytes.saturating_add(work_bytes);
            let is_round_full = work_bytes > ROUND_BYTES && work.len() >= 4 * KEYS_AT_ONCE;
            if is_round_full {
                through = Some(known.key.as_str().to_owned());
                work.push(known);
                break;
            }
            work.push(known);
        }
        self.import_keys(import, work, &mut counts).await?;
        pass.position = through;
        pass.counts = counts;
        Ok(())
    }

    /// Imports the keys concurrently, and adds them to the counts.
    async fn import_keys(&self, import: &Arc<Import>, work: Vec<Known>, counts: &mut ImportCounts) -> RemoteResult<()> {
        // Each key has its own task, so that hashing and encryption use all cores. Dropping the set cancels them.
        let mut tasks = cairn_jobs::BoundedTasks::new();
        for known in work {
            let import = import.clone();
            let transfers = self.transfers.clone();
            let context = self.context.clone();
            tasks.spawn(async move {
                let _permit = transfers.acquire().await;
                Box::pin(import.import_or_report(known)).await.inspect(|_| context.advance(counters::KEYS, 1))
            });
        }
        while let Some(joined) = tasks.join_next().await {
            let (known, is_imported) =
                cairn_jobs::resume_panic(joined).ok_or_else(|| StoreError::Internal("a copy was cancelled".to_owned()))??;
            count(counts, &known, is_imported);
        }
        Ok(())
    }
}

/// The keys that both a page of the source's listing and a page of the key records cover.
struct MergedPage {
    keys: BTreeMap<ObjectKey, Known>,
    /// The end of that range; `None` for the last one.
    through: Option<String>,
}

/// Reads the key records after the pass's position, and then the source's listing (I2).
async fn merged_page(import: &Import, pass: &ImportPass) -> RemoteResult<MergedPage> {
    let after = pass.position.clone();
    let request = ListImportedKeys { bucket: import.bucket.id, only_reported: false, after: after.clone(), limit: PAGE };
    let records = import.store.list_imported_keys(request).await?;
    let listed = import.source.page("", None, after.as_deref(), PAGE).await?;
    import.check_identity(Duration::ZERO).await?;
    if listed.entries.is_empty() && !records.entries.is_empty() && pass.phase != ImportPhase::Complete {
        import.check_not_empty().await?;
    }
    let last_record = match records.entries.last() {
        Some((key, _)) if records.is_truncated => Some(key.as_str().to_owned()),
        _ => None,
    };
    let through = last_record.into_iter().chain(listed.through).min();
    let mut keys: BTreeMap<ObjectKey, Known> = BTreeMap::new();
    for (key, record) in records.entries {
        keys.insert(key.clone(), Known { key, record: Some(record), versions: None });
    }
    for (key, versions) in listed.entries.into_iter().filter_map(Entry::into_key) {
        keys.entry(key.clone()).or_insert(Known { key, record: None, versions: None }).versions = Some(versions);
    }
    keys.retain(|key, _| through.as_deref().is_none_or(|through| key.as_str() <= through));
    Ok(MergedPage { keys, through })
}

/// Deletes some of the records of an import that is closed or has no bucket. Returns whether it has more work now.
async fn forget_closed(imports: &Imports, id: BucketId) -> RemoteResult<bool> {
    // The job finds an import by its progress record, so keep that record until the removed copies have expired.
    if imports.note(id).await?.expiring_bucket.is_some() {
        return Ok(false);
    }
    let store = imports.store(id.database())?;
    match copy::abort_uploads(store, id).await {
        Ok(()) | Err(RemoteError::Store(StoreError::NoSuchBucket)) => Ok(store.forget_import(id).await?),
        Err(error) => Err(error),
    }
}

/// Tries to store an error for the import's status, unless an administrator has requested another pass meanwhile.
async fn store_error(imports: &Imports, id: BucketId, requested: u64, error: &RemoteError) {
    let is_blocked = !error.is_transient();
    let is_emptied = Some(matches!(error, RemoteError::Emptied(_)));
    let error = Some((error.to_string(), is_blocked));
    let note = |stored: &mut ImportProgress| {
        if stored.requested == requested {
            stored.error.clone_from(&error);
            stored.is_emptied = is_emptied;
        }
    };
    if let Ok(store) = imports.store(id.database()) {
        let _ = store.change_import(id, note).await;
    }
}

/// Checks the source before the first page of a pass, and records the start.
async fn begin_pass(imports: &Imports, import: &Import, pass: &ImportPass) -> RemoteResult<()> {
    let id = import.bucket.id;
    if pass.phase != ImportPhase::Complete {
        import.check_before_pass().await?;
    }
    let now = imports.remotes.environment.clock.wall_time().0;
    imports.change_note(id, |note| note.begin_pass(now)).await?;
    if pass.phase == ImportPhase::Copying {
        copy::abort_uploads(&import.store, id).await?;
    }
    Ok(())
}

/// Checks the source after the last page of a pass, and records the result.
async fn end_pass(imports: &Imports, import: &Import, pass: &ImportPass) -> RemoteResult<()> {
    let source_count = match import.record.switched {
        Some(switched) => import.source.own_count(switched).await?,
        None => None,
    };
    import.check_identity(Duration::ZERO).await?;
    if pass.phase != ImportPhase::Complete {
        import.check_after_pass(pass.counts.versions).await?;
    }
    let kept = kept_copies(&imports.remotes, &import.bucket, &import.record).await?;
    imports.change_note(import.bucket.id, |note| note.end_pass(pass.request, source_count, &kept)).await?;
    Ok(())
}

/// Commits that a switched import is complete.
async fn complete_import(imports: &Imports, import: &Import) -> RemoteResult<()> {
    let id = import.bucket.id;
    // Until the current pass is saved, the status must not present the previous pass as the result of the latest request.
    let forget_request = |progress: &mut ImportProgress| {
        if let Some(last) = &mut progress.finished {
            last.request = 0;
        }
    };
    import.store.change_import(id, forget_request).await?;
    copy::abort_uploads(&import.store, id).await?;
    imports.change_record(Author::IMPORT, id, ImportPhase::Switched, |record| record.phase = ImportPhase::Complete).await
}

/// The pass to continue or to start, if there is one.
fn due_pass(phase: ImportPhase, progress: &ImportProgress) -> Option<ImportPass> {
    let is_done =
        |last: &ImportPass| phase != ImportPhase::Switched && last.request == progress.requested && last.counts.failed == 0;
    let new = ImportPass { phase, request: progress.requested, position: None, counts: ImportCounts::default() };
    // No pass is due before the first request, which is made only after the bucket's configuration has been copied.
    let is_due = progress.requested > 0 && !progress.finished.as_ref().is_some_and(is_done);
    match &progress.running {
        Some(running) if running.phase == phase => Some(running.clone()),
        _ => is_due.then_some(new),
    }
}

/// Completes when an administrator has changed an import, so that a slow page does not delay a switch or a new limit.
async fn record_changed(imports: &Imports, id: BucketId, record: &ImportRecord) {
    loop {
        let _ = tokio::time::timeout(POLL_INTERVAL, imports.work.notified()).await;
        let is_same = |found: &ImportRecord| {
            let is_own_change = (record.phase, found.phase) == (ImportPhase::Switched, ImportPhase::Complete);
            let rest = ImportRecord { documents: record.documents.clone(), notes: record.notes.clone(), ..found.clone() };
            is_own_change || (rest == *record && recorded_source(found) == recorded_source(record))
        };
        let Ok(stored) = imports.stored(id).await else { continue };
        let is_unchanged = stored.is_some_and(|(_, found)| is_same(&found));
        if !is_unchanged {
            return;
        }
    }
}

/// Deletes one page of a cancelled import's versions, and at the end its bucket. No version is locked (I5).
async fn delete_copy(imports: &Imports, bucket: BucketId) -> RemoteResult<()> {
    let scope = ListScope { bucket, prefix: String::new(), delimiter: None, limit: PAGE };
    let page = imports.objects.list_versions(ListVersions { scope, after: None }).await?;
    if page.entries.is_empty() {
        copy::abort_uploads(imports.store(bucket.database())?, bucket).await?;
        return Ok(imports.objects.delete_bucket(Author::IMPORT, bucket).await?);
    }
    let targets = page.entries.into_iter().filter_map(|entry| {
        let ListEntry::Item(version) = entry else { return None };
        let version_id = Some(version.row.version_id());
        Some(DeleteTarget { key: version.key, version_id, condition: WriteCondition::None, bypasses_governance: false })
    });
    let results = imports.objects.delete_objects(Author::IMPORT, bucket, targets.collect()).await?;
    Ok(stream::iter(results).try_for_each(|_| std::future::ready(Ok(()))).await?)
}

impl Import {
    /// Counts some more pages of the source.
    pub(super) async fn survey(&self, mut survey: ImportSurvey) -> RemoteResult<ImportSurvey> {
        for _ in 0..SURVEY_PAGES {
            if survey.is_finished {
                break;
            }
            let page = self.source.page("", None, survey.position.as_deref(), PAGE).await?;
            for version in page.entries.into_iter().filter_map(Entry::into_key).flat_map(|(_, versions)| versions) {
                survey.versions += 1;
                survey.bytes = survey.bytes.saturating_add(version.length);
            }
            if let Some(pacer) = &self.pacer {
                pacer.record_page();
            }
            survey.is_finished = page.through.is_none();
            survey.position = page.through;
        }
        Ok(survey)
    }
}
