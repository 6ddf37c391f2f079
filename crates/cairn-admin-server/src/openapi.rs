//! The OpenAPI 3.1 document, generated from the routes and their types.
//!
//! A test compares it with `docs/reference/openapi.json`, so every change to the API shows in the diff of that file.

use std::collections::BTreeMap;

use aide::generate::{in_context, reset_context};
use aide::openapi::{OpenApi, ReferenceOr, Response, StatusCode};
use aide::transform::TransformOperation;
use cairn_admin_api::{Failure, FailureCode};
use schemars::generate::SchemaSettings;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::call::json_content;
use crate::error::ApiError;
use crate::router::{API, Operation};

const DESCRIPTION: &str = "Manages a Cairn store: zones, tenants, accounts, access keys and buckets. Over the network, the API \
    requires TLS and a token or a client certificate. On the gateway's machine it is also served on the Unix socket \
    `admin.sock` in the data directory, where the caller's user ID authenticates it. Within a version, responses may gain \
    fields and requests may gain optional fields; nothing else changes. A request with an unknown field or parameter is \
    rejected.";

/// The errors that any operation can return.
const COMMON_FAILURES: &[FailureCode] = &[
    FailureCode::Invalid,
    FailureCode::Unauthenticated,
    FailureCode::Forbidden,
    FailureCode::TooManyAttempts,
    FailureCode::Internal,
    FailureCode::Unavailable,
    FailureCode::OutcomeUnknown,
];

/// The document, with its keys sorted.
pub fn document() -> Map<String, Value> {
    serde_json::to_value(&API.1).and_then(serde_json::from_value).expect("an OpenAPI document is a JSON object")
}

/// The document as the contents of a file.
pub fn text() -> String {
    format!("{:#}\n", Value::from(document()))
}

/// Returns the document without paths and schemas, and prepares aide's thread-local generator for the routes that follow.
pub(crate) fn begin() -> OpenApi {
    reset_context();
    let failure = in_context(|context| {
        // OpenAPI 3.1 uses JSON Schema 2020-12, but aide defaults to draft 7.
        let settings = SchemaSettings::draft2020_12().with(|settings| settings.definitions_path = "/components/schemas".into());
        context.schema = settings.into_generator();
        Response {
            description: "The request failed.".to_owned(),
            content: json_content::<Failure>(context),
            ..Response::default()
        }
    });
    let license = json!({ "name": "Apache-2.0", "identifier": "Apache-2.0" });
    let document = json!({
        "openapi": "3.1.0",
        "info": { "title": "Cairn administration", "version": "1", "description": DESCRIPTION, "license": license },
        "servers": [{ "url": "https://localhost:9443", "description": "The address of --admin-api-listen." }],
        "security": [{ "token": [] }, { "clientCertificate": [] }],
        "components": {
            "securitySchemes": {
                "token": { "type": "http", "scheme": "bearer", "description": "A token from --admin-api-token-file." },
                "clientCertificate": { "type": "mutualTLS", "description": "A certificate issued by --admin-api-client-ca." },
            },
            "responses": { "Failure": failure },
        },
    });
    OpenApi::deserialize(&document).expect("the literal above is a valid OpenAPI document")
}

/// Adds an operation's ID, summary and error responses to what aide has inferred from its handler.
pub(crate) fn describe(docs: TransformOperation<'_>, operation: Operation) -> TransformOperation<'_> {
    let mut docs = docs.id(operation.id).summary(operation.summary);
    let described = docs.inner_mut();
    if crate::authority::is_delegated(operation.id) {
        described.description = Some("A tenant administrator may call it for their own tenant.".to_owned());
    }
    let too_large = described.request_body.is_some().then_some(&FailureCode::TooLarge);
    let mut by_status: BTreeMap<u16, Vec<String>> = BTreeMap::new();
    for code in COMMON_FAILURES.iter().chain(operation.failures).chain(too_large) {
        let name = json!(code).as_str().map(|name| format!("`{name}`"));
        by_status.entry(ApiError::new(*code, "").status().as_u16()).or_default().extend(name);
    }
    for (status, codes) in by_status {
        let (reference, description) =
            ("#/components/responses/Failure".to_owned(), format!("`code` is {}.", codes.join(" or ")));
        let response = ReferenceOr::Reference { reference, summary: None, description: Some(description) };
        described.responses.get_or_insert_default().responses.insert(StatusCode::Code(status), response);
    }
    docs
}

#[cfg(test)]
mod tests;
