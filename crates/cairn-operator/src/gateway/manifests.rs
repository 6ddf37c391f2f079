//! The admin API requests that only manifests need.

use std::collections::{BTreeMap, BTreeSet};

use cairn_admin_api::{self as api, FailureCode, NewKey, endpoints};
use cairn_types::BucketName;
use cairn_types::records::KeyIssuer;

use super::client::{found, grant_and_scope, in_tenant, key, prefixes_document};
use super::{Credentials, Field, Gateway, GatewayError, GatewayResult, Key, Permissions};
use crate::configuration::Applied;

/// The kind of bucket configuration that holds the policy.
const POLICY: &str = "policy";
/// So many of the longest access key IDs fit in a request's body.
const IDS_AT_ONCE: usize = 200;

/// What an export needs of a bucket besides its entry in the list of buckets.
pub struct Documents {
    /// The stored document of each field that is set, in the order of [`Field::ALL`].
    pub fields: Vec<(Field, String)>,
    pub policy: Option<String>,
    /// The Block Public Access settings of all levels together.
    pub block: api::PublicAccessBlock,
    /// `None` if it was not read.
    pub acl: Option<api::BucketAcl>,
}

impl From<api::BucketDocuments> for Documents {
    fn from(mut found: api::BucketDocuments) -> Self {
        let mut public = prefixes_document(api::PublicPrefixes { prefixes: found.public_prefixes });
        let mut fields = Vec::new();
        for field in Field::ALL {
            let document = match field.kind() {
                Some(kind) => found.documents.remove(kind),
                None => public.take(),
            };
            fields.extend(document.map(|text| (field, text)));
        }
        Self { fields, policy: found.documents.remove(POLICY), block: found.effective_block, acl: Some(found.acl) }
    }
}

/// How given credentials relate to the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Presence {
    /// No key has this access key ID, and no manifest has declared the ID.
    New,
    /// A manifest has declared the ID, and the key has since been deleted.
    Deleted,
    /// The key with this ID has another secret or tenant.
    Foreign,
    /// The tenant has this key. It has no issuer unless a manifest has issued it.
    Present { key: Key, was_declared: bool },
}

impl Gateway {
    /// Creates a bucket with the entry [`api::UNFINISHED`]. Succeeds if the bucket exists.
    pub(crate) async fn declare_bucket(&self, tenant: &str, name: &BucketName) -> GatewayResult<()> {
        let new = api::NewBucket { name: name.to_string(), tenant: Some(tenant.to_owned()), account: None };
        match self.change(endpoints::DeclareBucket(new)).await {
            Err(GatewayError::Exists(_)) => Ok(()),
            outcome => outcome,
        }
    }

    /// Returns the fields that manifests have applied to a bucket.
    pub(crate) async fn applied_fields(&self, tenant: &str, name: &BucketName) -> GatewayResult<Applied> {
        Ok(self.admin.call(endpoints::GetAppliedFields(name.to_string(), in_tenant(tenant))).await?.entries)
    }

    /// Sets or removes one entry of [`Self::applied_fields`].
    pub(crate) async fn set_applied_field(&self, tenant: &str, name: &BucketName, field: api::AppliedField) -> GatewayResult<()> {
        self.change(endpoints::SetAppliedField(name.to_string(), in_tenant(tenant), field)).await
    }

    /// Returns the text of a bucket's policy.
    pub(crate) async fn policy(&self, tenant: &str, name: &BucketName) -> GatewayResult<Option<String>> {
        Ok(self.admin.call(endpoints::GetBucketConfig(name.to_string(), POLICY.to_owned(), in_tenant(tenant))).await?.document)
    }

    /// Returns the grants of a bucket's ACL to others than its owner.
    pub(crate) async fn acl(&self, tenant: &str, name: &BucketName) -> GatewayResult<api::BucketAcl> {
        Ok(self.admin.call(endpoints::GetBucketAcl(name.to_string(), in_tenant(tenant))).await?)
    }

    /// Reads the documents of one bucket, with a request for each.
    pub(crate) async fn documents(&self, tenant: &str, name: &BucketName) -> GatewayResult<Documents> {
        let mut fields = Vec::new();
        for field in Field::ALL {
            fields.extend(self.configuration(tenant, name, field).await?.map(|text| (field, text)));
        }
        let policy = self.policy(tenant, name).await?;
        let level = api::BlockLevel { tenant: Some(tenant.to_owned()), bucket: Some(name.to_string()) };
        let block = self.admin.call(endpoints::GetPublicAccessBlock(level)).await?.effective;
        Ok(Documents { fields, policy, block, acl: None })
    }

