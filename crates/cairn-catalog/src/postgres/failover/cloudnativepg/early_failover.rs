//! Votes against a lost primary, and keeps this gateway from taking a lease behind a fence (P9, ADR 39).

use std::future::ready;
use std::time::Duration;

use cairn_types::failover::{CompletePrimary, FailoverRecord, Timeline};
use futures::StreamExt as _;
use futures::future::BoxFuture;
use tokio::time::{Instant, sleep};

use super::CloudNativePg;
use super::api::{StoredRecord, promptly};
use super::receivers::{Process, Receiver};
use super::status::Verdict;
use crate::postgres::EarlyFailover;
use crate::postgres::settings::Primary;

/// How often a gateway with a lease notes the WAL receivers.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The pause after an attempt that added no vote. It limits the requests to the API server.
const VOTE_RETRY: Duration = Duration::from_millis(200);

/// What this gateway knows that can rule out a fence while the failover record is unreadable.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    /// This gateway does not vote, and has never found a record.
    is_record_unused: bool,
    /// The record was readable once, so a refusal does not mean that it is unused.
    was_record_read: bool,
    /// The receivers that streamed before the record was last found empty.
    receivers: Vec<Process>,
    checked: Option<Instant>,
    is_vote_logged: bool,
}

fn timeline(primary: &Primary) -> Timeline {
    Timeline { system: primary.instance.system, number: primary.instance.timeline }
}

impl CloudNativePg {
    pub(super) async fn record(&self) -> Result<Option<StoredRecord>, String> {
        let is_required = self.voting_zone.is_some() || self.evidence.lock().was_record_read;
        let stored = self.api.record(is_required).await?;
        let mut evidence = self.evidence.lock();
        evidence.was_record_read |= stored.is_some();
        evidence.is_record_unused = stored.is_none() && !is_required;
        Ok(stored)
    }

    /// Removes votes that are not a fence. Returns the record as it then is.
    async fn without_votes(&self, stored: Option<StoredRecord>) -> Result<FailoverRecord, String> {
        let Some(stored) = stored else { return Ok(FailoverRecord::default()) };
        if stored.record.is_empty() || stored.record.fence().is_some() {
            return Ok(stored.record);
        }
        if !self.api.replace(stored, FailoverRecord::default()).await? {
            return Err("the votes for a failover have just changed".to_owned());
        }
        tracing::info!("the PostgreSQL primary commits; removed the votes for a failover");
        Ok(FailoverRecord::default())
    }

    /// Whether the record has no fence now.
    pub(super) async fn is_unfenced(&self) -> bool {
        self.record().await.is_ok_and(|stored| stored.is_none_or(|stored| stored.record.fence().is_none()))
    }

    /// Fails unless no fence can stand against this primary. Returns whether every lease on its predecessor has ended.
    ///
    /// The gate's driver relies on the order of the reads: the ConfigMap, and then the Lease.
    pub(super) async fn check_fence(&self, primary: &Primary) -> Result<bool, String> {
        self.evidence.lock().checked = None;
        let read = async { Ok::<_, String>((self.record().await?, promptly(self.lease()).await?)) };
        let (record, lease) = match read.await {
            Ok((stored, lease)) => {
                self.void_later_primary(stored.as_ref(), timeline(primary)).await?;
                (self.without_votes(stored).await?, lease)
            }
            Err(_) if self.is_fence_excluded(primary).await => return Ok(false),
            Err(error) => return Err(format!("{error}, and the standbys have reconnected since the last check for a fence")),
        };
        let own = timeline(primary);
        if record.fences(own) {
            return Err(format!(
                "the primary is fenced; if Cairn's operator does not delete the pod {}, delete it",
                record.pod()
            ));
        }
        let was_approved = lease.admit(primary.instance)?;
        let previous = Timeline { number: own.number - 1, ..own };
        Ok(was_approved || record.fences(previous))
    }

    /// Removes the record's [`CompletePrimary`] if it is on a later timeline than `own`. When a former primary resumes its
    /// timeline, the later primary no longer has every commit (P13).
    async fn void_later_primary(&self, stored: Option<&StoredRecord>, own: Timeline) -> Result<(), String> {
        let Some(stored) = stored else { return Ok(()) };
        let recorded = CompletePrimary::read(&stored.annotations());
        if recorded.is_none_or(|recorded| recorded.timeline.number <= own.number) {
            return Ok(());
        }
        let is_stored = self.api.annotate(stored, CompletePrimary::remove).await?;
        if is_stored { Ok(()) } else { Err("the failover record has just changed".to_owned()) }
    }

