//! Sends response bodies over HTTP/2 with bounded memory.
//!
//! `h2` buffers data up to the client's window, and a client could open large windows on many streams and read nothing. Data
//! therefore counts against a per-connection budget until it is sent or its stream is reset. A stream that waits for window space
//! holds none of that budget.
//!
//! In-memory responses, such as errors and listings, release their request's permit before they are sent. Otherwise an
//! unauthenticated client could take all permits by opening no window. These responses have a per-connection budget and a global
//! one.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf, Bytes};
use h2::{Reason, SendStream};
use http_body::Body as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::http::response::ResponseBody;
use crate::http::service::S3Service;
use crate::http::slow_client::SlowClientTimer;
use crate::observe::TimeoutKind;

/// How a request ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StreamOutcome {
    /// The gateway sent a response, or ended the stream itself.
    Served,
    /// Like `Served`, for an unauthenticated request.
    ServedUnauthenticated,
    /// The client reset the stream or violated the protocol.
    Reset,
}

/// The per-connection budget for data that has been passed to `h2` but not sent.
pub const UNSENT_BYTES_MAX: usize = 256 << 10;
/// The per-connection budget for in-memory responses that have released their permit.
const BUFFERED_BYTES_MAX: usize = 512 << 10;
/// The total time for sending an error that exceeds those budgets. It is short, because the error keeps its permit and any client
/// can cause errors.
const OVER_BUDGET_ERROR_TIMEOUT: Duration = Duration::from_millis(20);
/// The minimum size of a write, unless less remains. Every client accepts frames of this size (RFC 9113, section 4.2).
const PIECE_BYTES_MIN: usize = 16 << 10;

/// A buffer that counts against the connection's budget until it is dropped.
pub struct SendBuffer {
    bytes: Bytes,
    _held: Option<OwnedSemaphorePermit>,
}

impl SendBuffer {
    fn empty() -> Self {
        Self { bytes: Bytes::new(), _held: None }
    }
}

impl Buf for SendBuffer {
    fn remaining(&self) -> usize {
        self.bytes.remaining()
    }

    fn chunk(&self) -> &[u8] {
        self.bytes.chunk()
    }

    fn advance(&mut self, count: usize) {
        self.bytes.advance(count);
    }
}

/// The send budgets of one connection.
#[derive(Clone)]
pub struct SendBudget {
    in_flight: Arc<Semaphore>,
    buffered: Arc<Semaphore>,
    /// The unsent bytes at the last call of [`SendBudget::is_draining`].
    last_unsent: usize,
}

/// What limits the sending of one response.
pub(super) struct SendLimits {
    pub budget: SendBudget,
    pub slow_client: SlowClientTimer,
}

impl SendBudget {
    /// Creates the budgets for a new connection.
    pub fn new() -> Self {
        Self {
            in_flight: Arc::new(Semaphore::new(UNSENT_BYTES_MAX)),
            buffered: Arc::new(Semaphore::new(BUFFERED_BYTES_MAX)),
            last_unsent: 0,
        }
    }

    /// Whether the client of a connection without requests has been reading the end of a response since the last call.
    pub fn is_draining(&mut self) -> bool {
        let unsent = UNSENT_BYTES_MAX - self.in_flight.available_permits();
        std::mem::replace(&mut self.last_unsent, unsent) != unsent
    }

    /// Returns the size of the next write. It shrinks as the budget fills up.
    fn piece_bytes(&self) -> usize {
        (self.in_flight.available_permits() / 4).max(PIECE_BYTES_MIN)
    }
}

/// Why sending a body was aborted.
enum SendAborted {
    /// The client reset the stream or closed the connection.
    Reset,
    /// The client reads too slowly.
    Slow,
}

