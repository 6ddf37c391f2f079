//! Converts blobs between three copies and erasure coding, and spreads shards that share a disk (B9, ADR 42).
//!
//! The work is a queue in the entries of a catalog note, which the store's scan of versions fills. The queue is only a hint: a
//! task that fails is dropped, and the next scan adds it again. All gateways share the queue. A task that lacks
//! [`space`] stays in it.

mod space;

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use cairn_catalog::ConvertBlob;
use cairn_catalog::notes::{CONVERSIONS, Entries};
use cairn_jobs::{Context, Counter, Job, RateUnit, Registration, Round, Wait};
use cairn_types::ids::ZONE_COUNT;
use cairn_types::{BlobId, SessionId, ZoneIndex};
use futures::{StreamExt as _, stream};

use self::space::Space;
use crate::catalog_port::{Blob, BlobContent, Layout, PortResult};
pub use crate::data_path::rewrite::{DISKS_NEEDED, Spread};
use crate::replicator::Replicator;

/// Limits and timing of conversion.
#[derive(Debug, Clone)]
pub struct ConversionConfig {
    /// One gateway's rate limit in data bytes.
    pub bytes_per_second: u64,
    /// The number of blobs that are converted concurrently. Each holds about three times a chunk in memory.
    pub blobs_at_once: usize,
    /// Tasks per page.
    pub page: u32,
    /// The polling interval when the queue is empty.
    pub idle_pause: Duration,
    /// The free space that conversion leaves in each zone, in addition to a share of the zone's stored bytes.
    pub free_bytes_min: u64,
}

impl Default for ConversionConfig {
    fn default() -> Self {
        Self { bytes_per_second: 64 << 20, blobs_at_once: 4, page: 128, idle_pause: Duration::from_secs(5), free_bytes_min: 0 }
    }
}

/// Blobs that were converted or spread.
pub const BLOBS_CONVERTED: Counter = Counter("blobs_converted");
/// Their data bytes.
pub const BYTES_CONVERTED: Counter = Counter("bytes_converted");
/// Conversions that failed, or whose blob changed meanwhile.
pub const CONVERSIONS_FAILED: Counter = Counter("conversions_failed");

/// What should happen to a blob.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Task {
    /// The wanted layout. A blob that has it already gets its shards spread.
    pub layout: Layout,
    /// The placement of new shards.
    pub spread: Spread,
    /// The reference count that the scan saw. If the count has changed, a version of another storage class may share the blob.
    pub references: u64,
}

impl Task {
    /// An entry has one byte each for the layout and the spread, 8 bytes for the reference count, and then the settings under
    /// which the task was made.
    fn encode(self, settings: &[u8]) -> Bytes {
        let choices = [u8::from(self.layout == Layout::ErasureCoded), u8::from(self.spread == Spread::Required)];
        [&choices[..], &self.references.to_be_bytes(), settings].concat().into()
    }

    fn decode(mut entry: &[u8], settings: &[u8]) -> Option<Self> {
        let layout = if entry.try_get_u8().ok()? == 1 { Layout::ErasureCoded } else { Layout::ThreeCopies };
        let spread = if entry.try_get_u8().ok()? == 1 { Spread::Required } else { Spread::Preferred };
        let references = entry.try_get_u64().ok()?;
        (entry == settings).then_some(Self { layout, spread, references })
    }
}

impl Replicator {
    /// Adds tasks to the queue. `settings` identifies the settings of the storage classes, and cancels the tasks of other
    /// settings.
    pub async fn queue_conversions(&self, settings: &[u8], tasks: &[(BlobId, Task)]) -> PortResult<()> {
        let entries = tasks.iter().map(|(blob, task)| (Bytes::copy_from_slice(&blob.encode()), Some(task.encode(settings))));
        let change = |old: Option<Bytes>| {
            let is_unchanged = tasks.is_empty() && old.unwrap_or_default() == settings;
            if is_unchanged { None } else { Some(Bytes::copy_from_slice(settings)) }
        };
        CONVERSIONS.update_entries(self.catalog.notes(), Some(entries.collect()), change).await?;
        Ok(())
    }
}

/// The conversion job.
pub fn job(replicator: &Arc<Replicator>, config: ConversionConfig) -> Registration {
    let replicator = Arc::clone(replicator);
    let rate = config.bytes_per_second;
    let registration = Registration::new("conversion", config.idle_pause, move |context| Conversion {
        context,
        replicator: Arc::clone(&replicator),
        config: config.clone(),
        from: Bytes::new(),
        space: Space::new(config.free_bytes_min),
    });
    registration
        .lease("conversion")
        .rate_limit(rate, rate)
        .adjustable(RateUnit::Bytes, Some(rate))
        .progress(BLOBS_CONVERTED)
        .pausable()
}

