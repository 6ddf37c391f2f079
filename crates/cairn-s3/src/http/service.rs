//! Handles one request: admits, authenticates, authorizes and executes it.
//!
//! No operation runs before the signature is verified and the access decision has allowed it. Until then the body is not read, so
//! `100 Continue` is not sent.

use std::future::poll_fn;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::{Arc, OnceLock};

use cairn_digest::DigestThreads;
use cairn_disk::{Clock, Random};
use cairn_store::api::{Bucket, ObjectStore};
use cairn_store::metering::Metering;
use cairn_types::TenantId;
use futures::future::BoxFuture;
use http::header::{CONNECTION, CONTENT_LENGTH, COOKIE, EXPECT, HOST, ORIGIN, SERVER};
use http::{HeaderName, HeaderValue, Method, Request, StatusCode, Version, request::Parts};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::addressing::UnknownHost;
use super::admission::{Admission, AdmissionLimits, Party, RequestPermit};
use super::control;
use super::cors;
use super::endpoint::{Endpoint, is_control_request};
use super::error_page::error_page;
use super::health::Health;
use super::minio;
use super::query::Query;
use super::request_id::{RequestId, RequestIds};
use super::response::{self, S3Response, UnauthenticatedResponse};
use super::shared::Shared;
use super::slow_client::SlowClientTimer;
use super::sources::SourceAddress;
use crate::auth::{self, Authenticator};
use crate::body::Inbound;
use crate::config::Config;
use crate::error::{S3Error, S3Result, code};
use crate::feature;
use crate::observe::{
    AccessLog, ActiveRequest, DenialLimiter, OperationLabel, RequestInfo, RequestMetrics, TimeoutKind, claimed_key_id,
    cut_at_credential, is_billed, reason_of,
};
use crate::operation;
use crate::sts;

/// Serves the S3 API from an object store.
#[derive(Clone)]
pub struct S3Service(Arc<Shared>);

/// What a gateway adds to the S3 protocol.
pub struct GatewayParts {
    /// The usage history, and the tenants' rate limits, quotas and suspensions.
    pub metering: Option<Arc<Metering>>,
    /// The access log.
    pub access_log: Option<AccessLog>,
    /// Evaluates the probes of MinIO's health paths.
    pub health: Option<Arc<dyn Health>>,
}

impl GatewayParts {
    /// For tests. Such a service enforces no tenant's limits.
    pub const NONE: Self = Self { metering: None, access_log: None, health: None };
}

/// Unauthenticated POST Object uploads get this fraction (1/n) of the request limits.
const UNAUTHENTICATED_FORMS_SHARE: usize = 8;

impl S3Service {
    /// Creates the service.
    #[must_use]
    pub fn new(
        store: Arc<dyn ObjectStore>,
        config: Config,
        clock: Arc<dyn Clock>,
        random: &dyn Random,
        parts: GatewayParts,
    ) -> Self {
        if let Some(log) = parts.access_log {
            config.views.subscribe(&Arc::new(log));
        }
        Self(Arc::new(Shared {
            store,
            clock,
            default_tenant: TenantId::DEFAULT,
            authenticator: Authenticator::default(),
            request_ids: RequestIds::new(random),
            admission: Admission::new(AdmissionLimits {
                running_max: config.limits.requests_max,
                bytes_max: config.limits.body_bytes_max,
                waiting_max: config.limits.requests_waiting_max,
                wait_max: config.limits.request_wait_max,
            }),
            digests: DigestThreads::start(config.limits.digest_threads).unwrap_or_else(|error| {
                tracing::warn!(%error, "could not start the digest threads; each request will hash its own body");
                None
            }),
            wide_windows: Arc::new(Semaphore::new(config.limits.http2.wide_windows_max())),
            buffered_responses: Arc::new(Semaphore::new(config.limits.buffered_responses_bytes_max)),
            unauthenticated_forms: Admission::new(AdmissionLimits {
                running_max: (config.limits.requests_max / UNAUTHENTICATED_FORMS_SHARE).max(1),
                bytes_max: 0,
                waiting_max: config.limits.requests_waiting_max / UNAUTHENTICATED_FORMS_SHARE,
                wait_max: config.limits.request_wait_max,
            }),
            metrics: RequestMetrics::new(config.limits.counted_buckets_max),
            metering: parts.metering,
            health: parts.health,
            warned_at: Mutex::default(),
            denials: DenialLimiter::default(),
            config,
        }))
    }

