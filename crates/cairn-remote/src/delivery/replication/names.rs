//! Refuses the keys that a destination would store under another name, hide or overwrite (N9).
//!
//! MinIO and SeaweedFS store keys as paths. Both drop a leading slash, and keep no versions of a key that ends in a slash. MinIO
//! also stores `logs` beside `logs/today`, but then lists only `logs`.

use cairn_s3_wire::client::{ListingKind, ListingPage, ListingQuery, header};
use cairn_s3_wire::xml;
use cairn_store::api::ObjectHead;
use http::{HeaderMap, StatusCode};

use super::destination::{Destination, NULL, id_of, refused};
use crate::imports::source::{Software, VERSIONS_SUFFIX, is_plain};
use crate::{RemoteError, RemoteResult};

/// What MinIO stores in place of a final slash.
const MINIO_FOLDER_SUFFIX: &str = "__XLDIR__";

/// A key of the same shape that a multipart upload can have, and that XML can return.
pub fn multipart_key(key: &str) -> String {
    let key = key.replace(|character: char| character.is_control() || matches!(character, '\u{fffe}' | '\u{ffff}'), "x");
    if key.ends_with('/') { key + "x" } else { key }
}

/// The folders that contain a key, without their final slash.
fn parents(key: &str) -> impl Iterator<Item = &str> {
    key.match_indices('/').map(|(end, _)| &key[..end]).filter(|parent| !parent.is_empty() && parent.len() + 1 < key.len())
}

/// The claim of a running upload on its name.
pub struct Reserved<'a> {
    destination: &'a Destination,
    key: &'a str,
    claim: Option<String>,
}

impl Reserved<'_> {
    /// Notes that the destination has the key, so that its parents need no other check.
    pub fn stored(self) {
        if self.claim.is_some() {
            self.destination.directories.lock().extend(parents(self.key).map(str::to_owned));
        }
    }
}

impl Drop for Reserved<'_> {
    fn drop(&mut self) {
        if let Some(claim) = &self.claim {
            self.destination.remote.uploads.names.lock().remove(claim);
        }
    }
}

impl Destination {
    /// Fails unless an upload would be listed under exactly this key, and would hide and overwrite nothing.
    pub async fn reserve_name<'a>(&'a self, key: &'a str, head: &ObjectHead) -> RemoteResult<Reserved<'a>> {
        let mut reserved = Reserved { destination: self, key, claim: None };
        if let Some(other) = self.other_name(key).await? {
            return Err(RemoteError::Untransferable(format!("the destination would store it as {other}")));
        }
        if key.ends_with('/')
            && self.software != Software::Conformant
            && let Some(current) = self.head(key, None).await?
            && header(&current, "etag").is_none_or(|etag| etag.trim_matches('"') != head.etag.to_string())
        {
            self.check_folder(key, &current)?;
        }
        if self.software == Software::Minio {
            reserved.claim = Some(self.claim(key)?);
            if let Some(parent) = self.parent_object(key).await? {
                return Err(RemoteError::Untransferable(format!(
                    "MinIO would not list it, because it has the object {parent:?}"
                )));
            }
            if let Some(child) = self.first_child(key).await? {
                return Err(RemoteError::Untransferable(format!("MinIO would then no longer list {child:?}")));
            }
        }
        Ok(reserved)
    }

    /// Describes the name under which the destination would store a key. Returns `None` if it would store the key unchanged.
    pub async fn other_name(&self, key: &str) -> RemoteResult<Option<String>> {
        let is_internal = match self.software {
            Software::Conformant => return Ok(None),
            Software::Minio => key.split('/').any(|part| part.ends_with(MINIO_FOLDER_SUFFIX)),
            Software::Seaweedfs => key.split('/').any(|part| part == ".uploads" || part.ends_with(VERSIONS_SUFFIX)),
            Software::Unknown => false,
        };
        let probe = multipart_key(key);
        if is_internal || is_plain(&probe) {
            return Ok(is_internal.then(|| "one of its internal names".to_owned()));
        }
        // The response to CreateMultipartUpload shows how the destination has understood the key.
        let started = self.create_upload(self.upload_request(&probe)).await?;
        self.abort(&probe, &started.id).await;
        let Some(other) = started.key.filter(|understood| *understood != probe) else { return Ok(None) };
        let other = if key.ends_with('/') { other.strip_suffix('x').unwrap_or(&other) } else { &other };
        Ok(Some(format!("{other:?}")))
    }

    /// Fails if a write to the key would destroy the data of its current object.
    pub fn check_folder(&self, key: &str, current: &HeaderMap) -> RemoteResult<()> {
        let is_unversioned = self.software != Software::Conformant && key.ends_with('/') && id_of(current) == NULL;
        if is_unversioned && header(current, "content-length").is_some_and(|length| length != "0") {
            let why = "the destination keeps no versions of a key that ends in a slash, and has other data under it";
            return Err(RemoteError::Untransferable(why.to_owned()));
        }
        Ok(())
    }

    /// Keeps a key and a key below it from being checked and uploaded at the same time.
    fn claim(&self, key: &str) -> RemoteResult<String> {
        let name = format!("{}/{key}", self.bucket.name);
        let mut names = self.remote.uploads.names.lock();
        let below = format!("{name}/");
        // The first name in the range can be the folder object `below` itself, which is no child. So check two names.
        let has_child = names.range(below.clone()..).take(2).any(|other| other.starts_with(&below) && *other != below);
        let has_parent = parents(&name).any(|parent| names.contains(parent));
        if has_child || has_parent || names.contains(&name) {
            return Err(RemoteError::Busy("a key above or below it is being uploaded".to_owned()));
        }
        names.insert(name.clone());
        Ok(name)
    }

    /// Finds a parent folder of the key that is also the name of an object or a delete marker. Either keeps MinIO from listing
    /// the key.
    pub async fn parent_object<'a>(&self, key: &'a str) -> RemoteResult<Option<&'a str>> {
        if self.software != Software::Minio || key.starts_with('/') {
            return Ok(None);
        }
        for parent in parents(key) {
            if self.directories.lock().contains(parent) {
                continue;
            }
            match self.find(parent, None).await {
                Ok(Ok(_) | Err(true)) => return Ok(Some(parent)),
                // A refusal counts as absence. If a policy limits the remote's access key to a prefix, replication has not
                // written the parent either.
                Ok(Err(false)) | Err(RemoteError::Refused(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    async fn first_child(&self, key: &str) -> RemoteResult<Option<String>> {
        if key.ends_with('/') {
            return Ok(None);
        }
        let folder = format!("{key}/");
        let kind = ListingKind::Versions;
        let _permit = self.remote.requests.acquire().await;
        let query = ListingQuery { prefix: &folder, ..ListingQuery::default() };
        match self.bucket.client.fetch(&kind.request(&self.bucket.name, query, 2)).await? {
            Ok((_, document)) => {
                let page = xml::parse(&document, kind.root()).ok().and_then(|root| ListingPage::read(&root).ok());
                let page =
                    page.ok_or_else(|| RemoteError::Unavailable("the destination returned an invalid listing".to_owned()))?;
                Ok(page.entries.into_iter().map(|entry| entry.key).find(|child| *child != folder))
            }
            // The upload reports an invalid name, and an access key that may not list can still replicate.
            Err(refusal) if matches!(refusal.status, StatusCode::BAD_REQUEST | StatusCode::FORBIDDEN) => Ok(None),
            Err(refusal) => Err(refused(refusal)),
        }
    }
}
