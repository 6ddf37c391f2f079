//! Disaster recovery: a catalog that may be a copy or may have lost acknowledged writes (P5), and SeaweedFS clusters or volumes
//! that are permanently lost (L7).

use std::collections::BTreeSet;
use std::time::Duration;

use cairn_catalog::postgres::{PostgresMachine, ServerReport, ServerRole};
use cairn_catalog::{Generations, RetireIncarnation};
use cairn_engines::clustered::{ClusterState, Phase, take_over};
use cairn_store::directory::{TenantNames, trash_id};
use cairn_store::sharding::{Unreachable, UnreachableBucket};
use cairn_types::{Incarnation, ZoneIndex};

use super::{gate, impact};
use crate::error::{ApiError, ApiResult};
use crate::routes::Routes;
use crate::{Admin, Database, Mode, Services};
use cairn_admin_api::{
    self as api, CatalogStatus, FailureCode, GiveUpVolumes, LostVolumes, ReplaceZone, RestoredCatalog, ReviewedCatalog,
    ZonePhase, ZoneReplacement, endpoints,
};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(async |context, endpoints::ReplaceZone(name, body)| replace(&context.admin, context.services()?, &name, body).await)
        .on(async |context, endpoints::GiveUpVolumes(name, body)| {
            decommission(&context.admin, context.services()?, &name, body).await
        })
        .on(async |context, endpoints::GetCatalog()| catalog(gate::open_services(&context.admin).await?).await)
        .on(async |context, endpoints::NoteRestored(body)| restored(context.services()?, body).await)
        .on(async |context, endpoints::NoteReviewed(body)| reviewed(context.services()?, body).await)
}

/// The status of all databases. An unavailable additional database is reported in its `problem` field.
pub async fn catalog(services: &Services) -> ApiResult<CatalogStatus> {
    if services.additional.is_empty() {
        return catalog_of(&services.first, None).await;
    }
    let reads: Vec<_> = (1..).zip(&services.additional).map(|(number, database)| catalog_of(database, Some(number))).collect();
    let (status, others) = tokio::join!(Box::pin(catalog_of(&services.first, Some(0))), futures::future::join_all(reads));
    let mut status = status?;
    for (outcome, database) in others.into_iter().zip(&services.additional) {
        status.further.push(outcome.unwrap_or_else(|error| CatalogStatus {
            may_lack: true,
            gate: gate::of(database),
            problem: Some(error.to_string()),
            ..CatalogStatus::default()
        }));
    }
    status.unreconciled_databases = Box::pin(services.stores.unreconciled()).await?;
    status.unreachable_buckets = Box::pin(unreachable_buckets(services)).await?;
    Ok(status)
}

/// The buckets that a restore has left without a name, a tenant or their contents.
pub(super) async fn unreachable_buckets(services: &Services) -> ApiResult<Vec<api::UnreachableBucket>> {
    let buckets = services.stores.unreachable_buckets().await?;
    if buckets.is_empty() {
        return Ok(Vec::new());
    }
    let tenants: Vec<_> = buckets.iter().map(|bucket| bucket.tenant).collect();
    let tenants = TenantNames::read(&services.first.store, tenants).await?;
    let view = |UnreachableBucket { id, tenant, name, cause }| api::UnreachableBucket {
        name,
        tenant: if matches!(cause, Unreachable::NoTenant) { None } else { tenants.get(tenant).map(str::to_owned) },
        database: id.database(),
        trash_id: if matches!(cause, Unreachable::NoContents) { None } else { Some(trash_id(id)) },
        cause: cause.to_string(),
    };
    Ok(buckets.into_iter().map(view).collect())
}

/// How long the status waits for the standbys or for a lease, while there is no primary.
const PRIMARY_WAIT: Duration = Duration::from_secs(1);

/// The status of one database. Without a PostgreSQL primary, the query would wait for a failover, which is when an administrator
/// needs the status most. In that case this returns early, with an error that describes the servers.
async fn catalog_of(database: &Database, number: Option<usize>) -> ApiResult<CatalogStatus> {
    let Mode::Clusters { catalog, .. } = &database.backend.form else { return query_status(database).await };
    let no_primary = async {
        while database.store.outage().is_none() {
            tokio::time::sleep(PRIMARY_WAIT).await;
            if catalog.machine().verified_primary().is_none() {
                break;
            }
        }
    };
    tokio::select! {
        biased;
        status = query_status(database) => {
            let status = status?;
            Ok(CatalogStatus { servers: servers_of(catalog.machine()), ..status })
        }
        () = no_primary => Err(no_usable_primary(database, catalog.machine(), number)),
    }
}

