//! What the doctor looks at of a store on several machines: its database, and each cluster by storing something in it.

use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::postgres::{PostgresSettings, Replication, inspect};
use cairn_disk::Environment;
use cairn_types::{BlobId, ChunkId, Incarnation, SessionId, StoreId, ZoneIndex};
use cairn_zone::seaweedfs::memory::ClusterMemory;
use cairn_zone::seaweedfs::{Opening, SeaweedZone, Settings};
use cairn_zone::{Zone, ZoneError};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Finding, headroom};
use crate::clustered::settings::{ClusteredSettings, ClusteredZone};

/// What is stored to try a cluster, bytes.
const TRIED_BYTES: usize = 64 * 1024;
/// A cluster that takes longer to make a chunk durable holds up every write.
const WRITE_SLOW: Duration = Duration::from_millis(50);
/// A database that is farther away makes itself felt in every request.
const DATABASE_FAR: Duration = Duration::from_millis(10);
/// Deletions of a thousand keys take as many locks.
const LOCKS_MIN: i64 = 256;
/// How long one cluster may take for all of it.
const PATIENCE: Duration = Duration::from_secs(60);

/// Everything.
pub async fn all(environment: &Environment, settings: &ClusteredSettings) -> Vec<Finding> {
    let mut findings = database(&settings.database.postgres).await;
    for further in &settings.further {
        findings.extend(database(&further.postgres).await);
    }
    // One store for all three: so a cluster that two zones share is found out by what the first one leaves there.
    let mut id = [0; 16];
    environment.random.fill(&mut id);
    let store = StoreId(u128::from_be_bytes(id));
    let mut opened = Vec::new();
    for (index, zone) in ZoneIndex::ALL.into_iter().zip(&settings.zones) {
        match tokio::time::timeout(PATIENCE, open(environment, store, index, zone)).await {
            Ok(Ok(open)) => {
                let looked = tokio::time::timeout(PATIENCE, cluster(&open, zone)).await;
                findings.push(looked.unwrap_or_else(|_| unusable(zone, &late())));
                let reserves = tokio::time::timeout(PATIENCE, open.vacuum_reserves()).await;
                findings.extend(headroom::vacuum(&zone.name, reserves.unwrap_or_else(|_| Err(ZoneError::Away(late())))));
                opened.push(open);
            }
            Ok(Err(error)) => findings.push(unusable(zone, &error.to_string())),
            Err(_) => findings.push(unusable(zone, &late())),
        }
    }
    for zone in opened {
        if let Err(error) = zone.remove_life().await {
            findings.push(Finding::warning(
                "clusterLeft",
                format!("What was stored to try a cluster could not be removed: {error}."),
                "Some empty volumes are left in a collection of their own.",
                "Remove the collection with SeaweedFS's collection.delete.",
            ));
        }
    }
    findings
}

fn late() -> String {
    format!("it did not answer within {} s", PATIENCE.as_secs())
}

async fn database(settings: &PostgresSettings) -> Vec<Finding> {
    let inspected = match inspect(settings).await {
        Ok(inspected) => inspected,
        Err(error) => {
            return vec![Finding::problem(
                "database",
                format!("The catalog's database cannot be used: {error}."),
                "No gateway with this configuration serves, and those that run make their clients wait.",
                "Put right what is said; docs/getting-started/three-datacentres.md has what the database needs.",
            )];
        }
    };
    let place = inspected.address.as_deref().unwrap_or("this machine");
    let round_trip = inspected.round_trip.as_micros();
    let found = format!(
        "PostgreSQL {} on {place} takes writes, {}.{:02} ms away; {} synchronous standbys are connected ({}).",
        inspected.version,
        round_trip / 1000,
        round_trip % 1000 / 10,
        inspected.synchronous_standbys,
        if inspected.standby_names.is_empty() { "none are asked for" } else { &inspected.standby_names }
    );
    let mut findings = vec![if settings.replication == Replication::Waived {
        Finding::warning(
            "database",
            found,
            "Replication is waived: whoever loses this server loses the store.",
            "Set replication = \"required\" for data that matters.",
        )
    } else if inspected.synchronous_standbys == 0 {
        Finding::problem(
            "database",
            found,
            "No commit is acknowledged: nothing can be written.",
            "Bring the standbys back; patronictl list names them.",
        )
    } else if inspected.synchronous_standbys < 2 {
        Finding::warning(
            "database",
            found,
            "If one more server goes, nothing can be written.",
            "Bring the missing standby back; patronictl list names it.",
        )
    } else if inspected.round_trip > DATABASE_FAR {
        Finding::warning(
            "database",
            found,
            "Every request waits for it at least once.",
            "Put the datacentres nearer to each other, or this gateway nearer to them.",
        )
    } else {
        Finding::good("database", found)
    }];
    findings.extend(headroom::wal(inspected.slot_wal_limit_mib, &inspected.inactive_slots));
    if inspected.locks_per_transaction < LOCKS_MIN {
        findings.push(Finding::warning(
            "databaseLocks",
            format!("max_locks_per_transaction is {}.", inspected.locks_per_transaction),
            "Several requests at one time that delete a thousand objects each are told to come back.",
            "Set max_locks_per_transaction = 256, which takes a restart.",
        ));
    }
    if settings.witness.is_none() && !settings.has_watchdog && settings.replication == Replication::Required {
        findings.push(Finding::warning(
            "databaseWitness",
            "Nobody says which server is the primary: Patroni's etcd is not named.",
            "A primary whose manager has died may go on for a while; to be safe, nothing that nobody names is ever removed from the zones.",
            "Name Patroni's etcd in [patroni], or give your word for its watchdog.",
        ));
    }
    findings
}

