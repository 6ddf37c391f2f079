//! How an endpoint is declared. The router, the clients, the OpenAPI document and the fuzz target all derive from the
//! declarations.
//!
//! Each module declares its endpoints with `endpoints!`, beside their types. An entry becomes a tuple struct of the path
//! parameters, the query and the body. A client sends that value, and the server's handler receives it.

use schemars::JsonSchema;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::{FailureCode, IF_REVISION_HEADER, Revision, encode};

/// The size limit of a request body.
pub const BODY_BYTES_MAX: usize = 64 << 10;
/// The size limit of a body with a bucket configuration. It fits 1,000 lifecycle rules in indented JSON.
pub(crate) const DOCUMENT_BODY_BYTES_MAX: usize = 2 << 20;

/// A query, a request body or a response.
pub trait Message: DeserializeOwned + Serialize + JsonSchema + PartialEq + Send + Sync + 'static {}

impl<T: DeserializeOwned + Serialize + JsonSchema + PartialEq + Send + Sync + 'static> Message for T {}

/// Code that needs the types of every endpoint. See [`crate::endpoints::visit`].
pub trait EndpointVisitor {
    /// Called once for each endpoint.
    fn visit<E: Endpoint>(&mut self);
}

/// A request to one endpoint.
pub trait Endpoint: Send + Sync + 'static {
    /// Everything about the endpoint but its types.
    const OPERATION: Operation;
    /// The query parameters.
    type Query: Message;
    /// The JSON body, or `()` for none.
    type Body: Message;
    /// The body of a response with status 200.
    type Response: Message;

    /// Builds the request. `path` has the values of the path parameters, in order.
    fn new(path: Vec<String>, query: Self::Query, body: Self::Body) -> Self;

    /// Converts the request to its untyped form.
    fn inputs(&self) -> Inputs;
}

/// The HTTP method of an endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "RFC 9110 defines them")]
pub enum Method {
    Get,
    Post,
    Delete,
}

/// The least authority that an endpoint needs (K4).
///
/// If the caller is not a store administrator, the server confines the parameter that selects the tenant to the caller's own
/// tenant, before the handler runs. The handler must apply that parameter to everything that it reads or changes, even when the
/// request names a resource by its ID. An endpoint that is open to such callers must not change a quota or a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Needs {
    /// A store administrator.
    Store,
    /// A tenant administrator.
    Tenant(Selector),
    /// A person who manages only their own keys. The server also confines the request to that person's account.
    Member(Selector),
}

/// Where a request names its tenant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Selector {
    /// The path parameter `name`.
    Path,
    /// The query parameter `tenant`.
    Query,
    /// The body's field `tenant`.
    Body,
    /// The endpoint concerns no tenant.
    None,
}

/// What an endpoint does while an additional catalog database is unavailable (ADR 16).
///
/// The router enforces `Bucket` and `Refused`. `tests/cluster/sharded/test_declarations.py` checks every declaration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Outage {
    /// It uses no additional database.
    Unaffected,
    /// It fails with `Unavailable` only if that database holds the request's bucket. The request names that bucket in its path,
    /// as the input `bucket` or `name`, or by the ID of its import or its ID in the trash.
    Bucket,
    /// It responds with what the other databases know, and marks the rest as unknown.
    Partial,
    /// It fails with `Unavailable` before it changes anything. A request with the field `cancel` is exempt.
    Refused,
}

