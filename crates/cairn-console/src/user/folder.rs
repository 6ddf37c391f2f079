//! The object browser. In the order of names, a page costs one listing request, whatever the size of the folder. An empty
//! folder of a versioned bucket costs a second one.

use cairn_admin_api::encode;
use cairn_policy::Action;
use cairn_store::api::Versioning;
use cairn_types::ObjectKey;
use http::{Method, StatusCode};

use super::InBucket;
use super::listing::{Entry, Kind, Listing, Position, Query};
use crate::reply::{Outcome, Problem, Reply};
use crate::values::{Values, values};

pub const PAGE_SIZE: usize = 100;
/// S3 lists only in the order of names, so another order needs the whole folder in memory.
const SORTED_MAX: usize = 10_000;
/// Each link repeats its whole prefix, so a link for every folder would make a page grow with the square of its depth.
const BREADCRUMBS_MAX: usize = 12;

/// Splits a key after its last slash.
pub fn split(key: &str) -> (&str, &str) {
    key.split_at(key.rfind('/').map_or(0, |slash| slash + 1))
}

/// The name and prefix of each folder on the way to `folder`. In a deep folder, the first stands for all that are omitted.
pub fn breadcrumbs(folder: &str) -> Vec<impl Values + use<>> {
    let ends: Vec<usize> = folder.match_indices('/').map(|(at, _)| at).collect();
    let omitted = ends.len().saturating_sub(BREADCRUMBS_MAX);
    let link = |(index, &at): (usize, &usize)| {
        let name = if omitted > 0 && index == omitted { "…" } else { split(&folder[..at]).1 };
        values! { name: name.to_owned(), prefix: folder[..=at].to_owned() }
    };
    ends.iter().enumerate().skip(omitted).map(link).collect()
}

/// The entries of one page of the browser.
#[derive(Default)]
struct Listed {
    listing: Listing,
    /// Whether the folder has more entries than were sorted.
    is_partly_sorted: bool,
}

pub async fn page(bucket: &InBucket<'_>) -> Outcome<impl Values> {
    let fields = bucket.fields;
    // The page's script fetches the results of a search for a part of a name.
    let part = if fields.exact("match") == "part" { fields.typed("search") } else { None };
    let start_of_name = if part.is_some() { "" } else { fields.exact("search") };
    let wanted = format!("{}{start_of_name}", fields.exact("prefix"));
    if wanted.len() + part.map_or(0, str::len) > ObjectKey::LENGTH_MAX {
        let message = format!("An object's name, including its folders, has at most {} bytes.", ObjectKey::LENGTH_MAX);
        return Err(Problem::invalid(message));
    }
    let prefix = bucket.listable(&wanted);
    let (folder, search) = split(prefix);
    let query = Query { kind: if fields.has("versions") { Kind::Versions } else { Kind::Objects }, prefix, has_folders: true };
    let sort = fields.typed("sort").filter(|sort| ["-name", "size", "-size", "modified", "-modified"].contains(sort));
    let listed = if part.is_some() {
        // This listing only checks that the key may list the folder.
        query.page(bucket, None, 1).await.map(|_| Listed::default())
    } else if let Some(sort) = sort {
        sorted(bucket, query, sort).await
    } else {
        let listing = query.page(bucket, Position::of(fields).as_ref(), PAGE_SIZE).await;
        listing.map(|listing| Listed { listing, is_partly_sorted: false })
    };
    let may_upload = bucket.offers(Action::PutObject, prefix);
    // A key that may upload but not list gets the page without entries.
    let is_unlisted = may_upload && listed.as_ref().is_err_and(|problem| problem.status == StatusCode::FORBIDDEN);
    let Listed { listing, is_partly_sorted } = if is_unlisted { Listed::default() } else { listed? };
    let Listing { mut entries, next } = listing;
    let is_folder_itself = |entry: &Entry| entry.key == folder && entry.size == Some(0) && entry.version.is_none();
    entries.retain(|entry| !is_folder_itself(entry));
    // A stable sort that moves the folders to the front.
    entries.sort_by_key(|entry| !entry.is_folder());
    let is_empty = entries.is_empty() && search.is_empty() && part.is_none() && query.kind == Kind::Objects;
    let is_emptied = is_empty && Box::pin(has_earlier_objects(bucket, folder)).await;
    Ok(values! {
        emptied: is_emptied,
        folder: folder.to_owned(), search: part.unwrap_or(search).to_owned(), finds: part.is_some() && !is_unlisted,
        scope: bucket.user.key.scope.prefix.as_deref(), breadcrumbs: breadcrumbs(folder),
        entries, next: next.as_ref().map(Position::query), after: fields.has("after"),
        sort: sort.unwrap_or("name"), sorted_max: is_partly_sorted.then_some(SORTED_MAX),
        unlisted: is_unlisted, versions: fields.has("versions"),
        may: values! {
            upload: may_upload,
            read: bucket.offers(Action::GetObject, prefix),
            delete: bucket.offers(Action::DeleteObject, prefix),
            versions: bucket.offers(Action::ListBucketVersions, prefix),
            restore: may_upload || bucket.offers(Action::DeleteObjectVersion, prefix),
        },
    })
}

/// Whether a folder without objects has versions or delete markers that the key may list.
async fn has_earlier_objects(bucket: &InBucket<'_>, folder: &str) -> bool {
    let is_versioned =
        bucket.allowed(Action::GetBucketVersioning).is_some_and(|found| found.versioning != Versioning::Unversioned);
    if !is_versioned || !bucket.offers(Action::ListBucketVersions, folder) {
        return false;
    }
    let query = Query { kind: Kind::Versions, prefix: folder, has_folders: true };
    query.page(bucket, None, PAGE_SIZE).await.is_ok_and(|listing| listing.entries.iter().any(|entry| entry.key != folder))
}

/// Returns the page at the offset in the field `after`.
async fn sorted(bucket: &InBucket<'_>, query: Query<'_>, sort: &str) -> Outcome<Listed> {
    let Listing { mut entries, next: rest } = query.first(bucket, SORTED_MAX).await?;
    entries.sort_by(|first: &Entry, second: &Entry| {
        let order = match sort.trim_start_matches('-') {
            "size" => first.size.cmp(&second.size),
            "modified" => first.modified.cmp(&second.modified),
            _ => first.key.cmp(&second.key),
        };
        let order = if sort.starts_with('-') { order.reverse() } else { order };
        let folders_first = second.is_folder().cmp(&first.is_folder());
        folders_first.then(order)
    });
    let offset = bucket.fields.count("after")?.unwrap_or(0) as usize;
    let start = entries.len().min(offset);
    let end = start + PAGE_SIZE;
    let next = if end < entries.len() { Some(Position { after: end.to_string(), version: None }) } else { None };
    let listing = Listing { entries: entries.into_iter().skip(start).take(PAGE_SIZE).collect(), next };
    Ok(Listed { listing, is_partly_sorted: rest.is_some() })
}

pub async fn create(bucket: &InBucket<'_>) -> Outcome {
    let name = bucket.fields.required("name")?.trim_matches('/');
    if name.split('/').any(|segment| matches!(segment, "" | "." | "..")) {
        return Err(Problem::invalid("A folder's name cannot be empty, \".\" or \"..\". Enter a name such as reports/2027."));
    }
    let key = format!("{}{name}/", bucket.fields.exact("prefix"));
    bucket.object(Method::PUT, &key)?.header("if-none-match", Some("*")).text(String::new()).bytes().await?;
    Ok(Reply::done_at(&format!("{}?prefix={}", bucket.url(), encode(&key)), "Folder created."))
}