fn unusable(zone: &ClusteredZone, why: &str) -> Finding {
    Finding::problem(
        "cluster",
        format!("{} (SeaweedFS at {}) cannot be used: {why}.", zone.name, zone.masters),
        "The zone takes no writes; the other two hold the only copies of what is written now.",
        "See whether its masters and volume servers run, and can be reached from here.",
    )
}

/// A zone of its own on the cluster, that nothing else has to do with.
async fn open(
    environment: &Environment,
    store: StoreId,
    index: ZoneIndex,
    zone: &ClusteredZone,
) -> Result<SeaweedZone, ZoneError> {
    let mut cluster = zone.cluster.clone();
    // What is left of it, should this process be killed, is taken for no store.
    cluster.collection_prefix = format!("{}-doctor", cluster.collection_prefix);
    let opening = Opening {
        environment: environment.clone(),
        cluster,
        store,
        zone: index,
        incarnation: Incarnation(1),
        memory: std::sync::Arc::new(InMemory::default()),
        settings: Settings { volume_growth_count: 1, volumes_in_use: 1, ..Settings::default() },
    };
    SeaweedZone::open(opening).await
}

/// Stores a chunk, reads it and deletes it.
async fn cluster(opened: &SeaweedZone, zone: &ClusteredZone) -> Finding {
    match opened.look(true).await {
        Ok(looked) => match looked.stranger {
            Some(why) => Finding::problem(
                "cluster",
                format!("{} (SeaweedFS at {}) is no cluster of its own: {why}.", zone.name, zone.masters),
                "Two zones on one cluster are lost together.",
                "Give each zone the masters of its own datacentre's cluster.",
            ),
            None => match tried(opened).await {
                Ok(times) => timed(zone, times),
                Err(error) => unusable(zone, &error.to_string()),
            },
        },
        Err(ZoneError::Full(why)) => Finding::warning(
            "cluster",
            format!(
                "{} (SeaweedFS at {}) has no room for one more volume, so it could not be tried: {why}.",
                zone.name, zone.masters
            ),
            "What has room in its volumes is still written to; once they are full, the zone takes no writes.",
            "Let its volume servers have more volumes (-max), or add one.",
        ),
        Err(error) => unusable(zone, &error.to_string()),
    }
}

/// How long writing and reading took.
async fn tried(zone: &SeaweedZone) -> Result<(Duration, Duration), ZoneError> {
    let id = ChunkId { blob: BlobId { session: SessionId(1), counter: 1 }, ordinal: 0 };
    let bytes = Bytes::from(vec![0x5a; TRIED_BYTES]);
    // The first one makes connections.
    let first = zone.write(SessionId(1), id, vec![bytes.clone()]).await?;
    let began = Instant::now();
    let placed = zone.write(SessionId(1), id, vec![bytes.clone()]).await?;
    let written = began.elapsed();
    let began = Instant::now();
    let read = zone.read(&placed.locator, id, 0, TRIED_BYTES).await?;
    let read_after = began.elapsed();
    if read != bytes {
        return Err(ZoneError::Damaged("it gives other bytes than it was given".to_owned()));
    }
    for deleted in zone.delete(&[(first.locator, id), (placed.locator, id)]).await {
        deleted?;
    }
    Ok((written, read_after))
}

fn timed(zone: &ClusteredZone, (written, read): (Duration, Duration)) -> Finding {
    let ms = |duration: Duration| format!("{}.{} ms", duration.as_millis(), duration.as_micros() % 1000 / 100);
    let found = format!(
        "{} (SeaweedFS at {}): {} KiB stored, read back and deleted; durable after {}, read after {}.",
        zone.name,
        zone.masters,
        TRIED_BYTES / 1024,
        ms(written),
        ms(read)
    );
    if written > WRITE_SLOW {
        let means = "Every write waits for two zones to make it durable.";
        return Finding::warning("cluster", found, means, "Look at the disks of its volume servers, and at the way there.");
    }
    Finding::good("cluster", found)
}

/// What is remembered of a cluster that is only tried.
#[derive(Default)]
struct InMemory(Mutex<Option<(u64, Bytes)>>);

impl ClusterMemory for InMemory {
    fn load(&self) -> BoxFuture<'_, Result<Option<(u64, Bytes)>, String>> {
        Box::pin(std::future::ready(Ok(self.0.lock().clone())))
    }

    fn save(&self, revision: u64, record: Bytes) -> BoxFuture<'_, Result<bool, String>> {
        let mut known = self.0.lock();
        let is_present = known.as_ref().map_or(0, |(revision, _)| *revision) == revision;
        if is_present {
            *known = Some((revision + 1, record));
        }
        Box::pin(std::future::ready(Ok(is_present)))
    }
}
