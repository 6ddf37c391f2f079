//! Writes the catalog file of a backup, from one snapshot (S5).
//!
//! A snapshot belongs to one zone. If that zone fails, the caller starts again with a snapshot of another zone. Inline bodies
//! never change, so each of them may also come from another zone, or from the previous backup.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::embedded::keyvalue::Snapshot;
use cairn_catalog::state::{Table, tables};
use cairn_catalog::{CatalogError, CatalogResult, InlineBody, ListRows};
use cairn_mutation::{Rule, holds};
use cairn_store::Store;
use cairn_store::api::StoreError;
use cairn_store::encryption::master_keys_of_row;
use cairn_store::secrets::MasterKeyId;
use cairn_types::codec::Record;
use cairn_types::records::{BlobRecord, InlineId};
use tokio::sync::oneshot;

use super::create::{BackupRun, Gap, Shortfall};
use super::files::{CATALOG_PREFIX, Manifest, Page, Records, catalog_name, copied_tables};
use super::needs::{Bodies, Data};
use super::{BackupError, BackupResult};
use crate::migration::{COMMIT_BYTES_MAX, COMMIT_ROWS_MAX};

/// A zone that takes longer for one page counts as hung.
const PAGE_TIMEOUT: Duration = Duration::from_secs(30);
/// The inline bodies in a page that is read by their IDs.
const BODIES_MAX: usize = 64;

/// What a catalog file holds.
pub(super) struct WrittenRows {
    pub manifest: Manifest,
    /// The master keys that the rows name.
    pub keys: BTreeSet<MasterKeyId>,
    pub shortfall: Shortfall,
}

/// One attempt to write the file.
pub(super) struct RowWriter<'a> {
    run: &'a BackupRun,
    store: &'a Store,
    /// `None` after the snapshot has been released, or after a read of it has hung.
    snapshot: Option<Box<dyn Snapshot>>,
    file: Records,
    bodies: Bodies,
    /// Becomes false when one unavailable body has used up its retry budget. The writer then waits for no further bodies.
    may_retry: bool,
    written: WrittenRows,
}

impl<'a> RowWriter<'a> {
    /// Writes the file, and adds its counts to the manifest. [`BackupError::Catalog`] means that the snapshot has failed. A
    /// snapshot pins files of the key-value store, so it is released before any blob is copied.
    pub async fn write(
        run: &'a BackupRun,
        store: &'a Store,
        snapshot: Box<dyn Snapshot>,
        manifest: Manifest,
    ) -> BackupResult<WrittenRows> {
        let file = run.directory.writer(manifest.store, &catalog_name(manifest.run)).await?;
        let written = WrittenRows { manifest, keys: BTreeSet::new(), shortfall: Shortfall::default() };
        let mut writer = Self { run, store, snapshot: Some(snapshot), file, bodies: Bodies::default(), may_retry: true, written };
        for table in copied_tables() {
            match writer.write_table(table).await {
                // The bodies that this scan has missed are read one by one below.
                Err(BackupError::Catalog(_)) if table == tables::INLINE && holds(Rule::S5Failover) => {}
                result => result?,
            }
        }
        let unreadable = writer.write_absent_bodies().await?;
        // A zone cannot reopen its key-value store while the snapshot is held, and the next step waits for every zone.
        writer.snapshot = None;
        writer.write_from_any_zone(&unreadable).await?;
        writer.keep_earlier_bodies().await?;
        run.directory.publish(writer.file.finish().await?).await?;
        Ok(writer.written)
    }

