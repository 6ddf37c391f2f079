//! A bucket's replication rules, and the replication status that follows from them for a version (ADR 43).

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    EncryptionMode, Event, ExtendedAttributes, LifecycleFilter, ObjectEncryptionRecord, ObjectLock, Subscription, Tags,
    VersionRecord,
};
use crate::codec::{Field, Problem, fields, read_added, record, take_byte, write_added};

/// A bucket's replication configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicationRecord {
    /// The `Role`, as the client wrote it.
    pub role: String,
    /// The remote that the role names.
    pub remote: String,
    /// The destination bucket of all rules.
    pub bucket: String,
    /// The queue's ID, which the catalog assigns. It is also the sequence number at which replication to this destination began.
    pub queue: u64,
    /// The rules, in the client's order.
    pub rules: Vec<ReplicationRule>,
    /// The sequence number at which the destination last counted as replaced (N8). Store format 4.
    pub restarted: Option<u64>,
    /// The received versions through this sequence number are replicated like the bucket's own (N12). Store format 5.
    pub received_through: Option<u64>,
}

/// One replication rule.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct ReplicationRule {
    /// Unique within the bucket.
    pub id: String,
    /// Of the rules that cover a version, the one with the highest priority applies.
    pub priority: Option<u32>,
    /// A disabled rule is stored and has no effect.
    pub is_enabled: bool,
    /// The prefix and the tags.
    pub filter: LifecycleFilter,
    /// Whether delete markers are replicated.
    pub delete_markers: bool,
    /// `ExistingObjectReplication`, if the client sent it.
    pub existing_objects: Option<bool>,
    /// `SseKmsEncryptedObjects`, if the client sent it. Only `false` has an effect.
    pub kms_objects: Option<bool>,
    /// The storage class of the replicas.
    pub storage_class: Option<String>,
    /// The destination's KMS key for encrypted objects.
    pub kms_key: Option<String>,
}

/// The extended attribute of a version that was replicated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplicaRecord {
    /// The version is itself a replica.
    Received,
    /// The last attempt to replicate it.
    Sent {
        /// The [`ReplicationRecord::epoch`] of the attempt.
        epoch: u64,
        /// The replica's version ID, if it was stored.
        version_id: Option<String>,
        /// The [`Candidate::digest`] of what was sent.
        digest: u64,
        /// Why the attempt failed.
        failure: Option<String>,
        /// A hash of the ETag that the destination gave the replica (N8). Store format 5.
        receipt: Option<u64>,
    },
}

/// The value of `x-amz-replication-status`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "named as in S3")]
pub enum ReplicationStatus {
    Pending,
    Completed,
    Failed,
    Replica,
}

impl ReplicationStatus {
    /// The header's text.
    #[must_use]
    pub fn name(self) -> &'static str {
        ["PENDING", "COMPLETED", "FAILED", "REPLICA"][self as usize]
    }

    /// Whether the destination lacks the version, or its current tags or lock.
    #[must_use]
    pub fn is_outstanding(self) -> bool {
        matches!(self, Self::Pending | Self::Failed)
    }
}

/// The parts of a version that decide about its replication.
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'a> {
    /// Its object key.
    pub key: &'a [u8],
    /// Its sequence number.
    pub sequence: u64,
    /// Its tags.
    pub tags: &'a Tags,
    /// Its Object Lock state.
    pub lock: Option<ObjectLock>,
    /// Its extended attributes.
    pub attributes: &'a ExtendedAttributes,
}

impl<'a> Candidate<'a> {
    /// Describes a stored version.
    #[must_use]
    pub fn of(key: &'a [u8], version: &'a VersionRecord) -> Self {
        let tags = &version.details.tags;
        let attributes = &version.details.metadata.attributes;
        Self { key, sequence: version.summary.sequence, tags, lock: version.lock(), attributes }
    }

    /// A digest of what can change after the version was written.
    #[must_use]
    pub fn digest(&self) -> u64 {
        let mut bytes = Vec::new();
        self.tags.write(&mut bytes);
        self.lock.write(&mut bytes);
        xxh3_64(&bytes)
    }

