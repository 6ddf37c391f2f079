//! The server of the admin API, and the health checks.
//!
//! The API is served on a Unix socket and, if configured, over TLS (K2). The listeners start as soon as the data directory is
//! locked, before the store is open, so that a slow or stuck start can be inspected.
//!
//! `routes.rs` declares the operations, `handlers/` implements them, and `router.rs` connects them to HTTP. The binary supplies
//! the running store as an [`Database`], and implements the traits in `backend.rs`.

mod audit_log;
mod backend;
mod call;
mod caller;
pub mod connections;
pub mod console;
mod endpoints;
mod error;
pub mod fuzz;
mod handlers;
mod health;
pub mod network;
pub mod openapi;
mod parameters;
mod probes;
mod router;
mod routes;
mod socket;
mod write_timeout;

use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cairn_admin_api::socket::SOCKET_NAME;
use cairn_catalog::Catalog;
use cairn_disk::Random;
use cairn_store::Store;
use cairn_store::api::{ObjectOwnership, ObjectStore};
use cairn_types::{BucketId, ZoneName};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;

pub use self::backend::{Backend, Cluster, Destination, DestinationEngines, LoadDestination, Mode, ZoneHandle};
pub use self::endpoints::{Endpoints, PublicUrl};
pub use self::error::{ApiError, ApiResult};
pub use self::handlers::directory::TenantNames;
pub use self::handlers::zones::status as zone_status;
use self::handlers::{migration, space, zones};
pub use self::probes::Probes;

/// Handles to one open catalog database and the store on it.
pub struct Database {
    /// Objects, accounts and keys.
    pub store: Arc<Store>,
    /// The database's catalog.
    pub catalog: Arc<dyn Catalog>,
    /// The storage engines.
    pub below: Backend,
    /// The source of new credentials.
    pub random: Arc<dyn Random>,
    /// The store as S3 clients see it, across all databases.
    pub front: Arc<dyn ObjectStore>,
    /// Where clients reach the S3 API. Only the first database's value is used.
    pub endpoints: Endpoints,
    /// The Object Ownership of new buckets. Only the first database's value is used.
    pub default_object_ownership: ObjectOwnership,
    /// The additional databases in numerical order (ADR 16). Only the first database has any.
    pub additional: Vec<Self>,
}

impl Database {
    /// Whether this database accepts writes.
    fn is_ready(&self) -> bool {
        self.store.is_ready() && self.below.has_two_zones()
    }

    /// Whether every PostgreSQL database has a verified primary. Always true in embedded mode.
    pub fn has_primaries(&self) -> bool {
        self.databases().all(|database| match &database.below.form {
            Mode::Directories(_) => true,
            Mode::Clusters { catalog, .. } => catalog.machine().verified_primary().is_some(),
        })
    }

    /// This database, then the additional ones.
    pub fn databases(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(&self.additional)
    }

    /// The database that holds a bucket.
    pub fn database_of(&self, bucket: BucketId) -> &Self {
        self.databases().nth(bucket.database()).unwrap_or(self)
    }
}

/// The gateway's state, as the admin server sees it.
pub struct Admin {
    /// Each zone's name and location, in index order.
    places: Vec<(ZoneName, String)>,
    open: OnceLock<Database>,
    /// The region of the S3 service, which policies can check.
    region: OnceLock<String>,
    stopping: AtomicBool,
    /// The most recent migration since the gateway started.
    migration: parking_lot::Mutex<Option<Arc<migration::Migration>>>,
    load_destination: LoadDestination,
    /// The OpenID Connect issuers that roles may name.
    oidc_issuers: OnceLock<Vec<String>>,
    /// Set if the gateway serves the console.
    console: OnceLock<std::sync::Weak<dyn console::LinkIssuer>>,
    /// Held during each mutation, so that what it has read is still true when it writes.
    changing: tokio::sync::Mutex<()>,
}

impl Admin {
    /// Creates the state of a gateway that is starting.
    pub fn new(places: impl IntoIterator<Item = (ZoneName, String)>, load_destination: LoadDestination) -> Arc<Self> {
        Arc::new(Self {
            places: places.into_iter().collect(),
            open: OnceLock::new(),
            region: OnceLock::new(),
            stopping: AtomicBool::new(false),
            migration: parking_lot::Mutex::default(),
            load_destination,
            oidc_issuers: OnceLock::new(),
            console: OnceLock::new(),
            changing: tokio::sync::Mutex::default(),
        })
    }

