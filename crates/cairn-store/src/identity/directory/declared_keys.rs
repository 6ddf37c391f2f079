//! The access keys that manifests and setup scripts declare (K6).
//!
//! The record of a manifest's ID shows which keys a manifest has issued. It also stands for the deletions by releases before
//! 0.8.0, of which the catalog has no record.

use cairn_types::TenantId;
use cairn_types::records::{DeclaredKeyRecord, ScriptedKeyRecord};
use sha2::{Digest, Sha256};

use super::{Actor, Directory, KeyRequest, Reach};
use crate::administration::{AccessKeyInfo, AdministrationError, AdministrationResult, Credentials, deleted_key};
use crate::api::{Author, SettingCondition, StoreError, StoreSettings as _, unless_conflict};
use crate::entities::Refusal;

/// What the store knows of the credentials in a manifest.
#[derive(Debug, Clone)]
pub struct DeclaredKey {
    /// The key with their ID.
    pub key: Option<AccessKeyInfo>,
    /// Whether that key has their secret.
    pub has_secret: bool,
    /// Whether a manifest has declared the ID before, or a deleted key had it.
    pub was_declared: bool,
    /// Whether the key already existed at that time.
    pub was_adopted: bool,
}

impl Directory {
    /// Compares credentials with the store.
    pub async fn declared_key(&self, credentials: &Credentials) -> AdministrationResult<DeclaredKey> {
        let id = &credentials.access_key_id;
        let record = self.store.current_setting::<DeclaredKeyRecord>(id).await?;
        let key = self.store.access_key_info(id).await?;
        let has_secret = self.has_credentials(credentials).await?;
        let is_deleted = key.is_none() && record.is_none() && self.key_end(id).await?.is_some();
        Ok(DeclaredKey {
            key,
            has_secret,
            was_declared: is_deleted || record.is_some(),
            was_adopted: is_deleted || record == Some(DeclaredKeyRecord::ADOPTED),
        })
    }

    /// Those of these access key IDs that a manifest has declared before their key existed.
    pub async fn issued_keys(&self, ids: &[String]) -> AdministrationResult<Vec<String>> {
        let records = self.store.named_settings::<DeclaredKeyRecord>(ids).await?;
        let issued =
            ids.iter().zip(records).filter(|(_, record)| record.is_some_and(|found| found != DeclaredKeyRecord::ADOPTED));
        Ok(issued.map(|(id, _)| id.clone()).collect())
    }

    /// Records the ID of the request's credentials, and imports them unless the store has them. It refuses a recorded ID whose
    /// key is gone. An existing key stays as it is.
    pub async fn declare_key(&self, author: &Author, request: KeyRequest, actor: &Actor) -> AdministrationResult<()> {
        let Some(credentials) = &request.credentials else {
            return Err(Refusal::Invalid.because("a declared key needs credentials"));
        };
        let id = credentials.access_key_id.clone();
        let found = self.declared_key(credentials).await?;
        if found.key.is_some() && !found.has_secret {
            return Err(Refusal::Exists.because(format!("the key {id} exists with another secret. Nothing was changed.")));
        }
        // The record is written before the key is created, so the key cannot be revoked while it has no record. Only the request
        // that writes the record may create the key.
        let record = if found.has_secret { DeclaredKeyRecord::ADOPTED } else { DeclaredKeyRecord { since: self.wall_time() } };
        let is_first = !found.was_declared
            && unless_conflict(self.store.put_setting(author, &id, &record, SettingCondition::Absent).await)?.is_some();
        if found.has_secret {
            return Ok(());
        }
        if !is_first {
            return Err(deleted_key(&id));
        }
        let Err(error) = self.create_key(author, request, actor).await else { return Ok(()) };
        // No key was created, so the record is deleted. Keeping it would make a later attempt fail.
        if changed_nothing(&error) {
            self.store.delete_setting::<DeclaredKeyRecord>(author, &id, SettingCondition::None).await?;
        }
        Err(error)
    }

    /// Whether a request that creates a key only if it is missing has created or found one with this description before.
    pub async fn script_has_had_key(&self, tenant: TenantId, description: &str, actor: &Actor) -> AdministrationResult<bool> {
        Ok(self.store.current_setting::<ScriptedKeyRecord>(&scripted_name(tenant, description, actor)).await?.is_some())
    }

    /// Records that such a request has its key. A failure is only logged, because the caller may hold the only copy of the key's
    /// secret. The next request repeats the attempt.
    pub async fn record_key_of_script(&self, author: &Author, tenant: TenantId, description: &str, actor: &Actor) {
        let derive = |old: Option<_>| AdministrationResult::Ok(old.or(Some(ScriptedKeyRecord { since: self.wall_time() })));
        if let Err(error) = self.store.update_setting(author, &scripted_name(tenant, description, actor), derive).await {
            tracing::warn!(%error, "cannot record the key of a setup script");
        }
    }
}

/// A member sees only their own keys, so their descriptions are their own too.
fn scripted_name(tenant: TenantId, description: &str, actor: &Actor) -> String {
    let member = if actor.reach == Reach::OwnKeys { actor.name.as_str() } else { "" };
    let mut start = [0; 16];
    start.copy_from_slice(&Sha256::digest(format!("{member}\n{description}"))[..16]);
    format!("{}/{:032x}", tenant.0, u128::from_be_bytes(start))
}

/// Whether it is certain that no key with the ID was created.
fn changed_nothing(error: &AdministrationError) -> bool {
    !matches!(
        error,
        AdministrationError::Store(StoreError::OutcomeUnknown(_))
            | AdministrationError::Refused(Refusal::OutcomeUnknown | Refusal::Exists, _)
    )
}
