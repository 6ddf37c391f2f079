//! Plans a copy, a move or a rename. None of them replaces an object.

use cairn_policy::Action;
use cairn_types::ObjectKey;
use futures::{StreamExt as _, stream};
use http::{Method, StatusCode};

use super::change::{Change, Existing, REQUESTS_AT_ONCE};
use super::occupants::{self, Occupant};
use super::{Effect, Operation, PROBLEMS_MAX, Step, Task};
use crate::reply::{Outcome, Problem};
use crate::user::listing::{Entry, Kind, Query};
use crate::user::selection::Selection;
use crate::user::{InBucket, folder};
use crate::values::Values;

const TAKEN: &str = "This name exists already, and its object is not a copy of this one. Both stay as they are.";
const SELECTED: &str = "Its new name belongs to another selected object. Move that one first.";

/// Where the selection goes: the start `from` of each key becomes `to`.
pub struct Destination<'a> {
    pub bucket: InBucket<'a>,
    from: String,
    to: String,
    keeps_source: bool,
    is_source_bucket: bool,
}

impl<'a> Destination<'a> {
    /// Returns `None` for an operation that has no destination.
    pub async fn of(source: &InBucket<'a>, operation: Operation, selection: &Selection) -> Outcome<Option<Self>> {
        let fields = source.fields;
        let (name, from, to) = match (operation, selection.items.as_slice()) {
            (Operation::Rename, [item]) => {
                let name = fields.required("name")?.trim_end_matches('/');
                if name.contains('/') || matches!(name, "" | "." | "..") {
                    return Err(Problem::invalid("Enter a name without slashes. To change the folder, use Move."));
                }
                let slash = if item.key.ends_with('/') { "/" } else { "" };
                let (parent, _) = folder::split(item.key.strip_suffix(slash).unwrap_or_default());
                (source.name, item.key.clone(), format!("{parent}{name}{slash}"))
            }
            (Operation::Rename, _) => return Err(Problem::invalid("Select one object or folder to rename.")),
            (Operation::Copy | Operation::Move, _) => {
                (fields.required("bucket")?, selection.base.clone(), typed_folder(fields.typed("destination"))?)
            }
            _ => return Ok(None),
        };
        if source.user.is_temporary && name != source.name {
            return Err(Problem::forbidden("The temporary key works only in this bucket. Sign in with an access key for both."));
        }
        let bucket = source.user.find_bucket(name).await?;
        if bucket.request(Method::HEAD).send().await.is_err_and(|problem| problem.status == StatusCode::NOT_FOUND) {
            return Err(Problem::new(StatusCode::NOT_FOUND, format!("There is no bucket named {name}.")));
        }
        // An alias is another name of the same bucket.
        let is_source_bucket = bucket.found.as_ref().map(|found| found.id) == source.found.as_ref().map(|found| found.id);
        let destination = Self { bucket, from, to, keeps_source: operation == Operation::Copy, is_source_bucket };
        if is_source_bucket {
            destination.check_overlap(selection)?;
        }
        Ok(Some(destination))
    }

    /// Refuses a destination in which the scan would find its own copies.
    fn check_overlap(&self, selection: &Selection) -> Outcome<()> {
        if self.from == self.to {
            return Err(Problem::invalid("The destination is the same as the source. Change it."));
        }
        for item in &selection.items {
            let new = self.new_key(&item.key);
            for other in selection.items.iter().filter(|other| other.is_folder) {
                let folder = &other.key;
                if new.starts_with(folder) || (item.is_folder && folder.starts_with(&new)) {
                    return Err(Problem::invalid(format!(
                        "The destination overlaps the selected folder {folder}. Choose another."
                    )));
                }
            }
        }
        Ok(())
    }

    fn new_key(&self, key: &str) -> String {
        format!("{}{}", self.to, key.strip_prefix(&self.from).unwrap_or(key))
    }

    pub fn describe(&self) -> String {
        format!("{}/{}", self.bucket.name, self.to)
    }

