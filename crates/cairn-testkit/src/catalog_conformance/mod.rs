//! The conformance suite for every [`Catalog`].
//!
//! A backend's tests pass [`run_all`] a factory of empty catalogs, and each test gets a new one. Nothing is skipped. Each test is
//! public, so that a backend can run it alone with injected faults. [`random::agrees_with_the_reference`] compares random
//! sequences of operations with a reference model.

pub mod blobs;
pub mod changes;
pub mod conditions;
pub mod directory;
pub mod entities;
mod imports;
pub mod inventory;
pub mod kept;
pub mod leases;
pub mod lifecycle;
pub mod locks;
pub mod metering;
pub mod migration;
pub mod notes;
pub mod objects;
pub mod random;
pub mod reference;
pub mod restore;
pub mod store_settings;
pub mod upgrade;
pub mod uploads;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::{
    BucketPart, Catalog, CatalogError, CatalogResult, CreateAccount, CreateBucket, CreateTenant, DeleteTarget, DeleteVersion,
    Deleted, FoundContent, FoundVersion, GetVersion, ListEntry, ListObjects, ListScope, ListVersions, ListedRow, ManifestParts,
    ManifestPosition, NewBlob, NewContent, OpenSession, PutVersion, RetireIncarnation, SourceVersion, VersionAttributes,
    WriteCondition, Written, ZoneView,
};
use cairn_types::ids::ZONE_COUNT;
use cairn_types::records::{BlobContent, ChunkRecord, Extent, ObjectOwnership, Replica, StorageClass, Versioning};
use cairn_types::{
    AccountId, BlobId, BucketId, ETag, Incarnation, Locator, ObjectKey, ObjectMetadata, SessionId, TenantId, VersionId, ZoneIndex,
};
use futures::future::BoxFuture;

use self::reference::{Content, Piece};

/// A catalog under test.
pub trait Subject: Send + Sync {
    /// The catalog.
    fn catalog(&self) -> Arc<Catalog>;
    /// Advances catalog time.
    fn pass(&self, duration: Duration) -> BoxFuture<'_, ()>;
    /// Whether [`cairn_catalog::Catalog::retire_incarnation`] starts new incarnations. In the embedded backend only the log
    /// may do that (L7).
    fn starts_incarnations_on_request(&self) -> bool {
        true
    }
    /// Starts a zone's next incarnation and returns once it is active. The backend chooses its number.
    fn retire(&self, zone: ZoneIndex) -> BoxFuture<'_, CatalogResult<ZoneView>> {
        Box::pin(async move {
            let catalog = self.catalog();
            let present = catalog.zones().await?.zones[zone.get()].incarnation;
            catalog
                .retire_incarnation(RetireIncarnation {
                    zone,
                    incarnation: Incarnation(present.0 + 1),
                    spares_last_copies: false,
                })
                .await
        })
    }
    /// Checks the final state and releases the catalog.
    fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }
}

/// Creates an empty catalog.
pub type Make = dyn Fn() -> BoxFuture<'static, Box<dyn Subject>> + Send + Sync;

macro_rules! run {
    ($make:ident; $($module:ident :: $test:ident;)*) => {
        $({
            let subject = $make().await;
            tracing::debug!(test = concat!(stringify!($module), "::", stringify!($test)));
            // A gateway raises the format before it writes. These modules test that step, or copy rows.
            if !["changes", "migration", "upgrade"].contains(&stringify!($module)) {
                subject.catalog().migrate_format().await.expect("the oldest supported format");
            }
            $module::$test(&World::new(&*subject).await).await;
            subject.close().await;
        })*
    };
}

