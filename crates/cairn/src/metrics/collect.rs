//! Collects the metrics for one scrape.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cairn_admin_api::{self as api, ZonePhase};
use cairn_admin_server::{Admin, Database, Services, TenantNames, zone_status};
use cairn_catalog::CatalogLoad;
use cairn_console::sso::SignOnCounts;
use cairn_metrics::Exposition;
use cairn_remote::{delivery_counters, import_counters};
use cairn_replica::replicator::Counters;
use cairn_s3::S3Service;
use cairn_s3::observe::BucketCounts;
use cairn_store::StoreStatus;
use cairn_store::jobs::{Counter, Counts, JobState, JobStatus, collector, compact, deletion, lifecycle, scrub};
use cairn_store::storage_classes::ClassUsage;
use cairn_store::undo::counters as undo;
use cairn_types::records::StorageClass;
use cairn_types::records::UsageRecord;
use cairn_types::{BucketName, TenantId, ZoneIndex};
use tokio::time::Instant;

#[allow(clippy::wildcard_imports, reason = "this module reports every family")]
use super::families::*;
use super::process::Process;
use crate::logging::{self, Log};
use crate::placement::PlacementCheck;
use crate::tls::Reloadable;

/// The label for all buckets without their own metrics. It is not a valid bucket name.
const OTHER_BUCKETS: &str = "_other";
/// Histograms record microseconds.
const MICROSECONDS: u32 = 1_000_000;
/// The deadline for querying the usage of all buckets. Most other catalog queries of a scrape use it too.
const USAGE_TIMEOUT: Duration = Duration::from_secs(3);
/// The deadline for the names of the tenants whose commits wait.
const TENANT_NAMES_TIMEOUT: Duration = Duration::from_secs(1);
/// The values of the `state` label.
const STATES: [&str; 9] =
    ["opening", "catching_up", "rebuilding", "voting", "away", "refused", "serving", "unreachable", "unproven"];

/// Returns all metrics that are available now, in Prometheus's text format.
pub async fn collect(
    admin: &Arc<Admin>,
    service: Option<&S3Service>,
    certificates: &[Arc<dyn Reloadable>],
    sign_ons: &SignOnCounts,
) -> String {
    let mut text = Exposition::new();
    text.family(&INFO).sample(&[env!("CARGO_PKG_VERSION")], 1);
    text.single(&READY, u8::from(admin.readiness().is_ok() && admin.space_shortage().is_none()));
    text.single(&VAULT_WAITING, u8::from(admin.is_waiting_for_vault()));
    text.single(&MANIFEST_FAILURES, crate::manifests::startup::failed_buckets());
    let vault = admin.vault_check().map(|check| check.state);
    text.family(&VAULT_FAILING)
        .sample(&["rejected"], u8::from(vault == Some(api::VaultState::Rejected)))
        .sample(&["unavailable"], u8::from(vault == Some(api::VaultState::Unavailable)));
    if let Some(service) = service {
        requests(&mut text, service);
    }
    text.single(&LOG_DROPPED, logging::health().dropped[Log::Access as usize]);
    logging::expose(&mut text);
    tls(&mut text, certificates);
    text.single(&ADMIN_REFUSED, admin.refused_requests());
    text.family(&SIGN_ONS)
        .sample(&["succeeded"], sign_ons.succeeded.get())
        .sample(&["refused"], sign_ons.refused.get())
        .sample(&["failed"], sign_ons.failed.get());
    promotion_gates(&mut text, &cairn_admin_server::promotion_gates(admin).await);
    if let Ok(services) = admin.services() {
        audit_trail(&mut text, services);
        if let Some(service) = service {
            buckets(&mut text, service, services).await;
        }
        if let Ok(status) = zone_status(admin).await {
            let stores: Vec<_> = services.databases().map(|database| database.store.status()).collect();
            zones(&mut text, services, &status, &stores);
            catalog(&mut text, services);
            quorums(&mut text, &status.quorums);
            load(&mut text, services).await;
            review(&mut text, services).await;
            shards(&mut text, services).await;
            backups(&mut text, admin, services).await;
            if let Some(lag) = status.catalog_time_lag_seconds {
                text.single(&CATALOG_TIME_LAG, lag);
            }
            repair(&mut text, &status.repair);
            if let Some(found) = status.verdict {
                verdict(&mut text, found);
            }
            jobs(&mut text, services);
            storage_classes(&mut text, services, status.erasure_coding.unwrap_or_default());
            data_path(&mut text, services, &stores);
        }
    }
    if let Some(process) = Process::read() {
        self::process(&mut text, &process);
    }
    text.finish()
}

/// Returns the placement of a clustered store. It is separate, so that its queries do not add to the time of the others.
pub async fn placement(check: Option<&Arc<PlacementCheck>>) -> String {
    let Some(check) = check else { return String::new() };
    let found = check.recent().await;
    let mut text = Exposition::new();
    text.family(&PLACEMENT)
        .sample(&["shared_datacentre"], found.shared_datacentres.len())
        .sample(&["shared_host"], found.shared_hosts.len())
        .sample(&["unknown"], found.unknown.len());
    text.finish()
}

