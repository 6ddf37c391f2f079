//! The store's encryption, its master keys and the KMS keys (ADR 29).

use std::collections::BTreeSet;

use cairn_admin_api::{EncryptionStatus, FailureCode, InTenant, KmsKey, MasterKey, MasterKeyForm, MasterKeyState, endpoints};
use cairn_engines::clustered::record_master_key;
use cairn_store::administration::Tenant;
use cairn_store::api::{Author, StoreSettings};
use cairn_store::directory::find_tenant;
use cairn_store::encryption::{NamedKey, StoreEncryptionRecord};
use cairn_store::secrets::MasterKeyId;

use super::vault;
use crate::error::{ApiError, ApiResult};
use crate::lookup::wall_time;
use crate::routes::Routes;
use crate::views::{iso8601, list_of};
use crate::{Admin, Services};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(async |context, endpoints::GetEncryption()| status(&context.admin).await)
        .on(async |context, endpoints::SetEncryption(body)| {
            context.services()?.first.store.encrypt_new_objects(&context.author, body.encrypt_new_objects).await?;
            status(&context.admin).await
        })
        .on(async |context, endpoints::RotateMasterKey(_)| rotate(&context.author, &context.admin).await)
        .on(async |context, endpoints::RewrapMasterKeys(body)| vault::rewrap(&context.admin, body).await)
        .on(async |context, endpoints::ConfirmMasterKeyBackup(_)| {
            vault::verify(&context.admin).await?;
            context.services()?.first.store.confirm_master_key_backup(&context.author).await?;
            crate::backups::complete_with_key(context.services()?).await?;
            status(&context.admin).await
        })
        .on(async |context, endpoints::DestroyMasterKey(id)| destroy(&context.admin, &id).await)
        .on(async |context, endpoints::ListKmsKeys(query)| {
            let store = &context.services()?.first.store;
            let query = &query;
            let tenant = find_tenant(store, query.tenant.as_deref()).await?;
            let page = store.list_named_keys(tenant.id, query.after.as_deref(), query.limit.0).await?;
            Ok(list_of(page, |key| key.name.clone(), |key| kms_key(key, &tenant)))
        })
        .on(async |context, endpoints::CreateKmsKey(body)| {
            let store = &context.services()?.first.store;
            let tenant = find_tenant(store, body.tenant.as_deref()).await?;
            Ok(kms_key(store.create_named_key(&context.author, tenant.id, &body.name, wall_time()).await?, &tenant))
        })
        .on(async |context, endpoints::RotateKmsKey(name, query, _)| {
            let store = &context.services()?.first.store;
            let tenant = find_tenant(store, query.tenant.as_deref()).await?;
            Ok(kms_key(store.rotate_named_key(&context.author, tenant.id, &name, wall_time()).await?, &tenant))
        })
        .on(async |context, endpoints::DisableKmsKey(name, query, _)| {
            enable(&context.author, context.services()?, &name, query, false).await
        })
        .on(async |context, endpoints::EnableKmsKey(name, query, _)| {
            enable(&context.author, context.services()?, &name, query, true).await
        })
}

fn kms_key(key: NamedKey, tenant: &Tenant) -> KmsKey {
    let NamedKey { name, enabled, versions, created_ms, rotated_ms } = key;
    KmsKey {
        name,
        tenant: tenant.name.to_string(),
        enabled,
        versions,
        created: iso8601(created_ms),
        rotated: iso8601(rotated_ms),
    }
}

async fn enable(author: &Author, services: &Services, name: &str, query: InTenant, enabled: bool) -> ApiResult<KmsKey> {
    let store = &services.first.store;
    let tenant = find_tenant(store, query.tenant.as_deref()).await?;
    Ok(kms_key(store.enable_named_key(author, tenant.id, name, enabled).await?, &tenant))
}

async fn status(admin: &Admin) -> ApiResult<EncryptionStatus> {
    let services = admin.services()?;
    let store = &services.first.store;
    let file = &services.first.backend.file_keys;
    let keys = store.master_keys().await?;
    let setting: Option<StoreEncryptionRecord> = store.setting("").await?;
    let ids: BTreeSet<_> = keys.held.iter().chain(keys.in_use.keys()).chain([&keys.current]).collect();
    let mut master_keys = Vec::new();
    for id in ids {
        let state = if *id == keys.current {
            MasterKeyState::Current
        } else if keys.retired.contains(id) {
            MasterKeyState::Retired
        } else {
            MasterKeyState::Spare
        };
        let used = keys.in_use.get(id).copied().unwrap_or_default();
        let form = if file.is_wrapped(*id) { MasterKeyForm::Wrapped } else { MasterKeyForm::Plain };
        master_keys.push(MasterKey {
            id: id.to_string(),
            state,
            available: keys.held.contains(id),
            access_keys: used.access_keys,
            key_versions: used.key_versions,
            in_file: file.contains(*id).then_some(form),
            shares: services.first.backend.key_shares.as_ref().map(|shares| shares.share_count(*id)),
        });
    }
    master_keys.sort_by_key(|key| key.state);
    Ok(EncryptionStatus {
        encrypt_new_objects: setting.is_some_and(|setting| setting.encrypts_new_objects),
        objects_depend_on_master_key: keys.protect_objects(),
        master_key_backed_up: keys.is_backed_up,
        master_key_rotated: !keys.retired.is_empty(),
        master_keys,
        vault: admin.vault_check(),
    })
}

