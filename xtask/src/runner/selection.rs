//! Decides which steps a run has.

use std::time::Duration;

use anyhow::Context as _;

use super::schedule::Machine;
use super::{Options, changes, groups};
use crate::provision::Tool;
use crate::steps::{self, BUILD, Step, Tier};
use crate::workspace::Workspace;

/// The steps of a run.
pub struct Selection {
    pub steps: Vec<&'static Step>,
    /// The steps that the options select, but that do not fit in `--minutes`.
    pub left_out: Vec<&'static Step>,
}

/// The steps that the options select, with the build if they need it.
pub fn select(workspace: &Workspace, options: &Options) -> anyhow::Result<Selection> {
    let all: Vec<&'static Step> = steps::all().collect();
    let mut wanted = if let Some(commit) = &options.changed {
        by_paths(&all, &changes::since(workspace.root(), commit)?)
    } else if let Some(group) = options.group {
        groups::members(&all, group)
    } else {
        by_name_or_tier(&all, options)?
    };
    let within_budget = |steps: &[&'static Step]| match options.budget() {
        Some(budget) => within(budget, steps, Machine::this(options.long), |tool| tool.seconds_to_install(workspace)),
        None => Selection { steps: steps.to_vec(), left_out: Vec::new() },
    };
    if options.take_turns {
        let fits = |step| within_budget(&[step]).left_out.is_empty();
        wanted = with_turn(&all, changes::commit_count(workspace.root())?, fits, wanted);
    }
    let mut selection = within_budget(&wanted);
    let lacks_build = selection.steps.iter().all(|step| step.name != BUILD);
    if lacks_build && selection.steps.iter().any(|step| step.needs_build) {
        selection.steps.splice(..0, all.iter().copied().filter(|step| step.name == BUILD));
    }
    selection.steps.retain(|step| !(options.no_build && step.name == BUILD));
    Ok(selection)
}

pub(super) fn by_name_or_tier(all: &[&'static Step], options: &Options) -> anyhow::Result<Vec<&'static Step>> {
    for name in &options.only {
        let names = || all.iter().map(|step| step.name).collect::<Vec<_>>().join(", ");
        all.iter().find(|step| step.name == name).with_context(|| format!("unknown suite {name:?}; choose from {}", names()))?;
    }
    let is_wanted = |step: &&Step| match options.tier.as_slice() {
        _ if !options.only.is_empty() => options.only.iter().any(|name| name == step.name),
        _ if options.quick => step.tier == Tier::Quick,
        [] => (options.list && options.minutes.is_none()) || step.tier <= Tier::Default,
        tiers => tiers.contains(&step.tier) || (step.tier == Tier::Quick && tiers.contains(&Tier::Default)),
    };
    Ok(all.iter().copied().filter(is_wanted).collect())
}

/// The extended suites that these paths select. The suites of an earlier path come first, and among them the shortest.
pub(super) fn by_paths(all: &[&'static Step], changed: &[String]) -> Vec<&'static Step> {
    let first_change = |step: &Step| changed.iter().position(|path| step.paths.iter().any(|start| path.starts_with(start)));
    let mut selected: Vec<_> =
        all.iter().copied().filter(|step| step.tier == Tier::Extended && first_change(step).is_some()).collect();
    selected.sort_by_key(|step| (first_change(step), step.seconds));
    selected
}

/// Puts the extended suite whose turn it is before the `wanted` ones. Only suites that fit have turns, so none is wasted.
pub(super) fn with_turn(
    all: &[&'static Step],
    turn: usize,
    fits: impl Fn(&'static Step) -> bool,
    mut wanted: Vec<&'static Step>,
) -> Vec<&'static Step> {
    let candidates: Vec<_> = all.iter().copied().filter(|step| step.tier == Tier::Extended && fits(step)).collect();
    if let Some(index) = turn.checked_rem(candidates.len()) {
        wanted.retain(|step| step.name != candidates[index].name);
        wanted.insert(0, candidates[index]);
    }
    wanted
}

/// Takes the steps in order, each if it still fits in the budget with the installation of its tools.
pub(super) fn within(
    budget: Duration,
    wanted: &[&'static Step],
    machine: Machine,
    to_install: impl Fn(&Tool) -> u64,
) -> Selection {
    let mut selection = Selection { steps: Vec::new(), left_out: Vec::new() };
    for step in wanted {
        selection.steps.push(step);
        let installation = Duration::from_secs(tools_of(&selection.steps).into_iter().map(&to_install).sum());
        if installation + machine.estimate(&selection.steps) > budget {
            selection.left_out.extend(selection.steps.pop());
        }
    }
    selection
}

/// Each tool of these steps, once.
pub fn tools_of(steps: &[&Step]) -> Vec<&'static Tool> {
    let mut tools: Vec<&Tool> = Vec::new();
    for tool in steps.iter().flat_map(|step| step.needs) {
        if tools.iter().all(|other| other.name != tool.name) {
            tools.push(tool);
        }
    }
    tools
}
