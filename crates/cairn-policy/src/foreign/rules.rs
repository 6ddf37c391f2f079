//! Permissions as one rule per action. Two such lists can be intersected, and written as a policy.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::Notes;
use crate::policy::Effect;
use crate::{Action, Policy, PolicyKind};

pub const NO_BUCKET_LIST: &str = "ListBuckets is denied, because Cairn would also name the buckets that the key cannot use.";

/// The values of each condition key, by operator.
pub(super) type Conditions = BTreeMap<String, BTreeMap<String, BTreeSet<String>>>;

/// The requests that a rule applies to.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Extent {
    /// Patterns for `BUCKET` or `BUCKET/KEY`.
    pub paths: BTreeSet<String>,
    /// Whether the rule applies to everything but the paths.
    pub is_negated: bool,
    pub conditions: Conditions,
}

impl Extent {
    pub fn of(paths: impl IntoIterator<Item = String>) -> Self {
        Self { paths: paths.into_iter().collect(), ..Self::default() }
    }

    pub fn everything() -> Self {
        Self::of(["*".to_owned()])
    }

    fn is_plain(&self) -> bool {
        !self.is_negated && self.conditions.is_empty()
    }

    fn is_everything(&self) -> bool {
        self.is_plain() && self.paths.contains("*")
    }
}

#[derive(Debug, Clone, Default)]
struct OfAction {
    allowed: BTreeSet<Extent>,
    denied: BTreeSet<Extent>,
}

impl OfAction {
    fn is_unlimited(&self) -> bool {
        self.allowed.iter().any(Extent::is_everything)
    }

    /// Keeps the `Allow` of one side. The other side is the *limit*, which becomes a `Deny` of every path that it does not allow.
    /// Returns `None` if nothing can stay allowed.
    fn intersect(self, other: Self, name: &str, notes: &mut Notes) -> Option<Self> {
        // The limit should be the side that needs no `Deny`, or else the one whose paths alone can express it.
        let is_other_plain = other.allowed.iter().all(Extent::is_plain);
        let other_is_limit = other.is_unlimited() || (!self.is_unlimited() && is_other_plain);
        let (mut kept, limit) = if other_is_limit { (self, other) } else { (other, self) };
        if !limit.is_unlimited() && kept.allowed != limit.allowed {
            let (plain, complex): (Vec<_>, Vec<_>) = limit.allowed.into_iter().partition(Extent::is_plain);
            if !complex.is_empty() {
                notes.insert(format!("{name} is narrowed: the user and the service account both have conditions for it."));
            }
            let outside = Extent { is_negated: true, ..Extent::of(plain.into_iter().flat_map(|extent| extent.paths)) };
            if outside.paths.is_empty() {
                return None;
            }
            kept.denied.insert(outside);
        }
        kept.denied.extend(limit.denied);
        Some(kept)
    }
}

/// The rules of each action, by its IAM name.
#[derive(Debug, Clone, Default)]
pub(super) struct Rules(BTreeMap<&'static str, OfAction>);

impl Rules {
    pub fn everything() -> Self {
        let mut rules = Self::default();
        for action in Action::ALL {
            rules.add(Effect::Allow, *action, Extent::everything());
        }
        rules
    }

    pub fn add(&mut self, effect: Effect, action: Action, mut extent: Extent) {
        if extent.paths.is_empty() {
            if !extent.is_negated {
                return;
            }
            extent = Extent { conditions: extent.conditions, ..Extent::everything() };
        }
        let rules = self.0.entry(action.name()).or_default();
        let extents = if effect == Effect::Allow { &mut rules.allowed } else { &mut rules.denied };
        // Merging keeps a user with one statement per bucket below the size limit of a policy.
        let is_similar = |other: &&Extent| !other.is_negated && !extent.is_negated && other.conditions == extent.conditions;
        if let Some(similar) = extents.iter().find(is_similar).cloned() {
            extents.remove(&similar);
            extent.paths.extend(similar.paths);
        }
        if extent.paths.contains("*") {
            extent.paths.retain(|path| path == "*");
        }
        extents.insert(extent);
    }

    pub fn may_allow(&self, action: Action) -> bool {
        self.0.get(action.name()).is_some_and(|rules| !rules.allowed.is_empty())
    }

    pub fn always_allows(&self, action: Action) -> bool {
        self.0.get(action.name()).is_some_and(|rules| rules.denied.is_empty() && rules.allowed.iter().any(Extent::is_everything))
    }

    /// Adds the rules of `from` to `to`. Returns false if that may allow less than either action did.
    pub fn copy(&mut self, from: Action, to: Action) -> bool {
        let [source, target] = [from, to].map(|action| self.0.get(action.name()).cloned().unwrap_or_default());
        let is_exact = source.denied == target.denied;
        for (effect, extents) in [(Effect::Allow, source.allowed), (Effect::Deny, source.denied)] {
            for extent in extents {
                self.add(effect, to, extent);
            }
        }
        is_exact
    }

    /// Allows only what both allow. A key has one policy, so one side's `Allow` becomes a `Deny` of all other resources.
    pub fn intersect(self, mut other: Self, notes: &mut Notes) -> Self {
        let mut both = Self::default();
        for (name, own) in self.0 {
            let Some(of_other) = other.0.remove(name) else { continue };
            if let Some(rules) = own.intersect(of_other, name, notes) {
                both.0.insert(name, rules);
            }
        }
        both
    }

    /// Returns the text of the key policy, or why there is none.
    pub fn into_policy(mut self, notes: &mut Notes) -> Result<String, String> {
        if !self.may_allow(Action::ListAllMyBuckets) && self.may_allow(Action::ListBucket) {
            notes.insert(NO_BUCKET_LIST.to_owned());
        }
        if self.may_allow(Action::PutObject) && !self.may_allow(Action::PutObjectTagging) {
            notes.insert("An upload with tags is denied, because Cairn requires s3:PutObjectTagging for it.".to_owned());
        }
        self.0.retain(|_, rules| !rules.allowed.is_empty());
        self.into_text()?.ok_or_else(|| "It has no S3 permission that Cairn can give.".to_owned())
    }

    /// Returns the text of a policy with all rules, or `None` if there are none.
    pub fn into_text(self) -> Result<Option<String>, String> {
        let mut groups = BTreeMap::<_, Vec<&str>>::new();
        if Action::ALL.iter().all(|action| self.always_allows(*action)) {
            groups.insert(("Allow", Extent::everything()), vec!["s3:*"]);
        } else {
            for (name, rules) in self.0 {
                for (effect, extents) in [("Allow", rules.allowed), ("Deny", rules.denied)] {
                    for extent in extents {
                        groups.entry((effect, extent)).or_default().push(name);
                    }
                }
            }
        }
        if groups.is_empty() {
            return Ok(None);
        }
        let statements: Vec<_> = groups.iter().map(|((effect, extent), actions)| statement(effect, actions, extent)).collect();
        let text = json!({"Version": "2012-10-17", "Statement": statements}).to_string();
        Policy::parse(&text, PolicyKind::Key).map_err(|error| format!("Its permissions do not fit a policy. {error}."))?;
        Ok(Some(text))
    }
}

pub(super) fn statement(effect: &str, actions: &[&str], extent: &Extent) -> Value {
    let resources: Vec<_> = extent.paths.iter().map(|path| format!("arn:aws:s3:::{path}")).collect();
    let mut statement = json!({"Effect": effect, "Action": actions});
    statement[if extent.is_negated { "NotResource" } else { "Resource" }] = resources.into();
    if !extent.conditions.is_empty() {
        statement["Condition"] = json!(extent.conditions);
    }
    statement
}
