//! Serves one query of a trace, from this gateway's memory and from the other gateways' batches in the catalog.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use cairn_admin_api::{FailureCode, TracePage};
use cairn_catalog::CatalogResult;
use sha2::{Digest as _, Sha256};

use super::feed::{BATCHES_MAX, Batch};
use super::filter::TraceFilter;
use super::relay::Relay;
use super::{INTERVAL, OF_A_TENANT_MAX, TRACES_MAX, Tracer};
use crate::error::{ApiError, ApiResult};

/// How long a query waits, which paces its client.
const PAUSE: Duration = Duration::from_millis(500);
/// The room of a batch that does not pass through the catalog.
const LOCAL_ROOM: usize = 1 << 20;
/// The most feeds in a cursor. It exceeds the number of gateways that can come and go during a trace.
const SOURCES_MAX: usize = 1024;

/// How far a reader has read.
struct Cursor {
    nonce: u64,
    /// For each feed's `source`, the number of the last batch that was read.
    read: BTreeMap<u64, u64>,
}

impl Cursor {
    fn parse(text: &str) -> ApiResult<Self> {
        let invalid = || ApiError::invalid("the cursor is not one that a trace has returned");
        let number = |text: &str| u64::from_str_radix(text, 16).map_err(|_| invalid());
        let mut parts = text.split('.');
        let nonce = number(parts.next().unwrap_or_default())?;
        let mut read = BTreeMap::new();
        for part in parts {
            let (source, last) = part.split_once('-').ok_or_else(invalid)?;
            read.insert(number(source)?, number(last)?);
        }
        if read.len() > SOURCES_MAX {
            return Err(invalid());
        }
        Ok(Self { nonce, read })
    }

    fn text(&self) -> String {
        let mut text = format!("{:x}", self.nonce);
        for (source, last) in &self.read {
            let _ = write!(text, ".{source:x}-{last:x}");
        }
        text
    }

    /// The filter is a part of the ID, so no cursor leads to the trace of another tenant or of a store administrator.
    fn trace_id(&self, filter: &TraceFilter) -> String {
        let digest = Sha256::digest(serde_json::to_vec(&(self.nonce, filter)).unwrap_or_default());
        hex::encode(digest)
    }

    fn last_of(&self, source: u64) -> u64 {
        self.read.get(&source).copied().unwrap_or(0)
    }

    /// Adds the batches that are new to the page, and moves past them. A batch can be both in memory and in the catalog.
    fn advance(&mut self, mut batches: Vec<Batch>, page: &mut TracePage) {
        batches.sort_by_key(|batch| (batch.source, batch.number));
        for batch in batches {
            let last = self.last_of(batch.source);
            if batch.number <= last {
                continue;
            }
            if batch.number > last + 1 {
                page.warnings
                    .push(format!("Some requests of {} are missing, because they were not read in time.", batch.gateway));
            }
            self.read.insert(batch.source, batch.number);
            page.requests.extend(batch.requests);
            page.totals.extend(batch.totals);
            page.dropped += batch.dropped;
            if !page.gateways.contains(&batch.gateway) {
                page.gateways.push(batch.gateway);
            }
        }
        page.gateways.sort();
        page.requests.sort_by(|one, other| one.time.cmp(&other.time));
        page.cursor = self.text();
    }
}

fn too_many() -> ApiError {
    let message = format!(
        "too many traces are running: at most {TRACES_MAX} in the store, and {OF_A_TENANT_MAX} for a tenant's administrators. End \
         one, and try again."
    );
    ApiError::new(FailureCode::InUse, message)
}

/// How long a query lets requests accumulate before it responds. `is_relayed` says whether other gateways take part.
fn pause_of(filter: &TraceFilter, is_relayed: bool, is_first: bool, is_last: bool) -> Option<Duration> {
    if is_relayed && (is_first || is_last) {
        // The other gateways need a round to join the trace, and one to report its end.
        Some(INTERVAL + PAUSE)
    } else if !is_first || filter.is_sample {
        Some(PAUSE)
    } else {
        None
    }
}