/// The declaration of an endpoint, apart from its types.
#[derive(Debug, Clone, Copy)]
#[allow(clippy::struct_excessive_bools, reason = "independent properties of an endpoint")]
pub struct Operation {
    /// The name of the request's type.
    pub name: &'static str,
    /// The summary in the OpenAPI document.
    pub summary: &'static str,
    /// The HTTP method.
    pub method: Method,
    /// The path, with its parameters in braces.
    pub path: &'static str,
    /// The descriptions of the path parameters, in order.
    pub path_descriptions: &'static [&'static str],
    /// What the audit log calls a mutation. `None` for an endpoint that changes nothing.
    pub action: Option<&'static str>,
    /// The errors that it adds to those that every endpoint can return.
    pub failures: &'static [FailureCode],
    /// Who may call it.
    pub needs: Needs,
    /// What it does while an additional catalog database is unavailable.
    pub outage: Outage,
    /// Whether the endpoint takes a body.
    pub has_body: bool,
    /// The size limit of that body.
    pub body_bytes_max: usize,
    /// Network callers are rejected, because the mutation uses files or keys on the gateway's machine.
    pub is_socket_only: bool,
    /// The response waits until no gateway can still have the removed bucket in its cache. The next mutation does not wait.
    pub removes_bucket: bool,
    /// The mutation is refused until the gateway has opened the store.
    pub needs_store: bool,
    /// The locks that the mutation holds while it runs, in the order of the variants of [`Lock`].
    pub locks: &'static [Lock],
    /// If set, the mutation accepts a revision as its precondition (R4). This is the ID of the operation that returns it.
    pub revision_from: Option<&'static str>,
}

/// A group of mutations that a gateway runs one at a time. Slow mutations have their own locks, so that they do not delay the
/// other mutations (ADR 96).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lock {
    /// The removal of a zone's disks. A removal is safe only if no other removal has happened since its safety check.
    Zones,
    /// Work on many keys or events of a bucket.
    Bulk,
    /// Changes of the master keys, which read every key record, and the operations that need them unchanged.
    MasterKeys,
    /// All other changes. The holder of this lock must not scan objects or blobs.
    Directory,
}

/// Declares an endpoint that changes nothing. The other constructors take their defaults from it.
///
/// `name`, `summary`, `path_descriptions`, `outage` and `has_body` are placeholders, which `endpoints!` replaces.
pub(crate) const fn get(path: &'static str) -> Operation {
    Operation {
        name: "",
        summary: "",
        method: Method::Get,
        path,
        path_descriptions: &[],
        action: None,
        failures: &[],
        needs: Needs::Store,
        outage: Outage::Refused,
        has_body: false,
        body_bytes_max: BODY_BYTES_MAX,
        is_socket_only: false,
        removes_bucket: false,
        needs_store: true,
        locks: &[Lock::Directory],
        revision_from: None,
    }
}

/// Declares an endpoint that changes nothing, but needs a body.
pub(crate) const fn get_by_post(path: &'static str) -> Operation {
    Operation { method: Method::Post, ..get(path) }
}

/// Declares a mutation.
pub(crate) const fn post(path: &'static str, action: &'static str) -> Operation {
    Operation { method: Method::Post, action: Some(action), ..get(path) }
}

/// Declares a mutation that removes or stops something.
pub(crate) const fn delete(path: &'static str, action: &'static str) -> Operation {
    Operation { method: Method::Delete, ..post(path, action) }
}

impl Operation {
    pub(crate) const fn fails(self, failures: &'static [FailureCode]) -> Self {
        Self { failures, ..self }
    }

    pub(crate) const fn for_tenant(self, selector: Selector) -> Self {
        Self { needs: Needs::Tenant(selector), ..self }
    }

    pub(crate) const fn for_member(self, selector: Selector) -> Self {
        Self { needs: Needs::Member(selector), ..self }
    }

    pub(crate) const fn body_up_to(self, body_bytes_max: usize) -> Self {
        Self { body_bytes_max, ..self }
    }

    pub(crate) const fn socket_only(self) -> Self {
        Self { is_socket_only: true, ..self }
    }

    pub(crate) const fn removes_bucket(self) -> Self {
        Self { removes_bucket: true, ..self }
    }

    pub(crate) const fn without_store(self) -> Self {
        Self { needs_store: false, ..self.concurrent() }
    }

    pub(crate) const fn concurrent(self) -> Self {
        self.locking(&[])
    }

