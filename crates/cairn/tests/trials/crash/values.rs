//! The objects that clients write. Bodies derive from the seed and a number, so they can be verified without being stored.

use std::collections::BTreeMap;
use std::sync::Arc;

use cairn_testkit::s3_client::TestResponse;

use parking_lot::Mutex;

use super::model::{ValueId, class};
use crate::s3::{Object, Piece, md5_of};
use crate::seed;

/// The metadata header that identifies a value.
pub const NAME: &str = "x-amz-meta-value";
/// Every value that a client has tried to write.
#[derive(Default)]
pub struct Values {
    seed: u64,
    state: Mutex<ValueRegistry>,
}

#[derive(Default)]
struct ValueRegistry {
    last: u32,
    values: BTreeMap<ValueId, Arc<Object>>,
    classes: BTreeMap<String, u32>,
}

impl Values {
    pub fn new(seed: u64) -> Self {
        Self { seed, state: Mutex::new(ValueRegistry::default()) }
    }

    fn insert(&self, id: ValueId, value: Object) {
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
        md5_of(&self.piece(number, length))
    }

    /// Creates a value and returns its body.
    pub fn make(&self, length: usize) -> (ValueId, Vec<u8>) {
        let number = self.number();
        // All empty objects have the same ETag.
        let id = if length == 0 { number << 32 } else { number };
        let body = self.piece(id, length);
        self.insert(id, Object::single((id, length), &body));
        (id, body)
    }

    /// Creates a value with the body and ETag of another.
    pub fn copy(&self, of: ValueId, value: &Object) -> ValueId {
        let id = self.number() << 32 | u64::from(class(of));
        self.insert(id, value.clone());
        id
    }

    /// Registers a multipart object.
    pub fn assemble(&self, id: ValueId, parts: &[Piece]) {
        let parts: Vec<_> = parts.iter().map(|piece| (*piece, self.piece_etag(piece.0, piece.1))).collect();
        self.insert(id, Object::multipart(&parts));
    }

    pub fn get(&self, id: ValueId) -> Option<Arc<Object>> {
        self.state.lock().values.get(&id).cloned()
    }

    /// The [`class`] of the values with this unquoted ETag.
    pub fn class_of(&self, etag: &str) -> Option<u32> {
        self.state.lock().classes.get(etag).copied()
    }

    /// Verifies the bytes, length, ETag and metadata of a GET response. `range` is half-open.
    pub fn verify(&self, response: &TestResponse, range: Option<(usize, usize)>) -> Result<ValueId, String> {
        let id = response.header(NAME).and_then(|text| text.parse().ok());
        let id: ValueId = id.ok_or_else(|| format!("an object without its metadata: {:?}", response.headers))?;
        let value = self.get(id).ok_or_else(|| format!("the object {id} was never written"))?;
        value.verify(self.seed, response, range).map_err(|what| format!("the object {id}: {what}"))?;
        Ok(id)
    }
}
