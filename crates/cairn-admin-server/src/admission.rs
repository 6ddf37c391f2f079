//! Keeps one tenant's admin requests and console pages from delaying other tenants.
//!
//! A request first waits for a [`Turn`] in a queue of its own tenant, and for the tenant's limit on requests. Its work is then
//! polled off the runtime's worker threads, which serve S3.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::ready;
use std::time::Duration;

use cairn_admin_api::{Endpoint as _, FailureCode, KeyState, Needs, Operation, endpoints};
use cairn_store::api::AccessKey;
use cairn_store::directory::Demand;
use futures::future::BoxFuture;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::authority::Authority;
use crate::caller::Caller;
use crate::error::{ApiError, ApiResult};
use crate::{Admin, standing};

/// The most requests of one [`Party`] that wait or run at once. This leaves half of the network listener's connections to the
/// other parties.
const REQUESTS_MAX: usize = 64;
/// The longest wait for a turn. It is most of a request's deadline, because released clients do not retry a refused request.
const WAIT_MAX: Duration = Duration::from_secs(40);
/// The most threads that API requests use at once. Console pages get the same number. The threads come from the runtime's pool
/// of blocking threads, which the disks need too.
const THREADS_MAX: usize = 16;

/// A class of requests. A request waits only behind requests of its own class.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Queue {
    Reads,
    Changes,
    /// Disabling or deleting a key must not wait behind a change that needs a lock (ADR 96).
    DisabledKeys,
    DeletedKeys,
    /// Removing a person, and making a bucket private.
    OtherRevocations,
    /// A query of a trace mostly sleeps.
    Traces,
    Pages,
}

impl Queue {
    const ALL: [Self; 7] =
        [Self::Reads, Self::Changes, Self::DisabledKeys, Self::DeletedKeys, Self::OtherRevocations, Self::Traces, Self::Pages];

    fn of(operation: &Operation, body: &[u8]) -> Self {
        let disables = || serde_json::from_slice::<KeyState>(body).is_ok_and(|state| !state.enabled);
        match operation.action {
            None if operation.name == endpoints::TraceRequests::OPERATION.name => Self::Traces,
            None => Self::Reads,
            Some(_) if operation.name == endpoints::RevokeKey::OPERATION.name => Self::DeletedKeys,
            Some(_) if standing::demand(operation) == Demand::Revocation => Self::OtherRevocations,
            Some(_) if operation.name == endpoints::SetKeyState::OPERATION.name && disables() => Self::DisabledKeys,
            Some(_) => Self::Changes,
        }
    }

    /// A revocation is never refused, and no limit on requests delays it (M2).
    fn is_for_revocations(self) -> bool {
        matches!(self, Self::DeletedKeys | Self::OtherRevocations)
    }

    /// How many of a party's requests run at once.
    fn width(self) -> usize {
        if matches!(self, Self::Traces | Self::Pages) { 4 } else { 2 }
    }
}

/// A group of callers in one tenant that share a [`Lane`]. Administrators and users are separate parties, so that the holder of a
/// leaked key cannot keep the tenant's administrators waiting.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Party {
    Administrators(String),
    /// The people who manage only their own keys, and the console sessions of access keys.
    Users(String),
}

/// The queues and the rate limit of one [`Party`].
struct Lane {
    /// In the order of [`Queue::ALL`].
    queues: [Arc<Semaphore>; Queue::ALL.len()],
    /// Enforces [`REQUESTS_MAX`]. Each waiting or running request holds one permit, unless it is a revocation.
    places: Arc<Semaphore>,
    /// The time until which the admitted requests have used up the rate limit. It is separate from the token bucket of S3
    /// requests, because a flood of those must not keep an administrator from finding the key that sends them.
    paid: Mutex<Instant>,
}

impl Lane {
    fn new() -> Arc<Self> {
        let queues = Queue::ALL.map(|queue| Arc::new(Semaphore::new(queue.width())));
        Arc::new(Self { queues, places: Arc::new(Semaphore::new(REQUESTS_MAX)), paid: Mutex::new(Instant::now()) })
    }

    /// Waits until `limit`, in requests per second, allows another request. A request that is abandoned while it waits does not
    /// count against the limit.
    async fn pace(&self, limit: u64) {
        let limit = u32::try_from(limit).unwrap_or(u32::MAX).max(1);
        let interval = Duration::from_secs(1) / limit;
        let mut paid = self.paid.lock().await;
        // Allow the same burst as for S3 requests: one second's worth of requests, and at least two.
        let burst = limit.max(2);
        let debt = paid.saturating_duration_since(Instant::now());
        let delay = debt.saturating_sub(interval * (burst - 1));
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        *paid = Instant::now().max(*paid) + interval;
    }
}

/// The queues of one gateway.
pub(crate) struct Admission {
    lanes: parking_lot::Mutex<BTreeMap<Party, Arc<Lane>>>,
    /// Separate from `page_threads`. A page calls the API while it holds a thread's permit, so shared permits could deadlock.
    api_threads: Arc<Semaphore>,
    page_threads: Arc<Semaphore>,
    refused: AtomicU64,
}

impl Default for Admission {
    fn default() -> Self {
        let threads = || Arc::new(Semaphore::new(THREADS_MAX));
        Self { lanes: parking_lot::Mutex::default(), api_threads: threads(), page_threads: threads(), refused: AtomicU64::new(0) }
    }
}

