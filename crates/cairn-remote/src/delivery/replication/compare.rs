//! Finds the differences between a bucket and its replica (N8). A comparison repairs them, and a verification reports them.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_admin_api::DifferenceKind;
use cairn_catalog::QueueUpdate;
use cairn_s3_wire::client::header;
use cairn_s3_wire::text::date;
use cairn_store::encryption::{DataKey, WrappingKey};
use cairn_types::records::{QueueState, ReplicationStatus};
use cairn_types::{ETag, ObjectKey, WallTime};
use http::HeaderMap;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use super::Replication;
use super::destination::{Destination, NULL, id_of};
use super::headers::ENCRYPTION;
use super::history::{OTHER_DATA, Row, Version, expected_current, is_replaceable, settle};
use crate::delivery::attempts::BACKOFF;
use crate::imports::source::{Entry, SourceVersion};
use crate::{RemoteError, RemoteResult};

/// The most versions that one listing request asks for.
const LISTING_PAGE: u32 = 1000;
/// A comparison reads its next page while fewer keys than this wait for their repair.
const REPAIRS_MAX: usize = 500;

/// A version or a delete marker at the destination. Every list has the newest first.
#[derive(Debug, Clone, Default)]
pub struct Stored {
    pub id: String,
    pub length: u64,
    pub etag: Option<ETag>,
    pub receipt: Option<u64>,
    pub modified: Option<WallTime>,
    pub is_marker: bool,
}

/// Computes a *receipt*: the hash of a replica's ETag, which can have any form. Versions store their receipts, so this function
/// must never change.
pub fn receipt(etag: &str) -> Option<u64> {
    let etag = etag.trim_start_matches("W/").trim_matches('"');
    (!etag.is_empty()).then(|| xxh3_64(etag.to_ascii_lowercase().as_bytes()))
}

impl From<SourceVersion> for Stored {
    fn from(SourceVersion { source_id, length, etag, is_marker, last_modified, .. }: SourceVersion) -> Self {
        let id = source_id.unwrap_or_else(|| NULL.to_owned());
        let modified = Some(last_modified);
        Self { id, length, etag: SourceVersion::parse_etag(&etag), receipt: receipt(&etag), modified, is_marker }
    }
}

impl Stored {
    pub fn of(headers: &HeaderMap) -> Self {
        Self {
            id: id_of(headers).to_owned(),
            length: header(headers, "content-length").and_then(|length| length.parse().ok()).unwrap_or(0),
            etag: header(headers, "etag").and_then(SourceVersion::parse_etag),
            receipt: header(headers, "etag").and_then(receipt),
            modified: header(headers, "last-modified").and_then(date::parse_http).map(|seconds| WallTime(seconds * 1000)),
            is_marker: false,
        }
    }

    /// The versions, without the delete markers.
    pub fn by_id(all: &[Self]) -> HashMap<&str, &Self> {
        all.iter().filter(|stored| !stored.is_marker).map(|stored| (&*stored.id, stored)).collect()
    }

    pub fn has_data_of(&self, version: &Version) -> bool {
        !self.is_marker && (self.length, self.etag) == (version.length, Some(version.etag))
    }

    pub fn is_replica_of(&self, version: &Version) -> bool {
        version.replica.as_ref() == Some(&self.id) && self.length == version.length
    }
}

/// What the size and the ETag of a replica show.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Check {
    SameEtag,
    /// Only the sizes could be compared, because the ETag that the replica got at its upload is unknown.
    SameSize,
    OtherEtag,
    OtherSize(u64),
    Missing,
}

impl Check {
    /// Compares a version with the replica `found`. `receipt` is the receipt of `found`, sealed as the version would store it.
    pub fn of(version: &Version, found: &Stored, receipt: Option<u64>) -> Self {
        if found.length != version.length {
            return Self::OtherSize(found.length);
        }
        if found.has_data_of(version) {
            return Self::SameEtag;
        }
        if version.receipt.is_some() && receipt.is_some() {
            return if version.receipt == receipt { Self::SameEtag } else { Self::OtherEtag };
        }
        let has_other_md5 = version.has_md5 && found.etag.is_some_and(|etag| etag.part_count == 0);
        if has_other_md5 { Self::OtherEtag } else { Self::SameSize }
    }

