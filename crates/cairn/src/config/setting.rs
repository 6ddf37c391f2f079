//! A value from a variable or the configuration file, and the record of where each option was set.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::ffi::{OsStr, OsString};

use clap::error::{ContextKind, ContextValue};
use clap::{Arg, Command};

/// A valid value for an option.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Setting {
    /// The flag, variable or key as the user wrote it.
    pub name: String,
    /// The value as the option's flag would take it.
    pub value: OsString,
}

impl Setting {
    /// Validates `value` with the parser of `arg`.
    pub fn new(arg: &Arg, name: String, value: &OsStr) -> Result<Self, String> {
        let typed = value.to_string_lossy();
        // Run the option's parser through a command that has this value as its only argument.
        let alone = Arg::new("value").value_parser(arg.get_value_parser().clone()).value_delimiter(arg.get_value_delimiter());
        let alone = Command::new("").no_binary_name(true).arg(alone.ignore_case(arg.is_ignore_case_set()));
        let Err(error) = alone.try_get_matches_from([OsStr::new("--"), value]) else {
            return Ok(Self { name, value: value.to_owned() });
        };
        let reason = match (error.source(), error.get(ContextKind::ValidValue)) {
            (Some(source), _) => source.to_string(),
            (None, Some(ContextValue::Strings(values))) if !values.is_empty() => format!("expected one of {}", values.join(", ")),
            _ => error.kind().to_string(),
        };
        let shown = if arg.is_hide_env_values_set() { String::new() } else { format!(" '{}'", typed.escape_debug()) };
        Err(format!("invalid value{shown} for {name}: {reason}"))
    }
}

/// Where each option of a command was set, by option id, so that errors use the name that the user wrote.
#[derive(Debug, Clone, Default)]
pub struct Sources(BTreeMap<String, OptionOrigin>);

#[derive(Debug, Clone)]
struct OptionOrigin {
    name: String,
    has_value: bool,
}

impl Sources {
    pub(super) fn record(&mut self, id: &str, name: String, has_value: bool) {
        self.0.insert(id.to_owned(), OptionOrigin { name, has_value });
    }

    /// The flag, variable or key that set the option; its flag if it is not set.
    pub fn name<'a>(&'a self, id: &'a str) -> &'a str {
        self.0.get(id).map_or(id, |source| &source.name)
    }

    /// Whether the user gave the option a value that is not empty.
    pub fn is_set(&self, id: &str) -> bool {
        self.0.get(id).is_some_and(|source| source.has_value)
    }

    /// Fails if the first option of a pair is set and the second is not.
    pub fn require(&self, pairs: &[(&str, &str)]) -> Result<(), String> {
        match pairs.iter().find(|(given, required)| self.is_set(given) && !self.is_set(required)) {
            Some((given, required)) => {
                Err(format!("{} is set without {}; set both or neither", self.name(given), self.name(required)))
            }
            None => Ok(()),
        }
    }
}
