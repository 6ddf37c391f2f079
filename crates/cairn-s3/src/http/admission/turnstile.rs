//! Shares the processors between parties.
//!
//! The runtime runs ready tasks in order of arrival. Long before permits run out, a party with hundreds of connections would put
//! hundreds of tasks in front of each step of another party's request. In each pass over the ready tasks, a turnstile lets one
//! request of a party through for each thread of the runtime. The others wait outside the runtime's queue.
//!
//! A request passes when it starts, and again before it responds, because one commit can finish hundreds of requests at once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::Party;

/// How long the turnstiles stay in use after two parties have alternated. A party that is alone does not wait.
const CONTENTION: Duration = Duration::from_secs(2);

/// The turnstiles of the parties that are active.
#[derive(Debug, Default)]
pub(super) struct Turnstiles(Mutex<TurnstilesState>);

#[derive(Debug, Default)]
struct TurnstilesState {
    last: Option<Party>,
    contended_until: Option<Instant>,
    each: BTreeMap<Party, Arc<Semaphore>>,
    /// The number of turnstiles at which the unused ones are dropped.
    each_max: usize,
}

/// The turnstile of one party.
pub(super) struct Turnstile(Arc<Semaphore>);

impl Turnstiles {
    /// Records a request of `party`. Returns its turnstile if other parties are active.
    pub fn of(&self, party: Party) -> Option<Turnstile> {
        let mut state = self.0.lock();
        let previous = state.last.replace(party);
        if previous.is_some_and(|previous| previous != party) {
            state.contended_until = Some(Instant::now() + CONTENTION);
        }
        if state.contended_until.is_none_or(|until| until <= Instant::now()) {
            state.contended_until = None;
            return None;
        }
        if state.each.len() >= state.each_max {
            state.each.retain(|_, turnstile| Arc::strong_count(turnstile) > 1);
            // Doubling the threshold keeps the average cost of this cleanup constant.
            state.each_max = 2 * state.each.len() + 16;
        }
        let new = || Arc::new(Semaphore::new(tokio::runtime::Handle::current().metrics().num_workers()));
        Some(Turnstile(Arc::clone(state.each.entry(party).or_insert_with(new))))
    }
}

impl Turnstile {
    /// Waits for the request's turn.
    pub async fn pass(self) {
        let _turn = self.0.acquire().await;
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
}
