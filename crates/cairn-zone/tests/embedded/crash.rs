//! Power loss and `kill -9` at random moments, checked against a model that knows nothing about segments.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::common::{DIRECTORY, Machine, small};
use bytes::Bytes;
use cairn_testkit::sim_environment::simulate;
use cairn_testkit::zone_conformance::{WRITER, chunk_id, payload};
use cairn_types::{ChunkId, Locator, SessionId};
use cairn_zone::embedded::format::RecordAddress;
use cairn_zone::embedded::{EmbeddedZone, Opened, Settings};
use cairn_zone::{Zone, ZoneError};
use parking_lot::Mutex;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

/// What the client knows about one write.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Outcome {
    /// No response: the chunk is complete or absent.
    Begun,
    /// Acknowledged: the chunk exists.
    Live(Locator),
    /// A deletion got no response: the chunk may exist.
    Going(Locator),
    /// A deletion was acknowledged: the chunk is gone.
    Gone(Locator),
}

/// One write of a new or a compacted chunk.
#[derive(Debug, Clone)]
struct Write {
    chunk: u64,
    bytes: Bytes,
    outcome: Outcome,
}

#[derive(Default)]
struct Model {
    writes: BTreeMap<u64, Write>,
    next: u64,
    /// The highest position that a response has proved.
    position: u64,
    confirmed: u64,
    moved: u64,
}

impl Model {
    fn id(&self, number: u64) -> ChunkId {
        chunk_id(self.writes.get(&number).map_or(number, |write| write.chunk))
    }
}

/// Why a check of the zone has not passed.
enum CheckError {
    /// The zone is offline, which is expected after a power failure.
    Offline(String),
    Violation(String),
}

impl CheckError {
    fn of_zone(operation: &str, error: &ZoneError) -> Self {
        let message = format!("{operation}: {error}");
        if matches!(error, ZoneError::Offline(_)) { Self::Offline(message) } else { Self::Violation(message) }
    }
}

impl From<CheckError> for String {
    fn from(error: CheckError) -> Self {
        let (CheckError::Offline(message) | CheckError::Violation(message)) = error;
        message
    }
}

/// One client: random writes, reads and deletions until the zone goes offline.
async fn client(zone: Arc<EmbeddedZone>, model: Arc<Mutex<Model>>, mut random: ChaCha8Rng) -> Result<(), String> {
    loop {
        match random.random_range(0..11) {
            0..6 => {
                let length = match random.random_range(0..3) {
                    0 => random.random_range(0..=4200),
                    1 => random.random_range(0..=60_000),
                    _ => 4096 * random.random_range(0..4) - 128 * random.random_range(0..2).min(1),
                };
                let (number, bytes) = {
                    let mut model = model.lock();
                    let number = model.next;
                    model.next += 1;
                    let bytes = payload(number, usize::try_from(length.max(0)).unwrap_or(0));
                    model.writes.insert(number, Write { chunk: number, bytes: bytes.clone(), outcome: Outcome::Begun });
                    (number, bytes)
                };
                let middle = bytes.len() / 3;
                let pieces = vec![bytes.slice(..middle), bytes.slice(middle..)];
                match zone.write(WRITER, chunk_id(number), pieces).await {
                    Ok(placed) => {
                        let sequence = RecordAddress::decode(&placed.locator).ok_or("a locator that cannot be read")?.sequence;
                        if zone.position() < sequence {
                            return Err(format!("{number} is confirmed before the position covers it"));
                        }
                        let mut model = model.lock();
                        model.position = model.position.max(zone.position());
                        model.confirmed += 1;
                        if let Some(write) = model.writes.get_mut(&number) {
                            write.outcome = Outcome::Live(placed.locator);
                        }
                    }
                    Err(ZoneError::Offline(_)) => return Ok(()),
                    Err(ZoneError::Full(_)) => tokio::time::sleep(Duration::from_millis(5)).await,
                    Err(other) => return Err(format!("writing {number}: {other}")),
                }
            }
            9 => match move_some(&zone, &model).await {
                Err(CheckError::Offline(_)) => return Ok(()),
                result => result?,
            },
            6..9 => {
                let chosen: Vec<(u64, Locator)> = {
                    let mut model = model.lock();
                    // Sometimes delete nearly everything, so that whole segments empty.
                    let wanted = if random.random_bool(0.05) { 200 } else { random.random_range(1..5) };
                    let mut chosen = Vec::new();
                    for _ in 0..wanted {
                        let at = random.random_range(0..model.writes.len().max(1));
                        if let Some((number, write)) = model.writes.iter_mut().nth(at) {
                            match write.outcome.clone() {
                                // Sometimes delete a chunk that is being deleted or already gone.
                                Outcome::Live(locator) | Outcome::Going(locator) => {
                                    write.outcome = Outcome::Going(locator.clone());
                                    chosen.push((*number, locator));
                                }
                                Outcome::Gone(locator) => chosen.push((*number, locator)),
                                Outcome::Begun => {}
                            }
                        }
                    }
                    chosen
                };
                let chunks: Vec<_> = chosen.iter().map(|(number, locator)| (locator.clone(), model.lock().id(*number))).collect();
                for ((number, locator), result) in chosen.into_iter().zip(zone.delete(&chunks).await) {
                    match result {
                        Ok(()) => {
                            if let Some(write) = model.lock().writes.get_mut(&number) {
                                write.outcome = Outcome::Gone(locator);
                            }
                        }
                        Err(ZoneError::Offline(_)) => return Ok(()),
                        Err(other) => return Err(format!("deleting {number}: {other}")),
                    }
                }
            }
            _ => {
                let write = {
                    let model = model.lock();
                    let at = random.random_range(0..model.writes.len().max(1));
                    model.writes.iter().nth(at).map(|(number, write)| (*number, write.clone()))
                };
                if let Some((number, write)) = write {
                    match check_one(&*zone, &model, number, &write).await {
                        Err(CheckError::Offline(_)) => return Ok(()),
                        result => result?,
                    }
                }
            }
        }
        if random.random_bool(0.3) {
            tokio::time::sleep(Duration::from_micros(random.random_range(0..3000))).await;
        }
    }
}

