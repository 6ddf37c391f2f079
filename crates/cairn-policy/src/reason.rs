//! Why a request was allowed or denied.

use std::fmt;

use cairn_types::records::{Access, AclGrant, Grantee};

use crate::{Policy, PolicyKind, Request, Unreadable, UserPolicy};

/// What decided a request. It is for administrators and logs: it can reveal a private bucket's existence and settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// Allowed by a grant of the key, which has this level.
    Grant(Access),
    /// Allowed to every key, or to every account key, because it concerns no existing bucket.
    OwnAccount,
    /// Allowed because the key acts as the bucket's owner.
    BucketOwner,
    /// Allowed because the key acts as the object's owner.
    ObjectOwner,
    /// Allowed whatever the bucket policy says, so that a policy cannot lock out the bucket's administrators.
    PolicyRecovery,
    /// Allowed by the bucket policy's statement with this index, counted from 0.
    AllowStatement(usize),
    /// Allowed to a key with write access, because the statement with this index has `s3:PutObjectLegalHold` by name.
    NamedHold(PolicyKind, usize),
    /// Allowed by one of the user's policies. The values are the indexes of the policy and of its statement.
    UserAllow(usize, usize),
    /// Denied by one of the user's policies. The values are the indexes of the policy and of its statement.
    UserDeny(usize, usize),
    /// Denied because no policy allows it to the key's user.
    NotInUserPolicies,
    /// Allowed by the public prefix with this index.
    PublicPrefix(usize),
    /// Allowed by the bucket's ACL.
    BucketAcl(AclGrant),
    /// Allowed by the object's ACL.
    ObjectAcl(AclGrant),
    /// The object does not exist, and the client may learn that because it may list the key.
    MissingKeyListable,
    /// Denied by a policy's statement with this index, counted from 0.
    DenyStatement(PolicyKind, usize),
    /// Denied because the key policy or the session policy does not allow it.
    NotInPolicy(PolicyKind),
    /// Denied by the key's prefix.
    OutsidePrefix,
    /// Denied because the key cannot delete.
    NoDelete,
    /// Denied because the key has no grant of this level on the bucket.
    NoGrant(Access),
    /// Denied because write access alone does not lift a legal hold.
    LiftsLegalHold,
    /// Denied because the key has grants and belongs to another tenant.
    OtherTenant,
    /// Denied although the bucket policy allows it, because only the owner's account manages the policy. AWS responds with 405.
    OwnerOnly,
    /// Denied because the bucket's owner cannot give access to an object that another account owns.
    ForeignObject,
    /// Denied because `RestrictPublicBuckets` overrides a public policy or prefix.
    RestrictPublicBuckets,
    /// Denied because `IgnorePublicAcls` overrides a public grant.
    IgnorePublicAcls,
    /// The object does not exist, and the client may not learn that.
    MissingKeyHidden,
    /// Denied because a record that could deny it cannot be read.
    Unreadable(Unreadable),
    /// Denied because its policies need more work than a request may cause (A9).
    TooCostly,
    /// Denied by default.
    NothingAllows,
}

