//! The simulated clients: their requests, and how they record the responses.

mod uploads;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_store::Store;
use cairn_store::api::{
    Author, CopyObject, DeleteTarget, DeleteVersion, FoundUploadPart, GetObject, ListEntry, ListObjects, ListParts, ListPosition,
    ListScope, ListVersions, ListedRow, ObjectContent, ObjectHead, ObjectStore, PutObject, SourceVersion, StorageClass,
    StoreError, StoreResult, UploadState as Found, WriteCondition,
};
use cairn_testkit::sim_disk::SimDisk;
use cairn_types::{AccountId, BucketId, ETag, ObjectKey, ObjectMetadata, VersionId};
use futures::StreamExt;
use parking_lot::Mutex;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use crate::body::Body;
use crate::history::{Condition, Content, Event, History, Number, ObjectName, UploadState, WrittenVersion};

/// Sorted by bytes.
pub const KEYS: [&str; 6] = ["a", "a/", "a/b", "b", "b/c/d", "\u{e9}"];

/// The largest body that is stored inline in the catalog.
pub const INLINE_MAX: usize = 1024;

/// The clients' handle to the store.
#[derive(Clone)]
pub struct StoreHandle {
    pub store: Arc<Store>,
    pub account: AccountId,
    pub plain: BucketId,
    pub versioned: BucketId,
    pub history: Arc<Mutex<History>>,
    /// Tells whether the process is still alive. A response after its death never reaches the client.
    pub disk: SimDisk,
}

/// A request's outcome as the client sees it.
enum Reply<T> {
    TestResponse(T),
    /// The request failed and changed nothing.
    Refused(StoreError),
    /// There was no response, or it reported an unknown outcome.
    NoResponse,
}

impl StoreHandle {
    fn bucket(&self, object_name: &ObjectName) -> BucketId {
        if object_name.is_versioned { self.versioned } else { self.plain }
    }

    fn classify<T>(&self, response: StoreResult<T>) -> Reply<T> {
        if !self.disk.is_alive() {
            return Reply::NoResponse;
        }
        match response {
            Ok(response) => Reply::TestResponse(response),
            Err(StoreError::OutcomeUnknown(_)) => Reply::NoResponse,
            Err(
                error @ (StoreError::Corrupt(_) | StoreError::Internal(_) | StoreError::NoSuchBucket | StoreError::QuotaExceeded),
            ) => {
                self.history.lock().violation(format!("unexpected error: {error}"));
                Reply::NoResponse
            }
            Err(error) => {
                self.history.lock().trace(&error.to_string());
                Reply::Refused(error)
            }
        }
    }

    /// Identifies the write that created an object. Records a violation if the object differs from what was written.
    fn identify(&self, head: &ObjectHead) -> Option<(Number, Content)> {
        let mut history = self.history.lock();
        let value = head.metadata.user.iter().find(|(name, _)| name.as_ref() == b"number").map(|(_, value)| value);
        let number = value.and_then(|value| std::str::from_utf8(value).ok()?.parse::<Number>().ok());
        let made = number.and_then(|number| history.made.get_mut(&number));
        let found = made.and_then(|made| {
            let (content, etag) = made.object.clone()?;
            let is_right = *made.version_id.get_or_insert(head.version_id) == head.version_id
                && head.length == content.length() as u64
                && head.etag == etag;
            is_right.then_some(content)
        });
        if found.is_none() {
            history.violation(format!("read an object that was never written: {head:?}"));
        }
        number.zip(found)
    }