impl Admission {
    /// Returns a party's lane. It first drops the lanes that no request uses, unless their rate limit still has a debt.
    fn lane_of(&self, party: Party) -> Arc<Lane> {
        let mut lanes = self.lanes.lock();
        let now = Instant::now();
        lanes.retain(|_, lane| {
            let is_in_use = Arc::strong_count(lane) > 1;
            is_in_use || lane.paid.try_lock().is_ok_and(|paid| *paid > now)
        });
        lanes.entry(party).or_insert_with(Lane::new).clone()
    }

    /// The turn of a store administrator, who waits in no queue.
    fn at_once(&self, queue: Queue) -> Turn {
        let threads = if queue == Queue::Pages { &self.page_threads } else { &self.api_threads };
        Turn { threads: Some(threads.clone()), _slot: None }
    }

    /// Waits for a turn. `limit` is the tenant's limit on requests per second.
    async fn enter(&self, party: Party, queue: Queue, limit: Option<u64>) -> ApiResult<Turn> {
        let lane = self.lane_of(party);
        let waiting = async {
            let permit = lane.queues[queue as usize].clone().acquire_owned().await.ok()?;
            if let Some(limit) = limit
                && !queue.is_for_revocations()
            {
                lane.pace(limit).await;
            }
            Some(permit)
        };
        let permits = if queue.is_for_revocations() {
            waiting.await.map(|permit| vec![permit])
        } else if let Ok(place) = lane.places.clone().try_acquire_owned() {
            tokio::time::timeout(WAIT_MAX, waiting).await.ok().flatten().map(|permit| vec![place, permit])
        } else {
            None
        };
        let Some(permits) = permits else {
            self.refused.fetch_add(1, Ordering::Relaxed);
            let message = "too many administrative requests of the tenant are waiting. Nothing was changed; send fewer at once.";
            return Err(ApiError::new(FailureCode::TooManyAttempts, message));
        };
        Ok(Turn { _slot: Some((permits, lane.clone())), ..self.at_once(queue) })
    }
}

impl Admin {
    /// Waits until a request to the API may run.
    pub(crate) async fn request_turn(&self, caller: &Caller, operation: &Operation, body: &[u8]) -> ApiResult<Turn> {
        let queue = Queue::of(operation, body);
        // The requests of a console page run in that page's turn. A console form that revokes access has no page turn, so its
        // request queues here.
        let is_in_page = caller.is_in_console() && matches!(queue, Queue::Reads | Queue::Changes | Queue::Traces);
        if operation.needs == Needs::Store || is_in_page {
            return Ok(Turn::default());
        }
        self.turn_of(caller, queue).await
    }

    /// Waits until a console page of an administrator or a person may run.
    pub(crate) async fn page_turn(&self, caller: &Caller) -> ApiResult<Turn> {
        self.turn_of(caller, Queue::Pages).await
    }

    async fn turn_of(&self, caller: &Caller, queue: Queue) -> ApiResult<Turn> {
        let (party, tenant) = match caller.authority() {
            // A store administrator does not queue, but its work also runs off the worker threads, because the Kubernetes
            // operator sends documents that tenants have written.
            Authority::Store => return Ok(self.admission.at_once(queue)),
            Authority::Tenant(tenant) => (Party::Administrators(tenant.clone()), tenant),
            Authority::Member { tenant, .. } => (Party::Users(tenant.clone()), tenant),
        };
        let limit = standing::request_limit(self, caller, &tenant).await?;
        self.admission.enter(party, queue, limit).await
    }

    /// Waits until a console page of an access key's session may run.
    pub async fn key_page_turn(&self, key: &AccessKey) -> ApiResult<Turn> {
        let limit = self.services()?.metering.tenant_limits(key.tenant).await.ok().and_then(|limits| limits.rate.requests);
        self.admission.enter(Party::Users(key.tenant_name.to_string()), Queue::Pages, limit).await
    }

    /// How many admin requests and console pages of tenants this gateway has refused, because too many were waiting.
    pub fn refused_requests(&self) -> u64 {
        self.admission.refused.load(Ordering::Relaxed)
    }
}

/// The right of a request to run. Dropping it admits the next request. The default turn runs its work in place.
#[derive(Default)]
pub struct Turn {
    threads: Option<Arc<Semaphore>>,
    _slot: Option<(Vec<OwnedSemaphorePermit>, Arc<Lane>)>,
}

impl Turn {
    /// Runs a part of the request. During each poll, another thread takes over the tasks of this worker thread, so a long
    /// computation delays none of them. Between polls, the work holds no thread.
    pub async fn run<T>(&self, mut work: BoxFuture<'_, T>) -> T {
        // `block_in_place` needs a multi-threaded runtime. Tests and the fuzz target have a runtime with one thread.
        let can_hand_over = Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread;
        let threads = match &self.threads {
            Some(threads) if can_hand_over => threads,
            _ => return work.await,
        };
        let mut acquiring = None;
        std::future::poll_fn(|context| {
            // Each poll of the work takes a new permit, and releases it when that poll returns.
            let acquisition = acquiring.get_or_insert_with(|| Box::pin(threads.acquire()));
            let _thread = ready!(acquisition.as_mut().poll(context));
            acquiring = None;
            tokio::task::block_in_place(|| work.as_mut().poll(context))
        })
        .await
    }
}

#[cfg(test)]
mod tests;
