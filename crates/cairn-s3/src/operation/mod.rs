//! The S3 operations. [`table`] declares them, [`route()`] selects one for a request, and each handler has its own file.
//!
//! An unsupported operation returns `NotImplemented` and never a false success. For a configuration that Cairn does not store, it
//! returns AWS's default response if that is accurate (see [`unconfigured`]).

mod abort_multipart_upload;
mod accounts;
mod acl;
mod audit_log;
mod authorize;
mod bucket_access;
mod bucket_cors;
mod bucket_encryption;
pub(crate) mod bucket_logging;
mod bucket_notification;
mod bucket_policy;
mod bucket_replication;
mod bucket_versioning;
mod bucket_website;
mod charge;
mod complete_multipart_upload;
mod config_document;
mod configure;
mod context;
mod copy_data;
mod copy_object;
mod copy_source;
mod create_bucket;
mod create_multipart_upload;
mod delete_bucket;
mod delete_object;
mod delete_objects;
mod empty_headers;
mod encryption;
mod explain;
pub mod foreign;
mod get_bucket_location;
mod get_object;
mod get_object_attributes;
mod head_bucket;
mod lifecycle;
mod list_buckets;
mod list_multipart_uploads;
mod list_object_versions;
mod list_objects;
mod list_parts;
mod listing;
mod metadata;
mod object_headers;
mod object_lock;
mod post_object;
mod precondition;
mod put_object;
mod resource_tags;
mod restore_object;
mod rewind;
mod route;
mod signed_headers;
mod table;
mod tagging;
mod unconfigured;
mod unsupported;
mod upload_access;
mod upload_part;
mod upload_part_copy;
mod website;

use std::pin::pin;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use cairn_store::api::{AccessKey, Author, Bucket, ObjectStore, StoreError, Submitter};
use cairn_store::history::REWIND;
use cairn_types::records::Requester;
use cairn_types::{ChecksumAlgorithm, ObjectKey, TenantId, UploadId, VersionId};
use http::header::{CONTENT_LENGTH, TRANSFER_ENCODING};
use http::{HeaderMap, request::Parts};

pub use acl::{RequestedAcl, parse_acl, parse_acl_headers};
pub use bucket_access::{
    delete_ownership, ownership_document, parse_ownership_controls, parse_public_access_block, set_ownership,
};
pub use bucket_cors::{parse_cors, rules as cors_rules};
pub use bucket_encryption::parse_encryption;
pub use bucket_logging::with_target as with_logging_target;
pub use bucket_policy::KeepsBinding;
pub use bucket_versioning::parse_versioning;
#[cfg(any(test, feature = "fuzz"))]
pub(crate) use bucket_website::assert_round_trips as assert_website_round_trips;
pub use bucket_website::parse_website;
pub use complete_multipart_upload::parse_part_list;
pub use config_document::ConfigDocument;
pub use configure::AsOf;
pub use create_bucket::parse_configuration;
pub(crate) use delete_objects::DeniedEntry;
pub use delete_objects::parse_delete;
pub use encryption::key_name as kms_key_name;
pub(crate) use encryption::put_with_default_encryption;
pub use explain::{Cause, Explanation, Question};
pub use lifecycle::document::{parse_lifecycle, write_lifecycle};
pub use lifecycle::imported_lifecycle;
pub use object_lock::{parse_legal_hold, parse_lock_configuration, parse_retention};
pub use rewind::Rewinding;
pub use route::route;
pub use table::{Operation, OperationLabel};
pub(crate) use tagging::{TAG_KEY_CHARACTERS_MAX, TAG_VALUE_CHARACTERS_MAX, is_valid_tag_text};
pub use tagging::{TagTarget, parse_tagging, parse_tagging_header};
pub(crate) use website::Visit;

use self::authorize::Authorization;
use crate::auth::{Authenticated, PayloadMode};
use crate::body::{Expectations, Inbound, VerifiedBody};
use crate::checksum::headers::DeclaredDigests;
use crate::config::Limits;
use crate::error::{DeleteMarker, S3Error, S3Result, code};
use crate::http::addressing::UnknownHost;
use crate::http::admission::RequestPermit;
use crate::http::client::Client;
use crate::http::endpoint::Endpoint;
use crate::http::headers::FindHeader as _;
use crate::http::origin;
use crate::http::query::Query;
use crate::http::request_id::RequestId;
use crate::http::response::S3Response;
use crate::http::shared::Shared;
use crate::http::target::Target;
use crate::observe::RequestInfo;

