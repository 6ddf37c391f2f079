//! The handle to a catalog. `state/operations.rs` declares the methods that are one command or one query.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use cairn_types::{CatalogTime, StoreFormat};
use tokio::sync::{OwnedRwLockReadGuard, RwLock};
use tokio::time::Instant;

use crate::commit_queue::CommitQueue;
use crate::notes::NoteAccess;
use crate::state::{Command, Outcome, Query, QueryResult};
use crate::{
    Backend, CatalogError, CatalogFuture, CatalogLoad, CatalogResult, Commits, ConfirmedSettings, FormatStatus, Generations,
    Limits, Outage, Submitter, WriteFreeze,
};

/// How long a migration waits for older gateways to stop. One that has just stopped still counts for the time of its lease.
const OLDER_GATEWAYS_WAIT: Duration = Duration::from_secs(8);
const OLDER_GATEWAYS_POLL: Duration = Duration::from_millis(250);

/// The cause in the error of a command during a write freeze.
pub const WRITES_FROZEN: &str = "writes are frozen because the store is being migrated";

/// All metadata, on any [`Backend`]. The crate's documentation states the contract.
///
/// `Machine` is the backend's type. Only code that needs one backend's own methods names it. A reference or an `Arc` to a
/// `Catalog<Machine>` coerces to the plain `Catalog`, which has the operations.
///
/// Methods name their specific variants of [`CatalogError`]. In addition:
///
/// | a method that | may return |
/// |---|---|
/// | does anything | `Busy`, `Unavailable`, `OutcomeUnknown`, `OutOfSpace`, `Corrupt`, `Refused` (an invalid request) |
/// | commits for a [`Submitter`] | `Overloaded` |
/// | takes a bucket | `NoSuchBucket` |
/// | adds data to a bucket | `QuotaExceeded` |
/// | takes a session | `SessionClosed` |
/// | takes new blobs | `QuorumLost` |
/// | takes bucket configuration, extended attributes or a store setting | `UpgradeRequired` |
#[derive(Debug)]
pub struct Catalog<Machine: ?Sized = dyn Backend> {
    /// Commands in progress share this lock. A write freeze holds it exclusively.
    writes: Arc<RwLock<()>>,
    queue: CommitQueue,
    machine: Machine,
}

impl<Machine: Backend> Catalog<Machine> {
    /// Wraps a backend.
    pub fn new(machine: Machine) -> Self {
        Self { queue: CommitQueue::new(machine.client_commits_max()), machine, writes: Arc::default() }
    }

    /// The backend.
    pub fn machine(&self) -> &Machine {
        &self.machine
    }
}

impl<Machine: Backend> Deref for Catalog<Machine> {
    type Target = Catalog;

    fn deref(&self) -> &Catalog {
        self
    }
}

