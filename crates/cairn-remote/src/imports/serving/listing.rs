//! Lists a switched bucket: settled keys from the catalog, and all others from the source (I3, R2).

use std::collections::{BTreeMap, HashSet};

use cairn_store::api::{
    ListEntry, ListObjects, ListPosition, ListScope, ListVersions, ListedObject, ListedRow, ListedVersion, ObjectPage, Page,
    VersionPage, VersionPosition,
};
use cairn_types::records::{ImportPhase, MarkerRecord, VersionSummary};
use cairn_types::{CatalogTime, ETag, ObjectKey};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::read::NO_SEQUENCE;
use crate::imports::Import;
use crate::imports::source::{Entry, SourceVersion, is_unlisted, unlisted};
use crate::{RemoteError, RemoteResult};

/// How many keys or common prefixes are checked on the source at once.
const CHECKS_AT_ONCE: usize = 16;
const PAGE_MAX: u32 = 1000;

type Listed = ListEntry<ListedVersion>;

/// What to list.
#[derive(Clone)]
struct Listing {
    scope: ListScope,
    /// Whether to list only current versions.
    is_current: bool,
}

/// The keys of a window, by the side that has their current state.
#[derive(Default)]
struct ClassifiedKeys {
    /// The keys whose current state is in the catalog.
    settled: HashSet<String>,
    /// The keys whose current state is on the source.
    unsettled: HashSet<String>,
}

fn name_of(entry: &Listed) -> &str {
    match entry {
        ListEntry::Item(version) => version.key.as_str(),
        ListEntry::Prefix(prefix) => prefix,
    }
}

/// The last name of a page after which more follows.
fn truncated_at(page: &VersionPage) -> Option<String> {
    if page.is_truncated { page.entries.last().map(|last| name_of(last).to_owned()) } else { None }
}

/// Replaces the source's entries of settled keys with the catalog's, and adds the catalog's common prefixes.
fn merge_local(names: &mut BTreeMap<String, Vec<Listed>>, local: VersionPage, settled: &HashSet<String>) {
    for (name, entries) in &mut *names {
        if settled.contains(name) {
            entries.retain(|entry| matches!(entry, ListEntry::Prefix(_)));
        }
    }
    for entry in local.entries {
        let entries = names.entry(name_of(&entry).to_owned()).or_default();
        match entry {
            ListEntry::Prefix(_) => *entries = vec![entry],
            ListEntry::Item(_) if settled.contains(name_of(&entry)) => entries.push(entry),
            ListEntry::Item(_) => {}
        }
    }
}

fn position(entry: &Listed) -> VersionPosition {
    match entry {
        ListEntry::Item(version) => VersionPosition::Version(version.key.clone(), version.row.version_id()),
        ListEntry::Prefix(prefix) => VersionPosition::Name(ListPosition::Prefix(prefix.clone())),
    }
}

/// Converts a key's versions, of which the first `skipped` are on earlier pages.
fn rows(key: &ObjectKey, versions: Vec<SourceVersion>, skipped: usize, is_current: bool) -> Vec<Listed> {
    let shown = versions
        .into_iter()
        .enumerate()
        .skip(skipped)
        .filter(|(index, version)| !is_current || (*index == 0 && !version.is_marker));
    let convert =
        |(index, SourceVersion { id, last_modified, is_marker, length, etag, storage_class, .. }): (usize, SourceVersion)| {
            let sequence = NO_SEQUENCE;
            let created = CatalogTime(0);
            let etag = SourceVersion::parse_etag(&etag).unwrap_or(ETag::of_bytes([0; 16]));
            let row = if is_marker {
                ListedRow::Marker(MarkerRecord { sequence, id, last_modified, created })
            } else {
                ListedRow::Version(VersionSummary {
                    sequence,
                    id,
                    last_modified,
                    created,
                    length,
                    etag,
                    checksum: None,
                    storage_class,
                })
            };
            ListEntry::Item(ListedVersion { key: key.clone(), is_latest: index == 0, row })
        };
    shown.map(convert).collect()
}

impl Listing {
    /// The common prefix that a name falls into.
    fn folder<'a>(&self, name: &'a str) -> Option<&'a str> {
        let delimiter = self.scope.delimiter.as_deref().filter(|delimiter| !delimiter.is_empty())?;
        let offset = name.strip_prefix(&self.scope.prefix)?.find(delimiter)?;
        name.get(..self.scope.prefix.len() + offset + delimiter.len())
    }

    /// Whether the listing shows all versions of this key, and does not group it into a common prefix.
    fn shows_versions_of(&self, key: &ObjectKey) -> bool {
        !self.is_current && key.as_str().starts_with(&self.scope.prefix) && self.folder(key.as_str()).is_none()
    }

    /// The source's marker for a position.
    fn marker(&self, after: &VersionPosition) -> String {
        let (name, is_prefix) = match after {
            VersionPosition::Version(key, _) => (key.as_str(), false),
            VersionPosition::Name(ListPosition::Key(key)) => (key.as_str(), false),
            VersionPosition::Name(ListPosition::Prefix(prefix)) => (prefix.as_str(), true),
        };
        match self.folder(name) {
            Some(folder) => format!("{folder}{}", char::MAX),
            None if is_prefix => format!("{name}{}", char::MAX),
            None => name.to_owned(),
        }
    }
}

