//! The messages that the sequencer receives, its settings, and the state machine that it replicates.

use std::collections::VecDeque;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use cairn_types::ids::ZONE_COUNT;
use cairn_types::{Incarnation, StoreFormat, ZoneIndex};
use parking_lot::{Mutex, RwLock};
use tokio::sync::oneshot;

use super::applier::Applier;
use super::batch::{Batch, Marks, Position};
use super::copies::Copies;
use super::ended::Ended;
use super::outline::{Change, any_write};
use super::statistics::Statistics;
use super::worker::{LogReport, LogWorker};
use super::zone_log::Base;
use crate::embedded::keyvalue::{KeyValue, KeyValueError, Snapshot, Table, Write};

/// The context in which commands are evaluated.
#[derive(Debug, Clone, Copy)]
pub struct Context {
    /// Catalog time in ms (T1), for expiry and retention.
    pub time_ms: u64,
    /// Wall time in ms since 1970, for display.
    pub wall_ms: u64,
    /// The zones' current incarnations (B3).
    pub incarnations: [Incarnation; ZONE_COUNT],
    /// The index that the batch will have. It is never reused.
    pub index: u64,
}

/// Keys of one table, in any order. With each comes whether a copy of the catalog must fail if no zone can read the row.
pub type Keys<'a> = Box<dyn Iterator<Item = Result<(Bytes, bool), KeyValueError>> + Send + 'a>;

/// The state machine that the log replicates.
pub trait Machine: Send + Sync + 'static {
    /// A request to change the state.
    type Command: Send + Sync + 'static;
    /// The result of a command.
    type Outcome: Send + 'static;
    /// The pending writes of a batch, layered over the previous state.
    type Batch: Send;

    /// A table whose rows are all referenced by other rows. If the table cannot be scanned while the catalog is copied, each row
    /// is read by its key, from any zone (L11). A row must therefore never change, and its key must never be reused.
    const REFERENCED_TABLE: Option<Table> = None;

    /// The keys in [`Machine::REFERENCED_TABLE`] that the rows of this snapshot reference.
    fn referenced_keys(_snapshot: &dyn Snapshot) -> Keys<'_> {
        Box::new(std::iter::empty())
    }
    /// Begins a batch.
    fn begin(&self, state: Arc<dyn KeyValue>, context: Context) -> Self::Batch;
    /// Evaluates a command after the earlier ones in the batch. An error means that the key-value store failed, and leaves no
    /// write of the command in the batch. The command may be evaluated again on another zone if this one does not respond.
    fn evaluate(&self, batch: &mut Self::Batch, command: &Self::Command) -> Result<Self::Outcome, KeyValueError>;
    /// Records a zone's new incarnation (B2).
    fn retire(&self, batch: &mut Self::Batch, zone: ZoneIndex, incarnation: Incarnation) -> Result<(), KeyValueError>;
    /// The size of the batch's writes so far.
    fn size_bytes(&self, batch: &Self::Batch) -> usize;
    /// The batch's writes.
    fn finish(&self, batch: Self::Batch) -> Vec<Write>;
    /// See [`super::outline::FindChange`].
    fn find_change(writes: &[Write], time_ms: u64) -> Option<Change> {
        any_write(writes, time_ms)
    }
}

/// Why a command has no outcome.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unavailable {
    /// The command was rejected and changed nothing.
    #[error("the catalog cannot accept changes at the moment: {0}")]
    Refused(String),
    /// The command may or may not take effect later.
    #[error("the outcome of the change is unknown: {0}")]
    Unknown(String),
}

impl Unavailable {
    pub(super) fn stopping() -> Self {
        Self::Refused("the service is stopping".to_owned())
    }
}

/// Limits and timeouts of the sequencer.
#[derive(Debug, Clone)]
pub struct SequencerSettings {
    /// Maximum commands per batch.
    pub batch_commands_max: usize,
    /// A batch is closed when its writes reach this many bytes. Its last command may exceed the limit.
    pub batch_bytes: usize,
    /// Bytes of recent batches kept in memory for zones that are about to link.
    pub recent_bytes_max: u64,
    /// A zone that lags by more bytes than this is unlinked.
    pub lag_bytes_max: u64,
    /// Bytes of log retained for an offline zone. Beyond this, the zone's catalog is rebuilt when it returns.
    pub offline_bytes_max: u64,
    /// A zone that does not respond for this long is unlinked.
    pub hang_after: Duration,
    /// Reads and evaluation fail over to another zone if the current one does not respond for this long. The slow zone keeps
    /// its vote.
    pub failover_after: Duration,
    /// Queued commands are rejected once there has been no quorum for this long. Until then they wait, because a zone that is
    /// being reopened returns quickly.
    pub quorum_wait: Duration,
    /// After this long without a command, an empty batch records that the previous batch is durable.
    pub idle_mark_after: Duration,
}

