//! [`Call`], the authorized and validated input of a handler, and [`Reply`], its output.
//!
//! axum's own extractors are not used for the query and the body. They read `+` as a space, require a `Content-Type` header, and
//! reject bad input without a `Failure` body.

use std::any::TypeId;
use std::convert::Infallible;
use std::marker::PhantomData;
use std::sync::Arc;

use aide::generate::GenContext;
use aide::openapi::{self, MediaType, RequestBody, SchemaObject};
use aide::operation::{ParamLocation, add_parameters, parameters_from_schema, set_body};
use aide::{OperationInput, OperationOutput};
use axum::extract::{FromRequest, FromRequestParts, RawPathParams, Request};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use cairn_admin_api::{FailureCode, NewIdentityImport, PreviewLifecycle, SetBucketConfig, encode};
use http::{Method, StatusCode};
use schemars::JsonSchema;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use crate::Admin;
use crate::audit_log::log_refusal;
use crate::authority::{Authority, Inputs};
use crate::caller::Caller;
use crate::connections;
use crate::error::{ApiError, ApiResult};
use crate::parameters::NoParameters;

/// Replaces an empty path segment during routing. An empty name must reach its handler, but axum matches no empty parameter.
const EMPTY_SEGMENT: &str = "\0";

/// A set of parameters or a request body.
pub trait Input: DeserializeOwned + Serialize + JsonSchema + Send + Sync + 'static {}

impl<T: DeserializeOwned + Serialize + JsonSchema + Send + Sync + 'static> Input for T {}

/// An authenticated request with path parameters `P`, query parameters `Q` and a JSON body `B` (`()` for none).
pub struct Call<P = NoParameters, Q = NoParameters, B = ()> {
    pub admin: Arc<Admin>,
    pub caller: Caller,
    pub path: P,
    pub query: Q,
    pub body: B,
}

/// A call that has only a request body.
pub type WithBody<B> = Call<NoParameters, NoParameters, B>;

fn has_body<B: 'static>() -> bool {
    TypeId::of::<B>() != TypeId::of::<()>()
}

fn body_bytes_max<B: 'static>() -> usize {
    if TypeId::of::<B>() == TypeId::of::<NewIdentityImport>() {
        return NewIdentityImport::BYTES_MAX;
    }
    let has_document = [TypeId::of::<SetBucketConfig>(), TypeId::of::<PreviewLifecycle>()].contains(&TypeId::of::<B>());
    if has_document { connections::DOCUMENT_BODY_BYTES_MAX } else { connections::BODY_BYTES_MAX }
}

/// A request that becomes a [`Call`] only through the check of its caller's authority.
pub struct Unchecked<P, Q, B>(Request, PhantomData<(P, Q, B)>);

impl<P: Input, Q: Input, B: Input> FromRequest<()> for Unchecked<P, Q, B> {
    type Rejection = Infallible;

    async fn from_request(request: Request, (): &()) -> Result<Self, Infallible> {
        Ok(Self(request, PhantomData))
    }
}

impl<P: Input, Q: Input, B: Input> Unchecked<P, Q, B> {
    /// Authorizes and validates the request for the operation with this ID.
    pub async fn check(self, operation: &'static str) -> ApiResult<Call<P, Q, B>> {
        let (admin, caller, path, query, body) = authorize(self.0, operation, has_body::<B>().then(body_bytes_max::<B>)).await?;
        let (path, query) = (parameters(path)?, parameters(query)?);
        Ok(Call { admin, caller, path, query, body: parse_body(&body)? })
    }
}

type Fields = Map<String, Value>;

/// Returns the gateway, the caller, and the path, query and body as far as the caller's authority allows them (K4).
async fn authorize(
    request: Request,
    operation: &'static str,
    body_bytes_max: Option<usize>,
) -> ApiResult<(Arc<Admin>, Caller, Fields, Fields, Zeroizing<String>)> {
    let (mut parts, body) = request.into_parts();
    // No handler runs unless a listener has attached an authenticated caller (K2).
    let (Some(admin), Some(caller)) = (parts.extensions.remove(), parts.extensions.remove::<Caller>()) else {
        return Err(ApiError::new(FailureCode::Unauthenticated, "the request was not authenticated"));
    };
    // axum routes HEAD to the GET handler, but HEAD is not part of the API.
    if parts.method == Method::HEAD {
        return Err(ApiError::method_not_allowed());
    }
    let authority = caller.authority();
    let log = |error: &ApiError| {
        if error.code == FailureCode::Forbidden {
            log_refusal(&caller, operation, error);
        }
    };
    authority.check_operation(operation).inspect_err(log)?;
    let captured = RawPathParams::from_request_parts(&mut parts, &()).await;
    let captured = captured.map_err(|error| ApiError::invalid(error.body_text()))?;
    let path = captured.iter().map(|(name, value)| (name.to_owned(), if value == EMPTY_SEGMENT { "" } else { value }.into()));
    let (path, query) = (path.collect(), parse_query(parts.uri.query().unwrap_or_default())?);
    let body = match body_bytes_max {
        Some(bytes_max) => connections::read_body(body, bytes_max).await?,
        None => Bytes::from_static(b"null"),
    };
    // `curl --data-binary @FILE` sends a file as it was saved.
    let body =
        cairn_config::file::decode(&body).map_err(|cause| ApiError::invalid(format!("invalid request body: it {cause}")))?;
    if authority == Authority::Store {
        return Ok((admin, caller, path, query, body));
    }
    let mut inputs = Inputs { path, query, body: parse_body(&body)? };
    authority.confine(operation, &mut inputs).inspect_err(log)?;
    Ok((admin, caller, inputs.path, inputs.query, inputs.body.to_string().into()))
}

