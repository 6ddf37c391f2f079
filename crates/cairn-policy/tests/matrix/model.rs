//! A naive model of who may do what. It follows AWS's documentation and ADR 25, and shares no logic with the crate: it works on
//! action names and recursive pattern matching, and recomputes everything for each case.

use cairn_policy::{Access, Action};
use cairn_types::records::{ObjectOwnership, Permission};

use crate::case::{BUCKET, Case, Condition, Grant, Key, KeyKind, OWNER, Patterns, Statement, Who};

impl Case {
    pub fn is_allowed(&self) -> bool {
        let Some(key) = &self.key else { return self.has_bucket() && self.resource_allows(None) };
        let is_scoped = key.prefix.is_some() || key.no_delete || !key.policy.is_empty() || !key.session_policy.is_empty();
        if !self.scope_allows(key) {
            return false;
        }
        if !self.has_bucket() {
            return self.action == Action::ListAllMyBuckets
                || matches!(key.kind, KeyKind::Account | KeyKind::Grants(Some(Access::Administer)));
        }
        if key.is_of_other_tenant {
            return key.kind == KeyKind::Account && self.resource_allows(None);
        }
        let is_root =
            key.kind == KeyKind::Grants(Some(Access::Administer)) || key.kind == KeyKind::Account && key.account == OWNER;
        if self.name().ends_with("BucketPolicy") && is_root && !is_scoped {
            return true;
        }
        match key.kind {
            KeyKind::Account => self.resource_allows(Some(key.account)),
            KeyKind::Grants(level) => {
                let lifts_hold = level == Some(Access::Write) && self.is_hold_named(key);
                (level >= Some(self.level()) || lifts_hold) && !self.policy_says(true, Some(key.account))
            }
        }
    }

    /// Whether the request lifts a legal hold, and the key policy or the bucket policy allows that without a wildcard.
    fn is_hold_named(&self, key: &Key) -> bool {
        let of_bucket =
            self.policy.iter().filter(|statement| [Who::Everyone, Who::Account(key.account)].contains(&statement.who));
        self.name() == "PutObjectLegalHold"
            && key.policy.iter().chain(of_bucket.filter(|_| !self.is_policy_restricted())).any(|statement| {
                let is_named = statement.actions.patterns.iter().any(|pattern| pattern == self.action.name());
                !statement.is_deny && is_named && self.matches(statement)
            })
    }

    fn is_policy_restricted(&self) -> bool {
        let [_, _, _, restricts] = self.block;
        let is_public = |statement: &Statement| {
            !statement.is_deny && statement.who == Who::Everyone && statement.condition != Some(Condition::FromOffice)
        };
        restricts && self.policy.iter().any(is_public)
    }

    fn name(&self) -> &str {
        &self.action.name()["s3:".len()..]
    }

    pub fn has_bucket(&self) -> bool {
        !["ListAllMyBuckets", "CreateBucket"].contains(&self.name())
    }

    pub fn is_about_object(&self) -> bool {
        let words = ["Object", "AbortMultipartUpload", "UploadParts", "Bypass"];
        !self.name().contains("Bucket") && words.iter().any(|word| self.name().contains(word))
    }

    pub fn is_listing(&self) -> bool {
        self.name().starts_with("ListBucket") && self.action != Action::HeadBucket
    }

    /// Whether the action concerns an existing version, as opposed to its name in the bucket.
    fn is_about_version(&self) -> bool {
        self.is_about_object()
            && ["GetObject", "RestoreObject", "Acl", "Tagging", "Retention", "LegalHold"]
                .iter()
                .any(|word| self.name().contains(word))
            && !self.name().starts_with("Bypass")
    }

    fn is_read(&self) -> bool {
        ["Get", "List", "Restore"].iter().any(|verb| self.name().starts_with(verb))
    }

    fn acls_enabled(&self) -> bool {
        matches!(self.ownership, Some(ObjectOwnership::ObjectWriter | ObjectOwnership::BucketOwnerPreferred))
    }

    fn level(&self) -> Access {
        let is_privileged = self.name().starts_with("Bypass")
            || self.name() == "PutObjectLegalHold"
            || self.name().ends_with("Acl") && !self.acls_enabled();
        match (self.is_read(), self.is_about_object() && !is_privileged) {
            (true, _) => Access::Read,
            (false, true) => Access::Write,
            (false, false) => Access::Administer,
        }
    }

    fn scope_allows(&self, key: &Key) -> bool {
        let prefix_allows = key.prefix.is_none_or(|prefix| match (self.is_about_object(), self.is_listing()) {
            (true, _) => self.object_key.starts_with(prefix),
            (_, true) => self.list_prefix.is_some_and(|listed| listed.starts_with(prefix)),
            _ => self.is_read(),
        });
        let keeps_data = self.is_read()
            || ["PutObject", "ReplicateObject", "AbortMultipartUpload", "PutObjectRetention"].contains(&self.name());
        let policy_allows = |policy: &[Statement]| {
            let says = |is_deny| policy.iter().any(|statement| statement.is_deny == is_deny && self.matches(statement));
            policy.is_empty() || says(false) && !says(true)
        };
        prefix_allows && (keeps_data || !key.no_delete) && policy_allows(&key.policy) && policy_allows(&key.session_policy)
    }

