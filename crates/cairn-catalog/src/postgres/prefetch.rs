//! Predicts the rows that a command or query will read, so that its first round trip fetches them.
//!
//! This only saves round trips. A row that is not predicted is fetched on demand.

use std::collections::BTreeSet;

use bytes::Bytes;
use cairn_types::records::{Hour, ManifestId, Resolution};
use cairn_types::{BlobId, BucketId, ObjectKey, SessionId, VersionId, ZoneIndex};

use super::row_cache::{Missing, MissingRange, RANGE_ROWS_FIRST, RowCache, Span};
use super::settings::PostgresSettings;
use crate::state::listing::first_key;
use crate::state::migration::ROWS_MAX;
use crate::state::queries::index_spans;
use crate::state::reader::Table;
use crate::state::uploads::read_upload_id;
use crate::state::{Command, Query, changes, derived_sequence, imports, kept, lifecycle, metering, notes, subscribers, tables};
use crate::{
    ApplyLifecycle, GetVersion, ImportKey, ImportedContent, ImportedRow, LifecycleTarget, Limits, ListPosition, ListScope,
    ListUploads, ListVersions, ManifestPosition, MeteredBucket, NewContent, SavedRow, SourceVersion, UploadName, VersionPosition,
};
use crate::{EntitySelection, FindEntities, ListAccessKeys, ListAfter, ListBuckets, ListStoreSettings, SearchTenants};

/// The scope of a listing of versions or uploads.
pub(super) fn scope_of(query: &Query) -> Option<&ListScope> {
    match query {
        Query::ListVersions(ListVersions { scope, .. }) | Query::ListUploads(ListUploads { scope, .. }) => Some(scope),
        _ => None,
    }
}

fn of_batch(queries: &[Query], limits: &Limits) -> Prefetch {
    let mut all = Prefetch::default();
    for Prefetch { points, ranges } in queries.iter().map(|query| of_query(query, limits)) {
        all.points.extend(points);
        all.ranges.extend(ranges);
    }
    // Fetching a range twice would duplicate its rows.
    all.ranges.sort_by(|first, second| first.span.cmp(&second.span));
    all.ranges.dedup_by(|first, second| first.span == second.span);
    all
}

/// The smallest row key that is greater than `key`.
fn key_after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

/// The rows that a page needs of each table. One extra row shows whether more follow.
fn page_rows(scope: &ListScope, limits: &Limits) -> i64 {
    i64::from(scope.limit.min(limits.page_length_max)) + 1
}

/// How many rows of a missed range in `table` a query probably needs. `default` applies if the query has no page limit.
fn rows_to_fetch(query: &Query, limits: &Limits, table: Table, default: i64) -> i64 {
    match query {
        Query::ListBuckets(request) if table == tables::BUCKET_NAMES => i64::from(request.limit) + 1,
        Query::ListAccessKeys(_) if table == tables::TENANT_ACCOUNTS => limits.page_length_max.into(),
        Query::ListTenants(ListAfter { limit, .. })
        | Query::SearchTenants(SearchTenants { limit, .. })
        | Query::ListAccounts(ListAfter { limit, .. })
        | Query::ListAccessKeys(ListAccessKeys { limit, .. })
        | Query::ScanAccessKeys(ListAfter { limit, .. })
        | Query::ScanBuckets(ListAfter { limit, .. })
        | Query::LifecycleBuckets(ListAfter { limit, .. })
        | Query::Queues(ListAfter { limit, .. })
        | Query::Imports(ListAfter { limit, .. })
        | Query::Entities(FindEntities { selection: EntitySelection::Page { limit, .. }, .. })
        | Query::ListStoreSettings(ListStoreSettings { limit, .. }) => i64::from(*limit) + 1,
        _ => scope_of(query).map_or(default, |scope| page_rows(scope, limits)),
    }
}

