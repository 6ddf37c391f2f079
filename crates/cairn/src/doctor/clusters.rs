//! Checks of a clustered store: its PostgreSQL databases, and a test write to each SeaweedFS cluster.

use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::postgres::{Inspected, PostgresSettings, Replication, inspect};
use cairn_disk::Environment;
use cairn_engines::clustered::settings::{ClusteredSettings, ClusteredZone};
use cairn_types::{BlobId, ChunkId, Incarnation, SessionId, StoreId, ZoneIndex};
use cairn_zone::seaweedfs::hardware::{check_prefix, test_store};
use cairn_zone::seaweedfs::record::MemoryRecordStore;
use cairn_zone::seaweedfs::{Opening, SeaweedZone, Settings};
use cairn_zone::{Zone, ZoneError};
use tokio::time::Instant;

use super::finding::Finding;
use super::headroom;

/// Size of the test chunk.
const TEST_CHUNK_BYTES: usize = 64 * 1024;
/// A cluster that takes longer to write the test chunk delays every write.
const WRITE_SLOW: Duration = Duration::from_millis(50);
/// A longer round trip to the database is noticeable in every request.
const ROUND_TRIP_SLOW: Duration = Duration::from_millis(10);
/// The lowest `max_locks_per_transaction` that gets no warning. Deleting 1,000 keys takes 1,000 locks.
const LOCKS_MIN: i64 = 256;
/// Timeout of each step on a cluster.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The deadline for inspecting an additional catalog database.
const ADDITIONAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs all checks of a clustered store.
pub async fn all(environment: &Environment, settings: &ClusteredSettings) -> Vec<Finding> {
    let first_number = if settings.additional.is_empty() { None } else { Some(0) };
    let mut findings = database(&settings.database.postgres, first_number).await;
    for (number, additional) in (1..).zip(&settings.additional) {
        findings.extend(database(&additional.postgres, Some(number)).await);
    }
    // All three zones use one test store, to detect two zones that share a cluster: the second zone then finds the first one's
    // collection.
    let store = test_store(environment);
    let mut opened = Vec::new();
    for (index, zone) in ZoneIndex::ALL.into_iter().zip(&settings.zones) {
        match tokio::time::timeout(TIMEOUT, open(environment, store, index, zone)).await {
            Ok(Ok(open)) => {
                let probed = tokio::time::timeout(TIMEOUT, cluster(&open, zone)).await;
                findings.push(probed.unwrap_or_else(|_| unusable(zone, &timeout_message())));
                let reserves = tokio::time::timeout(TIMEOUT, open.vacuum_reserves()).await;
                findings.extend(headroom::vacuum(
                    &zone.name,
                    reserves.unwrap_or_else(|_| Err(ZoneError::Offline(timeout_message()))),
                ));
                opened.push(open);
            }
            Ok(Err(error)) => findings.push(unusable(zone, &error.to_string())),
            Err(_) => findings.push(unusable(zone, &timeout_message())),
        }
    }
    for zone in opened {
        if let Err(error) = zone.remove_incarnation().await {
            findings.push(Finding::warning(
                "clusterLeft",
                format!("Cannot remove the test data from a SeaweedFS cluster: {error}."),
                "Empty volumes remain in a separate collection and occupy volume slots.",
                "Run `cairn doctor` again in an hour, or remove the collection with SeaweedFS's collection.delete.",
            ));
        }
    }
    findings
}

fn timeout_message() -> String {
    format!("no response within {} s", TIMEOUT.as_secs())
}

/// Inspects a catalog database. An additional one that hangs must not delay the findings about the others.
pub(super) async fn inspect_database(settings: &PostgresSettings, number: usize) -> Result<Inspected, String> {
    let inspecting = async { Box::pin(inspect(settings)).await.map_err(|error| error.to_string()) };
    if number == 0 {
        return inspecting.await;
    }
    let late = |_| Err(format!("no response within {} s", ADDITIONAL_TIMEOUT.as_secs()));
    tokio::time::timeout(ADDITIONAL_TIMEOUT, inspecting).await.unwrap_or_else(late)
}

/// Checks one database. If the store has several, `number` is set, and each finding names the database.
async fn database(settings: &PostgresSettings, number: Option<usize>) -> Vec<Finding> {
    let mut findings = Box::pin(check_database(settings, number)).await;
    let Some(number) = number else { return findings };
    let name = format!("Catalog database {number}");
    for finding in findings.iter_mut().filter(|finding| !finding.found.starts_with(&name)) {
        finding.found = format!("{name}: {}", finding.found);
    }
    findings
}