fn requests(text: &mut Exposition, service: &S3Service) {
    let metrics = service.metrics();
    // Operations without any request get no series, since most of them are never used.
    let used = || metrics.operations().filter(|(_, counts)| counts.outcomes.each().any(|(_, count)| count > 0));
    let mut samples = text.family(&S3_REQUESTS);
    for (operation, counts) in used() {
        for (status, count) in counts.outcomes.each() {
            samples.sample(&[operation, status], count);
        }
    }
    let mut samples = text.family(&S3_TIMES);
    for (operation, counts) in used() {
        samples.histogram(&[operation], &counts.times.snapshot(), MICROSECONDS);
    }
    let mut samples = text.family(&S3_RECEIVED);
    for (operation, counts) in used() {
        samples.sample(&[operation], counts.received_bytes.get());
    }
    let mut samples = text.family(&S3_SENT);
    for (operation, counts) in used() {
        samples.sample(&[operation], counts.sent_bytes.get());
    }
    text.single(&S3_RUNNING, service.running());
    text.single(&S3_SLOWED_DOWN, metrics.slowed_down.get());
    text.single(&S3_WAITING, service.waiting());
    text.single(&S3_BODY_MEMORY, service.body_bytes());
    let mut samples = text.family(&S3_TIMEOUTS);
    for (waited_for, count) in metrics.timeouts() {
        samples.sample(&[waited_for], count);
    }
    text.single(&S3_BROKEN_OFF, metrics.aborted_responses.get());
    text.single(&S3_CONNECTIONS_REFUSED, metrics.connections_refused.get());
    text.single(&S3_PROXY_PROTOCOL_REJECTED, metrics.proxy_protocol_rejected.get());
    text.single(&S3_HANDSHAKES_FAILED, metrics.handshakes_failed.get());
    text.single(&S3_CONNECTIONS, metrics.connections());
}

fn audit_trail(text: &mut Exposition, services: &Services) {
    let lines = services.server_logs.counts();
    text.single(&BUCKET_LOG_LINES, lines.delivered.get());
    text.family(&BUCKET_LOG_LOST).sample(&["refused"], lines.refused.get()).sample(&["memory"], lines.overflowed.get());
    text.single(&BUCKET_LOG_CAPPED, lines.capped.get());
    text.single(&BUCKET_LOG_LAG, services.server_logs.lag().as_secs());
    text.single(&HISTORY_LOST, services.first.store.jobs().counts()[cairn_store::history::ENTRIES_LOST]);
}

fn tls(text: &mut Exposition, certificates: &[Arc<dyn Reloadable>]) {
    let all: Vec<_> = certificates.iter().map(|certificates| certificates.status()).collect();
    let mut samples = text.family(&TLS_RELOADS);
    for status in &all {
        let listener = status.name.as_str();
        samples.sample(&[listener, "replaced"], status.replaced).sample(&[listener, "failed"], status.failed);
    }
    let mut samples = text.family(&TLS_STALE);
    for status in &all {
        samples.sample(&[&status.name], u8::from(status.is_stale));
    }
    let mut samples = text.family(&TLS_NOT_BEFORE);
    for status in &all {
        if let Some(not_before) = status.not_before_seconds {
            samples.sample(&[&status.name], not_before);
        }
    }
    let mut samples = text.family(&TLS_NOT_AFTER);
    for status in &all {
        if let Some(not_after) = status.not_after_seconds {
            samples.sample(&[&status.name], not_after);
        }
    }
}

/// Reads the tenants' names, or returns none after an error or at the deadline. The scrape must succeed without a catalog
/// primary, so that it can report that there is none.
async fn tenant_names(services: &Services, tenants: Vec<TenantId>, until: Instant) -> TenantNames {
    let names = tokio::time::timeout_at(until, TenantNames::read(&services.first.store, tenants)).await;
    names.ok().and_then(Result::ok).unwrap_or_default()
}

