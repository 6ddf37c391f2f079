//! Builds the record of an S3 request, and decides which tenant it belongs to (ADR 71).

use std::time::Duration;

use cairn_store::api::alias_bucket_id;
use cairn_store::requests::{Caller, CopySource, Deletion, Exchange, Failure, Origin, RequestRecord, Signature};
use cairn_types::{TenantId, VersionId, WallTime};
use http::header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_RANGE, HeaderName, REFERER, USER_AGENT};
use http::{Extensions, HeaderMap, Method, StatusCode, Version, request::Parts};

use super::{OperationLabel, RequestInfo, redact};
use crate::auth;
use crate::error::{S3Error, S3Result, code};
use crate::http::endpoint::host;
use crate::http::query::Query;
use crate::http::response::S3Response;
use crate::http::shared::Shared;
use crate::http::target::parse_copy_source;
use crate::operation::Rewinding;
use crate::text::date;

/// The fields of an error that explain it. Others can hold a signature or a token.
const EXPLAINING_FIELDS: &[&str] = &["ArgumentName", "Expires", "HeadersNotSigned", "RequestTime", "ServerTime"];
static VERSION_ID: HeaderName = HeaderName::from_static("x-amz-version-id");
static DECODED_LENGTH: HeaderName = HeaderName::from_static("x-amz-decoded-content-length");
/// How long a rejected request waits for the lookup of its tenant and its bucket.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// Marks the response to a request that only an ACL has allowed.
#[derive(Clone, Copy)]
pub(crate) struct AllowedByAcl;

/// The size of the object or part that a request has written, if no header has it.
#[derive(Clone, Copy)]
struct ObjectSize(u64);

/// Gives the request's record the size of what it has written.
pub(crate) fn with_object_size(mut response: S3Response, size: u64) -> S3Response {
    response.extensions_mut().insert(ObjectSize(size));
    response
}

/// A request when its response starts, or when its client has disconnected.
pub(super) struct Described<'a> {
    pub shared: &'a Shared,
    pub parts: &'a Parts,
    pub info: &'a RequestInfo,
    pub status: u16,
    pub error: Option<&'a S3Error>,
    pub response: &'a HeaderMap,
    /// The extensions of the response.
    pub facts: &'a Extensions,
    pub received: u64,
    pub elapsed: Duration,
}

