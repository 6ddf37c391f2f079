//! The rows of the catalog that cannot be read, as the verdict knows them (B15). The store's job `losses` finds them.

use std::collections::BTreeMap;

use cairn_catalog::CatalogError;
use cairn_catalog::notes::{LOST_ROWS, Note};
use cairn_types::records::InlineId;
use serde::{Deserialize, Serialize};

use super::{Condition, Verdict};
use crate::catalog_port::PortResult;
use crate::replicator::Replicator;

const NOTE: Note<LostRows> = LOST_ROWS.json();
/// The most distinct errors that a gateway remembers until they are saved.
const SUSPICIONS_MAX: usize = 64;

/// An inline body that a version or a part needs, and that cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostBody {
    /// Its length.
    pub bytes: u32,
    /// One of the [unreadable](Condition::is_unreadable) conditions.
    pub condition: Condition,
}

/// What is known of unreadable rows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostRows {
    /// The inline bodies, by ID.
    pub bodies: BTreeMap<u64, LostBody>,
    /// Whether other rows are unreadable, or more bodies than the note can hold.
    pub has_others: bool,
    /// How often reads have met corruption since the last finished check began.
    pub suspicions: u64,
}

impl LostRows {
    /// The most bodies that the note holds.
    pub const BODIES_MAX: usize = 50_000;

    /// Whether a read failed with this error because of a known loss.
    fn explains(&self, error: &CatalogError) -> bool {
        self.bodies.keys().any(|id| CatalogError::missing_inline_body(InlineId(*id)) == *error)
    }

    /// Adds the rows to a verdict. `errors` are this gateway's suspicions that are not saved yet.
    pub(super) fn add_to(&self, verdict: &mut Verdict, errors: &[CatalogError]) {
        verdict.has_unreadable_rows = self.has_others;
        for body in self.bodies.values() {
            verdict.known_lost += u64::from(body.condition != Condition::Accepted);
            if let Some(figures) = &mut verdict.figures {
                figures.add(body.condition, body.bytes);
            }
        }
        let is_unchecked = self.suspicions > 0 || errors.iter().any(|error| !self.explains(error));
        // Corruption that has not been checked makes the figures unknown, unless the verdict already reports unreadable data.
        if is_unchecked && verdict.unreadable_chunks() == 0 && !self.has_others {
            verdict.figures = None;
        }
    }
}

impl Replicator {
    /// Reads the note.
    pub async fn lost_rows(&self) -> PortResult<LostRows> {
        Ok(NOTE.load(self.catalog.notes()).await?.1.unwrap_or_default())
    }

    /// Changes the note, and returns its new value. `change` runs again after a conflict with another gateway.
    pub async fn change_lost_rows(&self, change: impl Fn(&mut LostRows) + Sync) -> PortResult<LostRows> {
        let mut rows = LostRows::default();
        let change = |before: Option<LostRows>| {
            let before = before.unwrap_or_default();
            rows = before.clone();
            change(&mut rows);
            (rows != before).then(|| rows.clone())
        };
        NOTE.update(self.catalog.notes(), change).await?;
        Ok(rows)
    }

    /// Records inline bodies as lost.
    pub async fn record_lost_bodies(&self, bodies: Vec<(InlineId, LostBody)>) -> PortResult<()> {
        self.change_lost_rows(|rows| rows.bodies.extend(bodies.iter().map(|(id, body)| (id.0, *body)))).await.map(drop)
    }

    /// Reports an error of the catalog. After corruption, the verdict is unknown until the rows have been checked.
    pub fn suspect_rows(&self, error: &CatalogError) {
        if matches!(error, CatalogError::Corrupt(_)) {
            let mut errors = self.suspicions.lock();
            if errors.len() < SUSPICIONS_MAX && !errors.contains(error) {
                errors.push(error.clone());
            }
        }
    }

    /// Saves what [`Replicator::suspect_rows`] was given, and returns the note.
    pub async fn save_suspicions(&self) -> PortResult<LostRows> {
        // An error that two jobs saved would cause two checks of all rows.
        let _alone = self.fault_report.lock().await;
        let errors = self.suspicions.lock().clone();
        let add = |rows: &mut LostRows| {
            let is_new = errors.iter().any(|error| !rows.explains(error));
            rows.suspicions += u64::from(is_new);
        };
        let rows = self.change_lost_rows(add).await?;
        self.suspicions.lock().retain(|error| !errors.contains(error));
        Ok(rows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_note_is_stable() {
        let text = concat!(
            r#"{"bodies":{"1":{"bytes":2,"condition":"Lost"},"3":{"bytes":4,"condition":"Accepted"},"#,
            r#""5":{"bytes":6,"condition":"Unavailable"}},"has_others":true,"suspicions":7}"#
        );
        cairn_testkit::notes::assert_stable(|| NOTE, "lost-rows-1", text).await;
    }
}
