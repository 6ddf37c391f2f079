//! Fuzzing entry points, one for each parser of untrusted input. Each panics if a property that callers rely on is violated.
//! `cairn-fuzz` drives them, and the tests here run each with a few random inputs.

use std::sync::Arc;

use bytes::Bytes;
use cairn_store::api::{Bucket, BucketConfig, BucketConfigChange, CorsRule, LockConfiguration, RetentionPeriod, Tags};
use cairn_store::api::{ObjectOwnership, Quota, Versioning};
use cairn_store::requests::{Deletion, DeletionOutcome, Exchange, RequestRecord};
use cairn_types::records::LoggingRecord;
use cairn_types::{AccountId, BucketId, BucketName, TenantId, VersionId};

use crate::auth::{is_presigned, is_presigned_v2, parse_authorization_header, parse_presigned_query, parse_presigned_v2};
use crate::body::chunked::{ChunkedDecoder, Event, Framing, TRAILER_LINES_MAX};
use crate::form::multipart::{FileEvent, FormDecoder, FormError, FormHead, boundary_of};
use crate::form::policy::{Fields, Policy};
use crate::http::proxy_protocol::{self, Parsed};
use crate::http::query::{PARAMETERS_MAX, Query};
use crate::http::range::RangeRequest;
use crate::http::target::{bucket_of_host, parse_copy_source, parse_target};
use crate::operation::bucket_logging;
use crate::operation::{
    TagTarget, parse_configuration, parse_cors, parse_delete, parse_legal_hold, parse_lock_configuration, parse_part_list,
    parse_public_access_block, parse_retention, parse_tagging, parse_tagging_header, parse_versioning,
};
use crate::text::{base64, date, encoded_word, percent};

/// Fuzzes the `Authorization` header.
pub fn fuzz_authorization_header(data: &[u8]) {
    if let Ok(header) = parse_authorization_header(data) {
        assert!(!header.scope.access_key_id.is_empty() && !header.signed_headers.is_empty());
        let _ = crate::auth::CredentialLocation::Header.check_scope(&header.scope);
    }
}

/// Fuzzes the PROXY protocol header. It is bounded, and the parser asks for no byte that follows it, however the bytes arrive.
pub fn fuzz_proxy_header(data: &[u8]) {
    let read = |piece_max: usize| {
        let mut length = 0;
        loop {
            match proxy_protocol::parse(data.get(..length)?).ok()? {
                Parsed::Lacks(bytes) => {
                    assert!(bytes > 0 && length + bytes <= proxy_protocol::HEADER_BYTES_MAX);
                    length += bytes.min(piece_max);
                }
                Parsed::Complete(client) => return Some((length, client)),
            }
        }
    };
    let header = read(usize::MAX);
    assert_eq!(header, read(1));
    if let Some((length, _)) = header {
        let end = match data {
            [b'P', ..] => data.iter().position(|byte| *byte == b'\n').map(|at| at + 1),
            _ => data.get(14..16).map(|field| 16 + usize::from(field[0]) * 256 + usize::from(field[1])),
        };
        assert_eq!(Some(length), end);
    }
}

/// Fuzzes the query of a presigned URL, in both signature versions.
pub fn fuzz_presigned_query(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    let Ok(query) = Query::parse(text) else { return };
    assert!(query.iter().count() <= PARAMETERS_MAX);
    if let Ok(presigned) = parse_presigned_query(&query) {
        assert!(is_presigned(&query));
        let _ = presigned.check_time(presigned.timestamp);
    }
    if is_presigned_v2(&query)
        && let Ok(presigned) = parse_presigned_v2(&query)
    {
        let _ = presigned.check_time(0);
    }
}

/// Fuzzes the parameters of an STS request, a web identity token and an issuer's key set.
pub fn fuzz_sts(data: &[u8]) {
    crate::sts::fuzz(data);
}

/// Fuzzes an `aws-chunked` body. The first bytes select the framing, the length and the read size.
///
/// The result must not depend on the read size, and the decoder must not yield more than the declared length.
pub fn fuzz_aws_chunked(data: &[u8]) {
    let Some(([flags, length_low, length_high, piece], body)) = data.split_first_chunk::<4>() else { return };
    let framing = Framing { signed: flags & 1 == 1, trailer: flags & 2 == 2 };
    let length = u64::from(*length_low) | u64::from(*length_high) << 8;
    let whole = decode(framing, length, body, body.len().max(1));
    assert_eq!(whole, decode(framing, length, body, usize::from(*piece).max(1)));
}

