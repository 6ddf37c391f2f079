//! Conditional requests: read preconditions in the order of RFC 9110, section 13, and S3's write preconditions.

use cairn_store::api::WriteCondition;
use cairn_types::ETag;
use http::header::{
    HeaderMap, HeaderName, HeaderValue, IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH, IF_RANGE, IF_UNMODIFIED_SINCE,
};

use crate::error::{S3Error, S3Result, code};
use crate::feature;
use crate::http::headers::FindHeader as _;
use crate::text::date;

/// The size that an object must have to be deleted.
pub const IF_MATCH_SIZE: &str = "x-amz-if-match-size";
/// The modification time that an object must have to be deleted.
pub const IF_MATCH_TIME: &str = "x-amz-if-match-last-modified-time";

/// The result of evaluating the preconditions of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PreconditionResult {
    /// Serve the object.
    Proceed,
    /// 304: the client's copy is current.
    NotModified,
    /// 412: the named header's condition failed.
    PreconditionFailed(&'static str),
}

/// The names of the four precondition headers. A copy uses different names for its source.
#[derive(Debug, Clone, Copy)]
pub struct ConditionHeaders {
    /// `If-Match`.
    pub if_match: &'static str,
    /// `If-None-Match`.
    pub if_none_match: &'static str,
    /// `If-Modified-Since`.
    pub if_modified_since: &'static str,
    /// `If-Unmodified-Since`.
    pub if_unmodified_since: &'static str,
}

/// The precondition headers of a read.
pub const READ_CONDITIONS: ConditionHeaders = ConditionHeaders {
    if_match: "If-Match",
    if_none_match: "If-None-Match",
    if_modified_since: "If-Modified-Since",
    if_unmodified_since: "If-Unmodified-Since",
};

/// The precondition headers of a copy source, spelled as in AWS's errors.
pub const COPY_SOURCE_CONDITIONS: ConditionHeaders = ConditionHeaders {
    if_match: "x-amz-copy-source-If-Match",
    if_none_match: "x-amz-copy-source-If-None-Match",
    if_modified_since: "x-amz-copy-source-If-Modified-Since",
    if_unmodified_since: "x-amz-copy-source-If-Unmodified-Since",
};

/// Evaluates the preconditions of a read (RFC 9110, section 13.2.2). `last_modified` and `now` are in Unix seconds.
///
/// `If-Match` overrides `If-Unmodified-Since`, and `If-None-Match` overrides `If-Modified-Since`. Invalid dates are ignored. So
/// is an `If-Modified-Since` in the future, as on AWS: a client with a fast clock would otherwise miss changes.
#[must_use]
pub fn evaluate_read(
    headers: &HeaderMap,
    names: &ConditionHeaders,
    etag: ETag,
    last_modified: u64,
    now: u64,
) -> PreconditionResult {
    let timestamp = |name: &str| headers.find(name).and_then(|value| date::parse_http(value.to_str().ok()?.trim()));
    if headers.has(names.if_match) {
        if !any_tag_matches(headers, names.if_match, etag) {
            return PreconditionResult::PreconditionFailed(names.if_match);
        }
    } else if timestamp(names.if_unmodified_since).is_some_and(|timestamp| last_modified > timestamp) {
        return PreconditionResult::PreconditionFailed(names.if_unmodified_since);
    }
    if headers.has(names.if_none_match) {
        if any_tag_matches(headers, names.if_none_match, etag) {
            return PreconditionResult::NotModified;
        }
    } else if timestamp(names.if_modified_since).is_some_and(|timestamp| (last_modified..=now).contains(&timestamp)) {
        return PreconditionResult::NotModified;
    }
    PreconditionResult::Proceed
}

/// Whether `Range` applies: `If-Range` is absent or still matches the object (RFC 9110, section 13.1.5).
#[must_use]
pub fn range_applies(headers: &HeaderMap, etag: ETag, last_modified: u64) -> bool {
    let Some(value) = headers.get(IF_RANGE) else { return true };
    let Ok(text) = value.to_str() else { return false };
    let text = text.trim();
    match date::parse_http(text) {
        Some(timestamp) => timestamp == last_modified,
        // `If-Range` requires a strong comparison. Cairn's ETags are strong.
        None => !text.starts_with("W/") && tag_matches(text, etag),
    }
}

/// Whether any ETag in the header's list matches. `*` matches every ETag.
fn any_tag_matches(headers: &HeaderMap, name: &str, etag: ETag) -> bool {
    let mut values = headers.get_all(name).iter();
    values.any(|value| value.to_str().is_ok_and(|text| text.split(',').any(|tag| tag_matches(tag, etag))))
}

fn tag_matches(text: &str, etag: ETag) -> bool {
    let text = text.trim();
    text == "*" || ETag::parse(unquote(text)) == Some(etag)
}

/// Removes the weak prefix and the quotes. AWS accepts ETags with or without quotes.
fn unquote(text: &str) -> &str {
    let text = text.trim();
    let text = text.strip_prefix("W/").unwrap_or(text);
    text.strip_prefix('"').and_then(|text| text.strip_suffix('"')).unwrap_or(text)
}

