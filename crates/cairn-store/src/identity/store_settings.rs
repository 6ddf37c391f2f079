//! Lists store settings. [`crate::api::StoreSettings`] reads and changes them.

use cairn_catalog::ListStoreSettings;
use cairn_types::records::{OfStore, Registered};

use crate::api::{Page, StoreResult};
use crate::store::Store;

impl Store {
    /// Lists the settings of one kind whose names have a prefix, by name. It reads the catalog and not the cache.
    pub async fn list_settings<T: Registered<OfStore>>(
        &self,
        prefix: &str,
        after: Option<String>,
        limit: u32,
    ) -> StoreResult<Page<(String, T)>> {
        let request = ListStoreSettings { kind: T::KIND.number, prefix: prefix.to_owned(), after, limit };
        let page = self.core.query(|catalog| catalog.list_store_settings(request.clone())).await?;
        let entries = page.entries.into_iter().map(|(name, bytes)| Ok((name, T::decode(&bytes)?)));
        Ok(Page { entries: entries.collect::<StoreResult<_>>()?, is_truncated: page.is_truncated })
    }

    /// Returns all pages of [`Self::list_settings`].
    pub(crate) async fn all_settings<T: Registered<OfStore>>(&self, prefix: &str) -> StoreResult<Vec<(String, T)>> {
        const PAGE: u32 = 1000;
        let mut all = Vec::<(String, T)>::new();
        loop {
            let page = self.list_settings(prefix, all.last().map(|(name, _)| name.clone()), PAGE).await?;
            all.extend(page.entries);
            if !page.is_truncated {
                return Ok(all);
            }
        }
    }
}
