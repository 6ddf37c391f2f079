//! The S3 request that a commit serves. The commit queue orders commits by it (M8), and the commit's events name it.
//!
//! Jobs and administrators have no submitter, so their commits never wait in that queue.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use cairn_types::TenantId;
use cairn_types::records::Requester;

/// The request as a commit's events name it. `None` for the work of a job or an administrator.
pub type SharedRequester = Option<Arc<Requester>>;

/// On whose behalf a request runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Party {
    /// Not known yet.
    Unverified,
    /// Clients that wait for a decision in a tenant's bucket, and that may yet turn out to be strangers.
    Undecided(TenantId),
    /// The access keys of a tenant.
    Tenant(TenantId),
    /// The anonymous clients of a tenant's buckets.
    Anonymous(TenantId),
}

/// One request, and what became of its commits. [`crate::Commits`] submits them.
#[derive(Debug)]
pub struct Submitter {
    pub(crate) party: Party,
    pub(crate) requester: SharedRequester,
    wait_max: Duration,
    is_exempt: AtomicBool,
    /// The commits that have reached the backend, and are not known to have failed.
    pub(crate) sent: AtomicU32,
    pub(crate) was_rejected: AtomicBool,
}

impl Submitter {
    /// A request whose first commit may be queued for `wait_max`.
    #[must_use]
    pub fn new(party: Party, wait_max: Duration, requester: SharedRequester) -> Self {
        Self { party, requester, wait_max, is_exempt: false.into(), sent: 0.into(), was_rejected: false.into() }
    }

    /// The request as events name it.
    #[must_use]
    pub fn requester(&self) -> Option<&Requester> {
        self.requester.as_deref()
    }

    /// Lets the request wait for its turn however long that takes, because a retry would cost too much.
    pub fn exempt(&self) {
        self.is_exempt.store(true, Ordering::Relaxed);
    }

    /// Whether the request may have changed the catalog.
    #[must_use]
    pub fn may_have_committed(&self) -> bool {
        self.sent.load(Ordering::Relaxed) > 0
    }

    /// Whether the queue has rejected a commit of the request.
    #[must_use]
    pub fn was_rejected(&self) -> bool {
        self.was_rejected.load(Ordering::Relaxed)
    }

    /// How long the request's next commit may be queued. `None` if the queue must not reject it, because the request is exempt or
    /// may already have made one of its changes. Such a request must make its other changes too.
    pub(crate) fn wait_max(&self) -> Option<Duration> {
        if self.is_exempt.load(Ordering::Relaxed) || self.may_have_committed() { None } else { Some(self.wait_max) }
    }
}
