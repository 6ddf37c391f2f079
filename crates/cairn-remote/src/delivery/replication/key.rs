//! Makes the replica of one key equal to the source (N4, N5, N7).
//!
//! A change only says that a key needs work. `plan` and `adoption` decide from the key's versions what to send, and this module
//! performs their steps.

use std::collections::HashSet;
use std::sync::Arc;

use cairn_catalog::{Change, QueueUpdate};
use cairn_store::api::{Author, ChangeVersion, ObjectHead, ObjectStore as _, StoreError, VersionChange};
use cairn_types::records::{
    AttributeChange, ChangeRecord, ChangedVersion, Event, ReplicaRecord, ReplicaSample, ReplicationStatus,
};
use cairn_types::{BucketId, VersionId};
use tokio::sync::SemaphorePermit;
use tokio::time::Instant;

use super::adoption::{Adoption, claimed};
use super::compare::{Check, Stored};
use super::destination::{Destination, NULL};
use super::headers::has_metadata;
use super::history::{Kind, OTHER_DATA, Row, candidate, expected_current, is_replaceable};
use super::plan::{Current, Hidden, Rejections, Step, Steps};
use super::upload::{Data, SMALL_BYTES_MAX, Uploaded, part_length};
use super::{FRESH, Replication, Sender, changed, is_gone};
use crate::delivery::attempts::Stalled;
use crate::delivery::counters;
use crate::delivery::worker::{COMMIT_RETRY_DELAY, Outcome, Work};
use crate::{RemoteError, RemoteResult};

/// One attempt for one key.
struct Attempt<'a> {
    sender: &'a Sender<'a>,
    replication: &'a Replication,
    work: &'a Work,
    /// One of the sender's slots. A large upload releases its slot, so that it delays no small upload.
    slot: Option<SemaphorePermit<'a>>,
    /// The sequence number of the row that is being sent, or 0 for a request that concerns the key as a whole.
    at: u64,
    /// The row that this attempt has last made current at the destination.
    written: Option<u64>,
    has_uploaded: bool,
    rejections: Rejections,
}

impl Sender<'_> {
    /// `read` is when the queue was read.
    pub async fn send(&self, bucket: BucketId, read: Instant, work: Work) -> Outcome {
        let slot = self.slots.acquire().await.ok();
        let (is_accepted, stalled) = match self.current(bucket, read).await {
            Ok(replication) => {
                let replication = &*replication;
                let work = &work;
                let mut attempt = Attempt {
                    sender: self,
                    replication,
                    work,
                    slot,
                    at: 0,
                    written: None,
                    has_uploaded: false,
                    rejections: Rejections::new(work.turn),
                };
                let error = Box::pin(attempt.run()).await.err();
                (attempt.has_uploaded, error.map(|error| Stalled { at: attempt.at, error }))
            }
            Err(error) => (false, Some(Stalled { at: 0, error })),
        };
        let finished = if stalled.is_none() { work.changes.iter().map(|change| change.sequence).collect() } else { Vec::new() };
        Outcome { key: work.key, finished, is_accepted, stalled }
    }
}