async fn buckets(text: &mut Exposition, service: &S3Service, services: &Services) {
    let table = &service.metrics().buckets;
    // A tenant name may have been reused. Buckets with the same labels are then summed, because a series may appear only once.
    let mut counted: BTreeMap<(String, String), Vec<&BucketCounts>> = BTreeMap::new();
    let mut used = BTreeMap::new();
    let until = Instant::now() + USAGE_TIMEOUT;
    let entries: Vec<_> = table.each().collect();
    let tenants = entries.iter().map(|(tenant, ..)| *tenant).collect();
    let names = tenant_names(services, tenants, until).await;
    for (tenant, bucket, counts) in entries {
        let series = (names.known(tenant), bucket.to_string());
        used.entry(series.clone()).or_insert((tenant, bucket));
        counted.entry(series).or_default().push(counts);
    }
    let held = usages(services, used, until).await;
    counted.entry((String::new(), OTHER_BUCKETS.to_owned())).or_default().push(table.other());
    let sum = |all: &[&BucketCounts], of: fn(&BucketCounts) -> u64| all.iter().map(|counts| of(counts)).sum::<u64>();
    let mut samples = text.family(&BUCKET_REQUESTS);
    for ((tenant, bucket), all) in &counted {
        for (index, status) in cairn_s3::observe::OUTCOMES.into_iter().enumerate() {
            let count: u64 = all.iter().filter_map(|counts| counts.outcomes.each().nth(index)).map(|(_, count)| count).sum();
            samples.sample(&[tenant, bucket, status], count);
        }
    }
    let mut samples = text.family(&BUCKET_RECEIVED);
    for ((tenant, bucket), all) in &counted {
        samples.sample(&[tenant, bucket], sum(all, |counts| counts.received_bytes.get()));
    }
    let mut samples = text.family(&BUCKET_SENT);
    for ((tenant, bucket), all) in &counted {
        samples.sample(&[tenant, bucket], sum(all, |counts| counts.sent_bytes.get()));
    }
    let mut samples = text.family(&BUCKET_OBJECTS);
    for ((tenant, bucket), usage) in &held {
        samples.sample(&[tenant, bucket], usage.objects);
    }
    let mut samples = text.family(&BUCKET_BYTES);
    for ((tenant, bucket), usage) in &held {
        samples.sample(&[tenant, bucket], usage.total_bytes());
    }
}

/// Returns the usage of each bucket that responds in time. An unavailable database does not block the others.
async fn usages<Series: Ord + Send>(
    services: &Services,
    used: BTreeMap<Series, (TenantId, &BucketName)>,
    until: Instant,
) -> BTreeMap<Series, UsageRecord> {
    let names: Vec<_> = used.values().map(|(tenant, name)| (*tenant, (*name).clone())).collect();
    let Ok(Ok(ids)) = tokio::time::timeout_at(until, services.first.store.bucket_ids_by_name(&names)).await else {
        return BTreeMap::new();
    };
    let mut reads = Vec::new();
    for (number, store) in services.stores.all().iter().enumerate() {
        let own: Vec<_> = ids.iter().flatten().copied().filter(|id| id.database() == number).collect();
        reads.push(tokio::time::timeout_at(until, async move { store.if_available(Box::pin(store.usages(&own))).await }));
    }
    let mut by_id: BTreeMap<_, UsageRecord> = BTreeMap::new();
    for response in futures::future::join_all(reads).await {
        let Ok(Ok(usages)) = response else { continue };
        by_id.extend(usages);
    }
    let mut by_series = BTreeMap::new();
    for (series, id) in used.into_keys().zip(ids) {
        if let Some(id) = id
            && let Some(usage) = by_id.get(&id)
        {
            by_series.insert(series, *usage);
        }
    }
    by_series
}

fn state(phase: &ZonePhase) -> &'static str {
    match phase {
        ZonePhase::Opening => "opening",
        ZonePhase::CatchingUp { .. } => "catching_up",
        ZonePhase::Rebuilding { .. } => "rebuilding",
        ZonePhase::Voting => "voting",
        ZonePhase::Away { .. } => "away",
        ZonePhase::Refused { .. } => "refused",
        ZonePhase::Serving => "serving",
        ZonePhase::Unreachable { .. } => "unreachable",
        ZonePhase::Unproven { .. } => "unproven",
    }
}