async fn check_database(settings: &PostgresSettings, number: Option<usize>) -> Vec<Finding> {
    let inspected = tokio::select! {
        inspected = inspect_database(settings, number.unwrap_or(0)) => inspected,
        () = Box::pin(super::gate::until_blocked(settings)) => Err("it has no primary".to_owned()),
    };
    let inspected = match inspected {
        Ok(inspected) => inspected,
        Err(error) => {
            let means = if number.unwrap_or(0) == 0 {
                "Gateways with this configuration cannot start, and running ones make their clients wait."
            } else {
                "Requests for its buckets fail. The other databases keep serving."
            };
            return vec![
                Finding::problem(
                    "database",
                    format!("Cannot use the catalog database: {error}."),
                    means,
                    "Fix the reported cause. docs/how-to/manual-setup.md lists the database requirements.",
                ),
                super::gate::check(settings, None, number).await,
            ];
        }
    };
    let mut findings = vec![primary_finding(settings, &inspected)];
    findings.extend(super::versions::of_database(&inspected.version));
    findings.extend(headroom::wal(inspected.slot_wal_limit_mib, &inspected.inactive_slots));
    findings.extend(super::upkeep::all(&inspected.upkeep));
    if inspected.is_strict == Some(false) && settings.replication == Replication::Required {
        findings.push(Finding::problem(
            "databaseStrictMode",
            "Patroni's synchronous_mode or synchronous_mode_strict is off, or CloudNativePG's dataDurability is not required.",
            "The cluster manager can let the primary acknowledge commits alone, or promote a standby that lacks them.",
            "Run `patronictl edit-config -s synchronous_mode=quorum -s synchronous_mode_strict=true`, or set dataDurability: required in the Cluster.",
        ));
    }
    findings.push(super::gate::check(settings, Some(inspected.has_ungated_sessions), number).await);
    findings.extend(super::patroni::all(settings).await);
    findings.extend(super::cloudnativepg::all(settings).await);
    if inspected.locks_per_transaction < LOCKS_MIN {
        findings.push(Finding::warning(
            "databaseLocks",
            format!("max_locks_per_transaction is {}.", inspected.locks_per_transaction),
            "Concurrent DeleteObjects requests with 1,000 keys each can run out of locks and must be retried.",
            "Set max_locks_per_transaction = 256 and restart PostgreSQL.",
        ));
    }
    if settings.witness.is_none() && !settings.has_watchdog && settings.replication == Replication::Required {
        findings.push(Finding::warning(
            "databaseWitness",
            "Gateways cannot verify which server is the primary, because no witness is configured.",
            "A primary whose cluster manager has died may keep running after a failover. To be safe, garbage collection never removes unreferenced chunks.",
            "Configure Patroni's etcd in [patroni] or the Cluster in [cloudnativepg], or set postgresql.watchdog = true if Patroni runs with a watchdog.",
        ));
    }
    findings
}

/// The finding for a primary that accepts writes: its standbys and its latency.
fn primary_finding(settings: &PostgresSettings, inspected: &Inspected) -> Finding {
    let address = inspected.address.as_deref().unwrap_or("this machine");
    let round_trip = inspected.round_trip.as_micros();
    let found = format!(
        "PostgreSQL {} on {address} accepts writes. Round trip: {}.{:02} ms. Synchronous standbys connected: {} ({}).",
        inspected.version,
        round_trip / 1000,
        round_trip % 1000 / 10,
        inspected.synchronous_standbys,
        if inspected.standby_names.is_empty() { "none configured" } else { &inspected.standby_names }
    );
    if settings.replication == Replication::Waived {
        Finding::warning(
            "database",
            found,
            "Replication is waived. Losing this server loses the store.",
            "Set replication = \"required\" for production data.",
        )
    } else if inspected.synchronous_standbys == 0 {
        Finding::problem(
            "database",
            found,
            "Commits cannot be acknowledged, so all writes fail.",
            "Bring the standbys back. `patronictl list` shows their state.",
        )
    } else if inspected.synchronous_standbys < 2 {
        Finding::warning(
            "database",
            found,
            "If one more server fails, all writes fail.",
            "Bring the missing standby back. `patronictl list` shows its state.",
        )
    } else if inspected.round_trip > ROUND_TRIP_SLOW {
        Finding::warning(
            "database",
            found,
            "Every request waits for at least one round trip to the database.",
            "Reduce the network latency between this gateway and the primary.",
        )
    } else {
        Finding::good("database", found)
    }
}

