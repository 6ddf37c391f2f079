//! What a backend must provide, and the [`Catalog`] that is built on any backend.

use std::sync::Arc;

use bytes::Bytes;
use cairn_types::records::{AccessKeyRecord, MeterRecord, SizeSample};
use cairn_types::records::{
    BucketRecord, ImportProgress, ImportedKeyRecord, LeaseRecord, QueueRecord, Size, UsageRecord, VersionRow,
};
use cairn_types::{AccountId, BlobId, BucketId, BucketName, CatalogTime, ObjectKey, SessionId, StoreFormat, TenantId, UploadId};
use tokio::sync::{OwnedRwLockReadGuard, RwLock};
use tokio::time::Instant;

#[allow(clippy::wildcard_imports, reason = "this module implements the whole API")]
use crate::api::*;
use crate::commit_queue::CommitQueue;
use crate::state::{Command, HistoryChange, Outcome, Query, QueryResult};
use crate::{Catalog, CatalogError, CatalogFuture, CatalogResult, Limits};

/// The cause in the error of a command during a write freeze.
pub const WRITES_FROZEN: &str = "writes are frozen because the store is being migrated";

/// Stores the catalog's rows and runs the state machine ([`crate::state`]) on them.
pub trait Backend: Send + Sync + 'static {
    /// The limits that it enforces.
    fn limits(&self) -> &Limits;

    /// Evaluates a command, and returns once its writes are durable and visible. Its events name `requester`.
    fn submit(&self, command: Command, requester: SharedRequester) -> CatalogFuture<'_, Outcome>;

    /// Evaluates a query on a state that includes every acknowledged command (R1).
    fn query(&self, query: Query) -> CatalogFuture<'_, QueryResult>;

    /// The most commits of S3 clients that may run at once. The default fills one batch of the embedded log.
    fn client_commits_max(&self) -> usize {
        512
    }

    /// See [`Catalog::add_load`].
    fn add_load(&self, _load: &mut CatalogLoad) {}

    /// See [`Catalog::outage_cause`].
    fn outage_cause(&self) -> Option<&'static str> {
        None
    }

    /// See [`Catalog::outage`].
    fn outage(&self) -> Option<crate::Outage> {
        None
    }

    /// See [`Catalog::is_shared`].
    fn is_shared(&self) -> bool {
        false
    }

    /// See [`MaintenanceCatalog::generations`].
    fn generations(&self) -> CatalogFuture<'_, Generations> {
        Box::pin(async {
            match self.query(Query::Generations(())).await? {
                QueryResult::Generations(generations) => Ok(generations),
                _ => Err(wrong_variant("generations")),
            }
        })
    }

    /// See [`MaintenanceCatalog::note_restored`].
    fn note_restored(&self) -> CatalogFuture<'_, ()> {
        change_history(self, HistoryChange::Restored)
    }

    /// See [`MaintenanceCatalog::skip_numbers`].
    fn skip_numbers(&self, count: u64) -> CatalogFuture<'_, ()> {
        change_history(self, HistoryChange::SkipNumbers(count))
    }

    /// See [`MaintenanceCatalog::note_reviewed`].
    fn note_reviewed(&self, seen: Generations) -> CatalogFuture<'_, ()> {
        change_history(self, HistoryChange::Reviewed(seen.now))
    }

    /// See [`MaintenanceCatalog::advance_time`].
    fn advance_time(&self, _time: CatalogTime) -> CatalogFuture<'_, ()> {
        Box::pin(std::future::ready(Err(CatalogError::Refused("this catalog cannot set its time".to_owned()))))
    }

    /// Which binaries may use the stored rows (U2).
    fn fence(&self) -> CatalogFuture<'_, Fence>;

    /// Durably locks out binaries that do not support `format`, and returns once none of them can serve a request any more (U2).
    fn raise_fence(&self, format: StoreFormat) -> CatalogFuture<'_, ()>;

    /// Returns once every command submitted so far has ended, including those whose caller has stopped waiting.
    fn settled(&self) -> CatalogFuture<'_, ()> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// The latest confirmation of the settings epoch that the backend has in memory (R3).
    fn confirmed_settings(&self) -> Option<ConfirmedSettings> {
        None
    }
}

fn change_history(backend: &(impl Backend + ?Sized), change: HistoryChange) -> CatalogFuture<'_, ()> {
    Box::pin(async move { backend.submit(Command::ChangeHistory(change), None).await.map(drop) })
}

