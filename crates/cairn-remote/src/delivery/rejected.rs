//! Lists, retries and discards the changes that are set aside (N7).

use cairn_catalog::{ChangeId, ListSetAside, QueueUpdate, SetAsideChange, UpdateQueue};
use cairn_types::records::{Purpose, QueueRecord};
use cairn_types::{BucketId, ObjectKey, TenantId};

use super::worker::PAGE;
use crate::{RemoteError, RemoteResult, Remotes};

/// The events that an administrator names.
pub struct Selection<'a> {
    /// The bucket's tenant.
    pub tenant: TenantId,
    /// The bucket's name. The bucket may be deleted, because its events outlive it.
    pub bucket: &'a str,
    /// Only the events for this remote.
    pub remote: Option<&'a str>,
    /// Only the events of this key.
    pub key: Option<ObjectKey>,
}

/// What becomes of the selected events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resolution {
    /// They return to their queue.
    Retry,
    /// If the selection names a key, the key's oldest event is dropped and its later events are sent. Otherwise all selected
    /// events that are set aside are dropped.
    Discard,
}

/// Some of the changes that are set aside in one queue.
pub struct SetAsidePage {
    /// That queue.
    pub queue: QueueRecord,
    /// The changes.
    pub changes: Vec<SetAsideChange>,
    /// The position of the next page: a queue ID, and the last change that was listed from that queue. That page can be empty.
    pub next: (u64, Option<ChangeId>),
}

/// The oldest waiting event of a key.
struct Oldest {
    bucket: BucketId,
    queue: u64,
    change: cairn_catalog::Change,
    is_set_aside: bool,
}

impl Remotes {
    /// The queues of the buckets that have or had this name, by ID.
    async fn queues_named(&self, tenant: TenantId, name: &str) -> RemoteResult<Vec<(u64, QueueRecord)>> {
        let current = self.objects.bucket(tenant, name).await?.map(|bucket| bucket.id);
        let is_named = |queue: &QueueRecord| queue.tenant == tenant && queue.bucket_name.as_str() == name;
        let mut queues = Vec::new();
        let (known, unavailable) = self.known_queues(|queue| Some(queue.bucket) == current || is_named(queue)).await?;
        // A deleted bucket's events can be in any database.
        if current.is_none_or(|id| unavailable.contains(&id.database())) {
            crate::remotes::require(&unavailable)?;
        }
        for (id, queue) in known {
            // Skip the queues of a bucket that was restored under another name. They still record its old name.
            if self.stored_bucket(queue.bucket).await?.is_none_or(|(bucket, _)| bucket.name.as_str() == name) {
                queues.push((id, queue));
            }
        }
        if queues.is_empty() {
            return Err(RemoteError::NotFound(format!("no bucket named {name:?} sends events or is replicated")));
        }
        queues.sort_by_key(|(id, _)| *id);
        Ok(queues)
    }

    /// Lists one page of a bucket's changes that are set aside. A position is a queue and a change in it.
    pub async fn set_aside(
        &self,
        tenant: TenantId,
        bucket: &str,
        from: u64,
        after: Option<ChangeId>,
    ) -> RemoteResult<Option<SetAsidePage>> {
        let mut queues = self.queues_named(tenant, bucket).await?.into_iter();
        let Some((id, queue)) = queues.find(|(id, queue)| *id >= from && queue.state.checks.set_aside > 0) else {
            return Ok(None);
        };
        let request = ListSetAside { queue: id, after: if id == from { after } else { None }, limit: PAGE };
        let page = self.store(queue.bucket.database())?.set_aside(request).await?;
        let next = match page.entries.last() {
            Some(last) if page.is_truncated => (id, Some(last.change.id())),
            _ => (id + 1, None),
        };
        Ok(Some(SetAsidePage { queue, changes: page.entries, next }))
    }

