//! What a suspended tenant can still do (M4, ADR 63).
//!
//! An API refuses every change of a read-only tenant, apart from those that may take access away. The store then compares the
//! old state with the new one, if the [`Author`] is bound by the tenant's limits.

use std::collections::BTreeSet;

use cairn_policy::{Action, Named, Policy, PolicyKind, only_reduces};
use cairn_types::codec::Record as _;
use cairn_types::records::{
    AclGrant, AclRecord, CorsRecord, EntityKind, EntityRecord, Grantee, OfBucket, OfVersion, Permission, PolicyRecord,
    PublicPrefixesRecord, Registered, Suspension, WebsiteRecord,
};
use cairn_types::{BucketId, TenantId};

use super::administration::AdministrationResult;
use super::entities::{Entities, Entity};
use crate::api::{
    Author, Bucket, BucketConfig, BucketConfigChange, BucketSetting, ChangeVersion, GetObject, ObjectStore as _,
    PublicAccessBlock, StoreError, StoreResult, VersionChange,
};
use crate::metering::Metering;
use crate::store::Store;

/// Whether a request with this action can be one that only takes access away.
#[must_use]
pub fn may_reduce_access(action: Action) -> bool {
    matches!(
        action,
        Action::PutBucketPolicy
            | Action::DeleteBucketPolicy
            | Action::PutBucketPublicAccessBlock
            | Action::PutBucketAcl
            | Action::PutObjectAcl
            | Action::PutObjectVersionAcl
            | Action::DeleteBucketWebsite
            | Action::PutBucketCors
    )
}

fn check(suspension: Option<Suspension>, is_change: bool) -> StoreResult<()> {
    match suspension {
        Some(suspension) if suspension.refuses(is_change) => Err(StoreError::Suspended(suspension)),
        _ => Ok(()),
    }
}

impl Metering {
    /// Refuses a request that the tenant's suspension covers. A request that may only take access away does not count as a
    /// change. Errors: [`StoreError::Suspended`].
    pub async fn check_suspension(&self, tenant: TenantId, is_change: bool) -> StoreResult<()> {
        check(self.tenant_limits(tenant).await?.suspension, is_change)
    }
}

/// The tenant's suspension, unless the author is exempt.
async fn suspension(author: &Author, tenant: TenantId) -> StoreResult<Option<Suspension>> {
    let Some(metering) = author.metering() else { return Ok(None) };
    Ok(metering.tenant_limits(tenant).await?.suspension)
}

impl Store {
    async fn suspension_of_bucket(&self, author: &Author, bucket: BucketId) -> StoreResult<Option<Suspension>> {
        if author.metering().is_none() {
            return Ok(None);
        }
        match self.settings.bucket_by_id(&self.core, bucket).await? {
            Some(bucket) => suspension(author, bucket.tenant).await,
            None => Ok(None),
        }
    }

    /// Admits a change of a bucket's settings, and returns the one to commit.
    pub(crate) async fn admit_setting(
        &self,
        author: &Author,
        id: BucketId,
        setting: BucketSetting,
    ) -> StoreResult<BucketSetting> {
        // The operator sets Object Lock within a tenant's limits, and no suspension stops the operator.
        let suspension = if matches!(setting.parts(), [BucketSetting::ObjectLock(_)]) {
            None
        } else {
            self.suspension_of_bucket(author, id).await?
        };
        if suspension.is_none() {
            return Ok(setting);
        }
        let Some(metering) = author.metering() else { return Ok(setting) };
        let bucket = Bucket::from(self.core.query(|catalog| catalog.bucket(id)).await?.ok_or(StoreError::NoSuchBucket)?);
        let block = bucket.public_access_block.unwrap_or(PublicAccessBlock::NONE);
        if matches!(setting, BucketSetting::AtRevision { revision, .. } if revision != bucket.revision) {
            return Err(StoreError::PreconditionFailed);
        }
        let mut settings = setting.parts().to_vec();
        for part in &mut settings {
            let reduces = match part {
                BucketSetting::PublicAccessBlock(new) => {
                    let new = new.unwrap_or(PublicAccessBlock::NONE);
                    // The new setting must keep every flag that is set now.
                    new.union(block) == new
                }
                BucketSetting::Config(change) => {
                    let block = block.union(metering.inherited_block(bucket.tenant).await?);
                    keep_principals(&bucket.config, change, &self.entities_of(bucket.tenant).tenant_name().await?);
                    config_reduces(&bucket.config, change, block)
                }
                _ => false,
            };
            check(suspension, !reduces)?;
        }
        // The commit requires the revision that was checked. Otherwise the change could bring back access that a concurrent
        // change has taken away.
        Ok(BucketSetting::AtRevision { revision: bucket.revision, settings })
    }

