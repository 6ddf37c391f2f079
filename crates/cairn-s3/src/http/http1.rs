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

use super::patience::Patience;
use super::response::{BodyError, ResponseBody};
use super::server::{Connection, stopped};
use super::service::{RequestPermit, S3Service};
use super::transport::{Paced, Phases, Running};
use crate::body::Inbound;

/// Serves until the connection closes, or until `stop` is set and the current request has finished.
pub async fn serve(
    stream: impl Connection + 'static,
    peer: Option<SocketAddr>,
    service: S3Service,
    mut stop: watch::Receiver<bool>,
) {
    let limits = &service.shared().config.limits;
    let phases = Phases::new(limits.header_timeout, limits.idle_timeout);
    let patience = Patience::new(limits.body_idle_timeout, limits.body_rate_min);
    let mut builder = http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        // `Paced` enforces this timeout, because it distinguishes stalled headers from an idle connection.
        .header_read_timeout(None)
        .max_headers(limits.header_count_max)
        // hyper's minimum is 8 KiB.
        .max_buf_size(limits.header_bytes_max.max(8 << 10));
    let handler = service_fn(|request: http::Request<hyper::body::Incoming>| {
        let (service, running) = (service.clone(), phases.begin());
        async move {
            running.turn().await;
            let request = request.map(|incoming| Inbound::from_connection(incoming).of_running(running.clone()));
            let response = service.call(peer, request).await;
            Ok::<_, Infallible>(response.map(|body| RunningBody::new(body, running)))
        }
    });
    let stream = Paced::new(stream, Some(phases.clone()), patience, service.clone());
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
const RUN_BYTES_MAX: usize = 1 << 20;
/// The maximum number of buffers in a batch. hyper passes no more to one `writev`.
const RUN_PIECES_MAX: usize = 60;
/// The largest final batch that releases the request's permit before it is written. Every error response is smaller, so an
/// unauthenticated client cannot hold a permit by not reading.
const UNCOUNTED_BYTES_MAX: usize = 128 << 10;

/// Consecutive buffers of a response body that are written together.
#[derive(Default)]
struct Run {
    pieces: VecDeque<Bytes>,
    length: usize,
    /// The permit lives here because hyper drops the body once it has the final batch, but drops the batch only after writing it.
    place: Option<RequestPermit>,
}

impl Run {
    fn push(&mut self, piece: Bytes) {
        if !piece.is_empty() {
            self.length += piece.len();
            self.pieces.push_back(piece);
        }
    }

    fn is_full(&self) -> bool {
        self.length >= RUN_BYTES_MAX || self.pieces.len() >= RUN_PIECES_MAX
    }
}

impl Buf for Run {
    fn remaining(&self) -> usize {
        self.length
    }

    fn chunk(&self) -> &[u8] {
        self.pieces.front().map(AsRef::as_ref).unwrap_or_default()
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let mut filled = 0;
        for (slice, piece) in slices.iter_mut().zip(&self.pieces) {
            *slice = IoSlice::new(piece);
            filled += 1;
        }
        filled
    }

    fn advance(&mut self, mut count: usize) {
        assert!(count <= self.length, "more than there is");
        self.length -= count;
        while count > 0 {
            let Some(first) = self.pieces.front_mut() else { return };
            let taken = count.min(first.len());
            first.advance(taken);
            count -= taken;
            if first.is_empty() {
                self.pieces.pop_front();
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
    type Data = Run;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Run>, BodyError>>> {
        if let Some(error) = self.failed.take() {
            return Poll::Ready(Some(Err(error)));
        }
        let mut run = Run::default();
        while !run.is_full() {
            match Pin::new(&mut self.body).poll_frame(context) {
                // Responses have no trailers.
                Poll::Ready(Some(Ok(frame))) => run.push(frame.into_data().unwrap_or_default()),
                Poll::Ready(None) if run.length == 0 => return Poll::Ready(None),
                Poll::Ready(None) => break,
                Poll::Ready(Some(Err(error))) if run.length == 0 => return Poll::Ready(Some(Err(error))),
                Poll::Ready(Some(Err(error))) => {
                    self.failed = Some(error);
                    break;
                }
                Poll::Pending if run.length > 0 => break,
                Poll::Pending => return Poll::Pending,
            }
        }
        if run.length > UNCOUNTED_BYTES_MAX && self.body.size_hint().exact() == Some(0) {
            run.place = self.body.take_place();
        }
        Poll::Ready(Some(Ok(Frame::data(run))))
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
    fn a_run_is_all_of_its_pieces_wherever_it_is_cut() {
        let pieces = ["a", "", "bcd", "ef"].map(|text| Bytes::from_static(text.as_bytes()));
        for cut in 0..=6 {
            let mut run = Run::default();
            for piece in &pieces {
                run.push(piece.clone());
            }
            assert_eq!(run.remaining(), 6);
            run.advance(cut);
            let mut slices = [IoSlice::new(&[]); 8];
            let filled = run.chunks_vectored(&mut slices);
            let rest: Vec<u8> = slices[..filled].iter().flat_map(|slice| slice.to_vec()).collect();
            assert_eq!(rest, b"abcdef"[cut..]);
            assert_eq!(run.copy_to_bytes(run.remaining()), rest);
            assert!(!run.has_remaining() && run.chunk().is_empty());
        }
    }
}
