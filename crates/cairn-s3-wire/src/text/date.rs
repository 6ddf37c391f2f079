//! S3's date formats: RFC 9110 (`Last-Modified`), ISO 8601 with milliseconds (XML) and compact ISO 8601 (Signature Version 4).
//!
//! `jiff` does the calendar arithmetic. The fixed-width formats are written into arrays here, because a listing formats a
//! thousand dates and must not allocate for each.

use jiff::SignedDuration;
use jiff::civil::DateTime;

/// The Unix epoch. This module uses civil times in UTC, because `jiff::Timestamp` ends before 9999-12-31, a common retention
/// date.
const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
/// 9999-12-31T23:59:59Z, the last second that these formats can express.
const SECONDS_MAX: u64 = 253_402_300_799;

/// Converts Unix seconds to calendar fields, saturating at the end of the year 9999.
fn to_civil(seconds: u64) -> DateTime {
    EPOCH.saturating_add(SignedDuration::from_secs(seconds.min(SECONDS_MAX).cast_signed()))
}

/// Writes `value` into `out[at..at + digits]` as a zero-padded decimal number.
fn write_digits(out: &mut [u8], at: usize, digits: usize, value: impl Into<i16>) {
    let mut value = value.into().unsigned_abs();
    for index in (at..at + digits).rev() {
        if let Some(byte) = out.get_mut(index) {
            *byte = b'0' + (value % 10) as u8;
        }
        value /= 10;
    }
}

fn month_name(civil: DateTime) -> &'static [u8; 3] {
    const MONTHS: [&[u8; 3]; 12] =
        [b"Jan", b"Feb", b"Mar", b"Apr", b"May", b"Jun", b"Jul", b"Aug", b"Sep", b"Oct", b"Nov", b"Dec"];
    MONTHS[usize::from(civil.month().unsigned_abs()) - 1]
}

/// Formats Unix seconds as an HTTP date: `Sun, 06 Nov 1994 08:49:37 GMT`.
#[must_use]
pub fn http(seconds: u64) -> [u8; 29] {
    const WEEKDAYS: [&[u8; 3]; 7] = [b"Sun", b"Mon", b"Tue", b"Wed", b"Thu", b"Fri", b"Sat"];
    let civil = to_civil(seconds);
    let mut out = *b"Sun, 00 Jan 0000 00:00:00 GMT";
    out[..3].copy_from_slice(WEEKDAYS[civil.weekday() as usize % 7]);
    write_digits(&mut out, 5, 2, civil.day());
    out[8..11].copy_from_slice(month_name(civil));
    write_digits(&mut out, 12, 4, civil.year());
    write_digits(&mut out, 17, 2, civil.hour());
    write_digits(&mut out, 20, 2, civil.minute());
    write_digits(&mut out, 23, 2, civil.second());
    out
}

/// Formats Unix seconds as in a server access log: `[06/Nov/1994:08:49:37 +0000]`.
#[must_use]
pub fn common_log(seconds: u64) -> [u8; 28] {
    let civil = to_civil(seconds);
    let mut out = *b"[00/Jan/0000:00:00:00 +0000]";
    write_digits(&mut out, 1, 2, civil.day());
    out[4..7].copy_from_slice(month_name(civil));
    write_digits(&mut out, 8, 4, civil.year());
    write_digits(&mut out, 13, 2, civil.hour());
    write_digits(&mut out, 16, 2, civil.minute());
    write_digits(&mut out, 19, 2, civil.second());
    out
}

/// Formats Unix milliseconds as `2013-05-24T00:00:00.000Z`.
#[must_use]
pub fn iso8601(milliseconds: u64) -> [u8; 24] {
    let civil = to_civil(milliseconds / 1000);
    let mut out = *b"0000-00-00T00:00:00.000Z";
    write_digits(&mut out, 0, 4, civil.year());
    write_digits(&mut out, 5, 2, civil.month());
    write_digits(&mut out, 8, 2, civil.day());
    write_digits(&mut out, 11, 2, civil.hour());
    write_digits(&mut out, 14, 2, civil.minute());
    write_digits(&mut out, 17, 2, civil.second());
    write_digits(&mut out, 20, 3, (milliseconds % 1000) as i16);
    out
}

/// Like [`iso8601`], as a string.
#[must_use]
pub fn iso8601_string(milliseconds: u64) -> String {
    String::from_utf8_lossy(&iso8601(milliseconds)).into_owned()
}

