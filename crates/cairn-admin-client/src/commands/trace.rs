//! `cairn admin trace`.

mod lines;
mod summary;

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::pin::pin;
use std::time::Duration;

use cairn_admin_api::{FailureCode, TracePage, TraceQuery, endpoints};
use cairn_config::value;
use clap::Args;
use tokio::time::Instant;

use self::summary::Summary;
use crate::output::Output;
use crate::render::{count, printable};
use crate::{Client, ClientResult};

/// A gateway that has not reported for this long is announced as silent.
const SILENCE_MAX: Duration = Duration::from_secs(8);
/// The most consecutive retries of a query in a running trace. A query can fail, for example, because its gateway restarts.
const RETRIES_MAX: u32 = 5;

/// The options of `cairn admin trace`.
#[derive(Debug, Clone, Args)]
#[allow(clippy::doc_markdown, reason = "this is help text")]
pub struct TraceOptions {
    /// Show only this tenant [default: all tenants]
    #[arg(long)]
    tenant: Option<String>,
    /// Show only buckets with this name
    #[arg(long)]
    bucket: Option<String>,
    /// Show only object keys that start with this
    #[arg(long, value_parser = crate::arguments::prefix)]
    prefix: Option<String>,
    /// Show only this object key
    #[arg(long, conflicts_with = "prefix")]
    key: Option<String>,
    /// Show only this access key and its temporary credentials
    #[arg(long, value_name = "ID")]
    access_key_id: Option<String>,
    /// Show only these operations, such as GetObject,PutObject or Lifecycle
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    operation: Vec<String>,
    /// Show only these statuses, such as 403, 5xx or errors
    #[arg(long, value_delimiter = ',')]
    status: Vec<String>,
    /// Show only requests that take at least this long, such as 500ms
    #[arg(long, value_name = "DURATION", value_parser = value::duration)]
    slower_than: Option<Duration>,
    /// Also show each request's query and headers, without credentials
    #[arg(long, conflicts_with = "summary")]
    headers: bool,
    /// Show the busiest tenants, buckets, access keys, objects and clients at the end, instead of each request
    #[arg(long)]
    summary: bool,
    /// End after this time [default: 5m, or 10s with --summary]
    #[arg(long = "for", value_name = "DURATION")]
    #[arg(value_parser = value::duration_in(Duration::from_secs(1)..=Duration::from_hours(24)))]
    period: Option<Duration>,
    /// End after this many requests
    #[arg(long, value_name = "COUNT", conflicts_with = "summary", value_parser = value::count_in(1..=1_000_000_000_usize))]
    count: Option<usize>,
}

impl TraceOptions {
    fn query(&self) -> TraceQuery {
        let Self { tenant, bucket, prefix, key, access_key_id, operation, status, .. } = self.clone();
        TraceQuery {
            tenant,
            bucket,
            prefix,
            key,
            access_key_id: access_key_id.map(|id| id.trim().to_owned()),
            operations: operation,
            statuses: status,
            min_duration_ms: self.slower_than.map(|least| u64::try_from(least.as_millis()).unwrap_or(u64::MAX)),
            headers: self.headers,
            summary: self.summary,
            cursor: None,
            last: false,
        }
    }
}

/// Prints the pages of one trace.
struct Printer {
    output: Output,
    shows_all_waits: bool,
    /// How many more requests to print.
    wanted: usize,
    printed: u64,
    summary: Summary,
    /// When each gateway last reported.
    heard: BTreeMap<String, Instant>,
    warnings: Vec<String>,
}

impl Printer {
    /// Prints a notice on stderr. The JSON format has notices too, because scripts must also learn of gaps in the trace.
    fn notice(&self, text: &str) {
        let line = if self.output == Output::Json {
            lines::json(&serde_json::json!({ "notice": text }))
        } else {
            printable(text) + "\n"
        };
        let _ = io::stderr().write_all(line.as_bytes());
    }

    fn page(&mut self, page: TracePage) {
        for gateway in page.gateways {
            if self.heard.insert(gateway.clone(), Instant::now()).is_none() {
                self.notice(&format!("{gateway} has joined the trace."));
            }
        }
        let silent: Vec<_> = self.heard.extract_if(.., |_, heard| heard.elapsed() > SILENCE_MAX).collect();
        for (gateway, _) in silent {
            self.notice(&format!("{gateway} has stopped reporting, so any requests that it serves are missing."));
        }
        for warning in &page.warnings {
            if !self.warnings.contains(warning) {
                self.notice(warning);
            }
        }
        self.warnings = page.warnings;
        self.summary.add(page.totals);
        for request in page.requests.iter().take(self.wanted) {
            let text =
                if self.output == Output::Json { lines::json(request) } else { lines::text(request, self.shows_all_waits) };
            // A closed pipe, as with `| head`, ends the trace.
            if io::stdout().write_all(cairn_config::escape::lines(&text).as_bytes()).is_err() {
                self.wanted = 0;
                break;
            }
            self.wanted -= 1;
            self.printed += 1;
        }
        if page.dropped > 0 && self.wanted > 0 {
            let dropped = count(page.dropped, "request", "requests");
            self.notice(&format!("Left out {dropped} that came too fast. Narrow the filter, or use --summary."));
        }
    }
}

/// Runs the command.
pub async fn run(client: &Client, output: Output, options: TraceOptions) -> ClientResult<()> {
    let period = options.period.unwrap_or(Duration::from_secs(if options.summary { 10 } else { 300 }));
    let mut query = options.query();
    let started = Instant::now();
    let mut page = client.call(endpoints::TraceRequests(query.clone())).await?;
    let mut printer = Printer {
        output,
        shows_all_waits: options.slower_than.is_some(),
        wanted: options.count.unwrap_or(usize::MAX),
        printed: 0,
        summary: Summary::default(),
        heard: page.gateways.iter().map(|gateway| (gateway.clone(), Instant::now())).collect(),
        warnings: Vec::new(),
    };
    let gateways = count(page.gateways.len() as u64, "gateway", "gateways");
    let names = page.gateways.join(", ");
    printer.notice(&format!("Watching {gateways} for {}: {names}. Press Ctrl-C to end.", value::format_duration(period)));
    let deadline = Instant::now() + period;
    let mut interrupted = pin!(tokio::signal::ctrl_c());
    while !query.last {
        query.cursor = Some(page.cursor.clone());
        printer.page(page);
        query.last = printer.wanted == 0 || Instant::now() >= deadline;
        page = tokio::select! {
            page = next_page(client, &query) => page?,
            _ = &mut interrupted => {
                query.last = true;
                client.call(endpoints::TraceRequests(query.clone())).await?
            }
        };
    }
    printer.page(page);
    if options.summary {
        printer.summary.print(output, started.elapsed());
        return Ok(());
    }
    printer.notice(&format!("The trace has ended after {}.", count(printer.printed, "request", "requests")));
    Ok(())
}

async fn next_page(client: &Client, query: &TraceQuery) -> ClientResult<TracePage> {
    let mut retries = 0;
    loop {
        match client.call(endpoints::TraceRequests(query.clone())).await {
            Err(failure)
                if retries < RETRIES_MAX && matches!(failure.code, FailureCode::Unavailable | FailureCode::OutcomeUnknown) =>
            {
                retries += 1;
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            outcome => return outcome,
        }
    }
}
