//! The source of a copy: lookup, authorization, preconditions and digests.

use std::ops::{Deref, Range};
use std::sync::Arc;

use cairn_policy::{Decision, Object};
use cairn_store::api::{
    Bucket, Digests, GetObject, ObjectBodyExt as _, ObjectContent, ObjectHead, SourceVersion, StoreError, Versioning,
};
use cairn_store::encryption::DataKey;
use cairn_store::requests::CopySource;
use cairn_types::{BucketName, ChecksumAlgorithm, VersionId};
use futures::TryStreamExt as _;
use http::HeaderMap;
use http::header::HeaderName;

use super::authorize::is_missing;
use super::context::{Values, copy_source_value};
use super::copy_data::SourceBody;
use super::encryption::{self, Encryption};
use super::{S3Call, parse_version_id};
use crate::auth::authorizer::{self, AccessRequest, Action};
use crate::error::{S3Error, S3Result, code};
use crate::http::condition::{COPY_SOURCE_CONDITIONS, PreconditionResult, evaluate_read, precondition_failed};
use crate::http::endpoint::host;
use crate::http::response;
use crate::http::target::{self, parse_copy_source, parse_target};

/// How many times a copy is attempted if its source changes concurrently.
pub(super) const ATTEMPTS: u32 = 3;

/// A copy by reference verifies a source of up to this size in full. See [`SourceObject::check_readable`].
const VERIFIED_BYTES_MAX: u64 = 1 << 20;

/// The object that a copy reads from.
pub(super) struct SourceObject {
    pub(super) bucket: Arc<Bucket>,
    pub(super) name: target::CopySource,
    pub(super) version_id: Option<VersionId>,
}

/// The version that a copy reads, with its checksum decrypted. The request has its key (C6).
pub(super) struct SourceHead {
    head: ObjectHead,
    pub(super) encryption: Encryption,
    pub(super) key: Option<DataKey>,
}

impl Deref for SourceHead {
    type Target = ObjectHead;

    fn deref(&self) -> &ObjectHead {
        &self.head
    }
}

fn read_action(version_id: Option<VersionId>) -> Action {
    if version_id.is_some() { Action::GetObjectVersion } else { Action::GetObject }
}

/// Whether the request is path-style and has this host. Any other URL could name an object of another store, or have its bucket
/// in the host, and Cairn would then copy the wrong object.
fn is_own_endpoint(call: &S3Call<'_>, authority: &str) -> bool {
    let is_path_style = parse_target(None, call.parts.uri.path()).is_ok_and(|target| target.key == call.key);
    is_path_style && host(call.parts).is_some_and(|own| own.eq_ignore_ascii_case(authority))
}

fn values_of(name: &target::CopySource) -> Values {
    Values { version_id: name.version_id.clone(), ..Values::default() }
}

