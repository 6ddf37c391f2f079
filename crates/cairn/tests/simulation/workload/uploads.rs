//! A client's multipart uploads.

use std::collections::BTreeMap;

use cairn_store::api::{
    Author, CompleteUpload, CopyPart, CreateUpload, Digests, FoundUploadPart, ObjectStore, StorageClass, StoreError,
    UploadAttributes, UploadName, UploadPart,
};
use rand::RngExt;

use super::{Client, KEYS, Reply, key, metadata, tag};
use crate::history::{Content, Number, ObjectName, PartNote, UploadNote, UploadState, WrittenVersion};

impl Client {
    /// Resumes an open upload or starts one, and runs a few operations on it.
    pub(super) async fn upload(&mut self, object_name: &ObjectName) {
        let left = {
            let mut history = self.handle.history.lock();
            let open: Vec<usize> = (0..history.uploads.len())
                .filter(|index| {
                    let upload = &history.uploads[*index];
                    upload.state == UploadState::Open && !upload.is_taken
                })
                .collect();
            let left = (!open.is_empty() && self.random.random_bool(0.7)).then(|| open[self.random.random_range(0..open.len())]);
            if let Some(index) = left {
                history.uploads[index].is_taken = true;
            }
            left
        };
        let index = match left {
            Some(index) => index,
            None => match self.begin_upload(object_name).await {
                Some(index) => index,
                None => return,
            },
        };
        for _ in 0..self.random.random_range(1..5) {
            let goes_on = match self.random.random_range(0..12) {
                0..6 => self.put_part(index).await,
                6 | 7 => self.copy_part(index).await,
                8 => {
                    self.handle.check_parts(index).await;
                    true
                }
                9 | 10 => self.complete(index).await,
                _ => self.abort(index).await,
            };
            if !goes_on {
                break;
            }
        }
        self.handle.history.lock().uploads[index].is_taken = false;
    }

    async fn begin_upload(&mut self, object_name: &ObjectName) -> Option<usize> {
        let number = self.handle.history.lock().number();
        let bucket = self.handle.bucket(object_name);
        let metadata = metadata(number);
        let initiator = self.handle.account;
        let request = CreateUpload {
            bucket,
            key: key(object_name),
            initiator,
            attributes: UploadAttributes {
                metadata,
                tags: Vec::new(),
                checksum: None,
                lock: None,
                storage_class: StorageClass::Standard,
            },
        };
        let store = self.handle.store.clone();
        let Reply::TestResponse(upload_id) = self.change(store.create_upload(Author::TEST, request)).await else { return None };
        let name = UploadName { bucket, key: key(object_name), upload_id };
        let mut history = self.handle.history.lock();
        let state = UploadState::Open;
        history.uploads.push(UploadNote {
            object_name: object_name.clone(),
            name,
            number,
            parts: BTreeMap::new(),
            state,
            is_taken: true,
        });
        Some(history.uploads.len() - 1)
    }

    /// Records the call of a part upload, and returns its write number and content.
    fn begin_part(&self, index: usize, part_number: u32, content: impl FnOnce(Number) -> Content) -> (Number, Content) {
        let mut history = self.handle.history.lock();
        let number = history.number();
        let content = content(number);
        let length = content.length();
        history.made.insert(number, WrittenVersion { object: Some((content.clone(), tag(number))), version_id: None });
        let parts = history.uploads[index].parts.entry(part_number).or_default();
        parts.push(PartNote { number, length, is_acknowledged: false });
        (number, content)
    }

    fn end_part(&self, index: usize, part_number: u32, number: Number, reply: &Reply<FoundUploadPart>) -> bool {
        let mut history = self.handle.history.lock();
        let parts = history.uploads[index].parts.entry(part_number).or_default();
        match reply {
            Reply::TestResponse(_) => {
                parts.retain(|part| part.number == number);
                if let Some(part) = parts.first_mut() {
                    part.is_acknowledged = true;
                }
                history.count("part");
                true
            }
            Reply::Refused(StoreError::NoSuchUpload) => {
                let message = format!("an upload is gone: {:?}", history.uploads[index]);
                history.violation(message);
                false
            }
            Reply::Refused(_) => {
                parts.retain(|part| part.number != number);
                true
            }
            Reply::NoResponse => true,
        }
    }

