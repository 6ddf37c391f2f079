//! Moving house: everything that a store holds is copied to other engines while it serves, and then nothing changes here any more.
//!
//! Both stores keep the same rows (ADR 13), so a pass walks over the rows of both, table by table, and makes the other store's rows as they are here. Chunks go along under
//! their own names, verified as they are read; only where they are is another matter. A pass that is interrupted leaves nothing wrong: the next one compares again. While clients write,
//! each pass finds what has changed since; for the last ones nothing changes here, and the move is done once a pass finds every row of both the same.
//!
//! The other store serves nobody meanwhile and does no background work: what is halfway there would look like garbage to it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::state::{Table, tables};
use cairn_catalog::{
    Catalog, CatalogError, GivenNumbers, ImportRows, ImportedRow, ListRows, MOVE_ENDING, MOVED_AWAY, MOVING_NOTE, SaveNote,
    Standstill,
};
use cairn_replica::WriterSession;
use cairn_replica::transfer::{TransferError, transfer};
use cairn_types::BucketId;
use cairn_types::codec::{DecodeError, Record};
use cairn_types::records::{AccessKeyRecord, BlobRecord, UsageRecord};
use futures::StreamExt;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::api::StoreError;
use crate::catalog_adapter::port_blob;
use crate::secrets::SecretError;
use crate::store::Store;

/// Rows in a page.
const PAGE: u32 = 1000;
/// Rows, and bytes of them, in one commit of the other catalog.
const COMMIT_ROWS_MAX: usize = 500;
const COMMIT_BYTES_MAX: usize = 1024 * 1024;
/// Blobs that are copied at a time; each has one chunk in memory.
const BLOBS_AT_ONCE: usize = 4;
/// The pause between passes while clients write.
const FOLLOW_EVERY: Duration = Duration::from_secs(5);
/// The pause before something is tried again.
const AGAIN_AFTER: Duration = Duration::from_secs(2);
/// Passes behind the standstill: one copies what was left, the next finds nothing. More are a bug.
const LAST_PASSES_MAX: u32 = 4;
/// How long nothing may change here before the end is put off: clients that wait are told to come back after their own patience.
const STANDSTILL_MAX: Duration = Duration::from_secs(600);
/// What the other store's numbers are raised by beyond those that were given here: what it gives out itself while they are raised.
const NUMBERS_MARGIN: u64 = 1 << 20;

/// Why a pass did not come to its end, or a move cannot be.
#[derive(Debug, thiserror::Error)]
pub enum MoveError {
    /// A catalog did not do what was asked.
    #[error("the {0} store's catalog: {1}")]
    Catalog(Side, CatalogError),
    /// A row cannot be read.
    #[error(transparent)]
    Row(#[from] DecodeError),
    /// A chunk was not copied.
    #[error(transparent)]
    Chunk(#[from] TransferError),
    /// An access key's secret does not open.
    #[error(transparent)]
    Secret(#[from] SecretError),
    /// No session is open there.
    #[error("the other store takes no writes yet: {0}")]
    NotReady(StoreError),
    /// The target could not be raised to the source's store format.
    #[error("cannot give the target the source's store format: {0}")]
    Format(StoreError),
    /// It cannot be, in words.
    #[error("{0}")]
    Refused(String),
}

/// Which of the two stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    /// The one that is moved.
    Present,
    /// The one that it is moved into.
    Other,
}

impl std::fmt::Display for Side {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(match self {
            Self::Present => "present",
            Self::Other => "other",
        })
    }
}

/// Where a move is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MoveStep {
    /// The first pass copies everything.
    Copying,
    /// All was copied once, and what changes follows.
    Following,
    /// Nothing changes here any more, and the rest is copied and compared.
    Ending,
    /// Every row of both is the same, and this store changes nothing any more.
    Done,
}

