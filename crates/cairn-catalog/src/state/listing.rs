//! Key listings, with common prefixes rolled up (AWS, "Organizing objects using prefixes").
//!
//! A common prefix ("folder") costs one seek, however many keys it covers: after its first key, the listing skips past the whole
//! prefix. Every entry, including a common prefix, sorts strictly after the requested position. Consecutive pages therefore
//! neither repeat nor skip entries.

use std::ops::Bound;

use bytes::Bytes;
use cairn_types::codec::Record;
use cairn_types::records::{UploadRecord, VersionRow, VersionSummary};
use cairn_types::{BucketId, ObjectKey, VersionId};

use super::directory::bucket_record;
use super::reader::{RowIterator, StateReader, skip_within};
use super::tables::{
    CURRENT, NONCURRENT, NumberedKey, UPLOADS, current_key, noncurrent_key, prefix_end, read_current_key, read_noncurrent_key,
    read_upload_key, rows_from_key, rows_of_key, upload_key,
};
use super::uploads::{found, read_upload_id};
use super::versions::{newest_noncurrent, null_pointer, sequence_of};
use crate::{
    CatalogError, CatalogResult, ListEntry, ListObjects, ListPosition, ListScope, ListUploads, ListVersions, ListedObject,
    ListedRow, ListedVersion, ObjectPage, Page, UploadPage, UploadPosition, VersionPage, VersionPosition,
};

/// Rows with their object keys, in key order.
pub(super) type Keyed<'a, Row> = Box<dyn Iterator<Item = CatalogResult<(Vec<u8>, Row)>> + 'a>;

pub(crate) fn object_key(key: &[u8]) -> CatalogResult<ObjectKey> {
    std::str::from_utf8(key)
        .ok()
        .and_then(|text| text.parse().ok())
        .ok_or_else(|| CatalogError::Corrupt("invalid object key".to_owned()))
}

pub(crate) fn text(bytes: &[u8]) -> CatalogResult<String> {
    std::str::from_utf8(bytes).map(str::to_owned).map_err(|_| CatalogError::Corrupt("a prefix is not UTF-8".to_owned()))
}

/// The common prefix of `key`: everything through the first delimiter after the listing's prefix.
fn folder<'k>(scope: &ListScope, key: &'k [u8]) -> Option<&'k [u8]> {
    let delimiter = scope.delimiter.as_deref().filter(|delimiter| !delimiter.is_empty())?.as_bytes();
    let rest = key.strip_prefix(scope.prefix.as_bytes())?;
    let position = match delimiter {
        [single] => rest.iter().position(|byte| byte == single)?,
        several => rest.windows(several.len()).position(|window| window == several)?,
    };
    key.get(..scope.prefix.len() + position + delimiter.len())
}

/// The lower bound of the keys to list; `None` if no key can follow.
pub(crate) fn first_key(scope: &ListScope, after: Option<&ListPosition>) -> Option<Vec<u8>> {
    let prefix = scope.prefix.as_bytes();
    let from = match after {
        None => return Some(prefix.to_vec()),
        // A common prefix at or before the position is omitted, with all its keys.
        Some(ListPosition::Prefix(shown)) => prefix_end(folder(scope, shown.as_bytes()).unwrap_or(shown.as_bytes()))?,
        Some(ListPosition::Key(key)) => {
            if let Some(folder) = folder(scope, key.as_bytes()) {
                prefix_end(folder)?
            } else {
                next_key(key.as_bytes())
            }
        }
    };
    Some(from.max(prefix.to_vec()))
}

/// Builds one page, starting with the rows in `first`. `rows` seeks to the rows at or after a key.
fn page<'a, Row, T>(
    scope: &ListScope,
    limit_max: u32,
    first: Option<Keyed<'a, Row>>,
    rows: impl Fn(&[u8]) -> Keyed<'a, Row>,
    mut show: impl FnMut(&[u8], Row) -> CatalogResult<T>,
) -> CatalogResult<Page<ListEntry<T>>> {
    let limit = scope.limit.min(limit_max) as usize;
    let mut entries = Vec::new();
    let mut rest = if limit > 0 { first } else { None };
    // Each round of this loop reads rows up to the next folder. The next round continues with a seek past that folder.
    while let Some(mut here) = rest.take() {
        for row in here.by_ref() {
            let (key, row) = row?;
            if !key.starts_with(scope.prefix.as_bytes()) {
                return Ok(Page { entries, is_truncated: false });
            }
            if entries.len() == limit {
                return Ok(Page { entries, is_truncated: true });
            }
            if let Some(folder) = folder(scope, &key) {
                entries.push(ListEntry::Prefix(text(folder)?));
                rest = prefix_end(folder).map(|end| rows(&end));
                break;
            }
            entries.push(ListEntry::Item(show(&key, row)?));
        }
    }
    Ok(Page { entries, is_truncated: false })
}

fn map_rows<'a, Row: 'a>(
    rows: RowIterator<'a>,
    mut map: impl FnMut(&[u8], Bytes) -> CatalogResult<(Vec<u8>, Row)> + 'a,
) -> Keyed<'a, Row> {
    Box::new(rows.map(move |row| {
        let (key, value) = row?;
        map(&key, value)
    }))
}

