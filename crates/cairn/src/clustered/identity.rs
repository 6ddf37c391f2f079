//! Whose store a catalog holds: noted by the first gateway, and compared by every other one, so that a gateway with another configuration serves nothing.

use bytes::Bytes;
use cairn_catalog::{Catalog, SaveNote};
use cairn_disk::Random;
use cairn_store::secrets::MasterKeyId;
use cairn_types::ids::ZONE_COUNT;
use cairn_types::{StoreId, ZoneName};
use serde::{Deserialize, Serialize};

use super::patiently;
use crate::serve::ServeError;

const NAME: &str = "store";
/// The format that is written.
const FORMAT: u32 = 1;

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Identity {
    format: u32,
    store: StoreId,
    /// In their order, which locators go by.
    zones: [String; ZONE_COUNT],
    /// Says nothing of the key.
    master_key: String,
}

/// The store of this catalog, which is made where there is none, once `may_begin` says that nothing speaks against it.
pub async fn settle<Asked: Future<Output = Result<(), ServeError>>>(
    catalog: &dyn Catalog,
    may_begin: impl Fn() -> Asked,
    zones: &[ZoneName; ZONE_COUNT],
    master_key: MasterKeyId,
    random: &dyn Random,
) -> Result<StoreId, ServeError> {
    let mut id = [0; 16];
    random.fill(&mut id);
    let own = Identity {
        format: FORMAT,
        store: StoreId(u128::from_be_bytes(id)),
        zones: zones.each_ref().map(ToString::to_string),
        master_key: master_key.to_string(),
    };
    loop {
        let found = patiently("the catalog does not say whose store it holds", || catalog.note(NAME.to_owned())).await?;
        if let Some(found) = found {
            return compare(&found.text, &own).map_err(ServeError);
        }
        if let Err(refused) = may_begin().await {
            // What speaks against it may be what another gateway has made since.
            let found = patiently("the catalog does not say whose store it holds", || catalog.note(NAME.to_owned())).await?;
            return match found {
                Some(found) => compare(&found.text, &own).map_err(ServeError),
                None => Err(refused),
            };
        }
        let text = serde_json::to_vec(&own).map_err(|error| ServeError(error.to_string()))?;
        let note = SaveNote { name: NAME.to_owned(), revision: 0, text: Bytes::from(text) };
        patiently("a store cannot be made in this catalog", || catalog.save_note(note.clone())).await?;
        // Whoever was first: what stands there now is read.
    }
}

/// Whether a gateway with this configuration may serve what is noted; in words why not.
fn compare(noted: &[u8], own: &Identity) -> Result<StoreId, String> {
    #[derive(Deserialize)]
    struct Format {
        format: u32,
    }
    let unreadable =
        |error: serde_json::Error| format!("what the catalog says of its store cannot be read: {error}. Nothing was changed.");
    let Format { format } = serde_json::from_slice(noted).map_err(unreadable)?;
    if format != FORMAT {
        return Err(format!(
            "the catalog's store is of format {format}, and this version of Cairn knows format {FORMAT}. Nothing was changed: use the version that the other gateways have."
        ));
    }
    let noted: Identity = serde_json::from_slice(noted).map_err(unreadable)?;
    if noted.zones != own.zones {
        return Err(format!(
            "the catalog's store has the zones {}, in this order, and this configuration has {}. Nothing was changed: the configuration has to name the zones as those of the other gateways do.",
            noted.zones.join(", "),
            own.zones.join(", ")
        ));
    }
    if noted.master_key != own.master_key {
        return Err(format!(
            "the store's secrets are sealed under the master key {}, and the file of this gateway holds {}. Nothing was changed: give it the file that the other gateways have.",
            noted.master_key, own.master_key
        ));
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
    async fn gateways_of_one_store_agree_on_it_and_others_are_told_what_differs() {
        let random = SystemRandom::new();
        let catalog = InMemoryCatalog::in_memory(Limits::default(), Environment::real().clock);
        let (key, zones) = (MasterKey::generate(&random).id(), names(["a", "b", "c"]));
        let free = || async { Ok(()) };
        let taken = || async { Err(ServeError("taken".to_owned())) };
        assert_eq!(settle(&catalog, taken, &zones, key, &random).await.unwrap_err().0, "taken");
        let gateways = (0..8).map(|_| settle(&catalog, free, &zones, key, &random));
        let settled: Vec<StoreId> = futures::future::join_all(gateways).await.into_iter().map(Result::unwrap).collect();
        assert!(settled.iter().all(|store| *store == settled[0]), "{settled:?}");

        let moved = settle(&catalog, free, &names(["b", "a", "c"]), key, &random).await.unwrap_err();
        assert!(moved.0.contains("has the zones a, b, c, in this order, and this configuration has b, a, c"), "{moved}");
        let other = settle(&catalog, free, &zones, MasterKey::generate(&random).id(), &random).await.unwrap_err();
        assert!(other.0.contains("give it the file that the other gateways have"), "{other}");
        assert_eq!(
            settle(&catalog, taken, &zones, key, &random).await.unwrap(),
            settled[0],
            "one that is there is asked nothing"
        );
    }

    #[test]
    fn a_store_of_a_later_format_is_left_alone() {
        let own =
            Identity { format: 1, store: StoreId(1), zones: ["a", "b", "c"].map(str::to_owned), master_key: "k".to_owned() };
        assert!(compare(br#"{"format":2,"whatever":1}"#, &own).unwrap_err().contains("is of format 2"));
        assert!(compare(b"no", &own).unwrap_err().contains("cannot be read"));
    }
}
