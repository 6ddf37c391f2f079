//! The options of this invocation that the commands in its messages must repeat.

use std::path::PathBuf;
use std::sync::LazyLock;

use cairn_config::command::{Target, option, path_option};
use cairn_types::ZoneName;
use clap::error::ErrorKind;
use clap::{ArgAction, ArgMatches, Command, CommandFactory as _};

use super::Sources;
use crate::cli::Cli;

/// Collects the options that a suggested command must repeat. An option that came from a variable is repeated as a flag, because
/// the variable may have been set for this command only.
pub(super) fn of(root: &Command, matches: &ArgMatches, sources: &Sources) -> Target {
    let mut target = Target { takes_tenant: Some(takes_tenant), ..Target::default() };
    // Other subcommands have nothing to repeat. The commands that the operator suggests run in a gateway pod, whose variables
    // select the store.
    let Some((name @ ("serve" | "doctor" | "status" | "admin" | "backup" | "master-key-file"), own)) = matches.subcommand()
    else {
        return target;
    };
    let path = |id: &str| own.try_get_one::<PathBuf>(id).ok().flatten().cloned();
    let names_data = sources.is_set("data") && matches!(sources.name("data"), "--data" | "CAIRN_DATA");
    // `admin` and `status` with a data directory tolerate an unreadable file in `CAIRN_CONFIG`, but not in `--config`. That
    // variable is therefore not repeated as a flag.
    let is_optional = names_data && matches!(name, "admin" | "status") && sources.name("config") == "CAIRN_CONFIG";
    if !is_optional {
        target.config = path("config");
    }
    // A gateway repeats even the default data directory. Its messages are read in another shell, where the default may differ.
    let serves_default_data = name == "serve" && !sources.is_set("data");
    if names_data || serves_default_data {
        target.data = path("data");
    }
    if let Ok(Some(url)) = own.try_get_one::<String>("admin_endpoint") {
        let mut remote = option("--admin-endpoint", url);
        for id in ["token_file", "ca_cert", "client_cert", "client_key"] {
            if let Some(file) = path(id) {
                let flag = format!("--{}", id.replace('_', "-"));
                remote += &path_option(&flag, &file);
            }
        }
        target.remote = Some(remote);
    }
    target.tenant = tenant(root, matches);
    target.zones = zones(matches);
    target
}

/// The `--zone` options of the innermost subcommand, with absolute paths.
fn zones(matches: &ArgMatches) -> String {
    if let Some((_, matches)) = matches.subcommand() {
        return zones(matches);
    }
    let Ok(Some(zones)) = matches.try_get_many::<(ZoneName, PathBuf)>("zones") else { return String::new() };
    let mut options = String::new();
    for (name, directory) in zones {
        let absolute = std::path::absolute(directory).unwrap_or_else(|_| directory.clone());
        options += &option("--zone", &format!("{name}={}", absolute.display()));
    }
    options
}

/// Whether the command has a `--tenant` that selects a tenant. The repeatable `--tenant` of `remote create` and `remote set` does
/// not count, because it grants access instead.
fn selects_tenant(command: &Command) -> bool {
    command.get_arguments().any(|arg| arg.get_long() == Some("tenant") && matches!(arg.get_action(), ArgAction::Set))
}

fn tenant(command: &Command, matches: &ArgMatches) -> Option<String> {
    if selects_tenant(command) {
        return matches.try_get_one::<String>("tenant").ok().flatten().cloned();
    }
    let (name, matches) = matches.subcommand()?;
    tenant(command.find_subcommand(name)?, matches)
}

/// Whether `--tenant` can be added to the command line `words`: the command has that flag, and no argument conflicts with it.
fn takes_tenant(words: &[&str]) -> bool {
    static ROOT: LazyLock<Command> = LazyLock::new(Cli::command);
    let mut command = &*ROOT;
    for (depth, word) in words.iter().enumerate().skip(1) {
        let Some(subcommand) = command.find_subcommand(word) else { break };
        command = subcommand;
        if selects_tenant(command) {
            let parsed = command.clone().try_get_matches_from(words[depth..].iter().chain(&["--tenant", "any"]));
            return !parsed.is_err_and(|error| error.kind() == ErrorKind::ArgumentConflict);
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::super::{Invocation, Variables};

    fn completed(line: &str, variables: &[(&str, &str)], command: &str) -> String {
        let arguments: Vec<_> = line.split(' ').map(Into::into).collect();
        let variables = Variables::new(variables.iter().map(|&(name, value)| (name.into(), value.into())));
        let text = Invocation::new(&arguments, &variables).target.complete(&format!("  cairn admin {command}"));
        text.split_once(command).unwrap().1.to_owned()
    }

    #[test]
    fn flags_and_variables_are_repeated_without_secrets() {
        assert_eq!(completed("cairn status", &[], "job list"), "");
        assert_eq!(completed("cairn admin key list --data /a", &[("CAIRN_DATA", "/b")], "job list"), " --data /a");
        assert_eq!(completed("cairn status", &[("CAIRN_DATA", "/b"), ("CAIRN_CONFIG", "/missing")], "job list"), " --data /b");
        assert!(completed("cairn serve", &[], "job list").contains("/cairn-data"));
        let zones = " --zone a=/a --zone b=/b --zone c=/c";
        assert_eq!(completed(&format!("cairn doctor{zones}"), &[], "zone adopt-directory a"), zones);
        assert_eq!(completed(&format!("cairn doctor{zones}"), &[], "zone status"), "");
        let remote = [("CAIRN_ADMIN_ENDPOINT", "https://localhost:9"), ("CAIRN_ADMIN_TOKEN", "secret"), ("CAIRN_DATA", "/b")];
        let expected = " --admin-endpoint https://localhost:9 --ca-cert /ca";
        assert_eq!(completed("cairn status --ca-cert /ca", &remote, "job list"), expected);
    }

    #[test]
    fn the_tenant_is_added_only_where_it_selects_one() {
        for line in ["cairn admin bucket show a --tenant acme", "cairn admin user show a --tenant acme"] {
            for command in ["kms list", "policy show a", "bucket publish a --all", "bucket set a --size SIZE"] {
                assert_eq!(completed(line, &[], command), " --tenant acme", "{command}");
            }
            for command in ["zone status", "remote set a --s3 URL", "public-access unblock --all", "key list --tenant other"] {
                assert_eq!(completed(line, &[], command), "", "{command}");
            }
        }
        assert_eq!(completed("cairn admin remote set a --tenant acme", &[], "key list"), "");
    }
}
