//! Enforces timeouts on a connection.
//!
//! For HTTP/1.1, these are the header timeout, the idle timeout and the timeout for a client that does not read. For HTTP/2, only
//! the last is enforced here, and [`super::http2`] handles the others. [`crate::body`] times out request bodies.

use std::future::{Future, poll_fn};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;
use tokio::time::{Instant, Sleep};

use super::slow_client::SlowClientTimer;
use crate::observe::{RequestMetrics, TimeoutKind};

/// A byte stream that can carry HTTP.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

/// Waits until `stop` is set or its sender is dropped.
pub(super) async fn stopped(stop: &mut watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
}

/// The minimum timer interval while a request is running.
const BUSY_TIMER_MIN: Duration = Duration::from_secs(1);

/// The state of an HTTP/1.1 connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Waiting for a request, until this deadline.
    Idle(Instant),
    /// Reading a request's headers, which must be complete by this deadline.
    Head(Instant),
    /// A request is running.
    Busy,
}

/// The timeouts of a connection, its current phase and its request count.
#[derive(Debug)]
pub struct Phases {
    head_timeout: Duration,
    idle_timeout: Duration,
    current: Mutex<CurrentPhase>,
    /// Whether a write has blocked since the last completed flush.
    is_congested: AtomicBool,
}

/// Keeps the connection busy. A request holds it until the response is sent and the body is read.
#[derive(Debug)]
pub struct Running {
    phases: Arc<Phases>,
    number: u64,
}

#[derive(Debug)]
struct CurrentPhase {
    phase: Phase,
    /// The number of the latest request.
    request: u64,
}

impl Phases {
    /// Creates the state of a new connection. The header timeout applies to its first request.
    pub fn new(head_timeout: Duration, idle_timeout: Duration) -> Arc<Self> {
        Arc::new(Self {
            head_timeout,
            idle_timeout,
            current: Mutex::new(CurrentPhase { phase: Phase::Head(Instant::now() + head_timeout), request: 0 }),
            is_congested: AtomicBool::new(false),
        })
    }

    /// Marks the start of a request.
    pub fn begin(self: &Arc<Self>) -> Arc<Running> {
        let mut current = self.current.lock();
        let number = current.request + 1;
        *current = CurrentPhase { phase: Phase::Busy, request: number };
        Arc::new(Running { phases: self.clone(), number })
    }

    /// Ends congestion, and wakes the connection's task. Without that wake-up, hyper would never again poll a request that waits
    /// in [`Running::turn`].
    fn flushed(&self, context: &Context<'_>) {
        if self.is_congested.swap(false, Ordering::AcqRel) {
            if let Phase::Idle(deadline) = &mut self.current.lock().phase {
                *deadline = Instant::now() + self.idle_timeout;
            }
            context.waker().wake_by_ref();
        }
    }

    fn received(&self) {
        let mut current = self.current.lock();
        if let Phase::Idle(_) = current.phase {
            current.phase = Phase::Head(Instant::now() + self.head_timeout);
        }
    }
}

impl Running {
    /// Waits until earlier responses have been flushed.
    ///
    /// If a request's body ends after its response, hyper 1.12 starts the next request anyway and buffers response headers
    /// without limit. Call this only on the connection's own task, because the flush wakes only that task.
    pub async fn turn(&self) {
        poll_fn(|_| if self.phases.is_congested.load(Ordering::Acquire) { Poll::Pending } else { Poll::Ready(()) }).await;
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let mut current = self.phases.current.lock();
        // The next request may already have started.
        if current.request == self.number {
            current.phase = Phase::Idle(Instant::now() + self.phases.idle_timeout);
        }
    }
}

/// A stream with timeouts.
pub struct TimedStream<Stream> {
    stream: Stream,
    /// `None` if reads have no timeout at this level.
    phases: Option<Arc<Phases>>,
    timer: Option<(Instant, Pin<Box<Sleep>>)>,
    slow_client: SlowClientTimer,
    is_shut_down: bool,
    service: crate::S3Service,
}

impl<Stream> TimedStream<Stream> {
    /// Wraps `stream`.
    pub fn new(stream: Stream, phases: Option<Arc<Phases>>, slow_client: SlowClientTimer, service: crate::S3Service) -> Self {
        Self { stream, phases, timer: None, slow_client, is_shut_down: false, service }
    }

