//! Serves `GET /metrics` and `GET /metrics/buckets` for Prometheus on the address of `--metrics-listen`.
//!
//! Metrics have their own listener, which is off by default. They reveal tenant and bucket names and usage, which S3 clients must
//! not see, and scrapers do not authenticate. They contain no access key, no object key and no other text from a request.

pub mod collect;
pub mod families;
#[cfg(test)]
mod panic_tests;
mod process;
mod sizes;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cairn_admin_server::Admin;
use cairn_admin_server::connections::{self, HttpResponse};
use cairn_console::sso::SignOnCounts;
use cairn_metrics::CONTENT_TYPE;
use cairn_s3::S3Service;

use http::{Method, StatusCode, Uri};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::placement::PlacementCheck;
use crate::tls::Reloadable;

/// The path with a series for every bucket. It is separate, so that Prometheus can scrape it less often or not at all.
const BUCKETS_PATH: &str = "/metrics/buckets";
/// The maximum number of concurrent connections.
const CONNECTIONS_MAX: usize = 16;
/// How long a result is cached, because each collection queries every zone and the catalog.
const CACHE_TTL: Duration = Duration::from_millis(500);
/// The deadline for collecting, just below Prometheus's default scrape timeout of 10 s.
const GATHER_TIMEOUT: Duration = Duration::from_secs(9);

/// The metrics endpoint and its data sources.
pub struct Metrics {
    admin: Arc<Admin>,
    certificates: Vec<Arc<dyn Reloadable>>,
    sign_ons: Arc<SignOnCounts>,
    service: OnceLock<S3Service>,
    placement: Option<Arc<PlacementCheck>>,
    /// The cached text of `/metrics`, and when it was collected.
    last: tokio::sync::Mutex<Option<(Instant, String)>>,
}

impl Metrics {
    /// Creates the endpoint before the store is open.
    pub fn new(admin: Arc<Admin>, certificates: Vec<Arc<dyn Reloadable>>, placement: Option<Arc<PlacementCheck>>) -> Arc<Self> {
        let last = tokio::sync::Mutex::default();
        Arc::new(Self { admin, certificates, placement, sign_ons: Arc::default(), service: OnceLock::new(), last })
    }

    /// Adds the metrics of the S3 service, which exists once the store is open.
    pub fn serving(&self, service: S3Service) {
        let _ = self.service.set(service);
    }

    /// The counters for the console's single sign-on.
    pub fn sign_ons(&self) -> Arc<SignOnCounts> {
        self.sign_ons.clone()
    }

    async fn text(&self) -> String {
        let mut last = self.last.lock().await;
        if let Some((gathered, text)) = &*last
            && gathered.elapsed() < CACHE_TTL
        {
            return text.clone();
        }
        let (mut text, placement) = tokio::join!(
            collect::collect(&self.admin, self.service.get(), &self.certificates, &self.sign_ons),
            Box::pin(collect::placement(self.service.get().and(self.placement.as_ref()))),
        );
        text.push_str(&placement);
        *last = Some((Instant::now(), text.clone()));
        text
    }

    async fn respond(&self, method: &Method, path: &str) -> HttpResponse {
        if !["/metrics", BUCKETS_PATH].contains(&path) {
            return connections::text(
                StatusCode::NOT_FOUND,
                "Not found. This address serves only /metrics and /metrics/buckets.\n",
            );
        }
        if method != Method::GET && method != Method::HEAD {
            return connections::text(StatusCode::METHOD_NOT_ALLOWED, "Only GET and HEAD are allowed.\n");
        }
        let collecting = async {
            match (path, self.admin.services()) {
                (BUCKETS_PATH, Ok(services)) => sizes::collect(services).await,
                (BUCKETS_PATH, Err(_)) => Ok(String::new()),
                _ => Ok(self.text().await),
            }
        };
        match tokio::time::timeout(GATHER_TIMEOUT, collecting).await {
            Ok(Ok(text)) => connections::response(StatusCode::OK, CONTENT_TYPE, text.into()),
            Ok(Err(_)) => connections::text(StatusCode::SERVICE_UNAVAILABLE, "The catalog is unavailable.\n"),
            Err(_) => connections::text(StatusCode::SERVICE_UNAVAILABLE, "Collecting the metrics timed out.\n"),
        }
    }

    /// Serves until `stop` is true.
    pub async fn run(self: Arc<Self>, listener: TcpListener, stop: watch::Receiver<bool>) {
        let handler = move |method: Method, uri: Uri| {
            let metrics = self.clone();
            async move { metrics.respond(&method, uri.path()).await }
        };
        connections::serve_plain(listener, CONNECTIONS_MAX, stop, handler).await;
    }
}

#[cfg(test)]
mod tests;
