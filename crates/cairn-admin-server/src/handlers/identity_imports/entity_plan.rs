//! Decides what an import does with each user, group and policy.

use std::collections::{BTreeMap, BTreeSet};

use cairn_admin_api::{IdentityOutcome, ImportedEntity};
use cairn_policy::foreign::{ForeignEntity, ForeignExport};
use cairn_store::entities::{Entity, USER_KEYS_MAX, check_limits};
use cairn_types::records::{EntityId, EntityKind, EntityRecord, PolicyDocument};
use cairn_types::{AccountId, WallTime};

use super::{EntityName, Import, entity_name};

pub(super) struct EntityPlan {
    pub report: ImportedEntity,
    /// Set if the entity matches the export after the import.
    pub wanted: Option<ForeignEntity>,
}

/// It is ordered so that each entity follows those that it links to.
pub(super) type EntityPlans = BTreeMap<EntityName, EntityPlan>;

/// The documents of a user or a group.
pub(super) fn inline_policies(wanted: &ForeignEntity, now: WallTime) -> Vec<PolicyDocument> {
    let document = |(name, text): &(String, String)| PolicyDocument {
        name: name.clone(),
        text: text.clone(),
        created: now,
        is_in_effect: true,
    };
    wanted.documents.iter().map(document).collect()
}

impl Import<'_> {
    pub(super) fn plan_entities(&self, export: &ForeignExport) -> EntityPlans {
        let mut plans = EntityPlans::new();
        if self.source.is_none() {
            return plans;
        }
        let mut by_name = BTreeMap::<_, Vec<_>>::new();
        for entity in &export.entities {
            by_name.entry(entity_name(entity.kind, &entity.name)).or_default().push(entity);
        }
        let names: BTreeMap<EntityId, &EntityName> = self.entities.iter().map(|(name, entity)| (entity.id, name)).collect();
        let others_keys: BTreeSet<_> =
            export.identities.iter().filter_map(|key| key.access_key_id.as_ref().filter(|id| **id != key.user)).collect();
        let mut counts = BTreeMap::<EntityKind, u64>::new();
        let mut key_counts = BTreeMap::<&str, u64>::new();
        for entity in self.entities.values() {
            *counts.entry(entity.record.kind).or_default() += u64::from(!entity.id.is_built_in());
        }
        for identity in &export.identities {
            *key_counts.entry(&identity.user).or_default() += 1;
        }
        for (name, namesakes) in by_name {
            let wanted = namesakes[0];
            let existing = self.entities.get(&name);
            let is_user = wanted.kind == EntityKind::User;
            let problem = if namesakes.len() > 1 {
                Some("Several names differ only in letter case, or not at all.".to_owned())
            } else if is_user && others_keys.contains(&wanted.name) {
                Some("Its name is the ID of another user's key.".to_owned())
            } else if is_user && key_counts.get(&*wanted.name).is_some_and(|count| *count > USER_KEYS_MAX) {
                Some(format!("A user can have {USER_KEYS_MAX} keys."))
            } else if existing.is_none() && counts.get(&wanted.kind).is_some_and(|count| *count >= wanted.kind.count_max()) {
                Some(format!("A tenant can have {} of this kind.", wanted.kind.count_max()))
            } else {
                self.problem(wanted, existing, &plans)
            };
            let (outcome, note) = match (existing, problem) {
                (Some(existing), _) if existing.record.source != self.source => {
                    (IdentityOutcome::Conflict, Some("One with this name exists, and is not from this source.".to_owned()))
                }
                (Some(_), Some(problem)) => (self.outcome_of_change(IdentityOutcome::Removed), Some(problem)),
                (None, Some(problem)) => (IdentityOutcome::Skipped, Some(problem)),
                (None, None) => (IdentityOutcome::Created, None),
                (Some(existing), None) => match difference(&existing.record, wanted, &names) {
                    None => (IdentityOutcome::Unchanged, None),
                    note => (self.outcome_of_change(IdentityOutcome::Updated), note.map(str::to_owned)),
                },
            };
            *counts.entry(wanted.kind).or_default() += u64::from(outcome == IdentityOutcome::Created);
            let matches = matches!(outcome, IdentityOutcome::Created | IdentityOutcome::Unchanged | IdentityOutcome::Updated);
            let notes = note.into_iter().chain(wanted.notes.iter().cloned()).collect();
            let report = ImportedEntity { kind: wanted.kind.to_string(), name: wanted.name.clone(), outcome, notes };
            let wanted = if matches { Some(wanted.clone()) } else { None };
            plans.insert(name, EntityPlan { report, wanted });
        }
        for (name, Entity { record, .. }) in self.entities.iter().filter(|(_, entity)| entity.record.source == self.source) {
            let outcome = self.outcome_of_change(IdentityOutcome::Removed);
            let notes = vec!["The source does not have it.".to_owned()];
            let report = ImportedEntity { kind: record.kind.to_string(), name: record.name.clone(), outcome, notes };
            plans.entry(name.clone()).or_insert(EntityPlan { report, wanted: None });
        }
        plans
    }

    fn outcome_of_change(&self, outcome: IdentityOutcome) -> IdentityOutcome {
        if self.sync { outcome } else { IdentityOutcome::Conflict }
    }

    /// Why an entity cannot be the same here as at the source.
    fn problem(&self, wanted: &ForeignEntity, existing: Option<&Entity>, plans: &EntityPlans) -> Option<String> {
        if let Some(problem) = &wanted.problem {
            return Some(problem.clone());
        }
        let record = EntityRecord {
            links: wanted.links.iter().map(|(kind, _)| (*kind, EntityId(0))).collect(),
            documents: inline_policies(wanted, WallTime(0)),
            ..EntityRecord::new(wanted.kind, &wanted.name, AccountId([0; 32]), WallTime(0))
        };
        if let Err(error) = check_limits(&record) {
            return Some(error.to_string());
        }
        for (kind, name) in &wanted.links {
            let is_ready = plans.get(&entity_name(*kind, name)).is_some_and(|plan| plan.wanted.is_some());
            if !is_ready {
                return Some(format!("Its {kind} {name:?} is not the same here as at the source."));
            }
        }
        let namesake = self.keys.get(&wanted.name)?;
        let is_own_key = existing.is_some_and(|user| namesake.details.origin.user() == Some(user.id));
        if wanted.kind == EntityKind::User && !self.may_change(namesake) && !is_own_key {
            return Some("A key has this name as its ID. If an earlier import created it, --sync gives it this user.".into());
        }
        None
    }
}

fn difference(stored: &EntityRecord, wanted: &ForeignEntity, names: &BTreeMap<EntityId, &EntityName>) -> Option<&'static str> {
    let links: BTreeSet<_> = stored.links.iter().filter_map(|(_, id)| names.get(id).copied().cloned()).collect();
    if stored.enabled != wanted.enabled {
        Some(if wanted.enabled { "It is enabled at the source." } else { "It is disabled at the source." })
    } else if stored.name != wanted.name {
        Some("Its name has another letter case at the source.")
    } else if links != wanted.links.iter().map(|(kind, name)| entity_name(*kind, name)).collect() {
        Some("It has other groups or policies at the source.")
    } else if !stored.in_effect().map(|document| &document.text).eq(wanted.documents.iter().map(|(_, text)| text)) {
        Some("It has other permissions at the source.")
    } else {
        None
    }
}
