//! Compares PostgreSQL, and the programs on a host of `cairn cluster init`, with the table of supported versions.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use serde::Deserialize;

use super::finding::Finding;

const TABLE: &str = include_str!("../../../../packaging/hosts/cairn-host/versions.json");
/// `install.sh` links the programs that the services run here.
const PROGRAMS: &str = "/usr/local/lib/cairn";
const CHECK: &str = "versions";
const REMEDY: &str = "Install a version from docs/reference/versions.md.";

#[derive(Default, Deserialize)]
#[serde(default)]
struct Supported {
    minimum: String,
    /// Higher minimums that apply together with another program's version. The key is that *case*, such as `PostgreSQL 18`.
    minimum_with: BTreeMap<String, String>,
    /// The latest major version.
    newest: Option<String>,
    /// The first release of each series without `fault`, in ascending order.
    fixed_in: Vec<String>,
    fault: String,
}

/// `postgresql` is the primary's `server_version`.
pub fn of_database(postgresql: &str) -> Option<Finding> {
    objection("PostgreSQL", postgresql, "")
}

/// Finds nothing on a machine that `install.sh` has not set up.
pub fn of_host() -> Vec<Finding> {
    let postgresql = installed("postgresql/postgres", "--version").and_then(|version| numbers(&version).first().copied());
    let case = postgresql.map_or_default(|major| format!("PostgreSQL {major}"));
    let check = |program: &str, file: &str, argument: &str| {
        let finding = match installed(file, argument) {
            Some(version) => objection(program, &version, &case)
                .unwrap_or_else(|| Finding::good(CHECK, format!("{program} {version} is supported."))),
            None => Finding::warning(CHECK, format!("The version of {program} is unknown."), "It may fail to start.", REMEDY),
        };
        let is_installed = Path::new(PROGRAMS).join(file).is_symlink();
        if is_installed { Some(finding) } else { None }
    };
    let findings = [
        check("Patroni", "patroni", "--version"),
        check("pgBackRest", "pgbackrest", "version"),
        check("etcd", "etcd", "--version"),
        check("SeaweedFS", "weed", "version"),
    ];
    findings.into_iter().flatten().collect()
}

/// Runs an installed program with `argument`, and returns the version that it prints.
fn installed(file: &str, argument: &str) -> Option<String> {
    let output = Command::new(Path::new(PROGRAMS).join(file)).arg(argument).current_dir("/").output().ok()?;
    String::from_utf8_lossy(&output.stdout).split_whitespace().find(|word| numbers(word).len() > 1).map(str::to_owned)
}

/// The numbers with which a version starts.
pub fn numbers(version: &str) -> Vec<u32> {
    let start = version.split(|character: char| !character.is_ascii_digit() && character != '.').next().unwrap_or_default();
    start.split('.').map_while(|number| number.parse().ok()).collect()
}

/// Returns a finding if the version is too old, too new or has a known fault. `case` is a key of [`Supported::minimum_with`], or
/// empty if none applies.
fn objection(program: &str, version: &str, case: &str) -> Option<Finding> {
    let row = serde_json::from_str::<BTreeMap<String, Supported>>(TABLE).ok()?.remove(program)?;
    let own = numbers(version);
    let (required_by, minimum) = match row.minimum_with.get(case) {
        Some(minimum) => (case, minimum),
        None => ("Cairn", &row.minimum),
    };
    if own < numbers(minimum) {
        let found = format!("{program} has version {version}, and {required_by} needs {minimum} or later.");
        return Some(Finding::problem(CHECK, found, "Failovers, backups or writes can fail.", REMEDY));
    }
    if let Some(newest) = row.newest.filter(|newest| own.first() > numbers(newest).first()) {
        let found = format!("This release of Cairn supports {program} up to {newest}, not {version}.");
        return Some(Finding::warning(CHECK, found, "Cairn has not been tested with it.", "Upgrade Cairn."));
    }
    // The fix in this version's series, or else in the next series that has one.
    let series = |version: &str| -> Vec<u32> { numbers(version).into_iter().take(2).collect() };
    let fixed = row.fixed_in.iter().find(|fixed| series(version) <= series(fixed))?;
    if own >= numbers(fixed) {
        return None;
    }
    let found = format!("{program} {version} has {}, which {fixed} has fixed.", row.fault);
    Some(Finding::warning(CHECK, found, "A failover can go wrong.", REMEDY))
}

#[cfg(test)]
mod tests {
    use cairn_types::failover::ManagerReport;

    use super::*;
    use crate::doctor::finding::Level;

    #[test]
    fn a_version_is_compared_with_the_table() {
        let level = |program, version, case| objection(program, version, case).map_or(Level::Good, |finding| finding.level);
        assert_eq!(level("pgBackRest", "2.53.1", "PostgreSQL 17"), Level::Good);
        assert_eq!(level("pgBackRest", "2.53.1", "PostgreSQL 18"), Level::Problem);
        assert_eq!(level("PostgreSQL", "18.6 (Debian 18.6-1)", ""), Level::Good);
        assert_eq!(level("PostgreSQL", "19rc1", ""), Level::Warning);
        assert_eq!(level("SeaweedFS", "4.9", ""), Level::Problem);
        let etcd = ["3.4.30", "3.4.31", "3.5.12", "3.6.0"].map(|version| level("etcd", version, ""));
        assert_eq!(etcd, [Level::Warning, Level::Good, Level::Warning, Level::Good]);
    }

    #[test]
    fn the_operator_agrees_with_the_table_on_cloudnativepg() {
        for version in ["1.30.3", "1.31.0"] {
            let report = ManagerReport { version: Some(version.to_owned()), ..ManagerReport::default() };
            assert_eq!(report.is_too_old(), Some(objection("CloudNativePG", version, "").is_some()), "{version}");
        }
    }
}
