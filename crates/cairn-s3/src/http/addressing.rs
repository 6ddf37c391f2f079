//! Recognizes a virtual-hosted-style request for a domain that the gateway does not serve.
//!
//! The gateway reads such a request as path-style, so the start of its key looks like a bucket. Most of these requests then fail,
//! and this module adds the likely cause to their errors. Those that would succeed are refused, unless a path-style client could
//! have sent them.

use cairn_store::api::{AccessKey, PublicAccessBlock};
use cairn_types::BucketName;
use http::header::{AUTHORIZATION, CONTENT_TYPE, USER_AGENT};
use http::request::Parts;
use http::{Method, StatusCode};

use super::endpoint::{Endpoint, host};
use super::query::Query;
use super::shared::Shared;
use super::target::custom_domain_name;
use crate::auth::{self, authorizer};
use crate::error::{S3Error, S3Result, code};
use crate::observe::{OperationLabel, RequestInfo};
use crate::operation::{self, Operation};

/// The most leading labels of a host that are tried as a bucket's name, which may contain dots. Each attempt costs a lookup.
const BUCKET_LABELS_MAX: usize = 4;

/// The parameters of `ListObjects` that `ListBuckets` lacks. Some path-style clients send them with `ListBuckets`.
const LISTING_PARAMETERS: [&str; 4] = ["delimiter", "encoding-type", "marker", "max-keys"];

/// The beginnings of headers that an upload can have, and `CreateBucket` cannot.
const UPLOAD_HEADERS: [&str; 8] = [
    "x-amz-checksum-",
    "x-amz-copy-source",
    "x-amz-decoded-content-length",
    "x-amz-meta-",
    "x-amz-sdk-checksum-algorithm",
    "x-amz-server-side-encryption",
    "x-amz-storage-class",
    "x-amz-tagging",
];

/// A final slash or a `Content-Type` suggests an upload, except from these SDKs, which also send them with `CreateBucket`.
const SDK_AGENTS: [&str; 2] = ["aws-sdk-", "MinIO"];

/// The statuses of a request for an object that was read as one for a bucket.
const REFUSALS: [StatusCode; 3] = [StatusCode::BAD_REQUEST, StatusCode::METHOD_NOT_ALLOWED, StatusCode::NOT_IMPLEMENTED];

/// The XML element of an error that names the host. Its presence shows that the error already explains the cause.
const HOST_FIELD: &str = "Host";

/// A host name in none of the gateway's domains, which could begin with a bucket's name.
pub(crate) struct UnknownHost(String);

impl UnknownHost {
    pub(crate) fn of(parts: &Parts, info: &RequestInfo) -> Option<Self> {
        let is_for_s3 = !matches!(info.operation, Some(OperationLabel::Sts | OperationLabel::Iam));
        if info.is_own_domain || info.endpoint != Endpoint::PathStyle || !is_for_s3 {
            return None;
        }
        let host = Self(custom_domain_name(host(parts)?)?);
        // `s3` is too short for a bucket, and is the usual first label of an endpoint.
        let could_name_bucket = !host.0.starts_with("s3.") && host.bucket_names().next().is_some();
        could_name_bucket.then_some(host)
    }

    fn bucket_names(&self) -> impl Iterator<Item = &str> {
        let names = self.0.match_indices('.').take(BUCKET_LABELS_MAX).map(|(end, _)| &self.0[..end]);
        names.filter(|name| BucketName::is_valid(name))
    }

    /// Returns the bucket that the host begins with. Only a bucket that the key can list counts, so nothing is revealed (A3).
    async fn visible_bucket(&self, shared: &Shared, key: Option<&AccessKey>) -> S3Result<Option<&str>> {
        let Some(key) = key else { return Ok(None) };
        for name in self.bucket_names() {
            if let Some(bucket) = shared.resolve_bucket(key.tenant, name).await?
                && bucket.tenant == key.tenant
                && authorizer::key_facts(key, Some(&bucket))
                    .sees_bucket(&authorizer::bucket_facts(&bucket, PublicAccessBlock::NONE))
            {
                return Ok(Some(name));
            }
        }
        Ok(None)
    }

    /// Refuses a request that is meant for the host's bucket, but would list the buckets, or create or delete another one.
    pub(crate) async fn refuse_misread(
        &self,
        shared: &Shared,
        parts: &Parts,
        query: &Query<'_>,
        key: Option<&AccessKey>,
        operation: Operation,
    ) -> S3Result<()> {
        let is_certain = is_certainly_misread(parts, query, operation);
        let is_likely = is_likely_misread(parts, query, operation);
        if !is_certain && !is_likely {
            return Ok(());
        }
        let mut bucket = self.visible_bucket(shared, key).await?;
        if bucket.is_none() && is_certain {
            bucket = self.bucket_names().next();
        }
        match bucket {
            Some(bucket) => {
                Err(self.with_cause(S3Error::invalid_request("The request seems to be virtual-hosted-style."), bucket))
            }
            None => Ok(()),
        }
    }

