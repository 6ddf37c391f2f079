//! Adds headings and examples to the help, and takes the shared options out of it. This runs only when help is shown.

use std::ffi::OsString;
use std::fmt::Write as _;

use clap::{Arg, Command};

use super::{invoked, visible};

/// One example on each line. The help of a command shows at most the first [`EXAMPLES_OF_GROUP_MAX`] examples of that command
/// and its subcommands.
pub(super) const EXAMPLES: &str = include_str!("examples.txt");
const EXAMPLES_OF_GROUP_MAX: usize = 8;

/// A heading in a command's help, with the subcommands under it.
pub(super) struct Heading {
    pub command: &'static str,
    title: &'static str,
    pub names: &'static str,
}

const fn heading(command: &'static str, title: &'static str, names: &'static str) -> Heading {
    Heading { command, title, names }
}

pub(super) const HEADINGS: [Heading; 9] = [
    heading("cairn", "Everyday", "serve status admin backup doctor"),
    heading("cairn", "Setup", "check cluster promotion-gate master-key-file completion man"),
    heading("cairn", "Kubernetes", "operator crd cosi"),
    heading("cairn admin", "Everyday", "bucket key lifecycle apply export usage trace trash console"),
    heading("cairn admin", "Identity", "tenant user group policy role person account"),
    heading("cairn admin", "Access", "access public-access domain"),
    heading("cairn admin", "Encryption", "encryption kms master-key"),
    heading("cairn admin", "Data transfer", "remote import replication notification migrate"),
    heading("cairn admin", "Maintenance", "zone upgrade job data-audit loss catalog storage-class"),
];

/// The examples of a command and of those below it.
pub(super) fn examples(path: &str) -> impl Iterator<Item = &'static str> {
    EXAMPLES.lines().filter(move |line| line.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with(' ')))
}

fn append(command: Command, text: &str) -> Command {
    let short = command.get_after_help().map_or_else(|| text.to_owned(), |before| format!("{before}\n\n{text}"));
    match command.get_after_long_help().map(|before| format!("{before}\n\n{text}")) {
        // A command with separate text for `--help` has a long list of options. Append only there, to keep `-h` short.
        Some(long) => command.after_long_help(long),
        None => command.after_help(short),
    }
}

fn path_of(command: &Command, parent: &str) -> String {
    format!("{parent} {}", command.get_name()).trim_start().to_owned()
}

/// Adds the examples to a command and to all commands below it.
pub fn with_examples(command: Command, parent: &str) -> Command {
    let path = path_of(&command, parent);
    let lines: Vec<_> = examples(&path).take(EXAMPLES_OF_GROUP_MAX).collect();
    let command = command.mut_subcommands(|subcommand| with_examples(subcommand, &path));
    if lines.is_empty() { command } else { append(command, &format!("Examples:\n  {}", lines.join("\n  "))) }
}

/// Prepares the help of the command that the arguments name.
pub fn decorate(root: Command, words: &[OsString]) -> Command {
    let (_, target) = invoked(&root, words);
    lay_out(with_examples(root, ""), "", &target)
}

/// Descends to the command whose path is `target`, and hides the shared options of the commands above it. The target gets either
/// a pointer to the help that lists those options, or headings for its subcommands.
fn lay_out(mut command: Command, parent: &str, target: &str) -> Command {
    let path = path_of(&command, parent);
    if path != target || path == "cairn status" {
        let is_shared = |arg: &Arg| arg.is_global_set() && arg.get_help_heading().is_some() && arg.get_id() != "json";
        command = command.mut_args(|arg| if is_shared(&arg) { arg.hide(true) } else { arg });
    }
    if path != target {
        return command.mut_subcommands(|subcommand| lay_out(subcommand, &path, target));
    }
    match path.split(' ').collect::<Vec<_>>()[1..] {
        ["status"] | ["admin", _, ..] => {
            append(command, "--data DIR or --config FILE selects the store. `cairn admin --help` lists all connection options.")
        }
        [group @ ("backup" | "master-key-file"), _] => {
            append(command, &format!("`cairn {group} --help` lists the options for Vault."))
        }
        _ => with_headings(command, &path),
    }
}

/// clap has headings only for options, so this writes the list of commands into the template.
fn with_headings(command: Command, path: &str) -> Command {
    let header = *command.get_styles().get_header();
    let literal = *command.get_styles().get_literal();
    let width = visible(&command).map(|subcommand| subcommand.get_name().len()).max().unwrap_or(0);
    let mut list = String::new();
    for Heading { title, names, .. } in HEADINGS.iter().filter(|heading| heading.command == path) {
        let _ = writeln!(list, "{header}{title} commands:{header:#}");
        for subcommand in names.split(' ').filter_map(|name| command.find_subcommand(name)) {
            let name = subcommand.get_name();
            let about = subcommand.get_about().cloned().unwrap_or_default();
            let _ = writeln!(list, "  {literal}{name:width$}{literal:#}  {about}");
        }
        list.push('\n');
    }
    if list.is_empty() {
        return command;
    }
    command
        .mut_subcommands(|subcommand| subcommand.hide(true))
        .override_usage(format!("{path} [OPTIONS] <COMMAND>"))
        .help_template(format!("{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{list}{{all-args}}{{after-help}}"))
}
