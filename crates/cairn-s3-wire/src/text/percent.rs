//! Percent-encoding for S3 and Signature Version 4 (AWS, "Create a signed request", `UriEncode`). Every byte except `A-Z a-z 0-9
//! - . _ ~` becomes upper-case `%XX`, and paths also keep `/`.

use std::borrow::Cow;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};

/// The bytes that are encoded in a query component or a path segment.
const COMPONENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// The bytes that are encoded in a path.
const PATH: &AsciiSet = &COMPONENT.remove(b'/');

/// A `%` is not followed by two hexadecimal digits, or the decoded bytes are not UTF-8.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InvalidEncoding;

/// Decodes a path. `+` is a literal plus sign.
#[inline]
pub fn decode_path(text: &str) -> Result<Cow<'_, str>, InvalidEncoding> {
    let mut escapes = text.split('%').skip(1).peekable();
    if escapes.peek().is_none() {
        return Ok(Cow::Borrowed(text));
    }
    // The library passes a malformed escape through, while S3 rejects it.
    if !escapes.all(|rest| rest.as_bytes().first_chunk::<2>().is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))) {
        return Err(InvalidEncoding);
    }
    percent_decode_str(text).decode_utf8().map_err(|_| InvalidEncoding)
}

/// Decodes a query parameter's name or value. `+` is a space, as on AWS and in HTML forms.
#[inline]
pub fn decode_query(text: &str) -> Result<Cow<'_, str>, InvalidEncoding> {
    if text.contains('+') { Ok(decode_path(&text.replace('+', " "))?.into_owned().into()) } else { decode_path(text) }
}

/// Encodes `text`, and leaves `/` unencoded if `keep_slash` is set. Allocates only if a byte needs encoding.
#[must_use]
#[inline]
pub fn encode(text: &str, keep_slash: bool) -> Cow<'_, str> {
    percent_encode(text.as_bytes(), if keep_slash { PATH } else { COMPONENT }).into()
}

/// Appends the canonical encoding of a path segment, however the client encoded it. `%2F` becomes `/` if `keep_slash` is set.
pub fn normalize_into(out: &mut Vec<u8>, segment: &str, keep_slash: bool) {
    let decoded: Cow<'_, [u8]> = percent_decode_str(segment).into();
    for piece in percent_encode(&decoded, if keep_slash { PATH } else { COMPONENT }) {
        out.extend_from_slice(piece.as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn encodes_as_aws() {
        assert_eq!(encode("a/b c+d%2F~é", true), "a/b%20c%2Bd%252F~%C3%A9");
        assert_eq!(encode("a/b", false), "a%2Fb");
        assert_eq!(decode_path("a+b%20c").unwrap(), "a+b c");
        assert_eq!(decode_query("a+b%2Bc").unwrap(), "a b+c");
        for bad in ["%", "%2", "%zz", "%C3", "%+1"] {
            assert_eq!(decode_path(bad), Err(InvalidEncoding), "{bad}");
        }
    }

    proptest! {
        #![proptest_config(cairn_seeds::properties())]

        #[test]
        fn round_trips(text: String, keep_slash: bool) {
            let encoded = encode(&text, keep_slash);
            prop_assert!(encoded.is_ascii());
            prop_assert_eq!(&decode_path(&encoded).unwrap(), &text);
            prop_assert_eq!(&decode_query(&encoded).unwrap(), &text);
        }

        #[test]
        fn never_panics(text: String) {
            let _ = decode_path(&text);
            let _ = decode_query(&text);
        }
    }
}
