//! What all commands have in common: synonyms of the verbs, kinds of values, the layout of the help, and tips.
//!
//! `docs/reference/command-line.md` states the grammar, and the tests of this module enforce it (ADR 76).

pub mod help;
#[cfg(test)]
mod tests;
pub mod tips;

use std::ffi::OsString;

use cairn_admin_client::arguments;
use clap::{Arg, ArgMatches, Command};

/// The aliases of each verb. An alias is omitted if another subcommand of the same command already has that name.
const SYNONYMS: [(&str, &[&str]); 7] = [
    ("create", &["add", "new"]),
    ("list", &["ls"]),
    ("show", &["info", "describe"]),
    ("set", &["update", "edit"]),
    ("delete", &["remove", "rm"]),
    ("status", &["info", "show"]),
    ("stop", &["cancel"]),
];

/// Adds the synonyms and the parser of bucket names to the commands that the arguments name. Every other command is reduced to
/// its name and summary, because the tree is large and every start of the binary copies it several times.
pub fn for_arguments(command: Command, words: &[OsString]) -> Command {
    let mut taken: Vec<String> = command.get_subcommands().flat_map(names).map(str::to_owned).collect();
    let mut command = command.mut_args(|arg| if kind(&arg) == "BUCKET" { arg.value_parser(arguments::bucket) } else { arg });
    for (verb, synonyms) in SYNONYMS {
        if let Some(subcommand) = command.get_subcommands_mut().find(|subcommand| subcommand.get_name() == verb) {
            let free: Vec<String> = synonyms.iter().map(ToString::to_string).filter(|word| !taken.contains(word)).collect();
            taken.extend_from_slice(&free);
            *subcommand = std::mem::take(subcommand).aliases(free);
        }
    }
    command.mut_subcommands(|subcommand| {
        if names(&subcommand).any(|name| words.iter().any(|word| word == name)) {
            return for_arguments(subcommand, words);
        }
        let about = subcommand.get_about().cloned().unwrap_or_default();
        Command::new(subcommand.get_name().to_owned())
            .about(about)
            .hide(subcommand.is_hide_set())
            .display_order(subcommand.get_display_order())
    })
}

fn names(command: &Command) -> impl Iterator<Item = &str> {
    std::iter::once(command.get_name()).chain(command.get_all_aliases())
}

fn visible(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set())
}

/// The name of an argument's value in the help, which says how it is parsed.
fn kind(arg: &Arg) -> &str {
    arg.get_value_names().and_then(<[_]>::first).map_or("", clap::builder::Str::as_str)
}

/// The innermost command that the arguments name, and its path, such as `cairn admin key`.
fn invoked<'a>(root: &'a Command, words: &[OsString]) -> (&'a Command, String) {
    let mut command = root;
    let mut path = root.get_name().to_owned();
    for word in words.iter().skip(1) {
        if let Some(subcommand) = command.find_subcommand(word) {
            command = subcommand;
            path = format!("{path} {}", subcommand.get_name());
        }
    }
    (command, path)
}

/// Checks the values that only the gateway interprets. The command reports the result in its output format, as the gateway would.
pub fn invalid_value(command: &Command, matches: &ArgMatches) -> Option<String> {
    if let Some((name, matches)) = matches.subcommand() {
        return invalid_value(command.find_subcommand(name)?, matches);
    }
    for arg in command.get_arguments() {
        let Some(values) = matches.get_raw(arg.get_id().as_str()) else { continue };
        for value in values {
            if let Some(text) = value.to_str()
                && let Err(error) = arguments::check(kind(arg), text)
                && let Some(flag) = arg.get_long()
            {
                return Some(format!("invalid value {text:?} for --{flag}: {error}"));
            }
        }
    }
    None
}
