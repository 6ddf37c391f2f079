//! Tracks one request, so that it is counted and recorded however it ends.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cairn_store::api::{AccessKey, Bucket};
use cairn_store::metering::{BucketMeter, Pacer};
use cairn_store::requests::waits::Stopwatch;
use cairn_store::requests::{CopySource, Deletion, Ending, Outline, RequestRecord};
use cairn_types::{ObjectKey, TenantId};
use http::{Extensions, HeaderMap, StatusCode, request::Parts};

use super::bill::{self, Bill};
use super::describe::Described;
use super::{BucketSlot, OperationLabel, Outcome, RequestSummary};
use crate::error::S3Error;
use crate::http::admission::RequestPermit;
use crate::http::client::Client;
use crate::http::endpoint::Endpoint;
use crate::http::request_id::RequestId;
use crate::http::response::S3Response;
use crate::http::shared::Shared;

/// The status logged if the client disconnected before the response. It is never sent.
const STATUS_ABANDONED: u16 = 499;

/// The details that become known while a request is handled.
#[derive(Default)]
pub(crate) struct RequestInfo {
    /// The ID in the response.
    pub request_id: Option<RequestId>,
    /// The other end of the connection.
    pub peer: Option<SocketAddr>,
    /// Where the request came from.
    pub client: Client,
    /// What the host addresses. A custom domain is known only once the request is admitted.
    pub endpoint: Endpoint,
    /// Whether the host is in one of the configured domains, which a custom domain cannot shadow.
    pub is_own_domain: bool,
    /// The operation, once the request is routed.
    pub operation: Option<OperationLabel>,
    /// The bucket, if it exists and the client may access it.
    pub bucket: BucketSlot,
    /// The access key that signed the request.
    pub key: Option<Arc<AccessKey>>,
    /// What the request costs its tenant.
    pub bill: Bill,
    /// The bucket that the request addresses, even if the client may not access it.
    pub addressed: Option<Arc<Bucket>>,
    /// Whether that bucket has been looked up.
    pub is_resolved: bool,
    /// The tenant of the access key that a request without a verified signature claims.
    pub claimed_tenant: Option<TenantId>,
    /// When the last bytes of the body arrived.
    pub last_received: Option<tokio::time::Instant>,
    /// The object key of a POST Object upload.
    pub key_in_form: Option<ObjectKey>,
    /// The keys to delete. A handler adds them before its commit, because the client may disconnect during it.
    pub deletions: Vec<Deletion>,
    /// The source of a copy, even if the client may not read it.
    pub source: Option<CopySource>,
}

impl RequestInfo {
    /// The operation's label.
    pub fn label(&self) -> OperationLabel {
        self.operation.unwrap_or(OperationLabel::Unknown)
    }

    /// Records the result of looking up the request's bucket.
    pub fn resolved(&mut self, bucket: Option<&Arc<Bucket>>) {
        self.addressed = bucket.cloned();
        self.is_resolved = true;
    }
}

/// A request that is being handled. If it is dropped before it has a response, it counts as abandoned.
pub(crate) struct ActiveRequest<'a> {
    shared: &'a Arc<Shared>,
    parts: &'a Parts,
    request_id: RequestId,
    started: Duration,
    pub info: RequestInfo,
    pub stopwatch: Stopwatch,
    has_response: bool,
}

/// A request whose response is being sent.
pub(crate) struct SendingRequest {
    shared: Arc<Shared>,
    request_id: RequestId,
    started: Duration,
    sum: RequestSummary,
    /// The request's record, if one was built. It is published to the views only when this value is dropped.
    record: Option<Arc<RequestRecord>>,
    /// Set if there is a record.
    pub stopwatch: Option<Stopwatch>,
    /// Keeps the request counted as running.
    permit: Option<RequestPermit>,
    /// Counts the response's bytes, if they are billed.
    meter: Option<Arc<BucketMeter>>,
    /// Delays the response's bytes, if they are limited.
    pub pacer: Option<Pacer>,
    is_complete: bool,
}

impl<'a> ActiveRequest<'a> {
    pub fn begin(shared: &'a Arc<Shared>, parts: &'a Parts, request_id: RequestId, peer: Option<SocketAddr>) -> Self {
        let started = shared.clock.monotonic();
        let endpoint = Endpoint::in_own_domain(&shared.config, parts);
        let info = RequestInfo {
            request_id: Some(request_id),
            peer,
            client: Client::of(&shared.config, peer, parts.extensions.get().copied(), &parts.headers),
            ..RequestInfo { is_own_domain: endpoint.is_some(), endpoint: endpoint.unwrap_or_default(), ..RequestInfo::default() }
        };
        Self { shared, parts, request_id, started, info, stopwatch: Stopwatch::default(), has_response: false }
    }

