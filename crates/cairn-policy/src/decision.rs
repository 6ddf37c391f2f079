//! The access decision (A1, A2, A4, A6).

use cairn_types::AccountId;
use cairn_types::records::{Access, AclGrant, AclRecord, Permission};

use crate::policy::{Allowance, Budget, Effect, Input, Search, search_user};
use crate::{
    Action, Authority, BucketFacts, Context, Identity, KeyFacts, Object, OwnKeyAction, Parameter, Policy, PolicyKind, Reason,
    Request, ResourceType, Target, Unreadable, User, acl,
};

/// The result of [`decide`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub enum Decision {
    /// The request may proceed.
    Allow(Reason),
    /// The request must fail.
    Deny(Reason),
    /// The result depends on the object. Decide again with the version that is served or changed, or with [`Object::Missing`].
    NeedsObject,
}

impl Decision {
    /// Whether the request may proceed without a further decision.
    pub fn is_allowed(self) -> bool {
        matches!(self, Self::Allow(_))
    }
}

/// Decides a request. With [`Object::Unknown`], an allow holds for every existing version of the object. A denial holds for every
/// version too, and also if the object is missing.
pub fn decide(request: &Request<'_>) -> Decision {
    decide_within(request, &Allowance::default())
}

/// Like [`decide`], for one of several decisions of an S3 request, which share a limit on their work (A9).
pub fn decide_within(request: &Request<'_>, allowance: &Allowance) -> Decision {
    allowance.spend_on(|budget| decide_with_parent(request, budget)).unwrap_or(Decision::Deny(Reason::TooCostly))
}

fn decide_with_parent(request: &Request<'_>, budget: &Budget) -> Decision {
    let own = evaluate_or_deny(request, budget);
    // A4: a policy can treat temporary credentials differently from their parent key, so the parent key must be allowed too. The
    // session of a role is exempt, because a role sends no request of its own that could be compared.
    let temporary = request.identity.key().filter(|key| key.session.is_some() && key.role().is_none());
    let Some(key) = temporary else { return own };
    if is_explicit_deny(own) {
        return own;
    }
    let parent = Identity::Key(KeyFacts { session: None, ..*key });
    let of_parent = evaluate_or_deny(&Request { identity: parent, ..*request }, budget);
    // An explicit Deny takes precedence over other denials, because callers distinguish between them.
    if is_explicit_deny(of_parent) {
        return of_parent;
    }
    if of_parent.is_allowed() || matches!(own, Decision::Deny(_)) { own } else { of_parent }
}

/// Denies the request if a record that it depends on is unreadable.
fn evaluate_or_deny(request: &Request<'_>, budget: &Budget) -> Decision {
    evaluate(request, None, budget).unwrap_or_else(|record| Decision::Deny(Reason::Unreadable(record)))
}

fn is_explicit_deny(decision: Decision) -> bool {
    matches!(decision, Decision::Deny(reason) if reason.is_explicit_deny())
}

/// Decides a user's call of the IAM API about their own keys (A6). The caller applies it to no other user.
pub fn decide_own_keys(key: &KeyFacts<'_>, action: OwnKeyAction, context: &dyn Context) -> Decision {
    // A temporary or restricted key could escape its restrictions by creating a new key.
    if key.session.is_some() || key.scope.is_restricted() {
        return Decision::Deny(Reason::NothingAllows);
    }
    let Some(user) = key.user else {
        return Decision::Deny(Reason::NothingAllows);
    };
    let identity = Identity::Key(*key);
    let target = Target::Service;
    let object = Object::New;
    // The S3 action is only a placeholder. Statements are matched against `own_key_action` instead.
    let request = &Request { identity, action: Action::ListAllMyBuckets, target, key: None, object, context };
    let decision = Allowance::default().spend_on(|budget| {
        let input = Input { own_key_action: Some(action), ..Input::of(request, Some(key), object, None, budget) };
        match (search_user(user, Effect::Deny, &input), search_user(user, Effect::Allow, &input)) {
            (Search::Found((policy, statement)), _) => Decision::Deny(Reason::UserDeny(policy, statement)),
            (Search::NotFound, Search::Found((policy, statement))) => Decision::Allow(Reason::UserAllow(policy, statement)),
            _ => Decision::Deny(Reason::NotInUserPolicies),
        }
    });
    decision.unwrap_or(Decision::Deny(Reason::TooCostly))
}

