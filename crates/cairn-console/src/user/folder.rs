//! The object browser. A page costs one listing request, whatever the size of the folder.

use cairn_admin_api::encode;
use cairn_policy::Action;
use cairn_s3::xml::reader::Element;
use cairn_types::ObjectKey;
use http::{Method, StatusCode};
use serde::Serialize;
use serde_json::{Value, json};

use super::xml::{leaf, node};
use super::{InBucket, s3};
use crate::reply::{Outcome, Problem, Reply};
use crate::visit::decode;

const PAGE_SIZE: &str = "100";
/// The number of objects that one request deletes in a folder. Their escaped keys must fit the size limit of `DeleteObjects`.
const DELETE_BATCH: &str = "250";
/// Each link repeats its whole prefix, so a link for every folder would make a page grow with the square of its depth.
const BREADCRUMBS_MAX: usize = 12;

/// A folder, an object, a version or a delete marker.
#[derive(Serialize)]
pub struct Entry {
    /// The name of its element in the listing.
    kind: String,
    pub key: String,
    size: Option<u64>,
    modified: Option<String>,
    version: Option<String>,
    latest: bool,
}

/// One page of a listing.
#[derive(Default, Serialize)]
pub struct Listing {
    pub entries: Vec<Entry>,
    /// The query of the next page.
    pub next: Option<String>,
}

impl Listing {
    /// Lists the page that the fields `after` and `after_version` select.
    pub async fn page(bucket: &InBucket<'_>, prefix: &str, has_versions: bool) -> Outcome<Self> {
        let after = Some(bucket.fields.exact("after")).filter(|after| !after.is_empty());
        let request = request(bucket, prefix, PAGE_SIZE).query("delimiter", "/");
        Self::of(&if has_versions {
            let request = request.subresource("versions").optional("key-marker", after);
            request.optional("version-id-marker", bucket.fields.typed("after_version")).parse("ListVersionsResult").await?
        } else {
            request.query("list-type", "2").optional("continuation-token", after).parse("ListBucketResult").await?
        })
    }

    fn of(document: &Element) -> Outcome<Self> {
        let mut entries = Vec::new();
        for element in &document.children {
            let text = |name| element.child_text(name);
            let Some(key) = text("Key").or(text("Prefix")) else { continue };
            entries.push(Entry {
                kind: element.name.clone(),
                key: decode(key)?,
                size: text("Size").and_then(|size| size.parse().ok()),
                modified: text("LastModified").map(Into::into),
                version: text("VersionId").map(Into::into),
                latest: text("IsLatest") != Some("false"),
            });
        }
        entries.sort_by_key(|entry| entry.kind != "CommonPrefixes");
        let text = |name| document.child_text(name);
        let after = text("NextKeyMarker").map(decode).transpose()?.or(text("NextContinuationToken").map(Into::into));
        let version = text("NextVersionIdMarker").map(|id| format!("&after_version={}", encode(id))).unwrap_or_default();
        Ok(Self { entries, next: after.map(|after| format!("after={}{version}", encode(&after))) })
    }
}

/// Keys are URL-encoded, because XML cannot hold every character.
fn request<'a>(bucket: &'a InBucket<'_>, prefix: &str, limit: &str) -> s3::S3Request<'a> {
    bucket.request(Method::GET).query("prefix", prefix).query("max-keys", limit).query("encoding-type", "url")
}

/// Splits a key after its last slash.
pub fn split(key: &str) -> (&str, &str) {
    key.split_at(key.rfind('/').map_or(0, |slash| slash + 1))
}

/// The name and prefix of each folder on the way to `folder`. In a deep folder, the first stands for all that are omitted.
pub fn breadcrumbs(folder: &str) -> Vec<Value> {
    let ends: Vec<usize> = folder.match_indices('/').map(|(at, _)| at).collect();
    let omitted = ends.len().saturating_sub(BREADCRUMBS_MAX);
    let link = |(index, &at): (usize, &usize)| {
        let name = if omitted > 0 && index == omitted { "…" } else { split(&folder[..at]).1 };
        json!({ "name": name, "prefix": folder[..=at] })
    };
    ends.iter().enumerate().skip(omitted).map(link).collect()
}

