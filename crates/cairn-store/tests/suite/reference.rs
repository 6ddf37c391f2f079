//! Compares the store with a model of a bucket on random operations. The catalog's conformance suite uses the same model, but
//! without data, tags and parts of objects.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::num::NonZero;

use crate::common::{Body, KIB, World, key, md5, read, sample};
use bytes::Bytes;
use cairn_catalog::CatalogError;
use cairn_store::api::{
    Author, ChangeVersion, Changed, CompleteUpload, CopyObject, CopyPart, DeleteTarget, Digests, FoundUploadPart, GetObject,
    ListEntry, ListObjects, ListParts, ListPosition, ListScope, ListUploads, ListVersions, ListedObject, ListedRow, ObjectPart,
    ObjectParts, ObjectStore, OpenObject, Page, PutObject, StorageClass, StoreError, StoreResult, Tags, UploadName,
    UploadPosition, VersionChange, VersionPosition, Versioning, WriteCondition, Written,
};
use cairn_testkit::catalog_conformance::reference::{Content, Line, Object, ReferenceBucket, Upload, Version};
use cairn_testkit::sim_environment::simulate;
use cairn_types::{ETag, ObjectMetadata, UploadId, VersionId};
use proptest::prelude::*;

const NAMES: [&str; 6] = ["a", "a/", "a/b", "a/b/c", "b", "\u{1f600}/ü"];

#[derive(Debug, Clone)]
enum Step {
    Put { name: usize, length: usize, seed: u64, condition: Condition },
    Get { name: usize, version: Option<usize>, part: Option<u32> },
    Delete { name: usize, version: Option<usize>, condition: Condition },
    Copy { from: usize, to: usize },
    Tag { name: usize, version: Option<usize>, count: usize },
    Versioning(bool),
    Begin { name: usize },
    PutPart { upload: usize, number: u32, length: usize, seed: u64 },
    CopyPart { upload: usize, number: u32, from: usize, share: (u64, u64) },
    Complete { upload: usize, keep: u8 },
    Abort { upload: usize },
    List { prefix: usize, delimiter: bool, limit: u32 },
}

#[derive(Debug, Clone, Copy)]
enum Condition {
    None,
    Absent,
    Present,
    Matches(bool),
}

fn condition() -> impl Strategy<Value = Condition> {
    prop_oneof![
        6 => Just(Condition::None),
        1 => Just(Condition::Absent),
        1 => Just(Condition::Present),
        1 => any::<bool>().prop_map(Condition::Matches),
    ]
}

fn step() -> impl Strategy<Value = Step> {
    let name = || 0..NAMES.len();
    let length = || prop_oneof![Just(0), 1..100_usize, 15 * KIB..70 * KIB];
    let version = || prop::option::of(0..6_usize);
    prop_oneof![
        4 => (name(), length(), 0..4_u64, condition()).prop_map(|(name, length, seed, condition)| Step::Put { name, length, seed, condition }),
        3 => (name(), version(), prop::option::weighted(0.3, 1..4_u32)).prop_map(|(name, version, part)| Step::Get { name, version, part }),
        2 => (name(), version(), condition()).prop_map(|(name, version, condition)| Step::Delete { name, version, condition }),
        2 => (name(), name()).prop_map(|(from, to)| Step::Copy { from, to }),
        2 => (name(), version(), 0..3_usize).prop_map(|(name, version, count)| Step::Tag { name, version, count }),
        1 => any::<bool>().prop_map(Step::Versioning),
        2 => name().prop_map(|name| Step::Begin { name }),
        3 => (0..3_usize, 1..5_u32, length(), 0..4_u64).prop_map(|(upload, number, length, seed)| Step::PutPart { upload, number, length, seed }),
        1 => (0..3_usize, 1..5_u32, name(), (0..1000_u64, 0..1000_u64)).prop_map(|(upload, number, from, share)| Step::CopyPart { upload, number, from, share }),
        2 => (0..3_usize, 1..16_u8).prop_map(|(upload, keep)| Step::Complete { upload, keep }),
        1 => (0..3_usize).prop_map(|upload| Step::Abort { upload }),
        3 => (0..NAMES.len() + 1, any::<bool>(), 1..5_u32).prop_map(|(prefix, delimiter, limit)| Step::List { prefix, delimiter, limit }),
    ]
}

fn tags(count: usize) -> Tags {
    (0..count).map(|number| (format!("tag {number}"), format!("{count}"))).collect()
}

