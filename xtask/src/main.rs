//! `cargo xtask`: the project's test, benchmark, fuzzing and lab commands. They are written in Rust so that they work the same
//! way on every machine and in CI.

mod bench;
mod clock;
mod dist;
mod e2e;
mod fuzz;
mod history;
mod http;
mod image;
mod lab;
mod manual;
mod pages;
#[path = "../../crates/cairn-testkit/src/ports.rs"]
mod ports;
mod process;
mod provision;
mod pytest;
mod results;
mod runner;
mod steps;
mod style;
mod wait;
mod workspace;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

use crate::workspace::Workspace;

/// The project's own commands.
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
struct CommandLine {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Run the checks and test suites, and report the time of each.
    Test(runner::Options),
    #[command(hide = true)]
    Step(runner::step_process::Arguments),
    /// Compare Cairn with stock SeaweedFS: throughput, latency and CPU time per request.
    Bench(bench::Arguments),
    /// Run coverage-guided fuzzing until each target has had its CPU time. Resumes the previous run.
    Fuzz(fuzz::Arguments),
    /// Write the test fixtures of a release with its binary.
    Freeze(e2e::release::FreezeArguments),
    /// Build the tarball, the Debian package, the container image and the chart archive in target/dist.
    Dist(dist::Arguments),
    /// Build a container image that holds only Cairn: target/image/cairn.tar, an OCI archive.
    Image,
    /// Build the manual as a static site in target/manual, and check its links.
    Manual,
    /// Run Kubernetes with the chart on this machine, and open a shell in it. Leaving the shell removes the cluster.
    Kubernetes(e2e::pods::Arguments),
    /// Run three datacentres on this machine and inject faults: networks, SeaweedFS, PostgreSQL, gateways.
    Lab(lab::Arguments),
}

fn main() -> ExitCode {
    match run(CommandLine::parse()) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(command_line: CommandLine) -> anyhow::Result<ExitCode> {
    let workspace = Workspace::find();
    process::stop_children_with_us()?;
    match command_line.task {
        // A running lab keeps no state in the checkout, so its commands also work outside one.
        Task::Lab(arguments) => lab::run(workspace, arguments),
        Task::Kubernetes(arguments) => e2e::pods::run(&workspace?, &arguments),
        Task::Bench(arguments) => bench::run(&workspace?, &arguments),
        Task::Fuzz(arguments) => fuzz::run(&workspace?, &arguments),
        Task::Freeze(arguments) => e2e::release::freeze(&workspace?, &arguments),
        Task::Dist(arguments) => dist::run(&workspace?, &arguments),
        Task::Image => image::run(&workspace?),
        Task::Manual => manual::run(&workspace?),
        Task::Test(options) => runner::run(&workspace?, &options),
        Task::Step(arguments) => runner::step_process::run(&workspace?, &arguments),
    }
}
