//! The catalog notes of the audit, as JSON. Any other text counts as no audit.
//!
//! Every gateway polls the first note, so the two long lists have their own. A gateway extends a list before it adds the outcome
//! that counts those entries. Lists are sets, so repeating that does no harm.

use std::collections::BTreeSet;

use cairn_catalog::{CatalogResult, NOTE_LENGTH_MAX, SaveNote};
use cairn_replica::audit::Loss;
use cairn_types::{BlobId, CatalogTime, ChunkId, SessionId, WallTime};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::objects::LostChunks;
use super::plan::{LOST_CHUNKS_MAX, Run};
use super::{AuditOptions, DAMAGED_LISTED_MAX, DamagedVersion};
use crate::core::Core;

/// The [`Run`].
const RUN: &str = "audit-1";
/// The ID of a run, and its [`LostChunk`]s.
const LOST: &str = "audit-1 lost";
/// The ID of a run, and its [`DamagedVersion`]s.
const DAMAGED: &str = "audit-1 damaged";

/// The session and the counter of a blob, the chunk's ordinal, and the cause.
type LostChunk = (SessionId, u64, u32, Loss);

/// Reads and changes the notes.
pub(super) struct Notes<'a>(pub &'a Core);

impl Notes<'_> {
    /// A note's revision and contents.
    async fn read<T: DeserializeOwned>(&self, name: &str) -> CatalogResult<(u64, Option<T>)> {
        let note = self.0.with_retries(|catalog| catalog.note(name.to_owned())).await?;
        Ok(note.map_or((0, None), |note| (note.revision, serde_json::from_slice(&note.text).ok())))
    }

    /// Returns `false` if the note no longer has this revision.
    async fn save(&self, name: &str, revision: u64, text: Vec<u8>) -> CatalogResult<bool> {
        let request = SaveNote { name: name.to_owned(), revision, text: text.into() };
        self.0.with_retries(|catalog| catalog.save_note(request.clone())).await
    }

    /// The revision, and the latest audit with the catalog's time. That time is 0 for an audit that has ended.
    pub async fn load(&self) -> CatalogResult<(u64, Option<(Run, CatalogTime)>)> {
        let (revision, run) = self.read::<Run>(RUN).await?;
        let Some(mut run) = run else { return Ok((revision, None)) };
        let mut now = CatalogTime(0);
        if run.is_running() {
            now = self.0.with_retries(|catalog| catalog.time()).await?;
            run.check_generation(self.0.with_retries(|catalog| catalog.sessions()).await?.generation, now);
        }
        Ok((revision, Some((run, now))))
    }

    /// Replaces an audit that has ended. Returns `false` if one is running.
    pub async fn start(&self, options: AuditOptions, date: WallTime) -> CatalogResult<bool> {
        loop {
            let (revision, latest) = self.load().await?;
            if latest.is_some_and(|(run, _)| run.is_running()) {
                return Ok(false);
            }
            let now = self.0.with_retries(|catalog| catalog.time()).await?;
            let view = self.0.with_retries(|catalog| catalog.sessions()).await?;
            if self.save(RUN, revision, json(&Run::new(revision + 1, options, date, now, &view))).await? {
                return Ok(true);
            }
        }
    }

    /// Changes the running audit, and returns the result of `change`. It is called again if another gateway was faster, and not
    /// at all if no audit is running.
    pub async fn update<T>(&self, mut change: impl FnMut(&mut Run, CatalogTime) -> T) -> CatalogResult<Option<T>> {
        loop {
            let (revision, latest) = self.load().await?;
            let Some((saved, now)) = latest.filter(|(run, _)| run.is_running()) else { return Ok(None) };
            let mut run = saved.clone();
            let result = change(&mut run, now);
            if run == saved || self.save(RUN, revision, json(&run)).await? {
                return Ok(Some(result));
            }
        }
    }

    async fn list<T: DeserializeOwned>(&self, name: &str, run: u64) -> CatalogResult<Vec<T>> {
        let list = self.read::<(u64, Vec<T>)>(name).await?.1;
        Ok(list.filter(|(id, _)| *id == run).map(|(_, entries)| entries).unwrap_or_default())
    }

    /// Adds entries to a run's list. It keeps at most `count_max`, and as many as fit in a note.
    async fn extend<T>(&self, name: &str, run: u64, entries: &[T], count_max: usize) -> CatalogResult<()>
    where
        T: Serialize + DeserializeOwned + Ord + Clone,
    {
        if entries.is_empty() {
            return Ok(());
        }
        loop {
            let (revision, saved) = self.read::<(u64, BTreeSet<T>)>(name).await?;
            let (id, mut list) = saved.filter(|(id, _)| *id >= run).unwrap_or((run, BTreeSet::new()));
            let (count, mut length) = (list.len(), json(&(id, &list)).len());
            for entry in entries {
                let added = json(entry).len() + 1;
                if list.len() < count_max && length + added <= NOTE_LENGTH_MAX && list.insert(entry.clone()) {
                    length += added;
                }
            }
            if id > run || list.len() == count || self.save(name, revision, json(&(id, &list))).await? {
                return Ok(());
            }
        }
    }

    pub async fn lost(&self, run: u64) -> CatalogResult<LostChunks> {
        let chunk = |(session, counter, ordinal, loss): LostChunk| (ChunkId { blob: BlobId { session, counter }, ordinal }, loss);
        Ok(self.list(LOST, run).await?.into_iter().map(chunk).collect())
    }

    pub async fn add_lost(&self, run: u64, lost: &LostChunks) -> CatalogResult<()> {
        let entries: Vec<LostChunk> =
            lost.iter().map(|(id, loss)| (id.blob.session, id.blob.counter, id.ordinal, *loss)).collect();
        self.extend(LOST, run, &entries, LOST_CHUNKS_MAX).await
    }

    pub async fn damaged(&self, run: u64) -> CatalogResult<Vec<DamagedVersion>> {
        self.list(DAMAGED, run).await
    }

    pub async fn add_damaged(&self, run: u64, versions: &[DamagedVersion]) -> CatalogResult<()> {
        self.extend(DAMAGED, run, versions, DAMAGED_LISTED_MAX).await
    }
}

fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).unwrap_or_default()
}