/// Pauses garbage collection if nothing stops a replaced primary from acknowledging commits. The chunks of commits lost that way
/// would look like garbage.
pub(super) fn pause_gc_if_unfenced(settings: &PostgresSettings, cache: &mut RowCache, prefetched: &mut Prefetch) {
    if !settings.is_old_primary_fenced() {
        let name = Bytes::from_static(tables::META_UNREVIEWED_LOSS);
        prefetched.points.remove(&(tables::META, name.clone()));
        cache.store(tables::META, name, Some(tables::number_value(1)));
    }
}

/// Rows to fetch.
#[derive(Debug, Default, Clone)]
pub(super) struct Prefetch {
    pub points: BTreeSet<(Table, Bytes)>,
    pub ranges: Vec<MissingRange>,
}

impl Prefetch {
    pub fn is_empty(&self) -> bool {
        self.points.is_empty() && self.ranges.is_empty()
    }

    /// Adds the rows that an evaluation of a query has read but not found in the cache. The next attempt uses a new snapshot, so
    /// it fetches a missed range from its start again, with a higher limit.
    pub fn add(&mut self, query: &Query, limits: &Limits, missing: Missing) {
        let (points, ranges) = missing;
        for (table, key) in points {
            // Parts are nearly always numbered from 1 without a gap, so the requested part probably has the requested number.
            if let Query::GetVersion(GetVersion { part_number: Some(number), .. }) = query
                && table == tables::MANIFESTS
                && let Ok(owner) = tables::read_number(&key)
            {
                self.point(tables::PARTS, tables::part_key(ManifestId(owner), *number));
            }
            if matches!(query, Query::ListBuckets(ListBuckets { with_config: true, .. }) | Query::BucketByName(_))
                && table == tables::BUCKETS
            {
                self.bucket_config(&key);
            }
            self.point(table, key);
        }
        for MissingRange { span, limit, .. } in ranges {
            let limit = rows_to_fetch(query, limits, span.table, limit);
            match self.ranges.iter_mut().find(|known| known.span == span) {
                Some(known) => known.limit += limit,
                None => self.ranges.push(MissingRange { from: span.from.clone(), span, limit }),
            }
        }
    }

    /// Adds the first page of a listing that reads the keys with `prefix` from `from` on.
    fn listing(&mut self, table: Table, prefix: &[u8], from: &[u8], scope: &ListScope, limits: &Limits) {
        let span = Span { table, from: from.to_vec(), to: tables::prefix_end(prefix) };
        self.ranges.push(MissingRange { span, from: from.to_vec(), limit: page_rows(scope, limits) });
    }

    fn point(&mut self, table: Table, key: Bytes) {
        self.points.insert((table, key));
    }

    fn meta(&mut self, name: &'static [u8]) {
        self.point(tables::META, Bytes::from_static(name));
    }

    /// Adds the first rows with this key prefix.
    fn with_prefix(&mut self, table: Table, prefix: &[u8], limit: i64) {
        let span = Span { table, from: prefix.to_vec(), to: tables::prefix_end(prefix) };
        // Fetching a range twice would duplicate its rows.
        if !self.ranges.iter().any(|range| range.span == span) {
            self.ranges.push(MissingRange { span, from: prefix.to_vec(), limit });
        }
    }

    /// Adds a bucket's record, usage and subscribers, and the numbers that every write to it reads.
    fn bucket(&mut self, bucket: BucketId) {
        self.point(tables::BUCKETS, tables::bucket_key(bucket));
        self.point(tables::USAGE, tables::bucket_key(bucket));
        self.point(tables::SUBSCRIBERS, tables::bucket_key(bucket));
        self.meta(tables::META_FORMAT);
        self.meta(tables::META_KEPT_SINCE);
    }

    /// Adds the configuration of the bucket with this row key.
    fn bucket_config(&mut self, bucket: &Bytes) {
        self.point(tables::BUCKET_TAGS, bucket.clone());
        self.point(tables::BUCKET_CORS, bucket.clone());
        self.with_prefix(tables::BUCKET_CONFIG, bucket, RANGE_ROWS_FIRST);
    }

