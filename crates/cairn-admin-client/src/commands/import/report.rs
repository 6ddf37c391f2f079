//! What `cairn admin import` prints: the plan, the progress and the comparison with the source.

use std::collections::HashMap;
use std::fmt::Write as _;

use cairn_admin_api::{Import, ImportPhase, ImportPlan, ImportedKey, RemoteBuckets, RemovedCopies};
use serde::Serialize;

use crate::progress::{Progress, percent};
use crate::render::{bytes, count, number, row, table_of};

/// How many changing keys, or buckets of other imports, a sentence names.
const NAMES_SHOWN: usize = 20;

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
        total.metadata_bytes += page.metadata_bytes;
        total.imported_bytes = total.imported_bytes.or(page.imported_bytes);
        total.object_lock |= page.object_lock;
        total.default_retention_days = total.default_retention_days.or(page.default_retention_days);
        total.checked_versions += page.checked_versions;
        total.keys.extend(page.keys);
        total.notes.extend(page.notes);
        total.problem = total.problem.take().or(page.problem);
        total.next = page.next;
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
    let versions = sum(|plan| plan.versions);
    let checked = sum(|plan| plan.checked_versions);
    let _ = writeln!(text, "In all {}, {}.", count(versions, "version", "versions"), bytes(sum(|plan| plan.bytes)));
    if checked < versions {
        let _ = writeln!(text, "Only {} of them were checked for SSE-C and archiving; --check-all checks all.", number(checked));
    }
    text
}

/// Formats each text as a line `BUCKET: TEXT.`, without the control characters that a text from the source may contain.
fn lines(bucket: &str, texts: impl Iterator<Item = String>) -> String {
    let mut lines = String::new();
    for text in texts {
        let _ = writeln!(lines, "{bucket}: {}.", text.replace(char::is_control, " ").trim_end_matches('.'));
    }
    lines
}

/// A note, and the buckets that have it.
struct SharedNote<'a> {
    text: &'a str,
    buckets: Vec<&'a str>,
}

/// Prints each note once, with the buckets that have it. The rarest notes come last, where the reader notices them.
fn bucket_notes(buckets: &[(&str, &[String])]) -> String {
    let mut notes = Vec::<SharedNote<'_>>::new();
    let mut positions = HashMap::<&str, usize>::new();
    for &(bucket, own_notes) in buckets {
        for text in own_notes.iter().map(String::as_str) {
            if let Some(&position) = positions.get(text) {
                notes[position].buckets.push(bucket);
            } else {
                positions.insert(text, notes.len());
                notes.push(SharedNote { text, buckets: vec![bucket] });
            }
        }
    }
    notes.sort_by_key(|note| std::cmp::Reverse(note.buckets.len()));
    let mut text = String::new();
    for note in notes {
        let applies_to_all = buckets.len() > 1 && note.buckets.len() == buckets.len();
        let subject = if applies_to_all { "Every bucket".to_owned() } else { note.buckets.join(", ") };
        text += &lines(&subject, std::iter::once(note.text.to_owned()));
    }
    text
}

pub fn warnings(refusals: &[String]) -> String {
    lines("Warning", refusals.iter().cloned())
}

fn first_names(names: &[String]) -> String {
    let more = names.len().saturating_sub(NAMES_SHOWN);
    let shown = names[..names.len() - more].join(", ");
    if more > 0 { format!("{shown} and {} more", number(more as u64)) } else { shown }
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
    let undecided = imports.iter().find(|import| !import.up_to_date && import.problem.is_some());
    if let Some(Import { bucket, problem: Some(problem), .. }) = undecided {
        return progress.show(&format!("{bucket}: {problem}."), None);
    }
    if let Some(Import { bucket, error: Some(error), .. }) = imports.iter().find(|import| import.error.is_some()) {
        return progress.show(&format!("Retrying {bucket}: {error}"), None);
    }
    let total = imports.iter().map(|import| import.source_bytes).sum::<Option<u64>>();
    let copied: u64 = imports.iter().map(|import| import.bytes.min(import.source_bytes.unwrap_or(u64::MAX))).sum();
    match total {
        None => progress.show(&format!("Copied {}.", bytes(copied)), None),
        Some(total) if copied < total => {
            progress.show(&format!("Copied {} of {}.", bytes(copied), bytes(total)), percent(copied, total));
        }
        Some(_) => show_comparison(progress, imports),
    }
}

