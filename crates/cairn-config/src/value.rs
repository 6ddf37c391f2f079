//! One parser for each kind of option value. All but [`path`] ignore surrounding white space and work as a clap `value_parser`.

use std::ffi::OsStr;
use std::fmt::Display;
use std::marker::PhantomData;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::{Range, RangeInclusive};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::ValueEnum;
use clap::builder::{EnumValueParser, PossibleValue, TypedValueParser};
use jiff::tz::TimeZone;
use jiff::{Span, SpanRelativeTo, Timestamp, civil};

/// A value was rejected. The message says what is expected; the caller names the option and the value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidValue(String);

fn expected(what: impl Display) -> InvalidValue {
    InvalidValue(format!("expected {what}"))
}

/// Unit prefixes in ascending order, from kilo to exa.
const PREFIXES: &str = "KMGTPE";

/// Parses a size in bytes: `1048576`, `10GiB`, `10 GB`, `1.5G`, `2e9`.
///
/// `G` and `GB` are powers of 1000, and `Gi` and `GiB` powers of 1024, as in Kubernetes. Case is ignored. A fraction of a byte is
/// dropped.
pub fn size(text: &str) -> Result<u64, InvalidValue> {
    let invalid = || expected("a size such as 512MiB or 10GB (K, M, G, T are powers of 1000; KiB, MiB, GiB, TiB powers of 1024)");
    let text = text.trim();
    let text = text.strip_prefix('+').unwrap_or(text);
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len()));
    let factor = if unit.is_empty() { 1 } else { size_factor(&unit.trim_start().to_ascii_uppercase()).ok_or_else(invalid)? };
    // The number is `digits / scale`, which keeps the arithmetic exact.
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{whole}{fraction}").parse().map_err(|_| invalid())?;
    let places = u32::try_from(fraction.len()).map_err(|_| invalid())?;
    let scale = 10_u128.checked_pow(places).ok_or_else(invalid)?;
    let too_large = || expected("a size below 16EiB");
    let scaled = digits.checked_mul(factor).ok_or_else(too_large)?;
    u64::try_from(scaled / scale).map_err(|_| too_large())
}

/// The bytes in one `unit`, which is in upper case.
fn size_factor(unit: &str) -> Option<u128> {
    // `E` followed by digits is a decimal exponent, as in `2e9`. Otherwise it means exa.
    if let Some(exponent) = unit.strip_prefix('E').and_then(|exponent| exponent.parse().ok()) {
        return 10_u128.checked_pow(exponent);
    }
    if matches!(unit, "B" | "BYTE" | "BYTES") {
        return Some(1);
    }
    let (prefix, rest) = unit.split_at_checked(1)?;
    let base: u128 = match rest {
        "" | "B" => 1000,
        "I" | "IB" => 1024,
        _ => return None,
    };
    Some(base.pow(PREFIXES.find(prefix)? as u32 + 1))
}

/// Formats a size exactly, in the largest binary unit that divides it. [`size`] parses the result.
pub fn format_size(bytes: u64) -> String {
    match bytes.trailing_zeros() as usize / 10 {
        power @ 1.. if bytes > 0 => format!("{}{}iB", bytes >> (10 * power), &PREFIXES[power - 1..power]),
        _ => bytes.to_string(),
    }
}

/// Parses a duration: `500ms`, `90s`, `1h30m`, `1.5h`, `7d`, `2 weeks`, `6mo`, `1y`. Only `0` needs no unit.
///
/// A day is 24 hours, a month 30 days and a year 365 days.
pub fn duration(text: &str) -> Result<Duration, InvalidValue> {
    let text = text.trim();
    if text == "0" {
        return Ok(Duration::ZERO);
    }
    // Other tools often read `1M` as a month. A final `M` therefore keeps its case, so that it is not read as a minute.
    let text = if text.ends_with('M') { text.to_owned() } else { text.to_ascii_lowercase() };
    let signed = text.parse::<Span>().and_then(|span| {
        let days = i64::from(span.get_years()) * 365 + i64::from(span.get_months()) * 30 + i64::from(span.get_days());
        span.try_days(days)?.years(0).months(0).to_duration(SpanRelativeTo::days_are_24_hours())
    });
    let parsed = signed.ok().and_then(|signed| Duration::try_from(signed).ok());
    parsed.ok_or_else(|| expected("a duration with a unit (ms, s, m, h, d, w, mo or y), such as 90s, 1h30m or 7d"))
}

