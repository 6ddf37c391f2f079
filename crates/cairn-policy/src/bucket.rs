//! The settings of a bucket that affect access.

use std::sync::Arc;

use cairn_types::codec::DecodeError;
use cairn_types::records::{
    AclRecord, BucketConfig, ObjectOwnership, OwnershipRecord, PolicyRecord, PublicAccessBlock, PublicPrefixesRecord,
};
use cairn_types::{AccountId, TenantId};

use crate::Policy;

/// A stored record that controls access is corrupt, or was written by a newer version. The value names the record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the stored {0} record is unreadable; set it again")]
pub struct Unreadable(pub &'static str);

impl From<DecodeError> for Unreadable {
    fn from(error: DecodeError) -> Self {
        Self(error.record)
    }
}

/// Gives a bucket's configuration the compiled form of its policy, or `None` if that policy is invalid.
pub fn attach_compiled(config: &BucketConfig, policy: Option<Arc<Policy>>) {
    // A record that cannot be decoded fails again in each decision.
    let _ = config.compiled(|_: &PolicyRecord| policy);
}

/// An existing bucket.
#[derive(Debug, Clone, Copy)]
pub struct BucketFacts<'a> {
    /// Its tenant.
    pub tenant: TenantId,
    /// Its real name, never an alias.
    pub name: &'a str,
    /// The account that owns it.
    pub owner: AccountId,
    /// Its policy, ACL, ownership controls and public prefixes.
    pub config: &'a BucketConfig,
    /// The union of the Block Public Access settings of the service, the tenant and the bucket.
    pub block: PublicAccessBlock,
}

impl<'a> BucketFacts<'a> {
    /// The bucket policy. Unless it came from [`attach_compiled`], it is compiled on first use.
    pub fn policy(&self) -> Result<Option<&'a Policy>, Unreadable> {
        let parsed = self.config.compiled(|record: &PolicyRecord| Policy::of_record(record).ok().map(Arc::new))?;
        parsed.map(|policy| policy.as_deref().ok_or(Unreadable("bucket policy"))).transpose()
    }

    /// The ownership mode in effect.
    pub fn ownership(&self) -> Result<ObjectOwnership, Unreadable> {
        Ok(self.config.get::<OwnershipRecord>()?.map_or(ObjectOwnership::BucketOwnerEnforced, |record| record.ownership))
    }

    /// Whether ACLs have any effect.
    pub fn acls_enabled(&self) -> Result<bool, Unreadable> {
        Ok(self.ownership()? != ObjectOwnership::BucketOwnerEnforced)
    }

    /// The bucket's ACL, if it has one and ACLs are enabled.
    pub fn acl(&self) -> Result<Option<&'a AclRecord>, Unreadable> {
        Ok(if self.acls_enabled()? { self.config.get()? } else { None })
    }

    /// The prefixes that an administrator has published.
    pub fn public_prefixes(&self) -> Result<&'a [String], Unreadable> {
        Ok(self.config.get::<PublicPrefixesRecord>()?.map_or(&[], |record| &record.prefixes))
    }

    /// Whether a public policy, public prefix or public bucket ACL is in effect, which means that no block overrides it. The ACLs
    /// of objects are not considered.
    pub fn is_public(&self) -> Result<bool, Unreadable> {
        let by_policy = self.policy()?.is_some_and(Policy::is_public) || !self.public_prefixes()?.is_empty();
        let by_acl = self.acl()?.is_some_and(AclRecord::is_public);
        Ok(by_policy && !self.block.restrict_public_buckets || by_acl && !self.block.ignore_public_acls)
    }
}