struct Conversion {
    context: Arc<Context>,
    replicator: Arc<Replicator>,
    config: ConversionConfig,
    /// The cursor in the queue.
    from: Bytes,
    space: Space,
}

/// An entry of the queue.
struct QueuedTask {
    key: Bytes,
    blob: BlobId,
    /// `None` if other settings have cancelled it.
    task: Option<Task>,
}

/// What becomes of an entry of the queue.
enum TaskOutcome {
    /// The entry with this key is removed. Its task has succeeded, has failed or was cancelled.
    Done(Bytes),
    /// It stays until there is space.
    Waiting(Wait),
    /// It stays, because the job was stopped.
    Stopped,
}

/// The bytes of the copies or shards that have no locator yet.
fn unwritten_bytes(content: &BlobContent) -> u64 {
    let copies = if content.layout == Layout::ThreeCopies { ZONE_COUNT } else { 1 };
    let lacking = content.stored().map(|(_, stored)| (stored.data_length, copies - stored.replicas.iter().flatten().count()));
    lacking.map(|(length, count)| u64::from(length) * count as u64).sum()
}

impl Job for Conversion {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            let (has_more, wait) = self.convert_page().await?;
            self.context.set_wait(wait);
            Ok(has_more)
        })
    }
}

impl Conversion {
    /// Runs this gateway's share of one page of tasks. Returns whether more work is ready, and what other tasks wait for.
    async fn convert_page(&mut self) -> PortResult<(bool, Option<Wait>)> {
        let catalog = &self.replicator.catalog;
        let from = std::mem::take(&mut self.from);
        let Entries { value, page, next, .. } = CONVERSIONS.entries(catalog.notes(), &[], &from, self.config.page).await?;
        let Some(settings) = value else { return Ok((false, None)) };
        if page.entries.is_empty() {
            return Ok((false, None));
        }
        if let Some(wait) = self.obstacle().await? {
            return Ok((false, Some(wait)));
        }
        // The lease only selects the gateway whose status administrators see.
        self.context.has_lease().await?;
        self.replicator.refresh_incarnations().await?;
        let members = self.context.members().await?;
        let mut own = Vec::new();
        for (key, entry) in page.entries {
            let Ok(encoded) = key.as_ref().try_into() else { continue };
            let blob = BlobId::decode(encoded);
            if members.owns(blob) {
                own.push(QueuedTask { key, blob, task: Task::decode(&entry, &settings) });
            }
        }
        let job = &*self;
        let run = |queued| job.run_task(queued);
        let outcomes: Vec<_> = stream::iter(own).map(run).buffer_unordered(self.config.blobs_at_once.max(1)).collect().await;
        let mut wait = None;
        if outcomes.is_empty() {
            // This gateway has no task, but reports a lack of space anyway, because administrators see only the lease holder's
            // status. Reserving 0 bytes only checks the space.
            wait = self.space.reserve(&self.replicator.zones, 0).await.err();
        }
        let mut done = Vec::new();
        for outcome in outcomes {
            match outcome {
                TaskOutcome::Done(key) => done.push((key, None)),
                TaskOutcome::Waiting(reason) => wait = wait.or(Some(reason)),
                TaskOutcome::Stopped => {}
            }
        }
        let has_more = (next.is_some() && wait.is_none()) || !done.is_empty();
        if !done.is_empty() {
            CONVERSIONS.update_entries(self.replicator.catalog.notes(), Some(done), |settings| settings).await?;
        }
        self.from = next.unwrap_or_default();
        Ok((has_more, wait))
    }

    /// What keeps every task from running, if anything does.
    async fn obstacle(&self) -> PortResult<Option<Wait>> {
        if self.replicator.catalog.awaits_review().await? {
            let reason = "the catalog awaits review. Run `cairn admin catalog status`".to_owned();
            return Ok(Some(Wait { zone: None, reason }));
        }
        if let Some(zone) = ZoneIndex::ALL.into_iter().find(|zone| !self.replicator.zones.takes_writes(*zone)) {
            let reason = "it is offline or full, and conversion needs all three zones. Run `cairn admin zone status`".to_owned();
            return Ok(Some(Wait { zone: Some(zone.get()), reason }));
        }
        Ok(None)
    }

    async fn run_task(&self, QueuedTask { key, blob, task }: QueuedTask) -> TaskOutcome {
        let Some(task) = task else { return TaskOutcome::Done(key) };
        match self.convert(blob, task).await {
            Ok(None) => {}
            Ok(Some(wait)) => return TaskOutcome::Waiting(wait),
            Err(error) => {
                self.context.add(CONVERSIONS_FAILED, 1);
                self.context.record_error(format_args!("cannot convert blob {blob:?}: {error}"));
            }
        }
        if self.context.should_stop() { TaskOutcome::Stopped } else { TaskOutcome::Done(key) }
    }

