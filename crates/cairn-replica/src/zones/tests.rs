use cairn_types::BlobId;
use cairn_zone::memory::MemoryZone;
use cairn_zone::{Capabilities, Usage};
use futures::future::BoxFuture;

use super::*;

/// A zone whose reads fail with this error. Each of its first chunks is on another disk.
struct Failing(MemoryZone, fn(String) -> ZoneError, Arc<DiskHealth>);

impl Zone for Failing {
    fn capabilities(&self) -> Capabilities {
        self.0.capabilities()
    }

    fn incarnation(&self) -> Option<Incarnation> {
        self.0.incarnation()
    }

    fn write(&self, session: SessionId, id: ChunkId, pieces: Vec<Bytes>) -> BoxFuture<'_, Result<Placed, ZoneError>> {
        self.0.write(session, id, pieces)
    }

    fn disks(&self) -> Vec<String> {
        (0..8).map(|number| number.to_string()).collect()
    }

    fn disk_of(&self, locator: &Locator) -> Option<String> {
        Some(format!("{locator:?}"))
    }

    fn disk_health(&self) -> Option<Arc<DiskHealth>> {
        Some(self.2.clone())
    }

    fn read<'a>(&'a self, _: &'a Locator, _: ChunkId, _: u64, _: usize) -> BoxFuture<'a, Result<Bytes, ZoneError>> {
        Box::pin(async { Err((self.1)("a server is off".to_owned())) })
    }

    fn delete<'a>(&'a self, chunks: &'a [(Locator, ChunkId)]) -> BoxFuture<'a, Vec<Result<(), ZoneError>>> {
        self.0.delete(chunks)
    }

    fn enumerate(&self, since: SessionId, from: Option<Bytes>, count_max: usize) -> BoxFuture<'_, Result<Page, ZoneError>> {
        self.0.enumerate(since, from, count_max)
    }

    fn usage(&self) -> BoxFuture<'_, Result<Usage, ZoneError>> {
        self.0.usage()
    }
}

#[tokio::test(start_paused = true)]
async fn uploads_do_not_skip_a_zone_because_of_repairs_writes() {
    let engines = ZoneIndex::ALL.map(|_| Arc::new(MemoryZone::new(Incarnation(1))) as Arc<dyn Zone>);
    let zones = Zones::new(engines, ZonesConfig { write_bytes_max: 100, ..ZonesConfig::default() });
    let zone = ZoneIndex::ALL[0];
    let exemption = zones.exempt(zone, 200);
    let _running = zones.begin(zone, OperationKind::Write, 200);
    assert_ne!(zones.admit_write(zone, 10), Admission::Skip);
    drop(exemption);
    assert_eq!(zones.admit_write(zone, 10), Admission::Skip);
}

/// One offline volume server must not trip the zone's circuit breaker, but an offline zone does. Unlike a missing copy, neither
/// indicates corruption.
#[tokio::test]
async fn an_offline_volume_does_not_trip_the_zones_breaker() {
    let failing = |error| Arc::new(Failing(MemoryZone::new(Incarnation(1)), error, DiskHealth::new(SLOW_AFTER))) as Arc<dyn Zone>;
    let zones = [failing(ZoneError::VolumeUnavailable), failing(ZoneError::Offline), failing(|_| ZoneError::NotFound)];
    let zones = Zones::new(zones, ZonesConfig::default());
    let id = ChunkId { blob: BlobId { session: SessionId(1), counter: 1 }, ordinal: 0 };
    for zone in ZoneIndex::ALL {
        let placed = zones.write(zone, SessionId(1), id, vec![Bytes::from_static(b"bytes")]).await.unwrap();
        let replica = Replica { locator: placed.locator, incarnation: placed.incarnation };
        for _ in 0..10 {
            let error = zones.read(zone, &replica, id, 0, 1).await.unwrap_err();
            assert_eq!(crate::data_path::copy::indicates_bad_copy(&error), zone.get() == 2, "{error}");
        }
    }
    let passes = ZoneIndex::ALL.map(|zone| zones.health(zone).reads_pass);
    assert_eq!(passes, [true, false, true]);
}

#[tokio::test(start_paused = true)]
async fn one_slow_disk_does_not_trip_the_breaker_for_reads_but_three_do() {
    let health = DiskHealth::new(SLOW_AFTER);
    let failing = |_| Arc::new(Failing(MemoryZone::new(Incarnation(1)), ZoneError::Offline, health.clone())) as Arc<dyn Zone>;
    let zones = Zones::new(ZoneIndex::ALL.map(failing), ZonesConfig::default());
    let zone = ZoneIndex(0);
    let id = ChunkId { blob: BlobId { session: SessionId(1), counter: 1 }, ordinal: 0 };
    let mut copies = Vec::new();
    for _ in 0..3 {
        let placed = zones.write(zone, SessionId(1), id, vec![Bytes::from_static(b"bytes")]).await.unwrap();
        copies.push(Replica { locator: placed.locator, incarnation: placed.incarnation });
    }
    health.begin("a peer", Operation::Write, 0).end(true);
    let began = Instant::now();
    tokio::time::sleep(Duration::from_secs(1)).await;
    health.timed_out(&zones.disk_of(zone, &copies[0]).unwrap(), began);
    for _ in 0..10 {
        zones.copy_overtaken(zone, &copies[0]);
        zones.read(zone, &copies[0], id, 0, 1).await.unwrap_err();
    }
    assert!(zones.serves_reads(zone));
    zones.copy_overtaken(zone, &copies[1]);
    zones.copy_overtaken(zone, &copies[2]);
    assert!(!zones.serves_reads(zone));
}
