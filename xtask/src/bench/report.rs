//! The results: medians over the rounds, as Markdown tables and as JSON.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::cases::Case;
use super::machine::Machine;
use super::peers::Peer;

/// One measurement.
#[derive(Clone, Copy, Debug)]
pub struct Measurement {
    pub requests_per_second: f64,
    megabytes_per_second: f64,
    pub p50_ms: f64,
    pub p99_ms: f64,
    /// The service's CPU time per request.
    pub cpu_ms: f64,
    /// The S3 gateways' part of it, in a lab.
    pub gateway_cpu_ms: f64,
    /// The load generator's CPU time per request.
    load_cpu_ms: f64,
    pub failed: u64,
}

impl Measurement {
    /// Parses the load generator's report and adds the service's CPU time. Fails if no request succeeded.
    pub fn read(output: &Value, cpu: Duration) -> anyhow::Result<Self> {
        let number = |name: &str| output[name].as_f64().unwrap_or(0.0);
        let requests = number("requests");
        let seconds = number("seconds").max(1e-9);
        ensure!(requests > 0.0, "no request succeeded: {output}");
        Ok(Self {
            requests_per_second: requests / seconds,
            megabytes_per_second: number("bytes") / seconds / 1e6,
            p50_ms: number("p50_us") / 1e3,
            p99_ms: number("p99_us") / 1e3,
            cpu_ms: cpu.as_secs_f64() * 1e3 / requests,
            gateway_cpu_ms: 0.0,
            load_cpu_ms: number("own_cpu_seconds") * 1e3 / requests,
            failed: output["failed"].as_u64().unwrap_or(0),
        })
    }

    /// A one-line summary.
    pub fn line(&self) -> String {
        format!(
            "{:>9.1}/s {:>8.1} MB/s  p50 {:>8.2} ms  p99 {:>8.2} ms  CPU {:>8.3} ms (load {:.3} ms)  failed {}",
            self.requests_per_second,
            self.megabytes_per_second,
            self.p50_ms,
            self.p99_ms,
            self.cpu_ms,
            self.load_cpu_ms,
            self.failed
        )
    }
}

/// Selects one figure of a measurement.
pub type Figure = fn(&Measurement) -> f64;

const FIGURES: [(&str, Figure); 7] = [
    ("requests_per_second", |measured| measured.requests_per_second),
    ("megabytes_per_second", |measured| measured.megabytes_per_second),
    ("p50_ms", |measured| measured.p50_ms),
    ("p99_ms", |measured| measured.p99_ms),
    ("cpu_ms_per_request", |measured| measured.cpu_ms),
    ("load_cpu_ms_per_request", |measured| measured.load_cpu_ms),
    ("gateway_cpu_ms_per_request", |measured| measured.gateway_cpu_ms),
];

/// All measurements.
pub struct Results {
    machine: Machine,
    peers: Vec<Peer>,
    rounds: BTreeMap<Case, BTreeMap<Peer, Vec<Measurement>>>,
}

impl Results {
    /// Adds the cases that another setup has measured with the same peers.
    pub fn with_cases_of(mut self, other: Self) -> Self {
        self.rounds.extend(other.rounds);
        self
    }

    pub fn new(machine: Machine, mut peers: Vec<Peer>) -> Self {
        peers.sort_unstable();
        peers.dedup();
        Self { machine, peers, rounds: BTreeMap::new() }
    }

    /// Adds the measurement of the next round.
    pub fn add(&mut self, peer: Peer, case: Case, measurement: Measurement) {
        self.rounds.entry(case).or_default().entry(peer).or_default().push(measurement);
    }

    pub fn cases(&self) -> impl Iterator<Item = Case> {
        self.rounds.keys().copied()
    }

    /// The number of failed requests.
    pub fn failed(&self, peer: Peer) -> u64 {
        self.rounds.values().filter_map(|of_case| of_case.get(&peer)).flatten().map(|measured| measured.failed).sum()
    }

    /// The measurements of each round.
    pub fn rounds(&self, case: Case, peer: Peer) -> &[Measurement] {
        self.rounds.get(&case).and_then(|of_case| of_case.get(&peer)).map_or(&[], Vec::as_slice)
    }

