//! Buckets, their settings and their usage.

use std::collections::BTreeMap;
use std::sync::Arc;

use cairn_catalog::{FoundBucket, ScanVersions};
use cairn_s3::auth::authorizer;
use cairn_store::administration as administered;
use cairn_store::api::{
    self as stored, Author, BucketSetting, CreateBucket, ListBuckets, ObjectOwnership, StoreError, Tags, update_bucket,
};
use cairn_store::directory::{TenantNames, default_account, find_account, find_bucket, find_tenant};
use cairn_types::BucketId;
use cairn_types::records::{
    LegalHold, LoggingRecord, MetadataQuotaRecord, OwnershipRecord, PublicAccessBlock, UndoRecord, UsageRecord, VersionRow,
    WebsiteRecord,
};

use crate::caller::Caller;
use crate::error::{ApiError, ApiResult};
use crate::lookup::{
    by_database, check_names_are_known, find_for_removal, find_with_settings, parse_key_position, parse_new_name, wall_time,
};
use crate::request::RequestContext;
use crate::routes::Routes;
use crate::views::{iso8601, next_position, problem_of, rate_limit, usage_view};
use crate::{Services, outage};
use cairn_admin_api::{
    Bucket, BucketFilter, BucketRemoval, BucketSearch, DefaultRetention, Empty, FailureCode, List, Locks, NewBucket, ObjectLock,
    Quota, Retained, RetentionMode, Revision, SetVersioning, Versioning, endpoints,
};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(async |context, endpoints::ListBuckets(query)| list(context.services()?, query).await)
        .on_read(async |context, endpoints::GetBucket(name, query)| {
            show(context.services()?, query.tenant.as_deref(), &name).await
        })
        .on(async |context, endpoints::CreateBucket(body)| create(&context.author, context.services()?, body, Vec::new()).await)
        .on(async |context, endpoints::SetVersioning(name, query, body)| {
            set_versioning(&context.author, context.services()?, query.tenant.as_deref(), &name, body).await
        })
        .on(async |context, endpoints::SetQuota(name, query, body)| {
            set_quota(&context, query.tenant.as_deref(), &name, body).await
        })
        .on(async |context, endpoints::SetObjectLock(name, query, body)| {
            set_object_lock(&context, query.tenant.as_deref(), &name, body).await
        })
        .on(async |context, endpoints::ListLocks(name, query)| locks(context.services()?, &name, query).await)
        .on(async |context, endpoints::DeleteBucket(name, query)| {
            delete(&context.author, context.services()?, &name, &query, &context.caller).await
        })
}

pub async fn list(services: &Services, BucketSearch { tenant, prefix, after, limit }: BucketSearch) -> ApiResult<List<Bucket>> {
    let tenant = find_tenant(&services.first.store, tenant.as_deref()).await?;
    let request = ListBuckets {
        tenant: tenant.id,
        prefix: prefix.unwrap_or_default(),
        after,
        limit: limit.0,
        with_owners: true,
        with_config: true,
    };
    let page = services.objects.list_buckets(request).await?;
    let next = if page.is_truncated { page.entries.last().map(|last| last.name.to_string()) } else { None };
    let entries = page.entries.into_iter().map(Arc::unwrap_or_clone).collect();
    Ok(List::new(views(services, &TenantNames::of(&tenant), entries).await?, next))
}

pub async fn get(services: &Services, tenant: Option<&str>, name: &str) -> ApiResult<Bucket> {
    let tenant = find_tenant(&services.first.store, tenant).await?;
    let found = find_bucket(&services.first.store, &tenant, name).await?;
    view(services, &tenant, &found).await
}

/// Like [`get`], with the warnings about the bucket's policy and rules.
async fn show(services: &Services, tenant: Option<&str>, name: &str) -> ApiResult<Bucket> {
    let mut bucket = get(services, tenant, name).await?;
    if bucket.problem.is_none() {
        let tenant = find_tenant(&services.first.store, tenant).await?;
        let found = services.read_bucket(tenant.name.as_str(), name, services.objects.bucket(tenant.id, name));
        let found = Box::pin(found).await?.ok_or(StoreError::NoSuchBucket)?;
        bucket.warnings = services.policy_warnings(&found).await?;
        bucket.warnings.extend(Box::pin(log_warnings(services, &found)).await);
        bucket.warnings.extend(cairn_s3::operation::ConfigDocument::ALL.iter().flat_map(|kind| kind.warnings(&found.config)));
    }
    Ok(bucket)
}

