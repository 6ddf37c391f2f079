//! The table of endpoints and their handlers. The handlers fill it, and the router serves it.

use std::sync::Arc;

use aide::transform::TransformOperation;
use axum::response::Response;
use cairn_admin_api::{Endpoint, Inputs, Operation, REVISION_HEADER, Revision, Setting};
use futures::future::BoxFuture;
use http::StatusCode;

use crate::error::ApiResult;
use crate::request::{Authorized, RequestContext};
use crate::{connections, openapi};

/// The endpoints that have a handler.
#[derive(Default)]
pub struct Routes {
    pub all: Vec<Route>,
}

/// An endpoint with its handler.
pub struct Route {
    pub operation: Operation,
    pub prepare: Arc<Prepare>,
    /// Adds the endpoint to the OpenAPI document.
    pub describe: fn(TransformOperation) -> TransformOperation,
}

/// Validates the inputs of a request.
pub type Prepare = dyn Fn(RequestContext, Authorized) -> ApiResult<Prepared> + Send + Sync;

/// A validated request.
pub struct Prepared {
    pub inputs: Inputs,
    /// Produces the response. It starts when it is first polled.
    pub work: BoxFuture<'static, ApiResult<Done>>,
}

/// A successful response, and what the audit log records of it.
pub struct Done {
    pub response: Response,
    pub access_key_id: Option<serde_json::Value>,
}

impl Routes {
    /// Adds a handler. The type of its second argument selects the endpoint.
    pub fn on<E: Endpoint, Work>(self, handler: impl Fn(RequestContext, E) -> Work + Send + Sync + Copy + 'static) -> Self
    where
        Work: Future<Output = ApiResult<E::Response>> + Send + 'static,
    {
        self.add(handler, |_| None)
    }

    /// Like [`Self::on`], for the read of a setting. The response has the setting's revision in a header.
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
                // The audit log takes the access key ID from a mutation's response, because the request lacks the ID of a
                // generated key.
                let logged = if E::OPERATION.action.is_some() { serde_json::to_value(&body).ok() } else { None };
                let access_key_id = logged.and_then(|body| body.get("accessKeyId").cloned());
                let mut response = connections::json(StatusCode::OK, &body);
                if let Some(revision) = revision_of(&body).and_then(|revision| revision.as_str().parse().ok()) {
                    response.headers_mut().insert(REVISION_HEADER, revision);
                }
                Ok(Done { response, access_key_id })
            };
            Ok(Prepared { inputs, work: Box::pin(work) })
        };
        self.all.push(Route { operation: E::OPERATION, prepare: Arc::new(prepare), describe: openapi::describe::<E> });
        self
    }
}
