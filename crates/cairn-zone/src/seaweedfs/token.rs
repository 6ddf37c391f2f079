//! Signs JSON Web Tokens for volume servers (RFC 7519, HS256). The gateway cannot use a master's tokens, because they expire 10 s
//! after the assignment and cover only the file IDs that the master generated.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

use super::format::Fid;

/// `{"alg":"HS256","typ":"JWT"}`.
const HEADER: &str = "eyJhbGciOiJIUzI1NiIsInR5cCI6IkpXVCJ9";
/// Token lifetime. It covers clock skew between two machines and one request. Each token is valid for one needle.
const LIFETIME: Duration = Duration::from_secs(120);

/// The `Authorization` value for one needle. `now` is the time since 1970.
pub fn bearer(key: &[u8], fid: Fid, now: Duration) -> String {
    let claims = format!("{{\"fid\":\"{fid}\",\"exp\":{}}}", (now + LIFETIME).as_secs());
    let signed = format!("{HEADER}.{}", URL_SAFE_NO_PAD.encode(claims));
    let mut mac = Hmac::<Sha256>::new_from_slice(key).unwrap_or_else(|_| unreachable!("HMAC takes keys of any length"));
    mac.update(signed.as_bytes());
    format!("Bearer {signed}.{}", URL_SAFE_NO_PAD.encode(mac.finalize().into_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_contains_its_file_id_and_expiry() {
        let fid = Fid { volume: 3, key: 0x01, cookie: 0x6370_37d6 };
        let token = bearer(b"secret", fid, Duration::from_secs(1_000));
        // Computed with `openssl dgst -sha256 -hmac secret` over the header and the claims {"fid":"3,1637037d6","exp":1120}.
        assert_eq!(
            token,
            "Bearer eyJhbGciOiJIUzI1NiIsInR5cCI6IkpXVCJ9.eyJmaWQiOiIzLDE2MzcwMzdkNiIsImV4cCI6MTEyMH0.WLQ0AJCy0JSycXRkvE1SZry7bHo0IzJubDuU5jZfMiY"
        );
    }
}
