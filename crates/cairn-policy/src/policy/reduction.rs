//! Decides whether a change of policies can only take access away (M4). It compares statements, so it misses some such changes.

use super::{Effect, Policy, Selection, Statement};

/// Whether `new` allows no request that `old` does not, and denies every request that `old` denies.
pub fn only_reduces(old: &[Policy], new: &[Policy]) -> bool {
    let is_covered = |narrow: &[Policy], wide: &[Policy], effect| {
        statements(narrow, effect).all(|narrow| statements(wide, effect).any(|wide| wide.covers(narrow)))
    };
    is_covered(new, old, Effect::Allow) && is_covered(old, new, Effect::Deny)
}

fn statements(policies: &[Policy], effect: Effect) -> impl Iterator<Item = &Statement> {
    policies.iter().flat_map(|policy| &policy.statements).filter(move |statement| statement.effect == effect)
}

fn is_subset<T: PartialEq>(some: &[T], all: &[T]) -> bool {
    some.iter().all(|value| all.contains(value))
}

impl<T: PartialEq> Selection<T> {
    fn covers(&self, other: &Self) -> bool {
        let (some, all) = if self.is_negated { (self, other) } else { (other, self) };
        self.is_negated == other.is_negated && is_subset(&some.values, &all.values)
    }
}

impl Statement {
    /// Whether it applies to every request that `other` applies to.
    pub(super) fn covers(&self, other: &Self) -> bool {
        let has_all_actions = other.actions & !self.actions == 0;
        has_all_actions
            && self.principals.covers(&other.principals)
            && self.resources.covers(&other.resources)
            && (other.own_keys.is_none() || other.own_keys == self.own_keys)
            && is_subset(&self.conditions, &other.conditions)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::PolicyKind;

    /// M4.
    #[test]
    fn a_narrower_allow_or_a_wider_deny_reduces_access() {
        let parse = |effect: &str, elements: &Value| {
            let mut statement = json!({ "Effect": effect, "Principal": "*", "Action": "s3:Get*" });
            statement.as_object_mut().unwrap().extend(elements.as_object().unwrap().clone());
            [Policy::parse(&json!({ "Statement": statement }).to_string(), PolicyKind::Bucket).unwrap()]
        };
        let one = "arn:aws:s3:::b/a/*";
        let both = ["arn:aws:s3:::b/a/*", "arn:aws:s3:::b/c/*"];
        let condition = json!({ "Bool": { "aws:SecureTransport": "true" } });
        for (wide, narrow) in [
            (json!({ "Resource": both }), json!({ "Resource": one, "Sid": "Another" })),
            (json!({ "NotResource": one }), json!({ "NotResource": both })),
            (json!({ "Resource": one }), json!({ "Resource": one, "Action": "s3:GetObject" })),
            (json!({ "Resource": one }), json!({ "Resource": one, "Condition": condition })),
        ] {
            for (effect, is_allow) in [("Allow", true), ("Deny", false)] {
                let wide = parse(effect, &wide);
                let narrow = parse(effect, &narrow);
                assert_eq!([only_reduces(&wide, &narrow), only_reduces(&narrow, &wide)], [is_allow, !is_allow], "{narrow:?}");
                assert_eq!([only_reduces(&wide, &[]), only_reduces(&[], &wide)], [is_allow, !is_allow]);
            }
        }
        assert!(!only_reduces(&parse("Allow", &json!({ "Resource": one })), &parse("Allow", &json!({ "NotResource": one }))));
    }
}
