//! Writes a chunk as a needle. Each attempt uses a new file ID, until one is durable in all replicas.
//!
//! An attempt that is overdue is hedged on another server, so that one slow disk does not delay its zone (ADR 91).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use cairn_types::{ChunkId, SessionId};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use http::{StatusCode, header};
use tokio::time::Instant;

use super::assignments::{Assigned, Assignments};
use super::core::Core;
use super::disks::Target;
use super::format::{ChunkHeader, Fid, NeedleAddress};
use super::http_client::{HttpResponse, Pieces};
use super::masters::{AssignError, Server};
use super::seal::Checked;
use super::settings::IndexSync;
use super::trust::FailureCounts;
use crate::disk_health::Operation;
use crate::{Placed, ZoneError};

/// Backoff after an attempt that found no space or no server.
const BACKOFF: Duration = Duration::from_millis(100);
/// The zone is full after this many consecutive "no space" responses. One is not enough: a master that knows no volume server yet
/// responds the same way.
const FULL_AFTER: u32 = 5;
/// The most servers that one chunk is sent to at once.
const HEDGED_MAX: usize = 3;
/// A write leaves the choice to the master after this many servers. Only the master knows whether the zone is full.
const SERVERS_TRIED_MAX: usize = 6;

/// A chunk with its header.
struct Needle {
    session: SessionId,
    data: Vec<Bytes>,
    bytes: usize,
    crc: u32,
    /// No attempt to write the needle continues after this time (S2).
    deadline: Instant,
}

type Attempt = BoxFuture<'static, Result<Fid, Failed>>;

/// How a retryable attempt to write has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AttemptFailure {
    /// The gateway or a server has declined the write, or a connection has failed.
    Refused,
    /// The write has reached its deadline, or a request to the cluster has timed out during the attempt.
    TimedOut,
}

/// Why an attempt failed.
enum Failed {
    /// Retryable: another volume may work.
    Retry { why: String, backoff: Duration, full: bool },
    /// Not retryable.
    Fatal(ZoneError),
}

fn offline(error: ZoneError) -> ZoneError {
    if let ZoneError::Refused(why) = error { ZoneError::Offline(why) } else { error }
}

fn retry(why: impl Into<String>, backoff: Duration) -> Failed {
    Failed::Retry { why: why.into(), backoff, full: false }
}

/// Classifies a write that the server has rejected, and avoids its volume if that may be the cause.
fn rejection(assignments: &Assignments, server: &Server, volume: u32, response: &HttpResponse) -> Failed {
    let error = response.error();
    if matches!(response.status, StatusCode::UNAUTHORIZED | StatusCode::BAD_REQUEST) {
        let what = if response.status == StatusCode::UNAUTHORIZED { "the gateway's token" } else { "the chunk" };
        return Failed::Fatal(ZoneError::Offline(format!("{} rejects {what}: {error}", server.http)));
    }
    // The volume is read-only, moved, full or missing a replica, or the key is taken. Retry with another volume or key.
    let is_key_taken = error.contains("mismatching cookie");
    if !is_key_taken {
        assignments.avoid_volume(volume);
    }
    let is_overloaded = matches!(response.status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE);
    retry(format!("{}: {error}", server.http), if is_overloaded { BACKOFF } else { Duration::ZERO })
}

impl Core {
    /// Stores a chunk on this server, or on any. `should_retry` gets the cause and the message of each retryable attempt.
    pub async fn write(
        self: &Arc<Self>,
        server: Option<&str>,
        session: SessionId,
        id: ChunkId,
        pieces: Vec<Bytes>,
        mut should_retry: impl FnMut(AttemptFailure, &str) -> bool + Send,
    ) -> Result<Placed, ZoneError> {
        let length: usize = pieces.iter().map(Bytes::len).sum();
        let longest = self.settings.chunk_bytes_max;
        let length = match u32::try_from(length) {
            Ok(fits) if length <= longest => fits,
            _ => return Err(ZoneError::Refused(format!("a chunk of {length} bytes exceeds the limit of {longest}"))),
        };
        let header = ChunkHeader { store: self.store, zone: self.zone, incarnation: self.incarnation, session, id };
        let data: Vec<Bytes> = std::iter::once(header.encode()).chain(pieces).collect();
        let crc = cairn_types::crc::of_pieces(&data);
        let deadline = Instant::now() + self.settings.write_timeout;
        let needle = Arc::new(Needle { session, bytes: data.iter().map(Bytes::len).sum(), data, crc, deadline });
        let mut tried = Vec::new();
        let mut full_in_a_row = 0;
        loop {
            let timeouts_before = self.failures.timeouts();
            let attempt = match server {
                Some(server) => self.attempt_on(self.target_on(server, needle.bytes as u64)?, &needle),
                None => self.attempt_anywhere(&needle, &mut tried).boxed(),
            };
            let (why, backoff) = match tokio::time::timeout_at(deadline, attempt).await {
                Ok(Ok(fid)) => {
                    let locator = NeedleAddress { incarnation: self.incarnation, fid, length, id }.encode();
                    return Ok(Placed { locator, incarnation: self.incarnation });
                }
                Ok(Err(Failed::Fatal(error))) => return Err(error),
                Ok(Err(Failed::Retry { why, backoff, full: no_space })) => {
                    full_in_a_row = if no_space { full_in_a_row + 1 } else { 0 };
                    if full_in_a_row >= FULL_AFTER {
                        return Err(ZoneError::Full(why));
                    }
                    (why, backoff)
                }
                // The backoff exceeds any time that is left, so the write ends below.
                Err(_) => (format!("the write timed out after {:?}", self.settings.write_timeout), Duration::MAX),
            };
            tracing::debug!(%why, "retrying a chunk write");
            let time_left = deadline.saturating_duration_since(Instant::now());
            let has_timed_out = time_left.is_zero() || self.failures.timeouts() != timeouts_before;
            let cause = if has_timed_out { AttemptFailure::TimedOut } else { AttemptFailure::Refused };
            if !should_retry(cause, &why) || time_left <= backoff {
                return Err(ZoneError::Offline(why));
            }
            tokio::time::sleep(backoff).await;
        }
    }

