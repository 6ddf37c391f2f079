//! Authenticates POST Object forms (AWS, "Authenticating Requests in Browser-Based Uploads Using POST"). The signature covers
//! only the policy, and the policy constrains the other fields.

use std::sync::Arc;

use cairn_s3_wire::sigv4::ALGORITHM;
use cairn_store::api::{AccessKey, ObjectStore};
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha1::Sha1;
use subtle::ConstantTimeEq as _;

use super::credential::CredentialLocation;
use super::request::EXPIRES_SECONDS_MAX;
use super::{Authenticator, CLOCK_SKEW_SECONDS_MAX, keys, signature_mismatch};
use crate::error::{S3Error, S3Result, code};
use crate::form::policy::Fields;
use crate::text::{base64, date, hexadecimal};

fn missing(name: &'static str) -> S3Error {
    let message =
        format!("Bucket POST must contain a field named '{name}'.  If it is specified, please check the order of the fields.");
    S3Error::invalid_argument(name, "", message)
}

impl Authenticator {
    /// Returns the access key that signed the form's policy, or `None` if the form has no policy. `now` is in Unix seconds.
    pub async fn authenticate_form(
        &self,
        store: &dyn ObjectStore,
        fields: &impl Fields,
        now: u64,
    ) -> S3Result<Option<Arc<AccessKey>>> {
        let has = |names: &[&str]| names.iter().any(|name| fields.value(name).is_some());
        let is_v2 = has(&["awsaccesskeyid", "signature"]);
        // Applications add `x-amz-algorithm` and `x-amz-credential` to forms that boto3 then signs with Version 2. Those two
        // fields therefore select Version 4 only if the form has no Version 2 fields.
        let is_v4 = has(&["x-amz-signature"]) || (!is_v2 && has(&["x-amz-algorithm", "x-amz-credential"]));
        let policy = match fields.value("policy") {
            None if is_v4 || is_v2 => return Err(missing("policy")),
            None => return Ok(None),
            Some(policy) => policy,
        };
        if is_v4 && is_v2 {
            return Err(S3Error::invalid_request("Only one auth mechanism allowed in a form."));
        }
        let key = if is_v4 {
            self.form_v4(store, fields, policy, now).await?
        } else if is_v2 {
            form_v2(store, fields, policy, now).await?
        } else {
            return Err(missing("AWSAccessKeyId"));
        };
        keys::record_use(store, &key, now);
        Ok(Some(key))
    }

    async fn form_v4(&self, store: &dyn ObjectStore, fields: &impl Fields, policy: &str, now: u64) -> S3Result<Arc<AccessKey>> {
        let required = |name: &'static str| fields.value(&name.to_ascii_lowercase()).ok_or_else(|| missing(name));
        let algorithm = required("X-Amz-Algorithm")?;
        if algorithm != ALGORITHM {
            return Err(S3Error::invalid_argument("X-Amz-Algorithm", algorithm, "Only AWS4-HMAC-SHA256 is supported"));
        }
        let credential = required("X-Amz-Credential")?;
        let with_value = |error: S3Error| error.field("ArgumentValue", credential);
        let scope = CredentialLocation::Form.parse_scope(credential).map_err(with_value)?;
        CredentialLocation::Form.check_scope(&scope).map_err(with_value)?;
        let timestamp_text = required("X-Amz-Date")?;
        let invalid_date = |message| S3Error::invalid_argument("X-Amz-Date", timestamp_text, message);
        // The misspelling is AWS's.
        let timestamp = date::parse_compact(timestamp_text.as_bytes())
            .ok_or_else(|| invalid_date("X-Amz-Date must be formated via ISO8601 Long format"))?;
        if !timestamp_text.starts_with(scope.date) {
            return Err(invalid_date("X-Amz-Date must match the date in X-Amz-Credential"));
        }
        if timestamp > now.saturating_add(CLOCK_SKEW_SECONDS_MAX) {
            return Err(S3Error::with_message(&code::ACCESS_DENIED, "Request is not valid yet"));
        }
        if now > timestamp.saturating_add(EXPIRES_SECONDS_MAX) {
            // A signing key is valid for one week, whatever the policy's expiration.
            return Err(S3Error::with_message(&code::ACCESS_DENIED, "Request has expired"));
        }
        let claimed = required("X-Amz-Signature")?;
        let key = find_key(store, fields, scope.access_key_id, now).await?;
        let signing_key = self.signing_keys.get(&key, scope.date, scope.region);
        match hexadecimal::decode_lower(claimed.as_bytes()) {
            Some(signature) if signing_key.verify(policy.as_bytes(), &signature) => Ok(key),
            _ => Err(signature_mismatch(scope.access_key_id, policy.as_bytes(), claimed)),
        }
    }
}

/// Verifies Signature Version 2, which boto3 still uses for forms by default.
async fn form_v2(store: &dyn ObjectStore, fields: &impl Fields, policy: &str, now: u64) -> S3Result<Arc<AccessKey>> {
    let access_key_id = fields.value("awsaccesskeyid").ok_or_else(|| missing("AWSAccessKeyId"))?;
    let signature = fields.value("signature").ok_or_else(|| missing("Signature"))?;
    let key = find_key(store, fields, access_key_id, now).await?;
    let expected: Option<[u8; 20]> = Hmac::<Sha1>::new_from_slice(key.secret.expose()).ok().map(|mut state| {
        state.update(policy.as_bytes());
        state.finalize().into_bytes().into()
    });
    let given: Option<[u8; 20]> = base64::decode(signature.as_bytes()).and_then(|bytes| bytes.try_into().ok());
    match (expected, given) {
        (Some(expected), Some(given)) if bool::from(expected.ct_eq(&given)) => Ok(key),
        _ => Err(signature_mismatch(access_key_id, policy.as_bytes(), signature)),
    }
}

async fn find_key(store: &dyn ObjectStore, fields: &impl Fields, access_key_id: &str, now: u64) -> S3Result<Arc<AccessKey>> {
    let token = fields.value("x-amz-security-token").filter(|token| !token.is_empty());
    keys::find_key(store, access_key_id, token.map(str::as_bytes), now).await
}
