//! Migrates a store to another deployment while it serves, and then freezes it.
//!
//! Both stores have the same rows (ADR 13). Each pass merges their tables and makes the target's rows equal to the source's.
//! Chunks keep their ids and are verified as they are read; only their locators differ. An interrupted pass does no harm, because
//! the next one compares again. While clients write, each pass copies the latest changes. The last passes run under a write
//! freeze, and the migration is complete when a pass finds no difference.
//!
//! A target may hold the blobs of an earlier run, also from a copy of the store. Each run compares their bytes once (S9).
//!
//! Meanwhile the target serves no clients and runs no background jobs, which would treat half-copied data as garbage.

mod blobs;
mod state;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::notes::{MIGRATION, MigrationMark};
use cairn_catalog::state::{Table, tables};
use cairn_catalog::{
    AssignedNumbers, CatalogError, CloseSilentSessions, Generations, ImportRows, ImportedRow, ListRows, WriteFreeze,
};
use cairn_replica::WriterSession;
use cairn_replica::catalog_port::PortError;
use cairn_replica::transfer::TransferError;
use cairn_store::Store;
use cairn_store::api::StoreError;
use cairn_store::encryption::migrated_setting;
use cairn_store::losses::{Condition, Losses};
use cairn_store::secrets::SecretError;
use cairn_types::codec::{DecodeError, Record};
use cairn_types::records::{AccessKeyRecord, InlineId, UsageRecord};
use cairn_types::{BucketId, SessionId};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use self::blobs::{Compared, Verified};
pub use self::state::{MigrationState, clear_migration_state, moved};

/// The page size for rows.
const PAGE: u32 = 1000;
/// The maximum rows and bytes in one commit to the target.
pub(crate) const COMMIT_ROWS_MAX: usize = 500;
pub(crate) const COMMIT_BYTES_MAX: usize = 1024 * 1024;
/// The interval between passes while clients write.
const PASS_INTERVAL: Duration = Duration::from_secs(5);
/// The delay before a retry.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// The maximum number of passes under the write freeze. The first copies the remaining changes and the second finds no
/// difference, so reaching this limit is a bug.
const LAST_PASSES_MAX: u32 = 4;
/// The maximum duration of the write freeze, after which the cutover is abandoned. Waiting requests fail earlier, at their own
/// deadlines.
const FREEZE_MAX: Duration = Duration::from_secs(600);
/// The margin by which the target's counters are raised above the source's. It covers numbers that the target assigns meanwhile.
const NUMBERS_MARGIN: u64 = 1 << 20;

/// Why a pass failed or a migration was refused.
#[derive(Debug, thiserror::Error)]
pub enum MigrationError {
    /// A catalog call failed.
    #[error("the {0} store's catalog: {1}")]
    Catalog(Side, CatalogError),
    /// A row cannot be decoded.
    #[error(transparent)]
    Row(#[from] DecodeError),
    /// A chunk could not be copied.
    #[error(transparent)]
    Chunk(#[from] TransferError),
    /// An access key's secret cannot be decrypted.
    #[error(transparent)]
    Secret(#[from] SecretError),
    /// The target has no open session.
    #[error("the target store does not accept writes yet: {0}")]
    NotReady(StoreError),
    /// The target could not be raised to the source's store format.
    #[error("cannot give the target the source's store format: {0}")]
    Format(StoreError),
    /// The migration was refused for this reason.
    #[error("{0}")]
    Refused(String),
}

/// One of the two stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    /// The source.
    Source,
    /// The target.
    Target,
}

impl std::fmt::Display for Side {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(match self {
            Self::Source => "source",
            Self::Target => "target",
        })
    }
}

/// The phase of a migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MigrationPhase {
    /// The first pass copies everything.
    Copying,
    /// Everything has been copied once, and further passes copy the changes.
    Following,
    /// Writes are frozen while the rest is copied and compared.
    Ending,
    /// The stores are equal, and the source accepts no more writes.
    Done,
}

