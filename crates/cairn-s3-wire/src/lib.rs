//! S3's wire formats: text encodings, XML and Signature Version 4, and the [`client`] that is built on them. No I/O.
//!
//! The server calls this crate for every request and for every entry of a listing. The release profile has no link-time
//! optimization, so the small functions on that path are `#[inline]`.

pub mod client;
pub mod sigv4;
pub mod text;
pub mod xml;
