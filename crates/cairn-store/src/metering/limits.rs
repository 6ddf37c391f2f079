//! Applies a tenant's size quotas and its longest retention where the store writes, whichever feature asks for the write (M5).
//!
//! The [`Author`] says whether they apply. Jobs and store administrators are exempt.

use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use cairn_types::records::{Size, TenantLimitsRecord};
use cairn_types::{BucketId, ObjectKey, ObjectMetadata};

use super::Metering;
use super::quota::{Addition, Reservation, SizeLimit};
use crate::api::{
    Author, BodyFailed, Bucket, ChangeVersion, DeleteTarget, Digests, GetObject, LockConfiguration, LockRefusal, ObjectBody,
    ObjectLock, ObjectStore as _, Retention, StoreError, StoreResult, Tags, UploadName, VersionChange, Versioning,
    WriteCondition,
};
use crate::encryption::BodyEncryption;
use crate::store::Store;

/// How far a client's clock may be ahead when it computes a retain-until date. Signatures allow as much.
const CLOCK_SKEW_MAX: Duration = Duration::from_mins(15);

/// What a new version or upload adds besides its data.
#[must_use]
pub fn row_bytes(key: &ObjectKey, metadata: &ObjectMetadata, tags: &Tags) -> u64 {
    Size::ROW_BYTES + key.as_bytes().len() as u64 + Size::attributes(metadata, tags)
}

/// The bytes that a change adds to a version with this metadata and these tags.
fn growth(change: &VersionChange, mut metadata: ObjectMetadata, mut tags: Tags) -> u64 {
    let before = Size::attributes(&metadata, &tags);
    match change {
        VersionChange::Tags(new) => tags.clone_from(new),
        VersionChange::Attribute(change) => metadata.attributes.apply(change.clone()),
        VersionChange::Retention { .. } | VersionChange::LegalHold(_) => {}
    }
    Size::attributes(&metadata, &tags).saturating_sub(before)
}

/// The arguments of [`row_bytes`]. Callers pass them instead of the result, so that a write without limits never computes it.
#[derive(Clone, Copy)]
pub(crate) struct NewRow<'a> {
    pub key: &'a ObjectKey,
    pub metadata: &'a ObjectMetadata,
    pub tags: &'a Tags,
}

/// The limits on the writes to one bucket.
pub(crate) struct Limits {
    metering: Arc<Metering>,
    bucket: Arc<Bucket>,
    tenant: TenantLimitsRecord,
}

/// The space that one write has reserved under each quota. Hold it until the write has ended.
#[derive(Default)]
pub(crate) struct Room(Vec<Reservation>);

impl Room {
    /// Records that the write may commit.
    pub(crate) fn written(mut self) -> Self {
        self.0.iter_mut().for_each(Reservation::mark_written);
        self
    }
}

impl Metering {
    async fn room(&self, bucket: &Bucket, tenant: &TenantLimitsRecord, added: Addition) -> StoreResult<Room> {
        let mut room = Room::default();
        for limit in [SizeLimit::of_tenant(bucket.tenant, tenant), SizeLimit::of_bucket(bucket)?].into_iter().flatten() {
            room.0.push(self.reserve(limit, added).await?);
        }
        Ok(room)
    }

    /// Whether the gateway would accept this much now. A commit may still refuse it for the bucket's own quota.
    pub async fn has_room(&self, bucket: &Bucket, added: Addition) -> StoreResult<bool> {
        match self.room(bucket, &self.tenant_limits(bucket.tenant).await?, added).await {
            Err(StoreError::QuotaExceeded) => Ok(false),
            room => room.map(|_| true),
        }
    }
}

impl Store {
    /// Returns `None` if the author is exempt or the bucket has no limit. The commit reports a missing bucket.
    pub(crate) async fn limits(&self, author: &Author, bucket: BucketId) -> StoreResult<Option<Limits>> {
        let Some(metering) = author.metering() else { return Ok(None) };
        let Some(bucket) = self.settings.bucket_by_id(&self.core, bucket).await? else { return Ok(None) };
        let tenant = metering.tenant_limits(bucket.tenant).await?;
        let has_any = tenant.size.is_some() || tenant.retention_days_max.is_some() || bucket.quota.bytes.is_some();
        if !has_any {
            return Ok(None);
        }
        Ok(Some(Limits { metering: Arc::clone(metering), bucket, tenant }))
    }

