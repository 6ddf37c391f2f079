//! Finds out whether Cairn has lost an object of an imported bucket, of which the source may have the last copy (I6, B15).

use cairn_catalog::state::tables::bucket_key;
use cairn_store::Store;
use cairn_store::api::{StoreError, StoreResult};
use cairn_store::losses::{Cursor, Stage, Verdict};
use cairn_types::BucketId;
use tokio::sync::OnceCell;

use crate::Remotes;

/// The most pages of rows that one check reads. Every request for an import's status may repeat it.
const PAGES_MAX: usize = 20;

/// Why a complete copy does not replace the source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Loss {
    /// A version of this key cannot be read.
    Found(String),
    /// Some data cannot be read, and it may be this bucket's.
    Possible,
    /// The verdict on health is unknown for now (B16).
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
        // To accept a loss does not bring the object back.
        let has_accepted = verdict.figures.is_some_and(|figures| figures.accepted.chunks > 0);
        if (verdict.unreadable_chunks() > 0 || has_accepted)
            && let Some(loss) = Box::pin(scan(store, bucket)).await.unwrap_or(Some(Loss::Possible))
        {
            return Some(loss);
        }
        // A chunk whose copies are all reported as corrupt counts as at risk until repair has read them.
        let is_known = verdict.figures.is_some_and(|figures| verdict.reports == 0 || figures.at_risk.chunks == 0);
        if is_known { None } else { Some(Loss::Unknown) }
    }
}

/// Reads the rows of the bucket's versions. A blob does not record its bucket.
async fn scan(store: &Store, bucket: BucketId) -> StoreResult<Option<Loss>> {
    let losses = store.replicator().losses().await.map_err(|error| StoreError::Unavailable(error.to_string()))?;
    let prefix = bucket_key(bucket);
    let mut pages = 0;
    for stage in [Stage::Current, Stage::Noncurrent] {
        let mut next = Some(Cursor { stage, after: Some(prefix.clone()) });
        while let Some(cursor) = next {
            if pages == PAGES_MAX {
                return Ok(Some(Loss::Possible));
            }
            pages += 1;
            let (unreadable, rest) = store.unreadable_versions(cursor, &losses).await?;
            if let Some(version) = unreadable.into_iter().find(|version| version.bucket == bucket) {
                return Ok(Some(Loss::Found(version.key)));
            }
            next = rest.filter(|rest| rest.after.as_ref().is_some_and(|row| row.starts_with(&prefix)));
        }
    }
    Ok(None)
}