    pub(crate) const fn locking(self, locks: &'static [Lock]) -> Self {
        Self { locks, ..self }
    }

    pub(crate) const fn conditional_on(self, read: &'static str) -> Self {
        Self { revision_from: Some(read), ..self }
    }

    /// The `operationId` in the OpenAPI document and the audit log.
    pub fn id(&self) -> String {
        let (first, rest) = self.name.split_at(1);
        first.to_ascii_lowercase() + rest
    }

    /// The names of the path parameters, in order.
    pub fn path_names(&self) -> impl Iterator<Item = &'static str> + use<> {
        // The pieces alternate between literal text and a parameter's name.
        self.path.split(['{', '}']).skip(1).step_by(2)
    }
}

/// The inputs of a request, without their types. They can hold secrets, so they have no `Debug`.
pub struct Inputs {
    /// The path parameters.
    pub path: Map<String, Value>,
    /// The query parameters. An absent one can be null.
    pub query: Map<String, Value>,
    /// The body, or null.
    pub body: Value,
}

impl Inputs {
    /// Converts typed inputs. `path` has the values of the path parameters, in order.
    pub fn new(operation: &Operation, path: &[&String], query: &impl Serialize, body: &impl Serialize) -> Self {
        let path = operation.path_names().zip(path).map(|(name, value)| (name.to_owned(), value.as_str().into())).collect();
        let query = serde_json::to_value(query).and_then(serde_json::from_value).expect("a query is a struct");
        Self { path, query, body: serde_json::to_value(body).expect("the keys of a body's maps are strings") }
    }

    /// Builds the HTTP request. It fails if the URL is too long.
    pub fn request(&self, operation: &Operation) -> http::Result<http::Request<Vec<u8>>> {
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), encode);
        let mut target = operation.path.to_owned();
        for (name, value) in &self.path {
            target = target.replace(&format!("{{{name}}}"), &text(value));
        }
        let parameters = self.query.iter().filter(|(_, value)| !value.is_null());
        for (index, (name, value)) in parameters.enumerate() {
            let separator = if index == 0 { "?" } else { "&" };
            target.extend([separator, name, "=", &text(value)]);
        }
        let method = match operation.method {
            Method::Get => http::Method::GET,
            Method::Post => http::Method::POST,
            Method::Delete => http::Method::DELETE,
        };
        let body = if operation.has_body { self.body.to_string().into_bytes() } else { Vec::new() };
        http::Request::builder().method(method).uri(target).header(http::header::CONTENT_TYPE, "application/json").body(body)
    }

    /// Like [`Self::request`], with a precondition if there is a revision.
    pub fn request_if(&self, operation: &Operation, revision: Option<&Revision>) -> http::Result<http::Request<Vec<u8>>> {
        let mut request = self.request(operation)?;
        if let Some(revision) = revision {
            request.headers_mut().insert(IF_REVISION_HEADER, revision.as_str().parse()?);
        }
        Ok(request)
    }

    /// Selects the page of a list that follows `after`, or the first one.
    pub fn seek(&mut self, after: Option<&str>) {
        self.query.insert("after".to_owned(), after.into());
    }
}

/// Expands to the contents of its last argument, which is in braces. `endpoints!` uses it in two ways:
///
/// - `last!($variable { tokens })` yields `tokens`. It mentions `$variable` only because a macro repetition must contain one of
///   the variables that it repeats over.
/// - `last!({ default } $({ value })?)` yields `value` if the optional part is present, and otherwise `default`.
macro_rules! last {
    ({ $($only:tt)* }) => { $($only)* };
    ($first:tt $last:tt) => { $crate::endpoint::last!($last) };
}

