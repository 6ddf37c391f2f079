//! The requests of `replication verify` and `replication wait`. Both commands end even if clients keep writing (N11).

use std::time::Duration;

use cairn_admin_api::{DifferenceKind, Failure, FailureCode, QueuePosition, VerifiedPage, VerifyReplica};
use tokio::time::Instant;

use super::report::{REPAIRABLE, VerificationReport};
use crate::ClientResult;
use crate::output::Output;
use crate::progress::{POLL_INTERVAL, Progress};
use crate::render::{bytes, count};

/// Each step of a verification after the first is retried, so that one timeout does not discard the progress in a large bucket.
const STEP_ATTEMPTS: u32 = 5;
const STEP_RETRY_DELAY: Duration = Duration::from_secs(2);
/// `wait` verifies again after it has waited for pending versions, and after a repair.
const VERIFICATIONS_MAX: u32 = 3;

/// The admin API of one replicated bucket. The simulation implements it without a socket.
pub trait Replicated {
    /// Reads the state of the bucket's queue.
    fn backlog(&self) -> impl Future<Output = ClientResult<Backlog>>;
    /// Runs one step of a verification.
    fn verify(&self, request: VerifyReplica) -> impl Future<Output = ClientResult<VerifiedPage>>;
    /// Requests a comparison.
    fn compare(&self) -> impl Future<Output = ClientResult<()>>;
}

/// What `wait` needs of a [`cairn_admin_api::Queue`].
#[derive(Debug, Clone)]
pub struct Backlog {
    /// The queue's position. `None` if the caller is a tenant administrator.
    pub position: Option<QueuePosition>,
    /// The age of the oldest change.
    pub lag_seconds: Option<u64>,
    /// The changes that the backlog limit has dropped.
    pub dropped: u64,
    /// The changes that have failed.
    pub failed: u64,
    /// What the queue is doing, as a sentence.
    pub activity: String,
}

/// Verifies all pages.
pub async fn verify(bucket: &impl Replicated, output: Output, mut request: VerifyReplica) -> ClientResult<VerificationReport> {
    let mut report = VerificationReport { listed: true, ..VerificationReport::default() };
    let mut progress = Progress::new(output);
    let mut attempt = 1;
    loop {
        let mut page = match bucket.verify(request.clone()).await {
            Err(Failure { code: FailureCode::Unavailable | FailureCode::OutcomeUnknown, .. })
                if request.after.is_some() && attempt < STEP_ATTEMPTS =>
            {
                attempt += 1;
                tokio::time::sleep(STEP_RETRY_DELAY).await;
                continue;
            }
            page => page?,
        };
        request.after = page.next.take();
        attempt = 1;
        report.add(page);
        if request.after.is_none() {
            return Ok(report);
        }
        let read = request.read_per_million.map(|_| format!(", and read {}", bytes(report.checked.read_bytes)));
        progress.show(&format!("Compared {}{}.", count(report.versions, "version", "versions"), read.unwrap_or_default()), None);
    }
}

/// The comparisons that [`drain`] waits for after the earlier changes have left the queue.
#[derive(Default)]
struct AwaitedComparisons {
    /// The number of the last comparison to wait for. Comparisons are numbered in the order of their requests.
    last_request: u64,
    /// The queue's count of dropped changes at the moment when the earlier changes had left it. `None` before that moment.
    dropped: Option<u64>,
}

impl AwaitedComparisons {
    /// Extends the wait to all comparisons requested so far, because one comparison can request another. Once the queue has
    /// dropped later changes, the wait is no longer extended, because a new request may be for those changes.
    fn update(&mut self, position: &QueuePosition, dropped: u64) {
        let has_dropped_more = self.dropped.is_some_and(|before| dropped > before);
        if !has_dropped_more {
            self.last_request = position.requested;
            self.dropped = Some(dropped);
        }
    }

