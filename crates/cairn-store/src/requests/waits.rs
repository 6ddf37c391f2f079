//! Splits a request's time by what it waits for.
//!
//! Code that makes a request wait calls [`note`] before it returns `Pending`, usually through [`during`]. The [`Stopwatch`] that
//! polls the request adds the time until the next poll to that cause. A request that does not wait reads no clock, and a note
//! outside a request has no effect. The time includes the delay until the runtime polls the woken request.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use tokio::time::Instant;

/// What a request waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wait {
    /// A permit or memory of the gateway, or its tenant's turn.
    Admission,
    /// A limit of its bucket or its tenant.
    RateLimit,
    /// A query or a commit, including the catalog's queue and retries.
    Catalog,
    /// Reads and writes of chunks.
    Zones,
    /// The client or the network, in either direction.
    Client,
}

impl Wait {
    /// All causes.
    pub const ALL: [Self; 5] = [Self::Admission, Self::RateLimit, Self::Catalog, Self::Zones, Self::Client];
}

/// A rate limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limit {
    /// Whether it is the bucket's, and not the tenant's.
    pub is_of_bucket: bool,
    /// Whether it counts bytes, and not requests.
    pub is_on_bytes: bool,
    /// Its value over all gateways.
    pub per_second: u64,
}

impl Limit {
    /// Its name in logs and traces.
    #[must_use]
    pub fn name(self) -> &'static str {
        match (self.is_of_bucket, self.is_on_bytes) {
            (true, true) => "bucket-bytes",
            (true, false) => "bucket-requests",
            (false, true) => "tenant-bytes",
            (false, false) => "tenant-requests",
        }
    }
}

/// How long a request has waited for each cause. The rest of its time is the gateway's own work.
#[derive(Debug, Clone, Copy, Default)]
pub struct Waits {
    times: [Duration; Wait::ALL.len()],
    /// The limit that delayed or refused the request last.
    pub limit: Option<Limit>,
}

impl Waits {
    /// The time spent on one cause.
    #[must_use]
    pub fn of(&self, wait: Wait) -> Duration {
        self.times[wait as usize]
    }
}

thread_local! {
    static WAIT: Cell<Option<Wait>> = const { Cell::new(None) };
    static LIMIT: Cell<Option<Limit>> = const { Cell::new(None) };
}

/// Says what the running request is about to wait for. Only the first note of a poll counts, so the innermost future decides.
#[inline]
pub fn note(wait: Wait) {
    WAIT.set(WAIT.get().or(Some(wait)));
}

/// Says that this limit delays or refuses the running request.
pub fn note_limit(limit: Limit) {
    LIMIT.set(Some(limit));
}

/// Runs `work`, and notes `wait` whenever it is pending. Pass an `async` block in `pin!`, so that it is not stored twice.
pub fn during<F: Future + Unpin>(wait: Wait, mut work: F) -> impl Future<Output = F::Output> + Unpin {
    poll_fn(move |context| {
        let polled = Pin::new(&mut work).poll(context);
        if polled.is_pending() {
            note(wait);
        }
        polled
    })
}

/// Measures the waits of one request.
#[derive(Debug, Default)]
pub struct Stopwatch {
    waits: Waits,
    running: Option<(Wait, Instant)>,
}

impl Stopwatch {
    /// Polls the request once.
    pub fn poll<T>(&mut self, poll: impl FnOnce() -> Poll<T>) -> Poll<T> {
        self.stop();
        // Clear the notes that other tasks on this thread have left behind.
        WAIT.set(None);
        LIMIT.set(None);
        let polled = poll();
        self.waits.limit = LIMIT.get().or(self.waits.limit);
        if polled.is_pending()
            && let Some(wait) = WAIT.get()
        {
            self.start(wait);
        }
        polled
    }

    /// Counts the time until the next poll as `wait`.
    pub fn start(&mut self, wait: Wait) {
        self.running = Some((wait, Instant::now()));
    }

    fn stop(&mut self) {
        if let Some((wait, since)) = self.running.take() {
            self.waits.times[wait as usize] += since.elapsed();
        }
    }

    /// Ends the running wait, and returns all waits so far.
    pub fn read(&mut self) -> Waits {
        self.stop();
        self.waits
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn time_counts_for_the_innermost_cause_and_only_in_its_own_request() {
        let seconds = Duration::from_secs;
        let mut request = pin!(async {
            let upload = async {
                during(Wait::Client, pin!(sleep(seconds(1)))).await;
                sleep(seconds(2)).await;
            };
            during(Wait::Zones, pin!(upload)).await;
            sleep(seconds(4)).await;
            during(Wait::Catalog, pin!(sleep(seconds(8)))).await;
        });
        let mut stopwatch = Stopwatch::default();
        let measured = poll_fn(|context| {
            note(Wait::Admission);
            note_limit(Limit { is_of_bucket: true, is_on_bytes: true, per_second: 1 });
            stopwatch.poll(|| request.as_mut().poll(context))
        });
        measured.await;
        let waits = stopwatch.read();
        assert_eq!((Wait::ALL.map(|wait| waits.of(wait).as_secs()), waits.limit), ([0, 0, 8, 2, 1], None));
    }
}
