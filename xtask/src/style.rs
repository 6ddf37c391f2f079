//! Automated checks of the project's own style rules.

mod imports;
mod layers;
mod pages;
mod rules;
mod rust;
pub mod sources;
mod suites;
mod tasks;
mod words;

use std::path::Path;

use serde_json::Value;

use crate::results::{Outcome, Test};
use crate::steps::Context;
use sources::Sources;

/// The input of the checks.
struct Tree {
    sources: Sources,
    /// The output of `cargo metadata --no-deps`.
    metadata: Value,
}

/// A check's name, and a function that returns one line per violation.
type Check = (&'static str, fn(&Tree) -> Vec<String>);

const CHECKS: &[Check] = &[
    ("a Rust file has at most 800 lines", |tree| rust::long_files(&tree.sources)),
    ("a comment line has at most 130 columns", |tree| rust::long_comments(&tree.sources)),
    ("a module starts with a doc comment", |tree| rust::modules_without_docs(&tree.sources)),
    ("a property test takes its seed from cairn-seeds", |tree| rust::unseeded_properties(&tree.sources)),
    ("dependencies between crates point downwards", |tree| layers::upward_dependencies(&tree.metadata)),
    ("no module that an admin handler imports reaches the router", |tree| imports::cycle_through_router(&tree.sources)),
    ("every crate inherits the workspace's lints, which forbid unsafe code", missing_lints),
    ("tasks and threads start through cairn-jobs", |tree| tasks::bare_spawns(&tree.sources)),
    ("every file of Python tests is in a suite", |tree| suites::files_without_suite(&tree.sources)),
    ("a cited rule exists", |tree| rules::unknown(&tree.sources)),
    ("every rule is cited by a test or listed as untested", |tree| rules::untested(&tree.sources)),
    ("the pages of docs/tools show only tested code", |tree| pages::drifted(&tree.sources)),
    ("every excerpt that a test marks appears on a page", |tree| pages::unused_excerpts(&tree.sources)),
    ("a page names the tested version of its tool", |tree| pages::versions_not_named(&tree.sources)),
    ("no unfinished work", |tree| words::unfinished(&tree.sources)),
];

/// Runs every check on the files of the checkout.
pub fn check(context: &mut Context<'_>) -> anyhow::Result<()> {
    let sources = Sources::read(context.workspace.root())?;
    let tree = Tree { sources, metadata: context.workspace.metadata(&["--no-deps"])? };
    for (name, find) in CHECKS {
        let findings = find(&tree);
        let outcome = if findings.is_empty() { Outcome::Passed } else { Outcome::Failed(findings.join("\n        ")) };
        context.record(&Test::new(*name, outcome))?;
    }
    Ok(())
}

/// Reports crates without `lints.workspace = true`, and a workspace that does not forbid unsafe code.
fn missing_lints(tree: &Tree) -> Vec<String> {
    let takes_lints =
        |manifest: &str| std::fs::read_to_string(manifest).is_ok_and(|text| text.contains("[lints]\nworkspace = true\n"));
    let mut findings: Vec<String> = layers::manifests(&tree.metadata)
        .into_iter()
        .filter(|(_, manifest)| !takes_lints(manifest))
        .map(|(name, _)| format!("{name} does not say [lints] workspace = true"))
        .collect();
    let forbidden = tree
        .sources
        .all()
        .any(|file| Path::new(&file.path) == Path::new("Cargo.toml") && file.text.contains("unsafe_code = \"forbid\""));
    if !forbidden {
        findings.push("the workspace does not forbid unsafe code".to_owned());
    }
    findings
}
