//! The objects that clients write. Bodies derive from the seed and a number, so they can be verified without being stored.

use std::collections::BTreeMap;
use std::sync::Arc;

use cairn_testkit::s3_client::TestResponse;
use md5::{Digest, Md5};
use parking_lot::Mutex;

use super::model::{ValueId, class};
use crate::seed;

/// The metadata header that identifies a value.
pub const NAME: &str = "x-amz-meta-value";

/// An object as it was written.
#[derive(Debug)]
pub struct Value {
    /// The pieces of the body in order, each as its number and length.
    pub pieces: Vec<(u64, usize)>,
    /// Its ETag, without quotes.
    pub etag: String,
}

/// Every value that a client has tried to write.
pub struct Values {
    seed: u64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    last: u32,
    values: BTreeMap<ValueId, Arc<Value>>,
    classes: BTreeMap<String, u32>,
}

fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |text, byte| format!("{text}{byte:02x}"))
}

impl Values {
    pub fn new(seed: u64) -> Self {
        Self { seed, state: Mutex::new(State::default()) }
    }

    fn insert(&self, id: ValueId, value: Value) {
        let mut state = self.state.lock();
        state.classes.insert(value.etag.clone(), class(id));
        state.values.insert(id, Arc::new(value));
    }

    /// Returns an unused number.
    pub fn number(&self) -> u64 {
        let mut state = self.state.lock();
        state.last += 1;
        state.last.into()
    }

    /// The bytes of a piece.
    pub fn piece(&self, number: u64, length: usize) -> Vec<u8> {
        seed::body(self.seed, number, length)
    }

    /// A piece's MD5 in ETag format.
    pub fn piece_etag(&self, number: u64, length: usize) -> String {
        hexadecimal(&Md5::digest(self.piece(number, length)))
    }

    /// Creates a value and returns its body.
    pub fn make(&self, length: usize) -> (ValueId, Vec<u8>) {
        let number = self.number();
        // All empty objects have the same ETag.
        let id = if length == 0 { number << 32 } else { number };
        let body = self.piece(id, length);
        self.insert(id, Value { pieces: vec![(id, length)], etag: hexadecimal(&Md5::digest(&body)) });
        (id, body)
    }

    /// Creates a value with the body and ETag of another.
    pub fn copy(&self, of: ValueId, value: &Value) -> ValueId {
        let id = self.number() << 32 | u64::from(class(of));
        self.insert(id, Value { pieces: value.pieces.clone(), etag: value.etag.clone() });
        id
    }

    /// Registers a multipart object. Its ETag is the MD5 of the parts' MD5s, and their count (AWS, "Checking object integrity").
    pub fn assemble(&self, id: ValueId, parts: &[(u64, usize)]) {
        let mut digest = Md5::new();
        for (number, length) in parts {
            digest.update(Md5::digest(self.piece(*number, *length)));
        }
        let etag = format!("{}-{}", hexadecimal(&digest.finalize()), parts.len());
        self.insert(id, Value { pieces: parts.to_vec(), etag });
    }

    pub fn get(&self, id: ValueId) -> Option<Arc<Value>> {
        self.state.lock().values.get(&id).cloned()
    }

    /// The [`class`] of the values with this unquoted ETag.
    pub fn class_of(&self, etag: &str) -> Option<u32> {
        self.state.lock().classes.get(etag).copied()
    }

    /// Returns the value that a GET or HEAD response identifies. Fails if it was never written or has the wrong ETag.
    pub fn named(&self, response: &TestResponse) -> Result<(ValueId, Arc<Value>), String> {
        let named = response.header(NAME).and_then(|text| text.parse().ok());
        let id: ValueId = named.ok_or_else(|| format!("an object without its metadata: {:?}", response.headers))?;
        let value = self.get(id).ok_or_else(|| format!("the object {id} was never written"))?;
        let etag = response.header("etag").map(|etag| etag.trim_matches('"'));
        if etag != Some(value.etag.as_str()) {
            return Err(format!("the object {id} has the ETag {etag:?} and not {}", value.etag));
        }
        Ok((id, value))
    }

    /// Verifies the bytes, length, ETag and metadata of a GET response. `range` is half-open.
    pub fn verify(&self, response: &TestResponse, range: Option<(usize, usize)>) -> Result<ValueId, String> {
        let (id, value) = self.named(response)?;
        let mut at = 0;
        let mut left = response.body.as_slice();
        for (number, length) in &value.pieces {
            let (from, to) = range.unwrap_or((0, usize::MAX));
            let (from, to) = (from.clamp(at, at + length) - at, to.clamp(at, at + length) - at);
            if from < to {
                let piece = self.piece(*number, *length);
                let (now, rest) = left.split_at_checked(to - from).ok_or_else(|| format!("the object {id} is cut short"))?;
                if now != &piece[from..to] {
                    return Err(format!("the object {id} has other bytes in its piece {number}"));
                }
                left = rest;
            }
            at += length;
        }
        if left.is_empty() { Ok(id) } else { Err(format!("the object {id} has {} bytes too many", left.len())) }
    }
}