    /// Admits a version or an upload.
    pub(crate) async fn admit_version(
        &self,
        author: &Author,
        bucket: BucketId,
        data: Option<u64>,
        row: NewRow<'_>,
        lock: Option<ObjectLock>,
    ) -> StoreResult<Room> {
        let Some(limits) = self.limits(author, bucket).await? else { return Ok(Room::default()) };
        limits.check_lock(lock)?;
        limits.room(Addition { data, metadata: row_bytes(row.key, row.metadata, row.tags) }).await
    }

    /// Checks a version's own lock again before its commit, because a body can take long to arrive.
    pub(crate) async fn check_lock(&self, author: &Author, bucket: BucketId, lock: Option<ObjectLock>) -> StoreResult<()> {
        if lock.is_some()
            && let Some(limits) = self.limits(author, bucket).await?
        {
            limits.check_lock(lock)?;
        }
        Ok(())
    }

    /// Checks the lock of an upload, which may have started before its tenant got a longest retention.
    pub(crate) async fn check_upload(&self, author: &Author, upload: &UploadName) -> StoreResult<()> {
        let is_capped = |limits: &Limits| limits.tenant.retention_days_max.is_some() && limits.bucket.lock.is_some();
        let Some(limits) = self.limits(author, upload.bucket).await?.filter(is_capped) else { return Ok(()) };
        match self.upload(upload.clone()).await {
            // The commit reports the missing upload, or repeats the result of an earlier completion.
            Err(StoreError::NoSuchUpload) => Ok(()),
            found => Ok(limits.check_lock(found?.attributes.lock)?),
        }
    }

    /// Admits a part of an upload.
    pub(crate) async fn admit_part(&self, author: &Author, upload: &UploadName, data: u64) -> StoreResult<Room> {
        self.check_upload(author, upload).await?;
        let Some(limits) = self.limits(author, upload.bucket).await? else { return Ok(Room::default()) };
        limits.room(Addition { data: Some(data), metadata: Size::ROW_BYTES }).await
    }

    /// Admits a change of a version. A change that adds no bytes passes even a full quota, because it may revoke access.
    pub(crate) async fn admit_change(&self, author: &Author, request: &ChangeVersion) -> StoreResult<Room> {
        let Some(limits) = self.limits(author, request.bucket).await? else { return Ok(Room::default()) };
        if let VersionChange::Retention { retention: Some(retention), .. } = request.change {
            limits.check_retention(retention)?;
        }
        // Try the worst case first, which is a version without attributes. If that does not fit, read the version to compute the
        // real growth.
        let growth_max = growth(&request.change, ObjectMetadata::default(), Tags::new());
        match limits.room_for_metadata(growth_max).await {
            Err(StoreError::QuotaExceeded) => {
                let ChangeVersion { bucket, key, version_id, .. } = request.clone();
                let head = self.head_object(GetObject { bucket, key, version_id, part_number: None }).await?;
                limits.room_for_metadata(growth(&request.change, head.metadata, head.tags)).await
            }
            admitted => admitted,
        }
    }

    /// Admits the delete markers that these deletions may add.
    ///
    /// If the markers exceed a quota, each deletion gets the condition that its object exists, which limits the number of
    /// markers. The result then lists the positions of the deletions that had no condition before. For those deletions,
    /// [`StoreError::NoSuchKey`] is not an error and only means that nothing changed.
    pub(crate) async fn admit_markers(
        &self,
        author: &Author,
        bucket: BucketId,
        targets: &mut [DeleteTarget],
    ) -> StoreResult<(Room, Vec<usize>)> {
        let limits = self.limits(author, bucket).await?.filter(|limits| limits.bucket.versioning != Versioning::Unversioned);
        let markers: Vec<_> = targets.iter_mut().enumerate().filter(|(_, target)| target.version_id.is_none()).collect();
        let Some(limits) = limits else { return Ok(Default::default()) };
        if markers.is_empty() {
            return Ok(Default::default());
        }
        let metadata = markers.iter().map(|(_, target)| Size::ROW_BYTES + target.key.as_bytes().len() as u64).sum();
        match limits.room(Addition { data: None, metadata }).await {
            Err(StoreError::QuotaExceeded) => {
                let mut unconditional = Vec::new();
                for (position, target) in markers {
                    if target.condition == WriteCondition::None {
                        unconditional.push(position);
                    }
                    target.condition = std::mem::take(&mut target.condition).and(WriteCondition::Present);
                }
                Ok((Room::default(), unconditional))
            }
            room => Ok((room?.written(), Vec::new())),
        }
    }
}

