//! Cleans up after the client has its response: registers late copies in batches (B4), and deletes copies that will never be
//! referenced.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use cairn_types::{BlobId, ChunkId, Locator, SessionId, ZoneIndex};
use tokio::sync::mpsc;

use crate::catalog_port::{AddLocators, AddOutcome, Replica};
use crate::data_path::progress::Straggler;
use crate::replicator::{Counters, Replicator};
use crate::writer_session::WriterSession;

/// The maximum number of stragglers per commit.
const STRAGGLERS_MAX: usize = 256;
/// The maximum number of copies per delete.
const DELETES_MAX: usize = 128;

/// Registers stragglers until the replicator is dropped.
pub(crate) async fn register_stragglers(replicator: Weak<Replicator>, mut queue: mpsc::Receiver<Straggler>) {
    let mut batch = Vec::new();
    while queue.recv_many(&mut batch, STRAGGLERS_MAX).await > 0 {
        let Some(replicator) = replicator.upgrade() else { return };
        if batch.len() < STRAGGLERS_MAX {
            tokio::time::sleep(replicator.config.straggler_batch_delay).await;
            while batch.len() < STRAGGLERS_MAX {
                let Ok(more) = queue.try_recv() else { break };
                batch.push(more);
            }
        }
        register_batch(&replicator, std::mem::take(&mut batch)).await;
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
            additions.entry((blob, copy.zone)).or_insert_with(|| AddLocators { blob, zone: copy.zone, places: Vec::new() });
        addition.places.push((copy.ordinal, copy.replica));
    }
    for (session, additions) in grouped {
        // A request is all or nothing, so it must not mix copies of different incarnations.
        let additions = additions.into_values().flat_map(by_incarnation).collect();
        add(replicator, session, additions).await;
    }
    drop(sessions);
}

fn by_incarnation(addition: AddLocators) -> impl Iterator<Item = AddLocators> {
    let AddLocators { blob, zone, places } = addition;
    let mut incarnations: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (ordinal, replica) in places {
        incarnations.entry(replica.incarnation).or_default().push((ordinal, replica));
    }
    incarnations.into_values().map(move |places| AddLocators { blob, zone, places })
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
            AddOutcome::Added => Counters::add(&replicator.counters.stragglers_folded, addition.places.len()),
            AddOutcome::Refused => {
                Counters::add(&replicator.counters.stragglers_refused, addition.places.len());
                for (ordinal, replica) in addition.places {
                    replicator.queue_delete(addition.zone, replica, ChunkId { blob: addition.blob, ordinal });
                }
            }
        }
    }
}

/// Deletes copies in one zone until the replicator is dropped. Failed deletes are left to the garbage collector.
pub(crate) async fn delete_copies(replicator: Weak<Replicator>, zone: ZoneIndex, mut queue: mpsc::Receiver<(Replica, ChunkId)>) {
    let mut batch = Vec::new();
    while queue.recv_many(&mut batch, DELETES_MAX).await > 0 {
        let Some(replicator) = replicator.upgrade() else { return };
        // Copies of an earlier incarnation were lost with it, and their locators may now refer to new copies of the same chunks.
        let incarnation = replicator.zones.incarnation(zone);
        let present: Vec<(Locator, ChunkId)> = std::mem::take(&mut batch)
            .into_iter()
            .filter(|(replica, _)| Some(replica.incarnation) == incarnation)
            .map(|(replica, id)| (replica.locator, id))
            .collect();
        if !present.is_empty() {
            let responses = replicator.zones.delete(zone, &present).await;
            let deleted = responses.iter().filter(|response| response.is_ok()).count();
            Counters::add(&replicator.counters.copies_discarded, deleted);
        }
    }
}