fn zones(text: &mut Exposition, services: &Services, status: &api::StoreStatus, stores: &[StoreStatus]) {
    let zones = &status.zones;
    let mut samples = text.family(&ZONE_STATE);
    for zone in zones {
        for each in STATES {
            samples.sample(&[&zone.name, each], u8::from(each == state(&zone.phase)));
        }
    }
    let mut each = |family, value: &dyn Fn(&api::Zone) -> Option<u64>| {
        let mut samples = text.family(family);
        for zone in zones {
            if let Some(value) = value(zone) {
                samples.sample(&[&zone.name], value);
            }
        }
    };
    each(&ZONE_INCARNATION, &|zone| Some(zone.incarnation));
    each(&ZONE_TAKES_WRITES, &|zone| Some(zone.takes_writes.into()));
    each(&ZONE_TAKES_READS, &|zone| Some(zone.takes_reads.into()));
    each(&ZONE_REBUILDING, &|zone| Some((zone.rebuild.is_some() || matches!(zone.phase, ZonePhase::Rebuilding { .. })).into()));
    each(&ZONE_OPENING, &|zone| Some((zone.opening.is_some() || zone.phase == ZonePhase::Opening).into()));
    each(&ZONE_UNCHECKED, &|zone| Some(zone.opening.map_or(0, |of| of.total_segments.saturating_sub(of.checked_segments))));
    each(&ZONE_READ_ONLY, &|zone| Some(zone.is_read_only.into()));
    each(&ZONE_DRAINING, &|zone| Some(zone.drains.iter().map(|drain| drain.volumes_left).sum()));
    each(&ZONE_CHUNKS, &|zone| zone.chunks.map(|chunks| chunks.count));
    each(&ZONE_STORED, &|zone| zone.chunks.map(|chunks| chunks.bytes));
    each(&ZONE_FREE, &|zone| zone.chunks.and_then(|chunks| chunks.free_bytes));

    zone_operations(text, services, zones);
    let mut samples = text.family(&ZONE_UNANSWERED);
    for (index, zone) in zones.iter().enumerate() {
        samples.sample(&[&zone.name], total(stores, |status| status.zones[index].write_bytes));
    }
    let mut samples = text.family(&ZONE_SLOW_DISK);
    for zone in zones {
        for slow in &zone.slow_disks {
            samples.sample(&[&zone.name, &slow.disk, &slow.operation], 1_u64);
        }
    }
    let mut samples = text.family(&ZONE_UNSUPPORTED);
    for (index, zone) in ZoneIndex::ALL.into_iter().zip(zones) {
        samples.sample(&[&zone.name], services.first.backend.unsupported_servers(index) as u64);
    }
    let mut samples = text.family(&ZONE_AWAITS_TLS);
    for zone in zones {
        samples.sample(&[&zone.name], u8::from(zone.awaits_tls));
    }
    let mut samples = text.family(&ZONE_VOLUMES);
    for zone in zones {
        samples.sample(&[&zone.name, "missing"], zone.missing_volumes.len() as u64);
        samples.sample(&[&zone.name, "quarantined"], zone.quarantined_volumes.len() as u64);
    }
    let Some(log) = services.first.backend.log() else { return };
    let statistics = log.statistics();
    let mut samples = text.family(&ZONE_LAG);
    for (zone, index) in zones.iter().zip(ZoneIndex::ALL) {
        samples.sample(&[&zone.name], statistics.lag_batches(index));
    }
    let mut samples = text.family(&ZONE_SYNCS);
    for (zone, counts) in zones.iter().zip(&statistics.zones) {
        samples.histogram(&[&zone.name], &counts.syncs.snapshot(), MICROSECONDS);
    }
}

/// The chunk writes and reads of each zone, summed over the catalog databases.
fn zone_operations(text: &mut Exposition, services: &Services, zones: &[api::Zone]) {
    let mut operations = services.first.store.zone_operations();
    for database in &services.additional {
        for (all, counts) in operations.as_flattened_mut().iter_mut().zip(database.store.zone_operations().as_flattened()) {
            all.times.add(&counts.times);
            all.bytes += counts.bytes;
            all.failed += counts.failed;
            all.abandoned += counts.abandoned;
        }
    }
    let counted = || {
        zones.iter().zip(&operations).flat_map(|(zone, counts)| {
            ["write", "read"].into_iter().zip(counts).map(move |(operation, counts)| (zone.name.as_str(), operation, counts))
        })
    };
    let mut samples = text.family(&ZONE_TIMES);
    for (zone, operation, counts) in counted() {
        samples.histogram(&[zone, operation], &counts.times, MICROSECONDS);
    }
    let mut samples = text.family(&ZONE_BYTES);
    for (zone, operation, counts) in counted() {
        samples.sample(&[zone, operation], counts.bytes);
    }
    let mut samples = text.family(&ZONE_FAILED);
    for (zone, operation, counts) in counted() {
        samples.sample(&[zone, operation, "failed"], counts.failed).sample(&[zone, operation, "abandoned"], counts.abandoned);
    }
}

fn promotion_gates(text: &mut Exposition, gates: &[api::PromotionGate]) {
    let mut samples = text.family(&CATALOG_GATE_PROTECTS);
    for (number, gate) in gates.iter().enumerate() {
        let protects = gate.state == api::PromotionGateState::Protected;
        if protects || gate.state == api::PromotionGateState::Unprotected {
            samples.sample(&[&number.to_string()], u8::from(protects));
        }
    }
    let mut samples = text.family(&CATALOG_GATE_BLOCKED);
    for (number, gate) in gates.iter().enumerate().filter(|(_, gate)| gate.server.is_some() || gate.blocked.is_some()) {
        samples.sample(&[&number.to_string()], u8::from(gate.blocked.is_some()));
    }
}

