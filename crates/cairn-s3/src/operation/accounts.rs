//! The owners of listed versions, and the display names of accounts in responses.

use std::collections::{BTreeMap, BTreeSet};

use cairn_store::api::{Bucket, GetObject};
use cairn_types::{AccountId, ObjectKey, ObjectMetadata, TenantId, VersionId};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::authorize::is_missing;
use super::{S3Call, acl};
use crate::error::{S3Error, S3Result};
use crate::xml::writer::XmlWriter;

/// The number of catalog reads that one request runs at a time.
const READS_AT_ONCE: usize = 8;

/// The display names of some accounts of one tenant.
pub(super) struct AccountNames(BTreeMap<AccountId, String>);

impl AccountNames {
    /// Looks up each account once.
    pub(super) async fn load(call: &S3Call<'_>, tenant: TenantId, accounts: BTreeSet<AccountId>) -> S3Result<Self> {
        let mut names = BTreeMap::new();
        for account in accounts {
            names.extend(call.store().account_name(tenant, account).await?.map(|name| (account, name)));
        }
        Ok(Self(names))
    }

    /// Like [`Self::load`], without a lookup for the bucket's owner.
    pub(super) async fn of_bucket(call: &S3Call<'_>, bucket: &Bucket, mut others: BTreeSet<AccountId>) -> S3Result<Self> {
        others.remove(&bucket.owner);
        let mut names = Self::load(call, bucket.tenant, others).await?;
        names.0.insert(bucket.owner, bucket.owner_name.to_string());
        Ok(names)
    }

    /// Returns `None` for an account that was deleted or belongs to another tenant.
    pub(super) fn get(&self, account: AccountId) -> Option<&str> {
        self.0.get(&account).map(String::as_str)
    }

    /// Writes an `Initiator` element. While ACLs are disabled its name is empty, as in every released response.
    pub(super) fn write_initiator(&self, writer: &mut XmlWriter, account: AccountId, acls_enabled: bool) {
        let unnamed = Self(BTreeMap::new());
        let names = if acls_enabled { self } else { &unnamed };
        names.write(writer, "Initiator", account);
    }

    /// Writes an `Owner` or `Initiator` element.
    pub(super) fn write(&self, writer: &mut XmlWriter, element: &str, account: AccountId) {
        writer.open(element);
        writer.value("ID", account);
        writer.text("DisplayName", self.get(account).unwrap_or_default());
        writer.close(element);
    }
}

/// The owners of the versions on one page of a listing.
pub(super) struct Owners {
    bucket_owner: AccountId,
    /// The versions that belong to another account.
    others: BTreeMap<(ObjectKey, Option<VersionId>), AccountId>,
    names: AccountNames,
}

impl Owners {
    /// Finds the owners of these versions; `None` is a key's current version.
    ///
    /// A listing does not contain ACLs, so in a bucket with ACLs enabled this costs one catalog read for each version.
    pub(super) async fn load(call: &S3Call<'_>, bucket: &Bucket, versions: &[(&ObjectKey, Option<VersionId>)]) -> S3Result<Self> {
        let mut others = BTreeMap::new();
        if call.bucket_facts(bucket).acls_enabled()? {
            let requests: Vec<_> = versions
                .iter()
                .map(|&(key, version_id)| GetObject { bucket: bucket.id, key: key.clone(), version_id, part_number: None })
                .collect();
            let mut found = stream::iter(requests).map(|request| owner_of(call, bucket, request)).buffer_unordered(READS_AT_ONCE);
            while let Some((request, owner)) = found.try_next().await? {
                if owner != bucket.owner {
                    others.insert((request.key, request.version_id), owner);
                }
            }
        }
        let accounts = others.values().copied().collect();
        let names = AccountNames::of_bucket(call, bucket, accounts).await?;
        Ok(Self { bucket_owner: bucket.owner, others, names })
    }

    /// Writes the `Owner` element of a version.
    pub(super) fn write(&self, writer: &mut XmlWriter, key: &ObjectKey, version_id: Option<VersionId>) {
        let other = if self.others.is_empty() { None } else { self.others.get(&(key.clone(), version_id)) };
        self.names.write(writer, "Owner", other.copied().unwrap_or(self.bucket_owner));
    }
}

/// Returns the owner of a version or an upload. If its ACL is unreadable, returns the bucket's owner, because one such ACL must
/// not make the bucket impossible to list.
pub(super) fn owner(call: &S3Call<'_>, bucket: &Bucket, metadata: &ObjectMetadata) -> AccountId {
    acl::of_object(call, bucket, metadata).map_or(bucket.owner, |acl| acl.owner)
}

async fn owner_of(call: &S3Call<'_>, bucket: &Bucket, request: GetObject) -> S3Result<(GetObject, AccountId)> {
    match call.store().head_object(request.clone()).await {
        Ok(head) => Ok((request, owner(call, bucket, &head.metadata))),
        // The version was deleted after it was listed.
        Err(error) if is_missing(&error) => Ok((request, bucket.owner)),
        Err(error) => Err(S3Error::from(error)),
    }
}
