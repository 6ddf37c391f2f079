//! The current usage of the buckets of all tenants (ADR 97).

use std::collections::BTreeSet;
use std::time::Duration;

use cairn_admin_api::{Bucket, BucketSearch, List, Quota, TenantFilter, UsageSummary, endpoints};
use cairn_catalog::UsedBucket;
use cairn_store::directory::TenantNames;
use cairn_types::BucketId;

use super::buckets;
use crate::Services;
use crate::error::{ApiError, ApiResult};
use crate::lookup::name_tenants;
use crate::routes::Routes;
use crate::views::{next_position, usage_view};

/// The deadline for the scan of an additional database. It is below the deadline of `cairn status`, so that an offline database
/// does not hide the others.
const ADDITIONAL_TIMEOUT: Duration = Duration::from_secs(6);

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(async |context, endpoints::ListAllBuckets(query)| list(context.services()?, query).await)
        .on(async |context, endpoints::GetUsageSummary()| summary(context.services()?).await)
}

async fn list(services: &Services, TenantFilter { tenant, after, limit }: TenantFilter) -> ApiResult<List<Bucket>> {
    if tenant.is_some() {
        return buckets::list(services, BucketSearch { tenant, prefix: None, after, limit }).await;
    }
    let invalid = |_| ApiError::invalid("`after` must be the `next` value of a page of buckets");
    let after = after.map(|text| text.parse().map(BucketId).map_err(invalid)).transpose()?;
    let page = services.first.store.scan_buckets(after, limit.0).await?;
    let next = next_position(&page, |last| last.id.0.to_string());
    let ids: Vec<_> = page.entries.iter().map(|bucket| bucket.id).collect();
    let names = TenantNames::read(&services.first.store, page.entries.iter().map(|bucket| bucket.record.tenant));
    let (names, found) = tokio::join!(names, services.first.store.buckets_by_id(&ids));
    let entries = found?.into_values().filter(|bucket| bucket.record.trashed.is_none()).map(Into::into).collect();
    Ok(List::new(buckets::views(services, &names?, entries).await?, next))
}

async fn summary(services: &Services) -> ApiResult<UsageSummary> {
    let mut scans = Vec::new();
    for store in services.stores.additional() {
        scans.push(tokio::time::timeout(ADDITIONAL_TIMEOUT, store.if_available(Box::pin(store.all_usage()))));
    }
    let (first, additional) = tokio::join!(services.first.store.all_usage(), futures::future::join_all(scans));
    let (mut counted, elsewhere): (Vec<_>, Vec<_>) = first?.into_iter().partition(|bucket| bucket.id.database() == 0);
    // The first database has only the names of the other databases' buckets. Their usage is unknown until their own database's
    // scan succeeds.
    let mut unknown: BTreeSet<_> = elsewhere.iter().map(|bucket| bucket.id).collect();
    let mut summary = UsageSummary::default();
    for (number, scan) in (1..).zip(additional) {
        if let Ok(Ok(scanned)) = scan {
            // Outside the trash, a bucket in an additional database exists only while the first database has its name.
            let exists = |bucket: &UsedBucket| bucket.record.trashed.is_some() || unknown.contains(&bucket.id);
            counted.extend(scanned.into_iter().filter(exists));
            unknown.retain(|id| id.database() != number);
        } else {
            summary.unavailable_databases.push(number);
        }
    }
    summary.add_unknown(unknown.len() as u64);
    for UsedBucket { record, usage, .. } in counted {
        let quota = Quota { objects: record.quota.objects, bytes: record.quota.bytes };
        match record.trashed {
            None => summary.add(&TenantNames::unknown(record.tenant), record.name.as_str(), usage_view(&usage), quota),
            // Its trash period has ended, and it is being purged.
            Some(trashed) if trashed.is_over => {}
            Some(_) => summary.trash_bytes += usage.total_bytes(),
        }
    }
    let tenants = summary.largest.iter_mut().chain(&mut summary.nearly_full).map(|bucket| &mut bucket.tenant).collect();
    name_tenants(&services.first.store, tenants).await?;
    Ok(summary)
}