impl Catalog {
    /// The commands that have an author, for a job. An S3 request passes its submitter to [`Commits::new`].
    pub fn commits(&self) -> Commits<'_> {
        Commits::new(self, None)
    }

    /// Access to the typed notes, without a deadline.
    pub fn notes(&self) -> NoteAccess<'_> {
        self.into()
    }

    /// Commits any command. With a submitter, it first waits for its party's turn (M8).
    pub fn submit<'a>(&'a self, command: Command, submitter: Option<&'a Submitter>) -> CatalogFuture<'a, Outcome> {
        let requester = submitter.and_then(|submitter| submitter.requester.clone());
        match admit(&self.writes, &command) {
            Ok(admitted) => self.queue.run(submitter, admitted, move || self.machine.submit(command, requester)),
            Err(error) => Box::pin(std::future::ready(Err(error))),
        }
    }

    /// Runs any query.
    pub fn query(&self, query: Query) -> CatalogFuture<'_, QueryResult> {
        self.machine.query(query)
    }

    /// The limits that this catalog enforces.
    pub fn limits(&self) -> &Limits {
        self.machine.limits()
    }

    /// Whether other processes may write to this catalog. If so, L10 does not hold, and a session that is open at start-up may be
    /// theirs.
    pub fn is_shared(&self) -> bool {
        self.machine.is_shared()
    }

    /// Why the catalog accepts no commits, if only an administrator can end the outage. S3 clients may see the text.
    pub fn outage_cause(&self) -> Option<&'static str> {
        self.machine.outage_cause()
    }

    /// Set while the database has no primary that takes commits promptly. Does no I/O. Only PostgreSQL reports one.
    pub fn outage(&self) -> Option<Outage> {
        self.machine.outage()
    }

    /// Adds this catalog's load to `load`, the sum over the gateway's catalogs.
    pub fn add_load(&self, load: &mut CatalogLoad) {
        self.queue.add_load(load);
        self.machine.add_load(load);
    }

    /// The settings epoch, confirmed at `since` or later (R3). A backend that learns it from heartbeats responds from memory, so
    /// a caller that has changed a setting passes the time of that change.
    pub fn confirm_settings(&self, since: Instant) -> CatalogFuture<'_, ConfirmedSettings> {
        if let Some(settings) = self.machine.confirmed_settings().filter(|settings| settings.confirmed >= since) {
            return Box::pin(std::future::ready(Ok(settings)));
        }
        Box::pin(async move {
            // Taken before the query, whose result may miss a change that is committed while it runs.
            let confirmed = Instant::now();
            let (epoch, time) = futures::try_join!(self.settings_epoch(), self.time())?;
            Ok(ConfirmedSettings { epoch, confirmed, time })
        })
    }

    /// How often the catalog was found to be a copy or to have lost commits, and how much of that an administrator has reviewed
    /// (P5).
    pub fn generations(&self) -> CatalogFuture<'_, Generations> {
        self.machine.generations()
    }

    /// Records that the catalog may be a copy or a restored backup. Cairn deletes nothing by itself until `note_reviewed`.
    pub fn note_restored(&self) -> CatalogFuture<'_, ()> {
        self.machine.note_restored()
    }

    /// Resumes garbage collection after an administrator has reviewed `seen`. A later loss needs another review. Errors:
    /// `Refused` if the catalog has not reached that generation.
    pub fn note_reviewed(&self, seen: Generations) -> CatalogFuture<'_, ()> {
        self.machine.note_reviewed(seen)
    }

    /// Leaves `count` sequence numbers unused (S8). A shared catalog assigns numbers meanwhile, so `count` must be at least 2^31.
    pub fn skip_numbers(&self, count: u64) -> CatalogFuture<'_, ()> {
        self.machine.skip_numbers(count)
    }

    /// Moves catalog time forward to `time`, unless it is later already. Only a migration's target may jump (T1).
    pub fn advance_time(&self, time: CatalogTime) -> CatalogFuture<'_, ()> {
        self.machine.advance_time(time)
    }

    /// Waits for this process's commits in progress, and rejects new ones with `Unavailable` until the guard is dropped. Callers
    /// retry that error. Sessions, leases and notes keep working.
    pub fn freeze_writes(&self) -> CatalogFuture<'_, WriteFreeze> {
        Box::pin(async move {
            let exclusive = Arc::clone(&self.writes).write_owned().await;
            self.machine.settled().await?;
            Ok(WriteFreeze { _exclusive: exclusive })
        })
    }

    /// The store format and the state of the fence.
    pub fn format_status(&self) -> CatalogFuture<'_, FormatStatus> {
        Box::pin(async move { Ok(FormatStatus { format: self.format().await?, fence: self.machine.fence().await? }) })
    }

    /// Raises a catalog that is older than [`StoreFormat::OLDEST`] to that format. Call it before anything else writes (U1).
    /// Errors: [`CatalogError::Refused`] while a gateway of an older release uses the catalog.
    pub fn migrate_format(&self) -> CatalogFuture<'_, ()> {
        Box::pin(async move {
            let format = self.format().await?;
            if format >= StoreFormat::OLDEST {
                return Ok(());
            }
            let deadline = tokio::time::Instant::now() + OLDER_GATEWAYS_WAIT;
            while self.machine.fence().await?.has_older_gateways {
                if tokio::time::Instant::now() > deadline {
                    return Err(CatalogError::Refused(format!(
                        "the store has format {format}, and a gateway of an older release is running on it. Take a backup, stop \
                         all gateways, and start this one again (docs/operations/upgrade.md#older-stores)"
                    )));
                }
                tokio::time::sleep(OLDER_GATEWAYS_POLL).await;
            }
            self.raise_format(StoreFormat::OLDEST).await
        })
    }

    /// Locks out binaries that do not support `format`, waits until their leases have expired, and then raises the store format
    /// (U2). It never lowers the format, and it is idempotent.
    pub fn raise_format(&self, format: StoreFormat) -> CatalogFuture<'_, ()> {
        Box::pin(async move {
            if format > StoreFormat::CURRENT {
                return Err(CatalogError::Refused(format!("this version of Cairn does not support store format {format}")));
            }
            let status = self.format_status().await?;
            if status.format.min(status.fence.oldest_allowed) >= format {
                return Ok(());
            }
            let command = Command::RaiseFormat(format);
            let _admitted = admit(&self.writes, &command)?;
            self.machine.raise_fence(format).await?;
            // A failover that lost acknowledged commits (P5) may have undone the fence during the wait.
            if self.machine.fence().await?.oldest_allowed < format {
                return Err(CatalogError::Unavailable("the catalog lost the fence against older gateways".to_owned()));
            }
            self.machine.submit(command, None).await.map(drop)
        })
    }
}

/// Rejects a command during a write freeze. Otherwise returns a guard that makes a new freeze wait for the command. Sessions,
/// leases and notes are exempt, and get no guard.
fn admit(writes: &Arc<RwLock<()>>, command: &Command) -> CatalogResult<Option<OwnedRwLockReadGuard<()>>> {
    match command {
        Command::OpenSession(_)
        | Command::HeartbeatSession(_)
        | Command::CloseSession(_)
        | Command::CloseSilentSessions(_)
        | Command::TakeLease(_)
        | Command::ReleaseLease(_)
        | Command::SaveNote(_)
        | Command::SaveNoteEntries(_) => Ok(None),
        _ => Arc::clone(writes).try_read_owned().map(Some).map_err(|_| CatalogError::Unavailable(WRITES_FROZEN.to_owned())),
    }
}

/// The error for a response of the wrong variant. It reports a bug, because the state machine always responds with the variant
/// that is named like the request.
pub(crate) fn wrong_variant(method: &str) -> CatalogError {
    CatalogError::Corrupt(format!("the response to {method} has the wrong type"))
}
