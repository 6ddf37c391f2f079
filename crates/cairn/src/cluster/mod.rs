//! `cairn cluster init`: generates the configuration of a store in three datacentres from a list of its hosts.
//!
//! It only writes files. Each host's `install.sh` installs them, and systemd runs the services.

mod backup;
mod layout;
mod output;
mod plan;
mod ports;
mod render;
mod rotation;
mod secrets;
mod state;

use std::path::{Path, PathBuf};

use cairn_disk::Environment;
use cairn_engines::ServeError;
use clap::{Args, Subcommand};

use self::layout::ClusterFile;
use self::output::Output;
use self::rotation::Step;
use self::secrets::Secrets;
use self::state::InstalledCluster;
use crate::config::values::ParseError;

/// The size limit of the cluster file.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The subcommands of `cairn cluster`.
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Write each host's configuration and install script. Run it again after you add a disk or a host
    #[command(after_help = EXAMPLE)]
    Init(InitOptions),
}

const EXAMPLE: &str = "The file has one [[hosts]] table for each host, with hosts in three zones:

  load_balancers = [\"10.0.9.10\"]    # once, above the hosts: the addresses that they connect from

  [[hosts]]
  name = \"geneva-1\"
  zone = \"geneva\"
  address = \"10.0.1.10\"
  disks = [\"/mnt/disk1\"]";

/// The options of `cairn cluster init`.
#[derive(Debug, Args)]
pub struct InitOptions {
    /// TOML file that lists the hosts with their zones, addresses and disks
    #[arg(value_name = "FILE", default_value = "cluster.toml")]
    file: PathBuf,
    /// Directory for the generated files and the secrets. Defaults to the file's path without its extension
    #[arg(long, value_name = "DIR")]
    output: Option<PathBuf>,
    /// Accept that hosts or disks of the previous run are missing. Move their volumes away first
    #[arg(long)]
    allow_removal: bool,
    /// Replace the CA and the internal passwords. Finish each step on all hosts before the next
    #[arg(long, value_name = "STEP", ignore_case = true)]
    rotate: Option<Step>,
}

/// Runs the subcommand.
pub fn run(ClusterCommand::Init(options): &ClusterCommand) -> Result<(), ServeError> {
    let report = init(options, &Environment::real()).map_err(ServeError)?;
    cairn_config::manual::print(report.as_bytes()).map_err(ServeError)
}

/// Returns the text for the administrator. Writes nothing unless the file is valid.
fn init(options: &InitOptions, environment: &Environment) -> Result<String, String> {
    let text = cairn_config::file::read_text(&options.file, FILE_BYTES_MAX).map_err(|error| format!("{error}\n\n{EXAMPLE}"))?;
    let located = |error: ParseError| error.located(&options.file, &text);
    let mut layout = ClusterFile::parse(&text, options.file.parent()).map_err(located)?;
    let output = Output::open(options.output.clone().unwrap_or_else(|| default_output(&options.file)))?;
    let previous = output.state()?;
    let mut state = InstalledCluster::after(previous.as_ref(), &mut layout, options.allow_removal).map_err(located)?;
    render::check_gateway_settings(&layout).map_err(located)?;
    if let Some(step) = options.rotate {
        if previous.is_none() {
            return Err(format!(
                "{} has no secrets to rotate. Name the original directory with --output",
                output.directory.display()
            ));
        }
        if previous.as_ref() != Some(&state) {
            return Err("the cluster file has other changes. First run this without --rotate, and follow its steps".to_owned());
        }
        rotation::check_additional_databases(&layout)?;
        state.rotation = state.rotation.at(step)?;
    }
    let secrets = Secrets::load(&output, &layout, previous.as_ref(), state.rotation, environment)?;
    let files = render::all(&layout, &secrets, &output.absolute()).map_err(|error| format!("cannot render a file: {error:#}"))?;
    let report = if options.rotate.is_some() && state.rotation.step().is_some() {
        plan::describe_rotation(&output, &layout, state.rotation, &files)
    } else {
        plan::describe(&output, &layout, previous.as_ref(), &files) + plan::rotation_reminder(state.rotation)
    };
    output.write(&secrets, &state, &files)?;
    Ok(report)
}

fn default_output(file: &Path) -> PathBuf {
    file.with_extension(if file.extension().is_some() { "" } else { "d" })
}

/// A fuzz target: every error has a valid position.
#[cfg(feature = "fuzz")]
pub fn fuzz(text: &str) {
    crate::doctor::fuzz(text);
    let checked = ClusterFile::parse(text, None).and_then(|layout| render::check_gateway_settings(&layout));
    if let Err(error) = checked {
        assert!(!error.message.is_empty() && text.is_char_boundary(error.offset), "{error:?}");
    }
}

#[cfg(test)]
mod tests;
