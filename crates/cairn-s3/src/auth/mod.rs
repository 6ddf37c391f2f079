//! Authenticates requests by AWS signature, in a header or in a presigned URL.
//!
//! Guarantees:
//!
//! - A Signature Version 4 request is authenticated only if the signature covers the method, the path and query as the gateway
//!   interprets them, the host, every `x-amz-*` header and the declared payload hash. [`crate::body`] verifies that hash before
//!   anything is committed.
//! - Signatures are compared in constant time. Nothing derived from a secret leaves this module, except the result.
//! - Every failure has AWS's error code ("Authenticating Requests (AWS Signature Version 4)", S3 API reference).

pub mod authorizer;
mod coverage;
mod credential;
mod form;
mod keys;
mod mismatch;
mod presigned;
mod request;
mod signing_key;
mod sts;
mod version_2;

use std::sync::Arc;

use cairn_s3_wire::sigv4::{SigningKey, Variant, canonical_request, string_to_sign};
use cairn_store::api::{AccessKey, ObjectStore};
use http::HeaderMap;
use http::header::AUTHORIZATION;

pub use cairn_s3_wire::sigv4::ChunkSigner;
pub use credential::{AuthorizationHeader, CredentialLocation, parse_authorization_header};
pub use keys::encode_session_token;
pub(crate) use keys::wall_time;
pub use presigned::{PresignedQuery, is_presigned, parse_presigned_query};
pub(crate) use request::request_timestamp;
pub use request::{Authenticated, CLOCK_SKEW_SECONDS_MAX, PayloadMode, Request};
pub use signing_key::SigningKeyCache;
pub(crate) use sts::authenticate_sts;
pub use version_2::{PresignedV2, is_presigned_v2, parse_presigned_v2};
pub(crate) use version_2::{has_header_v2, request_timestamp_v2};

use self::mismatch::{Mismatch, SearchBudget};
use self::request::check_clock_skew;
use crate::error::{S3Error, S3Result, code};
use crate::http::headers::FindHeader as _;
use crate::http::query::Query;
use crate::text::{date, hexadecimal, latin1};

/// Verifies signatures.
#[derive(Default)]
pub struct Authenticator {
    signing_keys: SigningKeyCache,
    searches: SearchBudget,
}

/// The payload hash of a request: the text that the signature covers, and its meaning.
#[derive(Clone, Copy)]
struct SignedPayload<'a> {
    text: &'a [u8],
    mode: PayloadMode,
}

impl Authenticator {
    /// Authenticates a request. `now` is the wall-clock time in Unix seconds.
    pub async fn authenticate(&self, store: &dyn ObjectStore, request: &Request<'_>, now: u64) -> S3Result<Authenticated> {
        let by_query = is_presigned(request.query);
        let authenticated = match (request.non_empty_header(AUTHORIZATION.as_str()), by_query) {
            (Some(value), true) => Err(S3Error::invalid_argument(
                "Authorization",
                auth_scheme(value),
                "Only one auth mechanism allowed; only the X-Amz-Algorithm query parameter, Signature query string parameter or the \
                 Authorization header should be specified",
            )),
            (Some(value), false) => self.authenticate_header(store, request, value, now).await,
            (None, true) => self.authenticate_query(store, request, now).await,
            (None, false) => anonymous(request),
        }?;
        if let Some(key) = &authenticated.key {
            keys::record_use(store, key, now);
        }
        Ok(authenticated)
    }

