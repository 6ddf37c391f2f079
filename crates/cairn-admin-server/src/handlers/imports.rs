//! Imports. `cairn-remote` does the work.

use cairn_admin_api::{FailureCode, Import, NewImport, PlanPage, endpoints};
use cairn_remote::{ImportTarget, RemoteError, StartOptions};
use cairn_store::api::{Author, StoreError};
use cairn_store::directory::{default_account, find_tenant};
use cairn_types::BucketId;

use crate::Services;
use crate::error::{ApiError, ApiResult};
use crate::lookup::{check_names_are_known, parse_new_name};
use crate::routes::Routes;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(async |context, endpoints::PlanImport(name, query)| {
            let services = context.services()?;
            let PlanPage { bucket, tenant, after, check } = query;
            let checks = check.map(|text| cairn_config::value::boolean(&text)).transpose();
            let checks = checks.map_err(|error| ApiError::invalid(format!("check: {error}")))?.unwrap_or_default();
            let to = destination(services, name, &bucket, tenant.as_deref()).await?;
            Ok(Box::pin(services.imports.plan(&to, after.as_deref(), checks)).await?)
        })
        .on(async |context, endpoints::ListImports(query)| {
            let after = query.after.as_deref().map(parse_id).transpose()?;
            Ok(context.services()?.imports.list(after, query.limit.0).await?)
        })
        .on(async |context, endpoints::StartImport(body)| Box::pin(start(&context.author, context.services()?, body)).await)
        .on(async |context, endpoints::ListImportedKeys(id, query)| {
            let imports = &context.services()?.imports;
            let id = parse_id(&id)?;
            // The status is not needed. Reading it checks that the import exists.
            imports.status(id).await?;
            Ok(imports.reported_keys(id, query.after, query.limit.0).await?)
        })
        .on(async |context, endpoints::RequestImportPass(id)| {
            Ok(Box::pin(context.services()?.imports.request_pass(&context.author, parse_id(&id)?)).await?)
        })
        .on(async |context, endpoints::SwitchImport(id)| {
            Ok(Box::pin(context.services()?.imports.switch(&context.author, parse_id(&id)?)).await?)
        })
        .on(async |context, endpoints::ForceImportSwitch(id)| {
            Ok(Box::pin(context.services()?.imports.force_switch(&context.author, parse_id(&id)?)).await?)
        })
        .on(async |context, endpoints::ConfirmImportSource(id)| {
            Ok(Box::pin(context.services()?.imports.confirm_source(&context.author, parse_id(&id)?)).await?)
        })
        .on(async |context, endpoints::AcceptImportFinding(id, body)| {
            Ok(Box::pin(context.services()?.imports.accept(parse_id(&id)?, body.key.as_deref())).await?)
        })
        .on(async |context, endpoints::GetRemoteBuckets(name)| {
            Ok(Box::pin(context.services()?.imports.remote_buckets(&name)).await?)
        })
        .on(async |context, endpoints::AcceptLeftOutBucket(name, body)| {
            Ok(Box::pin(context.services()?.imports.accept_left_out(&name, &body.bucket)).await?)
        })
        .on(async |context, endpoints::CancelImport(id, body)| {
            Ok(Box::pin(context.services()?.imports.cancel(&context.author, parse_id(&id)?, body)).await?)
        })
}

fn parse_id(text: &str) -> ApiResult<BucketId> {
    text.parse().map(BucketId).map_err(|_| ApiError::invalid(format!("an import's ID is a number, not {text:?}")))
}

async fn destination(services: &Services, remote: String, bucket: &str, tenant: Option<&str>) -> ApiResult<ImportTarget> {
    let name = parse_new_name(bucket)?;
    let tenant = find_tenant(&services.first.store, tenant).await?;
    Ok(ImportTarget { remote, name, tenant: tenant.id, owner: default_account(&services.first.store, &tenant).await?.id })
}

async fn start(author: &Author, services: &Services, request: NewImport) -> ApiResult<Import> {
    check_names_are_known(services).await?;
    let to = destination(services, request.remote, &request.bucket, request.tenant.as_deref()).await?;
    let options = StartOptions { bytes_per_second: request.bytes_per_second, ignores_etags: request.ignore_etags };
    Ok(services.imports.start_import(author, &to, options).await?)
}

impl From<RemoteError> for ApiError {
    fn from(error: RemoteError) -> Self {
        match error {
            RemoteError::Unavailable(why) | RemoteError::Busy(why) => Self::unavailable(why),
            RemoteError::Invalid(why) | RemoteError::Refused(why) | RemoteError::Untransferable(why) => Self::invalid(why),
            RemoteError::NotFound(why) => Self::not_found(why),
            RemoteError::Conflict(why) | RemoteError::Emptied(why) => Self::new(FailureCode::InUse, why),
            RemoteError::Store(StoreError::QuotaExceeded) => Self::new(
                FailureCode::TooManyBuckets,
                "the tenant has reached its bucket quota; raise it with `cairn admin tenant set TENANT --buckets COUNT`",
            ),
            RemoteError::Store(error) => error.into(),
        }
    }
}
