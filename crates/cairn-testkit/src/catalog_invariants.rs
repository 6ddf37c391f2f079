//! Checks the invariants between the rows of the catalog.
//!
//! It reads the tables through their keys and records only. It shares no logic with the code that wrote them, so it detects that
//! code's counting errors.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use cairn_catalog::embedded::keyvalue::Snapshot;
use cairn_catalog::state::tables;
use cairn_types::codec::Record;
use cairn_types::records::{
    AbandonedRecord, BlobRecord, Body, BucketRecord, CompletedRecord, Extent, InlineId, ManifestId, ManifestRecord,
    ObjectEncryptionRecord, PartRecord, Size, UploadRecord, UsageRecord, VersionRecord, VersionRow, Versioning, ZoneRecord,
    ZoneSet, encrypted_length,
};
use cairn_types::{BlobId, BucketId, Incarnation, VersionId, ZoneIndex};

/// Describes every violated invariant.
///
/// # Panics
/// If a row cannot be read or decoded.
pub fn violations(snapshot: &dyn Snapshot) -> Vec<String> {
    let mut checker = Checker::read(snapshot);
    checker.check_versions();
    checker.check_kept(snapshot);
    checker.check_uploads();
    checker.check_manifests();
    checker.check_inline();
    checker.check_blobs();
    checker.check_usage();
    checker.check_directory(snapshot);
    checker.violations
}

/// A key's rows: the current version, the others by sequence, and the pointer to a `null` version.
#[derive(Default)]
struct KeyRows {
    current: Option<VersionRow>,
    noncurrent: BTreeMap<u64, VersionRow>,
    null: Option<u64>,
}

#[derive(Default)]
struct Checker {
    violations: Vec<String>,
    buckets: BTreeMap<BucketId, BucketRecord>,
    usage: BTreeMap<BucketId, UsageRecord>,
    keys: BTreeMap<(BucketId, Vec<u8>), KeyRows>,
    uploads: BTreeMap<ManifestId, (BucketId, UploadRecord)>,
    parts: BTreeMap<ManifestId, BTreeMap<u32, PartRecord>>,
    manifests: BTreeMap<ManifestId, ManifestRecord>,
    abandoned: BTreeMap<ManifestId, Option<BucketId>>,
    blobs: BTreeMap<BlobId, BlobRecord>,
    incomplete: BTreeSet<Bytes>,
    pending_deletion: BTreeSet<Bytes>,
    inline: BTreeMap<InlineId, u64>,
    zones: [ZoneRecord; 3],
    sequence: u64,
    /// The usage recomputed from the rows.
    counted: BTreeMap<BucketId, UsageRecord>,
    blob_references: BTreeMap<BlobId, u64>,
    inline_references: BTreeMap<InlineId, u64>,
    manifest_references: BTreeMap<ManifestId, u64>,
}

fn rows(snapshot: &dyn Snapshot, table: cairn_catalog::embedded::keyvalue::Table) -> Vec<(Bytes, Bytes)> {
    snapshot.range(table, Bound::Unbounded, Bound::Unbounded).map(|row| row.expect("a row")).collect()
}

fn text_bytes(key: &[u8], version: &VersionRecord) -> u64 {
    key.len() as u64 + Size::attributes(&version.details.metadata, &version.details.tags)
}

fn number(value: &[u8]) -> u64 {
    u64::from_be_bytes(value.try_into().expect("a number"))
}

