//! The options and the output of the commands that set and show limits.

use cairn_admin_api::{RateLimit, RetentionLimit, SizeQuota, TenantLimits, TenantState, Termination};
use clap::Args;

use crate::render::{bytes, count, minute, number, row, table};

/// The options of `set-limit`.
#[derive(Debug, Clone, Args)]
#[group(required = true, multiple = true)]
pub struct LimitOptions {
    /// Requests per second, over all gateways; excess requests get SlowDown
    #[arg(long, value_name = "RATE", value_parser = requests_per_second)]
    #[allow(clippy::doc_markdown, reason = "this is help text")]
    requests: Option<u64>,
    /// Bytes per second of uploads and downloads together, such as 100MiB or 1GB/s
    #[arg(long, value_name = "RATE", value_parser = cairn_config::value::rate_in(RateLimit::BYTES_PER_SECOND_MIN..=u64::MAX))]
    bytes: Option<u64>,
    /// Remove both limits
    #[arg(long, conflicts_with_all = ["requests", "bytes"])]
    none: bool,
}

fn requests_per_second(text: &str) -> Result<u64, cairn_config::value::InvalidValue> {
    cairn_config::value::count_in(1..=1_000_000_000)(text.trim().trim_end_matches("/s"))
}

/// Parses a size, or `none`.
pub(super) fn size_quota(text: &str) -> Result<SizeQuota, cairn_config::value::InvalidValue> {
    let size = Some(text).filter(|text| !text.trim().eq_ignore_ascii_case("none"));
    Ok(SizeQuota { bytes: size.map(cairn_config::value::size).transpose()? })
}

/// Parses whole days, or `none`.
pub(super) fn retention_limit(text: &str) -> Result<RetentionLimit, String> {
    const DAY: u64 = 86_400;
    if text.trim().eq_ignore_ascii_case("none") {
        return Ok(RetentionLimit { days: None });
    }
    let seconds = cairn_config::value::duration(text).ok().map(|period| period.as_secs());
    let days = seconds.filter(|seconds| seconds.is_multiple_of(DAY)).and_then(|seconds| u32::try_from(seconds / DAY).ok());
    days.map(|days| RetentionLimit { days: Some(days) }).ok_or_else(|| "expected whole days, such as 90d, or none".to_owned())
}

impl LimitOptions {
    pub(super) fn request(&self) -> RateLimit {
        RateLimit { requests_per_second: self.requests, bytes_per_second: self.bytes }
    }
}

fn line(name: &str, limit: Option<u64>, format: fn(u64) -> String) -> Vec<String> {
    row([name, &limit.map_or_else(|| "no limit".to_owned(), format)])
}

fn rate_lines(rate: RateLimit) -> [Vec<String>; 2] {
    [line("Requests per second", rate.requests_per_second, number), line("Bytes per second", rate.bytes_per_second, bytes)]
}

pub(super) fn of_bucket(name: &str, rate: RateLimit) -> String {
    table(&[&[row(["BUCKET", name])][..], &rate_lines(rate)].concat())
}

pub(crate) fn deletion(termination: &Termination) -> String {
    if termination.has_begun { "begun".to_owned() } else { format!("after {} UTC", minute(&termination.due)) }
}

pub(crate) fn state(state: TenantState) -> &'static str {
    match state {
        TenantState::Active => "active",
        TenantState::ReadOnly => "read-only",
        TenantState::Suspended => "suspended",
    }
}

pub(super) fn of_tenant(limits: &TenantLimits) -> String {
    let quota = [
        line("Buckets", limits.buckets_max, number),
        line("Size", limits.bytes_max, bytes),
        row(["Size in use", &bytes(limits.used_bytes)]),
        row(["Metadata in use", &bytes(limits.metadata_bytes)]),
        line("Longest retention", limits.retention_days_max.map(u64::from), |days| count(days, "day", "days")),
        row(["State", state(limits.state)]),
    ];
    let deletion = limits.termination.iter().map(|termination| row(["Deletion", &deletion(termination)]));
    table(&[&[row(["TENANT", &limits.tenant])][..], &rate_lines(limits.rate), &quota, &deletion.collect::<Vec<_>>()].concat())
}
