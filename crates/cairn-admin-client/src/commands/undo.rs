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
    let cause = if undo.shortened { ", because a purge, a shorter period or a lack of space removed older versions" } else { "" };
    format!("{period}, with {}\nA rewind is complete back to {since}{cause}", kept(undo.kept_versions, undo.kept_bytes))
}

/// Whether a change from the `current` period may shorten it. `own` is the bucket's own period. The API does not report the
/// store's period, so a return to it counts as shorter.
fn may_shorten(wanted: UndoPeriod, own: Option<u64>, current: u64) -> bool {
    wanted.period_seconds.map_or(own.is_some() && current > 0, |seconds| seconds < current)
}

/// The kept versions that the `wanted` period may delete, if there are any.
pub(super) async fn at_risk(
    client: &Client,
    bucket: &BucketArguments,
    wanted: Option<UndoPeriod>,
) -> ClientResult<Option<PurgedVersions>> {
    let Some(wanted) = wanted else { return Ok(None) };
    let own = client.call(bucket.request(endpoints::GetBucket)).await?.undo_period_seconds;
    let undo = client.call(bucket.request(endpoints::GetUndo)).await?;
    let is_at_risk = undo.kept_versions > 0 && may_shorten(wanted, own, undo.period_seconds);
    Ok(is_at_risk.then_some(PurgedVersions { versions: undo.kept_versions, bytes: undo.kept_bytes, next: None }))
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
    fn only_a_period_that_may_be_shorter_risks_versions() {
        let shortens = |text: &str, own| may_shorten(parse_period(text).unwrap(), own, 60);
        assert!(shortens("none", None) && shortens("59s", Some(60)) && shortens("default", Some(60)));
        assert!(!shortens("60s", None) && !shortens("1d", Some(60)) && !shortens("default", None));
    }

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