/// What a version has besides the model's fields.
#[derive(Clone)]
struct Details {
    tags: Tags,
    /// The sizes of its parts; empty for an object from a single PUT.
    parts: Vec<u64>,
}

/// The store and its model.
struct Run {
    world: World,
    model: ReferenceBucket,
    /// By [`Version::order`].
    details: BTreeMap<usize, Details>,
    /// Every upload that was started, with its tags.
    uploads: Vec<(UploadName, Tags)>,
    /// The sequence number of each part.
    sequences: BTreeMap<(UploadId, u32), u64>,
}

/// Checks that both results are successes or the same error, and returns the successes.
fn both<T, U>(actual: StoreResult<T>, expected: StoreResult<U>) -> Option<(T, U)> {
    let actual = actual.map_err(|error| match error {
        // The model has no clock.
        StoreError::IsDeleteMarker { version_id, .. } => StoreError::IsDeleteMarker { version_id, last_modified_ms: 0 },
        other => other,
    });
    assert_eq!(actual.as_ref().err(), expected.as_ref().err());
    actual.ok().zip(expected.ok())
}

/// Compares a page with the model's lines. `check` gets each item with its key and its index among that key's rows.
fn compare<T>(page: &Page<ListEntry<T>>, (lines, is_truncated): (Vec<Line>, bool), check: impl Fn(&T, &str, usize)) {
    assert_eq!((page.entries.len(), page.is_truncated), (lines.len(), is_truncated));
    for (entry, line) in page.entries.iter().zip(lines) {
        match (entry, line) {
            (ListEntry::Item(item), Line::Item(name, row)) => check(item, &name, row),
            (ListEntry::Prefix(prefix), Line::Prefix(expected)) => assert_eq!(*prefix, expected),
            (_, line) => panic!("the entry for {line:?} is of the wrong kind"),
        }
    }
}

impl Run {
    /// Selects the `null` version or one of the bucket's recent versions.
    fn version(&self, index: Option<usize>) -> Option<VersionId> {
        let mut ids: Vec<_> = self.model.made.iter().collect();
        ids.sort_by_key(|(_, (_, order))| Reverse(*order));
        index.map(|index| index.checked_sub(1).and_then(|index| ids.get(index)).map_or(VersionId::Null, |(id, _)| **id))
    }

    fn find(&self, name: &str, id: Option<VersionId>) -> StoreResult<(Version, Object)> {
        let version = match id {
            None => self.model.versions(name).last().ok_or(StoreError::NoSuchKey)?,
            Some(id) => self.model.find(name, id).ok_or(StoreError::NoSuchVersion)?,
        };
        let object = version.object.clone().ok_or(StoreError::IsDeleteMarker { version_id: version.id, last_modified_ms: 0 })?;
        Ok((version.clone(), object))
    }

    /// A precondition and the result of evaluating it.
    fn condition(&self, name: &str, condition: Condition) -> (WriteCondition, StoreResult<()>) {
        let current = self.model.current(name).map(|object| object.etag);
        let condition = match condition {
            Condition::None => WriteCondition::None,
            Condition::Absent => WriteCondition::Absent,
            Condition::Present => WriteCondition::Present,
            Condition::Matches(true) => WriteCondition::Matches(vec![current.unwrap_or(md5(b"other"))]),
            Condition::Matches(false) => WriteCondition::Matches(vec![md5(b"other")]),
        };
        let result = self.model.check(name, &condition).map_err(|error| match error {
            CatalogError::NoSuchKey => StoreError::NoSuchKey,
            _ => StoreError::PreconditionFailed,
        });
        (condition, result)
    }

    /// Selects a recent upload, and returns its index in the model if it is open.
    fn upload(&self, index: usize) -> Option<(UploadName, StoreResult<usize>)> {
        let (name, _) = self.uploads.iter().rev().nth(index)?;
        let open = self.model.uploads.iter().position(|upload| upload.id == name.upload_id);
        Some((name.clone(), open.ok_or(StoreError::NoSuchUpload)))
    }

    fn record_version(&mut self, name: &str, written: &Written, object: Object, details: Details) {
        assert_eq!((written.etag, written.versioning), (object.etag, self.model.versioning));
        self.model.put(name, written.version_id, object);
        self.details.insert(self.model.count, details);
    }

