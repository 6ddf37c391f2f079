//! State shared by all operations of a SeaweedFS zone.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use cairn_disk::Environment;
use cairn_types::{Incarnation, SessionId, StoreId, ZoneIndex};
use http::{HeaderMap, HeaderValue, Method, header};
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tokio::time::Instant;

use super::access::Access;
use super::assignments::Assignments;
use super::changeover::Changeover;
use super::connect::Failures;
use super::copy_states::Observed;
use super::disks::Disks;
use super::format::{self, Fid, Owner};
use super::grpc::{CallError, GrpcClient};
use super::http_client::{HttpClient, HttpError, HttpRequest, HttpResponse, Pieces};
use super::index::ZoneScans;
use super::masters::{Masters, RetiredVolumes, Server};
use super::record::{ClusterRecord, ClusterRecordStore, RecordCache};
use super::schedule::Schedule;
use super::settings::{Cluster, Settings, SigningKeys};
use super::timed_read::ContinuedReads;
use super::token;
use super::trust::Trust;
use super::unsupported::UnsupportedServers;
use super::usage::UsageCache;
use super::versions::Versions;
use super::volumes::Volumes;
use super::wire::{CopyFileRequest, GrpcRequest};
use crate::ZoneError;
use crate::disk_health::{DiskHealth, Operation};

/// For this long after a volume server's response, its zone is considered online.
const RECENT_RESPONSE: Duration = Duration::from_secs(5);

/// The access that a token grants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Read,
    Write,
}

/// State shared by all operations of a zone.
pub struct Core {
    pub settings: Settings,
    pub environment: Environment,
    pub store: StoreId,
    pub zone: ZoneIndex,
    pub incarnation: Incarnation,
    pub collection: String,
    /// When each volume server last responded.
    last_response: Mutex<HashMap<String, Instant>>,
    /// Failure counts per server.
    pub failures: Arc<Failures>,
    /// The cluster record.
    pub record_cache: Arc<RecordCache>,
    /// Which volumes are verified for writing.
    pub trust: Trust,
    /// Which volumes can be read.
    pub observed: RwLock<Observed>,
    /// The volumes of earlier incarnations at the last listing.
    pub retired: RwLock<RetiredVolumes>,
    pub access: Mutex<Access>,
    /// Set once probing has stopped.
    pub closed: AtomicBool,
    /// Whether the incarnation may start beside the volumes of another copy of the catalog (P8).
    pub disregards_foreign: AtomicBool,
    /// Requests an early probe.
    pub probe_requested: Notify,
    /// Unreadable needles that listings have skipped.
    pub unreadable_needles: AtomicU64,
    pub http: Arc<HttpClient>,
    pub grpc: Arc<GrpcClient>,
    pub changeover: Option<Arc<Changeover>>,
    pub versions: Versions,
    pub unsupported: UnsupportedServers,
    pub volumes: Volumes,
    /// The assignments on servers that the master chooses.
    pub assignments: Arc<Assignments>,
    pub disks: Mutex<Disks>,
    pub health: Arc<DiskHealth>,
    pub continued_reads: ContinuedReads,
    pub scans: ZoneScans,
    /// Which volumes the probes check. Locking it serializes the probes.
    pub schedule: tokio::sync::Mutex<Schedule>,
    pub usage_cache: UsageCache,
    keys: SigningKeys,
    first_counter: u64,
    counter: AtomicU64,
    permits: Semaphore,
    syncs: Mutex<HashMap<(u32, String), Arc<Sync>>>,
}

/// Coalesces the syncs of one volume on one server.
#[derive(Default)]
struct Sync {
    /// The number of requests so far. Each takes the next number as its ticket.
    requested: AtomicU64,
    /// A background sync is scheduled.
    is_scheduled: AtomicBool,
    /// The highest ticket that a finished sync covers. Locked during a sync.
    done: tokio::sync::Mutex<u64>,
}

impl Core {
    pub fn new(
        environment: Environment,
        cluster: &Cluster,
        settings: Settings,
        records: Arc<dyn ClusterRecordStore>,
        owner: Owner,
    ) -> Self {
        let Owner { store, zone, incarnation } = owner;
        let collection = collection(&cluster.collection_prefix, store, zone, incarnation);
        let failures = Arc::new(Failures::default());
        let grpc = Arc::new(GrpcClient::new(cluster, &settings, failures.clone()));
        let masters = Arc::new(Masters::new(cluster, &settings, &collection, grpc.clone()));
        let record_cache = Arc::new(RecordCache::new(records, ClusterRecord::new(store, zone, incarnation), &settings));
        // A random start keeps keys apart even if two processes wrongly share a session.
        let first_counter = environment.random.next_u64();
        Self {
            http: Arc::new(HttpClient::new(cluster, &settings, failures.clone())),
            volumes: Volumes::new(masters.clone(), record_cache.clone(), settings.clone()),
            disks: Mutex::new(Disks::new(settings.clone(), first_counter)),
            health: DiskHealth::new(settings.slow_after),
            continued_reads: ContinuedReads::default(),
            assignments: Arc::new(Assignments::new(masters, settings.clone())),
            changeover: cluster.grpc_tls.as_ref().and_then(|tls| tls.changeover.clone()),
            versions: Versions::new(cluster.skip_index_sync),
            unsupported: UnsupportedServers::default(),
            scans: ZoneScans::default(),
            schedule: tokio::sync::Mutex::new(Schedule::new(settings.volumes_per_probe, first_counter)),
            usage_cache: UsageCache::default(),
            keys: cluster.keys.clone(),
            first_counter,
            counter: AtomicU64::new(first_counter),
            access: Mutex::default(),
            permits: Semaphore::new(settings.requests_max),
            syncs: Mutex::default(),
            grpc,
            settings,
            environment,
            last_response: Mutex::default(),
            failures,
            record_cache,
            trust: Trust::default(),
            observed: RwLock::default(),
            retired: RwLock::default(),
            unreadable_needles: AtomicU64::new(0),
            closed: AtomicBool::new(false),
            disregards_foreign: AtomicBool::new(false),
            probe_requested: Notify::new(),
            store,
            zone,
            incarnation,
            collection,
        }
    }

