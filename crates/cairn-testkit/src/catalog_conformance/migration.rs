//! The export and import of rows, and the write freeze.

use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::embedded::keyvalue::Table;
use cairn_catalog::state::tables;
use cairn_catalog::{AssignedNumbers, CatalogError, ImportRows, ImportedRow, ListRows, NewContent, OpenSession};
use cairn_types::SessionId;
use cairn_types::codec::Record;
use cairn_types::records::{BlobRecord, BucketTagsRecord, Tags, UsageRecord, VersionRow, Versioning};

use super::{World, expect_error, key};

/// Reads all rows of a table in pages.
async fn rows(world: &World<'_>, table: Table, limit: u32) -> Vec<(Bytes, Bytes)> {
    let mut all = Vec::new();
    let mut after = None;
    loop {
        let page = world.catalog.rows(ListRows { table, after, limit }).await.unwrap();
        assert!(page.rows.len() <= limit as usize && (!page.is_truncated || !page.rows.is_empty()));
        after = page.rows.last().map(|(key, _)| key.clone());
        all.extend(page.rows);
        if !page.is_truncated {
            return all;
        }
    }
}

async fn import(world: &World<'_>, rows: Vec<ImportedRow>) -> Result<(), CatalogError> {
    world.catalog.import_rows(ImportRows { session: world.session, rows }).await
}

/// Each table is exported completely and in key order, for any page size, in the same encoding on every backend.
pub async fn rows_are_exported_completely_and_in_order(world: &World<'_>) {
    for number in 0..7 {
        world.put(&format!("a/{number}"), number, "text").await;
    }
    let (_, blob) = world.put_blobs("blob", 8, &[100, 200]).await;
    let versioned = world.in_bucket(world.make_bucket("versioned", Versioning::Enabled).await);
    for number in 0..5 {
        versioned.put("key", number, "version").await;
    }
    for limit in [1, 3, 1000] {
        let current = rows(world, tables::CURRENT, limit).await;
        let names: Vec<_> = current.iter().map(|(row, _)| tables::read_current_key(row).unwrap()).collect();
        let mut expected: Vec<_> = (0..7).map(|number| (world.bucket, format!("a/{number}").into_bytes())).collect();
        expected.extend([(world.bucket, b"blob".to_vec()), (versioned.bucket, b"key".to_vec())]);
        assert_eq!(names, expected.iter().map(|(bucket, key)| (*bucket, key.as_slice())).collect::<Vec<_>>());
        for (_, value) in &current {
            assert_eq!(&VersionRow::decode(value).unwrap().encode(), value);
        }
        assert_eq!(rows(world, tables::NONCURRENT, limit).await.len(), 4);
        assert_eq!(rows(world, tables::INLINE, limit).await.len(), 12);
        assert_eq!(rows(world, tables::BUCKETS, limit).await.len(), 2);
        let blobs = rows(world, tables::BLOBS, limit).await;
        assert_eq!(tables::read_blob_key(&blobs[0].0).unwrap(), blob);
        let usage = rows(world, tables::USAGE, limit).await;
        assert_eq!(UsageRecord::decode(&usage[0].1).unwrap().objects, 8);
        assert_eq!(UsageRecord::decode(&usage[1].1).unwrap().noncurrent_versions, 4);
    }
}

