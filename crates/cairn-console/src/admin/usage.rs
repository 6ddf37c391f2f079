//! The buckets of a tenant with their usage and quotas, and the CSV export of the viewer's tenants.

use cairn_admin_api::csv::{self, cell};
use cairn_admin_api::{Bucket, Key, KeyFilter, List, Setting as _, TenantFilter, TenantSearch, endpoints};
use cairn_admin_server::Authority;
use http::header::CONTENT_DISPOSITION;

use super::{Administrator, keys};
use crate::reply::{self, Outcome, Problem, Reply};
use crate::values::{Values, values};

/// The buckets on one page of the list by size. The admin API lists buckets by name, so each page is sorted separately.
const SORTED_MAX: u32 = 1000;
const HEADER: &str = "tenant,bucket,owner,public,objects,object_bytes,noncurrent_versions,noncurrent_bytes,uploads,\
                      upload_bytes,total_bytes,quota_objects,quota_bytes\r\n";

pub async fn buckets(administrator: &Administrator<'_>) -> Outcome<impl Values> {
    let (buckets, pager) = administrator.page(administrator.searched_buckets()).await?;
    let operator_keys = operator_keys(administrator, administrator.tenant()).await?;
    let rows: Vec<_> = buckets.into_iter().map(|bucket| row(bucket, &operator_keys)).collect();
    administrator.with_tenants(values! { rows, ..pager }).await
}

pub async fn operator_keys(administrator: &Administrator<'_>, tenant: &str) -> Outcome<Vec<Key>> {
    let tenant = Some(tenant.to_owned());
    let description = Some("Kubernetes".to_owned());
    administrator.all(endpoints::ListKeys(KeyFilter { tenant, description, ..KeyFilter::default() })).await
}

/// The Bucket resource that one of the operator's keys names for this bucket.
pub fn resource(bucket: &str, operator_keys: &[Key]) -> Option<String> {
    let opens = |key: &&Key| key.grants.iter().any(|grant| grant.bucket.as_deref() == Some(bucket));
    operator_keys.iter().filter(opens).find_map(keys::resource)
}

pub fn row(bucket: Bucket, operator_keys: &[Key]) -> impl Values + use<> {
    let resource = resource(&bucket.name, operator_keys);
    // The form needs the exact value, not a rounded one.
    values! { resource, revision: bucket.revision(), quota_text: bucket.quota.bytes.map(super::exact_size), ..bucket }
}

/// The buckets by size, the largest first.
pub async fn page(administrator: &Administrator<'_>) -> Outcome<impl Values> {
    let after = administrator.visit.fields.typed("after");
    let List { items: mut rows, next, .. } = administrator.list(administrator.searched_buckets(), after, SORTED_MAX).await?;
    rows.sort_by_key(|bucket| std::cmp::Reverse(bucket.usage.total_bytes));
    let is_partial = rows.iter().any(|bucket| bucket.problem.is_some());
    let mut classes = Vec::new();
    if administrator.authority == Authority::Store {
        // An offline catalog database must not hide the buckets of the others.
        classes = administrator.call(endpoints::GetStorageClasses()).await.map_or_default(|list| list.items);
        classes.retain(|class| class.usage.is_some_and(|usage| usage.versions > 0));
    }
    administrator.with_tenants(values! { rows, is_partial, classes, ..administrator.pager(next) }).await
}

pub async fn export(administrator: &Administrator<'_>) -> Outcome {
    let mut text = [csv::BYTE_ORDER_MARK, HEADER].concat();
    let (tenants, buckets) = tokio::try_join!(
        administrator.all(endpoints::ListTenants(TenantSearch::default())),
        administrator.all(endpoints::ListAllBuckets(TenantFilter::default())),
    )?;
    for tenant in cairn_admin_client::commands::usage::by_tenant(tenants, buckets) {
        for bucket in tenant.buckets {
            if let Some(problem) = &bucket.problem {
                return Err(Problem::unavailable(format!(
                    "The usage of {}/{} is unknown: {problem}",
                    bucket.tenant, bucket.name
                )));
            }
            text += &line(&bucket);
        }
    }
    let mut response = reply::with_type("text/csv; charset=utf-8", text);
    reply::set(&mut response, CONTENT_DISPOSITION, "attachment; filename=cairn-usage.csv");
    Ok(Reply::Raw(response))
}

fn line(Bucket { tenant, name, owner, public, usage, quota, .. }: &Bucket) -> String {
    let mut cells = vec![cell(tenant), cell(name), cell(owner), public.to_string()];
    let current = [usage.objects, usage.object_bytes];
    let other = [usage.noncurrent_versions, usage.noncurrent_bytes, usage.uploads, usage.part_bytes, usage.total_bytes];
    cells.extend(current.iter().chain(&other).map(u64::to_string));
    cells.extend([quota.objects, quota.bytes].map(|limit| limit.map_or_default(|limit| limit.to_string())));
    csv::line(&cells)
}
