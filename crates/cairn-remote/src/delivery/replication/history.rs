//! A key's versions and delete markers, with what the catalog knows about their replicas. Every list has the newest first.

use cairn_catalog::ScanVersions;
use cairn_store::api::{ObjectHead, ObjectLock};
use cairn_types::records::{Candidate, EncryptionMode, ObjectEncryptionRecord, ReplicaRecord, ReplicationStatus, VersionRow};
use cairn_types::{ETag, ObjectKey, VersionId, WallTime};

use super::Replication;
use super::compare::Stored;
use super::destination::NULL;
use crate::RemoteResult;

/// The rows of the first query for a key, and of each later one.
const FIRST_PAGE: u32 = 4;
const LATER_PAGE: u32 = 500;
/// If a verification has read other data from a replica, the version's failure message starts with this text. That message is
/// stored, so the text must never change.
pub const OTHER_DATA: &str = "its replica has other data";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    pub sequence: u64,
    pub id: VersionId,
    pub time: WallTime,
    pub kind: Kind,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Kind {
    Marker {
        is_covered: bool,
    },
    /// A version that is itself a replica.
    Received,
    /// A version that no rule covers.
    Uncovered,
    Covered(Version),
}

/// A version that a rule covers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Version {
    pub status: ReplicationStatus,
    pub length: u64,
    pub etag: ETag,
    /// Whether the ETag is known to be the MD5 of the data.
    pub has_md5: bool,
    /// The ID of its replica at this destination.
    pub replica: Option<String>,
    /// The ID of its replica in an earlier epoch.
    pub earlier_replica: Option<String>,
    /// A hash of the ETag that the destination returned for `replica` or `earlier_replica`.
    pub receipt: Option<u64>,
    /// With SSE-KMS, the data key that seals the receipt (C1).
    pub sealing: Option<Box<ObjectEncryptionRecord>>,
    /// Whether a verification has read other data from its replica.
    pub has_other_data: bool,
    /// Whether any attempt is recorded.
    pub was_attempted: bool,
    pub failure: Option<String>,
    pub lock: ObjectLock,
    /// See [`Candidate::digest`].
    pub digest: u64,
}

impl Version {
    pub fn adopt(&mut self, found: &Stored) {
        self.replica = Some(found.id.clone());
        // Keep the receipt only if the ETag matches too. An equal size alone does not prove that the data is equal.
        if found.has_data_of(self) {
            self.receipt = found.receipt;
        }
    }
}

impl Row {
    pub fn version(&self) -> Option<&Version> {
        if let Kind::Covered(version) = &self.kind { Some(version) } else { None }
    }

    pub fn version_mut(&mut self) -> Option<&mut Version> {
        if let Kind::Covered(version) = &mut self.kind { Some(version) } else { None }
    }

    pub fn replica(&self) -> Option<&str> {
        self.version()?.replica.as_deref()
    }

    pub fn is_covered(&self) -> bool {
        matches!(self.kind, Kind::Covered(_) | Kind::Marker { is_covered: true })
    }

    /// Whether it is a version that waits for its first upload.
    pub fn is_unsent(&self) -> bool {
        self.version().is_some_and(|version| version.status == ReplicationStatus::Pending && version.replica.is_none())
    }
}

/// Whether a replica is a folder object that the next change of its key replaces.
pub fn is_replaceable(key: &ObjectKey, replica: &str) -> bool {
    replica == NULL && key.as_str().ends_with('/')
}

/// Excludes from replication the delete markers that hide a received version, so that two stores can replicate to each other.
pub fn settle(rows: &mut [Row]) {
    let mut hides_replica = false;
    for row in rows.iter_mut().rev() {
        match &mut row.kind {
            Kind::Marker { is_covered } => *is_covered &= !hides_replica,
            kind => hides_replica = *kind == Kind::Received,
        }
    }
}