fn unusable(zone: &ClusteredZone, why: &str) -> Finding {
    Finding::problem(
        "cluster",
        format!("Cannot use zone {} (SeaweedFS at {}): {why}.", zone.name, zone.masters.join(", ")),
        "The zone accepts no writes. New data is stored only in the other two zones.",
        "Check that its masters and volume servers are running and reachable from this machine.",
    )
}

/// Opens a temporary zone in a separate collection.
async fn open(
    environment: &Environment,
    store: StoreId,
    index: ZoneIndex,
    zone: &ClusteredZone,
) -> Result<SeaweedZone, ZoneError> {
    let mut cluster = zone.cluster.clone();
    cluster.collection_prefix = check_prefix(&cluster);
    let opening = Opening {
        environment: environment.clone(),
        cluster,
        store,
        zone: index,
        incarnation: Incarnation(1),
        memory: std::sync::Arc::new(MemoryRecordStore::default()),
        settings: Settings { volume_growth_count: 1, volumes_in_use: 1, ..Settings::default() },
    };
    SeaweedZone::open(opening).await
}

/// Probes a cluster, then writes, reads and deletes a chunk.
async fn cluster(opened: &SeaweedZone, zone: &ClusteredZone) -> Finding {
    match opened.probe(true).await {
        Ok(probed) => match probed.unverified {
            Some(why) if !opened.unsupported_servers().is_empty() => Finding::problem(
                "volumeServer",
                format!("Zone {} (SeaweedFS at {}) has an unsupported server: {why}.", zone.name, zone.masters.join(", ")),
                "Cairn reads from such a server, but writes nothing to it.",
                "Change one zone at a time, and run `cairn admin zone wait` in between (docs/operations/zones.md).",
            ),
            Some(why) => Finding::problem(
                "cluster",
                format!(
                    "Zone {} (SeaweedFS at {}) shares its cluster with another zone: {why}.",
                    zone.name,
                    zone.masters.join(", ")
                ),
                "Two zones on one cluster fail together.",
                "Configure each zone with the masters of its own datacentre's cluster.",
            ),
            None => match write_and_read(opened).await {
                Ok(times) => timed(zone, times),
                Err(error) => unusable(zone, &error.to_string()),
            },
        },
        Err(ZoneError::Full(why)) => Finding::warning(
            "cluster",
            format!(
                "Cannot test zone {} (SeaweedFS at {}), because it has no free volume slot: {why}.",
                zone.name,
                zone.masters.join(", ")
            ),
            "Existing volumes still accept writes. Once they are full, the zone refuses writes.",
            "Add a volume server, or enlarge a server's disk and raise its -max.",
        ),
        Err(error) => unusable(zone, &error.to_string()),
    }
}

#[derive(Clone, Copy)]
struct ChunkTimes {
    written: Duration,
    read: Duration,
}

/// Returns the durations of a write and a read.
async fn write_and_read(zone: &SeaweedZone) -> Result<ChunkTimes, ZoneError> {
    let id = ChunkId { blob: BlobId { session: SessionId(1), counter: 1 }, ordinal: 0 };
    let bytes = Bytes::from(vec![0x5a; TEST_CHUNK_BYTES]);
    // The first write opens the connections and is not timed.
    let first = zone.write(SessionId(1), id, vec![bytes.clone()]).await?;
    let began = Instant::now();
    let second = zone.write(SessionId(1), id, vec![bytes.clone()]).await?;
    let written = began.elapsed();
    let began = Instant::now();
    let read = zone.read(&second.locator, id, 0, TEST_CHUNK_BYTES).await?;
    let read_time = began.elapsed();
    if read != bytes {
        return Err(ZoneError::Corrupt("the data read differs from the data written".to_owned()));
    }
    for deleted in zone.delete(&[(first.locator, id), (second.locator, id)]).await {
        deleted?;
    }
    Ok(ChunkTimes { written, read: read_time })
}

fn timed(zone: &ClusteredZone, times: ChunkTimes) -> Finding {
    let ChunkTimes { written, read } = times;
    let ms = |duration: Duration| format!("{}.{} ms", duration.as_millis(), duration.as_micros() % 1000 / 100);
    let found = format!(
        "Zone {} (SeaweedFS at {}): wrote, read and deleted {} KiB. The write took {} and the read {}.",
        zone.name,
        zone.masters.join(", "),
        TEST_CHUNK_BYTES / 1024,
        ms(written),
        ms(read)
    );
    if written > WRITE_SLOW {
        let means = "Every write waits until two zones have synced it.";
        return Finding::warning("cluster", found, means, "Check the disks of its volume servers and the network path to them.");
    }
    Finding::good("cluster", found)
}
