//! One run of a backup, in the gateway.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::notes::{EXPORTED_KEY, LAST_BACKUP};
use cairn_disk::Environment;
use cairn_jobs::Run;
use cairn_mutation::{Rule, holds};
use cairn_store::Store;
use cairn_store::api::StoreResult;
use cairn_store::history::History;
use cairn_store::secrets::MasterKeyId;
use cairn_types::StoreId;
use cairn_types::records::{Layout, StorageClass, StorageClassRecord};
use futures::TryFutureExt as _;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::blobs::{Copier, Outdated};
use super::claim::Claim;
use super::destination::Destination;
use super::files::{ErasureCodedClass, FORMAT, Manifest, manifest_name};
use super::medium::Medium;
use super::needs::{Data, NamedObject, Need, objects_needing};
use super::prune::{Moment, Pruner};
use super::rows::{Part, RowWriter, WrittenRows};
use super::snapshot::{Snapshot, Source};
use super::{BackupError, BackupResult};

/// For how long generations are kept, unless a run has set another period.
const KEEP_DEFAULT: Duration = Duration::from_hours(7 * 24);
/// How long a shared hold outlasts a gateway that no longer renews it.
const HOLD_LEASE: Duration = Duration::from_mins(5);
/// The most snapshots that a run takes of one database: two for each zone.
const SNAPSHOTS_MAX: u32 = 6;
/// The pause before the second snapshot. It doubles each time.
const SNAPSHOT_PAUSE: Duration = Duration::from_millis(250);
/// The most objects in each list of a run's progress, and in an error.
const LISTED_MAX: usize = 100;
const NAMED_MAX: usize = 10;

/// Records that an administrator has exported the master keys while the one with this ID was current.
pub async fn record_export(store: &Store, id: &str) -> StoreResult<()> {
    store.storage().change(|catalog| EXPORTED_KEY.update(catalog, |_| Some(id.to_owned()))).await.map(drop)
}

/// Whether the current master key has been exported, or an administrator has confirmed its backup (S6). That copy has the keys
/// that the store still holds, which must include those in `needed`.
pub async fn has_saved_keys(store: &Store, needed: &[String]) -> StoreResult<bool> {
    let keys = store.master_keys().await?;
    let exported = store.storage().query(|catalog| EXPORTED_KEY.load(catalog)).await?.1;
    let is_held = |id: &String| keys.held.iter().any(|held| held.to_string() == *id);
    Ok((keys.is_backed_up || exported == Some(keys.current.to_string())) && needed.iter().all(is_held))
}

/// Records the time of the newest complete generation.
pub async fn record_completion(store: &Store, taken_ms: u64) -> StoreResult<()> {
    store.storage().change(|catalog| LAST_BACKUP.update(catalog, move |_| Some(taken_ms))).await.map(drop)
}

fn erasure_coded_classes(store: &Store) -> Vec<ErasureCodedClass> {
    let mut coded = Vec::new();
    for class in StorageClass::ALL {
        let StorageClassRecord { layout, accepts_shared_disks } = store.config().classes.defaults.get(class);
        if layout == Layout::ErasureCoded {
            coded.push(ErasureCodedClass { name: class.name().to_owned(), accepts_shared_disks });
        }
    }
    coded
}

/// Names the first objects, and counts the others.
fn name_some(needs: &[&Need]) -> String {
    let mut names: Vec<String> = needs.iter().take(NAMED_MAX).map(|need| need.object.to_string()).collect();
    if needs.len() > NAMED_MAX {
        names.push(format!("{} more", needs.len() - NAMED_MAX));
    }
    names.join(", and ")
}

/// How far a run is.
#[derive(Debug, Clone, Default)]
pub struct BackupProgress {
    /// What the backup holds. It is known once all rows are written.
    pub manifest: Option<Manifest>,
    /// The number of blobs that this run has copied.
    pub blobs_copied: u64,
    /// The bytes that it has copied.
    pub bytes_copied: u64,
    /// The bytes of the blobs that the destination already had.
    pub bytes_reused: u64,
    /// The first objects that the backup lacks.
    pub lacking: Vec<NamedObject>,
    /// The first objects that the store has lost, and that the backup has kept from an earlier run.
    pub preserved: Vec<NamedObject>,
    /// Whether the generation needs a master key that may exist only in the store.
    pub lacks_key: bool,
    /// Why the run could not remove expired generations, or their files.
    pub pruning_problem: Option<String>,
}

/// Why a run could not save some data. The order matters: a greater variant is worse.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Gap {
    /// Its loss is accepted, or the store no longer needs it.
    Accepted,
    Lost,
    Unavailable,
}

