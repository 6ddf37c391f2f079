//! The health checks, over plain HTTP. The admin API is never served on this address (K2).
//!
//! `/healthz` succeeds while the process responds. `/readyz` succeeds while the gateway accepts writes, is only out of space, or
//! serves reads from PostgreSQL's standbys. Otherwise it gives the reason.

use std::sync::Arc;

use http::{Method, StatusCode};
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::Admin;
use super::connections::{self, HttpResponse};

const CONNECTIONS_MAX: usize = 64;

/// Serves health checks until `stop` is true.
pub async fn run(admin: Arc<Admin>, listener: TcpListener, mut stop: watch::Receiver<bool>) {
    let slots = connections::slots(CONNECTIONS_MAX);
    while let Some((slot, (stream, _))) = connections::next(&slots, || listener.accept(), &mut stop).await {
        let (admin, stop) = (admin.clone(), stop.clone());
        tokio::spawn(async move {
            let handler = |request: http::Request<_>| {
                let response = respond(&admin, request.method(), request.uri().path());
                async move { response }
            };
            connections::serve(stream, None, stop, handler).await;
            drop(slot);
        });
    }
    drop(listener);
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
