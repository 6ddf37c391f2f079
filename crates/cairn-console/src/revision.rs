//! Refuses a form that was filled from a value which has changed since (R4).
//!
//! A missing revision counts as an outdated one, so a form that omits it cannot be saved.

use md5::{Digest, Md5};

use crate::reply::{Outcome, Problem};
use crate::visit::Fields;

/// Identifies the value that a page shows.
pub fn of(document: &str) -> String {
    hex::encode(Md5::digest(document))
}

/// Compares the field `revision` with the current value.
pub fn check(fields: &Fields, document: &str) -> Outcome<()> {
    if fields.exact("revision") == of(document) { Ok(()) } else { Err(Problem::outdated_form()) }
}