    /// Writes to the best server that the write has not `tried`, and also to the next whenever an attempt is overdue. If
    /// all fail, it writes to a volume of the master's choice.
    async fn attempt_anywhere(self: &Arc<Self>, needle: &Arc<Needle>, tried: &mut Vec<String>) -> Result<Fid, Failed> {
        let mut attempts = FuturesUnordered::new();
        let mut failure = None;
        loop {
            let may_add = attempts.len() < HEDGED_MAX && tried.len() < SERVERS_TRIED_MAX;
            let target = if may_add { self.choose_target(needle.bytes as u64, tried) } else { None };
            let server = target.as_ref().map(|target| target.server.clone());
            if let Some(target) = target {
                tried.push(target.server.clone());
                attempts.push(self.attempt_on(target, needle));
            }
            let result = tokio::select! {
                biased;
                result = attempts.next() => result,
                () = self.avoid_when_overdue(server, needle.bytes) => continue,
            };
            match result {
                Some(Ok(fid)) => {
                    self.discard(attempts, needle.deadline);
                    return Ok(fid);
                }
                Some(Err(Failed::Retry { why, .. })) => tracing::debug!(%why, "trying another volume server"),
                Some(Err(failed)) => failure = Some(failed),
                None => break,
            }
        }
        match failure {
            Some(failed) => Err(failed),
            None => self.attempt(&self.assignments, needle).await,
        }
    }

    /// Returns once a write that has just begun on this server is overdue. Without a server it never returns.
    async fn avoid_when_overdue(&self, server: Option<String>, bytes: usize) {
        let Some(server) = server else { return std::future::pending().await };
        let began = Instant::now();
        // Most writes end during this first sleep, which saves them the comparison of the servers in `overdue_after`.
        tokio::time::sleep(self.settings.slow_after).await;
        tokio::time::sleep_until(began + self.health.overdue_after(&server, Operation::Write, bytes)).await;
        self.avoid_server(&server);
    }

    /// Lets the attempts that lost the race finish, and then deletes their needles. If an attempt were cancelled instead, the
    /// deletion could reach the server before the write.
    fn discard(self: &Arc<Self>, attempts: FuturesUnordered<Attempt>, deadline: Instant) {
        for attempt in attempts {
            let core = self.clone();
            cairn_jobs::spawn_bounded(async move {
                if let Ok(Ok(fid)) = tokio::time::timeout_at(deadline, attempt).await {
                    let _ = core.remove(&[fid]).await;
                }
            });
        }
    }

    fn attempt_on(self: &Arc<Self>, target: Target, needle: &Arc<Needle>) -> Attempt {
        let core = self.clone();
        let needle = needle.clone();
        Box::pin(async move {
            let result = core.attempt(&target.assignments, &needle).await;
            if result.is_err() {
                core.avoid_server(&target.server);
            }
            drop(target);
            result
        })
    }

    async fn attempt(self: &Arc<Self>, assignments: &Arc<Assignments>, needle: &Needle) -> Result<Fid, Failed> {
        // Do not even request a volume from an unverified cluster, because its master might create volumes for the request.
        if let Err(error) = self.may_write_anywhere() {
            return Err(if self.closed.load(Ordering::SeqCst) {
                Failed::Fatal(offline(error))
            } else {
                retry(error.to_string(), BACKOFF)
            });
        }
        let assigned = assignments.take(needle.bytes as u64).await.map_err(|error| match error {
            AssignError::Full(why) => Failed::Retry { why, backoff: BACKOFF, full: true },
            AssignError::Later(why) | AssignError::NoMaster(why) => retry(why, BACKOFF),
        })?;
        let failures = match self.may_write(&assigned).await {
            Ok(failures) => failures,
            // The whole cluster is refused, but another probe may verify it before the deadline.
            Err(ZoneError::Refused(why)) => return Err(retry(why, BACKOFF)),
            Err(error) => {
                assignments.avoid_volume(assigned.volume);
                return Err(retry(error.to_string(), BACKOFF));
            }
        };
        // Never reuse a file ID. After a failed sync, SeaweedFS may compare a retry with the first attempt's unsynced bytes,
        // report it as unchanged, and so acknowledge data that is not on disk.
        let leftover = UnacknowledgedNeedle { core: self, fid: self.new_fid(assigned.volume, needle.session) };
        self.put(assignments, leftover.fid, &assigned, needle).await?;
        self.recheck_after_failure(assignments, leftover.fid, &assigned, &failures).await?;
        // The announcement may have expired if this process was paused.
        self.record_cache.announce(assigned.volume, &[]).await.map_err(|error| retry(error.to_string(), BACKOFF))?;
        Ok(leftover.keep())
    }