/// Declares the endpoints of a module: `Name path(name: DESCRIPTION) query(Type) body(Type) -> Response, outage: Kind =
/// operation;`. The doc comment is the summary in the OpenAPI document, and `Kind` is an [`Outage`].
macro_rules! endpoints {
    ($(
        $(#[doc = $summary:literal])+
        $name:ident $(path($($parameter:ident: $description:ident),+))? $(query($query:ident))? $(body($body:ident))?
            -> $response:ty, outage: $outage:ident = $operation:expr;
    )+) => {
        #[allow(clippy::wildcard_imports, unused_imports, unused_variables, reason = "each entry uses only some parts")]
        pub(crate) mod endpoints {
            use $crate::FailureCode::*;
            use $crate::endpoint::*;
            use $crate::parameters::*;
            use $crate::*;

            pub(crate) const OPERATIONS: &[Operation] = &[$($name::OPERATION),+];

            pub(crate) fn visit(visitor: &mut impl EndpointVisitor) {
                $(visitor.visit::<$name>();)+
            }

            $(
                $(#[doc = $summary])+
                pub struct $name($($(pub last!($parameter { String }),)+)? $(pub $crate::$query,)? $(pub $crate::$body,)?);

                impl Endpoint for $name {
                    const OPERATION: Operation = Operation {
                        name: stringify!($name),
                        summary: concat!($($summary),+).trim_ascii(),
                        path_descriptions: &[$($($description),+)?],
                        has_body: last!({ false } $({ last!($body { true }) })?),
                        outage: Outage::$outage,
                        ..$operation
                    };
                    type Query = last!({ NoParameters } $({ $crate::$query })?);
                    type Body = last!({ () } $({ $crate::$body })?);
                    type Response = $response;

                    fn new(path: Vec<String>, query: Self::Query, body: Self::Body) -> Self {
                        $(let [$($parameter),+] = path.try_into().expect("a test checks the number of path parameters");)?
                        Self($($($parameter,)+)? $(last!($query { query }),)? $(last!($body { body }),)?)
                    }

                    fn inputs(&self) -> Inputs {
                        // These are defaults. The pattern below shadows each one that the endpoint declares.
                        let query = &NoParameters {};
                        let body = &();
                        let Self($($($parameter,)+)? $(last!($query { query }),)? $(last!($body { body }),)?) = self;
                        Inputs::new(&Self::OPERATION, &[$($($parameter),+)?], query, body)
                    }
                }
            )+
        }
    };
}

pub(crate) use {endpoints, last};

#[cfg(test)]
mod tests {
    use super::*;
    use crate::endpoints::{DeleteBucketConfig, ListKeys, OPERATIONS, SetVersioning};
    use crate::{InTenant, KeyFilter};

    fn line<E: Endpoint>(request: &E) -> String {
        let request = request.inputs().request(&E::OPERATION).unwrap();
        format!("{} {} {}", request.method(), request.uri(), String::from_utf8_lossy(request.body()))
    }

    #[test]
    fn a_request_encodes_its_parameters_and_leaves_out_absent_ones() {
        let filter = KeyFilter { tenant: Some("a&b".to_owned()), bucket: Some("c d".to_owned()), ..KeyFilter::default() };
        assert_eq!(line(&ListKeys(filter)), "GET /v1/keys?bucket=c%20d&limit=1000&tenant=a%26b ");
        // A value that looks like a parameter stays text.
        let request = DeleteBucketConfig("{kind}/..".to_owned(), "{name}?".to_owned(), InTenant::default());
        assert_eq!(line(&request), "DELETE /v1/buckets/%7Bkind%7D%2F../config/%7Bname%7D%3F ");
        let request = SetVersioning("b".to_owned(), InTenant::default(), crate::SetVersioning { enabled: true });
        assert_eq!(line(&request), r#"POST /v1/buckets/b/versioning {"enabled":true}"#);
    }

    #[test]
    fn each_path_parameter_is_declared() {
        for operation in OPERATIONS.concat() {
            assert_eq!(operation.path_names().count(), operation.path_descriptions.len(), "{}", operation.name);
        }
    }
}
