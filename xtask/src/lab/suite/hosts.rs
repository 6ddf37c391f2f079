//! The suite `three-hosts`: installs the output of `cairn cluster init` under systemd, as the getting-started page describes.
//! `tests/hosts/getting_started.sh` has the scenario.

use std::process::Command;

use super::remains::Run;
use crate::lab::guard::Guard;
use crate::lab::life::Lab;
use crate::lab::namespaces;
use crate::lab::plan::Place;
use crate::lab::stack::{Programs, Shape, Stack, patroni};
use crate::provision::{self, Tool};
use crate::steps::{Context, Counts};
use crate::{e2e, pages, process};

/// The tools that this suite needs.
pub const NEEDS: &[&Tool] = &[
    &provision::NAMESPACES,
    &provision::SYSTEMD,
    &provision::SEAWEEDFS,
    &provision::POSTGRESQL,
    &provision::ETCD,
    &provision::PATRONI,
    &provision::HAPROXY,
    &provision::CURL,
    &provision::AWS_CLI_1,
];
const PAGE: &str = "docs/getting-started/three-datacentres.md";

/// Runs the scenario in a lab that has only its networks.
pub fn run(context: &mut Context<'_>) -> anyhow::Result<Counts> {
    let (run, programs, workspace) = (Run::begin()?, Programs::of(context), context.workspace);
    let (name, files) = (run.lab("hosts")?, workspace.target().join("e2e").join(context.name));
    e2e::fresh_directory(&files)?;
    pages::write_blocks(workspace.root(), PAGE, &files)?;
    std::fs::create_dir(files.join("bin"))?;
    std::fs::copy(&programs.cairn, files.join("bin/cairn"))?;
    let _guard = Guard::of(std::slice::from_ref(&name))?;
    let shape = Shape { stack: Stack::Empty, ..Shape::default() };
    Lab::up(&name, shape, &programs, &workspace.logs().join(context.name), &mut |_| ())?;
    let (tools, aws) = (workspace.tools().canonicalize()?, provision::AWS_CLI_1.program(&workspace.tools()).with_file_name(""));
    let path = format!("{}:{}:{}:/usr/sbin:/usr/bin", files.join("bin").display(), aws.display(), patroni::PROGRAMS);
    let mut command = Command::new("nsenter");
    command.arg(format!("--net={}", namespaces::path(&name.namespace(Place::Client)).display()));
    command.arg(workspace.root().join("tests/hosts/getting_started.sh")).current_dir(&files).env_clear();
    command.env("PATH", path).env("LAB", name.to_string()).env("XTASK", process::own_program()).env("TOOLS", tools);
    context.run(command.env("PATRONI", &programs.patroni).env("WEED", &programs.weed))?;
    Ok(Counts::ONE_PASSED)
}
