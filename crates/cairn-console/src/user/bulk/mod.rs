//! Operations on a selection of any size (ADR 49). A request does one bounded step, and `assets/bulk.js` sends the next.
//!
//! A step lists some entries and plans a [`Task`] for each. A preview only counts the tasks. The [`BulkProgress`] travels in the
//! page, so any gateway can do the next step. It grants nothing, because every task is an S3 request of the user (K4), or
//! a step of an administrator's rewind that the store has planned in the same request.

mod change;
mod occupants;
mod space;
mod transfer;
mod undo;

use std::collections::BTreeMap;

use cairn_policy::Action;
use cairn_store::api::Versioning;
use http::StatusCode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use self::change::Change;
pub use self::change::{CopySource, Existing, copy};
use super::listing::{self, Entry, Kind};
use super::selection::{Cursor, Item, Selection};
use super::{InBucket, archive};
use crate::reply::{Outcome, Problem};
use crate::values::{Values, values};

/// How many entries a step lists when it applies changes. Their escaped keys must fit the size limit of `DeleteObjects`.
const CHANGES_PER_STEP: usize = 250;
/// A preview ends once it has found this many changes.
const PREVIEW_MAX: u64 = 100_000;
const EXAMPLES_MAX: usize = 5;
const PROBLEMS_MAX: usize = 20;

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum Operation {
    Delete,
    /// Deletes every version, delete marker and incomplete upload.
    Empty,
    /// Aborts every incomplete upload.
    Abort,
    Restore,
    Rewind,
    Copy,
    Move,
    Rename,
    /// Has only a preview, which ends with the link to the archive.
    Zip,
}

/// How the page counts a task. With doc comments on the variants, the schema of [`BulkProgress::counts`] would not list its keys.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum Effect {
    // The operation's main effect on an object or a version.
    Changed,
    // A move finds an identical copy at the destination, and only deletes the original.
    Finished,
    // A rewind deletes a newer object, which adds a delete marker if the bucket has versioning.
    Hidden,
    // A delete marker is removed.
    Marker,
    Aborted,
    // A move has made the copy, but could not delete the original.
    Copied,
    // The order matters: the effects above count as changes, and those from here on do not.
    Unchanged,
    // Another object is in the way, or a client has written the key meanwhile.
    Skipped,
    Failed,
}

/// What an operation does with one entry.
struct Task {
    entry: Entry,
    effect: Effect,
    change: Change,
}

impl Task {
    fn none(entry: Entry, effect: Effect) -> Self {
        Self { entry, effect, change: Change::Nothing }
    }

    fn remove(entry: Entry) -> Self {
        if entry.is_upload() {
            return Self { entry, effect: Effect::Aborted, change: Change::Abort };
        }
        let effect = if entry.is_marker() { Effect::Marker } else { Effect::Changed };
        let change = Change::DeleteVersion(entry.version.clone());
        Self { entry, effect, change }
    }
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent of each other")]
struct BulkProgress {
    #[schemars(skip)]
    cursor: Cursor,
    /// Whether emptying a bucket has reached its second scan.
    is_second_scan: bool,
    /// For a rewind, the catalog's sequence number at its start, and its position.
    #[schemars(skip)]
    rewind: Option<(u64, Option<String>)>,
    /// Whether the bucket's history may lack versions that a rewind needs.
    may_be_incomplete: bool,
    /// For an administrator's rewind to an earlier time, the time from which the bucket has every version. In ISO 8601.
    complete_since: Option<String>,
    /// For an administrator's rewind, the number of keys whose version of that time may be gone.
    #[serde(default)]
    uncertain: u64,
    /// In Unix milliseconds.
    started: u64,
    /// Whether a step was sent again. The counts then lack what its first attempt has changed.
    was_repeated: bool,
    counts: BTreeMap<Effect, u64>,
    /// The size of what is counted as [`Effect::Changed`].
    bytes: u64,
    /// The first names that are affected.
    examples: Vec<String>,
    /// The first names that were skipped or have failed, with the reason.
    problems: Vec<(String, String)>,
    /// The first folders at the destination that exist already.
    #[serde(default)]
    merged: Vec<String>,
    // The key here is the user's access key, which may lack the permission to list or read objects at the destination.
    /// Whether the key could not find out if a new name is free.
    #[serde(default)]
    has_unchecked_names: bool,
    #[serde(default)]
    #[schemars(skip)]
    space: space::Space,
}

impl BulkProgress {
    fn record(&mut self, name: &str, task: &Task, outcome: Outcome<()>) {
        let effect = match &outcome {
            Ok(()) => task.effect,
            Err(problem) if problem.status == StatusCode::PRECONDITION_FAILED => Effect::Skipped,
            Err(problem) if problem.status == change::ONLY_COPIED => Effect::Copied,
            Err(_) => Effect::Failed,
        };
        let count = self.counts.entry(effect).or_default();
        *count = count.saturating_add(1);
        if effect == Effect::Changed {
            self.bytes = self.bytes.saturating_add(task.entry.size.unwrap_or(0));
        }
        match outcome {
            Err(problem) if self.problems.len() < PROBLEMS_MAX => self.problems.push((name.to_owned(), problem.message)),
            Ok(()) if effect < Effect::Unchanged && self.examples.len() < EXAMPLES_MAX => self.examples.push(name.to_owned()),
            _ => {}
        }
    }

