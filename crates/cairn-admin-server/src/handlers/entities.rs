//! Users, groups and managed policies (ADR 55).

use std::collections::BTreeSet;

use cairn_admin_api::{self as api, BucketFilter, Empty, EntityChange, EntityRemoval, InTenant, List, Revision, endpoints};
use cairn_policy::{Policy, PolicyKind, exported_policy};
use cairn_store::Store;
use cairn_store::administration::AdministrationError;
use cairn_store::api::Author;
use cairn_store::directory::{default_account, find_tenant};
use cairn_store::entities::{Edit, Entities, Entity, Refusal};
use cairn_types::records::{EntityKind, EntityRecord};

use crate::Services;
use crate::error::{ApiError, ApiResult};
use crate::lookup::wall_time;
use crate::routes::Routes;
use crate::views::{iso8601, next_position};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(async |context, endpoints::ListEntities(kind, query)| {
            list(&context.services()?.first.store, parse(&kind)?, query).await
        })
        .on(async |context, endpoints::CreateEntity(kind, query, body)| {
            create(&context.author, context.services()?, parse(&kind)?, query, body).await
        })
        .on_read(async |context, endpoints::GetEntity(kind, name, query)| {
            let entities = of_tenant(&context.services()?.first.store, query.tenant.as_deref()).await?;
            detailed(context.services()?, entities, entities.find(parse(&kind)?, &name).await?).await
        })
        .on(async |context, endpoints::ChangeEntity(kind, name, query, body)| {
            let entities = of_tenant(&context.services()?.first.store, query.tenant.as_deref()).await?;
            let is_expected = |old: &EntityRecord| context.precondition.holds(&revision(old));
            let changed = entities.edit_if(&context.author, parse(&kind)?, &name, &edits(body), wall_time(), is_expected).await?;
            detailed(context.services()?, entities, changed).await
        })
        .on(async |context, endpoints::CheckEntityChange(kind, name, query, body)| {
            let entities = of_tenant(&context.services()?.first.store, query.tenant.as_deref()).await?;
            entities.check_edits(parse(&kind)?, &name, &edits(body), wall_time()).await?;
            Ok(Empty {})
        })
        .on(async |context, endpoints::DeleteEntity(kind, name, query)| {
            delete(&context.author, &context.services()?.first.store, parse(&kind)?, &name, query).await
        })
}

fn parse(kind: &str) -> ApiResult<EntityKind> {
    match kind {
        "users" => Ok(EntityKind::User),
        "groups" => Ok(EntityKind::Group),
        "policies" => Ok(EntityKind::Policy),
        _ => Err(ApiError::invalid("the kind must be users, groups or policies")),
    }
}

async fn of_tenant<'a>(store: &'a Store, tenant: Option<&str>) -> ApiResult<Entities<'a>> {
    Ok(store.entities_of(find_tenant(store, tenant).await?.id))
}

fn revision(record: &EntityRecord) -> Revision {
    Revision::of_policies(record.in_effect().map(|document| [document.name.as_str(), document.text.as_str()]))
}

fn edits(change: EntityChange) -> Vec<Edit> {
    let EntityChange { name, enabled, join, leave, attach, detach, inline, document, default_version } = change;
    let text = |text: String| exported_policy(&text).into_owned();
    // A policy may be given by its ARN.
    let policy = |name: String| name.rsplit('/').next().unwrap_or_default().to_owned();
    let mut edits = Vec::new();
    edits.extend(name.map(Edit::Rename));
    edits.extend(enabled.map(Edit::Enable));
    edits.extend(leave.into_iter().map(|name| Edit::Unlink(EntityKind::Group, name)));
    edits.extend(join.into_iter().map(|name| Edit::Link(EntityKind::Group, name)));
    edits.extend(detach.into_iter().map(|name| Edit::Unlink(EntityKind::Policy, policy(name))));
    edits.extend(attach.into_iter().map(|name| Edit::Link(EntityKind::Policy, policy(name))));
    edits.extend(inline.into_iter().map(|(name, new)| match new {
        Some(new) => Edit::PutInline(name, text(new)),
        None => Edit::DeleteDocument(name),
    }));
    edits.extend(document.map(text).map(Edit::Update));
    edits.extend(default_version.map(Edit::SetDefault));
    edits
}