    pub fn is_loss(self) -> bool {
        !matches!(self, Self::SameEtag | Self::SameSize)
    }
}

/// A difference in one row.
pub struct Finding<'a> {
    pub row: &'a Row,
    pub kind: DifferenceKind,
    pub detail: String,
}

impl Destination {
    /// The destination's versions of one key. If the remote's access key may not list versions, the result has only the current
    /// version and the replicas of `rows`.
    pub async fn versions(&self, key: &ObjectKey, rows: &[Row]) -> RemoteResult<Vec<Stored>> {
        let name = key.as_str();
        // MinIO lists such a key only under a prefix that no recovery would try.
        if self.parent_object(name).await?.is_some() {
            return Ok(Vec::new());
        }
        match self.bucket.listed_versions(name).await {
            Err(RemoteError::Invalid(_)) => {}
            listed => return Ok(listed?.into_iter().map(Stored::from).collect()),
        }
        // The first entry is the current version. A delete marker stands for a key that has no current object.
        let hidden = Stored { is_marker: true, ..Stored::default() };
        let mut stored = vec![self.head(name, None).await?.map_or(hidden, |current| Stored::of(&current))];
        for version in rows.iter().filter_map(Row::version) {
            if let Some(id) = version.replica.as_ref().or(version.earlier_replica.as_ref()).filter(|id| **id != stored[0].id) {
                stored.extend(self.head(name, Some(id)).await?.map(|found| Stored::of(&found)));
            }
        }
        Ok(stored)
    }

    /// A receipt as this version stores it. `None` while the version's KMS key is unavailable.
    pub async fn sealed(&self, version: &Version, receipt: Option<u64>) -> Option<u64> {
        let Some(record) = &version.sealing else { return receipt };
        let key = DataKey::open(record, WrappingKey::Managed(self.objects.key_service())).await.ok()?;
        receipt.map(|receipt| key.seal_hash(receipt))
    }

    /// Compares a version with its replica. Returns `None` if the version has no replica, or only a replaceable folder object.
    pub async fn check(
        &self,
        key: &ObjectKey,
        version: &Version,
        stored: &HashMap<&str, &Stored>,
    ) -> RemoteResult<Option<Check>> {
        let Some(id) = version.replica.as_deref().filter(|id| !is_replaceable(key, id)) else { return Ok(None) };
        let Some(found) = stored.get(id) else { return Ok(Some(Check::Missing)) };
        match Check::of(version, found, self.sealed(version, found.receipt).await) {
            Check::OtherEtag if version.receipt.is_none() && self.hides_etags.load(Ordering::Relaxed) => {
                Ok(Some(Check::SameSize))
            }
            Check::OtherEtag => self.check_by_head(key, id, version).await.map(Some),
            check => Ok(Some(check)),
        }
    }

    /// Asks for the replica itself, because a listing can show another ETag than the object has.
    async fn check_by_head(&self, key: &ObjectKey, id: &str, version: &Version) -> RemoteResult<Check> {
        let Some(replica) = self.head(key.as_str(), Some(id)).await? else { return Ok(Check::Missing) };
        // The ETag of an encrypted object need not be its MD5.
        if version.receipt.is_none() && replica.contains_key(ENCRYPTION) {
            self.hides_etags.store(true, Ordering::Relaxed);
            return Ok(Check::SameSize);
        }
        let found = Stored::of(&replica);
        let receipt = self.sealed(version, found.receipt).await;
        Ok(Check::of(version, &found, receipt))
    }

    /// The check of each row.
    pub async fn checks(&self, key: &ObjectKey, rows: &[Row], stored: &[Stored]) -> RemoteResult<Vec<Option<Check>>> {
        let mut checks = Vec::new();
        let by_id = Stored::by_id(stored);
        for row in rows {
            checks.push(match row.version() {
                Some(version) => self.check(key, version, &by_id).await?,
                None => None,
            });
        }
        Ok(checks)
    }
}

