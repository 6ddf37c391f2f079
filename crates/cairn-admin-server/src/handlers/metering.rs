//! The usage history (ADR 45).

use std::time::Duration;

use cairn_admin_api::{BucketUsage, UsageFilter, UsageHistory, UsagePeriod, UsageStep, endpoints};
use cairn_store::directory::{TenantNames, find_tenant};
use cairn_store::metering::{BucketHistory, HistoryQuery, PeriodUsage, Step};
use cairn_types::records::{Hour, Resolution, StorageClass, Traffic};
use cairn_types::{BucketId, TenantId, WallTime};

use crate::Services;
use crate::error::{ApiError, ApiResult};
use crate::lookup::wall_time;
use crate::routes::Routes;
use crate::views::{iso8601, next_position};

/// A range is complete this long after its end, because gateways save their counts every few seconds.
const SETTLING: Duration = Duration::from_mins(1);

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.on(async |context, endpoints::GetUsage(query)| {
        let services = context.services()?;
        // A confined caller's tenant must exist. A deleted tenant's history is found by a search of all tenants' histories, which
        // only a store administrator may make.
        if context.caller.is_confined() {
            find_tenant(&services.first.store, query.tenant.as_deref()).await?;
        }
        history(services, query).await
    })
}

async fn history(services: &Services, filter: UsageFilter) -> ApiResult<UsageHistory> {
    let now = wall_time();
    let tenant = match (&filter.tenant, &filter.bucket) {
        (Some(name), _) => services.directory.tenant_by_name(name).await?.map(|tenant| tenant.id),
        (None, Some(_)) => Some(find_tenant(&services.first.store, None).await?.id),
        (None, None) => None,
    };
    let query = HistoryQuery { tenant, ..parse(&filter, now)? };
    let page = services.metering.history(&query).await?;
    let next = next_position(&page, |((tenant, bucket), _)| format!("{}-{}", tenant.0, bucket.0));
    // The query cannot select a deleted tenant, whose name has no ID any more.
    let deleted_tenant = if tenant.is_none() { filter.tenant.as_deref() } else { None };
    let from = query.hours.start.start();
    let to = query.hours.end.start();
    let selected: Vec<_> =
        page.entries.into_iter().filter(|(_, found)| is_selected(found, deleted_tenant, filter.bucket.as_deref())).collect();
    let names = TenantNames::read(&services.first.store, selected.iter().map(|((tenant, _), _)| *tenant)).await?;
    let items = selected.into_iter().map(|((tenant, _), found)| view(tenant, names.get(tenant).is_none(), found)).collect();
    Ok(UsageHistory { from: iso8601(from.0), to: iso8601(to.0), complete: to.after(SETTLING) <= now, items, next })
}

/// Whether a bucket's history has any usage, and has the names that are given.
fn is_selected(found: &BucketHistory, tenant: Option<&str>, bucket: Option<&str>) -> bool {
    let has_tenant = tenant.is_none_or(|name| name == found.tenant);
    let has_bucket = bucket.is_none_or(|name| name == found.bucket);
    has_tenant && has_bucket && !found.periods.is_empty()
}

fn parse(filter: &UsageFilter, now: WallTime) -> ApiResult<HistoryQuery> {
    let hour = |name: &str, text: &str, is_end: bool| {
        let period = cairn_config::value::period(text, Duration::from_millis(now.0));
        let period = period.map_err(|error| ApiError::invalid(format!("invalid {name} {text:?}: {error}")))?;
        let time = WallTime::default().after(if is_end { period.end } else { period.start });
        let hour = Hour::of(time);
        if hour.start() != time {
            return Err(ApiError::invalid(format!("invalid {name} {text:?}: usage is kept by full hours in UTC")));
        }
        Ok(hour)
    };
    let start = hour("from", &filter.from, false)?;
    let next_hour = Hour(Hour::of(now).0 + 1);
    let end = match &filter.to {
        Some(to) => hour("to", to, true)?,
        None => next_hour,
    };
    if start >= next_hour {
        return Err(ApiError::invalid(format!("the range starts in the future; it is now {}", iso8601(now.0))));
    }
    if start >= end {
        return Err(ApiError::invalid("the range ends before it starts; swap from and to"));
    }
    let step = match filter.step.unwrap_or(UsageStep::Total) {
        UsageStep::Total => Step::Total,
        UsageStep::Day => Step::Day,
        UsageStep::Hour => Step::Hour,
    };
    let position = |text: &str| {
        let (tenant, bucket) = text.split_once('-')?;
        Some((TenantId(tenant.parse().ok()?), BucketId(bucket.parse().ok()?)))
    };
    let invalid = || ApiError::invalid("`after` must be the `next` value of a page of usage");
    let after = filter.after.as_deref().map(|text| position(text).ok_or_else(invalid)).transpose()?;
    let query = HistoryQuery { hours: start..end.min(next_hour), step, tenant: None, after };
    check_not_expired(&query, now)?;
    Ok(query)
}

