//! Finds events behind a first page that is full of failing keys, so that a webhook can show that it accepts others (N7).

use std::collections::BTreeMap;

use cairn_catalog::Change;
use cairn_types::ObjectKey;

use super::worker::{PAGE, WINDOW_PAGES, Worker};
use crate::RemoteResult;

/// How many keys one search returns.
const KEYS_MAX: usize = 16;

/// Picks up to `KEYS_MAX` keys, evenly spread over the queue's first `WINDOW_PAGES` pages, and returns the oldest event of each.
/// The key that entered those pages last is always among them.
///
/// The pages are separate snapshots, so one pass can miss an event that commits into a page that the pass has already read. Such
/// an event commits before any later event of its key, so a second pass sees it (N2).
pub async fn later_events(worker: &Worker, is_wanted: impl Fn(&ObjectKey) -> bool) -> RemoteResult<Vec<Change>> {
    let mut found: Vec<Change> = oldest_events(worker, is_wanted).await?.into_values().flatten().collect();
    found.sort_by_key(|change| std::cmp::Reverse(change.sequence));
    if found.is_empty() {
        return Ok(found);
    }
    let chosen: Vec<&ObjectKey> = found.iter().step_by(found.len().div_ceil(KEYS_MAX)).map(|change| &change.record.key).collect();
    Ok(oldest_events(worker, |key| chosen.contains(&key)).await?.into_values().flatten().collect())
}

/// The first event of each wanted key. `None` if it must wait for one that is set aside.
async fn oldest_events(
    worker: &Worker,
    is_wanted: impl Fn(&ObjectKey) -> bool,
) -> RemoteResult<BTreeMap<ObjectKey, Option<Change>>> {
    let mut oldest = BTreeMap::new();
    let mut after = 0;
    for _ in 0..WINDOW_PAGES {
        let page = worker.store.changes(worker.queue, after, PAGE).await?;
        let Some(last) = page.changes.last() else { break };
        after = last.sequence;
        for change in page.changes.into_iter().filter(|change| is_wanted(&change.record.key)) {
            let is_held = page.held.contains(&change.sequence);
            oldest.entry(change.record.key.clone()).or_insert(if is_held { None } else { Some(change) });
        }
    }
    Ok(oldest)
}