    /// Sets the region that explanations of access decisions assume.
    pub fn set_region(&self, region: &str) {
        self.region.get_or_init(|| region.to_owned());
    }

    /// Sets the OpenID Connect issuers that the gateway trusts. Only the first call has an effect.
    pub fn set_oidc_issuers(&self, issuers: Vec<String>) {
        let _ = self.oidc_issuers.set(issuers);
    }

    /// A gateway whose store never opens, for tests of the HTTP layer.
    #[cfg(test)]
    fn unopened() -> Arc<Self> {
        Self::new([], |_| Err("this gateway has no store".to_owned()))
    }

    /// Records that the store is open.
    pub fn opened(&self, open: Database) {
        let _ = self.open.set(open);
    }

    /// Records that the gateway is shutting down, which fails the readiness check.
    pub fn stopping(&self) {
        self.stopping.store(true, Ordering::Relaxed);
    }

    /// Returns the first database, or `Unavailable` while the store is being opened.
    pub fn open(&self) -> ApiResult<&Database> {
        self.open.get().ok_or_else(|| ApiError::unavailable(STARTING))
    }

    /// Explains why clients get 507, if they do. The gateway stays ready then, because clients must reach it to delete objects.
    pub fn space_shortage(&self) -> Option<String> {
        self.open.get()?.databases().find_map(|database| space::shortage(self, database, space::full_zones(database)))
    }

    /// Succeeds if the gateway accepts writes, apart from a lack of space, and otherwise explains why not.
    pub fn readiness(&self) -> Result<(), String> {
        if self.stopping.load(Ordering::Relaxed) {
            return Err("the gateway is shutting down".to_owned());
        }
        let open = self.open.get().ok_or(STARTING)?;
        if open.is_ready() { Ok(()) } else { Err(zones::why_not_ready(self, open)) }
    }

    /// Whether the gateway serves reads although PostgreSQL has no primary.
    pub fn serves_reads_without_a_primary(&self) -> bool {
        !self.stopping.load(Ordering::Relaxed)
            && self.open.get().is_some_and(|open| open.below.reads_from_standbys() && open.below.has_two_zones())
    }
}

/// How long shutdown waits for a running mutation.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
const STARTING: &str = "the gateway is starting and has not opened the catalog yet";

/// The running listeners: health checks, the admin socket and the network API.
pub struct Listeners {
    /// The bound address of the health checks.
    pub health: Option<SocketAddr>,
    /// The bound address of the network API.
    pub network: Option<SocketAddr>,
    admin: Arc<Admin>,
    stop: watch::Sender<bool>,
    running: Vec<JoinHandle<()>>,
}

impl Listeners {
    /// Starts the listeners. The caller must hold the lock of the data directory.
    pub fn start(
        admin: &Arc<Admin>,
        data: &Path,
        health: Option<TcpListener>,
        network: Option<(network::Settings, TcpListener)>,
    ) -> Result<Self, String> {
        let stop = watch::Sender::new(false);
        let socket = socket::Listener::bind(data)
            .map_err(|error| format!("cannot create the admin socket {}: {error}", data.join(SOCKET_NAME).display()))?;
        let mut listeners = Self { health: None, network: None, admin: admin.clone(), running: Vec::new(), stop };
        if let Some(listener) = health {
            listeners.health = listener.local_addr().ok();
            listeners.running.push(tokio::spawn(health::run(admin.clone(), listener, listeners.stop.subscribe())));
        }
        if let Some((settings, listener)) = network {
            listeners.network = listener.local_addr().ok();
            listeners.running.push(tokio::spawn(network::run(admin.clone(), settings, listener, listeners.stop.subscribe())));
        }
        listeners.running.push(tokio::spawn(socket.run(admin.clone(), listeners.stop.subscribe())));
        Ok(listeners)
    }

    /// Stops listening, removes the socket, and waits a limited time for running requests and mutations.
    pub async fn stop(self) {
        self.stop.send_replace(true);
        for running in self.running {
            let _ = running.await;
        }
        if tokio::time::timeout(CHANGE_TIMEOUT, self.admin.changing.lock()).await.is_err() {
            tracing::warn!("shut down during an admin change; check whether it took effect");
        }
    }
}
