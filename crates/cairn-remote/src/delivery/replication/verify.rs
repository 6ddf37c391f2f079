//! Reports the differences between a bucket and its replica, one page at a time (N8). It changes neither bucket.
//!
//! Clients keep writing, so a difference in the two listings is only a suspicion. The verification then reads the queue, the
//! key's versions at the destination, and its rows here again. A change from before the first look is by then in the queue or at
//! the destination, and a later one makes the rows differ.

use std::collections::{HashMap, HashSet};

use cairn_admin_api::{Difference, DifferenceKind, VerifiedPage, VerifyReplica};
use cairn_catalog::QueueUpdate;
use cairn_s3_wire::client::header;
use cairn_types::records::{ImportRecord, Verification};
use cairn_types::{BucketId, ObjectKey, WallTime};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::{Deserialize, Serialize};

use super::compare::{Finding, JoinedPage};
use super::destination::{Destination, NULL, id_of};
use super::history::{Kind, Row};
use super::{KEYS_AT_ONCE, Replication};
use crate::delivery::worker::PAGE;
use crate::imports::source::Software;
use crate::{RemoteError, RemoteResult, Remotes};

/// Another gateway can have started the verification.
const CLOCK_DIFFERENCE_MAX_MS: u64 = 60_000;

/// What a verification carries from page to page. The caller holds it, so any number of them can run at once.
#[derive(Serialize, Deserialize)]
struct Cursor {
    started: u64,
    epoch: u64,
    after: Option<String>,
    differences: u64,
    extra: u64,
    /// Whether a comparison was outstanding. A lost version is then only pending, so the result proves nothing.
    was_comparing: bool,
}

/// The work that replication had after the first look.
struct Queued {
    /// The time of each key's oldest change.
    keys: HashMap<ObjectKey, WallTime>,
    /// Whether any key can have work: the queue is longer than was read, or a comparison is outstanding.
    is_open: bool,
}

struct Verifier<'a> {
    replication: &'a Replication,
    destination: &'a Destination,
    started: WallTime,
    queued: Queued,
}

impl Remotes {
    /// Verifies one page of a bucket's replica. The last page of the whole bucket records the result.
    pub async fn verify(&self, bucket: BucketId, VerifyReplica { prefix, after }: VerifyReplica) -> RemoteResult<VerifiedPage> {
        let replication = Replication::load(self, bucket).await?;
        let (epoch, scope, name) = (replication.rules.epoch(), replication.scope(), &replication.bucket.name);
        let invalid = || RemoteError::Invalid("`after` must be the `next` value of the previous response".to_owned());
        let mut cursor = match after {
            Some(text) => serde_json::from_str(&text).map_err(|_| invalid())?,
            None => Cursor { started: self.now().0, epoch, after: None, differences: 0, extra: 0, was_comparing: false },
        };
        if cursor.started > self.now().0 + CLOCK_DIFFERENCE_MAX_MS {
            return Err(invalid());
        } else if cursor.epoch != epoch {
            let why = "the destination was replaced during the verification, or has lost data; run the command again";
            return Err(RemoteError::Conflict(why.to_owned()));
        } else if replication.rules.enabled().next().is_none() {
            return Err(RemoteError::Conflict(format!("every replication rule of {name} is disabled")));
        } else if !prefix.starts_with(scope) && !scope.starts_with(&prefix) {
            return Err(RemoteError::Invalid(format!("no replication rule of {name} covers the prefix {prefix:?}")));
        }
        let destination = replication.connect(self).await?;
        let position = cursor.after.as_deref().map(str::parse).transpose().map_err(|_| invalid())?;
        let page = Box::pin(replication.join(&destination, prefix.as_str().max(scope), position)).await?;
        let count = |is_counted: fn(&Row) -> bool| {
            page.keys.values().flat_map(|(rows, _)| rows).filter(|row| is_counted(row)).count() as u64
        };
        let (versions, uncovered) = (count(|row| row.version().is_some()), count(|row| row.kind == Kind::Uncovered));

        let head = replication.store.changes(replication.rules.queue, 0, PAGE).await?;
        let is_comparing = head.queue.is_some_and(|queue| queue.state.needs_comparison());
        let is_open = head.changes.len() == PAGE as usize || is_comparing;
        cursor.was_comparing |= is_comparing;
        let keys = head.changes.into_iter().rev().map(|change| (change.record.key, change.record.time)).collect();
        let (started, queued) = (WallTime(cursor.started), Queued { keys, is_open });
        let differences =
            Box::pin(Verifier { replication: &replication, destination: &destination, started, queued }.page(&page)).await?;

        for difference in &differences {
            match difference.kind {
                DifferenceKind::Pending => {}
                DifferenceKind::Extra => cursor.extra += 1,
                _ => cursor.differences += 1,
            }
        }
        if page.through.is_none() && scope.starts_with(&prefix) && !cursor.was_comparing {
            let result = Verification { time: started, differences: cursor.differences, extra: cursor.extra };
            self.update_queue(bucket, replication.rules.queue, QueueUpdate::Verified(cursor.epoch, result)).await?;
        }
        let next =
            page.through.map(|through| serde_json::json!(Cursor { after: Some(through.to_string()), ..cursor }).to_string());
        Ok(VerifiedPage { versions, uncovered, differences, listed: page.is_listed, next })
    }
}

