//! Writes the rows of one catalog database to a backup, from one snapshot (S5).
//!
//! A snapshot belongs to one zone or server. If that fails, the caller starts again with another snapshot. Inline bodies never
//! change, so each of them may also come from another zone, or from the previous generation.

use std::collections::BTreeSet;

use bytes::Bytes;
use cairn_catalog::state::{Table, tables};
use cairn_catalog::{CatalogError, InlineBody, ListRows};
use cairn_mutation::{Rule, holds};
use cairn_replica::Hold;
use cairn_store::Store;
use cairn_store::api::StoreError;
use cairn_store::encryption::master_keys_of_row;
use cairn_store::secrets::MasterKeyId;
use cairn_types::codec::Record;
use cairn_types::records::{BlobRecord, InlineId};

use super::catalog::{CatalogReader, CatalogWriter};
use super::create::{BackupRun, Gap, Shortfall};
use super::destination::Destination;
use super::files::{Manifest, Page, saved_rows};
use super::needs::{Bodies, Data};
use super::snapshot::Snapshot;
use super::{BackupError, BackupResult};
use crate::migration::COMMIT_ROWS_MAX;

/// The inline bodies in a page that is read by their IDs.
const BODIES_MAX: usize = 64;

/// What the rows of a database hold.
pub(super) struct WrittenRows {
    pub manifest: Manifest,
    /// The master keys that the rows name.
    pub keys: BTreeSet<MasterKeyId>,
    pub shortfall: Shortfall,
}

/// One catalog database in a run.
#[derive(Clone, Copy)]
pub(super) struct Part<'a> {
    pub store: &'a Store,
    pub files: &'a Destination,
    /// What the previous generation has of it.
    pub previous: Option<&'a Manifest>,
    pub hold: &'a Hold,
}

/// One attempt to write the rows.
pub(super) struct RowWriter<'a> {
    run: &'a BackupRun,
    part: Part<'a>,
    snapshot: Snapshot,
    catalog: CatalogWriter<'a>,
    bodies: Bodies,
    /// Becomes false when one unavailable body has used up its retry budget. The writer then waits for no further bodies.
    may_retry: bool,
    written: WrittenRows,
}

impl<'a> RowWriter<'a> {
    /// Writes the rows, and adds their counts to the manifest. [`BackupError::Catalog`] means that the snapshot has failed. A
    /// snapshot pins files of the key-value store, or delays vacuum, so it is released before any blob is copied.
    pub async fn write(run: &'a BackupRun, part: Part<'a>, snapshot: Snapshot, manifest: Manifest) -> BackupResult<WrittenRows> {
        let catalog = CatalogWriter::new(part.files, manifest.store).await?;
        let written = WrittenRows { manifest, keys: BTreeSet::new(), shortfall: Shortfall::default() };
        let mut writer = Self { run, part, snapshot, catalog, bodies: Bodies::default(), may_retry: true, written };
        for (table, prefix) in saved_rows() {
            match writer.write_table(table, &prefix).await {
                // The bodies that this scan has missed are read one by one below.
                Err(BackupError::Catalog(_)) if table == tables::INLINE && holds(Rule::S5Failover) => {}
                result => result?,
            }
        }
        let unreadable = writer.write_absent_bodies().await?;
        // A zone cannot reopen its key-value store while the snapshot is held, and the next step waits for every zone.
        writer.snapshot = Snapshot::Ended;
        writer.write_from_any_zone(&unreadable).await?;
        writer.keep_earlier_bodies().await?;
        writer.catalog.finish(writer.written.manifest.run).await?;
        writer.written.manifest.row_bytes = writer.catalog.bytes;
        Ok(writer.written)
    }

    /// Writes the rows of a table whose keys start with `prefix`.
    async fn write_table(&mut self, table: Table, prefix: &[u8]) -> BackupResult<()> {
        let mut after: Option<Bytes> = None;
        loop {
            if matches!(self.snapshot, Snapshot::Postgres(_)) && self.part.hold.has_expired() {
                let reason = "the hold has expired while the catalog was read. Repeat the backup with a longer --hold";
                return Err(BackupError::Refused(reason.to_owned()));
            }
            // Appending a zero byte gives the lowest key that sorts after the last one.
            let from = after.as_ref().map_or_else(|| prefix.to_vec(), |after| [after, &[0][..]].concat());
            let mut rows = match self.snapshot.rows(table, from).await {
                Ok(rows) => rows,
                Err(error) => {
                    // This query runs only for its side effect: if the catalog cannot read these rows either, it moves its reads
                    // to another zone.
                    let storage = self.part.store.storage();
                    let request = ListRows { table, after, limit: COMMIT_ROWS_MAX as u32 };
                    let _ = storage.query(|catalog| catalog.rows(request.clone())).await;
                    return Err(error.into());
                }
            };
            rows.retain(|(key, _)| key.starts_with(prefix));
            let Some((last, _)) = rows.last() else { return Ok(()) };
            after = Some(last.clone());
            self.append(table, rows).await?;
        }
    }

    async fn append(&mut self, table: Table, rows: Vec<(Bytes, Bytes)>) -> BackupResult<()> {
        self.run.proceed().await?;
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
        self.catalog.append(page).await
    }

    /// Reads the referenced bodies that the scan of their table has not returned, one by one. Returns the unreadable ones.
    async fn write_absent_bodies(&mut self) -> BackupResult<Vec<InlineId>> {
        let absent: Vec<InlineId> = self.bodies.absent.keys().copied().collect();
        let mut unreadable = Vec::new();
        for ids in absent.chunks(BODIES_MAX) {
            let keys: Vec<Bytes> = ids.iter().map(|id| tables::inline_key(*id)).collect();
            let lookups = self.snapshot.get(tables::INLINE, keys).await?;
            let mut rows = Vec::new();
            for (&id, lookup) in ids.iter().zip(lookups) {
                let Ok(stored) = lookup else {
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
        let store = self.part.store;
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

    /// Takes the bodies that the store has lost from the previous generation (S6). An ID means the same body in both (S7).
    async fn keep_earlier_bodies(&mut self) -> BackupResult<()> {
        let Some(previous) = self.part.previous.filter(|_| !self.bodies.absent.is_empty() && holds(Rule::S6Kept)) else {
            return Ok(());
        };
        let mut earlier = match CatalogReader::open(self.part.files, previous, true).await {
            Err(BackupError::Damaged(..)) => return Ok(()),
            earlier => earlier?,
        };
        while !self.bodies.absent.is_empty() {
            let mut page = match earlier.next_page_of(tables::INLINE).await {
                Ok(Some(page)) => page,
                Ok(None) | Err(BackupError::Damaged(..)) => break,
                Err(error) => return Err(error),
            };
            page.rows.retain(|(key, _)| fill_gap(&mut self.written.shortfall, key));
            self.append(tables::INLINE, page.rows).await?;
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
