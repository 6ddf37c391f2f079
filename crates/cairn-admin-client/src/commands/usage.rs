//! `cairn admin usage`: sums the usage of the buckets, per tenant and in total.

use serde::Serialize;

use crate::output::Output;
use crate::render::{bytes, count, count_and_size, number, row, table, unknown};
use crate::{Client, ClientResult};
use cairn_admin_api::{Bucket, BucketFilter, FailureCode, StorageClass, TenantFilter, TrashedBucket, Usage, endpoints};

/// The usage of one tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TenantUsage {
    /// The tenant's name.
    pub tenant: String,
    /// The sum over its buckets.
    pub usage: Usage,
    /// Its buckets, ordered by name.
    pub buckets: Vec<Bucket>,
}

/// The output of the command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct UsageReport {
    /// The sum over all tenants.
    pub usage: Usage,
    /// The usage of each tenant.
    pub tenants: Vec<TenantUsage>,
    /// Buckets in the trash. They use space but are not included in the sums.
    pub trash: Vec<TrashedBucket>,
    /// The storage classes that hold objects, if they have been counted. Empty for one tenant.
    pub storage_classes: Vec<StorageClass>,
}

/// Prints the usage of one tenant, or of all.
pub async fn run(client: &Client, output: Output, tenant: Option<String>) -> ClientResult<()> {
    let report = fetch(client, tenant).await?;
    output.result(&report, || text(&report))?;
    if report.usage.total_bytes > 0 {
        output.remark("`--bucket NAME` shows which prefixes of a bucket use its space.");
    }
    Ok(())
}

pub(super) async fn fetch(client: &Client, tenant: Option<String>) -> ClientResult<UsageReport> {
    let mut trash = client.list(endpoints::ListTrash(TenantFilter::default())).await?;
    trash.retain(|bucket| tenant.as_ref().is_none_or(|name| *name == bucket.tenant));
    let mut storage_classes: Vec<StorageClass> = match tenant {
        Some(_) => Vec::new(),
        None => match client.list(endpoints::GetStorageClasses()).await {
            // An older gateway lacks the route, and an offline catalog database must not hide the other buckets.
            Err(failure) if matches!(failure.code, FailureCode::UnknownPath | FailureCode::Unavailable) => Vec::new(),
            // The classes count all tenants, so a tenant administrator does not get them.
            Err(failure) if failure.code == FailureCode::Forbidden => Vec::new(),
            classes => classes?,
        },
    };
    storage_classes.retain(|class| class.usage.is_some_and(|usage| usage.versions > 0));
    let names = match tenant {
        Some(name) => vec![name],
        None => {
            client.list(endpoints::ListTenants(TenantFilter::default())).await?.into_iter().map(|tenant| tenant.name).collect()
        }
    };
    let mut tenants = Vec::new();
    for tenant in names {
        let buckets = client.list(endpoints::ListBuckets(BucketFilter::of(Some(tenant.clone())))).await?;
        tenants.push(TenantUsage { usage: sum(buckets.iter().map(|bucket| &bucket.usage)), tenant, buckets });
    }
    Ok(UsageReport { usage: sum(tenants.iter().map(|tenant| &tenant.usage)), tenants, trash, storage_classes })
}

fn sum<'a>(all: impl Iterator<Item = &'a Usage>) -> Usage {
    all.fold(Usage::default(), |sum, usage| Usage {
        objects: sum.objects + usage.objects,
        object_bytes: sum.object_bytes + usage.object_bytes,
        noncurrent_versions: sum.noncurrent_versions + usage.noncurrent_versions,
        noncurrent_bytes: sum.noncurrent_bytes + usage.noncurrent_bytes,
        delete_markers: sum.delete_markers + usage.delete_markers,
        uploads: sum.uploads + usage.uploads,
        part_bytes: sum.part_bytes + usage.part_bytes,
        total_bytes: sum.total_bytes + usage.total_bytes,
    })
}

fn line(tenant: &str, bucket: &str, usage: &Usage) -> Vec<String> {
    let versions = count_and_size(usage.noncurrent_versions, usage.noncurrent_bytes);
    let uploads = count_and_size(usage.uploads, usage.part_bytes);
    let (objects, size, total) = (number(usage.objects), bytes(usage.object_bytes), bytes(usage.total_bytes));
    row([tenant, bucket, &objects, &size, &versions, &uploads, &total])
}

/// A row per bucket, a subtotal for each tenant that does not have exactly one, and the total.
pub fn text(report: &UsageReport) -> String {
    let mut rows = vec![row(["TENANT", "BUCKET", "OBJECTS", "SIZE", "NONCURRENT", "INCOMPLETE UPLOADS", "TOTAL"])];
    for tenant in &report.tenants {
        rows.extend(tenant.buckets.iter().map(|bucket| line(&tenant.tenant, &bucket.name, &bucket.usage)));
        if tenant.buckets.len() != 1 {
            rows.push(line(
                &tenant.tenant,
                &format!("({})", count(tenant.buckets.len() as u64, "bucket", "buckets")),
                &tenant.usage,
            ));
        }
    }
    let unknown = unknown(report.tenants.iter().flat_map(|tenant| &tenant.buckets));
    let trash = match report.trash.len() {
        0 => String::new(),
        buckets => format!(
            "{} more in the trash, in {}: see `cairn admin trash list`.\n",
            bytes(report.trash.iter().map(|bucket| bucket.total_bytes).sum()),
            count(buckets as u64, "bucket", "buckets")
        ),
    };
    let classes = match report.storage_classes.as_slice() {
        [] => String::new(),
        classes => format!("\n{}", super::storage_class::classes(classes)),
    };
    format!(
        "{}{unknown}\n{} in total, including noncurrent versions and incomplete uploads, before replication to \
         three zones.\n{trash}{classes}",
        table(&rows),
        bytes(report.usage.total_bytes)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::tests::bucket;

    #[test]
    fn usage_is_aligned_and_summed() {
        let photos = Usage {
            objects: 1200,
            object_bytes: 3072,
            noncurrent_versions: 3,
            noncurrent_bytes: 1024,
            delete_markers: 1,
            uploads: 2,
            part_bytes: 512,
            total_bytes: 4608,
        };
        let films = Usage { objects: 1, object_bytes: 1024, total_bytes: 1024, ..Usage::default() };
        let buckets = vec![bucket("films", films), bucket("photos", photos)];
        let both = sum(buckets.iter().map(|bucket| &bucket.usage));
        assert_eq!((both.objects, both.total_bytes, both.uploads, both.delete_markers), (1201, 5632, 2, 1));
        let tenants = vec![
            TenantUsage { tenant: "acme".to_owned(), usage: Usage::default(), buckets: Vec::new() },
            TenantUsage { tenant: "default".to_owned(), usage: both, buckets },
        ];
        assert_eq!(
            text(&UsageReport { usage: both, tenants, trash: Vec::new(), storage_classes: Vec::new() }),
            "\
TENANT   BUCKET       OBJECTS  SIZE     NONCURRENT  INCOMPLETE UPLOADS  TOTAL
acme     (0 buckets)  0        0 B      none        none                0 B
default  films        1        1.0 KiB  none        none                1.0 KiB
default  photos       1,200    3.0 KiB  3, 1.0 KiB  2, 512 B            4.5 KiB
default  (2 buckets)  1,201    4.0 KiB  3, 1.0 KiB  2, 512 B            5.5 KiB

5.5 KiB in total, including noncurrent versions and incomplete uploads, before replication to three zones.
"
        );
    }
}
