//! Authenticates requests to STS and IAM. Unlike in S3, the credential scope names that service, and the signature always
//! covers the body.

use std::sync::Arc;

use cairn_s3_wire::sigv4::{SigningKey, Variant, canonical_request, string_to_sign};
use cairn_store::api::{AccessKey, ObjectStore};
use cairn_store::digest::Sha256;
use http::header::AUTHORIZATION;

use super::request::seconds_iso8601;
use super::{
    CLOCK_SKEW_SECONDS_MAX, Request, coverage, is_presigned, keys, parse_authorization_header, parse_presigned_query,
    request_timestamp,
};
use crate::error::{S3Error, S3Result, code};
use crate::text::date;

/// Returns the key that signed a request with this body. `now` is in Unix seconds.
pub(crate) async fn authenticate_sts(
    store: &dyn ObjectStore,
    request: &Request<'_>,
    service: &str,
    body: &[u8],
    now: u64,
) -> S3Result<Arc<AccessKey>> {
    let incomplete = |error: S3Error| S3Error::with_message(&code::INCOMPLETE_SIGNATURE, error.message().to_owned());
    let mismatch = |message: String| S3Error::with_message(&code::SIGNATURE_DOES_NOT_MATCH, message);
    let (authorization, timestamp) = match request.non_empty_header(AUTHORIZATION.as_str()) {
        Some(value) => {
            (parse_authorization_header(value).map_err(incomplete)?, request_timestamp(request.headers).map_err(incomplete)?)
        }
        None if is_presigned(request.query) => {
            let presigned = parse_presigned_query(request.query).map_err(incomplete)?;
            presigned.check_time(now)?;
            (presigned.authorization, presigned.timestamp)
        }
        None => return Err(S3Error::new(&code::MISSING_AUTHENTICATION_TOKEN)),
    };
    // As on AWS, the limit on clock skew also applies to presigned requests.
    if now.abs_diff(timestamp) > CLOCK_SKEW_SECONDS_MAX {
        let signed = seconds_iso8601(timestamp);
        let now = seconds_iso8601(now);
        return Err(mismatch(format!("Signature expired: {signed} is more than 15 minutes from the server's time {now}.")));
    }
    let scope = authorization.scope;
    let timestamp = date::compact(timestamp);
    if scope.service != service {
        return Err(mismatch(format!("Credential should be scoped to correct service: '{service}'.")));
    }
    if scope.terminal != "aws4_request" || !scope.has_date() || !timestamp.starts_with(scope.date.as_bytes()) {
        return Err(mismatch("Credential should be scoped to the request's date and end with 'aws4_request'.".to_owned()));
    }
    let key = request.find_key(store, scope.access_key_id, now).await?;
    coverage::require_signed(request.headers, authorization.signed_headers)?;
    let signing_key = SigningKey::for_service(key.secret.expose(), scope.date, scope.region, service);
    // `x-amz-content-sha256` is ignored. With an unsigned body, the session policy could be removed from a captured request.
    let payload = hex::encode(Sha256::of(body));
    let is_valid = Variant::of(request.signable(), authorization.signed_headers).any(|variant| {
        let canonical = canonical_request(request.signable(), authorization.signed_headers, payload.as_bytes(), variant);
        signing_key.verify(&string_to_sign(&timestamp, &scope, &canonical), &authorization.signature)
    });
    if !is_valid {
        return Err(S3Error::new(&code::SIGNATURE_DOES_NOT_MATCH).field("AWSAccessKeyId", scope.access_key_id));
    }
    keys::record_use(store, &key, now);
    Ok(key)
}