    fn record_part(&mut self, upload: usize, number: u32, part: &FoundUploadPart, etag: ETag, content: Content) {
        assert_eq!((part.part_number, part.length, part.etag), (number, content.length(), etag));
        let upload = &mut self.model.uploads[upload];
        upload.parts.insert(number, Object { etag, content, content_type: None, completion: None });
        self.sequences.insert((upload.id, number), part.sequence);
    }

    /// Returns `None` if the step failed as expected or did not apply.
    async fn apply(&mut self, step: &Step) -> Option<()> {
        let store = self.world.store.clone();
        let bucket = self.world.bucket.id;
        match *step {
            Step::Put { name, length, seed, condition } => {
                let name = NAMES[name];
                let bytes = sample(length, seed);
                let tags = tags(length % 3);
                let (condition, expected) = self.condition(name, condition);
                let content_type = Some(Bytes::from(format!("{seed}")));
                let metadata = ObjectMetadata { content_type: content_type.clone(), ..ObjectMetadata::default() };
                let storage_class = StorageClass::ALL[length % 8];
                let request =
                    PutObject { metadata, tags: tags.clone(), condition, storage_class, ..self.world.put_request(name) };
                let (written, ()) = both(store.put_object(Author::TEST, request, &mut Body::new(&bytes)).await, expected)?;
                let object = Object { etag: md5(&bytes), content: Content::of_bytes(&bytes), content_type, completion: None };
                self.record_version(name, &written, object, Details { tags, parts: Vec::new() });
            }
            Step::Get { name, version, part } => self.get(NAMES[name], self.version(version), part).await?,
            Step::Delete { name, version, condition } => self.delete(NAMES[name], self.version(version), condition).await?,
            Step::Copy { from, to } => {
                let (source, (version, object)) = both(self.world.source(NAMES[from]).await, self.find(NAMES[from], None))?;
                let details = Details { tags: tags(from % 2), ..self.details[&version.order].clone() };
                let request = CopyObject { tags: details.tags.clone(), ..self.world.copy_request(source, NAMES[to]).await };
                let written = store.copy_object(Author::TEST, request).await.unwrap();
                self.record_version(NAMES[to], &written, Object { content_type: None, ..object }, details);
            }
            Step::Tag { name, version, count } => {
                let name = NAMES[name];
                let version_id = self.version(version);
                let change = VersionChange::Tags(tags(count));
                let request = ChangeVersion { bucket, key: key(name), version_id, change, expected: None };
                let (changed, (version, _)) =
                    both(store.change_object(Author::TEST, request).await, self.find(name, version_id))?;
                assert_eq!(changed, Changed { version_id: version.id, versioning: self.model.versioning });
                self.details.get_mut(&version.order).unwrap().tags = tags(count);
            }
            Step::Versioning(enabled) => {
                self.model.versioning = if enabled { Versioning::Enabled } else { Versioning::Suspended };
                store.set_versioning(Author::TEST, bucket, self.model.versioning).await.unwrap();
            }
            Step::Begin { name } => {
                let upload = self.world.begin_with(NAMES[name], ObjectMetadata::default(), tags(name % 3)).await;
                self.model.uploads.push(Upload { key: NAMES[name].to_owned(), id: upload.upload_id, parts: BTreeMap::new() });
                self.uploads.push((upload, tags(name % 3)));
            }
            Step::PutPart { upload, number, length, seed } => {
                let (upload, open) = self.upload(upload)?;
                let bytes = sample(length, seed);
                let (part, open) = both(self.world.part(&upload, number, &bytes).await, open)?;
                self.record_part(open, number, &part, md5(&bytes), Content::of_bytes(&bytes));
            }
            Step::CopyPart { upload, number, from, share } => {
                let (upload, open) = self.upload(upload)?;
                let (source, (_, object)) = both(self.world.source(NAMES[from]).await, self.find(NAMES[from], None))?;
                let [one, other] = [share.0, share.1].map(|permille| object.content.length() * permille / 1000);
                let range = one.min(other)..one.max(other);
                let etag = md5(&one.to_be_bytes());
                let digests = Digests { etag, checksum: None };
                let request = CopyPart { upload, part_number: number, source, range: range.clone(), digests };
                let (part, open) = both(store.copy_part(Author::TEST, request).await, open)?;
                self.record_part(open, number, &part, etag, object.content.range(range));
            }
            Step::Complete { upload, keep } => self.complete(upload, keep).await?,
            Step::Abort { upload } => {
                let (upload, open) = self.upload(upload)?;
                let ((), open) = both(store.abort_upload(Author::TEST, upload).await, open)?;
                self.model.uploads.remove(open);
            }
            Step::List { prefix, delimiter, limit } => {
                let prefix = NAMES.get(prefix).and_then(|name| name.chars().next()).map_or_default(String::from);
                let scope = self.world.scope(&prefix, delimiter.then_some("/"), limit);
                self.list_objects(&scope).await;
                self.list_versions(&scope).await;
                self.list_uploads(&scope).await;
            }
        }
        Some(())
    }

