//! Opens a version as plaintext or as encrypted data, and streams the plaintext of the latter (C3).

use std::ops::Range;
use std::sync::Arc;

use cairn_catalog::{FoundContent, FoundExtents};
use cairn_replica::read::Delivered;
use cairn_types::records::{Extent, encrypted_length};
use futures::stream::{self, StreamExt, TryStreamExt};

use super::parts::Part;
use super::read::{Pieces, Version, mismatch};
use crate::api::{EncryptedContent, ObjectContent, ObjectHead, ObjectReader, StoreResult, range_error};
use crate::encryption::frames::{self, WHOLE_OBJECT};
use crate::encryption::{DataKey, EncryptionMode, Salt, record_of};

pub(super) fn open(version: Version, head: &ObjectHead, content: FoundContent) -> StoreResult<ObjectContent> {
    let length = head.length;
    let record = record_of(&head.metadata)?;
    let stored = match &content {
        FoundContent::Inline(bytes) => Some(bytes.len() as u64),
        FoundContent::Extents(extents) => Some(stored_length(extents)),
        // Each part is checked when it is read.
        FoundContent::Manifest(..) => None,
    };
    if let Some(stored) = stored {
        let expected = if record.is_some() { encrypted_length(length) } else { length };
        if stored != expected {
            return Err(mismatch());
        }
    }
    let Some(record) = record else { return Ok(version.open(length, content)) };
    let has_customer_key = record.mode == EncryptionMode::Customer;
    Ok(ObjectContent::Encrypted(Box::new((Encrypted { version, length, has_customer_key }, content))))
}

fn stored_length(found: &FoundExtents) -> u64 {
    found.extents.iter().map(Extent::length).fold(0, u64::saturating_add)
}

struct Encrypted {
    version: Version,
    length: u64,
    has_customer_key: bool,
}

impl EncryptedContent for (Encrypted, FoundContent) {
    fn decrypt(self: Box<Self>, key: DataKey) -> StoreResult<ObjectContent> {
        match *self {
            (_, FoundContent::Inline(bytes)) if bytes.len() <= cairn_types::frame::FRAME_DATA_LENGTH => {
                key.frame_key(WHOLE_OBJECT)?.open(&bytes, 0, true).map(ObjectContent::Inline)
            }
            (encrypted, content) => Ok(ObjectContent::Chunks(Box::new((Arc::new(Unlocked { encrypted, key }), content)))),
        }
    }
}

struct Unlocked {
    encrypted: Encrypted,
    key: DataKey,
}

impl ObjectReader for (Arc<Unlocked>, FoundContent) {
    fn read(self: Box<Self>, range: Range<u64>) -> Pieces {
        let (unlocked, content) = *self;
        let Encrypted { ref version, length, .. } = unlocked.encrypted;
        if range.start > range.end || range.end > length {
            return stream::iter([Err(range_error(&range, length))]).boxed();
        }
        match content {
            FoundContent::Manifest(id, count) => {
                let parts = version.parts(id, count, length);
                let core = version.core.clone();
                parts.stream(core, range, move |part, within, earlier| Box::pin(unlocked.clone().part(part, within, earlier)))
            }
            _ if range.is_empty() => stream::empty().boxed(),
            content => stream::once(unlocked.body(WHOLE_OBJECT, length, content, range, None)).try_flatten().boxed(),
        }
    }
}

impl Unlocked {
    async fn part(self: Arc<Self>, part: Arc<Part>, within: Range<u64>, earlier: Option<Delivered>) -> StoreResult<Pieces> {
        let Part { span, salt, content } = &*part;
        let salt = salt.ok_or_else(mismatch)?;
        if stored_length(content) != encrypted_length(span.length) {
            return Err(mismatch());
        }
        self.body((span.number, salt), span.length, FoundContent::Extents(content.clone()), within, earlier).await
    }

    /// Streams a range of a whole object or of one part. `name` is its part number and salt.
    async fn body(
        self: Arc<Self>,
        name: (u32, Salt),
        length: u64,
        content: FoundContent,
        within: Range<u64>,
        earlier: Option<Delivered>,
    ) -> StoreResult<Pieces> {
        let Encrypted { version, has_customer_key, .. } = &self.encrypted;
        if *has_customer_key && let FoundContent::Extents(found) = &content {
            // The read reloads the blob records if this changes them (B13).
            Box::pin(crate::losses::recover_with_key(&version.core, found, name, &self.key)).await?;
        }
        let ciphertext = Version { earlier, ..version.clone() }.open(encrypted_length(length), content);
        Ok(frames::decrypt(self.key.frame_key(name)?, length, within, |stored| ciphertext.stream(stored)))
    }
}
