//! MinIO's own paths, for tools that were set up for MinIO: its health probes are served, and its admin API is rejected.
//!
//! `minio` stays a valid bucket name. Only unsigned reads of the four health paths, and requests from MinIO's admin client, are
//! kept from that bucket.

use std::time::Duration;

use http::header::{AUTHORIZATION, CACHE_CONTROL, SERVER, USER_AGENT};
use http::request::Parts;
use http::{HeaderValue, Method, StatusCode};

use super::endpoint::Endpoint;
use super::health::Probe;
use super::query::Query;
use super::response::{self, S3Response, UnauthenticatedResponse};
use super::shared::Shared;

/// How long a probe waits for the catalog to report whether its host is a custom domain. Probes must work without the catalog.
const DOMAIN_LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);

impl Probe {
    fn of(parts: &Parts) -> Option<Self> {
        let name = parts.uri.path().strip_prefix("/minio/health/")?;
        let query = Query::parse(parts.uri.query().unwrap_or_default()).ok()?;
        let is_signed = parts.headers.contains_key(AUTHORIZATION) || query.has("X-Amz-Signature") || query.has("Signature");
        if is_signed || !matches!(parts.method, Method::GET | Method::HEAD) {
            return None;
        }
        match name {
            "live" => Some(Self::Live),
            "ready" => Some(Self::Ready),
            "cluster" if query.get("maintenance").is_some_and(|value| value.eq_ignore_ascii_case("true")) => {
                Some(Self::Maintenance)
            }
            "cluster" => Some(Self::Write),
            "cluster/read" => Some(Self::Read),
            _ => None,
        }
    }
}

impl Shared {
    /// Responds to the request if it is a health probe.
    ///
    /// Probes bypass admission, so that an overloaded gateway is not restarted. They are not counted as S3 requests. The response
    /// gives no reason, because this listener may be public.
    pub(super) async fn probe(&self, parts: &Parts) -> Option<S3Response> {
        let probe = Probe::of(parts)?;
        let health = self.health.as_ref()?;
        let mut endpoint = Endpoint::in_own_domain(&self.config, parts);
        if endpoint.is_none() {
            endpoint = tokio::time::timeout(DOMAIN_LOOKUP_TIMEOUT, self.custom_endpoint(parts)).await.ok().and_then(Result::ok);
        }
        if endpoint.is_some_and(|endpoint| endpoint != Endpoint::PathStyle) {
            return None;
        }
        let mut response = response::empty(match (health.passes(probe).await, probe) {
            (true, _) => StatusCode::OK,
            (false, Probe::Maintenance) => StatusCode::PRECONDITION_FAILED,
            (false, _) => StatusCode::SERVICE_UNAVAILABLE,
        });
        response.extensions_mut().insert(UnauthenticatedResponse);
        let headers = response.headers_mut();
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        headers.insert(SERVER, HeaderValue::from_static("Cairn"));
        headers.insert("x-minio-write-quorum", HeaderValue::from_static("2"));
        Some(response)
    }
}

/// Whether a path-style request comes from `mc admin`, or from another program that uses its library.
pub(super) fn is_admin_request(parts: &Parts) -> bool {
    parts.uri.path().starts_with("/minio/")
        && parts.headers.get(USER_AGENT).and_then(|agent| agent.to_str().ok()).is_some_and(|agent| agent.contains("madmin-go/"))
}
