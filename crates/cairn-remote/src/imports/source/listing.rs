//! Lists a source bucket in byte order and in whole keys, whatever order the source pages in.

use std::collections::BTreeMap;

use cairn_s3_wire::client::ListingKind::{Objects, Versions};
use cairn_s3_wire::client::{InvalidListing, ListingPage, ListingQuery, header};
use cairn_s3_wire::xml::Element;
use cairn_types::records::StorageClass;
use cairn_types::{ETag, ObjectKey, VersionId, WallTime};
use futures::future::BoxFuture;
use http::StatusCode;
use xxhash_rust::xxh3::xxh3_128;

use super::{Software, SourceBucket, parse};
use crate::{RemoteError, RemoteResult};

/// S3's largest page.
const PAGE_MAX: u32 = 1000;
/// The size of the page that finds one key.
const LOOKUP_PAGE: u32 = 16;
/// The most versions of one key, which are all held in memory.
const KEY_VERSIONS_MAX: usize = 100_000;

/// What MinIO appends to the key in `NextKeyMarker`.
const MINIO_MARKER_SUFFIX: &str = "[minio_cache:v2,return:]";
/// What SeaweedFS appends to a key for the directory of its versions.
pub const VERSIONS_SUFFIX: &str = ".versions";

/// A version or delete marker in the source's listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceVersion {
    /// The version's ID in Cairn.
    pub id: VersionId,
    /// The version's ID on the source. `None` if the source has no versioning.
    pub source_id: Option<String>,
    pub last_modified: WallTime,
    pub is_marker: bool,
    /// `false` for a current version that the source serves but does not list.
    pub is_listed: bool,
    pub length: u64,
    pub etag: String,
    pub storage_class: StorageClass,
}

impl SourceVersion {
    pub fn id_of(text: Option<&str>) -> VersionId {
        let hashed = |text: &str| VersionId::Id(xxh3_128(text.as_bytes()).to_be_bytes());
        text.filter(|text| !text.is_empty())
            .map_or(VersionId::Null, |text| VersionId::parse_any(text).unwrap_or_else(|| hashed(text)))
    }

    pub fn parse_etag(text: &str) -> Option<ETag> {
        ETag::parse(&text.trim_matches('"').to_ascii_lowercase())
    }
}

/// Whether the result of a lookup may lack versions.
pub fn is_unlisted(versions: &[SourceVersion]) -> bool {
    versions.first().is_some_and(|newest| !newest.is_listed)
}

pub fn unlisted() -> RemoteError {
    RemoteError::Unavailable("the source has the object, but does not list it".to_owned())
}

/// A key with all its versions, newest first.
pub type ListedKey = (ObjectKey, Vec<SourceVersion>);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Entry {
    Key(ListedKey),
    Prefix(String),
}

impl Entry {
    pub fn name(&self) -> &str {
        match self {
            Self::Key((key, _)) => key.as_str(),
            Self::Prefix(prefix) => prefix,
        }
    }

    pub fn into_key(self) -> Option<ListedKey> {
        if let Self::Key(key) = self { Some(key) } else { None }
    }
}

/// All entries from the requested position through `through`.
pub struct SourcePage {
    pub entries: Vec<Entry>,
    /// The marker at which the listing resumes; `None` at its end.
    pub through: Option<String>,
}

/// Keys that a listing has skipped. They start with `shared`, and the first of them with `narrower`.
struct Skipped {
    shared: String,
    narrower: String,
}

/// One response, by name. A common prefix has no versions.
#[derive(Debug, Default)]
struct RawPage {
    entries: BTreeMap<String, Vec<SourceVersion>>,
    is_truncated: bool,
    /// Whether the source may list in directory order, as SeaweedFS does. A page can then skip keys that precede its last key in
    /// byte order.
    may_skip: bool,
}