    async fn authenticate_header(
        &self,
        store: &dyn ObjectStore,
        request: &Request<'_>,
        value: &[u8],
        now: u64,
    ) -> S3Result<Authenticated> {
        if has_header_v2(request.headers) {
            return version_2::parse_header(request, value, now)?.authenticate(store, request, &self.searches, now).await;
        }
        let header = parse_authorization_header(value)?;
        credential::CredentialLocation::Header.check_scope(&header.scope)?;
        let timestamp = request_timestamp(request.headers)?;
        check_clock_skew(timestamp, now)?;
        let timestamp_text = date::compact(timestamp);
        if !timestamp_text.starts_with(header.scope.date.as_bytes()) {
            return Err(S3Error::with_message(
                &code::AUTHORIZATION_HEADER_MALFORMED,
                format!(
                    "The authorization header is malformed; Invalid credential date \"{}\". This date is not the same as X-Amz-Date: \"{}\".",
                    header.scope.date,
                    String::from_utf8_lossy(timestamp_text.get(..8).unwrap_or_default()),
                ),
            ));
        }
        let payload_text = request.headers.find("x-amz-content-sha256").map(http::HeaderValue::as_bytes);
        let Some(payload_text) = payload_text else {
            return Err(S3Error::invalid_request("Missing required header for this request: x-amz-content-sha256"));
        };
        let payload = SignedPayload { text: payload_text, mode: PayloadMode::parse(payload_text)? };
        let key = request.find_key(store, header.scope.access_key_id, now).await?;
        self.verify(key, request, &header, &timestamp_text, payload, now)
    }

    async fn authenticate_query(&self, store: &dyn ObjectStore, request: &Request<'_>, now: u64) -> S3Result<Authenticated> {
        if is_presigned_v2(request.query) {
            let presigned = parse_presigned_v2(request.query)?;
            presigned.check_time(now)?;
            return presigned.signature.authenticate(store, request, &self.searches, now).await;
        }
        let presigned = parse_presigned_query(request.query)?;
        credential::CredentialLocation::Query.check_scope(&presigned.authorization.scope)?;
        presigned.check_time(now)?;
        let payload_text = match request.non_empty_header("x-amz-content-sha256") {
            Some(value) => value,
            None => request.query.get_non_empty("X-Amz-Content-Sha256").unwrap_or("UNSIGNED-PAYLOAD").as_bytes(),
        };
        let payload = SignedPayload { text: payload_text, mode: PayloadMode::parse(payload_text)? };
        let timestamp_text = date::compact(presigned.timestamp);
        let key = request.find_key(store, presigned.authorization.scope.access_key_id, now).await?;
        self.verify(key, request, &presigned.authorization, &timestamp_text, payload, now)
    }

    fn verify(
        &self,
        key: Arc<AccessKey>,
        request: &Request<'_>,
        authorization: &AuthorizationHeader<'_>,
        timestamp: &[u8; 16],
        payload: SignedPayload<'_>,
        now: u64,
    ) -> S3Result<Authenticated> {
        coverage::require_signed(request.headers, authorization.signed_headers)?;
        let access_key_id = authorization.scope.access_key_id;
        let signing_key = self.signing_keys.get(&key, authorization.scope.date, authorization.scope.region);
        let canonical_of = |variant| canonical_request(request.signable(), authorization.signed_headers, payload.text, variant);
        let is_valid = Variant::of(request.signable(), authorization.signed_headers).any(|variant| {
            let to_sign = string_to_sign(timestamp, &authorization.scope, &canonical_of(variant));
            signing_key.verify(&to_sign, &authorization.signature)
        });
        if !is_valid {
            let canonical = canonical_of(Variant::default());
            let to_sign = string_to_sign(timestamp, &authorization.scope, &canonical);
            let AuthorizationHeader { scope, signed_headers, signature } = authorization;
            let matches = |request: &Request<'_>, secret: &[u8]| {
                let canonical = canonical_request(request.signable(), signed_headers, payload.text, Variant::default());
                SigningKey::derive(secret, scope.date, scope.region)
                    .verify(&string_to_sign(timestamp, scope, &canonical), signature)
            };
            let mismatch = Mismatch { request, secret: key.secret.expose(), signed_headers, matches: &matches };
            return Err(signature_mismatch(access_key_id, &to_sign, &hex::encode(signature))
                .detail(mismatch.explain(&self.searches, now))
                .field("CanonicalRequest", latin1::decode_unless_utf8(&canonical))
                .field("CanonicalRequestBytes", hex_dump(&canonical)));
        }
        let signed_stream = matches!(payload.mode, PayloadMode::StreamingSigned | PayloadMode::StreamingSignedTrailer);
        let chunk_signer =
            signed_stream.then(|| ChunkSigner::new(signing_key, timestamp, &authorization.scope, authorization.signature));
        Ok(Authenticated { key: Some(key), payload: payload.mode, chunk_signer })
    }
}

