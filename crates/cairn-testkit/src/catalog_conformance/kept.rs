//! Kept versions (V1, V2).

use std::time::Duration;

use cairn_catalog::{
    CatalogError, CatalogResult, CopyVersion, DeleteBucket, DeleteTarget, DeleteVersions, KeptId, KeptSelection, ListKept,
    ListedPart, NewContent, OpenSession, ReleaseKept, Released, RestoreKept, WriteCondition, Written,
};
use cairn_types::records::{KeptSize, Versioning};
use cairn_types::{CatalogTime, StoreFormat, VersionId};

use super::uploads::{completion, create, put_part};
use super::{World, attributes, expect_error, key};

/// A bucket's name for each versioning state.
pub(super) const STATES: [(&str, Versioning); 3] =
    [("unversioned", Versioning::Unversioned), ("enabled", Versioning::Enabled), ("suspended", Versioning::Suspended)];

pub(super) async fn start(world: &World<'_>) {
    world.catalog.raise_format(StoreFormat::V6).await.unwrap();
    world.catalog.start_keeping().await.unwrap();
}

fn under(prefix: &str, after: Option<&str>) -> KeptSelection {
    KeptSelection::Keys { prefix: prefix.to_owned(), after: after.map(key) }
}

/// Lists in pages of two.
async fn list(world: &World<'_>, selection: KeptSelection) -> Vec<KeptId> {
    let mut all: Vec<KeptId> = Vec::new();
    loop {
        let request = ListKept { bucket: world.bucket, selection: selection.clone(), after: all.last().cloned(), limit: 2 };
        let page = world.catalog.list_kept(request).await.unwrap();
        all.extend(page.entries.into_iter().map(|kept| kept.id));
        if !page.is_truncated {
            return all;
        }
    }
}

async fn selected(world: &World<'_>, selection: KeptSelection) -> Vec<u64> {
    list(world, selection).await.iter().map(|id| id.sequence).collect()
}

/// The sequence numbers of the bucket's kept versions, by key and the newest first.
pub(super) async fn sequences(world: &World<'_>) -> Vec<u64> {
    selected(world, under("", None)).await
}

async fn release(world: &World<'_>, versions: &[KeptId], is_early: bool) -> CatalogResult<Released> {
    world.catalog.release_kept(ReleaseKept { bucket: world.bucket, versions: versions.to_vec(), is_early }).await
}

async fn restore(world: &World<'_>, source: &KeptId, condition: WriteCondition) -> CatalogResult<Written> {
    let request = RestoreKept {
        session: world.session,
        bucket: world.bucket,
        source: source.clone(),
        attributes: attributes(1),
        condition,
    };
    world.catalog.commits().restore_kept(request).await
}

/// V1: a commit keeps nothing until both the format and the request are there.
pub async fn start_only_on_request_from_format_6(world: &World<'_>) {
    world.catalog.start_keeping().await.unwrap();
    world.catalog.raise_format(StoreFormat::V6).await.unwrap();
    let (_, blob) = world.put_blobs("a", 1, &[10]).await;
    world.delete("a", None).await.unwrap();
    assert_eq!((world.catalog.keeping().await.unwrap(), world.references(blob).await), (None, None));
    assert_eq!(world.catalog.completeness(world.bucket).await.unwrap().start, None);

    start(world).await;
    let began = world.catalog.keeping().await.unwrap().unwrap();
    assert!(!began.has_versions);
    let (_, blob) = world.put_blobs("a", 2, &[10]).await;
    world.delete("a", None).await.unwrap();
    assert_eq!(world.references(blob).await, Some(1));
    start(world).await;
    let later = world.catalog.keeping().await.unwrap().unwrap();
    assert_eq!((later.since, later.has_versions), (began.since, true));
    assert!(world.catalog.completeness(world.bucket).await.unwrap().start >= Some(began.since));
}

/// V1: every write and deletion keeps the versions that it removes, and no others.
pub async fn are_what_each_commit_removes(world: &World<'_>) {
    start(world).await;
    for (name, versioning) in STATES {
        let world = &world.in_bucket(world.make_bucket(name, versioning).await);
        let (session, bucket) = (world.session, world.bucket);
        let first = world.put("a", 1, "text").await;
        let (second, blob) = world.put_blobs("a", 2, &[10]).await;
        let source = world.source("a", &second);
        let copy =
            CopyVersion { session, source, bucket, key: key("a"), attributes: attributes(3), condition: WriteCondition::None };
        let copied = world.catalog.commits().copy_version(copy).await.unwrap();
        let upload = create(world, "a").await;
        let part = put_part(world, &upload, 1, NewContent::Blobs(vec![world.blob(&[7], &[0, 1, 2])])).await.unwrap();
        let parts = [ListedPart { part_number: 1, sequence: part.sequence }];
        let completed = world.catalog.commits().complete_upload(completion(&upload, &parts, 4)).await.unwrap();
        assert_eq!([first.has_overwritten, second.has_overwritten], [Some(false), Some(true)], "{name}");
        assert_eq!([copied.has_overwritten, completed.has_overwritten], [Some(true); 2], "{name}");
        world.delete("a", None).await.unwrap();

        let newest_first = [completed, copied, second, first];
        let target = |version_id: Option<VersionId>, name| DeleteTarget {
            key: key(name),
            version_id,
            condition: WriteCondition::None,
            bypasses_governance: false,
        };
        let other = world.put("b", 5, "text").await;
        let mut targets = vec![target(None, "b")];
        if versioning == Versioning::Enabled {
            assert_eq!(sequences(world).await, Vec::<u64>::new(), "versioning has removed nothing");
            world.delete("b", Some(other.version_id)).await.unwrap();
            targets = newest_first.iter().map(|written| target(Some(written.version_id), "a")).collect();
        }
        let outcomes = world.catalog.commits().delete_versions(DeleteVersions { bucket, targets }).await.unwrap();
        assert!(outcomes.iter().all(Result::is_ok), "{name}: {outcomes:?}");
        let expected: Vec<u64> = newest_first.iter().chain([&other]).map(|written| written.sequence).collect();
        assert_eq!(sequences(world).await, expected, "{name}");
        assert_eq!(world.references(blob).await, Some(2), "{name}");
        assert_eq!(world.object_names("", None).await, Vec::<String>::new(), "{name}");
        let usage = world.catalog.usage(bucket).await.unwrap();
        assert_eq!((usage.total_bytes(), usage.kept.versions, usage.kept.chunk_bytes), (0, 5, 27), "{name}");
    }
}

