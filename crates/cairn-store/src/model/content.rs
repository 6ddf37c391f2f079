//! The data of a version that is open for reading.

use std::ops::Range;

use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt};

use super::data_key::DataKey;
use super::{ObjectHead, StoreError, StoreResult};

/// A version that is open for reading.
pub struct OpenObject {
    /// The metadata.
    pub head: ObjectHead,
    /// The data.
    pub content: ObjectContent,
}

/// The data of a version.
pub enum ObjectContent {
    /// The whole body, which was stored in the catalog.
    Inline(Bytes),
    /// A reader for a body that is stored in chunks.
    Chunks(Box<dyn ObjectReader>),
    /// Encrypted data, which cannot be read without its key (C3).
    Encrypted(Box<dyn EncryptedContent>),
}

/// The data of an encrypted version.
pub trait EncryptedContent: Send {
    /// Returns the plaintext, inline or as a reader. Data that fails authentication gives [`StoreError::Corrupt`].
    fn decrypt(self: Box<Self>, key: DataKey) -> StoreResult<ObjectContent>;
}

impl ObjectContent {
    /// Streams a byte range. It fails for encrypted data.
    pub fn stream(self, range: Range<u64>) -> BoxStream<'static, StoreResult<Bytes>> {
        match self {
            Self::Inline(bytes) => {
                let slice = match (usize::try_from(range.start), usize::try_from(range.end)) {
                    (Ok(start), Ok(end)) if start <= end && end <= bytes.len() => Ok(bytes.slice(start..end)),
                    _ => Err(range_error(&range, bytes.len() as u64)),
                };
                stream::iter([slice]).boxed()
            }
            Self::Chunks(reader) => reader.read(range),
            Self::Encrypted(_) => {
                stream::iter([Err(StoreError::Internal("encrypted data cannot be read without its key".to_owned()))]).boxed()
            }
        }
    }
}

/// Reads an opened version. It holds no resources until the read starts.
pub trait ObjectReader: Send {
    /// Streams a byte range in order, in pieces of any size (usually 64 KiB frames). Each piece is verified before it is returned
    /// (rule B1). The stream ends after an error. Its read-ahead is bounded, so a slow consumer applies backpressure.
    fn read(self: Box<Self>, range: Range<u64>) -> BoxStream<'static, StoreResult<Bytes>>;
}

pub(crate) fn range_error(range: &Range<u64>, length: u64) -> StoreError {
    StoreError::Internal(format!("the range {}..{} is outside an object of {length} bytes", range.start, range.end))
}
