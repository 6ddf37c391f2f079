//! Lets a test prepare tenants, accounts, keys and the trash without the rules of [`crate::directory`]. The product is built
//! without this module.

use cairn_types::records::TenantName;
use cairn_types::{AccountId, BucketId, BucketName, TenantId};

use crate::administration::{
    AccessKeyChange, AccessKeyInfo, Account, AdministrationResult, Credentials, KeysOf, NewAccessKey, Tenant, TrashedBucket,
};
use crate::api::{Author, Bucket, Page};
use crate::store::Store;

impl Author {
    /// Prepares the data of a test or a benchmark.
    pub const TEST: &Self = &Self::job("Test", "test");
}

impl Store {
    async fn trash_bucket(&self, author: &Author, bucket: BucketId) -> AdministrationResult<TrashedBucket> {
        self.trash_bucket_for(author, bucket, self.config().trash.keep_for).await
    }
}

macro_rules! unchecked {
    ($($method:ident($($name:ident: $type:ty),*) -> $output:ty;)*) => {
        /// The store's private methods for these records.
        pub trait Unchecked {
            /// Creates a key with new credentials.
            fn create_access_key(
                &self,
                author: &Author,
                key: NewAccessKey,
            ) -> impl Future<Output = AdministrationResult<Credentials>> + Send;

            $(
                /// Calls the private method of this name.
                fn $method(&self, $($name: $type),*) -> impl Future<Output = AdministrationResult<$output>> + Send;
            )*
        }

        impl Unchecked for Store {
            async fn create_access_key(&self, author: &Author, key: NewAccessKey) -> AdministrationResult<Credentials> {
                let credentials = Credentials::generate(&*self.core.random);
                self.import_access_key(author, key, &credentials).await?;
                Ok(credentials)
            }

            $(async fn $method(&self, $($name: $type),*) -> AdministrationResult<$output> {
                Store::$method(self, $($name),*).await
            })*
        }
    };
}

unchecked! {
    create_tenant(author: &Author, name: TenantName, uid: Option<String>) -> Tenant;
    delete_tenant(author: &Author, tenant: TenantId) -> ();
    tenant_by_name(name: &str) -> Option<Tenant>;
    list_tenants(after: Option<TenantId>, limit: u32) -> Page<Tenant>;
    create_account(author: &Author, tenant: TenantId, name: &str) -> Account;
    ensure_own_account(tenant: &Tenant, name: &str) -> Account;
    delete_account(author: &Author, account: AccountId) -> ();
    import_access_key(author: &Author, key: NewAccessKey, credentials: &Credentials) -> AccessKeyInfo;
    update_access_key(author: &Author, access_key_id: &str, change: AccessKeyChange) -> AccessKeyInfo;
    revoke_access_key(author: &Author, access_key_id: &str) -> ();
    access_key_info(access_key_id: &str) -> Option<AccessKeyInfo>;
    list_access_keys(of: KeysOf, after: Option<String>, limit: u32) -> Page<AccessKeyInfo>;
    trash_bucket(author: &Author, bucket: BucketId) -> TrashedBucket;
    restore_bucket(author: &Author, bucket: BucketId, name: Option<BucketName>) -> Bucket;
    trash(after: Option<String>, limit: u32) -> Page<TrashedBucket>;
}