/// Refuses a duration such as `1m`, for an option after which data is deleted: a month must not be taken for a minute.
pub fn check_not_ambiguous(text: &str) -> Result<(), InvalidValue> {
    match text.trim().strip_suffix(['m', 'M']) {
        Some(count) if count.trim().parse::<f64>().is_ok() => {
            Err(InvalidValue("`m` could be minutes or months; write min or mo, or give days, such as 30d".to_owned()))
        }
        _ => Ok(()),
    }
}

/// Like [`duration`], for an option whose bare numbers count `bare_unit`.
pub fn duration_or(text: &str, bare_unit: Duration) -> Result<Duration, InvalidValue> {
    let Ok(count) = text.trim().parse::<u64>() else { return duration(text) };
    let millis = u64::try_from(bare_unit.as_millis().saturating_mul(count.into()));
    millis.map(Duration::from_millis).map_err(|_| expected("a shorter duration"))
}

/// Parses when something ends, and returns how long that is after `now`, which counts from 1970.
///
/// The text is a duration (`12h`, `90d`, `6 months`, `1y`), a date (`2027-01-31`) or a time (`2027-01-31 18:00`,
/// `2027-01-31T18:00:00+01:00`). A time without an offset is in UTC, and a date means the start of that day.
pub fn lifetime(text: &str, now: Duration) -> Result<Duration, InvalidValue> {
    let now = i64::try_from(now.as_millis()).ok().and_then(|now| Timestamp::from_millisecond(now).ok()).unwrap_or_default();
    let text = text.trim();
    let after = || {
        // `1M` could mean a month or a minute.
        if text.ends_with('M') {
            return None;
        }
        let span: Span = text.to_ascii_lowercase().parse().ok()?;
        Some(now.to_zoned_datetime(TimeZone::UTC).checked_add(span).ok()?.timestamp())
    };
    let ends = after().or_else(|| timestamp(text)).ok_or_else(|| {
        expected("a duration such as 12h, 90d or 1y, or a date in UTC such as 2027-01-31 or \"2027-01-31 18:00\"")
    })?;
    let lifetime = Duration::try_from(ends.duration_since(now)).ok().filter(|lifetime| !lifetime.is_zero());
    lifetime.ok_or_else(|| expected(format_args!("a time in the future; it is now {}", now.strftime("%Y-%m-%d %H:%M UTC"))))
}

/// Parses a time in the past, in the forms of [`lifetime`]. A duration, with or without `ago`, counts back from `now`. Both
/// `now` and the result count from 1970.
pub fn past_time(text: &str, now: Duration) -> Result<Duration, InvalidValue> {
    let text = text.trim();
    let ago = duration(text.trim_end_matches("ago").trim_start_matches('-')).ok().and_then(|ago| now.checked_sub(ago));
    let time = ago.or_else(|| timestamp(text)?.as_duration().try_into().ok()).ok_or_else(|| {
        expected("a time such as \"2027-01-31 18:00\" (UTC) or 2027-01-31T19:00+01:00, or a duration such as \"2h ago\"")
    })?;
    if time > now {
        return Err(expected("a time in the past; a time without an offset is in UTC"));
    }
    Ok(time)
}

/// Parses a month (`2027-01`), a day (`2027-01-31`, `today`, `yesterday`), the current hour (`now`) or a time as in [`lifetime`],
/// in UTC. Returns its start and its end, which are the same for a time. All count from 1970.
pub fn period(text: &str, now: Duration) -> Result<Range<Duration>, InvalidValue> {
    const HOUR: Duration = Duration::from_hours(1);
    const DAY: Duration = Duration::from_hours(24);
    let text = text.trim().to_ascii_lowercase().replace('/', "-");
    let since_1970 = |text: &str| Duration::try_from(timestamp(text)?.as_duration()).ok();
    let start_of = |period: Duration| Duration::from_secs(now.as_secs() - now.as_secs() % period.as_secs());
    let month = || {
        let first = format!("{text}-01");
        Some((since_1970(&first)?, DAY * u32::from(first.parse::<civil::Date>().ok()?.days_in_month().unsigned_abs())))
    };
    let is_date = text.trim_end_matches("utc").trim_end().len() <= "2027-01-31".len();
    let found = match text.as_str() {
        "now" => Some((start_of(HOUR), HOUR)),
        "today" => Some((start_of(DAY), DAY)),
        "yesterday" => Some((start_of(DAY).saturating_sub(DAY), DAY)),
        _ if text.len() == "2027-01".len() => month(),
        _ => since_1970(&text).map(|start| (start, if is_date { DAY } else { Duration::ZERO })),
    };
    let invalid = || expected("a month such as 2027-01, a date such as 2027-01-31, or a time such as \"2027-01-31 18:00\" (UTC)");
    found.map(|(start, length)| start..start + length).ok_or_else(invalid)
}