/// Imported rows are stored unchanged, and later numbers exceed all that the source assigned.
pub async fn rows_are_imported_unchanged(world: &World<'_>) {
    let catalog = &world.catalog;
    let (_, blob) = world.put_blobs("blob", 1, &[100]).await;

    // A plain row is written and deleted.
    let tags = BucketTagsRecord { tags: Tags::default() }.encode();
    let row = |value| ImportedRow::Plain { table: tables::BUCKET_TAGS, key: tables::bucket_key(world.bucket), value };
    import(world, vec![row(Some(tags.clone()))]).await.unwrap();
    assert_eq!(rows(world, tables::BUCKET_TAGS, 10).await, [(tables::bucket_key(world.bucket), tags)]);
    import(world, vec![row(None)]).await.unwrap();
    assert_eq!(rows(world, tables::BUCKET_TAGS, 10).await, []);

    // Usage changes by the difference.
    let text_bytes = catalog.usage(world.bucket).await.unwrap().text_bytes;
    let found = UsageRecord { objects: 1, object_bytes: 100, text_bytes, ..UsageRecord::default() };
    let more = UsageRecord { objects: 3, object_bytes: 40, delete_markers: 7, ..UsageRecord::default() };
    let usage = |found, wanted| ImportedRow::Usage { bucket: world.bucket, found: Some(found), wanted: Some(wanted) };
    import(world, vec![usage(found, more)]).await.unwrap();
    assert_eq!(catalog.usage(world.bucket).await.unwrap(), more);
    import(world, vec![usage(more, found)]).await.unwrap();
    assert_eq!(catalog.usage(world.bucket).await.unwrap(), found);

    // An under-replicated blob is indexed.
    let record = BlobRecord::decode(&rows(world, tables::BLOBS, 10).await[0].1).unwrap();
    let mut under_replicated = record.clone();
    under_replicated.content.chunks[0].replicas[2] = None;
    import(world, vec![ImportedRow::Blob { id: blob, record: Some(under_replicated) }]).await.unwrap();
    assert_eq!(rows(world, tables::INCOMPLETE, 10).await.len(), 1);
    import(world, vec![ImportedRow::Blob { id: blob, record: Some(record) }]).await.unwrap();
    assert_eq!(rows(world, tables::INCOMPLETE, 10).await.len(), 0);

    // Numbers.
    let given = catalog.assigned_numbers().await.unwrap();
    assert!(given.session >= world.session.0);
    let elsewhere = AssignedNumbers { sequence: given.sequence + 10_000_000, session: given.session + 1000 };
    import(world, vec![ImportedRow::Numbers(elsewhere)]).await.unwrap();
    assert!(world.put("later", 2, "text").await.sequence > elsewhere.sequence);
    let session = catalog.open_session(OpenSession { gateway: "later".to_owned() }).await.unwrap();
    assert!(session.0 > elsewhere.session, "{session:?}");

    let closed = ImportRows { session: SessionId(given.session + 5), rows: vec![row(None)] };
    expect_error(catalog.import_rows(closed).await, &CatalogError::SessionClosed);
}

/// During a write freeze only sessions, leases and notes change. Afterwards writes resume.
pub async fn nothing_changes_during_a_write_freeze(world: &World<'_>) {
    let catalog = &world.catalog;
    world.put("before", 1, "text").await;
    let freeze = catalog.freeze_writes().await.unwrap();
    let request = || world.put_request("meanwhile", 2, NewContent::Inline(Bytes::from_static(b"x")));
    let refused = catalog.commits().put_version(request()).await;
    assert!(matches!(refused, Err(CatalogError::Unavailable(_))), "{refused:?}");
    assert!(catalog.heartbeat_session(world.session).await.unwrap());
    assert!(world.get("before", None).await.is_ok() && world.get("meanwhile", None).await.is_err());
    drop(freeze);
    catalog.commits().put_version(request()).await.unwrap();

    // Commits in progress finish before the freeze starts.
    let writes = (0..20).map(|number| {
        let request = world.put_request(&format!("racing {number}"), number, NewContent::Inline(Bytes::from_static(b"x")));
        let catalog = world.catalog.clone();
        tokio::spawn(async move { catalog.commits().put_version(request).await.is_ok() })
    });
    let writes: Vec<_> = writes.collect();
    tokio::task::yield_now().await;
    let _freeze = catalog.freeze_writes().await.unwrap();
    let there = |number| async move { world.get(&format!("racing {number}"), None).await.is_ok() };
    let mut at_first = Vec::new();
    for number in 0..20 {
        at_first.push(there(number).await);
    }
    tokio::time::sleep(Duration::from_millis(50)).await;
    for (number, write) in writes.into_iter().enumerate() {
        let is_written = write.await.unwrap();
        assert_eq!(is_written, at_first[number], "{:?}", key(&format!("racing {number}")));
        assert_eq!(is_written, there(number).await);
    }
}