/// The current versions at or after `from`. Like all listing iterators, it stops at the end of the scope's prefix, because any
/// number of tombstones may follow.
fn current_rows<'a>(reader: &'a (impl StateReader + ?Sized), scope: &ListScope, from: &[u8]) -> Keyed<'a, Bytes> {
    let prefix = current_key(scope.bucket, scope.prefix.as_bytes());
    let from = current_key(scope.bucket, from);
    map_rows(skip_within(reader, CURRENT, &prefix, &from), |key, value| Ok((read_current_key(key)?.1.to_vec(), value)))
}

pub(super) fn objects(reader: &(impl StateReader + ?Sized), limit_max: u32, request: &ListObjects) -> CatalogResult<ObjectPage> {
    let scope = &request.scope;
    bucket_record(reader, scope.bucket)?;
    let rows = |from: &[u8]| current_rows(reader, scope, from);
    let first = first_key(scope, request.after.as_ref()).map(|from| rows(&from));
    page(scope, limit_max, first, rows, |key, row| match VersionRow::decode_summary(&row)? {
        VersionRow::Version(version) => Ok(ListedObject { key: object_key(key)?, version }),
        VersionRow::Marker(_) => Err(CatalogError::Corrupt("the table of current versions holds a delete marker".to_owned())),
    })
}

/// A version row, and whether it is its key's newest.
pub(super) struct VersionRowOfKey {
    pub is_latest: bool,
    pub row: Bytes,
}

/// Merges both version tables: keys in order, and for each key the current version before the others.
struct BothTables<'a> {
    current: std::iter::Peekable<Keyed<'a, Bytes>>,
    noncurrent: std::iter::Peekable<Keyed<'a, Bytes>>,
    /// The key of the previous row.
    key: Option<Vec<u8>>,
}

impl Iterator for BothTables<'_> {
    type Item = CatalogResult<(Vec<u8>, VersionRowOfKey)>;

    fn next(&mut self) -> Option<Self::Item> {
        let take_current = match (self.current.peek(), self.noncurrent.peek()) {
            (None, None) => return None,
            (Some(Err(_)), _) | (Some(_), None) => true,
            (_, Some(Err(_))) | (None, Some(_)) => false,
            (Some(Ok((current, _))), Some(Ok((other, _)))) => current <= other,
        };
        let next = if take_current { self.current.next()? } else { self.noncurrent.next()? };
        Some(next.map(|(key, row)| {
            let is_latest = self.key.as_ref() != Some(&key);
            if is_latest {
                self.key = Some(key.clone());
            }
            (key, VersionRowOfKey { is_latest, row })
        }))
    }
}

pub(super) fn both_tables<'a>(
    reader: &'a (impl StateReader + ?Sized),
    scope: &ListScope,
    from: &[u8],
) -> Keyed<'a, VersionRowOfKey> {
    let prefix = rows_from_key(scope.bucket, scope.prefix.as_bytes());
    Box::new(BothTables {
        current: current_rows(reader, scope, from).peekable(),
        noncurrent: map_rows(skip_within(reader, NONCURRENT, &prefix, &rows_from_key(scope.bucket, from)), |key, value| {
            Ok((read_noncurrent_key(key)?.key, value))
        })
        .peekable(),
        key: None,
    })
}

/// The rows of one key that are older than `sequence`, newest first.
pub(super) fn older_rows<'a>(
    reader: &'a (impl StateReader + ?Sized),
    bucket: BucketId,
    key: &[u8],
    sequence: u64,
) -> CatalogResult<Keyed<'a, VersionRowOfKey>> {
    let mut rows: Vec<CatalogResult<(Vec<u8>, VersionRowOfKey)>> = Vec::new();
    let current = reader.get(CURRENT, &current_key(bucket, key))?;
    // The newer versions may have been deleted since the last page, so one of these rows may be the latest.
    let newest = match &current {
        Some(row) => Some(VersionRow::decode_summary(row)?.sequence()),
        None => newest_noncurrent(reader, bucket, key)?.map(|(sequence, _)| sequence),
    };
    if let (Some(row), Some(newest)) = (current, newest)
        && newest < sequence
    {
        rows.push(Ok((key.to_vec(), VersionRowOfKey { is_latest: true, row })));
    }
    let from = noncurrent_key(bucket, key, sequence);
    let end = prefix_end(&rows_of_key(bucket, key));
    let others = reader.range(NONCURRENT, Bound::Excluded(&from), end.as_deref().map_or(Bound::Unbounded, Bound::Excluded));
    let others = map_rows(others, move |key, row| {
        let NumberedKey { key, number: sequence, .. } = read_noncurrent_key(key)?;
        Ok((key, VersionRowOfKey { is_latest: Some(sequence) == newest, row }))
    });
    Ok(Box::new(rows.into_iter().chain(others)))
}

/// The immediate successor of `key` in byte order.
pub(super) fn next_key(key: &[u8]) -> Vec<u8> {
    let mut next = key.to_vec();
    next.push(0);
    next
}

