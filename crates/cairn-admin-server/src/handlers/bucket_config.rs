//! The bucket configuration that S3 has XML documents for. The S3 API's own code parses and writes them.

use cairn_admin_api::{BucketConfigDocument, FailureCode, Setting as _, endpoints};
use cairn_s3::operation::{ConfigDocument, with_logging_target};
use cairn_store::api::{Bucket, BucketConfig, BucketConfigChange, BucketSetting, ObjectOwnership};
use cairn_store::directory::find_tenant;
use cairn_types::records::{LifecycleRecord, LoggingRecord, OwnershipRecord};

use super::bucket_policy;
use crate::bucket_update::{rejected, update};
use crate::caller::Caller;
use crate::error::{ApiError, ApiResult};
use crate::lookup::find_with_settings;
use crate::request::RequestContext;
use crate::routes::Routes;
use crate::{Services, outage};

/// A variant of the kind `lifecycle` that sets only the rules, and keeps the bucket's minimum object size for transitions. S3
/// sends that size in a header, not in the document.
const LIFECYCLE_RULES: &str = "lifecycle-rules";

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on_read(async |context, endpoints::GetBucketConfig(name, kind, query)| {
            get(context.services()?, query.tenant.as_deref(), &name, &kind).await
        })
        .on(async |context, endpoints::ExportBucketConfig(name, kind, query)| {
            export(context.services()?, query.tenant.as_deref(), &name, &kind).await
        })
        .on(async |context, endpoints::SetBucketConfig(name, kind, query, body)| {
            check_kind(&context.caller, &kind)?;
            set(&context, query.tenant.as_deref(), &name, &kind, Some(&body.document)).await
        })
        .on(async |context, endpoints::DeleteBucketConfig(name, kind, query)| {
            check_kind(&context.caller, &kind)?;
            set(&context, query.tenant.as_deref(), &name, &kind, None).await
        })
}

/// Restricts the kinds that a tenant administrator can change here. For the remaining kinds, the S3 API makes further checks,
/// such as of the bucket's ACL, and a tenant must not bypass those checks.
pub(super) fn check_kind(caller: &Caller, kind: &str) -> ApiResult<()> {
    let open_kinds = ["cors", "encryption", "lifecycle", LIFECYCLE_RULES, "website"];
    let is_open_to_tenants = bucket_policy::is_kind(kind) || open_kinds.iter().any(|open| open.eq_ignore_ascii_case(kind));
    if caller.is_confined() && !is_open_to_tenants {
        let message =
            "a tenant administrator can change cors, encryption, lifecycle, policy and website here; use an S3 client for others";
        return Err(ApiError::new(FailureCode::Forbidden, message));
    }
    Ok(())
}

pub async fn get(services: &Services, tenant: Option<&str>, name: &str, kind: &str) -> ApiResult<BucketConfigDocument> {
    if bucket_policy::is_kind(kind) {
        let tenant = find_tenant(&services.first.store, tenant).await?;
        let bucket = find_with_settings(services, &tenant, name).await?;
        return bucket_policy::view(&bucket);
    }
    let (kind, bucket) = find(services, tenant, name, kind).await?;
    Ok(BucketConfigDocument { document: read(services, kind, &bucket).await?, warnings: kind.warnings(&bucket.config) })
}

async fn export(services: &Services, tenant: Option<&str>, name: &str, kind: &str) -> ApiResult<BucketConfigDocument> {
    if bucket_policy::is_kind(kind) {
        return get(services, tenant, name, kind).await;
    }
    let (kind, bucket) = find(services, tenant, name, kind).await?;
    let json = kind.export(&bucket).map_err(|_| unreadable(kind))?;
    Ok(BucketConfigDocument { document: json.map(|json| format!("{json:#}")), warnings: kind.warnings(&bucket.config) })
}

/// Whether storing `document` would change the bucket. `None` stands for deleting the configuration.
pub(super) async fn differs(services: &Services, bucket: &Bucket, kind: &str, document: Option<&str>) -> ApiResult<bool> {
    if bucket_policy::is_kind(kind) {
        let wanted = document.map(|document| bucket_policy::parse(bucket, document)).transpose()?;
        let stored = bucket_policy::view(bucket)?.document;
        return Ok(!bucket_policy::is_same(wanted.as_ref().map(|wanted| wanted.text.as_str()), stored.as_deref()));
    }
    let kind = kind_named(kind)?;
    let mut changed = bucket.clone();
    changed.config.apply(change_to(services, kind, bucket, document).await?);
    Ok(text(kind, &changed)? != read(services, kind, bucket).await?)
}

pub(super) async fn read(services: &Services, kind: &ConfigDocument, bucket: &Bucket) -> ApiResult<Option<String>> {
    let Some(mut document) = text(kind, bucket)? else { return Ok(None) };
    if kind.name == "logging"
        && let Ok(Some(LoggingRecord { target_id, .. })) = bucket.config.get()
    {
        let target = outage::read(services, target_id.database(), services.objects.bucket_by_id(*target_id)).await?;
        // `None` means that the target's database is unavailable, and `Some(None)` that the database has no such bucket.
        let is_deleted = matches!(target, Some(None));
        if is_deleted {
            // The remark also makes the operator set the configuration again.
            document.push_str("<!-- The target bucket was deleted, so the logs are lost. Set the configuration again. -->");
        }
    }
    Ok(Some(document))
}

