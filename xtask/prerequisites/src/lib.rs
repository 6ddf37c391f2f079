//! What the test command needs on the machine. This crate has no dependencies, so it reports a missing program within seconds,
//! before cargo compiles xtask.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// A program that the test command cannot install itself.
struct Prerequisite {
    name: &'static str,
    /// A command that succeeds if it is installed.
    check: &'static [&'static str],
    /// A command that installs it. Other distributions have a package of a similar name.
    install: &'static str,
    /// Whether `--quick` needs it.
    is_for_build: bool,
}

const PREREQUISITES: &[Prerequisite] = &[
    Prerequisite {
        name: "clippy",
        check: &["cargo", "clippy", "--version"],
        install: "rustup component add clippy",
        is_for_build: true,
    },
    Prerequisite {
        name: "rustfmt",
        check: &["cargo", "fmt", "--version"],
        install: "rustup component add rustfmt",
        is_for_build: true,
    },
    Prerequisite { name: "git", check: &["git", "--version"], install: "sudo apt-get install git", is_for_build: true },
    Prerequisite { name: "xz", check: &["xz", "--version"], install: "sudo apt-get install xz-utils", is_for_build: false },
    Prerequisite {
        name: "OpenSSL",
        check: &["openssl", "version"],
        install: "sudo apt-get install openssl",
        is_for_build: false,
    },
    Prerequisite {
        name: "Python 3.15 or later, with venv",
        check: &["python3", "-c", "import ensurepip, sys, venv; sys.exit(sys.version_info < (3, 15))"],
        install: "pyenv install 3.15    # or your distribution's package, as python3 on PATH",
        is_for_build: false,
    },
    Prerequisite {
        name: "micromamba",
        check: &["micromamba", "--version"],
        install: "bash <(curl -L https://micro.mamba.pm)    # then put its directory on PATH",
        is_for_build: false,
    },
];

/// A message for each prerequisite that `cargo xtask` lacks for these arguments.
pub fn missing(arguments: &[OsString]) -> Vec<String> {
    missing_by(arguments, |check| {
        let status = Command::new(check[0]).args(&check[1..]).stdout(Stdio::null()).stderr(Stdio::null()).status();
        status.is_ok_and(|status| status.success())
    })
}

fn missing_by(arguments: &[OsString], succeeds: impl Fn(&[&str]) -> bool) -> Vec<String> {
    let has = |flag: &str| arguments.iter().any(|argument| argument == flag);
    if arguments.first().is_none_or(|task| task != "test") || ["--list", "--help", "-h"].into_iter().any(has) {
        return Vec::new();
    }
    let needed = PREREQUISITES.iter().filter(|prerequisite| prerequisite.is_for_build || !has("--quick"));
    needed
        .filter(|prerequisite| !succeeds(prerequisite.check))
        .map(|Prerequisite { name, install, .. }| format!("the tests need {name}. Install it with:\n    {install}"))
        .collect()
}

/// Finds a program on `PATH`.
pub fn on_path(program: &str) -> Option<PathBuf> {
    std::env::split_paths(&std::env::var_os("PATH")?).map(|directory| directory.join(program)).find(|path| path.is_file())
}

/// A `cargo` command. It omits the package variables that `cargo run` set for this program, because build scripts that read them
/// would trigger needless rebuilds.
pub fn cargo() -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| OsString::from("cargo")));
    for (name, _) in std::env::vars_os() {
        let set_by_cargo = name.to_str().is_some_and(|name| {
            name.starts_with("CARGO_PKG_")
                || name.starts_with("CARGO_MANIFEST_")
                || matches!(name, "CARGO_BIN_NAME" | "CARGO_CRATE_NAME" | "CARGO_PRIMARY_PACKAGE")
        });
        if set_by_cargo {
            command.env_remove(name);
        }
    }
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_run_that_installs_tools_needs_micromamba() {
        let without_micromamba = |arguments: &str| {
            missing_by(&arguments.split(' ').map(OsString::from).collect::<Vec<_>>(), |check| check[0] != "micromamba")
        };
        let messages = without_micromamba("test --only lab");
        assert!(messages.len() == 1 && messages[0].starts_with("the tests need micromamba. Install it"), "{messages:?}");
        for arguments in ["test --quick", "test --list", "dist"] {
            assert!(without_micromamba(arguments).is_empty(), "{arguments}");
        }
    }
}
