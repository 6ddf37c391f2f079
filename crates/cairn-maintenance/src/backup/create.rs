//! One run of `cairn backup create`, in the gateway.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::CatalogResult;
use cairn_catalog::embedded::keyvalue::Snapshot;
use cairn_catalog::notes::{BACKUP_RUN, LAST_BACKUP, Note, NoteAccess};
use cairn_catalog::state::tables;
use cairn_disk::{Environment, LockGuard};
use cairn_jobs::Run;
use cairn_mutation::{Rule, holds};
use cairn_replica::Hold;
use cairn_replica::redundancy::{KnownLoss, Losses};
use cairn_replica::transfer::{TransferError, read_current};
use cairn_store::Store;
use cairn_store::api::StoreError;
use cairn_store::secrets::MasterKeyId;
use cairn_types::codec::Record;
use cairn_types::records::{BlobContent, BlobRecord, Layout, StorageClass, StorageClassRecord};
use cairn_types::{BlobId, ChunkId, StoreId};
use parking_lot::Mutex;

use super::files::{BLOBS, Directory, ErasureCodedClass, FORMAT, MANIFEST, Manifest, OWNER, Owner, Records, UNFINISHED};
use super::files::{blob_directory, blob_file_length, blob_name, blob_of, catalog_name, run_of};
use super::needs::{Data, NamedObject, Need, objects_needing};
use super::rows::{RowWriter, WrittenRows};
use super::{BackupError, BackupResult, at};

const LOCK: &str = "lock";
/// Blob files are synced in groups, which file systems do faster than one by one. These are a group's limits.
const GROUP_FILES_MAX: usize = 64;
const GROUP_BYTES_MAX: u64 = 256 << 20;
/// The most snapshots that a run takes: two for each zone.
const SNAPSHOTS_MAX: u32 = 6;
/// The pause before the second snapshot. It doubles each time.
const SNAPSHOT_PAUSE: Duration = Duration::from_millis(250);
/// The most objects in each list of a run's progress, and in an error.
const LISTED_MAX: usize = 100;
const NAMED_MAX: usize = 10;

/// The time of the snapshot of the last complete backup, in milliseconds since the Unix epoch.
pub async fn last_backup_ms(notes: NoteAccess<'_>) -> CatalogResult<Option<u64>> {
    Ok(LAST_BACKUP.load(notes).await?.1)
}

fn run_note(run: u64) -> Note<Bytes> {
    BACKUP_RUN.of(format_args!("{run:016x}"))
}

