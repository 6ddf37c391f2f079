//! The oracle of the histories. A ledger records what the clients and the administrator of one history have done, and is copied
//! whenever the disks are. It takes nothing from the store but the IDs that clients see.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cairn_store::api::{Author, BucketConfigChange, ListEntry, ListScope, ListVersions, ListedRow, ObjectStore, StoreError};
use cairn_types::records::{LifecycleRecord, LifecycleRule, Schedule};
use cairn_types::{BucketId, ETag, VersionId};
use rand::RngExt;

use crate::second_faults::backups::text;
use crate::second_faults::objects::{Client, INLINE, Object, Objects, Subject, number_of};
use crate::second_faults::site::{End, Gateway, Pace, Site};
use crate::world::ensure_bucket;

/// How long a doomed object lives at least.
pub const DAY: Duration = Duration::from_secs(5);
/// A machine's clock is set in whole seconds, and catalog time may run a little fast (T1).
const CLOCK_ERROR: Duration = Duration::from_millis(1500);
/// The numbers below it have special meanings.
const FIRST_NUMBER: usize = 1000;

/// Whether the store must wait for its administrator before it deletes anything (P5).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Review {
    Awaited,
    NotAwaited,
    /// Either is correct, for example after a confirmation without a response.
    Unknown,
}

/// What a client has written.
pub struct Data {
    /// Its number in the site's objects, or `INLINE`.
    number: usize,
    pub object: Arc<Object>,
    etag: ETag,
}

#[derive(Clone)]
pub struct Version {
    pub bucket: BucketId,
    pub key: usize,
    /// It is known once a listing has shown the version.
    pub id: Option<VersionId>,
    /// `None` for a delete marker.
    pub data: Option<Arc<Data>>,
}

/// An object that a job deletes after a [`DAY`].
#[derive(Clone)]
struct Doomed {
    bucket: BucketId,
    key: usize,
    object: Arc<Object>,
    /// The earliest wall-clock time of its deletion.
    due: Duration,
    /// Whether the store has served after that time without awaiting a review.
    may_be_gone: bool,
}

#[derive(Clone)]
pub struct Ledger {
    /// Identifies the store. A restore and a migration create another.
    pub store: u64,
    /// Identifies its directories. Only a block snapshot keeps it.
    pub place: u64,
    pub review: Review,
    /// The zone that faults hit.
    pub victim: usize,
    /// The backup runs that this history has made.
    pub backup_runs: BTreeSet<u64>,
    pub plain: BucketId,
    pub versioned: BucketId,
    /// A lifecycle rule deletes the objects of this bucket.
    pub expiring: BucketId,
    /// The contents of the buckets `plain` and `versioned`, the oldest first.
    pub versions: Vec<Version>,
    /// Their contents if the last request has taken effect, until a listing shows whether it has.
    if_committed: Option<Vec<Version>>,
    doomed: Vec<Doomed>,
    next_number: usize,
    next_doomed: usize,
}

/// What each version ID has named in any history.
#[derive(Default)]
pub struct VersionIds(BTreeMap<VersionId, Option<ETag>>);

impl VersionIds {
    /// Records the IDs of a history, and fails if one of them is taken (S8).
    pub fn record(&mut self, ledger: &Ledger) -> Result<(), String> {
        for version in &ledger.versions {
            let Some(id) = version.id.filter(|id| *id != VersionId::Null) else { continue };
            if *self.0.entry(id).or_insert(version.etag()) != version.etag() {
                return Err(format!("the version ID {id:?} names different bytes in two histories"));
            }
        }
        Ok(())
    }
}

impl Version {
    fn etag(&self) -> Option<ETag> {
        self.data.as_ref().map(|data| data.etag)
    }
}

/// A client of this bucket.
pub fn client(gateway: &Gateway, bucket: BucketId) -> Client {
    Client { store: gateway.client.store.clone(), account: gateway.client.account, bucket }
}

