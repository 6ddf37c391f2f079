//! Finds the differences between a bucket and its replica (N8). A comparison repairs them, and a verification reports them.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_admin_api::DifferenceKind;
use cairn_catalog::QueueUpdate;
use cairn_s3_wire::client::header;
use cairn_types::records::{QueueState, ReplicationStatus};
use cairn_types::{ETag, ObjectKey};
use http::HeaderMap;
use tokio::time::Instant;

use super::Replication;
use super::destination::{Destination, NULL, id_of};
use super::headers::ENCRYPTION;
use super::history::{Row, Version, expected_current, is_replaceable, settle};
use crate::delivery::attempts::BACKOFF;
use crate::imports::source::{Entry, SourceVersion};
use crate::{RemoteError, RemoteResult};

/// The versions of one listing request.
const LISTING_PAGE: u32 = 1000;
/// A comparison reads its next page while fewer keys than this wait for their repair.
const REPAIRS_MAX: usize = 500;

/// A version or a delete marker at the destination. Every list has the newest first.
#[derive(Debug, Clone)]
pub struct Stored {
    pub id: String,
    pub length: u64,
    pub etag: Option<ETag>,
    pub is_marker: bool,
}

impl From<SourceVersion> for Stored {
    fn from(SourceVersion { source_id, length, etag, is_marker, .. }: SourceVersion) -> Self {
        Self { id: source_id.unwrap_or_else(|| NULL.to_owned()), length, etag: SourceVersion::parse_etag(&etag), is_marker }
    }
}

impl Stored {
    pub fn of(headers: &HeaderMap) -> Self {
        let length = header(headers, "content-length").and_then(|length| length.parse().ok()).unwrap_or(0);
        Self {
            id: id_of(headers).to_owned(),
            length,
            etag: header(headers, "etag").and_then(SourceVersion::parse_etag),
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

/// A difference in one row.
pub struct Finding<'a> {
    pub row: &'a Row,
    pub kind: DifferenceKind,
    pub detail: String,
}

impl Destination {
    /// The versions of one key. If the remote's key may not list them, these are the current one and the replicas of `rows`.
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
        let hidden = Stored { id: String::new(), length: 0, etag: None, is_marker: true };
        let mut stored = vec![self.head(name, None).await?.map_or(hidden, |current| Stored::of(&current))];
        for version in rows.iter().filter_map(Row::version) {
            if let Some(id) = version.replica.as_ref().or(version.earlier_replica.as_ref()).filter(|id| **id != stored[0].id) {
                stored.extend(self.head(name, Some(id)).await?.map(|found| Stored::of(&found)));
            }
        }
        Ok(stored)
    }

    /// Describes the loss of a version's replica, if it had one.
    pub async fn loss(
        &self,
        key: &ObjectKey,
        version: &Version,
        stored: &HashMap<&str, &Stored>,
    ) -> RemoteResult<Option<(DifferenceKind, String)>> {
        let Some(id) = version.replica.as_deref().filter(|id| !is_replaceable(key, id)) else { return Ok(None) };
        let Some(found) = stored.get(id) else {
            return Ok(Some((DifferenceKind::Missing, format!("the destination does not list its replica {id}"))));
        };
        if found.length != version.length {
            return Ok(Some((
                DifferenceKind::Different,
                format!("its replica has {} bytes instead of {}", found.length, version.length),
            )));
        }
        let has_other_md5 =
            version.has_md5 && found.etag.is_some_and(|etag| etag.part_count == version.etag.part_count && etag != version.etag);
        if !has_other_md5 || self.hides_etags.load(Ordering::Relaxed) {
            return Ok(None);
        }
        // The ETag of an encrypted object need not be its MD5.
        let is_encrypted = self.head(key.as_str(), Some(id)).await?.is_some_and(|replica| replica.contains_key(ENCRYPTION));
        self.hides_etags.fetch_or(is_encrypted, Ordering::Relaxed);
        Ok((!is_encrypted).then(|| (DifferenceKind::Different, "its replica has another ETag".to_owned())))
    }

    /// What the destination lacks of a key.
    pub async fn differences<'a>(&self, key: &ObjectKey, rows: &'a [Row], stored: &[Stored]) -> RemoteResult<Vec<Finding<'a>>> {
        let (mut findings, by_id) = (Vec::new(), Stored::by_id(stored));
        for row in rows {
            let Some(version) = row.version() else { continue };
            let found = match version.status {
                ReplicationStatus::Failed => Some((DifferenceKind::Failed, version.failure.clone().unwrap_or_default())),
                ReplicationStatus::Pending if version.replica.is_some() => {
                    Some((DifferenceKind::Pending, "its tags or its lock were not sent yet".to_owned()))
                }
                ReplicationStatus::Pending => Some((DifferenceKind::Pending, "it was not sent yet".to_owned())),
                _ => self.loss(key, version, &by_id).await?,
            };
            findings.extend(found.map(|(kind, detail)| Finding { row, kind, detail }));
        }
        let is_reported = |row: &Row| findings.iter().any(|finding| finding.row.sequence == row.sequence);
        if let Some(row) = expected_current(rows).map(|index| &rows[index]).filter(|row| !is_reported(row)) {
            let detail = match (row.version(), stored.first().filter(|current| !current.is_marker)) {
                (None, None) => return Ok(findings),
                (Some(own), Some(found)) if found.is_replica_of(own) => return Ok(findings),
                (None, Some(_)) => "it is deleted here, but the destination has a current object",
                (Some(_), None) => "the destination has no current object",
                (Some(_), Some(_)) => "another version is current at the destination",
            };
            findings.push(Finding { row, kind: DifferenceKind::Current, detail: detail.to_owned() });
        }
        Ok(findings)
    }
}