    /// Returns the state shared by all requests.
    #[must_use]
    pub fn shared(&self) -> &Shared {
        &self.0
    }

    /// Returns that state without keeping it alive.
    #[must_use]
    pub fn downgrade(&self) -> std::sync::Weak<Shared> {
        Arc::downgrade(&self.0)
    }

    /// Returns the request metrics since startup.
    #[must_use]
    pub fn metrics(&self) -> &RequestMetrics {
        &self.0.metrics
    }

    /// Returns the number of running requests.
    #[must_use]
    pub fn running(&self) -> usize {
        self.0.admission.running()
    }

    /// Returns the number of queued requests.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.0.admission.waiting()
    }

    /// Returns the memory currently reserved for incoming bodies.
    #[must_use]
    pub fn body_bytes(&self) -> u64 {
        self.0.admission.bytes()
    }

    /// Handles a request from `peer`. Every error becomes an error response.
    pub fn call(&self, peer: Option<SocketAddr>, request: Request<Inbound>) -> BoxFuture<'_, S3Response> {
        Box::pin(self.respond(peer, request))
    }

    pub(super) async fn respond(&self, peer: Option<SocketAddr>, request: Request<Inbound>) -> S3Response {
        let shared = &*self.0;
        let request_id = shared.request_ids.next();
        let (mut parts, mut inbound) = request.into_parts();
        remove_console_cookies(&mut parts);
        if inbound.is_at_end()
            && let Some(response) = shared.probe(&parts).await
        {
            return response;
        }
        let mut observed = ActiveRequest::begin(&self.0, &parts, request_id, peer);
        let is_head = parts.method == Method::HEAD;
        let expects_continue = parts.headers.get(EXPECT).is_some_and(|value| !value.is_empty());
        let had_body = !inbound.is_at_end();
        let cors_bucket = OnceLock::new();
        let limits = &shared.config.limits;
        inbound.set_slow_client_timer(SlowClientTimer::new(limits.body_idle_timeout, limits.body_rate_min));
        let (permit, outcome) = {
            let mut work = pin!(shared.admit_and_handle(&parts, &mut inbound, &mut observed.info, &cors_bucket, request_id));
            poll_fn(|context| observed.stopwatch.poll(|| work.as_mut().poll(context))).await
        };
        let (mut response, error) = match outcome {
            Ok(mut response) => {
                // A website's error document carries the error that it stands for.
                let error = response.extensions_mut().remove::<S3Error>();
                (response, error)
            }
            Err(error) if matches!(observed.info.operation, Some(OperationLabel::Sts | OperationLabel::Iam)) => {
                (sts_error_response(&error, &parts, &observed.info, request_id), Some(error))
            }
            Err(error) => {
                // Overload is logged in aggregate, not per request.
                if permit.is_some() && *error.code() != code::SLOW_DOWN {
                    log(&error, &parts, &request_id);
                }
                if *error.code() == code::REQUEST_TIMEOUT {
                    shared.metrics.timed_out(TimeoutKind::Body);
                }
                // Errors need CORS headers too, or the page cannot read them.
                if permit.is_some()
                    && cors_bucket.get().is_none()
                    && parts.headers.contains_key(ORIGIN)
                    && let Some(bucket) = shared.claimed_bucket(&parts, &observed.info.endpoint).await
                {
                    cors_bucket.get_or_init(|| bucket);
                }
                (shared.error_response(&error, &parts, &observed.info.endpoint, &request_id), Some(error))
            }
        };
        if permit.is_some() {
            shared.attribute(&parts, &mut observed.info, error.as_ref()).await;
        }
        if let Some(denial) = denial_of(&response, error.as_ref()) {
            shared.log_denial(denial, &parts, &observed.info, &request_id);
        }
        if parts.version == Version::HTTP_2 && observed.info.key.is_none() {
            response.extensions_mut().insert(UnauthenticatedResponse);
        }
        if error.is_some() {
            // Every error gets `Vary`. Otherwise only a bucket with CORS rules would send it, and so reveal that it exists (A3).
            cors::set_vary(response.headers_mut());
        }
        observed.info.last_received = inbound.last_received();
        let record = observed.responded(&response, error.as_ref(), inbound.received(), permit);
        response.body_mut().hold(record);
        // `100 Continue` was sent exactly if there is a body and the handler polled it.
        let was_continued = had_body && inbound.is_polled();
        if !expects_continue || was_continued {
            shared.drain_unread_body(inbound);
        }
        let headers = response.headers_mut();
        if is_head && error.is_some() {
            // Clients discover the region from this header. AWS also sends it when access is denied.
            response::set(headers, HeaderName::from_static("x-amz-bucket-region"), shared.config.region.clone());
        }
        if let Some(bucket) = cors_bucket.get()
            && let Ok(Some(rules)) = operation::cors_rules(bucket)
            && parts.method != Method::OPTIONS
        {
            cors::apply(rules, &parts.method, &parts.headers, headers);
        }
        if expects_continue && !was_continued {
            // The next bytes could be the body or a new request, depending on whether the client kept waiting. Also, botocore
            // 1.43 misreads the next response on a connection where it got a final status instead of `100 Continue`.
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response::set(headers, const { HeaderName::from_static("x-amz-request-id") }, request_id.as_str().to_owned());
        headers.insert(const { HeaderName::from_static("x-amz-id-2") }, shared.request_ids.host_id().clone());
        headers.insert(SERVER, HeaderValue::from_static("Cairn"));
        response
    }
}