    /// Whether a fence can be ruled out without reading the record. A fence needs a second voter, which must find every WAL
    /// receiver stopped. A receiver that has streamed since the record was last found empty therefore rules out a fence.
    async fn is_fence_excluded(&self, primary: &Primary) -> bool {
        let known = match &*self.evidence.lock() {
            Evidence { is_record_unused: true, .. } => return true,
            Evidence { receivers, .. } => receivers.clone(),
        };
        let is_known = |receiver| ready(matches!(receiver, Receiver::Streaming(process) if known.contains(&process)));
        self.receivers.query(&self.last_standbys(primary), primary).any(is_known).await
    }

    /// Renews the evidence if that is due. The receivers must be queried before the fences are read.
    pub(super) async fn note_receivers(&self, primary: &Primary) {
        if self.evidence.lock().checked.is_some_and(|checked| checked.elapsed() < CHECK_INTERVAL) {
            return;
        }
        self.evidence.lock().checked = Some(Instant::now());
        let streaming = |receiver| ready(if let Receiver::Streaming(process) = receiver { Some(process) } else { None });
        let receivers: Vec<_> = self.receivers.query(&self.last_standbys(primary), primary).filter_map(streaming).collect().await;
        let Ok(stored) = self.record().await else { return };
        // A fence on an earlier primary leaves no room for votes against this one.
        let Ok(record) = self.without_votes(stored).await else { return };
        if record.fences(timeline(primary)) {
            return;
        }
        let Ok(lease) = promptly(self.lease()).await else { return };
        if lease.admit(primary.instance).is_ok() {
            self.evidence.lock().receivers = receivers;
        }
    }

    /// Returns whether this call added a vote.
    async fn vote_against(&self, primary: &Primary, has_no_leases: BoxFuture<'_, bool>) -> Result<bool, String> {
        let (Some(zone), Some(address)) = (&self.voting_zone, primary.endpoint.address) else { return Ok(false) };
        let (status, stored) = futures::try_join!(self.api.status(), self.record())?;
        let stored =
            stored.ok_or("the ConfigMap for the votes does not exist; run `cairn operator` with --early-failover-cluster")?;
        let standbys = status.standbys(address.ip());
        let may_vote = status.verdict(address.ip()) == Verdict::Confirmed && standbys.len() == status.standby_count();
        let voted = stored.record.with_vote(zone, &status.current_primary, address.ip(), timeline(primary));
        let Some(mut voted) = voted else { return Ok(false) };
        if !may_vote {
            return Ok(false);
        }
        // The order matters: the earlier vote, then the receivers, and last the proof that every lease has lapsed.
        let are_stopped = self.receivers.query(&standbys, primary).all(|receiver| ready(receiver == Receiver::Stopped)).await;
        if !are_stopped {
            return Ok(false);
        }
        // The proof `has_no_leases` also finds the standbys' positions unchanged, so no acknowledged commit lies beyond them
        // (P13).
        if let Some(position) = self.receivers.highest_position(&standbys, primary).await {
            voted.note_position(zone, position);
        }
        if !has_no_leases.await {
            return Ok(false);
        }
        self.api.replace(stored, voted).await
    }
}

impl EarlyFailover for CloudNativePg {
    fn vote<'a>(&'a self, primary: &'a Primary, has_no_leases: BoxFuture<'a, bool>) -> BoxFuture<'a, Result<bool, String>> {
        Box::pin(async move {
            let has_voted = self.vote_against(primary, has_no_leases).await;
            if has_voted != Ok(true) {
                sleep(VOTE_RETRY).await;
            } else if !std::mem::replace(&mut self.evidence.lock().is_vote_logged, true) {
                tracing::warn!(address = ?primary.endpoint.address, "voted to replace the unreachable PostgreSQL primary");
            }
            // Only Cairn's operator acts on the votes, so this call never releases a lock.
            has_voted.map(|_| false)
        })
    }

    /// Leaves the vote in the record, because the first gateway that takes a lease removes all votes.
    fn withdraw(&self) -> BoxFuture<'_, ()> {
        self.evidence.lock().is_vote_logged = false;
        Box::pin(ready(()))
    }
}