fn decode(framing: Framing, length: u64, body: &[u8], piece: usize) -> Option<(u64, bool)> {
    let mut decoder = ChunkedDecoder::new(framing, length);
    let mut received = 0;
    for piece in body.chunks(piece) {
        let mut input = Bytes::copy_from_slice(piece);
        while let Some(event) = decoder.decode(&mut input).ok()? {
            match event {
                Event::Data(data) => received += data.len() as u64,
                Event::ChunkEnd(signature) => assert_eq!(signature.is_some(), framing.signed),
                Event::End(trailer) => assert!(received == length && trailer.fields.len() <= TRAILER_LINES_MAX),
            }
            assert!(received <= length);
        }
    }
    Some((received, decoder.is_done()))
}

/// Fuzzes the XML request bodies.
pub fn fuzz_xml_bodies(data: &[u8]) {
    if let Ok(request) = parse_delete(data) {
        assert!((1..=1000).contains(&request.targets.len()));
    }
    if let Ok(parts) = parse_part_list(data) {
        assert!(!parts.is_empty() && parts.is_sorted_by(|a, b| a.part_number < b.part_number));
    }
    if let Ok(configuration) = parse_configuration(data) {
        assert_are_tags(&configuration.tags, 50);
    }
    let _ = parse_public_access_block(data);
    let _ = crate::operation::parse_ownership_controls(data);
    let _ = crate::operation::parse_acl(data);
    let _ = (parse_retention(data), parse_legal_hold(data));
    if let Ok(LockConfiguration { default_retention: Some(default) }) = parse_lock_configuration(data) {
        assert!((1..=RetentionPeriod::DAYS_MAX).contains(&default.period.days()));
    }
    let _ = parse_versioning(data);
    for kind in crate::operation::ConfigDocument::ALL {
        if let Ok(imported) = crate::xml::import::Imported::read(&kind.schema, &String::from_utf8_lossy(data)) {
            let _ = (kind.parse)(&imported);
        }
    }
    let _ = crate::operation::parse_encryption(data);
    if let Ok(lifecycle) = crate::operation::parse_lifecycle(data) {
        let written = crate::operation::write_lifecycle(&lifecycle).finish();
        assert_eq!(crate::operation::parse_lifecycle(&written).ok(), Some(lifecycle));
    }
    if let Ok(logging) = bucket_logging::parse(data) {
        assert_eq!(bucket_logging::parse(&bucket_logging::write(logging.as_ref()).finish()).ok(), Some(logging));
    }
    // XML cannot express NUL, which the reader accepts in raw text.
    if let Ok(website) = crate::operation::parse_website(data)
        && !data.contains(&0)
    {
        crate::operation::assert_website_round_trips(&website);
    }
    if let Ok(cors) = parse_cors(data) {
        assert!((1..=100).contains(&cors.rules.len()));
        let has_all = |rule: &CorsRule| !rule.allowed_origins.is_empty() && !rule.allowed_methods.is_empty();
        assert!(cors.rules.iter().all(has_all));
    }
    for (of, count_max) in [(TagTarget::Object, 10), (TagTarget::Bucket, 50)] {
        if let Ok(tags) = parse_tagging(data, of) {
            assert_are_tags(&tags, count_max);
        }
    }
}

/// Fuzzes `x-amz-tagging`. Parsed tags must round-trip.
pub fn fuzz_tagging_header(data: &[u8]) {
    if let Ok(tags) = parse_tagging_header(data) {
        assert_are_tags(&tags, 10);
        let encode = |text: &str| percent::encode(text, false).into_owned();
        let again: Vec<String> = tags.iter().map(|(key, value)| format!("{}={}", encode(key), encode(value))).collect();
        assert_eq!(parse_tagging_header(again.join("&").as_bytes()).ok(), Some(tags));
    }
}

fn assert_are_tags(tags: &Tags, count_max: usize) {
    assert!(tags.len() <= count_max);
    assert!(tags.is_sorted_by(|one, other| one.0 < other.0), "in order, and each once");
    let is_bounded = |(key, value): &(String, String)| (1..=128).contains(&key.chars().count()) && value.chars().count() <= 256;
    assert!(tags.iter().all(is_bounded));
}

