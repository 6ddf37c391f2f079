//! Opens a version as plaintext or as encrypted data, and streams the plaintext of the latter (C3).

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use cairn_catalog::{FoundContent, FoundExtents, SourceVersion};
use cairn_types::records::{Extent, encrypted_length};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use tokio::time::Instant;

use super::read::{self, Parts, mismatch};
use crate::api::{EncryptedContent, ObjectContent, ObjectHead, ObjectReader, StoreResult, range_error};
use crate::core::Core;
use crate::encryption::frames::{self, WHOLE_OBJECT};
use crate::encryption::{DataKey, EncryptionMode, Salt, record_of};

type Pieces = BoxStream<'static, StoreResult<Bytes>>;

/// Opens a version that was read from the catalog at `began`.
pub(super) fn open(
    core: &Arc<Core>,
    version: SourceVersion,
    head: &ObjectHead,
    content: FoundContent,
    began: Instant,
) -> StoreResult<ObjectContent> {
    let (length, record) = (head.length, record_of(&head.metadata)?);
    let (is_encrypted, has_customer_key) =
        (record.is_some(), record.is_some_and(|record| record.mode == EncryptionMode::Customer));
    let stored = match &content {
        FoundContent::Inline(bytes) => Some(bytes.len() as u64),
        FoundContent::Extents(extents) => Some(stored_length(extents)),
        // Each part is checked when it is read.
        FoundContent::Manifest(..) => None,
    };
    if stored.is_some_and(|stored| stored != if is_encrypted { encrypted_length(length) } else { length }) {
        return Err(mismatch());
    }
    Ok(if is_encrypted {
        ObjectContent::Encrypted(Box::new((
            Version { core: Arc::clone(core), name: version, length, began, has_customer_key },
            content,
        )))
    } else {
        read::open(core, version, length, content, began)
    })
}

fn stored_length(found: &FoundExtents) -> u64 {
    found.extents.iter().map(Extent::length).fold(0, u64::saturating_add)
}

struct Version {
    core: Arc<Core>,
    name: SourceVersion,
    length: u64,
    began: Instant,
    has_customer_key: bool,
}

impl EncryptedContent for (Version, FoundContent) {
    fn decrypt(self: Box<Self>, key: DataKey) -> StoreResult<ObjectContent> {
        let (version, content) = *self;
        let mut reader = Reader { version, key, bodies: VecDeque::new(), manifest: None };
        match content {
            FoundContent::Inline(bytes) if bytes.len() <= cairn_types::frame::FRAME_DATA_LENGTH => {
                return reader.key.frame_key(WHOLE_OBJECT)?.open(&bytes, 0, true).map(ObjectContent::Inline);
            }
            FoundContent::Manifest(manifest, count) => {
                reader.manifest = Some(Parts { manifest, count, length: reader.version.length });
            }
            content => reader.bodies.push_back(Body { range: 0..reader.version.length, name: WHOLE_OBJECT, content }),
        }
        Ok(ObjectContent::Chunks(Box::new(reader)))
    }
}

/// A whole object or one part.
struct Body {
    /// Its plaintext's position in the object.
    range: Range<u64>,
    /// Its part number and salt.
    name: (u32, Salt),
    content: FoundContent,
}

struct Reader {
    version: Version,
    key: DataKey,
    bodies: VecDeque<Body>,
    /// The manifest from which more bodies are fetched.
    manifest: Option<Parts>,
}

impl ObjectReader for Reader {
    fn read(self: Box<Self>, range: Range<u64>) -> Pieces {
        if range.start > range.end || range.end > self.version.length {
            return stream::iter([Err(range_error(&range, self.version.length))]).boxed();
        }
        let bodies = stream::try_unfold((self, range), |(mut reader, mut range)| async move {
            if range.is_empty() {
                return StoreResult::Ok(None);
            }
            let pieces = reader.next_body(&mut range).await?;
            Ok(Some((pieces, (reader, range))))
        });
        // Nothing follows an error, because the caller would take the next part for the rest of this one.
        stream::try_unfold(bodies.try_flatten().boxed(), |mut pieces| async move {
            Ok(pieces.try_next().await?.map(|piece| (piece, pieces)))
        })
        .boxed()
    }
}

impl Reader {
    /// Streams what the next body holds of `range`, and removes that from the range.
    async fn next_body(&mut self, range: &mut Range<u64>) -> StoreResult<Pieces> {
        if self.bodies.is_empty() {
            self.load_page(range).await?;
        }
        let Body { range: own, name, content } = self.bodies.pop_front().ok_or_else(mismatch)?;
        let within = range.start.checked_sub(own.start).ok_or_else(mismatch)?..range.end.min(own.end) - own.start;
        range.start = own.end;
        let length = own.end - own.start;
        let Version { core, name: version, began, has_customer_key, .. } = &self.version;
        if let (FoundContent::Extents(found), true) = (&content, has_customer_key) {
            // The read reloads the blob records if this changes them (B13).
            Box::pin(crate::losses::recover_with_key(core, found, name, &self.key)).await?;
        }
        let ciphertext = read::open(core, version.clone(), encrypted_length(length), content, *began);
        Ok(frames::decrypt(self.key.frame_key(name)?, length, within, |stored| ciphertext.stream(stored)))
    }

    /// Fetches the first parts of a range.
    async fn load_page(&mut self, range: &Range<u64>) -> StoreResult<()> {
        let page = self.manifest.ok_or_else(mismatch)?.page(&self.version.core, range).await?;
        for part in page.parts {
            let (span, mut found) = (part.span, part.content);
            let salt = part.salt.filter(|_| stored_length(&found) == encrypted_length(span.length)).ok_or_else(mismatch)?;
            let is_own = |blob| found.extents.iter().any(|extent| matches!(extent, Extent::Blob { id, .. } if *id == blob));
            found.blobs = page.blobs.iter().filter(|(id, _)| is_own(*id)).cloned().collect();
            let range = span.offset..span.offset.saturating_add(span.length);
            self.bodies.push_back(Body { range, name: (span.number, salt), content: FoundContent::Extents(found) });
        }
        Ok(())
    }
}