    /// Records the response.
    pub fn responded(
        mut self,
        response: &S3Response,
        error: Option<&S3Error>,
        received: u64,
        permit: Option<RequestPermit>,
    ) -> SendingRequest {
        self.has_response = true;
        let status = response.status();
        let is_stream = response.body().is_stream();
        let duration = self.duration();
        let outcome = Outcome::Status(status.as_u16());
        // These are not server failures, so they do not count against the operation's error rate.
        let label = match status {
            StatusCode::NOT_IMPLEMENTED => OperationLabel::NotImplemented,
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::BAD_REQUEST if self.info.bill.is_refused => OperationLabel::RateLimited,
            _ => self.info.label(),
        };
        let is_paced = is_stream || status.is_success() || self.info.bill.has_error_document;
        let pacer = if is_paced { self.info.bill.pacer() } else { None };
        // Such a response gets a record even if no view wants it now, because it may yet become slow, or end after a trace has
        // started.
        let may_take_long = is_stream || pacer.is_some();
        let mut record = None;
        let mut stopwatch = None;
        if may_take_long || self.is_wanted(status.as_u16(), duration) {
            record = Some(Arc::new(self.record(status.as_u16(), error, response.headers(), response.extensions(), received)));
            stopwatch = Some(std::mem::take(&mut self.stopwatch));
        }
        SendingRequest {
            shared: Arc::clone(self.shared),
            request_id: self.request_id,
            started: self.started,
            sum: RequestSummary { label, bucket: self.info.bucket, outcome, duration, received, sent: 0 },
            stopwatch,
            record,
            permit,
            meter: self.info.bill.count(self.shared, bill::kind_of(&self.parts.method, label), status, received),
            pacer,
            is_complete: false,
        }
    }

    fn duration(&self) -> Duration {
        self.shared.clock.monotonic().saturating_sub(self.started)
    }

    fn is_wanted(&self, status: u16, elapsed: Duration) -> bool {
        let operation = self.info.label().name();
        let method = self.parts.method.as_str();
        let bucket = self.info.addressed.as_deref();
        self.shared.config.views.want(&Outline { operation, method, status, bucket, elapsed })
    }

    fn record(
        &mut self,
        status: u16,
        error: Option<&S3Error>,
        response: &HeaderMap,
        facts: &Extensions,
        received: u64,
    ) -> RequestRecord {
        let shared = &**self.shared;
        let parts = self.parts;
        let elapsed = self.duration();
        let deletions = std::mem::take(&mut self.info.deletions);
        let source = self.info.source.take();
        Described { shared, parts, info: &self.info, status, error, response, facts, received, elapsed }.record(deletions, source)
    }
}

impl Drop for ActiveRequest<'_> {
    fn drop(&mut self) {
        if self.has_response {
            return;
        }
        let duration = self.duration();
        let label = self.info.label();
        let bucket = self.info.bucket;
        self.shared.metrics.count(&RequestSummary { label, bucket, outcome: Outcome::Abandoned, duration, received: 0, sent: 0 });
        if self.is_wanted(STATUS_ABANDONED, duration) {
            let waits = self.stopwatch.read();
            let mut record = self.record(STATUS_ABANDONED, None, &HeaderMap::new(), &Extensions::new(), 0);
            if let Some(exchange) = &mut record.exchange {
                exchange.duration = exchange.response_after;
                exchange.waits = waits;
                exchange.ending = Ending::Abandoned;
            }
            self.shared.config.views.publish(&Arc::new(record));
        }
    }
}

impl SendingRequest {
    /// Returns the request's ID.
    pub fn request_id(&self) -> RequestId {
        self.request_id
    }

    /// Counts response body bytes that were sent.
    pub fn sent(&mut self, bytes: usize) {
        self.sum.sent += bytes as u64;
        if let Some(meter) = &self.meter {
            meter.count_sent(bytes as u64);
        }
        if let Some(pacer) = &self.pacer {
            pacer.moved(bytes);
        }
    }

    /// Takes the request's permit. The caller releases it by dropping it.
    pub fn take_permit(&mut self) -> Option<RequestPermit> {
        self.permit.take()
    }

    /// Records that the whole response body was sent.
    pub fn mark_complete(&mut self) {
        self.is_complete = true;
    }
}

impl Drop for SendingRequest {
    fn drop(&mut self) {
        let waits = self.stopwatch.as_mut().map_or_default(Stopwatch::read);
        let duration = self.shared.clock.monotonic().saturating_sub(self.started);
        let metrics = &self.shared.metrics;
        metrics.count(&RequestSummary { duration, ..self.sum });
        if !self.is_complete {
            metrics.aborted_responses.add(1);
        }
        let Some(record) = &mut self.record else { return };
        if let Some(exchange) = &mut Arc::make_mut(record).exchange {
            exchange.duration = duration;
            exchange.waits = waits;
            exchange.sent = self.sum.sent;
            exchange.is_billed = self.meter.is_some();
            exchange.ending = if self.is_complete { Ending::Answered } else { Ending::BrokenOff };
        }
        self.shared.config.views.publish(record);
    }
}
