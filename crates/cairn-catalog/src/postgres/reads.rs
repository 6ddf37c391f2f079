//! The read fast path: GetObject and ListObjects in one round trip each.
//!
//! Each is one prepared statement that does what the state machine would do. In unusual cases it falls back to the state machine.
//! The conformance suite checks that both paths agree.

use bytes::Bytes;
use cairn_types::codec::Record;
use cairn_types::records::{Body, VersionRow, Versioning};
use tokio_postgres::types::ToSql;

use super::columns::{BLOB, SUMMARY, VERSION, VersionColumns, blob_record};
use super::failure::Failure;
use super::pool::{Access, PooledConnection};
use crate::state::listing::{first_key, object_key, text};
use crate::state::tables::{bucket_key, current_key, noncurrent_key, prefix_end, read_current_key};
use crate::state::{Query, QueryResult, derived_sequence};
use crate::{
    CatalogError, CatalogResult, FoundContent, FoundExtents, FoundVersion, GetVersion, Limits, ListEntry, ListObjects,
    ListedObject, Page,
};

/// The queries of background jobs wait for a primary. The jobs could commit nothing, and only a primary can detect lost commits
/// (P5).
pub(super) fn access_for(query: &Query) -> Access {
    match query {
        Query::LifecycleBuckets(_)
        | Query::ScanLifecycle(_)
        | Query::Imports(_)
        | Query::WaitingQueues(_)
        | Query::Changes(_)
        | Query::SetAside(_)
        | Query::BlobPage(_)
        | Query::IncompleteBlobs(_)
        | Query::AreReferenced(_)
        | Query::BlobsPendingDeletion(_)
        | Query::Sessions(())
        | Query::Leases(())
        | Query::Rows(_)
        | Query::AssignedNumbers(()) => Access::ReadPrimary,
        _ => Access::Read,
    }
}

/// Runs a query on the fast path. Returns `None` if the state machine must run it.
pub(super) async fn fast_path(
    connection: &PooledConnection,
    query: &Query,
    limits: &Limits,
) -> Result<Option<CatalogResult<QueryResult>>, Failure> {
    let result = match query {
        Query::GetVersion(request @ GetVersion { part_number: None, .. }) => {
            get_version(connection, request).await.map(|found| found.map(QueryResult::GetVersion))
        }
        Query::ListObjects(request) => {
            list_objects(connection, request, limits.page_length_max).await.map(|page| Some(QueryResult::ListObjects(page)))
        }
        _ => Ok(None),
    };
    match result {
        Err(Failure::Rejected(error)) => Ok(Some(Err(error))),
        result => result.map(|found| found.map(Ok)),
    }
}

