//! Tracks one request, so that it is counted and logged however it ends.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cairn_store::api::AccessKey;
use cairn_store::metering::{BucketMeter, Pacer};
use http::header::USER_AGENT;
use http::{StatusCode, request::Parts};

use super::access_log::{Completion, Entry, PendingLine};
use super::bill::{self, Bill};
use super::{BucketSlot, OperationLabel, Outcome, RequestSummary};
use crate::error::S3Error;
use crate::http::admission::RequestPermit;
use crate::http::client::Client;
use crate::http::endpoint::Endpoint;
use crate::http::request_id::RequestId;
use crate::http::shared::Shared;
use crate::text::latin1;

/// The status logged if the client disconnected before the response. It is never sent.
const STATUS_ABANDONED: u16 = 499;

/// The details that become known while a request is handled.
#[derive(Default)]
pub(crate) struct RequestInfo {
    /// The ID in the response.
    pub request_id: Option<RequestId>,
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
}

/// A request that is being handled. If it is dropped before it has a response, it counts as abandoned.
pub(crate) struct ActiveRequest<'a> {
    shared: &'a Arc<Shared>,
    parts: &'a Parts,
    request_id: RequestId,
    peer: Option<SocketAddr>,
    started: Duration,
    pub info: RequestInfo,
    has_response: bool,
}

/// A request whose response is being sent.
pub(crate) struct RequestRecord {
    shared: Arc<Shared>,
    request_id: RequestId,
    started: Duration,
    sum: RequestSummary,
    line: Option<PendingLine>,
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
            client: Client::of(&shared.config, peer, parts.extensions.get().copied(), &parts.headers),
            ..RequestInfo { is_own_domain: endpoint.is_some(), endpoint: endpoint.unwrap_or_default(), ..RequestInfo::default() }
        };
        Self { shared, parts, request_id, peer, started, info, has_response: false }
    }

    /// Records the response. `is_stream` means that sending it may take long.
    pub fn responded(
        mut self,
        status: StatusCode,
        error: Option<&S3Error>,
        received: u64,
        is_stream: bool,
        permit: Option<RequestPermit>,
    ) -> RequestRecord {
        self.has_response = true;
        let duration = self.duration();
        let outcome = Outcome::Status(status.as_u16());
        // These are not server failures, so they do not count against the operation's error rate.
        let label = match status {
            StatusCode::NOT_IMPLEMENTED => OperationLabel::NotImplemented,
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::BAD_REQUEST if self.info.bill.is_refused => OperationLabel::RateLimited,
            _ => self.label(),
        };
        RequestRecord {
            shared: Arc::clone(self.shared),
            request_id: self.request_id,
            started: self.started,
            sum: RequestSummary { label, bucket: self.info.bucket, outcome, duration, received, sent: 0 },
            line: self.line(status.as_u16(), error, &Completion { duration, received, sent: 0, outcome: "" }, is_stream),
            permit,
            meter: self.info.bill.count(self.shared, bill::kind_of(&self.parts.method, label), status, received),
            pacer: self.info.bill.pacer().filter(|_| is_stream || status.is_success() || self.info.bill.has_error_document),
            is_complete: false,
        }
    }

    fn duration(&self) -> Duration {
        self.shared.clock.monotonic().saturating_sub(self.started)
    }

    fn label(&self) -> OperationLabel {
        self.info.operation.unwrap_or(OperationLabel::Unknown)
    }

    fn line(&self, status: u16, error: Option<&S3Error>, so_far: &Completion, is_stream: bool) -> Option<PendingLine> {
        let log = self.shared.access_log.get()?;
        let is_selected = log.decide(&self.parts.method, status, so_far, is_stream)?;
        let target = self.info.endpoint.target(self.parts).ok();
        // For a rejected request, log the access key ID that it claimed, if the error names one.
        let claimed = || error?.fields().iter().find(|(name, _)| *name == "AWSAccessKeyId").map(|(_, value)| value.as_str());
        let user_agent = self.parts.headers.get(USER_AGENT).map(|value| latin1::decode_unless_utf8(value.as_bytes()));
        let entry = Entry {
            wall: self.shared.clock.wall(),
            request_id: self.request_id.as_str(),
            peer: self.peer,
            operation: self.label().name(),
            method: &self.parts.method,
            bucket: target.as_ref().and_then(|target| target.bucket.as_deref()),
            key: target.as_ref().and_then(|target| target.key.as_ref()).map(cairn_types::ObjectKey::as_str),
            access_key_id: self.info.key.as_ref().map(|key| &*key.access_key_id).or_else(claimed),
            user_agent: user_agent.as_deref(),
            status,
            error: error.map(|error| error.code().name),
        };
        Some(log.begin(&entry, is_selected))
    }
}

impl Drop for ActiveRequest<'_> {
    fn drop(&mut self) {
        if self.has_response {
            return;
        }
        let duration = self.duration();
        let (label, bucket) = (self.label(), self.info.bucket);
        self.shared.metrics.count(&RequestSummary { label, bucket, outcome: Outcome::Abandoned, duration, received: 0, sent: 0 });
        let end = Completion { duration, received: 0, sent: 0, outcome: "abandoned" };
        if let Some(line) = self.line(STATUS_ABANDONED, None, &end, false)
            && let Some(log) = self.shared.access_log.get()
        {
            log.end(line, &end);
        }
    }
}

impl RequestRecord {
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

impl Drop for RequestRecord {
    fn drop(&mut self) {
        let duration = self.shared.clock.monotonic().saturating_sub(self.started);
        let metrics = &self.shared.metrics;
        metrics.count(&RequestSummary { duration, ..self.sum });
        if !self.is_complete {
            metrics.aborted_responses.add(1);
        }
        if let (Some(line), Some(log)) = (self.line.take(), self.shared.access_log.get()) {
            let outcome = if self.is_complete { "answered" } else { "broken off" };
            log.end(line, &Completion { duration, received: self.sum.received, sent: self.sum.sent, outcome });
        }
    }
}