/// The progress or result of a migration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MigrationReport {
    /// The current phase.
    pub step: MigrationPhase,
    /// The number of completed passes.
    pub passes: u64,
    /// The number of rows that the current pass has compared.
    pub rows_compared: u64,
    /// The number of rows changed in the target by all passes.
    pub rows_changed: u64,
    /// The number of rows that the last completed pass changed.
    pub rows_changed_last: u64,
    /// The duration of the last completed pass.
    pub pass_took: Duration,
    /// The number of copied blobs.
    pub blobs_copied: u64,
    /// Their total size in bytes.
    pub bytes_copied: u64,
    /// The duration of the write freeze.
    pub frozen_for: Duration,
    /// The error that currently blocks progress, if any.
    pub problem: Option<String>,
}

/// A migration from one store to another.
pub struct StoreMigration {
    from: Arc<Store>,
    to: Arc<Store>,
    report: Mutex<MigrationReport>,
    /// Whether the cutover has been requested.
    ending: watch::Sender<bool>,
    /// This run's claim on the target: the revision of the target's migration mark that `begin` saved. A later run takes the
    /// target over by saving a new revision.
    claim: AtomicU64,
    verified: Mutex<Verified>,
}

impl StoreMigration {
    /// Prepares a migration. `to` must serve no clients and run no background jobs ([`cairn_store::StoreConfig::runs_jobs`]).
    #[must_use]
    pub fn new(from: Arc<Store>, to: Arc<Store>) -> Arc<Self> {
        let report = MigrationReport {
            step: MigrationPhase::Copying,
            passes: 0,
            rows_compared: 0,
            rows_changed: 0,
            rows_changed_last: 0,
            pass_took: Duration::ZERO,
            blobs_copied: 0,
            bytes_copied: 0,
            frozen_for: Duration::ZERO,
            problem: None,
        };
        let ending = watch::Sender::new(false);
        Arc::new(Self { from, to, report: Mutex::new(report), ending, claim: AtomicU64::new(0), verified: Mutex::default() })
    }

    /// The current progress.
    #[must_use]
    pub fn report(&self) -> MigrationReport {
        self.report.lock().clone()
    }

    /// Requests the cutover: the rest is copied under a write freeze, and the source then accepts no more writes.
    pub fn end(&self) {
        // Clear the last error. Otherwise the caller could not tell a second failure from the first, and would wait forever.
        self.report.lock().problem = None;
        self.ending.send_replace(true);
    }

    /// Marks the target as being filled from the store `name`, so that no gateway serves it. Ends any earlier run to that target.
    ///
    /// # Errors
    /// [`MigrationError::Refused`] if the target holds data from elsewhere.
    pub async fn begin(&self, name: &str) -> Result<(), MigrationError> {
        let catalog = self.to.storage().catalog();
        let target_error = |error| MigrationError::Catalog(Side::Target, error);
        let is_empty = async |table| {
            let page = catalog.rows(ListRows { table, after: None, limit: 1 }).await;
            page.map(|page| page.rows.is_empty()).map_err(target_error)
        };
        let generations = self.generations().await?;
        let mark = MigrationMark::Filling(name.to_owned());
        let (revision, found) = MIGRATION.load(catalog).await.map_err(target_error)?;
        for table in [tables::TENANTS, tables::ACCOUNTS, tables::BUCKETS, tables::CURRENT] {
            if found.as_ref() != Some(&mark) && !is_empty(table).await? {
                return Err(MigrationError::Refused(
                    "the target store is not empty, and its contents did not come from this store. Nothing was changed."
                        .to_owned(),
                ));
            }
        }
        if !MIGRATION.save(catalog, revision, &mark).await.map_err(target_error)? {
            return Err(MigrationError::Refused(
                "another migration is filling the target store. Nothing was changed.".to_owned(),
            ));
        }
        self.claim.store(revision + 1, Ordering::Relaxed);
        // Open this run's session, and close all others. An earlier run can then commit nothing, because it checks its claim
        // before it uses a new session (S2).
        self.session().await?;
        let own = self.to.own_sessions();
        for (session, _) in catalog.sessions().await.map_err(target_error)?.open {
            if !own.contains(&session) {
                catalog.close_session(session).await.map_err(target_error)?;
            }
        }
        let verified = Verified::new(generations, is_empty(tables::BLOBS).await?);
        *self.verified.lock() = verified;
        Ok(())
    }

