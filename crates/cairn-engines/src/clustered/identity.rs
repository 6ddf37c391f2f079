//! The identity of the store in a catalog. The first gateway records it and every other gateway compares it with its own
//! configuration, so that a misconfigured gateway serves nothing.

use cairn_catalog::notes::{IDENTITY, Note, NoteAccess};
use cairn_catalog::postgres::{PostgresSettings, peek_note};
use cairn_catalog::{Catalog, CatalogResult};
use cairn_disk::Random;
use cairn_store::secrets::{KeyRing, MasterKeyId};
use cairn_types::ids::ZONE_COUNT;
use cairn_types::{StoreId, ZoneName};
use serde::{Deserialize, Serialize};

use super::with_retries;
use crate::ServeError;

const NOTE: Note<Identity> = IDENTITY.json();

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Identity {
    format: u32,
    store: StoreId,
    /// In index order, which locators depend on.
    zones: [String; ZONE_COUNT],
    /// The key's identifier, which reveals nothing about the key.
    master_key: String,
}

/// Returns the id of the store in `catalog`. If there is none and `may_create` succeeds, creates one.
pub async fn load_or_create<Attempt: Future<Output = Result<(), ServeError>>>(
    catalog: &Catalog,
    may_create: impl Fn() -> Attempt,
    zones: &[ZoneName; ZONE_COUNT],
    master_key: MasterKeyId,
    random: &dyn Random,
) -> Result<StoreId, ServeError> {
    let mut id = [0; 16];
    random.fill(&mut id);
    let own = Identity {
        format: IDENTITY.version,
        store: StoreId(u128::from_be_bytes(id)),
        zones: zones.each_ref().map(ToString::to_string),
        master_key: master_key.to_string(),
    };
    loop {
        if let Some(found) = load(catalog).await? {
            return compare(&found, &own);
        }
        if let Err(refused) = may_create().await {
            // The obstacle may be the store that another gateway has created in the meantime.
            return compare(&load(catalog).await?.ok_or(refused)?, &own);
        }
        with_retries("cannot create a store in this catalog", || NOTE.save(catalog, 0, &own)).await?;
        // Another gateway may have won the race, so read the identity back.
    }
}

/// The ID of the store in a database, without any change to that database.
pub async fn peek(settings: &PostgresSettings) -> CatalogResult<Option<StoreId>> {
    Ok(peek_note(settings, NOTE).await?.map(|identity| identity.store))
}

async fn load(catalog: &Catalog) -> Result<Option<Identity>, ServeError> {
    Ok(with_retries("cannot read the store's identity from the catalog", || NOTE.load(catalog)).await?.1)
}

/// The key of the ring that the store's identity names, or the ring's first key if there is none.
pub async fn matching_key(catalog: &Catalog, keys: &KeyRing) -> Result<MasterKeyId, ServeError> {
    let noted = load(catalog).await?;
    if let Some(noted) = noted
        && let Some(id) = keys.ids().find(|id| id.to_string() == noted.master_key)
    {
        return Ok(id);
    }
    Ok(keys.current().id())
}

/// Records the master key that a gateway must have to start (C5).
pub async fn record_master_key(notes: NoteAccess<'_>, master_key: MasterKeyId) -> Result<(), ServeError> {
    let master_key = master_key.to_string();
    let mut exists = false;
    let change = |found: Option<Identity>| {
        exists = found.is_some();
        let found = found?;
        if found.master_key == master_key {
            return None;
        }
        Some(Identity { master_key: master_key.clone(), ..found })
    };
    let failed = |error: &dyn std::fmt::Display| ServeError(format!("cannot record the master key in the catalog: {error}."));
    NOTE.update(notes, change).await.map_err(|error| failed(&error))?;
    if exists { Ok(()) } else { Err(failed(&"the store has no identity")) }
}

