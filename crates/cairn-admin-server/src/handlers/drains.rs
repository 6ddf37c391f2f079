//! Drains a SeaweedFS volume server, unless that would weaken the protection of data without the administrator's consent.

use std::sync::Arc;

use cairn_admin_api::{Amount, DrainServer, DrainedServer, endpoints};
use cairn_store::api::Author;
use cairn_store::storage_classes::DISKS_NEEDED;
use cairn_types::ZoneIndex;
use cairn_types::records::{Layout, StorageClass, StorageClassRecord};
use cairn_zone::ZoneError;
use cairn_zone::seaweedfs::{DrainPlan, SeaweedZone};

use super::clusters::{find, refused};
use super::impact;
use crate::error::{ApiError, ApiResult};
use crate::following::change_followed;
use crate::routes::Routes;
use crate::{Admin, Database, Services};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.on(async |context, endpoints::DrainServer(name, body)| drain(&context.author, &context.admin, &name, body).await)
}

fn failed(error: ZoneError) -> ApiError {
    match error {
        ZoneError::Refused(why) => ApiError::invalid(why),
        other => ApiError::unavailable(other.to_string()),
    }
}

/// Starts or cancels the drain in the first database, which the others follow (B19).
pub async fn drain(author: &Author, admin: &Arc<Admin>, name: &str, request: DrainServer) -> ApiResult<DrainedServer> {
    let server = request.server.trim().trim_start_matches("http://").trim_start_matches("https://").trim_end_matches('/');
    let services = admin.services()?;
    let (zone, _) = find(admin, &services.first, name)?;
    let mut response = DrainedServer { dry_run: request.dry_run, ..DrainedServer::default() };
    if request.cancel {
        let was_draining = cancel(admin, name, server, request.dry_run).await?;
        if !was_draining {
            return Err(ApiError::not_found(format!("{server} is not being drained in zone {name}")));
        }
        return Ok(response);
    }
    // The plan needs the volumes of every database.
    services.stores.check_available()?;
    impact::refresh(services).await?;
    let mut plans = Vec::new();
    for database in services.databases() {
        let plan = cluster(admin, database, name)?.plan_drain(server).await.map_err(failed)?;
        plans.push((database, plan));
    }
    response.bytes = plans.iter().map(|(_, plan)| plan.bytes).sum();
    response.shared_disks = crowded(zone, &plans).await?;
    let others = super::zones::status(admin).await?.zones.into_iter().filter(|other| other.name != name);
    response.unhealthy_zones = others.filter(|other| !other.is_healthy()).map(|other| other.name).collect();
    let (_, first_plan) = &plans[0];
    if !first_plan.is_running
        && let Some(objections) = objections(name, &request, &response)
    {
        return refused(&objections);
    }
    let leaves_too_few_servers = plans.iter().any(|(_, plan)| plan.servers_left < DISKS_NEEDED);
    let shares_disks = leaves_too_few_servers && request.accept_shared_disks;
    if shares_disks {
        response.accepting_classes = accept_in_classes(author, services, request.dry_run).await?;
    }
    if request.dry_run {
        return Ok(response);
    }
    if shares_disks {
        services.first.store.accept_shared_disks(server, true).await?;
    }
    cluster(admin, &services.first, name)?.start_drain(server, first_plan).await.map_err(failed)?;
    follow(admin, services, name).await;
    Ok(response)
}

fn cluster(admin: &Admin, database: &Database, name: &str) -> ApiResult<SeaweedZone> {
    let (_, state) = find(admin, database, name)?;
    state.zone().ok_or_else(|| ApiError::unavailable(format!("the cluster of zone {name} is not open")))
}