/// The warnings about a bucket's server access logs. Their target bucket can be in another database, which may be unavailable.
async fn log_warnings(services: &Services, bucket: &stored::Bucket) -> Vec<String> {
    let target = match bucket.config.get::<LoggingRecord>() {
        Ok(Some(logging)) => logging.target_id.database(),
        _ => 0,
    };
    let warnings = async { ApiResult::Ok(services.server_logs.warnings_of(bucket).await) };
    if let Ok(Some(warnings)) = outage::read(services, target, warnings).await {
        return warnings;
    }
    vec![format!("The server access logs wait, because catalog database {target}, which has their target, is unavailable.")]
}

/// Creates a bucket. The commit that creates it also stores `config`.
pub async fn create(
    author: &Author,
    services: &Services,
    request: NewBucket,
    config: Vec<stored::BucketConfigChange>,
) -> ApiResult<Bucket> {
    check_names_are_known(services).await?;
    let tenant = find_tenant(&services.first.store, request.tenant.as_deref()).await?;
    services.directory.check_not_being_deleted(tenant.id).await?;
    let name = parse_new_name(&request.name)?;
    let owner = match &request.account {
        Some(account) => find_account(&services.first.store, &tenant, account).await?.id,
        None => default_account(&services.first.store, &tenant).await?.id,
    };
    let mut request = CreateBucket {
        tenant: tenant.id,
        name,
        owner,
        tags: Tags::default(),
        config,
        object_ownership: ObjectOwnership::default(),
        lock: None,
    };
    let ownership = services.default_object_ownership;
    if ownership != ObjectOwnership::BucketOwnerEnforced {
        request.config.push(stored::BucketConfigChange::put(&OwnershipRecord { ownership }));
    }
    let made = services.objects.create_bucket(author, request).await;
    let made = made.map_err(|error| match error {
        StoreError::BucketExists { .. } => {
            ApiError::new(FailureCode::Exists, "the tenant already has a bucket with that name. Nothing was changed.")
        }
        StoreError::QuotaExceeded => ApiError::new(
            FailureCode::TooManyBuckets,
            format!(
                "the tenant {0} has reached its bucket quota. Nothing was changed. Raise it with `cairn admin tenant set {0} \
                 --buckets COUNT`.",
                tenant.name
            ),
        ),
        other => other.into(),
    })?;
    view(services, &tenant, &made).await
}

pub async fn set_versioning(
    author: &Author,
    services: &Services,
    tenant: Option<&str>,
    name: &str,
    request: SetVersioning,
) -> ApiResult<Bucket> {
    let found = find_bucket(&services.first.store, &find_tenant(&services.first.store, tenant).await?, name).await?;
    let versioning = if request.enabled { stored::Versioning::Enabled } else { stored::Versioning::Suspended };
    services.objects.set_versioning(author, found.id, versioning).await?;
    get(services, tenant, name).await
}

async fn set_quota(context: &RequestContext, tenant: Option<&str>, name: &str, request: Quota) -> ApiResult<Bucket> {
    let services = context.services()?;
    let found = find_bucket(&services.first.store, &find_tenant(&services.first.store, tenant).await?, name).await?;
    let Quota { objects, bytes } = request;
    let mut settings = vec![BucketSetting::Quota(stored::Quota { objects, bytes })];
    if bytes.is_some() {
        settings.push(BucketSetting::Config(stored::BucketConfigChange::put(&MetadataQuotaRecord { counts_metadata: true })));
    }
    configure(&context.author, context, &found, &settings).await?;
    get(services, tenant, name).await
}

/// Commits a new quota or Object Lock configuration, if the request's precondition holds. The revision of a [`Bucket`] covers
/// those two settings.
async fn configure(
    author: &Author,
    context: &RequestContext,
    bucket: &stored::Bucket,
    settings: &[BucketSetting],
) -> ApiResult<()> {
    let derive = |current: stored::Bucket| async move {
        context.precondition.check(&Revision::of_bucket(quota_of(&current), lock_of(&current)))?;
        Ok(settings.to_vec())
    };
    update_bucket(author, &*context.services()?.objects, bucket.id, derive).await.map(drop)
}