/// Like [`iso8601`], truncated to whole seconds. Listings must agree with `Last-Modified`, because tools compare the two (`aws s3
/// sync --exact-timestamps`).
#[must_use]
#[inline]
pub fn iso8601_whole_seconds(milliseconds: u64) -> [u8; 24] {
    iso8601(milliseconds - milliseconds % 1000)
}

/// Formats Unix seconds as `20130524T000000Z`. The first 8 bytes are the date of a credential scope.
#[must_use]
pub fn compact(seconds: u64) -> [u8; 16] {
    let civil = to_civil(seconds);
    let mut out = *b"00000000T000000Z";
    write_digits(&mut out, 0, 4, civil.year());
    write_digits(&mut out, 4, 2, civil.month());
    write_digits(&mut out, 6, 2, civil.day());
    write_digits(&mut out, 9, 2, civil.hour());
    write_digits(&mut out, 11, 2, civil.minute());
    write_digits(&mut out, 13, 2, civil.second());
    out
}

/// Parses the format of [`compact`] into Unix seconds.
#[must_use]
pub fn parse_compact(text: &[u8]) -> Option<u64> {
    let text: &[u8; 16] = text.try_into().ok()?;
    if text[8] != b'T' || text[15] != b'Z' {
        return None;
    }
    let field = |at: usize| i8::try_from(number(&text[at..at + 2])?).ok();
    let year = i16::try_from(number(&text[..4])?).ok()?;
    let civil = DateTime::new(year, field(4)?, field(6)?, field(9)?, field(11)?, field(13)?, 0).ok()?;
    civil.duration_since(EPOCH).as_secs().try_into().ok()
}

/// Parses an RFC 3339 timestamp into Unix milliseconds. The fraction is optional, and the zone is `Z` or an offset.
#[must_use]
pub fn parse_iso8601(text: &str) -> Option<u64> {
    let (local, offset_minutes) = split_offset(text)?;
    let (whole, fraction) = local.split_once('.').unwrap_or((local, "0"));
    let bytes = whole.as_bytes();
    let has_marks =
        [(4, b'-'), (7, b'-'), (10, b'T'), (13, b':'), (16, b':')].iter().all(|(at, mark)| bytes.get(*at) == Some(mark));
    let is_fraction_valid = !fraction.is_empty() && fraction.bytes().all(|byte| byte.is_ascii_digit());
    if bytes.len() != "YYYY-MM-DDThh:mm:ss".len() || !has_marks || !is_fraction_valid {
        return None;
    }
    let compact: String = whole.chars().filter(|character| !matches!(character, '-' | ':')).chain(['Z']).collect();
    let local_seconds = parse_compact(compact.as_bytes())?;
    let seconds = local_seconds.checked_add_signed(-offset_minutes * 60)?;
    // The fraction is padded with zeros, or truncated, to three digits.
    let thousandths = fraction.bytes().chain(*b"00").take(3).fold(0, |value, digit| value * 10 + u64::from(digit - b'0'));
    // An offset can push the time past the year 9999, which could not be formatted again.
    (seconds <= SECONDS_MAX).then_some(seconds * 1000 + thousandths)
}

/// Splits a timestamp into its local time and its offset from UTC in minutes, which is written as `Z`, `+HH:MM` or `-HH:MM`.
fn split_offset(text: &str) -> Option<(&str, i64)> {
    if let Some(local) = text.strip_suffix('Z') {
        return Some((local, 0));
    }
    let offset_start = text.len().checked_sub("+HH:MM".len())?;
    let (local, offset) = text.split_at_checked(offset_start)?;
    let &[sign, hour_tens, hour_ones, b':', minute_tens, minute_ones] = offset.as_bytes() else { return None };
    let minutes = number(&[hour_tens, hour_ones])? * 60 + number(&[minute_tens, minute_ones])?;
    let minutes = i64::try_from(minutes).ok()?;
    match sign {
        b'+' => Some((local, minutes)),
        b'-' => Some((local, -minutes)),
        _ => None,
    }
}

/// Parses any of the three HTTP date formats into Unix seconds. Returns `None` for dates before 1970.
#[must_use]
pub fn parse_http(text: &str) -> Option<u64> {
    httpdate::parse_http_date(text).ok()?.duration_since(std::time::UNIX_EPOCH).ok().map(|since| since.as_secs())
}

