//! Limits how many denied requests are logged. Any client can cause denials, so an unlimited log could fill a disk.

use std::time::Duration;

use parking_lot::Mutex;

/// The number of denials that are logged in each [`WINDOW`].
const LINES_MAX: u32 = 20;
const WINDOW: Duration = Duration::from_secs(10);

/// Separate budgets for anonymous and signed requests, so that a crawler cannot hide the denials of an application.
#[derive(Default)]
pub(crate) struct DenialLimiter([Mutex<Window>; 2]);

#[derive(Default)]
struct Window {
    started: Duration,
    lines: u32,
    suppressed: u64,
}

impl DenialLimiter {
    /// Returns `None` if the denial must not be logged, and otherwise how many were suppressed since the last one that was.
    pub(crate) fn admit(&self, is_signed: bool, now: Duration) -> Option<u64> {
        let [anonymous, signed] = &self.0;
        let mut window = if is_signed { signed.lock() } else { anonymous.lock() };
        if window.lines == 0 || now.saturating_sub(window.started) >= WINDOW {
            window.started = now;
            window.lines = 0;
        }
        if window.lines == LINES_MAX {
            window.suppressed += 1;
            return None;
        }
        window.lines += 1;
        Some(std::mem::take(&mut window.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn denials_beyond_the_limit_are_counted_in_the_next_line() {
        let limiter = DenialLimiter::default();
        let start = Duration::from_secs(7);
        assert_eq!((0..100).filter_map(|_| limiter.admit(false, start)).collect::<Vec<_>>(), [0; 20]);
        assert_eq!(limiter.admit(true, start), Some(0));
        assert_eq!(limiter.admit(false, start + WINDOW / 2), None);
        assert_eq!(limiter.admit(false, start + WINDOW), Some(81));
        assert_eq!(limiter.admit(false, start + WINDOW), Some(0));
    }
}