    /// Reads on another thread, which a hung disk may never release.
    async fn read<T: Send + 'static>(&mut self, read: impl FnOnce(&dyn Snapshot) -> T + Send + 'static) -> CatalogResult<T> {
        let hung = || CatalogError::Unavailable("a zone's key-value store does not respond".to_owned());
        let snapshot = self.snapshot.take().ok_or_else(hung)?;
        let (sender, receiver) = oneshot::channel();
        self.run.environment.executor.spawn_blocking(Box::pin(async move {
            let result = read(&*snapshot);
            let _ = sender.send((snapshot, result));
        }));
        let Ok(Ok((snapshot, result))) = tokio::time::timeout(PAGE_TIMEOUT, receiver).await else { return Err(hung()) };
        self.snapshot = Some(snapshot);
        Ok(result)
    }

    async fn write_table(&mut self, table: Table) -> BackupResult<()> {
        let mut after: Option<Bytes> = None;
        loop {
            let from = after.clone();
            let rows = match self.read(move |snapshot| page_after(snapshot, table, from.as_deref())).await {
                Ok(Ok(rows)) => rows,
                Ok(Err(error)) | Err(error) => {
                    // This query runs only for its side effect: if the catalog cannot read these rows either, it moves its reads
                    // to another zone.
                    let storage = self.store.storage();
                    let request = ListRows { table, after, limit: COMMIT_ROWS_MAX as u32 };
                    let _ = storage.query(|catalog| catalog.rows(request.clone())).await;
                    return Err(error.into());
                }
            };
            let Some((last, _)) = rows.last() else { return Ok(()) };
            after = Some(last.clone());
            self.append(table, rows).await?;
        }
    }

    async fn append(&mut self, table: Table, rows: Vec<(Bytes, Bytes)>) -> BackupResult<()> {
        self.run.check_stop()?;
        let WrittenRows { manifest, keys, .. } = &mut self.written;
        let mut page = Page { table, rows: Vec::new() };
        for (key, mut value) in rows {
            if table == tables::BLOBS {
                let blob = BlobRecord::decode(&value)?;
                if blob.pending_deletion.is_some() {
                    continue;
                }
                manifest.blobs += 1;
                manifest.blob_bytes += blob.content.length();
                value = BlobRecord { content: blob.content.unplaced(blob.content.layout), ..blob }.encode();
            }
            keys.extend(master_keys_of_row(table, &key, &value)?);
            manifest.rows += 1;
            page.rows.push((key, value));
        }
        self.bodies.add(&page)?;
        if page.rows.is_empty() { Ok(()) } else { self.file.append(vec![page.encode()]).await }
    }

    /// Reads the referenced bodies that the scan of their table has not returned, one by one. Returns the unreadable ones.
    async fn write_absent_bodies(&mut self) -> BackupResult<Vec<InlineId>> {
        let absent: Vec<InlineId> = self.bodies.absent.keys().copied().collect();
        let mut unreadable = Vec::new();
        for ids in absent.chunks(BODIES_MAX) {
            let keys: Vec<Bytes> = ids.iter().map(|id| tables::inline_key(*id)).collect();
            let lookups =
                self.read(move |snapshot| keys.iter().map(|key| snapshot.get(tables::INLINE, key).ok()).collect::<Vec<_>>());
            let mut rows = Vec::new();
            for (&id, lookup) in ids.iter().zip(lookups.await?) {
                let Some(stored) = lookup else {
                    unreadable.push(id);
                    continue;
                };
                match stored {
                    Some(body) => rows.push((tables::inline_key(id), body)),
                    // Only the acceptance of its loss deletes a referenced body (B15).
                    None => self.written.shortfall.gaps.extend([(Data::Body(id), Gap::Accepted)]),
                }
            }
            self.append(tables::INLINE, rows).await?;
        }
        Ok(unreadable)
    }

    async fn write_from_any_zone(&mut self, unreadable: &[InlineId]) -> BackupResult<()> {
        for ids in unreadable.chunks(BODIES_MAX) {
            let mut rows = Vec::new();
            for &id in ids {
                match self.body_of_any_zone(id).await? {
                    Ok(body) => rows.push((tables::inline_key(id), body)),
                    Err(gap) => self.written.shortfall.gaps.extend([(Data::Body(id), gap)]),
                }
            }
            self.append(tables::INLINE, rows).await?;
        }
        Ok(())
    }

    /// Reads a body that the snapshot's zone cannot give.
    async fn body_of_any_zone(&mut self, id: InlineId) -> BackupResult<Result<Bytes, Gap>> {
        let store = self.store;
        let mut retries = store.storage().retry_budget();
        loop {
            match store.storage().query(|catalog| catalog.inline_body(id)).await {
                Ok(InlineBody::Intact(body)) => return Ok(Ok(body)),
                // A corrupt zone is briefly offline while Cairn tries to replace its catalog (L11).
                Ok(InlineBody::Unreachable) => self.run.check_stop()?,
                // The body was deleted after the snapshot. This error makes the caller take a new snapshot, which does not need
                // the body.
                Ok(InlineBody::Absent) => {
                    return Err(CatalogError::Unavailable("an unreadable body was deleted".to_owned()).into());
                }
                Err(StoreError::Corrupt(_)) => return Ok(Err(Gap::Lost)),
                Err(error) => return Err(error.into()),
            }
            self.may_retry = self.may_retry && retries.pause().await;
            if !self.may_retry {
                return Ok(Err(Gap::Unavailable));
            }
        }
    }

    /// Takes the bodies that the store has lost from the previous backup (S6). An ID means the same body in both (S7).
    async fn keep_earlier_bodies(&mut self) -> BackupResult<()> {
        let directory = &self.run.directory;
        let own = catalog_name(self.written.manifest.run);
        for name in directory.list("").await? {
            let is_earlier = name.starts_with(CATALOG_PREFIX) && !name.starts_with(&own) && !name.contains('.');
            if !is_earlier || !holds(Rule::S6Kept) {
                continue;
            }
            let mut earlier = directory.reader(self.written.manifest.store, &name).await?;
            while !self.bodies.absent.is_empty() {
                let mut page = match earlier.next_page().await {
                    Ok(Some(page)) if page.table == tables::INLINE => page,
                    Ok(Some(_)) => continue,
                    Ok(None) | Err(BackupError::Damaged(..)) => break,
                    Err(error) => return Err(error),
                };
                page.rows.retain(|(key, _)| fill_gap(&mut self.written.shortfall, key));
                self.append(tables::INLINE, page.rows).await?;
            }
        }
        Ok(())
    }
}

/// Records the inline body with this key as kept, if the store could not give it. Returns whether the backup needs its row.
fn fill_gap(shortfall: &mut Shortfall, key: &[u8]) -> bool {
    let Ok(id) = tables::read_number(key) else { return false };
    let body = Data::Body(InlineId(id));
    if shortfall.gaps.remove(&body).is_none() {
        return false;
    }
    shortfall.kept.insert(body)
}

fn page_after(snapshot: &dyn Snapshot, table: Table, after: Option<&[u8]>) -> CatalogResult<Vec<(Bytes, Bytes)>> {
    let mut rows = Vec::new();
    let mut bytes = 0;
    for row in snapshot.range(table, after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded) {
        let (key, value) = row?;
        bytes += key.len() + value.len();
        rows.push((key, value));
        if rows.len() >= COMMIT_ROWS_MAX || bytes >= COMMIT_BYTES_MAX {
            break;
        }
    }
    Ok(rows)
}