    /// Reads an object or a version, whole or a range. Returns whether the store responded.
    pub async fn get(
        &self,
        object_name: &ObjectName,
        version: Option<(Number, VersionId)>,
        random: &mut ChaCha8Rng,
        whole: bool,
    ) -> bool {
        let begin = self.history.lock().tick();
        let request = GetObject {
            bucket: self.bucket(object_name),
            key: key(object_name),
            version_id: version.map(|(_, id)| id),
            part_number: None,
        };
        let absent = version.map_or(Event::SawCurrent(None), |(number, _)| Event::SawVersion(number, false));
        let opened = match self.classify(self.store.get_object(request).await) {
            Reply::TestResponse(opened) => opened,
            Reply::Refused(StoreError::NoSuchKey | StoreError::NoSuchVersion) => {
                self.history.lock().saw(object_name, begin, absent);
                return true;
            }
            Reply::Refused(StoreError::IsDeleteMarker { .. }) => {
                let event = version.map_or(absent, |(number, _)| Event::SawVersion(number, true));
                self.history.lock().saw(object_name, begin, event);
                return true;
            }
            Reply::Refused(_) | Reply::NoResponse => return false,
        };
        let Some((number, content)) = self.identify(&opened.head) else { return true };
        let event = match version {
            Some((expected, _)) if expected != number => {
                self.history.lock().violation(format!("{number} was read by the version id of {expected}"));
                return true;
            }
            Some(_) => Event::SawVersion(number, true),
            None => Event::SawCurrent(Some(number)),
        };
        {
            let mut history = self.history.lock();
            history.saw(object_name, begin, event);
            history.count("get");
        }
        let length = content.length();
        let range = if whole || length == 0 || random.random_bool(0.4) {
            0..length
        } else {
            let from = random.random_range(0..length);
            from..random.random_range(from..length) + 1
        };
        if !whole && random.random_bool(0.2) {
            tokio::time::sleep(Duration::from_millis(random.random_range(0..3000))).await;
        }
        let expected = content.bytes().slice(range.clone());
        let began = self.history.lock().tick();
        let stored = range.start as u64..range.end as u64;
        let mut seen = 0;
        let mut stream = match opened.content {
            ObjectContent::Inline(bytes) => futures::stream::iter([Ok(bytes.slice(range))]).boxed(),
            content => content.stream(stored),
        };
        while let Some(piece) = stream.next().await {
            match self.classify(piece) {
                Reply::TestResponse(bytes) => {
                    if expected.get(seen..seen + bytes.len()) != Some(bytes.as_ref()) {
                        let message = format!("{} bytes of {number} are not what was written, from {seen} on", bytes.len());
                        self.history.lock().violation(message);
                        return true;
                    }
                    seen += bytes.len();
                }
                Reply::Refused(StoreError::NoSuchVersion) => {
                    self.history.lock().saw(object_name, began, Event::SawVersion(number, false));
                    return true;
                }
                Reply::Refused(_) | Reply::NoResponse => return false,
            }
        }
        if seen != expected.len() && self.disk.is_alive() {
            let message = format!("{seen} bytes of {number} were read, {} asked for", expected.len());
            self.history.lock().violation(message);
        }
        true
    }

    async fn head(&self, object_name: &ObjectName) -> Option<(ObjectHead, Number, Content)> {
        let begin = self.history.lock().tick();
        let request = GetObject { bucket: self.bucket(object_name), key: key(object_name), version_id: None, part_number: None };
        let head = match self.classify(self.store.head_object(request).await) {
            Reply::TestResponse(head) => head,
            Reply::Refused(StoreError::NoSuchKey | StoreError::IsDeleteMarker { .. }) => {
                self.history.lock().saw(object_name, begin, Event::SawCurrent(None));
                return None;
            }
            Reply::Refused(_) | Reply::NoResponse => return None,
        };
        let (number, content) = self.identify(&head)?;
        self.history.lock().saw(object_name, begin, Event::SawCurrent(Some(number)));
        Some((head, number, content))
    }

