//! Reads a backup, to verify it or to fill a new store. Nothing here writes to the backup.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::notes::{MIGRATION, MigrationMark};
use cairn_catalog::state::{Table, tables};
use cairn_catalog::{AssignedNumbers, Catalog, ImportRows, ImportedRow, ListRows};
use cairn_replica::WriterSession;
use cairn_replica::catalog_port::Blob;
use cairn_replica::redundancy::KnownLoss;
use cairn_replica::transfer::write_chunk;
use cairn_store::Store;
use cairn_store::api::{Author, SettingCondition, StoreError, StoreSettings as _};
use cairn_store::history::forget_running_gateways;
use cairn_store::losses::{Condition, LostBody};
use cairn_store::secrets::{KeyRing, MasterKey};
use cairn_types::codec::Record;
use cairn_types::records::{BlobRecord, Layout, QueueRecord, StorageClassRecord, UsageRecord};
use cairn_types::{BucketId, CatalogTime, ChunkId, StoreFormat, ZoneIndex};
use futures::StreamExt;
use tokio::time::Instant;

use super::catalog::CatalogReader;
use super::destination::Destination;
use super::files::{Manifest, Page, blob_name};
use super::medium::Medium;
use super::needs::{Bodies, Data, NamedObject, Need, objects_needing};
use super::records::Records;
use super::{BackupError, BackupResult};
use crate::migration::PendingRows;

/// The number of blobs that are restored concurrently. Each has one chunk in memory.
const BLOB_CONCURRENCY: usize = 16;
/// How long a restore waits for SeaweedFS clusters, which a new installation starts at the same time.
const CLUSTERS_START_MAX: Duration = Duration::from_mins(30);
/// How far the restored store's counters skip ahead. Clients may hold version IDs that were assigned after the backup.
pub(super) const MARGINS: AssignedNumbers = AssignedNumbers { sequence: 1 << 32, session: 1 << 20 };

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

/// One generation of a backup.
pub struct Backup {
    pub(super) destination: Destination,
    /// What it holds.
    pub manifest: Manifest,
}

/// A store that is being filled, and the session that must commit the chunks (S2).
#[derive(Clone, Copy)]
pub(super) struct Target<'a> {
    pub store: &'a Store,
    pub session: &'a WriterSession,
}

impl Backup {
    /// The number of each generation, oldest first, with its manifest or the damage to it. `keys` open an encrypted backup.
    pub async fn list(medium: Arc<dyn Medium>, keys: Option<&KeyRing>) -> BackupResult<Vec<(u64, BackupResult<Manifest>)>> {
        let destination = Destination::open(medium, keys).await?;
        let mut listed = Vec::new();
        for generation in destination.generations().await? {
            listed.push((generation, destination.manifest(generation).await));
        }
        if listed.is_empty() { Err(destination.without_backup()) } else { Ok(listed) }
    }

    /// Reads the manifest of a generation, by default that of the newest.
    pub async fn open(medium: Arc<dyn Medium>, keys: Option<&KeyRing>, generation: Option<u64>) -> BackupResult<Self> {
        let destination = Destination::open(medium, keys).await?;
        let generations = destination.generations().await?;
        let generation = generation.or(generations.last().copied()).ok_or_else(|| destination.without_backup())?;
        if !generations.contains(&generation) {
            return Err(destination.refused(&format!("has no generation {generation}; see `cairn backup list DESTINATION`")));
        }
        let manifest = destination.manifest(generation).await?;
        if StoreFormat(manifest.store_format) > StoreFormat::CURRENT {
            let format = manifest.store_format;
            return Err(BackupError::Refused(format!(
                "the backup has store format {format}, which needs a newer version of Cairn"
            )));
        }
        Ok(Self { destination, manifest })
    }

    /// Selects the master keys that the backup needs, and fails if one is missing.
    pub fn select_keys(&self, keys: &KeyRing) -> BackupResult<Vec<MasterKey>> {
        let select = |id: &String| {
            keys.keys().find(|key| key.id().to_string() == *id).cloned().ok_or_else(|| {
                BackupError::MissingKey(format!(
                    "the backup needs master key {id}, which is not in the master key file. Use a file that `cairn admin \
                     master-key export FILE` wrote for this store while it had that key, or select an earlier --generation"
                ))
            })
        };
        self.manifest.master_keys.iter().map(select).collect()
    }

