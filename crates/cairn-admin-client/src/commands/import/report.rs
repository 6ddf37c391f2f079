//! What `cairn admin import` prints: the plan, the progress and the comparison with the source.

use std::fmt::Write as _;

use cairn_admin_api::{Import, ImportPhase, ImportPlan, ImportedKey, RemoteBuckets};
use serde::Serialize;

use crate::progress::{Progress, percent};
use crate::render::{bytes, count, number, row, table_of};

/// The plan of one bucket, summed over its pages.
#[derive(Serialize)]
pub struct Planned {
    pub bucket: String,
    #[serde(flatten)]
    pub plan: ImportPlan,
}

impl Planned {
    pub fn add(&mut self, page: ImportPlan) {
        let total = &mut self.plan;
        total.versions += page.versions;
        total.delete_markers += page.delete_markers;
        total.bytes = total.bytes.saturating_add(page.bytes);
        total.checked_versions += page.checked_versions;
        total.keys.extend(page.keys);
        total.notes.extend(page.notes);
        (total.problem, total.next) = (total.problem.take().or(page.problem), page.next);
    }
}

pub fn plan(buckets: &[Planned]) -> String {
    let mut text = table_of(buckets, "", ["BUCKET", "VERSIONS", "DELETE MARKERS", "SIZE"], |Planned { bucket, plan }| {
        row([bucket, &number(plan.versions), &number(plan.delete_markers), &bytes(plan.bytes)])
    });
    text += &bucket_notes(&buckets.iter().map(|Planned { bucket, plan }| (&**bucket, &*plan.notes)).collect::<Vec<_>>());
    for Planned { bucket, plan } in buckets {
        text += &lines(bucket, plan.keys.iter().map(key_line));
    }
    let sum = |field: fn(&ImportPlan) -> u64| buckets.iter().map(|bucket| field(&bucket.plan)).sum::<u64>();
    let (versions, checked) = (sum(|plan| plan.versions), sum(|plan| plan.checked_versions));
    let _ = writeln!(text, "In all {}, {}.", count(versions, "version", "versions"), bytes(sum(|plan| plan.bytes)));
    if checked < versions {
        let _ = writeln!(text, "Only {} of them were checked for SSE-C and archiving; --check-all checks all.", number(checked));
    }
    text
}

/// The source's texts may contain control characters.
fn lines(bucket: &str, texts: impl Iterator<Item = String>) -> String {
    texts.fold(String::new(), |all, text| all + bucket + ": " + text.replace(char::is_control, " ").trim_end_matches('.') + ".\n")
}

/// A note that several buckets all have is printed once.
fn bucket_notes(buckets: &[(&str, &[String])]) -> String {
    let first = buckets.first().filter(|_| buckets.len() > 1).map_or(&[][..], |(_, notes)| notes);
    let common: Vec<_> = first.iter().filter(|note| buckets.iter().all(|(_, notes)| notes.contains(note))).cloned().collect();
    let own = buckets.iter().map(|(bucket, notes)| lines(bucket, notes.iter().filter(|note| !common.contains(note)).cloned()));
    own.collect::<String>() + &lines("Every bucket", common.into_iter())
}

pub fn notes<'a>(imports: impl IntoIterator<Item = &'a Import>) -> String {
    bucket_notes(&imports.into_iter().map(|import| (&*import.bucket, &*import.notes)).collect::<Vec<_>>())
}

fn key_line(key: &ImportedKey) -> String {
    let changed = key.changed.then_some("it changed on the source after the switch");
    let unverified = key.unverified.then_some("no checksum or ETag verifies its data");
    let findings = [key.failure.as_deref(), key.unreadable.as_deref(), changed, unverified];
    format!("{:?}: {}", key.key, findings.into_iter().flatten().collect::<Vec<_>>().join("; "))
}

/// Shows the progress of some imports as one.
pub fn show(progress: &mut Progress, imports: &[Import]) {
    let total = imports.iter().map(|import| import.source_bytes).sum::<Option<u64>>();
    let copied: u64 = imports.iter().map(|import| import.bytes.min(import.source_bytes.unwrap_or(u64::MAX))).sum();
    let seen = |import: &Import| import.last_pass.filter(|_| import.up_to_date).or(import.pass).unwrap_or_default().versions;
    let (compared, versions) =
        (imports.iter().map(seen).sum(), imports.iter().map(|import| import.source_versions).sum::<Option<u64>>());
    match imports.iter().find_map(|import| import.error.as_ref().map(|error| (&import.bucket, error))) {
        Some((bucket, error)) => progress.show(&format!("Retrying {bucket}: {error}"), None),
        None if total.is_some_and(|total| copied >= total) => {
            let message = format!("Comparing with the source: {}.", count(compared, "version", "versions"));
            progress.show(&message, versions.and_then(|versions| percent(compared, versions)));
        }
        None => {
            let of = total.map(|total| format!(" of {}", bytes(total))).unwrap_or_default();
            progress.show(&format!("Copied {}{of}.", bytes(copied)), total.and_then(|total| percent(copied, total)));
        }
    }
}

/// An import with its reported keys.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Reported {
    #[serde(flatten)]
    pub import: Import,
    pub keys: Vec<ImportedKey>,
    pub more_keys: bool,
}

impl Reported {
    pub fn key_lines(&self) -> String {
        let more = self.more_keys.then(|| "`cairn admin import status --all-keys` lists more keys".to_owned());
        lines(&self.import.bucket, self.keys.iter().map(key_line).chain(more))
    }
}

