//! Decides how one chunk is written to three zones. No I/O: it takes responses and returns the zones to send to and a verdict.
//!
//! The chunk goes to all healthy zones at once. It is safe when a quorum of current incarnations has acknowledged it (B3),
//! whatever the remaining zone does. Until then every zone is used. A zone with a tripped circuit breaker gets the chunk as soon
//! as the others cannot form the quorum or are slow, and a failed write is retried with backoff. Once the chunk is safe, nothing
//! more is sent. A later acknowledgement is a straggler (B4), and a missing copy is left to repair.

use std::time::Duration;

use cairn_types::ids::ZONE_COUNT;
use cairn_types::{Backoff, ZoneIndex};
use cairn_zone::{Placed, ZoneError};

use crate::zones::circuit_breaker::Admission;

/// Timeouts and backoff for writing one chunk.
#[derive(Debug, Clone)]
pub struct PlacementConfig {
    /// How long the healthy zones may take before the chunk is also sent to the unhealthy ones.
    pub fallback_after: Duration,
    /// The initial backoff before a failed write is retried. It doubles each time.
    pub retry_after_min: Duration,
    /// The maximum backoff.
    pub retry_after_max: Duration,
    /// The write fails if the chunk is not safe after this time.
    pub deadline: Duration,
    /// A shorter deadline for when one zone is full and another keeps failing. Neither is likely to recover within seconds.
    pub deadline_without_space: Duration,
}

impl Default for PlacementConfig {
    fn default() -> Self {
        Self {
            fallback_after: Duration::from_secs(1),
            retry_after_min: Duration::from_millis(50),
            retry_after_max: Duration::from_secs(2),
            deadline: Duration::from_secs(30),
            deadline_without_space: Duration::from_secs(5),
        }
    }
}

/// One zone's response to a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Response {
    /// Durable, in the incarnation that the catalog records as current.
    Placed(Placed),
    /// Failed, or durable in an incarnation that does not count (B3). It can be retried.
    Failed,
    /// The zone has no free space.
    Full,
    /// The zone will never accept this chunk.
    Refused,
}

impl From<&ZoneError> for Response {
    fn from(error: &ZoneError) -> Self {
        match error {
            ZoneError::Full(_) => Self::Full,
            ZoneError::Refused(_) | ZoneError::Mismatch(_) => Self::Refused,
            ZoneError::Offline(_) | ZoneError::VolumeUnavailable(_) | ZoneError::NotFound | ZoneError::Corrupt(_) => Self::Failed,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Slot {
    /// Not sent, because the zone's circuit breaker had tripped.
    Skipped,
    InFlight {
        attempt: u32,
    },
    Waiting {
        attempt: u32,
        at: Duration,
    },
    Placed(Placed),
    Full,
    Refused,
}

/// Whether the chunk is safe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Undecided.
    Open,
    /// A quorum has stored it.
    Safe,
    /// A quorum is impossible, because too many zones are full or reject the chunk.
    NoSpace,
    /// No quorum was reached before the deadline.
    TimedOut,
}

/// The next actions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// Zones to send the chunk to now.
    pub send: Vec<ZoneIndex>,
    /// Whether the chunk is safe.
    pub verdict: Verdict,
    /// When to call [`Placement::step`] again if no response arrives.
    pub wake_at: Option<Duration>,
}

/// The state of one chunk's write.
#[derive(Debug, Clone)]
pub struct Placement {
    config: PlacementConfig,
    quorum: usize,
    started: Duration,
    slots: [Slot; ZONE_COUNT],
}

impl Placement {
    /// Starts a write. `admissions` says which zones are healthy. The first [`Placement::step`] returns the zones to send to.
    #[must_use]
    pub fn new(config: PlacementConfig, quorum: u8, now: Duration, admissions: [Admission; ZONE_COUNT]) -> Self {
        let slots = admissions.map(|admission| match admission {
            Admission::Send | Admission::Probe => Slot::Waiting { attempt: 0, at: now },
            Admission::Skip => Slot::Skipped,
        });
        Self { config, quorum: usize::from(quorum).clamp(1, ZONE_COUNT), started: now, slots }
    }

