//! Checks that the rules justify every difference that a lifecycle commit made.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_catalog::{
    Catalog, CatalogResult, GetVersion, ListEntry, ListScope, ListUploads, ListVersions, ListedRow, ListedVersion,
};
use cairn_types::records::{LegalHold, LifecycleRecord, LifecycleRule, ObjectLock, Schedule, Tags, Versioning};
use cairn_types::{BucketId, Now, UploadId, VersionId};

/// A version or delete marker.
#[derive(Debug, Clone, PartialEq)]
struct Row {
    sequence: u64,
    id: VersionId,
    is_marker: bool,
    created: Now,
    length: u64,
    tags: Tags,
    lock: ObjectLock,
}

/// Everything in a bucket that lifecycle depends on or changes.
#[derive(Debug)]
pub struct Snapshot {
    versioning: Versioning,
    rules: Vec<LifecycleRule>,
    /// Newest first.
    keys: BTreeMap<String, Vec<Row>>,
    uploads: Vec<(String, UploadId, Now)>,
}

fn scope(bucket: BucketId, prefix: &str) -> ListScope {
    ListScope { bucket, prefix: prefix.to_owned(), delimiter: None, limit: 10_000 }
}

fn items<T>(entries: Vec<ListEntry<T>>) -> impl Iterator<Item = T> {
    entries.into_iter().filter_map(|entry| if let ListEntry::Item(item) = entry { Some(item) } else { None })
}

pub async fn version_ids(catalog: &Catalog, bucket: BucketId, key: &str) -> CatalogResult<Vec<VersionId>> {
    let page = catalog.list_versions(ListVersions { scope: scope(bucket, key), after: None }).await?;
    Ok(items(page.entries).map(|version| version.row.version_id()).collect())
}

impl Snapshot {
    pub async fn read(catalog: &Catalog, bucket: BucketId) -> CatalogResult<Self> {
        let found = catalog.bucket(bucket).await?.unwrap();
        let rules = found.config.get::<LifecycleRecord>()?.map_or_default(|record| record.rules.clone());
        let mut keys: BTreeMap<String, Vec<Row>> = BTreeMap::new();
        let versions = catalog.list_versions(ListVersions { scope: scope(bucket, ""), after: None }).await?;
        for ListedVersion { key, row, .. } in items(versions.entries) {
            let id = row.version_id();
            let is_marker = matches!(row, ListedRow::Marker(_));
            let (sequence, catalog_time, wall, length, tags, lock) = match row {
                ListedRow::Marker(marker) => (marker.sequence, marker.created, marker.last_modified, 0, Tags::new(), None),
                ListedRow::Version(summary) => {
                    let request =
                        GetVersion { bucket, key: key.clone(), version_id: Some(id), part_number: None, with_content: false };
                    let details = catalog.get_version(request).await?.version.details;
                    (summary.sequence, summary.created, summary.last_modified, summary.length, details.tags, details.lock)
                }
            };
            let created = Now { catalog: catalog_time, wall };
            let lock = lock.unwrap_or_default();
            keys.entry(key.to_string()).or_default().push(Row { sequence, id, is_marker, created, length, tags, lock });
        }
        let uploads = catalog.list_uploads(ListUploads { scope: scope(bucket, ""), after: None }).await?;
        let uploads = items(uploads.entries).map(|upload| (upload.name.key.to_string(), upload.name.upload_id, upload.initiated));
        Ok(Self { versioning: found.record.versioning, rules, keys, uploads: uploads.collect() })
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.uploads.is_empty()
    }

    fn rules_of(&self, key: &str, length: u64, tags: &Tags) -> Vec<&LifecycleRule> {
        let matches = |rule: &&LifecycleRule| {
            rule.is_enabled
                && key.starts_with(rule.filter.prefix.as_deref().unwrap_or_default())
                && (rule.filter.tags.is_empty() || rule.filter.tags == *tags)
                && rule.filter.larger_than < Some(length)
        };
        self.rules.iter().filter(matches).collect()
    }
}

/// Fails with the first difference that no rule justifies at `now`.
pub fn explain(before: &Snapshot, after: &Snapshot, now: Now, day: Duration) -> Result<(), String> {
    let span = |days: u32| (day * days).as_millis() as u64;
    let has_expired = |rule: &LifecycleRule, created: Now| match rule.expiration {
        Some(Schedule::Days(days)) => {
            now.catalog.0 >= created.catalog.0 + span(days) && now.wall.0 >= created.wall.0 + span(days)
        }
        Some(Schedule::Date(date)) => now.catalog.0 >= date && now.wall.0 >= date,
        None => false,
    };
    for (key, rows) in &before.keys {
        let left = after.keys.get(key).map_or_default(Vec::as_slice);
        let fail = |what: &str| Err(format!("{what} at {now:?}: {key} had {rows:?} and has {left:?}, under {:?}", before.rules));
        let rules_of = |row: &Row| before.rules_of(key, row.length, &row.tags).into_iter();
        let is_current_due = !rows[0].is_marker && rules_of(&rows[0]).any(|rule| has_expired(rule, rows[0].created));
        if left.iter().any(|row| !(rows.contains(row) || (row.is_marker && is_current_due))) {
            return fail("not due for a delete marker");
        }
        for (index, row) in rows.iter().enumerate().filter(|(_, row)| !left.contains(row)) {
            if row.lock.legal_hold == LegalHold::On || row.lock.retention.is_some_and(|retention| retention.until > now.wall) {
                return fail("locked");
            }
            let is_due = match (index, row.is_marker) {
                (0, false) => is_current_due && row.id == VersionId::Null && before.versioning != Versioning::Enabled,
                (0, true) => {
                    left.is_empty()
                        && rules_of(row).any(|rule| rule.removes_markers == Some(true) || has_expired(rule, row.created))
                }
                _ => {
                    let newer = rows[1..index].iter().filter(|newer| !newer.is_marker && left.contains(newer)).count() as u32;
                    // Any newer row proves the age. Their wall-clock times are in no order.
                    rules_of(row).filter_map(|rule| rule.noncurrent_expiration).any(|schedule| {
                        let is_old = |newer: &Row| {
                            now.catalog.0 >= newer.created.catalog.0 + span(schedule.days)
                                && now.wall.0 >= newer.created.wall.0 + span(schedule.days)
                        };
                        rows[..index].iter().any(is_old) && Some(newer) >= schedule.newer_versions
                    })
                }
            };
            if !is_due {
                return fail("not due for deletion");
            }
        }
    }
    for (key, _, initiated) in before.uploads.iter().filter(|upload| !after.uploads.contains(upload)) {
        let is_old = |days| now.catalog.0 >= initiated.catalog.0 + span(days) && now.wall.0 >= initiated.wall.0 + span(days);
        if !before.rules_of(key, 0, &Tags::new()).iter().any(|rule| rule.abort_after_days.is_some_and(is_old)) {
            return Err(format!("not due for an abort at {now:?}: {key} of {initiated:?}, under {:?}", before.rules));
        }
    }
    Ok(())
}
