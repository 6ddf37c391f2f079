//! One gateway's estimate of catalog time (T1).
//!
//! Catalog time is one row that takes the highest proposal, so a gateway that is ahead pulls all others along. A heartbeat's
//! result may include what *other* gateways wrote before it ran, so it is dated to the moment it returns. If it were dated to the
//! moment it was sent, each delayed heartbeat would move time ahead by its delay.

use std::time::Duration;

use crate::embedded::log::catalog_time::CatalogTime;

#[derive(Debug, Default)]
pub(super) struct Timekeeper(Option<CatalogTime>);

impl Timekeeper {
    /// The time that the next heartbeat proposes, in milliseconds; 0 before the first heartbeat has returned.
    pub(super) fn propose(&mut self, monotonic: Duration, wall: Duration) -> u64 {
        self.0.as_mut().map_or(0, |time| time.advance(monotonic, wall))
    }

    /// Records that catalog time is at least the result of a heartbeat that has just returned.
    pub(super) fn observe(&mut self, result_ms: u64, monotonic: Duration, wall: Duration) {
        let own_ms = self.0.as_mut().map_or(0, |time| time.advance(monotonic, wall));
        // A lower result means that another gateway had the row locked.
        if result_ms > own_ms {
            self.0 = Some(CatalogTime::resume(result_ms, monotonic));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// T1: one of two gateways has every other heartbeat delayed. Catalog time still gains at most an hour a day.
    #[test]
    fn delayed_heartbeats_do_not_advance_time() {
        let step = Duration::from_millis(500);
        let start = Duration::from_hours(10);
        let mut row_ms = 36_000_000;
        let mut gateways = [Timekeeper::default(), Timekeeper::default()];
        let mut now = start;
        // Every other heartbeat of the late gateway runs two seconds after it was sent.
        let mut in_flight: Option<(Duration, u64)> = None;
        for round in 0..7200_u32 {
            now += step;
            let [prompt, late] = &mut gateways;
            row_ms = row_ms.max(prompt.propose(now, now));
            prompt.observe(row_ms, now, now);
            match in_flight {
                Some((arrives, proposed)) if arrives <= now => {
                    row_ms = row_ms.max(proposed);
                    late.observe(row_ms, now, now);
                    in_flight = None;
                }
                Some(_) => {}
                None => {
                    let delay = if round % 2 == 0 { Duration::from_secs(2) } else { Duration::ZERO };
                    in_flight = Some((now + delay, late.propose(now, now)));
                }
            }
        }
        let passed = u64::try_from(now.saturating_sub(start).as_millis()).expect("an hour");
        let by_the_row = row_ms - 36_000_000;
        assert!(by_the_row <= passed + passed / 24, "{by_the_row} ms in {passed}");
        assert!(by_the_row + 1000 >= passed, "{by_the_row} ms in {passed}");
    }
}
