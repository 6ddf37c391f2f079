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

/// The plans of all entities. The order of the keys puts each entity after those that it links to.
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

/// The names and the counts that an entity of the export must fit in with.
struct Census<'a> {
    /// The IDs of the export's keys that differ from the name of their user.
    key_ids: BTreeSet<&'a String>,
    /// The number of each user's keys in the export.
    keys: BTreeMap<&'a str, u64>,
    /// The number of the tenant's entities of each kind, with those that the plan creates.
    entities: BTreeMap<EntityKind, u64>,
}

impl<'a> Census<'a> {
    fn new(export: &'a ForeignExport, stored: &BTreeMap<EntityName, Entity>) -> Self {
        let mut census = Self { key_ids: BTreeSet::new(), keys: BTreeMap::new(), entities: BTreeMap::new() };
        for identity in &export.identities {
            census.key_ids.extend(identity.access_key_id.as_ref().filter(|id| **id != identity.user));
            *census.keys.entry(identity.user.as_str()).or_default() += 1;
        }
        for entity in stored.values() {
            *census.entities.entry(entity.record.kind).or_default() += u64::from(!entity.id.is_built_in());
        }
        census
    }

    fn problem(&self, wanted: &ForeignEntity, existing: Option<&Entity>) -> Option<String> {
        let is_user = wanted.kind == EntityKind::User;
        if is_user && self.key_ids.contains(&wanted.name) {
            Some("Its name is the ID of another user's key.".to_owned())
        } else if is_user && self.keys.get(&*wanted.name).is_some_and(|count| *count > USER_KEYS_MAX) {
            Some(format!("A user can have {USER_KEYS_MAX} keys."))
        } else if existing.is_none() && self.entities.get(&wanted.kind).is_some_and(|count| *count >= wanted.kind.count_max()) {
            Some(format!("A tenant can have {} of this kind.", wanted.kind.count_max()))
        } else {
            None
        }
    }
}

impl Import<'_> {
    pub(super) fn plan_entities(&self, export: &ForeignExport) -> EntityPlans {
        let mut plans = EntityPlans::new();
        let mut by_name = BTreeMap::<_, Vec<_>>::new();
        for entity in &export.entities {
            by_name.entry(entity_name(entity.kind, &entity.name)).or_default().push(entity);
        }
        let names: BTreeMap<EntityId, &EntityName> = self.entities.iter().map(|(name, entity)| (entity.id, name)).collect();
        let mut census = Census::new(export, &self.entities);
        for (name, namesakes) in by_name {
            let wanted = namesakes[0];
            let existing = self.entities.get(&name);
            let problem = if namesakes.len() > 1 {
                Some("Several names differ only in letter case, or not at all.".to_owned())
            } else {
                census.problem(wanted, existing).or_else(|| self.problem(wanted, existing, &plans))
            };
            let (outcome, note) = match existing {
                Some(existing) => self.outcome_for_existing(&existing.record, wanted, problem, &names),
                None if problem.is_some() => (IdentityOutcome::Skipped, problem),
                None => (IdentityOutcome::Created, None),
            };
            if outcome == IdentityOutcome::Created {
                *census.entities.entry(wanted.kind).or_default() += 1;
            }
            let matches_export =
                matches!(outcome, IdentityOutcome::Created | IdentityOutcome::Unchanged | IdentityOutcome::Updated);
            let notes = note.into_iter().chain(wanted.notes.iter().cloned()).collect();
            let report = ImportedEntity { kind: wanted.kind.to_string(), name: wanted.name.clone(), outcome, notes };
            let wanted = if matches_export { Some(wanted.clone()) } else { None };
            plans.insert(name, EntityPlan { report, wanted });
        }
        self.plan_missing_entities(&mut plans);
        plans
    }

    /// Adds the removal of each entity of this source that has no plan yet, and is therefore not in the export.
    fn plan_missing_entities(&self, plans: &mut EntityPlans) {
        for (name, Entity { record, .. }) in
            self.entities.iter().filter(|(_, entity)| entity.record.source.as_ref() == Some(&self.source))
        {
            let outcome = self.outcome_of_change(IdentityOutcome::Removed);
            let notes = vec!["The source does not have it.".to_owned()];
            let report = ImportedEntity { kind: record.kind.to_string(), name: record.name.clone(), outcome, notes };
            plans.entry(name.clone()).or_insert(EntityPlan { report, wanted: None });
        }
    }

    /// The outcome for an entity of the export whose name the tenant has, with a note that gives the reason.
    fn outcome_for_existing(
        &self,
        stored: &EntityRecord,
        wanted: &ForeignEntity,
        problem: Option<String>,
        names: &BTreeMap<EntityId, &EntityName>,
    ) -> (IdentityOutcome, Option<String>) {
        if stored.source.as_ref() != Some(&self.source) {
            return (IdentityOutcome::Conflict, Some("One with this name exists, and is not from this source.".to_owned()));
        }
        if problem.is_some() {
            return (self.outcome_of_change(IdentityOutcome::Removed), problem);
        }
        match difference(stored, wanted, names) {
            Some(note) => (self.outcome_of_change(IdentityOutcome::Updated), Some(note.to_owned())),
            None => (IdentityOutcome::Unchanged, None),
        }
    }

    /// Only a sync changes an existing entity. Any other import reports a conflict instead of `outcome`.
    fn outcome_of_change(&self, outcome: IdentityOutcome) -> IdentityOutcome {
        if self.sync { outcome } else { IdentityOutcome::Conflict }
    }

    /// Why an entity cannot be the same here as at the source.
    fn problem(&self, wanted: &ForeignEntity, existing: Option<&Entity>, plans: &EntityPlans) -> Option<String> {
        if let Some(problem) = &wanted.problem {
            return Some(problem.clone());
        }
        // This record only serves to check the limits, so its IDs and times are placeholders.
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
        // The last check applies only if a stored key has the name of this entity as its ID.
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