impl Shared {
    /// Returns the request's permit, if it was admitted, and its outcome.
    async fn admit_and_handle(
        &self,
        parts: &Parts,
        inbound: &mut Inbound,
        info: &mut RequestInfo,
        cors_bucket: &OnceLock<Arc<Bucket>>,
        request_id: RequestId,
    ) -> (Option<RequestPermit>, S3Result<S3Response>) {
        match self.admit(parts, info.client.address, !inbound.is_at_end()).await {
            Ok(permit) => {
                let mut outcome = self.handle(parts, inbound, &permit, info, cors_bucket, request_id).await;
                if let Err(error) = &outcome
                    && let Some(host) = UnknownHost::of(parts, info)
                {
                    outcome = Err(Box::pin(host.explain(self, parts, info.key.as_deref(), error.clone())).await);
                }
                let outcome = outcome.map_err(|error| self.check_slow_down(&permit, error));
                permit.wait_for_turn().await;
                (Some(permit), self.charge_late(parts, info, outcome).await)
            }
            Err(error) => (None, Err(error)),
        }
    }

    /// Waits for the admission permit of a request that is not verified yet.
    async fn admit(&self, parts: &Parts, client: Option<IpAddr>, has_body: bool) -> S3Result<RequestPermit> {
        let source = client.map_or_else(SourceAddress::others, SourceAddress::of);
        let bytes = if has_body {
            let length = parts.headers.get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
            length.unwrap_or(u64::MAX).min(self.config.limits.body_share_bytes())
        } else {
            0
        };
        self.admission.admit(source.into(), bytes).await.map_err(|refused| self.slow_down(refused))
    }

    /// Charges an anonymous request that was allowed only by its handler, or that a website redirects.
    async fn charge_late(&self, parts: &Parts, info: &mut RequestInfo, outcome: S3Result<S3Response>) -> S3Result<S3Response> {
        let status = outcome.as_ref().map_or_else(|error| error.code().status, S3Response::status);
        if info.bill.bucket.is_none() || !(is_billed(status) || info.bill.has_error_document) {
            return outcome;
        }
        match info.bill.charge(self, info.key.as_deref()).await {
            Err(error) if parts.method.is_safe() => {
                info.bill.has_error_document = false;
                Err(error)
            }
            // A request that is not a read has already made its change, so its outcome stands even if the charge fails.
            _ => outcome,
        }
    }

    /// Converts an error to a response in the format of the request's endpoint.
    fn error_response(&self, error: &S3Error, parts: &Parts, endpoint: &Endpoint, request_id: &RequestId) -> S3Response {
        let is_head = parts.method == Method::HEAD;
        let host_id = self.request_ids.host_id();
        if endpoint.is_website() {
            error_page(error, request_id, host_id, is_head)
        } else if *endpoint == Endpoint::Control && !is_head {
            control::error_response(error, request_id, host_id)
        } else {
            response::error(error, parts.uri.path(), request_id, host_id, is_head)
        }
    }

