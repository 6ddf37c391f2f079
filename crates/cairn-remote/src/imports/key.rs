//! Makes one key equal to the source's, and settles it after the switch (I1, I2, I4). The job and clients' writes both use this.

use std::collections::HashMap;
use std::time::Duration;

use cairn_catalog::{IMPORT_STEPS_MAX, ImportedVersion, KeyImport, VersionAttributes};
use cairn_store::api::{
    Author, ListEntry, ListScope, ListVersions, ListedRow, ObjectStore as _, StoreError, VersionPosition, Versioning,
};
use cairn_types::records::{ImportCounts, ImportPhase, ImportedKeyRecord};
use cairn_types::sentences::{ACCEPTED, is_accepted};
use cairn_types::{BucketId, ObjectKey, VersionId, WallTime};
use futures::{StreamExt as _, stream};
use xxhash_rust::xxh3::Xxh3;

use super::Import;
use super::source::{SourceVersion, is_unlisted, unlisted};
use crate::{RemoteError, RemoteResult};

/// The most attempts to import a key while another gateway imports it too. Each new attempt means that the other gateway has made
/// progress.
const ATTEMPTS_MAX: u32 = 20;
/// How many small versions of one key are read at once. One per round trip would not keep up with a key that is rewritten often.
const SMALL_VERSIONS_AT_ONCE: usize = 4;
const SMALL_VERSION_BYTES: u64 = 64 << 10;
/// The source's `Date` header has whole seconds.
pub const CLOCK_RESOLUTION_MS: u64 = 1000;

/// Whether the source has replaced a version with an older one, which no overwrite does. Only a listed date has milliseconds.
fn is_rollback(copy: &ListedRow, replacement: &SourceVersion) -> bool {
    replacement.is_listed && matches!(copy, ListedRow::Version(own) if replacement.last_modified < own.last_modified)
}

/// Adds a key to the counts of a pass.
pub fn count(counts: &mut ImportCounts, known: &Known, is_imported: bool) {
    counts.imported += u64::from(is_imported);
    let Some(record) = &known.record else { return };
    counts.unverified += u64::from(record.is_unverified);
    counts.unreadable += u64::from(record.unreadable.is_some() && !is_accepted(record));
    counts.failed += u64::from(record.failure.is_some());
    counts.changed += u64::from(record.has_changed);
}

/// A key whose record was read before its versions on the source (I2).
pub struct Known {
    pub key: ObjectKey,
    pub record: Option<ImportedKeyRecord>,
    /// Newest first. `None` if the listing had no entry, which a lookup must confirm.
    pub versions: Option<Vec<SourceVersion>>,
}

/// The commits to one key. Removals and updates are collected, and go with the next commit.
struct Steps<'a> {
    import: &'a Import,
    key: &'a ObjectKey,
    /// The stored record.
    stored: &'a mut Option<ImportedKeyRecord>,
    /// The record that the next commit writes.
    record: ImportedKeyRecord,
    remove: Vec<VersionId>,
    update: Vec<(VersionId, VersionAttributes)>,
}

impl Steps<'_> {
    /// Takes the collected changes as the request for the next commit. A record that only says that the key is absent is not
    /// stored.
    fn next(&mut self) -> KeyImport {
        let is_empty = self.record == ImportedKeyRecord { digest: Some(self.import.digest(&[])), ..ImportedKeyRecord::default() };
        KeyImport {
            bucket: self.import.bucket.id,
            key: self.key.clone(),
            phase: self.import.record.phase,
            revision: self.stored.as_ref().map(|stored| stored.revision),
            remove: std::mem::take(&mut self.remove),
            update: std::mem::take(&mut self.update),
            record: (!is_empty).then(|| self.record.clone()),
        }
    }

    /// Commits the collected changes. With `marker`, the commit also appends a delete marker with that version's ID and date.
    async fn commit(&mut self, marker: Option<&SourceVersion>) -> RemoteResult<()> {
        let marker = marker.map(|marker| ImportedVersion { id: marker.id, last_modified: marker.last_modified, object: None });
        *self.stored = self.import.store.import_key(Author::IMPORT, self.next(), marker).await?;
        Ok(())
    }

    async fn commit_if_full(&mut self) -> RemoteResult<()> {
        if self.remove.len().max(self.update.len()) < IMPORT_STEPS_MAX { Ok(()) } else { self.commit(None).await }
    }
}

