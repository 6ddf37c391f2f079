//! The OpenAPI 3.1 document, generated from the declarations of the endpoints.
//!
//! A test compares it with `docs/reference/openapi.json`, so every change to the API shows in the diff of that file.

use std::collections::BTreeMap;

use aide::generate::{GenContext, in_context, reset_context};
use aide::openapi::{
    Content, MediaType, OpenApi, Parameter, ParameterSchemaOrContent, ReferenceOr, RequestBody, Response, SchemaObject,
    StatusCode,
};
use aide::operation::{ParamLocation, parameters_from_schema};
use aide::transform::TransformOperation;
use cairn_admin_api::{Endpoint, Failure, FailureCode, IF_REVISION_HEADER, Needs, Operation, REVISION_HEADER};
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, Schema, json_schema};
use serde::Deserialize;
use serde_json::json;

use crate::error::ApiError;

const DESCRIPTION: &str = "Manages a Cairn store: zones, tenants, accounts, access keys and buckets. Over the network, the API \
    requires TLS and a token or a client certificate. On the gateway's machine it is also served on the Unix socket \
    `admin.sock` in the data directory, where the caller's user ID authenticates it. Within a version, responses may gain \
    fields and requests may gain optional fields; nothing else changes. A request with an unknown field or parameter is \
    rejected. The extension `x-cairn-database-outage` of each operation says what it does while an additional catalog database \
    is unavailable: `unaffected`, `bucket` (it fails only for a bucket in that database), `partial` (it marks what is unknown) \
    or `refused` (it fails before it changes anything).";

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

/// Describes a JSON body of type `T`.
fn json_content<T: JsonSchema>(context: &mut GenContext) -> Content {
    let schema = SchemaObject { json_schema: context.schema.subschema_for::<T>(), example: None, external_docs: None };
    [("application/json".to_owned(), MediaType { schema: Some(schema), ..MediaType::default() })].into()
}

/// Describes an endpoint.
pub(crate) fn describe<E: Endpoint>(mut docs: TransformOperation<'_>) -> TransformOperation<'_> {
    in_context(|context| {
        let query = E::Query::json_schema(&mut context.schema);
        let body = E::OPERATION.has_body.then(|| json_content::<E::Body>(context));
        let response = json_content::<E::Response>(context);
        *docs.inner_mut() = description(&E::OPERATION, parameters(context, &E::OPERATION, query), body, response);
    });
    docs
}

fn parameters(context: &mut GenContext, operation: &Operation, query: Schema) -> Vec<Parameter> {
    let schemas = operation.path_descriptions.iter().map(|text| json!({ "type": "string", "description": text }));
    let properties: BTreeMap<_, _> = operation.path_names().zip(schemas).collect();
    let path = json_schema!({ "properties": properties, "required": properties.keys().collect::<Vec<_>>() });
    let mut parameters = parameters_from_schema(context, path, ParamLocation::Path);
    parameters.extend(parameters_from_schema(context, query, ParamLocation::Query));
    if let Some(read) = operation.revision_from {
        let description = format!("Change nothing unless `{read}` would still return this in the header `{REVISION_HEADER}`.");
        let header = json_schema!({ "properties": { IF_REVISION_HEADER: { "type": "string", "description": description } } });
        parameters.extend(parameters_from_schema(context, header, ParamLocation::Header));
    }
    for parameter in &mut parameters {
        if let ParameterSchemaOrContent::Schema(SchemaObject { json_schema, .. }) = &mut parameter.parameter_data_mut().format {
            // The parameter itself already has the description.
            json_schema.remove("description");
            // An optional parameter can be absent, but never null, so a type such as `["string", "null"]` becomes `"string"`.
            if let Some(first) = json_schema.get("type").and_then(|types| types.get(0)).cloned() {
                json_schema.insert("type".to_owned(), first);
            }
        }
    }
    parameters
}

fn description(
    operation: &Operation,
    parameters: Vec<Parameter>,
    body: Option<Content>,
    content: Content,
) -> aide::openapi::Operation {
    let delegation = "A tenant administrator may call it for their own tenant.";
    let mut described = aide::openapi::Operation {
        operation_id: Some(operation.id()),
        summary: Some(operation.summary.to_owned()),
        description: (operation.needs != Needs::Store).then(|| delegation.to_owned()),
        parameters: parameters.into_iter().map(ReferenceOr::Item).collect(),
        request_body: body.map(|content| ReferenceOr::Item(RequestBody { content, required: true, ..RequestBody::default() })),
        ..Default::default()
    };
    described.extensions.insert("x-cairn-database-outage".to_owned(), json!(operation.outage));
    let responses = &mut described.responses.get_or_insert_default().responses;
    let success = Response { description: "Success.".to_owned(), content, ..Response::default() };
    responses.insert(StatusCode::Code(200), ReferenceOr::Item(success));
    let too_large = operation.has_body.then_some(&FailureCode::TooLarge);
    let outdated = operation.revision_from.map(|_| &FailureCode::Outdated);
    let mut by_status: BTreeMap<u16, Vec<String>> = BTreeMap::new();
    for code in COMMON_FAILURES.iter().chain(operation.failures).chain(too_large).chain(outdated) {
        let name = json!(code).as_str().map(|name| format!("`{name}`"));
        by_status.entry(ApiError::new(*code, "").status().as_u16()).or_default().extend(name);
    }
    for (status, codes) in by_status {
        let reference = "#/components/responses/Failure".to_owned();
        let description = format!("`code` is {}.", codes.join(" or "));
        let response = ReferenceOr::Reference { reference, summary: None, description: Some(description) };
        responses.insert(StatusCode::Code(status), response);
    }
    described
}

#[cfg(test)]
mod tests;
