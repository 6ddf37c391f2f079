//! The table of the catalog's operations.
//!
//! A row reads `method = Variant(arguments) -> Result => evaluation;`. It declares the typed method, the variants of the request
//! and of its result, and the function of the state machine that evaluates the request. An `internal` row has no method.

use bytes::Bytes;
use cairn_types::records::{
    AccessKeyRecord, BucketRecord, EntityId, ImportProgress, ImportedKeyRecord, InlineId, LeaseRecord, MeterRecord, QueueRecord,
    Size, SizeSample, UsageRecord, VersionRow,
};
use cairn_types::{AccountId, BlobId, BucketId, BucketName, CatalogTime, ObjectKey, SessionId, StoreFormat, TenantId, UploadId};

use super::declare::{declare_commands, declare_enums, declare_queries, typed_response};
use super::evaluation::QueryClass::{Background, Directory, Objects, Other};
use super::evaluation::{POINTS_MAX, QueryClass, class_of_batch, current_time, run_batch};
use super::generations::{self, HistoryChange};
use super::reader::StateReader;
use super::tables::META_EPOCH;
use super::transaction::{Transaction, meta};
use super::{blobs, changes, conversion, directory, entities, imports, inventory, kept, lifecycle, listing, metering};
use super::{migration, notes, queries, restores, sessions, set_aside, store_settings, upgrade, uploads, versions, zones};
#[allow(clippy::wildcard_imports, reason = "this module names the whole API")]
use crate::api::*;
use crate::catalog::wrong_variant;
use crate::{Catalog, CatalogFuture, CatalogResult, Commits, Limits};

