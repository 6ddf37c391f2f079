//! Matches a request against the routes in [`super::table`], by method, resource, query and headers.

use std::cmp::Reverse;

use http::{HeaderMap, Method};

use super::table::{Operation, ROUTES, STUBS};
use crate::error::{S3Error, S3Result, code};
use crate::feature;
use crate::http::headers::FindHeader as _;
use crate::http::query::Query;

/// The kind of resource that a request addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Resource {
    Service,
    Bucket,
    Object,
    /// A bucket's tags in the S3 Control API.
    Tags,
}

/// A property that a request must have to match a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Condition {
    /// The query names this subresource. Such a request never matches a route without the subresource, whatever its method:
    /// `DELETE ?acl` must not delete the bucket.
    Subresource(&'static str),
    /// The query has this parameter.
    Parameter(&'static str),
    /// The query has this parameter with this value.
    ParameterIs(&'static str, &'static str),
    /// The request has this header.
    Header(&'static str),
}

/// Maps requests to an operation.
#[derive(Debug)]
pub(super) struct Route {
    pub method: Method,
    pub resource: Resource,
    pub conditions: &'static [Condition],
    pub operation: Operation,
}

impl Route {
    fn subresource(&self) -> Option<&'static str> {
        self.conditions.iter().find_map(|condition| if let Condition::Subresource(name) = condition { Some(*name) } else { None })
    }

    /// Whether one of the conditions names this query parameter. A subresource counts for every method.
    fn is_selected_by(&self, method: &Method, name: &str) -> bool {
        self.conditions.iter().any(|condition| match *condition {
            Condition::Subresource(known) => known == name,
            Condition::Parameter(known) | Condition::ParameterIs(known, _) => known == name && self.method == method,
            Condition::Header(_) => false,
        })
    }

    fn matches(&self, query: &Query<'_>, headers: &HeaderMap) -> bool {
        self.conditions.iter().all(|condition| match *condition {
            Condition::Subresource(name) | Condition::Parameter(name) => query.has(name),
            Condition::ParameterIs(name, value) => query.get(name) == Some(value),
            Condition::Header(name) => headers.has(name),
        })
    }
}

fn routes_of(resource: Resource) -> impl Iterator<Item = &'static Route> {
    ROUTES.iter().chain(STUBS).filter(move |route| route.resource == resource)
}

/// Finds the operation of a request. The matching route with the most conditions wins, and the earlier one among equals.
pub fn route(method: &Method, has_bucket: bool, has_key: bool, query: &Query<'_>, headers: &HeaderMap) -> S3Result<Operation> {
    let (resource, resource_type) = if !has_bucket {
        (Resource::Service, "SERVICE")
    } else if has_key {
        (Resource::Object, "OBJECT")
    } else {
        (Resource::Bucket, "BUCKET")
    };
    let subresource = if query.as_slice().is_empty() {
        None
    } else {
        routes_of(resource).filter_map(Route::subresource).find(|name| query.has(name))
    };
    if has_key && subresource.is_none() {
        reject_misplaced_parameters(method, query)?;
    }
    if has_bucket && let Some(name) = unknown_subresource(method, resource, query) {
        return Err(S3Error::not_implemented(format!("The subresource ?{name}"), &feature::UNKNOWN_OPERATION));
    }
    let found = routes_of(resource)
        .filter(|route| route.method == method && route.subresource() == subresource && route.matches(query, headers))
        .min_by_key(|route| Reverse(route.conditions.len()));
    if let Some(route) = found {
        Ok(route.operation)
    } else if subresource.is_some() {
        Ok(Operation::NotImplemented("This method on the subresource", &feature::UNKNOWN_OPERATION))
    } else {
        Err(S3Error::new(&code::METHOD_NOT_ALLOWED).field("Method", method.as_str()).field("ResourceType", resource_type))
    }
}

/// Finds the operation of an S3 Control request for a bucket's tags.
pub(super) fn route_tags(method: &Method) -> S3Result<Operation> {
    let found = routes_of(Resource::Tags).find(|route| route.method == method);
    found.map(|route| route.operation).ok_or_else(|| S3Error::new(&code::METHOD_NOT_ALLOWED))
}

/// Rejects parameters that do not belong on an object request, with AWS's messages.
fn reject_misplaced_parameters(method: &Method, query: &Query<'_>) -> S3Result<()> {
    for (name, message) in [
        ("uploads", "Key is not expected for the GET method ?uploads subresource"),
        ("versions", "There is no such thing as the ?versions sub-resource for a key"),
        ("versioning", "There is no such thing as the ?versioning sub-resource for a key"),
    ] {
        if method == Method::GET && query.has(name) {
            return Err(S3Error::invalid_request(message));
        }
    }
    if method == Method::PUT && query.has("partNumber") && !query.has("uploadId") {
        // Routed as PutObject, the part would overwrite the object.
        return Err(S3Error::invalid_argument("partNumber", "", "This operation does not accept partNumber without uploadId"));
    }
    Ok(())
}

/// Returns a parameter without a value that Cairn does not know, such as a subresource that AWS adds later.
///
/// If it were ignored, a `PUT` would overwrite the object with a configuration document, and a `DELETE` would delete the object.
/// Object reads may carry any parameter, as on AWS.
fn unknown_subresource<'a>(method: &Method, resource: Resource, query: &'a Query<'_>) -> Option<&'a str> {
    let method = if matches!(*method, Method::HEAD | Method::OPTIONS) { &Method::GET } else { method };
    if method == Method::GET && resource == Resource::Object {
        return None;
    }
    let mut without_value = query.iter().filter(|(name, value)| value.is_empty() && !name.is_empty()).map(|(name, _)| name);
    without_value.find(|name| !is_known_parameter(method, resource, name))
}

/// Whether a query parameter has a meaning for this method and resource.
fn is_known_parameter(method: &Method, resource: Resource, name: &str) -> bool {
    let lower = name.to_ascii_lowercase();
    let stands_for_header = lower.starts_with("x-amz-") || lower.starts_with("response-");
    let is_argument = name == "x-id" || arguments(method, resource).contains(&name);
    stands_for_header || is_argument || routes_of(resource).any(|route| route.is_selected_by(method, name))
}

/// Returns the parameters that handlers read. They are not mistaken for subresources when they are empty.
fn arguments(method: &Method, resource: Resource) -> &'static [&'static str] {
    match (method.as_str(), resource) {
        ("PUT", Resource::Object) => &["content-md5", "content-type", "partNumber", "versionId"],
        ("POST", Resource::Object) => &["select-type", "versionId"],
        ("DELETE", Resource::Object) => &["versionId"],
        ("GET", Resource::Bucket) => &[
            "bucket-region",
            "continuation-token",
            "delimiter",
            "encoding-type",
            "fetch-owner",
            "id",
            "key-marker",
            "marker",
            "max-keys",
            "max-uploads",
            "prefix",
            "start-after",
            "upload-id-marker",
            "version-id-marker",
        ],
        _ => &[],
    }
}

#[cfg(test)]
mod tests;
