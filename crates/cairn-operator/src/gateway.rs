//! The operator's interface to the gateways: the admin API, and S3 probes with a user's key.

use std::time::Duration;

use cairn_types::BucketName;
use futures::future::BoxFuture;

use crate::secrets::Endpoint;

/// A failed gateway request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GatewayError {
    /// The entity already exists.
    #[error("{0}")]
    Exists(String),
    /// The entity does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The entity is not empty.
    #[error("{0}")]
    InUse(String),
    /// Object Lock may retain some of the bucket's versions.
    #[error("{0}")]
    Retained(String),
    /// The tenant has reached its bucket limit.
    #[error("{0}")]
    TooMany(String),
    /// Any other failure, including an unknown outcome. The operator retries.
    #[error("{0}")]
    Other(String),
}

/// The future that a gateway request returns.
pub type GatewayFuture<'a, T> = BoxFuture<'a, Result<T, GatewayError>>;

/// A tenant, which holds the buckets of one namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tenant {
    /// The tenant's name.
    pub name: String,
    /// The UID of its namespace.
    pub uid: Option<String>,
}

/// A bucket's state in the gateway.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BucketState {
    /// Whether versioning is enabled or suspended. `None` if it was never enabled.
    pub versioning: Option<bool>,
    /// The default retention in compliance mode, in days. 0 if there is none or if it is in governance mode.
    pub retention_days: u32,
    /// The bucket's quota.
    pub quota: Quota,
    /// The number of objects.
    pub objects: u64,
    /// The size of all versions and incomplete multipart uploads.
    pub bytes: u64,
    /// The creation time, which distinguishes the bucket from a recreated one.
    pub created: String,
}

/// A bucket's limits. `None` is unlimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Quota {
    /// The limit on [`BucketState::objects`].
    pub objects: Option<u64>,
    /// The limit on [`BucketState::bytes`].
    pub bytes: Option<u64>,
}

impl BucketState {
    /// Whether the bucket has reached its quota.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.reaches(10)
    }

    /// Whether the bucket has reached 90 % of its quota, so that a large object may not fit.
    #[must_use]
    pub fn is_nearly_full(&self) -> bool {
        self.reaches(9)
    }

    fn reaches(&self, tenths: u128) -> bool {
        let reaches = |held: u64, most: Option<u64>| most.is_some_and(|most| u128::from(held) * 10 >= u128::from(most) * tenths);
        reaches(self.objects, self.quota.objects) || reaches(self.bytes, self.quota.bytes)
    }
}

/// A key's permissions on its bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Read and list.
    Read,
    /// Read, list, write and delete.
    Write,
}

/// An access key as the gateway lists it, without its secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Key {
    /// The access key ID.
    pub access_key_id: String,
    /// The description that identifies its owner and user.
    pub description: String,
    /// Whether it has an expiry in the future.
    pub expires: bool,
    /// Its only grant: a bucket and the access to it. `None` for all other keys, and if the bucket was deleted.
    pub grant: Option<(String, Access)>,
}

/// An access key with its secret.
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    /// The access key ID.
    pub access_key_id: String,
    /// The secret access key.
    pub secret_access_key: String,
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Credentials").field("access_key_id", &self.access_key_id).finish_non_exhaustive()
    }
}

/// The result of probing a bucket with a user's key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProbeResult {
    /// The key works.
    Succeeded,
    /// The probe failed, with this message. The operator retries.
    Failed(String),
}

/// One gateway, or several behind one address.
pub trait Gateway: Send + Sync {
    /// Returns the tenant with this name.
    fn tenant<'a>(&'a self, name: &'a str) -> GatewayFuture<'a, Option<Tenant>>;

    /// Creates a tenant. Errors: [`GatewayError::Exists`].
    fn create_tenant<'a>(&'a self, name: &'a str, uid: &'a str) -> GatewayFuture<'a, ()>;

    /// Returns a bucket of a tenant.
    fn bucket<'a>(&'a self, tenant: &'a str, name: &'a BucketName) -> GatewayFuture<'a, Option<BucketState>>;

    /// Creates a bucket. Errors: [`GatewayError::Exists`], [`GatewayError::TooMany`].
    fn create_bucket<'a>(&'a self, tenant: &'a str, name: &'a BucketName) -> GatewayFuture<'a, ()>;

    /// Enables or suspends versioning.
    fn set_versioning<'a>(&'a self, tenant: &'a str, name: &'a BucketName, enabled: bool) -> GatewayFuture<'a, ()>;

    /// Enables Object Lock on a versioned bucket, with a default retention in compliance mode.
    fn set_lock<'a>(&'a self, tenant: &'a str, name: &'a BucketName, days: u32) -> GatewayFuture<'a, ()>;

    /// Sets a bucket's quota.
    fn set_quota<'a>(&'a self, tenant: &'a str, name: &'a BucketName, quota: Quota) -> GatewayFuture<'a, ()>;

    /// Deletes an empty bucket. `created` keeps a delayed request from deleting a recreated bucket. Errors:
    /// [`GatewayError::NotFound`], [`GatewayError::InUse`].
    fn delete_bucket<'a>(&'a self, tenant: &'a str, name: &'a BucketName, created: &'a str) -> GatewayFuture<'a, ()>;

    /// Moves a bucket with its contents to the trash. Errors: [`GatewayError::NotFound`], [`GatewayError::Retained`].
    fn trash_bucket<'a>(&'a self, tenant: &'a str, name: &'a BucketName, created: &'a str) -> GatewayFuture<'a, ()>;

    /// Lists the tenant's keys whose description starts with `description`.
    fn keys<'a>(&'a self, tenant: &'a str, description: &'a str) -> GatewayFuture<'a, Vec<Key>>;

    /// Creates a key for one bucket.
    fn create_key<'a>(
        &'a self,
        tenant: &'a str,
        bucket: &'a BucketName,
        access: Access,
        description: &'a str,
    ) -> GatewayFuture<'a, Credentials>;

    /// Sets a key to expire after a delay. Errors: [`GatewayError::NotFound`].
    fn expire_key<'a>(&'a self, access_key_id: &'a str, after: Duration) -> GatewayFuture<'a, ()>;

    /// Revokes a key. Succeeds if the key does not exist.
    fn revoke_key<'a>(&'a self, access_key_id: &'a str) -> GatewayFuture<'a, ()>;

    /// Sends requests with a user's key to the published endpoint. They leave no object behind.
    fn probe<'a>(
        &'a self,
        endpoint: &'a Endpoint,
        bucket: &'a BucketName,
        access: Access,
        credentials: &'a Credentials,
    ) -> BoxFuture<'a, ProbeResult>;
}
