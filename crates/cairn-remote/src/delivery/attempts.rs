//! Tells a rejected change from an unavailable remote (N7).
//!
//! No status code says which it is: 403 can mean one denied key, or a revoked access key. So a failure counts against its change
//! only once there is *evidence* that the remote has worked since: it accepted another change, or a probe. Without evidence, one
//! key at a time is tried, however many wait.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_types::{Backoff, ObjectKey};
use tokio::time::Instant;

use crate::RemoteError;

/// The delay after a failure.
pub const BACKOFF: Backoff = Backoff { min: Duration::from_millis(200), max: Duration::from_secs(10) };
/// How many refusals with evidence precede a change's final attempt.
const REFUSALS_MAX: u32 = 2;
/// Like [`REFUSALS_MAX`], for timeouts and server errors. It is higher, because those also happen by chance. These attempts take
/// about 45 s.
const ERRORS_MAX: u32 = 10;
/// Server errors for so few keys are more likely caused by their changes than by an outage.
const FEW_KEYS: usize = 4;

/// Which attempt of a key is next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Turn {
    First,
    /// The last attempt has failed, but may have had an effect.
    Retry,
    /// The last attempt before a change that has kept failing is rejected. The values are the change's sequence number, and the
    /// [`strikes_max`] of its errors, which identifies their kind.
    Final(u64, u32),
}

impl Turn {
    /// Whether this failure rejects the change: it is the same change, and the same kind of error.
    pub fn rejects(self, at: u64, error: &RemoteError) -> bool {
        strikes_max(error).is_some_and(|most| self == Self::Final(at, most))
    }
}

/// Why an attempt ended early.
#[derive(Debug)]
pub struct Stalled {
    /// The sequence number of the change that failed, or 0 for the key as a whole.
    pub at: u64,
    pub error: RemoteError,
}

/// How often this error must recur before a change is rejected. `None` if it says nothing about the change.
pub fn strikes_max(error: &RemoteError) -> Option<u32> {
    match error {
        RemoteError::Refused(_) | RemoteError::Invalid(_) => Some(REFUSALS_MAX),
        RemoteError::Unavailable(_) => Some(ERRORS_MAX),
        _ => None,
    }
}

/// A key whose last attempt has failed.
struct Failing {
    stalled: Stalled,
    first_started: Instant,
    first_failed: Instant,
    failed: Instant,
    /// The failures of this change that were followed by evidence.
    strikes: u32,
    delay: Duration,
}

/// Spaces out what is sent to a remote that may be down.
#[derive(Default)]
struct Pace {
    delay: Duration,
    next: Option<Instant>,
}

impl Pace {
    fn take(&mut self, now: Instant) -> bool {
        let is_due = self.next.is_none_or(|next| now >= next);
        if is_due {
            self.delay = BACKOFF.after(self.delay).max(BACKOFF.min);
            self.next = Some(now + self.delay);
        }
        is_due
    }
}

/// Whether an event has happened, at `time` or later.
fn happened_since(event: Option<Instant>, time: Instant) -> bool {
    event.is_some_and(|event| event >= time)
}

/// The failures of one queue.
#[derive(Default)]
pub struct Attempts {
    failing: BTreeMap<ObjectKey, Failing>,
    /// The start of the latest attempt that the remote accepted.
    accepted: Option<Instant>,
    /// The start of the latest probe that succeeded.
    probed: Option<Instant>,
    /// When a key that had failed last finished its work. That needs no upload, so it is no evidence.
    recovered: Option<Instant>,
    /// Whether the remote can accept a probe and nothing else, as a webhook can.
    pub doubts_probes: bool,
    trials: Pace,
    probes: Pace,
    searches: Pace,
}

impl Attempts {
    pub fn count(&self) -> usize {
        self.failing.len()
    }

    pub fn is_failing(&self, key: &ObjectKey) -> bool {
        self.failing.contains_key(key)
    }

    /// Forgets the keys that have no work any more.
    pub fn retain(&mut self, has_work: impl Fn(&ObjectKey) -> bool) {
        self.failing.retain(|key, _| has_work(key));
    }