    /// Retries or discards events, and returns their number.
    pub async fn resolve_events(&self, selection: Selection<'_>, resolution: Resolution) -> RemoteResult<u64> {
        let Selection { tenant, bucket, remote, key } = selection;
        let mut queues = self.queues_named(tenant, bucket).await?;
        queues.retain(|(_, queue)| queue.purpose != Purpose::Replication && remote.is_none_or(|remote| remote == queue.remote));
        let mut count = 0;
        if let (Resolution::Discard, Some(key)) = (resolution, &key) {
            count += self.discard_oldest(&queues, key).await?;
        } else {
            let update = if resolution == Resolution::Retry { QueueUpdate::Release } else { QueueUpdate::Discard };
            for (id, queue) in &queues {
                count += self.resolve_all(queue.bucket, *id, key.as_ref(), update).await?;
            }
        }
        if count == 0 && (key.is_some() || queues.is_empty()) {
            return Err(RemoteError::NotFound(format!(
                "no such event was rejected; see `cairn admin notification failures {bucket}`"
            )));
        }
        Ok(count)
    }

    /// Drops a key's oldest event, and returns its later events to the queue. Returns the number of dropped events: 0 or 1.
    async fn discard_oldest(&self, queues: &[(u64, QueueRecord)], key: &ObjectKey) -> RemoteResult<u64> {
        let mut found = Vec::new();
        for (id, queue) in queues {
            let store = self.store(queue.bucket.database())?;
            let set_aside = store.set_aside(ListSetAside { queue: *id, after: Some((key.clone(), 0)), limit: 1 }).await?.entries;
            let candidate = |change, is_set_aside| Oldest { bucket: queue.bucket, queue: *id, change, is_set_aside };
            let mut candidates: Vec<Oldest> = set_aside.into_iter().map(|entry| candidate(entry.change, true)).collect();
            // An event is not set aside while the remote accepts nothing at all, so also search the failing queue itself.
            if queue.state.error.is_some() {
                let waiting = store.changes(*id, 0, PAGE).await?.changes;
                candidates.extend(waiting.into_iter().map(|change| candidate(change, false)));
            }
            candidates.retain(|event| event.change.record.key == *key);
            if let Some(oldest) = candidates.into_iter().min_by_key(|event| event.change.sequence) {
                found.push(oldest);
            }
        }
        let Some(Oldest { bucket, queue, change, is_set_aside }) = found.pop() else { return Ok(0) };
        if !found.is_empty() {
            return Err(RemoteError::Invalid("this key has events for several remotes; name one with --remote".to_owned()));
        }
        let (remove, update) = if is_set_aside {
            (Vec::new(), QueueUpdate::Discard(vec![change.id()]))
        } else {
            (vec![change.sequence], QueueUpdate::Dropped(change.record.time))
        };
        self.store(bucket.database())?.update_queue(UpdateQueue { bucket, queue, remove, update: Some(update) }).await?;
        self.resolve_all(bucket, queue, Some(key), QueueUpdate::Release).await.map(|_| 1)
    }

    /// Applies an update to a queue's changes that are set aside, the oldest of each key first. Returns their number.
    pub(super) async fn resolve_all(
        &self,
        bucket: BucketId,
        queue: u64,
        key: Option<&ObjectKey>,
        update: fn(Vec<ChangeId>) -> QueueUpdate,
    ) -> RemoteResult<u64> {
        let mut after = key.map(|key| (key.clone(), 0));
        let mut count = 0;
        loop {
            let page = self.store(bucket.database())?.set_aside(ListSetAside { queue, after, limit: PAGE }).await?;
            let changes = page.entries.iter().map(|entry| entry.change.id());
            let changes: Vec<ChangeId> = changes.take_while(|(found, _)| key.is_none_or(|key| key == found)).collect();
            if changes.is_empty() {
                return Ok(count);
            }
            after = changes.last().cloned();
            count += changes.len() as u64;
            self.update_queue(bucket, queue, update(changes)).await?;
        }
    }
}
