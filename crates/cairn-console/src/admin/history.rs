//! The usage of a tenant or a bucket over time, summed and scaled for bar charts.

use std::collections::BTreeMap;

use cairn_admin_api::{UsageFilter, UsagePeriod, UsageStep, endpoints};
use cairn_admin_client::{bytes, number};

use super::{Administrator, PAGE_SIZE};
use crate::iso8601;
use crate::reply::{Outcome, Problem};
use crate::values::{Values, values};

const HOUR_SECONDS: u64 = 3600;
/// The height of a plot's `viewBox`. Each bar is one unit wide.
const HEIGHT: u64 = 100;

/// A time range that ends with the current hour or day.
struct Range {
    name: &'static str,
    step: UsageStep,
    hours_per_period: u64,
    periods: u64,
}

const RANGES: [Range; 3] = [
    Range { name: "48 hours", step: UsageStep::Hour, hours_per_period: 1, periods: 48 },
    Range { name: "30 days", step: UsageStep::Day, hours_per_period: 24, periods: 30 },
    Range { name: "365 days", step: UsageStep::Day, hours_per_period: 24, periods: 365 },
];

/// One bar of each plot.
struct Period {
    used: UsagePeriod,
    /// How many of the period's hours have begun. The stored size is an average over those hours.
    hours: u64,
}

struct Plot {
    title: &'static str,
    value: fn(&Period) -> u64,
    format: fn(u64) -> String,
    /// Whether the headline is the sum of the bars. Otherwise the headline is the last bar.
    is_summed: bool,
}

const PLOTS: [Plot; 4] = [
    Plot { title: "Stored", value: |period| average_size(&period.used, period.hours), format: bytes, is_summed: false },
    Plot { title: "Requests", value: |period| requests(&period.used), format: number, is_summed: true },
    Plot { title: "Uploaded", value: |period| period.used.bytes_in, format: bytes, is_summed: true },
    Plot { title: "Downloaded", value: |period| period.used.bytes_out, format: bytes, is_summed: true },
];

fn requests(used: &UsagePeriod) -> u64 {
    used.reads + used.writes + used.lists + used.deletes
}

fn average_size(used: &UsagePeriod, hours: u64) -> u64 {
    (used.byte_hours.values().sum::<u128>() / u128::from(hours.max(1))).try_into().unwrap_or(u64::MAX)
}

impl Range {
    /// Returns the range's periods with zero usage, keyed by their start time. The last period contains `now`, which is in hours
    /// since the Unix epoch.
    fn periods(&self, now: u64) -> BTreeMap<String, Period> {
        let last = now - now % self.hours_per_period;
        let starts = (0..self.periods).filter_map(|age| last.checked_sub(age * self.hours_per_period));
        let period = |start| Period { used: UsagePeriod::default(), hours: self.hours_per_period.min(now + 1 - start) };
        starts.map(|start| (iso8601(start * HOUR_SECONDS), period(start))).collect()
    }

    fn label(&self, start: &str) -> String {
        let length = if self.hours_per_period == 1 { "2027-01-31T18:00".len() } else { "2027-01-31".len() };
        format!("{start:.length$}").replace('T', " ")
    }
}

impl Plot {
    fn draw(&self, range: &Range, periods: &BTreeMap<String, Period>) -> impl Values + use<> {
        let values: Vec<u64> = periods.values().map(self.value).collect();
        let peak = values.iter().copied().max().unwrap_or(0);
        let bar = |(start, value): (&String, &u64)| {
            let height = (u128::from(*value) * u128::from(HEIGHT)).div_ceil(peak.max(1).into()) as u64;
            values! { height, label: format!("{}: {}", range.label(start), (self.format)(*value)) }
        };
        let figure = if self.is_summed { values.iter().sum() } else { values.last().copied().unwrap_or(0) };
        let bars: Vec<_> = periods.keys().zip(&values).map(bar).collect();
        values! { title: self.title, figure: (self.format)(figure), is_summed: self.is_summed, peak: (self.format)(peak), bars }
    }
}

pub async fn page(administrator: &Administrator<'_>) -> Outcome<impl Values> {
    let fields = &administrator.visit.fields;
    let wanted = fields.typed("range").unwrap_or(RANGES[0].name);
    let range = RANGES.iter().find(|range| range.name == wanted).ok_or_else(Problem::no_page)?;
    let mut periods = range.periods(administrator.visit.console.now() / HOUR_SECONDS);
    let from = periods.keys().next().cloned().unwrap_or_default();
    let only = fields.typed("bucket");
    let tenant = Some(administrator.tenant().to_owned());
    let bucket = only.map(str::to_owned);
    let mut filter = UsageFilter { from, to: None, step: Some(range.step), tenant, bucket, after: None };
    let mut totals = BTreeMap::<String, UsagePeriod>::new();
    loop {
        let page = administrator.call(endpoints::GetUsage(filter.clone())).await?;
        for item in &page.items {
            for used in &item.periods {
                // An hour that has begun since the first request has no bar.
                if let Some(period) = periods.get_mut(&used.start) {
                    period.used.add(used);
                    totals.entry(item.bucket.clone()).or_default().add(used);
                }
            }
        }
        let Some(next) = page.next else { break };
        filter.after = Some(next);
    }
    let values = values! {
        plots: PLOTS.each_ref().map(|plot| plot.draw(range, &periods)), first: range.label(&filter.from), step: range.step,
        range: range.name, ranges: RANGES.each_ref().map(|range| range.name), only, bucket_count: totals.len(), rows: busiest(totals),
    };
    administrator.with_tenants(values).await
}

/// The rows of the buckets with the most requests.
fn busiest(totals: BTreeMap<String, UsagePeriod>) -> Vec<impl Values> {
    let mut totals = Vec::from_iter(totals);
    totals.sort_by_key(|(_, used)| std::cmp::Reverse(requests(used)));
    let row = |(name, used)| values! { name, requests: requests(&used), bytes_in: used.bytes_in, bytes_out: used.bytes_out };
    totals.into_iter().take(PAGE_SIZE as usize).map(row).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_size_of_the_current_day_is_averaged_over_its_hours_so_far() {
        let range = &RANGES[1];
        let sixth_hour = 20_000 * 24 + 5;
        let mut periods = range.periods(sixth_hour);
        for (period, byte_hours) in periods.values_mut().rev().zip([6 * 500, 24 * 1000]) {
            period.used.byte_hours.insert("STANDARD".to_owned(), byte_hours);
        }
        let plot = json!(PLOTS[0].draw(range, &periods));
        assert_eq!(plot["bars"][29], json!({ "height": 50, "label": "2024-10-04: 500 B" }));
        assert_eq!([&plot["bars"][28]["height"], &plot["bars"][0]["height"]], [100, 0]);
    }
}