    /// Lists the documents of a tenant's buckets, by name. It lacks the buckets that cannot be read, and all buckets if the
    /// gateway has the previous release (U3).
    pub(crate) async fn listed_documents(&self, tenant: &str) -> GatewayResult<BTreeMap<String, Documents>> {
        let request = endpoints::ListBucketDocuments(api::BucketSearch::of(Some(tenant.to_owned())));
        match self.admin.list_known(request).await {
            Ok(list) => Ok(list.items.into_iter().map(|found| (found.name.clone(), found.into())).collect()),
            Err(failure) if failure.code == FailureCode::UnknownPath => Ok(BTreeMap::new()),
            Err(failure) => Err(failure.into()),
        }
    }

    /// Returns a user, a group or a managed policy.
    pub(crate) async fn entity(&self, tenant: &str, kind: &str, name: &str) -> GatewayResult<Option<api::Entity>> {
        found(self.admin.call(endpoints::GetEntity(kind.to_owned(), name.to_owned(), in_tenant(tenant))).await)
    }

    /// Lists the keys of all accounts of a tenant that can sign a request now.
    pub(crate) async fn working_keys(&self, tenant: &str) -> GatewayResult<Vec<api::Key>> {
        let filter = api::KeyFilter { tenant: Some(tenant.to_owned()), ..Default::default() };
        let mut keys = self.admin.list(endpoints::ListKeys(filter)).await?;
        let now = self.now();
        keys.retain(|key| key.enabled && !key.user_disabled && key.expires.as_ref().is_none_or(|end| *end > now));
        Ok(keys)
    }

    /// Validates the settings that a bucket is about to get.
    pub(crate) async fn check_settings(
        &self,
        tenant: &str,
        name: &BucketName,
        planned: api::PlannedSettings,
    ) -> GatewayResult<()> {
        Ok(self.admin.call(endpoints::CheckBucketSettings(name.to_string(), in_tenant(tenant), planned)).await.map(drop)?)
    }

    /// Compares credentials with the keys of a tenant.
    pub(crate) async fn presence(&self, tenant: &str, credentials: &Credentials) -> GatewayResult<Presence> {
        let api::DeclaredKey { key: found, has_secret, was_declared, was_adopted } =
            self.admin.call(endpoints::CheckDeclaredKey(credentials.into())).await?;
        Ok(match found {
            Some(mut found) if has_secret && found.tenant == tenant => {
                if !was_declared || was_adopted {
                    found.managed_by = Some(api::ManagedBy::Administrator);
                }
                Presence::Present { key: key(found, &self.now()), was_declared }
            }
            Some(_) => Presence::Foreign,
            None if was_declared => Presence::Deleted,
            None => Presence::New,
        })
    }

    /// Those of these keys that a manifest has created. In store format 5, a key's issuer is only a description, which an
    /// administrator can choose.
    pub(crate) async fn issued(&self, ids: &[String]) -> GatewayResult<BTreeSet<String>> {
        let mut issued = BTreeSet::<String>::new();
        for batch in ids.chunks(IDS_AT_ONCE) {
            match self.admin.call(endpoints::FindIssuedKeys(api::AccessKeyIds { access_key_ids: batch.to_vec() })).await {
                Ok(found) => issued.extend(found.access_key_ids),
                Err(failure) if failure.code == FailureCode::UnknownPath => {
                    for id in batch {
                        if self.is_issued(id).await? {
                            issued.insert(id.clone());
                        }
                    }
                }
                Err(failure) => return Err(failure.into()),
            }
        }
        Ok(issued)
    }

    /// Like [`Self::issued`], for one key and a gateway of the previous release (U3).
    async fn is_issued(&self, id: &str) -> GatewayResult<bool> {
        let credentials = Credentials { access_key_id: id.to_owned(), secret_access_key: "not-compared".to_owned() };
        let found = self.admin.call(endpoints::CheckDeclaredKey((&credentials).into())).await?;
        Ok(found.was_declared && !found.was_adopted)
    }

    /// Like [`Self::import_key`], but it succeeds for a key that exists, and fails for one that was deleted (K6).
    pub(crate) async fn declare_key(
        &self,
        tenant: &str,
        bucket: &BucketName,
        permissions: &Permissions,
        issuer: KeyIssuer,
        credentials: &Credentials,
    ) -> GatewayResult<()> {
        let credentials = Some(credentials.into());
        self.change(endpoints::DeclareKey(NewKey { credentials, ..self.new_key(tenant, bucket, permissions, issuer).await? }))
            .await
    }

    pub(crate) async fn disable_key(&self, id: &str) -> GatewayResult<()> {
        self.change(endpoints::SetKeyState(id.to_owned(), api::KeyOwner::default(), api::KeyState { enabled: false })).await
    }

    /// Lowers a key's access to its bucket. The key keeps its prefix.
    pub(crate) async fn narrow_key(&self, id: &str, bucket: &BucketName, permissions: &Permissions) -> GatewayResult<()> {
        let (grant, _) = grant_and_scope(bucket.as_str(), permissions);
        self.change(endpoints::NarrowKey(id.to_owned(), api::KeyOwner::default(), api::NarrowKey { grants: vec![grant] })).await
    }
}
