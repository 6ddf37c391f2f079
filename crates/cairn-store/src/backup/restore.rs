//! Reads a backup, to verify it or to fill a new store. Nothing here writes to the backup.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use cairn_catalog::notes::{MIGRATION, MigrationMark};
use cairn_catalog::state::tables;
use cairn_catalog::{AssignedNumbers, Catalog, ImportRows, ImportedRow};
use cairn_disk::Disk;
use cairn_replica::WriterSession;
use cairn_replica::catalog_port::Blob;
use cairn_replica::transfer::write_chunk;
use cairn_types::codec::Record;
use cairn_types::records::BlobRecord;
use cairn_types::{StoreFormat, ZoneIndex};
use futures::StreamExt;

use super::files::{Directory, MANIFEST, Manifest, blob_name, catalog_name};
use super::{BackupError, BackupResult};
use crate::migration::PendingRows;
use crate::secrets::{KeyRing, MasterKey};
use crate::store::Store;

/// The number of blobs that are restored concurrently. Each has one chunk in memory.
const BLOB_CONCURRENCY: usize = 16;
/// How far the restored store's counters skip ahead. Clients may hold version IDs that were assigned after the backup.
const MARGINS: AssignedNumbers = AssignedNumbers { sequence: 1 << 32, session: 1 << 20 };

/// The blob files that are missing, corrupt or unreadable.
pub type Damage = Vec<BackupError>;

/// A complete backup.
pub struct Backup {
    directory: Directory,
    /// What it holds.
    pub manifest: Manifest,
}

/// A store that is being filled, and the session that must commit the chunks (S2).
type Target<'a> = (&'a Store, &'a WriterSession);