    /// The version's [`ReplicaRecord`]. A corrupt one reads as absent, so that the version is sent again.
    #[must_use]
    pub fn replica(&self) -> Option<&'a ReplicaRecord> {
        self.attributes.get().ok().flatten()
    }

    /// The version's status under these rules; `None` if it is no replica and no rule covers it.
    #[must_use]
    pub fn status(&self, rules: Option<&ReplicationRecord>) -> Option<ReplicationStatus> {
        let rules = rules.filter(|rules| rules.rule_for(self).is_some());
        // A received version is replicated further only if an administrator's request covers it (N12).
        let is_sent_on = rules.and_then(|rules| rules.received_through).is_some_and(|through| self.sequence <= through);
        if self.replica() == Some(&ReplicaRecord::Received) && !is_sent_on {
            return Some(ReplicationStatus::Replica);
        }
        let rules = rules?;
        let Some(ReplicaRecord::Sent { epoch, digest, failure, .. }) = self.replica() else {
            return Some(ReplicationStatus::Pending);
        };
        let is_attempt_current = *epoch == rules.epoch() && *digest == self.digest();
        if !is_attempt_current {
            return Some(ReplicationStatus::Pending);
        }
        Some(if failure.is_some() { ReplicationStatus::Failed } else { ReplicationStatus::Completed })
    }
}

impl ReplicationRecord {
    /// As the value of [`Self::restarted`] in a change, asks the catalog for a new epoch.
    pub const RESTART: Option<u64> = Some(0);
    /// As the value of [`Self::received_through`] in a change, asks the catalog for its current sequence number.
    pub const THROUGH_NOW: Option<u64> = Some(0);

    /// Identifies the destination and its contents. An attempt of another epoch says nothing about them.
    #[must_use]
    pub fn epoch(&self) -> u64 {
        self.restarted.unwrap_or(self.queue)
    }

    /// The rules that have an effect.
    pub fn enabled(&self) -> impl Iterator<Item = &ReplicationRule> {
        self.rules.iter().filter(|rule| rule.is_enabled)
    }

    /// The rule with the highest priority that covers a version or delete marker.
    fn covering(&self, key: &[u8], sequence: u64, tags: &[(String, String)]) -> Option<&ReplicationRule> {
        let covers = |rule: &&ReplicationRule| {
            rule.is_enabled
                && (sequence > self.queue || rule.existing_objects == Some(true))
                && key.starts_with(rule.filter.key_prefix())
                && rule.filter.tags.iter().all(|tag| tags.contains(tag))
        };
        self.rules.iter().filter(covers).max_by_key(|rule| rule.priority)
    }

    /// The rule that applies to a version.
    #[must_use]
    pub fn rule_for(&self, version: &Candidate<'_>) -> Option<&ReplicationRule> {
        let encryption = || version.attributes.get::<ObjectEncryptionRecord>().ok().flatten();
        let uses_kms = || matches!(encryption(), Some(ObjectEncryptionRecord { mode: EncryptionMode::Kms { .. }, .. }));
        self.covering(version.key, version.sequence, version.tags).filter(|rule| rule.kms_objects != Some(false) || !uses_kms())
    }

    /// Whether the delete marker with this sequence number is replicated.
    #[must_use]
    pub fn covers_marker(&self, key: &[u8], sequence: u64) -> bool {
        self.covering(key, sequence, &[]).is_some_and(|rule| rule.delete_markers)
    }