/// Entries by name, and the marker through which none is missing. The marker is `None` at the end of the listing.
type CompleteRange = (BTreeMap<String, Vec<SourceVersion>>, Option<String>);

impl SourceBucket {
    /// Lists the entries after a marker. A page may be empty and still have a successor.
    pub async fn page(&self, prefix: &str, delimiter: Option<&str>, after: Option<&str>, limit: u32) -> RemoteResult<SourcePage> {
        let after = after.filter(|after| *after >= prefix);
        if after.is_some_and(|after| !after.starts_with(prefix)) {
            return Ok(SourcePage { entries: Vec::new(), through: None });
        }
        let (names, through) = self.complete_range(prefix, delimiter, after, limit.clamp(LOOKUP_PAGE, PAGE_MAX)).await?;
        let mut entries = Vec::with_capacity(names.len());
        for (name, versions) in names {
            entries.push(if versions.is_empty() { Entry::Prefix(name) } else { Entry::Key((object_key(&name)?, versions)) });
        }
        Ok(SourcePage { entries, through })
    }

    /// Lists as little as possible, to find out whether the source responds.
    pub async fn probe(&self) -> RemoteResult<SourcePage> {
        self.page("", None, None, 1).await
    }

    /// The versions of one key, newest first. An object that the source serves but does not list comes first.
    pub async fn lookup(&self, key: &ObjectKey) -> RemoteResult<Vec<SourceVersion>> {
        let mut versions = self.listed_versions(key.as_str()).await?;
        if versions.first().is_none_or(|newest| newest.is_marker)
            && let Some(served) = self.served(key).await?
        {
            versions.retain(|version| version.id != served.id);
            versions.insert(0, served);
        }
        Ok(versions)
    }

    /// The versions that the listing has for one key, newest first.
    pub async fn listed_versions(&self, key: &str) -> RemoteResult<Vec<SourceVersion>> {
        let mut versions = Vec::<SourceVersion>::new();
        let mut limit = LOOKUP_PAGE;
        loop {
            let marker = versions.last().and_then(|last| last.source_id.as_deref());
            let mut page = self.request(key, Some("/"), marker.map(|_| key), marker, limit).await?;
            let found = page.entries.remove(key).unwrap_or_default();
            // In directory order, other keys may come before some of this key's versions.
            let has_other_keys = !page.entries.is_empty();
            let needs_larger_page = page.may_skip && limit != PAGE_MAX;
            let is_complete = !page.is_truncated || (has_other_keys && !needs_larger_page);
            if is_complete || !has_other_keys {
                let repeats_versions = found.last().is_some_and(|last| versions.iter().any(|known| known.id == last.id));
                let is_stuck = !is_complete && found.is_empty();
                if repeats_versions || is_stuck {
                    return Err(RemoteError::Invalid("the source's listing does not advance".to_owned()));
                }
                versions.extend(found);
            }
            if is_complete {
                if page.is_truncated && page.may_skip {
                    self.add_from_versions_directory(key, &mut versions).await?;
                }
                return self.ordered(key, versions, page.may_skip).await;
            }
            if versions.len() > KEY_VERSIONS_MAX {
                return Err(RemoteError::Invalid(format!(
                    "the key {key:?} has more than {KEY_VERSIONS_MAX} versions; delete some"
                )));
            }
            limit = PAGE_MAX;
        }
    }

    /// Lists the directory in which SeaweedFS keeps a key's versions, and puts those versions first. That directory may come
    /// after the end of the key's page.
    async fn add_from_versions_directory(&self, key: &str, versions: &mut Vec<SourceVersion>) -> RemoteResult<()> {
        let mut page = self.request(&format!("{key}{VERSIONS_SUFFIX}"), Some("/"), None, None, PAGE_MAX).await?;
        let found = page.entries.remove(key).unwrap_or_default();
        if !found.is_empty() && versions.len() <= PAGE_MAX as usize {
            versions.retain(|version| found.iter().all(|other| other.id != version.id));
            versions.splice(..0, found);
        }
        Ok(())
    }