/// Runs the whole suite, each test on an empty catalog. Panics at the first failure.
pub async fn run_all(make: &Make) {
    run! { make;
        objects::keeps_one_version_while_unversioned;
        objects::keeps_every_version_while_enabled;
        objects::replaces_the_null_version_while_suspended;
        objects::promotes_the_next_version;
        objects::evaluates_conditions_in_the_commit;
        conditions::writes_unless_the_etag_matches;
        conditions::deletes_by_size_and_time;
        conditions::compares_size_and_time_of_the_named_version;
        conditions::overwrites_only_while_versioning_is_enabled;
        objects::lets_one_of_many_racing_writers_win;
        objects::deletes_several_independently;
        objects::copies_by_reference;
        objects::refuses_a_copy_of_what_has_changed;
        objects::copies_a_key_onto_itself;
        objects::keeps_attributes;
        objects::changes_tags_alone;
        objects::orders_versions_whatever_the_clock_says;
        objects::keeps_buckets_apart;
        objects::rolls_folders_up;
        objects::pages_through_versions_while_they_are_deleted;
        uploads::turns_parts_into_an_object;
        uploads::refuses_wrong_completions;
        uploads::repeats_a_completion;
        uploads::replaces_and_drops_parts;
        uploads::aborts;
        uploads::copies_parts;
        uploads::shares_parts_between_copies;
        uploads::keeps_parts_for_readers;
        uploads::lists_uploads_and_parts;
        uploads::keeps_objects_of_many_parts;
        blobs::refuses_closed_sessions;
        blobs::closes_silent_sessions;
        leases::are_held_while_their_session_sends_heartbeats;
        restore::collects_nothing_until_a_review;
        restore::skips_sequence_numbers;
        restore::time_is_advanced_on_request;
        leases::end_with_their_session;
        locks::keeps_locked_versions_until_their_retention_ends;
        locks::validates_changes_of_locks;
        locks::takes_no_more_than_the_quota;
        locks::restores_a_bucket_from_the_trash;
        lifecycle::lists_only_buckets_with_enabled_rules;
        lifecycle::applies_rules_under_their_prefixes;
        lifecycle::expires_versions_and_delete_markers;
        lifecycle::counts_noncurrent_days_from_the_successor;
        lifecycle::keeps_an_older_null_version_while_suspended;
        lifecycle::decides_again_in_the_commit;
        lifecycle::rejects_a_batch_that_may_be_out_of_date;
        lifecycle::applies_rules_that_are_not_stored;
        lifecycle::keeps_what_it_expires;
        kept::start_only_on_request_from_format_6;
        kept::are_what_each_commit_removes;
        kept::are_listed_in_both_orders;
        kept::are_restored_and_released;
        kept::move_their_bucket_to_the_trash;
        changes::name_their_requester;
        changes::wait_behind_a_rejected_one;
        changes::history_starts_after_the_last_lost_version;
        imports::keep_foreign_ids;
        imports::commit_only_on_the_state_that_was_read;
        metering::count_each_batch_once;
        metering::weigh_sizes_by_time;
        metering::count_the_text_of_each_row;
        metering::prune_only_what_is_too_old;
        metering::forget_the_demand_of_a_silent_gateway;
        notes::change_only_by_compare_and_swap;
        notes::have_size_limits;
        notes::change_their_entries_atomically;
        notes::hold_the_index_by_volume;
        migration::rows_are_exported_completely_and_in_order;
        migration::rows_are_imported_unchanged;
        migration::nothing_changes_during_a_write_freeze;
        blobs::counts_only_current_incarnations;
        blobs::refuses_impossible_blobs;
        blobs::indexes_under_replicated_blobs;
        blobs::adds_locators_once;
        blobs::clears_corrupt_locators_but_never_the_last;
        blobs::moves_locators_within_a_zone;
        blobs::deletes_unreferenced_blobs_after_the_grace_period;
        blobs::references_chunks_by_their_exact_locators;
        blobs::scans_all_blobs_after_a_zone_loses_its_data;
        blobs::releases_scattered_bodies_in_steps;
        directory::makes_and_removes_tenants_and_accounts;
        directory::keeps_access_keys;
        directory::keeps_names_of_buckets_in_their_tenants;
        directory::limits_the_buckets_of_a_tenant;
        directory::keeps_names_and_bodies_of_buckets_apart;
        directory::removes_empty_buckets_only;
        directory::lists_buckets_and_keys;
        directory::keeps_settings_of_buckets;
        directory::raises_the_epoch_when_settings_change;
        inventory::batches_and_scans_agree_with_single_queries;
        inventory::searches_tenants_and_lists_their_keys;
        entities::are_linked_only_while_they_exist;
        entities::share_no_name_with_a_key;
        entities::let_an_owner_enable_only_what_they_disabled;
        store_settings::change_under_their_conditions;
        store_settings::are_listed_by_kind_and_prefix;
        upgrade::writes_a_new_kind_only_once_finalized;
        upgrade::writes_an_issuer_only_once_finalized;
        upgrade::moves_tags_and_cors_when_they_are_next_written;
        upgrade::keeps_a_new_kind_of_bucket_configuration;
        upgrade::keeps_extended_attributes;
    }
    for seed in crate::seeds::range(8, 24) {
        println!("CAIRN_SEED={seed}");
        let subject = make().await;
        random::agrees_with_the_reference(&World::new(&*subject).await, &random::operations_of(seed, 60)).await;
        subject.close().await;
    }
}