async fn rotate(author: &Author, admin: &Admin) -> ApiResult<EncryptionStatus> {
    // The store must not move to a key that no gateway can start with.
    vault::verify(admin).await?;
    let services = admin.services()?;
    let store = &services.first.store;
    let to = prepare_next_key(services).await?;
    let incomplete = |mut error: ApiError| {
        error.message += " The rotation may be incomplete: run `cairn admin master-key rotate` again.";
        error
    };
    if services.first.backend.key_shares.is_none() {
        // Record the new key in every database before the rotation, so that a gateway without that key can no longer start.
        for database in services.databases() {
            record_master_key(database.catalog.notes(), to).await.map_err(|error| incomplete(ApiError::unavailable(error.0)))?;
        }
    }
    store.rotate_master_key(author, to).await.map_err(|error| incomplete(error.into()))?;
    status(admin).await
}

/// Returns the master key that a rotation switches to: the current key if an earlier rotation is unfinished, a newly generated
/// key in an embedded store without Vault, and otherwise a spare key. An embedded store makes sure that the spare key has its
/// copies.
async fn prepare_next_key(services: &Services) -> ApiResult<MasterKeyId> {
    let store = &services.first.store;
    let file = &services.first.backend.file_keys;
    let keys = store.master_keys().await?;
    let is_unfinished = keys.in_use.keys().any(|id| keys.retired.contains(id));
    if is_unfinished {
        return Ok(keys.current);
    }
    if let Some(shares) = &services.first.backend.key_shares
        && !file.has_wrapped()
    {
        // Generate a key instead of using a spare one, which may be left from a crash and lack a share (C4).
        return shares.add_key(store).await.map_err(|error| ApiError::unavailable(error.0));
    }
    // Once Vault wraps a key, a rotation never selects or generates one that is on a disk in the clear (K1).
    let is_eligible = |id| file.is_wrapped(id) || !file.has_wrapped();
    let spare = keys.held.iter().rfind(|id| **id != keys.current && !keys.retired.contains(id) && is_eligible(**id));
    let Some(&spare) = spare else {
        return Err(ApiError::invalid(if file.has_wrapped() {
            "this gateway's master key file has no new wrapped key. Run `cairn master-key-file add FILE`, restart every gateway \
             with that file, and rotate again. Nothing was changed."
        } else {
            "this gateway's master key file has no new key. Add a line with one (openssl rand -hex 32) to the file of every \
             gateway, restart them all, and rotate again. Nothing was changed."
        }));
    };
    if let Some(shares) = &services.first.backend.key_shares {
        shares.ensure_copies(spare).await.map_err(|error| ApiError::unavailable(error.0))?;
    }
    Ok(spare)
}

async fn destroy(admin: &Admin, id: &str) -> ApiResult<EncryptionStatus> {
    let services = admin.services()?;
    let keys = services.first.store.master_keys().await?;
    let Some(id) = keys.held.iter().copied().find(|held| held.to_string().eq_ignore_ascii_case(id.trim())) else {
        return Err(ApiError::not_found("there is no such master key; `cairn admin master-key status` lists them"));
    };
    if id == keys.current || keys.in_use.contains_key(&id) {
        let message = format!("master key {id} is still in use. Run `cairn admin master-key rotate` first. Nothing was changed.");
        return Err(ApiError::new(FailureCode::InUse, message));
    }
    let is_in_file = services.first.backend.file_keys.contains(id);
    let destroyable_shares = if is_in_file { None } else { services.first.backend.key_shares.as_ref() };
    let Some(shares) = destroyable_shares else {
        return Err(ApiError::invalid(format!(
            "master key {id} is unused, but Cairn does not change the master key file. Remove the key's line on every gateway once \
             you no longer need the backups from before the rotation. If the key also has shares, restart and destroy it \
             then."
        )));
    };
    crate::backups::check_current_key_opens(admin, &keys.current.to_string()).await?;
    shares.destroy_key(&services.first.store, id).await.map_err(|error| ApiError::unavailable(error.0))?;
    status(admin).await
}
