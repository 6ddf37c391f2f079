//! Gives a tenant one of everything, and reads from the catalog what it still has.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::{AccessKeyName, Catalog, CatalogError, ListBuckets, ListEntry, ListScope, ListUploads, ListVersions};
use cairn_store::Store;
use cairn_store::administration::Tenant;
use cairn_store::api::{
    Access, Author, Bucket, CopyObject, CreateBucket, CreateUpload, Event, GetObject, LegalHold, LockConfiguration, ObjectLock,
    ObjectOwnership, ObjectStore as _, PutObject, Retention, RetentionMode, SettingCondition, SourceVersion, StorageClass,
    StoreSettings as _, UploadAttributes, WriteCondition,
};
use cairn_store::directory::{DeletedBy, Directory, SignOn, default_account};
use cairn_testkit::catalog_conformance::key;
use cairn_types::records::{
    DomainRecord, EncryptionMode, EntityKind, EntityRecord, ObjectEncryptionRecord, PersonRecord, RemoteGrant, RemoteRecord,
    RemoteService, SealedSecret,
};
use cairn_types::{BucketId, ETag, Now, ObjectMetadata};
use futures::TryStreamExt as _;

use super::Checked;
use crate::body::Body;
use crate::workload::INLINE_MAX;

/// The name of a version that nothing locks, and of the copy of another tenant's.
pub const PLAIN: &str = "data/plain";
pub const COPY: &str = "data/copy";

/// What protects a version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lock {
    Retention(RetentionMode, Duration),
    LegalHold,
}

/// Where a tenant's belongings are. All tenants use the same names for theirs.
#[derive(Debug, Clone)]
pub struct Belongings {
    pub tenant: Tenant,
    data: Bucket,
    /// This bucket is in the trash.
    old: BucketId,
    access_key_id: String,
    /// The name of the tenant whose data the copy shares.
    pub copied_from: String,
}

/// The data of a tenant's plain version. It is too large to be inline, so copies share it.
fn content(tenant: &str) -> Bytes {
    tenant.bytes().cycle().take(2 * INLINE_MAX).collect()
}

async fn put(store: &Store, bucket: BucketId, name: &str, bytes: Bytes, lock: Option<ObjectLock>) -> Checked {
    let request = PutObject {
        event: Event::Put,
        bucket,
        key: key(name),
        metadata: ObjectMetadata::default(),
        tags: Vec::new(),
        condition: WriteCondition::None,
        lock,
        storage_class: StorageClass::Standard,
    };
    let mut body = Body { length: bytes.len() as u64, bytes, piece: INLINE_MAX, etag: ETag::of_bytes([0; 16]), fails: false };
    Ok(store.put_object(Author::TEST, request, &mut body).await.map(drop)?)
}

fn remote() -> RemoteRecord {
    let key = ObjectEncryptionRecord { mode: EncryptionMode::Store, key_version: [0; 8], wrapped_key: Bytes::new() };
    RemoteRecord {
        service: RemoteService::Webhook { url: "http://events.test/".to_owned(), events_per_request: 1 },
        ca: None,
        secret: SealedSecret { key, ciphertext: Bytes::new() },
        grants: Vec::new(),
        backlog_max: 100,
        omits_tags: false,
    }
}

impl Belongings {
    pub async fn create(store: &Store, directory: &Directory, name: &str) -> Checked<Self> {
        let tenant = directory.create_tenant(Author::TEST, name, None).await?;
        let now = directory.now().await?.wall;
        let owner = default_account(store, &tenant).await?.id;
        let bucket = async |name: &str, lock| -> Checked<_> {
            let tags = Vec::new();
            let config = Vec::new();
            let object_ownership = ObjectOwnership::default();
            let request = CreateBucket { tenant: tenant.id, name: name.parse()?, owner, tags, config, object_ownership, lock };
            Ok(store.create_bucket(Author::TEST, request).await?)
        };
        let data = bucket("data", Some(LockConfiguration::default())).await?;
        let old = bucket("old", None).await?;
        put(store, data.id, PLAIN, content(name), None).await?;
        put(store, old.id, "old/file", Bytes::from_static(b"old"), None).await?;
        directory.trash_bucket(Author::TEST, &old, DeletedBy::Tenant).await?;
        let upload =
            CreateUpload { bucket: data.id, key: key("open"), initiator: owner, attributes: UploadAttributes::default() };
        store.create_upload(Author::TEST, upload).await?;

        let entities = store.entities_of(tenant.id);
        let user = entities.create(Author::TEST, EntityRecord::new(EntityKind::User, "ann", owner, now), &[]).await?;
        let access_key_id = entities.create_key(Author::TEST, &user, String::new()).await?.0.access_key_id;
        let id_in = |tenant: &str| format!("bob~{tenant:0>16}");
        let role = (name.to_owned(), Access::Read);
        let roles = std::slice::from_ref(&role);
        directory
            .record_sign_on(Author::TEST, SignOn { id_in: &id_in, is_store_administrator: false, roles, membership: Some(&role) })
            .await?;
        store.create_named_key(Author::TEST, tenant.id, "secret", now).await?;
        let domain = DomainRecord { alias: data.alias(), is_website: false };
        store.put_setting(Author::TEST, &format!("{name}.test"), &domain, SettingCondition::Absent).await?;
        let mut remote = store.setting("events").await?.unwrap_or_else(remote);
        remote.grants.push(RemoteGrant { tenant: Some(tenant.id), bucket: None });
        store.put_setting(Author::TEST, "events", &remote, SettingCondition::None).await?;
        Ok(Self { tenant, data: Bucket::clone(&data), old: old.id, access_key_id, copied_from: String::new() })
    }