pub async fn page(bucket: &InBucket<'_>) -> Outcome {
    let fields = bucket.fields;
    let wanted = format!("{}{}", fields.exact("prefix"), fields.exact("search"));
    if wanted.len() > ObjectKey::LENGTH_MAX {
        let message = format!("An object's name, including its folders, has at most {} bytes.", ObjectKey::LENGTH_MAX);
        return Err(Problem::invalid(message));
    }
    // A key with a prefix cannot list the folders above it.
    let scope = bucket.user.key.scope.prefix.as_deref();
    let prefix = scope.filter(|scope| scope.starts_with(&wanted)).unwrap_or(&wanted);
    let (folder, search) = split(prefix);
    let may_upload = bucket.offers(Action::PutObject, prefix);
    let (mut listing, is_unlisted) = match Listing::page(bucket, prefix, fields.has("versions")).await {
        Err(problem) if problem.status == StatusCode::FORBIDDEN && may_upload => (Listing::default(), true),
        listing => (listing?, false),
    };
    // The empty object that stands for the folder itself.
    listing.entries.retain(|entry| entry.key != folder || entry.size != Some(0) || entry.version.is_some());
    let values = json!({
        "folder": folder, "search": search, "scope": scope, "breadcrumbs": breadcrumbs(folder), "listing": listing,
        "unlisted": is_unlisted, "versions": fields.has("versions"), "after": fields.has("after"),
        "may": {
            "upload": may_upload,
            "delete": bucket.offers(Action::DeleteObject, prefix),
            "versions": bucket.offers(Action::ListBucketVersions, prefix),
        },
    });
    bucket.page("user/folder.html", values).await
}

pub async fn create(bucket: &InBucket<'_>) -> Outcome {
    let key = format!("{}{}/", bucket.fields.exact("prefix"), bucket.fields.required("name")?.trim_matches('/'));
    bucket.object(Method::PUT, &key)?.header("if-none-match", Some("*")).text(String::new()).bytes().await?;
    Ok(Reply::done_at(&format!("/buckets/{}?prefix={}", bucket.name, encode(&key)), "Folder created."))
}

/// Deletes a batch of the selection. The page repeats the request until the folders are empty, and the objects go last.
///
/// The fields hold URL-encoded keys, because a form does not preserve line endings.
pub async fn delete(bucket: &InBucket<'_>) -> Outcome {
    let selected = |name| bucket.fields.all(name).map(decode).collect::<Outcome<Vec<_>>>();
    let (folders, objects) = (selected("folder")?, selected("object")?);
    if folders.is_empty() && objects.is_empty() || folders.iter().any(|folder| !folder.ends_with('/')) {
        return Err(Problem::invalid("Select the objects and folders to delete."));
    }
    for folder in &folders {
        let listing = request(bucket, folder, DELETE_BATCH).query("list-type", "2").parse("ListBucketResult").await?;
        let keys: Vec<_> = Listing::of(&listing)?.entries.into_iter().map(|entry| entry.key).collect();
        if !keys.is_empty() {
            delete_keys(bucket, keys.clone()).await?;
            return Ok(Reply::Json(json!({ "deleted": keys.len() })));
        }
    }
    delete_keys(bucket, objects).await?;
    Ok(Reply::done("Deleted."))
}

async fn delete_keys(bucket: &InBucket<'_>, keys: Vec<String>) -> Outcome<()> {
    let is_xml = |key: &String| !key.contains(|c: char| c.is_control() || matches!(c, '\u{fffe}' | '\u{ffff}'));
    let (batch, others): (Vec<_>, Vec<_>) = keys.into_iter().partition(is_xml);
    for key in &others {
        bucket.object(Method::DELETE, key)?.bytes().await?;
    }
    if batch.is_empty() {
        return Ok(());
    }
    let document = node("Delete", batch.iter().map(|key| node("Object", [leaf("Key", key)])).chain([leaf("Quiet", true)]));
    let result = bucket.request(Method::POST).subresource("delete").document(&document).parse("DeleteResult").await?;
    let Some(error) = result.child("Error") else { return Ok(()) };
    let (key, reason) = (error.child_text("Key").unwrap_or_default(), s3::problem(StatusCode::FORBIDDEN, error).message);
    Err(Problem::new(StatusCode::CONFLICT, format!("Could not delete {key}; reload to see what is left. {reason}")))
}
