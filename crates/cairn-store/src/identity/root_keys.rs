//! The root key in a gateway's configuration (K8, ADR 111).
//!
//! Only a value that the store has not seen before changes anything. It becomes a root key, and the keys that it replaces are
//! disabled. A gateway that starts with an earlier value therefore neither revives that key nor ends its successor.

use std::collections::BTreeSet;

use cairn_catalog::{KeySource, ListAfter, Pages, UpdateAccessKey, notes};
use cairn_types::records::{Access, AccessKeyRecord, Grant, GrantScope, KeyDetails, RootKeysRecord, TenantName};
use cairn_types::sentences::{self, ROOT};
use cairn_types::{AccountId, TenantId, WallTime};
use sha2::{Digest, Sha256};

use super::administration::{AdministrationError, AdministrationResult, Credentials, NewAccessKey};
use super::entities::Refusal;
use crate::Store;
use crate::api::{Author, StoreError, retry_on_conflict};
use crate::batches::SCAN_PAGE;
use crate::secrets::SecretError;

/// The grant that makes a key a root key.
const ROOT_GRANT: Grant = Grant { scope: GrantScope::Store, access: Access::Administer };
/// The limits that keep the record within the size of a setting. The oldest entries are dropped first. A replaced key needs no
/// entry to stay disabled or deleted.
const IDS_MAX: usize = 80;
const SECRETS_MAX: usize = 1000;

/// Where a gateway has its root key from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RootKeySource {
    /// The environment. Such a key replaces all earlier ones.
    Variables,
    /// The data directory. Such a key replaces only those of a data directory, because missing variables are no replacement.
    File,
    /// The gateway has found no key, and has generated one. It replaces none.
    Substitute,
}

/// The root key with which a gateway starts.
#[derive(Debug, Clone, Copy)]
pub struct ConfiguredRootKey<'a> {
    /// Its ID and its secret.
    pub credentials: &'a Credentials,
    /// Where it is from.
    pub source: RootKeySource,
    /// Whether this gateway has last run a release that recorded nothing. It may have had this value for a long time.
    pub follows_older_release: bool,
    /// The wall time.
    pub now: WallTime,
}

/// Why a configured root key does not work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RootKeyProblem {
    /// The store has no key with its ID.
    Missing,
    /// The key with its ID is not a root key.
    NotRoot,
    /// The key with its ID has another secret.
    OtherSecret,
    /// It was disabled, or replaced.
    Disabled,
    /// It has expired.
    Expired,
}

/// What a configured root key has ended.
#[derive(Debug, Default)]
pub struct ReplacedRootKeys {
    /// The IDs of the keys that it has disabled.
    pub disabled: Vec<String>,
    /// Whether it has replaced the secret of its own ID.
    pub has_new_secret: bool,
}

/// What a start has found out about its value.
enum Novelty {
    NewId,
    NewSecret,
    Known,
    /// It is not the secret of its key, and must never become that.
    IgnoredSecret,
}

/// The record as a start has read it.
struct History {
    record: RootKeysRecord,
    /// Whether the store has the record. Otherwise `record` has what older releases have left.
    is_stored: bool,
}

fn knows(record: &RootKeysRecord, id: &str) -> bool {
    [&record.of_variables, &record.of_files, &record.inherited, &record.earlier].into_iter().flatten().any(|known| known == id)
}

/// Appends an entry that the list lacks.
fn remember<T: PartialEq>(list: &mut Vec<T>, entry: T, length_max: usize) {
    if !list.contains(&entry) {
        list.push(entry);
        list.drain(..list.len().saturating_sub(length_max));
    }
}

/// Records that the key `id` is in use, and that it has replaced others.
fn promote(record: &mut RootKeysRecord, id: &str, source: RootKeySource, replaced: &[String]) {
    let is_variable = source == RootKeySource::Variables || record.of_variables.iter().any(|known| known == id);
    record.earlier.retain(|known| known != id);
    record.inherited.retain(|known| known != id && !replaced.contains(known));
    record.of_variables.retain(|known| !replaced.contains(known));
    record.of_files.retain(|known| !replaced.contains(known) && (known != id || !is_variable));
    for old in replaced {
        remember(&mut record.earlier, old.clone(), IDS_MAX);
    }
    remember(if is_variable { &mut record.of_variables } else { &mut record.of_files }, id.to_owned(), IDS_MAX);
}

