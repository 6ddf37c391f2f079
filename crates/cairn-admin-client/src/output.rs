//! Prints results to standard output as text, JSON or CSV, and progress and errors to standard error.
//!
//! Every format shows hidden characters as escapes. The text format keeps line feeds, so the code that builds a text must
//! itself escape each name that it inserts.

use std::io::{self, Write};
use std::process::ExitCode;

use cairn_config::command::complete;
use cairn_config::escape;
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
    /// Prints a result. It completes each command that the text suggests, which means adding the options that the command lacks.
    pub fn result(self, value: &impl Serialize, text: impl FnOnce() -> String) -> Result<(), Failure> {
        self.verbatim(value, || if self == Self::Text { complete(&text()) } else { text() })
    }

    /// Like [`Self::result`], but does not complete commands. Use it for a result that contains text from users and suggests no
    /// command.
    pub fn verbatim(self, value: &impl Serialize, text: impl FnOnce() -> String) -> Result<(), Failure> {
        // CSV starts with a byte order mark, and its lines end in CR LF.
        let kept: &[char] = if self == Self::Csv { &['\n', '\r', '\u{feff}'] } else { &['\n'] };
        self.print(value, || escape::except(&text(), kept).into_owned())
    }

    /// Prints a JSON or an XML document, if there is one, in a form that a command can read again.
    pub fn document(self, value: &impl Serialize, document: Option<&str>) -> Result<(), Failure> {
        self.print(value, || document.map_or_default(|text| format!("{}\n", escape::document(text.trim_end()))))
    }

    fn print(self, value: &impl Serialize, text: impl FnOnce() -> String) -> Result<(), Failure> {
        let printed = match self {
            Self::Text | Self::Csv => text(),
            Self::Json => {
                let json = serde_json::to_string_pretty(value).map_err(|error| {
                    Failure::new(FailureCode::Internal, format!("the result could not be written as JSON: {error}"))
                })?;
                format!("{}\n", escape::json(&json))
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
        let list = List::new(items, None);
        self.result(&list, || text(&list.items))
    }

    /// Like [`Self::list`], for a list of one tenant. If the command named no tenant, an empty list says that others may differ.
    pub fn tenant_list<T: Serialize>(
        self,
        tenant: Option<&str>,
        plural: &str,
        items: Vec<T>,
        text: impl FnOnce(&[T]) -> String,
    ) -> Result<(), Failure> {
        if tenant.is_none() && items.is_empty() {
            return self
                .list(items, |_| format!("Your default tenant has no {plural}. For another tenant, add --tenant NAME.\n"));
        }
        self.list(items, text)
    }

    /// Like [`Self::list`], for items with users' text, such as a key or a description. That text can look like a command.
    pub fn verbatim_list<T: Serialize>(self, items: Vec<T>, text: impl FnOnce(&[T]) -> String) -> Result<(), Failure> {
        let list = List::new(items, None);
        self.verbatim(&list, || text(&list.items))
    }

    /// Prints a list that may lack the items of unavailable catalog databases, and says so.
    pub fn known_list<T: Serialize>(self, list: &List<T>, text: impl FnOnce(&[T]) -> String) -> Result<(), Failure> {
        self.result(list, || crate::render::known(list, text))
    }

    /// Prints a note to standard error, except in JSON format.
    pub fn remark(self, text: &str) {
        if self != Self::Json {
            self.report(&complete(text));
        }
    }

    /// Prints a warning to standard error, in every format.
    pub fn warning(self, text: &str) {
        let text = complete(text);
        let line =
            if self == Self::Json { serde_json::json!({ "warning": text }).to_string() } else { format!("Warning: {text}") };
        self.report(&line);
    }

    fn report(self, text: &str) {
        let _ = writeln!(io::stderr().lock(), "{}", if self == Self::Json { escape::json(text) } else { escape::lines(text) });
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
        self.report(&text);
        ExitCode::FAILURE
    }
}
