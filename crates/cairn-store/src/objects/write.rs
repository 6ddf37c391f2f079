//! Stores, verifies and commits request bodies.
//!
//! - A small body is stored inline in the commit. The replica layer splits and stores a larger one as it arrives, within a shared
//!   memory budget, and the commit references its blobs.
//! - Nothing is committed before the body has passed verification ([`ObjectBodyExt::finish`]).
//! - After a rejected commit, the stored chunks are deleted. After an unknown outcome or a dropped future they stay, because the
//!   commit may reference them. If it does not, the garbage collector removes them (S2).

use std::collections::VecDeque;
use std::pin::pin;

use bytes::{Bytes, BytesMut};
use cairn_catalog::{CatalogError, CatalogFuture, CatalogResult, Commits, NewBlob, NewContent};
use cairn_replica::{BlobWriter, FinishedWrite};
use cairn_types::SessionId;
use futures::stream::{BoxStream, StreamExt};

use crate::api::{Author, Digests, ObjectBody, ObjectBodyExt, StoreError, StoreResult};
use crate::core::Core;
use crate::encryption::BodyEncryption;
use crate::error::write_error;
use crate::requests::waits::{Wait, during};

/// The commit queue never rejects a body of at least this size, because storing it again would cost far more than its commit.
const EXEMPT_BYTES: u64 = 4 << 20;

