//! Reads one version of the source: its headers, tags, ACL, lock and data.

use std::ops::Range;

use cairn_catalog::VersionAttributes;
use cairn_http::Body;
use cairn_s3::checksum::headers::{header_name, parse_value};
use cairn_s3::operation::foreign;
use cairn_s3_wire::client::{Request, header};
use cairn_s3_wire::text::date;
use cairn_s3_wire::xml::Element;
use cairn_store::api::Bucket;
use cairn_types::records::{
    AclGrant, AclRecord, AttributeChange, Grantee, LegalHold, ObjectLock, Permission, Retention, RetentionMode, Tags,
};
use cairn_types::{Checksum, ChecksumAlgorithm, ETag, VersionId, WallTime};
use http::{HeaderMap, Method, Response, StatusCode};

use super::listing::VERSIONS_SUFFIX;
use super::{Software, SourceBucket, SourceVersion, parse};
use crate::client::Answer;
use crate::{RemoteError, RemoteResult};

/// What [`SourceBucket::describe`] reads besides a version's tags.
#[derive(Clone, Copy)]
pub struct DescribeOptions {
    pub reads_acl: bool,
    pub reads_lock: bool,
    /// Whether tags, ACLs and locks count as absent if the remote's access key may not read them.
    pub skips_denied: bool,
}

/// A version, as the source describes it.
pub struct Described {
    /// Its ETag is zero unless `has_etag`.
    pub attributes: VersionAttributes,
    /// Whether the source's ETag has a form that Cairn can store.
    pub has_etag: bool,
    pub length: u64,
    pub was_encrypted: bool,
}

impl SourceBucket {
    async fn object(
        &self,
        method: Method,
        key: &str,
        version: Option<&str>,
        part: Option<u32>,
        range: Option<&str>,
    ) -> RemoteResult<Answer<Response<Body>>> {
        let part = part.map(|number| number.to_string());
        let is_get = method == Method::GET;
        let request = Request::object(method, &self.name, key).query("partNumber", part.as_deref()).query("versionId", version);
        let (name, value) = range.map_or(("x-amz-checksum-mode", "ENABLED"), |range| ("range", range));
        // Without this, Cloudflare R2 and Google Cloud Storage decompress an object that was stored with gzip.
        let request = request.header(name, value).accept_encoding("gzip");
        let answer = self.client.stream(&request).await?;
        let is_compressed = match &answer {
            Ok(response) => is_compressed_in_transit(response.headers()),
            // A compressed error document has no readable code.
            Err(refusal) => is_get && refusal.code.is_empty(),
        };
        if is_compressed { self.client.stream(&request.accept_encoding("identity")).await } else { Ok(answer) }
    }

    /// The headers of a key's current version. `None` does not prove that it has none, because a HEAD has no error document.
    pub async fn current(&self, key: &str) -> RemoteResult<Option<HeaderMap>> {
        self.current_by(Method::HEAD, key).await
    }

    pub(super) async fn current_by(&self, method: Method, key: &str) -> RemoteResult<Option<HeaderMap>> {
        match self.object(method, key, None, None, None).await? {
            Ok(response) => Ok(Some(response.into_parts().0.headers)),
            Err(refusal) if matches!(refusal.status.as_u16(), 400 | 404 | 405) => Ok(None),
            Err(refusal) => Err(refusal.into()),
        }
    }

    /// Like [`SourceBucket::current`], for a key that the source has not listed. SeaweedFS answers for `a/b` when it is asked for
    /// `a//b` or `a\b`, which would bypass a policy, and with an empty object for a directory. Only a listing decides about such
    /// keys.
    pub async fn current_if_plain(&self, key: &str) -> RemoteResult<Option<HeaderMap>> {
        if !is_plain(key) {
            return Ok(None);
        }
        Ok(self.current(key).await?.filter(|headers| header(headers, "content-length") != Some("0")))
    }

    /// The headers of a version. Fails with [`RemoteError::Untransferable`] if the source cannot serve this version.
    pub async fn head(&self, key: &str, version: Option<&str>) -> RemoteResult<HeaderMap> {
        let response = match self.object(Method::HEAD, key, version, None, None).await? {
            Ok(response) => response,
            // Repeat the request as a GET, whose error response has a body with the cause.
            Err(_) => self.get(key, version, None).await?,
        };
        Ok(response.into_parts().0.headers)
    }

    /// Opens a version, or one of its parts. Errors: [`RemoteError::Untransferable`].
    pub async fn get(&self, key: &str, version: Option<&str>, part: Option<u32>) -> RemoteResult<Response<Body>> {
        Ok(self.object(Method::GET, key, version, part, None).await??)
    }