    /// Moves a `null` version to its place among a key's versions. SeaweedFS lists it last, even if it was written while
    /// versioning was suspended and is the newest.
    async fn ordered(&self, key: &str, mut versions: Vec<SourceVersion>, may_skip: bool) -> RemoteResult<Vec<SourceVersion>> {
        if may_skip
            && versions.len() > 1
            && let Some(null) = versions.pop_if(|last| last.id == VersionId::Null)
        {
            let current = self.current(key).await?.map(|head| SourceVersion::id_of(header(&head, "x-amz-version-id")));
            let newer = versions.iter().take_while(|version| version.last_modified >= null.last_modified).count();
            let index = if current == Some(VersionId::Null) { 0 } else { newer.max(1) };
            versions.insert(index, null);
        }
        Ok(versions)
    }

    /// Returns a range of the listing that lacks nothing. The future is boxed because it recurses.
    fn complete_range<'a>(
        &'a self,
        prefix: &'a str,
        delimiter: Option<&'a str>,
        after: Option<&'a str>,
        limit: u32,
    ) -> BoxFuture<'a, RemoteResult<CompleteRange>> {
        Box::pin(async move {
            let RawPage { mut entries, is_truncated, may_skip } = self.request(prefix, delimiter, after, None, limit).await?;
            entries.retain(|name, _| name.starts_with(prefix));
            let mut through = None;
            if is_truncated {
                let stuck =
                    || RemoteError::Unavailable("the source returned an empty page of a listing that has not ended".to_owned());
                let last = entries.keys().next_back().ok_or_else(stuck)?.clone();
                let skipped = if may_skip { self.first_skipped(prefix, after, &last).await? } else { None };
                let end = skipped.as_ref().map_or(last, |skipped| skipped.shared.clone());
                // Cut the page before `end`. Either keys were skipped there, or it is the last key, which may have more versions.
                let incomplete = entries.split_off(&end).remove(&end);
                through = entries.iter().next_back().map(|(name, versions)| marker_after(name, versions));
                if through.is_none() {
                    // No entry is complete. Advance by the skipped keys, by one common prefix, or by one key.
                    let is_common_prefix = incomplete.is_some_and(|versions| versions.is_empty());
                    return match skipped {
                        Some(Skipped { shared, narrower }) if shared != narrower => {
                            self.range_under(&narrower, delimiter, after, limit).await
                        }
                        None if is_common_prefix => {
                            let through = marker_after(&end, &[]);
                            Ok((BTreeMap::from([(end, Vec::new())]), Some(through)))
                        }
                        _ => self.range_of_key(end).await,
                    };
                }
            }
            for (key, versions) in entries.iter_mut().filter(|(_, versions)| may_skip && versions.len() > 1) {
                *versions = self.ordered(key, std::mem::take(versions), may_skip).await?;
            }
            Ok((entries, through))
        })
    }

    /// A complete range under a longer prefix. After its last key, the outer listing resumes behind that prefix.
    async fn range_under(
        &self,
        narrower: &str,
        delimiter: Option<&str>,
        after: Option<&str>,
        limit: u32,
    ) -> RemoteResult<CompleteRange> {
        let after = after.filter(|after| after.starts_with(narrower));
        let (entries, through) = self.complete_range(narrower, delimiter, after, limit).await?;
        let through = through.unwrap_or_else(|| marker_after(narrower, &[]));
        Ok((entries, Some(through)))
    }

    /// The complete range that has only this key.
    async fn range_of_key(&self, key: String) -> RemoteResult<CompleteRange> {
        let versions = self.listed_versions(&key).await?;
        let mut entries = BTreeMap::new();
        if !versions.is_empty() {
            entries.insert(key.clone(), versions);
        }
        Ok((entries, Some(key)))
    }

    /// Finds the first name before `last` that a page in directory order may lack (ADR 40).
    async fn first_skipped(&self, prefix: &str, after: Option<&str>, last: &str) -> RemoteResult<Option<Skipped>> {
        for (index, _) in last.char_indices().filter(|(index, character)| *index >= prefix.len().max(1) && *character <= '/') {
            let shared = &last[..index];
            let bound = &last[..=index];
            if after.is_some_and(|after| after >= bound) {
                continue;
            }
            let siblings = self.request(shared, Some("/"), after.filter(|after| *after >= shared), None, LOOKUP_PAGE).await?;
            if siblings.is_truncated && after.is_none_or(|after| after < shared) {
                let own = self.request(&format!("{shared}{VERSIONS_SUFFIX}"), Some("/"), None, None, LOOKUP_PAGE).await?;
                if own.entries.contains_key(shared) {
                    return Ok(Some(Skipped { shared: shared.to_owned(), narrower: shared.to_owned() }));
                }
            }
            // A common prefix that contains the marker is not listed, so it is found from the marker.
            let marker_in_range = after.filter(|after| after.starts_with(shared) && *after < bound && after.len() > index);
            let marker_in_prefix =
                marker_in_range.filter(|after| after[index..].contains('/') && !after[index + 1..].starts_with(char::MAX));
            let first_listed = siblings.entries.keys().map(String::as_str).find(|name| name.starts_with(shared));
            if let Some(first) = marker_in_prefix.or(first_listed)
                && first < bound
            {
                let narrower = first[..first.len().min(index + 1)].to_owned();
                return Ok(Some(Skipped { shared: shared.to_owned(), narrower }));
            }
        }
        Ok(None)
    }

    /// Requests one page. Given a marker that it did not issue, MinIO counts the keys before the marker against the page's limit,
    /// and can then falsely report the end of the listing. A marker in MinIO's own format avoids that, but is more expensive for
    /// MinIO. This function therefore uses that format only to confirm a reported end.
    async fn request(
        &self,
        prefix: &str,
        delimiter: Option<&str>,
        after: Option<&str>,
        after_version: Option<&str>,
        limit: u32,
    ) -> RemoteResult<RawPage> {
        let (page, software) = self.request_once(prefix, delimiter, after, after_version, "", limit).await?;
        if page.is_truncated || after.is_none() || !matches!(software, Software::Minio | Software::Unknown) {
            return Ok(page);
        }
        let (second, _) = self.request_once(prefix, delimiter, after, after_version, MINIO_MARKER_SUFFIX, limit).await?;
        let size = |page: &RawPage| page.entries.values().map(|versions| versions.len().max(1)).sum::<usize>();
        Ok(if second.is_truncated || size(&second) > size(&page) { second } else { page })
    }

    /// Requests one page with `ListObjectVersions`. A source without that operation has no versioning, and gets `ListObjectsV2`
    /// instead.
    async fn request_once(
        &self,
        prefix: &str,
        delimiter: Option<&str>,
        after: Option<&str>,
        after_version: Option<&str>,
        marker_suffix: &str,
        limit: u32,
    ) -> RemoteResult<(RawPage, Software)> {
        let marker = after.map(|after| format!("{after}{marker_suffix}"));
        let first_page = ListingQuery { prefix, delimiter, ..ListingQuery::default() };
        let query = ListingQuery { after: marker.as_deref(), after_id: after_version, ..first_page };
        let (kind, (headers, document)) = match self.client.fetch(&Versions.request(&self.name, query, limit as usize)).await? {
            Err(refusal) if refusal.status == StatusCode::NOT_IMPLEMENTED => {
                let request = Objects.request(&self.name, first_page, limit as usize).query("start-after", after);
                (Objects, self.client.fetch(&request).await??)
            }
            // MinIO cannot store a name like this prefix, so the listing is empty.
            Err(refusal) if refusal.code.starts_with("XMinioInvalid") && after.is_none() => {
                return Ok((RawPage::default(), Software::Minio));
            }
            answer => (Versions, answer?),
        };
        let mut page = read_page(&parse(&document, kind.root())?, Software::of(&headers))?;
        page.may_skip = matches!(Software::of(&headers), Software::Seaweedfs | Software::Unknown);
        let is_new = |name: &str| after.is_none_or(|after| name > after || (after_version.is_some() && name == after));
        page.entries.retain(|name, _| is_new(name));
        Ok((page, Software::of(&headers)))
    }
}