/// The error that takes the place of the status. It names each server, and what the store waits for.
fn no_usable_primary(database: &Database, machine: &PostgresMachine, number: Option<usize>) -> ApiError {
    let lines: Vec<_> = servers_of(machine).iter().map(ToString::to_string).collect();
    let outage = database.store.outage().map_or_default(|cause| cause + "\n");
    let wait = gate::of(database).and_then(|gate| gate.wait(number)).map_or_default(|wait| wait + "\n");
    ApiError::unavailable(format!(
        "{outage}this gateway has no usable PostgreSQL primary. It last saw:\n  {}\n{wait}Writes need a primary, one of its \
         standbys, and a majority of etcd or the Kubernetes API (docs/operations/runbooks.md)",
        lines.join("\n  ")
    ))
}

fn servers_of(machine: &PostgresMachine) -> Vec<api::CatalogServer> {
    let name = |role| if role == ServerRole::Primary { "primary" } else { "standby" }.to_owned();
    let view = |ServerReport { address, role, error }| api::CatalogServer { address, role: role.map(name), error };
    machine.servers().into_iter().map(view).collect()
}

async fn query_status(database: &Database) -> ApiResult<CatalogStatus> {
    let seen = database.catalog.generations().await.map_err(failed)?;
    let primary = match &database.backend.form {
        Mode::Directories(_) => None,
        Mode::Clusters { catalog, .. } => catalog.machine().verified_primary().map(|primary| api::CatalogPrimary {
            host: primary.endpoint.host,
            port: primary.endpoint.port,
            timeline: primary.instance.timeline,
        }),
    };
    let Generations { now, reviewed, unattested } = seen;
    let time = |seconds: u64| cairn_s3::text::date::iso8601_string(seconds.saturating_mul(1000));
    let backup = database.backend.backup_report().await.map_err(failed)?.map(|report| api::CatalogBackup {
        restorable_to: report.restorable_to.map(time),
        age_seconds: report
            .restorable_to
            .map(|point| cairn_disk::Environment::real().clock.wall().as_secs().saturating_sub(point)),
        reported: time(report.reported),
        wal_full_in_seconds: report.wal_full_in_seconds,
        risks: report.risks,
    });
    let restore = match &database.backend.form {
        Mode::Directories(_) => None,
        Mode::Clusters { catalog, .. } => catalog.machine().backups().pending_restore().await.map_err(failed)?,
    };
    Ok(CatalogStatus {
        primary,
        servers: Vec::new(),
        may_lack: seen.has_unreviewed_loss(),
        generation: now,
        reviewed,
        unattested,
        zones_differ: database.backend.differs_from_catalog(),
        standby_reads_disabled: database.backend.standby_reads_disabled(),
        gate: gate::of(database),
        backup,
        restore: restore.map(|restore| api::CatalogRestore { complete: restore.is_complete, detail: restore.detail }),
        problem: None,
        unreachable_buckets: Vec::new(),
        unreconciled_databases: Vec::new(),
        further: Vec::new(),
    })
}

/// Selects a catalog database. With several there is no default: if the wrong one were marked as restored, garbage collection
/// would continue on the right one.
fn database(services: &Services, number: Option<usize>) -> ApiResult<&Database> {
    let number = database_number(services.additional.len(), number)?;
    if number == 0 { Ok(&services.first) } else { Ok(&services.additional[number - 1]) }
}

pub(super) fn database_number(last: usize, number: Option<usize>) -> ApiResult<usize> {
    match number {
        None if last > 0 => Err(ApiError::invalid(format!(
            "the store has several catalog databases; choose one from 0 to {last} with --database"
        ))),
        None => Ok(0),
        Some(number) if number > last => {
            Err(ApiError::invalid(format!("the store has no catalog database {number}; the last one is {last}")))
        }
        Some(number) => Ok(number),
    }
}

/// Records that a database was restored. This pauses garbage collection (P5), and then takes over the SeaweedFS clusters (P8).
pub async fn restored(services: &Services, request: RestoredCatalog) -> ApiResult<CatalogStatus> {
    let restored = database(services, request.database)?;
    if request.accept_unreconciled_names && request.database != Some(0) {
        return Err(ApiError::invalid("only the first database has the bucket names; use --database 0, or omit the option"));
    }
    restored.catalog.note_restored().await.map_err(failed)?;
    if let Mode::Clusters { states, .. } = &restored.backend.form {
        take_over(states).await.map_err(|reason| ApiError::new(FailureCode::InUse, reason))?;
    }
    services.stores.follow().await;
    // The status reports a database whose names are still unreconciled, and the job keeps trying (B18).
    if let Err(error) = services.stores.reconcile().await {
        tracing::warn!(%error, "cannot reconcile the bucket names");
    }
    if request.accept_unreconciled_names {
        services.stores.accept_unreconciled().await?;
    }
    catalog(services).await
}

