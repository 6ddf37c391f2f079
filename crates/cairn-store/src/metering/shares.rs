//! Divides each rate limit among the gateways, in proportion to their demand.
//!
//! A gateway whose requests are subject to a limit publishes its demand once per second, and reads the other gateways' demand in
//! the same commit. This is called an *exchange*. While the catalog is unavailable, a gateway keeps its shares, but takes at
//! least an equal part of each limit, because the clients of a failed gateway may have moved to it.
//!
//! A burst can reach all gateways before any has heard of the others' demand, so a new limiter starts with an equal part.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_catalog::{Catalog, ExchangeDemand};
use cairn_jobs::{Job, JobError, Registration, Round};
use cairn_replica::catalog_port::with_timeout;
use cairn_types::TenantId;
use cairn_types::records::RateLimitRecord;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::Metering;
use super::throttle::{Demand, Limiter, SharedLimiter, Throttle};
use crate::api::{Bucket, StoreResult};

const INTERVAL: Duration = Duration::from_secs(1);
/// A new limiter triggers an exchange after this delay, during which it measures a demand to publish.
const FIRST_DELAY: Duration = Duration::from_millis(200);
/// An exchange that takes longer counts as failed.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(2);
/// How often the gateways are counted.
const COUNT_INTERVAL: Duration = Duration::from_secs(5);
/// A session counts as a gateway while its last heartbeat is at most this much older than the newest.
const SILENCE_MAX: Duration = Duration::from_secs(6);
/// A limiter without demand for this long is dropped.
const IDLE_MAX: Duration = Duration::from_secs(15);
/// A gateway's demand counts up to this multiple of the limit, so that a flood on one leaves something for the others.
const DEMAND_MAX: f64 = 8.0;

/// What a limit applies to. Gateways exchange it as JSON, with the IDs of the tenant and the bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Subject {
    Requests(u64, Option<u64>),
    Bytes(u64, Option<u64>),
}

struct Entry {
    limiter: SharedLimiter,
    /// The recent demand per second, as a part of the limit.
    demand: Demand,
    measured: Instant,
    used: Instant,
    /// Whether it has yet to take part in an exchange.
    is_new: bool,
}

/// The limiters that this gateway has used recently.
#[derive(Default)]
pub(super) struct Limiters {
    entries: Mutex<BTreeMap<Subject, Entry>>,
    added: Notify,
    /// The number of running gateways, or 0 if they have not been counted.
    gateways: AtomicU32,
}

impl Limiters {
    fn equal_part(&self) -> f64 {
        1.0 / f64::from(self.gateways.load(Ordering::Relaxed).max(1))
    }

    #[allow(clippy::cast_precision_loss, reason = "limits are far below 2^53")]
    fn get(&self, subject: Subject, limit: Option<u64>) -> Option<SharedLimiter> {
        let limit = limit? as f64;
        let new = || {
            self.added.notify_one();
            let mut limiter = Limiter::new(limit);
            let now = Instant::now();
            limiter.share = self.equal_part();
            limiter.burst = self.equal_part();
            Entry { limiter: Arc::new(Mutex::new(limiter)), demand: Demand::default(), measured: now, used: now, is_new: true }
        };
        let limiter = Arc::clone(&self.entries.lock().entry(subject).or_insert_with(new).limiter);
        limiter.lock().limit = limit;
        Some(limiter)
    }

    /// Returns the demand under each limit, and drops the idle limiters.
    fn measure(&self) -> Vec<(Subject, Demand)> {
        let mut entries = self.entries.lock();
        let now = Instant::now();
        entries.retain(|_, entry| now - entry.used < IDLE_MAX || Arc::strong_count(&entry.limiter) > 1);
        let mut demands = Vec::new();
        for (subject, entry) in &mut *entries {
            let mut limiter = entry.limiter.lock();
            let seconds = (now - entry.measured).max(FIRST_DELAY / 2).as_secs_f64();
            entry.measured = now;
            for (demand, asked) in entry.demand.iter_mut().zip(std::mem::take(&mut limiter.asked)) {
                let latest = (asked / seconds / limiter.limit).min(DEMAND_MAX);
                // A moving average that falls fast, because the share of a gateway that its clients have left is wasted.
                *demand = 0.125 * *demand + 0.875 * latest;
                if asked > 0.0 {
                    entry.used = now;
                }
            }
            demands.push((*subject, entry.demand));
        }
        demands
    }