fn anonymous(request: &Request<'_>) -> S3Result<Authenticated> {
    let payload = request.optional_payload_mode()?;
    if matches!(payload, PayloadMode::StreamingSigned | PayloadMode::StreamingSignedTrailer) {
        return Err(S3Error::invalid_request(
            "Anonymous requests don't support this x-amz-content-sha256 value. Please use UNSIGNED-PAYLOAD or STREAMING-UNSIGNED-PAYLOAD-TRAILER.",
        ));
    }
    Ok(Authenticated { key: None, payload, chunk_signer: None })
}

/// Returns the key that a request claims, without verifying the signature. It must not be used to authorize the request.
pub async fn claimed_key(
    store: &dyn ObjectStore,
    headers: &HeaderMap,
    query: &Query<'_>,
    now: u64,
) -> S3Result<Option<Arc<AccessKey>>> {
    let authorization = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok());
    let Some(access_key_id) = claimed_access_key_id(query, authorization) else { return Ok(None) };
    match keys::find_key(store, access_key_id, keys::session_token(headers, query), now).await {
        Err(error) if error.code().status.is_client_error() => Ok(None),
        found => found.map(Some),
    }
}

/// Returns the access key ID that the request claims, without verifying the signature.
#[must_use]
pub fn claimed_access_key_id<'a>(query: &'a Query<'_>, authorization: Option<&'a str>) -> Option<&'a str> {
    match claimed_credential(query, authorization) {
        Some(credential) => credential.split('/').next(),
        None => query.get("AWSAccessKeyId").or_else(|| Some(version_2::split_header(authorization?)?.0)),
    }
}

/// Returns the region in the request's credential scope, without verifying the signature.
#[must_use]
pub fn claimed_region<'a>(query: &'a Query<'_>, authorization: Option<&'a str>) -> Option<&'a str> {
    claimed_credential(query, authorization)?.split('/').nth(2)
}

/// Returns the service in the request's credential scope, without verifying the signature.
pub(crate) fn claimed_service<'a>(query: &'a Query<'_>, authorization: Option<&'a str>) -> Option<&'a str> {
    claimed_credential(query, authorization)?.split('/').nth(3)
}

/// Returns text that starts with the request's Signature Version 4 credential.
fn claimed_credential<'a>(query: &'a Query<'_>, authorization: Option<&'a str>) -> Option<&'a str> {
    query.get("X-Amz-Credential").or_else(|| Some(authorization?.split_once("Credential=")?.1))
}

/// Formats bytes as space-separated hexadecimal pairs, as in AWS's `SignatureDoesNotMatch` errors.
fn hex_dump(bytes: &[u8]) -> String {
    let mut out = String::with_capacity(bytes.len() * 3);
    for byte in bytes {
        if !out.is_empty() {
            out.push(' ');
        }
        out.extend(hexadecimal::encode::<1, 2>(&[*byte]).map(char::from));
    }
    out
}

fn signature_mismatch(access_key_id: &str, to_sign: &[u8], provided: &str) -> S3Error {
    // The string to sign is derived from the request alone, so it contains no secret.
    S3Error::new(&code::SIGNATURE_DOES_NOT_MATCH)
        .field("AWSAccessKeyId", access_key_id)
        .field("StringToSign", String::from_utf8_lossy(to_sign))
        .field("StringToSignBytes", hex_dump(to_sign))
        .field("SignatureProvided", provided)
}

/// Returns the scheme of an `Authorization` header. The rest may contain a signature and must not be echoed.
fn auth_scheme(value: &[u8]) -> String {
    String::from_utf8_lossy(value.split(|byte| *byte == b' ').next().unwrap_or_default()).into_owned()
}

#[cfg(test)]
mod tests;
