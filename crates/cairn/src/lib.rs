//! The `cairn` binary as a library: option parsing, wiring, telemetry and shutdown.
//!
//! The binary only calls [`run`].

mod admin;
mod backup;
mod banner;
mod certificates;
mod check;
mod cli;
mod cloudnativepg;
mod cluster;
mod clustered_options;
mod config;
mod console;
mod container;
mod data_directory;
mod databases;
mod doctor;
mod encryption;
mod foundation;
#[cfg(feature = "fuzz")]
pub mod fuzz;
mod grammar;
mod limits;
mod listen;
mod logging;
mod manifests;
mod master_key;
mod memory;
mod metrics;
mod minio;
mod oidc;
mod open_files;
mod operator;
mod placement;
mod promotion_gate;
mod root_key;
mod serve;
mod sso;
mod tls;

use std::process::ExitCode;

use cairn_engines::ServeError;
use clap::CommandFactory as _;

use crate::cli::{Cli, Command};
use crate::config::Invocation;
use crate::logging::LogFormat;

/// Runs the subcommand on the process's command line. `--version` shows `commit`.
pub fn run(commit: &str) -> ExitCode {
    memory::suspend_huge_pages();
    let Invocation { cli, log_format, warnings, target } = Invocation::of_process();
    target.install();
    log_format.install();
    let _flush = logging::FlushOnExit;
    if matches!(cli, Ok(Cli { command: Command::Serve(_) | Command::Operator(_) | Command::Cosi(_), .. }))
        && let Err(error) = log_format.start_queues()
    {
        tracing::warn!("cannot start the log's threads, so a stalled log would block this process: {error}");
    }
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    let cli = match cli {
        Ok(cli) => cli,
        Err(error) if log_format == LogFormat::Json && error.use_stderr() => {
            log_format.fatal(&config::message(&error));
            return ExitCode::from(2);
        }
        Err(version) if version.kind() == clap::error::ErrorKind::DisplayVersion => {
            let line = format!("{} (commit {commit})\n", config::message(&version));
            return cairn_config::manual::print(line.as_bytes()).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS);
        }
        Err(error) => error.exit(),
    };
    let result = match cli.command {
        Command::Serve(options) => match manifests::startup::Startup::read(&options) {
            Ok(manifests) => serve::run(options, manifests),
            Err(error) => {
                log_format.fatal(&error.0);
                return ExitCode::from(2);
            }
        },
        Command::Status { common, options } => return admin::command::run_status(common, options),
        Command::Admin(options) => return admin::command::run(options),
        Command::Backup(options) => return backup::run(options),
        Command::MasterKey(options) => master_key::command::run(&options),
        Command::Doctor(options) => return doctor::run(&options),
        Command::Check(options) => return check::run(&options),
        Command::Cluster(command) => cluster::run(&command),
        Command::PromotionGate(command) => promotion_gate::run(&command, log_format).map_err(ServeError),
        Command::Operator(options) => operator::run(options),
        Command::Crd(options) => operator::print_definition(&options),
        Command::Cosi(options) => operator::cosi::run(options),
        Command::ChartCheck(options) => operator::chart_check::run(options),
        Command::ChartSecrets(options) => operator::chart_secrets::run(options),
        Command::Completion(options) => options.run(Cli::command()).map_err(ServeError),
        Command::Man(options) => options.run(grammar::help::with_examples(Cli::command(), "")).map_err(ServeError),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            log_format.fatal(&error.0);
            ExitCode::FAILURE
        }
    }
}
