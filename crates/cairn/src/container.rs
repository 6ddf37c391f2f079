//! Lets a command in a container find the container's gateway (ADR 102).
//!
//! A health check and `docker exec` inherit the container's variables, but not its arguments. The image cannot name the data
//! directory in a variable, because that would move the store of a container that relies on the default directory or on
//! its configuration file.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use crate::data_directory::DEFAULT_PATH;

/// The data directory in the image's default command.
pub const DATA_PATH: &str = "/data";
/// The flags that select a store, with their variables.
const SELECTORS: [(&str, &str); 2] = [("--data", "CAIRN_DATA"), ("--config", "CAIRN_CONFIG")];

/// The variables that select the store of process 1, if that is a gateway and this command would otherwise find no store.
pub fn store_variables(arguments: &[OsString]) -> Vec<(OsString, OsString)> {
    if !needs_store(arguments) || Path::new(DEFAULT_PATH).exists() {
        return Vec::new();
    }
    let variables = std::fs::read("/proc/1/cmdline").map_or_default(|line| of_gateway(&line));
    if variables.is_empty() {
        return variables;
    }
    // The gateway's flags override the container's own variables, but not one that was set for this command.
    let is_set_for_command = |name| cairn_config::variable(name).is_some_and(|value| !is_inherited(name, &value));
    if SELECTORS.iter().any(|(_, name)| is_set_for_command(name)) { Vec::new() } else { variables }
}

/// Whether process 1 has the same value for this variable, which means that the value is the container's own.
fn is_inherited(name: &str, value: &str) -> bool {
    let entry = format!("{name}={value}");
    std::fs::read("/proc/1/environ").is_ok_and(|all| all.split(|byte| *byte == 0).any(|found| found == entry.as_bytes()))
}

fn needs_store(arguments: &[OsString]) -> bool {
    let words: Vec<&OsStr> = arguments.iter().map(OsString::as_os_str).collect();
    let uses_gateway = words.get(1).is_some_and(|word| ["status", "admin", "backup", "doctor"].iter().any(|name| word == name));
    uses_gateway && SELECTORS.iter().all(|(flag, _)| value_of(&words, flag).is_none())
}

/// Converts the [`SELECTORS`] flags in a gateway's command line to their variables. `cairn serve` need not come first, because
/// with `docker run --init` the gateway's command line follows that of the init process.
fn of_gateway(command_line: &[u8]) -> Vec<(OsString, OsString)> {
    let words: Vec<&OsStr> = command_line.split(|byte| *byte == 0).map(OsStr::from_bytes).collect();
    let is_gateway = |pair: &[&OsStr]| Path::new(pair[0]).ends_with("cairn") && pair[1] == "serve";
    let Some(start) = words.windows(2).position(is_gateway) else { return Vec::new() };
    let mut variables = Vec::new();
    for (flag, variable) in SELECTORS {
        if let Some(value) = value_of(&words[start..], flag) {
            variables.push((OsString::from(variable), value.to_owned()));
        }
    }
    variables
}

/// The value of the first `FLAG VALUE` or `FLAG=VALUE`.
fn value_of<'a>(words: &[&'a OsStr], flag: &str) -> Option<&'a OsStr> {
    words.iter().enumerate().find_map(|(index, &word)| match word.as_bytes().strip_prefix(flag.as_bytes())? {
        [] => words.get(index + 1).copied(),
        [b'=', value @ ..] => Some(OsStr::from_bytes(value)),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_flags_of_a_gateway_select_a_store() {
        for (line, expected) in [
            ("/usr/bin/cairn|serve|--data|/my data|--listen|:9000|", "CAIRN_DATA=/my data"),
            ("/sbin/docker-init|--|/usr/bin/cairn|serve|--config=/c.toml|--data=/d|", "CAIRN_DATA=/d CAIRN_CONFIG=/c.toml"),
            ("cairn|serve|--database|/d|", ""),
            ("/usr/bin/cairn|backup|create|--data|/d|", ""),
            ("/usr/bin/other|serve|--data|/d|", ""),
            ("", ""),
        ] {
            let found = of_gateway(line.replace('|', "\0").as_bytes());
            let found: Vec<_> = found.iter().map(|(name, value)| format!("{}={}", name.display(), value.display())).collect();
            assert_eq!(found.join(" "), expected, "{line}");
        }
    }

    #[test]
    fn a_command_that_names_a_store_or_creates_one_is_not_redirected() {
        let needs = |line: &str| needs_store(&line.split(' ').map(Into::into).collect::<Vec<_>>());
        assert!(needs("cairn status --ready") && needs("cairn admin bucket list"));
        for line in ["cairn", "cairn serve", "cairn status --data /other", "cairn admin --config=/other.toml key list"] {
            assert!(!needs(line), "{line}");
        }
    }
}