fn timestamp(text: &str) -> Option<Timestamp> {
    // A time zone name in brackets is rejected. There is no time zone database, so the name would be ignored.
    if text.contains('[') {
        return None;
    }
    let text = text.to_ascii_uppercase();
    let text = text.trim_end_matches("UTC").trim_end().replace('/', "-").replace(" +", "+").replace(" -", "-");
    text.parse().ok().or_else(|| TimeZone::UTC.to_timestamp(text.parse::<civil::DateTime>().ok()?).ok())
}

/// Formats a duration in the largest unit that divides it, down to milliseconds. [`duration`] parses the result.
pub fn format_duration(duration: Duration) -> String {
    let millis = duration.as_millis();
    let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1000, "s")];
    match units.into_iter().find(|(length, _)| millis.is_multiple_of(*length)) {
        _ if millis == 0 => "0".to_owned(),
        Some((length, unit)) => format!("{}{unit}", millis / length),
        None => format!("{millis}ms"),
    }
}

/// Parses `true`, `yes`, `on`, `1` and their opposites, in any case.
pub fn boolean(text: &str) -> Result<bool, InvalidValue> {
    match text.trim().to_ascii_lowercase().as_str() {
        "true" | "t" | "yes" | "y" | "on" | "1" => Ok(true),
        "false" | "f" | "no" | "n" | "off" | "0" => Ok(false),
        _ => Err(expected("true or false (or yes, no, on, off, 1, 0)")),
    }
}

/// Parses a listen address: `IP:PORT`, `localhost:PORT` (127.0.0.1), or `:PORT` (every IPv4 address).
///
/// Other host names are rejected: a name can resolve to several addresses, and a listener binds only one.
pub fn listen_address(text: &str) -> Result<SocketAddr, InvalidValue> {
    let text = text.trim();
    let resolved = || {
        let (host, port) = text.split_once(':')?;
        let ip = match host.to_ascii_lowercase().as_str() {
            "" | "*" => Ipv4Addr::UNSPECIFIED,
            "localhost" => Ipv4Addr::LOCALHOST,
            _ => return None,
        };
        Some(SocketAddr::from((ip, port.parse().ok()?)))
    };
    let address = text.parse().ok().or_else(resolved);
    address.ok_or_else(|| expected("IP:PORT, such as 127.0.0.1:9000 or [::1]:9000, localhost:PORT, or :PORT for all addresses"))
}

/// Parses a region. A signature names it in a header, where commas, slashes and spaces separate the fields.
pub fn region(text: &str) -> Result<String, InvalidValue> {
    match text.trim().chars().find(|c| !c.is_ascii_graphic() || matches!(c, ',' | '/')) {
        Some(c) => Err(expected(format!("a region such as eu-central-1; clients cannot sign for one with {}", character(c)))),
        None => Ok(text.trim().to_owned()),
    }
}

/// Names a character that may be invisible, or may look like another.
pub fn character(c: char) -> String {
    if c.is_ascii() { format!("{c:?}") } else { format!("the character U+{:04X}", u32::from(c)) }
}

/// Resolves a path against `directory`.
///
/// Only a shell expands `~`, and a service and its administrator have different home directories. A leading `~` is therefore
/// rejected, unless a directory of that name exists: earlier releases created it, and it may hold a store.
pub fn path(path: &Path, directory: &Path) -> Result<PathBuf, InvalidValue> {
    match path.iter().next().filter(|first| first.as_encoded_bytes().starts_with(b"~")) {
        Some(first) if !directory.join(first).exists() => Err(expected("the full path, because only a shell expands ~")),
        _ => Ok(directory.join(path)),
    }
}

/// Spells out `1,000`, `1_000`, `1 000` and `1k` as `1000`. Groups must have three digits, so a decimal comma stays invalid.
fn plain_number(text: &str) -> String {
    let (number, zeros) = match (text.strip_suffix(['k', 'K']), text.strip_suffix('M')) {
        (Some(number), _) => (number.trim_end(), "000"),
        (_, Some(number)) => (number.trim_end(), "000000"),
        _ => (text, ""),
    };
    let groups: Vec<&str> = number.split([',', '_', '\'', '\u{2019}', ' ', '\u{a0}', '\u{202f}']).collect();
    let is_grouped = zeros.is_empty() && groups[0].len() <= 3 && groups[1..].iter().all(|group| group.len() == 3);
    let has_first_digit = number.starts_with(|c: char| ('1'..='9').contains(&c));
    if has_first_digit && (groups.len() == 1 || is_grouped) { groups.concat() + zeros } else { text.to_owned() }
}

