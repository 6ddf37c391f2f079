//! One run of `cairn backup create`, in the gateway.

use std::collections::BTreeSet;
use std::io;
use std::ops::Bound;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::embedded::keyvalue::Snapshot;
use cairn_catalog::notes::{BACKUP_RUN, LAST_BACKUP, Note};
use cairn_catalog::state::tables;
use cairn_catalog::{Catalog, CatalogError, CatalogResult};
use cairn_disk::{Environment, LockGuard};
use cairn_jobs::Run;
use cairn_replica::Hold;
use cairn_replica::transfer::read_current;
use cairn_types::codec::Record;
use cairn_types::records::{BlobContent, BlobRecord};
use cairn_types::{BlobId, ChunkId, StoreId};
use parking_lot::Mutex;

use super::files::{BLOBS, CATALOG_PREFIX, Directory, FORMAT, MANIFEST, Manifest, OWNER, Owner, Page, Records, UNFINISHED};
use super::files::{blob_directory, blob_file_length, blob_name, blob_of, catalog_name, copied_tables};
use super::{BackupError, BackupResult, at};
use crate::encryption::master_keys::master_keys_of_row;
use crate::migration::{COMMIT_BYTES_MAX, COMMIT_ROWS_MAX};
use crate::secrets::MasterKeyId;
use crate::store::Store;

const LOCK: &str = "lock";
/// Blob files are synced in groups, which file systems do faster than one by one. These are a group's limits.
const GROUP_FILES_MAX: usize = 64;
const GROUP_BYTES_MAX: u64 = 256 << 20;

/// The time of the snapshot of the last complete backup, in milliseconds since the Unix epoch.
pub async fn last_backup_ms(catalog: &dyn Catalog) -> CatalogResult<Option<u64>> {
    Ok(LAST_BACKUP.load(catalog).await?.1)
}

fn run_note(run: u64) -> Note<Bytes> {
    BACKUP_RUN.of(format_args!("{run:016x}"))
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
}

/// One run of a backup.
pub struct BackupRun {
    store_id: StoreId,
    id: u64,
    environment: Environment,
    directory: Directory,
    progress: Mutex<BackupProgress>,
    /// A stop makes the backup fail at its next chunk or page.
    pub control: Run,
}

impl BackupRun {
    /// Prepares a backup of the store `store_id` to the directory `path`.
    #[must_use]
    pub fn new(environment: Environment, store_id: StoreId, path: PathBuf) -> Self {
        let (id, directory) = (environment.random.next_u64(), Directory { disk: Arc::clone(&environment.disk), path });
        Self { store_id, id, environment, directory, progress: Mutex::default(), control: Run::new("backup") }
    }

    /// The random number that identifies this run.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// The current progress.
    pub fn progress(&self) -> BackupProgress {
        self.progress.lock().clone()
    }

    fn check_stop(&self) -> BackupResult<()> {
        if *self.control.stop_signal().borrow() { Err(BackupError::Refused("it was stopped".to_owned())) } else { Ok(()) }
    }

    /// Writes the backup. `snapshot` must return a view of the store's catalog that has every acknowledged commit (R1). Deletion
    /// and compaction wait for at most `hold`. After an error, the directory still has its previous backup (S6).
    pub async fn run(
        &self,
        store: &Store,
        snapshot: impl FnOnce() -> CatalogResult<Box<dyn Snapshot>>,
        hold: Duration,
    ) -> BackupResult<()> {
        let _lock = self.claim(store).await?;
        // The hold comes first, so that it covers every blob of the snapshot (S5).
        let hold = store.core.replicator.hold(hold);
        let (taken_ms, keys) = (self.environment.clock.wall().as_millis() as u64, store.settings.key_ring());
        let snapshot = snapshot()?;
        let numbers = store.core.query(|catalog| catalog.assigned_numbers()).await?;
        let mut manifest = Manifest {
            format: FORMAT,
            store: self.store_id,
            run: self.id,
            taken_ms,
            catalog_time_ms: store.core.query(|catalog| catalog.time()).await?.0,
            store_format: store.format_status().await?.format.0,
            sequence: numbers.sequence,
            session: numbers.session,
            master_keys: Vec::new(),
            rows: 0,
            blobs: 0,
            blob_bytes: 0,
        };
        // A key that the store has lost cannot be exported, and must not prevent a restore. A rotation may just have added one.
        let held: Vec<MasterKeyId> = keys.ids().chain(store.settings.key_ring().ids()).collect();
        // After the snapshot, and before any of its blobs is in the directory (S7).
        store.core.change(|catalog| run_note(self.id).save(catalog, 0, &Bytes::new())).await?;
        self.directory.write_document(OWNER, &Owner { format: FORMAT, store: self.store_id, run: self.id }).await?;

        let mut needed = self.write_rows(snapshot, &mut manifest).await?;
        needed.insert(keys.current().id());
        manifest.master_keys = needed.iter().filter(|id| held.contains(id)).map(MasterKeyId::to_string).collect();
        self.progress.lock().manifest = Some(manifest.clone());
        let blobs = self.write_blobs(store, &hold).await?;
        drop(hold);
        self.directory.write_document(MANIFEST, &manifest).await?;

        // The backup is complete, whatever happens next.
        if let Err(error) = store.core.change(|catalog| LAST_BACKUP.update(catalog, move |_| Some(taken_ms))).await {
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
            if owner.store != self.store_id {
                return Err(refused(&format!("holds a backup of another store, {}. Name a new directory", owner.store)));
            }
            if store.core.query(|catalog| run_note(owner.run).load(catalog)).await?.1.is_none() {
                return Err(refused(
                    "holds a backup of another history of this store: the store was copied or rolled back. Name a new directory",
                ));
            }
        }
        // The last run may have ended before its manifest was durable.
        self.directory.sync("").await?;
        // Otherwise each failed run would leave its rows behind, and a full disk would stay full.
        match self.directory.read_document::<Manifest>(MANIFEST).await {
            Ok(previous) => self.remove_catalogs_except(previous.map(|previous| previous.run)).await?,
            Err(BackupError::Damaged(..)) => {}
            Err(error) => return Err(error),
        }
        Ok(lock)
    }