fn parse_body<T: DeserializeOwned>(text: &str) -> ApiResult<T> {
    // This message may quote the body, so it goes only to the caller and is never logged.
    serde_json::from_str(text).map_err(|error| ApiError::invalid(format!("invalid request body: {error}")))
}

fn parameters<T: Input>(values: Map<String, Value>) -> ApiResult<T> {
    serde_json::from_value(values.into()).map_err(|error| ApiError::invalid(format!("invalid parameter: {error}")))
}

/// Decodes a query string. A repeated parameter is an error, because one of its values would be ignored.
pub fn parse_query(query: &str) -> ApiResult<Map<String, Value>> {
    let mut values = Map::new();
    for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
        let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
        let name = decode(name)?;
        if values.insert(name.clone(), decode(value)?.into()).is_some() {
            return Err(ApiError::invalid(format!("the parameter {name:?} is given twice")));
        }
    }
    Ok(values)
}

/// Re-encodes each segment of a path, so that all spellings of the path match the same route.
pub fn normalize_path(path: &str) -> ApiResult<String> {
    let segment = |raw: &str| Ok(if raw.is_empty() { encode(EMPTY_SEGMENT) } else { encode(&decode(raw)?) });
    let segments: Vec<String> = path.split('/').skip(1).map(segment).collect::<ApiResult<_>>()?;
    Ok(format!("/{}", segments.join("/")))
}

/// Strict percent-decoding: a stray `%` and invalid UTF-8 are errors.
fn decode(text: &str) -> ApiResult<String> {
    let is_escape = |rest: &str| rest.as_bytes().get(..2).is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit));
    match percent_encoding::percent_decode_str(text).decode_utf8() {
        Ok(decoded) if text.split('%').skip(1).all(is_escape) => Ok(decoded.into_owned()),
        _ => Err(ApiError::invalid("the path or query is not valid percent-encoded UTF-8")),
    }
}

impl<P: Input, Q: Input, B: Input> OperationInput for Unchecked<P, Q, B> {
    fn operation_input(context: &mut GenContext, operation: &mut openapi::Operation) {
        describe_parameters::<P>(context, operation, ParamLocation::Path);
        describe_parameters::<Q>(context, operation, ParamLocation::Query);
        if has_body::<B>() {
            let body = RequestBody { content: json_content::<B>(context), required: true, ..RequestBody::default() };
            set_body(context, operation, body);
        }
    }
}

fn describe_parameters<T: Input>(context: &mut GenContext, operation: &mut openapi::Operation, location: ParamLocation) {
    let schema = T::json_schema(&mut context.schema);
    let mut parameters = parameters_from_schema(context, schema, location);
    for parameter in &mut parameters {
        if let openapi::ParameterSchemaOrContent::Schema(SchemaObject { json_schema, .. }) =
            &mut parameter.parameter_data_mut().format
        {
            // The parameter itself has the description. An optional parameter can be absent, but never null.
            json_schema.remove("description");
            if let Some(first) = json_schema.get("type").and_then(|types| types.get(0)).cloned() {
                json_schema.insert("type".to_owned(), first);
            }
        }
    }
    add_parameters(context, operation, parameters);
}

/// Describes a JSON body of type `T`.
pub fn json_content<T: JsonSchema>(context: &mut GenContext) -> openapi::Content {
    let schema = SchemaObject { json_schema: context.schema.subschema_for::<T>(), example: None, external_docs: None };
    [("application/json".to_owned(), MediaType { schema: Some(schema), ..MediaType::default() })].into()
}

/// A handler's result: status 200 with a JSON body, or an error with a `Failure` body.
pub struct Reply<T>(pub ApiResult<T>);

impl<T: Serialize> IntoResponse for Reply<T> {
    fn into_response(self) -> Response {
        self.0.map(|value| connections::json(StatusCode::OK, &value)).into_response()
    }
}

impl<T: JsonSchema> OperationOutput for Reply<T> {
    type Inner = T;

    fn inferred_responses(
        context: &mut GenContext,
        _: &mut openapi::Operation,
    ) -> Vec<(Option<openapi::StatusCode>, openapi::Response)> {
        let content = json_content::<T>(context);
        vec![(
            Some(openapi::StatusCode::Code(200)),
            openapi::Response { description: "Success.".to_owned(), content, ..openapi::Response::default() },
        )]
    }
}