    pub async fn plan(&self, step: &mut Step<'_>) -> Outcome<Vec<Task>> {
        if !step.applies && !step.bucket.fields.has("progress") {
            step.progress.merged = self.existing_folders(&step.selection).await;
        }
        let with_key = |entry: Entry| {
            let key = self.new_key(&entry.key);
            (entry, key)
        };
        let moves: Vec<_> = step.entries().await?.into_iter().map(with_key).collect();
        // Skipping such an object would split its folder, so the whole operation is refused.
        if let Some((entry, key)) = moves.iter().find(|(_, key)| key.len() > ObjectKey::LENGTH_MAX) {
            return Err(Problem::invalid(format!(
                "The new name of \"{:.64}\" would have {} bytes with its folders, and the limit is {}. Choose a shorter one.",
                entry.key,
                key.len(),
                ObjectKey::LENGTH_MAX
            )));
        }
        let occupants = occupants::find(step.bucket, &self.bucket, &moves).await;
        step.progress.has_unchecked_names |= occupants.iter().any(|occupant| matches!(occupant, Occupant::Unknown));
        let mut tasks = Vec::with_capacity(moves.len());
        for ((entry, key), occupant) in moves.into_iter().zip(&occupants) {
            tasks.push(self.task(&step.selection, entry, key, occupant));
        }
        step.progress.space.add(&tasks);
        Ok(tasks)
    }

    /// Decides what happens to one entry, whose new `key` has this occupant.
    fn task(&self, selection: &Selection, entry: Entry, key: String, occupant: &Occupant) -> Task {
        let moves_within_bucket = self.is_source_bucket && !self.keeps_source;
        let is_moved_too = moves_within_bucket && selection.items.iter().any(|item| item.key == key);
        let (effect, change) = match occupant {
            _ if is_moved_too => (Effect::Skipped, Change::Refused(StatusCode::PRECONDITION_FAILED, SELECTED)),
            Occupant::Other => (Effect::Skipped, Change::Refused(StatusCode::PRECONDITION_FAILED, TAKEN)),
            Occupant::Copy(_) if self.keeps_source => (Effect::Unchanged, Change::Nothing),
            Occupant::Copy(_) => (Effect::Finished, Change::Finish(key)),
            _ if self.keeps_source => (Effect::Changed, Change::Copy(key, Existing::None)),
            _ => (Effect::Changed, Change::Move(key)),
        };
        Task { entry, effect, change }
    }

    /// The first folders into which a selected folder would be merged.
    async fn existing_folders(&self, selection: &Selection) -> Vec<String> {
        let existing = async |prefix: String| {
            let listing = Query { kind: Kind::Objects, prefix: &prefix, has_folders: false }.page(&self.bucket, None, 1).await;
            let exists = listing.is_ok_and(|listing| !listing.entries.is_empty());
            if exists { Some(prefix) } else { None }
        };
        let folders = selection.items.iter().filter(|item| item.is_folder);
        let lookups: Vec<_> = folders.map(|item| existing(self.new_key(&item.key))).collect();
        let found: Vec<_> = stream::iter(lookups).buffered(REQUESTS_AT_ONCE).collect().await;
        found.into_iter().flatten().take(PROBLEMS_MAX).collect()
    }

    /// The room that the previewed tasks need. Only a key that may write to the destination learns about its quotas.
    pub async fn space(&self, step: &Step<'_>) -> Outcome<Option<impl Values + use<>>> {
        for item in &step.selection.items {
            if self.bucket.offers_after_yield(Action::PutObject, &self.new_key(&item.key)).await {
                let source = if self.keeps_source { None } else { Some(step.bucket) };
                return step.progress.space.check(source, &self.bucket).await;
            }
        }
        Ok(None)
    }
}

/// Reads `a/b`, `/a/b/` and `a/b/` as the same folder. No text means the top of the bucket.
fn typed_folder(text: Option<&str>) -> Outcome<String> {
    let path = text.unwrap_or_default().trim_matches('/');
    if path.contains("://") || path.split('/').any(|segment| matches!(segment, "." | "..")) {
        return Err(Problem::invalid("Enter the folder's full path in the bucket, such as reports/2027/."));
    }
    Ok(if path.is_empty() { String::new() } else { format!("{path}/") })
}
