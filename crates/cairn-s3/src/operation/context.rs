//! The values of policy condition keys (AWS, "Policy keys for Amazon S3"). They are computed only when a policy reads them.
//!
//! A condition must see the value that the operation uses. Headers therefore include those from a presigned URL's query or a POST
//! form, and a header or parameter that the operation ignores is absent.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::net::IpAddr;
use std::sync::atomic::Ordering;

use cairn_policy::{Access, Action, Context, Parameter};
use cairn_store::api::{Bucket, Tags, WriteCondition};

use super::{Operation, S3Call, encryption, tagging, upload_access};
use crate::auth::authorizer::AccessRequest;
use crate::auth::{self, PayloadMode};
use crate::http::condition::write_condition;
use crate::http::target::parse_copy_source;
use crate::text::{date, latin1};

const SIGNATURE_V4: &str = "AWS4-HMAC-SHA256";
const SIGNATURE_V2: &str = "AWS";
const CONTENT_SHA256: &str = "x-amz-content-sha256";

/// Values that are not in the request's headers or query.
#[derive(Debug, Default, Clone)]
pub(super) struct Values {
    /// The tags to set, instead of `x-amz-tagging`.
    pub(super) tags: Option<Tags>,
    /// Values for the condition keys that are named after headers.
    pub(super) headers: Vec<(&'static str, String)>,
    /// The version of a copy's source or of an entry in a batch.
    pub(super) version_id: Option<String>,
    /// The location constraint of `CreateBucket`.
    pub(super) location: Option<String>,
    /// See [`Context::key_is_prefix`].
    pub(super) key_is_prefix: bool,
}

/// How a POST Object form was signed.
#[derive(Debug, Clone, Copy)]
pub(super) enum FormSignature {
    /// Signature Version 2, which has no signing time.
    V2,
    /// Signature Version 4, at this time in Unix seconds.
    V4(u64),
}

/// The [`Context`] of one decision.
pub(super) struct RequestContext<'a> {
    call: &'a S3Call<'a>,
    /// The values of this decision. They take precedence over those of the request.
    values: Option<&'a Values>,
    /// The bucket that the decision's action changes.
    target: Option<&'a Bucket>,
    /// The parsed `x-amz-tagging`.
    header_tags: OnceCell<Tags>,
}

/// How a request was signed, in the terms of the condition keys.
struct SignatureFacts {
    auth_type: &'static str,
    version: &'static str,
    /// In Unix seconds.
    signed_at: Option<u64>,
}

impl<'a> RequestContext<'a> {
    pub(super) fn new(call: &'a S3Call<'a>, request: &AccessRequest<'a>, values: Option<&'a Values>) -> Self {
        let target = if request.action.access() > Access::Read { request.bucket } else { None };
        Self { call, values, target, header_tags: OnceCell::new() }
    }

    /// Returns how the signature covers the body. A presigned URL and a form need no header for that.
    fn content_sha256(&self) -> Option<Cow<'_, str>> {
        let S3Call { parts, authenticated, .. } = self.call;
        Some(match authenticated.payload {
            PayloadMode::Unsigned if authenticated.key.is_none() && !parts.headers.contains_key(CONTENT_SHA256) => return None,
            PayloadMode::Unsigned => "UNSIGNED-PAYLOAD".into(),
            PayloadMode::Sha256(digest) => hex::encode(digest).into(),
            PayloadMode::StreamingSigned => "STREAMING-AWS4-HMAC-SHA256-PAYLOAD".into(),
            PayloadMode::StreamingSignedTrailer => "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER".into(),
            PayloadMode::StreamingUnsignedTrailer => "STREAMING-UNSIGNED-PAYLOAD-TRAILER".into(),
        })
    }

    fn values(&self) -> impl Iterator<Item = &Values> {
        self.values.into_iter().chain(self.call.authorization.body.get())
    }

    /// Returns `None` for an anonymous request.
    fn signature(&self) -> Option<SignatureFacts> {
        let S3Call { parts, query, authorization, .. } = self.call;
        self.call.access_key()?;
        let (auth_type, version, signed_at) = match authorization.form_signature {
            Some(FormSignature::V2) => ("POST", SIGNATURE_V2, None),
            Some(FormSignature::V4(time)) => ("POST", SIGNATURE_V4, Some(time)),
            None if auth::is_presigned_v2(query) => ("REST-QUERY-STRING", SIGNATURE_V2, None),
            None if auth::is_presigned(query) => {
                ("REST-QUERY-STRING", SIGNATURE_V4, query.get("X-Amz-Date").and_then(|text| date::parse_compact(text.as_bytes())))
            }
            None if auth::has_header_v2(&parts.headers) => {
                ("REST-HEADER", SIGNATURE_V2, auth::request_timestamp_v2(&parts.headers))
            }
            None => ("REST-HEADER", SIGNATURE_V4, auth::request_timestamp(&parts.headers).ok()),
        };
        Some(SignatureFacts { auth_type, version, signed_at })
    }
}