impl Ledger {
    /// Creates a store with empty buckets on this machine.
    pub fn create(site: &mut Site, random: &mut impl RngExt) -> Result<Self, String> {
        site.run(Pace::Fast, End::Shutdown, async |site, gateway| {
            site.wait(gateway, "three zones vote", async |_, _| Ok((0..3).all(|zone| gateway.votes(zone)))).await?;
            let Client { store, account, bucket } = &gateway.client;
            let expiring = ensure_bucket(store, *account, "expiring").await.map_err(text)?.id;
            let rule = LifecycleRule { is_enabled: true, expiration: Some(Schedule::Days(1)), ..LifecycleRule::default() };
            let rules = BucketConfigChange::put(&LifecycleRecord { rules: vec![rule], minimum_size_varies: false });
            store.change_bucket_config(Author::TEST, expiring, rules).await.map_err(text)?;
            Ok(Self {
                store: random.random(),
                place: random.random(),
                review: Review::NotAwaited,
                victim: random.random_range(0..3),
                backup_runs: BTreeSet::new(),
                plain: *bucket,
                versioned: ensure_bucket(store, *account, "versioned").await.map_err(text)?.id,
                expiring,
                versions: Vec::new(),
                if_committed: None,
                doomed: Vec::new(),
                next_number: FIRST_NUMBER,
                next_doomed: FIRST_NUMBER,
            })
        })
    }

    pub fn of_file_copy(&self, random: &mut impl RngExt) -> Self {
        Self { place: random.random(), review: Review::Awaited, ..self.clone() }
    }

    /// The ledger of a store that a restore or a migration has filled from this one.
    pub fn of_new_store(&self, review: Review, random: &mut impl RngExt) -> Self {
        let mut ledger = Self { store: random.random(), review, victim: random.random_range(0..3), ..self.of_file_copy(random) };
        // The time of a new catalog starts at the wall clock, so it skips the old catalog's downtime.
        ledger.doomed.iter_mut().for_each(|doomed| doomed.due = Duration::ZERO);
        ledger
    }

    /// New random bytes. The n-th object with chunks has the same length in every history, so equal blob IDs have equal lengths.
    pub fn new_data(&mut self, random: &mut impl RngExt) -> Arc<Data> {
        let number = if random.random_bool(0.15) { INLINE } else { self.next_number };
        self.next_number += usize::from(number != INLINE);
        let object = Object::new(number, Subject::Chunk, &Objects::new(), random);
        Arc::new(Data { number, etag: object.etag(), object: Arc::new(object) })
    }

    /// The objects whose chunks the store certainly needs.
    pub fn objects(&self) -> Objects {
        let numbered = |versions: &[Version]| -> Objects {
            let data = versions.iter().filter_map(|version| version.data.as_ref()).filter(|data| data.number != INLINE);
            data.map(|data| (data.number, data.object.clone())).collect()
        };
        let mut objects = numbered(&self.versions);
        if let Some(kept) = self.if_committed.as_deref().map(numbered) {
            objects.retain(|number, _| kept.contains_key(number));
        }
        objects
    }

    /// Writes an object, or deletes it if there is no data.
    pub async fn write(&mut self, gateway: &Gateway, version: Version) -> Result<(), String> {
        let mut versions = self.versions.clone();
        if version.bucket == self.plain {
            versions.retain(|other| other.bucket != version.bucket || other.key != version.key);
        }
        if version.bucket == self.versioned || version.data.is_some() {
            versions.push(version.clone());
        }
        let client = client(gateway, version.bucket);
        let request = async {
            match &version.data {
                Some(data) => client.put(version.key, &data.object).await.map_err(|error| format!("a write failed: {error}")),
                None => client.delete(version.key).await,
            }
        };
        self.send(gateway, versions, request).await
    }

    /// Deletes one of the versions by its ID.
    pub async fn delete_version(&mut self, gateway: &Gateway, index: usize) -> Result<(), String> {
        let mut versions = self.versions.clone();
        let version = versions.remove(index);
        self.send(gateway, versions, client(gateway, version.bucket).delete_version(version.key, version.id)).await
    }

    async fn send(
        &mut self,
        gateway: &Gateway,
        if_committed: Vec<Version>,
        request: impl Future<Output = Result<(), String>>,
    ) -> Result<(), String> {
        self.if_committed = Some(if_committed.clone());
        Box::pin(request).await?;
        self.if_committed = None;
        self.versions = if_committed;
        self.check_listings(gateway).await
    }

