//! Decides which grants an export omits, because the source restricts them in a way that no field expresses. No I/O.

use cairn_admin_api::{PublicAccessBlock, TenantState};
use cairn_policy::{Action, MalformedPolicy, Policy};

use crate::gateway::{Access, Permissions};

const SUSPENSION: &str = "the tenant's suspension";
const DENY: &str = "a Deny in the bucket policy";
const BLOCK: &str = "Block Public Access";
const ENCRYPTION: &str = "the default encryption";

/// What restricts access to a bucket, and is not in its manifest. Each method names the restriction that concerns a grant.
pub struct Restrictions<'a> {
    pub bucket: &'a str,
    pub state: TenantState,
    pub policy: Option<Result<Policy, MalformedPolicy>>,
    /// The settings in effect, from all levels.
    pub block: PublicAccessBlock,
    /// The document of a default encryption that the field cannot express, or else an empty text.
    pub encryption: String,
    /// Whether the uploads of a manifest's keys belong to another account than the bucket. No prefix makes those public.
    pub has_foreign_uploads: bool,
}

impl Restrictions<'_> {
    pub fn of_public_prefix(&self, prefix: &str) -> Option<&'static str> {
        first(&[
            (self.block.restrict_public_buckets, BLOCK),
            (self.may_deny(prefix, None, &|action| action == Action::GetObject), DENY),
            (self.has_foreign_uploads, "the owning account"),
        ])
        .or(self.of_anonymous_clients())
    }

    /// With ACLs, a key that writes can give anonymous clients access to an object.
    pub fn of_acls(&self) -> Option<&'static str> {
        let is_blocked = self.block.block_public_acls || self.block.ignore_public_acls;
        first(&[(is_blocked, BLOCK), (self.may_deny("", None, &|_| true), DENY)]).or(self.of_anonymous_clients())
    }

    pub fn of_key(&self, id: &str, permissions: &Permissions) -> Option<&'static str> {
        let writes = permissions.access != Access::Read;
        let level = if writes { cairn_policy::Access::Write } else { cairn_policy::Access::Read };
        let prefix = permissions.prefix.as_deref().unwrap_or_default();
        first(&[
            (self.state == TenantState::Suspended || (writes && self.state == TenantState::ReadOnly), SUSPENSION),
            (self.may_deny(prefix, Some(id), &|action| action.access() <= level), DENY),
            (writes && self.encryption.contains(">SSE-C<"), ENCRYPTION),
        ])
    }

    fn of_anonymous_clients(&self) -> Option<&'static str> {
        // Anonymous clients cannot read objects under SSE-KMS.
        first(&[(self.state == TenantState::Suspended, SUSPENSION), (self.encryption.contains(">aws:kms<"), ENCRYPTION)])
    }

    /// A policy that cannot be parsed denies every request (A1).
    fn may_deny(&self, prefix: &str, key: Option<&str>, included: &dyn Fn(Action) -> bool) -> bool {
        match &self.policy {
            None => false,
            Some(Ok(policy)) => policy.may_deny(self.bucket, prefix, key, included),
            Some(Err(_)) => true,
        }
    }
}

fn first(restrictions: &[(bool, &'static str)]) -> Option<&'static str> {
    restrictions.iter().find(|(applies, _)| *applies).map(|(_, name)| *name)
}
