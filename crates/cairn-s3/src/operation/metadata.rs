//! Extracts the headers that are stored with an object.

use bytes::Bytes;
use cairn_types::ObjectMetadata;
use http::header::{CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LANGUAGE, CONTENT_TYPE, EXPIRES};
use http::{HeaderMap, HeaderValue};

use super::upload_access;
use crate::error::{S3Error, S3Result, code};
use crate::text::encoded_word;

/// The headers of a write, other than `x-amz-*`, that describe the object.
pub(super) const STANDARD_HEADERS: &[&str] =
    &["cache-control", "content-disposition", "content-encoding", "content-language", "content-type", "content-md5", "expires"];

/// The size limit of the headers that a version or an upload stores. Quotas do not count those headers. AWS applies the same
/// limit to all headers of a write.
const STORED_BYTES_MAX: usize = 8 << 10;

/// Returns the size of the headers that can be stored, apart from user metadata and tags, which have their own limits.
fn system_bytes(headers: &HeaderMap) -> usize {
    let is_stored = |name: &str| {
        STANDARD_HEADERS.contains(&name) || (upload_access::HEADERS.contains(&name) && name != upload_access::TAGGING)
    };
    headers.iter().filter(|(name, _)| is_stored(name.as_str())).map(|(name, value)| name.as_str().len() + value.len()).sum()
}

/// Converts a form field or a query parameter to the value of the header `name`. User metadata may contain control characters,
/// such as the line breaks of a text area, so it becomes an encoded word if a header cannot hold it.
pub(super) fn header_value(name: &str, text: &str) -> Option<HeaderValue> {
    match HeaderValue::from_bytes(text.as_bytes()) {
        Ok(value) => Some(value),
        Err(_) if name.starts_with("x-amz-meta-") => HeaderValue::from_bytes(&encoded_word::show(&text.to_owned().into())).ok(),
        Err(_) => None,
    }
}

/// Parses the headers. The size of user metadata is that of its names and values, without `x-amz-meta-` (AWS, "Working with
/// object metadata").
pub(super) fn parse(headers: &HeaderMap, user_bytes_max: usize) -> S3Result<ObjectMetadata> {
    let one = |name| headers.get(name).map(HeaderValue::as_bytes).filter(|value| !value.is_empty()).map(Bytes::copy_from_slice);
    let mut user: Vec<(Bytes, Bytes)> = Vec::new();
    for name in headers.keys() {
        let Some(short) = name.as_str().strip_prefix("x-amz-meta-") else { continue };
        // Repeated headers are joined with commas (RFC 9110, section 5.3).
        let values: Vec<&[u8]> = headers.get_all(name).iter().map(HeaderValue::as_bytes).collect();
        user.push((Bytes::copy_from_slice(short.as_bytes()), values.join(&b","[..]).into()));
    }
    let size: usize = user.iter().map(|(name, value)| name.len() + value.len()).sum();
    if size > user_bytes_max {
        return Err(S3Error::new(&code::METADATA_TOO_LARGE)
            .field("Size", size.to_string())
            .field("MaxSizeAllowed", user_bytes_max.to_string()));
    }
    if size + system_bytes(headers) > STORED_BYTES_MAX {
        return Err(S3Error::new(&code::REQUEST_HEADER_SECTION_TOO_LARGE).field("MaxSizeAllowed", STORED_BYTES_MAX.to_string()));
    }
    user.sort();
    let website_redirect_location = one(http::HeaderName::from_static("x-amz-website-redirect-location"));
    if let Some(location) = &website_redirect_location
        && ![&b"/"[..], b"http://", b"https://"].iter().any(|start| location.starts_with(start))
    {
        return Err(S3Error::with_message(
            &code::INVALID_REDIRECT_LOCATION,
            "The website redirect location must have a prefix of 'http://' or 'https://' or '/'.",
        ));
    }
    Ok(ObjectMetadata {
        attributes: cairn_types::records::ExtendedAttributes::default(),
        content_type: one(CONTENT_TYPE),
        content_encoding: content_encoding(headers),
        content_disposition: one(CONTENT_DISPOSITION),
        content_language: one(CONTENT_LANGUAGE),
        cache_control: one(CACHE_CONTROL),
        expires: one(EXPIRES),
        website_redirect_location,
        user,
    })
}

