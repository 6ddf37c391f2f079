//! The status of the zones and of repair.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_catalog::ListIncomplete;
use cairn_store::Store;
use cairn_store::jobs::{JobState, repair};
use cairn_types::records::ZoneSet;
use cairn_types::{Now, ZoneIndex};
use cairn_zone::Zone as _;
use cairn_zone::disk_health::Operation;

use super::losses;
use crate::error::ApiResult;
use crate::health::why_not_ready;
use crate::lookup::wall_time;
use crate::routes::Routes;
use crate::{Admin, Database, space};
use cairn_admin_api::{self as api, DataState, ZonePhase, endpoints};

/// The deadline for a zone to report its usage.
const USAGE_TIMEOUT: Duration = Duration::from_secs(2);

/// The deadline for the catalog to list under-replicated blobs.
const CATALOG_TIMEOUT: Duration = Duration::from_secs(2);
/// The verdict's figures are used to estimate the remaining repair time only up to this age.
const FIGURES_AGE_MAX: Duration = Duration::from_secs(60);
/// Under-replicated blobs are counted up to this number.
const INCOMPLETE_COUNTED_MAX: u32 = 1000;
/// With less free space than this, a zone that has rejected a write is still full: the largest chunk may not fit.
const FREE_BYTES_MIN: u64 = 16 << 20;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(async |context, endpoints::GetZones()| status(&context.admin).await)
        .on(async |context, endpoints::GetReadiness()| Ok(context.admin.ready_check()))
}

/// The status, combined over all catalog databases.
pub async fn status(admin: &Arc<Admin>) -> ApiResult<api::StoreStatus> {
    let services = super::gate::open_services(admin).await?;
    // A gateway stays ready while it waits for a failover. A held primary (P12) is reported as not ready, because a hold does not
    // end by itself.
    let hold = if services.first.backend.divergence().holders.is_empty() { None } else { services.first.catalog.outage_cause() };
    let reason = hold.map(str::to_owned).or_else(|| admin.readiness().err());
    let others: Vec<_> = services.additional.iter().map(|additional| status_of_additional(admin, additional)).collect();
    let (mut status, others, quorums) = tokio::join!(
        Box::pin(status_of(admin, &services.first, reason, CATALOG_TIMEOUT)),
        futures::future::join_all(others),
        Box::pin(super::quorums::all(admin, services))
    );
    status.quorums = quorums;
    for (number, (other, is_available)) in (1..).zip(others) {
        if is_available {
            merge(&mut status, number, other);
        } else {
            merge_unavailable(&mut status, number, other);
        }
    }
    // An unavailable database may still have data on a server that is being drained.
    if !status.unavailable_databases.is_empty() {
        for drain in status.zones.iter_mut().flat_map(|zone| &mut zone.drains) {
            drain.done = false;
        }
    }
    status.erasure_coding = super::storage_classes::erasure_coding(services).await;
    let total_bytes = largest_size(&status.zones);
    add_rebuild_progress(&mut status.zones, total_bytes);
    let total = |counter| services.databases().map(|database| database.store.jobs().counts()[counter]).sum::<u64>();
    status.repair.bytes_per_second = Some(total(repair::REPAIR_BYTES_PER_SECOND)).filter(|rate| *rate > 0);
    status.repair.limit_bytes_per_second = Some(total(repair::REPAIR_LIMIT)).filter(|limit| *limit > 0);
    let has_backlog = status.repair.incomplete_blobs > 0 || status.repair.rebuilding;
    // Repair cannot finish while data is unreadable, so there is no estimate.
    if has_backlog && matches!(status.data_state(), DataState::Degraded | DataState::AtRisk | DataState::Unknown) {
        add_repair_estimate(&mut status, total_bytes);
    }
    Ok(status)
}

/// Compares each rebuilding zone with the largest one, which has `total_bytes`.
fn add_rebuild_progress(zones: &mut [api::Zone], total_bytes: u64) {
    for zone in zones.iter_mut().filter(|zone| zone.rebuild.is_some()) {
        let copied_bytes = zone.chunks.map_or(0, |chunks| chunks.bytes);
        let percent = copied_bytes.saturating_mul(100).checked_div(total_bytes).unwrap_or(0).min(99);
        zone.rebuild = Some(api::Rebuild { copied_bytes, total_bytes, percent });
    }
}

