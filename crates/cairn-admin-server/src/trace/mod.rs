//! Traces, which let administrators watch the request records live (ADR 71).
//!
//! A reader queries any gateway about twice a second. Every gateway collects the matching records in a [`Feed`]. The queried one
//! serves its own from memory, and the others [`relay`] theirs through the catalog. A request never waits for any of that.

mod feed;
mod filter;
mod reader;
mod relay;
mod sample;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cairn_catalog::{AdminCatalog, CatalogResult};
use cairn_disk::Random;
use cairn_jobs::{Job, Registration, Round};
use cairn_store::requests::{Outline, RequestRecord, View};
use parking_lot::RwLock;
use tokio::time::Instant;

use self::feed::Feed;
pub(crate) use self::filter::TraceFilter;
#[cfg(feature = "fuzz")]
pub(crate) use self::reader::fuzz;
use self::relay::{Relay, Traces};
use crate::Services;

/// How often a gateway looks for traces, and reports to them.
const INTERVAL: Duration = Duration::from_secs(1);
/// A trace ends this long after its last query.
const LEASE: Duration = Duration::from_secs(10);
/// A gateway relays its batches when the reader has not queried it for this long.
const QUERIED_WITHIN: Duration = Duration::from_secs(2);
/// The bytes that a gateway relays in a round, for all traces together.
const RELAYED_ROOM: usize = 512 << 10;
/// The bytes that it relays in a round for a tenant administrator's trace. They are few, because they add to the catalog's WAL
/// and its backups.
const RELAYED_ROOM_OF_TENANT: usize = 32 << 10;
/// How long a query waits for an optional lookup, such as the tenants' names.
pub(crate) const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

const TRACES_MAX: usize = 16;
/// The most traces of all tenant administrators together, which leaves some for store administrators.
const OF_TENANTS_MAX: usize = 12;
/// The most traces of one tenant's administrators, which leaves some for other tenants.
const OF_A_TENANT_MAX: usize = 4;

/// One gateway's part in all traces.
pub(crate) struct Tracer {
    gateway: String,
    /// The catalog, if other gateways share it.
    catalog: Option<AdminCatalog>,
    random: Arc<dyn Random>,
    feeds: RwLock<BTreeMap<String, Arc<Feed>>>,
    /// Whether there is a feed. While there is none, a request reads only this flag and takes no lock.
    is_watched: AtomicBool,
}

fn has_room<'a>(running: impl Iterator<Item = &'a TraceFilter> + Clone, new: &TraceFilter) -> bool {
    let confined = running.clone().filter(|filter| filter.is_confined);
    let of_tenant = confined.clone().filter(|filter| filter.tenant == new.tenant).count();
    let has_room_for_tenant = confined.count() < OF_TENANTS_MAX && of_tenant < OF_A_TENANT_MAX;
    running.count() < TRACES_MAX && (!new.is_confined || has_room_for_tenant)
}

impl Feed {
    fn mark_queried(&self) {
        let mut lease = self.lease.lock();
        lease.renewed = Instant::now();
        lease.queried = Some(Instant::now());
    }

    /// Renews the lease if the catalog's count of renewals has changed, which shows a query to any gateway.
    fn observe_renewals(&self, renewals: u64) {
        let previous = self.lease.lock().renewals.replace(renewals);
        if previous != Some(renewals) {
            self.lease.lock().renewed = Instant::now();
        }
    }

    fn is_queried_here(&self) -> bool {
        self.lease.lock().queried.is_some_and(|queried| queried.elapsed() < QUERIED_WITHIN)
    }

    fn has_expired(&self) -> bool {
        self.lease.lock().renewed.elapsed() > LEASE
    }
}

impl Tracer {
    fn new(gateway: String, catalog: Option<AdminCatalog>, random: Arc<dyn Random>) -> Arc<Self> {
        Arc::new(Self { gateway, catalog, random, feeds: RwLock::default(), is_watched: AtomicBool::new(false) })
    }