/// Decides for one identity, in the order of A1: first searches for a denial, and then for an allow. If `list_prefix` is given,
/// it replaces the request's listing parameters.
fn evaluate(request: &Request<'_>, list_prefix: Option<&str>, budget: &Budget) -> Result<Decision, Unreadable> {
    let action = request.action;
    let key = request.identity.key();
    // A policy or an owner of an existing bucket has no say in CreateBucket, which then only reports the conflict.
    let bucket = match action {
        Action::CreateBucket | Action::ListAllMyBuckets => None,
        _ => request.target.bucket(),
    };
    // The bucket's policy and ACLs see a key of another tenant as anonymous.
    let principal = key.filter(|key| request.target.bucket().is_none_or(|bucket| bucket.tenant == key.tenant));
    if principal.is_none() && key.is_some_and(|key| key.authority != Authority::Account) {
        return Ok(Decision::Deny(Reason::OtherTenant));
    }
    if action.resource_type() == ResourceType::Object && request.key.is_none() {
        return Ok(Decision::Deny(Reason::NothingAllows));
    }
    if action.manages_policy()
        && let (Some(key), Some(bucket)) = (principal, bucket)
        && recovers_policy(key, bucket)
    {
        return Ok(Decision::Allow(Reason::PolicyRecovery));
    }

    let object = if action.needs_existing_object() { request.object } else { Object::New };
    let as_key = Input::of(request, key, object, list_prefix, budget);
    let as_principal = Input { principal, ..as_key };
    let bucket_policy = bucket.map(BucketFacts::policy).transpose()?.flatten();
    let needs_object = match search_denial(bucket_policy, &as_key, &as_principal) {
        Search::Found(reason) => return Ok(Decision::Deny(reason)),
        Search::NeedsObject => true,
        Search::NotFound => false,
    };

    let user = key.and_then(|key| key.user);
    let decision = match (principal.map(|key| key.authority), bucket) {
        (Some(Authority::User), _) => match user {
            Some(user) if !user.is_imported => with_missing_key_rule(by_user(user, bucket, bucket_policy, &as_key), &as_key)?,
            Some(user) => by_user(user, bucket, bucket_policy, &as_key),
            None => Decision::Deny(Reason::NotInUserPolicies),
        },
        (Some(_), _) if action == Action::ListAllMyBuckets => Decision::Allow(Reason::OwnAccount),
        (Some(Authority::Grants(Some(Access::Write))), _) if may_lift_hold(&as_key) => {
            by_named_hold(bucket, bucket_policy, &as_key)
        }
        (Some(Authority::Grants(level)), _) => by_grant(level, action, bucket)?,
        (Some(Authority::Account), None) => Decision::Allow(Reason::OwnAccount),
        (None, None) => Decision::Deny(Reason::NothingAllows),
        (_, Some(bucket)) => with_missing_key_rule(by_resource(bucket, bucket_policy, &as_principal)?, &as_principal)?,
    };
    Ok(if needs_object && decision.is_allowed() { Decision::NeedsObject } else { decision })
}