/// The keys in a range, each with its rows here and its versions at the destination.
pub struct JoinedPage {
    pub keys: BTreeMap<ObjectKey, (Vec<Row>, Vec<Stored>)>,
    /// `false` if the remote's key may not list the versions.
    pub is_listed: bool,
    /// The end of the range; `None` for the last one.
    pub through: Option<ObjectKey>,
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

    /// Reads one page of each side, and keeps the keys that both pages cover. The bucket comes first, so that the destination's
    /// page has every replica that the catalog knew.
    pub async fn join(&self, destination: &Destination, prefix: &str, after: Option<ObjectKey>) -> RemoteResult<JoinedPage> {
        let after = after.filter(|after| after.as_str() >= prefix);
        let fold = |rows: &mut Vec<Row>, key: &ObjectKey, row| rows.push(self.row(key, &row));
        let own = self.store.fold_keys((self.bucket.id, prefix), after.clone(), fold).await?;
        let own_end = own.entries.last().filter(|_| own.is_truncated).map(|(key, _)| key.clone());
        let mut keys: BTreeMap<_, (Vec<Row>, Vec<Stored>)> = BTreeMap::new();
        for (key, mut rows) in own.entries {
            settle(&mut rows);
            keys.entry(key).or_default().0 = rows;
        }
        let listed = match destination.bucket.page(prefix, None, after.as_ref().map(ObjectKey::as_str), LISTING_PAGE).await {
            Err(RemoteError::Invalid(_)) => return Ok(JoinedPage { keys, is_listed: false, through: own_end }),
            listed => listed?,
        };
        for (key, versions) in listed.entries.into_iter().filter_map(Entry::into_key) {
            keys.entry(key).or_default().1 = versions.into_iter().map(Stored::from).collect();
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
        for (key, (rows, stored)) in keys.into_iter().filter(|(_, (rows, _))| rows.iter().any(Row::is_covered)) {
            // The key's own attempt deals with an error.
            if !is_listed || !destination.differences(&key, &rows, &stored).await.is_ok_and(|findings| findings.is_empty()) {
                page.keys.insert(key);
            }
        }
        Ok(page)
    }
}

/// A running comparison. It reads ahead of its repairs, and the catalog has the position through which they are done.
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
    /// The comparison that the queue's state names.
    pub fn follow(running: Option<Self>, state: &QueueState) -> Option<Self> {
        let (request, position) = state.comparing.clone()?;
        let (pages, delay) = (VecDeque::new(), Duration::ZERO);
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
        self.reading = self.next.take_if(|_| is_due)?;
        Some((self.request, self.reading.clone()))
    }

    pub fn add_page(&mut self, page: RemoteResult<ComparedPage>, now: Instant) {
        match page {
            Ok(page) => {
                (self.next, self.error, self.delay) = (page.through.clone().map(Some), None, Duration::ZERO);
                if self.pages.back().is_some_and(|last| last.keys.is_empty()) {
                    self.pages.pop_back();
                }
                self.pages.push_back(page);
            }
            Err(error) => {
                self.delay = BACKOFF.after(self.delay).max(BACKOFF.min);
                (self.next, self.error, self.not_before) =
                    (Some(self.reading.take()), Some(error.to_string()), Some(now + self.delay));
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
