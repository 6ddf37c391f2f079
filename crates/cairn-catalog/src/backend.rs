//! [`Catalog`] over a state machine, wherever its rows are.

use std::sync::Arc;

use cairn_types::records::{BucketRecord, LeaseRecord, Tags, UsageRecord};
use cairn_types::{AccountId, BlobId, BucketId, BucketName, CatalogTime, SessionId, TenantId, UploadId};
use tokio::sync::{OwnedRwLockReadGuard, RwLock};

use crate::state::{Answer, Command, Outcome, Query};
use crate::{
    AccessKeyName, AddLocatorsBatch, AddOutcome, AdoptTenant, AdvanceRebuild, BlobPage, Catalog, CatalogError, CatalogFuture,
    CatalogResult, ChangeVersion, Changed, ChunkPlace, ClearLocatorsBatch, CloseSilentSessions, CompleteUpload,
    CondemnedPosition, ConfigureBucket, ConfirmDeletions, ConfirmedSettings, CopyPart, CopyVersion, CreateAccessKey,
    CreateAccount, CreateBucket, CreateTenant, CreateUpload, DeleteBucket, DeleteVersion, DeleteVersions, Deleted,
    FoundAccessKey, FoundAccount, FoundBlob, FoundBucket, FoundNote, FoundTenant, FoundUpload, FoundUploadPart, FoundVersion,
    Generations, GetVersion, GivenNumbers, ImportRows, IncompletePosition, LimitTenant, Limits, ListAccessKeys, ListAfter,
    ListBlobs, ListBuckets, ListCondemned, ListIncomplete, ListObjects, ListParts, ListRows, ListUploads, ListVersions,
    ManifestPage, ManifestParts, MoveLocatorsBatch, ObjectPage, OpenSession, Page, PutPart, PutVersion, Reap, Reaped,
    RebuildProgress, ReleaseLease, RestoreBucket, RetireIncarnation, RowPage, SaveNote, SessionView, SetVersioning,
    SourceVersion, Standstill, TakeLease, UpdateAccessKey, UploadName, UploadPage, UploadState, VersionPage, Written, ZoneView,
};

/// A state machine that takes commands and answers questions: what an engine has to be, for [`BackendCatalog`] to make a [`Catalog`] of it.
pub trait Backend: Send + Sync + 'static {
    /// The bounds that it works within.
    fn limits(&self) -> &Limits;

    /// Evaluates a command, and answers once what it wrote is durable and can be read.
    fn submit(&self, command: Command) -> CatalogFuture<'_, Outcome>;

    /// Answers a question from a state that has every command that was answered before (R1).
    fn ask(&self, query: Query) -> CatalogFuture<'_, Answer>;

    /// See [`Catalog::is_shared`].
    fn is_shared(&self) -> bool {
        false
    }

    /// See [`Catalog::generations`].
    fn generations(&self) -> CatalogFuture<'_, Generations> {
        Box::pin(std::future::ready(Ok(Generations::default())))
    }

    /// See [`Catalog::note_restored`].
    fn note_restored(&self) -> CatalogFuture<'_, ()> {
        Box::pin(std::future::ready(Err(CatalogError::Refused("this catalog is not one that is restored by itself".to_owned()))))
    }

    /// See [`Catalog::note_reviewed`].
    fn note_reviewed(&self, seen: Generations) -> CatalogFuture<'_, ()> {
        let _ = seen;
        Box::pin(std::future::ready(Err(CatalogError::Refused("this catalog has forgotten nothing".to_owned()))))
    }

    /// Returns once every command that was submitted before has ended, whether or not anybody waits for its answer.
    fn settled(&self) -> CatalogFuture<'_, ()> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// The last confirmation of the settings' epoch that it has in memory (R3).
    fn confirmed_settings(&self) -> Option<ConfirmedSettings> {
        None
    }
}

/// A [`Catalog`] over a [`Backend`].
#[derive(Debug)]
pub struct BackendCatalog<Machine> {
    machine: Machine,
    /// Shared by changes under way; whoever has it alone keeps them out.
    changes: Arc<RwLock<()>>,
}

/// What stands beside the objects, and goes on while they do not change.
fn is_beside_objects(command: &Command) -> bool {
    matches!(
        command,
        Command::OpenSession(_)
            | Command::HeartbeatSession(_)
            | Command::CloseSession(_)
            | Command::CloseSilentSessions(_)
            | Command::TakeLease(_)
            | Command::ReleaseLease(_)
            | Command::SaveNote(_)
    )
}

impl<Machine: Backend> BackendCatalog<Machine> {
    /// A catalog over this machine.
    pub fn new(machine: Machine) -> Self {
        Self { machine, changes: Arc::default() }
    }

