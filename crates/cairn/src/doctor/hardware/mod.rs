//! `cairn doctor --hardware`: times each disk or volume server and the catalog, and marks the slow ones (ADR 93).

mod clustered;
mod embedded;
mod measure;
mod outliers;
mod report;
#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use cairn_admin_api::endpoints;
use cairn_admin_client::Client;
use cairn_disk::Environment;
use futures::{StreamExt as _, stream};
use serde::Serialize;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Notify;
use tokio::time::Instant;

pub use self::clustered::sweep;
use self::measure::{Limit, Measured, OPERATION_TIMEOUT, Payload};
use super::finding::Finding;
use crate::cli::DoctorOptions;
use crate::foundation::Foundation;
use crate::memory::Budget;

/// The value of `--only` that selects the commits.
const CATALOG: &str = "catalog";
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(600);

/// The `hardware` member of the JSON output.
#[derive(Debug, Default, Serialize)]
pub struct Results {
    disks: Vec<Measured>,
    catalogs: Vec<Measured>,
    #[serde(skip)]
    pub findings: Vec<Finding>,
}

impl Results {
    pub fn tables(&self) -> String {
        report::table(&self.disks) + &report::table(&self.catalogs)
    }
}

/// What all tests of one command share.
struct Run<'a> {
    environment: Environment,
    payload: Payload,
    limit: Limit<'a>,
    interruption: Notify,
    only: Option<&'a str>,
}

impl Run<'_> {
    fn selects(&self, name: &str) -> bool {
        self.only.is_none_or(|only| only == name)
    }

    /// Whether `--only` names a volume server, as `HOST:PORT`.
    fn selects_server(&self) -> bool {
        self.only.is_some_and(|only| only.contains(':'))
    }

    /// The first signal lets the running operations end, so that their volumes can be removed. Returns at the second.
    async fn handle_signals(&self) {
        let handlers = [SignalKind::interrupt(), SignalKind::terminate()].into_iter().filter_map(|kind| signal(kind).ok());
        let streams = handlers.map(|mut handler| stream::poll_fn(move |context| handler.poll_recv(context)));
        let mut signals = stream::select_all(streams).chain(stream::pending());
        signals.next().await;
        self.limit.is_interrupted.set(true);
        self.interruption.notify_one();
        progress("Stopping and removing the test data. Interrupt again to leave it to the next run.");
        // Ignore immediate repeats of the first signal. Programs such as timeout(1) signal both their child and its process
        // group.
        let repeats_until = Instant::now() + Duration::from_millis(200);
        while signals.next().await.is_some() && Instant::now() < repeats_until {}
    }
}

fn progress(message: &str) {
    let _ = writeln!(std::io::stderr(), "{message}");
}

/// Runs the tests that the options select.
pub async fn run(options: &DoctorOptions) -> Results {
    let serve = &options.serve;
    let data = std::path::absolute(&serve.data).unwrap_or_else(|_| serve.data.clone());
    let foundation = match Foundation::of(&data, serve, Budget::detect(serve.memory)) {
        Ok(foundation) => foundation,
        Err(error) => return Results { findings: vec![super::checks::invalid_zones(error.0)], ..Results::default() },
    };
    let environment = Environment::real();
    let is_interrupted = Cell::new(false);
    let run = Run {
        payload: Payload::new(&environment),
        environment,
        limit: Limit { deadline: Instant::now() + options.timeout.unwrap_or(DEFAULT_TIMEOUT), is_interrupted: &is_interrupted },
        interruption: Notify::new(),
        only: options.only.as_deref(),
    };
    let test = Box::pin(async {
        match &foundation {
            Foundation::Directories(locations, _) => embedded::test(&run, locations).await,
            Foundation::Clusters(settings) => {
                let mut results = Box::pin(clustered::test(&run, settings)).await;
                if run.only.is_none() && !is_interrupted.get() {
                    results.findings.extend(unlisted_servers(&data).await);
                }
                results
            }
        }
    });
    let mut results = tokio::select! {
        biased;
        () = run.handle_signals() => Results::default(),
        results = test => results,
    };
    results.findings.extend(report::findings(results.disks.iter().chain(&results.catalogs)));
    if is_interrupted.get() {
        results.findings.push(Finding::problem(
            "hardware",
            "The test was interrupted.",
            "Its results are incomplete.",
            "Repeat it.",
        ));
    } else if let Some(only) = run.only
        && results.disks.is_empty()
        && results.catalogs.is_empty()
    {
        results.findings.push(Finding::problem(
            "hardware",
            format!("No zone and no connected volume server is named {only:?}."),
            "Nothing was tested.",
            "Give --only a zone's name, a volume server's HOST:PORT as its master lists it, or the word catalog.",
        ));
    }
    results
}

/// Reports that the test may have missed servers, because a SeaweedFS master forgets a server that is down (trap 4 in
/// docs/design/seaweedfs-zone.md). Only a running gateway knows that such a server's volumes are missing, so its notices are
/// added.
async fn unlisted_servers(data: &Path) -> Vec<Finding> {
    let found = "The test covers the volume servers that are connected to their master. Check that the list is complete.";
    let mut findings = vec![Finding::good("hardwareServers", found)];
    if let Ok(Ok(status)) = tokio::time::timeout(OPERATION_TIMEOUT, Client::of_data(data).call(endpoints::GetZones())).await {
        findings.extend(status.zones.iter().filter_map(super::redundancy::notices));
    }
    findings
}