    /// Opens a range that is not empty. Errors: [`RemoteError::Untransferable`].
    pub async fn get_range(&self, key: &str, version: Option<&str>, range: &Range<u64>) -> RemoteResult<Response<Body>> {
        let range = format!("bytes={}-{}", range.start, range.end.saturating_sub(1));
        Ok(self.object(Method::GET, key, version, None, Some(&range)).await??)
    }

    /// Why a version cannot be read, if it cannot.
    pub async fn unreadable(&self, key: &str, version: &SourceVersion) -> RemoteResult<Option<String>> {
        let id = version.source_id.as_deref();
        let probe = match version.length {
            _ if version.is_marker => return Ok(None),
            0 => self.get(key, id, None).await,
            _ => self.get_range(key, id, &(0..1)).await,
        };
        match probe {
            Ok(response) => {
                let _ = response.into_body().collect(1).await;
                Ok(None)
            }
            Err(RemoteError::Untransferable(why)) => Ok(Some(why)),
            Err(error) => Err(error),
        }
    }

    /// Fails unless the source confirms that a version which its listing lacks is gone (I4).
    pub async fn confirm_gone(&self, key: &str, id: VersionId) -> RemoteResult<()> {
        match self.object(Method::GET, key, Some(&id.to_string()), None, Some("bytes=0-0")).await? {
            Err(refusal) if matches!(refusal.code.as_str(), "NoSuchKey" | "NoSuchVersion") && !refusal.is_delete_marker => Ok(()),
            // A directory has taken the key's place.
            Ok(response)
                if Software::of(response.headers()) == Software::Seaweedfs
                    && header(response.headers(), "content-length") == Some("0") =>
            {
                Ok(())
            }
            // Cairn stores a hash in place of a long version ID. The source never issued that hash, and rejects it as invalid.
            Err(refusal) if refusal.code == "InvalidArgument" && refusal.message.to_ascii_lowercase().contains("version") => {
                Ok(())
            }
            Err(refusal) if refusal.status.is_server_error() || refusal.status == StatusCode::FORBIDDEN => Err(refusal.into()),
            _ => Err(not_gone(id)),
        }
    }

    /// Completes a version's headers with its tags and, if asked, its ACL and its lock.
    pub async fn describe(
        &self,
        bucket: &Bucket,
        key: &str,
        version: Option<&str>,
        headers: &HeaderMap,
        options: DescribeOptions,
    ) -> RemoteResult<Described> {
        let DescribeOptions { reads_acl, reads_lock, skips_denied } = options;
        let invalid = |what: &str| RemoteError::Invalid(format!("the source's response has {what}"));
        let (mut metadata, storage_class) = foreign::stored_headers(headers).map_err(|error| invalid(error.message()))?;
        let length =
            header(headers, "content-length").and_then(|length| length.parse().ok()).ok_or_else(|| invalid("no length"))?;
        let request = |name| Request::object(Method::GET, &self.name, key).subresource(name).query("versionId", version);
        let subresource = async |name: &'static str, root: &'static str| match self.client.fetch(&request(name)).await? {
            Ok((_, document)) => parse(&document, root).map(Some),
            Err(refusal) if refusal.code.starts_with("NoSuchObjectL") || refusal.code.starts_with("ObjectLockConf") => Ok(None),
            Err(refusal) if refusal.code == "NoSuchTagSet" || refusal.status == StatusCode::NOT_IMPLEMENTED => Ok(None),
            Err(refusal) if skips_denied && refusal.status == StatusCode::FORBIDDEN => Ok(None),
            Err(refusal) => Err(refusal.into()),
        };
        let mut tags = Tags::new();
        if may_have_tags(headers) {
            tags = subresource("tagging", "Tagging").await?.as_ref().map_or_default(read_tags);
        }
        if reads_acl
            && let Some(document) = subresource("acl", "AccessControlPolicy").await?
            && let Some(acl) = public_grants(&document, bucket.owner).0
        {
            metadata.attributes.apply(AttributeChange::put(&acl));
        }
        let mut lock = ObjectLock::default();
        // Read the lock from its subresources. Its headers would be silently absent without the permission to read it.
        if reads_lock && bucket.lock.is_some() {
            let retention = subresource("retention", "Retention").await?.unwrap_or_default();
            if let Some(mode) = retention.child_text("Mode").filter(|mode| !mode.is_empty()) {
                let until = retention.child_text("RetainUntilDate").and_then(date::parse_iso8601).map(WallTime);
                let (mode, until) = RetentionMode::parse(mode).zip(until).ok_or_else(|| invalid("an invalid retention"))?;
                lock.retention = Some(Retention { mode, until });
            }
            lock.legal_hold = match subresource("legal-hold", "LegalHold").await?.unwrap_or_default().child_text("Status") {
                Some("ON") => LegalHold::On,
                Some("OFF") => LegalHold::Off,
                _ => LegalHold::Never,
            };
        }
        let etag = header(headers, "etag").and_then(SourceVersion::parse_etag);
        let attributes = VersionAttributes {
            etag: etag.unwrap_or(ETag::of_bytes([0; 16])),
            checksum: checksum(headers),
            metadata,
            tags,
            storage_class,
            lock: Some(lock).filter(|lock| *lock != ObjectLock::default()),
        };
        let was_encrypted = headers.contains_key("x-amz-server-side-encryption");
        Ok(Described { attributes, has_etag: etag.is_some(), length, was_encrypted })
    }
}

