//! Requests and reads one page of a listing of objects, versions or incomplete uploads.

use http::Method;
use schemars::JsonSchema;
use serde::Serialize;

use super::Request;
use crate::text::{date, percent};
use crate::xml::Element;

/// What a listing contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListingKind {
    /// Current objects (`ListObjectsV2`).
    Objects,
    /// Versions and delete markers.
    Versions,
    /// Incomplete multipart uploads.
    Uploads,
}

/// The keys that a listing selects, and where its page starts. The default is the first page of the whole bucket.
#[derive(Clone, Copy, Debug, Default)]
pub struct ListingQuery<'a> {
    /// Selects the keys that start with this text.
    pub prefix: &'a str,
    /// Groups keys into common prefixes.
    pub delimiter: Option<&'a str>,
    /// The previous page's [`ListingPage::next_marker`].
    pub after: Option<&'a str>,
    /// The previous page's [`ListingPage::next_id`].
    pub after_id: Option<&'a str>,
}

impl ListingKind {
    /// The root element of a page.
    pub fn root(self) -> &'static str {
        match self {
            Self::Objects => "ListBucketResult",
            Self::Versions => "ListVersionsResult",
            Self::Uploads => "ListMultipartUploadsResult",
        }
    }

    /// Starts the request for a page.
    pub fn request(self, bucket: &str, query: ListingQuery<'_>, limit: usize) -> Request {
        let ListingQuery { prefix, delimiter, after, after_id } = query;
        // Keys are URL-encoded, because XML cannot hold every character.
        let request = Request::bucket(Method::GET, bucket).query("encoding-type", "url");
        let request = request.query("prefix", prefix).query("delimiter", delimiter);
        let request = request.query(if self == Self::Uploads { "max-uploads" } else { "max-keys" }, &*limit.to_string());
        match self {
            Self::Objects => request.query("list-type", "2").query("continuation-token", after),
            Self::Versions => request.subresource("versions").query("key-marker", after).query("version-id-marker", after_id),
            Self::Uploads => request.subresource("uploads").query("key-marker", after).query("upload-id-marker", after_id),
        }
    }
}

/// The kind of an [`Entry`], by the name of its element.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub enum EntryKind {
    /// A current object.
    #[default]
    Contents,
    /// A version of an object.
    Version,
    /// A delete marker.
    DeleteMarker,
    /// An incomplete upload.
    Upload,
    /// The keys that share a prefix up to the delimiter.
    CommonPrefixes,
}

/// One entry of a listing. The caller decides which of the optional fields it requires.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Entry {
    /// What it is.
    pub kind: EntryKind,
    /// The decoded key or prefix.
    pub key: String,
    /// The length in bytes.
    pub size: Option<u64>,
    /// When it was written or initiated, as the server wrote it.
    pub modified: Option<String>,
    /// The ETag, with its quotes.
    pub etag: Option<String>,
    /// The ID of the version or of the upload.
    pub version: Option<String>,
    /// `false` only if the server says that the version is not current.
    pub latest: bool,
    /// The name of the storage class.
    pub storage_class: Option<String>,
}

impl Entry {
    /// Whether it is a common prefix.
    pub fn is_folder(&self) -> bool {
        self.kind == EntryKind::CommonPrefixes
    }

    /// Whether it is a delete marker.
    pub fn is_marker(&self) -> bool {
        self.kind == EntryKind::DeleteMarker
    }

    /// Whether it is an incomplete upload.
    pub fn is_upload(&self) -> bool {
        self.kind == EntryKind::Upload
    }

    /// [`Self::modified`] in Unix milliseconds.
    pub fn modified_ms(&self) -> Option<u64> {
        date::parse_iso8601(self.modified.as_deref()?)
    }
}

/// A listing lacks this field, or has an invalid one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the listing has no valid {0}")]
pub struct InvalidListing(pub &'static str);

/// One response to a listing request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListingPage {
    /// The entries, in the server's order.
    pub entries: Vec<Entry>,
    /// Whether more entries follow.
    pub is_truncated: bool,
    /// Where the next page starts, according to the server: a continuation token for [`ListingKind::Objects`], and otherwise a
    /// key.
    pub next_marker: Option<String>,
    /// The ID of a version or an upload of that key.
    pub next_id: Option<String>,
}

impl ListingPage {
    /// Reads a page of any kind. An entry whose name cannot be read fails the page, so that no key is dropped silently.
    pub fn read(root: &Element) -> Result<Self, InvalidListing> {
        // Not every server honours `encoding-type`.
        let is_encoded = root.child_text("EncodingType") == Some("url");
        let name = |element: &Element, field| {
            let name = &element.child(field)?.text;
            if is_encoded { percent::decode_query(name).ok().map(String::from) } else { Some(name.clone()) }
        };
        let mut entries = Vec::with_capacity(root.children.len());
        for element in &root.children {
            let (kind, field) = match element.name.as_str() {
                "Contents" => (EntryKind::Contents, "Key"),
                "Version" => (EntryKind::Version, "Key"),
                "DeleteMarker" => (EntryKind::DeleteMarker, "Key"),
                "Upload" => (EntryKind::Upload, "Key"),
                "CommonPrefixes" => (EntryKind::CommonPrefixes, "Prefix"),
                _ => continue,
            };
            let text = |name| element.child_text(name).map(str::to_owned);
            entries.push(Entry {
                kind,
                key: name(element, field).ok_or(InvalidListing(field))?,
                size: element.child_text("Size").and_then(|size| size.parse().ok()),
                modified: text("LastModified").or_else(|| text("Initiated")),
                etag: text("ETag"),
                version: text("VersionId").or_else(|| text("UploadId")).filter(|id| !id.is_empty()),
                latest: element.child_text("IsLatest") != Some("false"),
                storage_class: text("StorageClass"),
            });
        }
        let text = |name| root.child_text(name).map(str::to_owned);
        Ok(Self {
            entries,
            is_truncated: root.child_text("IsTruncated").ok_or(InvalidListing("IsTruncated"))? == "true",
            next_marker: name(root, "NextKeyMarker").or_else(|| text("NextContinuationToken")),
            next_id: text("NextVersionIdMarker").or_else(|| text("NextUploadIdMarker")),
        })
    }
}