    /// Room for a change, unless nothing is to change now.
    fn admit_submit(&self, command: &Command) -> CatalogResult<Option<OwnedRwLockReadGuard<()>>> {
        if is_beside_objects(command) {
            return Ok(None);
        }
        let shared = Arc::clone(&self.changes).try_read_owned();
        shared
            .map(Some)
            .map_err(|_| CatalogError::Unavailable("the store is being moved, and nothing is changed meanwhile".to_owned()))
    }

    #[allow(clippy::unused_self, clippy::unnecessary_wraps, reason = "as `admit_submit`, for questions")]
    fn admit_ask(&self, _: &Query) -> CatalogResult<()> {
        Ok(())
    }

    /// The machine.
    pub fn machine(&self) -> &Machine {
        &self.machine
    }
}

/// Methods of the trait, each by its command or question.
macro_rules! forward {
    ($call:ident $admit:ident $request_type:ident $result_type:ident; $($method:ident = $variant:ident ( $($name:ident : $input:ty),* ) -> $output:ty;)*) => {
        $(
            fn $method(&self, $($name: $input),*) -> CatalogFuture<'_, $output> {
                #[allow(unused_parens, clippy::double_parens, reason = "one request is itself, two are a pair, none is nothing")]
                let request = $request_type::$variant(($($name),*));
                let result = self.$admit(&request).map(|admitted| (admitted, self.machine.$call(request)));
                Box::pin(async move {
                    let (_admitted, result) = result?;
                    match result.await? {
                        $result_type::$variant(output) => Ok(output),
                        // The state machine answers each request by the variant of the same name.
                        _ => Err(CatalogError::Damaged(concat!("the answer to ", stringify!($method), " is of another kind").to_owned())),
                    }
                })
            }
        )*
    };
}

impl<Machine: Backend> Catalog for BackendCatalog<Machine> {
    fn limits(&self) -> &Limits {
        self.machine.limits()
    }

    fn is_shared(&self) -> bool {
        self.machine.is_shared()
    }

