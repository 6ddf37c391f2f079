//! Describes each request once, in a [`RequestRecord`] (ADR 71). The access log, the trace and the bucket logs are its [`View`]s.
//!
//! The S3 service builds a record only if a view wants it. Lifecycle rules and rewinds publish their deletions in the same way.

mod record;
pub mod waits;

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

pub use self::record::{
    Caller, CopySource, Deletion, DeletionOutcome, Ending, Exchange, Failure, Identity, Origin, RequestRecord, Signature,
};
use crate::model::Bucket;

/// More than there are kinds of view.
const VIEWS_MAX: usize = 8;

/// What a view knows about a request when its response starts. It costs nothing to collect.
#[derive(Debug, Clone, Copy)]
pub struct Outline<'a> {
    /// See [`RequestRecord::operation`].
    pub operation: &'static str,
    /// The HTTP method.
    pub method: &'a str,
    /// See [`Exchange::status`].
    pub status: u16,
    /// See [`RequestRecord::bucket`].
    pub bucket: Option<&'a Bucket>,
    /// The time until the response.
    pub elapsed: Duration,
}

/// A consumer of records. Requests call it, so it must neither block nor do I/O. It must not own a store, because the store
/// owns the view.
pub trait View: Send + Sync {
    /// Whether the request needs a record. Every request calls this, so it should take no lock.
    fn wants(&self, request: &Outline<'_>) -> bool;

    /// Whether records should have [`Exchange::headers`].
    fn wants_headers(&self) -> bool {
        false
    }

    /// Receives each record once, when its request has ended. That includes the records that this view did not ask for.
    fn record(&self, record: &Arc<RequestRecord>);
}

/// The views of one gateway. Clones share them.
#[derive(Clone, Default)]
pub struct Views(Arc<[OnceLock<Arc<dyn View>>; VIEWS_MAX]>);

impl Views {
    /// Adds a view for the life of the gateway.
    pub fn subscribe(&self, view: &Arc<impl View + 'static>) {
        let is_added = self.0.iter().any(|slot| slot.set(view.clone()).is_ok());
        assert!(is_added, "a gateway has at most {VIEWS_MAX} views");
    }

    fn each(&self) -> impl Iterator<Item = &Arc<dyn View>> {
        self.0.iter().map_while(OnceLock::get)
    }

    /// Whether any view wants a record of the request.
    #[must_use]
    pub fn want(&self, request: &Outline<'_>) -> bool {
        self.each().any(|view| view.wants(request))
    }

    /// Whether any view wants the headers.
    #[must_use]
    pub fn want_headers(&self) -> bool {
        self.each().any(|view| view.wants_headers())
    }

    /// Passes a record to every view.
    pub fn publish(&self, record: &Arc<RequestRecord>) {
        self.each().for_each(|view| view.record(record));
    }
}

impl fmt::Debug for Views {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Views({})", self.each().count())
    }
}
