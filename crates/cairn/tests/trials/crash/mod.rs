//! `kill -9` at random moments under a mixed load. Half of the rounds also remove a zone's directory. Every acknowledged write
//! must be intact, and no other write partly visible.
//!
//! One store lasts for many rounds. In each, clients send requests, the process is killed and restarted, and everything is read
//! back and checked ([`model`]). A directory is removed under load, while the process is down, or during the read-back. Before
//! such a round the test waits until `zone status` reports a healthy store, as the documentation tells administrators to.

mod client;
mod model;
mod values;
mod verify;
mod world;

use std::fmt::Write as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use client::Client;
use rand::RngExt;
use tokio::task::JoinSet;
use verify::Verifier;
use world::World;

use crate::common::ZONES;
use crate::common::remove;
use crate::connection::Connection;
use crate::s3::create_buckets;
use crate::seed::{self, Random};
use crate::service::{Service, TestDirectory, bytes_below};

/// Concurrent clients.
const CLIENTS: u64 = 24;
/// Rounds in a long run.
const ROUNDS_LONG: u64 = 200;
/// Rounds in the default run.
const ROUNDS_DEFAULT: u64 = 12;
/// How long the load runs before the kill.
const LOAD_MS: std::ops::Range<u64> = 20..1500;
/// A store that grows beyond this is replaced with a new one.
const HOME_BYTES_MAX: u64 = 4 << 30;

/// When a zone's directory is removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum When {
    /// Under load, this long after it began.
    Running(Duration),
    /// Right after the kill.
    Stopped,
    /// During the read-back, this long after the restart.
    Back(Duration),
}

/// The removal of a zone in one round.
#[derive(Debug, Clone, Copy)]
struct Removal {
    zone: usize,
    when: When,
    /// Whether the directory is renamed away in one step, or emptied file by file.
    at_once: bool,
}

/// The random choices of one round.
#[derive(Debug)]
struct Plan {
    kill_after: Duration,
    removal: Option<Removal>,
    /// Whether the round first waits for earlier removals to be repaired.
    waits: bool,
}

impl Plan {
    fn draw(random: &mut Random) -> Self {
        let kill_after = Duration::from_millis(random.random_range(LOAD_MS));
        let removal = random.random::<bool>().then(|| Removal {
            zone: random.random_range(0..ZONES.len()),
            when: match random.random_range(0..4) {
                0 | 1 => When::Running(kill_after.mul_f64(random.random_range(0.0..1.0))),
                2 => When::Stopped,
                _ => When::Back(Duration::from_millis(random.random_range(0..300))),
            },
            at_once: random.random(),
        });
        Self { kill_after, removal, waits: removal.is_some() || random.random_ratio(1, 4) }
    }
}

/// Removes a zone's directory.
async fn take(directory: PathBuf, at_once: bool, attic: PathBuf) {
    let removing = tokio::task::spawn_blocking(move || {
        if at_once && std::fs::rename(&directory, &attic).is_ok() {
            remove(&attic);
        } else {
            remove(&directory);
        }
    });
    removing.await.unwrap();
}

/// A sequence of stores, each used for many rounds.
struct Run {
    seed: u64,
    random: Random,
    home: TestDirectory,
    world: Arc<World>,
    /// The incarnation that each zone must reach. The gateway notices a removal only after a moment.
    incarnations: [u64; 3],
    round: u64,
    stores: u64,
}

impl Run {
    fn new(seed: u64) -> Self {
        let home = TestDirectory::new("crash");
        Self {
            seed,
            random: seed::random(seed, 1),
            home,
            world: Arc::new(World::new(seed)),
            incarnations: [1; 3],
            round: 0,
            stores: 1,
        }
    }

    /// Prepares a round: the gateway runs, and the store is healthy if the plan requires it.
    async fn prepare(&mut self, service: Service, plan: &Plan) -> Service {
        if plan.waits {
            service.until_replicated(self.incarnations).await;
        }
        if let Some(removal) = &plan.removal {
            let status = service.status().await;
            self.incarnations[removal.zone] = status["zones"][removal.zone]["incarnation"].as_u64().unwrap_or_default() + 1;
        }
        if bytes_below(&self.home.data()) < HOME_BYTES_MAX {
            return service;
        }
        service.kill();
        self.home.empty();
        self.incarnations = [1; 3];
        if let Some(removal) = &plan.removal {
            self.incarnations[removal.zone] = 2;
        }
        let counts = std::mem::take(&mut *self.world.counts.lock());
        // A new store gets different bodies.
        self.stores += 1;
        self.world = Arc::new(World::new(self.seed.wrapping_add(self.stores)));
        *self.world.counts.lock() = counts;
        let service = Service::start(&self.home).await;
        create_buckets(&service.root).await;
        service
    }

