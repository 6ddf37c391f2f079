//! Records that control access to a bucket or an object version. `cairn-policy` evaluates them.

use super::{ObjectOwnership, PublicAccessBlock};
use crate::codec::{fields, numbered, record};
use crate::object::AccountId;

/// A bucket policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyRecord {
    /// The JSON document as its owner sent it.
    pub text: String,
    /// `None` if the policy names no principal, or was set before store format 5. Code that rewrites the text must keep the
    /// binding.
    pub binding: Option<PolicyBinding>,
}

/// What the names in a bucket policy meant when it was set (A7).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PolicyBinding {
    /// The reading of the tenant's name clock; see [`super::ReleasedNamesRecord`].
    pub tick: u64,
    /// The names that have a meaning of their own, sorted. There are three forms:
    ///
    /// - `NAME`, in lower case: both this policy and the policy that it replaced deny this user name. The value is the earlier
    ///   tick since which the bucket's policies have denied it.
    /// - `INDEX/user/NAME`: the tick at which the statement with this index, or one that it was edited from, named the user.
    /// - `INDEX/account/NAME`: the first eight bytes of the ID of the account that the statement names.
    ///
    /// Release 0.7.0 looks up only the first form, in which a name has no slash, so the others need no new store format (U1).
    pub names: Vec<(String, u64)>,
    /// Whether the tenant's name stands for all its accounts. It does not if an account had the tenant's name.
    pub names_whole_tenant: bool,
}

/// The recipient of an ACL grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grantee {
    /// One account of the bucket's tenant.
    Account(AccountId),
    /// Every client, signed or not.
    AllUsers,
    /// Every account of the bucket's tenant.
    AuthenticatedUsers,
    /// AWS's log delivery group. No client belongs to it.
    LogDelivery,
}

impl Grantee {
    /// Whether Block Public Access treats a grant to this grantee as public.
    #[must_use]
    pub fn is_public(self) -> bool {
        matches!(self, Self::AllUsers | Self::AuthenticatedUsers)
    }
}

/// An ACL permission (AWS, "Access control list (ACL) overview").
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// List the bucket, or read the object.
    Read,
    /// Write and delete the bucket's objects. It has no effect on an object.
    Write,
    /// Read the ACL.
    ReadAcp,
    /// Replace the ACL.
    WriteAcp,
    /// All of the above.
    FullControl,
}

impl Permission {
    /// All permissions.
    pub const ALL: [Self; 5] = [Self::Read, Self::Write, Self::ReadAcp, Self::WriteAcp, Self::FullControl];

    /// Its name in XML.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Read => "READ",
            Self::Write => "WRITE",
            Self::ReadAcp => "READ_ACP",
            Self::WriteAcp => "WRITE_ACP",
            Self::FullControl => "FULL_CONTROL",
        }
    }

    /// The inverse of [`Permission::name`].
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|permission| permission.name() == text)
    }
}

/// One entry of an ACL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AclGrant {
    /// Who receives the permission.
    pub grantee: Grantee,
    /// What the grantee may do.
    pub permission: Permission,
}

/// The ACL of a bucket or a version. Without this record, the resource is private and belongs to the bucket's owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AclRecord {
    /// The account that owns the resource.
    pub owner: AccountId,
    /// The grants, in the order in which they were set.
    pub grants: Vec<AclGrant>,
}

impl AclRecord {
    /// AWS's limit on the grants of one ACL.
    pub const GRANTS_MAX: usize = 100;

    /// The ACL that gives full control to the owner and nothing to others.
    #[must_use]
    pub fn private(owner: AccountId) -> Self {
        Self { owner, grants: vec![AclGrant { grantee: Grantee::Account(owner), permission: Permission::FullControl }] }
    }

    /// Whether any grant is public.
    #[must_use]
    pub fn is_public(&self) -> bool {
        self.grants.iter().any(|grant| grant.grantee.is_public())
    }
}