impl Reason {
    /// A stable identifier for logs and JSON.
    pub fn code(self) -> &'static str {
        match self {
            Self::Grant(_) => "grant",
            Self::OwnAccount => "own-account",
            Self::BucketOwner => "bucket-owner",
            Self::ObjectOwner => "object-owner",
            Self::PolicyRecovery => "policy-recovery",
            Self::AllowStatement(_) | Self::NamedHold(..) | Self::UserAllow(..) => "allow-statement",
            Self::PublicPrefix(_) => "public-prefix",
            Self::BucketAcl(_) => "bucket-acl",
            Self::ObjectAcl(_) => "object-acl",
            Self::MissingKeyListable => "missing-key-listable",
            Self::DenyStatement(..) | Self::UserDeny(..) => "deny-statement",
            Self::NotInPolicy(_) | Self::NotInUserPolicies => "not-in-policy",
            Self::OutsidePrefix => "outside-prefix",
            Self::NoDelete => "no-delete",
            Self::NoGrant(_) => "no-grant",
            Self::LiftsLegalHold => "lifts-legal-hold",
            Self::OtherTenant => "other-tenant",
            Self::OwnerOnly => "owner-only",
            Self::ForeignObject => "foreign-object",
            Self::RestrictPublicBuckets => "restrict-public-buckets",
            Self::IgnorePublicAcls => "ignore-public-acls",
            Self::MissingKeyHidden => "missing-key-hidden",
            Self::Unreadable(_) => "unreadable-record",
            Self::TooCostly => "too-costly",
            Self::NothingAllows => "nothing-allows",
        }
    }

    /// Whether a `Deny` statement decided, or may be among those that were not reached.
    pub fn is_explicit_deny(self) -> bool {
        matches!(self, Self::DenyStatement(..) | Self::UserDeny(..) | Self::TooCostly)
    }

    /// The index of the statement that decided.
    pub fn statement(self) -> Option<usize> {
        match self {
            Self::AllowStatement(index)
            | Self::NamedHold(_, index)
            | Self::DenyStatement(_, index)
            | Self::UserAllow(_, index)
            | Self::UserDeny(_, index) => Some(index),
            _ => None,
        }
    }

    /// The policy of the user that decided `request`.
    pub fn user_policy<'a>(self, request: &Request<'a>) -> Option<&'a UserPolicy> {
        let (Self::UserAllow(index, _) | Self::UserDeny(index, _)) = self else { return None };
        request.identity.key()?.user?.policies.get(index)
    }

    /// The `Display` text, followed by the statement's `Sid` or the prefix. `request` is the one that was decided.
    pub fn describe(self, request: &Request<'_>) -> String {
        if let (Some(own), Some(index)) = (self.user_policy(request), self.statement()) {
            let sid = own.policy.sid(index).map_or_default(|sid| format!(" (Sid {sid:?})"));
            return format!(
                "statement {} of {own} {} it{sid}",
                index + 1,
                if self.is_explicit_deny() { "denies" } else { "allows" }
            );
        }
        let bucket = request.target.bucket();
        let key = request.identity.key();
        let sid = |kind, index| {
            let policy: Option<&Policy> = match kind {
                PolicyKind::Bucket => bucket?.policy().ok()?,
                PolicyKind::Key => key?.scope.policy.as_deref(),
                PolicyKind::Session => key?.session_policy(),
                PolicyKind::Identity => None,
            };
            Some(format!("Sid {:?}", policy?.sid(index)?))
        };
        let quoted = |prefix: &String| format!("{prefix:?}");
        let detail = match self {
            Self::AllowStatement(index) => sid(PolicyKind::Bucket, index),
            Self::NamedHold(kind, index) | Self::DenyStatement(kind, index) => sid(kind, index),
            Self::PublicPrefix(index) => bucket.and_then(|bucket| bucket.public_prefixes().ok()?.get(index)).map(quoted),
            Self::OutsidePrefix => key.and_then(|key| key.scope.prefix.as_ref()).map(quoted),
            _ => None,
        };
        detail.map_or_else(|| self.to_string(), |detail| format!("{self} ({detail})"))
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match *self {
            Self::Grant(level) => return write!(formatter, "the key has {} access", level_name(level)),
            Self::NoGrant(level) => {
                return write!(formatter, "the key has no grant of {} access to the bucket", level_name(level));
            }
            Self::AllowStatement(index) => return write!(formatter, "statement {} of the bucket policy allows it", index + 1),
            Self::DenyStatement(kind, index) => return write!(formatter, "statement {} of the {kind} denies it", index + 1),
            Self::NamedHold(kind, index) => return write!(formatter, "statement {} of the {kind} allows it", index + 1),
            Self::NotInPolicy(kind) => return write!(formatter, "no statement of the {kind} allows it"),
            Self::BucketAcl(grant) => return write_grant(formatter, "bucket", grant),
            Self::ObjectAcl(grant) => return write_grant(formatter, "object", grant),
            Self::Unreadable(record) => return write!(formatter, "{record}"),
            Self::UserAllow(..) => "a policy of the user allows it",
            Self::UserDeny(..) => "a policy of the user denies it",
            Self::NotInUserPolicies => "no policy of the user, of its groups or of the bucket allows it",
            Self::OwnAccount => "the request concerns only the key's own tenant and no existing bucket",
            Self::BucketOwner => "the key acts as the account that owns the bucket",
            Self::ObjectOwner => "the key acts as the account that owns the object",
            Self::PolicyRecovery => "an unrestricted key that administers the bucket can always manage its policy",
            Self::PublicPrefix(_) => "the object is under a public prefix",
            Self::MissingKeyListable => "the object does not exist, and s3:ListBucket lets the client learn that",
            Self::OutsidePrefix => "the request is outside the key's prefix",
            Self::NoDelete => "the key is restricted with --no-delete",
            Self::LiftsLegalHold => {
                "write access does not lift a legal hold. Use a key that administers the bucket, or allow s3:PutObjectLegalHold by \
                 name in the key policy or the bucket policy"
            }
            Self::OtherTenant => "the bucket belongs to another tenant",
            Self::OwnerOnly => "only the account that owns the bucket can manage its policy",
            Self::ForeignObject => "another account owns the object, and the object's ACL does not allow it",
            Self::RestrictPublicBuckets => "Block Public Access (RestrictPublicBuckets) overrides the public policy or prefix",
            Self::IgnorePublicAcls => "Block Public Access (IgnorePublicAcls) overrides the public ACL",
            Self::MissingKeyHidden => "the object does not exist, and without s3:ListBucket the client may not learn that",
            Self::TooCostly => {
                "the policies need more work than one request may cause. Use fewer policies, wildcards or variables, or send \
                 shorter values or fewer keys"
            }
            Self::NothingAllows => "no policy statement, public prefix or ACL allows it",
        };
        formatter.write_str(text)
    }
}

fn level_name(level: Access) -> &'static str {
    match level {
        Access::Read => "read",
        Access::Write => "write",
        Access::Administer => "administer",
    }
}

fn write_grant(formatter: &mut fmt::Formatter<'_>, resource: &str, grant: AclGrant) -> fmt::Result {
    write!(formatter, "the {resource}'s ACL grants {} to ", grant.permission.name())?;
    match grant.grantee {
        Grantee::Account(account) => write!(formatter, "account {account}"),
        Grantee::AllUsers => formatter.write_str("AllUsers"),
        Grantee::AuthenticatedUsers => formatter.write_str("AuthenticatedUsers"),
        Grantee::LogDelivery => formatter.write_str("LogDelivery"),
    }
}
