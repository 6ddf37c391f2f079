//! Counts the versions that a choice of history would abandon or leave less protected. It changes nothing in the zones.

use std::path::Path;

use cairn_catalog::embedded::log::choose::Candidates;
use cairn_catalog::embedded::log::divergence::History;
use cairn_catalog::embedded::log::replicated::ZoneLocation;
use cairn_catalog::state::reader::{record, rows_with_prefix};
use cairn_catalog::state::tables::{self, BLOBS, CURRENT, NONCURRENT, PARTS};
use cairn_disk::{Environment, zone_directory};
use cairn_types::codec::Record as _;
use cairn_types::ids::ZONE_COUNT;
use cairn_types::records::{BlobRecord, Body, Extent, Layout, PartRecord, VersionRecord, VersionRow, VersionSummary};
use cairn_types::{BlobId, Locator, ZoneIndex};
use cairn_zone::embedded::Retired;
use cairn_zone::{CopyState, RetiredContents as _};
use serde::Serialize;

use crate::admin::rows::{Result, Rows, Version, versions};

/// A number of versions, and their size.
#[derive(Debug, Default, Clone, Copy, Serialize)]
pub struct Amount {
    pub versions: u64,
    pub bytes: u64,
}

impl Amount {
    fn add(&mut self, version: &VersionRecord) {
        self.versions += 1;
        self.bytes += version.summary.length;
    }
}

/// What a choice costs.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Cost {
    /// The versions that only the other histories have.
    pub only_in_other_histories: Amount,
    /// The versions of the chosen history that have too few copies or shards in the three directories.
    pub unreadable: Amount,
    /// The unreadable versions that are erasure-coded.
    pub unreadable_erasure_coded: Amount,
    /// The readable versions that lack a copy or a shard in the chosen zones.
    pub less_protected: Amount,
    /// Why the figures may be too low.
    pub unknown: Vec<String>,
    /// When the oldest of the versions that only the other histories have was written, in milliseconds since 1970.
    #[serde(skip)]
    pub abandoned_since_ms: Option<u64>,
}

impl Cost {
    pub fn may_lose_data(&self) -> bool {
        self.only_in_other_histories.versions + self.unreadable.versions > 0 || !self.unknown.is_empty()
    }
}

/// The state of a version's worst chunk. The variants go from best to worst, so `max` picks the worse of two states.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Protection {
    Complete,
    LessProtected,
    Unreadable(Layout),
}

/// Counts the cost of keeping `chosen`. `data` is the data directory, which holds the scratch files if the machine has no
/// writable temporary directory.
pub async fn count(candidates: &Candidates, chosen: &History, zones: &[ZoneLocation; ZONE_COUNT], data: &Path) -> Cost {
    let mut cost = Cost::default();
    if let Err(error) = count_into(&mut cost, candidates, chosen, zones, data).await {
        cost.unknown.push(format!("cannot read the history in {}: {error}", names(chosen)));
    }
    cost
}

fn names(history: &History) -> String {
    history.zones.iter().map(ToString::to_string).collect::<Vec<_>>().join(" and ")
}

async fn count_into(
    cost: &mut Cost,
    candidates: &Candidates,
    chosen: &History,
    zones: &[ZoneLocation; ZONE_COUNT],
    data: &Path,
) -> Result<()> {
    let environment = Environment::real();
    let has_history = |zone: &ZoneLocation| candidates.histories.iter().any(|history| history.zones.contains(&zone.name));
    for zone in zones.iter().filter(|zone| !has_history(zone)) {
        let files = environment.disk.read_directory(&zone.path).await.unwrap_or_default();
        if files.iter().any(|name| name.starts_with("log-") || name.starts_with("checkpoint-")) {
            cost.unknown.push(format!("zone {} has a catalog that cannot be read, and may have later writes", zone.name));
        }
    }
    let scratch = tempfile::tempdir().or_else(|_| tempfile::tempdir_in(data))?;
    let open = async |history: &History| -> Result<Rows> {
        Ok(candidates.rows(history, &tempfile::tempdir_in(&scratch)?.keep()).await?.snapshot())
    };
    let kept = open(chosen).await?;
    let mut others = Vec::new();
    for history in candidates.histories.iter().filter(|history| *history != chosen) {
        let counted = async {
            let rows = open(history).await?;
            let shared = candidates.shared_sequence(chosen, history).await?;
            let known: Vec<&Rows> = others.iter().chain([&kept]).collect();
            count_missing(cost, &rows, shared, &known)?;
            Result::Ok(rows)
        };
        match counted.await {
            Ok(rows) => others.push(rows),
            Err(error) => cost.unknown.push(format!("cannot read the history in {}: {error}", names(history))),
        }
    }
    let disks = Disks { zones: load_zones(&environment, candidates, chosen, zones).await?, others };
    count_protection(cost, &kept, &disks).await
}

/// Loads each zone's segments, divided as they would be after the choice.
async fn load_zones(
    environment: &Environment,
    candidates: &Candidates,
    chosen: &History,
    zones: &[ZoneLocation; ZONE_COUNT],
) -> Result<Vec<ZoneContents>> {
    let mut loaded = Vec::new();
    let store = candidates.store().ok_or("no zone has an identity")?;
    for (index, ZoneLocation { name, path }) in ZoneIndex::ALL.into_iter().zip(zones) {
        let disk = &*environment.disk;
        let old = [zone_directory::retired(disk, path).await?, zone_directory::diverged(disk, path).await?].concat();
        let mut current = Vec::new();
        let mut aside = old.iter().map(|name| path.join(name)).collect::<Vec<_>>();
        if chosen.zones.contains(name) {
            current.push(path.clone());
        } else {
            aside.push(path.clone());
        }
        let contents = ZoneContents {
            current: Retired::new(environment.clone(), store, index),
            aside: Retired::new(environment.clone(), store, index),
        };
        futures::try_join!(contents.current.load(current), contents.aside.load(aside))?;
        loaded.push(contents);
    }
    Ok(loaded)
}

