//! Copies the data of one version, and verifies it against the source's checksum or ETag before its commit (I4).

use std::ops::Range;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use cairn_catalog::{ImportedContent, ImportedVersion, KeyImport, ListedPart, VersionAttributes};
use cairn_s3::checksum::HasherSet;
use cairn_s3::checksum::multipart::{combine_checksums, combine_etags};
use cairn_s3::operation::foreign;
use cairn_store::StagedBody;
use cairn_store::api::{
    Author, BodyFailed, CreateUpload, Digests, FoundUploadPart, ListEntry, ListScope, ListUploads, ObjectBody, ObjectStore as _,
    UploadAttributes, UploadName, UploadPart, UploadPosition,
};
use cairn_store::encryption::{DataKey, WrappingKey, record_of};
use cairn_types::records::{ImportPhase, ImportedKeyRecord};
use cairn_types::{AccountId, ChecksumType, ETag, ObjectKey};
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use http::{HeaderMap, Response};

use super::Import;
use super::source::{DescribeOptions, Described, SourceVersion, content_range};
use crate::{RemoteError, RemoteResult};

/// The initiator of the uploads through which multipart objects are copied. No account has this id.
pub const IMPORTER: AccountId = AccountId([0; 32]);
/// How many parts of one object are copied at once.
const PARTS_AT_ONCE: usize = 4;

/// A version whose data is stored and verified, and not yet committed.
pub struct Copied {
    attributes: VersionAttributes,
    data: Data,
    pub is_verified: bool,
}

enum Data {
    Whole(StagedBody),
    Parts(UploadName, Vec<ListedPart>),
}

/// A part that the store has, with its place in the object.
struct CopiedPart {
    range: Range<u64>,
    stored: FoundUploadPart,
    /// The digests of the data as the source has sent it.
    computed: Digests,
}

/// A response's body, which is hashed as the store reads it.
struct SourceBody {
    pieces: BoxStream<'static, RemoteResult<Bytes>>,
    hashers: HasherSet,
    length: u64,
    /// The digests to store instead of the computed ones.
    stored: Option<Digests>,
    computed: Option<Digests>,
    failure: Option<RemoteError>,
}

impl ObjectBody for SourceBody {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, BodyFailed>>> {
        let piece = ready!(self.pieces.poll_next_unpin(context));
        Poll::Ready(piece.map(|piece| {
            piece.inspect(|piece| self.hashers.update(piece)).map_err(|error| {
                self.failure = Some(error);
                BodyFailed
            })
        }))
    }

    fn poll_finish(&mut self, context: &mut Context<'_>) -> Poll<Result<Digests, BodyFailed>> {
        let computed = ready!(self.hashers.poll_finish(context));
        let computed = Digests { etag: ETag::of_bytes(computed.md5.unwrap_or_default()), checksum: computed.checksum };
        self.computed = Some(computed.clone());
        Poll::Ready(Ok(self.stored.clone().unwrap_or(computed)))
    }

    fn length(&self) -> u64 {
        self.length
    }
}

impl SourceBody {
    /// Returns the result of the store's read with the computed digests, or the cause of its failure.
    fn conclude<T>(&mut self, result: cairn_store::api::StoreResult<T>) -> RemoteResult<(T, Digests)> {
        let result = result.map_err(|error| self.failure.take().unwrap_or(error.into()))?;
        Ok((result, self.computed.take().ok_or_else(|| RemoteError::Invalid("a body was not hashed".to_owned()))?))
    }
}

fn changed() -> RemoteError {
    RemoteError::Unavailable("the object changed while it was copied".to_owned())
}

/// The digests of an object from those that were computed for its parts. The checksum gets the form of the source's.
fn combine_digests(parts: &[CopiedPart], source_checksum: Option<cairn_types::Checksum>) -> Digests {
    let checksums: Vec<_> = parts.iter().map(|part| (part.computed.checksum, part.stored.length)).collect();
    let combined = |theirs: cairn_types::Checksum| {
        let of = |kind| combine_checksums(theirs.algorithm(), kind, &checksums);
        // Older versions of MinIO omit the number of parts from a composite checksum.
        of(ChecksumType::Composite).filter(|own| own.value() == theirs.value()).or_else(|| of(theirs.checksum_type()))
    };
    let etags: Vec<_> = parts.iter().map(|part| part.computed.etag).collect();
    Digests { etag: combine_etags(&etags), checksum: source_checksum.and_then(combined) }
}

/// Whether the ranges follow each other from the start of an object of this length to its end.
fn is_gapless<'a>(ranges: impl IntoIterator<Item = &'a Range<u64>>, length: u64) -> bool {
    let mut end = 0;
    for range in ranges {
        if range.start != end {
            return false;
        }
        end = range.end;
    }
    end == length
}

