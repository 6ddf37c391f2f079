//! Restores the versions of one bucket of a backup into a running store (S11).

use std::sync::Arc;

use bytes::Bytes;
use cairn_catalog::state::{Table, extents_of, tables, version_id};
use cairn_catalog::{AssignedNumbers, ImportedRow, PlacedRow, RowPlace, SavedAs, SavedRow, VersionAttributes};
use cairn_jobs::Run;
use cairn_store::api::{Author, Bucket, GetObject, ObjectStore as _, StoreError};
use cairn_store::encryption::{KeyService, WrappingKey};
use cairn_store::{SavedBody, SavedData, Store};
use cairn_types::codec::Record as _;
use cairn_types::records::{
    AclRecord, AttributeChange, Body, BucketConfig, BucketRecord, EncryptionMode, ObjectEncryptionRecord, PartRecord,
    TenantRecord, VersionRecord, VersionRow, Versioning,
};
use cairn_types::{BucketId, ObjectKey, ObjectMetadata, TenantId, VersionId, WallTime};
use futures::{StreamExt as _, stream};
use parking_lot::Mutex;

use super::blobs::CopyMemory;
use super::lookup::Lookup;
use super::restore::{Backup, MARGINS, Target, import};
use super::{BackupError, BackupResult};

const KEYS_AT_ONCE: usize = 32;
const PROBLEMS_MAX: usize = 100;

/// One generation, opened to restore parts of it.
pub struct SavedStore {
    /// The rows of each catalog database, and the highest sequence number in them.
    databases: Vec<(Arc<Lookup>, u64)>,
}

/// A bucket as a backup has it.
pub struct SavedBucket {
    /// Its ID.
    pub id: BucketId,
    /// Its record.
    pub record: BucketRecord,
    /// Its configuration.
    pub config: BucketConfig,
}

/// What a restore has done with the versions and delete markers of a bucket, or would do.
#[derive(Debug, Clone, Default)]
pub struct Tally {
    /// Those that it has added.
    pub restored: u64,
    /// Their size.
    pub bytes: u64,
    /// Those that the bucket already had.
    pub present: u64,
    /// Those that it has left out, because another version would have to give way.
    pub skipped: u64,
    /// The objects that a later delete marker hides.
    pub hidden: u64,
    /// Those that cannot be restored.
    pub failed: u64,
    /// The first of those, with their causes.
    pub problems: Vec<String>,
}

/// Where a bucket is restored to.
pub struct RestoreTarget<'a> {
    /// The catalog database of the bucket.
    pub store: &'a Store,
    /// The bucket. A preview has none if the restore would create it.
    pub bucket: Option<&'a Bucket>,
    /// Its tenant.
    pub tenant: TenantId,
    /// The store's encryption keys.
    pub keys: &'a dyn KeyService,
    /// Who restores it. A preview has no author.
    pub author: Option<&'a Author>,
    /// A stop ends the restore before its next version.
    pub control: &'a Run,
    /// The progress.
    pub tally: &'a Mutex<Tally>,
}

impl SavedStore {
    /// Reads the lists of the generation's pieces.
    pub async fn open(backup: &Backup) -> BackupResult<Self> {
        if backup.manifest.format == 1 {
            return Err(backup.destination.refused("was written by release 0.7.0 or earlier, and restores only as a whole"));
        }
        let mut databases = Vec::new();
        for (number, manifest) in backup.manifest.databases().enumerate() {
            databases.push((Lookup::open(backup.destination.database(number), manifest).await?, manifest.sequence));
        }
        Ok(Self { databases })
    }

    /// The ID of the tenant with this name.
    pub async fn tenant(&self, name: &str) -> BackupResult<Option<TenantId>> {
        for (key, value) in self.databases[0].0.rows(tables::TENANTS, Bytes::new()).await? {
            if TenantRecord::decode(&value)?.name.as_str() == name {
                return Ok(Some(TenantId(tables::read_number(&key)?)));
            }
        }
        Ok(None)
    }

