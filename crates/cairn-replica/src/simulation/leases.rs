//! Tests of how several gateways on one catalog divide the background jobs.

use std::sync::Arc;
use std::time::Duration;

use cairn_types::{SessionId, ZoneIndex};
use cairn_zone::Zone;

use super::drivers::Fixture;
use super::gateway::{configuration, zones_configuration};
use crate::jobs::collector::{Collector, CollectorConfig};
use crate::jobs::compact::{CompactionConfig, CompactionWorker};
use crate::jobs::leases::Work;
use crate::replicator::{Replicator, ReplicatorConfig};
use crate::zones::Zones;

/// Starts another gateway on the same catalog and zones, local to the zone `near`.
async fn another(fixture: &Fixture, near: ZoneIndex) -> Arc<Replicator> {
    let zones = fixture.zones.clone().map(|zone| Arc::new(zone) as Arc<dyn Zone>);
    let mut preference = ZoneIndex::ALL;
    preference.sort_unstable_by_key(|zone| *zone != near);
    let config = ReplicatorConfig { preference, ..configuration() };
    let replicator = Replicator::start(Zones::new(zones, zones_configuration()), Arc::clone(&fixture.port), config);
    fixture.open_session(&replicator).await;
    replicator
}

/// Lets time pass while these sessions send heartbeats.
async fn pass(fixture: &Fixture, seconds: u64, living: &[SessionId]) {
    for _ in 0..seconds {
        for session in living {
            fixture.port.heartbeat(*session).await.unwrap();
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

fn id(replicator: &Replicator) -> SessionId {
    replicator.session().unwrap().id()
}

/// One of two gateways runs a job. It keeps the lease when its session is rotated, and the other takes over when it fails.
#[tokio::test(start_paused = true)]
async fn one_gateway_holds_a_lease_and_another_takes_over() {
    let fixture = Fixture::new(configuration()).await;
    assert!(fixture.replicator.does(Work::Collect).await.unwrap(), "a single gateway runs every job");
    assert!(!fixture.catalog.has_leases(), "and needs no lease");
    fixture.catalog.conditions.lock().is_shared = true;
    let other = another(&fixture, ZoneIndex::ALL[0]).await;
    let one = &fixture.replicator;
    for work in [Work::Collect, Work::Repair, Work::Scrub] {
        assert!(one.does(work).await.unwrap() && !other.does(work).await.unwrap(), "{work:?}");
    }
    for _ in 0..6 {
        pass(&fixture, 3, &[id(one), id(&other)]).await;
        assert!(one.does(Work::Collect).await.unwrap() && !other.does(Work::Collect).await.unwrap());
    }
    let before = id(one);
    fixture.open_session(one).await;
    assert!(one.does(Work::Collect).await.unwrap(), "it goes on under its next session");
    pass(&fixture, 10, &[before, id(one), id(&other)]).await;
    assert!(one.does(Work::Collect).await.unwrap() && !other.does(Work::Collect).await.unwrap());
    // The holder is dead, but its session is still open, because only the garbage collector closes sessions.
    pass(&fixture, 11, &[id(&other)]).await;
    assert!(other.does(Work::Collect).await.unwrap(), "no gateway collects garbage");
    // A holder that was only paused finds that it has lost the lease, also under a new session.
    assert!(!one.does(Work::Collect).await.unwrap());
    fixture.open_session(one).await;
    assert!(!one.does(Work::Collect).await.unwrap());
    // A gateway without a session runs no job.
    other.set_session(None);
    assert!(!other.does(Work::Collect).await.unwrap());
    assert!(one.does(Work::Repair).await.is_ok());
}

/// A zone's jobs run on a local gateway if there is one.
#[tokio::test(start_paused = true)]
async fn a_zones_job_runs_on_a_local_gateway() {
    let fixture = Fixture::new(configuration()).await;
    fixture.catalog.conditions.lock().is_shared = true;
    let (home, far) = (ZoneIndex::ALL[1], ZoneIndex::ALL[2]);
    let (near, other) = (another(&fixture, home).await, another(&fixture, far).await);
    let work = Work::PendingDeletion(home);
    assert!(!other.does(work).await.unwrap(), "a remote gateway waits for a local one");
    pass(&fixture, 20, &[id(&near), id(&other)]).await;
    assert!(!other.does(work).await.unwrap());
    assert!(near.does(work).await.unwrap());
    pass(&fixture, 60, &[id(&near), id(&other)]).await;
    assert!(near.does(work).await.unwrap() && !other.does(work).await.unwrap());
    // The local gateway fails.
    pass(&fixture, 60, &[id(&other)]).await;
    assert!(other.does(work).await.unwrap(), "no gateway runs the job");
    // A local gateway gets the lease back when the remote gateway rotates its session.
    fixture.open_session(&near).await;
    fixture.open_session(&other).await;
    assert!(!other.does(work).await.unwrap());
    assert!(near.does(work).await.unwrap());
}

/// The workers respect the leases: only one of two collectors and one of two compaction workers is active.
#[tokio::test(start_paused = true)]
async fn a_gateway_without_the_lease_sends_no_zone_requests() {
    let fixture = Fixture::new(configuration()).await;
    for object in 0..6 {
        fixture.put(object, 1_900).await.unwrap();
        drop(fixture.store(100 + object, 1_900).await.unwrap());
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    fixture.replace_session().await;
    fixture.catalog.conditions.lock().is_shared = true;
    let other = another(&fixture, ZoneIndex::ALL[0]).await;
    fixture.become_sparse();
    let config = || CollectorConfig { late_after: Duration::from_secs(5), ..CollectorConfig::default() };
    let gateways = [&fixture.replicator, &other];
    let collectors = gateways.map(|gateway| Collector::new(Arc::clone(gateway), config()));
    let compactors = gateways.map(|gateway| CompactionWorker::new(Arc::clone(gateway), CompactionConfig::default()));
    for _ in 0..60 {
        for (collector, compactor) in collectors.iter().zip(&compactors) {
            collector.tick().await.unwrap();
            for zone in ZoneIndex::ALL {
                compactor.tick(zone).await.unwrap();
            }
        }
        pass(&fixture, 1, &[id(&fixture.replicator), id(&other)]).await;
    }
    let (collected, moved) = (collectors.map(|collector| collector.progress().listed), compactors.map(|it| it.progress().moved));
    assert!(collected[0] >= 36 && collected[1] == 0, "{collected:?} were listed");
    assert_eq!(moved, [18, 0]);
    assert!(fixture.stored().into_iter().all(|stored| stored <= 12), "{:?}", fixture.stored());
}