/// Shows how many versions the passes have seen, once all bytes are copied.
fn show_comparison(progress: &mut Progress, imports: &[Import]) {
    let seen = |import: &Import| match import.last_pass {
        Some(last) if import.up_to_date => last.versions,
        _ => import.pass.unwrap_or_default().versions,
    };
    let compared: u64 = imports.iter().map(seen).sum();
    let versions = imports.iter().map(|import| import.source_versions).sum::<Option<u64>>();
    let message = format!("Comparing with the source: {}.", count(compared, "version", "versions"));
    progress.show(&message, versions.and_then(|versions| percent(compared, versions)));
}

/// How much a reported key matters. The most severe variant sorts first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    Failed,
    /// The key is unreadable or has changed, and no administrator has accepted that.
    Open,
    Accepted,
    Unverified,
}

impl Severity {
    pub fn of(key: &ImportedKey) -> Self {
        match key {
            ImportedKey { failure: Some(_), .. } => Self::Failed,
            ImportedKey { accepted: true, .. } => Self::Accepted,
            _ if key.changed || key.unreadable.is_some() => Self::Open,
            _ => Self::Unverified,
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
    #[serde(skip)]
    pub lists_all: bool,
}

impl Reported {
    fn keys_of(&self, severity: Severity) -> impl Iterator<Item = String> {
        self.keys.iter().filter(move |key| Severity::of(key) == severity).map(key_line)
    }

    /// The lines that need no action: those about unverified, changing and accepted keys.
    pub fn remarks(&self) -> String {
        let Import { bucket, accepted_keys, changing_keys, last_pass, pass, .. } = &self.import;
        // Without `--all-keys`, one summary replaces the lines on unverified keys.
        let mut remarks: Vec<_> = self.keys_of(Severity::Unverified).collect();
        if !self.lists_all {
            let counted = last_pass.or(*pass).unwrap_or_default().unverified_keys;
            let unverified = counted.max(remarks.len() as u64);
            let advice = "`cairn admin import status --all-keys` lists them";
            let summary = format!(
                "{} copied, but no checksum or ETag verifies the data; {advice}",
                count(unverified, "key was", "keys were")
            );
            remarks = if unverified > 0 { vec![summary] } else { Vec::new() };
        }
        if !changing_keys.is_empty() {
            let or_more = if changing_keys.len() >= Import::CHANGING_KEYS_MAX { " or more" } else { "" };
            remarks.push(format!(
                "{}{or_more} changed on the source during the pass, and will be copied by the next one or after the switch: {}",
                count(changing_keys.len() as u64, "key", "keys"),
                first_names(&changing_keys.iter().map(|key| format!("{key:?}")).collect::<Vec<_>>())
            ));
        }
        if *accepted_keys > 0 {
            remarks.push(format!("{} accepted", count(*accepted_keys, "key was", "keys were")));
        }
        lines(bucket, remarks.into_iter().chain(self.keys_of(Severity::Accepted)))
    }

    /// What the import has removed, and the keys that it lacks.
    pub fn findings(&self) -> String {
        // Unverified keys sort last. If one is shown, no more severe key was cut off.
        let is_cut = self.more_keys && self.keys.iter().all(|key| Severity::of(key) != Severity::Unverified);
        let more = is_cut.then(|| "`cairn admin import status --all-keys` lists more keys".to_owned());
        let keys = self.keys_of(Severity::Open).chain(self.keys_of(Severity::Failed)).chain(more);
        lines(&self.import.bucket, self.import.removed.iter().map(removal).chain(keys))
    }
}

fn removal(RemovedCopies { versions, delete_markers, bucket }: &RemovedCopies) -> String {
    let markers = match *delete_markers {
        0 => String::new(),
        removed => format!(" and {}", count(removed, "delete marker", "delete markers")),
    };
    let recovery = match bucket {
        Some(bucket) => {
            format!(
                "The bucket {bucket} keeps them, those from before the switch only for the trash's retention. To copy them back, \
                 first delete its policy, which denies all access"
            )
        }
        None => "The bucket that kept them has been deleted".to_owned(),
    };
    format!(
        "The import removed {}{markers} that the source had deleted or changed. {recovery}",
        count(*versions, "version", "versions")
    )
}

/// A line about the bucket that keeps the copies which an import has removed. It is empty if there is no such bucket.
pub fn kept_bucket(import: &Import) -> String {
    match import.removed.as_ref().and_then(|removed| removed.bucket.as_ref()) {
        Some(kept) => format!("The bucket {kept} stays. It has the copies that the import removed from {}.\n", import.bucket),
        None => String::new(),
    }
}

/// The buckets that a remote has now, compared with the imports that the command selects.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Coverage {
    pub remote: String,
    #[serde(flatten)]
    pub buckets: Option<RemoteBuckets>,
    /// The buckets that have an import which the command does not select.
    pub not_selected: Vec<String>,
    /// Why the remote's buckets could not be listed.
    pub error: Option<String>,
    /// Whether the report covers the whole remote, because the command names neither a bucket nor a tenant.
    #[serde(rename = "wholeRemote")]
    pub is_whole: bool,
}

impl Coverage {
    /// Why the remote as a whole does not count as imported. It is `None` if the command selects only a part of the remote.
    pub fn problem(&self) -> Option<String> {
        if self.is_whole { self.not_imported() } else { None }
    }

