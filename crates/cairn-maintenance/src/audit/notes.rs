//! The catalog notes of the audit.
//!
//! Every gateway polls the note with the audit's state, so the long lists of lost chunks and damaged versions have their own
//! notes. A gateway extends a list before it adds the outcome that counts those entries. Lists are sets, so repeating that does
//! no harm.

use std::collections::BTreeSet;

use cairn_catalog::notes::{AUDIT, AUDIT_DAMAGED, AUDIT_LOST, Note};
use cairn_catalog::{CatalogResult, NOTE_LENGTH_MAX};
use cairn_replica::audit::Loss;
use cairn_store::storage::Storage;
use cairn_types::{BlobId, CatalogTime, ChunkId, SessionId, WallTime};
use serde::Serialize;

use super::objects::LostChunks;
use super::plan::{LOST_CHUNKS_MAX, Run};
use super::{AuditOptions, DAMAGED_LISTED_MAX, DamagedVersion};

const RUN: Note<Run> = AUDIT.json();
const LOST: List<LostChunk> = AUDIT_LOST.json();
const DAMAGED: List<DamagedVersion> = AUDIT_DAMAGED.json();

/// The ID of a run, and what it has found.
type List<T> = Note<(u64, BTreeSet<T>)>;
/// The session and the counter of a blob, the chunk's ordinal, and the cause.
type LostChunk = (SessionId, u64, u32, Loss);

/// Reads and changes the notes.
pub(super) struct Notes<'a>(pub &'a Storage);

impl Notes<'_> {
    /// Returns `false` if the note no longer has this revision.
    async fn save(&self, revision: u64, run: &Run) -> CatalogResult<bool> {
        self.0.with_retries(|catalog| RUN.save(catalog, revision, run)).await
    }

    /// The revision, and the latest audit with the catalog's time. That time is 0 for an audit that has ended.
    pub async fn load(&self) -> CatalogResult<(u64, Option<(Run, CatalogTime)>)> {
        let (revision, run) = self.0.with_retries(|catalog| RUN.load(catalog)).await?;
        let Some(mut run) = run else { return Ok((revision, None)) };
        let mut now = CatalogTime(0);
        if run.is_running() {
            now = self.0.with_retries(|catalog| catalog.time()).await?;
            run.check_generation(self.0.with_retries(|catalog| catalog.sessions()).await?.generation, now);
        }
        Ok((revision, Some((run, now))))
    }

    /// The number of versions that audits have found to be wrong. It asks the catalog once.
    pub async fn wrong_versions(&self) -> CatalogResult<u64> {
        Ok(RUN.load(self.0.catalog()).await?.1.map_or(0, |run| run.wrong_versions().total()))
    }

    /// Replaces an audit that has ended. Returns `false` if one is running.
    pub async fn start(&self, options: AuditOptions, date: WallTime) -> CatalogResult<bool> {
        loop {
            let (revision, latest) = self.load().await?;
            if latest.as_ref().is_some_and(|(run, _)| run.is_running()) {
                return Ok(false);
            }
            let earlier = latest.map_or_default(|(run, _)| run.wrong_versions());
            let now = self.0.with_retries(|catalog| catalog.time()).await?;
            let view = self.0.with_retries(|catalog| catalog.sessions()).await?;
            if self.save(revision, &Run::new(revision + 1, options.clone(), date, now, &view, earlier)).await? {
                return Ok(true);
            }
        }
    }

    /// Changes the running audit, and returns the result of `change`. `change` is called again if another gateway was faster,
    /// and not at all if no audit is running.
    pub async fn update<T>(&self, mut change: impl FnMut(&mut Run, CatalogTime) -> T) -> CatalogResult<Option<T>> {
        loop {
            let (revision, latest) = self.load().await?;
            let Some((saved, now)) = latest.filter(|(run, _)| run.is_running()) else { return Ok(None) };
            let mut run = saved.clone();
            let result = change(&mut run, now);
            if run == saved || self.save(revision, &run).await? {
                return Ok(Some(result));
            }
        }
    }

    async fn list<T: Send + 'static>(&self, note: fn() -> List<T>, run: u64) -> CatalogResult<BTreeSet<T>> {
        let list = self.0.with_retries(|catalog| note().load(catalog)).await?.1;
        Ok(list.filter(|(id, _)| *id == run).map_or_default(|(_, entries)| entries))
    }

    /// Adds entries to a run's list. It keeps at most `count_max`, and as many as fit in a note.
    async fn extend<T>(&self, note: fn() -> List<T>, run: u64, entries: &[T], count_max: usize) -> CatalogResult<()>
    where
        T: Serialize + Ord + Clone + Send + Sync + 'static,
    {
        if entries.is_empty() {
            return Ok(());
        }
        let change = |saved: Option<(u64, BTreeSet<T>)>| {
            let (id, mut list) = saved.filter(|(id, _)| *id >= run).unwrap_or((run, BTreeSet::new()));
            let count = list.len();
            let mut length = json_length(&(id, &list));
            for entry in entries {
                let added = json_length(entry) + 1;
                if list.len() < count_max && length + added <= NOTE_LENGTH_MAX && list.insert(entry.clone()) {
                    length += added;
                }
            }
            // A later run's list is left alone.
            if id == run && list.len() > count { Some((id, list)) } else { None }
        };
        self.0.with_retries(|catalog| note().update(catalog, change)).await.map(drop)
    }

    pub async fn lost(&self, run: u64) -> CatalogResult<LostChunks> {
        let chunk = |(session, counter, ordinal, loss): LostChunk| (ChunkId { blob: BlobId { session, counter }, ordinal }, loss);
        Ok(self.list(|| LOST, run).await?.into_iter().map(chunk).collect())
    }

    /// Returns `false` if the list is full.
    pub async fn add_lost(&self, run: u64, lost: &LostChunks) -> CatalogResult<bool> {
        if lost.is_empty() {
            return Ok(true);
        }
        let entries: Vec<LostChunk> =
            lost.iter().map(|(id, loss)| (id.blob.session, id.blob.counter, id.ordinal, *loss)).collect();
        self.extend(|| LOST, run, &entries, LOST_CHUNKS_MAX).await?;
        Ok(self.list(|| LOST, run).await?.len() < LOST_CHUNKS_MAX)
    }

    pub async fn damaged(&self, run: u64) -> CatalogResult<Vec<DamagedVersion>> {
        Ok(self.list(|| DAMAGED, run).await?.into_iter().collect())
    }

    pub async fn add_damaged(&self, run: u64, versions: &[DamagedVersion]) -> CatalogResult<()> {
        self.extend(|| DAMAGED, run, versions, DAMAGED_LISTED_MAX).await
    }
}

