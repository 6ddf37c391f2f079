//! The rates of every round of a published run, and the ratios that follow from them.

use std::fmt;

use anyhow::ensure;
use serde::{Deserialize, Serialize};

use crate::bench::peers::Peer;
use crate::bench::report::{Results, median, shown};

/// Everything that one command measured.
#[derive(Serialize, Deserialize)]
pub struct Run {
    /// The output of `cairn --version`.
    pub version: String,
    pub machine: String,
    /// The duration of one measurement.
    pub seconds: f64,
    /// The same for objects above 1 MiB.
    pub large_seconds: f64,
    /// The same for repeated GETs of 10 MiB.
    pub large_get_seconds: f64,
    pub embedded: Table,
    pub clustered: Table,
    pub balancer: Table,
    pub workloads: Table,
}

/// The cases of one setup.
#[derive(Serialize, Deserialize)]
pub struct Table {
    pub peers: Vec<String>,
    /// The peers that failed requests, with their number. Those requests do not count toward a rate.
    pub failed: Vec<(String, u64)>,
    pub rows: Vec<Row>,
}

/// One case.
#[derive(Serialize, Deserialize)]
pub struct Row {
    pub title: String,
    /// Cairn's requests per second in each round. A workload counts as one request.
    pub cairn: Vec<f64>,
    /// The same for each peer of the table.
    pub peers: Vec<Vec<f64>>,
    /// The median of Cairn's p99 latencies. A workload has none.
    pub p99_ms: Option<f64>,
}

/// Cairn's rate over a peer's: the median and the range of the rounds' ratios.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Ratio {
    pub median: f64,
    pub least: f64,
    pub most: f64,
}

impl Run {
    /// Each table, with the name of its setup.
    pub fn tables(&self) -> [(&'static str, &Table); 4] {
        [
            ("Embedded mode", &self.embedded),
            ("Clustered mode", &self.clustered),
            ("Through the load balancer", &self.balancer),
            ("Real workloads", &self.workloads),
        ]
    }
}

impl Table {
    /// Fails if a request to Cairn failed.
    pub fn of(results: &Results) -> anyhow::Result<Self> {
        ensure!(results.failed(Peer::Cairn) == 0, "{} requests to Cairn failed", results.failed(Peer::Cairn));
        let rows = results.cases().map(|case| {
            let rates = |peer| results.rounds(case, peer).iter().map(|round| rounded(round.requests_per_second)).collect();
            Row {
                title: case.operation.title(),
                cairn: rates(Peer::Cairn),
                peers: results.others().map(rates).collect(),
                p99_ms: results.median(case, Peer::Cairn, |round| round.p99_ms).map(rounded),
            }
        });
        let failed = results.others().map(|peer| (peer.title().to_owned(), results.failed(peer)));
        Ok(Self {
            peers: results.others().map(|peer| peer.title().to_owned()).collect(),
            failed: failed.filter(|(_, count)| *count > 0).collect(),
            rows: rows.collect(),
        })
    }

    /// A row's ratio to each peer, or `None` where it is not published. Garage does not set `TCP_NODELAY`, so the rates of its
    /// small requests measure delayed acknowledgements, also between its nodes.
    pub fn ratios(&self, row: &Row) -> impl Iterator<Item = Option<Ratio>> {
        let is_large = row.title.contains(" MiB");
        self.peers.iter().zip(row.ratios()).map(move |(peer, ratio)| {
            let is_published = is_large || peer != Peer::Garage.title();
            is_published.then_some(ratio)
        })
    }

    /// The case and the peer with the lowest median ratio.
    pub fn weakest(&self) -> Option<Comparison<'_>> {
        let ratios = self.rows.iter().flat_map(|row| {
            self.peers.iter().zip(self.ratios(row)).filter_map(move |(peer, ratio)| Some(Comparison { row, peer, ratio: ratio? }))
        });
        ratios.min_by(|one, other| one.ratio.median.total_cmp(&other.ratio.median))
    }
}

/// How Cairn compares with one peer in one case.
pub struct Comparison<'table> {
    pub row: &'table Row,
    pub peer: &'table str,
    pub ratio: Ratio,
}

impl Row {
    /// The ratio to each peer. The rates of one round are compared with each other, so that slow changes of the machine cancel.
    pub fn ratios(&self) -> impl Iterator<Item = Ratio> {
        self.peers.iter().map(|theirs| {
            let ratios: Vec<f64> = self.cairn.iter().zip(theirs).map(|(ours, theirs)| ours / theirs).collect();
            let [least, most] = [f64::min, f64::max].map(|pick| ratios.iter().copied().reduce(pick).unwrap_or_default());
            Ratio { median: median(ratios).unwrap_or_default(), least, most }
        })
    }
}

impl fmt::Display for Ratio {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [median, least, most] = [self.median, self.least, self.most].map(|ratio| shown(Some(ratio)));
        write!(formatter, "**{median}** ({least}–{most})")
    }
}

/// Keeps four decimals, which is finer than any table.
pub fn rounded(figure: f64) -> f64 {
    (figure * 1e4).round() / 1e4
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_weakest_case_has_the_lowest_median_of_the_rounds_own_ratios() {
        let row = |title: &str, peers: [[f64; 3]; 2]| Row {
            title: title.to_owned(),
            cairn: vec![100.0, 400.0, 200.0],
            peers: peers.map(Vec::from).into(),
            p99_ms: None,
        };
        let rows = vec![
            row("one bad round", [[1000.0, 100.0, 100.0], [50.0, 200.0, 100.0]]),
            row("two bad rounds", [[50.0, 200.0, 100.0], [400.0, 100.0, 400.0]]),
        ];
        let table = Table { peers: vec!["A".to_owned(), "B".to_owned()], failed: Vec::new(), rows };
        let Comparison { row, peer, ratio } = table.weakest().unwrap();
        assert_eq!((row.title.as_str(), peer), ("two bad rounds", "B"));
        assert_eq!(ratio.to_string(), "**0.50** (0.25–4.00)");
    }
}
