//! Removes the expired generations of a backup, and then the files that no other generation needs (S6).

use std::collections::BTreeSet;

use cairn_catalog::state::tables;
use cairn_types::BlobId;
use futures::future::try_join_all;

use super::blobs::list_blobs;
use super::catalog::CatalogReader;
use super::claim::Claim;
use super::create::BackupRun;
use super::destination::Destination;
use super::files::{Manifest, PieceName, ROWS, is_unfinished, manifest_name, piece_of, run_of};
use super::{BackupError, BackupResult};

/// The files that are removed between two checks of the claim.
const BATCH_FILES: usize = 32;

/// A moment in both clocks, in milliseconds (T1).
#[derive(Clone, Copy)]
pub(super) struct Moment {
    pub wall: u64,
    pub catalog: u64,
}

/// What the remaining generations need of one database's files.
#[derive(Default)]
struct Needed {
    runs: BTreeSet<u64>,
    pieces: BTreeSet<PieceName>,
    blobs: BTreeSet<BlobId>,
}

pub(super) struct Pruner<'a> {
    pub run: &'a BackupRun,
    pub claim: &'a Claim,
}

impl Pruner<'_> {
    /// Removes the generations before the newest one that is `keep_ms` old. That one stays, so a restore can go back at least so
    /// far, however often or seldom the backup runs. Returns whether it has removed any.
    ///
    /// Before a run has added a generation, `is_early` makes sure that the metadata of the one that stays is intact.
    pub async fn expire(&self, now: Moment, keep_ms: u64, is_early: bool) -> BackupResult<bool> {
        let destination = &self.claim.destination;
        let mut generations = destination.generations().await?;
        while let Some(generation) = generations.pop() {
            let manifest = match destination.manifest(generation).await {
                Err(BackupError::Damaged(..)) => continue,
                manifest => manifest?,
            };
            // It is old only if both clocks say so.
            let age = now.wall.saturating_sub(manifest.taken_ms).min(now.catalog.saturating_sub(manifest.catalog_time_ms));
            if age >= keep_ms && (!is_early || generations.is_empty() || self.read_metadata(&manifest).await.is_ok()) {
                break;
            }
        }
        for generation in &generations {
            self.remove(destination, &[manifest_name(*generation)]).await?;
        }
        // A manifest must not return after a power failure, once its files are gone.
        destination.sync("").await?;
        Ok(!generations.is_empty())
    }

    async fn read_metadata(&self, manifest: &Manifest) -> BackupResult<()> {
        for (number, own) in manifest.databases().enumerate() {
            let files = self.claim.destination.database(number);
            let mut catalog = CatalogReader::open(&files, own, false).await?;
            catalog.pieces.retain(|piece| piece.table != tables::INLINE);
            while catalog.next_page().await?.is_some() {
                self.run.check_stop()?;
            }
        }
        Ok(())
    }

    /// Removes the files that no generation needs. It removes nothing if it cannot read what one of them needs.
    pub async fn sweep(&self) -> BackupResult<()> {
        let destination = &self.claim.destination;
        let mut databases: Vec<Needed> = Vec::new();
        for generation in destination.generations().await? {
            for (number, manifest) in destination.manifest(generation).await?.databases().enumerate() {
                if number == databases.len() {
                    databases.push(Needed::default());
                }
                self.mark(&destination.database(number), manifest, &mut databases[number]).await?;
            }
        }
        for (number, needed) in databases.iter().enumerate() {
            let files = destination.database(number);
            let mut names = files.names("").await?;
            names.retain(|name| run_of(name).is_some_and(|run| is_unfinished(name) || !needed.runs.contains(&run)));
            for name in files.names(ROWS).await? {
                if piece_of(&name).is_some_and(|piece| is_unfinished(&name) || !needed.pieces.contains(&piece)) {
                    names.push(format!("{ROWS}/{name}"));
                }
            }
            let add = |id, name: String, _| {
                if is_unfinished(&name) || !needed.blobs.contains(&id) {
                    names.push(name);
                }
            };
            list_blobs(&files, add).await?;
            self.remove(&files, &names).await?;
        }
        Ok(())
    }

    async fn mark(&self, files: &Destination, manifest: &Manifest, needed: &mut Needed) -> BackupResult<()> {
        needed.runs.insert(manifest.run);
        let mut catalog = CatalogReader::open(files, manifest, false).await?;
        // The blobs of a piece that an earlier generation has are marked already.
        catalog.pieces.retain(|piece| needed.pieces.insert(piece.name));
        while let Some(page) = catalog.next_page_of(tables::BLOBS).await? {
            self.run.check_stop()?;
            for (key, _) in &page.rows {
                needed.blobs.insert(tables::read_blob_key(key)?);
            }
        }
        Ok(())
    }

    async fn remove(&self, files: &Destination, names: &[String]) -> BackupResult<()> {
        for batch in names.chunks(BATCH_FILES) {
            self.run.check_stop()?;
            self.claim.check().await?;
            try_join_all(batch.iter().map(|name| files.remove(name))).await?;
        }
        Ok(())
    }
}
