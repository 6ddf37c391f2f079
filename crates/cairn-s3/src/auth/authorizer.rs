//! Builds the inputs of an access decision from the store's types. [`cairn_policy::decide`] makes the decision (A1).

pub use cairn_policy::Action;
use cairn_policy::{Authority, BucketFacts, Context, Identity, KeyFacts, Object, ObjectFacts, Request, Target};
use cairn_store::api::{Access, AccessKey, Bucket, GrantScope, ObjectHead, PublicAccessBlock};

/// One action on one resource, in the store's types.
#[derive(Debug, Clone, Copy)]
pub struct AccessRequest<'a> {
    /// The key that signed the request. `None` for an anonymous client.
    pub access_key: Option<&'a AccessKey>,
    /// The action.
    pub action: Action,
    /// The name in the request. It matters only if the bucket does not exist, and is empty for `ListBuckets`.
    pub bucket_name: &'a str,
    /// The bucket, if it exists.
    pub bucket: Option<&'a Bucket>,
    /// The Block Public Access settings of the service and of the bucket's tenant.
    pub inherited_block: PublicAccessBlock,
    /// The object key. An object action without one is denied.
    pub key: Option<&'a str>,
    /// What is known about the object; see [`found`].
    pub object: Object<'a>,
}

impl<'a> AccessRequest<'a> {
    /// Returns the input of [`cairn_policy::decide`].
    #[must_use]
    pub fn in_context(&self, context: &'a dyn Context) -> Request<'a> {
        let target = match self.bucket {
            Some(bucket) => Target::Bucket(bucket_facts(bucket, self.inherited_block)),
            None if self.bucket_name.is_empty() => Target::Service,
            None => Target::MissingBucket(self.bucket_name),
        };
        let identity = self.access_key.map_or(Identity::Anonymous, |key| Identity::Key(key_facts(key, self.bucket)));
        Request { identity, action: self.action, target, key: self.key, object: self.object, context }
    }
}

/// Describes a key with respect to a bucket, or to a bucket that does not exist.
#[must_use]
pub fn key_facts<'a>(key: &'a AccessKey, bucket: Option<&Bucket>) -> KeyFacts<'a> {
    let covers = |scope| match scope {
        // Requests see only the key's own tenant. The store-wide scope matters only to the admin API.
        GrantScope::Store | GrantScope::Tenant => bucket.is_none_or(|bucket| bucket.tenant == key.tenant),
        GrantScope::Bucket(id) => bucket.is_some_and(|bucket| bucket.tenant == key.tenant && bucket.id == id),
    };
    let highest = key.grants.iter().filter(|grant| covers(grant.scope)).map(|grant| grant.access).max();
    let level = highest.map(|level| match level {
        Access::Read => cairn_policy::Access::Read,
        Access::Write => cairn_policy::Access::Write,
        Access::Administer => cairn_policy::Access::Administer,
    });
    KeyFacts {
        access_key_id: &key.access_key_id,
        tenant: key.tenant,
        tenant_name: &key.tenant_name,
        account: key.account,
        account_name: &key.account_name,
        authority: match key.user {
            Some(_) => Authority::User,
            None if key.own_buckets => Authority::Account,
            None => Authority::Grants(level),
        },
        user: key.user.as_deref(),
        scope: &key.scope,
        session: key.session.as_deref(),
    }
}

/// Describes a bucket. `inherited_block` is the Block Public Access of the service and of the bucket's tenant.
#[must_use]
pub fn bucket_facts(bucket: &Bucket, inherited_block: PublicAccessBlock) -> BucketFacts<'_> {
    let block = bucket.public_access_block.map_or(inherited_block, |own| own.union(inherited_block));
    BucketFacts { tenant: bucket.tenant, name: bucket.name.as_str(), owner: bucket.owner, config: &bucket.config, block }
}

/// Describes the version that a request reads or changes.
#[must_use]
pub fn found(head: &ObjectHead) -> Object<'_> {
    Object::Found(ObjectFacts { attributes: &head.metadata.attributes, tags: &head.tags })
}
