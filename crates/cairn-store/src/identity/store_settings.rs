//! Lists and updates store settings, bypassing the cache. [`crate::api::StoreSettings`] reads and replaces them.

use bytes::Bytes;
use cairn_catalog::{ListStoreSettings, Pages, StoreSettingName};
use cairn_types::records::{OfStore, Registered};

use crate::api::{
    Author, Page, SettingCondition, StoreError, StoreResult, StoreSettings as _, retry_on_conflict, unless_conflict,
};
use crate::batches::SCAN_PAGE;
use crate::store::Store;

impl Store {
    /// Reads a setting's encoded record from the catalog.
    pub async fn encoded_setting<T: Registered<OfStore>>(&self, name: &str) -> StoreResult<Option<Bytes>> {
        let name = StoreSettingName { kind: T::KIND.number, name: name.to_owned() };
        self.core.query(|catalog| catalog.store_setting(name.clone())).await
    }

    /// Reads a setting from the catalog.
    pub async fn current_setting<T: Registered<OfStore>>(&self, name: &str) -> StoreResult<Option<T>> {
        Ok(self.encoded_setting::<T>(name).await?.as_ref().map(T::decode).transpose()?)
    }

    /// Replaces a setting with what `derive` makes of it, and returns that (R4). `None` stands for an absent setting.
    pub(crate) async fn update_setting<T: Registered<OfStore>, E: From<StoreError>>(
        &self,
        author: &Author,
        name: &str,
        derive: impl Fn(Option<T>) -> Result<Option<T>, E>,
    ) -> Result<Option<T>, E> {
        retry_on_conflict(|| async {
            let old = self.encoded_setting::<T>(name).await?;
            let new = derive(old.as_ref().map(T::decode).transpose().map_err(StoreError::from)?)?;
            if new.as_ref().map(T::encode) == old {
                return Ok(Some(new));
            }
            let condition = old.map_or(SettingCondition::Absent, SettingCondition::Equals);
            let outcome = match &new {
                Some(record) => self.put_setting(author, name, record, condition).await,
                None => self.delete_setting::<T>(author, name, condition).await,
            };
            Ok(unless_conflict(outcome)?.map(|()| new))
        })
        .await
    }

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
        Pages::new(|(name, _): &(String, T)| name.clone(), |after| self.list_settings(prefix, after, SCAN_PAGE)).all().await
    }
}
