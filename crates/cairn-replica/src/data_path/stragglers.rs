//! Cleans up after the client has its response: registers late copies in batches (B4), and deletes copies that will never be
//! referenced.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_jobs::{Job, Registration, Round};
use cairn_types::{BlobId, ChunkId, Locator, SessionId, ZoneIndex};
use futures::future::BoxFuture;
use tokio::sync::{Mutex, mpsc};

use crate::catalog_port::{AddLocators, AddOutcome, Replica};
use crate::data_path::progress::Straggler;
use crate::replicator::{Counters, Replicator};
use crate::writer_session::WriterSession;

/// The maximum number of stragglers per commit.
const STRAGGLERS_MAX: usize = 256;
/// The maximum number of copies per delete.
const DELETES_MAX: usize = 128;
/// The delay between rounds while a queue is empty. A new entry ends it.
const IDLE_INTERVAL: Duration = Duration::from_secs(3_600);

/// The receiving end of a queue, which outlives a panic of its job.
type Queue<T> = Arc<Mutex<mpsc::Receiver<T>>>;

/// The job that registers stragglers.
pub(crate) fn registration_job(replicator: &Arc<Replicator>, queue: mpsc::Receiver<Straggler>) -> Registration {
    let replicator = Arc::downgrade(replicator);
    let queue = Queue::new(queue.into());
    let create = move |_| Register { replicator: replicator.clone(), queue: queue.clone(), batch: Vec::new() };
    Registration::new("late-copies", IDLE_INTERVAL, create).cancellable()
}

/// The job that deletes unreferenced copies, with one queue for each zone. Failed deletes are left to the garbage collector.
pub(crate) fn discard_job(replicator: &Arc<Replicator>, queues: Vec<mpsc::Receiver<(Replica, ChunkId)>>) -> Registration {
    let replicator = Arc::downgrade(replicator);
    let queues: Vec<Queue<_>> = queues.into_iter().map(|queue| Queue::new(queue.into())).collect();
    let create = move |_, zone: ZoneIndex| Discard {
        replicator: replicator.clone(),
        zone,
        queue: queues[zone.get()].clone(),
        batch: Vec::new(),
    };
    Registration::per_zone("discard", IDLE_INTERVAL, create).cancellable()
}

/// Waits for the first entries of a batch. The queue closes only with the replicator, which also stops the job.
async fn receive<T>(queue: &Queue<T>, batch: &mut Vec<T>, count_max: usize) {
    if queue.lock().await.recv_many(batch, count_max).await == 0 {
        std::future::pending::<()>().await;
    }
}

struct Register {
    replicator: Weak<Replicator>,
    queue: Queue<Straggler>,
    batch: Vec<Straggler>,
}

impl Job for Register {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            if self.batch.is_empty() {
                return Ok(false);
            }
            let Some(replicator) = self.replicator.upgrade() else { return Ok(false) };
            if self.batch.len() < STRAGGLERS_MAX {
                tokio::time::sleep(replicator.config.straggler_batch_delay).await;
                let mut queue = self.queue.lock().await;
                let room = STRAGGLERS_MAX - self.batch.len();
                self.batch.extend(std::iter::from_fn(|| queue.try_recv().ok()).take(room));
            }
            register_batch(&replicator, std::mem::take(&mut self.batch)).await;
            Ok(false)
        })
    }

    fn wait_for_work(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(receive(&self.queue, &mut self.batch, STRAGGLERS_MAX))
    }
}

async fn register_batch(replicator: &Arc<Replicator>, batch: Vec<Straggler>) {
    // Keep the sessions open until their copies are registered.
    let sessions: BTreeMap<SessionId, Arc<WriterSession>> =
        batch.iter().map(|straggler| (straggler.session.id(), Arc::clone(&straggler.session))).collect();
    let mut grouped: BTreeMap<SessionId, BTreeMap<(BlobId, ZoneIndex), AddLocators>> = BTreeMap::new();
    for Straggler { session, blob, copy } in batch {
        let additions = grouped.entry(session.id()).or_default();
        let addition =
            additions.entry((blob, copy.zone)).or_insert_with(|| AddLocators { blob, zone: copy.zone, replicas: Vec::new() });
        addition.replicas.push((copy.ordinal, copy.replica));
    }
    for (session, additions) in grouped {
        // A request is all or nothing, so it must not mix copies of different incarnations.
        let additions = additions.into_values().flat_map(by_incarnation).collect();
        add(replicator, session, additions).await;
    }
    drop(sessions);
}

fn by_incarnation(addition: AddLocators) -> impl Iterator<Item = AddLocators> {
    let AddLocators { blob, zone, replicas } = addition;
    let mut incarnations: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (ordinal, replica) in replicas {
        incarnations.entry(replica.incarnation).or_default().push((ordinal, replica));
    }
    incarnations.into_values().map(move |replicas| AddLocators { blob, zone, replicas })
}

/// Makes one attempt. A request of unknown outcome is neither retried nor undone. The copy may have been registered and then
/// deleted as corrupt, so a retry would register a missing copy. Or the session may have closed, so a rejected retry would say
/// nothing about the first attempt.
async fn add(replicator: &Arc<Replicator>, session: SessionId, additions: Vec<AddLocators>) {
    match replicator.catalog.add_locators(session, additions.clone()).await {
        Ok(outcomes) => settle(replicator, additions, outcomes),
        Err(error) => {
            tracing::debug!(%error, copies = additions.len(), "cannot register stragglers; leaving them to repair and garbage collection");
        }
    }
}

/// Counts the outcomes and deletes rejected copies (B4).
fn settle(replicator: &Arc<Replicator>, additions: Vec<AddLocators>, outcomes: Vec<AddOutcome>) {
    for (addition, outcome) in additions.into_iter().zip(outcomes) {
        match outcome {
            AddOutcome::Added => Counters::add(&replicator.counters.stragglers_registered, addition.replicas.len()),
            AddOutcome::Refused => {
                Counters::add(&replicator.counters.stragglers_refused, addition.replicas.len());
                for (ordinal, replica) in addition.replicas {
                    replicator.queue_delete(addition.zone, replica, ChunkId { blob: addition.blob, ordinal });
                }
            }
        }
    }
}

struct Discard {
    replicator: Weak<Replicator>,
    zone: ZoneIndex,
    queue: Queue<(Replica, ChunkId)>,
    batch: Vec<(Replica, ChunkId)>,
}

impl Job for Discard {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            let Some(replicator) = self.replicator.upgrade() else { return Ok(false) };
            // Skip the copies of an earlier incarnation. They were lost with it, and their locators may now refer to new copies
            // of the same chunks.
            let incarnation = replicator.zones.incarnation(self.zone);
            let present = self.batch.drain(..).filter(|(replica, _)| Some(replica.incarnation) == incarnation);
            let present: Vec<(Locator, ChunkId)> = present.map(|(replica, id)| (replica.locator, id)).collect();
            if !present.is_empty() {
                replicator.zones.delete(self.zone, &present).await;
            }
            Ok(false)
        })
    }

    fn wait_for_work(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(receive(&self.queue, &mut self.batch, DELETES_MAX))
    }
}
