//! Switches the secrets of access keys to another master key (K1).

use cairn_catalog::{self as catalog, Pages};

use super::administration::{AccessKeyInfo, AdministrationError, AdministrationResult, KeysOf, Resealed};
use crate::api::{Author, StoreError, retry_on_conflict};
use crate::entities::Refusal;
use crate::secrets::{KeyRing, MasterKeyId};
use crate::store::Store;

/// What has happened to the secret of one key.
enum ResealOutcome {
    Resealed,
    /// It already uses the current master key, or its key is gone.
    Current,
}

impl Store {
    /// The id of the master key that encrypts new secrets.
    #[must_use]
    pub fn master_key_id(&self) -> MasterKeyId {
        self.settings.key_ring().current().id()
    }

    /// Switches to another master key. New secrets use the ring's current key, and its former keys still decrypt. Call
    /// [`Store::reseal_access_keys`] next, and drop the former keys once that has succeeded.
    pub fn set_keys(&self, keys: KeyRing) {
        self.settings.set_key_ring(keys);
    }

    /// Re-encrypts every secret under the current master key; idempotent. Errors: [`AdministrationError::Secret`] if one cannot
    /// be decrypted. The secrets before it stay re-encrypted.
    pub async fn reseal_access_keys(&self) -> AdministrationResult<Resealed> {
        const PAGE: u32 = 256;
        let mut done = Resealed::default();
        let mut pages = Pages::new(AccessKeyInfo::cursor, |after| self.list_access_keys(KeysOf::Store, after, PAGE));
        while let Some(keys) = pages.next_page().await? {
            for key in keys {
                match retry_on_conflict(|| self.reseal(&key.access_key_id)).await? {
                    ResealOutcome::Resealed => done.resealed += 1,
                    ResealOutcome::Current => done.current += 1,
                }
            }
        }
        Ok(done)
    }

    /// Returns `None` if the key has changed meanwhile, so that the caller retries.
    async fn reseal(&self, access_key_id: &str) -> AdministrationResult<Option<ResealOutcome>> {
        let _guard = self.changing_secrets.lock().await;
        let keys = self.settings.key_ring();
        // Read again, because the secret may have changed since the listing.
        let found = self.stored_key(access_key_id).await?;
        let Some(found) = found.filter(|found| keys.is_outdated(&found.record.sealed_secret)) else {
            return Ok(Some(ResealOutcome::Current));
        };
        let secret = keys.open(&found.record.sealed_secret, access_key_id)?;
        let sealed_secret = Some(keys.seal(&secret, access_key_id, &*self.core.random)?);
        let request = catalog::UpdateAccessKey { sealed_secret, ..catalog::UpdateAccessKey::derived_from(&found) };
        match self.change_key(Author::SETUP, &request.access_key_id, |catalog| catalog.update_access_key(request.clone())).await {
            // A missing key was revoked meanwhile, so nothing is left to re-encrypt.
            Ok(_) | Err(AdministrationError::Refused(Refusal::Missing, _)) => Ok(Some(ResealOutcome::Resealed)),
            Err(AdministrationError::Store(StoreError::PreconditionFailed)) => Ok(None),
            Err(error) => Err(error),
        }
    }
}
