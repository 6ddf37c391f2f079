//! The second half of a pass. It compares the copy with evidence that the copy did not use (I6).

use std::collections::HashMap;
use std::time::Duration;

use cairn_store::api::{GetObject, ListEntry, ListObjects, ListPosition, ListScope, ObjectStore as _, StoreError};
use cairn_types::records::{ImportCounts, ImportPhase, ImportedKeyRecord};
use cairn_types::{ETag, ObjectKey, VersionId};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::Import;
use super::key::{Known, count};
use super::source::{CurrentObject, SourceVersion};
use crate::{RemoteError, RemoteResult};

/// The prefix of a pass's position during the check. The rest of the position is the source's continuation token. The prefix
/// sorts after every key, so a gateway of release 0.3.0 finds no more keys and ends the pass.
pub const CHECKING: &str = "\u{10FFFF}\u{10FFFF}\u{10FFFF} check ";
const PAGE: u32 = 1000;
const LOOKUPS_AT_ONCE: usize = 16;

impl CurrentObject {
    /// Whether this object has the given length and ETag. The ETags are compared only if both are known and have the same part
    /// count, because ETags of different forms can differ for the same data.
    fn matches(&self, length: u64, etag: Option<ETag>) -> bool {
        self.length == length && self.etag.zip(etag).is_none_or(|(own, other)| own.part_count != other.part_count || own == other)
    }

    fn describes(&self, version: &SourceVersion) -> bool {
        !version.is_marker && self.matches(version.length, SourceVersion::parse_etag(&version.etag))
    }
}

impl Import {
    /// Checks one page of `ListObjectsV2`, and returns the token of the next.
    pub(super) async fn check_page(&self, token: &str, counts: &mut ImportCounts) -> RemoteResult<Option<String>> {
        let (listed, next) = self.source.current_objects("", Some(token).filter(|token| !token.is_empty()), PAGE).await?;
        self.check_identity(Duration::ZERO).await?;
        let scope = ListScope { bucket: self.bucket.id, prefix: String::new(), delimiter: None, limit: PAGE };
        let after = listed.iter().map(|object| object.key.as_str()).min().map(|first| ListPosition::Key(first.to_owned()));
        let mut local = HashMap::new();
        for entry in self.store.list_objects(ListObjects { scope, after }).await?.entries {
            if let ListEntry::Item(object) = entry {
                local.insert(object.key, (object.version.length, object.version.etag));
            }
        }
        let mut suspects = listed;
        suspects.retain(|object| !self.has_copy(object, local.get(&object.key).copied()));
        if !suspects.is_empty()
            && let Some(horizon) = self.pass_horizon().await?
        {
            suspects.retain(|object| object.last_modified <= Some(horizon));
        }
        let checks: Vec<_> = suspects.into_iter().map(|object| Box::pin(self.check_object(object))).collect();
        let mut checked = stream::iter(checks).buffer_unordered(LOOKUPS_AT_ONCE);
        while let Some(finding) = checked.try_next().await? {
            if let Some((known, is_imported)) = finding {
                count(counts, &known, is_imported);
            }
        }
        Ok(next)
    }

    fn has_copy(&self, object: &CurrentObject, local: Option<(u64, ETag)>) -> bool {
        let Some((length, etag)) = local else { return false };
        object.matches(length, if self.record.hides_etags { None } else { Some(etag) })
    }

    /// Handles a listed object that the bucket lacks. Either a client has changed the object, or this function imports or reports
    /// it. If the pass has not counted the key yet, returns the key and whether it was imported.
    async fn check_object(&self, object: CurrentObject) -> RemoteResult<Option<(Known, bool)>> {
        let request = GetObject { bucket: self.bucket.id, key: object.key.clone(), version_id: None, part_number: None };
        match self.store.head_object(request).await {
            Ok(head) if self.has_copy(&object, Some((head.length, head.etag))) => return Ok(None),
            Ok(_) | Err(StoreError::NoSuchKey | StoreError::IsDeleteMarker { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        // SeaweedFS lists an object that is also a directory under the directory's name.
        let alias = match object.key.as_str().strip_suffix('/') {
            Some(key) if object.length > 0 => key.parse().ok(),
            _ => None,
        };
        for key in [alias, Some(object.key.clone())].into_iter().flatten() {
            let mut known = self.known(key).await?;
            if known.record.as_ref().is_some_and(has_finding) {
                return Ok(None);
            }
            match self.confirmed_lookup(&known).await {
                Ok(versions) if !self.is_explained(&object, &known.key, &versions).await? => continue,
                Ok(versions) => known.versions = Some(versions),
                // The import below reports the cause.
                Err(_) => {}
            }
            if self.is_unchanged(&known) && known.versions.is_some() {
                return Ok(None);
            }
            // The first half of the pass has counted every unverified key that had a record. Do not count such a key twice.
            let is_new = known.record.is_none();
            let (mut known, is_imported) = self.import_or_report(known).await?;
            if let Some(record) = &mut known.record {
                record.is_unverified &= is_new;
            }
            return Ok(Some((known, is_imported)));
        }
        // Before the switch, the object may just have been written or deleted.
        if self.record.phase == ImportPhase::Copying && self.is_outdated(&object).await? {
            return Ok(None);
        }
        let finding = format!("ListObjectsV2 shows it with {} bytes, but the source's list of versions does not", object.length);
        let mut known = self.known(object.key).await?;
        self.record_failure(&mut known, &RemoteError::Invalid(finding)).await?;
        Ok(Some((known, false)))
    }

    /// Whether a key's versions explain an entry of `ListObjectsV2`. SeaweedFS can list an object from before versioning
    /// instead of the newest version or delete marker. A GET must then serve that version, or nothing under a marker.
    async fn is_explained(&self, object: &CurrentObject, key: &ObjectKey, versions: &[SourceVersion]) -> RemoteResult<bool> {
        let Some((newest, older)) = versions.split_first() else { return Ok(false) };
        if object.describes(newest) {
            return Ok(true);
        }
        if !older.iter().any(|version| version.id == VersionId::Null && object.describes(version)) {
            return Ok(false);
        }
        let expected = if newest.is_marker { None } else { Some(newest.id) };
        Ok(self.source.served(key).await?.map(|served| served.id) == expected)
    }

    /// Reads a key's record.
    pub(super) async fn known(&self, key: ObjectKey) -> RemoteResult<Known> {
        let mut found = self.store.imported_keys(self.bucket.id, std::slice::from_ref(&key)).await?;
        Ok(Known { key, record: found.records.pop().flatten(), versions: None })
    }
}

/// Whether the import reports more about a key than that it is unverified.
pub fn has_finding(record: &ImportedKeyRecord) -> bool {
    record.failure.is_some() || record.unreadable.is_some() || record.has_changed
}