    fn not_imported(&self) -> Option<String> {
        let remote = &self.remote;
        let Some(RemoteBuckets { left_out, .. }) = &self.buckets else {
            let error = self.error.as_deref()?;
            return Some(format!("It is unknown whether {remote} has other buckets: {error}"));
        };
        if left_out.is_empty() {
            return None;
        }
        Some(format!(
            "These buckets of {remote} are not imported: {}. Import each with `cairn admin import start {remote}/BUCKET`, or \
             leave it out with `cairn admin import accept {remote}/BUCKET`.",
            cairn_config::escape::line(&left_out.join(", "))
        ))
    }

    /// The lines on the buckets that the command does not cover, if there are any.
    pub fn omissions(&self) -> Option<String> {
        let mut sentences = Vec::new();
        if let Some(RemoteBuckets { buckets, left_out, accepted }) = &self.buckets {
            let covered = buckets.len().saturating_sub(left_out.len() + accepted.len() + self.not_selected.len());
            if covered < buckets.len() {
                let total = count(buckets.len() as u64, "bucket", "buckets");
                sentences.push(format!("This covers {} of the {total} of {}.", number(covered as u64), self.remote));
            }
        }
        if !self.not_selected.is_empty() {
            sentences.push(format!("Other imports have {}.", first_names(&self.not_selected)));
        }
        sentences.extend(self.not_imported());
        if sentences.is_empty() { None } else { Some(sentences.join(" ") + "\n") }
    }
}

/// The state of some imports.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ImportReport {
    pub items: Vec<Reported>,
    pub source_can_be_turned_off: bool,
    pub remotes: Vec<Coverage>,
    /// What the limits of the tenants will refuse. Only `wait` checks that.
    pub refusals: Vec<String>,
}

