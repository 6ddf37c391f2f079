//! Serves the pages of a trace.

use cairn_admin_api::{TracePage, TraceQuery, endpoints};
use cairn_store::Store;
use cairn_store::api::alias_bucket_id;
use cairn_store::directory::selected_tenant;
use cairn_types::TenantId;
use tokio::time::timeout;

use crate::error::ApiResult;
use crate::lookup;
use crate::request::RequestContext;
use crate::routes::Routes;
use crate::trace::{LOOKUP_TIMEOUT, TraceFilter};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.on(async |context, endpoints::TraceRequests(query)| trace(&context, query).await)
}

async fn trace(context: &RequestContext, query: TraceQuery) -> ApiResult<TracePage> {
    let store = &context.services()?.first.store;
    let tracer = &context.admin.opened()?.tracer;
    let tenant = selected_tenant(store, query.tenant.as_deref()).await?.map(|tenant| tenant.id);
    let cursor = query.cursor.clone();
    let is_last = query.last;
    let bucket = query.bucket.clone();
    let filter = TraceFilter::new(query, tenant, context.caller.is_confined())?;
    let mut page = tracer.read(filter, cursor.as_deref(), is_last).await?;
    name_tenants(store, &mut page).await;
    // A missing bucket is no error, because the traced client may be requesting exactly that bucket.
    if cursor.is_none()
        && let Some(name) = bucket
        && alias_bucket_id(&name).is_none()
        && let Ok(Ok(None)) =
            timeout(LOOKUP_TIMEOUT, context.services()?.objects.bucket(tenant.unwrap_or(TenantId::DEFAULT), &name)).await
    {
        let whose = if tenant.is_some() { "The tenant" } else { "The default tenant" };
        page.warnings.push(format!("{whose} has no bucket {name}. If the trace stays empty, check the name."));
    }
    if cursor.is_none()
        && let Ok(Ok(status)) = timeout(LOOKUP_TIMEOUT, store.format_status()).await
        && status.fence.has_older_gateways
    {
        page.warnings.push("Some gateways run an older release, so their requests are missing.".to_owned());
    }
    Ok(page)
}

/// Replaces each `#ID` by the tenant's name. If the catalog fails or is slow, the page keeps the IDs.
async fn name_tenants(store: &Store, page: &mut TracePage) {
    let of_requests = page.requests.iter_mut().filter_map(|request| request.tenant.as_mut());
    let of_totals = page.totals.iter_mut().filter_map(|total| total.tenant.as_mut());
    let tenants: Vec<&mut String> = of_requests.chain(of_totals).collect();
    let _ = timeout(LOOKUP_TIMEOUT, lookup::name_tenants(store, tenants)).await;
}
