//! Routes authenticated requests with axum, and collects the OpenAPI document from the same routes with aide.
//!
//! Mutations run to completion even if the client disconnects, and are recorded in the audit log. Those that declare the
//! same lock run one at a time. All work of a request runs in its turn (`admission.rs`).

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use aide::axum::ApiRouter;
use aide::axum::routing::{delete_with, get_with, post_with};
use aide::openapi::OpenApi;
use aide::transform::TransformOperation;
use axum::Router;
use axum::body::{Body, HttpBody};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use cairn_admin_api::{Endpoint, FailureCode, Inputs, Method, Operation, REVISION_HEADER, Revision, Setting};
use futures::future::BoxFuture;
use http::header::{ALLOW, SERVER};
use http::{HeaderValue, Request, StatusCode, Uri};
use tokio::sync::MutexGuard;
use tower_service::Service;
use tracing::Instrument as _;

use crate::audit_log::Entry;
use crate::caller::Caller;
use crate::error::{ApiError, ApiResult};
use crate::outage::{self, Scope};
use crate::request::{self, Authorized, RequestContext};
use crate::{Admin, Database, connections, fuzz, handlers, locks, openapi};

/// The deadline for a response. A mutation that exceeds it continues, and its outcome is logged.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// The router and its OpenAPI document.
pub static API: LazyLock<(Router, OpenApi)> = LazyLock::new(|| {
    let mut document = openapi::begin();
    let router = handlers::routes().router().finish_api(&mut document);
    (router.fallback(unknown_path).method_not_allowed_fallback(async || ApiError::method_not_allowed()), document)
});

async fn unknown_path(uri: Uri) -> ApiError {
    let message = match uri.path().split('/').nth(1) {
        Some("v1") => "this gateway has no such path in version 1 of the admin API",
        _ => "this gateway serves version 1 of the admin API: paths start with /v1/",
    };
    ApiError::new(FailureCode::UnknownPath, message)
}

/// Responds to a request from an authenticated caller.
pub async fn respond<B>(admin: &Arc<Admin>, caller: Caller, request: Request<B>) -> Response
where
    B: HttpBody<Data = Bytes, Error: Into<axum::BoxError>> + Send + 'static,
{
    let mut request = request.map(Body::new);
    request.extensions_mut().insert(admin.clone());
    request.extensions_mut().insert(caller);
    let timed_out = |_| {
        let message = format!("the request timed out after {} s; a change may still take effect", RESPONSE_TIMEOUT.as_secs());
        Err(ApiError::new(FailureCode::OutcomeUnknown, message))
    };
    let mut response = tokio::time::timeout(RESPONSE_TIMEOUT, route(request)).await.unwrap_or_else(timed_out).into_response();
    // axum would advertise HEAD, which the API rejects.
    response.headers_mut().remove(ALLOW);
    // Lets a client report a version mismatch.
    response.headers_mut().insert(SERVER, HeaderValue::from_static(concat!("cairn/", env!("CARGO_PKG_VERSION"))));
    response
}

async fn route(mut request: Request<Body>) -> ApiResult<Response> {
    let path = request::normalize_path(request.uri().path())?;
    let query = request.uri().query().unwrap_or_default();
    // A malformed query is a bad request on any path.
    request::parse_query(query)?;
    *request.uri_mut() = format!("{path}?{query}").parse().map_err(|error| ApiError::invalid(format!("invalid URL: {error}")))?;
    let span = tracing::trace_span!(target: cairn_types::STATEMENT_LOG, "admin", method = %request.method(), path = %path);
    let Ok(response) = API.0.clone().call(request).instrument(span.clone()).await;
    tracing::trace!(target: cairn_types::STATEMENT_LOG, parent: &span, "a request has ended");
    Ok(response)
}

/// The endpoints that have a handler.
#[derive(Default)]
pub struct Routes {
    endpoints: Vec<(Operation, Arc<Prepare>, Describe)>,
    pub round_trips: fuzz::RoundTrips,
}