/// Makes the available additional databases copy the first database's drains now, so that the next status shows the change. A
/// database copies them after each probe of its zone, so this starts a probe and waits for it for a limited time.
async fn follow(admin: &Admin, services: &Services, name: &str) {
    services.stores.follow().await;
    let mut probes = Vec::new();
    for database in &services.additional {
        if database.store.outage().is_none()
            && let Ok((_, state)) = find(admin, database, name)
        {
            probes.push(state.refresh());
        }
    }
    let _ = tokio::time::timeout(impact::WAIT_MAX / 4, futures::future::join_all(probes)).await;
}

/// Returns whether the server was being drained.
async fn cancel(admin: &Admin, name: &str, server: &str, is_dry_run: bool) -> ApiResult<bool> {
    let services = admin.services()?;
    if is_dry_run {
        follow(admin, services, name).await;
        return Ok(cluster(admin, &services.first, name)?.drains().iter().any(|drain| drain.server == server));
    }
    let cancel = async {
        let cluster = cluster(admin, &services.first, name)?;
        services.first.store.accept_shared_disks(server, false).await?;
        cluster.cancel_drain(server).await.map_err(failed)
    };
    change_followed(|| follow(admin, services, name), cancel).await
}

/// The data whose shards would end up on fewer disks. `None` if counting it takes too long.
async fn crowded(zone: ZoneIndex, plans: &[(&Database, DrainPlan)]) -> ApiResult<Option<Amount>> {
    let count = async {
        let mut sum = Amount::default();
        for (database, plan) in plans.iter().filter(|(_, plan)| plan.servers_left < DISKS_NEEDED) {
            let amount = database.store.crowded_without(zone, &plan.volumes, plan.servers_left).await?;
            sum = sum + Amount { chunks: amount.chunks, bytes: amount.bytes };
        }
        ApiResult::Ok(sum)
    };
    let has_shards = plans.iter().any(|(database, _)| super::storage_classes::may_have_shards(database));
    match tokio::time::timeout(impact::WAIT_MAX / 2, count).await {
        Ok(sum) => sum.map(Some),
        Err(_) if has_shards => Ok(None),
        // The count timed out, but no shards are known. The drain may start, because it moves no shard to a shared disk without
        // consent.
        Err(_) => Ok(Some(Amount::default())),
    }
}

/// The risks that the request has not accepted.
fn objections(name: &str, request: &DrainServer, found: &DrainedServer) -> Option<String> {
    let mut objections = Vec::new();
    if found.shared_disks.is_none_or(|amount| amount.chunks > 0) && !request.accept_shared_disks {
        objections.push(format!(
            "Zone {name} would keep fewer than {DISKS_NEEDED} volume servers with free space. The shards of {} would share a disk, \
             and would not survive the loss of a zone and that disk. Add a server first, or repeat with --accept-shared-disks",
            found.shared_disks.map_or_else(|| "the erasure-coded data".to_owned(), impact::describe)
        ));
    }
    if !found.unhealthy_zones.is_empty() && !request.accept_unhealthy_zones {
        objections.push(format!(
            "Another zone is not healthy: {}. Run `cairn admin zone wait` first, or repeat with --accept-unhealthy-zones",
            found.unhealthy_zones.join(", ")
        ));
    }
    if objections.is_empty() { None } else { Some(objections.join(". ")) }
}

/// Lets the erasure-coded storage classes accept shared disks, so that `zone wait` accepts them too. Returns the classes that did
/// not accept them before.
async fn accept_in_classes(author: &Author, services: &Services, is_dry_run: bool) -> ApiResult<Vec<String>> {
    let _guard = services.directory.lock().await;
    let layouts = services.first.store.class_layouts().await?;
    let mut changed = Vec::new();
    let strict = StorageClassRecord { layout: Layout::ErasureCoded, accepts_shared_disks: false };
    for class in StorageClass::ALL.into_iter().filter(|class| layouts.get(*class) == strict) {
        if !is_dry_run {
            services
                .first
                .store
                .set_class_layout(author, class, StorageClassRecord { accepts_shared_disks: true, ..strict })
                .await?;
        }
        changed.push(class.name().to_owned());
    }
    Ok(changed)
}