/// Fuzzes a POST Object form. The first byte is the read size and the first line is the `Content-Type`.
///
/// The result must not depend on the read size, and must not be longer than the input.
pub fn fuzz_form(data: &[u8]) {
    let Some((piece, rest)) = data.split_first() else { return };
    let line = rest.iter().position(|byte| *byte == b'\n').unwrap_or(rest.len());
    let (content_type, form) = rest.split_at(line);
    let Some(Ok(boundary)) = std::str::from_utf8(content_type).ok().and_then(boundary_of) else { return };
    let form = form.get(1..).unwrap_or_default();
    let whole = read_form(&boundary, form, form.len());
    assert_eq!(whole, read_form(&boundary, form, usize::from(*piece)));
    if let Ok(Some((head, file))) = whole {
        let fields: usize = head.fields.iter().map(|(name, value)| name.chars().count() + value.chars().count()).sum();
        assert!(fields + head.file_name.chars().count() + file <= form.len());
    }
}

/// Returns the form's fields and the length of its file.
fn read_form(boundary: &str, form: &[u8], piece: usize) -> Result<Option<(FormHead, usize)>, FormError> {
    let mut decoder = FormDecoder::new(boundary, 1024);
    let mut pieces = form.chunks(piece.max(1)).map(Bytes::copy_from_slice);
    let head = loop {
        let Some(piece) = pieces.next() else { return Ok(None) };
        if let Some(head) = decoder.head(piece)? {
            break head;
        }
    };
    let mut length = 0;
    loop {
        match decoder.file()? {
            FileEvent::Data(bytes) => length += bytes.len(),
            FileEvent::End => return Ok(Some((head, length))),
            FileEvent::NeedsMore => match pieces.next() {
                Some(piece) => decoder.push(piece),
                None => return Ok(None),
            },
        }
    }
}

/// Fuzzes a POST policy, given as JSON. A field that the policy does not mention must never be allowed.
pub fn fuzz_policy(data: &[u8]) {
    struct Extra;
    impl Fields for Extra {
        fn value(&self, _: &str) -> Option<&str> {
            None
        }

        fn names(&self) -> Vec<&str> {
            vec!["\u{0}"]
        }
    }
    let _ = std::str::from_utf8(data).map(Policy::parse);
    if let Ok(policy) = Policy::parse(&base64::encode(data)) {
        let mentions_field = data.windows(5).any(|window| window == b"u0000");
        assert!(mentions_field || policy.check(&Extra, "bucket", 0).is_err());
    }
}

/// Fuzzes `Range` and `x-amz-copy-source-range`. The first eight bytes are the object's length.
pub fn fuzz_range_header(data: &[u8]) {
    let Some((length, text)) = data.split_first_chunk::<8>() else { return };
    let length = u64::from_be_bytes(*length);
    if let Some(Ok(range)) = RangeRequest::parse(text).map(|range| range.resolve(length)) {
        assert!(range.end <= length && (range.start < range.end || length == 0));
    }
}

/// Fuzzes `x-amz-copy-source`.
pub fn fuzz_copy_source(data: &[u8]) {
    if let Ok(source) = parse_copy_source(data) {
        assert!(!source.bucket.is_empty() && source.key.as_bytes().len() <= 1024);
    }
}

/// Fuzzes a host and a path, separated by a newline. A parsed key must round-trip.
pub fn fuzz_target(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    let (host, path) = text.split_once('\n').unwrap_or(("", text));
    let virtual_bucket = bucket_of_host(host, &["s3.example".to_owned()]);
    let Ok(target) = parse_target(virtual_bucket, path) else { return };
    if let Some(key) = target.key {
        let again = parse_target(Some("b".to_owned()), &format!("/{}", percent::encode(key.as_str(), true)));
        assert_eq!(again.ok().and_then(|target| target.key), Some(key));
    }
}

/// Fuzzes all date formats. A parsed date must round-trip.
pub fn fuzz_date(data: &[u8]) {
    if let Some(seconds) = date::parse_compact(data) {
        assert_eq!(date::compact(seconds), data);
    }
    let Ok(text) = std::str::from_utf8(data) else { return };
    if let Some(seconds) = date::parse_mail(text) {
        assert_eq!(date::parse_http(&String::from_utf8_lossy(&date::http(seconds))), Some(seconds));
    }
    if let Some(milliseconds) = date::parse_iso8601(text) {
        assert_eq!(date::parse_iso8601(&String::from_utf8_lossy(&date::iso8601(milliseconds))), Some(milliseconds));
    }
}

