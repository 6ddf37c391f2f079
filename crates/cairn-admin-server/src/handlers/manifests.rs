//! The records that `cairn admin apply` keeps in the store: a bucket's applied fields, and the declared keys.

use std::collections::BTreeMap;

use cairn_admin_api::{AppliedField, AppliedFields, Credentials, DeclaredKey, Empty, S3Endpoint, UNFINISHED, endpoints};
use cairn_store::api::{Bucket, BucketConfigChange, BucketSetting, StoreError, update_bucket};
use cairn_types::records::AppliedFieldsRecord;

use super::buckets::{self, find_with_settings};
use super::directory::find_tenant;
use super::keys::{self, Names};
use crate::Database;
use crate::error::{ApiError, ApiResult};
use crate::request::RequestContext;
use crate::router::Routes;

const ENTRIES_MAX: usize = 32;
/// The limit of a field's name and of its entry.
const TEXT_BYTES_MAX: usize = 64;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(async |context, endpoints::GetS3Endpoint()| {
            let endpoints = &context.database()?.endpoints;
            Ok(S3Endpoint { url: endpoints.url.origin(), region: endpoints.region.clone() })
        })
        .on(async |context, endpoints::DeclareBucket(body)| {
            let record = AppliedFieldsRecord { entries: vec![(UNFINISHED.to_owned(), String::new())] };
            buckets::create(&context.author, context.database()?, body, vec![BucketConfigChange::put(&record)]).await
        })
        .on(async |context, endpoints::GetAppliedFields(name, query)| {
            let bucket = find(context.database()?, query.tenant.as_deref(), &name).await?;
            Ok(AppliedFields { entries: entries(&bucket)? })
        })
        .on(async |context, endpoints::SetAppliedField(name, query, body)| {
            set_entry(&context, query.tenant.as_deref(), &name, &body).await.map(|()| Empty {})
        })
        .on(async |context, endpoints::CheckDeclaredKey(body)| check_key(context.database()?, &body).await)
        .on(async |context, endpoints::DeclareKey(body)| {
            let database = context.database()?;
            let request = keys::key_request(database, body).await?;
            Box::pin(database.directory.declare_key(&context.author, request, &context.caller.actor())).await?;
            Ok(Empty {})
        })
}

async fn find(database: &Database, tenant: Option<&str>, name: &str) -> ApiResult<Bucket> {
    find_with_settings(database, &find_tenant(&database.store, tenant).await?, name).await
}

fn entries(bucket: &Bucket) -> ApiResult<BTreeMap<String, String>> {
    let record = bucket.config.get::<AppliedFieldsRecord>().map_err(StoreError::from)?;
    Ok(record.into_iter().flat_map(|record| record.entries.clone()).collect())
}

async fn set_entry(context: &RequestContext, tenant: Option<&str>, name: &str, request: &AppliedField) -> ApiResult<()> {
    if request.entry.iter().chain([&request.field]).any(|text| text.len() > TEXT_BYTES_MAX) {
        return Err(ApiError::invalid(format!("a field's name and its entry may each have {TEXT_BYTES_MAX} bytes")));
    }
    let database = context.database()?;
    let derive = |bucket: Bucket| async move {
        let mut entries = entries(&bucket)?;
        entries.remove(&request.field);
        entries.extend(request.entry.clone().map(|entry| (request.field.clone(), entry)));
        let change = match entries.len() {
            0 => BucketConfigChange::delete::<AppliedFieldsRecord>(),
            1..=ENTRIES_MAX => BucketConfigChange::put(&AppliedFieldsRecord { entries: entries.into_iter().collect() }),
            _ => return Err(ApiError::invalid(format!("a bucket may have {ENTRIES_MAX} applied fields"))),
        };
        ApiResult::Ok(vec![BucketSetting::Config(change)])
    };
    update_bucket(&context.author, &*database.objects, find(database, tenant, name).await?.id, derive).await?;
    Ok(())
}

async fn check_key(database: &Database, credentials: &Credentials) -> ApiResult<DeclaredKey> {
    let found = database.directory.declared_key(&keys::existing(credentials)?).await?;
    let key = match found.key {
        Some(key) => Some(Names::default().key(database, key).await?),
        None => None,
    };
    Ok(DeclaredKey { key, has_secret: found.has_secret, was_declared: found.was_declared })
}