/// Refuses a range that starts before the oldest usage that is kept. A sum without its first days would look complete.
fn check_not_expired(query: &HistoryQuery, now: WallTime) -> ApiResult<()> {
    let today = Hour::of(now).day();
    let Some(expired) = query.expired(today) else { return Ok(()) };
    let first_hour = Hour::first_of(today - expired.days_kept());
    let first_time = iso8601(first_hour.start().0);
    let first = first_time.split('T').next().unwrap_or_default();
    Err(ApiError::invalid(match expired {
        Resolution::Hours => format!("hours are kept for 35 days, from {first}. For an earlier time, ask for whole days"),
        Resolution::Days => format!("usage is kept for 13 months. Start the range on {first} or later"),
    }))
}

fn view(tenant: TenantId, tenant_deleted: bool, found: BucketHistory) -> BucketUsage {
    let period = |(hour, PeriodUsage { traffic, byte_hours, trash_byte_hours, metadata_byte_hours }): (Hour, PeriodUsage)| {
        let Traffic { reads, writes, lists, deletes, bytes_in, bytes_out, bytes_replicated } = traffic;
        let classes = StorageClass::ALL.into_iter().zip(byte_hours).filter(|(_, byte_hours)| *byte_hours > 0);
        let byte_hours = classes.map(|(class, byte_hours)| (class.name().to_owned(), byte_hours)).collect();
        UsagePeriod {
            start: iso8601(hour.start().0),
            byte_hours,
            reads,
            writes,
            lists,
            deletes,
            bytes_in,
            bytes_out,
            bytes_replicated,
            trash_byte_hours,
            metadata_byte_hours,
        }
    };
    BucketUsage {
        tenant: if found.tenant.is_empty() { TenantNames::unknown(tenant) } else { found.tenant },
        tenant_id: tenant.0,
        tenant_deleted,
        bucket: found.bucket,
        periods: found.periods.into_iter().map(period).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The present is 2027-03-10 12:30.
    fn range(from: &str, to: Option<&str>, step: UsageStep) -> Result<String, String> {
        let from = from.to_owned();
        let to = to.map(str::to_owned);
        let filter = UsageFilter { from, to, step: Some(step), tenant: None, bucket: None, after: None };
        let hours = parse(&filter, WallTime(1_804_681_800_000)).map_err(|error| error.message)?.hours;
        Ok([hours.start, hours.end].map(|hour| iso8601(hour.start().0)[..13].to_owned()).join(" "))
    }

    #[test]
    fn a_range_includes_its_last_month_or_day_and_ends_at_the_present() {
        for (from, to, expected) in [
            ("2027-02", Some("2027-02"), "2027-02-01T00 2027-03-01T00"),
            ("2027/02/01", Some(" 2027-02-28 "), "2027-02-01T00 2027-03-01T00"),
            ("2027-02-01T00:00:00.000Z", Some("2027-03-01T00:00:00.000Z"), "2027-02-01T00 2027-03-01T00"),
            ("2027-03-01 18:00", Some("2027-03-02T01:00+01:00"), "2027-03-01T18 2027-03-02T00"),
            ("today", Some("Now"), "2027-03-10T00 2027-03-10T13"),
            ("Yesterday", None, "2027-03-09T00 2027-03-10T13"),
            ("2027-03", Some("2099-01"), "2027-03-01T00 2027-03-10T13"),
        ] {
            assert_eq!(range(from, to, UsageStep::Total).as_deref(), Ok(expected), "{from}");
        }
    }

    #[test]
    fn a_range_that_cannot_be_reported_whole_is_refused() {
        for (from, to, step, cause) in [
            ("01/02/2027", None, UsageStep::Total, "a date such as"),
            ("2027-02-30", None, UsageStep::Total, "a date such as"),
            ("2027-03-01 18:30", None, UsageStep::Total, "full hours"),
            ("2027-03-05", Some("2027-03-01"), UsageStep::Total, "swap"),
            ("2027-04", None, UsageStep::Total, "future"),
            ("2027-01", Some("2027-01"), UsageStep::Hour, "35 days, from 2027-02-03"),
            ("2027-01-01 06:00", None, UsageStep::Total, "whole days"),
            ("2026-01", None, UsageStep::Day, "13 months"),
        ] {
            let message = range(from, to, step).unwrap_err();
            assert!(message.contains(cause), "{from}: {message}");
        }
    }
}