    fn raise_shares(&self, share_min: f64) {
        for entry in self.entries.lock().values() {
            let mut limiter = entry.limiter.lock();
            limiter.share = limiter.share.max(share_min);
        }
    }

    fn divide(&self, others: impl Iterator<Item = (Subject, Demand)>) {
        let mut totals: BTreeMap<Subject, Demand> = BTreeMap::new();
        for (subject, [keys, anonymous]) in others {
            let [total_keys, total_anonymous] = totals.entry(subject).or_default();
            *total_keys += keys;
            *total_anonymous += anonymous;
        }
        let equal_part = self.equal_part();
        for (subject, entry) in &mut *self.entries.lock() {
            let others = totals.get(subject).copied().unwrap_or_default();
            let mut limiter = entry.limiter.lock();
            limiter.share = share(entry.demand, others);
            // Any gateway may need the part of the limit that is unused.
            let used = entry.demand.iter().chain(&others).sum::<f64>().min(1.0);
            limiter.burst = used * limiter.share + (1.0 - used) * equal_part;
            if std::mem::take(&mut entry.is_new) {
                // The others may publish their demand a moment later, so the next exchange follows soon.
                limiter.share = limiter.share.min(equal_part);
                limiter.burst = limiter.burst.min(equal_part);
                self.added.notify_one();
            }
        }
    }
}

/// A gateway's part of a limit, given its own demand and that of the other gateways. The demand of access keys is met first. The
/// rest of the limit is divided in proportion to the whole demand, including anonymous clients. The parts of all gateways add up
/// to 1.
fn share([keys, anonymous]: Demand, [other_keys, other_anonymous]: Demand) -> f64 {
    let all_keys = keys + other_keys;
    let all = all_keys + anonymous + other_anonymous;
    if all_keys >= 1.0 {
        keys / all_keys
    } else if all > 0.0 {
        let left_by_keys = 1.0 - all_keys;
        keys + left_by_keys * (keys + anonymous) / all
    } else {
        1.0
    }
}

impl Metering {
    /// The rate limits of a request to a tenant, and to one of its buckets if it names one.
    pub async fn throttle(&self, tenant: TenantId, bucket: Option<&Bucket>, is_anonymous: bool) -> StoreResult<Throttle> {
        let of_bucket = bucket.map(|bucket| bucket.config.get::<RateLimitRecord>()).transpose()?.flatten();
        let levels = [
            (bucket.map(|bucket| bucket.id.0), of_bucket.copied().unwrap_or_default()),
            (None, self.tenant_limits(tenant).await?.rate),
        ];
        Ok(Throttle {
            requests: levels.map(|(bucket, limits)| self.limiters.get(Subject::Requests(tenant.0, bucket), limits.requests)),
            bytes: levels.map(|(bucket, limits)| self.limiters.get(Subject::Bytes(tenant.0, bucket), limits.bytes)),
            is_anonymous,
        })
    }
}

pub(super) fn job(metering: Weak<Metering>) -> Registration {
    Registration::new("rate-limits", INTERVAL, move |_| Exchange { metering: metering.clone(), gateways: 1, counted: None })
        .cancellable()
}

struct Exchange {
    metering: Weak<Metering>,
    /// How many gateways took part in the last exchange.
    gateways: u32,
    /// When the running gateways were last counted.
    counted: Option<Instant>,
}

/// Counts the running gateways by their sessions. An exchange would miss the gateways that have no rate-limited requests.
async fn count_gateways(catalog: &Catalog) -> Option<u32> {
    let open = with_timeout(EXCHANGE_TIMEOUT, catalog.sessions()).await.ok()?.open;
    let newest = open.iter().map(|(_, session)| session.heartbeat).max()?;
    Some(open.iter().filter(|(_, session)| newest.since(session.heartbeat) <= SILENCE_MAX).count() as u32)
}