    /// Runs a task, or returns what it waits for.
    async fn convert(&self, id: BlobId, task: Task) -> Result<Option<Wait>, String> {
        let replicator = &self.replicator;
        let catalog = &self.replicator.catalog;
        if self.context.should_stop() {
            return Ok(None);
        }
        let Some(source) = catalog.blob(id).await.map_err(|error| error.to_string())? else { return Ok(None) };
        let Some(target) = self.plan(&source, task) else { return Ok(None) };
        // The replaced form gets a record of its own. Skip the blob if an earlier conversion's form still occupies that record
        // and awaits deletion (B10).
        let superseded = catalog.blob(id.superseded(source.content.layout)).await.map_err(|error| error.to_string())?;
        if superseded.is_some() {
            return Ok(None);
        }
        if task.spread == Spread::Required && replicator.disk_counts().iter().any(|count| *count < DISKS_NEEDED) {
            return Err(format!("a zone has fewer than {DISKS_NEEDED} volume servers with free space"));
        }
        let bytes = unwritten_bytes(&target.content);
        if let Err(wait) = self.space.reserve(&replicator.zones, bytes).await {
            return Ok(Some(wait));
        }
        self.context.set_wait(None);
        let replaced = self.replace(&source, target, task).await;
        self.space.release(bytes).await;
        replaced.map(|()| None)
    }

    /// Writes and commits the new form.
    async fn replace(&self, source: &Blob, mut target: Blob, task: Task) -> Result<(), String> {
        let replicator = &self.replicator;
        let catalog = &self.replicator.catalog;
        let id = source.id;
        // Holding the session keeps the garbage collector away from what is written (S1).
        let session = replicator.session().filter(|session| session.is_open()).ok_or("the gateway has no session")?;
        let written = self.write(session.id(), source, &mut target, task.spread).await;
        let new = target.content.without(&source.content);
        if written != Ok(true) {
            replicator.discard(id, &new);
            return written.map(drop);
        }
        let index_keys = new.replicas().filter_map(|(_, zone, replica)| catalog.index_key(id, zone, replica));
        let request = ConvertBlob {
            session: session.id(),
            id,
            references: task.references,
            from: source.content.clone(),
            to: target.content,
            index_keys: index_keys.collect::<std::collections::BTreeSet<_>>().into_iter().collect(),
        };
        // After an error the record may reference the new form, so only the garbage collector may delete it.
        if catalog.call(catalog.catalog.convert_blob(request)).await.map_err(|error| error.to_string())? {
            self.context.advance(BLOBS_CONVERTED, 1);
            self.context.add(BYTES_CONVERTED, source.content.length());
        } else {
            replicator.discard(id, &new);
            self.context.add(CONVERSIONS_FAILED, 1);
        }
        Ok(())
    }

    /// The blob as it should be, without the locators that must be written. `None` if there is nothing to do.
    fn plan(&self, source: &Blob, task: Task) -> Option<Blob> {
        if source.pending_deletion {
            return None;
        }
        if source.content.layout != task.layout {
            return Some(Blob { content: source.content.unplaced(task.layout), ..*source });
        }
        let mut target = source.clone();
        let disks = self.replicator.disk_counts();
        for (ordinal, zone) in self.replicator.crowded_shards(&source.content) {
            let slot = target.content.slot_mut(ordinal, zone)?;
            if disks[zone.get()] >= DISKS_NEEDED {
                *slot = None;
            }
        }
        (target != *source).then_some(target)
    }

    /// Writes everything that `target` lacks. Returns `false` if the job was stopped.
    async fn write(&self, session: SessionId, source: &Blob, target: &mut Blob, spread: Spread) -> Result<bool, String> {
        let incarnations = self.replicator.incarnations();
        for (chunk, record) in (0..).zip(&source.content.chunks) {
            if target.content.vacant(chunk, &incarnations).is_empty() {
                continue;
            }
            self.context.throttle(record.data_length.into()).await;
            if self.context.should_stop() {
                return Ok(false);
            }
            let mut faults = Vec::new();
            let read = self.replicator.read_chunk(source, chunk, &mut faults).await;
            for report in faults {
                self.replicator.report_corruption_unless_moved(report).await;
            }
            let data = read.map_err(|error| error.to_string())?;
            self.replicator.fill(session, target, (chunk, data), spread).await?;
            self.context.record_progress();
        }
        Ok(true)
    }
}