    fn changes(&self) -> u64 {
        self.counts.range(..Effect::Unchanged).fold(0, |sum, (_, count)| sum.saturating_add(*count))
    }
}

/// One request of an operation.
struct Step<'a> {
    bucket: &'a InBucket<'a>,
    selection: Selection,
    progress: BulkProgress,
    /// `false` for a preview.
    applies: bool,
    /// The number of entries to list.
    limit: usize,
}

impl Step<'_> {
    fn continues(&self) -> bool {
        !self.selection.is_finished(&self.progress.cursor) && (self.applies || self.progress.changes() < PREVIEW_MAX)
    }

    async fn entries(&mut self) -> Outcome<Vec<Entry>> {
        self.selection.entries(self.bucket, &mut self.progress.cursor, self.limit).await
    }

    /// Lists the entries of this step, and plans a task for each.
    async fn plan(
        &mut self,
        operation: Operation,
        destination: Option<&transfer::Destination<'_>>,
        only_prepares: bool,
    ) -> Outcome<Vec<Task>> {
        if operation == Operation::Rewind {
            // A rewind fixes its starting point even in a step that only prepares.
            return Box::pin(undo::rewind(self, only_prepares)).await;
        }
        if only_prepares {
            return Ok(Vec::new());
        }
        if let Some(destination) = destination {
            return Box::pin(destination.plan(self)).await;
        }
        match operation {
            Operation::Restore => undo::restore(self).await,
            Operation::Empty if self.applies => self.empty().await,
            Operation::Zip => {
                let entries = self.entries().await?;
                Ok(archived(self.bucket, entries).await)
            }
            // This leaves `Delete`, `Abort` and the preview of `Empty`. `Copy`, `Move` and `Rename` have a destination, so they
            // have returned above.
            _ => Ok(self.entries().await?.into_iter().map(Task::remove).collect()),
        }
    }

    /// Plans a step of emptying a bucket. A key's newest delete marker is removed in a second scan, if it hides nothing.
    /// Otherwise a lock or an interruption would bring a deleted object back.
    async fn empty(&mut self) -> Outcome<Vec<Task>> {
        if self.progress.is_second_scan {
            let keys =
                self.selection.histories(self.bucket, &mut self.progress.cursor, self.limit, |row| !row.is_marker()).await?;
            return Ok(keys.into_iter().filter(|key| key.wanted.is_none()).map(|key| Task::remove(key.newest)).collect());
        }
        let entries = self.entries().await?;
        if self.selection.is_finished(&self.progress.cursor) {
            self.progress.cursor = Cursor::default();
            self.progress.is_second_scan = true;
        }
        Ok(entries.into_iter().filter(|entry| !(entry.is_marker() && entry.latest)).map(Task::remove).collect())
    }
}

