//! The records that `cairn admin apply` keeps in the store: a bucket's applied fields, and the declared buckets and keys.

use std::collections::BTreeMap;

use cairn_admin_api::{AccessKeyIds, DeclaredBucket, DeclaredName, InTenant, List};
use cairn_admin_api::{
    AclGrant, AppliedField, AppliedFields, BucketAcl, Credentials, DeclaredKey, Empty, S3Endpoint, UNFINISHED, endpoints,
};
use cairn_store::api::{Bucket, BucketConfigChange, BucketSetting, StoreError, update_bucket};
use cairn_store::directory::find_tenant;
use cairn_types::BucketName;
use cairn_types::records::{AclRecord, AppliedFieldsRecord, Grantee, TenantName};

use super::buckets;
use super::keys::{self, KeyNames};
use crate::Services;
use crate::error::{ApiError, ApiResult};
use crate::lookup::find_with_settings;
use crate::request::RequestContext;
use crate::routes::Routes;

const ENTRIES_MAX: usize = 32;
const FIELD_BYTES_MAX: usize = 64;
/// Large enough for a digest of each action of both the old and the new lifecycle rules.
const ENTRY_BYTES_MAX: usize = 4096;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(async |context, endpoints::GetS3Endpoint()| {
            let endpoints = &context.services()?.endpoints;
            Ok(S3Endpoint { url: endpoints.url.origin(), region: endpoints.region.clone() })
        })
        .on(async |context, endpoints::DeclareBucket(body)| {
            let record = AppliedFieldsRecord { entries: vec![(UNFINISHED.to_owned(), String::new())] };
            buckets::create(&context.author, context.services()?, body, vec![BucketConfigChange::put(&record)]).await
        })
        .on(async |context, endpoints::ListDeclaredBuckets(query)| {
            let page = context.directory()?.declared_buckets(query.after, query.limit.0).await?;
            let names = page.buckets.into_iter().map(|found| DeclaredName {
                tenant: found.tenant,
                name: found.name,
                had_users: found.had_users,
            });
            Ok(List::new(names.collect(), page.next))
        })
        .on(async |context, endpoints::GetDeclaredBucket(name, query)| {
            let (tenant, bucket) = declared_names(&query, &name)?;
            let found = context.directory()?.declared_bucket(&tenant, &bucket).await?;
            Ok(DeclaredBucket { had_tenant: found.had_tenant, users: found.users })
        })
        .on(async |context, endpoints::RecordDeclaredBucket(name, query, body)| {
            let directory = context.directory()?;
            let (tenant, bucket) = declared_names(&query, &name)?;
            match &body.users {
                Some(users) => directory.record_declared_bucket(&context.author, &tenant, &bucket, users).await?,
                None => directory.record_declared_tenant(&context.author, &tenant).await?,
            }
            Ok(Empty {})
        })
        .on(async |context, endpoints::GetAppliedFields(name, query)| {
            let bucket = find(context.services()?, query.tenant.as_deref(), &name).await?;
            Ok(AppliedFields { entries: entries(&bucket)? })
        })
        .on(async |context, endpoints::SetAppliedField(name, query, body)| {
            set_entry(&context, query.tenant.as_deref(), &name, &body).await.map(|()| Empty {})
        })
        .on(async |context, endpoints::GetBucketAcl(name, query)| {
            acl(&find(context.services()?, query.tenant.as_deref(), &name).await?)
        })
        .on(async |context, endpoints::CheckDeclaredKey(body)| check_key(context.services()?, &body).await)
        .on(async |context, endpoints::FindIssuedKeys(body)| {
            Ok(AccessKeyIds { access_key_ids: context.services()?.directory.issued_keys(&body.access_key_ids).await? })
        })
        .on(async |context, endpoints::DeclareKey(body)| {
            let services = context.services()?;
            let request = keys::key_request(services, body).await?;
            Box::pin(services.directory.declare_key(&context.author, request, &context.caller.actor())).await?;
            Ok(Empty {})
        })
}

/// Parses the names of a tenant and a bucket. It does not look the tenant up, because the records of declared buckets outlive it.
fn declared_names(query: &InTenant, bucket: &str) -> ApiResult<(TenantName, BucketName)> {
    let tenant = query.tenant.as_deref().unwrap_or("default").parse::<TenantName>();
    let tenant = tenant.map_err(|error| ApiError::invalid(error.to_string()))?;
    Ok((tenant, bucket.parse::<BucketName>().map_err(|error| ApiError::invalid(error.to_string()))?))
}

async fn find(services: &Services, tenant: Option<&str>, name: &str) -> ApiResult<Bucket> {
    find_with_settings(services, &find_tenant(&services.first.store, tenant).await?, name).await
}

fn entries(bucket: &Bucket) -> ApiResult<BTreeMap<String, String>> {
    let record = bucket.config.get::<AppliedFieldsRecord>().map_err(StoreError::from)?;
    Ok(record.into_iter().flat_map(|record| record.entries.clone()).collect())
}

pub(super) fn acl(bucket: &Bucket) -> ApiResult<BucketAcl> {
    let record = bucket.config.get::<AclRecord>().map_err(StoreError::from)?;
    let grants = record.into_iter().flat_map(|record| &record.grants).filter_map(|grant| {
        let grantee = match grant.grantee {
            Grantee::Account(account) if account != bucket.owner => account.to_string(),
            Grantee::AllUsers => "AllUsers".to_owned(),
            Grantee::AuthenticatedUsers => "AuthenticatedUsers".to_owned(),
            Grantee::Account(_) | Grantee::LogDelivery => return None,
        };
        Some(AclGrant { grantee, permission: grant.permission.name().to_owned() })
    });
    Ok(BucketAcl { grants: grants.collect() })
}

async fn set_entry(context: &RequestContext, tenant: Option<&str>, name: &str, request: &AppliedField) -> ApiResult<()> {
    if request.field.len() > FIELD_BYTES_MAX || request.entry.as_ref().is_some_and(|entry| entry.len() > ENTRY_BYTES_MAX) {
        let message = format!("a field's name may have {FIELD_BYTES_MAX} bytes, and its entry {ENTRY_BYTES_MAX}");
        return Err(ApiError::invalid(message));
    }
    let services = context.services()?;
    let derive = |bucket: Bucket| async move {
        let mut entries = entries(&bucket)?;
        entries.remove(&request.field);
        if let Some(entry) = &request.entry {
            entries.insert(request.field.clone(), entry.clone());
        }
        let change = match entries.len() {
            0 => BucketConfigChange::delete::<AppliedFieldsRecord>(),
            1..=ENTRIES_MAX => BucketConfigChange::put(&AppliedFieldsRecord { entries: entries.into_iter().collect() }),
            _ => return Err(ApiError::invalid(format!("a bucket may have {ENTRIES_MAX} applied fields"))),
        };
        ApiResult::Ok(vec![BucketSetting::Config(change)])
    };
    let bucket_id = find(services, tenant, name).await?.id;
    update_bucket(&context.author, &*services.objects, bucket_id, derive).await?;
    Ok(())
}

async fn check_key(services: &Services, credentials: &Credentials) -> ApiResult<DeclaredKey> {
    let found = services.directory.declared_key(&keys::existing(credentials)?).await?;
    let key = match found.key {
        Some(key) => Some(KeyNames::default().key(services, key).await?),
        None => None,
    };
    Ok(DeclaredKey { key, has_secret: found.has_secret, was_declared: found.was_declared, was_adopted: found.was_adopted })
}