    /// The buckets of a tenant outside the trash, or only the one with this name.
    pub async fn buckets(&self, tenant: TenantId, name: Option<&str>) -> BackupResult<Vec<SavedBucket>> {
        let mut buckets = Vec::new();
        let wanted = tables::bucket_name_key(tenant, name.unwrap_or_default().as_bytes());
        let names = self.databases[0].0.rows(tables::BUCKET_NAMES, wanted.clone()).await?;
        for (_, id) in names.into_iter().filter(|(key, _)| name.is_none() || *key == wanted) {
            let id = BucketId(tables::read_number(&id)?);
            let key = tables::bucket_key(id);
            // The bucket may have been created between the snapshots of two databases (S5).
            let Some((rows, _)) = self.databases.get(id.database()) else { continue };
            let Some(record) = rows.get(tables::BUCKETS, key.clone()).await? else { continue };
            let mut config = Vec::new();
            for (kind, table) in tables::FORMAT_1_CONFIG {
                config.extend(rows.get(table, key.clone()).await?.map(|value| (kind, value)));
            }
            for (key, value) in rows.rows(tables::BUCKET_CONFIG, key).await? {
                config.push((tables::read_bucket_config_key(&key)?.1, value));
            }
            buckets.push(SavedBucket { id, record: BucketRecord::decode(&record)?, config: BucketConfig::from_stored(config) });
        }
        Ok(buckets)
    }