    /// Logs a denied request with its reason, unless too many were logged recently.
    fn log_denial(&self, error: &S3Error, parts: &Parts, info: &RequestInfo, request_id: &RequestId) {
        let Some(suppressed) = self.denials.admit(info.key.is_some(), self.clock.monotonic()) else { return };
        let claimed = claimed_key_id(parts, info, Some(error));
        // The client chooses the host, the path and a claimed ID, so their lengths are limited. The query may hold a signature.
        let excerpt = |text: &str| text.chars().take(256).collect::<String>();
        tracing::info!(
            request_id = request_id.as_str(),
            operation = info.label().name(),
            host = parts.headers.get(HOST).and_then(|host| host.to_str().ok()).map(excerpt),
            path = excerpt(&cut_at_credential(parts.uri.path())),
            access_key_id = info.key.as_ref().map(|key| &*key.access_key_id).or(claimed.as_deref()).map(excerpt),
            client = info.client.address.map(tracing::field::display),
            code = error.code().name,
            reason = excerpt(&reason_of(error, info)),
            suppressed = (suppressed > 0).then_some(suppressed),
            "access denied"
        );
    }

    async fn handle(
        &self,
        parts: &Parts,
        inbound: &mut Inbound,
        permit: &RequestPermit,
        info: &mut RequestInfo,
        cors_bucket: &OnceLock<Arc<Bucket>>,
        request_id: RequestId,
    ) -> S3Result<S3Response> {
        check_head(parts, self.config.limits.header_bytes_max)?;
        if !info.is_own_domain {
            info.endpoint = self.custom_endpoint(parts).await?;
        }
        if is_control_request(parts, &info.endpoint) {
            info.endpoint = Endpoint::Control;
        }
        if info.endpoint.is_website() && parts.method != Method::OPTIONS {
            let visit = operation::Visit { shared: self, parts, inbound, permit, info, cors_bucket };
            // Boxed, so that the future of every other request does not grow by a second operation.
            return Box::pin(visit.run()).await;
        }
        if info.endpoint == Endpoint::PathStyle && minio::is_admin_request(parts) {
            info.operation = Some(OperationLabel::NotImplemented);
            return Err(S3Error::not_implemented("`mc admin`", &feature::MINIO_ADMIN));
        }
        // A website's query belongs to the page, and can be any text.
        let raw_query = if info.endpoint.is_website() { None } else { parts.uri.query() };
        let query = Query::parse(raw_query.unwrap_or_default())?;
        if parts.method == Method::OPTIONS {
            info.operation = Some(OperationLabel::Preflight);
            return self.preflight(parts, &info.endpoint).await;
        }
        let raw_path = parts.uri.path();
        let virtual_bucket = info.endpoint.bucket().map(str::to_owned);
        let now_seconds = self.clock.wall().as_secs();
        let request = auth::Request {
            method: parts.method.as_str(),
            raw_path,
            query: &query,
            headers: &parts.headers,
            virtual_bucket: virtual_bucket.as_deref(),
        };
        if request.virtual_bucket.is_none() && sts::is_request(parts, &query) {
            return Box::pin(sts::run(sts::Incoming { shared: self, request: &request, inbound, permit, info, request_id }))
                .await;
        }
        let authenticated = self.authenticator.authenticate(&*self.store, &request, now_seconds).await?;
        info.key.clone_from(&authenticated.key);
        if let Some(key) = &authenticated.key {
            self.assign(permit, Party::Tenant(key.tenant), parts).await?;
        }
        let target = info.endpoint.target(parts)?;
        operation::run(operation::Incoming {
            shared: self,
            parts,
            query: &query,
            authenticated,
            target,
            inbound,
            permit,
            info,
            cors_bucket,
        })
        .await
    }

    /// Handles a CORS preflight. Browsers do not sign it, so only the bucket's rules apply.
    async fn preflight(&self, parts: &Parts, endpoint: &Endpoint) -> S3Result<S3Response> {
        let target = endpoint.target(parts)?;
        if target.bucket.is_none() {
            return Err(S3Error::new(&code::METHOD_NOT_ALLOWED).field("Method", "OPTIONS").field("ResourceType", "SERVICE"));
        }
        let preflight = cors::Preflight::parse(&parts.headers)?;
        let bucket = self.claimed_bucket(parts, endpoint).await;
        let rules = match &bucket {
            Some(bucket) => operation::cors_rules(bucket)?,
            None => None,
        };
        preflight.respond(rules, target.key.is_some())
    }