/// Searches for what overrides every allow: a `Deny`, the key's scope, or a key or session policy that lacks an `Allow`.
fn search_denial<'a>(bucket_policy: Option<&Policy>, as_key: &Input<'a>, as_principal: &Input<'a>) -> Search<Reason> {
    let key = as_key.principal;
    let narrowing = [
        (PolicyKind::Key, key.and_then(|key| key.scope.policy.as_deref()), as_key),
        (PolicyKind::Session, key.and_then(KeyFacts::session_policy), as_key),
    ];

    let mut result = Search::NotFound;
    for (kind, policy, input) in [(PolicyKind::Bucket, bucket_policy, as_principal)].into_iter().chain(narrowing) {
        match policy.map(|policy| policy.search(Effect::Deny, input)) {
            Some(Search::Found(index)) => return Search::Found(Reason::DenyStatement(kind, index)),
            Some(Search::NeedsObject) => result = Search::NeedsObject,
            Some(Search::NotFound) | None => {}
        }
    }
    let user = key.and_then(|key| key.user);
    match user.map(|user| search_user(user, Effect::Deny, as_key)) {
        Some(Search::Found((policy, statement))) => return Search::Found(Reason::UserDeny(policy, statement)),
        Some(Search::NeedsObject) => result = Search::NeedsObject,
        Some(Search::NotFound) | None => {}
    }
    if let Some(reason) = key.and_then(|key| scope_denial(key, as_key)) {
        return Search::Found(reason);
    }
    for (kind, policy, input) in narrowing {
        match policy.map(|policy| policy.search(Effect::Allow, input)) {
            Some(Search::NotFound) => return Search::Found(Reason::NotInPolicy(kind)),
            Some(Search::NeedsObject) => result = Search::NeedsObject,
            Some(Search::Found(_)) | None => {}
        }
    }
    result
}

/// Whether the key is unrestricted and administers the bucket. Such a key can always manage the bucket's policy, so that the
/// policy cannot lock everyone out (A1).
fn recovers_policy(key: &KeyFacts<'_>, bucket: &BucketFacts<'_>) -> bool {
    let administers = match key.authority {
        Authority::Grants(level) => level == Some(Access::Administer),
        Authority::Account => key.account == bucket.owner,
        Authority::User => false,
    };
    administers && !key.scope.is_restricted() && key.session_policy().is_none()
}

/// Why the key's scope forbids the request, if it does: the request is outside the scope's prefix, or it violates `no_delete`.
fn scope_denial(key: &KeyFacts<'_>, input: &Input<'_>) -> Option<Reason> {
    let action = input.request.action;
    if let Some(prefix) = key.scope.prefix.as_deref() {
        let is_inside = match action.resource_type() {
            ResourceType::Object => input.request.key.is_some_and(|key| key.starts_with(prefix)),
            _ if action.is_listing() => input.parameter(Parameter::Prefix).unwrap_or_default().starts_with(prefix),
            // Clients read the bucket's region, versioning state and lock configuration before they work on objects.
            _ => action.access() == Access::Read,
        };
        if !is_inside {
            return Some(Reason::OutsidePrefix);
        }
    }
    let is_harmless = match action {
        // Without a bypass, retention can only be extended.
        Action::PutObject | Action::ReplicateObject | Action::AbortMultipartUpload | Action::PutObjectRetention => true,
        Action::DeleteObject => match (input.request.key, key.scope.deletable_prefix.as_deref()) {
            (Some(object_key), Some(prefix)) => object_key.starts_with(prefix),
            _ => false,
        },
        // On an existing version, a new tag or a released hold could let a lifecycle rule delete it.
        Action::PutObjectTagging | Action::PutObjectAcl | Action::PutObjectLegalHold => matches!(input.object, Object::New),
        _ => action.access() == Access::Read,
    };
    if key.scope.no_delete && !is_harmless { Some(Reason::NoDelete) } else { None }
}

/// A2: only the key's grants count.
fn by_grant(level: Option<Access>, action: Action, bucket: Option<&BucketFacts<'_>>) -> Result<Decision, Unreadable> {
    let sets_object_acl = matches!(action, Action::PutObjectAcl | Action::PutObjectVersionAcl);
    let needed = match bucket {
        Some(bucket) if sets_object_acl && !bucket.acls_enabled()? => Access::Administer,
        _ => action.access(),
    };
    Ok(match level {
        Some(level) if level >= needed => Decision::Allow(Reason::Grant(level)),
        _ => Decision::Deny(Reason::NoGrant(needed)),
    })
}

