//! Decodes header values and form fields that are not UTF-8.
//!
//! HTTP does not define a character set for header values. Most clients send UTF-8. Others, such as Node.js and Python's
//! `http.client`, send ISO 8859-1 (RFC 9110, section 5.5).

use std::borrow::Cow;

/// Decodes `bytes` as UTF-8 if they are valid UTF-8, and as ISO 8859-1 otherwise. No byte is lost or replaced.
#[must_use]
pub fn decode_unless_utf8(bytes: &[u8]) -> Cow<'_, str> {
    std::str::from_utf8(bytes).map_or_else(|_| bytes.iter().copied().map(char::from).collect(), Cow::Borrowed)
}