async fn set_object_lock(context: &RequestContext, tenant: Option<&str>, name: &str, request: ObjectLock) -> ApiResult<Bucket> {
    let services = context.services()?;
    let found = find_bucket(&services.first.store, &find_tenant(&services.first.store, tenant).await?, name).await?;
    let default_retention = request.default_retention.map(stored_retention).transpose()?;
    let lock = stored::LockConfiguration { default_retention };
    // The operator sets Object Lock on behalf of tenants, so the tenant's limits apply. Under a default retention that exceeds
    // those limits, the tenant's writes would fail (M5).
    configure(&context.author.within_limits(&services.metering), context, &found, &[BucketSetting::ObjectLock(lock)]).await?;
    get(services, tenant, name).await
}

fn stored_retention(DefaultRetention { mode, days }: DefaultRetention) -> ApiResult<stored::DefaultRetention> {
    if !(1..=stored::RetentionPeriod::DAYS_MAX).contains(&days) {
        let message = format!("the retention period must be 1 to {} days, got {days}", stored::RetentionPeriod::DAYS_MAX);
        return Err(ApiError::invalid(message));
    }
    let mode = match mode {
        RetentionMode::Governance => stored::RetentionMode::Governance,
        RetentionMode::Compliance => stored::RetentionMode::Compliance,
    };
    Ok(stored::DefaultRetention { mode, period: stored::RetentionPeriod::Days(days) })
}

/// Counts the legal holds and the unexpired retention periods in one page of a bucket's versions. A page position is
/// `KEY:SEQUENCE`.
async fn locks(services: &Services, name: &str, filter: BucketFilter) -> ApiResult<List<Locks>> {
    let bucket = find_with_settings(services, &find_tenant(&services.first.store, filter.tenant.as_deref()).await?, name).await?;
    if bucket.lock.is_none() {
        return Ok(List::new(Vec::new(), None));
    }
    let after = filter.after.as_deref().map(parse_key_position).transpose()?;
    let request = ScanVersions { bucket: bucket.id, prefix: String::new(), after, limit: filter.limit.0 };
    let page = services.stores.get(bucket.id.database())?.scan_versions(request).await?;
    let mut found = Locks::default();
    let now = wall_time();
    for (_, row) in &page.entries {
        let VersionRow::Version(version) = row else { continue };
        let Some(lock) = version.details.lock else { continue };
        found.legal_holds += u64::from(lock.legal_hold == LegalHold::On);
        if let Some(retention) = lock.retention.filter(|retention| retention.until > now) {
            let of_mode = match retention.mode {
                stored::RetentionMode::Governance => &mut found.governance,
                stored::RetentionMode::Compliance => &mut found.compliance,
            };
            of_mode.add(Retained { versions: 1, until: Some(iso8601(retention.until.0)) });
        }
    }
    let next = next_position(&page, |(key, row)| format!("{key}:{}", row.position()));
    Ok(List::new(vec![found], next))
}

async fn delete(author: &Author, services: &Services, name: &str, removal: &BucketRemoval, caller: &Caller) -> ApiResult<Empty> {
    let found = find_for_removal(services, name, removal).await?;
    match Box::pin(services.directory.delete_bucket(author, &found, super::trash::deleted_by(removal, caller))).await {
        Err(administered::AdministrationError::Store(StoreError::BucketNotEmpty)) => {
            if let Some(cause) = cairn_store::api::too_many_uploads(&*services.objects, found.id).await {
                return Err(ApiError::new(FailureCode::InUse, format!("the bucket is not empty. {cause} Nothing was changed.")));
            }
            let message = "the bucket has objects, versions or delete markers; delete those first. Nothing was changed.";
            Err(ApiError::new(FailureCode::InUse, message))
        }
        outcome => Ok(outcome.map(|()| Empty {})?),
    }
}

async fn view(services: &Services, tenant: &administered::Tenant, entry: &stored::Bucket) -> ApiResult<Bucket> {
    let mut buckets = views(services, &TenantNames::of(tenant), vec![entry.clone()]).await?;
    Ok(buckets.pop().ok_or(StoreError::NoSuchBucket)?)
}

/// The usage and the settings of some buckets, read from the database that holds them.
struct Contents {
    usage: BTreeMap<BucketId, UsageRecord>,
    /// Empty for the first database, because the entries that [`views`] receives already have the settings of its buckets.
    settings: BTreeMap<BucketId, FoundBucket>,
}