    /// Adds the cause to an error that the addressing style may have caused. The error code does not change, because the client
    /// may be using path style after all.
    pub(crate) async fn explain(&self, shared: &Shared, parts: &Parts, key: Option<&AccessKey>, error: S3Error) -> S3Error {
        let is_denial = *error.code() == code::ACCESS_DENIED;
        let is_anonymous_denial = is_denial && key.is_none();
        let is_typical = is_anonymous_denial || is_typical_of_misreading(&error, parts);
        let is_bad_bucket_request =
            REFUSALS.contains(&error.code().status) && Endpoint::PathStyle.target(parts).is_ok_and(|target| target.key.is_none());
        let has_cause = error.fields().iter().any(|(name, _)| *name == HOST_FIELD);
        let may_be_misread = is_typical || is_denial || is_bad_bucket_request;
        if has_cause || !may_be_misread {
            return error;
        }
        let mut bucket = self.visible_bucket(shared, key).await.ok().flatten();
        if bucket.is_none() && is_typical {
            bucket = self.bucket_names().next();
        }
        match bucket {
            Some(bucket) => self.with_cause(error, bucket),
            None => error,
        }
    }

    fn with_cause(&self, error: S3Error, bucket: &str) -> S3Error {
        let host = &self.0;
        let domain = &host[bucket.len() + 1..];
        error.field(HOST_FIELD, host).with_note(&format!(
            "The server reads requests for {host} as path-style, because the host is in none of its domains. If {bucket} is the \
             bucket, set the client to path-style addressing, or start the server with --domain {domain}. If {host} is the \
             endpoint, --domain {host} declares that."
        ))
    }
}

/// Whether a virtual-hosted-style request often gets this error when the gateway reads it as path-style.
fn is_typical_of_misreading(error: &S3Error, parts: &Parts) -> bool {
    if *error.code() == code::METHOD_NOT_ALLOWED {
        return parts.uri.path() == "/";
    }
    if *error.code() == code::SIGNATURE_DOES_NOT_MATCH {
        // Signature Version 2 covers the bucket's name.
        return is_signed_with_version_2(parts);
    }
    [&code::NO_SUCH_BUCKET, &code::INVALID_BUCKET_NAME].contains(&error.code())
}

/// Whether no path-style client could have sent this request for `operation`.
fn is_certainly_misread(parts: &Parts, query: &Query<'_>, operation: Operation) -> bool {
    match operation {
        Operation::ListBuckets => {
            // Route the request as if it named a bucket and no key. If the result is not the default, `ListObjects`, then the
            // query selects an operation on a bucket.
            let on_bucket = operation::route(&Method::GET, true, false, query, &parts.headers);
            on_bucket.is_ok_and(|operation| !matches!(operation, Operation::ListObjects))
        }
        Operation::CreateBucket | Operation::DeleteBucket => query.get("x-id").is_some_and(|name| name.ends_with("Object")),
        _ => false,
    }
}

/// Whether few path-style clients would have sent this request for `operation`.
fn is_likely_misread(parts: &Parts, query: &Query<'_>, operation: Operation) -> bool {
    match operation {
        Operation::ListBuckets => LISTING_PARAMETERS.iter().any(|name| query.has(name)),
        Operation::CreateBucket | Operation::DeleteBucket => looks_like_object_request(parts),
        _ => false,
    }
}

fn looks_like_object_request(parts: &Parts) -> bool {
    let text = |name| parts.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let is_sdk = SDK_AGENTS.iter().any(|agent| text(USER_AGENT).contains(agent));
    let has_content_type = !text(CONTENT_TYPE).is_empty() && !text(CONTENT_TYPE).contains("xml");
    let has_upload_header = parts.headers.keys().any(|name| UPLOAD_HEADERS.iter().any(|start| name.as_str().starts_with(start)));
    let has_final_slash = parts.uri.path().ends_with('/');
    has_upload_header || (!is_sdk && (has_final_slash || has_content_type))
}

fn is_signed_with_version_2(parts: &Parts) -> bool {
    parts.headers.get(AUTHORIZATION).is_some_and(|value| value.as_bytes().starts_with(b"AWS "))
        || Query::parse(parts.uri.query().unwrap_or_default()).is_ok_and(|query| auth::is_presigned_v2(&query))
}
