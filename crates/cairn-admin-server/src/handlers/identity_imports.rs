//! Imports the users, groups, policies and keys of MinIO or SeaweedFS (ADR 55).
//!
//! An import compares the export with the tenant, and then applies that plan, one commit at a time. It can be repeated after an
//! interruption. Without `sync`, it changes nothing that exists.

mod apply;
mod entity_plan;
mod key_plan;

use std::collections::{BTreeMap, BTreeSet};

use cairn_admin_api::{FailureCode, IdentityImport, IdentitySource, NewIdentityImport, endpoints};
use cairn_policy::foreign::{self, ForeignExport};
use cairn_store::administration::{AccessKeyInfo, Credentials, Tenant};
use cairn_store::api::Author;
use cairn_store::directory::find_tenant;
use cairn_store::entities::Entity;
use cairn_types::records::{EntityKind, KeyIssuer};

use crate::Services;
use crate::error::{ApiError, ApiResult};
use crate::routes::Routes;

/// An entity's kind, and its name in lower case.
type EntityName = (EntityKind, String);

fn entity_name(kind: EntityKind, name: &str) -> EntityName {
    (kind, name.to_ascii_lowercase())
}

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.on(async |context, endpoints::ImportIdentities(body)| import(&context.author, context.services()?, body).await)
}

/// One import, and the tenant as it was when the import started.
struct Import<'a> {
    services: &'a Services,
    tenant: Tenant,
    /// `MinIO` or `SeaweedFS`.
    product: &'static str,
    /// The name of the source.
    source: String,
    sync: bool,
    entities: BTreeMap<EntityName, Entity>,
    keys: BTreeMap<String, AccessKeyInfo>,
    /// The keys of the tenant that the export has too, with the same secret.
    shared_keys: BTreeSet<String>,
}

async fn import(author: &Author, services: &Services, request: NewIdentityImport) -> ApiResult<IdentityImport> {
    let NewIdentityImport { export, tenant, root_user, dry_run, sync, source } = request;
    let tenant = find_tenant(&services.first.store, tenant.as_deref()).await?;
    let product = if matches!(export, IdentitySource::Minio(_)) { "MinIO" } else { "SeaweedFS" };
    // Thousands of policies would hold up the requests that share this thread.
    let export = tokio::task::spawn_blocking(move || translate(&export, root_user.as_deref())).await;
    let mut export = export.map_err(|_| ApiError::new(FailureCode::Internal, "the translation failed"))??;
    let mut import = Import::read(services, tenant, product, sync, &export).await?;
    import.source = import.choose_source(source, &export)?;
    import.keep_disabled_users(&mut export).await?;
    let mut entities = import.plan_entities(&export);
    let mut keys = import.plan_keys(export.identities, &entities).await?;
    if !dry_run {
        import.apply(author, &mut entities, &mut keys).await?;
    }
    Ok(IdentityImport {
        tenant: import.tenant.name.to_string(),
        source: Some(import.source),
        dry_run,
        entities: entities.into_values().map(|plan| plan.report).collect(),
        identities: keys.into_iter().map(|plan| plan.report).collect(),
    })
}

fn translate(export: &IdentitySource, root_user: Option<&str>) -> ApiResult<ForeignExport> {
    let translated = match export {
        IdentitySource::Minio(files) => {
            foreign::from_minio(&files.iter().map(|(name, text)| (name.as_str(), text.0.as_str())).collect(), root_user)
        }
        IdentitySource::Seaweedfs(_) if root_user.is_some() => return Err(ApiError::invalid("only MinIO has a root user")),
        IdentitySource::Seaweedfs(text) => foreign::from_seaweedfs(&text.0),
    };
    translated.map_err(|error| ApiError::invalid(format!("{error}. Nothing was changed.")))
}

fn source_of(key: &AccessKeyInfo) -> Option<&str> {
    if let KeyIssuer::Import { source, .. } = &key.issuer { source.as_deref() } else { None }
}

impl<'a> Import<'a> {
    async fn read(
        services: &'a Services,
        tenant: Tenant,
        product: &'static str,
        sync: bool,
        export: &ForeignExport,
    ) -> ApiResult<Self> {
        let store = &services.first.store;
        let mut shared_keys = BTreeSet::new();
        let keys = services.directory.all_keys(Some(tenant.id)).await?.into_iter().map(|key| (key.access_key_id.clone(), key));
        let keys: BTreeMap<_, _> = keys.collect();
        for identity in &export.identities {
            if let Some(id) = &identity.access_key_id
                && keys.contains_key(id)
                && let Ok(credentials) = Credentials::existing(id, &identity.secret.0)
                && services.directory.has_credentials(&credentials).await?
            {
                shared_keys.insert(id.clone());
            }
        }
        let mut all = store.entities_of(tenant.id).built_in().await?;
        for kind in EntityKind::ALL {
            all.extend(store.entities_of(tenant.id).all(kind, None).await?);
        }
        let entities = all.into_iter().map(|entity| (entity_name(entity.record.kind, &entity.record.name), entity)).collect();
        Ok(Self { services, tenant, product, source: String::new(), sync, entities, keys, shared_keys })
    }