/// The source of a body.
pub(crate) enum BodySource<'a> {
    /// A client.
    Client(&'a mut dyn ObjectBody),
    /// A client, whose first pieces have already been read.
    Buffered(VecDeque<Bytes>, &'a mut dyn ObjectBody),
    /// Another version whose data cannot be shared.
    Version(BoxStream<'static, StoreResult<Bytes>>),
}

impl BodySource<'_> {
    async fn next(&mut self) -> Option<StoreResult<Bytes>> {
        match self {
            Self::Client(body) => body.next().await.map(|bytes| bytes.map_err(StoreError::from)),
            Self::Buffered(held, body) => match held.pop_front() {
                Some(bytes) => Some(Ok(bytes)),
                None => body.next().await.map(|bytes| bytes.map_err(StoreError::from)),
            },
            Self::Version(stream) => stream.next().await,
        }
    }
}

/// A body that is ready to be committed.
pub(crate) enum StoredBody {
    /// In memory, to be stored inline.
    Inline(Bytes),
    /// Stored in at least two zones.
    Blobs(FinishedWrite),
}

/// Checks a source's actual size against its declared size, so that a record always matches its chunks.
struct Count {
    expected: u64,
    /// Whether a shorter body is an error too.
    is_exact: bool,
    seen: u64,
}

impl Count {
    fn add(&mut self, bytes: &Bytes) -> StoreResult<()> {
        self.seen = self.seen.saturating_add(bytes.len() as u64);
        if self.seen > self.expected { Err(self.wrong()) } else { Ok(()) }
    }

    fn end(&self) -> StoreResult<()> {
        if self.seen == self.expected || !self.is_exact { Ok(()) } else { Err(self.wrong()) }
    }

    fn wrong(&self) -> StoreError {
        StoreError::Internal(format!("a body declared {} bytes but had {}", self.expected, self.seen))
    }
}

impl Core {
    /// Stores and verifies a client's body.
    pub(crate) async fn take_body(&self, body: &mut dyn ObjectBody) -> StoreResult<(StoredBody, Digests)> {
        let length = body.length();
        if !body.has_exact_length() {
            return self.take_unsized_body(body).await;
        }
        if self.is_inline(length) {
            let bytes = collect(BodySource::Client(&mut *body), length).await?;
            let digests = body.finish().await?;
            return Ok((StoredBody::Inline(bytes), digests));
        }
        // Dropping the writer, on an error or with the request, discards the stored chunks.
        let writer = self.fill(BodySource::Client(&mut *body), length, true).await?;
        let digests = body.finish().await?;
        Ok((finish(writer).await?, digests))
    }

    /// Like [`Core::take_body`], for a body of unknown size. It is buffered up to the inline limit.
    async fn take_unsized_body(&self, body: &mut dyn ObjectBody) -> StoreResult<(StoredBody, Digests)> {
        let mut held = VecDeque::new();
        let mut size = 0;
        while self.is_inline(size) {
            let Some(bytes) = body.next().await.transpose()? else {
                let bytes = collect(BodySource::Buffered(held, &mut *body), size).await?;
                let digests = body.finish().await?;
                return Ok((StoredBody::Inline(bytes), digests));
            };
            size = size.saturating_add(bytes.len() as u64);
            held.push_back(bytes);
        }
        let length = body.length();
        let writer = self.fill(BodySource::Buffered(held, &mut *body), length, false).await?;
        let digests = body.finish().await?;
        Ok((finish(writer).await?, digests))
    }

    /// Stores data that needs no verification except its length.
    pub(crate) async fn take_stream(
        &self,
        stream: BoxStream<'static, StoreResult<Bytes>>,
        length: u64,
    ) -> StoreResult<StoredBody> {
        let source = BodySource::Version(stream);
        if self.is_inline(length) {
            return collect(source, length).await.map(StoredBody::Inline);
        }
        let writer = self.fill(source, length, true).await?;
        finish(writer).await
    }

    fn is_inline(&self, length: u64) -> bool {
        usize::try_from(length).is_ok_and(|length| length <= self.catalog.limits().inline_length_max)
    }

    /// Passes all of a source's data to a writer. The last chunks may still be in flight on return.
    async fn fill(&self, mut source: BodySource<'_>, length: u64, is_exact: bool) -> StoreResult<BlobWriter> {
        let mut retries = self.retry_budget();
        self.wait_for_quorum(&mut retries).await?;
        // Only wait until there is a session. The writer gets its own reference to it.
        drop(self.session(&mut retries).await?);
        let mut writer = self.replicator.writer(Some(length)).map_err(write_error)?;
        let mut count = Count { expected: length, is_exact, seen: 0 };
        loop {
            let next = tokio::select! {
                biased;
                next = source.next() => next,
                // Other uploads wait for memory while this one waits for its client, so it flushes its buffer.
                () = writer.wait_for_pressure() => {
                    writer.flush().map_err(write_error)?;
                    continue;
                }
            };
            let Some(bytes) = next.transpose()? else { break };
            count.add(&bytes)?;
            during(Wait::Zones, pin!(writer.push(bytes))).await.map_err(write_error)?;
        }
        count.end()?;
        writer.flush().map_err(write_error)?;
        Ok(writer)
    }

    /// Commits a stored body.
    pub(crate) async fn commit_body<'a, T>(
        &'a self,
        author: &'a Author,
        body: StoredBody,
        commit: impl Fn(Commits<'a>, SessionId, NewContent) -> CatalogFuture<'a, T>,
    ) -> CatalogResult<T> {
        match body {
            StoredBody::Inline(bytes) => {
                self.commit(|catalog, session| commit(author.commits(catalog), session, NewContent::Inline(bytes.clone()))).await
            }
            StoredBody::Blobs(stored) => {
                // The commit uses the session that the chunks were written under, which `stored` holds (S1, S2).
                let session = stored.session();
                let blobs: Vec<NewBlob> =
                    stored.contents().iter().map(|(id, content)| NewBlob { id: *id, content: content.clone() }).collect();
                let chunks = blobs.iter().flat_map(|blob| &blob.content.chunks);
                if chunks.map(|chunk| u64::from(chunk.data_length)).sum::<u64>() >= EXEMPT_BYTES
                    && let Some(submitter) = author.submitter()
                {
                    submitter.exempt();
                }
                let result =
                    self.with_retries(|catalog| commit(author.commits(catalog), session, NewContent::Blobs(blobs.clone()))).await;
                match &result {
                    Ok(_) => stored.committed(),
                    // Dropped and not discarded, because the commit may reference the chunks.
                    Err(CatalogError::OutcomeUnknown(_)) => drop(stored),
                    Err(_) => stored.discard(),
                }
                result
            }
        }
    }
}

/// Marks a body's stored content as ciphertext, if it is.
pub(super) fn with_encryption(content: NewContent, encryption: Option<BodyEncryption>) -> NewContent {
    match encryption {
        Some(BodyEncryption { length, salt }) => NewContent::Encrypted { stored: Box::new(content), length, salt },
        None => content,
    }
}

/// Waits until two zones hold every chunk.
async fn finish(writer: BlobWriter) -> StoreResult<StoredBody> {
    during(Wait::Zones, pin!(writer.finish())).await.map(StoredBody::Blobs).map_err(write_error)
}

async fn collect(mut source: BodySource<'_>, length: u64) -> StoreResult<Bytes> {
    let mut count = Count { expected: length, is_exact: true, seen: 0 };
    // A body that arrives in one piece, as small ones do, is not copied.
    let mut first = Bytes::new();
    let mut all: Option<BytesMut> = None;
    while let Some(bytes) = source.next().await.transpose()? {
        count.add(&bytes)?;
        if first.is_empty() {
            first = bytes;
        } else {
            all.get_or_insert_with(|| BytesMut::from(first.as_ref())).extend_from_slice(&bytes);
        }
    }
    count.end()?;
    Ok(all.map_or(first, BytesMut::freeze))
}