/// A catalog with a tenant, an account, a bucket, three zones of incarnation 1 and an open session.
pub struct World<'a> {
    /// Controls the catalog's time and zones.
    pub subject: &'a dyn Subject,
    /// The catalog.
    pub catalog: Arc<Catalog>,
    /// The tenant.
    pub tenant: TenantId,
    /// The account.
    pub account: AccountId,
    /// The bucket.
    pub bucket: BucketId,
    /// The session.
    pub session: SessionId,
    next_blob: Arc<AtomicU64>,
}

/// A key from a literal.
///
/// # Panics
/// If the key is invalid.
#[must_use]
pub fn key(text: &str) -> ObjectKey {
    text.parse().expect("a key")
}

/// An ETag that is distinct for each number.
#[must_use]
pub fn etag(number: u64) -> ETag {
    let mut digest = [0; 16];
    digest[..8].copy_from_slice(&number.to_be_bytes());
    ETag::of_bytes(digest)
}

/// A chunk location that is distinct for each text.
///
/// # Panics
/// If the text is too long.
#[must_use]
pub fn replica(incarnation: u64, text: &str) -> Replica {
    let locator = Locator::new(Bytes::copy_from_slice(text.as_bytes())).expect("a locator");
    Replica { incarnation: Incarnation(incarnation), locator }
}

/// Attributes that are distinct for each number.
#[must_use]
pub fn attributes(number: u64) -> VersionAttributes {
    VersionAttributes {
        etag: etag(number),
        checksum: None,
        metadata: ObjectMetadata { content_type: Some(Bytes::from(format!("test/{number}"))), ..ObjectMetadata::default() },
        tags: Vec::new(),
        storage_class: StorageClass::Standard,
        lock: None,
    }
}

impl<'a> World<'a> {
    /// Prepares an empty catalog.
    ///
    /// # Panics
    /// If the catalog fails.
    pub async fn new(subject: &'a dyn Subject) -> Self {
        let catalog = subject.catalog();
        let tenant = CreateTenant { name: "default".parse().expect("a name"), uid: None };
        let tenant = catalog.commits().create_tenant(tenant).await.expect("a tenant").id;
        let account = AccountId([7; 32]);
        let request = CreateAccount { id: account, tenant, name: "tester".to_owned() };
        catalog.commits().create_account(request).await.expect("an account");
        // The embedded backend has already initialized its zones.
        if subject.starts_incarnations_on_request() {
            for zone in ZoneIndex::ALL {
                let first = RetireIncarnation { zone, incarnation: Incarnation(1), spares_last_copies: false };
                catalog.retire_incarnation(first).await.expect("a zone's first life");
            }
        }
        assert_eq!(catalog.zones().await.expect("the zones").incarnations(), [Incarnation(1); ZONE_COUNT]);
        let session = catalog.open_session(OpenSession { gateway: "gateway".to_owned() }).await.expect("a session");
        let mut world =
            Self { subject, catalog, tenant, account, bucket: BucketId(0), session, next_blob: Arc::new(AtomicU64::new(1)) };
        world.bucket = world.make_bucket("first", Versioning::Unversioned).await;
        world
    }

    /// The same world with another bucket.
    #[must_use]
    pub fn in_bucket(&self, bucket: BucketId) -> Self {
        Self { bucket, catalog: self.catalog.clone(), next_blob: self.next_blob.clone(), ..*self }
    }

    /// Creates a bucket.
    ///
    /// # Panics
    /// If the catalog fails.
    pub async fn make_bucket(&self, name: &str, versioning: Versioning) -> BucketId {
        let request = CreateBucket {
            tenant: self.tenant,
            name: name.parse().expect("a bucket's name"),
            owner: self.account,
            versioning,
            tags: Vec::new(),
            config: Vec::new(),
            object_ownership: ObjectOwnership::default(),
            part: BucketPart::Whole,
            lock: None,
        };
        self.catalog.commits().create_bucket(request).await.expect("a bucket").id
    }

    /// A new blob id.
    pub fn blob_id(&self) -> BlobId {
        let counter = self.next_blob.fetch_add(1, Ordering::SeqCst);
        BlobId { session: self.session, counter }
    }

