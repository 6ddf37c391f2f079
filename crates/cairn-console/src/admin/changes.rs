//! The forms that end with one request to the admin API.

use cairn_admin_api::{
    BucketRemoval, Empty, Endpoint, InTenant, KeyFilter, KeyOwner, KeyState, NewAudit, NewBucket, NewTenant, Quota,
    RestoreBucket, Revision, SizeQuota, TenantQuota, TrashOwner, encode, endpoints as api,
};
use cairn_admin_server::Authority;
use cairn_config::value::rate_in;

use super::{Administrator, limits, size_with_unit};
use crate::reply::{Outcome, Problem, Reply};
use crate::revision;

impl Administrator<'_> {
    pub(super) async fn change(&self, segments: &[&str]) -> Outcome {
        let fields = &self.visit.fields;
        let [id, tenant, created] = ["id", "tenant", "created"].map(|name| fields.exact(name).to_owned());
        let removal = BucketRemoval { tenant: Some(tenant.clone()), created: Some(created) };
        let tenant = InTenant { tenant: Some(tenant) };
        let name = || fields.required("name").map(str::to_owned);
        match segments {
            ["tenants"] => {
                self.submit(api::CreateTenant(NewTenant { name: name()?, uid: None, reuse_name: false }), "Tenant created.").await
            }
            ["tenants", "quota"] => self.set_tenant_quota(id).await,
            ["tenants", "limits"] => self.submit(api::SetTenantLimits(id, limits::rate(fields)?), "Limits saved.").await,
            ["buckets", "limits"] => self.submit(api::SetBucketLimits(id, tenant, limits::rate(fields)?), "Limits saved.").await,
            ["tenants", "delete"] => self.submit(api::DeleteTenant(id), "Tenant deleted.").await,
            ["keys", "revoke"] => {
                self.call(api::RevokeKey(id.clone(), KeyOwner::default())).await?;
                Ok(self.name_created_keys(id, "Key deleted.").await)
            }
            ["keys", "enable"] => {
                self.submit(api::SetKeyState(id, KeyOwner::default(), KeyState { enabled: true }), "Key enabled.").await
            }
            ["keys", "disable"] => {
                self.call(api::SetKeyState(id.clone(), KeyOwner::default(), KeyState { enabled: false })).await?;
                Ok(self.name_created_keys(id, "Key disabled.").await)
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
                Ok(Reply::done_at(
                    &format!("/admin/buckets?tenant={}", encode(&trashed.tenant)),
                    "Bucket deleted. You can restore it from the trash.",
                ))
            }
            ["buckets", "private"] => {
                let request = api::MakeBucketPrivate(id, BucketRemoval { created: None, ..removal }, Empty {});
                self.submit(request, "The bucket is private.").await
            }
            ["trash", "restore"] => {
                let owner = TrashOwner { tenant: fields.required("newTenant").ok().map(str::to_owned) };
                let request = api::RestoreBucket(id, owner, RestoreBucket { name: name().ok() });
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

    /// Confirms the end of a key, and names the keys that it has created.
    async fn name_created_keys(&self, id: String, confirmation: &str) -> Reply {
        let filter = KeyFilter { created_by_key: Some(id.clone()), ..KeyFilter::default() };
        let warning = match self.all(api::ListKeys(filter)).await {
            Ok(keys) => cairn_admin_client::created_keys(&id, &keys),
            Err(_) => Some("It is unknown which keys it has created.".to_owned()),
        };
        Reply::done(warning.map_or_else(|| confirmation.to_owned(), |warning| format!("{confirmation} {warning}")))
    }

    async fn set_tenant_quota(&self, id: String) -> Outcome {
        let fields = &self.visit.fields;
        let bytes = fields.parsed("bytes", size_with_unit)?;
        let buckets = fields.count("buckets")?;
        let current = self.call(api::GetTenantLimits(id.clone())).await?;
        // The admin API refuses the changes of everyone else.
        if self.authority == Authority::Store {
            revision::check(fields, &limits::quota_values(&current))?;
        }
        // Each quota is sent only if it differs from the current value, so an unedited field undoes no other change. Only the
        // size quota can need a newer store format.
        if bytes != current.bytes_max {
            self.call(api::SetTenantSizeQuota(id.clone(), SizeQuota { bytes })).await?;
        }
        if buckets != current.buckets_max {
            self.call(api::SetTenantQuota(id, TenantQuota { buckets })).await?;
        }
        Ok(Reply::done("Quota saved."))
    }

    /// Sends a form's request. If the endpoint takes a revision, the form must carry the current one in the field `revision`.
    pub(super) async fn submit<E: Endpoint>(&self, request: E, confirmation: &str) -> Outcome {
        let outcome = if E::OPERATION.revision_from.is_some() {
            // A form without a revision is sent with one that never holds, so that a missing permission is reported first.
            let revision = Revision::parse(self.visit.fields.exact("revision"));
            self.call_if(&revision.unwrap_or_else(|| Revision::of_document(Some("no revision"))), request).await
        } else {
            self.call(request).await
        };
        match outcome {
            Err(problem) if problem.is_failed_precondition() => Err(Problem::outdated_form()),
            outcome => outcome.map(|_| Reply::done(confirmation)),
        }
    }
}