impl Verifier<'_> {
    async fn page(&self, page: &JoinedPage) -> RemoteResult<Vec<Difference>> {
        let examine = async |key: &ObjectKey| {
            let (rows, stored) = &page.keys[key];
            if rows.is_empty() && stored.first().is_some_and(|current| !current.is_marker) {
                return Ok(Vec::from_iter(self.extra(key).await?));
            }
            let is_suspect = rows.iter().any(Row::is_covered)
                && (!page.is_listed || !self.destination.differences(key, rows, stored).await?.is_empty());
            if is_suspect { Box::pin(self.confirm(key, rows)).await } else { Ok(Vec::new()) }
        };
        let keys: Vec<_> = page.keys.keys().map(examine).collect();
        stream::iter(keys).buffered(KEYS_AT_ONCE).try_concat().await
    }

    /// The second look at a key.
    async fn confirm(&self, key: &ObjectKey, first: &[Row]) -> RemoteResult<Vec<Difference>> {
        let stored = match self.destination.versions(key, first).await {
            // A key that the destination denies has only failed versions.
            Err(RemoteError::Refused(_)) if first.iter().all(|row| row.replica().is_none()) => Vec::new(),
            Err(RemoteError::Refused(why)) => {
                let (kind, detail) = (DifferenceKind::Missing, format!("its replicas are unknown: {why}"));
                return Ok(vec![Difference { key: key.to_string(), version_id: None, kind, detail }]);
            }
            stored => stored?,
        };
        let second = self.replication.rows(key, |_| false).await?;
        let unchanged: HashSet<u64> = {
            let rows: HashMap<u64, &Row> = second.iter().map(|row| (row.sequence, row)).collect();
            first.iter().filter(|row| rows.get(&row.sequence) == Some(row)).map(|row| row.sequence).collect()
        };
        let oldest_change = self.queued.keys.get(key);
        let has_work = self.queued.is_open || oldest_change.is_some();
        let difference = |Finding { row, kind, detail }: Finding<'_>| {
            let is_awaited = matches!(kind, DifferenceKind::Pending | DifferenceKind::Current);
            let is_new = row.time > self.started || oldest_change.is_some_and(|time| *time > self.started);
            let kind = match kind {
                _ if !unchanged.contains(&row.sequence) => return None,
                DifferenceKind::Current if first != second => return None,
                _ if is_awaited && has_work => Some(DifferenceKind::Pending).filter(|_| !is_new)?,
                // Nothing would send it.
                DifferenceKind::Pending => DifferenceKind::Missing,
                kind => kind,
            };
            Some(Difference { key: key.to_string(), version_id: Some(row.id.to_string()), kind, detail })
        };
        Ok(self.destination.differences(key, first, &stored).await?.into_iter().filter_map(difference).collect())
    }

    /// Judges a current object of the destination whose key the bucket lacks. The replica of a deleted version stays (N5).
    async fn extra(&self, key: &ObjectKey) -> RemoteResult<Option<Difference>> {
        let Replication { rules, bucket, .. } = self.replication;
        if !rules.enabled().any(|rule| key.as_bytes().starts_with(rule.filter.key_prefix())) {
            return Ok(None);
        }
        let current = match self.destination.head(key.as_str(), None).await {
            Ok(None) => return Ok(None),
            Ok(Some(current)) => current,
            // Replication can read what it has written.
            Err(RemoteError::Refused(_)) => http::HeaderMap::new(),
            Err(error) => return Err(error),
        };
        let is_unversioned = id_of(&current) == NULL && !key.as_str().ends_with('/');
        let shows_marks =
            self.destination.marks_replicas && matches!(self.destination.software, Software::Minio | Software::Conformant);
        if header(&current, "x-amz-replication-status") == Some("REPLICA") || !(shows_marks || is_unversioned) {
            return Ok(None);
        }
        let is_origin = bucket.config.get::<ImportRecord>()?.is_some_and(|import| import.source_bucket == rules.bucket);
        // Without versioning, a deletion leaves no delete marker that could be replicated.
        let (kind, detail) = if is_origin && is_unversioned && rules.covers_marker(key.as_bytes(), u64::MAX) {
            (DifferenceKind::Deleted, "it was deleted here before versioning was enabled, or was never imported")
        } else {
            (DifferenceKind::Extra, "only the destination has it, and replication has not written it")
        };
        Ok(Some(Difference { key: key.to_string(), version_id: None, kind, detail: detail.to_owned() }))
    }
}
