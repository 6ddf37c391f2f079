//! Walks the command tree, and checks each visible command against `docs/reference/command-line.md`.

use std::collections::BTreeSet;

use clap::CommandFactory as _;

use super::help::{EXAMPLES, HEADINGS, examples};
use super::*;
use crate::cli::Cli;

const PAGE: &str = include_str!("../../../../docs/reference/command-line.md");

/// Actions that none of the page's verbs describes. Before you add one, try an option of `set` or `show`.
const ACTIONS: &str = "abandon-volume accept adopt adopt-directory approve block can-stop choose-history compare confirm \
    confirm-backup discard drain explain export failures finalize-format finish history import init lock make-private narrow \
    pause policy promote publish purge replace restore restored resume retry reviewed rewind rewrap rotate run schedule \
    send-received suspend switch terminate unblock undrain unpublish unschedule unwrap users verify watch wrap";

/// Every visible command with its path.
fn tree() -> Vec<(String, Command)> {
    fn walk(path: &str, command: &Command, all: &mut Vec<(String, Command)>) {
        all.push((path.to_owned(), command.clone()));
        visible(command).for_each(|subcommand| walk(&format!("{path} {}", subcommand.get_name()), subcommand, all));
    }
    let mut all = Vec::new();
    walk("cairn", &Cli::command(), &mut all);
    all
}

fn options(command: &Command) -> impl Iterator<Item = (&str, &Arg)> {
    command.get_arguments().filter(|arg| !arg.is_hide_set()).filter_map(|arg| Some((arg.get_long()?, arg)))
}

fn has(command: &Command, long: &str) -> bool {
    options(command).any(|(name, _)| name == long)
}

/// The code spans in a text.
fn spans(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

fn section(title: &str) -> &'static str {
    PAGE.split("\n## ").find(|section| section.starts_with(title)).unwrap()
}

/// Splits a line as a shell does.
fn words(line: &str) -> Vec<OsString> {
    let parts = line.split(" > ").next().unwrap().split('\'').enumerate();
    parts
        .flat_map(|(index, part)| if index % 2 == 1 { vec![part] } else { part.split_whitespace().collect() })
        .map(Into::into)
        .collect()
}

fn message(line: &str) -> String {
    crate::config::parse(&words(line)).unwrap_err().to_string()
}

fn accepts(arg: &Arg, value: &str) -> bool {
    let alone = Command::new("test").arg(Arg::new("value").value_parser(arg.get_value_parser().clone()));
    alone.try_get_matches_from(["test", "--", value]).is_ok() && arguments::check(kind(arg), value).is_ok()
}

#[test]
fn commands_use_one_set_of_verbs() {
    let verbs: Vec<_> =
        section("Verbs").lines().filter_map(|row| row.split('|').nth(1)).flat_map(spans).chain(ACTIONS.split(' ')).collect();
    let tree = tree();
    for (path, group) in tree.iter().filter(|(path, _)| HEADINGS.iter().all(|heading| heading.command != path)) {
        let names: Vec<_> = visible(group).map(Command::get_name).collect();
        for name in &names {
            // This one adds a line to a file.
            assert!(verbs.contains(name) || (path == "cairn master-key-file" && *name == "add"), "{path} {name}");
        }
        if path.starts_with("cairn admin") && names.contains(&"create") {
            assert!(names.contains(&"list") && names.contains(&"show"), "{path}");
        }
        assert!(!names.contains(&"start") || (names.contains(&"status") && names.contains(&"stop")), "{path}");
        assert_eq!(names.contains(&"enable"), names.contains(&"disable"), "{path}");
    }
}

#[test]
fn options_have_one_spelling() {
    for (path, command) in tree().iter().filter(|(path, _)| path.starts_with("cairn admin") || path.starts_with("cairn backup")) {
        for (long, arg) in options(command) {
            assert!(!["confirm", "yes", "readonly", "none", "show", "stop", "cancel", "wait"].contains(&long), "{path} --{long}");
            assert!(
                !["second", "bytes", "days", "-ms", "-mib"].iter().any(|unit| long.contains(unit)),
                "{path} --{long} has a unit"
            );
            assert!(arg.get_help().is_some(), "{path} --{long}");
            assert!(command.get_name() != "set" || arg.get_default_values().is_empty(), "{path} changes --{long} unasked");
        }
        assert!(command.get_arguments().all(|arg| kind(arg) != "BUCKET") || has(command, "tenant"), "{path} lacks --tenant");
        assert!(command.get_name() != "wait" || has(command, "timeout"), "{path} lacks --timeout");
    }
}