/// Checks that a gateway with the identity `own` may serve the recorded store.
fn compare(noted: &Identity, own: &Identity) -> Result<StoreId, ServeError> {
    if noted.zones != own.zones {
        return Err(ServeError(format!(
            "the store has the zones {}, in this order, but this configuration has {}. Nothing was changed. List the zones as the \
             other gateways do.",
            noted.zones.join(", "),
            own.zones.join(", ")
        )));
    }
    if noted.master_key != own.master_key {
        return Err(ServeError(format!(
            "the store's secrets are encrypted with master key {}, but this gateway's file holds key {}. Nothing was changed. Use \
             the same key file as the other gateways.",
            noted.master_key, own.master_key
        )));
    }
    Ok(noted.store)
}

#[cfg(test)]
mod tests {
    use cairn_catalog::{InMemoryCatalog, Limits};
    use cairn_disk::{Environment, SystemRandom};
    use cairn_store::secrets::MasterKey;

    use super::*;

    fn names(text: [&str; ZONE_COUNT]) -> [ZoneName; ZONE_COUNT] {
        text.map(|name| name.parse().unwrap())
    }

    #[tokio::test]
    async fn gateways_agree_on_the_store_and_mismatches_are_reported() {
        let random = SystemRandom::new();
        let catalog = InMemoryCatalog::in_memory(Limits::default(), Environment::real().clock);
        let key = MasterKey::generate(&random).id();
        let zones = names(["a", "b", "c"]);
        let free = || async { Ok(()) };
        let taken = || async { Err(ServeError("taken".to_owned())) };
        assert_eq!(load_or_create(&catalog, taken, &zones, key, &random).await.unwrap_err().0, "taken");
        let gateways = (0..8).map(|_| load_or_create(&catalog, free, &zones, key, &random));
        let settled: Vec<StoreId> = futures::future::join_all(gateways).await.into_iter().map(Result::unwrap).collect();
        assert!(settled.iter().all(|store| *store == settled[0]), "{settled:?}");

        let moved = load_or_create(&catalog, free, &names(["b", "a", "c"]), key, &random).await.unwrap_err();
        assert!(moved.0.contains("has the zones a, b, c, in this order, but this configuration has b, a, c"), "{moved}");
        let other = load_or_create(&catalog, free, &zones, MasterKey::generate(&random).id(), &random).await.unwrap_err();
        assert!(other.0.contains("same key file as the other gateways"), "{other}");
        assert_eq!(
            load_or_create(&catalog, taken, &zones, key, &random).await.unwrap(),
            settled[0],
            "an existing store needs no permission"
        );
    }

    // C5
    #[tokio::test]
    async fn a_gateway_needs_the_recorded_master_key_on_any_line() {
        let random = SystemRandom::new();
        let catalog = InMemoryCatalog::in_memory(Limits::default(), Environment::real().clock);
        let old = MasterKey::generate(&random);
        let new = MasterKey::generate(&random);
        let starts = async |keys: KeyRing| {
            let key = matching_key(&catalog, &keys).await.unwrap();
            load_or_create(&catalog, || async { Ok(()) }, &names(["a", "b", "c"]), key, &random).await.is_ok()
        };
        let both = KeyRing::with_former(new.clone(), vec![old.clone()]);
        assert!(starts(KeyRing::new(old.clone())).await && starts(both.clone()).await);
        assert!(!starts(KeyRing::new(new.clone())).await);
        record_master_key(catalog.notes(), new.id()).await.unwrap();
        assert!(starts(KeyRing::new(new)).await && starts(both).await);
        assert!(!starts(KeyRing::new(old)).await);
    }

    #[tokio::test]
    async fn a_store_with_a_newer_format_is_refused() {
        let refusal = async |text| load(&*cairn_testkit::notes::catalog_with("store", text).await).await.unwrap_err().0;
        assert!(refusal(r#"{"format":2,"whatever":1}"#).await.contains("has format 2"));
        assert!(refusal("no").await.contains("cannot parse"));
    }

    #[tokio::test]
    async fn the_note_is_stable() {
        let text = concat!(
            r#"{"format":1,"store":"34b11cc0f72657ce73c55c42e33a27ca","zones":["geneva","gland","lucerne"],"#,
            r#""masterKey":"12d54d8323100b9e"}"#
        );
        cairn_testkit::notes::assert_stable(|| NOTE, "store", text).await;
    }
}