/// Parses an ETag from XML or a header, with or without quotes.
#[must_use]
pub fn parse_etag(text: &str) -> Option<ETag> {
    ETag::parse(unquote(text))
}

/// Parses the precondition of a write: `If-Match` or `If-None-Match`, with ETags or `*` (AWS, "Add preconditions to S3 operations
/// with conditional requests"). Other preconditions and combinations are rejected, never ignored.
pub fn write_condition(headers: &HeaderMap) -> S3Result<WriteCondition> {
    for unsupported in [IF_MODIFIED_SINCE, IF_UNMODIFIED_SINCE] {
        if headers.contains_key(&unsupported) {
            return Err(S3Error::header_not_implemented(unsupported.as_str(), &feature::OTHER_CONDITIONS));
        }
    }
    match (single(headers, &IF_MATCH)?, single(headers, &IF_NONE_MATCH)?) {
        (None, None) => Ok(WriteCondition::None),
        (Some(value), None) => Ok(if_match_condition(value)),
        (None, Some(value)) => if_none_match_condition(value),
        (Some(_), Some(_)) => Err(S3Error::header_not_implemented("If-Match,If-None-Match", &feature::OTHER_CONDITIONS)
            .field("additionalMessage", "Multiple conditional request headers present in the request")),
    }
}

fn if_match_condition(value: &HeaderValue) -> WriteCondition {
    match value.to_str().map(str::trim) {
        // AWS accepts `*` only on deletes. Cairn gives it the same meaning on writes.
        Ok("*") => WriteCondition::Present,
        // A value that is not a valid ETag matches nothing.
        Ok(text) => WriteCondition::Matches(text.split(',').filter_map(parse_etag).collect()),
        Err(_) => WriteCondition::Matches(Vec::new()),
    }
}

/// AWS accepts only `*`. Cairn also accepts ETags, as RFC 9110 and Ceph do.
fn if_none_match_condition(value: &HeaderValue) -> S3Result<WriteCondition> {
    let text = value.to_str().unwrap_or_default().trim();
    if text.is_empty() {
        return Err(S3Error::header_not_implemented("If-None-Match", &feature::OTHER_CONDITIONS)
            .field("additionalMessage", "We don't accept the provided value of If-None-Match header for this API"));
    }
    // Some clients quote `*`. Reading that as an ETag would let the write overwrite.
    if text.split(',').any(|tag| unquote(tag) == "*") {
        return Ok(WriteCondition::Absent);
    }
    Ok(WriteCondition::DiffersFrom(text.split(',').filter_map(parse_etag).collect()))
}

/// Parses the precondition of `DeleteObject`: any combination of `If-Match`, size and time.
pub fn delete_condition(headers: &HeaderMap) -> S3Result<WriteCondition> {
    if headers.contains_key(IF_NONE_MATCH) {
        return Err(S3Error::header_not_implemented("If-None-Match", &feature::OTHER_CONDITIONS));
    }
    let mut condition = write_condition(headers)?;
    if let Some(value) = single(headers, &HeaderName::from_static(IF_MATCH_SIZE))? {
        condition = condition.and(size_condition(IF_MATCH_SIZE, &String::from_utf8_lossy(value.as_bytes()))?);
    }
    if let Some(value) = single(headers, &HeaderName::from_static(IF_MATCH_TIME))? {
        condition = condition.and(time_condition(IF_MATCH_TIME, &String::from_utf8_lossy(value.as_bytes()))?);
    }
    Ok(condition)
}

/// Parses the size precondition in the header or element `name`.
pub fn size_condition(name: &'static str, text: &str) -> S3Result<WriteCondition> {
    let size = text.trim().parse().map_err(|_| S3Error::invalid_argument(name, text, "The size must be a number of bytes."))?;
    Ok(WriteCondition::Size(size))
}

/// Parses the time precondition in the header or element `name`. SDKs send an HTTP date, and listings show ISO 8601.
pub fn time_condition(name: &'static str, text: &str) -> S3Result<WriteCondition> {
    let second = date::parse_mail(text.trim()).or_else(|| Some(date::parse_iso8601(text.trim())? / 1000));
    let invalid = || S3Error::invalid_argument(name, text, "The time must be an HTTP date or an ISO 8601 timestamp.");
    second.map(WriteCondition::ModifiedAt).ok_or_else(invalid)
}

/// Names the preconditions of a write or delete that failed. The store does not report which of several was false.
#[must_use]
pub fn write_condition_names(headers: &HeaderMap) -> String {
    let names = ["If-Match", "If-None-Match", IF_MATCH_SIZE, IF_MATCH_TIME];
    names.into_iter().filter(|name| headers.has(name)).collect::<Vec<_>>().join(",")
}

/// Returns a precondition header, which must not be repeated.
fn single<'a>(headers: &'a HeaderMap, name: &HeaderName) -> S3Result<Option<&'a HeaderValue>> {
    let mut values = headers.get_all(name).iter();
    match (values.next(), values.next()) {
        (value, None) => Ok(value),
        _ => Err(S3Error::header_not_implemented(name.as_str(), &feature::OTHER_CONDITIONS)),
    }
}