/// How a move is going, or went.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MoveReport {
    /// Where it is.
    pub step: MoveStep,
    /// Passes that came to their end.
    pub passes: u64,
    /// Rows that this pass has compared.
    pub rows_compared: u64,
    /// Rows that were changed in the other store, all passes together.
    pub rows_changed: u64,
    /// Rows that the last pass that came to its end has changed.
    pub rows_changed_last: u64,
    /// How long the last pass took that came to its end.
    pub pass_took: Duration,
    /// Blobs that were copied.
    pub blobs_copied: u64,
    /// Bytes of data in them.
    pub bytes_copied: u64,
    /// For how long nothing changed here at the end.
    pub stood_still: Duration,
    /// What keeps it from going on, if anything does.
    pub problem: Option<String>,
}

/// A move from one store into another.
pub struct Move {
    from: Arc<Store>,
    to: Arc<Store>,
    report: Mutex<MoveReport>,
    /// Whether it is to end: clients have somewhere to go.
    ending: watch::Sender<bool>,
}

impl Move {
    /// A move that has not begun. `to` does no background work ([`crate::StoreConfig::works`]) and serves nobody.
    #[must_use]
    pub fn new(from: Arc<Store>, to: Arc<Store>) -> Arc<Self> {
        let report = MoveReport {
            step: MoveStep::Copying,
            passes: 0,
            rows_compared: 0,
            rows_changed: 0,
            rows_changed_last: 0,
            pass_took: Duration::ZERO,
            blobs_copied: 0,
            bytes_copied: 0,
            stood_still: Duration::ZERO,
            problem: None,
        };
        Arc::new(Self { from, to, report: Mutex::new(report), ending: watch::Sender::new(false) })
    }

    /// How it is going.
    #[must_use]
    pub fn report(&self) -> MoveReport {
        self.report.lock().clone()
    }

    /// Has it end: what is left is copied while nothing changes here, and this store changes nothing after that.
    pub fn end(&self) {
        self.ending.send_replace(true);
    }

    /// Marks the other store as one that is being filled by the store of this name, so that nobody serves it.
    ///
    /// # Errors
    /// [`MoveError::Refused`] where it holds something already that did not come from there.
    pub async fn begin(&self, name: &str) -> Result<(), MoveError> {
        let catalog = &self.to.core.catalog;
        let other = |error| MoveError::Catalog(Side::Other, error);
        let forgotten = self.from.core.catalog.generations().await.map_err(|error| MoveError::Catalog(Side::Present, error))?;
        if forgotten.may_lack() {
            return Err(MoveError::Refused(
                "this store's catalog may have forgotten something, and nobody has looked: see `cairn admin catalog status` first. Nothing was changed.".to_owned(),
            ));
        }
        let text = Bytes::from(format!("filling {name}"));
        let found = catalog.note(MOVING_NOTE.to_owned()).await.map_err(other)?;
        if found.as_ref().is_some_and(|found| found.text == text) {
            return Ok(());
        }
        for table in [tables::TENANTS, tables::ACCOUNTS, tables::BUCKETS, tables::CURRENT] {
            let rows = catalog.rows(ListRows { table, after: None, limit: 1 }).await.map_err(other)?.rows;
            if !rows.is_empty() {
                return Err(MoveError::Refused(
                    "the other store is not empty, and what it holds did not come from this one. Nothing was changed.".to_owned(),
                ));
            }
        }
        let revision = found.map_or(0, |found| found.revision);
        let saved = catalog.save_note(SaveNote { name: MOVING_NOTE.to_owned(), revision, text }).await.map_err(other)?;
        if saved {
            Ok(())
        } else {
            Err(MoveError::Refused("somebody else fills the other store. Nothing was changed.".to_owned()))
        }
    }

