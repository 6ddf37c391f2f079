//! Builds HTTP responses.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use cairn_store::api::{StoreError, StoreResult};
use cairn_store::requests::waits::Wait;
use futures::stream::BoxStream;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderName, LAST_MODIFIED};
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use http_body::{Body, Frame, SizeHint};

use super::admission::RequestPermit;
use super::request_id::RequestId;
use crate::error::{S3Error, code};
use crate::observe::SendingRequest;
use crate::text::date;
use crate::xml::writer::XmlWriter;

/// An HTTP response of the S3 service.
pub type S3Response = Response<ResponseBody>;

/// A response body.
pub struct ResponseBody {
    content: Content,
    /// Holds the request's permit until the last byte is sent, and records the outcome.
    record: Option<SendingRequest>,
}

enum Content {
    Empty,
    Whole(Bytes),
    Stream { stream: BoxStream<'static, StoreResult<Bytes>>, remaining: u64 },
}

/// An error while streaming object data. The connection is closed, so the client cannot mistake partial data for the object.
#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    /// The store failed to read the remaining data.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The request is anonymous, and the tenant's keys have used up its rate limit on bytes for too long.
    #[error(transparent)]
    Starved(#[from] cairn_store::metering::Starved),
    /// The store returned a different length than it had announced.
    #[error("the store returned the wrong length; {0} bytes were still expected")]
    WrongLength(u64),
}

impl ResponseBody {
    /// Creates an empty body.
    #[must_use]
    pub fn empty() -> Self {
        Self { content: Content::Empty, record: None }
    }

    /// Creates a body from a buffer.
    #[must_use]
    pub fn whole(bytes: Bytes) -> Self {
        Self { content: if bytes.is_empty() { Content::Empty } else { Content::Whole(bytes) }, record: None }
    }

    /// Creates a streaming body of exactly `length` bytes.
    #[must_use]
    pub fn stream(stream: BoxStream<'static, StoreResult<Bytes>>, length: u64) -> Self {
        Self { content: Content::Stream { stream, remaining: length }, record: None }
    }

    /// Whether the body streams from the store, and may therefore be slow.
    pub(crate) fn is_stream(&self) -> bool {
        matches!(self.content, Content::Stream { .. })
    }

    /// Keeps the request's metrics and access log record until the body has been sent.
    pub(crate) fn hold(&mut self, mut record: SendingRequest) {
        if matches!(self.content, Content::Empty) {
            record.mark_complete();
        }
        self.record = Some(record);
    }

    /// Takes the request's permit, so that the caller controls when it is released.
    pub(crate) fn take_permit(&mut self) -> Option<RequestPermit> {
        self.record.as_mut()?.take_permit()
    }

    fn sent(&mut self, bytes: usize, is_last: bool) {
        if let Some(record) = &mut self.record {
            record.sent(bytes);
            if is_last {
                record.mark_complete();
            }
        }
    }