/// Estimates the bytes and the time until every zone is as large as the largest one, which has `total_bytes`.
fn add_repair_estimate(status: &mut api::StoreStatus, total_bytes: u64) {
    let size_difference: u64 = status.zones.iter().filter_map(|zone| Some(total_bytes - zone.chunks?.bytes)).sum();
    // The sizes do not show the work if one is unknown, or if all zones lack equally much.
    let sizes_show_work = size_difference > 0 && status.zones.iter().all(|zone| zone.chunks.is_some());
    let bytes_left = if sizes_show_work { Some(size_difference) } else { recently_degraded_bytes(status) };
    status.repair.bytes_left = Some(bytes_left.unwrap_or(size_difference));
    status.repair.seconds_left = bytes_left.zip(status.repair.bytes_per_second).map(|(left, rate)| left.div_ceil(rate));
}

/// The status of an additional database, and whether that database is available.
async fn status_of_additional(admin: &Admin, database: &Database) -> (api::StoreStatus, bool) {
    let was_available = database.store.outage().is_none();
    let reason = if database.is_ready() { None } else { Some(why_not_ready(admin, database)) };
    let wait = if was_available { CATALOG_TIMEOUT } else { Duration::ZERO };
    let status = status_of(admin, database, reason, wait).await;
    (status, was_available && database.store.outage().is_none())
}

/// Adds what this gateway still knows of an unavailable database. Without their catalog, its zones have no meaningful state.
fn merge_unavailable(all: &mut api::StoreStatus, number: usize, additional: api::StoreStatus) {
    let known = all.zones.iter().zip(additional.zones).map(|(zone, other)| api::Zone {
        chunks: other.chunks.or(Some(api::Chunks { count: 0, bytes: 0, free_bytes: None })),
        chunks_reason: None,
        notices: Vec::new(),
        missing_volumes: other.missing_volumes,
        quarantined_volumes: other.quarantined_volumes,
        drains: other.drains,
        ..zone.clone()
    });
    let additional = api::StoreStatus {
        reason: Some("it is unavailable, and the state of its data is unknown".to_owned()),
        zones: known.collect(),
        verdict: additional.verdict.map(losses::without_figures),
        repair: api::Repair { known: false, ..additional.repair },
        ..additional
    };
    merge(all, number, additional);
    all.unavailable_databases.push(number);
}

/// The bytes that repair has left, according to a recent verdict. This is the fallback for the zones' sizes, because a zone that
/// repair saturates may not report its size in time.
fn recently_degraded_bytes(status: &api::StoreStatus) -> Option<u64> {
    let verdict = status.verdict?;
    let bytes = verdict.figures?.degraded.bytes;
    let is_recent = verdict.age_seconds <= FIGURES_AGE_MAX.as_secs();
    let are_zones_online = status.zones.iter().all(|zone| zone.phase.is_online());
    if is_recent && are_zones_online && bytes > 0 { Some(bytes) } else { None }
}

/// Adds another database's drains. A drain is done only if every database lists it as done.
fn merge_drains(all: &mut Vec<api::Drain>, mut others: Vec<api::Drain>) {
    for drain in all.iter_mut() {
        let Some(index) = others.iter().position(|other| other.server == drain.server) else {
            drain.done = false;
            continue;
        };
        let other = others.remove(index);
        drain.done &= other.done;
        drain.volumes_left += other.volumes_left;
        drain.bytes_left += other.bytes_left;
    }
    all.extend(others.into_iter().map(|other| api::Drain { done: false, ..other }));
}

fn largest_size(zones: &[api::Zone]) -> u64 {
    zones.iter().filter_map(|zone| Some(zone.chunks?.bytes)).max().unwrap_or(0)
}