    /// Names the change that has been failing for the longest time.
    pub fn cause(&self) -> Option<String> {
        let (key, failing) = self.failing.iter().min_by_key(|(_, failing)| failing.first_started)?;
        Some(format!("{:?}: {}", key.as_str(), failing.stalled.error))
    }

    fn without_evidence(&self) -> impl Iterator<Item = (&ObjectKey, &Failing)> {
        self.failing.iter().filter(|(_, failing)| !self.has_evidence(failing))
    }

    fn has_evidence(&self, failing: &Failing) -> bool {
        happened_since(self.accepted, failing.failed)
            || (happened_since(self.probed, failing.failed) && self.trusts_probe(failing))
    }

    /// Whether a successful probe is evidence against this change. With `doubts_probes`, the remote must also have accepted a
    /// real change since the failing one was first sent. If many keys get server errors, that real change must have been sent
    /// after the first failure, because an outage can start while both changes are in flight.
    fn trusts_probe(&self, failing: &Failing) -> bool {
        let may_be_outage = matches!(failing.stalled.error, RemoteError::Unavailable(_)) && self.failing.len() > FEW_KEYS;
        let since = if may_be_outage { failing.first_failed } else { failing.first_started };
        !self.doubts_probes || happened_since(self.accepted, since)
    }

    /// The one key that is tried now without evidence.
    pub fn trial(&mut self, now: Instant, is_running: impl Fn(&ObjectKey) -> bool) -> Option<ObjectKey> {
        let waiting = self.without_evidence().filter(|(key, failing)| !is_running(key) && now >= failing.failed + BACKOFF.min);
        let key = waiting.min_by_key(|(_, failing)| failing.failed)?.0.clone();
        self.trials.take(now).then_some(key)
    }

    /// Starts a key's attempt, unless it must wait.
    pub fn start(&mut self, key: &ObjectKey, now: Instant, trial: Option<&ObjectKey>) -> Option<Turn> {
        let Some(failing) = self.failing.get(key) else { return Some(Turn::First) };
        let is_due = now >= failing.failed + failing.delay;
        if !is_due || !self.has_evidence(failing) {
            let may_retry = trial == Some(key) || (is_due && happened_since(self.recovered, failing.failed));
            return may_retry.then_some(Turn::Retry);
        }
        let failing = self.failing.get_mut(key)?;
        failing.strikes += 1;
        failing.delay = BACKOFF.after(failing.delay);
        match strikes_max(&failing.stalled.error) {
            Some(most) if failing.strikes >= most => Some(Turn::Final(failing.stalled.at, most)),
            _ => Some(Turn::Retry),
        }
    }

    /// The failures that evidence would count against.
    fn undecided(&self) -> impl Iterator<Item = &Failing> {
        self.without_evidence().map(|(_, failing)| failing).filter(|failing| strikes_max(&failing.stalled.error).is_some())
    }

    /// Whether to send a probe now.
    pub fn start_probe(&mut self, now: Instant) -> bool {
        self.undecided().any(|failing| self.trusts_probe(failing)) && self.probes.take(now)
    }

    /// Whether to look for other keys now, which the remote may accept.
    pub fn start_search(&mut self, now: Instant) -> bool {
        self.undecided().next().is_some() && self.searches.take(now)
    }

    /// Records that the remote accepted a probe that started at this time.
    pub fn probed(&mut self, started: Instant) {
        self.probed = self.probed.max(Some(started));
        (self.trials, self.probes) = Default::default();
    }

    /// Records that the remote accepted a change whose attempt started at this time.
    pub fn accepted(&mut self, started: Instant) {
        self.accepted = self.accepted.max(Some(started));
        (self.trials, self.probes, self.searches) = Default::default();
    }

