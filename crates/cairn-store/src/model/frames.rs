//! Encrypts and decrypts a body frame by frame (C3).
//!
//! ```text
//! body  = frame+        frame = ciphertext (65,520 bytes; the last one 0 to 65,520) tag (16)
//! nonce = frame index (8 bytes, big-endian) ‖ 0 0 0 ‖ 1 for the last frame, otherwise 0
//! ```
//!
//! The frame key binds the frames to their version, part and salt ([`DataKey`]). The nonce binds their order and the body's end.

use std::ops::Range;
use std::sync::LazyLock;
use std::task::{Context, Poll, ready};

use aws_lc_rs::aead::{Aad, LessSafeKey, NONCE_LEN, Nonce};
use bytes::{Bytes, BytesMut};
use cairn_disk::ReadBuffers;
use cairn_types::records::{
    ENCRYPTED_FRAME_DATA_LENGTH as DATA_LENGTH, ENCRYPTED_FRAME_TAG_LENGTH as TAG_LENGTH, Salt, encrypted_frame_count,
    encrypted_length,
};
use futures::stream::{self, BoxStream, StreamExt};

use super::data_key::DataKey;
pub(crate) use super::data_key::WHOLE_OBJECT;
use super::{BodyEncryption, BodyFailed, Digests, ObjectBody, StoreError, StoreResult};

const STORED_LENGTH: u64 = (DATA_LENGTH + TAG_LENGTH) as u64;

/// A reused buffer needs no zeroing, and is often still in the CPU's cache.
static PLAINTEXT_BUFFERS: LazyLock<ReadBuffers> = LazyLock::new(ReadBuffers::default);

/// The key of one body.
pub(crate) struct FrameKey(pub(super) LessSafeKey);

fn nonce(index: u64, is_last: bool) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[..8].copy_from_slice(&index.to_be_bytes());
    nonce[NONCE_LEN - 1] = is_last.into();
    Nonce::assume_unique_for_key(nonce)
}

impl FrameKey {
    /// Authenticates and decrypts one frame.
    pub(crate) fn open(&self, frame: &[u8], index: u64, is_last: bool) -> StoreResult<Bytes> {
        let forged = || StoreError::Corrupt(format!("encrypted frame {index} failed authentication"));
        let (ciphertext, tag) = frame.split_last_chunk::<TAG_LENGTH>().ok_or_else(forged)?;
        PLAINTEXT_BUFFERS.read(ciphertext.len(), |plaintext| {
            let opened = self.0.open_separate_gather(nonce(index, is_last), Aad::empty(), ciphertext, tag, plaintext);
            opened.map(|()| ciphertext.len()).map_err(|_| forged())
        })
    }
}

/// A body that yields the ciphertext of another. It holds one frame in memory.
pub struct EncryptingBody<'a> {
    plaintext: &'a mut dyn ObjectBody,
    data_key: DataKey,
    frame_key: FrameKey,
    salt: Salt,
    /// The rest of the last piece of plaintext.
    pending: Bytes,
    /// The next frame. It is sent only when it is known whether more data follows.
    frame: Vec<u8>,
    index: u64,
    length: u64,
    has_ended: bool,
    checksum: Option<cairn_types::Checksum>,
}

impl<'a> EncryptingBody<'a> {
    pub(super) fn new(plaintext: &'a mut dyn ObjectBody, data_key: DataKey, body: (u32, Salt)) -> StoreResult<Self> {
        let frame_key = data_key.frame_key(body)?;
        let pending = Bytes::new();
        let frame = Vec::new();
        Ok(Self {
            plaintext,
            data_key,
            frame_key,
            salt: body.1,
            pending,
            frame,
            index: 0,
            length: 0,
            has_ended: false,
            checksum: None,
        })
    }

    /// The checksum of the plaintext, once the body is finished. The stored one may be sealed.
    #[must_use]
    pub fn checksum(&self) -> Option<cairn_types::Checksum> {
        self.checksum
    }

    fn seal(&mut self, is_last: bool) -> Result<Bytes, BodyFailed> {
        let mut frame = std::mem::take(&mut self.frame);
        let tag = self.frame_key.0.seal_in_place_separate_tag(nonce(self.index, is_last), Aad::empty(), &mut frame);
        self.index += 1;
        frame.extend_from_slice(tag.map_err(|_| BodyFailed)?.as_ref());
        Ok(frame.into())
    }
}

