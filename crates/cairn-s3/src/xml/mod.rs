//! Reads and writes S3's XML documents.

pub mod documents;
pub(crate) mod export;
pub mod import;
pub mod reader;
pub mod schema;

pub use cairn_s3_wire::xml::writer;
