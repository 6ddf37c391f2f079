//! A circuit breaker for one zone. No I/O: the caller reports events and the time, and asks whether to send.
//!
//! The breaker trips after several consecutive failures, or when the oldest pending operation is older than a healthy zone would
//! allow. The second condition is needed because a hung zone produces no failure before the deadline. A tripped breaker
//! occasionally admits one probe, and the first success closes it. Client requests wait for a zone with a tripped breaker only as
//! a last resort.
//!
//! Times are measured from an arbitrary fixed instant.

use std::time::Duration;

/// When a circuit breaker trips and how often it probes.
#[derive(Debug, Clone)]
pub struct GateConfig {
    /// The number of consecutive failures that trips it.
    pub failures_max: u32,
    /// The age of the oldest pending operation that trips it.
    pub stall_after: Duration,
    /// The initial backoff before a probe. It doubles after each failed probe.
    pub probe_after_min: Duration,
    /// The maximum backoff before a probe.
    pub probe_after_max: Duration,
}

impl Default for GateConfig {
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
enum State {
    Open,
    Shut { probe_at: Duration, pause: Duration },
    Probing { since: Duration, pause: Duration },
}

/// The circuit breaker for one kind of operation in one zone.
#[derive(Debug, Clone)]
pub struct Gate {
    config: GateConfig,
    failures: u32,
    state: State,
}

impl Gate {
    /// Creates a closed breaker, which admits all operations.
    #[must_use]
    pub fn new(config: GateConfig) -> Self {
        Self { config, failures: 0, state: State::Open }
    }

    /// Whether the breaker is closed, so that all operations pass.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.state == State::Open
    }

    /// Whether [`Gate::admit`] would let an operation through. Changes no state.
    #[must_use]
    pub fn would_admit(&self, now: Duration) -> bool {
        match self.state {
            State::Open => true,
            State::Shut { probe_at, .. } => now >= probe_at,
            State::Probing { .. } => false,
        }
    }

    /// Requests admission for one operation. `oldest_unanswered` is the start time of the oldest pending operation.
    pub fn admit(&mut self, now: Duration, oldest_unanswered: Option<Duration>) -> Admission {
        let stalled = oldest_unanswered.is_some_and(|sent| now.saturating_sub(sent) > self.config.stall_after);
        match self.state {
            State::Open if stalled => {
                self.shut(now, self.config.probe_after_min);
                Admission::Skip
            }
            State::Open => Admission::Send,
            State::Shut { probe_at, pause } if now >= probe_at => {
                self.state = State::Probing { since: now, pause };
                Admission::Probe
            }
            State::Probing { since, pause } if now.saturating_sub(since) > self.config.stall_after => {
                self.shut(now, self.longer(pause));
                Admission::Skip
            }
            State::Shut { .. } | State::Probing { .. } => Admission::Skip,
        }
    }

    /// Records a success. Even a late response shows that the zone works.
    pub fn succeeded(&mut self) {
        self.failures = 0;
        self.state = State::Open;
    }

    /// Records a failure that is attributable to the zone.
    pub fn failed(&mut self, now: Duration) {
        self.failures = self.failures.saturating_add(1);
        match self.state {
            State::Open if self.failures >= self.config.failures_max => self.shut(now, self.config.probe_after_min),
            State::Probing { pause, .. } => self.shut(now, self.longer(pause)),
            State::Open | State::Shut { .. } => {}
        }
    }

    /// Records an operation that was cancelled after waiting this long.
    pub fn abandoned(&mut self, now: Duration, waited: Duration) {
        if waited >= self.config.stall_after {
            self.failed(now);
        } else if let State::Probing { pause, .. } = self.state {
            // The probe was inconclusive, so the next operation is a probe again.
            self.state = State::Shut { probe_at: now, pause };
        }
    }

    fn longer(&self, pause: Duration) -> Duration {
        (pause * 2).min(self.config.probe_after_max)
    }

    fn shut(&mut self, now: Duration, pause: Duration) {
        self.state = State::Shut { probe_at: now + pause, pause };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(milliseconds: u64) -> Duration {
        Duration::from_millis(milliseconds)
    }

    fn gate() -> Gate {
        Gate::new(GateConfig::default())
    }

    #[test]
    fn shuts_after_failures_in_a_row_only() {
        let mut gate = gate();
        for _ in 0..10 {
            gate.failed(at(0));
            gate.failed(at(0));
            gate.succeeded();
        }
        assert_eq!(gate.admit(at(0), None), Admission::Send);
        for _ in 0..3 {
            gate.failed(at(0));
        }
        assert_eq!(gate.admit(at(0), None), Admission::Skip);
    }

    #[test]
    fn one_probe_at_a_time_with_longer_pauses() {
        let mut gate = gate();
        for _ in 0..3 {
            gate.failed(at(0));
        }
        assert_eq!(gate.admit(at(249), None), Admission::Skip);
        assert_eq!(gate.admit(at(250), None), Admission::Probe);
        assert_eq!(gate.admit(at(251), None), Admission::Skip);
        gate.failed(at(260));
        assert_eq!(gate.admit(at(759), None), Admission::Skip);
        assert_eq!(gate.admit(at(760), None), Admission::Probe);
        gate.succeeded();
        assert_eq!(gate.admit(at(761), None), Admission::Send);
    }

    #[test]
    fn a_hung_zone_shuts_it_without_any_answer_and_a_hung_probe_does_too() {
        let mut gate = gate();
        assert_eq!(gate.admit(at(1_500), Some(at(0))), Admission::Send);
        assert_eq!(gate.admit(at(1_501), Some(at(0))), Admission::Skip);
        assert_eq!(gate.admit(at(1_751), Some(at(0))), Admission::Probe);
        assert_eq!(gate.admit(at(3_251), Some(at(0))), Admission::Skip);
        assert_eq!(gate.admit(at(3_252), Some(at(0))), Admission::Skip);
        assert_eq!(gate.admit(at(3_752), Some(at(0))), Admission::Probe);
    }

    #[test]
    fn pauses_are_bounded() {
        let mut gate = gate();
        for _ in 0..3 {
            gate.failed(at(0));
        }
        let mut now = at(0);
        for _ in 0..20 {
            now += GateConfig::default().probe_after_max;
            assert_eq!(gate.admit(now, None), Admission::Probe);
            gate.failed(now);
        }
    }

    #[test]
    fn an_abandoned_probe_does_not_wedge_it() {
        let mut gate = gate();
        for _ in 0..3 {
            gate.failed(at(0));
        }
        assert_eq!(gate.admit(at(250), None), Admission::Probe);
        gate.abandoned(at(251), at(1));
        assert_eq!(gate.admit(at(252), None), Admission::Probe);
    }
}
