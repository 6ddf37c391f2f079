//! The undo period and the kept versions, for the commands that show, set or purge them.

use std::time::Duration;

use cairn_admin_api::{PurgeKeptVersions, PurgedVersions, Undo, UndoPeriod, endpoints};
use cairn_config::value::format_duration;

use super::bucket_access::BucketArguments;
use crate::arguments::undo_period;
use crate::output::Output;
use crate::progress::Progress;
use crate::render::{bytes, count};
use crate::{Client, ClientResult};

/// Parses a bucket's `--undo-period`. A part of a second is rounded up, so that it does not mean `none`.
pub(super) fn parse_period(text: &str) -> Result<UndoPeriod, String> {
    if text.trim().eq_ignore_ascii_case("default") {
        return Ok(UndoPeriod { period_seconds: None });
    }
    let period = undo_period(text).map_err(|error| format!("{error}; default is the store's period"))?;
    Ok(UndoPeriod { period_seconds: Some(period.as_secs() + u64::from(period.subsec_nanos() > 0)) })
}

/// A period as [`parse_period`] takes it.
pub(super) fn format_period(seconds: Option<u64>) -> String {
    match seconds {
        None => "default".to_owned(),
        Some(0) => "none".to_owned(),
        Some(seconds) => format_duration(Duration::from_secs(seconds)).replace('m', "min"),
    }
}

pub(super) fn kept(versions: u64, size: u64) -> String {
    format!("{} ({})", count(versions, "kept version", "kept versions"), bytes(size))
}

/// The period, the kept versions, and how far back a rewind is complete.
pub(super) fn summary(undo: &Undo) -> String {
    let period = format_period(Some(undo.period_seconds));
    let Some(since) = &undo.complete_since else { return period };
    let cause = if undo.shortened { ", because kept versions gave way to writes or were purged" } else { "" };
    format!("{period}, with {}\nA rewind is complete back to {since}{cause}", kept(undo.kept_versions, undo.kept_bytes))
}

/// Counts the kept versions under a prefix, and with `apply` purges them.
pub(super) async fn purge(
    client: &Client,
    output: Output,
    bucket: &BucketArguments,
    prefix: Option<String>,
    apply: bool,
) -> ClientResult<PurgedVersions> {
    let mut request = PurgeKeptVersions { prefix, apply, after: None };
    let mut total = PurgedVersions::default();
    let mut progress = Progress::new(output);
    loop {
        let part = client.call(bucket.change(endpoints::PurgeKeptVersions, request.clone())).await?;
        total.versions += part.versions;
        total.bytes += part.bytes;
        request.after = part.next;
        if request.after.is_none() {
            return Ok(total);
        }
        let verb = if apply { "Purged" } else { "Counted" };
        progress.show(&format!("{verb} {} so far.", kept(total.versions, total.bytes)), None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_is_printed_as_it_is_typed() {
        for text in ["default", "none", "90s", "5min", "36h", "365d"] {
            assert_eq!(format_period(parse_period(text).unwrap().period_seconds), text);
        }
        assert_eq!(parse_period("1ms").unwrap().period_seconds, Some(1));
        for text in ["1m", "30", "366d", "unlimited", ""] {
            assert!(parse_period(text).is_err(), "{text}");
        }
    }
}
