//! What a run has found and done for one bucket, and its text.

use std::fmt;

use cairn_config::{command, escape};
use serde::Serialize;
use serde_json::Value;

use super::{Manifest, Stage};
use crate::operator::Failure;

/// The differences between a manifest and the store.
#[derive(Debug, Clone, Serialize)]
pub struct Outcome {
    /// The tenant's name.
    pub tenant: String,
    /// The bucket's name.
    pub bucket: String,
    /// The changes that were made, or in a preview those that would be.
    pub changes: Vec<Change>,
    /// What stays as it is, although an administrator may not expect that.
    pub notes: Vec<String>,
    /// The settings of the manifest that cannot work.
    pub warnings: Vec<String>,
    /// The access and the rules that remain although the manifest does not declare them.
    pub undeclared: Vec<String>,
    /// Why the manifest was not applied, or only in part.
    pub errors: Vec<String>,
    /// What a starting gateway calls the manifest, such as `manifest of default/photos`.
    #[serde(skip)]
    pub declaration: String,
    /// What a start has withdrawn.
    #[serde(skip)]
    pub withdrawn: Vec<Change>,
    /// Whether a start has nothing left to withdraw.
    #[serde(skip)]
    pub has_withdrawn: bool,
    /// What a start has left to an administrator, and why.
    #[serde(skip)]
    pub skipped: Vec<String>,
    /// Whether a start has skipped the bucket, because it or its tenant was deleted.
    #[serde(skip)]
    pub is_deleted: bool,
}

/// One difference.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Change {
    /// What happens to the subject.
    pub action: Action,
    /// `tenant`, `bucket`, a field of the spec, or `key` with the name of a Secret.
    pub subject: String,
    /// The value in the store, in the form of the spec.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<Value>,
    /// The value in the manifest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<Value>,
    /// A consequence or a reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remark: Option<String>,
}

/// What a [`Change`] does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[allow(missing_docs)]
pub enum Action {
    Create,
    Update,
    Delete,
}

impl Change {
    pub(super) fn new(action: Action, subject: impl Into<String>) -> Self {
        Self { action, subject: subject.into(), from: None, to: None, remark: None }
    }

    /// The change of a field. `None` means that it is unset.
    pub(super) fn of_field(name: &str, from: Option<Value>, to: Option<Value>) -> Self {
        let action = match (&from, &to) {
            (None, _) => Action::Create,
            (_, None) => Action::Delete,
            _ => Action::Update,
        };
        Self { from, to, ..Self::new(action, name) }
    }

    /// The subject and the remark, without the values.
    #[must_use]
    pub fn summary(&self) -> String {
        self.remark.as_ref().map_or_else(|| self.subject.clone(), |remark| format!("{} ({remark})", self.subject))
    }

    pub(super) fn because(self, remark: impl Into<String>) -> Self {
        Self { remark: Some(remark.into()), ..self }
    }
}

impl fmt::Display for Change {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = match self.action {
            Action::Create => '+',
            Action::Update => '~',
            Action::Delete => '-',
        };
        write!(formatter, "{sign} {}", self.subject)?;
        match (&self.from, &self.to) {
            (Some(from), Some(to)) => write!(formatter, ": {from} -> {to}")?,
            (Some(value), None) | (None, Some(value)) => write!(formatter, ": {value}")?,
            (None, None) => {}
        }
        self.remark.iter().try_for_each(|remark| write!(formatter, " ({remark})"))
    }
}

impl Outcome {
    pub(super) fn of(manifest: &Manifest) -> Self {
        let tenant = manifest.tenant.clone();
        let declaration = match &manifest.list {
            _ if manifest.stage == Stage::Dropped => format!("removal of {tenant}/{} from the declaration", manifest.name),
            Some(option) => format!("entry {} of {option}", manifest.name),
            None => format!("manifest of {tenant}/{}", manifest.name),
        };
        Self {
            tenant,
            declaration,
            bucket: manifest.name.to_string(),
            changes: Vec::new(),
            notes: Vec::new(),
            warnings: Vec::new(),
            undeclared: Vec::new(),
            errors: Vec::new(),
            withdrawn: Vec::new(),
            has_withdrawn: false,
            skipped: Vec::new(),
            is_deleted: false,
        }
    }

    pub(super) fn note(&mut self, text: &str) {
        self.notes.push(self.completed(text));
    }

    pub(super) fn warn(&mut self, text: &str) {
        self.warnings.push(self.completed(text));
    }

    pub(super) fn report_undeclared(&mut self, text: &str) {
        self.undeclared.push(self.completed(text));
    }

    fn completed(&self, text: &str) -> String {
        command::complete_for(&self.tenant, &escape::line(text))
    }

    pub(super) fn error(&mut self, text: &str) {
        self.errors.push(self.completed(text));
    }

    pub(super) fn skip(&mut self, text: &str) {
        self.skipped.push(self.completed(text));
    }

    pub(super) fn fail(&mut self, failure: &Failure) {
        let text = if let Failure::Gateway(error) = failure { error.to_string() } else { failure.to_string() };
        // "Nothing was changed" is true of the failed request, but the run may have made other changes.
        self.error(&text.replace(" Nothing was changed.", ""));
    }
}

/// Writes nothing for a bucket that matches its manifest.
impl fmt::Display for Outcome {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let changes = self.changes.iter().map(ToString::to_string);
        let notes = self.notes.iter().map(|note| format!("Note: {note}"));
        let warnings = self.warnings.iter().map(|warning| format!("Warning: {warning}"));
        let undeclared = self.undeclared.iter().map(|access| format!("Warning: not in the manifest: {access}"));
        let errors = self.errors.iter().map(|error| format!("Error: {error}"));
        let lines = changes.chain(notes).chain(warnings).chain(undeclared).chain(errors);
        let lines: Vec<_> = lines.map(|line| escape::line(&line).into_owned()).collect();
        if lines.is_empty() {
            return Ok(());
        }
        writeln!(formatter, "Bucket {}/{}\n  {}", self.tenant, self.bucket, lines.join("\n  "))
    }
}