    /// Lists a bucket page by page. Returns whether the listing completed.
    pub async fn list(&self, is_versioned: bool, limit: u32) -> bool {
        let bucket = if is_versioned { self.versioned } else { self.plain };
        let mut after: Option<String> = None;
        loop {
            let begin = self.history.lock().tick();
            let position = after.clone().map(ListPosition::Key);
            let request =
                ListObjects { scope: ListScope { bucket, prefix: String::new(), delimiter: None, limit }, after: position };
            let Reply::TestResponse(page) = self.classify(self.store.list_objects(request).await) else { return false };
            let mut history = self.history.lock();
            history.count("list");
            let mut shown = Vec::new();
            for entry in &page.entries {
                let ListEntry::Item(object) = entry else {
                    history.violation(format!("a flat listing shows {entry:?}"));
                    return true;
                };
                shown.push((object.key.as_str().to_owned(), (object.version.etag, object.version.length)));
            }
            let begins_behind = after.as_ref().is_none_or(|after| shown.first().is_none_or(|(key, _)| key > after));
            if !begins_behind || !shown.is_sorted_by(|one, two| one.0 < two.0) || shown.len() > limit as usize {
                history.violation(format!("a listing after {after:?} with limit {limit} is out of order: {shown:?}"));
            }
            if let Some((stranger, _)) = shown.iter().find(|(key, _)| !KEYS.contains(&key.as_str())) {
                history.violation(format!("the key {stranger:?} was never written"));
            }
            let last = if page.is_truncated { shown.last().map(|(key, _)| key.clone()) } else { None };
            for key in KEYS {
                let is_covered =
                    after.as_deref().is_none_or(|after| key > after) && last.as_deref().is_none_or(|last| key <= last);
                let object_name = ObjectName { is_versioned, key };
                if is_covered && history.has_capacity(&object_name) {
                    let found = shown.iter().find(|(shown, _)| shown == key).map(|(_, object)| *object);
                    history.saw(&object_name, begin, Event::SawShown(found));
                }
            }
            if !page.is_truncated {
                return true;
            }
            let Some(last) = last else {
                history.violation("an empty page says that more follow".to_owned());
                return true;
            };
            after = Some(last);
        }
    }

    /// Lists all versions of a bucket in one page. Returns whether the store responded.
    pub async fn list_versions(&self, is_versioned: bool) -> bool {
        let bucket = if is_versioned { self.versioned } else { self.plain };
        let begin = self.history.lock().tick();
        let request =
            ListVersions { scope: ListScope { bucket, prefix: String::new(), delimiter: None, limit: 5000 }, after: None };
        let Reply::TestResponse(page) = self.classify(self.store.list_versions(request).await) else { return false };
        let mut history = self.history.lock();
        history.count("list versions");
        let mut all: Vec<(&str, Vec<_>)> = KEYS.map(|key| (key, Vec::new())).into();
        for entry in &page.entries {
            let ListEntry::Item(version) = entry else { continue };
            let Some((_, versions)) = all.iter_mut().find(|(key, _)| *key == version.key.as_str()) else {
                history.violation(format!("the key {:?} was never written", version.key));
                return true;
            };
            if version.is_latest != versions.is_empty() {
                history.violation(format!("is_latest is wrong: {version:?}"));
            }
            versions.push(if let ListedRow::Version(row) = &version.row { Some((row.etag, row.length)) } else { None });
        }
        for (key, versions) in all {
            let object_name = ObjectName { is_versioned, key };
            if history.has_capacity(&object_name) {
                history.saw(&object_name, begin, Event::SawAll(versions));
            }
        }
        true
    }

