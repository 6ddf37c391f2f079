//! Refuses a tenant's own administrators and people once the tenant is suspended (M4), or their token is retired (K4).

use cairn_admin_api::endpoints::{
    CreateConsoleLink, GetTenantLimits, GetUsage, MakeBucketPrivate, NarrowKey, RemovePerson, RevokeKey,
};
use cairn_admin_api::{Endpoint as _, FailureCode, Operation};
use cairn_store::administration::Tenant;
use cairn_store::api::{SettingCondition, StoreError, StoreSettings as _};
use cairn_types::records::{RetiredTokenRecord, Suspension};

use crate::Admin;
use crate::caller::Caller;
use crate::error::{ApiError, ApiResult};
use crate::handlers::directory::has_format_4;
use crate::network::Tokens;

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
    let tenant = database.store.tenant_by_name(tenant).await?;
    if let Some(name) = caller.token()
        && let Some(hash) = tokens(admin).await?.and_then(|tokens| tokens.hash_of(name))
        && let Some(retired) = database.store.setting::<RetiredTokenRecord>(&hex::encode(hash)).await?
        // The deletion may have failed.
        && Some(retired.tenant) != tenant.as_ref().map(|tenant| tenant.id)
    {
        return forbidden("the tenant of this token was deleted; ask a store administrator for a new token");
    }
    let Some(tenant) = tenant else { return Ok(()) };
    match database.metering.tenant_limits(tenant.id).await?.suspension.filter(|_| !ALWAYS_OPEN.contains(&operation.name)) {
        Some(Suspension::Full) => forbidden("a store administrator has suspended this tenant; its data is kept"),
        Some(Suspension::ReadOnly) if operation.action.is_some() && !OPEN_IF_READ_ONLY.contains(&operation.name) => {
            forbidden("a store administrator has made this tenant read-only; its data is kept")
        }
        _ => Ok(()),
    }
}

/// Keeps a later tenant of the same name from inheriting the tokens that this gateway accepts for this one.
pub(crate) async fn retire_tokens(admin: &Admin, tenant: &Tenant) -> ApiResult<()> {
    let (store, record) = (&admin.database()?.store, RetiredTokenRecord { tenant: tenant.id });
    // A file without a token counts as unreadable, and must not prevent the deletion.
    let tokens = tokens(admin).await.inspect_err(|_| tracing::warn!("cannot read the token file, so no token is retired"));
    let hashes = tokens.ok().flatten().map(|tokens| tokens.hashes_of_tenant(tenant.name.as_str())).unwrap_or_default();
    if !hashes.is_empty() && has_format_4(store).await? {
        for hash in hashes {
            // A token stays with the first tenant that it was retired for.
            match store.put_setting(&hex::encode(hash), &record, SettingCondition::Absent).await {
                Err(StoreError::PreconditionFailed) => {}
                saved => saved?,
            }
        }
    }
    Ok(())
}

async fn tokens(admin: &Admin) -> ApiResult<Option<Tokens>> {
    let Some(source) = admin.tokens.get().cloned() else { return Ok(None) };
    let loaded = tokio::task::spawn_blocking(move || source.load()).await.ok().and_then(Result::ok);
    loaded.map(Some).ok_or_else(|| ApiError::unavailable("the gateway cannot read its token file. Nothing was changed."))
}