/// The review covers only the given generation and timeline, not later ones.
pub async fn reviewed(services: &Services, request: ReviewedCatalog) -> ApiResult<CatalogStatus> {
    let ReviewedCatalog { generation, accept_incomplete_restore, unattested, database: number } = request;
    let seen = Generations { now: generation, reviewed: 0, unattested };
    let reviewed = database(services, number)?;
    if let Some(cause) = reviewed.store.outage() {
        return Err(crate::outage::refusal(&cause));
    }
    if reviewed.backend.differs_from_catalog() {
        return refused("the SeaweedFS clusters do not match this catalog; see `cairn admin catalog status`");
    }
    if accept_incomplete_restore && let Mode::Clusters { catalog, .. } = &reviewed.backend.form {
        catalog.machine().backups().accept_restore(generation).await.map_err(failed)?;
    }
    if number == Some(0) {
        services.stores.keep_unreconciled().await?;
    }
    reviewed.catalog.note_reviewed(seen).await.map_err(failed)?;
    // After the review, reconciliation frees the names of the buckets that the database has lost. If it fails here, the
    // background job does so later.
    let _ = services.stores.reconcile().await;
    catalog(services).await
}

fn failed(error: cairn_catalog::CatalogError) -> ApiError {
    match error {
        cairn_catalog::CatalogError::Refused(why) => ApiError::invalid(why),
        cairn_catalog::CatalogError::OutcomeUnknown(why) => ApiError::new(FailureCode::OutcomeUnknown, why),
        other => ApiError::unavailable(other.to_string()),
    }
}

/// How long a cluster must be unavailable before its zone can be replaced, so that a brief outage is not taken for a loss.
pub(super) const OUTAGE_MIN: Duration = Duration::from_secs(60);

/// Finds a zone and its cluster by name.
pub(super) fn find<'a>(admin: &Admin, database: &'a Database, name: &str) -> ApiResult<(ZoneIndex, &'a ClusterState)> {
    let mut zones = ZoneIndex::ALL.into_iter().zip(&admin.config.zone_locations);
    let Some((zone, _)) = zones.find(|(_, (zone_name, _))| zone_name.as_str() == name) else {
        return Err(ApiError::not_found(format!("there is no zone {name:?}")));
    };
    match &database.backend.form {
        Mode::Clusters { states, .. } => Ok((zone, &*states[zone.get()])),
        Mode::Directories(_) => Err(ApiError::invalid(
            "this command is for SeaweedFS zones. An embedded zone is rebuilt automatically when its directory is empty: mount \
             an empty disk at the path that `cairn admin zone status` shows, and run `cairn admin zone wait`",
        )),
    }
}

pub(super) fn refused<T>(message: &str) -> ApiResult<T> {
    Err(ApiError::new(FailureCode::InUse, format!("{message}. Nothing was changed.")))
}

/// Starts a new incarnation of the zone in all databases.
pub async fn replace(admin: &Admin, services: &Services, name: &str, request: ReplaceZone) -> ApiResult<ZoneReplacement> {
    let (zone, _) = find(admin, &services.first, name)?;
    let mut incarnations = Vec::new();
    for database in services.databases() {
        let view = database.catalog.zones().await.map_err(failed)?;
        incarnations.push(view.zones[zone.get()].incarnation.0);
    }
    // An interruption or a restore can leave a database on an older incarnation. Only such databases advance.
    let present = incarnations.iter().min().copied().unwrap_or_default();
    let before = request.life.unwrap_or(present);
    let next = before.saturating_add(1);
    let response = |impact| ZoneReplacement { name: name.to_owned(), done: request.confirm, before, next, impact };
    if present == next && request.confirm {
        // This is a retry of a request that succeeded.
        return Ok(response(None));
    }
    if present != before {
        return refused(&format!("zone {name} is at incarnation {present}, not {before}"));
    }
    let behind = services.databases().zip(incarnations).filter(|(_, incarnation)| *incarnation == before);
    let losses: Vec<impact::Loss<'_>> = behind.map(|(database, _)| (database, None)).collect();
    check_outages(admin, &losses, name).await?;
    impact::refresh(services).await?;
    check_outages(admin, &losses, name).await?;
    let impact = check_replacement(admin, zone, &losses, request.accept_data_loss).await?;
    if !request.confirm {
        return Ok(response(impact));
    }
    // The zone may have come back online while `check_replacement` counted the affected data.
    check_outages(admin, &losses, name).await?;
    for (database, _) in &losses {
        // If the amount of affected data is unknown, the commit itself checks that the other zones are complete.
        let spares_last_copies = impact.is_none() && !request.accept_data_loss;
        let retire = RetireIncarnation { zone, incarnation: Incarnation(next), spares_last_copies };
        database.catalog.retire_incarnation(retire).await.map_err(failed)?;
    }
    Ok(response(impact))
}

