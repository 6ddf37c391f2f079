//! The values and options that commands share. `docs/reference/command-line.md` has their grammar.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_config::value::{self, InvalidValue};
use clap::{ArgGroup, Args};

/// The options of a command that only previews until it is confirmed.
#[derive(Debug, Clone, Copy, Args)]
pub struct Confirmation {
    /// Make the change
    #[arg(long)]
    pub apply: bool,
    /// Only show what would happen, which is the default
    #[arg(long, conflicts_with = "apply")]
    pub(crate) dry_run: bool,
}

/// The last line of a preview.
pub const NOT_APPLIED: &str = "Nothing was changed. To proceed, repeat the command with --apply.\n";

/// The limit of a command that waits.
#[derive(Debug, Clone, Copy, Args)]
pub struct Timeout {
    /// Exit with 1 after this time, such as 90s or 2h; the work continues [default: no limit]
    #[arg(id = "timeout", long = "timeout", value_name = "DURATION")]
    #[arg(value_parser = |text: &str| value::duration_or(text, Duration::from_secs(1)))]
    pub(crate) limit: Option<Duration>,
}

/// The ID of the argument group of the options with which a `set` command changes a setting.
pub(crate) const CHANGES: &str = "changes";

/// Defines the group [`CHANGES`], which requires at least one of its options.
pub(crate) fn changes() -> ArgGroup {
    ArgGroup::new(CHANGES).multiple(true).required(true)
}

/// The new value of a setting, or `None` to remove the setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OrNone<T>(pub Option<T>);

impl<T> OrNone<T> {
    /// Returns the value that the command line has named, or `current` if the option was omitted.
    pub(crate) fn or_keep(named: Option<Self>, current: Option<T>) -> Option<T> {
        named.map_or(current, |named| named.0)
    }
}

/// Returns a parser that also accepts `none`.
pub(crate) fn or_none<T, E: std::fmt::Display>(
    parse: impl Fn(&str) -> Result<T, E> + Clone,
) -> impl Fn(&str) -> Result<OrNone<T>, String> + Clone {
    move |text| {
        if ["none", "off", "never", "unlimited"].iter().any(|word| text.trim().eq_ignore_ascii_case(word)) {
            return Ok(OrNone(None));
        }
        parse(text).map(|value| OrNone(Some(value))).map_err(|error| format!("{error}; none removes the setting"))
    }
}

pub(crate) fn any_count(text: &str) -> Result<u64, &'static str> {
    value::count_in(0..=u64::MAX)(text).map_err(|_| "expected a whole number, such as 500, 1,000 or 10k")
}

/// Parses a path. The base directory is empty, so a relative path stays relative.
pub(crate) fn file(text: &str) -> Result<PathBuf, InvalidValue> {
    value::path(Path::new(text), Path::new(""))
}

/// Parses a duration of whole days.
pub(crate) fn days(text: &str) -> Result<u32, &'static str> {
    const DAY: u64 = 86_400;
    const INVALID: &str = "expected whole days with a unit, such as 90d, 6mo or 1y";
    let seconds = value::duration(text).map_err(|_| INVALID)?.as_secs();
    if !seconds.is_multiple_of(DAY) {
        return Err(INVALID);
    }
    u32::try_from(seconds / DAY).map_err(|_| INVALID)
}

/// Parses a bucket's name, which S3 clients write as `s3://NAME/`. The gateway validates the rest.
pub fn bucket(text: &str) -> Result<String, Infallible> {
    Ok(text.trim().trim_start_matches("s3://").trim_end_matches('/').to_owned())
}

/// Parses an undo period, which is zero for `none`. It does not take `unlimited`, which would mean the opposite.
pub fn undo_period(text: &str) -> Result<Duration, String> {
    if ["none", "off"].iter().any(|word| text.trim().eq_ignore_ascii_case(word)) {
        return Ok(Duration::ZERO);
    }
    value::check_not_ambiguous(text).map_err(|error| error.to_string())?;
    let longest = Duration::from_secs(cairn_admin_api::UNDO_PERIOD_SECONDS_MAX);
    value::duration_in(Duration::ZERO..=longest)(text).map_err(|error| format!("{error}, or none"))
}

/// Parses a key prefix. It rejects an S3 URL, which would silently match no key.
pub fn prefix(text: &str) -> Result<String, &'static str> {
    if text.trim_start().to_ascii_lowercase().starts_with("s3://") {
        return Err("a prefix is the literal start of a key, such as img/, without s3:// and the bucket");
    }
    Ok(text.to_owned())
}

/// Checks the syntax of a value that the client sends to the gateway as typed. `kind` is the value's name in the help.
///
/// Only the gateway's clock decides whether a time is past or future. The parsers therefore get an extreme value as the current
/// time: every time is before `Duration::MAX`, and every expiry is after `Duration::ZERO`.
pub fn check(kind: &str, text: &str) -> Result<(), String> {
    let any_time = || value::past_time(text, Duration::MAX);
    let checked = match kind {
        "WHEN" => any_time().or_else(|_| value::lifetime(text, Duration::ZERO)).map(drop),
        "TIME" => any_time().map(drop),
        "DATE" => value::period(text, Duration::ZERO).map(drop),
        "INTERVAL" => return or_none(value::duration)(text).map(drop),
        _ => Ok(()),
    };
    checked.map_err(|error| error.to_string())
}
