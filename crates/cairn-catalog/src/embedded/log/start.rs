//! The steps of startup: probing the zones, initializing a store, and preparing the voting zones.
//!
//! Each step runs on its own worker and is awaited only while it makes progress, so a hung disk blocks only its own zone. Nothing
//! is modified until [`super::decide`] has found two voters, or three directories for a new store.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cairn_disk::zone_directory::{Identity, Inspection, ZoneDirectory, ZoneLock, ZoneState};
use cairn_disk::{Environment, Executor};
use cairn_mutation::{Rule, holds};
use cairn_types::ids::ZONE_COUNT;
use cairn_types::{Incarnation, StoreFormat, StoreId, ZoneIndex};
use futures::future::BoxFuture;
use tokio::sync::oneshot;

use super::decide::majority;
use super::found::{Found, rank};
use super::location::{Location, Probed};
use super::zone_log::{Base, LogFound, ZoneLog};

pub(super) type Locks = [Option<Arc<ZoneLock>>; ZONE_COUNT];
/// A zone whose log is open and that has promised the epoch.
pub(super) type Ready = (Arc<ZoneDirectory>, ZoneLog);

/// Runs `work` on a worker. Returns `None`, and drops any later result, if it panics or makes no progress for `limit`.
async fn bounded<T: Send + 'static>(
    executor: &Arc<dyn Executor>,
    name: &str,
    limit: Duration,
    progress: Arc<AtomicU64>,
    work: impl Future<Output = T> + Send + 'static,
) -> Option<T> {
    let (sender, mut receiver) = oneshot::channel();
    let sending = async move {
        // A panic is caught, because the other zones can start without this one.
        let _ = sender.send(cairn_jobs::catch_panic(work).await.ok());
    };
    executor.spawn_worker(name, Box::pin(sending));
    loop {
        let before = progress.load(Ordering::Relaxed);
        match tokio::time::timeout(limit, &mut receiver).await {
            Ok(response) => return response.ok().flatten(),
            Err(_) if progress.load(Ordering::Relaxed) == before => return None,
            Err(_) => {}
        }
    }
}

fn hangs(limit: Duration) -> String {
    format!("it has not responded for {} s", limit.as_secs_f32())
}

/// Probes all zones, and returns which of them any zone recorded as mount points. Changes nothing.
pub(super) fn probe_all(
    locations: &[Location; ZONE_COUNT],
    locks: Locks,
    limit: Duration,
) -> BoxFuture<'_, ([Probed; ZONE_COUNT], [bool; ZONE_COUNT])> {
    Box::pin(async move {
        // Read all identity files first, because each probe needs the store and the mount points that they record.
        let inspect = async |location: &Location| {
            let executor = location.environment.executor.clone();
            let location = location.clone();
            let name = format!("probe {}", location.name());
            bounded(&executor, &name, limit, Arc::default(), async move { location.inspect().await }).await
        };
        let [first, second, third] = locations;
        let inspections: [_; ZONE_COUNT] = futures::join!(inspect(first), inspect(second), inspect(third)).into();
        let (store, mount_points) = recorded_store_and_mounts(&inspections);
        let [first_lock, second_lock, third_lock] = locks;
        let probe = async |location: &Location, lock: Option<Arc<ZoneLock>>| {
            let index = location.zone.get();
            if inspections[index].is_none() {
                return Probed::offline(hangs(limit));
            }
            let executor = location.environment.executor.clone();
            let location = location.clone();
            let progress = Arc::new(AtomicU64::new(0));
            let was_mount_point = mount_points[index];
            let name = format!("probe {}", location.names[index]);
            let seen = progress.clone();
            let probing = async move { location.probe(store, was_mount_point, lock, &seen).await };
            bounded(&executor, &name, limit, progress, probing).await.unwrap_or_else(|| Probed::offline(hangs(limit)))
        };
        let probed = futures::join!(probe(first, first_lock), probe(second, second_lock), probe(third, third_lock));
        (probed.into(), mount_points)
    })
}

/// The store that most identity files name, and the zones that any of them records as mount points.
fn recorded_store_and_mounts(
    inspections: &[Option<io::Result<Inspection>>; ZONE_COUNT],
) -> (Option<StoreId>, [bool; ZONE_COUNT]) {
    let mut mount_points = [false; ZONE_COUNT];
    let mut stores = Vec::new();
    for inspection in inspections {
        if let Some(Ok(Inspection::Identity(identity))) = inspection {
            stores.push(identity.store);
            for (known, recorded) in mount_points.iter_mut().zip(identity.mount_points) {
                *known |= recorded;
            }
        }
    }
    (majority(&stores), mount_points)
}

