//! Keeps a later tenant of the same name from inheriting a deleted tenant's administrators and people (K4).
//!
//! Token files and roles files refer to a tenant by its name, and no gateway can see those of the others. The name itself is
//! therefore retired. The tokens that the gateway can see are retired too, and stay so if an administrator reuses the name.

use std::fmt::Write as _;

use cairn_types::records::{RetiredNameRecord, RetiredTokenRecord};

use super::Directory;
use crate::administration::{AdministrationResult, Tenant};
use crate::api::{Author, SettingCondition, StoreError, StoreSettings as _};
use crate::entities::Refusal;

fn setting_name(hash: [u8; 32]) -> String {
    hash.iter().fold(String::new(), |mut name, byte| {
        let _ = write!(name, "{byte:02x}");
        name
    })
}

impl Directory {
    /// Returns the tenant of a caller who is confined to this name. `token` is the hash of their token, if they have one.
    pub(super) async fn tenant_of_caller(&self, name: &str, token: Option<[u8; 32]>) -> AdministrationResult<Option<Tenant>> {
        let tenant = self.store.tenant_by_name(name).await?;
        if let Some(hash) = token
            && let Some(retired) = self.store.setting::<RetiredTokenRecord>(&setting_name(hash)).await?
            // A retired token still works for its own tenant, whose deletion may have failed.
            && Some(retired.tenant) != tenant.as_ref().map(|tenant| tenant.id)
        {
            return Err(
                Refusal::Forbidden.because("the tenant of this token was deleted; ask a store administrator for a new token")
            );
        }
        Ok(tenant)
    }

    /// Records the name of a tenant that is about to be deleted.
    pub(super) async fn retire_name(&self, author: &Author, tenant: &Tenant) -> AdministrationResult<()> {
        let record = RetiredNameRecord { tenant: tenant.id };
        Ok(self.store.put_setting(author, tenant.name.as_str(), &record, SettingCondition::None).await?)
    }

    /// Refuses the name of a deleted tenant.
    pub(super) async fn check_name_not_retired(&self, name: &str) -> AdministrationResult<()> {
        if self.store.current_setting::<RetiredNameRecord>(name).await?.is_none() {
            return Ok(());
        }
        Err(Refusal::InUse.because(format!(
            "{name:?} is the name of a deleted tenant, whose people and admin tokens could reach a new tenant of that name. Choose \
             another name. Or remove the old tenant's lines from the roles file and the token file of every gateway, and run \
             `cairn admin tenant create {name} --reuse-name`. Nothing was changed."
        )))
    }

    /// Binds the tokens that this gateway accepts for the tenant's name to its ID.
    pub(super) async fn retire_tokens(&self, author: &Author, tenant: &Tenant) -> AdministrationResult<()> {
        let gateway = self.gateway().ok_or_else(|| Refusal::Unavailable.because("the gateway is starting or stopping"))?;
        let hashes = gateway.token_hashes(tenant.name.as_str()).await.map_err(|cause| {
            Refusal::Unavailable.because(format!(
                "the tenant's tokens cannot be retired, because the gateway cannot read its token file: {cause}. \
                 Correct the file and try again"
            ))
        })?;
        let record = RetiredTokenRecord { tenant: tenant.id };
        for hash in hashes {
            // A token stays with the first tenant that it was retired for.
            match self.store.put_setting(author, &setting_name(hash), &record, SettingCondition::Absent).await {
                Err(StoreError::PreconditionFailed) => {}
                saved => saved?,
            }
        }
        Ok(())
    }
}