impl Default for SequencerSettings {
    fn default() -> Self {
        Self {
            batch_commands_max: 512,
            batch_bytes: 2 << 20,
            recent_bytes_max: 16 << 20,
            lag_bytes_max: 64 << 20,
            offline_bytes_max: 1 << 30,
            hang_after: Duration::from_secs(10),
            failover_after: Duration::from_secs(1),
            quorum_wait: Duration::from_secs(2),
            idle_mark_after: Duration::from_millis(500),
        }
    }
}

pub(super) type Reply<T> = oneshot::Sender<T>;
/// A snapshot to copy, with its log position.
pub(super) type Copyable = Option<(View, Base)>;

/// Which zone's state to copy.
pub(super) enum CopyFrom {
    /// The zone that serves reads or, if there is none, the most advanced zone.
    Newest,
    /// Any zone except this one, which cannot be read.
    OtherThan(Weak<dyn KeyValue>),
}

/// A snapshot of a zone's state.
pub(super) struct View {
    /// The store that the snapshot was taken from.
    pub state: Weak<dyn KeyValue>,
    pub snapshot: Box<dyn Snapshot>,
}

/// A zone's request to join.
pub(super) struct Linking {
    pub zone: ZoneIndex,
    /// Identifies this link in the zone's reports.
    pub link: u64,
    pub worker: LogWorker,
    pub applier: Applier,
    pub state: Arc<dyn KeyValue>,
    /// The end of its log, which is entirely durable.
    pub last: Position,
    /// Whether its acknowledgements count towards the quorum.
    pub votes: bool,
}

/// The response to a [`Linking`].
pub(super) enum Linked {
    /// The zone has joined. The receiver gets the reason when it is unlinked.
    Yes(oneshot::Receiver<Ended>),
    /// Its log has diverged, or must first catch up to the batches that the sequencer has in memory.
    Behind,
}

/// The sequencer's view of the log, for a zone that is catching up.
pub(super) struct History {
    pub epoch: u64,
    pub last: Position,
    pub marks: Marks,
    /// The most recent batches, contiguous up to `last`.
    pub recent: VecDeque<Arc<Batch>>,
    /// The linked zones, whose logs can be read.
    pub sources: Vec<(ZoneIndex, LogWorker)>,
}

pub(super) enum Event<M: Machine> {
    Command(M::Command, Reply<Result<M::Outcome, Unavailable>>),
    Retire(ZoneIndex, Incarnation, Reply<Result<Incarnation, Unavailable>>),
    Report(ZoneIndex, u64, LogReport),
    History(Reply<History>),
    /// Whether the two other zones vote.
    CanSpare(ZoneIndex, Reply<bool>),
    Link(Box<Linking>, Reply<Linked>),
    Vote(ZoneIndex, u64),
    Unlink(ZoneIndex, u64, Ended),
    /// The response to a takeover request: the zone, the request's number and the last applied index.
    TakenOver(ZoneIndex, u64, u64),
    /// A read of this state hangs, or the state cannot be copied.
    ReadElsewhere(Arc<dyn KeyValue>),
    Snapshot(CopyFrom, Reply<Copyable>),
    /// Stops logs from being trimmed above this index while a zone is copied. `None` releases the hold.
    Hold(ZoneIndex, Option<u64>),
    Stop(Reply<()>),
    /// Stop immediately. Commands in flight have an unknown outcome.
    Abandon,
}

/// The part of their logs that the other zones retain for an unlinked zone.
#[derive(Debug, Clone, Copy)]
pub(super) struct LogHold {
    /// They retain the batches after this index.
    pub after: u64,
    /// The bytes that the sequencer had appended when the hold began.
    pub since_bytes: u64,
}

/// State that the sequencer shares with other tasks.
pub(super) struct Shared {
    /// The state that serves reads. It includes the last acknowledged batch (R1). `None` while no zone is readable.
    pub reader: RwLock<Option<Arc<dyn KeyValue>>>,
    /// What is known of each zone's catalog.
    pub copies: Copies,
    /// Logs may be trimmed up to here.
    pub trim_floor: Arc<AtomicU64>,
    /// Increases whenever any zone's store applies batches.
    pub applying: Arc<AtomicU64>,
    /// The latest catalog time in ms (T1).
    pub time_ms: AtomicU64,
    /// Each zone's current incarnation and durable segment position (L7), as reported by its chunk engine.
    pub incarnations: [Mutex<IncarnationState>; ZONE_COUNT],
    /// The store format that each zone must record in its identity file (U2).
    pub format: tokio::sync::watch::Sender<StoreFormat>,
    /// Whether all three zones have voted since the store came to these directories. Each zone then records its origin (L12).
    pub is_in_place: tokio::sync::watch::Sender<bool>,
    /// For monitoring.
    pub statistics: Arc<Statistics>,
}

/// A zone's incarnation and the durable position of its segments in that incarnation.
#[derive(Debug, Clone, Copy)]
pub(super) struct IncarnationState {
    pub incarnation: Incarnation,
    pub segment_position: u64,
}