declare_commands! {
    |transaction|

    // The changes that have an author (ADR 84). These are the methods of `Commits`.
    authored {
        // Object versions.

        /// Writes a new current version. It replaces the key's `null` version unless versioning is enabled. Errors:
        /// [`crate::CatalogError::PreconditionFailed`], [`crate::CatalogError::NoSuchKey`] (see [`WriteCondition`]).
        pub put_version = PutVersion(request: PutVersion) -> Written => versions::put(transaction, request);

        /// Writes a version that shares the data of another (B5). Errors: those of `put_version`, and `SourceChanged`.
        pub copy_version = CopyVersion(request: CopyVersion) -> Written => versions::copy(transaction, request);

        /// Changes a version's tags, Object Lock or extended attributes. Errors: those of `get_version`, and `ObjectLock`.
        pub change_version = ChangeVersion(request: ChangeVersion) -> Changed => versions::change(transaction, request);

        /// Deletes a version permanently or adds a delete marker, as S3 prescribes for the bucket's versioning state. A missing
        /// key is an error only with a condition. Errors: `PreconditionFailed`, `NoSuchKey`, `ObjectLock` (with a version id,
        /// K3).
        pub delete_version = DeleteVersion(request: DeleteVersion) -> Deleted => versions::delete(transaction, request);

        /// Deletes several versions and returns one result for each, in order. All that succeed share one commit.
        pub delete_versions = DeleteVersions(request: DeleteVersions) -> Vec<CatalogResult<Deleted>>
            => versions::delete_several(transaction, request);

        /// Writes a version that shares the data of a kept one, which stays. Errors: those of `copy_version`.
        pub restore_kept = RestoreKept(request: RestoreKept) -> Written => kept::restore(transaction, request);

        // Multipart uploads. An operation on an upload returns `NoSuchUpload` if the upload is not open.

        /// Starts an upload.
        pub create_upload = CreateUpload(request: CreateUpload) -> UploadId => uploads::create(transaction, request);

        /// Writes or replaces a part.
        pub put_part = PutPart(request: PutPart) -> FoundUploadPart => uploads::put_part(transaction, request);

        /// Writes or replaces a part that shares a range of a version's data (B5). Errors: `SourceChanged`, `SourceTooScattered`.
        pub copy_part = CopyPart(request: CopyPart) -> FoundUploadPart => uploads::copy_part(transaction, request);

        /// Turns the listed parts into a version, releases the other parts and closes the upload. The cost is O(parts), whatever
        /// their size. A retry with the same parts within [`crate::Limits::completion_memory`] returns the same result and
        /// changes nothing. Errors: those of `put_version`, and `InvalidPart`, `InvalidPartOrder`, `EntityTooSmall`,
        /// `EntityTooLarge`, `PartsChanged`.
        pub complete_upload = CompleteUpload(request: CompleteUpload) -> Written => uploads::complete(transaction, request);

        /// Closes an upload and releases its parts.
        pub abort_upload = AbortUpload(name: UploadName) -> () => uploads::abort(transaction, &name);

        // Store settings, tenants, accounts, access keys and buckets.

        /// Sets or deletes a store setting. Errors: `PreconditionFailed`, `UpgradeRequired`.
        pub change_store_setting = ChangeStoreSetting(request: ChangeStoreSetting) -> ()
            => store_settings::change(transaction, request);

        /// Creates a tenant. Errors: `Exists`.
        pub create_tenant = CreateTenant(request: CreateTenant) -> FoundTenant => directory::create_tenant(transaction, request);

        /// Binds a tenant to another external identity. Errors: `NotFound`.
        pub adopt_tenant = AdoptTenant(request: AdoptTenant) -> FoundTenant => directory::adopt_tenant(transaction, request);

        /// Sets a tenant's bucket limit. Existing buckets stay. Errors: `NotFound`.
        pub limit_tenant = LimitTenant(request: LimitTenant) -> FoundTenant => directory::limit_tenant(transaction, &request);

        /// Deletes a tenant that has no accounts and no buckets. Errors: `NotFound`, `InUse`.
        pub delete_tenant = DeleteTenant(tenant: TenantId) -> () => directory::delete_tenant(transaction, tenant);

        /// Creates an account. Errors: `NotFound` (the tenant), `Exists`.
        pub create_account = CreateAccount(request: CreateAccount) -> FoundAccount
            => directory::create_account(transaction, request);

        /// Deletes an account that has no keys and no buckets. Errors: `NotFound`, `InUse`.
        pub delete_account = DeleteAccount(account: AccountId) -> () => directory::delete_account(transaction, account);

        /// Creates, replaces or deletes a user, a group or a managed policy. Errors: `PreconditionFailed` (it or a target of its
        /// links has changed), `Exists` (its name), `InUse`, `QuotaExceeded`, `NotFound` (the account).
        pub change_entity = ChangeEntity(request: ChangeEntity) -> EntityId => entities::change(transaction, request);

        /// Creates an access key. Errors: `NotFound` (the account), `Exists`, `PreconditionFailed` (its ID was deleted).
        pub create_access_key = CreateAccessKey(request: CreateAccessKey) -> FoundAccessKey
            => directory::create_access_key(transaction, request);

        /// Changes an access key. Errors: `NotFound`.
        pub update_access_key = UpdateAccessKey(request: UpdateAccessKey) -> FoundAccessKey
            => directory::update_access_key(transaction, request);

        /// Revokes an access key. Errors: `NotFound`.
        pub delete_access_key = DeleteAccessKey(request: DeleteAccessKey) -> ()
            => directory::delete_access_key(transaction, &request);

        /// Creates a bucket. Errors: `NotFound` (tenant or account), `BucketExists`, `QuotaExceeded` (the tenant's bucket limit).
        pub create_bucket = CreateBucket(request: CreateBucket) -> FoundBucket => directory::create_bucket(transaction, request);

        /// Deletes a bucket that has no versions and no delete markers. If it has kept versions, it moves to the trash instead
        /// (V1). Errors: `BucketNotEmpty`, also for a bucket in the trash that has kept versions.
        pub delete_bucket = DeleteBucket(request: DeleteBucket) -> () => directory::delete_bucket(transaction, request);

        /// Moves a bucket to the trash with its contents; idempotent. Its name becomes free, and it accepts no writes or deletes.
        /// Errors: `ObjectLock` if it is not empty and a retention period or legal hold may still apply (K3).
        pub trash_bucket = TrashBucket(request: TrashBucket) -> FoundBucket => directory::trash_bucket(transaction, request);

        /// Ends a bucket's time in the trash. It can no longer be restored, so its contents may be deleted. Errors: `NotFound`.
        pub mark_bucket_for_purge = MarkBucketForPurge(bucket: BucketId) -> ()
            => directory::mark_bucket_for_purge(transaction, bucket);

        /// Restores a bucket from the trash. Errors: `NotFound` (not in the trash, being purged, or its tenant is gone),
        /// `BucketExists`.
        pub restore_bucket = RestoreBucket(request: RestoreBucket) -> FoundBucket
            => directory::restore_bucket(transaction, request);

        /// Enables or suspends versioning.
        pub set_versioning = SetVersioning(request: SetVersioning) -> BucketRecord
            => directory::set_versioning(transaction, request);

        /// Sets or removes one of a bucket's settings.
        pub configure_bucket = ConfigureBucket(request: ConfigureBucket) -> BucketRecord
            => directory::configure_bucket(transaction, request);

        // Imports and restores. Only they write versions whose ids and dates they choose.

        /// Changes one key of an importing bucket, and returns the key's new record. Errors:
        /// [`crate::CatalogError::PreconditionFailed`] (I2), [`crate::CatalogError::BucketState`].
        pub import_key = ImportKey(request: ImportKey) -> Option<ImportedKeyRecord> => imports::import_key(transaction, request);

        /// Inserts a version or delete marker of a backup where [`Catalog::place_saved_row`] allows it (S11). A bucket without
        /// Object Lock gets it without its lock. Errors: [`crate::CatalogError::PreconditionFailed`], `BucketState`.
        pub restore_version = RestoreVersion(request: RestoreVersion) -> () => restores::restore(transaction, request);
    }

    // The changes that have no author. These are methods of `Catalog`.
    bookkeeping {
        // Lifecycle. The rules themselves are bucket configuration.

        /// Applies those of a scan's actions that are still due under the stored rules (E1), and saves the cursor in the same
        /// commit. Errors: `PreconditionFailed` if the rules or the cursor have changed or an import is running (I5),
        /// `NoSuchBucket` for a bucket in the trash, and `Unavailable` while a loss of commits awaits review (E4).
        pub apply_lifecycle = ApplyLifecycle(request: ApplyLifecycle) -> LifecycleApplied
            => lifecycle::apply(transaction, request);

        // Kept versions.

        /// Makes every later commit keep the versions that it removes (V1). It does nothing before store format 6.
        pub start_keeping = StartKeeping() -> () => kept::start(transaction);

        /// Deletes kept versions permanently, and records the times for which the bucket then lacks them (V2). Errors:
        /// `Unavailable` while a loss of commits awaits review (P5).
        pub release_kept = ReleaseKept(request: ReleaseKept) -> Released => kept::release(transaction, &request);

        // Imports.

        /// Replaces an import's progress. Errors: [`crate::CatalogError::PreconditionFailed`].
        pub save_import = SaveImport(request: SaveImport) -> () => imports::save(transaction, &request);

        /// Deletes some records of an import that is closed or whose bucket is gone, and returns whether more remain.
        pub forget_import = ForgetImport(bucket: BucketId) -> bool => imports::forget(transaction, bucket);

        // Change queues. The commits that change keys fill them (N1).

        /// Deletes changes and updates the queue's state. A queue that no longer exists is not an error.
        pub update_queue = UpdateQueue(request: UpdateQueue) -> () => changes::update(transaction, request);

        // Usage history. The first database stores it for all databases.

        /// Adds a batch of counts, unless it was added before (M1).
        pub add_traffic = AddTraffic(request: AddTraffic) -> () => metering::add_traffic(transaction, &request);

        /// Records that each bucket has its size from the sample's time to the end of that hour. A sample that is older than the
        /// bucket's latest is ignored, and a repeated one changes nothing (M1).
        pub add_sizes = AddSizes(samples: Vec<(MeteredBucket, SizeSample)>) -> () => metering::add_sizes(transaction, &samples);

        /// Deletes some of the records that are too old by both clocks (T1). Returns whether more remain.
        pub prune_meters = PruneMeters() -> bool => metering::prune(transaction);

        /// Publishes a gateway's demand, and returns what the others have published in the last seconds.
        pub exchange_demand = ExchangeDemand(request: ExchangeDemand) -> Vec<Bytes>
            => metering::exchange_demand(transaction, &request);

        // Blobs, their locators and the zones' incarnations.

        /// Records new copies and returns one result for each, in order (B4). A copy is recorded only if the blob exists and is
        /// not pending deletion, the locators are of the zone's current incarnation, and no chunk has another locator of that
        /// incarnation. A locator of incarnation 0 is recorded too: it names a proved copy in retired contents (B13).
        pub add_locators = AddLocators(request: AddLocatorsBatch) -> Vec<AddOutcome> => blobs::add_locators(transaction, request);

        /// Removes the locators of corrupt copies, which makes their blobs under-replicated, and returns for each request whether
        /// it changed anything. A locator that the blob no longer has is skipped. A request that would leave a chunk without a
        /// copy, or with fewer than five shards, is ignored (B11).
        pub clear_locators = ClearLocators(request: ClearLocatorsBatch) -> Vec<bool>
            => blobs::clear_locators(transaction, request);

        /// Atomically replaces locators within a zone (B4), and returns for each whether the blob now has the new locator. A
        /// replacement needs a blob that is not pending deletion and has the old locator, and both locators must be of the
        /// current incarnation. The new one can also have incarnation 0 (B13).
        pub move_locators = MoveLocators(request: MoveLocatorsBatch) -> Vec<bool> => blobs::move_locators(transaction, request);

        /// Replaces a blob's layout or some of its shards, and queues the replaced locators for deletion (B9, B10). Returns
        /// `false` if the blob has changed, if the new content lacks a locator of a current incarnation, or if the locators that
        /// an earlier conversion replaced in the same layout are still pending deletion.
        pub convert_blob = ConvertBlob(request: ConvertBlob) -> bool => conversion::convert(transaction, request);

        /// Records that zones have deleted these blobs. The third confirmation removes the blob's record (B5). A blob that is
        /// unknown, not pending deletion or still in its grace period is skipped.
        pub confirm_deletions = ConfirmDeletions(request: ConfirmDeletions) -> ()
            => blobs::confirm_deletions(transaction, request);

        /// Releases a batch of unreferenced parts: those of aborted uploads and of manifests without versions. One or more
        /// background tasks call it repeatedly. Without it no data is lost, but the space of those parts is never reclaimed.
        pub reap = Reap(request: Reap) -> Reaped => uploads::reap(transaction, request);

        /// Starts a zone's next incarnation. From this commit on, the copies of the old one count as missing and a rebuild cursor
        /// points to the first blob (B2); a zone's first incarnation needs no cursor. A request for the current incarnation
        /// changes nothing, and one for a lower incarnation is refused.
        pub retire_incarnation = RetireIncarnation(request: RetireIncarnation) -> ZoneView => zones::retire(transaction, request);

        /// Advances a rebuild cursor and adds the under-replicated blobs that it passes to their index (B2).
        pub advance_rebuild = AdvanceRebuild(request: AdvanceRebuild) -> RebuildProgress => zones::advance(transaction, request);

        // Writer sessions, leases and notes. These keep working during a write freeze.

        /// Opens a session whose id is higher than all earlier ones (S1).
        pub open_session = OpenSession(request: OpenSession) -> SessionId => sessions::open(transaction, request);

        /// Keeps a session open; returns `false` if it is closed.
        pub heartbeat_session = HeartbeatSession(session: SessionId) -> bool => sessions::heartbeat(transaction, session);

        /// Closes a session permanently. A closed or unknown session is ignored.
        pub close_session = CloseSession(session: SessionId) -> () => sessions::close(transaction, session);

        /// Closes the sessions without a recent heartbeat. The returned view is from after that commit became durable (S2).
        pub close_silent_sessions = CloseSilentSessions(request: CloseSilentSessions) -> SessionView
            => sessions::close_silent(transaction, request);

        /// Acquires the lease on a background job if it is free, and returns the holder. A lease is free if it has no holder, or
        /// if the holder's session is closed or has timed out. The current holder keeps its lease and its token. The session's
        /// heartbeat renews all of a gateway's leases. Call this before each round of work, because a paused gateway may have
        /// lost the lease.
        ///
        /// A lease only avoids duplicate work: a gateway that was paused mid-round resumes beside the next holder. The checks in
        /// each commit protect the data (B4, B5, S2).
        pub take_lease = TakeLease(request: TakeLease) -> LeaseRecord => sessions::take_lease(transaction, request);

        /// Releases a lease, so that the next gateway need not wait. A lease that another session holds is left alone.
        pub release_lease = ReleaseLease(request: ReleaseLease) -> () => sessions::release_lease(transaction, request);

        /// Saves a note if its revision still matches (compare-and-swap). Returns `false`, and changes nothing, if it does not.
        pub(crate) save_note = SaveNote(request: SaveNote) -> bool => notes::save(transaction, request);

        /// Like `save_note`, and changes entries of the note in the same commit.
        pub(crate) save_note_entries = SaveNoteEntries(request: SaveNoteEntries) -> bool
            => notes::save_entries(transaction, request);

        // Restores, migrations and upgrades.

        /// Writes raw rows in one commit. Only the session is validated, so the catalog must not be serving yet.
        pub import_rows = ImportRows(request: ImportRows) -> () => migration::import(transaction, request);
    }

    internal {
        /// The last step of [`Catalog::raise_format`].
        RaiseFormat(format: StoreFormat) -> () => upgrade::raise(transaction, format);

        /// Records a restore or a review, or skips sequence numbers, for a backend that keeps no history of its own.
        ChangeHistory(change: HistoryChange) -> () => generations::change(transaction, change);
    }
}

