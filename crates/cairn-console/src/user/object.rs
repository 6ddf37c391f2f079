//! One object: its preview, properties, versions, tags and locks.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_admin_api::encode;
use cairn_config::value::duration_in;
use cairn_policy::Action;
use cairn_s3::text::date;
use cairn_s3_wire::client;
use cairn_s3_wire::xml::{leaf, node};
use http::{HeaderMap, Method};

use super::bulk::{self, Existing};
use super::listing::{Kind, Listing, Position, Query};
use super::xml;
use super::{InBucket, content, folder, s3};
use crate::iso8601;
use crate::reply::{Outcome, Problem, Reply};
use crate::revision;
use crate::values::{Values, values};

const LEGAL_HOLD: &str = "x-amz-object-lock-legal-hold";
/// How much of a text is shown.
const TEXT_BYTES_MAX: u64 = 64 << 10;
/// The limit of Signature Version 4.
const SHARE_MAX: Duration = Duration::from_hours(7 * 24);

pub async fn page(bucket: &InBucket<'_>) -> Outcome<impl Values> {
    let key = bucket.fields.exact("key");
    let version = bucket.fields.typed("version");
    let head = head(bucket).await;
    let is_held = head.as_ref().is_ok_and(|headers| client::header(headers, LEGAL_HOLD) == Some("ON"));
    let history = if bucket.offers(Action::ListBucketVersions, key) { versions(bucket, key).await? } else { Listing::default() };
    let (object, problem) = match head {
        Ok(headers) => (Some(describe(bucket, &headers).await), None),
        Err(problem) if history.entries.is_empty() => return Err(problem),
        Err(problem) => (None, Some(problem.message)),
    };
    let known = bucket.allowed(Action::GetBucketPolicyStatus);
    let is_public = known.is_some() && version.is_none() && bucket.decide(None, Action::GetObject, key).is_allowed();
    let public = if is_public { known } else { None };
    let tagging = if version.is_some() { Action::PutObjectVersionTagging } else { Action::PutObjectTagging };
    let endpoint = bucket.user.endpoint()?;
    let (folder, name) = folder::split(key);
    Ok(values! {
        key, name, version, breadcrumbs: folder::breadcrumbs(folder), object, problem,
        history: history.entries, next: history.next.as_ref().map(Position::query), after: bucket.fields.has("after"),
        public_url: public.map(|found| format!("{endpoint}/{}/{}", super::public_name(found), s3::encode_key(key))),
        may: values! {
            restore: bucket.offers(Action::PutObject, key) && bucket.offers(Action::GetObjectVersion, key),
            delete: bucket.offers(Action::DeleteObject, key),
            delete_version: bucket.offers(Action::DeleteObjectVersion, key),
            tag: bucket.offers(tagging, key),
            retain: bucket.offers(Action::PutObjectRetention, key),
            bypass: bucket.offers(Action::BypassGovernanceRetention, key),
            hold: bucket.offers_with(Action::PutObjectLegalHold, key, Some((LEGAL_HOLD, if is_held { "OFF" } else { "ON" }))),
        },
    })
}

/// One page of a key's versions. S3 lists them by prefix, which also matches longer keys.
async fn versions(bucket: &InBucket<'_>, key: &str) -> Outcome<Listing> {
    let query = Query { kind: Kind::Versions, prefix: key, has_folders: true };
    let mut listing = query.page(bucket, Position::of(bucket.fields).as_ref(), folder::PAGE_SIZE).await?;
    // The key sorts before every longer one, so its versions end where another key appears.
    if listing.entries.iter().any(|entry| entry.key != key) {
        listing.next = None;
    }
    listing.entries.retain(|entry| entry.key == key);
    Ok(listing)
}

async fn head(bucket: &InBucket<'_>) -> Outcome<HeaderMap> {
    bucket.head(bucket.fields.exact("key"), bucket.fields.typed("version")).await
}

