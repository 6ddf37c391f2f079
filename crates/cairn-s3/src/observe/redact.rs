//! Removes credentials from the text of a request before it enters a record (invariant 7).
//!
//! Values are shown only if they are known to be harmless, because proxies and websites add credentials under names of their own.

use std::borrow::Cow;

use http::{HeaderName, HeaderValue, Uri};

use crate::text::latin1;

const REDACTED: &str = "REDACTED";

const PLAIN_PARAMETERS: &[&str] = &[
    "Action",
    "Expires",
    "Version",
    "X-Amz-Algorithm",
    "X-Amz-Date",
    "X-Amz-Expires",
    "X-Amz-SignedHeaders",
    "bucket-region",
    "delimiter",
    "encoding-type",
    "fetch-owner",
    "id",
    "key-marker",
    "list-type",
    "marker",
    "max-buckets",
    "max-keys",
    "max-parts",
    "max-uploads",
    "part-number-marker",
    "partNumber",
    "prefix",
    "start-after",
    "upload-id-marker",
    "uploadId",
    "version-id-marker",
    "versionId",
    "x-id",
];

const PLAIN_HEADERS: &[&str] = &[
    "cache-control",
    "connection",
    "date",
    "expect",
    "expires",
    "forwarded",
    "host",
    "origin",
    "range",
    "te",
    "transfer-encoding",
    "user-agent",
    "via",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-port",
    "x-forwarded-prefix",
    "x-forwarded-proto",
    "x-real-ip",
];
const PLAIN_HEADER_PREFIXES: &[&str] = &["accept", "access-control-request-", "amz-sdk-", "content-", "if-", "x-amz-"];
/// A header whose name has one of these words is never shown.
const SECRET_WORDS: &[&str] = &["auth", "credential", "key", "mfa", "password", "secret", "signature", "token"];

/// What precedes a credential in a presigned URL.
const URL_MARKS: &[&str] = &["x-amz-credential", "x-amz-security-token", "x-amz-signature", "signature=", "signature%3d"];

/// Replaces everything after the first of [`URL_MARKS`] with `REDACTED`. A path or a value contains the query of a presigned URL
/// if the client has escaped `?` or `&`.
pub(crate) fn cut_at_credential(text: &str) -> Cow<'_, str> {
    let lower = text.to_ascii_lowercase();
    let end = URL_MARKS.iter().filter_map(|mark| Some(lower.find(mark)? + mark.len())).min();
    match end.and_then(|end| text.get(..end)) {
        Some(start) => format!("{start}{REDACTED}").into(),
        None => text.into(),
    }
}

/// Returns the redacted path and query. The path of a request that succeeded stays whole, because it is a real object key even if
/// it looks like a credential.
pub(super) fn target(uri: &Uri, has_failed: bool) -> String {
    let mut target = if has_failed { cut_at_credential(uri.path()).into_owned() } else { uri.path().to_owned() };
    for (index, parameter) in uri.query().unwrap_or_default().split('&').filter(|text| !text.is_empty()).enumerate() {
        let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
        target.push(if index == 0 { '?' } else { '&' });
        let is_name = name.len() <= 32 && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_;".contains(&byte));
        target.push_str(if is_name { name } else { REDACTED });
        if !value.is_empty() {
            let is_plain = PLAIN_PARAMETERS.contains(&name) || name.starts_with("response-");
            target.push('=');
            target.push_str(&if is_plain { cut_at_credential(value) } else { REDACTED.into() });
        }
    }
    target
}

/// Returns a header's value, or as much of it as is no credential.
pub(super) fn header(name: &HeaderName, value: &HeaderValue) -> String {
    let name = name.as_str();
    let value = latin1::decode_unless_utf8(value.as_bytes());
    let is_plain = PLAIN_HEADERS.contains(&name) || PLAIN_HEADER_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
    match name {
        "referer" => match value.split(['?', '#']).next().unwrap_or_default() {
            // The URL has a user name and perhaps a password.
            url if url.split('/').nth(2).is_some_and(|authority| authority.contains('@')) => REDACTED.to_owned(),
            url => cut_at_credential(url).into_owned(),
        },
        "authorization" => match crate::auth::parse_authorization_header(value.as_bytes()) {
            Ok(header) => format!("{REDACTED} SignedHeaders={}", cut_at_credential(header.signed_headers)),
            Err(_) => REDACTED.to_owned(),
        },
        _ if is_plain && !SECRET_WORDS.iter().any(|word| name.contains(word)) => cut_at_credential(&value).into_owned(),
        _ => REDACTED.to_owned(),
    }
}

/// Shortens an access key ID that is not known to exist, if it is long enough to be a secret in the wrong field.
pub(super) fn unknown_key_id(id: &str) -> String {
    const LENGTH_MAX: usize = 24;
    if id.len() <= LENGTH_MAX { id.to_owned() } else { id.chars().take(4).chain(['…']).collect() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_keeps_no_credential_however_the_client_has_mangled_it() {
        for (sent, expected) in [
            ("/b?prefix=a%20b&acl&uploads=", "/b?prefix=a%20b&acl&uploads"),
            ("/b/k?X-Amz-Date=1&X-Amz-Signature=S&api_key=S", "/b/k?X-Amz-Date=1&X-Amz-Signature=REDACTED&api_key=REDACTED"),
            ("/b/k?Expires=1&amp;Signature=S", "/b/k?Expires=1&amp;Signature=REDACTED"),
            ("/b/k?X-Amz-Date=1%26X-Amz-Security-Token%3DS", "/b/k?X-Amz-Date=1%26X-Amz-Security-TokenREDACTED"),
            ("/b/k?X-Amz-Signature%3DS", "/b/k?REDACTED"),
            ("/b/k%3FExpires%3D1%26Signature%3DS", "/b/k%3FExpires%3D1%26Signature%3DREDACTED"),
        ] {
            assert_eq!(target(&sent.parse().unwrap(), true), expected);
        }
        assert_eq!(target(&"/b/signature=mine".parse().unwrap(), false), "/b/signature=mine");
    }

    #[test]
    fn only_harmless_headers_keep_their_values() {
        let shown = |name, value| header(&HeaderName::from_static(name), &HeaderValue::from_static(value));
        for name in [
            "authorization",
            "cookie",
            "x-amz-security-token",
            "x-amz-copy-source-server-side-encryption-customer-key",
            "x-amz-server-side-encryption-customer-key-md5",
            "x-forwarded-access-token",
            "x-invented-by-a-proxy",
        ] {
            assert_eq!(shown(name, "S"), REDACTED, "{name}");
        }
        assert_eq!(shown("referer", "https://a.example/page?session=S"), "https://a.example/page");
        assert_eq!(shown("referer", "https://me:S@a.example/"), REDACTED);
        assert_eq!(shown("x-amz-meta-colour", "red"), "red");
    }
}
