//! Translates the users, groups and policies of MinIO to the same things in Cairn.

use std::collections::BTreeSet;

use cairn_types::records::EntityKind;

use super::minio::{Export, Mapping, add_listings, implies_bucket_list, policy_names};
use super::minio_policy::{Subject, add_policy};
use super::rules::{Extent, Rules};
use super::{ForeignEntity, Notes};
use crate::Action;
use crate::policy::Effect;

impl Export {
    pub fn entities(&self) -> Vec<ForeignEntity> {
        let mut all = Vec::new();
        let mut listing = BTreeSet::new();
        for (name, document) in &self.policies {
            let mut rules = Rules::default();
            let mut policy = ForeignEntity::new(EntityKind::Policy, name);
            let added = add_policy(&mut rules, &format!("Policy {name:?}"), document, Subject::ANY_USER, &mut policy.notes);
            if implies_bucket_list(&rules) {
                listing.insert(name.as_str());
            }
            add_listings(&mut rules, &mut policy.notes);
            let policy = policy.with_document(name, added.and_then(|()| rules.into_text()));
            // A policy without S3 actions has no effect here.
            if policy.problem.is_some() || !policy.documents.is_empty() {
                all.push(policy);
            }
        }
        let kept: BTreeSet<_> = all.iter().map(|policy| policy.name.clone()).collect();
        let attached = |mapping: Option<&Mapping>| -> BTreeSet<_> {
            policy_names(mapping).filter(|name| kept.contains(*name)).map(|name| (EntityKind::Policy, name.to_owned())).collect()
        };
        for name in self.groups.keys() {
            all.push(ForeignEntity {
                links: attached(self.group_mappings.get(name)),
                ..ForeignEntity::new(EntityKind::Group, name)
            });
        }
        for name in self.users.keys() {
            let mut user =
                ForeignEntity { links: attached(self.user_mappings.get(name)), ..ForeignEntity::new(EntityKind::User, name) };
            user.links.extend(self.groups_of(name).map(|(group, _)| (EntityKind::Group, group.clone())));
            user.enabled = self.check_enabled(name).is_ok();
            let is_implied = !self.policies_of(name).is_disjoint(&listing);
            all.push(if is_implied { user.with_document("hidden-buckets", self.hidden_buckets(name)) } else { user });
        }
        all
    }

    /// Returns a policy that denies `s3:ListAllMyBuckets`, if the user needs one. One of the user's policies may list all buckets
    /// while another denies some of them. MinIO then hides those names, but Cairn can only deny the whole listing.
    fn hidden_buckets(&self, user: &str) -> Result<Option<String>, String> {
        let all = self.rules(Subject::ANY_USER, user, &mut Notes::new())?;
        let mut denied = Rules::default();
        if !implies_bucket_list(&all) && !all.always_allows(Action::ListAllMyBuckets) {
            denied.add(Effect::Deny, Action::ListAllMyBuckets, Extent::everything());
        }
        denied.into_text()
    }
}
