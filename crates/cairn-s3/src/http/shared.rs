//! The state that all requests share.

use std::sync::Arc;
use std::time::Duration;

use cairn_digest::DigestThreads;
use cairn_disk::Clock;
use cairn_store::api::{Author, ObjectStore};
use cairn_store::metering::Metering;
use cairn_types::TenantId;
use http::request::Parts;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::admission::{Admission, Party, Refused, RequestPermit};
use super::health::Health;
use super::request_id::RequestIds;
use crate::auth::Authenticator;
use crate::config::Config;
use crate::error::{S3Error, S3Result, code};
use crate::observe::{DenialLimiter, RequestMetrics};

/// The state shared by all requests.
pub struct Shared {
    /// The object store.
    pub store: Arc<dyn ObjectStore>,
    /// The service's configuration.
    pub config: Config,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// The tenant of anonymous requests.
    pub default_tenant: TenantId,
    /// The request metrics.
    pub metrics: RequestMetrics,
    pub(crate) metering: Option<Arc<Metering>>,
    pub(super) health: Option<Arc<dyn Health>>,
    pub(super) authenticator: Authenticator,
    pub(crate) request_ids: RequestIds,
    pub(super) admission: Arc<Admission>,
    /// The threads that hash large bodies.
    pub(crate) digests: Option<DigestThreads>,
    /// Permits for HTTP/2 connections with enlarged windows.
    pub(crate) wide_windows: Arc<Semaphore>,
    /// The byte budget, across all HTTP/2 connections, for buffered responses that have released their request's permit.
    pub(crate) buffered_responses: Arc<Semaphore>,
    /// Permits for POST Object uploads and STS requests, whose bodies are read before they are authenticated.
    pub(crate) unauthenticated_forms: Arc<Admission>,
    /// When overload was last logged.
    pub(super) warned_at: Mutex<Option<Duration>>,
    pub(super) denials: DenialLimiter,
}

impl Shared {
    /// Returns the signature verifier.
    #[must_use]
    pub fn authenticator(&self) -> &Authenticator {
        &self.authenticator
    }

    /// Counts a request against its party's share from now on.
    pub(crate) async fn assign(&self, permit: &RequestPermit, party: Party, parts: &Parts) -> S3Result<()> {
        permit.assign(party, !parts.method.is_safe()).await.map_err(|refused| self.slow_down(refused))
    }

    /// `SlowDown` must mean that nothing changed (M8), so this replaces it with `ServiceUnavailable` if the request may have
    /// committed. It also counts the requests that the commit queue has rejected.
    pub(super) fn check_slow_down(&self, permit: &RequestPermit, error: S3Error) -> S3Error {
        if *error.code() != code::SLOW_DOWN {
            return error;
        }
        let replacement = match permit.author().and_then(Author::submitter) {
            Some(submitter) if submitter.may_have_committed() => S3Error::new(&code::SERVICE_UNAVAILABLE),
            Some(submitter) if submitter.was_rejected() => self.slow_down(Refused),
            _ => return error,
        };
        replacement.detail(error.log_detail().unwrap_or_default().to_owned())
    }

    /// Refuses a request that the tenant's suspension covers (M4).
    pub(crate) async fn check_suspension(&self, tenant: TenantId, is_change: bool) -> S3Result<()> {
        let Some(metering) = &self.metering else { return Ok(()) };
        Ok(metering.check_suspension(tenant, is_change).await?)
    }

    /// Counts a rejected request and returns its `SlowDown` error.
    pub(crate) fn slow_down(&self, _refused: Refused) -> S3Error {
        self.metrics.slowed_down.add(1);
        self.warn_of_overload();
        S3Error::new(&code::SLOW_DOWN)
    }

    /// Logs overload at most every 10 s. A line per request would add to the load.
    fn warn_of_overload(&self) {
        const EVERY: Duration = Duration::from_secs(10);
        let now = self.clock.monotonic();
        let Some(mut warned_at) = self.warned_at.try_lock() else { return };
        if warned_at.is_none_or(|at| now.saturating_sub(at) >= EVERY) {
            *warned_at = Some(now);
            tracing::warn!(
                running = self.admission.running(),
                waiting = self.admission.waiting(),
                since_start = self.metrics.slowed_down.get(),
                "the gateway is overloaded; rejecting requests with SlowDown. {} shows whose they are",
                cairn_config::command::complete("`cairn admin trace --summary`")
            );
        }
    }
}