impl Checker {
    fn read(snapshot: &dyn Snapshot) -> Self {
        let mut checker = Self::default();
        for (key, value) in rows(snapshot, tables::BUCKETS) {
            checker.buckets.insert(BucketId(number(&key)), BucketRecord::decode(&value).expect("a bucket"));
        }
        for (key, value) in rows(snapshot, tables::USAGE) {
            checker.usage.insert(BucketId(number(&key)), UsageRecord::decode(&value).expect("usage"));
        }
        for (key, value) in rows(snapshot, tables::CURRENT) {
            let (bucket, name) = tables::read_current_key(&key).expect("a key");
            let row = VersionRow::decode(&value).expect("a version");
            checker.keys.entry((bucket, name.to_vec())).or_default().current = Some(row);
        }
        for (key, value) in rows(snapshot, tables::NONCURRENT) {
            let tables::NumberedKey { bucket, key: name, number: sequence } = tables::read_noncurrent_key(&key).expect("a key");
            let row = VersionRow::decode(&value).expect("a version");
            checker.keys.entry((bucket, name)).or_default().noncurrent.insert(sequence, row);
        }
        for (key, value) in rows(snapshot, tables::NULL_VERSIONS) {
            let (bucket, name) = tables::read_current_key(&key).expect("a key");
            checker.keys.entry((bucket, name.to_vec())).or_default().null = Some(number(&value));
        }
        for (key, value) in rows(snapshot, tables::UPLOADS) {
            let tables::NumberedKey { bucket, key: name, number: upload } = tables::read_upload_key(&key).expect("a key");
            let record = UploadRecord::decode(&value).expect("an upload");
            checker.counted.entry(bucket).or_default().text_bytes +=
                name.len() as u64 + Size::attributes(&record.attributes.metadata, &record.attributes.tags);
            checker.uploads.insert(ManifestId(upload), (bucket, record));
        }
        for (key, value) in rows(snapshot, tables::PARTS) {
            let (owner, part_number) = tables::read_part_key(&key).expect("a key");
            let part = PartRecord::decode(&value).expect("a part");
            checker.parts.entry(owner).or_default().insert(part_number, part);
        }
        for (key, value) in rows(snapshot, tables::MANIFESTS) {
            let manifest = ManifestRecord::decode(&value).expect("a manifest");
            checker.manifests.insert(tables::read_owner_key(&key).expect("a key"), manifest);
        }
        for (key, value) in rows(snapshot, tables::ABANDONED) {
            let (_, owner) = tables::read_due_key(&key).expect("a key");
            let abandoned = AbandonedRecord::decode(&value).expect("abandoned parts");
            if checker.abandoned.insert(owner, abandoned.bucket).is_some() {
                checker.violations.push(format!("{owner:?} is abandoned twice"));
            }
        }
        for (key, value) in rows(snapshot, tables::BLOBS) {
            checker.blobs.insert(tables::read_blob_key(&key).expect("a key"), BlobRecord::decode(&value).expect("a blob"));
        }
        checker.incomplete = rows(snapshot, tables::INCOMPLETE).into_iter().map(|(key, _)| key).collect();
        checker.pending_deletion = rows(snapshot, tables::PENDING_DELETION).into_iter().map(|(key, _)| key).collect();
        for (key, value) in rows(snapshot, tables::INLINE) {
            checker.inline.insert(InlineId(number(&key)), value.len() as u64);
        }
        for (key, value) in rows(snapshot, tables::ZONES) {
            checker.zones[usize::from(key[0])] = ZoneRecord::decode(&value).expect("a zone");
        }
        if let Some(row) = snapshot.get(tables::META, tables::META_SEQUENCE).expect("a row") {
            checker.sequence = number(&row);
        }
        checker
    }

    fn expect(&mut self, holds: bool, otherwise: impl FnOnce() -> String) {
        if !holds {
            self.violations.push(otherwise());
        }
    }

    fn count_extents(&mut self, extents: &[Extent]) {
        for extent in extents {
            match extent {
                Extent::Inline { id, length } => {
                    *self.inline_references.entry(*id).or_default() += 1;
                    let actual = self.inline.get(id).copied();
                    self.expect(actual == Some(*length), || {
                        format!("{id:?} is referenced with {length} bytes, but has {actual:?}")
                    });
                }
                Extent::Blob { id, offset, length } => {
                    *self.blob_references.entry(*id).or_default() += 1;
                    let blob = self.blobs.get(id).map(|blob| blob.content.length());
                    let within = blob.is_some_and(|blob| offset + length <= blob && *length > 0);
                    self.expect(within, || format!("{length} bytes at {offset} of {id:?} are referenced, but it has {blob:?}"));
                }
            }
        }
    }