/// Fuzzes a user metadata value. Its encoding must be a valid header value, so that it cannot inject a header.
pub fn fuzz_metadata_value(data: &[u8]) {
    let shown = encoded_word::show(&Bytes::copy_from_slice(data));
    assert!(http::HeaderValue::from_bytes(&shown).is_ok_and(|value| value.to_str().is_ok()));
}

/// Fuzzes Base64. Each value must have exactly one valid encoding.
pub fn fuzz_base64(data: &[u8]) {
    assert_eq!(base64::decode(base64::encode(data).as_bytes()).as_deref(), Some(data));
    if let Some(bytes) = base64::decode(data) {
        assert_eq!(base64::encode(&bytes).as_bytes(), data);
    }
}

/// A bucket that has server access logs.
pub(crate) fn logged_bucket(id: u64) -> Arc<Bucket> {
    let name = |text: &str| text.parse::<BucketName>().unwrap_or_else(|error| unreachable!("{error}"));
    let logging = LoggingRecord { target: name("logs"), target_id: BucketId(0), prefix: String::new(), key_format: None };
    let mut config = BucketConfig::default();
    config.apply(BucketConfigChange::put(&logging));
    Arc::new(Bucket {
        id: BucketId(id),
        tenant: TenantId(1),
        name: name("source"),
        owner: AccountId([0; 32]),
        owner_name: "a".into(),
        created_ms: 0,
        versioning: Versioning::Unversioned,
        config,
        public_access_block: None,
        revision: 1,
        object_ownership: ObjectOwnership::Undefined,
        lock: None,
        quota: Quota::default(),
    })
}

/// Fuzzes the texts that a client can put into a server access log. None may add a line or a field, or a control character.
pub fn fuzz_log_lines(data: &[u8]) {
    let text = String::from_utf8_lossy(data).into_owned();
    let some = || Some(text.clone());
    let version_id = VersionId::parse_any(&text);
    let exchange = Exchange {
        method: text.clone(),
        target: text.clone(),
        host: some(),
        user_agent: some(),
        referer: some(),
        ..Exchange::default()
    };
    let deletions = vec![Deletion { key: text.clone(), version_id, outcome: DeletionOutcome::Unknown }];
    let bulk = RequestRecord { exchange: Some(exchange), version_id, deletions, ..RequestRecord::default() };
    for (record, count) in [(RequestRecord { key: some(), ..bulk.clone() }, 1), (bulk, 2)] {
        let all = crate::server_log::line::of_request(&record, &logged_bucket(1)).map(|lines| lines.text).concat();
        let all = String::from_utf8_lossy(&all);
        assert_eq!(all.matches('\n').count(), count);
        for line in all.split_terminator('\n') {
            assert!(line.bytes().all(|byte| (b' '..=b'~').contains(&byte) && byte != b'\\'), "{line}");
            // The time has a space, and three fields have quotes.
            let words: Vec<usize> = line.split('"').step_by(2).map(|plain| plain.split(' ').count()).collect();
            assert_eq!(words, [10, 8, 2, 11], "{line}");
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn run_all(data: &[u8]) {
        fuzz_authorization_header(data);
        fuzz_presigned_query(data);
        fuzz_aws_chunked(data);
        fuzz_xml_bodies(data);
        fuzz_tagging_header(data);
        fuzz_form(data);
        fuzz_policy(data);
        fuzz_range_header(data);
        fuzz_copy_source(data);
        fuzz_target(data);
        fuzz_date(data);
        fuzz_metadata_value(data);
        fuzz_base64(data);
        fuzz_log_lines(data);
    }

    proptest! {
        #![proptest_config(cairn_testkit::seeds::properties())]

        #[test]
        fn properties_hold_for_any_bytes(data: Vec<u8>) {
            run_all(&data);
        }

        #[test]
        fn properties_hold_for_nearly_valid_input(
            text in "(bytes=|[0-9-]{1,3}|/|%[0-9A-F]{2}|\\?versionId=|\r\n|<Delete>|</Delete>|<Object>|</Object>|<Key>a</Key>|X-Amz-Algorithm=|&|=|\n|[a-z.]{1,4}){0,20}"
        ) {
            run_all(text.as_bytes());
        }
    }
}