fn quorums(text: &mut Exposition, quorums: &[api::Quorum]) {
    let mut each = |family, value: &dyn Fn(&api::Quorum) -> Option<usize>| {
        let mut samples = text.family(family);
        for quorum in quorums {
            let kind = match quorum.kind {
                api::QuorumKind::Postgresql => "postgresql",
                api::QuorumKind::Etcd => "etcd",
                api::QuorumKind::Watchers => "watchers",
            };
            if let Some(value) = value(quorum) {
                samples.sample(&[&quorum.database.to_string(), kind], value);
            }
        }
    };
    each(&CATALOG_QUORUM_KNOWN, &|quorum| Some(quorum.members.is_some().into()));
    each(&CATALOG_QUORUM_MISSING, &api::Quorum::missing);
}

fn catalog(text: &mut Exposition, services: &Services) {
    text.single(&CATALOG_PRIMARY, u8::from(services.has_primaries()));
    let is_disabled = services.databases().any(|database| database.backend.standby_reads_disabled().is_some());
    text.single(&CATALOG_STANDBY_READS_DISABLED, u8::from(is_disabled));
    let divergences: Vec<_> = services.databases().map(|database| database.backend.divergence()).collect();
    text.single(&CATALOG_HELD, u8::from(divergences.iter().any(|divergence| !divergence.holders.is_empty())));
    text.single(&CATALOG_SERVERS_AHEAD, divergences.iter().map(|divergence| divergence.too_far_ahead.len() as u64).sum::<u64>());
    let Some(log) = services.first.backend.log() else { return };
    let statistics = log.statistics();
    text.family(&CATALOG_COMMANDS).histogram(&[], &statistics.batch_commands.snapshot(), 1);
    text.family(&CATALOG_BYTES).histogram(&[], &statistics.batch_bytes.snapshot(), 1);
    text.single(&CATALOG_APPENDED, statistics.appended_bytes.get());
    text.single(&CATALOG_BATCH, statistics.last_batch.get());
    text.single(&CATALOG_KEPT, log.kept_batches());
    text.single(&CATALOG_EPOCH, log.epoch());
}

async fn load(text: &mut Exposition, services: &Services) {
    let mut load = CatalogLoad::default();
    services.databases().for_each(|database| database.catalog.add_load(&mut load));
    let tenants = load.waiting.keys().copied().collect();
    let names = tenant_names(services, tenants, Instant::now() + TENANT_NAMES_TIMEOUT).await;
    let mut waiting = BTreeMap::from([("default".to_owned(), 0)]);
    for (tenant, count) in load.waiting {
        *waiting.entry(names.known(tenant)).or_default() += count;
    }
    let mut samples = text.family(&COMMITS_WAITING);
    for (tenant, count) in &waiting {
        samples.sample(&[tenant], *count);
    }
    let mut samples = text.family(&COMMIT_TIMES);
    samples.histogram(&["queued"], &load.queue_times, MICROSECONDS);
    samples.histogram(&["running"], &load.commit_times, MICROSECONDS);
    let mut samples = text.family(&POOL_WAITS);
    samples.histogram(&["read"], &load.read_waits, MICROSECONDS);
    samples.histogram(&["write"], &load.write_waits, MICROSECONDS);
    text.single(&COMMITS_LIMIT, load.running_max);
    text.single(&CONNECTION_ATTEMPTS, load.connection_attempts);
    text.single(&LEASE_LAPSES, load.lease_lapses);
    text.single(&STANDBY_REWINDS, load.standby_repairs.unwrap_or_default().rewinds);
    let mut samples = text.family(&STUCK_STANDBYS);
    if let Some(stuck) = load.standby_repairs.and_then(|repairs| repairs.stuck) {
        samples.sample(&["waiting"], stuck.all - stuck.kept);
        samples.sample(&["kept"], stuck.kept);
    }
}

/// Reports whether any catalog database needs a review. "No" is reported only if every database has responded.
async fn review(text: &mut Exposition, services: &Services) {
    let queries: Vec<_> = with_primary(services).map(|database| database.catalog.generations()).collect();
    if let Ok(Ok(all)) = tokio::time::timeout(USAGE_TIMEOUT, futures::future::try_join_all(queries)).await {
        let differs = with_primary(services).any(|database| database.backend.differs_from_catalog());
        let is_needed = differs || all.iter().any(cairn_catalog::Generations::has_unreviewed_loss);
        let is_complete = all.len() == services.databases().count();
        if is_needed || is_complete {
            text.single(&CATALOG_NEEDS_REVIEW, u8::from(is_needed));
        }
    }
}

/// The databases whose queries do not wait for a failover.
fn with_primary(services: &Services) -> impl Iterator<Item = &Database> {
    services.databases().filter(|database| database.backend.has_primary() && database.store.outage().is_none())
}