    /// Admits a change of a version.
    pub(crate) async fn check_version_change(&self, author: &Author, request: &ChangeVersion) -> StoreResult<()> {
        let suspension = self.suspension_of_bucket(author, request.bucket).await?;
        let reduces = match &request.change {
            VersionChange::Attribute(change)
                if suspension.is_some() && change.kind == <AclRecord as Registered<OfVersion>>::KIND =>
            {
                let ChangeVersion { bucket, key, version_id, .. } = request.clone();
                let old = self.head_object(GetObject { bucket, key, version_id, part_number: None }).await?.metadata.attributes;
                let new = change.value.as_ref().map(AclRecord::decode).transpose()?;
                acl_reduces(old.get().ok().flatten(), new.as_ref())
            }
            _ => false,
        };
        check(suspension, !reduces)
    }
}

/// Makes the names in a new policy mean the same users as in the old one (A7), because the comparison sees only the names.
fn keep_principals(config: &BucketConfig, change: &mut BucketConfigChange, tenant_name: &str) {
    if !is_of::<PolicyRecord>(change) {
        return;
    }
    let Ok(Some(old)) = config.get::<PolicyRecord>() else { return };
    let Some(Ok(new)) = change.value.as_ref().map(PolicyRecord::decode) else { return };
    let Ok(old_policy) = Policy::of_record(old) else { return };
    if !old_policy.needs_binding() {
        return;
    }
    let Ok(new_policy) = Policy::parse(&new.text, PolicyKind::Bucket) else { return };
    let mut binding = new_policy.bound_like(&old_policy).binding().cloned();
    // A new Deny can be the first statement that names the whole tenant.
    let was_tenant_named = old_policy.named().any(|named| named == Named::Account(Some(tenant_name)));
    if !was_tenant_named
        && let Some(kept) = &mut binding
        && let Some(fresh) = &new.binding
    {
        kept.names_whole_tenant = fresh.names_whole_tenant;
    }
    change.value = Some(PolicyRecord { binding, ..new }.encode());
}

fn is_of<T: Registered<OfBucket>>(change: &BucketConfigChange) -> bool {
    change.kind.number == T::KIND.number
}

fn config_reduces(old: &BucketConfig, change: &BucketConfigChange, block: PublicAccessBlock) -> bool {
    let mut new = old.clone();
    new.apply(change.clone());
    if is_of::<PolicyRecord>(change) {
        policy_reduces(old, &new, block)
    } else if is_of::<AclRecord>(change) {
        new.get().is_ok_and(|new| acl_reduces(old.get().ok().flatten(), new))
    } else if is_of::<PublicPrefixesRecord>(change) {
        public_prefixes_reduce(old, &new)
    } else {
        change.value.is_none() && (is_of::<WebsiteRecord>(change) || is_of::<CorsRecord>(change))
    }
}

fn policy_reduces(old: &BucketConfig, new: &BucketConfig, block: PublicAccessBlock) -> bool {
    // An unreadable policy denies requests (A1).
    let Some(old) = bucket_policies(old) else { return false };
    let Some(new) = bucket_policies(new) else { return false };
    // With `RestrictPublicBuckets`, one public statement disables the policy's other statements too. Removing the last public
    // statement enables them again, so the new policy must then give no more access than no policy does.
    let ends_restriction =
        block.restrict_public_buckets && old.iter().any(Policy::is_public) && !new.iter().any(Policy::is_public);
    only_reduces(&old, &new) && (!ends_restriction || only_reduces(&[], &new))
}