fn difference(version: &Version, check: Option<Check>) -> Option<(DifferenceKind, String)> {
    use DifferenceKind::{Different, Failed, Missing, Pending};
    let id = version.replica.as_deref();
    if version.has_other_data {
        return Some((Different, version.failure.clone().unwrap_or_else(|| OTHER_DATA.to_owned())));
    }
    if version.status == ReplicationStatus::Failed {
        return Some((Failed, version.failure.clone().unwrap_or_default()));
    }
    match check {
        Some(Check::Missing) => Some((Missing, format!("the destination does not list its replica {}", id.unwrap_or_default()))),
        Some(Check::OtherSize(length)) => {
            Some((Different, format!("its replica has {length} bytes instead of {}", version.length)))
        }
        Some(Check::OtherEtag) => Some((Different, "its replica has another ETag".to_owned())),
        _ if version.status == ReplicationStatus::Pending => {
            let detail = if id.is_some() { "its tags or its lock were not sent yet" } else { "it was not sent yet" };
            Some((Pending, detail.to_owned()))
        }
        _ => None,
    }
}

/// The differences between a key's rows and its versions at the destination. `checks` has one entry for each row.
pub fn differences<'a>(rows: &'a [Row], checks: &[Option<Check>], stored: &[Stored]) -> Vec<Finding<'a>> {
    let mut findings = Vec::new();
    for (row, check) in rows.iter().zip(checks) {
        let Some(version) = row.version() else { continue };
        if let Some((kind, detail)) = difference(version, *check) {
            findings.push(Finding { row, kind, detail });
        }
    }
    let Some(index) = expected_current(rows) else { return findings };
    let row = &rows[index];
    // A pending finding does not count: tags that are on their way do not make a version current.
    let is_reported =
        findings.iter().any(|finding| finding.row.sequence == row.sequence && finding.kind != DifferenceKind::Pending);
    if !is_reported && let Some(detail) = current_difference(row, stored) {
        findings.push(Finding { row, kind: DifferenceKind::Current, detail: detail.to_owned() });
    }
    findings
}

/// How the destination's current object differs from the row that must be current.
fn current_difference(row: &Row, stored: &[Stored]) -> Option<&'static str> {
    let current = stored.first().filter(|current| !current.is_marker);
    match (row.version(), current) {
        (None, None) => None,
        (Some(own), Some(found)) if found.is_replica_of(own) => None,
        (None, Some(_)) => Some("it is deleted here, but the destination has a current object"),
        (Some(_), None) => Some("the destination has no current object"),
        (Some(_), Some(_)) => Some("another version is current at the destination"),
    }
}

/// A key's versions on both sides.
#[derive(Default)]
pub struct JoinedKey {
    /// The bucket's own.
    pub rows: Vec<Row>,
    /// The destination's.
    pub stored: Vec<Stored>,
}

/// The keys in a range, each with its rows here and its versions at the destination.
pub struct JoinedPage {
    pub keys: BTreeMap<ObjectKey, JoinedKey>,
    /// `false` if the remote's access key may not list the versions.
    pub is_listed: bool,
    /// The end of the range; `None` for the last one.
    pub through: Option<ObjectKey>,
}

/// A version at the destination, or one that the catalog expects there.
#[derive(Clone, Copy)]
pub struct Replica<'a> {
    pub key: &'a ObjectKey,
    pub id: &'a str,
    /// The source's row whose replica this is.
    pub row: Option<&'a Row>,
    /// Its entry in the listing.
    pub listed: Option<&'a Stored>,
}

/// The replica at which the work on a page continues.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Resume {
    pub key: String,
    pub id: String,
    /// The bytes that were compared.
    pub offset: u64,
}

impl Replica<'_> {
    pub fn resume(&self, offset: u64) -> Resume {
        Resume { key: self.key.to_string(), id: self.id.to_owned(), offset }
    }
}