    fn count_version(&mut self, version: &VersionRecord) {
        let length = version.summary.length;
        let is_encrypted = matches!(version.details.metadata.attributes.get::<ObjectEncryptionRecord>(), Ok(Some(_)));
        let stored = if is_encrypted { encrypted_length(length) } else { length };
        match &version.details.body {
            Body::Empty => self.expect(stored == 0, || format!("{version:?} is not empty")),
            Body::Inline(id) => self.count_extents(&[Extent::Inline { id: *id, length: stored }]),
            Body::Extents(extents) => {
                let sum: u64 = extents.iter().map(Extent::length).sum();
                self.expect(sum == stored, || format!("{version:?} has {sum} bytes"));
                self.count_extents(extents);
            }
            Body::Manifest { id, part_count } => {
                *self.manifest_references.entry(*id).or_default() += 1;
                let manifest = self.manifests.get(id).map(|manifest| (manifest.part_count(), manifest.length()));
                self.expect(manifest == Some((*part_count, length)), || format!("{version:?} has the manifest {manifest:?}"));
            }
        }
    }

    fn check_versions(&mut self) {
        let keys = std::mem::take(&mut self.keys);
        for ((bucket, name), rows) in &keys {
            let describe = || format!("{bucket:?} {:?}", String::from_utf8_lossy(name));
            let versioning = self.buckets.get(bucket).map(|bucket| bucket.versioning);
            self.expect(versioning.is_some(), || format!("{} is in no bucket", describe()));
            if versioning == Some(Versioning::Unversioned) {
                self.expect(rows.noncurrent.is_empty() && rows.null.is_none(), || format!("{} has other versions", describe()));
            }
            let mut counted = self.counted.get(bucket).copied().unwrap_or_default();
            let newest_other = rows.noncurrent.last_key_value();
            match &rows.current {
                Some(VersionRow::Version(version)) => {
                    let newest = newest_other.is_none_or(|(sequence, _)| *sequence < version.summary.sequence);
                    self.expect(newest, || format!("{}'s current version is not the newest", describe()));
                    self.expect(version.summary.sequence <= self.sequence, || format!("{} is from the future", describe()));
                    counted.objects += 1;
                    counted.text_bytes += text_bytes(name, version);
                    counted.object_bytes += version.summary.length;
                    self.count_version(version);
                }
                Some(VersionRow::Marker(_)) => {
                    self.violations.push(format!("{}'s current version is a delete marker", describe()));
                }
                None => self.expect(matches!(newest_other, Some((_, VersionRow::Marker(_)))), || {
                    format!("{} has no current version, and its newest is not a delete marker", describe())
                }),
            }
            let mut nulls = Vec::new();
            for (sequence, row) in &rows.noncurrent {
                let (own, id) = match row {
                    VersionRow::Version(version) => {
                        counted.noncurrent_versions += 1;
                        counted.text_bytes += text_bytes(name, version);
                        counted.noncurrent_bytes += version.summary.length;
                        self.count_version(version);
                        (version.summary.sequence, version.summary.id)
                    }
                    VersionRow::Marker(marker) => {
                        counted.delete_markers += 1;
                        counted.text_bytes += name.len() as u64;
                        (marker.sequence, marker.id)
                    }
                };
                self.expect(own == *sequence, || format!("{} has {own} under {sequence}", describe()));
                if id == VersionId::Null {
                    nulls.push(*sequence);
                }
            }
            self.expect(nulls.as_slice() == rows.null.as_slice(), || {
                format!("{} has the null versions {nulls:?}, and a pointer to {:?}", describe(), rows.null)
            });
            let current_is_null =
                matches!(&rows.current, Some(VersionRow::Version(version)) if version.summary.id == VersionId::Null);
            self.expect(!(current_is_null && rows.null.is_some()), || format!("{} has two null versions", describe()));
            self.counted.insert(*bucket, counted);
        }
    }

    /// V1: a kept version holds its references, has one row in the queue, and counts in its bucket's usage.
    fn check_kept(&mut self, snapshot: &dyn Snapshot) {
        let mut queue = BTreeSet::new();
        for (key, value) in rows(snapshot, tables::KEPT) {
            let name = tables::KeptKey::decode(&key).expect("a key");
            let row = VersionRow::decode(&value).expect("a version");
            queue.insert(name.in_queue());
            self.expect(self.buckets.contains_key(&name.bucket), || format!("{name:?} is in no bucket"));
            let kept = &mut self.counted.entry(name.bucket).or_default().kept;
            kept.versions += 1;
            kept.catalog_bytes += 256 + 2 * name.key.len() as u64;
            let sequence = match &row {
                VersionRow::Version(version) => {
                    kept.catalog_bytes += text_bytes(&[], version);
                    let is_inline = matches!(version.details.body, Body::Inline(_));
                    *(if is_inline { &mut kept.catalog_bytes } else { &mut kept.chunk_bytes }) += version.summary.length;
                    self.count_version(version);
                    version.summary.sequence
                }
                VersionRow::Marker(marker) => marker.sequence,
            };
            self.expect(sequence == name.sequence, || format!("{name:?} has the version {sequence}"));
        }
        let actual: BTreeSet<_> = rows(snapshot, tables::KEPT_QUEUE).into_iter().map(|(key, _)| key).collect();
        self.expect(actual == queue, || format!("the queue of kept versions is {actual:?}, not {queue:?}"));
    }

