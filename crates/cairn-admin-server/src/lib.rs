//! Administration: health over TCP, the versioned API over a Unix socket and, where it is asked for, over the network (K2), and `cairn admin`,
//! which speaks it.
//!
//! They are there from the moment the data directory is locked, before the store is open, so that a start that takes long, or cannot be
//! finished, can be looked at. What changes something is done one at a time, to its end whether or not whoever asked still listens, and is
//! logged with who asked; secrets never are.

mod audit_log;
mod backend;
mod call;
mod caller;
pub mod connections;
mod error;
pub mod fuzz;
mod handlers;
mod health;
pub mod network;
pub mod openapi;
mod parameters;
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
use cairn_store::api::ObjectStore;
use cairn_types::{BucketId, ZoneName};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;

pub use self::backend::{Below, Cluster, Destination, DestinationEngines, Form, LoadDestination, ZoneHandle};
pub use self::error::{ApiError, ApiResult};
pub use self::handlers::directory::TenantNames;
pub use self::handlers::zones::status as zone_status;
use self::handlers::{migration, zones};

/// What is administered, once it is open.
pub struct Open {
    /// The objects, accounts and keys.
    pub store: Arc<Store>,
    /// All metadata.
    pub catalog: Arc<dyn Catalog>,
    /// The engines.
    pub below: Below,
    /// For new credentials.
    pub random: Arc<dyn Random>,
    /// What clients see: this store, or all databases behind one front.
    pub front: Arc<dyn ObjectStore>,
    /// Of the first database: the others, in the order of their numbers (ADR 16).
    pub further: Vec<Self>,
}

impl Open {
    /// Whether objects of this database can be written now.
    fn is_ready(&self) -> bool {
        self.store.is_ready() && self.below.has_two_zones()
    }

    /// All databases, in the order of their numbers.
    pub fn databases(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(&self.further)
    }

    /// Whose bucket this is.
    pub fn database_of(&self, bucket: BucketId) -> &Self {
        self.databases().nth(bucket.database()).unwrap_or(self)
    }
}

/// What administration knows of the service.
pub struct Admin {
    /// The zones' names, and where they are, in the order of their indices.
    places: Vec<(ZoneName, String)>,
    open: OnceLock<Open>,
    stopping: AtomicBool,
    /// The store's move to other engines, if there was one since the start.
    migration: parking_lot::Mutex<Option<Arc<migration::Migration>>>,
    load_destination: LoadDestination,
    /// Held by each change: what it looked up first still holds when it is made.
    changing: tokio::sync::Mutex<()>,
}

impl Admin {
    /// Of a service that starts.
    pub fn new(places: impl IntoIterator<Item = (ZoneName, String)>, load_destination: LoadDestination) -> Arc<Self> {
        Arc::new(Self {
            places: places.into_iter().collect(),
            open: OnceLock::new(),
            stopping: AtomicBool::new(false),
            migration: parking_lot::Mutex::default(),
            load_destination,
            changing: tokio::sync::Mutex::default(),
        })
    }

    /// A gateway whose store never opens, for tests of the HTTP layer.
    #[cfg(test)]
    fn unopened() -> Arc<Self> {
        Self::new([], |_| Err("this gateway has no store".to_owned()))
    }

    /// The store is open.
    pub fn opened(&self, open: Open) {
        let _ = self.open.set(open);
    }

    /// The service stops: it is not ready any more.
    pub fn stopping(&self) {
        self.stopping.store(true, Ordering::Relaxed);
    }

    /// What is open; an error while it is not.
    pub fn open(&self) -> ApiResult<&Open> {
        self.open.get().ok_or_else(|| ApiError::unavailable(format!("the service is not open yet: {STARTING}")))
    }

    /// Whether objects can be written now; else why not, in words.
    pub fn readiness(&self) -> Result<(), String> {
        if self.stopping.load(Ordering::Relaxed) {
            return Err("the service is stopping".to_owned());
        }
        let open = self.open.get().ok_or(STARTING)?;
        if open.is_ready() { Ok(()) } else { Err(zones::why_not_ready(self, open)) }
    }
}

/// How long a change that is being made may go on when the service stops.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
const STARTING: &str = "it is starting, and reads the catalog";

/// The listeners of administration.
pub struct Listeners {
    /// Where health is served.
    pub health: Option<SocketAddr>,
    /// Where the API is.
    pub network: Option<SocketAddr>,
    admin: Arc<Admin>,
    stop: watch::Sender<bool>,
    running: Vec<JoinHandle<()>>,
}

impl Listeners {
    /// Listens in the data directory, which must be locked, and on these addresses.
    pub fn start(
        admin: &Arc<Admin>,
        data: &Path,
        health: Option<TcpListener>,
        network: Option<(network::Settings, TcpListener)>,
    ) -> Result<Self, String> {
        let stop = watch::Sender::new(false);
        let socket = socket::Listener::bind(data)
            .map_err(|error| format!("the administration socket {} cannot be made: {error}", data.join(SOCKET_NAME).display()))?;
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

    /// Stops listening, removes the socket, and waits for the answers and the change that are under way, within bounds.
    pub async fn stop(self) {
        self.stop.send_replace(true);
        for running in self.running {
            let _ = running.await;
        }
        if tokio::time::timeout(CHANGE_TIMEOUT, self.admin.changing.lock()).await.is_err() {
            tracing::warn!("stopped while a change was being made: look whether it was");
        }
    }
}
