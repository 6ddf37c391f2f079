//! Reads S3's listings of objects, versions and incomplete uploads, one page at a time.

use cairn_admin_api::encode;
use cairn_s3::text::date;
use cairn_s3::xml::reader::Element;
use http::Method;
use serde::{Deserialize, Serialize};

use super::InBucket;
use crate::reply::Outcome;
use crate::visit::{Fields, decode};

/// S3's limit on the entries of one response.
pub const ENTRIES_MAX: usize = 1000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Objects,
    /// Versions and delete markers. Those of one key are listed newest first.
    Versions,
    Uploads,
}

/// A folder, an object, a version, a delete marker or an incomplete upload.
#[derive(Clone, Default, Serialize)]
pub struct Entry {
    /// The name of its element in the listing.
    pub kind: String,
    pub key: String,
    pub size: Option<u64>,
    pub modified: Option<String>,
    pub etag: Option<String>,
    /// The ID of the version or of the upload.
    pub version: Option<String>,
    pub latest: bool,
}

impl Entry {
    pub fn is_folder(&self) -> bool {
        self.kind == "CommonPrefixes"
    }

    pub fn is_marker(&self) -> bool {
        self.kind == "DeleteMarker"
    }

    pub fn is_upload(&self) -> bool {
        self.kind == "Upload"
    }

    /// When it was written, in Unix seconds. Listings have no finer times.
    pub fn seconds(&self) -> u64 {
        self.modified.as_deref().and_then(date::parse_iso8601).unwrap_or(0) / 1000
    }
}

/// Where a listing continues.
#[derive(Clone, Serialize, Deserialize)]
pub struct Position {
    /// A continuation token for [`Kind::Objects`], and otherwise a key.
    pub after: String,
    /// The ID of a version or an upload of that key.
    pub version: Option<String>,
}

impl Position {
    /// The inverse of [`Self::query`].
    pub fn of(fields: &Fields) -> Option<Self> {
        let after = Some(fields.exact("after")).filter(|after| !after.is_empty())?;
        Some(Self { after: after.to_owned(), version: fields.typed("after_version").map(Into::into) })
    }

    pub fn query(&self) -> String {
        let version = self.version.as_ref().map(|id| format!("&after_version={}", encode(id))).unwrap_or_default();
        format!("after={}{version}", encode(&self.after))
    }
}

/// What to list.
#[derive(Clone, Copy)]
pub struct Query<'a> {
    pub kind: Kind,
    pub prefix: &'a str,
    /// Whether a subfolder is one entry.
    pub has_folders: bool,
}

/// One page of a listing.
#[derive(Default)]
pub struct Listing {
    pub entries: Vec<Entry>,
    pub next: Option<Position>,
}

impl Query<'_> {
    pub async fn page(self, bucket: &InBucket<'_>, position: Option<&Position>, limit: usize) -> Outcome<Listing> {
        let (after, version) = (position.map(|at| at.after.as_str()), position.and_then(|at| at.version.as_deref()));
        // Keys are URL-encoded, because XML cannot hold every character.
        let request = bucket.request(Method::GET).query("prefix", self.prefix).query("encoding-type", "url");
        let (request, limit) = (request.optional("delimiter", self.has_folders.then_some("/")), limit.to_string());
        let (request, root) = match self.kind {
            Kind::Objects => {
                let request = request.query("list-type", "2").query("max-keys", &limit);
                (request.optional("continuation-token", after), "ListBucketResult")
            }
            Kind::Versions => {
                let request = request.subresource("versions").query("max-keys", &limit);
                (request.optional("key-marker", after).optional("version-id-marker", version), "ListVersionsResult")
            }
            Kind::Uploads => {
                let request = request.subresource("uploads").query("max-uploads", &limit);
                (request.optional("key-marker", after).optional("upload-id-marker", version), "ListMultipartUploadsResult")
            }
        };
        Listing::of(&request.parse(root).await?)
    }

    /// Lists from the start, up to `limit` entries.
    pub async fn first(self, bucket: &InBucket<'_>, limit: usize) -> Outcome<Listing> {
        let mut all = Listing::default();
        loop {
            let page = self.page(bucket, all.next.as_ref(), ENTRIES_MAX.min(limit - all.entries.len())).await?;
            all.entries.extend(page.entries);
            all.next = page.next;
            if all.next.is_none() || all.entries.len() >= limit {
                return Ok(all);
            }
        }
    }
}

impl Listing {
    fn of(document: &Element) -> Outcome<Self> {
        let mut entries = Vec::new();
        for element in &document.children {
            let text = |name| element.child_text(name);
            let Some(key) = text("Key").or(text("Prefix")) else { continue };
            entries.push(Entry {
                kind: element.name.clone(),
                key: decode(key)?,
                size: text("Size").and_then(|size| size.parse().ok()),
                modified: text("LastModified").or(text("Initiated")).map(Into::into),
                etag: text("ETag").map(Into::into),
                version: text("VersionId").or(text("UploadId")).map(Into::into),
                latest: text("IsLatest") != Some("false"),
            });
        }
        let text = |name| document.child_text(name);
        let after = text("NextKeyMarker").map(decode).transpose()?.or(text("NextContinuationToken").map(Into::into));
        let version = text("NextVersionIdMarker").or(text("NextUploadIdMarker")).map(Into::into);
        let next = after.filter(|_| text("IsTruncated") == Some("true")).map(|after| Position { after, version });
        Ok(Self { entries, next })
    }
}