    pub fn median(&self, case: Case, peer: Peer, figure: Figure) -> Option<f64> {
        median(self.rounds(case, peer).iter().map(figure).collect())
    }

    /// The peers that Cairn is compared with.
    pub fn others(&self) -> impl Iterator<Item = Peer> {
        let with_cairn = self.peers.contains(&Peer::Cairn);
        self.peers.iter().copied().filter(move |peer| with_cairn && *peer != Peer::Cairn)
    }

    /// The median of the per-round ratios of Cairn to a peer. Noise that lasts longer than a round cancels out. For a
    /// variant it is the inverse: the figure with the feature, relative to the figure without it.
    pub fn ratio(&self, case: Case, figure: Figure, peer: Peer) -> Option<f64> {
        let of_case = self.rounds.get(&case)?;
        let ours = of_case.get(&Peer::Cairn)?;
        let theirs = of_case.get(&peer)?;
        let (ours, theirs) = if peer.is_current() { (theirs, ours) } else { (ours, theirs) };
        median(
            ours.iter()
                .zip(theirs)
                .filter(|(_, theirs)| figure(theirs) > 0.0)
                .map(|(ours, theirs)| figure(ours) / figure(theirs))
                .collect(),
        )
    }

    /// The machine description and the result table.
    pub fn markdown(&self) -> String {
        self.markdown_with(Self::table)
    }

    /// Like [`Self::markdown`], with another table.
    pub fn markdown_with(&self, table: fn(&Self, &mut String)) -> String {
        let rounds = self.rounds.values().flat_map(BTreeMap::values).map(Vec::len).max().unwrap_or(0);
        let mut out = format!("Medians of {rounds} rounds. {}.\n\n", self.machine);
        table(self, &mut out);
        if self.rounds.values().flat_map(BTreeMap::values).flatten().any(|measured| measured.gateway_cpu_ms > 0.0) {
            self.turns(&mut out);
        }
        for peer in &self.peers {
            let failed = self.failed(*peer);
            if failed > 0 {
                let _ = writeln!(out, "\n{failed} requests to {} failed and are excluded from the figures.", peer.title());
            }
        }
        out
    }

    /// The rate of every turn in a lab, and the median CPU time of its gateways.
    fn turns(&self, out: &mut String) {
        out.push_str("\n| Operation | Connections | System | Requests/s in each round | Gateway CPU ms per request |\n");
        out.push_str("|---|--:|---|--:|--:|\n");
        for case in self.cases() {
            let title = case.operation.title();
            for &peer in &self.peers {
                let rates: Vec<_> = self.rounds(case, peer).iter().map(|turn| shown(Some(turn.requests_per_second))).collect();
                let cpu = shown(self.median(case, peer, |turn| turn.gateway_cpu_ms));
                let _ = writeln!(out, "| {title} | {} | {} | {} | {cpu} |", case.connections, peer.title(), rates.join(", "));
            }
        }
    }

    /// The first peer's figures, and the ratios to the others.
    fn table(&self, out: &mut String) {
        let [rate, _, p50, p99, cpu, ..] = FIGURES.map(|(_, figure)| figure);
        let mut head = ["Operation", "Connections", "Requests/s", "p50 ms", "p99 ms", "CPU ms"].map(str::to_owned).to_vec();
        for peer in self.others() {
            let relation = if peer.is_current() { "with" } else { "over" };
            head.extend([format!("Rate {relation} {}", peer.title()), "p99".to_owned(), "CPU".to_owned()]);
        }
        let _ = writeln!(out, "| {} |\n|---|{}", head.join(" | "), "--:|".repeat(head.len() - 1));
        for case in self.cases() {
            let mut row = vec![case.operation.title(), case.connections.to_string()];
            row.extend([rate, p50, p99, cpu].map(|figure| shown(self.median(case, self.peers[0], figure))));
            for peer in self.others() {
                let [rate, p99, cpu] = [rate, p99, cpu].map(|figure| shown(self.ratio(case, figure, peer)));
                row.extend([format!("**{rate}**"), p99, cpu]);
            }
            let _ = writeln!(out, "| {} |", row.join(" | "));
        }
    }