impl Job for Exchange {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            let Some(metering) = self.metering.upgrade() else { return Ok(false) };
            let core = &metering.databases.first().core;
            let own = metering.limiters.measure();
            if core.catalog.is_shared() && !own.is_empty() {
                let request = ExchangeDemand { writer: metering.writer, demand: serde_json::to_vec(&own)?.into() };
                let others = with_timeout(EXCHANGE_TIMEOUT, core.catalog.exchange_demand(request)).await;
                let others = others.inspect_err(|_| metering.limiters.raise_shares(1.0 / f64::from(self.gateways)))?;
                self.gateways = others.len() as u32 + 1;
                let decode = |demand: &bytes::Bytes| serde_json::from_slice::<Vec<_>>(demand).unwrap_or_default();
                metering.limiters.divide(others.iter().flat_map(decode));
            }
            if core.catalog.is_shared() && self.counted.is_none_or(|at| at.elapsed() >= COUNT_INTERVAL) {
                self.counted = Some(Instant::now());
                if let Some(count) = count_gateways(&*core.catalog).await {
                    metering.limiters.gateways.store(count, Ordering::Relaxed);
                }
            }
            Ok::<_, JobError>(false)
        })
    }

    fn wait_for_work(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            if let Some(metering) = self.metering.upgrade() {
                metering.limiters.added.notified().await;
            }
            tokio::time::sleep(FIRST_DELAY).await;
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_the_catalog_a_gateway_keeps_its_share_or_takes_an_equal_part() {
        let limiters = Limiters::default();
        let busy = Subject::Requests(1, None);
        let idle = Subject::Requests(2, None);
        let each = [busy, idle].map(|subject| limiters.get(subject, Some(100)).unwrap());
        let percentages = || each.each_ref().map(|limiter| format!("{:.0}", 100.0 * limiter.lock().share));
        limiters.entries.lock().get_mut(&busy).unwrap().demand = [3.0, 0.0];
        limiters.divide([(busy, [1.0, 0.0]), (idle, [1.0, 0.0])].into_iter());
        assert_eq!(percentages(), ["75", "0"]);
        limiters.raise_shares(1.0 / 3.0);
        assert_eq!(percentages(), ["75", "33"]);
    }

    /// The requests that three gateways admit in each second, when these of them get 100 each in every tenth of a second.
    async fn admitted(flooded: &[usize]) -> [usize; 3] {
        let gateways = [(); 3].map(|()| Limiters { gateways: AtomicU32::new(3), ..Limiters::default() });
        let mut published = [const { Vec::new() }; 3];
        let mut admitted = [0; 3];
        for tick in 0..30 {
            for &own in flooded {
                let throttle = Throttle {
                    requests: [gateways[own].get(Subject::Requests(1, None), Some(300)), None],
                    ..Throttle::default()
                };
                admitted[tick / 10] += (0..100).filter(|_| throttle.admit_request()).count();
                if tick == 2 || tick % 10 == 4 {
                    published[own] = gateways[own].measure();
                    gateways[own].divide((0..3).filter(|other| *other != own).flat_map(|other| published[other].clone()));
                }
            }
            tokio::time::advance(INTERVAL / 10).await;
        }
        admitted
    }

    #[tokio::test(start_paused = true)]
    async fn a_burst_through_all_gateways_is_one_second_and_one_gateway_gets_the_whole_rate() {
        let [first, rest @ ..] = admitted(&[0, 1, 2]).await;
        assert!((550..=600).contains(&first) && rest.iter().all(|count| (285..=315).contains(count)), "{first}, {rest:?}");
        let [_, rest @ ..] = admitted(&[0]).await;
        assert!(rest.iter().all(|count| (295..=305).contains(count)), "{rest:?}");
    }

    /// M3.
    #[test]
    fn shares_add_up_to_the_limit_and_cover_the_keys_first() {
        for gateways in [
            [[8.0, 0.0], [8.0, 0.0], [8.0, 0.0]],
            [[8.0, 0.0], [0.1, 0.0], [0.0, 0.0]],
            [[0.0, 8.0], [0.6, 0.0], [0.3, 8.0]],
            [[0.01, 0.0], [0.0, 0.02], [0.0, 0.0]],
        ] {
            let total = |class: usize| gateways.iter().map(|demand: &Demand| demand[class]).sum::<f64>();
            let shares = gateways.map(|own| share(own, [total(0) - own[0], total(1) - own[1]]));
            assert!((shares.iter().sum::<f64>() - 1.0).abs() < 1e-9, "{shares:?}");
            assert!(total(0) > 1.0 || shares.iter().zip(gateways).all(|(share, [keys, _])| *share >= keys), "{shares:?}");
        }
    }
}
