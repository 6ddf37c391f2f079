//! Reads a backup, to verify it or to fill a new store. Nothing here writes to the backup.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use cairn_catalog::notes::{MIGRATION, MigrationMark};
use cairn_catalog::state::{Table, tables};
use cairn_catalog::{AssignedNumbers, Catalog, ImportRows, ImportedRow};
use cairn_disk::Disk;
use cairn_replica::WriterSession;
use cairn_replica::catalog_port::Blob;
use cairn_replica::redundancy::KnownLoss;
use cairn_replica::transfer::write_chunk;
use cairn_store::Store;
use cairn_store::api::{Author, SettingCondition, StoreError, StoreSettings as _};
use cairn_store::losses::{Condition, LostBody};
use cairn_store::secrets::{KeyRing, MasterKey};
use cairn_types::codec::Record;
use cairn_types::records::{BlobRecord, Layout, QueueRecord, StorageClassRecord};
use cairn_types::{ChunkId, StoreFormat, ZoneIndex};
use futures::StreamExt;

use super::files::{Directory, MANIFEST, Manifest, Page, blob_name, catalog_name};
use super::needs::{Bodies, Data, NamedObject, Need, objects_needing};
use super::{BackupError, BackupResult};
use crate::migration::PendingRows;

/// The number of blobs that are restored concurrently. Each has one chunk in memory.
const BLOB_CONCURRENCY: usize = 16;
/// How far the restored store's counters skip ahead. Clients may hold version IDs that were assigned after the backup.
const MARGINS: AssignedNumbers = AssignedNumbers { sequence: 1 << 32, session: 1 << 20 };

/// The problems that a verification or a restore has found in a backup.
#[derive(Debug, Default)]
pub struct Findings {
    /// The files that are missing, corrupt or unreadable.
    pub damage: Vec<BackupError>,
    /// The objects that were already lost when the backup was made, or whose inline bodies are corrupt (S6).
    pub lacking: Vec<NamedObject>,
}

/// A row, and what is wrong with its blob's file.
struct ReadRow {
    row: ImportedRow,
    damage: Option<BackupError>,
    /// The chunks that the backup left out when it was made.
    gaps: Vec<ChunkId>,
}

/// A complete backup.
pub struct Backup {
    directory: Directory,
    /// What it holds.
    pub manifest: Manifest,
}

/// A store that is being filled, and the session that must commit the chunks (S2).
#[derive(Clone, Copy)]
struct Target<'a> {
    store: &'a Store,
    session: &'a WriterSession,
}

impl Backup {
    /// Reads the manifest.
    pub async fn open(disk: Arc<dyn Disk>, path: &Path) -> BackupResult<Self> {
        let directory = Directory { disk, path: path.to_owned() };
        let none = || format!("{} has no complete backup. Check the path, or run `cairn backup create DIR`", path.display());
        let manifest: Manifest = directory.read_document(MANIFEST).await?.ok_or_else(|| BackupError::Refused(none()))?;
        if StoreFormat(manifest.store_format) > StoreFormat::CURRENT {
            let format = manifest.store_format;
            return Err(BackupError::Refused(format!(
                "the backup has store format {format}, which needs a newer version of Cairn"
            )));
        }
        Ok(Self { directory, manifest })
    }

    /// Selects the master keys that the backup needs, and fails if one is missing.
    pub fn select_keys(&self, keys: &KeyRing) -> BackupResult<Vec<MasterKey>> {
        let select = |id: &String| {
            keys.keys().find(|key| key.id().to_string() == *id).cloned().ok_or_else(|| {
                BackupError::Refused(format!(
                    "the backup needs master key {id}, which is not in the master key file. Use a file that `cairn admin \
                     master-key export FILE` wrote for this store while it had that key"
                ))
            })
        };
        self.manifest.master_keys.iter().map(select).collect()
    }

    /// Reads every file and verifies its checksums. `progress` gets the bytes of the blobs that are done.
    pub async fn verify(&self, mut progress: impl FnMut(u64)) -> BackupResult<Findings> {
        let mut findings = self.read(None, true, &mut progress).await?;
        // A restore does not need the owner file, but the next backup does.
        let owner = self.directory.owner().await.and_then(|owner| owner.ok_or_else(|| self.directory.lost_owner()));
        findings.damage.extend(owner.err());
        Ok(findings)
    }

    /// Marks a new catalog, so that no gateway serves it until [`Backup::restore`] has finished (S6).
    pub async fn begin_restore(catalog: &Catalog) -> BackupResult<()> {
        Ok(MIGRATION.update(catalog, |_| Some(MigrationMark::Restoring)).await.map(drop)?)
    }