impl Context for RequestContext<'_> {
    fn source_ip(&self) -> Option<IpAddr> {
        let address = self.call.client.source_ip();
        if address.is_none() {
            self.call.authorization.lacked_address.store(true, Ordering::Relaxed);
        }
        address
    }

    fn is_secure(&self) -> bool {
        self.call.client.is_secure
    }

    fn now_ms(&self) -> u64 {
        self.call.shared.clock.wall_time().0
    }

    fn header(&self, name: &str) -> Option<Cow<'_, str>> {
        if let Some((_, value)) = self.values().flat_map(|values| &values.headers).find(|(known, _)| *known == name) {
            return Some(value.into());
        }
        let operation = self.call.authorization.operation;
        match name {
            CONTENT_SHA256 => return self.content_sha256(),
            encryption::KMS_KEY if operation.describes_new_object() => {
                return encryption::kms_key_of_write(|name| self.call.header(name), self.target);
            }
            _ if upload_access::ignores_header(operation, name) || has_no_effect(operation, name) => return None,
            _ => {}
        }
        // A form has no fields for `Referer`, `User-Agent` or preconditions.
        let headers = if operation == Operation::PostObject && !name.starts_with("x-amz-") {
            &self.call.parts.headers
        } else {
            self.call.headers
        };
        let value = headers.get(name)?.as_bytes();
        match name {
            "x-amz-object-lock-retain-until-date" => {
                let text = latin1::decode_unless_utf8(value);
                let in_utc = |until| date::iso8601_string(until).into();
                Some(date::parse_iso8601(&text).map_or(text, in_utc))
            }
            // Policies use this key to forbid overwrites, and only `*` prevents one.
            "if-none-match" if operation.action(false) == Action::PutObject => {
                matches!(write_condition(headers), Ok(WriteCondition::Absent)).then_some("*".into())
            }
            _ if name.starts_with("x-amz-grant-") => {
                let lines: Vec<_> =
                    headers.get_all(name).iter().map(|line| latin1::decode_unless_utf8(line.as_bytes())).collect();
                Some(lines.join(",").into())
            }
            // Normalize the value, because one source has many encodings and a pattern must match all of them.
            "x-amz-copy-source" => parse_copy_source(value).ok().map(|source| copy_source_value(&source.bucket, &source).into()),
            _ => Some(latin1::decode_unless_utf8(value)),
        }
    }

    fn parameter(&self, parameter: Parameter) -> Option<Cow<'_, str>> {
        let S3Call { query, authorization, shared, .. } = self.call;
        let operation = authorization.operation;
        let is_listing = || operation.action(false).is_listing();
        let of_listing = |name| if is_listing() { query.get(name).map(Cow::Borrowed) } else { None };
        match parameter {
            // A listing without a prefix has the empty one, which `StringEquals` can name.
            Parameter::Prefix => is_listing().then(|| query.get("prefix").unwrap_or_default().into()),
            Parameter::Delimiter => of_listing("delimiter"),
            Parameter::MaxKeys if operation == Operation::ListMultipartUploads => None,
            Parameter::MaxKeys => {
                let text = of_listing("max-keys").filter(|text| !text.is_empty())?;
                // `+5` and `05` are the same limit as `5`.
                let Ok(number) = text.parse::<i64>() else { return Some(text) };
                Some(number.to_string().into())
            }
            Parameter::VersionId => match self.values {
                Some(values) => values.version_id.as_deref().map(Cow::Borrowed),
                None if operation.describes_new_object() => None,
                None => query.get("versionId").map(Cow::Borrowed),
            },
            Parameter::LocationConstraint => self.values().find_map(|values| values.location.as_deref()).map(Cow::Borrowed),
            Parameter::AuthType => Some(self.signature()?.auth_type.into()),
            Parameter::SignatureVersion => Some(self.signature()?.version.into()),
            // As on AWS, a Version 2 URL or form has the age 0, because it does not say when it was signed.
            Parameter::SignatureAge => {
                let age = |signed_at: u64| self.now_ms().saturating_sub(signed_at.saturating_mul(1000));
                Some(self.signature()?.signed_at.map_or(0, age).to_string().into())
            }
            Parameter::TlsVersion => self.call.client.tls_version.map(|version| version.number().into()),
            Parameter::Region => Some(shared.config.region.as_str().into()),
            Parameter::ObjectCreation => {
                use Operation::{CompleteMultipartUpload, CopyObject, PostObject, PutObject};
                Some(matches!(operation, PutObject | PostObject | CopyObject | CompleteMultipartUpload).to_string().into())
            }
        }
    }

    fn key_is_prefix(&self) -> bool {
        self.values.is_some_and(|values| values.key_is_prefix)
    }

    fn request_tags(&self) -> Cow<'_, [(String, String)]> {
        if let Some(tags) = self.values().find_map(|values| values.tags.as_deref()) {
            return tags.into();
        }
        let is_used = match self.call.authorization.operation {
            Operation::CopyObject => tagging::copy_replaces(self.call).unwrap_or(false),
            operation => operation.describes_new_object(),
        };
        // The handler rejects a malformed header.
        let header = if is_used { self.call.header("x-amz-tagging") } else { None };
        let parse = || header.and_then(|value| tagging::parse_tagging_header(value).ok()).unwrap_or_default();
        self.header_tags.get_or_init(parse).as_slice().into()
    }
}

/// Whether this header has an effect only on other operations.
fn has_no_effect(operation: Operation, header: &str) -> bool {
    match header {
        "x-amz-metadata-directive" => operation != Operation::CopyObject,
        // A batch has its preconditions in the body.
        "if-match" => operation == Operation::DeleteObjects,
        _ => header.starts_with("x-amz-object-lock-") && !operation.describes_new_object(),
    }
}

/// Returns the value of `s3:x-amz-copy-source`: decoded, and without a leading slash.
pub(super) fn copy_source_value(bucket: &str, source: &crate::http::target::CopySource) -> String {
    match &source.version_id {
        Some(version_id) => format!("{bucket}/{}?versionId={version_id}", source.key),
        None => format!("{bucket}/{}", source.key),
    }
}