    /// Checks an upload's parts against the history. Returns the parts and their contents if the upload is open.
    async fn check_parts(&self, index: usize) -> Option<Vec<(FoundUploadPart, Content)>> {
        let note = self.history.lock().uploads[index].clone();
        let (found, is_listed) = if note.number.is_multiple_of(2) {
            let request = ListParts { upload: note.name.clone(), after: 0, limit: 1000 };
            (self.classify(self.store.list_parts(request).await), true)
        } else {
            let state = self.store.upload_for_completion(note.name.clone()).await;
            let page = state.map(|state| match state {
                Found::Open(_, parts) => Some(cairn_store::api::Page { entries: parts, is_truncated: false }),
                Found::Completed(_) => None,
            });
            match self.classify(page) {
                Reply::TestResponse(Some(page)) => (Reply::TestResponse(page), false),
                Reply::TestResponse(None) => (Reply::Refused(StoreError::NoSuchUpload), false),
                Reply::Refused(error) => (Reply::Refused(error), false),
                Reply::NoResponse => (Reply::NoResponse, false),
            }
        };
        let mut history = self.history.lock();
        let parts = match found {
            Reply::TestResponse(page) => page.entries,
            Reply::Refused(StoreError::NoSuchUpload) => {
                if note.state == UploadState::Open {
                    history.violation(format!("an upload is gone: {note:?}, listed: {is_listed}"));
                }
                return None;
            }
            Reply::Refused(_) | Reply::NoResponse => return None,
        };
        if note.state == UploadState::Aborted {
            history.violation(format!("an aborted upload is there: {note:?}"));
            return None;
        }
        let mut all = Vec::new();
        for part in &parts {
            let may_be = note.parts.get(&part.part_number).into_iter().flatten();
            let is = may_be.clone().find(|known| part.etag == tag(known.number) && part.length == known.length as u64);
            let Some(known) = is else {
                history.violation(format!("{part:?} of {note:?} was never written"));
                return None;
            };
            all.push((part.clone(), history.made[&known.number].object.clone()?.0));
        }
        let is_there = |number: &u32| parts.iter().any(|part| part.part_number == *number);
        let lost = note.parts.iter().find(|(number, may_be)| may_be.iter().any(|part| part.is_acknowledged) && !is_there(number));
        if let Some(lost) = lost {
            history.violation(format!("an acknowledged part is lost: {lost:?} of {note:?}"));
            return None;
        }
        Some(all)
    }

    /// Reads and lists everything. Fails with the number of requests that got no response.
    pub async fn check_all(&self, random: &mut ChaCha8Rng) -> Result<(), u64> {
        let mut unanswered = 0;
        for is_versioned in [false, true] {
            unanswered += u64::from(!self.list(is_versioned, 1000).await);
            unanswered += u64::from(!self.list_versions(is_versioned).await);
            for key in KEYS {
                let object_name = ObjectName { is_versioned, key };
                unanswered += u64::from(!self.get(&object_name, None, random, true).await);
                if is_versioned {
                    let versions = self.history.lock().versions_of(&object_name);
                    for version in versions.into_iter().rev().take(12) {
                        unanswered += u64::from(!self.get(&object_name, Some(version), random, true).await);
                    }
                }
            }
        }
        let uploads = self.history.lock().uploads.len();
        for upload in 0..uploads {
            self.check_parts(upload).await;
        }
        if unanswered == 0 { Ok(()) } else { Err(unanswered) }
    }
}

/// One of several concurrent clients.
pub struct Client {
    pub handle: StoreHandle,
    pub random: ChaCha8Rng,
    pub operations_max: u32,
    /// The client disconnects early in one of this many operations.
    pub patience: u32,
}

impl Client {
    pub async fn run(mut self) {
        for _ in 0..self.operations_max {
            if !self.handle.disk.is_alive() {
                return;
            }
            let is_versioned = self.random.random_bool(0.4);
            let key = KEYS[self.random.random_range(0..KEYS.len())];
            let object_name = ObjectName { is_versioned, key };
            if self.handle.history.lock().has_capacity(&object_name) {
                self.one(&object_name).await;
            }
            if self.random.random_bool(0.4) {
                tokio::time::sleep(Duration::from_millis(self.random.random_range(0..60))).await;
            }
        }
    }

    async fn one(&mut self, object_name: &ObjectName) {
        match self.random.random_range(0..24) {
            0..7 => self.put(object_name).await,
            7..11 => {
                self.handle.get(object_name, None, &mut self.random, false).await;
            }
            11 | 12 if object_name.is_versioned => {
                if let Some(version) = self.version(object_name) {
                    self.handle.get(object_name, Some(version), &mut self.random, false).await;
                }
            }
            11..13 => {
                self.handle.head(object_name).await;
            }
            13 | 14 => self.delete(object_name).await,
            15 if object_name.is_versioned => self.remove(object_name).await,
            15 | 16 => self.copy(object_name).await,
            17 | 18 => {
                let limit = self.random.random_range(1..8);
                self.handle.list(object_name.is_versioned, limit).await;
            }
            19 => {
                self.handle.list_versions(object_name.is_versioned).await;
            }
            _ => self.upload(object_name).await,
        }
    }

