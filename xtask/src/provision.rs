//! The external tools that tests run, each at a pinned version.
//!
//! Each package manager uses the registry that the machine configures for it. Everything except installed Debian packages goes
//! below `target/tools`. A stamp file records the recipe of each installed tool, so a tool is only installed again when its
//! recipe changes. The tools of the default tier install for an ordinary user on any Linux, unless their suite needs root.

pub mod recipes;
mod tools;

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};

use crate::lab;
use crate::steps::Context;
use crate::workspace::Workspace;
pub use tools::*;

/// Error context for a tool that cannot be installed. The test command skips a suite that returns it, or fails the suite in CI.
#[derive(Debug)]
pub struct Unavailable(pub &'static str);

impl std::fmt::Display for Unavailable {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} is unavailable", self.0)
    }
}

/// An external tool.
pub struct Tool {
    /// The name in the test report and below `target/tools`.
    pub name: &'static str,
    /// How the tool is installed.
    pub recipe: Recipe,
}

/// How a tool is installed. A `project` is a directory of this repository, relative to its root.
#[derive(Debug)]
pub enum Recipe {
    /// A Rust program, built with its published lock file. The program has the name of the package.
    Cargo { package: &'static str, version: &'static str },
    /// Python packages (`name==version`) in their own virtual environment, so that tools do not constrain each other.
    Python { packages: &'static [&'static str], program: &'static str },
    /// Prebuilt conda-forge packages (`name==version`) in their own environment. Needs micromamba.
    Conda { packages: &'static [&'static str], program: &'static str },
    /// Python packages in an environment from conda-forge, for a tool that needs a certain version of Python.
    CondaPython { conda: &'static [&'static str], packages: &'static [&'static str], program: &'static str },
    /// The `packages` that a Go project imports, compiled at the versions of its `go.mod` and `go.sum`.
    GoModules { project: &'static str, packages: &'static [&'static str] },
    /// A Go project, built as `program`. `others` are programs among its dependencies, which keep their package names.
    GoProgram { project: &'static str, program: &'static str, others: &'static [&'static str] },
    /// A program of a published Go module, built with the module's own `go.mod`. `package` is relative to the module.
    GoBuild { module: &'static str, version: &'static str, sum: &'static str, package: &'static str, program: &'static str },
    /// Source files of a Go module. `sum` is the module's checksum as in `go.sum`.
    GoFiles { module: &'static str, version: &'static str, sum: &'static str, files: &'static [&'static str] },
    /// The dependencies of a Maven project.
    Maven { project: &'static str },
    /// The dependencies of an npm project, at the versions of its lock file.
    Npm { project: &'static str },
    /// Debian packages, installed on the machine. `program` is an absolute path, because a virtual environment may have a
    /// program of the same name.
    Debian { packages: &'static [&'static str], program: &'static str },
    /// Debian's package for root on Debian 12, because the lab and the pods use its files and its system user. Every other user
    /// gets the package from conda-forge.
    DebianOrConda { debian: &'static Recipe, conda: &'static Recipe },
    /// A program that the machine must have on `PATH`, because conda-forge lacks the version. `name` is for the error message.
    OnPath { program: &'static str, name: &'static str },
    /// A link to the machine's Chromium, or else to Playwright's download. conda-forge has no Chromium.
    Chromium,
    /// One Debian package, unpacked and not installed, so that it starts no service. `program` is a path in the package.
    DebianFiles { package: &'static str, program: &'static str },
    /// Debian packages that create network namespaces. Every run checks again that the machine permits them.
    Namespaces { packages: &'static [&'static str], program: &'static str },
}

impl Tool {
    /// The recipe that applies to this user on this machine.
    fn chosen(&self) -> &Recipe {
        match self.recipe {
            Recipe::DebianOrConda { debian, .. } if recipes::is_root_on_debian_12() => debian,
            Recipe::DebianOrConda { conda, .. } => conda,
            ref recipe => recipe,
        }
    }

    /// The path of the installed program. For a set of libraries or files, the path that tests need to use them.
    pub fn program(&self, tools: &Path) -> PathBuf {
        let directory = self.directory(tools);
        match *self.chosen() {
            Recipe::Cargo { package: program, .. } | Recipe::GoProgram { program, .. } => tools.join("bin").join(program),
            Recipe::Python { program, .. } | Recipe::Conda { program, .. } | Recipe::CondaPython { program, .. } => {
                directory.join("bin").join(program)
            }
            Recipe::Debian { program, .. } | Recipe::Namespaces { program, .. } => PathBuf::from(program),
            Recipe::DebianFiles { program, .. } | Recipe::GoBuild { program, .. } => directory.join(program),
            Recipe::GoModules { .. } => directory.join("go.mod"),
            Recipe::GoFiles { .. } | Recipe::DebianOrConda { .. } => directory,
            Recipe::OnPath { program, .. } => prerequisites::on_path(program).unwrap_or_else(|| directory.join(program)),
            Recipe::Chromium => directory.join("chromium"),
            Recipe::Maven { .. } => directory.join("libraries"),
            Recipe::Npm { .. } => directory.join("node_modules"),
        }
    }

    /// The pinned version, if the recipe itself states it.
    pub fn version(&self) -> Option<&'static str> {
        match self.recipe {
            Recipe::Cargo { version, .. } | Recipe::GoFiles { version, .. } => Some(version),
            Recipe::Python { packages, .. } | Recipe::Conda { packages, .. } => Some(packages.first()?.split_once("==")?.1),
            _ => None,
        }
    }

    /// The files of this repository that the installation depends on.
    fn manifests(&self) -> Vec<String> {
        let (project, names): (_, &[&str]) = match self.recipe {
            Recipe::GoModules { project, .. } => (project, &["go.mod", "go.sum"]),
            Recipe::GoProgram { project, .. } => (project, &["go.mod", "go.sum", "main.go"]),
            Recipe::Maven { project } => (project, &["pom.xml"]),
            Recipe::Npm { project } => (project, &["package.json", "package-lock.json"]),
            _ => return Vec::new(),
        };
        names.iter().map(|name| format!("{project}/{name}")).collect()
    }

    /// The directory that belongs to this tool alone.
    fn directory(&self, tools: &Path) -> PathBuf {
        let kind = match self.chosen() {
            Recipe::Cargo { .. } => "build",
            Recipe::Python { .. } => "python",
            Recipe::Conda { .. } | Recipe::CondaPython { .. } | Recipe::DebianOrConda { .. } => "conda",
            Recipe::GoModules { .. } | Recipe::GoProgram { .. } | Recipe::GoBuild { .. } => "go",
            Recipe::GoFiles { .. } | Recipe::Chromium | Recipe::OnPath { .. } => "files",
            Recipe::Maven { .. } => "maven",
            Recipe::Npm { .. } => "npm",
            Recipe::Debian { .. } | Recipe::DebianFiles { .. } | Recipe::Namespaces { .. } => "debian",
        };
        tools.join(kind).join(self.name)
    }

    /// The tool that installs or runs this one.
    fn runtime(&self) -> Option<&'static Self> {
        match self.recipe {
            Recipe::GoModules { .. } | Recipe::GoProgram { .. } | Recipe::GoBuild { .. } | Recipe::GoFiles { .. } => Some(&GO),
            Recipe::Npm { .. } => Some(&NODE),
            _ => None,
        }
    }

    /// The recipe and the files that it reads. The installation is current while they are unchanged.
    fn stamp(&self, workspace: &Workspace) -> anyhow::Result<String> {
        let mut stamp = format!("{:?}\n", self.chosen());
        for manifest in self.manifests() {
            let path = workspace.root().join(manifest);
            stamp.push_str(&std::fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?);
        }
        Ok(stamp)
    }

    fn is_installed(&self, workspace: &Workspace) -> bool {
        let installed = std::fs::read_to_string(workspace.tools().join("stamps").join(self.name));
        installed.is_ok_and(|installed| self.stamp(workspace).is_ok_and(|stamp| stamp == installed))
            && self.program(&workspace.tools()).exists()
    }

    /// A generous estimate of the seconds that [`Self::provide`] takes on two cores.
    pub fn seconds_to_install(&self, workspace: &Workspace) -> u64 {
        match self.chosen() {
            _ if self.is_installed(workspace) => 0,
            Recipe::Cargo { .. } | Recipe::GoBuild { .. } | Recipe::GoProgram { .. } => 900,
            Recipe::GoModules { .. } => 240,
            Recipe::Python { .. } | Recipe::Conda { .. } | Recipe::CondaPython { .. } | Recipe::Maven { .. } => 30,
            _ => 10,
        }
    }

    /// Installs the tool, unless it is already installed from the same recipe. An error names the next step.
    pub fn provide(&self, context: &mut Context<'_>) -> anyhow::Result<()> {
        if let Some(runtime) = self.runtime() {
            runtime.provide(context)?;
        }
        let tools = context.workspace.tools();
        std::fs::create_dir_all(tools.join("stamps"))?;
        // Another run in the same checkout may be installing this tool.
        let lock = File::create(tools.join("stamps").join(format!("{}.lock", self.name)))?;
        lock.lock()?;
        if self.is_installed(context.workspace) {
            return context.say(&format!("{} is already installed", self.name));
        }
        let program = self.program(&tools);
        let directory = self.directory(&tools);
        let manifests = self.manifests();
        let stamp = self.stamp(context.workspace)?;
        let stamp_path = tools.join("stamps").join(self.name);
        match *self.chosen() {
            Recipe::DebianOrConda { .. } => anyhow::bail!("the recipe of {} nests two choices", self.name),
            Recipe::OnPath { name, .. } => ensure!(program.exists(), "install {name}, and put it on PATH"),
            Recipe::Chromium => recipes::chromium(context, &program)?,
            Recipe::Cargo { package, version } => recipes::cargo(context, &directory, package, version)?,
            Recipe::Python { packages, .. } => recipes::python(context, &directory, packages)?,
            Recipe::Conda { packages, .. } => recipes::conda(context, &directory, packages)?,
            Recipe::CondaPython { conda, packages, .. } => {
                recipes::conda(context, &directory, conda)?;
                recipes::pip(context, &directory, packages)?;
            }
            Recipe::Debian { packages, .. } => recipes::debian(context, packages)?,
            Recipe::DebianFiles { package, .. } => recipes::debian_files(context, &directory, package)?,
            Recipe::Namespaces { packages, .. } => {
                ensure!(rustix::process::geteuid().is_root(), "network namespaces need root");
                recipes::debian(context, packages)?;
                return lab::are_possible();
            }
            Recipe::GoModules { packages, .. } => recipes::go_modules(context, &directory, &manifests, packages)?,
            Recipe::GoProgram { others, .. } => recipes::go_program(context, &directory, &manifests, others)?,
            Recipe::GoBuild { module, version, sum, package, .. } => {
                let source = recipes::go_source(context, &format!("{module}@{version}"), sum)?;
                recipes::go_build(context, &directory, &source, package)?;
            }
            Recipe::GoFiles { module, version, sum, files } => {
                recipes::go_files(context, &directory, &format!("{module}@{version}"), sum, files)?;
            }
            Recipe::Maven { project } => recipes::maven(context, &directory, project)?,
            Recipe::Npm { .. } => recipes::npm(context, &directory, &manifests)?,
        }
        ensure!(program.exists(), "{} was installed, but {} is missing", self.name, program.display());
        std::fs::write(&stamp_path, stamp).with_context(|| format!("cannot write {}", stamp_path.display()))
    }
}
