//! The blobs in which an audit has replaced wrong bytes. A backup copies them again (S6).

use std::collections::BTreeSet;

use bytes::Bytes;
use cairn_catalog::notes::CORRECTIONS;
use cairn_types::BlobId;

use crate::catalog_port::PortResult;
use crate::replicator::Replicator;

const PAGE: u32 = 1000;

impl Replicator {
    /// Gives a blob the next number in the list of corrections.
    pub(crate) async fn record_correction(&self, blob: BlobId) -> PortResult<()> {
        let notes = self.catalog.notes();
        loop {
            let (revision, _) = CORRECTIONS.load(notes).await?;
            let entry = (Bytes::copy_from_slice(&blob.encode()), Some(Bytes::copy_from_slice(&(revision + 1).to_be_bytes())));
            if CORRECTIONS.save_entries(notes, revision, &Bytes::new(), None, vec![entry]).await? {
                return Ok(());
            }
        }
    }

    /// The number of the latest correction, and the blobs whose corrections have a higher number than `after`.
    pub async fn corrections_after(&self, after: u64) -> PortResult<(u64, BTreeSet<BlobId>)> {
        let mut latest = None;
        let mut blobs = BTreeSet::new();
        let mut next = Some(Bytes::new());
        while let Some(from) = next {
            let found = CORRECTIONS.entries(self.catalog.notes(), &[], &from, PAGE).await?;
            latest.get_or_insert(found.revision);
            let later = found.page.entries.iter().filter(|(_, number)| number[..] > after.to_be_bytes()[..]);
            blobs.extend(later.filter_map(|(key, _)| key.first_chunk().map(BlobId::decode)));
            next = found.next;
        }
        Ok((latest.unwrap_or(0), blobs))
    }
}
