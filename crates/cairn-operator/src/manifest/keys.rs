//! Reconciles the access keys of a manifest's users.
//!
//! A user has either a *fixed* key, which a Secret among the manifests supplies, or a generated key, which is stored in files.
//! The command may run on a machine that lacks those files, so missing files never cause a key to be replaced. A generated key is
//! written to its files before the store gets it. After a crash in between, the next run imports it.

use std::collections::BTreeSet;

use cairn_config::command::quoted;
use cairn_disk::Random;
use cairn_types::records::KeyIssuer;

use super::declared::Declared;
use super::key_files::KeyFiles;
use super::outcome::{Action, Change, Outcome};
use super::run::{Mode, Run};
use super::{Manifest, Stage};
use crate::credentials::users;
use crate::gateway::{Access, Credentials, Gateway, GatewayResult, Key, Permissions, Presence};
use crate::secrets::credentials_name;

/// Why a key of a user who is still in the manifest is deleted.
const OUTDATED: &str = "its permissions differ from the manifest's, or have ended";
const REPLACED: &str = "the Secret has another key";

/// Whom a key was issued for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Holder<'a> {
    pub bucket: &'a str,
    pub user: Option<&'a str>,
    is_fixed: bool,
}

/// Whom a manifest has issued the key for. In store format 5, a store administrator can forge that with a description, but the
/// keys in [`super::run::Tenant`] and [`Presence`] are genuine.
pub fn holder(key: &Key) -> Option<Holder<'_>> {
    let KeyIssuer::Manifest { bucket, user, is_fixed } = &key.issuer else { return None };
    Some(Holder { bucket, user: user.as_deref(), is_fixed: *is_fixed })
}

/// Whether the key is from a Secret, and is not being rotated out.
fn is_lasting_fixed(key: &Key) -> bool {
    !key.expires && holder(key).is_some_and(|holder| holder.is_fixed)
}

/// Ends a key at a start, and returns what is left of it. A fixed key is only disabled, because its deletion is final (K6), and a
/// gateway can start with an outdated or incomplete file.
pub async fn end(gateway: &Gateway, key: &Key, subject: &str, reason: &str, outcome: &mut Outcome) -> GatewayResult<Option<Key>> {
    let id = &key.access_key_id;
    if key.enabled {
        if !holder(key).is_some_and(|holder| holder.is_fixed) {
            gateway.revoke_key(id).await?;
            outcome.withdrawn.push(Change::new(Action::Delete, subject).because(format!("{id}: {reason}")));
            return Ok(None);
        }
        gateway.disable_key(id).await?;
        outcome.withdrawn.push(Change::new(Action::Update, subject).because(format!("{id}, disabled: {reason}")));
    }
    Ok(Some(Key { enabled: false, ..key.clone() }))
}

/// Generates a key whose ID and secret have the same lengths as those of AWS, which some clients insist on.
fn generate(random: &dyn Random) -> Credentials {
    let mut id = [0; 8];
    let mut secret = [0; 20];
    random.fill(&mut id);
    random.fill(&mut secret);
    Credentials { access_key_id: format!("CAIR{}", hex::encode_upper(id)), secret_access_key: hex::encode(secret) }
}

/// What a user needs.
#[derive(Debug, PartialEq, Eq)]
enum Need {
    /// The key of the Secret or the files is valid. `is_recorded` says whether the store has recorded it as declared (K6).
    Keep {
        is_recorded: bool,
    },
    /// A valid key exists, but the files do not have it.
    KeepWithoutFiles(String),
    /// An administrator has disabled this key, and a new one would undo that.
    KeepDisabled(String),
    /// The store gets the key of the Secret or the files.
    Import,
    /// The key of the Secret becomes read-only.
    Narrow,
    Generate,
    /// A manifest has declared this key before, and it was deleted, so it must not be created again (K6).
    RefuseDeleted,
    Refuse(&'static str),
}

/// One user, with the keys that were issued for them.
struct User<'a> {
    bucket: &'a str,
    name: Option<&'a str>,
    permissions: &'a Permissions,
    keys: Vec<&'a Key>,
}