impl Import {
    /// The digest of a key's listing.
    fn digest(&self, versions: &[SourceVersion]) -> [u8; 16] {
        let mut hasher = Xxh3::new();
        for SourceVersion { id, last_modified, is_marker, length, etag, .. } in versions {
            let etag = if self.record.hides_etags { "" } else { etag };
            hasher.update(format!("{id} {} {is_marker} {length} {etag}\n", last_modified.0).as_bytes());
        }
        hasher.digest128().to_be_bytes()
    }

    /// Whether a pass has nothing to do for this key.
    pub(crate) fn is_unchanged(&self, Known { record, versions, .. }: &Known) -> bool {
        let Some(record) = record else { return false };
        let is_final = record.is_settled || self.record.phase == ImportPhase::Copying;
        if !is_final || record.failure.is_some() {
            return false;
        }
        let is_reported_as_changed = record.is_settled && record.has_changed;
        is_reported_as_changed || record.digest == Some(self.digest(versions.as_deref().unwrap_or_default()))
    }

    /// Imports a key, or compares a settled one with the source. `known.record` follows the commits.
    pub(crate) async fn import_key(&self, known: &mut Known) -> RemoteResult<()> {
        let was_settled = known.record.as_ref().is_some_and(|record| record.is_settled);
        for _ in 0..ATTEMPTS_MAX {
            let is_final = was_settled || self.record.phase == ImportPhase::Complete;
            let versions = match known.versions.take() {
                Some(versions) if !is_final => versions,
                _ => self.confirmed_lookup(known).await?,
            };
            let record = known.record.clone().unwrap_or_default();
            // Without versioning, the object that the source serves is all that a key has.
            let may_hide_versions = self.bucket.versioning != Versioning::Unversioned;
            let has_acceptance = self.accepted_failure.is_some() || is_accepted(&record);
            if may_hide_versions && is_unlisted(&versions) && !has_acceptance {
                return Err(unlisted());
            }
            let key = &known.key;
            let stored = &mut known.record;
            let mut steps = Steps { import: self, key, stored, record, remove: Vec::new(), update: Vec::new() };
            let result =
                if is_final { self.compare(&mut steps, &versions).await } else { self.mirror(&mut steps, &versions).await };
            // Another gateway's commit may have caused an error, for example by replacing a version. So read the key's record
            // again, and retry if it has changed.
            let Err(error) = result else { return Ok(()) };
            let mut found = self.store.imported_keys(self.bucket.id, std::slice::from_ref(&known.key)).await?;
            let record = found.records.pop().flatten();
            if found.phase != self.record.phase {
                return Err(StoreError::PreconditionFailed.into());
            } else if record == known.record {
                return Err(error);
            }
            known.record = record;
            if !was_settled && known.record.as_ref().is_some_and(|record| record.is_settled) {
                return Ok(());
            }
        }
        Err(StoreError::Busy("another gateway is importing the key".to_owned()).into())
    }

    /// Looks a key up on the source, and then checks the source's identity (I7). The check is skipped for a key that neither side
    /// has.
    pub(super) async fn confirmed_lookup(&self, known: &Known) -> RemoteResult<Vec<SourceVersion>> {
        let versions = self.source.lookup(&known.key).await?;
        if known.record.is_some() || !versions.is_empty() {
            self.check_identity(Duration::ZERO).await?;
        }
        Ok(versions)
    }

    /// Stores why a key could not be imported.
    pub(crate) async fn record_failure(&self, known: &mut Known, error: &RemoteError) -> RemoteResult<()> {
        let record = ImportedKeyRecord { failure: Some(error.to_string()), ..known.record.clone().unwrap_or_default() };
        self.put_record(known, record).await
    }