/// Adds the status of an additional database to that of the first.
fn merge(all: &mut api::StoreStatus, number: usize, additional: api::StoreStatus) {
    let prefixed = |message: &str| format!("catalog database {number}: {message}");
    all.notices.extend(additional.reason.iter().map(|reason| prefixed(&format!("its buckets do not accept writes: {reason}"))));
    all.promotion_gates.extend(additional.promotion_gates);
    for (zone, other) in all.zones.iter_mut().zip(additional.zones) {
        if zone.phase == ZonePhase::Serving {
            zone.phase = other.phase;
        }
        zone.chunks = zone.chunks.zip(other.chunks).map(|(one, other)| api::Chunks {
            count: one.count + other.count,
            bytes: one.bytes + other.bytes,
            free_bytes: one.free_bytes.or(other.free_bytes),
        });
        zone.chunks_reason = zone.chunks_reason.take().or_else(|| other.chunks_reason.as_deref().map(prefixed));
        zone.notices.extend(other.notices.iter().map(|notice| prefixed(notice)));
        zone.takes_writes &= other.takes_writes;
        zone.takes_reads &= other.takes_reads;
        zone.is_full |= other.is_full;
        zone.rebuild = zone.rebuild.or(other.rebuild);
        zone.missing_volumes.extend(other.missing_volumes);
        zone.quarantined_volumes.extend(other.quarantined_volumes);
        for slow in other.slow_disks {
            if !zone.slow_disks.iter().any(|known| known.disk == slow.disk && known.operation == slow.operation) {
                zone.slow_disks.push(slow);
            }
        }
        merge_drains(&mut zone.drains, other.drains);
    }
    let lags = all.catalog_time_lag_seconds.into_iter().chain(additional.catalog_time_lag_seconds);
    all.catalog_time_lag_seconds = lags.max_by_key(|lag| lag.unsigned_abs());
    all.verdict = all.verdict.zip(additional.verdict).map(|(one, other)| losses::merge(one, other));
    let repair = &mut all.repair;
    let other = additional.repair;
    repair.known &= other.known;
    repair.rebuilding |= other.rebuilding;
    repair.incomplete_blobs += other.incomplete_blobs;
    repair.copies_made += other.copies_made;
    repair.copied_bytes += other.copied_bytes;
    repair.copies_failed += other.copies_failed;
    repair.chunks_without_copy += other.chunks_without_copy;
    repair.wrong_versions += other.wrong_versions;
    repair.damage_found += other.damage_found;
    repair.damage_waiting += other.damage_waiting;
    repair.damage_cleared += other.damage_cleared;
}

fn slow_disks(database: &Database, zone: ZoneIndex, path: &str) -> Vec<api::SlowDisk> {
    let zones = database.store.replicator().zones();
    let described = zones.slow_disks(zone).into_iter().map(|slow| api::SlowDisk {
        disk: if zones.are_local_disks() { path.to_owned() } else { slow.disk },
        operation: if slow.operation == Operation::Write { "write" } else { "read" }.to_owned(),
        time_ms: slow.time.as_millis() as u64,
        usual_ms: slow.usual.as_millis() as u64,
    });
    described.collect()
}

