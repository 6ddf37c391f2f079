//! A circuit breaker for one zone. No I/O: the caller reports events and the time, and asks whether to send.
//!
//! The breaker trips after several consecutive failures, or when the zone is stalled: it has pending operations and completes
//! none. The second condition is needed because a hung zone produces no failure before the deadline. A long queue alone does not
//! trip it. A tripped breaker occasionally admits one probe, and the first success closes it. Client requests wait for a zone
//! with a tripped breaker only as a last resort.
//!
//! Times are measured from an arbitrary fixed instant.

use std::time::Duration;

use cairn_types::Backoff;

/// When a circuit breaker trips and how often it probes.
#[derive(Debug, Clone)]
pub struct CircuitBreakerConfig {
    /// The number of consecutive failures that trips it.
    pub failures_max: u32,
    /// The shortest time without progress after which a zone is stalled.
    pub stall_after: Duration,
    /// The initial backoff before a probe. It doubles after each failed probe.
    pub probe_after_min: Duration,
    /// The maximum backoff before a probe.
    pub probe_after_max: Duration,
}

impl Default for CircuitBreakerConfig {
    fn default() -> Self {
        Self {
            failures_max: 3,
            stall_after: Duration::from_millis(1_500),
            probe_after_min: Duration::from_millis(250),
            probe_after_max: Duration::from_secs(10),
        }
    }
}

/// Whether to send an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    /// The zone is healthy as far as is known.
    Send,
    /// The zone is unhealthy, and this operation tests it. The caller should not wait for the result.
    Probe,
    /// Do not send the operation.
    Skip,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BreakerState {
    Closed,
    Tripped { probe_at: Duration, pause: Duration },
    Probing { since: Duration, pause: Duration },
}

/// The circuit breaker for one kind of operation in one zone.
#[derive(Debug, Clone)]
pub struct CircuitBreaker {
    config: CircuitBreakerConfig,
    failures: u32,
    state: BreakerState,
}

impl CircuitBreaker {
    /// Creates a closed breaker, which admits all operations.
    #[must_use]
    pub fn new(config: CircuitBreakerConfig) -> Self {
        Self { config, failures: 0, state: BreakerState::Closed }
    }

    /// Whether the breaker is closed, so that all operations pass.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.state == BreakerState::Closed
    }

    /// Whether [`CircuitBreaker::admit`] would let an operation through. Changes no state.
    #[must_use]
    pub fn would_admit(&self, now: Duration) -> bool {
        match self.state {
            BreakerState::Closed => true,
            BreakerState::Tripped { probe_at, .. } => now >= probe_at,
            BreakerState::Probing { .. } => false,
        }
    }

    /// Requests admission for one operation.
    pub fn admit(&mut self, now: Duration, is_stalled: bool) -> Admission {
        match self.state {
            BreakerState::Closed if is_stalled => {
                self.trip(now, self.config.probe_after_min);
                Admission::Skip
            }
            BreakerState::Closed => Admission::Send,
            BreakerState::Tripped { probe_at, pause } if now >= probe_at => {
                self.state = BreakerState::Probing { since: now, pause };
                Admission::Probe
            }
            BreakerState::Probing { since, pause } if now.saturating_sub(since) > self.config.stall_after => {
                self.trip(now, self.longer(pause));
                Admission::Skip
            }
            BreakerState::Tripped { .. } | BreakerState::Probing { .. } => Admission::Skip,
        }
    }

    /// Records a success. Even a late response shows that the zone works.
    pub fn succeeded(&mut self) {
        self.failures = 0;
        self.state = BreakerState::Closed;
    }

    /// Records a failure that is attributable to the zone.
    pub fn failed(&mut self, now: Duration) {
        self.failures = self.failures.saturating_add(1);
        match self.state {
            BreakerState::Closed if self.failures >= self.config.failures_max => self.trip(now, self.config.probe_after_min),
            BreakerState::Probing { pause, .. } => self.trip(now, self.longer(pause)),
            BreakerState::Closed | BreakerState::Tripped { .. } => {}
        }
    }

    /// Records an operation that was cancelled after the zone had made no progress for this long.
    pub fn abandoned(&mut self, now: Duration, waited: Duration) {
        if waited >= self.config.stall_after {
            self.failed(now);
        } else if let BreakerState::Probing { pause, .. } = self.state {
            // The probe was inconclusive, so the next operation is a probe again.
            self.state = BreakerState::Tripped { probe_at: now, pause };
        }
    }

    fn longer(&self, pause: Duration) -> Duration {
        Backoff { min: self.config.probe_after_min, max: self.config.probe_after_max }.after(pause)
    }

    fn trip(&mut self, now: Duration, pause: Duration) {
        self.state = BreakerState::Tripped { probe_at: now + pause, pause };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(milliseconds: u64) -> Duration {
        Duration::from_millis(milliseconds)
    }

    fn breaker() -> CircuitBreaker {
        CircuitBreaker::new(CircuitBreakerConfig::default())
    }

    #[test]
    fn trips_only_after_consecutive_failures() {
        let mut breaker = breaker();
        for _ in 0..10 {
            breaker.failed(at(0));
            breaker.failed(at(0));
            breaker.succeeded();
        }
        assert_eq!(breaker.admit(at(0), false), Admission::Send);
        for _ in 0..3 {
            breaker.failed(at(0));
        }
        assert_eq!(breaker.admit(at(0), false), Admission::Skip);
    }

    #[test]
    fn probes_one_at_a_time_with_backoff() {
        let mut breaker = breaker();
        for _ in 0..3 {
            breaker.failed(at(0));
        }
        assert_eq!(breaker.admit(at(249), false), Admission::Skip);
        assert_eq!(breaker.admit(at(250), false), Admission::Probe);
        assert_eq!(breaker.admit(at(251), false), Admission::Skip);
        breaker.failed(at(260));
        assert_eq!(breaker.admit(at(759), false), Admission::Skip);
        assert_eq!(breaker.admit(at(760), false), Admission::Probe);
        breaker.succeeded();
        assert_eq!(breaker.admit(at(761), false), Admission::Send);
    }

    #[test]
    fn a_hung_operation_or_probe_trips_it() {
        let mut breaker = breaker();
        assert_eq!(breaker.admit(at(1_500), false), Admission::Send);
        assert_eq!(breaker.admit(at(1_501), true), Admission::Skip);
        assert_eq!(breaker.admit(at(1_751), true), Admission::Probe);
        assert_eq!(breaker.admit(at(3_251), true), Admission::Skip);
        assert_eq!(breaker.admit(at(3_252), true), Admission::Skip);
        assert_eq!(breaker.admit(at(3_752), true), Admission::Probe);
    }

    #[test]
    fn backoff_is_bounded() {
        let mut breaker = breaker();
        for _ in 0..3 {
            breaker.failed(at(0));
        }
        let mut now = at(0);
        for _ in 0..20 {
            now += CircuitBreakerConfig::default().probe_after_max;
            assert_eq!(breaker.admit(now, false), Admission::Probe);
            breaker.failed(now);
        }
    }

    #[test]
    fn an_abandoned_probe_does_not_wedge_it() {
        let mut breaker = breaker();
        for _ in 0..3 {
            breaker.failed(at(0));
        }
        assert_eq!(breaker.admit(at(250), false), Admission::Probe);
        breaker.abandoned(at(251), at(1));
        assert_eq!(breaker.admit(at(252), false), Admission::Probe);
    }
}