    /// The ID of a version's replica at this destination.
    #[must_use]
    pub fn replica_id<'a>(&self, version: &Candidate<'a>) -> Option<&'a str> {
        match version.replica()? {
            ReplicaRecord::Sent { epoch, version_id, .. } if *epoch == self.epoch() => version_id.as_deref(),
            _ => None,
        }
    }

    /// The rules as a commit evaluates them. The job evaluates the tags.
    pub fn subscriptions(&self) -> impl Iterator<Item = Subscription> {
        use Event as E;
        self.rules.iter().map(|rule| {
            // The deletion of a version or a delete marker can make an older version current.
            let versions = [E::Put, E::Post, E::Copy, E::CompleteUpload, E::Delete];
            let attributes = [E::PutTags, E::DeleteTags, E::PutRetention, E::PutLegalHold];
            let markers: &[Event] = if rule.delete_markers { &[E::DeleteMarker, E::ExpireMarker] } else { &[] };
            let all = versions.iter().chain(&attributes).chain(markers);
            let events = if rule.is_enabled { all.fold(0, |set, event| set | event.bit()) } else { 0 };
            let prefix = Bytes::copy_from_slice(rule.filter.key_prefix());
            Subscription { queue: self.queue, events, prefix, suffix: Bytes::new() }
        })
    }
}

impl Field for ReplicaRecord {
    fn write(&self, out: &mut Vec<u8>) {
        let Self::Sent { epoch, version_id, digest, failure, receipt } = self else { return out.push(1) };
        out.push(2);
        epoch.write(out);
        version_id.write(out);
        digest.write(out);
        failure.write(out);
        write_added(receipt, out);
    }

    fn read(from: &mut Bytes) -> Result<Self, Problem> {
        match take_byte(from)? {
            1 => Ok(Self::Received),
            2 => Ok(Self::Sent {
                epoch: Field::read(from)?,
                version_id: Field::read(from)?,
                digest: Field::read(from)?,
                failure: Field::read(from)?,
                receipt: read_added(from)?,
            }),
            _ => Err(Problem::Value("a replication state")),
        }
    }
}

/// The fields that store formats 4 and 5 have added to a [`ReplicationRecord`].
#[derive(Default, PartialEq)]
struct Added {
    restarted: Option<u64>,
    received_through: Option<u64>,
}

impl Field for ReplicationRecord {
    fn write(&self, out: &mut Vec<u8>) {
        for text in [&self.role, &self.remote, &self.bucket] {
            text.write(out);
        }
        self.queue.write(out);
        self.rules.write(out);
        write_added(&Added { restarted: self.restarted, received_through: self.received_through }, out);
    }

    fn read(from: &mut Bytes) -> Result<Self, Problem> {
        let role = Field::read(from)?;
        let remote = Field::read(from)?;
        let bucket = Field::read(from)?;
        let (queue, rules) = Field::read(from)?;
        let Added { restarted, received_through } = read_added(from)?;
        Ok(Self { role, remote, bucket, queue, rules, restarted, received_through })
    }
}

fields!(Added { restarted; received_through });
fields!(ReplicationRule {
    id,
    priority,
    is_enabled,
    filter,
    delete_markers,
    existing_objects,
    kms_objects,
    storage_class,
    kms_key
});
record!(ReplicationRecord, "replication configuration");
record!(ReplicaRecord, "replication state");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::tests::assert_encoding;

    /// Invariant 8, U1: a record without the additions of a store format has the bytes of the format before.
    #[test]
    fn later_formats_only_append_to_the_records() {
        let sent = |receipt| ReplicaRecord::Sent { epoch: 3, version_id: Some("v".into()), digest: 4, failure: None, receipt };
        assert_encoding(&ReplicaRecord::Received, b"\x01\x01");
        assert_encoding(&sent(None), b"\x01\x02\x03\x01\x01v\x04\x00");
        assert_encoding(&sent(Some(9)), b"\x01\x02\x03\x01\x01v\x04\x00\x01\x09");

        let rules = |restarted, received_through| {
            let role = "a".into();
            let remote = "b".into();
            let bucket = "c".into();
            ReplicationRecord { role, remote, bucket, queue: 5, rules: Vec::new(), restarted, received_through }
        };
        assert_encoding(&rules(None, None), b"\x01\x01a\x01b\x01c\x05\x00");
        assert_encoding(&rules(Some(6), None), b"\x01\x01a\x01b\x01c\x05\x00\x01\x06");
        assert_encoding(&rules(None, Some(7)), b"\x01\x01a\x01b\x01c\x05\x00\x00\x01\x07");
    }
}
