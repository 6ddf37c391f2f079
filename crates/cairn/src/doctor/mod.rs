//! `cairn doctor`: checks a configuration and its store, and explains each finding and its remedy.
//!
//! It changes no data and can run beside a gateway. Disks are tested with unnamed files. SeaweedFS clusters are tested in a
//! temporary collection, which is removed afterwards.
//!
//! Exit codes: 0 no findings, 3 warnings, 1 problems, 2 invalid command line.

pub mod certificate;
mod checks;
mod cloudnativepg;
mod clusters;
mod disk;
mod file_system;
mod finding;
mod gate;
mod hardware;
mod headroom;
mod master_key;
mod patroni;
pub mod redundancy;
mod tcp;
mod upkeep;
mod versions;
mod zone_files;

use std::fmt::Write as _;
use std::io::Write as _;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, ExitCode};

use serde::Serialize;

use self::finding::{Finding, Level};
use crate::cli::DoctorOptions;

/// The JSON output.
#[derive(Debug, Serialize)]
struct DoctorReport<'a> {
    level: Level,
    findings: &'a [Finding],
    #[serde(skip_serializing_if = "Option::is_none")]
    hardware: Option<&'a hardware::Results>,
}

/// If the doctor runs as root, executes it again as the owner of the data directory. The checks must run as the gateway's user,
/// because that user determines what the gateway may read.
fn become_gateway_user(data: &Path) {
    let Ok(owner) = data.metadata() else { return };
    if owner.uid() == 0 || !rustix::process::geteuid().is_root() {
        return;
    }
    let user = owner.uid().to_string();
    let Ok(program) = std::env::current_exe() else { return };
    let as_owner = |groups: &str| {
        let mut command = Command::new("setpriv");
        command.args(["--reuid", &user, "--regid", &owner.gid().to_string(), groups]).arg(&program);
        command
    };
    // Try `--version` first, because `setpriv` can fail: `--init-groups` needs a user that has a name, and the user cannot run a
    // program that is in root's home directory.
    let works = |groups: &&str| as_owner(groups).arg("--version").output().is_ok_and(|output| output.status.success());
    let error = match ["--init-groups", "--clear-groups"].into_iter().find(works) {
        Some(groups) => as_owner(groups).args(std::env::args_os().skip(1)).exec().to_string(),
        None => "setpriv cannot run this program for that user".to_owned(),
    };
    let _ = writeln!(
        std::io::stderr(),
        "warning: the checks run as root, and not as user {user}, who owns {}: {error}",
        data.display()
    );
}

/// Runs the checks and prints the findings.
pub fn run(options: &DoctorOptions) -> ExitCode {
    become_gateway_user(&options.serve.data);
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "cairn: {error}");
            return ExitCode::FAILURE;
        }
    };
    let hardware = if options.hardware { Some(runtime.block_on(hardware::run(options))) } else { None };
    let findings = match &hardware {
        Some(results) => results.findings.clone(),
        None => runtime.block_on(checks::all(&options.serve)),
    };
    // Do not wait for the runtime's threads, because a hung disk may still block one.
    runtime.shutdown_background();
    let worst = findings.iter().map(|finding| finding.level).max().unwrap_or(Level::Good);
    let printed = if options.json {
        let report = DoctorReport { level: worst, findings: &findings, hardware: hardware.as_ref() };
        serde_json::to_string_pretty(&report).map_or_default(|text| text + "\n")
    } else {
        hardware.as_ref().map_or_default(hardware::Results::tables) + &cairn_config::command::complete(&text(&findings))
    };
    let printed = if options.json { cairn_config::escape::json(&printed) } else { cairn_config::escape::lines(&printed) };
    // A closed pipe (`| head`) is not a failure.
    let _ = std::io::stdout().lock().write_all(printed.as_bytes());
    match worst {
        Level::Good => ExitCode::SUCCESS,
        Level::Warning => ExitCode::from(3),
        Level::Problem => ExitCode::FAILURE,
    }
}

/// A fuzz target for the parsers of other programs' output.
#[cfg(feature = "fuzz")]
pub fn fuzz(text: &str) {
    file_system::fuzz(text);
    assert!(versions::numbers(text).len() <= text.matches('.').count() + 1);
}

fn text(findings: &[Finding]) -> String {
    let mut text = String::new();
    for finding in findings {
        let level = match finding.level {
            Level::Good if finding.remedy.is_empty() => "good   ",
            Level::Good => "note   ",
            Level::Warning => "WARNING",
            Level::Problem => "PROBLEM",
        };
        let _ = writeln!(text, "{level}  {}", finding.found);
        for (message, begin) in [(finding.means, "It means: "), (finding.remedy, "Do: ")] {
            if !message.is_empty() {
                let _ = writeln!(text, "         {begin}{message}");
            }
        }
    }
    let number = |level| findings.iter().filter(|finding| finding.level == level).count();
    let problems = number(Level::Problem);
    let warnings = number(Level::Warning);
    let plural = |count: usize, word: &str| format!("{count} {word}{}", if count == 1 { "" } else { "s" });
    let _ = match (problems, warnings) {
        (0, 0) => writeln!(text, "\nAll checks passed."),
        _ => writeln!(text, "\n{}, {}.", plural(problems, "problem"), plural(warnings, "warning")),
    };
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn findings_show_their_consequence_and_remedy() {
        let findings = [
            Finding::good("clock", "The clock says 2026."),
            Finding::warning("disks", "geneva and gland are on one disk.", "Both go with it.", "Give each a disk of its own."),
        ];
        assert_eq!(
            text(&findings),
            "\
good     The clock says 2026.
WARNING  geneva and gland are on one disk.
         It means: Both go with it.
         Do: Give each a disk of its own.

0 problems, 1 warning.
"
        );
        assert!(text(&findings[..1]).ends_with("\n\nAll checks passed.\n"));
        let json = serde_json::to_value(DoctorReport { level: Level::Warning, findings: &findings, hardware: None }).unwrap();
        assert_eq!(json["findings"][1]["do"], "Give each a disk of its own.");
        assert_eq!((&json["level"], &json["findings"][0].get("do")), (&"warning".into(), &None));
    }
}
