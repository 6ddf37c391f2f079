//! The handle for the commands that have an author. `state/operations.rs` declares its methods.

use crate::state::{Command, Outcome};
use crate::{Catalog, CatalogFuture, Submitter};

/// Submits the commands of one request or job.
#[derive(Clone, Copy)]
pub struct Commits<'a> {
    catalog: &'a Catalog,
    submitter: Option<&'a Submitter>,
}

impl<'a> Commits<'a> {
    /// `submitter` is `None` for a job or an administrator.
    #[must_use]
    pub fn new(catalog: &'a Catalog, submitter: Option<&'a Submitter>) -> Self {
        Self { catalog, submitter }
    }

    pub(crate) fn submit(self, command: Command) -> CatalogFuture<'a, Outcome> {
        self.catalog.submit(command, self.submitter)
    }
}
