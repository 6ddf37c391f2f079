//! Bounds the work that a request does between yields.
//!
//! The limit is on time and not on the number of access decisions, because the cost of one decision depends on the tenant's
//! policy.

use std::time::Duration;

use tokio::time::Instant;

use super::RequestPermit;

const LENGTH: Duration = Duration::from_micros(500);

/// For a loop that makes an access decision for each of many items.
pub struct TimeSlice<'a> {
    permit: &'a RequestPermit,
    began: Instant,
}

impl<'a> TimeSlice<'a> {
    pub fn new(permit: &'a RequestPermit) -> Self {
        Self { permit, began: Instant::now() }
    }

    /// Lets other requests run if the slice has ended, and then starts the next one.
    pub async fn yield_if_ended(&mut self) {
        if self.began.elapsed() >= LENGTH {
            // Always yield first, because the turnstile does not know of a party whose request the runtime has not read yet.
            tokio::task::yield_now().await;
            self.permit.wait_for_turn().await;
            self.began = Instant::now();
        }
    }
}
