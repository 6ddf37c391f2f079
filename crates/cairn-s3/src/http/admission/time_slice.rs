//! Bounds the work that a request does between yields.
//!
//! A tenant's policy decides what one access decision costs, so a count of decisions would bound nothing.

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
            // The turnstile does not know of a party whose request the runtime has not read yet.
            tokio::task::yield_now().await;
            self.permit.wait_for_turn().await;
            self.began = Instant::now();
        }
    }
}