pub(super) fn versions(
    reader: &(impl StateReader + ?Sized),
    limit_max: u32,
    request: &ListVersions,
) -> CatalogResult<VersionPage> {
    let scope = &request.scope;
    let bucket = scope.bucket;
    bucket_record(reader, bucket)?;
    let rows = |from: &[u8]| both_tables(reader, scope, from);
    let by_name = |after: Option<&ListPosition>| first_key(scope, after).map(|from| rows(&from));
    let first = match &request.after {
        None => by_name(None),
        Some(VersionPosition::Name(name)) => by_name(Some(name)),
        Some(VersionPosition::Version(key, id)) => {
            let name = ListPosition::Key(key.as_str().to_owned());
            // The version id is irrelevant outside the prefix or inside a common prefix.
            if !key.as_str().starts_with(&scope.prefix) || folder(scope, key.as_bytes()).is_some() {
                by_name(Some(&name))
            } else {
                let sequence = match id {
                    VersionId::Null => null_sequence(reader, bucket, key.as_bytes())?,
                    id => sequence_of(reader, bucket, key.as_bytes(), *id)?,
                };
                // If the position is unknown, list all of the key's versions: a repeat is better than a gap (R2).
                let older = older_rows(reader, bucket, key.as_bytes(), sequence.unwrap_or(u64::MAX))?;
                Some(Box::new(older.chain(rows(&next_key(key.as_bytes())))) as Keyed<'_, _>)
            }
        }
    };
    page(scope, limit_max, first, rows, |key, VersionRowOfKey { is_latest, row }| {
        let row = match VersionRow::decode_summary(&row)? {
            VersionRow::Version(version) => ListedRow::Version(version),
            VersionRow::Marker(marker) => ListedRow::Marker(marker),
        };
        Ok(ListedVersion { key: object_key(key)?, is_latest, row })
    })
}

/// See [`crate::Catalog::scan_versions`].
pub(super) fn scan(
    reader: &dyn StateReader,
    limit_max: u32,
    request: &crate::ScanVersions,
) -> CatalogResult<crate::Page<(cairn_types::ObjectKey, VersionRow)>> {
    let scope = ListScope { bucket: request.bucket, prefix: request.prefix.clone(), delimiter: None, limit: 0 };
    let rows: Keyed<'_, _> = match &request.after {
        Some((key, sequence)) if key.as_str().starts_with(&scope.prefix) => {
            let older = older_rows(reader, scope.bucket, key.as_bytes(), *sequence)?;
            Box::new(older.chain(both_tables(reader, &scope, &next_key(key.as_bytes()))))
        }
        // The position is beyond all keys with the prefix.
        Some((key, _)) if key.as_str() > scope.prefix.as_str() => Box::new(std::iter::empty()),
        _ => both_tables(reader, &scope, scope.prefix.as_bytes()),
    };
    let rows = rows.map(|row| row.map(|(key, found)| (Bytes::from(key), found.row)));
    super::imports::page(Box::new(rows), request.limit.min(limit_max), object_key)
}

/// The sequence of the key's `null` version, in either table.
fn null_sequence(reader: &(impl StateReader + ?Sized), bucket: BucketId, key: &[u8]) -> CatalogResult<Option<u64>> {
    if let Some(row) = reader.get(CURRENT, &current_key(bucket, key))?
        && let VersionRow::Version(VersionSummary { id: VersionId::Null, sequence, .. }) = VersionRow::decode_summary(&row)?
    {
        return Ok(Some(sequence));
    }
    null_pointer(reader, bucket, key)
}

pub(super) fn uploads(reader: &(impl StateReader + ?Sized), limit_max: u32, request: &ListUploads) -> CatalogResult<UploadPage> {
    let scope = &request.scope;
    let bucket = scope.bucket;
    bucket_record(reader, bucket)?;
    let prefix = rows_from_key(bucket, scope.prefix.as_bytes());
    let rows_from = |from: &[u8]| {
        map_rows(skip_within(reader, UPLOADS, &prefix, from), |key, value| {
            let upload = read_upload_key(key)?;
            Ok((upload.key, (upload.number, value)))
        })
    };
    let rows = |from: &[u8]| rows_from(&rows_from_key(bucket, from));
    let by_name = |after: Option<&ListPosition>| first_key(scope, after).map(|from| rows(&from));
    let first = match &request.after {
        None => by_name(None),
        Some(UploadPosition::Name(name)) => by_name(Some(name)),
        Some(UploadPosition::Upload(key, id)) => {
            if !key.as_str().starts_with(&scope.prefix) || folder(scope, key.as_bytes()).is_some() {
                by_name(Some(&ListPosition::Key(key.as_str().to_owned())))
            } else {
                let (_, number) = read_upload_id(*id);
                Some(rows_from(&next_key(&upload_key(bucket, key.as_bytes(), number))))
            }
        }
    };
    page(scope, limit_max, first, rows, |key, (number, row)| {
        Ok(found(bucket, object_key(key)?, number, UploadRecord::decode(&row)?))
    })
}
