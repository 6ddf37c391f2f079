//! Decides what an import does with each access key.

use std::collections::BTreeSet;

use cairn_admin_api::{IdentityOutcome, ImportedIdentity};
use cairn_policy::foreign::ForeignIdentity;
use cairn_store::administration::{AccessKeyInfo, Credentials};
use cairn_store::directory::KeyEnd;
use cairn_types::WallTime;
use cairn_types::records::{Access, EntityKind, Grant, GrantScope, KeyIssuer, KeyScopeRecord};

use super::entity_plan::EntityPlans;
use super::{Import, entity_name, source_of};
use crate::error::ApiResult;
use crate::lookup::wall_time;
use crate::views::iso8601;

/// The grant of every imported key without a user. The key's own policy narrows it. Grants on individual buckets would not work,
/// because the buckets may not exist yet.
const GRANT: Grant = Grant { scope: GrantScope::Tenant, access: Access::Administer };
/// The end of the year 9999, in seconds since 1970.
const EXPIRY_MAX: u64 = 253_402_300_799;
const NOT_ALLOWED: &str = "The source does not allow this key, and it still works here.";
pub(super) const DELETED: &str = "It was deleted here, and a deleted key never returns. Give its user a new key.";
const DELETED_BY_SYNC: &str = "A sync has deleted it. To create it again, import with --sync.";
const ROTATED: &str = "It was rotated or given an expiry here, which no import undoes.";
const DISABLED: &str = "It was disabled here, and stays so until you enable it.";

/// A key as the export wants it.
pub(super) struct WantedKey {
    pub credentials: Credentials,
    pub user: Option<String>,
    pub policy: Option<String>,
    pub expires: Option<WallTime>,
    pub enabled: bool,
}

pub(super) struct KeyPlan {
    pub report: ImportedIdentity,
    /// Whether to revoke the stored key.
    pub revokes: bool,
    /// The key to create, after any revocation.
    pub creates: Option<WantedKey>,
    /// Set if the stored key only needs to be enabled (`true`) or disabled (`false`).
    pub enables: Option<bool>,
}

impl WantedKey {
    pub fn grants(&self) -> Vec<Grant> {
        if self.user.is_some() { Vec::new() } else { vec![GRANT] }
    }

    pub fn scope(&self) -> KeyScopeRecord {
        KeyScopeRecord { policy: self.policy.clone(), ..KeyScopeRecord::default() }
    }

    /// How the stored key differs from this one, apart from its secret and whether it is enabled.
    fn difference(&self, stored: &AccessKeyInfo) -> Option<&'static str> {
        if stored.user != self.user || stored.grants != self.grants() || stored.details.scope != self.scope() {
            Some("with other permissions")
        } else if stored.details.expires_wall != self.expires {
            Some("with another expiry")
        } else {
            None
        }
    }
}

/// The key to store for an identity. It belongs to the identity's user if `has_user` is set and the export gives it a user.
/// Otherwise it has a key policy of its own. The error says why the identity cannot have a key.
fn wanted(identity: &ForeignIdentity, has_user: bool) -> Result<WantedKey, String> {
    let (user, policy, expires, enabled) = match &identity.of_user {
        Some(key) if has_user => (Some(identity.user.clone()), key.policy.clone(), key.expires, key.enabled),
        _ => {
            let key = identity.key.clone()?;
            (None, Some(key.policy), key.expires, true)
        }
    };
    let id = identity.access_key_id.as_deref().unwrap_or_default();
    if id.contains(['/', ',']) {
        return Err("An access key ID with '/' or ',' cannot sign requests.".to_owned());
    }
    let credentials =
        Credentials::existing(id, &identity.secret.0).map_err(|error| format!("Cairn cannot store it: {error}."))?;
    let expires = expires.map(|seconds| WallTime(seconds.min(EXPIRY_MAX) * 1000));
    if expires.is_some_and(|ends| ends <= wall_time()) {
        return Err("The key has expired.".to_owned());
    }
    Ok(WantedKey { credentials, user, policy, expires, enabled })
}

fn conflict(difference: &str) -> String {
    format!("A key with this ID exists {difference}.")
}

fn works(key: &AccessKeyInfo) -> bool {
    key.enabled && !key.is_user_disabled && key.details.expires_wall.is_none_or(|ends| ends > wall_time())
}

impl KeyPlan {
    fn new(user: &str, access_key_id: Option<String>) -> Self {
        let user = user.to_owned();
        let outcome = IdentityOutcome::Skipped;
        let notes = Vec::new();
        let report = ImportedIdentity { user, access_key_id, outcome, notes, policy: None, expires: None, disabled: false };
        Self { report, revokes: false, creates: None, enables: None }
    }

    pub fn conclude(&mut self, outcome: IdentityOutcome, note: impl Into<String>) {
        self.report.outcome = outcome;
        self.report.notes.insert(0, note.into());
    }
}

