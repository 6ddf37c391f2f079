//! Reads S3's listings of objects, versions and incomplete uploads, one page at a time.

use cairn_admin_api::encode;
pub use cairn_s3_wire::client::{Entry, ListingKind as Kind};
use cairn_s3_wire::client::{ListingPage, ListingQuery};
use serde::{Deserialize, Serialize};

use super::InBucket;
use super::s3::S3Request;
use crate::reply::{Outcome, Problem};
use crate::visit::Fields;

/// S3's limit on the entries of one response.
pub const ENTRIES_MAX: usize = 1000;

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
        let after = fields.exact("after");
        if after.is_empty() {
            return None;
        }
        Some(Self { after: after.to_owned(), version: fields.typed("after_version").map(Into::into) })
    }

    pub fn query(&self) -> String {
        let version = self.version.as_ref().map_or_default(|id| format!("&after_version={}", encode(id)));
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
        let after = position.map(|at| at.after.as_str());
        let version = position.and_then(|at| at.version.as_deref());
        let delimiter = self.has_folders.then_some("/");
        let query = ListingQuery { prefix: self.prefix, delimiter, after, after_id: version };
        let request = self.kind.request(bucket.name, query, limit);
        let document = S3Request::new(bucket.user, request).parse(self.kind.root()).await?;
        let ListingPage { entries, is_truncated, next_marker, next_id } =
            ListingPage::read(&document).map_err(Problem::internal)?;
        let next = match next_marker {
            Some(after) if is_truncated => Some(Position { after, version: next_id }),
            _ => None,
        };
        Ok(Listing { entries, next })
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
