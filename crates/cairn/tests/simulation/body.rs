//! The request body of the simulated clients.

use std::task::{Context, Poll};

use bytes::Bytes;
use cairn_store::api::{BodyFailed, Digests, ObjectBody};
use cairn_types::ETag;

/// A request body in pieces, which may fail its final integrity check.
pub struct Body {
    pub bytes: Bytes,
    pub length: u64,
    pub piece: usize,
    pub etag: ETag,
    pub fails: bool,
}

impl ObjectBody for Body {
    fn poll_next(&mut self, _: &mut Context<'_>) -> Poll<Option<Result<Bytes, BodyFailed>>> {
        if self.bytes.is_empty() {
            return Poll::Ready(None);
        }
        Poll::Ready(Some(Ok(self.bytes.split_to(self.piece.min(self.bytes.len())))))
    }

    fn poll_finish(&mut self, _: &mut Context<'_>) -> Poll<Result<Digests, BodyFailed>> {
        Poll::Ready(if self.fails { Err(BodyFailed) } else { Ok(Digests { etag: self.etag, checksum: None }) })
    }

    fn length(&self) -> u64 {
        self.length
    }
}
