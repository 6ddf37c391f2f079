//! Encrypts and authenticates the files of a backup at a remote (S10).
//!
//! A file is a random salt, followed by segments of 64 KiB. AES-256-GCM seals each segment with its number as the nonce. The key
//! of the file is an HMAC-SHA-256 of its salt and its name, so a segment is valid in one place only. Every file's contents end
//! with a marker, which reveals a truncation.

use std::io;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::hmac;
use bytes::Bytes;

use super::medium::Medium;

pub(super) const KEY_BYTES: usize = 32;
const SALT_BYTES: usize = 32;
const TAG_BYTES: usize = 16;
const SEGMENT_BYTES: usize = 64 << 10;
const STORED_SEGMENT_BYTES: usize = SEGMENT_BYTES + TAG_BYTES;
/// The fewest segments in one request. They hold most small files.
const SEGMENTS_MIN: usize = 17;

/// The key of one destination.
#[derive(Clone)]
pub(super) struct BackupKey(hmac::Key);

fn failed(_: aws_lc_rs::error::Unspecified) -> io::Error {
    io::Error::other("the cipher has failed")
}

fn nonce(segment: u64) -> Nonce {
    let mut bytes = [0; NONCE_LEN];
    bytes[..8].copy_from_slice(&segment.to_le_bytes());
    Nonce::assume_unique_for_key(bytes)
}

/// The length of the encrypted file for these many bytes.
pub(super) fn stored_length(length: u64) -> u64 {
    SALT_BYTES as u64 + length + length.div_ceil(SEGMENT_BYTES as u64) * TAG_BYTES as u64
}

impl BackupKey {
    pub fn new(secret: &[u8]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, secret))
    }

    /// A keyed digest. Each use has its own `purpose`, which ends with a zero byte.
    pub fn digest(&self, purpose: &[u8], pieces: &[&[u8]]) -> hmac::Tag {
        let mut context = hmac::Context::with_key(&self.0);
        context.update(purpose);
        for piece in pieces {
            context.update(piece);
        }
        context.sign()
    }

    fn of_file(&self, salt: &[u8], name: &str) -> io::Result<LessSafeKey> {
        let key = self.digest(b"file\0", &[salt, name.as_bytes()]);
        Ok(LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key.as_ref()).map_err(failed)?))
    }
}

/// Encrypts one file.
pub(super) struct Sealer {
    key: LessSafeKey,
    segment: u64,
    /// What is sealed, followed by the start of the next segment.
    buffer: Vec<u8>,
    sealed: usize,
}

impl Sealer {
    pub fn new(key: &BackupKey, name: &str) -> io::Result<Self> {
        let mut salt = vec![0; SALT_BYTES];
        aws_lc_rs::rand::fill(&mut salt).map_err(failed)?;
        Ok(Self { key: key.of_file(&salt, name)?, segment: 0, buffer: salt, sealed: SALT_BYTES })
    }

    /// Returns the next bytes of the encrypted file. A segment that is not full waits, unless this is the end.
    pub fn seal(&mut self, pieces: &[Bytes], is_end: bool) -> io::Result<Bytes> {
        let length: usize = pieces.iter().map(Bytes::len).sum();
        self.buffer.reserve_exact(length + (length / SEGMENT_BYTES + 2) * TAG_BYTES);
        for mut rest in pieces.iter().map(|piece| &piece[..]) {
            while !rest.is_empty() {
                let room = self.sealed + SEGMENT_BYTES - self.buffer.len();
                let (start, after) = rest.split_at(room.min(rest.len()));
                self.buffer.extend_from_slice(start);
                rest = after;
                if start.len() == room {
                    self.seal_segment()?;
                }
            }
        }
        if is_end && self.buffer.len() > self.sealed {
            self.seal_segment()?;
        }
        let waiting = self.buffer.split_off(std::mem::take(&mut self.sealed));
        Ok(std::mem::replace(&mut self.buffer, waiting).into())
    }

    fn seal_segment(&mut self) -> io::Result<()> {
        let tag = self.key.seal_in_place_separate_tag(nonce(self.segment), Aad::empty(), &mut self.buffer[self.sealed..]);
        self.buffer.extend_from_slice(tag.map_err(failed)?.as_ref());
        self.segment += 1;
        self.sealed = self.buffer.len();
        Ok(())
    }
}

/// Decrypts one file, and keeps the segments that it has fetched last.
///
/// A segment that fails authentication reads as random bytes, which no attacker can predict. The checksum of its record then
/// fails, like that of a bad sector, and the other records stay readable.
pub(super) struct Opener {
    key: LessSafeKey,
    /// The offset of `window` in the decrypted file.
    start: u64,
    window: Bytes,
    /// Whether the file ends with the window.
    is_at_end: bool,
}

impl Opener {
    pub async fn new(key: &BackupKey, medium: &dyn Medium, name: &str) -> io::Result<Self> {
        let mut stored = medium.read(name, 0, SALT_BYTES + SEGMENTS_MIN * STORED_SEGMENT_BYTES).await?;
        let salt = stored.split_to(SALT_BYTES.min(stored.len()));
        let mut opener = Self { key: key.of_file(&salt, name)?, start: 0, window: Bytes::new(), is_at_end: false };
        opener.load(0, SEGMENTS_MIN, &stored)?;
        Ok(opener)
    }

    fn load(&mut self, first: u64, requested: usize, stored: &[u8]) -> io::Result<()> {
        let mut window = Vec::with_capacity(stored.len());
        for (number, segment) in (first..).zip(stored.chunks(STORED_SEGMENT_BYTES)) {
            let start = window.len();
            window.extend_from_slice(segment);
            if self.key.open_in_place(nonce(number), Aad::empty(), &mut window[start..]).is_err() {
                aws_lc_rs::rand::fill(&mut window[start..]).map_err(failed)?;
            }
            window.truncate(start + segment.len().saturating_sub(TAG_BYTES));
        }
        self.start = first * SEGMENT_BYTES as u64;
        self.window = window.into();
        self.is_at_end = stored.len() < requested * STORED_SEGMENT_BYTES;
        Ok(())
    }

    /// What the window has of these bytes, from their start on.
    fn cached(&self, offset: u64, length: usize) -> Bytes {
        let Some(from) = offset.checked_sub(self.start).filter(|from| *from < self.window.len() as u64) else {
            return Bytes::new();
        };
        self.window.slice(from as usize..self.window.len().min(from as usize + length))
    }

    /// Like [`Medium::read`].
    pub async fn read(&mut self, medium: &dyn Medium, name: &str, offset: u64, length: usize) -> io::Result<Bytes> {
        let head = self.cached(offset, length);
        if head.len() == length || (self.is_at_end && offset >= self.start) {
            return Ok(head);
        }
        let (offset, length) = (offset + head.len() as u64, length - head.len());
        let first = offset / SEGMENT_BYTES as u64;
        // The additional segments cover the parts of segments at both ends, and the header of the next record.
        let count = (length / SEGMENT_BYTES + 3).max(SEGMENTS_MIN);
        let from = SALT_BYTES as u64 + first * STORED_SEGMENT_BYTES as u64;
        let stored = medium.read(name, from, count * STORED_SEGMENT_BYTES).await?;
        self.load(first, count, &stored)?;
        let tail = self.cached(offset, length);
        Ok(if head.is_empty() { tail } else { [head, tail].concat().into() })
    }
}
