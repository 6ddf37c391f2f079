//! Serves HTTP/2 on one connection (RFC 9113). It uses `h2` directly, because hyper's HTTP/2 server cannot send `100 Continue` or
//! time out slow clients.
//!
//! Guarantees, in addition to those for every request:
//!
//! - Concurrent streams, unread body data per stream and per connection, header sizes and per-client state are bounded.
//! - A client that resets too many streams loses its connection ("rapid reset", CVE-2023-44487). This includes requests that have
//!   already started, which `h2` does not count. A reset request is dropped at once.
//! - A connection serves a limited number of unauthenticated or reset requests. `h2` keeps streams that were reset while their
//!   responses were pending, and does not count them.
//! - Endless header fragments close the connection ("CONTINUATION flood", CVE-2024-27316). `h2` derives their limit from the
//!   header size limit.
//! - Floods of tiny DATA frames close it too, through `h2`'s own budget.
//!
//! `docs/adr/0011-http2-and-admission.md` names the `h2` versions and settings that these depend on.

mod sending;

use std::future::{Future, poll_fn};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use cairn_jobs::BoundedTasks;
use cairn_s3_wire::sigv4::without_default_port;
use h2::server::{Connection as H2Connection, SendResponse};
use h2::{Reason, RecvStream};
use http::header::{CONNECTION, CONTENT_LENGTH, DATE, EXPECT, HOST};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use http_body::Body as _;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::Instant;

use sending::{SendBudget, SendBuffer, SendLimits, StreamOutcome, UNSENT_BYTES_MAX, send_body};

use super::client::TlsSession;
use super::response::{S3Response, UnauthenticatedResponse};
use super::service::S3Service;
use super::slow_client::{SlowClientTimer, reader_stall_max};
use super::transport::{Connection, TimedStream, stopped};
use crate::body::Inbound;
use crate::config::{Http2Limits, Limits};
use crate::observe::TimeoutKind;
use crate::text::date;

/// How long a client may take to close the connection after `GOAWAY`. It may still be reading data that the kernel has buffered.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// How many streams the gateway resets for protocol errors before it closes the connection.
const LOCAL_RESETS_MAX: usize = 1024;
/// How many reset streams are remembered, and for how long. Frames in flight on them, such as the body of a rejected request, are
/// not errors. The values cover twice the default stream limit on a very slow link.
const REMEMBERED_RESETS_MAX: usize = 256;
const RESET_REMEMBERED: Duration = Duration::from_secs(10);