/// A validated request: its inputs, and the work that produces its response. The work starts when it is first polled.
type Prepared = (Inputs, BoxFuture<'static, ApiResult<Done>>);

/// A successful response, and what the audit log records of it.
struct Done {
    response: Response,
    access_key_id: Option<serde_json::Value>,
}

impl Routes {
    /// Adds the handler of the endpoint whose request it takes.
    pub fn on<E: Endpoint, Work>(self, handler: impl Fn(RequestContext, E) -> Work + Send + Sync + Copy + 'static) -> Self
    where
        Work: Future<Output = ApiResult<E::Response>> + Send + 'static,
    {
        self.add(handler, |_| None)
    }

    /// Like [`Self::on`], for the read of a setting. The response has its revision.
    pub fn on_read<E: Endpoint<Response: Setting>, Work>(
        self,
        handler: impl Fn(RequestContext, E) -> Work + Send + Sync + Copy + 'static,
    ) -> Self
    where
        Work: Future<Output = ApiResult<E::Response>> + Send + 'static,
    {
        self.add(handler, |setting| Some(setting.revision()))
    }

    fn add<E: Endpoint, Work>(
        mut self,
        handler: impl Fn(RequestContext, E) -> Work + Send + Sync + Copy + 'static,
        revision_of: fn(&E::Response) -> Option<Revision>,
    ) -> Self
    where
        Work: Future<Output = ApiResult<E::Response>> + Send + 'static,
    {
        let prepare = move |context, authorized: Authorized| -> ApiResult<Prepared> {
            let request: E = authorized.parse()?;
            let inputs = request.inputs();
            let work = async move {
                let body = handler(context, request).await?;
                // Only the response has the ID of a generated key.
                let logged = E::OPERATION.action.and_then(|_| serde_json::to_value(&body).ok());
                let access_key_id = logged.and_then(|body| body.get("accessKeyId").cloned());
                let mut response = connections::json(StatusCode::OK, &body);
                if let Some(revision) = revision_of(&body).and_then(|revision| revision.as_str().parse().ok()) {
                    response.headers_mut().insert(REVISION_HEADER, revision);
                }
                Ok(Done { response, access_key_id })
            };
            Ok((inputs, Box::pin(work)))
        };
        self.round_trips.add::<E>();
        self.endpoints.push((E::OPERATION, Arc::new(prepare), openapi::describe::<E>));
        self
    }

    fn router(self) -> ApiRouter {
        self.endpoints.into_iter().fold(ApiRouter::new(), |router, (operation, prepare, describe)| {
            let handler = async move |request: Request<Body>| serve(operation, &*prepare, request).await.into_response();
            let route = match operation.method {
                Method::Get => get_with(handler, describe),
                Method::Post => post_with(handler, describe),
                Method::Delete => delete_with(handler, describe),
            };
            router.api_route(operation.path, route)
        })
    }
}

type Describe = fn(TransformOperation) -> TransformOperation;
type Prepare = dyn Fn(RequestContext, Authorized) -> ApiResult<Prepared> + Send + Sync;

async fn serve(operation: Operation, prepare: &Prepare, request: Request<Body>) -> ApiResult<Response> {
    let (context, authorized, turn) = request::authorize(request, &operation).await?;
    let admin = context.admin.clone();
    let caller = context.caller.clone();
    let (inputs, work) = turn.run(Box::pin(async move { prepare(context, authorized) })).await?;
    if operation.is_socket_only && !matches!(caller, Caller::Local { .. }) {
        let message = "this operation uses files on the gateway's machine: run it there, through the admin socket";
        return Err(ApiError::new(FailureCode::Forbidden, message));
    }
    let scope = Scope::of(&operation, &inputs);
    let Some(action) = operation.action else {
        let reading = async move {
            // Freeing a large body takes time too.
            drop(inputs);
            let Ok(first) = admin.database() else { return work.await };
            scope.unless_unavailable(first, work).await.map_err(|cause| outage::refusal(&cause))?
        };
        return Ok(turn.run(Box::pin(reading)).await?.response);
    };
    let mutation = async move {
        let changing = async {
            let locks = locks::needed(&operation, &caller);
            let entry = Entry::new(&operation, action, caller, inputs);
            let mut guards = if operation.needs_store { admin.locks.take(admin.database()?, locks).await } else { Vec::new() };
            let outcome = match admin.database() {
                Ok(first) => change(first, &scope, &mut guards, work).await,
                Err(_) => work.await,
            };
            entry.log(outcome.as_ref().map(|done| done.access_key_id.clone()));
            ApiResult::Ok(outcome)
        };
        let outcome = turn.run(Box::pin(changing)).await?;
        drop(turn);
        if operation.removes_bucket {
            admin.database()?.objects.wait_for_cache_expiry().await;
        }
        Ok(outcome?.response)
    };
    let aborted = |_| Err(ApiError::new(FailureCode::Internal, "the change was interrupted; check whether it took effect"));
    cairn_jobs::spawn_bounded(mutation).await.unwrap_or_else(aborted)
}

/// Runs a mutation, unless it needs a catalog database that is unavailable.
async fn change(
    first: &Database,
    scope: &Scope,
    guards: &mut Vec<MutexGuard<'_, ()>>,
    mut work: BoxFuture<'static, ApiResult<Done>>,
) -> ApiResult<Done> {
    scope.check_change(first).await?;
    let finished = if *scope == Scope::All { None } else { scope.unless_unavailable(first, &mut work).await.ok() };
    if finished.is_none() && *scope != Scope::All {
        // The change of one bucket now waits for its database, and must not delay the others. Its commits detect conflicts, as
        // they must between gateways.
        guards.clear();
    }
    let outcome = if let Some(outcome) = finished { outcome } else { work.await };
    match outcome {
        Ok(done) => Ok(done),
        Err(error) => Err(scope.qualify(first, error).await),
    }
}

#[cfg(test)]
mod tests;
