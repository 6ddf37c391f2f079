//! A per-source rate limit on authentication failures.
//!
//! Tokens have 256 bits, so they cannot be guessed at any rate. The limit only bounds the cost of the attempts. A failure
//! over the limit gets status 429, and its connection is closed. It is not logged, but the source's next log line counts it.
//!
//! **A valid credential is always accepted.** Many clients can share an address behind a proxy or NAT, and one with an outdated
//! token must not lock an administrator out.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_s3::SourceAddress;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The size of each source's token bucket.
const BURST: u32 = 10;
/// The time to regain one attempt.
const REFILL: Duration = Duration::from_secs(6);
/// The number of sources tracked separately. The rest share one bucket.
const SOURCES_MAX: usize = 1024;

/// How to handle a failed attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Within the limit: explain the failure and log it.
    Reported {
        /// The source's earlier failures that were not logged.
        unlogged: u64,
    },
    /// Over the limit.
    TooMany {
        /// The time until the source regains an attempt.
        retry_after: Duration,
    },
}

struct Failures {
    /// The attempts that are left in the source's token bucket.
    left: u32,
    /// When `left` was last updated.
    at: Instant,
    unlogged: u64,
}

impl Failures {
    fn refill(&mut self, now: Instant) {
        let steps = now.saturating_duration_since(self.at).as_millis() / REFILL.as_millis();
        let steps = u32::try_from(steps).unwrap_or(BURST).min(BURST);
        self.left = (self.left + steps).min(BURST);
        self.at = if self.left == BURST { now } else { self.at + REFILL * steps };
    }
}

/// The recent failures of each source.
#[derive(Default)]
pub struct Attempts(Mutex<BTreeMap<SourceAddress, Failures>>);

impl Attempts {
    /// Whether the source's next failure would be over the limit. The console checks this before it compares a guessable secret.
    pub fn is_exhausted(&self, source: SourceAddress, now: Instant) -> bool {
        let mut sources = self.0.lock();
        let is_untracked = !sources.contains_key(&source) && sources.len() >= SOURCES_MAX;
        let source = if is_untracked { SourceAddress::others() } else { source };
        let Some(failures) = sources.get_mut(&source) else { return false };
        failures.refill(now);
        failures.left == 0
    }

    /// Records a failure.
    pub fn failed(&self, source: SourceAddress, now: Instant) -> Verdict {
        let mut sources = self.0.lock();
        let mut source = source;
        if !sources.contains_key(&source) && sources.len() >= SOURCES_MAX {
            for failures in sources.values_mut() {
                failures.refill(now);
            }
            // Make room by forgetting the sources whose token buckets are full again. The shared bucket is kept, or each new
            // source would reset it.
            sources.retain(|source, failures| failures.left < BURST || *source == SourceAddress::others());
            if sources.len() >= SOURCES_MAX {
                source = SourceAddress::others();
            }
        }
        let failures = sources.entry(source).or_insert(Failures { left: BURST, at: now, unlogged: 0 });
        failures.refill(now);
        if failures.left == 0 {
            failures.unlogged += 1;
            return Verdict::TooMany { retry_after: REFILL.saturating_sub(now.saturating_duration_since(failures.at)) };
        }
        failures.left -= 1;
        Verdict::Reported { unlogged: std::mem::take(&mut failures.unlogged) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(text: &str) -> SourceAddress {
        SourceAddress::of(text.parse().unwrap())
    }

    #[tokio::test(start_paused = true)]
    async fn failures_are_limited_to_a_burst_and_a_refill_rate() {
        let attempts = Attempts::default();
        let fail = |name: &str| attempts.failed(source(name), Instant::now());
        for _ in 0..BURST {
            assert_eq!(fail("192.0.2.1"), Verdict::Reported { unlogged: 0 });
        }
        assert_eq!(fail("192.0.2.1"), Verdict::TooMany { retry_after: REFILL });
        tokio::time::advance(Duration::from_secs(5)).await;
        assert_eq!(fail("::ffff:192.0.2.1"), Verdict::TooMany { retry_after: Duration::from_secs(1) });
        assert_eq!(fail("192.0.2.2"), Verdict::Reported { unlogged: 0 }, "sources are independent");

        // Failures over the limit do not delay the refill.
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(fail("192.0.2.1"), Verdict::Reported { unlogged: 2 });
        assert_eq!(fail("192.0.2.1"), Verdict::TooMany { retry_after: REFILL });
        tokio::time::advance(REFILL * 1000).await;
        for _ in 0..BURST {
            assert!(matches!(fail("192.0.2.1"), Verdict::Reported { .. }));
        }
        assert!(matches!(fail("192.0.2.1"), Verdict::TooMany { .. }), "more than the burst was saved up");
    }

    #[tokio::test(start_paused = true)]
    async fn an_ipv6_network_is_one_source_and_memory_is_bounded() {
        let attempts = Attempts::default();
        let fail = |name: &str| attempts.failed(source(name), Instant::now());
        for number in 0..BURST {
            assert!(matches!(fail(&format!("2001:db8::{number}")), Verdict::Reported { .. }));
        }
        assert!(matches!(fail("2001:db8::ffff:1"), Verdict::TooMany { .. }));
        assert!(matches!(fail("2001:db8:0:1::1"), Verdict::Reported { .. }));

        for number in 0..5000u32 {
            fail(&format!("2001:db8:{:x}:{:x}::1", number / 100 + 1, number % 100));
        }
        assert!(attempts.0.lock().len() <= SOURCES_MAX + 1);
        assert!(matches!(fail("203.0.113.1"), Verdict::TooMany { .. }), "untracked sources share one bucket");
        assert!(matches!(fail("2001:db8::1"), Verdict::TooMany { .. }), "a failing source is not evicted");
        tokio::time::advance(REFILL * BURST).await;
        assert!(matches!(fail("203.0.113.1"), Verdict::Reported { .. }));
        assert!(attempts.0.lock().len() <= 2, "idle sources are evicted");
    }
}