/// The text of a run's note. Releases before 0.7.0 leave it empty, and their embedded catalogs are all in generation 0.
fn generation_text(generation: i64) -> Bytes {
    if generation == 0 { Bytes::new() } else { generation.to_string().into() }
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
    /// The bytes of the blobs that the directory already had.
    pub bytes_reused: u64,
    /// The first objects that the backup lacks.
    pub lacking: Vec<NamedObject>,
    /// The first objects that the store has lost, and that the backup has kept from an earlier run.
    pub preserved: Vec<NamedObject>,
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

/// One run of a backup.
pub struct BackupRun {
    store_id: StoreId,
    id: u64,
    pub(super) environment: Environment,
    pub(super) directory: Directory,
    progress: Mutex<BackupProgress>,
    /// Whether the run may continue a directory that the store wrote before it was copied or moved (S7).
    pub takes_over: bool,
    /// A stop makes the backup fail at its next chunk or page.
    pub control: Run,
}

impl BackupRun {
    /// Prepares a backup of the store `store_id` to the directory `path`.
    #[must_use]
    pub fn new(environment: Environment, store_id: StoreId, path: PathBuf) -> Self {
        let id = environment.random.next_u64();
        let directory = Directory { disk: Arc::clone(&environment.disk), path };
        Self { store_id, id, environment, directory, progress: Mutex::default(), takes_over: false, control: Run::new("backup") }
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

    /// Writes the backup. `snapshot` must return a view of the store's catalog that has every acknowledged commit (R1). It is
    /// called again if that view fails. Deletion and compaction wait for at most `hold`. After an error, the directory still has
    /// its previous backup (S6).
    pub async fn run(
        &self,
        store: &Store,
        snapshot: impl FnMut() -> CatalogResult<Box<dyn Snapshot>>,
        hold: Duration,
    ) -> BackupResult<()> {
        let _lock = self.claim(store).await?;
        // The hold comes first, so that it covers every blob of the snapshot (S5).
        let hold = store.storage().replicator().hold(hold);
        let taken_ms = self.environment.clock.wall_time().0;
        let keys = store.key_ring();
        let WrittenRows { mut manifest, keys: mut needed, mut shortfall } = self.write_catalog(store, snapshot, taken_ms).await?;
        // The manifest lists only keys that the store holds, because a lost key cannot be exported and must not prevent a
        // restore. The ring is read a second time, because a rotation may just have added a key.
        let held: Vec<MasterKeyId> = keys.ids().chain(store.key_ring().ids()).collect();
        needed.insert(keys.current().id());
        manifest.master_keys = needed.iter().filter(|id| held.contains(id)).map(MasterKeyId::to_string).collect();
        self.progress.lock().manifest = Some(manifest.clone());
        let blobs = self.write_blobs(store, &mut shortfall).await?;
        self.account_for(shortfall, &mut manifest, &hold).await?;
        drop(hold);
        self.directory.write_document(MANIFEST, &manifest).await?;

        // The backup is complete, whatever happens next.
        if let Err(error) = store.storage().change(|catalog| LAST_BACKUP.update(catalog, move |_| Some(taken_ms))).await {
            tracing::warn!(%error, "cannot record the time of the backup");
        }
        if let Err(error) = self.prune(&blobs).await {
            tracing::warn!(%error, "cannot remove the files of earlier backups; the next backup removes them");
        }
        Ok(())
    }

    /// Creates and locks the directory. It must be empty, or belong to this history of this store (S7).
    async fn claim(&self, store: &Store) -> BackupResult<Box<dyn LockGuard>> {
        let Directory { disk, path } = &self.directory;
        let refused = |reason: &str| BackupError::Refused(format!("{} {reason}", path.display()));
        if self.takes_over && self.directory.owner().await?.is_none() {
            return Err(refused("holds no backup to take over. Check the name, or omit --take-over to start a new backup"));
        }
        disk.create_subdirectory(path).await.map_err(at(path))?;
        self.directory.sync("..").await?;
        let names = self.directory.list("").await?;
        let is_harmless = |name: &String| [LOCK, "lost+found", &format!("{OWNER}.{UNFINISHED}")].contains(&name.as_str());
        if !names.iter().any(|name| name == OWNER) && !names.iter().all(is_harmless) {
            return Err(refused("is not empty and is not a backup directory. Name a new directory"));
        }
        let lock = disk.lock(&path.join(LOCK)).await.map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => refused("is in use by another process"),
            _ => at(path)(error),
        })?;
        if let Some(owner) = self.directory.owner().await? {
            self.check_owner(store, &owner).await?;
        }
        // The last run may have ended before its manifest was durable.
        self.directory.sync("").await?;
        // The catalog files of failed runs are removed now. Otherwise they would pile up, and a full disk would stay full.
        match self.directory.read_document::<Manifest>(MANIFEST).await {
            Ok(previous) => self.remove_catalogs_except(previous.map(|previous| previous.run)).await?,
            Err(BackupError::Damaged(..)) => {}
            Err(error) => return Err(error),
        }
        Ok(lock)
    }

    /// Fails unless this history of this store has written the directory, or may take it over (S7).
    async fn check_owner(&self, store: &Store, owner: &Owner) -> BackupResult<()> {
        let refused = |reason: &str| BackupError::Refused(format!("{} {reason}", self.directory.path.display()));
        if owner.store != self.store_id {
            return Err(refused(&format!("holds a backup of another store, {}. Name a new directory", owner.store)));
        }
        let Some(written_in) = store.storage().query(|catalog| run_note(owner.run).load(catalog)).await?.1 else {
            return Err(refused(
                "holds a backup of another history of this store: the store was copied or rolled back, or a copy has taken \
                 the backup over. Name a new directory",
            ));
        };
        let generations = store.storage().query(|catalog| catalog.generations()).await?;
        let may_take_over = self.takes_over && !generations.has_unreviewed_loss();
        if written_in != generation_text(generations.now) && !may_take_over {
            return Err(refused(
                "holds a backup from before this store was copied or moved, so it may be the original's backup. Name a new \
                 directory. If this store replaces the original, confirm it (see `cairn admin catalog status`), and then add \
                 --take-over",
            ));
        }
        Ok(())
    }

    /// Writes the catalog file from the first snapshot that can be read.
    async fn write_catalog(
        &self,
        store: &Store,
        mut snapshot: impl FnMut() -> CatalogResult<Box<dyn Snapshot>>,
        taken_ms: u64,
    ) -> BackupResult<WrittenRows> {
        let mut attempts = 0;
        loop {
            let written = match snapshot() {
                Ok(snapshot) => self.write_snapshot(store, snapshot, taken_ms).await,
                Err(error) => Err(error.into()),
            };
            let Err(BackupError::Catalog(error)) = written else { return written };
            attempts += 1;
            if attempts == SNAPSHOTS_MAX || !holds(Rule::S5Failover) {
                return Err(BackupError::Refused(format!(
                    "no zone's catalog can be read in full ({error}). Run `cairn admin zone status`, and repeat the backup when \
                     Cairn has replaced the corrupt catalogs"
                )));
            }
            tracing::warn!(%error, "the backup cannot read its snapshot of the catalog, and takes another");
            tokio::time::sleep(SNAPSHOT_PAUSE * (1 << (attempts - 1))).await;
            self.check_stop()?;
        }
    }

    async fn write_snapshot(&self, store: &Store, snapshot: Box<dyn Snapshot>, taken_ms: u64) -> BackupResult<WrittenRows> {
        let numbers = store.storage().query(|catalog| catalog.assigned_numbers()).await?;
        let manifest = Manifest {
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
        };
        // The run's note must be written after the snapshot is taken, and before any of its data is in the directory (S7). Each
        // snapshot therefore has its own note.
        let run = self.environment.random.next_u64();
        let generation = generation_text(store.storage().query(|catalog| catalog.generations()).await?.now);
        store.storage().change(|catalog| run_note(run).save(catalog, 0, &generation)).await?;
        self.directory.write_document(OWNER, &Owner { format: FORMAT, store: self.store_id, run }).await?;
        RowWriter::write(self, store, snapshot, manifest).await
    }

    /// Records the objects that the backup lacks. It fails if one of them is not an accepted loss (S5).
    async fn account_for(&self, Shortfall { gaps, kept }: Shortfall, manifest: &mut Manifest, hold: &Hold) -> BackupResult<()> {
        let needs = objects_needing(&self.directory, manifest, gaps.keys().copied().chain(kept).collect()).await?;
        let worst = |need: &Need| need.data.iter().filter_map(|data| gaps.get(data).copied()).max();
        let refused: Vec<&Need> = needs.iter().filter(|need| worst(need).is_some_and(|gap| gap != Gap::Accepted)).collect();
        let has_unaccepted_gap = !refused.is_empty() && holds(Rule::S5Accepted);
        if has_unaccepted_gap || (!gaps.is_empty() && !holds(Rule::S5Gaps)) {
            let step = if refused.iter().all(|need| worst(need) == Some(Gap::Lost)) {
                "The data is lost: see `cairn admin loss list`. To back up everything else, run `cairn admin loss accept \
                 --apply` or delete what is lost, and repeat the backup"
            } else if hold.has_expired() {
                "The hold has expired, so the data may have been deleted. Repeat the backup with a longer --hold"
            } else {
                "Some copies are unavailable. Run `cairn admin zone status`, bring the zones back, and repeat the backup"
            };
            return Err(BackupError::Refused(format!("cannot read {}. {step}", name_some(&refused))));
        }
        let (lacking, preserved): (Vec<_>, Vec<_>) = needs.into_iter().partition(|need| worst(need).is_some());
        manifest.lacking_objects = lacking.len() as u64;
        let first = |needs: Vec<Need>| needs.into_iter().take(LISTED_MAX).map(|need| need.object).collect();
        let mut progress = self.progress.lock();
        progress.manifest = Some(manifest.clone());
        progress.lacking = first(lacking);
        progress.preserved = first(preserved);
        Ok(())
    }

    /// Durably adds each blob of the catalog file that the directory lacks. Returns all of its blobs, in order.
    async fn write_blobs(&self, store: &Store, shortfall: &mut Shortfall) -> BackupResult<Vec<BlobId>> {
        let losses = store.storage().replicator().losses().await.map_err(|error| StoreError::Unavailable(error.0))?;
        let mut copier = Copier { run: self, store, losses, shortfall, may_retry: true };
        let directory = &self.directory;
        let subdirectories: Vec<String> = [BLOBS.to_owned()].into_iter().chain((0..=u8::MAX).map(blob_directory)).collect();
        for path in subdirectories.iter().map(|name| directory.path.join(name)) {
            directory.disk.create_subdirectory(&path).await.map_err(at(&path))?;
        }
        let mut catalog = directory.reader(self.store_id, &catalog_name(self.id)).await?;
        let mut blobs = Vec::new();
        let mut group = Vec::new();
        let mut group_bytes = 0;
        while let Some(page) = catalog.next_page().await? {
            self.check_stop()?;
            if page.table != tables::BLOBS {
                continue;
            }
            for (key, value) in page.rows {
                let id = tables::read_blob_key(&key)?;
                let content = BlobRecord::decode(&value)?.content;
                blobs.push(id);
                let found = directory.disk.metadata(&directory.path.join(blob_name(id))).await;
                // An existing file is reused unread if it has the full length and the store has lost none of the blob. A file
                // with a gap is shorter, so each run tries its chunks again. After a loss, the file may be the last copy, so it
                // is verified.
                if found.is_ok_and(|found| found.length == blob_file_length(&content)) && !copier.has_loss(id) {
                    self.progress.lock().bytes_reused += content.length();
                    continue;
                }
                group.push(copier.copy(id, &content).await?);
                group_bytes += content.length();
                if group.len() >= GROUP_FILES_MAX || group_bytes >= GROUP_BYTES_MAX {
                    self.publish(std::mem::take(&mut group)).await?;
                    group_bytes = 0;
                }
            }
        }
        self.publish(group).await?;
        // This includes the names that an interrupted run did not sync.
        for name in &subdirectories {
            directory.sync(name).await?;
        }
        directory.sync("").await?;
        blobs.sort_unstable();
        Ok(blobs)
    }

    async fn publish(&self, group: Vec<Records>) -> BackupResult<()> {
        for file in group {
            self.directory.publish(file).await?;
        }
        Ok(())
    }

    async fn remove_catalogs_except(&self, run: Option<u64>) -> BackupResult<()> {
        for name in self.directory.list("").await? {
            let number = run_of(&name);
            if number.is_some() && number != run {
                self.directory.remove(&self.directory.path.join(name)).await?;
            }
        }
        Ok(())
    }

    /// Removes the files of earlier runs that this backup does not need.
    async fn prune(&self, blobs: &[BlobId]) -> BackupResult<()> {
        self.remove_catalogs_except(Some(self.id)).await?;
        for subdirectory in (0..=u8::MAX).map(blob_directory) {
            self.check_stop()?;
            for name in self.directory.list(&subdirectory).await? {
                let is_unfinished = name.rsplit_once('.').is_some_and(|(_, extension)| extension == UNFINISHED);
                if blob_of(&subdirectory, &name).is_some_and(|id| is_unfinished || blobs.binary_search(&id).is_err()) {
                    self.directory.remove(&self.directory.path.join(&subdirectory).join(name)).await?;
                }
            }
        }
        Ok(())
    }
}

