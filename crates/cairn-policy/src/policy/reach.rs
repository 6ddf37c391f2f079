//! Estimates which requests a policy may apply to. Without a request to evaluate, every condition counts as true, and the result
//! is `true` in case of doubt.

use super::principal::{Credentials, Principal};
use super::resource::Resource;
use super::{Effect, Policy, Statement, actions};
use crate::{Action, Authority, BucketFacts, KeyFacts, ResourceType, Unreadable};

impl BucketFacts<'_> {
    /// Whether the key, or an anonymous client, may be allowed some request for this bucket or its objects. It ignores `Deny`
    /// statements and the key's scope. While ACLs are enabled, an object's ACL may admit any account of the bucket's tenant.
    pub fn may_admit(&self, key: Option<&KeyFacts<'_>>) -> bool {
        self.may_admit_if_readable(key).unwrap_or(true)
    }

    fn may_admit_if_readable(&self, key: Option<&KeyFacts<'_>>) -> Result<bool, Unreadable> {
        // The bucket's policy and ACLs see a key of another tenant as anonymous.
        let principal = key.filter(|key| key.tenant == self.tenant);
        let is_owner = principal.is_some_and(|key| key.account == self.owner);
        let by_policy = || -> Result<bool, Unreadable> {
            let is_in_effect = |policy: &&Policy| is_owner || !(self.block.restrict_public_buckets && policy.is_public());
            Ok(self.policy()?.filter(is_in_effect).is_some_and(|policy| policy.may_allow(principal)))
        };
        Ok(match (key.map(|key| key.authority), principal) {
            (Some(Authority::Grants(_) | Authority::User), None) => false,
            (Some(Authority::Grants(level)), Some(_)) => level.is_some(),
            (Some(Authority::User), Some(key)) => {
                key.user.is_some_and(|user| user.policies.iter().any(|own| own.policy.may_allow_in(self.name))) || by_policy()?
            }
            (Some(Authority::Account) | None, _) => {
                is_owner || (principal.is_some() && self.acls_enabled()?) || self.is_public()? || by_policy()?
            }
        })
    }
}

impl Policy {
    /// Whether an `Allow` of a bucket policy names the key, or an anonymous client.
    fn may_allow(&self, key: Option<&KeyFacts<'_>>) -> bool {
        self.statements.iter().filter(|statement| statement.effect == Effect::Allow).any(|statement| {
            let is_named =
                statement.principals.values.iter().any(|one| one.matches(key, false, self.binding.as_ref(), &statement.holders));
            is_named != statement.principals.is_negated
        })
    }

    /// Whether a policy of a user or a group may allow a request for this bucket or its objects.
    pub fn may_allow_in(&self, bucket: &str) -> bool {
        self.statements.iter().any(|statement| statement.effect == Effect::Allow && statement.may_cover(bucket, "", &|_| true))
    }

    /// Whether a bucket policy may deny one of the `included` actions, on the bucket or on an object under `prefix`. The client
    /// is anonymous, or has the access key `key`, which belongs to no user.
    pub fn may_deny(&self, bucket: &str, prefix: &str, key: Option<&str>, included: &dyn Fn(Action) -> bool) -> bool {
        let may_be_client = |principal: &Principal| match principal {
            Principal::Anyone => true,
            Principal::Account { credentials: Credentials::All, .. } => key.is_some(),
            Principal::Account { credentials: Credentials::Key(id), .. } => key == Some(id.as_str()),
            Principal::Account { credentials: Credentials::Role(..), .. } | Principal::Service(_) => false,
        };
        self.statements.iter().any(|statement| {
            statement.effect == Effect::Deny
                && (statement.principals.is_negated || statement.principals.values.iter().any(may_be_client))
                && statement.may_cover(bucket, prefix, included)
        })
    }
}

impl Statement {
    fn may_cover(&self, bucket: &str, prefix: &str, included: &dyn Fn(Action) -> bool) -> bool {
        let is_bucket = |name: &Option<String>| name.as_ref().is_none_or(|name| name == bucket);
        let may_match = |resource: &Resource| match resource {
            Resource::Everything => true,
            Resource::Bucket(name) => is_bucket(name),
            Resource::Objects(name, pattern) => {
                is_bucket(name) && (pattern.start().starts_with(prefix) || prefix.starts_with(pattern.start()))
            }
            // Its first wildcard or variable is in the bucket's name.
            Resource::Path(pattern) => bucket.starts_with(pattern.start()),
        };
        let may_cover_type = |kind: ResourceType| {
            self.resources.is_negated || self.resources.values.iter().any(|one| one.has_type(kind) && may_match(one))
        };
        let mut types = actions::members(self.actions).filter(|action| included(*action)).map(Action::resource_type);
        types.any(|kind| kind != ResourceType::Service && may_cover_type(kind))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::{Action, Policy, PolicyKind};

    fn policy(kind: PolicyKind, statement: &Value) -> Policy {
        Policy::parse(&json!({ "Version": "2012-10-17", "Statement": statement }).to_string(), kind).unwrap()
    }

    #[test]
    fn an_allow_reaches_the_buckets_that_its_resources_can_match() {
        for (element, resource, action, expected) in [
            ("Resource", "arn:aws:s3:::photos/a/*", "s3:GetObject", true),
            ("Resource", "arn:aws:s3:::photos", "s3:ListBucket", true),
            ("Resource", "arn:aws:s3:::ph*z", "s3:GetObject", true),
            ("Resource", "arn:aws:s3:::${aws:username}/*", "s3:*", true),
            ("NotResource", "arn:aws:s3:::other/*", "s3:GetObject", true),
            ("Resource", "arn:aws:s3:::photos-2/*", "s3:*", false),
            ("Resource", "arn:aws:s3:::other*", "s3:*", false),
            ("Resource", "*", "s3:ListAllMyBuckets", false),
        ] {
            let policy = policy(PolicyKind::Identity, &json!({ "Effect": "Allow", "Action": action, element: resource }));
            assert_eq!(policy.may_allow_in("photos"), expected, "{element} {resource} {action}");
        }
    }

    #[test]
    fn a_deny_concerns_its_principals_actions_and_prefixes() {
        let deny = |element: &str, principal: &str| {
            let resource = "arn:aws:s3:::photos/a/b*";
            let statement = json!({ "Effect": "Deny", element: { "AWS": principal }, "Action": "s3:Get*", "Resource": resource });
            policy(PolicyKind::Bucket, &statement)
        };
        let everyone = deny("Principal", "*");
        let prefixes = ["", "a/", "a/bc", "b/"].map(|prefix| everyone.may_deny("photos", prefix, None, &|_| true));
        assert_eq!(prefixes, [true, true, true, false]);
        assert!(!everyone.may_deny("photos", "", None, &|action| action == Action::PutObject));
        for (element, principal, expected) in [
            ("Principal", "arn:aws:iam::root:user/KEY", [false, true, false]),
            ("Principal", "root", [false, true, true]),
            ("NotPrincipal", "arn:aws:iam::root:user/admin", [true; 3]),
        ] {
            let denied = |key| deny(element, principal).may_deny("photos", "", key, &|_| true);
            assert_eq!([None, Some("KEY"), Some("OTHER")].map(denied), expected, "{element} {principal}");
        }
    }
}
