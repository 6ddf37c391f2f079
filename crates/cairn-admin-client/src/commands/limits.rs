//! The options and the output of the commands that set and show limits.

use cairn_admin_api::{RateLimit, TenantLimits, TenantState, Termination, describe_outage};
use cairn_config::value::{InvalidValue, count_in, format_size, rate_in};
use clap::Args;

use super::existing::Found;
use crate::arguments::{CHANGES, OrNone, or_none};
use crate::render::{bytes, count, minute, number, row, table};

/// The rate limits of a bucket or a tenant.
#[derive(Debug, Clone, Copy, Args)]
pub struct RateOptions {
    /// Requests per second over all gateways, or none; excess requests get SlowDown
    #[arg(long, value_name = "COUNT", group = CHANGES, value_parser = or_none(requests_per_second))]
    pub(super) requests: Option<OrNone<u64>>,
    /// Bytes per second of uploads and downloads together, such as 100MiB/s, or none
    #[arg(long, value_name = "RATE", group = CHANGES)]
    #[arg(value_parser = or_none(rate_in(RateLimit::BYTES_PER_SECOND_MIN..=u64::MAX)))]
    pub(super) bandwidth: Option<OrNone<u64>>,
}

fn requests_per_second(text: &str) -> Result<u64, InvalidValue> {
    count_in(1..=1_000_000_000)(text.trim().trim_end_matches("/s"))
}

impl RateOptions {
    pub(super) fn names_any(self) -> bool {
        self.requests.is_some() || self.bandwidth.is_some()
    }

    /// Compares these options with an existing item's rate limits, and returns the options to apply.
    pub(super) fn missing(self, found: &mut Found, current: RateLimit) -> Self {
        Self {
            requests: found.limit("--requests", self.requests, current.requests_per_second, number),
            bandwidth: found.limit("--bandwidth", self.bandwidth, current.bytes_per_second, format_size),
        }
    }

    pub(super) fn applied_to(self, current: RateLimit) -> RateLimit {
        RateLimit {
            requests_per_second: OrNone::or_keep(self.requests, current.requests_per_second),
            bytes_per_second: OrNone::or_keep(self.bandwidth, current.bytes_per_second),
        }
    }
}

/// Joins the limits that are set.
pub(super) fn summary(limits: impl IntoIterator<Item = Option<String>>) -> String {
    let limits: Vec<String> = limits.into_iter().flatten().collect();
    if limits.is_empty() { "none".to_owned() } else { limits.join(", ") }
}

pub(super) fn rates(rate: RateLimit) -> [Option<String>; 2] {
    [
        rate.requests_per_second.map(|requests| count(requests, "request/s", "requests/s")),
        rate.bytes_per_second.map(|size| format!("{}/s", bytes(size))),
    ]
}

/// How a tenant restricts its buckets and keys, on one line.
pub(super) fn inherited(limits: &TenantLimits) -> String {
    let size = limits.bytes_max.map(|most| format!("{} ({} in use)", bytes(most), in_use(limits, limits.used_bytes)));
    let retention = limits.retention_days_max.map(|days| format!("retention up to {}", count(days.into(), "day", "days")));
    let deletion = limits.termination.as_ref().map(|termination| format!(", deletion {}", deletion(termination)));
    let all = summary([size, retention].into_iter().chain(rates(limits.rate)));
    format!("{}, {}{}; limits: {all}", limits.tenant, state(limits.state), deletion.unwrap_or_default())
}

/// Formats a tenant's usage. While a catalog database is unavailable, the text gives the last known size, which the quota uses.
fn in_use(limits: &TenantLimits, size: u64) -> String {
    match describe_outage(&limits.unavailable_databases) {
        None => bytes(size),
        Some(outage) => format!("unknown, because {outage}; last known: {}", bytes(size)),
    }
}

fn line(name: &str, limit: Option<u64>, format: fn(u64) -> String) -> Vec<String> {
    row([name, &limit.map_or_else(|| "no limit".to_owned(), format)])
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
    let mut rows = vec![
        row(["TENANT", &limits.tenant]),
        line("Requests per second", limits.rate.requests_per_second, number),
        line("Bytes per second", limits.rate.bytes_per_second, bytes),
        line("Buckets", limits.buckets_max, number),
        line("Size", limits.bytes_max, bytes),
        row(["Size in use", &in_use(limits, limits.used_bytes)]),
        row(["Metadata in use", &in_use(limits, limits.metadata_bytes)]),
        line("Longest retention", limits.retention_days_max.map(u64::from), |days| count(days, "day", "days")),
        row(["State", state(limits.state)]),
    ];
    if let Some(termination) = &limits.termination {
        rows.push(row(["Deletion", &deletion(termination)]));
    }
    table(&rows)
}