#[test]
fn every_command_that_creates_can_accept_what_exists() {
    let mut checked = 0;
    for (path, command) in tree().iter().filter(|(_, command)| !command.has_subcommands()) {
        let creates = ["create", "import"].contains(&command.get_name())
            || ["cairn admin import start", "cairn admin import users"].contains(&path.as_str());
        assert_eq!(has(command, "ignore-existing"), creates, "{path}: a command that creates flattens `Existing`");
        checked += usize::from(creates);
    }
    assert!(checked >= 15, "{checked}");
}

#[test]
fn the_page_lists_the_commands_that_preview() {
    let tree = tree();
    let with = |apply| -> BTreeSet<&str> {
        let found = tree.iter().filter(|(_, command)| has(command, "dry-run") && has(command, "apply") == apply);
        found.map(|(path, _)| path.trim_start_matches("cairn admin ")).collect()
    };
    let listed = section("Preview").split("\n\n").skip(1).map(|text| spans(text).filter(|span| !span.starts_with('-')).collect());
    assert_eq!(listed.collect::<Vec<BTreeSet<_>>>(), [with(true), with(false)]);
    for (path, command) in &tree {
        let is_dangerous =
            has(command, "accept-data-loss") || command.get_about().unwrap().to_string().contains("cannot be undone");
        assert!(!(is_dangerous || has(command, "apply")) || (has(command, "apply") && has(command, "dry-run")), "{path}");
    }
}