async fn views(entities: Entities<'_>, found: Vec<Entity>, with_texts: bool) -> ApiResult<Vec<api::Entity>> {
    let ids: BTreeSet<_> = found.iter().flat_map(|entity| &entity.record.links).map(|(_, id)| *id).collect();
    let targets = entities.by_ids(ids.into_iter().collect()).await?;
    let names = |record: &EntityRecord, kind| {
        let target = |id| targets.binary_search_by_key(&id, |target| target.id).ok();
        record.linked(kind).filter_map(target).map(|index| targets[index].record.name.clone()).collect()
    };
    let view = |entity: Entity| {
        let arn = entity.arn();
        let record = entity.record;
        let groups = names(&record, EntityKind::Group);
        let policies = names(&record, EntityKind::Policy);
        let documents = record.documents.into_iter().map(|document| api::PolicyDocument {
            name: document.name,
            in_effect: document.is_in_effect,
            warnings: if with_texts { statement_warnings(&document.text) } else { Vec::new() },
            text: with_texts.then_some(document.text),
        });
        api::Entity {
            name: record.name,
            arn,
            enabled: record.enabled,
            built_in: entity.id.is_built_in(),
            groups,
            policies,
            documents: documents.collect(),
            used_by_count: entity.incoming_links,
            used_by: Vec::new(),
            source: record.source,
            created: iso8601(record.created.0),
        }
    };
    Ok(found.into_iter().map(view).collect())
}

fn statement_warnings(text: &str) -> Vec<String> {
    Policy::parse(text, PolicyKind::Identity).map_or_default(|policy| policy.statement_warnings())
}

async fn detailed(services: &Services, entities: Entities<'_>, found: Entity) -> ApiResult<api::Entity> {
    let mut used_by = Vec::new();
    if found.record.kind == EntityKind::User {
        used_by.extend(entities.keys(found.id).await?.iter().map(|key| format!("key {}", key.access_key_id)));
    }
    // The kinds are ordered policy, group, user. Only an entity of a later kind can link to this one.
    for kind in EntityKind::ALL.into_iter().filter(|kind| *kind > found.record.kind) {
        used_by.extend(entities.all(kind, Some(found.id)).await?.iter().map(|holder| format!("{kind} {}", holder.record.name)));
    }
    let mut view = views(entities, vec![found], true).await?.pop().unwrap_or_default();
    if services.endpoints.sees_only_proxies {
        for document in &mut view.documents {
            if let Some(text) = &document.text
                && let Ok(policy) = Policy::parse(text, PolicyKind::Identity)
            {
                document.warnings.extend(policy.source_ip_warning());
            }
        }
    }
    Ok(api::Entity { used_by, ..view })
}

/// Lists the entities of one kind. The first page of policies starts with the built-in ones.
async fn list(store: &Store, kind: EntityKind, filter: BucketFilter) -> ApiResult<List<api::Entity>> {
    let entities = of_tenant(store, filter.tenant.as_deref()).await?;
    let mut found = if kind == EntityKind::Policy && filter.after.is_none() { entities.built_in().await? } else { Vec::new() };
    let page = entities.list(kind, None, filter.after, filter.limit.0).await?;
    let next = next_position(&page, |last| last.record.name.clone());
    found.extend(page.entries);
    Ok(List::new(views(entities, found, false).await?, next))
}

async fn create(
    author: &Author,
    services: &Services,
    kind: EntityKind,
    query: InTenant,
    change: EntityChange,
) -> ApiResult<api::Entity> {
    let store = &*services.first.store;
    let tenant = find_tenant(store, query.tenant.as_deref()).await?;
    let entities = store.entities_of(tenant.id);
    let account = default_account(store, &tenant).await?.id;
    let record = EntityRecord::new(kind, "", account, wall_time());
    let created = entities.create(author, record, &edits(change)).await?;
    detailed(services, entities, created).await
}

async fn delete(author: &Author, store: &Store, kind: EntityKind, name: &str, query: EntityRemoval) -> ApiResult<Empty> {
    let with_keys = match &query.with_keys {
        Some(text) => text.parse::<bool>().map_err(|_| ApiError::invalid("withKeys must be true or false"))?,
        None => false,
    };
    let entities = of_tenant(store, query.tenant.as_deref()).await?;
    let found = entities.find(kind, name).await?;
    if with_keys {
        entities.delete_keys(author, found.id).await?;
    }
    match entities.replace(author, &found, None).await {
        Err(AdministrationError::Refused(Refusal::InUse, why)) => {
            let advice = match kind {
                EntityKind::User => "`--with-keys` revokes them.".to_owned(),
                _ => format!("`cairn admin {kind} show {name}` names them."),
            };
            Err(Refusal::InUse.because(format!("{why} {advice}")).into())
        }
        deleted => Ok(deleted.map(|()| Empty {})?),
    }
}