    /// Imports a key, or records why that fails. Returns whether it was copied or settled without a change after the switch.
    pub(super) async fn import_or_report(&self, mut known: Known) -> RemoteResult<(Known, bool)> {
        let was_settled = known.record.as_ref().is_some_and(|record| record.is_settled);
        let was_listed = known.versions.is_some();
        let mut result = self.import_key(&mut known).await;
        if result.as_ref().is_err_and(RemoteError::affects_one_key) {
            // An outage of the source fails the whole page here, and is not recorded for each key.
            self.source.probe().await?;
            result = match self.record.phase {
                ImportPhase::Copying => Box::pin(self.import_unless_changing(&mut known)).await,
                _ => self.import_key(&mut known).await,
            };
        }
        let record = known.record.clone().unwrap_or_default();
        // After the switch, a listed key cannot have been deleted in the meantime.
        let is_settled_as_absent = record.is_settled && !record.has_changed && record.digest == Some(self.digest(&[]));
        if result.is_ok() && was_listed && is_settled_as_absent {
            result = Err(RemoteError::Invalid("the source lists it, but has no object under this name".to_owned()));
        }
        match &result {
            Err(error) if !error.affects_one_key() => return Err(error.clone()),
            Err(error) if !is_accepted(&record) => self.record_failure(&mut known, error).await?,
            _ => {}
        }
        Ok((known, result.is_ok() && !was_settled && !record.has_changed))
    }

    /// Whether an administrator's acceptance of the key covers this error, so that the import leaves out what failed. A transient
    /// error is covered only if it is the one that the import had reported.
    fn leaves_out(&self, error: &RemoteError) -> bool {
        let is_covered = |reported: &String| !error.is_transient() || *reported == error.to_string();
        error.affects_one_key() && self.accepted_failure.as_ref().is_some_and(is_covered)
    }

    /// Settles a reported key with what can be read of it. It is reported again only if it changes on the source.
    pub(super) async fn accept(&self, known: &mut Known) -> RemoteResult<()> {
        let reported = known.record.clone().unwrap_or_default();
        let changed = reported.has_changed.then(|| "it changed on the source after the switch".to_owned());
        let finding = reported.failure.or(changed).or(reported.unreadable).unwrap_or_default();
        // Fail if the source is down, so that an outage is not accepted as a fault of this key.
        self.source.probe().await?;
        if !reported.is_settled {
            self.import_key(known).await.or_else(|error| if self.leaves_out(&error) { Ok(()) } else { Err(error) })?;
        }
        let record = ImportedKeyRecord {
            is_settled: true,
            digest: self.confirmed_lookup(known).await.ok().map(|versions| self.digest(&versions)),
            unreadable: Some(format!("{ACCEPTED}{}", finding.trim_start_matches(ACCEPTED))),
            is_accepted: Some(true),
            failure: None,
            has_changed: false,
            ..known.record.clone().unwrap_or_default()
        };
        self.put_record(known, record).await
    }

    pub(super) async fn put_record(&self, known: &mut Known, record: ImportedKeyRecord) -> RemoteResult<()> {
        let key = &known.key;
        let stored = &mut known.record;
        Steps { import: self, key, stored, record, remove: Vec::new(), update: Vec::new() }.commit(None).await
    }

    /// Settles a key without copying, and records whether the source has changed it.
    async fn compare(&self, steps: &mut Steps<'_>, versions: &[SourceVersion]) -> RemoteResult<()> {
        let record = &mut steps.record;
        // A record without a digest counts as having no versions. If it was accepted, it takes the source's current versions.
        let default_digest = self.digest(if is_accepted(record) { versions } else { &[] });
        let settled = *record.digest.get_or_insert(default_digest);
        // A key that was imported without a listing has a date in whole seconds.
        let in_seconds = |version: &SourceVersion| SourceVersion {
            last_modified: WallTime(version.last_modified.0 / 1000 * 1000),
            ..version.clone()
        };
        let is_unchanged =
            settled == self.digest(versions) || matches!(versions, [only] if settled == self.digest(&[in_seconds(only)]));
        if !is_unchanged {
            if is_unlisted(versions) {
                return Err(unlisted());
            }
            record.has_changed = true;
        }
        record.is_settled = true;
        record.failure = None;
        if steps.stored.as_ref() == Some(&steps.record) { Ok(()) } else { steps.commit(None).await }
    }

