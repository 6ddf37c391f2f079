//! Client-side request signing, for commands that probe a running gateway.

use cairn_s3_wire::sigv4::{ALGORITHM, CredentialScope, EMPTY_SHA256_HEXADECIMAL, SigningKey, string_to_sign};

use crate::text::{date, hexadecimal};

/// A request without a body. The path and query are already encoded, and the query parameters are sorted by name.
#[derive(Debug, Clone, Copy)]
pub struct Unsigned<'a> {
    /// The HTTP method.
    pub method: &'a str,
    /// The `Host` header.
    pub host: &'a str,
    /// The path, including the leading slash.
    pub path: &'a str,
    /// The query, without the question mark.
    pub query: &'a str,
}

/// Returns the Signature Version 4 headers for a request signed at Unix time `seconds` (AWS, "Authenticating Requests: Using the
/// Authorization Header").
#[must_use]
pub fn sign(
    request: &Unsigned<'_>,
    access_key_id: &str,
    secret: &[u8],
    region: &str,
    seconds: u64,
) -> [(&'static str, String); 3] {
    const SIGNED: &str = "host;x-amz-content-sha256;x-amz-date";
    let timestamp = date::compact(seconds);
    let timestamp_text = String::from_utf8_lossy(&timestamp).into_owned();
    let day = timestamp_text.get(..8).unwrap_or_default();
    let Unsigned { method, host, path, query } = request;
    let canonical = format!(
        "{method}\n{path}\n{query}\nhost:{host}\nx-amz-content-sha256:{EMPTY_SHA256_HEXADECIMAL}\nx-amz-date:{timestamp_text}\n\n{SIGNED}\n{EMPTY_SHA256_HEXADECIMAL}"
    );
    let scope = CredentialScope { access_key_id, date: day, region, service: "s3", terminal: "aws4_request" };
    let signature = SigningKey::derive(secret, day, region).sign(&string_to_sign(&timestamp, &scope, canonical.as_bytes()));
    let signature = hexadecimal::encode::<32, 64>(&signature);
    let authorization = format!(
        "{ALGORITHM} Credential={access_key_id}/{day}/{region}/s3/aws4_request, SignedHeaders={SIGNED}, Signature={}",
        String::from_utf8_lossy(&signature)
    );
    [
        ("authorization", authorization),
        ("x-amz-content-sha256", EMPTY_SHA256_HEXADECIMAL.to_owned()),
        ("x-amz-date", timestamp_text),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// AWS, "Signature Calculations: Examples", GET bucket lifecycle.
    #[test]
    fn signs_as_aws_does() {
        let request = Unsigned { method: "GET", host: "examplebucket.s3.amazonaws.com", path: "/", query: "lifecycle=" };
        let secret = b"wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY";
        let [(_, authorization), ..] = sign(&request, "AKIAIOSFODNN7EXAMPLE", secret, "us-east-1", 1_369_353_600);
        let signature = "fea454ca298b7da1c68078a5d1bdbfbbe0d65c699e0f91ac7a200a0136783543";
        assert!(authorization.ends_with(&format!("Signature={signature}")), "{authorization}");
    }
}
