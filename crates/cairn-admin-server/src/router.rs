//! Routes authenticated requests with axum, and collects the OpenAPI document from the same routes with aide.
//!
//! Mutations run to completion even if the client disconnects, and are recorded in the audit log. Those that declare the
//! same lock run one at a time. All work of a request runs in its turn (`admission.rs`).

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use aide::axum::ApiRouter;
use aide::axum::routing::{delete_with, get_with, post_with};
use aide::openapi::OpenApi;
use axum::Router;
use axum::body::{Body, HttpBody};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use cairn_admin_api::{FailureCode, Method, Operation, endpoints};
use futures::future::BoxFuture;
use http::header::{ALLOW, SERVER};
use http::{HeaderValue, Request, Uri};
use serde_json::{Map, Value};
use tokio::sync::MutexGuard;
use tower_service::Service;
use tracing::Instrument as _;

use crate::audit_log::AuditEntry;
use crate::caller::Caller;
use crate::error::{ApiError, ApiResult};
use crate::outage::{self, OutageScope};
use crate::request::{self, Admitted};
use crate::routes::{Done, Prepare, Prepared, Route, Routes};
use crate::{Admin, Services, handlers, locks, openapi};

/// The deadline for a response. A mutation that exceeds it continues, and its outcome is logged.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// The router and its OpenAPI document.
pub static API: LazyLock<(Router, OpenApi)> = LazyLock::new(|| {
    let mut document = openapi::begin();
    let routes = handlers::routes().on(async |_, endpoints::GetOpenapi()| Ok(openapi_document()));
    let router = api_router(routes).finish_api(&mut document);
    (router.fallback(unknown_path).method_not_allowed_fallback(async || ApiError::method_not_allowed()), document)
});

/// The OpenAPI document, with its keys sorted.
pub fn openapi_document() -> Map<String, Value> {
    serde_json::to_value(&API.1).and_then(serde_json::from_value).expect("an OpenAPI document is a JSON object")
}

/// The OpenAPI document as the contents of a file.
pub fn openapi_text() -> String {
    format!("{:#}\n", Value::from(openapi_document()))
}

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
    // The query is parsed here only to reject a malformed one on any path, even an unknown path.
    request::parse_query(query)?;
    *request.uri_mut() = format!("{path}?{query}").parse().map_err(|error| ApiError::invalid(format!("invalid URL: {error}")))?;
    let span = tracing::trace_span!(target: cairn_types::STATEMENT_LOG, "admin", method = %request.method(), path = %path);
    let Ok(response) = API.0.clone().call(request).instrument(span.clone()).await;
    tracing::trace!(target: cairn_types::STATEMENT_LOG, parent: &span, "a request has ended");
    Ok(response)
}

fn api_router(routes: Routes) -> ApiRouter {
    let mut router = ApiRouter::new();
    for Route { operation, prepare, describe } in routes.all {
        let handler = async move |request: Request<Body>| serve(operation, &*prepare, request).await.into_response();
        let route = match operation.method {
            Method::Get => get_with(handler, describe),
            Method::Post => post_with(handler, describe),
            Method::Delete => delete_with(handler, describe),
        };
        router = router.api_route(operation.path, route);
    }
    router
}

async fn serve(operation: Operation, prepare: &Prepare, request: Request<Body>) -> ApiResult<Response> {
    let Admitted { context, authorized, turn } = request::authorize(request, &operation).await?;
    let admin = context.admin.clone();
    let caller = context.caller.clone();
    let Prepared { inputs, work } = turn.run(Box::pin(async move { prepare(context, authorized) })).await?;
    if operation.is_socket_only && !matches!(caller, Caller::Local { .. }) {
        let message = "this operation uses files on the gateway's machine: run it there, through the admin socket";
        return Err(ApiError::new(FailureCode::Forbidden, message));
    }
    let scope = OutageScope::of(&operation, &inputs);
    // Only a mutation has an action for the audit log.
    let Some(action) = operation.action else {
        let reading = async move {
            // The inputs are dropped within the turn, because freeing a large body takes time too.
            drop(inputs);
            let Ok(services) = admin.services() else { return work.await };
            scope.unless_unavailable(services, work).await.map_err(|cause| outage::refusal(&cause))?
        };
        return Ok(turn.run(Box::pin(reading)).await?.response);
    };
    let mutation = async move {
        let changing = async {
            let locks = locks::needed(&operation, &caller);
            let entry = AuditEntry::new(&operation, action, caller, inputs);
            let mut guards = if operation.needs_store { admin.locks.take(admin.services()?, locks).await } else { Vec::new() };
            let outcome = match admin.services() {
                Ok(services) => change(services, &scope, &mut guards, work).await,
                Err(_) => work.await,
            };
            entry.log(outcome.as_ref().map(|done| done.access_key_id.clone()));
            ApiResult::Ok(outcome)
        };
        let outcome = turn.run(Box::pin(changing)).await?;
        // Waiting for the gateways' caches to forget a removed bucket is no work, so it needs no turn.
        drop(turn);
        if operation.removes_bucket {
            admin.services()?.objects.wait_for_cache_expiry().await;
        }
        Ok(outcome?.response)
    };
    let aborted = |_| Err(ApiError::new(FailureCode::Internal, "the change was interrupted; check whether it took effect"));
    // In its own task, the mutation continues if the client disconnects.
    cairn_jobs::spawn_bounded(mutation).await.unwrap_or_else(aborted)
}

/// Runs a mutation, unless it needs a catalog database that is unavailable.
async fn change(
    services: &Services,
    scope: &OutageScope,
    guards: &mut Vec<MutexGuard<'_, ()>>,
    mut work: BoxFuture<'static, ApiResult<Done>>,
) -> ApiResult<Done> {
    scope.check_change(services).await?;
    let outcome = if *scope == OutageScope::All {
        work.await
    } else if let Ok(outcome) = scope.unless_unavailable(services, &mut work).await {
        outcome
    } else {
        // The bucket's database became unavailable during the change. The change waits for it without the locks, so that it does
        // not delay other mutations. That is safe: its commits detect conflicts, because other gateways do not share the locks.
        guards.clear();
        work.await
    };
    match outcome {
        Ok(done) => Ok(done),
        Err(error) => Err(scope.qualify(services, error).await),
    }
}

#[cfg(test)]
mod tests;