    /// Removes the outdated local versions of a key, and appends those that it lacks. The last commit finishes its record.
    async fn mirror(&self, steps: &mut Steps<'_>, newest_first: &[SourceVersion]) -> RemoteResult<()> {
        let key = steps.key;
        let settles = self.record.phase == ImportPhase::Switched;
        let source: Vec<&SourceVersion> = newest_first.iter().rev().collect();
        steps.record.digest = None;
        steps.record.leave_out(None);
        steps.record.revision = 0;
        let (kept, next) = self.remove_outdated(steps, &source).await?;
        steps.record.is_unverified &= !kept.is_empty();
        let mut has_versions = !kept.is_empty();
        if settles {
            self.refresh_attributes(steps, &kept).await?;
        }
        let mut newest_unreadable = None;
        let are_small = source.iter().skip(next).all(|version| version.length <= SMALL_VERSION_BYTES);
        let copy = |index: usize| {
            let version = source[index];
            async move { (index, if version.is_marker { Ok(None) } else { self.copy(key, version).await.map(Some) }) }
        };
        let mut copies = stream::iter(next..source.len()).map(copy).buffered(if are_small { SMALL_VERSIONS_AT_ONCE } else { 1 });
        while let Some((index, copied)) = copies.next().await {
            let version = source[index];
            let is_last = index + 1 == source.len();
            let copied = match copied {
                Err(RemoteError::Untransferable(why)) => {
                    steps.record.leave_out(Some(format!("the version {} was left out, because {why}", version.id)));
                    newest_unreadable = is_last.then_some(version);
                    continue;
                }
                Err(error) if self.leaves_out(&error) => {
                    newest_unreadable = is_last.then_some(version);
                    continue;
                }
                copied => copied?,
            };
            if version.id == VersionId::Null {
                steps.record.null_digest = Some(self.digest(std::slice::from_ref(version)));
            }
            steps.record.is_unverified |= copied.as_ref().is_some_and(|copied| !copied.is_verified);
            if is_last {
                self.finish_record(&mut steps.record, newest_first);
            }
            match copied {
                Some(copied) => *steps.stored = self.commit(steps.next(), version, copied).await?,
                None => steps.commit(Some(version)).await?,
            }
            if is_last {
                return Ok(());
            }
            has_versions = true;
        }
        self.finish_record(&mut steps.record, newest_first);
        // If the newest version was left out, a delete marker takes its place, so that no older version becomes current.
        steps.commit(if settles && has_versions { newest_unreadable } else { None }).await
    }

    /// Reads the attributes of the copied versions from the source again, because no listing shows a change of them.
    async fn refresh_attributes(&self, steps: &mut Steps<'_>, copied: &[&SourceVersion]) -> RemoteResult<()> {
        let key = steps.key.as_str();
        for version in copied {
            if version.is_marker {
                continue;
            }
            let id = version.source_id.as_deref();
            let headers = self.source.head(key, id).await?;
            let described = self.describe(key, id, &headers).await?;
            steps.update.push((version.id, described.attributes));
            steps.commit_if_full().await?;
        }
        Ok(())
    }

    /// Prepares a key's record for the commit that makes the key equal to these versions of the source.
    fn finish_record(&self, record: &mut ImportedKeyRecord, versions: &[SourceVersion]) {
        let is_after_switch = |version: &SourceVersion| {
            self.record.switched.is_some_and(|switched| version.last_modified.0 > switched.0 + CLOCK_RESOLUTION_MS)
        };
        record.digest = Some(self.digest(versions));
        record.is_settled = self.record.phase == ImportPhase::Switched;
        record.failure = None;
        record.has_changed |= versions.iter().any(is_after_switch);
    }