/// A list with the bucket's policy, if it has one. `None` if the policy is unreadable.
fn bucket_policies(config: &BucketConfig) -> Option<Vec<Policy>> {
    let Some(record) = config.get::<PolicyRecord>().ok()? else { return Some(Vec::new()) };
    let policy = Policy::parse(&record.text, PolicyKind::Bucket).ok()?;
    Some(vec![policy])
}

/// Whether each new public prefix is inside an old one.
fn public_prefixes_reduce(old: &BucketConfig, new: &BucketConfig) -> bool {
    let Ok(new) = new.get::<PublicPrefixesRecord>() else { return false };
    let Some(new) = new else { return true };
    let Ok(Some(old)) = old.get::<PublicPrefixesRecord>() else { return new.prefixes.is_empty() };
    new.prefixes.iter().all(|prefix| old.prefixes.iter().any(|old| prefix.starts_with(old)))
}

/// `None` stands for the private ACL.
fn acl_reduces(old: Option<&AclRecord>, new: Option<&AclRecord>) -> bool {
    let Some(new) = new else { return true };
    let Some(old) = old.filter(|old| old.owner == new.owner) else { return false };
    new.grants.iter().all(|grant| {
        let whole = AclGrant { grantee: grant.grantee, permission: Permission::FullControl };
        grant.grantee == Grantee::Account(old.owner) || old.grants.contains(grant) || old.grants.contains(&whole)
    })
}

impl Entities<'_> {
    /// Admits a change of a key.
    pub(super) async fn admit_key(&self, author: &Author, gives_access: bool) -> StoreResult<()> {
        check(suspension(author, self.tenant).await?, gives_access)
    }

    /// Admits the creation, the change or the deletion of an entity.
    pub(super) async fn admit(
        &self,
        author: &Author,
        old: Option<&Entity>,
        new: Option<&EntityRecord>,
    ) -> AdministrationResult<()> {
        let suspension = suspension(author, self.tenant).await?;
        let reduces = match (old, new) {
            (Some(old), Some(new)) if suspension.is_some() => self.reduces(old, new).await?,
            // The catalog deletes no entity that a key or another entity refers to.
            _ => new.is_none(),
        };
        Ok(check(suspension, !reduces)?)
    }

    async fn reduces(&self, found: &Entity, new: &EntityRecord) -> AdministrationResult<bool> {
        let old = &found.record;
        // A policy can depend on a user's name, path and tags.
        if (&new.name, &new.path, &new.tags) != (&old.name, &old.path, &old.tags) || (new.enabled && !old.enabled) {
            return Ok(false);
        }
        let only_removes = new.links.iter().all(|link| old.links.contains(link))
            && new.documents.iter().all(|document| old.documents.contains(document));
        let is_in_use = match old.kind {
            EntityKind::User => new.enabled && self.keys(found.id).await?.iter().any(|key| key.enabled),
            EntityKind::Group | EntityKind::Policy => found.incoming_links > 0,
        };
        // The IAM API deletes only an entity without policies. Removing any policy from an unused entity is therefore allowed,
        // even a policy with a Deny.
        if only_removes && !is_in_use {
            return Ok(true);
        }
        let old_policies = self.policies(old).await?;
        let new_policies = self.policies(new).await?;
        let (Some(old_policies), Some(new_policies)) = (old_policies, new_policies) else { return Ok(false) };
        Ok(only_reduces(&old_policies, &new_policies))
    }

    /// The policies of an entity and of all that it links to. `None` if one is unreadable.
    async fn policies(&self, record: &EntityRecord) -> AdministrationResult<Option<Vec<Policy>>> {
        let mut all = vec![record.clone()];
        for kind in [EntityKind::Group, EntityKind::Policy] {
            let ids: BTreeSet<_> = all.iter().flat_map(|record| record.linked(kind)).collect();
            all.extend(self.by_ids(ids.into_iter().collect()).await?.into_iter().map(|entity| entity.record));
        }
        let documents = all.iter().flat_map(EntityRecord::in_effect);
        Ok(documents.map(|document| Policy::parse(&document.text, PolicyKind::Identity).ok()).collect())
    }
}