    fn check_uploads(&mut self) {
        let parts = std::mem::take(&mut self.parts);
        for (owner, (bucket, _)) in &self.uploads {
            self.counted.entry(*bucket).or_default().uploads += 1;
            if !self.buckets.contains_key(bucket) {
                self.violations.push(format!("the upload {owner:?} is in no bucket"));
            }
            if self.abandoned.contains_key(owner) || self.manifests.contains_key(owner) {
                self.violations.push(format!("{owner:?} is open but also abandoned or completed"));
            }
        }
        for (owner, owned) in &parts {
            for part in owned.values() {
                let sum: u64 = part.extents.iter().map(Extent::length).sum();
                // A part that is being reaped has already lost some extents.
                let stored = if part.salt.is_some() { encrypted_length(part.length) } else { part.length };
                let whole = sum == stored || self.abandoned.contains_key(owner);
                self.expect(whole, || format!("{part:?} of {owner:?} has {sum} bytes"));
                self.count_extents(&part.extents);
            }
            let upload = self.uploads.get(owner).map(|(bucket, _)| *bucket);
            let bucket = upload.or_else(|| self.abandoned.get(owner).copied().flatten());
            let known = upload.is_some() || self.abandoned.contains_key(owner) || self.manifests.contains_key(owner);
            self.expect(known, || format!("the parts of {owner:?} are orphaned"));
            if let Some(bucket) = bucket.filter(|bucket| self.buckets.contains_key(bucket)) {
                let counted = self.counted.entry(bucket).or_default();
                counted.parts += owned.len() as u64;
                counted.part_bytes += owned.values().map(|part| part.length).sum::<u64>();
            }
        }
        self.parts = parts;
    }

    fn check_manifests(&mut self) {
        for (id, manifest) in &self.manifests {
            let referenced = self.manifest_references.get(id).copied().unwrap_or(0);
            if manifest.references != referenced {
                self.violations.push(format!("{id:?} records {} references but has {referenced}", manifest.references));
            }
            if (referenced == 0) != self.abandoned.contains_key(id) {
                self.violations
                    .push(format!("{id:?} has {referenced} references, abandoned: {}", self.abandoned.contains_key(id)));
            }
            // An abandoned manifest loses its parts one by one.
            if referenced > 0 {
                let listed: Vec<_> = manifest.spans_from_ordinal(0).map(|span| (span.number, span.length)).collect();
                let actual: Vec<_> =
                    self.parts.get(id).into_iter().flatten().map(|(number, part)| (*number, part.length)).collect();
                if listed != actual {
                    self.violations.push(format!("{id:?} lists {listed:?}, {actual:?} are there"));
                }
            }
        }
    }

    fn check_inline(&mut self) {
        for (id, count) in &self.inline_references {
            if *count != 1 {
                self.violations.push(format!("{id:?} has {count} references"));
            }
        }
        for id in self.inline.keys() {
            if !self.inline_references.contains_key(id) {
                self.violations.push(format!("{id:?} is orphaned"));
            }
            if id.0 > self.sequence {
                self.violations.push(format!("{id:?} is from the future"));
            }
        }
    }