    /// Fills a new store that runs no background jobs. With `skips_damage`, a damaged blob is restored without its unreadable
    /// chunks, so that an audit can name its objects. What the backup lacks is an accepted loss of the new store.
    pub async fn restore(&self, store: &Store, skips_damage: bool, mut progress: impl FnMut(u64)) -> BackupResult<Findings> {
        let storage = store.storage();
        let Manifest { store_format, sequence, session, .. } = &self.manifest;
        let mut retries = storage.retry_budget();
        while ZoneIndex::ALL.into_iter().any(|zone| storage.replicator().zones().incarnation(zone).is_none()) {
            if !retries.pause().await {
                return Err(BackupError::Refused("a restore needs all three zones, and one cannot be opened".to_owned()));
            }
        }
        // An old format rises when the store is next opened (U1). That records the time, and a restore's clock is the backup's.
        store.raise_format(StoreFormat(*store_format)).await?;
        let numbers = AssignedNumbers { sequence: sequence + MARGINS.sequence, session: session + MARGINS.session };
        let session = storage.session().await?;
        import(Target { store, session: &session }, vec![ImportedRow::Numbers(numbers)]).await?;
        let findings = self.read(Some(store), skips_damage, &mut progress).await?;
        self.restore_classes(store).await?;
        // The backup can have lifecycle rules, trashed buckets and terminations that were withdrawn since (P5).
        storage.change(|catalog| catalog.note_restored()).await?;
        storage.change(|catalog| MIGRATION.update(catalog, |_| Some(MigrationMark::Clear))).await?;
        Ok(findings)
    }