/// Returns the state of each zone, without what only the catalog knows, and the zones that are full.
async fn zones_of(admin: &Admin, database: &Database) -> (Vec<api::Zone>, ZoneSet) {
    let status = database.store.status();
    let mut zones = Vec::new();
    let mut full = space::full_zones(database);
    let usages = futures::future::join_all(ZoneIndex::ALL.map(|index| chunks(database, index))).await;
    for ((index, (name, path)), usage) in ZoneIndex::ALL.into_iter().zip(&admin.config.zone_locations).zip(usages) {
        let (chunks, chunks_reason) = match usage {
            Ok(chunks) => (Some(chunks), None),
            Err(reason) => (None, Some(reason)),
        };
        let health = &status.zones[index.get()];
        let is_open = health.incarnation.is_some();
        let phase = database.backend.phase(index);
        // The circuit breaker does not show this until a write has been attempted.
        let is_unwritable = matches!(phase, api::ZonePhase::Unproven { .. } | api::ZonePhase::Unreachable { .. });
        let free_bytes = chunks.and_then(|chunks| chunks.free_bytes);
        if free_bytes.is_some_and(|free| free == 0 || (health.is_full && free < FREE_BYTES_MIN)) {
            full = full.with(index);
        }

        let is_read_only = database.backend.is_read_only(index);
        zones.push(api::Zone {
            name: name.to_string(),
            path: path.clone(),
            incarnation: database.backend.incarnation(index),
            phase,
            chunks,
            chunks_reason,
            kept_aside: database.backend.slots[index.get()].kept_aside(),
            notices: database.backend.notices(index),
            has_corrupt_catalog: false,
            awaits_tls: database.backend.awaits_tls(index),
            takes_writes: is_open && health.writes_pass && !is_unwritable && !full.contains(index),
            takes_reads: (is_open || is_read_only) && health.reads_pass,
            is_full: is_open && (health.is_full || full.contains(index)),
            is_read_only,
            opening: database.backend.opening(index),
            rebuild: None,
            drains: database.backend.drains(index),
            missing_volumes: database.backend.missing_volumes(index),
            quarantined_volumes: database.backend.quarantined_volumes(index),
            slow_disks: slow_disks(database, index, path),
        });
    }
    (zones, full)
}

/// The status of one database. `reason` says why it is not ready, if the caller knows. `wait` is the deadline for the catalog.
async fn status_of(admin: &Admin, database: &Database, reason: Option<String>, wait: Duration) -> api::StoreStatus {
    let (mut zones, full) = zones_of(admin, database).await;
    let verdict = database.store.replicator().verdict_within(wait);
    let wrong_versions = database.audits.wrong_versions(wait);
    let (mut backlog, verdict, wrong_versions, catalog_time_lag_seconds) =
        tokio::join!(backlog(database, wait), verdict, wrong_versions, catalog_time_lag(database, wait));
    if verdict.is_healthy()
        && verdict.has_losses
        && let Some(backlog) = &mut backlog
    {
        // Repair has nothing left to do. The blobs that are still listed as under-replicated are lost, and either the loss is
        // accepted or nothing needs them.
        backlog.refilling = ZoneSet::EMPTY;
        backlog.incomplete_blobs = 0;
    }
    for (index, zone) in ZoneIndex::ALL.into_iter().zip(&mut zones) {
        zone.notices.extend(losses::zone_notices(&verdict, index));
        zone.has_corrupt_catalog = losses::has_corrupt_catalog(&verdict, index);
    }
    if let Some(backlog) = backlog {
        mark_rebuilding(database, &mut zones, backlog);
    }
    let repair = repair(&database.store, backlog, verdict.unreadable_chunks(), wrong_versions);
    let gate = super::gate::of(database);
    let is_blocked = gate.as_ref().is_some_and(|gate| gate.blocked.is_some());
    let reason = match reason {
        Some(reason) => Some(reason),
        None if is_blocked => Some("the catalog has no primary, so writes wait and then fail".to_owned()),
        None => space::shortage(admin, database, full),
    };
    let store = database.backend.store().to_string();
    api::StoreStatus {
        store,
        ready: reason.is_none(),
        reason,
        notices: Vec::new(),
        zones,
        repair,
        verdict: Some(losses::verdict(&verdict)),
        catalog_time_lag_seconds,
        erasure_coding: None,
        promotion_gates: gate.into_iter().collect(),
        quorums: Vec::new(),
        unavailable_databases: Vec::new(),
    }
}

/// Marks the online zones that repair is still scanning or refilling.
fn mark_rebuilding(database: &Database, zones: &mut [api::Zone], backlog: Backlog) {
    let fullest = largest_size(zones);
    // A zone within 1 % of the largest one lacks only stragglers.
    let complete_bytes_min = fullest - fullest / 100;
    for (index, zone) in ZoneIndex::ALL.into_iter().zip(zones) {
        let is_smaller = zone.chunks.is_none_or(|chunks| chunks.bytes < complete_bytes_min);
        let lacks_data = backlog.scanning.contains(index) || (is_smaller && backlog.refilling.contains(index));
        if database.backend.is_online(index) && lacks_data {
            zone.rebuild = Some(api::Rebuild::default());
        }
    }
}