/// The data that the store could not give.
#[derive(Default)]
pub(super) struct Shortfall {
    /// What the backup lacks too.
    pub gaps: BTreeMap<Data, Gap>,
    /// What an earlier run had saved.
    pub kept: BTreeSet<Data>,
}

/// What a run may do with a destination that this history of the store has not written (S7).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// It starts a backup there if the destination is empty.
    Create,
    /// Nothing. An empty destination may be a disk that is not mounted, and no administrator is watching.
    Continue,
    /// It continues a backup that the store wrote before it was copied or moved.
    TakeOver,
}

/// The settings of a run.
#[derive(Debug, Clone, Copy)]
pub struct RunOptions {
    /// What it may do with the destination.
    pub start: Start,
    /// The longest time for which deletion, compaction and vacuum wait.
    pub hold: Duration,
    /// For how long generations are kept. `None` keeps the period of the previous run.
    pub keep: Option<Duration>,
}

/// One run of a backup.
pub struct BackupRun {
    pub(super) store_id: StoreId,
    id: u64,
    pub(super) environment: Environment,
    pub(super) medium: Arc<dyn Medium>,
    pub(super) options: RunOptions,
    pub(super) progress: Mutex<BackupProgress>,
    /// When the hold ends, while the run has one.
    held_until: Mutex<Option<Instant>>,
    /// When the latest pause for the clients ends.
    pub(super) paused_until: Mutex<Option<Instant>>,
    /// A stop makes the backup fail at its next chunk or page.
    pub control: Run,
}

impl BackupRun {
    /// Prepares a backup of the store `store_id`.
    #[must_use]
    pub fn new(environment: Environment, store_id: StoreId, medium: Arc<dyn Medium>, options: RunOptions) -> Self {
        let id = environment.random.next_u64();
        let (progress, held_until, paused_until) = Default::default();
        Self { store_id, id, environment, medium, options, progress, held_until, paused_until, control: Run::new("backup") }
    }

    /// The random number that identifies this run.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// The current progress.
    pub fn progress(&self) -> BackupProgress {
        self.progress.lock().clone()
    }

    pub(super) fn check_stop(&self) -> BackupResult<()> {
        if *self.control.stop_signal().borrow() { Err(BackupError::Refused("it was stopped".to_owned())) } else { Ok(()) }
    }

    /// Tells the other gateways of the run's hold, if it has one (S5). Call it at least every minute.
    pub async fn renew_hold(&self, sources: &[Source]) -> BackupResult<()> {
        let Some(until) = *self.held_until.lock() else { return Ok(()) };
        share_hold(sources, until.saturating_duration_since(Instant::now()).min(HOLD_LEASE)).await
    }

