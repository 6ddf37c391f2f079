//! The interface for keys, roles and temporary credentials (rule A4).

use std::sync::Arc;

use cairn_types::{TenantId, WallTime};
use futures::future::BoxFuture;

use super::{AccessKey, KeyLookup, NewSession, StoreResult, TemporaryCredentials, TokenRefusal};

/// Issues and verifies temporary credentials, and records the use of keys.
pub trait CredentialService: Send + Sync {
    /// Returns an access key that is valid by both clocks (T1), within the staleness limit of rule R3. `now` is the wall time.
    fn key<'a>(&'a self, access_key_id: &'a str, now: WallTime) -> BoxFuture<'a, StoreResult<KeyLookup>>;

    /// Returns a role by its tenant's name and its own name, within the staleness limit of rule R3.
    fn role<'a>(&'a self, tenant: &'a str, name: &'a str) -> BoxFuture<'a, StoreResult<Option<Arc<AccessKey>>>>;

    /// Returns the users, groups and managed policies of a tenant.
    fn entities(&self, tenant: TenantId) -> crate::entities::Entities<'_>;

    /// Issues temporary credentials. Nothing is stored.
    fn issue(&self, request: NewSession) -> BoxFuture<'_, StoreResult<TemporaryCredentials>>;

    /// Returns the temporary credentials that a session token holds. `now` is the wall time.
    fn resolve<'a>(
        &'a self,
        access_key_id: &'a str,
        token: &'a [u8],
        now: WallTime,
    ) -> BoxFuture<'a, StoreResult<Result<Arc<AccessKey>, TokenRefusal>>>;

    /// Records in the background that a key has signed a request. A failure only makes the recorded time older.
    fn record_use(&self, key: &AccessKey, now: WallTime);
}
