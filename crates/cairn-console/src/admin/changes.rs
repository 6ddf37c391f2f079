//! The forms that end with one request to the admin API.

use cairn_admin_api::{
    BucketRemoval, Empty, Endpoint, InTenant, KeyOwner, KeyState, NewAudit, NewBucket, NewTenant, Quota, RestoreBucket,
    SizeQuota, TenantQuota, TrashOwner, encode, endpoints as api,
};
use cairn_config::value::rate_in;

use super::{Administrator, limits, size_with_unit};
use crate::reply::{Outcome, Problem, Reply};

impl Administrator<'_> {
    pub(super) async fn change(&self, segments: &[&str]) -> Outcome {
        let fields = &self.visit.fields;
        let [id, tenant, created] = ["id", "tenant", "created"].map(|name| fields.exact(name).to_owned());
        let (removal, tenant) =
            (BucketRemoval { tenant: Some(tenant.clone()), created: Some(created) }, InTenant { tenant: Some(tenant) });
        let name = || fields.required("name").map(str::to_owned);
        match segments {
            ["tenants"] => self.submit(api::CreateTenant(NewTenant { name: name()?, uid: None }), "Tenant created.").await,
            ["tenants", "quota"] => {
                let (bytes, buckets) = (fields.parsed("bytes", size_with_unit)?, fields.count("buckets")?);
                // The size comes first, because only it can need a newer store format.
                self.call(api::SetTenantSizeQuota(id.clone(), SizeQuota { bytes })).await?;
                self.submit(api::SetTenantQuota(id, TenantQuota { buckets }), "Quota saved.").await
            }
            ["tenants", "limits"] => self.submit(api::SetTenantLimits(id, limits::rate(fields)?), "Limits saved.").await,
            ["buckets", "limits"] => self.submit(api::SetBucketLimits(id, tenant, limits::rate(fields)?), "Limits saved.").await,
            ["tenants", "delete"] => self.submit(api::DeleteTenant(id), "Tenant deleted.").await,
            ["keys", "revoke"] => self.submit(api::RevokeKey(id, KeyOwner::default()), "Key revoked.").await,
            ["keys", state @ ("enable" | "disable")] => {
                let request = api::SetKeyState(id, KeyOwner::default(), KeyState { enabled: *state == "enable" });
                self.submit(request, &format!("Key {state}d.")).await
            }
            ["buckets"] => {
                let bucket = NewBucket { name: name()?, tenant: Some(fields.required("tenant")?.to_owned()), account: None };
                self.submit(api::CreateBucket(bucket), "Bucket created.").await
            }
            ["buckets", "quota"] => {
                let quota = Quota { bytes: fields.parsed("bytes", size_with_unit)?, objects: fields.count("objects")? };
                self.submit(api::SetQuota(id, tenant, quota), "Quota saved.").await
            }
            ["buckets", "trash"] => {
                let trashed = self.call(api::TrashBucket(id, removal, Empty {})).await?;
                Ok(Reply::done_at(&format!("/admin/buckets?tenant={}", encode(&trashed.tenant)), "Moved to the trash."))
            }
            ["buckets", "private"] => {
                let request = api::MakeBucketPrivate(id, BucketRemoval { created: None, ..removal }, Empty {});
                self.submit(request, "The bucket is private.").await
            }
            ["trash", "restore"] => {
                let request = api::RestoreBucket(id, TrashOwner::default(), RestoreBucket { name: name().ok() });
                self.submit(request, "Bucket restored.").await
            }
            ["trash", "purge"] => self.submit(api::PurgeTrashedBucket(id, Empty {}), "Bucket purged.").await,
            ["audit", "start"] => {
                let bytes_per_second = fields.parsed("rate", rate_in(1 << 20..=1 << 40))?;
                self.submit(api::StartAudit(NewAudit { bytes_per_second, ..NewAudit::default() }), "Audit started.").await
            }
            ["audit", "stop"] => self.submit(api::StopAudit(), "Audit stopped.").await,
            ["jobs", "pause"] => self.submit(api::PauseJob(id), "Job paused on all gateways.").await,
            ["jobs", "resume"] => self.submit(api::ResumeJob(id), "Job resumed.").await,
            ["queues", "compare"] => self.submit(api::CompareReplica(id, tenant), "Comparison requested.").await,
            _ => Err(Problem::no_page()),
        }
    }

    pub(super) async fn submit(&self, request: impl Endpoint, confirmation: &str) -> Outcome {
        self.call(request).await.map(|_| Reply::done(confirmation))
    }
}
