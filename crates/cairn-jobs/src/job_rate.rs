//! A job's rate limit, which an administrator can replace while the job runs.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::RateLimiter;

/// What a job's rate counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RateUnit {
    /// Bytes per second.
    Bytes,
    /// Actions per second, such as deletes.
    Actions,
}

/// The rate of a job that administrators can adjust.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobRate {
    /// What it counts.
    pub unit: RateUnit,
    /// The rate from the gateway's options. `None` if the job derives its own.
    pub configured: Option<u64>,
    /// The rate that an administrator has set for the store, which takes precedence.
    pub assigned: Option<u64>,
}

/// The limiter that all instances of a job share.
pub(crate) struct Throttle {
    origin: Instant,
    per_second: u64,
    burst: u64,
    limiter: Mutex<RateLimiter>,
    assigned: watch::Sender<Option<u64>>,
}

impl Throttle {
    pub fn new(per_second: u64, burst: u64) -> Self {
        let limiter = Mutex::new(RateLimiter::new(per_second, burst));
        Self { origin: Instant::now(), per_second, burst, limiter, assigned: watch::Sender::new(None) }
    }

    /// Replaces the rate, or restores the original one.
    pub fn assign(&self, per_second: Option<u64>) {
        let rate = per_second.unwrap_or(self.per_second);
        let burst = per_second.map_or(self.burst, |rate| rate.min(self.burst));
        self.assigned.send_if_modified(|assigned| {
            if *assigned == per_second {
                return false;
            }
            *assigned = per_second;
            *self.limiter.lock() = RateLimiter::new(rate, burst);
            true
        });
    }

    /// Changes the rate unless one is assigned. It grants no new burst, so a job may call it often.
    pub fn adapt(&self, per_second: u64) {
        // The borrow excludes a concurrent assignment.
        let assigned = self.assigned.borrow();
        if assigned.is_none() {
            self.limiter.lock().continue_at(self.origin.elapsed(), per_second);
        }
    }

    /// Waits until the rate allows this cost. A new rate also applies to those that wait already.
    pub async fn take(&self, cost: u64) {
        let mut assigned = self.assigned.subscribe();
        loop {
            let delay = self.limiter.lock().take(self.origin.elapsed(), cost);
            if delay.is_zero() {
                // Even a timer of zero waits for the next millisecond, which would limit the job to 1,000 operations a second.
                return tokio::task::yield_now().await;
            }
            // A timeout means that the delay has passed. If a new rate is assigned first, the loop asks the new limiter.
            if tokio::time::timeout(delay, assigned.changed()).await.is_err() {
                return;
            }
        }
    }
}