/// Returns `None` to fall back to the state machine.
async fn get_version(connection: &PooledConnection, request: &GetVersion) -> Result<Option<FoundVersion>, Failure> {
    let qualified =
        |prefix: &str, names: &str| names.split(", ").map(|name| format!("{prefix}.{name}")).collect::<Vec<_>>().join(", ");
    let name = request.key.as_bytes();
    // Most IDs hold their sequence number. Any other is found here only if its version is current.
    let sequence = request.version_id.and_then(|id| derived_sequence(request.bucket, name, id));
    let noncurrent = sequence.map(|sequence| noncurrent_key(request.bucket, name, sequence));
    let versions = match noncurrent {
        None => "current_versions v ON v.key = $2".to_owned(),
        Some(_) => format!(
            "(SELECT {VERSION} FROM other_versions WHERE key = $4 UNION ALL SELECT {VERSION} FROM current_versions \
             WHERE key = $2 AND NOT EXISTS (SELECT FROM other_versions WHERE key = $4)) v ON true"
        ),
    };
    let text = format!(
        "SELECT {}, b.value, i.value, {} FROM buckets b LEFT JOIN {versions} \
         LEFT JOIN inline_bodies i ON $3 AND v.body = 1 AND i.key = int8send(v.owner) \
         LEFT JOIN blobs o ON $3 AND v.body = 2 AND o.key = v.blobs WHERE b.key = $1",
        qualified("v", VERSION),
        qualified("o", BLOB),
    );
    let statement = connection.statement(&text).await?;
    let (bucket, key) = (bucket_key(request.bucket), current_key(request.bucket, request.key.as_bytes()));
    let noncurrent = noncurrent.as_deref();
    let parameters: [&(dyn ToSql + Sync); 4] = [&bucket.as_ref(), &key.as_ref(), &request.with_content, &noncurrent];
    let Some(row) = connection.client().query_opt(&statement, &parameters[..statement.params().len()]).await? else {
        return Err(CatalogError::NoSuchBucket.into());
    };
    let settings: &[u8] = row.get(17);
    let settings = cairn_types::records::BucketRecord::decode(&Bytes::copy_from_slice(settings)).map_err(CatalogError::from)?;
    if row.get::<_, Option<&[u8]>>(0).is_none() {
        // A versioned bucket may have a delete marker for the key.
        let is_absent = settings.versioning == Versioning::Unversioned && request.version_id.is_none();
        return if is_absent { Err(CatalogError::NoSuchKey.into()) } else { Ok(None) };
    }
    let version = match VersionColumns::read(&row).row(request.bucket, name)? {
        VersionRow::Version(version) if request.version_id.is_none_or(|id| id == version.summary.id) => version,
        _ if request.version_id.is_some() => return Ok(None),
        _ => return Err(CatalogError::Corrupt("the table of current versions holds a delete marker".to_owned()).into()),
    };
    let content = match (&version.details.body, request.with_content) {
        (_, false) => None,
        (Body::Empty, true) => Some(FoundContent::Inline(Bytes::new())),
        (Body::Inline(id), true) => {
            let bytes: Option<&[u8]> = row.get(18);
            let bytes = bytes.ok_or_else(|| CatalogError::Corrupt(format!("inline body {} is referenced but missing", id.0)))?;
            Some(FoundContent::Inline(Bytes::copy_from_slice(bytes)))
        }
        (Body::Manifest { id, part_count }, true) => Some(FoundContent::Manifest(*id, *part_count)),
        (Body::Extents(extents), true) => {
            let Some(blob) = row.get::<_, Option<&[u8]>>(19) else { return Ok(None) };
            let id = crate::state::tables::read_blob_key(blob)?;
            let blobs = vec![(id, blob_record(&row, 19)?)];
            Some(FoundContent::Extents(FoundExtents { extents: extents.clone(), blobs, inline: Vec::new() }))
        }
    };
    Ok(Some(FoundVersion { version, versioning: settings.versioning, part: None, content }))
}

async fn list_objects(
    connection: &PooledConnection,
    request: &ListObjects,
    page_max: u32,
) -> Result<Page<ListEntry<ListedObject>>, Failure> {
    let scope = &request.scope;
    let limit = scope.limit.min(page_max) as usize;
    let bucket = bucket_key(scope.bucket);
    let exists = connection.statement("SELECT FROM buckets WHERE key = $1").await?;
    let head = current_key(scope.bucket, scope.prefix.as_bytes());
    let from = first_key(scope, request.after.as_ref()).filter(|_| limit > 0).map(|from| current_key(scope.bucket, &from));
    let head_bytes = head.as_ref();
    let to = prefix_end(&head).unwrap_or_default();
    // One extra row shows whether more follow.
    let row_limit = i32::try_from(limit + 1).unwrap_or(i32::MAX);
    let delimiter = scope.delimiter.as_deref().filter(|delimiter| !delimiter.is_empty()).unwrap_or_default().as_bytes();
    let row_limit_i64 = i64::from(row_limit);
    let start = from.as_deref().unwrap_or_default();
    let (statement, parameters): (_, Vec<&(dyn ToSql + Sync)>) = if delimiter.is_empty() {
        let text = format!("SELECT false, {SUMMARY} FROM current_versions WHERE key >= $1 AND key < $2 ORDER BY key LIMIT $3");
        (connection.statement(&text).await?, vec![&start, &to, &row_limit_i64])
    } else {
        let text = "SELECT * FROM list_folders($1, $2, $3, $4, $5)";
        (connection.statement(text).await?, vec![&head_bytes, &delimiter, &start, &to, &row_limit])
    };
    let rows = async {
        match &from {
            Some(_) => connection.client().query(&statement, &parameters).await,
            None => Ok(Vec::new()),
        }
    };
    let known: [&(dyn ToSql + Sync); 1] = [&bucket.as_ref()];
    let exists = connection.client().query_opt(&exists, &known);
    // The bucket is checked after the rows. If it still exists, no row was removed with it.
    let (rows, exists) = futures::future::join(rows, exists).await;
    let rows = rows?;
    if exists?.is_none() {
        return Err(CatalogError::NoSuchBucket.into());
    }
    let mut entries = Vec::with_capacity(rows.len());
    for row in rows.iter().take(limit) {
        let (bucket, key) = read_current_key(row.get(1))?;
        if row.get::<_, bool>(0) {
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
