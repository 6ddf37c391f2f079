//! Matches versions with the replicas that the catalog does not know: those of an earlier epoch, an import, or a request that
//! timed out. No I/O.

use std::collections::{HashMap, HashSet};

use cairn_types::ETag;

use super::compare::Stored;
use super::destination::NULL;
use super::history::{Kind, Row, Version};

/// The IDs of the replicas that the rows have.
pub fn claimed(rows: &[Row]) -> HashSet<String> {
    rows.iter().filter_map(Row::replica).map(str::to_owned).collect()
}

/// Whether the row is a version that should adopt a replica. A version whose replica had other data adopts nothing, because that
/// bad replica can have the right ETag.
fn is_wanted(row: &Row, retries: bool) -> bool {
    row.version().is_some_and(|version| version.replica.is_none() && !version.has_other_data) && (retries || row.is_unsent())
}

/// Whether the object with the ID of a version's earlier replica is that replica. Another server can have issued the same ID, and
/// a write can replace a `null` version.
fn is_earlier_replica(found: &Stored, version: &Version) -> bool {
    if found.has_data_of(version) {
        return true;
    }
    let has_plain_receipt = version.sealing.is_none() && version.receipt.is_some();
    let has_plausible_etag = if has_plain_receipt { found.receipt == version.receipt } else { !version.has_md5 };
    found.id != NULL && has_plausible_etag && found.length == version.length
}

/// Proposes a replica for each version that has none, oldest first. The caller adopts it if the metadata is the same too.
pub struct Adoption<'a> {
    stored: &'a [Stored],
    retries: bool,
    /// For each ETag, the positions of the unclaimed versions that have it, newest first.
    unclaimed: HashMap<ETag, Vec<usize>>,
    positions: HashMap<&'a str, usize>,
    /// The rows before this index have not been examined.
    remaining: usize,
    /// The position in `stored` of the newest replica of the examined rows.
    newest_examined: usize,
}

impl<'a> Adoption<'a> {
    /// Adopts at once the replicas that are known by their IDs. With `retries`, failed versions are matched too.
    pub fn new(rows: &mut [Row], stored: &'a [Stored], is_imported: bool, retries: bool) -> Self {
        let by_id = Stored::by_id(stored);
        let mut claimed = claimed(rows);
        for row in rows.iter_mut().filter(|row| is_wanted(row, retries)) {
            let own_id = row.id.to_string();
            let Kind::Covered(version) = &mut row.kind else { continue };
            let original = by_id.get(&*own_id).filter(|found| is_imported && found.has_data_of(version));
            let earlier = version.earlier_replica.as_deref().and_then(|id| by_id.get(id));
            let earlier = earlier.filter(|found| is_earlier_replica(found, version));
            if let Some(found) = earlier.or(original)
                && claimed.insert(found.id.clone())
            {
                version.adopt(found);
            }
        }
        let mut unclaimed: HashMap<ETag, Vec<usize>> = HashMap::new();
        for (index, found) in stored.iter().enumerate().filter(|(_, found)| !claimed.contains(&found.id)) {
            if let Some(etag) = found.etag {
                unclaimed.entry(etag).or_default().push(index);
            }
        }
        let positions = stored.iter().enumerate().map(|(index, found)| (&*found.id, index)).collect();
        Self { stored, retries, unclaimed, positions, remaining: rows.len(), newest_examined: stored.len() }
    }

    /// The index of a row, and a version at the destination that has its data.
    pub fn next(&mut self, rows: &[Row]) -> Option<(usize, &'a Stored)> {
        while let Some(index) = self.remaining.checked_sub(1) {
            let examined = rows.get(self.remaining).and_then(Row::replica).and_then(|id| self.positions.get(id));
            if let Some(position) = examined {
                self.newest_examined = self.newest_examined.min(*position);
            }
            self.remaining = index;
            if let Some(version) = rows[index].version()
                && is_wanted(&rows[index], self.retries)
                && let Some(candidates) = self.unclaimed.get_mut(&version.etag)
            {
                // This version's replica must be newer than the replicas of all older versions. Propose the oldest such
                // candidate.
                let stored = self.stored;
                let newest_examined = self.newest_examined;
                candidates.truncate(candidates.partition_point(|position| *position < newest_examined));
                if let Some(found) = candidates.last().map(|last| &stored[*last]).filter(|found| found.has_data_of(version)) {
                    return Some((index, found));
                }
            }
        }
        None
    }
}