impl JoinedPage {
    /// The replicas from a position on, by key and ID. It omits those of the versions after the sequence number `last`.
    pub fn replicas(&self, from: Option<&Resume>, last: u64) -> Vec<Replica<'_>> {
        let mut all = BTreeMap::new();
        for (key, JoinedKey { rows, stored }) in &self.keys {
            for found in stored.iter().filter(|found| !found.is_marker) {
                all.insert((key.as_str(), &*found.id), Replica { key, id: &found.id, row: None, listed: Some(found) });
            }
            // Several versions of a folder object can share a replica ID. The newest version comes last, and so gets the replica.
            for (row, id) in rows.iter().rev().filter_map(|row| Some((row, row.replica()?))) {
                all.entry((key.as_str(), id)).or_insert(Replica { key, id, row: None, listed: None }).row = Some(row);
            }
        }
        let is_remaining =
            |replica: &Replica<'_>| from.is_none_or(|from| (replica.key.as_str(), replica.id) >= (&*from.key, &*from.id));
        all.into_values().filter(|replica| is_remaining(replica) && replica.row.is_none_or(|row| row.sequence <= last)).collect()
    }

    /// Ends the page before the key at which its work has stopped. Returns the position of the next page, if there is one.
    pub fn end_before(&mut self, stopped: Option<&Resume>, after: Option<&str>) -> Option<String> {
        let Some(stopped) = stopped else { return self.through.as_ref().map(ToString::to_string) };
        self.keys.retain(|key, _| key.as_str() < stopped.key.as_str());
        Some(self.keys.keys().next_back().map(ObjectKey::as_str).or(after).unwrap_or_default().to_owned())
    }
}

/// The keys in a range that need work.
#[derive(Default)]
pub struct ComparedPage {
    keys: BTreeSet<ObjectKey>,
    through: Option<ObjectKey>,
}

impl Replication {
    /// The longest prefix that contains the keys of all enabled rules.
    pub fn scope(&self) -> &str {
        let prefixes = self.rules.enabled().map(|rule| rule.filter.prefix.as_deref().unwrap_or_default());
        let shared = |first: &str, second: &str| -> usize {
            first.chars().zip(second.chars()).take_while(|(one, other)| one == other).map(|(one, _)| one.len_utf8()).sum()
        };
        prefixes.reduce(|first, second| &first[..shared(first, second)]).unwrap_or_default()
    }

    /// The prefix that an administrator's command examines.
    pub fn narrowed<'a>(&'a self, prefix: &'a str) -> RemoteResult<&'a str> {
        let scope = self.scope();
        let name = &self.bucket.name;
        if self.rules.enabled().next().is_none() {
            Err(RemoteError::Conflict(format!("every replication rule of {name} is disabled")))
        } else if !prefix.starts_with(scope) && !scope.starts_with(prefix) {
            Err(RemoteError::Invalid(format!("no replication rule of {name} covers the prefix {prefix:?}")))
        } else {
            // One of the two starts with the other, so the greater one is the longer and narrower prefix.
            Ok(prefix.max(scope))
        }
    }

    /// Whether a key starts with the prefix of an enabled rule.
    pub fn has_rule_for(&self, key: &ObjectKey) -> bool {
        self.rules.enabled().any(|rule| key.as_bytes().starts_with(rule.filter.key_prefix()))
    }

    /// Reads one page of each side, and keeps the keys that both pages cover. The source bucket is read first, so that the
    /// destination's page has every replica that the source's rows name.
    pub async fn join(&self, destination: &Destination, prefix: &str, after: Option<ObjectKey>) -> RemoteResult<JoinedPage> {
        let after = after.filter(|after| after.as_str() >= prefix);
        let fold = |rows: &mut Vec<Row>, key: &ObjectKey, row| rows.push(self.row(key, &row));
        let own = self.store.fold_keys(self.bucket.id, prefix, after.clone(), fold).await?;
        let own_end = if own.is_truncated { own.entries.last().map(|(key, _)| key.clone()) } else { None };
        let mut keys: BTreeMap<_, JoinedKey> = BTreeMap::new();
        for (key, mut rows) in own.entries {
            settle(&mut rows);
            keys.entry(key).or_default().rows = rows;
        }
        let listed = match destination.bucket.page(prefix, None, after.as_ref().map(ObjectKey::as_str), LISTING_PAGE).await {
            Err(RemoteError::Invalid(_)) => return Ok(JoinedPage { keys, is_listed: false, through: own_end }),
            listed => listed?,
        };
        for (key, versions) in listed.entries.into_iter().filter_map(Entry::into_key) {
            keys.entry(key).or_default().stored = versions.into_iter().map(Stored::from).collect();
        }
        let invalid = |_| RemoteError::Invalid("the destination's listing continues at an invalid key".to_owned());
        let listed_end: Option<ObjectKey> = listed.through.map(|through| through.parse()).transpose().map_err(invalid)?;
        let through = own_end.into_iter().chain(listed_end).min();
        keys.retain(|key, _| through.as_ref().is_none_or(|through| key <= through));
        Ok(JoinedPage { keys, is_listed: true, through })
    }