/// Initializes a store (L8). Every zone is durably `Forming` before any is `Formed`, and all are `Formed` before anything is
/// acknowledged.
pub(super) async fn form(
    environment: Environment,
    locations: [Location; ZONE_COUNT],
    locks: Locks,
    store: Option<StoreId>,
    limit: Duration,
) -> io::Result<Locks> {
    let executor = environment.executor.clone();
    let forming = form_now(environment, locations, locks, store);
    let formed = bounded(&executor, "form", limit, Arc::default(), forming).await;
    formed.unwrap_or_else(|| Err(io::Error::other(format!("a zone has not responded for {} s", limit.as_secs_f32()))))
}

async fn form_now(
    environment: Environment,
    locations: [Location; ZONE_COUNT],
    mut locks: Locks,
    store: Option<StoreId>,
) -> io::Result<Locks> {
    let disk = environment.disk.clone();
    let store = store.unwrap_or_else(|| {
        let mut bytes = [0; 16];
        environment.random.fill(&mut bytes);
        StoreId(u128::from_le_bytes(bytes))
    });
    let mut mount_points = [false; ZONE_COUNT];
    for (location, mount_point) in locations.iter().zip(&mut mount_points) {
        disk.create_directory(&location.path).await?;
        *mount_point = disk.is_mount_point(&location.path).await?;
    }
    let mut directories = Vec::new();
    for (location, lock) in locations.iter().zip(&mut locks) {
        if let Inspection::Identity(identity) = location.inspect().await?
            && identity.state == ZoneState::Formed
        {
            continue;
        }
        let identity = Identity {
            // The format is raised afterwards, unless this is the target of a migration from an older store.
            format: StoreFormat::V1.0,
            store,
            zone: location.name().clone(),
            zones: location.names.clone(),
            mount_points,
            incarnation: Incarnation(1),
            state: ZoneState::Forming,
            promise: 0,
            catalog: 0,
            origin: None,
            file: None,
            choice: None,
        };
        let directory = Arc::new(ZoneDirectory::create_with(disk.clone(), &location.path, identity, lock.take()).await?);
        *lock = Some(directory.lock().clone());
        let time_ms = environment.clock.wall_time().0;
        let mut base = Base { time_ms, ..Base::default() };
        for mark in &mut base.marks {
            mark.incarnation = 1;
        }
        ZoneLog::create(directory.clone(), directory.log_path(), location.log_settings, base, 0).await?;
        directories.push(directory);
        if !holds(Rule::L8) {
            break;
        }
    }
    for directory in &directories {
        directory.update(|identity| identity.state = ZoneState::Formed).await?;
    }
    Ok(locks)
}

/// Opens a voting zone and records its promise for the epoch. Two zones must promise before the epoch's first batch (L2).
pub(super) async fn make_ready(
    location: &Location,
    found: &Found,
    lock: Option<Arc<ZoneLock>>,
    log: Option<LogFound>,
    epoch: u64,
    limit: Duration,
) -> Result<Ready, String> {
    let (Found::Member(member), Some(log)) = (found, log) else {
        return Err("it has no log".to_owned());
    };
    let executor = location.environment.executor.clone();
    let location = location.clone();
    let identity = member.identity.clone();
    let name = format!("open {}", location.name());
    let taking = async move {
        let (directory, log) = location.take(&identity, lock, log, None).await.map_err(|error| error.to_string())?;
        if holds(Rule::L2) {
            directory.update(|identity| identity.promise = epoch).await.map_err(|error| error.to_string())?;
        }
        Ok((directory, log))
    };
    bounded(&executor, &name, limit, Arc::default(), taking).await.unwrap_or_else(|| Err(hangs(limit)))
}

/// The ready zone whose log is authoritative (L3).
pub(super) fn newest(ready: &[Option<Ready>; ZONE_COUNT]) -> Option<(ZoneIndex, Base)> {
    let logs = ZoneIndex::ALL.into_iter().filter_map(|zone| ready[zone.get()].as_ref().map(|(_, log)| (zone, log)));
    let (zone, log) = logs.max_by_key(|(_, log)| rank(log.last()))?;
    Some((zone, log.end()))
}