    fn metrics(&self) -> &RequestMetrics {
        self.service.metrics()
    }

    /// Applies the timeout for slow readers to the outcome of a write, a flush or a shutdown. `bytes` returns how many bytes a
    /// successful outcome has written.
    fn sent<T>(
        &mut self,
        context: &mut Context<'_>,
        outcome: Poll<io::Result<T>>,
        bytes: impl Fn(&T) -> usize,
    ) -> Poll<io::Result<T>> {
        if let Poll::Ready(outcome) = outcome {
            self.slow_client.moved(outcome.as_ref().map_or(0, bytes));
            return Poll::Ready(outcome);
        }
        if let Some(phases) = &self.phases {
            phases.is_congested.store(true, Ordering::Release);
        }
        if self.slow_client.poll_expired(context).is_pending() {
            return Poll::Pending;
        }
        self.metrics().timed_out(TimeoutKind::Reader);
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "the client did not read the response in time")))
    }
}

impl<Stream: AsyncRead + Unpin> AsyncRead for TimedStream<Stream> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let me = &mut *self;
        let before = buffer.filled().len();
        let outcome = Pin::new(&mut me.stream).poll_read(context, buffer);
        let Some(phases) = &me.phases else { return outcome };
        if outcome.is_ready() {
            if buffer.filled().len() > before {
                phases.received();
            }
            return outcome;
        }
        let phase = match phases.current.lock().phase {
            // A congested connection is not idle. hyper still holds the end of the response, and would discard it if the idle
            // timeout reported end of file.
            Phase::Idle(_) if phases.is_congested.load(Ordering::Acquire) => Phase::Busy,
            phase => phase,
        };
        let deadline = match phase {
            Phase::Idle(deadline) | Phase::Head(deadline) => deadline,
            // After a response, hyper does not read again until it is woken, so a timer must always be running.
            Phase::Busy => {
                let is_timer_running = me.timer.as_ref().is_some_and(|(_, timer)| !timer.is_elapsed());
                if is_timer_running {
                    return Poll::Pending;
                }
                Instant::now() + phases.idle_timeout.max(BUSY_TIMER_MIN)
            }
        };
        let (at, timer) = me.timer.get_or_insert_with(|| (deadline, Box::pin(tokio::time::sleep_until(deadline))));
        if *at != deadline {
            *at = deadline;
            timer.as_mut().reset(deadline);
        }
        if timer.as_mut().poll(context).is_pending() {
            return Poll::Pending;
        }
        match phase {
            Phase::Busy => {
                context.waker().wake_by_ref();
                Poll::Pending
            }
            // Report end of file, as if the client had closed the idle connection.
            Phase::Idle(_) => Poll::Ready(Ok(())),
            Phase::Head(_) => {
                me.metrics().timed_out(TimeoutKind::Head);
                Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "the client did not send the request headers in time")))
            }
        }
    }
}

impl<Stream: AsyncRead + AsyncWrite + Unpin> AsyncWrite for TimedStream<Stream> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let outcome = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.sent(context, outcome, |count| *count)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let outcome = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        self.sent(context, outcome, |count| *count)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let outcome = Pin::new(&mut self.stream).poll_flush(context);
        if let (Poll::Ready(Ok(())), Some(phases)) = (&outcome, &self.phases) {
            phases.flushed(context);
        }
        self.sent(context, outcome, |()| 0)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let me = &mut *self;
        if !me.is_shut_down {
            let outcome = Pin::new(&mut me.stream).poll_shutdown(context);
            match me.sent(context, outcome, |()| 0) {
                Poll::Ready(Ok(())) => me.is_shut_down = true,
                outcome => return outcome,
            }
        }
        let is_http1 = me.phases.is_some();
        if is_http1 {
            return Poll::Ready(Ok(()));
        }
        // HTTP/2 clients keep sending while they read. Data arriving at a closed socket triggers a TCP reset, which discards
        // unsent response data. So wait for the client to close first.
        loop {
            let mut scratch = [std::mem::MaybeUninit::uninit(); 1024];
            let mut scratch = ReadBuf::uninit(&mut scratch);
            match ready!(Pin::new(&mut me.stream).poll_read(context, &mut scratch)) {
                Ok(()) if !scratch.filled().is_empty() => {}
                _ => return Poll::Ready(Ok(())),
            }
        }
    }
}
