//! Finds what each commit did to the versions of all buckets, and compares that with the bucket history (H2).
//!
//! It lists the versions after each commit, so it relies neither on the commit's result nor on the author that the store names.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_catalog::state::Command;
use cairn_catalog::{Catalog, ListEntry, ListScope, ListVersions, ListedRow};
use cairn_store::history::{Change, Coverage, Gap};
use cairn_types::records::{Effect, ImportPhase};
use cairn_types::{BucketId, BucketName, TenantId, VersionId, WallTime};

pub const CLIENT: &str = "account tester";
pub const ADMINISTRATOR: &str = "store administrator";

/// A bucket as the history knows it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    pub tenant: TenantId,
    pub bucket: BucketName,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Row {
    key: String,
    id: VersionId,
    sequence: u64,
    is_marker: bool,
}

struct Watched {
    name: Name,
    is_in_trash: bool,
    rows: Vec<Row>,
}

/// A change that needs an entry.
#[derive(Debug, Clone)]
pub struct Event {
    pub name: Name,
    key: String,
    id: VersionId,
    pub effect: Effect,
    pub author: &'static str,
    time: WallTime,
    /// Whether the gateway did not get the commit's response.
    is_unacknowledged: bool,
    /// Whether the gateway has crashed since.
    is_before_crash: bool,
}

/// A commit that has just been applied.
pub struct Commit<'a> {
    pub command: &'a Command,
    pub is_of_client: bool,
    pub is_unacknowledged: bool,
    pub time: WallTime,
}

/// The history of one bucket.
#[derive(Clone)]
pub struct Reported {
    pub changes: Vec<Change>,
    pub coverage: Coverage,
}

#[derive(Default)]
pub struct Oracle {
    buckets: BTreeMap<BucketId, Watched>,
    pub events: Vec<Event>,
}

async fn list(catalog: &Catalog, bucket: BucketId) -> Vec<Row> {
    let scope = ListScope { bucket, prefix: String::new(), delimiter: None, limit: 1000 };
    let page = catalog.list_versions(ListVersions { scope, after: None }).await.unwrap();
    assert!(!page.is_truncated);
    let mut rows = Vec::new();
    for entry in page.entries {
        let ListEntry::Item(listed) = entry else { continue };
        let key = listed.key.to_string();
        rows.push(match listed.row {
            ListedRow::Version(version) => Row { key, id: version.id, sequence: version.sequence, is_marker: false },
            ListedRow::Marker(marker) => Row { key, id: marker.id, sequence: marker.sequence, is_marker: true },
        });
    }
    rows
}

impl Watched {
    /// The workload gives each author its own commands or buckets.
    fn author_of(&self, commit: &Commit<'_>) -> &'static str {
        match commit.command {
            Command::ApplyLifecycle(_) => "lifecycle rule",
            _ if commit.is_of_client => CLIENT,
            _ if self.name.tenant != TenantId::DEFAULT => "termination",
            _ if self.is_in_trash => "trash",
            // This includes the bucket in which the import keeps what it removes.
            _ if self.name.bucket.as_str().starts_with("import") => "import",
            _ => ADMINISTRATOR,
        }
    }

    fn events(&self, commit: &Commit<'_>, rows: &[Row]) -> Vec<Event> {
        let author = self.author_of(commit);
        let event = |row: &Row, effect| Event {
            name: self.name.clone(),
            key: row.key.clone(),
            id: row.id,
            effect,
            author,
            time: commit.time,
            is_unacknowledged: commit.is_unacknowledged,
            is_before_crash: false,
        };
        let added: Vec<_> = rows.iter().filter(|row| !self.rows.contains(row)).collect();
        let mut events = Vec::new();
        for old in self.rows.iter().filter(|row| !rows.contains(row)) {
            let successor = added.iter().find(|new| new.key == old.key && new.id == old.id);
            // Only a client overwrites a marker with a marker. A job removes the first one by its ID.
            let is_overwritten = successor.is_some_and(|new| !new.is_marker || (old.is_marker && commit.is_of_client));
            if !is_overwritten {
                events.push(event(old, if old.is_marker { Effect::MarkerRemoved } else { Effect::Deleted }));
            }
        }
        for new in added {
            match commit.command {
                Command::ImportKey(request) if request.change.phase == ImportPhase::Copying => {}
                Command::CopyVersion(copy) if author == ADMINISTRATOR => {
                    events.push(Event { id: copy.source.version_id, ..event(new, Effect::Changed) });
                }
                _ => events.extend(new.is_marker.then(|| event(new, Effect::MarkerAdded))),
            }
        }
        events
    }
}

impl Oracle {
    pub fn watch(&mut self, id: BucketId, name: Name) {
        self.buckets.insert(id, Watched { name, is_in_trash: false, rows: Vec::new() });
    }