/// The availability of the additional databases, and what a restore has done to the names of their buckets.
async fn shards(text: &mut Exposition, services: &Services) {
    let mut samples = text.family(&CATALOG_DATABASE_AVAILABLE);
    for (number, store) in services.stores.all().iter().enumerate().skip(1) {
        samples.sample(&[&number.to_string()], u8::from(store.outage().is_none()));
    }
    let (unreconciled_databases, unreachable_buckets) = if services.additional.is_empty() {
        (0, 0)
    } else {
        if !services.first.backend.has_primary() {
            return;
        }
        let reads = futures::future::try_join(services.stores.unreconciled(), services.stores.unreachable_buckets());
        let Ok(Ok((databases, buckets))) = tokio::time::timeout(USAGE_TIMEOUT, Box::pin(reads)).await else { return };
        (databases.len(), buckets.len())
    };
    text.single(&UNRECONCILED_DATABASES, unreconciled_databases);
    // A count of 0 proves nothing while a database is unavailable.
    if unreachable_buckets > 0 || services.stores.unavailable().is_empty() {
        text.single(&UNREACHABLE_BUCKETS, unreachable_buckets);
    }
}

async fn backups(text: &mut Exposition, admin: &Admin, services: &Services) {
    let of_catalog = async {
        if services.first.backend.log().is_none() {
            postgres_backups(text, services).await;
        }
    };
    let (of_store, ()) =
        tokio::join!(tokio::time::timeout(USAGE_TIMEOUT, Box::pin(cairn_admin_server::backup_status(admin))), of_catalog);
    let Ok(Ok((latest, taken_ms))) = of_store else { return };
    let state = latest.as_ref().map(|latest| latest.state);
    // A gateway reports its own run even if it cannot read the time.
    if taken_ms.is_some() || state != Some(api::BackupState::Running) {
        text.single(&BACKUP_TIME, taken_ms.unwrap_or(0) / 1000);
    }
    text.single(&BACKUP_FAILED, u8::from(matches!(state, Some(api::BackupState::Failed | api::BackupState::NeedsKey))));
    text.single(&BACKUP_LACKING, latest.and_then(|latest| latest.contents).map_or(0, |contents| contents.lacking_objects));
}

/// What the backup tools of the PostgreSQL databases report.
async fn postgres_backups(text: &mut Exposition, services: &Services) {
    let queries: Vec<_> = with_primary(services).map(|database| database.backend.backup_report()).collect();
    let Ok(Ok(reports)) = tokio::time::timeout(USAGE_TIMEOUT, futures::future::try_join_all(queries)).await else { return };
    let is_complete = reports.len() == services.databases().count();
    if is_complete {
        // `None` sorts first, so one database without a backup makes this 0.
        let points = reports.iter().map(|report| report.as_ref().and_then(|report| report.restorable_to));
        text.single(&CATALOG_RESTORABLE, points.min().flatten().unwrap_or(0));
    }
    let risks: usize = reports.iter().flatten().map(|report| report.risks.len()).sum();
    if is_complete || risks > 0 {
        text.single(&CATALOG_BACKUP_RISKS, risks);
    }
    if let Some(seconds) = reports.iter().flatten().filter_map(|report| report.wal_full_in_seconds).min() {
        text.single(&CATALOG_WAL_REMAINING, seconds);
    }
}

/// Sums a value over all catalog databases.
fn total<Number: std::iter::Sum>(stores: &[StoreStatus], of: impl Fn(&StoreStatus) -> Number) -> Number {
    stores.iter().map(of).sum()
}

fn repair(text: &mut Exposition, repair: &api::Repair) {
    text.single(&REPAIR_KNOWN, u8::from(repair.known));
    if repair.known {
        text.single(&REPAIR_REBUILDING, u8::from(repair.rebuilding));
        text.single(&REPAIR_INCOMPLETE, repair.incomplete_blobs);
    }
    if let Some(seconds) = repair.seconds_left {
        text.single(&REPAIR_SECONDS_LEFT, seconds);
    }
    text.single(&REPAIR_RATE, repair.bytes_per_second.unwrap_or(0));
    text.single(&REPAIR_LIMIT, repair.limit_bytes_per_second.unwrap_or(0));
    text.family(&REPAIR_COPIES).sample(&["made"], repair.copies_made).sample(&["failed"], repair.copies_failed);
    text.single(&REPAIR_BYTES, repair.copied_bytes);
    text.single(&WITHOUT_COPY, repair.chunks_without_copy);
    text.single(&WRONG_VERSIONS, repair.wrong_versions);
    text.single(&DAMAGE_FOUND, repair.damage_found);
    text.single(&DAMAGE_WAITING, repair.damage_waiting);
    text.single(&DAMAGE_CLEARED, repair.damage_cleared);
}

fn verdict(text: &mut Exposition, verdict: api::Verdict) {
    use api::DataState::{AtRisk, Degraded, Healthy, Unknown, Unreadable};
    let mut samples = text.family(&DATA_STATE);
    for (name, state) in
        [("healthy", Healthy), ("degraded", Degraded), ("at_risk", AtRisk), ("unknown", Unknown), ("unreadable", Unreadable)]
    {
        samples.sample(&[name], u8::from(state == verdict.state));
    }
    let Some(api::Figures { unreadable, at_risk, degraded, accepted }) = verdict.figures else { return };
    let mut samples = text.family(&DATA_BYTES);
    for (name, amount) in [("unreadable", unreadable), ("at_risk", at_risk), ("degraded", degraded), ("accepted", accepted)] {
        samples.sample(&[name], amount.bytes);
    }
    text.single(&DATA_AGE, verdict.age_seconds);
}