pub fn not_gone(id: VersionId) -> RemoteError {
    RemoteError::Unavailable(format!("the source does not list the version {id}, but has not deleted it"))
}

/// Whether the key is free of the parts and characters for which a source could confuse it with another key.
pub fn is_plain(key: &str) -> bool {
    let is_special = |part: &str| matches!(part, "" | "." | ".." | ".uploads") || part.ends_with(VERSIONS_SUFFIX);
    !key.split('/').any(is_special) && !key.contains(|character: char| character == '\\' || character.is_control())
}

/// A proxy that compresses a response removes its length, or weakens its ETag.
fn is_compressed_in_transit(headers: &HeaderMap) -> bool {
    header(headers, "content-encoding") == Some("gzip")
        && (!headers.contains_key("content-length") || header(headers, "etag").is_some_and(|etag| etag.starts_with("W/")))
}

fn may_have_tags(headers: &HeaderMap) -> bool {
    match header(headers, "x-amz-tagging-count") {
        Some(count) => count != "0",
        // AWS also omits the count if the remote's access key may not read the tags.
        None => !matches!(Software::of(headers), Software::Minio | Software::Seaweedfs),
    }
}

/// Reads tags without the limits of the S3 API, which the source has already applied in its own way.
fn read_tags(root: &Element) -> Tags {
    let field = |tag: &Element, name| tag.child(name).map_or_default(|child| child.text.clone());
    let tags = root.children_named("TagSet").flat_map(|set| set.children_named("Tag"));
    let sorted: std::collections::BTreeMap<_, _> = tags.map(|tag| (field(tag, "Key"), field(tag, "Value"))).collect();
    sorted.into_iter().collect()
}

fn checksum(headers: &HeaderMap) -> Option<Checksum> {
    ChecksumAlgorithm::ALL.into_iter().find_map(|algorithm| {
        let value = header(headers, header_name(algorithm))?;
        let Some((value, parts)) = value.split_once('-') else { return parse_value(algorithm, value.as_bytes()) };
        Checksum::composite(algorithm, parse_value(algorithm, value.as_bytes())?.value(), parts.parse().ok()?)
    })
}

/// The range in a response, and the object's length.
pub fn content_range(headers: &HeaderMap) -> Option<(Range<u64>, u64)> {
    let (range, length) = header(headers, "content-range")?.strip_prefix("bytes ")?.split_once('/')?;
    let (first, last) = range.split_once('-')?;
    Some((first.parse().ok()?..last.parse::<u64>().ok()?.checked_add(1)?, length.parse().ok()?))
}

/// Translates an ACL. The source's accounts do not exist here, so only grants to everyone remain. Returns `None` for a private
/// ACL, and whether a grant was left out.
pub fn public_grants(document: &Element, owner: cairn_types::AccountId) -> (Option<AclRecord>, bool) {
    let source_owner = document.child("Owner").and_then(|owner| owner.child_text("ID")).unwrap_or_default();
    let mut acl = AclRecord::private(owner);
    let mut is_narrowed = false;
    for grant in document.children_named("AccessControlList").flat_map(|list| list.children_named("Grant")) {
        let field = |name| grant.child("Grantee").and_then(|grantee| grantee.child_text(name)).unwrap_or_default();
        let permission = grant.child_text("Permission").and_then(Permission::parse);
        match (field("URI"), permission) {
            ("http://acs.amazonaws.com/groups/global/AllUsers", Some(permission)) => {
                acl.grants.push(AclGrant { grantee: Grantee::AllUsers, permission });
            }
            ("", _) if field("ID") == source_owner => {}
            _ => is_narrowed = true,
        }
    }
    acl.grants.truncate(AclRecord::GRANTS_MAX);
    (acl.is_public().then_some(acl), is_narrowed)
}
