//! The read fast path: GetObject and ListObjects in one round trip each.
//!
//! Each is one prepared statement that does what the state machine would do. In unusual cases it falls back to the state machine.
//! The conformance suite checks that both paths agree.

use std::sync::LazyLock;

use bytes::Bytes;
use cairn_types::codec::Record;
use cairn_types::records::{Body, VersionRow, Versioning};
use tokio_postgres::Row;
use tokio_postgres::types::ToSql;

use super::columns::{BLOB, SUMMARY, VERSION, VersionColumns, blob_record};
use super::connection::Connection;
use super::failure::Failure;
use super::pool::Access;
use crate::state::listing::{first_key, object_key, text};
use crate::state::tables::{bucket_key, current_key, noncurrent_key, prefix_end, read_current_key};
use crate::state::{Query, QueryClass, QueryResult, derived_sequence};
use crate::{
    CatalogError, CatalogResult, FoundContent, FoundExtents, FoundVersion, GetVersion, Limits, ListEntry, ListObjects,
    ListedObject, Page,
};

pub(super) fn access_for(query: &Query) -> Access {
    if query.class() == QueryClass::Background { Access::ReadPrimary } else { Access::Read }
}

/// Runs a query on the fast path. Returns `None` if the state machine must run it.
pub(super) async fn fast_path(
    connection: &Connection,
    query: &Query,
    limits: &Limits,
) -> Result<Option<CatalogResult<QueryResult>>, Failure> {
    match query {
        Query::GetVersion(request @ GetVersion { part_number: None, .. }) => {
            match get_versions(connection, std::slice::from_ref(request)).await?.pop() {
                Some(Ok(Some(version))) => Ok(Some(Ok(QueryResult::GetVersion(version)))),
                Some(Err(error)) => Ok(Some(Err(error))),
                Some(Ok(None)) | None => Ok(None),
            }
        }
        Query::ListObjects(request) => match list_objects(connection, request, limits.page_length_max).await {
            Ok(page) => Ok(Some(Ok(QueryResult::ListObjects(page)))),
            // A rejection, such as `NoSuchBucket`, is the query's result. Any other failure is the connection's.
            Err(Failure::Rejected(error)) => Ok(Some(Err(error))),
            Err(failure) => Err(failure),
        },
        _ => Ok(None),
    }
}

/// The result of a lookup. `None` if the state machine must run it.
pub(super) type Found = CatalogResult<Option<FoundVersion>>;

/// Each `LIMIT` makes its subquery one index seek for each request, whatever the planner knows of the tables.
pub(super) static GET_VERSIONS: LazyLock<String> = LazyLock::new(|| {
    format!(
        "SELECT v.*, b.value, i.value, o.* FROM unnest($1::bytea[], $2::bytea[], $3::bytea[], $4::boolean[]) \
             WITH ORDINALITY r (bucket, current, other, with_content, place) \
         LEFT JOIN LATERAL (SELECT value FROM buckets WHERE key = r.bucket LIMIT 1) b ON true \
         LEFT JOIN LATERAL (SELECT {VERSION} FROM other_versions WHERE r.other IS NOT NULL AND key = r.other \
             UNION ALL SELECT {VERSION} FROM current_versions WHERE key = r.current LIMIT 1) v ON true \
         LEFT JOIN LATERAL (SELECT value FROM inline_bodies \
             WHERE r.with_content AND v.body = 1 AND key = int8send(v.owner) LIMIT 1) i ON true \
         LEFT JOIN LATERAL (SELECT {BLOB} FROM blobs WHERE r.with_content AND v.body = 2 AND key = v.blobs LIMIT 1) o ON true \
         ORDER BY r.place"
    )
});

/// The columns of [`GET_VERSIONS`] that follow those of the version.
const BUCKET_COLUMN: usize = 17;
const INLINE_COLUMN: usize = 18;
const FIRST_BLOB_COLUMN: usize = 19;

/// Looks up versions in one statement, and returns a result for each request.
pub(super) async fn get_versions(connection: &Connection, requests: &[GetVersion]) -> Result<Vec<Found>, Failure> {
    let mut bucket_keys = Vec::new();
    let mut current_keys = Vec::new();
    let mut other_keys = Vec::new();
    let mut content_flags = Vec::new();
    for GetVersion { bucket, key, version_id, with_content, .. } in requests {
        let bucket = *bucket;
        let name = key.as_bytes();
        // Most version IDs contain their sequence number, which gives the key of the noncurrent row. For any other ID, the
        // statement finds the version only if it is current.
        let sequence = version_id.and_then(|id| derived_sequence(bucket, name, id));
        bucket_keys.push(bucket_key(bucket).to_vec());
        current_keys.push(current_key(bucket, name).to_vec());
        other_keys.push(sequence.map(|sequence| noncurrent_key(bucket, name, sequence).to_vec()));
        content_flags.push(*with_content);
    }
    let rows = connection.fetch(&GET_VERSIONS, &[&bucket_keys, &current_keys, &other_keys, &content_flags]).await?;
    Ok(requests.iter().zip(&rows).map(|(request, row)| found_version(request, row)).collect())
}