/// Moves some chunks of sparse segments as the compactor does: the new copy is acknowledged before the old one is deleted.
async fn move_some(zone: &EmbeddedZone, model: &Mutex<Model>) -> Result<(), CheckError> {
    let page = zone.sparse(None, 3).await.map_err(|error| CheckError::of_zone("finding sparse segments", &error))?;
    for found in page.found {
        let old = {
            let model = model.lock();
            let is_it = |write: &&Write| write.outcome == Outcome::Live(found.locator.clone());
            model.writes.iter().find(|(_, write)| is_it(write)).map(|(number, write)| (*number, write.clone()))
        };
        // The compactor skips chunks that are unacknowledged or being deleted.
        let Some((number, write)) = old else { continue };
        check_one(zone, model, number, &write).await?;
        let copy = {
            let mut model = model.lock();
            let copy = model.next;
            model.next += 1;
            model.writes.insert(copy, Write { outcome: Outcome::Begun, ..write.clone() });
            copy
        };
        let placed = match zone.write(WRITER, found.id, vec![write.bytes.clone()]).await {
            Ok(placed) => placed,
            Err(ZoneError::Full(_)) => return Ok(()),
            Err(error) => return Err(CheckError::of_zone(&format!("moving {number}"), &error)),
        };
        {
            let mut model = model.lock();
            model.moved += 1;
            model.writes.entry(copy).and_modify(|write| write.outcome = Outcome::Live(placed.locator));
            model.writes.entry(number).and_modify(|write| {
                if write.outcome == Outcome::Live(found.locator.clone()) {
                    write.outcome = Outcome::Going(found.locator.clone());
                }
            });
        }
        match zone.delete(&[(found.locator.clone(), found.id)]).await.remove(0) {
            Ok(()) => model.lock().writes.entry(number).and_modify(|write| write.outcome = Outcome::Gone(found.locator)),
            Err(error) => return Err(CheckError::of_zone(&format!("deleting {number} where it was"), &error)),
        };
    }
    Ok(())
}

/// Checks one write against the zone.
async fn check_one(zone: &dyn Zone, model: &Mutex<Model>, number: u64, write: &Write) -> Result<(), CheckError> {
    let (Outcome::Live(locator) | Outcome::Going(locator) | Outcome::Gone(locator)) = &write.outcome else { return Ok(()) };
    let read = zone.read(locator, chunk_id(write.chunk), 0, write.bytes.len()).await;
    // Another client may have deleted it in the meantime.
    let outcome = model.lock().writes.get(&number).map(|write| write.outcome.clone());
    match (read, &write.outcome) {
        (Ok(_), Outcome::Gone(_)) => Err(CheckError::Violation(format!("{number} was deleted and is back"))),
        (Ok(bytes), _) if bytes != write.bytes => Err(CheckError::Violation(format!("{number} came back changed"))),
        (Ok(_), _) | (Err(ZoneError::NotFound), Outcome::Going(_) | Outcome::Gone(_)) => Ok(()),
        (Err(ZoneError::NotFound), Outcome::Live(_)) if !matches!(outcome, Some(Outcome::Live(_))) => Ok(()),
        (Err(error), _) => Err(CheckError::of_zone(&format!("{number} ({:?})", write.outcome), &error)),
    }
}

