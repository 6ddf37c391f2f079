//! Generates the reference of all commands from the binary's own help.

use std::path::Path;
use std::process::Command;

use crate::process::capture;

/// Returns the page.
pub fn page(cairn: &Path) -> anyhow::Result<String> {
    let mut sections = vec![
        "# Commands\n\nThis page has the output of `--help` for each command. A group of options that all subcommands share is \
         shown once, with their parent."
            .to_owned(),
    ];
    describe(cairn, &[], &[], &mut sections)?;
    Ok(sections.join("\n\n") + "\n")
}

/// Adds the sections of a command and of its subcommands. `inherited` are the groups of options that its parent has.
fn describe(cairn: &Path, words: &[&str], inherited: &[String], sections: &mut Vec<String>) -> anyhow::Result<()> {
    // The help would show the values of variables.
    let help = capture(Command::new(cairn).args(words).arg("--help").env_clear())?;
    let groups = groups(&help);
    let own: Vec<&str> = groups.iter().filter(|group| !inherited.contains(group)).map(String::as_str).collect();
    let level = "#".repeat(words.len().clamp(2, 3));
    let name = [&["cairn"][..], words].concat().join(" ");
    sections.push(format!("{level} {name}\n\n```text\n{}\n```", own.join("\n\n")));
    let headed = groups.iter().filter_map(|group| group.split_once('\n'));
    let listed = headed.filter(|(heading, _)| heading.to_lowercase().ends_with("commands:")).flat_map(|(_, list)| list.lines());
    for word in listed.filter_map(|line| line.strip_prefix("  ")?.split(' ').next()).filter(|word| !["", "help"].contains(word)) {
        describe(cairn, &[words, &[word]].concat(), &groups, sections)?;
    }
    Ok(())
}

/// Splits the help before each paragraph that is not indented.
fn groups(help: &str) -> Vec<String> {
    let mut groups: Vec<String> = Vec::new();
    for paragraph in help.trim_end().split("\n\n") {
        match groups.last_mut() {
            Some(group) if paragraph.starts_with(' ') => group.extend(["\n\n", paragraph]),
            _ => groups.push(paragraph.to_owned()),
        }
    }
    groups
}