    /// Looks up the request's bucket without authentication, only to evaluate its CORS rules.
    ///
    /// The tenant is that of the claimed access key. The preflight of a presigned URL carries that URL's query.
    async fn claimed_bucket(&self, parts: &Parts, endpoint: &Endpoint) -> Option<Arc<Bucket>> {
        let name = endpoint.target(parts).ok()?.bucket?;
        let key = if endpoint.is_website() {
            None
        } else {
            let query = Query::parse(parts.uri.query().unwrap_or_default()).ok()?;
            auth::claimed_key(&*self.store, &parts.headers, &query, self.clock.wall().as_secs()).await.ok()?
        };
        match key {
            Some(key) => self.resolve_bucket(key.tenant, &name).await.ok()?,
            None => self.resolve_public_bucket(&name).await.ok()?,
        }
    }

    /// Drains the unread request body, so that the connection can be reused, or closed after the client has seen the response.
    fn drain_unread_body(&self, inbound: Inbound) {
        // HTTP/2 could simply reset the stream, but some clients, including curl, then lose the response.
        if inbound.is_at_end() {
            return;
        }
        let limits = &self.config.limits;
        let drain = tokio::time::timeout(limits.drain_timeout, inbound.drain(limits.drain_bytes_max));
        cairn_jobs::spawn_bounded(async move {
            let _ = drain.await;
        });
    }
}

/// Logs the error of an STS or IAM request, and converts it to a response.
fn sts_error_response(error: &S3Error, parts: &Parts, info: &RequestInfo, request_id: RequestId) -> S3Response {
    if *error.code() != code::SLOW_DOWN {
        log(error, parts, &request_id);
    }
    let is_iam = info.operation == Some(OperationLabel::Iam);
    let namespace = if is_iam { crate::iam::NAMESPACE } else { sts::NAMESPACE };
    sts::error_response(namespace, error, request_id)
}

/// Returns the error that denied the request, or else the one that denied one of its entries.
fn denial_of<'a>(response: &'a S3Response, error: Option<&'a S3Error>) -> Option<&'a S3Error> {
    if let Some(error) = error
        && error.code().status == StatusCode::FORBIDDEN
    {
        return Some(error);
    }
    response.extensions().get::<operation::DeniedEntry>().map(|entry| &entry.0)
}

/// The text that the name of every cookie of the web console contains.
pub const CONSOLE_COOKIE: &str = "cairn-console-";

/// Removes the `Cookie` header if it has a cookie of the console (K5). Browsers send those cookies to every port of the console's
/// host. `SignatureDoesNotMatch` quotes the signed headers, so a page that is stored in a bucket could otherwise read them.
fn remove_console_cookies(parts: &mut Parts) {
    if parts.headers.get_all(COOKIE).iter().any(|line| String::from_utf8_lossy(line.as_bytes()).contains(CONSOLE_COOKIE)) {
        parts.headers.remove(COOKIE);
    }
}

/// Checks the size of the request's headers, and the number of its `Host` headers.
fn check_head(parts: &Parts, bytes_max: usize) -> S3Result<()> {
    if head_bytes(parts) > bytes_max {
        // hyper's own limit does not suffice, because it reads up to twice its buffer size before it rejects a request.
        return Err(S3Error::new(&code::REQUEST_HEADER_SECTION_TOO_LARGE).field("MaxSizeAllowed", bytes_max.to_string()));
    }
    let hosts = parts.headers.get_all(HOST).iter().count();
    if hosts > 1 || (hosts == 0 && parts.version == Version::HTTP_11) {
        // RFC 9112, section 3.2. With several hosts, a proxy could route by a different one than the gateway uses.
        return Err(S3Error::invalid_request("The request must have exactly one Host header."));
    }
    Ok(())
}

/// Returns the size of the request target and headers.
fn head_bytes(parts: &Parts) -> usize {
    let target = parts.uri.path().len() + parts.uri.query().map_or(0, str::len);
    parts.headers.iter().fold(target, |sum, (name, value)| sum + name.as_str().len() + value.len())
}

fn log(error: &S3Error, parts: &Parts, request_id: &RequestId) {
    let request_id = request_id.as_str();
    let code = error.code().name;
    let status = error.code().status.as_u16();
    // The query is not logged, because it may contain a signature.
    let method = parts.method.as_str();
    let path = parts.uri.path();
    let detail = error.log_detail().unwrap_or_default();
    let path = &*cut_at_credential(path);
    if status >= 500 && status != 501 {
        tracing::warn!(request_id, method, path, code, status, detail, "request failed");
    } else {
        tracing::debug!(request_id, method, path, code, status, detail, "request rejected");
    }
}