/// Checks the whole model against a freshly opened zone.
async fn check_all(zone: &EmbeddedZone, model: &Mutex<Model>) -> Result<(), CheckError> {
    while zone.opening().is_some() && zone.incarnation().is_some() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    if zone.position() < model.lock().position {
        return Err(CheckError::Violation(format!("position {} is behind {}", zone.position(), model.lock().position)));
    }
    let writes: Vec<_> = model.lock().writes.iter().map(|(number, write)| (*number, write.clone())).collect();
    for (number, write) in &writes {
        check_one(zone, model, *number, write).await?;
    }
    let mut listed = BTreeMap::new();
    let mut from = None;
    loop {
        let page = zone.enumerate(SessionId(0), from, 7).await.map_err(|error| CheckError::of_zone("listing", &error))?;
        for found in page.found {
            if listed.insert(found.locator.clone(), found).is_some() {
                return Err(CheckError::Violation("a chunk is listed twice".into()));
            }
        }
        from = page.next;
        if from.is_none() {
            break;
        }
    }
    let usage = zone.usage().await.map_err(|error| CheckError::of_zone("usage", &error))?;
    let bytes: u64 = listed.values().map(|found| found.length).sum();
    if (usage.chunks, usage.bytes) != (listed.len() as u64, bytes) {
        return Err(CheckError::Violation(format!("{usage:?}, but {} chunks of {bytes} bytes are listed", listed.len())));
    }
    for (number, write) in &writes {
        match &write.outcome {
            Outcome::Begun => {}
            Outcome::Live(locator) | Outcome::Going(locator) | Outcome::Gone(locator) => {
                match (&write.outcome, listed.remove(locator)) {
                    (Outcome::Live(_) | Outcome::Going(_), Some(one)) if one.id == chunk_id(write.chunk) => {}
                    (Outcome::Going(_) | Outcome::Gone(_), None) => {}
                    (outcome, found) => {
                        return Err(CheckError::Violation(format!("{number} is {outcome:?}, and listed as {found:?}")));
                    }
                }
            }
        }
    }
    for (number, write) in writes.iter().filter(|(_, write)| write.outcome == Outcome::Begun) {
        let Some(one) = listed.values().find(|found| found.id == chunk_id(write.chunk)).cloned() else { continue };
        // An unacknowledged chunk that exists must be complete, and then stays.
        if one.length != write.bytes.len() as u64 {
            return Err(CheckError::Violation(format!("{number} was not confirmed and is there in part")));
        }
        listed.remove(&one.locator);
        let whole = Write { outcome: Outcome::Live(one.locator), ..write.clone() };
        check_one(zone, model, *number, &whole).await?;
        model.lock().writes.insert(*number, whole);
    }
    if listed.is_empty() { Ok(()) } else { Err(CheckError::Violation(format!("nobody wrote {listed:?}"))) }
}

#[derive(Debug, Clone, Copy, Default)]
struct Options {
    has_summary: bool,
    /// One sync in this many is ignored.
    ignore_syncs_one_in: Option<u32>,
    capacity: Option<u64>,
    rounds: usize,
}