fn fingerprint(id: &str, secret: &[u8]) -> [u8; 16] {
    let hash = Sha256::new().chain_update("cairn retired root secret\n").chain_update(id).chain_update("\n").chain_update(secret);
    let mut start = [0; 16];
    start.copy_from_slice(&hash.finalize()[..16]);
    start
}

fn is_root(key: &AccessKeyRecord) -> bool {
    key.grants.contains(&ROOT_GRANT)
}

impl Store {
    /// Whether the store has never had a root key.
    pub async fn awaits_root_key(&self) -> AdministrationResult<bool> {
        Ok(match self.current_setting::<RootKeysRecord>(RootKeysRecord::NAME_OF_SETTING).await? {
            Some(record) => record == RootKeysRecord::default() && self.keys_where(is_root).await?.is_empty(),
            None => self.tenant(TenantId::DEFAULT).await?.is_none(),
        })
    }

    /// Sets up a new store: the default tenant, an account of this name, and a root key. It changes no existing key.
    pub async fn ensure_root(
        &self,
        tenant: &TenantName,
        account: &str,
        credentials: &Credentials,
    ) -> AdministrationResult<AccountId> {
        if self.tenant(TenantId::DEFAULT).await?.is_none() {
            // Without the record, a start after a crash would take this store for one whose root key was deleted.
            self.update_root_keys(&RootKeysRecord::default(), |_| {}).await?;
            match self.create_tenant(Author::SETUP, tenant.clone(), None).await {
                Ok(_) | Err(AdministrationError::Refused(Refusal::Exists, _)) => {}
                Err(error) => return Err(error),
            }
        }
        match self.stored_key(&credentials.access_key_id).await? {
            Some(found) => Ok(found.record.account),
            None => self.create_root_key(account, credentials).await,
        }
    }

    async fn create_root_key(&self, account: &str, credentials: &Credentials) -> AdministrationResult<AccountId> {
        let account = self.find_or_create_account(Author::SETUP, TenantId::DEFAULT, account).await?.id;
        let details = KeyDetails::default();
        let key = NewAccessKey { account, grants: vec![ROOT_GRANT], expires: None, description: ROOT.to_owned(), details };
        self.import_access_key(Author::SETUP, key, credentials).await?;
        Ok(account)
    }

