//! Remembers where recently downloaded objects were stored, so that the next download can read during its lookup.
//!
//! A hint decides nothing. The response comes from the version that the lookup returns (R1), and its reader adopts the
//! [`HintedRead`] only if it needs the same bytes of the same chunk. Hints therefore need no invalidation.

use std::ops::Range;
use std::sync::Arc;

use cairn_catalog::{FoundContent, FoundExtents, FoundVersion};
use cairn_replica::HintedRead;
use cairn_types::{BucketId, ETag, ObjectKey, VersionId, WallTime};
use quick_cache::Weighter;
use quick_cache::sync::Cache;

use super::parts::{CHUNK_RECORD_BYTES, weight_of};
use super::read::start_hinted_read;
use crate::api::{ExpectedRange, GetObject};
use crate::core::Core;
use crate::encryption::{EncryptionMode, frames, record_of};

/// The size of the cache, in records of chunks. They take about 8 MiB.
const WEIGHT_MAX: u64 = 1 << 14;

/// What a download asks for.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct HintKey {
    bucket: BucketId,
    key: ObjectKey,
    version_id: Option<VersionId>,
}

impl From<&GetObject> for HintKey {
    fn from(request: &GetObject) -> Self {
        Self { bucket: request.bucket, key: request.key.clone(), version_id: request.version_id }
    }
}

/// The version that an earlier lookup returned.
pub(super) struct Hint {
    length: u64,
    last_modified: WallTime,
    etag: ETag,
    is_encrypted: bool,
    pub content: FoundContent,
}

#[derive(Clone)]
struct ChunkRecords;

impl Weighter<HintKey, Arc<Hint>> for ChunkRecords {
    fn weight(&self, name: &HintKey, hint: &Arc<Hint>) -> u64 {
        let content = match &hint.content {
            FoundContent::Extents(extents) => weight_of(extents),
            FoundContent::Inline(_) | FoundContent::Manifest(..) => 1,
        };
        (content + name.key.as_bytes().len() / CHUNK_RECORD_BYTES) as u64
    }
}

/// The hints of one database.
pub(crate) struct Hints(Cache<HintKey, Arc<Hint>, ChunkRecords>);

impl Default for Hints {
    fn default() -> Self {
        Self(Cache::with_weighter(WEIGHT_MAX as usize / 2, WEIGHT_MAX, ChunkRecords))
    }
}

impl Hints {
    pub(super) fn get(&self, name: &HintKey) -> Option<Arc<Hint>> {
        self.0.get(name)
    }

    /// Records the result of a lookup, and returns whether that confirms the `earlier` hint.
    pub(super) fn update(&self, name: HintKey, earlier: Option<&Hint>, found: Option<&FoundVersion>) -> bool {
        if let Some(hint) = earlier
            && let Some(found) = found
            && hint.describes(found)
        {
            return true;
        }
        match found.and_then(Hint::of) {
            Some(hint) => self.0.insert(name, Arc::new(hint)),
            None if earlier.is_some() => drop(self.0.remove(&name)),
            None => {}
        }
        false
    }
}

impl Hint {
    /// `None` if the lookup has returned the data itself, or if a download needs a key that the client may not have (SSE-C).
    fn of(found: &FoundVersion) -> Option<Self> {
        let encryption = record_of(&found.version.details.metadata).ok()?;
        if encryption.is_some_and(|record| record.mode == EncryptionMode::Customer) {
            return None;
        }
        let content = found.content.as_ref().filter(|content| !matches!(content, FoundContent::Inline(_)))?;
        let summary = &found.version.summary;
        Some(Self {
            length: summary.length,
            last_modified: summary.last_modified,
            etag: summary.etag,
            is_encrypted: encryption.is_some(),
            content: content.clone(),
        })
    }

    fn describes(&self, found: &FoundVersion) -> bool {
        let summary = &found.version.summary;
        self.last_modified == summary.last_modified && self.etag == summary.etag && found.content.as_ref() == Some(&self.content)
    }

    /// Starts the first read of a download of this version. For a multipart object, that needs the part to be cached.
    pub(super) fn start_read(&self, core: &Core, expected: ExpectedRange<'_>) -> Option<HintedRead> {
        let range = expected(self.length)?;
        match &self.content {
            FoundContent::Inline(_) => None,
            FoundContent::Extents(extents) => self.start_in_body(core, extents, self.length, range),
            FoundContent::Manifest(id, _) => {
                let part = core.parts.get((*id, self.last_modified, self.etag), range.start)?;
                let start = range.start - part.span.offset;
                let end = part.span.length.min(range.end - part.span.offset);
                self.start_in_body(core, &part.content, part.span.length, start..end)
            }
        }
    }

    /// Starts the first read of `range` within a single-part object or a part. `length` is the length of its plaintext.
    fn start_in_body(&self, core: &Core, extents: &FoundExtents, length: u64, range: Range<u64>) -> Option<HintedRead> {
        let stored = if self.is_encrypted { frames::ciphertext_range(length, &range) } else { range };
        start_hinted_read(core, extents, &stored)
    }
}