impl Import {
    pub(super) async fn list_objects(self, request: ListObjects) -> RemoteResult<ObjectPage> {
        let page =
            self.list(Listing { scope: request.scope, is_current: true }, request.after.map(VersionPosition::Name)).await?;
        let entries = page.entries.into_iter().filter_map(|entry| match entry {
            ListEntry::Item(ListedVersion { key, row: ListedRow::Version(version), .. }) => {
                Some(ListEntry::Item(ListedObject { key, version }))
            }
            ListEntry::Item(_) => None,
            ListEntry::Prefix(prefix) => Some(ListEntry::Prefix(prefix)),
        });
        Ok(Page { entries: entries.collect(), is_truncated: page.is_truncated })
    }

    pub(super) async fn list_versions(self, request: ListVersions) -> RemoteResult<VersionPage> {
        self.list(Listing { scope: request.scope, is_current: false }, request.after).await
    }

    async fn list(&self, mut listing: Listing, mut after: Option<VersionPosition>) -> RemoteResult<VersionPage> {
        let limit = listing.scope.limit as usize;
        let mut entries = Vec::new();
        listing.scope.limit = listing.scope.limit.saturating_add(1).min(PAGE_MAX);
        loop {
            let (window, next) = self.window(&listing, after).await?;
            let checks: Vec<_> = window.into_iter().map(|entry| self.unless_empty(&listing, entry)).collect();
            let mut checked = stream::iter(checks).buffered(CHECKS_AT_ONCE);
            while let Some(entry) = checked.try_next().await? {
                if entry.is_some() && entries.len() == limit {
                    return Ok(Page { entries, is_truncated: limit > 0 });
                }
                entries.extend(entry);
            }
            drop(checked);
            let Some(next) = next else { break };
            after = Some(next);
            // If the page is full, a small window suffices: one more entry shows that the page is not the last.
            listing.scope.limit = if entries.len() == limit { 16 } else { PAGE_MAX };
        }
        Ok(Page { entries, is_truncated: false })
    }

    /// Drops a common prefix whose keys are all deleted, here or on the source.
    async fn unless_empty(&self, listing: &Listing, entry: Listed) -> RemoteResult<Option<Listed>> {
        let ListEntry::Prefix(prefix) = &entry else { return Ok(Some(entry)) };
        let scope = ListScope { bucket: listing.scope.bucket, prefix: prefix.clone(), delimiter: None, limit: 1 };
        let mut children = Listing { scope, is_current: listing.is_current };
        let mut after = None;
        loop {
            let (entries, next) = self.window(&children, after).await?;
            if !entries.is_empty() {
                return Ok(Some(entry));
            }
            if next.is_none() {
                return Ok(None);
            }
            after = next;
            children.scope.limit = PAGE_MAX;
        }
    }

    async fn local(&self, Listing { scope, is_current }: &Listing, after: Option<&VersionPosition>) -> RemoteResult<VersionPage> {
        if !is_current {
            return Ok(self.objects.list_versions(ListVersions { scope: scope.clone(), after: after.cloned() }).await?);
        }
        let after = after.map(|after| match after {
            VersionPosition::Name(name) => name.clone(),
            VersionPosition::Version(key, _) => ListPosition::Key(key.as_str().to_owned()),
        });
        Ok(self.objects.list_objects(ListObjects { scope: scope.clone(), after }).await?.map(|entry| match entry {
            ListEntry::Item(ListedObject { key, version }) => {
                ListEntry::Item(ListedVersion { key, is_latest: true, row: ListedRow::Version(version) })
            }
            ListEntry::Prefix(prefix) => ListEntry::Prefix(prefix),
        }))
    }

