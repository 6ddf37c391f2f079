//! Orders a zone's volume servers for the next write, by pending work and free space (ADR 91). No I/O.
//!
//! Each server has an account of the bytes that this gateway has sent to it, divided by its share of the free space. Among the
//! servers with the least pending work, the one with the lowest account gets the next write.
//!
//! To *prepare* a server is to get a verified volume on it in the background, before a write needs that volume.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use cairn_types::Backoff;
use tokio::time::Instant;

use super::assignments::TURN_BYTES;
use super::settings::Settings;

/// The weight of a server with the zone's average free space.
const WEIGHT_AVERAGE: u64 = 100;
/// The weights are limited, so that a nearly full server still gets some writes and a new one does not become the bottleneck.
const WEIGHT_MIN: u64 = 10;
const WEIGHT_MAX: u64 = 150;
/// A server that was unavailable catches up by at most this much.
const CATCH_UP_BYTES: u64 = 32 << 20;
/// If a server has more pending bytes than this, a write would wait longer there than it takes to get a volume on another server.
const LONG_QUEUE_BYTES: u64 = 4 << 20;
/// The longest pause after repeated failures to get a writable volume on a server.
const AVOID_FOR_MAX: Duration = Duration::from_secs(60);
/// How many servers are prepared ahead of the writes. Each busy server adds one more, up to [`AHEAD_MAX`].
const AHEAD_MIN: usize = 2;
const AHEAD_MAX: usize = 16;
/// A preparation that takes longer may hang, so another server is prepared too.
const PREPARATION_LATE_AFTER: Duration = Duration::from_secs(1);
/// How many servers keep their volumes verified between writes. This limits the work of an idle gateway.
const RECENT_MAX: usize = 8;

/// What a write to a server would wait for, best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Readiness {
    Ready,
    NeedsVerification,
    NeedsVolume,
}

/// The outcome of an attempt to get a verified volume on a server.
#[derive(Debug, Clone, Copy)]
pub enum Preparation {
    Done,
    /// The server is not at fault, so its pause does not grow.
    NoMaster,
    Failed,
}

#[derive(Default)]
struct Account {
    /// 0 while the server has no room.
    weight: u64,
    /// The bytes sent to the server, scaled by [`Account::weighted`].
    sent: u64,
    pending_bytes: u64,
    failures: u32,
    avoided_until: Option<Instant>,
    preparing_since: Option<Instant>,
}

impl Account {
    fn is_available(&self, now: Instant) -> bool {
        self.weight > 0 && self.avoided_until.is_none_or(|until| until <= now)
    }

    fn weighted(&self, bytes: u64) -> u64 {
        bytes * WEIGHT_AVERAGE / self.weight.max(WEIGHT_MIN)
    }
}

/// Consecutive writes to one server, which share its syncs.
struct Turn {
    server: String,
    bytes: u64,
    writes: u64,
    began: Instant,
}

pub struct Balancer {
    settings: Settings,
    seed: u64,
    accounts: BTreeMap<String, Account>,
    turn: Option<Turn>,
    /// The servers that were used or prepared last, newest first.
    pub recent: VecDeque<String>,
}

impl Balancer {
    /// Gateways with different seeds visit the servers in different orders.
    pub fn new(settings: Settings, seed: u64) -> Self {
        Self { settings, seed, accounts: BTreeMap::new(), turn: None, recent: VecDeque::new() }
    }

    /// Sets the servers that have room.
    pub fn set_servers(&mut self, free_bytes: &BTreeMap<&str, u64>) {
        let total = free_bytes.values().copied().fold(0, u64::saturating_add);
        let average = total / free_bytes.len().max(1) as u64;
        let bytes_per_weight = (average / WEIGHT_AVERAGE).max(1);
        let start = self.median_sent(Instant::now());
        self.accounts.values_mut().for_each(|account| account.weight = 0);
        for (server, free) in free_bytes {
            // A new account starts at the median. The small offset gives each gateway its own order of the servers.
            let mut hasher = DefaultHasher::new();
            (self.seed, server).hash(&mut hasher);
            let offset = hasher.finish() % 4096;
            let new = Account { sent: start + offset, ..Account::default() };
            let account = self.accounts.entry((*server).to_owned()).or_insert(new);
            account.weight = (free / bytes_per_weight).clamp(WEIGHT_MIN, WEIGHT_MAX);
        }
        self.accounts.retain(|_, account| account.weight > 0 || account.pending_bytes > 0);
    }

    fn median_sent(&self, now: Instant) -> u64 {
        let available = self.accounts.values().filter(|account| account.is_available(now));
        let mut sent: Vec<u64> = available.map(|account| account.sent).collect();
        if sent.is_empty() {
            return 0;
        }
        let middle = sent.len() / 2;
        let (_, median, _) = sent.select_nth_unstable(middle);
        *median
    }

