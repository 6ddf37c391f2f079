//! The S3 client of remotes, the console and the operator. It builds and signs requests, and reads listings and errors.
//!
//! Each caller has its own transport and its own policy for retries. The test kit and the load generator have independent
//! clients, so that a fault in the formats that this client shares with the server cannot hide.

mod listing;
mod request;

use http::{HeaderMap, StatusCode};

pub use self::listing::{Entry, EntryKind, InvalidListing, ListingKind, ListingPage, ListingQuery};
pub use self::request::{InvalidRequest, Request, Signer};
use crate::xml::{self, Element};

/// Returns the value of a header, if it is UTF-8.
pub fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    std::str::from_utf8(headers.get(name)?.as_bytes()).ok()
}

/// An error that a server has reported.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ErrorResponse {
    /// The HTTP status.
    pub status: StatusCode,
    /// S3's error code. It is empty if the response has no error document, as for a `HEAD`.
    pub code: String,
    /// The server's message, which may be empty too.
    pub message: String,
    /// Whether the request named a delete marker.
    pub is_delete_marker: bool,
}

impl ErrorResponse {
    /// Reads a response.
    pub fn read(status: StatusCode, headers: &HeaderMap, body: &[u8]) -> Self {
        let is_delete_marker = header(headers, "x-amz-delete-marker") == Some("true");
        Self { is_delete_marker, ..Self::of_element(status, &xml::parse(body, "Error").unwrap_or_default()) }
    }

    /// Reads an `Error` element, which may be one of several in a `DeleteResult`.
    pub fn of_element(status: StatusCode, error: &Element) -> Self {
        let field = |name| error.child_text(name).unwrap_or_default().to_owned();
        Self { status, code: field("Code"), message: field("Message"), is_delete_marker: false }
    }
}

#[cfg(test)]
mod tests;
