//! Changes a blob's layout, or the placement of its shards (rules B9 and B10).

use cairn_mutation::{Rule, holds};
use cairn_types::records::{BlobRecord, PendingDeletion, ZoneSet};

use super::blobs::{blob, incarnations, write_blob};
use super::sessions::{check_open, has_unreviewed_loss};
use super::transaction::Transaction;
use crate::{CatalogError, CatalogResult, ConvertBlob};

/// See [`crate::Catalog::convert_blob`].
pub(super) fn convert(transaction: &mut Transaction<'_>, request: ConvertBlob) -> CatalogResult<bool> {
    let ConvertBlob { session, id, references, from, to, index_keys } = request;
    check_open(transaction, session)?;
    if has_unreviewed_loss(transaction)? {
        let why = "conversions are paused until an administrator has reviewed the catalog's possible loss of commits (P5)";
        return Err(CatalogError::Unavailable(why.to_owned()));
    }
    if to.unplaced(to.layout) != from.unplaced(to.layout) {
        return Err(CatalogError::Refused(format!("a conversion cannot change the data of blob {id:?}")));
    }
    let Some(before) = blob(transaction, id)? else { return Ok(false) };
    let is_unchanged = before.pending_deletion.is_none() && before.references == references && before.content == from;
    let is_complete = to.missing(&incarnations(transaction)?).is_empty();
    if !(is_unchanged && is_complete) && holds(Rule::B9) {
        return Ok(false);
    }
    if holds(Rule::B10) {
        // A second record holds the replaced copies or shards until they are deleted. If an earlier conversion's record is still
        // there, this conversion is declined.
        let superseded = id.superseded(from.layout);
        if blob(transaction, superseded)?.is_some() {
            return Ok(false);
        }
        let due = transaction.now().catalog.after(transaction.limits().garbage_grace);
        let pending_deletion = Some(PendingDeletion { due, remaining: ZoneSet::ALL });
        let old = BlobRecord { references: 0, pending_deletion, indexed_missing: ZoneSet::EMPTY, content: from.without(&to) };
        write_blob(transaction, superseded, None, Some(old))?;
    }
    super::notes::index_volumes(transaction, &index_keys);
    write_blob(transaction, id, Some(&before), Some(BlobRecord { content: to, ..before.clone() }))?;
    Ok(true)
}
