//! IAM policies, compiled for evaluation (AWS, "IAM JSON policy reference"). See `docs/reference/policies.md`.

mod action_names;
mod actions;
mod binding;
mod budget;
mod condition;
mod export;
mod json;
mod key;
mod message;
mod own_keys;
mod parse;
mod pattern;
mod principal;
mod reach;
mod reduction;
mod resource;
mod size;
mod spelling;
mod text;
mod truth;
mod values;
mod warnings;

use std::borrow::Cow;
use std::fmt;

use cairn_types::records::{BucketConfigChange, PolicyBinding, PolicyRecord};

use self::binding::Holders;
pub use self::binding::{CurrentNames, Named};
pub use self::budget::Allowance;
pub(crate) use self::budget::Budget;
use self::condition::{Audience, Condition};
pub use self::export::{exported_policy, parse_json};
use self::key::Key;
pub use self::own_keys::OwnKeyAction;
use self::own_keys::OwnKeys;
use self::principal::Principal;
pub use self::reduction::only_reduces;
use self::resource::{Requested, Resource};
use self::truth::Truth;
use crate::{KeyFacts, Object, Parameter, Request, User};

/// The cost of comparing a principal with a client that has never been renamed.
const STEPS_PER_PRINCIPAL: usize = 4;

/// Whether a pattern with `*` and `?` matches the text.
pub(crate) fn glob_matches(pattern: &str, text: &str) -> bool {
    pattern::Pattern::glob(pattern).matches_fixed(text)
}

/// What a policy is attached to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PolicyKind {
    /// A bucket. Each statement names its principals.
    Bucket,
    /// An access key, which the policy can only narrow.
    Key,
    /// Temporary credentials, which the policy can only narrow.
    Session,
    /// A user or a group, inline or as a managed policy.
    Identity,
}

impl fmt::Display for PolicyKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Bucket => "bucket policy",
            Self::Key => "key policy",
            Self::Session => "session policy",
            Self::Identity => "policy of a user or a group",
        })
    }
}

/// Why a policy was rejected. The text quotes parts of the policy, with control characters escaped.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct MalformedPolicy(String);

/// A valid policy.
#[derive(Debug, Clone, PartialEq)]
pub struct Policy {
    statements: Vec<Statement>,
    /// The union of the action sets of all `Allow` statements, and that of all `Deny` statements. [`Effect`] is the index.
    actions: [u128; 2],
    is_public: bool,
    depends_on_bucket_name: bool,
    binding: Option<PolicyBinding>,
}

/// The parser rejects NaN, so equality is reflexive.
impl Eq for Policy {}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    Allow,
    Deny,
}

impl Effect {
    /// Only a `Deny` applies if the result of a test cannot be computed.
    fn applies_if(self, truth: Truth) -> bool {
        truth == Truth::True || (truth == Truth::Unknown && self == Self::Deny)
    }
}

#[derive(Debug, Clone, PartialEq)]
struct Statement {
    sid: Option<String>,
    effect: Effect,
    /// A set of [`crate::Action::bit`].
    actions: u128,
    /// The first names in its `Action` that match no action. Only an `Allow` of an identity policy has any.
    unknown_actions: Box<[String]>,
    /// Whether it is such an `Allow`, with a condition that applies to none of its actions.
    is_idle: bool,
    principals: Selection<Principal>,
    resources: Selection<Resource>,
    own_keys: Option<OwnKeys>,
    conditions: Vec<Condition>,
    holders: Holders,
}

impl Statement {
    /// Whether matching one of its principals takes access away.
    fn denies_to_principals(&self) -> bool {
        self.effect == Effect::Deny && !self.principals.is_negated
    }
}

/// The values of an element, or of its `Not` form.
#[derive(Debug, Clone, PartialEq)]
struct Selection<T> {
    values: Vec<T>,
    is_negated: bool,
}

impl<T> Selection<T> {
    fn matches(&self, budget: &Budget, steps_per_value: usize, matches: impl Fn(&T) -> Truth) -> Truth {
        if budget.spend(self.values.len() * steps_per_value).is_err() {
            return Truth::Unknown;
        }
        Truth::any(self.values.iter().map(matches)).negated_if(self.is_negated)
    }
}

/// A request as one policy sees it.
#[derive(Clone, Copy)]
pub(crate) struct Input<'a> {
    pub request: &'a Request<'a>,
    pub budget: &'a Budget,
    /// `None` if the policy must treat the client as anonymous.
    pub principal: Option<&'a KeyFacts<'a>>,
    /// [`Object::New`] if the action concerns no existing version.
    pub object: Object<'a>,
    /// Set for the listing that decides whether a client may learn that this key is missing.
    pub list_prefix: Option<&'a str>,
    /// Set for a call of the IAM API. It replaces the request's action and resource.
    pub own_key_action: Option<OwnKeyAction>,
    /// Whether a condition on `aws:PrincipalArn` may have the tenant's name as the account (A7).
    pub takes_tenant_name: bool,
    /// Whether only a statement counts that has `s3:PutObjectLegalHold` by name, and not through a wildcard (A2).
    pub needs_named_hold: bool,
}

