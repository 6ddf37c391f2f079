//! `cairn admin usage --from`: sums the usage history by tenant or bucket.

use std::collections::BTreeMap;

use cairn_admin_api::{BucketUsage, InTenant, UsageFilter, UsagePeriod, UsageStep, csv, endpoints};
use clap::{Args, ValueEnum};
use serde::Serialize;

use crate::output::Output;
use crate::render::{bytes, minute, number, row, table};
use crate::{Client, ClientResult};

/// The storage classes, which are columns of the CSV whether they are used or not.
pub const CLASSES: [&str; 8] = [
    "STANDARD",
    "REDUCED_REDUNDANCY",
    "STANDARD_IA",
    "ONEZONE_IA",
    "INTELLIGENT_TIERING",
    "GLACIER",
    "GLACIER_IR",
    "DEEP_ARCHIVE",
];

/// The options that select the usage history instead of the current usage.
#[derive(Debug, Clone, Args)]
pub struct HistoryOptions {
    /// Report what was used from this month (2027-01), day (2027-01-31) or hour ("2027-01-31 18:00"), in UTC
    #[arg(long, value_name = "DATE")]
    pub from: Option<String>,
    /// The last month or day, which is included, or the hour at which the report ends [default: now]
    #[arg(long, value_name = "DATE", requires = "from")]
    to: Option<String>,
    /// What to sum by [default: bucket]
    #[arg(long, requires = "from", value_parser = cairn_config::value::choice::<Grouping>())]
    by: Option<Grouping>,
    /// Report each day or hour separately
    #[arg(long, requires = "from", value_parser = cairn_config::value::choice::<Step>())]
    step: Option<Step>,
    /// Only this bucket; without --from, show which of its prefixes use the space
    #[arg(long)]
    pub bucket: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Grouping {
    Tenant,
    Bucket,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Step {
    Day,
    Hour,
}

/// The output of the command.
#[derive(Serialize)]
struct UsageHistoryReport {
    from: String,
    to: String,
    complete: bool,
    items: Vec<Item>,
}

/// The usage of one tenant or bucket name.
#[derive(Serialize)]
struct Item {
    #[serde(flatten)]
    subject: Subject,
    periods: Vec<UsagePeriod>,
}

/// The tenant or bucket whose usage is summed. It includes the tenant's ID, because two tenants that had the same name are
/// different customers.
#[derive(Serialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(rename_all = "camelCase")]
struct Subject {
    tenant: String,
    tenant_id: u64,
    tenant_deleted: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    bucket: Option<String>,
}

/// The periods of each tenant and bucket, by their start.
type Sums = BTreeMap<Subject, BTreeMap<String, UsagePeriod>>;

/// Prints the history of one tenant, or of all.
pub async fn run(client: &Client, output: Output, tenant: Option<String>, options: HistoryOptions) -> ClientResult<()> {
    let by = options.by.unwrap_or(Grouping::Bucket);
    let report = fetch(client, tenant.clone(), &options, by).await?;
    if report.items.is_empty() {
        // Check that the bucket or tenant exists. Otherwise a mistyped name would look like a tenant that owes nothing.
        if let Some(bucket) = &options.bucket {
            client.call(endpoints::GetBucket(bucket.clone(), InTenant { tenant })).await?;
        } else if let Some(tenant) = tenant {
            client.call(endpoints::GetTenant(tenant)).await?;
        }
    }
    output.result(&report, || if output == Output::Csv { as_csv(&report, by) } else { as_text(&report, by, options.step) })?;
    if !report.complete {
        output.remark("The range has not ended, so these figures will change.");
    }
    Ok(())
}

async fn fetch(
    client: &Client,
    tenant: Option<String>,
    options: &HistoryOptions,
    by: Grouping,
) -> ClientResult<UsageHistoryReport> {
    let step = options.step.map(|step| if step == Step::Day { UsageStep::Day } else { UsageStep::Hour });
    let from = options.from.clone().unwrap_or_default();
    let mut filter = UsageFilter { from, to: options.to.clone(), step, tenant, bucket: options.bucket.clone(), after: None };
    let mut sums = Sums::new();
    let mut complete = true;
    loop {
        let page = client.call(endpoints::GetUsage(filter.clone())).await?;
        complete &= page.complete;
        for BucketUsage { tenant, tenant_id, tenant_deleted, bucket, periods } in page.items {
            let bucket = if by == Grouping::Bucket { Some(bucket) } else { None };
            let sum = sums.entry(Subject { tenant, tenant_id, tenant_deleted, bucket }).or_default();
            for period in periods {
                sum.entry(period.start.clone()).and_modify(|sum| sum.add(&period)).or_insert(period);
            }
        }
        if page.next.is_none() {
            let items = sums.into_iter().map(|(subject, sum)| Item { subject, periods: sum.into_values().collect() });
            return Ok(UsageHistoryReport { from: page.from, to: page.to, complete, items: items.collect() });
        }
        filter = UsageFilter { from: page.from, to: Some(page.to), after: page.next, ..filter };
    }
}

impl UsageHistoryReport {
    /// Each period, with what it belongs to.
    fn lines(&self) -> impl Iterator<Item = (&Subject, &UsagePeriod)> {
        self.items.iter().flat_map(|item| item.periods.iter().map(|period| (&item.subject, period)))
    }
}

fn as_csv(report: &UsageHistoryReport, by: Grouping) -> String {
    let names = if by == Grouping::Bucket { "tenant,bucket" } else { "tenant" };
    let mut header = vec![format!("{names},start,reads,writes,lists,deletes,bytes_in,bytes_out,byte_hours")];
    header.extend(CLASSES.map(|class| format!("byte_hours_{}", class.to_ascii_lowercase())));
    header.push("tenant_id,tenant_deleted,bytes_replicated,trash_byte_hours,metadata_byte_hours,complete".to_owned());
    let lines = report.lines().map(|(subject, used)| {
        let names = [&subject.tenant].into_iter().chain(&subject.bucket);
        let mut cells: Vec<_> = names.map(|name| csv::cell(name)).chain([used.start.clone()]).collect();
        cells.extend([used.reads, used.writes, used.lists, used.deletes, used.bytes_in, used.bytes_out].map(|n| n.to_string()));
        cells.push(used.byte_hours.values().sum::<u128>().to_string());
        cells.extend(CLASSES.map(|class| used.byte_hours.get(class).unwrap_or(&0).to_string()));
        cells.extend([subject.tenant_id.to_string(), subject.tenant_deleted.to_string()]);
        cells.extend([used.bytes_replicated.into(), used.trash_byte_hours, used.metadata_byte_hours].map(|n| n.to_string()));
        cells.push(report.complete.to_string());
        csv::line(&cells)
    });
    std::iter::once(csv::line(&header)).chain(lines).collect()
}

fn as_text(report: &UsageHistoryReport, by: Grouping, step: Option<Step>) -> String {
    let range = format!("from {} to {} UTC", minute(&report.from), minute(&report.to));
    if report.items.is_empty() {
        return format!("Nothing was used {range}.\n");
    }
    let mut header = if by == Grouping::Bucket { row(["TENANT", "BUCKET"]) } else { row(["TENANT"]) };
    if step.is_some() {
        header.push("START".to_owned());
    }
    header.extend(row(["READS", "WRITES", "LISTS", "DELETES", "IN", "OUT", "GIB-HOURS"]));
    let lines = report.lines().map(|(Subject { tenant, tenant_id, tenant_deleted, bucket }, used)| {
        let mut cells = vec![if *tenant_deleted { format!("{tenant} (deleted, ID {tenant_id})") } else { tenant.clone() }];
        cells.extend(bucket.clone());
        if step.is_some() {
            cells.push(minute(&used.start));
        }
        cells.extend([used.reads, used.writes, used.lists, used.deletes].map(number));
        cells.extend([bytes(used.bytes_in), bytes(used.bytes_out), gib_hours(used)]);
        cells
    });
    format!("Usage {range}:\n\n{}", table(&std::iter::once(header).chain(lines).collect::<Vec<_>>()))
}

/// The total in GiB-hours, followed by the share of each storage class other than `STANDARD`.
fn gib_hours(used: &UsagePeriod) -> String {
    let format = |byte_hours: u128| {
        let thousandths = u64::try_from((byte_hours * 1000) >> 30).unwrap_or(u64::MAX);
        format!("{}.{:03}", number(thousandths / 1000), thousandths % 1000)
    };
    let mut parts = vec![format(used.byte_hours.values().sum())];
    for (class, byte_hours) in &used.byte_hours {
        if class != CLASSES[0] {
            parts.push(format!("{} in {class}", format(*byte_hours)));
        }
    }
    if used.trash_byte_hours > 0 {
        parts.push(format!("{} more in the trash", format(used.trash_byte_hours)));
    }
    parts.join("; ")
}