/// Serves until the connection closes, or until `stop` is set and the running requests have finished.
pub async fn serve(
    stream: impl Connection + 'static,
    peer: Option<SocketAddr>,
    tls: Option<TlsSession>,
    service: S3Service,
    mut stop: watch::Receiver<bool>,
) {
    let limits = &service.shared().config.limits;
    let slow_client = || SlowClientTimer::of_reader(limits);
    let stream = TimedStream::new(stream, None, slow_client(), service.clone());
    let builder = connection_builder(limits);
    let handshake = tokio::select! {
        handshake = tokio::time::timeout(limits.header_timeout, builder.handshake::<_, SendBuffer>(stream)) => handshake,
        // Shutdown does not wait for a client that has sent no request.
        () = stopped(&mut stop) => return,
    };
    let mut connection = match handshake {
        Ok(Ok(connection)) => connection,
        Ok(Err(error)) => {
            tracing::debug!(%error, "connection closed with an error");
            return;
        }
        Err(_) => {
            service.metrics().timed_out(TimeoutKind::Head);
            return;
        }
    };
    let mut reset_budget = ResetBudget::new(limits.http2.resets_max);
    let mut requests: BoundedTasks<StreamOutcome> = BoundedTasks::new();
    let mut budget = SendBudget::new();
    let streams_max = usize::try_from(limits.http2.streams_max).unwrap_or(usize::MAX);
    // The header timeout applies to the first request.
    let mut idle_timer = Box::pin(tokio::time::sleep(limits.header_timeout));
    let mut is_closing = false;
    let mut wide = WideWindows::new(&service);
    let large_body = Arc::new(Notify::new());
    // The requests that were unauthenticated or reset. At the limit, the gateway sends `GOAWAY`.
    let mut untrusted_count: u64 = 0;
    let untrusted_max = u64::from(limits.http2.untrusted_requests_max);
    // The requests that a client may have sent before it receives `GOAWAY`.
    let in_flight_max = 2 * u64::from(limits.http2.streams_max) + u64::from(limits.http2.resets_max);
    loop {
        let retry_after = wide.try_widen(&mut connection, requests.is_empty());
        let is_idle = requests.is_empty();
        let has_capacity = requests.len() < streams_max;
        tokio::select! {
            biased;
            Some(ended) = requests.join_next(), if !is_idle => {
                if !matches!(ended, Ok(StreamOutcome::Served)) {
                    untrusted_count += 1;
                    if untrusted_count == untrusted_max {
                        connection.graceful_shutdown();
                    } else if untrusted_count > untrusted_max + in_flight_max {
                        tracing::debug!(?peer, "closing a connection: the client kept sending requests after GOAWAY");
                        return;
                    }
                }
                let was_reset = ended.is_ok_and(|ended| ended == StreamOutcome::Reset);
                if was_reset && reset_budget.is_exceeded_by_next() {
                    tracing::debug!(?peer, "closing a connection: the client reset too many streams");
                    connection.abrupt_shutdown(Reason::ENHANCE_YOUR_CALM);
                    is_closing = true;
                    idle_timer.as_mut().reset(Instant::now() + CLOSE_TIMEOUT);
                    requests.abort_all();
                } else if !is_closing {
                    idle_timer.as_mut().reset(Instant::now() + limits.idle_timeout);
                } else {
                    idle_timer.as_mut().reset(Instant::now() + CLOSE_TIMEOUT);
                }
            }
            () = stopped(&mut stop), if !is_closing => {
                connection.graceful_shutdown();
                is_closing = true;
                idle_timer.as_mut().reset(Instant::now() + CLOSE_TIMEOUT);
            }
            () = idle_timer.as_mut(), if is_idle => {
                if is_closing {
                    return;
                }
                if budget.is_draining() {
                    idle_timer.as_mut().reset(Instant::now() + reader_stall_max(limits));
                    continue;
                }
                connection.graceful_shutdown();
                is_closing = true;
                idle_timer.as_mut().reset(Instant::now() + CLOSE_TIMEOUT);
            }
            () = large_body.notified() => wide.is_wanted = true,
            () = tokio::time::sleep(retry_after.unwrap_or_default()), if retry_after.is_some() => {}
            next = next_request(&mut connection, has_capacity) => match next {
                Some(Ok((request, respond))) => {
                    let send_limits = SendLimits { budget: budget.clone(), slow_client: slow_client() };
                    let request = TlsSession::attach(tls, request);
                    let handler = serve_stream(service.clone(), peer, request, respond, send_limits, large_body.clone());
                    requests.spawn(handler);
                }
                Some(Err(error)) => {
                    tracing::debug!(%error, "connection closed with an error");
                    return;
                }
                None => return,
            },
        }
    }
}

fn connection_builder(limits: &Limits) -> h2::server::Builder {
    let mut builder = h2::server::Builder::new();
    builder
        .max_concurrent_streams(limits.http2.streams_max)
        .initial_window_size(limits.http2.stream_window_bytes)
        .initial_connection_window_size(limits.http2.connection_window_bytes)
        // Each header counts 32 extra bytes (RFC 9113, section 6.5.2). h2 derives its CONTINUATION limit from this.
        .max_header_list_size(u32::try_from(limits.header_bytes_max).unwrap_or(u32::MAX))
        .max_send_buffer_size(UNSENT_BYTES_MAX)
        .max_concurrent_reset_streams(REMEMBERED_RESETS_MAX)
        .reset_stream_duration(RESET_REMEMBERED)
        .max_local_error_reset_streams(Some(LOCAL_RESETS_MAX));
    builder
}

/// Enlarges a connection's flow-control windows for large uploads.
///
/// The default window allows only 256 KiB per round trip. Large windows cost memory if the store is slower than the client, so
/// only some connections get them. A connection keeps them until it closes: a client need not apply smaller windows before it
/// acknowledges them, and a body started by then would have a negative window.
struct WideWindows {
    /// The permits for connections with enlarged windows.
    permits: Arc<Semaphore>,
    held: Option<OwnedSemaphorePermit>,
    default_stream_bytes: u32,
    default_connection_bytes: u32,
    is_wanted: bool,
}

