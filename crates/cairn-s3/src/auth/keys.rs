//! Finds the access key or the temporary credentials that a request names. Every way to sign a request looks its key up here.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cairn_store::api::{AccessKey, ObjectStore, TokenRefusal};
use cairn_types::WallTime;
use http::HeaderMap;

use crate::error::{S3Error, S3Result, code};
use crate::http::headers::FindHeader as _;
use crate::http::query::Query;

/// More than the longest token that Cairn issues, which has a session policy of 2,048 characters.
const TOKEN_LENGTH_MAX: usize = 12 << 10;

/// Converts Unix seconds.
pub(crate) fn wall_time(seconds: u64) -> WallTime {
    WallTime(seconds.saturating_mul(1000))
}

/// Encodes a session token with characters that need no escaping in a URL, a form or a shell.
#[must_use]
pub fn encode_session_token(token: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(token)
}

/// Returns the session token of a header or a presigned URL. An empty token counts as absent: clients send one if the environment
/// variable is set but empty.
pub(super) fn session_token<'a>(headers: &'a HeaderMap, query: &'a Query<'_>) -> Option<&'a [u8]> {
    let header = headers.find("x-amz-security-token").map(http::HeaderValue::as_bytes).filter(|token| !token.is_empty());
    // Signature Version 2 uses the lower-case name.
    header.or_else(|| {
        query.get_non_empty("X-Amz-Security-Token").or(query.get_non_empty("x-amz-security-token")).map(str::as_bytes)
    })
}

/// Returns credentials that are valid at `now`, in Unix seconds, by both clocks (T1). The caller verifies the signature.
pub(super) async fn find_key(
    store: &dyn ObjectStore,
    access_key_id: &str,
    token: Option<&[u8]>,
    now: u64,
) -> S3Result<Arc<AccessKey>> {
    let refused = |code| S3Error::new(code).field("AWSAccessKeyId", access_key_id);
    let Some(token) = token else {
        let key = store.credentials().key(access_key_id, wall_time(now)).await?;
        return key.map_err(|ended| refused(&code::INVALID_ACCESS_KEY_ID).with_ended_key(ended));
    };
    if token.len() > TOKEN_LENGTH_MAX {
        return Err(refused(&code::INVALID_TOKEN));
    }
    let token = URL_SAFE_NO_PAD.decode(token).map_err(|_| refused(&code::INVALID_TOKEN))?;
    store.credentials().resolve(access_key_id, &token, wall_time(now)).await?.map_err(|refusal| match refusal {
        TokenRefusal::Invalid(ended) => refused(&code::INVALID_TOKEN).with_ended_key(ended),
        TokenRefusal::Expired(ended) => refused(&code::EXPIRED_TOKEN).with_ended_key(ended),
    })
}

/// Records that a key has signed a request. Call it only after the signature is verified.
pub(super) fn record_use(store: &dyn ObjectStore, key: &AccessKey, now: u64) {
    store.credentials().record_use(key, wall_time(now));
}