impl Described<'_> {
    /// Returns the record, without what is known only at the end of the response.
    pub fn record(&self, deletions: Vec<Deletion>, source: Option<CopySource>) -> RequestRecord {
        let Self { shared, parts, info, error, .. } = *self;
        let query = query_of(parts);
        let (bucket_name, key) = info.endpoint.target(parts).map_or((None, None), |target| (target.bucket, target.key));
        // A request for an unknown alias belongs to no tenant. If it belonged to the caller's tenant, that tenant would learn
        // from its records which aliases exist (A3).
        let is_alias = bucket_name.as_deref().is_some_and(|name| alias_bucket_id(name).is_some());
        let of_key = info.key.as_ref().map(|key| key.tenant).or(info.claimed_tenant);
        let tenant = match &info.addressed {
            Some(bucket) => Some(bucket.tenant),
            None if is_alias => None,
            None => of_key,
        };
        let caller = match &info.key {
            Some(key) => Some(Caller::verified(key, tenant)),
            None => claimed_key_id(parts, info, error).map(|access_key_id| Caller {
                access_key_id,
                is_of_tenant: tenant.is_some() && tenant == of_key,
                identity: None,
            }),
        };
        let has_failed = self.status >= 400;
        let name = |text: &str| if has_failed { redact::cut_at_credential(text).into_owned() } else { text.to_owned() };
        let version_id = text(self.response, &VERSION_ID).or(query.get("versionId"));
        let is_foreign = caller.as_ref().is_some_and(|caller| !caller.is_of_tenant);
        RequestRecord {
            origin: if parts.extensions.get::<Rewinding>().is_some() { Origin::Rewind } else { Origin::Client },
            time: WallTime::default().after(shared.clock.wall().saturating_sub(self.elapsed)),
            operation: info.label().name(),
            tenant,
            bucket: info.addressed.clone(),
            bucket_name: bucket_name.as_deref().map(name),
            key: info.key_in_form.as_ref().or(key.as_ref()).map(|key| name(key.as_str())),
            version_id: version_id.and_then(VersionId::parse_any),
            object_size: if has_failed { None } else { self.object_size() },
            source,
            deletions,
            caller,
            administrator: None,
            client: info.client.address,
            exchange: Some(self.exchange(&query, is_foreign)),
        }
    }

    fn exchange(&self, query: &Query<'_>, is_foreign: bool) -> Exchange {
        let Self { shared, parts, info, error, status, .. } = *self;
        let header = |name: HeaderName| parts.headers.get(&name).map(|value| redact::header(&name, value));
        let mut headers = Vec::new();
        if shared.config.views.want_headers() {
            headers.extend(parts.headers.iter().map(|(name, value)| (name.to_string(), redact::header(name, value))));
        }
        let failure = error.map(|error| Failure {
            code: error.code().name,
            reason: reason_of(error, info),
            is_confidential: is_foreign || copies_from_alias(parts) || (status >= 500 && error.log_detail().is_some()),
        });
        // Behind a proxy, the connection's session says nothing about the client's.
        let tls = if info.client.tls_version.is_some() { parts.extensions.get::<crate::TlsSession>() } else { None };
        Exchange {
            request_id: info.request_id.map_or_default(|id| id.as_str().to_owned()),
            host_id: shared.request_ids.host_id().to_str().unwrap_or_default().to_owned(),
            peer: info.peer,
            method: parts.method.as_str().to_owned(),
            target: redact::target(&parts.uri, status >= 400),
            protocol: match parts.version {
                Version::HTTP_2 => "HTTP/2.0",
                Version::HTTP_10 => "HTTP/1.0",
                _ => "HTTP/1.1",
            },
            host: host(parts).map(str::to_owned),
            user_agent: header(USER_AGENT),
            referer: header(REFERER),
            tls_version: info.client.tls_version.map(crate::TlsVersion::number),
            cipher_suite: tls.and_then(|tls| tls.cipher_suite),
            is_allowed_by_acl: self.facts.get::<AllowedByAcl>().is_some(),
            turnaround: info.last_received.map_or(self.elapsed, |time| time.elapsed().min(self.elapsed)),
            signature: signature_of(parts, query),
            headers,
            status,
            failure,
            received: self.received,
            response_after: self.elapsed,
            ..Exchange::default()
        }
    }

    fn object_size(&self) -> Option<u64> {
        use OperationLabel::{GetObject, HeadObject, PutObject, UploadPart, Website};
        match self.info.label() {
            GetObject | HeadObject | Website => match text(self.response, &CONTENT_RANGE) {
                Some(range) => range.rsplit('/').next()?.parse().ok(),
                None => text(self.response, &CONTENT_LENGTH)?.parse().ok(),
            },
            PutObject | UploadPart => {
                // Only an `aws-chunked` body is checked against this header, so the size is capped at the bytes received. The cap
                // never affects an `aws-chunked` body, which is longer than its data.
                let decoded = text(&self.parts.headers, &DECODED_LENGTH).and_then(|size| size.parse().ok());
                Some(decoded.map_or(self.received, |size| self.received.min(size)))
            }
            _ => self.facts.get::<ObjectSize>().map(|size| size.0),
        }
    }
}

/// Returns a header's value as text. It takes a `HeaderName`, so that the lookup need not parse the name.
fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

fn query_of(parts: &Parts) -> Query<'_> {
    Query::parse(parts.uri.query().unwrap_or_default()).unwrap_or_default()
}

fn signature_of(parts: &Parts, query: &Query<'_>) -> Option<Signature> {
    let is_presigned = auth::is_presigned(query);
    let is_v2 = if is_presigned { auth::is_presigned_v2(query) } else { auth::has_header_v2(&parts.headers) };
    let is_signed = is_presigned || parts.headers.get(AUTHORIZATION).is_some_and(|value| !value.is_empty());
    is_signed.then_some(Signature { version: if is_v2 { 2 } else { 4 }, is_presigned })
}

/// Whether the source of a copy may belong to another tenant.
fn copies_from_alias(parts: &Parts) -> bool {
    let query = query_of(parts);
    let in_query = query.iter().filter(|(name, _)| name.eq_ignore_ascii_case("x-amz-copy-source")).map(|(_, it)| it.as_bytes());
    let mut sources = parts.headers.get_all("x-amz-copy-source").iter().map(http::HeaderValue::as_bytes).chain(in_query);
    sources.any(|source| parse_copy_source(source).is_ok_and(|source| alias_bucket_id(&source.bucket).is_some()))
}

