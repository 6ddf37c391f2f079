//! Records which tenants, buckets and users from manifests have ever existed, so that a starting gateway does not recreate one
//! that was deleted (K6).

use cairn_types::BucketName;
use cairn_types::records::{DeclaredBucketRecord, TenantName};

use super::Directory;
use crate::administration::AdministrationResult;
use crate::api::{Author, StoreError};
use crate::entities::Refusal;

/// The limit on the users in one request. A manifest has 64 users and the default user, and removed users can still have keys.
const NEW_USERS_MAX: usize = 256;
/// The limit on the users in a record. Above it, the record drops the users that left the manifests longest ago.
const USERS_MAX: usize = 512;
const USER_BYTES_MAX: usize = 63;

/// What has existed of a bucket that manifests declare.
#[derive(Debug, Clone)]
pub struct DeclaredBucket {
    /// Whether a tenant of that name has existed.
    pub had_tenant: bool,
    /// The users who have had a key. `None` if no bucket of that name has existed.
    pub users: Option<Vec<String>>,
}

/// A bucket that has existed while a manifest declared it.
#[derive(Debug, Clone)]
pub struct DeclaredName {
    /// The tenant's name.
    pub tenant: String,
    /// The bucket's name.
    pub name: String,
    /// Whether one of its users has had a key.
    pub had_users: bool,
}

/// One page of the declared buckets.
#[derive(Debug, Clone)]
pub struct DeclaredPage {
    /// It can be empty although more pages follow, because the tenants have records too.
    pub buckets: Vec<DeclaredName>,
    /// Where the next page begins.
    pub next: Option<String>,
}

fn setting_name(tenant: &TenantName, bucket: &BucketName) -> String {
    format!("{tenant}/{bucket}")
}

impl Directory {
    /// Returns what has existed of a declared bucket. Neither the tenant nor the bucket needs to exist now.
    pub async fn declared_bucket(&self, tenant: &TenantName, bucket: &BucketName) -> AdministrationResult<DeclaredBucket> {
        let found = self.store.current_setting::<DeclaredBucketRecord>(&setting_name(tenant, bucket)).await?;
        let had_tenant = found.is_some() || self.store.encoded_setting::<DeclaredBucketRecord>(tenant.as_str()).await?.is_some();
        Ok(DeclaredBucket { had_tenant, users: found.map(|record| record.users) })
    }

    /// Lists the declared buckets of all tenants.
    pub async fn declared_buckets(&self, after: Option<String>, limit: u32) -> AdministrationResult<DeclaredPage> {
        let page = self.store.list_settings::<DeclaredBucketRecord>("", after, limit).await?;
        let buckets = page.entries.iter().filter_map(|(setting, record)| {
            let (tenant, name) = setting.split_once('/')?;
            Some(DeclaredName { tenant: tenant.to_owned(), name: name.to_owned(), had_users: !record.users.is_empty() })
        });
        let next = page.entries.last().filter(|_| page.is_truncated).map(|(setting, _)| setting.clone());
        Ok(DeclaredPage { buckets: buckets.collect(), next })
    }

    /// Records that a tenant of a manifest has existed.
    pub async fn record_declared_tenant(&self, author: &Author, tenant: &TenantName) -> AdministrationResult<()> {
        let derive = |_| Ok::<_, StoreError>(Some(DeclaredBucketRecord::default()));
        self.store.update_setting(author, tenant.as_str(), derive).await?;
        Ok(())
    }

    /// Records that a bucket and its tenant have existed, and adds to the users who have had a key.
    pub async fn record_declared_bucket(
        &self,
        author: &Author,
        tenant: &TenantName,
        bucket: &BucketName,
        users: &[String],
    ) -> AdministrationResult<()> {
        if users.len() > NEW_USERS_MAX || users.iter().any(|user| user.len() > USER_BYTES_MAX) {
            return Err(
                Refusal::Invalid.because(format!("expected at most {NEW_USERS_MAX} users of {USER_BYTES_MAX} bytes each"))
            );
        }
        self.record_declared_tenant(author, tenant).await?;
        let derive = |old: Option<DeclaredBucketRecord>| {
            let mut all = old.unwrap_or_default().users;
            all.retain(|user| !users.contains(user));
            all.extend_from_slice(users);
            all.drain(..all.len().saturating_sub(USERS_MAX));
            Ok::<_, StoreError>(Some(DeclaredBucketRecord { users: all }))
        };
        self.store.update_setting(author, &setting_name(tenant, bucket), derive).await?;
        Ok(())
    }
}
