//! Checks citations of the rules in `docs/protocol.md`: every cited rule exists, and every rule is cited by a test.
//!
//! A rule's ID is a letter and a number, such as L4. "S3" almost always means the protocol, so only "rule S3" and "(S3)" cite
//! that rule.

use std::collections::BTreeSet;

use super::rust::is_unit_test;
use super::sources::{SourceFile, Sources};

/// The page that defines the rules, each under a heading such as `### L1. Title`.
const RULES: &str = "docs/protocol.md";
/// The rules that no test cites yet, one per line as `ID: reason`.
const WAITING: &str = "xtask/src/style/rules_without_test.txt";

/// Reports citations of unknown rules in Rust comments and in Markdown.
pub fn unknown(sources: &Sources) -> Vec<String> {
    let rules = rules(sources);
    let letters: BTreeSet<char> = rules.iter().filter_map(|rule| rule.chars().next()).collect();
    let mut findings = Vec::new();
    for file in sources.all().filter(|file| file.is("rs") || file.is("md")) {
        let of_rust = file.is("rs");
        for (number, line) in file.text.lines().enumerate() {
            let text = if of_rust { line.split_once("//").map_or("", |(_, comment)| comment) } else { line };
            let unknown =
                cited(text).filter(|rule| rule.starts_with(|letter| letters.contains(&letter)) && !rules.contains(*rule));
            findings.extend(unknown.map(|rule| format!("{}:{}: {RULES} has no rule {rule}", file.path, number + 1)));
        }
    }
    findings
}

/// Reports rules that are neither cited by a test nor listed in [`WAITING`], and entries there that are not rules.
pub fn untested(sources: &Sources) -> Vec<String> {
    let rules = rules(sources);
    if rules.is_empty() {
        return vec![format!("{RULES} has no rules")];
    }
    let waiting: BTreeSet<&str> = text_of(sources, WAITING).lines().filter_map(|line| Some(line.split_once(':')?.0)).collect();
    let code = sources.all().filter(|file| file.is("rs") || file.is("py"));
    let in_tests: BTreeSet<&str> = code.flat_map(|file| test_text(file).lines()).flat_map(cited).collect();
    let untested = rules
        .iter()
        .filter(|rule| !in_tests.contains(**rule) && !waiting.contains(**rule))
        .map(|rule| format!("no test cites rule {rule}, and {WAITING} does not list it"));
    let not_rules =
        waiting.iter().filter(|rule| !rules.contains(**rule)).map(|rule| format!("{WAITING} names {rule}, which is not a rule"));
    untested.chain(not_rules).collect()
}

/// The rule IDs, from the headings of [`RULES`].
fn rules(sources: &Sources) -> BTreeSet<&str> {
    text_of(sources, RULES).lines().filter_map(|line| Some(line.strip_prefix("### ")?.split_once(". ")?.0)).collect()
}

fn text_of<'sources>(sources: &'sources Sources, path: &str) -> &'sources str {
    sources.all().find(|file| file.path == path).map_or("", |file| file.text.as_str())
}

/// The test code of a file: all of it for test files and the test kit, and otherwise what follows `#[cfg(test)]`. This tool's own
/// tests are excluded, because their citations are only examples.
fn test_text(file: &SourceFile) -> &str {
    if file.path.starts_with("xtask/src/style") {
        ""
    } else if is_unit_test(&file.path) || ["tests/", "simulation/", "cairn-testkit/"].iter().any(|part| file.path.contains(part))
    {
        &file.text
    } else {
        file.text.find("#[cfg(test)]").map_or("", |start| &file.text[start..])
    }
}

/// The rule IDs that a line cites.
fn cited(line: &str) -> impl Iterator<Item = &str> {
    let mut words = line.split(|character: char| !character.is_alphanumeric() && character != '_').scan(0, move |at, word| {
        let start = *at;
        *at = start + word.len() + line[start + word.len()..].chars().next().map_or(0, char::len_utf8);
        Some((&line[..start], word, &line[start + word.len()..]))
    });
    std::iter::from_fn(move || {
        words.find_map(|(before, word, after)| {
            let mut characters = word.chars();
            let letter = characters.next()?;
            let digits = characters.as_str();
            let number = letter.is_ascii_uppercase()
                && matches!(digits.len(), 1 | 2)
                && digits.bytes().all(|digit| digit.is_ascii_digit());
            let cites = word != "S3"
                || before.to_ascii_lowercase().ends_with("rule ")
                || (before.ends_with('(') && after.starts_with(')'));
            (number && cites).then_some(word)
        })
    })
}

#[cfg(test)]
mod tests;