/// Whether the request may lift the legal hold of an existing version. Until its body has been read, it counts as doing so.
fn may_lift_hold(input: &Input<'_>) -> bool {
    input.request.action == Action::PutObjectLegalHold
        && !matches!(input.object, Object::New)
        && input.request.context.header("x-amz-object-lock-legal-hold").as_deref() != Some("ON")
}

/// A2: a key with write access lifts a legal hold only if its key policy or the bucket policy allows that by name. A session
/// policy does not count, because the key's holder writes it. For a role, the bucket policy does not count either, because it
/// would also match a later role with the same name (A7).
fn by_named_hold(bucket: Option<&BucketFacts<'_>>, bucket_policy: Option<&Policy>, input: &Input<'_>) -> Decision {
    let input = Input { needs_named_hold: true, ..*input };
    let key_policy = input.principal.and_then(|key| key.scope.policy.as_deref());
    let is_restricted = |policy: &Policy| policy.is_public() && bucket.is_none_or(|bucket| bucket.block.restrict_public_buckets);
    let is_role = input.principal.and_then(KeyFacts::role).is_some();
    let bucket_policy = bucket_policy.filter(|policy| !is_role && !is_restricted(policy));
    let mut decision = Decision::Deny(Reason::LiftsLegalHold);
    for (kind, policy) in [(PolicyKind::Key, key_policy), (PolicyKind::Bucket, bucket_policy)] {
        match policy.map(|policy| policy.search(Effect::Allow, &input)) {
            Some(Search::Found(index)) => return Decision::Allow(Reason::NamedHold(kind, index)),
            Some(Search::NeedsObject) => decision = Decision::NeedsObject,
            Some(Search::NotFound) | None => {}
        }
    }
    decision
}

/// A2: only the user's policies count, and the statements of the bucket policy that name the user or everyone.
fn by_user(user: &User, bucket: Option<&BucketFacts<'_>>, policy: Option<&Policy>, input: &Input<'_>) -> Decision {
    let otherwise = match search_user(user, Effect::Allow, input) {
        Search::Found((policy, statement)) => return Decision::Allow(Reason::UserAllow(policy, statement)),
        Search::NeedsObject => Decision::NeedsObject,
        Search::NotFound => Decision::Deny(Reason::NotInUserPolicies),
    };
    let (Some(bucket), Some(policy)) = (bucket, policy) else { return otherwise };
    // The bucket policy allows nothing if it is public and Block Public Access restricts it, or if the action manages the policy.
    // As for an account key, only the bucket owner's account is exempt.
    let is_restricted = bucket.block.restrict_public_buckets && policy.is_public() || input.request.action.manages_policy();
    let is_owner = input.principal.is_some_and(|key| key.account == bucket.owner);
    if is_restricted && !is_owner {
        return otherwise;
    }
    match policy.search(Effect::Allow, input) {
        Search::Found(index) => Decision::Allow(Reason::AllowStatement(index)),
        Search::NeedsObject => Decision::NeedsObject,
        Search::NotFound => otherwise,
    }
}