/// Returns `Content-Encoding` without `aws-chunked`, which describes the request and not the object (AWS, "Transferring Payload
/// in Multiple Chunks").
fn content_encoding(headers: &HeaderMap) -> Option<Bytes> {
    let mut lines = headers.get_all(CONTENT_ENCODING).iter();
    let first = lines.next()?;
    let is_repeated = lines.next().is_some();
    let is_aws_chunked = |coding: &[u8]| coding.eq_ignore_ascii_case(b"aws-chunked");
    let value = if is_repeated || content_codings(headers).any(is_aws_chunked) {
        let kept: Vec<&[u8]> = content_codings(headers).filter(|coding| !coding.is_empty() && !is_aws_chunked(coding)).collect();
        Bytes::from(kept.join(&b","[..]))
    } else {
        // Store the value unchanged.
        Bytes::copy_from_slice(first.as_bytes())
    };
    if value.is_empty() { None } else { Some(value) }
}

/// Returns the elements of all `Content-Encoding` headers.
fn content_codings(headers: &HeaderMap) -> impl Iterator<Item = &[u8]> {
    let lines = headers.get_all(CONTENT_ENCODING).into_iter();
    lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}

#[cfg(test)]
mod tests {
    use http::HeaderName;

    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.append(HeaderName::from_static(name), HeaderValue::from_bytes(value.as_bytes()).unwrap());
        }
        headers
    }

    #[test]
    fn a_form_field_keeps_text_that_is_not_ascii() {
        for name in ["content-disposition", "x-amz-meta-city"] {
            assert_eq!(header_value(name, "Zürich").unwrap().as_bytes(), "Zürich".as_bytes(), "{name}");
        }
    }

    #[test]
    fn aws_chunked_is_never_kept() {
        let kept = |values: &[&str]| {
            let pairs: Vec<_> = values.iter().map(|value| ("content-encoding", *value)).collect();
            parse(&headers(&pairs), 2048).unwrap().content_encoding.map(|value| String::from_utf8(value.to_vec()).unwrap())
        };
        assert_eq!(kept(&[]), None);
        assert_eq!(kept(&["gzip"]), Some("gzip".into()));
        assert_eq!(kept(&["gzip, br"]), Some("gzip, br".into()));
        assert_eq!(kept(&["aws-chunked"]), None);
        assert_eq!(kept(&["aws-chunked,gzip"]), Some("gzip".into()));
        assert_eq!(kept(&["AWS-Chunked , gzip,br"]), Some("gzip,br".into()));
        assert_eq!(kept(&["gzip", "aws-chunked"]), Some("gzip".into()));
        assert_eq!(kept(&["aws-chunked,"]), None);
    }

    #[test]
    fn user_metadata_is_bounded_and_in_order() {
        let metadata = parse(&headers(&[("x-amz-meta-b", "1"), ("x-amz-meta-a", "é"), ("x-amz-meta-b", "2")]), 2048).unwrap();
        let pairs: Vec<(&[u8], &[u8])> = metadata.user.iter().map(|(name, value)| (&**name, &**value)).collect();
        assert_eq!(pairs, [(&b"a"[..], "é".as_bytes()), (b"b", b"1,2")]);
        let value = "x".repeat(2047);
        assert!(parse(&headers(&[("x-amz-meta-a", &value)]), 2048).is_ok());
        let value = "x".repeat(2048);
        assert_eq!(parse(&headers(&[("x-amz-meta-a", &value)]), 2048).unwrap_err().code().name, "MetadataTooLarge");
    }
}