    /// A blob with chunks of these lengths, stored in incarnation 1 of these zones.
    pub fn blob(&self, lengths: &[u32], zones: &[u8]) -> NewBlob {
        let id = self.blob_id();
        let mut chunks = Vec::new();
        for (ordinal, length) in lengths.iter().enumerate() {
            let mut replicas = [const { None }; ZONE_COUNT];
            for zone in zones {
                replicas[usize::from(*zone)] = Some(replica(1, &format!("{id:?}.{ordinal}@{zone}")));
            }
            chunks.push(ChunkRecord { data_length: *length, replicas });
        }
        let content = BlobContent::replicated(cairn_types::frame::FrameKind::Crc32c, chunks);
        NewBlob { id, content }
    }

    /// A request to write this content to the world's bucket.
    pub fn put_request(&self, name: &str, number: u64, content: NewContent) -> PutVersion {
        PutVersion {
            event: cairn_types::records::Event::Put,
            session: self.session,
            bucket: self.bucket,
            key: key(name),
            content,
            attributes: attributes(number),
            condition: WriteCondition::None,
        }
    }

    /// Writes a short text, with attributes derived from `number`.
    ///
    /// # Panics
    /// If the write is rejected.
    pub async fn put(&self, name: &str, number: u64, text: &'static str) -> Written {
        let request = self.put_request(name, number, NewContent::Inline(Bytes::from_static(text.as_bytes())));
        self.catalog.commits().put_version(request).await.expect("a write")
    }

    /// Writes fully replicated blobs.
    ///
    /// # Panics
    /// If the write is rejected.
    pub async fn put_blobs(&self, name: &str, number: u64, lengths: &[u32]) -> (Written, BlobId) {
        let blob = self.blob(lengths, &[0, 1, 2]);
        let id = blob.id;
        let request = self.put_request(name, number, NewContent::Blobs(vec![blob]));
        (self.catalog.commits().put_version(request).await.expect("a write"), id)
    }

    /// Reads a version's record.
    pub async fn get(&self, name: &str, version_id: Option<VersionId>) -> CatalogResult<FoundVersion> {
        let request = GetVersion { bucket: self.bucket, key: key(name), version_id, part_number: None, with_content: true };
        self.catalog.get_version(request).await
    }

    /// Reads a version's content.
    pub async fn read(&self, name: &str, version_id: Option<VersionId>) -> CatalogResult<Content> {
        let found = self.get(name, version_id).await?;
        self.content_of(found).await
    }

    /// The content of a version that has been read.
    ///
    /// # Panics
    /// If a referenced blob was not returned with it.
    pub async fn content_of(&self, found: FoundVersion) -> CatalogResult<Content> {
        let mut content = Content::default();
        let mut append = |extents: &[Extent], inline: &[Bytes], known: &dyn Fn(BlobId) -> bool| {
            let mut inline = inline.iter();
            for extent in extents {
                content.push(match extent {
                    Extent::Inline { length, .. } => {
                        let bytes = inline.next().expect("the bytes of an inline extent");
                        assert_eq!(bytes.len() as u64, *length);
                        Piece::Bytes(bytes.to_vec())
                    }
                    Extent::Blob { id, offset, length } => {
                        assert!(known(*id), "blob {id:?} must be returned with the extents that reference it");
                        Piece::Blob { id: *id, offset: *offset, length: *length }
                    }
                });
            }
        };
        match found.content.expect("content that was asked for") {
            FoundContent::Inline(bytes) => content.push(Piece::Bytes(bytes.to_vec())),
            FoundContent::Extents(found) => {
                append(&found.extents, &found.inline, &|id| found.blobs.iter().any(|(known, _)| *known == id));
            }
            FoundContent::Manifest(manifest, _) => {
                let mut ordinal = 0;
                loop {
                    // Small pages exercise paging.
                    let from = ManifestPosition::Ordinal(ordinal);
                    let page =
                        self.catalog.manifest_parts(ManifestParts { manifest, from, limit: 2, with_content: true }).await?;
                    for part in &page.parts {
                        assert_eq!(part.span.ordinal, ordinal);
                        ordinal += 1;
                        let known = |id| page.blobs.iter().any(|(known, _)| *known == id);
                        append(&part.content.extents, &part.content.inline, &known);
                    }
                    if !page.is_truncated {
                        break;
                    }
                }
            }
        }
        assert_eq!(content.length(), found.version.summary.length);
        Ok(content)
    }