impl Limits {
    async fn room(&self, added: Addition) -> StoreResult<Room> {
        Box::pin(self.metering.room(&self.bucket, &self.tenant, added)).await
    }

    async fn room_for_metadata(&self, metadata: u64) -> StoreResult<Room> {
        if metadata == 0 {
            return Ok(Room::default());
        }
        self.room(Addition { data: None, metadata }).await.map(Room::written)
    }

    /// Checks the retention that a new version with this lock gets.
    fn check_lock(&self, lock: Option<ObjectLock>) -> Result<(), LockRefusal> {
        match lock.and_then(|lock| lock.retention) {
            Some(retention) => self.check_retention(retention),
            None => self.check_default_retention(self.bucket.lock.unwrap_or_default()),
        }
    }

    fn check_retention(&self, retention: Retention) -> Result<(), LockRefusal> {
        let period = retention.until.since(self.metering.now()).saturating_sub(CLOCK_SKEW_MAX);
        self.check_days(period.as_secs().div_ceil(86_400))
    }

    pub(crate) fn check_default_retention(&self, lock: LockConfiguration) -> Result<(), LockRefusal> {
        self.check_days(lock.default_retention.map_or(0, |default| default.period.days().into()))
    }

    fn check_days(&self, days: u64) -> Result<(), LockRefusal> {
        match self.tenant.retention_days_max {
            Some(days_max) if days > u64::from(days_max) => Err(LockRefusal::TooLong { days_max }),
            _ => Ok(()),
        }
    }
}

/// A body that extends its [`Room`] as its data arrives, because its length may be unknown.
pub(crate) struct LimitedBody<'a> {
    body: &'a mut dyn ObjectBody,
    room: Room,
    received: u64,
    is_refused: bool,
}

impl<'a> LimitedBody<'a> {
    /// The data that a body is known to have before it is read.
    pub(crate) fn known_length(body: &dyn ObjectBody) -> u64 {
        if body.has_exact_length() { body.object_length() } else { 0 }
    }

    pub(crate) fn new(body: &'a mut dyn ObjectBody, room: Room) -> Self {
        Self { body, room, received: 0, is_refused: false }
    }

    /// Ends the body, with the result of storing it.
    pub(crate) fn end<T>(self, stored: StoreResult<T>) -> StoreResult<(T, Room)> {
        if self.is_refused { Err(StoreError::QuotaExceeded) } else { Ok((stored?, self.room.written())) }
    }
}

impl ObjectBody for LimitedBody<'_> {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, BodyFailed>>> {
        let piece = ready!(self.body.poll_next(context));
        if let Some(Ok(bytes)) = &piece {
            self.received = match self.body.encryption() {
                Some(plaintext) => plaintext.length,
                None => self.received + bytes.len() as u64,
            };
            let fits = self.room.0.iter_mut().all(|reservation| reservation.grow_to(self.received));
            if !fits {
                self.is_refused = true;
            }
        }
        Poll::Ready(if self.is_refused { Some(Err(BodyFailed)) } else { piece })
    }

    fn poll_finish(&mut self, context: &mut Context<'_>) -> Poll<Result<Digests, BodyFailed>> {
        self.body.poll_finish(context)
    }

    fn length(&self) -> u64 {
        self.body.length()
    }

    fn has_exact_length(&self) -> bool {
        self.body.has_exact_length()
    }

    fn encryption(&self) -> Option<BodyEncryption> {
        self.body.encryption()
    }
}