impl ObjectBody for EncryptingBody<'_> {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, BodyFailed>>> {
        while !self.has_ended {
            if self.pending.is_empty() {
                let Some(piece) = ready!(self.plaintext.poll_next(context)) else {
                    self.has_ended = true;
                    return Poll::Ready(Some(self.seal(true)));
                };
                self.pending = piece?;
            } else if self.frame.len() == DATA_LENGTH {
                return Poll::Ready(Some(self.seal(false)));
            } else {
                if self.frame.is_empty() {
                    let rest = self.plaintext.length().saturating_sub(self.length);
                    self.frame.reserve_exact(rest.min(DATA_LENGTH as u64) as usize + TAG_LENGTH);
                }
                let piece = self.pending.split_to(self.pending.len().min(DATA_LENGTH - self.frame.len()));
                self.frame.extend_from_slice(&piece);
                self.length += piece.len() as u64;
            }
        }
        Poll::Ready(None)
    }

    fn poll_finish(&mut self, context: &mut Context<'_>) -> Poll<Result<Digests, BodyFailed>> {
        let digests = ready!(self.plaintext.poll_finish(context))?;
        self.checksum = digests.checksum;
        Poll::Ready(self.data_key.seal_digests(digests).map_err(|_| BodyFailed))
    }

    fn length(&self) -> u64 {
        encrypted_length(self.plaintext.length())
    }

    fn object_length(&self) -> u64 {
        self.plaintext.length()
    }

    fn has_exact_length(&self) -> bool {
        self.plaintext.has_exact_length()
    }

    fn encryption(&self) -> Option<BodyEncryption> {
        Some(BodyEncryption { length: self.length, salt: self.salt })
    }
}

/// The whole frames that hold a range of a body of `length` plaintext bytes.
pub(crate) fn ciphertext_range(length: u64, range: &Range<u64>) -> Range<u64> {
    let first = range.start / DATA_LENGTH as u64;
    let end = range.end.div_ceil(DATA_LENGTH as u64);
    first * STORED_LENGTH..encrypted_length(length).min(end * STORED_LENGTH)
}

/// Decrypts a range of a body of `length` plaintext bytes. `read` streams a range of the ciphertext.
pub(crate) fn decrypt(
    key: FrameKey,
    length: u64,
    range: Range<u64>,
    read: impl FnOnce(Range<u64>) -> BoxStream<'static, StoreResult<Bytes>>,
) -> BoxStream<'static, StoreResult<Bytes>> {
    if range.is_empty() {
        return stream::empty().boxed();
    }
    let ciphertext = read(ciphertext_range(length, &range));
    let decrypting = Decrypting { key, length, range, ciphertext, pending: Bytes::new() };
    stream::try_unfold(decrypting, |mut decrypting| async move { Ok(decrypting.next().await?.map(|bytes| (bytes, decrypting))) })
        .boxed()
}

struct Decrypting {
    key: FrameKey,
    length: u64,
    /// The plaintext that has not been returned yet.
    range: Range<u64>,
    ciphertext: BoxStream<'static, StoreResult<Bytes>>,
    pending: Bytes,
}

impl Decrypting {
    async fn next(&mut self) -> StoreResult<Option<Bytes>> {
        if self.range.is_empty() {
            return Ok(None);
        }
        let index = self.range.start / DATA_LENGTH as u64;
        let start = index * DATA_LENGTH as u64;
        let end = self.length.min(start + DATA_LENGTH as u64);
        let frame = self.take((end - start) as usize + TAG_LENGTH).await?;
        let plaintext = self.key.open(&frame, index, index + 1 == encrypted_frame_count(self.length))?;
        let wanted = (self.range.start - start) as usize..(self.range.end.min(end) - start) as usize;
        self.range.start = end;
        Ok(Some(plaintext.slice(wanted)))
    }

    /// The next `length` bytes of ciphertext. They are copied only if they span pieces, which is rare.
    async fn take(&mut self, length: usize) -> StoreResult<Bytes> {
        let mut joined = BytesMut::new();
        while joined.len() < length {
            if self.pending.is_empty() {
                let truncated = || StoreError::Corrupt("encrypted data is truncated".to_owned());
                self.pending = self.ciphertext.next().await.ok_or_else(truncated)??;
            }
            let piece = self.pending.split_to(self.pending.len().min(length - joined.len()));
            if piece.len() == length {
                return Ok(piece);
            }
            joined.extend_from_slice(&piece);
        }
        Ok(joined.freeze())
    }
}
