//! Reads and writes S3's XML documents.

pub mod reader;
pub mod writer;