/// Counts the versions of the chosen history that would be unreadable or less protected.
async fn count_protection(cost: &mut Cost, kept: &Rows, disks: &Disks) -> Result<()> {
    for version in versions(kept) {
        let version = version?.record;
        let mut state = Protection::Complete;
        for blob in blobs(kept, &version.details.body)? {
            let record: BlobRecord = record(kept, BLOBS, &tables::blob_key(blob))?.ok_or("a version's blob has no record")?;
            state = state.max(disks.state(blob, &record).await);
        }
        match state {
            Protection::Complete => {}
            Protection::LessProtected => cost.less_protected.add(&version),
            Protection::Unreadable(_) => cost.unreadable.add(&version),
        }
        if state == Protection::Unreadable(Layout::ErasureCoded) {
            cost.unreadable_erasure_coded.add(&version);
        }
    }
    Ok(())
}

/// Counts the versions after the sequence number `shared` that none of the `known` catalogs has.
fn count_missing(cost: &mut Cost, rows: &Rows, shared: u64, known: &[&Rows]) -> Result<()> {
    for version in versions(rows) {
        let version = version?;
        if version.record.summary.sequence <= shared || is_in_any(known, &version)? {
            continue;
        }
        cost.only_in_other_histories.add(&version.record);
        let earliest_ms = cost.abandoned_since_ms.unwrap_or(u64::MAX);
        cost.abandoned_since_ms = Some(earliest_ms.min(version.record.summary.last_modified.0));
    }
    Ok(())
}

/// Whether one of the catalogs has this version, as a current or a noncurrent one.
fn is_in_any(catalogs: &[&Rows], version: &Version) -> Result<bool> {
    // The sequence number alone does not identify a version, because two histories assign the same numbers.
    let identity = |version: &VersionSummary| (version.sequence, version.last_modified, version.length, version.etag);
    let summary = &version.record.summary;
    let row_keys = [
        (CURRENT, tables::current_key(version.bucket, &version.key)),
        (NONCURRENT, tables::noncurrent_key(version.bucket, &version.key, summary.sequence)),
    ];
    for &catalog in catalogs {
        for (table, row_key) in &row_keys {
            if let Some(VersionRow::Version(other)) = record::<VersionRow>(catalog, *table, row_key)?
                && identity(&other.summary) == identity(summary)
            {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

fn blobs(rows: &Rows, body: &Body) -> Result<Vec<BlobId>> {
    let mut extents = Vec::new();
    match body {
        Body::Empty | Body::Inline(_) => {}
        Body::Extents(own) => extents.clone_from(own),
        Body::Manifest { id, .. } => {
            for part in rows_with_prefix(rows, PARTS, &tables::owner_key(*id)) {
                extents.extend(PartRecord::decode(&part?.1)?.extents);
            }
        }
    }
    Ok(extents.into_iter().filter_map(|extent| if let Extent::Blob { id, .. } = extent { Some(id) } else { None }).collect())
}

/// The segments as they would be after the choice.
struct Disks {
    zones: Vec<ZoneContents>,
    /// The catalogs of the histories that are set aside.
    others: Vec<Rows>,
}

struct ZoneContents {
    current: Retired,
    /// The contents that are set aside or retired.
    aside: Retired,
}

impl Disks {
    async fn state(&self, id: BlobId, blob: &BlobRecord) -> Protection {
        let content = &blob.content;
        let mut state = Protection::Complete;
        for chunk in content.ordinals() {
            let slots = content.layout.slots(chunk);
            let mut current = 0;
            let mut others = Vec::new();
            for &(ordinal, zone) in &slots {
                let Some(replica) = content.replica(ordinal, zone) else { continue };
                // The `Retired` reader reports every copy that it holds as `CopyState::Retired`, even in the current contents.
                if self.zones[zone.get()].current.copy_state(&replica.locator) == CopyState::Retired {
                    current += 1;
                } else {
                    others.push((ordinal, zone, &replica.locator));
                }
            }
            let mut readable = current;
            for (ordinal, zone, locator) in others {
                if readable < content.layout.needed() && self.is_kept_aside(id, ordinal, zone, locator).await {
                    readable += 1;
                }
            }
            if readable < content.layout.needed() {
                return Protection::Unreadable(content.layout);
            }
            if current < slots.len() {
                state = Protection::LessProtected;
            }
        }
        state
    }

    /// Whether the contents that are set aside still hold this copy. Another history may have deleted it. Usually the catalogs of
    /// all other histories still reference the copy, which saves a read.
    async fn is_kept_aside(&self, id: BlobId, ordinal: u32, zone: ZoneIndex, locator: &Locator) -> bool {
        let is_referenced = |rows: &Rows| {
            let Ok(Some(blob)) = record::<BlobRecord>(rows, BLOBS, &tables::blob_key(id)) else { return false };
            blob.pending_deletion.is_none() && blob.content.replica(ordinal, zone).is_some_and(|copy| copy.locator == *locator)
        };
        let aside = &self.zones[zone.get()].aside;
        if aside.copy_state(locator) != CopyState::Retired {
            return false;
        }
        if !self.others.is_empty() && self.others.iter().all(is_referenced) {
            return true;
        }
        aside.read(locator, 0, 1).await.is_ok()
    }
}