    /// Reads every file and verifies its checksums. `progress` gets the bytes of the blobs that are done.
    pub async fn verify(&self, mut progress: impl FnMut(u64)) -> BackupResult<Findings> {
        let mut findings = self.read(&[], true, &mut progress).await?;
        // A restore does not need the owner file, but the next backup does.
        findings.damage.extend(self.destination.owner().await.err());
        Ok(findings)
    }

    /// Marks an empty catalog, so that no gateway serves it until [`Backup::restore`] has finished (S6). Returns `false`, and
    /// changes nothing, if the catalog holds a store or is being filled.
    pub async fn begin_restore(catalog: &Catalog) -> BackupResult<bool> {
        let (revision, mark) = MIGRATION.load(catalog).await?;
        if mark.is_some()
            || !Self::is_empty(catalog).await?
            || !MIGRATION.save(catalog, revision, &MigrationMark::Restoring).await?
        {
            return Ok(false);
        }
        // A gateway creates its tenant and then reads the mark, so at least one of the two notices the other.
        let is_empty = Self::is_empty(catalog).await?;
        if !is_empty {
            MIGRATION.save(catalog, revision + 1, &MigrationMark::Clear).await?;
        }
        Ok(is_empty)
    }

    /// Whether no gateway has served this catalog database, or has put a bucket into it.
    pub async fn is_empty(catalog: &Catalog) -> BackupResult<bool> {
        for table in [tables::TENANTS, tables::BUCKETS, tables::BLOBS] {
            if !catalog.rows(ListRows { table, after: None, limit: 1 }).await?.rows.is_empty() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Fills a new store, which has one of `stores` for each of the backup's catalog databases. They run no background jobs. With
    /// `skips_damage`, a damaged blob is restored without its unreadable chunks, so that an audit can name its objects. What the
    /// backup lacks is an accepted loss of the new store.
    pub async fn restore(&self, stores: &[&Store], skips_damage: bool, mut progress: impl FnMut(u64)) -> BackupResult<Findings> {
        self.check_databases(stores.len())?;
        for (store, manifest) in stores.iter().zip(self.manifest.databases()) {
            prepare(store, manifest).await?;
        }
        let findings = self.read(stores, skips_damage, &mut progress).await?;
        let first = stores[0];
        self.restore_classes(first).await?;
        forget_running_gateways(first.storage().catalog().into(), self.manifest.taken_ms).await?;
        for store in stores {
            // The backup can have lifecycle rules, trashed buckets and terminations that were withdrawn since (P5).
            store.storage().change(|catalog| catalog.note_restored()).await?;
        }
        first.storage().change(|catalog| MIGRATION.update(catalog, |_| Some(MigrationMark::Clear))).await?;
        Ok(findings)
    }

    /// Fails unless the backup fits a store with this many catalog databases. The ID of a bucket names its database.
    pub fn check_databases(&self, count: usize) -> BackupResult<()> {
        let needed = self.manifest.databases().count();
        if count == needed {
            return Ok(());
        }
        Err(BackupError::Refused(format!(
            "the number of catalog databases is {needed} in the backup, and {count} in the new store. Restore it with \
             a configuration that has the same number"
        )))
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

    /// Reads and verifies the rows and the blobs of each database. It also imports them, unless `stores` is empty.
    async fn read(&self, stores: &[&Store], skips_damage: bool, progress: &mut impl FnMut(u64)) -> BackupResult<Findings> {
        let mut findings = Findings::default();
        let mut bytes = 0;
        let mut add_bytes = |added| {
            bytes += added;
            progress(bytes);
        };
        let mut result = Ok(());
        for (number, manifest) in self.manifest.databases().enumerate() {
            let files = self.destination.database(number);
            let database = Database { backup: self, number, manifest, files, store: stores.get(number).copied(), skips_damage };
            result = Box::pin(database.read(&mut findings, &mut add_bytes)).await;
            if result.is_err() {
                break;
            }
        }
        // Readers take no lock, because the backup may be read-only. A run may therefore have pruned this generation meanwhile.
        if (result.is_err() || !findings.damage.is_empty())
            && self.destination.generations().await.is_ok_and(|left| !left.contains(&self.manifest.generation))
        {
            return Err(BackupError::Refused("this generation expired while it was read. Try a newer one".to_owned()));
        }
        result.map(|()| findings)
    }
}

/// Gives an empty catalog database the format and the counters of the backup.
async fn prepare(store: &Store, manifest: &Manifest) -> BackupResult<()> {
    let storage = store.storage();
    let mut retries = storage.retry_budget();
    let began = Instant::now();
    while ZoneIndex::ALL.into_iter().any(|zone| storage.replicator().zones().incarnation(zone).is_none()) {
        if retries.pause().await {
            continue;
        }
        if !storage.catalog().is_shared() || began.elapsed() > CLUSTERS_START_MAX {
            return Err(BackupError::Refused("a restore needs all three zones, and one cannot be opened".to_owned()));
        }
        tracing::warn!("the restore waits for all three zones");
        retries = storage.retry_budget();
    }
    if storage.catalog().is_shared() {
        // Catalog time must not go back (T1). An embedded store starts with a clock that resumes at the backup's.
        storage.change(|catalog| catalog.advance_time(CatalogTime(manifest.catalog_time_ms))).await?;
    }
    // An old format rises when the store is next opened (U1). That records the time, and a restore's clock is the backup's.
    store.raise_format(StoreFormat(manifest.store_format)).await?;
    let numbers = AssignedNumbers { sequence: manifest.sequence + MARGINS.sequence, session: manifest.session + MARGINS.session };
    let session = storage.session().await?;
    import(Target { store, session: &session }, vec![ImportedRow::Numbers(numbers)]).await
}

/// One catalog database of a backup, and the store that it fills, if any.
struct Database<'a> {
    backup: &'a Backup,
    number: usize,
    manifest: &'a Manifest,
    files: Destination,
    store: Option<&'a Store>,
    skips_damage: bool,
}

impl Database<'_> {
    /// `progress` gets the length of each blob that is done.
    async fn read(&self, findings: &mut Findings, progress: &mut impl FnMut(u64)) -> BackupResult<()> {
        let store = self.store;
        let mut catalog = CatalogReader::open(&self.files, self.manifest, self.skips_damage).await?;
        let mut missing = BTreeSet::new();
        let mut bodies = Bodies::default();
        let mut pending = PendingRows::default();
        let is_shared = store.is_some_and(|store| store.storage().catalog().is_shared());
        loop {
            let page = catalog.next_page().await?;
            let session = match store {
                Some(store) => Some(store.storage().session().await?),
                None => None,
            };
            let target = store.zip(session.as_deref()).map(|(store, session)| Target { store, session });
            let is_end = page.is_none();
            let page = page.unwrap_or(Page { table: tables::INLINE, rows: Vec::new() });
            bodies.add(&page)?;
            bodies.add_unverified(std::mem::take(&mut catalog.skipped_bodies));
            for row in proved_bodies(&mut bodies, &page) {
                pending.push(row);
            }
            let table = page.table;
            let rows = futures::stream::iter(page.rows).map(|(key, value)| async move {
                match table {
                    tables::BLOBS => self.read_blob(target, &key, &value).await,
                    _ => plain_row(table, key, value, is_shared),
                }
            });
            let at_once = store.map_or(BLOB_CONCURRENCY, |store| store.config().replicator.copies_at_once);
            let mut rows = rows.buffer_unordered(at_once);
            // Nothing is committed meanwhile, because the blobs in flight make progress only while they are polled.
            while let Some(row) = rows.next().await {
                let ReadRow { row, damage, gaps } = row?;
                missing.extend(gaps.into_iter().map(Data::Chunk));
                match damage {
                    Some(error) if !self.skips_damage => return Err(error),
                    damage => findings.damage.extend(damage),
                }
                if let ImportedRow::Blob { record: Some(record), .. } = &row {
                    progress(record.content.length());
                }
                pending.push(row);
            }
            // Blobs are committed under the session that has written their chunks. Other pages share a commit.
            if is_end || table == tables::BLOBS || pending.is_full() {
                let rows = std::mem::take(&mut pending).rows;
                if let Some(target) = target {
                    import(target, rows).await?;
                }
            }
            if is_end {
                break;
            }
        }
        findings.damage.append(&mut catalog.damage);
        missing.extend(bodies.absent.keys().copied().map(Data::Body));
        let needs = objects_needing(&self.backup.destination, &self.backup.manifest, self.number, missing.clone()).await?;
        if let Some(store) = store
            && !missing.is_empty()
        {
            record_losses(store, &missing, &needs, &bodies).await?;
        }
        findings.lacking.extend(needs.into_iter().map(|need| need.object));
        Ok(())
    }

    /// Verifies a blob's file, and writes its intact chunks to the target.
    async fn read_blob(&self, target: Option<Target<'_>>, key: &[u8], value: &Bytes) -> BackupResult<ReadRow> {
        let id = tables::read_blob_key(key)?;
        let record = BlobRecord::decode(value)?;
        let mut blob = Blob { id, content: record.content.clone(), pending_deletion: false };
        let mut gaps = Vec::new();
        let mut damage = None;
        // An I/O error of a disk is damage. That of a remote says nothing about the file, so the blob must not be skipped.
        let is_remote = self.files.medium.is_remote();
        let mut file = match Records::open(&self.files, self.manifest.store, &blob_name(id)).await {
            Ok(file) => file,
            Err(error @ BackupError::Io(..)) if is_remote => return Err(error),
            Err(error) => return Ok(ReadRow { row: ImportedRow::Blob { id, record: Some(record) }, damage: Some(error), gaps }),
        };
        for (ordinal, chunk) in (0..).zip(&record.content.chunks) {
            match file.next_chunk(chunk.data_length).await {
                Ok(Some(data)) => {
                    if let Some(Target { store, session }) = target {
                        let replicator = store.storage().replicator();
                        let mut retries = store.storage().retry_budget();
                        while let Err(error) = write_chunk(replicator, session, &mut blob, ordinal, vec![data.clone()]).await {
                            if !retries.pause().await {
                                return Err(error.into());
                            }
                        }
                    }
                }
                Ok(None) => gaps.push(ChunkId { blob: id, ordinal }),
                Err(error @ BackupError::Io(..)) if is_remote => return Err(error),
                Err(error) => damage = Some(error),
            }
        }
        // The file must end with an empty record.
        let end_error = file.next_chunk(0).await.err();
        let damage = damage.or(end_error).or(file.damage());
        Ok(ReadRow { row: ImportedRow::Blob { id, record: Some(BlobRecord { content: blob.content, ..record }) }, damage, gaps })
    }
}

/// A row of any table other than that of the blobs. `is_shared` says whether it goes to PostgreSQL.
fn plain_row(table: Table, key: Bytes, value: Bytes, is_shared: bool) -> BackupResult<ReadRow> {
    let row = match table {
        // PostgreSQL stores a bucket's usage as deltas.
        tables::USAGE if is_shared => {
            let bucket = BucketId(tables::read_number(&key)?);
            ImportedRow::Usage { bucket, found: None, wanted: Some(UsageRecord::decode(&value)?) }
        }
        tables::QUEUES => ImportedRow::Plain { table, key, value: Some(in_first_generation(&value)?) },
        _ => ImportedRow::Plain { table, key, value: Some(value) },
    };
    Ok(ReadRow { row, damage: None, gaps: Vec::new() })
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
    replicator.change_losses(chunks).await?;
    Ok(replicator.record_lost_bodies(lost_bodies).await?)
}

/// Commits rows, in as many commits as their size requires.
pub(super) async fn import(Target { store, session }: Target<'_>, rows: Vec<ImportedRow>) -> BackupResult<()> {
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
