//! Runs the shell blocks of a page in `docs/tools`, so that the tests execute exactly what the page shows.
//!
//! A block runs under `sh -eu` in the scratch directory, with the tool first in `PATH`. It gets the variables that
//! docs/tools/README.md tells users to set: `ENDPOINT`, `AWS_ACCESS_KEY_ID`, `AWS_SECRET_ACCESS_KEY`, and for HTTPS `CA`. The
//! block `settings` is prepended to every other block. A block for one scheme has a name that ends in `over http` or `over
//! https`. Blocks that would teach a reader nothing about Cairn are in `tests/client_tools/guides/TOOL.blocks`.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, anyhow, ensure};

use super::Suite;
use super::service::{Keys, Scheme};
use crate::pages::{self, Block, DIRECTORY, Kind};

/// The block that is prepended to every other block.
const SETTINGS: &str = "settings";

/// A page and its tool.
pub struct Page {
    name: &'static str,
    blocks: Vec<Block>,
    /// The directory of the tool's program.
    path: PathBuf,
    /// Selects the blocks whose names end in `over SCHEME`.
    scheme: Scheme,
    ran: RefCell<BTreeSet<String>>,
}

impl Page {
    /// Reads the page `name` in `docs/tools`. `program` is the path of the tool.
    pub fn open(suite: &Suite<'_, '_>, name: &'static str, program: &Path) -> anyhow::Result<Self> {
        let path = suite.context.workspace.root().join(DIRECTORY).join(name);
        let mut text = std::fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
        let further = suite.context.workspace.root().join("tests/client_tools/guides").join(name).with_extension("blocks");
        if further.exists() {
            text += &std::fs::read_to_string(further)?;
        }
        let blocks = pages::blocks(&text).map_err(|(line, what)| anyhow!("{DIRECTORY}{name}:{line}: {what}"))?;
        let path = program.parent().unwrap_or(Path::new("/")).to_path_buf();
        Ok(Self { name, blocks, path, scheme: suite.service.scheme(), ran: RefCell::default() })
    }

    /// The command that runs a block.
    pub fn command(&self, suite: &Suite<'_, '_>, name: &str) -> anyhow::Result<Command> {
        let block = self.block(name).with_context(|| format!("{DIRECTORY}{} has no block {name:?}", self.name))?;
        let command = self.shell(suite, &block.text);
        self.ran.borrow_mut().insert(name.to_owned());
        Ok(command)
    }

    /// A command for shell code that is not on the page, with the page's settings.
    pub fn shell(&self, suite: &Suite<'_, '_>, lines: &str) -> Command {
        let mut script = String::new();
        for settings in [SETTINGS.to_owned(), format!("{SETTINGS} over {}", self.scheme)] {
            if let Some(block) = self.block(&settings) {
                script.push_str(&block.text);
                self.ran.borrow_mut().insert(settings);
            }
        }
        script.push_str(lines);
        shell(suite, &[&self.path], &script)
    }

    /// Runs a block and returns its standard output.
    pub fn run(&self, suite: &mut Suite<'_, '_>, name: &str) -> anyhow::Result<String> {
        let mut command = self.command(suite, name)?;
        suite.output(&mut command)
    }

    /// Runs the variant of a block for the current scheme, if the page has one.
    pub fn run_for_scheme(&self, suite: &mut Suite<'_, '_>, name: &str) -> anyhow::Result<()> {
        let name = format!("{name} over {}", self.scheme);
        if self.block(&name).is_some() { self.run(suite, &name).map(drop) } else { Ok(()) }
    }

    /// Fails unless every block for the current scheme has been run.
    pub fn was_run(&self) -> anyhow::Result<()> {
        let ran = self.ran.borrow();
        let other = match self.scheme {
            Scheme::Http => Scheme::Https,
            Scheme::Https => Scheme::Http,
        };
        let left: Vec<&str> = self
            .blocks
            .iter()
            .filter_map(|block| if let Kind::Run(name) = &block.kind { Some(name.as_str()) } else { None })
            .filter(|name| !ran.contains(*name) && !name.ends_with(&format!(" over {other}")))
            .collect();
        ensure!(left.is_empty(), "no scenario ran the blocks {left:?} of {DIRECTORY}{}", self.name);
        Ok(())
    }

    fn block(&self, name: &str) -> Option<&Block> {
        self.blocks.iter().find(|block| matches!(&block.kind, Kind::Run(own) if own == name))
    }
}

/// A command that runs a script with the variables of docs/tools/README.md, and with `directories` first in `PATH`.
pub(super) fn shell(suite: &Suite<'_, '_>, directories: &[&Path], script: &str) -> Command {
    let mut command = suite.command(Path::new("/bin/sh"));
    let path = command.get_envs().find(|(name, _)| *name == "PATH").and_then(|(_, value)| value).unwrap_or_default();
    let first: Vec<_> = directories.iter().map(|directory| directory.to_string_lossy()).collect();
    let path = format!("{}:{}", first.join(":"), path.to_string_lossy());
    command
        .args(["-euc", script])
        .env("PATH", path)
        .env("ENDPOINT", suite.service.endpoint())
        .env("AWS_ACCESS_KEY_ID", Keys::ACCESS_KEY_ID)
        .env("AWS_SECRET_ACCESS_KEY", Keys::SECRET_ACCESS_KEY);
    if let Some(authority) = suite.service.certificate_authority() {
        command.env("CA", authority);
    }
    command
}
