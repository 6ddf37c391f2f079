//! Decides what a starting gateway withdraws from a stored configuration (K7). No I/O.
//!
//! Of what manifests have set, the result keeps only the effects that the spec has too. It therefore exposes and deletes no more
//! than the stored document, and keeps every part of an administrator.

use std::collections::BTreeSet;

use cairn_s3_wire::xml::reader::parse_any;
use cairn_s3_wire::xml::{Element, leaf, node};
use serde_json::json;

use super::{Parts, document, stored};
use crate::bucket::{BucketSpec, LifecycleRule};
use crate::gateway::Field;

/// The fields that can expose or delete data.
pub const FIELDS: [Field; 4] = [Field::Public, Field::Lifecycle, Field::ObjectOwnership, Field::Website];

/// The successor of a stored document. `None` deletes it.
#[derive(Debug, PartialEq, Eq)]
pub struct Narrowed {
    pub document: Option<String>,
    /// The document without any replacement of the withdrawn parts, in case the gateway refuses one.
    pub fallback: Option<String>,
}

/// Returns `None` if there is nothing to withdraw. `owned` is what manifests have set.
pub fn narrowed(field: Field, owned: &Parts, spec: &BucketSpec, stored: &str) -> Option<Narrowed> {
    let wanted = document::wanted(field, spec);
    let wanted_parts = Parts::of(field, wanted.as_deref());
    let outdated = owned.intersection(&Parts::without_transitions(field, stored)).difference(&wanted_parts);
    let old = outdated.selected_from(field, stored)?;
    let fallback = outdated.removed_from(field, stored);
    match field {
        Field::Public | Field::Lifecycle => {}
        Field::ObjectOwnership if stored::enables_acls(stored) && !spec.enables_acls() => {
            return Some(Narrowed { document: wanted, fallback });
        }
        Field::Website if wanted.is_none() => return Some(Narrowed { document: None, fallback }),
        _ => return None,
    }
    let stored_parts = Parts::of(field, Some(stored));
    let missing = wanted.as_deref().and_then(|wanted| stored_parts.removed_from(field, wanted));
    let old = effects(field, &old);
    let common: BTreeSet<_> = missing.iter().flat_map(|text| effects(field, text)).flat_map(|new| new.within(&old)).collect();
    let document = extended(field, fallback.as_deref(), &common);
    let parts = Parts::of(field, document.as_deref());
    if parts == stored_parts {
        return None;
    }
    // The spec's own document groups the actions into its rules, but would enable a rule that an administrator has disabled.
    let is_complete = parts == wanted_parts && !stored.contains("<Status>Disabled<");
    Some(Narrowed { document: if is_complete { wanted } else { document }, fallback })
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Action {
    Download,
    Expire,
    ExpireNoncurrent,
    AbortUpload,
}

/// What one part does to the objects under a prefix.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Effect {
    action: Action,
    prefix: String,
    days: i32,
    kept_versions: Option<i32>,
}

impl Effect {
    /// The share of this effect that the `others` have too.
    fn within(self, others: &[Self]) -> Vec<Self> {
        let shares: Vec<_> = others.iter().filter_map(|other| self.shared_with(other)).collect();
        if shares.contains(&self) { vec![self] } else { shares }
    }

    fn shared_with(&self, other: &Self) -> Option<Self> {
        let overlaps = self.prefix.starts_with(&other.prefix) || other.prefix.starts_with(&self.prefix);
        (self.action == other.action && overlaps).then(|| Self {
            action: self.action,
            // A string sorts after its prefixes.
            prefix: (&self.prefix).max(&other.prefix).clone(),
            days: self.days.max(other.days),
            kept_versions: self.kept_versions.max(other.kept_versions),
        })
    }

    /// The lifecycle rule with this effect.
    fn rule(&self) -> Option<Element> {
        let (name, days) = match self.action {
            Action::Download => return None,
            Action::Expire => ("Expiration", "Days"),
            Action::ExpireNoncurrent => ("NoncurrentVersionExpiration", "NoncurrentDays"),
            Action::AbortUpload => ("AbortIncompleteMultipartUpload", "DaysAfterInitiation"),
        };
        let kept = self.kept_versions.map(|kept| leaf("NewerNoncurrentVersions", kept));
        let action = node(name, [leaf(days, self.days)].into_iter().chain(kept));
        Some(node("Rule", [node("Filter", [leaf("Prefix", &self.prefix)]), leaf("Status", "Enabled"), action]))
    }
}

