//! The worker that owns one zone's log. Queued appends share one sync, and each report states the durable index.

use std::sync::Arc;

use cairn_types::ZoneIndex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::batch::{Batch, Position};
use super::statistics::Statistics;
use super::zone_log::{OpenError, ZoneLog};

enum Request {
    Append(Vec<Arc<Batch>>),
    Read { from: u64, bytes_max: u64, reply: oneshot::Sender<Result<Vec<Arc<Batch>>, OpenError>> },
    PositionAt { index: u64, reply: oneshot::Sender<Result<Option<Position>, OpenError>> },
    Base { reply: oneshot::Sender<Result<Position, OpenError>> },
    CutAfter { index: u64, epoch: u64, reply: oneshot::Sender<Result<(), OpenError>> },
    Trim { index: u64 },
    Close,
}

/// A worker's report on its log.
#[derive(Debug)]
pub enum LogReport {
    /// Everything up to this index is durable.
    Durable(u64),
    /// The log is unusable, and the worker is stopping.
    Failed(String),
}

/// A handle to a zone's log worker, which stops when the last handle is dropped or the log fails.
#[derive(Clone)]
pub struct LogWorker {
    requests: mpsc::UnboundedSender<Request>,
}

/// The worker has stopped.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("the zone's log is closed")]
pub struct Closed;

impl LogWorker {
    /// Returns the handle and the future that runs the worker, which calls `report`. The queue is unbounded, but the sequencer
    /// unlinks a zone that lags too far.
    pub fn new(
        log: ZoneLog,
        statistics: Arc<Statistics>,
        zone: ZoneIndex,
        report: impl Fn(LogReport) + Send + 'static,
    ) -> (Self, impl Future<Output = ()> + Send) {
        let (requests, receiver) = mpsc::unbounded_channel();
        (Self { requests }, run(log, statistics, zone, receiver, report))
    }

    /// Appends and syncs batches. The result arrives as a [`LogReport`].
    pub fn append(&self, batches: Vec<Arc<Batch>>) -> Result<(), Closed> {
        self.requests.send(Request::Append(batches)).map_err(|_| Closed)
    }

    /// Discards the files whose batches are all at or below the index.
    pub fn trim(&self, index: u64) -> Result<(), Closed> {
        self.requests.send(Request::Trim { index }).map_err(|_| Closed)
    }

    /// Stops the worker after the queued requests, even if other handles exist.
    pub fn close(&self) {
        // The worker may already have stopped.
        let _ = self.requests.send(Request::Close);
    }

    /// See [`ZoneLog::read`].
    pub async fn read(&self, from: u64, bytes_max: u64) -> Result<Vec<Arc<Batch>>, OpenError> {
        self.call(|reply| Request::Read { from, bytes_max, reply }).await
    }

    /// See [`ZoneLog::position_at`].
    pub async fn position_at(&self, index: u64) -> Result<Option<Position>, OpenError> {
        self.call(|reply| Request::PositionAt { index, reply }).await
    }

    /// See [`ZoneLog::base`].
    pub async fn base(&self) -> Result<Position, OpenError> {
        self.call(|reply| Request::Base { reply }).await
    }

    /// See [`ZoneLog::cut_after`].
    pub async fn cut_after(&self, index: u64, epoch: u64) -> Result<(), OpenError> {
        self.call(|reply| Request::CutAfter { index, epoch, reply }).await
    }

    async fn call<T>(&self, request: impl FnOnce(oneshot::Sender<Result<T, OpenError>>) -> Request) -> Result<T, OpenError> {
        let closed = || OpenError::Io(std::io::Error::other(Closed));
        let (reply, response) = oneshot::channel();
        self.requests.send(request(reply)).map_err(|_| closed())?;
        response.await.map_err(|_| closed())?
    }
}

/// Adds the batches of the appends at the front of the queue. Returns the first other request, which must be handled next.
fn take_queued_appends(requests: &mut mpsc::UnboundedReceiver<Request>, batches: &mut Vec<Arc<Batch>>) -> Option<Request> {
    while let Ok(queued) = requests.try_recv() {
        let Request::Append(more) = queued else { return Some(queued) };
        batches.extend(more);
    }
    None
}

async fn run(
    mut log: ZoneLog,
    statistics: Arc<Statistics>,
    zone: ZoneIndex,
    mut requests: mpsc::UnboundedReceiver<Request>,
    report: impl Fn(LogReport) + Send,
) {
    let mut next = requests.recv().await;
    while let Some(request) = next {
        let mut following = None;
        match request {
            Request::Append(mut batches) => {
                // All queued appends share this sync. It does not wait for more.
                following = take_queued_appends(&mut requests, &mut batches);
                let appended = log.append(&batches).await;
                let before = Instant::now();
                let synced = match appended {
                    Ok(()) => log.sync().await,
                    Err(error) => Err(error),
                };
                match synced {
                    Ok(index) => {
                        statistics.synced(zone, before.elapsed());
                        report(LogReport::Durable(index));
                    }
                    Err(error) => return report(LogReport::Failed(error.to_string())),
                }
            }
            Request::Read { from, bytes_max, reply } => {
                let _ = reply.send(log.read(from, bytes_max).await);
            }
            Request::PositionAt { index, reply } => {
                let _ = reply.send(log.position_at(index).await);
            }
            Request::Base { reply } => {
                let _ = reply.send(Ok(log.base()));
            }
            Request::CutAfter { index, epoch, reply } => {
                let result = log.cut_after(index, epoch).await;
                let failed = result.as_ref().err().map(ToString::to_string);
                let _ = reply.send(result);
                if let Some(reason) = failed {
                    return report(LogReport::Failed(reason));
                }
            }
            Request::Close => return,
            Request::Trim { index } => {
                if let Err(error) = log.trim(index).await {
                    return report(LogReport::Failed(error.to_string()));
                }
            }
        }
        next = match following {
            Some(request) => Some(request),
            None => requests.recv().await,
        };
    }
}
