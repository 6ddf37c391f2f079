//! Paths in the checkout. This tool writes its output below `target`.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;

/// A checkout of the project.
pub struct Workspace {
    root: PathBuf,
    target: PathBuf,
}

impl Workspace {
    /// Finds the nearest ancestor of the current directory whose `Cargo.toml` declares a workspace.
    pub fn find() -> anyhow::Result<Self> {
        let start = std::env::current_dir().context("cannot read the current directory")?;
        let root = start
            .ancestors()
            .find(|directory| {
                std::fs::read_to_string(directory.join("Cargo.toml"))
                    .is_ok_and(|text| text.lines().any(|line| line == "[workspace]"))
            })
            .with_context(|| format!("no Cargo workspace at {} or above it", start.display()))?
            .to_path_buf();
        let target = std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root.join("target"), |directory| start.join(directory));
        Ok(Self { root, target })
    }

    /// The directory of the workspace's `Cargo.toml`.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Cargo's target directory.
    pub fn target(&self) -> &Path {
        &self.target
    }

    /// The directory of the external tools.
    pub fn tools(&self) -> PathBuf {
        self.target.join("tools")
    }

    /// The directory of the steps' logs.
    pub fn logs(&self) -> PathBuf {
        self.target.join("xtask").join("logs")
    }

    /// The log of a step.
    pub fn log(&self, step: &str) -> PathBuf {
        self.logs().join(format!("{step}.log"))
    }

    /// The results of a step's tests.
    pub fn results(&self, step: &str) -> PathBuf {
        self.logs().join(format!("{step}.tests.jsonl"))
    }

    /// A `cargo` command in the workspace root.
    pub fn cargo(&self, arguments: &[&str]) -> Command {
        let mut command = prerequisites::cargo();
        command.current_dir(&self.root).args(arguments);
        command
    }

    /// The output of `cargo metadata`.
    pub fn metadata(&self, arguments: &[&str]) -> anyhow::Result<serde_json::Value> {
        let text = crate::process::capture(self.cargo(&["metadata", "--format-version=1", "--locked"]).args(arguments))?;
        serde_json::from_str(&text).context("the output of cargo metadata is not JSON")
    }
}