    /// What ownership, the bucket policy and the ACLs give to an account of the bucket's tenant, or to an anonymous client.
    fn resource_allows(&self, account: Option<u8>) -> bool {
        // AWS responds with 405 if another account manages the policy, whatever the policy says.
        if self.policy_says(true, account) || self.name().ends_with("BucketPolicy") && account != Some(OWNER) {
            return false;
        }
        let [_, _, _, restricts] = self.block;
        let by_policy = self.policy_says(false, account) && !self.is_policy_restricted();
        let by_prefix = self.name() == "GetObject"
            && !restricts
            && self.public_prefixes.iter().any(|prefix| self.object_key.starts_with(prefix));
        let by_bucket_owner = account == Some(OWNER) || by_policy || by_prefix;

        if self.is_about_version() {
            let (owner, grants) = match &self.object_acl {
                Some((owner, grants)) if self.acls_enabled() => (*owner, &grants[..]),
                _ => (OWNER, &[][..]),
            };
            let needed = match self.name().replace("Version", "").as_str() {
                "GetObject" => Permission::Read,
                "GetObjectAcl" => Permission::ReadAcp,
                "PutObjectAcl" => Permission::WriteAcp,
                // Tags and locks are under the control of the bucket's owner.
                _ => return by_bucket_owner,
            };
            // The bucket's owner cannot give access to an object that another account owns.
            return account == Some(owner) || owner == OWNER && by_bucket_owner || self.acl_allows(grants, Some(needed), account);
        }
        let needed = match self.name() {
            "ListBucket" | "ListBucketVersions" | "ListBucketMultipartUploads" => Some(Permission::Read),
            "PutObject" | "DeleteObject" | "AbortMultipartUpload" | "ListMultipartUploadParts" => Some(Permission::Write),
            "GetBucketAcl" => Some(Permission::ReadAcp),
            "PutBucketAcl" => Some(Permission::WriteAcp),
            _ => None,
        };
        by_bucket_owner || self.acls_enabled() && self.acl_allows(self.bucket_acl.as_deref().unwrap_or_default(), needed, account)
    }

    fn acl_allows(&self, grants: &[Grant], needed: Option<Permission>, account: Option<u8>) -> bool {
        let [_, ignores_public, _, _] = self.block;
        grants.iter().any(|&(who, permission)| {
            let is_grantee = match who {
                Who::Everyone => !ignores_public,
                Who::Authenticated => !ignores_public && account.is_some(),
                _ => account.map(Who::Account) == Some(who),
            };
            is_grantee && needed.is_some_and(|needed| [needed, Permission::FullControl].contains(&permission))
        })
    }

    fn policy_says(&self, is_deny: bool, account: Option<u8>) -> bool {
        self.policy.iter().any(|statement| {
            let is_principal = match statement.who {
                Who::Account(named) => account == Some(named),
                Who::AllBut(named) => account != Some(named),
                _ => true,
            };
            statement.is_deny == is_deny && is_principal && self.matches(statement)
        })
    }

    fn matches(&self, statement: &Statement) -> bool {
        let resource = match (self.action, self.is_about_object()) {
            (Action::ListAllMyBuckets, _) => "arn:aws:s3:::*".to_owned(),
            (_, true) => format!("arn:aws:s3:::{BUCKET}/{}", self.object_key),
            (_, false) => format!("arn:aws:s3:::{BUCKET}"),
        };
        let is_tagged = self.is_about_version() && self.is_tagged_public;
        let holds = |condition| match condition {
            Condition::FromOffice => self.connection.is_from_office,
            Condition::NotFromOffice => !self.connection.is_from_office,
            Condition::Secure(wanted) => self.connection.is_secure == wanted,
            Condition::TaggedPublic => is_tagged,
            Condition::NotTaggedPublic => !is_tagged,
            Condition::ListsImages => self.is_listing() && self.list_prefix.is_some_and(|prefix| prefix.starts_with("img/")),
        };
        // A wildcard allows an action of S3 Control only together with the S3 action that has the same effect (ADR 37).
        let equivalent = match self.name() {
            "ListTagsForResource" => "s3:GetBucketTagging",
            "TagResource" | "UntagResource" => "s3:PutBucketTagging",
            _ => self.action.name(),
        };
        let is_named = statement.actions.patterns.iter().any(|pattern| pattern.eq_ignore_ascii_case(self.action.name()));
        statement.actions.cover(self.action.name())
            && (statement.is_deny || is_named || statement.actions.cover(equivalent))
            && statement.resources.cover(&resource)
            && statement.condition.is_none_or(holds)
    }
}

impl Patterns {
    /// Actions ignore case. The generated resources are all in lower case.
    fn cover(&self, text: &str) -> bool {
        let text = text.to_lowercase();
        self.patterns.iter().any(|pattern| glob(pattern.to_lowercase().as_bytes(), text.as_bytes())) != self.is_negated
    }
}

fn glob(pattern: &[u8], text: &[u8]) -> bool {
    match pattern {
        [] => text.is_empty(),
        [b'*', rest @ ..] => (0..=text.len()).any(|skipped| glob(rest, &text[skipped..])),
        [first, rest @ ..] => !text.is_empty() && [b'?', text[0]].contains(first) && glob(rest, &text[1..]),
    }
}
