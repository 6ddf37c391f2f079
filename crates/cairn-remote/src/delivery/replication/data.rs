//! Compares the bytes of versions and their replicas, within the bucket's limits (N8). A step can stop inside a version, so
//! neither a large object nor a low limit makes a request of the admin API time out.

use std::collections::HashMap;
use std::time::Duration;

use cairn_admin_api::{Difference, DifferenceKind};
use cairn_catalog::QueueUpdate;
use cairn_store::api::{Author, ChangeVersion, ExpectedVersion, ObjectStore as _, VersionChange};
use cairn_types::ObjectKey;
use cairn_types::records::{AttributeChange, ReplicaRecord};
use futures::future::join_all;
use tokio::time::{Instant, timeout};

use super::compare::{Check, Replica, Resume, Stored};
use super::destination::Destination;
use super::history::{OTHER_DATA, Row, Version, candidate};
use super::{KEYS_AT_ONCE, Replication, is_gone};
use crate::imports::source::content_range;
use crate::{RemoteError, RemoteResult, Remotes};

/// How long one step reads.
const STEP_TIME: Duration = Duration::from_secs(15);
/// This timeout and `ATTEMPTS` make a step end within a minute, even if the read of a replica hangs.
const SILENCE_MAX: Duration = Duration::from_secs(14);
const ATTEMPTS: u32 = 3;
/// Versions are read at once while their sizes add up to no more than this.
const BATCH_BYTES_MAX: u64 = 4 << 20;
/// How many bytes are compared between two checks of the rate limit and the deadline.
const SLICE_BYTES: usize = 16 << 10;

/// What one step has read.
#[derive(Default)]
pub struct Read {
    pub versions: u64,
    pub bytes: u64,
    /// The keys of the versions that it has marked as failed.
    pub altered: Vec<ObjectKey>,
    pub unreadable: Vec<Difference>,
    /// Where the time ran out.
    pub stopped: Option<Resume>,
}

enum Outcome {
    Equal,
    Altered,
    /// The version was deleted, or the replica's absence, size or ETag already shows a difference.
    Skipped,
    /// The step's time ran out at this offset.
    Stopped(u64),
    Unreadable(String),
}

pub struct Reader<'a> {
    remotes: &'a Remotes,
    replication: &'a Replication,
    destination: &'a Destination,
    /// Whether a replica that the listing lacks is missing.
    is_listed: bool,
    deadline: Instant,
}

fn length(replica: &Replica<'_>) -> u64 {
    replica.row.and_then(Row::version).map_or(0, |version| version.length)
}

