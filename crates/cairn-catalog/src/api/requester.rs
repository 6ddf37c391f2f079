//! Carries the S3 request that a commit serves to the commit's events.
//!
//! It belongs to the task, like a span of a log. So every write of a request has it, and no command needs a field for it.

use std::sync::Arc;

use cairn_types::records::Requester;

/// `None` for the work of a job or an administrator.
pub type SharedRequester = Option<Arc<Requester>>;

tokio::task_local! {
    static REQUESTER: SharedRequester;
}

/// Attributes the commits of `work` to a request.
pub fn on_behalf_of<F: Future>(requester: SharedRequester, work: F) -> impl Future<Output = F::Output> {
    REQUESTER.scope(requester, work)
}

/// The request that the running task serves.
#[must_use]
pub fn requester() -> SharedRequester {
    REQUESTER.try_with(Clone::clone).ok().flatten()
}
