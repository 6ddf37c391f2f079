//! Evaluates the precondition of a write or delete.

use cairn_types::codec::Record;
use cairn_types::records::{VersionRow, Versioning};
use cairn_types::{BucketId, VersionId, WallTime};

use super::reader::StateReader;
use super::versions::{Located, Stored, locate, newest_noncurrent};
use crate::{CatalogError, CatalogResult, WriteCondition};

/// The key that a precondition is about.
pub(super) struct Subject<'a> {
    pub bucket: BucketId,
    pub versioning: Versioning,
    pub key: &'a [u8],
    pub current: Option<&'a Stored>,
    /// The version that a delete names.
    pub version_id: Option<VersionId>,
}

/// What size and time conditions compare.
struct Attributes {
    /// `None` for a delete marker.
    length: Option<u64>,
    last_modified: WallTime,
}

impl Subject<'_> {
    pub(super) fn check(&self, reader: &(impl StateReader + ?Sized), condition: &WriteCondition) -> CatalogResult<()> {
        let etag = self.current.map(|stored| stored.version.summary.etag);
        let holds = match condition {
            WriteCondition::None => true,
            WriteCondition::Absent => etag.is_none(),
            WriteCondition::Present => return etag.map(drop).ok_or(CatalogError::NoSuchKey),
            WriteCondition::Matches(etags) => etags.contains(&etag.ok_or(CatalogError::NoSuchKey)?),
            WriteCondition::DiffersFrom(etags) => etag.is_none_or(|etag| !etags.contains(&etag)),
            WriteCondition::Size(length) => self.find(reader, self.version_id)?.is_none_or(|found| found.length == Some(*length)),
            WriteCondition::ModifiedAt(second) => {
                self.find(reader, self.version_id)?.is_none_or(|found| found.last_modified.0 / 1000 == *second)
            }
            WriteCondition::NoOverwrite if self.would_overwrite(reader)? => return Err(CatalogError::OverwriteForbidden),
            WriteCondition::NoOverwrite => return Ok(()),
            WriteCondition::Newest(sequence) | WriteCondition::NewestOrKept(sequence) => {
                let newest = match self.current {
                    Some(stored) => Some(stored.version.summary.sequence),
                    None => newest_noncurrent(reader, self.bucket, self.key)?.map(|(sequence, _)| sequence),
                };
                let is_versioned = self.versioning == Versioning::Enabled;
                if matches!(condition, WriteCondition::Newest(_)) {
                    is_versioned && newest == Some(*sequence)
                } else {
                    (is_versioned || super::kept::since(reader)?.is_some()) && newest.unwrap_or(0) == *sequence
                }
            }
            WriteCondition::All(conditions) => return conditions.iter().try_for_each(|condition| self.check(reader, condition)),
        };
        if holds { Ok(()) } else { Err(CatalogError::PreconditionFailed) }
    }

    fn would_overwrite(&self, reader: &(impl StateReader + ?Sized)) -> CatalogResult<bool> {
        Ok(match self.versioning {
            Versioning::Enabled => false,
            Versioning::Unversioned => self.current.is_some(),
            Versioning::Suspended => {
                self.current.is_some() || self.find(reader, Some(VersionId::Null))?.is_some_and(|found| found.length.is_some())
            }
        })
    }

    /// Finds the version or marker with this id, or else the key's newest.
    fn find(&self, reader: &(impl StateReader + ?Sized), id: Option<VersionId>) -> CatalogResult<Option<Attributes>> {
        let located = match (id, self.current.cloned()) {
            (Some(id), current) => locate(reader, self.bucket, self.key, current, id)?,
            (None, Some(current)) => Some(Located::Current(current)),
            (None, None) => match newest_noncurrent(reader, self.bucket, self.key)? {
                Some((_, row)) => Some(Located::Noncurrent(VersionRow::decode(&row)?)),
                None => None,
            },
        };
        Ok(located.map(|located| match located {
            Located::Current(Stored { version, .. }) | Located::Noncurrent(VersionRow::Version(version)) => {
                Attributes { length: Some(version.summary.length), last_modified: version.summary.last_modified }
            }
            Located::Noncurrent(VersionRow::Marker(marker)) => Attributes { length: None, last_modified: marker.last_modified },
        }))
    }
}