fn json_length(value: &impl Serialize) -> usize {
    serde_json::to_vec(value).map_or(0, |text| text.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_notes_are_stable() {
        let text = concat!(
            r#"{"id":1,"options":{"bytes_per_second":2,"is_rate_per_gateway":true,"settle":{"secs":2,"nanos":5}},"#,
            r#""generation":3,"date_ms":4,"started_ms":5,"end":[{"Failed":"why"},{"secs":2,"nanos":5}],"tasks":[{"id":1,"#,
            r#""work":{"Objects":{"after":6,"within":[7,"key","null"]}},"claim":{"worker":8,"until_ms":9,"#,
            r#""is_settling":false}},{"id":2,"work":{"Copies":{"after":null,"last":{"session":3,"counter":4}}},"#,
            r#""claim":null},{"id":3,"work":{"Zone":{"zone":1,"from":[2,[0,255]],"copies":3,"bytes":4}},"claim":null},"#,
            r#"{"id":4,"work":WORK,"claim":null}],"task_count":4,COMPARING,"#,
            r#""objects":{"buckets":1,"versions":2,"bytes":3,"broken":4,"damaged":5},"object_problems":[{"zone":null,"#,
            r#""words":"what"}],"copies":{"blobs":1,"chunks":2,"without_copy":3,"zones":[{"good":1,"good_bytes":2,"#,
            r#""absent":3,"damaged":4,"replaced":5,"unread":6,"listed":7,"listed_bytes":8,"waiting":9,"waiting_bytes":10,"#,
            r#""left_over":11,"left_over_bytes":12},{"good":1,"good_bytes":2,"absent":3,"damaged":4,"replaced":5,"#,
            r#""unread":6,"listed":7,"listed_bytes":8,"waiting":9,"waiting_bytes":10,"left_over":11,"left_over_bytes":12},"#,
            r#"{"good":1,"good_bytes":2,"absent":3,"damaged":4,"replaced":5,"unread":6,"listed":7,"listed_bytes":8,"#,
            r#""waiting":9,"waiting_bytes":10,"left_over":11,"left_over_bytes":12}],"awaits_review":false,"#,
            r#""wrong":[{"zone":2,"words":"what"}]}}"#
        );
        let comparing = concat!(
            r#""comparing":{"stage":"Contents","findings":{"verified":1,"wrong":{"7":2},"customer_key":3,"key_unavailable":4,"#,
            r#""no_digest":5,"unreadable":6,"replaced":7,"differing":8,"has_overflowed":false},"earlier":{"8":1}}"#
        );
        let work = concat!(
            r#"{"Contents":{"position":{"after":6,"within":[7,"key",""]},"last":[7,"last"],"#,
            r#""unfinished":{"sequence":1,"ordinal":2,"finding":"Wrong"}}}"#
        );
        let text = text.replace("COMPARING", comparing).replace("WORK", work);
        cairn_testkit::notes::assert_stable(|| RUN, "audit-1", &text).await;
        let text =
            text.replace(r#""nanos":5}},"generation""#, r#""nanos":5},"bucket":{"id":7,"tenant":"t","name":"b"}},"generation""#);
        cairn_testkit::notes::assert_stable(|| RUN, "audit-1", &text).await;
        let text = r#"[1,[[2,3,4,"Unreachable"],[2,3,5,"Corrupt"],[2,3,6,"Differing"]]]"#;
        cairn_testkit::notes::assert_stable(|| LOST, "audit-1 lost", text).await;
        let text = r#"[1,[{"tenant":2,"bucket":"b","trash_id":null,"key":"k","version_id":"null","problem":"what"}]]"#;
        cairn_testkit::notes::assert_stable(|| DAMAGED, "audit-1 damaged", text).await;
    }
}