/// The marker that resumes after a key, or after everything in a common prefix.
fn marker_after(name: &str, versions: &[SourceVersion]) -> String {
    if versions.is_empty() { format!("{name}{}", char::MAX) } else { name.to_owned() }
}

pub(super) fn object_key(name: &str) -> RemoteResult<ObjectKey> {
    name.parse().map_err(|error| RemoteError::Invalid(format!("rename the key {name:?} on the source: {error}")))
}

pub(super) fn invalid_entry(what: &str) -> RemoteError {
    RemoteError::Invalid(format!("an entry of the source's listing has no valid {what}"))
}

/// Orders a key's entries if the source has listed one kind before the other, as Backblaze B2 does with delete markers.
fn interleave(versions: &mut Vec<SourceVersion>, latest: Option<VersionId>) {
    let split = versions.iter().position(|version| version.is_marker != versions[0].is_marker).unwrap_or(versions.len());
    if versions[split..].iter().all(|version| version.is_marker != versions[0].is_marker) {
        let mut second = versions.split_off(split).into_iter().peekable();
        for version in std::mem::take(versions) {
            while let Some(newer) = second.next_if(|other| other.last_modified > version.last_modified) {
                versions.push(newer);
            }
            versions.push(version);
        }
        versions.extend(second);
    }
    if let Some(index) = versions.iter().position(|version| Some(version.id) == latest) {
        versions[..=index].rotate_right(1);
    }
}