    pub fn access(&self) -> Access {
        self.access.lock().clone()
    }

    /// Generates an unused file ID. If a key repeats anyway, the cookie protects the existing needle, because SeaweedFS
    /// overwrites only when the cookie matches. It treats cookie 0 as a wildcard, so that value is avoided.
    pub fn new_fid(&self, volume: u32, session: SessionId) -> Fid {
        let key = format::key(session, self.counter.fetch_add(1, Ordering::Relaxed));
        let cookie = (self.environment.random.next_u64() as u32).max(1);
        Fid { volume, key, cookie }
    }

    /// Whether the key's counter is one that [`Core::new_fid`] has used.
    pub fn has_generated(&self, fid: Fid) -> bool {
        let used = self.counter.load(Ordering::Relaxed).wrapping_sub(self.first_counter);
        // A key holds only the low bits of the counter, so the distance is taken modulo their range.
        let counter_mask: u64 = (1 << format::COUNTER_BITS) - 1;
        let distance_from_first = fid.key.wrapping_sub(self.first_counter) & counter_mask;
        distance_from_first < used
    }

    /// The authorization header for one needle, if the cluster uses signing keys.
    fn authorization(&self, purpose: Purpose, fid: Fid) -> HeaderMap {
        let mut headers = HeaderMap::new();
        let key = match purpose {
            Purpose::Read => &self.keys.read,
            Purpose::Write => &self.keys.write,
        };
        if let Some(key) = key
            && let Ok(mut value) = HeaderValue::from_str(&token::bearer(key, fid, self.environment.clock.wall()))
        {
            value.set_sensitive(true);
            headers.insert(header::AUTHORIZATION, value);
        }
        headers
    }

    /// A request that reads a needle.
    pub fn needle_read(&self, method: Method, server: &Server, fid: Fid, query: &str) -> HttpRequest {
        let headers = self.authorization(Purpose::Read, fid);
        HttpRequest { headers, ..HttpRequest::new(method, &server.http, format!("/{fid}{query}")) }
    }

