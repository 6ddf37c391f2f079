//! What an administrator can and cannot do once Vault no longer unwraps the master keys (K1).

use cairn_admin_api::{ExportedMasterKeys, FailureCode, RewrapMasterKeys, VaultState};

use crate::Admin;
use crate::error::{ApiError, ApiResult};

/// Checks Vault now, and fails if it rejects a key. Returns the reason if Vault is unavailable.
pub async fn verify(admin: &Admin) -> ApiResult<Option<String>> {
    let Some(vault) = &admin.services()?.vault else { return Ok(None) };
    let check = vault.check().await;
    if check.state != VaultState::Rejected {
        return Ok(check.problem);
    }
    let message = format!(
        "{}. The wrapped keys are useless, and this gateway may hold the last copy, so do not stop it. Run `cairn admin \
         master-key rewrap FILE` (docs/how-to/vault.md). Nothing was changed.",
        check.problem.unwrap_or_default()
    );
    Err(ApiError::new(FailureCode::InUse, message))
}

pub async fn rewrap(admin: &Admin, request: RewrapMasterKeys) -> ApiResult<ExportedMasterKeys> {
    let vault = admin.services()?.vault.as_ref().ok_or_else(|| {
        ApiError::invalid("Vault wraps none of this gateway's master keys. To move to Vault, see docs/how-to/vault.md.")
    })?;
    let keys = vault.rewrap(request).await.map_err(|reason| ApiError::invalid(format!("{reason}. Nothing was written.")))?;
    Ok(ExportedMasterKeys { store: admin.services()?.first.backend.store().to_string(), keys, unverified: None })
}