impl SourceObject {
    /// Parses `x-amz-copy-source`, looks up its bucket and authorizes the read. Stores the source in `recorded`, for the
    /// request's record.
    pub(super) async fn find(call: &S3Call<'_>, target: &Bucket, recorded: &mut Option<CopySource>) -> S3Result<Self> {
        let name = parse_copy_source(call.header("x-amz-copy-source").unwrap_or_default())?;
        let invalid = |message| {
            let shown = String::from_utf8_lossy(call.header("x-amz-copy-source").unwrap_or_default());
            S3Error::invalid_argument("x-amz-copy-source", shown, message)
        };
        if name.authority.as_deref().is_some_and(|authority| !is_own_endpoint(call, authority)) {
            return Err(invalid("A copy source must be BUCKET/KEY, or a path-style URL of the request's own endpoint."));
        }
        if !BucketName::is_valid(&name.bucket) {
            return Err(invalid("Invalid copy source bucket name"));
        }
        let version_id = name.version_id.as_deref().map(|text| parse_version_id(text, None)).transpose()?;
        let Some(bucket) = call.find_bucket(&name.bucket).await? else {
            let request = call.access_request(read_action(version_id), None, Some(name.key.as_str()));
            return Err(call.missing_bucket(&AccessRequest { bucket_name: &name.bucket, ..request }, Some(&values_of(&name))));
        };
        let is_of_caller = call.key_in(&bucket).is_some();
        *recorded = Some(CopySource { bucket: Arc::clone(&bucket), key: name.key.to_string(), version_id, is_of_caller });
        call.wait_to_decide(&bucket).await;
        let source = Self { bucket, name, version_id };
        let request = source.access_request(call, read_action(version_id), Object::Unknown);
        let values = values_of(&source.name);
        match call.decide(&request, Some(&values)) {
            Decision::Allow(_) => {}
            // Look the object up now, only to complete the decision. Otherwise the errors that precede `head` would reveal that
            // the bucket exists.
            Decision::NeedsObject => drop(source.lookup(call).await?),
            Decision::Deny(reason) => return Err(call.denial(&request, Some(&values), reason)),
        }
        if source.bucket.tenant != target.tenant {
            call.shared.check_suspension(source.bucket.tenant, false).await?;
        }
        // Only an imported bucket accepts every form of version ID. This check therefore reveals something about the bucket, and
        // must follow the authorization.
        if let Some(text) = &source.name.version_id {
            parse_version_id(text, Some(&source.bucket))?;
        }
        call.check_owner(&source.bucket, "x-amz-source-expected-bucket-owner")?;
        if source.bucket.name.as_str() != source.name.bucket {
            // An alias must not get around a condition on `s3:x-amz-copy-source`.
            let headers = vec![("x-amz-copy-source", copy_source_value(source.bucket.name.as_str(), &source.name))];
            let write = call.access_request(Action::PutObject, Some(target), Some(call.key()?.as_str()));
            call.check(&write, Some(&Values { headers, ..Values::default() }))?;
        }
        Ok(source)
    }

    fn access_request<'r>(&'r self, call: &'r S3Call<'_>, action: Action, object: Object<'r>) -> AccessRequest<'r> {
        AccessRequest { object, ..call.access_request(action, Some(&self.bucket), Some(self.name.key.as_str())) }
    }

    /// Looks up the source, and decides the read with what it finds. The outer error is a denial or a failure of the store.
    pub(super) async fn lookup(&self, call: &S3Call<'_>) -> S3Result<Result<ObjectHead, StoreError>> {
        let found = call.store().head_object(self.request(self.version_id)).await;
        call.wait_to_decide(&self.bucket).await;
        let object = match &found {
            Ok(head) => authorizer::found(head),
            Err(error) if is_missing(error) => Object::Missing,
            Err(error) => return Err(error.clone().into()),
        };
        call.check(&self.access_request(call, read_action(self.version_id), object), Some(&values_of(&self.name)))?;
        Ok(found)
    }

    /// Authorizes copying the source's tags. Tags can grant access, so a copy needs the permissions of reading and setting them.
    pub(super) fn check_inherited_tags(&self, call: &S3Call<'_>, target: &Bucket, head: &ObjectHead) -> S3Result<()> {
        let read = if self.version_id.is_some() { Action::GetObjectVersionTagging } else { Action::GetObjectTagging };
        call.check(&self.access_request(call, read, authorizer::found(head)), Some(&values_of(&self.name)))?;
        let values = Values { tags: Some(head.tags.clone()), ..Values::default() };
        for action in [Action::PutObject, Action::PutObjectTagging] {
            call.check(&call.access_request(action, Some(target), Some(call.key()?.as_str())), Some(&values))?;
        }
        Ok(())
    }

    fn request(&self, version_id: Option<VersionId>) -> GetObject {
        GetObject { bucket: self.bucket.id, key: self.name.key.clone(), version_id, part_number: None }
    }