/// An authenticated request.
pub struct Incoming<'a> {
    /// The state shared by all requests.
    pub shared: &'a Shared,
    /// The method, target and headers.
    pub parts: &'a Parts,
    /// The parsed query.
    pub query: &'a Query<'a>,
    /// The access key and the payload mode.
    pub authenticated: Authenticated,
    /// The bucket and key.
    pub target: Target,
    /// The request body.
    pub inbound: &'a mut Inbound,
    /// The request's admission permit.
    pub permit: &'a RequestPermit,
    /// Receives the bucket whose CORS rules apply to the response.
    pub cors_bucket: &'a OnceLock<Arc<Bucket>>,
    /// Receives the details for metrics and the access log.
    pub(crate) info: &'a mut RequestInfo,
}

/// A request as handlers see it.
struct S3Call<'a> {
    shared: &'a Shared,
    parts: &'a Parts,
    /// The request's headers plus those in a presigned URL's query, without the empty optional ones.
    headers: &'a HeaderMap,
    query: &'a Query<'a>,
    authenticated: Authenticated,
    /// The client's address and transport.
    client: Client,
    /// `None` if the request is only explained.
    request_id: Option<RequestId>,
    authorization: Authorization,
    /// The bucket name as the client sent it. Empty for `ListBuckets`.
    bucket_name: &'a str,
    key: Option<ObjectKey>,
    inbound: &'a mut Inbound,
    permit: &'a RequestPermit,
}

/// Routes, authorizes and executes a request.
pub async fn run(incoming: Incoming<'_>) -> S3Result<S3Response> {
    let Incoming { shared, parts, query, authenticated, target, inbound, permit, info, cors_bucket } = incoming;
    let headers = &*empty_headers::remove(signed_headers::effective(&parts.headers, query)?);
    let operation = match info.endpoint {
        Endpoint::Control => route::route_tags(&parts.method)?,
        _ => route(&parts.method, target.bucket.is_some(), target.key.is_some(), query, headers)?,
    };
    info.operation = Some(operation.into());
    if target.key.is_none()
        && let Some(host) = UnknownHost::of(parts, info)
    {
        Box::pin(host.refuse_misread(shared, parts, query, authenticated.key.as_deref(), operation)).await?;
    }
    unsupported::reject(headers, operation)?;
    let bucket_name = target.bucket.as_deref().unwrap_or_default();
    let mut call = S3Call {
        shared,
        parts,
        headers,
        query,
        authenticated,
        client: info.client,
        request_id: info.request_id,
        authorization: Authorization::new(operation),
        bucket_name,
        key: target.key,
        inbound,
        permit,
    };
    if call.authenticated.payload.is_streaming() && !operation.takes_object_bytes() {
        return Err(S3Error::invalid_request(
            "The value of x-amz-content-sha256 header is invalid: only PutObject and UploadPart can be streamed.",
        ));
    }
    let change = audit_log::BucketChange::begin(&call, operation);
    // Such a request can parse or compile a large document (A9).
    let is_about_configuration = call.key.is_none()
        && !operation.action(false).is_listing()
        && !matches!(operation, Operation::HeadBucket | Operation::DeleteObjects | Operation::PostObject);
    let outcome = {
        let dispatched = pin!(operation.dispatch(&mut call, info, cors_bucket));
        if is_about_configuration { permit.counting_work(dispatched).await } else { dispatched.await }
    };
    if let Some(change) = change {
        change.finish(&outcome);
    }
    outcome
}

impl<'a> S3Call<'a> {
    /// Returns the store. While the access decision is pending, a handler must use the functions of [`authorize`] instead.
    fn store(&self) -> &dyn ObjectStore {
        debug_assert!(!self.authorization.is_pending(), "the handler uses the store before the request is allowed");
        &*self.shared.store
    }