    fn have_run(&self, position: &QueuePosition) -> bool {
        position.compared >= position.requested.min(self.last_request)
    }
}

/// Waits until the changes from before this call have left the queue. Then waits for the requested comparisons, because they can
/// find such changes that were not sent. Returns the queue's position at the start of the call.
pub async fn drain(bucket: &impl Replicated, output: Output) -> ClientResult<Option<QueuePosition>> {
    let began = Instant::now();
    let mut progress = Progress::new(output);
    let mut backlog = bucket.backlog().await?;
    let mut waited_seconds = 0;
    let start = backlog.position.clone();
    let mut comparisons = AwaitedComparisons::default();
    loop {
        let is_done = if let Some(start) = &start
            && let Some(current) = &backlog.position
        {
            let has_earlier_changes = current.oldest.is_some_and(|oldest| oldest <= start.sequence);
            if has_earlier_changes {
                false
            } else {
                comparisons.update(current, backlog.dropped);
                comparisons.have_run(current)
            }
        } else {
            // Without positions, only the age of the oldest change shows that it came after this call.
            backlog.lag_seconds.is_none_or(|lag| lag < waited_seconds)
        };
        if is_done {
            return Ok(start);
        }
        progress.show(&backlog.activity, None);
        tokio::time::sleep(POLL_INTERVAL).await;
        waited_seconds = began.elapsed().as_secs();
        backlog = bucket.backlog().await?;
    }
}

/// Like [`verify`]. `None` if the caller may not verify the replica, and has not asked to read its data.
async fn verify_if_allowed(
    bucket: &impl Replicated,
    output: Output,
    request: VerifyReplica,
) -> ClientResult<Option<VerificationReport>> {
    let reads_data = request.read_per_million.is_some();
    match verify(bucket, output, request).await {
        Ok(report) => Ok(Some(report)),
        // A tenant administrator may not verify a replica.
        Err(Failure { code: FailureCode::Forbidden, .. }) if !reads_data => Ok(None),
        Err(failure) => Err(Failure { message: format!("cannot verify the replica: {}", failure.message), ..failure }),
    }
}

/// Waits for the earlier changes, verifies the replica, and repairs it once. `None` if the caller may not verify it.
pub async fn wait(
    bucket: &impl Replicated,
    output: Output,
    read_per_million: Option<u32>,
) -> ClientResult<Option<VerificationReport>> {
    let start = drain(bucket, output).await?;
    let sequence = start.as_ref().map(|start| start.sequence);
    let mut round = 1;
    let mut has_compared = false;
    loop {
        let request = VerifyReplica { sequence, read_per_million, ..VerifyReplica::default() };
        let Some(mut report) = verify_if_allowed(bucket, output, request).await? else { return Ok(None) };
        if let Some(start) = &start {
            report.started = Some(start.time.clone());
        }
        let is_repairable = report.count(&REPAIRABLE) > 0;
        let is_pending = report.count(&[DifferenceKind::Pending]) > 0;
        // The queue still counts failures whose versions were deleted or superseded. A comparison corrects that count.
        let is_miscounted = report.count(&[DifferenceKind::Failed]) == 0 && bucket.backlog().await?.failed > 0;
        // A version that is still pending after a drain has no change in the queue, so only a comparison sends it.
        let stays_pending = is_pending && round > 1;
        let needs_comparison = is_repairable || is_miscounted || stays_pending;
        let compares = needs_comparison && !has_compared;
        let needs_another_round = compares || is_pending;
        if round == VERIFICATIONS_MAX || !needs_another_round {
            return Ok(Some(report));
        }
        if compares {
            if is_repairable {
                output.remark(&format!(
                    "The replica differs: {}. Repairing it.",
                    report.summary(|kind| REPAIRABLE.contains(&kind))
                ));
            }
            bucket.compare().await?;
            has_compared = true;
        }
        round += 1;
        drain(bucket, output).await?;
    }
}