fn storage_classes(text: &mut Exposition, services: &Services, coding: api::ErasureCoding) {
    let reports: Vec<_> = services.databases().filter_map(|database| database.store.recent_class_report().1).collect();
    let mut samples = text.family(&CLASS_BYTES);
    if !reports.is_empty() {
        for (index, class) in StorageClass::ALL.into_iter().enumerate() {
            let mut sum = |kind, bytes: fn(&ClassUsage) -> u64| {
                samples.sample(&[class.name(), kind], reports.iter().map(|report| bytes(&report.usage[index])).sum::<u64>());
            };
            sum("logical", |usage| usage.logical_bytes);
            sum("physical", |usage| usage.physical_bytes);
            sum("erasure_coded", |usage| usage.erasure_coded_bytes);
            sum("waiting", |usage| usage.waiting_bytes);
            sum("shared_disks", |usage| usage.shared_disk_bytes);
        }
    }
    text.single(&SHARED_DISKS, coding.unaccepted_bytes);
}

/// The families that every job has. `jobs` is ordered by name.
pub(super) fn job_health(text: &mut Exposition, jobs: &[JobStatus]) {
    // A job has an instance for each catalog database, and may have one for each zone.
    let mut each = |family, value: fn(&[JobStatus]) -> u64| {
        let mut samples = text.family(family);
        for instances in jobs.chunk_by(|first, second| first.name == second.name) {
            samples.sample(&[&instances[0].name], value(instances));
        }
    };
    each(&JOB_PAUSED, |all| all.iter().any(|job| job.state == JobState::Paused).into());
    each(&JOB_ASSIGNED_RATE, |all| all.iter().find_map(|job| job.rate?.assigned).unwrap_or(0));
    each(&JOB_STALLED, |all| all.iter().map(|job| job.stalled_for.as_secs()).max().unwrap_or(0));
    each(&JOB_ERRORS, |all| all.iter().map(|job| job.errors).sum());
    each(&JOB_PANICS, |all| all.iter().map(|job| job.panics).sum());
}

