//! The buckets of a tenant with their usage and quotas, and the CSV export of the viewer's tenants.

use cairn_admin_api::csv::{self, cell};
use cairn_admin_api::{Bucket, Key, List, StorageClass, Tenant, encode};
use cairn_admin_server::Authority;
use http::header::CONTENT_DISPOSITION;

use super::{Administrator, keys};
use crate::reply::{self, Outcome, Problem, Reply};

const HEADER: &str = "tenant,bucket,owner,public,objects,object_bytes,noncurrent_versions,noncurrent_bytes,uploads,\
                      upload_bytes,total_bytes,quota_objects,quota_bytes\r\n";

pub async fn page(administrator: &Administrator<'_>) -> Outcome {
    let mut values = administrator.page_of_tenant("/v1/buckets").await?;
    let path = format!("/v1/keys?description=Kubernetes&tenant={}", encode(administrator.tenant()));
    let operator_keys: Vec<Key> = administrator.all(&path).await?;
    for row in values["rows"].as_array_mut().into_iter().flatten() {
        let opens = |key: &&Key| key.grants.iter().any(|grant| grant.bucket.as_deref() == row["name"].as_str());
        row["resource"] = operator_keys.iter().filter(opens).find_map(keys::resource).into();
        // The form needs the exact value, not a rounded one.
        row["quota_text"] = row["quota"]["bytes"].as_u64().map(super::exact_size).into();
    }
    if administrator.authority == Authority::Store {
        // An offline catalog database must not hide the buckets of the others.
        let mut classes: Vec<StorageClass> =
            administrator.get::<List<_>>("/v1/storage-classes").await.map(|list| list.items).unwrap_or_default();
        classes.retain(|class| class.usage.is_some_and(|usage| usage.versions > 0));
        values["classes"] = serde_json::json!(classes);
    }
    Ok(Reply::Page("admin/usage.html", values))
}

pub async fn export(administrator: &Administrator<'_>) -> Outcome {
    let mut text = [csv::BYTE_ORDER_MARK, HEADER].concat();
    for tenant in administrator.all::<Tenant>("/v1/tenants?").await? {
        for bucket in administrator.all::<Bucket>(&format!("/v1/buckets?tenant={}", encode(&tenant.name))).await? {
            if let Some(problem) = &bucket.problem {
                return Err(Problem::unavailable(format!("The usage of {}/{} is unknown: {problem}", tenant.name, bucket.name)));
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
    cells.extend([quota.objects, quota.bytes].map(|limit| limit.map(|limit| limit.to_string()).unwrap_or_default()));
    csv::line(&cells)
}
