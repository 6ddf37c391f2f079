//! Typed access to store settings: records that belong to the store or a tenant, stored by kind and name.

use cairn_catalog::{ChangeStoreSetting, SettingCondition};
use cairn_types::TenantId;
use cairn_types::records::{KindChange, OfStore, PublicBlockRecord, Registered};

use super::{ObjectStore, PublicAccessBlock, StoreResult};
use crate::api::Author;

/// Typed methods for the store settings of any [`ObjectStore`].
pub trait StoreSettings: ObjectStore {
    /// Returns a setting, within the staleness limit of rule R3. A corrupt record is an error and never reads as absent.
    fn setting<T: Registered<OfStore>>(&self, name: &str) -> impl Future<Output = StoreResult<Option<T>>> + Send {
        async move { Ok(self.store_setting(T::KIND, name).await?.map(|bytes| T::decode(&bytes)).transpose()?) }
    }

    /// Sets a setting. After [`super::StoreError::PreconditionFailed`], the next read returns the current record.
    fn put_setting<'a, T: Registered<OfStore>>(
        &'a self,
        author: &'a Author,
        name: &str,
        record: &T,
        condition: SettingCondition,
    ) -> impl Future<Output = StoreResult<()>> + Send {
        self.change_store_setting(
            author,
            ChangeStoreSetting { name: name.to_owned(), change: KindChange::put(record), condition },
        )
    }

    /// Deletes a setting. Without a condition, a missing one is not an error.
    fn delete_setting<'a, T: Registered<OfStore>>(
        &'a self,
        author: &'a Author,
        name: &str,
        condition: SettingCondition,
    ) -> impl Future<Output = StoreResult<()>> + Send {
        self.change_store_setting(
            author,
            ChangeStoreSetting { name: name.to_owned(), change: KindChange::delete::<T>(), condition },
        )
    }

    /// The Block Public Access flags that the service or the tenant sets for all of the tenant's buckets.
    fn inherited_block(&self, tenant: TenantId) -> impl Future<Output = StoreResult<PublicAccessBlock>> + Send {
        async move {
            let of_service = self.setting::<PublicBlockRecord>(&PublicBlockRecord::name(None)).await?;
            let of_tenant = self.setting::<PublicBlockRecord>(&PublicBlockRecord::name(Some(tenant))).await?;
            Ok(of_service.iter().chain(&of_tenant).fold(PublicAccessBlock::NONE, |all, record| all.union(record.block)))
        }
    }
}

impl<Store: ObjectStore + ?Sized> StoreSettings for Store {}
