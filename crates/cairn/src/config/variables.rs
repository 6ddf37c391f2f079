//! The `CAIRN_*` environment variables of the process.

use std::collections::BTreeMap;
use std::ffi::OsString;

use cairn_config::suggest::{did_you_mean, nearest};

use super::renamed::{RENAMED, Renamed};

const PREFIX: &str = "CAIRN_";

/// Variables that have no flag: the log filter, and secrets, which a command line would expose.
pub const WITHOUT_FLAG: [&str; 7] = [
    "CAIRN_LOG",
    "CAIRN_ROOT_ACCESS_KEY_ID",
    "CAIRN_ROOT_SECRET_ACCESS_KEY",
    "CAIRN_ROOT_ACCESS_KEY_ID_FILE",
    "CAIRN_ROOT_SECRET_ACCESS_KEY_FILE",
    "CAIRN_ADMIN_API_TOKEN",
    "CAIRN_ADMIN_TOKEN",
];

/// Variables of the test suites, which the binary inherits from them. An entry also covers longer names: `TEST` covers both
/// `CAIRN_TEST` and `CAIRN_TEST_*`.
const OF_TEST_SUITES: [&str; 14] = [
    "TEST",
    "TRIALS",
    "LAB",
    "BENCH",
    "FUZZ",
    "SIMULATION",
    "LONG",
    "SEED",
    "SEEDS",
    "BLESS",
    "WEED",
    "ETCD_PROGRAM",
    "PATRONI_PROGRAM",
    "POSTGRES_PROGRAMS",
];

/// The `CAIRN_*` variables that are set and not blank.
#[derive(Default)]
pub struct Variables(BTreeMap<String, OsString>);

impl Variables {
    pub fn new(all: impl IntoIterator<Item = (OsString, OsString)>) -> Self {
        let set = all.into_iter().filter(|(_, value)| !value.to_string_lossy().trim().is_empty());
        let decoded = set.map(|(name, value)| (name.to_string_lossy().into_owned(), value));
        Self(decoded.filter(|(name, _)| name.starts_with(PREFIX)).collect())
    }

    pub fn get(&self, name: &str) -> Option<&OsString> {
        self.0.get(name)
    }

    /// Returns a warning for each variable that no subcommand of `command` reads. Values may be secrets and are left out.
    pub fn warnings(&self, command: &clap::Command) -> Vec<String> {
        let mut current = WITHOUT_FLAG.map(str::to_owned).to_vec();
        collect_declared(command, &mut current);
        let known: Vec<_> = current.iter().cloned().chain(RENAMED.iter().map(Renamed::variable)).collect();
        let unknown =
            self.0.keys().filter(|name| !known.contains(name) && !self.is_service_link(name) && !is_of_test_suite(name));
        let warning = |name: &String| {
            let suggestion = nearest(&name[PREFIX.len()..], known.iter().filter_map(|known| known.strip_prefix(PREFIX)));
            let suggestion = did_you_mean(suggestion.map(|suggestion| format!("{PREFIX}{suggestion}")));
            format!("ignoring the unknown variable {name}.{suggestion}")
        };
        unknown.map(warning).collect()
    }

    /// For each Service `NAME`, Kubernetes injects `NAME_SERVICE_HOST`, `NAME_SERVICE_PORT*` and `NAME_PORT*` into every pod.
    fn is_service_link(&self, name: &str) -> bool {
        let services = self.0.keys().filter_map(|host| host.strip_suffix("_SERVICE_HOST"));
        let mut suffixes = services.filter_map(|service| name.strip_prefix(service));
        suffixes.any(|suffix| ["_SERVICE_HOST", "_SERVICE_PORT", "_PORT"].iter().any(|link| suffix.starts_with(link)))
    }
}

fn collect_declared(command: &clap::Command, names: &mut Vec<String>) {
    names.extend(command.get_arguments().filter_map(|arg| Some(arg.get_env()?.to_str()?.to_owned())));
    command.get_subcommands().for_each(|subcommand| collect_declared(subcommand, names));
}

fn is_of_test_suite(name: &str) -> bool {
    let mut rests = OF_TEST_SUITES.iter().filter_map(|start| name[PREFIX.len()..].strip_prefix(start));
    rests.any(|rest| rest.is_empty() || rest.starts_with('_'))
}