impl<'a> Attempt<'a> {
    async fn destination(&self) -> RemoteResult<&'a Destination> {
        self.sender.destination(self.replication).await
    }

    async fn run(&mut self) -> RemoteResult<()> {
        if self.work.needs_listing(self.sender.worker.since) || !Box::pin(self.append()).await? {
            Box::pin(self.reconcile()).await?;
        }
        Ok(())
    }

    /// Sends the key's newest rows, and new tags and locks, without reading the destination's versions. Returns `false` if that
    /// is not enough.
    async fn append(&mut self) -> RemoteResult<bool> {
        let replication = self.replication;
        let key = &self.work.key;
        // The closure is a stop condition. Read from the newest row through the first that is neither an unsent version nor a
        // delete marker.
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
        let unknown_before = replication.rules.epoch().max(replication.rules.received_through.unwrap_or(0));
        let Some(mut steps) = Steps::appending(&rows, unknown_before) else { return Ok(false) };
        while let Some((index, step)) = steps.next(&rows) {
            let row = &mut rows[index];
            match step {
                Step::Hide => self.hide(row).await?,
                Step::Upload => self.upload(row).await?,
                Step::Update => {
                    let is_updated = self.update(row).await?;
                    if !is_updated {
                        // The version needs a new replica, so leave the key to `reconcile`.
                        return Ok(false);
                    }
                }
            }
        }
        Ok(true)
    }

    /// Compares all the key's rows with the destination's versions, and sends what is missing.
    async fn reconcile(&mut self) -> RemoteResult<()> {
        // The stop condition never holds, so this reads all the key's rows.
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
            // Matching has kept failing, so go on without it. The requests for the single rows will show which rows are rejected.
            Err(error) if self.work.turn.rejects(0, &error) => {}
            matched => matched?,
        }
        let mut steps = Steps::reconciling(&rows, self.work.retries());
        let sent = Box::pin(self.send_rows(&mut rows, &mut steps)).await;
        if sent.is_ok() {
            return Box::pin(self.restore_current(&mut rows)).await;
        }
        // An older version must not stay current while the next attempt waits. The attempt still reports its first failure.
        if steps.has_hidden_newer(self.written) {
            let failed_at = self.at;
            let _ = Box::pin(self.restore_current(&mut rows)).await;
            self.at = failed_at;
        }
        sent
    }

    async fn send_rows(&mut self, rows: &mut [Row], steps: &mut Steps) -> RemoteResult<()> {
        while let Some((index, mut step)) = steps.next(rows) {
            let (newer, older) = rows.split_at_mut(index);
            let row = &mut older[0];
            if step == Step::Update && !self.update(row).await? {
                step = steps.upload_instead();
            }
            match step {
                Step::Hide => self.hide(row).await?,
                Step::Upload => match self.would_hide(newer).await? {
                    Some(why) => self.fail(row, format!("it would hide a newer version that {why}")).await?,
                    None => self.upload(row).await?,
                },
                Step::Update => {}
            }
        }
        Ok(())
    }

    /// Makes the newest row that the destination should have its current one.
    async fn restore_current(&mut self, rows: &mut [Row]) -> RemoteResult<()> {
        let claimed = claimed(rows);
        let Some(index) = expected_current(rows) else { return Ok(()) };
        let row = &mut rows[index];
        if self.written == Some(row.sequence) {
            return Ok(());
        }
        let Some(version) = row.version() else { return self.hide(row).await };
        self.at = row.sequence;
        let current = match self.destination().await?.head(self.work.key.as_str(), None).await {
            Ok(current) => current,
            Err(error) => return self.rejected(row, error).await,
        };
        if let Some(found) = current.as_ref().map(Stored::of) {
            match Current::of(&found, version, &claimed) {
                Current::Right => return Ok(()),
                Current::Unclaimed if self.adopt_if_equal(row, &found).await? && self.update(row).await? => return Ok(()),
                _ => {}
            }
        }
        self.upload(row).await
    }

    /// Makes each version pending whose replica is gone or altered, so that lifecycle rules wait for it (N4).
    async fn forget_lost(&self, rows: &mut [Row], stored: &[Stored]) -> RemoteResult<()> {
        let key = &self.work.key;
        let stored = Stored::by_id(stored);
        for row in rows {
            let Kind::Covered(version) = &mut row.kind else { continue };
            if self.destination().await?.check(key, version, &stored).await?.is_some_and(Check::is_loss) {
                self.store(row.id, AttributeChange::delete::<ReplicaRecord>()).await?;
                version.replica = None;
                version.receipt = None;
                version.status = ReplicationStatus::Pending;
            }
        }
        Ok(())
    }

    async fn adopt(&self, rows: &mut [Row], stored: &[Stored]) -> RemoteResult<()> {
        let mut adoption = Adoption::new(rows, stored, self.replication.bucket.is_imported(), self.work.retries());
        while let Some((index, found)) = adoption.next(rows) {
            self.adopt_if_equal(&mut rows[index], found).await?;
        }
        Ok(())
    }

    /// Makes a version at the destination the row's replica, if it has the same metadata.
    async fn adopt_if_equal(&self, row: &mut Row, found: &Stored) -> RemoteResult<bool> {
        let key = &self.work.key;
        let object = match self.destination().await?.head(key.as_str(), Some(&found.id)).await {
            // The remote's key may not read versions by their ID.
            Err(RemoteError::Refused(_)) => None,
            object => object?,
        };
        let head = self.replication.head(key, row.id).await?;
        let is_equal = object.zip(head).is_some_and(|(object, head)| has_metadata(&object, &head));
        if is_equal && let Some(version) = row.version_mut() {
            version.adopt(found);
        }
        Ok(is_equal)
    }

    /// Replicates a delete marker.
    async fn hide(&mut self, row: &Row) -> RemoteResult<()> {
        let key = &self.work.key;
        self.at = row.sequence;
        if let Err(error) = self.destination().await?.hide(key.as_str()).await {
            let cause = self.rejections.cause(self.at, error)?;
            let event = Event::DeleteMarker;
            let version = ChangedVersion::Id(row.id);
            let record =
                ChangeRecord { event, version, time: row.time, length: 0, key: key.clone(), etag: None, requester: None };
            self.sender.worker.reject(self.replication.bucket.id, Change { sequence: row.sequence, record }, &cause).await?;
            self.sender.worker.context.add(counters::FAILED, 1);
        }
        self.written = Some(row.sequence);
        Ok(())
    }

    /// Sends a version's tags and lock to its replica. Returns `false` if the version needs a new replica.
    ///
    /// `true` means only that the caller has nothing more to do for this row: the replica was updated, there was nothing to
    /// update, or the update was rejected and the version is now marked as failed.
    async fn update(&mut self, row: &mut Row) -> RemoteResult<bool> {
        let key = &self.work.key;
        let now = self.sender.worker.remotes.now();
        let Some(head) = self.replication.head(key, row.id).await? else { return Ok(true) };
        let Some(id) = row.replica().map(str::to_owned) else { return Ok(true) };
        self.at = row.sequence;
        let destination = self.destination().await?;
        match destination.update(key.as_str(), &id, &head, self.work.has_event(Event::DeleteTags), now).await {
            Ok(true) => self.record(row, &head, Ok(id)).await.map(|()| true),
            // A later change has removed this folder object, so there is nothing to update or to send again.
            Ok(false) if is_replaceable(key, &id) && destination.head(key.as_str(), None).await?.is_none() => {
                self.record(row, &head, Ok(id)).await.map(|()| true)
            }
            Ok(false) => Ok(false),
            // `rejected` either marks the version as failed, which finishes the row, or returns the error to end the attempt.
            Err(error) => self.rejected(row, error).await.map(|()| true),
        }
    }

    /// Sends a version as a new replica.
    async fn upload(&mut self, row: &mut Row) -> RemoteResult<()> {
        self.at = row.sequence;
        match Box::pin(self.transfer(row)).await {
            Ok(Some((head, Uploaded { id, receipt }))) => {
                if let Some(version) = row.version_mut() {
                    version.receipt = self.destination().await?.sealed(version, receipt).await;
                }
                self.written = Some(row.sequence);
                self.has_uploaded = true;
                self.sender.worker.context.advance(counters::BYTES, head.length);
                self.record(row, &head, Ok(id)).await
            }
            Ok(None) => Ok(()),
            Err(RemoteError::Store(error)) if is_gone(&error) => Ok(()),
            Err(error) => self.rejected(row, error).await,
        }
    }

    /// Returns what was sent, and the replica. `None` if the version's tags have changed, and no rule covers it any more.
    async fn transfer(&mut self, row: &Row) -> RemoteResult<Option<(ObjectHead, Uploaded)>> {
        let sender = self.sender;
        let replication = self.replication;
        let key = &self.work.key;
        // After a long wait, `destination` borrows from this.
        let reloaded: Arc<Replication>;
        let mut destination = self.destination().await?;
        let remote = destination.remote.clone();
        let length = row.version().map_or(0, |version| version.length);
        let began = Instant::now();
        // A large upload holds three guards until it ends: its entry in the count of large uploads, its turn under a rate limit,
        // and its memory permit.
        let mut admission = None;
        if length > SMALL_BYTES_MAX {
            let head = replication.store.head_object(replication.request(key, row.id, Some(1))).await?;
            self.slot = None;
            let counted = sender.large.clone();
            // The slow uploads of one bucket must not hold all permits of the remote.
            let turn = if destination.throttle.pacer().is_some() { Some(sender.paced.lock().await) } else { None };
            destination.pace(part_length(&head)).await?;
            let memory = remote.uploads.admit_large(&head).await;
            admission = Some((counted, turn, memory));
        } else {
            destination.pace(length).await?;
        }
        // The waits above can take hours, so the rules and the remote may have changed.
        if admission.is_some() || began.elapsed() > FRESH {
            reloaded = sender.current(replication.bucket.id, Instant::now()).await?;
            destination = sender.destination(&reloaded).await?;
            if reloaded.rules != replication.rules || !Arc::ptr_eq(&destination.remote, &remote) {
                return Err(changed());
            }
        }
        let (head, data) = self.open(row).await?;
        let Some(rule) = replication.rules.rule_for(&candidate(key, &head)) else { return Ok(None) };
        let uploaded = destination.upload(key.as_str(), &head, rule, data, sender.worker.remotes.now()).await?;
        Ok(Some((head, uploaded)))
    }

    async fn open(&self, row: &Row) -> RemoteResult<(ObjectHead, Data)> {
        self.replication.open(&self.sender.worker.remotes, &self.work.key, row.id, 0).await
    }

    /// An upload of an older version hides the destination's current version, which must then be sent again. Returns the reason
    /// if that is impossible. `newer` has the rows that are newer than the version to upload.
    async fn would_hide(&self, newer: &[Row]) -> RemoteResult<Option<String>> {
        let key = &self.work.key;
        let row = match Hidden::among(newer) {
            Hidden::Nothing => return Ok(None),
            Hidden::Replicated(row) => row,
            Hidden::Received(received) => {
                let current = self.destination().await?.head(key.as_str(), None).await?;
                let Some(etag) = current.and_then(|found| Stored::of(&found).etag) else { return Ok(None) };
                let is_origin = self.replication.head(key, received.id).await?.is_some_and(|head| head.etag == etag);
                return Ok(is_origin.then(|| "was written at the destination".to_owned()));
            }
        };
        // Read one byte, to test that the newer version is still readable.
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
        let cause = match self.rejections.cause(self.at, error)? {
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
        let worker = self.sender.worker;
        let key = &self.work.key;
        let epoch = self.replication.rules.epoch();
        let Some(version) = row.version_mut() else { return Ok(()) };
        // Whether the queue's count of failed versions includes this version. A comparison restarts that count from zero.
        let is_counted = version.failure.is_some() && !self.work.is_compared;
        let update = match result {
            Ok(id) => {
                if id != NULL {
                    let sample = ReplicaSample { key: key.clone(), version_id: head.version_id, replica_id: id.clone() };
                    *self.sender.latest.lock() = Some((epoch, sample));
                }
                version.replica = Some(id);
                version.failure = None;
                version.status = ReplicationStatus::Completed;
                version.has_other_data = false;
                is_counted.then_some(QueueUpdate::Recovered)
            }
            Err(cause) => {
                worker.context.add(counters::FAILED, 1);
                let cause = if version.has_other_data { format!("{OTHER_DATA}, and a new one failed: {cause}") } else { cause };
                version.failure = Some(cause);
                version.status = ReplicationStatus::Failed;
                (!is_counted).then_some(QueueUpdate::Failed)
            }
        };
        if update.is_some() {
            worker.update(self.replication.bucket.id, Vec::new(), update).await;
        }
        let digest = candidate(key, head).digest();
        let version_id = version.replica.clone();
        let receipt = version.receipt.filter(|_| version_id.is_some());
        let sent = ReplicaRecord::Sent { epoch, version_id, digest, failure: version.failure.clone(), receipt };
        self.store(head.version_id, AttributeChange::put(&sent)).await
    }

    async fn store(&self, id: VersionId, change: AttributeChange) -> RemoteResult<()> {
        let bucket = self.replication.bucket.id;
        let key = self.work.key.clone();
        let change = VersionChange::Attribute(change);
        // Versioning stays enabled, so no other version can take this ID.
        let request = ChangeVersion { bucket, key, version_id: Some(id), change, expected: None };
        loop {
            match self.replication.store.change_object(Author::REPLICATION, request.clone()).await {
                // Retry only the commit. Otherwise a migrated store, which accepts no writes, would upload this version again and
                // again.
                Err(StoreError::Busy(_) | StoreError::Unavailable(_) | StoreError::OutcomeUnknown(_)) => {
                    tokio::time::sleep(COMMIT_RETRY_DELAY).await;
                }
                Err(error) if !is_gone(&error) => return Err(error.into()),
                _ => return Ok(()),
            }
        }
    }
}