/// The [`Catalog`] on a [`Backend`].
#[derive(Debug)]
pub struct BackendCatalog<Machine> {
    machine: Machine,
    /// Commands in progress share this lock. A write freeze holds it exclusively.
    writes: Arc<RwLock<()>>,
    queue: CommitQueue,
}

/// Implements methods that each submit one [`Command`].
///
/// The body is in a function that is not generic. Otherwise each crate would compile it again for each backend that it uses.
macro_rules! commands {
    ($($method:ident = $variant:ident ( $name:ident : $input:ty ) -> $output:ty;)*) => {
        $(fn $method(&self, $name: $input) -> CatalogFuture<'_, $output> {
            fn submit(catalog: &dyn Catalog, $name: $input) -> CatalogFuture<'_, $output> {
                let outcome = catalog.submit(Command::$variant($name), None);
                Box::pin(async move {
                    match outcome.await? {
                        Outcome::$variant(output) => Ok(output),
                        _ => Err(wrong_variant(stringify!($method))),
                    }
                })
            }
            submit(self, $name)
        })*
    };
}

/// Implements methods that each run one [`Query`]. As in `commands`, the body is not generic.
macro_rules! queries {
    ($($method:ident = $variant:ident ( $($name:ident : $input:ty),* ) -> $output:ty;)*) => {
        $(fn $method(&self, $($name: $input),*) -> CatalogFuture<'_, $output> {
            fn query(machine: &dyn Backend, $($name: $input),*) -> CatalogFuture<'_, $output> {
                #[allow(unused_parens, clippy::double_parens, reason = "the arguments form a tuple of any length")]
                let response = machine.query(Query::$variant(($($name),*)));
                Box::pin(async move {
                    match response.await? {
                        QueryResult::$variant(output) => Ok(output),
                        _ => Err(wrong_variant(stringify!($method))),
                    }
                })
            }
            query(&self.machine, $($name),*)
        })*
    };
}

fn enqueue<'a>(
    machine: &'a dyn Backend,
    writes: &Arc<RwLock<()>>,
    queue: &'a CommitQueue,
    command: Command,
    submitter: Option<&'a Submitter>,
) -> CatalogFuture<'a, Outcome> {
    let requester = submitter.and_then(|submitter| submitter.requester.clone());
    match admit(writes, &command) {
        Ok(admitted) => queue.run(submitter, admitted, move || machine.submit(command, requester)),
        Err(error) => Box::pin(std::future::ready(Err(error))),
    }
}

/// Rejects a command during a write freeze. Sessions, leases and notes are exempt.
fn admit(writes: &Arc<RwLock<()>>, command: &Command) -> CatalogResult<Option<OwnedRwLockReadGuard<()>>> {
    match command {
        Command::OpenSession(_)
        | Command::HeartbeatSession(_)
        | Command::CloseSession(_)
        | Command::CloseSilentSessions(_)
        | Command::TakeLease(_)
        | Command::ReleaseLease(_)
        | Command::SaveNote(_)
        | Command::SaveNoteEntries(_) => Ok(None),
        _ => Arc::clone(writes).try_read_owned().map(Some).map_err(|_| CatalogError::Unavailable(WRITES_FROZEN.to_owned())),
    }
}

/// The state machine always responds with the variant of the request's name, so this reports a bug.
pub(crate) fn wrong_variant(method: &str) -> CatalogError {
    CatalogError::Corrupt(format!("the response to {method} has the wrong type"))
}

impl<Machine: Backend> BackendCatalog<Machine> {
    /// Wraps a backend.
    pub fn new(machine: Machine) -> Self {
        Self { queue: CommitQueue::new(machine.client_commits_max()), machine, writes: Arc::default() }
    }

    /// The backend.
    pub fn machine(&self) -> &Machine {
        &self.machine
    }

    queries! {
        format = Format() -> StoreFormat;
    }
}

impl<Machine: Backend> Catalog for BackendCatalog<Machine> {
    fn limits(&self) -> &Limits {
        self.machine.limits()
    }

    fn submit<'a>(&'a self, command: Command, submitter: Option<&'a Submitter>) -> CatalogFuture<'a, Outcome> {
        enqueue(&self.machine, &self.writes, &self.queue, command, submitter)
    }

    fn is_shared(&self) -> bool {
        self.machine.is_shared()
    }

    fn outage_cause(&self) -> Option<&'static str> {
        self.machine.outage_cause()
    }

    fn outage(&self) -> Option<crate::Outage> {
        self.machine.outage()
    }

    fn add_load(&self, load: &mut CatalogLoad) {
        self.queue.add_load(load);
        self.machine.add_load(load);
    }

    queries! {
        time = Time() -> CatalogTime;
    }
}

