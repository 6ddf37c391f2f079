//! Plans the restore of deleted objects, and a rewind with the rules of `cairn admin bucket rewind` (ADR 43).

use std::time::Duration;

use cairn_config::value::past_time;
use cairn_policy::Action;
use cairn_store::api::Versioning;
use cairn_types::records::{ImportRecord, ReplicationRecord};
use http::{HeaderMap, Method, StatusCode};

use super::change::{Change, Existing, WRITTEN_MEANWHILE};
use super::{Effect, Step, Task};
use crate::reply::{Outcome, Problem};
use crate::user::InBucket;
use crate::user::listing::Entry;
use crate::user::selection::History;

/// The response headers that can differ between a version and its copy, by the start of their names.
const OWN_HEADERS: [&str; 9] = [
    "date",
    "last-modified",
    "x-amz-expiration",
    "x-amz-id-2",
    "x-amz-object-lock-",
    "x-amz-replication-status",
    "x-amz-request-id",
    "x-amz-restore",
    "x-amz-version-id",
];

/// Reads a time in the past, as Unix seconds.
fn time(bucket: &InBucket<'_>, field: &'static str) -> Outcome<Option<u64>> {
    let now = Duration::from_secs(bucket.user.visit.console.now() + 1);
    Ok(bucket.fields.parsed(field, |text| past_time(text, now))?.map(|time| time.as_secs()))
}

/// Gives each deleted key its newest version back. The field `since` excludes earlier deletions.
pub async fn restore(step: &mut Step<'_>) -> Outcome<Vec<Task>> {
    let (bucket, since) = (step.bucket, time(step.bucket, "since")?.unwrap_or(0));
    let histories = step.selection.histories(bucket, &mut step.progress.cursor, step.limit, |row| !row.is_marker()).await?;
    // The removal of a delete marker is not replicated, so the object would stay deleted in the replica.
    let is_replicated = bucket.found.as_ref().is_some_and(|found| !matches!(found.config.get::<ReplicationRecord>(), Ok(None)));
    let task = |History { newest, wanted, depth }| match wanted.filter(|_| newest.is_marker() && seconds(&newest) >= since) {
        None => Task::none(newest, Effect::Unchanged),
        Some(entry) => {
            // Unlike a copy, the uncovered version needs no quota and has its ACL. A write can take over the ID `null`.
            let is_removable = depth == 1 && !is_replicated && newest.version.as_deref() != Some("null");
            let uncovers = is_removable && bucket.offers(Action::DeleteObjectVersion, &entry.key);
            let change = if uncovers { Change::DeleteVersion(newest.version) } else { Change::Copy(newest.key, Existing::None) };
            Task { entry, effect: Effect::Changed, change }
        }
    };
    Ok(histories.into_iter().map(task).collect())
}

/// Gives each key a copy of the version that was current at the end of the second in the field `time`, or a delete marker.
pub async fn rewind(step: &mut Step<'_>) -> Outcome<Vec<Task>> {
    let (bucket, started) = (step.bucket, step.progress.started);
    let to = time(bucket, "time")?.ok_or_else(|| Problem::invalid("Enter the time to return to."))?;
    if step.applies && bucket.user.visit.console.now() == started {
        // The rewind's own versions must be newer than its start, so that a rewind to the start undoes it.
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    let histories = step.selection.histories(bucket, &mut step.progress.cursor, step.limit, |row| seconds(row) <= to).await?;
    check_bucket(bucket, to)?;
    let mut tasks = Vec::new();
    for History { newest, wanted, .. } in histories {
        let wanted = wanted.filter(|row| !row.is_marker());
        let is_unchanged = match &wanted {
            Some(wanted) => is_same(bucket, wanted, &newest).await,
            None => newest.is_marker(),
        };
        tasks.push(match wanted {
            _ if is_unchanged => Task::none(newest, Effect::Unchanged),
            _ if seconds(&newest) > started => {
                let change = Change::Refused(StatusCode::PRECONDITION_FAILED, WRITTEN_MEANWHILE);
                Task { entry: newest, effect: Effect::Skipped, change }
            }
            None => Task { entry: newest, effect: Effect::Hidden, change: Change::DeleteUnchanged },
            Some(entry) => {
                let change = Change::Copy(newest.key, newest.etag.map_or(Existing::None, Existing::WithEtag));
                Task { entry, effect: Effect::Changed, change }
            }
        });
    }
    Ok(tasks)
}

/// Refuses a rewind that would lose or hide objects. The caller has already listed the bucket's versions.
fn check_bucket(bucket: &InBucket<'_>, to: u64) -> Outcome<()> {
    let conflict = |message: &str| Err(Problem::new(StatusCode::CONFLICT, message));
    let Some(found) = bucket.found.as_ref().filter(|found| found.versioning == Versioning::Enabled) else {
        return conflict("A rewind needs a bucket whose versioning is enabled.");
    };
    if found.config.get::<ImportRecord>().map_err(Problem::internal)?.is_some_and(|import| import.phase.is_active()) {
        return conflict("The bucket is being imported. Wait for the import.");
    }
    if to < found.created_ms / 1000 && !found.is_imported() {
        let created = crate::iso8601(found.created_ms / 1000);
        return conflict(&format!(
            "The bucket was created at {created}, so a rewind to an earlier time would hide every object."
        ));
    }
    Ok(())
}

/// Whether two versions have the same data, metadata and tags, so that a repeated rewind adds no copies.
async fn is_same(bucket: &InBucket<'_>, first: &Entry, second: &Entry) -> bool {
    if first.version == second.version {
        return true;
    }
    let details = async |entry: &Entry| {
        let version = entry.version.as_deref();
        let headers = bucket.head(&entry.key, version).await.ok()?;
        let headers = headers.iter().filter(|(name, _)| !OWN_HEADERS.iter().any(|own| name.as_str().starts_with(own)));
        let headers: HeaderMap = headers.map(|(name, value)| (name.clone(), value.clone())).collect();
        let tags = bucket.object(Method::GET, &entry.key).ok()?.query("versionId", version).subresource("tagging");
        Some((headers, tags.bytes().await.ok()))
    };
    if (&first.etag, first.size) != (&second.etag, second.size) {
        return false;
    }
    let (first, second) = (details(first).await, details(second).await);
    first.is_some() && first == second
}

/// When an entry was written, in Unix seconds. Listings have no finer times.
fn seconds(entry: &Entry) -> u64 {
    entry.modified_ms().unwrap_or(0) / 1000
}