    fn generations(&self) -> CatalogFuture<'_, Generations> {
        self.machine.generations()
    }

    fn note_restored(&self) -> CatalogFuture<'_, ()> {
        self.machine.note_restored()
    }

    fn note_reviewed(&self, seen: Generations) -> CatalogFuture<'_, ()> {
        self.machine.note_reviewed(seen)
    }

    fn confirm_settings(&self, since: tokio::time::Instant) -> CatalogFuture<'_, ConfirmedSettings> {
        match self.machine.confirmed_settings().filter(|settings| settings.confirmed >= since) {
            Some(settings) => Box::pin(std::future::ready(Ok(settings))),
            None => crate::ask_settings(self),
        }
    }

    fn stand_still(&self) -> CatalogFuture<'_, Standstill> {
        Box::pin(async move {
            let alone = Arc::clone(&self.changes).write_owned().await;
            self.machine.settled().await?;
            Ok(Standstill { _alone: alone })
        })
    }

    forward! { submit admit_submit Command Outcome;
        put_version = PutVersion(request: PutVersion) -> Written;
        copy_version = CopyVersion(request: CopyVersion) -> Written;
        change_version = ChangeVersion(request: ChangeVersion) -> Changed;
        delete_version = DeleteVersion(request: DeleteVersion) -> Deleted;
        delete_versions = DeleteVersions(request: DeleteVersions) -> Vec<CatalogResult<Deleted>>;
        create_upload = CreateUpload(request: CreateUpload) -> UploadId;
        put_part = PutPart(request: PutPart) -> FoundUploadPart;
        copy_part = CopyPart(request: CopyPart) -> FoundUploadPart;
        complete_upload = CompleteUpload(request: CompleteUpload) -> Written;
        abort_upload = AbortUpload(name: UploadName) -> ();
        add_locators = AddLocators(request: AddLocatorsBatch) -> Vec<AddOutcome>;
        clear_locators = ClearLocators(request: ClearLocatorsBatch) -> Vec<bool>;
        move_locators = MoveLocators(request: MoveLocatorsBatch) -> Vec<bool>;
        confirm_deletions = ConfirmDeletions(request: ConfirmDeletions) -> ();
        reap = Reap(request: Reap) -> Reaped;
        open_session = OpenSession(request: OpenSession) -> SessionId;
        heartbeat_session = HeartbeatSession(session: SessionId) -> bool;
        close_session = CloseSession(session: SessionId) -> ();
        take_lease = TakeLease(request: TakeLease) -> LeaseRecord;
        release_lease = ReleaseLease(request: ReleaseLease) -> ();
        save_note = SaveNote(request: SaveNote) -> bool;
        close_silent_sessions = CloseSilentSessions(request: CloseSilentSessions) -> SessionView;
        retire_incarnation = RetireIncarnation(request: RetireIncarnation) -> ZoneView;
        advance_rebuild = AdvanceRebuild(request: AdvanceRebuild) -> RebuildProgress;
        create_tenant = CreateTenant(request: CreateTenant) -> FoundTenant;
        adopt_tenant = AdoptTenant(request: AdoptTenant) -> FoundTenant;
        limit_tenant = LimitTenant(request: LimitTenant) -> FoundTenant;
        delete_tenant = DeleteTenant(tenant: TenantId) -> ();
        create_account = CreateAccount(request: CreateAccount) -> FoundAccount;
        delete_account = DeleteAccount(account: AccountId) -> ();
        create_access_key = CreateAccessKey(request: CreateAccessKey) -> FoundAccessKey;
        update_access_key = UpdateAccessKey(request: UpdateAccessKey) -> FoundAccessKey;
        delete_access_key = DeleteAccessKey(name: AccessKeyName) -> ();
        create_bucket = CreateBucket(request: CreateBucket) -> FoundBucket;
        delete_bucket = DeleteBucket(request: DeleteBucket) -> ();
        trash_bucket = TrashBucket(bucket: BucketId) -> FoundBucket;
        give_up_bucket = GiveUpBucket(bucket: BucketId) -> ();
        restore_bucket = RestoreBucket(request: RestoreBucket) -> FoundBucket;
        set_versioning = SetVersioning(request: SetVersioning) -> BucketRecord;
        configure_bucket = ConfigureBucket(request: ConfigureBucket) -> BucketRecord;
        import_rows = ImportRows(request: ImportRows) -> ();
    }

    forward! { ask admit_ask Query Answer;
        get_version = GetVersion(request: GetVersion) -> FoundVersion;
        version_exists = VersionExists(version: SourceVersion) -> bool;
        list_objects = ListObjects(request: ListObjects) -> ObjectPage;
        list_versions = ListVersions(request: ListVersions) -> VersionPage;
        upload = Upload(name: UploadName) -> FoundUpload;
        list_parts = ListParts(request: ListParts) -> Page<FoundUploadPart>;
        upload_for_completion = UploadForCompletion(name: UploadName) -> UploadState;
        list_uploads = ListUploads(request: ListUploads) -> UploadPage;
        manifest_parts = ManifestParts(request: ManifestParts) -> ManifestPage;
        blobs = Blobs(ids: Vec<BlobId>) -> Vec<Option<FoundBlob>>;
        blob_page = BlobPage(request: ListBlobs) -> BlobPage<BlobId>;
        incomplete_blobs = IncompleteBlobs(request: ListIncomplete) -> BlobPage<IncompletePosition>;
        named = Named(places: Vec<ChunkPlace>) -> Vec<bool>;
        condemned_blobs = CondemnedBlobs(request: ListCondemned) -> BlobPage<CondemnedPosition>;
        sessions = Sessions() -> SessionView;
        leases = Leases() -> Vec<(String, LeaseRecord)>;
        note = Note(name: String) -> Option<FoundNote>;
        zones = Zones() -> ZoneView;
        settings_epoch = SettingsEpoch() -> u64;
        tenant = Tenant(tenant: TenantId) -> Option<FoundTenant>;
        tenant_by_name = TenantByName(name: String) -> Option<FoundTenant>;
        list_tenants = ListTenants(request: ListAfter<TenantId>) -> Page<FoundTenant>;
        account = Account(account: AccountId) -> Option<FoundAccount>;
        list_accounts = ListAccounts(request: ListAfter<AccountId>) -> Page<FoundAccount>;
        access_key = AccessKey(name: AccessKeyName) -> Option<FoundAccessKey>;
        list_access_keys = ListAccessKeys(request: ListAccessKeys) -> Page<FoundAccessKey>;
        bucket_tags = BucketTags(bucket: BucketId) -> Tags;
        bucket = Bucket(bucket: BucketId) -> Option<FoundBucket>;
        bucket_by_name = BucketByName(tenant: TenantId, name: BucketName) -> Option<FoundBucket>;
        list_buckets = ListBuckets(request: ListBuckets) -> Page<FoundBucket>;
        usage = Usage(bucket: BucketId) -> UsageRecord;
        rows = Rows(request: ListRows) -> RowPage;
        given_numbers = GivenNumbers() -> GivenNumbers;
        time = Time() -> CatalogTime;
    }
}