    pub async fn add_locked(&self, store: &Store, name: &str, lock: Lock, now: Now) -> Checked {
        let lock = match lock {
            Lock::Retention(mode, period) => {
                ObjectLock { retention: Some(Retention { mode, until: now.wall.after(period) }), ..ObjectLock::default() }
            }
            Lock::LegalHold => ObjectLock { retention: None, legal_hold: LegalHold::On },
        };
        put(store, self.data.id, name, Bytes::from_static(b"locked"), Some(lock)).await
    }

    pub async fn add_copy(&mut self, store: &Store, from: &Self) -> Checked {
        let head = store.head_object(from.version(PLAIN)).await?;
        let request = CopyObject {
            source: SourceVersion { bucket: from.data.id, key: key(PLAIN), version_id: head.version_id, sequence: head.sequence },
            etag: head.etag,
            length: head.length,
            bucket: self.data.id,
            key: key(COPY),
            metadata: ObjectMetadata::default(),
            tags: Vec::new(),
            checksum: None,
            condition: WriteCondition::None,
            lock: None,
            storage_class: StorageClass::Standard,
        };
        self.copied_from = from.tenant.name.to_string();
        Ok(store.copy_object(Author::TEST, request).await.map(drop)?)
    }

    fn version(&self, name: &str) -> GetObject {
        GetObject { bucket: self.data.id, key: key(name), version_id: None, part_number: None }
    }

    /// Whether a version can be read, and has the data that this tenant has written.
    pub async fn is_intact(&self, store: &Store, name: &str, writer: &str) -> bool {
        let Ok(opened) = store.get_object(self.version(name)).await else { return false };
        let pieces: Result<Vec<Bytes>, _> = opened.content.stream(0..opened.head.length).try_collect().await;
        pieces.is_ok_and(|pieces| pieces.concat() == content(writer))
    }

    /// The names of what exists. Versions are read last, because the deletion runs meanwhile and takes them first.
    pub async fn inventory(&self, store: &Store, catalog: &Catalog) -> Checked<BTreeSet<String>> {
        let id = self.tenant.id;
        let name = &self.tenant.name;
        let people = store.list_settings::<PersonRecord>(&PersonRecord::name(Some(id), ""), None, 1).await?;
        let remote = store.setting::<RemoteRecord>("events").await?;
        let domain = format!("{name}.test");
        let buckets =
            ListBuckets { tenant: id, prefix: String::new(), after: None, limit: 1, with_owners: false, with_config: true };
        let others = [
            ("tenant", catalog.tenant(id).await?.is_some()),
            ("account", catalog.account(self.data.owner).await?.is_some()),
            ("key", catalog.access_key(AccessKeyName { access_key_id: self.access_key_id.clone() }).await?.is_some()),
            ("user", !store.entities_of(id).all(EntityKind::User, None).await?.is_empty()),
            ("person", !people.entries.is_empty()),
            ("KMS key", !store.list_named_keys(id, None, 1).await?.entries.is_empty()),
            ("grant", remote.is_some_and(|remote| remote.allows(id, None))),
            ("bucket", !catalog.list_buckets(buckets).await?.entries.is_empty()),
            ("domain", store.setting::<DomainRecord>(&domain).await?.is_some()),
            ("trash", catalog.bucket(self.old).await?.is_some()),
        ];
        let mut found: BTreeSet<_> = others.into_iter().filter(|(_, exists)| *exists).map(|(name, _)| name.to_owned()).collect();
        let scope = |bucket| ListScope { bucket, prefix: String::new(), delimiter: None, limit: 100 };
        match catalog.list_uploads(ListUploads { scope: scope(self.data.id), after: None }).await {
            Err(CatalogError::NoSuchBucket) => {}
            page => found.extend(page?.entries.first().map(|_| "upload".to_owned())),
        }
        for bucket in [self.data.id, self.old] {
            let entries = match catalog.list_versions(ListVersions { scope: scope(bucket), after: None }).await {
                Err(CatalogError::NoSuchBucket) => Vec::new(),
                page => page?.entries,
            };
            for entry in entries {
                if let ListEntry::Item(version) = entry {
                    found.insert(version.key.to_string());
                }
            }
        }
        Ok(found)
    }
}