    fn check_blobs(&mut self) {
        let incarnations: [Incarnation; 3] = [0, 1, 2].map(|zone: usize| self.zones[zone].incarnation);
        let mut incomplete = BTreeSet::new();
        let mut pending_deletion = BTreeSet::new();
        for (id, blob) in &self.blobs {
            let referenced = self.blob_references.get(id).copied().unwrap_or(0);
            if blob.references != referenced || blob.pending_deletion.is_some() != (referenced == 0) {
                self.violations.push(format!("{id:?} has {referenced} references: {blob:?}"));
            }
            let missing = blob.content.missing(&incarnations);
            if let Some(state) = blob.pending_deletion {
                let position = cairn_catalog::PendingDeletionPosition { remaining: state.remaining, due: state.due, blob: *id };
                pending_deletion.insert(tables::pending_deletion_key(position));
                if state.remaining.is_empty() {
                    self.violations.push(format!("{id:?} is pending deletion in no zone"));
                }
                continue;
            }
            // A zone's lost copies are recorded only once the rebuild scan has passed the blob (B2).
            let ahead: ZoneSet = ZoneIndex::ALL
                .into_iter()
                .filter(|zone| self.zones[zone.get()].rebuild.as_ref().is_some_and(|cursor| cursor.next <= *id))
                .collect();
            if blob.indexed_missing.difference(ahead) != missing.difference(ahead) {
                self.violations.push(format!("{id:?} lacks {missing:?}, but records {:?}", blob.indexed_missing));
            }
            if !blob.indexed_missing.is_empty() {
                let position = cairn_catalog::IncompletePosition { missing: blob.indexed_missing, blob: *id };
                incomplete.insert(tables::incomplete_key(position));
            }
        }
        for id in self.blob_references.keys() {
            if !self.blobs.contains_key(id) {
                self.violations.push(format!("{id:?} is referenced but missing"));
            }
        }
        if incomplete != self.incomplete {
            self.violations.push(format!("the index of incomplete blobs is {:?}, not {incomplete:?}", self.incomplete));
        }
        if pending_deletion != self.pending_deletion {
            self.violations
                .push(format!("the queue of blobs pending deletion is {:?}, not {pending_deletion:?}", self.pending_deletion));
        }
    }

    fn check_usage(&mut self) {
        for bucket in self.buckets.keys() {
            let usage = self.usage.get(bucket).copied().unwrap_or_default();
            let counted = self.counted.get(bucket).copied().unwrap_or_default();
            // Rows from before format 4 are not counted.
            if usage != (UsageRecord { text_bytes: usage.text_bytes.min(counted.text_bytes), ..counted }) {
                self.violations.push(format!("{bucket:?} has {counted:?}, but records {usage:?}"));
            }
        }
        for bucket in self.usage.keys() {
            if !self.buckets.contains_key(bucket) {
                self.violations.push(format!("the usage of {bucket:?} is orphaned"));
            }
        }
    }

    fn check_directory(&mut self, snapshot: &dyn Snapshot) {
        let actual: BTreeMap<_, _> =
            rows(snapshot, tables::BUCKET_NAMES).into_iter().map(|(key, value)| (key, number(&value))).collect();
        let names = self.buckets.iter().map(|(id, bucket)| {
            let name = tables::bucket_name_key(bucket.tenant, bucket.name.as_str().as_bytes());
            (name, id.0, id.database() != 0)
        });
        // A bucket of an additional database has its name row only in the first database.
        let names = names.filter(|(name, id, is_apart)| !is_apart || actual.get(name) == Some(id));
        let names: BTreeMap<_, _> = names.map(|(name, id, _)| (name, id)).collect();
        for table in [tables::BUCKET_CONFIG, tables::BUCKET_TAGS, tables::BUCKET_CORS, tables::LIFECYCLE, tables::KEPT_GAPS] {
            for (key, _) in rows(snapshot, table) {
                let bucket = BucketId(number(&key[..8]));
                let is_there = self.buckets.contains_key(&bucket);
                self.expect(is_there, || format!("a setting of {bucket:?} is orphaned"));
            }
        }
        self.expect(names == actual, || format!("the buckets' names are {actual:?}, not {names:?}"));
        let completed: BTreeSet<_> = rows(snapshot, tables::COMPLETED)
            .into_iter()
            .map(|(key, value)| {
                CompletedRecord::decode(&value).expect("a completed upload");
                tables::read_owner_key(&key).expect("a key")
            })
            .collect();
        let due: BTreeSet<_> = rows(snapshot, tables::COMPLETED_DUE)
            .into_iter()
            .map(|(key, _)| tables::read_due_key(&key).expect("a key").1)
            .collect();
        self.expect(completed == due, || format!("{completed:?} are completed, but {due:?} are queued for expiry"));
    }
}
