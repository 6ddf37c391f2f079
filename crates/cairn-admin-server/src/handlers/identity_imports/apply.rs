//! Applies the plan of an import. At no moment does a key have more access than both before and after it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use cairn_admin_api::IdentityOutcome::{self, Conflict, Created, Removed, Updated};
use cairn_policy::foreign::ForeignEntity;
use cairn_store::administration::{AdministrationError, Credentials, KeySource, NewAccessKey};
use cairn_store::api::Author;
use cairn_store::directory::default_account;
use cairn_store::entities::{Edit, Entities, Refusal};
use cairn_types::records::{EntityId, EntityKind, EntityRecord, KeyDetails, KeyIssuer, KeyOrigin, KeyOwner};
use cairn_types::{AUDIT_LOG, sentences};

use super::entity_plan::{EntityPlan, EntityPlans, inline_policies};
use super::key_plan::{DELETED, KeyPlan};
use super::{EntityName, Import, entity_name};
use crate::error::ApiResult;
use crate::lookup::{now, wall_time};

/// The positions of a user's keys. The keys are sorted by user.
fn keys_of_user(keys: &[KeyPlan], user: &str) -> Range<usize> {
    let start = keys.partition_point(|plan| plan.report.user.as_str() < user);
    let count = keys[start..].iter().take_while(|plan| plan.report.user == user).count();
    start..start + count
}

fn is_user((kind, _): &EntityName) -> bool {
    *kind == EntityKind::User
}

fn has_outcome(plans: &EntityPlans, name: &EntityName, outcome: IdentityOutcome) -> bool {
    plans.get(name).is_some_and(|plan| plan.report.outcome == outcome)
}