    /// Adds the rows that a commit reads when it sets or changes a version's Object Lock.
    fn retention(&mut self, bucket: BucketId) {
        self.with_prefix(tables::RETAINED, &tables::bucket_key(bucket), 2);
    }

    /// Adds the rows that show for which times a bucket lacks versions.
    fn gaps(&mut self, bucket: BucketId) {
        self.with_prefix(tables::HISTORY_STARTS, &tables::bucket_key(bucket), 2);
        self.meta(tables::META_HISTORY_START);
        self.point(tables::KEPT_GAPS, tables::bucket_key(bucket));
    }

    fn meters(&mut self, bucket: &MeteredBucket, hour: Hour) {
        self.point(tables::TENANTS, tables::tenant_key(bucket.tenant));
        for resolution in [Resolution::Hours, Resolution::Days] {
            self.point(tables::METERS, metering::meter_key(resolution, hour.day(), bucket.tenant, bucket.id));
        }
    }

    fn note(&mut self, name: &str) {
        self.point(tables::NOTES, Bytes::copy_from_slice(name.as_bytes()));
    }

    fn zones(&mut self) {
        for zone in ZoneIndex::ALL {
            self.point(tables::ZONES, tables::zone_key(zone));
        }
    }

    fn session(&mut self, session: SessionId) {
        self.point(tables::SESSIONS, tables::session_key(session));
    }

    /// Adds the open sessions and the highest session id.
    fn sessions(&mut self) {
        self.meta(tables::META_UNREVIEWED_LOSS);
        self.meta(tables::META_GENERATION);
        self.with_prefix(tables::SESSIONS, &[], 2048);
        self.meta(tables::META_SESSION);
    }

    fn current(&mut self, bucket: BucketId, key: &ObjectKey) {
        self.point(tables::CURRENT, tables::current_key(bucket, key.as_bytes()));
    }

    fn null(&mut self, bucket: BucketId, key: &ObjectKey) {
        self.point(tables::NULL_VERSIONS, tables::current_key(bucket, key.as_bytes()));
    }

    fn version(&mut self, bucket: BucketId, key: &ObjectKey, id: VersionId) {
        match derived_sequence(bucket, key.as_bytes(), id) {
            Some(sequence) => self.point(tables::NONCURRENT, tables::noncurrent_key(bucket, key.as_bytes(), sequence)),
            None if id == VersionId::Null => self.null(bucket, key),
            None => self.point(tables::FOREIGN_IDS, tables::foreign_id_key(bucket, key.as_bytes(), id)),
        }
    }

    fn imported_keys<'a>(&mut self, bucket: BucketId, keys: impl IntoIterator<Item = &'a ObjectKey>) {
        self.point(tables::BUCKET_CONFIG, tables::bucket_config_key(bucket, imports::KIND));
        for key in keys {
            self.point(tables::IMPORTED_KEYS, tables::current_key(bucket, key.as_bytes()));
        }
    }

    fn saved_row(&mut self, SavedRow { bucket, key, id, sequence, .. }: &SavedRow) {
        self.point(tables::BUCKETS, tables::bucket_key(*bucket));
        self.imported_keys(*bucket, []);
        self.current(*bucket, key);
        self.version(*bucket, key, *id);
        self.point(tables::NONCURRENT, tables::noncurrent_key(*bucket, key.as_bytes(), *sequence));
        self.with_prefix(tables::NONCURRENT, &tables::rows_of_key(*bucket, key.as_bytes()), 2);
    }

    fn source(&mut self, source: &SourceVersion) {
        self.current(source.bucket, &source.key);
        if source.version_id == VersionId::Null {
            self.null(source.bucket, &source.key);
        }
        self.point(tables::NONCURRENT, tables::noncurrent_key(source.bucket, source.key.as_bytes(), source.sequence));
    }

    fn blobs(&mut self, blobs: impl IntoIterator<Item = BlobId>) {
        for blob in blobs {
            self.point(tables::BLOBS, tables::blob_key(blob));
        }
    }

    fn content(&mut self, content: &NewContent) {
        if let NewContent::Blobs(blobs) = content.stored() {
            self.zones();
            self.blobs(blobs.iter().map(|blob| blob.id));
        }
    }

    /// Adds an upload's row, and returns the id that owns the upload's parts.
    fn upload(&mut self, name: &UploadName) -> ManifestId {
        let (_, number) = read_upload_id(name.upload_id);
        self.point(tables::UPLOADS, tables::upload_key(name.bucket, name.key.as_bytes(), number));
        ManifestId(number)
    }
}