impl<'a> Input<'a> {
    pub fn of(
        request: &'a Request<'a>,
        principal: Option<&'a KeyFacts<'a>>,
        object: Object<'a>,
        list_prefix: Option<&'a str>,
        budget: &'a Budget,
    ) -> Self {
        Self {
            request,
            budget,
            principal,
            object,
            list_prefix,
            own_key_action: None,
            takes_tenant_name: false,
            needs_named_hold: false,
        }
    }

    /// The cost of comparing a name with the names that the client has had.
    fn steps_per_name(&self) -> usize {
        1 + self.principal.and_then(|key| key.user).map_or(0, |user| user.names.former().len())
    }

    /// Hides the parameters that have no effect on the request, because a client could add them to satisfy a condition.
    pub fn parameter(&self, parameter: Parameter) -> Option<Cow<'a, str>> {
        let applies = match parameter {
            Parameter::Prefix if self.list_prefix.is_some() => return self.list_prefix.map(Cow::Borrowed),
            Parameter::Prefix | Parameter::Delimiter | Parameter::MaxKeys => {
                self.request.action.is_listing() && self.list_prefix.is_none()
            }
            Parameter::VersionId => self.request.action.resource_type() == crate::ResourceType::Object,
            Parameter::AuthType | Parameter::SignatureVersion | Parameter::SignatureAge => self.principal.is_some(),
            Parameter::ObjectCreation => self.request.action == crate::Action::PutObject,
            Parameter::LocationConstraint | Parameter::TlsVersion | Parameter::Region => true,
        };
        let read = || self.request.context.parameter(parameter).map(Cow::into_owned);
        if applies { self.budget.read_once(&Key::Parameter(parameter), read).map(Cow::Owned) } else { None }
    }
}

/// The result of a search for a statement that applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Search<Place = usize> {
    Found(Place),
    NotFound,
    /// None applies for certain, but one may, depending on the object's tags.
    NeedsObject,
}

impl Policy {
    /// The limit on a policy's text, without the white space between its tokens.
    pub const BYTES_MAX: usize = 20 * 1024;

    /// Returns the text to store for a valid policy. White space is removed only if the text would exceed the limit with it.
    pub fn stored_text(text: &str) -> String {
        if text.len() <= Self::BYTES_MAX { text.to_owned() } else { json::without_white_space(text).collect() }
    }

    /// Returns the change that stores this bucket policy, which was parsed from `text`.
    pub fn bucket_change(&self, text: &str) -> BucketConfigChange {
        BucketConfigChange::put(&PolicyRecord { text: Self::stored_text(text), binding: self.binding.clone() })
    }

    /// Parses a key policy or a session policy. For a new bucket policy, use [`Policy::parse_bucket_policy`].
    pub fn parse(text: &str, kind: PolicyKind) -> Result<Self, MalformedPolicy> {
        Self::compile(text, kind, None)
    }

    /// Parses the policy of the bucket with this name. Every resource must be in that bucket.
    pub fn parse_bucket_policy(text: &str, bucket: &str) -> Result<Self, MalformedPolicy> {
        Self::compile(text, PolicyKind::Bucket, Some(bucket))
    }

    /// A key policy that allows nothing. It replaces a stored policy that cannot be parsed.
    pub fn deny_all() -> Self {
        Self { statements: Vec::new(), actions: [0; 2], is_public: false, depends_on_bucket_name: false, binding: None }
    }

    /// Whether a resource has a wildcard or variable in the bucket's name, so that it may stop matching if the bucket is renamed.
    pub fn depends_on_bucket_name(&self) -> bool {
        self.depends_on_bucket_name
    }

    /// Whether a bucket policy is public (AWS, "The meaning of public"): some `Allow` is not limited to fixed principals or
    /// networks. `Deny` statements are not considered.
    pub fn is_public(&self) -> bool {
        self.is_public
    }

    fn compile(text: &str, kind: PolicyKind, bucket: Option<&str>) -> Result<Self, MalformedPolicy> {
        let mut statements = parse::statements(text, kind, bucket).map_err(MalformedPolicy)?;
        Self::shrink(&mut statements);
        let mut resources = statements.iter().flat_map(|statement| &statement.resources.values);
        let depends_on_bucket_name = resources.any(|resource| matches!(resource, Resource::Path(_)));
        let mut actions = [0; 2];
        for statement in &statements {
            actions[statement.effect as usize] |= statement.actions;
        }
        let is_public = kind == PolicyKind::Bucket && is_public(&statements);
        Ok(Self { statements, actions, is_public, depends_on_bucket_name, binding: None })
    }

    pub(crate) fn sid(&self, index: usize) -> Option<&str> {
        self.statements.get(index)?.sid.as_deref()
    }