/// Does the step after the field `progress`, or the first one.
///
/// With the field `prepare`, the first step changes nothing. The browser then has the start time, which Undo needs, even if the
/// response to the first change is lost.
pub async fn step(bucket: &InBucket<'_>, operation: &str) -> Outcome<impl Values> {
    let operation = serde_json::from_value(operation.into()).map_err(|_| Problem::no_page())?;
    let fields = bucket.fields;
    let selection = select(bucket, operation)?;
    let applies = fields.has("apply") && operation != Operation::Zip;
    if applies && operation == Operation::Empty && fields.typed("confirmation") != Some(bucket.name) {
        return Err(Problem::invalid(format!("Enter the bucket's name, {}, to empty it.", bucket.name)));
    }
    let progress = fields.parsed("progress", |text| serde_json::from_str(text))?;
    let only_prepares = progress.is_none() && fields.has("prepare");
    let mut progress =
        progress.unwrap_or_else(|| BulkProgress { started: bucket.user.visit.console.now_ms(), ..BulkProgress::default() });
    progress.was_repeated |= fields.has("repeat");
    let limit = if applies { CHANGES_PER_STEP } else { listing::ENTRIES_MAX };
    let mut step = Step { bucket, selection, progress, applies, limit };

    let destination = transfer::Destination::of(bucket, operation, &step.selection).await?;
    let tasks = step.plan(operation, destination.as_ref(), only_prepares).await?;
    let outcomes = if applies {
        let target = destination.as_ref().map_or(bucket, |destination| &destination.bucket);
        change::apply(bucket, target, &tasks).await?
    } else {
        tasks.iter().map(|task| task.change.foreseen()).collect()
    };
    for (task, outcome) in tasks.iter().zip(outcomes) {
        step.progress.record(step.selection.relative(&task.entry.key), task, outcome);
    }
    let space = match &destination {
        Some(destination) if !applies && !step.continues() => Box::pin(destination.space(&step)).await?,
        _ => None,
    };
    Ok(values! { space, ..report(step, operation, destination.as_ref())? })
}

fn select(bucket: &InBucket<'_>, operation: Operation) -> Outcome<Selection> {
    // An unversioned bucket is emptied by object, so that the key needs no permission to list or delete versions.
    let is_unversioned =
        || bucket.allowed(Action::GetBucketVersioning).is_some_and(|stored| stored.versioning == Versioning::Unversioned);
    let kind = match operation {
        Operation::Restore | Operation::Rewind => Kind::Versions,
        Operation::Empty if !is_unversioned() => Kind::Versions,
        Operation::Abort => Kind::Uploads,
        _ => Kind::Objects,
    };
    let mut selection = Selection::of(bucket, kind)?;
    if selection.is_whole && matches!(operation, Operation::Delete | Operation::Copy | Operation::Move | Operation::Rename) {
        return Err(Problem::invalid("Select objects or folders first."));
    }
    // A deleted object is in no listing, so a rewind also takes a typed name.
    let only = bucket.fields.exact("only");
    if operation == Operation::Rewind && selection.is_whole && !only.is_empty() {
        selection.items = vec![Item { kind, key: format!("{}{only}", selection.base), is_folder: false }];
        selection.is_whole = false;
    }
    if operation == Operation::Empty && bucket.offers(Action::ListBucketMultipartUploads, "") {
        let uploads: Vec<_> = selection.items.iter().map(|item| Item { kind: Kind::Uploads, ..item.clone() }).collect();
        selection.items.extend(uploads);
    }
    Ok(selection)
}

async fn archived(bucket: &InBucket<'_>, entries: Vec<Entry>) -> Vec<Task> {
    let mut tasks = Vec::new();
    for entry in entries {
        let change = if bucket.offers_after_yield(Action::GetObject, &entry.key).await {
            Change::Nothing
        } else {
            Change::Refused(StatusCode::FORBIDDEN, "Your key cannot read it.")
        };
        tasks.push(Task { entry, effect: Effect::Changed, change });
    }
    tasks
}

fn report(step: Step<'_>, operation: Operation, destination: Option<&transfer::Destination<'_>>) -> Outcome<impl Values + use<>> {
    let continues = step.continues();
    let Step { bucket, selection, progress, applies, .. } = step;
    let changes = progress.changes();
    let is_finished = selection.is_finished(&progress.cursor);
    let link = if operation == Operation::Zip { Some(archive::link(bucket, &selection, changes)?) } else { None };
    Ok(values! {
        operation, applies, changes, finished: is_finished,
        next: continues.then(|| json!(progress).to_string()), started: cairn_s3::text::date::iso8601_string(progress.started), link,
        name: bucket.name.to_owned(), url: bucket.url(), folder: selection.base, whole: selection.is_whole, progress,
        destination: destination.map(transfer::Destination::describe), uses_kept: bucket.rewinder.is_some(),
        versioned: bucket.allowed(Action::GetBucketVersioning).is_some_and(|found| found.versioning == Versioning::Enabled),
    })
}