async fn describe(bucket: &InBucket<'_>, headers: &HeaderMap) -> impl Values + use<> {
    let header = |name| client::header(headers, name);
    let size: u64 = header("content-length").and_then(|length| length.parse().ok()).unwrap_or(0);
    let media = content::media_type(header("content-type"), bucket.fields.exact("key"));
    let text = if media.is_none() && size > 0 { text(bucket).await } else { None };
    let tags = async { bucket.version(Method::GET)?.subresource("tagging").parse("Tagging").await }.await;
    let all: BTreeMap<_, String> =
        headers.iter().map(|(name, value)| (name.to_string(), String::from_utf8_lossy(value.as_bytes()).into())).collect();
    values! {
        size, headers: all, modified: header("last-modified").and_then(date::parse_http).map(iso8601),
        media: media.and_then(|media| media.split('/').next()), text, text_max: TEXT_BYTES_MAX,
        tags_revision: tags.as_ref().map_or_default(|tags| revision::of(&tags.to_indented())),
        tagging: tags.ok().as_ref().map(xml::to_value),
    }
}

/// The start of the object, if it is UTF-8 text.
async fn text(bucket: &InBucket<'_>) -> Option<String> {
    let range = format!("bytes=0-{}", TEXT_BYTES_MAX - 1);
    let bytes = bucket.version(Method::GET).ok()?.header("range", Some(&range)).bytes().await.ok()?;
    // The range can end inside a character. That error has no `error_len`, and does not count as invalid.
    let has_invalid_sequence = std::str::from_utf8(&bytes).is_err_and(|error| error.error_len().is_some());
    if has_invalid_sequence || bytes.contains(&0) { None } else { Some(String::from_utf8_lossy(&bytes).into_owned()) }
}

pub async fn change(bucket: &InBucket<'_>, action: &str) -> Outcome {
    let fields = bucket.fields;
    let key = bucket.fields.exact("key");
    let (subresource, document, message) = match action {
        "restore" => return restore(bucket).await,
        "delete" => {
            bucket.version(Method::DELETE)?.bytes().await?;
            let view = if fields.has("version") { "&versions=on" } else { "" };
            let location = format!("{}?prefix={}{view}", bucket.url(), encode(folder::split(key).0));
            return Ok(Reply::done_at(&location, "Deleted."));
        }
        "tags" => {
            bucket.check_form(bucket.version(Method::GET)?.subresource("tagging"), "Tagging").await?;
            let tags = fields.all("tag").zip(fields.all("value")).filter(|(name, _)| !name.is_empty());
            let tags = tags.map(|(name, value)| node("Tag", [leaf("Key", name), leaf("Value", value)]));
            ("tagging", node("Tagging", [node("TagSet", tags)]), "Tags saved.")
        }
        "retention" => {
            let mut document = node("Retention", []);
            if let Some(mode) = fields.typed("mode") {
                let until = format!("{}T23:59:59Z", fields.required("date")?);
                document.children.extend([leaf("Mode", mode), leaf("RetainUntilDate", until)]);
            }
            ("retention", document, "Retention saved.")
        }
        "hold" => ("legal-hold", node("LegalHold", [leaf("Status", fields.required("status")?)]), "Legal hold saved."),
        _ => return Err(Problem::no_page()),
    };
    let request =
        bucket.version(Method::PUT)?.header("x-amz-bypass-governance-retention", fields.has("bypass").then_some("true"));
    request.subresource(subresource).document(&document).bytes().await.map(|_| Reply::done(message))
}

pub async fn share(bucket: &InBucket<'_>) -> Outcome<impl Values> {
    let lifetime = bucket.fields.parsed("lifetime", duration_in(Duration::from_secs(1)..=SHARE_MAX))?;
    let seconds = lifetime.ok_or_else(|| Problem::invalid("Choose how long the link works."))?.as_secs();
    // The link is refused if the object is missing or the key cannot read it.
    head(bucket).await?;
    let key_ends = bucket.user.key.expires.map_or(u64::MAX, |expires| expires.0 / 1000);
    let expires = iso8601(key_ends.min(bucket.user.visit.console.now() + seconds));
    Ok(values! { link: bucket.version(Method::GET)?.presign(seconds)?, expires })
}

/// Copies a version onto its key, so that it becomes current. With versioning suspended, that replaces the `null` version.
async fn restore(bucket: &InBucket<'_>) -> Outcome {
    let key = bucket.fields.exact("key");
    let version = bucket.fields.required("version")?;
    bulk::copy(bulk::CopySource { bucket, key, version: Some(version) }, bucket, key, &Existing::Any).await?;
    Ok(Reply::done_at(&format!("{}/object?key={}", bucket.url(), encode(key)), "Version restored."))
}
