//! The result of one of the doctor's checks.

use serde::Serialize;

/// The severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Level {
    /// The check passed.
    Good,
    /// It works now but may fail later.
    Warning,
    /// It does not work, or data is at risk.
    Problem,
}

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Finding {
    /// The check's stable name, for scripts.
    pub check: &'static str,
    /// The severity.
    pub level: Level,
    /// The observation.
    #[serde(serialize_with = "completed")]
    pub found: String,
    /// The consequence. Empty if there is nothing to do.
    #[serde(skip_serializing_if = "str::is_empty", serialize_with = "completed")]
    pub means: &'static str,
    /// The next step. Empty if there is nothing to do.
    #[serde(rename = "do", skip_serializing_if = "str::is_empty", serialize_with = "completed")]
    pub remedy: &'static str,
}

/// Serializes a text after completing the commands that it suggests with this invocation's options.
fn completed<S: serde::Serializer>(text: &str, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&cairn_config::command::complete(text))
}

impl Finding {
    pub fn good(check: &'static str, found: impl Into<String>) -> Self {
        Self { check, level: Level::Good, found: found.into(), means: "", remedy: "" }
    }

    /// Gives advice on speed, or states what the check cannot cover. Its level is `Good`, so that it does not stop a script that
    /// waits for the doctor to pass.
    pub fn note(check: &'static str, found: impl Into<String>, means: &'static str, remedy: &'static str) -> Self {
        Self { check, level: Level::Good, found: found.into(), means, remedy }
    }

    pub fn warning(check: &'static str, found: impl Into<String>, means: &'static str, remedy: &'static str) -> Self {
        Self { check, level: Level::Warning, found: found.into(), means, remedy }
    }

    pub fn problem(check: &'static str, found: impl Into<String>, means: &'static str, remedy: &'static str) -> Self {
        Self { check, level: Level::Problem, found: found.into(), means, remedy }
    }
}
