//! Compares and copies the blobs of a migration (S9).

use bytes::Bytes;
use cairn_catalog::ImportedRow;
use cairn_catalog::state::tables;
use cairn_mutation::{Rule, holds};
use cairn_replica::WriterSession;
use cairn_replica::catalog_port::Blob;
use cairn_replica::transfer::{TransferError, has_same_data, transfer};
use cairn_store::losses::Losses;
use cairn_types::codec::Record;
use cairn_types::records::{BlobContent, BlobRecord};
use cairn_types::{BlobId, ChunkId};
use futures::StreamExt;

use super::{MigrationError, Side, StoreMigration};

/// The number of blobs that are copied concurrently. Each has one chunk in memory, or two while it is compared.
const BLOB_CONCURRENCY: usize = 4;

/// The blobs of the target that this run has written, or has compared byte for byte.
#[derive(Debug, Default)]
pub(super) struct Verified {
    /// The generations of both stores. After either has lost commits, an old ID can name other data.
    generations: [i64; 2],
    /// Whether all blobs of the target are verified.
    is_complete: bool,
    /// While `is_complete` is false, the key of the last verified blob. Blobs are verified in key order.
    through: Option<Bytes>,
}

impl Verified {
    pub(super) fn new(generations: [i64; 2], is_target_empty: bool) -> Self {
        Self { generations, is_complete: is_target_empty, through: None }
    }

    /// Forgets what has been verified if the generation of either store has changed.
    pub(super) fn keep_if_in(&mut self, generations: [i64; 2]) {
        if generations != self.generations {
            *self = Self::new(generations, false);
        }
    }

    /// Marks the blobs up to and including `key` as verified. `None` stands for the end of the table.
    pub(super) fn extend_through(&mut self, key: Option<Bytes>) {
        self.is_complete |= key.is_none();
        self.through = self.through.take().max(key);
    }

    fn covers(&self, key: &Bytes) -> bool {
        self.is_complete || self.through.as_ref().is_some_and(|through| key <= through) || !holds(Rule::S9)
    }
}

pub(super) enum Compared {
    Same,
    Changed(Box<ImportedRow>),
    ToCopy(Box<PendingBlob>),
}

/// A blob of the source that the target may lack.
pub(super) struct PendingBlob {
    id: BlobId,
    record: BlobRecord,
    /// What an earlier run has left in the target under this ID.
    found: Option<BlobRecord>,
}

impl StoreMigration {
    /// Compares a blob's records, ignoring the locators, which differ between the stores. Blobs pending deletion are not copied.
    /// The target may lack the chunks in `losses`.
    pub(super) fn blob(
        &self,
        key: &Bytes,
        source_row: Option<Bytes>,
        target_row: Option<Bytes>,
        losses: &Losses,
    ) -> Result<Compared, MigrationError> {
        let id = tables::read_blob_key(key).map_err(|error| MigrationError::Catalog(Side::Source, error))?;
        let source_row =
            source_row.map(|row| BlobRecord::decode(&row)).transpose()?.filter(|blob| blob.pending_deletion.is_none());
        let target_row = target_row.map(|row| BlobRecord::decode(&row)).transpose()?;
        let Some(record) = source_row else {
            if target_row.is_none() {
                return Ok(Compared::Same);
            }
            return Ok(Compared::Changed(Box::new(ImportedRow::Blob { id, record: None })));
        };
        let incarnations = self.to.storage().replicator().incarnations();
        let is_copied = |BlobRecord { content, pending_deletion, .. }: &BlobRecord| {
            let is_lost = |ordinal| losses.contains_key(&ChunkId { blob: id, ordinal });
            let has_redundancy = |ordinal| content.margin(ordinal, &incarnations).is_some_and(|margin| margin > 0);
            pending_deletion.is_none() && content.ordinals().all(|chunk| has_redundancy(chunk) || is_lost(chunk))
        };
        let is_verified = self.verified.lock().covers(key);
        Ok(match target_row.filter(is_copied) {
            Some(found) if is_verified && found.references == record.references => Compared::Same,
            Some(found) if is_verified => {
                let record = Some(BlobRecord { references: record.references, ..found });
                Compared::Changed(Box::new(ImportedRow::Blob { id, record }))
            }
            found => Compared::ToCopy(Box::new(PendingBlob { id, record, found })),
        })
    }

    pub(super) async fn copy(&self, blobs: Vec<PendingBlob>) -> Result<(), MigrationError> {
        if blobs.is_empty() {
            return Ok(());
        }
        // Held until the rows that reference the new chunks are committed.
        let session = self.session().await?;
        let copied = futures::stream::iter(blobs).map(|blob| {
            let session = &session;
            async move {
                let content = self.copy_unless_equal(session, &blob).await;
                (blob, content)
            }
        });
        let mut copied = copied.buffer_unordered(BLOB_CONCURRENCY.min(self.to.config().replicator.copies_at_once));
        let mut failed = None;
        while let Some((PendingBlob { id, record, found }, content)) = copied.next().await {
            match content {
                Ok(Some(content)) => {
                    let bytes = content.length();
                    self.import_blob(&session, id, BlobRecord { content, ..record }).await?;
                    let mut report = self.report.lock();
                    report.blobs_copied += 1;
                    report.bytes_copied += bytes;
                }
                Ok(None) => {
                    if let Some(found) = found.filter(|found| found.references != record.references) {
                        self.import_blob(&session, id, BlobRecord { references: record.references, ..found }).await?;
                    }
                }
                // The blob was deleted after it was listed, and its grace period is over. The next pass removes it.
                Err(TransferError::NoCopy(_)) if !self.is_referenced(id).await? => {}
                // The other blobs are still copied.
                Err(error) => failed = Some(error),
            }
        }
        failed.map_or(Ok(()), |error| Err(error.into()))
    }

    /// Returns the blob's content in the target, or `None` if the target has these bytes already.
    async fn copy_unless_equal(&self, session: &WriterSession, blob: &PendingBlob) -> Result<Option<BlobContent>, TransferError> {
        let from = self.from.storage().replicator();
        let to = self.to.storage().replicator();
        let wanted = Blob::new((blob.id, blob.record.clone()));
        if let Some(found) = &blob.found
            && has_same_data(from, to, &wanted, &Blob::new((blob.id, found.clone()))).await?
        {
            return Ok(None);
        }
        transfer(from, to, session, &wanted).await.map(Some)
    }

    async fn import_blob(&self, session: &WriterSession, id: BlobId, record: BlobRecord) -> Result<(), MigrationError> {
        self.import_under(session, vec![ImportedRow::Blob { id, record: Some(record) }]).await?;
        self.report.lock().rows_changed += 1;
        Ok(())
    }

    async fn is_referenced(&self, id: BlobId) -> Result<bool, MigrationError> {
        let found =
            self.from.storage().catalog().blobs(vec![id]).await.map_err(|error| MigrationError::Catalog(Side::Source, error))?;
        Ok(found.into_iter().flatten().any(|(_, blob)| blob.pending_deletion.is_none()))
    }
}