    /// Records a zone's response.
    pub fn responded(&mut self, zone: ZoneIndex, response: Response, now: Duration) {
        let Some(slot) = self.slots.get_mut(zone.get()) else { return };
        let Slot::InFlight { attempt } = *slot else { return };
        *slot = match response {
            Response::Placed(placed) => Slot::Placed(placed),
            Response::Failed => {
                let pause = Backoff { min: self.config.retry_after_min, max: self.config.retry_after_max }.nth(attempt);
                Slot::Waiting { attempt: attempt + 1, at: now + pause }
            }
            Response::Full => Slot::Full,
            Response::Refused => Slot::Refused,
        };
    }

    /// Returns the next actions. The zones in [`Step::send`] are marked as pending.
    pub fn step(&mut self, now: Duration) -> Step {
        let is_first_step = self.slots.iter().all(|slot| matches!(slot, Slot::Skipped | Slot::Waiting { attempt: 0, .. }));
        let placed = self.count(|slot| matches!(slot, Slot::Placed(_)));
        if placed >= self.quorum {
            return Step { send: Vec::new(), verdict: Verdict::Safe, wake_at: None };
        }
        if ZONE_COUNT - self.count(|slot| matches!(slot, Slot::Full | Slot::Refused)) < self.quorum {
            return Step { send: Vec::new(), verdict: Verdict::NoSpace, wake_at: None };
        }
        let deadline = self.started + self.config.deadline;
        if now >= deadline {
            return Step { send: Vec::new(), verdict: Verdict::TimedOut, wake_at: None };
        }
        // These zones can form the quorum without a retry.
        let viable = self.count(|slot| match slot {
            Slot::Placed(_) | Slot::InFlight { .. } => true,
            Slot::Waiting { .. } => is_first_step,
            Slot::Skipped | Slot::Full | Slot::Refused => false,
        });
        let early_deadline = self.started + self.config.deadline_without_space;
        let lacks_space = self.count(|slot| matches!(slot, Slot::Full)) > 0 && viable < self.quorum;
        if lacks_space && now >= early_deadline {
            return Step { send: Vec::new(), verdict: Verdict::TimedOut, wake_at: None };
        }
        let fallback_at = self.started + self.config.fallback_after;
        let send_to_skipped = viable < self.quorum || now >= fallback_at;
        let mut wake_at = if send_to_skipped { deadline } else { deadline.min(fallback_at) };
        if lacks_space {
            wake_at = wake_at.min(early_deadline);
        }
        let mut send = Vec::new();
        for (zone, slot) in ZoneIndex::ALL.into_iter().zip(&mut self.slots) {
            let attempt = match *slot {
                Slot::Waiting { attempt, at } if at <= now => attempt,
                Slot::Waiting { at, .. } => {
                    wake_at = wake_at.min(at);
                    continue;
                }
                Slot::Skipped if send_to_skipped => 0,
                _ => continue,
            };
            *slot = Slot::InFlight { attempt };
            send.push(zone);
        }
        Step { send, verdict: Verdict::Open, wake_at: Some(wake_at) }
    }

    /// The zones with a pending write.
    pub fn pending(&self) -> impl Iterator<Item = ZoneIndex> + '_ {
        ZoneIndex::ALL
            .into_iter()
            .zip(&self.slots)
            .filter(|(_, slot)| matches!(slot, Slot::InFlight { .. }))
            .map(|(zone, _)| zone)
    }

    fn count(&self, is: impl Fn(&Slot) -> bool) -> usize {
        self.slots.iter().filter(|slot| is(slot)).count()
    }
}

#[cfg(test)]
mod tests;
