//! Runs the usual linter on every Python, JavaScript, Go, shell and workflow file of the checkout.
//!
//! Files are found by extension or by their `#!` line, so a new file needs no registration. The files in `tests/lint/exempt.txt`
//! predate this suite and are not checked.

#![expect(clippy::unnecessary_wraps, reason = "all linters have the same signature")]

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::Context;
use crate::provision::{self, Tool, recipes};
use crate::style::sources::{SourceFile, Sources};

/// The linters of [`run`].
pub const TOOLS: &[&Tool] = &[
    &provision::RUFF,
    &provision::MYPY,
    &provision::ESLINT,
    &provision::TYPESCRIPT,
    &provision::SHELLCHECK,
    &provision::ACTIONLINT,
];

/// The directory of the linters' configuration files.
const CONFIGURATION: &str = "tests/lint";
/// The exempt paths, one per line.
const EXEMPT: &str = include_str!("../../../tests/lint/exempt.txt");

/// Returns the commands that check these files.
type Commands = fn(&Context<'_>, &[&str]) -> anyhow::Result<Vec<Command>>;

struct Linter {
    name: &'static str,
    applies_to: fn(&SourceFile) -> bool,
    commands: Commands,
}

const LINTERS: &[Linter] = &[
    Linter { name: "ruff", applies_to: is_python, commands: ruff },
    Linter { name: "mypy", applies_to: |file| is_python(file) && !is_python_test(&file.path), commands: mypy },
    Linter { name: "eslint", applies_to: is_javascript, commands: eslint },
    Linter { name: "tsc", applies_to: |file| is_javascript(file) && file.path.starts_with("crates/"), commands: tsc },
    Linter { name: "shellcheck", applies_to: is_shell, commands: shellcheck },
    Linter { name: "actionlint", applies_to: |file| file.path.starts_with(".github/workflows/"), commands: actionlint },
];

/// It has its own suite, because it first compiles Go's standard library and the dependencies of each package.
const GO_VET: Linter = Linter { name: "go vet", applies_to: |file| file.is("go"), commands: go_vet };

/// Checks the files in all languages but Go.
pub fn run(context: &mut Context<'_>) -> anyhow::Result<()> {
    run_each(context, LINTERS)
}

/// Checks the Go files.
pub fn go(context: &mut Context<'_>) -> anyhow::Result<()> {
    run_each(context, &[GO_VET])
}

/// Runs each linter that has files, and records it as one test.
fn run_each(context: &mut Context<'_>, linters: &[Linter]) -> anyhow::Result<()> {
    let sources = Sources::read(context.workspace.root())?;
    for linter in linters {
        let files = linter.files(&sources);
        if !files.is_empty() {
            context.check(&format!("{} accepts {} files", linter.name, files.len()), |context| {
                // A finding of one command must not hide those of the next.
                let results: Vec<_> =
                    (linter.commands)(context, &files)?.iter_mut().map(|command| context.run(command)).collect();
                results.into_iter().collect()
            })?;
        }
    }
    Ok(())
}

impl Linter {
    fn files<'sources>(&self, sources: &'sources Sources) -> Vec<&'sources str> {
        let applicable = sources.all().filter(|file| (self.applies_to)(file)).map(|file| file.path.as_str());
        applicable.filter(|path| !EXEMPT.lines().any(|exempt| exempt == *path)).collect()
    }
}

/// The name of the program in the file's `#!` line.
fn interpreter(file: &SourceFile) -> Option<&str> {
    let words = file.text.lines().next()?.strip_prefix("#!")?.split_whitespace();
    words.filter_map(|word| word.rsplit('/').next()).find(|name| *name != "env" && !name.starts_with('-'))
}

fn is_python(file: &SourceFile) -> bool {
    file.is("py") || interpreter(file).is_some_and(|name| name.starts_with("python"))
}

/// Whether the file is a test, or a helper below a `tests` directory.
fn is_python_test(path: &str) -> bool {
    path.split('/').any(|name| name == "tests" || name.starts_with("test_"))
}

fn is_javascript(file: &SourceFile) -> bool {
    ["js", "mjs", "cjs"].iter().any(|extension| file.is(extension))
}