    pub async fn observe(&mut self, catalog: &Catalog, commit: &Commit<'_>) {
        for (&id, bucket) in &mut self.buckets {
            let found = catalog.bucket(id).await.unwrap();
            let rows = if found.is_some() { list(catalog, id).await } else { Vec::new() };
            if rows != bucket.rows {
                self.events.extend(bucket.events(commit, &rows));
                bucket.rows = rows;
            }
            bucket.is_in_trash = found.is_some_and(|found| found.record.trashed.is_some());
        }
    }

    pub fn note_crash(&mut self) {
        for event in &mut self.events {
            event.is_before_crash = true;
        }
    }

    pub fn names(&self) -> Vec<Name> {
        self.buckets.values().map(|bucket| bucket.name.clone()).collect()
    }
}

/// How many events have no exact entry, for each excuse.
#[derive(Debug, Default)]
pub struct Excused {
    pub unknown: usize,
    pub in_gap: usize,
}

/// Checks that each event has its entry or falls in a gap, and that each entry of a key has its event, except for overwrites.
pub fn compare(events: &[Event], mut histories: BTreeMap<Name, Reported>) -> Result<Excused, String> {
    let mut excused = Excused::default();
    // Two `null` markers of one moment look alike, and the exact entry belongs to the acknowledged one.
    let mut events: Vec<_> = events.iter().collect();
    events.sort_by_key(|event| event.is_unacknowledged);
    for event in events {
        let Reported { changes, coverage } = histories.get_mut(&event.name).unwrap();
        let is_about = |Change { caller, entry, .. }: &Change| {
            let is_timely = (event.time..event.time.after(Duration::from_millis(50))).contains(&entry.time);
            caller.name == event.author && entry.key == event.key && is_timely
        };
        let is_exact = |change: &Change| {
            is_about(change)
                && change.entry.effect == event.effect
                && change.entry.version_id.unwrap_or(VersionId::Null) == event.id
        };
        let is_unknown = |change: &Change| is_about(change) && change.entry.effect == Effect::Unknown;
        let covers = |gap: &Gap| matches!(gap, Gap::Silent(saved) if *saved <= event.time);
        // A later entry may belong to the next `null` marker, which cannot take an entry from before its commit.
        let earliest =
            changes.iter().enumerate().filter(|(_, change)| is_exact(change)).min_by_key(|(_, change)| change.entry.time);
        if let Some((index, _)) = earliest {
            changes.swap_remove(index);
        } else if event.is_unacknowledged && changes.iter().any(is_unknown) {
            excused.unknown += 1;
        } else if event.is_before_crash && coverage.gaps.iter().any(covers) {
            excused.in_gap += 1;
        } else {
            return Err(format!("no entry: {event:?}"));
        }
    }
    let mut rest = histories.values().flat_map(|history| &history.changes);
    match rest
        .find(|change| !change.entry.key.is_empty() && !matches!(change.entry.effect, Effect::Unknown | Effect::Overwritten))
    {
        Some(change) => Err(format!("no event: {change:?}")),
        None => Ok(excused),
    }
}
