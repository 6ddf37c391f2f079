//! Plans a copy, a move or a rename. None of them replaces an object.

use http::{Method, StatusCode};

use super::change::{Change, Existing};
use super::{Effect, Operation, Step, Task};
use crate::reply::{Outcome, Problem};
use crate::user::listing::Entry;
use crate::user::selection::Selection;
use crate::user::{InBucket, folder};

/// Where the selection goes: the start `from` of each key becomes `to`.
pub struct Destination<'a> {
    pub bucket: InBucket<'a>,
    from: String,
    to: String,
    keeps_source: bool,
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
                let parent = folder::split(item.key.strip_suffix(slash).unwrap_or_default()).0;
                (source.name, item.key.clone(), format!("{parent}{name}{slash}"))
            }
            (Operation::Rename, _) => return Err(Problem::invalid("Select one object or folder to rename.")),
            (Operation::Copy | Operation::Move, _) => {
                (fields.required("bucket")?, selection.base.clone(), typed_folder(fields.typed("destination"))?)
            }
            _ => return Ok(None),
        };
        let bucket = source.user.find_bucket(name).await?;
        if bucket.request(Method::HEAD).send().await.is_err_and(|problem| problem.status == StatusCode::NOT_FOUND) {
            return Err(Problem::new(StatusCode::NOT_FOUND, format!("There is no bucket named {name}.")));
        }
        let destination = Self { bucket, from, to, keeps_source: operation == Operation::Copy };
        // An alias is another name of the same bucket.
        if destination.bucket.found.as_ref().map(|found| found.id) == source.found.as_ref().map(|found| found.id) {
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
            let mut folders = selection.items.iter().filter(|other| other.is_folder).map(|other| &other.key);
            if let Some(folder) = folders.find(|folder| new.starts_with(*folder) || item.is_folder && folder.starts_with(&new)) {
                return Err(Problem::invalid(format!("The destination overlaps the selected folder {folder}. Choose another.")));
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
        let task = |entry: Entry| {
            let key = self.new_key(&entry.key);
            let change = if self.keeps_source { Change::Copy(key, Existing::None) } else { Change::Move(key) };
            Task { entry, effect: Effect::Changed, change }
        };
        Ok(step.entries().await?.into_iter().map(task).collect())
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
