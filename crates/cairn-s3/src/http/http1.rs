//! Serves HTTP/1.1 on one connection.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io::IoSlice;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes};
use http_body::{Body, Frame, SizeHint};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::sync::watch;

use super::admission::RequestPermit;
use super::client::TlsSession;
use super::response::{BodyError, ResponseBody};
use super::service::S3Service;
use super::slow_client::SlowClientTimer;
use super::spelling;
use super::transport::{Connection, Phases, Running, TimedStream, stopped};
use crate::body::Inbound;

/// Serves until the connection closes, or until `stop` is set and the current request has finished.
pub async fn serve(
    stream: impl Connection + 'static,
    peer: Option<SocketAddr>,
    tls: Option<TlsSession>,
    service: S3Service,
    mut stop: watch::Receiver<bool>,
) {
    let limits = &service.shared().config.limits;
    let phases = Phases::new(limits.header_timeout, limits.idle_timeout);
    let slow_client = SlowClientTimer::of_reader(limits);
    let mut builder = http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        // `TimedStream` enforces this timeout, because it distinguishes stalled headers from an idle connection.
        .header_read_timeout(None)
        .max_headers(limits.header_count_max)
        // hyper's minimum is 8 KiB.
        .max_buf_size(limits.header_bytes_max.max(8 << 10));
    let handler = service_fn(|request: http::Request<hyper::body::Incoming>| {
        let service = service.clone();
        let running = phases.begin();
        async move {
            running.turn().await;
            let request = request.map(|incoming| Inbound::from_connection(incoming).with_running(running.clone()));
            let request = TlsSession::attach(tls, request);
            let mut response = service.respond(peer, request).await;
            spelling::apply(&mut response);
            Ok::<_, Infallible>(response.map(|body| RunningBody::new(body, running)))
        }
    });
    let stream = TimedStream::new(stream, Some(phases.clone()), slow_client, service.clone());
    let mut connection = std::pin::pin!(builder.serve_connection(TokioIo::new(stream), handler));
    let outcome = tokio::select! {
        outcome = connection.as_mut() => outcome,
        () = stopped(&mut stop) => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = outcome {
        tracing::debug!(%error, "connection closed with an error");
    }
}

/// The size at which a batch is written to the socket.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// The maximum number of buffers in a batch. hyper passes no more to one `writev`.
const BATCH_BUFFERS_MAX: usize = 60;
/// The largest final batch that releases the request's permit before it is written. Every error response is smaller, so an
/// unauthenticated client cannot hold a permit by not reading.
const UNCOUNTED_BYTES_MAX: usize = 128 << 10;

/// Consecutive buffers of a response body that are written together.
#[derive(Default)]
struct Batch {
    buffers: VecDeque<Bytes>,
    length: usize,
    /// The permit lives here because hyper drops the body once it has the final batch, but drops the batch only after writing it.
    permit: Option<RequestPermit>,
}

impl Batch {
    fn push(&mut self, piece: Bytes) {
        if !piece.is_empty() {
            self.length += piece.len();
            self.buffers.push_back(piece);
        }
    }

    fn is_full(&self) -> bool {
        self.length >= BATCH_BYTES_MAX || self.buffers.len() >= BATCH_BUFFERS_MAX
    }
}

impl Buf for Batch {
    fn remaining(&self) -> usize {
        self.length
    }

    fn chunk(&self) -> &[u8] {
        self.buffers.front().map_or_default(AsRef::as_ref)
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let mut filled = 0;
        for (slice, piece) in slices.iter_mut().zip(&self.buffers) {
            *slice = IoSlice::new(piece);
            filled += 1;
        }
        filled
    }

    fn advance(&mut self, mut count: usize) {
        assert!(count <= self.length, "more than there is");
        self.length -= count;
        while count > 0 {
            let Some(first) = self.buffers.front_mut() else { return };
            let taken = count.min(first.len());
            first.advance(taken);
            count -= taken;
            if first.is_empty() {
                self.buffers.pop_front();
            }
        }
    }
}

/// A response body that marks its connection as busy until it is dropped.
///
/// It batches the frames that are ready. Object data arrives in 64 KiB frames, and one system call for each would cost more CPU
/// time.
struct RunningBody {
    body: ResponseBody,
    /// An error to report after the batch that precedes it.
    failed: Option<BodyError>,
    _running: Arc<Running>,
}

impl RunningBody {
    fn new(body: ResponseBody, running: Arc<Running>) -> Self {
        Self { body, failed: None, _running: running }
    }
}

impl Body for RunningBody {
    type Data = Batch;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Batch>, BodyError>>> {
        if let Some(error) = self.failed.take() {
            return Poll::Ready(Some(Err(error)));
        }
        let mut batch = Batch::default();
        while !batch.is_full() {
            match Pin::new(&mut self.body).poll_frame(context) {
                // Responses have no trailers.
                Poll::Ready(Some(Ok(frame))) => batch.push(frame.into_data().unwrap_or_default()),
                Poll::Ready(None) if batch.length == 0 => return Poll::Ready(None),
                Poll::Ready(None) => break,
                Poll::Ready(Some(Err(error))) if batch.length == 0 => return Poll::Ready(Some(Err(error))),
                Poll::Ready(Some(Err(error))) => {
                    self.failed = Some(error);
                    break;
                }
                Poll::Pending if batch.length > 0 => break,
                Poll::Pending => return Poll::Pending,
            }
        }
        if batch.length > UNCOUNTED_BYTES_MAX && self.body.size_hint().exact() == Some(0) {
            batch.permit = self.body.take_permit();
        }
        Poll::Ready(Some(Ok(Frame::data(batch))))
    }

    fn is_end_stream(&self) -> bool {
        self.failed.is_none() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_advances_across_buffers() {
        let buffers = ["a", "", "bcd", "ef"].map(|text| Bytes::from_static(text.as_bytes()));
        for cut in 0..=6 {
            let mut batch = Batch::default();
            for piece in &buffers {
                batch.push(piece.clone());
            }
            assert_eq!(batch.remaining(), 6);
            batch.advance(cut);
            let mut slices = [IoSlice::new(&[]); 8];
            let filled = batch.chunks_vectored(&mut slices);
            let rest: Vec<u8> = slices[..filled].iter().flat_map(|slice| slice.to_vec()).collect();
            assert_eq!(rest, b"abcdef"[cut..]);
            assert_eq!(batch.copy_to_bytes(batch.remaining()), rest);
            assert!(!batch.has_remaining() && batch.chunk().is_empty());
        }
    }
}
