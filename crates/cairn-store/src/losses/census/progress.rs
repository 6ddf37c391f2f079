//! What a census has found so far, in the form that the catalog stores. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use cairn_catalog::notes::{CENSUS, Note};
use cairn_catalog::state::tables::{
    self, ABANDONED, CURRENT, INLINE, KEPT, Migration, NONCURRENT, PARTS, read_due_key, read_part_key,
};
use cairn_catalog::state::{Table, extents_of};
use cairn_catalog::{CatalogResult, ListRows};
use cairn_types::codec::Record as _;
use cairn_types::records::{BlobRecord, Body, Extent, PartRecord, VersionRow};
use cairn_types::{BlobId, ChunkId};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::losses::{Losses, LostBody};

pub(super) const NOTE: Note<CensusProgress> = CENSUS.json();
/// The tables that a scan reads to find references. The parts of an abandoned upload or manifest keep their references until they
/// are reaped, but no client can read them. A scan reads `ABANDONED` first, so that it recognizes those parts. No client can read
/// a kept version either (V1). A scan reads `KEPT` last, so that it remembers only the manifests that have lost data.
pub(super) const SCANNED: [Table; 5] = [ABANDONED, CURRENT, NONCURRENT, PARTS, KEPT];

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CensusProgress {
    /// For each loss, a row that needed the lost data. These rows only let a census skip its scans, and never end a loss.
    pub owners: BTreeSet<RowName>,
    pub running: Option<RunningCensus>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct RowName {
    /// An index of [`SCANNED`].
    pub table: usize,
    pub key: Vec<u8>,
}

impl RowName {
    /// Returns a request that lists this row, if the row exists. A listing starts after a position, so the position is just below
    /// the row's key. Keys are UTF-8, or end in a number of a fixed length, so no other key lies between the two.
    pub fn request(&self) -> Option<ListRows> {
        let mut after = self.key.clone();
        if let Some(lower) = after.pop()?.checked_sub(1) {
            after.extend([lower, u8::MAX]);
        }
        Some(ListRows { table: *SCANNED.get(self.table)?, after: Some(after.into()), limit: 1 })
    }
}

/// A census that has not finished.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RunningCensus {
    /// The catalog's generation when the census began. A restore voids the census, because the restored rows may need any data
    /// again (P5).
    pub generation: u64,
    /// The number of suspicions that the census settles. `None` unless it checks all rows.
    pub suspicions: Option<u64>,
    pub phase: Phase,
    /// An index of the phase's tables.
    pub table: usize,
    pub after: Option<Vec<u8>>,
    /// The blobs that have lost chunks.
    pub blobs: BTreeSet<BlobId>,
    /// The inline bodies that may be lost.
    pub bodies: BTreeSet<u64>,
    pub first: Found,
    pub second: Found,
    pub outcome: CensusOutcome,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Phase {
    #[default]
    First,
    /// Confirms the outcome of the first scan.
    Second,
    /// Reads the remaining tables, if the census checks all rows.
    Others,
}

impl RunningCensus {
    /// The table of the next page. `None` at the end of a phase.
    pub fn table(&self) -> Option<Table> {
        if self.phase != Phase::Others {
            return SCANNED.get(self.table).copied();
        }
        // Only a census that settles suspicions reads the other tables.
        self.suspicions?;
        let copied = tables::ALL.iter().filter(|spec| spec.migration == Migration::Copied).map(|spec| spec.table);
        copied.filter(|table| *table != INLINE && !SCANNED.contains(table)).nth(self.table)
    }

    pub fn enter(&mut self, phase: Phase) {
        self.phase = phase;
        self.table = 0;
    }

    /// Adds a row of one of the [`SCANNED`] tables to the current scan.
    pub fn add(&mut self, table: usize, key: &Bytes, value: &Bytes) -> CatalogResult<()> {
        let found = if self.phase == Phase::First { &mut self.first } else { &mut self.second };
        if SCANNED[table] == ABANDONED {
            let (_, owner) = read_due_key(key)?;
            found.abandoned.insert(owner.0);
        }
        let is_kept = SCANNED[table] == KEPT;
        if is_kept
            && let VersionRow::Version(version) = VersionRow::decode(value)?
            && let Body::Manifest { id, .. } = version.details.body
            && found.suspects.contains(&id.0)
        {
            found.kept.insert((id.0, version.summary.sequence));
        }
        for (name, extent) in extents_in(SCANNED[table], key, value)? {
            let is_live = !is_kept && name.owner.is_none_or(|owner| !found.abandoned.contains(&owner));
            let row = || RowName { table, key: key.to_vec() };
            match extent {
                Extent::Blob { id, offset, length } if self.blobs.contains(&id) => {
                    found.suspects.extend(name.owner);
                    let live_row = if is_live { Some(row()) } else { None };
                    found.references.insert((id, name), Reference { offset, length, live_row });
                }
                Extent::Inline { id, length } if is_live && self.bodies.contains(&id.0) => {
                    found.suspects.extend(name.owner);
                    found.bodies.insert(id.0, NeededBody { bytes: length as u32, row: row() });
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Treats a manifest with this many references as abandoned, if the first scan has found as many kept versions of it.
    pub fn weigh_manifest(&mut self, manifest: u64, references: u64) {
        let Self { first, second, .. } = self;
        if first.kept.range((manifest, 0)..=(manifest, u64::MAX)).count() as u64 != references {
            first.kept.retain(|(other, _)| *other != manifest);
            return;
        }
        for ((_, name), reference) in &mut first.references {
            reference.live_row.take_if(|_| name.owner == Some(manifest));
        }
        let is_part = |row: &RowName| {
            SCANNED.get(row.table) == Some(&PARTS) && read_part_key(&row.key).is_ok_and(|(owner, _)| owner.0 == manifest)
        };
        first.bodies.retain(|_, body| !is_part(&body.row));
        second.abandoned.insert(manifest);
        second.suspects.insert(manifest);
    }

    /// Keeps the part of the outcome that the second scan has confirmed.
    pub fn confirm(&mut self) {
        let Self { first, second, outcome, bodies, .. } = self;
        // A body also appears lost if its version was deleted after the first scan, so the second scan must find the version too.
        outcome.lost.retain(|id, _| second.bodies.contains_key(id));
        // If a kept version was released meanwhile, a version that clients can read may have been counted in its place.
        if !first.kept.is_subset(&second.kept) {
            outcome.unneeded.clear();
            return;
        }
        // One scan can miss a version that moves, so a body's loss ends only if both scans find no row that needs it.
        outcome.ended.extend(bodies.iter().filter(|id| !first.bodies.contains_key(id) && !second.bodies.contains_key(id)));
        outcome.unneeded.retain(|unneeded| {
            let lasting = first.references_to(unneeded.blob).filter(|(name, _)| second.references.contains_key(name));
            lasting.count() as u64 == unneeded.references
        });
    }
}

/// Identifies an extent, wherever its row moves.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct ExtentId {
    /// The upload or manifest of a part, and `None` for a version.
    owner: Option<u64>,
    sequence: u64,
    index: usize,
}

/// A range of a blob.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Reference {
    offset: u64,
    length: u64,
    /// `None` if no read can request the range any more.
    live_row: Option<RowName>,
}

type References = BTreeMap<(BlobId, ExtentId), Reference>;

/// Serializes the map as a list of pairs, because the keys of a JSON object can only be strings.
fn to_pairs<S: Serializer>(references: &References, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(references)
}

fn from_pairs<'de, D: Deserializer<'de>>(deserializer: D) -> Result<References, D::Error> {
    Vec::deserialize(deserializer).map(References::from_iter)
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct NeededBody {
    pub bytes: u32,
    pub row: RowName,
}

/// What one scan has found.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Found {
    abandoned: BTreeSet<u64>,
    #[serde(serialize_with = "to_pairs", deserialize_with = "from_pairs")]
    references: References,
    pub bodies: BTreeMap<u64, NeededBody>,
    /// The uploads and manifests whose parts may have lost data.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    suspects: BTreeSet<u64>,
    /// The kept versions of those manifests: the manifest, and the version's sequence number.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub kept: BTreeSet<(u64, u64)>,
}

impl Found {
    fn references_to(&self, blob: BlobId) -> impl Iterator<Item = (&(BlobId, ExtentId), &Reference)> {
        self.references.range((blob, ExtentId::default())..).take_while(move |((other, _), _)| *other == blob)
    }
}

/// The lost chunks of a blob that no extent of the first scan needs.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Unneeded {
    blob: BlobId,
    /// The blob's reference count between the two scans.
    references: u64,
    pub chunks: BTreeSet<ChunkId>,
}

/// The result of a census.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CensusOutcome {
    pub unneeded: Vec<Unneeded>,
    /// The inline bodies that cannot be read.
    pub lost: BTreeMap<u64, LostBody>,
    /// The inline bodies whose loss has ended, because they are readable again or no row needs them any more.
    pub ended: Vec<u64>,
    pub owners: BTreeSet<RowName>,
    /// Whether a row other than an inline body is unreadable.
    pub has_others: bool,
}

impl CensusOutcome {
    /// Finds an owner for each lost chunk of a blob, and records those without one.
    pub fn add_blob(&mut self, found: &Found, id: BlobId, blob: &BlobRecord, losses: &Losses) {
        let lost = losses.range(ChunkId { blob: id, ordinal: 0 }..=ChunkId { blob: id, ordinal: u32::MAX });
        let mut chunks: BTreeSet<ChunkId> = lost.map(|(chunk, _)| *chunk).collect();
        for (_, reference) in found.references_to(id) {
            let Some(row) = &reference.live_row else { continue };
            for (ordinal, _) in blob.content.chunks_within(reference.offset, reference.length) {
                if chunks.remove(&ChunkId { blob: id, ordinal }) {
                    self.owners.insert(row.clone());
                }
            }
        }
        if blob.references > 0 && !chunks.is_empty() {
            self.unneeded.push(Unneeded { blob: id, references: blob.references, chunks });
        }
    }

    /// Whether the outcome has no newly lost body, and an owner for every known loss. It then needs no second scan.
    pub fn is_conclusive(&self, found: &Found, known: &BTreeMap<u64, LostBody>) -> bool {
        self.unneeded.is_empty()
            && self.lost.keys().all(|id| known.contains_key(id))
            && known.keys().all(|id| found.bodies.contains_key(id))
    }
}

/// The extents of a version's or a part's row. Other rows have none.
pub(super) fn extents_in(table: Table, key: &Bytes, value: &Bytes) -> CatalogResult<Vec<(ExtentId, Extent)>> {
    let (owner, sequence, extents) = if table == PARTS {
        let part = PartRecord::decode(value)?;
        let (owner, ..) = read_part_key(key)?;
        (Some(owner.0), part.sequence, part.extents)
    } else if [CURRENT, NONCURRENT, KEPT].contains(&table)
        && let VersionRow::Version(version) = VersionRow::decode(value)?
    {
        (None, version.summary.sequence, extents_of(version.details.body, version.summary.length))
    } else {
        return Ok(Vec::new());
    };
    Ok(extents.into_iter().enumerate().map(|(index, extent)| (ExtentId { owner, sequence, index }, extent)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// B15, V1: a lost part is needed only while a version that is not kept shares its manifest.
    #[test]
    fn a_manifest_that_only_kept_versions_share_needs_nothing() {
        for (references, is_kept_still, ends) in [(1, true, true), (2, true, false), (1, false, false)] {
            let row = RowName { table: 3, key: tables::part_key(cairn_types::records::ManifestId(6), 1).to_vec() };
            let mut running = RunningCensus { bodies: [5].into(), ..RunningCensus::default() };
            running.first.bodies.insert(5, NeededBody { bytes: 9, row });
            running.first.kept.insert((6, 7));
            running.weigh_manifest(6, references);
            running.second.kept.extend(is_kept_still.then_some((6, 7)));
            running.confirm();
            assert_eq!(running.outcome.ended == [5], ends, "{references} references, kept: {is_kept_still}");
        }
    }

    #[tokio::test]
    async fn the_note_is_stable() {
        let text = concat!(
            r#"{"owners":[{"table":1,"key":[2]}],"running":{"generation":1,"suspicions":2,"phase":"Second","table":3,"#,
            r#""after":[4],"blobs":[{"session":1,"counter":2}],"bodies":[5],"first":{"abandoned":[6],"references":"#,
            r#"[[[{"session":1,"counter":2},{"owner":6,"sequence":7,"index":0}],{"offset":0,"length":8,"live_row":null}]],"#,
            r#""bodies":{"5":{"bytes":9,"row":{"table":1,"key":[2]}}}},"second":{"abandoned":[],"references":[],"bodies":{}},"#,
            r#""outcome":{"unneeded":[{"blob":{"session":1,"counter":2},"references":1,"chunks":[]}],"lost":{},"ended":[5],"#,
            r#""owners":[],"has_others":false}}}"#
        );
        cairn_testkit::notes::assert_stable(|| NOTE, "census-1", text).await;
    }
}