fn found_version(request: &GetVersion, row: &Row) -> Found {
    let name = request.key.as_bytes();
    let settings = row.get::<_, Option<&[u8]>>(BUCKET_COLUMN).ok_or(CatalogError::NoSuchBucket)?;
    let settings = cairn_types::records::BucketRecord::decode(&Bytes::copy_from_slice(settings))?;
    let has_no_version = row.get::<_, Option<&[u8]>>(0).is_none();
    if has_no_version {
        // A versioned bucket may have a delete marker for the key.
        let is_absent = settings.versioning == Versioning::Unversioned && request.version_id.is_none();
        return if is_absent { Err(CatalogError::NoSuchKey) } else { Ok(None) };
    }
    let version = match VersionColumns::read(row).row(request.bucket, name)? {
        VersionRow::Version(version) if request.version_id.is_none_or(|id| id == version.summary.id) => version,
        _ if request.version_id.is_some() => return Ok(None),
        _ => return Err(CatalogError::Corrupt("the table of current versions holds a delete marker".to_owned())),
    };
    let content = match (&version.details.body, request.with_content) {
        (_, false) => None,
        (Body::Empty, true) => Some(FoundContent::Inline(Bytes::new())),
        (Body::Inline(id), true) => {
            let bytes: Option<&[u8]> = row.get(INLINE_COLUMN);
            let bytes = bytes.ok_or_else(|| CatalogError::Corrupt(format!("inline body {} is referenced but missing", id.0)))?;
            Some(FoundContent::Inline(Bytes::copy_from_slice(bytes)))
        }
        (Body::Manifest { id, part_count }, true) => Some(FoundContent::Manifest(*id, *part_count)),
        (Body::Extents(extents), true) => {
            let Some(blob) = row.get::<_, Option<&[u8]>>(FIRST_BLOB_COLUMN) else { return Ok(None) };
            let id = crate::state::tables::read_blob_key(blob)?;
            let blobs = vec![(id, blob_record(row, FIRST_BLOB_COLUMN)?)];
            Some(FoundContent::Extents(FoundExtents { extents: extents.clone(), blobs, inline: Vec::new() }))
        }
    };
    Ok(Some(FoundVersion { version, versioning: settings.versioning, part: None, content }))
}

async fn list_objects(
    connection: &Connection,
    request: &ListObjects,
    page_max: u32,
) -> Result<Page<ListEntry<ListedObject>>, Failure> {
    let scope = &request.scope;
    let limit = scope.limit.min(page_max) as usize;
    let bucket = bucket_key(scope.bucket);
    let head = current_key(scope.bucket, scope.prefix.as_bytes());
    let from = match first_key(scope, request.after.as_ref()) {
        Some(key) if limit > 0 => Some(current_key(scope.bucket, &key)),
        _ => None,
    };
    let head_bytes = head.as_ref();
    let to = prefix_end(&head).unwrap_or_default();
    // One extra row shows whether more follow.
    let row_limit = i32::try_from(limit + 1).unwrap_or(i32::MAX);
    let delimiter = scope.delimiter.as_deref().filter(|delimiter| !delimiter.is_empty()).unwrap_or_default().as_bytes();
    let row_limit_i64 = i64::from(row_limit);
    let start = from.as_deref().unwrap_or_default();
    let (statement, parameters): (_, Vec<&(dyn ToSql + Sync)>) = if delimiter.is_empty() {
        let text = format!("SELECT false, {SUMMARY} FROM current_versions WHERE key >= $1 AND key < $2 ORDER BY key LIMIT $3");
        (text, vec![&start, &to, &row_limit_i64])
    } else {
        let text = "SELECT * FROM list_folders($1, $2, $3, $4, $5)";
        (text.to_owned(), vec![&head_bytes, &delimiter, &start, &to, &row_limit])
    };
    let rows = async {
        match &from {
            Some(_) => connection.fetch(&statement, &parameters).await,
            None => Ok(Vec::new()),
        }
    };
    let bucket_parameter: [&(dyn ToSql + Sync); 1] = [&bucket.as_ref()];
    let exists = connection.fetch("SELECT true FROM buckets WHERE key = $1", &bucket_parameter);
    // The bucket is checked after the rows. If it still exists, no row was removed with it.
    let (rows, exists) = futures::future::join(rows, exists).await;
    let rows = rows?;
    if exists?.is_empty() {
        return Err(CatalogError::NoSuchBucket.into());
    }
    let mut entries = Vec::with_capacity(rows.len());
    for row in rows.iter().take(limit) {
        let (bucket, key) = read_current_key(row.get(1))?;
        let is_folder: bool = row.get(0);
        if is_folder {
            entries.push(ListEntry::Prefix(text(key)?));
            continue;
        }
        let version = VersionColumns::read_summary(row, 1)
            .summary(bucket, key)?
            .ok_or_else(|| CatalogError::Corrupt("the table of current versions holds a delete marker".to_owned()))?;
        entries.push(ListEntry::Item(ListedObject { key: object_key(key)?, version }));
    }
    Ok(Page { entries, is_truncated: rows.len() > limit && limit > 0 })
}