    /// Writes the catalog file and counts its contents. Returns the master keys that the rows name. The snapshot pins files of
    /// the key-value store, so it is released before any blob is copied.
    async fn write_rows(&self, snapshot: Box<dyn Snapshot>, manifest: &mut Manifest) -> BackupResult<BTreeSet<MasterKeyId>> {
        let mut writer = self.directory.writer(self.store_id, &catalog_name(self.id)).await?;
        let mut keys = BTreeSet::new();
        for table in copied_tables() {
            let (mut page, mut page_bytes) = (Page { table, rows: Vec::new() }, 0);
            for row in snapshot.range(table, Bound::Unbounded, Bound::Unbounded) {
                let (key, mut value) = row.map_err(CatalogError::from)?;
                if table == tables::BLOBS {
                    let blob = BlobRecord::decode(&value)?;
                    if blob.pending_deletion.is_some() {
                        continue;
                    }
                    (manifest.blobs, manifest.blob_bytes) = (manifest.blobs + 1, manifest.blob_bytes + blob.content.length());
                    value = BlobRecord { content: blob.content.unplaced(blob.content.layout), ..blob }.encode();
                }
                keys.extend(master_keys_of_row(table, &key, &value)?);
                manifest.rows += 1;
                page_bytes += key.len() + value.len();
                page.rows.push((key, value));
                if page.rows.len() >= COMMIT_ROWS_MAX || page_bytes >= COMMIT_BYTES_MAX {
                    self.check_stop()?;
                    writer.append(vec![page.encode()]).await?;
                    (page.rows, page_bytes) = (Vec::new(), 0);
                }
            }
            if !page.rows.is_empty() {
                writer.append(vec![page.encode()]).await?;
            }
        }
        drop(snapshot);
        self.directory.publish(writer.finish().await?).await?;
        Ok(keys)
    }

    /// Durably adds each blob of the catalog file that the directory lacks. Returns all of its blobs, in order.
    async fn write_blobs(&self, store: &Store, hold: &Hold) -> BackupResult<Vec<BlobId>> {
        let directory = &self.directory;
        let subdirectories: Vec<String> = [BLOBS.to_owned()].into_iter().chain((0..=u8::MAX).map(blob_directory)).collect();
        for path in subdirectories.iter().map(|name| directory.path.join(name)) {
            directory.disk.create_subdirectory(&path).await.map_err(at(&path))?;
        }
        let mut catalog = directory.reader(self.store_id, &catalog_name(self.id)).await?;
        let (mut blobs, mut group, mut group_bytes) = (Vec::new(), Vec::new(), 0);
        while let Some(page) = catalog.next_page().await? {
            self.check_stop()?;
            for (key, value) in if page.table == tables::BLOBS { page.rows } else { Vec::new() } {
                let (id, content) = (tables::read_blob_key(&key)?, BlobRecord::decode(&value)?.content);
                blobs.push(id);
                let found = directory.disk.metadata(&directory.path.join(blob_name(id))).await;
                if found.is_ok_and(|found| found.length == blob_file_length(&content)) {
                    self.progress.lock().bytes_reused += content.length();
                    continue;
                }
                group.push(self.copy(store, hold, id, &content).await?);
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

    /// Writes a blob's file, which is not durable yet.
    async fn copy(&self, store: &Store, hold: &Hold, blob: BlobId, content: &BlobContent) -> BackupResult<Records> {
        let mut writer = self.directory.writer(self.store_id, &blob_name(blob)).await?;
        for (ordinal, chunk) in (0..).zip(&content.chunks) {
            writer.append(self.read(store, hold, ChunkId { blob, ordinal }).await?).await?;
            self.progress.lock().bytes_copied += u64::from(chunk.data_length);
        }
        self.progress.lock().blobs_copied += 1;
        writer.finish().await
    }

    async fn read(&self, store: &Store, hold: &Hold, chunk: ChunkId) -> BackupResult<Vec<Bytes>> {
        let mut retries = store.core.retry_budget();
        loop {
            self.check_stop()?;
            let error = match read_current(&store.core.replicator, chunk).await {
                Ok(data) => return Ok(data),
                Err(error) => error,
            };
            if !retries.pause().await {
                let expired = "The hold has expired, so the data may have been deleted. Repeat the backup with a longer --hold. ";
                let expired = if hold.has_expired() { expired } else { "" };
                return Err(BackupError::Refused(format!("{error}. {expired}`cairn admin audit` lists damaged objects")));
            }
        }
    }

    async fn remove_catalogs_except(&self, run: Option<u64>) -> BackupResult<()> {
        for name in self.directory.list("").await? {
            let number = name.strip_prefix(CATALOG_PREFIX).and_then(|rest| u64::from_str_radix(rest.split('.').next()?, 16).ok());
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
                if is_unfinished || blob_of(&name).is_some_and(|id| blobs.binary_search(&id).is_err()) {
                    self.directory.remove(&self.directory.path.join(&subdirectory).join(name)).await?;
                }
            }
        }
        Ok(())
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
