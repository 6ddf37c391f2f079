//! Runs the usual linter on every Python, JavaScript, Go, shell and workflow file of the checkout.
//!
//! Files are found by extension or by their `#!` line, so a new file needs no registration. The files in `tests/lint/exempt.txt`
//! predate this suite and are not checked. A linter is installed only if it has files to check.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;

use super::{Context, Counts};
use crate::process;
use crate::provision::{self, Tool, Unavailable, recipes};
use crate::style::sources::{SourceFile, Sources};

/// The directory of the linters' configuration files.
const CONFIGURATION: &str = "tests/lint";
/// The exempt paths, one per line.
const EXEMPT: &str = include_str!("../../../tests/lint/exempt.txt");

struct Linter {
    name: &'static str,
    applies_to: fn(&SourceFile) -> bool,
    /// Installs the linter and returns the commands that check these files.
    commands: fn(&mut Context<'_>, &[&str]) -> anyhow::Result<Vec<Command>>,
}

const LINTERS: &[Linter] = &[
    Linter { name: "ruff", applies_to: is_python, commands: ruff },
    Linter { name: "mypy", applies_to: |file| is_python(file) && !is_python_test(&file.path), commands: mypy },
    Linter { name: "eslint", applies_to: is_javascript, commands: eslint },
    Linter { name: "tsc", applies_to: |file| is_javascript(file) && file.path.starts_with("crates/"), commands: tsc },
    Linter { name: "go vet", applies_to: |file| file.is("go"), commands: go_vet },
    Linter { name: "shellcheck", applies_to: is_shell, commands: shellcheck },
    Linter { name: "actionlint", applies_to: |file| file.path.starts_with(".github/workflows/"), commands: actionlint },
];

/// Runs each linter that has files, and counts it as one test. An unavailable linter does not stop the others or hide their
/// findings.
pub fn run(context: &mut Context<'_>) -> anyhow::Result<Counts> {
    let sources = Sources::read(context.workspace.root())?;
    let mut counts = Counts::default();
    let mut setup_error = None;
    for linter in LINTERS {
        let files = linter.files(&sources);
        if files.is_empty() {
            continue;
        }
        match (linter.commands)(context, &files) {
            Ok(mut commands) => {
                let passed = commands.iter_mut().filter_map(|command| context.run(command).err()).count() == 0;
                context.say(&format!("{} {} ({} files)", if passed { "ok    " } else { "FAILED" }, linter.name, files.len()))?;
                counts = counts.and(Counts::of(passed));
            }
            Err(error) => setup_error = Some(error),
        }
    }
    match setup_error {
        Some(error) if counts.failed == 0 => Err(error),
        _ => Ok(counts),
    }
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

/// Installs a linter and returns its path.
fn install(context: &mut Context<'_>, tool: &Tool) -> anyhow::Result<PathBuf> {
    tool.provide(context).context(Unavailable(tool.name))?;
    Ok(tool.program(&context.workspace.tools()))
}

/// A command that checks these files, run in the root of the checkout.
fn command(context: &Context<'_>, program: &Path, options: &[&str], files: &[&str]) -> Command {
    let mut command = Command::new(program);
    command.current_dir(context.workspace.root()).args(options).args(files);
    command
}

fn ruff(context: &mut Context<'_>, files: &[&str]) -> anyhow::Result<Vec<Command>> {
    let program = install(context, &provision::RUFF)?;
    let options = ["check", "--no-cache", "--config", &format!("{CONFIGURATION}/ruff.toml")];
    Ok(vec![command(context, &program, &options, files)])
}

/// One command for each file, because mypy rejects two scripts with the same module name.
fn mypy(context: &mut Context<'_>, files: &[&str]) -> anyhow::Result<Vec<Command>> {
    let program = install(context, &provision::MYPY)?;
    let cache = format!("--cache-dir={}", context.workspace.target().join("mypy").display());
    Ok(files.iter().map(|file| command(context, &program, &["--strict", "--ignore-missing-imports", &cache], &[file])).collect())
}

fn eslint(context: &mut Context<'_>, files: &[&str]) -> anyhow::Result<Vec<Command>> {
    let modules = install(context, &provision::ESLINT)?;
    // Node resolves the configuration's imports from its own directory, so it must be next to the installed packages.
    let configuration = modules.with_file_name("eslint.config.mjs");
    std::fs::copy(context.workspace.root().join(CONFIGURATION).join("eslint.config.mjs"), &configuration)?;
    let options = ["--max-warnings=0", &format!("--config={}", configuration.display())];
    Ok(vec![command(context, &modules.join(".bin").join("eslint"), &options, files)])
}

fn tsc(context: &mut Context<'_>, files: &[&str]) -> anyhow::Result<Vec<Command>> {
    let program = install(context, &provision::TYPESCRIPT)?.join(".bin").join("tsc");
    let options = ["--allowJs", "--checkJs", "--noEmit", "--strict", "--skipLibCheck", "--target", "es2022"];
    Ok(vec![command(context, &program, &options, files)])
}

/// `go vet` checks whole packages, so it also sees the exempt files in the directory of a new one.
fn go_vet(context: &mut Context<'_>, files: &[&str]) -> anyhow::Result<Vec<Command>> {
    let version = process::capture(Command::new("go").arg("version"));
    version.context(recipes::NEEDS_GO).context(Unavailable("go"))?;
    let root = context.workspace.root();
    let mut packages: BTreeMap<PathBuf, Vec<PathBuf>> = BTreeMap::new();
    for path in files.iter().map(|file| root.join(file)) {
        packages.entry(path.parent().unwrap_or(root).to_path_buf()).or_default().push(path);
    }
    let commands = packages.into_iter().map(|(directory, files)| {
        let in_module = directory.ancestors().any(|parent| parent.join("go.mod").exists());
        let mut command = recipes::go(&directory);
        command.arg("vet").args(if in_module { vec![PathBuf::from(".")] } else { files });
        command
    });
    Ok(commands.collect())
}

fn shellcheck(context: &mut Context<'_>, files: &[&str]) -> anyhow::Result<Vec<Command>> {
    let program = install(context, &provision::SHELLCHECK)?;
    Ok(vec![command(context, &program, &[], files)])
}

fn actionlint(context: &mut Context<'_>, files: &[&str]) -> anyhow::Result<Vec<Command>> {
    let (program, shellcheck) = (install(context, &provision::ACTIONLINT)?, install(context, &provision::SHELLCHECK)?);
    Ok(vec![command(context, &program, &[&format!("-shellcheck={}", shellcheck.display())], files)])
}

#[cfg(test)]
mod tests;
