//! Custom domains: host names that serve one bucket.
//!
//! The name of a COSI claim's bucket is stored like a domain, so that anonymous clients can use it outside the default tenant
//! (ADR 129). It has one label, so it never matches a host name.

use std::collections::BTreeMap;

use cairn_admin_api::{Domain, Empty, FailureCode, List, NewDomain, endpoints};
use cairn_s3::http::target::custom_domain_name;
use cairn_store::api::{Author, SettingCondition, StoreError, StoreSettings as _, alias_bucket_id};
use cairn_store::directory::{TenantNames, find_tenant};
use cairn_types::ends_with_uid;
use cairn_types::records::DomainRecord;

use crate::Services;
use crate::error::{ApiError, ApiResult};
use crate::lookup::{by_database, find_with_settings};
use crate::routes::Routes;
use crate::views::problem_of;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(async |context, endpoints::ListDomains(query)| list(context.services()?, query.after, query.limit.0).await)
        .on(async |context, endpoints::AddDomain(body)| add(&context.author, context.services()?, body).await)
        .on(async |context, endpoints::RemoveDomain(domain)| remove(&context.author, context.services()?, &domain).await)
}

pub async fn list(services: &Services, after: Option<String>, limit: u32) -> ApiResult<List<Domain>> {
    let page = services.first.store.list_settings::<DomainRecord>("", after, limit).await?;
    let next = if page.is_truncated { page.entries.last().map(|(name, _)| name.clone()) } else { None };
    Ok(List::new(views(services, page.entries).await?, next))
}

/// Adding the same domain again succeeds.
pub async fn add(author: &Author, services: &Services, request: NewDomain) -> ApiResult<Domain> {
    let name = parse_name(&request.domain)?;
    if ends_with_uid(&name) && (name != request.bucket || request.website) {
        return Err(ApiError::invalid(format!(
            "{name} can name only the S3 API of the bucket {name}. Use a host name such as cdn.example.org"
        )));
    }
    if services.endpoints.is_own(&name) {
        return Err(ApiError::invalid(format!(
            "the service itself uses {name} (--domain, --website-domain or --public-url); choose a name outside those domains"
        )));
    }
    let tenant = find_tenant(&services.first.store, request.tenant.as_deref()).await?;
    let alias = find_with_settings(services, &tenant, &request.bucket).await?.alias();
    let record = DomainRecord { alias, is_website: request.website };
    match services.first.store.put_setting(author, &name, &record, SettingCondition::Absent).await {
        Err(StoreError::PreconditionFailed) => {
            let stored = services.first.store.setting::<DomainRecord>(&name).await?;
            if stored.as_ref() != Some(&record) {
                let message =
                    format!("the domain {name} is in use; run `cairn admin domain delete {name}` first. Nothing was changed.");
                return Err(ApiError::new(FailureCode::Exists, message));
            }
        }
        outcome => outcome?,
    }
    view(services, name, record).await
}

pub async fn remove(author: &Author, services: &Services, domain: &str) -> ApiResult<Empty> {
    let name = parse_name(domain)?;
    // A listing bypasses the cache, which may not yet have a domain that another gateway has added.
    let stored = services.first.store.list_settings::<DomainRecord>(&name, None, 1).await;
    if stored.is_ok_and(|page| page.entries.iter().all(|(found, _)| *found != name)) {
        return Err(ApiError::not_found(format!("there is no custom domain {name}; see `cairn admin domain list`")));
    }
    services.first.store.delete_setting::<DomainRecord>(author, &name, SettingCondition::None).await?;
    Ok(Empty {})
}

fn parse_name(text: &str) -> ApiResult<String> {
    if ends_with_uid(text) {
        return Ok(text.to_owned());
    }
    // A domain is served on every port, so a port here would be a restriction that is not enforced.
    let name = if text.contains(':') { None } else { custom_domain_name(text.trim()) };
    name.ok_or_else(|| {
        ApiError::invalid(format!(
            "expected a host name such as cdn.example.org, in ASCII and without a scheme, port or wildcard; got {text:?}"
        ))
    })
}

async fn view(services: &Services, domain: String, record: DomainRecord) -> ApiResult<Domain> {
    Ok(views(services, vec![(domain, record)]).await?.remove(0))
}

async fn views(services: &Services, all: Vec<(String, DomainRecord)>) -> ApiResult<Vec<Domain>> {
    let groups = by_database(all.iter().filter_map(|(_, record)| alias_bucket_id(&record.alias)));
    let mut buckets = BTreeMap::new();
    let mut problems = BTreeMap::new();
    for (number, ids) in groups {
        let read = async {
            let store = services.stores.get(number)?;
            store.if_available(store.buckets_by_id(&ids)).await
        };
        let records = match Box::pin(read).await {
            Ok(records) => records,
            Err(error) if number == 0 => return Err(error.into()),
            // An unavailable additional database affects only its own buckets.
            Err(error) => {
                problems.insert(number, problem_of(&error));
                continue;
            }
        };
        for stored in records.into_values() {
            if stored.record.trashed.is_none() {
                let bucket = cairn_store::api::Bucket::from(stored);
                buckets.insert(bucket.alias(), bucket);
            }
        }
    }
    let names = TenantNames::read(&services.first.store, buckets.values().map(|bucket| bucket.tenant)).await?;
    let view = |(domain, DomainRecord { alias, is_website })| {
        let found = buckets.get(&alias);
        let tenant = found.and_then(|bucket| names.get(bucket.tenant)).map(str::to_owned);
        let problem = alias_bucket_id(&alias).and_then(|id| problems.get(&id.database())).cloned();
        Domain { domain, alias, bucket: found.map(|bucket| bucket.name.to_string()), tenant, website: is_website, problem }
    };
    Ok(all.into_iter().map(view).collect())
}
