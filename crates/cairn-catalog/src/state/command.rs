//! Commands and queries as values, and their dispatch.

use bytes::Bytes;
use cairn_types::records::{AccessKeyRecord, EntityId, InlineId, MeterRecord, Size, SizeSample};
use cairn_types::records::{BucketRecord, ImportProgress, ImportedKeyRecord, LeaseRecord, QueueRecord, UsageRecord, VersionRow};
use cairn_types::{
    AccountId, BlobId, BucketId, BucketName, CatalogTime, ObjectKey, SessionId, StoreFormat, TenantId, UploadId, WallTime,
};

use super::generations::{self, HistoryChange};
use super::quota::QuotaCheck;
use super::reader::StateReader;
use super::tables::{META_EPOCH, META_TIME};
use super::transaction::{Transaction, meta};
use super::{blobs, directory, listing, migration, notes, queries, sessions, store_settings, upgrade, uploads, versions, zones};
use super::{changes, conversion, entities, history, imports, inventory, lifecycle, metering, set_aside};
use crate::{
    AccessKeyName, AddLocatorsBatch, AddOutcome, AdoptTenant, AdvanceRebuild, AssignedNumbers, BlobPage, CatalogError,
    CatalogResult, ChangeVersion, Changed, ChunkLocation, ClearLocatorsBatch, CloseSilentSessions, CompleteUpload,
    ConfigureBucket, ConfirmDeletions, CopyPart, CopyVersion, CreateAccessKey, CreateAccount, CreateBucket, CreateTenant,
    CreateUpload, DeleteBucket, DeleteVersion, DeleteVersions, Deleted, FoundAccessKey, FoundAccount, FoundBlob, FoundBucket,
    FoundNote, FoundTenant, FoundUpload, FoundUploadPart, FoundVersion, GetVersion, ImportRows, IncompletePosition, LimitTenant,
    Limits, ListAccessKeys, ListAfter, ListBlobs, ListBuckets, ListIncomplete, ListObjects, ListParts, ListPendingDeletion,
    ListRows, ListUploads, ListVersions, ManifestPage, ManifestParts, MoveLocatorsBatch, ObjectPage, OpenSession, Page,
    PendingDeletionPosition, PutPart, PutVersion, Reap, Reaped, RebuildProgress, ReleaseLease, RestoreBucket, RetireIncarnation,
    RowPage, SaveNote, SessionView, SetVersioning, SourceVersion, TakeLease, TrashBucket, UpdateAccessKey, UploadName,
    UploadPage, UploadState, VersionPage, Written, ZoneView,
};
use crate::{AddTraffic, ExchangeDemand, ListMeters, MeterKey, MeteredBucket};
use crate::{ApplyLifecycle, LifecycleApplied, LifecycleBuckets, LifecycleScan, ScanLifecycle};
use crate::{ChangeEntity, FindEntities, FoundEntity, SearchTenants, UsedBucket};
use crate::{ChangeStoreSetting, ListStoreSettings, StoreSettingName};
use crate::{ConvertBlob, ListNoteEntries, NoteEntries, SaveNoteEntries};
use crate::{ImportKey, ImportedKeys, ListImportedKeys, SaveImport};
use crate::{ListChanges, ListSetAside, QueuePage, ScanVersions, SetAsideChange, UpdateQueue};