    /// Adds a generation with the catalog databases `sources`, and then prunes the destination. After an error, the destination
    /// still has its previous generations (S6).
    pub fn run<'a>(&'a self, sources: &'a [Source], history: Option<&'a History>) -> BoxFuture<'a, BackupResult<()>> {
        Box::pin(async move {
            let first = &sources[0].store;
            let mut claim = Claim::take(self, sources).await?;
            let generations = claim.destination.generations().await?;
            let previous = claim.destination.newest_manifest(&generations).await?;
            let asked_ms = self.options.keep.map(|keep| keep.as_millis() as u64);
            let previous_ms = previous.as_ref().and_then(|previous| previous.keep_ms);
            let keep_ms = asked_ms.or(previous_ms).unwrap_or(KEEP_DEFAULT.as_millis() as u64);
            match claim.renew(self, sources).await {
                // The lock of a directory keeps other runs out meanwhile.
                Err(BackupError::Io(_, error)) if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {
                    self.prune_early(&claim, first, keep_ms, true).await?;
                    claim.renew(self, sources).await?;
                }
                renewed => {
                    renewed?;
                    self.prune_early(&claim, first, keep_ms, false).await?;
                }
            }
            claim.add_current_key(self, first).await?;

            let written = Box::pin(self.write(&mut claim, sources, history, previous.as_ref())).await;
            *self.held_until.lock() = None;
            // After another run has taken over, the shared hold is that run's.
            let is_own = claim.check().await;
            if is_own.is_ok()
                && let Err(error) = share_hold(sources, Duration::ZERO).await
            {
                tracing::warn!(%error, "cannot end the backup's hold, which expires within five minutes");
            }
            let generation = generations.last().map_or(1, |last| last + 1);
            let manifest = Manifest { generation, keep_ms: Some(keep_ms), ..written? };
            let lacks_key = !has_saved_keys(first, &manifest.master_keys).await?;
            claim.add_current_key(self, first).await?;
            self.check_stop()?;
            claim.check().await?;
            claim.destination.write_document(&manifest_name(generation), &manifest).await?;

            // The generation is written, whatever happens next.
            let now = Moment { wall: manifest.taken_ms, catalog: manifest.catalog_time_ms };
            self.progress.lock().manifest = Some(manifest);
            self.progress.lock().lacks_key = lacks_key;
            if !lacks_key {
                if let Err(error) = record_completion(first, now.wall).await {
                    tracing::warn!(%error, "cannot record the time of the backup");
                }
                let pruner = Pruner { run: self, claim: &claim };
                if let Err(error) = pruner.expire(now, keep_ms, false).and_then(|_| pruner.sweep()).await {
                    tracing::warn!(%error, "cannot prune the backup");
                    self.progress.lock().pruning_problem = Some(error.to_string());
                }
            }
            Ok(())
        })
    }

    /// Prunes before the run, which frees a destination that is full. A failure is left to the pruning after the run.
    async fn prune_early(&self, claim: &Claim, first: &Store, keep_ms: u64, is_full: bool) -> BackupResult<()> {
        if !has_saved_keys(first, &[]).await? {
            return Ok(());
        }
        let catalog = first.storage().query(|catalog| catalog.time()).await?.0;
        let now = Moment { wall: self.environment.clock.wall_time().0, catalog };
        let pruner = Pruner { run: self, claim };
        // Otherwise the files of an interrupted run stay for this one.
        if pruner.expire(now, keep_ms, true).await.is_ok_and(|has_removed| has_removed || is_full) {
            let _ = pruner.sweep().await;
        }
        Ok(())
    }

    /// Writes every file of a generation except for its manifest.
    async fn write(
        &self,
        claim: &mut Claim,
        sources: &[Source],
        history: Option<&History>,
        previous: Option<&Manifest>,
    ) -> BackupResult<Manifest> {
        // The holds come first, so that they cover every blob of the snapshots (S5).
        let holds: Vec<_> = sources.iter().map(|source| source.store.storage().replicator().hold(self.options.hold)).collect();
        *self.held_until.lock() = Some(Instant::now() + self.options.hold);
        self.renew_hold(sources).await?;
        let taken_ms = self.environment.clock.wall_time().0;
        if let Some(history) = history {
            history.save_all().await?;
        }
        let first = &sources[0].store;
        let keys = first.sealing_ring().await?;
        let files: Vec<Destination> = (0..sources.len()).map(|number| claim.destination.database(number)).collect();
        let part = |number: usize| Part {
            store: &sources[number].store,
            files: &files[number],
            previous: previous.and_then(|previous| previous.databases().nth(number)),
            hold: &holds[number],
        };
        // The first database comes last, so that it has the encryption key of every object in the others.
        let mut needed = BTreeSet::from([keys.current().id()]);
        let (mut manifests, mut shortfalls, mut outdated) = (Vec::new(), Vec::new(), Vec::new());
        for (number, source) in sources.iter().enumerate().rev() {
            let mut written = self.write_rows(source, part(number), taken_ms).await?;
            outdated.insert(0, outdated_blobs(part(number), &mut written.manifest).await?);
            needed.append(&mut written.keys);
            manifests.insert(0, written.manifest);
            shortfalls.insert(0, written.shortfall);
        }
        // The run's note must follow its snapshots, and precede their blobs (S7).
        claim.check().await?;
        claim.renew(self, sources).await?;
        let mut manifest = manifests.remove(0);
        manifest.additional = manifests;
        // The manifest lists only keys that the store holds, because a lost key cannot be exported and must not prevent a
        // restore. The ring is read a second time, because a rotation may just have added a key.
        let held: Vec<MasterKeyId> = keys.ids().chain(first.key_ring().ids()).collect();
        manifest.master_keys = needed.iter().filter(|id| held.contains(id)).map(MasterKeyId::to_string).collect();
        self.progress.lock().manifest = Some(manifest.clone());

        let mut lacking_objects = 0;
        for (number, (own, (shortfall, outdated))) in manifest.databases().zip(shortfalls.into_iter().zip(outdated)).enumerate() {
            let Part { store, files, hold, .. } = part(number);
            let Shortfall { gaps, kept } = Copier::copy_all(self, store, files, own, outdated, shortfall).await?;
            let data = gaps.keys().copied().chain(kept).collect();
            let needs = objects_needing(&claim.destination, &manifest, number, data).await?;
            lacking_objects += self.account_for(needs, &gaps, hold.has_expired())?;
        }
        Ok(Manifest { lacking_objects, ..manifest })
    }

    /// Writes a database's rows from the first snapshot that can be read.
    async fn write_rows(&self, source: &Source, part: Part<'_>, taken_ms: u64) -> BackupResult<WrittenRows> {
        let mut attempts = 0;
        loop {
            let written = match Snapshot::take(&source.catalog, &self.environment).await {
                Ok(snapshot) => RowWriter::write(self, part, snapshot, self.describe(part.store, taken_ms).await?).await,
                Err(error) => Err(error.into()),
            };
            let Err(BackupError::Catalog(error)) = written else { return written };
            attempts += 1;
            if attempts == SNAPSHOTS_MAX || !holds(Rule::S5Failover) {
                return Err(BackupError::Refused(format!(
                    "the catalog cannot be read in full ({error}). Repeat the backup when `cairn admin zone wait` succeeds"
                )));
            }
            tracing::warn!(%error, "the backup cannot read its snapshot of the catalog, and takes another");
            tokio::time::sleep(SNAPSHOT_PAUSE * (1 << (attempts - 1))).await;
            self.check_stop()?;
        }
    }

    /// The manifest of a database whose snapshot has just been taken, without the counts.
    async fn describe(&self, store: &Store, taken_ms: u64) -> BackupResult<Manifest> {
        let numbers = store.storage().query(|catalog| catalog.assigned_numbers()).await?;
        Ok(Manifest {
            generation: 0,
            format: FORMAT,
            store: self.store_id,
            run: self.id,
            taken_ms,
            catalog_time_ms: store.storage().query(|catalog| catalog.time()).await?.0,
            store_format: store.format_status().await?.format.0,
            sequence: numbers.sequence,
            session: numbers.session,
            master_keys: Vec::new(),
            rows: 0,
            blobs: 0,
            blob_bytes: 0,
            lacking_objects: 0,
            erasure_coded_classes: Some(erasure_coded_classes(store)),
            row_bytes: 0,
            corrections: None,
            keep_ms: None,
            additional: Vec::new(),
        })
    }

    /// Records and counts the objects that the backup lacks. It fails if one of them is not an accepted loss (S5).
    fn account_for(&self, needs: Vec<Need>, gaps: &BTreeMap<Data, Gap>, has_hold_expired: bool) -> BackupResult<u64> {
        let worst = |need: &Need| need.data.iter().filter_map(|data| gaps.get(data).copied()).max();
        let refused: Vec<&Need> = needs.iter().filter(|need| worst(need).is_some_and(|gap| gap != Gap::Accepted)).collect();
        let has_unaccepted_gap = !refused.is_empty() && holds(Rule::S5Accepted);
        if has_unaccepted_gap || (!gaps.is_empty() && !holds(Rule::S5Gaps)) {
            let step = if refused.iter().all(|need| worst(need) == Some(Gap::Lost)) {
                "The data is lost: see `cairn admin loss list`. To back up everything else, run `cairn admin loss accept \
                 --apply` or delete what is lost, and repeat the backup"
            } else if has_hold_expired {
                "The hold has expired, so the data may have been deleted. Repeat the backup with a longer --hold"
            } else {
                "Some copies are unavailable. Run `cairn admin zone status`, bring the zones back, and repeat the backup"
            };
            return Err(BackupError::Refused(format!("cannot read {}. {step}", name_some(&refused))));
        }
        let (lacking, preserved): (Vec<_>, Vec<_>) = needs.into_iter().partition(|need| worst(need).is_some());
        let count = lacking.len() as u64;
        let progress = &mut *self.progress.lock();
        for (listed, needs) in [(&mut progress.lacking, lacking), (&mut progress.preserved, preserved)] {
            listed.extend(needs.into_iter().map(|need| need.object));
            listed.truncate(LISTED_MAX);
        }
        Ok(count)
    }
}

async fn share_hold(sources: &[Source], duration: Duration) -> BackupResult<()> {
    for shared in join_all(sources.iter().map(|source| source.store.storage().replicator().share_hold(duration))).await {
        shared?;
    }
    Ok(())
}

/// The blobs that an audit has corrected since the previous generation. The manifest gets the number of the latest correction.
async fn outdated_blobs(Part { store, previous, .. }: Part<'_>, manifest: &mut Manifest) -> BackupResult<Outdated> {
    let replicator = store.storage().replicator();
    let known = previous.map_or(Some(0), |previous| previous.corrections);
    let (latest, blobs) = replicator.corrections_after(known.unwrap_or(0)).await?;
    manifest.corrections = Some(latest);
    if !blobs.is_empty() {
        // The audit may have run on another gateway.
        replicator.clear_chunk_cache();
    }
    Ok(if known.is_some() { Outdated::Only(blobs) } else { Outdated::All })
}