/// Returns a parser for whole numbers in `range`: `1000`, `1,000`, `10k`, `2M`.
pub fn count_in<T>(range: RangeInclusive<T>) -> impl Fn(&str) -> Result<T, InvalidValue> + Clone
where
    T: std::str::FromStr + PartialOrd + Display + Clone,
{
    move |text| {
        let count = plain_number(text.trim()).parse().ok().filter(|count| range.contains(count));
        count.ok_or_else(|| expected(format!("a whole number from {} to {}", range.start(), range.end())))
    }
}

/// Returns a parser for a [`size`] in `range`.
pub fn size_in(range: RangeInclusive<u64>) -> impl Fn(&str) -> Result<u64, InvalidValue> + Clone {
    move |text| match size(text)? {
        bytes if range.contains(&bytes) => Ok(bytes),
        _ if *range.end() == u64::MAX => Err(expected(format!("a size of at least {}", format_size(*range.start())))),
        _ => Err(expected(format!("a size from {} to {}", format_size(*range.start()), format_size(*range.end())))),
    }
}

/// Refuses a rate whose unit is one of bits, or may be: networks are sold in `Mb/s`, and disks in `MB/s`.
pub fn check_not_bits(text: &str) -> Result<(), InvalidValue> {
    let text = text.trim();
    let unit = text.trim_start_matches(|c: char| c.is_ascii_digit() || ".+ ".contains(c));
    let has_number = unit != text;
    if has_number && is_unit_of_bits(unit) {
        Err(expected("bytes per second with a capital B, such as 100MB/s; b means bits, of which a byte has 8"))
    } else {
        Ok(())
    }
}

fn is_unit_of_bits(unit: &str) -> bool {
    let Some(rest) = unit.strip_prefix(|c: char| PREFIXES.contains(c.to_ascii_uppercase())) else { return false };
    match rest.strip_prefix('i').unwrap_or(rest) {
        // `Mb` counts as bits, but `mb` is only `MB` in lower case.
        "b" => unit.starts_with(char::is_uppercase),
        "b/s" | "bps" | "bit" | "bit/s" => true,
        _ => false,
    }
}

/// Returns a parser for bytes per second in `range`: a [`size`], optionally followed by `/s`.
pub fn rate_in(range: RangeInclusive<u64>) -> impl Fn(&str) -> Result<u64, InvalidValue> + Clone {
    let parse = configured_rate_in(range);
    move |text| check_not_bits(text).and_then(|()| parse(text))
}

/// Like [`rate_in`], but reads `Mb/s` as megabytes instead of rejecting it. A gateway must still start with the options of an
/// earlier release, so it only warns about such a value.
pub fn configured_rate_in(range: RangeInclusive<u64>) -> impl Fn(&str) -> Result<u64, InvalidValue> + Clone {
    let parse = size_in(range);
    move |text| parse(text.trim().strip_suffix("/s").unwrap_or(text))
}

/// Returns a parser for a [`duration`] in `range`.
pub fn duration_in(range: RangeInclusive<Duration>) -> impl Fn(&str) -> Result<Duration, InvalidValue> + Clone {
    move |text| match duration(text)? {
        parsed if range.contains(&parsed) => Ok(parsed),
        _ => Err(expected(format!("a duration from {} to {}", format_duration(*range.start()), format_duration(*range.end())))),
    }
}

/// Returns a parser for the variants of `T`, in any case.
pub fn choice<T: ValueEnum + Send + Sync + 'static>() -> impl TypedValueParser<Value = T> {
    Choice(PhantomData)
}

#[derive(Clone)]
struct Choice<T>(PhantomData<T>);

impl<T: ValueEnum + Send + Sync + 'static> TypedValueParser for Choice<T> {
    type Value = T;

    fn parse_ref(&self, command: &clap::Command, arg: Option<&clap::Arg>, value: &OsStr) -> Result<T, clap::Error> {
        match T::from_str(value.to_string_lossy().trim(), true) {
            Ok(variant) => Ok(variant),
            // clap's own parser produces the error that lists the variants.
            Err(_) => EnumValueParser::new().parse_ref(command, arg, value),
        }
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        Some(Box::new(T::value_variants().iter().filter_map(ValueEnum::to_possible_value)))
    }
}

#[cfg(test)]
mod tests;
