//! Makes the replica of one key equal to the source (N4, N5, N7).
//!
//! A change only says that a key needs work. The key's versions say what to send, and in which order.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use cairn_catalog::{Change, QueueUpdate};
use cairn_store::api::{ChangeVersion, ObjectContent, ObjectHead, ObjectStore as _, StoreError, VersionChange};
use cairn_store::encryption::{DataKey, EncryptionMode, WrappingKey};
use cairn_types::records::{
    AttributeChange, ChangeRecord, ChangedVersion, Event, ObjectEncryptionRecord, ReplicaRecord, ReplicaSample, ReplicationStatus,
};
use cairn_types::{BucketId, VersionId};
use tokio::sync::SemaphorePermit;
use tokio::time::Instant;

use super::compare::Stored;
use super::destination::{Destination, NULL, id_of};
use super::headers::has_metadata;
use super::history::{Kind, Row, candidate, expected_current, is_replaceable};
use super::upload::{Data, SMALL_BYTES_MAX, part_length};
use super::{FRESH, Replication, Sender, changed, is_gone};
use crate::delivery::attempts::{Stalled, Turn};
use crate::delivery::counters;
use crate::delivery::worker::{COMMIT_RETRY_DELAY, Outcome, Work};
use crate::{RemoteError, RemoteResult};

/// One attempt for one key.
struct Attempt<'a> {
    sender: &'a Sender<'a>,
    replication: &'a Replication,
    work: &'a Work,
    /// A large upload gives it up, so that it delays no small one.
    slot: Option<SemaphorePermit<'a>>,
    /// The sequence number of the row that is being sent.
    at: u64,
    /// The row that this attempt has last made current at the destination.
    written: Option<u64>,
    has_uploaded: bool,
    has_rejected: bool,
}

impl Sender<'_> {
    /// `read` is when the queue was read.
    pub async fn send(&self, bucket: BucketId, read: Instant, work: Work) -> Outcome {
        let slot = self.slots.acquire().await.ok();
        let (is_accepted, stalled) = match self.current(bucket, read).await {
            Ok(replication) => {
                let (replication, work) = (&*replication, &work);
                let mut attempt = Attempt {
                    sender: self,
                    replication,
                    work,
                    slot,
                    at: 0,
                    written: None,
                    has_uploaded: false,
                    has_rejected: false,
                };
                let error = Box::pin(attempt.run()).await.err();
                (attempt.has_uploaded, error.map(|error| Stalled { at: attempt.at, error }))
            }
            Err(error) => (false, Some(Stalled { at: 0, error })),
        };
        let finished = work.changes.iter().filter(|_| stalled.is_none()).map(|change| change.sequence).collect();
        Outcome { key: work.key, finished, is_accepted, stalled }
    }
}

impl<'a> Attempt<'a> {
    fn has_event(&self, event: Event) -> bool {
        self.work.changes.iter().any(|change| change.record.event == event)
    }

    /// Whether failed versions are sent again.
    fn retries(&self) -> bool {
        self.work.is_compared || self.has_event(Event::RETRY)
    }

