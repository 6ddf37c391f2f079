//! What one gateway has collected for one trace. Its memory is bounded: a request that finds no room is only counted.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use cairn_admin_api::{TraceCounts, TraceTotal, TraceTotalKind as Kind, TracedRequest};
use cairn_store::directory::TenantNames;
use cairn_store::requests::RequestRecord;
use cairn_types::TenantId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::filter::{TraceFilter, bucket_of, milliseconds};

/// The most batches of a feed that wait for their reader, in memory and in the catalog.
pub(super) const BATCHES_MAX: usize = 12;
/// For a summary: the most names of one kind, such as buckets or clients, that a batch counts, and the most that it reports.
const NAMES_COUNTED_MAX: usize = 2000;
const NAMES_REPORTED_MAX: usize = 100;
/// A longer bucket name is not counted. A client can send one, but only for a bucket that does not exist.
const NAME_LENGTH_MAX: usize = 1100;
/// About the size of a total's JSON without its name.
const TOTAL_JSON_BYTES: usize = 150;

/// The requests of a feed between two reports. Gateways share it as JSON.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Batch {
    /// Identifies the feed.
    pub source: u64,
    /// Counts the feed's batches, from 1.
    pub number: u64,
    pub gateway: String,
    pub requests: Vec<TracedRequest>,
    pub totals: Vec<TraceTotal>,
    pub dropped: u64,
    /// The time from the start of the feed to the end of this batch.
    pub elapsed: std::time::Duration,
}

pub(super) struct Feed {
    pub filter: TraceFilter,
    pub source: u64,
    gateway: String,
    started: Instant,
    /// The only lock that requests take.
    open: Mutex<Open>,
    pub sealed: Mutex<Sealed>,
    pub lease: Mutex<Lease>,
    /// The queries of a trace take turns, so that a reader cannot cause more catalog commits by querying in parallel.
    pub turn: tokio::sync::Mutex<()>,
}

/// The batch that requests add to.
#[derive(Default)]
struct Open {
    records: Vec<Arc<RequestRecord>>,
    totals: BTreeMap<Kind, BTreeMap<Name, TraceCounts>>,
    dropped: u64,
    /// The bytes used and allowed. The last record may exceed the room, and the next batches pay for that.
    used: usize,
    room: usize,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Name {
    tenant: Option<TenantId>,
    text: String,
}

/// The batches that neither the reader nor the catalog has confirmed.
#[derive(Default)]
pub(super) struct Sealed {
    pub batches: VecDeque<Batch>,
    last_number: u64,
}

/// The signs that the reader is still there.
pub(super) struct Lease {
    pub renewed: Instant,
    /// The trace's count of renewals, as this gateway last read it from the catalog.
    pub renewals: Option<u64>,
    /// When the reader last queried this gateway.
    pub queried: Option<Instant>,
}

impl Feed {
    /// Creates a feed whose first batch has `room` bytes.
    pub fn new(filter: TraceFilter, source: u64, gateway: &str, room: usize) -> Self {
        Self {
            // A tenant administrator sees a pseudonym: the top 24 bits of the feed's random ID.
            gateway: if filter.is_confined { format!("gateway-{:06x}", source >> 40) } else { gateway.to_owned() },
            filter,
            source,
            started: Instant::now(),
            open: Mutex::new(Open { room, ..Open::default() }),
            sealed: Mutex::default(),
            lease: Mutex::new(Lease { renewed: Instant::now(), renewals: None, queried: None }),
            turn: tokio::sync::Mutex::default(),
        }
    }

    /// Adds a record if it matches.
    pub fn offer(&self, record: &Arc<RequestRecord>) {
        if !self.filter.matches(record) {
            return;
        }
        if self.filter.is_summary {
            return self.count(record);
        }
        let size = size_of_record(record);
        let mut open = self.open.lock();
        if open.used < open.room {
            open.used += size;
            open.records.push(Arc::clone(record));
        } else {
            open.dropped += 1;
        }
    }