    /// Verifies that a synced needle still exists if one of its servers failed during the write. The server may have restarted
    /// without the needle and then completed the sync.
    async fn recheck_after_failure(
        &self,
        assignments: &Assignments,
        fid: Fid,
        assigned: &Assigned,
        failures: &FailureCounts,
    ) -> Result<(), Failed> {
        // Record the needle first, so that every later verification of this volume checks for it.
        self.trust.confirmed(fid);
        if self.failures(&assigned.servers) == *failures {
            return Ok(());
        }
        for server in assigned.servers.iter() {
            let checked = self.check(fid.volume, server, fid, None).await;
            if checked != Checked::There {
                self.trust.forget(&[fid]);
                assignments.avoid_volume(fid.volume);
                return Err(retry(format!("{} failed while {fid} was being written: {checked:?}", server.http), Duration::ZERO));
            }
        }
        Ok(())
    }

    /// Writes one needle and returns once it is durable on all of its volume's servers.
    async fn put(
        self: &Arc<Self>,
        assignments: &Assignments,
        fid: Fid,
        assigned: &Assigned,
        needle: &Needle,
    ) -> Result<(), Failed> {
        let Needle { data, crc, .. } = needle;
        let Some(server) = assigned.servers.first() else {
            return Err(retry(format!("volume {} has no server", fid.volume), BACKOFF));
        };
        // A server that lacks the volume would forward the write to a server of unknown version. `type=replicate` forbids that.
        let skips_sync = assigned.servers.len() == 1 && self.versions.syncs_index(&server.http);
        let no_forwarding = if skips_sync { "&type=replicate" } else { "" };
        let request = self.needle_write(server, fid, no_forwarding, Pieces::new(data.iter().cloned()));
        let permit = self.permit().await.map_err(Failed::Fatal)?;
        let timer = (assigned.servers.len() == 1).then(|| self.health.begin(&server.http, Operation::Write, needle.bytes));
        let response = self.send(server, request).await;
        drop(permit);
        let response = response.map_err(|error| {
            assignments.avoid_server(server);
            retry(error.to_string(), Duration::ZERO)
        })?;
        if response.status != StatusCode::CREATED {
            return Err(rejection(assignments, server, fid.volume, &response));
        }
        // The ETag is the checksum of the stored bytes. It differs if they were truncated, compressed or corrupted.
        let stored = response.header(header::ETAG).map(|tag| tag.trim_matches('"'));
        if stored != Some(format!("{crc:08x}").as_str()) {
            assignments.avoid_volume(fid.volume);
            return Err(retry(format!("{} stored different bytes than were sent (checksum {stored:?})", server.http), BACKOFF));
        }
        let is_synced = self.versions.record(&server.http, response.header(header::SERVER));
        if skips_sync && !is_synced {
            // Older versions acknowledge `type=replicate` even without the volume, so a sync request would not be enough.
            return Err(retry(format!("{} was downgraded", server.http), Duration::ZERO));
        }
        match self.settings.index_sync {
            _ if skips_sync => {}
            IndexSync::BeforeConfirming => self.sync(fid.volume, &assigned.servers).await.map_err(|error| {
                assignments.avoid_volume(fid.volume);
                retry(format!("the index of volume {} was not synced: {error}", fid.volume), Duration::ZERO)
            })?,
            IndexSync::Within(span) => self.sync_within(span, fid.volume, &assigned.servers),
        }
        if let Some(timer) = timer {
            timer.end(true);
        }
        Ok(())
    }
}

/// A needle whose write has not been acknowledged. Dropping the guard, also on cancellation, deletes the needle. If that fails or
/// the write lands later, garbage collection finds the needle by its session (S2).
struct UnacknowledgedNeedle<'a> {
    core: &'a Arc<Core>,
    fid: Fid,
}

impl UnacknowledgedNeedle<'_> {
    fn keep(self) -> Fid {
        let fid = self.fid;
        std::mem::forget(self);
        fid
    }
}

impl Drop for UnacknowledgedNeedle<'_> {
    fn drop(&mut self) {
        let core = self.core.clone();
        let fid = self.fid;
        if tokio::runtime::Handle::try_current().is_ok() {
            cairn_jobs::spawn_bounded(async move {
                let _ = core.remove(&[fid]).await;
            });
        }
    }
}
