//! The health checks, over plain HTTP. The admin API is never served on this address (K2).
//!
//! `/healthz` succeeds while the process responds. `/readyz` succeeds while the gateway accepts writes, is only out of space, or
//! serves reads from PostgreSQL's standbys. Otherwise it gives the reason.
//!
//! The checks have their own thread. If they queued behind the clients' requests, they would time out in a surge, and a load
//! balancer would move that surge to the remaining gateways.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_admin_api::{Readiness, ZonePhase};
use cairn_jobs::{spawn_essential, spawn_essential_thread};
use cairn_types::ZoneIndex;
use http::{Method, StatusCode, Uri};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::connections::{self, HttpResponse};
use super::{Admin, Database, Services, space};

const CONNECTIONS_MAX: usize = 64;
/// How often a task on the threads that serve requests reports progress to the thread of the health checks.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// Both checks fail after this long without such a report.
const STALL_MAX: Duration = Duration::from_secs(30);

impl Admin {
    /// Explains why clients get 507, if they do. The gateway stays ready then, because clients must reach it to delete objects.
    pub fn space_shortage(&self) -> Option<String> {
        self.services().ok()?.databases().find_map(|database| space::shortage(self, database, space::full_zones(database)))
    }

    /// Succeeds if the gateway accepts writes, apart from a lack of space, and otherwise explains why not.
    pub fn readiness(&self) -> Result<(), String> {
        if self.stopping.load(Ordering::Relaxed) {
            return Err("the gateway is shutting down".to_owned());
        }
        let services = self.services().map_err(|_| self.starting())?;
        if self.is_creating_buckets.load(Ordering::Relaxed) {
            return Err("the gateway is creating the buckets of its manifests".to_owned());
        }
        if services.first.is_ready() { Ok(()) } else { Err(why_not_ready(self, &services.first)) }
    }

    /// The result of `/readyz`.
    pub(crate) fn ready_check(&self) -> Readiness {
        let (ready, message) = match self.readiness() {
            Ok(()) => match self.space_shortage() {
                None => (true, "ready".to_owned()),
                Some(reason) => (true, format!("ready for reads and deletions only: {reason}")),
            },
            Err(reason) if self.serves_only_reads() => (true, format!("ready for reads only: {reason}")),
            Err(reason) => (false, format!("not ready: {reason}")),
        };
        Readiness { ready, message }
    }

    /// Whether the gateway serves reads although PostgreSQL has no primary, or disks are read-only.
    pub fn serves_only_reads(&self) -> bool {
        if self.stopping.load(Ordering::Relaxed) {
            return false;
        }
        let Ok(Services { first: Database { backend, .. }, .. }) = self.services() else { return false };
        (backend.reads_from_standbys() && backend.has_two_zones()) || backend.reads_from_read_only_disks()
    }
}

/// Serves health checks until `stop` is true. The returned task ends after that.
pub fn start(admin: Arc<Admin>, listener: TcpListener, stop: watch::Receiver<bool>) -> io::Result<JoinHandle<()>> {
    let (progress, progressed) = watch::channel(Instant::now());
    // Move the listener from the caller's runtime to that of the new thread.
    let listener = listener.into_std()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let listener = {
        let _entered = runtime.enter();
        TcpListener::from_std(listener)?
    };
    spawn_essential_thread("health listener", move || {
        runtime.block_on(async move {
            let handler = move |method: Method, uri: Uri| {
                let stalled_for = progressed.borrow().elapsed();
                std::future::ready(respond(&admin, stalled_for, &method, uri.path()))
            };
            let slots = connections::serve_plain(listener, CONNECTIONS_MAX, stop, handler).await;
            connections::all_closed(&slots, CONNECTIONS_MAX).await;
        });
    })?;
    Ok(spawn_essential("health progress", async move {
        loop {
            tokio::select! {
                () = progress.closed() => return,
                () = sleep(PROGRESS_INTERVAL) => progress.send_modify(|at| *at = Instant::now()),
            }
        }
    }))
}

