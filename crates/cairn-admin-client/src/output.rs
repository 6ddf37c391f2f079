//! Prints results to standard output as text, JSON or CSV, and progress and errors to standard error.

use std::io::{self, Write};
use std::process::ExitCode;

use cairn_config::command::complete;
use clap::ValueEnum;
use serde::Serialize;

use cairn_admin_api::{Failure, FailureCode, List};

/// The output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// Tables and sentences
    Text,
    /// The JSON of the admin API
    Json,
    /// For spreadsheets; only with `usage --from`
    Csv,
}

impl Output {
    /// Prints a result, and completes the commands that its text suggests.
    pub fn result(self, value: &impl Serialize, text: impl FnOnce() -> String) -> Result<(), Failure> {
        self.verbatim(value, || if self == Self::Text { complete(&text()) } else { text() })
    }

    /// Prints a result whose text is a document, or has users' text and suggests no command.
    pub fn verbatim(self, value: &impl Serialize, text: impl FnOnce() -> String) -> Result<(), Failure> {
        let printed = match self {
            Self::Text | Self::Csv => text(),
            Self::Json => {
                let mut json = serde_json::to_string_pretty(value).map_err(|error| {
                    Failure::new(FailureCode::Internal, format!("the result could not be written as JSON: {error}"))
                })?;
                json.push('\n');
                json
            }
        };
        // A closed pipe, as with `| head`, is not an error.
        match io::stdout().lock().write_all(printed.as_bytes()) {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
                Err(Failure::new(FailureCode::Internal, format!("the result could not be printed: {error}")))
            }
            _ => Ok(()),
        }
    }

    /// Prints a whole list. In JSON it is one page.
    pub fn list<T: Serialize>(self, items: Vec<T>, text: impl FnOnce(&[T]) -> String) -> Result<(), Failure> {
        let list = List { items, next: None };
        self.result(&list, || text(&list.items))
    }

    /// Like [`Self::list`], for items with users' text, such as a key or a description. That text can look like a command.
    pub fn verbatim_list<T: Serialize>(self, items: Vec<T>, text: impl FnOnce(&[T]) -> String) -> Result<(), Failure> {
        let list = List { items, next: None };
        self.verbatim(&list, || text(&list.items))
    }

    /// Prints a note to standard error, except in JSON format.
    pub fn remark(self, text: &str) {
        if self != Self::Json {
            let _ = writeln!(io::stderr().lock(), "{}", complete(text));
        }
    }

    /// Prints a warning to standard error, in every format.
    pub fn warning(self, text: &str) {
        let text = complete(text);
        let line =
            if self == Self::Json { serde_json::json!({ "warning": text }).to_string() } else { format!("Warning: {text}") };
        let _ = writeln!(io::stderr().lock(), "{line}");
    }

    /// Prints each warning of a response.
    pub(crate) fn warnings(self, all: &[String]) {
        for warning in all {
            self.warning(&crate::render::printable(warning));
        }
    }

    /// Prints an error and returns the exit code for it.
    pub fn failure(self, failure: &Failure) -> ExitCode {
        let failure = &Failure { message: complete(&failure.message), ..failure.clone() };
        let text = match self {
            Self::Text | Self::Csv => format!("cairn: {}", failure.message),
            Self::Json => serde_json::to_string(failure).unwrap_or_else(|_| failure.message.clone()),
        };
        let _ = writeln!(io::stderr().lock(), "{text}");
        ExitCode::FAILURE
    }
}