    async fn put_part(&mut self, index: usize) -> bool {
        let part_number = self.random.random_range(1..6);
        let length = self.length().max(1);
        let (number, content) = self.begin_part(index, part_number, |number| Content::new(number, length));
        let mut body = self.body(&content);
        let upload = self.handle.history.lock().uploads[index].name.clone();
        let store = self.handle.store.clone();
        let reply = self.change(store.upload_part(Author::TEST, UploadPart { upload, part_number }, &mut body)).await;
        self.end_part(index, part_number, number, &reply)
    }

    async fn copy_part(&mut self, index: usize) -> bool {
        let from = ObjectName { is_versioned: self.random.random_bool(0.4), key: KEYS[self.random.random_range(0..KEYS.len())] };
        if !self.handle.history.lock().has_capacity(&from) {
            return true;
        }
        let Some((head, _, source)) = self.handle.head(&from).await else { return true };
        if head.length == 0 {
            return true;
        }
        let start = self.random.random_range(0..source.length());
        let end = self.random.random_range(start..source.length()) + 1;
        let part_number = self.random.random_range(1..6);
        let (number, _) = self.begin_part(index, part_number, |_| source.slice(start..end));
        let request = CopyPart {
            upload: self.handle.history.lock().uploads[index].name.clone(),
            part_number,
            source: self.source(&from, &head),
            range: start as u64..end as u64,
            digests: Digests { etag: tag(number), checksum: None },
        };
        let store = self.handle.store.clone();
        let reply = self.change(store.copy_part(Author::TEST, request)).await;
        self.end_part(index, part_number, number, &reply)
    }

    async fn complete(&mut self, index: usize) -> bool {
        let Some(mut parts) = self.handle.check_parts(index).await else { return false };
        if parts.len() > 1 && self.random.random_bool(0.2) {
            parts.remove(self.random.random_range(0..parts.len()));
        }
        if parts.is_empty() {
            return true;
        }
        let note = self.handle.history.lock().uploads[index].clone();
        if !self.handle.history.lock().has_capacity(&note.object_name) {
            return true;
        }
        let (condition, requested) = self.condition(&note.object_name).await;
        let mut etag = tag(note.number);
        etag.part_count = u32::try_from(parts.len()).unwrap_or(1);
        let content = Content(parts.iter().flat_map(|(_, content)| content.0.clone()).collect());
        let request = CompleteUpload {
            upload: note.name.clone(),
            parts: parts.iter().map(|(part, _)| (part.part_number, part.sequence)).collect(),
            digests: Digests { etag, checksum: None },
            condition: requested,
        };
        self.begin(&note.object_name, note.number, content, etag, condition);
        // The state stays unknown if the process dies before it responds.
        self.handle.history.lock().uploads[index].state = UploadState::Unknown;
        let store = self.handle.store.clone();
        let reply = self.change(store.complete_upload(Author::TEST, request)).await;
        if matches!(reply, Reply::Refused(_)) {
            self.handle.history.lock().uploads[index].state = UploadState::Open;
        }
        self.end(&note.object_name, note.number, condition, reply);
        self.handle.history.lock().uploads[index].state == UploadState::Open
    }

    async fn abort(&mut self, index: usize) -> bool {
        let name = {
            let mut history = self.handle.history.lock();
            history.uploads[index].state = UploadState::Unknown;
            history.uploads[index].name.clone()
        };
        let store = self.handle.store.clone();
        let state = match self.change(store.abort_upload(Author::TEST, name)).await {
            Reply::TestResponse(()) => UploadState::Aborted,
            Reply::Refused(_) => UploadState::Open,
            Reply::NoResponse => UploadState::Unknown,
        };
        self.handle.history.lock().uploads[index].state = state;
        false
    }
}