impl Tracer {
    /// Starts or continues a trace, and ends it if `is_last`.
    pub async fn read(&self, filter: TraceFilter, cursor: Option<&str>, is_last: bool) -> ApiResult<TracePage> {
        let is_first = cursor.is_none();
        let mut cursor = match cursor {
            Some(text) => Cursor::parse(text)?,
            None => Cursor { nonce: self.random.next_u64(), read: BTreeMap::new() },
        };
        let id = cursor.trace_id(&filter);
        let mut page = TracePage::default();
        if !is_first && !self.feeds.read().contains_key(&id) {
            page.warnings.push("The trace was interrupted, so requests may be missing.".to_owned());
        }
        let feed = self.feed(&id, &filter, LOCAL_ROOM).ok_or_else(too_many)?;
        let _turn = feed.turn.lock().await;
        feed.mark_queried();
        let relay = self.relay();
        // The first query lists the trace in the catalog, so that the other gateways join it. `Ok(false)` means that too many
        // traces are listed. An error does not fail the query, because this gateway can still report its own requests.
        if is_first
            && let Some(relay) = &relay
            && relay.renew(&id, &filter, &[]).await == Ok(false)
        {
            self.retain(|other, _| other != id);
            return Err(too_many());
        }
        if let Some(pause) = pause_of(&filter, relay.is_some(), is_first, is_last) {
            tokio::time::sleep(pause).await;
        }
        feed.confirm(cursor.last_of(feed.source));
        feed.seal(LOCAL_ROOM);
        // Memory is read before the catalog, so that a batch that moves to the catalog meanwhile is found in one of the two.
        let mut batches: Vec<Batch> = feed.sealed.lock().batches.iter().cloned().collect();
        if let Some(relay) = &relay
            && let Err(error) = fetch(relay, &id, &filter, &cursor, &mut batches).await
        {
            let cause = if filter.is_confined { String::new() } else { format!(": {error}") };
            page.warnings
                .push(format!("The other gateways' requests are late or missing, because the catalog cannot relay them{cause}."));
        }
        feed.mark_queried();
        if is_last {
            self.retain(|other, _| other != id);
            if let Some(relay) = &relay {
                // If this fails, the trace expires.
                let _ = relay.end(&id).await;
            }
        }
        if filter.is_sample {
            page.sample_ms = super::sample::extrapolate(&mut batches);
        }
        cursor.advance(batches, &mut page);
        Ok(page)
    }
}

/// Adds the batches in the catalog, deletes those that the reader has confirmed, and renews the trace.
async fn fetch(
    relay: &Relay<'_>,
    id: &str,
    filter: &TraceFilter,
    cursor: &Cursor,
    batches: &mut Vec<Batch>,
) -> CatalogResult<()> {
    let found = relay.batches(id).await?;
    let newest: BTreeMap<u64, u64> = found.iter().map(|batch| (batch.source, batch.number)).collect();
    // A reader that never advances its cursor must not fill the catalog.
    let is_spent = |batch: &Batch| {
        batch.number <= cursor.last_of(batch.source) || newest[&batch.source].saturating_sub(batch.number) >= BATCHES_MAX as u64
    };
    let (spent, new): (Vec<_>, Vec<_>) = found.into_iter().partition(is_spent);
    batches.extend(new);
    // A sample ends with this query, so it needs no renewal.
    if filter.is_sample {
        return Ok(());
    }
    relay.renew(id, filter, &spent).await.map(drop)
}

/// Panics unless a cursor, and a filter in the form that gateways share, survive a round trip.
#[cfg(feature = "fuzz")]
pub(crate) fn fuzz(text: &str) {
    if let Ok(cursor) = Cursor::parse(text) {
        assert!(Cursor::parse(&cursor.text()).is_ok_and(|again| again.nonce == cursor.nonce && again.read == cursor.read));
    }
    if let Some(filter) = serde_json::from_str(text).ok().and_then(|query| TraceFilter::new(query, None, false).ok()) {
        let again = serde_json::to_string(&filter).and_then(|shared| serde_json::from_str::<TraceFilter>(&shared));
        assert!(again.is_ok_and(|again| format!("{again:?}") == format!("{filter:?}")), "a filter changed in a round trip");
    }
}
