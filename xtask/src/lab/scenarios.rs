//! Selects the scenarios of the lab, the hosts and the pods by name, and runs the Python ones one by one.

use std::process::Command;

use anyhow::{Context as _, ensure};

use crate::e2e::release::upgrade::{PREVIOUS, RELEASES, Release};
use crate::provision::{BOTO3, Unavailable};
use crate::pytest::{ONLY, Selection};
use crate::results::{Outcome, Test};
use crate::steps::Context;
use crate::{clock, process};

/// The scenarios that [`ONLY`] selects. An empty selection is an error.
pub fn select<T>(all: &[T], name: fn(&T) -> &str) -> anyhow::Result<Vec<&T>> {
    matching(&std::env::var(ONLY).unwrap_or_default(), all, name)
}

fn matching<'all, T>(only: &str, all: &'all [T], name: fn(&T) -> &str) -> anyhow::Result<Vec<&'all T>> {
    let parts = only.split(',').map(|part| part.trim().to_lowercase().replace(['-', ' '], "_"));
    let parts: Vec<String> = parts.filter(|part| !part.is_empty()).collect();
    let selected: Vec<&T> =
        all.iter().filter(|one| parts.is_empty() || parts.iter().any(|part| name(one).contains(part))).collect();
    let names: Vec<&str> = all.iter().map(name).collect();
    ensure!(!selected.is_empty(), "{ONLY}={only} matches no scenario; choose from {}", names.join(", "));
    Ok(selected)
}

/// A Python test that needs a cluster of its own.
pub struct Scenario {
    /// pytest's node ID.
    node: String,
}

impl Scenario {
    /// The test's name without `test_`.
    pub fn name(&self) -> &str {
        self.node.rsplit_once("::test_").map_or(&self.node, |(_, name)| name)
    }

    /// The release that a scenario named `from_latest` or like `from_0_7_0` upgrades. A suffix `_on_…` names its platform.
    pub fn release(&self) -> anyhow::Result<Option<&'static Release>> {
        let Some(version) = self.name().strip_prefix("from_") else { return Ok(None) };
        let version = version.split_once("_on_").map_or(version, |(version, _)| version);
        let version = if version == "latest" { PREVIOUS.version.to_owned() } else { version.replace('_', ".") };
        let release = RELEASES.into_iter().find(|release| release.version == version);
        release.with_context(|| format!("there is no release {version}")).map(Some)
    }

    /// Runs and records the test. `python` starts the cluster's namespaces, and ends with an interpreter.
    pub fn run(&self, context: &mut Context<'_>, python: &mut Command) -> anyhow::Result<()> {
        // The log must have the measurements of a test that passes too.
        Selection::of(&[&self.node]).run(context, python.env("PYTEST_ADDOPTS", "--capture=no"))
    }
}

/// Calls `run` for each selected test of a file below `tests`. An error fails that scenario, and the others still run.
pub fn each(
    context: &mut Context<'_>,
    file: &str,
    run: impl Fn(&mut Context<'_>, &Scenario) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut collect = Command::new(BOTO3.program(&context.workspace.tools()));
    collect.current_dir(context.workspace.root().join("tests")).args(["-m", "pytest", "--collect-only", "--verbosity=-1", file]);
    let listing = process::capture(&mut collect).with_context(|| format!("pytest cannot collect tests/{file}"))?;
    let nodes = listing.lines().filter(|line| line.starts_with(&format!("{file}::")));
    let all: Vec<Scenario> = nodes.map(|node| Scenario { node: node.to_owned() }).collect();
    for scenario in select(&all, Scenario::name)? {
        let started = clock::now();
        if let Err(error) = run(context, scenario) {
            let outcome = if error.is::<Unavailable>() { Outcome::Skipped } else { Outcome::Failed };
            context.record(&Test::new(&scenario.node, outcome(format!("{error:#}"))).timed(started.elapsed()))?;
        }
        context.say(&format!("measured: {} took {} s with its set-up", scenario.name(), started.elapsed().as_secs()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{PREVIOUS, Scenario, matching};

    #[test]
    fn parts_of_names_select_scenarios_and_an_empty_selection_fails() {
        let all = ["kill_standby", "kill_primary", "freeze"];
        let select = |only| matching(only, &all, |name| name);
        assert_eq!(select("").unwrap().len(), 3);
        assert_eq!(select("Kill-standby, freeze,").unwrap(), [&"kill_standby", &"freeze"]);
        assert!(select("drain").unwrap_err().to_string().ends_with("choose from kill_standby, kill_primary, freeze"));
    }

    #[test]
    fn only_an_upgrade_needs_a_release() {
        let version = |node: &str| Scenario { node: node.to_owned() }.release().map(|release| Some(release?.version));
        assert_eq!(version("cluster/hosts/test_upgrade.py::test_from_0_7_0").unwrap(), Some("0.7.0"));
        assert_eq!(version("cluster/kubernetes/test_upgrade.py::Upgrade::test_from_latest").unwrap(), Some(PREVIOUS.version));
        assert_eq!(version("cluster/hosts/test_install.py::test_access").unwrap(), None);
        assert!(version("cluster/hosts/test_upgrade.py::test_from_0_0_9").is_err());
    }
}