/// The index of the row that must be current at the destination: the newest that it should have.
pub fn expected_current(rows: &[Row]) -> Option<usize> {
    let is_there = |row: &Row| row.kind == Kind::Marker { is_covered: true } || row.replica().is_some();
    rows.iter().take_while(|row| row.kind != Kind::Received).position(is_there)
}

pub fn candidate<'a>(key: &'a ObjectKey, head: &'a ObjectHead) -> Candidate<'a> {
    let tags = &head.tags;
    let attributes = &head.metadata.attributes;
    Candidate { key: key.as_bytes(), sequence: head.sequence, tags, lock: head.lock, attributes }
}

impl Replication {
    pub fn row(&self, key: &ObjectKey, row: &VersionRow) -> Row {
        let (id, kind) = match row {
            VersionRow::Marker(marker) => {
                (marker.id, Kind::Marker { is_covered: self.rules.covers_marker(key.as_bytes(), marker.sequence) })
            }
            VersionRow::Version(version) => {
                let summary = &version.summary;
                (summary.id, self.kind(&Candidate::of(key.as_bytes(), version), summary.length, summary.etag))
            }
        };
        Row { sequence: row.position(), id, time: row.created().wall, kind }
    }

    pub fn row_of(&self, key: &ObjectKey, head: &ObjectHead) -> Row {
        let kind = self.kind(&candidate(key, head), head.length, head.etag);
        Row { sequence: head.sequence, id: head.version_id, time: head.last_modified, kind }
    }

    fn kind(&self, version: &Candidate<'_>, length: u64, etag: ETag) -> Kind {
        let status = match version.status(Some(&self.rules)) {
            None => return Kind::Uncovered,
            Some(ReplicationStatus::Replica) => return Kind::Received,
            Some(status) => status,
        };
        let (recorded, failure, receipt) = match version.replica() {
            Some(ReplicaRecord::Sent { version_id, failure, receipt, .. }) => (version_id.clone(), failure.clone(), *receipt),
            _ => (None, None, None),
        };
        let replica = self.rules.replica_id(version).map(str::to_owned);
        let encryption = version.attributes.get::<ObjectEncryptionRecord>().ok().flatten();
        // An import keeps the ETags of its source, whatever they are, and a copy keeps those of its original.
        let has_md5 = etag.part_count == 0
            && !self.bucket.is_imported()
            && matches!(version.attributes.get::<ObjectEncryptionRecord>(), Ok(None));
        Kind::Covered(Version {
            status,
            length,
            etag,
            has_md5,
            earlier_replica: if replica.is_none() { recorded } else { None },
            replica,
            receipt,
            sealing: encryption.filter(|record| matches!(record.mode, EncryptionMode::Kms { .. })).cloned().map(Box::new),
            has_other_data: failure.as_ref().is_some_and(|cause| cause.starts_with(OTHER_DATA)),
            was_attempted: matches!(version.replica(), Some(ReplicaRecord::Sent { .. })),
            failure: if status == ReplicationStatus::Failed { failure } else { None },
            lock: version.lock.unwrap_or_default(),
            digest: version.digest(),
        })
    }

    /// Reads a key's rows through the first for which `is_last` holds.
    pub async fn rows(&self, key: &ObjectKey, is_last: impl Fn(&Row) -> bool) -> RemoteResult<Vec<Row>> {
        let mut rows = Vec::<Row>::new();
        let mut limit = FIRST_PAGE;
        'pages: loop {
            let after = Some((key.clone(), rows.last().map_or(u64::MAX, |last| last.sequence)));
            let page =
                self.store.scan_versions(ScanVersions { bucket: self.bucket.id, prefix: key.to_string(), after, limit }).await?;
            for (found, row) in &page.entries {
                if found == key {
                    rows.push(self.row(key, row));
                }
                if found != key || rows.last().is_some_and(&is_last) {
                    break 'pages;
                }
            }
            if !page.is_truncated {
                break;
            }
            limit = LATER_PAGE;
        }
        settle(&mut rows);
        Ok(rows)
    }
}
