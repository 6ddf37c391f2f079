//! Tests of how several gateways on one catalog divide the background jobs.

use std::sync::Arc;
use std::time::Duration;

use cairn_jobs::{Context, Manual};
use cairn_types::{SessionId, ZoneIndex};
use cairn_zone::Zone;

use super::drivers::Fixture;
use super::gateway::{configuration, zones_configuration};
use crate::jobs::collector::{self, COPIES_LISTED, CollectorConfig};
use crate::jobs::compact::{self, CHUNKS_MOVED, CompactionConfig};
use crate::jobs::deletion::{self, DeletionConfig};
use crate::jobs::quarantine::{self, QuarantineConfig};
use crate::jobs::repair::{self, RepairConfig};
use crate::jobs::scrub::{self, ScrubConfig};
use crate::jobs::session::{SessionConfig, SessionSupervisor};
use crate::replicator::{Replicator, ReplicatorConfig};
use crate::zones::Zones;

/// Starts another gateway on the same catalog and zones, local to the zone `near`.
pub(super) async fn another(fixture: &Fixture, near: ZoneIndex) -> Arc<Replicator> {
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

/// The leases of a gateway's jobs.
struct Leases {
    orphans: Arc<Context>,
    repair: Arc<Context>,
    scrub: Arc<Context>,
    /// The lease for zone 1.
    deletion: Arc<Context>,
}

fn leases(gateway: &Arc<Replicator>) -> Leases {
    let context = |job, index| Manual::new(gateway.leaseholder(), job).contexts.remove(index);
    Leases {
        orphans: context(collector::job(gateway, CollectorConfig::default()), 0),
        repair: context(repair::job(gateway, RepairConfig::default()), 0),
        scrub: context(scrub::job(gateway, ScrubConfig::default()), 0),
        deletion: context(deletion::job(gateway, DeletionConfig::default()), 1),
    }
}

async fn holds(job: &Context) -> bool {
    job.has_lease().await.unwrap()
}

fn id(replicator: &Replicator) -> SessionId {
    replicator.session().unwrap().id()
}

/// One of two gateways runs a job. It keeps the lease when its session is rotated, and the other takes over when it fails.
#[tokio::test(start_paused = true)]
async fn one_gateway_holds_a_lease_and_another_takes_over() {
    let fixture = Fixture::new(configuration()).await;
    let first = leases(&fixture.replicator);
    assert!(holds(&first.orphans).await, "a single gateway runs every job");
    assert!(!fixture.catalog.has_leases(), "and needs no lease");
    fixture.catalog.conditions.lock().is_shared = true;
    let other = another(&fixture, ZoneIndex::ALL[0]).await;
    let one = &fixture.replicator;
    let second = leases(&other);
    for (ours, theirs) in [(&first.orphans, &second.orphans), (&first.repair, &second.repair), (&first.scrub, &second.scrub)] {
        assert!(holds(ours).await && !holds(theirs).await, "{}", ours.status().name);
    }
    for _ in 0..6 {
        pass(&fixture, 3, &[id(one), id(&other)]).await;
        assert!(holds(&first.orphans).await && !holds(&second.orphans).await);
    }
    let before = id(one);
    assert!(first.scrub.status().has_lease);
    fixture.open_session(one).await;
    assert!(!first.scrub.status().has_lease, "an idle job does not report the lease of an earlier session");
    assert!(holds(&first.orphans).await, "it goes on under its next session");
    pass(&fixture, 10, &[before, id(one), id(&other)]).await;
    assert!(holds(&first.orphans).await && !holds(&second.orphans).await);
    // The holder is dead, but its session is still open, because only the garbage collector closes sessions.
    pass(&fixture, 11, &[id(&other)]).await;
    assert!(holds(&second.orphans).await, "no gateway collects garbage");
    // A holder that was only paused finds that it has lost the lease, also under a new session.
    assert!(!holds(&first.orphans).await);
    fixture.open_session(one).await;
    assert!(!holds(&first.orphans).await);
    // A gateway without a session runs no job.
    other.set_session(None);
    assert!(!holds(&second.orphans).await);
    assert!(first.repair.has_lease().await.is_ok());
}

/// A zone's jobs run on a local gateway if there is one.
#[tokio::test(start_paused = true)]
async fn a_zones_job_runs_on_a_local_gateway() {
    let fixture = Fixture::new(configuration()).await;
    fixture.catalog.conditions.lock().is_shared = true;
    let home = ZoneIndex::ALL[1];
    let far = ZoneIndex::ALL[2];
    let near = another(&fixture, home).await;
    let other = another(&fixture, far).await;
    let local = leases(&near).deletion;
    let remote = leases(&other).deletion;
    assert!(!holds(&remote).await, "a remote gateway waits for a local one");
    pass(&fixture, 20, &[id(&near), id(&other)]).await;
    assert!(!holds(&remote).await);
    assert!(holds(&local).await);
    pass(&fixture, 60, &[id(&near), id(&other)]).await;
    assert!(holds(&local).await && !holds(&remote).await);
    // The local gateway fails.
    pass(&fixture, 60, &[id(&other)]).await;
    assert!(holds(&remote).await, "no gateway runs the job");
    // A local gateway gets the lease back when the remote gateway rotates its session.
    fixture.open_session(&near).await;
    fixture.open_session(&other).await;
    assert!(!holds(&remote).await);
    assert!(holds(&local).await);
}

/// A volume is released only after a rotation, so a gateway that lost the lease then would never release one.
#[tokio::test(start_paused = true)]
async fn a_remote_gateway_keeps_the_lease_of_a_running_quarantine() {
    let fixture = Fixture::new(configuration()).await;
    fixture.catalog.conditions.lock().is_shared = true;
    let other = another(&fixture, ZoneIndex::ALL[2]).await;
    let job = Manual::new(other.leaseholder(), quarantine::job(&other, QuarantineConfig::default())).contexts.remove(1);
    assert!(!holds(&job).await);
    for (idle_seconds, is_kept) in [(10, true), (60, false)] {
        pass(&fixture, 30, &[id(&other)]).await;
        assert!(holds(&job).await);
        pass(&fixture, idle_seconds, &[id(&other)]).await;
        fixture.open_session(&other).await;
        assert_eq!(holds(&job).await, is_kept);
    }
}

/// Why a session is rotated after two minutes.
#[derive(Debug, Clone, Copy)]
enum Rotation {
    Quarantine,
    Age,
}

/// Whether a second gateway takes the lease of a running job. Its holder checks it every ten seconds, at this offset.
async fn rotation_loses_the_lease(mut config: SessionConfig, rotation: Rotation, offset: u64) -> bool {
    let fixture = Fixture::filled(3, 5_000).await;
    let zone = ZoneIndex::ALL[1];
    fixture.catalog.conditions.lock().is_shared = true;
    match rotation {
        Rotation::Quarantine => {
            fixture.zones[zone.get()].roll_back(0, 0);
        }
        Rotation::Age => config.replace_after = config.replace_after_quarantine,
    }
    let gateways = [another(&fixture, zone).await, another(&fixture, zone).await];
    let [holder, rival] = gateways.each_ref().map(|gateway| match rotation {
        Rotation::Quarantine => {
            Manual::new(gateway.leaseholder(), quarantine::job(gateway, QuarantineConfig::default())).contexts.remove(zone.get())
        }
        Rotation::Age => leases(gateway).repair,
    });
    let supervisor = SessionSupervisor::new(Arc::clone(&gateways[0]), super::random(), config);
    supervisor.tick().await.unwrap();
    let first = id(&gateways[0]);
    assert!(holds(&holder).await);
    for second in 0..150 {
        supervisor.tick().await.unwrap();
        if (second % 10 == offset && !holds(&holder).await) || holds(&rival).await {
            return true;
        }
        pass(&fixture, 1, &[id(&gateways[1])]).await;
    }
    assert!(fixture.catalog.sessions().open_ids().all(|session| session != first), "the first session is still open");
    false
}

/// A quarantine's new holder waits for another rotation, so a lease that moved at each one would never release a volume.
#[tokio::test(start_paused = true)]
async fn the_lease_of_a_running_job_outlives_a_rotation() {
    for rotation in [Rotation::Quarantine, Rotation::Age] {
        let mut is_lost_without_handover = false;
        for offset in [0, 3, 6] {
            assert!(!rotation_loses_the_lease(SessionConfig::default(), rotation, offset).await, "{rotation:?}, {offset}");
            let without = SessionConfig { lease_handover: Duration::ZERO, ..SessionConfig::default() };
            is_lost_without_handover |= rotation_loses_the_lease(without, rotation, offset).await;
        }
        assert!(is_lost_without_handover, "{rotation:?}: the test would not notice");
    }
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
    let collectors = gateways.map(|gateway| Manual::new(gateway.leaseholder(), collector::job(gateway, config())));
    let compactors =
        gateways.map(|gateway| Manual::new(gateway.leaseholder(), compact::job(gateway, CompactionConfig::default())));
    for _ in 0..60 {
        for (collector, compactor) in collectors.iter().zip(&compactors) {
            collector.tick().await.unwrap();
            for zone in ZoneIndex::ALL {
                compactor.tick_zone(zone).await.unwrap();
            }
        }
        pass(&fixture, 1, &[id(&fixture.replicator), id(&other)]).await;
    }
    let collected = collectors.map(|collector| collector.counts()[COPIES_LISTED]);
    let moved = compactors.map(|it| it.counts()[CHUNKS_MOVED]);
    assert!(collected[0] >= 36 && collected[1] == 0, "{collected:?} were listed");
    assert_eq!(moved, [18, 0]);
    assert!(fixture.stored().into_iter().all(|stored| stored <= 12), "{:?}", fixture.stored());
}