/// The rows that the state machine will read for this command.
pub(super) fn of_command(command: &Command) -> Prefetch {
    let mut all = Prefetch::default();
    match command {
        Command::PutVersion(request) => {
            all.bucket(request.bucket);
            all.retention(request.bucket);
            all.session(request.session);
            all.current(request.bucket, &request.key);
            all.null(request.bucket, &request.key);
            all.content(&request.content);
            all.meta(tables::META_SEQUENCE);
        }
        Command::CopyVersion(request) => {
            all.bucket(request.bucket);
            all.retention(request.bucket);
            all.session(request.session);
            all.source(&request.source);
            all.current(request.bucket, &request.key);
            all.null(request.bucket, &request.key);
            all.zones();
            all.meta(tables::META_SEQUENCE);
        }
        Command::RestoreKept(request) => {
            all.bucket(request.bucket);
            all.retention(request.bucket);
            all.session(request.session);
            all.point(tables::KEPT, kept::row_key(request.bucket, &request.source));
            all.current(request.bucket, &request.source.key);
            all.null(request.bucket, &request.source.key);
            all.with_prefix(tables::NONCURRENT, &tables::rows_of_key(request.bucket, request.source.key.as_bytes()), 2);
            all.zones();
            all.meta(tables::META_SEQUENCE);
        }
        Command::ReleaseKept(request) => {
            all.meta(tables::META_UNREVIEWED_LOSS);
            all.gaps(request.bucket);
            all.zones();
            request.versions.iter().for_each(|id| all.point(tables::KEPT, kept::row_key(request.bucket, id)));
        }
        Command::ChangeVersion(request) => {
            all.bucket(request.bucket);
            all.retention(request.bucket);
            all.current(request.bucket, &request.key);
            if let Some(id) = request.version_id {
                all.version(request.bucket, &request.key, id);
            }
        }
        Command::DeleteVersion(request) => deletions(&mut all, request.bucket, std::slice::from_ref(&request.target)),
        Command::DeleteVersions(request) => deletions(&mut all, request.bucket, &request.targets),
        Command::CreateUpload(request) => {
            all.bucket(request.bucket);
            all.meta(tables::META_SEQUENCE);
        }
        Command::PutPart(request) => {
            let owner = all.upload(&request.upload);
            all.bucket(request.upload.bucket);
            all.session(request.session);
            all.content(&request.content);
            all.point(tables::PARTS, tables::part_key(owner, request.part_number));
            all.meta(tables::META_SEQUENCE);
        }
        Command::CopyPart(request) => {
            let owner = all.upload(&request.upload);
            all.bucket(request.upload.bucket);
            all.session(request.session);
            all.source(&request.source);
            all.zones();
            all.point(tables::PARTS, tables::part_key(owner, request.part_number));
            all.meta(tables::META_SEQUENCE);
        }
        Command::CompleteUpload(request) => {
            let name = &request.upload;
            let owner = all.upload(name);
            all.bucket(name.bucket);
            all.retention(name.bucket);
            all.current(name.bucket, &name.key);
            all.null(name.bucket, &name.key);
            all.meta(tables::META_SEQUENCE);
            // One extra row shows that there are no more.
            let parts = i64::try_from(request.parts.len()).unwrap_or(i64::MAX - 1) + 1;
            all.with_prefix(tables::PARTS, &tables::owner_key(owner), parts.max(RANGE_ROWS_FIRST));
        }
        Command::AbortUpload(name) => {
            all.upload(name);
            all.bucket(name.bucket);
        }
        Command::ApplyLifecycle(request) => lifecycle_actions(&mut all, request),
        Command::ImportKey(ImportKey { session, change, append }) => {
            all.bucket(change.bucket);
            all.session(*session);
            all.imported_keys(change.bucket, [&change.key]);
            all.current(change.bucket, &change.key);
            all.meta(tables::META_SEQUENCE);
            let updated = change.update.iter().map(|(id, _)| id);
            for id in change.remove.iter().chain(updated).chain(append.iter().map(|version| &version.id)) {
                all.version(change.bucket, &change.key, *id);
            }
            if let Some((ImportedContent::Whole(content), _)) = append.as_ref().and_then(|version| version.object.as_ref()) {
                all.content(content);
            }
        }
        Command::RestoreVersion(request) => {
            all.bucket(request.row.bucket);
            all.session(request.session);
            all.saved_row(&request.row);
            all.meta(tables::META_SEQUENCE);
            if let Some((ImportedContent::Whole(content), _)) = &request.version.object {
                all.content(content);
            }
        }
        Command::AddLocators(batch) => {
            all.session(batch.session);
            all.zones();
            all.blobs(batch.additions.iter().map(|addition| addition.blob));
        }
        Command::MoveLocators(batch) => {
            all.meta(tables::META_UNREVIEWED_LOSS);
            all.session(batch.session);
            all.zones();
            all.blobs(batch.moves.iter().map(|moved| moved.chunk.blob));
        }
        Command::ConvertBlob(request) => {
            all.meta(tables::META_UNREVIEWED_LOSS);
            all.session(request.session);
            all.zones();
            all.blobs([request.id, request.id.superseded(request.from.layout)]);
        }
        Command::ClearLocators(batch) => {
            all.zones();
            all.blobs(batch.clearances.iter().map(|clearance| clearance.blob));
        }
        Command::ConfirmDeletions(request) => {
            all.zones();
            all.blobs(request.confirmed.iter().map(|(blob, _)| *blob));
        }
        Command::CloseSilentSessions(_) => all.sessions(),
        Command::OpenSession(_) => {
            all.meta(tables::META_SESSION);
            all.point(tables::NOTES, crate::notes::MIGRATION.name().into());
        }
        Command::HeartbeatSession(session) | Command::CloseSession(session) => all.session(*session),
        Command::TakeLease(request) => {
            all.session(request.session);
            all.point(tables::LEASES, Bytes::copy_from_slice(request.name.as_bytes()));
            all.meta(tables::META_SEQUENCE);
        }
        Command::ReleaseLease(request) => all.point(tables::LEASES, Bytes::copy_from_slice(request.name.as_bytes())),
        Command::ImportRows(request) => {
            all.session(request.session);
            all.zones();
            for row in &request.rows {
                match row {
                    ImportedRow::Blob { id, .. } => all.blobs([*id]),
                    ImportedRow::Usage { bucket, .. } => all.point(tables::USAGE, tables::bucket_key(*bucket)),
                    ImportedRow::Numbers(_) => all.meta(tables::META_SESSION),
                    ImportedRow::Plain { .. } => {}
                }
            }
        }
        Command::AddTraffic(request) => {
            all.point(tables::METERS, metering::writer_key(request));
            request.buckets.iter().for_each(|(bucket, _)| all.meters(bucket, request.hour));
        }
        Command::AddSizes(samples) => samples.iter().for_each(|(bucket, sample)| all.meters(bucket, Hour::of(sample.time))),
        Command::ExchangeDemand(_) => {
            all.with_prefix(tables::DEMANDS, &[], 2048);
        }
        Command::UpdateQueue(request) if request.update.is_some() => {
            all.point(tables::QUEUES, tables::number_value(request.queue));
        }
        Command::SaveNote(request) => all.note(&request.name),
        Command::SaveNoteEntries(request) => {
            all.meta(tables::META_GENERATION);
            all.note(&request.note.name);
        }
        // The others are rare, or their reads depend on earlier results.
        _ => {}
    }
    all
}