    /// Saves the storage classes that the original gateway's options made erasure-coded as store settings. Otherwise a gateway
    /// without those options would convert the data to three copies.
    async fn restore_classes(&self, store: &Store) -> BackupResult<()> {
        for class in self.manifest.erasure_coded_classes.iter().flatten() {
            let record = StorageClassRecord { layout: Layout::ErasureCoded, accepts_shared_disks: class.accepts_shared_disks };
            match store.put_setting(Author::SETUP, &class.name, &record, SettingCondition::Absent).await {
                // An administrator's setting overrides the options.
                Ok(()) | Err(StoreError::PreconditionFailed) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    async fn read(&self, store: Option<&Store>, skips_damage: bool, progress: &mut impl FnMut(u64)) -> BackupResult<Findings> {
        let result = self.read_pages(store, skips_damage, progress).await;
        // Readers take no lock, because the backup may be read-only. A newer backup may therefore have completed meanwhile, and
        // removed files that this one needs.
        let is_intact = result.as_ref().is_ok_and(|findings| findings.damage.is_empty());
        if !is_intact
            && let Ok(Some(latest)) = self.directory.read_document::<Manifest>(MANIFEST).await
            && latest != self.manifest
        {
            return Err(BackupError::Refused("a newer backup replaced this one while it was read. Try again".to_owned()));
        }
        result
    }

    /// Reads and verifies the catalog file and each blob's file. If `store` is given, also imports them into that store.
    async fn read_pages(
        &self,
        store: Option<&Store>,
        skips_damage: bool,
        progress: &mut impl FnMut(u64),
    ) -> BackupResult<Findings> {
        let mut catalog = self.directory.reader(self.manifest.store, &catalog_name(self.manifest.run)).await?;
        let mut damage = Vec::new();
        let mut bytes = 0;
        let mut missing = BTreeSet::new();
        let mut bodies = Bodies::default();
        while let Some(page) = if skips_damage { catalog.next_usable_page().await? } else { catalog.next_page().await? } {
            bodies.add(&page)?;
            bodies.add_unverified(std::mem::take(&mut catalog.skipped_bodies));
            let mut pending = proved_bodies(&mut bodies, &page);
            let session = match store {
                Some(store) => Some(store.storage().session().await?),
                None => None,
            };
            let table = page.table;
            let target = store.zip(session.as_deref()).map(|(store, session)| Target { store, session });
            let rows = futures::stream::iter(page.rows).map(|(key, value)| async move {
                if table == tables::BLOBS { self.read_blob(target, &key, &value).await } else { plain_row(table, key, value) }
            });
            let at_once = store.map_or(BLOB_CONCURRENCY, |store| store.config().replicator.copies_at_once);
            let mut rows = rows.buffered(at_once);
            // Nothing is committed meanwhile, because the blobs in flight make progress only while they are polled.
            while let Some(row) = rows.next().await {
                let ReadRow { row, damage: damaged, gaps } = row?;
                missing.extend(gaps.into_iter().map(Data::Chunk));
                if let Some(error) = damaged {
                    if !skips_damage {
                        return Err(error);
                    }
                    damage.push(error);
                }
                if let ImportedRow::Blob { record: Some(record), .. } = &row {
                    bytes += record.content.length();
                }
                progress(bytes);
                pending.push(row);
            }
            if let Some(target) = target {
                import(target, pending).await?;
            }
        }
        damage.extend(catalog.damage());
        missing.extend(bodies.absent.keys().copied().map(Data::Body));
        let needs = objects_needing(&self.directory, &self.manifest, missing.clone()).await?;
        if let Some(store) = store
            && !missing.is_empty()
        {
            record_losses(store, &missing, &needs, &bodies).await?;
        }
        Ok(Findings { damage, lacking: needs.into_iter().map(|need| need.object).collect() })
    }

    /// Verifies a blob's file, and writes its intact chunks to the target.
    async fn read_blob(&self, target: Option<Target<'_>>, key: &[u8], value: &Bytes) -> BackupResult<ReadRow> {
        let id = tables::read_blob_key(key)?;
        let record = BlobRecord::decode(value)?;
        let mut blob = Blob { id, content: record.content.clone(), pending_deletion: false };
        let mut gaps = Vec::new();
        let mut damage = None;
        let mut file = match self.directory.reader(self.manifest.store, &blob_name(id)).await {
            Ok(file) => file,
            Err(error) => return Ok(ReadRow { row: ImportedRow::Blob { id, record: Some(record) }, damage: Some(error), gaps }),
        };
        for (ordinal, chunk) in (0..).zip(&record.content.chunks) {
            match file.next_chunk(chunk.data_length).await {
                Ok(Some(data)) => {
                    if let Some(Target { store, session }) = target {
                        write_chunk(store.storage().replicator(), session, &mut blob, ordinal, vec![data]).await?;
                    }
                }
                Ok(None) => gaps.push(ChunkId { blob: id, ordinal }),
                Err(error) => damage = Some(error),
            }
        }
        // The file must end with an empty record.
        let end_error = file.next_chunk(0).await.err();
        let damage = damage.or(end_error).or(file.damage());
        Ok(ReadRow { row: ImportedRow::Blob { id, record: Some(BlobRecord { content: blob.content, ..record }) }, damage, gaps })
    }
}

/// A row of any table other than that of the blobs.
fn plain_row(table: Table, key: Bytes, value: Bytes) -> BackupResult<ReadRow> {
    let value = if table == tables::QUEUES { in_first_generation(&value)? } else { value };
    Ok(ReadRow { row: ImportedRow::Plain { table, key, value: Some(value) }, damage: None, gaps: Vec::new() })
}

/// Recovers inline bodies that were in corrupt pages, and returns their rows. A body is proved intact if its MD5 equals the ETag
/// of a version in `page`.
fn proved_bodies(bodies: &mut Bodies, page: &Page) -> Vec<ImportedRow> {
    let proved = bodies.take_proved(page).into_iter();
    proved
        .map(|(id, body)| ImportedRow::Plain { table: tables::INLINE, key: tables::inline_key(id), value: Some(body) })
        .collect()
}

/// Records what the backup lacks, so that the new store is healthy and can be backed up (B15).
async fn record_losses(store: &Store, missing: &BTreeSet<Data>, needs: &[Need], bodies: &Bodies) -> BackupResult<()> {
    let needed: BTreeSet<&Data> = needs.iter().flat_map(|need| &need.data).collect();
    let mut chunks = Vec::new();
    let mut lost_bodies = Vec::new();
    for data in missing {
        match (*data, needed.contains(data)) {
            (Data::Chunk(id), true) => chunks.push((id, Some(KnownLoss::Accepted))),
            (Data::Chunk(id), false) => chunks.push((id, Some(KnownLoss::Unneeded))),
            (Data::Body(id), true) => {
                lost_bodies.push((id, LostBody { bytes: bodies.absent[&id] as u32, condition: Condition::Accepted }));
            }
            (Data::Body(_), false) => {}
        }
    }
    let replicator = store.storage().replicator();
    replicator.change_losses(chunks).await.map_err(|error| StoreError::Unavailable(error.0))?;
    Ok(replicator.record_lost_bodies(lost_bodies).await.map_err(|error| StoreError::Unavailable(error.0))?)
}

/// Commits rows, in as many commits as their size requires.
async fn import(Target { store, session }: Target<'_>, rows: Vec<ImportedRow>) -> BackupResult<()> {
    let mut rows = rows.into_iter().peekable();
    let mut pending = PendingRows::default();
    while let Some(row) = rows.next() {
        pending.push(row);
        if pending.is_full() || rows.peek().is_none() {
            let request = ImportRows { session: session.id(), rows: std::mem::take(&mut pending).rows };
            store.storage().change(|catalog| catalog.import_rows(request.clone())).await?;
        }
    }
    Ok(())
}

/// Resets the generation in a queue's row to 0, from which the new catalog counts. A replication queue is compared with its
/// destination only if its generation differs from the catalog's, and the old number could match by chance (P5).
fn in_first_generation(row: &Bytes) -> BackupResult<Bytes> {
    let mut queue = QueueRecord::decode(row)?;
    queue.state.generation = 0;
    Ok(queue.encode())
}