fn is_shell(file: &SourceFile) -> bool {
    file.is("sh") || file.is("bash") || matches!(interpreter(file), Some("sh" | "bash" | "dash"))
}

fn path_of(context: &Context<'_>, tool: &Tool) -> PathBuf {
    tool.program(&context.workspace.tools())
}

/// A command that checks these files, run in the root of the checkout.
fn command(context: &Context<'_>, program: &Path, options: &[&str], files: &[&str]) -> Command {
    let mut command = Command::new(program);
    command.current_dir(context.workspace.root()).env("PATH", recipes::path_with_node(context)).args(options).args(files);
    command
}

fn ruff(context: &Context<'_>, files: &[&str]) -> anyhow::Result<Vec<Command>> {
    let program = path_of(context, &provision::RUFF);
    let options = ["check", "--no-cache", "--config", &format!("{CONFIGURATION}/ruff.toml")];
    Ok(vec![command(context, &program, &options, files)])
}

/// One command for each directory, because mypy rejects two scripts with the same module name.
fn mypy(context: &Context<'_>, files: &[&str]) -> anyhow::Result<Vec<Command>> {
    let program = path_of(context, &provision::MYPY);
    let cache = format!("--cache-dir={}", context.workspace.target().join("mypy").display());
    let options = ["--strict", "--ignore-missing-imports", "--scripts-are-modules", &cache];
    Ok(by_directory(files).values().map(|files| command(context, &program, &options, files)).collect())
}

fn by_directory<'file>(files: &[&'file str]) -> BTreeMap<&'file str, Vec<&'file str>> {
    let mut directories: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for file in files {
        directories.entry(file.rsplit_once('/').unwrap_or_default().0).or_default().push(*file);
    }
    directories
}

fn eslint(context: &Context<'_>, files: &[&str]) -> anyhow::Result<Vec<Command>> {
    let modules = path_of(context, &provision::ESLINT);
    // Node resolves the configuration's imports from its own directory, so it must be next to the installed packages.
    let configuration = modules.with_file_name("eslint.config.mjs");
    std::fs::copy(context.workspace.root().join(CONFIGURATION).join("eslint.config.mjs"), &configuration)?;
    let options = ["--max-warnings=0", &format!("--config={}", configuration.display())];
    Ok(vec![command(context, &modules.join(".bin").join("eslint"), &options, files)])
}

fn tsc(context: &Context<'_>, files: &[&str]) -> anyhow::Result<Vec<Command>> {
    let program = path_of(context, &provision::TYPESCRIPT).join(".bin").join("tsc");
    let options = ["--allowJs", "--checkJs", "--noEmit", "--strict", "--skipLibCheck", "--target", "es2022"];
    Ok(vec![command(context, &program, &options, files)])
}

/// `go vet` checks whole packages, so it also sees the exempt files in the directory of a new one.
fn go_vet(context: &Context<'_>, files: &[&str]) -> anyhow::Result<Vec<Command>> {
    let root = context.workspace.root();
    let commands = by_directory(files).into_iter().map(|(directory, files)| {
        let directory = root.join(directory);
        let files = files.iter().map(|file| root.join(file)).collect();
        let in_module = directory.ancestors().any(|parent| parent.join("go.mod").exists());
        let mut command = recipes::go(context, &directory);
        command.arg("vet").args(if in_module { vec![PathBuf::from(".")] } else { files });
        command
    });
    Ok(commands.collect())
}

fn shellcheck(context: &Context<'_>, files: &[&str]) -> anyhow::Result<Vec<Command>> {
    let program = path_of(context, &provision::SHELLCHECK);
    Ok(vec![command(context, &program, &[], files)])
}

fn actionlint(context: &Context<'_>, files: &[&str]) -> anyhow::Result<Vec<Command>> {
    let program = path_of(context, &provision::ACTIONLINT);
    let shellcheck = path_of(context, &provision::SHELLCHECK);
    Ok(vec![command(context, &program, &[&format!("-shellcheck={}", shellcheck.display())], files)])
}

#[cfg(test)]
mod tests;
