//! One bucket in the admin API, for the administrator's part of its page.

use std::sync::{Arc, OnceLock};

use cairn_admin_api::{Bucket, Endpoint, InTenant, Key, KeyFilter, Revision, Setting as _, endpoints};
use cairn_admin_server::Authority;
use cairn_store::api::{self as stored, PublicAccessBlock, StoreError, StoreSettings as _};

use super::{Administrator, limits, usage};
use crate::reply::{Outcome, Problem};
use crate::values::{Values, values};

/// A bucket that the admin API has shown to an administrator.
pub struct ManagedBucket<'a> {
    pub administrator: &'a Administrator<'a>,
    pub tenant: &'a str,
    pub name: &'a str,
    pub found: Bucket,
    /// The same bucket as the store holds it. A page derives its warnings and addresses from it, as in a key's session.
    pub stored: Arc<stored::Bucket>,
    pub inherited_block: PublicAccessBlock,
    /// The result of [`ManagedBucket::resource`], if the page has listed the tenant's keys.
    resource: OnceLock<Option<String>>,
}

impl<'a> ManagedBucket<'a> {
    /// The admin API decides whether the viewer may know the bucket, before anything else is read (K4).
    pub async fn find(administrator: &'a Administrator<'a>, tenant: &'a str, name: &'a str) -> Outcome<Self> {
        let request = endpoints::GetBucket(name.to_owned(), InTenant { tenant: Some(tenant.to_owned()) });
        let found = administrator.call(request).await?;
        if let Some(problem) = &found.problem {
            return Err(Problem::unavailable(format!("The bucket {name} cannot be read: {problem}.")));
        }
        let services = administrator.visit.services()?;
        let owner = services.directory.tenant_by_name(&found.tenant).await?.ok_or(StoreError::NoSuchBucket)?.id;
        let stored = services.objects.bucket(owner, &found.name).await?.ok_or(StoreError::NoSuchBucket)?;
        let inherited_block = services.objects.inherited_block(owner).await?;
        Ok(Self { administrator, tenant, name, found, stored, inherited_block, resource: OnceLock::new() })
    }

    pub fn administers_store(&self) -> bool {
        self.administrator.authority == Authority::Store
    }

    pub fn in_tenant(&self) -> InTenant {
        InTenant { tenant: Some(self.tenant.to_owned()) }
    }

    /// Sends a change, which is conditional if it has a revision.
    pub async fn change(&self, revision: Option<&Revision>, request: impl Endpoint) -> Outcome<()> {
        match revision {
            Some(revision) => self.administrator.call_if(revision, request).await.map(drop),
            None => self.administrator.call(request).await.map(drop),
        }
    }

    /// The keys of the tenant that may reach the bucket.
    pub async fn reaching_keys(&self) -> Outcome<Vec<Key>> {
        let filter =
            KeyFilter { tenant: Some(self.tenant.to_owned()), reaches: Some(self.name.to_owned()), ..KeyFilter::default() };
        let mut keys = self.administrator.all(endpoints::ListKeys(filter)).await?;
        keys.retain(|key| key.tenant == self.tenant);
        self.resource.get_or_init(|| usage::resource(self.name, &keys));
        Ok(keys)
    }

    /// The Bucket resource with which the operator manages the bucket.
    pub async fn resource(&self) -> Outcome<Option<String>> {
        if let Some(resource) = self.resource.get() {
            return Ok(resource.clone());
        }
        Ok(usage::resource(self.name, &usage::operator_keys(self.administrator, self.tenant).await?))
    }

    /// The settings that S3 does not have: the quota and the rate limits.
    pub fn details(&self) -> impl Values + use<> {
        values! { limits: limits::describe(self.found.rate.unwrap_or_default()), ..usage::row(self.found.clone(), &[]) }
    }

    pub async fn set_public(&self, prefix: String, is_public: bool) -> Outcome<()> {
        let mut public = self.administrator.call(endpoints::GetPublicPrefixes(self.name.to_owned(), self.in_tenant())).await?;
        let revision = public.revision();
        public.prefixes.retain(|other| *other != prefix);
        if is_public {
            public.prefixes.push(prefix);
        }
        self.change(Some(&revision), endpoints::SetPublicPrefixes(self.name.to_owned(), self.in_tenant(), public)).await
    }
}