    /// Goes on until it is done, or told to stop, and says whether it is done. What does not go well is tried again, and told in the report. Once both stores are the same there is no way
    /// back: whatever is said then, it comes to its end.
    pub async fn run(&self, mut stop: watch::Receiver<bool>) -> bool {
        let standstill = tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => return false,
            standstill = self.until_both_are_the_same() => standstill,
        };
        let began = Instant::now();
        // For as long as this process lives, whatever becomes of the move.
        self.from.keep_still(standstill);
        // First this one: at no moment may both be served. An answer that is lost may have been a yes, so nobody changes anything here before it is known.
        self.note_at_last(Side::Present, MOVED_AWAY).await;
        self.note_at_last(Side::Other, "").await;
        let mut report = self.report.lock();
        report.stood_still += began.elapsed();
        (report.step, report.problem) = (MoveStep::Done, None);
        true
    }

    async fn note_at_last(&self, side: Side, text: &str) {
        let store = if side == Side::Present { &self.from } else { &self.to };
        while let Err(error) = note(&*store.core.catalog, text).await {
            self.tell(&MoveError::Catalog(side, error));
            tokio::time::sleep(AGAIN_AFTER).await;
        }
    }

    async fn until_both_are_the_same(&self) -> Standstill {
        let mut ending = self.ending.subscribe();
        loop {
            match self.pass().await {
                Ok(()) => self.report.lock().problem = None,
                Err(error) => {
                    self.tell(&error);
                    tokio::time::sleep(AGAIN_AFTER).await;
                    continue;
                }
            }
            if *ending.borrow_and_update() {
                let ended = self.stand_still().await;
                // Clients go on, unless it is done. Whoever wants it to end says so again.
                match ended {
                    Ok(standstill) => return standstill,
                    Err(error) => {
                        self.ending.send_replace(false);
                        self.tell(&error);
                    }
                }
            }
            self.report.lock().step = MoveStep::Following;
            tokio::select! {
                _ = ending.wait_for(|ending| *ending) => {}
                () = tokio::time::sleep(FOLLOW_EVERY) => {}
            }
        }
    }

    fn tell(&self, error: &MoveError) {
        tracing::warn!(%error, "the move does not go on now");
        self.report.lock().problem = Some(error.to_string());
    }

    /// Nothing changes here any more, and every row there is as it is here; or an error, and clients go on.
    async fn stand_still(&self) -> Result<Standstill, MoveError> {
        let catalog = &self.from.core.catalog;
        let present = |error| MoveError::Catalog(Side::Present, error);
        let took = self.report.lock().pass_took;
        if took > STANDSTILL_MAX / 2 {
            return Err(MoveError::Refused(format!(
                "comparing all rows took {} s, and clients would have to wait for twice as long: more than {} s are not asked of them",
                took.as_secs(),
                STANDSTILL_MAX.as_secs()
            )));
        }
        let began = Instant::now();
        let standstill = catalog.stand_still().await.map_err(present)?;
        self.report.lock().step = MoveStep::Ending;
        // Nobody opens a session from here on, which every gateway needs.
        let session = self.from.core.replicator.session().map_or(0, |session| session.id().0);
        let come_to_be_the_same = async {
            // Where its answer is lost it may stand there all the same, so what follows takes it back.
            note(&**catalog, &format!("{MOVE_ENDING}{session}")).await.map_err(present)?;
            self.come_to_be_the_same().await
        };
        let same = match tokio::time::timeout(STANDSTILL_MAX, come_to_be_the_same).await {
            Ok(same) => same,
            Err(_) => {
                Err(MoveError::Refused("it took too long while clients wait; they go on, and it can be ended again".to_owned()))
            }
        };
        self.report.lock().stood_still = began.elapsed();
        if let Err(error) = same {
            self.note_at_last(Side::Present, "").await;
            return Err(error);
        }
        Ok(standstill)
    }

    async fn come_to_be_the_same(&self) -> Result<(), MoveError> {
        for _ in 0..LAST_PASSES_MAX {
            self.is_alone().await?;
            // What was written there and not answered in time would otherwise come behind what is compared.
            let settled = self.to.core.catalog.stand_still().await;
            drop(settled.map_err(|error| MoveError::Catalog(Side::Other, error))?);
            self.pass().await?;
            if self.report.lock().rows_changed_last == 0 {
                self.compare_times().await?;
                return self.is_alone().await;
            }
        }
        Err(MoveError::Refused(
            "the rows of both stores do not come to be the same, which is a bug. Clients go on here.".to_owned(),
        ))
    }

    /// Whether no other gateway may write to this store.
    async fn is_alone(&self) -> Result<(), MoveError> {
        let own = self.from.kept_sessions();
        let open = self.from.core.catalog.sessions().await.map_err(|error| MoveError::Catalog(Side::Present, error))?.open;
        match open.iter().find(|(session, _)| !own.contains(session)) {
            None => Ok(()),
            Some((session, record)) => Err(MoveError::Refused(format!(
                "another gateway may write to this store still: {} (session {}). Stop all others, wait until their sessions are over, and end the move again. Clients go on here until then.",
                record.gateway, session.0
            ))),
        }
    }

    /// Catalog time never goes back (T1): what is locked here until a time would be locked for longer there, and new rows be older than old ones.
    async fn compare_times(&self) -> Result<(), MoveError> {
        let here = self.from.core.catalog.time().await.map_err(|error| MoveError::Catalog(Side::Present, error))?;
        loop {
            let there = self.to.core.catalog.time().await.map_err(|error| MoveError::Catalog(Side::Other, error))?;
            let behind = here.since(there);
            if behind.is_zero() {
                return Ok(());
            }
            if behind > Duration::from_secs(60) {
                return Err(MoveError::Refused(format!(
                    "the other store's clock is {} s behind this one's: set it right. Clients go on here.",
                    behind.as_secs()
                )));
            }
            tokio::time::sleep(behind).await;
        }
    }

    /// Makes every row there as it is here.
    async fn pass(&self) -> Result<(), MoveError> {
        let began = Instant::now();
        self.report.lock().rows_compared = 0;
        for (side, store) in [(Side::Present, &self.from), (Side::Other, &self.to)] {
            // Else nothing would count as copied.
            let lives = store.core.replicator.refresh_incarnations().await;
            lives.map_err(|error| MoveError::Catalog(side, CatalogError::Unavailable(error.to_string())))?;
        }
        // In every pass, because the upgrade may be finalized during the migration. The write freeze excludes that in the last ones.
        self.from.propagate_format(std::slice::from_ref(&self.to)).await.map_err(MoveError::Format)?;
        let mut changed = self.raise_numbers().await?;
        for spec in tables::ALL.iter().filter(|spec| spec.migration == tables::Migration::Copied) {
            changed += self.table(spec.table).await?;
        }
        let mut report = self.report.lock();
        report.passes += 1;
        report.rows_changed_last = changed;
        report.pass_took = began.elapsed();
        Ok(())
    }

    async fn raise_numbers(&self) -> Result<u64, MoveError> {
        let here = self.from.core.catalog.given_numbers().await.map_err(|error| MoveError::Catalog(Side::Present, error))?;
        let there = self.to.core.catalog.given_numbers().await.map_err(|error| MoveError::Catalog(Side::Other, error))?;
        if there.sequence >= here.sequence && there.session >= here.session {
            return Ok(0);
        }
        let raised = GivenNumbers {
            sequence: here.sequence.max(there.sequence) + NUMBERS_MARGIN,
            session: here.session.max(there.session) + NUMBERS_MARGIN,
        };
        self.import(vec![ImportedRow::Numbers(raised)]).await?;
        Ok(1)
    }

    async fn import(&self, rows: Vec<ImportedRow>) -> Result<(), MoveError> {
        let session = self.session().await?;
        self.import_under(&session, rows).await
    }

    async fn import_under(&self, session: &WriterSession, rows: Vec<ImportedRow>) -> Result<(), MoveError> {
        let request = ImportRows { session: session.id(), rows };
        let imported = self.to.core.insist(|catalog| catalog.import_rows(request.clone())).await;
        imported.map_err(|error| MoveError::Catalog(Side::Other, error))
    }

    async fn session(&self) -> Result<Arc<WriterSession>, MoveError> {
        let mut patience = self.to.core.patience();
        self.to.core.session(&mut patience).await.map_err(MoveError::NotReady)
    }

    async fn table(&self, table: Table) -> Result<u64, MoveError> {
        let mut here = Rows::of(&self.from, Side::Present, table);
        let mut there = Rows::of(&self.to, Side::Other, table);
        let (mut waiting, mut blobs) = (Waiting::default(), Vec::new());
        let mut changed = 0;
        loop {
            let (mine, its) = (here.first().await?, there.first().await?);
            let key = match (mine, its) {
                (None, None) => break,
                (Some((mine, _)), Some((its, _))) => mine.min(its).clone(),
                (Some((key, _)), None) | (None, Some((key, _))) => key.clone(),
            };
            let (mine, its) = (here.take(&key), there.take(&key));
            self.report.lock().rows_compared += 1;
            if table == tables::BLOBS {
                match self.blob(&key, mine, its)? {
                    Compared::Same => continue,
                    Compared::Changed(row) => waiting.push(row),
                    Compared::ToCopy(blob) => blobs.push(blob),
                }
            } else if let Some(row) = self.row(table, key, mine, its)? {
                waiting.push(row);
            } else {
                continue;
            }
            changed += 1;
            if blobs.len() >= COMMIT_ROWS_MAX {
                self.copy(std::mem::take(&mut blobs)).await?;
            }
            if waiting.is_full() {
                self.write(&mut waiting).await?;
            }
        }
        self.copy(blobs).await?;
        self.write(&mut waiting).await?;
        Ok(changed)
    }

    async fn write(&self, waiting: &mut Waiting) -> Result<(), MoveError> {
        let rows = std::mem::take(waiting).rows;
        let count = rows.len() as u64;
        if count > 0 {
            self.import(rows).await?;
            self.report.lock().rows_changed += count;
        }
        Ok(())
    }

    /// What has to become of the other store's row; `None`: it is as it is to be.
    fn row(&self, table: Table, key: Bytes, mine: Option<Bytes>, its: Option<Bytes>) -> Result<Option<ImportedRow>, MoveError> {
        if mine == its {
            return Ok(None);
        }
        match table {
            tables::USAGE => {
                let read = |row: Option<Bytes>| row.map(|row| UsageRecord::decode(&row)).transpose();
                let (found, wanted) = (read(its)?, read(mine)?);
                // Where nothing was ever counted, and where it came to nothing: the same.
                if found.unwrap_or_default() == wanted.unwrap_or_default() && wanted.is_some() {
                    return Ok(None);
                }
                let bucket = tables::read_number(&key).map_err(|error| MoveError::Catalog(Side::Present, error))?;
                Ok(Some(ImportedRow::Usage { bucket: BucketId(bucket), found, wanted }))
            }
            tables::ACCESS_KEYS => self.access_key(key, mine, its),
            _ => Ok(Some(ImportedRow::Plain { table, key, value: mine })),
        }
    }

    /// Each store seals secrets under a master key of its own (K1).
    fn access_key(&self, key: Bytes, mine: Option<Bytes>, its: Option<Bytes>) -> Result<Option<ImportedRow>, MoveError> {
        let table = tables::ACCESS_KEYS;
        let Some(mine) = mine else { return Ok(Some(ImportedRow::Plain { table, key, value: None })) };
        let mine = AccessKeyRecord::decode(&mine)?;
        let id = String::from_utf8_lossy(&key).into_owned();
        let (opening, sealing) = (self.from.settings.key_ring(), self.to.settings.key_ring());
        let secret = opening.open(&mine.sealed_secret, &id)?;
        if let Some(its) = its.map(|its| AccessKeyRecord::decode(&its)).transpose()? {
            let is_same_secret = sealing.open(&its.sealed_secret, &id).is_ok_and(|its| its == secret);
            if is_same_secret && (AccessKeyRecord { sealed_secret: its.sealed_secret.clone(), ..mine.clone() }) == its {
                return Ok(None);
            }
        }
        let sealed_secret = sealing.seal(&secret, &id, &*self.to.core.random)?;
        let value = Some(AccessKeyRecord { sealed_secret, ..mine }.encode());
        Ok(Some(ImportedRow::Plain { table, key, value }))
    }

    /// Chunks are the same by their names; where they are, each store knows for itself. What is condemned here does not move.
    fn blob(&self, key: &Bytes, mine: Option<Bytes>, its: Option<Bytes>) -> Result<Compared, MoveError> {
        let id = tables::read_blob_key(key).map_err(|error| MoveError::Catalog(Side::Present, error))?;
        let mine = mine.map(|row| BlobRecord::decode(&row)).transpose()?.filter(|blob| blob.condemned.is_none());
        let its = its.map(|row| BlobRecord::decode(&row)).transpose()?;
        let incarnations = self.to.core.replicator.incarnations();
        Ok(match (mine, its) {
            (None, None) => Compared::Same,
            (None, Some(_)) => Compared::Changed(ImportedRow::Blob { id, record: None }),
            (Some(mine), Some(its))
                if its.condemned.is_none()
                    && its
                        .content
                        .chunks
                        .iter()
                        .all(|chunk| chunk.present(&incarnations).len() >= its.content.layout.write_quorum()) =>
            {
                if mine.references == its.references {
                    Compared::Same
                } else {
                    Compared::Changed(ImportedRow::Blob { id, record: Some(BlobRecord { references: mine.references, ..its }) })
                }
            }
            (Some(mine), _) => Compared::ToCopy((id, mine)),
        })
    }

    async fn is_named(&self, id: cairn_types::BlobId) -> Result<bool, MoveError> {
        let found = self.from.core.catalog.blobs(vec![id]).await.map_err(|error| MoveError::Catalog(Side::Present, error))?;
        Ok(found.into_iter().flatten().any(|(_, blob)| blob.condemned.is_none()))
    }

    async fn copy(&self, blobs: Vec<(cairn_types::BlobId, BlobRecord)>) -> Result<(), MoveError> {
        if blobs.is_empty() {
            return Ok(());
        }
        // Held until the rows are committed that name what is written under it.
        let session = self.session().await?;
        let copied = futures::stream::iter(blobs).map(|(id, record)| {
            let session = &session;
            async move {
                let blob = port_blob(id, record.clone());
                let places = transfer(&self.from.core.replicator, &self.to.core.replicator, session, &blob).await;
                (id, record, places)
            }
        });
        let mut copied = copied.buffer_unordered(BLOBS_AT_ONCE);
        let mut failed = None;
        while let Some((id, mut record, places)) = copied.next().await {
            match places {
                Ok(places) => {
                    let bytes = record.content.length();
                    for (chunk, replicas) in record.content.chunks.iter_mut().zip(places) {
                        chunk.replicas = replicas;
                    }
                    self.import_under(&session, vec![ImportedRow::Blob { id, record: Some(record) }]).await?;
                    let mut report = self.report.lock();
                    report.rows_changed += 1;
                    report.blobs_copied += 1;
                    report.bytes_copied += bytes;
                }
                // Deleted since it was listed, and its grace over: nothing names it any more.
                Err(TransferError::NoCopy(_)) if !self.is_named(id).await? => {}
                // The others go on.
                Err(error) => failed = Some(error),
            }
        }
        failed.map_or(Ok(()), |error| Err(error.into()))
    }
}