    /// Sends a mutation. The client may disconnect before the response.
    async fn change<T>(&mut self, request: impl Future<Output = StoreResult<T>>) -> Reply<T> {
        if self.random.random_range(0..self.patience) == 0 {
            let patience = Duration::from_micros(self.random.random_range(0..40_000));
            return match tokio::time::timeout(patience, request).await {
                Ok(response) => self.handle.classify(response),
                Err(_) => Reply::NoResponse,
            };
        }
        self.handle.classify(request.await)
    }

    fn length(&mut self) -> usize {
        match self.random.random_range(0..10) {
            0 => 0,
            1..4 => self.random.random_range(1..=INLINE_MAX),
            4..8 => self.random.random_range(INLINE_MAX..20_000),
            _ => self.random.random_range(20_000..120_000),
        }
    }

    fn body(&mut self, content: &Content) -> Body {
        let bytes = content.bytes();
        let fails = self.random.random_bool(0.04);
        Body {
            length: bytes.len() as u64,
            piece: self.random.random_range(500..40_000),
            etag: tag(content.0[0].number),
            bytes,
            fails,
        }
    }

    fn version(&mut self, object_name: &ObjectName) -> Option<(Number, VersionId)> {
        let versions = self.handle.history.lock().versions_of(object_name);
        (!versions.is_empty()).then(|| versions[self.random.random_range(0..versions.len())])
    }

    async fn condition(&mut self, object_name: &ObjectName) -> (Condition, WriteCondition) {
        match self.random.random_range(0..10) {
            0..2 => (Condition::Absent, WriteCondition::Absent),
            2 => match self.handle.head(object_name).await {
                Some((head, ..)) => (Condition::Matches(head.etag), WriteCondition::Matches(vec![head.etag])),
                None => (Condition::None, WriteCondition::None),
            },
            _ => (Condition::None, WriteCondition::None),
        }
    }

    /// Records the call of a write.
    fn begin(&self, object_name: &ObjectName, number: Number, content: Content, etag: ETag, condition: Condition) {
        let mut history = self.handle.history.lock();
        history.made.insert(number, WrittenVersion { object: Some((content, etag)), version_id: None });
        history.begin(object_name, number, Event::Put(condition));
    }

    /// Records the outcome of a write.
    fn end(&self, object_name: &ObjectName, number: Number, condition: Condition, reply: Reply<cairn_store::api::Written>) {
        let mut history = self.handle.history.lock();
        match reply {
            Reply::TestResponse(written) => {
                if let Some(made) = history.made.get_mut(&number) {
                    made.version_id = Some(written.version_id);
                }
                history.count("write");
                history.end(object_name, number, Some(Event::Put(condition)));
            }
            Reply::Refused(StoreError::PreconditionFailed) => {
                let event = match condition {
                    Condition::Matches(etag) => Event::SawOther(etag),
                    Condition::Absent | Condition::None => Event::SawSome,
                };
                history.end(object_name, number, Some(event));
            }
            Reply::Refused(StoreError::NoSuchKey) => history.end(object_name, number, Some(Event::SawCurrent(None))),
            Reply::Refused(_) => history.end(object_name, number, None),
            Reply::NoResponse => {}
        }
    }

    async fn put(&mut self, object_name: &ObjectName) {
        let (condition, requested) = self.condition(object_name).await;
        let number = self.handle.history.lock().number();
        let content = Content::new(number, self.length());
        let mut body = self.body(&content);
        let bucket = self.handle.bucket(object_name);
        let request = PutObject {
            event: cairn_types::records::Event::Put,
            bucket,
            key: key(object_name),
            metadata: metadata(number),
            tags: Vec::new(),
            condition: requested,
            lock: None,
            storage_class: StorageClass::Standard,
        };
        self.begin(object_name, number, content, body.etag, condition);
        let store = self.handle.store.clone();
        let reply = self.change(store.put_object(Author::TEST, request, &mut body)).await;
        self.end(object_name, number, condition, reply);
    }

