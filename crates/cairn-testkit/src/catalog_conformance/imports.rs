//! The commits of an import (I1, I2, I5).

use bytes::Bytes;
use cairn_catalog::state::version_id;
use cairn_catalog::{
    BucketSetting, CatalogError, CatalogResult, ConfigureBucket, ImportKey, ImportedContent, ImportedVersion, KeyImport,
    ListEntry, ListImportedKeys, ListVersions, NewContent, VersionAttributes, VersionPosition,
};
use cairn_types::records::{
    BucketConfigChange, ImportPhase, ImportRecord, ImportedKeyRecord, LegalHold, LockConfiguration, ObjectLock, Versioning,
};
use cairn_types::{StoreFormat, VersionId, WallTime};

use super::{World, attributes, expect_error, expect_refused, key};

const DATE: WallTime = WallTime(1_000_000);

async fn configure(world: &World<'_>, setting: BucketSetting) {
    world.catalog.commits().configure_bucket(ConfigureBucket { bucket: world.bucket, setting }).await.unwrap();
}

async fn enter(world: &World<'_>, phase: ImportPhase) {
    world.catalog.raise_format(StoreFormat::OLDEST).await.unwrap();
    world.set_versioning(Versioning::Enabled).await;
    let record = ImportRecord {
        remote: "old".to_owned(),
        source_bucket: "data".to_owned(),
        phase,
        switched: None,
        bytes_per_second: None,
        ignores_etags: false,
        reads_acls: false,
        hides_etags: false,
        documents: Vec::new(),
        notes: Vec::new(),
    };
    configure(world, BucketSetting::Config(BucketConfigChange::put(&record))).await;
}

fn id(text: &str) -> VersionId {
    VersionId::parse_any(text).unwrap()
}

#[allow(clippy::unnecessary_wraps, reason = "it is always passed as an `Option`")]
fn version(id: VersionId, attributes: VersionAttributes) -> Option<ImportedVersion> {
    let content = ImportedContent::Whole(NewContent::Inline(Bytes::from_static(b"data")));
    Some(ImportedVersion { id, last_modified: DATE, object: Some((content, attributes)) })
}

/// A change of the key `a` that expects the stored state.
async fn change(world: &World<'_>, is_settled: bool) -> KeyImport {
    let mut found = world.catalog.imported_keys(world.bucket, vec![key("a")]).await.unwrap();
    KeyImport {
        bucket: world.bucket,
        key: key("a"),
        phase: found.phase,
        revision: found.records.pop().flatten().map(|record| record.revision),
        remove: Vec::new(),
        update: Vec::new(),
        record: Some(ImportedKeyRecord { is_settled, is_unverified: true, ..ImportedKeyRecord::default() }),
    }
}

async fn commit(world: &World<'_>, change: KeyImport, append: Option<ImportedVersion>) -> CatalogResult<()> {
    world.catalog.commits().import_key(ImportKey { session: world.session, change, append }).await.map(drop)
}

async fn ids_after(world: &World<'_>, after: Option<VersionId>) -> Vec<VersionId> {
    let request =
        ListVersions { scope: world.scope("", None, 100), after: after.map(|id| VersionPosition::Version(key("a"), id)) };
    let id = |entry| {
        if let ListEntry::<cairn_catalog::ListedVersion>::Item(item) = entry { Some(item.row.version_id()) } else { None }
    };
    world.catalog.list_versions(request).await.unwrap().entries.into_iter().filter_map(id).collect()
}

/// Imported versions keep their ids and dates, and clients can address, replace and delete them.
pub async fn keep_foreign_ids(world: &World<'_>) {
    enter(world, ImportPhase::Switched).await;
    let marker = id("marker.1");
    let hexadecimal = VersionId::Id([7; 16]);
    let uuid = id("1b4e28ba-2fa1-11d2-883f-0016d3cca427");
    let deletion = Some(ImportedVersion { id: marker, last_modified: DATE, object: None });
    for append in
        [version(VersionId::Null, attributes(1)), version(hexadecimal, attributes(2)), deletion, version(uuid, attributes(3))]
    {
        commit(world, change(world, false).await, append).await.unwrap();
    }
    expect_refused(commit(world, change(world, false).await, version(uuid, attributes(4))).await);
    let derived = version(version_id(world.bucket, b"a", 1 << 40), attributes(4));
    assert!(matches!(commit(world, change(world, false).await, derived).await, Err(CatalogError::BucketState(_))));
    commit(world, change(world, true).await, None).await.unwrap();
    assert_eq!(world.get("a", None).await.unwrap().version.summary.id, uuid);

    let own = world.put("a", 5, "newer").await.version_id;
    assert_eq!(ids_after(world, None).await, [own, uuid, marker, hexadecimal, VersionId::Null]);
    assert_eq!(ids_after(world, Some(marker)).await, [hexadecimal, VersionId::Null]);
    let found = world.get("a", Some(hexadecimal)).await.unwrap().version.summary;
    assert_eq!((found.etag, found.last_modified), (attributes(2).etag, DATE));
    for id in [own, uuid, marker] {
        assert!(world.delete("a", Some(id)).await.unwrap().changed);
    }
    assert_eq!(world.get("a", None).await.unwrap().version.summary.id, hexadecimal);
    expect_error(world.get("a", Some(uuid)).await, &CatalogError::NoSuchVersion);
    assert_eq!(ids_after(world, Some(marker)).await, [hexadecimal, VersionId::Null]);
}

/// I2: a commit fails if the phase or the key has changed since it was read. I5: locks wait for the switch. I1: the mark is
/// final.
pub async fn commit_only_on_the_state_that_was_read(world: &World<'_>) {
    enter(world, ImportPhase::Copying).await;
    configure(world, BucketSetting::ObjectLock(LockConfiguration::default())).await;
    let held = VersionAttributes { lock: Some(ObjectLock { retention: None, legal_hold: LegalHold::On }), ..attributes(1) };
    let first = change(world, false).await;
    expect_refused(commit(world, first.clone(), version(id("one"), held.clone())).await);
    expect_refused(commit(world, change(world, true).await, None).await);
    commit(world, first.clone(), version(id("one"), attributes(1))).await.unwrap();
    expect_error(commit(world, first, version(id("two"), attributes(2))).await, &CatalogError::PreconditionFailed);

    let before_switch = change(world, false).await;
    enter(world, ImportPhase::Switched).await;
    expect_error(commit(world, before_switch, None).await, &CatalogError::PreconditionFailed);
    commit(world, KeyImport { update: vec![(id("one"), held)], ..change(world, true).await }, None).await.unwrap();
    assert!(matches!(world.delete("a", Some(id("one"))).await, Err(CatalogError::ObjectLock(_))));
    expect_refused(commit(world, change(world, true).await, version(id("two"), attributes(2))).await);
    expect_refused(commit(world, change(world, false).await, None).await);

    let reported = ListImportedKeys { bucket: world.bucket, only_reported: true, after: None, limit: 10 };
    expect_error(world.catalog.forget_import(world.bucket).await, &CatalogError::PreconditionFailed);
    assert_eq!(world.catalog.list_imported_keys(reported.clone()).await.unwrap().entries.len(), 1);
    enter(world, ImportPhase::Closed).await;
    assert!(!world.catalog.forget_import(world.bucket).await.unwrap());
    assert_eq!(world.catalog.list_imported_keys(reported).await.unwrap().entries, []);
    expect_error(
        commit(world, KeyImport { phase: ImportPhase::Switched, ..change(world, true).await }, None).await,
        &CatalogError::PreconditionFailed,
    );
}
