//! Generates the option tables of `docs/reference/configuration.md` from the declarations.

use std::fmt::Write as _;

use clap::{Arg, CommandFactory};

use super::read::keyed_options;
use super::{databases, variables, zones};
use crate::cli::Cli;

pub const PAGE: &str = include_str!("../../../../docs/reference/configuration.md");
/// Everything after this line is generated.
const MARKER: &str =
    "<!-- Generated from the option declarations. To update: CAIRN_BLESS=1 cargo test -p cairn --lib reference -->\n";

fn options_of(subcommand: &str) -> Vec<Arg> {
    Cli::command().find_subcommand(subcommand).unwrap().get_arguments().cloned().collect()
}

fn row(arg: &Arg, key: Option<&str>) -> String {
    let names = [arg.get_long().map(|long| format!("--{long}")), arg.get_env().map(|name| name.display().to_string())];
    let names: Vec<_> = names.into_iter().flatten().chain(key.map(str::to_owned)).map(|name| format!("`{name}`")).collect();
    let default = arg.get_default_values().first().map_or_default(|value| format!(" Default: `{}`.", value.display()));
    let help = arg.get_long_help().or(arg.get_help()).unwrap().to_string();
    let paragraphs: Vec<_> = help.split("\n\n").map(|paragraph| paragraph.trim_end_matches('.')).collect();
    format!("| {} | {}.{default} |\n", names.join("<br>"), paragraphs.join(". "))
}

fn tables() -> String {
    let keyed = keyed_options();
    let serve = options_of("serve");
    let operator = options_of("operator");
    let mut text = "\n## Options of `cairn serve` and `cairn doctor`\n".to_owned();
    for group in serve.chunk_by(|one, next| one.get_help_heading() == next.get_help_heading()) {
        let heading = group[0].get_help_heading().unwrap();
        write!(text, "\n### {heading}\n\n| Flag, variable, key | Description |\n|---|---|\n").unwrap();
        text.extend(group.iter().map(|arg| row(arg, keyed.contains(arg).then(|| arg.get_id().as_str()))));
    }
    let header = "| Flag, variable | Description |\n|---|---|\n";
    write!(text, "\n## Options of `cairn operator`\n\n{header}").unwrap();
    text.extend(operator.iter().map(|arg| row(arg, None)));
    let is_shared = |arg: &Arg| operator.iter().any(|other| row(other, None) == row(arg, None));
    let (shared, own): (Vec<_>, Vec<_>) = options_of("cosi").into_iter().partition(is_shared);
    let shared: Vec<_> = shared.iter().map(|arg| format!("`--{}`", arg.get_long().unwrap())).collect();
    write!(text, "\n## Options of `cairn cosi`\n\nAs for the operator: {}.\n\n{header}", shared.join(", ")).unwrap();
    text.extend(own.iter().map(|arg| row(arg, None)));
    text
}

#[test]
fn the_page_matches_the_declarations() {
    let (written, generated) = PAGE.split_once(MARKER).unwrap();
    if std::env::var_os("CAIRN_BLESS").is_some() {
        let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/configuration.md");
        std::fs::write(page, format!("{written}{MARKER}{}", tables())).unwrap();
    } else {
        assert!(generated == tables(), "docs/reference/configuration.md is out of date: {MARKER}");
    }
    for name in zones::KEYS.into_iter().chain(databases::KEYS).chain(variables::WITHOUT_FLAG) {
        assert!(written.contains(&format!("| `{name}` |")), "docs/reference/configuration.md lacks {name}");
    }
}
