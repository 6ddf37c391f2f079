//! Shares the processors between parties.
//!
//! The runtime runs ready tasks in order of arrival. Long before permits run out, a party with hundreds of connections would put
//! hundreds of tasks in front of each step of another party's request. In each pass over the ready tasks, a turnstile lets one
//! request of a party through for each thread of the runtime. The others wait outside the runtime's queue.
//!
//! A request passes when it starts, and again before it responds, because one commit can finish hundreds of requests at once.
//!
//! Turns are fair only while requests cost about the same. After costly work on policies, the party's turnstile therefore closes
//! for long enough that such work takes at most half of the threads' time (A9). The party's requests then also pass
//! before each decision that follows a lookup, because one load can release many requests at once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::Party;

/// How long the turnstiles stay in use after two parties have alternated. A party that is alone does not wait.
const CONTENTION: Duration = Duration::from_secs(2);
/// Ordinary policies take a few microseconds.
const COSTLY: Duration = Duration::from_micros(250);
/// How long a party counts as costly after its turnstile has opened again. It is less than [`CONTENTION`].
const COSTLY_FOR: Duration = Duration::from_secs(1);

/// The turnstiles of the parties that are active.
#[derive(Debug, Default)]
pub(super) struct Turnstiles(Mutex<TurnstilesState>);

#[derive(Debug, Default)]
struct TurnstilesState {
    last: Option<Party>,
    contended_until: Option<Instant>,
    each: BTreeMap<Party, Arc<Turnstile>>,
    /// The number of turnstiles at which the unused ones are dropped.
    each_max: usize,
}

/// The turnstile of one party.
#[derive(Debug)]
pub(super) struct Turnstile {
    turns: Semaphore,
    closed_until: Mutex<Instant>,
}

fn workers() -> usize {
    tokio::runtime::Handle::current().metrics().num_workers()
}

impl TurnstilesState {
    fn turnstile(&mut self, party: Party) -> Arc<Turnstile> {
        if self.each.len() >= self.each_max {
            self.each.retain(|_, turnstile| Arc::strong_count(turnstile) > 1 || turnstile.is_costly());
            // Doubling the threshold keeps the average cost of this cleanup constant.
            self.each_max = 2 * self.each.len() + 16;
        }
        // A new turnstile must not count as closed during work that began before it existed.
        let long_ago = || Instant::now().checked_sub(CONTENTION).unwrap_or_else(Instant::now);
        let new = || Arc::new(Turnstile { turns: Semaphore::new(workers()), closed_until: Mutex::new(long_ago()) });
        Arc::clone(self.each.entry(party).or_insert_with(new))
    }
}

impl Turnstiles {
    /// Records a request of `party`. Returns its turnstile if other parties are active, or if any has done costly work.
    pub fn of(&self, party: Party) -> Option<Arc<Turnstile>> {
        let mut state = self.0.lock();
        let previous = state.last.replace(party);
        if previous.is_some_and(|previous| previous != party) {
            state.contended_until = Some(Instant::now() + CONTENTION);
        }
        if state.contended_until.is_none_or(|until| until <= Instant::now()) {
            state.contended_until = None;
            return None;
        }
        Some(state.turnstile(party))
    }

    /// Returns the turnstile of `party` if it has recently done costly work.
    pub fn of_costly(&self, party: Party) -> Option<Arc<Turnstile>> {
        self.0.lock().each.get(&party).filter(|turnstile| turnstile.is_costly()).cloned()
    }

    /// Records that a request of `party` has computed since `began`, if that was long. It applies even to a party that is alone,
    /// because the first request of another party would otherwise wait behind all of its requests.
    pub fn count_work(&self, party: Party, began: Instant) {
        let elapsed = began.elapsed();
        if elapsed < COSTLY {
            return;
        }
        let mut state = self.0.lock();
        state.contended_until = Some(Instant::now() + CONTENTION);
        let turnstile = state.turnstile(party);
        let mut closed_until = turnstile.closed_until.lock();
        *closed_until = began.max(*closed_until) + elapsed * 2 / workers() as u32;
    }
}

impl Turnstile {
    /// `None` if it is open.
    fn opens(&self) -> Option<Instant> {
        Some(*self.closed_until.lock()).filter(|until| *until > Instant::now())
    }

    fn is_costly(&self) -> bool {
        *self.closed_until.lock() + COSTLY_FOR > Instant::now()
    }

    /// Waits for the request's turn. A costly party gets half as many turns.
    pub async fn pass(self: Arc<Self>) {
        let _turn = self.turns.acquire_many(if self.is_costly() && workers() > 1 { 2 } else { 1 }).await;
        if let Some(time) = self.opens() {
            tokio::time::sleep_until(time).await;
        }
        // The runtime resumes this task after the ready ones, and after it has looked for I/O.
        tokio::task::yield_now().await;
    }
}

#[cfg(test)]
mod tests {
    use cairn_types::TenantId;

    use super::*;

    #[tokio::test]
    async fn a_request_overtakes_the_flood_of_another_party() {
        let turnstiles = Turnstiles::default();
        let order = Arc::new(Mutex::new(Vec::new()));
        assert!(turnstiles.of(Party::Tenant(TenantId(2))).is_none(), "a party that is alone does not wait");
        let start = |tenant| {
            let turnstile = turnstiles.of(Party::Tenant(TenantId(tenant))).unwrap();
            let order = order.clone();
            tokio::spawn(async move {
                turnstile.pass().await;
                order.lock().push(tenant);
            })
        };
        futures::future::join_all(std::iter::repeat_n(1, 256).chain([2]).map(start).collect::<Vec<_>>()).await;
        let position = order.lock().iter().position(|tenant| *tenant == 2).unwrap();
        assert!(position <= 32, "{position}");
    }

    /// A9.
    #[tokio::test(start_paused = true)]
    async fn costly_work_delays_only_its_own_party() {
        let turnstiles = Turnstiles::default();
        let work = Duration::from_millis(50);
        let began = Instant::now();
        tokio::time::advance(work).await;
        turnstiles.count_work(Party::Tenant(TenantId(1)), began);
        for (tenant, is_delayed) in [(2, false), (1, true)] {
            turnstiles.of(Party::Tenant(TenantId(tenant))).unwrap().pass().await;
            assert_eq!(began.elapsed() >= 2 * work, is_delayed);
        }
    }
}
