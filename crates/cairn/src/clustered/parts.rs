//! Which databases make one store (ADR 16): the first lists the others, and each of them says which one it is. A configuration that leaves one out, swaps two or names a stranger's ends the start with
//! words: buckets would be missing, or be made where nobody else looks.

use bytes::Bytes;
use cairn_catalog::prelude::*;
use cairn_catalog::{ListAfter, SaveNote};
use cairn_types::StoreId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::patiently;
use crate::serve::ServeError;

/// In the first database: the stores of the others, in the order of their numbers.
const LIST: &str = "databases";
/// In each other one: whose it is.
const PART: &str = "part";
/// The format that is written.
const FORMAT: u32 = 1;

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct List {
    format: u32,
    stores: Vec<StoreId>,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Part {
    format: u32,
    first: StoreId,
    number: usize,
}

async fn noted<T: DeserializeOwned>(catalog: &dyn Catalog, name: &str) -> Result<Option<(u64, T)>, ServeError> {
    let found = patiently("the catalog does not say which databases its store has", || catalog.note(name.to_owned())).await?;
    let Some(found) = found else { return Ok(None) };
    let note = serde_json::from_slice(&found.text).map_err(|error| {
        ServeError(format!("what the catalog says of its store's databases cannot be read: {error}. Nothing was changed."))
    })?;
    Ok(Some((found.revision, note)))
}

async fn save(catalog: &dyn Catalog, name: &str, revision: u64, note: &impl Serialize) -> Result<bool, ServeError> {
    let text = serde_json::to_vec(note).map_err(|error| ServeError(error.to_string()))?;
    let note = SaveNote { name: name.to_owned(), revision, text: Bytes::from(text) };
    patiently("the store's databases cannot be noted", || catalog.save_note(note.clone())).await
}

/// The stores of the further databases that this first one has, if it is a first one.
pub async fn listed(first: &dyn Catalog) -> Result<Vec<StoreId>, ServeError> {
    if let Some((_, Part { first, number, .. })) = noted::<Part>(first, PART).await? {
        return Err(ServeError(format!(
            "this configuration has the database {number} of the store {first} for its first one. Nothing was changed: name that store's first database in [postgresql], and this one in \
             [[further_databases]]."
        )));
    }
    Ok(noted::<List>(first, LIST).await?.map(|(_, list)| list.stores).unwrap_or_default())
}

/// Takes a database into the store as that of this number, or sees that it is that one. The first one's list decides; a database is marked only once it stands there.
pub async fn join(first: (&dyn Catalog, StoreId), number: usize, own: (&dyn Catalog, StoreId)) -> Result<(), ServeError> {
    let stranger = |words: String| {
        Err(ServeError(format!("{words}. Nothing was changed: databases are named in the order in which the store got them.")))
    };
    if own.1 == first.1 {
        return stranger(format!("the further database {number} is the first one once more"));
    }
    let part = Part { format: FORMAT, first: first.1, number };
    let found = noted::<Part>(own.0, PART).await?.map(|(_, found)| found);
    match &found {
        Some(found) if *found != part => {
            let Part { first, number: other, .. } = found;
            return stranger(format!("the further database {number} is the database {other} of the store {first}"));
        }
        Some(_) => {}
        None => {
            // One that has tenants is a store of its own.
            let tenants = || own.0.list_tenants(ListAfter { after: None, limit: 1 });
            if !patiently("a further database does not answer", tenants).await?.entries.is_empty() {
                return stranger(format!("the further database {number} holds a store of its own, {}", own.1));
            }
        }
    }
    loop {
        let (revision, mut list) = noted::<List>(first.0, LIST).await?.unwrap_or_default();
        match list.stores.get(number - 1) {
            Some(store) if *store == own.1 => break,
            Some(store) => {
                return stranger(format!("the store's database {number} is {store}, and the one that is named is {}", own.1));
            }
            None if list.stores.len() + 1 != number => {
                return stranger(format!(
                    "the store has {} further databases, and this is to be number {number}",
                    list.stores.len()
                ));
            }
            None => {
                list.format = FORMAT;
                list.stores.push(own.1);
                save(first.0, LIST, revision, &list).await?;
            }
        }
    }
    if found.is_none() {
        // Another gateway may have been first, with the same words.
        save(own.0, PART, 0, &part).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use cairn_catalog::{CreateTenant, InMemoryCatalog, Limits};
    use cairn_disk::Environment;

    use super::*;

    fn catalog() -> InMemoryCatalog {
        InMemoryCatalog::in_memory(Limits::default(), Environment::real().clock)
    }

    #[tokio::test]
    async fn databases_are_taken_in_once_and_known_again() {
        let (first, one, two) = (catalog(), catalog(), catalog());
        let stores = [StoreId(1), StoreId(2), StoreId(3)];
        let [of_first, of_one, of_two] = stores;
        assert!(listed(&first).await.unwrap().is_empty());
        let gap = join((&first, of_first), 2, (&two, of_two)).await.unwrap_err();
        assert!(gap.0.contains("has 0 further databases"), "{gap}");
        let again = join((&first, of_first), 1, (&first, of_first)).await.unwrap_err();
        assert!(again.0.contains("is the first one once more"), "{again}");
        // What was refused was not marked.
        for _ in 0..2 {
            join((&first, of_first), 1, (&one, of_one)).await.unwrap();
            join((&first, of_first), 2, (&two, of_two)).await.unwrap();
        }
        assert_eq!(listed(&first).await.unwrap(), [of_one, of_two]);

        let swapped = join((&first, of_first), 1, (&two, of_two)).await.unwrap_err();
        assert!(swapped.0.contains("the further database 1 is the database 2 of the store"), "{swapped}");
        let as_first = listed(&one).await.unwrap_err();
        assert!(as_first.0.contains("the database 1 of the store"), "{as_first}");
        let emptied = join((&first, of_first), 1, (&catalog(), StoreId(9))).await.unwrap_err();
        assert!(emptied.0.contains("the store's database 1 is"), "{emptied}");
        let other = catalog();
        other.create_tenant(CreateTenant { name: "default".parse().unwrap(), uid: None }).await.unwrap();
        let own = join((&first, of_first), 3, (&other, StoreId(4))).await.unwrap_err();
        assert!(own.0.contains("holds a store of its own"), "{own}");
    }
}