/// How many of the first replicas are read at once: at least one, and at most `most`. The list must not be empty.
fn batch_size(replicas: &[Replica<'_>], most: usize) -> usize {
    let mut count = 1;
    let mut bytes = length(&replicas[0]);
    for next in replicas.iter().take(most).skip(1) {
        bytes += length(next);
        if bytes > BATCH_BYTES_MAX {
            break;
        }
        count += 1;
    }
    count
}

impl<'a> Reader<'a> {
    pub fn new(remotes: &'a Remotes, replication: &'a Replication, destination: &'a Destination, is_listed: bool) -> Self {
        Self { remotes, replication, destination, is_listed, deadline: Instant::now() + STEP_TIME }
    }

    /// Compares the replicas in order. If `resume` names the first replica, its comparison starts at that offset.
    pub async fn read(&self, mut replicas: &[Replica<'_>], resume: Option<&Resume>) -> RemoteResult<Read> {
        let offset = |replica: &Replica<'_>| {
            resume
                .filter(|resume| resume.key == replica.key.as_str() && resume.id == replica.id)
                .map_or(0, |resume| resume.offset)
        };
        // Under a rate limit, read one version at a time. If a step stops inside a batch, the next step reads the rest of the
        // batch again, and the limit would charge those bytes twice.
        let most = if self.destination.throttle.pacer().is_some() { 1 } else { KEYS_AT_ONCE };
        let mut read = Read::default();
        while let Some(first) = replicas.first() {
            if Instant::now() >= self.deadline {
                return Ok(Read { stopped: Some(first.resume(offset(first))), ..read });
            }
            let (batch, rest) = replicas.split_at(batch_size(replicas, most));
            let comparisons: Vec<_> = batch.iter().map(|replica| Box::pin(self.compare(*replica, offset(replica)))).collect();
            for (replica, outcome) in batch.iter().zip(join_all(comparisons).await) {
                match outcome? {
                    Outcome::Equal => {}
                    Outcome::Altered => read.altered.push(replica.key.clone()),
                    Outcome::Skipped => continue,
                    Outcome::Stopped(offset) => return Ok(Read { stopped: Some(replica.resume(offset)), ..read }),
                    Outcome::Unreadable(detail) => {
                        let key = replica.key.to_string();
                        let version_id = replica.row.map(|row| row.id.to_string());
                        read.unreadable.push(Difference { key, version_id, kind: DifferenceKind::Unreadable, detail });
                        continue;
                    }
                }
                read.versions += 1;
                read.bytes += length(replica);
            }
            replicas = rest;
        }
        Ok(read)
    }

    async fn compare(&self, replica: Replica<'_>, start: u64) -> RemoteResult<Outcome> {
        let (Some(row), Some(version)) = (replica.row, replica.row.and_then(Row::version)) else { return Ok(Outcome::Skipped) };
        let found = if self.is_listed {
            replica.listed.cloned()
        } else {
            self.destination.head(replica.key.as_str(), Some(replica.id)).await?.as_ref().map(Stored::of)
        };
        let Some(found) = found.filter(|found| found.length == version.length) else { return Ok(Outcome::Skipped) };
        let stored = HashMap::from([(replica.id, &found)]);
        if self.destination.check(replica.key, version, &stored).await?.is_some_and(Check::is_loss) {
            return Ok(Outcome::Skipped);
        }
        let outcome = self.compare_with_retries(replica, row, start).await;
        match outcome {
            Outcome::Altered if !version.has_other_data => self.mark_altered(replica, row, version).await?,
            // A version that was sent before store format 5 gets its receipt now. The result is ignored, because the version may
            // have changed, or the store's format may still refuse receipts.
            Outcome::Equal if version.receipt.is_none() => {
                let receipt = self.destination.sealed(version, found.receipt).await;
                let _ = self.amend(replica, row, None, receipt).await;
            }
            _ => {}
        }
        Ok(outcome)
    }

    /// Each attempt continues at the byte where the previous one has failed.
    async fn compare_with_retries(&self, replica: Replica<'_>, row: &Row, start: u64) -> Outcome {
        let mut offset = start;
        let mut attempt = 0;
        loop {
            attempt += 1;
            let error = match self.compare_from(replica, row, &mut offset).await {
                Ok(outcome) => return outcome,
                Err(RemoteError::Store(error)) if is_gone(&error) => return Outcome::Skipped,
                Err(error) => error,
            };
            if attempt == ATTEMPTS {
                return Outcome::Unreadable(format!("its data cannot be compared: {error}"));
            }
            // The next step has time for all attempts. Retries that make no progress go on, so that they reach a verdict.
            let may_postpone = attempt == 1 || offset > start;
            if Instant::now() >= self.deadline && may_postpone {
                return Outcome::Stopped(offset);
            }
        }
    }

    async fn compare_from(&self, Replica { key, id, .. }: Replica<'_>, row: &Row, offset: &mut u64) -> RemoteResult<Outcome> {
        let silent = |_| RemoteError::Unavailable(format!("the destination sent nothing for {} s", SILENCE_MAX.as_secs()));
        let bucket = &self.destination.bucket;
        let start = *offset;
        let (head, mut data) = self.replication.open(self.remotes, key, row.id, start).await?;
        let request = async {
            let _permit = self.destination.remote.requests.acquire().await;
            match start {
                0 => bucket.get(key.as_str(), Some(id), None).await,
                _ => bucket.get_range(key.as_str(), Some(id), &(start..head.length)).await,
            }
        };
        let response = timeout(SILENCE_MAX, request).await.map_err(silent)??;
        if start > 0 && content_range(response.headers()).is_none_or(|(range, _)| range.start != start) {
            return Err(RemoteError::Invalid("the destination has ignored a range".to_owned()));
        }
        let mut body = response.into_body();
        while *offset < head.length {
            let piece =
                timeout(SILENCE_MAX, body.next()).await.map_err(silent)?.map_err(|error| bucket.client.failure(&error))?;
            let piece = piece.ok_or_else(|| RemoteError::Unavailable("the replica has ended early".to_owned()))?;
            for slice in piece.chunks(SLICE_BYTES) {
                let count = slice.len() as u64;
                let may_stop = *offset > start && *offset < head.length;
                if may_stop && Instant::now() >= self.deadline {
                    return Ok(Outcome::Stopped(*offset));
                }
                let is_too_long = *offset + count > head.length;
                if is_too_long || data.take(count).await? != slice {
                    return Ok(Outcome::Altered);
                }
                self.destination.pace(count).await?;
                *offset += count;
            }
        }
        // Read to the end of the body, so that the client can reuse the connection. Any further byte is a difference.
        let has_more = matches!(timeout(SILENCE_MAX, body.next()).await, Ok(Ok(Some(_))));
        Ok(if has_more { Outcome::Altered } else { Outcome::Equal })
    }

    /// Marks the version as failed, because no listing would show that its replica has other data. Lifecycle rules then keep the
    /// version, and a comparison sends it again.
    async fn mark_altered(&self, replica: Replica<'_>, row: &Row, version: &Version) -> RemoteResult<()> {
        let Replication { bucket, rules, .. } = self.replication;
        tracing::warn!(
            bucket = bucket.name.as_str(),
            key = replica.key.as_str(),
            replica = replica.id,
            "a replica has other data"
        );
        if self.amend(replica, row, Some(OTHER_DATA), None).await? && version.failure.is_none() {
            self.remotes.update_queue(bucket.id, rules.queue, QueueUpdate::Failed).await?;
        }
        Ok(())
    }

    /// Adds a cause or a receipt to a version's record. Returns `false` if the version no longer has this replica.
    async fn amend(&self, replica: Replica<'_>, row: &Row, cause: Option<&str>, found: Option<u64>) -> RemoteResult<bool> {
        let Some(head) = self.replication.head(replica.key, row.id).await? else { return Ok(false) };
        let Some(mut record) = candidate(replica.key, &head).replica().cloned() else { return Ok(false) };
        match &mut record {
            ReplicaRecord::Sent { version_id: Some(id), failure, receipt, .. } if id == replica.id => {
                if let Some(cause) = cause {
                    *failure = Some(cause.to_owned());
                }
                *receipt = receipt.or(found);
            }
            _ => return Ok(false),
        }
        // A receipt is stored only if the version is unchanged, so that it cannot overwrite the result of a later attempt. A
        // failure is stored unconditionally, because it only makes the version wait.
        let sequence = head.sequence;
        let tags = head.tags;
        let attributes = head.metadata.attributes;
        let expected = cause.is_none().then_some(ExpectedVersion { sequence, tags, attributes });
        let bucket = self.replication.bucket.id;
        let key = replica.key.clone();
        let change = VersionChange::Attribute(AttributeChange::put(&record));
        let request = ChangeVersion { bucket, key, version_id: Some(row.id), change, expected };
        match self.replication.store.change_object(Author::REPLICATION, request).await {
            Err(error) if is_gone(&error) => Ok(false),
            changed => Ok(changed.map(|_| true)?),
        }
    }
}
