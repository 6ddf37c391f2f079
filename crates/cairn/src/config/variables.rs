//! The `CAIRN_*` environment variables of the process.

use std::collections::BTreeMap;
use std::ffi::OsString;

use cairn_config::suggest::{did_you_mean, nearest};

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

/// The variables with which a developer controls the tests, besides `CAIRN_TEST_*`. The binary inherits them.
const OF_TESTS: [&str; 3] = ["CAIRN_LONG", "CAIRN_SEED", "CAIRN_SEEDS"];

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

    /// Fails if no subcommand of `root` reads a variable, because its setting would silently have no effect. Values may be
    /// secrets and are left out.
    ///
    /// An `invoked` subcommand without variables never fails. Patroni's environment must not stop `promotion-gate` in a failover.
    pub fn check(&self, root: &clap::Command, invoked: Option<&OsString>) -> Result<(), String> {
        if invoked.and_then(|name| root.find_subcommand(name)).is_none_or(|command| declared(command).is_empty()) {
            return Ok(());
        }
        let known = [declared(root), WITHOUT_FLAG.into()].concat();
        let mut message = String::new();
        for (name, value) in &self.0 {
            let is_of_tests = name.starts_with("CAIRN_TEST_") || OF_TESTS.contains(&name.as_str());
            if !known.contains(&name.as_str()) && !is_of_tests && !is_link(name, &value.to_string_lossy()) {
                let suggestion = nearest(&name[PREFIX.len()..], known.iter().filter_map(|known| known.strip_prefix(PREFIX)));
                let suggestion = did_you_mean(suggestion.map(|suggestion| format!("{PREFIX}{suggestion}")));
                message.extend(["unknown variable ", name, ".", &suggestion, "\n"]);
            }
        }
        if message.is_empty() {
            return Ok(());
        }
        message += "Unset it, or use a name from `cairn serve --help` or docs/reference/configuration.md. ";
        Err(message + "If an earlier release accepted it, CHANGELOG.md names its successor.")
    }
}

/// Whether Kubernetes sets the variable for a Service, or Docker for a linked container, whose name starts with `cairn`. The
/// values tell `CAIRN_PORT=tcp://10.0.0.1:9000` and `CAIRN_NAME=/app/cairn` from attempts to configure Cairn.
fn is_link(name: &str, value: &str) -> bool {
    let has_port_number = name.split("_PORT_").skip(1).any(|rest| rest.starts_with(|c: char| c.is_ascii_digit()));
    has_port_number
        || ["_SERVICE_HOST", "_SERVICE_PORT", "_ENV_"].iter().any(|part| name.contains(part))
        || (name.ends_with("_PORT") && value.contains("://"))
        || (name.ends_with("_NAME") && value.starts_with('/'))
}

/// The variables of a command and of all commands below it.
fn declared(command: &clap::Command) -> Vec<&str> {
    let own = command.get_arguments().filter_map(|arg| arg.get_env()?.to_str());
    own.chain(command.get_subcommands().flat_map(declared)).collect()
}