    /// The author of the request's changes. Call it only once the request is allowed, because its access key and its party
    /// (M8) are known by then.
    fn author(&self) -> &'a Author {
        self.permit.author_or_init(|party| {
            let is_rewind = self.parts.extensions.get::<Rewinding>().is_some();
            let operation = if is_rewind { REWIND } else { OperationLabel::from(self.authorization.operation).name() };
            let key = self.authenticated.key.clone();
            let requester = self.request_id.map(|id| {
                Arc::new(Requester {
                    request_id: id.as_str().to_owned(),
                    host_id: self.shared.request_ids.host_id().to_str().unwrap_or_default().to_owned(),
                    address: self.client.address.map(|address| address.to_string()),
                    access_key_id: key.as_ref().map(|key| key.access_key_id.to_string()),
                })
            });
            let submitter = Submitter::new(party, self.limits().request_wait_max, requester);
            Author::client(operation, key, submitter, self.shared.metering.clone())
        })
    }

    fn limits(&self) -> &Limits {
        &self.shared.config.limits
    }

    fn access_key(&self) -> Option<&AccessKey> {
        self.authenticated.key.as_deref()
    }

    /// Returns the access key if it belongs to the bucket's tenant. In a bucket of another tenant, the client is anonymous (A2).
    fn key_in(&self, bucket: &Bucket) -> Option<&AccessKey> {
        self.access_key().filter(|key| key.tenant == bucket.tenant)
    }

    /// Returns the tenant in which bucket names are resolved.
    fn tenant(&self) -> TenantId {
        self.access_key().map_or(self.shared.default_tenant, |key| key.tenant)
    }

    fn header(&self, name: &str) -> Option<&[u8]> {
        self.headers.find(name).map(http::HeaderValue::as_bytes)
    }

    fn key(&self) -> S3Result<&ObjectKey> {
        self.key.as_ref().ok_or_else(|| S3Error::new(&code::METHOD_NOT_ALLOWED))
    }

    /// Parses the `versionId` parameter.
    fn version_id(&self, bucket: &Bucket) -> S3Result<Option<VersionId>> {
        self.query.get("versionId").map(|text| parse_version_id(text, Some(bucket))).transpose()
    }

    /// Parses the `uploadId` parameter. A malformed ID is reported as `NoSuchUpload`.
    fn upload_id(&self) -> S3Result<UploadId> {
        let text = self.query.get("uploadId").unwrap_or_default();
        UploadId::parse(text).ok_or_else(|| S3Error::new(&code::NO_SUCH_UPLOAD).field("UploadId", text))
    }

    /// Parses the `partNumber` parameter.
    fn part_number(&self) -> S3Result<u32> {
        let text = self.query.get("partNumber").unwrap_or_default();
        parse_part_number(text).ok_or_else(|| {
            S3Error::invalid_argument("partNumber", text, "Part number must be an integer between 1 and 10000, inclusive")
        })
    }

    /// Returns the URL at which the client can reach `path`.
    fn absolute_url(&self, path: &str) -> String {
        origin::absolute_url(&self.parts.headers, self.shared.config.is_tls, path)
    }

    /// Returns the wall-clock time in Unix seconds.
    fn now_seconds(&self) -> u64 {
        self.shared.clock.wall().as_secs()
    }

    /// Returns the decoded length of the body, or `None` if the request does not declare it.
    fn body_length(&self) -> S3Result<Option<u64>> {
        let name =
            if self.authenticated.payload.is_streaming() { "x-amz-decoded-content-length" } else { CONTENT_LENGTH.as_str() };
        let Some(value) = self.header(name) else {
            let has_no_body = !self.authenticated.payload.is_streaming() && !self.headers.contains_key(TRANSFER_ENCODING);
            return Ok(has_no_body.then_some(0));
        };
        let digits = std::str::from_utf8(value).ok().filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()));
        digits.and_then(|text| text.parse().ok()).map(Some).ok_or_else(|| S3Error::new(&code::MISSING_CONTENT_LENGTH))
    }

    /// Whether [`Self::body_length`] comes from a header, as opposed to being inferred as 0.
    fn has_declared_length(&self) -> bool {
        self.authenticated.payload.is_streaming() || self.headers.contains_key(CONTENT_LENGTH)
    }

    /// Returns the verified body of an object or part.
    fn object_body(
        &mut self,
        declared: DeclaredDigests,
        default_checksum: Option<ChecksumAlgorithm>,
    ) -> S3Result<VerifiedBody<'_>> {
        let size_max = self.limits().put_bytes_max.min(self.limits().object_bytes_max);
        let is_chunked = |coding: &http::HeaderValue| coding.as_bytes().eq_ignore_ascii_case(b"chunked");
        let is_declared = self.has_declared_length();
        let (length, length_min) = match self.body_length()? {
            Some(length) if is_declared => (length, None),
            // With chunked transfer encoding, the body may have any length from 0 to `size_max`. The last HTTP chunk marks the
            // end, so a broken connection cannot pass for a whole body.
            None if !is_declared && self.headers.get_all(TRANSFER_ENCODING).iter().all(is_chunked) => (size_max, Some(0)),
            // AWS requires `Content-Length` even for an empty object.
            _ => return Err(S3Error::new(&code::MISSING_CONTENT_LENGTH)),
        };
        if length > size_max {
            return Err(too_large(length, size_max));
        }
        let is_trailing =
            matches!(self.authenticated.payload, PayloadMode::StreamingSignedTrailer | PayloadMode::StreamingUnsignedTrailer);
        if declared.trailer.is_some() && !is_trailing {
            return Err(S3Error::new(&code::MALFORMED_TRAILER));
        }
        let wants_etag = true;
        Ok(self.body(length, length_min, declared, wants_etag, default_checksum))
    }

    /// Returns the verified request body. `length` is its exact length, or its maximum length if `length_min` is set.
    fn body(
        &mut self,
        length: u64,
        length_min: Option<u64>,
        declared: DeclaredDigests,
        wants_etag: bool,
        default_checksum: Option<ChecksumAlgorithm>,
    ) -> VerifiedBody<'_> {
        let expectations = Expectations {
            payload: self.authenticated.payload,
            chunk_signer: self.authenticated.chunk_signer.take(),
            length,
            length_min,
            declared,
            wants_etag,
            default_checksum,
            idle_timeout: self.shared.config.limits.body_idle_timeout,
        };
        VerifiedBody::new(self.inbound, expectations).with_digest_threads(self.shared.digests.as_ref())
    }

    /// Reads and verifies an XML request body.
    async fn document(&mut self, bytes_max: usize) -> S3Result<Bytes> {
        let declared = DeclaredDigests::parse(self.headers)?;
        let length = self.body_length()?.ok_or_else(|| S3Error::new(&code::MISSING_CONTENT_LENGTH))?;
        self.read_document(length, declared, bytes_max).await
    }

    /// Reads a whole body into memory. Its full length counts against the body memory limit, unlike streamed object data.
    async fn read_document(&mut self, length: u64, declared: DeclaredDigests, bytes_max: usize) -> S3Result<Bytes> {
        if length <= bytes_max as u64 {
            self.permit.hold(length).await.map_err(|refused| self.shared.slow_down(refused))?;
        }
        let is_declared = self.has_declared_length();
        let document = self.body(length, None, declared, false, None).read_all(bytes_max).await;
        // A client can let the bodies of many requests arrive at once, and the work on them follows.
        self.permit.wait_for_turn().await;
        document.map_err(|error| {
            // In HTTP/2, a body without a length cannot be distinguished from no body until data arrives.
            if !is_declared && *error.code() == code::INCOMPLETE_BODY {
                S3Error::new(&code::MISSING_CONTENT_LENGTH)
            } else {
                error
            }
        })
    }

    /// Adds the fields that AWS includes with this error code.
    fn add_error_fields(&self, error: S3Error) -> S3Error {
        let key = || self.key.as_ref().map_or_default(ToString::to_string);
        let resource_type = match (error.delete_marker(), &self.key) {
            (Some(_), _) => "DeleteMarker",
            (None, Some(_)) => "OBJECT",
            (None, None) => "BUCKET",
        };
        if !error.fields().is_empty() {
            return error;
        }
        match error.code().name {
            "NoSuchKey" => error.field("Key", key()),
            "NoSuchVersion" => error.field("Key", key()).field("VersionId", self.query.get("versionId").unwrap_or_default()),
            "NoSuchBucket" | "BucketNotEmpty" => error.field("BucketName", self.bucket_name),
            // Only writes get here, because a read already names the condition that failed.
            "PreconditionFailed" => error.field("Condition", crate::http::condition::write_condition_names(self.headers)),
            "NoSuchUpload" | "InvalidPartOrder" => error.field("UploadId", self.query.get("uploadId").unwrap_or_default()),
            "MethodNotAllowed" => error.field("Method", self.parts.method.as_str()).field("ResourceType", resource_type),
            _ => error,
        }
    }
}

