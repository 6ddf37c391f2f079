//! What a source says about its objects outside its listing of versions (I6).

use cairn_s3_wire::client::ListingKind::{Objects, Uploads};
use cairn_s3_wire::client::{EntryKind, ListingPage, ListingQuery, Request, header};
use cairn_s3_wire::text::date;
use cairn_types::records::StorageClass;
use cairn_types::{ETag, ObjectKey, WallTime};
use http::{HeaderMap, Method, StatusCode};
use serde_json::Value;

use super::listing::{invalid_entry, object_key};
use super::object::is_plain;
use super::{Software, SourceBucket, SourceVersion, parse};
use crate::{RemoteError, RemoteResult};

/// How many open uploads a plan examines.
const UPLOADS_MAX: usize = 50;

/// An entry of `ListObjectsV2`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CurrentObject {
    pub key: ObjectKey,
    pub length: u64,
    pub etag: Option<ETag>,
    pub last_modified: Option<WallTime>,
}

impl SourceBucket {
    /// One page in the source's own order, and the token of the next.
    pub async fn current_objects(
        &self,
        prefix: &str,
        token: Option<&str>,
        limit: u32,
    ) -> RemoteResult<(Vec<CurrentObject>, Option<String>)> {
        let query = ListingQuery { prefix, after: token, ..ListingQuery::default() };
        let document = match self.client.fetch(&Objects.request(&self.name, query, limit as usize)).await? {
            // The source cannot store such a name.
            Err(refusal) if refusal.status == StatusCode::BAD_REQUEST && !prefix.is_empty() => return Ok((Vec::new(), None)),
            answer => answer?.1,
        };
        let page = ListingPage::read(&parse(&document, Objects.root())?).map_err(|error| invalid_entry(error.0))?;
        let next = page.next_marker.filter(|next| page.is_truncated && !next.is_empty() && Some(next.as_str()) != token);
        if page.is_truncated && next.is_none() && prefix.is_empty() {
            return Err(RemoteError::Invalid("the source's ListObjectsV2 does not advance".to_owned()));
        }
        let objects = page.entries.into_iter().filter(|entry| entry.kind == EntryKind::Contents).map(|entry| {
            let length = entry.size.ok_or_else(|| invalid_entry("Size"))?;
            let etag = entry.etag.as_deref();
            let etag = etag.and_then(SourceVersion::parse_etag);
            let last_modified = entry.modified_ms().map(WallTime);
            Ok(CurrentObject { key: object_key(&entry.key)?, length, etag, last_modified })
        });
        Ok((objects.collect::<RemoteResult<_>>()?, next))
    }

    pub async fn current_object(&self, key: &ObjectKey) -> RemoteResult<Option<CurrentObject>> {
        Ok(self.current_objects(key.as_str(), None, 16).await?.0.into_iter().find(|object| object.key == *key))
    }

    /// The version that the source serves under exactly this key. `ListObjectsV2` decides where a response is ambiguous.
    pub async fn served(&self, key: &ObjectKey) -> RemoteResult<Option<SourceVersion>> {
        let is_plain = is_plain(key.as_str());
        if !is_plain && self.current_object(key).await?.is_none() {
            return Ok(None);
        }
        // SeaweedFS serves an object that is also a directory only to a GET.
        let Some(head) = self.current_by(Method::GET, key.as_str()).await? else { return Ok(None) };
        let software = Software::of(&head);
        let version = unlisted(&head).ok_or_else(|| invalid_entry("length or date"))?;
        // SeaweedFS stores no key with `//`. Asked for `a//b`, it lists and serves `a/b` under that name.
        if software == Software::Seaweedfs && key.as_str().contains("//") {
            return Ok(None);
        }
        let may_be_directory = is_plain && version.length == 0 && matches!(software, Software::Seaweedfs | Software::Unknown);
        if may_be_directory && self.current_object(key).await?.is_none() {
            return Ok(None);
        }
        Ok(Some(version))
    }

    /// How many objects the source itself has counted since a time. Ceph counts at once, and MinIO in the background.
    pub async fn own_count(&self, since: WallTime) -> RemoteResult<Option<u64>> {
        // Recent releases of Ceph count only with this parameter.
        let request = Request::bucket(Method::HEAD, &self.name).query("read-stats", "true");
        let Ok((headers, _)) = self.client.fetch(&request).await? else { return Ok(None) };
        if Software::of(&headers) != Software::Minio {
            return Ok(header(&headers, "x-rgw-object-count").and_then(|count| count.parse().ok()));
        }
        // A failure only means that there is no count. MinIO serves this request only to an administrator's access key, and the
        // response for very many buckets is too large.
        let request = Request::new(Method::GET, "/minio/admin/v3/datausageinfo".to_owned());
        let Ok(Ok((_, document))) = self.client.fetch(&request).await else { return Ok(None) };
        let usage: Value = serde_json::from_slice(&document).unwrap_or_default();
        let is_recent = usage["lastUpdate"].as_str().and_then(date::parse_iso8601).is_some_and(|time| time > since.0 + 1000);
        let counts = ["objectsCount", "versionsCount"].map(|name| usage["bucketsUsageInfo"][&self.name][name].as_u64());
        Ok(if is_recent { counts.into_iter().flatten().max() } else { None })
    }

    /// What a plan says about open multipart uploads. MinIO lists those of all buckets, so each needs a confirmation.
    pub async fn open_uploads(&self) -> RemoteResult<Option<&'static str>> {
        let listed = self.client.fetch(&Uploads.request(&self.name, ListingQuery::default(), UPLOADS_MAX)).await?;
        let page = listed.ok().and_then(|(_, document)| ListingPage::read(&parse(&document, Uploads.root()).ok()?).ok());
        let Some(page) = page else { return Ok(None) };
        for upload in page.entries.iter().take(UPLOADS_MAX) {
            let parts = Request::object(Method::GET, &self.name, &upload.key).query("uploadId", upload.version.as_deref());
            if !self.client.fetch(&parts).await?.is_err_and(|refusal| refusal.status == StatusCode::NOT_FOUND) {
                return Ok(Some("Open multipart uploads do not move"));
            }
        }
        Ok(page.is_truncated.then_some("The bucket may have open multipart uploads, which do not move"))
    }
}

/// Describes a version that the source serves but does not list, from the headers of its response.
fn unlisted(head: &HeaderMap) -> Option<SourceVersion> {
    let source_id = header(head, "x-amz-version-id").map(str::to_owned);
    Some(SourceVersion {
        id: SourceVersion::id_of(source_id.as_deref()),
        source_id,
        last_modified: WallTime(date::parse_http(header(head, "last-modified")?)? * 1000),
        is_marker: false,
        is_listed: false,
        length: header(head, "content-length")?.parse().ok()?,
        etag: header(head, "etag").unwrap_or_default().to_owned(),
        storage_class: StorageClass::default(),
    })
}