    /// Returns the source's generations, or an error if the source is a PostgreSQL catalog that awaits a review. Such a catalog
    /// may have lost the records of data that only its own zones have (B12). An embedded catalog is copied with its zones, and
    /// passes the review on to the target.
    async fn source_generations(&self) -> Result<Generations, MigrationError> {
        let catalog = self.from.storage().catalog();
        let generations = catalog.generations().await.map_err(|error| MigrationError::Catalog(Side::Source, error))?;
        if catalog.is_shared() && generations.has_unreviewed_loss() {
            return Err(MigrationError::Refused(
                "the source's catalog may have lost commits, and that has not been reviewed: see `cairn admin catalog status` \
                 first. Nothing was changed."
                    .to_owned(),
            ));
        }
        Ok(generations)
    }

    /// The generations of the source and of the target.
    async fn generations(&self) -> Result<[i64; 2], MigrationError> {
        let target = self.to.storage().catalog().generations().await;
        let target = target.map_err(|error| MigrationError::Catalog(Side::Target, error))?;
        Ok([self.source_generations().await?.now, target.now])
    }

    /// Fails once another run has claimed the target, for example from a copy of this store.
    async fn check_claim(&self) -> Result<(), MigrationError> {
        let loaded = self.to.storage().with_retries(|catalog| MIGRATION.load(catalog)).await;
        if loaded.map_err(|error| MigrationError::Catalog(Side::Target, error))?.0 == self.claim.load(Ordering::Relaxed) {
            return Ok(());
        }
        Err(MigrationError::Refused(
            "another migration has taken over the target store. Stop one of the two with `cairn admin migrate stop`, and start \
             the right one again"
                .to_owned(),
        ))
    }