/// Returns `PreconditionFailed` for the named condition.
#[must_use]
pub fn precondition_failed(condition: &str) -> S3Error {
    S3Error::new(&code::PRECONDITION_FAILED).field("Condition", condition)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOON: u64 = 784_111_777;
    const TAG: ETag = ETag { digest: [0xab; 16], part_count: 0 };

    fn headers(pairs: &[(&'static str, String)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.append(*name, HeaderValue::from_str(value).unwrap());
        }
        headers
    }

    fn at(seconds: u64) -> String {
        String::from_utf8(date::http(seconds).to_vec()).unwrap()
    }

    fn read(pairs: &[(&'static str, String)]) -> PreconditionResult {
        evaluate_read(&headers(pairs), &READ_CONDITIONS, TAG, NOON, NOON + 60)
    }

    #[test]
    fn reads_follow_the_standards_precedence() {
        let tag = || format!("\"{TAG}\"");
        let other = || "\"00000000000000000000000000000000\"".to_owned();
        let failed = |name| PreconditionResult::PreconditionFailed(name);
        assert_eq!(read(&[]), PreconditionResult::Proceed);
        assert_eq!(read(&[("if-match", tag())]), PreconditionResult::Proceed);
        assert_eq!(read(&[("if-match", TAG.to_string())]), PreconditionResult::Proceed);
        assert_eq!(read(&[("if-match", format!("{}, W/{}", other(), tag()))]), PreconditionResult::Proceed);
        assert_eq!(read(&[("if-match", other())]), failed("If-Match"));
        assert_eq!(read(&[("if-match", "*".into())]), PreconditionResult::Proceed);
        assert_eq!(read(&[("if-none-match", tag())]), PreconditionResult::NotModified);
        assert_eq!(read(&[("if-none-match", "*".into())]), PreconditionResult::NotModified);
        assert_eq!(read(&[("if-none-match", other())]), PreconditionResult::Proceed);
        assert_eq!(read(&[("if-modified-since", at(NOON))]), PreconditionResult::NotModified);
        assert_eq!(read(&[("if-modified-since", at(NOON - 1))]), PreconditionResult::Proceed);
        assert_eq!(read(&[("if-modified-since", at(NOON + 60))]), PreconditionResult::NotModified);
        assert_eq!(read(&[("if-modified-since", at(NOON + 61))]), PreconditionResult::Proceed);
        assert_eq!(read(&[("if-unmodified-since", at(NOON))]), PreconditionResult::Proceed);
        assert_eq!(read(&[("if-unmodified-since", at(NOON - 1))]), failed("If-Unmodified-Since"));
        assert_eq!(read(&[("if-unmodified-since", "never".into())]), PreconditionResult::Proceed);
        // An ETag condition overrides the corresponding date condition.
        assert_eq!(read(&[("if-match", tag()), ("if-unmodified-since", at(NOON - 1))]), PreconditionResult::Proceed);
        assert_eq!(read(&[("if-none-match", other()), ("if-modified-since", at(NOON))]), PreconditionResult::Proceed);
        assert_eq!(read(&[("if-match", other()), ("if-none-match", tag())]), failed("If-Match"));
    }

    #[test]
    fn if_range_needs_the_same_object() {
        let applies = |value: String| range_applies(&headers(&[("if-range", value)]), TAG, NOON);
        assert!(range_applies(&HeaderMap::new(), TAG, NOON));
        assert!(applies(format!("\"{TAG}\"")));
        assert!(!applies(format!("W/\"{TAG}\"")));
        assert!(!applies("\"x\"".into()));
        assert!(applies(at(NOON)));
        assert!(!applies(at(NOON + 1)));
    }

    #[test]
    fn write_preconditions_match_aws() {
        let write = |pairs: &[(&'static str, String)]| write_condition(&headers(pairs));
        assert_eq!(write(&[]).unwrap(), WriteCondition::None);
        assert_eq!(write(&[("if-none-match", "*".into())]).unwrap(), WriteCondition::Absent);
        assert_eq!(write(&[("if-match", "*".into())]).unwrap(), WriteCondition::Present);
        assert_eq!(write(&[("if-match", format!("\"{TAG}\""))]).unwrap(), WriteCondition::Matches(vec![TAG]));
        assert_eq!(write(&[("if-match", "\"x\"".into())]).unwrap(), WriteCondition::Matches(Vec::new()));
        assert_eq!(write(&[("if-none-match", format!("\"{TAG}\""))]).unwrap(), WriteCondition::DiffersFrom(vec![TAG]));
        for refused in [
            &[("if-none-match", String::new())][..],
            &[("if-none-match", "*".into()), ("if-match", "*".into())],
            &[("if-match", "*".into()), ("if-match", "*".into())],
            &[("if-modified-since", at(NOON))],
        ] {
            assert_eq!(write(refused).unwrap_err().code().name, "NotImplemented");
        }
    }
}
