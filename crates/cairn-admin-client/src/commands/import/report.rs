//! What `cairn admin import` prints: the plan, the progress and the comparison with the source.

use std::fmt::Write as _;

use cairn_admin_api::{Import, ImportPhase, ImportPlan, ImportedKey};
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
    for Planned { bucket, plan } in buckets {
        text += &lines(bucket, plan.notes.iter().cloned().chain(plan.keys.iter().map(key_line)));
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

pub fn notes(imports: &[Import]) -> String {
    imports.iter().map(|import| lines(&import.bucket, import.notes.iter().cloned())).collect()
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

/// The state of some imports.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    pub items: Vec<Reported>,
    pub source_can_be_turned_off: bool,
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
        (!parts.is_empty()).then(|| format!("Not everything is imported: {}.", parts.join(", ")))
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
        for Reported { import, keys, more_keys } in &self.items {
            let more = more_keys.then(|| "`cairn admin import status --all-keys` lists more keys".to_owned());
            text += &lines(
                &import.bucket,
                import.error.iter().chain(&import.notes).cloned().chain(keys.iter().map(key_line)).chain(more),
            );
        }
        let is_copied = |item: &Reported| item.import.up_to_date && item.import.phase == ImportPhase::Copying;
        text + match self.items.as_slice() {
            [] => "",
            _ if self.source_can_be_turned_off => "These buckets are complete. For them, the source can be turned off.\n",
            items if items.iter().all(is_copied) && self.problem().is_none() => {
                "The copy has caught up. Stop all writes to the source, then run `cairn admin import switch`.\n"
            }
            _ => "Do not turn off the source yet.\n",
        }
    }
}