/// Options have their own ranges, so an option must take some value, and all spellings of a value or none.
#[test]
fn each_kind_of_value_has_one_parser() {
    let sizes = ["65536|64KiB|64 ki", "16777216|16MiB|16 mi", "1000000000|1GB|1 g"];
    let mut faults = Vec::new();
    for (path, command) in tree() {
        for (long, arg) in options(&command).filter(|(_, arg)| arg.get_action().takes_values()) {
            let values: &[&str] = match kind(arg) {
                "COUNT" => &["16| 16 ", "1000|1,000|1_000|1k"],
                "SIZE" => &sizes,
                "RATE" => &["100MB|100MB/s|100 M"],
                "DURATION" | "INTERVAL" | "WHEN" | "TIME" => {
                    &["1s|1000ms", "60s|1min|1 Minute", "1d|24h", "180d|6mo|6 months", "365d|1y"]
                }
                "BOOL" => &["true|on|YES|0|off"],
                _ => {
                    let id = arg.get_value_parser().type_id();
                    let is_quantity = id == std::any::TypeId::of::<u64>() || id == std::any::TypeId::of::<std::time::Duration>();
                    faults.extend(is_quantity.then(|| format!("{path} --{long} has no kind")));
                    continue;
                }
            };
            let taken: Vec<_> = values.iter().filter(|same| same.split('|').any(|text| accepts(arg, text))).collect();
            let is_uniform = !taken.is_empty() && taken.iter().flat_map(|same| same.split('|')).all(|text| accepts(arg, text));
            let is_limit = ["cairn admin bucket set", "cairn admin tenant set"].contains(&&*path) && kind(arg) != "BOOL";
            if !is_uniform || accepts(arg, "1,5") || (is_limit && !accepts(arg, "None")) {
                faults.push(format!("{path} --{long}"));
            }
            // A timeout that is too short deletes nothing.
            if has(&command, "apply")
                && long != "timeout"
                && kind(arg) == "DURATION"
                && (accepts(arg, "1m") || accepts(arg, "30"))
            {
                faults.push(format!("{path} --{long} guesses a unit"));
            }
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
fn every_command_has_a_heading_and_an_example_that_parses() {
    for (path, command) in tree() {
        assert!(examples(&path).next().is_some(), "examples.txt lacks {path}");
        let headings = HEADINGS.iter().filter(|heading| heading.command == path);
        let listed: BTreeSet<_> = headings.flat_map(|heading| heading.names.split(' ')).collect();
        assert!(listed.is_empty() || listed == visible(&command).map(Command::get_name).collect(), "the headings of {path}");
    }
    let mut root = Cli::command();
    for line in EXAMPLES.lines().filter(|line| !line.is_empty()) {
        let matches = root.try_get_matches_from_mut(words(line)).unwrap_or_else(|error| panic!("{line}: {error}"));
        let (command, path) = invoked(&root, &words(line));
        assert!(line.starts_with(&path) && !command.is_hide_set(), "{line} is not current");
        assert!(line.split(" --").skip(1).all(|option| has(command, option.split(' ').next().unwrap())), "{line}");
        assert_eq!(invalid_value(&root, &matches), None);
    }
}

#[test]
fn help_is_about_its_command() {
    for line in ["cairn admin key delete --help", "cairn admin key rm -h", "cairn help admin key delete"] {
        let help = message(line);
        assert!(help.lines().count() <= 20 && help.contains("Examples:") && !help.contains("--client-cert"), "{help}");
    }
    for line in ["cairn admin --help", "cairn admin", "cairn admin --data d"] {
        let help = message(line);
        assert!(
            help.contains("Everyday commands:\n  bucket") && help.contains("--client-cert") && !help.contains("Commands:"),
            "{help}"
        );
    }
}

#[test]
fn other_words_lead_to_the_right_command() {
    let root = Cli::command();
    for (phrase, advice) in tips::phrases() {
        assert!(!advice.starts_with("cairn") || examples(advice).next().is_some(), "{phrase}");
        for line in spans(advice).filter(|line| !line.contains("--")) {
            assert_eq!(invoked(&root, &words(line)).1, line);
        }
    }
    for (line, tip) in [
        ("cairn mb photos", "cairn admin bucket create"),
        ("cairn bucket list", "cairn admin bucket list"),
        ("cairn admin keys list", "cairn admin key list"),
        ("cairn admin backup create /b", "cairn backup create"),
        ("cairn admin --data d anonymous set none a", "bucket make-private"),
        ("cairn admin bucket set-quotas a --max-size 1G", "cairn admin bucket set photos"),
        ("cairn admin bucket allow --read a", "cairn admin key create"),
        ("cairn admin undelete photos/cat.jpg", "bucket rewind BUCKET --key KEY"),
        ("cairn undelete photos", "trash restore"),
        ("cairn admin event add photos", "--notify events"),
        ("cairn admin bucket create a --if-not-exists", "--ignore-existing"),
        ("cairn layout show", "cairn admin zone status"),
        ("cairn admin bukcet list", "`cairn admin bucket`"),
        ("cairn admin upgrade finalze", "status, finalize-format"),
        ("cairn admin trash purge a --yes", "--apply"),
        ("cairn admin policy get a", "--document"),
        ("cairn admin upgrade finalize", "finalize-format"),
        ("cairn admin bucket set a", "--size 10GiB"),
    ] {
        let error = message(line);
        assert!(error.lines().any(|text| text.contains("tip:") && text.contains(tip)), "{line}: {error}");
    }
    for line in ["user add a", "user rm a", "key info a", "bucket ls", "info"] {
        assert!(crate::config::parse(&words(&format!("cairn admin {line}"))).is_ok(), "{line}");
    }
}

#[test]
fn a_domain_may_end_with_a_dot() {
    let parsed = crate::config::parse(&words("cairn serve --domain s3.example.")).unwrap().command;
    assert!(matches!(parsed, crate::cli::Command::Serve(options) if options.domains == ["s3.example"]));
}

/// The lines of a crate's code without comments and tests. A continued string is one line, and each interpolated value is `1`.
fn source_lines(path: &std::path::Path) -> Vec<String> {
    if ["tests", "tests.rs", "grammar"].iter().any(|name| path.ends_with(name)) {
        return Vec::new();
    }
    if let Ok(entries) = path.read_dir() {
        return entries.flat_map(|entry| source_lines(&entry.unwrap().path())).collect();
    }
    let text = std::fs::read_to_string(path).unwrap_or_default().replace("\\\n", "");
    let code = text.split("mod tests {").next().unwrap().lines().filter(|line| !line.trim_start().starts_with(['/', '#']));
    let filled = |line: &str| {
        line.split('{').map(|part| part.split_once('}').map_or(part, |(_, rest)| rest)).collect::<Vec<_>>().join("1")
    };
    code.filter(|line| line.contains("cairn "))
        .flat_map(|line| line.split('"'))
        .flat_map(|text| text.split("\\n"))
        .map(filled)
        .collect()
}

#[test]
fn every_command_in_a_message_exists_and_has_its_arguments() {
    use clap::error::ErrorKind;
    let crates = std::path::Path::new("..").read_dir().unwrap();
    let mut root = Cli::command();
    let mut checked = 0;
    let mut faults = BTreeSet::new();
    for line in crates.flat_map(|entry| source_lines(&entry.unwrap().path().join("src"))) {
        let mut rest = line.as_str();
        while let Some(cairn_config::command::Found { words, end }) = cairn_config::command::find(rest) {
            rest = &rest[end..];
            let has_known_name = words.iter().take(4).all(|word| !word.contains('1'));
            if words.len() > 2 && matches!(words[1], "admin" | "backup") && has_known_name {
                checked += 1;
                // A placeholder is not a valid value.
                let is_tolerated =
                    |kind| matches!(kind, ErrorKind::ValueValidation | ErrorKind::InvalidValue | ErrorKind::DisplayHelp);
                if root.try_get_matches_from_mut(&words).is_err_and(|error| !is_tolerated(error.kind())) {
                    faults.insert(words.join(" "));
                }
            }
        }
    }
    assert!(faults.is_empty() && checked > 200, "of {checked} commands: {faults:#?}");
}
