//! The XML parser, and S3's error for a document that it rejects.

pub use cairn_s3_wire::xml::reader::*;

use crate::error::{S3Error, code};

/// Returns the `MalformedXML` error.
#[must_use]
pub fn malformed() -> S3Error {
    S3Error::new(&code::MALFORMED_XML)
}

impl From<Malformed> for S3Error {
    fn from(_: Malformed) -> Self {
        malformed()
    }
}