// Each query also states its `QueryClass`, and whether it reads only a few rows by key.
declare_queries! {
    |reader, limits, now|

    methods {
        // Object versions.

        /// Returns a version and, on request, the locations of its data. A GET of a single-part object needs no other catalog
        /// read. Errors: `NoSuchKey`, `NoSuchVersion`, `IsDeleteMarker`, `NoSuchPart`.
        pub get_version = GetVersion(request: GetVersion) -> FoundVersion
            [class: Objects, is_point_read: true] => queries::version(reader, &request);

        /// Whether the version still exists with this content. If so, its blobs are not pending deletion (S4).
        pub version_exists = VersionExists(version: SourceVersion) -> bool
            [class: Other, is_point_read: true] => queries::version_exists(reader, &version);

        /// Lists current versions in the byte order of their keys, without keys whose newest version is a delete marker. A common
        /// prefix costs one seek, however many keys it covers.
        pub list_objects = ListObjects(request: ListObjects) -> ObjectPage
            [class: Objects, is_point_read: false] => listing::objects(reader, limits.page_length_max, &request);

        /// Lists all versions and delete markers: keys in byte order, the newest version of each key first.
        pub list_versions = ListVersions(request: ListVersions) -> VersionPage
            [class: Objects, is_point_read: false] => listing::versions(reader, limits.page_length_max, &request);

        /// Like `list_versions`, with the whole rows.
        pub scan_versions = ScanVersions(request: ScanVersions) -> Page<(ObjectKey, VersionRow)>
            [class: Objects, is_point_read: false] => listing::scan(reader, limits.page_length_max, &request);

        /// The times for which the bucket still has every version that was current, counting the kept ones (V2).
        pub completeness = Completeness(bucket: BucketId) -> Completeness
            [class: Objects, is_point_read: false] => kept::completeness(reader, bucket);

        /// Lists a bucket's kept versions and delete markers.
        pub list_kept = ListKept(request: ListKept) -> Page<KeptVersion>
            [class: Other, is_point_read: false] => kept::list(reader, limits.page_length_max, &request);

        /// `None` until `start_keeping` has taken effect.
        pub keeping = Keeping() -> Option<Keeping>
            [class: Background, is_point_read: false] => kept::keeping(reader);

        // Multipart uploads. An operation on an upload returns `NoSuchUpload` if the upload is not open.

        /// Returns an open upload.
        pub upload = Upload(name: UploadName) -> FoundUpload
            [class: Objects, is_point_read: true] => uploads::get(reader, name);

        /// Lists an upload's parts by part number.
        pub list_parts = ListParts(request: ListParts) -> Page<FoundUploadPart>
            [class: Objects, is_point_read: false] => queries::list_parts(reader, limits.page_length_max, &request);

        /// Returns an upload with all its parts. For [`crate::Limits::completion_memory`] after completion, it returns the
        /// version instead.
        pub upload_for_completion = UploadForCompletion(name: UploadName) -> UploadState
            [class: Objects, is_point_read: false] => uploads::for_completion(reader, name);

        /// Lists open uploads: keys in byte order, the uploads of each key in the order in which they started.
        pub list_uploads = ListUploads(request: ListUploads) -> UploadPage
            [class: Objects, is_point_read: false] => listing::uploads(reader, limits.page_length_max, &request);

        /// Returns parts of a completed upload, for reading. Errors: `NoSuchVersion` if no version references the manifest any
        /// more.
        pub manifest_parts = ManifestParts(request: ManifestParts) -> ManifestPage
            [class: Objects, is_point_read: request.limit as usize <= POINTS_MAX]
            => queries::manifest_parts(reader, limits.page_length_max, &request);

        // Store settings, tenants, accounts, access keys and buckets.

        /// A counter that rises with every change to a tenant, account, access key, bucket setting or store setting. A cached
        /// value is valid while the epoch is unchanged (R3).
        pub settings_epoch = SettingsEpoch() -> u64
            [class: Other, is_point_read: true] => meta(reader, META_EPOCH);

        /// Returns a store setting's encoded record.
        pub store_setting = StoreSetting(name: StoreSettingName) -> Option<Bytes>
            [class: Directory, is_point_read: true] => store_settings::find(reader, &name);

        /// Lists the names and encoded records of one kind of store setting, by name.
        pub list_store_settings = ListStoreSettings(request: ListStoreSettings) -> Page<(String, Bytes)>
            [class: Other, is_point_read: false] => store_settings::list(reader, limits.page_length_max, &request);

        /// Returns a tenant by id.
        pub tenant = Tenant(tenant: TenantId) -> Option<FoundTenant>
            [class: Directory, is_point_read: true] => directory::tenant(reader, tenant);

        /// Returns a tenant by name.
        pub tenant_by_name = TenantByName(name: String) -> Option<FoundTenant>
            [class: Other, is_point_read: true] => directory::tenant_by_name(reader, &name);

        /// Lists tenants by id.
        pub list_tenants = ListTenants(request: ListAfter<TenantId>) -> Page<FoundTenant>
            [class: Other, is_point_read: false] => directory::list_tenants(reader, &request);

        /// Lists tenants by name.
        pub search_tenants = SearchTenants(request: SearchTenants) -> Page<FoundTenant>
            [class: Other, is_point_read: false] => inventory::search_tenants(reader, &request);

        /// Returns an account.
        pub account = Account(account: AccountId) -> Option<FoundAccount>
            [class: Directory, is_point_read: true] => directory::account(reader, account);

        /// Lists accounts by id.
        pub list_accounts = ListAccounts(request: ListAfter<AccountId>) -> Page<FoundAccount>
            [class: Other, is_point_read: false] => directory::list_accounts(reader, &request);

        /// Lists one tenant's accounts by id, and reads no others.
        pub tenant_accounts = TenantAccounts(tenant: TenantId, request: ListAfter<AccountId>) -> Page<FoundAccount>
            [class: Directory, is_point_read: false] => directory::tenant_accounts(reader, tenant, &request);

        /// Returns users, groups or managed policies.
        pub entities = Entities(request: FindEntities) -> Page<FoundEntity>
            [class: Directory, is_point_read: false] => entities::select(reader, request);

        /// Returns an access key. The caller checks whether it is enabled and has not expired.
        pub access_key = AccessKey(name: AccessKeyName) -> Option<FoundAccessKey>
            [class: Directory, is_point_read: true] => directory::access_key(reader, &name.access_key_id);

        /// Lists access keys by id.
        pub list_access_keys = ListAccessKeys(request: ListAccessKeys) -> Page<FoundAccessKey>
            [class: Directory, is_point_read: false] => directory::list_access_keys(reader, &request);

        /// Lists the ids and records of all access keys, without reading their owners.
        pub scan_access_keys = ScanAccessKeys(request: ListAfter<String>) -> Page<(String, AccessKeyRecord)>
            [class: Other, is_point_read: false] => inventory::scan_access_keys(reader, &request);

        /// Returns a bucket by id.
        pub bucket = Bucket(bucket: BucketId) -> Option<FoundBucket>
            [class: Directory, is_point_read: true] => directory::bucket(reader, bucket);

        /// Returns a bucket by name.
        pub bucket_by_name = BucketByName(tenant: TenantId, name: BucketName) -> Option<FoundBucket>
            [class: Directory, is_point_read: true] => directory::bucket_by_name(reader, tenant, &name);

        /// Lists a tenant's buckets by name.
        pub list_buckets = ListBuckets(request: ListBuckets) -> Page<FoundBucket>
            [class: Directory, is_point_read: false] => directory::list_buckets(reader, &request);

        /// Returns the number and size of a bucket's objects, versions and uploads.
        pub usage = Usage(bucket: BucketId) -> UsageRecord
            [class: Other, is_point_read: true] => directory::usage(reader, bucket);

        /// Returns [`UsageRecord::size`] for each bucket; nothing for one that does not exist.
        pub sizes = Sizes(buckets: Vec<BucketId>) -> Vec<Size>
            [class: Other, is_point_read: buckets.len() <= POINTS_MAX] => directory::sizes(reader, &buckets);

        /// Lists the buckets of all tenants by id, including those in the trash.
        pub scan_buckets = ScanBuckets(request: ListAfter<BucketId>) -> Page<UsedBucket>
            [class: Other, is_point_read: false] => inventory::scan_buckets(reader, &request);

        /// Returns the ids of a tenant's buckets outside the trash.
        pub bucket_ids = BucketIds(tenant: TenantId) -> Vec<BucketId>
            [class: Other, is_point_read: false] => inventory::bucket_ids(reader, tenant);

        /// Runs queries on one snapshot, in shared round trips (ADR 97). `None` stands for `NoSuchBucket`. Any other error fails
        /// all.
        pub batch = Batch(queries: Vec<Query>) -> Vec<Option<QueryResult>>
            [class: class_of_batch(queries), is_point_read: false] => run_batch(reader, limits, now, queries);

        // Lifecycle. The rules themselves are bucket configuration.

        /// Lists the buckets that have an enabled rule, by id. Other buckets cost nothing.
        pub lifecycle_buckets = LifecycleBuckets(request: ListAfter<BucketId>) -> LifecycleBuckets
            [class: Background, is_point_read: false] => lifecycle::buckets(reader, current_time(reader, now), &request);

        /// Evaluates rules on one page of the rows under their prefixes. It changes nothing.
        pub scan_lifecycle = ScanLifecycle(request: ScanLifecycle) -> LifecycleScan
            [class: Background, is_point_read: false] => lifecycle::scan::run(reader, current_time(reader, now)?, &request);

        // Imports and restores.

        /// Reads a bucket's phase and the records of some keys, in one snapshot.
        pub imported_keys = ImportedKeys(bucket: BucketId, keys: Vec<ObjectKey>) -> ImportedKeys
            [class: Objects, is_point_read: keys.len() <= POINTS_MAX] => imports::find(reader, bucket, &keys);

        /// Says what [`Commits::restore_version`] would do with a row of a backup.
        pub place_saved_row = PlaceSavedRow(row: SavedRow) -> PlacedRow
            [class: Objects, is_point_read: true] => restores::place(reader, &row);

        /// Lists a bucket's key records by key.
        pub list_imported_keys = ListImportedKeys(request: ListImportedKeys) -> Page<(ObjectKey, ImportedKeyRecord)>
            [class: Objects, is_point_read: false] => imports::list_keys(reader, limits.page_length_max, &request);

        /// Lists the imports whose records have not been deleted. Their buckets may be gone.
        pub imports = Imports(request: ListAfter<BucketId>) -> Page<(BucketId, ImportProgress)>
            [class: Background, is_point_read: false] => imports::list(reader, &request);

        // Change queues. The commits that change keys fill them (N1).

        /// Lists the queues by ID.
        pub queues = Queues(request: ListAfter<u64>) -> Page<(u64, QueueRecord)>
            [class: Other, is_point_read: false] => changes::queues(reader, &request);

        /// Lists the next few queues after this ID that have changes or other work.
        pub waiting_queues = WaitingQueues(after: u64) -> Page<u64>
            [class: Background, is_point_read: false] => changes::waiting(reader, after);

        /// Reads a queue and its oldest changes, in one snapshot.
        pub changes = Changes(request: ListChanges) -> QueuePage
            [class: Background, is_point_read: false] => changes::list(reader, limits.page_length_max, request);

        /// Lists the changes that are set aside, by key and then in order (N7).
        pub set_aside = SetAside(request: ListSetAside) -> Page<SetAsideChange>
            [class: Background, is_point_read: false] => set_aside::list(reader, limits.page_length_max, &request);

        // Usage history. The first database stores it for all databases.

        /// Lists the records of one day by tenant and bucket.
        pub meters = Meters(request: ListMeters) -> Page<(MeterKey, MeterRecord)>
            [class: Other, is_point_read: false] => metering::list(reader, limits.page_length_max, &request);

        // Blobs, their locators and the zones' incarnations.

        /// Returns blobs by id, including those pending deletion; `None` for an unknown id.
        pub blobs = Blobs(ids: Vec<BlobId>) -> Vec<Option<FoundBlob>>
            [class: Other, is_point_read: ids.len() <= POINTS_MAX] => queries::blobs(reader, &ids);

        /// Lists the blobs that are not pending deletion, by id.
        pub blob_page = BlobPage(request: ListBlobs) -> BlobPage<BlobId>
            [class: Background, is_point_read: false] => queries::blob_page(reader, limits.page_length_max, &request);

        /// Lists under-replicated blobs (invariant 5). After a zone has lost its data, `advance_rebuild` adds that zone's blobs
        /// (B2).
        pub incomplete_blobs = IncompleteBlobs(request: ListIncomplete) -> BlobPage<IncompletePosition>
            [class: Background, is_point_read: false] => queries::incomplete(reader, limits.page_length_max, &request);

        /// For each copy, whether a blob references it by exactly this locator and incarnation. Blobs pending deletion count
        /// (S2).
        pub are_referenced = AreReferenced(copies: Vec<ChunkLocation>) -> Vec<bool>
            [class: Background, is_point_read: copies.len() <= POINTS_MAX] => queries::are_referenced(reader, &copies);

        /// Lists blobs whose grace period has ended in catalog time (T1) and whose deletion one of the given zones has not
        /// confirmed (B5).
        pub blobs_pending_deletion = BlobsPendingDeletion(request: ListPendingDeletion) -> BlobPage<PendingDeletionPosition>
            [class: Background, is_point_read: false]
            => queries::pending_deletion(reader, limits.page_length_max, current_time(reader, now)?, &request);

        /// Returns the zones' incarnations and the progress of their rebuilds.
        pub zones = Zones() -> ZoneView
            [class: Other, is_point_read: true] => zones::view(reader);

        // Writer sessions, leases and notes. These keep working during a write freeze.

        /// Returns the open sessions.
        pub sessions = Sessions() -> SessionView
            [class: Background, is_point_read: false] => sessions::view(reader);

        /// Lists all leases by name, including expired ones.
        pub leases = Leases() -> Vec<(String, LeaseRecord)>
            [class: Background, is_point_read: false] => sessions::leases(reader);

        /// Returns a note's bytes. Other crates use [`crate::notes`].
        pub(crate) note = Note(name: String) -> Option<FoundNote>
            [class: Other, is_point_read: true] => notes::find(reader, &name);

        /// Returns a note and a page of its entries, from one snapshot. Entries hold state that is too large to rewrite with each
        /// change.
        pub(crate) note_entries = NoteEntries(request: ListNoteEntries) -> NoteEntries
            [class: Other, is_point_read: false] => notes::entries(reader, limits.page_length_max, &request);

        // Restores, migrations and upgrades.

        /// Returns a page of one table's raw rows in key order, for `import_rows` of another catalog. Each page is its own
        /// snapshot.
        pub rows = Rows(request: ListRows) -> RowPage
            [class: Background, is_point_read: false] => migration::rows(reader, &request);

        /// Reads an inline body. The embedded catalog reads it in every zone, and so finds its corrupt copies (B15). Errors:
        /// `Corrupt` only if every copy is corrupt.
        pub inline_body = InlineBody(id: InlineId) -> InlineBody
            [class: Background, is_point_read: true] => blobs::find_inline(reader, id);

        /// The highest sequence number and session id assigned so far.
        pub assigned_numbers = AssignedNumbers() -> AssignedNumbers
            [class: Background, is_point_read: true] => migration::given(reader);

        /// The current catalog time (T1).
        pub time = Time() -> CatalogTime
            [class: Other, is_point_read: true] => current_time(reader, now);

        /// The store format (U1).
        pub format = Format() -> StoreFormat
            [class: Other, is_point_read: true] => upgrade::format(reader);
    }

    internal {
        /// [`Catalog::generations`], for a backend that keeps no history of its own.
        Generations() -> Generations
            [class: Background, is_point_read: true] => generations::read(reader);
    }
}
