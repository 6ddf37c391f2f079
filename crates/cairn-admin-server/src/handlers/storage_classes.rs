//! Lists the storage classes and sets their layouts.

use std::time::Duration;

use cairn_admin_api::{self as api, ClassLayout, List, SetStorageClass, StorageClassChange, endpoints};
use cairn_store::api::Author;
use cairn_store::storage_classes::{ClassReport, DISKS_NEEDED, Layouts};
use cairn_types::records::{Layout, StorageClass, StorageClassRecord};

use crate::error::{ApiError, ApiResult};
use crate::routes::Routes;
use crate::{Admin, Database, Services, outage};

/// The deadline for the catalog to return the last scan's report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(async |context, endpoints::GetStorageClasses()| list(&context.admin).await)
        .on(async |context, endpoints::SetStorageClass(name, body)| set(&context.author, &context.admin, &name, body).await)
}

async fn list(admin: &Admin) -> ApiResult<List<api::StorageClass>> {
    let services = admin.services()?;
    let jobs = super::jobs::list(admin).await?.items;
    let waiting = jobs.into_iter().filter(|job| job.name == "conversion").find_map(|job| job.waiting);
    let layouts = services.first.store.class_layouts().await?;
    let reads: Vec<_> = services.databases().map(|database| database.store.class_report()).collect();
    let (reports, unavailable) = outage::read_each(services, reads).await?;
    // The usage is shown only if every database is available and has a report, because a partial sum would look complete.
    let reports: Option<Vec<_>> =
        if unavailable.is_empty() { reports.into_iter().map(|(_, report)| report).collect() } else { None };
    let view = |(index, class): (usize, StorageClass)| {
        let usage = reports.as_ref().map(|reports| total_usage(reports, index, layouts));
        let StorageClassRecord { layout, accepts_shared_disks } = layouts.get(class);
        let layout = if layout == Layout::ErasureCoded { ClassLayout::ErasureCoded } else { ClassLayout::Replicated };
        let is_converted = usage.is_some_and(|usage| usage.current && usage.waiting_bytes == 0);
        let conversion_waiting = if is_converted { None } else { waiting.clone() };
        api::StorageClass { name: class.name().to_owned(), layout, accepts_shared_disks, usage, conversion_waiting }
    };
    Ok(List::new(StorageClass::ALL.into_iter().enumerate().map(view).collect(), None).without(unavailable))
}

/// Sums the usage of the class at `index` over the last scan of each database. Each report comes with its age.
fn total_usage(reports: &[(ClassReport, Duration)], index: usize, layouts: Layouts) -> api::ClassUsage {
    let mut sum = api::ClassUsage { current: true, ..api::ClassUsage::default() };
    for (report, age) in reports {
        let usage = report.usage[index];
        sum.versions += usage.versions;
        sum.logical_bytes += usage.logical_bytes;
        sum.physical_bytes += usage.physical_bytes;
        sum.erasure_coded_bytes += usage.erasure_coded_bytes;
        sum.waiting_bytes += usage.waiting_bytes;
        sum.shared_disk_bytes += usage.shared_disk_bytes;
        sum.age_seconds = sum.age_seconds.max(age.as_secs());
        sum.current &= report.layouts == layouts;
    }
    sum
}

async fn set(author: &Author, admin: &Admin, name: &str, request: SetStorageClass) -> ApiResult<StorageClassChange> {
    let class = StorageClass::parse_typed(name).map_err(ApiError::not_found)?;
    let store = &admin.services()?.first.store;
    let is_coded = request.layout == ClassLayout::ErasureCoded;
    if request.accept_shared_disks && !is_coded {
        return Err(ApiError::invalid("shared disks concern only erasure coding. Omit --accept-shared-disks"));
    }
    let mut small_zones = Vec::new();
    for ((name, _), disks) in admin.config.zone_locations.iter().zip(store.disk_counts()) {
        if is_coded && disks < DISKS_NEEDED {
            small_zones.push((name, disks));
        }
    }
    if !small_zones.is_empty() && !request.accept_shared_disks {
        let counts: Vec<String> = small_zones.iter().map(|(name, disks)| format!("{name} has {disks}")).collect();
        return Err(ApiError::invalid(format!(
            "erasure coding needs {DISKS_NEEDED} independent disks with free space in each zone, but {}. Shards would share a \
             disk, so the loss of a zone and one more disk would lose the data. Three copies survive that. Each SeaweedFS volume \
             server counts as a disk. Add some, or repeat with --accept-shared-disks. Nothing was changed",
            counts.join(", ")
        )));
    }
    let layout = if is_coded { Layout::ErasureCoded } else { Layout::ThreeCopies };
    let record = StorageClassRecord { layout, accepts_shared_disks: request.accept_shared_disks };
    let changed = store.class_layouts().await?.get(class) != record;
    store.set_class_layout(author, class, record).await?;
    let zones_with_too_few_disks = small_zones.into_iter().map(|(name, _)| name.to_string()).collect();
    Ok(StorageClassChange { name: class.name().to_owned(), changed, zones_with_too_few_disks })
}

/// Whether a database's last scan found data that is erasure-coded or waits for conversion. Does no I/O.
pub fn may_have_shards(database: &Database) -> bool {
    let (_, report) = database.store.recent_class_report();
    report.is_some_and(|report| report.usage.iter().any(|usage| usage.erasure_coded_bytes + usage.waiting_bytes > 0))
}

/// The sums over all databases, if any data is erasure-coded or waits for conversion.
pub async fn erasure_coding(services: &Services) -> Option<api::ErasureCoding> {
    let mut sum = api::ErasureCoding::default();
    for database in services.databases().filter(|database| may_have_shards(database)) {
        // The values in memory are the fallback if the catalog does not respond in time.
        let (mut layouts, mut report) = database.store.recent_class_report();
        let reading = database.store.if_available(Box::pin(database.store.current_class_report()));
        if let Ok(Ok(Some(current))) = tokio::time::timeout(REPORT_TIMEOUT, reading).await {
            layouts = current.layouts;
            report = Some(current.report);
            sum.age_seconds = sum.age_seconds.max(Some(current.age.as_secs()));
            sum.outdated |= current.is_outdated;
        }
        for (class, usage) in StorageClass::ALL.into_iter().zip(report.into_iter().flat_map(|report| report.usage)) {
            sum.bytes += usage.erasure_coded_bytes;
            sum.shared_disk_bytes += usage.shared_disk_bytes;
            sum.waiting_bytes += usage.waiting_bytes;
            let record = layouts.get(class);
            if record.layout != Layout::ErasureCoded {
                continue;
            }
            if record.accepts_shared_disks {
                sum.unscanned_bytes += usage.waiting_bytes;
            } else {
                sum.unaccepted_bytes += usage.shared_disk_bytes;
            }
        }
    }
    if sum == api::ErasureCoding::default() { None } else { Some(sum) }
}