fn respond(admin: &Admin, stalled_for: Duration, method: &Method, path: &str) -> HttpResponse {
    if !matches!(path, "/healthz" | "/readyz") {
        return connections::text(StatusCode::NOT_FOUND, "This address serves only /healthz and /readyz.\n");
    }
    if method != Method::GET && method != Method::HEAD {
        return connections::text(StatusCode::METHOD_NOT_ALLOWED, "Use GET or HEAD.\n");
    }
    if stalled_for > STALL_MAX {
        let reason = format!("stalled: no thread has been free to serve requests for {} s\n", stalled_for.as_secs());
        return connections::text(StatusCode::SERVICE_UNAVAILABLE, reason);
    }
    if path == "/healthz" {
        return connections::text(StatusCode::OK, "alive\n");
    }
    let Readiness { ready, message } = admin.ready_check();
    connections::text(if ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }, message + "\n")
}

/// Explains why the store does not accept writes. `/readyz` serves this without authentication, so it must not contain paths.
pub fn why_not_ready(admin: &Admin, database: &Database) -> String {
    let status = database.store.status();
    let is_writable = |index: &ZoneIndex| {
        let health = &status.zones[index.get()];
        health.incarnation.is_some() && health.writes_pass && database.backend.is_online(*index)
    };
    let writable = ZoneIndex::ALL.iter().filter(|index| is_writable(index)).count();
    if writable >= 2 {
        return database.catalog.outage_cause().unwrap_or("the store has no writer session yet").to_owned();
    }
    let mut reasons = Vec::new();
    for (index, (name, _)) in ZoneIndex::ALL.into_iter().zip(&admin.config.zone_locations) {
        let health = &status.zones[index.get()];
        let reason = match database.backend.phase(index) {
            _ if database.backend.is_read_only(index) => "read-only",
            ZonePhase::Opening => "opening",
            ZonePhase::Voting if health.incarnation.is_none() && database.backend.opening(index).is_some() => "opening",
            ZonePhase::CatchingUp { .. } => "catching up",
            ZonePhase::Rebuilding { .. } => "rebuilding",
            ZonePhase::Away { .. } | ZonePhase::Unreachable { .. } => "offline",
            ZonePhase::Refused { .. } => "rejected",
            ZonePhase::Unproven { .. } => "unverified",
            ZonePhase::Voting | ZonePhase::Serving if health.incarnation.is_none() => "unable to open its chunk store",
            ZonePhase::Voting | ZonePhase::Serving if !health.writes_pass && health.is_full => "full",
            ZonePhase::Voting | ZonePhase::Serving if !health.writes_pass => "slow or failing",
            ZonePhase::Voting | ZonePhase::Serving => continue,
        };
        reasons.push(format!("{name} is {reason}"));
    }
    format!("{writable} of 3 zones can be written and 2 are needed ({})", reasons.join(", "))
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};

    use super::*;

    #[tokio::test]
    async fn checks_do_not_wait_for_the_threads_that_serve_requests() {
        let admin = Admin::unopened();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stop = watch::Sender::new(false);
        let address = listener.local_addr().unwrap();
        let running = start(admin.clone(), listener, stop.subscribe()).unwrap();
        // This client blocks the only thread of the test's runtime.
        let mut stream = std::net::TcpStream::connect(address).unwrap();
        let mut response = String::new();
        stream.set_read_timeout(Some(STALL_MAX)).unwrap();
        stream.write_all(b"GET /healthz HTTP/1.0\r\n\r\n").unwrap();
        stream.read_to_string(&mut response).unwrap();
        assert!(response.ends_with("alive\n"), "{response}");
        stop.send_replace(true);
        running.await.unwrap();
        assert_eq!(respond(&admin, 2 * STALL_MAX, &Method::GET, "/healthz").status(), StatusCode::SERVICE_UNAVAILABLE);
    }
}
