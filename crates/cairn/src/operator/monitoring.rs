//! Serves `/healthz`, `/readyz` and `/metrics` of the operator and of the COSI driver on `--listen`. They contain no bucket names
//! and no secrets.

use std::sync::Arc;

use cairn_admin_server::connections::{self, HttpResponse};
use cairn_jobs::spawn_essential;
use cairn_metrics::{CONTENT_TYPE, Exposition, Family, Kind};
use cairn_operator::Metrics;
use http::{Method, StatusCode, Uri};
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::metrics::families::families;

/// The limit on concurrent connections.
const CONNECTIONS_MAX: usize = 16;

families! {
    IS_LEADER = "cairn_operator_works" Gauge [] "1 while this operator is the leader, 0 while it is on standby.";
    RECONCILES = "cairn_operator_reconciliations_total" Counter ["outcome"]
        "Reconciles by outcome: Done, or the reason in the Ready condition.";
    DURATIONS = "cairn_operator_reconciliation_duration_seconds" Histogram [] "Duration of a reconcile.";
    FAILING = "cairn_operator_buckets_failing" Gauge [] "Buckets whose last reconcile failed.";
    FAILOVER_READY = "cairn_operator_early_failover_ready" Gauge []
        "1 while this replica can read the gateways' votes. Absent without early failover.";
    FAILOVERS = "cairn_operator_early_failovers_total" Counter [] "PostgreSQL primaries that this replica has fenced.";
    CLONES = "cairn_operator_standby_clones_total" Counter [] "PostgreSQL standbys that this replica has marked for replacement.";
    RISKS = "cairn_operator_cloudnativepg_risk" Gauge ["risk"]
        "1 while CloudNativePG has this risk: failover_quorum, one_zone or plugin. Absent while that is unknown.";
}

/// The state of a process that these paths report.
pub trait Monitored: Send + Sync + 'static {
    /// The body of the health checks.
    fn health(&self) -> &'static str;
    /// The body of `/metrics`.
    fn exposition(&self) -> String;
}

/// Serves on the listener, if there is one, until `work` completes.
pub async fn serve_during<T>(metrics: Arc<impl Monitored>, listener: Option<TcpListener>, work: impl Future<Output = T>) -> T {
    let (stop, stopped) = watch::channel(false);
    let handler = move |method: Method, uri: Uri| std::future::ready(respond(&*metrics, &method, uri.path()));
    let server = listener.map(|listener| {
        spawn_essential("metrics listener", connections::serve_plain(listener, CONNECTIONS_MAX, stopped, handler))
    });
    let outcome = work.await;
    stop.send_replace(true);
    if let Some(server) = server {
        let _ = server.await;
    }
    outcome
}

fn respond(metrics: &impl Monitored, method: &Method, path: &str) -> HttpResponse {
    if !matches!(path, "/healthz" | "/readyz" | "/metrics") {
        return connections::text(StatusCode::NOT_FOUND, "Not found. This port serves /healthz, /readyz and /metrics.\n");
    }
    if method != Method::GET && method != Method::HEAD {
        return connections::text(StatusCode::METHOD_NOT_ALLOWED, "Use GET or HEAD.\n");
    }
    if path == "/metrics" {
        return connections::response(StatusCode::OK, CONTENT_TYPE, metrics.exposition().into());
    }
    connections::text(StatusCode::OK, metrics.health())
}

impl Monitored for Metrics {
    /// The check never fails, because a standby is healthy and a leader that loses its Lease exits. Scripts may match these two
    /// bodies.
    fn health(&self) -> &'static str {
        if self.is_leader.get() == 1 { "works\n" } else { "waits\n" }
    }

    fn exposition(&self) -> String {
        let mut exposition = Exposition::new();
        exposition.single(&IS_LEADER, self.is_leader.get());
        let mut seen = exposition.family(&RECONCILES);
        for (outcome, count) in self.outcomes() {
            seen.sample(&[outcome], count);
        }
        exposition.family(&DURATIONS).histogram(&[], &self.durations(), 1_000_000);
        exposition.single(&FAILING, self.failing.get());
        if let Some(is_ready) = *self.is_failover_ready.lock() {
            exposition.single(&FAILOVER_READY, u64::from(is_ready));
            exposition.single(&FAILOVERS, self.failovers.get());
            exposition.single(&CLONES, self.clones.get());
            let report = self.cloudnativepg.lock().clone();
            let mut risks = exposition.family(&RISKS);
            for (risk, applies) in
                [("failover_quorum", report.is_too_old()), ("one_zone", report.is_in_one_zone()), ("plugin", report.is_blocked)]
            {
                if let Some(applies) = applies {
                    risks.sample(&[risk], u64::from(applies));
                }
            }
        }
        crate::logging::expose(&mut exposition);
        exposition.finish()
    }
}

/// Asserts that every family is exposed, and has a row on a page of the docs.
#[cfg(test)]
pub fn assert_documented(metrics: &impl Monitored, families: &[&Family], page: &str) {
    let exposition = metrics.exposition();
    for Family { name, kind, help, .. } in families {
        assert!(exposition.contains(&format!("# TYPE {name} {}", kind.name())), "{exposition}");
        assert!(page.contains(&format!("| `{name}` | {} |", kind.name())) && page.contains(help), "{name} is not documented");
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn every_metric_is_exposed_and_documented() {
        let metrics = Metrics::default();
        metrics.record("Done", Duration::from_millis(7));
        metrics.is_failover_ready.lock().replace(true);
        metrics.cloudnativepg.lock().zones = Some(1);
        assert_documented(&metrics, ALL, include_str!("../../../../docs/reference/kubernetes-operator.md"));
        let exposition = metrics.exposition();
        assert!(exposition.contains(r#"cairn_operator_reconciliations_total{outcome="Done"} 1"#), "{exposition}");
        assert!(exposition.contains(r#"{risk="one_zone"} 1"#) && !exposition.contains(r#"{risk="plugin"}"#), "{exposition}");
    }

    #[test]
    fn other_paths_and_methods_are_refused() {
        let status = |method: &Method, path: &str| respond(&Metrics::default(), method, path).status();
        assert_eq!(status(&Method::GET, "/healthz"), StatusCode::OK);
        assert_eq!(status(&Method::POST, "/healthz"), StatusCode::METHOD_NOT_ALLOWED);
        assert_eq!(status(&Method::GET, "/"), StatusCode::NOT_FOUND);
    }
}