fn field<'a>(error: &'a S3Error, name: &str) -> Option<&'a str> {
    error.fields().iter().find(|(own, _)| *own == name).map(|(_, value)| value.as_str())
}

/// The access key ID that a rejected request has claimed.
pub(crate) fn claimed_key_id(parts: &Parts, info: &RequestInfo, error: Option<&S3Error>) -> Option<String> {
    let is_known = info.claimed_tenant.is_some();
    if let Some(id) = field(error?, "AWSAccessKeyId") {
        return Some(if is_known { id.to_owned() } else { redact::unknown_key_id(id) });
    }
    // A malformed header can have anything in the place of the ID.
    if !is_known {
        return None;
    }
    auth::claimed_access_key_id(&query_of(parts), text(&parts.headers, &AUTHORIZATION)).map(str::to_owned)
}

/// Why a request failed, for administrators.
pub(crate) fn reason_of(error: &S3Error, info: &RequestInfo) -> String {
    let detail = error.log_detail().or(error.ended_key().map(|ended| ended.cause));
    let mut reason = if let Some(detail) = detail {
        detail.to_owned()
    } else if let Some(marker) = error.delete_marker() {
        format!("the version is a delete marker from {}", date::iso8601_string(marker.last_modified_ms))
    } else if info.bill.is_refused {
        "a rate limit has refused the request".to_owned()
    } else if *error.code() == code::SLOW_DOWN {
        "the gateway is overloaded".to_owned()
    } else {
        redact::cut_at_credential(error.message()).into_owned()
    };
    for (name, value) in error.fields().iter().filter(|(name, _)| EXPLAINING_FIELDS.contains(name)) {
        reason.extend([" (", name, ": ", value, ")"]);
    }
    reason
}

impl Shared {
    /// Finds the tenant and the bucket of a request that ended before it looked its bucket up. This authorizes nothing.
    pub(crate) async fn attribute(&self, parts: &Parts, info: &mut RequestInfo, error: Option<&S3Error>) {
        // An oversized request was rejected before its host was resolved.
        let is_oversized = error.is_some_and(|error| *error.code() == code::REQUEST_HEADER_SECTION_TOO_LARGE);
        let status = error.map(|error| error.code().status);
        let is_server_failure = status.is_some_and(|status| status.is_server_error() && status != StatusCode::NOT_IMPLEMENTED);
        if !info.is_resolved && !is_oversized && !is_server_failure {
            let _ = Box::pin(tokio::time::timeout(LOOKUP_TIMEOUT, self.find_addressed(parts, info, error))).await;
        }
    }

    async fn find_addressed(&self, parts: &Parts, info: &mut RequestInfo, error: Option<&S3Error>) -> S3Result<()> {
        let query = query_of(parts);
        // A POST without a signature need not be anonymous, because a POST Object upload has its access key in its body.
        let is_anonymous = info.endpoint.is_website() || (signature_of(parts, &query).is_none() && parts.method != Method::POST);
        let tenant = match &info.key {
            Some(key) => Some(key.tenant),
            None if is_anonymous => Some(self.default_tenant),
            None => {
                info.claimed_tenant = self.claimed_tenant(parts, &query, error).await?;
                info.claimed_tenant
            }
        };
        // Without a tenant, a plain name must not lead to the default tenant's bucket, whose owner would see the request.
        if let Some(name) = info.endpoint.target(parts)?.bucket
            && (tenant.is_some() || alias_bucket_id(&name).is_some())
        {
            info.addressed = if is_anonymous && info.key.is_none() {
                self.resolve_public_bucket(&name).await?
            } else {
                self.resolve_bucket(tenant.unwrap_or(self.default_tenant), &name).await?
            };
        }
        Ok(())
    }

    async fn claimed_tenant(&self, parts: &Parts, query: &Query<'_>, error: Option<&S3Error>) -> S3Result<Option<TenantId>> {
        if let Some(ended) = error.and_then(S3Error::ended_key) {
            return Ok(Some(ended.tenant));
        }
        if error.is_some_and(|error| *error.code() == code::INVALID_ACCESS_KEY_ID) {
            return Ok(None);
        }
        let key = match error.and_then(|error| field(error, "AWSAccessKeyId")) {
            Some(id) if signature_of(parts, query).is_none() => self.store.access_key(id).await?,
            _ => auth::claimed_key(&*self.store, &parts.headers, query, self.clock.wall().as_secs()).await?,
        };
        Ok(key.map(|key| key.tenant))
    }
}
