//! Parses `Range` (RFC 9110, section 14). S3 serves a single byte range. Like AWS, Cairn ignores multiple ranges, other units and
//! invalid syntax, and rejects a range that starts past the end.

use std::ops::Range;

/// A byte range as the client requested it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RangeRequest {
    /// The first and last offsets, inclusive. Without a last offset, the range extends to the end.
    From(u64, Option<u64>),
    /// A suffix of this length.
    Last(u64),
}

/// The range lies outside the object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NotSatisfiable;

impl RangeRequest {
    /// Parses a `Range` header. Returns `None` if the header must be ignored.
    #[must_use]
    pub fn parse(value: &[u8]) -> Option<Self> {
        let (unit, rest) = std::str::from_utf8(value).ok()?.split_once('=')?;
        if !unit.eq_ignore_ascii_case("bytes") {
            return None;
        }
        let (first, last) = rest.split_once('-')?;
        match (first, last) {
            ("", last) => number(last).map(Self::Last),
            (first, "") => number(first).map(|first| Self::From(first, None)),
            (first, last) => {
                let first = number(first)?;
                let last = number(last)?;
                (first <= last).then_some(Self::From(first, Some(last)))
            }
        }
    }

    /// Resolves the range for an object of `length` bytes. A suffix of an empty object is empty and not an error, as on AWS.
    pub fn resolve(self, length: u64) -> Result<Range<u64>, NotSatisfiable> {
        match self {
            Self::From(first, last) if first < length => {
                Ok(first..last.map_or(length, |last| last.saturating_add(1).min(length)))
            }
            Self::Last(count) if count > 0 => Ok(length.saturating_sub(count)..length),
            _ => Err(NotSatisfiable),
        }
    }
}

/// Parses decimal digits, saturating at `u64::MAX`.
fn number(text: &str) -> Option<u64> {
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| text.parse().unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn one_range_is_served() {
        let resolve = |text: &str, length| RangeRequest::parse(text.as_bytes()).map(|range| range.resolve(length));
        assert_eq!(resolve("bytes=0-0", 10), Some(Ok(0..1)));
        assert_eq!(resolve("bytes=2-4", 10), Some(Ok(2..5)));
        assert_eq!(resolve("Bytes=2-", 10), Some(Ok(2..10)));
        assert_eq!(resolve("bytes=2-100", 10), Some(Ok(2..10)));
        assert_eq!(resolve("bytes=2-99999999999999999999999", 10), Some(Ok(2..10)));
        assert_eq!(resolve("bytes=-3", 10), Some(Ok(7..10)));
        assert_eq!(resolve("bytes=-30", 10), Some(Ok(0..10)));
        assert_eq!(resolve("bytes=10-", 10), Some(Err(NotSatisfiable)));
        assert_eq!(resolve("bytes=-0", 10), Some(Err(NotSatisfiable)));
        assert_eq!(resolve("bytes=0-", 0), Some(Err(NotSatisfiable)));
        assert_eq!(resolve("bytes=-1", 0), Some(Ok(0..0)));
        for ignored in [
            "",
            "bytes",
            "bytes=",
            "bytes=-",
            "bytes=5-2",
            "bytes=0-1,3-4",
            "items=0-1",
            "bytes=a-b",
            "bytes=+1-2",
            "bytes=0--1",
            "bytes= -1",
            "bytes=0 - 1",
        ] {
            assert_eq!(resolve(ignored, 10), None, "{ignored}");
        }
    }

    proptest! {
        #![proptest_config(cairn_testkit::seeds::properties())]

        #[test]
        fn a_resolved_range_lies_inside(text: Vec<u8>, first: u64, last: u64, length: u64) {
            for range in [RangeRequest::parse(&text), Some(RangeRequest::From(first, Some(last))), Some(RangeRequest::Last(last))].into_iter().flatten() {
                if let RangeRequest::From(first, Some(last)) = range && first > last { continue }
                if let Ok(range) = range.resolve(length) {
                    prop_assert!((range.start < range.end || length == 0) && range.end <= length);
                }
            }
        }
    }
}
