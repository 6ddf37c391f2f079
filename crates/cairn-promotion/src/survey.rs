//! Queries all servers at once.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_catalog::postgres::gate::{Decision, Observation, Record, WalReport, decide};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep};

use crate::cluster::Cluster;
use crate::member::Member;

const REPEAT_INTERVAL: Duration = Duration::from_millis(200);

/// The latest result of each server. All queries began after the read of one [`Cluster`].
#[derive(Debug, Default)]
pub struct Survey {
    pub reports: Vec<WalReport<String>>,
    /// The errors of the other servers.
    pub silent: BTreeMap<String, String>,
}

impl Survey {
    /// Queries each server once.
    pub async fn take(member: &Member, cluster: &Cluster) -> Self {
        let servers = cluster.servers();
        let mut survey = Self::default();
        let results = futures::future::join_all(servers.keys().map(|name| member.report(cluster, name))).await;
        for (name, result) in servers.keys().zip(results) {
            survey.note(name, result);
        }
        survey
    }

    /// Queries each server repeatedly, and returns as soon as the results are enough. Otherwise it returns after `patience`,
    /// once every server has responded or failed.
    pub async fn until(member: &Member, cluster: &Cluster, patience: Duration, is_enough: impl Fn(&Self) -> bool) -> Self {
        let servers = cluster.servers();
        let mut survey = Self::default();
        let start = Instant::now();
        let query = async |name: String, delay: Duration| {
            sleep(delay).await;
            (member.report(cluster, &name).await, name)
        };
        let mut queries: FuturesUnordered<_> = servers.keys().map(|name| query(name.clone(), Duration::ZERO)).collect();
        while let Some((result, name)) = queries.next().await {
            survey.note(&name, result);
            let is_complete = survey.reports.len() + survey.silent.len() == servers.len();
            if is_enough(&survey) || (is_complete && start.elapsed() >= patience) {
                break;
            }
            queries.push(query(name, REPEAT_INTERVAL));
        }
        survey
    }

    fn note(&mut self, name: &str, result: Result<WalReport<String>, String>) {
        self.reports.retain(|report| report.server != name);
        self.silent.remove(name);
        // Detect two names that lead to one server. It must not count as the second server that proves its own approval (P14).
        let result = result.and_then(|new| match self.reports.iter().find(|report| report.incarnation == new.incarnation) {
            Some(twin) => Err(format!("its postgresql.connect_address leads to the same server as that of {}", twin.server)),
            None => Ok(new),
        });
        match result {
            Ok(report) => self.reports.push(report),
            Err(error) => drop(self.silent.insert(name.to_owned(), error)),
        }
    }

    pub fn report(&self, name: &str) -> Option<&WalReport<String>> {
        self.reports.iter().find(|report| report.server == name)
    }

    /// Decides about the candidate as if a fence were in place. The caller may write an approval only if it had a fence before
    /// the queries began.
    pub fn decide(&self, record: &Record<String>, candidate: &str) -> Decision<String> {
        let candidate = &candidate.to_owned();
        decide(record, &Observation { candidate, is_fenced: true, has_standing_permits: false, reports: &self.reports })
    }
}
