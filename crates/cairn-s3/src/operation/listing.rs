//! The parameters and key encoding shared by the list operations.

use std::borrow::Cow;

use cairn_store::api::{Bucket, ListEntry, ListPosition, ListScope, Page};
use cairn_types::records::VersionSummary;
use cairn_types::{ChecksumAlgorithm, ChecksumType, WallTime};

use super::S3Call;
use crate::error::{S3Error, S3Result};
use crate::text::{date, percent};
use crate::xml::writer::XmlWriter;

/// AWS's limit on the page size.
pub(super) const ENTRIES_MAX: u32 = 1000;

/// The parameters of every key listing.
pub(super) struct Listing<'a> {
    pub(super) prefix: &'a str,
    pub(super) delimiter: Option<&'a str>,
    /// The effective page size. With 0, the store is not queried.
    pub(super) limit: u32,
    /// `encoding-type=url`.
    pub(super) is_encoded: bool,
}

impl<'a> Listing<'a> {
    /// Parses the parameters. `limit_name` is `max-keys` or `max-uploads`.
    pub(super) fn parse(call: &S3Call<'a>, limit_name: &'static str) -> S3Result<Self> {
        let query = call.query;
        let is_encoded = match query.get("encoding-type") {
            None => false,
            Some(value) if value.eq_ignore_ascii_case("url") => true,
            Some(value) => {
                return Err(S3Error::invalid_argument("encoding-type", value, "Invalid Encoding Method specified in Request"));
            }
        };
        Ok(Self {
            prefix: query.get("prefix").unwrap_or_default(),
            delimiter: query.get_non_empty("delimiter"),
            limit: parse_limit(call, limit_name)?,
            is_encoded,
        })
    }

    /// The store's parameters for this listing.
    pub(super) fn scope(&self, bucket: &Bucket) -> ListScope {
        ListScope {
            bucket: bucket.id,
            prefix: self.prefix.to_owned(),
            delimiter: self.delimiter.map(str::to_owned),
            limit: self.limit,
        }
    }

    /// Encodes a key or prefix according to `encoding-type`.
    pub(super) fn show<'t>(&self, text: &'t str) -> Cow<'t, str> {
        if self.is_encoded { percent::encode(text, true) } else { Cow::Borrowed(text) }
    }

    /// Converts a marker, which is a key or a common prefix from an earlier page, to a position in the listing.
    pub(super) fn position(&self, marker: &str) -> ListPosition {
        let is_common_prefix = match (self.delimiter, marker.strip_prefix(self.prefix)) {
            (Some(delimiter), Some(rest)) => rest.find(delimiter).is_some_and(|at| at + delimiter.len() == rest.len()),
            _ => false,
        };
        if is_common_prefix { ListPosition::Prefix(marker.to_owned()) } else { ListPosition::Key(marker.to_owned()) }
    }

    pub(super) fn write_prefix_and_delimiter(&self, writer: &mut XmlWriter) {
        writer.text("Prefix", &self.show(self.prefix));
        self.write_delimiter(writer);
    }

    pub(super) fn write_delimiter(&self, writer: &mut XmlWriter) {
        if let Some(delimiter) = self.delimiter {
            writer.text("Delimiter", &self.show(delimiter));
        }
        if self.is_encoded {
            writer.text("EncodingType", "url");
        }
    }

    pub(super) fn write_common_prefixes<T>(&self, writer: &mut XmlWriter, page: &Page<ListEntry<T>>) {
        for entry in &page.entries {
            if let ListEntry::Prefix(prefix) = entry {
                writer.open("CommonPrefixes");
                writer.text("Prefix", &self.show(prefix));
                writer.close("CommonPrefixes");
            }
        }
    }
}

/// Parses a page size from 0 to 2^31-1 and caps it at 1,000.
pub(super) fn parse_limit(call: &S3Call<'_>, name: &'static str) -> S3Result<u32> {
    let Some(text) = call.query.get_non_empty(name) else { return Ok(ENTRIES_MAX) };
    match text.parse::<i64>() {
        Ok(value) if value < 0 || value > i64::from(i32::MAX) => {
            Err(S3Error::invalid_argument(name, text, format!("Argument {name} must be an integer between 0 and 2147483647")))
        }
        Ok(value) => Ok(u32::try_from(value).unwrap_or(ENTRIES_MAX).min(ENTRIES_MAX)),
        Err(_) => Err(S3Error::invalid_argument(name, text, format!("Provided {name} not an integer or within integer range"))),
    }
}

/// Writes the checksum's algorithm and type.
pub(super) fn write_checksum_kind(writer: &mut XmlWriter, checksum: Option<(ChecksumAlgorithm, ChecksumType)>) {
    if let Some((algorithm, kind)) = checksum {
        writer.text("ChecksumAlgorithm", algorithm.name());
        writer.text("ChecksumType", kind.name());
    }
}

/// The entries of a page that are not common prefixes.
pub(super) fn items<T>(page: &Page<ListEntry<T>>) -> impl DoubleEndedIterator<Item = &T> {
    page.entries.iter().filter_map(|entry| if let ListEntry::Item(item) = entry { Some(item) } else { None })
}

/// Writes a version's date, normally in whole seconds. An imported bucket keeps the milliseconds that its source listed, because
/// sync tools would otherwise copy its objects again.
pub(super) fn write_last_modified(writer: &mut XmlWriter, bucket: &Bucket, time: WallTime) {
    let format = if bucket.is_imported() { date::iso8601 } else { date::iso8601_whole_seconds };
    writer.bytes("LastModified", &format(time.0));
}

/// Writes a version's ETag, checksum and size.
pub(super) fn write_content(writer: &mut XmlWriter, version: &VersionSummary) {
    writer.etag("ETag", version.etag);
    write_checksum_kind(writer, version.checksum.map(|checksum| (checksum.algorithm(), checksum.checksum_type())));
    writer.value("Size", version.length);
}