async fn contents(services: &Services, number: usize, ids: Vec<BucketId>) -> (usize, Result<Contents, StoreError>) {
    let read = async {
        let store = services.stores.get(number)?;
        let settings = if number == 0 { BTreeMap::new() } else { store.buckets_by_id(&ids).await? };
        Ok(Contents { usage: store.usages(&ids).await?, settings })
    };
    let result = match services.stores.get(number) {
        Ok(store) => store.if_available(Box::pin(read)).await,
        Err(error) => Err(error),
    };
    (number, result)
}

/// Describes buckets from the databases that hold them. For a bucket in an additional database, the first database has only the
/// name and the owner. A bucket that was deleted in the meantime is skipped.
pub async fn views(services: &Services, names: &TenantNames, entries: Vec<stored::Bucket>) -> ApiResult<Vec<Bucket>> {
    let tenants: Vec<_> = entries.iter().map(|entry| entry.tenant).collect();
    let groups = by_database(entries.iter().map(|entry| entry.id));
    let reads = futures::future::join_all(groups.into_iter().map(|(number, ids)| contents(services, number, ids)));
    let (reads, blocks) = tokio::join!(reads, services.directory.inherited_blocks(&tenants));
    let mut reads = BTreeMap::from_iter(reads);
    let blocks = blocks?;
    let mut items = Vec::new();
    for entry in entries {
        let block = blocks[&entry.tenant];
        match reads.get_mut(&entry.id.database()) {
            Some(Ok(Contents { usage, settings })) if usage.contains_key(&entry.id) => {
                let found = match settings.remove(&entry.id) {
                    Some(body) => stored::Bucket { owner_name: entry.owner_name, ..body.into() },
                    None => entry,
                };
                items.push(describe(services, names, &found, block, Ok(&usage[&found.id])));
            }
            Some(Err(error)) if entry.id.database() == 0 => return Err(error.clone().into()),
            // An unavailable additional database affects only its own buckets.
            Some(Err(error)) => items.push(describe(services, names, &entry, block, Err(error))),
            _ => {}
        }
    }
    Ok(items)
}

fn describe(
    services: &Services,
    names: &TenantNames,
    found: &stored::Bucket,
    inherited: PublicAccessBlock,
    usage: Result<&UsageRecord, &StoreError>,
) -> Bucket {
    let problem = usage.err().map(problem_of);
    let access = authorizer::bucket_facts(found, inherited);
    // If the bucket's database is unavailable, `found` is only the first database's record of the name. That record has a
    // different creation time from the bucket, and would give a wrong alias.
    let alias = if problem.is_none() { Some(found.alias()) } else { None };
    let has_website = matches!(found.config.get::<WebsiteRecord>(), Ok(Some(_)));
    Bucket {
        name: found.name.to_string(),
        tenant: names.known(found.tenant),
        owner: found.owner_name.to_string(),
        owner_id: found.owner.to_string(),
        versioning: match found.versioning {
            stored::Versioning::Unversioned => Versioning::Unversioned,
            stored::Versioning::Enabled => Versioning::Enabled,
            stored::Versioning::Suspended => Versioning::Suspended,
        },
        object_lock: lock_of(found),
        quota: quota_of(found),
        rate: found.config.get().ok().flatten().copied().map(rate_limit),
        undo_period_seconds: found.config.get::<UndoRecord>().ok().flatten().map(|record| record.period().as_secs()),
        // An unreadable record denies the requests that depend on it (A1).
        public: access.is_public() == Ok(true),
        objects_can_be_public: access.acls_enabled() == Ok(true) && !access.block.ignore_public_acls,
        created: iso8601(found.created_ms),
        suggested_policy: cairn_remote::suggested_policy(found),
        warnings: Vec::new(),
        usage: usage.map_or_default(usage_view),
        urls: alias.as_ref().map_or_default(|alias| services.endpoints.urls(alias, has_website)),
        alias,
        problem,
    }
}

fn quota_of(bucket: &stored::Bucket) -> Quota {
    Quota { objects: bucket.quota.objects, bytes: bucket.quota.bytes }
}

fn lock_of(bucket: &stored::Bucket) -> Option<ObjectLock> {
    let default_retention = bucket.lock?.default_retention.map(|default| DefaultRetention {
        mode: match default.mode {
            stored::RetentionMode::Governance => RetentionMode::Governance,
            stored::RetentionMode::Compliance => RetentionMode::Compliance,
        },
        days: default.period.days(),
    });
    Some(ObjectLock { default_retention })
}
