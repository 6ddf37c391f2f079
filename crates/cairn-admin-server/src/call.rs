//! [`Call`], the extractor that gives a handler its validated input, and [`Reply`], its output.
//!
//! axum's own extractors are not used for the query and the body. They read `+` as a space, require a `Content-Type` header, and
//! reject bad input without a `Failure` body.

use std::any::TypeId;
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

use crate::Admin;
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

impl<P: Input, Q: Input, B: Input> FromRequest<()> for Call<P, Q, B> {
    type Rejection = ApiError;

    async fn from_request(request: Request, (): &()) -> ApiResult<Self> {
        let (mut parts, body) = request.into_parts();
        // No handler runs unless a listener has attached an authenticated caller (K2).
        let (Some(admin), Some(caller)) = (parts.extensions.remove(), parts.extensions.remove()) else {
            return Err(ApiError::new(FailureCode::Unauthenticated, "the request was not authenticated"));
        };
        // axum routes HEAD to the GET handler, but HEAD is not part of the API.
        if parts.method == Method::HEAD {
            return Err(ApiError::method_not_allowed());
        }
        let captured = RawPathParams::from_request_parts(&mut parts, &()).await;
        let captured = captured.map_err(|error| ApiError::invalid(error.body_text()))?;
        let captured =
            captured.iter().map(|(name, value)| (name.to_owned(), if value == EMPTY_SEGMENT { "" } else { value }.into()));
        let path = parameters(captured.collect())?;
        let query = parameters(parse_query(parts.uri.query().unwrap_or_default())?)?;
        let body = if has_body::<B>() {
            connections::read_body(body, body_bytes_max::<B>()).await?
        } else {
            Bytes::from_static(b"null")
        };
        // `curl --data-binary @FILE` sends a file as it was saved.
        let body =
            cairn_config::file::decode(&body).map_err(|cause| ApiError::invalid(format!("invalid request body: it {cause}")))?;
        // This message may quote the body, so it goes only to the caller and is never logged.
        let body = serde_json::from_str(&body).map_err(|error| ApiError::invalid(format!("invalid request body: {error}")))?;
        Ok(Self { admin, caller, path, query, body })
    }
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

impl<P: Input, Q: Input, B: Input> OperationInput for Call<P, Q, B> {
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
