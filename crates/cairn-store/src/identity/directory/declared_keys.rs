//! The access keys that manifests declare. A manifest imports each key ID at most once, so it never revives a key (K6).

use cairn_types::records::DeclaredKeyRecord;

use super::{Actor, Directory, KeyRequest};
use crate::administration::{AccessKeyInfo, AdministrationError, AdministrationResult, Credentials};
use crate::api::{Author, SettingCondition, StoreError, StoreSettings as _, unless_conflict};
use crate::entities::Refusal;

/// What the store knows of the credentials in a manifest.
#[derive(Debug, Clone)]
pub struct DeclaredKey {
    /// The key with their ID.
    pub key: Option<AccessKeyInfo>,
    /// Whether that key has their secret.
    pub has_secret: bool,
    /// Whether a manifest has declared the ID before.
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
        Ok(DeclaredKey {
            key,
            has_secret,
            was_declared: record.is_some(),
            was_adopted: record == Some(DeclaredKeyRecord::ADOPTED),
        })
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
            return Err(Refusal::InUse.because(format!("the key {id} was deleted, and a manifest cannot create it again")));
        }
        let Err(error) = self.create_key(author, request, actor).await else { return Ok(()) };
        // No key was created, so the record is deleted. Keeping it would make a later attempt fail.
        if changed_nothing(&error) {
            self.store.delete_setting::<DeclaredKeyRecord>(author, &id, SettingCondition::None).await?;
        }
        Err(error)
    }
}

/// Whether it is certain that no key with the ID was created.
fn changed_nothing(error: &AdministrationError) -> bool {
    !matches!(
        error,
        AdministrationError::Store(StoreError::OutcomeUnknown(_))
            | AdministrationError::Refused(Refusal::OutcomeUnknown | Refusal::Exists, _)
    )
}