fn deletions(all: &mut Prefetch, bucket: BucketId, targets: &[crate::DeleteTarget]) {
    all.bucket(bucket);
    // A delete marker needs a sequence number, and so does a deferred release.
    if targets.iter().any(|target| target.version_id.is_none()) {
        all.meta(tables::META_SEQUENCE);
    }
    all.zones();
    for target in targets {
        all.current(bucket, &target.key);
        if let Some(id) = target.version_id {
            all.version(bucket, &target.key, id);
            all.with_prefix(tables::HISTORY_STARTS, &tables::bucket_key(bucket), 2);
            // The version that may become current next.
            all.with_prefix(tables::NONCURRENT, &tables::rows_of_key(bucket, target.key.as_bytes()), 4);
        } else {
            all.null(bucket, &target.key);
        }
    }
}

fn lifecycle_actions(all: &mut Prefetch, request: &ApplyLifecycle) {
    let bucket = request.bucket;
    all.bucket(bucket);
    all.meta(tables::META_UNREVIEWED_LOSS);
    all.zones();
    all.with_prefix(tables::HISTORY_STARTS, &tables::bucket_key(bucket), 2);
    all.point(tables::LIFECYCLE, tables::bucket_key(bucket));
    all.point(tables::BUCKET_CONFIG, tables::bucket_config_key(bucket, lifecycle::KIND));
    all.point(tables::BUCKET_CONFIG, tables::bucket_config_key(bucket, subscribers::REPLICATION));
    for target in &request.scan.targets {
        match target {
            LifecycleTarget::Version { key, sequence, successor, .. } => {
                all.current(bucket, key);
                all.null(bucket, key);
                for sequence in successor.iter().chain([sequence]) {
                    all.point(tables::NONCURRENT, tables::noncurrent_key(bucket, key.as_bytes(), *sequence));
                }
            }
            LifecycleTarget::Upload { key, id } => {
                all.upload(&UploadName { bucket, key: key.clone(), upload_id: *id });
            }
        }
    }
}