    /// Returns the source's metadata if the client may read that version and the preconditions hold.
    pub(super) async fn head(&self, call: &S3Call<'_>) -> S3Result<SourceHead> {
        let mut head = self.lookup(call).await?.map_err(|error| match error {
            StoreError::IsDeleteMarker { .. } if self.version_id.is_some() => S3Error::invalid_request(
                "The source of a copy request may not specifically refer to a delete marker by version id.",
            ),
            StoreError::IsDeleteMarker { .. } | StoreError::NoSuchKey => {
                S3Error::new(&code::NO_SUCH_KEY).field("Key", self.name.key.as_str())
            }
            StoreError::NoSuchVersion => S3Error::new(&code::NO_SUCH_VERSION)
                .field("Key", self.name.key.as_str())
                .field("VersionId", self.name.version_id.clone().unwrap_or_default()),
            other => other.into(),
        })?;
        let encryption = Encryption::of_source(call, &head)?;
        let key = encryption.unlock(call, &mut head, true).await?;
        match evaluate_read(call.headers, &COPY_SOURCE_CONDITIONS, head.etag, head.last_modified.0 / 1000, call.now_seconds()) {
            PreconditionResult::Proceed => Ok(SourceHead { head, encryption, key }),
            PreconditionResult::PreconditionFailed(condition) => Err(precondition_failed(condition)),
            // A copy returns 412 instead of 304.
            PreconditionResult::NotModified if call.headers.contains_key(COPY_SOURCE_CONDITIONS.if_none_match) => {
                Err(precondition_failed(COPY_SOURCE_CONDITIONS.if_none_match))
            }
            PreconditionResult::NotModified => Err(precondition_failed(COPY_SOURCE_CONDITIONS.if_modified_since)),
        }
    }

    /// Identifies the exact version that `head` describes, for the store to reference.
    pub(super) fn version(&self, head: &ObjectHead) -> SourceVersion {
        SourceVersion { bucket: self.bucket.id, key: self.name.key.clone(), version_id: head.version_id, sequence: head.sequence }
    }

    /// Opens the plaintext of the exact version that `head` describes.
    async fn open(&self, call: &S3Call<'_>, head: &SourceHead) -> Result<ObjectContent, StoreError> {
        let open = call.store().get_object(self.request(Some(head.version_id))).await.map_err(|error| match error {
            StoreError::NoSuchKey | StoreError::NoSuchVersion | StoreError::IsDeleteMarker { .. } => StoreError::SourceChanged,
            other => other,
        })?;
        if open.head.sequence != head.sequence {
            return Err(StoreError::SourceChanged);
        }
        let key = head.encryption.open(call.store(), &open.head.metadata).await?;
        encryption::decrypt(key, open.content)
    }

    /// Opens a range of the plaintext as the body of a write.
    pub(super) async fn body(
        &self,
        call: &S3Call<'_>,
        head: &SourceHead,
        range: Range<u64>,
        algorithm: ChecksumAlgorithm,
    ) -> Result<Box<SourceBody>, StoreError> {
        Ok(SourceBody::new(self.open(call, head).await?, range, algorithm))
    }

    /// Verifies a small source, or the start of a large one, so that a copy by reference does not report success for lost data.
    pub(super) async fn check_readable(&self, call: &S3Call<'_>, head: &SourceHead) -> Result<(), StoreError> {
        let length = match head.length {
            0 => return Ok(()),
            length @ ..=VERIFIED_BYTES_MAX => length,
            _ => 1,
        };
        match self.open(call, head).await?.stream(0..length).try_for_each(|_| std::future::ready(Ok(()))).await {
            Err(StoreError::NoSuchVersion) => Err(StoreError::SourceChanged),
            outcome => outcome,
        }
    }

    /// Reads a range to compute its digests. The data is not written again, because the store references it.
    pub(super) async fn digest(
        &self,
        call: &S3Call<'_>,
        head: &SourceHead,
        range: Range<u64>,
        algorithm: ChecksumAlgorithm,
    ) -> Result<Digests, StoreError> {
        let mut body = self.body(call, head, range, algorithm).await?;
        let reading = async {
            while body.next().await.transpose()?.is_some() {}
            body.finish().await
        };
        let outcome = reading.await;
        outcome.map_err(|failed| body.cause(failed.into()))
    }

    /// Sets `x-amz-copy-source-version-id`. AWS omits it for the `null` version.
    pub(super) fn set_version(headers: &mut HeaderMap, head: &ObjectHead) {
        if head.versioning != Versioning::Unversioned && head.version_id != VersionId::Null {
            response::set(headers, HeaderName::from_static("x-amz-copy-source-version-id"), head.version_id.to_string());
        }
    }
}