    /// The servers that have room and have not just failed, best first.
    pub fn ranked(&mut self, now: Instant) -> Vec<String> {
        let least = self.median_sent(now).saturating_sub(CATCH_UP_BYTES);
        self.accounts.values_mut().for_each(|account| account.sent = account.sent.max(least));
        let mut ranked: Vec<_> = self.accounts.iter().filter(|(_, account)| account.is_available(now)).collect();
        ranked.sort_by_cached_key(|(_, account)| {
            let queue_length = account.weighted(account.pending_bytes).div_ceil(2 * TURN_BYTES);
            (queue_length, account.sent)
        });
        ranked.into_iter().map(|(server, _)| server.clone()).collect()
    }

    /// The position in `ranked` of the server for a write's first attempt. A server with a long queue counts as if it had no
    /// volume, so that a burst of writes does not queue on the few servers that are ready.
    pub fn soonest(&self, ranked: &[String], readiness: impl Fn(&str) -> Readiness) -> Option<usize> {
        let has_long_queue = |server: &str| self.accounts.get(server).is_some_and(|it| it.pending_bytes > LONG_QUEUE_BYTES);
        most_ready(ranked, |server| if has_long_queue(server) { Readiness::NeedsVolume } else { readiness(server) })
    }

    /// The server whose turn has not ended.
    pub fn in_turn(&self, now: Instant) -> Option<&str> {
        let turn = self.turn.as_ref()?;
        let lasts = turn.bytes < TURN_BYTES
            && turn.writes < self.settings.assign_count
            && now < turn.began + self.settings.assignment_age_max;
        if !lasts {
            return None;
        }
        let account = self.accounts.get(&turn.server)?;
        if account.is_available(now) { Some(turn.server.as_str()) } else { None }
    }

    pub fn begin_turn(&mut self, server: &str, now: Instant) {
        self.turn = Some(Turn { server: server.to_owned(), bytes: 0, writes: 0, began: now });
    }

    pub fn begin_write(&mut self, server: &str, bytes: u64) {
        if let Some(turn) = self.turn.as_mut().filter(|turn| turn.server == server) {
            turn.bytes += bytes;
            turn.writes += 1;
        }
        if let Some(account) = self.accounts.get_mut(server) {
            account.pending_bytes += bytes;
            account.sent += account.weighted(bytes);
        }
        self.mark_recent(server);
    }

    pub fn end_write(&mut self, server: &str, bytes: u64) {
        if let Some(account) = self.accounts.get_mut(server) {
            account.pending_bytes = account.pending_bytes.saturating_sub(bytes);
        }
    }

    fn mark_recent(&mut self, server: &str) {
        if self.recent.front().is_none_or(|newest| newest != server) {
            self.recent.retain(|known| known != server);
            self.recent.push_front(server.to_owned());
            self.recent.truncate(RECENT_MAX);
        }
    }

    /// Selects those of the `next` servers that need a preparation. The caller must call [`Balancer::end_preparation`] for each.
    pub fn begin_preparations(&mut self, next: &[String], is_ready: impl Fn(&str) -> bool, now: Instant) -> Vec<String> {
        let busy = self.accounts.values().filter(|account| account.pending_bytes > 0).count();
        let mut left = (AHEAD_MIN + busy).min(AHEAD_MAX);
        let mut begun = Vec::new();
        // The limit ends the search if all preparations hang, for example without a master.
        for server in next.iter().take(2 * AHEAD_MAX) {
            if left == 0 {
                break;
            }
            let Some(account) = self.accounts.get_mut(server) else { break };
            match account.preparing_since {
                // A late preparation does not count towards `left`, so one more server is prepared.
                Some(since) if now - since > PREPARATION_LATE_AFTER => continue,
                None if !is_ready(server) => {
                    account.preparing_since = Some(now);
                    begun.push(server.clone());
                }
                // The server is ready, or its preparation is running.
                _ => {}
            }
            left -= 1;
            self.mark_recent(server);
        }
        begun
    }

    pub fn end_preparation(&mut self, server: &str, outcome: Preparation, now: Instant) {
        let Some(account) = self.accounts.get_mut(server) else { return };
        account.preparing_since = None;
        match outcome {
            Preparation::Done => account.failures = 0,
            Preparation::NoMaster => self.avoid(server, now),
            Preparation::Failed => {
                let pause = Backoff { min: self.settings.avoid_for, max: AVOID_FOR_MAX }.nth(account.failures);
                account.avoided_until = Some(now + pause);
                account.failures = account.failures.saturating_add(1);
            }
        }
    }

    /// Skips a server for a while after a failed or overdue write.
    pub fn avoid(&mut self, server: &str, now: Instant) {
        if let Some(account) = self.accounts.get_mut(server) {
            // A longer pause is kept. `None` is less than any `Some`.
            account.avoided_until = account.avoided_until.max(Some(now + self.settings.avoid_for));
        }
    }
}

/// The position of the first of the `ranked` servers that makes a write wait least.
pub fn most_ready(ranked: &[String], readiness: impl Fn(&str) -> Readiness) -> Option<usize> {
    let order = [Readiness::Ready, Readiness::NeedsVerification, Readiness::NeedsVolume];
    order.into_iter().find_map(|wanted| ranked.iter().position(|server| readiness(server) == wanted))
}

#[cfg(test)]
mod tests;
