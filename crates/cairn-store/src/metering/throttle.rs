//! The token buckets that apply a rate limit on one gateway.
//!
//! The token buckets of all gateways together hold one second of the limit. Each refills at its gateway's share of the limit.
//! Anonymous clients take tokens only while a token bucket is more than half full. They therefore get what the tenant's access
//! keys leave, and cannot use up the tokens that the keys need (M3).

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, Sleep};

use crate::requests::waits::{self, Limit, Wait, during};

/// A body checks for tokens at least this often, because its share can rise while it waits.
const WAIT_MAX: Duration = Duration::from_millis(100);
const WAIT_MIN: Duration = Duration::from_millis(5);
/// A waiting body counts as a demand for this part of the limit, so shares follow the number of waiting bodies.
const DEMAND_OF_A_BODY: f64 = 1.0 / 16.0;

/// An anonymous body fails after it has waited this long for one piece, so that it does not hold its permit without end.
const ANONYMOUS_WAIT_MAX: Duration = Duration::from_secs(60);

/// The tenant's keys have used its whole limit on bytes for so long that an anonymous body gives up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the limit on bytes has left nothing for an anonymous client")]
pub struct Starved;

/// Tokens that keys and anonymous clients have asked for, in this order.
pub(super) type Demand = [f64; 2];

/// The token bucket of one limit.
#[derive(Debug)]
pub(super) struct Limiter {
    /// The limit over all gateways, per second.
    pub limit: f64,
    /// The part of it that this gateway has.
    pub share: f64,
    /// The part of one second's tokens that it may save up.
    pub burst: f64,
    /// The demand since the shares were last divided.
    pub asked: Demand,
    /// Negative after a body has taken more than there was.
    tokens: f64,
    refilled: Instant,
}

impl Limiter {
    pub fn new(limit: f64) -> Self {
        Self { limit, share: 1.0, burst: 1.0, asked: Demand::default(), tokens: f64::INFINITY, refilled: Instant::now() }
    }

    /// How many tokens are missing before a client may take one.
    fn shortfall(&mut self, is_anonymous: bool) -> f64 {
        let now = Instant::now();
        let capacity = (self.limit * self.burst).max(2.0);
        self.tokens = capacity.min(self.tokens + (now - self.refilled).as_secs_f64() * self.limit * self.share);
        self.refilled = now;
        let reserved_for_keys = if is_anonymous { capacity / 2.0 } else { 0.0 };
        1.0 + reserved_for_keys - self.tokens
    }

    /// Names this limit in the record of the running request. `level` is its index in a [`Throttle`]: 0 for the bucket's limit,
    /// and 1 for the tenant's.
    #[allow(clippy::cast_sign_loss, reason = "a limit is positive")]
    fn note(&self, level: usize, is_on_bytes: bool) {
        waits::note_limit(Limit { is_of_bucket: level == 0, is_on_bytes, per_second: self.limit as u64 });
    }
}

pub(super) type SharedLimiter = Arc<Mutex<Limiter>>;

/// The rate limits that apply to one request: those of its bucket and of its tenant.
#[derive(Debug, Clone, Default)]
pub struct Throttle {
    pub(super) requests: [Option<SharedLimiter>; 2],
    pub(super) bytes: [Option<SharedLimiter>; 2],
    pub(super) is_anonymous: bool,
}

impl Throttle {
    /// Takes a token from each limit on requests. Returns `false`, and takes none, if one is exhausted.
    #[must_use]
    pub fn admit_request(&self) -> bool {
        // Every request locks the bucket's limiter before the tenant's, so requests cannot deadlock.
        let mut limiters = self.requests.each_ref().map(|limiter| limiter.as_ref().map(|limiter| limiter.lock()));
        for (level, limiter) in limiters.iter_mut().enumerate() {
            let Some(limiter) = limiter else { continue };
            limiter.asked[usize::from(self.is_anonymous)] += 1.0;
            let has_token = limiter.shortfall(self.is_anonymous) <= 0.0;
            if !has_token {
                limiter.note(level, false);
                return false;
            }
        }
        for limiter in limiters.iter_mut().flatten() {
            limiter.tokens -= 1.0;
        }
        true
    }

    /// Returns a pacer for one body, if bytes are limited.
    #[must_use]
    pub fn pacer(&self) -> Option<Pacer> {
        if self.bytes.iter().all(Option::is_none) {
            return None;
        }
        Some(Pacer { limiters: self.bytes.clone(), is_anonymous: self.is_anonymous, waiting: None })
    }
}

/// Delays the pieces of one body.
#[derive(Debug)]
pub struct Pacer {
    limiters: [Option<SharedLimiter>; 2],
    is_anonymous: bool,
    /// Since when the next piece waits, and until when it sleeps.
    waiting: Option<(Instant, Pin<Box<Sleep>>)>,
}

