//! Imports. `cairn-remote` does the work.

use cairn_admin_api::FailureCode::{InUse, NotFound};
use cairn_admin_api::{CancelImport, FailureCode, Import, NewImport};
use cairn_remote::{Destination, RemoteError, StartOptions};
use cairn_store::api::StoreError;
use cairn_types::BucketId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::buckets::{check_names_are_known, parse_new_name};
use super::directory::{default_account, find_tenant};
use super::remotes::RemotePath;
use crate::Database;
use crate::call::{Call, WithBody};
use crate::error::{ApiError, ApiResult};
use crate::parameters::{NoParameters, Page};
use crate::router::{Routes, operation};

/// Selects an import.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct ImportPath {
    /// The import's ID.
    id: String,
}

/// Selects a page of a source bucket.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct PlanPage {
    /// The bucket's name.
    bucket: String,
    /// The tenant that would get the bucket. Defaults to the default tenant.
    tenant: Option<String>,
    /// The `next` value of the previous page.
    after: Option<String>,
    /// With `true`, the gateway checks that each version of the page can be read.
    check: Option<String>,
}

/// Adds the routes.
pub fn routes(routes: Routes) -> Routes {
    routes
        .get(
            "/v1/remotes/{name}/plan",
            operation("planImport", "Preview the import of one page of a remote's bucket.").fails(&[NotFound]),
            async |call: Call<RemotePath, PlanPage>| {
                let (open, PlanPage { bucket, tenant, after, check }) = (call.admin.open()?, call.query);
                let checks = check.map(|text| cairn_config::value::boolean(&text)).transpose();
                let checks = checks.map_err(|error| ApiError::invalid(format!("check: {error}")))?.unwrap_or_default();
                let to = destination(open, call.path.name, &bucket, tenant.as_deref()).await?;
                Ok(Box::pin(open.imports.plan(&to, after.as_deref(), checks)).await?)
            },
        )
        .get("/v1/imports", operation("listImports", "List the imports."), async |call: Call<NoParameters, Page>| {
            let after = call.query.after.as_deref().map(parse_id).transpose()?;
            Ok(call.admin.open()?.imports.list(after, call.query.limit.0).await?)
        })
        .post(
            "/v1/imports",
            operation("startImport", "Create a bucket and copy a remote's bucket into it.").fails(&[NotFound, InUse]),
            "start an import",
            async |call: WithBody<NewImport>| Box::pin(start(call.admin.open()?, call.body)).await,
        )
        .get(
            "/v1/imports/{id}/keys",
            operation("listImportedKeys", "List the keys that an import reports.").fails(&[NotFound]),
            async |call: Call<ImportPath, Page>| {
                let (imports, id) = (&call.admin.open()?.imports, parse_id(&call.path.id)?);
                imports.status(id).await?;
                Ok(imports.reported_keys(id, call.query.after, call.query.limit.0).await?)
            },
        )
        .post(
            "/v1/imports/{id}/pass",
            operation("requestImportPass", "Request another pass. After the switch, it compares.").fails(&[NotFound, InUse]),
            "request a pass of an import",
            async |call: Call<ImportPath>| Ok(Box::pin(call.admin.open()?.imports.request_pass(parse_id(&call.path.id)?)).await?),
        )
        .post(
            "/v1/imports/{id}/switch",
            operation("switchImport", "Hand the bucket to its clients. Stop all writes to the source first.")
                .fails(&[NotFound, InUse]),
            "switch an import",
            async |call: Call<ImportPath>| Ok(Box::pin(call.admin.open()?.imports.switch(parse_id(&call.path.id)?)).await?),
        )
        .post(
            "/v1/imports/{id}/cancel",
            operation("cancelImport", "End an import. Before the switch, this deletes its bucket.").fails(&[NotFound, InUse]),
            "cancel an import",
            async |call: Call<ImportPath, NoParameters, CancelImport>| {
                Ok(call.admin.open()?.imports.cancel(parse_id(&call.path.id)?, call.body.force).await?)
            },
        )
}

fn parse_id(text: &str) -> ApiResult<BucketId> {
    text.parse().map(BucketId).map_err(|_| ApiError::invalid(format!("an import's ID is a number, not {text:?}")))
}

async fn destination(open: &Database, remote: String, bucket: &str, tenant: Option<&str>) -> ApiResult<Destination> {
    let (name, tenant) = (parse_new_name(bucket)?, find_tenant(&open.store, tenant).await?);
    Ok(Destination { remote, name, tenant: tenant.id, owner: default_account(&open.store, &tenant).await?.id })
}

async fn start(open: &Database, request: NewImport) -> ApiResult<Import> {
    check_names_are_known(open).await?;
    let to = destination(open, request.remote, &request.bucket, request.tenant.as_deref()).await?;
    let options = StartOptions { bytes_per_second: request.bytes_per_second, ignores_etags: request.ignore_etags };
    Ok(open.imports.start_import(&to, options).await?)
}

impl From<RemoteError> for ApiError {
    fn from(error: RemoteError) -> Self {
        match error {
            RemoteError::Unavailable(why) => Self::unavailable(why),
            RemoteError::Invalid(why) | RemoteError::Untransferable(why) => Self::invalid(why),
            RemoteError::NotFound(why) => Self::not_found(why),
            RemoteError::Conflict(why) => Self::new(InUse, why),
            RemoteError::Store(StoreError::QuotaExceeded) => Self::new(
                FailureCode::TooManyBuckets,
                "the tenant has reached its bucket quota; raise it with `cairn admin tenant set-quota`",
            ),
            RemoteError::Store(error) => error.into(),
        }
    }
}