/// The buckets that a remote has now.
#[derive(Serialize)]
pub struct Coverage {
    pub remote: String,
    #[serde(flatten)]
    pub buckets: Option<RemoteBuckets>,
    /// Why they are unknown.
    pub error: Option<String>,
}

impl Coverage {
    pub fn problem(&self) -> Option<String> {
        let remote = &self.remote;
        match (&self.buckets, &self.error) {
            (Some(buckets), _) if buckets.left_out.is_empty() => None,
            (Some(RemoteBuckets { left_out, .. }), _) => Some(format!(
                "These buckets of {remote} are not imported: {}. Import each with `cairn admin import start {remote}/BUCKET`, or \
                 leave it out with `cairn admin import accept {remote}/BUCKET`.",
                left_out.join(", ").replace(char::is_control, " ")
            )),
            (None, error) => Some(format!("It is unknown whether {remote} has other buckets: {}", error.as_deref()?)),
        }
    }
}

/// The state of some imports.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    pub items: Vec<Reported>,
    pub source_can_be_turned_off: bool,
    /// Empty if the command names a bucket or a tenant.
    pub remotes: Vec<Coverage>,
}

impl Report {
    /// Why the last pass was not a success.
    pub fn problem(&self) -> Option<String> {
        let imports = || self.items.iter().map(|item| &item.import);
        if let Some(import) = imports().find(|import| import.blocked) {
            return Some(format!("The import of {} is blocked: {}", import.bucket, import.error.as_deref().unwrap_or_default()));
        }
        let sum = |field: fn(cairn_admin_api::ImportPass) -> u64| {
            imports().filter_map(|import| import.last_pass).map(field).sum::<u64>()
        };
        let counts = [
            (sum(|pass| pass.failed_keys), "failed"),
            (sum(|pass| pass.unreadable_keys), "could not be read in full"),
            (sum(|pass| pass.changed_keys), "changed on the source after the switch"),
        ];
        let parts: Vec<_> = counts
            .iter()
            .filter(|(keys, _)| *keys > 0)
            .map(|(keys, what)| format!("{} {what}", count(*keys, "key", "keys")))
            .collect();
        let keys = (!parts.is_empty()).then(|| format!("Not everything is imported: {}.", parts.join(", ")));
        let buckets = imports().filter_map(|import| Some(format!("{}: {}.", import.bucket, import.problem.as_ref()?)));
        let all = keys.into_iter().chain(buckets).chain(self.remotes.iter().filter_map(Coverage::problem));
        all.reduce(|all, problem| format!("{all} {problem}"))
    }

    pub fn text(&self) -> String {
        let headings = ["SOURCE", "TENANT", "PHASE", "VERSIONS HERE", "SIZE HERE", "ON THE SOURCE", "PASS"];
        let mut text = table_of(&self.items, "No imports.\n", headings, |Reported { import, .. }| {
            let source = import
                .source_versions
                .zip(import.source_bytes)
                .map(|(versions, size)| format!("{}, {}", number(versions), bytes(size)));
            let pass = match import {
                Import { blocked: true, .. } => "blocked",
                Import { error: Some(_), .. } => "retrying",
                Import { up_to_date: true, .. } => "finished",
                _ => "running",
            };
            let (name, phase) = (format!("{}/{}", import.remote, import.bucket), format!("{:?}", import.phase).to_lowercase());
            row([
                &name,
                &import.tenant,
                &phase,
                &number(import.versions),
                &bytes(import.bytes),
                source.as_deref().unwrap_or("-"),
                pass,
            ])
        });
        text += &notes(self.items.iter().map(|item| &item.import));
        for item in &self.items {
            let Import { bucket, error, problem, accepted_keys, .. } = &item.import;
            let accepted = (*accepted_keys > 0).then(|| format!("{} accepted", count(*accepted_keys, "key was", "keys were")));
            text += &(lines(bucket, error.iter().chain(problem).cloned().chain(accepted)) + &item.key_lines());
        }
        for coverage in &self.remotes {
            let accepted = coverage.buckets.iter().flat_map(|buckets| &buckets.accepted);
            text.extend(accepted.map(|bucket| lines(bucket, std::iter::once("It was accepted as left out".to_owned()))));
            text.extend(coverage.problem().map(|problem| problem + "\n"));
        }
        let uncounted = self.items.iter().filter(|item| item.import.source_count.is_none()).count() as u64;
        if self.source_can_be_turned_off && uncounted > 0 {
            let _ =
                writeln!(text, "For {}, the source has no current count to compare with.", count(uncounted, "bucket", "buckets"));
        }
        let is_copied = |item: &Reported| item.import.up_to_date && item.import.phase == ImportPhase::Copying;
        text + match self.items.as_slice() {
            [] => "",
            _ if self.source_can_be_turned_off && !self.remotes.is_empty() => {
                "Every bucket that the remote's key can see is complete or accepted, so the source can be turned off.\n"
            }
            _ if self.source_can_be_turned_off => "These buckets are complete. For them, the source can be turned off.\n",
            items if items.iter().all(is_copied) && self.problem().is_none() => {
                "The copy has caught up. Stop all writes to the source, then run `cairn admin import switch`.\n"
            }
            _ => "Do not turn off the source yet.\n",
        }
    }
}