/// Who has not been heard of for so long does not end a move any more.
const SILENT_MAX: Duration = Duration::from_secs(60);

async fn note(catalog: &dyn Catalog, text: &str) -> Result<(), CatalogError> {
    loop {
        let revision = catalog.note(MOVING_NOTE.to_owned()).await?.map_or(0, |found| found.revision);
        if catalog
            .save_note(SaveNote { name: MOVING_NOTE.to_owned(), revision, text: Bytes::copy_from_slice(text.as_bytes()) })
            .await?
        {
            return Ok(());
        }
    }
}

/// What a store's note of moves says of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Moved {
    /// Nothing: it may be served.
    No,
    /// It is being filled by a move.
    Filling,
    /// It was moved away.
    Away,
    /// It is being moved away at this moment.
    Ending,
}

/// Whether a store may be served, by what a move has noted in its catalog.
///
/// # Errors
/// Those of [`cairn_catalog::SessionCatalog::note`].
pub async fn moved(catalog: &dyn Catalog) -> Result<Moved, CatalogError> {
    let Some(found) = catalog.note(MOVING_NOTE.to_owned()).await?.filter(|found| !found.text.is_empty()) else {
        return Ok(Moved::No);
    };
    let text = String::from_utf8_lossy(&found.text).into_owned();
    Ok(match text.strip_prefix(MOVE_ENDING) {
        // Whoever ended the move has itself ended: of one machine's store there is one process at a time.
        Some(_) if !catalog.is_shared() => Moved::No,
        Some(session) => {
            let (now, open) = (catalog.time().await?, catalog.sessions().await?.open);
            let ender = open.iter().find(|(open, _)| open.0.to_string() == session);
            let is_heard = ender.is_some_and(|(_, record)| now.since(record.heartbeat) < SILENT_MAX);
            if is_heard { Moved::Ending } else { Moved::No }
        }
        None if text == MOVED_AWAY => Moved::Away,
        None => Moved::Filling,
    })
}