impl Pacer {
    /// Waits until the next piece may be moved.
    pub fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Starved>> {
        loop {
            if let Some((_, sleep)) = &mut self.waiting {
                ready!(Pin::new(&mut during(Wait::RateLimit, sleep.as_mut())).poll(context));
            }
            let since = self.waiting.take().map_or_else(Instant::now, |(since, _)| since);
            match self.delay() {
                None => return Poll::Ready(Ok(())),
                Some(_) if self.is_anonymous && since.elapsed() > ANONYMOUS_WAIT_MAX => return Poll::Ready(Err(Starved)),
                Some(delay) => self.waiting = Some((since, Box::pin(tokio::time::sleep(delay)))),
            }
        }
    }

    /// Waits for and takes the tokens of a whole body, which the caller then sends without pacing.
    pub async fn wait_for(&mut self, bytes: u64) -> Result<(), Starved> {
        /// Other bodies get their turn after each piece.
        const PIECE_BYTES: u64 = 64 << 10;
        for start in (0..bytes).step_by(PIECE_BYTES as usize) {
            std::future::poll_fn(|context| self.poll_ready(context)).await?;
            self.moved(PIECE_BYTES.min(bytes - start) as usize);
        }
        Ok(())
    }

    /// Whether it is delaying a piece.
    #[must_use]
    pub fn is_waiting(&self) -> bool {
        self.waiting.is_some()
    }

    fn delay(&self) -> Option<Duration> {
        for (level, limiter) in self.limiters.iter().enumerate() {
            let Some(limiter) = limiter else { continue };
            let mut limiter = limiter.lock();
            let shortfall = limiter.shortfall(self.is_anonymous);
            if shortfall <= 0.0 {
                continue;
            }
            let delay = Duration::try_from_secs_f64(shortfall / (limiter.limit * limiter.share));
            let delay = delay.unwrap_or(WAIT_MAX).clamp(WAIT_MIN, WAIT_MAX);
            limiter.asked[usize::from(self.is_anonymous)] += delay.as_secs_f64() * limiter.limit * DEMAND_OF_A_BODY;
            limiter.note(level, true);
            return Some(delay);
        }
        None
    }

    /// Takes the tokens of a piece that was moved.
    #[allow(clippy::cast_precision_loss, reason = "a piece is small")]
    pub fn moved(&self, bytes: usize) {
        for limiter in self.limiters.iter().flatten() {
            let mut limiter = limiter.lock();
            limiter.tokens -= bytes as f64;
            limiter.asked[usize::from(self.is_anonymous)] += bytes as f64;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limiter(limit: f64) -> Option<SharedLimiter> {
        Some(limit).filter(|limit| *limit > 0.0).map(|limit| Arc::new(Mutex::new(Limiter::new(limit))))
    }

    /// M3.
    #[tokio::test(start_paused = true)]
    async fn anonymous_requests_get_only_what_keys_leave() {
        let of_keys = Throttle { requests: [None, limiter(100.0)], ..Throttle::default() };
        let anonymous = Throttle { is_anonymous: true, ..of_keys.clone() };
        let mut admitted = 0;
        for tick in 0..1000 {
            admitted += (0..50).filter(|_| anonymous.admit_request()).count();
            assert!(tick % 10 >= 7 || of_keys.admit_request(), "a key was refused at {tick}");
            tokio::time::advance(Duration::from_millis(10)).await;
        }
        // Ten seconds of the rest, and half of the initial burst.
        assert!((345..=355).contains(&admitted), "{admitted}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_one_limit_refuses_spends_nothing_of_the_other() {
        let bucket = limiter(5.0);
        let tenant = limiter(20.0);
        let both = Throttle { requests: [bucket, tenant.clone()], ..Throttle::default() };
        let other_bucket = Throttle { requests: [None, tenant], ..Throttle::default() };
        assert_eq!((0..100).filter(|_| both.admit_request()).count(), 5);
        assert_eq!((0..100).filter(|_| other_bucket.admit_request()).count(), 15);
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_bodies_share_the_rate() {
        let throttle = Throttle { bytes: [limiter(1e6), None], ..Throttle::default() };
        let started = Instant::now();
        let send = async |mut pacer: Pacer| {
            for _ in 0..25 {
                std::future::poll_fn(|context| pacer.poll_ready(context)).await.unwrap();
                pacer.moved(50_000);
            }
        };
        futures::future::join_all((0..8).map(|_| send(throttle.pacer().unwrap()))).await;
        assert!((8.9..9.1).contains(&started.elapsed().as_secs_f64()), "{:?}", started.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn only_an_anonymous_body_gives_up() {
        for (is_anonymous, expected) in [(true, Err(Starved)), (false, Ok(()))] {
            let mut pacer = Throttle { bytes: [limiter(1e3), None], is_anonymous, ..Throttle::default() }.pacer().unwrap();
            assert!(pacer.delay().is_none());
            pacer.moved(100_000);
            assert_eq!(std::future::poll_fn(|context| pacer.poll_ready(context)).await, expected);
        }
    }
}