    /// Applies a gateway's configuration. After a crash, a repetition completes the change.
    /// Errors: [`Refusal::Invalid`] if an embedded store has another kind of key under this ID.
    pub async fn configure_root_key(&self, key: ConfiguredRootKey<'_>) -> AdministrationResult<ReplacedRootKeys> {
        let ConfiguredRootKey { credentials, source, now, .. } = key;
        let id = credentials.access_key_id.as_str();
        let (novelty, history) = retry_on_conflict(|| self.register_root_key(key)).await?;
        let works = self.root_key_problem(credentials, now).await?.is_none();
        let has_new_secret = matches!(novelty, Novelty::NewSecret);
        let is_new = has_new_secret || matches!(novelty, Novelty::NewId);
        // The only gateway of an embedded store cannot be a straggler, so its variables always name the current key.
        let is_current = is_new || (source == RootKeySource::Variables && !self.core.catalog.is_shared());
        let mut replaced = Vec::new();
        if works && is_current && history.is_stored && !key.follows_older_release && source != RootKeySource::Substitute {
            replaced.extend(history.record.of_files.iter().cloned());
            if source == RootKeySource::Variables {
                replaced.extend(history.record.of_variables.iter().cloned());
                // Clients may have used these keys since before the upgrade, so only a change of the variables ends them.
                if is_new {
                    replaced.extend(history.record.inherited.iter().cloned());
                }
            }
            replaced.retain(|old| old != id);
        }
        let mut disabled = Vec::new();
        for old in &replaced {
            if self.stored_key(old).await?.is_some_and(|found| is_root(&found.record) && found.record.enabled) {
                match self
                    .set_key_state(Author::SETUP, UpdateAccessKey { enabled: Some(false), ..UpdateAccessKey::of(old) })
                    .await
                {
                    Ok(_) => disabled.push(old.clone()),
                    Err(AdministrationError::Refused(Refusal::Missing, _)) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        let record = |record: &mut RootKeysRecord| {
            if works {
                promote(record, id, source, &replaced);
            } else if !knows(record, id) {
                remember(&mut record.earlier, id.to_owned(), IDS_MAX);
            }
            if matches!(novelty, Novelty::IgnoredSecret) {
                remember(&mut record.retired_secrets, fingerprint(id, credentials.secret.expose()), SECRETS_MAX);
            }
        };
        // A gateway that can only read the catalog still serves.
        if let Err(error) = self.update_root_keys(&history.record, record).await {
            tracing::warn!(%error, "cannot record the root key; the next start tries again");
        }
        Ok(ReplacedRootKeys { disabled, has_new_secret })
    }

    /// Starts the record at the first start of a gateway without a root key, so that a key that it gets later counts as new.
    pub async fn record_earlier_root_keys(&self) -> AdministrationResult<()> {
        self.update_root_keys(&self.root_key_history().await?.record, |_| {}).await
    }

    /// Stores the configured key or secret if it is new. Returns `None` if another gateway has changed the key meanwhile.
    async fn register_root_key(&self, key: ConfiguredRootKey<'_>) -> AdministrationResult<Option<(Novelty, History)>> {
        let credentials = key.credentials;
        let id = credentials.access_key_id.as_str();
        // The key is read first. A secret is retired before it is replaced, so the history then has every secret that it has
        // lost.
        let found = self.stored_key(id).await?;
        let history = self.root_key_history().await?;
        let only_records = !history.is_stored || key.follows_older_release;
        let is_shared = self.core.catalog.is_shared();
        let is_known = knows(&history.record, id);
        let Some(found) = found else {
            // An older release has left no record of a deletion. An embedded store of 0.6.0 or later has noted each configured
            // key, however, so a key that it has not noted is new.
            let noted = self.noted_root_keys().await?;
            let is_new = !is_known && noted.map_or(!only_records, |ids| !ids.contains(id) && (!only_records || !is_shared));
            if !is_new && credentials.source != KeySource::Generated {
                return Ok(Some((Novelty::Known, history)));
            }
            return match self.create_root_key(ROOT, credentials).await {
                Ok(_) => Ok(Some((Novelty::NewId, history))),
                Err(AdministrationError::Refused(Refusal::InUse, _)) => Ok(Some((Novelty::Known, history))),
                Err(AdministrationError::Refused(Refusal::Exists, _)) => Ok(None),
                Err(error) => Err(error),
            };
        };
        if !is_root(&found.record) {
            let refusal = Refusal::Invalid.because("the root key's id belongs to an existing key that is not a root key");
            return if is_shared { Ok(Some((Novelty::Known, history))) } else { Err(refusal) };
        }
        let is_retired = history.record.retired_secrets.contains(&fingerprint(id, credentials.secret.expose()));
        let novelty = match self.settings.key_ring().open(&found.record.sealed_secret, id) {
            Ok(secret) if secret.as_slice() == credentials.secret.expose() => {
                return Ok(Some((if is_known { Novelty::Known } else { Novelty::NewId }, history)));
            }
            _ if is_retired => return Ok(Some((Novelty::Known, history))),
            // Older releases have ignored another secret in a clustered store, so this one may be stale.
            Ok(_) if only_records && is_shared => return Ok(Some((Novelty::IgnoredSecret, history))),
            // The next start applies it.
            Ok(_) if only_records => return Ok(Some((Novelty::Known, history))),
            Ok(secret) => {
                let old = fingerprint(id, secret.as_slice());
                self.update_root_keys(&history.record, |record| remember(&mut record.retired_secrets, old, SECRETS_MAX)).await?;
                Novelty::NewSecret
            }
            // Other gateways may have the master key that this one lacks.
            Err(SecretError::UnknownKey(_)) if is_shared => return Ok(Some((Novelty::Known, history))),
            // The secret's master key is lost, so the configured secret takes its place.
            Err(SecretError::UnknownKey(_)) => Novelty::Known,
            Err(error) => return Err(error.into()),
        };
        // Two IDs can take turns. The secret that was replaced does not return with its ID.
        let was_replaced = history.record.earlier.iter().any(|earlier| earlier == id);
        let enabled = if was_replaced && matches!(novelty, Novelty::NewSecret) { Some(true) } else { None };
        let request = UpdateAccessKey { enabled, ..UpdateAccessKey::derived_from(&found) };
        match self.replace_secret(request, credentials).await {
            Ok(()) => Ok(Some((novelty, history))),
            Err(
                AdministrationError::Store(StoreError::PreconditionFailed) | AdministrationError::Refused(Refusal::Missing, _),
            ) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Makes `change` together with the new secret. An expiry stays in effect.
    async fn replace_secret(&self, change: UpdateAccessKey, credentials: &Credentials) -> AdministrationResult<()> {
        let id = &credentials.access_key_id;
        let _guard = self.changing_secrets.lock().await;
        self.end_sessions_of_key(id).await?;
        let request = UpdateAccessKey { sealed_secret: Some(self.seal(credentials).await?), ..change };
        self.change_key(Author::SETUP, id, |catalog| catalog.update_access_key(request.clone())).await.map(drop)
    }

    async fn root_key_history(&self) -> AdministrationResult<History> {
        if let Some(record) = self.current_setting(RootKeysRecord::NAME_OF_SETTING).await? {
            return Ok(History { record, is_stored: true });
        }
        let mut ids = self.noted_root_keys().await?.unwrap_or_default();
        ids.extend(self.keys_where(|key| is_root(key) && sentences::is_registered_root(key)).await?);
        let mut record = RootKeysRecord::default();
        for id in ids {
            remember(&mut record.inherited, id, IDS_MAX);
        }
        Ok(History { record, is_stored: false })
    }

    /// The IDs that releases 0.6.0 and 0.7.0 have noted.
    async fn noted_root_keys(&self) -> AdministrationResult<Option<BTreeSet<String>>> {
        Ok(self.core.query(|catalog| notes::CONFIGURED_ROOT_KEYS.load(catalog)).await?.1)
    }

    /// Changes the record, which starts as `initial`.
    async fn update_root_keys(&self, initial: &RootKeysRecord, change: impl Fn(&mut RootKeysRecord)) -> AdministrationResult<()> {
        let derive = |old: Option<RootKeysRecord>| {
            let mut record = old.unwrap_or_else(|| initial.clone());
            change(&mut record);
            AdministrationResult::Ok(Some(record))
        };
        self.update_setting(Author::SETUP, RootKeysRecord::NAME_OF_SETTING, derive).await.map(drop)
    }

    pub(super) async fn keys_where(&self, is_wanted: impl Fn(&AccessKeyRecord) -> bool) -> AdministrationResult<Vec<String>> {
        let list = |after: Option<String>| {
            self.core.query(move |catalog| catalog.scan_access_keys(ListAfter { after: after.clone(), limit: SCAN_PAGE }))
        };
        let mut ids = Vec::new();
        let mut pages = Pages::new(|(id, _): &(String, AccessKeyRecord)| id.clone(), list);
        while let Some(keys) = pages.next_page().await? {
            ids.extend(keys.into_iter().filter(|(_, key)| is_wanted(key)).map(|(id, _)| id));
        }
        Ok(ids)
    }

    /// Why these credentials do not work as a root key, if they do not.
    pub async fn root_key_problem(&self, key: &Credentials, now: WallTime) -> AdministrationResult<Option<RootKeyProblem>> {
        match self.stored_key(&key.access_key_id).await? {
            None => Ok(Some(RootKeyProblem::Missing)),
            Some(found) if is_root(&found.record) && !self.has_secret(&found, key) => Ok(Some(RootKeyProblem::OtherSecret)),
            Some(found) => self.problem_of(&found.record, now).await,
        }
    }

    async fn problem_of(&self, key: &AccessKeyRecord, now: WallTime) -> AdministrationResult<Option<RootKeyProblem>> {
        let has_expired = match key.expires {
            Some(end) => end <= self.core.catalog.time().await?,
            None => false,
        };
        Ok(if !is_root(key) {
            Some(RootKeyProblem::NotRoot)
        } else if !key.enabled {
            Some(RootKeyProblem::Disabled)
        } else if has_expired || key.details.expires_wall.is_some_and(|end| end <= now) {
            Some(RootKeyProblem::Expired)
        } else {
            None
        })
    }

    /// The IDs of the root keys of earlier configurations that still work: an older release has replaced them, or an
    /// administrator has enabled them again.
    pub async fn earlier_root_keys(&self, now: WallTime) -> AdministrationResult<Vec<String>> {
        let mut working = Vec::new();
        let RootKeysRecord { inherited, earlier, .. } = self.root_key_history().await?.record;
        for id in inherited.into_iter().chain(earlier) {
            if let Some(found) = self.stored_key(&id).await?
                && self.problem_of(&found.record, now).await?.is_none()
            {
                working.push(id);
            }
        }
        Ok(working)
    }

    /// Whether these credentials match an enabled root key.
    pub async fn is_root_key(&self, credentials: &Credentials) -> AdministrationResult<bool> {
        let found = self.stored_key(&credentials.access_key_id).await?;
        Ok(found.is_some_and(|found| self.has_secret(&found, credentials) && found.record.enabled && is_root(&found.record)))
    }
}