    /// A request that writes a needle and syncs its data. `options` are appended to the query.
    pub fn needle_write(&self, server: &Server, fid: Fid, options: &str, body: Pieces) -> HttpRequest {
        let mut headers = self.authorization(Purpose::Write, fid);
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(format::CONTENT_TYPE));
        headers.insert(header::CONTENT_DISPOSITION, HeaderValue::from_static(format::NEEDLE_NAME));
        HttpRequest { headers, body, ..HttpRequest::new(Method::PUT, &server.http, format!("/{fid}?fsync=true{options}")) }
    }

    /// Sends a request to a volume server, and records whether it responded.
    pub async fn send(&self, server: &Server, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let began = Instant::now();
        // A failed write is not reported to `health` here, because the writer of chunks has its own timers.
        let is_timed_by_caller = request.method == Method::PUT;
        let response = self.http.send(request).await;
        if response.is_err() && !is_timed_by_caller {
            self.health.timed_out(&server.http, began);
        }
        response.inspect(|_| self.record_response(server)).inspect_err(|_| self.record_failure(server))
    }

    /// Acquires a request permit.
    pub async fn permit(&self) -> Result<SemaphorePermit<'_>, ZoneError> {
        self.permits.acquire().await.map_err(|_| ZoneError::Offline("the zone is closed".to_owned()))
    }

    /// Calls a volume server.
    pub async fn call<C: GrpcRequest>(&self, server: &Server, call: &C) -> Result<C::Response, CallError> {
        let began = Instant::now();
        let response = self.grpc.call(&server.grpc, call, self.settings.request_timeout).await;
        if matches!(response, Err(CallError::NoResponse(_))) {
            self.health.timed_out(&server.http, began);
            self.record_failure(server);
        } else {
            self.record_response(server);
        }
        response
    }

    /// Records that a volume server failed to respond. It may return with less data than it had.
    pub fn record_failure(&self, server: &Server) {
        self.last_response.lock().remove(&server.http);
        self.failures.add(&server.http);
        self.probe_requested.notify_one();
    }

    /// Records a response from a volume server.
    pub fn record_response(&self, server: &Server) {
        self.last_response.lock().insert(server.http.clone(), Instant::now());
    }

    /// Narrows a zone-wide error to these servers if another server of the zone has responded recently.
    pub fn narrow_to_volume(&self, error: ZoneError, servers: &[Server]) -> ZoneError {
        let ZoneError::Offline(why) = error else { return error };
        let mut last_response = self.last_response.lock();
        last_response.retain(|_, since| since.elapsed() < RECENT_RESPONSE);
        let another_server_responded = last_response.keys().any(|other| servers.iter().all(|server| server.http != *other));
        if another_server_responded { ZoneError::VolumeUnavailable(why) } else { ZoneError::Offline(why) }
    }

    /// Syncs a volume's data and index on each server. Callers that arrive during a sync share the next one.
    ///
    /// SeaweedFS has no sync call. `CopyFile` syncs both files before it sends one, so this requests 0 bytes of a file that does
    /// not exist. For an existing file the server would allocate and clear a buffer of 2 MiB.
    ///
    /// A failed index sync appears only in SeaweedFS's log. A failed data sync is reported by `fsync=true`.
    pub async fn sync(&self, volume: u32, servers: &[Server]) -> Result<(), CallError> {
        let syncs = servers.iter().map(|server| async move {
            // A replicated write waits for all its servers, so only the sync shows which of them is slow.
            let timer = (servers.len() > 1).then(|| self.health.begin(&server.http, Operation::Write, 0));
            let result = self.sync_one(volume, server).await;
            if let Some(timer) = timer {
                timer.end(result.is_ok());
            }
            result
        });
        futures::future::try_join_all(syncs).await.map(drop)
    }

    /// Schedules a background sync within `span`.
    pub fn sync_within(self: &Arc<Self>, span: Duration, volume: u32, servers: &[Server]) {
        for server in servers {
            let sync = self.syncs.lock().entry((volume, server.grpc.clone())).or_default().clone();
            if sync.is_scheduled.swap(true, Ordering::SeqCst) {
                continue;
            }
            let core = self.clone();
            let server = server.clone();
            cairn_jobs::spawn_bounded(async move {
                tokio::time::sleep(span).await;
                sync.is_scheduled.store(false, Ordering::SeqCst);
                if let Err(error) = core.sync_one(volume, &server).await {
                    tracing::warn!(%error, volume, "cannot sync the index of a volume");
                }
            });
        }
    }

    async fn sync_one(&self, volume: u32, server: &Server) -> Result<(), CallError> {
        let sync = self.syncs.lock().entry((volume, server.grpc.clone())).or_default().clone();
        let ticket = sync.requested.fetch_add(1, Ordering::SeqCst) + 1;
        let mut done = sync.done.lock().await;
        if *done >= ticket {
            return Ok(());
        }
        // Every caller so far has finished its write, so this sync covers them all.
        let covered = sync.requested.load(Ordering::SeqCst);
        if let Err(error) = self.copy_file(server, volume, ".none", 0).await {
            if matches!(error, CallError::NoResponse(_)) {
                self.record_failure(server);
            }
            return Err(error);
        }
        *done = covered;
        Ok(())
    }

    /// Requests the start of one of a volume's files, which need not exist, and discards it.
    pub async fn copy_file(&self, server: &Server, volume: u32, extension: &str, stop_offset: u64) -> Result<(), CallError> {
        let request = CopyFileRequest::new(&self.collection, volume, extension, stop_offset);
        let timeout = self.settings.request_timeout;
        let mut responses = self.grpc.stream(&server.grpc, &request, timeout).await?;
        while responses.next_within(timeout).await?.is_some() {}
        Ok(())
    }
}

/// The collection name of a zone's incarnation. Its volumes hold no data of other stores or incarnations. Collections are per
/// zone and not per bucket, because collections cannot share volumes.
#[must_use]
pub fn collection(prefix: &str, store: StoreId, zone: ZoneIndex, incarnation: Incarnation) -> String {
    format!("{prefix}-{:032x}-{}-{}", store.0, zone.0, incarnation.0)
}

/// Parses the zone and incarnation from a collection name of this store. Accepts any prefix, because another zone may use a
/// different one.
pub fn incarnation_of(store: StoreId, name: &str) -> Option<(ZoneIndex, Incarnation)> {
    let (_, rest) = name.rsplit_once(&format!("-{:032x}-", store.0))?;
    let (zone, incarnation) = rest.split_once('-')?;
    Some((ZoneIndex(zone.parse().ok()?), Incarnation(incarnation.parse().ok()?)))
}

/// Parses the store ID from a collection name with this prefix.
pub fn store_of(prefix: &str, name: &str) -> Option<StoreId> {
    let store = name.strip_prefix(prefix)?.strip_prefix('-')?.split('-').next()?;
    if store.len() != 32 {
        return None;
    }
    u128::from_str_radix(store, 16).ok().map(StoreId)
}