impl ImportReport {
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
        let mut problems = Vec::new();
        if !parts.is_empty() {
            problems.push(format!("Not everything is imported: {}.", parts.join(", ")));
        }
        for import in imports() {
            if let Some(problem) = &import.problem {
                problems.push(format!("{}: {problem}.", import.bucket));
            }
        }
        problems.extend(self.remotes.iter().filter_map(Coverage::problem));
        if problems.is_empty() { None } else { Some(problems.join(" ")) }
    }

    pub fn text(&self) -> String {
        let mut text = self.table();
        text += &notes(self.items.iter().map(|item| &item.import));
        let uncounted = self.items.iter().filter(|item| item.import.source_count.is_none()).count() as u64;
        if self.source_can_be_turned_off && uncounted > 0 {
            let _ =
                writeln!(text, "For {}, the source has no current count to compare with.", count(uncounted, "bucket", "buckets"));
        }
        text.extend(self.items.iter().map(Reported::remarks));
        for coverage in &self.remotes {
            let accepted = coverage.buckets.iter().flat_map(|buckets| &buckets.accepted);
            text.extend(accepted.map(|bucket| lines(bucket, std::iter::once("It was accepted as left out".to_owned()))));
        }
        // What needs attention comes last, next to the verdict.
        for item in &self.items {
            let Import { bucket, tenant, error, problem, .. } = &item.import;
            let causes = error.iter().chain(problem).map(|cause| cairn_config::command::complete_for(tenant, cause));
            text += &(item.findings() + &lines(bucket, causes));
        }
        text.extend(self.remotes.iter().filter_map(Coverage::omissions));
        text + &warnings(&self.refusals) + &self.time() + &self.verdict()
    }

    fn table(&self) -> String {
        let headings = ["SOURCE", "TENANT", "PHASE", "VERSIONS HERE", "SIZE HERE", "ON THE SOURCE", "PASS"];
        table_of(&self.items, "No imports.\n", headings, |Reported { import, .. }| {
            let source = match (import.source_versions, import.source_bytes) {
                (Some(versions), Some(size)) => format!("{}, {}", number(versions), bytes(size)),
                _ => "-".to_owned(),
            };
            let pass = match import {
                Import { blocked: true, .. } => "blocked",
                Import { error: Some(_), .. } => "retrying",
                Import { up_to_date: true, .. } => "finished",
                _ => "running",
            };
            let name = format!("{}/{}", import.remote, import.bucket);
            let phase = format!("{:?}", import.phase).to_lowercase();
            row([&name, &import.tenant, &phase, &number(import.versions), &bytes(import.bytes), &source, pass])
        })
    }

    /// A line that says when the source was last compared: at the start of the oldest pass that the report is based on.
    fn time(&self) -> String {
        let passes = self.items.iter().filter(|item| item.import.last_pass.is_some());
        let Some(oldest) = passes.map(|item| item.import.checked_at.as_deref()).min() else { return String::new() };
        let time = oldest.and_then(|time| time.get(..19)).map(|time| format!("{} UTC", time.replace('T', " ")));
        let time = time.as_deref().unwrap_or("an unknown time");
        format!("Compared with the source as of {time}. Each `cairn admin import wait {}` compares again.\n", self.source())
    }

    /// The argument that selects these imports.
    fn source(&self) -> String {
        match self.items.as_slice() {
            [first, rest @ ..] if rest.iter().all(|item| item.import.remote == first.import.remote) => {
                let Import { remote, bucket, .. } = &first.import;
                let is_whole = self.remotes.iter().any(|coverage| coverage.is_whole);
                if is_whole { remote.clone() } else { format!("{remote}/{bucket}") }
            }
            _ => "REMOTE".to_owned(),
        }
    }

    fn verdict(&self) -> String {
        let is_copied = |item: &Reported| item.import.up_to_date && item.import.phase == ImportPhase::Copying;
        if self.items.is_empty() {
            return String::new();
        }
        if self.source_can_be_turned_off {
            let verdict = if self.remotes.iter().any(|coverage| coverage.is_whole) {
                "Every bucket that the remote's key can see is complete or accepted, so the source can be turned off.\n"
            } else {
                "These buckets are complete. For them, the source can be turned off.\n"
            };
            return verdict.to_owned();
        }
        if self.items.iter().all(is_copied) && self.problem().is_none() {
            let switch = format!("`cairn admin import switch {}`", self.source());
            return format!("The copy has caught up. Stop all writes to the source, then run {switch}.\n");
        }
        "Do not turn off the source yet.\n".to_owned()
    }
}
