//! Finds the lifecycle actions that are due, one page at a time. It reads only rows under the rules' prefixes.

use bytes::Bytes;
use cairn_types::codec::Record;
use cairn_types::lifecycle::{Action, Moment, Standing};
use cairn_types::records::{KeyScan, LifecycleCursor, LifecycleRule, UploadRecord, VersionRow, Versioning};
use cairn_types::{CatalogTime, Now, WallTime};

use super::{count, is_locked};
use crate::state::directory::bucket_record;
use crate::state::listing::{VersionRowOfKey, both_tables, next_key, object_key, older_rows, text};
use crate::state::reader::{StateReader, skip_within};
use crate::state::tables::{NumberedKey, UPLOADS, prefix_end, read_upload_key, rows_from_key};
use crate::state::uploads::upload_id;
use crate::{CatalogResult, LifecycleScan, LifecycleTarget, ListScope, ScanLifecycle};

/// The seek to a prefix counts as this many rows. On PostgreSQL it is a round trip.
const SEEK_ROWS: u64 = 32;

/// See [`crate::Catalog::scan_lifecycle`].
pub(in crate::state) fn run(reader: &dyn StateReader, now: CatalogTime, request: &ScanLifecycle) -> CatalogResult<LifecycleScan> {
    let versioning = bucket_record(reader, request.bucket)?.versioning;
    // Without a wall clock, the wall time is the end of time, so that only catalog time decides what is due (E2).
    let moment = Moment { now: Now { catalog: now, wall: request.wall.unwrap_or(WallTime(u64::MAX)) }, day: request.day };
    let mut scanner = Scanner { reader, request, versioning, moment, seeks: 0, found: LifecycleScan::default() };
    let from = &request.from;
    let next = if from.is_at_uploads {
        scanner.uploads(&from.from)?
    } else {
        match scanner.versions()? {
            None => scanner.uploads(&[])?,
            cursor => cursor,
        }
    };
    Ok(LifecycleScan { next, ..scanner.found })
}

/// Whether everything with this prefix sorts before `from`.
fn is_passed(prefix: &[u8], from: &[u8]) -> bool {
    prefix_end(prefix).is_some_and(|end| end.as_slice() <= from)
}

struct Scanner<'a> {
    reader: &'a dyn StateReader,
    request: &'a ScanLifecycle,
    versioning: Versioning,
    moment: Moment,
    /// The number of prefixes that were scanned to their end.
    seeks: u64,
    found: LifecycleScan,
}

