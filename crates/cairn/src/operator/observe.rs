//! Serves the operator's `/healthz`, `/readyz` and `/metrics` on `--listen`. They contain no bucket names and no secrets.

use std::sync::Arc;

use cairn_admin_server::connections::{self, Answer};
use cairn_metrics::{CONTENT_TYPE, Exposition, Family, Kind};
use cairn_operator::Tally;
use http::header::CONTENT_TYPE as CONTENT_TYPE_HEADER;
use http::{HeaderValue, Method, StatusCode};
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::metrics::families::families;

/// The limit on concurrent connections.
const CONNECTIONS_MAX: usize = 16;

families! {
    WORKS = "cairn_operator_works" Gauge [] "1 while this operator is the leader, 0 while it is on standby.";
    SEEN = "cairn_operator_reconciliations_total" Counter ["outcome"]
        "Reconciles by outcome: Done, or the reason in the Ready condition.";
    TIMES = "cairn_operator_reconciliation_duration_seconds" Histogram [] "Duration of a reconcile.";
    FAILING = "cairn_operator_buckets_failing" Gauge [] "Buckets whose last reconcile failed.";
}

/// Serves until `stop` becomes true.
pub async fn run(tally: Arc<Tally>, listener: TcpListener, mut stop: watch::Receiver<bool>) {
    let slots = connections::slots(CONNECTIONS_MAX);
    while let Some((slot, (stream, _))) = connections::next(&slots, || listener.accept(), &mut stop).await {
        let (tally, stop) = (Arc::clone(&tally), stop.clone());
        tokio::spawn(async move {
            let handler = |request: http::Request<_>| {
                let answer = answer(&tally, request.method(), request.uri().path());
                async move { answer }
            };
            connections::serve(stream, None, stop, handler).await;
            drop(slot);
        });
    }
}

fn answer(tally: &Tally, method: &Method, path: &str) -> Answer {
    if !matches!(path, "/healthz" | "/readyz" | "/metrics") {
        return connections::text(StatusCode::NOT_FOUND, "Not found. This port serves /healthz, /readyz and /metrics.\n");
    }
    if method != Method::GET && method != Method::HEAD {
        return connections::text(StatusCode::METHOD_NOT_ALLOWED, "Use GET or HEAD.\n");
    }
    if path == "/metrics" {
        let mut answer = connections::text(StatusCode::OK, text(tally));
        answer.headers_mut().insert(CONTENT_TYPE_HEADER, HeaderValue::from_static(CONTENT_TYPE));
        return answer;
    }
    // A standby is healthy, and a leader that loses its Lease exits. Scripts may match these two bodies.
    connections::text(StatusCode::OK, if tally.works.get() == 1 { "works\n" } else { "waits\n" })
}

fn text(tally: &Tally) -> String {
    let mut told = Exposition::new();
    told.single(&WORKS, tally.works.get());
    let mut seen = told.family(&SEEN);
    for (outcome, count) in tally.outcomes() {
        seen.sample(&[outcome], count);
    }
    told.family(&TIMES).histogram(&[], &tally.times(), 1_000_000);
    told.single(&FAILING, tally.failing.get());
    told.finish()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn each_metric_is_told_and_documented() {
        let tally = Tally::default();
        tally.saw("Done", Duration::from_millis(7));
        let (told, page) = (text(&tally), include_str!("../../../../docs/operations/kubernetes.md"));
        for Family { name, kind, help, .. } in ALL {
            assert!(told.contains(&format!("# TYPE {name} {}", kind.name())), "{told}");
            assert!(
                page.contains(&format!("| `{name}` | {} |", kind.name())) && page.contains(help),
                "docs/operations/kubernetes.md: {name}"
            );
        }
        assert!(told.contains(r#"cairn_operator_reconciliations_total{outcome="Done"} 1"#), "{told}");
    }

    #[test]
    fn nothing_else_is_served() {
        let status = |method: &Method, path: &str| answer(&Tally::default(), method, path).status();
        assert_eq!(status(&Method::GET, "/healthz"), StatusCode::OK);
        assert_eq!(status(&Method::POST, "/healthz"), StatusCode::METHOD_NOT_ALLOWED);
        assert_eq!(status(&Method::GET, "/"), StatusCode::NOT_FOUND);
    }
}