/// A bucket's ownership controls. Only this record can enable ACLs, so a bucket of store format 1 has them disabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OwnershipRecord {
    /// Every value but [`ObjectOwnership::BucketOwnerEnforced`] enables ACLs.
    pub ownership: ObjectOwnership,
}

/// The key prefixes under which anyone may read current objects. A bucket without any has no row.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct PublicPrefixesRecord {
    /// Literal prefixes. The empty one covers the whole bucket.
    pub prefixes: Vec<String>,
}

/// The headers of `CreateMultipartUpload` that policy conditions can read. The upload's later requests are decided with them.
/// The record also holds the ARN by which any write named its KMS key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UploadHeadersRecord {
    /// Lower-case names with their values.
    pub headers: Vec<(String, String)>,
}

impl PublicAccessBlock {
    /// Blocks nothing.
    pub const NONE: Self =
        Self { block_public_acls: false, ignore_public_acls: false, block_public_policy: false, restrict_public_buckets: false };

    /// Blocks everything that either side blocks.
    #[must_use]
    pub fn union(self, other: Self) -> Self {
        Self {
            block_public_acls: self.block_public_acls || other.block_public_acls,
            ignore_public_acls: self.ignore_public_acls || other.ignore_public_acls,
            block_public_policy: self.block_public_policy || other.block_public_policy,
            restrict_public_buckets: self.restrict_public_buckets || other.restrict_public_buckets,
        }
    }
}

numbered!(Grantee, "a grantee" { 0 => Account(account), 1 => AllUsers, 2 => AuthenticatedUsers, 3 => LogDelivery });

numbered!(Permission, "a permission" { 1 => Read, 2 => Write, 3 => ReadAcp, 4 => WriteAcp, 5 => FullControl });
fields!(PolicyRecord { text; binding });
fields!(PolicyBinding { tick, names, names_whole_tenant });
fields!(AclGrant { grantee, permission });
fields!(AclRecord { owner, grants });
fields!(OwnershipRecord { ownership });
fields!(PublicPrefixesRecord { prefixes });
fields!(UploadHeadersRecord { headers });
record!(UploadHeadersRecord, "upload headers");
record!(PolicyRecord, "bucket policy");
record!(AclRecord, "ACL");
record!(OwnershipRecord, "ownership controls");
record!(PublicPrefixesRecord, "public prefixes");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::tests::assert_encoding;

    /// Invariant 8: these bytes are store format 5.
    #[test]
    fn a_bound_policy_keeps_its_encoding() {
        let binding = Some(PolicyBinding { tick: 3, names: vec![("a".into(), 2)], names_whole_tenant: true });
        assert_encoding(&PolicyRecord { text: "{}".into(), binding }, b"\x01\x02{}\x01\x03\x01\x01a\x02\x01");
    }

    /// Invariant 8: these bytes are store format 2.
    #[test]
    fn access_records_keep_their_encoding() {
        assert_encoding(&PolicyRecord { text: "{}".into(), binding: None }, b"\x01\x02{}");
        assert_encoding(&OwnershipRecord { ownership: ObjectOwnership::ObjectWriter }, &[1, 3]);
        assert_encoding(&PublicPrefixesRecord { prefixes: vec![String::new(), "a/".into()] }, b"\x01\x02\x00\x02a/");
        assert_encoding(&UploadHeadersRecord { headers: vec![("a".into(), "b".into())] }, b"\x01\x01\x01a\x01b");
        let mut acl = AclRecord::private(AccountId([7; 32]));
        let groups = [Grantee::AllUsers, Grantee::AuthenticatedUsers, Grantee::LogDelivery, Grantee::AllUsers];
        acl.grants.extend(groups.into_iter().zip(Permission::ALL).map(|(grantee, permission)| AclGrant { grantee, permission }));
        assert_encoding(&acl, &[&[1][..], &[7; 32], &[5, 0], &[7; 32], &[5, 1, 1, 2, 2, 3, 3, 1, 4]].concat());
    }
}