    fn poll_content(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        if self.size_hint().lower() > 0
            && let Some(pacer) = self.record.as_mut().and_then(|record| record.pacer.as_mut())
        {
            ready!(pacer.poll_ready(context))?;
        }
        match &mut self.content {
            Content::Empty => Poll::Ready(None),
            Content::Whole(bytes) => {
                let bytes = std::mem::take(bytes);
                self.content = Content::Empty;
                self.sent(bytes.len(), true);
                Poll::Ready(Some(Ok(Frame::data(bytes))))
            }
            Content::Stream { stream, remaining } => {
                let outcome = match ready!(stream.as_mut().poll_next(context)) {
                    Some(Ok(bytes)) if bytes.len() as u64 <= *remaining => {
                        *remaining -= bytes.len() as u64;
                        let is_last = *remaining == 0;
                        self.sent(bytes.len(), is_last);
                        return Poll::Ready(Some(Ok(Frame::data(bytes))));
                    }
                    None if *remaining == 0 => None,
                    Some(Ok(_)) | None => Some(Err(BodyError::WrongLength(*remaining))),
                    Some(Err(error)) => Some(Err(error.into())),
                };
                if let Some(Err(error)) = &outcome {
                    let request_id = self.record.as_ref().map(SendingRequest::request_id);
                    tracing::warn!(request_id = request_id.as_ref().map(RequestId::as_str), %error, "aborted a response body");
                }
                self.content = Content::Empty;
                Poll::Ready(outcome)
            }
        }
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let Some(mut stopwatch) = self.record.as_mut().and_then(|record| record.stopwatch.take()) else {
            return self.poll_content(context);
        };
        let polled = stopwatch.poll(|| self.poll_content(context));
        if polled.is_ready() {
            // The connection asks for the next piece when the client has made room for it.
            stopwatch.start(Wait::Client);
        }
        if let Some(record) = &mut self.record {
            record.stopwatch = Some(stopwatch);
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        matches!(self.content, Content::Empty)
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(match &self.content {
            Content::Empty => 0,
            Content::Whole(bytes) => bytes.len() as u64,
            Content::Stream { remaining, .. } => *remaining,
        })
    }
}

/// The initial capacity of a response's header map. It fits the headers of a GET, because a map that grows must rehash them.
const USUAL_HEADERS: usize = 12;

/// Returns a response without a body.
#[must_use]
pub fn empty(status: StatusCode) -> S3Response {
    let mut response = Response::new(ResponseBody::empty());
    *response.status_mut() = status;
    *response.headers_mut() = HeaderMap::with_capacity(USUAL_HEADERS);
    response
}

/// Returns a 200 response with an XML body.
#[must_use]
pub fn xml(writer: XmlWriter) -> S3Response {
    let mut response = Response::new(ResponseBody::whole(writer.finish()));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/xml"));
    response
}

/// Converts bytes to a header value. Returns `None` if they contain a control character.
#[must_use]
pub fn header_value(bytes: impl Into<Bytes>) -> Option<HeaderValue> {
    HeaderValue::from_maybe_shared(bytes.into()).ok()
}

/// Sets a header, unless the value is not a valid header value.
pub fn set(headers: &mut HeaderMap, name: HeaderName, value: impl Into<Bytes>) {
    if let Some(value) = header_value(value) {
        headers.insert(name, value);
    }
}

/// Sets `ETag`.
pub fn set_etag(headers: &mut HeaderMap, etag: cairn_types::ETag) {
    set(headers, http::header::ETAG, format!("\"{etag}\""));
}

/// Sets `Last-Modified`.
pub fn set_last_modified(headers: &mut HeaderMap, milliseconds: u64) {
    if let Ok(value) = HeaderValue::from_bytes(&date::http(milliseconds / 1000)) {
        headers.insert(LAST_MODIFIED, value);
    }
}

/// Converts an error to a response. `resource` is the request path as it was sent.
#[must_use]
pub fn error(error: &S3Error, resource: &str, request_id: &RequestId, host_id: &HeaderValue, is_head: bool) -> S3Response {
    let status = error.code().status;
    let mut response = empty(status);
    let headers = response.headers_mut();
    if let Some(marker) = error.delete_marker() {
        headers.insert("x-amz-delete-marker", HeaderValue::from_static("true"));
        set(headers, HeaderName::from_static("x-amz-version-id"), marker.version_id.to_string());
        if status == StatusCode::METHOD_NOT_ALLOWED {
            set_last_modified(headers, marker.last_modified_ms);
            headers.insert(http::header::ALLOW, HeaderValue::from_static("DELETE"));
        }
    }
    if *error.code() == code::SLOW_DOWN || *error.code() == code::SERVICE_UNAVAILABLE {
        headers.insert(http::header::RETRY_AFTER, HeaderValue::from_static("1"));
    }
    if status == StatusCode::NOT_MODIFIED {
        return response;
    }
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/xml"));
    if is_head {
        return response;
    }
    let mut writer = XmlWriter::new(512);
    writer.open("Error");
    writer.text("Code", error.code().name);
    writer.excerpt("Message", error.message());
    for (name, value) in error.fields() {
        writer.excerpt(name, value);
    }
    // A request that was not admitted holds no permit, so the client must not control the size of this response.
    if *error.code() != code::SLOW_DOWN {
        writer.excerpt("Resource", resource);
    }
    writer.text("RequestId", request_id.as_str());
    writer.bytes("HostId", host_id.as_bytes());
    writer.close("Error");
    *response.body_mut() = ResponseBody::whole(writer.finish());
    response
}

/// Sets `Content-Length`. A `HEAD` response has the length that `GET` would return.
pub fn set_content_length(headers: &mut HeaderMap, length: u64) {
    headers.insert(CONTENT_LENGTH, HeaderValue::from(length));
}

/// A response extension that marks the request as unauthenticated.
#[derive(Clone)]
pub struct UnauthenticatedResponse;