    /// The key under which to write the next doomed object. No request has used it.
    pub fn new_doomed_key(&mut self) -> usize {
        self.next_doomed += 1;
        self.next_doomed
    }

    /// Records an object whose time began to run at `since`.
    pub fn add_doomed(&mut self, bucket: BucketId, key: usize, object: Arc<Object>, since: Duration) {
        self.doomed.push(Doomed { bucket, key, object, due: since + DAY, may_be_gone: false });
    }

    /// Records that the store has served until `now`.
    pub fn pass_time(&mut self, now: Duration) {
        if self.review != Review::Awaited {
            self.doomed.iter_mut().for_each(|doomed| doomed.may_be_gone |= now + CLOCK_ERROR >= doomed.due);
        }
    }

    /// Checks that the buckets have exactly this history's versions, and learns their IDs.
    pub async fn check_listings(&mut self, gateway: &Gateway) -> Result<(), String> {
        let mut listed = Vec::new();
        for bucket in [self.plain, self.versioned] {
            let scope = ListScope { bucket, prefix: String::new(), delimiter: None, limit: 1000 };
            let page = gateway.client.store.list_versions(ListVersions { scope, after: None }).await;
            for entry in page.map_err(|error| format!("a listing failed: {error}"))?.entries.into_iter().rev() {
                let ListEntry::Item(item) = entry else { continue };
                let etag = if let ListedRow::Version(summary) = &item.row { Some(summary.etag) } else { None };
                listed.push(((bucket, number_of(item.key.as_str())), item.row.version_id(), etag));
            }
        }
        // Both sorts are stable, so the versions of a key stay in the order of their age.
        listed.sort_by_key(|(name, ..)| *name);
        for mut versions in [self.versions.clone()].into_iter().chain(self.if_committed.clone()) {
            versions.sort_by_key(|version| (version.bucket, version.key));
            let is_listed = versions.iter().zip(&listed).all(|(version, (name, id, etag))| {
                (version.bucket, version.key) == *name && version.id.is_none_or(|known| known == *id) && version.etag() == *etag
            });
            if is_listed && versions.len() == listed.len() {
                versions.iter_mut().zip(&listed).for_each(|(version, (_, id, _))| version.id = Some(*id));
                self.versions = versions;
                self.if_committed = None;
                return Ok(());
            }
        }
        let expected: Vec<_> = self.versions.iter().map(|one| ((one.bucket, one.key), one.id, one.etag())).collect();
        Err(format!("the store lists {listed:?}, but its history has {expected:?}"))
    }

    /// Reads every version. The outer error is a wrong byte, and the inner one is the store's.
    pub async fn read_versions(&self, gateway: &Gateway) -> Result<Result<(), String>, String> {
        for version in &self.versions {
            let Some(data) = &version.data else { continue };
            if let Err(error) = client(gateway, version.bucket).read_version(version.key, version.id, &data.object).await? {
                return Ok(Err(format!("cannot read object {} in bucket {:?}: {error}", version.key, version.bucket)));
            }
        }
        Ok(Ok(()))
    }

    /// Forgets the doomed objects that are gone. Returns the job that has deleted each, and whether it was allowed to.
    pub async fn find_expired(&mut self, gateway: &Gateway) -> Result<Vec<(&'static str, bool)>, String> {
        let mut expired = Vec::new();
        for doomed in self.doomed.clone() {
            match client(gateway, doomed.bucket).read(doomed.key, &doomed.object).await? {
                Ok(()) => {}
                Err(StoreError::NoSuchKey | StoreError::NoSuchBucket) => {
                    expired.push((
                        if doomed.bucket == self.expiring { "a lifecycle rule" } else { "the trash" },
                        doomed.may_be_gone,
                    ));
                    self.doomed.retain(|other| other.key != doomed.key);
                }
                Err(error) => return Err(format!("cannot read the doomed object {}: {error}", doomed.key)),
            }
        }
        Ok(expired)
    }
}
