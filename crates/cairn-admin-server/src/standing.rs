//! Refuses a tenant's own administrators and people once the tenant is suspended (M4), or their token is retired (K4).

use cairn_admin_api::endpoints::{
    ChangeEntity, CreateConsoleLink, DeleteBucketConfig, DeleteEntity, DeletePublicPrefixes, ExpireKey, GetTenantLimits,
    GetUsage, MakeBucketPrivate, NarrowKey, RemovePerson, RevokeKey, SetBucketConfig, SetKeyState, SetPublicPrefixes,
};
use cairn_admin_api::{Endpoint as _, FailureCode, Operation};
use cairn_store::directory::{Demand, Gateway};
use futures::future::BoxFuture;

use crate::Admin;
use crate::caller::Caller;
use crate::error::{ApiError, ApiResult};
use crate::tokens::Tokens;

/// The operations that are neither a plain read nor a plain change.
const DEMANDS: [(&str, Demand); 15] = [
    (GetUsage::OPERATION.name, Demand::Bill),
    (GetTenantLimits::OPERATION.name, Demand::Bill),
    (CreateConsoleLink::OPERATION.name, Demand::Read),
    (RevokeKey::OPERATION.name, Demand::Revocation),
    (RemovePerson::OPERATION.name, Demand::Revocation),
    (MakeBucketPrivate::OPERATION.name, Demand::Revocation),
    (NarrowKey::OPERATION.name, Demand::Reduction),
    (ExpireKey::OPERATION.name, Demand::Reduction),
    (SetKeyState::OPERATION.name, Demand::Reduction),
    (ChangeEntity::OPERATION.name, Demand::Reduction),
    (DeleteEntity::OPERATION.name, Demand::Reduction),
    (SetPublicPrefixes::OPERATION.name, Demand::Reduction),
    (DeletePublicPrefixes::OPERATION.name, Demand::Reduction),
    (SetBucketConfig::OPERATION.name, Demand::Reduction),
    (DeleteBucketConfig::OPERATION.name, Demand::Reduction),
];

/// Checks a caller who is confined to the tenant with this name. `first_token` is their [`token_hash`] when the request arrived.
pub(crate) async fn check(
    admin: &Admin,
    caller: &Caller,
    first_token: Option<[u8; 32]>,
    tenant: &str,
    operation: &Operation,
) -> ApiResult<()> {
    let directory = &admin.services()?.directory;
    let token = token_hash(admin, caller).await?;
    let demand = demand(operation);
    // The token file may have changed while the request waited for its turn.
    let has_changed = token != first_token;
    let is_removed = token.is_none() && caller.token().is_some() && admin.config.tokens.is_some();
    // The console must be able to revoke its temporary keys even after the token is gone.
    let is_console_revocation = caller.is_in_console() && demand == Demand::Revocation;
    if (has_changed || is_removed) && !is_console_revocation {
        return Err(ApiError::new(FailureCode::Unauthenticated, "the token has been removed or replaced. Nothing was changed."));
    }
    Ok(directory.admit(tenant, token, demand).await?)
}

pub(crate) fn demand(operation: &Operation) -> Demand {
    let plain = if operation.action.is_some() { Demand::Change } else { Demand::Read };
    DEMANDS.iter().find(|(name, _)| *name == operation.name).map_or(plain, |(_, demand)| *demand)
}

/// The limit on requests per second of the caller's tenant. A retired token is refused, so that it cannot fill the queues of a
/// later tenant with the same name.
pub(crate) async fn request_limit(admin: &Admin, caller: &Caller, tenant: &str) -> ApiResult<Option<u64>> {
    let Ok(services) = admin.services() else { return Ok(None) };
    Ok(services.directory.request_limit(tenant, token_hash(admin, caller).await?).await?)
}

/// The current hash of the token with the caller's token name. `None` if the caller used no token, or no token has that name.
pub(crate) async fn token_hash(admin: &Admin, caller: &Caller) -> ApiResult<Option<[u8; 32]>> {
    let Some(name) = caller.token() else { return Ok(None) };
    Ok(tokens(admin).await?.and_then(|tokens| tokens.hash_of(name)))
}

impl Gateway for Admin {
    fn token_hashes<'a>(&'a self, tenant: &'a str) -> BoxFuture<'a, Result<Vec<[u8; 32]>, String>> {
        Box::pin(async move {
            let Some(source) = self.config.tokens.clone() else { return Ok(Vec::new()) };
            let tenant = tenant.to_owned();
            tokio::task::spawn_blocking(move || source.hashes_of_tenant(&tenant)).await.map_err(|error| error.to_string())?
        })
    }
}

async fn tokens(admin: &Admin) -> ApiResult<Option<Tokens>> {
    let Some(source) = admin.config.tokens.clone() else { return Ok(None) };
    match tokio::task::spawn_blocking(move || source.load()).await {
        Ok(Ok(tokens)) => Ok(Some(tokens)),
        _ => Err(ApiError::unavailable("the gateway cannot read its token file. Nothing was changed.")),
    }
}