impl<Machine: Backend> ObjectCatalog for BackendCatalog<Machine> {
    commands! {
        put_version = PutVersion(request: PutVersion) -> Written;
        copy_version = CopyVersion(request: CopyVersion) -> Written;
        change_version = ChangeVersion(request: ChangeVersion) -> Changed;
        delete_version = DeleteVersion(request: DeleteVersion) -> Deleted;
        delete_versions = DeleteVersions(request: DeleteVersions) -> Vec<CatalogResult<Deleted>>;
    }
    queries! {
        get_version = GetVersion(request: GetVersion) -> FoundVersion;
        version_exists = VersionExists(version: SourceVersion) -> bool;
        list_objects = ListObjects(request: ListObjects) -> ObjectPage;
        list_versions = ListVersions(request: ListVersions) -> VersionPage;
        history_start = HistoryStart(bucket: BucketId) -> Option<cairn_types::WallTime>;
        scan_versions = ScanVersions(request: ScanVersions) -> Page<(ObjectKey, VersionRow)>;
    }
}

impl<Machine: Backend> UploadCatalog for BackendCatalog<Machine> {
    commands! {
        create_upload = CreateUpload(request: CreateUpload) -> UploadId;
        put_part = PutPart(request: PutPart) -> FoundUploadPart;
        copy_part = CopyPart(request: CopyPart) -> FoundUploadPart;
        complete_upload = CompleteUpload(request: CompleteUpload) -> Written;
        abort_upload = AbortUpload(name: UploadName) -> ();
    }
    queries! {
        upload = Upload(name: UploadName) -> FoundUpload;
        list_parts = ListParts(request: ListParts) -> Page<FoundUploadPart>;
        upload_for_completion = UploadForCompletion(name: UploadName) -> UploadState;
        list_uploads = ListUploads(request: ListUploads) -> UploadPage;
        manifest_parts = ManifestParts(request: ManifestParts) -> ManifestPage;
    }
}

impl<Machine: Backend> LifecycleCatalog for BackendCatalog<Machine> {
    commands! {
        apply_lifecycle = ApplyLifecycle(request: ApplyLifecycle) -> LifecycleApplied;
    }
    queries! {
        lifecycle_buckets = LifecycleBuckets(request: ListAfter<BucketId>) -> LifecycleBuckets;
        scan_lifecycle = ScanLifecycle(request: ScanLifecycle) -> LifecycleScan;
    }
}

impl<Machine: Backend> ImportCatalog for BackendCatalog<Machine> {
    commands! {
        import_key = ImportKey(request: ImportKey) -> Option<ImportedKeyRecord>;
        save_import = SaveImport(request: SaveImport) -> ();
        forget_import = ForgetImport(bucket: BucketId) -> bool;
    }
    queries! {
        imported_keys = ImportedKeys(bucket: BucketId, keys: Vec<ObjectKey>) -> ImportedKeys;
        list_imported_keys = ListImportedKeys(request: ListImportedKeys) -> Page<(ObjectKey, ImportedKeyRecord)>;
        imports = Imports(request: ListAfter<BucketId>) -> Page<(BucketId, ImportProgress)>;
    }
}

impl<Machine: Backend> ChangeCatalog for BackendCatalog<Machine> {
    commands! {
        update_queue = UpdateQueue(request: UpdateQueue) -> ();
    }
    queries! {
        queues = Queues(request: ListAfter<u64>) -> Page<(u64, QueueRecord)>;
        waiting_queues = WaitingQueues(after: u64) -> Page<u64>;
        changes = Changes(request: ListChanges) -> QueuePage;
        set_aside = SetAside(request: crate::ListSetAside) -> Page<crate::SetAsideChange>;
    }
}

impl<Machine: Backend> MeterCatalog for BackendCatalog<Machine> {
    commands! {
        add_traffic = AddTraffic(request: AddTraffic) -> ();
        add_sizes = AddSizes(samples: Vec<(MeteredBucket, SizeSample)>) -> ();
        prune_meters = PruneMeters(request: ()) -> bool;
        exchange_demand = ExchangeDemand(request: ExchangeDemand) -> Vec<Bytes>;
    }
    queries! {
        meters = Meters(request: ListMeters) -> Page<(MeterKey, MeterRecord)>;
    }
}

