//! The health checks, over plain HTTP. The admin API is never served on this address (K2).
//!
//! `/healthz` succeeds while the process responds. `/readyz` succeeds while the gateway accepts writes, is only out of space, or
//! serves reads from PostgreSQL's standbys. Otherwise it gives the reason.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use http::{Method, StatusCode, Uri};
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::Admin;
use super::connections::{self, HttpResponse};
use super::handlers::{space, zones};

const CONNECTIONS_MAX: usize = 64;

impl Admin {
    /// Explains why clients get 507, if they do. The gateway stays ready then, because clients must reach it to delete objects.
    pub fn space_shortage(&self) -> Option<String> {
        self.database.get()?.databases().find_map(|database| space::shortage(self, database, space::full_zones(database)))
    }

    /// Succeeds if the gateway accepts writes, apart from a lack of space, and otherwise explains why not.
    pub fn readiness(&self) -> Result<(), String> {
        if self.stopping.load(Ordering::Relaxed) {
            return Err("the gateway is shutting down".to_owned());
        }
        let database = self.database.get().ok_or_else(|| self.starting())?;
        if database.is_ready() { Ok(()) } else { Err(zones::why_not_ready(self, database)) }
    }

    /// Whether the gateway serves reads although PostgreSQL has no primary.
    pub fn serves_reads_without_a_primary(&self) -> bool {
        !self.stopping.load(Ordering::Relaxed)
            && self
                .database
                .get()
                .is_some_and(|database| database.backend.reads_from_standbys() && database.backend.has_two_zones())
    }
}

/// Serves health checks until `stop` is true.
pub async fn run(admin: Arc<Admin>, listener: TcpListener, stop: watch::Receiver<bool>) {
    let handler = move |method: Method, uri: Uri| std::future::ready(respond(&admin, &method, uri.path()));
    let slots = connections::serve_plain(listener, CONNECTIONS_MAX, stop, handler).await;
    connections::all_closed(&slots, CONNECTIONS_MAX).await;
}

fn respond(admin: &Admin, method: &Method, path: &str) -> HttpResponse {
    if !matches!(path, "/healthz" | "/readyz") {
        return connections::text(StatusCode::NOT_FOUND, "This address serves only /healthz and /readyz.\n");
    }
    if method != Method::GET && method != Method::HEAD {
        return connections::text(StatusCode::METHOD_NOT_ALLOWED, "Use GET or HEAD.\n");
    }
    match (path, admin.readiness()) {
        ("/healthz", _) => connections::text(StatusCode::OK, "alive\n"),
        (_, Ok(())) => match admin.space_shortage() {
            None => connections::text(StatusCode::OK, "ready\n"),
            Some(reason) => connections::text(StatusCode::OK, format!("ready for reads and deletions only: {reason}\n")),
        },
        (_, Err(reason)) if admin.serves_reads_without_a_primary() => {
            connections::text(StatusCode::OK, format!("ready for reads only: {reason}\n"))
        }
        (_, Err(reason)) => connections::text(StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {reason}\n")),
    }
}