impl Backup {
    /// Reads the manifest.
    pub async fn open(disk: Arc<dyn Disk>, path: &Path) -> BackupResult<Self> {
        let directory = Directory { disk, path: path.to_owned() };
        let none = || format!("{} has no complete backup. Check the path, or run `cairn backup create`", path.display());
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
                     master-key export` wrote for this store while it had that key"
                ))
            })
        };
        self.manifest.master_keys.iter().map(select).collect()
    }

    /// Reads every file and verifies its checksums. `progress` gets the bytes of the blobs that are done.
    pub async fn verify(&self, mut progress: impl FnMut(u64)) -> BackupResult<Damage> {
        let mut damage = self.read(None, true, &mut progress).await?;
        // A restore does not need this file, but the next backup does.
        damage.extend(self.directory.owner().await.and_then(|owner| owner.ok_or_else(|| self.directory.lost_owner())).err());
        Ok(damage)
    }

    /// Marks a new catalog, so that no gateway serves it until [`Backup::restore`] has finished (S6).
    pub async fn begin_restore(catalog: &dyn Catalog) -> BackupResult<()> {
        Ok(MIGRATION.update(catalog, |_| Some(MigrationMark::Restoring)).await.map(drop)?)
    }

    /// Fills a new store that runs no background jobs. With `skips_damage`, a damaged blob is restored without its unreadable
    /// chunks, so that an audit can name its objects.
    pub async fn restore(&self, store: &Store, skips_damage: bool, mut progress: impl FnMut(u64)) -> BackupResult<Damage> {
        let (core, Manifest { store_format, sequence, session, .. }) = (&store.core, &self.manifest);
        let mut retries = core.retry_budget();
        while ZoneIndex::ALL.into_iter().any(|zone| core.replicator.zones().incarnation(zone).is_none()) {
            if !retries.pause().await {
                return Err(BackupError::Refused("a restore needs all three zones, and one cannot be opened".to_owned()));
            }
        }
        store.raise_format(StoreFormat(*store_format)).await?;
        let numbers = AssignedNumbers { sequence: sequence + MARGINS.sequence, session: session + MARGINS.session };
        let session = core.session(&mut core.retry_budget()).await?;
        import((store, &session), vec![ImportedRow::Numbers(numbers)]).await?;
        let damage = self.read(Some(store), skips_damage, &mut progress).await?;
        core.change(|catalog| MIGRATION.update(catalog, |_| Some(MigrationMark::Clear))).await?;
        Ok(damage)
    }

    async fn read(&self, store: Option<&Store>, skips_damage: bool, progress: &mut impl FnMut(u64)) -> BackupResult<Damage> {
        let result = self.read_pages(store, skips_damage, progress).await;
        // Readers take no lock, because the backup may be read-only. A run that completed meanwhile has removed files.
        if !result.as_ref().is_ok_and(Vec::is_empty)
            && let Ok(Some(now)) = self.directory.read_document::<Manifest>(MANIFEST).await
            && now != self.manifest
        {
            return Err(BackupError::Refused("a newer backup replaced this one while it was read. Try again".to_owned()));
        }
        result
    }

    async fn read_pages(
        &self,
        store: Option<&Store>,
        skips_damage: bool,
        progress: &mut impl FnMut(u64),
    ) -> BackupResult<Damage> {
        let mut catalog = self.directory.reader(self.manifest.store, &catalog_name(self.manifest.run)).await?;
        let (mut damage, mut bytes) = (Damage::new(), 0);
        while let Some(page) = catalog.next_page().await? {
            let session = match store {
                Some(store) => Some(store.core.session(&mut store.core.retry_budget()).await?),
                None => None,
            };
            let (table, target) = (page.table, store.zip(session.as_deref()));
            let rows = futures::stream::iter(page.rows).map(|(key, value)| async move {
                if table == tables::BLOBS {
                    self.read_blob(target, &key, &value).await
                } else {
                    Ok((ImportedRow::Plain { table, key, value: Some(value) }, None))
                }
            });
            let (mut rows, mut pending) = (rows.buffered(BLOB_CONCURRENCY), Vec::new());
            // Nothing is committed meanwhile, because the blobs in flight make progress only while they are polled.
            while let Some(row) = rows.next().await {
                let (row, damaged) = row?;
                match damaged {
                    Some(error) if !skips_damage => return Err(error),
                    damaged => damage.extend(damaged),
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
        Ok(damage)
    }

    /// Verifies a blob's file, and writes its chunks to the target. Returns the blob's row, and what is wrong with the file.
    async fn read_blob(
        &self,
        target: Option<Target<'_>>,
        key: &[u8],
        value: &Bytes,
    ) -> BackupResult<(ImportedRow, Option<BackupError>)> {
        let (id, record) = (tables::read_blob_key(key)?, BlobRecord::decode(value)?);
        let mut blob = Blob { id, content: record.content.clone(), pending_deletion: false };
        let copied = async {
            let mut file = self.directory.reader(self.manifest.store, &blob_name(id)).await?;
            for (ordinal, chunk) in (0..).zip(&record.content.chunks) {
                let data = file.next_chunk(chunk.data_length).await?;
                if let Some((store, session)) = target {
                    write_chunk(&store.core.replicator, session, &mut blob, ordinal, vec![data]).await?;
                }
            }
            file.next_chunk(0).await
        };
        let damaged = match copied.await {
            Ok(_) => None,
            Err(error @ (BackupError::Damaged(..) | BackupError::Io(..))) => Some(error),
            Err(error) => return Err(error),
        };
        Ok((ImportedRow::Blob { id, record: Some(BlobRecord { content: blob.content, ..record }) }, damaged))
    }
}

/// Commits rows, in as many commits as their size requires.
async fn import((store, session): Target<'_>, rows: Vec<ImportedRow>) -> BackupResult<()> {
    let (mut rows, mut pending) = (rows.into_iter().peekable(), PendingRows::default());
    while let Some(row) = rows.next() {
        pending.push(row);
        if pending.is_full() || rows.peek().is_none() {
            let request = ImportRows { session: session.id(), rows: std::mem::take(&mut pending).rows };
            store.core.change(|catalog| catalog.import_rows(request.clone())).await?;
        }
    }
    Ok(())
}