impl<Machine: Backend> ChunkCatalog for BackendCatalog<Machine> {
    commands! {
        add_locators = AddLocators(request: AddLocatorsBatch) -> Vec<AddOutcome>;
        clear_locators = ClearLocators(request: ClearLocatorsBatch) -> Vec<bool>;
        move_locators = MoveLocators(request: MoveLocatorsBatch) -> Vec<bool>;
        convert_blob = ConvertBlob(request: ConvertBlob) -> bool;
        confirm_deletions = ConfirmDeletions(request: ConfirmDeletions) -> ();
        reap = Reap(request: Reap) -> Reaped;
        retire_incarnation = RetireIncarnation(request: RetireIncarnation) -> ZoneView;
        advance_rebuild = AdvanceRebuild(request: AdvanceRebuild) -> RebuildProgress;
    }
    queries! {
        blobs = Blobs(ids: Vec<BlobId>) -> Vec<Option<FoundBlob>>;
        blob_page = BlobPage(request: ListBlobs) -> BlobPage<BlobId>;
        incomplete_blobs = IncompleteBlobs(request: ListIncomplete) -> BlobPage<IncompletePosition>;
        are_referenced = AreReferenced(copies: Vec<ChunkLocation>) -> Vec<bool>;
        blobs_pending_deletion = BlobsPendingDeletion(request: ListPendingDeletion) -> BlobPage<PendingDeletionPosition>;
        zones = Zones() -> ZoneView;
    }
}

impl<Machine: Backend> SessionCatalog for BackendCatalog<Machine> {
    commands! {
        open_session = OpenSession(request: OpenSession) -> SessionId;
        heartbeat_session = HeartbeatSession(session: SessionId) -> bool;
        close_session = CloseSession(session: SessionId) -> ();
        close_silent_sessions = CloseSilentSessions(request: CloseSilentSessions) -> SessionView;
        take_lease = TakeLease(request: TakeLease) -> LeaseRecord;
        release_lease = ReleaseLease(request: ReleaseLease) -> ();
        save_note = SaveNote(request: SaveNote) -> bool;
        save_note_entries = SaveNoteEntries(request: SaveNoteEntries) -> bool;
    }
    queries! {
        sessions = Sessions() -> SessionView;
        leases = Leases() -> Vec<(String, LeaseRecord)>;
        note = Note(name: String) -> Option<FoundNote>;
        note_entries = NoteEntries(request: ListNoteEntries) -> NoteEntries;
    }
}

impl<Machine: Backend> DirectoryCatalog for BackendCatalog<Machine> {
    fn confirm_settings(&self, since: Instant) -> CatalogFuture<'_, ConfirmedSettings> {
        if let Some(settings) = self.machine.confirmed_settings().filter(|settings| settings.confirmed >= since) {
            return Box::pin(std::future::ready(Ok(settings)));
        }
        Box::pin(async move {
            // Taken before the query, whose result may miss a change that is committed while it runs.
            let confirmed = Instant::now();
            let (epoch, time) = futures::try_join!(self.settings_epoch(), self.time())?;
            Ok(ConfirmedSettings { epoch, confirmed, time })
        })
    }

    commands! {
        change_store_setting = ChangeStoreSetting(request: ChangeStoreSetting) -> ();
        create_tenant = CreateTenant(request: CreateTenant) -> FoundTenant;
        adopt_tenant = AdoptTenant(request: AdoptTenant) -> FoundTenant;
        limit_tenant = LimitTenant(request: LimitTenant) -> FoundTenant;
        delete_tenant = DeleteTenant(tenant: TenantId) -> ();
        create_account = CreateAccount(request: CreateAccount) -> FoundAccount;
        delete_account = DeleteAccount(account: AccountId) -> ();
        change_entity = ChangeEntity(request: crate::ChangeEntity) -> cairn_types::records::EntityId;
        create_access_key = CreateAccessKey(request: CreateAccessKey) -> FoundAccessKey;
        update_access_key = UpdateAccessKey(request: UpdateAccessKey) -> FoundAccessKey;
        delete_access_key = DeleteAccessKey(name: AccessKeyName) -> ();
        create_bucket = CreateBucket(request: CreateBucket) -> FoundBucket;
        delete_bucket = DeleteBucket(request: DeleteBucket) -> ();
        trash_bucket = TrashBucket(request: TrashBucket) -> FoundBucket;
        mark_bucket_for_purge = MarkBucketForPurge(bucket: BucketId) -> ();
        restore_bucket = RestoreBucket(request: RestoreBucket) -> FoundBucket;
        set_versioning = SetVersioning(request: SetVersioning) -> BucketRecord;
        configure_bucket = ConfigureBucket(request: ConfigureBucket) -> BucketRecord;
    }
    queries! {
        settings_epoch = SettingsEpoch() -> u64;
        store_setting = StoreSetting(name: StoreSettingName) -> Option<Bytes>;
        list_store_settings = ListStoreSettings(request: ListStoreSettings) -> Page<(String, Bytes)>;
        tenant = Tenant(tenant: TenantId) -> Option<FoundTenant>;
        tenant_by_name = TenantByName(name: String) -> Option<FoundTenant>;
        list_tenants = ListTenants(request: ListAfter<TenantId>) -> Page<FoundTenant>;
        account = Account(account: AccountId) -> Option<FoundAccount>;
        tenant_accounts = TenantAccounts(tenant: TenantId, request: ListAfter<AccountId>) -> Page<FoundAccount>;
        list_accounts = ListAccounts(request: ListAfter<AccountId>) -> Page<FoundAccount>;
        entities = Entities(request: crate::FindEntities) -> Page<crate::FoundEntity>;
        access_key = AccessKey(name: AccessKeyName) -> Option<FoundAccessKey>;
        list_access_keys = ListAccessKeys(request: ListAccessKeys) -> Page<FoundAccessKey>;
        bucket = Bucket(bucket: BucketId) -> Option<FoundBucket>;
        bucket_by_name = BucketByName(tenant: TenantId, name: BucketName) -> Option<FoundBucket>;
        list_buckets = ListBuckets(request: ListBuckets) -> Page<FoundBucket>;
        usage = Usage(bucket: BucketId) -> UsageRecord;
        sizes = Sizes(buckets: Vec<BucketId>) -> Vec<Size>;
        search_tenants = SearchTenants(request: SearchTenants) -> Page<FoundTenant>;
        scan_access_keys = ScanAccessKeys(request: ListAfter<String>) -> Page<(String, AccessKeyRecord)>;
        scan_buckets = ScanBuckets(request: ListAfter<BucketId>) -> Page<UsedBucket>;
        bucket_ids = BucketIds(tenant: TenantId) -> Vec<BucketId>;
        batch = Batch(queries: Vec<Query>) -> Vec<Option<QueryResult>>;
    }
}

