//! Plans the restore of deleted objects, and turns the store's plan of a rewind into tasks (ADR 49).

use std::time::Duration;

use cairn_config::value::past_time;
use cairn_policy::Action;
use cairn_s3::text::date::iso8601_string;
use cairn_store::api::StoreError;
use cairn_store::{RewindAction, RewindReach, RewindScope, RewindStep};
use cairn_types::WallTime;
use http::StatusCode;

use super::change::{Change, Existing, WRITTEN_MEANWHILE};
use super::{Effect, Step, Task};
use crate::reply::{Outcome, Problem};
use crate::user::InBucket;
use crate::user::listing::{Entry, Kind, Query};
use crate::user::selection::History;

/// Reads a time in the past, as Unix milliseconds.
fn time(bucket: &InBucket<'_>, field: &'static str) -> Outcome<Option<u64>> {
    let now = Duration::from_millis(bucket.user.visit.console.now_ms());
    Ok(bucket.fields.parsed(field, |text| past_time(text, now))?.map(|time| time.as_millis() as u64))
}

/// Gives each deleted key its newest version back. The field `since` excludes earlier deletions.
pub async fn restore(step: &mut Step<'_>) -> Outcome<Vec<Task>> {
    let bucket = step.bucket;
    let since = time(step.bucket, "since")?.unwrap_or(0) / 1000;
    let histories = step.selection.histories(bucket, &mut step.progress.cursor, step.limit, |row| !row.is_marker()).await?;
    let mut tasks = Vec::new();
    for History { newest, wanted, depth } in histories {
        let was_deleted = newest.is_marker() && seconds(&newest) >= since;
        let wanted = if was_deleted { wanted } else { None };
        let Some(entry) = wanted else {
            tasks.push(Task::none(newest, Effect::Unchanged));
            continue;
        };
        // Removing a single delete marker is better than a copy, because the uncovered version needs no quota and keeps its ACL.
        // A marker with the ID `null` stays, because a concurrent write can take over that ID.
        let is_removable = depth == 1 && newest.version.as_deref() != Some("null");
        let uncovers = is_removable && bucket.offers_after_yield(Action::DeleteObjectVersion, &entry.key).await;
        let change = if uncovers { Change::DeleteVersion(newest.version) } else { Change::Copy(newest.key, Existing::None) };
        tasks.push(Task { entry, effect: Effect::Changed, change });
    }
    Ok(tasks)
}

/// Gives each key of a folder the state that it had at the time in the field `time`. An administrator can also rewind one object.
/// With `only_starts`, it fixes which writes count as later than the rewind, and plans nothing.
pub async fn rewind(step: &mut Step<'_>, only_starts: bool) -> Outcome<Vec<Task>> {
    let bucket = step.bucket;
    let progress = &mut step.progress;
    let to = time(bucket, "time")?.ok_or_else(|| Problem::invalid("Enter the time to return to."))?;
    let reach = if bucket.rewinder.is_some() { RewindReach::Kept } else { RewindReach::Listed };
    let item = match step.selection.items.as_slice() {
        [item] if step.selection.is_whole || reach == RewindReach::Kept => item,
        _ => return Err(Problem::invalid("A rewind applies to a whole folder. Clear the selection.")),
    };
    if reach == RewindReach::Listed {
        // This listing only checks that the key may list the folder's versions, because the plan reveals the same (K4).
        Query { kind: Kind::Versions, prefix: &item.key, has_folders: false }.page(bucket, None, 1).await?;
    }
    let found = bucket.found.as_ref().ok_or(StoreError::NoSuchBucket)?;
    let store = bucket.user.visit.services()?.stores.get(found.id.database())?;
    let now = WallTime(bucket.user.visit.console.now_ms());
    let scope = RewindScope { to: WallTime(to), prefix: &item.key, is_one_key: !item.is_folder };
    let mut rewind = store.begin_rewind(found, scope, reach, now).await?;
    // Only these three fields are taken from the page's progress. The rest is rebuilt, because the page could send any prefix.
    rewind.started = progress.started;
    if let Some((sequence, position)) = progress.rewind.take() {
        rewind.sequence = sequence;
        rewind.position = position;
    }
    let steps = if only_starts { Vec::new() } else { store.plan_rewind(found, &mut rewind, reach, now).await? };
    if rewind.is_finished {
        progress.cursor = step.selection.end();
    }
    progress.may_be_incomplete |= rewind.may_be_incomplete || rewind.uncertain > 0;
    if reach == RewindReach::Kept {
        progress.uncertain = progress.uncertain.saturating_add(rewind.uncertain);
        progress.complete_since = progress.complete_since.take().max(rewind.complete_since.map(iso8601_string));
    }
    progress.rewind = Some((rewind.sequence, rewind.position));
    Ok(steps.into_iter().map(rewind_task).collect())
}

fn rewind_task(step: RewindStep) -> Task {
    let entry = Entry { key: step.key.to_string(), ..Entry::default() };
    match &step.action {
        RewindAction::Keep => Task::none(entry, Effect::Unchanged),
        RewindAction::Skip => {
            Task { entry, effect: Effect::Skipped, change: Change::Refused(StatusCode::PRECONDITION_FAILED, WRITTEN_MEANWHILE) }
        }
        RewindAction::Hide => Task { entry, effect: Effect::Hidden, change: Change::Rewind(Box::new(step)) },
        RewindAction::Restore(version) => {
            let entry = Entry { size: Some(version.length), version: Some(version.version_id.to_string()), ..entry };
            Task { entry, effect: Effect::Changed, change: Change::Rewind(Box::new(step)) }
        }
    }
}

/// When an entry was written, in Unix seconds. Listings have no finer times.
fn seconds(entry: &Entry) -> u64 {
    entry.modified_ms().unwrap_or(0) / 1000
}