/// The effects of a document that consists of parts from specs.
fn effects(field: Field, document: &str) -> Vec<Effect> {
    if field == Field::Public {
        let download = |prefix| Effect { action: Action::Download, prefix, days: 0, kept_versions: None };
        return prefixes(Some(document)).into_iter().map(download).collect();
    }
    let of_rule = |rule: LifecycleRule| {
        let actions = [
            (Action::Expire, rule.expire_days, None),
            (Action::ExpireNoncurrent, rule.noncurrent_expire_days, rule.keep_noncurrent_versions),
            (Action::AbortUpload, rule.abort_upload_days, None),
        ];
        actions.into_iter().filter_map(move |(action, days, kept_versions)| {
            Some(Effect { action, prefix: rule.prefix.0.clone(), days: days?, kept_versions })
        })
    };
    stored::enabled_lifecycle_rules(document).into_iter().flat_map(of_rule).collect()
}

fn prefixes(document: Option<&str>) -> BTreeSet<String> {
    document.and_then(|document| serde_json::from_str(document).ok()).unwrap_or_default()
}

/// The document with a part for each of the effects.
fn extended(field: Field, document: Option<&str>, effects: &BTreeSet<Effect>) -> Option<String> {
    if effects.is_empty() {
        return document.map(str::to_owned);
    }
    if field == Field::Public {
        let mut all = prefixes(document);
        all.extend(effects.iter().map(|effect| effect.prefix.clone()));
        return Some(json!(all).to_string());
    }
    let rules = document.and_then(|document| parse_any(document.as_bytes())).map_or_default(|root| root.children);
    Some(node("LifecycleConfiguration", rules.into_iter().chain(effects.iter().filter_map(Effect::rule))).to_compact())
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn spec(field: Field, value: &Value) -> BucketSpec {
        serde_json::from_value(json!({ field.name(): value })).unwrap()
    }

    fn text(field: Field, value: &Value) -> Option<String> {
        document::wanted(field, &spec(field, value))
    }

    /// Asserts the parts that remain of `found`, and that a second start changes nothing.
    fn check(field: Field, [old, found, new, expected]: &[Value; 4]) {
        let found = text(field, found).unwrap();
        let owned = Parts::of(field, text(field, old).as_deref());
        let new = spec(field, new);
        let left = narrowed(field, &owned, &new, &found).map_or(Some(found.clone()), |narrowed| narrowed.document);
        let parts = Parts::of(field, left.as_deref());
        assert_eq!(parts, Parts::of(field, text(field, expected).as_deref()), "{found} became {left:?}");
        let owned = owned.union(&parts.difference(&Parts::of(field, Some(&found))));
        assert_eq!(left.and_then(|left| narrowed(field, &owned, &new, &left)), None);
    }

    /// K7.
    #[test]
    fn a_prefix_stays_public_only_if_both_versions_or_an_administrator_say_so() {
        for case in [
            [vec![""], vec![""], vec![], vec![]],
            [vec![""], vec!["", "theirs/"], vec!["a/"], vec!["a/", "theirs/"]],
            [vec!["a/"], vec!["a/"], vec![""], vec!["a/"]],
            [vec!["a/"], vec!["a/"], vec!["b/"], vec![]],
            [vec![""], vec!["theirs/"], vec!["a/"], vec!["theirs/"]],
        ] {
            check(Field::Public, &case.map(|prefixes| json!({ "prefixes": prefixes })));
        }
    }

    /// K7.
    #[test]
    fn an_object_expires_no_earlier_than_in_either_version() {
        let expiry = |prefix: &str, days: u32| json!({ "prefix": prefix, "expireDays": days });
        let old_versions =
            |days: u32, kept: u32| json!({ "prefix": "", "noncurrentExpireDays": days, "keepNoncurrentVersions": kept });
        let cold = json!({ "prefix": "", "transition": { "days": 1, "storageClass": "GLACIER" } });
        for [old, new, expected] in [
            [json!([expiry("", 30)]), json!([]), json!([])],
            [json!([expiry("", 30)]), json!([expiry("", 60)]), json!([expiry("", 60)])],
            [json!([expiry("", 30)]), json!([expiry("", 7)]), json!([expiry("", 30)])],
            [json!([expiry("", 30)]), json!([expiry("a/", 7)]), json!([expiry("a/", 30)])],
            [json!([expiry("a/", 30)]), json!([expiry("", 60), expiry("b/", 1)]), json!([expiry("a/", 60)])],
            [json!([old_versions(9, 1)]), json!([old_versions(3, 5)]), json!([old_versions(9, 5)])],
            [json!([expiry("", 30), cold]), json!([]), json!([cold])],
        ] {
            check(Field::Lifecycle, &[old.clone(), old, new, expected]);
        }
    }

    #[test]
    fn a_disabled_rule_gets_no_successor() {
        let rules = |days: u32| json!([{ "prefix": "", "expireDays": days }]);
        let old = text(Field::Lifecycle, &rules(1)).unwrap();
        let owned = Parts::of(Field::Lifecycle, Some(&old));
        let found = narrowed(Field::Lifecycle, &owned, &spec(Field::Lifecycle, &rules(2)), &old.replace("Enabled", "Disabled"));
        assert_eq!(found, Some(Narrowed { document: None, fallback: None }));
    }
}
