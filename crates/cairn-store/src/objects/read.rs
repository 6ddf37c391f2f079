//! Streams a version's data.
//!
//! A version consists of blob ranges and inline data, or of [parts](super::parts) that do. The replica layer verifies the data
//! (B1). After a brief outage of a zone or the catalog, the read resumes after the last byte that it returned. A long read fails
//! if its version is deleted meanwhile (S4).

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use cairn_catalog::{FoundContent, FoundExtents, SourceVersion};
use cairn_replica::catalog_port::{Blob, with_timeout};
use cairn_replica::read::{Delivered, Recheck};
use cairn_replica::{BlobReader, HintedRead, ReadError, ReadRequest};
use cairn_types::records::{Extent, ManifestId};
use cairn_types::{BlobId, ETag, WallTime};
use futures::stream::{self, BoxStream, StreamExt};
use tokio::time::Instant;

use super::parts::Parts;
use crate::api::{ObjectContent, ObjectReader, StoreError, StoreResult, range_error};
use crate::core::{Core, RetryBudget};
use crate::error::read_error;
use crate::requests::waits::{Wait, during};

pub(super) type Pieces = BoxStream<'static, StoreResult<Bytes>>;

/// A version that was read from the catalog at `began`.
#[derive(Clone)]
pub(super) struct Version {
    pub core: Arc<Core>,
    pub name: SourceVersion,
    pub last_modified: WallTime,
    pub etag: ETag,
    pub began: Instant,
    /// What the client has received of the preceding parts. It is set only for a part that is read ahead.
    pub earlier: Option<Delivered>,
    pub hinted: HintedRead,
}

/// See [`ObjectReader`].
struct VersionReader {
    version: Version,
    length: u64,
    content: FoundContent,
}

impl Version {
    /// Opens stored bytes of this version, which have this length.
    pub(super) fn open(self, length: u64, content: FoundContent) -> ObjectContent {
        match content {
            FoundContent::Inline(bytes) => ObjectContent::Inline(bytes),
            content => ObjectContent::Chunks(Box::new(VersionReader { version: self, length, content })),
        }
    }

    pub(super) fn parts(&self, manifest: ManifestId, count: u32, length: u64) -> Parts {
        Parts { name: (manifest, self.last_modified, self.etag), count, length }
    }

    fn read_extents(self, extents: FoundExtents, range: Range<u64>) -> Pieces {
        let segments = match segments(extents, &range) {
            Ok(segments) => segments,
            Err(error) => return stream::iter([Err(error)]).boxed(),
        };
        let Self { core, name, began, earlier, hinted, .. } = self;
        let recheck = recheck(&core, name);
        let reading =
            Reading { core, recheck, began, earlier, hinted, position: range.start, end: range.end, segments, current: None };
        stream::unfold(Some(reading), |reading| async move {
            let mut reading = reading?;
            let next = during(Wait::Zones, pin!(reading.next())).await;
            match next {
                Some(Ok(bytes)) => Some((Ok(bytes), Some(reading))),
                Some(Err(error)) => Some((Err(error), None)),
                None => None,
            }
        })
        .boxed()
    }
}

impl ObjectReader for VersionReader {
    fn read(self: Box<Self>, range: Range<u64>) -> Pieces {
        let Self { version, length, content } = *self;
        if range.start > range.end || range.end > length {
            return stream::iter([Err(range_error(&range, length))]).boxed();
        }
        match content {
            FoundContent::Inline(bytes) => ObjectContent::Inline(bytes).stream(range),
            FoundContent::Extents(extents) => version.read_extents(extents, range),
            FoundContent::Manifest(id, count) => {
                version.parts(id, count, length).stream(version.core.clone(), range, move |part, within, earlier| {
                    let version = Version { earlier, ..version.clone() };
                    // Only an encrypted part has a salt.
                    let pieces = if part.salt.is_none() {
                        Ok(version.read_extents(part.content.clone(), within))
                    } else {
                        Err(mismatch())
                    };
                    Box::pin(std::future::ready(pieces))
                })
            }
        }
    }
}

/// Returns the callback with which a long read checks that the version still exists (S4).
fn recheck(core: &Arc<Core>, version: SourceVersion) -> Recheck {
    let catalog = Arc::clone(&core.catalog);
    let deadline = core.config.catalog_deadline;
    Arc::new(move || {
        let catalog = Arc::clone(&catalog);
        let version = version.clone();
        Box::pin(async move { Ok(with_timeout(deadline, catalog.version_exists(version)).await?) })
    })
}

/// Sends the first zone read of a range of these extents, which are only a hint.
pub(super) fn start_hinted_read(core: &Core, extents: &FoundExtents, range: &Range<u64>) -> Option<HintedRead> {
    let Segment::Blob(blob, range) = segments(extents.clone(), range).ok()?.pop_front()? else { return None };
    let request = ReadRequest { blob, range, began: Instant::now(), recheck: None, hinted: HintedRead::default() };
    core.replicator.read(request).ok()?.into_hinted_read()
}

