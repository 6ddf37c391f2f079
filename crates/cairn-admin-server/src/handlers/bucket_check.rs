//! Validates the settings that several requests are about to give a bucket, so that a command fails before its first change.

use std::collections::BTreeSet;

use cairn_admin_api::{FailureCode, PlannedSettings, SettingsCheck, endpoints};
use cairn_store::api::{Bucket, BucketConfig, ObjectOwnership, Quota, StoreError, Versioning};
use cairn_store::directory::find_tenant;
use cairn_types::records::{ImportRecord, ReplicationRecord};
use cairn_types::{AccountId, BucketId, BucketName, TenantId};

use super::{bucket_config, bucket_policy, limits};
use crate::Services;
use crate::error::{ApiError, ApiResult};
use crate::lookup::{find_with_settings, parse_new_name};
use crate::request::RequestContext;
use crate::routes::Routes;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.on(async |context, endpoints::CheckBucketSettings(name, query, body)| {
        check_distinct(&body)?;
        if body.only_compares {
            return Box::pin(compare(context.services()?, query.tenant.as_deref(), &name, &body)).await;
        }
        Box::pin(check(&context, query.tenant.as_deref(), &name, &body)).await.map(|()| SettingsCheck::default())
    })
}

/// Rejects a request that has the same kind twice. Kinds are case-insensitive, so a request could otherwise have many spellings
/// of one kind, and the gateway would process a whole document for each.
fn check_distinct(planned: &PlannedSettings) -> ApiResult<()> {
    let mut kinds = BTreeSet::new();
    for kind in planned.documents.keys() {
        if !kinds.insert(kind.to_ascii_lowercase()) {
            return Err(ApiError::invalid(format!("the kind of configuration {kind:?} is given twice; send each kind once")));
        }
    }
    Ok(())
}

async fn compare(services: &Services, tenant: Option<&str>, name: &str, planned: &PlannedSettings) -> ApiResult<SettingsCheck> {
    let bucket = find_with_settings(services, &find_tenant(&services.first.store, tenant).await?, name).await?;
    let mut differing = Vec::new();
    for (kind, document) in &planned.documents {
        if bucket_config::differs(services, &bucket, kind, document.as_deref()).await? {
            differing.push(kind.clone());
        }
    }
    Ok(SettingsCheck { differing })
}

async fn check(context: &RequestContext, tenant: Option<&str>, name: &str, planned: &PlannedSettings) -> ApiResult<()> {
    let services = context.services()?;
    let tenant = find_tenant(&services.first.store, tenant).await?;
    if context.caller.is_confined() {
        if planned.quota.is_some() || planned.rate.is_some() {
            let message = "only a store administrator can set a quota or a rate limit. Nothing was changed.";
            return Err(ApiError::new(FailureCode::Forbidden, message));
        }
        // A deletion or a new policy might do nothing but take access away, so the suspension check does not count it as a
        // change.
        let may_only_reduce = planned.versioning.is_none()
            && planned.documents.iter().all(|(kind, document)| document.is_none() || bucket_policy::is_kind(kind));
        services.metering.check_suspension(tenant.id, !may_only_reduce).await?;
    }
    let mut bucket = if planned.is_new {
        empty_bucket(tenant.id, parse_new_name(name)?)
    } else {
        find_with_settings(services, &tenant, name).await?
    };
    let mut changes = Vec::new();
    if let Some(rate) = planned.rate {
        changes.push(limits::change_to(rate)?);
    }
    for (kind, document) in &planned.documents {
        bucket_config::check_kind(&context.caller, kind)?;
        changes.push(if bucket_policy::is_kind(kind) {
            bucket_policy::change_to(services, &tenant, &bucket, kind, document.as_deref()).await?
        } else {
            bucket_config::change_to(services, bucket_config::kind_named(kind)?, &bucket, document.as_deref()).await?
        });
    }
    let format = services.first.store.format_status().await?.format;
    for change in changes {
        if change.value.is_some() && change.kind.since > format {
            return Err(StoreError::UpgradeRequired(change.kind).into());
        }
        services.imports.remotes().check_config(&bucket, &change).await?;
        bucket.config.apply(change);
    }
    let is_versioned = planned.versioning.unwrap_or(bucket.versioning == Versioning::Enabled);
    if let Some(why) = contradiction(&bucket, is_versioned) {
        return Err(StoreError::BucketState(why).into());
    }
    Ok(())
}

/// Why the planned settings contradict each other, if they do. The catalog would refuse one of the requests that apply them.
fn contradiction(bucket: &Bucket, is_versioned: bool) -> Option<&'static str> {
    let is_replicated = matches!(bucket.config.get::<ReplicationRecord>(), Ok(Some(_)));
    let is_importing = matches!(bucket.config.get::<ImportRecord>(), Ok(Some(import)) if import.phase.is_active());
    if bucket.lock.is_some() && !is_versioned {
        Some("The bucket has Object Lock, so its versioning cannot be suspended")
    } else if is_replicated && !is_versioned {
        Some("Versioning must be 'Enabled' on a bucket with a replication configuration")
    } else if is_replicated && is_importing {
        Some("The bucket is being imported. Configure replication when the import is complete")
    } else {
        None
    }
}

/// Stands for a bucket that does not exist yet. No bucket has its ID.
fn empty_bucket(tenant: TenantId, name: BucketName) -> Bucket {
    Bucket {
        id: BucketId(0),
        tenant,
        name,
        owner: AccountId([0; 32]),
        owner_name: Box::default(),
        created_ms: 0,
        versioning: Versioning::Unversioned,
        config: BucketConfig::default(),
        public_access_block: None,
        object_ownership: ObjectOwnership::default(),
        lock: None,
        quota: Quota::default(),
        revision: 0,
    }
}