impl Import {
    /// Streams a response's body at the job's pace.
    pub(crate) fn pieces(&self, body: cairn_http::Body) -> BoxStream<'static, RemoteResult<Bytes>> {
        let state = (body, self.source.client.clone(), self.pacer.clone());
        let pieces = stream::try_unfold(state, |(mut body, client, pacer)| async move {
            let Some(piece) = body.next().await.map_err(|error| client.failure(&error))? else { return Ok(None) };
            if let Some(pacer) = &pacer {
                pacer.pace(piece.len() as u64).await;
            }
            Ok(Some((piece, (body, client, pacer))))
        });
        pieces.boxed()
    }

    /// Describes a version. It has a lock only after the switch (I5).
    pub(crate) async fn describe(&self, key: &str, version: Option<&str>, headers: &HeaderMap) -> RemoteResult<Described> {
        let options = DescribeOptions {
            reads_acl: self.record.reads_acls,
            reads_lock: self.record.phase != ImportPhase::Copying,
            skips_denied: self.accepted_failure.is_some(),
        };
        self.source.describe(&self.bucket, key, version, headers, options).await
    }

    fn body(&self, response: Response<cairn_http::Body>, length: u64, described: &Described) -> Box<SourceBody> {
        let hashers = HasherSet::new(true, false, described.attributes.checksum.map(|checksum| checksum.algorithm()));
        let pieces = self.pieces(response.into_body());
        Box::new(SourceBody { pieces, hashers, length, stored: None, computed: None, failure: None })
    }

    /// Stores a version's data, without committing it. Fails with [`RemoteError::Untransferable`] if this version cannot be
    /// copied.
    pub(crate) async fn copy(&self, key: &ObjectKey, version: &SourceVersion) -> RemoteResult<Copied> {
        let name = key.as_str();
        let id = version.source_id.as_deref();
        // A multipart object is fetched part by part, so a HEAD request suffices here. For any other object, the GET response is
        // kept for its body.
        let mut response = None;
        let headers = if SourceVersion::parse_etag(&version.etag).is_some_and(|etag| etag.part_count > 0) {
            self.source.head(name, id).await?
        } else {
            response.insert(self.source.get(name, id, None).await?).headers().clone()
        };
        let mut described = self.describe(name, id, &headers).await?;
        if described.length != version.length {
            return Err(changed());
        }
        let new_key = foreign::default_key(&*self.objects, &self.bucket, described.was_encrypted).await?;
        if let Some(new_key) = &new_key {
            new_key.attach(&mut described.attributes.metadata);
        }
        if described.attributes.etag.part_count > 0 {
            response = None;
            if let Some(copied) = Box::pin(self.copy_parts(key, id, &described)).await? {
                return Ok(copied);
            }
        }
        let response = match response {
            Some(response) => response,
            None => self.source.get(name, id, None).await?,
        };
        if response.headers().get("etag") != headers.get("etag") {
            return Err(changed());
        }
        let mut body = self.body(response, described.length, &described);
        let VersionAttributes { etag, checksum, .. } = described.attributes;
        body.stored = described.has_etag.then_some(Digests { etag, checksum });
        let staged = match new_key {
            Some(new_key) => self.store.stage_body(&mut new_key.encrypt(&mut *body)?).await,
            None => self.store.stage_body(&mut *body).await,
        };
        let (staged, computed) = body.conclude(staged)?;
        let is_verified = self.verify(&described, &computed)?;
        Ok(Copied { attributes: described.attributes, data: Data::Whole(staged), is_verified })
    }

    /// Returns whether a digest of the source confirms the data, and fails if one contradicts it.
    fn verify(&self, described: &Described, computed: &Digests) -> RemoteResult<bool> {
        let VersionAttributes { etag, checksum, .. } = &described.attributes;
        if let Some(own) = computed.checksum
            && let Some(theirs) = *checksum
            && own.part_count() == theirs.part_count()
        {
            let mismatch = || RemoteError::Invalid(format!("its data does not match its {} checksum", theirs.algorithm().name()));
            return if own.value() == theirs.value() { Ok(true) } else { Err(mismatch()) };
        }
        let is_comparable = described.has_etag && etag.part_count == computed.etag.part_count;
        // The ETag of an encrypted object may not be an MD5.
        if is_comparable && *etag != computed.etag && !described.was_encrypted && !self.record.ignores_etags {
            let advice = "if the source's ETags are not MD5 digests, start the import again with --ignore-etags";
            return Err(RemoteError::Invalid(format!("its data does not match its ETag; {advice}")));
        }
        Ok(is_comparable && *etag == computed.etag)
    }

    /// Copies a multipart object in its original parts. Returns `None` if the source does not serve parts.
    async fn copy_parts(&self, key: &ObjectKey, id: Option<&str>, described: &Described) -> RemoteResult<Option<Copied>> {
        let VersionAttributes { etag, metadata, storage_class, .. } = described.attributes.clone();
        let first = match self.source.get(key.as_str(), id, Some(1)).await {
            Err(RemoteError::Invalid(_)) => return Ok(None),
            first => first?,
        };
        let is_whole = content_range(first.headers()).is_none_or(|(range, length)| range.end == length);
        if is_whole && etag.part_count > 1 {
            return Ok(None);
        }
        let attributes = UploadAttributes { metadata, tags: Vec::new(), storage_class, checksum: None, lock: None };
        let request = CreateUpload { bucket: self.bucket.id, key: key.clone(), initiator: IMPORTER, attributes };
        let upload = UploadName {
            bucket: self.bucket.id,
            key: key.clone(),
            upload_id: self.store.create_upload(Author::IMPORT, request).await?,
        };
        let copied = self.fill(&upload, id, described, first).await;
        if !matches!(copied, Ok(Some(_))) {
            let _ = self.store.abort_upload(Author::IMPORT, upload).await;
        }
        copied
    }

    /// Copies all parts into the upload. `first` is the response for part 1. Returns `None` if the source serves wrong parts.
    async fn fill(
        &self,
        upload: &UploadName,
        id: Option<&str>,
        described: &Described,
        first: Response<cairn_http::Body>,
    ) -> RemoteResult<Option<Copied>> {
        let mut attributes = described.attributes.clone();
        let data_key = async || match record_of(&described.attributes.metadata)? {
            Some(record) => DataKey::open(record, WrappingKey::Managed(self.objects.key_service())).await.map(Some),
            None => Ok(None),
        };
        let mut first = Some(first);
        let parts: Vec<_> = (1..=attributes.etag.part_count.min(10_000)).map(|number| (number, first.take())).collect();
        let copies = parts.into_iter().map(|(part_number, response)| async move {
            let response = match response {
                Some(response) => response,
                None => self.source.get(upload.key.as_str(), id, Some(part_number)).await?,
            };
            let (range, _) = content_range(response.headers()).unwrap_or((0..described.length, 0));
            let mut body = self.body(response, range.end.saturating_sub(range.start), described);
            let request = UploadPart { upload: upload.clone(), part_number };
            let stored = match data_key().await? {
                Some(key) => {
                    self.store.upload_part(Author::IMPORT, request, &mut key.encrypt_part(&mut *body, part_number)?).await
                }
                None => self.store.upload_part(Author::IMPORT, request, &mut *body).await,
            };
            body.conclude(stored).map(|(stored, computed)| CopiedPart { range, stored, computed })
        });
        // SeaweedFS serves wrong parts, or none, if their numbers had gaps.
        let parts: Vec<CopiedPart> = match stream::iter(copies.collect::<Vec<_>>()).buffered(PARTS_AT_ONCE).try_collect().await {
            Err(RemoteError::Invalid(_)) => return Ok(None),
            parts => parts?,
        };
        if !is_gapless(parts.iter().map(|part| &part.range), described.length) {
            return Ok(None);
        }
        let computed = combine_digests(&parts, attributes.checksum);
        let is_verified = self.verify(described, &computed)?;
        // Under SSE-KMS the stored digests of the parts are sealed, so the object's digests must be sealed too (C1).
        let stored_etags: Vec<_> = parts.iter().map(|part| part.stored.etag).collect();
        let stored = combine_etags(&stored_etags);
        if let Some(key) = data_key().await?
            && stored != computed.etag
        {
            attributes.etag = stored;
            attributes.checksum = attributes.checksum.map(|checksum| key.seal_checksum(checksum)).transpose()?;
        }
        let listed = parts
            .iter()
            .map(|CopiedPart { stored, .. }| ListedPart { part_number: stored.part_number, sequence: stored.sequence });
        Ok(Some(Copied { attributes, data: Data::Parts(upload.clone(), listed.collect()), is_verified }))
    }

    /// Commits a copied version as its key's newest.
    pub(crate) async fn commit(
        &self,
        change: KeyImport,
        &SourceVersion { id, last_modified, .. }: &SourceVersion,
        Copied { attributes, data, .. }: Copied,
    ) -> RemoteResult<Option<ImportedKeyRecord>> {
        match data {
            Data::Whole(staged) => {
                Ok(self.store.import_body(Author::IMPORT, change, id, last_modified, attributes, staged).await?)
            }
            Data::Parts(upload, parts) => {
                let object = Some((ImportedContent::Parts(upload.upload_id, parts), attributes));
                let committed =
                    self.store.import_key(Author::IMPORT, change, Some(ImportedVersion { id, last_modified, object })).await;
                if committed.is_err() {
                    let _ = self.store.abort_upload(Author::IMPORT, upload).await;
                }
                Ok(committed?)
            }
        }
    }
}

/// Aborts the uploads that interrupted copies have left in a bucket.
pub async fn abort_uploads(store: &cairn_store::Store, bucket: cairn_types::BucketId) -> RemoteResult<()> {
    let mut after = None;
    loop {
        let scope = ListScope { bucket, prefix: String::new(), delimiter: None, limit: 1000 };
        let page = store.list_uploads(ListUploads { scope, after: after.take() }).await?;
        for entry in page.entries {
            let ListEntry::Item(upload) = entry else { continue };
            after = Some(UploadPosition::Upload(upload.name.key.clone(), upload.name.upload_id));
            if upload.initiator == IMPORTER {
                match store.abort_upload(Author::IMPORT, upload.name).await {
                    Ok(()) | Err(cairn_store::api::StoreError::NoSuchUpload) => {}
                    Err(error) => return Err(error.into()),
                }
            }
        }
        if !page.is_truncated {
            return Ok(());
        }
    }
}