    pub async fn keys_to_repair(&self, destination: &Destination, after: Option<ObjectKey>) -> RemoteResult<ComparedPage> {
        let JoinedPage { keys, is_listed, through } = self.join(destination, self.scope(), after).await?;
        let mut page = ComparedPage { keys: BTreeSet::new(), through };
        for (key, JoinedKey { rows, stored }) in keys.into_iter().filter(|(_, joined)| joined.rows.iter().any(Row::is_covered)) {
            // A key whose check fails is also marked for repair. The attempt for that key then handles the error.
            let is_equal = |checks: Vec<Option<Check>>| differences(&rows, &checks, &stored).is_empty();
            if !is_listed || !destination.checks(&key, &rows, &stored).await.is_ok_and(is_equal) {
                page.keys.insert(key);
            }
        }
        Ok(page)
    }
}

/// A running comparison. It reads pages ahead of its repairs. The catalog stores the position up to which all repairs are done.
pub struct Comparison {
    /// The request that it serves.
    pub request: u64,
    /// Why its last page could not be read.
    pub error: Option<String>,
    /// The position of the next page. `None` while a page is being read, and after the last.
    next: Option<Position>,
    pages: VecDeque<ComparedPage>,
    reading: Position,
    delay: Duration,
    not_before: Option<Instant>,
}

/// The key after which a page starts.
type Position = Option<ObjectKey>;

impl Comparison {
    /// Returns the comparison that the queue's state asks for: `running` if it serves the same request, and otherwise a new one.
    pub fn follow(running: Option<Self>, state: &QueueState) -> Option<Self> {
        let (request, position) = state.comparing.clone()?;
        let pages = VecDeque::new();
        let delay = Duration::ZERO;
        let new = Self { request, error: None, next: Some(position), pages, reading: None, delay, not_before: None };
        Some(running.filter(|running| running.request == request).unwrap_or(new))
    }

    /// The keys that wait for their repair.
    pub fn keys(&self) -> impl Iterator<Item = &ObjectKey> {
        self.pages.iter().flat_map(|page| &page.keys)
    }

    /// Returns the request and the position of the page to read now.
    pub fn start_page(&mut self, now: Instant) -> Option<(u64, Position)> {
        let is_due = self.keys().count() < REPAIRS_MAX && self.not_before.is_none_or(|time| now >= time);
        if !is_due {
            return None;
        }
        self.reading = self.next.take()?;
        Some((self.request, self.reading.clone()))
    }

    pub fn add_page(&mut self, page: RemoteResult<ComparedPage>, now: Instant) {
        match page {
            Ok(page) => {
                self.next = page.through.clone().map(Some);
                self.error = None;
                self.delay = Duration::ZERO;
                // A page without repairs matters only for its end position, which the new page supersedes.
                if self.pages.back().is_some_and(|last| last.keys.is_empty()) {
                    self.pages.pop_back();
                }
                self.pages.push_back(page);
            }
            Err(error) => {
                self.delay = BACKOFF.after(self.delay).max(BACKOFF.min);
                self.next = Some(self.reading.take());
                self.error = Some(error.to_string());
                self.not_before = Some(now + self.delay);
            }
        }
    }

    pub fn repaired(&mut self, key: &ObjectKey) {
        for page in &mut self.pages {
            page.keys.remove(key);
        }
    }

    /// The update that records the progress since the last one.
    pub fn checkpoint(&mut self) -> Option<QueueUpdate> {
        let finished = self.pages.iter().take_while(|page| page.keys.is_empty()).count();
        self.pages.drain(..finished).next_back().map(|page| QueueUpdate::Compared(self.request, page.through))
    }
}
