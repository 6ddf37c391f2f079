//! Turns an HTTP request into the authorized and validated request to an endpoint.
//!
//! axum's own extractors are not used for the query and the body. They read `+` as a space, require a `Content-Type` header, and
//! reject bad input without a `Failure` body.

use std::sync::Arc;

use axum::extract::{FromRequestParts, RawPathParams, Request};
use bytes::Bytes;
use cairn_admin_api::{Endpoint, FailureCode, Inputs, Operation, encode};
use cairn_store::api::Author;
use cairn_store::directory::Directory;
use http::Method;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use crate::audit_log::log_refusal;
use crate::authority::Authority;
use crate::caller::Caller;
use crate::error::{ApiError, ApiResult};
use crate::precondition::Precondition;
use crate::{Admin, Services, Turn, connections, standing};

/// Replaces an empty path segment during routing. An empty name must reach its handler, but axum matches no empty parameter.
const EMPTY_SEGMENT: &str = "\0";

/// What a handler gets beside its request.
pub struct RequestContext {
    pub admin: Arc<Admin>,
    pub caller: Caller,
    /// The caller as the author of a change, which is the form that the store needs.
    pub author: Author,
    pub precondition: Precondition,
}

impl RequestContext {
    fn new(admin: Arc<Admin>, caller: Caller, operation: &Operation, precondition: Precondition) -> ApiResult<Self> {
        let confined_by = if caller.is_confined() { Some(admin.services()?.metering.clone()) } else { None };
        let author = Author::administrator(operation.name, confined_by, caller.name(), caller.address());
        Ok(Self { admin, caller, author, precondition })
    }

    /// The services, or `Unavailable` while the store is being opened.
    pub fn services(&self) -> ApiResult<&Services> {
        self.admin.services()
    }

    /// The rules for tenants, keys, people and the trash.
    pub fn directory(&self) -> ApiResult<&Directory> {
        Ok(&self.services()?.directory)
    }
}

/// The inputs of a request, as far as its caller's authority allows them.
pub struct Authorized {
    path: Vec<String>,
    query: Map<String, Value>,
    body: Zeroizing<String>,
}

impl Authorized {
    fn new(operation: &Operation, path: &Map<String, Value>, query: Map<String, Value>, body: Zeroizing<String>) -> Self {
        let path = operation.path_names().filter_map(|name| Some(path.get(name)?.as_str()?.to_owned())).collect();
        Self { path, query, body }
    }

    /// Validates the inputs.
    pub fn parse<E: Endpoint>(self) -> ApiResult<E> {
        let query = serde_json::from_value(self.query.into());
        let query = query.map_err(|error| ApiError::invalid(format!("invalid parameter: {error}")))?;
        Ok(E::new(self.path, query, parse_body(&self.body)?))
    }
}

/// A request that may run now.
pub struct Admitted {
    pub context: RequestContext,
    pub authorized: Authorized,
    pub turn: Turn,
}

/// Checks the caller's authority (K4), and waits for their turn. No other function gives access to a request's inputs.
pub async fn authorize(request: Request, operation: &Operation) -> ApiResult<Admitted> {
    let (mut parts, body) = request.into_parts();
    // No handler runs unless a listener has attached an authenticated caller (K2).
    let (Some(admin), Some(caller)) = (parts.extensions.remove::<Arc<Admin>>(), parts.extensions.remove::<Caller>()) else {
        return Err(ApiError::new(FailureCode::Unauthenticated, "the request was not authenticated"));
    };
    // axum routes HEAD to the GET handler, but HEAD is not part of the API.
    if parts.method == Method::HEAD {
        return Err(ApiError::method_not_allowed());
    }
    let authority = caller.authority();
    let log = |error: &ApiError| {
        if error.code == FailureCode::Forbidden {
            log_refusal(&caller, &operation.id(), error);
        }
    };
    authority.check_operation(operation).inspect_err(log)?;
    // `standing::check` uses this hash to detect that the token was replaced while the request waited.
    let token = if authority == Authority::Store { None } else { standing::token_hash(&admin, &caller).await? };
    let precondition = Precondition::of(&parts.headers, operation)?;
    let captured = RawPathParams::from_request_parts(&mut parts, &()).await;
    let captured = captured.map_err(|error| ApiError::invalid(error.body_text()))?;
    let path = path_parameters(&captured);
    let query = parse_query(parts.uri.query().unwrap_or_default())?;
    let body = if operation.has_body {
        connections::read_body(body, operation.body_bytes_max).await?
    } else {
        Bytes::from_static(b"null")
    };
    // The turn is taken after the body has arrived, so that a slow sender holds none. It is taken before the body is validated,
    // so that even an invalid body costs one.
    let turn = admin.request_turn(&caller, operation, &body).await.inspect_err(log)?;
    let confining = async {
        // The body is decoded like a text file, because `curl --data-binary @FILE` sends a file in the encoding in which it was
        // saved.
        let body =
            cairn_config::file::decode(&body).map_err(|cause| ApiError::invalid(format!("invalid request body: it {cause}")))?;
        if authority == Authority::Store {
            return Ok(Authorized::new(operation, &path, query, body));
        }
        let mut inputs = Inputs { path, query, body: parse_body(&body)? };
        authority.confine(operation, &mut inputs)?;
        standing::check(&admin, &caller, token, authority.tenant().unwrap_or_default(), operation).await?;
        ApiResult::Ok(Authorized::new(operation, &inputs.path, inputs.query, inputs.body.to_string().into()))
    };
    let authorized = turn.run(Box::pin(confining)).await.inspect_err(log)?;
    Ok(Admitted { context: RequestContext::new(admin, caller, operation, precondition)?, authorized, turn })
}

/// Returns the captured segments by name, and restores the empty ones.
fn path_parameters(captured: &RawPathParams) -> Map<String, Value> {
    let mut parameters = Map::new();
    for (name, value) in captured {
        let value = if value == EMPTY_SEGMENT { "" } else { value };
        parameters.insert(name.to_owned(), value.into());
    }
    parameters
}

fn parse_body<T: DeserializeOwned>(text: &str) -> ApiResult<T> {
    // This message may quote the body, so it goes only to the caller and is never logged.
    serde_json::from_str(text).map_err(|error| ApiError::invalid(format!("invalid request body: {error}")))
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