    /// Records the end of a key's attempt.
    pub fn ended(&mut self, key: ObjectKey, started: Instant, now: Instant, stalled: Option<Stalled>) {
        let earlier = self.failing.remove(&key);
        let Some(stalled) = stalled else {
            if earlier.is_some() {
                self.recovered = Some(now);
            }
            return;
        };
        let kind = |stalled: &Stalled| (stalled.at, strikes_max(&stalled.error));
        let failing = match earlier.filter(|earlier| kind(&earlier.stalled) == kind(&stalled)) {
            Some(earlier) => Failing { stalled, failed: now, ..earlier },
            None => Failing { stalled, first_started: started, first_failed: now, failed: now, strikes: 0, delay: BACKOFF.min },
        };
        self.failing.insert(key, failing);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The turns that 50 keys get in two minutes, if each attempt fails. `probes_succeed` says whether the remote works.
    fn turns(error: &RemoteError, probes_succeed: bool, doubts_probes: bool) -> Vec<(usize, Turn)> {
        let keys: Vec<ObjectKey> = (0..50).map(|number| number.to_string().parse().unwrap()).collect();
        let mut attempts = Attempts { doubts_probes, ..Attempts::default() };
        let mut now = Instant::now();
        let mut turns = Vec::new();
        for _ in 0..1200 {
            now += Duration::from_millis(100);
            if attempts.start_probe(now) && probes_succeed {
                attempts.probed(now);
            }
            let trial = attempts.trial(now, |_| false);
            for (index, key) in keys.iter().enumerate() {
                let Some(turn) = attempts.start(key, now, trial.as_ref()) else { continue };
                turns.push((index, turn));
                let stalled = Stalled { at: 1, error: error.clone() };
                attempts.ended(key.clone(), now, now + Duration::from_millis(1), Some(stalled));
            }
        }
        turns
    }

    fn before_final(turns: &[(usize, Turn)]) -> Option<usize> {
        turns.iter().filter(|(key, _)| *key == 7).position(|(_, turn)| matches!(turn, Turn::Final(..)))
    }

    // N7
    #[test]
    fn only_a_remote_that_works_rejects_a_change() {
        let refused = RemoteError::Refused("403".to_owned());
        assert_eq!(before_final(&turns(&refused, true, false)), Some(2));
        assert_eq!(before_final(&turns(&RemoteError::Unavailable("500".to_owned()), true, false)), Some(10));
        assert_eq!(before_final(&turns(&RemoteError::Busy("503".to_owned()), true, false)), None);
        for (probes_succeed, doubts_probes) in [(false, false), (true, true)] {
            let turns = turns(&refused, probes_succeed, doubts_probes);
            assert!(turns.iter().all(|(_, turn)| !matches!(turn, Turn::Final(..))));
            assert!((60..80).contains(&turns.len()), "each key is tried once, and then one every 10 s: {}", turns.len());
        }
    }

    fn fail(attempts: &mut Attempts, key: &str, started: Instant, error: RemoteError) -> ObjectKey {
        let key: ObjectKey = key.parse().unwrap();
        let failed = started + Duration::from_millis(1);
        attempts.ended(key.clone(), started, failed, Some(Stalled { at: 1, error }));
        key
    }

    #[test]
    fn one_key_that_recovers_without_an_upload_releases_all() {
        let mut attempts = Attempts::default();
        let start = Instant::now();
        let [first, second] = ["1", "2"].map(|key| fail(&mut attempts, key, start, RemoteError::Busy("down".to_owned())));
        let later = start + Duration::from_secs(1);
        assert_eq!(attempts.start(&second, later, None), None);
        attempts.ended(first, later, later, None);
        assert_eq!(attempts.start(&second, later, None), Some(Turn::Retry));
    }

    // N7
    #[test]
    fn a_webhook_whose_outage_starts_during_a_page_rejects_nothing() {
        let mut attempts = Attempts { doubts_probes: true, ..Attempts::default() };
        let start = Instant::now();
        attempts.accepted(start);
        let [key, ..] =
            ["1", "2", "3", "4", "5"].map(|key| fail(&mut attempts, key, start, RemoteError::Unavailable("500".to_owned())));
        attempts.probed(start + Duration::from_secs(1));
        assert_eq!(attempts.start(&key, start + Duration::from_secs(2), None), None);
    }
}