impl WideWindows {
    /// The retry delay while the client has not acknowledged the previous settings.
    const UNACKNOWLEDGED_RETRY: Duration = Duration::from_millis(20);
    /// The retry delay while no permit is free.
    const NO_PERMIT_RETRY: Duration = Duration::from_secs(1);

    fn new(service: &S3Service) -> Self {
        let limits = &service.shared().config.limits.http2;
        Self {
            permits: service.shared().wide_windows.clone(),
            held: None,
            default_stream_bytes: limits.stream_window_bytes,
            default_connection_bytes: limits.connection_window_bytes,
            is_wanted: false,
        }
    }

    /// Enlarges the windows if that is wanted and possible. Otherwise returns the delay before the next attempt, if one is
    /// needed.
    fn try_widen<Io>(&mut self, connection: &mut H2Connection<Io, SendBuffer>, is_idle: bool) -> Option<Duration>
    where
        Io: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin,
    {
        if is_idle || self.held.is_some() {
            self.is_wanted = false;
        }
        if !self.is_wanted {
            return None;
        }
        let Ok(permit) = self.permits.clone().try_acquire_owned() else { return Some(Self::NO_PERMIT_RETRY) };
        // New settings cannot be sent until the previous ones are acknowledged.
        if connection.set_initial_window_size(Http2Limits::WIDE_WINDOW_BYTES.max(self.default_stream_bytes)).is_err() {
            return Some(Self::UNACKNOWLEDGED_RETRY);
        }
        connection.set_target_window_size(Http2Limits::WIDE_WINDOW_BYTES.max(self.default_connection_bytes));
        self.held = Some(permit);
        None
    }
}

/// A request extension with which the handler of a large `POST` can enlarge the windows. A form is read before it is
/// authenticated, so only its handler knows when that is safe.
#[derive(Clone)]
pub struct WidenWindows(Arc<Notify>);

impl WidenWindows {
    /// Requests enlarged windows for an authorized request, if it has this extension.
    pub fn request_for(request: &http::request::Parts) {
        if let Some(Self(wanted)) = request.extensions.get() {
            wanted.notify_one();
        }
    }
}

/// Whether the body may be larger than the default stream window.
fn is_large(headers: &HeaderMap, body: &RecvStream, window_bytes: u32) -> bool {
    let length = headers.get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
    !body.is_end_stream() && length.is_none_or(|length| length > window_bytes.into())
}

type Next = Option<Result<(Request<RecvStream>, SendResponse<SendBuffer>), h2::Error>>;

/// Drives the connection, and returns the next request if `has_capacity` is set. `h2` frees a reset stream's slot at once, but
/// the caller counts the stream against the limit until its task has ended.
async fn next_request<Io>(connection: &mut H2Connection<Io, SendBuffer>, has_capacity: bool) -> Next
where
    Io: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin,
{
    if has_capacity {
        return connection.accept().await;
    }
    poll_fn(|context| connection.poll_closed(context)).await.err().map(Err)
}

/// A token bucket for the stream resets of one connection.
struct ResetBudget {
    left: f64,
    full: f64,
    since: Instant,
}

impl ResetBudget {
    fn new(full: u32) -> Self {
        Self { left: full.into(), full: full.into(), since: Instant::now() }
    }

    /// Counts a reset. Returns whether the budget is exceeded.
    fn is_exceeded_by_next(&mut self) -> bool {
        let now = Instant::now();
        // A tenth of the budget refills each second.
        let refill = self.full / 10.0 * now.saturating_duration_since(self.since).as_secs_f64();
        self.since = now;
        self.left = (self.left + refill).min(self.full) - 1.0;
        self.left < 0.0
    }
}

