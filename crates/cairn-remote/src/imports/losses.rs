//! Finds out whether Cairn has lost an object of an imported bucket, of which the source may have the last copy (I6, B15).

use cairn_catalog::state::tables::bucket_key;
use cairn_store::Store;
use cairn_store::api::{StoreError, StoreResult};
use cairn_store::losses::{Cursor, Stage, Verdict};
use cairn_types::BucketId;
use serde::{Deserialize, Serialize};
use tokio::sync::OnceCell;

use super::verdict::{change_note, load_note};
use crate::{RemoteResult, Remotes};

/// The most pages of rows that one check reads. Every request for an import's status may repeat it.
const PAGES_MAX: usize = 20;
/// The most pages of rows that the job's search reads in one step.
const SEARCH_PAGES: usize = 200;

/// The chunks and bytes that are unreadable in a catalog database, and those of its accepted losses.
type Amounts = [u64; 4];

/// The job's search for unreadable versions in a bucket that is too large for one check.
pub struct Search {
    amounts: Amounts,
    next: Cursor,
}

/// What a finished search has found. It holds only while the amounts stay the same.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SearchResult {
    amounts: Amounts,
    lost_key: Option<String>,
}

enum Scanned {
    /// With the first key that has an unreadable version.
    Finished(Option<String>),
    Until(Cursor),
}

/// Why a complete copy does not replace the source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Loss {
    /// A version of this key cannot be read.
    Found(String),
    /// Some data cannot be read, and it may be this bucket's.
    Possible,
    /// The verdict on health is unknown for now (B16), or the job has not finished its search.
    Unknown,
}

impl Loss {
    pub fn describe(&self) -> String {
        match self {
            Self::Found(key) => format!(
                "Cairn cannot read a version of {key:?}, and the source may have its last copy. For each lost object that `cairn \
                 admin loss list` shows, upload it again from the source, and delete the lost version"
            ),
            Self::Possible => "Cairn cannot read some data, and cannot tell whether it belongs to this bucket. See `cairn admin \
                               status`, and restore or delete what `cairn admin loss list` shows"
                .to_owned(),
            Self::Unknown => "Cairn is still checking whether all its data is readable; see `cairn admin status`".to_owned(),
        }
    }
}

/// Checks several buckets with one verdict on health for each catalog database.
pub struct LossCheck<'a> {
    databases: Vec<(&'a Store, OnceCell<Verdict>)>,
}

impl<'a> LossCheck<'a> {
    pub fn new(remotes: &'a Remotes) -> Self {
        Self { databases: remotes.databases.all().iter().map(|store| (&**store, OnceCell::new())).collect() }
    }

    /// `None` if every version of the bucket is readable, as far as the verdict on health knows.
    pub async fn of(&self, bucket: BucketId) -> Option<Loss> {
        let Some((store, verdict)) = self.databases.get(bucket.database()) else { return Some(Loss::Unknown) };
        let verdict = verdict.get_or_init(|| Box::pin(store.replicator().verdict())).await;
        if verdict.has_unreadable_rows {
            return Some(Loss::Possible);
        }
        if has_losses(verdict)
            && let Some(loss) = Box::pin(find(store, bucket, verdict)).await.unwrap_or(Some(Loss::Possible))
        {
            return Some(loss);
        }
        // A chunk whose copies are all reported as corrupt counts as at risk until repair has read them.
        let is_known = verdict.figures.is_some_and(|figures| verdict.reports == 0 || figures.at_risk.chunks == 0);
        if is_known { None } else { Some(Loss::Unknown) }
    }

    /// Continues or starts the search in a bucket. Returns the search to continue, or `None` if it has finished.
    pub async fn search(&self, bucket: BucketId, search: Option<Search>) -> RemoteResult<Option<Search>> {
        let Some((store, verdict)) = self.databases.get(bucket.database()) else { return Ok(None) };
        let verdict = verdict.get_or_init(|| Box::pin(store.replicator().verdict())).await;
        let Some(amounts) = amounts(verdict) else { return Ok(search) };
        let mut result = None;
        if has_losses(verdict) {
            let from = search.filter(|search| search.amounts == amounts).map_or_else(|| start(bucket), |search| search.next);
            match scan(store, bucket, from, SEARCH_PAGES).await? {
                Scanned::Until(next) => return Ok(Some(Search { amounts, next })),
                Scanned::Finished(lost_key) => result = Some(SearchResult { amounts, lost_key }),
            }
        }
        if load_note(store, bucket).await?.loss_search != result {
            change_note(store, bucket, |note| note.loss_search.clone_from(&result)).await?;
        }
        Ok(None)
    }
}

/// Whether any data is unreadable. Accepted losses count too, because accepting a loss does not bring the object back.
fn has_losses(verdict: &Verdict) -> bool {
    verdict.unreadable_chunks() > 0 || verdict.figures.is_some_and(|figures| figures.accepted.chunks > 0)
}

fn amounts(verdict: &Verdict) -> Option<Amounts> {
    let figures = verdict.figures?;
    Some([figures.unreadable.chunks, figures.unreadable.bytes, figures.accepted.chunks, figures.accepted.bytes])
}

/// Scans a small bucket, and takes the result of the job's search for a large one.
async fn find(store: &Store, bucket: BucketId, verdict: &Verdict) -> RemoteResult<Option<Loss>> {
    if let Scanned::Finished(lost_key) = scan(store, bucket, start(bucket), PAGES_MAX).await? {
        return Ok(lost_key.map(Loss::Found));
    }
    Ok(match load_note(store, bucket).await?.loss_search {
        Some(result) if Some(result.amounts) == amounts(verdict) => result.lost_key.map(Loss::Found),
        _ => Some(Loss::Unknown),
    })
}

fn start(bucket: BucketId) -> Cursor {
    Cursor { stage: Stage::Current, after: Some(bucket_key(bucket)) }
}

/// Searches up to `pages` pages of the bucket's version rows for an unreadable version. The scan is needed because a lost blob
/// does not record its bucket.
async fn scan(store: &Store, bucket: BucketId, mut cursor: Cursor, pages: usize) -> StoreResult<Scanned> {
    let losses = store.replicator().losses().await.map_err(|error| StoreError::Unavailable(error.to_string()))?;
    let prefix = bucket_key(bucket);
    for _ in 0..pages {
        let stage = cursor.stage;
        let (unreadable, rest) = store.unreadable_versions(cursor, &losses).await?;
        if let Some(version) = unreadable.into_iter().find(|version| version.bucket == bucket) {
            return Ok(Scanned::Finished(Some(version.key)));
        }
        cursor = match rest.filter(|rest| rest.after.as_ref().is_some_and(|row| row.starts_with(&prefix))) {
            Some(rest) => rest,
            None if stage == Stage::Current => Cursor { stage: Stage::Noncurrent, ..start(bucket) },
            None => return Ok(Scanned::Finished(None)),
        };
    }
    Ok(Scanned::Until(cursor))
}