/// Like [`parse_http`], but also accepts UTC written as in RFC 5322, section 3.3. botocore writes the `Date` that it signs that
/// way.
#[must_use]
pub fn parse_mail(text: &str) -> Option<u64> {
    let zone = ["-0000", "+0000", "UTC"].into_iter().find_map(|zone| text.strip_suffix(zone));
    zone.map_or_else(|| parse_http(text), |text| parse_http(&format!("{text}GMT")))
}

fn number(digits: &[u8]) -> Option<u64> {
    let mut value = 0;
    for digit in digits {
        if !digit.is_ascii_digit() {
            return None;
        }
        value = value * 10 + u64::from(digit - b'0');
    }
    Some(value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn formats_and_parses_known_dates() {
        assert_eq!(&common_log(784_111_777), b"[06/Nov/1994:08:49:37 +0000]");
        assert_eq!(&http(784_111_777), b"Sun, 06 Nov 1994 08:49:37 GMT");
        assert_eq!(&iso8601(1_369_353_600_007), b"2013-05-24T00:00:00.007Z");
        assert_eq!(&iso8601_whole_seconds(1_369_353_600_999), b"2013-05-24T00:00:00.000Z");
        assert_eq!(&compact(1_369_353_600), b"20130524T000000Z");
        assert_eq!(parse_compact(b"20130524T000000Z"), Some(1_369_353_600));
        assert_eq!(&iso8601(253_402_300_799_999), b"9999-12-31T23:59:59.999Z");
        assert_eq!(&compact(951_782_400), b"20000229T000000Z");
        for bad in [
            "20130524T000000",
            "20130524t000000Z",
            "20130230T000000Z",
            "20131324T000000Z",
            "2013052xT000000Z",
            "20130524T240000Z",
            "19690101T000000Z",
        ] {
            assert_eq!(parse_compact(bad.as_bytes()), None, "{bad}");
        }
        assert_eq!(parse_http("Sunday, 06-Nov-94 08:49:37 GMT"), Some(784_111_777));
        assert_eq!(parse_http("yesterday"), None);
        for (text, expected) in [
            ("2013-05-24T00:00:00Z", Some(1_369_353_600_000)),
            ("2013-05-24T00:00:00.007Z", Some(1_369_353_600_007)),
            ("2013-05-24T00:00:00.1234567Z", Some(1_369_353_600_123)),
            ("2013-05-24T02:30:00+02:30", Some(1_369_353_600_000)),
            ("2013-05-23T23:00:00.5-01:00", Some(1_369_353_600_500)),
            ("9999-12-31T23:59:59.999Z", Some(253_402_300_799_999)),
            ("9999-12-31T23:59:59-01:00", None),
            ("2013-05-24T23:59:60Z", None),
            ("2013-05-24", None),
            ("2013-05-24T00:00:00", None),
            ("2013-05-24T00:00:00.Z", None),
            ("2013-05-24 00:00:00Z", None),
            ("1970-01-01T00:00:00+01:00", None),
            ("é+01:00", None),
            ("", None),
        ] {
            assert_eq!(parse_iso8601(text), expected, "{text}");
        }
        assert_eq!(parse_mail("Sun, 06 Nov 1994 08:49:37 GMT"), Some(784_111_777));
        assert_eq!(parse_mail("Sun, 06 Nov 1994 08:49:37 -0000"), Some(784_111_777));
        assert_eq!(parse_mail("Sun, 06 Nov 1994 08:49:37 +0100"), None);
        assert_eq!(parse_mail("-0000"), None);
    }

    proptest! {
        #![proptest_config(cairn_seeds::properties())]

        #[test]
        fn round_trips(seconds in 0..253_402_300_799_u64) {
            prop_assert_eq!(parse_iso8601(std::str::from_utf8(&iso8601(seconds * 1000)).unwrap()), Some(seconds * 1000));
            prop_assert_eq!(parse_compact(&compact(seconds)), Some(seconds));
            prop_assert_eq!(parse_http(std::str::from_utf8(&http(seconds)).unwrap()), Some(seconds));
        }

        #[test]
        fn never_panics(seconds: u64, text: Vec<u8>) {
            let _ = (http(seconds), compact(seconds), iso8601(seconds), parse_compact(&text));
        }
    }
}
