//! Typed notes: small values that gateways share, and change by compare-and-swap on a revision.
//!
//! `registry.rs` declares every note. The catalog's untyped methods are private to this crate.

mod migration;
mod registry;
#[cfg(test)]
mod tests;

use std::fmt::Display;
use std::time::Duration;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub use self::migration::MigrationMark;
pub use self::registry::*;
use crate::state::{Table, tables};
use crate::{
    Catalog, CatalogError, CatalogFuture, CatalogResult, FoundNote, Generations, ListNoteEntries, Page, SaveNote,
    SaveNoteEntries, with_timeout,
};

/// What a gateway does with a note that it cannot decode, or that has a newer version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Unreadable {
    /// The note protects data. Loading it fails, so no caller learns the revision that would overwrite it. Its JSON has the
    /// version in the field `format`.
    Refuse,
    /// Losing the note only repeats work. It loads as absent, and the next save replaces it. A new version needs a new name.
    Discard,
}

/// What a gateway does when another one has saved the note first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Conflict {
    /// Nothing replaces the first value.
    FirstWins,
    /// It drops its change.
    Yield,
    /// It applies its change to the new value, in at most this many attempts.
    Retry(usize),
}

/// A row of the registry.
#[derive(Debug, Clone, Copy)]
pub struct Kind {
    /// The stored name, or the prefix for [`Note::of`].
    pub name: &'static str,
    /// The version of the encoding.
    pub version: u32,
    unreadable: Unreadable,
    conflict: Conflict,
}

impl Kind {
    const fn new(name: &'static str, version: u32, unreadable: Unreadable, conflict: Conflict) -> Self {
        Self { name, version, unreadable, conflict }
    }

    const fn encoded<T>(self, encode: fn(&T) -> Bytes, decode: fn(Self, &Bytes) -> Result<T, String>) -> Note<T> {
        Note { kind: self, suffix: String::new(), encode, decode }
    }

    const fn bytes(self) -> Note<Bytes> {
        self.encoded(Bytes::clone, |_, text| Ok(text.clone()))
    }

    /// The tables that hold the note and its entries, each with the prefix of their keys.
    #[must_use]
    pub fn rows(self) -> [(Table, Bytes); 2] {
        [(tables::NOTES, Bytes::from(self.name)), (tables::NOTE_ENTRIES, crate::state::notes::entry_key(self.name, &[]))]
    }

    /// The note of this kind, which holds a `T` as JSON.
    #[must_use]
    pub const fn json<T: Serialize + DeserializeOwned>(self) -> Note<T> {
        self.encoded(|value| serde_json::to_vec(value).unwrap_or_default().into(), Self::decode_json)
    }

    fn decode_json<T: DeserializeOwned>(self, text: &Bytes) -> Result<T, String> {
        #[derive(Deserialize)]
        struct Versioned {
            format: u32,
        }
        if self.unreadable == Unreadable::Refuse
            && let Ok(Versioned { format }) = serde_json::from_slice(text)
            && format != self.version
        {
            return Err(format!(
                "it has format {format}, and this version of Cairn supports format {}. Run the same version as the other gateways",
                self.version
            ));
        }
        serde_json::from_slice(text).map_err(|error| format!("cannot parse it: {error}"))
    }
}

/// A catalog, and the time that each request to it may take. `&Catalog` converts to one without a limit.
#[derive(Clone, Copy)]
pub struct NoteAccess<'a> {
    catalog: &'a Catalog,
    deadline: Duration,
}

impl<'a> NoteAccess<'a> {
    /// Each request may take `deadline`.
    pub fn new(catalog: &'a Catalog, deadline: Duration) -> Self {
        Self { catalog, deadline }
    }

    /// Replaces the deadline.
    #[must_use]
    pub fn with_deadline(self, deadline: Duration) -> Self {
        Self { deadline, ..self }
    }

    /// See [`Catalog::generations`]. A note may record the generation in which it was saved.
    pub async fn generations(self) -> CatalogResult<Generations> {
        with_timeout(self.deadline, self.catalog.generations()).await
    }

    /// See [`Catalog::settings_epoch`].
    pub async fn settings_epoch(self) -> CatalogResult<u64> {
        with_timeout(self.deadline, self.catalog.settings_epoch()).await
    }
}

impl<'a> From<&'a Catalog> for NoteAccess<'a> {
    fn from(catalog: &'a Catalog) -> Self {
        Self::new(catalog, Duration::MAX)
    }
}

/// Keys with their new values. `None` deletes an entry.
pub type EntryChanges = Vec<(Bytes, Option<Bytes>)>;

/// A note and a page of its entries, from one snapshot.
pub struct Entries<T> {
    /// See [`Note::load`].
    pub revision: u64,
    /// See [`Note::load`].
    pub value: Option<T>,
    /// The keys and values, in key order.
    pub page: Page<(Bytes, Bytes)>,
    /// The lowest key of the next page, if there is one.
    pub next: Option<Bytes>,
}

/// A note that holds a `T`.
pub struct Note<T> {
    kind: Kind,
    suffix: String,
    encode: fn(&T) -> Bytes,
    decode: fn(Kind, &Bytes) -> Result<T, String>,
}