/// Handles one stream.
async fn serve_stream(
    service: S3Service,
    peer: Option<SocketAddr>,
    request: Request<RecvStream>,
    mut respond: SendResponse<SendBuffer>,
    send_limits: SendLimits,
    large_body: Arc<Notify>,
) -> StreamOutcome {
    let (mut parts, body) = request.into_parts();
    let is_large = is_large(&parts.headers, &body, service.shared().config.limits.http2.stream_window_bytes);
    // These match hyper's responses for HTTP/1.1.
    let refusal = if parts.headers.len() > service.shared().config.limits.header_count_max {
        Some(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE)
    } else if set_host_from_authority(&mut parts) {
        None
    } else {
        Some(StatusCode::BAD_REQUEST)
    };
    if let Some(status) = refusal {
        let mut response = Response::new(());
        *response.status_mut() = status;
        let _ = respond.send_response(response, true);
        return StreamOutcome::ServedUnauthenticated;
    }
    let wants_continue = parts.headers.get(EXPECT).is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"100-continue"));
    let is_body_awaited = Arc::new(AtomicBool::new(false));
    let inbound = Inbound::from_stream(body, is_body_awaited.clone());
    let is_head = parts.method == Method::HEAD;
    let may_be_form = parts.method == Method::POST;
    if is_large && may_be_form {
        parts.extensions.insert(WidenWindows(large_body.clone()));
    }
    let response = {
        let mut calling = std::pin::pin!(service.respond(peer, Request::from_parts(parts, inbound)));
        let mut must_send_continue = wants_continue;
        let mut must_widen_windows = is_large && !may_be_form;
        poll_fn(|context| {
            if let Poll::Ready(response) = calling.as_mut().poll(context) {
                return Poll::Ready(Some(response));
            }
            // The handler is waiting for the body. By then the request is authorized, unless it is a form.
            let is_awaited = is_body_awaited.load(Ordering::Relaxed);
            if is_awaited && must_widen_windows {
                must_widen_windows = false;
                large_body.notify_one();
            }
            if is_awaited && must_send_continue {
                must_send_continue = false;
                let mut response = Response::new(());
                *response.status_mut() = StatusCode::CONTINUE;
                let _ = respond.send_informational(response);
            }
            respond.poll_reset(context).map(|_| None)
        })
        .await
    };
    let Some(response) = response else { return StreamOutcome::Reset };
    let is_unauthenticated = response.extensions().get::<UnauthenticatedResponse>().is_some();
    match send(&service, response, is_head, respond, send_limits).await {
        StreamOutcome::Served if is_unauthenticated => StreamOutcome::ServedUnauthenticated,
        ended => ended,
    }
}

/// Copies `:authority` into `Host`, which signatures cover. Returns false if the two differ by more than a default port (RFC
/// 9113, section 8.3.1).
fn set_host_from_authority(parts: &mut http::request::Parts) -> bool {
    let Some(authority) = parts.uri.authority() else { return true };
    match parts.headers.get(HOST) {
        Some(host) => without_default_port(host.as_bytes()) == without_default_port(authority.as_str().as_bytes()),
        None => match HeaderValue::from_str(authority.as_str()) {
            Ok(host) => {
                parts.headers.insert(HOST, host);
                true
            }
            Err(_) => false,
        },
    }
}

/// Sends a response. Any remaining request body is drained for a while, and then the stream is reset with `NO_ERROR` (RFC 9113,
/// section 8.1).
async fn send(
    service: &S3Service,
    response: S3Response,
    is_head: bool,
    mut respond: SendResponse<SendBuffer>,
    send_limits: SendLimits,
) -> StreamOutcome {
    let (mut head, body) = response.into_parts();
    // HTTP/2 forbids connection-specific headers.
    head.headers.remove(CONNECTION);
    if !head.headers.contains_key(DATE)
        && let Ok(value) = HeaderValue::from_bytes(&date::http(service.shared().clock.wall().as_secs()))
    {
        head.headers.insert(DATE, value);
    }
    let is_empty = body.is_end_stream();
    let has_length = !is_head && !matches!(head.status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
    if has_length && let Some(length) = body.size_hint().exact() {
        head.headers.entry(CONTENT_LENGTH).or_insert_with(|| length.into());
    }
    let is_error = !head.status.is_success();
    let Ok(stream) = respond.send_response(Response::from_parts(head, ()), is_empty) else { return StreamOutcome::Reset };
    if is_empty {
        return StreamOutcome::Served;
    }
    send_body(service, body, is_error, stream, send_limits).await
}
