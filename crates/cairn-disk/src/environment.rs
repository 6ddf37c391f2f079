//! Time, randomness and threads, injected so that a simulation can control them.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use cairn_types::WallTime;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use rand::Rng;
use rand::rngs::StdRng;

use crate::Disk;
use crate::blocking_queue::BlockingQueue;

/// A component's access to the operating system.
#[derive(Clone)]
pub struct Environment {
    /// The file system.
    pub disk: Arc<dyn Disk>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// The source of randomness.
    pub random: Arc<dyn Random>,
    /// Runs workers that block on the disk.
    pub executor: Arc<dyn Executor>,
}

impl Environment {
    /// The real disk, clock, randomness and threads. Call it within a tokio runtime, whose timers the workers use.
    #[must_use]
    pub fn real() -> Self {
        Self {
            disk: Arc::new(crate::RealDisk::new()),
            clock: Arc::new(SystemClock::new()),
            random: Arc::new(SystemRandom::new()),
            executor: Arc::new(ThreadExecutor::default()),
        }
    }
}

/// A source of time. Sleeps use `tokio::time`, which a simulation pauses.
pub trait Clock: Send + Sync {
    /// Time since a fixed moment of this process. It never decreases and is unaffected by clock changes.
    fn monotonic(&self) -> Duration;
    /// Wall time since 1970-01-01T00:00:00Z; may jump.
    fn wall(&self) -> Duration;

    /// [`Self::wall`] in milliseconds, as records store it.
    fn wall_time(&self) -> WallTime {
        WallTime::default().after(self.wall())
    }
}

/// A source of random bytes.
pub trait Random: Send + Sync {
    /// 64 random bits, from a cryptographic generator.
    fn next_u64(&self) -> u64;
    /// Fills with random bytes, from a cryptographic generator.
    fn fill(&self, bytes: &mut [u8]);
}

/// Runs workers that block on the disk.
pub trait Executor: Send + Sync {
    /// Runs a long-lived worker: on its own thread in production, and as a task in a simulation. In production, its panic
    /// ends the process.
    fn spawn_worker(&self, name: &str, future: BoxFuture<'static, ()>);
    /// Runs a short blocking job outside the tasks that serve requests.
    fn spawn_blocking(&self, future: BoxFuture<'static, ()>);
}

/// The system clocks.
#[derive(Debug)]
pub struct SystemClock {
    start: std::time::Instant,
}

impl SystemClock {
    /// A clock whose monotonic time starts at 0 now.
    #[must_use]
    #[allow(clippy::disallowed_methods, reason = "this is the one place where the ambient clock is read")]
    pub fn new() -> Self {
        Self { start: std::time::Instant::now() }
    }
}

impl Default for SystemClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for SystemClock {
    fn monotonic(&self) -> Duration {
        self.start.elapsed()
    }

    #[allow(clippy::disallowed_methods, reason = "this is the one place where the ambient clock is read")]
    fn wall(&self) -> Duration {
        SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
    }
}

/// ChaCha seeded from the operating system.
pub struct SystemRandom {
    generator: Mutex<StdRng>,
}

impl SystemRandom {
    /// Seeded from the operating system.
    #[must_use]
    #[allow(clippy::disallowed_methods, reason = "this is the one place where ambient randomness is read")]
    pub fn new() -> Self {
        Self { generator: Mutex::new(rand::make_rng()) }
    }
}

impl Default for SystemRandom {
    fn default() -> Self {
        Self::new()
    }
}

impl Random for SystemRandom {
    fn next_u64(&self) -> u64 {
        self.generator.lock().next_u64()
    }

    fn fill(&self, bytes: &mut [u8]) {
        self.generator.lock().fill_bytes(bytes);
    }
}

/// Runs workers on dedicated threads, and short jobs on tokio's blocking pool.
#[derive(Debug, Clone, Default)]
pub struct ThreadExecutor {
    blocking: BlockingQueue,
}

impl Executor for ThreadExecutor {
    fn spawn_worker(&self, name: &str, future: BoxFuture<'static, ()>) {
        let runtime = tokio::runtime::Handle::current();
        if let Err(error) = cairn_jobs::spawn_essential_thread(name, move || runtime.block_on(future)) {
            // Dropping the future closes the worker's channel, so no caller waits forever.
            tracing::error!(%error, worker = name, "could not start a thread");
        }
    }

    fn spawn_blocking(&self, future: BoxFuture<'static, ()>) {
        let runtime = tokio::runtime::Handle::current();
        if let Some(runner) = self.blocking.push(Box::new(move || runtime.block_on(future))) {
            tokio::task::spawn_blocking(move || runner.run());
        }
    }
}
