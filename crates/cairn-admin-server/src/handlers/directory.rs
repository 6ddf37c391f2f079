//! Tenants and accounts.

use cairn_catalog::SearchTenants;
use cairn_store::administration as administered;
use cairn_store::api::Page;
use cairn_store::directory::{TenantNames, find_tenant, selected_tenant};
use cairn_types::{AccountId, TenantId};

use crate::Services;
use crate::error::{ApiError, ApiResult};
use crate::routes::Routes;
use crate::views::{iso8601, list_of, tenant_limits, tenant_state, termination};
use cairn_admin_api::{Account, Empty, List, NewTenant, Tenant, TenantFilter, TenantSearch, endpoints};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(async |context, endpoints::ListTenants(query)| list_tenants(context.services()?, query).await)
        .on(async |context, endpoints::GetTenant(name)| {
            with_state(context.services()?, find_tenant(&context.services()?.first.store, Some(&name)).await?).await
        })
        .on(async |context, endpoints::CreateTenant(NewTenant { name, uid, reuse_name })| {
            let directory = context.directory()?;
            let created = if reuse_name {
                directory.create_tenant_reusing_name(&context.author, &name, uid).await?
            } else {
                directory.create_tenant(&context.author, &name, uid).await?
            };
            Ok(tenant(created, None))
        })
        .on(async |context, endpoints::AdoptTenant(name, body)| {
            with_state(context.services()?, context.directory()?.adopt_tenant(&context.author, &name, body.uid).await?).await
        })
        .on(async |context, endpoints::SetTenantQuota(name, body)| {
            with_state(context.services()?, context.directory()?.limit_buckets(&context.author, &name, body.buckets).await?).await
        })
        .on(async |context, endpoints::DeleteTenant(name)| {
            Ok(context.directory()?.delete_tenant(&context.author, &name).await.map(|()| Empty {})?)
        })
        .on(async |context, endpoints::ListAccounts(query)| list_accounts(context.services()?, &query).await)
        .on(async |context, endpoints::CreateAccount(body)| {
            let (made, tenant) = context.directory()?.create_account(&context.author, body.tenant.as_deref(), &body.name).await?;
            Ok(account(made, tenant.name.to_string()))
        })
        .on(async |context, endpoints::DeleteAccount(id)| {
            Ok(context.directory()?.delete_account(&context.author, &id).await.map(|()| Empty {})?)
        })
}

#[allow(clippy::disallowed_types, reason = "the directory has read the record")]
fn tenant(found: administered::Tenant, limits: Option<&cairn_types::records::TenantLimitsRecord>) -> Tenant {
    Tenant {
        name: found.name.to_string(),
        uid: found.uid,
        created: iso8601(found.created_ms),
        buckets_max: found.buckets_max,
        state: tenant_state(limits.and_then(|limits| limits.suspension)),
        termination: limits.and_then(|limits| limits.termination).map(termination),
        limits: None,
    }
}

async fn with_state(services: &Services, found: administered::Tenant) -> ApiResult<Tenant> {
    let limits = services.metering.tenant_limits(found.id).await?;
    Ok(tenant(found, Some(&limits)))
}

async fn list_tenants(services: &Services, search: TenantSearch) -> ApiResult<List<Tenant>> {
    let TenantSearch { tenant: only, prefix, with_limits, after, limit } = search;
    let with_limits = with_limits.map(|text| cairn_config::value::boolean(&text)).transpose();
    let with_limits = with_limits.map_err(|error| ApiError::invalid(format!("withLimits: {error}")))?.unwrap_or_default();
    let is_by_name = prefix.is_some();
    let page = if let Some(only) = selected_tenant(&services.first.store, only.as_deref()).await? {
        let matches = only.name.as_str().starts_with(&prefix.unwrap_or_default());
        Page { entries: if matches { vec![only] } else { Vec::new() }, is_truncated: false }
    } else if let Some(prefix) = prefix {
        services.directory.search_tenants(SearchTenants { prefix, after, limit: limit.0 }).await?
    } else {
        let invalid = |_| ApiError::invalid("`after` must be the `next` value of a page of tenants");
        let after = after.map(|text| text.parse().map(TenantId).map_err(invalid)).transpose()?;
        services.directory.list_tenants(after, limit.0).await?
    };
    let ids: Vec<_> = page.entries.iter().map(|found| found.id).collect();
    let ids_to_size = if with_limits { ids.as_slice() } else { &[] };
    let (limits, sizes) = tokio::try_join!(services.directory.limits_of(&ids), services.metering.tenant_sizes(ids_to_size))?;
    let view = |found: administered::Tenant| {
        let own = limits.get(&found.id).copied().unwrap_or_default();
        let limits = sizes.get(&found.id).map(|size| tenant_limits(&found, &own, *size));
        Tenant { limits, ..tenant(found, Some(&own)) }
    };
    Ok(list_of(page, |last| if is_by_name { last.name.to_string() } else { last.id.0.to_string() }, view))
}

fn account(found: administered::Account, tenant: String) -> Account {
    Account {
        id: found.id.to_string(),
        number: found.id.number().to_string(),
        name: found.name,
        tenant,
        created: iso8601(found.created_ms),
    }
}

async fn list_accounts(services: &Services, filter: &TenantFilter) -> ApiResult<List<Account>> {
    let invalid = || ApiError::invalid("`after` must be the `next` value of a page of accounts");
    let after = filter.after.as_deref().map(|text| AccountId::parse(text).ok_or_else(invalid)).transpose()?;
    let (accounts, next) = services.directory.list_accounts(filter.tenant.as_deref(), after, filter.limit.0).await?;
    let names = TenantNames::read(&services.first.store, accounts.iter().map(|found| found.tenant)).await?;
    let mut items = Vec::new();
    for found in accounts {
        let tenant = names.known(found.tenant);
        items.push(account(found, tenant));
    }
    Ok(List::new(items, next.map(|id| id.to_string())))
}