/// The file that an earlier run has written for a blob, if there is one.
struct EarlierFile {
    file: Option<Records>,
    /// The last I/O error. Unlike corruption, it may hide an intact chunk.
    io_error: Option<BackupError>,
}

impl EarlierFile {
    fn new(opened: BackupResult<Records>) -> Self {
        match opened {
            Ok(file) if holds(Rule::S6Kept) => Self { file: Some(file), io_error: None },
            Err(error @ BackupError::Io(..)) => Self { file: None, io_error: Some(error) },
            Ok(_) | Err(_) => Self { file: None, io_error: None },
        }
    }

    /// The next chunk, if the file has it intact.
    async fn next_chunk(&mut self, length: u32) -> Option<Bytes> {
        match self.file.as_mut()?.next_chunk(length).await {
            Ok(data) => data,
            Err(error @ BackupError::Io(..)) => {
                self.io_error = Some(error);
                None
            }
            // The file is corrupt here.
            Err(_) => None,
        }
    }
}

/// Writes the files of blobs.
struct Copier<'a> {
    run: &'a BackupRun,
    store: &'a Store,
    losses: Losses,
    shortfall: &'a mut Shortfall,
    /// Only the first chunk that stays unavailable is waited for, or a large outage would take days to fail the run.
    may_retry: bool,
}