fn read_page(root: &Element, software: Software) -> RemoteResult<RawPage> {
    let invalid = invalid_entry;
    let mut latest = BTreeMap::new();
    let listed = ListingPage::read(root).map_err(|InvalidListing(field)| invalid(field))?;
    let mut page = RawPage { is_truncated: listed.is_truncated, ..RawPage::default() };
    for entry in listed.entries {
        if entry.is_folder() {
            page.entries.entry(entry.key).or_default();
            continue;
        }
        let is_marker = entry.is_marker();
        let class = entry.storage_class.as_deref();
        let version = SourceVersion {
            id: SourceVersion::id_of(entry.version.as_deref()),
            last_modified: WallTime(entry.modified_ms().ok_or_else(|| invalid("LastModified"))?),
            source_id: entry.version,
            is_marker,
            is_listed: true,
            length: match entry.size {
                Some(size) => size,
                None if is_marker => 0,
                None => return Err(invalid("Size")),
            },
            etag: entry.etag.unwrap_or_default(),
            storage_class: StorageClass::ALL.into_iter().find(|known| Some(known.name()) == class).unwrap_or_default(),
        };
        if entry.latest && software == Software::Unknown {
            latest.entry(entry.key.clone()).or_insert(version.id);
        }
        page.entries.entry(entry.key).or_default().push(version);
    }
    for (key, versions) in page.entries.iter_mut().filter(|(_, versions)| software == Software::Unknown && versions.len() > 1) {
        interleave(versions, latest.get(key).copied());
    }
    Ok(page)
}

/// A fuzz target: no listing makes the parser panic, and every version id is printed as it was parsed.
pub fn fuzz_listing(data: &[u8]) {
    let Ok(page) = parse(data, "ListVersionsResult").and_then(|root| read_page(&root, Software::Unknown)) else { return };
    for version in page.entries.values().flatten() {
        assert_eq!(VersionId::parse_any(&version.id.to_string()), Some(version.id));
    }
}
