//! Recognizes a catalog that is opened somewhere other than where it was last served. It may be a copy (P5, ADR 104).
//!
//! The catalog records its *origin* in a note, which a copy inherits. Each mode says how it names a place: an embedded catalog by
//! its zones' directories, and a PostgreSQL catalog by the names of its servers.

use cairn_catalog::notes::{Note, ORIGIN};
use cairn_catalog::{Catalog, CatalogResult};
use cairn_disk::Random;
use cairn_mutation::{Rule, holds};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The fewest sequence numbers that a start skips. It skips up to three times as many.
const SKIPPED_MIN: u64 = 1 << 31;

/// The text of the note.
#[derive(Debug, Serialize, serde::Deserialize)]
pub(crate) struct Recorded<Place> {
    format: u32,
    place: Place,
}

pub(crate) fn note<Place: Serialize + DeserializeOwned>() -> Note<Recorded<Place>> {
    ORIGIN.json()
}

/// Where the catalog was last served. Releases before 0.7.0 do not record that.
pub(crate) async fn load<Place: Serialize + DeserializeOwned + Send + 'static>(
    catalog: &Catalog,
) -> CatalogResult<Option<Place>> {
    Ok(note().load(catalog).await?.1.map(|recorded| recorded.place))
}

/// Records the result of `change`, unless the catalog has it already.
pub(crate) async fn record<Place: Serialize + DeserializeOwned + Clone + PartialEq + Send + 'static>(
    catalog: &Catalog,
    change: impl Fn(Option<Place>) -> Place + Send + Sync,
) -> CatalogResult<()> {
    let changed = |recorded: Option<Recorded<Place>>| {
        let before = recorded.map(|recorded| recorded.place);
        let place = change(before.clone());
        if before.as_ref() == Some(&place) { None } else { Some(Recorded { format: ORIGIN.version, place }) }
    };
    note().update(catalog, changed).await.map(drop)
}

/// Makes the catalog await a review. Call it before the new place is recorded, so that a crash cannot lose the finding.
pub(crate) async fn pause_deletions(catalog: &Catalog, evidence: &str) -> CatalogResult<()> {
    if !holds(Rule::P5Origin) {
        return Ok(());
    }
    tracing::warn!(
        evidence,
        "the store was copied, moved or restored, so Cairn deletes nothing until you confirm it; see `cairn admin catalog status`"
    );
    catalog.note_restored().await
}

/// Advances an existing catalog's sequence numbers by a random amount (S8), so that version IDs, which are derived from them, are
/// not reused. Every start does this, because a rolled-back catalog can be indistinguishable from the original.
pub(crate) async fn skip_numbers(catalog: &Catalog, random: &dyn Random) -> CatalogResult<()> {
    if !holds(Rule::S8) || catalog.assigned_numbers().await?.session == 0 {
        return Ok(());
    }
    catalog.skip_numbers(SKIPPED_MIN + (random.next_u64() >> 32)).await
}
