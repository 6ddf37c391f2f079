//! Whether clients get `507 InsufficientStorage`, and which zones are the cause.

use cairn_types::ZoneIndex;
use cairn_types::records::ZoneSet;

use crate::{Admin, Database};

/// The zones that get no writes for lack of space. Does no I/O.
pub fn full_zones(database: &Database) -> ZoneSet {
    let reserved = in_reserve(database);
    let status = database.store.status();
    let is_full = |zone: &ZoneIndex| {
        let health = &status.zones[zone.get()];
        reserved.contains(*zone) || (health.incarnation.is_some() && health.is_full && !health.writes_pass)
    };
    ZoneIndex::ALL.into_iter().filter(is_full).collect()
}

/// The embedded zones that have only the space left that is reserved for deletions. The catalog rejects writes because of them.
fn in_reserve(database: &Database) -> ZoneSet {
    database.backend.full_zones.as_ref().map_or(ZoneSet::EMPTY, |zones| *zones.borrow())
}

/// Explains why writes are rejected while the zones in `full` are full. Returns `None` if no zone is full, or if two other zones
/// are online and no zone is down to its reserve. `/readyz` serves the text without authentication, so it must not contain paths.
pub fn shortage(admin: &Admin, database: &Database, full: ZoneSet) -> Option<String> {
    let is_reserved = !in_reserve(database).is_empty();
    let others = ZoneIndex::ALL.into_iter().filter(|zone| !full.contains(*zone) && database.backend.is_online(*zone));
    if full.is_empty() || (!is_reserved && others.count() >= 2) {
        return None;
    }
    let names: Vec<_> =
        full.iter().filter_map(|zone| admin.config.zone_locations.get(zone.get())).map(|(name, _)| name.as_str()).collect();
    let cause = if is_reserved {
        format!("the last {} MiB of each disk are reserved for deletions", cairn_engines::embedded::DELETION_RESERVE_BYTES >> 20)
    } else {
        "a write needs two zones".to_owned()
    };
    Some(format!("too little free space in {} ({cause}), so clients get 507 InsufficientStorage", names.join(", ")))
}