/// The rows that the state machine will read for this query.
pub(super) fn of_query(query: &Query, limits: &Limits) -> Prefetch {
    let mut all = Prefetch::default();
    match query {
        Query::GetVersion(request) => {
            all.point(tables::BUCKETS, tables::bucket_key(request.bucket));
            all.current(request.bucket, &request.key);
            if let Some(id) = request.version_id {
                all.version(request.bucket, &request.key, id);
            } else {
                all.with_prefix(
                    tables::NONCURRENT,
                    &tables::rows_of_key(request.bucket, request.key.as_bytes()),
                    RANGE_ROWS_FIRST,
                );
            }
        }
        Query::Completeness(bucket) => {
            all.point(tables::BUCKETS, tables::bucket_key(*bucket));
            all.meta(tables::META_KEPT_SINCE);
            all.gaps(*bucket);
        }
        Query::Keeping(()) => {
            all.meta(tables::META_KEPT_SINCE);
            all.with_prefix(tables::KEPT_QUEUE, &[], 1);
        }
        Query::ListKept(request) => {
            let (table, prefix, from) = kept::range_of(request);
            let span = Span { table, from: from.clone(), to: tables::prefix_end(&prefix) };
            all.ranges.push(MissingRange { span, from, limit: i64::from(request.limit.clamp(1, limits.page_length_max)) + 1 });
        }
        Query::VersionExists(version) => all.source(version),
        Query::Upload(name) => {
            all.upload(name);
        }
        Query::UploadForCompletion(name) => {
            let owner = all.upload(name);
            all.point(tables::BUCKETS, tables::bucket_key(name.bucket));
            all.with_prefix(tables::PARTS, &tables::owner_key(owner), i64::from(limits.part_number_max) + 1);
        }
        Query::ListParts(request) => {
            let owner = all.upload(&request.upload);
            let from = key_after(&tables::part_key(owner, request.after));
            let span = Span { table: tables::PARTS, from: from.clone(), to: tables::prefix_end(&tables::owner_key(owner)) };
            let limit = i64::from(request.limit.min(limits.page_length_max)) + 2;
            all.ranges.push(MissingRange { span, from, limit });
        }
        Query::ManifestParts(request) => {
            all.point(tables::MANIFESTS, tables::owner_key(request.manifest));
            let numbers = match (request.from, request.limit.min(limits.page_length_max)) {
                (ManifestPosition::Ordinal(ordinal), limit) => ordinal.saturating_add(1)..=ordinal.saturating_add(limit),
                (ManifestPosition::Offset(_, guess), limit) => guess..=guess.saturating_add(limit),
            };
            numbers.for_each(|number| all.point(tables::PARTS, tables::part_key(request.manifest, number)));
        }
        Query::ListVersions(ListVersions { scope, after }) => {
            all.point(tables::BUCKETS, tables::bucket_key(scope.bucket));
            let from = match after {
                None => first_key(scope, None),
                Some(VersionPosition::Name(name)) => first_key(scope, Some(name)),
                Some(VersionPosition::Version(key, _)) => {
                    all.current(scope.bucket, key);
                    first_key(scope, Some(&ListPosition::Key(key.as_str().to_owned())))
                }
            };
            if let Some(from) = from {
                let prefix = scope.prefix.as_bytes();
                let current = |key: &[u8]| tables::current_key(scope.bucket, key);
                all.listing(tables::CURRENT, &current(prefix), &current(&from), scope, limits);
                let noncurrent = |key: &[u8]| tables::rows_from_key(scope.bucket, key);
                all.listing(tables::NONCURRENT, &noncurrent(prefix), &noncurrent(&from), scope, limits);
            }
        }
        Query::ListUploads(ListUploads { scope, after }) => {
            all.point(tables::BUCKETS, tables::bucket_key(scope.bucket));
            if after.is_none() {
                let prefix = tables::rows_from_key(scope.bucket, scope.prefix.as_bytes());
                all.listing(tables::UPLOADS, &prefix, &prefix, scope, limits);
            }
        }
        Query::LifecycleBuckets(request) => {
            all.meta(tables::META_UNREVIEWED_LOSS);
            all.meta(tables::META_TIME);
            if request.after.is_none() {
                all.with_prefix(tables::LIFECYCLE, &[], i64::from(request.limit.max(1)) + 1);
            }
        }
        Query::ImportedKeys((bucket, keys)) => all.imported_keys(*bucket, keys),
        Query::PlaceSavedRow(row) => all.saved_row(row),
        Query::ListImportedKeys(request) => {
            let (table, from, to) = imports::range_of(request);
            let limit = i64::from(request.limit.clamp(1, limits.page_length_max)) + 1;
            all.ranges.push(MissingRange { span: Span { table, from: from.clone(), to }, from, limit });
        }
        Query::Imports(request) if request.after.is_none() => {
            all.with_prefix(tables::IMPORTS, &[], i64::from(request.limit.max(1)) + 1);
        }
        Query::Queues(request) if request.after.is_none() => {
            all.with_prefix(tables::QUEUES, &[], i64::from(request.limit.max(1)) + 1);
        }
        Query::WaitingQueues(after) => {
            let from = tables::number_value(after.saturating_add(1)).to_vec();
            all.ranges.push(MissingRange { span: Span { table: tables::CHANGES, from: from.clone(), to: None }, from, limit: 1 });
        }
        Query::Changes(request) => {
            all.point(tables::QUEUES, tables::number_value(request.queue));
            let from = changes::change_key(request.queue, request.after.saturating_add(1)).to_vec();
            let span =
                Span { table: tables::CHANGES, from: from.clone(), to: tables::prefix_end(&tables::number_value(request.queue)) };
            all.ranges.push(MissingRange { span, from, limit: request.limit.clamp(1, limits.page_length_max).into() });
        }
        Query::Blobs(ids) => all.blobs(ids.iter().copied()),
        Query::IncompleteBlobs(request) => {
            let from = request.from.map(tables::incomplete_key);
            for (from, to) in index_spans(request.zones, from.as_deref()) {
                let span = Span { table: tables::INCOMPLETE, from: from.clone(), to: Some(to.to_vec()) };
                // One extra row shows whether more follow.
                let limit = i64::from(request.limit.clamp(1, limits.page_length_max)) + 1;
                all.ranges.push(MissingRange { span, from, limit });
            }
        }
        Query::AreReferenced(locations) => {
            all.meta(tables::META_UNREVIEWED_LOSS);
            all.blobs(locations.iter().flat_map(crate::ChunkLocation::records));
        }
        Query::BlobsPendingDeletion(_) => all.meta(tables::META_UNREVIEWED_LOSS),
        Query::Sessions(()) => all.sessions(),
        Query::Note(name) => all.note(name),
        Query::NoteEntries(request) => {
            all.note(&request.name);
            let (from, to) = notes::range_of(request);
            let limit = i64::from(request.limit.min(limits.page_length_max)) + 1;
            all.ranges.push(MissingRange { span: Span { table: tables::NOTE_ENTRIES, from: from.clone(), to }, from, limit });
        }
        Query::BlobPage(request) => {
            let from = request.after.map_or_else(Vec::new, |after| key_after(&tables::blob_key(after)));
            let limit = i64::from(request.limit.clamp(1, limits.page_length_max)) + 1;
            all.ranges.push(MissingRange { span: Span { table: tables::BLOBS, from: from.clone(), to: None }, from, limit });
        }
        Query::Zones(()) => {
            all.meta(tables::META_GENERATION);
            all.zones();
        }
        Query::SettingsEpoch(()) => all.meta(tables::META_EPOCH),
        Query::StoreSetting(name) => all.point(tables::STORE_SETTINGS, tables::store_setting_key(name.kind, &name.name)),
        Query::Tenant(tenant) => all.point(tables::TENANTS, tables::tenant_key(*tenant)),
        Query::Account(account) => all.point(tables::ACCOUNTS, tables::account_key(*account)),
        Query::Bucket(bucket) => {
            all.point(tables::BUCKETS, tables::bucket_key(*bucket));
            all.bucket_config(&tables::bucket_key(*bucket));
        }
        Query::Format(()) => all.meta(tables::META_FORMAT),
        Query::Usage(bucket) => {
            all.point(tables::BUCKETS, tables::bucket_key(*bucket));
            all.point(tables::USAGE, tables::bucket_key(*bucket));
        }
        Query::Sizes(buckets) => buckets.iter().for_each(|bucket| all.point(tables::USAGE, tables::bucket_key(*bucket))),
        Query::BucketIds(tenant) => {
            all.with_prefix(tables::BUCKET_NAMES, &tables::tenant_key(*tenant), limits.page_length_max.into());
        }
        Query::Batch(queries) => return of_batch(queries, limits),
        Query::Meters(request) => {
            let (prefix, after) = metering::range_of(request);
            let from = match after {
                Some(after) if after >= prefix => key_after(&after[..]),
                _ => prefix.to_vec(),
            };
            let span = Span { table: tables::METERS, from: from.clone(), to: tables::prefix_end(&prefix) };
            all.ranges.push(MissingRange { span, from, limit: i64::from(request.limit.min(limits.page_length_max)) + 1 });
        }
        Query::Rows(request) => {
            let from = request.after.as_ref().map_or_else(Vec::new, |after| key_after(after.as_ref()));
            let span = Span { table: request.table, from: from.clone(), to: None };
            // One extra row shows whether more follow.
            all.ranges.push(MissingRange { span, from, limit: i64::from(request.limit.clamp(1, ROWS_MAX)) + 1 });
        }
        Query::InlineBody(id) => all.point(tables::INLINE, tables::inline_key(*id)),
        Query::Time(()) => all.meta(tables::META_TIME),
        // The reads of the others depend on earlier results.
        _ => {}
    }
    all
}