/// Binds a change of the logging configuration to its target. Any other change stays as it is.
async fn bind(services: &Services, bucket: &Bucket, change: BucketConfigChange) -> ApiResult<BucketConfigChange> {
    let mut changed = BucketConfig::default();
    changed.apply(change.clone());
    let Ok(Some(record)) = changed.get::<LoggingRecord>() else { return Ok(change) };
    let Some(target) = services.objects.bucket(bucket.tenant, record.target.as_str()).await? else {
        return Err(ApiError::not_found(format!("the target bucket {} does not exist. Nothing was changed.", record.target)));
    };
    let record = with_logging_target(record.clone(), bucket, Some(&target)).map_err(|error| rejected("logging", &error))?;
    Ok(BucketConfigChange::put(&record))
}

/// Replaces a configuration, or without a document deletes it.
async fn set(
    context: &RequestContext,
    tenant: Option<&str>,
    name: &str,
    kind: &str,
    document: Option<&str>,
) -> ApiResult<BucketConfigDocument> {
    if bucket_policy::is_kind(kind) {
        return Box::pin(bucket_policy::set(context, tenant, name, kind, document)).await;
    }
    let services = context.services()?;
    let sets_only_rules = kind == LIFECYCLE_RULES;
    let (kind, bucket) = find(services, tenant, name, if sets_only_rules { "lifecycle" } else { kind }).await?;
    let revision = |current: Bucket| async move {
        Ok(BucketConfigDocument { document: read(services, kind, &current).await?, warnings: Vec::new() }.revision())
    };
    let derive = |current: Bucket| async move {
        let change = change_to(services, kind, &current, document).await?;
        let change = if sets_only_rules { with_minimum_size_of(&current, change) } else { change };
        // Without an `OwnershipRecord`, ACLs are disabled and the S3 API reports the bucket's `ObjectOwnership` setting. Deleting
        // the record must therefore reset that setting, so that it does not claim that ACLs are enabled.
        let deletes_ownership = change == BucketConfigChange::delete::<OwnershipRecord>();
        let mut settings = vec![BucketSetting::Config(change)];
        if deletes_ownership {
            settings.push(BucketSetting::ObjectOwnership(ObjectOwnership::BucketOwnerEnforced));
        }
        Ok(settings)
    };
    let bucket = update(context, bucket, revision, derive).await?;
    Ok(BucketConfigDocument { document: text(kind, &bucket)?, warnings: kind.warnings(&bucket.config) })
}

/// Validates a document, and returns the change that stores it. Without a document, the change is a deletion.
pub(super) async fn change_to(
    services: &Services,
    kind: &ConfigDocument,
    bucket: &Bucket,
    document: Option<&str>,
) -> ApiResult<BucketConfigChange> {
    let Some(document) = document else { return Ok((kind.delete)()) };
    let change = kind.import(bucket, document).map_err(|error| rejected(kind.name, &error))?;
    bind(services, bucket, change).await
}

/// Makes a change of the lifecycle rules keep the bucket's current minimum object size for transitions.
fn with_minimum_size_of(bucket: &Bucket, change: BucketConfigChange) -> BucketConfigChange {
    let mut changed = BucketConfig::default();
    changed.apply(change.clone());
    let (Ok(Some(old)), Ok(Some(new))) = (bucket.config.get::<LifecycleRecord>(), changed.get::<LifecycleRecord>()) else {
        return change;
    };
    BucketConfigChange::put(&LifecycleRecord { rules: new.rules.clone(), minimum_size_varies: old.minimum_size_varies })
}

async fn find(services: &Services, tenant: Option<&str>, name: &str, kind: &str) -> ApiResult<(&'static ConfigDocument, Bucket)> {
    let kind = kind_named(kind)?;
    let tenant = find_tenant(&services.first.store, tenant).await?;
    let bucket = find_with_settings(services, &tenant, name).await?;
    Ok((kind, bucket))
}

pub(super) fn kind_named(kind: &str) -> ApiResult<&'static ConfigDocument> {
    ConfigDocument::ALL.iter().find(|known| known.name.eq_ignore_ascii_case(kind)).ok_or_else(|| {
        let names: Vec<_> = ConfigDocument::ALL.iter().map(|kind| kind.name).collect();
        ApiError::invalid(format!("there is no kind of configuration {kind:?}; use one of: {}, policy", names.join(", ")))
    })
}

fn text(kind: &ConfigDocument, bucket: &Bucket) -> ApiResult<Option<String>> {
    let document = (kind.read)(bucket).map_err(|_| unreadable(kind))?;
    Ok(document.map(|writer| String::from_utf8_lossy(&writer.finish()).into_owned()))
}

fn unreadable(kind: &ConfigDocument) -> ApiError {
    ApiError::new(FailureCode::Internal, format!("the stored {} configuration is unreadable; set it again", kind.name))
}