/// Checks that the store can do without the whole zone. Returns the figures of the data that its loss affects, if they are known.
pub(super) async fn check_replacement(
    admin: &Admin,
    zone: ZoneIndex,
    losses: &[impact::Loss<'_>],
    accept_data_loss: bool,
) -> ApiResult<Option<api::Figures>> {
    for (database, _) in losses {
        check_reviewed(database).await?;
    }
    let impact = impact::check(admin, zone, losses, accept_data_loss).await?;
    if accept_data_loss {
        return Ok(impact);
    }
    for other in ZoneIndex::ALL.into_iter().filter(|other| *other != zone) {
        // The figures do not include what a quarantined volume has lost. And if a second zone is offline, the real fault may be
        // that this gateway is cut off from both.
        let is_doubtful = |(database, _): &impact::Loss<'_>| {
            database.backend.phase(other) != ZonePhase::Serving || database.backend.has_unverified_volumes(other)
        };
        if losses.iter().any(is_doubtful) {
            let (other, _) = &admin.config.zone_locations[other.get()];
            return refused(&format!(
                "zone {other} is not healthy, so Cairn cannot confirm that it has its copies. See `cairn admin zone status`, and \
                 wait until it is online and has no quarantined volume. If that is impossible, repeat with --accept-data-loss"
            ));
        }
    }
    Ok(impact)
}

async fn check_outages(admin: &Admin, losses: &[impact::Loss<'_>], name: &str) -> ApiResult<()> {
    for (database, _) in losses {
        check_outage(admin, database, name).await?;
    }
    Ok(())
}

/// Checks that the zone has been unavailable for long enough, and that the catalog can be trusted.
async fn check_outage(admin: &Admin, database: &Database, name: &str) -> ApiResult<()> {
    let (_, state) = find(admin, database, name)?;
    match state.phase() {
        Phase::Unreachable(_) | Phase::Unproven(_) if state.lasts() >= OUTAGE_MIN => {}
        Phase::Serving => {
            return refused(&format!(
                "zone {name} is online, so it cannot be replaced. If only some of its volumes are lost, use \
                 `cairn admin zone replace {name} --missing`"
            ));
        }
        _ => {
            let least = OUTAGE_MIN.as_secs();
            return refused(&format!(
                "zone {name} has been unavailable for less than {least} s, or this gateway has only just started. Try again later"
            ));
        }
    }
    check_reviewed(database).await
}

async fn check_reviewed(database: &Database) -> ApiResult<()> {
    if database.catalog.generations().await.map_err(failed)?.has_unreviewed_loss() {
        return refused("the catalog may have lost writes and must be reviewed first; see `cairn admin catalog status`");
    }
    Ok(())
}

/// Gives up missing volumes of a zone as permanently lost. Each volume belongs to one database, which must have reported it as
/// missing.
pub async fn decommission(admin: &Admin, services: &Services, name: &str, request: GiveUpVolumes) -> ApiResult<LostVolumes> {
    if request.volumes.is_empty() {
        return Err(ApiError::invalid("at least one volume is required"));
    }
    let (zone, _) = find(admin, &services.first, name)?;
    impact::refresh(services).await?;
    let mut volumes: BTreeSet<u32> = request.volumes.into_iter().collect();
    let mut losses: Vec<impact::Loss<'_>> = Vec::new();
    let mut by_cluster = Vec::new();
    for database in services.databases() {
        let (_, state) = find(admin, database, name)?;
        let missing = state.missing();
        let (own_volumes, others) = volumes.into_iter().partition::<BTreeSet<u32>, _>(|volume| missing.contains(volume));
        volumes = others;
        if !own_volumes.is_empty() {
            let lost: Vec<u32> = own_volumes.iter().copied().collect();
            losses.push((database, Some(lost)));
            by_cluster.push((state, own_volumes));
        }
    }
    // No database has reported the remaining volumes as missing.
    if let Some(volume) = volumes.first() {
        return refused(&format!("volume {volume} is not missing; `cairn admin zone status` lists the missing volumes"));
    }
    let impact = impact::check(admin, zone, &losses, request.accept_data_loss).await?;
    if request.dry_run {
        return Ok(LostVolumes { dry_run: true, impact });
    }
    let mut done = Vec::new();
    for (state, volumes) in by_cluster {
        match state.decommission(&volumes).await {
            Ok(()) => done.extend(volumes.iter().map(u32::to_string)),
            Err(why) if done.is_empty() => return refused(&why),
            Err(why) => {
                return Err(ApiError::new(
                    FailureCode::InUse,
                    format!("{why}. Only these volumes were given up: {}.", done.join(", ")),
                ));
            }
        }
    }
    Ok(LostVolumes { dry_run: false, impact })
}
