//! Serves an unsettled key from the source (I3).

use std::ops::Range;

use bytes::Bytes;
use cairn_catalog::VersionAttributes;
use cairn_s3_wire::client::header;
use cairn_s3_wire::text::date;
use cairn_store::api::{FoundPart, GetObject, ObjectContent, ObjectHead, ObjectReader, OpenObject, StoreError, StoreResult};
use cairn_types::records::PartSpan;
use cairn_types::{ObjectKey, WallTime};
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};

use crate::imports::Import;
use crate::imports::source::{SourceVersion, content_range, is_unlisted, unlisted};
use crate::{RemoteError, RemoteResult};

/// The sequence number of a version that is not in the catalog. A commit that expects it fails with `SourceChanged`.
pub const NO_SEQUENCE: u64 = 0;

struct SourceReader {
    import: Import,
    key: ObjectKey,
    version: Option<String>,
    length: u64,
}

impl ObjectReader for SourceReader {
    fn read(self: Box<Self>, range: Range<u64>) -> BoxStream<'static, StoreResult<Bytes>> {
        if range.is_empty() {
            return stream::empty().boxed();
        }
        let pieces = async move {
            let response = self.import.source.get_range(self.key.as_str(), self.version.as_deref(), &range).await?;
            let whole = header(response.headers(), "content-length")
                .and_then(|length| length.parse().ok())
                .map(|length| (0..length, length));
            if content_range(response.headers()).or(whole) != Some((range, self.length)) {
                return Err(RemoteError::Invalid("the source returned another range".to_owned()));
            }
            Ok(self.import.pieces(response.into_body()))
        };
        stream::once(pieces).try_flatten().map_err(RemoteError::for_client).boxed()
    }
}

impl Import {
    /// Asks the source where a part is in its object.
    async fn part_range(&self, key: &ObjectKey, version: Option<&str>, number: u32) -> RemoteResult<Range<u64>> {
        let response = self.source.get(key.as_str(), version, Some(number)).await?;
        let Some((range, _)) = content_range(response.headers()) else {
            return Err(RemoteError::Invalid("the source has no parts".to_owned()));
        };
        Ok(range)
    }

    /// Opens a version. The inner error is the source's confirmed answer.
    pub(super) async fn read(self, request: GetObject) -> RemoteResult<StoreResult<OpenObject>> {
        let GetObject { key, version_id, part_number, .. } = request;
        let current = if version_id.is_none() { self.source.current_if_plain(key.as_str()).await? } else { None };
        let (headers, version) = if let Some(headers) = current {
            let version = header(&headers, "x-amz-version-id").map(str::to_owned);
            (headers, version)
        } else {
            let versions = self.source.lookup(&key).await?;
            let may_hide_versions = is_unlisted(&versions);
            match versions.into_iter().find(|version| version_id.is_none_or(|id| id == version.id)) {
                None if may_hide_versions => return Err(unlisted()),
                None => return Ok(Err(if version_id.is_some() { StoreError::NoSuchVersion } else { StoreError::NoSuchKey })),
                Some(SourceVersion { is_marker: true, id, last_modified, .. }) => {
                    return Ok(Err(StoreError::IsDeleteMarker { version_id: id, last_modified_ms: last_modified.0 }));
                }
                Some(SourceVersion { source_id, .. }) => (self.source.head(key.as_str(), source_id.as_deref()).await?, source_id),
            }
        };
        let described = self.describe(key.as_str(), version.as_deref(), &headers).await?;
        let VersionAttributes { etag, checksum, metadata, tags, storage_class, lock } = described.attributes;
        let length = described.length;
        let mut part = None;
        if let Some(number) = part_number {
            let part_count = etag.part_count.max(1);
            if number > part_count {
                return Ok(Err(StoreError::NoSuchPart));
            }
            let range = if part_count > 1 { self.part_range(&key, version.as_deref(), number).await? } else { 0..length };
            let span =
                PartSpan { ordinal: number - 1, number, offset: range.start, length: range.end.saturating_sub(range.start) };
            part = Some(FoundPart { span, part_count, checksum: None });
        }
        let head = ObjectHead {
            version_id: SourceVersion::id_of(version.as_deref()),
            versioning: self.bucket.versioning,
            sequence: NO_SEQUENCE,
            last_modified: WallTime(header(&headers, "last-modified").and_then(date::parse_http).unwrap_or_default() * 1000),
            length,
            etag,
            checksum,
            metadata,
            tags,
            lock,
            part,
            storage_class,
        };
        Ok(Ok(OpenObject { head, content: ObjectContent::Chunks(Box::new(SourceReader { import: self, key, version, length })) }))
    }
}