// Deriving it would require `T: Clone`.
impl<T> Clone for Note<T> {
    fn clone(&self) -> Self {
        Self { kind: self.kind, suffix: self.suffix.clone(), encode: self.encode, decode: self.decode }
    }
}

impl<T: Send + 'static> Note<T> {
    /// Selects one note of a kind that has one for each bucket, zone or shard.
    #[must_use]
    pub fn of(self, subject: impl Display) -> Self {
        Self { suffix: subject.to_string(), ..self }
    }

    /// Returns the revision and the value. A note that does not exist has revision 0.
    pub fn load<'a>(self, access: impl Into<NoteAccess<'a>>) -> CatalogFuture<'a, (u64, Option<T>)> {
        let access = access.into();
        Box::pin(async move { self.read(access).await })
    }

    /// Saves a value if the note still has the revision that was loaded, and returns whether it did.
    pub fn save<'a>(self, access: impl Into<NoteAccess<'a>>, revision: u64, value: &T) -> CatalogFuture<'a, bool> {
        self.write(access.into(), revision, value, None)
    }

    /// Saves the result of `change`, unless that is `None`, and returns whether it did. After a conflict, the registry decides
    /// whether `change` runs again.
    pub fn update<'a>(
        self,
        access: impl Into<NoteAccess<'a>>,
        change: impl FnMut(Option<T>) -> Option<T> + Send + 'a,
    ) -> CatalogFuture<'a, bool> {
        self.update_entries(access, None, change)
    }

    /// Like [`Note::load`], with the entries that start with `prefix`, from the key `from` on.
    pub async fn entries(self, access: NoteAccess<'_>, prefix: &[u8], from: &[u8], limit: u32) -> CatalogResult<Entries<T>> {
        let prefix = Bytes::copy_from_slice(prefix);
        let from = Bytes::copy_from_slice(from);
        let found = with_timeout(
            access.deadline,
            access.catalog.note_entries(ListNoteEntries { name: self.name(), prefix, from, limit }),
        )
        .await?;
        let (revision, value) = self.decoded(found.note)?;
        let page = found.page;
        // Appending a zero byte gives the lowest key that sorts after the last one.
        let next = page.next_after().map(|(last, _)| [last, &[0][..]].concat().into());
        Ok(Entries { revision, value, page, next })
    }

    /// Like [`Note::save`], and changes entries in the same commit. If `generation` is set, the catalog must have it (P5).
    pub fn save_entries<'a>(
        self,
        access: NoteAccess<'a>,
        revision: u64,
        value: &T,
        generation: Option<u64>,
        changes: EntryChanges,
    ) -> CatalogFuture<'a, bool> {
        self.write(access, revision, value, Some((generation, changes)))
    }

    /// Like [`Note::update`], and changes entries in the same commit.
    pub fn update_entries<'a>(
        self,
        access: impl Into<NoteAccess<'a>>,
        entries: Option<EntryChanges>,
        mut change: impl FnMut(Option<T>) -> Option<T> + Send + 'a,
    ) -> CatalogFuture<'a, bool> {
        let access = access.into();
        Box::pin(async move {
            let mut attempts = 0;
            loop {
                let (revision, value) = self.read(access).await?;
                let Some(value) = change(value) else { return Ok(false) };
                let is_saved = self.write(access, revision, &value, entries.clone().map(|changes| (None, changes))).await?;
                attempts += 1;
                if is_saved {
                    return Ok(true);
                }
                let Conflict::Retry(attempts_max) = self.kind.conflict else { return Ok(false) };
                if attempts >= attempts_max {
                    return Err(CatalogError::Busy(format!("other gateways keep changing the note `{}`", self.name())));
                }
            }
        })
    }

    pub(crate) fn name(&self) -> String {
        [self.kind.name, &self.suffix].concat()
    }

    async fn read(&self, NoteAccess { catalog, deadline }: NoteAccess<'_>) -> CatalogResult<(u64, Option<T>)> {
        self.decoded(with_timeout(deadline, catalog.note(self.name())).await?)
    }

    fn write<'a>(
        &self,
        NoteAccess { catalog, deadline }: NoteAccess<'a>,
        revision: u64,
        value: &T,
        entries: Option<(Option<u64>, EntryChanges)>,
    ) -> CatalogFuture<'a, bool> {
        // Revision 0 matches only a note that does not exist.
        let revision = if self.kind.conflict == Conflict::FirstWins { 0 } else { revision };
        let note = SaveNote { name: self.name(), revision, text: (self.encode)(value) };
        let request = match entries {
            Some((generation, changes)) => catalog.save_note_entries(SaveNoteEntries { note, generation, changes }),
            None => catalog.save_note(note),
        };
        Box::pin(with_timeout(deadline, request))
    }

    pub(crate) fn decoded(&self, found: Option<FoundNote>) -> CatalogResult<(u64, Option<T>)> {
        let Some(FoundNote { revision, text }) = found else { return Ok((0, None)) };
        match (self.decode)(self.kind, &text) {
            Err(why) if self.kind.unreadable == Unreadable::Refuse => {
                Err(CatalogError::Refused(format!("the note `{}` is unreadable: {why}. Nothing was changed.", self.name())))
            }
            value => Ok((revision, value.ok())),
        }
    }
}