/// Returns 405 for a delete marker that was requested by version ID, and 404 for one that is the current version.
fn delete_marker_error(version_id: VersionId, last_modified_ms: u64, has_version_id: bool) -> S3Error {
    let code = if has_version_id { &code::METHOD_NOT_ALLOWED } else { &code::NO_SUCH_KEY };
    S3Error::new(code).with_delete_marker(DeleteMarker { version_id, last_modified_ms })
}

/// Converts the error of a store operation that read `body`, recovering the body's own error if that was the cause.
fn body_or_store_error(body: &mut VerifiedBody<'_>, error: StoreError) -> S3Error {
    match error {
        StoreError::Body(failed) => body.failure(failed),
        other => other.into(),
    }
}

fn too_large(length: u64, length_max: u64) -> S3Error {
    S3Error::new(&code::ENTITY_TOO_LARGE)
        .field("ProposedSize", length.to_string())
        .field("MaxSizeAllowed", length_max.to_string())
}

/// Parses a version ID that `bucket` can have. If `bucket` is `None`, it also accepts the IDs that only imported buckets have.
fn parse_version_id(text: &str, bucket: Option<&Bucket>) -> S3Result<VersionId> {
    if text.is_empty() {
        return Err(S3Error::invalid_argument("versionId", text, "Version id cannot be the empty string"));
    }
    let id = VersionId::parse_any(text).filter(|id| bucket.is_none_or(|bucket| bucket.accepts(*id)));
    id.ok_or_else(|| S3Error::invalid_argument("versionId", text, "Invalid version id specified"))
}

fn parse_part_number(text: &str) -> Option<u32> {
    let number = text.parse().ok()?;
    let is_valid = text.bytes().all(|byte| byte.is_ascii_digit()) && (1..=10_000).contains(&number);
    is_valid.then_some(number)
}
