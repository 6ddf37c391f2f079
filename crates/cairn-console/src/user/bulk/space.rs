//! The room that a copy or a move needs while it runs, and whether the quotas have it.

use cairn_store::api::Versioning;
use cairn_store::metering::Addition;
use cairn_types::records::Size;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Task;
use super::change::Change;
use crate::reply::Outcome;
use crate::user::InBucket;
use crate::values::{Values, values};

/// What the tasks that a preview has seen would write.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct Space {
    objects: u64,
    bytes: u64,
    /// The names of the copies, as a quota counts them. A listing does not show their metadata and tags.
    names: u64,
    /// The originals whose copies exist. Deleting them makes room.
    freed_objects: u64,
    freed_bytes: u64,
    /// The most that one copy exceeds the freed room by.
    peak: u64,
}

/// Whether an addition exceeds a quota. Adding nothing never does.
fn exceeds(used: u64, added: u64, quota: Option<u64>) -> bool {
    let Some(quota) = quota else { return false };
    added > 0 && used.saturating_add(added) > quota
}

impl Space {
    pub fn add(&mut self, tasks: &[Task]) {
        for task in tasks.iter().filter(|task| matches!(task.change, Change::Finish(_))) {
            self.freed_objects = self.freed_objects.saturating_add(1);
            self.freed_bytes = self.freed_bytes.saturating_add(task.entry.size.unwrap_or(0));
        }
        for task in tasks {
            let (Change::Copy(key, _) | Change::Move(key)) = &task.change else { continue };
            let size = task.entry.size.unwrap_or(0);
            self.objects = self.objects.saturating_add(1);
            self.bytes = self.bytes.saturating_add(size);
            self.names = self.names.saturating_add(Size::ROW_BYTES + key.len() as u64);
            self.peak = self.peak.max(size.saturating_sub(self.freed_bytes));
        }
    }

    /// Returns the room that is needed, and the quota that lacks it. `source` is the bucket that loses the originals.
    pub async fn check(&self, source: Option<&InBucket<'_>>, destination: &InBucket<'_>) -> Outcome<Option<impl Values + use<>>> {
        if self.objects == 0 {
            return Ok(None);
        }
        let Some(bucket) = destination.found.as_deref() else { return Ok(None) };
        let source = source.and_then(|source| source.found.as_deref()).filter(|source| source.tenant == bucket.tenant);
        let is_within_bucket = source.is_some_and(|source| source.id == bucket.id);
        // A move needs its room only temporarily, unless the source has versions. There, a deleted original keeps its room.
        let is_temporary = source.is_some_and(|source| source.versioning == Versioning::Unversioned);
        // A move that frees its originals needs room for one copy at a time.
        let tenant_bytes = if is_temporary { self.peak } else { self.bytes };
        let metadata = if is_temporary { self.names / self.objects } else { self.names };
        let bucket_bytes = if is_within_bucket { tenant_bytes } else { self.bytes };
        // A move within the bucket needs one spare object, unless finishing an earlier move frees one.
        let bucket_objects = if is_within_bucket { u64::from(self.freed_objects == 0) } else { self.objects };

        let services = destination.user.visit.services()?;
        let usage = services.stores.get(bucket.id.database())?.usage(bucket.id).await?;
        let fits_in_freed_room = is_temporary && tenant_bytes == 0 && self.freed_objects > 0;
        let addition = Addition { data: Some(tenant_bytes), metadata };
        let (lacking, bytes) = if exceeds(usage.total_bytes(), bucket_bytes, bucket.quota.bytes) {
            (Some("bucket"), bucket_bytes)
        } else if exceeds(usage.objects, bucket_objects, bucket.quota.objects) {
            (Some("objects"), tenant_bytes)
        } else if fits_in_freed_room || services.metering.has_room(bucket, addition).await? {
            (None, tenant_bytes)
        } else {
            (Some("size"), tenant_bytes)
        };
        let temporary = is_temporary && lacking.is_none();
        let keeps_versions = source.is_some() && !is_temporary;
        Ok(Some(values! { bytes, lacking, temporary, keeps_versions }))
    }
}