    async fn get(&self, name: &str, version_id: Option<VersionId>, part_number: Option<u32>) -> Option<()> {
        let expected = self.find(name, version_id).and_then(|(version, object)| {
            let parts = &self.details[&version.order].parts;
            let sizes = if parts.is_empty() { vec![object.content.length()] } else { parts.clone() };
            let part = part_number.map(|number| {
                let (length, before) =
                    sizes.get(..number as usize).and_then(<[u64]>::split_last).ok_or(StoreError::NoSuchPart)?;
                StoreResult::Ok((before.iter().sum::<u64>(), *length, sizes.len() as u32))
            });
            Ok((version, object, part.transpose()?))
        });
        let request = GetObject { version_id, part_number, ..self.world.get_request(name) };
        let (OpenObject { head, content }, (version, object, part)) = both(self.world.store.get_object(request).await, expected)?;
        let details = &self.details[&version.order];
        assert_eq!((head.version_id, head.length, head.etag), (version.id, object.content.length(), object.etag));
        assert_eq!(head.tags, details.tags);
        assert_eq!(head.metadata, ObjectMetadata { content_type: object.content_type, ..ObjectMetadata::default() });
        assert_eq!(head.part.map(|part| (part.span.offset, part.span.length, part.part_count)), part);
        let range = part.map_or(0..head.length, |(offset, length, _)| offset..offset + length);
        assert!(Content::of_bytes(&read(content, range.clone()).await.unwrap()) == object.content.range(range));

        let after = u32::from(part.is_some());
        let request = ObjectParts { bucket: self.world.bucket.id, key: key(name), version_id, after, limit: 2 };
        let found = self.world.store.object_parts(request).await.unwrap();
        let all = (1..).zip(&details.parts).map(|(part_number, &length)| ObjectPart { part_number, length, checksum: None });
        let mut later = all.skip(after as usize);
        let page = Page { entries: later.by_ref().take(2).collect(), is_truncated: later.next().is_some() };
        assert_eq!((found.head.etag, found.part_count as usize, found.page), (object.etag, details.parts.len(), page));
        Some(())
    }

    async fn delete(&mut self, name: &str, version_id: Option<VersionId>, condition: Condition) -> Option<()> {
        // Deletions never use `Absent`.
        let condition = if matches!(condition, Condition::Absent) { Condition::None } else { condition };
        let (condition, expected) = self.condition(name, condition);
        let target = DeleteTarget { key: key(name), version_id, condition, bypasses_governance: false };
        let result = self.world.store.delete_objects(Author::TEST, self.world.bucket.id, vec![target]).await.unwrap().remove(0);
        let (deleted, ()) = both(result, expected)?;
        if let Some(id) = version_id {
            let was_marker = self.model.delete_version(name, id).is_some_and(|version| version.object.is_none());
            assert_eq!((deleted.version_id, deleted.is_delete_marker), (version_id, was_marker));
        } else {
            assert_eq!(deleted.is_delete_marker, self.model.versioning != Versioning::Unversioned);
            self.model.delete(name, deleted.version_id);
        }
        Some(())
    }

    /// Completes an upload with those of its parts whose bits are set in `keep`.
    async fn complete(&mut self, index: usize, keep: u8) -> Option<()> {
        let (upload, open) = self.upload(index)?;
        let kept = (1..5).filter(|number| keep & (1 << (number - 1)) != 0);
        let parts: Vec<_> = kept.filter_map(|number| Some((number, *self.sequences.get(&(upload.upload_id, number))?))).collect();
        let etag = ETag { part_count: NonZero::new(parts.len() as u32)?.get(), ..md5(b"parts") };
        let digests = Digests { etag, checksum: None };
        let request = CompleteUpload { upload, parts: parts.clone(), digests, condition: WriteCondition::None };
        let (written, open) = both(self.world.store.complete_upload(Author::TEST, request).await, open)?;
        let upload = self.model.uploads.remove(open);
        // The store would accept the same completion again, which the model does not know.
        self.sequences.retain(|(id, _), _| *id != upload.id);
        let mut details = Details { tags: self.uploads[self.uploads.len() - 1 - index].1.clone(), parts: Vec::new() };
        let mut content = Content::default();
        for (number, _) in parts {
            details.parts.push(upload.parts[&number].content.length());
            content.append(upload.parts[&number].content.clone());
        }
        self.record_version(&upload.key, &written, Object { etag, content, content_type: None, completion: None }, details);
        Some(())
    }

