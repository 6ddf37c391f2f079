//! The objects and folders that a user has selected, and a scan of their contents that can continue in another request.

use http::StatusCode;
use serde::{Deserialize, Serialize};

use super::InBucket;
use super::listing::{Entry, Kind, Position, Query};
use crate::reply::{Outcome, Problem};

/// The page size for the versions of one object. A larger page would mostly hold other keys.
const OBJECT_VERSIONS: usize = 100;

/// A folder with everything in it, or one object.
#[derive(Clone)]
pub struct Item {
    pub kind: Kind,
    /// The object's key or the folder's prefix.
    pub key: String,
    pub is_folder: bool,
}

pub struct Selection {
    /// The folder of the page, which every item starts with.
    pub base: String,
    /// In the order of their keys.
    pub items: Vec<Item>,
    /// Whether nothing was selected, so that the only item is the page's folder.
    pub is_whole: bool,
}

/// How far a scan has come.
#[derive(Default, Serialize, Deserialize)]
pub struct Cursor {
    item: usize,
    position: Option<Position>,
}

impl Cursor {
    /// Whether the next page can start with more rows of this key.
    fn is_within(&self, key: &str) -> bool {
        self.position.as_ref().is_some_and(|position| position.after == key)
    }
}

/// The rows of one key that an undo needs.
pub struct History {
    pub newest: Entry,
    /// The newest row that the caller was looking for.
    pub wanted: Option<Entry>,
    /// The number of rows that are newer than `wanted`.
    pub depth: usize,
}

impl History {
    fn add(&mut self, row: Entry, is_wanted: bool) {
        match self.wanted {
            None if is_wanted => self.wanted = Some(row),
            None => self.depth += 1,
            Some(_) => {}
        }
    }
}

impl Selection {
    /// Reads the fields `folder` and `object`, which are relative to the field `prefix`.
    pub fn of(bucket: &InBucket<'_>, kind: Kind) -> Outcome<Self> {
        let base = bucket.fields.exact("prefix");
        let mut items = Vec::new();
        for (field, is_folder) in [("folder", true), ("object", false)] {
            items.extend(bucket.fields.all(field).map(|name| Item { kind, key: format!("{base}{name}"), is_folder }));
        }
        let is_invalid = |item: &Item| item.key.is_empty() || (item.is_folder && !item.key.ends_with('/'));
        let is_base_a_folder = base.is_empty() || base.ends_with('/');
        if items.iter().any(is_invalid) || !is_base_a_folder {
            return Err(Problem::invalid("The selection is not valid. Reload the page."));
        }
        items.sort_by(|first, second| first.key.cmp(&second.key));
        // The results of a search can include a folder and its contents.
        items.dedup_by(|item, earlier| earlier.is_folder && item.key.starts_with(&earlier.key));
        let is_whole = items.is_empty();
        if is_whole {
            items.push(Item { kind, key: bucket.listable(base).to_owned(), is_folder: true });
        }
        Ok(Self { base: base.to_owned(), items, is_whole })
    }

    /// A key without the page's folder.
    pub fn relative<'a>(&self, key: &'a str) -> &'a str {
        key.strip_prefix(&self.base).unwrap_or(key)
    }

    pub fn is_finished(&self, cursor: &Cursor) -> bool {
        cursor.item >= self.items.len()
    }

    /// The position after the last item.
    pub fn end(&self) -> Cursor {
        Cursor { item: self.items.len(), position: None }
    }

    /// Returns the next `limit` entries, or fewer at the end.
    pub async fn entries(&self, bucket: &InBucket<'_>, cursor: &mut Cursor, limit: usize) -> Outcome<Vec<Entry>> {
        let mut entries = Vec::new();
        while entries.len() < limit && !self.is_finished(cursor) {
            entries.extend(self.page(bucket, cursor, limit - entries.len()).await?);
        }
        Ok(entries)
    }

    /// Returns the histories of the keys in the next `limit` versions. No key is split between two calls.
    pub async fn histories(
        &self,
        bucket: &InBucket<'_>,
        cursor: &mut Cursor,
        limit: usize,
        is_wanted: impl Fn(&Entry) -> bool,
    ) -> Outcome<Vec<History>> {
        let mut histories: Vec<History> = Vec::new();
        for row in self.entries(bucket, cursor, limit).await? {
            if histories.last().is_none_or(|last| last.newest.key != row.key) {
                histories.push(History { newest: row.clone(), wanted: None, depth: 0 });
            }
            if let Some(last) = histories.last_mut() {
                let is_wanted = is_wanted(&row);
                last.add(row, is_wanted);
            }
        }
        if cursor.position.is_some()
            && let Some(last) = histories.last_mut()
        {
            self.finish_history(bucket, cursor, limit, last, is_wanted).await?;
        }
        Ok(histories)
    }

    /// Reads a key's older rows from later pages until one is wanted, and moves the cursor past that key.
    async fn finish_history(
        &self,
        bucket: &InBucket<'_>,
        cursor: &mut Cursor,
        limit: usize,
        history: &mut History,
        is_wanted: impl Fn(&Entry) -> bool,
    ) -> Outcome<()> {
        let item = cursor.item;
        while history.wanted.is_none() && cursor.is_within(&history.newest.key) {
            for row in self.page(bucket, cursor, limit).await? {
                if row.key == history.newest.key {
                    let is_wanted = is_wanted(&row);
                    history.add(row, is_wanted);
                }
            }
        }
        *cursor = Cursor { item, position: Some(Position { after: history.newest.key.clone(), version: None }) };
        Ok(())
    }

    /// Sends one listing request.
    async fn page(&self, bucket: &InBucket<'_>, cursor: &mut Cursor, limit: usize) -> Outcome<Vec<Entry>> {
        let Some(&Item { kind, ref key, is_folder }) = self.items.get(cursor.item) else { return Ok(Vec::new()) };
        let is_one_object = !is_folder && kind == Kind::Objects;
        let limit = if is_folder {
            limit
        } else if is_one_object {
            1
        } else {
            limit.min(OBJECT_VERSIONS)
        };
        let query = Query { kind, prefix: key, has_folders: false };
        let (mut entries, mut next) = match query.page(bucket, cursor.position.as_ref(), limit).await {
            // A policy can allow only the listing of whole folders. The selected object is then assumed to exist.
            Err(problem) if is_one_object && problem.status == StatusCode::FORBIDDEN => {
                (vec![Entry { key: key.clone(), ..Entry::default() }], None)
            }
            listing => listing.map(|listing| (listing.entries, listing.next))?,
        };
        if !is_folder {
            // The listing also matches longer keys. They sort after the item's key, so the item ends where one of them appears.
            if is_one_object || next.as_ref().is_some_and(|position| position.after != *key) {
                next = None;
            }
            entries.retain(|entry| entry.key == *key);
        }
        if next.is_none() {
            cursor.item += 1;
        }
        cursor.position = next;
        Ok(entries)
    }
}
