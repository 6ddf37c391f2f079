//! `--version`, completions, man pages and progress output.

use std::path::Path;
use std::process::Command;

use cairn_testkit::s3_client::{S3Request, path};

use crate::common::{Outcome, isolated};
use crate::service::{CAIRN, Service, cairn, status};

fn run(arguments: &[&str]) -> Outcome {
    Outcome::of(cairn(Path::new("/")).args(arguments).env("CAIRN_POSTGRESQL", "password=not-for-the-manual"))
}

#[test]
fn the_version_names_a_commit_of_this_repository() {
    let printed = run(&["--version"]).output;
    let commit = printed.strip_prefix(concat!("cairn ", env!("CARGO_PKG_VERSION"), " (commit ")).unwrap();
    let commit = commit.strip_suffix(")\n").unwrap();
    let exists = |name| Command::new("git").args(["cat-file", "commit", name]).output().is_ok_and(|git| git.status.success());
    assert!(if exists("HEAD") { exists(commit) } else { commit == "unknown" }, "{printed}");
}

#[test]
fn bash_completes_commands_and_flags() {
    let script = r#"eval "$("$0" completion bash)"; COMP_WORDS=("$@"); COMP_CWORD=$(($# - 1))
        _cairn cairn "${COMP_WORDS[-1]}" "${COMP_WORDS[-2]}"; echo "${COMPREPLY[@]}""#;
    for (line, expected) in [("cairn admin master-key rot", "rotate\n"), ("cairn serve --health-l", "--health-listen\n")] {
        let outcome = Outcome::of(Command::new("bash").args(["-c", script, CAIRN]).args(line.split(' ')));
        assert_eq!(outcome.output, expected, "{outcome:?}");
    }
    for shell in ["ZSH", "fish"] {
        assert!(run(&["completion", shell]).output.contains("health-listen"), "{shell}");
    }
    let unknown = run(&["completion", "csh"]);
    assert!(unknown.code == 2 && unknown.error.contains("bash"), "{unknown:?}");
}

#[test]
fn man_pages_name_variables_without_their_values() {
    let directory = tempfile::tempdir().unwrap();
    let pages = directory.path().join("man/man1");
    assert_eq!(run(&["man", pages.to_str().unwrap()]).code, 0);
    let page = |name| std::fs::read_to_string(pages.join(name)).unwrap();
    assert!(page("cairn-admin-key-create.1").contains("cairn admin key create"));
    assert!(page("cairn-serve.1").contains("CAIRN_POSTGRESQL") && !page("cairn-serve.1").contains("password=not"));
    let failed = run(&["man", pages.join("cairn.1").to_str().unwrap()]);
    assert!(failed.code == 1 && failed.error.contains("Name a writable directory"), "{failed:?}");
}

#[tokio::test]
async fn zone_wait_returns_when_repair_is_complete() {
    let service = Service::with_bucket("mine").await;
    assert_eq!(status(&service.root, &S3Request::new("PUT", path("mine", "a")).body(vec![7; 1 << 20])).await, 200);
    service.block_zone("gland").await;
    let late = service.run("zone wait --timeout 100ms");
    assert!(late.code == 1 && late.error.contains("Timed out") && late.output.contains("gland"), "{late:?}");
    std::fs::remove_file(service.data.join("gland")).unwrap();
    let gland = &service.json("zone wait --timeout 2m")["zones"][1];
    assert!(gland["incarnation"] != 1 && gland["chunks"]["count"] == 1, "{gland}");
}

#[test]
fn progress_is_redrawn_only_on_a_terminal() {
    let directory = tempfile::tempdir().unwrap();
    let wait = |options: &str| {
        // `script` runs the command on a pseudo-terminal. Without a gateway, the command waits for one.
        let line = format!("\"$PROGRAM\" admin --data . zone wait --timeout 1ms {options}");
        let mut script = isolated("script", directory.path());
        script.args(["--quiet", "--command", &line, "/dev/null"]).current_dir(&directory);
        Outcome::of(script.env_remove("NO_COLOR").envs([("PROGRAM", CAIRN), ("TERM", "xterm"), ("SHELL", "/bin/sh")])).output
    };
    for (options, has_progress, is_redrawn) in [("", true, true), ("2>&1 | cat", true, false), ("--json", false, false)] {
        let printed = wait(options);
        let found = (printed.contains("Waiting for the gateway"), printed.contains('\x1b'));
        assert!(printed.contains("No gateway is running") && found == (has_progress, is_redrawn), "{options}: {printed:?}");
    }
}
