//! Routes authenticated requests with axum, and collects the OpenAPI document from the same routes with aide.
//!
//! `POST` and `DELETE` requests are mutations. They run one at a time, run to completion even if the client disconnects, and are
//! recorded in the audit log.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use aide::axum::ApiRouter;
use aide::axum::routing::{delete_with, get_with, post_with};
use aide::openapi::OpenApi;
use axum::Router;
use axum::body::{Body, HttpBody};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use cairn_admin_api::FailureCode;
use futures::future::BoxFuture;
use http::header::{ALLOW, SERVER};
use http::{HeaderValue, Request, Uri};
use schemars::JsonSchema;
use serde::Serialize;
use tower_service::Service;

use crate::audit_log::Entry;
use crate::call::{self, Call, Input, Reply, Unchecked};
use crate::caller::Caller;
use crate::error::{ApiError, ApiResult};
use crate::{Admin, openapi, routes};

/// The deadline for a response. A mutation that exceeds it continues, and its outcome is logged.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// The router and its OpenAPI document.
pub static API: LazyLock<(Router, OpenApi)> = LazyLock::new(|| {
    let mut document = openapi::begin();
    let router = routes::all().0.finish_api(&mut document);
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
    let (path, query) = (call::normalize_path(request.uri().path())?, request.uri().query().unwrap_or_default());
    // A malformed query is a bad request on any path.
    call::parse_query(query)?;
    *request.uri_mut() = format!("{path}?{query}").parse().map_err(|error| ApiError::invalid(format!("invalid URL: {error}")))?;
    let Ok(response) = API.0.clone().call(request).await;
    Ok(response)
}

/// The description of an operation, apart from its path and types.
#[derive(Clone, Copy)]
pub struct Operation {
    /// The OpenAPI `operationId`.
    pub id: &'static str,
    pub summary: &'static str,
    /// The errors that this operation adds to those that every operation can return.
    pub failures: &'static [FailureCode],
    socket_only: bool,
    removes_bucket: bool,
}

/// Starts the description of an operation.
pub fn operation(id: &'static str, summary: &'static str) -> Operation {
    Operation { id, summary, failures: &[], socket_only: false, removes_bucket: false }
}

impl Operation {
    /// Documents the operation's specific errors.
    pub fn fails(self, failures: &'static [FailureCode]) -> Self {
        Self { failures, ..self }
    }

    /// Rejects network callers, because the mutation uses files on the gateway's machine.
    pub fn socket_only(self) -> Self {
        Self { socket_only: true, ..self }
    }

    /// Delays the response until no gateway can still have the removed bucket in its cache. The next mutation does not wait.
    pub fn removes_bucket(self) -> Self {
        Self { removes_bucket: true, ..self }
    }
}

/// An async function from a [`Call`] to a response body.
pub trait Handler<C>: Fn(C) -> Self::Future + Copy + Send + Sync + 'static {
    type Future: Future<Output = ApiResult<Self::Body>> + Send + 'static;
    type Body: Serialize + JsonSchema + Send + 'static;
}

impl<C, F, Running, R> Handler<C> for F
where
    F: Fn(C) -> Running + Copy + Send + Sync + 'static,
    Running: Future<Output = ApiResult<R>> + Send + 'static,
    R: Serialize + JsonSchema + Send + 'static,
{
    type Future = Running;
    type Body = R;
}

/// The routes declared so far.
#[derive(Default)]
pub struct Routes(ApiRouter);

impl Routes {
    /// Adds a read-only operation.
    pub fn get<P: Input, Q: Input>(self, path: &'static str, operation: Operation, handler: impl Handler<Call<P, Q>>) -> Self {
        let handler = move |request| read(operation, handler, request);
        Self(self.0.api_route(path, get_with(handler, |docs| openapi::describe(docs, operation))))
    }

    /// Adds a query that needs a request body. It changes nothing, so it neither waits for mutations nor is logged as one.
    pub fn query<P: Input, Q: Input, B: Input>(
        self,
        path: &'static str,
        operation: Operation,
        handler: impl Handler<Call<P, Q, B>>,
    ) -> Self {
        let handler = move |request| read(operation, handler, request);
        Self(self.0.api_route(path, post_with(handler, |docs| openapi::describe(docs, operation))))
    }

    /// Adds a mutation that has a request body.
    pub fn post<P: Input, Q: Input, B: Input>(
        self,
        path: &'static str,
        operation: Operation,
        action: &'static str,
        handler: impl Handler<Call<P, Q, B>>,
    ) -> Self {
        let handler = move |request| mutate(path, operation, action, handler, request);
        Self(self.0.api_route(path, post_with(handler, |docs| openapi::describe(docs, operation))))
    }

    /// Adds a mutation that has no request body.
    pub fn delete<P: Input, Q: Input>(
        self,
        path: &'static str,
        operation: Operation,
        action: &'static str,
        handler: impl Handler<Call<P, Q>>,
    ) -> Self {
        let handler = move |request| mutate(path, operation, action, handler, request);
        Self(self.0.api_route(path, delete_with(handler, |docs| openapi::describe(docs, operation))))
    }
}

/// Runs an operation that changes nothing.
fn read<P: Input, Q: Input, B: Input, H: Handler<Call<P, Q, B>>>(
    operation: Operation,
    handler: H,
    request: Unchecked<P, Q, B>,
) -> BoxFuture<'static, Reply<H::Body>> {
    Box::pin(async move { Reply(async { handler(request.check(operation.id).await?).await }.await) })
}

/// Runs a mutation in a separate task, after earlier mutations, and logs its outcome.
fn mutate<P: Input, Q: Input, B: Input, H: Handler<Call<P, Q, B>>>(
    path: &'static str,
    operation: Operation,
    action: &'static str,
    handler: H,
    request: Unchecked<P, Q, B>,
) -> BoxFuture<'static, Reply<H::Body>> {
    let run = move |call: Call<P, Q, B>| async move {
        if operation.socket_only && !matches!(call.caller, Caller::Local { .. }) {
            let message = "this operation uses files on the gateway's machine: run it there, through the admin socket";
            return Err(ApiError::new(FailureCode::Forbidden, message));
        }
        let admin = call.admin.clone();
        let open = admin.open()?;
        let entry = Entry::new(path, operation.id, action, &call);
        let mutation_guard = admin.changing.lock().await;
        let outcome = handler(call).await;
        entry.log(&outcome);
        drop(mutation_guard);
        if operation.removes_bucket {
            open.front.wait_for_cache_expiry().await;
        }
        outcome
    };
    let aborted = |_| Err(ApiError::new(FailureCode::Internal, "the change was interrupted; check whether it took effect"));
    Box::pin(
        async move { Reply(async { tokio::spawn(run(request.check(operation.id).await?)).await.unwrap_or_else(aborted) }.await) },
    )
}

#[cfg(test)]
mod tests;