    /// Treats the users that an administrator has disabled here as disabled at the source too, so that no sync enables them (K6).
    async fn keep_disabled_users(&self, export: &mut ForeignExport) -> ApiResult<()> {
        let entities = self.services.first.store.entities_of(self.tenant.id);
        let users = entities.disabled_by_administrator(self.entities.values().collect()).await?;
        let names: BTreeSet<_> = users.iter().map(|user| entity_name(user.record.kind, &user.record.name)).collect();
        for entity in export.entities.iter_mut().filter(|entity| entity.enabled) {
            if names.contains(&entity_name(entity.kind, &entity.name)) {
                entity.enabled = false;
                entity.notes.insert("It was disabled here, and stays so until you enable it.".to_owned());
            }
        }
        Ok(())
    }

    /// Returns the name of the source, which stands for the server that the export is from. An export does not name its server.
    /// Unless the request gives a name, the keys that the export shares with an earlier import identify the source. A sync of one
    /// server must never remove the users of another.
    fn choose_source(&self, given: Option<String>, export: &ForeignExport) -> ApiResult<String> {
        if let Some(given) = given {
            let invalid =
                |_| ApiError::invalid("the name of a source must have 1 to 64 letters, digits and characters of +=,.@_-");
            return EntityKind::User.check_name(&given).map(|()| given.to_ascii_lowercase()).map_err(invalid);
        }
        let of_entities = self.entities.values().filter_map(|entity| entity.record.source.as_deref());
        let known: BTreeSet<_> = self.keys.values().filter_map(source_of).chain(of_entities).collect();
        let mut candidates: Vec<&str> = known.iter().copied().filter(|source| self.is_same_server(source, export)).collect();
        if candidates.is_empty() {
            candidates.extend(self.interrupted_sources(export));
        }
        match candidates[..] {
            [only] => Ok(only.to_owned()),
            [] if !self.sync || known.is_empty() => Ok(self.new_source_name(&known)),
            _ => Err(ApiError::invalid(format!(
                "the export's keys do not show which source it is from. Pass --source with one of {}, or with a new name. Nothing \
                 was changed.",
                Vec::from_iter(known).join(", ")
            ))),
        }
    }

    /// Whether the export is from the same server as `source`. Two servers can share a few keys, so the export must have at least
    /// half of the source's keys, or only keys of the source.
    fn is_same_server(&self, source: &str, export: &ForeignExport) -> bool {
        let own: Vec<_> = self.keys.values().filter(|key| source_of(key) == Some(source) && self.is_of_product(key)).collect();
        let shared = own.iter().filter(|key| self.shared_keys.contains(&key.access_key_id)).count();
        shared > 0 && (shared * 2 >= own.len() || shared == export.identities.len())
    }

    /// The sources whose import was interrupted: it has created some of the export's entities, and no key yet.
    fn interrupted_sources(&self, export: &ForeignExport) -> BTreeSet<&str> {
        let with_keys: BTreeSet<_> = self.keys.values().filter_map(source_of).collect();
        let existing = export.entities.iter().filter_map(|entity| self.entities.get(&entity_name(entity.kind, &entity.name)));
        existing.filter_map(|entity| entity.record.source.as_deref()).filter(|source| !with_keys.contains(source)).collect()
    }

    /// The product's name in lower case, with a number if a source has that name.
    fn new_source_name(&self, known: &BTreeSet<&str>) -> String {
        let product = self.product.to_ascii_lowercase();
        let mut name = product.clone();
        let mut number = 1;
        while known.contains(name.as_str()) {
            number += 1;
            name = format!("{product}-{number}");
        }
        name
    }

    /// Whether a key is from an import of this product before store format 4.
    fn is_from_older_import(&self, key: &AccessKeyInfo) -> bool {
        source_of(key).is_none() && self.is_of_product(key)
    }

    fn is_of_product(&self, key: &AccessKeyInfo) -> bool {
        matches!(&key.issuer, KeyIssuer::Import { product, .. } if product == self.product)
    }

    /// Whether this import may change or revoke a key. Only a sync may, and only if the key is from the same source. A key that
    /// was imported before store format 4 has no source, and must instead have the same secret as in the export.
    fn may_change(&self, key: &AccessKeyInfo) -> bool {
        let is_adopted = self.is_from_older_import(key) && self.shared_keys.contains(&key.access_key_id);
        self.sync && (is_adopted || source_of(key) == Some(&self.source))
    }
}