/// Declares an enum of requests and the enum of their results.
macro_rules! operations {
    (
        $(#[$request_doc:meta])* $request:ident, $(#[$result_doc:meta])* $result:ident;
        $($variant:ident ( $input:ty ) -> $output:ty;)*
    ) => {
        $(#[$request_doc])*
        #[derive(Debug, Clone)]
        #[allow(missing_docs, reason = "each is named after its method of the trait")]
        #[allow(clippy::large_enum_variant, reason = "created once per request and never stored")]
        pub enum $request {
            $($variant($input),)*
        }

        $(#[$result_doc])*
        #[derive(Debug, Clone)]
        #[allow(missing_docs, reason = "each is named after its method of the trait")]
        #[allow(clippy::large_enum_variant, reason = "created once per request and never stored")]
        pub enum $result {
            $($variant($output),)*
        }
    };
}

impl Command {
    /// Whether the command stores new client data. These are rejected when space is low, while commands that free space continue.
    #[must_use]
    pub fn adds_data(&self) -> bool {
        matches!(self, Self::PutVersion(_) | Self::CopyVersion(_) | Self::CreateUpload(_) | Self::PutPart(_) | Self::CopyPart(_))
            || matches!(self, Self::ImportKey(ImportKey { append: Some(_), .. }))
    }
}

operations! {
    /// A change to the state. There is one for each mutating method of [`crate::Catalog`].
    Command,
    /// The result of the [`Command`] of the same name.
    Outcome;
    PutVersion(PutVersion) -> Written;
    CopyVersion(CopyVersion) -> Written;
    ChangeVersion(ChangeVersion) -> Changed;
    DeleteVersion(DeleteVersion) -> Deleted;
    DeleteVersions(DeleteVersions) -> Vec<CatalogResult<Deleted>>;
    CreateUpload(CreateUpload) -> UploadId;
    PutPart(PutPart) -> FoundUploadPart;
    CopyPart(CopyPart) -> FoundUploadPart;
    CompleteUpload(CompleteUpload) -> Written;
    AbortUpload(UploadName) -> ();
    ApplyLifecycle(ApplyLifecycle) -> LifecycleApplied;
    ImportKey(ImportKey) -> Option<ImportedKeyRecord>;
    SaveImport(SaveImport) -> ();
    ForgetImport(BucketId) -> bool;
    UpdateQueue(UpdateQueue) -> ();
    AddTraffic(AddTraffic) -> ();
    AddSizes(Vec<(MeteredBucket, SizeSample)>) -> ();
    PruneMeters(()) -> bool;
    ExchangeDemand(ExchangeDemand) -> Vec<Bytes>;
    AddLocators(AddLocatorsBatch) -> Vec<AddOutcome>;
    ClearLocators(ClearLocatorsBatch) -> Vec<bool>;
    MoveLocators(MoveLocatorsBatch) -> Vec<bool>;
    ConvertBlob(ConvertBlob) -> bool;
    ConfirmDeletions(ConfirmDeletions) -> ();
    Reap(Reap) -> Reaped;
    OpenSession(OpenSession) -> SessionId;
    HeartbeatSession(SessionId) -> bool;
    CloseSession(SessionId) -> ();
    CloseSilentSessions(CloseSilentSessions) -> SessionView;
    TakeLease(TakeLease) -> LeaseRecord;
    ReleaseLease(ReleaseLease) -> ();
    SaveNote(SaveNote) -> bool;
    SaveNoteEntries(SaveNoteEntries) -> bool;
    RetireIncarnation(RetireIncarnation) -> ZoneView;
    AdvanceRebuild(AdvanceRebuild) -> RebuildProgress;
    ChangeStoreSetting(ChangeStoreSetting) -> ();
    CreateTenant(CreateTenant) -> FoundTenant;
    AdoptTenant(AdoptTenant) -> FoundTenant;
    LimitTenant(LimitTenant) -> FoundTenant;
    DeleteTenant(TenantId) -> ();
    CreateAccount(CreateAccount) -> FoundAccount;
    DeleteAccount(AccountId) -> ();
    ChangeEntity(ChangeEntity) -> EntityId;
    CreateAccessKey(CreateAccessKey) -> FoundAccessKey;
    UpdateAccessKey(UpdateAccessKey) -> FoundAccessKey;
    DeleteAccessKey(AccessKeyName) -> ();
    CreateBucket(CreateBucket) -> FoundBucket;
    DeleteBucket(DeleteBucket) -> ();
    TrashBucket(TrashBucket) -> FoundBucket;
    MarkBucketForPurge(BucketId) -> ();
    RestoreBucket(RestoreBucket) -> FoundBucket;
    SetVersioning(SetVersioning) -> BucketRecord;
    ConfigureBucket(ConfigureBucket) -> BucketRecord;
    ImportRows(ImportRows) -> ();
    RaiseFormat(StoreFormat) -> ();
    ChangeHistory(HistoryChange) -> ();
}

operations! {
    /// A read of the state. There is one for each reading method of [`crate::Catalog`].
    Query,
    /// The result of the [`Query`] of the same name.
    QueryResult;
    GetVersion(GetVersion) -> FoundVersion;
    VersionExists(SourceVersion) -> bool;
    ListObjects(ListObjects) -> ObjectPage;
    ListVersions(ListVersions) -> VersionPage;
    ScanVersions(ScanVersions) -> Page<(ObjectKey, VersionRow)>;
    Upload(UploadName) -> FoundUpload;
    ListParts(ListParts) -> Page<FoundUploadPart>;
    UploadForCompletion(UploadName) -> UploadState;
    ListUploads(ListUploads) -> UploadPage;
    ManifestParts(ManifestParts) -> ManifestPage;
    LifecycleBuckets(ListAfter<BucketId>) -> LifecycleBuckets;
    ScanLifecycle(ScanLifecycle) -> LifecycleScan;
    ImportedKeys((BucketId, Vec<ObjectKey>)) -> ImportedKeys;
    ListImportedKeys(ListImportedKeys) -> Page<(ObjectKey, ImportedKeyRecord)>;
    Imports(ListAfter<BucketId>) -> Page<(BucketId, ImportProgress)>;
    Queues(ListAfter<u64>) -> Page<(u64, QueueRecord)>;
    WaitingQueues(u64) -> Page<u64>;
    Changes(ListChanges) -> QueuePage;
    SetAside(ListSetAside) -> Page<SetAsideChange>;
    HistoryStart(BucketId) -> Option<WallTime>;
    Blobs(Vec<BlobId>) -> Vec<Option<FoundBlob>>;
    BlobPage(ListBlobs) -> BlobPage<BlobId>;
    IncompleteBlobs(ListIncomplete) -> BlobPage<IncompletePosition>;
    AreReferenced(Vec<ChunkLocation>) -> Vec<bool>;
    BlobsPendingDeletion(ListPendingDeletion) -> BlobPage<PendingDeletionPosition>;
    Sessions(()) -> SessionView;
    Leases(()) -> Vec<(String, LeaseRecord)>;
    Note(String) -> Option<FoundNote>;
    NoteEntries(ListNoteEntries) -> NoteEntries;
    Zones(()) -> ZoneView;
    SettingsEpoch(()) -> u64;
    StoreSetting(StoreSettingName) -> Option<Bytes>;
    ListStoreSettings(ListStoreSettings) -> Page<(String, Bytes)>;
    Tenant(TenantId) -> Option<FoundTenant>;
    TenantByName(String) -> Option<FoundTenant>;
    ListTenants(ListAfter<TenantId>) -> Page<FoundTenant>;
    Account(AccountId) -> Option<FoundAccount>;
    TenantAccounts((TenantId, ListAfter<AccountId>)) -> Page<FoundAccount>;
    ListAccounts(ListAfter<AccountId>) -> Page<FoundAccount>;
    Entities(FindEntities) -> Page<FoundEntity>;
    AccessKey(AccessKeyName) -> Option<FoundAccessKey>;
    ListAccessKeys(ListAccessKeys) -> Page<FoundAccessKey>;
    Bucket(BucketId) -> Option<FoundBucket>;
    BucketByName((TenantId, BucketName)) -> Option<FoundBucket>;
    ListBuckets(ListBuckets) -> Page<FoundBucket>;
    Usage(BucketId) -> UsageRecord;
    Sizes(Vec<BucketId>) -> Vec<Size>;
    SearchTenants(SearchTenants) -> Page<FoundTenant>;
    ScanAccessKeys(ListAfter<String>) -> Page<(String, AccessKeyRecord)>;
    ScanBuckets(ListAfter<BucketId>) -> Page<UsedBucket>;
    BucketIds(TenantId) -> Vec<BucketId>;
    Batch(Vec<Query>) -> Vec<Option<QueryResult>>;
    Meters(ListMeters) -> Page<(MeterKey, MeterRecord)>;
    Time(()) -> CatalogTime;
    Rows(ListRows) -> RowPage;
    InlineBody(InlineId) -> crate::InlineBody;
    AssignedNumbers(()) -> AssignedNumbers;
    Format(()) -> StoreFormat;
    Generations(()) -> crate::Generations;
}

/// Evaluates a command. After an error the caller must drop the transaction, which may hold partial writes.
pub fn evaluate(transaction: &mut Transaction<'_>, command: Command) -> Result<Outcome, CatalogError> {
    upgrade::check(transaction, &command)?;
    let quota_check = QuotaCheck::before(transaction, &command)?;
    let outcome = change(transaction, command)?;
    if let Some(quota_check) = quota_check {
        quota_check.check(transaction)?;
    }
    Ok(outcome)
}

fn change(transaction: &mut Transaction<'_>, command: Command) -> Result<Outcome, CatalogError> {
    Ok(match command {
        Command::PutVersion(request) => Outcome::PutVersion(versions::put(transaction, request)?),
        Command::CopyVersion(request) => Outcome::CopyVersion(versions::copy(transaction, request)?),
        Command::ChangeVersion(request) => Outcome::ChangeVersion(versions::change(transaction, request)?),
        Command::DeleteVersion(request) => Outcome::DeleteVersion(versions::delete(transaction, request)?),
        Command::DeleteVersions(request) => Outcome::DeleteVersions(versions::delete_several(transaction, request)?),
        Command::CreateUpload(request) => Outcome::CreateUpload(uploads::create(transaction, request)?),
        Command::PutPart(request) => Outcome::PutPart(uploads::put_part(transaction, request)?),
        Command::CopyPart(request) => Outcome::CopyPart(uploads::copy_part(transaction, request)?),
        Command::CompleteUpload(request) => Outcome::CompleteUpload(uploads::complete(transaction, request)?),
        Command::AbortUpload(name) => {
            uploads::abort(transaction, &name)?;
            Outcome::AbortUpload(())
        }
        Command::ApplyLifecycle(request) => Outcome::ApplyLifecycle(lifecycle::apply(transaction, request)?),
        Command::ImportKey(request) => Outcome::ImportKey(imports::import_key(transaction, request)?),
        Command::SaveImport(request) => {
            imports::save(transaction, &request)?;
            Outcome::SaveImport(())
        }
        Command::ForgetImport(bucket) => Outcome::ForgetImport(imports::forget(transaction, bucket)?),
        Command::UpdateQueue(request) => {
            changes::update(transaction, request)?;
            Outcome::UpdateQueue(())
        }
        Command::AddTraffic(request) => metering::add_traffic(transaction, &request).map(Outcome::AddTraffic)?,
        Command::AddSizes(samples) => metering::add_sizes(transaction, &samples).map(Outcome::AddSizes)?,
        Command::PruneMeters(()) => Outcome::PruneMeters(metering::prune(transaction)?),
        Command::ExchangeDemand(request) => Outcome::ExchangeDemand(metering::exchange_demand(transaction, &request)?),
        Command::AddLocators(batch) => Outcome::AddLocators(blobs::add_locators(transaction, batch)?),
        Command::ClearLocators(batch) => Outcome::ClearLocators(blobs::clear_locators(transaction, batch)?),
        Command::MoveLocators(batch) => Outcome::MoveLocators(blobs::move_locators(transaction, batch)?),
        Command::ConvertBlob(request) => Outcome::ConvertBlob(conversion::convert(transaction, request)?),
        Command::ConfirmDeletions(request) => {
            blobs::confirm_deletions(transaction, request)?;
            Outcome::ConfirmDeletions(())
        }
        Command::Reap(request) => Outcome::Reap(uploads::reap(transaction, request)?),
        Command::OpenSession(request) => Outcome::OpenSession(sessions::open(transaction, request)?),
        Command::HeartbeatSession(session) => Outcome::HeartbeatSession(sessions::heartbeat(transaction, session)?),
        Command::CloseSession(session) => {
            sessions::close(transaction, session)?;
            Outcome::CloseSession(())
        }
        Command::CloseSilentSessions(request) => Outcome::CloseSilentSessions(sessions::close_silent(transaction, request)?),
        Command::TakeLease(request) => Outcome::TakeLease(sessions::take_lease(transaction, request)?),
        Command::ReleaseLease(request) => {
            sessions::release_lease(transaction, request)?;
            Outcome::ReleaseLease(())
        }
        Command::SaveNote(request) => Outcome::SaveNote(notes::save(transaction, request)?),
        Command::SaveNoteEntries(request) => Outcome::SaveNoteEntries(notes::save_entries(transaction, request)?),
        Command::RetireIncarnation(request) => Outcome::RetireIncarnation(zones::retire(transaction, request)?),
        Command::AdvanceRebuild(request) => Outcome::AdvanceRebuild(zones::advance(transaction, request)?),
        Command::ChangeStoreSetting(request) => {
            store_settings::change(transaction, request)?;
            Outcome::ChangeStoreSetting(())
        }
        Command::CreateTenant(request) => Outcome::CreateTenant(directory::create_tenant(transaction, request)?),
        Command::AdoptTenant(request) => Outcome::AdoptTenant(directory::adopt_tenant(transaction, request)?),
        Command::LimitTenant(request) => Outcome::LimitTenant(directory::limit_tenant(transaction, &request)?),
        Command::DeleteTenant(tenant) => {
            directory::delete_tenant(transaction, tenant)?;
            Outcome::DeleteTenant(())
        }
        Command::CreateAccount(request) => Outcome::CreateAccount(directory::create_account(transaction, request)?),
        Command::DeleteAccount(account) => {
            directory::delete_account(transaction, account)?;
            Outcome::DeleteAccount(())
        }
        Command::ChangeEntity(request) => Outcome::ChangeEntity(entities::change(transaction, request)?),
        Command::CreateAccessKey(request) => Outcome::CreateAccessKey(directory::create_access_key(transaction, request)?),
        Command::UpdateAccessKey(request) => Outcome::UpdateAccessKey(directory::update_access_key(transaction, request)?),
        Command::DeleteAccessKey(name) => {
            directory::delete_access_key(transaction, &name)?;
            Outcome::DeleteAccessKey(())
        }
        Command::CreateBucket(request) => Outcome::CreateBucket(directory::create_bucket(transaction, request)?),
        Command::DeleteBucket(request) => {
            directory::delete_bucket(transaction, request)?;
            Outcome::DeleteBucket(())
        }
        Command::TrashBucket(request) => Outcome::TrashBucket(directory::trash_bucket(transaction, request)?),
        Command::MarkBucketForPurge(bucket) => {
            directory::mark_bucket_for_purge(transaction, bucket)?;
            Outcome::MarkBucketForPurge(())
        }
        Command::RestoreBucket(request) => Outcome::RestoreBucket(directory::restore_bucket(transaction, request)?),
        Command::SetVersioning(request) => Outcome::SetVersioning(directory::set_versioning(transaction, request)?),
        Command::ConfigureBucket(request) => Outcome::ConfigureBucket(directory::configure_bucket(transaction, request)?),
        Command::ImportRows(request) => {
            migration::import(transaction, request)?;
            Outcome::ImportRows(())
        }
        Command::RaiseFormat(format) => {
            upgrade::raise(transaction, format)?;
            Outcome::RaiseFormat(())
        }
        Command::ChangeHistory(change) => generations::change(transaction, change).map(Outcome::ChangeHistory)?,
    })
}

/// Evaluates a query. Due times are compared with `now`, or with the time of the last commit if that is later.
pub fn run_query(reader: &dyn StateReader, limits: &Limits, now: CatalogTime, query: Query) -> Result<QueryResult, CatalogError> {
    let page = limits.page_length_max;
    let time = || Ok::<_, CatalogError>(now.max(CatalogTime(meta(reader, META_TIME)?)));
    Ok(match query {
        Query::GetVersion(request) => QueryResult::GetVersion(queries::version(reader, &request)?),
        Query::VersionExists(version) => QueryResult::VersionExists(queries::version_exists(reader, &version)?),
        Query::ListObjects(request) => QueryResult::ListObjects(listing::objects(reader, page, &request)?),
        Query::ListVersions(request) => QueryResult::ListVersions(listing::versions(reader, page, &request)?),
        Query::Upload(name) => QueryResult::Upload(uploads::get(reader, name)?),
        Query::ListParts(request) => QueryResult::ListParts(queries::list_parts(reader, page, &request)?),
        Query::UploadForCompletion(name) => QueryResult::UploadForCompletion(uploads::for_completion(reader, name)?),
        Query::ListUploads(request) => QueryResult::ListUploads(listing::uploads(reader, page, &request)?),
        Query::ManifestParts(request) => QueryResult::ManifestParts(queries::manifest_parts(reader, page, &request)?),
        Query::LifecycleBuckets(request) => QueryResult::LifecycleBuckets(lifecycle::buckets(reader, time(), &request)?),
        Query::ScanLifecycle(request) => QueryResult::ScanLifecycle(lifecycle::scan::run(reader, time()?, &request)?),
        Query::ImportedKeys((bucket, keys)) => QueryResult::ImportedKeys(imports::find(reader, bucket, &keys)?),
        Query::ListImportedKeys(request) => QueryResult::ListImportedKeys(imports::list_keys(reader, page, &request)?),
        Query::Imports(request) => QueryResult::Imports(imports::list(reader, &request)?),
        Query::ScanVersions(request) => QueryResult::ScanVersions(listing::scan(reader, page, &request)?),
        Query::Queues(request) => QueryResult::Queues(changes::queues(reader, &request)?),
        Query::WaitingQueues(after) => QueryResult::WaitingQueues(changes::waiting(reader, after)?),
        Query::Changes(request) => QueryResult::Changes(changes::list(reader, page, request)?),
        Query::Blobs(ids) => QueryResult::Blobs(queries::blobs(reader, &ids)?),
        Query::BlobPage(request) => QueryResult::BlobPage(queries::blob_page(reader, page, &request)?),
        Query::IncompleteBlobs(request) => QueryResult::IncompleteBlobs(queries::incomplete(reader, page, &request)?),
        Query::AreReferenced(copies) => {
            // A lost commit may have referenced any chunk (P5).
            let has_unreviewed_loss = sessions::has_unreviewed_loss(reader)?;
            let is_referenced = |copy| if has_unreviewed_loss { Ok(true) } else { blobs::references(reader, copy) };
            QueryResult::AreReferenced(copies.iter().map(is_referenced).collect::<CatalogResult<_>>()?)
        }
        Query::BlobsPendingDeletion(request) => {
            QueryResult::BlobsPendingDeletion(queries::pending_deletion(reader, page, time()?, &request)?)
        }
        Query::SetAside(request) => QueryResult::SetAside(set_aside::list(reader, page, &request)?),
        Query::HistoryStart(bucket) => QueryResult::HistoryStart(history::start(reader, bucket)?),
        Query::Sessions(()) => QueryResult::Sessions(sessions::view(reader)?),
        Query::Leases(()) => QueryResult::Leases(sessions::leases(reader)?),
        Query::NoteEntries(request) => QueryResult::NoteEntries(notes::entries(reader, page, &request)?),
        Query::Note(name) => QueryResult::Note(notes::find(reader, &name)?),
        Query::Zones(()) => QueryResult::Zones(zones::view(reader)?),
        Query::SettingsEpoch(()) => QueryResult::SettingsEpoch(meta(reader, META_EPOCH)?),
        Query::StoreSetting(name) => QueryResult::StoreSetting(store_settings::find(reader, &name)?),
        Query::ListStoreSettings(request) => QueryResult::ListStoreSettings(store_settings::list(reader, page, &request)?),
        Query::Tenant(tenant) => QueryResult::Tenant(directory::tenant(reader, tenant)?),
        Query::TenantByName(name) => QueryResult::TenantByName(directory::tenant_by_name(reader, &name)?),
        Query::ListTenants(request) => QueryResult::ListTenants(directory::list_tenants(reader, &request)?),
        Query::Account(account) => QueryResult::Account(directory::account(reader, account)?),
        Query::TenantAccounts((tenant, request)) => {
            QueryResult::TenantAccounts(directory::tenant_accounts(reader, tenant, &request)?)
        }
        Query::ListAccounts(request) => QueryResult::ListAccounts(directory::list_accounts(reader, &request)?),
        Query::Entities(request) => QueryResult::Entities(entities::select(reader, request)?),
        Query::AccessKey(name) => QueryResult::AccessKey(directory::access_key(reader, &name.access_key_id)?),
        Query::ListAccessKeys(request) => QueryResult::ListAccessKeys(directory::list_access_keys(reader, &request)?),
        Query::Bucket(bucket) => QueryResult::Bucket(directory::bucket(reader, bucket)?),
        Query::BucketByName((tenant, name)) => QueryResult::BucketByName(directory::bucket_by_name(reader, tenant, &name)?),
        Query::ListBuckets(request) => QueryResult::ListBuckets(directory::list_buckets(reader, &request)?),
        Query::Usage(bucket) => QueryResult::Usage(directory::usage(reader, bucket)?),
        Query::Sizes(buckets) => QueryResult::Sizes(directory::sizes(reader, &buckets)?),
        Query::SearchTenants(request) => QueryResult::SearchTenants(inventory::search_tenants(reader, &request)?),
        Query::ScanAccessKeys(request) => QueryResult::ScanAccessKeys(inventory::scan_access_keys(reader, &request)?),
        Query::ScanBuckets(request) => QueryResult::ScanBuckets(inventory::scan_buckets(reader, &request)?),
        Query::BucketIds(tenant) => QueryResult::BucketIds(inventory::bucket_ids(reader, tenant)?),
        Query::Batch(queries) => {
            QueryResult::Batch(inventory::read_all(queries, |query| match run_query(reader, limits, now, query) {
                Err(CatalogError::NoSuchBucket) => Ok(None),
                result => result.map(Some),
            })?)
        }
        Query::Meters(request) => QueryResult::Meters(metering::list(reader, page, &request)?),
        Query::Format(()) => QueryResult::Format(upgrade::format(reader)?),
        Query::Generations(()) => QueryResult::Generations(generations::read(reader)?),
        Query::Time(()) => QueryResult::Time(time()?),
        Query::Rows(request) => QueryResult::Rows(migration::rows(reader, &request)?),
        Query::InlineBody(id) => QueryResult::InlineBody(blobs::find_inline(reader, id)?),
        Query::AssignedNumbers(()) => QueryResult::AssignedNumbers(migration::given(reader)?),
    })
}