    async fn list_objects(&self, scope: &ListScope) {
        let mut after = None;
        loop {
            let page = self.world.store.list_objects(ListObjects { scope: scope.clone(), after: after.clone() }).await.unwrap();
            compare(&page, self.model.list_objects(scope, after.as_ref()), |ListedObject { key, version }, name, _| {
                let object = self.model.current(name).unwrap();
                assert_eq!((key.as_str(), version.length, version.etag), (name, object.content.length(), object.etag));
            });
            after = Some(match page.next_after() {
                Some(ListEntry::Item(object)) => ListPosition::Key(object.key.to_string()),
                Some(ListEntry::Prefix(prefix)) => ListPosition::Prefix(prefix.clone()),
                None => return,
            });
        }
    }

    async fn list_versions(&self, scope: &ListScope) {
        let mut after = None;
        loop {
            let page = self.world.store.list_versions(ListVersions { scope: scope.clone(), after: after.clone() }).await.unwrap();
            compare(&page, self.model.list_versions(scope, after.as_ref()), |listed, name, row| {
                let version = self.model.versions(name).iter().rev().nth(row).unwrap();
                assert_eq!((listed.key.as_str(), listed.row.version_id(), listed.is_latest), (name, version.id, row == 0));
                let object = if let ListedRow::Version(row) = &listed.row { Some((row.length, row.etag)) } else { None };
                assert_eq!(object, version.object.as_ref().map(|object| (object.content.length(), object.etag)));
            });
            after = Some(match page.next_after() {
                Some(ListEntry::Item(version)) => VersionPosition::Version(version.key.clone(), version.row.version_id()),
                Some(ListEntry::Prefix(prefix)) => VersionPosition::Name(ListPosition::Prefix(prefix.clone())),
                None => return,
            });
        }
    }

    /// Also lists the parts of every upload.
    async fn list_uploads(&self, scope: &ListScope) {
        for (upload, open) in (0..).map_while(|index| self.upload(index)) {
            let listed = self.world.store.list_parts(ListParts { upload, after: 0, limit: 1_000 }).await;
            let Some((page, open)) = both(listed, open) else { continue };
            let expected =
                self.model.uploads[open].parts.iter().map(|(number, part)| (*number, part.content.length(), part.etag));
            assert_eq!(page.map(|part| (part.part_number, part.length, part.etag)).entries, expected.collect::<Vec<_>>());
        }
        let mut after = None;
        loop {
            let page = self.world.store.list_uploads(ListUploads { scope: scope.clone(), after: after.clone() }).await.unwrap();
            compare(&page, self.model.list_uploads(scope, after.as_ref()), |upload, name, row| {
                let expected = self.model.uploads_of(name).nth(row).unwrap();
                assert_eq!((upload.name.key.as_str(), upload.name.upload_id), (name, expected.id));
            });
            after = Some(match page.next_after() {
                Some(ListEntry::Item(upload)) => UploadPosition::Upload(upload.name.key.clone(), upload.name.upload_id),
                Some(ListEntry::Prefix(prefix)) => UploadPosition::Name(ListPosition::Prefix(prefix.clone())),
                None => return,
            });
        }
    }
}

proptest! {
    #![proptest_config(cairn_testkit::seeds::cases(cairn_testkit::seeds::size(100, 200)))]

    #[test]
    fn the_store_agrees_with_the_model(steps in prop::collection::vec(step(), 1..60)) {
        simulate(async {
            let world = World::new().await;
            let model = ReferenceBucket::default();
            let mut run = Run { world, model, details: BTreeMap::new(), uploads: Vec::new(), sequences: BTreeMap::new() };
            for step in &steps {
                run.apply(step).await;
                // Lets the background jobs run between the steps.
                tokio::time::sleep(std::time::Duration::from_millis(1)).await;
            }
        });
    }
}
