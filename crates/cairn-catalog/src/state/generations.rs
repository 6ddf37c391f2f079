//! Records that a catalog may be a copy or may have lost commits, and the review of that (P5, S8).
//!
//! The PostgreSQL backend does the same in SQL, because its heartbeat must detect a rollback without the state machine.

use super::reader::StateReader;
use super::tables::{META_GENERATION, META_SEQUENCE, META_SESSION, META_UNREVIEWED_LOSS};
use super::transaction::{Transaction, meta};
use crate::{CatalogError, CatalogResult, Generations};

/// The session IDs that a restore skips, so that the sessions of the lost commits count as closed after the review (S1).
const SESSIONS_SKIPPED: u64 = 1 << 20;

/// A change of the counters that tell the histories of a store apart.
#[derive(Debug, Clone, Copy)]
pub enum HistoryChange {
    /// See [`crate::Catalog::note_restored`].
    Restored,
    /// An administrator has reviewed this generation.
    Reviewed(i64),
    /// See [`crate::Catalog::skip_numbers`].
    SkipNumbers(u64),
}

pub(super) fn change(transaction: &mut Transaction<'_>, change: HistoryChange) -> CatalogResult<()> {
    match change {
        HistoryChange::Restored => {
            add(transaction, META_GENERATION, 1)?;
            add(transaction, META_UNREVIEWED_LOSS, 1)?;
            add(transaction, META_SESSION, SESSIONS_SKIPPED)
        }
        HistoryChange::Reviewed(seen) => {
            let Generations { now, reviewed, .. } = read(transaction)?;
            if seen > now {
                return Err(CatalogError::Refused(format!("the catalog is in generation {now}, not {seen}")));
            }
            // Stores the number of generations that are still unreviewed. A review of an older generation undoes no later review.
            transaction.set_meta(META_UNREVIEWED_LOSS, now.abs_diff(seen.max(reviewed)));
            Ok(())
        }
        HistoryChange::SkipNumbers(count) => add(transaction, META_SEQUENCE, count),
    }
}

fn add(transaction: &mut Transaction<'_>, name: &'static [u8], amount: u64) -> CatalogResult<()> {
    let sum = transaction.meta(name)? + amount;
    transaction.set_meta(name, sum);
    Ok(())
}

pub(super) fn read(reader: &(impl StateReader + ?Sized)) -> CatalogResult<Generations> {
    let now = meta(reader, META_GENERATION)?.cast_signed();
    let unreviewed = meta(reader, META_UNREVIEWED_LOSS)?.cast_signed();
    Ok(Generations { now, reviewed: now - unreviewed, unattested: None })
}