impl User<'_> {
    /// The key's permissions on the bucket. A key has none after its expiry, or if the bucket was recreated.
    fn grant<'key>(&self, key: &'key Key) -> Option<&'key Permissions> {
        key.grant.as_ref().filter(|(bucket, _)| bucket == self.bucket).map(|(_, grant)| grant)
    }

    fn matches(&self, key: &Key) -> bool {
        self.grant(key) == Some(self.permissions)
    }

    fn has(&self, key: &Key) -> bool {
        self.keys.iter().any(|own| own.access_key_id == key.access_key_id)
    }

    /// A fixed key that works with other permissions than the spec's, or one that has ended and has no successor.
    fn differing_fixed(&self) -> Option<&Key> {
        let (valid, ended): (Vec<&Key>, Vec<&Key>) =
            self.keys.iter().copied().filter(|key| is_lasting_fixed(key)).partition(|key| self.grant(key).is_some());
        if valid.is_empty() { ended.first().copied() } else { valid.into_iter().find(|key| key.enabled && !self.matches(key)) }
    }

    /// Decides about the key in a Secret.
    fn with_fixed(&self, presence: &Presence) -> Need {
        let is_wider = |grant: &Permissions| grant.access > self.permissions.access && grant.prefix == self.permissions.prefix;
        match presence {
            Presence::New => Need::Import,
            Presence::Deleted => Need::RefuseDeleted,
            Presence::Foreign => Need::Refuse("a key with this ID has another secret or tenant. Choose another accessKeyID"),
            Presence::Present { key, .. } if holder(key).is_some_and(|of| of.bucket != self.bucket || of.user != self.name) => {
                Need::Refuse("it was issued for another user. Choose another accessKeyID")
            }
            Presence::Present { key, was_declared } if self.matches(key) => Need::Keep { is_recorded: *was_declared },
            Presence::Present { key, .. } if self.grant(key).is_some_and(is_wider) => Need::Narrow,
            Presence::Present { .. } => Need::Refuse(
                "the key has other permissions, has expired, or is for a deleted bucket. Choose another \
                 accessKeyID to replace it",
            ),
        }
    }

    /// Whether the key is enabled, matches the spec and has no expiry. A key with an expiry is being rotated out.
    fn is_current(&self, key: &Key) -> bool {
        key.enabled && !key.expires && self.matches(key)
    }

    /// Decides about a user without a Secret. `held` is the state of the key in the files.
    fn with_files(&self, held: Option<&Presence>) -> Need {
        if let Some(Presence::Present { key, was_declared }) = held
            && self.is_current(key)
        {
            return Need::Keep { is_recorded: *was_declared };
        }
        if let Some(current) = self.keys.iter().find(|key| self.is_current(key)) {
            return Need::KeepWithoutFiles(current.access_key_id.clone());
        }
        if let Some(disabled) = self.keys.iter().find(|key| !key.enabled) {
            return Need::KeepDisabled(disabled.access_key_id.clone());
        }
        match held {
            Some(Presence::New) => Need::Import,
            None | Some(Presence::Deleted) => Need::Generate,
            Some(Presence::Present { key, .. }) if self.has(key) => Need::Generate,
            _ => Need::Refuse("its files have a key that was not issued for this user. Move them away"),
        }
    }

    /// The keys that allow something else than the spec, and those that a fixed key replaces.
    fn obsolete(&self, has_fixed: bool) -> impl Iterator<Item = &Key> {
        self.keys.iter().copied().filter(move |key| {
            let is_replaced = has_fixed && !key.expires;
            key.enabled && (is_replaced || !self.matches(key))
        })
    }
}

/// Fails if a generated key cannot be provided with these files, or without any.
fn check_need(need: &Need, files: Option<&KeyFiles<'_>>, mode: Mode) -> Result<(), String> {
    match (need, files) {
        (Need::Refuse(cause), _) => Err((*cause).to_owned()),
        (Need::Generate, None) if mode != Mode::Preview => {
            Err("the new key needs a directory. Add --credentials-dir DIR".to_owned())
        }
        // One key in two stores would give the clients of each the data of both.
        (Need::Import, Some(files)) if files.has_other_endpoint()? => {
            Err(format!("{} has the key of another store. Choose another --credentials-dir", files.path.display()))
        }
        _ => Ok(()),
    }
}

fn describe(permissions: &Permissions) -> String {
    let access = if permissions.access == Access::Read { "read-only" } else { "read-write" };
    permissions.prefix.as_ref().map_or_else(|| access.to_owned(), |prefix| format!("{access} under {prefix:?}"))
}