    /// Finds the first statement with this effect that applies. Only a `Deny` applies if its result cannot be computed.
    pub(crate) fn search(&self, effect: Effect, input: &Input<'_>) -> Search {
        if !self.has_action(effect, input) {
            return Search::NotFound;
        }
        let path = if self.depends_on_bucket_name { resource::path(input.request) } else { String::new() };
        self.search_for(&Requested::new(input, &path), effect, input)
    }

    /// Whether a statement with this effect may have the request's action.
    fn has_action(&self, effect: Effect, input: &Input<'_>) -> bool {
        input.own_key_action.is_some() || self.actions[effect as usize] & input.request.action.bit() != 0
    }

    fn search_for(&self, requested: &Requested<'_>, effect: Effect, input: &Input<'_>) -> Search {
        let mut result = Search::NotFound;
        for (index, statement) in self.statements.iter().enumerate() {
            // The request is denied, whatever the search returns.
            if input.budget.spend(1).is_err() {
                break;
            }
            if statement.effect != effect || !self.covers_request(statement, requested, input) {
                continue;
            }
            match self.test_conditions(statement, input) {
                Search::Found(()) => return Search::Found(index),
                Search::NeedsObject => result = Search::NeedsObject,
                Search::NotFound => {}
            }
        }
        result
    }

    /// Whether the statement covers the request's action, principal and resource. Its conditions are not tested.
    fn covers_request(&self, statement: &Statement, requested: &Requested<'_>, input: &Input<'_>) -> bool {
        let applies = |truth| statement.effect.applies_if(truth);
        if let Some(action) = input.own_key_action {
            return statement.own_keys.as_ref().is_some_and(|own| applies(own.matches(action, input)));
        }
        let steps_per_principal = || {
            if matches!(statement.principals.values[..], [Principal::Anyone]) {
                0
            } else {
                STEPS_PER_PRINCIPAL * input.steps_per_name()
            }
        };
        let is_principal = |principal: &Principal| -> Truth {
            principal.matches(input.principal, statement.denies_to_principals(), self.binding.as_ref(), &statement.holders).into()
        };
        let action = if input.needs_named_hold { actions::NAMED_HOLD } else { input.request.action.bit() };
        statement.actions & action != 0
            && applies(statement.principals.matches(input.budget, steps_per_principal(), is_principal))
            && applies(statement.resources.matches(input.budget, 1, |resource| resource.matches(requested, input)))
    }

    /// Returns `Found` if all conditions of the statement apply.
    fn test_conditions(&self, statement: &Statement, input: &Input<'_>) -> Search<()> {
        let mut result = Search::Found(());
        for condition in &statement.conditions {
            let takes_tenant_name = self.binding.is_some() || condition.narrows_by_matching(statement.effect);
            let truth = if input.budget.spend(1 + condition.users.len() * input.steps_per_name()).is_err()
                || statement.has_namesake(condition, input.principal)
            {
                Some(Truth::Unknown)
            } else {
                condition.holds(&Input { takes_tenant_name, ..*input })
            };
            match truth {
                Some(truth) if statement.effect.applies_if(truth) => {}
                Some(_) => return Search::NotFound,
                None => result = Search::NeedsObject,
            }
        }
        result
    }
}

/// Searches all policies of a user. The result has the indexes of the policy and of its statement.
pub(crate) fn search_user(user: &User, effect: Effect, input: &Input<'_>) -> Search<(usize, usize)> {
    let needs_path = user.policies.iter().any(|own| own.policy.depends_on_bucket_name);
    let path = if needs_path { resource::path(input.request) } else { String::new() };
    let requested = Requested::new(input, &path);
    let mut result = Search::NotFound;
    for (index, own) in user.policies.iter().enumerate() {
        if input.budget.spend(1).is_err() || !own.policy.has_action(effect, input) {
            continue;
        }
        match own.policy.search_for(&requested, effect, input) {
            Search::Found(statement) => return Search::Found((index, statement)),
            Search::NeedsObject => result = Search::NeedsObject,
            Search::NotFound => {}
        }
    }
    result
}

fn is_public(statements: &[Statement]) -> bool {
    /// Sixteen /8 networks. Without a limit on the sum, a list of ranges that are each narrow enough could cover the internet.
    const IPV4_ADDRESSES_MAX: u64 = 1 << 28;
    let mut networks = Vec::new();
    for statement in statements {
        if statement.effect == Effect::Deny || !statement.principals.values.contains(&Principal::Anyone) {
            continue;
        }
        // All conditions must hold, so the narrowest one limits the statement's audience.
        let audiences = statement.conditions.iter().map(Condition::audience);
        match audiences.min_by_key(Audience::breadth).unwrap_or(Audience::Public) {
            Audience::Fixed => {}
            Audience::Networks(ranges) => networks.extend_from_slice(ranges),
            Audience::Public => return true,
        }
    }
    let addresses = ipnet::IpNet::aggregate(&networks).into_iter().map(|network| match network {
        ipnet::IpNet::V4(network) => 1_u64 << (32 - network.prefix_len()),
        ipnet::IpNet::V6(_) => 0,
    });
    addresses.sum::<u64>() > IPV4_ADDRESSES_MAX
}

#[cfg(test)]
mod tests;