/// V1: a rewind lists by key, and the job that releases by the time of the removal.
pub async fn are_listed_in_both_orders(world: &World<'_>) {
    start(world).await;
    let mut removed = Vec::new();
    for name in ["b", "a/2", "b", "a/1", "c"] {
        removed.push(world.put(name, 1, "text").await.sequence);
        world.delete(name, None).await.unwrap();
        world.subject.pass(Duration::from_secs(1)).await;
    }
    let at = |indexes: &[usize]| indexes.iter().map(|index| removed[*index]).collect::<Vec<u64>>();
    assert_eq!(sequences(world).await, at(&[3, 1, 2, 0, 4]));
    assert_eq!(selected(world, under("a/", None)).await, at(&[3, 1]));
    assert_eq!(selected(world, under("", Some("a/2"))).await, at(&[2, 0, 4]));
    assert_eq!(selected(world, under("a/", Some("b"))).await, at(&[]));
    let by_time = list(world, KeptSelection::RemovedBy(CatalogTime(u64::MAX))).await;
    assert_eq!(by_time.iter().map(|id| id.sequence).collect::<Vec<u64>>(), at(&[4, 3, 2, 1, 0]));
    assert_eq!(selected(world, KeptSelection::RemovedBy(by_time[2].removed)).await, at(&[2, 1, 0]));
    let empty = world.in_bucket(world.make_bucket("empty", Versioning::Unversioned).await);
    assert_eq!(sequences(&empty).await, at(&[]));
}

/// V1, V2, P5: a restored version shares the data. A release waits for a review, and records what the bucket then lacks.
pub async fn are_restored_and_released(world: &World<'_>) {
    start(world).await;
    let catalog = &world.catalog;
    let (_, blob) = world.put_blobs("a", 1, &[10]).await;
    let in_blob = world.read("a", None).await.unwrap();
    let second = world.put("a", 2, "text").await;
    let inline = world.read("a", None).await.unwrap();
    world.delete("a", None).await.unwrap();
    let [newer, older]: [KeptId; 2] = list(world, under("", None)).await.try_into().unwrap();

    restore(world, &newer, WriteCondition::Absent).await.unwrap();
    assert_eq!(world.read("a", None).await.unwrap(), inline);
    expect_error(restore(world, &older, WriteCondition::Absent).await, &CatalogError::PreconditionFailed);
    restore(world, &older, WriteCondition::None).await.unwrap();
    assert_eq!((sequences(world).await.len(), world.references(blob).await), (3, Some(2)));

    // Only a catalog that can be restored separately from its zones accepts this.
    if catalog.note_restored().await.is_ok() {
        assert!(matches!(release(world, std::slice::from_ref(&older), false).await, Err(CatalogError::Unavailable(_))));
        catalog.note_reviewed(catalog.generations().await.unwrap()).await.unwrap();
    }
    // A restore of the catalog may end its sessions.
    let session = catalog.open_session(OpenSession { gateway: "next".to_owned() }).await.unwrap();
    let world = &World { session, ..world.in_bucket(world.bucket) };
    release(world, std::slice::from_ref(&older), false).await.unwrap();
    let expired = catalog.completeness(world.bucket).await.unwrap();
    assert!(expired.start >= Some(older.until) && expired.gap.is_none(), "{expired:?}");
    expect_error(restore(world, &older, WriteCondition::None).await, &CatalogError::SourceChanged);

    let released = release(world, &[older, newer.clone()], true).await.unwrap();
    assert_eq!((released.handled, released.size.versions), (2, 1));
    let shortened = catalog.completeness(world.bucket).await.unwrap();
    let gap = shortened.gap.unwrap();
    assert_eq!((shortened.start, gap.from, gap.until), (expired.start, second.last_modified.min(newer.until), newer.until));

    release(world, &list(world, under("", None)).await, true).await.unwrap();
    assert_eq!(catalog.usage(world.bucket).await.unwrap().kept, KeptSize::default());
    assert_eq!((world.read("a", None).await.unwrap(), world.references(blob).await), (in_blob, Some(1)));
}

/// V1: an empty bucket stays in the trash for as long as it has kept versions.
pub async fn move_their_bucket_to_the_trash(world: &World<'_>) {
    start(world).await;
    let bucket = world.bucket;
    let request = || DeleteBucket { bucket, abort_uploads: true, period: Duration::from_hours(24) };
    world.put("a", 1, "text").await;
    world.delete("a", None).await.unwrap();
    world.catalog.commits().delete_bucket(request()).await.unwrap();
    assert!(world.catalog.bucket(bucket).await.unwrap().unwrap().record.trashed.is_some());
    expect_error(world.catalog.commits().delete_bucket(request()).await, &CatalogError::BucketNotEmpty);
    release(world, &list(world, under("", None)).await, true).await.unwrap();
    world.catalog.commits().delete_bucket(request()).await.unwrap();
    assert!(world.catalog.bucket(bucket).await.unwrap().is_none());
}