impl Copier<'_> {
    fn has_loss(&self, blob: BlobId) -> bool {
        self.losses.range(ChunkId { blob, ordinal: 0 }..).next().is_some_and(|(id, _)| id.blob == blob)
    }

    /// Writes a blob's file, which is not durable yet. It has every intact chunk of the file that it replaces (S6).
    async fn copy(&mut self, blob: BlobId, content: &BlobContent) -> BackupResult<Records> {
        let run = self.run;
        let name = blob_name(blob);
        let mut writer = run.directory.writer(run.store_id, &name).await?;
        let mut earlier = EarlierFile::new(run.directory.reader(run.store_id, &name).await);
        let mut is_copied = false;
        for (ordinal, chunk) in (0..).zip(&content.chunks) {
            run.check_stop()?;
            let id = ChunkId { blob, ordinal };
            let length = u64::from(chunk.data_length);
            if let Some(data) = earlier.next_chunk(chunk.data_length).await {
                writer.append(vec![data]).await?;
                if self.losses.contains_key(&id) {
                    self.shortfall.kept.insert(Data::Chunk(id));
                }
                run.progress.lock().bytes_reused += length;
                continue;
            }
            match self.read(id).await? {
                Ok(data) => {
                    writer.append(data).await?;
                    run.progress.lock().bytes_copied += length;
                    is_copied = true;
                }
                Err(gap) => {
                    // If the earlier file could not be read, it may have the last copy. The run then fails instead of replacing
                    // it.
                    if let Some(error) = earlier.io_error.take() {
                        return Err(error);
                    }
                    // An empty record marks the gap.
                    writer.append(Vec::new()).await?;
                    self.shortfall.gaps.insert(Data::Chunk(id), gap);
                }
            }
        }
        run.progress.lock().blobs_copied += u64::from(is_copied);
        writer.finish().await
    }

    async fn read(&mut self, chunk: ChunkId) -> BackupResult<Result<Vec<Bytes>, Gap>> {
        let storage = self.store.storage();
        let mut retries = storage.retry_budget();
        loop {
            match read_current(storage.replicator(), chunk).await {
                Ok(data) => return Ok(Ok(data)),
                Err(TransferError::Lost(_, KnownLoss::Lost)) => return Ok(Err(Gap::Lost)),
                Err(TransferError::Lost(..)) => return Ok(Err(Gap::Accepted)),
                Err(_) => self.run.check_stop()?,
            }
            self.may_retry = self.may_retry && retries.pause().await;
            if !self.may_retry {
                // This query fails the run if the catalog is unavailable, because no other chunk could be read either.
                storage.query(|catalog| catalog.time()).await?;
                return Ok(Err(Gap::Unavailable));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_note_of_a_run_is_stable() {
        cairn_testkit::notes::assert_stable(|| run_note(0xab), "backup-00000000000000ab", "").await;
    }
}
