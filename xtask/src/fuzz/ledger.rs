//! How long each target has been fuzzed, on whatever machines: `fuzz/ledger.json`. Only runs that used all their time and found nothing count.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Context as _;
use serde::{Deserialize, Serialize};

/// What libFuzzer did in one run, or in all of a target's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Figures {
    /// Processor time.
    pub cpu_seconds: u64,
    executions: u64,
    /// Branches of the program that were taken, by the end of the last run.
    edges: u64,
    /// The same, told apart by how often an input takes them.
    features: u64,
}

impl Figures {
    /// What libFuzzer and the program say at the end, if they came so far.
    pub fn said_in(words: &str) -> Option<Self> {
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

/// The sums, by the names of targets.
#[derive(Default, Serialize, Deserialize)]
pub struct Ledger(BTreeMap<String, Figures>);

impl Ledger {
    /// # Errors
    /// Where the file cannot be read, or is no ledger.
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        let text = std::fs::read(path).with_context(|| format!("{} cannot be read", path.display()))?;
        serde_json::from_slice(&text).with_context(|| format!("{} is not a ledger", path.display()))
    }

    /// # Errors
    /// Where the file cannot be written; it is as it was then.
    pub fn write(&self, path: &Path) -> anyhow::Result<()> {
        let new = path.with_extension("new");
        std::fs::write(&new, serde_json::to_string_pretty(self)? + "\n")
            .and_then(|()| std::fs::rename(&new, path))
            .with_context(|| format!("{} cannot be written", path.display()))
    }

    /// All that a target has had.
    pub fn of(&self, name: &str) -> Figures {
        self.0.get(name).copied().unwrap_or_default()
    }

    /// Counts a run.
    pub fn add(&mut self, name: &str, run: Figures) {
        let sum = self.0.entry(name.to_owned()).or_default();
        *sum = Figures { cpu_seconds: sum.cpu_seconds + run.cpu_seconds, executions: sum.executions + run.executions, ..run };
    }

    /// Of these targets the first that has had least, and the seconds that it lacks; none where all have had enough.
    pub fn neediest<'name>(&self, names: &[&'name str], cpu_seconds: u64) -> Option<(&'name str, u64)> {
        let name = names.iter().min_by_key(|name| self.of(name).cpu_seconds)?;
        let lacking = cpu_seconds.saturating_sub(self.of(name).cpu_seconds);
        (lacking > 0).then_some((name, lacking))
    }
}

#[cfg(test)]
mod tests {
    use super::{Figures, Ledger};

    const RUN: Figures = Figures { cpu_seconds: 12, executions: 3456, edges: 17, features: 80 };

    #[test]
    fn figures_are_the_last_that_were_said() {
        let words = "#2\tINITED cov: 7 ft: 8 corp: 1/1b\n#9\tNEW    cov: 17 ft: 80 corp: 1/1b\nstat::cpu_seconds: 12\n\
                     stat::number_of_executed_units: 3456\n";
        assert_eq!(Figures::said_in(words), Some(RUN));
        assert_eq!(Figures::said_in(&words.replace("stat::cpu_seconds: 12", "==1== ERROR")), None, "it did not use its time");
    }

    #[test]
    fn time_adds_up_and_goes_to_whoever_has_had_least() {
        let mut ledger = Ledger::default();
        ledger.add("one", RUN);
        ledger.add("one", Figures { edges: 18, ..RUN });
        assert_eq!(ledger.of("one"), Figures { cpu_seconds: 24, executions: 6912, edges: 18, features: 80 });
        assert_eq!(ledger.neediest(&["one", "other"], 30), Some(("other", 30)));
        assert_eq!(ledger.neediest(&["one"], 30), Some(("one", 6)));
        assert_eq!(ledger.neediest(&["one"], 24), None);
    }
}