    /// Runs one round and returns the restarted gateway.
    async fn round(&mut self, mut service: Service, plan: &Plan) -> Result<Service, String> {
        let world = &self.world;
        world.over.store(false, Ordering::SeqCst);
        let purpose = |client: u64| self.round << 16 | client;
        let mut clients: JoinSet<()> = (1..=CLIENTS)
            .map(|number| Client::new(world.clone(), service.root.clone(), seed::random(self.seed, purpose(number))).run())
            .collect();
        let attic = self.home.beside(&format!("attic-{}", self.round));
        let taking = |removal: &Removal| take(self.home.zone(removal.zone), removal.at_once, attic.clone());
        let running = async {
            if let Some((removal, When::Running(after))) = plan.removal.as_ref().map(|removal| (removal, removal.when)) {
                tokio::time::sleep(after).await;
                // The removal may continue past the kill.
                tokio::spawn(taking(removal)).await.unwrap();
            }
        };
        let mut running = std::pin::pin!(running);
        let mut is_taken = false;
        tokio::select! {
            biased;
            () = tokio::time::sleep(plan.kill_after) => {}
            () = async {
                running.as_mut().await;
                is_taken = true;
                std::future::pending::<()>().await;
            } => {}
        }
        if let Some(status) = service.gateway.process.exit_status() {
            return Err(format!("the service ended by itself: {status}"));
        }
        world.over.store(true, Ordering::SeqCst);
        service.kill();
        if !is_taken {
            running.await;
        }
        while let Some(ended) = clients.join_next().await {
            ended.map_err(|error| error.to_string())?;
        }
        if let Some(removal) = plan.removal.as_ref().filter(|removal| removal.when == When::Stopped) {
            taking(removal).await;
        }
        let service = Service::try_start(&self.home).await.map_err(|output| format!("it does not start: {output}"))?;
        let back = async {
            if let Some((removal, When::Back(after))) = plan.removal.as_ref().map(|removal| (removal, removal.when)) {
                tokio::time::sleep(after).await;
                taking(removal).await;
            }
        };
        let mut verifier =
            Verifier { world, connection: Connection::new(service.root.clone()), random: seed::random(self.seed, purpose(0)) };
        let (verdict, ()) = tokio::join!(verifier.run(), back);
        verdict?;
        let wrong = std::mem::take(&mut *world.wrong.lock());
        if wrong.is_empty() { Ok(service) } else { Err(wrong.join("\n")) }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_writes_survive_kills_and_a_lost_zone() {
    let seed = seed::of_run("crash");
    let mut run = Run::new(seed);
    let mut service = Service::start(&run.home).await;
    create_buckets(&service.root).await;
    let start = tokio::time::Instant::now();
    let rounds: Option<u64> = std::env::var("CAIRN_TRIALS_ROUNDS").ok().and_then(|text| text.parse().ok());
    let rounds = rounds.unwrap_or(seed::size(ROUNDS_DEFAULT, ROUNDS_LONG));
    let mut removals = 0;
    while run.round < rounds {
        let plan = Plan::draw(&mut run.random);
        let before = tokio::time::Instant::now();
        service = run.prepare(service, &plan).await;
        let waited = before.elapsed();
        service = match run.round(service, &plan).await {
            Ok(service) => service,
            Err(what) => panic!("round {} of CAIRN_SEED={seed}, {plan:?}:\n{what}", run.round),
        };
        removals += u64::from(plan.removal.is_some());
        if seed::is_verbose() {
            println!("round {}: {plan:?}, waited {waited:.1?}, took {:.1?}", run.round, before.elapsed());
        }
        run.round += 1;
    }
    let waited = service.until_replicated(run.incarnations).await;
    let mut text = format!(
        "crash: {} kills, {removals} zones removed, {} stores, in {:.0} s\n",
        run.round,
        run.stores,
        start.elapsed().as_secs_f64()
    );
    for (what, count) in &*run.world.counts.lock() {
        let _ = writeln!(text, "  {count:>8} {what}");
    }
    println!("{text}  fully replicated {:.1} s after the last start", waited.as_secs_f64());
    service.stop().await;
}
