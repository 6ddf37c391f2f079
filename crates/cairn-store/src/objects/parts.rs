//! Streams a version that was uploaded in parts, whether or not it is encrypted.
//!
//! Parts are fetched a page at a time, so memory does not grow with the object. While one part is read, the read of the next part
//! starts. If the client has kept up so far, that read uses large pieces from its start.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::{FoundExtents, ManifestPage, ManifestParts, ManifestPosition};
use cairn_jobs::OwnedTask;
use cairn_replica::read::Delivered;
use cairn_types::records::{Extent, ManifestId, PartSpan};
use cairn_types::{ETag, WallTime};
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt, TryStreamExt};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::read::{Pieces, mismatch};
use crate::api::{StoreError, StoreResult};
use crate::core::Core;
use crate::encryption::Salt;
use crate::requests::waits::{Wait, during};

/// The cache is emptied at this age, so that reads find moved and repaired copies.
const CACHED_FOR: Duration = Duration::from_secs(30);
/// The cache is also emptied at this many records of chunks, which take about 16 MiB.
const CACHED_CHUNKS_MAX: usize = 1 << 15;
/// The inline bytes that count as one record of a chunk.
pub(super) const CHUNK_RECORD_BYTES: usize = 512;

/// Names a manifest. A restored catalog can issue its ID again (P5), but not for an object of the same time and ETag.
pub(super) type ManifestName = (ManifestId, WallTime, ETag);

/// A multipart version's manifest, number of parts and total length.
#[derive(Clone, Copy)]
pub(super) struct Parts {
    pub name: ManifestName,
    pub count: u32,
    pub length: u64,
}

pub(super) struct Part {
    pub span: PartSpan,
    /// `None` for plaintext.
    pub salt: Option<Salt>,
    pub content: FoundExtents,
}

/// The parts that were read recently from one database. Every request still looks up its version (R1). A manifest's parts never
/// change, and a reader reloads a locator that has become stale.
#[derive(Default)]
pub(crate) struct PartCache(Mutex<Option<Cached>>);

struct Cached {
    since: Instant,
    chunks: usize,
    /// By the offset at which they start.
    parts: BTreeMap<(ManifestName, u64), Arc<Part>>,
}

impl Part {
    fn end(&self) -> u64 {
        self.span.offset.saturating_add(self.span.length)
    }
}

/// The memory of cached extents, in records of chunks.
pub(super) fn weight_of(content: &FoundExtents) -> usize {
    let chunks = content.blobs.iter().map(|(_, record)| record.content.chunks.len() + record.content.shards.len());
    let inline = content.inline.iter().map(|bytes| bytes.len() / CHUNK_RECORD_BYTES);
    1 + chunks.chain(inline).sum::<usize>()
}

impl PartCache {
    /// The part that holds this byte.
    pub(super) fn get(&self, name: ManifestName, offset: u64) -> Option<Arc<Part>> {
        let cached = self.0.lock();
        let cached = cached.as_ref().filter(|cached| cached.since.elapsed() < CACHED_FOR)?;
        let (_, part) = cached.parts.range((name, 0)..=(name, offset)).next_back()?;
        if offset < part.end() { Some(part.clone()) } else { None }
    }

    fn insert(&self, name: ManifestName, part: &Arc<Part>) {
        let mut cached = self.0.lock();
        cached.take_if(|cached| cached.since.elapsed() >= CACHED_FOR || cached.chunks >= CACHED_CHUNKS_MAX);
        let cached = cached.get_or_insert_with(|| Cached { since: Instant::now(), chunks: 0, parts: BTreeMap::new() });
        if cached.parts.insert((name, part.span.offset), part.clone()).is_none() {
            cached.chunks += weight_of(&part.content);
        }
    }
}

impl Parts {
    /// The first parts of a range, without empty ones.
    async fn page(self, core: &Core, range: &Range<u64>) -> StoreResult<VecDeque<Arc<Part>>> {
        if let Some(part) = core.parts.get(self.name, range.start) {
            return Ok([part].into());
        }
        // Estimate the ordinals of the parts from the offsets. Clients usually upload parts of one size.
        let ordinal = |offset: u64| (u128::from(offset) * u128::from(self.count) / u128::from(self.length.max(1))) as u32;
        let first = ordinal(range.start);
        let last = ordinal(range.end);
        let from = ManifestPosition::Offset(range.start, first);
        // The parts from `first` to `last`, and one more in case the estimate is too low.
        let limit = core.config.manifest_page.clamp(1, last - first + 2);
        let (manifest, ..) = self.name;
        let request = ManifestParts { manifest, from, limit, with_content: true };
        let ManifestPage { parts, blobs, .. } = core.query(|catalog| catalog.manifest_parts(request.clone())).await?;
        let parts = parts.into_iter().filter(|part| part.span.length > 0).map(|part| {
            let mut content = part.content;
            let is_own = |blob| content.extents.iter().any(|extent| matches!(extent, Extent::Blob { id, .. } if *id == blob));
            content.blobs = blobs.iter().filter(|(id, _)| is_own(*id)).cloned().collect();
            Arc::new(Part { span: part.span, salt: part.salt, content })
        });
        let parts: VecDeque<_> = parts.collect();
        if core.catalog.is_shared() {
            for part in &parts {
                core.parts.insert(self.name, part);
            }
        }
        Ok(parts)
    }