impl Import<'_> {
    pub(super) async fn plan_keys(&self, identities: Vec<ForeignIdentity>, entities: &EntityPlans) -> ApiResult<Vec<KeyPlan>> {
        let exported: BTreeSet<_> = identities.iter().filter_map(|identity| identity.access_key_id.as_ref()).collect();
        let mut plans = Vec::new();
        for identity in &identities {
            plans.push(self.plan_key(identity, entities).await?);
        }
        let is_from_here = |key: &AccessKeyInfo| self.is_from_older_import(key) || source_of(key) == Some(&self.source);
        for key in self.keys.values().filter(|key| !exported.contains(&key.access_key_id) && is_from_here(key)) {
            let KeyIssuer::Import { user, .. } = &key.issuer else { continue };
            let mut plan = KeyPlan::new(user, Some(key.access_key_id.clone()));
            plan.report.notes.push("The export does not have it.".to_owned());
            self.plan_removal(&mut plan, key);
            plans.push(plan);
        }
        plans.sort_by(|one, other| one.report.user.cmp(&other.report.user));
        Ok(plans)
    }

    /// Plans for a stored key that the source does not allow.
    fn plan_removal(&self, plan: &mut KeyPlan, stored: &AccessKeyInfo) {
        if self.may_change(stored) {
            plan.revokes = true;
            plan.report.outcome = IdentityOutcome::Removed;
        } else if works(stored) {
            plan.conclude(IdentityOutcome::Conflict, format!("{NOT_ALLOWED} {}", self.advice(stored, "revoke it")));
        }
    }

    fn advice(&self, stored: &AccessKeyInfo, otherwise: &str) -> String {
        let is_own = source_of(stored) == Some(&self.source) || self.is_from_older_import(stored);
        let sync = if is_own && !self.sync { "import with --sync, or " } else { "" };
        format!("To change that, {sync}{otherwise}.")
    }

    async fn plan_key(&self, identity: &ForeignIdentity, entities: &EntityPlans) -> ApiResult<KeyPlan> {
        let mut plan = KeyPlan::new(&identity.user, identity.access_key_id.clone());
        let id = identity.access_key_id.as_deref().unwrap_or_default();
        let user = entities.get(&entity_name(EntityKind::User, &identity.user)).and_then(|plan| plan.wanted.as_ref());
        let stored = self.keys.get(id);
        let has_same_secret = self.shared_keys.contains(id);
        // An earlier import may have created the key without a user. If it is otherwise unchanged, only a sync gives it one.
        let wanted = match (wanted(identity, false), stored) {
            (Ok(alone), Some(key)) if !self.sync && alone.difference(key).is_none() => Ok(alone),
            _ => wanted(identity, user.is_some()),
        };
        plan.report.notes.extend(identity.key.as_ref().err().cloned());
        plan.report.notes.extend(identity.notes.iter().cloned());
        let wanted = match wanted {
            Ok(wanted) => wanted,
            Err(reason) => {
                // `conclude` adds the reason as the first note, and it must not appear twice.
                plan.report.notes.retain(|note| *note != reason);
                plan.conclude(IdentityOutcome::Skipped, reason);
                if let Some(stored) = stored
                    && (has_same_secret || source_of(stored).is_some() || self.is_from_older_import(stored))
                {
                    self.plan_removal(&mut plan, stored);
                }
                return Ok(plan);
            }
        };
        plan.report.policy = identity.key.as_ref().ok().map(|key| key.policy.clone());
        plan.report.expires = wanted.expires.map(|ends| iso8601(ends.0));
        plan.report.disabled = !wanted.enabled || user.is_some_and(|user| !user.enabled);
        let differs = |key: &AccessKeyInfo| !key.enabled || !has_same_secret || wanted.difference(key).is_some();
        let may_revive = wanted.enabled && stored.is_none_or(|key| self.may_change(key) && differs(key));
        let end = if may_revive { self.services.directory.key_end(id).await? } else { None };
        if let Some(stored) = stored {
            if end == Some(KeyEnd::ByAdministrator) {
                plan.report.disabled |= !stored.enabled;
                plan.conclude(IdentityOutcome::Conflict, if stored.enabled { ROTATED } else { DISABLED });
            } else {
                self.plan_change(&mut plan, wanted, stored);
            }
        } else if self.services.directory.has_key(id).await? {
            plan.conclude(IdentityOutcome::Conflict, conflict("in another tenant"));
        } else if end == Some(KeyEnd::ByAdministrator) {
            plan.conclude(IdentityOutcome::Conflict, DELETED);
        } else if end == Some(KeyEnd::BySync) && !self.sync {
            plan.conclude(IdentityOutcome::Conflict, DELETED_BY_SYNC);
        } else if wanted.enabled {
            plan.report.outcome = IdentityOutcome::Created;
            plan.creates = Some(wanted);
        }
        Ok(plan)
    }

    /// Plans for a key that both the export and the tenant have.
    fn plan_change(&self, plan: &mut KeyPlan, wanted: WantedKey, stored: &AccessKeyInfo) {
        let has_same_secret = self.shared_keys.contains(&stored.access_key_id);
        let difference = if has_same_secret { wanted.difference(stored) } else { Some("with another secret") };
        if difference.is_none() && stored.enabled == wanted.enabled {
            plan.report.outcome = IdentityOutcome::Unchanged;
        } else if !self.may_change(stored) {
            let works_only_here = plan.report.disabled && has_same_secret && works(stored);
            let cause = if works_only_here { NOT_ALLOWED.to_owned() } else { conflict(difference.unwrap_or("and is disabled")) };
            plan.conclude(IdentityOutcome::Conflict, format!("{cause} {}", self.advice(stored, "replace it with a new key")));
        } else if difference.is_none() {
            plan.report.outcome = IdentityOutcome::Updated;
            plan.enables = Some(wanted.enabled);
        } else {
            plan.report.outcome = if wanted.enabled { IdentityOutcome::Updated } else { IdentityOutcome::Removed };
            plan.revokes = true;
            plan.creates = if wanted.enabled { Some(wanted) } else { None };
        }
    }
}
