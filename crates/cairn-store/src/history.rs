//! The bucket history: who deleted or overwrote keys or changed a bucket's settings, when and from where (ADR 72).
//!
//! A change adds entries to its gateway's memory, outside its commit. The first catalog database keeps them as the entries of
//! one note, under the tenant's ID and the bucket's name, so that they outlast the bucket.
//!
//! - `recording`: collects the entries where the store commits. `detail` names what they changed.
//! - `overwrites`: does the same for writes, most of which leave no entry.
//! - `saving`: the job that saves them, and the list of gateways from which a query learns of gaps (H2).
//! - `pruning`: the job that applies the limits on age and size (H3).
//! - `query`: reads the entries and the gaps. `rows` has their keys.

mod detail;
mod overwrites;
mod pruning;
mod query;
mod recording;
mod rows;
mod saving;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cairn_disk::Clock;
use cairn_types::WallTime;
use parking_lot::Mutex;

pub use self::detail::Detail;
pub use self::query::{Change, Coverage, Gap, HistoryPage, HistoryQuery, Selection};
pub use self::recording::REWIND;
pub(crate) use self::recording::{CommitError, HistoryName, Recording};
pub use self::rows::Position;
pub use self::saving::{ENTRIES_LOST, forget_running_gateways};
pub use crate::author::STORE_ADMINISTRATOR;
use crate::core::Core;
use crate::databases::Databases;

/// The limits of the history.
#[derive(Debug, Clone, Copy)]
pub struct HistoryConfig {
    /// How long an entry is kept.
    pub retention: Duration,
    /// The limit on the size of one tenant's overwrites, and separately on that of its other entries.
    pub tenant_bytes_max: u64,
}

/// One gateway's access to the history.
pub struct History {
    /// The first database.
    core: Arc<Core>,
    clock: Arc<dyn Clock>,
    config: HistoryConfig,
    /// Identifies this process in the catalog.
    writer: u64,
    started: WallTime,
    pending: Mutex<saving::Pending>,
    saver: tokio::sync::Mutex<saving::Saver>,
    collected: tokio::sync::Mutex<Option<query::Collected>>,
    is_closing: AtomicBool,
    /// Whether a save has succeeded, so that a crash would be noticed.
    is_registered: AtomicBool,
    /// Each running change holds it for reading, until its entries are pending.
    changes: Arc<tokio::sync::RwLock<()>>,
    /// The same for each write that may be an overwrite.
    writes: Arc<tokio::sync::RwLock<()>>,
}

impl History {
    /// Makes all databases record their changes for as long as the result lives, and starts the jobs on the first one.
    #[must_use]
    pub fn start(databases: &Databases, clock: Arc<dyn Clock>, config: HistoryConfig) -> Arc<Self> {
        let core = Arc::clone(&databases.first().core);
        let history = Arc::new(Self {
            writer: core.random.next_u64(),
            started: clock.wall_time(),
            core,
            clock,
            config,
            pending: Mutex::default(),
            saver: tokio::sync::Mutex::default(),
            collected: tokio::sync::Mutex::default(),
            is_closing: AtomicBool::new(false),
            is_registered: AtomicBool::new(false),
            changes: Arc::default(),
            writes: Arc::default(),
        });
        for store in databases.all() {
            store.core.history.get_or_init(|| Arc::downgrade(&history));
        }
        for job in [saving::job, pruning::job] {
            databases.first().jobs().start(job(Arc::downgrade(&history)));
        }
        history
    }

    /// Stops the deletions of lifecycle rules, so that none follows the last delivery of the server access logs.
    pub fn begin_shutdown(&self) {
        self.is_closing.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.is_closing.load(Ordering::Relaxed)
    }

    /// How long the entry of an overwrite is kept.
    fn overwrite_retention(&self) -> Duration {
        self.core.config.undo.period.max(Duration::from_hours(24)).min(self.config.retention)
    }

    fn now(&self) -> WallTime {
        self.clock.wall_time()
    }
}