    /// Streams a range. `open` streams a range of one part.
    pub(super) fn stream(
        self,
        core: Arc<Core>,
        range: Range<u64>,
        open: impl Fn(Arc<Part>, Range<u64>, Option<Delivered>) -> BoxFuture<'static, StoreResult<Pieces>> + Send + 'static,
    ) -> Pieces {
        let reader = Reader {
            core,
            parts: self,
            range,
            page: VecDeque::new(),
            open,
            ahead: None,
            last_opened: 0,
            starts: VecDeque::new(),
        };
        let parts = stream::try_unfold(reader, |mut reader| async move {
            StoreResult::Ok(reader.next().await?.map(|pieces| (pieces, reader)))
        });
        // This second `try_unfold` ends the stream at the first error. Otherwise the caller would mistake the next part for the
        // rest of the failed one.
        stream::try_unfold(parts.try_flatten().boxed(), |mut pieces| async move {
            StoreResult::Ok(pieces.try_next().await?.map(|piece| (piece, pieces)))
        })
        .boxed()
    }
}

struct Reader<Open> {
    core: Arc<Core>,
    parts: Parts,
    /// What has not been opened yet.
    range: Range<u64>,
    page: VecDeque<Arc<Part>>,
    open: Open,
    /// The next part, whose first piece is being read.
    ahead: Option<OwnedTask<StoreResult<Pieces>>>,
    /// The offset at which the latest part was opened.
    last_opened: u64,
    /// The starts of the current part and of the two before it, which measure the client's speed. Even two of the smallest parts
    /// exceed what socket buffers hold.
    starts: VecDeque<Start>,
}

/// When the client began to receive a part.
struct Start {
    offset: u64,
    at: Instant,
}

impl<Open: Fn(Arc<Part>, Range<u64>, Option<Delivered>) -> BoxFuture<'static, StoreResult<Pieces>>> Reader<Open> {
    async fn next(&mut self) -> StoreResult<Option<Pieces>> {
        let pieces = if let Some(mut ahead) = self.ahead.take() {
            during(Wait::Zones, &mut ahead.0)
                .await
                .map_err(|_| StoreError::Unavailable("the read of a part was aborted".to_owned()))??
        } else if self.range.is_empty() {
            return Ok(None);
        } else {
            if self.page.is_empty() {
                self.page = self.parts.page(&self.core, &self.range).await?;
            }
            let part = self.page.pop_front().ok_or_else(mismatch)?;
            self.open(part, None)?.await?
        };
        self.read_ahead()?;
        Ok(Some(pieces))
    }

    /// Starts to read the first piece of the following part, if that part is known without a query.
    fn read_ahead(&mut self) -> StoreResult<()> {
        let earlier = self.begin_part();
        let following = self.page.pop_front().or_else(|| self.core.parts.get(self.parts.name, self.range.start));
        if !self.range.is_empty()
            && let Some(part) = following
        {
            let opening = self.open(part, Some(earlier))?;
            self.ahead = Some(OwnedTask(cairn_jobs::spawn_bounded(async {
                let (first, rest) = opening.await?.into_future().await;
                Ok(stream::iter(first).chain(rest).boxed())
            })));
        }
        Ok(())
    }

    /// Records that the client has reached the latest part, and returns how much it received in the parts before, and how fast.
    fn begin_part(&mut self) -> Delivered {
        self.starts.push_front(Start { offset: self.last_opened, at: Instant::now() });
        self.starts.truncate(3);
        let since = |start: &Start| Delivered { bytes: self.last_opened - start.offset, elapsed: start.at.elapsed() };
        self.starts.back().map_or_default(since)
    }

    /// Opens what a part holds of the range, and removes that from the range.
    fn open(&mut self, part: Arc<Part>, earlier: Option<Delivered>) -> StoreResult<BoxFuture<'static, StoreResult<Pieces>>> {
        let offset = part.span.offset;
        let end = self.range.end.min(part.end());
        if !(offset..end).contains(&self.range.start) {
            return Err(mismatch());
        }
        let within = self.range.start - offset..end - offset;
        self.last_opened = std::mem::replace(&mut self.range.start, end);
        Ok((self.open)(part, within, earlier))
    }
}
