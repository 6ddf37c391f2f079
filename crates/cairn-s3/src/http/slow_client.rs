//! Times out slow clients.
//!
//! A client has a time budget that shrinks while the gateway waits for it. Each byte that it sends or reads refunds the time that
//! the byte would take at the minimum rate. A client that keeps that rate never times out, and one that drips single bytes times
//! out about as soon as a silent one. Time in which the gateway itself is busy does not count.
//!
//! The gateway sees a reader's progress only when the buffers between them have room again, about every 128 KiB. A reader
//! may therefore save up more time than it starts with.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep};

use crate::Limits;

/// The largest budget of a reader, in body timeouts. With the defaults, it covers 150 KiB at the minimum rate.
const READER_TIMEOUTS_MAX: u32 = 5;
/// Even the smallest socket buffers accept this many bytes, whether or not the client reads. A reader can therefore save up time
/// only after it has moved more than this.
const BUFFERED_BYTES_MIN: usize = 64 << 10;

/// Limits the data that the kernel accepts and cannot send yet. Data in flight does not count, so distance costs no speed.
///
/// By default, Linux accepts 4 MiB and reports room only after a third of that has left. The limit also saves that memory.
pub fn limit_unsent_bytes(stream: &TcpStream) {
    #[cfg(target_os = "linux")]
    let _ = socket2::SockRef::from(stream).set_tcp_notsent_lowat(64 << 10);
    #[cfg(not(target_os = "linux"))]
    let _ = stream;
}

/// The longest time for which a reader may show no progress.
pub fn reader_stall_max(limits: &Limits) -> Duration {
    limits.body_idle_timeout.saturating_mul(READER_TIMEOUTS_MAX)
}

/// The remaining time budget of one client in one direction.
#[derive(Debug)]
pub struct SlowClientTimer {
    /// The upper limit of `left`.
    full: Duration,
    /// Replaces `full` once more than [`BUFFERED_BYTES_MIN`] have moved.
    saved_max: Duration,
    bytes_moved: usize,
    left: Duration,
    bytes_per_second_min: u64,
    waiting_since: Option<Instant>,
    timer: Option<Pin<Box<Sleep>>>,
}

impl SlowClientTimer {
    /// Allows a stall of `full`, and requires a sustained rate of `bytes_per_second_min`. A rate of 0 accepts any progress.
    #[must_use]
    pub fn new(full: Duration, bytes_per_second_min: u64) -> Self {
        Self { full, saved_max: full, bytes_moved: 0, left: full, bytes_per_second_min, waiting_since: None, timer: None }
    }

    /// The timer of a client that reads responses.
    #[must_use]
    pub fn of_reader(limits: &Limits) -> Self {
        Self { saved_max: reader_stall_max(limits), ..Self::new(limits.body_idle_timeout, limits.body_rate_min) }
    }

    /// Ends the current wait, and records that the client has sent or read `bytes` bytes.
    pub fn moved(&mut self, bytes: usize) {
        if let Some(since) = self.waiting_since.take() {
            self.left = self.left.saturating_sub(since.elapsed());
        }
        if bytes == 0 {
            return;
        }
        self.bytes_moved = self.bytes_moved.saturating_add(bytes);
        if self.bytes_moved > BUFFERED_BYTES_MIN {
            self.full = self.saved_max;
        }
        let earned = match (bytes as u64).saturating_mul(1_000_000).checked_div(self.bytes_per_second_min) {
            Some(microseconds) => Duration::from_micros(microseconds),
            // The minimum rate is 0, so any progress refills the budget.
            None => self.full,
        };
        self.left = self.left.saturating_add(earned).min(self.full);
    }

    /// Waits for the client. Becomes ready when the budget is used up.
    pub fn poll_expired(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.waiting_since.is_none() {
            let now = Instant::now();
            self.waiting_since = Some(now);
            let deadline = now + self.left;
            match &mut self.timer {
                Some(timer) => timer.as_mut().reset(deadline),
                None => self.timer = Some(Box::pin(tokio::time::sleep_until(deadline))),
            }
        }
        match &mut self.timer {
            Some(timer) => timer.as_mut().poll(context),
            None => Poll::Pending,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds until a client times out if it transfers `bytes` at each interval of `every`.
    async fn times_out_after(mut slow_client: SlowClientTimer, bytes: usize, every: Duration) -> Option<u64> {
        let start = Instant::now();
        for _ in 0..100 {
            let lost = std::future::poll_fn(|context| slow_client.poll_expired(context));
            if tokio::time::timeout(every, lost).await.is_ok() {
                return Some(start.elapsed().as_secs());
            }
            slow_client.moved(bytes);
        }
        None
    }

    #[tokio::test(start_paused = true)]
    async fn only_clients_below_the_minimum_rate_time_out() {
        let slow_client = || SlowClientTimer::new(Duration::from_secs(60), 100);
        let seconds = Duration::from_secs;
        assert_eq!(times_out_after(slow_client(), 0, seconds(1000)).await, Some(60), "silence");
        assert_eq!(times_out_after(slow_client(), 5000, seconds(50)).await, None, "exactly the minimum rate, in bursts");
        assert_eq!(times_out_after(slow_client(), 1_000_000, seconds(59)).await, None);
        assert_eq!(times_out_after(slow_client(), 1_000_000, seconds(61)).await, Some(60), "the budget is capped");
        assert_eq!(times_out_after(slow_client(), 1, seconds(1)).await, Some(60), "single bytes");
        assert_eq!(times_out_after(slow_client(), 1, seconds(59)).await, Some(60));
        assert_eq!(
            times_out_after(SlowClientTimer::new(seconds(60), 0), 1, seconds(59)).await,
            None,
            "without a rate, silence alone counts"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_has_the_time_to_empty_its_buffers() {
        const STEP: usize = 128 << 10;
        let after = |bytes| {
            let mut reader = SlowClientTimer::of_reader(&Limits::default());
            reader.moved(bytes);
            reader
        };
        let seconds = Duration::from_secs;
        assert_eq!(times_out_after(after(STEP), STEP, seconds(256)).await, None, "512 bytes a second");
        assert_eq!(times_out_after(after(65_535), 0, seconds(1000)).await, Some(60), "it has not opened its window");
        assert_eq!(times_out_after(after(1 << 30), 0, seconds(1000)).await, Some(300), "it has stopped");
        assert!(times_out_after(after(STEP), STEP / 2, seconds(256)).await.is_some(), "half the minimum rate");
    }

    #[tokio::test(start_paused = true)]
    async fn server_busy_time_does_not_count() {
        let mut slow_client = SlowClientTimer::new(Duration::from_secs(60), 1 << 20);
        for _ in 0..100 {
            tokio::time::sleep(Duration::from_secs(50)).await;
            slow_client.moved(1);
        }
        assert_eq!(times_out_after(slow_client, 0, Duration::from_secs(1000)).await, Some(60));
    }
}