    /// The source's entries after a position, by name, and the marker through which they are complete.
    async fn remote(
        &self,
        listing: &Listing,
        after: Option<&VersionPosition>,
    ) -> RemoteResult<(BTreeMap<String, Vec<Listed>>, Option<String>)> {
        let ListScope { prefix, delimiter, limit, .. } = &listing.scope;
        let marker = after.map(|after| listing.marker(after));
        let delimiter = delimiter.as_deref().filter(|delimiter| !delimiter.is_empty());
        let page = self.source.page(prefix, delimiter, marker.as_deref(), *limit).await?;
        let mut names = BTreeMap::new();
        // The source's page starts after the marker's key, so the rest of that key's versions needs its own request.
        if let Some(VersionPosition::Version(key, id)) = after
            && listing.shows_versions_of(key)
        {
            let versions = self.source.lookup(key).await?;
            if is_unlisted(&versions) {
                return Err(unlisted());
            }
            let skipped = versions.iter().position(|version| version.id == *id).map_or(0, |index| index + 1);
            names.insert(key.as_str().to_owned(), rows(key, versions, skipped, false));
        }
        for entry in page.entries {
            if let Some(folder) = listing.folder(entry.name()) {
                names.insert(folder.to_owned(), vec![ListEntry::Prefix(folder.to_owned())]);
                continue;
            }
            match entry {
                Entry::Prefix(folder) => names.insert(folder.clone(), vec![ListEntry::Prefix(folder)]),
                Entry::Key((key, versions)) => names.insert(key.as_str().to_owned(), rows(&key, versions, 0, listing.is_current)),
            };
        }
        // The source may repeat the common prefix that contains the marker.
        if let Some(marker) = &marker {
            names.retain(|name, entries| name > marker || !matches!(entries.first(), Some(ListEntry::Prefix(_))));
        }
        Ok((names, page.through))
    }

    /// Merges one page of each side, as far as both are complete. Returns the position at which more may follow.
    async fn window(
        &self,
        listing: &Listing,
        after: Option<VersionPosition>,
    ) -> RemoteResult<(Vec<Listed>, Option<VersionPosition>)> {
        let (mut names, source_end) = self.remote(listing, after.as_ref()).await?;
        let first = self.local(listing, after.as_ref()).await?;
        let keys = self.classify_keys(&first, &names).await?;
        // List the catalog again, because a settled key's state must be read after its settled mark. A key that appears only in
        // this second listing was written after the request began.
        let second = self.local(listing, after.as_ref()).await?;

        let end = [source_end, truncated_at(&first), truncated_at(&second)].into_iter().flatten().min();
        let is_within = |name: &str| end.as_deref().is_none_or(|end| name <= end);
        let mut next = end.clone().map(|end| VersionPosition::Name(ListPosition::Key(end)));
        // A settled key at the end of the local page may have more versions, so the next window continues inside it.
        if second.is_truncated
            && let Some(last) = second.entries.last()
            && end.as_deref() == Some(name_of(last))
            && keys.settled.contains(name_of(last))
        {
            next = Some(position(last));
        }

        // The source must confirm the deletion of each unsettled key that only the copy lists.
        let mut absent = Vec::new();
        for entry in &first.entries {
            if let ListEntry::Item(ListedVersion { key, is_latest: true, row: ListedRow::Version(_) }) = entry
                && is_within(key.as_str())
                && keys.unsettled.contains(key.as_str())
                && !names.contains_key(key.as_str())
            {
                absent.push(self.confirm_absent(key));
            }
        }
        if !absent.is_empty() {
            self.check_before_loss().await?;
        }
        stream::iter(absent).buffer_unordered(CHECKS_AT_ONCE).try_collect::<()>().await?;

        merge_local(&mut names, second, &keys.settled);
        Ok((names.into_iter().filter(|(name, _)| is_within(name)).flat_map(|(_, entries)| entries).collect(), next))
    }

    /// Reads the settled marks (I1) of the keys that either side lists.
    async fn classify_keys(&self, local: &VersionPage, remote: &BTreeMap<String, Vec<Listed>>) -> RemoteResult<ClassifiedKeys> {
        let mut keys: Vec<ObjectKey> = local.entries.iter().filter_map(|entry| name_of(entry).parse().ok()).collect();
        keys.extend(remote.keys().filter_map(|name| name.parse::<ObjectKey>().ok()));
        keys.sort();
        keys.dedup();
        let marks = self.store.imported_keys(self.bucket.id, &keys).await?;
        // A closed import deletes its marks, and all its keys are local.
        let is_closed = marks.phase != ImportPhase::Switched;
        let mut classified = ClassifiedKeys::default();
        for (key, record) in keys.iter().zip(&marks.records) {
            if is_closed || record.as_ref().is_some_and(|record| record.is_settled) {
                classified.settled.insert(key.as_str().to_owned());
            } else {
                classified.unsettled.insert(key.as_str().to_owned());
            }
        }
        Ok(classified)
    }

    /// Fails if the source still has an object that an earlier pass copied and its listing now lacks (I3).
    async fn confirm_absent(&self, key: &ObjectKey) -> RemoteResult<()> {
        match self.source.current_if_plain(key.as_str()).await? {
            Some(_) => Err(RemoteError::Unavailable("the source's listing lacks an object".to_owned())),
            None => Ok(()),
        }
    }
}
