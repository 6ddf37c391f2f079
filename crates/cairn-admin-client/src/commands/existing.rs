//! `--ignore-existing`, which every `create` and `import` command has. `docs/how-to/setup-scripts.md` states its rules.

use cairn_admin_api::{Failure, FailureCode};
use cairn_config::command::option;
use clap::Args;
use serde::Serialize;
use serde_json::Value;

use crate::ClientResult;
use crate::arguments::OrNone;
use crate::output::Output;

/// The option that lets a command run again.
#[derive(Debug, Clone, Copy, Args)]
pub struct Existing {
    /// Succeed if it already exists, and report how it differs
    #[arg(id = Existing::ID, long = "ignore-existing")]
    pub(super) is_ignored: bool,
}

impl Existing {
    pub(super) const ID: &str = "ignore_existing";

    /// Returns `None` if a creation has failed only because the item exists, and the option allows that.
    pub(super) fn accept<T>(self, outcome: ClientResult<T>) -> ClientResult<Option<T>> {
        match outcome {
            Err(failure) if failure.code == FailureCode::Exists && self.is_ignored => Ok(None),
            Err(Failure { code: code @ FailureCode::Exists, message, .. }) => {
                Err(Failure::new(code, format!("{}. In a script, add --ignore-existing.", message.trim_end_matches('.'))))
            }
            outcome => outcome.map(Some),
        }
    }
}

/// An existing item, and how it differs from the options of the command.
pub(super) struct Found {
    /// Such as `bucket photos`.
    item: String,
    /// Whether the command that created the item may have been interrupted. If so, the item gets the settings that it lacks.
    is_unfinished: bool,
    /// The arguments of the `set` command that would remove the differences.
    differing: String,
    /// The options that the item lacked, and that this run applies to it.
    completed: String,
}

impl Found {
    pub fn new(noun: &str, name: &str) -> Self {
        Self { item: format!("{noun} {name}"), is_unfinished: false, differing: String::new(), completed: String::new() }
    }

    pub fn unfinished(self, is_unfinished: bool) -> Self {
        Self { is_unfinished, ..self }
    }

    /// The error for a difference that must stop a script, because its later commands would rely on the wrong item.
    pub fn conflict(&self, difference: &str, advice: &str) -> Failure {
        Failure::new(FailureCode::InUse, format!("the {} exists, but {difference}. Nothing was changed. {advice}", self.item))
    }

    /// Records a difference. `arguments` starts with a space.
    pub fn differs(&mut self, arguments: &str) {
        self.differing += arguments;
    }

    /// Records a setting that the item lacks, and returns whether the caller should apply that setting now.
    pub fn lacks(&mut self, arguments: &str) -> bool {
        if self.is_unfinished {
            self.completed += arguments;
        } else {
            self.differing += arguments;
        }
        self.is_unfinished
    }

    /// Compares the limit that the option `name` requests with the item's current limit. Returns the requested limit if the
    /// caller should set it, which is only when an unfinished item has no such limit.
    pub fn limit<T: Copy + PartialEq>(
        &mut self,
        name: &str,
        named: Option<OrNone<T>>,
        current: Option<T>,
        format: fn(T) -> String,
    ) -> Option<OrNone<T>> {
        let OrNone(wanted) = named?;
        if wanted == current {
            return None;
        }
        let arguments = option(name, &wanted.map_or_else(|| "none".to_owned(), format));
        if current.is_some() {
            self.differs(&arguments);
            return None;
        }
        if self.lacks(&arguments) { named } else { None }
    }

    /// Warns of the differences. `set` is the start of the command that changes the item, without `cairn admin`.
    pub fn warn(&self, output: Output, set: &str) {
        let Self { item, differing, .. } = self;
        if !differing.is_empty() {
            output.warning(&format!("the {item} differs from these options. To change it, run: cairn admin {set}{differing}"));
        }
    }

    pub fn print(&self, output: Output, value: &impl Serialize) -> ClientResult<()> {
        let Self { item, completed, .. } = self;
        output.verbatim(value, || match completed.as_str() {
            "" => format!("The {item} already exists.\n"),
            _ => format!("The {item} already exists. It is empty, so it got what it lacked:{completed}\n"),
        })
    }
}

/// Whether the text of a file matches the stored policy. The file may be the policy itself, or another tool's JSON output that
/// contains the policy.
pub(super) fn has_policy(file: Option<&str>, stored: Option<&str>) -> bool {
    fn contains(value: &Value, stored: &Value) -> bool {
        match value {
            _ if value == stored => true,
            Value::String(text) => serde_json::from_str(text).is_ok_and(|inner: Value| inner == *stored),
            Value::Object(members) => members.values().any(|member| contains(member, stored)),
            _ => false,
        }
    }
    match (file.map(serde_json::from_str::<Value>), stored.map(serde_json::from_str::<Value>)) {
        (Some(Ok(file)), Some(Ok(stored))) => contains(&file, &stored),
        (None, None) => true,
        _ => false,
    }
}
