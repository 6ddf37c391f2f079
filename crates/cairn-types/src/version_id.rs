//! Version ids that another S3 service issued (ADR 40).

use bytes::Bytes;

use crate::codec::{Field, Problem, write_bytes};

/// The text of an imported version's id, if it does not have the form of Cairn's own.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ForeignId {
    bytes: [u8; Self::LENGTH_MAX],
    length: u8,
}

impl ForeignId {
    /// The longest id. MinIO's have 36 characters, and those of AWS and Ceph 32.
    pub const LENGTH_MAX: usize = 46;

    /// Accepts up to [`Self::LENGTH_MAX`] printable ASCII characters.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let mut bytes = [0; Self::LENGTH_MAX];
        bytes.get_mut(..text.len())?.copy_from_slice(text);
        (!text.is_empty() && text.iter().all(u8::is_ascii_graphic)).then_some(Self { bytes, length: text.len() as u8 })
    }

    /// The id as clients see it.
    #[must_use]
    pub fn as_str(&self) -> &str {
        self.bytes.get(..usize::from(self.length)).and_then(|text| std::str::from_utf8(text).ok()).unwrap_or_default()
    }
}

impl Field for ForeignId {
    fn write(&self, out: &mut Vec<u8>) {
        write_bytes(self.as_str().as_bytes(), out);
    }

    fn read(from: &mut Bytes) -> Result<Self, Problem> {
        Self::parse(&Bytes::read(from)?).ok_or(Problem::Value("a version's id"))
    }
}