    /// Deletes a key or version.
    pub async fn delete(&self, name: &str, version_id: Option<VersionId>) -> CatalogResult<Deleted> {
        let target = DeleteTarget { key: key(name), version_id, condition: WriteCondition::None, bypasses_governance: false };
        self.catalog.commits().delete_version(DeleteVersion { bucket: self.bucket, target }).await
    }

    /// Enables or suspends versioning.
    ///
    /// # Panics
    /// If the request is rejected.
    pub async fn set_versioning(&self, versioning: Versioning) {
        let request = cairn_catalog::SetVersioning { bucket: self.bucket, versioning };
        self.catalog.commits().set_versioning(request).await.expect("the versioning");
    }

    /// Lists all current versions.
    ///
    /// # Panics
    /// If the listing fails.
    pub async fn object_names(&self, prefix: &str, delimiter: Option<&str>) -> Vec<String> {
        let request = ListObjects { scope: self.scope(prefix, delimiter, 1000), after: None };
        let page = self.catalog.list_objects(request).await.expect("a listing");
        assert!(!page.is_truncated);
        names(&page.entries, |object| object.key.to_string())
    }

    /// Lists all versions as `key etag` or `key marker`, with a `*` after the newest.
    ///
    /// # Panics
    /// If the listing fails.
    pub async fn version_names(&self) -> Vec<String> {
        let request = ListVersions { scope: self.scope("", None, 1000), after: None };
        let page = self.catalog.list_versions(request).await.expect("a listing");
        assert!(!page.is_truncated);
        names(&page.entries, |version| {
            let star = if version.is_latest { "*" } else { "" };
            let null = if version.row.version_id() == VersionId::Null { " null" } else { "" };
            match &version.row {
                ListedRow::Version(summary) => {
                    let number = u64::from_be_bytes(summary.etag.digest[..8].try_into().unwrap_or_default());
                    format!("{} {number}{null}{star}", version.key)
                }
                ListedRow::Marker(_) => format!("{} marker{null}{star}", version.key),
            }
        })
    }

    /// The scope of a listing of the world's bucket.
    pub fn scope(&self, prefix: &str, delimiter: Option<&str>, limit: u32) -> ListScope {
        ListScope { bucket: self.bucket, prefix: prefix.to_owned(), delimiter: delimiter.map(str::to_owned), limit }
    }

    /// A written version as the source of a copy.
    pub fn source(&self, name: &str, written: &Written) -> SourceVersion {
        SourceVersion { bucket: self.bucket, key: key(name), version_id: written.version_id, sequence: written.sequence }
    }

    /// A blob's reference count; `None` if it is pending deletion or unknown.
    ///
    /// # Panics
    /// If the catalog fails.
    pub async fn references(&self, id: BlobId) -> Option<u64> {
        let found = self.catalog.blobs(vec![id]).await.expect("blobs");
        let (_, blob) = found.into_iter().next().flatten()?;
        assert_eq!(blob.pending_deletion.is_some(), blob.references == 0);
        blob.pending_deletion.is_none().then_some(blob.references)
    }

    /// Releases all unreferenced parts.
    ///
    /// # Panics
    /// If that does not finish.
    pub async fn reap(&self) {
        for _ in 0..10_000 {
            // A small limit exercises resuming.
            if !self.catalog.reap(cairn_catalog::Reap { limit: 3, lead: Duration::ZERO }).await.expect("a round of reaping").more
            {
                return;
            }
        }
        panic!("reaping never ends");
    }
}

/// The entries of a page, with dots after common prefixes.
pub fn names<T>(entries: &[ListEntry<T>], name: impl Fn(&T) -> String) -> Vec<String> {
    entries
        .iter()
        .map(|entry| match entry {
            ListEntry::Item(item) => name(item),
            ListEntry::Prefix(prefix) => format!("{prefix}..."),
        })
        .collect()
}

/// Asserts that a result is this error.
///
/// # Panics
/// If it is not.
#[track_caller]
pub fn expect_error<T: std::fmt::Debug>(result: CatalogResult<T>, expected: &CatalogError) {
    assert_eq!(result.expect_err("an error").to_string(), expected.to_string());
}

/// Asserts that a request was refused as invalid.
///
/// # Panics
/// If it was not.
#[track_caller]
pub fn expect_refused<T: std::fmt::Debug>(result: CatalogResult<T>) {
    match result {
        Err(CatalogError::Refused(_)) => {}
        other => panic!("refused, not {other:?}"),
    }
}
