//! Backups, and the export of the master keys that a restore needs ([`cairn_maintenance::backup`]).

use cairn_admin_api::{Empty, ExportedMasterKey, ExportedMasterKeys, Secret, endpoints};
use cairn_maintenance::backup::record_export;
use cairn_store::secrets::MasterKey;

use crate::error::{ApiError, ApiResult};
use crate::routes::Routes;
use crate::{Admin, backups};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(async |context, endpoints::StartBackup(body)| backups::create(&context.admin, body).await)
        .on(async |context, endpoints::GetBackup()| {
            let none = || ApiError::not_found("no backup has run; see docs/operations/backup-and-restore.md");
            backups::backup_status(&context.admin).await?.0.ok_or_else(none)
        })
        .on(async |context, endpoints::StopBackup()| backups::stop(&context.admin).await)
        .on(async |context, endpoints::UnscheduleBackup()| backups::schedule::remove(&context.admin).await)
        .on(async |context, endpoints::StartRestore(body)| backups::restore::start(&context.admin, &context.author, body).await)
        .on(async |context, endpoints::GetRestore()| backups::restore::status(&context.admin))
        .on(async |context, endpoints::ExportMasterKeys(_)| export(&context.admin).await)
        .on(async |context, endpoints::RecordMasterKeyExport(body)| {
            let services = context.services()?;
            record_export(&services.first.store, &body.id).await?;
            backups::complete_with_key(services).await.map(|()| Empty {})
        })
}

async fn export(admin: &Admin) -> ApiResult<ExportedMasterKeys> {
    let services = admin.services()?;
    let unverified = super::vault::verify(admin).await?;
    if services.first.backend.key_shares.is_none() {
        return Err(ApiError::invalid(
            "the master keys of a clustered store are in its --master-key-file. Copy that file instead.",
        ));
    }
    // A wrapped key stays wrapped, so that an export cannot bypass Vault (K1).
    let exported = |key: &MasterKey| {
        let text = services.first.backend.file_keys.ciphertext(key.id()).map_or_else(|| hex::encode(key.expose()), str::to_owned);
        ExportedMasterKey { id: key.id().to_string(), key: Secret(text) }
    };
    Ok(ExportedMasterKeys {
        store: services.first.backend.store().to_string(),
        keys: services.first.store.key_ring().keys().map(exported).collect(),
        unverified,
    })
}
