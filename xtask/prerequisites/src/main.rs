//! What `cargo xtask` runs first: it checks the prerequisites, and then builds and starts xtask.

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::process::ExitCode;

fn main() -> ExitCode {
    let arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    let mut errors = prerequisites::missing(&arguments);
    if errors.is_empty() {
        let error = prerequisites::cargo().args(["run", "--quiet", "--package", "xtask", "--"]).args(arguments).exec();
        errors.push(format!("cannot start cargo: {error}"));
    }
    for error in errors {
        eprintln!("error: {error}");
    }
    ExitCode::FAILURE
}
