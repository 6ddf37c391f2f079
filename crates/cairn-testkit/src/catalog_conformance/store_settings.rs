//! Store settings.

use bytes::Bytes;
use cairn_catalog::{
    CatalogError, CatalogResult, ChangeStoreSetting, ListStoreSettings, STORE_SETTING_LENGTH_MAX, STORE_SETTING_NAME_LENGTH_MAX,
    SettingCondition, StoreSettingName,
};
use cairn_types::StoreFormat;
use cairn_types::codec::Record;
use cairn_types::records::{Kind, KindChange, OfStore, PublicAccessBlock, PublicBlockRecord, Registered};
use futures::future::join_all;

use super::World;
use super::upgrade::{Motto, put_motto};

const KIND: Kind = <Motto as Registered<OfStore>>::KIND;

fn encoded(text: &str) -> Bytes {
    Motto(text.to_owned()).encode()
}

async fn change(world: &World<'_>, name: &str, change: KindChange<OfStore>, condition: SettingCondition) -> CatalogResult<()> {
    world.catalog.commits().change_store_setting(ChangeStoreSetting { name: name.to_owned(), change, condition }).await
}

/// U1: a new kind needs its format. R3: a change raises the settings epoch. Of racing conditional writers, one wins.
pub async fn change_under_their_conditions(world: &World<'_>) {
    let catalog = &world.catalog;
    let read = async || catalog.store_setting(StoreSettingName { kind: KIND.number, name: "a".to_owned() }).await.unwrap();
    let epoch = async || catalog.settings_epoch().await.unwrap();
    assert_eq!(change(world, "a", put_motto("early"), SettingCondition::None).await, Err(CatalogError::UpgradeRequired(KIND)));
    catalog.raise_format(StoreFormat::CURRENT).await.unwrap();
    assert_eq!(read().await, None);

    let before = epoch().await;
    let texts = ["one", "two", "three", "four"];
    let results = join_all(texts.map(|text| change(world, "a", put_motto(text), SettingCondition::Absent))).await;
    assert_eq!(results.iter().filter(|result| **result == Err(CatalogError::PreconditionFailed)).count(), 3, "{results:?}");
    let winner = texts[results.iter().position(Result::is_ok).unwrap()];
    assert_eq!(read().await, Some(encoded(winner)));
    let after = epoch().await;
    assert!(after > before);
    change(world, "a", put_motto(winner), SettingCondition::None).await.unwrap();
    assert_eq!(epoch().await, after, "the same record again is no change");

    let delete =
        async |expected| change(world, "a", KindChange::delete::<Motto>(), SettingCondition::Equals(encoded(expected))).await;
    assert_eq!(delete("other").await, Err(CatalogError::PreconditionFailed));
    delete(winner).await.unwrap();
    assert_eq!(read().await, None);
    assert!(epoch().await > after);

    for (name, text) in
        [("x".repeat(STORE_SETTING_NAME_LENGTH_MAX + 1), String::new()), (String::new(), "x".repeat(STORE_SETTING_LENGTH_MAX))]
    {
        let refused = change(world, &name, put_motto(&text), SettingCondition::None).await;
        assert!(matches!(refused, Err(CatalogError::Refused(_))), "{refused:?}");
    }
}

/// A listing has one kind, in the order of the names.
pub async fn are_listed_by_kind_and_prefix(world: &World<'_>) {
    world.catalog.raise_format(StoreFormat::CURRENT).await.unwrap();
    for name in ["b/2", "", "b/1", "a", "c"] {
        change(world, name, put_motto(name), SettingCondition::None).await.unwrap();
    }
    let other_kind = KindChange::put(&PublicBlockRecord { block: PublicAccessBlock::ALL });
    change(world, "b/3", other_kind, SettingCondition::None).await.unwrap();
    let list = async |prefix: &str, after: Option<&str>, limit| {
        let request = ListStoreSettings { kind: KIND.number, prefix: prefix.to_owned(), after: after.map(str::to_owned), limit };
        let page = world.catalog.list_store_settings(request).await.unwrap();
        assert!(page.entries.iter().all(|(name, value)| *value == encoded(name)));
        (page.entries.into_iter().map(|(name, _)| name).collect::<Vec<_>>().join(","), page.is_truncated)
    };
    assert_eq!(list("", None, 10).await, (",a,b/1,b/2,c".to_owned(), false));
    assert_eq!(list("b/", None, 1).await, ("b/1".to_owned(), true));
    assert_eq!(list("b/", Some("b/1"), 1).await, ("b/2".to_owned(), false));
}