/// The keys of one bucket in one run.
pub struct Keys<'a> {
    pub run: &'a Run<'a>,
    pub manifest: &'a Manifest,
    /// The keys that manifests have issued for a bucket of this name.
    pub issued: &'a [Key],
    /// The keys that a start may replace, as they were before it withdrew any.
    pub replaceable: &'a [Key],
    /// Whether this is a start, and the bucket has existed before it.
    pub only_withdraws: bool,
}

impl Keys<'_> {
    /// A failure for one user does not stop the others.
    pub async fn reconcile(&self, declared: &mut Declared<'_>, outcome: &mut Outcome) {
        let bucket = self.manifest.name.as_str();
        let wanted = users(&self.manifest.spec);
        let user_of = |key| holder(key).and_then(|holder| holder.user);
        let issued: BTreeSet<_> = self.issued.iter().map(user_of).collect();
        for name in wanted.keys().copied().chain(issued).collect::<BTreeSet<_>>() {
            let keys: Vec<&Key> = self.issued.iter().filter(|key| user_of(key) == name).collect();
            let subject = format!("key {}", credentials_name(bucket, name));
            let result = match wanted.get(&name) {
                Some(permissions) => {
                    let user = User { bucket, name, permissions, keys };
                    let provided = self.provide(&user, &subject, declared, outcome).await;
                    let checked = self.check_remaining(&user, &subject, outcome).await;
                    provided.and(checked)
                }
                None if self.manifest.leaves_keys_of(name) => Ok(()),
                None => self.revoke(keys, &subject, "the manifest does not have its user", outcome).await,
            };
            if let Err(cause) = result {
                outcome.error(&format!("{subject}: {cause}"));
            }
        }
    }

    async fn revoke(&self, keys: Vec<&Key>, subject: &str, reason: &str, outcome: &mut Outcome) -> Result<(), String> {
        // A key that a Secret names is not deleted. Any problem with it is reported for that Secret's user.
        let unnamed = keys.into_iter().filter(|key| !self.run.fixed_ids.contains(key.access_key_id.as_str()));
        for Key { access_key_id: id, .. } in unnamed {
            match self.run.mode {
                Mode::Preview => {}
                Mode::Apply => self.run.gateway.revoke_key(id).await.map_err(|error| error.to_string())?,
                Mode::Start => {
                    let apply = self.manifest.apply_command();
                    outcome.note(&format!("{subject}: {id} still exists, although {reason}. {apply} deletes it"));
                    continue;
                }
            }
            outcome.changes.push(Change::new(Action::Delete, subject).because(format!("{id}: {reason}")));
        }
        Ok(())
    }

    /// Whether a start would widen the bucket's access with a new key for this user (K7). It would not if the key succeeds one
    /// that allowed at least as much. A generated key does not succeed one that an administrator has set to expire.
    fn would_widen(&self, user: &User<'_>) -> bool {
        let is_fixed = self.manifest.fixed_key(user.name).is_some();
        let is_predecessor = |key: &Key| {
            let is_own = holder(key).is_some_and(|holder| holder.user == user.name);
            let covers = user.grant(key).is_some_and(|grant| grant.covers(user.permissions));
            is_own && covers && key.enabled && (is_fixed || !key.expires)
        };
        self.only_withdraws && !self.replaceable.iter().any(is_predecessor)
    }

    /// Whether this is a start that may still withdraw.
    fn withdraws(&self) -> bool {
        self.run.mode == Mode::Start && self.manifest.stage == Stage::Fresh
    }

    /// Ends the keys that the key of a Secret replaces. A gateway with an outdated Secret, whose key is disabled or expires, must
    /// not end that key's successor.
    async fn end_replaced(&self, user: &User<'_>, id: &str, subject: &str, outcome: &mut Outcome) -> Result<(), String> {
        if user.keys.iter().any(|key| key.access_key_id == id && !user.is_current(key)) {
            return Ok(());
        }
        for key in user.keys.iter().filter(|key| key.access_key_id != id && !key.expires) {
            end(self.run.gateway, key, subject, REPLACED, outcome).await.map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    async fn presence(&self, key: &Credentials) -> Result<Presence, String> {
        self.run.gateway.presence(&self.manifest.tenant, key).await.map_err(|error| error.to_string())
    }

    async fn declare(&self, user: &User<'_>, key: &Credentials) -> Result<(), String> {
        let Manifest { tenant, name: bucket, .. } = self.manifest;
        let is_fixed = self.manifest.fixed_key(user.name).is_some();
        let issuer = KeyIssuer::Manifest { bucket: user.bucket.to_owned(), user: user.name.map(str::to_owned), is_fixed };
        self.run.gateway.declare_key(tenant, bucket, user.permissions, issuer, key).await.map_err(|error| error.to_string())
    }

    /// Fails with `cause`. A starting gateway only reports the cause as skipped, because an administrator must decide what to do.
    fn refuse(&self, subject: &str, cause: String, outcome: &mut Outcome) -> Result<(), String> {
        if self.run.mode != Mode::Start {
            return Err(cause);
        }
        outcome.skip(&format!("{subject}: {cause}"));
        Ok(())
    }

    /// Handles the keys that are not deleted although they are not current: a disabled key can be enabled again, and a key with
    /// an expiry works until then.
    async fn check_remaining(&self, user: &User<'_>, subject: &str, outcome: &mut Outcome) -> Result<(), String> {
        let current = user.keys.iter().filter(|key| user.is_current(key));
        let current: Vec<_> = current.map(|key| key.access_key_id.as_str()).collect();
        // Simultaneous runs with separate directories each issue one, and either may be in use.
        if current.len() > 1 && self.manifest.fixed_key(user.name).is_none() {
            let advice = "Delete all but one with `cairn admin key delete ID`";
            outcome.report_undeclared(&format!("{subject}: the user has several keys: {}. {advice}", current.join(", ")));
        }
        let mut result = Ok(());
        for key in user.keys.iter().filter(|key| !self.run.fixed_ids.contains(key.access_key_id.as_str())) {
            let Some(grant) = user.grant(key) else { continue };
            let id = &key.access_key_id;
            let delete = format!("`cairn admin key delete {}`", quoted(&key.access_key_id));
            if !key.enabled && !user.permissions.covers_prefix(grant) {
                let cause = format!("{id} is disabled, but would allow more than the manifest if it were enabled. Run {delete}");
                let refused = self.refuse(subject, cause, outcome);
                result = result.and(refused);
            } else if !key.enabled && grant.access > user.permissions.access {
                self.narrow_disabled(id, user, subject, outcome).await?;
            } else if key.enabled && key.expires && user.matches(key) {
                outcome
                    .report_undeclared(&format!("{subject}: the previous key {id} works until it expires. {delete} ends it now"));
            }
        }
        result
    }

    /// Makes a disabled key read-only. A start has done so when it withdrew.
    async fn narrow_disabled(&self, id: &str, user: &User<'_>, subject: &str, outcome: &mut Outcome) -> Result<(), String> {
        match self.run.mode {
            Mode::Preview => {}
            Mode::Apply => self.narrow(id, user).await?,
            Mode::Start => return Ok(()),
        }
        outcome.changes.push(Change::new(Action::Update, subject).because(format!("{id}, read-only and still disabled")));
        Ok(())
    }

    async fn narrow(&self, id: &str, user: &User<'_>) -> Result<(), String> {
        self.run.gateway.narrow_key(id, &self.manifest.name, user.permissions).await.map_err(|error| error.to_string())
    }

    async fn provide(
        &self,
        user: &User<'_>,
        subject: &str,
        declared: &mut Declared<'_>,
        outcome: &mut Outcome,
    ) -> Result<(), String> {
        if let Some(fixed) = self.manifest.fixed_key(user.name) {
            let provided = self.provide_fixed(user, fixed, subject, outcome).await;
            let is_in_store = provided == Ok(true);
            if is_in_store {
                declared.add_holder(user.name);
            }
            if is_in_store && self.withdraws() {
                return Ok(());
            }
            let reason = if is_in_store { REPLACED } else { OUTDATED };
            self.revoke(user.obsolete(is_in_store).collect(), subject, reason, outcome).await?;
            return provided.map(drop);
        }
        // The user has a fixed key in the store, but no Secret in this run. Keep the key: its Secret is probably in a file that
        // this run lacks, and a deletion would be final (K6).
        if user.keys.iter().copied().any(is_lasting_fixed) {
            let others: Vec<_> = user.obsolete(false).filter(|key| !is_lasting_fixed(key)).collect();
            self.revoke(others, subject, OUTDATED, outcome).await?;
            let Some(key) = user.differing_fixed() else { return Ok(()) };
            let cause = "has other permissions than the manifest. Add its Secret, or delete it to get a generated key";
            return self.refuse(subject, format!("the fixed key {} {cause}", key.access_key_id), outcome);
        }
        if !self.manifest.generates_key(user.name) {
            return Ok(());
        }
        self.provide_generated(user, subject, declared, outcome).await
    }

    /// Returns whether the store has the key afterwards.
    async fn provide_fixed(
        &self,
        user: &User<'_>,
        key: &Credentials,
        subject: &str,
        outcome: &mut Outcome,
    ) -> Result<bool, String> {
        let id = &key.access_key_id;
        let presence = self.presence(key).await?;
        if let Presence::Present { key, .. } = &presence {
            if !key.enabled {
                let text =
                    format!("{subject}: {id} is disabled, and stays so until you run `cairn admin key enable {}`", quoted(id));
                // A start with another version of the file may have disabled it.
                if self.run.mode == Mode::Start { outcome.skip(&text) } else { outcome.note(&text) }
            }
            if holder(key).is_none() {
                outcome
                    .note(&format!("{subject}: no manifest has issued {id}, so it stays when its user or its Secret is removed"));
            }
        }
        let apply = self.manifest.apply_command();
        // The previous key ends first. If both worked, a gateway with the previous Secret could end the new one.
        if self.withdraws()
            && (presence == Presence::New || matches!(user.with_fixed(&presence), Need::Keep { .. } | Need::Narrow))
        {
            self.end_replaced(user, id, subject, outcome).await?;
        }
        if presence == Presence::New && self.would_widen(user) {
            outcome.skip(&format!("{subject}: {id} would widen the bucket's access, which a start never does. Run {apply}"));
            return Ok(false);
        }
        // A key's secret cannot change, but the earlier secret must not outlive its declaration.
        if presence == Presence::Foreign
            && self.withdraws()
            && let Some(old) = user.keys.iter().find(|old| old.access_key_id == *id)
        {
            end(self.run.gateway, old, subject, REPLACED, outcome).await.map_err(|error| error.to_string())?;
        }
        // A refused key is recorded too, or its deletion would let the next run import it.
        if self.run.mode != Mode::Preview && matches!(presence, Presence::New | Presence::Present { was_declared: false, .. }) {
            self.declare(user, key).await?;
        }
        let change = |action: Action| Change::new(action, subject).because(format!("{id}, {}", describe(user.permissions)));
        let refusal = match user.with_fixed(&presence) {
            Need::Narrow if self.withdraws() => {
                self.narrow(id, user).await?;
                outcome.withdrawn.push(change(Action::Update));
                return Ok(true);
            }
            Need::Narrow if self.run.mode == Mode::Start => "it can write, although its user is read-only",
            Need::RefuseDeleted => {
                "it was deleted, or its creation has failed. A manifest never creates a key again, so choose another accessKeyID"
            }
            Need::Refuse(cause) => cause,
            Need::Narrow => {
                if self.run.mode == Mode::Apply {
                    self.narrow(id, user).await?;
                }
                outcome.changes.push(change(Action::Update));
                return Ok(true);
            }
            Need::Import => {
                outcome.changes.push(change(Action::Create));
                return Ok(true);
            }
            _ => return Ok(true),
        };
        let advice = if self.only_withdraws { format!(". Then run {apply}") } else { String::new() };
        self.refuse(subject, format!("{id}: {refusal}{advice}"), outcome).map(|()| false)
    }

    async fn provide_generated(
        &self,
        user: &User<'_>,
        subject: &str,
        declared: &mut Declared<'_>,
        outcome: &mut Outcome,
    ) -> Result<(), String> {
        let mode = self.run.mode;
        let files = self.run.directory.map(|directory| KeyFiles::new(directory, self.manifest, user.name, &self.run.endpoint));
        let held = match &files {
            Some(files) => files.key()?,
            None => None,
        };
        let presence = match &held {
            Some(key) => Some(self.presence(key).await?),
            None => None,
        };
        let need = user.with_files(presence.as_ref());
        check_need(&need, files.as_ref(), mode)?;
        // Obsolete keys are revoked first, because they may allow more than the manifest.
        self.revoke(user.obsolete(false).collect(), subject, OUTDATED, outcome).await?;
        // The store vouches for a key that was issued for this user. Any other key is only as trustworthy as its files.
        let is_issued = matches!(&presence, Some(Presence::Present { key, .. }) if user.has(key));
        let uses_held_key = matches!(need, Need::Keep { .. } | Need::Import);
        if uses_held_key
            && !is_issued
            && let Some(files) = &files
            && let Some(held) = &held
        {
            files.check_private(held)?;
        }
        if presence == Some(Presence::Deleted) {
            declared.add_holder(user.name);
        }
        if let Need::KeepWithoutFiles(id) = &need {
            if let Some(files) = files {
                let advice = format!("To get a new one, run `cairn admin key delete {}` first", quoted(id));
                outcome.note(&format!("{subject}: {} does not have the key {id}. {advice}", files.path.display()));
            }
            return Ok(());
        }
        if let Need::KeepDisabled(id) = &need {
            outcome.note(&format!("{subject}: {id} is disabled, so the user gets no other key"));
            return Ok(());
        }
        let revives = need == Need::Generate && mode == Mode::Start && !self.only_withdraws && declared.had_key(user.name);
        if revives || (matches!(need, Need::Generate | Need::Import) && self.would_widen(user)) {
            let cause = "the user has no key with these permissions, and a start never widens a bucket's access";
            outcome.skip(&format!("{subject}: {cause}. {} issues one", self.manifest.apply_command()));
            return Ok(());
        }

        let key = match held {
            Some(held) if uses_held_key => held,
            _ => generate(&*self.run.random),
        };
        if mode != Mode::Preview
            && let Some(files) = &files
        {
            files.write(&key)?;
            if need != (Need::Keep { is_recorded: true }) {
                self.declare(user, &key).await?;
            }
            declared.add_holder(user.name);
        }
        if !matches!(need, Need::Keep { .. }) {
            let place = files.map_or_default(|files| format!(", in {}", files.path.display()));
            outcome.changes.push(Change::new(Action::Create, subject).because(describe(user.permissions) + &place));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WRITE: Permissions = Permissions { access: Access::Write, prefix: None };
    const READ: Permissions = Permissions { access: Access::Read, prefix: None };

    fn key(id: &str, permissions: Permissions) -> Key {
        let grant = Some(("photos".to_owned(), permissions));
        let issuer = KeyIssuer::Manifest { bucket: "photos".to_owned(), user: None, is_fixed: false };
        Key { access_key_id: id.to_owned(), issuer, enabled: true, expires: false, grant }
    }

    fn present(key: &Key) -> Presence {
        Presence::Present { key: key.clone(), was_declared: true }
    }

    #[test]
    fn missing_files_replace_and_revoke_nothing() {
        let valid = key("valid", WRITE);
        let user = User { bucket: "photos", name: None, permissions: &WRITE, keys: vec![&valid] };
        for held in [None, Some(Presence::Deleted), Some(Presence::New), Some(Presence::Foreign)] {
            assert_eq!(user.with_files(held.as_ref()), Need::KeepWithoutFiles("valid".to_owned()));
        }
        assert_eq!(user.obsolete(false).count(), 0);
    }

    /// K6.
    #[test]
    fn a_deleted_or_disabled_key_does_not_return() {
        let user = User { bucket: "photos", name: None, permissions: &WRITE, keys: Vec::new() };
        assert_eq!(user.with_fixed(&Presence::Deleted), Need::RefuseDeleted);
        assert_eq!(user.with_files(Some(&Presence::Deleted)), Need::Generate);
        let disabled = Key { enabled: false, ..key("off", READ) };
        let user = User { keys: vec![&disabled], ..user };
        assert_eq!(user.with_files(Some(&present(&disabled))), Need::KeepDisabled("off".to_owned()));
        assert_eq!(user.obsolete(false).count(), 0, "without it, the next run would issue a key");
    }

    #[test]
    fn a_fixed_key_only_loses_access() {
        let need = |permissions, found: Permissions| {
            User { bucket: "photos", name: None, permissions, keys: Vec::new() }.with_fixed(&present(&key("a", found)))
        };
        assert_eq!(need(&READ, WRITE), Need::Narrow);
        assert!(matches!(need(&WRITE, READ), Need::Refuse(_)));
        assert!(matches!(need(&READ, Permissions { prefix: Some("a/".to_owned()), ..WRITE }), Need::Refuse(_)));
    }

    #[test]
    fn a_key_with_an_expiry_gets_a_successor_and_keeps_working() {
        let old = Key { expires: true, ..key("old", WRITE) };
        let user = User { bucket: "photos", name: None, permissions: &WRITE, keys: vec![&old] };
        assert_eq!(user.with_files(Some(&present(&old))), Need::Generate);
        assert_eq!(user.obsolete(true).count(), 0);
    }
}