impl<Machine: Backend> MaintenanceCatalog for BackendCatalog<Machine> {
    fn generations(&self) -> CatalogFuture<'_, Generations> {
        self.machine.generations()
    }

    fn note_restored(&self) -> CatalogFuture<'_, ()> {
        self.machine.note_restored()
    }

    fn note_reviewed(&self, seen: Generations) -> CatalogFuture<'_, ()> {
        self.machine.note_reviewed(seen)
    }

    fn skip_numbers(&self, count: u64) -> CatalogFuture<'_, ()> {
        self.machine.skip_numbers(count)
    }

    fn advance_time(&self, time: CatalogTime) -> CatalogFuture<'_, ()> {
        self.machine.advance_time(time)
    }

    fn freeze_writes(&self) -> CatalogFuture<'_, WriteFreeze> {
        Box::pin(async move {
            let exclusive = Arc::clone(&self.writes).write_owned().await;
            self.machine.settled().await?;
            Ok(WriteFreeze { _exclusive: exclusive })
        })
    }

    fn format_status(&self) -> CatalogFuture<'_, FormatStatus> {
        Box::pin(async move { Ok(FormatStatus { format: self.format().await?, fence: self.machine.fence().await? }) })
    }

    fn raise_format(&self, format: StoreFormat) -> CatalogFuture<'_, ()> {
        Box::pin(async move {
            if format > StoreFormat::CURRENT {
                return Err(CatalogError::Refused(format!("this version of Cairn does not support store format {format}")));
            }
            let status = self.format_status().await?;
            if status.format.min(status.fence.oldest_allowed) >= format {
                return Ok(());
            }
            let command = Command::RaiseFormat(format);
            let _admitted = admit(&self.writes, &command)?;
            self.machine.raise_fence(format).await?;
            // A failover that lost acknowledged commits (P5) may have undone the fence during the wait.
            if self.machine.fence().await?.oldest_allowed < format {
                return Err(CatalogError::Unavailable("the catalog lost the fence against older gateways".to_owned()));
            }
            self.machine.submit(command, None).await.map(drop)
        })
    }

    commands! {
        import_rows = ImportRows(request: ImportRows) -> ();
    }
    queries! {
        rows = Rows(request: ListRows) -> RowPage;
        inline_body = InlineBody(id: cairn_types::records::InlineId) -> InlineBody;
        assigned_numbers = AssignedNumbers() -> AssignedNumbers;
    }
}
