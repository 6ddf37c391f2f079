//! `cairn check`: validates manifests and configuration files without a store, for example in CI.

use std::path::PathBuf;
use std::process::ExitCode;

use cairn_admin_api::Failure;
use cairn_admin_client::count;
use cairn_admin_client::output::Output;
use cairn_operator::manifest;
use clap::Args;

use crate::config;
use crate::manifests::CHECKS;

/// The options of `cairn check`.
#[derive(Debug, Clone, Args)]
pub struct CheckOptions {
    /// A configuration file that ends with .toml, a manifest, a directory of manifests, or - for standard input
    #[arg(value_name = "PATH", required = true)]
    paths: Vec<PathBuf>,
    /// Accepted as in `cairn admin apply -f PATH`
    #[arg(short = 'f', hide = true, action = clap::ArgAction::Count)]
    _filename: u8,
}

pub fn run(options: &CheckOptions) -> ExitCode {
    let is_configuration = |path: &PathBuf| path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("toml"));
    let (mut configurations, manifests): (Vec<_>, Vec<_>) = options.paths.iter().cloned().partition(is_configuration);
    // In a directory, only `cairn.toml` counts as a configuration file, because other TOML files may belong to other programs.
    configurations.extend(manifests.iter().map(|directory| directory.join("cairn.toml")).filter(|file| file.is_file()));
    let mut errors = Vec::new();
    let mut valid = Vec::new();
    for file in &configurations {
        match config::check_file(file) {
            Ok(()) => valid.push(format!("{} is valid.\n", file.display())),
            Err(error) => errors.push(error),
        }
    }
    // The manifests are checked together, because a Secret can be in another file than its Bucket.
    if !manifests.is_empty() {
        match manifest::read(&manifests, None, CHECKS) {
            Ok(found) => {
                for warning in &found.warnings {
                    Output::Text.warning(warning);
                }
                valid.push(format!("{} valid.\n", count(found.buckets.len() as u64, "Bucket is", "Buckets are")));
            }
            Err(found) => errors.extend(found),
        }
    }
    if let Err(failure) = Output::Text.verbatim(&(), || valid.concat()) {
        return Output::Text.failure(&failure);
    }
    for error in &errors {
        let _ = Output::Text.failure(&Failure::invalid(error));
    }
    if errors.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(2) }
}