    /// Removes local versions until the remaining ones match the start of `source`, which has the oldest first. Versions that the
    /// source cannot serve are skipped in that match. Returns the remaining versions, and the index in `source` of the first
    /// version to append.
    async fn remove_outdated<'a>(
        &self,
        steps: &mut Steps<'_>,
        source: &[&'a SourceVersion],
    ) -> RemoteResult<(Vec<&'a SourceVersion>, usize)> {
        // A key without a record has no local versions, because every commit of a version also writes the record.
        let local = if steps.stored.is_some() { self.local_versions(self.bucket.id, steps.key).await? } else { Vec::new() };
        let positions: HashMap<_, _> =
            source.iter().enumerate().map(|(index, version)| (version.id, (index, *version))).collect();
        let key = steps.key.as_str();
        let mut kept = Vec::new();
        let mut next = 0;
        let mut is_in_order = true;
        let mut keeper = None;
        for row in local.iter().rev() {
            let id = row.version_id();
            // Only the last arm can keep the row. Every other row is removed below.
            match positions.get(&id) {
                None => self.source.confirm_gone(key, id).await?,
                // SeaweedFS changes a version's date and headers with its lock.
                Some((_, version)) if matches!(row, ListedRow::Version(own) if own.last_modified != version.last_modified) => {
                    steps.record.has_changed |= self.record.switched.is_some() && is_rollback(row, version);
                }
                Some((_, null)) if id == VersionId::Null && !self.is_copy_of(&steps.record, null) => {}
                Some(&(index, version)) => {
                    if is_in_order {
                        next = self.skip_unreadable(steps, source, next, index).await?;
                    }
                    is_in_order &= next == index;
                    if is_in_order {
                        kept.push(version);
                        next += 1;
                        continue;
                    }
                    // The row is out of order, so it is removed here and appended again later.
                }
            }
            if steps.remove.is_empty() {
                self.check_before_loss().await?;
            }
            // The copy may be the last one, even if the source has a replacement (I9).
            let opened = match keeper.take() {
                Some(opened) => opened,
                None => Box::pin(self.keeper(steps.key, steps.stored.as_ref(), local.len())).await?,
            };
            Box::pin(keeper.insert(opened).keep(row)).await?;
            steps.remove.push(id);
            steps.commit_if_full().await?;
        }
        Ok((kept, next))
    }

    /// Skips the versions from `start` on that the source cannot serve, and reports them. Returns the index of the first other
    /// version, or else the greater of `start` and `end`.
    async fn skip_unreadable(
        &self,
        steps: &mut Steps<'_>,
        source: &[&SourceVersion],
        start: usize,
        end: usize,
    ) -> RemoteResult<usize> {
        let key = steps.key.as_str();
        let mut next = start;
        while next < end {
            let missing = source[next];
            let Some(why) = self.source.unreadable(key, missing).await? else { break };
            steps.record.leave_out(Some(format!("the version {} was left out, because {why}", missing.id)));
            next += 1;
        }
        Ok(next)
    }

    /// Whether the local `null` version is known to be this one. Without its ETag, a date in whole seconds does not prove that.
    fn is_copy_of(&self, record: &ImportedKeyRecord, null: &SourceVersion) -> bool {
        let is_ambiguous = self.record.hides_etags && null.last_modified.0.is_multiple_of(1000);
        record.null_digest == Some(self.digest(std::slice::from_ref(null))) && !(is_ambiguous && self.record.switched.is_some())
    }

    /// A key's versions in a bucket of the import's database, newest first.
    pub(super) async fn local_versions(&self, bucket: BucketId, key: &ObjectKey) -> RemoteResult<Vec<ListedRow>> {
        let mut rows: Vec<ListedRow> = Vec::new();
        loop {
            let limit = if rows.is_empty() { 4 } else { 1000 };
            let scope = ListScope { bucket, prefix: key.as_str().to_owned(), delimiter: None, limit };
            let after = rows.last().map(|last| VersionPosition::Version(key.clone(), last.version_id()));
            let page = self.store.list_versions(ListVersions { scope, after }).await?;
            for entry in page.entries {
                match entry {
                    ListEntry::Item(version) if version.key == *key => rows.push(version.row),
                    _ => return Ok(rows),
                }
            }
            if !page.is_truncated {
                return Ok(rows);
            }
        }
    }
}