/// Takes back that a store was moved away, or is being filled.
///
/// # Errors
/// Those of [`cairn_catalog::SessionCatalog::save_note`].
pub async fn forget_move(catalog: &dyn Catalog) -> Result<(), CatalogError> {
    // Every start comes here, and nearly none has anything to write.
    let is_noted = catalog.note(MOVING_NOTE.to_owned()).await?.is_some_and(|found| !found.text.is_empty());
    if is_noted { note(catalog, "").await } else { Ok(()) }
}

enum Compared {
    Same,
    Changed(ImportedRow),
    ToCopy((cairn_types::BlobId, BlobRecord)),
}

/// Rows on their way to the other catalog.
#[derive(Default)]
struct Waiting {
    rows: Vec<ImportedRow>,
    size_bytes: usize,
}

impl Waiting {
    fn push(&mut self, row: ImportedRow) {
        self.size_bytes += match &row {
            ImportedRow::Plain { key, value, .. } => key.len() + value.as_ref().map_or(0, Bytes::len),
            ImportedRow::Blob { record, .. } => record.as_ref().map_or(32, |record| 64 + record.content.chunks.len() * 128),
            ImportedRow::Usage { .. } | ImportedRow::Numbers(_) => 64,
        };
        self.rows.push(row);
    }

    fn is_full(&self) -> bool {
        self.rows.len() >= COMMIT_ROWS_MAX || self.size_bytes >= COMMIT_BYTES_MAX
    }
}

