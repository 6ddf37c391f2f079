//! Users, groups and managed policies.

use cairn_catalog::{
    AccessKeyName, CatalogError, CatalogResult, ChangeEntity, CreateAccount, CreateTenant, EntitySelection, FindEntities, KeysOf,
    ListAccessKeys, ListRows, UpdateAccessKey,
};
use cairn_types::records::EntityKind::{self, Group, Policy, User};
use cairn_types::records::{EntityId, EntityRecord, KeyOwner};
use cairn_types::{AccountId, StoreFormat, WallTime};
use futures::future::join_all;

use super::directory::key_request;
use super::{World, expect_error, expect_refused};

type Stored = (EntityId, EntityRecord);

async fn change(world: &World<'_>, old: Option<&Stored>, new: Option<EntityRecord>) -> CatalogResult<EntityId> {
    world.catalog.commits().change_entity(ChangeEntity { tenant: world.tenant, old: old.cloned(), new }).await
}

async fn create(world: &World<'_>, kind: EntityKind, name: &str, links: &[&Stored]) -> CatalogResult<Stored> {
    let links = links.iter().map(|(id, record)| (record.kind, *id)).collect();
    let record = EntityRecord { links, ..EntityRecord::new(kind, name, world.account, WallTime(1)) };
    Ok((change(world, None, Some(record.clone())).await?, record))
}

async fn create_key(world: &World<'_>, id: &str, user: Option<&Stored>) -> CatalogResult<()> {
    let mut request = key_request(world, id);
    request.details.origin.owner = user.map(|(id, _)| KeyOwner::User(*id));
    world.catalog.commits().create_access_key(request).await.map(drop)
}

fn key(id: &str) -> AccessKeyName {
    AccessKeyName { access_key_id: id.to_owned() }
}

/// R3: each change raises the epoch. A key's lookup has everything that decides for it.
pub async fn are_linked_only_while_they_exist(world: &World<'_>) {
    let catalog = &world.catalog;
    let tenant = world.tenant;
    catalog.raise_format(StoreFormat::OLDEST).await.unwrap();
    let epoch = catalog.settings_epoch().await.unwrap();
    let policy = create(world, Policy, "read", &[]).await.unwrap();
    assert!(catalog.settings_epoch().await.unwrap() > epoch);
    let group = create(world, Group, "team", &[&policy]).await.unwrap();
    let user = create(world, User, "Ann", &[&group, &policy]).await.unwrap();
    expect_error(create(world, User, "aNN", &[]).await, &CatalogError::Exists("user"));
    expect_error(create(world, Group, "nested", &[&group]).await, &CatalogError::PreconditionFailed);
    create_key(world, "K", Some(&user)).await.unwrap();
    let found = catalog.access_key(key("K")).await.unwrap().unwrap().entities;
    let found: Vec<_> = found.iter().map(|entity| (entity.id, entity.incoming_links)).collect();
    assert_eq!(found, [(user.0, 1), (policy.0, 2), (group.0, 1)]);
    let keys = catalog.list_access_keys(ListAccessKeys { of: KeysOf::User(tenant, user.0), after: None, limit: 9 }).await;
    assert_eq!(keys.unwrap().entries.len(), 1);
    for stored in [&policy, &group, &user] {
        expect_error(change(world, Some(stored), None).await, &CatalogError::InUse(stored.1.kind.noun()));
    }

    // Another tenant can neither find them nor link to them.
    let other = catalog.commits().create_tenant(CreateTenant { name: "other".parse().unwrap(), uid: None }).await.unwrap().id;
    let account = catalog
        .commits()
        .create_account(CreateAccount { id: AccountId([9; 32]), tenant: other, name: "a".into() })
        .await
        .unwrap()
        .id;
    let selected = catalog.entities(FindEntities { tenant: other, selection: EntitySelection::Ids(vec![user.0]) }).await;
    assert!(selected.unwrap().entries.is_empty());
    let foreign = ChangeEntity { tenant: other, old: None, new: Some(EntityRecord { account, ..user.1.clone() }) };
    expect_error(catalog.commits().change_entity(foreign).await, &CatalogError::PreconditionFailed);

    // Of racing changes to the same record, one wins.
    let renamed = |name: &str| EntityRecord { name: name.to_owned(), ..user.1.clone() };
    let outcomes = join_all(["a", "b", "c"].map(|name| change(world, Some(&user), Some(renamed(name))))).await;
    assert_eq!(outcomes.iter().filter(|outcome| outcome.is_ok()).count(), 1, "{outcomes:?}");
    let selection = EntitySelection::Page { kind: User, linked_to: Some(group.0), after: None, limit: 9 };
    let members = catalog.entities(FindEntities { tenant, selection }).await.unwrap().entries;
    assert_eq!(members.len(), 1);

    catalog.commits().delete_access_key(cairn_catalog::DeleteAccessKey::of("K")).await.unwrap();
    for stored in [&(user.0, members[0].record.clone()), &group, &policy] {
        change(world, Some(stored), None).await.unwrap();
    }
    expect_error(create(world, User, "late", &[&group]).await, &CatalogError::PreconditionFailed);
    expect_error(create_key(world, "L", Some(&user)).await, &CatalogError::NotFound("user"));
    let left = catalog.rows(ListRows { table: cairn_catalog::state::tables::ENTITIES, after: None, limit: 9 }).await;
    assert!(left.unwrap().rows.is_empty());
}

/// A6: `user/NAME` in a policy never means both a user and another's key.
pub async fn share_no_name_with_a_key(world: &World<'_>) {
    world.catalog.raise_format(StoreFormat::OLDEST).await.unwrap();
    create_key(world, "app", None).await.unwrap();
    expect_error(create(world, User, "app", &[]).await, &CatalogError::Exists("access key"));
    let ann = create(world, User, "ann", &[]).await.unwrap();
    expect_refused(create_key(world, "ann", None).await);
    create_key(world, "ann", Some(&ann)).await.unwrap();
    let renamed = |name: &str| Some(EntityRecord { name: name.to_owned(), ..ann.1.clone() });
    expect_error(change(world, Some(&ann), renamed("app")).await, &CatalogError::Exists("access key"));
    change(world, Some(&ann), renamed("anna")).await.unwrap();
    expect_error(create(world, User, "ann", &[]).await, &CatalogError::Exists("access key"));
}

/// A6.
pub async fn let_an_owner_enable_only_what_they_disabled(world: &World<'_>) {
    world.catalog.raise_format(StoreFormat::OLDEST).await.unwrap();
    create_key(world, "K", None).await.unwrap();
    let set = async |enabled, is_by_owner| {
        world
            .catalog
            .commits()
            .update_access_key(UpdateAccessKey { enabled: Some(enabled), is_by_owner, ..UpdateAccessKey::of("K") })
            .await
    };
    for (disabled_by_owner, may_enable) in
        [(&[true][..], true), (&[false], false), (&[true, false], false), (&[false, true], false)]
    {
        set(true, false).await.unwrap();
        for is_by_owner in disabled_by_owner {
            set(false, *is_by_owner).await.unwrap();
        }
        assert_eq!(set(true, true).await.is_ok(), may_enable, "{disabled_by_owner:?}");
    }
}
