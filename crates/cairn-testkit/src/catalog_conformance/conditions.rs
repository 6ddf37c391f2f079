//! Preconditions other than `If-Match` and `If-None-Match: *`. PostgreSQL's fast path must leave them to the state machine.

use bytes::Bytes;
use cairn_catalog::CatalogError::{IsDeleteMarker, OverwriteForbidden, PreconditionFailed};
use cairn_catalog::WriteCondition::{self, Absent, DiffersFrom, Matches, ModifiedAt, NoOverwrite, Size};
use cairn_catalog::{CatalogResult, DeleteTarget, DeleteVersion, DeleteVersions, Deleted, NewContent, Written};
use cairn_types::VersionId;
use cairn_types::records::Versioning;

use super::{World, etag, expect_error, key};

async fn put(world: &World<'_>, name: &str, number: u64, condition: WriteCondition) -> CatalogResult<Written> {
    let mut request = world.put_request(name, number, NewContent::Inline(Bytes::from_static(b"x")));
    request.condition = condition;
    world.catalog.commits().put_version(request).await
}

fn target(version_id: Option<VersionId>, condition: WriteCondition) -> DeleteTarget {
    DeleteTarget { key: key("a"), version_id, condition, bypasses_governance: false }
}

async fn delete(world: &World<'_>, version_id: Option<VersionId>, condition: WriteCondition) -> CatalogResult<Deleted> {
    world.catalog.commits().delete_version(DeleteVersion { bucket: world.bucket, target: target(version_id, condition) }).await
}

/// `If-None-Match` with ETags compares only the current version.
pub async fn writes_unless_the_etag_matches(world: &World<'_>) {
    put(world, "a", 1, DiffersFrom(vec![etag(1)])).await.unwrap();
    expect_error(put(world, "a", 2, DiffersFrom(vec![etag(7), etag(1)])).await, &PreconditionFailed);
    world.set_versioning(Versioning::Enabled).await;
    put(world, "a", 2, DiffersFrom(vec![etag(7)])).await.unwrap();
    put(world, "a", 3, DiffersFrom(vec![etag(1)])).await.unwrap();
    world.delete("a", None).await.unwrap();
    put(world, "a", 4, DiffersFrom(vec![etag(3)])).await.unwrap();
    assert_eq!(world.version_names().await, ["a 4*", "a marker", "a 3", "a 2", "a 1 null"]);
}

/// Size, time and ETag must all match. Size and time hold for a missing key.
pub async fn deletes_by_size_and_time(world: &World<'_>) {
    let second = world.put("a", 1, "one").await.last_modified.0 / 1000;
    for wrong in [
        Size(4),
        ModifiedAt(second + 1),
        Size(3).and(ModifiedAt(second + 1)),
        Matches(vec![etag(1)]).and(Size(4)),
        Matches(vec![etag(2)]).and(Size(3)),
    ] {
        expect_error(delete(world, None, wrong).await, &PreconditionFailed);
    }
    assert!(delete(world, None, Matches(vec![etag(1)]).and(Size(3)).and(ModifiedAt(second))).await.unwrap().changed);
    assert!(!delete(world, None, Size(4).and(ModifiedAt(1))).await.unwrap().changed);
}

/// Size and time apply to the version or marker that the delete names, or else to the newest.
pub async fn compares_size_and_time_of_the_named_version(world: &World<'_>) {
    world.set_versioning(Versioning::Enabled).await;
    let old = Some(world.put("a", 1, "old").await.version_id);
    let new = Some(world.put("a", 2, "newer").await.version_id);
    expect_error(delete(world, old, Size(5)).await, &PreconditionFailed);
    let marker = delete(world, None, Size(5)).await.unwrap().version_id;
    expect_error(delete(world, None, Size(0)).await, &PreconditionFailed);
    expect_error(delete(world, old, Size(5)).await, &PreconditionFailed);
    let Err(IsDeleteMarker { last_modified, .. }) = world.get("a", marker).await else { panic!("no delete marker") };
    let second = last_modified.0 / 1000;
    expect_error(delete(world, marker, ModifiedAt(second + 1)).await, &PreconditionFailed);
    // Each target sees the result of those before it.
    let targets = vec![target(marker, ModifiedAt(second)), target(new, Size(5)), target(None, Size(5)), target(new, Size(9))];
    let results = world.catalog.commits().delete_versions(DeleteVersions { bucket: world.bucket, targets }).await.unwrap();
    let changed: Vec<_> = results.into_iter().map(|result| result.map(|deleted| deleted.changed)).collect();
    assert_eq!(changed, [Ok(true), Ok(true), Err(PreconditionFailed), Ok(false)]);
    assert_eq!(world.version_names().await, ["a 1*"]);
}

/// `NoOverwrite` follows the versioning state at the commit, and protects a `null` version that is no longer current.
pub async fn overwrites_only_while_versioning_is_enabled(world: &World<'_>) {
    put(world, "a", 1, NoOverwrite).await.unwrap();
    expect_error(put(world, "a", 2, NoOverwrite).await, &OverwriteForbidden);
    expect_error(put(world, "a", 2, Matches(vec![etag(1)]).and(NoOverwrite)).await, &OverwriteForbidden);
    expect_error(put(world, "a", 2, Absent.and(NoOverwrite)).await, &PreconditionFailed);
    world.set_versioning(Versioning::Enabled).await;
    put(world, "a", 2, NoOverwrite).await.unwrap();
    world.delete("a", None).await.unwrap();
    world.put("b", 3, "x").await;
    world.set_versioning(Versioning::Suspended).await;
    expect_error(put(world, "a", 4, NoOverwrite).await, &OverwriteForbidden);
    expect_error(put(world, "b", 4, NoOverwrite).await, &OverwriteForbidden);
    // Replacing a `null` delete marker loses no data.
    world.delete("b", None).await.unwrap();
    put(world, "b", 4, NoOverwrite).await.unwrap();
    assert_eq!(world.version_names().await, ["a marker*", "a 2", "a 1 null", "b 4 null*", "b 3"]);
}
