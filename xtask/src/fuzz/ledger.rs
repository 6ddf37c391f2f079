//! `fuzz/ledger.json` records how long each target has been fuzzed, over all machines. Only complete runs without a failure
//! count.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Context as _;
use serde::{Deserialize, Serialize};

/// The statistics of one run, or of all runs of a target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Figures {
    pub cpu_seconds: u64,
    executions: u64,
    /// The branches covered at the end of the last run.
    edges: u64,
    /// libFuzzer's features: the branches, distinguished by their hit counts.
    features: u64,
}

impl Figures {
    /// Parses the final statistics from the fuzzer's output. Returns `None` if it ended early.
    pub fn parse(words: &str) -> Option<Self> {
        let last = |name: &str| words.rsplit_once(name)?.1.split_whitespace().next()?.parse().ok();
        Some(Self {
            cpu_seconds: last("stat::cpu_seconds:")?,
            executions: last("stat::number_of_executed_units:")?,
            edges: last(" cov: ")?,
            features: last(" ft: ")?,
        })
    }
}

impl std::fmt::Display for Figures {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { cpu_seconds, executions, edges, features } = self;
        write!(formatter, "{executions} executions in {cpu_seconds} CPU seconds, {edges} edges, {features} features")
    }
}

/// The totals for each target.
#[derive(Default, Serialize, Deserialize)]
pub struct Ledger(BTreeMap<String, Figures>);

impl Ledger {
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        let text = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
        serde_json::from_slice(&text).with_context(|| format!("{} is not a ledger", path.display()))
    }

    /// Replaces the file atomically.
    pub fn write(&self, path: &Path) -> anyhow::Result<()> {
        let new = path.with_extension("new");
        std::fs::write(&new, serde_json::to_string_pretty(self)? + "\n")
            .and_then(|()| std::fs::rename(&new, path))
            .with_context(|| format!("cannot write {}", path.display()))
    }

    /// The totals of a target.
    pub fn of(&self, name: &str) -> Figures {
        self.0.get(name).copied().unwrap_or_default()
    }

    /// Adds a run to the totals.
    pub fn add(&mut self, name: &str, run: Figures) {
        let sum = self.0.entry(name.to_owned()).or_default();
        *sum = Figures { cpu_seconds: sum.cpu_seconds + run.cpu_seconds, executions: sum.executions + run.executions, ..run };
    }

    /// The target with the least CPU time, and its remaining seconds. Returns `None` if all have reached `cpu_seconds`.
    pub fn least_fuzzed<'name>(&self, names: &[&'name str], cpu_seconds: u64) -> Option<(&'name str, u64)> {
        let name = names.iter().min_by_key(|name| self.of(name).cpu_seconds)?;
        let remaining = cpu_seconds.saturating_sub(self.of(name).cpu_seconds);
        (remaining > 0).then_some((name, remaining))
    }
}

#[cfg(test)]
mod tests {
    use super::{Figures, Ledger};

    const RUN: Figures = Figures { cpu_seconds: 12, executions: 3456, edges: 17, features: 80 };

    #[test]
    fn the_final_statistics_are_parsed() {
        let words = "#2\tINITED cov: 7 ft: 8 corp: 1/1b\n#9\tNEW    cov: 17 ft: 80 corp: 1/1b\nstat::cpu_seconds: 12\n\
                     stat::number_of_executed_units: 3456\n";
        assert_eq!(Figures::parse(words), Some(RUN));
        assert_eq!(Figures::parse(&words.replace("stat::cpu_seconds: 12", "==1== ERROR")), None, "it did not use its time");
    }

    #[test]
    fn time_accumulates_and_the_least_fuzzed_target_is_next() {
        let mut ledger = Ledger::default();
        ledger.add("one", RUN);
        ledger.add("one", Figures { edges: 18, ..RUN });
        assert_eq!(ledger.of("one"), Figures { cpu_seconds: 24, executions: 6912, edges: 18, features: 80 });
        assert_eq!(ledger.least_fuzzed(&["one", "other"], 30), Some(("other", 30)));
        assert_eq!(ledger.least_fuzzed(&["one"], 30), Some(("one", 6)));
        assert_eq!(ledger.least_fuzzed(&["one"], 24), None);
    }
}