    /// Whether the bucket has a key with this prefix.
    pub async fn has_prefix(&self, saved: &SavedBucket, prefix: &str) -> BackupResult<bool> {
        for (table, start) in row_prefixes(saved.id, prefix) {
            let mut scan = self.databases[saved.id.database()].0.scan(table, start).await?;
            while let Some(rows) = scan.next().await? {
                if !rows.is_empty() {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Restores the keys with this prefix. It can be repeated, and then adds only what is still missing.
    pub async fn restore(&self, saved: &SavedBucket, prefix: &str, target: RestoreTarget<'_>) -> BackupResult<()> {
        let (rows, sequence) = &self.databases[saved.id.database()];
        let storage = target.store.storage();
        // Versions keep their sequence numbers, which another catalog database may not have reached.
        if target.author.is_some() && storage.query(|catalog| catalog.assigned_numbers()).await?.sequence < *sequence {
            let numbers = ImportedRow::Numbers(AssignedNumbers { sequence: sequence + MARGINS.sequence, session: 0 });
            let session = storage.session().await?;
            import(Target { store: target.store, session: &session }, vec![numbers]).await?;
        }
        let restorer =
            Restorer { rows, original: saved.id, memory: CopyMemory::of(target.store), target, failure: Mutex::default() };
        for (table, start) in row_prefixes(saved.id, prefix) {
            restorer.restore_table(table, start).await?;
        }
        Ok(())
    }
}

/// Where the rows of the keys with a prefix are. A key's newest row comes first, so that clients never see an older version as
/// current.
fn row_prefixes(bucket: BucketId, prefix: &str) -> [(Table, Bytes); 2] {
    [
        (tables::CURRENT, tables::current_key(bucket, prefix.as_bytes())),
        (tables::NONCURRENT, tables::rows_from_key(bucket, prefix.as_bytes())),
    ]
}

struct Restorer<'a> {
    rows: &'a Arc<Lookup>,
    original: BucketId,
    memory: CopyMemory,
    target: RestoreTarget<'a>,
    /// The first error that ends the restore.
    failure: Mutex<Option<BackupError>>,
}

impl Restorer<'_> {
    async fn restore_table(&self, table: Table, prefix: Bytes) -> BackupResult<()> {
        let is_current = table == tables::CURRENT;
        let mut scan = self.rows.scan(table, prefix).await?;
        while let Some(page) = scan.next().await? {
            let mut rows = Vec::new();
            for (key, value) in page {
                let key =
                    if is_current { tables::read_current_key(&key)?.1.to_vec() } else { tables::read_noncurrent_key(&key)?.key };
                let key = String::from_utf8_lossy(&key).parse::<ObjectKey>();
                rows.push((key.map_err(|error| BackupError::Refused(error.to_string()))?, VersionRow::decode(&value)?));
            }
            let keys: Vec<_> =
                rows.chunk_by(|one, next| one.0 == next.0).map(|rows| self.restore_key(rows, is_current)).collect();
            // The keys in flight are not dropped after an error, because each must abort its upload.
            stream::iter(keys).buffer_unordered(KEYS_AT_ONCE).collect::<()>().await;
            if let Some(error) = self.failure.lock().take() {
                return Err(error);
            }
        }
        Ok(())
    }

    async fn restore_key(&self, rows: &[(ObjectKey, VersionRow)], is_current: bool) {
        for (key, row) in rows {
            if *self.target.control.stop_signal().borrow() {
                self.failure.lock().get_or_insert_with(|| BackupError::Refused("it was stopped".to_owned()));
            }
            if self.failure.lock().is_some() {
                return;
            }
            let Err(error) = self.restore_row(key, row, is_current).await else { continue };
            let is_of_version = matches!(
                error,
                BackupError::Store(StoreError::Corrupt(_) | StoreError::Key(_))
                    | BackupError::Damaged(..)
                    | BackupError::Refused(_)
            );
            if !is_of_version {
                self.failure.lock().get_or_insert(error);
                return;
            }
            let mut tally = self.target.tally.lock();
            tally.failed += 1;
            if tally.problems.len() < PROBLEMS_MAX {
                tally.problems.push(format!("{:?} (version {}): {error}", key.as_str(), id_of(row)));
            }
        }
    }

    async fn place(&self, saved: &SavedRow, last_modified: WallTime) -> BackupResult<PlacedRow> {
        let store = self.target.store;
        let placed = store.storage().query(|catalog| catalog.place_saved_row(saved.clone())).await?;
        if placed.place != RowPlace::Newest || saved.bucket == self.original {
            return Ok(placed);
        }
        // Another bucket's rows may be newer although their sequence numbers, from another database, are lower.
        let newest = GetObject { bucket: saved.bucket, key: saved.key.clone(), version_id: None, part_number: None };
        Ok(match store.head_object(newest).await {
            Err(StoreError::IsDeleteMarker { last_modified_ms, .. }) if last_modified_ms > last_modified.0 => {
                PlacedRow { place: RowPlace::Occupied, ..placed }
            }
            Ok(_) | Err(StoreError::NoSuchKey | StoreError::IsDeleteMarker { .. }) => placed,
            Err(error) => return Err(error.into()),
        })
    }

    async fn restore_row(&self, key: &ObjectKey, row: &VersionRow, is_current: bool) -> BackupResult<()> {
        let RestoreTarget { store, bucket, author, tally, .. } = self.target;
        let version = if let VersionRow::Version(version) = row { Some(version) } else { None };
        let saved = bucket.map(|bucket| in_bucket(bucket, key, row, is_current));
        let placed = match &saved {
            Some(saved) => self.place(saved, row.created().wall).await?,
            None => PlacedRow { place: RowPlace::Newest, is_hidden: false },
        };
        tally.lock().hidden += u64::from(is_current && placed.is_hidden && placed.place != RowPlace::Occupied);
        match placed.place {
            RowPlace::Present => tally.lock().present += 1,
            RowPlace::Occupied => tally.lock().skipped += 1,
            // A preview has not added the newer rows.
            RowPlace::Exposed if author.is_some() => tally.lock().skipped += 1,
            RowPlace::Newest | RowPlace::Older | RowPlace::Exposed => {
                let length = version.map_or(0, |version| version.summary.length);
                let metadata = match version {
                    Some(version) => self.metadata(version).await?,
                    None => ObjectMetadata::default(),
                };
                if let (Some(author), Some(bucket), Some(saved)) = (author, bucket, saved) {
                    let _memory = self.memory.reserve(length).await;
                    let object = match version {
                        Some(version) => Some((self.data(version).await?, attributes(version, metadata))),
                        None => None,
                    };
                    match Box::pin(store.restore_version(author, bucket.owner, &saved, row.created().wall, object)).await {
                        // A client has written the key meanwhile.
                        Err(StoreError::PreconditionFailed) => {
                            tally.lock().skipped += 1;
                            return Ok(());
                        }
                        outcome => outcome?,
                    }
                }
                let mut tally = tally.lock();
                tally.restored += 1;
                tally.bytes += length;
            }
        }
        Ok(())
    }

    /// A version's metadata, without the ACL, which may have been withdrawn since. It fails if no client could decrypt the data.
    async fn metadata(&self, version: &VersionRecord) -> BackupResult<ObjectMetadata> {
        let RestoreTarget { tenant, keys, .. } = self.target;
        let mut metadata = version.details.metadata.clone();
        metadata.attributes.apply(AttributeChange::delete::<AclRecord>());
        let record = version.details.metadata.attributes.get::<ObjectEncryptionRecord>()?;
        let Some(record) = record.filter(|record| record.mode != EncryptionMode::Customer) else { return Ok(metadata) };
        let data_key = keys.unwrap_key(record).await?;
        let mut mode = record.mode.clone();
        if let EncryptionMode::Kms { tenant: owner, key, .. } = &mut mode
            && *owner != tenant
        {
            if let Some(name) = key {
                return Err(BackupError::Refused(format!("its KMS key {name} belongs to another tenant")));
            }
            *owner = tenant;
            metadata.attributes.apply(AttributeChange::put(&data_key.wrap(mode, WrappingKey::Managed(keys)).await?));
        }
        Ok(metadata)
    }

    async fn data(&self, VersionRecord { summary, details }: &VersionRecord) -> BackupResult<SavedData> {
        let Body::Manifest { id, part_count } = details.body else {
            // The data key of a whole object encrypts nothing else, so it needs no salt (C2).
            let salt = details.metadata.attributes.get::<ObjectEncryptionRecord>()?.map(|_| [0; 16]);
            let bytes = self.rows.data(extents_of(details.body.clone(), summary.length));
            return Ok(SavedData::Whole(SavedBody { bytes, length: summary.length, salt }));
        };
        let mut parts = Vec::new();
        for (key, value) in self.rows.rows(tables::PARTS, tables::owner_key(id)).await? {
            let mut part = PartRecord::decode(&value)?;
            let body =
                SavedBody { bytes: self.rows.data(std::mem::take(&mut part.extents)), length: part.length, salt: part.salt };
            parts.push((tables::read_part_key(&key)?.1, part, body));
        }
        if parts.len() != part_count as usize {
            return Err(BackupError::Refused("the backup lacks some of its parts".to_owned()));
        }
        Ok(SavedData::Parts(parts))
    }
}

fn id_of(row: &VersionRow) -> VersionId {
    match row {
        VersionRow::Version(version) => version.summary.id,
        VersionRow::Marker(marker) => marker.id,
    }
}

/// A row keeps its version ID, unless the bucket cannot have that ID.
fn in_bucket(bucket: &Bucket, key: &ObjectKey, row: &VersionRow, is_current: bool) -> SavedRow {
    let sequence = row.position();
    let id = match id_of(row) {
        _ if bucket.versioning == Versioning::Unversioned => VersionId::Null,
        id if bucket.accepts(id) => id,
        _ => version_id(bucket.id, key.as_bytes(), sequence),
    };
    let saved_as = match row {
        VersionRow::Marker(_) => SavedAs::Marker,
        VersionRow::Version(_) if is_current => SavedAs::Current,
        VersionRow::Version(_) => SavedAs::Noncurrent,
    };
    SavedRow { bucket: bucket.id, key: key.clone(), id, sequence, saved_as }
}

fn attributes(version: &VersionRecord, metadata: ObjectMetadata) -> VersionAttributes {
    let VersionRecord { summary, details } = version;
    VersionAttributes {
        etag: summary.etag,
        checksum: summary.checksum,
        metadata,
        tags: details.tags.clone(),
        storage_class: summary.storage_class,
        lock: version.lock(),
    }
}