    /// The medians, the ratios and every round's rate, for all cases.
    pub fn json(&self) -> Value {
        let cases: Vec<Value> = self
            .rounds
            .keys()
            .map(|&case| {
                let of_peer = |peer: Peer| {
                    FIGURES
                        .iter()
                        .map(|(name, figure)| ((*name).to_owned(), json!(self.median(case, peer, *figure))))
                        .collect::<Value>()
                };
                let peers: Value = self.peers.iter().map(|&peer| (peer.name().to_owned(), of_peer(peer))).collect();
                let ratios_to = |peer: Peer| {
                    FIGURES
                        .iter()
                        .map(|(name, figure)| ((*name).to_owned(), json!(self.ratio(case, *figure, peer))))
                        .collect::<Value>()
                };
                let ratios: Value = self.others().map(|peer| (peer.name().to_owned(), ratios_to(peer))).collect();
                let rates_of =
                    |peer: Peer| self.rounds(case, peer).iter().map(|turn| turn.requests_per_second).collect::<Value>();
                let rates: Value = self.peers.iter().map(|&peer| (peer.name().to_owned(), rates_of(peer))).collect();
                json!({"case": case.to_string(), "medians": peers, "ratios": ratios, "rates": rates})
            })
            .collect();
        let failed: Value = self.peers.iter().map(|&peer| (peer.name().to_owned(), json!(self.failed(peer)))).collect();
        json!({"machine": self.machine.to_string(), "cases": cases, "failed": failed})
    }
}

/// The median, or `None` for no values.
pub fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let low = values.len().checked_sub(1)? / 2;
    let high = values.len() / 2;
    Some(f64::midpoint(values[low], values[high]))
}

/// Formats a figure with about three significant digits.
pub fn shown(figure: Option<f64>) -> String {
    match figure {
        None | Some(0.0) => "–".to_owned(),
        Some(figure) if figure >= 100.0 => format!("{figure:.0}"),
        Some(figure) if figure >= 10.0 => format!("{figure:.1}"),
        Some(figure) if figure >= 0.1 => format!("{figure:.2}"),
        Some(figure) => format!("{figure:.3}"),
    }
}

/// Replaces the text between the markers of a document.
pub fn write_between_markers(path: &Path, section: &str, text: &str) -> anyhow::Result<()> {
    let document = std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
    let changed = between_markers(&document, section, text).with_context(|| format!("{} has no markers", path.display()))?;
    std::fs::write(path, changed).with_context(|| format!("cannot write {}", path.display()))
}

/// The document with another text between the markers of a section, or `None` if it lacks them.
pub fn between_markers(document: &str, section: &str, text: &str) -> Option<String> {
    let [begin, end] = ["begin", "end"].map(|marker| format!("<!-- {section}: {marker} -->"));
    let (before, rest) = document.split_once(&begin)?;
    let (_, after) = rest.split_once(&end)?;
    Some(format!("{before}{begin}\n\n{}\n\n{end}{after}", text.trim()))
}

#[cfg(test)]
mod tests {
    use super::{between_markers, median, shown};

    #[test]
    fn the_median_handles_odd_even_and_empty_inputs() {
        assert_eq!(median(vec![3.0, 1.0, 2.0]), Some(2.0));
        assert_eq!(median(vec![4.0, 1.0, 2.0, 3.0]), Some(2.5));
        assert_eq!(median(Vec::new()), None);
    }

    #[test]
    fn only_the_text_between_the_markers_is_replaced() {
        let document = "a\n<!-- bench: begin -->\nold\n<!-- bench: end -->\nb\n";
        let changed = "a\n<!-- bench: begin -->\n\nnew\n\n<!-- bench: end -->\nb\n";
        assert_eq!(between_markers(document, "bench", "new\n").as_deref(), Some(changed));
        assert_eq!(between_markers(changed, "bench", "new").as_deref(), Some(changed));
        assert_eq!(between_markers("no markers", "bench", "new"), None);
    }

    #[test]
    fn figures_have_three_digits() {
        assert_eq!([1234.5, 99.94, 1.234, 0.0456].map(|figure| shown(Some(figure))), ["1234", "99.9", "1.23", "0.046"]);
    }
}