    async fn copy(&mut self, object_name: &ObjectName) {
        let from = ObjectName { is_versioned: self.random.random_bool(0.4), key: KEYS[self.random.random_range(0..KEYS.len())] };
        if !self.handle.history.lock().has_capacity(&from) {
            return;
        }
        let Some((head, _, content)) = self.handle.head(&from).await else { return };
        let (condition, requested) = self.condition(object_name).await;
        let number = self.handle.history.lock().number();
        let request = CopyObject {
            source: self.source(&from, &head),
            etag: head.etag,
            length: head.length,
            bucket: self.handle.bucket(object_name),
            key: key(object_name),
            metadata: metadata(number),
            tags: Vec::new(),
            checksum: None,
            condition: requested,
            lock: None,
            storage_class: StorageClass::Standard,
        };
        self.begin(object_name, number, content, head.etag, condition);
        let store = self.handle.store.clone();
        let reply = self.change(store.copy_object(Author::TEST, request)).await;
        self.end(object_name, number, condition, reply);
    }

    fn source(&self, from: &ObjectName, head: &ObjectHead) -> SourceVersion {
        SourceVersion { bucket: self.handle.bucket(from), key: key(from), version_id: head.version_id, sequence: head.sequence }
    }

    async fn delete(&mut self, object_name: &ObjectName) {
        let number = {
            let mut history = self.handle.history.lock();
            let number = history.number();
            history.made.insert(number, WrittenVersion { object: None, version_id: None });
            history.begin(object_name, number, Event::Delete);
            number
        };
        let target =
            DeleteTarget { key: key(object_name), version_id: None, condition: WriteCondition::None, bypasses_governance: false };
        let request = DeleteVersion { bucket: self.handle.bucket(object_name), target };
        let store = self.handle.store.clone();
        let reply = self.change(store.delete_object(Author::TEST, request)).await;
        let mut history = self.handle.history.lock();
        match reply {
            Reply::TestResponse(deleted) => {
                if let Some(made) = history.made.get_mut(&number) {
                    made.version_id = deleted.version_id;
                }
                history.count("delete");
                history.end(object_name, number, Some(Event::Delete));
            }
            Reply::Refused(_) => history.end(object_name, number, None),
            Reply::NoResponse => {}
        }
    }

    async fn remove(&mut self, object_name: &ObjectName) {
        let Some((gone, id)) = self.version(object_name) else { return };
        let number = {
            let mut history = self.handle.history.lock();
            let number = history.number();
            history.begin(object_name, number, Event::Remove(gone));
            number
        };
        let target = DeleteTarget {
            key: key(object_name),
            version_id: Some(id),
            condition: WriteCondition::None,
            bypasses_governance: false,
        };
        let store = self.handle.store.clone();
        let reply = self
            .change(store.delete_object(Author::TEST, DeleteVersion { bucket: self.handle.bucket(object_name), target }))
            .await;
        let mut history = self.handle.history.lock();
        match reply {
            Reply::TestResponse(_) => {
                history.count("remove");
                history.end(object_name, number, Some(Event::Remove(gone)));
            }
            Reply::Refused(_) => history.end(object_name, number, None),
            Reply::NoResponse => {}
        }
    }
}

fn key(object_name: &ObjectName) -> ObjectKey {
    object_name.key.parse().unwrap()
}

/// The ETag of a write.
pub fn tag(number: Number) -> ETag {
    ETag::of_bytes((u128::from(number) << 64 | 0x0ca1).to_le_bytes())
}

fn metadata(number: Number) -> ObjectMetadata {
    let user = vec![(Bytes::from_static(b"number"), Bytes::from(number.to_string()))];
    ObjectMetadata { user, ..ObjectMetadata::default() }
}