/// Runs one machine through several restarts. Returns the number of acknowledged writes and moved chunks, or the violation.
fn run(seed: u64, options: Options) -> Result<(u64, u64), String> {
    simulate(async move {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut machine = Machine::new(seed);
        machine.disk.set_delay_max(Duration::from_micros([0, 50, 2000][random.random_range(0..3)]));
        machine.disk.set_capacity(Path::new("/data"), options.capacity);
        if let Some(one_in) = options.ignore_syncs_one_in {
            machine.disk.ignore_sync(Path::new(DIRECTORY), one_in);
        }
        let settings = Settings {
            segment_bytes: [80_000, 300_000, 1_000_000][random.random_range(0..3)],
            chunk_bytes_max: 60_100,
            batch_bytes_max: [1, 70_000, 300_000][random.random_range(0..3)],
            reserve_bytes: [0, 100_000, 1_000_000][random.random_range(0..3)],
            prewrite_bytes_per_second: 1 << 30,
            // The simulated disk needs space for overwrites too, like a copy-on-write file system.
            keep_free_bytes: 100_000,
            summary_segments_min: if options.has_summary { 2 } else { usize::MAX },
            ..small()
        };
        let model = Arc::new(Mutex::new(Model::default()));
        // The position recorded in the catalog, which lags (L7).
        let mut recorded = 0;
        for _ in 0..options.rounds {
            if random.random_bool(0.3) {
                machine.disk.boot().crash_after(random.random_range(1..40));
            }
            let opened = machine.try_open(settings.clone(), recorded).await;
            let zone = match opened {
                Ok(Opened::Ready { zone, corruption }) if corruption.is_empty() => Arc::new(zone),
                Ok(Opened::Ready { corruption, .. }) => {
                    return Err(format!("corruption reported on an intact disk: {corruption:?}"));
                }
                Ok(Opened::Behind { position, recorded }) => return Err(format!("behind: {position} of {recorded}")),
                Err(_) if !machine.disk.is_alive() => {
                    machine.disk = machine.disk.boot();
                    continue;
                }
                Err(error) => return Err(error.to_string()),
            };
            match check_all(&zone, &model).await {
                // Power failed during the check.
                Err(CheckError::Offline(_)) => {}
                result => result?,
            }
            let failing = random.random_bool(0.2).then(|| machine.disk.fail_sync_and_forget(Path::new(DIRECTORY), 30));
            if random.random_bool(0.7) {
                machine.disk.boot().crash_after(random.random_range(1..400));
            }
            let clients: Vec<_> = (0..random.random_range(1..7))
                .map(|_| {
                    let random = ChaCha8Rng::seed_from_u64(random.random());
                    tokio::spawn(client(zone.clone(), model.clone(), random))
                })
                .collect();
            tokio::time::sleep(Duration::from_millis(random.random_range(0..60))).await;
            if random.random_bool(0.5) {
                recorded = zone.position().max(recorded);
            }
            tokio::time::sleep(Duration::from_millis(random.random_range(0..60))).await;
            if let Some(fault) = failing {
                machine.disk.lift(fault);
            }
            machine.disk = match random.random_range(0..10) {
                0..2 => {
                    zone.close().await;
                    machine.disk.boot()
                }
                2..5 => machine.disk.kill(),
                _ => machine.disk.crash(),
            };
            zone.close().await;
            for client in clients {
                client.await.map_err(|error| error.to_string())??;
            }
        }
        machine.disk.cancel_crash();
        let zone = match machine.try_open(settings, recorded).await.map_err(|error| error.to_string())? {
            Opened::Ready { zone, .. } => zone,
            Opened::Behind { position, recorded } => return Err(format!("behind: {position} of {recorded}")),
        };
        check_all(&zone, &model).await?;
        zone.close().await;
        let model = model.lock();
        Ok((model.confirmed, model.moved))
    })
}

fn seeds(count: u64) -> std::ops::Range<u64> {
    cairn_testkit::seeds::range(count, count)
}

#[test]
fn acknowledged_writes_survive_crashes_and_kills() {
    let mut confirmed = 0;
    let mut moved = 0;
    for seed in seeds(60) {
        let options = Options { rounds: 6, ..Options::default() };
        let of_seed = run(seed, options).unwrap_or_else(|message| panic!("CAIRN_SEED={seed}: {message}"));
        confirmed += of_seed.0;
        moved += of_seed.1;
    }
    println!("{confirmed} writes were confirmed, {moved} chunks moved");
    assert!(confirmed > 0 && moved > 0, "the simulation confirmed nothing and so proved nothing");
}

#[test]
fn acknowledged_writes_survive_crashes_on_a_full_disk() {
    for seed in seeds(25) {
        let options = Options { rounds: 5, capacity: Some(1_500_000), ..Options::default() };
        run(seed, options).unwrap_or_else(|message| panic!("CAIRN_SEED={seed}: {message}"));
    }
}

#[test]
fn b17_acknowledged_writes_survive_crashes_with_a_summary() {
    for seed in seeds(30) {
        let options = Options { rounds: 6, has_summary: true, ..Options::default() };
        run(seed, options).unwrap_or_else(|message| panic!("CAIRN_SEED={seed}: {message}"));
    }
}

/// The simulation must detect a missing sync.
#[test]
fn a_missing_sync_is_noticed() {
    for one_in in [1, 8] {
        let options = Options { rounds: 6, ignore_syncs_one_in: Some(one_in), ..Options::default() };
        let noticed = (0..20).filter(|seed| run(*seed, options).is_err()).count();
        assert!(noticed >= 8, "with one sync in {one_in} ignored, only {noticed} of 20 seeds failed");
    }
}

/// A seed replays exactly, so that a failure can be investigated.
#[test]
fn a_seed_repeats() {
    for seed in 0..4 {
        let options = Options { rounds: 4, ..Options::default() };
        assert_eq!(run(seed, options), run(seed, options), "seed {seed}");
    }
}