impl Scanner<'_> {
    /// Whether the page has reached its limit of rows or targets. It is never true at the start, so that every scan advances.
    fn is_full(&self) -> bool {
        self.found.counts.examined + self.seeks * SEEK_ROWS >= u64::from(self.request.rows_max.max(1))
            || self.found.targets.len() >= self.request.targets_max.max(1) as usize
    }

    /// Returns where to continue, or `None` if all versions have been examined.
    fn versions(&mut self) -> CatalogResult<Option<LifecycleCursor>> {
        let reader = self.reader;
        let request = self.request;
        let LifecycleCursor { from, within, .. } = &request.from;
        let at = |key: &[u8], within| Some(LifecycleCursor { is_at_uploads: false, from: Bytes::copy_from_slice(key), within });
        for prefix in request.rules.prefixes(LifecycleRule::acts_on_versions) {
            if is_passed(prefix, from) {
                continue;
            }
            if self.is_full() {
                return Ok(at(prefix, None));
            }
            let scope = ListScope { bucket: request.bucket, prefix: text(prefix)?, delimiter: None, limit: 0 };
            // The key whose rows are being examined.
            let mut open = match within.clone() {
                Some(state) if from.starts_with(prefix) => Some((from.to_vec(), state)),
                _ => None,
            };
            let rows = match &open {
                Some((key, state)) => {
                    let rest = older_rows(reader, request.bucket, key, state.position)?;
                    Box::new(rest.chain(both_tables(reader, &scope, &next_key(key))))
                }
                None => both_tables(reader, &scope, prefix.max(from.as_ref())),
            };
            for row in rows {
                let (key, VersionRowOfKey { is_latest, row }) = row?;
                if let Some((ended, state)) = open.take_if(|(open_key, _)| *open_key != key) {
                    self.end_key(&ended, state)?;
                }
                let state = open.take().map(|(_, state)| state);
                if self.is_full() {
                    return Ok(at(&key, state));
                }
                // A resumed key starts afresh if its newer rows have been deleted since.
                let previous = if is_latest { None } else { state };
                let state = self.examine(&key, &VersionRow::decode(&row)?, previous)?;
                open = Some((key, state));
            }
            if let Some((ended, state)) = open {
                self.end_key(&ended, state)?;
            }
            self.seeks += 1;
        }
        Ok(None)
    }

    /// Examines a key's next row, from newest to oldest, and returns the state for the row after it. `newer` is the state after
    /// the key's newer rows, or `None` for its newest row.
    fn examine(&mut self, key: &[u8], row: &VersionRow, newer: Option<KeyScan>) -> CatalogResult<KeyScan> {
        self.found.counts.examined += 1;
        let (sequence, marker) = match row {
            VersionRow::Version(version) => (version.summary.sequence, None),
            VersionRow::Marker(marker) => (marker.sequence, Some(marker.clone())),
        };
        let kept =
            KeyScan { position: sequence, successor: sequence, since: row.created(), newer_versions: 0, lone_marker: None };
        let Some(newer) = newer else {
            // A current delete marker is evaluated at the end of its key, and only if no other row stays.
            if marker.is_none() {
                self.propose(key, sequence, row, None)?;
            }
            return Ok(KeyScan { lone_marker: marker, ..kept });
        };
        if self.propose(key, sequence, row, Some(&newer))? == Some(Action::Remove) {
            // A row that will be removed is neither a successor nor a newer version for the older rows.
            return Ok(KeyScan { position: sequence, ..newer });
        }
        let is_version = marker.is_none();
        Ok(KeyScan { newer_versions: newer.newer_versions.saturating_add(is_version.into()), ..kept })
    }

    /// Evaluates a key's current delete marker, if no other row of the key stays.
    fn end_key(&mut self, key: &[u8], state: KeyScan) -> CatalogResult<()> {
        match state.lone_marker {
            Some(marker) => self.propose(key, marker.sequence, &VersionRow::Marker(marker), None).map(drop),
            None => Ok(()),
        }
    }

    /// Adds a target if an action is due, and returns that action.
    fn propose(&mut self, key: &[u8], sequence: u64, row: &VersionRow, newer: Option<&KeyScan>) -> CatalogResult<Option<Action>> {
        let standing = match newer {
            Some(newer) => Standing::Noncurrent { since: newer.since, newer_versions: newer.newer_versions },
            None => Standing::Current,
        };
        let Some(action) = self.request.rules.action(key, row, standing, self.moment) else { return Ok(None) };
        // Without a wall clock, the scan assumes that the retain-until date has just arrived. The commit checks that.
        let until = match row {
            VersionRow::Version(version) => version.lock().and_then(|lock| lock.retention).map(|retention| retention.until),
            VersionRow::Marker(_) => None,
        };
        let now = Now { wall: self.request.wall.or(until).unwrap_or_default(), ..self.moment.now };
        if is_locked(row, action, self.versioning, now) {
            self.found.counts.locked += 1;
            return Ok(None);
        }
        count(&mut self.found.counts, row, action, self.versioning);
        let successor = newer.map(|newer| newer.successor);
        self.found.targets.push(LifecycleTarget::Version { key: object_key(key)?, sequence, successor, action });
        Ok(Some(action))
    }

    /// Examines the uploads from the row key `from` on. Returns where to continue, or `None` at the end.
    fn uploads(&mut self, from: &[u8]) -> CatalogResult<Option<LifecycleCursor>> {
        let reader = self.reader;
        let request = self.request;
        let at = |from| Some(LifecycleCursor { is_at_uploads: true, from, within: None });
        for prefix in request.rules.prefixes(|rule| rule.abort_after_days.is_some()) {
            let prefix = rows_from_key(request.bucket, prefix);
            if is_passed(&prefix, from) {
                continue;
            }
            if self.is_full() {
                return Ok(at(prefix));
            }
            for row in skip_within(reader, UPLOADS, &prefix, from.max(prefix.as_ref())) {
                let (row_key, value) = row?;
                if self.is_full() {
                    return Ok(at(row_key));
                }
                self.found.counts.examined += 1;
                let NumberedKey { key, number, .. } = read_upload_key(&row_key)?;
                let upload = UploadRecord::decode(&value)?;
                if request.rules.aborts(&key, upload.initiated, self.moment) {
                    self.found.counts.uploads_aborted += 1;
                    self.found
                        .targets
                        .push(LifecycleTarget::Upload { key: object_key(&key)?, id: upload_id(upload.nonce, number) });
                }
            }
            self.seeks += 1;
        }
        Ok(None)
    }
}