/// Decides for an account key or an anonymous client, from ownership, the bucket policy, public prefixes and ACLs.
fn by_resource(bucket: &BucketFacts<'_>, policy: Option<&Policy>, input: &Input<'_>) -> Result<Decision, Unreadable> {
    let action = input.request.action;
    let account = input.principal.map(|key| key.account);
    let is_upload = matches!(input.object, Object::New);
    let by_owner = by_bucket_owner(bucket, policy, input)?;
    if !bucket.acls_enabled()? {
        return Ok(by_owner);
    }
    let needed_on_object = if is_upload { None } else { acl::object_permission(action) };
    let Some(needed) = needed_on_object else {
        return Ok(match (bucket.acl()?, acl::bucket_permission(action, is_upload)) {
            (Some(acl), Some(needed)) => or_by_acl(by_owner, acl, account, needed, bucket, Reason::BucketAcl),
            _ => by_owner,
        });
    };
    let acl = match input.object {
        Object::Unknown => return Ok(Decision::NeedsObject),
        Object::Found(facts) => facts.attributes.get::<AclRecord>()?,
        Object::New | Object::Missing => None,
    };
    let Some(acl) = acl else { return Ok(by_owner) };
    let so_far = match by_owner {
        _ if acl.owner == bucket.owner => by_owner,
        _ if account == Some(acl.owner) => Decision::Allow(Reason::ObjectOwner),
        Decision::Allow(_) => Decision::Deny(Reason::ForeignObject),
        _ => by_owner,
    };
    Ok(or_by_acl(so_far, acl, account, needed, bucket, Reason::ObjectAcl))
}

/// What the bucket's owner has, or gives through the policy and the public prefixes.
fn by_bucket_owner(bucket: &BucketFacts<'_>, policy: Option<&Policy>, input: &Input<'_>) -> Result<Decision, Unreadable> {
    let Request { action, key, .. } = *input.request;
    if input.principal.is_some_and(|key| key.account == bucket.owner) {
        return Ok(Decision::Allow(Reason::BucketOwner));
    }
    let is_restricted = bucket.block.restrict_public_buckets;
    let mut decision = Decision::Deny(Reason::NothingAllows);
    if let Some(policy) = policy {
        match policy.search(Effect::Allow, input) {
            Search::NotFound => {}
            // As on AWS, one public statement disables the whole policy for other accounts.
            _ if is_restricted && policy.is_public() => decision = Decision::Deny(Reason::RestrictPublicBuckets),
            _ if action.manages_policy() => decision = Decision::Deny(Reason::OwnerOnly),
            Search::Found(index) => return Ok(Decision::Allow(Reason::AllowStatement(index))),
            Search::NeedsObject => decision = Decision::NeedsObject,
        }
    }
    if let (Action::GetObject, Some(key)) = (action, key)
        && let Some(index) = bucket.public_prefixes()?.iter().position(|prefix| key.starts_with(prefix))
    {
        if !is_restricted {
            decision = Decision::Allow(Reason::PublicPrefix(index));
        } else if decision != Decision::NeedsObject {
            decision = Decision::Deny(Reason::RestrictPublicBuckets);
        }
    }
    Ok(decision)
}

/// Allows the request if `decision` or a grant in the ACL allows it. Public grants do not count under `IgnorePublicAcls`.
fn or_by_acl(
    mut decision: Decision,
    acl: &AclRecord,
    account: Option<AccountId>,
    needed: Permission,
    bucket: &BucketFacts<'_>,
    reason: fn(AclGrant) -> Reason,
) -> Decision {
    if decision.is_allowed() {
        return decision;
    }
    for grant in acl::matching_grants(acl, account, needed) {
        if !(grant.grantee.is_public() && bucket.block.ignore_public_acls) {
            return Decision::Allow(reason(grant));
        }
        decision = Decision::Deny(Reason::IgnorePublicAcls);
    }
    decision
}

/// As on AWS, only the permission to list a key decides whether a client learns that the key does not exist.
fn with_missing_key_rule(decision: Decision, input: &Input<'_>) -> Result<Decision, Unreadable> {
    let may_list = || {
        let listing = Request { action: Action::ListBucket, key: None, ..*input.request };
        evaluate(&listing, input.request.key, input.budget).map(Decision::is_allowed)
    };
    Ok(match (input.object, decision) {
        (Object::Unknown, Decision::Deny(_)) if may_list()? => Decision::NeedsObject,
        (Object::Missing, _) if may_list()? => Decision::Allow(Reason::MissingKeyListable),
        (Object::Missing, Decision::Allow(_)) => Decision::Deny(Reason::MissingKeyHidden),
        _ => decision,
    })
}

#[cfg(test)]
mod tests;
