//! Finds what already has the new names of a copy or a move, and tells an earlier copy from a conflict.

use cairn_s3_wire::client::{self, ListingPage, ListingQuery};
use cairn_store::api::{GetObject, ObjectHead};
use futures::{StreamExt as _, stream};
use http::{HeaderMap, StatusCode};

use super::change::{COPIED_HEADERS, REQUESTS_AT_ONCE};
use crate::reply::{Outcome, Problem};
use crate::user::InBucket;
use crate::user::listing::{ENTRIES_MAX, Entry, Kind};
use crate::user::s3::S3Request;

/// With [`COPIED_HEADERS`] and the user's metadata, what a copy has in common with its source.
const COMPARED_HEADERS: [&str; 8] = [
    "etag",
    "content-length",
    "content-type",
    "content-encoding",
    "content-disposition",
    "content-language",
    "cache-control",
    "expires",
];

/// What has the new name of an object.
pub enum Occupant {
    None,
    /// An identical copy. It holds the ETag of both.
    Copy(String),
    /// An object that is not proven to be a copy.
    Other,
    /// The user's access key can neither list nor read the name.
    Unknown,
}

/// Returns the occupant of each entry's new key. One listing rules out most keys, and each of the others needs a request.
pub async fn find(source: &InBucket<'_>, destination: &InBucket<'_>, moves: &[(Entry, String)]) -> Vec<Occupant> {
    let keys = moves.iter().map(|(_, key)| key.as_str());
    let (Some(first), Some(last)) = (keys.clone().min(), keys.max()) else { return Vec::new() };
    let listing = list(destination, first, last).await.ok();
    let occupant = async |(entry, key): &(Entry, String)| occupant_of(source, entry, destination, key, listing.as_ref()).await;
    let occupants: Vec<_> = moves.iter().map(occupant).collect();
    stream::iter(occupants).buffered(REQUESTS_AT_ONCE).collect().await
}

/// Finds the occupant of one new key. It sends requests only if the listing of the destination does not decide.
async fn occupant_of(
    source: &InBucket<'_>,
    entry: &Entry,
    destination: &InBucket<'_>,
    new_key: &str,
    listing: Option<&ListingPage>,
) -> Occupant {
    let Some(page) = listing.filter(|page| covers(page, new_key)) else {
        return compare(source, &entry.key, destination, new_key).await;
    };
    let Ok(index) = page.entries.binary_search_by(|listed| listed.key.as_str().cmp(new_key)) else { return Occupant::None };
    if entry.etag.is_some() && page.entries[index].etag != entry.etag {
        return Occupant::Other;
    }
    match compare(source, &entry.key, destination, new_key).await {
        // The listing shows that the name is taken.
        Occupant::Unknown => Occupant::Other,
        occupant => occupant,
    }
}

/// Whether the page would list this key if it existed.
fn covers(page: &ListingPage, key: &str) -> bool {
    !page.is_truncated || page.entries.last().is_some_and(|last| last.key.as_str() >= key)
}

/// Lists one page that starts just before `first`, under the prefix that it shares with `last`.
async fn list(bucket: &InBucket<'_>, first: &str, last: &str) -> Outcome<ListingPage> {
    let prefix = common_prefix(first, last);
    // `start-after` excludes the key that it names, so it gets one that sorts before `first`.
    let shortened = without_last_character(first);
    let before = if shortened.len() > prefix.len() { Some(shortened) } else { None };
    let limit = if first == last { 1 } else { ENTRIES_MAX };
    let query = ListingQuery { prefix: &prefix, ..ListingQuery::default() };
    let request = Kind::Objects.request(bucket.name, query, limit).query("start-after", before);
    let document = S3Request::new(bucket.user, request).parse(Kind::Objects.root()).await?;
    ListingPage::read(&document).map_err(Problem::internal)
}

fn common_prefix(first: &str, last: &str) -> String {
    first.chars().zip(last.chars()).take_while(|(own, other)| own == other).map(|(own, _)| own).collect()
}

fn without_last_character(key: &str) -> &str {
    let mut characters = key.chars();
    characters.next_back();
    characters.as_str()
}

/// Reads both objects, and reports a copy only if deleting the source would lose nothing that a move keeps.
pub async fn compare(source: &InBucket<'_>, key: &str, destination: &InBucket<'_>, new_key: &str) -> Occupant {
    let theirs = match destination.head(new_key, None).await {
        Ok(headers) => headers,
        Err(problem) if problem.status == StatusCode::NOT_FOUND => return Occupant::None,
        // HEAD returns 400 for an object under SSE-C.
        Err(problem) if problem.status == StatusCode::BAD_REQUEST => return Occupant::Other,
        Err(_) => return Occupant::Unknown,
    };
    let Ok(own) = source.head(key, None).await else { return Occupant::Other };
    let Some(etag) = client::header(&own, "etag") else { return Occupant::Other };
    if !has_same_headers(&own, &theirs) {
        return Occupant::Other;
    }
    // The times and tags come from the stored records, because S3 shows only whole seconds, and hides tags from some access keys.
    // The copy must be strictly newer, so that two opposite moves cannot each delete the other's copy.
    let (Some(original), Some(copy)) = (stored(source, key).await, stored(destination, new_key).await) else {
        return Occupant::Other;
    };
    let is_later_copy = original.etag == copy.etag && original.tags == copy.tags && original.last_modified < copy.last_modified;
    if is_later_copy { Occupant::Copy(etag.to_owned()) } else { Occupant::Other }
}

fn has_same_headers(own: &HeaderMap, theirs: &HeaderMap) -> bool {
    let is_compared = |name: &&str| name.starts_with("x-amz-meta-") || COMPARED_HEADERS.contains(name);
    let names = own.keys().chain(theirs.keys()).map(http::HeaderName::as_str).filter(is_compared);
    // Where the source has none of these, a copy gets the default of its bucket.
    let copied = COPIED_HEADERS.into_iter().filter(|name| own.contains_key(*name));
    names.chain(copied).all(|name| own.get_all(name) == theirs.get_all(name))
}

/// The record of an object that the user has just read through S3 (K4).
async fn stored(bucket: &InBucket<'_>, key: &str) -> Option<ObjectHead> {
    let key = key.parse().ok()?;
    let request = GetObject { bucket: bucket.found.as_ref()?.id, key, version_id: None, part_number: None };
    bucket.user.visit.services().ok()?.objects.head_object(request).await.ok()
}
