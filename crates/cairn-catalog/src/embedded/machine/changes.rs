//! Distinguishes the writes of clients and administrators from housekeeping (L12). A backup that was only started and read has
//! written nothing but housekeeping, so discarding its history loses no write.

use cairn_types::records::VersionRow;

use crate::embedded::keyvalue::Write;
use crate::embedded::log::outline::Change;
use crate::state::tables;

/// The change in a batch with this catalog time, if it has one.
pub(super) fn find(writes: &[Write], time_ms: u64) -> Option<Change> {
    if let Some(created) = writes.iter().rev().find_map(|write| created_object(write, time_ms)) {
        return Some(created);
    }
    if writes.iter().all(is_housekeeping) { None } else { Some(Change { time_ms, object: None }) }
}

fn created_object(write: &Write, time_ms: u64) -> Option<Change> {
    let Write::Put { table: tables::CURRENT, key, value } = write else { return None };
    let Ok(VersionRow::Version(summary)) = VersionRow::decode_summary(value) else { return None };
    let (_, name) = tables::read_current_key(key).ok()?;
    // An older version is written again when its tags change, or when it becomes current.
    let time = summary.last_modified.0;
    if time.saturating_add(CLOCK_SLACK_MS) < time_ms {
        return None;
    }
    Some(Change { time_ms: time, object: Some(key.slice_ref(name)) })
}

/// How much older than its batch a version may be and still count as created by that batch. A batch's time is read after its
/// commands were evaluated.
const CLOCK_SLACK_MS: u64 = 5000;

fn is_housekeeping(write: &Write) -> bool {
    match write.target() {
        (tables::META, key) => key != tables::META_EPOCH,
        // Each use of a key updates its row. Every other change of a key also raises the settings epoch (R3).
        (table, _) => [
            tables::ACCESS_KEYS,
            tables::BLOBS,
            tables::INCOMPLETE,
            tables::PENDING_DELETION,
            tables::LIFECYCLE,
            tables::IMPORTS,
            tables::COMPLETED,
            tables::COMPLETED_DUE,
            tables::SESSIONS,
            tables::ZONES,
            tables::LEASES,
            tables::NOTES,
            tables::NOTE_ENTRIES,
            tables::METERS,
            tables::DEMANDS,
        ]
        .contains(&table),
    }
}
