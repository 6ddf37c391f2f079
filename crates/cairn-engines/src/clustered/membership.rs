//! Which databases form one store (ADR 16). The first database lists the others, and each of those records its own number.
//!
//! Startup fails if the configuration omits a database, swaps two, or names one of another store. Otherwise buckets would be
//! missing, or be created where other gateways do not see them.

use cairn_catalog::notes::{DATABASES, MEMBERSHIP, Note};
use cairn_catalog::{Catalog, ListAfter};
use cairn_types::StoreId;
use serde::{Deserialize, Serialize};

use super::with_retries;
use crate::ServeError;

const LIST: Note<List> = DATABASES.json();
const MEMBER: Note<Member> = MEMBERSHIP.json();
const CANNOT_READ: &str = "cannot read the store's list of databases";
const CANNOT_SAVE: &str = "cannot save the store's list of databases";

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct List {
    format: u32,
    /// In the order of their numbers.
    stores: Vec<StoreId>,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Member {
    format: u32,
    first: StoreId,
    number: usize,
}

/// Returns the store ids of the additional databases. Fails if `first` is itself an additional database.
pub async fn listed(first: &Catalog) -> Result<Vec<StoreId>, ServeError> {
    if let (_, Some(Member { first, number, .. })) = with_retries(CANNOT_READ, || MEMBER.load(first)).await? {
        return Err(ServeError(format!(
            "[postgresql] names additional database {number} of store {first}. Nothing was changed. Put that store's first \
             database in [postgresql], and this one in [[additional_databases]]."
        )));
    }
    let (_, list) = with_retries(CANNOT_READ, || LIST.load(first)).await?;
    Ok(list.unwrap_or_default().stores)
}

/// A catalog database with the ID of the store that it holds.
#[derive(Clone, Copy)]
pub struct StoreCatalog<'a> {
    pub catalog: &'a Catalog,
    pub store: StoreId,
}

/// Adds a database to the store under `number`, or verifies that it already has that number.
///
/// The first database's list is authoritative, so a database is marked only after it is listed.
pub async fn join(first: StoreCatalog<'_>, number: usize, own: StoreCatalog<'_>) -> Result<(), ServeError> {
    if own.store == first.store {
        return mismatch(&format!("additional database {number} is the same as the first database"));
    }
    let expected = Member { format: MEMBERSHIP.version, first: first.store, number };
    let (_, found) = with_retries(CANNOT_READ, || MEMBER.load(own.catalog)).await?;
    match &found {
        Some(found) if *found != expected => {
            let Member { first, number: other, .. } = found;
            return mismatch(&format!("additional database {number} is database {other} of store {first}"));
        }
        Some(_) => {}
        None => {
            // A database with tenants is a separate store.
            let tenants = || own.catalog.list_tenants(ListAfter { after: None, limit: 1 });
            if !with_retries("cannot query an additional database", tenants).await?.entries.is_empty() {
                return mismatch(&format!("additional database {number} holds a separate store, {}", own.store));
            }
        }
    }
    add_to_list(first.catalog, number, own.store).await?;
    if found.is_none() {
        // Another gateway may already have saved the same note.
        with_retries(CANNOT_SAVE, || MEMBER.save(own.catalog, 0, &expected)).await?;
    }
    Ok(())
}

/// Lists `store` under `number` in the first database, unless it is listed there already.
async fn add_to_list(first: &Catalog, number: usize, store: StoreId) -> Result<(), ServeError> {
    // Another gateway may save first, so the list is read again after each save.
    loop {
        let (revision, list) = with_retries(CANNOT_READ, || LIST.load(first)).await?;
        let mut list = list.unwrap_or_default();
        if let Some(listed) = list.stores.get(number - 1) {
            return ensure_listed(number, *listed, store);
        }
        let count = list.stores.len();
        if count + 1 != number {
            return mismatch(&format!("the store has {count} additional databases, so this one cannot be number {number}"));
        }
        list.format = DATABASES.version;
        list.stores.push(store);
        with_retries(CANNOT_SAVE, || LIST.save(first, revision, &list)).await?;
    }
}

/// Checks that the configured database with this number holds the store that the first database lists for it.
pub fn ensure_listed(number: usize, listed: StoreId, configured: StoreId) -> Result<(), ServeError> {
    if listed == configured {
        return Ok(());
    }
    mismatch(&format!("the store's database {number} is {listed}, but the configured one is {configured}"))
}

fn mismatch(message: &str) -> Result<(), ServeError> {
    Err(ServeError(format!("{message}. Nothing was changed. List the databases in the order in which they were added.")))
}

#[cfg(test)]
mod tests {
    use cairn_catalog::{CreateTenant, InMemoryCatalog, Limits};
    use cairn_disk::Environment;

    use super::*;

    fn holding(catalog: &Catalog, store: StoreId) -> StoreCatalog<'_> {
        StoreCatalog { catalog, store }
    }

    fn catalog() -> InMemoryCatalog {
        InMemoryCatalog::in_memory(Limits::default(), Environment::real().clock)
    }

    #[tokio::test]
    async fn databases_join_once_and_are_verified_afterwards() {
        let first = catalog();
        let one = catalog();
        let two = catalog();
        let stores = [StoreId(1), StoreId(2), StoreId(3)];
        let [of_first, of_one, of_two] = stores;
        assert!(listed(&first).await.unwrap().is_empty());
        let gap = join(holding(&first, of_first), 2, holding(&two, of_two)).await.unwrap_err();
        assert!(gap.0.contains("has 0 additional databases"), "{gap}");
        let again = join(holding(&first, of_first), 1, holding(&first, of_first)).await.unwrap_err();
        assert!(again.0.contains("is the same as the first database"), "{again}");
        // The rejected databases were not marked.
        for _ in 0..2 {
            join(holding(&first, of_first), 1, holding(&one, of_one)).await.unwrap();
            join(holding(&first, of_first), 2, holding(&two, of_two)).await.unwrap();
        }
        assert_eq!(listed(&first).await.unwrap(), [of_one, of_two]);

        let swapped = join(holding(&first, of_first), 1, holding(&two, of_two)).await.unwrap_err();
        assert!(swapped.0.contains("additional database 1 is database 2 of store"), "{swapped}");
        let as_first = listed(&one).await.unwrap_err();
        assert!(as_first.0.contains("additional database 1 of store"), "{as_first}");
        let emptied = join(holding(&first, of_first), 1, holding(&catalog(), StoreId(9))).await.unwrap_err();
        assert!(emptied.0.contains("the store's database 1 is"), "{emptied}");
        let other = catalog();
        other.commits().create_tenant(CreateTenant { name: "default".parse().unwrap(), uid: None }).await.unwrap();
        let own = join(holding(&first, of_first), 3, holding(&other, StoreId(4))).await.unwrap_err();
        assert!(own.0.contains("holds a separate store"), "{own}");
    }

    #[tokio::test]
    async fn the_notes_are_stable() {
        let text = r#"{"format":1,"stores":["34b11cc0f72657ce73c55c42e33a27ca"]}"#;
        cairn_testkit::notes::assert_stable(|| LIST, "databases", text).await;
        let text = r#"{"format":1,"first":"34b11cc0f72657ce73c55c42e33a27ca","number":2}"#;
        cairn_testkit::notes::assert_stable(|| MEMBER, "part", text).await;
    }
}
