//! Adds the next step to a usage error: Cairn's command for a word of another product, or an example.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Command, Error};

use super::help::{self, EXAMPLES, examples};
use super::{invoked, visible};

const PHRASES: &str = include_str!("phrases.txt");

/// Each pair is one of Cairn's options, and the options that other tools have for the same purpose.
const OPTIONS: [(&str, &str); 13] = [
    ("apply", "--yes -y --confirm --force -f --execute --commit"),
    ("dry-run", "-n --preview --plan --fake"),
    ("ignore-existing", "-p --if-not-exists --if-missing --if-absent --exist-ok --exists-ok --skip-existing --idempotent"),
    ("size", "--max-size --quota --hard"),
    ("objects", "--max-objects"),
    ("versioning", "--with-versioning --versioned"),
    ("read-only", "--read --ro"),
    ("expire", "--expire-days --expiry-days --days --older-than"),
    ("expires", "--expiry --expiry-duration --expires-in --ttl"),
    ("description", "--name --comment"),
    ("headers", "--verbose -v"),
    ("listen", "--address"),
    ("console-listen", "--console-address"),
];

/// Each phrase with its advice, which is the start of an example or a sentence.
pub(super) fn phrases() -> impl Iterator<Item = (&'static str, &'static str)> {
    let lines = PHRASES.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once(" = "));
    lines.flat_map(|(phrases, advice)| phrases.split(", ").map(move |phrase| (phrase, advice)))
}

/// Improves an error of clap.
pub fn improve(mut error: Error, root: &Command, words: &[OsString]) -> Error {
    let (command, path) = invoked(root, words);
    let example = examples(&path).next().map(as_example);
    let tips: Vec<String> = match error.kind() {
        ErrorKind::MissingSubcommand | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            // Show the command's help instead. If the command has options or their defaults, clap's own error only lists the
            // names of the subcommands, including every synonym.
            let bare = help::decorate(root.clone(), words).try_get_matches_from(path.split(' ').chain(["-h"]));
            let Err(help) = bare else { return error };
            return Error::raw(ErrorKind::MissingSubcommand, format!("name a command\n\n{help}"));
        }
        ErrorKind::InvalidSubcommand => {
            let unknown = error.get(ContextKind::InvalidSubcommand).map_or_default(ToString::to_string);
            let rest: Vec<&str> = words.iter().filter_map(|word| word.to_str()).skip_while(|word| *word != unknown).collect();
            let unknown_at = words.iter().position(|word| *word == *unknown).unwrap_or(words.len());
            let (command, path) = invoked(root, &words[..unknown_at]);
            // clap also suggests hidden commands.
            error.remove(ContextKind::SuggestedSubcommand);
            vec![for_command(command, &path, &rest.join(" ").to_lowercase())]
        }
        ErrorKind::UnknownArgument => {
            let unknown = error.get(ContextKind::InvalidArg).map_or_default(ToString::to_string);
            let tip = for_option(command, &unknown);
            if tip.is_some() {
                error.remove(ContextKind::SuggestedArg);
            }
            tip.into_iter().chain(example).collect()
        }
        ErrorKind::MissingRequiredArgument => example.into_iter().collect(),
        _ => Vec::new(),
    };
    if !tips.is_empty() {
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips.into_iter().map(Into::into).collect()));
    }
    error
}

/// An example has other arguments than the user's line, so it must not read as a correction of that line.
fn as_example(line: &str) -> String {
    format!("for example: {line}")
}

/// The words of a command line without the leading `cairn` and `admin`, which other products do not have in the same place.
fn essential(line: &str) -> Vec<&str> {
    line.split(' ').skip_while(|word| ["cairn", "admin"].contains(word)).collect()
}

/// How many leading words of `line` the user has typed, perhaps in the plural.
fn matching_words(line: &str, typed: &[&str]) -> usize {
    let is_same = |word: &str, typed: &str| typed == word || typed.strip_suffix('s') == Some(word);
    essential(line).into_iter().zip(typed.iter().copied()).take_while(|&(word, typed)| is_same(word, typed)).count()
}

/// The tip for an unknown subcommand. It is the first that exists of: the advice for another product's phrase, an example that
/// starts with the typed words, a subcommand with a similar name, and the list of subcommands.
///
/// `rest` starts with the word that `command` does not know.
fn for_command(command: &Command, path: &str, rest: &str) -> String {
    let line = format!("{path} {rest}");
    let typed = essential(&line);
    let known = essential(path).len();
    let matching = |other: &str| matching_words(other, &typed);
    let typed_phrases = phrases().filter(|(phrase, _)| matching(phrase) == essential(phrase).len());
    let longest_phrase = typed_phrases.max_by_key(|(phrase, _)| matching(phrase));
    if let Some((phrase, advice)) = longest_phrase
        && matching(phrase) > known
    {
        return examples(advice).next().map_or_else(|| advice.to_owned(), as_example);
    }
    // The command may exist with or without `admin`, or in the singular. `rev` makes the first example win a tie.
    let closest_example = EXAMPLES.lines().rev().max_by_key(|example| matching(example));
    if let Some(example) = closest_example
        && matching(example) > known
    {
        return as_example(example);
    }
    let unknown = rest.split(' ').next().unwrap_or_default();
    let names = || visible(command).map(Command::get_name);
    match cairn_config::suggest::nearest(unknown, names()) {
        Some(name) => format!("did you mean `{path} {name}`?"),
        None => format!("`{path}` has these commands: {}", names().collect::<Vec<_>>().join(", ")),
    }
}

fn for_option(command: &Command, unknown: &str) -> Option<String> {
    let has = |long: &str| command.get_arguments().any(|arg| arg.get_long() == Some(long));
    if let Some((long, _)) = OPTIONS.iter().find(|(long, others)| has(long) && others.split(' ').any(|other| other == unknown)) {
        return Some(format!("here that is --{long}"));
    }
    let tip = match unknown {
        "--apply" | "--confirm" | "--yes" | "--force" if !command.has_subcommands() => "this command needs no confirmation",
        "--dry-run" if !command.has_subcommands() => "this command has no preview",
        "--bucket" if command.get_positionals().any(|arg| super::kind(arg) == "BUCKET") => "name the bucket without --bucket",
        "--webhook" | "--event" if has("notify") => "--notify takes a remote from `cairn admin remote create NAME --webhook URL`",
        "--public" => "`cairn admin bucket publish` makes a bucket public",
        "--lifecycle" | "--expire" if has("versioning") => "`cairn admin lifecycle set` expires objects",
        _ => return None,
    };
    Some(tip.to_owned())
}
