//! The statement that fetches a listing of versions or uploads with a delimiter, in one round trip whatever its folders hold.
//!
//! The statement returns only the first row of each folder. The state machine skips the other rows anyway, so it can read the
//! result as if it were the whole range. New SQL otherwise never parses bytes. This statement is an exception because it parses
//! only row keys, whose encodings never change.

use super::row_cache::MissingRange;
use super::rows::{Parameters, parameters};
use crate::ListScope;
use crate::state::tables::{self, Key};

/// The bytes after an escaped object key: the terminator and a number.
const ESCAPED_TAIL: i32 = 10;

/// Returns `None` if the range has no folders. `columns` starts with the key.
pub(super) fn statement(scope: &ListScope, range: &MissingRange, columns: &str, table: &str) -> Option<(String, Parameters)> {
    let prefix = scope.prefix.as_bytes();
    let delimiter = scope.delimiter.as_deref().filter(|text| !text.is_empty())?.as_bytes();
    let (head, delimiter, tail) = match range.span.table {
        tables::CURRENT => (tables::current_key(scope.bucket, prefix), delimiter.to_vec(), 0),
        tables::NONCURRENT | tables::UPLOADS => {
            let escaped = Key::default().then_escaped_open(delimiter).bytes();
            (tables::rows_from_key(scope.bucket, prefix), escaped.to_vec(), ESCAPED_TAIL)
        }
        _ => return None,
    };
    // The position of the first delimiter ($5) in a row key, between the listing's prefix ($4 bytes) and the tail ($6 bytes). It
    // is 0 if the key is in no folder.
    let found_at = "position($5::bytea IN substring(f.key FROM $4::int + 1 FOR greatest(length(f.key) - $4::int - $6::int, 0)))";
    // The next row is the first one after this bound. For a key in a folder, the bound is the folder's name and the byte 255. No
    // key continues with that byte, so the bound sorts after all keys in the folder. Any other key is its own bound.
    let last_skipped = format!(
        "coalesce(substring(f.key FOR $4::int + nullif({found_at}, 0) - 1 + length($5::bytea)) || '\\xff'::bytea, f.key)"
    );
    let first_row = |bound: &str| format!("SELECT {columns} FROM {table} WHERE key {bound} AND key < $3 ORDER BY key LIMIT 1");
    let text = format!(
        "WITH RECURSIVE f AS (SELECT r.*, 1::bigint AS place FROM ({}) r \
         UNION ALL SELECT r.*, f.place + 1 FROM f, LATERAL ({}) r WHERE f.place < $2) SELECT {columns} FROM f ORDER BY place",
        first_row(">= $1"),
        first_row(&format!("> {last_skipped}")),
    );
    let head_length = i32::try_from(head.len()).ok()?;
    Some((text, parameters![range.from.clone(), range.limit, range.span.to.clone()?, head_length, delimiter, tail]))
}