    /// Lets traces see this gateway's requests, under this name.
    pub(crate) fn start(services: &Services, gateway: String) -> Arc<Self> {
        let first = &services.first;
        let tracer = Self::new(gateway, first.catalog.is_shared().then(|| first.catalog.clone()), services.random.clone());
        first.store.config().views.subscribe(&tracer);
        let relayed = tracer.clone();
        first.store.jobs().start(Registration::new("trace", INTERVAL, move |_| TraceJob(relayed.clone())).cancellable());
        tracer
    }

    fn relay(&self) -> Option<Relay<'_>> {
        self.catalog.as_ref().map(Relay::new)
    }

    /// Returns a trace's feed, or creates it unless there are too many.
    fn feed(&self, id: &str, filter: &TraceFilter, room: usize) -> Option<Arc<Feed>> {
        let mut feeds = self.feeds.write();
        if !feeds.contains_key(id) && has_room(feeds.values().map(|feed| &feed.filter), filter) {
            feeds.insert(id.to_owned(), Arc::new(Feed::new(filter.clone(), self.random.next_u64(), &self.gateway, room)));
            self.is_watched.store(true, Ordering::Relaxed);
        }
        feeds.get(id).cloned()
    }

    fn retain(&self, is_kept: impl Fn(&str, &Feed) -> bool) {
        let mut feeds = self.feeds.write();
        feeds.retain(|id, feed| is_kept(id, feed));
        self.is_watched.store(!feeds.is_empty(), Ordering::Relaxed);
    }

    /// Joins the traces that have started, leaves those that have ended, and relays what it has collected for the rest.
    async fn round(&self) -> CatalogResult<()> {
        let relayed = match self.relay() {
            Some(relay) => self.exchange(&relay).await,
            None => Ok(()),
        };
        self.retain(|_, feed| !feed.has_expired());
        relayed
    }

    /// Creates the feeds of new samples. Returns whether it has created one.
    fn join_samples(&self, traces: &Traces, room: usize) -> bool {
        let mut has_joined = false;
        for (id, listed) in traces {
            let is_new = !self.feeds.read().contains_key(id);
            if is_new && listed.filter.is_sample {
                has_joined |= self.feed(id, &listed.filter, room).is_some();
            }
        }
        has_joined
    }

    async fn exchange(&self, relay: &Relay<'_>) -> CatalogResult<()> {
        let traces = relay.traces().await?;
        self.retain(|id, feed| traces.contains_key(id) || feed.is_queried_here());
        let room = RELAYED_ROOM / traces.len().max(1);
        // A sample ends before this gateway's next round, so this round counts requests for a moment and then reports them.
        if self.join_samples(&traces, room) {
            tokio::time::sleep(sample::SPAN_MIN).await;
        }
        let mut feeds = Vec::new();
        let mut batches = Vec::new();
        for (id, listed) in &traces {
            let room = if listed.filter.is_confined { room.min(RELAYED_ROOM_OF_TENANT) } else { room };
            let Some(feed) = self.feed(id, &listed.filter, room) else { continue };
            feed.observe_renewals(listed.renewals);
            if feed.has_expired() {
                relay.end(id).await?;
            } else if !feed.is_queried_here() {
                feed.seal(room);
                batches.extend(feed.sealed.lock().batches.iter().map(|batch| (id.as_str(), batch.clone())));
                feeds.push(feed);
            }
        }
        if !batches.is_empty() && relay.publish(&batches).await? {
            for (_, batch) in &batches {
                for feed in feeds.iter().filter(|feed| feed.source == batch.source) {
                    feed.confirm(batch.number);
                }
            }
        }
        Ok(())
    }
}

impl View for Tracer {
    fn wants(&self, request: &Outline<'_>) -> bool {
        self.is_watched.load(Ordering::Relaxed) && self.feeds.read().values().any(|feed| feed.filter.may_match(request))
    }

    fn wants_headers(&self) -> bool {
        self.is_watched.load(Ordering::Relaxed) && self.feeds.read().values().any(|feed| feed.filter.has_headers)
    }

    fn record(&self, record: &Arc<RequestRecord>) {
        if self.is_watched.load(Ordering::Relaxed) {
            self.feeds.read().values().for_each(|feed| feed.offer(record));
        }
    }
}

struct TraceJob(Arc<Tracer>);

impl Job for TraceJob {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            self.0.round().await?;
            Ok(false)
        })
    }
}