/// A table's rows, page by page.
struct Rows<'a> {
    store: &'a Store,
    side: Side,
    table: Table,
    page: VecDeque<(Bytes, Bytes)>,
    after: Option<Bytes>,
    is_over: bool,
}

impl<'a> Rows<'a> {
    fn of(store: &'a Store, side: Side, table: Table) -> Self {
        Self { store, side, table, page: VecDeque::new(), after: None, is_over: false }
    }

    /// The next row, which stays.
    async fn first(&mut self) -> Result<Option<&(Bytes, Bytes)>, MoveError> {
        while self.page.is_empty() && !self.is_over {
            let request = ListRows { table: self.table, after: self.after.clone(), limit: PAGE };
            let page = self.store.core.insist(|catalog| catalog.rows(request.clone())).await;
            let page = page.map_err(|error| MoveError::Catalog(self.side, error))?;
            self.after = page.rows.last().map(|(key, _)| key.clone()).or(self.after.take());
            self.is_over = !page.is_truncated;
            self.page = page.rows.into();
        }
        Ok(self.page.front())
    }

    /// The next row's value, if it is of this key.
    fn take(&mut self, key: &Bytes) -> Option<Bytes> {
        match self.page.front() {
            Some((first, _)) if first == key => self.page.pop_front().map(|(_, value)| value),
            _ => None,
        }
    }
}
