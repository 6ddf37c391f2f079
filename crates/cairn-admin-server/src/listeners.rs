//! Starts and stops the listeners of the health checks and the admin API.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cairn_admin_api::socket::SOCKET_NAME;
use cairn_jobs::spawn_essential;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::{Admin, health, network, socket};

/// How long shutdown waits for a running mutation.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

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
        health: Option<TcpListener>,
        network: Option<(network::Settings, TcpListener)>,
    ) -> Result<Self, String> {
        let stop = watch::Sender::new(false);
        let data = &admin.config.data;
        let socket = socket::Listener::bind(data)
            .map_err(|error| format!("cannot create the admin socket {}: {error}", data.join(SOCKET_NAME).display()))?;
        let mut listeners = Self { health: None, network: None, admin: admin.clone(), running: Vec::new(), stop };
        if let Some(listener) = health {
            listeners.health = listener.local_addr().ok();
            let running = health::start(admin.clone(), listener, listeners.stop.subscribe());
            listeners.running.push(running.map_err(|error| format!("cannot start the health checks: {error}"))?);
        }
        if let Some((settings, listener)) = network {
            listeners.network = listener.local_addr().ok();
            listeners.running.push(spawn_essential(
                "admin API listener",
                network::run(admin.clone(), settings, listener, listeners.stop.subscribe()),
            ));
        }
        listeners.running.push(spawn_essential("admin socket", socket.run(admin.clone(), listeners.stop.subscribe())));
        Ok(listeners)
    }

    /// Stops listening, removes the socket, and waits a limited time for running requests and mutations.
    pub async fn stop(self) {
        self.stop.send_replace(true);
        for running in self.running {
            let _ = running.await;
        }
        // Mutations outlive their connections. Taking every lock waits for those that hold one.
        if let Ok(services) = self.admin.services()
            && tokio::time::timeout(CHANGE_TIMEOUT, self.admin.locks.take(services, crate::locks::Locks::ALL)).await.is_err()
        {
            tracing::warn!("shut down during an admin change; check whether it took effect");
        }
        self.admin.backups.shut_down().await;
    }
}