    /// Adds a request to the totals of a summary.
    fn count(&self, record: &RequestRecord) {
        let Some(exchange) = &record.exchange else { return };
        let counts = TraceCounts {
            requests: 1,
            errors: (exchange.status >= 400).into(),
            slowed_down: exchange.failure.as_ref().is_some_and(|failure| failure.code == "SlowDown").into(),
            received_bytes: exchange.received,
            sent_bytes: exchange.sent,
            duration_ms: milliseconds(exchange.duration),
        };
        let tenant = record.tenant;
        let bucket = bucket_of(record).filter(|name| name.len() <= NAME_LENGTH_MAX);
        let signer = self.filter.caller(record).filter(|caller| caller.identity.is_some());
        let names = [
            (Kind::All, None, Some(String::new())),
            (Kind::Tenant, tenant, Some(String::new())),
            (Kind::Bucket, tenant, bucket.map(str::to_owned)),
            (Kind::AccessKey, tenant, signer.map(|caller| caller.access_key_id.clone())),
            (Kind::Object, tenant, bucket.zip(record.key.as_ref()).map(|(bucket, key)| format!("{bucket}/{key}"))),
            (Kind::Client, None, record.client.map(|address| address.to_string())),
        ];
        let mut open = self.open.lock();
        for (kind, tenant, text) in names {
            let Some(name) = text.map(|text| Name { tenant, text }) else { continue };
            let totals = open.totals.entry(kind).or_default();
            if totals.len() < NAMES_COUNTED_MAX || totals.contains_key(&name) {
                *totals.entry(name).or_default() += counts;
            }
        }
    }

    /// Closes the open batch, even if it is empty, and gives the next one `room` bytes.
    pub fn seal(&self, room: usize) {
        let mut sealed = self.sealed.lock();
        let Open { records, totals, dropped, .. } = {
            let mut open = self.open.lock();
            // What this batch has used beyond its room counts against the next one.
            let used = open.used.saturating_sub(open.room);
            std::mem::replace(&mut *open, Open { used, room, ..Open::default() })
        };
        sealed.last_number += 1;
        let batch = Batch {
            source: self.source,
            number: sealed.last_number,
            gateway: self.gateway.clone(),
            requests: records.iter().map(|record| self.filter.show(record, &self.gateway)).collect(),
            totals: totals.into_iter().flat_map(|(kind, totals)| busiest(kind, totals, room / 4)).collect(),
            dropped,
            elapsed: self.started.elapsed(),
        };
        if sealed.batches.len() == BATCHES_MAX {
            sealed.batches.pop_front();
        }
        sealed.batches.push_back(batch);
    }

    /// Forgets the batches up to this number.
    pub fn confirm(&self, number: u64) {
        self.sealed.lock().batches.retain(|batch| batch.number > number);
    }
}

/// The totals with the most requests, as many as fit in `room` bytes.
fn busiest(kind: Kind, totals: BTreeMap<Name, TraceCounts>, room: usize) -> impl Iterator<Item = TraceTotal> {
    let mut totals: Vec<_> = totals.into_iter().collect();
    totals.sort_by_key(|(_, counts)| std::cmp::Reverse(counts.requests));
    totals.truncate(NAMES_REPORTED_MAX);
    let mut used = 0;
    let mut fitting = 0;
    for (name, _) in &totals {
        used += TOTAL_JSON_BYTES + name.text.len();
        if used > room {
            break;
        }
        fitting += 1;
    }
    let total =
        move |(Name { tenant, text }, counts)| TraceTotal { kind, tenant: tenant.map(TenantNames::unknown), name: text, counts };
    totals.into_iter().take(fitting).map(total)
}

/// Estimates the size of a record's JSON. The constants stand for the field names and the short fields.
fn size_of_record(record: &RequestRecord) -> usize {
    let mut size = 500;
    if let Some(exchange) = &record.exchange {
        size += 2 * exchange.target.len() + exchange.method.len();
        size += exchange.user_agent.as_ref().map_or(0, String::len);
        size += exchange.headers.iter().map(|(name, value)| 6 + name.len() + value.len()).sum::<usize>();
        size += exchange.failure.as_ref().map_or(0, |failure| failure.reason.len());
    }
    size + record.deletions.iter().map(|deletion| 80 + deletion.key.len()).sum::<usize>()
}