    async fn destination(&self) -> RemoteResult<&'a Destination> {
        self.sender.destination(self.replication).await
    }

    async fn run(&mut self) -> RemoteResult<()> {
        let may_be_repeated = self.work.turn != Turn::First
            || self.work.changes.iter().any(|change| change.record.time <= self.sender.worker.since);
        if may_be_repeated || self.retries() || self.has_event(Event::Delete) || !Box::pin(self.append()).await? {
            Box::pin(self.reconcile()).await?;
        }
        Ok(())
    }

    /// Sends the key's newest rows, and new tags and locks, without reading the destination's versions. Returns `false` if that
    /// is not enough.
    async fn append(&mut self) -> RemoteResult<bool> {
        let (replication, key) = (self.replication, &self.work.key);
        let mut rows = replication.rows(key, |row| !row.is_unsent() && !matches!(row.kind, Kind::Marker { .. })).await?;
        let mut known: HashSet<VersionId> = rows.iter().map(|row| row.id).collect();
        for id in self.work.changes.iter().filter_map(|change| change.version_id(replication.bucket.id)) {
            if known.insert(id)
                && let Some(head) = replication.head(key, id).await?
            {
                let row = replication.row_of(key, &head);
                if row.is_unsent() {
                    return Ok(false);
                }
                rows.push(row);
            }
        }
        // The destination may have a version that is older than the epoch.
        if rows.iter().any(|row| row.is_unsent() && row.sequence < replication.rules.epoch()) {
            return Ok(false);
        }
        let mut is_hidden = false;
        for row in rows.iter_mut().rev() {
            if row.kind == (Kind::Marker { is_covered: true }) && !is_hidden {
                self.hide(row).await?;
                is_hidden = true;
            } else if row.is_unsent() {
                self.upload(row).await?;
                is_hidden = false;
            } else if row.version().is_some_and(|one| one.status == ReplicationStatus::Pending) && !self.update(row).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Compares all the key's rows with the destination's versions, and sends what is missing.
    async fn reconcile(&mut self) -> RemoteResult<()> {
        let mut rows = self.replication.rows(&self.work.key, |_| false).await?;
        if !rows.iter().any(Row::is_covered) {
            return Ok(());
        }
        self.at = 0;
        let matched = async {
            let stored = self.destination().await?.versions(&self.work.key, &rows).await?;
            self.forget_lost(&mut rows, &stored).await?;
            self.adopt(&mut rows, &stored).await
        };
        match matched.await {
            // The requests for each row will show what is rejected.
            Err(error) if self.work.turn.rejects(0, &error) => {}
            matched => matched?,
        }
        let newest_sent = rows.iter().find(|row| row.replica().is_some()).map_or(0, |row| row.sequence);
        let sent = Box::pin(self.send_rows(&mut rows, newest_sent)).await;
        // An older version must not stay current while the next attempt waits.
        if sent.is_ok() || self.written.is_some_and(|written| written < newest_sent) {
            let at = self.at;
            let restored = Box::pin(self.restore_current(&mut rows)).await;
            self.at = if sent.is_ok() { self.at } else { at };
            return sent.and(restored);
        }
        sent
    }

    async fn send_rows(&mut self, rows: &mut [Row], newest_sent: u64) -> RemoteResult<()> {
        let mut is_hidden = false;
        for index in (0..rows.len()).rev() {
            let is_outstanding =
                |status| status == ReplicationStatus::Pending || (status == ReplicationStatus::Failed && self.retries());
            match &rows[index].kind {
                Kind::Marker { is_covered: true } if rows[index].sequence > newest_sent && !is_hidden => {
                    self.hide(&rows[index]).await?;
                    is_hidden = true;
                }
                Kind::Covered(version) if is_outstanding(version.status) => {
                    if version.replica.is_some() && self.update(&mut rows[index]).await? {
                        continue;
                    }
                    let (newer, older) = rows.split_at_mut(index);
                    match self.would_hide(newer).await? {
                        Some(why) => self.fail(&mut older[0], format!("it would hide a newer version that {why}")).await?,
                        None => self.upload(&mut older[0]).await?,
                    }
                    is_hidden = false;
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Makes the newest row that the destination should have its current one.
    async fn restore_current(&mut self, rows: &mut [Row]) -> RemoteResult<()> {
        let claimed: HashSet<String> = rows.iter().filter_map(Row::replica).map(str::to_owned).collect();
        let Some(row) = expected_current(rows).map(|index| &mut rows[index]).filter(|row| Some(row.sequence) != self.written)
        else {
            return Ok(());
        };
        let Some(version) = row.version() else { return self.hide(row).await };
        self.at = row.sequence;
        let current = match self.destination().await?.head(self.work.key.as_str(), None).await {
            Ok(current) => current,
            Err(error) => return self.rejected(row, error).await,
        };
        if let Some(current) = current {
            let stored = Stored::of(&current);
            if Some(&stored.id) == version.replica.as_ref() && stored.length == version.length {
                return Ok(());
            }
            // An earlier attempt may have sent it again already.
            if !claimed.contains(&stored.id) && stored.has_data_of(version) && self.has_metadata(row, id_of(&current)).await? {
                row.version_mut().into_iter().for_each(|version| version.replica = Some(stored.id.clone()));
                if self.update(row).await? {
                    return Ok(());
                }
            }
        }
        self.upload(row).await
    }

    /// Makes each version pending whose replica is gone, so that lifecycle rules wait for it (N4).
    async fn forget_lost(&self, rows: &mut [Row], stored: &[Stored]) -> RemoteResult<()> {
        let (key, stored) = (&self.work.key, Stored::by_id(stored));
        for row in rows {
            let Kind::Covered(version) = &mut row.kind else { continue };
            if self.destination().await?.loss(key, version, &stored).await?.is_some() {
                self.store(row.id, AttributeChange::delete::<ReplicaRecord>()).await?;
                (version.replica, version.status) = (None, ReplicationStatus::Pending);
            }
        }
        Ok(())
    }

    /// Finds the replicas that the catalog does not know: those of an earlier epoch, an import, or a request that timed out.
    async fn adopt(&self, rows: &mut [Row], stored: &[Stored]) -> RemoteResult<()> {
        let (by_id, is_imported) = (Stored::by_id(stored), self.replication.bucket.is_imported());
        let mut claimed: HashSet<String> = rows.iter().filter_map(Row::replica).map(str::to_owned).collect();
        let is_wanted = |row: &Row| row.is_unsent() || (self.retries() && row.version().is_some_and(|one| one.replica.is_none()));
        for row in rows.iter_mut().filter(|row| is_wanted(row)) {
            let (own, Kind::Covered(version)) = (row.id.to_string(), &mut row.kind) else { continue };
            let original = by_id.get(&*own).filter(|found| is_imported && found.has_data_of(version));
            let earlier = version.earlier_replica.as_deref().and_then(|id| by_id.get(id));
            // Another server can have issued the same ID, and a write can replace a `null` version.
            let earlier = earlier.filter(|found| {
                found.has_data_of(version) || (found.id != NULL && !version.has_md5 && found.length == version.length)
            });
            version.replica = earlier.or(original).map(|found| found.id.clone()).filter(|id| claimed.insert(id.clone()));
        }
        // For each ETag, the positions of the unclaimed versions that have it, newest first.
        let mut unclaimed: HashMap<String, Vec<usize>> = HashMap::new();
        for (index, found) in stored.iter().enumerate().filter(|(_, found)| !claimed.contains(&found.id)) {
            found.etag.into_iter().for_each(|etag| unclaimed.entry(etag.to_string()).or_default().push(index));
        }
        let positions: HashMap<&str, usize> = stored.iter().enumerate().map(|(index, found)| (&*found.id, index)).collect();
        let mut previous = stored.len();
        for row in rows.iter_mut().rev() {
            if let Some(version) = row.version().filter(|_| is_wanted(row))
                && let Some(candidates) = unclaimed.get_mut(&version.etag.to_string())
            {
                // A replica is newer than that of the previous version.
                candidates.truncate(candidates.partition_point(|index| *index < previous));
                if let Some(found) = candidates.last().map(|index| &stored[*index]).filter(|found| found.has_data_of(version))
                    && self.has_metadata(row, &found.id).await?
                {
                    row.version_mut().into_iter().for_each(|version| version.replica = Some(found.id.clone()));
                }
            }
            previous = previous.min(row.replica().and_then(|id| positions.get(id).copied()).unwrap_or(usize::MAX));
        }
        Ok(())
    }

    async fn has_metadata(&self, row: &Row, replica: &str) -> RemoteResult<bool> {
        let key = &self.work.key;
        let object = match self.destination().await?.head(key.as_str(), Some(replica)).await {
            // The remote's key may not read versions by their ID.
            Err(RemoteError::Refused(_)) => None,
            found => found?,
        };
        Ok(object.zip(self.replication.head(key, row.id).await?).is_some_and(|(object, head)| has_metadata(&object, &head)))
    }

    /// The cause, if an error means that the row's change is rejected (N7). Any other error ends the attempt.
    fn verdict(&mut self, error: RemoteError) -> RemoteResult<RemoteError> {
        let is_certain =
            matches!(error, RemoteError::Untransferable(_) | RemoteError::Store(StoreError::Key(_) | StoreError::Corrupt(_)));
        // A final attempt rejects the change that has kept failing, and the later ones that are refused too.
        let has_kept_failing = if self.has_rejected {
            matches!(error, RemoteError::Refused(_))
        } else {
            self.work.turn.rejects(self.at, &error) || self.work.turn.rejects(0, &error)
        };
        self.has_rejected |= has_kept_failing && !is_certain;
        if is_certain || has_kept_failing { Ok(error) } else { Err(error) }
    }

    /// Replicates a delete marker.
    async fn hide(&mut self, row: &Row) -> RemoteResult<()> {
        let key = &self.work.key;
        self.at = row.sequence;
        if let Err(error) = self.destination().await?.hide(key.as_str()).await {
            let cause = self.verdict(error)?;
            let (event, version) = (Event::DeleteMarker, ChangedVersion::Id(row.id));
            let record =
                ChangeRecord { event, version, time: row.time, length: 0, key: key.clone(), etag: None, requester: None };
            self.sender.worker.reject(self.replication.bucket.id, Change { sequence: row.sequence, record }, &cause).await?;
            self.sender.worker.context.add(counters::FAILED, 1);
        }
        self.written = Some(row.sequence);
        Ok(())
    }

    /// Sends a version's tags and lock to its replica. Returns `false` if it needs a new replica.
    async fn update(&mut self, row: &mut Row) -> RemoteResult<bool> {
        let (key, now) = (&self.work.key, self.sender.worker.remotes.now());
        let (Some(head), Some(id)) = (self.replication.head(key, row.id).await?, row.replica().map(str::to_owned)) else {
            return Ok(true);
        };
        self.at = row.sequence;
        let destination = self.destination().await?;
        match destination.update((key.as_str(), &id), &head, self.has_event(Event::DeleteTags), now).await {
            Ok(true) => self.record(row, &head, Ok(id)).await.map(|()| true),
            // A later version has replaced this folder object.
            Ok(false) if is_replaceable(key, &id) && destination.head(key.as_str(), None).await?.is_none() => {
                self.record(row, &head, Ok(id)).await.map(|()| true)
            }
            Ok(false) => Ok(false),
            Err(error) => self.rejected(row, error).await.map(|()| true),
        }
    }

    /// Sends a version as a new replica.
    async fn upload(&mut self, row: &mut Row) -> RemoteResult<()> {
        self.at = row.sequence;
        match Box::pin(self.transfer(row)).await {
            Ok(Some((head, id))) => {
                (self.written, self.has_uploaded) = (Some(row.sequence), true);
                self.sender.worker.context.advance(counters::BYTES, head.length);
                self.record(row, &head, Ok(id)).await
            }
            Ok(None) => Ok(()),
            Err(RemoteError::Store(error)) if is_gone(&error) => Ok(()),
            Err(error) => self.rejected(row, error).await,
        }
    }

    /// Returns what was sent, and the replica's ID. `None` if the version's tags have changed, and no rule covers it any more.
    async fn transfer(&mut self, row: &Row) -> RemoteResult<Option<(ObjectHead, String)>> {
        let (sender, replication, key) = (self.sender, self.replication, &self.work.key);
        let (mut destination, fresh) = (self.destination().await?, &mut None);
        let remote = destination.remote.clone();
        let (length, began) = (row.version().map_or(0, |version| version.length), Instant::now());
        let mut permit = None;
        if length > SMALL_BYTES_MAX {
            let head = replication.store.head_object(replication.request(key, row.id, Some(1))).await?;
            self.slot = None;
            let counted = sender.large.clone();
            // The slow uploads of one bucket must not hold all permits of the remote.
            let turn = if destination.throttle.pacer().is_some() { Some(sender.paced.lock().await) } else { None };
            destination.pace(part_length(&head)).await?;
            permit = Some((counted, turn, remote.uploads.admit_large(&head).await));
        } else {
            destination.pace(length).await?;
        }
        // That can take hours.
        if permit.is_some() || began.elapsed() > FRESH {
            let current: &Arc<Replication> = fresh.insert(sender.current(replication.bucket.id, Instant::now()).await?);
            destination = sender.destination(current).await?;
            if current.rules != replication.rules || !Arc::ptr_eq(&destination.remote, &remote) {
                return Err(changed());
            }
        }
        let (head, data) = self.open(row).await?;
        let Some(rule) = replication.rules.rule_for(&candidate(key, &head)) else { return Ok(None) };
        let id = destination.upload(key.as_str(), &head, rule, data, sender.worker.remotes.now()).await?;
        Ok(Some((head, id)))
    }

    async fn open(&self, row: &Row) -> RemoteResult<(ObjectHead, Data)> {
        let opened = self.replication.store.get_object(self.replication.request(&self.work.key, row.id, Some(1))).await?;
        let content = match (opened.content, opened.head.metadata.attributes.get::<ObjectEncryptionRecord>()?) {
            (_, Some(ObjectEncryptionRecord { mode: EncryptionMode::Customer, .. })) => {
                return Err(RemoteError::Untransferable("it is encrypted with a customer's key (SSE-C)".to_owned()));
            }
            (ObjectContent::Encrypted(content), Some(record)) => {
                let keys = WrappingKey::Managed(self.sender.worker.remotes.objects.key_service());
                content.decrypt(DataKey::open(record, keys).await?)?
            }
            (content, _) => content,
        };
        let data = Data::new(content.stream(0..opened.head.length));
        Ok((opened.head, data))
    }

    /// S3 can add a version only on top, so the current one of the `newer` rows must follow it again. Says why it cannot.
    async fn would_hide(&self, newer: &[Row]) -> RemoteResult<Option<String>> {
        let (key, current) = (&self.work.key, expected_current(newer).map(|index| &newer[index]));
        if let Some(received) = newer.iter().find(|row| row.kind == Kind::Received).filter(|_| current.is_none()) {
            let there = self.destination().await?.head(key.as_str(), None).await?.and_then(|found| Stored::of(&found).etag);
            let is_origin = there.is_some() && there == self.replication.head(key, received.id).await?.map(|head| head.etag);
            return Ok(is_origin.then(|| "was written at the destination".to_owned()));
        }
        let Some(row) = current.filter(|row| row.version().is_some()) else { return Ok(None) };
        let read = async {
            let (head, mut data) = self.open(row).await?;
            data.take(head.length.min(1)).await
        };
        match read.await {
            Err(RemoteError::Store(error @ (StoreError::Key(_) | StoreError::Corrupt(_)))) => {
                Ok(Some(format!("cannot be sent again: {error}")))
            }
            // The deletion of that version is another change of the key.
            Err(RemoteError::Store(error)) if is_gone(&error) => Ok(None),
            read => read.map(|_| None),
        }
    }

    async fn rejected(&mut self, row: &mut Row, error: RemoteError) -> RemoteResult<()> {
        let cause = match self.verdict(error)? {
            RemoteError::Store(error) => error.to_string(),
            other => other.to_string(),
        };
        self.fail(row, cause).await
    }

    async fn fail(&self, row: &mut Row, cause: String) -> RemoteResult<()> {
        match self.replication.head(&self.work.key, row.id).await? {
            Some(head) => self.record(row, &head, Err(cause)).await,
            None => Ok(()),
        }
    }

    /// Stores in a version the ID of its replica, or the cause of its failure.
    async fn record(&self, row: &mut Row, head: &ObjectHead, result: Result<String, String>) -> RemoteResult<()> {
        let (worker, key, epoch) = (self.sender.worker, &self.work.key, self.replication.rules.epoch());
        let Some(version) = row.version_mut() else { return Ok(()) };
        // A comparison counts the failures from zero.
        let is_counted = version.failure.is_some() && !self.work.is_compared;
        let update = match result {
            Ok(id) => {
                if id != NULL {
                    let sample = ReplicaSample { key: key.clone(), version_id: head.version_id, replica_id: id.clone() };
                    *self.sender.latest.lock() = Some((epoch, sample));
                }
                (version.replica, version.failure, version.status) = (Some(id), None, ReplicationStatus::Completed);
                is_counted.then_some(QueueUpdate::Recovered)
            }
            Err(cause) => {
                worker.context.add(counters::FAILED, 1);
                (version.failure, version.status) = (Some(cause), ReplicationStatus::Failed);
                (!is_counted).then_some(QueueUpdate::Failed)
            }
        };
        if update.is_some() {
            worker.update(self.replication.bucket.id, Vec::new(), update).await;
        }
        let (version_id, failure) = (version.replica.clone(), version.failure.clone());
        let state = ReplicaRecord::Sent { epoch, version_id, digest: candidate(key, head).digest(), failure };
        self.store(head.version_id, AttributeChange::put(&state)).await
    }

    async fn store(&self, id: VersionId, change: AttributeChange) -> RemoteResult<()> {
        let (bucket, key, change) = (self.replication.bucket.id, self.work.key.clone(), VersionChange::Attribute(change));
        // Versioning stays enabled, so no other version can take this ID.
        let request = ChangeVersion { bucket, key, version_id: Some(id), change, expected: None };
        loop {
            match self.replication.store.change_object(request.clone()).await {
                // A store that was migrated accepts no writes, and must not upload this version again and again.
                Err(StoreError::Busy(_) | StoreError::Unavailable(_) | StoreError::OutcomeUnknown(_)) => {
                    tokio::time::sleep(COMMIT_RETRY_DELAY).await;
                }
                Err(error) if !is_gone(&error) => return Err(error.into()),
                _ => return Ok(()),
            }
        }
    }
}