/// Sends a body as fast as the client reads it.
pub async fn send_body(
    service: &S3Service,
    mut body: ResponseBody,
    is_error: bool,
    mut stream: SendStream<SendBuffer>,
    limits: SendLimits,
) -> StreamOutcome {
    let SendLimits { budget, mut slow_client } = limits;
    let buffered = try_reserve_buffered(service, &budget, &body);
    if buffered.is_some() {
        drop(body.take_permit());
    } else if is_error {
        // At this minimum rate, reading earns the client no extra time, so the timeout covers the whole response.
        slow_client = SlowClientTimer::new(OVER_BUDGET_ERROR_TIMEOUT, u64::MAX);
    }
    loop {
        let frame = poll_fn(|context| {
            if let Poll::Ready(frame) = Pin::new(&mut body).poll_frame(context) {
                return Poll::Ready(Some(frame));
            }
            stream.poll_reset(context).map(|_| None)
        });
        let Some(frame) = frame.await else { return StreamOutcome::Reset };
        let mut data = match frame {
            None => {
                let _ = stream.send_data(SendBuffer::empty(), true);
                return StreamOutcome::Served;
            }
            Some(Err(_)) => {
                // Reset the stream, so that the client cannot mistake partial data for the object.
                stream.send_reset(Reason::INTERNAL_ERROR);
                return StreamOutcome::Served;
            }
            Some(Ok(frame)) => frame.into_data().unwrap_or_default(),
        };
        let is_end = body.is_end_stream();
        while !data.is_empty() {
            let (length, held) = match reserve(&mut stream, &budget, &mut slow_client, data.len()).await {
                Ok(reserve) => reserve,
                Err(SendAborted::Reset) => return StreamOutcome::Reset,
                Err(SendAborted::Slow) => {
                    service.metrics().timed_out(TimeoutKind::Reader);
                    stream.send_reset(Reason::CANCEL);
                    return StreamOutcome::Served;
                }
            };
            let piece = SendBuffer { bytes: data.split_to(length), _held: held };
            let is_last = is_end && data.is_empty();
            if stream.send_data(piece, is_last).is_err() {
                return StreamOutcome::Reset;
            }
            if is_last {
                return StreamOutcome::Served;
            }
        }
    }
}

/// Counts an in-memory body against the connection's budget and the global one. Returns `None` if it streams or does not fit.
fn try_reserve_buffered(
    service: &S3Service,
    budget: &SendBudget,
    body: &ResponseBody,
) -> Option<(OwnedSemaphorePermit, OwnedSemaphorePermit)> {
    if body.is_stream() {
        return None;
    }
    let length = u32::try_from(body.size_hint().exact()?).ok()?;
    let of_connection = budget.buffered.clone().try_acquire_many_owned(length).ok()?;
    let of_gateway = service.shared().buffered_responses.clone().try_acquire_many_owned(length).ok()?;
    Some((of_connection, of_gateway))
}

/// Waits until up to `wanted` bytes can be sent. Returns the length and its share of the budget.
async fn reserve(
    stream: &mut SendStream<SendBuffer>,
    budget: &SendBudget,
    slow_client: &mut SlowClientTimer,
    wanted: usize,
) -> Result<(usize, Option<OwnedSemaphorePermit>), SendAborted> {
    let wanted = wanted.min(budget.piece_bytes());
    stream.reserve_capacity(wanted);
    // Wait for the window first, so that a stalled stream does not hold budget that others need.
    let length = poll_fn(|context| {
        poll_client(stream, slow_client, context, |stream, context| {
            if stream.capacity() > 0 {
                return Poll::Ready(Some(stream.capacity()));
            }
            match stream.poll_capacity(context) {
                Poll::Ready(Some(Ok(0))) | Poll::Pending => Poll::Pending,
                Poll::Ready(Some(Ok(capacity))) => Poll::Ready(Some(capacity)),
                Poll::Ready(Some(Err(_)) | None) => Poll::Ready(None),
            }
        })
    });
    let length = length.await?.min(wanted);
    let mut holding = pin!(budget.in_flight.clone().acquire_many_owned(u32::try_from(length).unwrap_or(u32::MAX)));
    let held =
        poll_fn(|context| poll_client(stream, slow_client, context, |_, context| holding.as_mut().poll(context).map(Result::ok)));
    let held = held.await?;
    slow_client.moved(length);
    Ok((length, Some(held)))
}

/// Polls something that depends on the client, until the stream is reset or the client times out.
fn poll_client<T>(
    stream: &mut SendStream<SendBuffer>,
    slow_client: &mut SlowClientTimer,
    context: &mut Context<'_>,
    mut poll: impl FnMut(&mut SendStream<SendBuffer>, &mut Context<'_>) -> Poll<Option<T>>,
) -> Poll<Result<T, SendAborted>> {
    if stream.poll_reset(context).is_ready() {
        return Poll::Ready(Err(SendAborted::Reset));
    }
    match poll(stream, context) {
        Poll::Ready(found) => Poll::Ready(found.ok_or(SendAborted::Reset)),
        Poll::Pending => slow_client.poll_expired(context).map(|()| Err(SendAborted::Slow)),
    }
}
