//! The tenants with their sizes, quotas and states, and the export of their usage in a period.

use std::collections::BTreeMap;

use cairn_admin_api::{BucketUsage, TenantSearch, UsageFilter, UsagePeriod, csv, endpoints};
use cairn_admin_client::commands::usage_history::CLASSES;
use http::header::CONTENT_DISPOSITION;

use super::Administrator;
use crate::iso8601;
use crate::reply::{self, Outcome, Problem, Reply};
use crate::values::{Values, values};

const DAY_SECONDS: u64 = 24 * 3600;

pub async fn page(administrator: &Administrator<'_>) -> Outcome<impl Values> {
    let search =
        TenantSearch { prefix: administrator.searched(), with_limits: Some("true".to_owned()), ..TenantSearch::default() };
    let (rows, pager) = administrator.page(endpoints::ListTenants(search)).await?;
    let [last_month, this_month] = months(administrator.visit.console.now());
    Ok(values! { rows, last_month, this_month, ..pager })
}

/// The previous and the current month in UTC, in the form `2027-01`.
fn months(now: u64) -> [String; 2] {
    let month = |seconds| format!("{:.7}", iso8601(seconds));
    let current = month(now);
    let previous = (1..=31).map(|days| month(now.saturating_sub(days * DAY_SECONDS))).find(|other| *other != current);
    [previous.unwrap_or_else(|| current.clone()), current]
}

/// What a line of the export belongs to. It includes the tenant's ID, because two tenants that had the same name are two
/// customers.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Subject {
    tenant: String,
    tenant_id: u64,
    tenant_deleted: bool,
    bucket: Option<String>,
}

/// Sends the CSV of `cairn admin usage`. A browser test compares the two.
pub async fn export(administrator: &Administrator<'_>) -> Outcome {
    let fields = &administrator.visit.fields;
    let [last_month, _] = months(administrator.visit.console.now());
    let (from, to) = match fields.typed("period").unwrap_or(&last_month) {
        "dates" => fields.typed("from").zip(fields.typed("to")).ok_or_else(|| Problem::invalid("Choose both days."))?,
        month => (month, month),
    };
    let by_bucket = fields.typed("by") != Some("tenant");
    let mut filter = UsageFilter { from: from.to_owned(), to: Some(to.to_owned()), ..UsageFilter::default() };
    let mut sums = BTreeMap::<Subject, UsagePeriod>::new();
    let mut is_complete = true;
    loop {
        let page = administrator.call(endpoints::GetUsage(filter.clone())).await?;
        is_complete &= page.complete;
        for BucketUsage { tenant, tenant_id, tenant_deleted, bucket, periods } in page.items {
            // Without a step, a bucket has one period.
            let Some(used) = periods.into_iter().next() else { continue };
            let bucket = if by_bucket { Some(bucket) } else { None };
            let subject = Subject { tenant, tenant_id, tenant_deleted, bucket };
            sums.entry(subject).and_modify(|sum| sum.add(&used)).or_insert(used);
        }
        let Some(next) = page.next else { break };
        filter = UsageFilter { from: page.from, to: Some(page.to), after: Some(next), ..filter };
    }
    let lines = sums.iter().map(|(subject, used)| line(subject, used, is_complete));
    let text: String = std::iter::once(header(by_bucket)).chain(lines).collect();
    let mut response = reply::with_type("text/csv; charset=utf-8", text);
    reply::set(&mut response, CONTENT_DISPOSITION, &format!("attachment; filename={}", file_name(from, to, is_complete)));
    Ok(Reply::Raw(response))
}

fn header(by_bucket: bool) -> String {
    let names = if by_bucket { "tenant,bucket" } else { "tenant" };
    let mut cells = vec![format!("{names},start,reads,writes,lists,deletes,bytes_in,bytes_out,byte_hours")];
    cells.extend(CLASSES.map(|class| format!("byte_hours_{}", class.to_ascii_lowercase())));
    cells.push("tenant_id,tenant_deleted,bytes_replicated,trash_byte_hours,metadata_byte_hours,complete".to_owned());
    csv::line(&cells)
}

fn line(subject: &Subject, used: &UsagePeriod, is_complete: bool) -> String {
    let names = [&subject.tenant].into_iter().chain(&subject.bucket);
    let mut cells: Vec<_> = names.map(|name| csv::cell(name)).chain([used.start.clone()]).collect();
    cells.extend([used.reads, used.writes, used.lists, used.deletes, used.bytes_in, used.bytes_out].map(|n| n.to_string()));
    cells.push(used.byte_hours.values().sum::<u128>().to_string());
    cells.extend(CLASSES.map(|class| used.byte_hours.get(class).unwrap_or(&0).to_string()));
    cells.extend([subject.tenant_id.to_string(), subject.tenant_deleted.to_string()]);
    cells.extend([used.bytes_replicated.into(), used.trash_byte_hours, used.metadata_byte_hours].map(|n| n.to_string()));
    cells.push(is_complete.to_string());
    csv::line(&cells)
}

/// The name says if the figures can still change.
fn file_name(from: &str, to: &str, is_complete: bool) -> String {
    let period = if from == to { from.to_owned() } else { format!("{from}-to-{to}") };
    let period = period.replace(|character: char| !character.is_ascii_alphanumeric(), "-");
    format!("cairn-usage-{period}{}.csv", if is_complete { "" } else { "-incomplete" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_month_is_found_from_the_first_and_the_last_second_of_a_month() {
        let new_year_2027 = 1_798_761_600;
        assert_eq!(months(new_year_2027 - 1), ["2026-11", "2026-12"]);
        assert_eq!(months(new_year_2027), ["2026-12", "2027-01"]);
        assert_eq!(months(new_year_2027 + 59 * DAY_SECONDS), ["2027-02", "2027-03"]);
    }

    #[test]
    fn the_file_name_has_the_period_and_needs_no_quotes() {
        assert_eq!(file_name("2027-01", "2027-01", true), "cairn-usage-2027-01.csv");
        assert_eq!(file_name("2027-01-31 18:00", "today", false), "cairn-usage-2027-01-31-18-00-to-today-incomplete.csv");
    }
}
