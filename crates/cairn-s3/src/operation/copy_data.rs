//! The source of a copy as the body of a write, for data that cannot be shared.

use std::ops::Range;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use cairn_store::api::{BodyFailed, Digests, ObjectBody, ObjectContent, StoreError, StoreResult};
use cairn_types::{ChecksumAlgorithm, ETag};
use futures::StreamExt as _;
use futures::stream::BoxStream;

use crate::checksum::HasherSet;

/// A range of a source's plaintext, which is hashed as it is read.
pub(super) struct SourceBody {
    pieces: BoxStream<'static, StoreResult<Bytes>>,
    hashers: HasherSet,
    length: u64,
    read: u64,
    failure: Option<StoreError>,
}

impl SourceBody {
    pub(super) fn new(content: ObjectContent, range: Range<u64>, algorithm: ChecksumAlgorithm) -> Box<Self> {
        let length = range.end.saturating_sub(range.start);
        let pieces = if length == 0 { futures::stream::empty().boxed() } else { content.stream(range) };
        Box::new(Self { pieces, hashers: HasherSet::new(true, false, Some(algorithm)), length, read: 0, failure: None })
    }

    /// Converts the error of an operation that read this body, recovering the source's own error if that was the cause.
    pub(super) fn cause(&mut self, error: StoreError) -> StoreError {
        match self.failure.take() {
            Some(StoreError::NoSuchVersion) => StoreError::SourceChanged,
            failure => failure.unwrap_or(error),
        }
    }

    fn fail(&mut self, error: StoreError) -> BodyFailed {
        self.failure = Some(error);
        BodyFailed
    }
}

impl ObjectBody for SourceBody {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, BodyFailed>>> {
        loop {
            match ready!(self.pieces.poll_next_unpin(context)) {
                Some(Ok(piece)) if piece.is_empty() => {}
                Some(Ok(piece)) => {
                    self.hashers.update(&piece);
                    self.read += piece.len() as u64;
                    return Poll::Ready(Some(Ok(piece)));
                }
                Some(Err(error)) => return Poll::Ready(Some(Err(self.fail(error)))),
                None => return Poll::Ready(None),
            }
        }
    }

    fn poll_finish(&mut self, context: &mut Context<'_>) -> Poll<Result<Digests, BodyFailed>> {
        if self.read != self.length {
            let error = StoreError::Internal("the copy source is shorter than its recorded length".to_owned());
            return Poll::Ready(Err(self.fail(error)));
        }
        let computed = ready!(self.hashers.poll_finish(context));
        Poll::Ready(Ok(Digests { etag: ETag::of_bytes(computed.md5.unwrap_or_default()), checksum: computed.checksum }))
    }

    fn length(&self) -> u64 {
        self.length
    }
}
