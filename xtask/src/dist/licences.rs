//! Collects the licence texts that must accompany the binary.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::Path;

use anyhow::Context as _;

use super::architecture::Architecture;
use crate::e2e::tree;
use crate::process::capture;
use crate::workspace::Workspace;

const RUNTIME: &str = "The binary contains the GNU C Library (LGPL-2.1-or-later) of the machine that built it, the Rust standard\n\
                       library (MIT OR Apache-2.0), and these crates:";

/// Cairn's licence, the list of crates in the binary, and each distinct licence file of those crates.
pub fn text(workspace: &Workspace, architecture: Architecture) -> anyhow::Result<String> {
    let linked = ["tree", "--locked", "--package=cairn", "--edges=normal,no-proc-macro", "--prefix=none", "--color=never"];
    let linked = capture(workspace.cargo(&linked).args(["--target", &architecture.triple()]))?;
    let linked: BTreeSet<&str> = linked.lines().collect();
    let mut text = format!("{}\n{RUNTIME}\n\n", std::fs::read_to_string(workspace.root().join("LICENSE"))?);
    let mut notices: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    let metadata = workspace.metadata(&["--filter-platform", &architecture.triple()])?;
    for package in metadata["packages"].as_array().context("cargo metadata lists no packages")? {
        let field = |name: &str| package[name].as_str().unwrap_or_default();
        // The lines of Cairn's own crates end with a path, so they do not match.
        let name = format!("{} v{}", field("name"), field("version"));
        if !linked.contains(name.as_str()) {
            continue;
        }
        writeln!(text, "{name}: {}", field("license"))?;
        let directory = Path::new(field("manifest_path")).with_file_name("");
        // Subdirectories hold the licences of bundled C libraries.
        for file in tree::files(&directory)?.keys().filter(|file| is_notice(file)) {
            let notice = String::from_utf8_lossy(&std::fs::read(directory.join(file))?).trim().to_owned();
            notices.entry(notice).or_default().insert(name.clone());
        }
    }
    for (notice, crates) in notices {
        writeln!(text, "\n{}\n{}\n\n{notice}", "-".repeat(80), Vec::from_iter(crates).join("\n"))?;
    }
    Ok(text)
}

fn is_notice(file: &Path) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy().to_uppercase();
    ["LICENSE", "LICENCE", "COPYING", "COPYRIGHT", "NOTICE"].iter().any(|start| name.starts_with(start))
        && file.extension().is_none_or(|extension| extension != "rs")
}
