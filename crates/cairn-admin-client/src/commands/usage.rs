//! `cairn admin usage`: sums the usage of the buckets, per tenant and in total.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::output::Output;
use crate::progress::Progress;
use crate::render::{UNKNOWN, bytes, count, count_and_size, number, rest_unknown, row, table, unknown};
use crate::{Client, ClientResult};
use cairn_admin_api::{
    Bucket, FailureCode, List, StorageClass, Tenant, TenantFilter, TenantSearch, TrashedBucket, Usage, describe_outage, endpoints,
};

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
    /// The catalog databases that are unavailable. The sums lack their buckets, and `trash` lacks their trash.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unavailable_databases: Vec<usize>,
}

/// Prints the usage of one tenant, or of all.
pub async fn run(client: &Client, output: Output, tenant: Option<String>) -> ClientResult<()> {
    let report = Progress::during(output, "Reading the usage of the buckets.", Box::pin(fetch(client, tenant))).await?;
    output.result(&report, || text(&report))?;
    if report.usage.total_bytes > 0 {
        output.remark("`--bucket NAME` shows which prefixes of a bucket use its space.");
    }
    Ok(())
}

async fn fetch(client: &Client, tenant: Option<String>) -> ClientResult<UsageReport> {
    let List { items: trash, unavailable_databases, .. } =
        client.list_known(endpoints::ListTrash(TenantFilter::of(tenant.clone()))).await?;
    let mut storage_classes: Vec<StorageClass> = match tenant {
        Some(_) => Vec::new(),
        None => match client.list(endpoints::GetStorageClasses()).await {
            // An offline catalog database must not hide the other buckets.
            Err(failure) if failure.code == FailureCode::Unavailable => Vec::new(),
            // The classes count all tenants, so a tenant administrator does not get them.
            Err(failure) if failure.code == FailureCode::Forbidden => Vec::new(),
            classes => classes?,
        },
    };
    storage_classes.retain(|class| class.usage.is_some_and(|usage| usage.versions > 0));
    let tenants = of_tenants(client, tenant).await?;
    Ok(UsageReport {
        usage: sum(tenants.iter().map(|tenant| &tenant.usage)),
        tenants,
        trash,
        storage_classes,
        unavailable_databases,
    })
}

/// The usage of one tenant, or of all tenants in the order of their creation.
pub(super) async fn of_tenants(client: &Client, tenant: Option<String>) -> ClientResult<Vec<TenantUsage>> {
    let (tenants, buckets) = tokio::join!(
        client.list(endpoints::ListTenants(TenantSearch { tenant: tenant.clone(), ..TenantSearch::default() })),
        client.list(endpoints::ListAllBuckets(TenantFilter::of(tenant))),
    );
    Ok(by_tenant(tenants?, buckets?))
}

/// Groups buckets in the order of these tenants.
pub fn by_tenant(tenants: Vec<Tenant>, buckets: Vec<Bucket>) -> Vec<TenantUsage> {
    let mut groups = BTreeMap::<String, Vec<Bucket>>::new();
    for bucket in buckets {
        groups.entry(bucket.tenant.clone()).or_default().push(bucket);
    }
    let group = |Tenant { name, .. }| {
        let mut buckets = groups.remove(&name).unwrap_or_default();
        buckets.sort_by(|one, other| one.name.cmp(&other.name));
        TenantUsage { tenant: name, usage: sum(buckets.iter().map(|bucket| &bucket.usage)), buckets }
    };
    tenants.into_iter().map(group).collect()
}

fn sum<'a>(all: impl Iterator<Item = &'a Usage>) -> Usage {
    all.fold(Usage::default(), Usage::plus)
}

/// The cell of the column INCOMPLETE UPLOADS. It can show bytes without any upload, because the parts of aborted uploads count
/// until the job `parts` has released them.
fn uploads(usage: &Usage) -> String {
    match (usage.uploads, usage.part_bytes) {
        (0, size @ 1..) => format!("none; {} being released", bytes(size)),
        (uploads, size) => count_and_size(uploads, size),
    }
}

fn cells(usage: &Usage) -> [String; 5] {
    let versions = count_and_size(usage.noncurrent_versions, usage.noncurrent_bytes);
    [number(usage.objects), bytes(usage.object_bytes), versions, uploads(usage), bytes(usage.total_bytes)]
}

/// The row of one bucket, or of the sum over several.
fn line(tenant: &str, label: &str, buckets: &[Bucket]) -> Vec<String> {
    let mut cells = cells(&sum(buckets.iter().map(|bucket| &bucket.usage)));
    if buckets.iter().any(|bucket| bucket.problem.is_some()) {
        cells.fill(UNKNOWN.to_owned());
    }
    [row([tenant, label]), cells.into()].concat()
}

/// A row per bucket, a subtotal for each tenant that does not have exactly one, and the total.
pub fn text(report: &UsageReport) -> String {
    let mut rows = vec![row(["TENANT", "BUCKET", "OBJECTS", "SIZE", "NONCURRENT", "INCOMPLETE UPLOADS", "TOTAL"])];
    for tenant in &report.tenants {
        rows.extend(tenant.buckets.iter().map(|bucket| line(&tenant.tenant, &bucket.name, std::slice::from_ref(bucket))));
        if tenant.buckets.len() != 1 {
            rows.push(line(
                &tenant.tenant,
                &format!("({})", count(tenant.buckets.len() as u64, "bucket", "buckets")),
                &tenant.buckets,
            ));
        }
    }
    let unknown = unknown(report.tenants.iter().flat_map(|tenant| &tenant.buckets));
    let rest = describe_outage(&report.unavailable_databases).map_or_default(|outage| rest_unknown(&outage));
    let at_least = if unknown.is_empty() { "" } else { "At least " };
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
        "{}{unknown}\n{at_least}{} in total, including noncurrent versions and incomplete uploads, before replication to \
         three zones.\n{trash}{rest}{classes}",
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
            text(&UsageReport {
                usage: both,
                tenants,
                trash: Vec::new(),
                storage_classes: Vec::new(),
                unavailable_databases: Vec::new()
            }),
            "\
TENANT   BUCKET       OBJECTS  SIZE      NONCURRENT   INCOMPLETE UPLOADS  TOTAL
acme     (0 buckets)  0        0 B       none         none                0 B
default  films        1        1.00 KiB  none         none                1.00 KiB
default  photos       1,200    3.00 KiB  3, 1.00 KiB  2, 512 B            4.50 KiB
default  (2 buckets)  1,201    4.00 KiB  3, 1.00 KiB  2, 512 B            5.50 KiB

5.50 KiB in total, including noncurrent versions and incomplete uploads, before replication to three zones.
"
        );
    }

    #[test]
    fn the_parts_of_aborted_uploads_are_explained() {
        assert_eq!(uploads(&Usage { part_bytes: 512, ..Usage::default() }), "none; 512 B being released");
        assert_eq!(uploads(&Usage::default()), "none");
    }

    #[test]
    fn a_sum_with_an_unknown_bucket_is_unknown() {
        let unknown = Bucket { problem: Some("why".to_owned()), ..bucket("films", Usage::default()) };
        assert_eq!(line("acme", "both", &[unknown, bucket("photos", Usage::default())])[2..], ["unknown"; 5]);
    }
}