fn jobs(text: &mut Exposition, services: &Services) {
    let mut jobs: Vec<JobStatus> = services.databases().flat_map(|database| database.store.jobs().statuses()).collect();
    jobs.sort_by(|first, second| first.name.cmp(&second.name));
    job_health(text, &jobs);
    let counts = Counts::total(&jobs);
    let highest = |counter: Counter| jobs.iter().map(|job| job.counts[counter]).max().unwrap_or(0);
    text.single(&GARBAGE_DELETED, counts[deletion::CHUNKS_DELETED]);
    text.single(&GARBAGE_OVERDUE, highest(deletion::DELETION_OVERDUE_SECONDS));
    text.family(&COMPACTION_CHUNKS)
        .sample(&["moved"], counts[compact::CHUNKS_MOVED])
        .sample(&["refused"], counts[compact::MOVES_REFUSED])
        .sample(&["failed"], counts[compact::MOVES_FAILED]);
    text.single(&COMPACTION_BYTES, counts[compact::BYTES_MOVED]);
    text.single(&COMPACTION_WAITING, counts[compact::OLD_COPIES_WAITING]);
    text.single(&CHANGES_DELIVERED, counts[delivery_counters::DELIVERED]);
    text.single(&CHANGES_WAITING, counts[delivery_counters::BACKLOG]);
    text.single(&CHANGES_BACKLOG, highest(delivery_counters::BACKLOG_PERCENT));
    text.single(&EVENTS_DROPPED, counts[delivery_counters::DROPPED]);
    text.single(&EVENTS_LAG, highest(delivery_counters::EVENT_AGE));
    text.single(&REPLICATION_LAG, highest(delivery_counters::REPLICATION_AGE));
    text.single(&REPLICATION_BYTES, counts[delivery_counters::BYTES]);
    text.single(&REPLICATION_FAILURES, counts[delivery_counters::FAILED]);
    text.single(&EVENTS_SET_ASIDE, counts[delivery_counters::SET_ASIDE]);
    text.single(&REPLICATION_REJECTED, counts[delivery_counters::REJECTED]);
    text.single(&REPLICATION_DIFFERENCES, counts[delivery_counters::DIFFERENCES]);
    text.single(&REPLICATION_LOCKS_UNKNOWN, counts[delivery_counters::LOCKS_UNKNOWN]);
    text.single(&REPLICATION_VERIFY_AGE, highest(delivery_counters::VERIFY_AGE));
    text.single(&REPLICATION_VERIFY_OVERDUE, highest(delivery_counters::VERIFY_OVERDUE));
    text.single(&METERING_UNSAVED, highest(cairn_store::metering::UNSAVED_SECONDS));
    text.single(&IMPORT_BYTES, counts[import_counters::BYTES]);
    text.single(&IMPORT_KEYS, counts[import_counters::KEYS]);
    text.single(&IMPORT_SWITCHED, counts[import_counters::SWITCHED]);
    text.single(&IMPORT_FAILING, counts[import_counters::FAILING]);
    text.single(&LIFECYCLE_BUCKETS, counts[lifecycle::BUCKETS]);
    text.single(&LIFECYCLE_LAG, highest(lifecycle::LAG_SECONDS));
    text.single(&LIFECYCLE_EXAMINED, counts[lifecycle::EXAMINED]);
    text.family(&LIFECYCLE_ACTIONS)
        .sample(&["deleted"], counts[lifecycle::DELETED])
        .sample(&["hidden"], counts[lifecycle::HIDDEN])
        .sample(&["marker_removed"], counts[lifecycle::MARKERS_REMOVED])
        .sample(&["upload_aborted"], counts[lifecycle::UPLOADS_ABORTED])
        .sample(&["transitioned"], counts[lifecycle::TRANSITIONED])
        .sample(&["locked"], counts[lifecycle::LOCKED])
        .sample(&["skipped"], counts[lifecycle::SKIPPED]);
    text.single(&LIFECYCLE_BYTES, counts[lifecycle::DELETED_BYTES]);
    text.single(&LIFECYCLE_FAILURES, counts[lifecycle::FAILURES]);
    text.single(&KEPT_VERSIONS, counts[undo::VERSIONS]);
    text.single(&KEPT_BYTES, counts[undo::BYTES]);
    text.family(&KEPT_RELEASED).sample(&["expired"], counts[undo::EXPIRED]).sample(&["gave_way"], counts[undo::GIVEN_WAY]);
    text.single(&UNDO_SHORTENED, counts[undo::SHORTENED]);
    text.single(&DRAIN_BYTES, counts[cairn_store::jobs::quarantine::BYTES_DRAINED]);
    text.single(&CONVERSION_BYTES, counts[cairn_store::jobs::conversion::BYTES_CONVERTED]);
    text.single(&CONVERSION_FAILURES, counts[cairn_store::jobs::conversion::CONVERSIONS_FAILED]);
    text.single(&SCRUB_BYTES, counts[scrub::BYTES_SCRUBBED]);
    text.single(&SCRUB_PERIOD, highest(scrub::SCRUB_PERIOD_SECONDS));
    text.single(&SCRUB_ESTIMATE, highest(scrub::SCRUB_ESTIMATE_SECONDS));
    let scans = services.databases().map(|database| database.store.jobs().counts()[scrub::SCRUB_SCANS]);
    text.single(&SCRUB_SCANS, scans.min().unwrap_or(0));
    text.single(&ORPHANS_DELETED, counts[collector::ORPHANS_DELETED]);
}

fn data_path(text: &mut Exposition, services: &Services, stores: &[StoreStatus]) {
    let sum = |counter: fn(&Counters) -> &AtomicU64| -> u64 {
        services.databases().map(|database| counter(database.store.counters()).load(Ordering::Relaxed)).sum()
    };
    text.family(&CHUNKS_WRITTEN)
        .sample(&["safe"], sum(|all| &all.chunks_written))
        .sample(&["failed"], sum(|all| &all.chunks_failed));
    text.single(&HINTED_READS_SENT, sum(|all| &all.hinted_reads_sent));
    text.single(&HINTED_READS_USED, sum(|all| &all.hinted_reads_used));
    text.single(&READS_HEDGED, sum(|all| &all.reads_hedged));
    text.family(&CHUNK_READS)
        .sample(&["cache"], sum(|all| &all.bytes_from_cache))
        .sample(&["zones"], sum(|all| &all.bytes_from_zones));
    let size = total(stores, |status| status.write_memory);
    let free = total(stores, |status| status.free_write_memory);
    text.family(&WRITE_MEMORY).sample(&["used"], size.saturating_sub(free)).sample(&["free"], free);
    text.single(&UPLOADS_RUNNING, total(stores, |status| status.uploads));
}

fn process(text: &mut Exposition, process: &Process) {
    text.single(&MEMORY_BUDGET, crate::memory::Budget::of_process().bytes());
    text.single(&PROCESS_CPU, process.cpu_seconds());
    text.single(&PROCESS_RESIDENT, process.resident_bytes);
    text.single(&PROCESS_VIRTUAL, process.virtual_bytes);
    text.single(&PROCESS_FILES, process.files);
    if let Some(files_max) = process.files_max {
        text.single(&PROCESS_FILES_MAX, files_max);
    }
    text.single(&PROCESS_THREADS, process.threads);
    text.single(&PROCESS_START, process.start_seconds);
}