/// The pieces of these extents that are in the range.
fn segments(found: FoundExtents, range: &Range<u64>) -> StoreResult<VecDeque<Segment>> {
    let blobs: BTreeMap<BlobId, Arc<Blob>> = found.blobs.into_iter().map(|(id, record)| (id, Blob::new((id, record)))).collect();
    let mut inline = found.inline.into_iter();
    let mut segments = VecDeque::new();
    let mut start = 0_u64;
    for extent in &found.extents {
        let end = start.saturating_add(extent.length());
        let within = range.start.saturating_sub(start)..range.end.min(end).saturating_sub(start);
        start = end;
        match extent {
            Extent::Inline { .. } => {
                let bytes = inline.next().ok_or_else(|| corrupt("an inline extent has no bytes"))?;
                if within.is_empty() {
                    continue;
                }
                if within.end > bytes.len() as u64 {
                    return Err(corrupt("an inline extent is too short"));
                }
                segments.push_back(Segment::Inline(bytes.slice(within.start as usize..within.end as usize)));
            }
            Extent::Blob { .. } if within.is_empty() => {}
            Extent::Blob { id, offset, .. } => {
                let blob = blobs.get(id).ok_or_else(|| corrupt("an extent references a missing blob"))?;
                segments.push_back(Segment::Blob(Arc::clone(blob), offset + within.start..offset + within.end));
            }
        }
    }
    Ok(segments)
}

/// A queued piece of the object.
enum Segment {
    Inline(Bytes),
    Blob(Arc<Blob>, Range<u64>),
}

/// The blob range that is being read.
struct Current {
    blob: Arc<Blob>,
    /// The part that has not been returned yet.
    range: Range<u64>,
    reader: BlobReader,
    retries: Option<RetryBudget>,
}

struct Reading {
    core: Arc<Core>,
    recheck: Recheck,
    began: Instant,
    earlier: Option<Delivered>,
    hinted: HintedRead,
    /// The offset of the next byte, and the end of the range.
    position: u64,
    end: u64,
    segments: VecDeque<Segment>,
    current: Option<Current>,
}

impl Reading {
    async fn next(&mut self) -> Option<StoreResult<Bytes>> {
        while self.position < self.end {
            let step = match self.current.take() {
                Some(current) => self.read_current(current).await,
                None => match self.segments.pop_front() {
                    Some(Segment::Inline(bytes)) => Ok(Some(bytes)),
                    Some(Segment::Blob(blob, range)) => self.begin(blob, range).map(|()| None),
                    None => Err(corrupt("a version's extents are shorter than the version")),
                },
            };
            match step {
                Ok(Some(bytes)) => {
                    self.position += bytes.len() as u64;
                    return Some(Ok(bytes));
                }
                Ok(None) => {}
                Err(error) => return Some(Err(error)),
            }
        }
        None
    }

    fn reader(&self, blob: &Arc<Blob>, range: &Range<u64>) -> StoreResult<BlobReader> {
        let request = ReadRequest {
            blob: Arc::clone(blob),
            range: range.clone(),
            began: self.began,
            recheck: Some(Arc::clone(&self.recheck)),
            hinted: self.hinted.clone(),
        };
        self.core.replicator.read(request).map_err(read_error)
    }

    fn begin(&mut self, blob: Arc<Blob>, range: Range<u64>) -> StoreResult<()> {
        let mut reader = self.reader(&blob, &range)?;
        if let Some(earlier) = self.earlier.take() {
            reader = reader.continuing(earlier);
        }
        self.current = Some(Current { blob, range, reader, retries: None });
        Ok(())
    }

    /// Reads from the current blob. Returns `None` at its end and after a retry delay.
    async fn read_current(&mut self, mut current: Current) -> StoreResult<Option<Bytes>> {
        match current.reader.next().await {
            Some(Ok(bytes)) => {
                current.range.start += bytes.len() as u64;
                current.retries = None;
                self.current = Some(current);
                Ok(Some(bytes))
            }
            None if current.range.is_empty() => Ok(None),
            None => Err(StoreError::Corrupt("a blob is shorter than its record says".to_owned())),
            Some(Err(error @ ReadError::Unavailable)) => {
                let retries = current.retries.get_or_insert_with(|| self.core.retry_budget());
                if self.core.is_read_hopeless(retries, &current.blob, current.range.start) || !retries.pause().await {
                    return Err(read_error(error));
                }
                // A repair or rebuild may have moved the copies meanwhile.
                let query = self.core.catalog.blobs(vec![current.blob.id]);
                if let Ok(found) = with_timeout(self.core.config.catalog_deadline, query).await {
                    let (id, record) = found.into_iter().next().flatten().ok_or(StoreError::NoSuchVersion)?;
                    current.blob = Blob::new((id, record));
                }
                current.reader = self.reader(&current.blob, &current.range)?;
                self.current = Some(current);
                Ok(None)
            }
            Some(Err(error)) => Err(read_error(error)),
        }
    }
}

fn corrupt(what: &str) -> StoreError {
    StoreError::Corrupt(what.to_owned())
}

pub(super) fn mismatch() -> StoreError {
    StoreError::Corrupt("a version's stored data does not match its length and encryption".to_owned())
}