    /// Runs until the migration is complete or stopped, and returns whether it is complete. Errors are retried and shown in the
    /// report. Once the stores are equal, the cutover finishes even if `stop` is set.
    pub async fn run(&self, mut stop: watch::Receiver<bool>) -> bool {
        let freeze = tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => return false,
            freeze = self.run_until_cutover() => freeze,
        };
        let began = Instant::now();
        // The freeze lasts for the rest of this process, whatever happens next.
        self.from.keep_frozen(freeze);
        // The source is marked first, so that both stores are never served at once. A lost response may hide a success, so writes
        // stay frozen until the outcome is known.
        self.mark_source(MigrationMark::Migrated).await;
        if !self.release_target().await {
            self.report_error(&MigrationError::Refused(
                "another migration took over the target store during the cutover. Restart this gateway with --serve-migrated, \
                 and migrate again"
                    .to_owned(),
            ));
            return false;
        }
        let mut report = self.report.lock();
        report.frozen_for += began.elapsed();
        report.step = MigrationPhase::Done;
        report.problem = None;
        true
    }

    async fn mark_source(&self, mark: MigrationMark) {
        while let Err(error) = MIGRATION.update(self.from.storage().catalog(), |_| Some(mark.clone())).await {
            self.report_error(&MigrationError::Catalog(Side::Source, error));
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Lets gateways serve the target, and returns whether this run still had its claim.
    async fn release_target(&self) -> bool {
        let catalog = self.to.storage().catalog();
        let claim = self.claim.load(Ordering::Relaxed);
        loop {
            // An earlier attempt may have succeeded although its response was lost, so read the mark back to learn the outcome.
            let saved = MIGRATION.save(catalog, claim, &MigrationMark::Clear).await;
            match saved.and(MIGRATION.load(catalog).await) {
                Ok((revision, mark)) => return revision == claim + 1 && mark == Some(MigrationMark::Clear),
                Err(error) => self.report_error(&MigrationError::Catalog(Side::Target, error)),
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn run_until_cutover(&self) -> WriteFreeze {
        let mut ending = self.ending.subscribe();
        loop {
            match self.pass().await {
                Ok(()) => self.report.lock().problem = None,
                Err(error) => {
                    self.report_error(&error);
                    tokio::time::sleep(RETRY_DELAY).await;
                    continue;
                }
            }
            if *ending.borrow_and_update() {
                let ended = self.freeze_and_converge().await;
                // After a failure, clients continue and the administrator must request the cutover again.
                match ended {
                    Ok(freeze) => return freeze,
                    Err(error) => {
                        self.ending.send_replace(false);
                        self.report_error(&error);
                    }
                }
            }
            self.report.lock().step = MigrationPhase::Following;
            tokio::select! {
                _ = ending.wait_for(|ending| *ending) => {}
                () = tokio::time::sleep(PASS_INTERVAL) => {}
            }
        }
    }

    fn report_error(&self, error: &MigrationError) {
        tracing::warn!(%error, "the migration is blocked");
        self.report.lock().problem = Some(error.to_string());
    }

    /// Freezes writes and makes the target equal to the source. After an error, writes resume.
    async fn freeze_and_converge(&self) -> Result<WriteFreeze, MigrationError> {
        let catalog = self.from.storage().catalog();
        let source_error = |error| MigrationError::Catalog(Side::Source, error);
        let took = self.report.lock().pass_took;
        if took > FREEZE_MAX / 2 {
            return Err(MigrationError::Refused(format!(
                "comparing all rows took {} s, and writes would be frozen for twice as long; the limit is {} s",
                took.as_secs(),
                FREEZE_MAX.as_secs()
            )));
        }
        if catalog.is_shared() {
            // The garbage collector may take minutes to close the expired session of a gateway that crashed.
            let silent_for = self.from.storage().config().session_silence_max;
            catalog.close_silent_sessions(CloseSilentSessions { silent_for }).await.map_err(source_error)?;
        }
        let began = Instant::now();
        let freeze = catalog.freeze_writes().await.map_err(source_error)?;
        self.report.lock().step = MigrationPhase::Ending;
        // From here on no gateway can open a session, and every gateway needs one.
        let session = self.from.storage().replicator().session().map_or(SessionId(0), |session| session.id());
        let converge = async {
            // The mark may be stored even if the response is lost, so the error path below clears it.
            MIGRATION.update(catalog, |_| Some(MigrationMark::Cutover(session))).await.map_err(source_error)?;
            self.converge().await
        };
        let converged = match tokio::time::timeout(FREEZE_MAX, converge).await {
            Ok(converged) => converged,
            Err(_) => Err(MigrationError::Refused(
                "the write freeze took too long. Writes have resumed, and you can try to finish again".to_owned(),
            )),
        };
        self.report.lock().frozen_for = began.elapsed();
        if let Err(error) = converged {
            self.mark_source(MigrationMark::Clear).await;
            return Err(error);
        }
        Ok(freeze)
    }

    async fn converge(&self) -> Result<(), MigrationError> {
        for _ in 0..LAST_PASSES_MAX {
            self.check_sole_writer().await?;
            // Freeze the target for a moment, only to wait for its timed-out commits. They could otherwise take effect after the
            // comparison.
            let settled = self.to.storage().catalog().freeze_writes().await;
            drop(settled.map_err(|error| MigrationError::Catalog(Side::Target, error))?);
            self.pass().await?;
            if self.report.lock().rows_changed_last == 0 {
                self.advance_time().await?;
                self.pass_on_review().await?;
                self.check_claim().await?;
                return self.check_sole_writer().await;
            }
        }
        Err(MigrationError::Refused(
            "the rows of the two stores do not converge, which is a bug. This store keeps serving.".to_owned(),
        ))
    }

    /// If the source awaits a review because it may be a copy, makes the target await one too, so that it deletes nothing (P5).
    async fn pass_on_review(&self) -> Result<(), MigrationError> {
        if !self.source_generations().await?.has_unreviewed_loss() {
            return Ok(());
        }
        self.to.storage().catalog().note_restored().await.map_err(|error| MigrationError::Catalog(Side::Target, error))
    }

    /// Checks that no other gateway can write to the source.
    async fn check_sole_writer(&self) -> Result<(), MigrationError> {
        let own = self.from.own_sessions();
        let open =
            self.from.storage().catalog().sessions().await.map_err(|error| MigrationError::Catalog(Side::Source, error))?.open;
        match open.iter().find(|(session, _)| !own.contains(session)) {
            None => Ok(()),
            Some((session, record)) => Err(MigrationError::Refused(format!(
                "another gateway can still write to this store: {} (session {}). Stop all other gateways, wait until their sessions have expired, and finish the migration again. This store keeps serving until then.",
                record.gateway, session.0
            ))),
        }
    }

    /// Advances the target's catalog time to the source's. Catalog time must never go back (T1), and the target's time does not
    /// advance between two runs.
    async fn advance_time(&self) -> Result<(), MigrationError> {
        let source = self.from.storage().catalog().time().await.map_err(|error| MigrationError::Catalog(Side::Source, error))?;
        self.to.storage().catalog().advance_time(source).await.map_err(|error| MigrationError::Catalog(Side::Target, error))
    }

    /// Makes every row of the target equal to the source's.
    async fn pass(&self) -> Result<(), MigrationError> {
        let began = Instant::now();
        self.report.lock().rows_compared = 0;
        self.check_claim().await?;
        let generations = self.generations().await?;
        self.verified.lock().keep_if_in(generations);
        for (side, store) in [(Side::Source, &self.from), (Side::Target, &self.to)] {
            // Without the current incarnations, no copy would count as present.
            store.storage().replicator().refresh_incarnations().await.map_err(unavailable(side))?;
        }
        // Every pass propagates the store format, because an upgrade may be finalized during the migration. During the last
        // passes, the write freeze prevents that.
        self.from.propagate_format(std::slice::from_ref(&self.to)).await.map_err(MigrationError::Format)?;
        let mut changed = self.raise_numbers().await?;
        let mut losses = self.from.storage().replicator().losses().await.map_err(unavailable(Side::Source))?;
        losses.retain(|_, loss| loss.is_settled());
        for spec in tables::ALL.iter().filter(|spec| spec.migration == tables::Migration::Copied) {
            changed += self.table(spec.table, &losses).await?;
        }
        self.copy_losses(losses).await?;
        let mut report = self.report.lock();
        report.passes += 1;
        report.rows_changed_last = changed;
        report.pass_took = began.elapsed();
        Ok(())
    }

    /// Copies the records of accepted and unneeded losses. The target lacks that data too, and must know why (B15).
    async fn copy_losses(&self, losses: Losses) -> Result<(), MigrationError> {
        let source = self.from.storage().replicator();
        let target = self.to.storage().replicator();
        let known = target.losses().await.map_err(unavailable(Side::Target))?;
        let changes = losses.into_iter().filter(|(id, loss)| known.get(id) != Some(loss)).map(|(id, loss)| (id, Some(loss)));
        target.change_losses(changes.collect()).await.map_err(unavailable(Side::Target))?;
        let bodies = source.lost_rows().await.map_err(unavailable(Side::Source))?.bodies.into_iter();
        let bodies: Vec<_> =
            bodies.filter(|(_, body)| body.condition == Condition::Accepted).map(|(id, body)| (InlineId(id), body)).collect();
        if bodies.is_empty() { Ok(()) } else { target.record_lost_bodies(bodies).await.map_err(unavailable(Side::Target)) }
    }

    /// Raises the target's counters if one is below the source's. Returns the number of differences, which is 0 or 1.
    async fn raise_numbers(&self) -> Result<u64, MigrationError> {
        let source = self
            .from
            .storage()
            .catalog()
            .assigned_numbers()
            .await
            .map_err(|error| MigrationError::Catalog(Side::Source, error))?;
        let target =
            self.to.storage().catalog().assigned_numbers().await.map_err(|error| MigrationError::Catalog(Side::Target, error))?;
        if target.sequence >= source.sequence && target.session >= source.session {
            return Ok(0);
        }
        let raised = AssignedNumbers {
            sequence: source.sequence.max(target.sequence) + NUMBERS_MARGIN,
            session: source.session.max(target.session) + NUMBERS_MARGIN,
        };
        self.import(vec![ImportedRow::Numbers(raised)]).await?;
        Ok(1)
    }

    async fn import(&self, rows: Vec<ImportedRow>) -> Result<(), MigrationError> {
        let session = self.session().await?;
        self.import_under(&session, rows).await
    }

    async fn import_under(&self, session: &WriterSession, rows: Vec<ImportedRow>) -> Result<(), MigrationError> {
        let request = ImportRows { session: session.id(), rows };
        let imported = self.to.storage().with_retries(|catalog| catalog.import_rows(request.clone())).await;
        imported.map_err(|error| MigrationError::Catalog(Side::Target, error))
    }

    /// Returns a session of the target, after checking that this run still has its claim.
    async fn session(&self) -> Result<Arc<WriterSession>, MigrationError> {
        let session = self.to.storage().session().await.map_err(MigrationError::NotReady)?;
        self.check_claim().await?;
        Ok(session)
    }

    /// Merges both stores' rows of a table in key order, and changes the target's. Returns the number of differences.
    async fn table(&self, table: Table, losses: &Losses) -> Result<u64, MigrationError> {
        let mut source = Rows::of(&self.from, Side::Source, table);
        let mut target = Rows::of(&self.to, Side::Target, table);
        let mut pending = PendingRows::default();
        let mut blobs = Vec::new();
        let mut changed = 0;
        while let Some(key) = next_key(&mut source, &mut target).await? {
            let source_row = source.take(&key);
            let target_row = target.take(&key);
            self.report.lock().rows_compared += 1;
            if table == tables::BLOBS {
                match self.blob(&key, source_row, target_row, losses)? {
                    Compared::Same => continue,
                    Compared::Changed(row) => pending.push(*row),
                    Compared::ToCopy(blob) => blobs.push(*blob),
                }
            } else if let Some(row) = self.row(table, key.clone(), source_row, target_row)? {
                pending.push(row);
            } else {
                continue;
            }
            changed += 1;
            if blobs.len() >= COMMIT_ROWS_MAX {
                self.copy(std::mem::take(&mut blobs)).await?;
                self.write(&mut pending).await?;
                self.verified.lock().extend_through(Some(key));
            }
            if pending.is_full() {
                self.write(&mut pending).await?;
            }
        }
        self.copy(blobs).await?;
        self.write(&mut pending).await?;
        if table == tables::BLOBS {
            self.verified.lock().extend_through(None);
        }
        Ok(changed)
    }

    async fn write(&self, pending: &mut PendingRows) -> Result<(), MigrationError> {
        let rows = std::mem::take(pending).rows;
        let count = rows.len() as u64;
        if count > 0 {
            self.import(rows).await?;
            self.report.lock().rows_changed += count;
        }
        Ok(())
    }

    /// The change that the target's row needs; `None` if it is up to date.
    fn row(
        &self,
        table: Table,
        key: Bytes,
        source_row: Option<Bytes>,
        target_row: Option<Bytes>,
    ) -> Result<Option<ImportedRow>, MigrationError> {
        let source_row = if table == tables::STORE_SETTINGS {
            migrated_setting::<MigrationError>(&self.from, &self.to, &key, source_row, target_row.as_ref())?
        } else {
            source_row
        };
        if source_row == target_row {
            return Ok(None);
        }
        match table {
            tables::USAGE => {
                let read = |row: Option<Bytes>| row.map(|row| UsageRecord::decode(&row)).transpose();
                let found = read(target_row)?;
                let wanted = read(source_row)?;
                // A missing usage row equals one with all counters at zero.
                if found.unwrap_or_default() == wanted.unwrap_or_default() && wanted.is_some() {
                    return Ok(None);
                }
                let bucket = tables::read_number(&key).map_err(|error| MigrationError::Catalog(Side::Source, error))?;
                Ok(Some(ImportedRow::Usage { bucket: BucketId(bucket), found, wanted }))
            }
            tables::ACCESS_KEYS => self.access_key(key, source_row, target_row),
            _ => Ok(Some(ImportedRow::Plain { table, key, value: source_row })),
        }
    }

    /// Re-encrypts the secret, because each store has its own master key (K1).
    fn access_key(
        &self,
        key: Bytes,
        source_row: Option<Bytes>,
        target_row: Option<Bytes>,
    ) -> Result<Option<ImportedRow>, MigrationError> {
        let table = tables::ACCESS_KEYS;
        let Some(source_row) = source_row else { return Ok(Some(ImportedRow::Plain { table, key, value: None })) };
        let wanted = AccessKeyRecord::decode(&source_row)?;
        let id = String::from_utf8_lossy(&key).into_owned();
        let source_keys = self.from.key_ring();
        let target_keys = self.to.key_ring();
        let secret = source_keys.open(&wanted.sealed_secret, &id)?;
        if let Some(found) = target_row.map(|row| AccessKeyRecord::decode(&row)).transpose()? {
            let is_same_secret = target_keys.open(&found.sealed_secret, &id).is_ok_and(|opened| opened == secret);
            let is_same_otherwise = found == AccessKeyRecord { sealed_secret: found.sealed_secret.clone(), ..wanted.clone() };
            if is_same_secret && is_same_otherwise {
                return Ok(None);
            }
        }
        let sealed_secret = target_keys.seal(&secret, &id, self.to.storage().random())?;
        let value = Some(AccessKeyRecord { sealed_secret, ..wanted }.encode());
        Ok(Some(ImportedRow::Plain { table, key, value }))
    }
}

/// The lowest key that either store has left. `None` at the end of both tables.
async fn next_key(source: &mut Rows<'_>, target: &mut Rows<'_>) -> Result<Option<Bytes>, MigrationError> {
    let source_row = source.first().await?;
    let target_row = target.first().await?;
    Ok(match (source_row, target_row) {
        (None, None) => None,
        (Some((source_key, _)), Some((target_key, _))) => Some(source_key.min(target_key).clone()),
        (Some((key, _)), None) | (None, Some((key, _))) => Some(key.clone()),
    })
}

fn unavailable(side: Side) -> impl Fn(PortError) -> MigrationError {
    move |error| MigrationError::Catalog(side, CatalogError::Unavailable(error.to_string()))
}

/// Rows that wait to be committed to the target.
#[derive(Default)]
pub(crate) struct PendingRows {
    pub(crate) rows: Vec<ImportedRow>,
    size_bytes: usize,
}

impl PendingRows {
    pub(crate) fn push(&mut self, row: ImportedRow) {
        self.size_bytes += match &row {
            ImportedRow::Plain { key, value, .. } => key.len() + value.as_ref().map_or(0, Bytes::len),
            ImportedRow::Blob { record, .. } => record.as_ref().map_or(32, |record| 64 + record.content.replicas().count() * 48),
            ImportedRow::Usage { .. } | ImportedRow::Numbers(_) => 64,
        };
        self.rows.push(row);
    }

    pub(crate) fn is_full(&self) -> bool {
        self.rows.len() >= COMMIT_ROWS_MAX || self.size_bytes >= COMMIT_BYTES_MAX
    }
}

/// A paged cursor over a table.
struct Rows<'a> {
    store: &'a Store,
    side: Side,
    table: Table,
    page: VecDeque<(Bytes, Bytes)>,
    after: Option<Bytes>,
    is_exhausted: bool,
}

impl<'a> Rows<'a> {
    fn of(store: &'a Store, side: Side, table: Table) -> Self {
        Self { store, side, table, page: VecDeque::new(), after: None, is_exhausted: false }
    }

    /// Returns the next row without consuming it.
    async fn first(&mut self) -> Result<Option<&(Bytes, Bytes)>, MigrationError> {
        while self.page.is_empty() && !self.is_exhausted {
            let request = ListRows { table: self.table, after: self.after.clone(), limit: PAGE };
            let page = self.store.storage().with_retries(|catalog| catalog.rows(request.clone())).await;
            let page = page.map_err(|error| MigrationError::Catalog(self.side, error))?;
            self.after = page.rows.last().map(|(key, _)| key.clone()).or(self.after.take());
            self.is_exhausted = !page.is_truncated;
            self.page = page.rows.into();
        }
        Ok(self.page.front())
    }

    /// Consumes the next row if it has this key, and returns its value.
    fn take(&mut self, key: &Bytes) -> Option<Bytes> {
        match self.page.front() {
            Some((first, _)) if first == key => self.page.pop_front().map(|(_, value)| value),
            _ => None,
        }
    }
}