impl Import<'_> {
    fn entities(&self) -> Entities<'_> {
        self.services.first.store.entities_of(self.tenant.id)
    }

    pub(super) async fn apply(&self, author: &Author, entities: &mut EntityPlans, keys: &mut [KeyPlan]) -> ApiResult<()> {
        // Keys lose their access first. The exception is a key without a user that the import replaces, which keeps its access
        // until just before its replacement is written.
        for plan in keys.iter_mut().filter(|plan| plan.creates.is_none() || self.has_stored_user(plan)) {
            self.withdraw(author, plan).await?;
        }
        let paused = self.users_to_pause(entities);
        for (kind, name) in &paused {
            // An edit would count as an administrator's decision, which no sync undoes.
            let user = self.entities().find(*kind, name).await?;
            if user.record.enabled {
                self.entities().set_disabled_by_import(author, &user, Some(wall_time())).await?;
                self.entities().replace(author, &user, Some(&EntityRecord { enabled: false, ..user.record.clone() })).await?;
            }
        }
        self.write_entities(author, entities, &paused, keys).await?;
        self.remove_entities(author, entities).await?;
        // The remaining keys come last, because the ID of a key without a user can be the name of a user that was just removed.
        for plan in keys {
            self.withdraw(author, plan).await?;
            self.provide(author, plan).await?;
        }
        Ok(())
    }

    /// Whether the tenant has the plan's key already, and that key belongs to a user.
    fn has_stored_user(&self, plan: &KeyPlan) -> bool {
        let Some(id) = &plan.report.access_key_id else { return false };
        self.keys.get(id).is_some_and(|stored| stored.user.is_some())
    }

    /// Writes the created and the updated entities, each user with its keys. Writing a `paused` user ends its pause.
    async fn write_entities(
        &self,
        author: &Author,
        entities: &EntityPlans,
        paused: &BTreeSet<EntityName>,
        keys: &mut [KeyPlan],
    ) -> ApiResult<()> {
        for (name, EntityPlan { report, wanted }) in entities {
            let Some(wanted) = wanted else { continue };
            let needs_write = matches!(report.outcome, Created | Updated) || paused.contains(name);
            if !needs_write {
                continue;
            }
            // A key that moves to this user is out of service only while the user is written.
            let own = if is_user(name) { keys_of_user(keys, &wanted.name) } else { 0..0 };
            for plan in &mut keys[own.clone()] {
                self.withdraw(author, plan).await?;
            }
            self.write(author, wanted, report.outcome == Created).await?;
            for plan in &mut keys[own] {
                self.provide(author, plan).await?;
            }
        }
        Ok(())
    }

    /// Removes each entity before those that it links to. One that is still in use stays, and is reported as a conflict.
    async fn remove_entities(&self, author: &Author, entities: &mut EntityPlans) -> ApiResult<()> {
        for ((kind, name), plan) in entities.iter_mut().rev().filter(|(_, plan)| plan.report.outcome == Removed) {
            let stored = self.entities().find(*kind, name).await?;
            match self.entities().replace(author, &stored, None).await {
                Err(AdministrationError::Refused(Refusal::InUse, why)) => {
                    plan.report.outcome = Conflict;
                    plan.report.notes.push(if *kind == EntityKind::User { format!("It is now disabled. {why}") } else { why });
                }
                outcome => outcome.map(|()| self.log(kind.noun(), name, "removed"))?,
            }
        }
        Ok(())
    }

    /// The users to disable while the import writes: those that it removes, and those for which it updates several entities.
    /// Between those updates, a mixture of old and new entities could lack a Deny statement.
    fn users_to_pause(&self, plans: &EntityPlans) -> BTreeSet<EntityName> {
        let names: BTreeMap<EntityId, &EntityName> = self.entities.iter().map(|(name, entity)| (entity.id, name)).collect();
        let mut paused = BTreeSet::new();
        for (name, plan) in plans {
            let is_existing_user = is_user(name) && self.entities.contains_key(name);
            if !is_existing_user {
                continue;
            }
            let is_removed = plan.report.outcome == Removed;
            if is_removed || (plan.wanted.is_some() && self.count_updates(name, plans, &names) > 1) {
                paused.insert(name.clone());
            }
        }
        paused
    }

    /// How many entities the import updates among a user, its groups, and the policies of both.
    fn count_updates(&self, user: &EntityName, plans: &EntityPlans, names: &BTreeMap<EntityId, &EntityName>) -> usize {
        let mut involved = BTreeSet::from([user.clone()]);
        for link in self.links_of(user, plans, names) {
            involved.extend(self.links_of(&link, plans, names));
            involved.insert(link);
        }
        involved.iter().filter(|name| has_outcome(plans, name, Updated)).count()
    }

    /// The groups and policies of an entity, before and after the import.
    fn links_of(&self, name: &EntityName, plans: &EntityPlans, names: &BTreeMap<EntityId, &EntityName>) -> Vec<EntityName> {
        let mut links: Vec<EntityName> = Vec::new();
        if let Some(old) = self.entities.get(name) {
            links.extend(old.record.links.iter().filter_map(|(_, id)| names.get(id).copied().cloned()));
        }
        if let Some(EntityPlan { wanted: Some(new), .. }) = plans.get(name) {
            links.extend(new.links.iter().map(|(kind, name)| entity_name(*kind, name)));
        }
        links
    }

    async fn write(&self, author: &Author, wanted: &ForeignEntity, is_new: bool) -> ApiResult<()> {
        let entities = self.entities();
        let now = wall_time();
        let ForeignEntity { kind, name, .. } = wanted;
        let mut links = Vec::new();
        for (kind, name) in &wanted.links {
            links.push((*kind, entities.find(*kind, name).await?.id));
        }
        let mut versions = Vec::new();
        if *kind == EntityKind::Policy {
            versions.extend(wanted.documents.iter().map(|(_, text)| Edit::Update(text.clone())));
        }
        let documents = if *kind == EntityKind::Policy { Vec::new() } else { inline_policies(wanted, now) };
        let updated = |old| EntityRecord {
            name: name.clone(),
            enabled: wanted.enabled,
            links,
            documents,
            source: Some(self.source.clone()),
            ..old
        };
        if is_new {
            let account = default_account(&self.services.first.store, &self.tenant).await?.id;
            let created = entities.create(author, updated(EntityRecord::new(*kind, name, account, now)), &versions).await?;
            if !wanted.enabled {
                entities.set_disabled_by_import(author, &created, Some(now)).await?;
            }
        } else if *kind == EntityKind::Policy {
            entities.edit(author, *kind, name, &[versions, vec![Edit::Rename(name.clone())]].concat(), now).await?;
        } else {
            let old = entities.find(*kind, name).await?;
            if old.record.enabled && !wanted.enabled {
                entities.set_disabled_by_import(author, &old, Some(now)).await?;
            }
            entities.replace(author, &old, Some(&updated(old.record.clone()))).await?;
        }
        self.log(kind.noun(), name, "imported");
        Ok(())
    }

    /// Applies the part of a key's plan that takes access away. It clears that part, so a second call does nothing.
    async fn withdraw(&self, author: &Author, plan: &mut KeyPlan) -> ApiResult<()> {
        let id = plan.report.access_key_id.as_deref().unwrap_or_default();
        if std::mem::take(&mut plan.revokes) {
            self.services.directory.revoke_for_sync(author, id).await?;
            self.log("key", id, "removed");
        }
        if plan.enables == Some(false) {
            plan.enables = None;
            self.services.directory.set_state_for_sync(author, id, false).await?;
            self.log("key", id, "disabled");
        }
        Ok(())
    }

    /// Applies the part of a key's plan that gives access. It clears that part, so a second call does nothing.
    async fn provide(&self, author: &Author, plan: &mut KeyPlan) -> ApiResult<()> {
        let store = &self.services.first.store;
        let id = plan.report.access_key_id.clone().unwrap_or_default();
        if plan.enables.take().is_some() {
            self.services.directory.set_state_for_sync(author, &id, true).await?;
            self.log("key", &id, "enabled");
        }
        let Some(wanted) = plan.creates.take() else { return Ok(()) };
        let (account, owner) = match &wanted.user {
            Some(name) => {
                let user = self.entities().find(EntityKind::User, name).await?;
                (user.record.account, Some(KeyOwner::User(user.id)))
            }
            None => (default_account(store, &self.tenant).await?.id, None),
        };
        let mut expires = None;
        if let Some(ends) = wanted.expires {
            let now = now(self.services).await?;
            expires = Some(now.deadline(Duration::from_millis(ends.0.saturating_sub(now.wall.0))).catalog);
        }
        let user = plan.report.user.chars().filter(|character| !character.is_control()).take(200).collect();
        let issuer = KeyIssuer::Import { product: self.product.to_owned(), source: Some(self.source.clone()), user };
        let description = issuer.description();
        let creator = Some(format!("{}{}", sentences::IMPORT, self.source));
        let origin = KeyOrigin { creator, owner, issuer: Some(issuer), ..KeyOrigin::default() };
        let details = KeyDetails { scope: wanted.scope(), expires_wall: wanted.expires, origin, ..KeyDetails::default() };
        let new = NewAccessKey { account, grants: wanted.grants(), expires, description, details };
        let source = if self.sync { KeySource::Sync } else { KeySource::Import };
        match self.services.directory.import_key(author, new, &Credentials { source, ..wanted.credentials }).await {
            Err(AdministrationError::Refused(Refusal::InUse, _)) => plan.conclude(Conflict, DELETED),
            Err(AdministrationError::Refused(Refusal::Exists, _)) => {
                plan.conclude(Conflict, "A key with this ID exists since the import started.");
            }
            Err(AdministrationError::Refused(Refusal::Invalid, why)) => {
                plan.conclude(Conflict, format!("Cairn cannot store it: {why}."));
            }
            outcome => {
                let tenant = self.tenant.name.as_str();
                let user = outcome?.user;
                let key_policy = wanted.policy;
                tracing::info!(target: AUDIT_LOG, tenant, access_key_id = id, user, key_policy, "administration: key imported");
            }
        }
        Ok(())
    }

    /// Writes one change to the audit log. The event of the request itself names the caller, but cannot name what changed.
    fn log(&self, kind: &str, name: &str, change: &str) {
        let tenant = self.tenant.name.as_str();
        let source = &self.source;
        tracing::info!(target: AUDIT_LOG, tenant, source, name, "administration: {kind} {change}");
    }
}
