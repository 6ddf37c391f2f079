//! The commands that have an author. The methods of [`Catalog`] with the same names commit without a [`Submitter`].

use cairn_types::records::{BucketRecord, EntityId, ImportedKeyRecord};
use cairn_types::{AccountId, BucketId, TenantId, UploadId};

#[allow(clippy::wildcard_imports, reason = "this module names most of the API")]
use crate::api::*;
use crate::backend::wrong_variant;
use crate::state::{Command, Outcome};
use crate::{Catalog, CatalogFuture, CatalogResult};

/// Submits the commands of one request or job.
#[derive(Clone, Copy)]
pub struct Commits<'a> {
    catalog: &'a dyn Catalog,
    submitter: Option<&'a Submitter>,
}

macro_rules! commands {
    ($($method:ident = $variant:ident ( $name:ident : $input:ty ) -> $output:ty;)*) => {
        $(
            /// See the method of [`Catalog`] with this name.
            #[must_use]
            pub fn $method(self, $name: $input) -> CatalogFuture<'a, $output> {
                let outcome = self.catalog.submit(Command::$variant($name), self.submitter);
                Box::pin(async move {
                    match outcome.await? {
                        Outcome::$variant(output) => Ok(output),
                        _ => Err(wrong_variant(stringify!($method))),
                    }
                })
            }
        )*
    };
}

impl<'a> Commits<'a> {
    /// `submitter` is `None` for a job or an administrator.
    #[must_use]
    pub fn new(catalog: &'a dyn Catalog, submitter: Option<&'a Submitter>) -> Self {
        Self { catalog, submitter }
    }

    commands! {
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
        import_key = ImportKey(request: ImportKey) -> Option<ImportedKeyRecord>;
        change_store_setting = ChangeStoreSetting(request: ChangeStoreSetting) -> ();
        create_tenant = CreateTenant(request: CreateTenant) -> FoundTenant;
        adopt_tenant = AdoptTenant(request: AdoptTenant) -> FoundTenant;
        limit_tenant = LimitTenant(request: LimitTenant) -> FoundTenant;
        delete_tenant = DeleteTenant(tenant: TenantId) -> ();
        create_account = CreateAccount(request: CreateAccount) -> FoundAccount;
        delete_account = DeleteAccount(account: AccountId) -> ();
        change_entity = ChangeEntity(request: ChangeEntity) -> EntityId;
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
}
