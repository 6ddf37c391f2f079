//! Carries the S3 client whose request a task serves to the commit queue, and the fate of its commits back.
//!
//! Jobs and administrators have no client, so their commits never wait in that queue.

use std::cell::Cell;
use std::time::Duration;

use cairn_types::TenantId;
use futures::FutureExt as _;

/// On whose behalf a request runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Party {
    /// Not known yet.
    Unverified,
    /// The access keys of a tenant.
    Tenant(TenantId),
    /// The anonymous clients of a tenant's buckets.
    Anonymous(TenantId),
}

/// One request, as the commit queue sees it.
#[derive(Debug, Clone, Copy)]
pub struct Submitter {
    pub(crate) party: Party,
    /// `None` if the queue must not reject the request.
    pub(crate) wait_max: Option<Duration>,
    /// The commits that have reached the backend, and are not known to have failed.
    pub(crate) sent: u32,
    pub(crate) was_rejected: bool,
}

tokio::task_local! {
    static SUBMITTER: Cell<Submitter>;
}

impl Submitter {
    /// Runs a request whose first commit may be queued for `wait_max`.
    pub fn run<F: Future>(wait_max: Duration, request: F) -> impl Future<Output = (F::Output, Self)> {
        let submitter = Self { party: Party::Unverified, wait_max: Some(wait_max), sent: 0, was_rejected: false };
        SUBMITTER.scope(Cell::new(submitter), request.map(|output| (output, SUBMITTER.with(Cell::get))))
    }

    /// Sets the party of the running request.
    pub fn join(party: Party) {
        Self::update(|submitter| submitter.party = party);
    }

    /// Lets the running request wait for its turn however long that takes, because a retry would cost too much.
    pub fn exempt() {
        Self::update(|submitter| submitter.wait_max = None);
    }

    /// Whether the request may have changed the catalog.
    #[must_use]
    pub fn may_have_committed(&self) -> bool {
        self.sent > 0
    }

    /// Whether the queue has rejected a commit of the request.
    #[must_use]
    pub fn was_rejected(&self) -> bool {
        self.was_rejected
    }

    pub(crate) fn current() -> Option<Self> {
        SUBMITTER.try_with(Cell::get).ok()
    }

    pub(crate) fn update(change: impl FnOnce(&mut Self)) {
        let _ = SUBMITTER.try_with(|cell| {
            let mut submitter = cell.get();
            change(&mut submitter);
            cell.set(submitter);
        });
    }
}
