//! Preconditions of writes and deletes.

use crate::ETag;

/// The precondition of a write or delete, evaluated in its commit. A false one fails with `PreconditionFailed` unless its variant
/// names another error.
///
/// ETag conditions apply to the key's current version, even if a delete names another version. A delete marker counts as absent
/// (AWS, "How to prevent object overwrites with conditional writes").
///
/// Size and time conditions apply to the version or marker that a delete names, or else to the key's newest one. They are true if
/// that version or marker does not exist (AWS, `DeleteObject`).
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum WriteCondition {
    /// No condition.
    #[default]
    None,
    /// `If-None-Match: *`: the key does not exist.
    Absent,
    /// `If-Match: *`: the key exists. Fails with `NoSuchKey`.
    Present,
    /// `If-Match`: the current version has one of these ETags. Fails with `NoSuchKey` if the key does not exist.
    Matches(Vec<ETag>),
    /// `If-None-Match`: the key does not exist, or its current version has none of these ETags.
    DiffersFrom(Vec<ETag>),
    /// `x-amz-if-match-size`: the version has this many bytes. A delete marker has no size and never matches.
    Size(u64),
    /// `x-amz-if-match-last-modified-time`: the version was written in this second since 1970, as `Last-Modified` shows it.
    ModifiedAt(u64),
    /// Versioning is enabled, or the key has neither a current version nor a noncurrent `null` version, which a write would
    /// destroy. Fails with `OverwriteForbidden`.
    NoOverwrite,
    /// The key's newest version or delete marker has this sequence number, and versioning is enabled.
    Newest(u64),
    /// Like `Newest`, but it is enough that removed versions are kept (V1). The number is 0 for a key without any row.
    NewestOrKept(u64),
    /// Each of these holds. The first false one decides the error.
    All(Vec<WriteCondition>),
}

impl WriteCondition {
    /// Returns a condition that requires `self` and then `other`.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::None, only) | (only, Self::None) => only,
            (first, second) => Self::All(vec![first, second]),
        }
    }
}
