//! Refuses a tenant's own administrators and people once the tenant is suspended (M4), or their token is retired (K4).

use cairn_admin_api::endpoints::{
    CreateConsoleLink, GetTenantLimits, GetUsage, MakeBucketPrivate, NarrowKey, RemovePerson, RevokeKey,
};
use cairn_admin_api::{Endpoint as _, FailureCode, Operation};
use cairn_store::directory::Gateway;
use cairn_types::records::Suspension;
use futures::future::BoxFuture;

use crate::caller::Caller;
use crate::error::{ApiError, ApiResult};
use crate::network::Tokens;
use crate::{Admin, Database};

/// A suspended customer needs these to check the bill.
const ALWAYS_OPEN: [&str; 2] = [GetUsage::OPERATION.name, GetTenantLimits::OPERATION.name];
/// The data of a read-only tenant can still leak, so its administrators can still take access away.
const OPEN_IF_READ_ONLY: [&str; 5] = [
    RevokeKey::OPERATION.name,
    NarrowKey::OPERATION.name,
    RemovePerson::OPERATION.name,
    MakeBucketPrivate::OPERATION.name,
    CreateConsoleLink::OPERATION.name,
];

/// Checks a caller who is confined to the tenant with this name.
pub(crate) async fn check(admin: &Admin, caller: &Caller, tenant: &str, operation: &Operation) -> ApiResult<()> {
    let (database, forbidden) = (admin.database()?, |message: &str| Err(ApiError::new(FailureCode::Forbidden, message)));
    let token = match caller.token() {
        Some(name) => tokens(admin).await?.and_then(|tokens| tokens.hash_of(name)),
        None => None,
    };
    let Some(tenant) = database.directory.tenant_of_caller(tenant, token).await? else { return Ok(()) };
    match database.metering.tenant_limits(tenant.id).await?.suspension.filter(|_| !ALWAYS_OPEN.contains(&operation.name)) {
        Some(Suspension::Full) => forbidden("a store administrator has suspended this tenant; its data is kept"),
        Some(Suspension::ReadOnly) if operation.action.is_some() && !OPEN_IF_READ_ONLY.contains(&operation.name) => {
            forbidden("a store administrator has made this tenant read-only; its data is kept")
        }
        _ => Ok(()),
    }
}

impl Gateway for Admin {
    fn has_primaries(&self) -> bool {
        self.database().is_ok_and(Database::has_primaries)
    }

    fn token_hashes<'a>(&'a self, tenant: &'a str) -> BoxFuture<'a, Vec<[u8; 32]>> {
        Box::pin(async move {
            // A file without a token counts as unreadable, and must not prevent the deletion of a tenant.
            let tokens = tokens(self).await.inspect_err(|_| tracing::warn!("cannot read the token file, so no token is retired"));
            tokens.ok().flatten().map(|tokens| tokens.hashes_of_tenant(tenant)).unwrap_or_default()
        })
    }
}

async fn tokens(admin: &Admin) -> ApiResult<Option<Tokens>> {
    let Some(source) = admin.tokens.get().cloned() else { return Ok(None) };
    let loaded = tokio::task::spawn_blocking(move || source.load()).await.ok().and_then(Result::ok);
    loaded.map(Some).ok_or_else(|| ApiError::unavailable("the gateway cannot read its token file. Nothing was changed."))
}