/// How many seconds the database's catalog time is behind the wall clock (T1).
async fn catalog_time_lag(database: &Database, wait: Duration) -> Option<i64> {
    let catalog = tokio::time::timeout(wait, database.catalog.time()).await.ok()?.ok()?;
    let now = Now { catalog, wall: wall_time() };
    Some(now.lag().as_secs().cast_signed() - now.lead().as_secs().cast_signed())
}

async fn chunks(database: &Database, zone: ZoneIndex) -> Result<api::Chunks, String> {
    match tokio::time::timeout(USAGE_TIMEOUT, database.backend.slots[zone.get()].usage()).await {
        Ok(Ok(usage)) => Ok(api::Chunks { count: usage.chunks, bytes: usage.bytes, free_bytes: usage.free_bytes }),
        Ok(Err(cairn_zone::ZoneError::Offline(reason))) => Err(reason),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err("timed out".to_owned()),
    }
}

/// The work that repair has left.
#[derive(Clone, Copy)]
struct Backlog {
    /// The zones whose lost copies are still being searched for.
    scanning: ZoneSet,
    /// The zones that have lost their data and that this gateway has not seen complete since.
    refilling: ZoneSet,
    incomplete_blobs: u64,
}

/// Queries the catalog for a rebuild in progress and for under-replicated blobs (B2).
///
/// Repair's own count is only as fresh as its last scan. Before the first scan, or just after a zone has lost its data, it would
/// report nothing to repair, and an administrator might take the next zone offline.
async fn backlog(database: &Database, wait: Duration) -> Option<Backlog> {
    let incomplete = |zones, limit| database.catalog.incomplete_blobs(ListIncomplete { zones, from: None, limit });
    let query = async {
        let view = database.catalog.zones().await.ok()?;
        let incomplete_blobs = incomplete(ZoneSet::ALL, INCOMPLETE_COUNTED_MAX).await.ok()?.blobs.len() as u64;
        let mut scanning = ZoneSet::EMPTY;
        let mut refilling = ZoneSet::EMPTY;
        for ((index, zone), rebuilt) in ZoneIndex::ALL.into_iter().zip(&view.zones).zip(&database.backend.rebuilt) {
            if zone.rebuild.is_some() {
                scanning = scanning.with(index);
                continue;
            }
            // The first incarnation has never lost its data.
            let last_complete = rebuilt.load(Ordering::Relaxed).max(1);
            if zone.incarnation.0 <= last_complete {
                continue;
            }
            // The scan for lost copies ends long before the copying does, so check whether the zone still lacks a blob.
            let lacking = incomplete(ZoneSet::EMPTY.with(index), 1).await.ok()?;
            if lacking.blobs.is_empty() {
                rebuilt.store(zone.incarnation.0, Ordering::Relaxed);
            } else {
                refilling = refilling.with(index);
            }
        }
        Some(Backlog { scanning, refilling, incomplete_blobs })
    };
    tokio::time::timeout(wait, query).await.ok().flatten()
}

fn repair(store: &Store, backlog: Option<Backlog>, chunks_without_copy: u64, wrong_versions: u64) -> api::Repair {
    let counts = store.jobs().counts();
    api::Repair {
        known: backlog.is_some(),
        rebuilding: backlog.is_some_and(|backlog| !backlog.scanning.is_empty()),
        incomplete_blobs: backlog.map_or(0, |backlog| backlog.incomplete_blobs),
        copies_made: counts[repair::COPIES_REPAIRED],
        copied_bytes: counts[repair::BYTES_REPAIRED],
        copies_failed: counts[repair::REPAIRS_FAILED],
        chunks_without_copy,
        wrong_versions,
        damage_waiting: store.status().corruption_reports,
        damage_found: store.counters().damage_found.load(Ordering::Relaxed),
        damage_cleared: counts[repair::CORRUPT_COPIES_CLEARED],
        bytes_left: None,
        seconds_left: None,
        bytes_per_second: None,
        limit_bytes_per_second: None,
        paused: store.jobs().statuses().iter().any(|job| job.name == "repair" && job.state == JobState::Paused),
    }
}
